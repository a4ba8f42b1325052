//! How the backup is doing: its newest complete cut, its figures, and what needs an operator.
//!
//! Invariants: a cut counts as complete by the rule that readers use, and its age runs from before its first step. No cut counts while
//! the history is gone from the store, or is another cluster's.

use archive::{Completion, State, Verdict, label, stored_offset};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{Millis, TopicId, TopicPartition};
use protocol::rpc::pb::admin::v1::{BackupProblem, BackupReport};
use protocol::rpc::pb::archive::v1 as pb;
use protocol::rpc::pb::backup::v1::{CutLabel, DescribeBackupResponse, PartialCut, TopicBackup};
use std::collections::{BTreeMap, BTreeSet};

use super::erasure::KeptBatch;
use super::partial::Partial;
use super::{Archivist, Now, Step, named};
use crate::limits::{
    BEHIND_MS, CHECK_TROUBLE_MS, FAR_BEHIND_MS, FIRST_CUT_MS, SEAL_TROUBLE_MS, STORE_TROUBLE_MS, UNREAD_MS,
    WATCHED_CUTS_MAX,
};

/// The kind of the problem after which no cut comes until an operator has acted.
pub const HALTED: &str = "backup-halted";

/// The kind of the problem that the backup has long not been read back.
pub const UNREAD: &str = "backup-unread";

const TAKE_OVER: &str = "`seawall backup start --store NAME --take-over` uploads everything anew";

/// The value of `damaged_before` until the repair has begun.
pub(super) const AWAITS_REPAIR: u64 = u64::MAX;

/// Something that keeps failing.
#[derive(Debug)]
pub(super) struct Trouble {
    since: Millis,
    pub(super) latest: ApiError,
    /// The attempts that have found a damaged object.
    damaged: u64,
}

impl Trouble {
    pub(super) fn age_ms(&self, now: Millis) -> Millis {
        now.saturating_sub(self.since)
    }

    /// Whether any attempt has found damage. One that fails for another reason does not show that it is gone.
    pub(super) fn is_damage(&self) -> bool {
        self.damaged > 0
    }

    /// Whether it is the first attempt that has found damage, the second, the fourth, and so on.
    pub(super) fn calls_for_check(&self) -> bool {
        self.latest.code == ErrorCode::BackupDamaged && self.damaged.is_power_of_two()
    }
}

pub(super) fn note(trouble: &mut Option<Trouble>, latest: ApiError, now: Millis) {
    let damaged =
        trouble.as_ref().map_or(0, |trouble| trouble.damaged) + u64::from(latest.code == ErrorCode::BackupDamaged);
    *trouble = Some(Trouble { since: trouble.as_ref().map_or(now, |trouble| trouble.since), latest, damaged });
}

pub(super) fn is_about_store(code: ErrorCode) -> bool {
    use ErrorCode as E;
    matches!(
        code,
        E::UnknownStore | E::StoreUnreachable | E::StoreRefused | E::WrongBackupKey | E::BackupDamaged | E::NotInBackup
    )
}

/// How old something was at a time of this broker's clock, which may have begun later.
#[derive(Debug, Clone, Copy)]
pub(super) struct Age {
    pub(super) ms: u64,
    pub(super) at: Millis,
    /// The records of mirrors were so much older still.
    pub(super) link_lag_ms: u64,
    /// A cut has the time at which it ended, which is so much later.
    pub(super) took_ms: u64,
}

impl Age {
    fn now(self, now: Millis) -> u64 {
        self.ms.saturating_add(self.link_lag_ms).saturating_add(now.saturating_sub(self.at))
    }

    /// How much older than its time the records of a cut may be.
    fn lag_ms(self) -> u64 {
        self.link_lag_ms.saturating_add(self.took_ms)
    }
}

#[derive(Debug, Default)]
pub(super) struct Status {
    pub(super) began_at: Millis,
    /// What the next cut says. Its number is 0 if there is none.
    pub(super) newest_complete: CutLabel,
    /// Of that cut, if it has this cluster's records.
    age: Option<Age>,
    /// Its [`Age::lag_ms`]. A successor needs that even if this archivist cannot tell its age.
    complete_lag_ms: u64,
    /// It needs no object of a later round.
    completed_by: u64,
    /// Earlier cuts may be another cluster's, or be unreadable.
    pub(super) taken_over: u64,
    /// Since when there could have been a complete cut.
    due: Option<Age>,
    /// Exact cuts that later ones may still complete, oldest first.
    watched: Vec<(Completion, Age)>,
    partial: Partial,
    /// The figures of the newest cut.
    figures: DescribeBackupResponse,
    /// When a cut last had new records.
    progress_at: Option<Millis>,
    /// The latest thing that has kept a cut from being complete.
    pub(super) obstacle: Option<String>,
    /// Earlier cuts do not count.
    pub(super) damaged_before: u64,
    /// The latest damage that this archivist has found.
    damage: Option<String>,
    /// Since 1970. Every object that a kept cut needs was written or read back after that.
    pub(super) read_back_ms: Option<u64>,
    /// Of the archivist's own calls.
    pub(super) store_trouble: Option<Trouble>,
    pub(super) seal_troubles: BTreeMap<TopicPartition, Trouble>,
    /// They are no troubles of seals, so that neither kind hides or ends the other.
    pub(super) kept_batches: BTreeMap<TopicPartition, KeptBatch>,
}

impl Status {
    pub(super) fn new(began_at: Millis) -> Self {
        Self { began_at, ..Self::default() }
    }

    pub(super) fn forget_cuts(&mut self) {
        self.partial = Partial::default();
        (self.age, self.watched, self.figures) = (None, Vec::new(), DescribeBackupResponse::default());
    }

    /// The age of the newest complete cut. If that is unknown, it is at least the time for which this archivist has run. That time also
    /// counts in its first hour, in which it may yet complete one.
    pub(super) fn without_complete_cut_ms(&self, now: Millis) -> Millis {
        let running_ms = now.saturating_sub(self.began_at);
        let age = self.age.filter(|_| running_ms >= SEAL_TROUBLE_MS);
        age.map_or(running_ms, |age| age.now(now).saturating_sub(age.link_lag_ms))
    }

    /// Of the newest complete cut.
    pub(super) fn link_lag_ms(&self) -> u64 {
        self.age.map_or(0, |age| age.link_lag_ms)
    }

    /// How much older than their times the records of the next cut and of the complete one may be. A successor adds that to the RPO.
    pub(super) fn lag_to_store(&self, next: Age) -> u64 {
        next.lag_ms().max(self.complete_lag_ms)
    }

    /// Whether the newest cuts are damaged, and no later one is complete yet.
    pub(super) fn is_repairing(&self) -> bool {
        self.newest_complete.number < self.damaged_before
    }

    fn unread_ms(&self, now: Now) -> Option<u64> {
        self.read_back_ms.map(|ms| now.wall.saturating_sub(ms))
    }

    pub(super) fn found_damage(&mut self, why: String) {
        (self.age, self.watched) = (None, Vec::new());
        (self.damaged_before, self.damage) = (AWAITS_REPAIR, Some(why));
    }

    /// `state` is None after a take-over.
    pub(super) fn loaded(&mut self, head: &pb::Cut, state: Option<&State>, now: Now) {
        self.forget_cuts();
        self.newest_complete = CutLabel { number: head.complete, time_ms: head.complete_time_ms };
        self.completed_by = head.number;
        self.taken_over = if state.is_some() { head.taken_over } else { head.number + 1 };
        let has_complete = head.complete >= self.taken_over.max(head.damaged_before).max(1);
        self.complete_lag_ms = if has_complete { head.link_lag_ms } else { 0 };
        self.damaged_before = if head.damaged_before > head.number { AWAITS_REPAIR } else { head.damaged_before };
        self.read_back_ms = Some(if head.number == 0 { now.wall } else { head.read_back_ms });
        // An invalid cut stays a problem until another one is written.
        self.store_trouble.take_if(|trouble| trouble.latest.code != ErrorCode::InvalidRequest);
        let Some(state) = state.filter(|_| head.number > 0) else { return };
        // This broker's clock may be behind that of the last archivist.
        let age_of = |time_ms: u64| Age {
            ms: now.wall.max(head.time_ms).saturating_sub(time_ms),
            at: now.mono,
            link_lag_ms: head.link_lag_ms,
            took_ms: 0,
        };
        self.age = has_complete.then(|| age_of(head.complete_time_ms));
        self.due = Some(Age { ms: head.elapsed_ms, at: now.mono, link_lag_ms: 0, took_ms: 0 });
        self.watch(state, age_of(head.time_ms));
        // The age of a cut from the future is unknown, so there is no RPO until the next one.
        if now.wall < head.time_ms.max(head.complete_time_ms) {
            (self.age, self.watched) = (None, Vec::new());
        }
    }

    /// `span_ms` has passed since the cut before.
    pub(super) fn written(&mut self, cut: &pb::Cut, state: &State, age: Age, span_ms: u64, now: Millis) {
        self.store_trouble = None;
        self.watched.iter_mut().for_each(|(completion, _)| completion.apply(cut));
        self.watch(state, age);
        self.partial.written(cut, state, age);
        let places = cut.topics.iter().flat_map(|topic| &topic.rows).flat_map(|row| &row.places);
        let bytes: u64 = places.map(|place| u64::from(place.length)).sum();
        self.figures.bytes_per_second = bytes.saturating_mul(1_000) / span_ms.max(1);
        if bytes > 0 {
            self.progress_at = Some(now);
        }
    }

    /// Takes in the state's last cut, which has this age.
    fn watch(&mut self, state: &State, age: Age) {
        if self.watched.len() >= WATCHED_CUTS_MAX {
            // A deleted topic gets no more uploads, so cuts that wait for one would take the room for ever.
            let is_live = |id: TopicId| state.topic(id).is_some_and(|topic| topic.last_live_cut.is_none());
            self.watched.retain(|(cut, _)| cut.lacks().iter().all(|lack| is_live(lack.at.topic)));
        }
        // A pin would otherwise take a queued cut for one that began after it was asked for.
        if state.head().inexact.is_none() && !state.head().was_queued && state.head().number >= self.damaged_before {
            // The oldest ones stay, because they will be complete first.
            self.watched.truncate(WATCHED_CUTS_MAX - 1);
            self.watched.push((Completion::new(state), age));
        }
        if let Some(index) = self.watched.iter().rposition(|(cut, _)| matches!(cut.verdict(), Verdict::Complete)) {
            (self.newest_complete, self.age) = (self.watched[index].0.cut(), Some(self.watched[index].1));
            self.complete_lag_ms = self.watched[index].1.lag_ms();
            self.completed_by = state.head().number;
            self.watched.drain(..=index);
            self.obstacle = None;
        }
        self.watched.retain(|(cut, _)| matches!(cut.verdict(), Verdict::Pending));
        let groups = state.groups().len() as u64;
        let mut figures = DescribeBackupResponse { newest: Some(label(state.head())), groups, ..Default::default() };
        for (id, topic) in state.live_topics() {
            let (lag_records, stored_bytes) = totals(state, id);
            figures.topics += 1;
            figures.partitions += u64::from(topic.partitions);
            figures.lag_records += lag_records;
            figures.stored_bytes += stored_bytes;
        }
        self.figures = figures;
    }
}

/// The records of a topic that are not stored yet, and the bytes that are.
fn totals(state: &State, topic: TopicId) -> (u64, u64) {
    let rows =
        state.rows().range(TopicPartition { topic, partition: 0 }..=TopicPartition { topic, partition: u32::MAX });
    rows.filter_map(|(_, row)| Some((row, row.copy.as_ref()?))).fold((0, 0), |(lag, bytes), (row, copy)| {
        let lacking = row.end.unwrap_or_default().offset.saturating_sub(stored_offset(copy).max(row.start));
        (lag + lacking, bytes + copy.sealed_bytes + copy.tail_bytes)
    })
}

pub(super) fn problem(kind: &str, is_critical: bool, message: String, cure: &str) -> BackupProblem {
    BackupProblem { kind: kind.to_owned(), is_critical, message, cure: cure.to_owned() }
}

impl Archivist {
    pub fn report(&self, now: Now) -> BackupReport {
        let is_in_doubt = self.doubts_newest_cuts() || self.may_be_damaged(now.mono);
        let rpo_ms = self.status.age.filter(|_| !is_in_doubt).map(|age| age.now(now.mono));
        let notes = [self.unread_problem(now), self.replaced_problem()].into_iter().flatten();
        BackupReport {
            term: self.term.number,
            rpo_ms,
            link_lag_ms: self.status.link_lag_ms(),
            unread_ms: self.status.unread_ms(now),
            anchor: self.wanted_anchor(),
            problems: self.problems(now.mono).into_iter().chain(notes).collect(),
        }
    }

    /// Whether it has seen a sign that they cannot be restored. No RPO is stated then, not even for a part of the topics.
    fn doubts_newest_cuts(&self) -> bool {
        self.lacks_key()
            || self.work.checks.is_rechecking()
            || self.status.seal_troubles.values().any(Trouble::is_damage)
    }

    /// Whether the complete cut may need damage of the window. The checks of the newest cut stand for it only while it is close behind.
    fn may_be_damaged(&self, now: Millis) -> bool {
        let (status, interval_ms) = (&self.status, self.image.backup_settings().interval_ms);
        status
            .age
            .is_some_and(|age| age.now(now).saturating_sub(age.link_lag_ms).saturating_sub(interval_ms) >= BEHIND_MS)
            && self.work.head.number > status.newest_complete.number + 1
            && self.has_window_damage(status.completed_by)
    }

    /// All but what any broker knows: the record, the stores and the archivist's number. A restore is not its concern.
    pub fn describe(&self, with_topics: bool, now: Now) -> DescribeBackupResponse {
        let BackupReport { rpo_ms, link_lag_ms, unread_ms, problems, .. } = self.report(now);
        let complete = rpo_ms.map(|_| self.status.newest_complete);
        let topic_status = if with_topics { self.topic_status() } else { Vec::new() };
        DescribeBackupResponse {
            complete,
            rpo_ms,
            link_lag_ms,
            unread_ms,
            problems,
            topic_status,
            partial: self.partial(now.mono),
            ..self.status.figures.clone()
        }
    }

    fn partial(&self, now: Millis) -> Option<PartialCut> {
        let least = self.status.damaged_before.max(self.status.newest_complete.number + 1);
        self.status.partial.describe(least, |age| age.now(now)).filter(|_| !self.doubts_newest_cuts())
    }

    fn topic_status(&self) -> Vec<TopicBackup> {
        let state = &self.work.state;
        let inexact = state.head().inexact.clone().unwrap_or_default();
        let doubtful: BTreeSet<_> = inexact.topic_ids.iter().collect();
        let topics = state.live_topics().map(|(id, topic)| {
            let (lag_records, stored_bytes) = totals(state, id);
            let is_exact = !inexact.everything && !doubtful.contains(&topic.id) && !topic.is_kafka_mirror;
            TopicBackup { name: topic.name.clone(), partitions: topic.partitions, lag_records, stored_bytes, is_exact }
        });
        let mut topics: Vec<_> = topics.collect();
        topics.sort_by(|one, other| one.name.cmp(&other.name));
        topics
    }

    fn problems(&self, now: Millis) -> Vec<BackupProblem> {
        if let Some(halted) = self.halted() {
            return [halted].into_iter().chain(self.unpinned_problem()).collect();
        }
        let no_recent_cut = self.damage_problem().or_else(|| self.waiting_problem(now)).or_else(|| self.behind(now));
        let unusable = self.store_problem(now).or_else(|| self.check_problem(now));
        let mending = self.mending_problem().filter(|_| !self.status.is_repairing());
        [unusable, no_recent_cut, mending, self.seal_problem(now)]
            .into_iter()
            .flatten()
            .chain(self.review_problems())
            .chain(self.erasure_problems(now))
            .chain(self.superseded_problem())
            .chain(self.unpinned_problem())
            .chain(self.rival_problem())
            .collect()
    }

    fn damage_problem(&self) -> Option<BackupProblem> {
        let status = &self.status;
        status.is_repairing().then(|| {
            let why = status.damage.as_deref().unwrap_or("an object is damaged or missing");
            let cure = "wait while the records are uploaded again, for which their partitions need leaders; \
                        older cuts are mended after that";
            problem("backup-damaged", true, format!("there is damage in the backup's newest cuts: {why}"), cure)
        })
    }

    fn unread_problem(&self, now: Now) -> Option<BackupProblem> {
        let days = self.status.unread_ms(now).filter(|ms| *ms >= UNREAD_MS)? / 86_400_000;
        let message = format!(
            "the backup has not been read back in full for {days} days, so damage of that age may be unnoticed"
        );
        let cure = match self.review_problems().is_empty() {
            true => {
                "wait for a whole pass, which `backup.check.bytes.per.second` speeds up, or run `seawall backup verify \
                     --read-data` regularly"
            }
            false => "see the findings about damage: a pass counts only if it finds none",
        };
        Some(problem(UNREAD, false, message, cure))
    }

    fn check_problem(&self, now: Millis) -> Option<BackupProblem> {
        let is_about_key = |trouble: &Trouble| trouble.latest.code == ErrorCode::WrongBackupKey;
        let mut troubles = self.work.checks.troubles();
        let trouble = troubles.find(|trouble| is_about_key(trouble) || trouble.age_ms(now) >= CHECK_TROUBLE_MS)?;
        let cure = match is_about_key(trouble) {
            true => format!("add that key to the key file of every broker; if it is gone, {TAKE_OVER}"),
            false => "check that brokers may read all objects of the store".to_owned(),
        };
        let message = format!("the backup cannot be read back: {}", trouble.latest.message);
        Some(problem("backup-unreadable", is_about_key(trouble), message, &cure))
    }

    fn halted(&self) -> Option<BackupProblem> {
        let (reason, cure) = match (&self.step, &self.status.store_trouble) {
            (Step::Halted(reason), _) => (
                reason,
                format!(
                    "run `seawall backup stop` in the cluster that should not write this backup; if this one should, {TAKE_OVER}"
                ),
            ),
            (_, Some(Trouble { latest: error, .. })) if error.code == ErrorCode::NotInBackup => (
                &error.message,
                "bring the store's contents back, or begin a new history with `seawall backup stop` and `seawall backup start`"
                    .to_owned(),
            ),
            // The damage may have happened on the way, and the cure is expensive.
            (_, Some(Trouble { latest: error, damaged: 2.., .. })) if error.code == ErrorCode::BackupDamaged => {
                (&error.message, format!("`seawall backup verify` shows what is lost; {TAKE_OVER}"))
            }
            _ => return None,
        };
        Some(problem(HALTED, true, format!("the backup has halted: {reason}"), &cure))
    }

    fn store_problem(&self, now: Millis) -> Option<BackupProblem> {
        let own = self.status.store_trouble.as_ref().map(|trouble| (self.term.broker, trouble));
        let others = self.work.peers.iter().filter_map(|(broker, peer)| Some((*broker, peer.trouble.as_ref()?)));
        let is_running = |broker| self.image.brokers.get(broker).is_some_and(|broker| !broker.is_fenced());
        let lasts = |trouble: &Trouble| {
            trouble.latest.code != ErrorCode::StoreUnreachable || now >= trouble.since + STORE_TROUBLE_MS
        };
        let failing: BTreeMap<_, _> =
            others.chain(own).filter(|(broker, trouble)| is_running(*broker) && lasts(trouble)).collect();
        let (broker, Trouble { since, latest, .. }) =
            failing.first_key_value().map(|(broker, trouble)| (*broker, *trouble))?;
        let who = match failing.len() - 1 {
            0 => format!("broker {broker} has"),
            others => format!("broker {broker} and {others} more have"),
        };
        let seconds = now.saturating_sub(*since) / 1_000;
        let message = format!("{who} been unable to use the backup's store for {seconds} s: {}", latest.message);
        let cure = "check the store, and that every broker has the same `store.NAME.*` settings; the backup then catches up by itself";
        Some(problem("backup-store", false, message, cure))
    }

    fn behind(&self, now: Millis) -> Option<BackupProblem> {
        let (status, interval_ms) = (&self.status, self.image.backup_settings().interval_ms);
        let running_ms = now.saturating_sub(status.began_at);
        let age_ms = status.age.or(status.due).map_or(running_ms, |age| age.now(now));
        let late_ms = age_ms.saturating_sub(interval_ms);
        if late_ms < BEHIND_MS || running_ms < FIRST_CUT_MS.saturating_add(interval_ms.saturating_mul(2)) {
            return None;
        }
        let what = match status.age {
            Some(_) if self.may_be_damaged(now) => {
                format!("the backup's newest complete cut is {} s old, and may be damaged", age_ms / 1_000)
            }
            Some(_) => format!("the backup's newest complete cut is {} s old", age_ms / 1_000),
            None => "the backup has no complete cut yet".to_owned(),
        };
        let is_moving =
            status.progress_at.is_some_and(|at| now.saturating_sub(at) < BEHIND_MS.saturating_add(interval_ms));
        let lag = status.figures.lag_records;
        let (why, cure) = match (&self.work.state.head().inexact, &status.obstacle) {
            _ if matches!(self.step, Step::Loading | Step::Writing(_)) && self.is_store_slow(now) => {
                ("the store takes no cuts".to_owned(), "check the store")
            }
            (Some(inexact), _) => (format!("its cuts are inexact: {}", inexact.reason), "see the other findings"),
            _ if status.link_lag_ms() >= BEHIND_MS / 2 => {
                ("it has a mirror only up to the last cut of its link".to_owned(), "see the findings about the link")
            }
            (None, Some(obstacle)) if !is_moving => (obstacle.clone(), "see the other findings"),
            _ if lag > 0 => (
                format!("{lag} records are still to be uploaded"),
                "wait while that number falls; otherwise check the connection to the store and `backup.upload.bytes.per.second`",
            ),
            _ => {
                ("its latest cuts cannot be completed".to_owned(), "`seawall backup status --topics` shows each topic")
            }
        };
        let rest = self.partial(now).map_or_else(String::new, |PartialCut { rpo_ms, except_topics, .. }| {
            let (count, seconds) = (except_topics.len(), rpo_ms / 1_000);
            format!("; without the {count} topic(s) that `seawall backup status` names, the RPO is {seconds} s")
        });
        // The first copy of a large cluster takes hours, and nothing is wrong with that.
        let is_first_copy = status.age.is_none() && is_moving && lag > 0;
        Some(problem("backup-behind", late_ms >= FAR_BEHIND_MS && !is_first_copy, format!("{what}: {why}{rest}"), cure))
    }

    /// Whether the call to the store that the round waits for has failed, or takes far too long.
    fn is_store_slow(&self, now: Millis) -> bool {
        let since = self.round_began_at.unwrap_or(self.status.began_at);
        self.status.store_trouble.is_some() || now.saturating_sub(since) >= STORE_TROUBLE_MS
    }

    fn seal_problem(&self, now: Millis) -> Option<BackupProblem> {
        let mut troubles = self.status.seal_troubles.iter();
        let damaged = troubles.clone().find(|(_, trouble)| trouble.is_damage());
        let (at, trouble) = damaged.or_else(|| troubles.find(|(_, trouble)| now >= trouble.since + SEAL_TROUBLE_MS))?;
        let message = format!("{} cannot be sealed: {}", named(&self.image, *at), trouble.latest);
        let cure = match (trouble.is_damage(), self.image.backup_settings().check_bytes_per_second) {
            (false, _) => "remove the cause; until then old cuts cannot expire, and a restore takes longer".to_owned(),
            (true, 0) => "set backup.check.bytes.per.second above 0 until the damage is found and repaired".to_owned(),
            (true, _) => format!(
                "wait while the partition is checked and repaired; if this stays, `seawall backup verify --read-data` \
                 shows what is lost, and {TAKE_OVER}"
            ),
        };
        Some(problem("backup-sealing", trouble.is_damage(), message, &cure))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use archive::testing::{Scribe, block_on, partition};

    #[test]
    fn a_new_archivist_counts_the_rpo_from_when_the_last_cut_began() {
        let mut scribe = Scribe::new(false);
        scribe.create_topic(1, "orders", 1);
        scribe.cut(false);
        let link_lag_ms = Status::new(0).lag_to_store(Age { ms: 0, at: 0, link_lag_ms: 300, took_ms: 4_000 });
        let (head, mut next) = (pb::Cut { link_lag_ms, ..scribe.state.head().clone() }, Status::new(0));
        next.loaded(&head, Some(&scribe.state), Now { mono: 0, wall: head.time_ms + 20, has_lease: true });
        assert_eq!(next.age.map(|age| age.now(1)), Some(4_321));
        assert_eq!(next.lag_to_store(Age { ms: 0, at: 0, link_lag_ms: 0, took_ms: 0 }), 4_300, "while that cut counts");
        let ahead = pb::Cut { complete: 1, time_ms: head.time_ms + 50, ..head.clone() };
        next.loaded(&ahead, Some(&scribe.state), Now { mono: 0, wall: head.time_ms, has_lease: true });
        let passed_on = next.lag_to_store(Age { ms: 0, at: 0, link_lag_ms: 0, took_ms: 0 });
        assert_eq!((next.age.is_none(), passed_on), (true, 4_300), "a successor may have a better clock");
    }

    #[test]
    fn cuts_that_wait_for_a_deleted_topic_do_not_hide_later_complete_ones() {
        let (mut scribe, mut status) = (Scribe::new(false), Status::new(0));
        scribe.create_topic(1, "orders", 1);
        scribe.create_topic(2, "huge", 1);
        scribe.row(partition(2, 0)).end = Some(pb::Position { offset: 100, epoch: Some(0) });
        let last_live = WATCHED_CUTS_MAX as u64 + 1;
        for number in 1..=last_live + 3 {
            scribe.catalog.topics[1].last_live_cut = (number > last_live).then_some(last_live);
            // Uploads trail by one round, so no cut is complete by itself.
            scribe.upload();
            scribe.produce(partition(1, 0), 1);
            scribe.cut(false);
            let cut = block_on(scribe.archive.read_cut(number)).unwrap().cut;
            status.written(&cut, &scribe.state, Age { ms: 0, at: 0, link_lag_ms: 0, took_ms: 0 }, 1_000, 0);
        }
        assert_eq!(status.newest_complete.number, last_live + 2);
    }
}
