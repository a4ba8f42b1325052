//! Which facts about links are illegal in an image. Which state may follow which is the controller's policy, and is not judged here.

use super::Link;
use crate::ids::{LinkId, TopicId, TopicPartition};
use crate::limits::{LINKED_EPOCH_MAX, PRODUCER_PREFIX_MAX};
use crate::metadata::configs::copied::is_copied;
use crate::metadata::features::Feature;
use crate::metadata::image::MetadataImage;
use crate::metadata::legality::{Verdict, ensure};
use crate::metadata::names::LINKS_TOPIC;
use crate::metadata::record::{
    ConfigChosen, EpochsRaised, EpochsShown, PartitionsRewound, PartitionsWaiting, RestoreMirrored, TopicLinked,
};
use std::collections::BTreeSet;

impl MetadataImage {
    pub(in crate::metadata) fn check_link(&self, link: &Link) -> Verdict {
        let (step, turn) = self.links.get(link.id).map_or((0, 0), |old| (old.step, old.turn));
        ensure(step.checked_add(1) == Some(link.step), || format!("step {} after {step}", link.step))?;
        ensure(link.turn >= turn, || format!("turn {} after {turn}", link.turn))?;
        self.check_beside_others(link)
    }

    pub(super) fn check_beside_others(&self, link: &Link) -> Verdict {
        for other in self.links.iter().filter(|other| other.id != link.id) {
            ensure(other.name != link.name, || format!("link {} exists", link.name))?;
            if let Some((list, ours, theirs)) = link.terms.overlap(&other.terms) {
                return Err(format!("{list} {ours} overlap with {theirs} of link {}", other.name));
            }
        }
        Ok(())
    }

    pub(in crate::metadata) fn known_link(&self, link: LinkId) -> Result<&Link, String> {
        self.links.get(link).ok_or_else(|| format!("no link {link}"))
    }

    pub(in crate::metadata) fn check_linked(&self, fact: &TopicLinked) -> Verdict {
        let topic = self.open_topic(fact.topic)?;
        let Some(link) = fact.link else { return self.link_of(fact.topic).map(drop) };
        let link = self.known_link(link)?;
        // No two links select one name, so the topic cannot be in another.
        ensure(link.terms.selects_topic(&topic.name), || format!("link {} does not select {}", link.name, topic.name))
    }

    fn link_of(&self, topic: TopicId) -> Result<&Link, String> {
        self.links.of_topic(topic).ok_or_else(|| format!("topic {topic} is in no link"))
    }

    /// Checks that these are distinct partitions of a linked topic, and returns its link.
    fn linked_partitions(&self, topic: TopicId, partitions: impl Iterator<Item = u32>) -> Result<&Link, String> {
        self.distinct_partitions(topic, partitions)?;
        self.link_of(topic)
    }

    fn distinct_partitions(&self, topic: TopicId, partitions: impl Iterator<Item = u32>) -> Verdict {
        let mut seen = BTreeSet::new();
        for partition in partitions {
            let at = TopicPartition { topic, partition };
            ensure(self.topics.partition(at).is_some(), || format!("no partition {at}"))?;
            ensure(seen.insert(partition), || format!("partition {partition} twice"))?;
        }
        Ok(())
    }

    /// Whether an owner's link selects a topic that has not joined it. One that a resync brings gets its epochs before it does.
    fn is_about_to_join(&self, topic: TopicId) -> bool {
        let link = self.open_topic(topic).ok().and_then(|topic| self.links.selecting(&topic.name));
        link.is_some_and(|link| link.state.owns())
            && self.links.of_topic(topic).is_none()
            && self.cluster.allows(Feature::LinkRecovery)
    }

    pub(in crate::metadata) fn check_raised(&self, fact: &EpochsRaised) -> Verdict {
        self.distinct_partitions(fact.topic, fact.partitions.iter().map(|raised| raised.partition))?;
        if !self.is_about_to_join(fact.topic) {
            let link = self.link_of(fact.topic)?;
            // An owner's own batches would become foreign, and their open transactions be aborted. After a recovery they are above the lost epochs.
            ensure(!link.state.owns() || link.is_unchecked, || format!("this cluster owns link {}", link.name))?;
        }
        fact.partitions.iter().try_for_each(|raised| {
            let old =
                self.links.foreign_log(TopicPartition { topic: fact.topic, partition: raised.partition }).own_from;
            ensure(old < raised.own_from && raised.own_from.0 <= LINKED_EPOCH_MAX, || {
                format!("partition {}: own epochs from {} after {old}", raised.partition, raised.own_from)
            })
        })
    }

    pub(in crate::metadata) fn check_shown(&self, fact: &EpochsShown) -> Verdict {
        self.linked_partitions(fact.topic, fact.partitions.iter().map(|shown| shown.partition))?;
        fact.partitions.iter().try_for_each(|shown| {
            let at = TopicPartition { topic: fact.topic, partition: shown.partition };
            let (old, new) = (self.links.foreign_log(at).shown, shown.epoch);
            ensure(old < new && new.0 <= LINKED_EPOCH_MAX, || format!("{at}: shown epoch {new} after {old}"))
        })
    }

    pub(in crate::metadata) fn check_mirrored_restore(&self, fact: &RestoreMirrored) -> Verdict {
        self.link_of(fact.topic)?;
        (0..).zip(&fact.restored_below).chain((0..).zip(&fact.renamed_below)).try_for_each(|(partition, epoch)| {
            let at = TopicPartition { topic: fact.topic, partition };
            ensure(self.topics.partition(at).is_some(), || format!("{at} does not exist"))?;
            let own_from = self.links.foreign_log(at).own_from;
            ensure(*epoch <= own_from, || {
                format!("{at}: restored or renamed below {epoch}, but own epochs from {own_from}")
            })
        })
    }

    pub(in crate::metadata) fn check_rewound(&self, fact: &PartitionsRewound) -> Verdict {
        let link = self.linked_partitions(fact.topic, fact.partitions.iter().map(|rewound| rewound.partition))?;
        fact.partitions.iter().try_for_each(|rewound| {
            let at = TopicPartition { topic: fact.topic, partition: rewound.partition };
            let (log, number) = (self.links.foreign_log(at), rewound.rewind.number);
            ensure(!link.state.takes_writes() || log.is_waiting, || format!("{at} takes writes"))?;
            ensure(log.rewinds().checked_add(1) == Some(number), || {
                format!("{at}: rewind {number} after {}", log.rewinds())
            })?;
            // A further rewind empties the ELR, which may be all that such a partition has.
            let is_led = self.topics.partition(at).is_some_and(|partition| partition.leader.is_some());
            ensure(is_led || number == 1, || format!("{at} has no leader for rewind {number}"))
        })
    }

    pub(in crate::metadata) fn check_waiting(&self, fact: &PartitionsWaiting) -> Verdict {
        let link = self.linked_partitions(fact.topic, fact.partitions.iter().copied())?;
        // Otherwise a partition with acknowledged writes of this cluster could be rewound. A recovery may have lost that it waits.
        ensure(!fact.is_waiting || !link.state.owns() || link.is_unchecked, || {
            format!("this cluster owns link {} already", link.name)
        })
    }

    pub(in crate::metadata) fn check_chosen(&self, fact: &ConfigChosen) -> Verdict {
        ensure(is_copied(&fact.key), || format!("links do not copy {}", fact.key))?;
        self.link_of(fact.topic).map(drop)
    }

    pub(in crate::metadata) fn check_prefix(&self, prefix: u16) -> Verdict {
        let old = self.cluster.base_prefix();
        ensure(old < prefix && prefix <= PRODUCER_PREFIX_MAX, || format!("producer prefix {prefix} after {old}"))
    }

    /// An application's topic must not become the coordinator's, which would overwrite and delete its records.
    pub(in crate::metadata) fn check_links_topic_is_free(&self, version: u16) -> Verdict {
        let is_taken = self.topics.by_name(LINKS_TOPIC).is_some_and(|topic| !topic.holds_links);
        ensure(!is_taken || !Feature::ClusterLinks.is_allowed_at(version), || {
            format!("an application has a topic named {LINKS_TOPIC}")
        })
    }
}
