//! What the facts about links change in the image. The facts have passed the checks of `legality`.
//!
//! A link's topics are live, and selected by its terms. Only a linked partition waits. Every change of a [`ForeignLog`] raises the
//! partition epoch, so an ISR change that was proposed before it is refused. `own_from` never falls, and never exceeds the leader epoch.

use super::{ForeignLog, Link, LinksImage, SpentEpochsRestored, Terms};
use crate::ids::{LeaderEpoch, LinkId, TopicId, TopicPartition};
use crate::limits::{LINK_EPOCH_CHOICES, PURGED_COPIES_MAX, RECOVERY_GAP};
use crate::metadata::delta::Delta;
use crate::metadata::features::Feature;
use crate::metadata::image::MetadataImage;
use crate::metadata::record::{
    ConfigChosen, EpochsRaised, EpochsShown, PartitionsRewound, PartitionsWaiting, RestoreMirrored,
};
use crate::metadata::recovery::epoch_floor;
use crate::metadata::topics::{Partition, Topic};
use std::sync::Arc;

impl LinksImage {
    /// Returns whether that is new.
    pub(in crate::metadata) fn choose(&mut self, fact: &ConfigChosen) -> bool {
        let keys = self.chosen.get(&fact.topic).cloned().unwrap_or_default();
        self.chosen.insert_mut(fact.topic, keys.insert(fact.key.clone()));
        !keys.contains(&fact.key)
    }

    /// Takes a topic out of its link, if it has one, and puts it into `link`.
    pub(super) fn move_topic(&mut self, topic: TopicId, link: Option<LinkId>) {
        if let Some(old) = self.link_by_topic.get(&topic).copied() {
            self.link_by_topic.remove_mut(&topic);
            self.chosen.remove_mut(&topic);
            match self.topics_by_link.get(&old).map(|topics| topics.remove(&topic)) {
                Some(rest) if !rest.is_empty() => self.topics_by_link.insert_mut(old, rest),
                _ => _ = self.topics_by_link.remove_mut(&old),
            }
        }
        if let Some(link) = link {
            self.link_by_topic.insert_mut(topic, link);
            let topics = self.topics_by_link.get(&link).cloned().unwrap_or_default();
            self.topics_by_link.insert_mut(link, topics.insert(topic));
        }
    }
}

impl MetadataImage {
    pub(in crate::metadata) fn fold_link(&mut self, link: &Link, delta: &mut Delta) {
        let old = self.links.get(link.id).cloned();
        self.links.links.insert_mut(link.id, link.clone());
        delta.links = true;
        let before = old.as_ref().map(|old| &old.terms);
        if before.is_none_or(|t| t.topics != link.terms.topics || t.excluded_topics != link.terms.excluded_topics) {
            self.follow_terms(link, before, delta);
        }
        let gives_up = old.is_some_and(|old| old.state.owns()) && !link.state.owns();
        let partitions: Vec<_> = self.links.topics_of(link.id).flat_map(|topic| self.partitions_of(topic)).collect();
        if gives_up {
            for at in &partitions {
                self.links.chosen.remove_mut(&at.topic);
                self.change_foreign(*at, delta, |partition, log| {
                    partition.leader_epoch = partition.leader_epoch.next();
                    log.own_from = partition.leader_epoch;
                });
            }
        }
        delta.partitions.extend(partitions);
    }

    /// Membership follows here and not in facts of its own, since those of all topics might not fit one batch. A topic that the terms
    /// selected before without it being linked is a local one with a clashing name, and stays out.
    fn follow_terms(&mut self, link: &Link, before: Option<&Terms>, delta: &mut Delta) {
        let moves = |topic: &Topic| match self.links.of_topic(topic.id) {
            Some(own) => (own.id == link.id && !link.terms.selects_topic(&topic.name)).then_some((topic.id, None)),
            None => {
                let is_new =
                    link.terms.selects_topic(&topic.name) && before.is_none_or(|t| !t.selects_topic(&topic.name));
                (link.state.owns() && is_new && !self.backup.is_restoring(topic.id))
                    .then_some((topic.id, Some(link.id)))
            }
        };
        let moves: Vec<_> = self.topics.iter().filter(|topic| topic.is_live()).filter_map(moves).collect();
        for (topic, link) in moves {
            self.fold_membership(topic, link, delta);
        }
    }

    pub(in crate::metadata) fn fold_link_removal(&mut self, link: LinkId, delta: &mut Delta) {
        let topics: Vec<_> = self.links.topics_of(link).collect();
        for topic in topics {
            self.fold_membership(topic, None, delta);
        }
        self.links.links.remove_mut(&link);
        delta.links = true;
    }

    /// A partition stops waiting when it leaves its link, since no coordinator would ever rewind it.
    pub(in crate::metadata) fn fold_membership(&mut self, topic: TopicId, link: Option<LinkId>, delta: &mut Delta) {
        if self.links.link_by_topic.get(&topic).copied() == link {
            return;
        }
        self.links.move_topic(topic, link);
        delta.links = true;
        for at in self.partitions_of(topic) {
            delta.partitions.insert(at);
            if self.links.foreign_log(at).is_waiting {
                self.change_foreign(at, delta, |_, log| log.is_waiting = false);
            }
        }
    }

    /// For a topic that is about to be purged.
    pub(in crate::metadata) fn forget_foreign_logs(&mut self, topic: TopicId, delta: &mut Delta) {
        let spent_by = |at: TopicPartition| {
            let own_from = self.links.foreign.get(&at).filter(|log| !log.is_untouched())?.own_from;
            Some(self.topics.partition(at)?.leader_epoch.next().0.saturating_sub(own_from.0))
        };
        let most = self.partitions_of(topic).into_iter().filter_map(spent_by).max();
        if let Some(count) = most.filter(|_| self.cluster.allows(Feature::DistinctEpochs)) {
            let all = Arc::make_mut(&mut self.links.spent_epochs);
            all.retain(|spent| spent.topic != topic);
            all.push(SpentEpochsRestored { topic, count });
            all.drain(..all.len().saturating_sub(PURGED_COPIES_MAX));
        }
        for at in self.partitions_of(topic) {
            delta.links |= self.links.foreign.remove_mut(&at);
        }
    }

    /// The leader epoch of partitions that are added to a topic with `count` of them. Another cluster that has the topic may add the same
    /// ones, so they start in the epochs that a link or a restore has given this cluster.
    pub(in crate::metadata) fn epoch_of_added(&self, topic: TopicId, count: u32) -> LeaderEpoch {
        let is_distinct = self.cluster.allows(Feature::DistinctEpochs);
        let inherits = self.links.of_topic(topic).map_or(is_distinct, |link| link.state.owns());
        let first = TopicPartition { topic, partition: 0 };
        let existing = self
            .links
            .foreign
            .range(first..TopicPartition { topic, partition: count })
            .filter(|(_, log)| inherits && !log.is_untouched());
        let epochs = existing.map(|(at, log)| match self.topics.partition(*at) {
            Some(partition) if is_distinct => partition.leader_epoch,
            _ => log.own_from,
        });
        epochs.fold(self.cluster.first_leader_epoch(), Ord::max)
    }

    /// How many of its own epochs a mirror skips. That differs between links, and after a recovery that may have lost the same raise.
    fn skipped_epochs(&self, topic: TopicId) -> u32 {
        let link = self.links.of_topic(topic).filter(|_| self.cluster.allows(Feature::DistinctEpochs));
        let floor = epoch_floor(self.cluster.incarnation).0;
        link.map_or(0, |link| link.id.0.as_fields().0.wrapping_add(floor) % LINK_EPOCH_CHOICES)
    }

    pub(in crate::metadata) fn fold_raised(&mut self, fact: &EpochsRaised, delta: &mut Delta) {
        // If a recovery has lost this raise, the logs have the epochs that followed it.
        let is_repeated = self.links.of_topic(fact.topic).is_some_and(|link| link.is_unchecked);
        let skipped = self.skipped_epochs(fact.topic) + if is_repeated { RECOVERY_GAP } else { 0 };
        let spent = self.links.spent_epochs.iter().find(|of| of.topic == fact.topic).map_or(0, |of| of.count);
        for raised in &fact.partitions {
            self.change_foreign(
                TopicPartition { topic: fact.topic, partition: raised.partition },
                delta,
                |partition, log| {
                    // A new copy may have had an earlier life here, of whose end some broker has yet to hear.
                    let skipped = if log.own_from.0 == 0 { skipped.saturating_add(spent) } else { skipped };
                    partition.leader_epoch =
                        partition.leader_epoch.next().max(LeaderEpoch(raised.own_from.0.saturating_add(skipped)));
                    log.own_from = raised.own_from;
                },
            );
        }
    }

    pub(in crate::metadata) fn fold_shown(&mut self, fact: &EpochsShown, delta: &mut Delta) {
        for shown in &fact.partitions {
            let at = TopicPartition { topic: fact.topic, partition: shown.partition };
            self.change_foreign(at, delta, |_, log| log.shown = shown.epoch);
        }
    }

    pub(in crate::metadata) fn fold_mirrored_restore(&mut self, fact: &RestoreMirrored, delta: &mut Delta) {
        let count = fact.restored_below.len().max(fact.renamed_below.len());
        for (index, at) in self.partitions_of(fact.topic).into_iter().enumerate().take(count) {
            self.change_foreign(at, delta, |_, log| {
                log.restored_below = fact.restored_below.get(index).copied().unwrap_or(log.restored_below);
                log.renamed_below = fact.renamed_below.get(index).copied().unwrap_or(log.renamed_below);
            });
        }
    }

    /// For a topic that was just undeleted under another name, which has raised its leader epochs and partition epochs.
    pub(in crate::metadata) fn mark_renamed(&mut self, topic: TopicId, delta: &mut Delta) {
        if !self.cluster.allows(Feature::MirroredRestores) {
            return;
        }
        for at in self.partitions_of(topic) {
            let Some(renamed_below) = self.topics.partition(at).map(|partition| partition.leader_epoch) else {
                continue;
            };
            let log = ForeignLog { renamed_below, ..self.links.foreign_log(at) };
            self.links.foreign.insert_mut(at, log);
            delta.partitions.insert(at);
        }
        delta.links = true;
    }

    /// A member of the ELR may have missed the rewind before this one. It would then begin with an empty log, and must not be elected.
    pub(in crate::metadata) fn fold_rewound(&mut self, fact: &PartitionsRewound, delta: &mut Delta) {
        let has_diverged = self.links.of_topic(fact.topic).is_some_and(|link| link.state.has_diverged());
        let is_reported = has_diverged && self.cluster.allows(Feature::DistinctEpochs);
        for rewound in &fact.partitions {
            self.change_foreign(
                TopicPartition { topic: fact.topic, partition: rewound.partition },
                delta,
                |partition, log| {
                    partition.leader_epoch = partition.leader_epoch.next();
                    if is_reported {
                        log.reported_rewind = rewound.rewind.number;
                    }
                    if log.rewind.replace(rewound.rewind).is_some() {
                        partition.elr.clear();
                    }
                },
            );
        }
    }

    pub(in crate::metadata) fn fold_waiting(&mut self, fact: &PartitionsWaiting, delta: &mut Delta) {
        for partition in fact.partitions.iter().copied() {
            let at = TopicPartition { topic: fact.topic, partition };
            self.change_foreign(at, delta, |_, log| log.is_waiting = fact.is_waiting);
        }
    }

    pub(in crate::metadata) fn change_foreign(
        &mut self,
        at: TopicPartition,
        delta: &mut Delta,
        change: impl FnOnce(&mut Partition, &mut ForeignLog),
    ) {
        let Some(mut partition) = self.topics.partition(at).cloned() else { return };
        let mut log = self.links.foreign_log(at);
        change(&mut partition, &mut log);
        partition.partition_epoch = partition.partition_epoch.next();
        self.topics.set_partition(at, partition);
        // The default has no entry, so that equal images have equal maps.
        if log == ForeignLog::default() {
            self.links.foreign.remove_mut(&at);
        } else {
            self.links.foreign.insert_mut(at, log);
        }
        delta.links = true;
        delta.partitions.insert(at);
    }

    fn partitions_of(&self, topic: TopicId) -> Vec<TopicPartition> {
        self.topics.get(topic).into_iter().flat_map(Topic::numbered).map(|(at, _)| at).collect()
    }
}
