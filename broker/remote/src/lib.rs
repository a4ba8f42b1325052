//! A broker's connections to other clusters, Seawall or Apache Kafka.
//!
//! [`Remotes`] has the peers of the broker's [`config`], and reads them again when they change. It opens a [`Connection`], which speaks
//! Kafka's protocol and has logged in, or it carries out one exchange of `link.v1`. Seawall answers that itself. For Apache Kafka, the
//! answer is put together from Kafka's own requests.
//!
//! Commands only name a peer. Its addresses and secrets come from the configuration alone, and no secret is part of an error, a log line
//! or a `Debug` text. Every error names the peer. It is `UnknownPeer`, `PeerUnreachable` or `PeerRefused`, except for a response that
//! is too large, and for the refusals of a Seawall peer, which keep their codes.
#![allow(missing_docs, reason = "the crate is internal, and the lint would force comments that only repeat names")]

mod apache;
mod channel;
pub mod config;
mod connection;
mod errors;
pub mod limits;
mod login;
mod oauth;
pub mod payload;
mod peer;
mod pool;
mod remotes;
mod seawall;
mod versions;

pub use connection::Connection;
pub use remotes::Remotes;
