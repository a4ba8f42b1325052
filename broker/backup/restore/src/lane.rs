//! Decides what is appended to one partition.
//!
//! State: where the log ends once the appends in flight are in it, and how far the backup has been read. Inputs: the pieces and the
//! skipped ranges of the backup, in order. Effects: appends.
//!
//! Invariants: no offset is appended twice, and none at or beyond the cut's end. The log is brought to that end only if the backup
//! has accounted for every offset below it, so a backup that ends early is an error and never a gap. What is left
//! out is appended as a hole. Below the log's end only those holes count, since the damage may have been another when they were written.

mod holes;

pub(crate) use holes::Tag;

use bytes::Bytes;
use protocol::batch::{self, BatchInfo, Header, Limits, Origin};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{LeaderEpoch, TopicPartition};
use std::ops::Range;

use crate::goal::Extent;
use crate::limits::HOLE_OFFSETS_MAX;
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
    /// The leader epoch of the batch before the tip, or 0. A hole takes it, because no later batch can have a lower one.
    tip_epoch: u32,
    is_empty: bool,
    skipping: Option<Skipping>,
}

/// What a lane needs only if damage is skipped.
#[derive(Debug)]
struct Skipping {
    tag: Tag,
    transactions: Transactions,
}

fn damaged(text: String) -> ApiError {
    ApiError::new(ErrorCode::BackupDamaged, text)
}

impl Lane {
    /// The backup is read from the end of the log. If damage is skipped, `skips` has the tag of the holes, and the offset below which the
    /// log is known to have none. The log is then recalled first, from there or from its oldest open transaction.
    pub(crate) fn new(at: TopicPartition, extent: Extent, shape: Shape, skips: Option<(Tag, u64)>) -> Self {
        let Shape { leader_epoch, start, end, last_epoch, open, .. } = shape;
        let from = skips.map_or(end, |(_, checked)| open.into_values().fold(checked.min(end), u64::min).max(start));
        let skipping = skips.map(|(tag, _)| Skipping { tag, transactions: Transactions::default() });
        let (read, tip_epoch, is_empty) = (from.max(extent.start), last_epoch.unwrap_or(0), start == end);
        let logged = if skips.is_some() && !is_empty { end } else { 0 };
        Self { at, leader_epoch, extent, read, logged, tip: end, tip_epoch, is_empty, skipping }
    }

    /// The offsets of the log that [`Self::recall`] has to see before any part of the backup is taken or skipped.
    pub(crate) fn unrecalled(&self) -> Option<Range<u64>> {
        (self.read < self.logged).then_some(self.read..self.logged)
    }

    /// Takes the next batches of the log.
    pub(crate) fn recall(&mut self, headers: &[Header]) {
        let Some(Skipping { tag, transactions }) = &mut self.skipping else { return };
        for header in headers {
            if tag.is_on(header) {
                transactions.skip(header.base_offset..header.next_offset());
            } else {
                transactions.recall(header);
            }
            self.read = self.read.max(header.next_offset());
        }
    }

    /// Takes the batches for the offsets from `from` on, and returns those that the log lacks.
    pub(crate) fn take(&mut self, from: u64, batches: &Bytes, infos: &[BatchInfo]) -> Result<Option<Append>, ApiError> {
        let Some(last) = infos.last() else { return Ok(None) };
        let end = last.header.next_offset();
        self.pass(from, end)?;
        // An empty batch only stands for a gap, and the leader fills what is left of that.
        let is_old = |BatchInfo { header, .. }: &BatchInfo| {
            header.next_offset() <= self.tip
                || header.base_offset < self.logged
                || header.record_count == 0 && header.base_offset < self.tip
        };
        let (old, new) = infos.split_at(infos.iter().take_while(|info| is_old(info)).count());
        if let Some(base) = new.first().map(|first| first.header.base_offset)
            && base < self.tip
            && !self.is_empty
        {
            return Err(damaged(format!("a batch begins at offset {base}, before the log's end {}", self.tip)));
        }
        // The log may end with a part of a hole, and so within a batch that can be read by now.
        let torn = old.last().filter(|last| last.header.record_count > 0);
        let hole_end = torn.map_or(self.tip, |last| last.header.next_offset());
        let (mut hole, mut hole_infos) = self.leave_out(self.tip..hole_end)?;
        let old_bytes: usize = old.iter().map(|info| info.len).sum();
        let batches = batches.slice(old_bytes..);
        let restored = self.skipping.as_mut().map(|skipping| skipping.transactions.read(&batches, new)).transpose();
        let changed = restored.map_err(|error| damaged(format!("a marker before offset {end}: {error}")))?.flatten();
        let (batches, infos) = changed.unwrap_or_else(|| (batches, new.to_vec()));
        if hole.is_empty() {
            return Ok(self.append(batches, infos));
        }
        hole.extend_from_slice(&batches);
        hole_infos.extend(infos);
        Ok(self.append(hole.into(), hole_infos))
    }

    /// Takes offsets for which there are no batches, and returns a hole for those that the log lacks.
    pub(crate) fn skip(&mut self, base: u64, end: u64) -> Result<Option<Append>, ApiError> {
        let unread = self.read.max(self.tip)..end;
        self.pass(base, end)?;
        let (hole, infos) = self.leave_out(unread)?;
        Ok(self.append(hole.into(), infos))
    }

    /// The batches of a hole, which the caller has to append. There are none for an empty range.
    fn leave_out(&mut self, offsets: Range<u64>) -> Result<(Vec<u8>, Vec<BatchInfo>), ApiError> {
        if offsets.is_empty() {
            return Ok((Vec::new(), Vec::new()));
        }
        let (base, end) = (offsets.start, offsets.end);
        let refusal = |why: String| damaged(format!("the offsets {base} to {end} cannot be left out: {why}"));
        if end - base > HOLE_OFFSETS_MAX {
            return Err(refusal(format!("they are more than {HOLE_OFFSETS_MAX}")));
        }
        let skipping = self.skipping.as_mut().ok_or_else(|| refusal("damage is not skipped".to_owned()))?;
        // The log must end in the cut's epoch, or a group that had read everything would be told of a truncation.
        let split = if end == self.extent.end && self.extent.epoch > self.tip_epoch { end - 1 } else { end };
        let (mut batches, mut infos) = (Vec::new(), Vec::new());
        for (part, epoch) in [(base..split, self.tip_epoch), (split..end, self.extent.epoch)] {
            let hole = skipping.tag.hole(&part, epoch).map_err(|error| refusal(error.to_string()))?;
            batches.extend(hole.0);
            infos.extend(hole.1);
        }
        skipping.transactions.skip(offsets);
        Ok((batches, infos))
    }

    /// The holes since the last call, and the offsets of the records that have lost their chance of a commit to one.
    pub(crate) fn take_left_out(&mut self) -> Vec<Range<u64>> {
        self.skipping.as_mut().map(|skipping| skipping.transactions.take_left_out()).unwrap_or_default()
    }

    fn pass(&mut self, base: u64, end: u64) -> Result<(), ApiError> {
        if end > self.extent.end {
            return Err(damaged(format!("a batch ends at offset {end}, after the cut's end {}", self.extent.end)));
        }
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
        Ok(self.append(filler, vec![info]))
    }

    /// Whether the log reaches the cut's end once the appends in flight are committed.
    pub(crate) fn is_complete(&self) -> bool {
        self.tip >= self.extent.end
    }

    fn lacks(&self, upto: u64) -> ApiError {
        damaged(format!("the backup lacks the offsets {} to {upto}", self.read))
    }

    /// None if there are no batches.
    fn append(&mut self, batches: Bytes, infos: Vec<BatchInfo>) -> Option<Append> {
        let last = infos.last()?.header;
        let end = last.next_offset();
        assert!(end <= self.extent.end, "nothing beyond the cut is restored");
        assert!(end <= self.read, "the log passes only offsets that the backup has accounted for");
        let from = std::mem::replace(&mut self.tip, end);
        self.tip_epoch = last.leader_epoch.unwrap_or(self.tip_epoch);
        self.is_empty = false;
        // The backup's own number would not do: a copy can have kept records that its log has lost.
        let is_hole =
            |info: &BatchInfo| self.skipping.as_ref().is_some_and(|skipping| skipping.tag.is_on(&info.header));
        let salvaged_in = if self.extent.may_have_holes || infos.iter().any(is_hole) { self.leader_epoch.0 } else { 0 };
        Some(Append { at: self.at, leader_epoch: self.leader_epoch, from, batches, infos, salvaged_in })
    }
}
