//! The classic protocol, where one member assigns partitions for all. Whoever joins gives up everything first.

use super::member::{Member, News, Partition, Purpose};
use super::{REBALANCE_MS, SESSION_MS};
use crate::random::Random;
use groups::Request;
use kafka::error::KafkaError;
use kafka::messages::*;
use kafka::records::{read_assignment, write_assignment, write_subscription};
use protocol::ids::Millis;
use protocol::metadata::image::MetadataImage;
use uuid::Uuid;

/// What a member tells the coordinator next.
#[derive(Debug)]
pub(super) enum Next {
    Join,
    /// With what everybody gets, if it leads.
    Sync(Vec<SyncGroupRequestAssignment>),
    Beat,
}

impl Member {
    pub(super) fn speak_classic(&mut self, image: &MetadataImage, now: Millis) -> Option<(i16, Request, Purpose)> {
        if self.assigned_for.as_ref().is_some_and(|topics| *topics != self.seen(image)) {
            (self.next, self.assigned_for) = (Next::Join, None);
        }
        let (group_id, generation_id, member_id) = (self.name.clone(), self.epoch, self.id.clone());
        // Without an answer it joins again.
        match std::mem::replace(&mut self.next, Next::Join) {
            Next::Beat => {
                self.next = Next::Beat;
                if now < self.beats_at {
                    return None;
                }
                let request = HeartbeatRequest { group_id, generation_id, member_id, ..Default::default() };
                Some((4, Request::Heartbeat(request), Purpose::Heartbeat))
            }
            Next::Sync(assignments) => {
                let request =
                    SyncGroupRequest { group_id, generation_id, member_id, assignments, ..Default::default() };
                Some((5, Request::Sync(request), Purpose::Rebalance))
            }
            Next::Join => {
                self.reads.clear();
                let subscription = ConsumerProtocolSubscription { topics: self.topics.clone(), ..Default::default() };
                let metadata = write_subscription(&subscription, 3);
                let request = JoinGroupRequest {
                    group_id,
                    session_timeout_ms: SESSION_MS,
                    rebalance_timeout_ms: REBALANCE_MS,
                    member_id,
                    protocol_type: "consumer".to_owned(),
                    protocols: vec![JoinGroupRequestProtocol { name: "eager".to_owned(), metadata }],
                    ..Default::default()
                };
                Some((9, Request::Join(request), Purpose::Rebalance))
            }
        }
    }

    /// The topics of the group, as they are.
    fn seen(&self, image: &MetadataImage) -> Vec<(Uuid, usize)> {
        let topics = self.topics.iter().filter_map(|name| image.topics.by_name(name));
        topics.map(|topic| (topic.id.0, topic.partitions.len())).collect()
    }

    pub(super) fn hear_join(&mut self, response: JoinGroupResponse, image: &MetadataImage) -> News {
        if response.error_code == KafkaError::MemberIdRequired.code() {
            self.id = response.member_id;
            return News::Nothing;
        }
        if response.error_code != 0 {
            return self.hear_refusal(response.error_code);
        }
        (self.id, self.epoch) = (response.member_id, response.generation_id);
        let leads = response.leader == self.id;
        self.assigned_for = leads.then(|| self.seen(image));
        self.next = Next::Sync(if leads { self.divide(&response.members, image) } else { Vec::new() });
        News::Nothing
    }

    /// Deals the partitions out like cards.
    fn divide(&self, members: &[JoinGroupResponseMember], image: &MetadataImage) -> Vec<SyncGroupRequestAssignment> {
        let topics = self.topics.iter().filter_map(|name| image.topics.by_name(name));
        let all: Vec<(&str, i32)> = topics
            .flat_map(|topic| (0..).take(topic.partitions.len()).map(move |index| (&*topic.name, index)))
            .collect();
        let assignment = |(place, member): (usize, &JoinGroupResponseMember)| {
            let part = |(topic, index): &(&str, i32)| ConsumerProtocolAssignmentTopicPartition {
                topic: (*topic).to_owned(),
                partitions: vec![*index],
            };
            let assigned_partitions = all.iter().skip(place).step_by(members.len()).map(part).collect();
            let assignment = ConsumerProtocolAssignment { assigned_partitions, user_data: None };
            let assignment = write_assignment(&assignment, 3);
            SyncGroupRequestAssignment { member_id: member.member_id.clone(), assignment }
        };
        members.iter().enumerate().map(assignment).collect()
    }

    pub(super) fn hear_sync(&mut self, response: &SyncGroupResponse, image: &MetadataImage, now: Millis) -> News {
        if response.error_code != 0 {
            return self.hear_refusal(response.error_code);
        }
        let assignment = read_assignment(&response.assignment).unwrap_or_default();
        let known = assignment.assigned_partitions.into_iter();
        let known = known.filter_map(|part| Some((image.topics.by_name(&part.topic)?.id.0, part.partitions)));
        let partitions = known.flat_map(|(topic, partitions)| partitions.into_iter().map(move |index| (topic, index)));
        self.reads = partitions.map(|partition: Partition| (partition, None)).collect();
        let seen = self.seen(image);
        self.assigned_for.get_or_insert(seen);
        (self.next, self.beats_at, self.lost) = (Next::Beat, now + 300, 0);
        News::Confirmed
    }

    pub(super) fn hear_beat(&mut self, error: i16, now: Millis, rng: &mut Random) -> News {
        if error != 0 {
            return self.hear_refusal(error);
        }
        (self.beats_at, self.lost) = (now + rng.between(300, 1_200), 0);
        News::Confirmed
    }

    /// It has to join again, and as somebody else if its coordinator does not know it.
    fn hear_refusal(&mut self, error: i16) -> News {
        self.next = Next::Join;
        if error != KafkaError::UnknownMemberId.code() {
            return News::Nothing;
        }
        self.id.clear();
        self.reads.clear();
        News::Forgotten
    }
}
