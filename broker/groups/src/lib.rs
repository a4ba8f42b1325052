//! The coordinator of consumer groups: who is a member, who reads which partitions, and how far they got.
//!
//! It is a pure state machine. [`Coordinator::handle`] takes a request and returns what to append to
//! `__consumer_offsets` and what to answer. All durable state is in these records, so replaying them rebuilds the same
//! coordinator on another broker.
//!
//! Requests, responses and records are Kafka's (crate `kafka`). Nothing here opens a connection, reads a clock or writes a file.
#![allow(missing_docs, reason = "the crate is internal, and the lint would force comments that only repeat names")]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod answer;
mod assignors;
mod backup;
mod change;
mod classic;
mod consumer;
mod coordinator;
mod describe;
mod expression;
mod group;
mod ids;
mod interests;
pub mod limits;
mod links;
mod migration;
mod offsets;
mod order;
mod pending;
mod requests;
mod settings;
mod step;
mod topics;

pub use answer::{has_invalid_group_id, refuse_group_id};
pub use backup::Changes;
pub use change::ReplayError;
pub use coordinator::Coordinator;
pub use links::{Committed, GroupOffsets, GroupState, Import, LinkRefusal, LinkRequest, LinkResponse, changes_group};
pub use order::OUTDATED_CONNECTION;
pub use pending::{Confirmation, Marker, PendingOffsets};
pub use requests::{Client, Effect, Now, Progress, Record, Request, RequestId, Response};
pub use settings::{Settings, Timing};
pub use topics::{Topic, Topics, Viewer};
