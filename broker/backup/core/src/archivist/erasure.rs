//! Keeps deleted topics from delaying the erasure of other topics' records, and reports the known causes of a delay.
//!
//! A tail shares its packs until it is sealed, and only a leader can seal it. So the old tail of a deleted topic is repacked within the
//! store. That would not help a live partition without a leader: no cut is complete meanwhile, and expiry keeps the last one that was.
//!
//! A tail in packs of its own still needs all cuts since it began, and if one of them is lost, expiry keeps everything older. No check
//! looks at those cuts for a deleted topic. So a new cut names its places again from time to time, which takes no call to the store.
//!
//! A batch that cannot be rewritten keeps its trimmed records. Only an operator may give up its others, so that is reported until
//! a written cut is rid of them, whatever becomes of the partition's other seals.
//!
//! Invariants: one job runs at a time. Its places count only for the copy that they were made from. Nothing here gives a tail up: the
//! backup may have the last copy of those records. So a damaged pack stays, but none of the others that the tail has shared.

use archive::{stored_offset, tail_base};
use protocol::error::ApiError;
use protocol::ids::{Millis, TopicPartition};
use protocol::rpc::pb::admin::v1::BackupProblem;
use protocol::rpc::pb::archive::v1 as pb;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::status::problem;
use super::{Archivist, Asked, named};
use crate::entry::{Mark, RepackFailure};
use crate::jobs::{Job, StoreJob};
use crate::limits::{
    ERASURE_SEAL_PERIODS, PLACES_MAX, REPACK_ATTEMPTS, REPACK_PARTITIONS_MAX, REPACK_SEAL_PERIODS, SEAL_TROUBLE_MS,
};
use crate::repack::{Repack, Repacked, RepackedTail, offsets_in};

/// The kind of the problem that erased records may stay in the store beyond their deadline.
pub const ERASURE_LATE: &str = "backup-erasure-late";

pub(super) const HOUR_MS: Millis = 3_600_000;

/// The first batch of a copy, from which a pruning could not remove the deleted records.
#[derive(Debug)]
pub(super) struct KeptBatch {
    /// Its offsets that were not deleted then.
    pub(super) rest: Range<u64>,
    /// The `elapsed_ms` of that pruning.
    pub(super) found_ms: u64,
    pub(super) message: String,
}

impl KeptBatch {
    /// After a further trim or a compaction, a pruning may succeed in rewriting it.
    fn is_in(&self, copy: &pb::Copy) -> bool {
        self.rest.contains(&copy.first) && copy.pruned_below < self.rest.start
    }
}

/// How long the row has had a tail, if some of that is in packs that other partitions may share.
pub(super) fn shared_ms(row: &pb::Row, elapsed_ms: u64) -> Option<Millis> {
    let copy = row.copy.as_ref()?;
    let own = offsets_in(&row.reusable);
    (stored_offset(copy).saturating_sub(tail_base(copy)) > own).then_some(elapsed_ms.saturating_sub(copy.tail_began_ms))
}

/// The same, or if only its tail is damaged. A repack finds out whether the packs have been put back.
fn repackable_ms(row: &pb::Row, elapsed_ms: u64) -> Option<Millis> {
    let copy = row.copy.as_ref()?;
    let is_damaged = copy.damaged_from.is_some_and(|offset| (tail_base(copy)..stored_offset(copy)).contains(&offset));
    shared_ms(row, elapsed_ms).or(is_damaged.then_some(elapsed_ms.saturating_sub(copy.tail_began_ms)))
}

/// How long the row has had a tail that no repack is due for, because it shares no pack and has no known damage.
fn settled_ms(row: &pb::Row, elapsed_ms: u64) -> Option<Millis> {
    let copy = row.copy.as_ref().filter(|_| !row.reusable.is_empty() && repackable_ms(row, elapsed_ms).is_none())?;
    Some(elapsed_ms.saturating_sub(copy.tail_began_ms))
}

/// The row's tail where it is, if its own packs have all of it.
fn unmoved(row: &pb::Row, is_whole: bool) -> Option<RepackedTail> {
    let (copy, own) = (row.copy.as_ref()?, &row.reusable);
    let end = own.iter().try_fold(tail_base(copy), |end, place| (place.base == end).then_some(place.end))?;
    (!own.is_empty() && end == stored_offset(copy)).then(|| RepackedTail {
        places: own.clone(),
        own: own.clone(),
        is_whole,
    })
}

impl Archivist {
    fn is_deleted(&self, at: TopicPartition) -> bool {
        self.image.topics.get(at.topic).is_some_and(|topic| !topic.is_live())
    }

    /// The tails of deleted topics in the newest cut that are at least this old by the given measure. The oldest come first.
    fn deleted_tails(
        &self,
        age: fn(&pb::Row, u64) -> Option<Millis>,
        least_ms: Millis,
    ) -> Vec<(Millis, TopicPartition)> {
        let work = &self.work;
        let tails = work.state.rows().iter().filter_map(|(at, row)| Some((age(row, work.head.elapsed_ms)?, *at)));
        let mut old: Vec<_> = tails.filter(|(age_ms, at)| *age_ms >= least_ms && self.is_deleted(*at)).collect();
        old.sort_unstable_by(|one, other| other.cmp(one));
        old
    }

    /// After a cut was written. Has the next one name the places of settled tails again, so that they need no earlier cut.
    pub(super) fn renew_tails(&mut self) {
        let due = self.deleted_tails(settled_ms, REPACK_SEAL_PERIODS * self.image.backup_settings().seal_ms);
        let work = &mut self.work;
        for (_, at) in due.into_iter().take(REPACK_PARTITIONS_MAX) {
            // The uploads need room too.
            if work.waiting_places >= PLACES_MAX / 2 {
                break;
            }
            let Some((entry, row)) = work.entries.get_mut(&at).zip(work.state.row(at)) else { continue };
            let is_idle = entry.is_as_written(entry.copy.generation, entry.mark()) && !work.seals.contains_key(&at);
            if let Some(tail) = unmoved(row, true).filter(|_| is_idle && row.copy.as_ref() == Some(&entry.copy)) {
                work.waiting_places += tail.places.len();
                entry.adopt_repacked(tail);
            }
        }
    }

    /// After a cut was written. The tails of a job fit into one pack together, unless it has only one.
    pub(super) fn order_repack(&mut self) {
        let (settings, work) = (self.image.backup_settings(), &self.work);
        if work.asked.values().any(|asked| matches!(asked, Asked::Repack { .. })) {
            return;
        }
        let (mut rows, mut marks, mut bytes, mut most) = (BTreeMap::new(), BTreeMap::new(), 0, REPACK_PARTITIONS_MAX);
        let mut due = self.deleted_tails(repackable_ms, REPACK_SEAL_PERIODS * settings.seal_ms);
        // Those that keep failing take turns with the others.
        due.sort_by_key(|(_, at)| Some(work.entries.get(at)?.repack_failure.as_ref()?.retry_ms));
        for (_, at) in due {
            let Some((entry, row)) = work.entries.get(&at).zip(work.state.row(at)) else { continue };
            let (generation, mark, failure) = (entry.copy.generation, entry.mark(), entry.repack_failure.as_ref());
            let must_wait = failure.is_some_and(|failure| work.head.elapsed_ms < failure.retry_ms);
            if must_wait || !entry.is_as_written(generation, mark) {
                continue;
            }
            bytes += entry.copy.tail_bytes;
            most = failure.map_or(most, |failure| failure.tails_max.min(most));
            if !rows.is_empty() && (rows.len() >= most || bytes > self.tuning.pack_bytes as u64) {
                break;
            }
            rows.insert(at, row.clone());
            marks.insert(at, (generation, mark));
        }
        if rows.is_empty() {
            return;
        }
        let (cut, hash, bytes_per_second) = (work.head.clone(), work.hash, settings.upload_bytes_per_second);
        let id = self.begin_job(Asked::Repack { round: cut.number + 1, began_ms: cut.elapsed_ms, marks });
        let order = Repack { cut, hash, rows, bytes_per_second, tuning: self.tuning };
        self.jobs.push(Job::Store { id, job: StoreJob::Repack(Box::new(order)) });
    }

    /// Takes the result of a job that was ordered for copies with these generations and marks.
    pub(super) fn repacked(
        &mut self,
        marks: &BTreeMap<TopicPartition, (u64, Mark)>,
        mut repacked: Repacked,
        error: Option<ApiError>,
    ) {
        let (seal_ms, elapsed_ms) = (self.image.backup_settings().seal_ms, self.work.head.elapsed_ms);
        let is_damage = error.is_none();
        let failure = match error {
            // A single object may be the cause, so ever smaller groups are tried.
            Some(error) => RepackFailure {
                reason: error.message,
                retry_ms: elapsed_ms + seal_ms / REPACK_ATTEMPTS,
                tails_max: marks.len().div_ceil(2),
            },
            // Only an operator can put the objects back, and each attempt reads the whole tail.
            None => RepackFailure {
                reason: "some of them are damaged".to_owned(),
                retry_ms: elapsed_ms + REPACK_SEAL_PERIODS * seal_ms,
                tails_max: REPACK_PARTITIONS_MAX,
            },
        };
        for (at, (generation, mark)) in marks {
            // The leader of a restored topic seals the tail, and may still complete earlier cuts in this generation.
            let is_deleted = self.is_deleted(*at);
            let tail = repacked.remove(at).or_else(|| unmoved(self.work.state.row(*at)?, false));
            let Some(entry) = self.work.entries.get_mut(at).filter(|_| is_deleted) else { continue };
            let is_as_written = entry.is_as_written(*generation, *mark);
            let is_whole = tail.as_ref().is_some_and(|tail| tail.is_whole);
            if let Some(tail) = tail.filter(|_| is_as_written) {
                self.work.waiting_places += tail.places.len();
                entry.adopt_repacked(tail);
            }
            if is_whole {
                continue;
            }
            entry.repack_failure = Some(Box::new(failure.clone()));
            // The repair waits until the topic is restored, and no cut counts from then until it is done.
            if is_damage && is_as_written {
                let base = tail_base(&entry.copy);
                entry.copy.damaged_from = Some(entry.copy.damaged_from.map_or(base, |first| first.min(base)));
            }
        }
    }

    /// While no cut is complete, nothing newer expires anyway, and the same outage keeps copies from being sealed.
    pub(super) fn erasure_problems(&self, now: Millis) -> Vec<BackupProblem> {
        let stall = self.stalled_expiry(now);
        let expiry = self.expiry_problem(stall.is_some());
        let mut problems = stall.map_or_else(|| self.work.late_erasure.clone(), |stall| vec![stall]);
        problems.extend(self.kept_batch_problem());
        problems.extend(expiry);
        problems
    }

    /// The window of an expiry counts from the newest complete cut.
    fn stalled_expiry(&self, now: Millis) -> Option<BackupProblem> {
        let (age_ms, settings) = (self.status.without_complete_cut_ms(now), self.image.backup_settings());
        (age_ms.saturating_sub(settings.interval_ms) >= settings.seal_ms.max(SEAL_TROUBLE_MS)).then(|| {
            let hours = age_ms / HOUR_MS;
            let cause = format!("no cut has been complete for {hours} h, and nothing that is newer can expire");
            late(&cause, "`seawall backup status` says what the cuts lack; delete a topic that cannot be brought back")
        })
    }

    /// As of the newest cut, once its seals are ordered.
    pub(super) fn late_copies(&self) -> Vec<BackupProblem> {
        let failing = self.failing_repacks();
        let explained: BTreeSet<_> =
            failing.iter().map(|(_, at, _)| *at).chain(self.status.kept_batches.keys().copied()).collect();
        self.repack_problem(&failing).into_iter().chain(self.overdue_copies(&explained)).collect()
    }

    /// The tails that are overdue although a repack has been tried, each with its age and the reason. The oldest come first.
    fn failing_repacks(&self) -> Vec<(Millis, TopicPartition, &str)> {
        let (seal_ms, work) = (self.image.backup_settings().seal_ms, &self.work);
        let is_slow = |asked: &Asked| matches!(asked, Asked::Repack { began_ms, .. } if began_ms + seal_ms <= work.head.elapsed_ms);
        let slowness = work.asked.values().any(is_slow).then_some("the repacking is slow");
        let with_reason = |(age_ms, at)| {
            let failure = work.entries.get(&at)?.repack_failure.as_ref();
            Some((age_ms, at, failure.map(|failure| failure.reason.as_str()).or(slowness)?))
        };
        let old = self.deleted_tails(shared_ms, (ERASURE_SEAL_PERIODS * seal_ms).max(SEAL_TROUBLE_MS));
        old.into_iter().filter_map(with_reason).collect()
    }

    /// It names the deleted topic with the oldest such tail.
    fn repack_problem(&self, old: &[(Millis, TopicPartition, &str)]) -> Option<BackupProblem> {
        let (age_ms, at, reason) = *old.first()?;
        let topics: BTreeSet<_> = old.iter().map(|(_, at, _)| at.topic).collect();
        let rest = match topics.len() - 1 {
            0 => String::new(),
            others => format!("; the same holds for {others} more topic(s)"),
        };
        let (name, hours) = (&self.image.topics.get(at.topic)?.name, age_ms / HOUR_MS);
        let cause =
            format!("the deleted topic {name} has had unsealed records in shared packs for {hours} h: {reason}{rest}");
        Some(late(
            &cause,
            "restore the topic until it is sealed, or let it be purged; a lower `delete.grace.ms` purges all deleted topics sooner",
        ))
    }

    /// After a cut was written. A deleted topic cannot be trimmed, and is pruned again if it is restored.
    pub(super) fn forget_erased_batches(&mut self) {
        let (image, state) = (&self.image, &self.work.state);
        self.status.kept_batches.retain(|at, kept| {
            let is_live = image.topics.get(at.topic).is_some_and(|topic| topic.is_live());
            is_live && state.row(*at).and_then(|row| row.copy.as_ref()).is_some_and(|copy| kept.is_in(copy))
        });
    }

    /// It does not wait for the deadline, since no further attempt can help.
    fn kept_batch_problem(&self) -> Option<BackupProblem> {
        let (at, kept) = self.status.kept_batches.first_key_value()?;
        let rest = match self.status.kept_batches.len() - 1 {
            0 => String::new(),
            others => format!("; {others} more partition(s) have such a batch"),
        };
        let cause = format!("in {}, {}{rest}", named(&self.image, *at), kept.message);
        let cure = format!(
            "once you can do without the rest of that batch, run `seawall topic trim` with `--partition {} --before {}`",
            at.partition, kept.rest.end
        );
        Some(late(&cause, &cure))
    }
}

pub(super) fn late(cause: &str, cure: &str) -> BackupProblem {
    problem(ERASURE_LATE, false, format!("erased records may stay in the store beyond their deadline: {cause}"), cure)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tail_counts_only_while_some_of_it_is_outside_packs_of_its_own() {
        let position = |offset| Some(pb::Position { offset, epoch: Some(0) });
        let age = |sealed: u64, own_end: u64| {
            let copy =
                pb::Copy { sealed: position(sealed), stored: position(30), tail_began_ms: 100, ..pb::Copy::default() };
            let reusable = vec![pb::Place { base: sealed, end: own_end, ..pb::Place::default() }];
            shared_ms(&pb::Row { copy: Some(copy), reusable, ..pb::Row::default() }, 500)
        };
        assert_eq!([age(10, 29), age(10, 30), age(30, 30)], [Some(400), None, None]);
    }
}
