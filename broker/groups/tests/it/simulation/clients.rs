//! Clients as their libraries behave: what they read, and what they tell the coordinator.

use super::cluster::Cluster;
use super::random::Random;
use groups::{Request, RequestId, Response, Topics};
use kafka::messages::*;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

pub(super) type Partition = (Uuid, i32);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Classic protocol; gives up everything whenever the group rebalances.
    Eager,
    /// Classic protocol; gives up only what it has to.
    Cooperative,
    /// Consumer protocol.
    Consumer,
}

/// What it tells the coordinator next, under the classic protocol.
#[derive(Debug)]
pub(super) enum Next {
    Join,
    Sync(Vec<SyncGroupRequestAssignment>),
    Beat,
}

#[derive(Debug)]
pub(super) struct Client {
    pub(super) kind: Kind,
    pub(super) instance: Option<String>,
    pub(super) id: String,
    /// Its epoch or generation.
    pub(super) epoch: i32,
    pub(super) topics: BTreeSet<String>,
    /// Topics that begin with this letter, too. Only for the consumer protocol.
    pub(super) prefix: Option<char>,
    /// The partitions that it reads, with its position where it knows that.
    pub(super) reads: BTreeMap<Partition, Option<i64>>,
    /// Its open request about its membership.
    pub(super) call: Option<RequestId>,
    pub(super) fetch: Option<RequestId>,
    pub(super) next: Next,
    pub(super) act_at: u64,
    /// Whether it has done everything in time since it last heard that it is a member.
    pub(super) is_prompt: bool,
    /// Whether it has not heard an answer since one got lost.
    has_lost: bool,
    /// Whether it was told that it is a member.
    pub(super) is_member: bool,
    /// Whether another process has taken its instance id.
    pub(super) is_replaced: bool,
    pub(super) has_ended: bool,
    /// The version of the topics for which it has assigned partitions to all.
    pub(super) led_at: Option<u64>,
    /// Whether it has to join again because it subscribes to other topics.
    pub(super) has_new_topics: bool,
    /// What it will read, and from when on.
    shall_read: Option<(u64, BTreeSet<Partition>)>,
    /// Whether it has to say everything again.
    says_all: bool,
    /// Whether it has to say what it reads.
    says_reads: bool,
}

impl Client {
    pub(super) fn new(kind: Kind, instance: Option<String>, number: usize, now: u64) -> Self {
        Self {
            kind,
            instance,
            id: if kind == Kind::Consumer { format!("consumer-{number}") } else { String::new() },
            epoch: 0,
            topics: BTreeSet::new(),
            prefix: None,
            reads: BTreeMap::new(),
            call: None,
            fetch: None,
            next: Next::Join,
            act_at: now,
            is_prompt: false,
            has_lost: false,
            is_member: false,
            is_replaced: false,
            has_ended: false,
            led_at: None,
            has_new_topics: false,
            shall_read: None,
            says_all: true,
            says_reads: false,
        }
    }

    pub(super) fn subscribes(&self, topic: &str) -> bool {
        self.topics.contains(topic) || self.prefix.is_some_and(|prefix| topic.starts_with(prefix))
    }

    /// Whether nobody else may read what it reads.
    pub(super) fn is_owner(&self) -> bool {
        self.is_prompt && self.is_member && !self.is_replaced
    }

    /// Says what it has to say, if it is time.
    pub(super) fn act(&mut self, cluster: &mut Cluster) {
        if self.has_ended || self.call.is_some() || cluster.ms < self.act_at {
            return;
        }
        self.call = Some(match self.kind {
            Kind::Consumer => self.beat_as_consumer(cluster),
            _ => self.speak_classic(cluster),
        });
    }

    /// The coordinator or the connection is gone, and with it the answers.
    pub(super) fn lose_answers(&mut self, now: u64) {
        if self.call.take().is_some() {
            // Only one step of a member that gets no answers is remembered.
            self.is_prompt &= !std::mem::replace(&mut self.has_lost, true);
            self.act_at = self.act_at.max(now + 100);
            if !matches!(self.next, Next::Beat) {
                self.next = Next::Join;
            }
        }
        (self.fetch, self.says_all) = (None, true);
    }

    /// Hears that it is no member any more, or not in this epoch.
    pub(super) fn start_again(&mut self, now: u64) {
        assert!(!self.is_owner(), "a member that did all in time was forgotten: {self:?}");
        self.reads.clear();
        (self.epoch, self.is_member, self.says_all, self.shall_read) = (0, false, true, None);
        (self.next, self.act_at, self.has_ended) = (Next::Join, now + 100, self.is_replaced);
    }

    pub(super) fn read_all(&mut self, partitions: &BTreeSet<Partition>) {
        self.reads.retain(|partition, _| partitions.contains(partition));
        for partition in partitions {
            // An answer that is on its way may be older than the position of somebody who read it in between.
            self.reads.entry(*partition).or_insert_with(|| {
                self.fetch = None;
                None
            });
        }
    }

    pub(super) fn hear(&mut self, response: Response, cluster: &mut Cluster, random: &mut Random) {
        (self.call, self.has_lost) = (None, false);
        self.act_at = cluster.ms;
        match response {
            Response::Join(response) => self.hear_join(response, cluster),
            Response::Sync(response) => self.hear_sync(&response, cluster),
            Response::Heartbeat(response) => self.hear_beat(response.error_code, cluster, random),
            Response::ConsumerHeartbeat(response) => self.hear_as_consumer(response, cluster, random),
            other => panic!("{other:?} is no answer to a member"),
        }
    }

    fn beat_as_consumer(&mut self, cluster: &mut Cluster) -> RequestId {
        if self.says_all {
            // The answer has it again.
            self.shall_read = None;
        }
        if let Some((_, partitions)) = self.shall_read.take_if(|(time, _)| *time <= cluster.ms) {
            self.read_all(&partitions);
            self.says_reads = true;
        }
        let says_all = std::mem::take(&mut self.says_all);
        let says_reads = std::mem::take(&mut self.says_reads) || says_all;
        let request = ConsumerGroupHeartbeatRequest {
            group_id: "g".to_owned(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            instance_id: self.instance.clone(),
            rebalance_timeout_ms: if says_all { 15_000 } else { -1 },
            subscribed_topic_names: says_all.then(|| self.topics.iter().cloned().collect()),
            subscribed_topic_regex: says_all.then(|| self.prefix.map_or(String::new(), |prefix| format!("{prefix}.*"))),
            topic_partitions: says_reads.then(|| by_topic(self.reads.keys())),
            ..Default::default()
        };
        cluster.send(1, Request::ConsumerHeartbeat(request))
    }

    fn hear_as_consumer(&mut self, response: ConsumerGroupHeartbeatResponse, cluster: &Cluster, random: &mut Random) {
        match response.error_code {
            0 => {}
            // Another process still has its instance id.
            111 => (self.act_at, self.says_all) = (cluster.ms + 1_000, true),
            82 if self.is_replaced || !self.is_prompt => self.has_ended = true,
            25 | 110 => self.start_again(cluster.ms),
            error => panic!("{error}, {:?}: {self:?}", response.error_message),
        }
        if response.error_code != 0 {
            return;
        }
        (self.epoch, self.is_member) = (response.member_epoch, true);
        if let Some(assignment) = response.assignment {
            let parts = assignment.topic_partitions.into_iter();
            let partitions =
                parts.flat_map(|part| part.partitions.into_iter().map(move |index| (part.topic_id, index)));
            let partitions = partitions.collect::<BTreeSet<_>>();
            // After a pause, its time to give up partitions may be over.
            self.is_prompt |= self.reads.keys().all(|partition| partitions.contains(partition));
            // Some need a while to finish what they have begun.
            let slowness = if random.one_in(3) { random.ms(5_000) } else { 0 };
            self.shall_read = Some((cluster.ms + slowness, partitions));
        }
        let beat_at = cluster.ms + 1_000 + random.ms(2_000);
        self.act_at = self.shall_read.as_ref().map_or(beat_at, |(time, _)| beat_at.min(*time));
    }

    /// Changes what it subscribes to.
    pub(super) fn subscribe(&mut self, topics: BTreeSet<String>, prefix: Option<char>) {
        (self.topics, self.prefix) = (topics, prefix.filter(|_| self.kind == Kind::Consumer));
        (self.says_all, self.has_new_topics) = (true, true);
    }

    /// Ends in an orderly way.
    pub(super) fn leave(&self, cluster: &mut Cluster) {
        let (group_id, member_id) = ("g".to_owned(), self.id.clone());
        match (self.kind, &self.instance) {
            (Kind::Consumer, instance) => {
                let member_epoch = if instance.is_some() { -2 } else { -1 };
                let instance_id = instance.clone();
                let request = ConsumerGroupHeartbeatRequest {
                    group_id,
                    member_id,
                    member_epoch,
                    instance_id,
                    ..Default::default()
                };
                cluster.send(1, Request::ConsumerHeartbeat(request));
            }
            // Others with an instance id go without a word.
            (_, Some(_)) => {}
            (_, None) => {
                let members = vec![MemberIdentity { member_id, ..Default::default() }];
                cluster.send(5, Request::Leave(LeaveGroupRequest { group_id, members, ..Default::default() }));
            }
        }
    }

    /// Forgets topics that do not exist any more.
    pub(super) fn see_topics(&mut self, topics: &impl Topics) {
        self.reads.retain(|(topic, _), _| topics.by_id(*topic).is_some());
    }
}

fn by_topic<'a>(partitions: impl Iterator<Item = &'a Partition>) -> Vec<ConsumerGroupHeartbeatRequestTopicPartitions> {
    let mut topics = BTreeMap::<Uuid, Vec<i32>>::new();
    partitions.for_each(|(topic, partition)| topics.entry(*topic).or_default().push(*partition));
    let part = |(topic_id, partitions)| ConsumerGroupHeartbeatRequestTopicPartitions { topic_id, partitions };
    topics.into_iter().map(part).collect()
}
