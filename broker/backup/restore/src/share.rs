//! Which partitions of a restore a broker has to fill.

use protocol::ids::{BrokerId, LeaderEpoch, TopicId, TopicPartition};
use protocol::metadata::backup::Restore;
use protocol::metadata::image::MetadataImage;
use std::collections::{BTreeMap, BTreeSet};

/// A partition that a broker leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Led {
    /// The same partition in the backup.
    pub(crate) source: TopicPartition,
    pub(crate) leader_epoch: LeaderEpoch,
}

/// The partitions of the running restore that a broker leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Share {
    pub restore: Restore,
    /// All topics of the restore, by their ids in the backup.
    pub(crate) topics: BTreeSet<TopicId>,
    pub(crate) partitions: BTreeMap<TopicPartition, Led>,
}

impl Share {
    /// None: no restore is under way, or some of its topics do not exist yet.
    pub fn of(image: &MetadataImage, me: BrokerId) -> Option<Self> {
        let (restore, topics) = (image.backup.running_restore()?.clone(), source_topics(image)?);
        let led = |at: TopicPartition| {
            let source = TopicPartition { topic: *image.backup.restoring.get(&at.topic)?, ..at };
            Some((at, Led { source, leader_epoch: image.topics.partition(at)?.leader_epoch }))
        };
        Some(Self { restore, topics, partitions: image.topics.led_by(me).filter_map(led).collect() })
    }
}

/// The ids in the backup of the running restore's topics, once all of them exist. Everybody has to read the cut for the same topics.
pub(crate) fn source_topics(image: &MetadataImage) -> Option<BTreeSet<TopicId>> {
    let restoring = &image.backup.restoring;
    let has_all = restoring.size() >= image.backup.running_restore()?.topic_count as usize;
    has_all.then(|| restoring.values().copied().collect())
}
