//! Kafka's protocol for applications, on the same listener as gRPC. It translates between Kafka's messages and
//! [`crate::requests`], and decides nothing.
//!
//! `frames` receives requests, `connection` keeps them in order, `outgoing` sends answers. `table` has every API with
//! its versions and its handler; produce and fetch requests take a shorter way through `client`.

mod access;
mod client;
mod closed;
mod cluster;
mod configs;
mod connection;
pub(crate) mod error;
mod fetch;
mod frames;
mod group_offsets;
mod groups;
mod login;
mod markers;
mod metadata;
mod muted;
mod offsets;
mod outgoing;
mod produce;
mod producers;
mod replicas;
mod serve;
mod service;
mod sessions;
mod table;
#[cfg(test)]
mod tests;
mod topics;
mod transaction_offsets;
mod transactions;
mod versions;

pub(crate) use markers::write_all as write_markers;
pub(crate) use service::Service;
