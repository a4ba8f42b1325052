//! The image: the cluster's metadata after some batch. It changes only by [`MetadataImage::apply`], or within a draft, and never goes back.

use super::backup::BackupImage;
use super::batch::MetadataBatch;
use super::brokers::BrokersImage;
use super::cluster::ClusterImage;
use super::config_values::{ConfigsImage, GroupConfigsImage};
use super::delta::Delta;
use super::draft::Fold;
use super::events::EventsImage;
use super::links::LinksImage;
use super::record::Fact;
use super::topics::{Topic, TopicsImage, number};
use crate::ids::{BatchNo, TopicId, TopicPartition};
use access::Access;
use std::collections::BTreeSet;

/// The cluster's metadata after some batch. Its maps are persistent, so a clone costs nothing and readers keep theirs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MetadataImage {
    /// The number of batches applied.
    pub batch_no: BatchNo,
    /// Hash over the bytes of all batches. Two nodes with different histories differ in it.
    pub chain_hash: u64,
    /// The cluster as a whole.
    pub cluster: ClusterImage,
    pub brokers: BrokersImage,
    /// Topics and partitions.
    pub topics: TopicsImage,
    /// Config values that were set.
    pub configs: ConfigsImage,
    /// Config values of consumer groups.
    pub group_configs: GroupConfigsImage,
    /// Users, ACLs and quotas.
    pub access: Access,
    /// Cluster links.
    pub links: LinksImage,
    /// Backup and restore.
    pub backup: BackupImage,
    /// The latest decisions, with their reasons.
    pub events: EventsImage,
}

/// Why a batch was not applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// It was decided on another image. Every node drops it.
    #[error("batch was decided on batch number {base}, the image is at {at}: dropped")]
    Mismatch { base: BatchNo, at: BatchNo },
    /// No correct controller writes fact `number`, counted from 0. The node must stop.
    #[error("fact {number} ({name}) of the batch on {base} cannot be folded: {reason}")]
    Illegal { base: BatchNo, number: usize, name: &'static str, reason: String },
}

impl MetadataImage {
    /// Applies a batch. `encoded`: its bytes, for the chain hash. After `Mismatch` the batch is to be dropped, after `Illegal` the node must
    /// stop.
    pub fn apply(&self, batch: &MetadataBatch, encoded: &[u8]) -> Result<(Self, Delta), ApplyError> {
        if batch.base != self.batch_no {
            return Err(ApplyError::Mismatch { base: batch.base, at: self.batch_no });
        }
        let mut image = self.clone();
        let mut delta = Delta::default();
        for (number, fact) in batch.facts.iter().enumerate() {
            image.check(fact).map_err(|reason| ApplyError::Illegal {
                base: batch.base,
                number,
                name: fact.name(),
                reason,
            })?;
            image.fold_into(fact, &mut delta);
        }
        image.batch_no = self.batch_no.next();
        image.chain_hash = super::batch::chain(self.chain_hash, encoded);
        Ok((image, delta))
    }
}

impl Fold for MetadataImage {
    type Fact = Fact;

    fn fold(&mut self, fact: &Fact) {
        if let Err(reason) = self.check(fact) {
            panic!("a decider pushed an illegal {}: {reason}", fact.name());
        }
        self.fold_into(fact, &mut Delta::default());
    }
}

impl Delta {
    /// What differs between two images.
    pub fn between(old: &MetadataImage, new: &MetadataImage) -> Self {
        let configs = old.configs.differing(&new.configs);
        let (cluster, access) = (old.cluster != new.cluster, old.access != new.access);
        let group_configs = old.group_configs != new.group_configs;
        let (links, backup) = (old.links != new.links, old.backup != new.backup);
        let mut delta = Self { cluster, access, group_configs, links, backup, configs, ..Self::default() };
        let ids: BTreeSet<_> = old.brokers.iter().chain(new.brokers.iter()).map(|b| b.id).collect();
        delta.brokers = ids.into_iter().filter(|id| old.brokers.get(*id) != new.brokers.get(*id)).collect();
        let topics: BTreeSet<_> = old.topics.iter().chain(new.topics.iter()).map(|t| t.id).collect();
        for id in topics {
            delta.topic_between(id, old, new);
        }
        delta
    }

    fn topic_between(&mut self, id: TopicId, old: &MetadataImage, new: &MetadataImage) {
        let (before, after) = (old.topics.get(id), new.topics.get(id));
        let head = |t: Option<&Topic>| t.map(|t| (t.state, t.replication_factor, t.follows_goal, t.name.clone()));
        let whole = head(before) != head(after) || old.backup.restoring.get(&id) != new.backup.restoring.get(&id);
        if whole {
            self.topics.insert(id);
        }
        let is_relinked = old.links.of_topic(id) != new.links.of_topic(id);
        let is_held_otherwise =
            old.backup.for_replicas() != new.backup.for_replicas() && after.is_some_and(|t| !t.is_internal());
        let count = |t: Option<&Topic>| t.map_or(0, |t| number(t.partitions.len()));
        for partition in 0..count(before).max(count(after)) {
            let at = TopicPartition { topic: id, partition };
            let differs = before.and_then(|t| t.partition(partition)) != after.and_then(|t| t.partition(partition));
            let differs = differs || old.links.foreign_log(at) != new.links.foreign_log(at);
            let differs = differs || old.topics.last_unclean(at) != new.topics.last_unclean(at);
            if whole || is_relinked || is_held_otherwise || differs {
                self.partitions.insert(at);
            }
        }
    }
}
