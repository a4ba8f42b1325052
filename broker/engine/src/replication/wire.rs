//! Converts between the messages of replication streams and the replica's types. Whatever a replica assumes about a
//! peer's input is validated here.

use bytes::Bytes;
use log::{Basis, EpochStart, HeaderTimes};
use protocol::batch::{self, Header, Origin, Parts};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerEpoch, BrokerId, LeaderEpoch, TopicPartition};
use protocol::metadata::configs::FlushPolicy;
use protocol::rpc::convert::{known_or_minus_one, topic_id_bytes};
use protocol::rpc::pb::replication::v1::{self as wire, leader_message::Message};
use std::collections::VecDeque;
use transport::bulk::SplitLeaderMessage;

use crate::partition::io::PushedBatches;
use crate::partition::markers;
use broker_replica::input::{BatchSpan, Deleted, FollowerLog, Input, PushNotes, Pushed, SubscriptionId, ToFollower};
use broker_replica::limits::{OPEN_TRANSACTIONS_MAX, PRODUCER_BATCHES, PRODUCERS_MAX, TRANSACTIONAL_PRODUCERS_MAX};
use broker_replica::producers::deleted::TransactionalProducer;
use broker_replica::producers::{Sequence, StoredBatch};
use broker_replica::transactions::{Marker, StoredMarker};

/// A follower's half of the handshake, from the broker and registration that its stream named.
pub fn subscribe(message: &wire::Subscribe, follower: BrokerId, broker_epoch: BrokerEpoch) -> FollowerLog {
    FollowerLog {
        follower,
        broker_epoch,
        subscription: SubscriptionId(message.subscription),
        leader_epoch: LeaderEpoch(message.leader_epoch),
        log_start: message.log_start,
        log_end: message.log_end,
        durable_end: message.durable_end,
        last_epoch: u32::try_from(message.last_epoch).ok().map(LeaderEpoch),
        saved_policy: FlushPolicy::from_wire(message.noted_policy),
        forgotten: message.forgotten,
        basis: message.basis.map(basis),
        ping: 0,
    }
}

pub(super) fn subscribe_message(at: TopicPartition, subscribe: &FollowerLog) -> wire::Subscribe {
    wire::Subscribe {
        subscription: subscribe.subscription.0,
        topic_id: topic_id_bytes(at.topic),
        partition: at.partition,
        leader_epoch: subscribe.leader_epoch.0,
        log_end: subscribe.log_end,
        durable_end: subscribe.durable_end,
        log_start: subscribe.log_start,
        last_epoch: epoch_or_minus_one(subscribe.last_epoch),
        noted_policy: subscribe.saved_policy.to_wire(),
        broker_epoch: subscribe.broker_epoch.0,
        forgotten: subscribe.forgotten,
        basis: subscribe.basis.map(basis_message),
    }
}

fn basis(wire::Basis { end, epoch, edition, salvaged_in }: wire::Basis) -> Basis {
    Basis { end, epoch, edition, salvaged_in }
}

fn basis_message(Basis { end, epoch, edition, salvaged_in }: Basis) -> wire::Basis {
    wire::Basis { end, epoch, edition, salvaged_in }
}

/// None: no log can have such a batch.
fn deleted_batch(message: &wire::DeletedBatch) -> Option<StoredBatch> {
    let sequence = Sequence {
        producer: message.producer_id,
        epoch: message.producer_epoch.try_into().ok()?,
        first: message.first_sequence,
        last: message.last_sequence,
        max_timestamp: message.max_timestamp,
        is_append_time: message.is_append_time,
        checksum: message.checksum,
    };
    let (base, end) = (message.base_offset, message.end_offset);
    (base < end).then_some(StoredBatch { sequence, base, end })
}

fn deleted_message(batch: &StoredBatch) -> wire::DeletedBatch {
    wire::DeletedBatch {
        producer_id: batch.sequence.producer,
        producer_epoch: batch.sequence.epoch.into(),
        first_sequence: batch.sequence.first,
        last_sequence: batch.sequence.last,
        max_timestamp: batch.sequence.max_timestamp,
        is_append_time: batch.sequence.is_append_time,
        checksum: batch.sequence.checksum,
        base_offset: batch.base,
        end_offset: batch.end,
    }
}

/// None: no log can have such a producer.
fn transactional_producer(message: &wire::TransactionalProducer) -> Option<TransactionalProducer> {
    let producer = message.producer_id;
    let last = match &message.last_marker {
        Some(last) if last.base_offset >= last.end_offset => return None,
        Some(last) => {
            let epoch = last.producer_epoch.try_into().ok()?;
            let marker = Marker { producer, epoch, coordinator_epoch: last.coordinator_epoch, commit: last.commit };
            Some(StoredMarker { marker, base: last.base_offset, end: last.end_offset })
        }
        None => None,
    };
    let epoch = message.producer_epoch.try_into().ok()?;
    Some(TransactionalProducer { producer, epoch, open: message.open_from, last })
}

fn transactional_producer_message(known: &TransactionalProducer) -> wire::TransactionalProducer {
    wire::TransactionalProducer {
        producer_id: known.producer,
        producer_epoch: known.epoch.into(),
        open_from: known.open,
        last_marker: known.last.map(|StoredMarker { marker, base, end }| wire::DeletedMarker {
            producer_epoch: marker.epoch.into(),
            coordinator_epoch: marker.coordinator_epoch,
            commit: marker.commit,
            base_offset: base,
            end_offset: end,
        }),
    }
}

/// A follower's acknowledgement, from the broker and registration that its stream named.
pub fn ack(ack: &wire::Ack, follower: BrokerId, broker_epoch: BrokerEpoch) -> FollowerLog {
    FollowerLog {
        follower,
        broker_epoch,
        subscription: SubscriptionId(ack.subscription),
        leader_epoch: LeaderEpoch(ack.leader_epoch),
        log_start: ack.log_start,
        log_end: ack.log_end,
        durable_end: ack.durable_end,
        last_epoch: None,
        saved_policy: FlushPolicy::from_wire(ack.noted_policy),
        forgotten: 0,
        basis: None,
        ping: ack.ping,
    }
}

pub(super) fn ack_message(ack: &FollowerLog) -> wire::Ack {
    wire::Ack {
        subscription: ack.subscription.0,
        leader_epoch: ack.leader_epoch.0,
        log_end: ack.log_end,
        durable_end: ack.durable_end,
        noted_policy: ack.saved_policy.to_wire(),
        ping: ack.ping,
        log_start: ack.log_start,
    }
}

fn epoch_or_minus_one(epoch: Option<LeaderEpoch>) -> i64 {
    epoch.map_or(-1, |epoch| i64::from(epoch.0))
}

/// A leader's answer to a handshake, or its ping.
pub(super) fn handshake_message(subscription: SubscriptionId, answer: ToFollower) -> Message {
    let subscription = subscription.0;
    match answer {
        ToFollower::Started { leader_epoch, from, high_watermark, log_start } => Message::Started(wire::Started {
            subscription,
            leader_epoch: leader_epoch.0,
            from_offset: from,
            high_watermark: known_or_minus_one(high_watermark),
            log_start,
        }),
        ToFollower::Diverged { leader_epoch, epoch, end } => Message::Diverged(wire::Diverged {
            subscription,
            leader_epoch: leader_epoch.0,
            epoch: epoch_or_minus_one(epoch),
            end_offset: end,
        }),
        ToFollower::BeginAt { leader_epoch, log_start } => {
            Message::BeginAt(wire::BeginAt { subscription, leader_epoch: leader_epoch.0, log_start })
        }
        ToFollower::CopyAnew { leader_epoch, log_start, forgotten, sets_aside } => {
            let leader_epoch = leader_epoch.0;
            Message::CopyAnew(wire::CopyAnew { subscription, leader_epoch, log_start, forgotten, sets_aside })
        }
        ToFollower::Ping { leader_epoch, number } => Message::Advance(wire::Advance {
            subscription,
            leader_epoch: leader_epoch.0,
            high_watermark: -1,
            log_start: 0,
            ping: number,
        }),
        ToFollower::Refused(code) => {
            let error = ApiError::new(code, "subscription");
            Message::Refused(wire::Refused { subscription, error: Some(error.into()) })
        }
    }
}

/// The positions of a push without batches.
pub(super) fn advance_message(subscription: SubscriptionId, push: &PushedBatches) -> wire::Advance {
    wire::Advance {
        subscription: subscription.0,
        leader_epoch: push.leader_epoch.0,
        high_watermark: known_or_minus_one(push.high_watermark),
        log_start: push.log_start,
        ping: 0,
    }
}

/// A push; its batches are not copied.
pub(super) fn push_message(subscription: SubscriptionId, push: &PushedBatches) -> SplitLeaderMessage {
    let [batches, rest] = push.batches.parts().map(Bytes::clone);
    let push = wire::Push {
        subscription: subscription.0,
        leader_epoch: push.leader_epoch.0,
        base_offset: push.base,
        high_watermark: known_or_minus_one(push.high_watermark),
        log_start: push.log_start,
        basis: (push.notes.basis != Basis::default()).then(|| basis_message(push.notes.basis)),
        header_times: match push.notes.times {
            HeaderTimes::Unchecked => 0,
            HeaderTimes::Right => 1,
            HeaderTimes::Doubtful => 2,
        },
        deleted: push.deleted.batches.iter().map(deleted_message).collect(),
        deleted_epochs: push
            .deleted
            .epochs
            .iter()
            .map(|it| wire::EpochStart { epoch: it.epoch, start_offset: it.start })
            .collect(),
        deleted_transactions: push.deleted.transactions.iter().map(transactional_producer_message).collect(),
        batches,
    };
    SplitLeaderMessage { message: Message::Push(push), rest }
}

/// What a leader says about a subscription.
#[derive(Debug)]
pub enum Said {
    /// An input without batches.
    Input(Input),
    /// Batches that are not checked yet: see [`pushed`].
    Push(PushedBatches),
}

/// Reads a leader's message. None: it concerns no subscription.
pub fn from_leader(says: SplitLeaderMessage) -> Option<(SubscriptionId, Said)> {
    let SplitLeaderMessage { message, rest } = says;
    let (subscription, answer) = match message {
        Message::Welcome(_) | Message::Reserve(_) | Message::Charge(_) => return None,
        Message::Push(m) => return Some((SubscriptionId(m.subscription), Said::Push(push(m, rest)))),
        Message::Advance(m) if m.ping > 0 => {
            (m.subscription, ToFollower::Ping { leader_epoch: LeaderEpoch(m.leader_epoch), number: m.ping })
        }
        Message::Advance(m) => {
            let (subscription, leader_epoch) = (SubscriptionId(m.subscription), LeaderEpoch(m.leader_epoch));
            let (high_watermark, log_start) = (u64::try_from(m.high_watermark).ok(), m.log_start);
            let advance = Input::Advance { subscription, leader_epoch, high_watermark, log_start };
            return Some((subscription, Said::Input(advance)));
        }
        Message::Started(m) => {
            let (leader_epoch, from) = (LeaderEpoch(m.leader_epoch), m.from_offset);
            let (high_watermark, log_start) = (u64::try_from(m.high_watermark).ok(), m.log_start);
            (m.subscription, ToFollower::Started { leader_epoch, from, high_watermark, log_start })
        }
        Message::Diverged(m) => {
            let (leader_epoch, epoch) = (LeaderEpoch(m.leader_epoch), u32::try_from(m.epoch).ok().map(LeaderEpoch));
            (m.subscription, ToFollower::Diverged { leader_epoch, epoch, end: m.end_offset })
        }
        Message::BeginAt(m) => {
            let leader_epoch = LeaderEpoch(m.leader_epoch);
            (m.subscription, ToFollower::BeginAt { leader_epoch, log_start: m.log_start })
        }
        Message::CopyAnew(m) => {
            let (leader_epoch, log_start) = (LeaderEpoch(m.leader_epoch), m.log_start);
            let (forgotten, sets_aside) = (m.forgotten, m.sets_aside);
            (m.subscription, ToFollower::CopyAnew { leader_epoch, log_start, forgotten, sets_aside })
        }
        Message::Refused(m) => {
            let code = m.error.map_or(ErrorCode::Internal, |error| ErrorCode::from_wire(error.code));
            (m.subscription, ToFollower::Refused(code))
        }
    };
    let subscription = SubscriptionId(subscription);
    Some((subscription, Said::Input(Input::Answered { subscription, answer })))
}

fn push(message: wire::Push, rest: Bytes) -> PushedBatches {
    let times = match message.header_times {
        1 => HeaderTimes::Right,
        2 => HeaderTimes::Doubtful,
        _ => HeaderTimes::Unchecked,
    };
    PushedBatches {
        leader_epoch: LeaderEpoch(message.leader_epoch),
        base: message.base_offset,
        high_watermark: u64::try_from(message.high_watermark).ok(),
        log_start: message.log_start,
        batches: Parts::new(message.batches, rest),
        notes: PushNotes { basis: message.basis.map(basis).unwrap_or_default(), times },
        deleted: Deleted {
            batches: message.deleted.iter().filter_map(deleted_batch).take(PRODUCERS_MAX * PRODUCER_BATCHES).collect(),
            epochs: message
                .deleted_epochs
                .iter()
                .map(|it| EpochStart { epoch: it.epoch, start: it.start_offset })
                .collect(),
            transactions: message
                .deleted_transactions
                .iter()
                .filter_map(transactional_producer)
                .take(TRANSACTIONAL_PRODUCERS_MAX + OPEN_TRANSACTIONS_MAX)
                .collect(),
        },
    }
}

/// Turns a push into an input and its batches, each of which is checked. None: one of them is damaged.
pub fn pushed(subscription: SubscriptionId, push: PushedBatches) -> Option<(Input, VecDeque<Parts>)> {
    let PushedBatches { leader_epoch, base: from, high_watermark, log_start, batches, notes, deleted } = push;
    if !deleted.is_empty() {
        return batches.is_empty().then(|| (Input::Deleted { subscription, deleted }, VecDeque::new()));
    }
    if batches.is_empty() {
        return Some((Input::Advance { subscription, leader_epoch, high_watermark, log_start }, VecDeque::new()));
    }
    let (batches, payload) = checked(&batches)?;
    let pushed = Pushed { subscription, leader_epoch, from, batches, high_watermark, log_start, notes };
    Some((Input::Pushed(pushed), payload))
}

/// Splits a push into batches, each checked.
fn checked(batches: &Parts) -> Option<(Vec<BatchSpan>, VecDeque<Parts>)> {
    let limits = batch::Limits::with_max_batch_bytes(batch::limits::MAX_BATCH_BYTES_CEILING);
    let (mut spans, mut payload) = (Vec::new(), VecDeque::new());
    let [head, rest] = batches.parts();
    let is_one = !rest.is_empty() && Header::parse(head).ok()?.total_len() == batches.len();
    let all: Vec<Parts> = match is_one {
        true => vec![batches.clone()],
        false => batch::batches(&batches.clone().into_whole())
            .map(|one| one.map(Parts::from))
            .collect::<Result<_, _>>()
            .ok()?,
    };
    for one in all {
        let info = batch::check_parts(one.parts().map(|part| &part[..]), &limits, Origin::Cluster).ok()?;
        let epoch = LeaderEpoch(info.header.leader_epoch?);
        let (base, end, sequence) = (info.header.base_offset, info.header.next_offset(), Sequence::of(&info.header));
        let control = if info.header.attributes.is_control() { one.clone().into_whole() } else { Bytes::new() };
        let transaction = markers::step_of(&info.header, &control);
        spans.push(BatchSpan { base, end, epoch, sequence, transaction });
        payload.push_back(one);
    }
    Some((spans, payload))
}
