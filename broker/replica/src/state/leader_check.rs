//! Holds back answers that would be wrong if this leader had a successor, until it is certain that it had none when they were
//! made (R30). A lease does not rule that out, because a handover does not wait for it. Either of two proofs will do:
//!
//! * The durability rule holds, and every member of the maximal ISR has answered a later ping. Only they can be elected cleanly, so
//!   this works without the controllers, as acks=all does.
//! * A later heartbeat has renewed the lease. This works while a follower is down, or runs a release that ignores pings.

use super::leader::Leadership;
use super::own::Own;
use crate::effect::{Effect, ProduceOutcome};
use crate::input::{Produce, RequestId, SubscriptionId, ToFollower};
use crate::lease::{Guard, Now};
use crate::limits::{LEADER_CHECK_MS, LEASE_POLL_MS, PENDING_ANSWERS_MAX};
use crate::producers::Verdict;
use crate::small_map::SmallMap;
use protocol::error::ErrorCode;
use protocol::ids::{BrokerEpoch, BrokerId, Millis};
use std::collections::VecDeque;

/// What waits for the proof.
#[derive(Debug, Clone)]
pub(super) enum Subject {
    /// An answer that the caller keeps.
    Read,
    /// The answer to an [inheritance](super::inheritance). Only pings prove it: a follower that lacks it answers none.
    Inheritance,
    /// The refusal of this batch.
    Batch(Box<Produce>, ErrorCode),
}

/// Whether the refusal would be wrong if a successor had this batch, or a batch or a marker that is missing here.
pub(super) fn refusal_needs_proof(request: &Produce, code: ErrorCode) -> bool {
    match code {
        ErrorCode::OutOfOrderSequence | ErrorCode::NotInTransaction => true,
        ErrorCode::MessageTooLarge if request.sequence.is_some() => true,
        _ => request.objection == Some(code),
    }
}

#[derive(Debug, Clone)]
struct HeldAnswer {
    id: RequestId,
    subject: Subject,
    made_at: Millis,
    /// Pings from this number on were sent after the answer was made.
    ping: u64,
}

#[derive(Debug, Clone, Default)]
pub(super) struct LeaderChecks {
    /// The oldest first.
    held: VecDeque<HeldAnswer>,
    newest_ping: u64,
    /// The last ping to each follower, and the subscription that carried it.
    sent: SmallMap<BrokerId, ((BrokerEpoch, SubscriptionId), u64)>,
    reviewed_at: Millis,
    /// The ISR has proved that it has all that this log has inherited.
    pub(super) has_inherited: bool,
}

impl LeaderChecks {
    pub(super) fn hold(&mut self, id: RequestId, subject: Subject, now: Now, effects: &mut Vec<Effect>) {
        if self.held.len() >= PENDING_ANSWERS_MAX {
            return effects.push(Effect::Reply { id, outcome: ProduceOutcome::Refused(ErrorCode::Overloaded) });
        }
        self.newest_ping += 1;
        self.held.push_back(HeldAnswer { id, subject, made_at: now.at, ping: self.newest_ping });
    }

    /// No input announces a renewal of the lease, so it is polled.
    pub(super) fn next_deadline(&self) -> Option<Millis> {
        (!self.held.is_empty()).then(|| self.reviewed_at.saturating_add(LEASE_POLL_MS))
    }

    pub(super) fn end(self, effects: &mut Vec<Effect>) {
        let outcome = ProduceOutcome::Refused(ErrorCode::NotLeader);
        effects.extend(self.held.into_iter().map(|held| Effect::Reply { id: held.id, outcome }));
    }
}

impl Leadership {
    /// Sends the held answers that have their proof, refuses those that cannot get one, and pings the ISR for the rest.
    pub(super) fn review_checks(&mut self, own: &Own, now: Now, effects: &mut Vec<Effect>) {
        while let Some(&HeldAnswer { id, ref subject, made_at, ping }) = self.checks.held.front() {
            let answered = self.ping_answered_by_isr(own);
            let (is_answered, has_time) = (answered >= Some(ping), now.at < made_at.saturating_add(LEADER_CHECK_MS));
            let (is_proved, may_wait) = match subject {
                Subject::Inheritance => (is_answered, has_time),
                Subject::Read | Subject::Batch(..) => (
                    is_answered || now.lease.valid_from > made_at,
                    (answered.is_some() && has_time) || now.permits(Guard::Lease),
                ),
            };
            if !is_proved && may_wait {
                self.checks.reviewed_at = now.at;
                return self.ping_isr(effects);
            }
            let outcome = match subject {
                Subject::Inheritance if !is_proved => ProduceOutcome::Refused(ErrorCode::NotEnoughReplicas),
                _ if !is_proved => ProduceOutcome::Refused(ErrorCode::LeaseExpired),
                Subject::Read | Subject::Inheritance => ProduceOutcome::Written {
                    base: own.high_watermark.get(),
                    guard: Guard::Nothing,
                    append_time_ms: None,
                },
                Subject::Batch(request, code) => ProduceOutcome::Refused(match own.judge(request, self.epoch(), now) {
                    Verdict::Refuse(again) if again == *code => *code,
                    Verdict::Append if *code == ErrorCode::MessageTooLarge => *code,
                    // What was missing has arrived meanwhile, so the producer only has to send the batch again.
                    _ => ErrorCode::Overloaded,
                }),
            };
            self.checks.has_inherited |= is_proved && matches!(subject, Subject::Inheritance);
            self.checks.held.pop_front();
            effects.push(Effect::Reply { id, outcome });
        }
    }

    /// The newest ping that all possible successors have answered. None if one of them is not subscribed, or may be in the ELR.
    fn ping_answered_by_isr(&self, own: &Own) -> Option<u64> {
        let mut followers = self.isr.maximal().filter(|id| *id != own.id.me);
        let lowest = followers.try_fold(u64::MAX, |lowest, id| Some(lowest.min(self.positions.reported(id)?.ping)));
        lowest.filter(|_| self.rule_satisfied)
    }

    /// A subscription has one ping under way at a time, so a stalled stream does not collect them.
    fn ping_isr(&mut self, effects: &mut Vec<Effect>) {
        let (leader_epoch, number) = (self.epoch(), self.checks.newest_ping);
        for reported in self.isr.maximal().filter_map(|id| self.positions.reported(id)) {
            let (follower, subscription) = (reported.follower, reported.subscription);
            let current = (reported.broker_epoch, subscription);
            let last = self.checks.sent.get(&follower);
            let is_under_way = last.is_some_and(|(sent_on, sent)| *sent_on == current && *sent > reported.ping);
            if reported.ping < number && !is_under_way {
                self.checks.sent.insert(follower, (current, number));
                let message = ToFollower::Ping { leader_epoch, number };
                effects.push(Effect::ToFollower { follower, subscription, message });
            }
        }
    }
}
