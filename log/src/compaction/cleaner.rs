//! The log cleaner's decisions. It first indexes the latest offset of each key, and then filters all batches in order,
//! from the beginning of the log.
//!
//! * A record stays if no later one has its key. One without a key goes, as in Kafka: it can only be older than the
//!   compaction of its topic, and would stay for ever.
//! * When a tombstone is the latest record of its key, its batch gets a time until which it stays, but only once this log
//!   has no older record of any key in the batch. A later compaction may then remove it. The same goes for the marker of a
//!   transaction, once a compaction has met no batch of that.
//! * A copied batch that has no room for a later time keeps that of the other log. This log's time then goes into its state.
//! * Records of aborted transactions go.
//! * A batch whose records cannot be read stays as it is. It may have any key, so tombstones behind it stay as well.
//!   The time of those that were copied with a horizon starts once it is gone, and goes into the state too.
//! * So does one that would grow too large without its outdated records. The log then counts as compacted only up to there, or the next
//!   compaction would not know that they are outdated, and remove their tombstones.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use std::collections::{BTreeMap, BTreeSet};

use protocol::batch::{self, BatchError, Header, Limits};
use serde::{Deserialize, Serialize};

use super::offset_map::OffsetMap;
use super::transactions::{Transactions, is_commit};
use super::{CompactionRules, SkipReason, SkippedBatch};
use crate::limits::LATER_HORIZONS_MAX;

/// The result of indexing the keys of one batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IndexOutcome {
    Indexed,
    /// It belongs to a transaction, and how that ended must be known first.
    NeedsTransactionOutcome,
    /// The offset map is full, or the batch is past the range being compacted.
    Stop,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum BatchRetention {
    Retain,
    /// The batch stays although it has outdated records.
    Postpone,
    /// The batch is replaced by these bytes.
    Rewrite(Vec<u8>),
    Delete,
}

/// What filtering has seen so far.
#[derive(Debug, Clone, Default)]
pub(super) struct FilterState {
    /// Producers with a transaction that has batches in the log so far, and whose marker has not been reached yet.
    open: BTreeSet<i64>,
    /// A batch whose keys could not be read has been seen.
    unknown_keys: bool,
}

/// This log's horizons for copied batches that still have the earlier ones of another log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LaterHorizons {
    /// Those that did not fit into their batches, by base offset.
    pub(crate) without_room: BTreeMap<u64, i64>,
    held: Option<HeldBatches>,
}

/// The batches that were found with a horizon behind a skipped one. There can be any number, so they share one time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct HeldBatches {
    /// Base offsets of the first and the last one.
    first: u64,
    last: u64,
    /// `None` until a compaction reaches the last one without skipping a batch.
    horizon: Option<i64>,
}

impl LaterHorizons {
    fn drop_passed(&mut self, now_ms: i64) {
        self.without_room.retain(|_, horizon| *horizon > now_ms);
        self.held = self.held.filter(|held| held.horizon.is_none_or(|horizon| horizon > now_ms));
    }

    fn covers(&self, base: u64) -> bool {
        self.without_room.contains_key(&base) || self.held.is_some_and(|held| (held.first..=held.last).contains(&base))
    }

    pub(crate) fn hold(&mut self, base: u64) {
        let (first, last) = self.held.map_or((base, base), |held| (held.first.min(base), held.last.max(base)));
        self.held = Some(HeldBatches { first, last, horizon: None });
    }

    /// A compaction with this horizon has reached `offset` without skipping a batch.
    fn reach(&mut self, offset: u64, horizon: i64) {
        if let Some(held) = self.held.as_mut().filter(|held| held.last <= offset) {
            held.horizon.get_or_insert(horizon);
        }
    }
}

#[derive(Debug)]
pub(super) struct Cleaner {
    rules: CompactionRules,
    limits: Limits,
    /// The log start offset. The first segment can still have batches below it.
    start: u64,
    from: u64,
    upto: u64,
    latest: OffsetMap,
    transactions: Option<Transactions>,
    seen: FilterState,
    /// Offsets of the transaction markers that were removed.
    markers: Vec<u64>,
    /// Offset after the last tombstone or marker that was removed.
    forgotten: u64,
    /// The first batch that holds back all tombstones after it, or else the first that keeps only its own.
    skipped: Option<SkippedBatch>,
    /// Only those that have not passed.
    later_horizons: LaterHorizons,
}

impl Cleaner {
    /// A cleaner for the records below `upto`. Earlier compactions have reached `from`.
    pub(super) fn new(
        rules: CompactionRules,
        from: u64,
        upto: u64,
        max_batch_bytes: usize,
        mut later_horizons: LaterHorizons,
    ) -> Cleaner {
        later_horizons.drop_passed(rules.now_ms);
        Cleaner {
            limits: Limits { max_batch_bytes, ..Limits::default() },
            latest: OffsetMap::new(from, upto.saturating_sub(from), rules.keys_bytes),
            rules,
            start: 0,
            from,
            upto,
            transactions: None,
            seen: FilterState::default(),
            markers: Vec::new(),
            forgotten: 0,
            skipped: None,
            later_horizons,
        }
    }

    /// Offset up to which this compaction runs. It is final once all keys have been indexed.
    pub(super) fn upto(&self) -> u64 {
        self.upto
    }

    pub(super) fn set_log_start(&mut self, start: u64) {
        self.start = start;
    }

    /// Whether there is anything that no earlier compaction has done.
    pub(super) fn has_work(&self) -> bool {
        self.upto > self.from
    }

    pub(super) fn index_keys(&mut self, header: &Header, batch: &[u8]) -> IndexOutcome {
        if header.base_offset >= self.upto {
            return IndexOutcome::Stop;
        }
        if header.next_offset() <= self.from || header.attributes.is_control() {
            return IndexOutcome::Indexed;
        }
        match &self.transactions {
            None if header.attributes.is_transactional() => return IndexOutcome::NeedsTransactionOutcome,
            Some(transactions) if transactions.is_aborted(header) => return IndexOutcome::Indexed,
            _ => {}
        }
        let (from, mut full) = (self.from, None);
        // If the keys cannot be read, filtering keeps the batch unchanged.
        batch::keys(batch, |record| {
            if let Some(key) = record.key.filter(|_| record.offset >= from && full.is_none())
                && !self.latest.insert(key, record.offset)
            {
                full = Some(record.offset);
            }
        })
        .ok();
        let Some(full) = full else { return IndexOutcome::Indexed };
        self.upto = self.upto.min(full);
        IndexOutcome::Stop
    }

    /// Feeds a batch to `to`, which tracks how transactions ended. Returns false if no further batches are needed.
    pub(super) fn read_transaction(&self, to: &mut Transactions, header: &Header, batch: &[u8]) -> bool {
        header.next_offset() <= self.from || (header.base_offset < self.upto && to.read(header, batch))
    }

    /// Supplies the transactions found below `end`. Compaction stops at the first transaction that has no marker in
    /// that range.
    pub(super) fn know_transactions(&mut self, transactions: Transactions, end: u64) {
        self.upto = self.upto.min(end).min(transactions.first_open().unwrap_or(u64::MAX));
        self.transactions = Some(transactions);
    }

    pub(super) fn filter_batch(&mut self, header: &Header, batch: &[u8]) -> BatchRetention {
        if header.base_offset >= self.upto {
            return BatchRetention::Retain;
        }
        if !self.seen.unknown_keys {
            let horizon = self.horizon();
            self.later_horizons.reach(header.last_offset(), horizon);
        }
        let retention = match header.attributes.is_control() {
            true => self.filter_marker(header, batch),
            false => self.filter_records(header, batch),
        };
        let is_needed = self.rules.producers.range(header.base_offset..=header.last_offset()).next().is_some();
        // A mirror has to find the end of a hole however late it gets there.
        if (is_needed || header.ends_hole()) && retention == BatchRetention::Delete {
            BatchRetention::Rewrite(batch::without_records(header))
        } else {
            retention
        }
    }

    fn filter_records(&mut self, header: &Header, batch: &[u8]) -> BatchRetention {
        if header.attributes.is_transactional() {
            self.seen.open.insert(header.producer_id);
            if self.transactions.as_ref().is_some_and(|transactions| transactions.is_aborted(header)) {
                return BatchRetention::Delete;
            }
        }
        // The horizon of a batch that is new here comes from another log, which may have lost the older values much earlier.
        let is_running = header.attributes.has_delete_horizon() && header.next_offset() <= self.from;
        let is_copied = header.attributes.has_delete_horizon() && !is_running;
        if is_copied && self.seen.unknown_keys && self.rules.delete_retention_ms > 0 {
            self.later_horizons.hold(header.base_offset);
        }
        let are_older_values_gone = header.next_offset() <= self.upto && !self.seen.unknown_keys;
        let horizon = (are_older_values_gone && !is_running).then_some(self.horizon());
        let expired = self.is_expired(header) && (is_running || self.rules.delete_retention_ms == 0);
        let (upto, mut forgotten) = (self.upto, self.forgotten);
        let mut keeps_tombstones = false;
        let stays = |record: batch::RecordKey<'_>| match record.key {
            _ if record.offset >= upto => true,
            Some(key) => {
                let is_latest = self.latest.latest(key).is_none_or(|latest| latest <= record.offset);
                let is_forgotten = is_latest && expired && record.is_tombstone;
                keeps_tombstones |= is_latest && record.is_tombstone && !expired;
                if is_forgotten {
                    forgotten = forgotten.max(record.offset + 1);
                }
                is_latest && !is_forgotten
            }
            None => false,
        };
        let compacted = batch::compact(batch, &self.limits, horizon, stays).map_err(SkipReason::from);
        let horizon = horizon.filter(|_| keeps_tombstones);
        match compacted.and_then(|compacted| self.note_later_horizon(header, &compacted, horizon).map(|()| compacted)) {
            Ok(compacted) => {
                self.forgotten = forgotten;
                if horizon.is_some() && !header.attributes.has_delete_horizon() && compacted == batch::Compacted::Whole
                {
                    return self.skip(header, SkipReason::NoRoomForHorizon);
                }
                compacted.into()
            }
            Err(reason) => self.skip(header, reason),
        }
    }

    /// Notes a batch that cannot be finished, and decides what becomes of it.
    fn skip(&mut self, header: &Header, reason: SkipReason) -> BatchRetention {
        let skipped = SkippedBatch { first: header.base_offset, last: header.last_offset(), reason };
        let is_deleted = header.next_offset() <= self.start;
        if reason == SkipReason::NoRoomForHorizon {
            if !is_deleted {
                self.skipped.get_or_insert(skipped);
            }
            return BatchRetention::Retain;
        }
        if is_deleted {
            // It must not hold anything up.
            return BatchRetention::Delete;
        }
        if !std::mem::replace(&mut self.seen.unknown_keys, true) {
            // This matters more than an earlier batch without a horizon.
            self.skipped = Some(skipped);
        }
        if reason == SkipReason::Undecodable { BatchRetention::Retain } else { BatchRetention::Postpone }
    }

    /// Notes the horizon of a batch that is left with an earlier one. If too many are noted, the batch has to wait.
    fn note_later_horizon(
        &mut self,
        header: &Header,
        compacted: &batch::Compacted,
        horizon: Option<i64>,
    ) -> Result<(), SkipReason> {
        let horizon = horizon.filter(|to| header.attributes.has_delete_horizon() && *to > self.rules.now_ms);
        let Some(horizon) = horizon else { return Ok(()) };
        let written = match compacted {
            batch::Compacted::Part(part) => Header::parse(part)?.base_timestamp,
            batch::Compacted::Whole | batch::Compacted::Nothing => header.base_timestamp,
        };
        if written >= horizon {
            return Ok(());
        }
        let noted = &mut self.later_horizons.without_room;
        if noted.len() >= LATER_HORIZONS_MAX && !noted.contains_key(&header.base_offset) {
            return Err(SkipReason::TooManyHorizons);
        }
        noted.insert(header.base_offset, horizon);
        Ok(())
    }

    fn filter_marker(&mut self, header: &Header, batch: &[u8]) -> BatchRetention {
        let has_batches = self.seen.open.remove(&header.producer_id);
        if header.record_count == 0 {
            return BatchRetention::Delete;
        }
        let has_horizon = header.attributes.has_delete_horizon();
        if (has_batches && !has_horizon) || is_commit(batch).is_none() {
            return BatchRetention::Retain;
        }
        if has_batches {
            // The horizon is another log's. It could be over when this log loses the batches, and the compaction that removes them
            // may be cancelled before it gets here.
            let plain = batch::marker_without_horizon(batch, &self.limits);
            return plain.map_or(BatchRetention::Retain, |plain| batch::Compacted::Part(plain).into());
        }
        let is_running = has_horizon && header.next_offset() <= self.from;
        if self.is_expired(header) && (is_running || self.rules.delete_retention_ms == 0) {
            self.markers.push(header.base_offset);
            self.forgotten = self.forgotten.max(header.next_offset());
            return BatchRetention::Delete;
        }
        let horizon = (!is_running).then_some(self.horizon());
        batch::compact(batch, &self.limits, horizon, |_| true).map_or(BatchRetention::Retain, BatchRetention::from)
    }

    /// The delete horizon for tombstones and markers that this compaction is the first to see: the time until which
    /// they are kept.
    fn horizon(&self) -> i64 {
        self.rules.now_ms.saturating_add_unsigned(self.rules.delete_retention_ms)
    }

    /// Whether tombstones and markers in this batch may go.
    fn is_expired(&self, header: &Header) -> bool {
        let is_due = header.attributes.has_delete_horizon()
            && header.base_timestamp <= self.rules.now_ms
            && !self.later_horizons.covers(header.base_offset);
        is_due && header.last_offset() < self.rules.replicated && !self.seen.unknown_keys
    }

    /// All tombstones and markers removed so far were below this offset.
    pub(super) fn forgotten(&self) -> u64 {
        self.forgotten
    }

    /// The horizons that the next compaction cannot find in the batches.
    pub(super) fn later_horizons(&self) -> &LaterHorizons {
        &self.later_horizons
    }

    /// The state to pass to `rewind` if batches have to be filtered again.
    pub(super) fn seen(&self) -> FilterState {
        self.seen.clone()
    }

    /// Goes back to an earlier state.
    pub(super) fn rewind(&mut self, seen: FilterState) {
        self.seen = seen;
        self.markers.clear();
    }

    /// The batch to report, of those that could not be finished.
    pub(super) fn skipped(&self) -> Option<SkippedBatch> {
        self.skipped
    }

    /// Offsets of the markers removed since the last call.
    pub(super) fn take_markers(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.markers)
    }
}

impl From<BatchError> for SkipReason {
    fn from(error: BatchError) -> SkipReason {
        if matches!(error, BatchError::TooLarge { .. }) { SkipReason::TooLarge } else { SkipReason::Undecodable }
    }
}

impl From<batch::Compacted> for BatchRetention {
    fn from(compacted: batch::Compacted) -> BatchRetention {
        match compacted {
            batch::Compacted::Whole => BatchRetention::Retain,
            batch::Compacted::Part(batch) => BatchRetention::Rewrite(batch),
            batch::Compacted::Nothing => BatchRetention::Delete,
        }
    }
}
