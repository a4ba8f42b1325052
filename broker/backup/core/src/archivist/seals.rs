//! Decides which tails are sealed, and which seals a cut adopts.
//!
//! Invariants: a seal is ordered for a copy as it stands in a written cut, so the rest of the tail is in later cuts. It is adopted only in
//! the same generation, by a cut that began after its answer and still has the same leadership. So the log that it has read, with its
//! start and its horizon, is the one that the cut shows.
//!
//! A seal that has run out of time is ordered again with the same end. Long transactions that overlap would keep any newer end from ever
//! being stable.
//!
//! A compacted partition is *rewritten*, or sealed anew as a whole, when its copy has twice its size, and regularly to drop the values
//! that compaction has removed. While rewrites fail, its tail is still sealed between the attempts.
//!
//! A copy whose sealed stretches keep deleted records for long is *pruned*. That takes the turn of a periodic rewrite. A batch that
//! it cannot rewrite is no failure of sealing: `erasure` reports that, and a further trim has the copy pruned at once.
//!
//! A seal that meets damage has the partition checked out of turn. The checks decide on a repair, since only its leader may be at fault.

use archive::{stored_offset, tail_base};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, Millis, TopicPartition};
use protocol::metadata::backup::BackupSettings;
use protocol::metadata::batch::chain;
use protocol::metadata::features::Feature;
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::archive::v1 as pb;
use protocol::rpc::pb::archivist::v1::broker_request::Request;
use protocol::rpc::pb::archivist::v1::{Seal, Sealed};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::erasure::KeptBatch;
use super::status::{self, Trouble};
use super::{Archivist, Asked, Now};
use crate::limits::{
    PLACES_MAX, PRUNE_SEAL_PERIODS, REWRITE_BACKOFF_STEPS, REWRITE_SEAL_PERIODS, REWRITES_MAX, SEAL_PATIENCE_MS,
    SEAL_RETRY_ROUNDS, SEALS_RUNNING_MAX, SEALS_WAITING_MAX,
};
use crate::prune::rest_of_kept_batch;

/// A seal that was ordered, and that no cut has adopted yet.
#[derive(Debug)]
pub(super) struct Sealing {
    pub(super) order: Seal,
    leader: BrokerId,
    /// Whether it is a rewrite or a pruning that counts towards [`REWRITES_MAX`].
    is_periodic: bool,
    /// The number and the `elapsed_ms` of the cut that it was ordered from.
    from: (u64, u64),
    /// The entry's restarts, leader epoch and rewinds at that time.
    under: (u32, u32, u32),
    /// Keeps compaction out of the stretch meanwhile.
    pub(super) keep: Option<pb::Position>,
    /// Set if it replaces all earlier stretches.
    rewritten: Option<pb::Rewritten>,
    /// With the count of rounds and the time at its arrival.
    answer: Option<(Sealed, u64, Millis)>,
}

impl Sealing {
    /// Whether it replaces stretches, as a pruning also does.
    fn is_rewrite(&self) -> bool {
        self.order.is_anew || self.order.prune_below.is_some()
    }
}

/// A number below `limit` that differs between partitions, and never changes.
fn jitter(at: TopicPartition, limit: u64) -> u64 {
    chain(at.partition.into(), at.topic.0.as_bytes()) % limit
}

/// Tails that began together are sealed at different times, in the last quarter of `seal_ms`.
fn is_due(at: TopicPartition, copy: &pb::Copy, elapsed_ms: u64, settings: &BackupSettings) -> bool {
    let early_ms = jitter(at, settings.seal_ms / 4 + 1);
    copy.tail_bytes >= settings.seal_bytes
        || elapsed_ms.saturating_sub(copy.tail_began_ms) >= settings.seal_ms - early_ms
}

impl Archivist {
    /// After a cut was written. The oldest tails go first, but those whose seals keep failing take turns with the others.
    pub(super) fn order_seals(&mut self) {
        let (settings, work) = (self.image.backup_settings(), &self.work);
        let (mut tails, mut rewrites) = (Vec::new(), BTreeMap::new());
        for (at, row) in work.state.rows() {
            let Some(copy) = row.copy.as_ref() else { continue };
            let failed_ms = || work.entries.get(at).map_or(0, |entry| entry.seal_failed_ms);
            if self.is_rewrite_due(*at, row, &settings) {
                rewrites.insert(*at, copy.rewritten.unwrap_or_default().elapsed_ms.max(failed_ms()));
            } else if self.is_pruning_due(*at, row, &settings) {
                rewrites.insert(*at, copy.trimmed.unwrap_or_default().elapsed_ms.max(failed_ms()));
            }
            if has_live_tail(row) && is_due(*at, copy, work.head.elapsed_ms, &settings) {
                tails.push((copy.tail_began_ms.max(failed_ms()), *at));
            }
        }
        let is_live = |at: &TopicPartition| self.image.topics.get(at.topic).is_some_and(|topic| topic.is_live());
        // Damage withholds the RPO, so it stays on record only while another attempt is due, which may succeed.
        let needs_seal = |at: &TopicPartition, trouble: &Trouble| {
            let tail = work.state.row(*at).filter(|row| has_live_tail(row)).and_then(|row| row.copy.as_ref());
            rewrites.contains_key(at)
                || tail.is_some_and(|copy| !trouble.is_damage() || is_due(*at, copy, work.head.elapsed_ms, &settings))
        };
        self.status.seal_troubles.retain(|at, trouble| is_live(at) && needs_seal(at, trouble));
        self.work.overdue.note_due(rewrites.keys().copied().filter(is_live), self.work.head.elapsed_ms);
        self.order_rewrites(rewrites.into_iter().map(|(at, since_ms)| (since_ms, at)).collect());
        tails.sort_unstable();
        for (_, at) in tails {
            if let Some(sealing) = self.sealing(at, false) {
                self.enqueue_seal(at, sealing);
            }
        }
    }

    /// Orders the periodic rewrites that have waited longest, up to each broker's limit.
    fn order_rewrites(&mut self, due: BTreeSet<(u64, TopicPartition)>) {
        let mut under_way = BTreeMap::<BrokerId, usize>::new();
        for sealing in self.work.seals.values().filter(|sealing| sealing.is_periodic && sealing.answer.is_none()) {
            *under_way.entry(sealing.leader).or_default() += 1;
        }
        for (_, at) in due {
            let Some(leader) = self.image.topics.partition(at).and_then(|state| state.leader) else { continue };
            let count = under_way.entry(leader).or_default();
            if *count < REWRITES_MAX
                && let Some(sealing) = self.sealing(at, true).filter(Sealing::is_rewrite)
            {
                *count += 1;
                self.enqueue_seal(at, sealing);
            }
        }
    }

    fn enqueue_seal(&mut self, at: TopicPartition, sealing: Sealing) {
        let to = sealing.leader;
        let earlier = self.work.seals.insert(at, sealing);
        assert!(earlier.is_none(), "a partition has one seal at a time");
        self.work.peers.entry(to).or_default().seals_waiting.push_back(at);
        self.begin_seal(to);
    }

    /// Whether a compacted partition's copy has twice the size of its log.
    fn is_oversized(&self, at: TopicPartition, copy: &pb::Copy) -> bool {
        let bytes = copy.sealed_bytes.saturating_add(copy.tail_bytes);
        self.image.topic_config(at.topic).compaction.is_some()
            && self.work.entries.get(&at).is_some_and(|entry| bytes / 2 >= entry.log_bytes)
    }

    /// Whether it is time to rid the copy of the values that compaction has removed. Each partition's periods begin at another time.
    fn is_rewrite_due(&self, at: TopicPartition, row: &pb::Row, settings: &BackupSettings) -> bool {
        let Some((copy, last)) = row.copy.as_ref().and_then(|copy| Some((copy, copy.rewritten?))) else { return false };
        let period_ms = REWRITE_SEAL_PERIODS * settings.seal_ms;
        let period = |elapsed_ms: u64| elapsed_ms.saturating_add(jitter(at, period_ms)) / period_ms;
        self.work.entries.get(&at).is_some_and(|entry| entry.log_deduplicated > last.deduplicated.max(copy.first))
            && period(self.work.head.elapsed_ms) > period(last.elapsed_ms)
            && row.start.max(copy.first) < stored_offset(copy)
    }

    /// Whether it is time to rid the sealed stretches of deleted records. Brokers of release 0.3 would take the order for another.
    fn is_pruning_due(&self, at: TopicPartition, row: &pb::Row, settings: &BackupSettings) -> bool {
        let Some((copy, since)) = row.copy.as_ref().and_then(|copy| Some((copy, copy.trimmed?))) else { return false };
        let kept = self.status.kept_batches.get(&at);
        let since_ms = kept.map_or(0, |kept| kept.found_ms).max(since.elapsed_ms);
        let has_waited = self.work.head.elapsed_ms.saturating_sub(since_ms) >= PRUNE_SEAL_PERIODS * settings.seal_ms;
        (has_waited || kept.is_some_and(|kept| kept.rest.start < row.start))
            && (copy.first..tail_base(copy)).contains(&row.start)
            && self.image.cluster.allows(Feature::Pruning)
    }

    /// The order for a seal that is due. None: not now.
    fn sealing(&self, at: TopicPartition, is_periodic: bool) -> Option<Sealing> {
        let (image, work) = (&self.image, &self.work);
        let state = image.topics.get(at.topic).filter(|topic| topic.is_live())?.partition(at.partition)?;
        let (to, entry, row) = (state.leader?, work.entries.get(&at)?, work.state.row(at)?);
        let has_room = work.peers.get(&to).is_none_or(|peer| peer.seals_waiting.len() < SEALS_WAITING_MAX);
        let is_current = !entry.is_new && entry.is_current(state, image.links.foreign_log(at).rewinds());
        if !has_room || !is_current || work.head.number < entry.seal_from || work.seals.contains_key(&at) {
            return None;
        }
        let mut copy = row.copy.clone()?;
        let is_compacted = image.topic_config(at.topic).compaction.is_some();
        let is_rewrite = (is_periodic || self.is_oversized(at, &copy)) && work.head.number >= entry.rewrite_from;
        let is_pruning = is_rewrite && is_periodic && !self.is_rewrite_due(at, row, &image.backup_settings());
        let is_anew = is_rewrite && !is_pruning;
        let keep = (is_compacted && !is_pruning).then(|| copy.sealed.filter(|_| !is_anew).unwrap_or_default());
        let mut from = (work.head.number, work.head.elapsed_ms);
        if let Some((earlier, cut)) = entry.unsealed.as_deref()
            && earlier.generation == copy.generation
            && stored_offset(earlier) > tail_base(&copy).max(row.start)
        {
            (copy.stored, copy.tail_bytes, from) = (earlier.stored, earlier.tail_bytes, *cut);
        }
        let end = stored_offset(&copy);
        // The places beyond the end stay as they are.
        let deduplicated = entry.log_deduplicated.min(end);
        let rewritten = is_anew.then_some(pb::Rewritten { elapsed_ms: work.head.elapsed_ms, deduplicated });
        let reusable = row.reusable.iter().take_while(|place| !is_rewrite && place.end <= end).take(PLACES_MAX);
        let order = Seal {
            round: work.head.number + 1,
            topic_id: topic_id_bytes(at.topic),
            partition: at.partition,
            copy: Some(copy),
            reusable: reusable.cloned().collect(),
            is_anew,
            prune_below: is_pruning.then_some(row.start),
        };
        let under = (entry.restarts, entry.leader_epoch, entry.rewinds);
        Some(Sealing { order, leader: to, is_periodic, from, under, keep, rewritten, answer: None })
    }

    /// Begins the next seal that waits for this broker, if it has room for one.
    fn begin_seal(&mut self, to: BrokerId) {
        let peer = self.work.peers.entry(to).or_default();
        if peer.seals_running < SEALS_RUNNING_MAX
            && let Some(at) = peer.seals_waiting.pop_front()
        {
            peer.seals_running += 1;
            self.ask_about_seal(to, at);
        }
    }

    fn ask_about_seal(&mut self, to: BrokerId, at: TopicPartition) {
        let order = self.work.seals.get(&at).expect("a seal is kept until it is answered").order.clone();
        self.ask(to, Request::Seal(order), Asked::Seal { to, at });
    }

    pub(super) fn seal_answered(
        &mut self,
        to: BrokerId,
        at: TopicPartition,
        answer: Result<Sealed, ApiError>,
        now: Now,
    ) {
        let is_rewrite = self.work.seals.get(&at).is_some_and(Sealing::is_rewrite);
        match answer {
            // The seal is still running. The broker has waited before it answered, so asking again is no busy loop.
            Ok(sealed) if sealed.index.is_none() => return self.ask_about_seal(to, at),
            Ok(sealed) => {
                if let Some(entry) = self.work.entries.get_mut(&at).filter(|_| is_rewrite) {
                    entry.failed_rewrites = 0;
                }
                if !self.is_rewrite_failing(at) {
                    self.status.seal_troubles.remove(&at);
                }
                if let Some(sealing) = self.work.seals.get_mut(&at) {
                    sealing.answer = Some((sealed, self.rounds, now.mono));
                }
            }
            Err(error) => match rest_of_kept_batch(&error) {
                Some(rest) => self.batch_kept(at, rest, error.message),
                None => self.seal_failed(at, error, now),
            },
        }
        let running = &mut self.work.peers.entry(to).or_default().seals_running;
        *running = running.checked_sub(1).expect("only a running seal is answered");
        self.begin_seal(to);
    }

    fn seal_failed(&mut self, at: TopicPartition, error: ApiError, now: Now) {
        let is_rewrite = self.work.seals.get(&at).is_some_and(Sealing::is_rewrite);
        let timed_out = self.work.seals.remove(&at).filter(|_| error.code == ErrorCode::Timeout);
        if let Some(entry) = self.work.entries.get_mut(&at) {
            entry.seal_from = self.work.head.number + SEAL_RETRY_ROUNDS;
            entry.seal_failed_ms = self.work.head.elapsed_ms;
            // What makes a seal run out of time, such as an open transaction, would stop that of the tail too.
            if is_rewrite && timed_out.is_none() {
                entry.failed_rewrites = (entry.failed_rewrites + 1).min(REWRITE_BACKOFF_STEPS);
                entry.rewrite_from = self.work.head.number + (SEAL_RETRY_ROUNDS << entry.failed_rewrites);
            }
            entry.unsealed = timed_out.and_then(|sealing| Some(Box::new((sealing.order.copy?, sealing.from))));
            // An upload finds out whether the copy has to begin again, even if the partition is idle.
            entry.is_checked &= error.code != ErrorCode::WrongBackupState;
        }
        let mut trouble = self.status.seal_troubles.remove(&at);
        status::note(&mut trouble, error, now.mono);
        if trouble.as_ref().is_some_and(Trouble::calls_for_check) {
            self.work.checks.check_stretches_next(&self.work.state, at);
        }
        self.status.seal_troubles.extend(trouble.map(|trouble| (at, trouble)));
    }

    /// A pruning has done all that it can, and has left a batch of which these offsets are not deleted.
    fn batch_kept(&mut self, at: TopicPartition, rest: Range<u64>, message: String) {
        self.work.seals.remove(&at);
        if let Some(entry) = self.work.entries.get_mut(&at) {
            entry.failed_rewrites = 0;
        }
        let (settings, found_ms) = (self.image.backup_settings(), self.work.head.elapsed_ms);
        let tail = self.work.state.row(at).filter(|row| has_live_tail(row)).and_then(|row| row.copy.as_ref());
        // The trouble may be that of a tail which is due, and then ends with its seal.
        if tail.is_none_or(|copy| !is_due(at, copy, found_ms, &settings)) {
            self.status.seal_troubles.remove(&at);
        }
        self.status.kept_batches.insert(at, KeptBatch { rest, found_ms, message });
    }

    /// Whether a partition's trouble stays on record although its tail could be sealed.
    fn is_rewrite_failing(&self, at: TopicPartition) -> bool {
        let Some((entry, row)) = self.work.entries.get(&at).zip(self.work.state.row(at)) else { return false };
        let settings = self.image.backup_settings();
        // An oversized copy is only tried again with its next tail, so a single failure says too little.
        (entry.failed_rewrites > 1 && self.is_oversized(at, &entry.copy))
            || (entry.failed_rewrites > 0
                && (self.is_rewrite_due(at, row, &settings) || self.is_pruning_due(at, row, &settings)))
    }

    /// While a cut is drafted.
    pub(super) fn adopt_seals(&mut self, now: Now) {
        let (rounds, entries, overdue) = (self.rounds, &mut self.work.entries, &mut self.work.overdue);
        self.work.seals.retain(|at, sealing| {
            let Some((sealed, _, answered_at)) = sealing.answer.as_ref().filter(|answer| answer.1 < rounds) else {
                return true;
            };
            let Some((entry, ordered)) = entries.get_mut(at).zip(sealing.order.copy.as_ref()) else { return false };
            let under = (entry.restarts, entry.leader_epoch, entry.rewinds);
            // A topic that is purged and created again with its id counts its restarts and epochs from the beginning.
            let is_same_copy = !entry.is_new && entry.copy.generation == ordered.generation;
            if !is_same_copy || under != sealing.under || entry.end_epoch != Some(entry.leader_epoch) {
                return false;
            }
            if entry.start < sealed.first || entry.end.offset < sealed.horizon.unwrap_or_default().offset {
                return now.mono < answered_at + SEAL_PATIENCE_MS;
            }
            match sealing.order.prune_below {
                Some(_) => entry.adopt_pruned(sealed.clone()),
                None => entry.adopt(ordered, sealed.clone(), sealing.from),
            }
            entry.copy.rewritten = sealing.rewritten.or(entry.copy.rewritten);
            if sealing.is_rewrite() {
                overdue.note_done(*at);
            }
            false
        });
    }
}

/// Whether the row has unsealed records that are not deleted.
pub(super) fn has_live_tail(row: &pb::Row) -> bool {
    row.copy.as_ref().is_some_and(|copy| tail_base(copy).max(row.start) < stored_offset(copy))
}
