//! The leaders that this shard follows: one stream to each, with its subscriptions.
//!
//! Invariant: when a stream ends every subscription that was sent on it is reported as lost, once. Subscriptions that
//! were not sent yet wait for the next stream.

use protocol::ids::{BrokerId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

use crate::replication::follower::LeaderStream;
use broker_replica::effect::ToLeader;
use broker_replica::input::{FollowerLog, SubscriptionId};

#[derive(Debug, Default)]
struct Leader {
    stop: CancellationToken,
    stream: Option<Arc<LeaderStream>>,
    open: BTreeMap<SubscriptionId, (TopicPartition, Waiting)>,
}

/// A subscription that was not sent yet.
type Waiting = Option<Box<FollowerLog>>;

#[derive(Debug, Default)]
pub(super) struct Leaders {
    leaders: BTreeMap<BrokerId, Leader>,
    /// Brokers to which no task connects yet.
    wanted: BTreeSet<BrokerId>,
}

impl Leaders {
    /// Leaders that need a task that connects to them, with the token that stops it.
    pub(super) fn to_dial(&mut self) -> Vec<(BrokerId, CancellationToken)> {
        let wanted = std::mem::take(&mut self.wanted);
        wanted.into_iter().filter_map(|id| Some((id, self.leaders.get(&id)?.stop.clone()))).collect()
    }

    /// Ends streams without subscriptions.
    pub(super) fn drop_idle(&mut self) {
        self.leaders.retain(|_, leader| {
            let idle = leader.open.is_empty();
            if idle {
                leader.stop.cancel();
            }
            !idle
        });
    }

    pub(super) fn send(&mut self, at: TopicPartition, leader: BrokerId, message: ToLeader) {
        match message {
            ToLeader::Subscribe(subscribe) => self.subscribe(at, leader, subscribe),
            ToLeader::Unsubscribe(subscription) => self.unsubscribe(leader, subscription),
            ToLeader::Ack(ack) => self.ack(leader, &ack),
        }
    }

    fn subscribe(&mut self, at: TopicPartition, leader: BrokerId, subscribe: FollowerLog) {
        let wanted = &mut self.wanted;
        let entry = self.leaders.entry(leader).or_insert_with(|| {
            wanted.insert(leader);
            Leader::default()
        });
        if let Some(stream) = &entry.stream {
            stream.subscribe(at, &subscribe);
        }
        let waiting = entry.stream.is_none().then(|| Box::new(subscribe));
        entry.open.insert(subscribe.subscription, (at, waiting));
    }

    pub(super) fn unsubscribe(&mut self, leader: BrokerId, subscription: SubscriptionId) {
        let Some(entry) = self.leaders.get_mut(&leader) else { return };
        if let (Some((_, None)), Some(stream)) = (entry.open.remove(&subscription), &entry.stream) {
            stream.unsubscribe(subscription);
        }
    }

    fn ack(&mut self, leader: BrokerId, ack: &FollowerLog) {
        let Some(entry) = self.leaders.get(&leader) else { return };
        let Some(stream) = entry.stream.as_ref().filter(|_| entry.open.contains_key(&ack.subscription)) else { return };
        stream.ack(ack);
    }

    /// A stream is open: sends the subscriptions that waited for it.
    pub(super) fn up(&mut self, leader: BrokerId, stream: Arc<LeaderStream>) {
        let Some(entry) = self.leaders.get_mut(&leader) else { return stream.outbox.close() };
        for (at, waiting) in entry.open.values_mut() {
            if let Some(subscribe) = waiting.take() {
                stream.subscribe(*at, &subscribe);
            }
        }
        entry.stream = Some(stream);
    }

    /// A stream ended. Returns the subscriptions that were lost with it: none if another one has replaced it.
    pub(super) fn down(
        &mut self,
        leader: BrokerId,
        stream: &Arc<LeaderStream>,
    ) -> Vec<(TopicPartition, SubscriptionId)> {
        let Some(entry) = self.leaders.get_mut(&leader) else { return Vec::new() };
        if !entry.stream.as_ref().is_some_and(|now| Arc::ptr_eq(now, stream)) {
            return Vec::new();
        }
        entry.stream = None;
        let sent = entry.open.iter().filter(|(_, (_, waiting))| waiting.is_none());
        let lost = sent.map(|(subscription, (at, _))| (*at, *subscription)).collect();
        entry.open.retain(|_, (_, waiting)| waiting.is_some());
        lost
    }

    /// The leader has ended this subscription with its answer to the handshake.
    pub(super) fn ended(&mut self, leader: BrokerId, subscription: SubscriptionId) {
        if let Some(entry) = self.leaders.get_mut(&leader) {
            entry.open.remove(&subscription);
        }
    }

    /// The partition of a subscription; None: it has ended.
    pub(super) fn subscriber(&self, leader: BrokerId, subscription: SubscriptionId) -> Option<TopicPartition> {
        self.leaders.get(&leader)?.open.get(&subscription).map(|(at, _)| *at)
    }

    /// Pushed bytes were received: the leader may send as many more.
    pub(super) fn credit(&self, leader: BrokerId, bytes: usize) {
        if let Some(stream) = self.leaders.get(&leader).and_then(|l| l.stream.as_ref()) {
            stream.credit(bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::at;
    use broker_replica::testing::follower_log;

    #[test]
    fn a_lost_stream_loses_only_the_subscriptions_sent_on_it() {
        let mut leaders = Leaders::default();
        let leader = BrokerId(2);
        leaders.send(at(0), leader, ToLeader::Subscribe(follower_log(1)));
        leaders.send(at(1), leader, ToLeader::Subscribe(follower_log(2)));
        assert_eq!(leaders.to_dial().len(), 1, "one stream for both");
        let (former, stream) = (Arc::default(), Arc::default());
        leaders.up(leader, Arc::clone(&stream));
        assert!(leaders.down(leader, &former).is_empty(), "the end of another stream");
        leaders.send(at(2), leader, ToLeader::Subscribe(follower_log(3)));
        assert_eq!(leaders.down(leader, &stream).len(), 3);
        leaders.send(at(2), leader, ToLeader::Subscribe(follower_log(4)));
        assert!(leaders.down(leader, &stream).is_empty(), "the stream was down already");
        assert_eq!(leaders.subscriber(leader, SubscriptionId(4)), Some(at(2)), "it waits for the next stream");
        leaders.drop_idle();
        assert_eq!(leaders.leaders.len(), 1);
    }

    #[test]
    fn nothing_is_kept_of_a_subscription_that_the_leader_ended() {
        let mut leaders = Leaders::default();
        let (leader, stream) = (BrokerId(2), Arc::default());
        for number in 0..1_000 {
            leaders.send(at(0), leader, ToLeader::Subscribe(follower_log(number)));
            leaders.up(leader, Arc::clone(&stream));
            leaders.ended(leader, SubscriptionId(number));
        }
        assert_eq!(leaders.leaders[&leader].open.len(), 0);
        assert!(leaders.down(leader, &stream).is_empty(), "nothing is lost that was over before");
    }
}
