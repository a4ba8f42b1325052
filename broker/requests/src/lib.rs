//! What clients can ask of a broker: one function for each request, in the product's own types.
//!
//! The protocols only translate ([`crate::rpc`]). Nothing here has state of its own: a request is checked and goes to
//! the shard that owns the partition; its answer is checked against the lease when it is sent.

pub(crate) mod admin;
pub(crate) mod audit;
pub(crate) mod audit_writer;
pub mod caller;
pub(crate) mod charged;
pub(crate) mod commands;
mod context;
pub(crate) mod coordinator_log;
pub mod coordinators;
pub(crate) mod fetch;
pub(crate) mod group_access;
pub(crate) mod groups;
mod lookup;
pub(crate) mod offsets;
pub mod produce;
pub(crate) mod producer_ids;
pub(crate) mod producers;
mod records;
pub(crate) mod routing;
#[cfg(test)]
pub(crate) mod testing;
pub(crate) mod transaction_coordinators;
pub(crate) mod transaction_offsets;
pub(crate) mod transactions;

pub use caller::{Caller, Listener};
pub use context::read_parts;
pub(crate) use context::{Context, check_count, topic_id};
pub(crate) use lookup::{has_metadata, known_partition};
