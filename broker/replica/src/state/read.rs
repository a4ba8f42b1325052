//! What clients may read from this replica. They never see records at or above the high watermark, and never see it
//! fall: until a new leader's high watermark reaches the start of its epoch, offsets from the high watermark on are
//! "not available" rather than out of range. Without a lease, a leader keeps serving reads for the grace time. It
//! may have a successor by then, so it sends away readers that are ahead of it. Even under a lease, the caller has to pass
//! [`Input::CheckLeader`](crate::input::Input::CheckLeader) before it tells a client where the log ends.
//!
//! A follower in the ISR, or an observer that keeps up, serves reads too, if the client allows it (KIP-392).
//! Records below its own high watermark are committed: only an unclean election could undo them, and that waits for the leases of all replicas. Only the leader
//! can tell which offsets are out of range, and whose history is right.
//!
//! A mirror's log is a prefix of a longer one, and its clients may have read from that. So it accepts any current leader epoch, shows
//! none of its own, and answers "not available" about everything that it has not copied yet.
//!
//! Kafka's consumers are the exception, since they check their position only once for each epoch that they are shown. They neither
//! read nor check during a resync until the log has reached that epoch, and a rewound mirror fences those that have not seen it.

use super::follower::Following;
use super::leader::{Leadership, epoch_refusal};
use super::{Replica, Role};
use crate::input::FollowerLog;
use crate::lease::{Guard, Now};
use log::epochs::EpochEnd;
use protocol::error::ErrorCode;
use protocol::ids::{BrokerId, LeaderEpoch};

/// The end of a mirror's last epoch: the largest offset that Kafka's protocol has. The epoch may go on in the other cluster, so a reader
/// that is ahead has lost nothing. "Not available" would stop all readers of an idle partition whenever its leader changes.
const OPEN_END: u64 = i64::MAX.unsigned_abs();

/// Where a client wants to read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchQuery {
    /// First offset wanted.
    pub offset: u64,
    /// The leader epoch that the client expects; None if it accepts any.
    pub leader_epoch: Option<LeaderEpoch>,
    /// Epoch of the last batch that the client has read; None if it does not say.
    pub last_fetched_epoch: Option<LeaderEpoch>,
    /// Whether a follower may answer as well.
    pub from_replica: bool,
    /// Read only below the last stable offset (`read_committed`), where no open transaction has records.
    pub stable_only: bool,
}

/// What a mirror's leader has learned by comparing its log with the source's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SourceEnd {
    /// The leader epoch here. A rewind raises it, so nothing that was learned about a former log counts.
    pub leader_epoch: LeaderEpoch,
    pub source_epoch: LeaderEpoch,
    /// The source had committed nothing from here on, and has no record of an earlier epoch there.
    pub end: u64,
}

/// Why a client may not read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadRefusal {
    /// For this reason.
    Code(ErrorCode),
    /// The client has read records that differ from this log (KIP-320).
    Diverged {
        /// The largest epoch in this log that is not above the client's; None if there is none.
        epoch: Option<LeaderEpoch>,
        /// Where that epoch ends in this log.
        end: u64,
    },
}

/// What all answers and pushes say about the replica that they come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WireState {
    /// Leader epoch of the applied image.
    pub leader_epoch: LeaderEpoch,
    /// The high watermark; None while a leader does not know it in its epoch.
    pub high_watermark: Option<u64>,
    /// The last stable offset, if the high watermark and the open transactions are known.
    pub last_stable: Option<u64>,
    /// First offset of the log.
    pub log_start: u64,
}

impl Replica {
    /// The first offset that a client who reads from `query.offset` must not see. If nothing lies between them, it has to
    /// wait for [`Effect::Moved`](crate::Effect::Moved).
    pub fn fetch(&self, query: &FetchQuery, now: Now) -> Result<u64, ReadRefusal> {
        if let Some(code) = self.rewind_refusal(query) {
            return Err(ReadRefusal::Code(code));
        }
        match &self.role {
            Role::Follower(following) if query.from_replica => self.check_follower(following, query, now)?,
            _ => self.check_leader(query, now)?,
        }
        if query.stable_only {
            return Ok(self.last_stable_offset().max(query.offset));
        }
        let high_watermark = self.own.high_watermark.get();
        Ok(high_watermark.max(query.offset))
    }

    /// Keeps a Kafka consumer from reading across a mirror's rewind. Other readers name their last epoch, or read only from leaders.
    fn rewind_refusal(&self, query: &FetchQuery) -> Option<ErrorCode> {
        let foreign = &self.own.foreign;
        let shown = foreign.shown_epoch?;
        let known = query.leader_epoch.filter(|_| query.from_replica && query.last_fetched_epoch.is_none())?;
        if self.may_be_rewound_unnoticed(Some(known)) {
            return Some(ErrorCode::OffsetNotAvailable);
        }
        (known < shown && foreign.log.rewind.is_some()).then_some(ErrorCode::FencedLeaderEpoch)
    }

    /// Whether a resync may rewind the log without showing a new epoch. Once the log has reached the shown one, a rewind raises it.
    /// But the reader may have `known` the raised epoch before this replica, from another broker.
    fn may_be_rewound_unnoticed(&self, known: Option<LeaderEpoch>) -> bool {
        self.own.foreign.is_resyncing() && self.own.log.last_epoch() < self.own.foreign.shown_epoch.max(known)
    }

    fn check_leader(&self, query: &FetchQuery, now: Now) -> Result<(), ReadRefusal> {
        let leadership = self.reading(query.leader_epoch, now)?;
        if self.own.foreign.is_mirror() && self.is_ahead_of_copy(query) {
            return Err(ReadRefusal::Code(ErrorCode::OffsetNotAvailable));
        }
        // "Out of range" would make the client reset its position, and then skip or repeat records.
        let is_ahead = query.offset > self.own.log.end || query.last_fetched_epoch > Some(leadership.epoch());
        if is_ahead && !now.permits(Guard::Lease) {
            return Err(ReadRefusal::Code(ErrorCode::LeaseExpired));
        }
        if let Some(ours) = self.divergence(query) {
            return Err(ReadRefusal::Diverged { epoch: ours.epoch.map(LeaderEpoch), end: ours.end });
        }
        if !self.has_offset(query.offset) {
            return Err(ReadRefusal::Code(ErrorCode::OffsetOutOfRange));
        }
        let unknown = leadership.known_high_watermark(&self.own).is_none();
        if query.offset >= self.own.high_watermark.get() && unknown {
            return Err(ReadRefusal::Code(ErrorCode::OffsetNotAvailable));
        }
        Ok(())
    }

    /// Checks a read from a follower. A follower gets no grace time, because the client can ask the leader instead.
    fn check_follower(&self, following: &Following, query: &FetchQuery, now: Now) -> Result<(), ReadRefusal> {
        if let Some(code) = self.reader_refusal(query.leader_epoch, following.epoch()) {
            return Err(ReadRefusal::Code(code));
        }
        let (view, me) = (&following.view, self.own.id.me);
        let is_in_sync = view.isr.contains(&me) && !self.own.log.lacks_basis();
        let is_current = is_in_sync || (view.is_observer(me) && following.is_keeping_up(now.at));
        if !is_current || !now.permits(Guard::Lease) {
            return Err(ReadRefusal::Code(ErrorCode::NotLeader));
        }
        // Above the high watermark, this log may be the one that differs from the leader's.
        let differs = query.offset <= self.own.high_watermark.get() && self.divergence(query).is_some();
        if differs || !self.has_offset(query.offset) {
            return Err(ReadRefusal::Code(ErrorCode::OffsetNotAvailable));
        }
        Ok(())
    }

    fn reader_refusal(&self, expected: Option<LeaderEpoch>, actual: LeaderEpoch) -> Option<ErrorCode> {
        let foreign = &self.own.foreign;
        foreign.closure().or_else(|| epoch_refusal(expected.filter(|_| !foreign.is_mirror()), actual))
    }

    /// Whether the client has read a record that this log does not have yet.
    fn is_ahead_of_copy(&self, query: &FetchQuery) -> bool {
        let log = &self.own.log;
        query.offset > log.end || log.last_epoch().is_some_and(|last| query.last_fetched_epoch > Some(last))
    }

    /// Whether a read may begin there: at a record of this log, or at its end.
    fn has_offset(&self, offset: u64) -> bool {
        (self.own.log.start..=self.own.log.end).contains(&offset)
    }

    /// If the client's history diverges from this log, returns where the client's last epoch ends in this log.
    fn divergence(&self, query: &FetchQuery) -> Option<EpochEnd> {
        let (log, epoch) = (&self.own.log, query.last_fetched_epoch?.0);
        let ours = log.epochs.divergence(Some(epoch), query.offset, log.end)?;
        // The logs may have parted among records that are deleted here. A resync counts its losses from there.
        let deleted = ours.epoch.is_none().then(|| log.epochs.end_in_history(epoch, log.end));
        let ours = deleted.filter(|deleted| deleted.end < query.offset && deleted.end <= ours.end).unwrap_or(ours);
        // An epoch that this log skips belongs to another history, even if the log is longer than what the client has
        // read.
        (ours.end < query.offset || ours.epoch.is_some_and(|known| known < epoch)).then_some(ours)
    }

    /// The largest epoch in this log that is at most `epoch`, and its end offset (KIP-320). If the log has no epoch
    /// that low, returns `epoch` itself, ending at the log start. None if no leader has reached `epoch` yet.
    pub fn epoch_end(
        &self,
        epoch: LeaderEpoch,
        leader_epoch: Option<LeaderEpoch>,
        source: Option<SourceEnd>,
        now: Now,
    ) -> Result<Option<(LeaderEpoch, u64)>, ReadRefusal> {
        let leadership = self.reading(leader_epoch, now)?;
        if self.own.foreign.is_mirror() {
            let source = source.filter(|source| source.leader_epoch == leadership.epoch());
            match self.own.log.last_epoch().filter(|_| !self.may_be_rewound_unnoticed(leader_epoch)) {
                Some(last) if epoch < last => {}
                Some(last) if epoch == last => return Ok(Some((epoch, self.last_copied_end(epoch, source)?))),
                _ => return Err(ReadRefusal::Code(ErrorCode::OffsetNotAvailable)),
            }
        }
        if epoch > leadership.epoch() {
            return if now.permits(Guard::Lease) { Ok(None) } else { Err(ReadRefusal::Code(ErrorCode::LeaseExpired)) };
        }
        let ours = self.own.log.epochs.end_offset_for(epoch.0, self.own.log.end);
        Ok(Some((ours.epoch.map_or(epoch, LeaderEpoch), ours.end)))
    }

    /// Where a mirror's last epoch ends. After a rewind, a reader that is ahead may have read what was set aside, so an epoch that the
    /// source has left has no open end. Its real one is known once the copy has caught up. The point of the rewind says
    /// nothing, since a compacted copy can go back to the middle of an epoch.
    fn last_copied_end(&self, epoch: LeaderEpoch, source: Option<SourceEnd>) -> Result<u64, ReadRefusal> {
        let (foreign, end) = (&self.own.foreign, self.own.log.end);
        // A source that was set back below the shown epoch may still write in this one. Its readers can then be ahead of any copy.
        let has_caught_up = source.is_some_and(|source| epoch < source.source_epoch && end >= source.end);
        match foreign.log.rewind.filter(|_| !foreign.is_fenced() && Some(epoch) < foreign.shown_epoch) {
            None => Ok(OPEN_END),
            Some(_) if has_caught_up => Ok(end),
            Some(_) => Err(ReadRefusal::Code(ErrorCode::OffsetNotAvailable)),
        }
    }

    /// The offset after the last record that may be read ("latest").
    pub fn latest(&self, leader_epoch: Option<LeaderEpoch>, now: Now) -> Result<u64, ReadRefusal> {
        let known = self.reading(leader_epoch, now)?.known_high_watermark(&self.own);
        known.ok_or(ReadRefusal::Code(ErrorCode::OffsetNotAvailable))
    }

    /// The last stable offset, which is "latest" for `read_committed` readers.
    pub fn last_stable(&self, leader_epoch: Option<LeaderEpoch>, now: Now) -> Result<u64, ReadRefusal> {
        self.latest(leader_epoch, now).map(|_| self.last_stable_offset())
    }

    pub fn earliest(&self, leader_epoch: Option<LeaderEpoch>, now: Now) -> Result<u64, ReadRefusal> {
        self.reading(leader_epoch, now).map(|_| self.own.log.start)
    }

    fn reading(&self, expected: Option<LeaderEpoch>, now: Now) -> Result<&Leadership, ReadRefusal> {
        let refused = |code| Err(ReadRefusal::Code(code));
        let Role::Leader(leadership) = &self.role else { return refused(self.not_leading()) };
        match self.reader_refusal(expected, leadership.epoch()) {
            Some(code) => refused(code),
            None if now.permits(Guard::Grace) => Ok(leadership),
            None => refused(ErrorCode::LeaseExpired),
        }
    }

    /// Whether the throttle applies to this follower: it is being added by a reassignment and acks=all does not wait for
    /// it yet, or it is a new observer.
    pub fn is_copying(&self, follower: BrokerId) -> bool {
        let Role::Leader(leadership) = &self.role else { return false };
        leadership.is_copying(follower) || leadership.is_new_observer(follower)
    }

    /// How many deleted batches the answer to this subscription would list. 0 for a member of the ISR, which must not wait for memory.
    pub fn deleted_to_catch_up(&self, subscribe: &FollowerLog) -> usize {
        let Role::Leader(leadership) = &self.role else { return 0 };
        leadership.deleted_to_catch_up(subscribe, &self.own)
    }

    /// What all answers and pushes say about this replica.
    pub fn wire_state(&self) -> WireState {
        let high_watermark = match &self.role {
            Role::Leader(leadership) => leadership.known_high_watermark(&self.own),
            _ => Some(self.own.high_watermark.get()),
        };
        let leader_epoch = self.view().map(|v| v.leader_epoch).unwrap_or_default();
        let last_stable = high_watermark.filter(|_| !self.lacks_producers).map(|_| self.last_stable_offset());
        WireState { leader_epoch, high_watermark, last_stable, log_start: self.own.log.start }
    }

    /// The same for clients, whom a mirror shows another leader epoch.
    pub fn shown_state(&self) -> WireState {
        let state = self.wire_state();
        WireState { leader_epoch: self.own.foreign.shown_epoch.unwrap_or(state.leader_epoch), ..state }
    }

    /// The epoch that a client is to remember with the offset at the end of the log. At a mirror that is the last batch's, because
    /// the client may go on in the other cluster.
    pub fn epoch_at_end(&self) -> Option<LeaderEpoch> {
        if self.own.foreign.is_mirror() { self.own.log.last_epoch() } else { Some(self.wire_state().leader_epoch) }
    }

    /// All records below this offset are committed. Where [`WireState::high_watermark`] is unknown, more may be.
    pub fn high_watermark(&self) -> u64 {
        self.own.high_watermark.get()
    }

    /// All transactions with records below this offset have ended, and their markers are committed.
    pub fn last_stable_offset(&self) -> u64 {
        self.own.last_stable()
    }

    /// Offset after the last record.
    pub fn log_end(&self) -> u64 {
        self.own.log.end
    }

    /// Retention may delete records below this offset. A follower deletes only what its leader has deleted.
    pub fn retention_limit(&self) -> u64 {
        match &self.role {
            Role::Leader(_) => self.own.deletable_to(),
            _ => self.own.log.start,
        }
    }
}
