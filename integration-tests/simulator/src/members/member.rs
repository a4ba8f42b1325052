//! One member of a group, as client libraries behave: what it reads, what it asks for next, and what it makes of the
//! answers.
//!
//! Never: knows more than a broker told it, except which topics there are.

use super::classic::Next;
use crate::plan::{GroupPlan, Protocol};
use crate::random::Random;
use crate::wire::CoordinatorAnswer;
use groups::{Request, Response};
use kafka::messages::*;
use protocol::ids::{BrokerId, LeaderEpoch, Millis};
use protocol::metadata::image::MetadataImage;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// A partition of a topic.
pub(crate) type Partition = (Uuid, i32);

/// How long a member waits for an answer that needs nobody else, ms.
const PATIENCE_MS: Millis = 1_500;

/// What a call is for.
#[derive(Debug)]
pub(super) enum Purpose {
    /// To say that it is alive, and to hear what it is to read.
    Heartbeat,
    /// To join, or to get its part: others may have to do so too.
    Rebalance,
    Positions,
    Commit(BTreeMap<Partition, i64>),
    Farewell,
}

/// An unanswered call.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) number: u64,
    /// The broker, and which life of it. None: it knew nobody.
    pub(super) to: Option<(BrokerId, u64)>,
    pub(super) asked_at: Millis,
    pub(super) purpose: Purpose,
    /// The leader epoch of the group's partition at that time.
    pub(super) epoch: Option<LeaderEpoch>,
}

/// What an answer says about its membership and offsets.
#[derive(Debug)]
pub(crate) enum News {
    Nothing,
    /// It is a member.
    Confirmed,
    /// It is none, through no fault of its own.
    Forgotten,
    Committed(BTreeMap<Partition, i64>),
    /// Committed offsets; -1 where there is none.
    Positions(BTreeMap<Partition, i64>),
}

#[derive(Debug)]
pub(super) struct Member {
    pub(super) group: usize,
    pub(super) name: String,
    pub(super) protocol: Protocol,
    pub(super) topics: Vec<String>,
    pub(super) feeds_transactions: bool,
    pub(super) id: String,
    /// Its generation, or its epoch under the consumer protocol.
    pub(super) epoch: i32,
    /// The leader epoch of the group's partition when it asked for that.
    pub(super) joined_in: Option<LeaderEpoch>,
    /// What it reads, with its position where it knows that.
    pub(super) reads: BTreeMap<Partition, Option<i64>>,
    /// What the laws were told last.
    pub(super) told: (i32, BTreeSet<Partition>),
    pub(super) call: Option<Call>,
    pub(super) coordinator: Option<BrokerId>,
    pub(super) sleeps_until: Millis,
    pub(super) is_leaving: bool,
    /// When it says next that it is alive.
    pub(super) beats_at: Millis,
    /// Heartbeats and the like without an answer since the last good one.
    pub(super) lost: u32,
    /// Its next step under the classic protocol.
    pub(super) next: Next,
    /// The topics that there were when it got its part, or when it assigned for all (classic protocol).
    pub(super) assigned_for: Option<Vec<(Uuid, usize)>>,
    /// What it will read, and from when on (consumer protocol).
    pub(super) shall_read: Option<(Millis, BTreeSet<Partition>)>,
    /// It has to say everything about itself again (consumer protocol).
    pub(super) says_all: bool,
    /// It has to say what it reads (consumer protocol).
    pub(super) says_reads: bool,
    /// When it was last told that it is a member.
    pub(super) heard_at: Millis,
}

impl Purpose {
    /// How long the member waits for an answer.
    pub(super) fn patience_ms(&self) -> Millis {
        match self {
            Self::Rebalance => PATIENCE_MS + u64::from(super::REBALANCE_MS.unsigned_abs()),
            _ => PATIENCE_MS,
        }
    }
}

impl Member {
    pub(super) fn new(group: usize, number: u64, plan: &GroupPlan) -> Self {
        Self {
            group,
            name: plan.name.clone(),
            protocol: plan.protocol,
            topics: plan.topics.clone(),
            feeds_transactions: plan.feeds_transactions(),
            id: if plan.protocol == Protocol::Consumer { format!("consumer-{number}") } else { String::new() },
            epoch: 0,
            joined_in: None,
            reads: BTreeMap::new(),
            told: (0, BTreeSet::new()),
            call: None,
            coordinator: None,
            sleeps_until: 0,
            is_leaving: false,
            beats_at: 0,
            lost: 0,
            next: Next::Join,
            assigned_for: None,
            shall_read: None,
            says_all: true,
            says_reads: false,
            heard_at: 0,
        }
    }

    /// Whether the others wait for what it says next.
    pub(super) fn has_to_speak(&self) -> bool {
        self.protocol == Protocol::Classic && self.coordinator.is_some() && !matches!(self.next, Next::Beat)
    }

    /// The request to send next, with its version. None: there is nothing to say.
    pub(super) fn next_request(
        &mut self,
        image: &MetadataImage,
        now: Millis,
        rng: &mut Random,
    ) -> Option<(i16, Request, Purpose)> {
        if self.is_leaving {
            self.reads.clear();
            return Some(self.farewell());
        }
        let membership = match self.protocol {
            Protocol::Classic => self.speak_classic(image, now),
            Protocol::Consumer => self.speak_as_consumer(now),
        };
        if membership.is_some() {
            return membership;
        }
        let unknown: Vec<_> =
            self.reads.iter().filter(|(_, at)| at.is_none()).map(|(partition, _)| *partition).collect();
        if !unknown.is_empty() {
            return Some(self.find_positions(unknown));
        }
        (!self.reads.is_empty() && !self.feeds_transactions && rng.chance(40)).then(|| self.commit(rng))
    }

    fn farewell(&self) -> (i16, Request, Purpose) {
        let (group_id, member_id) = (self.name.clone(), self.id.clone());
        match self.protocol {
            Protocol::Classic => {
                let members = vec![MemberIdentity { member_id, ..Default::default() }];
                let request = LeaveGroupRequest { group_id, members, ..Default::default() };
                (5, Request::Leave(request), Purpose::Farewell)
            }
            Protocol::Consumer => {
                let request =
                    ConsumerGroupHeartbeatRequest { group_id, member_id, member_epoch: -1, ..Default::default() };
                (1, Request::ConsumerHeartbeat(request), Purpose::Farewell)
            }
        }
    }

    fn find_positions(&self, partitions: Vec<Partition>) -> (i16, Request, Purpose) {
        let topic = |(topic_id, partition)| OffsetFetchRequestTopics {
            topic_id,
            partition_indexes: vec![partition],
            ..Default::default()
        };
        let is_consumer = self.protocol == Protocol::Consumer;
        let request = OffsetFetchRequestGroup {
            group_id: self.name.clone(),
            member_id: is_consumer.then(|| self.id.clone()),
            member_epoch: if is_consumer { self.epoch } else { -1 },
            topics: Some(partitions.into_iter().map(topic).collect()),
        };
        (10, Request::FetchOffsets(request, true), Purpose::Positions)
    }

    /// It has read on, and commits how far it got.
    fn commit(&mut self, rng: &mut Random) -> (i16, Request, Purpose) {
        let mut offsets = BTreeMap::new();
        for (partition, position) in &mut self.reads {
            if let Some(position) = position {
                *position += i64::try_from(rng.between(1, 10)).unwrap_or(1);
                offsets.insert(*partition, *position);
            }
        }
        let topic = |((topic_id, partition_index), committed_offset): (&Partition, &i64)| OffsetCommitRequestTopic {
            topic_id: *topic_id,
            partitions: vec![OffsetCommitRequestPartition {
                partition_index: *partition_index,
                committed_offset: *committed_offset,
                ..Default::default()
            }],
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: self.name.clone(),
            generation_id_or_member_epoch: self.epoch,
            member_id: self.id.clone(),
            topics: offsets.iter().map(topic).collect(),
            ..Default::default()
        };
        (10, Request::Commit(request), Purpose::Commit(offsets))
    }

    /// Hears an answer. None: there was none.
    pub(super) fn hear(
        &mut self,
        purpose: &Purpose,
        answer: Option<CoordinatorAnswer>,
        image: &MetadataImage,
        now: Millis,
        rng: &mut Random,
    ) -> News {
        let Some(Ok(response)) = answer else {
            // Another broker may coordinate the group by now.
            (self.coordinator, self.says_all) = (None, true);
            self.lost += u32::from(matches!(purpose, Purpose::Heartbeat | Purpose::Rebalance));
            return News::Nothing;
        };
        match response {
            Response::Join(response) => self.hear_join(response, image),
            Response::Sync(response) => self.hear_sync(&response, image, now),
            Response::Heartbeat(response) => self.hear_beat(response.error_code, now, rng),
            Response::ConsumerHeartbeat(response) => self.hear_as_consumer(response, now, rng),
            Response::Commit(response) => self.hear_commit(purpose, &response),
            Response::FetchOffsets(response) => self.hear_positions(&response),
            _ => News::Nothing,
        }
    }

    fn hear_commit(&mut self, purpose: &Purpose, response: &OffsetCommitResponse) -> News {
        let Purpose::Commit(offsets) = purpose else { return News::Nothing };
        let results = response.topics.iter().flat_map(|topic| &topic.partitions);
        let accepted = offsets.iter().zip(results).filter(|(_, result)| result.error_code == 0);
        let accepted: BTreeMap<_, _> = accepted.map(|((partition, offset), _)| (*partition, *offset)).collect();
        if accepted.len() < offsets.len() {
            // It will hear why.
            self.beats_at = 0;
        }
        if accepted.is_empty() { News::Nothing } else { News::Committed(accepted) }
    }

    fn hear_positions(&mut self, response: &OffsetFetchResponseGroup) -> News {
        if response.error_code != 0 {
            self.beats_at = 0;
            return News::Nothing;
        }
        let mut offsets = BTreeMap::new();
        for topic in &response.topics {
            for partition in topic.partitions.iter().filter(|partition| partition.error_code == 0) {
                let (key, offset) = ((topic.topic_id, partition.partition_index), partition.committed_offset);
                offsets.insert(key, offset);
                if let Some(position) = self.reads.get_mut(&key) {
                    *position = Some(offset.max(0));
                }
            }
        }
        News::Positions(offsets)
    }
}
