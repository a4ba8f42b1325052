//! Connections between Seawall's processes: gRPC with TLS, and limits on what a peer may cost. The messages are `protocol`'s.
//!
//! A caller dials with [`channel::Dialer`] and says which node it expects ([`tls::ExpectedPeer`]). It sends nothing before the other side has proved
//! to be that node. A listener ([`connections::Incoming`]) takes an accepted connection through these steps, each of which can end it:
//!
//! 1. [`connections`]: is there room, within the limits of the listener, of the process and of the address that it comes from?
//! 2. `reputation`: if many connections from that address came to nothing, it waits up to 200 ms, or is closed.
//! 3. [`tls`]: the handshake, within 10 s. A listener that also serves Kafka clients first waits up to 10 minutes for it to begin.
//! 4. [`recognition`], on a listener that also serves Kafka clients: the peer's first bytes tell what it speaks. They come within 10 minutes.
//! 5. `connection`: the peer begins to speak HTTP within 10 s.
//!
//! An established connection ends when either side closes it, or when the peer goes silent (`liveness`), floods
//! (`frames`) or stops reading a response ([`response_body`]). Kafka clients have their own timeouts (`kafka`).
//! [`server`] limits calls and streams, and `backlog` and [`request_body`] limit the memory of incoming messages.
//! Whenever a limit ends a connection, [`closures`] logs it.
//!
//! Brokers reach other clusters, in Kafka's protocol, through [`foreign`].
//!
//! Controllers and brokers also share how they read their configuration ([`config`]) and the time ([`clock`]), and their HTTP listener ([`http`]).
//! All commands print through [`stdio`].
#![allow(missing_docs, reason = "the crate is internal, and the lint would force comments that only repeat names")]

mod backlog;
pub mod budget;
pub mod bulk;
pub mod channel;
pub mod clock;
pub mod closures;
pub mod commands;
pub mod config;
mod connection;
mod connection_handle;
pub mod connections;
pub mod cutoff;
pub mod dns;
pub mod foreign;
mod frames;
#[cfg(test)]
mod gated;
pub mod http;
pub mod https;
mod kafka;
pub mod limits;
mod liveness;
pub mod login;
pub mod machine;
pub mod memory;
mod message_progress;
mod metered;
mod pages;
pub mod peer;
pub mod recognition;
pub mod recovery;
mod reputation;
pub mod request_body;
pub mod response_body;
mod sanitize;
pub mod server;
pub mod socket;
pub mod stdio;
pub mod tcp;
pub mod tls;
