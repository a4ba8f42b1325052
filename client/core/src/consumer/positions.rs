//! Where the consumer is in each partition: the next offset to return and to fetch, the fetched batches in between, and what to
//! ask a broker next. Pure: asks no broker, and reads no clock.
//!
//! Offsets returned from a partition grow between two seeks, and nothing fetched before a seek is returned after it. Requests
//! name the leader epoch of the last batch: a leader whose log does not contain that batch says so, instead of returning other
//! records with the same offsets (KIP-320).
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::aborted::Aborted;
use super::epoch_search::{Before, EpochSearch, Mismatch};
use super::record::{ConsumerRecord, Skipped, Start};
use super::starting_point::{StartSearch, diverged_at, reset};
use crate::config::OffsetReset;
use crate::error::Error;
use crate::limits::{LEADERLESS_PAUSE_MS, UNKNOWN_TOPIC_PATIENCE_MS, of_format};
use crate::retry::{Backoff, Dice};
use bytes::Bytes;
use protocol::batch::{BatchError, Header, Origin, Records, batches, check, records};
use protocol::error::{ApiError, Effect, ErrorCode, Next};
use protocol::ids::Millis;
use std::collections::{BTreeMap, VecDeque};
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;
use uuid::Uuid;

/// A partition of a topic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// Topic name.
    pub topic: Arc<str>,
    /// Partition.
    pub partition: u32,
}

/// The consumer's options that matter here.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// A partition with this many queued bytes is not fetched.
    pub partition_bytes: usize,
    /// No partition is fetched while all together have this many queued bytes.
    pub queued_bytes: usize,
    /// Where to continue if a position is outside the log.
    pub reset: OffsetReset,
    /// Whether checksums are verified.
    pub check_crcs: bool,
    /// Pauses after failures.
    pub backoff: Backoff,
}

/// Something to ask a broker about a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Work {
    /// The partition.
    pub key: Key,
    /// Changes with each seek, so that answers to earlier work can be ignored.
    pub generation: u64,
    /// The question.
    pub ask: Ask,
}

impl Work {
    /// Whether it is a fetch that names no epoch, so that the leader cannot check the records before it.
    fn is_unchecked(&self) -> bool {
        matches!(self.ask, Ask::Records { offset: 1.., last_epoch: None })
    }
}

/// What to ask.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the comments on the variants say it")]
pub enum Ask {
    /// The offset of a starting point.
    Offset(Start),
    /// Records from `offset` on. `last_epoch`: that of the batch before or, if that batch is gone, of the next one.
    Records { offset: u64, last_epoch: Option<u32> },
}

/// The bounds of the log, as an answer stated them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Marks {
    /// High watermark, if the leader knows it.
    pub high_watermark: Option<u64>,
    /// First offset of the log.
    pub log_start: u64,
}

impl Marks {
    /// Whether the log starts and ends at this offset.
    pub(super) fn is_empty_at(self, offset: u64) -> bool {
        self.log_start == offset && self.high_watermark == Some(offset)
    }
}

/// How far the application got in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reached {
    /// The next offset to return.
    pub offset: u64,
    /// Leader epoch of the batch before, if known.
    pub epoch: Option<u32>,
}

/// What the caller should do after a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum After {
    /// Nothing.
    Nothing,
    /// Refresh the routing, which may be old.
    Refresh,
}

#[derive(Debug, Default)]
enum State {
    /// There is something to ask.
    #[default]
    Ready,
    /// A request is unanswered.
    Asked,
    /// The epoch before the position has to be checked before anything more is fetched.
    Checking,
    /// Ask again at this time.
    Waiting(Millis),
    /// Failed for good; waits for a seek.
    Stopped,
}

#[derive(Debug, Default)]
struct Position {
    generation: u64,
    state: State,
    /// Id of the topic that the offsets belong to, from the first answer on. The name may later belong to another topic.
    topic: Option<Uuid>,
    /// Id of the topic in the unanswered request.
    asked_of: Option<Uuid>,
    /// A starting point whose offset is not known yet.
    start: Option<Start>,
    start_search: StartSearch,
    /// Next offset to return.
    deliver: u64,
    /// Leader epoch of the batch before it.
    deliver_epoch: Option<u32>,
    fetch: u64,
    /// Leader epoch of the last fetched batch.
    last_epoch: Option<u32>,
    /// Leader epoch in the latest request, or the one that its answer has shown if that is higher.
    leader_epoch: u32,
    /// Matters only while `last_epoch` is missing.
    search: EpochSearch,
    /// The records at the position were deleted, so a new position is being looked up: the old one, and the start of the log.
    overtaken: Option<(u64, u64)>,
    marks: Marks,
    /// Fetched batches. Those of aborted transactions have no bytes.
    queue: VecDeque<(Header, Bytes)>,
    queued: usize,
    failures: u32,
    unknown_since: Option<Millis>,
    /// An error to return after the queued records.
    report: Option<Error>,
    /// The end of the undecodable batch at which the partition has stopped. A seek to there keeps its epoch.
    undecodable_end: Option<Reached>,
    /// The partition goes to another member, so nothing is fetched, even after a seek.
    is_revoked: bool,
}

impl Position {
    /// All records before `next` were returned, the last ones from a batch of this leader epoch. After the last batch this skips gaps up
    /// to the next offset to fetch.
    fn passed(&mut self, next: u64, epoch: Option<u32>) {
        let skips = self.queue.is_empty() && self.fetch > next;
        let (next, epoch) = if skips { (self.fetch, self.last_epoch) } else { (next, epoch) };
        if next > self.deliver {
            (self.deliver, self.deliver_epoch) = (next, epoch);
        }
    }

    /// The epoch by which a leader checks its log before it answers a fetch.
    fn epoch_to_check(&self) -> Option<u32> {
        self.last_epoch.or(self.search.next_epoch())
    }

    /// Whether a fetch was refused for naming the epoch of a record that is yet to be read. A log without that need not differ before
    /// the position. A mirror says that it has not copied the epoch yet, which after a rewind it may never do. Waiting for it is
    /// harmless only while it has no records to return.
    fn is_next_epoch_refused(&self, error: &ApiError, marks: Option<Marks>) -> bool {
        let is_refused = match error.code {
            ErrorCode::OffsetOutOfRange => error.field == "last_fetched_epoch",
            ErrorCode::OffsetNotAvailable => marks.is_some_and(|marks| marks.high_watermark > Some(self.fetch)),
            _ => false,
        };
        is_refused && self.start.is_none() && self.last_epoch.is_none() && self.search.next_epoch().is_some()
    }

    /// Whether a fetch has no epoch to name, although there may be records before it.
    fn lacks_epoch(&self) -> bool {
        self.start.is_none() && self.epoch_to_check().is_none() && self.fetch > 0
    }

    /// Whether a log that refuses the position as out of range has lost records that an earlier leader had.
    fn has_shrunk(&self, marks: Marks) -> bool {
        self.search.is_confirmed() && marks.log_start < self.fetch
    }

    fn mismatch_error(&self, key: &Key, mismatch: Mismatch) -> Error {
        let (topic, partition, offset) = (key.topic.to_string(), key.partition, self.fetch);
        match mismatch {
            Mismatch::Lost => Error::LogTruncated { topic, partition, offset, diverged_at: None },
            Mismatch::Unproven => Error::StartUnverified { topic, partition, offset },
        }
    }

    fn learn_epoch_before(&mut self, epoch: u32) {
        self.last_epoch = Some(epoch);
        if self.deliver == self.fetch {
            self.deliver_epoch = Some(epoch);
        }
    }

    /// Takes the epoch from the answer to a fetch that has looked back. Returns whether that answer holds for the position too, which
    /// may be just past the end of the log.
    fn take_look_back(&mut self, bytes: &Bytes, marks: Marks) -> bool {
        let Ok(first) = Header::parse(bytes) else {
            return bytes.is_empty() && marks.high_watermark.is_some_and(|end| end >= self.fetch);
        };
        if let Some(epoch) = first.leader_epoch.filter(|_| first.base_offset < self.fetch) {
            self.learn_epoch_before(epoch);
        }
        true
    }

    /// Takes the refusal of a fetch that has looked back. Returns whether it is a final one, which may apply only to the record before
    /// the position, so that another request has to follow.
    fn take_refused_look_back(&mut self, code: ErrorCode, marks: Option<Marks>) -> bool {
        let is_outside = code == ErrorCode::OffsetOutOfRange;
        if is_outside && marks.is_some_and(|marks| marks.log_start == self.fetch) {
            self.search.note_log_start();
        }
        let is_final = is_outside || code.next() == Next::GiveUp;
        if !is_final && code != ErrorCode::LogDamaged {
            self.search.look_back_again();
        }
        is_final
    }

    /// Queues fetched batches, without those before the next offset to fetch.
    fn enqueue(&mut self, bytes: &Bytes, aborted: &Aborted, check_crcs: bool) -> Result<(), BatchError> {
        for (index, batch) in batches(bytes).enumerate() {
            let batch = match batch {
                // A full answer may end within a batch; the next fetch begins with it.
                Err(BatchError::Truncated { .. }) if index > 0 || !self.queue.is_empty() => return Ok(()),
                batch => batch?,
            };
            let header = Header::parse(&batch)?;
            // A seek gets past a damaged batch, so the one that a fetch has looked back at is not verified.
            if index == 0 && header.next_offset() == self.fetch {
                continue;
            }
            if check_crcs {
                check(&batch, &of_format(), Origin::Cluster)?;
            }
            if header.next_offset() <= self.fetch {
                continue;
            }
            if let (Some(last), Some(epoch)) = (self.last_epoch, header.leader_epoch)
                && epoch < last
            {
                let what = "the leader epoch is lower than that of the batch before";
                return Err(BatchError::Record { index: 0, what });
            }
            self.fetch = header.next_offset();
            self.last_epoch = header.leader_epoch.or(self.last_epoch);
            let batch = if aborted.has(&header) { Bytes::new() } else { batch };
            self.queued += batch.len();
            self.queue.push_back((header, batch));
        }
        Ok(())
    }
}

/// The batch whose records are being returned.
#[derive(Debug)]
struct Current {
    key: Key,
    epoch: Option<u32>,
    /// First offset after the batch.
    next: u64,
    records: Records,
}

/// The positions in all assigned partitions.
#[derive(Debug)]
pub struct Positions {
    settings: Settings,
    dice: Dice,
    partitions: BTreeMap<Key, Position>,
    current: Option<Current>,
    /// The partition that the last batch came from.
    turn: Option<Key>,
    queued: usize,
    next_generation: u64,
    skipped: Vec<Skipped>,
}

impl Positions {
    /// No partitions. `seed` determines the jitter of pauses.
    pub fn new(settings: Settings, seed: u64) -> Self {
        let (dice, partitions, skipped) = (Dice::new(seed), BTreeMap::new(), Vec::new());
        Self { settings, dice, partitions, current: None, turn: None, queued: 0, next_generation: 0, skipped }
    }

    /// Adds a partition at `start`, or moves it there and drops its queued records. The position keeps referring to the same topic
    /// id, even if the topic was deleted and created again, until that has been reported or the partition is removed.
    pub fn seek(&mut self, key: Key, start: Start) {
        let topic = self.partitions.get(&key).and_then(|p| p.topic);
        let skipped = self.partitions.get(&key).and_then(|p| p.undecodable_end);
        let epoch = skipped.filter(|end| start == Start::Offset(end.offset)).and_then(|end| end.epoch);
        let is_revoked = self.partitions.get(&key).is_some_and(|p| p.is_revoked);
        self.remove(&key);
        self.next_generation += 1;
        let (start, offset) = match start {
            Start::Offset(offset) => (None, offset),
            other => (Some(other), 0),
        };
        let (generation, deliver, fetch) = (self.next_generation, offset, offset);
        let position = Position { generation, topic, start, deliver, fetch, is_revoked, ..Position::default() };
        self.partitions.insert(key, Position { last_epoch: epoch, deliver_epoch: epoch, ..position });
    }

    /// Adds a partition at `start`, unless it is there already. Returns whether it was added.
    pub fn begin(&mut self, key: Key, start: Start) -> bool {
        let is_new = !self.partitions.contains_key(&key);
        if is_new {
            self.seek(key, start);
        }
        is_new
    }

    /// Adds a partition at a committed position, or moves it there. If the log no longer contains the records before that position,
    /// the truncation is reported as an error.
    pub fn resume(&mut self, key: Key, reached: Reached) {
        self.seek(key.clone(), Start::Offset(reached.offset));
        if let Some(position) = self.partitions.get_mut(&key) {
            (position.last_epoch, position.deliver_epoch) = (reached.epoch, reached.epoch);
        }
    }

    /// Stops reading a partition. Its position stays.
    pub fn stop(&mut self, key: &Key) {
        if self.current.as_ref().is_some_and(|c| c.key == *key) {
            self.current = None;
        }
        self.next_generation += 1;
        if let Some(position) = self.partitions.get_mut(key) {
            self.queued -= std::mem::take(&mut position.queued);
            position.queue.clear();
            position.report = None;
            (position.state, position.generation) = (State::Stopped, self.next_generation);
        }
    }

    /// Stops reading a partition until it is removed. A starting point is still looked up, so that it can be committed.
    pub(super) fn revoke(&mut self, key: &Key) {
        let was_stopped = self.is_stopped(key);
        self.stop(key);
        let Some(position) = self.partitions.get_mut(key) else { return };
        position.is_revoked = true;
        if position.overtaken.take().is_some() {
            // The next owner gets the old position, and so reports all that was deleted unread.
            position.start = None;
        } else if position.start.is_some() && !was_stopped {
            position.state = State::Ready;
        }
    }

    /// Whether a partition has nothing more to return until a seek, not even an error.
    pub(super) fn is_stopped(&self, key: &Key) -> bool {
        self.partitions.get(key).is_some_and(|p| matches!(p.state, State::Stopped) && p.report.is_none())
    }

    /// The error that has stopped a partition, until it is returned.
    pub(super) fn error(&self, key: &Key) -> Option<&Error> {
        self.partitions.get(key)?.report.as_ref()
    }

    /// Removes a partition.
    pub fn remove(&mut self, key: &Key) {
        if let Some(gone) = self.partitions.remove(key) {
            self.queued -= gone.queued;
        }
        if self.current.as_ref().is_some_and(|c| c.key == *key) {
            self.current = None;
        }
    }

    /// The next offset to return; `None` while the starting point is looked up, or if there is no such partition.
    pub fn position(&self, key: &Key) -> Option<u64> {
        self.partitions.get(key).filter(|p| p.start.is_none()).map(|p| p.deliver)
    }

    /// The position with its leader epoch; `None` whenever [`Positions::position`] is.
    pub fn reached(&self, key: &Key) -> Option<Reached> {
        let position = self.partitions.get(key).filter(|p| p.start.is_none())?;
        Some(Reached { offset: position.deliver, epoch: position.deliver_epoch })
    }

    /// The bounds of the log in the last answer of a partition's leader.
    pub fn marks(&self, key: &Key) -> Option<Marks> {
        self.partitions.get(key).map(|p| p.marks)
    }

    /// All partitions, sorted.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        self.partitions.keys()
    }

    /// What to ask at `now`.
    pub fn work(&self, now: Millis) -> Vec<Work> {
        let work = |(key, p): (&Key, &Position)| {
            let due = match p.state {
                State::Ready => true,
                State::Waiting(until) => until <= now,
                State::Asked | State::Checking | State::Stopped => false,
            };
            let room = p.queued < self.settings.partition_bytes && self.queued < self.settings.queued_bytes;
            let ask = match p.start {
                Some(start) => Ask::Offset(start),
                None if p.search.needs_log_start() => Ask::Offset(Start::Earliest),
                None if room && !p.is_revoked => Ask::Records { offset: p.fetch, last_epoch: p.epoch_to_check() },
                None => return None,
            };
            due.then(|| Work { key: key.clone(), generation: p.generation, ask })
        };
        self.partitions.iter().filter_map(work).collect()
    }

    /// The next time at which [`Positions::work`] returns more, unless something else happens before.
    pub fn next_event(&self) -> Option<Millis> {
        let until = |p: &Position| match p.state {
            State::Waiting(until) => Some(until),
            _ => None,
        };
        self.partitions.values().filter_map(until).min()
    }

    /// Notes that a request for this work is about to be sent, to the leader of the topic with this id. Returns false if the name belonged
    /// to another topic before, since offsets of that one mean nothing in this one. Then the partition stops with an error.
    pub fn asked(&mut self, work: &Work, topic: Uuid) -> bool {
        if self.stop_if_replaced(work, topic) {
            return false;
        }
        let Some(position) = self.asked_for(work) else { return false };
        position.asked_of = Some(topic);
        position.state = State::Asked;
        true
    }

    /// Notes the leader epoch that the request names.
    pub(super) fn note_leader_epoch(&mut self, work: &Work, leader_epoch: u32) {
        if let Some(position) = self.asked_for(work) {
            position.leader_epoch = leader_epoch;
        }
    }

    /// Notes the leader epoch that an answer shows, before that is used. A mirror answers whatever epoch a request names, so only this
    /// tells that it has been rewound, or has copied batches of a later epoch.
    pub(super) fn note_shown_epoch(&mut self, work: &Work, shown: u32) {
        if let Some(position) = self.asked_for(work) {
            position.leader_epoch = position.leader_epoch.max(shown);
        }
    }

    /// Stops the partition with an error if it was read from another topic than this one. Returns whether it did.
    pub(super) fn stop_if_replaced(&mut self, work: &Work, topic: Uuid) -> bool {
        let Some(position) = self.asked_for(work) else { return false };
        let Some(was) = position.topic.take_if(|was| *was != topic) else { return false };
        let (name, partition, offset) = (work.key.topic.to_string(), work.key.partition, position.deliver);
        position.state = State::Stopped;
        position.report = Some(Error::TopicReplaced { topic: name, partition, offset, was, is: topic });
        true
    }

    /// Asks later, because the partition has no leader.
    pub fn postpone(&mut self, work: &Work, until: Millis) {
        if let Some(position) = self.asked_for(work) {
            position.state = State::Waiting(until);
        }
    }

    /// Asks for all waiting partitions at once, because the routing has changed.
    pub fn unblock_all(&mut self) {
        for position in self.partitions.values_mut() {
            if matches!(position.state, State::Waiting(_)) {
                position.state = State::Ready;
            }
        }
    }

    /// The offset of a starting point was found; `None`: there is no record of that time or later.
    pub fn resolved(&mut self, work: &Work, offset: Option<u64>) {
        self.resolved_at(work, offset.map(|offset| Reached { offset, epoch: None }));
    }

    /// Like [`Positions::resolved`]. With the epoch, a truncation is noticed even before the first batch.
    pub(super) fn resolved_at(&mut self, work: &Work, found: Option<Reached>) {
        let is_current = self.current.as_ref().is_some_and(|current| current.key == work.key);
        let Some(position) = self.asked_for(work) else { return };
        position.state = State::Ready;
        position.topic = position.asked_of;
        position.failures = 0;
        // The answer must not move a named offset. If that was deleted meanwhile, the next fetch is refused.
        if position.search.needs_log_start() && found.is_none_or(|start| start.offset != position.fetch) {
            position.search.forget_log_start();
            return;
        }
        match position.start_search.answered(work.ask, found, position.leader_epoch) {
            ControlFlow::Break(Reached { offset, epoch }) => {
                position.start = None;
                let overtaken = position.overtaken.take().filter(|(from, _)| *from < offset);
                // Records that were fetched before the gap are still returned.
                if overtaken.is_none() || (position.queue.is_empty() && !is_current) {
                    (position.deliver, position.deliver_epoch) = (offset, epoch);
                }
                (position.fetch, position.last_epoch) = (offset, epoch);
                position.search = EpochSearch::named_by(position.leader_epoch);
                let from_start = work.ask == Ask::Offset(Start::Earliest);
                let Key { topic, partition } = work.key.clone();
                self.skipped.extend(overtaken.map(|(from, began)| {
                    // The log may start later by now. An answer to `Start::Earliest` is exactly its start.
                    let log_start = if from_start { offset } else { began.min(offset) };
                    Skipped { topic, partition, from, to: offset, log_start }
                }));
            }
            ControlFlow::Continue(next) => position.start = Some(next),
        }
    }

    /// Notes the bounds of the log in the answer that has just named the position. If it is empty, a lookup would find nothing more.
    pub(super) fn note_bounds(&mut self, work: &Work, marks: Marks) {
        let is_in_empty_log =
            |p: &&mut Position| p.lacks_epoch() && p.search.is_confirmed() && marks.is_empty_at(p.fetch);
        if let Some(position) = self.asked_for(work).filter(is_in_empty_log) {
            position.search.end_lookup(Before::Empty, position.leader_epoch);
        }
    }

    /// Whether this is the first fetch from an offset without an epoch. It must not wait for records, since a lookup of that may follow it.
    pub(super) fn is_unconfirmed(&mut self, work: &Work) -> bool {
        self.asked_for(work).is_some_and(|p| p.lacks_epoch() && !p.search.is_confirmed())
    }

    /// Returns whether this fetch has to begin one record before its offset, so that the answer shows the epoch there.
    pub(super) fn begin_look_back(&mut self, work: &Work) -> bool {
        self.asked_for(work).is_some_and(|p| p.lacks_epoch() && p.search.begin_look_back(p.leader_epoch))
    }

    /// After the answer to this work, the fetch for whose offset the epoch before has to be looked up, if any. Otherwise a position could
    /// wait for its first batch for days, and not notice a truncation.
    pub(super) fn epoch_lookup(&mut self, work: &Work) -> Option<Work> {
        let position = self.asked_for(work).filter(|p| matches!(p.state, State::Ready | State::Checking))?;
        let is_due = position.lacks_epoch() && position.search.begin_lookup();
        is_due.then(|| Work { ask: Ask::Records { offset: position.fetch, last_epoch: None }, ..work.clone() })
    }

    /// Takes the outcome of that lookup from the leader in `leader_epoch`, unless the position has moved meanwhile.
    pub(super) fn looked_up(&mut self, lookup: &Work, before: Before, leader_epoch: u32, now: Millis) {
        self.next_generation += 1;
        let next_generation = self.next_generation;
        let has_stayed = |p: &&mut Position| {
            p.lacks_epoch()
                && !matches!(p.state, State::Stopped)
                && lookup.ask == Ask::Records { offset: p.fetch, last_epoch: None }
        };
        let Some(position) = self.asked_for(lookup).filter(has_stayed) else { return };
        if let Some(mismatch) = position.search.mismatch(before, leader_epoch) {
            // A fetch may be under way, and must not start the partition again.
            (position.state, position.generation) = (State::Stopped, next_generation);
            position.report = Some(position.mismatch_error(&lookup.key, mismatch));
            return;
        }
        position.search.end_lookup(before, leader_epoch);
        if matches!(position.state, State::Checking) {
            let is_unanswered = before == Before::Unanswered;
            position.state = if is_unanswered { State::Waiting(now + LEADERLESS_PAUSE_MS) } else { State::Ready };
        }
        if let Before::Epoch(epoch) | Before::Deleted(epoch) = before {
            position.learn_epoch_before(epoch);
        }
    }

    /// Returns the records that were skipped since the last call.
    pub fn take_skipped(&mut self) -> Vec<Skipped> {
        std::mem::take(&mut self.skipped)
    }

    /// Batches were fetched. They are ignored if the position has changed since.
    pub fn fetched(&mut self, work: &Work, bytes: Bytes, marks: Marks) {
        self.fetched_without(work, bytes, &Aborted::default(), marks);
    }

    /// Like [`Positions::fetched`], and leaves out the records of these aborted transactions.
    pub fn fetched_without(&mut self, work: &Work, bytes: Bytes, aborted: &Aborted, marks: Marks) {
        let check_crcs = self.settings.check_crcs;
        let Some(position) = self.asked_for(work) else { return };
        position.state = State::Ready;
        position.topic = position.asked_of;
        position.failures = 0;
        position.unknown_since = None;
        position.marks = marks;
        if position.search.end_look_back() && !position.take_look_back(&bytes, marks) {
            return;
        }
        if work.is_unchecked() && !position.search.accepts_answer(position.leader_epoch) {
            // If the epoch was found meanwhile, the next fetch has the new leader check it.
            if position.epoch_to_check().is_none() {
                position.state = State::Checking;
            }
            return;
        }
        if first_epoch(&bytes).is_some_and(|epoch| position.search.is_too_old(epoch)) {
            position.state = State::Stopped;
            position.report = Some(position.mismatch_error(&work.key, Mismatch::Unproven));
            return;
        }
        let before = position.queued;
        let outcome = position.enqueue(&bytes, aborted, check_crcs);
        let added = position.queued - before;
        if let Err(error) = outcome {
            let context =
                format!("{}/{}: batch fetched at offset {}", work.key.topic, work.key.partition, position.fetch);
            position.state = State::Stopped;
            position.report = Some(Error::Batch { context, error });
        }
        self.queued += added;
    }

    /// A request failed. `node` is the broker's name for error messages.
    pub fn failed(&mut self, work: &Work, error: ApiError, marks: Option<Marks>, node: &str, now: Millis) -> After {
        let settings = self.settings;
        let mut dice = self.dice.clone();
        let Some(position) = self.asked_for(work) else { return After::Nothing };
        if position.search.end_look_back() && position.take_refused_look_back(error.code, marks) {
            position.state = State::Ready;
            return After::Nothing;
        }
        position.failures += 1;
        position.marks = marks.unwrap_or(position.marks);
        let pause = now + settings.backoff.pause(position.failures, &mut dice);
        let (mut after, mut stop) = (After::Nothing, None);
        match error.code {
            ErrorCode::OffsetOutOfRange
                if work.is_unchecked() && marks.is_some_and(|marks| position.has_shrunk(marks)) =>
            {
                stop = Some(position.mismatch_error(&work.key, Mismatch::Lost));
            }
            _ if position.is_next_epoch_refused(&error, marks) => {
                if marks.is_some_and(|marks| marks.log_start >= position.fetch) {
                    // This log has lost the next record, but has none before the position that could differ.
                    position.search.end_lookup(Before::LogStart { next_epoch: None }, position.leader_epoch);
                } else {
                    let is_lost = diverged_at(&error).is_some_and(|at| at < position.fetch);
                    let mismatch = if is_lost { Mismatch::Lost } else { Mismatch::Unproven };
                    stop = Some(position.mismatch_error(&work.key, mismatch));
                }
            }
            ErrorCode::OffsetOutOfRange => match reset(work, &error, position.marks, settings.reset) {
                Ok(start) => {
                    position.start = Some(start);
                    position.last_epoch = None;
                    let (at, began) = (position.fetch, position.marks.log_start);
                    position.overtaken = (at < began).then_some((at, began));
                }
                Err(report) => stop = Some(report),
            },
            ErrorCode::UnknownTopic | ErrorCode::UnknownPartition
                if now.saturating_sub(*position.unknown_since.get_or_insert(now)) < UNKNOWN_TOPIC_PATIENCE_MS =>
            {
                after = After::Refresh;
            }
            code => match code.next() {
                Next::GiveUp => {
                    stop = Some(Error::Refused { request: "fetch", node: node.to_owned(), error: Box::new(error) });
                }
                // The leader answered and should be asked again. Any other error may mean that it is dead or replaced.
                Next::Retry if code.effect() == Effect::None && code != ErrorCode::NotReachable => {}
                Next::Retry | Next::RefreshMetadata | Next::FindController => after = After::Refresh,
            },
        }
        position.state = if stop.is_some() { State::Stopped } else { State::Waiting(pause) };
        position.report = stop;
        self.dice = dice;
        after
    }

    /// [`Positions::take_next`], and whether a batch left a queue, so that more can be fetched.
    pub fn next_noting_room(&mut self) -> (Option<Result<ConsumerRecord, Error>>, bool) {
        let before = self.queued;
        let next = self.take_next();
        (next, self.queued < before)
    }

    /// The next record or error, if there is one. Partitions take turns, batch by batch.
    pub fn take_next(&mut self) -> Option<Result<ConsumerRecord, Error>> {
        loop {
            let Some(current) = &mut self.current else {
                match self.open_next()? {
                    Ok(()) => continue,
                    Err(error) => return Some(Err(error)),
                }
            };
            let Some(position) = self.partitions.get_mut(&current.key) else {
                self.current = None;
                continue;
            };
            match current.records.next() {
                Some(Ok(stored)) if stored.offset < position.deliver => {}
                Some(Ok(stored)) => {
                    (position.deliver, position.deliver_epoch) = (stored.offset + 1, current.epoch);
                    let record = stored.record;
                    return Some(Ok(ConsumerRecord {
                        topic: current.key.topic.clone(),
                        partition: current.key.partition,
                        offset: stored.offset,
                        timestamp: record.timestamp,
                        leader_epoch: current.epoch,
                        key: record.key,
                        value: record.value,
                        headers: record.headers,
                    }));
                }
                Some(Err(error)) => {
                    let (key, next, epoch) = (current.key.clone(), current.next, current.epoch);
                    self.undecodable(&key, next, epoch, error);
                }
                None => {
                    position.passed(current.next, current.epoch);
                    self.current = None;
                }
            }
        }
    }

    /// Opens the next queued batch, of the next partition in turn that has one, or returns the error of a partition that has only that.
    fn open_next(&mut self) -> Option<Result<(), Error>> {
        let waiting = |(key, p): (&Key, &Position)| (!p.queue.is_empty() || p.report.is_some()).then(|| key.clone());
        let after = self.turn.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let key = self.partitions.range((after, Bound::Unbounded)).find_map(waiting);
        let key = key.or_else(|| self.partitions.iter().find_map(waiting))?;
        self.turn = Some(key.clone());
        let position = self.partitions.get_mut(&key)?;
        let Some((header, batch)) = position.queue.pop_front() else {
            return position.report.take().map(Err);
        };
        position.queued -= batch.len();
        self.queued -= batch.len();
        if header.attributes.is_control() || batch.is_empty() {
            position.passed(header.next_offset(), header.leader_epoch);
            return Some(Ok(()));
        }
        match records(&batch, &of_format()) {
            Ok(records) => {
                self.current = Some(Current { key, epoch: header.leader_epoch, next: header.next_offset(), records });
            }
            Err(error) => self.undecodable(&key, header.next_offset(), header.leader_epoch, error),
        }
        Some(Ok(()))
    }

    /// The rest of a batch, up to offset `next`, cannot be decoded: the partition stops with an error.
    fn undecodable(&mut self, key: &Key, next: u64, epoch: Option<u32>, error: BatchError) {
        let (offset, before) = self.partitions.get(key).map_or((0, None), |p| (p.deliver, p.deliver_epoch));
        let (topic, partition) = (key.topic.to_string(), key.partition);
        self.resume(key.clone(), Reached { offset, epoch: before });
        if let Some(position) = self.partitions.get_mut(key) {
            position.state = State::Stopped;
            position.undecodable_end = Some(Reached { offset: next, epoch });
            position.report = Some(Error::Undecodable { topic, partition, offset, next, error });
        }
    }

    /// The position that this work was for, unless it was changed since.
    fn asked_for(&mut self, work: &Work) -> Option<&mut Position> {
        self.partitions.get_mut(&work.key).filter(|p| p.generation == work.generation)
    }
}

/// The leader epoch of the first of these batches.
pub(super) fn first_epoch(batches: &Bytes) -> Option<u32> {
    Header::parse(batches).ok()?.leader_epoch
}

#[cfg(test)]
pub(super) mod tests;
