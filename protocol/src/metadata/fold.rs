//! What each fact changes in the image. The facts have passed the checks of `legality`.

use super::brokers::{Broker, BrokerState};
use super::cluster::ClusterImage;
use super::config_values::ConfigsImage;
use super::configs::AUTHORIZATION_KEYS;
use super::delta::Delta;
use super::durability::{DurabilityRule, RULE_KEYS};
use super::features::Feature;
use super::image::MetadataImage;
use super::record::{
    BrokerRef, BrokerRegistered, ConfigResource, Fact, GroupConfigChanged, LeaderChange, PartitionChange,
    PartitionReplicationChanged, PartitionsCreated, TopicDeleted, TopicFollowsGoal, TopicReplicationChanged,
    UncleanElection,
};
use super::topics::{Partition, Topic};
use crate::ids::{TopicId, TopicPartition};

impl MetadataImage {
    /// Changes the image by one fact and notes in `delta` what was changed.
    pub(super) fn fold_into(&mut self, fact: &Fact, delta: &mut Delta) {
        match fact {
            Fact::ClusterFormed(f) => {
                (self.cluster.cluster_id, self.cluster.incarnation) = (f.cluster_id, f.incarnation);
                self.raise_version(f.metadata_version, delta);
            }
            Fact::MetadataVersionFinalized(f) => self.raise_version(f.version, delta),
            Fact::BrokerRegistered(f) => self.fold_registration(f, delta),
            Fact::BrokerFenced(f) => self.update_broker(f, delta, |b| b.state = BrokerState::Fenced),
            Fact::BrokerUnfenced(f) => self.update_broker(f, delta, |b| {
                b.state = BrokerState::Active;
                b.last_unfenced_epoch = Some(f.epoch);
            }),
            Fact::BrokerShutdownBegan(f) => self.update_broker(f, delta, |b| b.state = BrokerState::ShuttingDown),
            Fact::BrokerProved(f) => self.update_broker(f, delta, |b| b.proved = true),
            Fact::BrokerRemoved(f) => self.fold_removal(f, delta),
            Fact::TopicCreated(f) => {
                self.topics.create(f, self.cluster.is_links_topic(&f.name));
                delta.topics.insert(f.topic);
            }
            Fact::PartitionsCreated(f) => self.fold_new_partitions(f, delta),
            Fact::PartitionsChanged(f) => f.changes.iter().for_each(|change| self.change(f.topic, change, delta)),
            Fact::TopicDeleted(f) => self.fold_deletion(f, delta),
            Fact::TopicReplicationChanged(f) => self.fold_replication(f, delta),
            Fact::PartitionReplicationChanged(f) => self.fold_own_factor(f, delta),
            Fact::TopicUndeleted(f) => self.fold_undeletion(f.topic, &f.name, delta),
            Fact::TopicDiscarded(f) => self.fold_discard(f.topic, delta),
            Fact::TopicPurged(f) => self.fold_purge(f.topic, delta),
            Fact::ConfigSet(f) => {
                self.fold_config(f.resource, &f.key, delta, |configs| configs.set(f.resource, &f.key, &f.value));
            }
            Fact::ConfigUnset(f) => {
                self.fold_config(f.resource, &f.key, delta, |configs| configs.unset(f.resource, &f.key));
            }
            Fact::UncleanElection(f) => self.fold_election(f, delta),
            Fact::AccessChanged(f) => {
                self.access.change(f);
                delta.access = true;
            }
            Fact::ListenersAnnounced(f) => {
                self.brokers.announce(f);
                delta.brokers.insert(f.at.broker);
            }
            Fact::GroupConfigChanged(f) => self.fold_group_config(f, delta),
            Fact::DataCentreLost(f) => self.update_cluster(delta, |cluster| cluster.lose(f.clone())),
            Fact::DataCentreReturned(dc) => self.update_cluster(delta, |cluster| cluster.regain(dc)),
            Fact::TopicFollowsGoal(f) => self.fold_follows_goal(f, delta),
            Fact::LinkSet(f) => self.fold_link(f, delta),
            Fact::LinkRemoved(f) => self.fold_link_removal(f.link, delta),
            Fact::TopicLinked(f) => self.fold_membership(f.topic, f.link, delta),
            Fact::EpochsRaised(f) => self.fold_raised(f, delta),
            Fact::EpochsShown(f) => self.fold_shown(f, delta),
            Fact::RestoreMirrored(f) => self.fold_mirrored_restore(f, delta),
            Fact::PartitionsRewound(f) => self.fold_rewound(f, delta),
            Fact::PartitionsWaiting(f) => self.fold_waiting(f, delta),
            Fact::ProducerPrefixChosen(f) => self.update_cluster(delta, |c| c.chosen_prefix = Some(f.prefix)),
            Fact::PrefixLearned(f) => self.update_cluster(delta, |c| c.known_prefixes.push(f.clone())),
            Fact::ClockRead(f) => self.update_cluster(delta, |c| c.clock = Some(f.clone())),
            Fact::BackupSet(f) => self.fold_backup(f, delta),
            Fact::TermBegan(f) => self.fold_term(*f, delta),
            Fact::TenureBegan(f) => self.fold_tenure(*f, delta),
            Fact::BackupAnchored(f) => self.fold_anchor(*f, delta),
            Fact::RestoreBegan(f) => self.fold_restore(f, delta),
            Fact::TopicRestoring(f) => self.fold_restoring(f, delta),
            Fact::RestoreEnded(f) => self.fold_restore_end(f, delta),
            Fact::EventRecorded(f) => self.events.put(f.clone()),
            Fact::ConfigChosen(f) => delta.links |= self.links.choose(f),
        }
    }

    fn fold_removal(&mut self, fact: &BrokerRef, delta: &mut Delta) {
        self.brokers.remove(fact.broker);
        delta.brokers.insert(fact.broker);
        self.forget_configs(ConfigResource::Broker(fact.broker), delta);
    }

    pub(super) fn fold_deletion(&mut self, fact: &TopicDeleted, delta: &mut Delta) {
        self.touch_topic(fact.topic, delta);
        self.keep_readers(fact.topic);
        self.mark_if_copy(fact.topic);
        self.fold_membership(fact.topic, None, delta);
        self.topics.delete(fact.topic, fact.at_ms);
    }

    fn fold_discard(&mut self, topic: TopicId, delta: &mut Delta) {
        self.touch_topic(topic, delta);
        self.topics.discard(topic);
    }

    fn fold_undeletion(&mut self, topic: TopicId, name: &str, delta: &mut Delta) {
        self.touch_topic(topic, delta);
        let is_renamed = self.topics.get(topic).is_some_and(|deleted| deleted.name != name);
        self.topics.undelete(topic, name, |broker| self.brokers.get(broker).is_some());
        if is_renamed {
            self.mark_renamed(topic, delta);
        }
    }

    fn fold_purge(&mut self, topic: TopicId, delta: &mut Delta) {
        self.touch_topic(topic, delta);
        self.forget_foreign_logs(topic, delta);
        self.remember_purge(topic);
        self.topics.purge(topic);
        self.forget_configs(ConfigResource::Topic(topic), delta);
    }

    fn update_cluster(&mut self, delta: &mut Delta, change: impl FnOnce(&mut ClusterImage)) {
        change(&mut self.cluster);
        delta.cluster = true;
    }

    fn fold_follows_goal(&mut self, fact: &TopicFollowsGoal, delta: &mut Delta) {
        self.touch_topic(fact.topic, delta);
        self.topics.set_follows_goal(fact.topic, fact.follows);
    }

    fn fold_registration(&mut self, fact: &BrokerRegistered, delta: &mut Delta) {
        self.cluster.last_broker_epoch = fact.epoch;
        delta.cluster = true;
        self.brokers.register(fact);
        delta.brokers.insert(fact.broker);
    }

    fn fold_new_partitions(&mut self, fact: &PartitionsCreated, delta: &mut Delta) {
        let leader_epoch = self.epoch_of_added(fact.topic, fact.first);
        for (partition, assignment) in (fact.first..).zip(&fact.assignments) {
            self.topics.restore_partition(fact.topic, Partition { leader_epoch, ..assignment.clone().into() });
            delta.partitions.insert(TopicPartition { topic: fact.topic, partition });
        }
    }

    fn fold_group_config(&mut self, fact: &GroupConfigChanged, delta: &mut Delta) {
        self.group_configs.change(fact);
        delta.group_configs = true;
    }

    fn fold_election(&mut self, fact: &UncleanElection, delta: &mut Delta) {
        let at = TopicPartition { topic: fact.topic, partition: fact.partition };
        self.topics.unclean.insert_mut(at, fact.clone());
        delta.partitions.insert(at);
    }

    /// From [`Feature::TopicRestore`] on, a broker that comes back without its data also leaves the ISR of deleted partitions. Partitions
    /// that were deleted earlier may have such members, so their ISR and ELR are emptied when the feature becomes available.
    fn raise_version(&mut self, version: u16, delta: &mut Delta) {
        let begins = !self.cluster.allows(Feature::TopicRestore) && Feature::TopicRestore.is_allowed_at(version);
        self.cluster.metadata_version = version;
        delta.cluster = true;
        let deleted = self.topics.deleted_partitions_after(None).filter(|_| begins);
        let deleted: Vec<_> = deleted.map(|(at, _)| at).collect();
        for TopicPartition { topic, partition } in deleted {
            let (leader, isr, elr) = (LeaderChange::Nobody, Some(Vec::new()), Some(Vec::new()));
            self.change(topic, &PartitionChange { partition, leader, isr, elr, ..Default::default() }, delta);
        }
    }

    fn update_broker(&mut self, at: &BrokerRef, delta: &mut Delta, change: impl FnOnce(&mut Broker)) {
        self.brokers.update(at.broker, change);
        delta.brokers.insert(at.broker);
    }

    fn change(&mut self, topic: TopicId, change: &PartitionChange, delta: &mut Delta) {
        self.topics.change(topic, change);
        delta.partitions.insert(TopicPartition { topic, partition: change.partition });
    }

    /// The replication factor is a part of the durability rule: see [`Self::fold_config`].
    fn fold_replication(&mut self, fact: &TopicReplicationChanged, delta: &mut Delta) {
        let before = self.rule_inputs(fact.topic);
        self.touch_topic(fact.topic, delta);
        self.topics.set_replication_factor(fact.topic, fact.replication_factor);
        self.clear_outdated_elr(fact.topic, before, delta);
    }

    /// Like [`Self::fold_replication`], for the factor of a single partition.
    fn fold_own_factor(&mut self, fact: &PartitionReplicationChanged, delta: &mut Delta) {
        let at = fact.at;
        let rule = |image: &Self| Some(image.partition_rule(image.topics.get(at.topic)?, image.topics.partition(at)?));
        let before = rule(self);
        self.topics.set_own_factor(at, fact.replication_factor);
        let is_led = self.topics.partition(at).is_some_and(|partition| partition.leader.is_some());
        let elr = (is_led && rule(self) != before).then(Vec::new);
        // Like every change of a partition, this raises its epoch.
        self.change(at.topic, &PartitionChange { partition: at.partition, elr, ..Default::default() }, delta);
    }

    fn forget_configs(&mut self, resource: ConfigResource, delta: &mut Delta) {
        if self.configs.forget(resource) {
            delta.configs.insert(resource);
        }
    }

    pub(super) fn touch_topic(&self, topic: TopicId, delta: &mut Delta) {
        delta.topics.insert(topic);
        delta.partitions.extend(self.topics.get(topic).into_iter().flat_map(Topic::numbered).map(|(at, _)| at));
    }

    /// Changes a config value. Where that changes the durability rule of a topic, partitions with a leader lose their ELR, which was
    /// formed under the old rule. Partitions without a leader keep it: nothing has been committed since.
    fn fold_config(
        &mut self,
        resource: ConfigResource,
        key: &str,
        delta: &mut Delta,
        change: impl FnOnce(&mut ConfigsImage),
    ) {
        delta.configs.insert(resource);
        let is_rule = RULE_KEYS.contains(&key);
        let topics: Vec<TopicId> = match resource {
            ConfigResource::Topic(topic) if is_rule => vec![topic],
            ConfigResource::Cluster if is_rule => self.topics.iter().map(|t| t.id).collect(),
            _ => Vec::new(),
        };
        let before: Vec<_> = topics.into_iter().map(|topic| (topic, self.rule_inputs(topic))).collect();
        change(&mut self.configs);
        if resource == ConfigResource::Cluster && AUTHORIZATION_KEYS.contains(&key) {
            self.follow_authorization();
            delta.access = true;
        }
        for (topic, inputs) in before {
            self.clear_outdated_elr(topic, inputs, delta);
        }
    }

    /// What the rules of a topic's partitions follow from, besides their own factors: its configs and its factor.
    fn rule_inputs(&self, topic: TopicId) -> Option<(DurabilityRule, u16)> {
        self.topics.get(topic).map(|topic| (self.configured_rule(topic), topic.replication_factor))
    }

    /// Clears the ELR of each partition whose rule differs from what it was with these [`Self::rule_inputs`].
    fn clear_outdated_elr(&mut self, topic: TopicId, before: Option<(DurabilityRule, u16)>, delta: &mut Delta) {
        let Some((before, now)) = before.zip(self.rule_inputs(topic)).filter(|(before, now)| before != now) else {
            return;
        };
        let Some(entry) = self.topics.get(topic).cloned() else { return };
        for (at, partition) in entry.numbered() {
            let rule = |(configured, factor): (DurabilityRule, u16)| {
                configured.for_factor(partition.own_factor.unwrap_or(factor)).with(partition.protection)
            };
            if rule(before) != rule(now) {
                self.clear_elr(at, delta);
            }
        }
    }

    fn clear_elr(&mut self, at: TopicPartition, delta: &mut Delta) {
        if self.topics.partition(at).is_some_and(|p| p.leader.is_some() && !p.elr.is_empty()) {
            let change = PartitionChange { partition: at.partition, elr: Some(Vec::new()), ..Default::default() };
            self.change(at.topic, &change, delta);
        }
    }
}
