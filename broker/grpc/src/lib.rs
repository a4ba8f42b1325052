//! The broker's gRPC services. They turn messages into calls of [`broker_requests`] and back, and decide nothing.
// What is public here is used only by the layers above, and most of it is clear from its name.
#![allow(missing_docs)]

pub mod admin;
mod audit;
mod backups;
pub mod data;
pub mod diagnosis;
pub mod gate;
mod group_messages;
pub mod groups;
pub mod limits;
mod links;
pub mod recovery;
pub mod replication;
pub mod routes;
pub mod translate;
pub mod txn;
