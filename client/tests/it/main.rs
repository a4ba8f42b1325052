//! Tests of the client against a fake cluster in this process, which fails on request.

#![allow(clippy::unwrap_used)]

mod admin;
mod consumer;
mod fake;
mod groups;
mod leader;
mod links;
#[path = "../../../integration-tests/shared/panics.rs"]
mod panics;
mod producer;
mod slow;
mod transactions;
