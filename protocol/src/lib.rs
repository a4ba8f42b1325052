//! The types and formats that all Seawall processes share: ids, errors, record batches, metadata and gRPC messages.
//!
//! Everything except `rpc` is pure: no async, files, sockets, clocks or randomness. The crate `transport` opens connections.

pub mod batch;
pub mod cluster_id;
pub mod error;
pub mod extract;
pub mod identity;
pub mod ids;
pub mod limits;
pub mod locality;
pub mod metadata;
pub mod metrics;
pub mod permits;
pub mod redirect;
#[cfg(feature = "rpc")]
pub mod rpc;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod ties;
pub mod timers;
pub mod vitals;
