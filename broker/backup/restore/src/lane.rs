//! Decides what is appended to one partition.
//!
//! State: where the log ends once the appends in flight are in it, and how far the backup has been read. Inputs: the pieces and the
//! skipped ranges of the backup, in order. Effects: appends.
//!
//! Invariants: no offset is appended twice, and none at or beyond the cut's end. The log is brought to that end only if the backup
//! has accounted for every offset below it, so a backup that ends early is an error and never a gap. What counts as left
//! out below the log's end is decided by the log, since the damage may have been another when that was written.

use bytes::Bytes;
use protocol::batch::{self, BatchInfo, Header, Limits, Origin};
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
    /// If damage is skipped, the log had the offsets below this one when the pass began.
    logged: u64,
    tip: u64,
    is_empty: bool,
    /// Only if damage is skipped.
    transactions: Option<Transactions>,
}

fn damaged(text: String) -> ApiError {
    ApiError::new(ErrorCode::BackupDamaged, text)
}

impl Lane {
    /// The backup is read from the end of the log. If damage is skipped, `checked` is the offset below which the log is known to have no
    /// hole. Reading then begins no later than there, nor than the log's oldest open transaction.
    pub(crate) fn new(at: TopicPartition, extent: Extent, shape: Shape, checked: Option<u64>) -> Self {
        let Shape { leader_epoch, start, end, open, .. } = shape;
        let from = checked.map_or(end, |checked| open.into_values().fold(checked.min(end), u64::min).max(start));
        let (is_empty, transactions) = (start == end, checked.map(|_| Transactions::default()));
        let logged = if checked.is_some() && !is_empty { end } else { 0 };
        Self { at, leader_epoch, extent, read: from.max(extent.start), logged, tip: end, is_empty, transactions }
    }

    /// The offsets of the log that [`Self::recall`] has to see before this part of the backup is taken or skipped.
    pub(crate) fn to_recall(&self, part: &Range<u64>) -> Option<Range<u64>> {
        let offsets = self.read..part.end.min(self.logged);
        (part.start <= self.read && !offsets.is_empty()).then_some(offsets)
    }

    /// Takes the next batches of the log, as far as they are below `upto`. `expected` are the offsets, in order, at which the backup
    /// has records or cannot be read. Those that the log lacks are holes.
    pub(crate) fn recall(&mut self, headers: &[Header], upto: u64, expected: &[Range<u64>]) {
        let Some(transactions) = &mut self.transactions else { return };
        for header in headers {
            let end = header.next_offset().min(upto);
            let has_records = header.record_count > 0 && header.base_offset < upto;
            let gap = self.read..if has_records { header.base_offset } else { end };
            let ahead = &expected[expected.partition_point(|range| range.end <= gap.start)..];
            for range in ahead.iter().take_while(|range| range.start < gap.end) {
                transactions.skip(range.start.max(gap.start)..range.end.min(gap.end));
            }
            if has_records {
                transactions.recall(header);
            }
            self.read = self.read.max(end);
        }
    }

    /// Takes the batches for the offsets from `from` on, and returns those that the log lacks.
    pub(crate) fn take(&mut self, from: u64, batches: &Bytes, infos: &[BatchInfo]) -> Result<Option<Append>, ApiError> {
        let Some(last) = infos.last() else { return Ok(None) };
        let end = last.header.next_offset();
        if end > self.extent.end {
            return Err(damaged(format!("a batch ends at offset {end}, after the cut's end {}", self.extent.end)));
        }
        self.pass(from, end)?;
        // An empty batch only stands for a gap, and the leader fills what is left of that.
        let is_old = |BatchInfo { header, .. }: &BatchInfo| {
            header.next_offset() <= self.tip
                || header.base_offset < self.logged
                || header.record_count == 0 && header.base_offset < self.tip
        };
        let (old, new) = infos.split_at(infos.iter().take_while(|info| is_old(info)).count());
        // The log may end within a hole, and so within a batch that can be read by now.
        if let Some((transactions, last)) = self.transactions.as_mut().zip(old.last())
            && last.header.record_count > 0
        {
            transactions.skip(self.tip..last.header.next_offset());
        }
        let Some(base) = new.first().map(|first| first.header.base_offset) else { return Ok(None) };
        if base < self.tip && !self.is_empty {
            return Err(damaged(format!("a batch begins at offset {base}, before the log's end {}", self.tip)));
        }
        let old_bytes: usize = old.iter().map(|info| info.len).sum();
        let batches = batches.slice(old_bytes..);
        let restored = self.transactions.as_mut().map(|open| open.read(&batches, new)).transpose();
        let changed = restored.map_err(|error| damaged(format!("a marker before offset {end}: {error}")))?.flatten();
        let (batches, infos) = changed.unwrap_or_else(|| (batches, new.to_vec()));
        Ok(Some(self.append(batches, infos, end)))
    }

    /// Takes note of offsets for which there are no batches.
    pub(crate) fn skip(&mut self, base: u64, end: u64) -> Result<(), ApiError> {
        let unread = self.read..end;
        self.pass(base, end)?;
        if let Some(transactions) = &mut self.transactions {
            transactions.skip(unread);
        }
        Ok(())
    }

    /// The holes since the last call, and the offsets of the records that have lost their chance of a commit to one.
    pub(crate) fn take_left_out(&mut self) -> Vec<Range<u64>> {
        self.transactions.as_mut().map(Transactions::take_left_out).unwrap_or_default()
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
