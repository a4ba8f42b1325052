//! The broker's gRPC services. They turn messages into calls of [`crate::requests`] and back, and decide nothing.

pub(crate) mod admin;
mod audit;
pub(crate) mod data;
pub(crate) mod gate;
mod group_messages;
pub(crate) mod groups;
pub(crate) mod listen;
pub(crate) mod recovery;
pub(crate) mod replication;
pub mod translate;
pub(crate) mod txn;
