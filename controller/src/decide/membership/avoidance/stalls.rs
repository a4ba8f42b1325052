//! Follows the partitions whose ISR has fallen below the rule under a leader that still runs, and finds those that the ELR may take over.
//!
//! An election from the ELR keeps every committed record. But the leader goes on taking records with `acks=1`, and those would be lost. So
//! a partition qualifies only if its leader's loads show that the log has stopped growing. What it took with `acks=1` until then, and has not
//! sent, is lost as in any change of leaders.

use crate::decide::limits::{STALL_REST_KNOWN_MS, STALL_SIZE_KNOWN_MS, STALLS_MAX};
use crate::decide::lookup::live;
use crate::decide::sessions::Sessions;
use protocol::ids::{BrokerId, LeaderEpoch, Millis, PartitionEpoch, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::PartitionsChanged;
use protocol::metadata::topics::Partition;
use protocol::vitals::Load;
use std::collections::{BTreeMap, BTreeSet};

/// What the leader's log has done since the partition stalled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Growth {
    Unknown,
    Stopped,
    Continued,
}

#[derive(Debug, Clone)]
struct Stall {
    epoch: LeaderEpoch,
    since: Millis,
    load: Option<Load>,
    growth: Growth,
}

impl Stall {
    /// Steady traffic is not reported again, so silence proves nothing. Traffic that has stopped shows as a new rate with the same size.
    fn observe(&mut self, load: Load, now: Millis) {
        let Some(before) = self.load.replace(load) else { return };
        let is_late = now.saturating_sub(self.since) >= STALL_SIZE_KNOWN_MS;
        self.growth = match self.growth {
            Growth::Continued => Growth::Continued,
            _ if load.size_bytes > before.size_bytes && is_late => Growth::Continued,
            _ if load.size_bytes != before.size_bytes => Growth::Unknown,
            _ if load != before || load.in_bytes_per_second == 0 => Growth::Stopped,
            unchanged => unchanged,
        };
    }
}

/// The partitions that commit nothing until followers which are running have caught up.
#[derive(Debug, Clone, Default)]
pub(in crate::decide) struct Stalls(BTreeMap<TopicPartition, Stall>);

impl Stalls {
    /// The stalls that a controller finds when it becomes active. For all it knows, their leaders have taken records for hours.
    pub(super) fn inherited(image: &MetadataImage, now: Millis) -> Self {
        let stalls = image.topics.iter().flat_map(|topic| {
            let stalled = (0..).zip(topic.partitions.iter()).filter(|(_, p)| p.leader.is_some() && !p.elr.is_empty());
            stalled.map(move |(partition, p)| {
                let stall = Stall { epoch: p.leader_epoch, since: now, load: None, growth: Growth::Continued };
                (TopicPartition { topic: topic.id, partition }, stall)
            })
        });
        Self(stalls.take(STALLS_MAX).collect())
    }

    /// Notes the partitions that get an ELR by this fact, which means that their ISR no longer satisfies the rule.
    pub(in crate::decide) fn note(&mut self, before: &MetadataImage, fact: &PartitionsChanged, now: Millis) {
        for change in fact.changes.iter().filter(|change| change.elr.as_ref().is_some_and(|elr| !elr.is_empty())) {
            let at = TopicPartition { topic: fact.topic, partition: change.partition };
            if let Some(old) = before.topics.partition(at).filter(|old| old.elr.is_empty())
                && self.0.len() < STALLS_MAX
            {
                self.0.insert(at, Stall { epoch: old.leader_epoch, since: now, load: None, growth: Growth::Unknown });
            }
        }
    }

    /// Forgets the partitions that have recovered, have another leader, or wait for brokers that are down.
    pub(super) fn update(&mut self, image: &MetadataImage, sessions: &Sessions, now: Millis) {
        self.0.retain(|at, stall| {
            let Some((topic, partition)) = live(image, *at) else { return false };
            if let Some(load) = partition.leader.and_then(|leader| sessions.loads().get(&leader)?.get(at)) {
                stall.observe(*load, now);
            }
            let active: Vec<_> = partition.electable().filter(|b| image.brokers.is_active(*b)).collect();
            partition.leader_epoch == stall.epoch
                && partition.elr.iter().any(|b| active.contains(b))
                && image.satisfies(topic, partition, &active)
        });
    }

    pub(super) fn partitions<'a>(&self, image: &'a MetadataImage) -> impl Iterator<Item = &'a Partition> {
        self.0.keys().filter_map(|at| image.topics.partition(*at))
    }

    /// The partitions whose `slow` leaders have to stop taking records, because only a follower that catches up can take over. They are
    /// closed to the ELR first, or the refusals would make them look as if they were at rest.
    pub(super) fn drain(
        &mut self,
        image: &MetadataImage,
        slow: &BTreeSet<BrokerId>,
        now: Millis,
    ) -> Vec<(BrokerId, TopicPartition)> {
        let is_better = |b: &BrokerId| image.brokers.is_active(*b) && !slow.contains(b) && !image.is_demoted(*b);
        let draining = self.0.iter_mut().filter_map(|(at, stall)| {
            let partition = image.topics.partition(*at)?;
            let leader = partition.leader.filter(|b| slow.contains(b) && partition.elr.iter().any(is_better))?;
            if stall.growth == Growth::Unknown && now.saturating_sub(stall.since) >= STALL_REST_KNOWN_MS {
                stall.growth = Growth::Continued;
            }
            (stall.growth == Growth::Continued).then_some((leader, *at))
        });
        draining.collect()
    }

    /// The partitions that the ELR may take over, each with the state for which that holds.
    pub(super) fn at_rest(&self, image: &MetadataImage) -> BTreeMap<TopicPartition, PartitionEpoch> {
        let resting = self.0.iter().filter(|(_, stall)| stall.growth == Growth::Stopped);
        resting.filter_map(|(at, _)| Some((*at, image.topics.partition(*at)?.partition_epoch))).collect()
    }
}

impl Sessions {
    /// The partitions that the ELR may take over from a demoted leader, now or once their loads are in.
    pub(crate) fn open_to_elr(&self) -> BTreeSet<TopicPartition> {
        let stalls = self.watch.cases.slow_links.stalls.0.iter();
        stalls.filter(|(_, stall)| stall.growth != Growth::Continued).map(|(at, _)| *at).collect()
    }
}
