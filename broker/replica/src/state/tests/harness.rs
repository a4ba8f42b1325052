//! Drives one replica by hand. Log operations succeed at once; everything else is up to the test.

use super::super::Replica;
use crate::effect::{Effect, ProduceOutcome, ToLeader};
use crate::input::{Acks, BatchSpan, FollowerLog, Input, Produce, Pushed, RequestId, SubscriptionId, ToFollower};
use crate::lease::{Lease, Now};
use crate::view::PartitionView;
use crate::{Checkpoint, Identity, RecoveredLog};
use protocol::error::ErrorCode;
use protocol::ids::{BrokerEpoch, BrokerId, LeaderEpoch, Millis, TopicId, TopicPartition};
use protocol::metadata::configs::FlushPolicy;

pub(super) const ME: BrokerId = BrokerId(1);
pub(super) const TWO: BrokerId = BrokerId(2);
pub(super) const THREE: BrokerId = BrokerId(3);
pub(super) const LAG: Millis = 5_000;
/// How long a request to delete records waits.
pub(super) const DELETE_MS: Millis = 400;

/// Registration of a broker: 10 + its id.
pub(super) fn epoch_of(id: BrokerId) -> BrokerEpoch {
    BrokerEpoch(10 + u64::from(id.0))
}

/// Broker 1, which runs the replica, leads in epoch 1. All three replicas are in sync, and two are needed.
pub(super) fn view() -> PartitionView {
    let mut view = crate::testing::view(epoch_of);
    (view.config.max_batch_bytes, view.config.lag_max_ms) = (1_000, LAG);
    view
}

/// The same with another leader.
pub(super) fn following(leader: BrokerId, epoch: u32) -> PartitionView {
    PartitionView { leader: Some(leader), leader_epoch: LeaderEpoch(epoch), ..view() }
}

pub(super) struct Rig {
    pub(super) replica: Replica,
    pub(super) now: Millis,
    pub(super) lease: Lease,
    /// The next log operation fails for want of room.
    pub(super) no_room: bool,
    requests: u64,
}

impl Rig {
    /// A replica over a log whose directory is saved. A `checkpoint` of 0 stands for none.
    pub(super) fn over(facts: RecoveredLog, checkpoint: u64) -> Self {
        let before = checkpoint.checked_sub(1).and_then(|offset| facts.epochs.epoch_at(offset));
        let epoch = before.map(LeaderEpoch);
        let facts = RecoveredLog { directory_saved: true, ..facts };
        Self::recovered(facts, epoch.map(|epoch| Checkpoint { high_watermark: checkpoint, epoch }))
    }

    pub(super) fn recovered(facts: RecoveredLog, checkpoint: Option<Checkpoint>) -> Self {
        let at = TopicPartition { topic: TopicId::default(), partition: 0 };
        let id = Identity { at, me: ME, broker_epoch: epoch_of(ME), slot: 1 };
        let lease = Lease { valid_from: 0, valid_until: 1 << 40, grace_until: 1 << 41 };
        Self { replica: Replica::new(id, facts, checkpoint), now: 1_000, lease, no_room: false, requests: 0 }
    }

    /// A replica that leads in epoch 1 over an empty log.
    pub(super) fn leader() -> Self {
        let mut rig = Self::over(RecoveredLog::empty(), 0);
        rig.assign(view());
        rig
    }

    /// A log of batches (base, end, epoch), all on disk, with the policy `sync`.
    pub(super) fn log(batches: &[(u64, u64, u32)]) -> RecoveredLog {
        let mut facts = RecoveredLog { saved_policy: Some(FlushPolicy::Sync), ..RecoveredLog::empty() };
        for (base, end, epoch) in batches {
            facts.epochs.assign(*epoch, *base);
            (facts.end, facts.durable_end) = (*end, *end);
        }
        facts.start = batches.first().map_or(0, |(base, ..)| *base);
        facts
    }

    pub(super) fn moment(&self) -> Now {
        Now { at: self.now, lease: self.lease }
    }

    /// Steps the input and the results of all log operations that follow. Returns all effects in order.
    pub(super) fn step(&mut self, input: Input) -> Vec<Effect> {
        let (mut all, mut inputs) = (Vec::new(), vec![input]);
        while let Some(input) = inputs.pop() {
            let mut effects = Vec::new();
            self.replica.step(input, self.moment(), &mut effects);
            for effect in &effects {
                let (start, end) = (self.replica.own.log.start, self.replica.log_end());
                inputs.extend(match effect {
                    Effect::Append { .. } if std::mem::take(&mut self.no_room) => Some(Input::AppendFailed { end }),
                    Effect::Append { .. } => Some(Input::Appended),
                    Effect::Truncate { .. } | Effect::Reset { .. } | Effect::ResetForCopy { .. }
                        if std::mem::take(&mut self.no_room) =>
                    {
                        Some(Input::TruncationFailed)
                    }
                    Effect::Truncate { to, .. } => Some(Input::Truncated { start, end: *to }),
                    Effect::Reset { start, .. } | Effect::ResetForCopy { start, .. } => {
                        Some(Input::Truncated { start: *start, end: *start })
                    }
                    Effect::AdvanceStart { to } => Some(Input::StartAdvanced { start: *to }),
                    _ => None,
                });
            }
            all.extend(effects);
        }
        all
    }

    pub(super) fn assign(&mut self, view: PartitionView) -> Vec<Effect> {
        self.step(Input::Assign(Box::new(view)))
    }

    pub(super) fn wait(&mut self, ms: Millis) -> Vec<Effect> {
        self.now += ms;
        self.step(Input::Tick)
    }

    /// A heartbeat that left after all inputs so far has been answered.
    pub(super) fn renew_lease(&mut self) -> Vec<Effect> {
        let lease = Lease { valid_from: self.now + 1, ..self.lease };
        // The clock stands still, so later inputs must not count as earlier than that heartbeat.
        let before = std::mem::replace(&mut self.lease, lease);
        let effects = self.step(Input::Tick);
        self.lease = before;
        effects
    }

    /// Produces a batch with this many offsets. Requests are numbered from 1.
    pub(super) fn produce(&mut self, acks: Acks, offsets: u32) -> Vec<Effect> {
        let request = self.request(acks, offsets);
        self.step(Input::Produce(request))
    }

    /// The next request, for a batch of no idempotent producer.
    pub(super) fn request(&mut self, acks: Acks, offsets: u32) -> Produce {
        self.requests += 1;
        Produce {
            id: RequestId(self.requests),
            acks,
            deadline: self.now + 10_000,
            leader_epoch: None,
            offsets,
            bytes: 100,
            sequence: None,
            append_time_ms: None,
            objection: None,
            is_by_id: false,
            transaction: None,
        }
    }

    pub(super) fn delete(&mut self, id: u64, before: Option<u64>) -> Vec<Effect> {
        let deadline = self.now + DELETE_MS;
        self.step(Input::DeleteRecords { id: RequestId(id), before, deadline })
    }

    pub(super) fn flushed(&mut self, upto: u64) -> Vec<Effect> {
        self.step(Input::Flushed { generation: self.replica.generation(), upto })
    }

    /// A follower subscribes with a log that ends at `log_end` in `last_epoch`, all on disk.
    pub(super) fn subscribe(
        &mut self,
        id: BrokerId,
        number: u64,
        log_end: u64,
        last_epoch: Option<u32>,
    ) -> Vec<Effect> {
        let last_epoch = last_epoch.map(LeaderEpoch);
        self.step(Input::Subscribe(FollowerLog { last_epoch, ..self.ack(id, number, log_end, log_end) }))
    }

    pub(super) fn ack(&self, id: BrokerId, number: u64, log_end: u64, durable_end: u64) -> FollowerLog {
        let leader_epoch = self.leader_epoch();
        FollowerLog {
            follower: id,
            broker_epoch: epoch_of(id),
            subscription: SubscriptionId(number),
            leader_epoch,
            log_start: self.replica.own.log.start.min(log_end),
            log_end,
            durable_end,
            last_epoch: None,
            saved_policy: FlushPolicy::Sync,
            forgotten: 0,
            basis: None,
            ping: 0,
        }
    }

    /// The follower reports that it has everything up to here on disk.
    pub(super) fn acked(&mut self, id: BrokerId, number: u64, upto: u64) -> Vec<Effect> {
        self.step(Input::Ack(self.ack(id, number, upto, upto)))
    }

    fn leader_epoch(&self) -> LeaderEpoch {
        self.replica.wire_state().leader_epoch
    }

    /// The leader pushes batches (base, end, epoch) and its high watermark.
    pub(super) fn push(&mut self, subscription: SubscriptionId, batches: &[(u64, u64, u32)], hw: u64) -> Vec<Effect> {
        self.push_spans(subscription, spans(batches), hw)
    }

    /// The leader pushes what it has from this offset on.
    pub(super) fn push_from(
        &mut self,
        subscription: SubscriptionId,
        from: u64,
        batches: &[(u64, u64, u32)],
    ) -> Vec<Effect> {
        let (leader_epoch, batches) = (self.leader_epoch(), spans(batches));
        let push = Pushed {
            subscription,
            leader_epoch,
            from,
            batches,
            high_watermark: None,
            log_start: 0,
            notes: Default::default(),
        };
        self.step(Input::Pushed(push))
    }

    pub(super) fn push_spans(&mut self, subscription: SubscriptionId, batches: Vec<BatchSpan>, hw: u64) -> Vec<Effect> {
        let (leader_epoch, from, high_watermark) = (self.leader_epoch(), self.replica.log_end(), Some(hw));
        self.step(Input::Pushed(Pushed {
            subscription,
            leader_epoch,
            from,
            batches,
            high_watermark,
            log_start: 0,
            notes: Default::default(),
        }))
    }
}

/// Batches as (base, end, epoch).
fn spans(batches: &[(u64, u64, u32)]) -> Vec<BatchSpan> {
    let span =
        |&(base, end, epoch): &_| BatchSpan { base, end, epoch: LeaderEpoch(epoch), sequence: None, transaction: None };
    batches.iter().map(span).collect()
}

/// Leads over an empty log with both followers subscribed.
pub(super) fn three() -> Rig {
    let mut rig = Rig::leader();
    rig.subscribe(TWO, 1, 0, None);
    rig.subscribe(THREE, 1, 0, None);
    rig
}

/// The subscription among these effects.
pub(super) fn subscribed(effects: &[Effect]) -> Option<FollowerLog> {
    effects.iter().find_map(|e| match e {
        Effect::ToLeader { message: ToLeader::Subscribe(s), .. } => Some(*s),
        _ => None,
    })
}

/// The last acknowledgement among these effects.
pub(super) fn acknowledged(effects: &[Effect]) -> Option<FollowerLog> {
    effects.iter().rev().find_map(|e| match e {
        Effect::ToLeader { message: ToLeader::Ack(ack), .. } => Some(*ack),
        _ => None,
    })
}

/// Produce requests that succeeded, with their base offsets.
pub(super) fn written(effects: &[Effect]) -> Vec<(u64, u64)> {
    let one = |e: &Effect| match e {
        Effect::Reply { id, outcome: ProduceOutcome::Written { base, .. } } => Some((id.0, *base)),
        _ => None,
    };
    effects.iter().filter_map(one).collect()
}

/// Answers to requests to delete records.
pub(super) fn deleted(effects: &[Effect]) -> Vec<(u64, Result<u64, ErrorCode>)> {
    let one = |e: &Effect| match e {
        Effect::DeleteReply { id, outcome } => Some((id.0, *outcome)),
        _ => None,
    };
    effects.iter().filter_map(one).collect()
}

/// Produce requests that were refused, with the codes.
pub(super) fn refused(effects: &[Effect]) -> Vec<(u64, ErrorCode)> {
    let one = |e: &Effect| match e {
        Effect::Reply { id, outcome: ProduceOutcome::Refused(code) } => Some((id.0, *code)),
        _ => None,
    };
    effects.iter().filter_map(one).collect()
}

/// The number of an attempt to change the ISR, and the proposed members.
pub(super) fn proposed(effects: &[Effect]) -> Option<(u64, Vec<BrokerId>)> {
    effects.iter().find_map(|e| match e {
        Effect::AlterPartition { attempt, new_isr, .. } => {
            Some((*attempt, new_isr.iter().map(|(id, _)| *id).collect()))
        }
        _ => None,
    })
}

/// The answer to a follower's subscription.
pub(super) fn answered(effects: &[Effect]) -> Option<ToFollower> {
    effects.iter().find_map(|e| match e {
        Effect::ToFollower { message, .. } => Some(*message),
        _ => None,
    })
}

/// Whether a produced batch was appended.
pub(super) fn appended(effects: &[Effect]) -> bool {
    effects.iter().any(|e| matches!(e, Effect::Append { produced: true, .. }))
}
