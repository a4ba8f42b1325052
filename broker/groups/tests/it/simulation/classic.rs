//! What clients do under the classic protocol, where one of them assigns partitions for all.

use super::clients::{Client, Kind, Next, Partition};
use super::cluster::Cluster;
use super::random::Random;
use crate::support::Metadata;
use groups::{Request, RequestId, Topics};
use kafka::messages::*;
use kafka::records::{read_assignment, read_subscription, write_assignment, write_subscription};
use std::collections::{BTreeMap, BTreeSet};

impl Client {
    pub(super) fn speak_classic(&mut self, cluster: &mut Cluster) -> RequestId {
        let (group_id, member_id, group_instance_id) = ("g".to_owned(), self.id.clone(), self.instance.clone());
        let has_other_topics = self.led_at.is_some_and(|version| version != cluster.topics.version());
        if std::mem::take(&mut self.has_new_topics) || has_other_topics {
            self.next = Next::Join;
        }
        match std::mem::replace(&mut self.next, Next::Beat) {
            Next::Beat => {
                let request = HeartbeatRequest { group_id, generation_id: self.epoch, member_id, group_instance_id };
                cluster.send(4, Request::Heartbeat(request))
            }
            Next::Sync(assignments) => {
                self.next = Next::Sync(Vec::new());
                let generation_id = self.epoch;
                let request = SyncGroupRequest {
                    group_id,
                    generation_id,
                    member_id,
                    group_instance_id,
                    assignments,
                    ..Default::default()
                };
                cluster.send(5, Request::Sync(request))
            }
            Next::Join => {
                self.next = Next::Join;
                let request = JoinGroupRequest {
                    group_id,
                    session_timeout_ms: 10_000,
                    rebalance_timeout_ms: 15_000,
                    member_id,
                    group_instance_id,
                    protocol_type: "consumer".to_owned(),
                    protocols: vec![self.offer(&cluster.topics)],
                    reason: None,
                };
                cluster.send(9, Request::Join(request))
            }
        }
    }

    /// Gives up what it may not keep while the group rebalances, and says what it has.
    fn offer(&mut self, topics: &Metadata) -> JoinGroupRequestProtocol {
        let keeps = self.kind == Kind::Cooperative;
        let subscribed = &self.topics;
        self.reads
            .retain(|(topic, _), _| keeps && topics.by_id(*topic).is_some_and(|topic| subscribed.contains(topic.name)));
        let mut owned = BTreeMap::<String, Vec<i32>>::new();
        for (topic, partition) in self.reads.keys() {
            let name = topics.by_id(*topic).expect("it was looked at").name.to_owned();
            owned.entry(name).or_default().push(*partition);
        }
        let owned = owned
            .into_iter()
            .map(|(topic, partitions)| ConsumerProtocolSubscriptionTopicPartition { topic, partitions });
        let subscription = ConsumerProtocolSubscription {
            topics: self.topics.iter().cloned().collect(),
            owned_partitions: owned.collect(),
            generation_id: self.epoch,
            ..Default::default()
        };
        JoinGroupRequestProtocol { name: format!("{:?}", self.kind), metadata: write_subscription(&subscription, 3) }
    }

    pub(super) fn hear_join(&mut self, response: JoinGroupResponse, cluster: &mut Cluster) {
        match response.error_code {
            0 => {
                (self.id, self.epoch) = (response.member_id, response.generation_id);
                let leads = response.leader == self.id;
                let assigns = leads && !response.skip_assignment;
                if assigns {
                    cluster.assigned_for = cluster.topics.version();
                }
                // A leader that has restarted does not assign. Kafka's does not even notice partitions that came while it was away.
                self.led_at = leads.then_some(cluster.assigned_for);
                self.next = Next::Sync(if assigns { divide(&response.members, &cluster.topics) } else { Vec::new() });
            }
            79 => self.id = response.member_id,
            error => self.hear_refusal(error, cluster.ms),
        }
    }

    pub(super) fn hear_sync(&mut self, response: &SyncGroupResponse, cluster: &Cluster) {
        if response.error_code != 0 {
            return self.hear_refusal(response.error_code, cluster.ms);
        }
        let assignment = if response.assignment.is_empty() {
            ConsumerProtocolAssignment::default()
        } else {
            read_assignment(&response.assignment).expect("it was written by a consumer or for one")
        };
        let parts = assignment.assigned_partitions.into_iter();
        let known = parts.filter_map(|part| Some((cluster.topics.by_name(&part.topic)?.id, part.partitions)));
        let partitions = known.flat_map(|(topic, partitions)| partitions.into_iter().map(move |index| (topic, index)));
        let partitions = partitions.collect::<BTreeSet<Partition>>();
        let gives_up = self.reads.keys().any(|partition| !partitions.contains(partition));
        self.read_all(&partitions);
        (self.is_member, self.is_prompt) = (true, true);
        self.next = if gives_up { Next::Join } else { Next::Beat };
    }

    pub(super) fn hear_beat(&mut self, error: i16, cluster: &Cluster, random: &mut Random) {
        if error != 0 {
            return self.hear_refusal(error, cluster.ms);
        }
        self.is_prompt = true;
        self.act_at = cluster.ms + 1_000 + random.ms(2_000);
    }

    fn hear_refusal(&mut self, error: i16, now: u64) {
        self.next = Next::Join;
        match error {
            27 => {}
            // The generation was lost with its coordinator, or has passed.
            22 => self.reads.clear(),
            25 => {
                self.start_again(now);
                self.id.clear();
            }
            82 => {
                assert!(!self.is_owner(), "nobody else has its instance id: {self:?}");
                self.has_ended = true;
            }
            _ => panic!("{error}: {self:?}"),
        }
    }
}

/// Divides each topic among those who read it. Members keep what they have, up to their share, and nobody gets what another one has.
fn divide(members: &[JoinGroupResponseMember], topics: &Metadata) -> Vec<SyncGroupRequestAssignment> {
    let read = |member: &JoinGroupResponseMember| read_subscription(&member.metadata).expect("consumers write it");
    let subscriptions = members.iter().map(read).collect::<Vec<_>>();
    let mut parts = vec![Vec::new(); members.len()];
    for topic in topics.names().filter_map(|name| topics.by_name(name)) {
        let reads = |at: &usize| subscriptions[*at].topics.iter().any(|name| name == topic.name);
        let readers = (0..members.len()).filter(reads).collect::<Vec<_>>();
        if readers.is_empty() {
            continue;
        }
        let count = topic.partitions as usize;
        let (share, mut larger) = (count / readers.len(), count % readers.len());
        let mut shares = vec![Vec::new(); members.len()];
        let mut free = Vec::new();
        for partition in 0..count as i32 {
            let has = |at: &usize| {
                let owned = &subscriptions[*at].owned_partitions;
                owned.iter().any(|part| part.topic == topic.name && part.partitions.contains(&partition))
            };
            // Whoever says so in an older generation has not heard that it is over.
            match (0..members.len()).filter(has).max_by_key(|at| subscriptions[*at].generation_id) {
                None => free.push(partition),
                Some(owner) if !reads(&owner) => {}
                Some(owner) if shares[owner].len() < share => shares[owner].push(partition),
                Some(owner) if shares[owner].len() == share && larger > 0 => {
                    larger -= 1;
                    shares[owner].push(partition);
                }
                Some(_) => {}
            }
        }
        for partition in free {
            let least = readers.iter().min_by_key(|at| shares[**at].len()).expect("there are some");
            shares[*least].push(partition);
        }
        for (at, partitions) in shares.into_iter().enumerate().filter(|(_, partitions)| !partitions.is_empty()) {
            parts[at].push(ConsumerProtocolAssignmentTopicPartition { topic: topic.name.to_owned(), partitions });
        }
    }
    let assignment = |(member, assigned_partitions): (&JoinGroupResponseMember, _)| SyncGroupRequestAssignment {
        member_id: member.member_id.clone(),
        assignment: write_assignment(&ConsumerProtocolAssignment { assigned_partitions, user_data: None }, 3),
    };
    members.iter().zip(parts).map(assignment).collect()
}
