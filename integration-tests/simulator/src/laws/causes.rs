//! Why a replica may have lost records. Only such a cause lets it lose its eligibility, or its partition elect uncleanly by itself.

use super::law::{Law, holds};
use super::rule::Rule;
use crate::node::Node;
use controller::decide::command::ReportedEnd;
use protocol::ids::{BrokerEpoch, BrokerId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(super) struct Causes {
    /// The last life in which each broker has lost its power or had a faulty disk.
    pub(super) struck_in: BTreeMap<BrokerId, u64>,
    /// The life in which each replica last joined its ISR.
    pub(super) joined_in: BTreeMap<(TopicPartition, BrokerId), u64>,
    /// Members that have just lost their eligibility, although the ISR does not meet the rule. Those that have asked for it under a
    /// leader come with their report.
    pub(super) dropped: Vec<(TopicPartition, BrokerId, Option<ReportedEnd>)>,
    /// The last registration of each broker that was allowed no restart proof.
    pub(super) refused_in: BTreeMap<BrokerId, BrokerEpoch>,
    /// Replicas that had lost their log or its proof, and that a recovery has made members again.
    pub(super) reinstated: BTreeSet<(TopicPartition, BrokerId)>,
    /// Partitions whose last such member had a tainted disk, and which have had no leader since.
    pub(super) lost_with_disk: BTreeSet<TopicPartition>,
    /// Partitions that required only one copy when their ISR last met its rule. A stricter rule adds no copy until it is met.
    pub(super) content_with_one: BTreeSet<TopicPartition>,
}

impl Causes {
    /// A batch is committed.
    pub(super) fn committed(&mut self, before: &MetadataImage, after: &MetadataImage) {
        self.lost_with_disk.retain(|at| after.topics.partition(*at).is_some_and(|state| state.leader.is_none()));
        // No batch leads to the first image after a recovery, so the rules are read from the earlier one.
        self.note_rules(before);
    }

    /// Notes the rule of each partition that can commit records in this image.
    fn note_rules(&mut self, image: &MetadataImage) {
        for topic in image.topics.iter().filter(|topic| topic.is_live()) {
            for (at, state) in topic.numbered() {
                let rule = Rule::of(image, at);
                if !rule.is_met_by(image, &state.isr) {
                    continue;
                }
                if rule.replicas == 1 {
                    self.content_with_one.insert(at);
                } else {
                    self.content_with_one.remove(&at);
                }
            }
        }
    }

    /// Whether a replica may have lost unsynced records since it last joined the ISR.
    pub(super) fn may_have_forgotten(&self, at: TopicPartition, id: BrokerId) -> bool {
        self.struck_in.get(&id).is_some_and(|life| Some(life) >= self.joined_in.get(&(at, id)))
            || self.reinstated.contains(&(at, id))
    }

    /// `is_durable`: the partition has committed records, and has always synced them.
    pub(super) fn judge_dropped(&mut self, at: TopicPartition, node: &Node, is_durable: bool) -> Result<(), String> {
        let id = node.id;
        if node.tainted {
            self.lost_with_disk.insert(at);
            return Ok(());
        }
        self.lost_with_disk.remove(&at);
        let was_struck = self.may_have_forgotten(at, id);
        let what =
            || format!("{at}: broker {id} is dropped with a sound disk; durable: {is_durable}, struck: {was_struck}");
        holds(Law::EligibleStay, (was_struck && !is_durable) || self.reinstated.contains(&(at, id)), what)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::MAIN;
    use crate::testing::calm_world;
    use protocol::metadata::record::{ConfigResource, ConfigSet, Fact, PartitionChange, PartitionsChanged};
    use protocol::testing::applied;

    #[test]
    fn a_stricter_rule_counts_only_once_the_isr_has_met_it() {
        let mut world = calm_world(1);
        assert_eq!(world.go(8_000), Ok(()));
        let mut image = world.quorum.image.clone();
        let topic = image.topics.by_name(MAIN).expect("it was planned").id;
        let at = TopicPartition { topic, partition: 0 };
        let state = image.topics.partition(at).expect("it was planned").clone();
        let require = |copies: &str| {
            let (key, value) = ("min.insync.replicas".to_owned(), copies.to_owned());
            Fact::ConfigSet(ConfigSet { resource: ConfigResource::Topic(topic), key, value })
        };
        let in_sync = |isr: Vec<BrokerId>| {
            let changes = vec![PartitionChange { isr: Some(isr), ..PartitionChange::default() }];
            Fact::PartitionsChanged(PartitionsChanged { topic, changes })
        };
        let alone = vec![state.leader.expect("nothing has failed")];
        let steps =
            [(require("1"), true), (in_sync(alone), true), (require("2"), true), (in_sync(state.replicas), false)];
        let mut causes = Causes::default();
        for (fact, expected) in steps {
            image = applied(&image, &[fact]).0;
            causes.note_rules(&image);
            assert_eq!(causes.content_with_one.contains(&at), expected);
        }
    }
}
