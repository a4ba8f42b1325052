//! Tells a mirror which of its batches came from a backup, or were written under an earlier name of the topic, so that after a switch it
//! judges producers as the source did.
//!
//! Between clusters, that is a list with the `restored_below` or `renamed_below` of each partition, without the zeros at its end.

use crate::ids::{LeaderEpoch, TopicId, TopicPartition};
use crate::metadata::features::Feature;
use crate::metadata::image::MetadataImage;
use crate::metadata::record::RestoreMirrored;
use crate::metadata::topics::Topic;

impl MetadataImage {
    /// The list for the other cluster.
    pub fn restored_epochs(&self, topic: &Topic) -> Vec<u32> {
        without_last_zeros(topic.numbered().map(|(at, _)| self.links.foreign_log(at).restored_below.0).collect())
    }

    /// The list of the epochs in which the topic got its name.
    pub fn renamed_epochs(&self, topic: &Topic) -> Vec<u32> {
        without_last_zeros(topic.numbered().map(|(at, _)| self.links.foreign_log(at).renamed_below.0).collect())
    }

    /// The fact that makes a mirror agree with that list, if it needs one. The epoch in which the mirror has followed the rename is above
    /// all of the source's, so it is replaced: real retries of later batches would otherwise be stored again.
    ///
    /// A source below `metadata.version` 9 tells nothing. The local value then stays, unless it is above the source's leader epoch, as that
    /// of the mirror's own rename is. No value exceeds `own_from`, not even in a partition that the source lacks.
    pub fn rename_to_mirror(&self, topic: TopicId, told: &[u32], source_epochs: &[u32]) -> Option<RestoreMirrored> {
        let local = self.topics.get(topic).filter(|_| self.cluster.allows(Feature::MirroredRestores))?;
        let wanted = |at: TopicPartition| {
            let (log, index) = (self.links.foreign_log(at), at.partition as usize);
            let is_above_source = source_epochs.get(index).is_some_and(|epoch| *epoch < log.renamed_below.0);
            match told.get(index).copied().unwrap_or(0) {
                0 if !is_above_source => log.renamed_below.min(log.own_from),
                epoch => LeaderEpoch(epoch).min(log.own_from),
            }
        };
        let differs = local.numbered().any(|(at, _)| self.links.foreign_log(at).renamed_below != wanted(at));
        differs.then(|| RestoreMirrored {
            topic,
            restored_below: Vec::new(),
            renamed_below: local.numbered().map(|(at, _)| wanted(at)).collect(),
        })
    }

    /// The fact that makes a topic agree with such a list, if it needs one. This cluster's own batches never count as restored.
    ///
    /// The source may never have been told, so a higher value stays, unless the source's leader epoch is below it. That log is not the
    /// restored one, and its new batches would count as restored.
    pub fn restore_to_mirror(&self, topic: TopicId, told: &[u32], source_epochs: &[u32]) -> Option<RestoreMirrored> {
        let local = self.topics.get(topic).filter(|_| self.cluster.allows(Feature::MirroredRestores))?;
        let wanted = |at: TopicPartition| {
            let (log, index) = (self.links.foreign_log(at), at.partition as usize);
            let told = LeaderEpoch(told.get(index).copied().unwrap_or(0)).min(log.own_from);
            let is_other_log = source_epochs.get(index).is_some_and(|epoch| *epoch < log.restored_below.0);
            if is_other_log { told } else { told.max(log.restored_below) }
        };
        let differs = local.numbered().any(|(at, _)| self.links.foreign_log(at).restored_below != wanted(at));
        differs.then(|| RestoreMirrored {
            topic,
            restored_below: local.numbered().map(|(at, _)| wanted(at)).collect(),
            renamed_below: Vec::new(),
        })
    }
}

fn without_last_zeros(mut epochs: Vec<u32>) -> Vec<u32> {
    epochs.truncate(epochs.iter().rposition(|epoch| *epoch > 0).map_or(0, |last| last + 1));
    epochs
}
