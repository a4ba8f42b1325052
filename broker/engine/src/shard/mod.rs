//! Shards: threads that own some partitions and connections each. `core` has the partitions, `run` is the thread around
//! them. A request for a partition of another shard goes through its queue. A shard never waits for a sync, a socket or
//! the controller.

pub mod answer;
pub(crate) mod controller_queue;
pub mod core;
pub(crate) mod follower_reader;
mod followers;
mod io;
mod leader_dialer;
mod leaders;
pub(crate) mod message;
pub(crate) mod queues;
pub(crate) mod room;
mod run;
mod streams;
mod waiters;

pub(crate) use io::Services;
pub(crate) use run::{Shard, ShardParts};
