//! Decides what is appended to one partition.
//!
//! State: where the log ends once the appends in flight are in it, and how far the backup has been read. Inputs: the pieces and the
//! skipped ranges of the backup, in order. Effects: appends.
//!
//! Invariants: no offset is appended twice, and none at or beyond the cut's end. The log is brought to that end only if the backup
//! has accounted for every offset below it, so a backup that ends early is an error and never a gap.

use bytes::Bytes;
use protocol::batch::{self, BatchInfo, Limits, Origin};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{LeaderEpoch, TopicPartition};
use std::ops::Range;

use crate::goal::Extent;
use crate::target::{Append, Shape};
use crate::undecided::Transactions;

#[derive(Debug)]
pub(crate) struct Lane {
    pub(crate) at: TopicPartition,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) extent: Extent,
    /// Every offset below this one was read or skipped, or is in the log already.
    pub(crate) read: u64,
    tip: u64,
    is_empty: bool,
    /// Only if damage is skipped.
    transactions: Option<Transactions>,
}

fn damaged(text: String) -> ApiError {
    ApiError::new(ErrorCode::BackupDamaged, text)
}

impl Lane {
    /// The backup is read from the end of the log. If damage is skipped, `checked` is the offset below which this process has seen all
    /// of it. Reading then begins no later than there, nor than the log's oldest open transaction.
    pub(crate) fn new(at: TopicPartition, extent: Extent, shape: Shape, checked: Option<u64>) -> Self {
        let Shape { leader_epoch, start, end, open } = shape;
        let from = checked.map_or(end, |checked| open.values().copied().fold(checked.min(end), u64::min));
        let transactions = checked.map(|_| Transactions::new(open, end));
        Self { at, leader_epoch, extent, read: from.max(extent.start), tip: end, is_empty: start == end, transactions }
    }

    /// Takes the batches for the offsets from `from` on, and returns those that the log lacks.
    pub(crate) fn take(&mut self, from: u64, batches: &Bytes, infos: &[BatchInfo]) -> Result<Option<Append>, ApiError> {
        let Some(last) = infos.last() else { return Ok(None) };
        let end = last.header.next_offset();
        if end > self.extent.end {
            return Err(damaged(format!("a batch ends at offset {end}, after the cut's end {}", self.extent.end)));
        }
        self.pass(from, end)?;
        let restored = self.transactions.as_mut().map(|open| open.read(batches, infos)).transpose();
        let changed = restored.map_err(|error| damaged(format!("a marker before offset {end}: {error}")))?.flatten();
        let (batches, infos) = changed.as_ref().map_or((batches, infos), |(batches, infos)| (batches, &infos[..]));
        // An empty batch only stands for a gap, and the leader fills what is left of that.
        let is_old = |info: &BatchInfo| {
            info.header.next_offset() <= self.tip || info.header.record_count == 0 && info.header.base_offset < self.tip
        };
        let (old, new) = infos.split_at(infos.iter().take_while(|info| is_old(info)).count());
        let Some(base) = new.first().map(|first| first.header.base_offset) else { return Ok(None) };
        if base < self.tip && !self.is_empty {
            return Err(damaged(format!("a batch begins at offset {base}, before the log's end {}", self.tip)));
        }
        let old_bytes: usize = old.iter().map(|info| info.len).sum();
        Ok(Some(self.append(batches.slice(old_bytes..), new.to_vec(), end)))
    }

    /// Takes note of offsets for which there are no batches.
    pub(crate) fn skip(&mut self, base: u64, end: u64) -> Result<(), ApiError> {
        if let Some(transactions) = self.transactions.as_mut().filter(|_| end > self.read) {
            transactions.skip(end);
        }
        self.pass(base, end)
    }

    /// The offsets of the records that have lost their chance of a commit to a skipped range, since the last call.
    pub(crate) fn take_aborted(&mut self) -> Vec<Range<u64>> {
        self.transactions.as_mut().map(Transactions::take_aborted).unwrap_or_default()
    }

    fn pass(&mut self, base: u64, end: u64) -> Result<(), ApiError> {
        if base > self.read {
            return Err(self.lacks(base));
        }
        self.read = self.read.max(end);
        Ok(())
    }

    /// Call it when the backup has no more. Returns an empty batch if the log would otherwise end before the cut does.
    pub(crate) fn close(&mut self) -> Result<Option<Append>, ApiError> {
        let end = self.extent.end;
        if self.read < end {
            return Err(self.lacks(end));
        }
        if self.is_complete() {
            return Ok(None);
        }
        let filler = Bytes::from(batch::gap(end - 1, end, self.extent.epoch));
        let info = batch::check(&filler, &Limits::default(), Origin::Cluster)
            .map_err(|error| damaged(format!("no log can end at offset {end}: {error}")))?;
        Ok(Some(self.append(filler, vec![info], end)))
    }

    /// Whether the log reaches the cut's end once the appends in flight are committed.
    pub(crate) fn is_complete(&self) -> bool {
        self.tip >= self.extent.end
    }

    fn lacks(&self, upto: u64) -> ApiError {
        damaged(format!("the backup lacks the offsets {} to {upto}", self.read))
    }

    fn append(&mut self, batches: Bytes, infos: Vec<BatchInfo>, end: u64) -> Append {
        assert!(end <= self.extent.end, "nothing beyond the cut is restored");
        assert!(end <= self.read, "the log passes only offsets that the backup has accounted for");
        let from = std::mem::replace(&mut self.tip, end);
        self.is_empty = false;
        Append { at: self.at, leader_epoch: self.leader_epoch, from, batches, infos }
    }
}
