//! A broker stores partitions and follows the metadata log. It never decides who leads.
//!
//! This crate is the top one of the broker's layers, which ARCHITECTURE.md shows. It reads the [`config`], and [`node`] puts
//! the layers together, starts and stops them. It also re-exports the parts of the lower layers that the program and the
//! tests use, so that those depend on this crate alone.

pub mod config;
pub mod limits;
pub mod log_targets;
mod metrics;
pub mod node;

pub use broker_grpc as rpc;
pub use broker_kafka::error_code as kafka_error;
pub use coordinators as coordinator;
pub use engine::disk::{checkpoints, recovery, registry_writer, restart_state};
pub use engine::partition::strays;
pub use engine::{fatal, metadata, partition, replication, vitals};
pub use remote;
pub use replica;
pub use requests::{self, logins};

/// The pure parts of registration, heartbeats and shutdown.
pub mod lifecycle {
    pub use engine::time::clocks;
    pub use membership::lifecycle::state;
    pub use membership::limits;
}

/// The pure parts of a shard.
pub mod shard {
    pub use engine::mailbox::answer;
    pub use engine::shard::core;
}
