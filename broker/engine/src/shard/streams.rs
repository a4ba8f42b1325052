//! Replication messages of a shard: from followers' streams to leading replicas, from leaders' streams to following
//! ones.
//!
//! Invariant: pushed batches are checked before a replica gets them, and their credit is always returned.

use protocol::error::ErrorCode;
use protocol::ids::{BrokerId, Millis};
use std::collections::VecDeque;
use std::sync::Arc;

use super::io::Services;
use super::run::Shard;
use crate::limits::{DELETED_BATCH_BYTES, ORDINARY_PUSH_BYTES};
use crate::mailbox::message::{FollowerEvent, LeaderEvent};
use crate::partition::io::{PartitionIo, PushedBatches, Subscription};
use crate::replication::leader::FollowerStream;
use crate::replication::wire::{self, Said};
use crate::shard::leader_dialer::LeaderDialer;
use broker_replica::input::{Input, SubscriptionId, ToFollower};

impl Shard {
    pub(super) fn from_follower(&mut self, stream: &Arc<FollowerStream>, event: FollowerEvent) {
        let now = self.now();
        match event {
            FollowerEvent::Subscribe { at, subscribe } => {
                let to = Subscription { at, follower: stream.broker, number: subscribe.subscription };
                self.core.io.followers.follow(to, stream.clone());
                let listed = self.core.partition(at).map_or(0, |it| it.replica().deleted_to_catch_up(&subscribe));
                if listed > 0 {
                    // The list may grow while the subscription waits.
                    let bytes = ORDINARY_PUSH_BYTES.max(listed * DELETED_BATCH_BYTES);
                    self.core.io.followers.postponed.insert(to, (subscribe, bytes));
                    self.subscribe_if_room(to);
                } else {
                    self.core.receive(at, Input::Subscribe(subscribe), VecDeque::new(), now);
                }
            }
            FollowerEvent::Unsubscribe(number) => {
                if let Some(to) = self.core.io.followers.subscription(stream.id, number) {
                    self.unsubscribed(to);
                }
            }
            FollowerEvent::Acks(acks) => {
                for ack in acks {
                    if let Some(to) = self.core.io.followers.subscription(stream.id, ack.subscription) {
                        self.core.step(to.at, Input::Ack(ack), now);
                    }
                }
            }
            FollowerEvent::Arriving(ms) => self.arriving(stream, ms),
            FollowerEvent::Credit => {
                for to in self.subscriptions_on(stream) {
                    self.subscribe_if_room(to);
                    self.core.touch(to.at);
                }
            }
            FollowerEvent::Closed => {
                for to in self.subscriptions_on(stream) {
                    self.unsubscribed(to);
                }
            }
        }
    }

    /// Hands a postponed subscription to its replica, to which it looks as if the network had delayed it.
    fn subscribe_if_room(&mut self, to: Subscription) {
        let io = &mut self.core.io;
        if let Some(&(_, bytes)) = io.followers.postponed.get(&to)
            && io.may_push(to)
            && io.claim(to, bytes)
            && let Some((subscribe, _)) = io.followers.postponed.remove(&to)
        {
            self.core.receive(to.at, Input::Subscribe(subscribe), VecDeque::new(), self.now());
            self.core.io.release_claim();
        }
    }

    /// All partitions on the stream wait behind a large push.
    fn arriving(&mut self, stream: &FollowerStream, ms: Millis) {
        let now = self.now();
        for Subscription { at, follower, number } in self.subscriptions_on(stream) {
            if self.core.partition(at).is_some_and(|it| it.replica().high_watermark() < it.log().end_offset()) {
                self.core.step(at, Input::Arriving { follower, subscription: number, ms }, now);
            }
        }
    }

    fn subscriptions_on(&self, stream: &FollowerStream) -> Vec<Subscription> {
        self.core.io.followers.subscriptions_on(stream.id).collect()
    }

    fn unsubscribed(&mut self, to: Subscription) {
        let input = Input::Unsubscribed { follower: to.follower, subscription: to.number };
        self.core.step(to.at, input, self.now());
        self.core.io.followers.unfollow(to);
    }

    pub(super) fn from_leader(&mut self, leader: BrokerId, event: LeaderEvent) {
        match event {
            LeaderEvent::Up(stream) => self.core.io.leaders.up(leader, stream),
            LeaderEvent::Said(subscription, Said::Input(input)) => self.leader_says(leader, subscription, input),
            LeaderEvent::Said(subscription, Said::Push(push)) => self.pushed(leader, subscription, push),
            LeaderEvent::Charged(bytes) => self.core.io.leaders.credit(leader, bytes),
            LeaderEvent::Down(stream) => {
                let now = self.now();
                for (at, subscription) in self.core.io.leaders.down(leader, &stream) {
                    self.core.step(at, Input::StreamLost { subscription }, now);
                }
            }
        }
    }

    fn leader_says(&mut self, leader: BrokerId, subscription: SubscriptionId, input: Input) {
        let leaders = &mut self.core.io.leaders;
        let Some(at) = leaders.subscriber(leader, subscription) else { return };
        if let Input::Answered { answer, .. } = &input
            && answer.ends_subscription()
        {
            leaders.ended(leader, subscription);
        }
        self.core.step(at, input, self.now());
    }

    fn pushed(&mut self, leader: BrokerId, subscription: SubscriptionId, push: PushedBatches) {
        let (now, base, bytes) = (self.now(), push.base, push.batches.len());
        let io = &mut self.core.io;
        io.leaders.credit(leader, bytes);
        let Some(at) = io.leaders.subscriber(leader, subscription) else { return };
        io.metrics.replicated_in.increment(bytes as u64);
        if let Some((input, payload)) = wire::pushed(subscription, push) {
            self.core.receive(at, input, payload, now);
            return self.measure_strain(at, now.at);
        }
        tracing::error!(partition = %at, %leader, base, "a pushed batch is corrupt: subscribing anew");
        io.leaders.unsubscribe(leader, subscription);
        let answer = ToFollower::Refused(ErrorCode::CorruptMessage);
        self.core.step(at, Input::Answered { subscription, answer }, now);
    }

    /// Starts a dialling task for each leader that has none.
    pub(super) fn dial_leaders(&mut self) {
        let Some(my_epoch) = self.core.epoch() else { return };
        let io = &mut self.core.io;
        for (leader, stop) in io.leaders.to_dial() {
            let Services { me, images, dialer, replication_memory, .. } = &io.services;
            let (images, dialer, shard) = (images.clone(), dialer.clone(), io.shard.clone());
            let dialer =
                LeaderDialer { leader, me: *me, my_epoch, images, dialer, shard, memory: replication_memory.clone() };
            tokio::spawn(dialer.run(stop));
        }
    }
}
