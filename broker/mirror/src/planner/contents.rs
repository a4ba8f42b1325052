//! Compares batches of two logs whose epochs agree. It changes nothing.
//!
//! Clusters that know nothing of each other can write under the same epoch. Their histories then differ from some offset up to the end,
//! so the last batch shows it. If an older program has copied on regardless, the difference is in the middle, where a restore, a failover
//! or a recovery has made the epochs jump. Once a batch differs, a bisection finds the first one that does.

use log::epochs::EpochTable;
use protocol::batch::Sample;
use protocol::ids::LeaderEpoch;
use protocol::metadata::recovery::is_across_recovery;
use std::ops::Range;

use crate::limits::{FETCH_BYTES_MAX, SAMPLED_JUMPS_MAX, SPARE_SAMPLES_MAX};

#[derive(Debug)]
pub(super) struct Contents {
    /// Offsets that both logs have, after the last batch that is the same.
    open: Range<u64>,
    has_matched: bool,
    /// The last batch could not be compared, so an equal one before it proves less.
    pub(super) lacks_last: bool,
    /// Whether the logs differ at the end of `open`.
    differs: bool,
    /// Where the epochs jump, highest first.
    jumps: Vec<u64>,
    spare: u32,
    /// Our batch at [`Contents::next_offset`], once it has been read.
    ours: Option<Sample>,
    /// The bytes to ask the source for.
    pub(super) room: usize,
}

/// The offsets at which a restore, a switch or a recovery has begun new epochs, highest first.
pub(super) fn jumps(epochs: &EpochTable, shared: &Range<u64>) -> Vec<u64> {
    let (mut before, mut jumps) = (0, Vec::new());
    for entry in epochs.entries().iter().take_while(|entry| entry.start < shared.end) {
        if is_across_recovery(LeaderEpoch(before), LeaderEpoch(entry.epoch)) {
            jumps.push(entry.start.max(shared.start));
        }
        before = entry.epoch;
    }
    jumps.dedup();
    jumps.into_iter().rev().take(SAMPLED_JUMPS_MAX).collect()
}

impl Contents {
    pub(super) fn new(shared: Range<u64>, jumps: Vec<u64>) -> Self {
        Self {
            lacks_last: shared.is_empty(),
            open: shared,
            has_matched: false,
            differs: false,
            jumps,
            spare: SPARE_SAMPLES_MAX,
            ours: None,
            room: 0,
        }
    }

    fn next_jump(&self) -> Option<u64> {
        self.jumps.iter().rev().copied().find(|jump| self.open.contains(jump))
    }

    /// The offset to compare next. None: the comparison has ended.
    pub(super) fn next_offset(&self) -> Option<u64> {
        let Range { start, end } = self.open;
        (start < end).then(|| if self.differs { start.midpoint(end) } else { self.next_jump().unwrap_or(end - 1) })
    }

    pub(super) fn has_ours(&self) -> bool {
        self.ours.is_some()
    }

    /// Takes the local batch. There is none if retention has just removed it, or if it is not committed.
    /// `needs_theirs`: the source is asked even if it is empty.
    pub(super) fn take_ours(&mut self, ours: Option<Sample>, high_watermark: u64, needs_theirs: bool) {
        self.ours = ours;
        match ours {
            Some(ours) if ours.header.record_count > 0 || needs_theirs => {
                self.room = ours.header.total_len().min(FETCH_BYTES_MAX)
            }
            // A leader that knows its high watermark has copied the batches above it itself, after a comparison.
            None if self.next_offset() >= Some(high_watermark) => self.open.end = high_watermark,
            _ => self.take_theirs(None),
        }
    }

    /// The source's batch has not fitted into the response.
    pub(super) fn widen(&mut self) {
        self.room = (4 * self.room).min(FETCH_BYTES_MAX);
    }

    /// Takes the source's first batch at or after the offset, if it has one.
    pub(super) fn take_theirs(&mut self, theirs: Option<Sample>) {
        let (Some(offset), ours) = (self.next_offset(), self.ours.take()) else { return };
        let base = ours.map_or(offset, |ours| ours.header.base_offset.min(offset));
        let end = ours.map_or(0, |ours| ours.header.next_offset()).max(offset + 1);
        match ours
            .filter(|ours| ours.header.record_count > 0)
            .zip(theirs)
            .and_then(|(ours, theirs)| ours.matches(&theirs))
        {
            Some(true) => (self.open.start, self.has_matched) = (end, true),
            Some(false) => (self.open.end, self.differs) = (base, true),
            // Before a difference, only what is known to be the same may stay.
            None if self.differs => self.open.end = base,
            None => self.pass_over(offset, base..end, theirs),
        }
    }

    /// Tries a neighbour of a batch that compaction has changed: the next one after a jump, or the one before the last.
    fn pass_over(&mut self, offset: u64, mut passed: Range<u64>, theirs: Option<Sample>) {
        if let Some(Sample { header, .. }) = theirs {
            let records_from = if header.record_count == 0 { header.next_offset() } else { header.base_offset };
            passed = passed.start.min(header.base_offset)..passed.end.max(records_from);
        }
        let has_spare = self.spare > 0;
        self.spare = self.spare.saturating_sub(1);
        if self.next_jump() == Some(offset) {
            self.jumps.retain(|jump| *jump >= passed.end);
            self.jumps.extend(has_spare.then_some(passed.end));
        } else {
            self.lacks_last = true;
            self.open.end = if has_spare { passed.start } else { self.open.start };
        }
    }

    /// After the comparison: the offset from which the logs differ.
    pub(super) fn difference(&self, epochs: &EpochTable) -> Option<u64> {
        let found = self.open.end;
        // If no batch is the same, the difference may begin among those that the source has deleted.
        let epoch_start = epochs.entries().iter().map(|entry| entry.start).rfind(|start| *start <= found);
        self.differs.then_some(epoch_start.filter(|_| !self.has_matched).unwrap_or(found))
    }
}
