//! The durability rule. An ISR satisfies it if it has at least min(replication factor, `min.insync.replicas`) members, and these are in at
//! least `min.insync.dcs` data centres. A partition's [`Protection`] adds what its survival goal asks for, or degrades the rule.
//!
//! Producing, the high watermark, the ELR, `describe` and `explain` all use this one implementation. With two, one of them might
//! acknowledge a record that the other considers lost.

use super::image::MetadataImage;
use super::record::ConfigResource;
use super::survival::{Goal, Protection};
use super::topics::{Partition, Topic};
use crate::ids::{BrokerId, TopicId};
use std::collections::BTreeSet;

/// The configs that bear on the rule.
pub const RULE_KEYS: [&str; 2] = ["min.insync.replicas", "min.insync.dcs"];

/// What an ISR must cover for a record to count as kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DurabilityRule {
    /// min(RF, `min.insync.replicas`).
    pub min_replicas: usize,
    /// `min.insync.dcs`.
    pub min_dcs: usize,
    /// In how many racks the members must be. Only a survival goal asks for more than one.
    pub min_racks: usize,
}

impl DurabilityRule {
    /// The rule for a partition with this replication factor: it never asks for more replicas than that.
    pub fn for_factor(self, replication_factor: u16) -> Self {
        Self { min_replicas: self.min_replicas.min(usize::from(replication_factor)), ..self }
    }

    /// The rule for a partition with this protection. A spread never asks for more racks or data centres than replicas.
    pub fn with(self, protection: Protection) -> Self {
        let needed = |goal: Goal| if protection.spread >= goal { self.min_replicas.min(2) } else { 1 };
        let full = Self { min_dcs: self.min_dcs.max(needed(Goal::DataCentre)), min_racks: needed(Goal::Rack), ..self };
        protection.degraded.map_or(full, |limits| Self {
            min_replicas: full.min_replicas.min(limits.min_replicas.into()),
            min_dcs: full.min_dcs.min(limits.min_dcs.into()),
            min_racks: 1,
        })
    }

    /// Whether these members, each with its data centre and rack where known, satisfy the rule. A member named twice counts once.
    pub fn satisfied_by<D: Ord + Copy, R: Ord>(
        &self,
        members: impl IntoIterator<Item = (BrokerId, Option<(D, R)>)>,
    ) -> bool {
        let (mut distinct, mut dcs, mut racks) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        for (member, place) in members {
            distinct.insert(member);
            dcs.extend(place.as_ref().map(|(dc, _)| *dc));
            // Two data centres are two racks, and this is on the path of every write.
            racks.extend(place.filter(|_| self.min_racks > self.min_dcs));
        }
        distinct.len() >= self.min_replicas && dcs.len() >= self.min_dcs && dcs.len().max(racks.len()) >= self.min_racks
    }

    /// Like [`Self::satisfied_by`], with the localities looked up in an image. For callers that check many partitions of one topic.
    pub fn holds(&self, image: &MetadataImage, members: &[BrokerId]) -> bool {
        let place = |b: &BrokerId| image.brokers.get(*b).map(|b| (b.locality.data_centre(), &b.locality.rack));
        self.satisfied_by(members.iter().map(|b| (*b, place(b))))
    }
}

impl MetadataImage {
    /// [`Self::rule_of`] by id; None for an unknown topic.
    pub fn durability_rule(&self, topic: TopicId) -> Option<DurabilityRule> {
        let topic = self.topics.get(topic)?;
        Some(self.rule_of(topic))
    }

    /// The rule of a topic's partitions that have no replication factor of their own, without their protection.
    pub fn rule_of(&self, topic: &Topic) -> DurabilityRule {
        self.configured_rule(topic).for_factor(topic.replication_factor)
    }

    /// The rule of one partition.
    pub fn partition_rule(&self, topic: &Topic, partition: &Partition) -> DurabilityRule {
        self.configured_rule(topic).for_factor(topic.factor_of(partition)).with(partition.protection)
    }

    /// What a topic's configs ask for, whatever the number of replicas.
    pub fn configured_rule(&self, topic: &Topic) -> DurabilityRule {
        let number = |key: &str| -> usize {
            self.config_number(ConfigResource::Topic(topic.id), key)
                .expect("values were checked against the schema before they entered the log")
        };
        let [replicas, dcs] = RULE_KEYS.map(number);
        DurabilityRule { min_replicas: replicas, min_dcs: dcs, min_racks: 1 }
    }

    /// Whether these members satisfy the partition's rule. Members this image does not know cover no data centre.
    pub fn satisfies(&self, topic: &Topic, partition: &Partition, members: &[BrokerId]) -> bool {
        self.partition_rule(topic, partition).holds(self, members)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn satisfied(rule: (usize, usize), members: &[(u32, Option<&str>)]) -> bool {
        let rule = DurabilityRule { min_replicas: rule.0, min_dcs: rule.1, min_racks: 1 };
        rule.satisfied_by(members.iter().map(|(b, dc)| (BrokerId(*b), dc.map(|dc| (dc, ())))))
    }

    #[test]
    fn both_members_and_data_centres_must_suffice() {
        let (a, b) = (Some("a"), Some("b"));
        assert!(satisfied((2, 1), &[(1, a), (2, a)]));
        assert!(!satisfied((2, 1), &[(1, a)]), "one member short");
        assert!(!satisfied((2, 2), &[(1, a), (2, a)]), "one data centre short");
        assert!(satisfied((2, 2), &[(1, a), (2, b)]));
        assert!(!satisfied((1, 1), &[]), "the empty ISR keeps nothing");
    }

    #[test]
    fn a_member_named_twice_counts_once_and_an_unknown_one_covers_no_data_centre() {
        assert!(!satisfied((2, 1), &[(1, Some("a")), (1, Some("a"))]));
        assert!(!satisfied((2, 2), &[(1, Some("a")), (2, None)]));
        assert!(satisfied((2, 1), &[(1, Some("a")), (2, None)]));
    }

    #[test]
    fn a_spread_asks_for_two_racks_or_data_centres_until_it_is_degraded() {
        use crate::metadata::survival::Degraded;
        let holds = |spread, degraded, places: [(&str, &str); 2]| {
            let rule =
                DurabilityRule { min_replicas: 2, min_dcs: 1, min_racks: 1 }.with(Protection { spread, degraded });
            rule.satisfied_by((1..).map(BrokerId).zip(places.map(Some)))
        };
        let [one_rack, two_racks, two_dcs] = [("a", "1"), ("a", "2"), ("b", "1")].map(|second| [("a", "1"), second]);
        assert!(holds(Goal::Broker, None, one_rack));
        assert!(
            !holds(Goal::Rack, None, one_rack)
                && holds(Goal::Rack, None, two_racks)
                && holds(Goal::Rack, None, two_dcs)
        );
        assert!(!holds(Goal::DataCentre, None, two_racks) && holds(Goal::DataCentre, None, two_dcs));
        assert!(holds(Goal::DataCentre, Some(Degraded { min_replicas: 2, min_dcs: 1, since_ms: 0 }), one_rack));
    }

    #[test]
    fn the_rule_never_asks_for_more_members_than_the_topic_has() {
        let topic = TopicId::default();
        let created =
            crate::metadata::record::TopicCreated { topic, name: "t".into(), replication_factor: 1, created_ms: 0 };
        let mut image = MetadataImage::default();
        image.topics.create(&created, false);
        assert_eq!(
            image.durability_rule(topic),
            Some(DurabilityRule { min_replicas: 1, min_dcs: 1, min_racks: 1 }),
            "the default asks 2"
        );
        image.configs.set(ConfigResource::Topic(topic), "min.insync.dcs", "2");
        let rule = image.durability_rule(topic).expect("it was created");
        assert_eq!(rule.min_dcs, 2, "data centres are not capped: one replica can never satisfy two");
        assert_eq!(image.durability_rule(TopicId(uuid::Uuid::from_u128(9))), None);
    }
}
