//! A follower's end of a replication stream: the subscriptions, acknowledgements and credit that it sends to the leader.

use protocol::ids::TopicPartition;
use protocol::rpc::pb::replication::v1::{self as wire, follower_message};
use std::sync::Arc;

use super::outbox::{MergedAcks, Outbox};
use super::wire as convert;
use broker_replica::input::{FollowerLog, SubscriptionId};

/// The sending half of an open stream to a leader.
#[derive(Debug, Default)]
pub struct LeaderStream {
    pub outbox: Arc<Outbox<MergedAcks>>,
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

    pub(crate) fn credit(&self, bytes: usize) {
        self.outbox.merge(|merged| merged.credit(bytes as u64));
    }
}
