//! A follower's end of a replication stream: the subscriptions, acknowledgements and credit that it sends to the leader.

use protocol::ids::{BrokerId, Millis, TopicPartition};
use protocol::rpc::pb::replication::v1::{self as wire, follower_message};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::timeout;

use super::memory::ReplicationMemory;
use super::outbox::{MergedAcks, Outbox};
use super::wire as convert;
use crate::limits::REPLICA_STALL_MS;
use broker_replica::input::{FollowerLog, SubscriptionId};

/// The sending half of an open stream to a leader.
#[derive(Debug, Default)]
pub struct LeaderStream {
    pub outbox: Arc<Outbox<MergedAcks>>,
    progress: Notify,
}

impl LeaderStream {
    pub fn send(&self, message: follower_message::Message) {
        self.outbox.push(wire::FollowerMessage { message: Some(message) });
    }

    pub fn subscribe(&self, at: TopicPartition, subscribe: &FollowerLog) {
        self.send(follower_message::Message::Subscribe(convert::subscribe_message(at, subscribe)));
    }

    pub(crate) fn unsubscribe(&self, subscription: SubscriptionId) {
        self.send(follower_message::Message::Unsubscribe(wire::Unsubscribe { subscription: subscription.0 }));
    }

    /// Acknowledges records. A newer acknowledgement replaces one that was not sent yet.
    pub(crate) fn ack(&self, ack: &FollowerLog) {
        self.outbox.merge(|merged| merged.ack(convert::ack_message(ack)));
    }

    /// Sets memory aside, tells the leader, and holds it until it is dropped or the stream stalls.
    pub(crate) async fn reserve(self: Arc<Self>, memory: Arc<ReplicationMemory>, leader: BrokerId, bytes: usize) {
        let _share = memory.receiving.reserve(leader, bytes).await;
        self.send(follower_message::Message::Acks(wire::Acks { is_reserved: true, ..wire::Acks::default() }));
        while timeout(Duration::from_millis(REPLICA_STALL_MS), self.progress.notified()).await.is_ok() {}
        tracing::warn!(%leader, bytes, "a stalled replication stream loses its share of memory");
    }

    /// More has come of a large push that began so many ms ago.
    pub(crate) fn arriving(&self, ms: Millis) {
        self.progress.notify_one();
        self.outbox.merge(|merged| merged.arriving(ms));
    }

    pub(crate) fn credit(&self, bytes: usize) {
        self.progress.notify_one();
        self.outbox.merge(|merged| merged.credit(bytes as u64));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_sends_nothing_loses_its_share() {
        let (memory, began) = (Arc::new(ReplicationMemory::default()), Instant::now());
        tokio::spawn(Arc::new(LeaderStream::default()).reserve(memory.clone(), BrokerId(2), 1 << 30));
        tokio::task::yield_now().await;
        let _share = memory.receiving.reserve(BrokerId(3), 1).await;
        assert_eq!(began.elapsed().as_secs(), REPLICA_STALL_MS / 1_000);
    }
}
