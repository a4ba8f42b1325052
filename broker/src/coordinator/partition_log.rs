//! What a coordinator needs around it: the log of its partition, the metadata, the time. In a broker that is a
//! partition that it leads ([`PartitionLog`]), in tests a log in memory.

use bytes::Bytes;
use groups::Now;
use protocol::error::ApiError;
use protocol::ids::{BrokerId, LeaderEpoch, TopicPartition};
use transport::clock;

use super::core::Appended;
use super::leaderships::leads;
use super::limits;
use crate::metadata::follower::Images;
use crate::replica::lease::Guard;
use crate::replica::read::FetchQuery;
use crate::requests::fetch::{self, Fetch, FetchPartition};
use crate::requests::offsets::{self, DeleteRecords};
use crate::requests::produce::{self, Acks, Produce};
use crate::requests::{Caller, Context};
use crate::shard::room::Exceeding;

/// See the module.
pub(super) trait CoordinatorLog: Send + Sync + 'static {
    /// Appends a batch and waits until it is committed. After an error it may be in the log all the same.
    fn append(&self, batch: Bytes) -> impl Future<Output = Result<Appended, ApiError>> + Send;

    /// Committed batches from this offset on. Empty: there are none yet.
    fn read(&self, from: u64) -> impl Future<Output = Result<Bytes, ApiError>> + Send;

    /// Deletes the records before this offset.
    fn delete_before(&self, offset: u64) -> impl Future<Output = Result<(), ApiError>> + Send;

    /// Whether an answer from memory may leave now: this broker still leads, and its lease rules out every other
    /// leader.
    fn is_leased(&self) -> bool;

    /// The cluster's metadata.
    fn images(&self) -> &Images;

    /// The time.
    fn now(&self) -> Now;
}

/// A partition under one leadership of this broker.
#[derive(Debug)]
pub(super) struct PartitionLog {
    me: BrokerId,
    at: TopicPartition,
    epoch: LeaderEpoch,
    context: Context,
    caller: Caller,
}

impl PartitionLog {
    pub(super) fn new(me: BrokerId, at: TopicPartition, epoch: LeaderEpoch, context: Context) -> Self {
        Self { me, at, epoch, context, caller: Caller::own() }
    }
}

impl CoordinatorLog for PartitionLog {
    async fn append(&self, batch: Bytes) -> Result<Appended, ApiError> {
        let (at, leader_epoch, timeout_ms) = (self.at, Some(self.epoch), limits::APPEND_TIMEOUT_MS);
        let request = Produce { at, acks: Acks::All, timeout_ms, leader_epoch, batch };
        let produced = produce::produce_own(&self.context, request).await?;
        let log_start = produced.state.map_or(0, |state| state.log_start);
        Ok(Appended { base: produced.base_offset?, log_start })
    }

    async fn read(&self, from: u64) -> Result<Bytes, ApiError> {
        let query = FetchQuery {
            offset: from,
            leader_epoch: Some(self.epoch),
            last_fetched_epoch: None,
            from_replica: false,
            stable_only: false,
        };
        let max_bytes = limits::READ_BYTES;
        let partitions = vec![Ok(FetchPartition { at: self.at, query, max_bytes })];
        let request = Fetch { max_wait_ms: 0, min_bytes: 0, max_bytes, exceeding: Exceeding::First, partitions };
        let mut fetched = fetch::fetch(&self.context, &self.caller, request).await?;
        fetched.partitions.pop().expect("each partition has its answer").outcome.map(|batches| batches.bytes)
    }

    async fn delete_before(&self, offset: u64) -> Result<(), ApiError> {
        let request = DeleteRecords { at: self.at, before: Some(offset), timeout_ms: limits::APPEND_TIMEOUT_MS };
        offsets::delete_records(&self.context, &self.caller, request).await.map(drop)
    }

    fn is_leased(&self) -> bool {
        // The lease first: it is renewed only after the image that deposes this leader was published.
        let is_leased = self.context.lease.now().permits(Guard::Lease);
        is_leased && leads(&self.context.images.load(), self.me, self.at) == Some(self.epoch)
    }

    fn images(&self) -> &Images {
        &self.context.images
    }

    fn now(&self) -> Now {
        Now { mono: clock::now(), wall: self.context.wall.time().ms }
    }
}
