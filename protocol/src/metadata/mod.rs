//! The metadata log: its facts, and the image that results from them.
//!
//! The active controller writes [`record::Fact`]s in [`batch::MetadataBatch`]es. Every node applies them to its [`image::MetadataImage`];
//! this needs none of the code that decided them. A node that does not know a fact stops, since images would otherwise differ.
//!
//! Facts and image are types in memory, and may change. `stored` has the frozen types that are written to disk and sent to other nodes.
//! The types in memory implement serde's traits only under the feature `testing`, where the fuzzer uses them to vary single fields.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]
#![expect(missing_docs, reason = "most names of facts and their fields say enough")]

pub mod backup;
pub mod batch;
pub mod broker_copy;
pub mod brokers;
pub mod cluster;
mod config_values;
pub mod configs;
pub mod deleted_copies;
pub mod delta;
pub mod draft;
pub mod durability;
mod envelope;
pub mod events;
mod excerpt;
pub mod failover;
pub mod features;
mod fold;
pub mod former_readers;
pub mod image;
mod legality;
pub mod links;
pub mod names;
pub mod outline;
mod producer_prefix;
pub mod properties;
pub mod purged_topics;
mod reassignment;
pub mod record;
pub mod recovery;
pub mod snapshot;
mod stored;
pub mod survival;
pub mod time;
pub mod topics;

#[cfg(test)]
mod tests;
