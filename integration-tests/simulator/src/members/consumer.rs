//! The consumer protocol (KIP-848), where the coordinator assigns partitions. A member gives up only what it has to, when
//! it has finished with it, and says so.

use super::member::{Member, News, Partition, Purpose};
use super::{REBALANCE_MS, SESSION_MS};
use crate::random::Random;
use groups::Request;
use kafka::error::KafkaError;
use kafka::messages::*;
use protocol::ids::Millis;
use std::collections::BTreeMap;
use uuid::Uuid;

/// How long a member takes at most to finish what it reads, ms.
const FINISH_MS: Millis = 1_500;

impl Member {
    pub(super) fn speak_as_consumer(&mut self, now: Millis) -> Option<(i16, Request, Purpose)> {
        if self.says_all {
            // The answer has it again.
            self.shall_read = None;
        }
        if let Some((_, partitions)) = self.shall_read.take_if(|(from, _)| *from <= now) {
            let before = std::mem::take(&mut self.reads);
            let position = |partition: Partition| (partition, before.get(&partition).copied().flatten());
            self.reads = partitions.into_iter().map(position).collect();
            self.says_reads = true;
        }
        if !(self.says_all || self.says_reads || now >= self.beats_at) {
            return None;
        }
        let says_all = std::mem::take(&mut self.says_all);
        let says_reads = std::mem::take(&mut self.says_reads) || says_all;
        let request = ConsumerGroupHeartbeatRequest {
            group_id: self.name.clone(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: if says_all { REBALANCE_MS } else { -1 },
            subscribed_topic_names: says_all.then(|| self.topics.clone()),
            topic_partitions: says_reads.then(|| by_topic(self.reads.keys())),
            ..Default::default()
        };
        Some((1, Request::ConsumerHeartbeat(request), Purpose::Heartbeat))
    }

    pub(super) fn hear_as_consumer(
        &mut self,
        response: ConsumerGroupHeartbeatResponse,
        now: Millis,
        rng: &mut Random,
    ) -> News {
        if response.error_code != 0 {
            // Only one step of a member that gets no answers is remembered.
            let is_behind = response.error_code == KafkaError::FencedMemberEpoch.code() && self.lost > 1;
            self.reads.clear();
            (self.epoch, self.lost, self.says_all, self.shall_read) = (0, 0, true, None);
            return if is_behind { News::Nothing } else { News::Forgotten };
        }
        if let Some(assignment) = response.assignment {
            let parts = assignment.topic_partitions.into_iter();
            let partitions =
                parts.flat_map(|part| part.partitions.into_iter().map(move |index| (part.topic_id, index)));
            // After a long silence there is no time left to finish anything.
            let is_late = now - self.heard_at > Millis::from(SESSION_MS.unsigned_abs()) / 2;
            let finishes = if !is_late && rng.chance(30) { rng.between(0, FINISH_MS) } else { 0 };
            self.shall_read = Some((now + finishes, partitions.collect()));
        }
        (self.epoch, self.lost, self.heard_at) = (response.member_epoch, 0, now);
        let beats_at = now + rng.between(300, 1_200);
        self.beats_at = self.shall_read.as_ref().map_or(beats_at, |(from, _)| beats_at.min(*from));
        News::Confirmed
    }
}

fn by_topic<'a>(partitions: impl Iterator<Item = &'a Partition>) -> Vec<ConsumerGroupHeartbeatRequestTopicPartitions> {
    let mut topics = BTreeMap::<Uuid, Vec<i32>>::new();
    partitions.for_each(|(topic, partition)| topics.entry(*topic).or_default().push(*partition));
    let part = |(topic_id, partitions)| ConsumerGroupHeartbeatRequestTopicPartitions { topic_id, partitions };
    topics.into_iter().map(part).collect()
}
