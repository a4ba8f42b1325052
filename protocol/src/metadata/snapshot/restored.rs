//! The facts of a snapshot: how an image is written as such facts, and restored from them.
//!
//! A fact that no image can contain is refused, even if the checksums of the stream were right.

use super::super::backup::{Anchor, Backup, BackupImage, Restore, RestoringRestored, Tenure, Term};
use super::super::brokers::{Broker, BrokersImage};
use super::super::cluster::ClusterImage;
use super::super::configs::{self, AUTHORIZATION_KEYS};
use super::super::deleted_copies::DeletedCopy;
use super::super::events::Event;
use super::super::former_readers::FormerReaders;
use super::super::image::MetadataImage;
use super::super::legality::{Verdict, check_lists, ensure};
use super::super::links::{ForeignLogRestored, Link, SpentEpochsRestored};
use super::super::purged_topics::PurgedTopic;
use super::super::record::{
    BrokerRef, ConfigChosen, ConfigResource, ConfigSet, DataCentreLost, FactTooNew, GroupConfigChanged, KnownPrefix,
    ListenersAnnounced, METADATA_VERSION_MAX, METADATA_VERSION_MIN, PartitionReplicationChanged, ProducerPrefixChosen,
    TopicFollowsGoal, TopicLinked, UncleanElection,
};
use super::super::time::ClockReading;
use super::super::topics::{Partition, Topic, number};
use crate::ids::{BatchNo, LeaderEpoch, TopicId, TopicPartition};
use crate::limits::SNAPSHOT_PARTITIONS_PER_FACT;
use access::{Access, Change};
use rpds::VectorSync;

/// One fact of a snapshot. Each restores a part of the image as it was.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub enum Restored {
    /// The first one.
    SnapshotBegan(SnapshotBegan),
    /// Identity, versions, counters.
    ClusterRestored(ClusterImage),
    BrokerRestored(Broker),
    /// One topic. Its partitions follow at once.
    TopicRestored(Topic),
    /// Partitions `first..first+n` of a topic.
    PartitionsRestored(PartitionsRestored),
    ConfigRestored(ConfigSet),
    /// A partition's latest unclean election.
    UncleanRestored(UncleanElection),
    /// The last one.
    SnapshotEnded(SnapshotEnded),
    /// Details of the latest recovery of the quorum. Only written for a cluster that was recovered: older builds do not know it, and do not
    /// have such clusters.
    RecoveryRestored(RecoveryRestored),
    /// A user, an ACL or a quota.
    AccessRestored(Change),
    /// The listeners of a broker, if it has several for applications.
    ListenersRestored(ListenersAnnounced),
    /// A config value of a consumer group.
    GroupConfigRestored(GroupConfigChanged),
    /// The replication factor of a partition that has its own.
    FactorRestored(PartitionReplicationChanged),
    /// A data centre that counts as lost.
    LossRestored(DataCentreLost),
    /// A topic whose replication factor follows its survival goal.
    FollowsGoalRestored(TopicFollowsGoal),
    /// Only written if the latest failover was provably safe.
    LosslessRestored(LosslessRestored),
    LinkRestored(Link),
    /// A topic that belongs to a link.
    LinkedTopicRestored(TopicLinked),
    /// What links have done to a partition.
    ForeignLogRestored(ForeignLogRestored),
    /// Only written if the prefix of producer ids is not the one derived from the cluster's id.
    PrefixRestored(ProducerPrefixChosen),
    BackupRestored(Backup),
    /// One of the latest terms of archivists.
    TermRestored(Term),
    /// The restore from a backup that is under way, or the last one.
    RestoreRestored(Restore),
    /// A topic of the restore that is under way.
    RestoringRestored(RestoringRestored),
    EventRestored(Event),
    ChoiceRestored(ConfigChosen),
    /// Only written for a cluster that was recovered more than once.
    AncestorsRestored(AncestorsRestored),
    /// One of the latest tenures of active controllers.
    TenureRestored(Tenure),
    /// Who could read a deleted topic.
    ReadersRestored(FormerReaders),
    /// A deleted topic that another cluster owned.
    CopyRestored(DeletedCopy),
    /// One of the latest anchors of the backup.
    AnchorRestored(Anchor),
    /// One of the latest purged topics with foreign batches.
    SpentEpochsRestored(SpentEpochsRestored),
    /// Only written after a recovery or failover that was not provably safe.
    LossyRestored(LossyRestored),
    /// One of the latest purged topics.
    PurgeRestored(PurgedTopic),
    /// A prefix of producer ids that the peer of a link, or a restored backup, has named.
    KnownPrefixRestored(KnownPrefix),
    /// Only written for a cluster that has a life.
    LifeRestored(LifeRestored),
    /// The latest reading of the cluster's clock.
    ClockRestored(ClockReading),
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct LifeRestored {
    /// See [`ClusterImage::life`].
    pub life: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct AncestorsRestored {
    /// See [`ClusterImage::ancestors`].
    pub incarnations: Vec<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct SnapshotBegan {
    /// Batches that the image contains.
    pub batch_no: BatchNo,
    /// Chain hash after them.
    pub chain_hash: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct SnapshotEnded {
    /// Number of facts between the first and the last one.
    pub records: u64,
    /// Their hash, see [`super::image_hash`].
    pub image_hash: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct RecoveryRestored {
    /// Controllers that voted before it, at least one.
    pub former_voters: u16,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct LosslessRestored {
    /// See [`ClusterImage::lossless_since`].
    pub since: LeaderEpoch,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct LossyRestored {
    /// See [`ClusterImage::lossy_at_ms`].
    pub at_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct PartitionsRestored {
    pub topic: TopicId,
    /// Number of the first one. Equals the number of partitions restored before.
    pub first: u32,
    /// In order of number.
    pub partitions: Vec<Partition>,
}

/// The facts of an image in the order in which they are restored, without the first and the last one.
pub fn records(image: &MetadataImage) -> impl Iterator<Item = Restored> {
    // These patterns name every field, so that a new part of the image does not compile until it is written here. `SnapshotBegan` has
    // the batch number and the chain hash, and `Access::changes` covers the three parts of `Access`.
    let MetadataImage {
        batch_no: _,
        chain_hash: _,
        cluster,
        brokers,
        topics,
        configs,
        group_configs,
        access,
        links,
        backup,
        events,
    } = image;
    let BrokersImage { brokers } = brokers;
    let Access { authorizer: _, credentials: _, quotas: _ } = access;
    let (topics, unclean) = topics.stored_parts();
    let (links, linked, foreign) = links.stored_parts();

    let prefix = cluster.chosen_prefix.map(|prefix| Restored::PrefixRestored(ProducerPrefixChosen { prefix }));
    let listeners = brokers.values().filter(|broker| !broker.listeners.is_empty()).map(|broker| {
        let at = BrokerRef { broker: broker.id, epoch: broker.epoch };
        Restored::ListenersRestored(ListenersAnnounced { at, listeners: broker.listeners.clone() })
    });
    let brokers =
        brokers.values().map(|broker| Restored::BrokerRestored(Broker { listeners: Vec::new(), ..broker.clone() }));
    let topics = topics.flat_map(|topic| {
        std::iter::once(head(topic)).chain(partitions(topic)).chain(own_factors(topic)).chain(follows_goal(topic))
    });
    let configs = configs.iter().map(|(resource, key, value)| {
        Restored::ConfigRestored(ConfigSet { resource, key: key.to_owned(), value: value.to_owned() })
    });
    of_cluster(cluster)
        .chain(brokers)
        .chain(topics)
        .chain(configs)
        .chain(unclean.cloned().map(Restored::UncleanRestored))
        .chain(access.changes().map(Restored::AccessRestored))
        .chain(of_deleted_topics(image))
        .chain(listeners)
        .chain(group_configs.facts().map(Restored::GroupConfigRestored))
        .chain(links.map(Restored::LinkRestored))
        .chain(linked.map(Restored::LinkedTopicRestored))
        .chain(foreign.map(Restored::ForeignLogRestored))
        .chain(image.links.stored_choices().map(Restored::ChoiceRestored))
        .chain(image.links.stored_spent_epochs().map(Restored::SpentEpochsRestored))
        .chain(prefix)
        .chain(cluster.known_prefixes.iter().cloned().map(Restored::KnownPrefixRestored))
        .chain(of_backup(backup))
        .chain(events.iter().cloned().map(Restored::EventRestored))
}

fn of_cluster(cluster: &ClusterImage) -> impl Iterator<Item = Restored> {
    let recovery = RecoveryRestored { former_voters: cluster.former_voters };
    let recovery = (recovery.former_voters > 0).then_some(Restored::RecoveryRestored(recovery));
    let losses = cluster.lost_dcs.iter().cloned().map(Restored::LossRestored);
    let lossless = cluster.lossless_since.map(|since| Restored::LosslessRestored(LosslessRestored { since }));
    let lossy = cluster.lossy_at_ms.map(|at_ms| Restored::LossyRestored(LossyRestored { at_ms }));
    let ancestors = AncestorsRestored { incarnations: cluster.ancestors.clone() };
    let ancestors = (!cluster.ancestors.is_empty()).then_some(Restored::AncestorsRestored(ancestors));
    let life = (cluster.life > 0).then_some(Restored::LifeRestored(LifeRestored { life: cluster.life }));
    let clock = cluster.clock.clone().map(Restored::ClockRestored);
    let cluster = ClusterImage {
        life: 0,
        clock: None,
        former_voters: 0,
        lost_dcs: Vec::new(),
        lossless_since: None,
        lossy_at_ms: None,
        chosen_prefix: None,
        known_prefixes: Vec::new(),
        ancestors: Vec::new(),
        ..cluster.clone()
    };
    std::iter::once(Restored::ClusterRestored(cluster))
        .chain(recovery)
        .chain(losses)
        .chain(lossless)
        .chain(lossy)
        .chain(ancestors)
        .chain(life)
        .chain(clock)
}

fn of_deleted_topics(image: &MetadataImage) -> impl Iterator<Item = Restored> {
    let copies = image.topics.copies.iter().map(|topic| Restored::CopyRestored(DeletedCopy { topic: *topic }));
    let purged = image.topics.purged.iter().copied().map(Restored::PurgeRestored);
    image.topics.readers.values().cloned().map(Restored::ReadersRestored).chain(copies).chain(purged)
}

fn of_backup(image: &BackupImage) -> impl Iterator<Item = Restored> {
    let BackupImage { backup, terms, tenures, anchors, restore, restoring } = image;
    let topics = restoring.iter().map(|(topic, source)| RestoringRestored { topic: *topic, source: *source });
    let backup = backup.iter().cloned().map(Restored::BackupRestored);
    backup
        .chain(terms.iter().copied().map(Restored::TermRestored))
        .chain(tenures.iter().copied().map(Restored::TenureRestored))
        .chain(anchors.iter().copied().map(Restored::AnchorRestored))
        .chain(restore.iter().cloned().map(Restored::RestoreRestored))
        .chain(topics.map(Restored::RestoringRestored))
}

/// Checks that every node of a cluster can read a fact of its snapshot.
pub(super) fn check_readable(cluster: &ClusterImage, fact: &Restored) -> Result<(), FactTooNew> {
    // A cluster that was not formed yet has version 0, and has snapshots too.
    fact.check_allowed_at(cluster.metadata_version.max(METADATA_VERSION_MIN))
}

fn head(topic: &Topic) -> Restored {
    Restored::TopicRestored(Topic {
        partitions: VectorSync::new_sync(),
        follows_goal: false,
        holds_links: false,
        ..topic.clone()
    })
}

fn follows_goal(topic: &Topic) -> Option<Restored> {
    topic.follows_goal.then_some(Restored::FollowsGoalRestored(TopicFollowsGoal { topic: topic.id, follows: true }))
}

fn partitions(topic: &Topic) -> impl Iterator<Item = Restored> {
    let mut rest = topic.partitions.iter();
    (0..topic.partitions.len()).step_by(SNAPSHOT_PARTITIONS_PER_FACT).map(move |first| {
        let group = rest.by_ref().take(SNAPSHOT_PARTITIONS_PER_FACT);
        Restored::PartitionsRestored(PartitionsRestored {
            topic: topic.id,
            first: number(first),
            partitions: group.map(|partition| Partition { own_factor: None, ..partition.clone() }).collect(),
        })
    })
}

fn own_factors(topic: &Topic) -> impl Iterator<Item = Restored> {
    let own = topic.numbered().filter(|(_, partition)| partition.own_factor.is_some());
    own.map(|(at, p)| Restored::FactorRestored(PartitionReplicationChanged { at, replication_factor: p.own_factor }))
}

/// Adds what a fact restores to the image. Fails if no image can contain it.
pub(super) fn restore(image: &mut MetadataImage, fact: Restored) -> Verdict {
    let cluster = if let Restored::ClusterRestored(cluster) = &fact { cluster } else { &image.cluster };
    check_readable(cluster, &fact).map_err(|error| error.to_string())?;
    match fact {
        Restored::ClusterRestored(f) => restore_cluster(image, f),
        Restored::RecoveryRestored(f) => restore_recovery(&mut image.cluster, f.former_voters),
        Restored::BrokerRestored(f) => restore_broker(image, f),
        Restored::TopicRestored(f) => restore_topic(image, f),
        Restored::PartitionsRestored(f) => restore_partitions(image, f),
        Restored::FactorRestored(f) => {
            let is_first = image.topics.partition(f.at).is_some_and(|partition| partition.own_factor.is_none());
            ensure(is_first && f.replication_factor > Some(0), || format!("the replication factor of {}", f.at))?;
            image.topics.set_own_factor(f.at, f.replication_factor);
            Ok(())
        }
        Restored::LossRestored(f) => restore_loss(&mut image.cluster, f),
        Restored::LosslessRestored(f) => restore_lossless(&mut image.cluster, f.since),
        Restored::LossyRestored(f) => restore_lossy(&mut image.cluster, f.at_ms),
        Restored::LifeRestored(f) => restore_life(&mut image.cluster, f.life),
        Restored::ClockRestored(f) => restore_clock(&mut image.cluster, f),
        Restored::AncestorsRestored(f) => restore_ancestors(&mut image.cluster, f.incarnations),
        Restored::FollowsGoalRestored(f) => restore_follows_goal(image, f),
        Restored::ConfigRestored(f) => restore_config(image, &f),
        Restored::UncleanRestored(f) => {
            let at = TopicPartition { topic: f.topic, partition: f.partition };
            ensure(image.topics.partition(at).is_some(), || format!("an election of unknown partition {at}"))?;
            image.topics.unclean.insert_mut(at, f);
            Ok(())
        }
        Restored::AccessRestored(f) => {
            image.access.check(&f)?;
            image.access.change(&f);
            Ok(())
        }
        Restored::ListenersRestored(f) => {
            let broker = image.brokers.get(f.at.broker).filter(|broker| broker.epoch == f.at.epoch);
            ensure(broker.is_some_and(|b| b.listeners.is_empty()), || format!("listeners of broker {}", f.at.broker))?;
            image.brokers.announce(&f);
            Ok(())
        }
        Restored::GroupConfigRestored(f) => {
            ensure(f.value.is_some(), || format!("no value for {} of a group", f.key))?;
            image.check_group_config(&f)?;
            image.group_configs.change(&f);
            Ok(())
        }
        Restored::LinkRestored(f) => image.restore_link(f),
        Restored::ChoiceRestored(f) => image.restore_choice(&f),
        Restored::LinkedTopicRestored(f) => image.restore_membership(f),
        Restored::ForeignLogRestored(f) => image.restore_foreign_log(f),
        Restored::PrefixRestored(f) => restore_prefix(image, f.prefix),
        Restored::KnownPrefixRestored(f) => restore_known_prefix(&mut image.cluster, f),
        Restored::BackupRestored(f) => image.backup.restore_backup(f),
        Restored::TermRestored(f) => image.backup.restore_term(f),
        Restored::TenureRestored(f) => image.backup.restore_tenure(f),
        Restored::AnchorRestored(f) => image.backup.restore_anchor(f),
        Restored::SpentEpochsRestored(f) => image.links.restore_spent_epochs(f),
        Restored::ReadersRestored(f) => image.restore_readers(f),
        Restored::CopyRestored(f) => image.restore_copy(f),
        Restored::PurgeRestored(f) => image.restore_purge(f),
        Restored::RestoreRestored(f) => image.backup.restore_restore(f),
        Restored::RestoringRestored(f) => image.restore_restoring(f),
        Restored::EventRestored(f) => restore_event(image, f),
        Restored::SnapshotBegan(_) | Restored::SnapshotEnded(_) => {
            Err("only the first and the last fact may be of this kind".to_owned())
        }
    }
}

fn restore_cluster(image: &mut MetadataImage, cluster: ClusterImage) -> Verdict {
    let empty = MetadataImage { batch_no: image.batch_no, chain_hash: image.chain_hash, ..Default::default() };
    ensure(*image == empty, || "the cluster is not the first thing restored".to_owned())?;
    let version = cluster.metadata_version;
    ensure(version <= METADATA_VERSION_MAX, || {
        format!("metadata.version {version}; this build supports up to {METADATA_VERSION_MAX}")
    })?;
    image.cluster = cluster;
    Ok(())
}

fn restore_broker(image: &mut MetadataImage, f: Broker) -> Verdict {
    ensure(image.brokers.get(f.id).is_none(), || format!("broker {} twice", f.id))?;
    let newest = image.cluster.last_broker_epoch;
    ensure(f.epoch <= newest, || format!("broker epoch {} above {newest}", f.epoch))?;
    image.brokers.brokers.insert_mut(f.id, f);
    Ok(())
}

fn restore_topic(image: &mut MetadataImage, f: Topic) -> Verdict {
    ensure(image.topics.get(f.id).is_none(), || format!("topic id {} twice", f.id))?;
    let taken = f.is_live() && image.topics.by_name(&f.name).is_some();
    ensure(!taken, || format!("two live topics named {}", f.name))?;
    let holds_links = f.is_live() && image.cluster.is_links_topic(&f.name);
    image.topics.restore_topic(Topic { holds_links, ..f });
    Ok(())
}

fn restore_config(image: &mut MetadataImage, f: &ConfigSet) -> Verdict {
    configs::check(f.resource, &f.key, &f.value).map_err(|e| e.message)?;
    if let ConfigResource::Topic(topic) = f.resource {
        ensure(image.topics.get(topic).is_some(), || format!("config of unknown topic {topic}"))?;
    }
    image.configs.set(f.resource, &f.key, &f.value);
    if f.resource == ConfigResource::Cluster && AUTHORIZATION_KEYS.contains(&f.key.as_str()) {
        image.follow_authorization();
    }
    Ok(())
}

fn restore_event(image: &mut MetadataImage, f: Event) -> Verdict {
    ensure(image.events.get(&f.kind, f.slot).is_none(), || format!("two events {} in slot {}", f.kind, f.slot))?;
    image.events.put(f);
    Ok(())
}

fn restore_loss(cluster: &mut ClusterImage, loss: DataCentreLost) -> Verdict {
    ensure(cluster.is_formed() && cluster.loss_of(&loss.dc).is_none(), || format!("the loss of {}", loss.dc))?;
    cluster.lose(loss);
    Ok(())
}

fn restore_lossless(cluster: &mut ClusterImage, since: LeaderEpoch) -> Verdict {
    ensure(cluster.is_formed() && cluster.lossless_since.is_none(), || format!("safe failovers since epoch {since}"))?;
    cluster.lossless_since = Some(since);
    Ok(())
}

fn restore_lossy(cluster: &mut ClusterImage, at_ms: u64) -> Verdict {
    ensure(cluster.is_formed() && cluster.lossy_at_ms.is_none(), || format!("a recovery at {at_ms} ms"))?;
    cluster.lossy_at_ms = Some(at_ms);
    Ok(())
}

fn restore_clock(cluster: &mut ClusterImage, reading: ClockReading) -> Verdict {
    reading.check()?;
    ensure(cluster.clock.replace(reading).is_none(), || "a second reading of the clock".to_owned())
}

fn restore_life(cluster: &mut ClusterImage, life: u64) -> Verdict {
    ensure(cluster.is_formed() && cluster.life == 0 && life > 0, || format!("the life {life}"))?;
    cluster.life = life;
    Ok(())
}

fn restore_ancestors(cluster: &mut ClusterImage, incarnations: Vec<u64>) -> Verdict {
    let is_expected = cluster.is_formed() && cluster.ancestors.is_empty() && !incarnations.is_empty();
    ensure(is_expected, || format!("the ancestors {incarnations:?}"))?;
    cluster.ancestors = incarnations;
    Ok(())
}

fn restore_prefix(image: &mut MetadataImage, prefix: u16) -> Verdict {
    ensure(image.cluster.chosen_prefix.is_none(), || "the producer prefix twice".to_owned())?;
    image.check_prefix(prefix)?;
    image.cluster.chosen_prefix = Some(prefix);
    Ok(())
}

fn restore_known_prefix(cluster: &mut ClusterImage, known: KnownPrefix) -> Verdict {
    cluster.check_learned(&known)?;
    cluster.known_prefixes.push(known);
    Ok(())
}

fn restore_follows_goal(image: &mut MetadataImage, f: TopicFollowsGoal) -> Verdict {
    let is_first = image.topics.get(f.topic).is_some_and(|topic| !topic.follows_goal);
    ensure(is_first && f.follows, || format!("whether topic {} follows its goal", f.topic))?;
    image.topics.set_follows_goal(f.topic, true);
    Ok(())
}

fn restore_recovery(cluster: &mut ClusterImage, voters: u16) -> Verdict {
    ensure(cluster.is_formed() && voters > 0, || format!("a recovery from {voters} voters"))?;
    ensure(cluster.former_voters == 0, || "the last recovery twice".to_owned())?;
    cluster.former_voters = voters;
    Ok(())
}

fn restore_partitions(image: &mut MetadataImage, f: PartitionsRestored) -> Verdict {
    let count = image.topics.get(f.topic).map(|t| t.partitions.len());
    ensure(count == Some(f.first as usize), || {
        format!("partitions from {} of topic {} at {count:?}", f.first, f.topic)
    })?;
    for p in f.partitions {
        check_lists(&p).map_err(|e| format!("a partition of topic {}: {e}", f.topic))?;
        image.topics.restore_partition(f.topic, p);
    }
    Ok(())
}
