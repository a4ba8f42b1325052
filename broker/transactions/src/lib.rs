//! The coordinator of transactions: which producer may write under a transactional id, which partitions its open transaction has, and
//! how the transaction ends.
//!
//! It is a pure state machine. [`Coordinator::handle`] takes a request and returns what to append to
//! `__transaction_state`, what to answer, and where to write markers. All durable state is in the records, so replaying
//! them rebuilds the same coordinator on another broker.
//!
//! Requests, responses and records are Kafka's (crate `kafka`). Nothing here opens a connection, reads a clock or writes a file.
#![allow(missing_docs, reason = "the crate is internal, and the lint would force comments that only repeat names")]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod add;
mod answer;
mod change;
mod coordinator;
mod deferred;
mod describe;
mod doubts;
mod end;
mod fates;
mod holds;
mod ids;
mod init;
mod late_ends;
pub mod limits;
mod lineage;
mod links;
mod marks;
pub mod notes;
mod partitions;
mod reach;
mod requests;
mod settings;
mod step;
mod tied_topics;
pub mod topic_ids;
mod transaction;

pub use change::ReplayError;
pub use coordinator::Coordinator;
pub use doubts::{Cause, Doubt, LostRecords};
pub use fates::{Fate, Inquiry, Place};
pub use holds::{Held, Hold};
pub use late_ends::OUTDATED_CONNECTION;
pub use links::{Import, Links, Permits, is_importable};
pub use marks::Position;
pub use reach::{Reach, group_entry};
pub use requests::{
    AbortTarget, Effect, LinkRefusal, LinkRequest, LinkResponse, MarkerId, Now, Partition, Record, Request, RequestId,
    Response,
};
pub use settings::Settings;
