//! Kafka's protocol for applications, on the same listener as gRPC. It translates between Kafka's messages and
//! [`broker_requests`], and decides nothing.
//!
//! `frames` receives requests, `connection` keeps them in order, `outgoing` sends answers. `table` has every API with
//! its versions and its handler; produce and fetch requests take a shorter way through `client`.
// What is public here is used only by the layers above, and most of it is clear from its name.
#![allow(missing_docs)]

mod client;
mod closed;
mod connection;
mod deposed;
mod error;
mod fetch;
mod frames;
mod handlers;
pub mod limits;
mod login;
mod muted;
mod outgoing;
mod probes;
mod produce;
mod reconnect;
mod redirect;
mod serve;
mod service;
mod sessions;
mod stale_coordinator;
mod stranded;
mod table;
#[cfg(test)]
mod tests;

pub use error::code as error_code;
pub use handlers::markers::write_all as write_markers;
pub use reconnect::Reconnects;
pub use service::Service;
