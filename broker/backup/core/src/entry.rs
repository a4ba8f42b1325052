//! What the archivist knows of one partition: its row in the next cut.
//!
//! * Inputs: the ends of cuts, leaders' reports of uploads, and seals.
//! * Invariants: a report counts only for the copy that it was ordered for. The places of a generation have no gap, and each is in exactly
//!   one cut. A copy that has records which the log lacks begins again only if a fact in the metadata explains the loss.

use archive::{stored_offset, tail_base};
use protocol::ids::{LeaderEpoch, PartitionEpoch};
use protocol::metadata::links::{Rewind, RewindTo};
use protocol::metadata::recovery::is_across_recovery;
use protocol::metadata::topics::Partition;
use protocol::rpc::pb::archive::v1 as pb;
use protocol::rpc::pb::archivist::v1::{PartitionUploaded, Restart, RestartCause, Rewound, Sealed};
use std::mem;
use std::ops::Range;

use crate::continuation::{add_prefixes, empty, later, restarted};
use crate::digest;
use crate::holes;
use crate::limits::SUPERSEDED_MS;
use crate::proven::go_back;
use crate::repack::RepackedTail;

#[derive(Debug, Default)]
pub(crate) struct Entry {
    pub(crate) start: u64,
    pub(crate) end: pb::Position,
    /// The epoch of the leader that has reported the end in the newest cut. None: nobody has.
    pub(crate) end_epoch: Option<u32>,
    pub(crate) copy: pb::Copy,
    /// The epoch in which a leader last found its log to agree with the copy.
    pub(crate) leader_epoch: u32,
    pub(crate) rewinds: u32,
    /// Whether a leader has confirmed the copy to this archivist. A loaded cut does not prove it: a clone may have written it.
    pub(crate) is_checked: bool,
    /// What leaders have read of the offsets that are unanchored in a loaded copy. None once that is settled.
    pub(crate) compared: Option<pb::Digest>,
    /// Of what was uploaded since the next anchor was asked for. None if that does not cover the copy.
    anchoring: Option<pb::Digest>,
    /// The round of the copy's index at that time.
    anchoring_index: u64,
    /// The copy is of a topic that was created no later than this, since 1970.
    created_by_ms: u64,
    /// The topic was purged and created again with its id, and no leader has compared its log with the copy since.
    is_created_again: bool,
    /// An earlier incarnation wrote the loaded cut, and no leader has compared its log with the copy since.
    predates_recovery: bool,
    /// Whether the next cut begins a generation.
    pub(crate) is_new: bool,
    /// Counts the restarts under this archivist.
    pub(crate) restarts: u32,
    /// Where the copy has given up records from before a salvage since the last cut.
    given_up: Option<Range<u64>>,
    /// Stored, and in no cut yet.
    places: Vec<pb::Place>,
    /// Those among them that are in packs of the partition's own.
    reusable: Vec<pb::Place>,
    pub(crate) log_bytes: u64,
    /// The leader's compaction has left at most one record of each key below this offset.
    pub(crate) log_deduplicated: u64,
    /// Whether its topic was a compacted one in any cut of this archivist.
    pub(crate) was_compacted: bool,
    /// The `elapsed_ms` at which a leader last reported on its log.
    pub(crate) reported_ms: u64,
    /// No seal is ordered from an earlier cut.
    pub(crate) seal_from: u64,
    /// The `elapsed_ms` at which a seal last failed.
    pub(crate) seal_failed_ms: u64,
    /// How many seals of the whole copy have failed in a row.
    pub(crate) failed_rewrites: u32,
    /// From an earlier cut, only the tail is sealed.
    pub(crate) rewrite_from: u64,
    /// The copy of a seal that has run out of time, with the number and the `elapsed_ms` of its cut.
    pub(crate) unsealed: Option<Box<(pb::Copy, (u64, u64))>>,
    pub(crate) repack_failure: Option<Box<RepackFailure>>,
    /// The `tail_began_ms` that the next cut keeps, because a repack has left some of the tail in its old packs.
    shared_since_ms: Option<u64>,
    /// The keep that its replicas were last sent, and the partition's epoch at that time.
    pub(crate) keep_sent: Option<(pb::Position, PartitionEpoch)>,
}

/// The last attempt to repack a tail has failed.
#[derive(Debug, Clone)]
pub(crate) struct RepackFailure {
    pub(crate) reason: String,
    /// The `elapsed_ms` from which it is tried again, and the most tails that this job may have.
    pub(crate) retry_ms: u64,
    pub(crate) tails_max: usize,
}

/// The copy for which an upload was ordered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Mark {
    restarts: u32,
    stored: u64,
    sealed: u64,
    horizon: u64,
}

/// What has become of a leader's report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Taken {
    /// The copy has come further, or was checked for the first time in this leadership.
    Progress,
    Nothing,
    /// The log lacks records that the copy has, and nothing says why.
    Unexplained,
}

impl Entry {
    /// For a partition that the backup does not have yet.
    pub(crate) fn new(start: u64, leader_epoch: u32, rewinds: u32) -> Self {
        let end = pb::Position { offset: start, epoch: None };
        Self { start, end, copy: empty(start), leader_epoch, rewinds, is_new: true, ..Self::default() }
    }

    /// From a cut of this time.
    pub(crate) fn loaded(row: &pb::Row, time_ms: u64, predates_recovery: bool) -> Self {
        let pb::Row { start, leader_epoch, rewinds, .. } = *row;
        let (end, copy) = (row.end.unwrap_or_default(), row.copy.clone().unwrap_or_default());
        let compared = copy.unanchored.map(|unanchored| digest::empty(unanchored.base));
        Self {
            start,
            end,
            copy,
            leader_epoch,
            rewinds,
            compared,
            created_by_ms: time_ms,
            predates_recovery,
            ..Self::default()
        }
    }

    /// Goes back to an earlier anchor, under which the copy was `then`. Without one, nothing of it is proven.
    pub(crate) fn lose_anchor(&mut self, then: Option<&pb::Copy>) {
        let (copy, end) = (&self.copy, stored_offset(&self.copy));
        let unanchored = match then.filter(|then| then.generation == copy.generation) {
            Some(then) => {
                let (base, sum) = (stored_offset(then), copy.sum.wrapping_sub(then.sum));
                let later = pb::Digest { base, end, sum, is_altered: true, is_unknown: false };
                then.unanchored.map_or(later, |earlier| digest::joined(earlier, later))
            }
            None => digest::unknown(copy.first, end),
        };
        self.copy.anchored_index = then.map_or(0, |then| then.anchored_index);
        self.copy.unanchored = (unanchored.base < end).then_some(unanchored);
        self.compared = self.copy.unanchored.map(|all| digest::empty(all.base));
    }

    /// Returns whether the next anchor will cover anything new.
    pub(crate) fn await_anchor(&mut self) -> bool {
        self.anchoring = self.copy.unanchored.filter(|_| self.compared.is_none()).map(|all| digest::empty(all.end));
        self.anchoring_index = self.copy.index.as_ref().map_or(0, |index| index.round);
        self.anchoring.is_some()
    }

    pub(crate) fn anchored(&mut self) {
        if let Some(later) = self.anchoring.take() {
            self.copy.unanchored = (later.base < later.end).then_some(later);
            self.copy.anchored_index = self.anchoring_index;
        }
    }

    /// A link or a whole restore can give a new topic the id of a purged one. Its logs and leader epochs begin again.
    pub(crate) fn follow_topic(&mut self, created_ms: u64) {
        if created_ms > mem::replace(&mut self.created_by_ms, created_ms) {
            (self.is_checked, self.is_created_again, self.copy.salvaged_below) = (false, true, 0);
            // The epochs of the new log prove nothing about the records of the copy, and its last batch too little.
            if self.copy.stored.is_some_and(|stored| stored.epoch.is_some()) {
                self.restart(&Restart { log_start: self.start, ..Restart::default() });
            }
        }
    }

    pub(crate) fn mark(&self) -> Mark {
        let [sealed, horizon] = [self.copy.sealed, self.copy.horizon].map(|at| at.unwrap_or_default().offset);
        Mark { restarts: self.restarts, stored: stored_offset(&self.copy), sealed, horizon }
    }

    /// Whether the present leader has compared its log with the copy.
    pub(crate) fn is_current(&self, partition: &Partition, rewinds: u32) -> bool {
        self.is_current_in(partition.leader_epoch, rewinds)
    }

    pub(crate) fn is_current_in(&self, leader_epoch: LeaderEpoch, rewinds: u32) -> bool {
        self.is_checked && self.leader_epoch == leader_epoch.0 && self.rewinds == rewinds
    }

    /// How far the log was rewound since it was compared with the copy. The image has only the latest rewind.
    pub(crate) fn rewound(&self, latest: Option<Rewind>) -> Option<Rewound> {
        let Rewind { number, to } = latest.filter(|latest| latest.number > self.rewinds)?;
        let offset = match to {
            RewindTo::End(end) if number == self.rewinds + 1 => end,
            _ => 0,
        };
        Some(Rewound { number: self.rewinds + 1, offset })
    }

    pub(crate) fn is_behind(&self) -> bool {
        stored_offset(&self.copy) < self.end.offset
    }

    pub(crate) fn is_at_end(&self) -> bool {
        let stored = self.copy.stored.unwrap_or_default();
        stored.offset == self.end.offset && stored.epoch.zip(self.end.epoch).is_none_or(|(ours, theirs)| ours == theirs)
    }

    /// Takes what a leader has reported about the copy that had this mark. A link or a restore has raised the epochs to `own_from`.
    pub(crate) fn take(
        &mut self,
        mark: Mark,
        report: PartitionUploaded,
        partition: &Partition,
        own_from: LeaderEpoch,
    ) -> Taken {
        if let Some(further) = report.compared {
            if mark != self.mark() || self.compared.is_none_or(|known| further.end <= known.end) {
                return Taken::Nothing;
            }
            self.compared = Some(further);
            return Taken::Progress;
        }
        let has_compared = report.error.is_none() || report.restart.is_some() || !report.places.is_empty();
        if !has_compared || !self.is_report_current(mark, &report) {
            return Taken::Nothing;
        }
        if report.restart.is_some_and(|restart| restart.cause() == RestartCause::Diverged) {
            if report.leader_epoch > partition.leader_epoch.0 {
                // The image is behind, and may still lack the election that explains the loss.
                return Taken::Nothing;
            }
            if !self.explains_loss(&report, partition, own_from) {
                return Taken::Unexplained;
            }
        }
        if report.salvaged_in > 0 && report.salvaged_in != self.copy.salvaged_in {
            self.copy.salvaged_below = stored_offset(&self.copy);
        }
        if let Some(restart) = &report.restart {
            if let Some(seal) = report.earlier_seal.filter(|_| restart.keeps_index) {
                // Retention has passed all stretches since the order, so they may have expired.
                if self.copy.index.is_none() {
                    return Taken::Nothing;
                }
                go_back(&mut self.copy, seal);
            }
            self.restart(restart);
        }
        let was_current = self.is_checked && (self.leader_epoch, self.rewinds) == (report.leader_epoch, report.rewinds);
        (self.is_checked, self.leader_epoch, self.rewinds) = (true, report.leader_epoch, report.rewinds);
        (self.log_bytes, self.log_deduplicated, self.is_created_again) = (report.log_bytes, report.deduplicated, false);
        (self.compared, self.predates_recovery, self.copy.salvaged_in) = (None, false, report.salvaged_in);
        // A later leader may have the same holes, and have lost their number under release 0.3.
        self.copy.may_have_holes |= report.salvaged_in > 0;
        let Some(last) = report.places.last() else {
            return if was_current { Taken::Nothing } else { Taken::Progress };
        };
        self.copy.stored = Some(pb::Position { offset: last.end, epoch: Some(last.epoch) });
        self.copy.fingerprint = report.fingerprint;
        self.copy.sum = self.copy.sum.wrapping_add(report.digest.unwrap_or_default().sum);
        self.copy.unanchored = self.copy.unanchored.into_iter().chain(report.digest).reduce(digest::joined);
        self.anchoring = self.anchoring.zip(report.digest).map(|(so_far, next)| digest::joined(so_far, next));
        add_prefixes(&mut self.copy.producer_prefixes, report.producer_prefixes);
        self.copy.has_no_transactions &= report.has_no_transactions;
        holes::add(&mut self.copy.holes, holes::below(&report.holes, last.end));
        self.copy.horizon = later(self.copy.horizon, report.horizon);
        self.copy.tail_bytes += report.places.iter().map(|place| u64::from(place.length)).sum::<u64>();
        if report.has_own_packs {
            self.reusable.extend_from_slice(&report.places);
        }
        self.places.extend(report.places);
        Taken::Progress
    }

    fn restart(&mut self, restart: &Restart) {
        let from = if restart.keeps_index { tail_base(&self.copy) } else { 0 };
        self.give_up(from.max(restart.log_start)..stored_offset(&self.copy));
        let replaced = mem::take(&mut self.copy.replaced);
        self.copy = pb::Copy { replaced, ..restarted(&self.copy, restart) };
        (self.places, self.reusable) = (Vec::new(), Vec::new());
        (self.compared, self.anchoring) = (None, None);
        (self.is_new, self.restarts) = (true, self.restarts.wrapping_add(1));
    }

    /// The copy is about to get these offsets from the log again. Every path that drops readable uploads comes through here.
    fn give_up(&mut self, offsets: Range<u64>) {
        let copy = &mut self.copy;
        let (base, end) = (offsets.start.max(copy.first), offsets.end.min(copy.salvaged_below));
        if end == copy.salvaged_below {
            copy.salvaged_below = offsets.start.min(end);
        }
        if base < end {
            let so_far = self.given_up.take().unwrap_or(base..end);
            self.given_up = Some(so_far.start.min(base)..so_far.end.max(end));
        }
    }

    /// Notes in cut `number` what only earlier cuts may have from now on. `before` is the row in the last of those.
    fn note_replaced(&mut self, before: Option<&pb::Row>, (number, elapsed_ms): (u64, u64)) {
        let replaced = &mut self.copy.replaced;
        replaced.retain(|known| elapsed_ms.saturating_sub(known.elapsed_ms) < SUPERSEDED_MS);
        let had = before.and_then(|row| row.copy.as_ref());
        let Some((offsets, had)) = self.given_up.take().zip(had) else { return };
        let (base, end) = (offsets.start.max(self.start), offsets.end.min(stored_offset(had)));
        if base < end {
            replaced.push(pb::Replaced { base, end, last_cut: number - 1, elapsed_ms });
        }
    }

    /// Has the records from the first damaged one on uploaded again. The leader checks that they still fit those before.
    pub(crate) fn discard_damaged(&mut self) {
        let Some(offset) = self.copy.damaged_from.take() else { return };
        let keeps_index = self.copy.index.is_some() && tail_base(&self.copy) <= offset;
        self.restart(&Restart {
            keeps_index,
            log_start: self.start,
            forgotten: self.copy.forgotten,
            ..Restart::default()
        });
    }

    /// Another leader's report may have come first, or a cut may have adopted a seal whose horizon this leader has not looked for.
    fn is_report_current(&self, mark: Mark, report: &PartitionUploaded) -> bool {
        if self.is_checked && report.leader_epoch < self.leader_epoch {
            return false;
        }
        let now = self.mark();
        let goes_on =
            report.restart.is_none() && (report.leader_epoch, report.rewinds) == (self.leader_epoch, self.rewinds);
        mark == now || (goes_on && (mark.restarts, mark.stored) == (now.restarts, now.stored))
    }

    fn explains_loss(&self, report: &PartitionUploaded, partition: &Partition, own_from: LeaderEpoch) -> bool {
        partition.unclean_epoch.is_some_and(|unclean| unclean > LeaderEpoch(self.leader_epoch))
            || report.rewinds > self.rewinds
            || self.is_created_again
            || self.is_recovered_since_check(report, own_from)
    }

    /// Whether the controllers were recovered between the last comparison of the copy with a log and this report.
    pub(crate) fn is_recovered_since_check(&self, report: &PartitionUploaded, own_from: LeaderEpoch) -> bool {
        let checked = LeaderEpoch(self.leader_epoch);
        // The jump to `own_from` is no sign of a recovery, but can cover one up.
        let since = if self.predates_recovery { checked } else { checked.max(own_from) };
        is_across_recovery(since, LeaderEpoch(report.leader_epoch))
    }

    /// A new leader may learn of a deletion late, and report records that the copy has left out because they were deleted. They stay
    /// deleted, or no cut would be complete until the whole log was uploaded again.
    pub(crate) fn keep_start(&mut self, before: Option<&pb::Row>) {
        let first = before.and_then(|row| row.copy.as_ref()).map_or(0, |copy| copy.first);
        if !self.is_new && self.is_checked && self.end_epoch == Some(self.leader_epoch) && first <= self.end.offset {
            self.start = self.start.max(first);
        }
    }

    /// Replaces the beginning of the tail with a sealed stretch. `ordered` is the copy as it stood in cut `cut`, at `elapsed_ms`.
    pub(crate) fn adopt(&mut self, ordered: &pb::Copy, sealed: Sealed, (cut, elapsed_ms): (u64, u64)) {
        if sealed.is_anew {
            self.give_up(sealed.first..stored_offset(ordered));
        }
        let copy = &mut self.copy;
        (copy.index, copy.sealed, copy.sealed_bytes) = (sealed.index, ordered.stored, sealed.sealed_bytes);
        (copy.first, copy.horizon) = (copy.first.max(sealed.first), later(copy.horizon, sealed.horizon));
        (copy.tail_since, copy.tail_began_ms) = (cut + 1, elapsed_ms);
        copy.tail_bytes = copy.tail_bytes.saturating_sub(ordered.tail_bytes);
        holes::add(&mut copy.holes, sealed.holes);
        self.unsealed = None;
    }

    /// Replaces the sealed stretches with what is left of them. The tail stays as it is.
    pub(crate) fn adopt_pruned(&mut self, sealed: Sealed) {
        let copy = &mut self.copy;
        (copy.index, copy.first, copy.sealed_bytes) = (sealed.index, copy.first.max(sealed.first), sealed.sealed_bytes);
        // It could not examine its first batch, which may be damaged. Only another pruning tells why, so that stays due.
        copy.trimmed = copy.trimmed.filter(|_| !sealed.is_pruned).map(|due| pb::Trimmed { start: sealed.first, ..due });
        if sealed.is_pruned {
            copy.pruned_below = sealed.first;
        }
    }

    /// Whether the copy is that of a written cut which had this generation and mark.
    pub(crate) fn is_as_written(&self, generation: u64, mark: Mark) -> bool {
        !self.is_new && self.places.is_empty() && (self.copy.generation, self.mark()) == (generation, mark)
    }

    /// Replaces the tail with the same batches in packs of its own. A generation names each offset once, so that begins a new one.
    pub(crate) fn adopt_repacked(&mut self, tail: RepackedTail) {
        self.copy.tail_bytes = tail.places.iter().map(|place| u64::from(place.length)).sum();
        if tail.is_whole {
            // Only damage to the sealed stretches is left.
            self.copy.damaged_from = self.copy.damaged_from.filter(|offset| *offset < tail_base(&self.copy));
            self.repack_failure = None;
        } else {
            self.shared_since_ms = Some(self.copy.tail_began_ms);
        }
        (self.is_new, self.places, self.reusable) = (true, tail.places, tail.own);
    }

    /// Lets go of an index or a tail that lies wholly below the log start.
    pub(crate) fn drop_deleted(&mut self) {
        let copy = &mut self.copy;
        if stored_offset(copy) <= self.start && self.places.is_empty() {
            (copy.sealed, copy.tail_bytes) = (copy.stored, 0);
        }
        if tail_base(copy) <= self.start {
            (copy.first, copy.index, copy.sealed_bytes) = (tail_base(copy), None, 0);
        }
        let first = copy.first;
        copy.holes.retain(|hole| hole.end > first);
    }

    /// The row for cut `number`, with the places that have come since the cut before. None if that cut's row still holds, and the
    /// new one is not full.
    pub(crate) fn row(
        &mut self,
        partition: u32,
        before: Option<&pb::Row>,
        (number, elapsed_ms): (u64, u64),
        is_full: bool,
    ) -> Option<pb::Row> {
        let is_new = mem::take(&mut self.is_new);
        if is_new {
            self.copy.generation = number;
        }
        self.note_replaced(before, (number, elapsed_ms));
        if self.log_deduplicated > 0 {
            self.copy.rewritten.get_or_insert(pb::Rewritten { elapsed_ms, deduplicated: 0 });
        }
        let base = tail_base(&self.copy);
        if self.places.first().is_some_and(|place| place.base == base) {
            self.copy.tail_since = number;
            self.copy.tail_began_ms = self.shared_since_ms.take().unwrap_or(elapsed_ms);
        }
        let Self { start, end, leader_epoch, rewinds, .. } = *self;
        let first = self.copy.first;
        let trimmed = self.copy.trimmed.filter(|known| first < known.start || start == known.start);
        // Only its packs show whether a copy that begins at the log start has earlier records.
        let is_doubtful = first == start && self.copy.pruned_below < start && self.copy.index.is_some();
        self.copy.trimmed =
            (first < start || is_doubtful).then_some(trimmed.unwrap_or(pb::Trimmed { elapsed_ms, start }));
        let is_same = |row: &pb::Row| {
            (row.start, row.end, row.leader_epoch, row.rewinds) == (start, Some(end), leader_epoch, rewinds)
                && row.copy.as_ref() == Some(&self.copy)
        };
        if !is_full && before.is_some_and(is_same) {
            return None;
        }
        // If a cut is lost, readers look for its places in the next row, and no bridge leads over a damaged pack.
        let lists_all = is_full || self.copy.damaged_from.is_some();
        let earlier = before.filter(|_| lists_all && !is_new).into_iter().flat_map(|row| &row.reusable);
        let reusable =
            earlier.filter(|place| place.base >= base).cloned().chain(mem::take(&mut self.reusable)).collect();
        let (copy, places) = (Some(self.copy.clone()), mem::take(&mut self.places));
        Some(pb::Row { partition, start, end: Some(end), copy, leader_epoch, rewinds, places, reusable })
    }
}
