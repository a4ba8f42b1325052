//! Lends a partition to another thread, which copies its records aside and cuts its log, for a truncation or a rewind.
//!
//! A lent replica does not lead and has no subscription, so requests and replication messages treat it as absent. Images and completions
//! wait for it in order, as they would in the queue of a slow shard. Its directory is not moved until it is back.

use log::{Flushed, LogError};
use protocol::extract::Position;
use protocol::ids::{HistoryId, LinkId, TopicPartition};

use super::{CoreIo, ShardCore};
use crate::partition::io::{PartitionInstance, RegistryEntry};
use crate::partition::{CutStep, Partition};
use broker_replica::lease::Now;
use broker_replica::view::PartitionView;

/// What waits for a lent partition.
#[derive(Debug)]
pub(super) enum Deferred {
    Assign(Box<PartitionView>),
    Withdraw,
    Flushed(PartitionInstance, Result<Flushed, LogError>),
    Saved(PartitionInstance, RegistryEntry),
    Compacted(PartitionInstance, Result<(), LogError>),
    Keep(LinkId, u64),
    KeepStored(HistoryId, Position),
}

impl<Io: CoreIo> ShardCore<Io> {
    pub(super) fn lend(&mut self, at: TopicPartition) {
        if let Some(partition) = self.partitions.remove(&at) {
            self.lent.insert(at, Vec::new());
            self.io.lend(partition);
        }
    }

    /// Whether [`ShardCore::close`] has to wait.
    pub(crate) fn has_lent(&self) -> bool {
        !self.lent.is_empty()
    }

    /// Takes a partition back after one step.
    pub fn take_back(&mut self, mut partition: Box<Partition>, step: CutStep, now: Now) {
        if partition.is_truncating() {
            return self.io.lend(partition);
        }
        let (at, progress) = (partition.at(), partition.apply_cut(step, now, &mut self.io));
        self.partitions.insert(at, partition);
        self.after_cut(at, progress, now);
        for deferred in self.lent.remove(&at).unwrap_or_default() {
            match deferred {
                Deferred::Assign(view) => self.assign(at, view, now),
                Deferred::Withdraw => self.withdraw(at, now),
                Deferred::Flushed(instance, outcome) => self.flushed(instance, outcome, now),
                Deferred::Saved(instance, entry) => self.saved(instance, entry, now),
                Deferred::Compacted(instance, outcome) => self.end_compaction(instance, outcome, now),
                Deferred::Keep(holder, offset) => self.keep(holder, &[(at, offset)]),
                Deferred::KeepStored(history, position) => self.keep_stored(history, &[(at, position)]),
            }
        }
    }
}
