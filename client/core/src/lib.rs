//! The client library: [`Producer`], [`Consumer`] and [`Admin`]. Applications use it through the crate `seawall-client`, which
//! re-exports everything except [`nodes`], and has the examples.
//!
//! `routes`, `routing`, `retry`, `consumer::{positions, membership, progress}` and `producer::{accumulator, partitioner, sequences, verdict}` decide
//! and are pure. Only `nodes` speaks gRPC.

pub mod admin;
mod clock;
mod cluster;
pub mod config;
pub mod consumer;
mod coordinator;
mod error;
pub mod limits;
pub mod nodes;
pub mod producer;
pub mod retry;
mod routes;
pub mod routing;

pub use admin::{Admin, NewTopic};
pub use config::{Acks, ClientConfig, ConfigError, ConsumerConfig, OffsetReset, ProducerConfig};
pub use consumer::{Consumer, ConsumerRecord, Offsets, Skipped, Start, Topics};
pub use error::{Effect, Error};
pub use producer::{
    Delivery, DeliveryFailure, Producer, ProducerRecord, SendError, Transaction, TransactionError, Written,
};
pub use protocol::batch::{Compression, RecordHeader};
