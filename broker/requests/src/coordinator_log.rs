//! The log of a coordinator: a partition that this broker leads, written and read with the same requests as any other.

use bytes::Bytes;
use groups::Now;
use protocol::error::ApiError;
use protocol::ids::{BrokerId, LeaderEpoch, TopicPartition};
use std::sync::Arc;
use tokio::sync::Semaphore;
use transport::clock;

use crate::fetch::{self, Fetch, FetchPartition};
use crate::limits::BUDGET_UNIT_BYTES;
use crate::offsets::{self, DeleteRecords};
use crate::produce::{self, Acks, Produce};
use crate::{Caller, Context};
use broker_coordinators::core::Appended;
use broker_coordinators::leaderships::leads;
use broker_coordinators::{CoordinatorLog, limits};
use broker_engine::mailbox::room::Exceeding;
use broker_engine::metadata::images::Images;
use broker_replica::lease::Guard;
use broker_replica::read::FetchQuery;

/// Returns the function with which coordinators open the log of a partition that this broker leads.
pub fn opener(
    me: BrokerId,
    context: &Context,
) -> impl Fn(TopicPartition, LeaderEpoch) -> PartitionLog + Clone + Send + use<> {
    // Coordinators have budgets of their own, so that they answer even if producers and consumers have used up theirs.
    let produce_budget = Arc::new(Semaphore::new(limits::APPEND_BUDGET_BYTES / BUDGET_UNIT_BYTES));
    let context = Context { produce_budget, fetch_budget: fetch::budget(), ..context.clone() };
    move |at, epoch| PartitionLog::new(me, at, epoch, context.clone())
}

/// A partition under one leadership of this broker.
#[derive(Debug)]
pub struct PartitionLog {
    me: BrokerId,
    at: TopicPartition,
    epoch: LeaderEpoch,
    context: Context,
    caller: Caller,
}

impl PartitionLog {
    fn new(me: BrokerId, at: TopicPartition, epoch: LeaderEpoch, context: Context) -> Self {
        Self { me, at, epoch, context, caller: Caller::own() }
    }
}

impl CoordinatorLog for PartitionLog {
    async fn append(&self, batch: Bytes) -> Result<Appended, ApiError> {
        let (at, leader_epoch, timeout_ms) = (self.at, Some(self.epoch), limits::APPEND_TIMEOUT_MS);
        let request = Produce { at, acks: Acks::All, timeout_ms, leader_epoch, is_by_id: false, batch };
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
        // Check the lease before the image: the lease is renewed only after an image that deposes this leader has been
        // published.
        let is_leased = self.context.lease.now().permits(Guard::Lease);
        is_leased && leads(&self.context.images.load(), self.me, self.at) == Some(self.epoch)
    }

    fn images(&self) -> &Images {
        &self.context.images
    }

    fn now(&self) -> Now {
        let (time, gaps) = self.context.wall.time_for_expiry(&self.context.images.load());
        Now { mono: clock::now(), wall: time.ms, earliest: time.earliest, latest: time.latest, gaps }
    }
}
