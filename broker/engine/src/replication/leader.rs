//! A leader's end of a replication stream: the follower's identity, and the credit that it has granted. The rest of a
//! stream is read only if its first message matches this cluster, this broker and a registration in the image.

use parking_lot::Mutex;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerEpoch, BrokerId, Millis};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::convert::{broker_id, check_cluster};
use protocol::rpc::pb::replication::v1::{self as wire, leader_message};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use transport::limits::PRODUCE_MESSAGE_BYTES_MAX;

use super::catch_up::Window;
use super::outbox::{MergedAdvances, Outbox};
use super::wire as convert;
use crate::limits;
use crate::partition::io::PushedBatches;
use broker_replica::input::{SubscriptionId, ToFollower};

#[derive(Debug)]
pub struct FollowerStream {
    /// Unique in this process.
    pub id: u64,
    pub broker: BrokerId,
    pub broker_epoch: BrokerEpoch,
    pub outbox: Arc<Outbox<MergedAdvances>>,
    /// Whether the follower keeps an account of its memory. Releases up to 0.3 do not.
    pub has_account: bool,
    pub(crate) window: Arc<Window>,
    credit: AtomicI64,
    /// All credit that was ever used.
    spent: AtomicU64,
    /// Subscriptions that shards have ended and the reader has not removed yet. Bounded by the open ones.
    ended: Mutex<Vec<SubscriptionId>>,
}

impl FollowerStream {
    /// A stream whose follower grants this many bytes of credit to begin with.
    pub fn new(id: u64, broker: BrokerId, broker_epoch: BrokerEpoch, credit: u64) -> Self {
        let credit = i64::try_from(credit.min(limits::CREDIT_BYTES_MAX)).unwrap_or(0);
        Self {
            id,
            broker,
            broker_epoch,
            outbox: Arc::default(),
            has_account: false,
            window: Arc::default(),
            credit: AtomicI64::new(credit),
            spent: AtomicU64::new(0),
            ended: Mutex::default(),
        }
    }

    pub fn ended(&self, subscription: SubscriptionId) {
        self.ended.lock().push(subscription);
    }

    pub(crate) fn take_ended(&self) -> Vec<SubscriptionId> {
        std::mem::take(&mut *self.ended.lock())
    }

    /// Whether another push may be sent. It may be larger than the credit that is left.
    pub(crate) fn has_credit(&self) -> bool {
        self.credit.load(Ordering::Relaxed) > 0
    }

    /// Sends batches. Their positions supersede any position update that is still waiting.
    pub fn push(&self, to: SubscriptionId, push: &PushedBatches) {
        self.spend(push.batches.len());
        self.outbox.push_over(convert::push_message(to, push), |merged| merged.overtaken(to.0));
    }

    fn spend(&self, bytes: usize) {
        self.credit.fetch_sub(i64::try_from(bytes).unwrap_or(i64::MAX), Ordering::Relaxed);
        self.spent.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Charges the last push to the window, until its credit comes back.
    pub(crate) fn charge(&self, bytes: usize) {
        self.window.sent(bytes, self.spent.load(Ordering::Relaxed));
    }

    /// Asks the follower to set so much memory aside. False: it cannot.
    pub(super) fn reserve(&self, bytes: usize) -> bool {
        if self.has_account {
            self.outbox.push(leader_message::Message::Reserve(wire::Reserve { bytes: bytes as u64 }).into());
        }
        self.has_account
    }

    /// Keeps the follower from taking the stream for stalled.
    pub(super) fn keep_reserved(&self) {
        if self.has_account {
            self.outbox.push(leader_message::Message::Charge(wire::Charge { bytes: 0 }).into());
        }
    }

    fn push_deleted(&self, to: SubscriptionId, push: &PushedBatches) {
        self.push(to, push);
        let bytes = push.deleted.listed() * limits::DELETED_BATCH_BYTES;
        if self.has_account && bytes > 0 {
            self.spend(bytes);
            self.outbox.push(leader_message::Message::Charge(wire::Charge { bytes: bytes as u64 }).into());
            self.charge(bytes);
        }
    }

    /// Queues a position update without batches. It is dropped if a push overtakes it. A list of deleted batches goes at once.
    pub fn advance(&self, to: SubscriptionId, push: &PushedBatches, now: Millis) {
        if !push.deleted.is_empty() {
            return self.push_deleted(to, push);
        }
        self.outbox.merge(|merged| merged.advance(convert::advance_message(to, push), now));
    }

    pub fn answer(&self, to: SubscriptionId, answer: ToFollower) {
        self.outbox.push(convert::handshake_message(to, answer).into());
    }

    pub fn welcome(&self, leader: BrokerId, epoch: BrokerEpoch) {
        let welcome = wire::Welcome { broker_id: leader.0, broker_epoch: epoch.0 };
        self.outbox.push(leader_message::Message::Welcome(welcome).into());
    }

    /// Adds credit that the follower has returned. True if credit was exhausted, so partitions may be waiting for it.
    pub(crate) fn give_back(&self, bytes: u64) -> bool {
        self.window.returned(bytes);
        // The cap must allow for the largest batch, pushed when hardly any credit was left. Credit cut off here is lost
        // for good.
        let outstanding_max = limits::CREDIT_BYTES_MAX + PRODUCE_MESSAGE_BYTES_MAX as u64;
        let bytes = i64::try_from(bytes.min(outstanding_max)).unwrap_or(0);
        bytes > 0 && self.credit.fetch_add(bytes, Ordering::Relaxed) <= 0
    }
}

/// Checks a follower's first message. Fails if it is from another cluster or incarnation, is meant for another broker,
/// or names a registration that the image does not have (yet).
pub fn check_hello(
    hello: &wire::Hello,
    me: BrokerId,
    image: &MetadataImage,
) -> Result<(BrokerId, BrokerEpoch), ApiError> {
    check_cluster(hello.cluster.as_ref(), image.cluster.cluster_id, image.cluster.incarnation)?;
    if hello.leader_id != me.0 {
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "leader_id", hello.leader_id, me));
    }
    let (broker, epoch) = (broker_id("broker_id", hello.broker_id)?, BrokerEpoch(hello.broker_epoch));
    match image.brokers.get(broker) {
        Some(known) if known.epoch == epoch => Ok((broker, epoch)),
        Some(known) => Err(ApiError::bad(ErrorCode::UnknownFollower, "broker_epoch", epoch, known.epoch)),
        None => Err(ApiError::bad(ErrorCode::UnknownFollower, "broker_id", broker, "a registered broker")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_replica::input::PushNotes;
    use broker_replica::producers::deleted::TransactionalProducer;
    use broker_replica::producers::{Sequence, StoredBatch};
    use broker_replica::transactions::{Marker, StoredMarker};
    use futures_util::StreamExt;
    use log::{Basis, HeaderTimes};
    use protocol::batch::Parts;
    use protocol::batch::limits::MAX_BATCH_BYTES_CEILING;
    use protocol::ids::LeaderEpoch;

    #[tokio::test]
    async fn deleted_batches_arrive_whole_and_before_the_answer() {
        let sequence =
            Sequence { producer: 7, epoch: 1, first: 2, last: 3, max_timestamp: 4, is_append_time: true, checksum: 8 };
        let marker = Marker { producer: 7, epoch: 2, coordinator_epoch: 6, commit: true };
        let last = Some(StoredMarker { marker, base: 3, end: 4 });
        let push = PushedBatches {
            leader_epoch: LeaderEpoch(1),
            base: 9,
            high_watermark: None,
            log_start: 0,
            batches: Parts::default(),
            notes: PushNotes {
                basis: Basis { end: 9, epoch: 1, edition: 2, salvaged_in: 2 },
                times: HeaderTimes::Doubtful,
            },
            deleted: broker_replica::input::Deleted {
                batches: vec![StoredBatch { sequence, base: 5, end: 7 }],
                epochs: vec![log::EpochStart { epoch: 1, start: 4 }],
                transactions: vec![TransactionalProducer { producer: 7, epoch: 1, open: Some(5), last }],
            },
        };
        let stream = FollowerStream::new(7, BrokerId(2), BrokerEpoch(1), 0);
        stream.advance(SubscriptionId(1), &push, 0);
        stream.answer(SubscriptionId(1), ToFollower::BeginAt { leader_epoch: LeaderEpoch(1), log_start: 9 });
        let first = Box::pin(stream.outbox.messages()).next().await.and_then(convert::from_leader);
        assert!(matches!(&first, Some((_, convert::Said::Push(arrived))) if *arrived == push), "{first:?}");
    }

    #[test]
    fn all_credit_for_the_largest_batch_comes_back() {
        let stream = FollowerStream::new(7, BrokerId(2), BrokerEpoch(1), limits::CREDIT_BYTES);
        stream.credit.fetch_sub(MAX_BATCH_BYTES_CEILING as i64, Ordering::Relaxed);
        assert!(stream.give_back(MAX_BATCH_BYTES_CEILING as u64));
        assert_eq!(stream.credit.load(Ordering::Relaxed), limits::CREDIT_BYTES as i64);
    }
}
