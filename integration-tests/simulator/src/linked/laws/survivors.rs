//! What each owner has had of the writes of earlier ones. A write that has survived one failover may be lost only within the RPO of a
//! later one. A topic that ends deleted answers for its writes up to the deletion.

use super::outcome::Surviving;
use super::owners::Promise;
use super::{LinkLaws, link_in, linked_partitions};
use crate::linked::Side;
use crate::process::Process;
use crate::sometimes::Sometimes;
use crate::world::World;
use broker_engine::partition::Partition;
use broker_replica::RoleName;
use protocol::ids::{Millis, TopicId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(super) struct Survivors {
    /// By era, the last batch that a leader of the owner has committed.
    tips: BTreeMap<(TopicPartition, usize), (Side, Option<usize>)>,
    /// When an owner has last created or restored each topic.
    live_since: BTreeMap<TopicId, Millis>,
    /// The topics that an owner has deleted, and no later one has had.
    deleted: BTreeSet<TopicId>,
}

impl Survivors {
    /// The owner's controllers have committed a batch.
    pub(super) fn committed(&mut self, before: &MetadataImage, after: &MetadataImage, now: Millis) {
        let [had, has] =
            [before, after].map(|it| linked_partitions(it).map(|(at, _)| at.topic).collect::<BTreeSet<_>>());
        self.live_since.extend(has.difference(&had).map(|topic| (*topic, now)));
        self.deleted.extend(had);
        self.deleted.retain(|topic| !has.contains(topic));
    }
}

impl LinkLaws {
    /// Notes the history of a replica, if it is the owner's leader and takes writes.
    pub(super) fn note_survivors(&mut self, side: Side, world: &World, process: &Process, partition: &Partition) {
        let (at, own, newest) = (partition.at(), process.image(), &world.quorum.image);
        let (replica, foreign) = (partition.replica(), newest.links.foreign_log(at));
        let leads = newest.topics.partition(at).is_some_and(|it| replica.role() == RoleName::Leader(it.leader_epoch));
        let is_open =
            link_in(own).zip(link_in(newest)).is_some_and(|(own, it)| own.state.takes_writes() && own.turn == it.turn);
        let is_rewound = !foreign.is_waiting && own.links.foreign_log(at) == foreign;
        if side == self.owner() && leads && is_open && is_rewound {
            let tree = &self.trees[&at];
            let tip = tree.back_from(tree.tip(side, process.who().id)).find(|it| tree.batches[*it].is_committed[side]);
            self.survivors.tips.insert((at, self.owners.era()), (side, tip));
        }
    }

    /// A lost batch, with the last era whose owner had it.
    pub(super) fn lost_batch(&self, (at, number): (TopicPartition, usize), mut promise: Promise) -> (Promise, String) {
        let (tree, mut later) = (&self.trees[&at], self.survivors.tips.range((at, promise.era)..(at, usize::MAX)));
        let last = later.rfind(|(_, (_, tip))| tip.is_some_and(|tip| tree.leads_to(number, tip)));
        promise.era = last.map_or(promise.era, |((_, era), _)| *era);
        (promise, format!("{:?} in {at}", tree.batches[number].values))
    }

    /// For each value of a transaction, the last era whose owner had committed it.
    pub(super) fn last_eras(&self) -> Result<BTreeMap<u64, usize>, String> {
        let mut eras = BTreeMap::new();
        for (&(at, era), &(side, tip)) in
            self.survivors.tips.iter().filter(|((at, _), _)| self.owners.tied.contains(at))
        {
            let mut found = Surviving::default();
            found.read(at, tip.into_iter().flat_map(|tip| self.trees[&at].committed_up_to(side, tip)))?;
            eras.extend(found.visible.difference(&found.skipped).map(|value| (*value, era)));
        }
        Ok(eras)
    }

    /// The losses in the topics that the last owner lacks: what was missing at the deletion, or everything if no owner has asked for one.
    pub(super) fn lost_with_topics(&mut self, image: &MetadataImage) -> Vec<(Promise, String)> {
        let mut lost = Vec::new();
        for (&(at, number), promise) in &self.acknowledged {
            let is_live = image.topics.get(at.topic).is_some_and(|topic| topic.is_live());
            if is_live || self.survivors.live_since.get(&at.topic).is_some_and(|since| promise.answered_at < *since) {
                continue;
            }
            self.tally.sometimes(Sometimes::DeletedTopicSearched);
            let loss = self.lost_batch((at, number), *promise);
            let was_missing = self.survivors.tips.range((at, loss.0.era + 1)..(at, usize::MAX)).next().is_some();
            lost.extend((was_missing || !self.survivors.deleted.contains(&at.topic)).then_some(loss));
        }
        lost
    }
}
