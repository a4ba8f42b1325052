//! A model of a partition's log on disk: batches, which of them are synced, the saved flush policy and checkpoint.

use super::sim::Rng;
use crate::input::BatchSpan;
use crate::producers::{Producers, Sequence, StoredBatch};
use crate::{Checkpoint, RecoveredLog};
use log::epochs::EpochTable;
use protocol::ids::LeaderEpoch;
use protocol::metadata::configs::FlushPolicy;

/// A batch; `value` stands for its bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Batch {
    pub(super) base: u64,
    pub(super) end: u64,
    pub(super) epoch: LeaderEpoch,
    pub(super) value: u64,
    pub(super) sequence: Option<Sequence>,
}

impl Batch {
    /// A batch that is not in a log yet.
    pub(super) fn new(offsets: u32, value: u64) -> Self {
        Self { base: 0, end: offsets.into(), epoch: LeaderEpoch(0), value, sequence: None }
    }

    pub(super) fn span(&self) -> BatchSpan {
        BatchSpan { base: self.base, end: self.end, epoch: self.epoch, sequence: self.sequence, transaction: None }
    }
}

/// A log on disk.
#[derive(Debug, Clone, Default)]
pub(super) struct Disk {
    pub(super) batches: Vec<Batch>,
    pub(super) start: u64,
    /// Where an empty log ends.
    origin: u64,
    pub(super) durable: u64,
    pub(super) saved_policy: Option<FlushPolicy>,
    pub(super) checkpoint: Option<Checkpoint>,
    /// The last crash lost batches.
    pub(super) lost_unsynced: bool,
}

impl Disk {
    pub(super) fn end(&self) -> u64 {
        self.batches.last().map_or(self.origin, |b| b.end)
    }

    /// The batch that begins at `base`.
    pub(super) fn at(&self, base: u64) -> Option<Batch> {
        self.batches.binary_search_by_key(&base, |b| b.base).ok().map(|i| self.batches[i])
    }

    pub(super) fn append(&mut self, batch: Batch) {
        assert_eq!(batch.base, self.end(), "an append at the end");
        self.batches.push(batch);
    }

    pub(super) fn truncate(&mut self, to: u64) {
        self.batches.retain(|b| b.end <= to);
        if self.batches.is_empty() {
            self.origin = self.origin.max(self.start).min(to);
        }
        self.durable = self.end();
    }

    pub(super) fn reset(&mut self, start: u64) {
        self.batches.clear();
        (self.start, self.origin, self.durable) = (start, start, start);
    }

    pub(super) fn advance_start(&mut self, to: u64) {
        self.start = self.start.max(to);
        let end = self.end();
        self.batches.retain(|b| b.end > self.start);
        if self.batches.is_empty() {
            self.origin = end;
        }
        self.durable = self.durable.max(self.start);
    }

    pub(super) fn synced(&mut self, upto: u64) {
        self.durable = self.durable.max(upto.min(self.end()));
    }

    /// The machine loses power: of the unsynced batches, only the first ones may be left.
    pub(super) fn power_loss(&mut self, rng: &mut Rng) {
        let end = self.end();
        let mut keep = self.durable;
        for batch in self.batches.iter().filter(|b| b.end > self.durable) {
            if rng.chance(50) {
                break;
            }
            keep = batch.end;
        }
        self.batches.retain(|b| b.end <= keep);
        if self.batches.is_empty() {
            self.origin = self.durable;
        }
        self.lost_unsynced = self.end() < end;
        // Recovery syncs what is left.
        self.durable = self.end();
    }

    /// Only the process dies, and recovery syncs what it finds.
    pub(super) fn process_death(&mut self) {
        self.lost_unsynced = false;
        self.durable = self.end();
    }

    pub(super) fn wipe(&mut self) {
        *self = Self { lost_unsynced: true, ..Self::default() };
    }

    pub(super) fn recovered(&self, epochs: &EpochTable) -> RecoveredLog {
        RecoveredLog {
            start: self.start,
            end: self.end(),
            durable_end: self.durable,
            epochs: epochs.clone(),
            producers: self.producers(),
            saved_policy: self.saved_policy,
            directory_saved: true,
            damaged: false,
            forgotten: 0,
            basis: Default::default(),
            provenance: Default::default(),
        }
    }

    fn producers(&self) -> Producers {
        let mut producers = Producers::default();
        for Batch { base, end, sequence, .. } in &self.batches {
            sequence.iter().for_each(|s| producers.found(StoredBatch { sequence: *s, base: *base, end: *end }));
        }
        producers
    }

    /// Where each leader epoch begins.
    pub(super) fn epochs(&self) -> EpochTable {
        let mut table = EpochTable::new();
        for batch in &self.batches {
            table.assign(batch.epoch.0, batch.base);
        }
        table
    }
}
