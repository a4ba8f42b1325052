//! The leader's role: offsets for new batches, answers to producers, the high watermark, the ISR, and followers'
//! subscriptions. The high watermark is the lowest position in the maximal ISR. It moves only while the committed ISR
//! satisfies the durability rule; counting proposed members towards the rule would lose data (docs/design.md, "In-sync
//! replicas").

use super::isr::{Isr, Members};
use super::leader_check::{LeaderChecks, Subject, refusal_needs_proof};
use super::own::{LogOp, Own, ProducedBatch};
use super::positions::{Follower, Positions};
use super::waiting::{WaitingDelete, WaitingDeletes, WaitingProduce, WaitingProduces};
use crate::effect::{Effect, ProduceOutcome};
use crate::input::{Acks, BatchSpan, FollowerLog, Input, Produce, RequestId, SubscriptionId, ToFollower};
use crate::lease::{Guard, Now};
use crate::limits::PENDING_ANSWERS_MAX;
use crate::producers::Verdict;
use crate::producers::eviction::Pace;
use crate::producers::transactions::TransactionBatch;
use crate::view::PartitionView;
use log::epochs::EpochEnd;
use protocol::error::ErrorCode;
use protocol::ids::{BrokerId, LeaderEpoch, Millis};
use protocol::metadata::configs::FlushPolicy;
use protocol::metadata::recovery::is_across_recovery;
use std::collections::BTreeSet;

#[derive(Debug, Clone)]
pub(super) struct Leadership {
    pub(super) view: PartitionView,
    /// The log end when the leadership began. Records below it may have been committed by earlier leaders, so a
    /// follower must have all of them to join the ISR.
    pub(super) epoch_start: u64,
    pub(super) positions: Positions,
    pub(super) isr: Isr,
    pub(super) rule_satisfied: bool,
    /// The high watermark when the leadership began, the flush policy changed, or the ISR fell below the rule. It may have been
    /// reached on weaker terms, so retries wait until the ISR has reached it on the present ones.
    unproved: Option<u64>,
    /// With acks=all: answered when the high watermark has passed the batch.
    by_high_watermark: WaitingProduces,
    /// With acks=1: answered when this replica's own position has passed the batch.
    by_own_position: WaitingProduces,
    /// Requests to delete records: answered when every ISR member's log start has reached the requested offset.
    pub(super) deletes: WaitingDeletes,
    /// Answers that wait for a proof that there is no successor.
    pub(super) checks: LeaderChecks,
    /// Members that have to copy the log anew when their turn comes: see [`super::basis`].
    pub(super) differing: BTreeSet<BrokerId>,
    producer_pace: Pace,
}

impl Leadership {
    pub(super) fn new(view: PartitionView, own: &Own, now: Now) -> Self {
        Self {
            epoch_start: own.log.end,
            positions: Positions::new(others(&view, own), now.at),
            isr: Isr::new(&view),
            rule_satisfied: view.satisfies(&view.isr),
            unproved: Some(own.high_watermark.get()),
            by_high_watermark: WaitingProduces::default(),
            by_own_position: WaitingProduces::default(),
            deletes: WaitingDeletes::default(),
            checks: LeaderChecks::default(),
            differing: BTreeSet::new(),
            producer_pace: Pace::new(now.at),
            view,
        }
    }

    pub(super) fn epoch(&self) -> LeaderEpoch {
        self.view.leader_epoch
    }

    /// Whether only synced records count, by the topic's flush policy.
    pub(super) fn synced_only(&self) -> bool {
        self.view.config.flush_policy == FlushPolicy::Sync
    }

    /// A newer image was applied in which the leadership continues.
    pub(super) fn apply(&mut self, view: PartitionView, own: &Own, now: Now, effects: &mut Vec<Effect>) {
        self.isr.apply(&view);
        self.rule_satisfied = view.satisfies(self.isr.committed());
        if view.config.flush_policy != self.view.config.flush_policy || !self.rule_satisfied {
            self.unproved = Some(own.high_watermark.get());
        }
        self.view = view;
        let mut ended = self.positions.set_followers(&others(&self.view, own), now.at);
        for (id, subscription) in self.positions.subscriptions().collect::<Vec<_>>() {
            let reported = self.positions.reported(id);
            let former = reported.is_some_and(|reported| !self.view.registered(id, reported.broker_epoch));
            if former {
                self.positions.end(id, subscription);
                ended.push((id, subscription));
            }
        }
        // Tell these followers, or they would wait for ever. They subscribe again if the image still names them.
        for (follower, subscription) in ended {
            let why = ToFollower::Refused(ErrorCode::UnknownFollower);
            stop_pump(follower, subscription, Some(why), effects);
        }
        self.dismiss_differing(own, effects);
    }

    /// Everything that follows from the input just handled: high watermark, answers, ISR.
    pub(super) fn after_step(&mut self, own: &mut Own, now: Now, effects: &mut Vec<Effect>) {
        self.advance_high_watermark(own, effects);
        let high_watermark = own.high_watermark.get();
        while self.unproved != Some(high_watermark)
            && let Some(produce) = self.by_high_watermark.take_reached(high_watermark)
        {
            answer(&produce, Guard::Grace, now, effects);
        }
        while let Some(produce) = self.by_own_position.take_reached(own.log.position()) {
            answer(&produce, Guard::Lease, now, effects);
        }
        self.expire(now, effects);
        // Foreign batches that wait hold a budget which the broker's other mirrors need.
        if !self.rule_satisfied && own.foreign.copies() {
            let outcome = ProduceOutcome::Refused(ErrorCode::NotEnoughReplicasAfterAppend);
            effects.extend(self.by_high_watermark.drain().map(|waiting| Effect::Reply { id: waiting.id, outcome }));
        }
        if !self.deletes.is_empty() {
            let confirmed = self.isr_log_start(own);
            self.deletes.answer(confirmed, now, effects);
        }
        self.review_isr(own, now, effects);
        self.review_checks(own, now, effects);
    }

    /// When `after_step` must run next, even if no input arrives.
    pub(super) fn next_deadline(&self, own: &Own, now: Millis) -> Option<Millis> {
        let answers = self.by_high_watermark.next_deadline().into_iter().chain(self.by_own_position.next_deadline());
        let answers = answers.chain(self.deletes.next_deadline()).chain(self.checks.next_deadline());
        answers.chain(self.next_isr_review(own, now)).min()
    }

    /// The leadership ends. Whoever waits for an answer learns that the outcome is unknown.
    pub(super) fn end(mut self, effects: &mut Vec<Effect>) {
        let outcome = ProduceOutcome::Refused(ErrorCode::NotEnoughReplicasAfterAppend);
        let waiting = self.by_high_watermark.drain().chain(self.by_own_position.drain());
        effects.extend(waiting.map(|produce| Effect::Reply { id: produce.id, outcome }));
        self.deletes.end(effects);
        self.checks.end(effects);
        for (follower, subscription) in self.positions.subscriptions() {
            stop_pump(follower, subscription, None, effects);
        }
    }
}

/// Requests of clients.
impl Leadership {
    /// Refuses a batch, or gives it offsets and appends it. A retry of a batch that is in the log only waits, as the
    /// first attempt did.
    pub(super) fn produce(
        &mut self,
        request: Produce,
        own: &mut Own,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Option<LogOp> {
        let verdict = own.judge(&request, self.epoch(), now);
        let is_paced =
            verdict == Verdict::Append && request.sequence.is_some_and(|batch| own.producers.is_paced(batch.producer));
        let too_soon = (is_paced && !self.producer_pace.permits(now.at)).then_some(ErrorCode::Overloaded);
        if let Some(code) = self.produce_refusal(&request, verdict, now).or(too_soon) {
            // A batch that breaks a rule does not come again, so the next one need not wait for it.
            if request.objection != Some(code) {
                own.refused(&request, now.at);
            }
            if refusal_needs_proof(&request, code) {
                self.checks.hold(request.id, Subject::Batch(Box::new(request), code), now, effects);
            } else {
                effects.push(Effect::Reply { id: request.id, outcome: ProduceOutcome::Refused(code) });
            }
            return None;
        }
        if is_paced {
            self.producer_pace.spend(now.at);
        }
        let stored = match verdict {
            Verdict::Stored(batch) => Some((batch.base, batch.end, batch.append_time_ms())),
            Verdict::Marked { base, end } => Some((base, end, None)),
            Verdict::Append | Verdict::Refuse(_) => None,
        };
        if let Some((base, end, append_time_ms)) = stored {
            let Produce { id, acks, deadline, .. } = request;
            self.wait(acks, WaitingProduce { id, base, end, deadline, append_time_ms }, own, now, effects);
            return None;
        }
        own.log.request_saves(true, effects);
        let (base, end) = (own.log.end, own.log.end + u64::from(request.offsets));
        let forwarded = self.positions.subscriptions().next().is_some();
        if forwarded {
            effects.push(Effect::Forward { base, end });
        }
        effects.push(Effect::Append { produced: true, base, end, leader_epoch: self.epoch() });
        Some(LogOp::AppendProduced(ProducedBatch { request, base, end, forwarded }))
    }

    fn produce_refusal(&self, request: &Produce, verdict: Verdict, now: Now) -> Option<ErrorCode> {
        if let Some(code) = epoch_refusal(request.leader_epoch, self.epoch()) {
            return Some(code);
        }
        let guard = match request.acks {
            Acks::None | Acks::Leader => Guard::Lease,
            Acks::All => Guard::Grace,
        };
        let is_stored = matches!(verdict, Verdict::Stored(_) | Verdict::Marked { .. });
        if request.offsets == 0 {
            Some(ErrorCode::CorruptMessage)
        } else if !now.permits(guard) {
            Some(ErrorCode::LeaseExpired)
        } else if request.acks == Acks::All && !self.rule_satisfied && !is_stored {
            Some(ErrorCode::NotEnoughReplicas)
        } else if self.has_too_many_waiting() {
            Some(ErrorCode::Overloaded)
        } else {
            let is_marker = matches!(request.transaction, Some(TransactionBatch::Marker { .. }));
            let code = match verdict {
                Verdict::Refuse(code) => code,
                // Markers are exempt from the size limit: a transaction must be able to end, however low
                // `max.message.bytes` is.
                Verdict::Append if is_marker => return None,
                // Only new batches are checked against the size limit. A retry was within the limit when it was first
                // stored.
                Verdict::Append if request.bytes > self.view.config.max_batch_bytes => ErrorCode::MessageTooLarge,
                Verdict::Append | Verdict::Stored(_) | Verdict::Marked { .. } => return None,
            };
            // Without a lease the refusal may be wrong: another leader may have accepted the batches that are missing
            // here. The ISR can rule that out too, so one bad batch does not block its producer while the controllers are away.
            let may_refuse = now.permits(Guard::Lease) || refusal_needs_proof(request, code);
            Some(if may_refuse { code } else { ErrorCode::LeaseExpired })
        }
    }

    pub(super) fn has_too_many_waiting(&self) -> bool {
        self.by_high_watermark.len() + self.by_own_position.len() >= PENDING_ANSWERS_MAX
    }

    /// A batch was appended: it is answered when its acks are fulfilled.
    pub(super) fn appended(&mut self, batch: ProducedBatch, own: &mut Own, now: Now, effects: &mut Vec<Effect>) {
        let ProducedBatch { request, base, end, .. } = batch;
        let Produce { id, acks, deadline, append_time_ms, .. } = request;
        let sequence = request.sequence.map(|sequence| sequence.appended_at(append_time_ms, request.bytes));
        let transaction = request.transaction.map(|batch| batch.step());
        own.appended(&[BatchSpan { base, end, epoch: self.epoch(), sequence, transaction }], now.at);
        if let Some(TransactionBatch::Marker { marker, bumps_epoch: false }) = &request.transaction {
            own.producers.transactions_mut().epoch_stayed(marker.producer);
        }
        self.wait(acks, WaitingProduce { id, base, end, deadline, append_time_ms }, own, now, effects);
    }

    /// Answers a request whose batch is in the log, or lets it wait until its acks are fulfilled.
    pub(super) fn wait(&mut self, acks: Acks, waiting: WaitingProduce, own: &Own, now: Now, effects: &mut Vec<Effect>) {
        match acks {
            Acks::None if own.log.directory_is_saved() => answer(&waiting, Guard::Lease, now, effects),
            Acks::None | Acks::Leader => self.by_own_position.push(waiting),
            Acks::All => self.by_high_watermark.push(waiting),
        }
    }

    /// A batch could not be appended. If it was forwarded, followers may have it at offsets that this log must not use
    /// for other records in this epoch. Returns whether the leadership has to end for that reason.
    pub(super) fn append_failed(&mut self, batch: ProducedBatch, effects: &mut Vec<Effect>) -> bool {
        let code = if batch.forwarded { ErrorCode::NotEnoughReplicasAfterAppend } else { ErrorCode::DiskFull };
        effects.push(Effect::Reply { id: batch.request.id, outcome: ProduceOutcome::Refused(code) });
        if batch.forwarded {
            effects.push(Effect::Resign(self.epoch()));
        }
        batch.forwarded
    }

    fn advance_high_watermark(&mut self, own: &mut Own, effects: &mut Vec<Effect>) {
        if !self.rule_satisfied {
            return;
        }
        let synced_only = self.synced_only();
        let mut lowest = own.log.position();
        for member in self.isr.maximal().filter(|id| *id != own.id.me) {
            let Some(reported) = self.positions.reported(member) else { return };
            lowest = lowest.min(reported.position(synced_only));
        }
        self.unproved.take_if(|offset| lowest >= *offset);
        if own.high_watermark.advance(lowest) {
            effects.push(own.moved());
        }
    }

    /// The high watermark as others may see it: None until it has reached the start of this epoch.
    pub(super) fn known_high_watermark(&self, own: &Own) -> Option<u64> {
        let high_watermark = own.high_watermark.get();
        (high_watermark >= self.epoch_start).then_some(high_watermark)
    }

    fn expire(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let code = if self.rule_satisfied { ErrorCode::Timeout } else { ErrorCode::NotEnoughReplicasAfterAppend };
        while let Some(produce) = self.by_high_watermark.take_expired(now.at) {
            effects.push(Effect::Reply { id: produce.id, outcome: ProduceOutcome::Refused(code) });
        }
        while let Some(produce) = self.by_own_position.take_expired(now.at) {
            let outcome = ProduceOutcome::Refused(ErrorCode::Timeout);
            effects.push(Effect::Reply { id: produce.id, outcome });
        }
    }

    /// Validates a request to delete records, and advances the local log start. The answer promises that no clean
    /// election brings the records back, so it waits for the whole ISR.
    pub(super) fn delete_records(
        &mut self,
        id: RequestId,
        before: Option<u64>,
        deadline: Millis,
        own: &Own,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Option<LogOp> {
        let to = match self.check_delete(before, own, now) {
            Ok(to) => to,
            Err(code) => {
                effects.push(Effect::DeleteReply { id, outcome: Err(code) });
                return None;
            }
        };
        let delete = WaitingDelete { id, to, deadline };
        let op = own.advance_start(to, Some(delete), effects);
        if op.is_none() {
            self.deletes.push(delete);
        }
        op
    }

    fn check_delete(&self, before: Option<u64>, own: &Own, now: Now) -> Result<u64, ErrorCode> {
        if !now.permits(Guard::Lease) {
            return Err(ErrorCode::LeaseExpired);
        }
        if self.deletes.is_full() {
            return Err(ErrorCode::Overloaded);
        }
        let known = self.known_high_watermark(own);
        match before {
            None => known.ok_or(ErrorCode::OffsetNotAvailable),
            Some(to) if to <= own.deletable_to() => Ok(to),
            Some(to) if known.is_none() && to <= own.log.end => Err(ErrorCode::OffsetNotAvailable),
            Some(_) => Err(ErrorCode::OffsetOutOfRange),
        }
    }

    /// The lowest log start among all replicas that a clean election could make leader. None if that is unknown: an ISR
    /// member is not subscribed, or the durability rule is not satisfied and so ELR members could be elected.
    fn isr_log_start(&self, own: &Own) -> Option<u64> {
        let others = self.isr.maximal().filter(|id| *id != own.id.me);
        let starts = others.map(|id| self.positions.reported(id).map(|reported| reported.log_start));
        let lowest = starts.chain([Some(own.log.start)]).collect::<Option<Vec<_>>>()?.into_iter().min();
        lowest.filter(|_| self.rule_satisfied)
    }
}

/// Changes of the ISR.
///
/// A member leaves when it has not been caught up for `replica.lag.max.ms`, or at once if it has lost committed
/// records. A follower joins when it has reached both the high watermark and the start of this leader epoch, has the
/// broker epoch that the image shows (KIP-903), and holds no records that the leader has deleted.
impl Leadership {
    /// Proposes a change of the ISR if one is needed and none is under way.
    fn review_isr(&mut self, own: &mut Own, now: Now, effects: &mut Vec<Effect>) {
        self.set_sync_goals(own, now.at);
        if !self.may_propose(own) || !self.isr.can_propose(now.at) {
            return;
        }
        self.isr.reviewed();
        let committed_again =
            || self.isr.is_unresolved().then(|| self.with_epochs(self.isr.committed().iter().copied(), own));
        let Some(new_isr) = self.wanted_isr(own, now.at).or_else(committed_again) else { return };
        let attempt = own.next_isr_attempt();
        self.isr.propose(attempt, new_isr.clone());
        effects.push(Effect::AlterPartition {
            attempt,
            leader_epoch: self.epoch(),
            partition_epoch: self.isr.partition_epoch(),
            new_isr: new_isr.into_iter().collect(),
        });
    }

    /// When the ISR must be reviewed next, even if no input arrives.
    fn next_isr_review(&self, own: &Own, now: Millis) -> Option<Millis> {
        if !self.may_propose(own) {
            return None;
        }
        let members = self.isr.committed().iter().filter(|id| **id != own.id.me);
        let leaving = members.filter_map(|id| self.positions.get(*id)).filter_map(|f| self.leaves_at(f, own)).min();
        let joining = self.isr.next_pause_end(!self.rule_satisfied, now);
        self.isr.retry_at().into_iter().chain(joining).chain(leaving.filter(|_| self.isr.can_propose(now))).min()
    }

    /// The controller accepts no proposal from a broker that is shutting down; the next leader makes it.
    fn may_propose(&self, own: &Own) -> bool {
        self.view.members.get(&own.id.me).is_some_and(|member| member.active)
    }

    /// The ISR as it should be; None if that is the committed one.
    fn wanted_isr(&self, own: &Own, now: Millis) -> Option<Members> {
        let committed = self.isr.committed();
        let stays = committed.iter().copied().filter(|id| *id == own.id.me || !self.must_leave(*id, own, now));
        // While the high watermark is stalled, a follower that was removed for lag can reach it. Do not add one that
        // would have to leave again at once.
        let joins = self.positions.iter().filter(|(id, follower)| {
            !committed.contains(id)
                && self.may_join(*id, follower, own)
                && self.has_synced(follower)
                && !self.must_leave(*id, own, now)
        });
        let joins = self.isr.joiners(joins.map(|(id, _)| id), !self.rule_satisfied, now);
        let wanted: Vec<BrokerId> = stays.chain(joins).collect();
        if wanted.len() == committed.len() && wanted.iter().all(|id| committed.contains(id)) {
            let leaving = self.next_to_copy_anew(&wanted)?;
            return Some(self.with_epochs(wanted.into_iter().filter(|id| *id != leaving), own));
        }
        Some(self.with_epochs(wanted, own))
    }

    /// Adds each member's registration and leaves out inactive brokers: the controller removes those itself, and would
    /// refuse a proposal that names one.
    fn with_epochs(&self, members: impl IntoIterator<Item = BrokerId>, own: &Own) -> Members {
        let with_epoch = |id: BrokerId| match self.view.members.get(&id) {
            _ if id == own.id.me => Some((id, own.id.broker_epoch)),
            Some(member) if member.active => member.broker_epoch.map(|epoch| (id, epoch)),
            _ => None,
        };
        members.into_iter().filter_map(with_epoch).collect()
    }

    fn must_leave(&self, id: BrokerId, own: &Own, now: Millis) -> bool {
        let Some(follower) = self.positions.get(id) else { return true };
        let lost_data = follower.reported.is_some_and(|reported| reported.log_end < own.high_watermark.get());
        lost_data || self.leaves_at(follower, own).is_some_and(|at| now >= at)
    }

    /// When a member has to leave if it makes no progress; None while it is caught up.
    fn leaves_at(&self, follower: &Follower, own: &Own) -> Option<Millis> {
        let behind = !follower.is_caught_up(self.synced_only(), own.log.end);
        behind.then(|| follower.lags_at(self.view.config.lag_max_ms))
    }

    /// In a topic that does not sync, fixes how far each follower that has caught up must sync before it joins. The high
    /// watermark itself would run away from it under load. A goal is renewed after `replica.lag.max.ms`, because a follower
    /// whose sync hangs goes on copying.
    fn set_sync_goals(&mut self, own: &Own, now: Millis) {
        let (synced_only, committed) = (self.synced_only(), own.high_watermark.get().max(self.epoch_start));
        for (id, follower) in self.positions.iter_mut() {
            let is_joining = !synced_only
                && !self.isr.committed().contains(&id)
                && self.view.members.get(&id).is_some_and(|member| member.can_join_isr)
                && now < follower.lags_at(self.view.config.lag_max_ms);
            let is_due = match follower.sync_goal {
                Some((_, since)) => now >= since.saturating_add(self.view.config.lag_max_ms),
                None => is_joining && follower.is_caught_up(synced_only, committed),
            };
            if !is_joining {
                follower.sync_goal = None;
            } else if is_due {
                follower.sync_goal = Some((committed, now));
            }
        }
    }

    /// Whether a follower has all but the newest records on disk. It may replace all replicas that have.
    fn has_synced(&self, follower: &Follower) -> bool {
        // The releases that replace no markers do not sync in order to join either.
        let is_needed = !self.synced_only() && self.view.config.replaces_markers;
        !is_needed || follower.reported.zip(follower.sync_goal).is_some_and(|(it, (goal, _))| it.durable_end >= goal)
    }

    fn may_join(&self, id: BrokerId, follower: &Follower, own: &Own) -> bool {
        let Some(reported) = follower.reported else { return false };
        let eligible = self.view.members.get(&id).is_some_and(|member| member.can_join_isr && member.active);
        let position = reported.position(self.synced_only());
        let reached = position >= own.high_watermark.get().max(self.epoch_start);
        let has_no_deleted = reported.log_start >= own.log.start;
        eligible && reached && has_no_deleted && self.view.registered(id, reported.broker_epoch)
    }
}

/// Subscriptions of followers.
impl Leadership {
    /// Takes what comes from followers, their pumps and the controller.
    pub(super) fn receive(&mut self, input: Input, own: &Own, now: Now, effects: &mut Vec<Effect>) {
        match input {
            Input::Subscribe(subscribe) => self.subscribe(&subscribe, own, now, effects),
            Input::Ack(ack) if ack.leader_epoch == self.epoch() => {
                self.positions.acknowledge(&ack, self.synced_only(), own.log.end, now.at);
            }
            // A follower that copies each batch quickly and still lags has too much traffic, and waiting would not help it.
            Input::Arriving { follower, subscription, ms }
                if ms >= self.view.config.lag_max_ms / 2 && self.isr.committed().contains(&follower) =>
            {
                self.positions.receiving(follower, subscription, own.log.end, now.at);
            }
            Input::Unsubscribed { follower, subscription } => {
                self.end_subscription(follower, subscription, None, effects);
            }
            Input::PumpFailed { follower, subscription, damaged } => {
                let why = match damaged {
                    true => ToFollower::Refused(ErrorCode::LogDamaged),
                    false => ToFollower::BeginAt { leader_epoch: self.epoch(), log_start: own.log.start },
                };
                self.end_subscription(follower, subscription, Some(why), effects);
            }
            Input::IsrResult { attempt, outcome } => self.isr.on_result(attempt, outcome, now.at),
            _ => {}
        }
    }

    /// Ends a subscription if it is the follower's current one. `why` is sent to the follower; None if it already
    /// knows.
    pub(super) fn end_subscription(
        &mut self,
        follower: BrokerId,
        subscription: SubscriptionId,
        why: Option<ToFollower>,
        effects: &mut Vec<Effect>,
    ) {
        if self.positions.end(follower, subscription) {
            stop_pump(follower, subscription, why, effects);
        }
    }

    /// Answers a subscription: either batches will follow, or the follower must first truncate or reset its log. Its
    /// reports count only in the first case.
    fn subscribe(&mut self, s: &FollowerLog, own: &Own, now: Now, effects: &mut Vec<Effect>) {
        if let Some(code) = self.subscription_refusal(s, own.id.me) {
            return refuse(s, code, effects);
        }
        let Ok(replaced) = self.positions.replace_subscription(s) else {
            return refuse(s, ErrorCode::SubscriptionReplaced, effects);
        };
        if let Some(subscription) = replaced {
            stop_pump(s.follower, subscription, None, effects);
        }
        let (follower, subscription, message) = (s.follower, s.subscription, self.compare(s, own));
        effects.push(Effect::ToFollower { follower, subscription, message });
        self.differing.remove(&follower);
        if matches!(message, ToFollower::Started { .. }) {
            self.differing.extend(own.log.differs_from(s).then_some(follower));
            self.positions.start(s, self.synced_only(), own.log.end, now.at);
            effects.push(Effect::StartPump { follower, subscription, from: s.log_end });
        }
    }

    /// Compares the follower's log with this one. A follower may keep nothing when it is told to copy anew, so one that may
    /// have overruled records is either told to set its whole log aside, or first to truncate those.
    fn compare(&self, s: &FollowerLog, own: &Own) -> ToFollower {
        if !self.is_member(s.follower) && self.may_lack_records_of(s, own) {
            return self.copy_anew(true, own);
        }
        let answer = self.compare_epochs(s, own);
        if matches!(answer, ToFollower::Started { .. }) && own.log.differs_from(s) && self.copies_anew_now(s.follower) {
            return self.copy_anew(false, own);
        }
        let truncates_first = s.last_epoch.is_some_and(|last| match answer {
            ToFollower::Diverged { .. } => true,
            ToFollower::BeginAt { .. } => is_across_recovery(last, self.epoch()) || self.view.predates_unclean(last),
            _ => false,
        });
        if !truncates_first && self.must_copy_anew(s, own) { self.copy_anew(false, own) } else { answer }
    }

    /// See [`super::Replica::deleted_to_catch_up`].
    pub(super) fn deleted_to_catch_up(&self, s: &FollowerLog, own: &Own) -> usize {
        if self.subscription_refusal(s, own.id.me).is_some() || self.isr.maximal().any(|id| id == s.follower) {
            return 0;
        }
        let inherits = match self.compare(s, own) {
            ToFollower::BeginAt { .. } | ToFollower::CopyAnew { .. } => true,
            ToFollower::Started { from, .. } => from == own.log.start && own.foreign.has_foreign_epochs(),
            _ => false,
        };
        if inherits { own.deleted(own.log.start).listed() } else { 0 }
    }

    /// Where this log continues the follower's, if it does.
    fn compare_epochs(&self, s: &FollowerLog, own: &Own) -> ToFollower {
        let (leader_epoch, log) = (self.epoch(), &own.log);
        // The answer if this log cannot continue the follower's at any offset.
        let unconnected = ToFollower::BeginAt { leader_epoch, log_start: log.start };
        if s.log_end < log.start {
            return unconnected;
        }
        match log.epochs.divergence(s.last_epoch.map(|e| e.0), s.log_end, log.end) {
            None if s.log_end <= log.end => {
                let high_watermark = self.known_high_watermark(own);
                let started =
                    ToFollower::Started { leader_epoch, from: s.log_end, high_watermark, log_start: log.start };
                self.truncate_before_gap(s, own).unwrap_or(started)
            }
            // The follower has no epochs for its deleted batches, and wants to compare them with this log's.
            None if s.log_end == u64::MAX => unconnected,
            None => ToFollower::Diverged { leader_epoch, epoch: None, end: log.end },
            Some(EpochEnd { epoch: Some(epoch), end }) if end >= log.start => {
                ToFollower::Diverged { leader_epoch, epoch: Some(LeaderEpoch(epoch)), end }
            }
            Some(_) => unconnected,
        }
    }

    fn subscription_refusal(&self, s: &FollowerLog, me: BrokerId) -> Option<ErrorCode> {
        if let Some(code) = epoch_refusal(Some(s.leader_epoch), self.epoch()) {
            return Some(code);
        }
        let known = s.follower != me && self.view.registered(s.follower, s.broker_epoch);
        (!known).then_some(ErrorCode::UnknownFollower)
    }

    /// Whether this follower is being added by a reassignment and acks=all does not wait for it yet.
    pub(super) fn is_copying(&self, follower: BrokerId) -> bool {
        self.view.adding.contains(&follower) && self.isr.maximal().all(|member| member != follower)
    }
}

/// All replicas but this one.
fn others(view: &PartitionView, own: &Own) -> Vec<BrokerId> {
    view.members.keys().copied().filter(|id| *id != own.id.me).collect()
}

/// Refuses a subscription.
pub(super) fn refuse(s: &FollowerLog, code: ErrorCode, effects: &mut Vec<Effect>) {
    let message = ToFollower::Refused(code);
    effects.push(Effect::ToFollower { follower: s.follower, subscription: s.subscription, message });
}

fn stop_pump(follower: BrokerId, subscription: SubscriptionId, why: Option<ToFollower>, effects: &mut Vec<Effect>) {
    effects.push(Effect::StopPump { follower, subscription });
    effects.extend(why.map(|message| Effect::ToFollower { follower, subscription, message }));
}

/// Refuses a request that expects another leader epoch.
pub(super) fn epoch_refusal(expected: Option<LeaderEpoch>, actual: LeaderEpoch) -> Option<ErrorCode> {
    match expected?.cmp(&actual) {
        std::cmp::Ordering::Less => Some(ErrorCode::FencedLeaderEpoch),
        std::cmp::Ordering::Equal => None,
        std::cmp::Ordering::Greater => Some(ErrorCode::UnknownLeaderEpoch),
    }
}

fn answer(produce: &WaitingProduce, guard: Guard, now: Now, effects: &mut Vec<Effect>) {
    let outcome = if now.permits(guard) {
        ProduceOutcome::Written { base: produce.base, guard, append_time_ms: produce.append_time_ms }
    } else {
        ProduceOutcome::Refused(ErrorCode::LeaseExpiredAfterAppend)
    };
    effects.push(Effect::Reply { id: produce.id, outcome });
}
