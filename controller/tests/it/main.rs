//! Whole controllers in one process, with real listeners and files, and gRPC between them.

mod broker;
mod cluster;
mod failover;
#[path = "../../../integration-tests/shared/panics.rs"]
mod panics;
mod stories;
