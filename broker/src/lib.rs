//! A broker stores partitions and follows the metadata log. It never decides who leads. [`requests`] has what clients
//! can ask, [`rpc`] translates it to gRPC and `kafka` to Kafka's protocol. A [`shard`] is a thread with some
//! partitions; a [`partition`] carries out on its log what its [`replica`] decides. [`replication`] moves batches
//! between brokers, [`lifecycle`] keeps the broker's lease, `coordinator` its consumer groups and transactions,
//! [`node`] starts and stops everything.

mod audit;
mod backoff;
pub mod checkpoints;
mod compaction;
pub mod config;
mod controller_queue;
pub mod coordinator;
mod copy_throttle;
mod disk_room;
pub mod fatal;
mod flush_pool;
mod group_lag;
mod handles;
mod history;
mod http;
mod kafka;
mod lease_cell;
pub mod lifecycle;
pub mod limits;
mod link;
pub mod logins;
pub mod metadata;
mod metrics;
pub mod node;
pub mod partition;
mod peers;
mod quotas;
pub mod recovery;
pub mod registry_writer;
mod removal;
pub mod replica;
pub mod replication;
pub mod requests;
pub mod restart_state;
pub mod rpc;
pub mod shard;
mod small_map;
pub mod strays;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod transaction_cluster;
mod wall_clock;

pub use crate::kafka::error::code as kafka_error;
