//! What a restore needs of the partitions that a broker leads.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use protocol::batch::BatchInfo;
use protocol::error::ApiError;
use protocol::extract::{Extract, ExtractRequest};
use protocol::ids::{LeaderEpoch, TopicPartition};
use std::collections::BTreeMap;
use std::fmt::Debug;

/// A leader's log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Shape {
    pub leader_epoch: LeaderEpoch,
    pub start: u64,
    /// The offset after its last record, committed or not.
    pub end: u64,
    /// The leader epoch of its last batch.
    pub last_epoch: Option<u32>,
    /// Where each open transaction begins, by its producer.
    pub open: BTreeMap<i64, u64>,
    /// It refuses appends until all its replicas have connected.
    pub awaits_replicas: bool,
}

/// Batches that keep their offsets and epochs. The leader refuses them unless it has this epoch and its log ends at `from`.
#[derive(Debug, Clone)]
pub struct Append {
    pub at: TopicPartition,
    pub leader_epoch: LeaderEpoch,
    /// The first batch begins here, or later after a gap. In an empty log it may begin earlier.
    pub from: u64,
    pub batches: Bytes,
    pub infos: Vec<BatchInfo>,
    /// The leader epoch if the log may have holes with these batches, or else 0. No link then takes it for equal to another.
    pub salvaged_in: u32,
}

/// Every call ends within a bounded time.
pub trait Target: Debug + Send + Sync {
    fn shape(&self, at: TopicPartition) -> BoxFuture<'static, Result<Shape, ApiError>>;

    /// Reads committed batches back.
    fn read_back(&self, request: ExtractRequest) -> BoxFuture<'static, Result<Extract, ApiError>>;

    /// The call itself queues the batches, so a partition gets them in the order of the calls. Ready once they are committed.
    fn append(&self, append: Append) -> BoxFuture<'static, Result<u64, ApiError>>;

    /// Raises the starts of logs to these offsets.
    fn trim(&self, before: Vec<(TopicPartition, u64)>) -> BoxFuture<'static, Result<(), ApiError>>;
}
