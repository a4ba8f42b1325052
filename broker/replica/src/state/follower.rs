//! The follower's role: subscribe, truncate what diverges, append what is pushed, and report the position. A follower
//! truncates to the divergence point by (epoch, offset), never to its high watermark. Records that may have been
//! committed are marked to be reported: those below the high watermark, and all that are older than an unclean election or a
//! lossy recovery of the cluster, because another replica may have had a higher high watermark. A compacted log that
//! loses committed records is copied anew, because it has dropped the older records of their keys. A member of the ISR
//! or ELR leaves both before such a reset, or it could be elected with half a copy.

use super::own::{LogOp, Own};
use crate::effect::{Effect, ToLeader};
use crate::input::{Deleted, FollowerLog, Input, Pushed, SubscriptionId, ToFollower};
use crate::lease::Now;
use crate::limits::{NO_ROOM_PAUSE_MS, OBSERVER_SERVING_LAG_MS_MAX, RESUBSCRIBE_PAUSE_MS, RESUBSCRIBE_PAUSE_MS_MAX};
use crate::view::PartitionView;
use log::epochs::{EpochEnd, EpochTable};
use protocol::ids::{BrokerId, LeaderEpoch, Millis};
use protocol::metadata::configs::FlushPolicy;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The leader has not answered this subscription yet.
    Subscribing(SubscriptionId),
    /// The leader sends batches.
    Copying(SubscriptionId),
    /// The log is being truncated. Then the follower subscribes again.
    Truncating,
    /// The follower subscribes again at this time.
    Pausing(Millis),
}

#[derive(Debug, Clone)]
pub(super) struct Following {
    pub(super) view: PartitionView,
    pub(super) leader: BrokerId,
    phase: Phase,
    /// Subscriptions in a row that brought no batches.
    failures: u32,
    /// The log start could not be advanced for want of room: when to try again, and to which offset.
    retry_start: Option<(Millis, u64)>,
    /// From this time on, it has lacked committed records for too long to serve consumers as an observer.
    lags_from: Millis,
    /// The last ping of the current subscription.
    ping: u64,
    /// The leader lacks committed records of this log, and the current subscription only asks from where on.
    is_overruled: bool,
    /// What lies below the log start is known to be this leader's history, or will be after the truncation that is under way.
    shares_past: bool,
    /// What to remember if this subscription ends in a reset: see [`Input::Deleted`].
    pub(super) inherited: Deleted,
}

impl Following {
    /// Begins to follow and subscribes at once.
    pub(super) fn new(view: PartitionView, leader: BrokerId, own: &mut Own, effects: &mut Vec<Effect>) -> Self {
        let (phase, inherited) = (Phase::Truncating, Deleted::default());
        let mut following = Self {
            view,
            leader,
            phase,
            failures: 0,
            retry_start: None,
            lags_from: 0,
            ping: 0,
            is_overruled: false,
            shares_past: false,
            inherited,
        };
        following.subscribe(own, effects);
        following
    }

    pub(super) fn epoch(&self) -> LeaderEpoch {
        self.view.leader_epoch
    }

    /// Whether the leader sends this replica its batches, and it keeps up with them.
    pub(super) fn is_keeping_up(&self, now: Millis) -> bool {
        matches!(self.phase, Phase::Copying(_)) && now < self.lags_from
    }

    /// Whether this log has had all committed records at some time in the current subscription.
    pub(super) fn has_caught_up(&self) -> bool {
        matches!(self.phase, Phase::Copying(_)) && self.lags_from > 0
    }

    /// Compares this log with the high watermark that the leader has sent, if it knows one.
    fn track_lag(&mut self, high_watermark: Option<u64>, own: &Own, now: Now) {
        match high_watermark {
            Some(committed) if committed <= own.log.end => self.lags_from = Millis::MAX,
            Some(_) => self.lags_from = self.lags_from.min(now.at.saturating_add(OBSERVER_SERVING_LAG_MS_MAX)),
            None => {}
        }
    }

    fn subscription(&self) -> Option<SubscriptionId> {
        match self.phase {
            Phase::Subscribing(subscription) | Phase::Copying(subscription) => Some(subscription),
            Phase::Truncating | Phase::Pausing(_) => None,
        }
    }

    /// Whether a message belongs to the current subscription and leader epoch.
    fn is_current(&self, subscription: SubscriptionId, leader_epoch: LeaderEpoch) -> bool {
        self.subscription() == Some(subscription) && leader_epoch == self.epoch()
    }

    fn send(&self, message: ToLeader, effects: &mut Vec<Effect>) {
        effects.push(Effect::ToLeader { leader: self.leader, message });
    }

    fn subscribe(&mut self, own: &mut Own, effects: &mut Vec<Effect>) {
        if self.doubtful_past(own).is_some() {
            return self.ask_for_end_of(last_inherited(own), own, effects);
        }
        let log = self.next_subscription(own);
        self.send(ToLeader::Subscribe(log), effects);
    }

    /// The last epoch that an empty log has inherited, if the leader may lack its records. Any leader would continue such a log, which
    /// would then keep the producers and transactions of another history. That goes for members too, since an election that is only
    /// marked as unclean keeps the ELR. Epoch 0 stands in if the log has inherited batches without their epochs, as a mirror does.
    fn doubtful_past(&self, own: &Own) -> Option<LeaderEpoch> {
        if self.shares_past || own.log.last_epoch().is_some() {
            return None;
        }
        let last = last_inherited(own).or_else(|| (!own.producers.batches().is_empty()).then_some(LeaderEpoch(0)))?;
        // A foreign epoch does not tell when it was copied, so it lies before any unclean election.
        (Some(last) < self.view.unclean.epoch || self.view.may_lack(last)).then_some(last)
    }

    fn next_subscription(&mut self, own: &mut Own) -> FollowerLog {
        let subscription = own.next_subscription();
        (self.phase, self.ping, self.inherited) = (Phase::Subscribing(subscription), 0, Deleted::default());
        self.is_overruled = false;
        self.describe(subscription, own)
    }

    fn describe(&self, subscription: SubscriptionId, own: &Own) -> FollowerLog {
        FollowerLog {
            follower: own.id.me,
            broker_epoch: own.id.broker_epoch,
            subscription,
            leader_epoch: self.epoch(),
            log_start: own.log.start,
            log_end: own.log.end,
            durable_end: own.log.durable_end(),
            last_epoch: own.log.last_epoch(),
            saved_policy: own.log.flush_policy(),
            forgotten: own.log.forgotten,
            basis: Some(own.log.basis),
            ping: self.ping,
        }
    }

    /// The leader and this replica do not agree: ends the subscription, and subscribes again after a pause.
    fn give_up(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let pause = self.next_pause();
        self.pause(pause, now, effects);
    }

    fn next_pause(&mut self) -> Millis {
        let pause = RESUBSCRIBE_PAUSE_MS.saturating_mul(1_u64.checked_shl(self.failures).unwrap_or(u64::MAX));
        self.failures = self.failures.saturating_add(1);
        pause.min(RESUBSCRIBE_PAUSE_MS_MAX)
    }

    fn pause(&mut self, ms: Millis, now: Now, effects: &mut Vec<Effect>) {
        if let Some(subscription) = self.subscription() {
            self.send(ToLeader::Unsubscribe(subscription), effects);
        }
        self.phase = Phase::Pausing(now.at.saturating_add(ms));
    }

    pub(super) fn end(self, effects: &mut Vec<Effect>) {
        if let Some(subscription) = self.subscription() {
            self.send(ToLeader::Unsubscribe(subscription), effects);
        }
    }

    /// Reports the position to the leader, if there is a subscription.
    pub(super) fn acknowledge(&self, own: &Own, effects: &mut Vec<Effect>) {
        if let Phase::Copying(subscription) = self.phase {
            self.send(ToLeader::Ack(self.describe(subscription, own)), effects);
        }
    }

    pub(super) fn tick(&mut self, own: &mut Own, now: Now, effects: &mut Vec<Effect>) -> Option<LogOp> {
        if let Phase::Pausing(until) = self.phase
            && now.at >= until
        {
            self.subscribe(own, effects);
        }
        let (_, to) = self.retry_start.take_if(|(at, _)| now.at >= *at)?;
        own.advance_start(to.min(own.deletable_to()), None, effects)
    }

    /// Handles the result of `AdvanceStart`. If there was no disk space for it, schedules a retry.
    pub(super) fn start_advanced(&mut self, to: u64, own: &Own, now: Now, effects: &mut Vec<Effect>) {
        self.retry_start = (own.log.start < to).then(|| (now.at.saturating_add(NO_ROOM_PAUSE_MS), to));
        self.acknowledge(own, effects);
    }

    pub(super) fn next_deadline(&self) -> Option<Millis> {
        let pause = match self.phase {
            Phase::Pausing(until) => Some(until),
            _ => None,
        };
        pause.into_iter().chain(self.retry_start.map(|(at, _)| at)).min()
    }

    /// Takes what comes from the leader. Messages of an earlier subscription or leader epoch are ignored.
    pub(super) fn receive(
        &mut self,
        message: Input,
        own: &mut Own,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Option<LogOp> {
        match message {
            Input::Answered { subscription, answer } if self.subscription() == Some(subscription) => {
                return self.answered(subscription, answer, own, now, effects);
            }
            Input::Pushed(push) if self.is_current(push.subscription, push.leader_epoch) => {
                return self.pushed(push, own, now, effects);
            }
            Input::Advance { subscription, leader_epoch, high_watermark, log_start }
                if self.phase == Phase::Copying(subscription) && leader_epoch == self.epoch() =>
            {
                self.track_lag(high_watermark, own, now);
                return learn(high_watermark, log_start, own, effects);
            }
            Input::Deleted { subscription, deleted } if self.subscription() == Some(subscription) => {
                self.inherited = deleted;
                if self.phase == Phase::Copying(subscription) && own.has_to_inherit(&self.inherited.batches) {
                    self.send(ToLeader::Unsubscribe(subscription), effects);
                    (self.phase, self.inherited.epochs) = (Phase::Truncating, Vec::new());
                    self.shares_past = true;
                    own.reset_in_place(effects);
                    return Some(LogOp::Truncate { reset: true, forgotten: own.log.forgotten });
                }
            }
            // The caller keeps the new subscription until there is another stream.
            Input::StreamLost { subscription } if self.subscription() == Some(subscription) => {
                self.subscribe(own, effects);
            }
            _ => {}
        }
        None
    }

    /// Takes the leader's answer to the current subscription.
    fn answered(
        &mut self,
        subscription: SubscriptionId,
        answer: ToFollower,
        own: &mut Own,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Option<LogOp> {
        match answer {
            ToFollower::Started { leader_epoch, from, high_watermark, log_start }
                if self.phase == Phase::Subscribing(subscription) && leader_epoch == self.epoch() =>
            {
                if from == own.log.end {
                    own.agree(leader_epoch);
                    self.phase = Phase::Copying(subscription);
                    self.lags_from = 0;
                    self.track_lag(high_watermark, own, now);
                    self.acknowledge(own, effects);
                    return learn(high_watermark, log_start, own, effects);
                }
                self.give_up(now, effects);
            }
            ToFollower::Diverged { leader_epoch, epoch, end } if leader_epoch == self.epoch() => {
                let theirs = EpochEnd { epoch: epoch.map(|e| e.0), end };
                return self.diverged(theirs, own, now, effects);
            }
            ToFollower::BeginAt { leader_epoch, log_start } if leader_epoch == self.epoch() => {
                return self.begin_at(log_start, own, now, effects);
            }
            ToFollower::CopyAnew { leader_epoch, log_start, forgotten, sets_aside } if leader_epoch == self.epoch() => {
                // An active member of the ELR lacks committed records if its disk is an old copy. For other members, the
                // leader has a newer image or the controller has yet to check their proof: retry later.
                if self.view.can_succeed(own.id.me) {
                    self.withdraw(own, now, effects);
                } else if self.is_member(own) {
                    self.give_up(now, effects);
                } else {
                    // A log that lacks neither tombstones nor its basis may have values that the leader's edition has lost.
                    let log = &own.log;
                    let is_intact = log.start < log.end && log.end >= forgotten && log.has(log.basis);
                    let overruled = (sets_aside || is_intact).then_some(log.start);
                    self.shares_past = true;
                    return self.copy_anew(log_start, forgotten, overruled, own, effects);
                }
            }
            ToFollower::Ping { leader_epoch, number } if leader_epoch == self.epoch() => {
                self.ping = number;
                self.acknowledge(own, effects);
            }
            ToFollower::Refused(_) => self.phase = Phase::Pausing(now.at.saturating_add(self.next_pause())),
            _ => {}
        }
        None
    }

    /// Resets the log to the leader's log start. A leader also answers so if it knows the epoch of a doubtful past only from its deleted
    /// records, whose epochs it has just sent. Batches without epochs are the leader's past if it has sent exactly those.
    fn begin_at(&mut self, log_start: u64, own: &mut Own, now: Now, effects: &mut Vec<Effect>) -> Option<LogOp> {
        if let Some(past) = self.doubtful_past(own) {
            let theirs = EpochTable::after(&self.inherited.epochs, log_start).end_in_history(past.0, log_start);
            let changes_nothing = log_start == own.log.start && self.inherited == own.deleted(log_start);
            if covers_past(theirs, own) || changes_nothing {
                self.shares_past = true;
                self.subscribe(own, effects);
                return None;
            }
        }
        let reset = self.truncate(log_start, true, own, now, effects);
        self.shares_past = reset.is_some();
        reset
    }

    /// Removes what the leader lacks. `theirs` is the end of the last record that both logs may share.
    fn diverged(&mut self, theirs: EpochEnd, own: &mut Own, now: Now, effects: &mut Vec<Effect>) -> Option<LogOp> {
        if self.doubtful_past(own).is_some() {
            if !covers_past(theirs, own) {
                return self.truncate(0, true, own, now, effects);
            }
            self.shares_past = true;
            self.subscribe(own, effects);
            return None;
        }
        let (start, to) = (own.log.start, own.log.epochs.truncation_point(theirs, own.log.end));
        if to >= own.log.end {
            self.give_up(now, effects);
            return None;
        }
        let ours = theirs.epoch.and_then(|epoch| own.log.epochs.end_offset_for(epoch, own.log.end).epoch);
        // Unless this log has the leader's epoch, the two may part before `to`. After a reset, no comparison would show that.
        let may_part_earlier = ours != theirs.epoch;
        self.shares_past = ours.is_some() && !may_part_earlier;
        // If the logs have nothing in common, the leader's may start earlier than this one.
        let has_nothing_in_common =
            (!self.stays_comparable(to, own) && self.may_be_overruled(own)) || (to < start && may_part_earlier);
        let loses_snapshot = self.loses_snapshot(to, own);
        if has_nothing_in_common || (loses_snapshot && to <= start) {
            return self.truncate(0, true, own, now, effects);
        }
        let loses_latest_values = self.view.config.compacts && (start..own.high_watermark.get()).contains(&to);
        if !loses_snapshot && !loses_latest_values {
            if to < start && self.shares_past {
                // The leader sends nothing about the records below `to`, which both logs have had.
                self.inherited = own.deleted(to);
            }
            return self.truncate(to, to < start, own, now, effects);
        }
        if self.is_member(own) {
            self.withdraw(own, now, effects);
            return None;
        }
        if let Some(earlier) = ours.filter(|_| may_part_earlier) {
            self.ask_for_end_of(Some(LeaderEpoch(earlier)), own, effects);
            self.is_overruled = true;
            return None;
        }
        if loses_snapshot {
            return self.copy_anew(0, 0, Some(to), own, effects);
        }
        self.inherited = own.deleted(start);
        self.copy_anew(start, 0, Some(to), own, effects)
    }

    /// Asks where an epoch ends in the leader's log, without truncating to it first. The subscription names a log end that no leader
    /// can continue, so it never starts, and none of it counts as a report. Without an epoch, it asks for what the leader remembers
    /// below its log start.
    fn ask_for_end_of(&mut self, last_epoch: Option<LeaderEpoch>, own: &mut Own, effects: &mut Vec<Effect>) {
        let log = self.next_subscription(own);
        self.send(ToLeader::Subscribe(FollowerLog { last_epoch, log_end: u64::MAX, ..log }), effects);
    }

    /// Whether this replica is outside the ISR, and may join it.
    pub(super) fn is_joining(&self, own: &Own) -> bool {
        !self.view.isr.contains(&own.id.me) && !self.view.is_observer(own.id.me)
    }

    /// Whether this replica is in the ISR or ELR.
    fn is_member(&self, own: &Own) -> bool {
        self.view.isr.contains(&own.id.me) || self.view.elr.contains(&own.id.me)
    }

    /// Whether this log may have records that an earlier incarnation acknowledged, and that the leader never had.
    fn may_be_overruled(&self, own: &Own) -> bool {
        own.agreed_epoch().is_some_and(|epoch| self.view.may_lack(epoch))
    }

    /// Whether a truncation to `to` may remove the snapshot for which this log has deleted its first records. The leader's state then
    /// rests on those records, and only it has them.
    fn loses_snapshot(&self, to: u64, own: &Own) -> bool {
        // A restart may have lowered the high watermark.
        let loses_committed = to < own.high_watermark.get() || own.agreed_epoch() < self.view.unclean.given_up_in;
        self.view.config.has_snapshots && own.log.start > 0 && loses_committed
    }

    /// Whether the log still has an epoch to compare with the leader's after a truncation to `to`. A log that is truncated to
    /// its start keeps the epoch of the last deleted record, if it knows that. It need not start over at offset 0
    /// then, and keeps its place in the ISR or ELR.
    fn stays_comparable(&self, to: u64, own: &Own) -> bool {
        let knows_epoch = to.checked_sub(1).is_some_and(|last| own.log.epochs.epoch_at(last).is_some());
        // A compacted log that loses committed records is reset, which forgets all epochs.
        let keeps_epochs = !self.view.config.compacts || to >= own.high_watermark.get();
        to > own.log.start || (to == own.log.start && knows_epoch && keeps_epochs)
    }

    /// Resets the log, in order to copy a leader's log that has forgotten tombstones below `forgotten`.
    fn copy_anew(
        &mut self,
        start: u64,
        forgotten: u64,
        overruled: Option<u64>,
        own: &mut Own,
        effects: &mut Vec<Effect>,
    ) -> Option<LogOp> {
        own.log.request_saves(true, effects);
        self.phase = Phase::Truncating;
        let keep_aside = self.view.isr.len() < 2 || !self.view.satisfies(&self.view.isr);
        effects.push(Effect::ResetForCopy { start, forgotten, keep_aside, overruled });
        Some(LogOp::Truncate { reset: true, forgotten })
    }

    /// Asks the controller to take this replica out of the ISR and ELR. The leader's next answer repeats that if necessary.
    fn withdraw(&mut self, own: &Own, now: Now, effects: &mut Vec<Effect>) {
        effects.push(Effect::ReportLogEnd(own.report(self.epoch())));
        self.give_up(now, effects);
    }

    fn truncate(&mut self, to: u64, reset: bool, own: &mut Own, now: Now, effects: &mut Vec<Effect>) -> Option<LogOp> {
        let overruled = self.is_overruled || to < own.high_watermark.get();
        let predates_unclean = if to < own.log.end {
            own.agreed_epoch() < self.view.unclean.epoch
        } else {
            // The leader's retention has passed this log, so nobody can tell whether it ever had these records.
            own.log.start < own.log.end && own.agreed_epoch().is_some_and(|epoch| self.view.predates_unclean(epoch))
        };
        let keep_aside = overruled || predates_unclean || self.may_be_overruled(own);
        // An empty mirror starts earlier if the first foreign batch reaches below its start.
        let has_nothing_to_lose =
            own.foreign.has_foreign_epochs() && own.log.start == own.log.end && self.doubtful_past(own).is_none();
        let starts_over = reset && keep_aside && !has_nothing_to_lose;
        if starts_over && self.is_member(own) {
            self.withdraw(own, now, effects);
            return None;
        }
        if reset {
            own.log.request_saves(true, effects);
        }
        self.phase = Phase::Truncating;
        effects.push(if reset { Effect::Reset { start: to, keep_aside } } else { Effect::Truncate { to, keep_aside } });
        Some(LogOp::Truncate { reset, forgotten: 0 })
    }

    pub(super) fn truncation_done(&mut self, own: &mut Own, effects: &mut Vec<Effect>) {
        if !self.inherited.is_empty() && own.log.start == own.log.end {
            own.inherit(std::mem::take(&mut self.inherited));
        }
        if self.phase == Phase::Truncating {
            self.subscribe(own, effects);
        }
    }

    /// There was no room to truncate the log. It is unchanged, and the leader will ask for the same again.
    pub(super) fn truncation_failed(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.shares_past = false;
        self.pause(NO_ROOM_PAUSE_MS, now, effects);
    }

    /// Appends batches from the leader if they continue the log.
    fn pushed(&mut self, push: Pushed, own: &mut Own, now: Now, effects: &mut Vec<Effect>) -> Option<LogOp> {
        if self.phase == Phase::Copying(push.subscription)
            && let Some(start) = earlier_start(&push, own)
        {
            own.log.request_saves(true, effects);
            let forgotten = own.log.forgotten;
            // What is stored about deleted batches stays. A list that has followed the leader's answer lacks the transactions.
            self.inherited = Deleted::default();
            effects.push(Effect::ResetForCopy { start, forgotten, keep_aside: false, overruled: None });
            return Some(LogOp::ResetForPush(Box::new(push)));
        }
        if self.phase != Phase::Copying(push.subscription) || !self.continues(&push, own) {
            self.give_up(now, effects);
            return None;
        }
        // The log start comes first on disk, too. Otherwise a restart would join the two transactions.
        if own.would_join_forgotten(&push) && learn(push.high_watermark, push.log_start, own, effects).is_some() {
            return Some(LogOp::AdvanceForPush(Box::new(push)));
        }
        Some(self.append(push, own, effects))
    }

    /// Appends a push that has waited for its log start. If there was no room to advance that, the batches are requested again later.
    pub(super) fn advanced_for_push(
        &mut self,
        push: Pushed,
        own: &mut Own,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Option<LogOp> {
        if own.would_join_forgotten(&push) {
            self.pause(NO_ROOM_PAUSE_MS, now, effects);
            return None;
        }
        Some(self.append(push, own, effects))
    }

    fn append(&self, push: Pushed, own: &mut Own, effects: &mut Vec<Effect>) -> LogOp {
        let (base, end) = (own.log.end, push.batches.last().map_or(own.log.end, |b| b.end));
        own.log.inherit(&push);
        own.log.request_saves(true, effects);
        effects.push(Effect::Append { produced: false, base, end, leader_epoch: self.epoch() });
        LogOp::AppendPushed(Box::new(push))
    }

    /// The empty log was reset to the start of a push, which can be appended now.
    pub(super) fn reset_for_push(
        &mut self,
        push: Pushed,
        own: &mut Own,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Option<LogOp> {
        if self.continues(&push, own) {
            return Some(self.append(push, own, effects));
        }
        own.high_watermark.overrule(own.log.end);
        self.give_up(now, effects);
        None
    }

    /// Handles the append of a push: acknowledges it if unsynced records count, and adopts the leader's high watermark
    /// and log start.
    pub(super) fn appended(
        &mut self,
        push: &Pushed,
        own: &mut Own,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Option<LogOp> {
        own.appended(&push.batches, now.at);
        self.track_lag(push.high_watermark, own, now);
        (self.failures, self.inherited) = (0, Deleted::default());
        // Under `sync` the position moves only with the flush.
        if own.log.flush_policy() != FlushPolicy::Sync {
            self.acknowledge(own, effects);
        }
        learn(push.high_watermark, push.log_start, own, effects)
    }

    /// There was no room for some batches of a push. They are requested again later.
    pub(super) fn append_failed(
        &mut self,
        push: &Pushed,
        end: u64,
        own: &mut Own,
        now: Now,
        effects: &mut Vec<Effect>,
    ) {
        let whole: Vec<_> = push.batches.iter().copied().filter(|b| b.end <= end).collect();
        own.appended(&whole, now.at);
        // The gap before the failed batch may already have been filled.
        own.log.end = own.log.end.max(end);
        own.high_watermark.overrule(own.log.end);
        self.pause(NO_ROOM_PAUSE_MS, now, effects);
    }

    /// Whether the batches continue this log, with epochs between its last epoch and the leader's. Gaps left by
    /// compaction are allowed, but only within the range that the leader has sent, and only once every node supports
    /// them.
    fn continues(&self, push: &Pushed, own: &Own) -> bool {
        let (mut end, mut epoch) = (own.log.end, own.log.last_epoch().unwrap_or_default());
        for batch in &push.batches {
            let is_gap = batch.base > end && push.from <= end && self.view.config.takes_gaps;
            if !(batch.base == end || is_gap)
                || batch.end <= batch.base
                || batch.epoch < epoch
                || batch.epoch > self.epoch()
            {
                return false;
            }
            (end, epoch) = (batch.end, batch.epoch);
        }
        !push.batches.is_empty()
    }
}

/// The epoch of the last record below the log start, if it is known.
fn last_inherited(own: &Own) -> Option<LeaderEpoch> {
    own.log.epochs.history_below(own.log.start).last().map(|last| LeaderEpoch(last.epoch))
}

/// Whether the leader is known to have had that record. `theirs` is where the leader ends its epoch.
fn covers_past(theirs: EpochEnd, own: &Own) -> bool {
    last_inherited(own).is_some_and(|past| theirs.epoch == Some(past.0)) && theirs.end >= own.log.start
}

/// A leader whose log starts inside a batch sends that batch whole. If this log is empty and would begin in the middle
/// of it, returns the batch's first offset, where the log has to begin.
fn earlier_start(push: &Pushed, own: &Own) -> Option<u64> {
    let (first, end) = (push.batches.first()?, own.log.end);
    (own.log.start == end && first.base < end && end < first.end).then_some(first.base)
}

/// Adopts the leader's high watermark, capped at this log's end, and its log start, capped at that high watermark. If
/// the leader does not know its high watermark, its log start serves instead, because only committed records are ever
/// deleted.
fn learn(high_watermark: Option<u64>, log_start: u64, own: &mut Own, effects: &mut Vec<Effect>) -> Option<LogOp> {
    let known = high_watermark.unwrap_or(log_start).min(own.log.end);
    if own.high_watermark.advance(known) {
        effects.push(own.moved());
    }
    own.advance_start(log_start.min(own.deletable_to()), None, effects)
}
