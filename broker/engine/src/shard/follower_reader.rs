//! Reads what a follower sends on its replication stream, and hands each message to the shard that owns the partition.

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::TopicPartition;
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::replication::v1::follower_message::Message;
use protocol::rpc::pb::replication::v1::{self as wire};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::JoinSet;
use transport::bulk::Messages;

use crate::limits;
use crate::mailbox::message::{FollowerEvent, Request};
use crate::mailbox::{ShardSender, Shards};
use crate::replication::catch_up::take_turns;
use crate::replication::leader::FollowerStream;
use crate::replication::memory::Account;
use crate::replication::wire as convert;
use broker_replica::input::{FollowerLog, SubscriptionId};

/// Reads a follower's stream to its end and hands its messages to the shards.
#[derive(Debug)]
pub struct FollowerReader {
    stream: Arc<FollowerStream>,
    shards: Shards,
    /// Shard of each open subscription.
    subscriptions: BTreeMap<u64, usize>,
    /// Shards that have or had subscriptions of this stream.
    involved: BTreeSet<usize>,
    sending: Arc<Account>,
    /// They look after the stream's window from its first subscription on.
    tasks: JoinSet<()>,
}

impl FollowerReader {
    pub fn new(stream: Arc<FollowerStream>, shards: Shards, sending: Arc<Account>) -> Self {
        Self {
            stream,
            shards,
            subscriptions: BTreeMap::new(),
            involved: BTreeSet::new(),
            sending,
            tasks: JoinSet::new(),
        }
    }

    pub async fn run(mut self, mut incoming: Messages<wire::FollowerMessage>) {
        while let Ok(Some(message)) = incoming.message().await {
            if let Err(error) = self.take(message).await {
                tracing::warn!(follower = %self.stream.broker, %error, "ending a replication stream");
                break;
            }
        }
        for shard in std::mem::take(&mut self.involved) {
            self.tell(shard, FollowerEvent::Closed).await;
        }
        self.stream.outbox.close();
    }

    async fn tell(&self, shard: usize, event: FollowerEvent) {
        self.shards.at(shard).request(Request::FromFollower { stream: self.stream.clone(), event }).await;
    }

    async fn take(&mut self, message: wire::FollowerMessage) -> Result<(), ApiError> {
        for subscription in self.stream.take_ended() {
            self.subscriptions.remove(&subscription.0);
        }
        match message.message {
            Some(Message::Subscribe(subscribe)) => self.subscribe(subscribe).await,
            Some(Message::Unsubscribe(gone)) => {
                if let Some(shard) = self.subscriptions.remove(&gone.subscription) {
                    self.tell(shard, FollowerEvent::Unsubscribe(SubscriptionId(gone.subscription))).await;
                }
                Ok(())
            }
            Some(Message::Acks(acks)) => {
                self.acks(acks).await;
                Ok(())
            }
            Some(Message::Hello(_)) => {
                Err(ApiError::bad(ErrorCode::InvalidRequest, "hello", "repeated", "one at the head of a stream"))
            }
            None => Err(ApiError::bad(ErrorCode::InvalidRequest, "message", "unknown", "one this build knows")),
        }
    }

    async fn subscribe(&mut self, message: wire::Subscribe) -> Result<(), ApiError> {
        if message.broker_epoch != self.stream.broker_epoch.0 {
            let (given, limit) = (message.broker_epoch, self.stream.broker_epoch);
            return Err(ApiError::bad(ErrorCode::StaleBrokerEpoch, "broker_epoch", given, limit));
        }
        let at = TopicPartition { topic: topic_id(&message.topic_id)?, partition: message.partition };
        if self.subscriptions.len() >= limits::SUBSCRIPTIONS_PER_STREAM {
            let limit = limits::SUBSCRIPTIONS_PER_STREAM;
            return Err(ApiError::bad(ErrorCode::Overloaded, "subscriptions", limit + 1, limit));
        }
        if self.tasks.is_empty() {
            self.tasks.spawn(take_turns(self.stream.clone(), self.sending.clone()));
        }
        let shard = self.shards.index_of(at);
        self.subscriptions.insert(message.subscription, shard);
        if self.involved.insert(shard) {
            let room = self.stream.window.room.subscribe();
            self.tasks.spawn(announce_room(room, self.stream.clone(), self.shards.at(shard).clone()));
        }
        let subscribe = convert::subscribe(&message, self.stream.broker, self.stream.broker_epoch);
        self.tell(shard, FollowerEvent::Subscribe { at, subscribe }).await;
        Ok(())
    }

    async fn acks(&mut self, acks: wire::Acks) {
        let refilled = self.stream.give_back(acks.credit_bytes);
        if acks.is_reserved {
            self.stream.window.reserved.notify_one();
        }
        if acks.arriving_ms > 0 && self.stream.window.arriving() {
            for shard in &self.involved {
                self.tell(*shard, FollowerEvent::Arriving(acks.arriving_ms)).await;
            }
        }
        let mut by_shard: BTreeMap<usize, Vec<FollowerLog>> = BTreeMap::new();
        for ack in acks.acks {
            if let Some(shard) = self.subscriptions.get(&ack.subscription) {
                let ack = convert::ack(&ack, self.stream.broker, self.stream.broker_epoch);
                by_shard.entry(*shard).or_default().push(ack);
            }
        }
        for (shard, acks) in by_shard {
            self.tell(shard, FollowerEvent::Acks(acks)).await;
        }
        for shard in self.involved.iter().copied().filter(|_| refilled).collect::<Vec<_>>() {
            self.tell(shard, FollowerEvent::Credit).await;
        }
    }
}

async fn announce_room(mut room: watch::Receiver<()>, stream: Arc<FollowerStream>, shard: ShardSender) {
    while room.changed().await.is_ok() {
        shard.request(Request::FromFollower { stream: stream.clone(), event: FollowerEvent::Credit }).await;
    }
}
