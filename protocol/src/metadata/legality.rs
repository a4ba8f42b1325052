//! Which facts are illegal in an image, because they would lose records or make images differ. No correct controller writes them; a node
//! that reads one stops.
//!
//! All nodes judge alike, by image and fact alone. Policy is the controller's: where replicas are, whether an ISR is large enough, whom to
//! prefer.

use super::brokers::Broker;
use super::configs::groups::{check_group_id, check_group_value};
use super::features::Feature;
use super::image::MetadataImage;
use super::record::{
    Assignment, BrokerRef, BrokerRegistered, ClusterFormed, ConfigResource, ConfigSet, Fact, GroupConfigChanged,
    LeaderChange, ListenersAnnounced, METADATA_VERSION_MAX, METADATA_VERSION_MIN, PartitionChange, PartitionsChanged,
    PartitionsCreated, RecoveryState, TopicCreated, TopicUndeleted, UncleanElection,
};
use super::topics::{Partition, Topic, changed};
use crate::ids::{BrokerId, TopicId};
use std::collections::BTreeSet;

/// Why something is illegal, if it is.
pub(super) type Verdict = Result<(), String>;

pub(super) fn ensure(holds: bool, reason: impl FnOnce() -> String) -> Verdict {
    if holds { Ok(()) } else { Err(reason()) }
}

impl MetadataImage {
    /// Checks whether a fact is legal in this image, and says why if not.
    pub fn check(&self, fact: &Fact) -> Verdict {
        self.check_readable(fact)?;
        match fact {
            Fact::ClusterFormed(f) => self.check_formed(f),
            Fact::MetadataVersionFinalized(f) => self.check_version(f.version),
            Fact::BrokerRegistered(f) => self.check_registered(f),
            Fact::BrokerFenced(f) => self.registered(f, |b| !b.is_fenced()),
            Fact::BrokerUnfenced(f) => {
                self.registered(f, |b| b.is_fenced() && b.proved)?;
                // A process must not continue the leadership of its predecessor: an election comes first.
                let leads = self.topics.led_by(f.broker).next();
                ensure(leads.is_none(), || format!("broker {} still leads {leads:?}", f.broker))
            }
            Fact::BrokerProved(f) => self.registered(f, |b| b.is_fenced() && !b.proved),
            Fact::BrokerShutdownBegan(f) => self.registered(f, Broker::is_active),
            Fact::BrokerRemoved(f) => {
                self.registered(f, Broker::is_fenced)?;
                let replica = self.topics.replicas_on(f.broker).next();
                ensure(replica.is_none(), || format!("broker {} still has a replica of {replica:?}", f.broker))
            }
            Fact::TopicCreated(f) => self.check_topic(f),
            Fact::PartitionsCreated(f) => self.check_created(f),
            Fact::PartitionsChanged(f) => self.check_changed(f),
            Fact::TopicDeleted(f) => ensure(!self.open_topic(f.topic)?.holds_links, || "it holds the links".to_owned()),
            Fact::TopicReplicationChanged(f) => {
                self.live_topic(f.topic)?;
                ensure(f.replication_factor > 0, || "no replicas".to_owned())
            }
            Fact::PartitionReplicationChanged(f) => {
                let exists = self.live_topic(f.at.topic)?.partition(f.at.partition).is_some();
                ensure(exists && f.replication_factor != Some(0), || format!("no partition {}, or no replicas", f.at))
            }
            Fact::TopicUndeleted(f) => self.check_undeleted(f),
            Fact::TopicDiscarded(f) => {
                let restorable = self.topics.get(f.topic).is_some_and(Topic::is_restorable);
                ensure(restorable, || format!("topic {} is not deleted, or was discarded", f.topic))
            }
            Fact::TopicPurged(f) => self.check_purged(f.topic),
            Fact::ConfigSet(f) => self.check_config(f),
            Fact::ConfigUnset(f) => {
                ensure(self.configs.get(f.resource, &f.key).is_some(), || format!("{} is not set", f.key))
            }
            Fact::UncleanElection(f) => self.check_unclean(f),
            Fact::GroupConfigChanged(f) => self.check_group_config(f),
            Fact::DataCentreLost(_) | Fact::EventRecorded(_) | Fact::TenureBegan(_) | Fact::BackupAnchored(_) => Ok(()),
            Fact::DataCentreReturned(dc) => ensure(self.cluster.loss_of(dc).is_some(), || format!("{dc} is not lost")),
            Fact::TopicFollowsGoal(f) => self.live_topic(f.topic).map(drop),
            Fact::AccessChanged(f) => self.access.check(f),
            Fact::ListenersAnnounced(f) => self.check_listeners(f),
            Fact::LinkSet(f) => self.check_link(f),
            Fact::LinkRemoved(f) => self.known_link(f.link).map(drop),
            Fact::TopicLinked(f) => self.check_linked(f),
            Fact::EpochsRaised(f) => self.check_raised(f),
            Fact::EpochsShown(f) => self.check_shown(f),
            Fact::RestoreMirrored(f) => self.check_mirrored_restore(f),
            Fact::PartitionsRewound(f) => self.check_rewound(f),
            Fact::PartitionsWaiting(f) => self.check_waiting(f),
            Fact::ConfigChosen(f) => self.check_chosen(f),
            Fact::ProducerPrefixChosen(f) => self.check_prefix(f.prefix),
            Fact::PrefixLearned(f) => self.cluster.check_learned(f),
            Fact::ClockRead(f) => f.check(),
            Fact::BackupSet(f) => self.check_backup(f),
            Fact::TermBegan(f) => self.check_term(f),
            Fact::RestoreBegan(f) => self.check_restore(f),
            Fact::TopicRestoring(f) => self.check_restoring(f),
            Fact::RestoreEnded(f) => self.check_restore_end(f),
        }
    }

    fn check_purged(&self, topic: TopicId) -> Verdict {
        let deleted = self.topics.get(topic).is_some_and(|t| !t.is_live());
        ensure(deleted, || format!("topic {topic} is not deleted"))
    }

    fn check_topic(&self, f: &TopicCreated) -> Verdict {
        ensure(f.replication_factor > 0 && !f.name.is_empty(), || "no name or no replicas".to_owned())?;
        ensure(self.topics.get(f.topic).is_none(), || format!("topic id {} exists", f.topic))?;
        ensure(self.topics.by_name(&f.name).is_none(), || format!("topic {} exists", f.name))
    }

    fn check_listeners(&self, fact: &ListenersAnnounced) -> Verdict {
        self.registered(&fact.at, Broker::is_fenced)?;
        let names: BTreeSet<_> = fact.listeners.iter().map(|listener| &listener.name).collect();
        ensure(names.len() == fact.listeners.len(), || "two listeners have one name".to_owned())
    }

    /// Checks that every node can read the fact. Drafts and `apply` both pass through here, so no batch holds a fact that is too new.
    fn check_readable(&self, fact: &Fact) -> Verdict {
        let version = if let Fact::ClusterFormed(formed) = fact {
            formed.metadata_version.max(METADATA_VERSION_MIN)
        } else {
            ensure(self.cluster.is_formed(), || "no cluster was formed yet".to_owned())?;
            self.cluster.metadata_version
        };
        fact.check_allowed_at(version).map_err(|error| error.to_string())
    }

    fn check_formed(&self, fact: &ClusterFormed) -> Verdict {
        let (id, now) = (self.cluster.cluster_id, self.cluster.incarnation);
        let first = !self.cluster.is_formed() && fact.incarnation == 1 && !fact.cluster_id.is_nil();
        let again = self.cluster.is_formed() && id == fact.cluster_id && fact.incarnation > now;
        ensure(first || again, || {
            format!("{} incarnation {} after {id} incarnation {now}", fact.cluster_id, fact.incarnation)
        })?;
        let version = fact.metadata_version;
        let floor = self.cluster.metadata_version.max(METADATA_VERSION_MIN);
        ensure((floor..=METADATA_VERSION_MAX).contains(&version), || not_supported(version, floor))?;
        self.check_links_topic_is_free(version)
    }

    fn check_version(&self, version: u16) -> Verdict {
        let floor = self.cluster.metadata_version + 1;
        ensure((floor..=METADATA_VERSION_MAX).contains(&version), || not_supported(version, floor))?;
        self.check_links_topic_is_free(version)?;
        let supports = |b: &Broker| (b.min_metadata_version..=b.max_metadata_version).contains(&version);
        match self.brokers.iter().find(|b| !b.is_fenced() && !supports(b)) {
            Some(b) => Err(format!("broker {} supports up to metadata.version {}", b.id, b.max_metadata_version)),
            None => Ok(()),
        }
    }

    fn check_registered(&self, fact: &BrokerRegistered) -> Verdict {
        let expected = self.cluster.last_broker_epoch.0 + 1;
        ensure(fact.epoch.0 == expected, || format!("broker epoch {} instead of {expected}", fact.epoch))?;
        ensure(fact.broker.0 > 0 && !fact.directories.is_empty(), || "no broker id or no directory".to_owned())?;
        let range = fact.min_metadata_version..=fact.max_metadata_version;
        let version = self.cluster.metadata_version;
        ensure(range.contains(&version), || format!("it supports {range:?}, metadata.version is {version}"))?;
        let old = self.brokers.get(fact.broker);
        ensure(old.is_none_or(Broker::is_fenced), || format!("broker {} is registered and not fenced", fact.broker))?;
        // The broker's claims hold only for the view that they were based on. This also keeps a late request of a dead process from
        // replacing the running one.
        let view = self.brokers.view(fact.broker);
        ensure(fact.seen == view, || format!("made on \"{}\", the image has \"{view}\"", fact.seen))?;
        let known =
            |b: &Broker| b.last_unfenced_epoch.is_some() && b.directories.iter().any(|d| fact.directories.contains(d));
        ensure(!fact.proof_admissible || old.is_some_and(known), || "it has nothing to prove".to_owned())
    }

    fn check_unclean(&self, fact: &UncleanElection) -> Verdict {
        let topic = self.live_topic(fact.topic)?;
        let partition = topic.partition(fact.partition).ok_or_else(|| format!("no partition {}", fact.partition))?;
        ensure(partition.hosts().any(|host| host == fact.leader), || format!("leader {} is no replica", fact.leader))
    }

    fn check_config(&self, fact: &ConfigSet) -> Verdict {
        if let ConfigResource::Topic(topic) = fact.resource {
            self.live_topic(topic)?;
        }
        let version = self.cluster.metadata_version;
        super::configs::check_at(version, fact.resource, &fact.key, &fact.value).map_err(|e| e.message)
    }

    pub(super) fn check_group_config(&self, fact: &GroupConfigChanged) -> Verdict {
        let GroupConfigChanged { group, key, value } = fact;
        match value {
            Some(value) => check_group_id(group).and_then(|()| check_group_value(key, value)).map_err(|e| e.message),
            None => ensure(self.group_configs.get(group, key).is_some(), || format!("{key} is not set")),
        }
    }

    pub(super) fn registered(&self, at: &BrokerRef, holds: impl FnOnce(&Broker) -> bool) -> Verdict {
        let broker = self.brokers.get(at.broker).ok_or_else(|| format!("broker {} is not registered", at.broker))?;
        ensure(broker.epoch == at.epoch, || format!("broker epoch {} instead of {}", at.epoch, broker.epoch))?;
        ensure(holds(broker), || format!("broker {} is {:?}, proved {}", at.broker, broker.state, broker.proved))
    }

    pub(super) fn live_topic(&self, topic: TopicId) -> Result<&Topic, String> {
        self.topics.get(topic).filter(|t| t.is_live()).ok_or_else(|| format!("no live topic {topic}"))
    }

    fn is_unfenced(&self, broker: BrokerId) -> bool {
        self.brokers.get(broker).is_some_and(|b| !b.is_fenced())
    }

    fn check_created(&self, fact: &PartitionsCreated) -> Verdict {
        let topic = self.open_topic(fact.topic)?;
        let count = topic.partitions.len();
        ensure(count == fact.first as usize, || format!("partitions from {} after {count}", fact.first))?;
        for assignment in &fact.assignments {
            check_lists(&assignment.clone().into())?;
            let Assignment { replicas, isr, observers, .. } = assignment;
            ensure(replicas.iter().chain(observers).all(|b| self.brokers.get(*b).is_some()), || {
                format!("unknown broker in {replicas:?} or {observers:?}")
            })?;
            ensure(isr.iter().all(|b| self.is_unfenced(*b)), || format!("fenced in the first ISR {isr:?}"))?;
        }
        Ok(())
    }

    fn check_undeleted(&self, fact: &TopicUndeleted) -> Verdict {
        let topic = self.topics.get(fact.topic).filter(|t| t.is_restorable());
        let topic = topic.ok_or_else(|| format!("topic {} is not deleted, or was discarded", fact.topic))?;
        ensure(!fact.name.is_empty(), || "no name".to_owned())?;
        ensure(!self.cluster.is_links_topic(&fact.name), || format!("{} belongs to the cluster", fact.name))?;
        ensure(self.topics.by_name(&fact.name).is_none(), || format!("topic {} exists", fact.name))?;
        let lost = |p: &Partition| !p.replicas.iter().any(|b| self.brokers.get(*b).is_some());
        let lost = topic.partitions.iter().position(lost);
        ensure(lost.is_none(), || format!("all replicas of partition {lost:?} are on brokers that were removed"))
    }

    /// Partitions of a deleted topic may only lose members of ISR and ELR, which cannot prove their data any more.
    fn check_loss(old: &Partition, change: &PartitionChange) -> Verdict {
        let PartitionChange { partition, leader, isr, elr, .. } = change;
        let still = |new: &Option<Vec<BrokerId>>, old: &[BrokerId]| new.iter().flatten().all(|b| old.contains(b));
        let (lists, leader) = ((isr.clone(), elr.clone()), *leader);
        let moved = *change
            != PartitionChange { partition: *partition, leader, isr: lists.0, elr: lists.1, ..Default::default() };
        let led = matches!(leader, LeaderChange::Broker(_));
        ensure(still(isr, &old.isr) && still(elr, &old.elr) && !moved && !led, || {
            format!("partition {partition} of a deleted topic may only lose members of its ISR and ELR: {change:?}")
        })?;
        check_lists(&changed(old, change))
    }

    fn check_changed(&self, fact: &PartitionsChanged) -> Verdict {
        let deleted =
            self.topics.get(fact.topic).filter(|t| !t.is_live() && self.cluster.allows(Feature::TopicRestore));
        let topic = deleted.map_or_else(|| self.live_topic(fact.topic), Ok)?;
        let mut seen = BTreeSet::new();
        for change in &fact.changes {
            let number = change.partition;
            ensure(seen.insert(number), || format!("partition {number} twice"))?;
            let old = topic.partition(number).ok_or_else(|| format!("no partition {number}"))?;
            let verdict = if topic.is_live() {
                self.check_change(old, change).and_then(|()| self.check_protection(topic, old, change))
            } else {
                Self::check_loss(old, change)
            };
            verdict.map_err(|e| format!("partition {number}: {e}"))?;
        }
        Ok(())
    }

    /// Once a changed rule holds, records are committed that the ELR lacks. So the ELR has to be emptied by the same change.
    fn check_protection(&self, topic: &Topic, old: &Partition, change: &PartitionChange) -> Verdict {
        if change.protection.is_none() {
            return Ok(());
        }
        let new = changed(old, change);
        let commits = new.leader.is_some() && self.satisfies(topic, &new, &new.isr);
        ensure(!commits || new.elr.is_empty(), || {
            format!("ELR {:?} beside an ISR that satisfies the new rule", new.elr)
        })
    }

    /// Checks who is added to the lists. Whether a member may leave the ISR or ELR is the controller's judgement.
    fn check_change(&self, old: &Partition, change: &PartitionChange) -> Verdict {
        let new = changed(old, change);
        check_lists(&new)?;
        let Partition { replicas, adding, removing, isr, elr, .. } = &new;
        let within = |part: &[BrokerId]| part.iter().all(|b| replicas.contains(b));
        ensure(within(adding) && within(removing), || format!("adding {adding:?}, removing {removing:?}"))?;
        ensure(distinct(adding) && distinct(removing) && !adding.iter().any(|b| removing.contains(b)), || {
            format!("adding {adding:?}, removing {removing:?}")
        })?;
        // Replicas come and go only by reassignments.
        let entered = |b: &BrokerId| old.replicas.contains(b) || adding.contains(b);
        ensure(replicas.iter().all(entered), || {
            format!("replicas {:?} to {replicas:?}, adding {adding:?}", old.replicas)
        })?;
        let may_leave = |b: &BrokerId| replicas.contains(b) || old.adding.contains(b) || old.removing.contains(b);
        ensure(old.replicas.iter().all(may_leave), || {
            format!(
                "replicas {:?} to {replicas:?}, of which {:?} and {:?} may leave",
                old.replicas, old.adding, old.removing
            )
        })?;
        // A replica that is removed and added again begins an empty log. In the same epoch, its earlier positions would still count.
        let left = old.hosts().find(|b| new.hosts().all(|host| host != *b));
        ensure(left.is_none() || new.leader_epoch > old.leader_epoch, || {
            format!("{left:?} leaves in the same leader epoch")
        })?;
        let known = |b: BrokerId| old.hosts().any(|host| host == b) || self.brokers.get(b).is_some();
        ensure(new.hosts().all(known), || format!("unknown broker in {replicas:?} or {:?}", new.observers))?;
        let joins_fit = isr.iter().all(|b| old.isr.contains(b) || self.is_unfenced(*b));
        ensure(joins_fit, || format!("a fenced broker enters the ISR: {:?} to {isr:?}", old.isr))?;
        let held = |b: &BrokerId| old.isr.contains(b) || old.elr.contains(b);
        ensure(elr.iter().all(held), || format!("ELR {elr:?} out of ISR {:?}, ELR {:?}", old.isr, old.elr))?;
        let LeaderChange::Broker(leader) = change.leader else {
            let unclean = change.recovery == Some(RecoveryState::Recovering);
            return ensure(!unclean, || "an unclean election without a leader".to_owned());
        };
        ensure(self.is_unfenced(leader), || format!("leader {leader} is fenced or unknown"))?;
        let clean = held(&leader) || change.recovery == Some(RecoveryState::Recovering);
        ensure(clean, || format!("leader {leader} was in neither ISR nor ELR, and the election is not marked unclean"))
    }
}

fn not_supported(version: u16, floor: u16) -> String {
    format!(
        "metadata.version {version}: expected {floor} or more, and this build supports up to {METADATA_VERSION_MAX}"
    )
}

fn distinct(ids: &[BrokerId]) -> bool {
    ids.iter().collect::<BTreeSet<_>>().len() == ids.len()
}

/// Checks the lists of a partition by themselves.
pub(super) fn check_lists(partition: &Partition) -> Verdict {
    let Partition { replicas, isr, elr, leader, observers, promoted, protection, .. } = partition;
    ensure(!replicas.is_empty() && distinct(replicas), || format!("replicas {replicas:?}"))?;
    ensure(distinct(isr) && isr.iter().all(|b| partition.is_electable(*b)), || format!("ISR {isr:?} of {replicas:?}"))?;
    ensure(distinct(elr) && elr.iter().all(|b| partition.is_electable(*b) && !isr.contains(b)), || {
        format!("ELR {elr:?} beside ISR {isr:?} of {replicas:?}")
    })?;
    ensure(distinct(observers) && !observers.iter().any(|b| replicas.contains(b)), || {
        format!("observers {observers:?} beside replicas {replicas:?}")
    })?;
    ensure(distinct(promoted) && promoted.iter().all(|b| observers.contains(b)), || {
        format!("promoted {promoted:?} of observers {observers:?}")
    })?;
    ensure(protection.degraded.is_none_or(|to| to.min_replicas > 0 && to.min_dcs > 0), || format!("{protection:?}"))?;
    ensure(leader.is_none_or(|l| isr.contains(&l)), || format!("leader {leader:?} not in ISR {isr:?}"))
}

#[cfg(test)]
mod tests;
