//! Facts: the changes of metadata that the log records, as types in memory. `stored` says how each one is written.
//!
//! The effect of a stored fact never changes. A new effect needs a new field or a new kind, which is written only once `metadata.version`
//! allows it. Facts group partitions by topic, so that one partition takes at most 32 bytes.

use super::backup::{Anchor, Backup, Restore, Tenure, Term};
pub use super::envelope::{Envelope, FactError, FactTooNew, Format};
use super::events::Event;
use super::features::Feature;
pub use super::features::{METADATA_VERSION_MAX, METADATA_VERSION_MIN};
use super::links::{Link, Rewind};
use super::survival::{Goal, Protection};
use super::time::ClockReading;
use crate::ids::{BrokerEpoch, BrokerId, LeaderEpoch, LinkId, RestoreId, TopicId, TopicPartition};
use crate::locality::{DataCentre, Locality};
use access::Change;
use uuid::Uuid;

/// The `metadata.version` of [`Feature::Compaction`].
pub const COMPACTION_VERSION: u16 = Feature::Compaction.since();
/// The `metadata.version` of [`Feature::KafkaConfigs`].
pub const KAFKA_CONFIGS_VERSION: u16 = Feature::KafkaConfigs.since();

/// One change of the cluster's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub enum Fact {
    /// The cluster was formed. The first fact of every cluster.
    ClusterFormed(ClusterFormed),
    /// `metadata.version` was raised.
    MetadataVersionFinalized(MetadataVersionFinalized),
    /// A broker process registered. It starts fenced, and has yet to prove which of its data survived the restart.
    BrokerRegistered(BrokerRegistered),
    /// A broker was fenced. The elections that this requires follow in later batches.
    BrokerFenced(BrokerRef),
    /// A broker may lead partitions and join ISRs again.
    BrokerUnfenced(BrokerRef),
    /// A broker was taken out of every ISR and ELR whose records it could not prove to have.
    BrokerProved(BrokerRef),
    /// A broker is about to stop. Its leaderships move to others.
    BrokerShutdownBegan(BrokerRef),
    /// A topic was created. Its partitions follow in `PartitionsCreated`.
    TopicCreated(TopicCreated),
    /// Partitions `first..first+n` of a topic were created.
    PartitionsCreated(PartitionsCreated),
    /// The state of some partitions of one topic changed.
    PartitionsChanged(PartitionsChanged),
    /// A topic was deleted. It can be restored until it is purged.
    TopicDeleted(TopicDeleted),
    /// The data of a deleted topic may be removed.
    TopicPurged(TopicPurged),
    /// A config value was set.
    ConfigSet(ConfigSet),
    /// A config value was removed.
    ConfigUnset(ConfigUnset),
    /// An unclean election happened, and what it may have cost.
    UncleanElection(UncleanElection),
    /// A broker was removed from the cluster, with its configs.
    BrokerRemoved(BrokerRef),
    /// A deleted topic was restored, with its records and configs. Its partitions have no leaders yet.
    TopicUndeleted(TopicUndeleted),
    /// The data of a deleted topic may be removed early, because a disk is short of room. It cannot be restored any more.
    TopicDiscarded(TopicDiscarded),
    /// A topic's replication factor changed. New partitions get that many replicas, and `min.insync.replicas` counts up to it.
    TopicReplicationChanged(TopicReplicationChanged),
    /// A user, an ACL or a quota changed.
    AccessChanged(Change),
    /// The further client listeners of a broker that has just registered, besides the one in its registration.
    ListenersAnnounced(ListenersAnnounced),
    /// A config value of a consumer group was set or removed.
    GroupConfigChanged(GroupConfigChanged),
    /// A partition got a replication factor of its own, or has that of its topic again.
    PartitionReplicationChanged(PartitionReplicationChanged),
    /// A data centre counts as lost, or the cause of its loss has changed. The rules of partitions are degraded in facts of their own.
    DataCentreLost(DataCentreLost),
    /// A data centre no longer counts as lost.
    DataCentreReturned(DataCentre),
    /// From now on a topic's replication factor follows its survival goal, or no longer does.
    TopicFollowsGoal(TopicFollowsGoal),
    /// A link was created or changed. Topics that it no longer selects leave it, and at the owner those that it newly selects join it. If
    /// this cluster stops being the owner, all partitions of the link get new leader epochs, below which every batch is foreign.
    LinkSet(Link),
    /// A link was removed. Its topics become ordinary ones.
    LinkRemoved(LinkRemoved),
    /// A topic joined a link, or left it.
    TopicLinked(TopicLinked),
    /// The leader epochs of some partitions of a mirror were raised above those of its source.
    EpochsRaised(EpochsRaised),
    /// The replicas of some partitions have to give up records. Each partition gets a new leader epoch.
    PartitionsRewound(PartitionsRewound),
    /// Some partitions began to wait for the rewind of a failover, or have stopped waiting.
    PartitionsWaiting(PartitionsWaiting),
    /// The cluster took a higher prefix for its producer ids, because a peer had the same.
    ProducerPrefixChosen(ProducerPrefixChosen),
    /// The backup was started or stopped, or deletions have stopped or resumed waiting for it.
    BackupSet(Backup),
    /// A broker process became the archivist.
    TermBegan(Term),
    /// A restore began. Its topics follow in `TopicRestoring`.
    RestoreBegan(Restore),
    /// A topic that was just created belongs to the running restore. Its logs begin anew, in raised leader epochs.
    TopicRestoring(TopicRestoring),
    /// The running restore ended. Its topics open, and join the link that this cluster owns for them; or they are deleted and discarded.
    RestoreEnded(RestoreEnded),
    /// An event was recorded for operators, or has grown. It changes nothing else.
    EventRecorded(Event),
    /// An operator has set a config of a linked topic, perhaps to the value that it had. The link now leaves it alone.
    ConfigChosen(ConfigChosen),
    /// This is the first batch of an active controller. In the first batch of all, it also gives the cluster its life.
    TenureBegan(Tenure),
    /// The archivist has written a cut with new records. It says so only now and then.
    BackupAnchored(Anchor),
    /// A mirror has learned which batches of a topic came from a backup.
    RestoreMirrored(RestoreMirrored),
    /// A mirror shows its clients later leader epochs of the source. Its leaders go on in their own.
    EpochsShown(EpochsShown),
    /// The peer of a link, or a restored backup, has named a prefix of producer ids.
    PrefixLearned(KnownPrefix),
    /// The wall clocks have leapt, or some time has passed since they were last read.
    ClockRead(ClockReading),
}

impl Fact {
    /// Whether brokers will have more free disk space because of it. Such facts are written on a full disk, too.
    pub fn frees_room(&self) -> bool {
        match self {
            Self::TopicDeleted(_) | Self::TopicPurged(_) | Self::TopicDiscarded(_) => true,
            Self::BackupSet(backup) => !backup.holds_back,
            Self::RestoreEnded(end) => end.is_cancelled,
            _ => false,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct ClusterFormed {
    pub cluster_id: Uuid,
    /// Incarnation of the cluster, from 1. A recovery of the quorum begins the next.
    pub incarnation: u64,
    /// Finalized `metadata.version`.
    pub metadata_version: u16,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct MetadataVersionFinalized {
    pub version: u16,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct Endpoint {
    /// Host name or address as advertised.
    pub host: String,
    pub port: u16,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct BrokerRegistered {
    pub broker: BrokerId,
    /// Its new epoch: the highest one given out, plus 1.
    pub epoch: BrokerEpoch,
    pub process_id: Uuid,
    /// Listener for nodes of the cluster.
    pub internal: Endpoint,
    /// Listener for applications.
    pub client: Endpoint,
    pub locality: Locality,
    /// Uuids of its data directories.
    pub directories: Vec<Uuid>,
    /// Lowest `metadata.version` that it supports.
    pub min_metadata_version: u16,
    /// Highest `metadata.version` that it supports.
    pub max_metadata_version: u16,
    /// What the broker's own image showed about it when it asked to register. The fact is illegal if the current image differs.
    pub seen: BrokerView,
    /// Whether it may send a restart proof: its data directory is the same as before, and holds the epoch under which it was last unfenced.
    pub proof_admissible: bool,
}

/// What an image shows of a broker, as far as a registration depends on it. A registration names the view that it was made on, and is
/// refused if the image has another.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct BrokerView {
    /// Its registration. None: it never registered.
    pub registered: Option<BrokerEpoch>,
    /// The registration under which it was last unfenced. None: never.
    pub last_unfenced: Option<BrokerEpoch>,
}

impl std::fmt::Display for BrokerView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let number = |epoch: Option<BrokerEpoch>| epoch.map_or("none".to_owned(), |e| e.to_string());
        write!(f, "registered {}, last unfenced {}", number(self.registered), number(self.last_unfenced))
    }
}

/// One registration of a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct BrokerRef {
    pub broker: BrokerId,
    /// Its registration. The fact is illegal if the image has another.
    pub epoch: BrokerEpoch,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct TopicCreated {
    pub topic: TopicId,
    /// Name, unique among live topics.
    pub name: String,
    pub replication_factor: u16,
    /// When, ms since 1970.
    pub created_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct PartitionsCreated {
    pub topic: TopicId,
    /// Number of the first new partition. Equals the number of partitions before.
    pub first: u32,
    /// One per new partition.
    pub assignments: Vec<Assignment>,
}

/// The replicas of a new partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct Assignment {
    /// Replicas in order of preference.
    pub replicas: Vec<BrokerId>,
    /// First ISR: the active replicas.
    pub isr: Vec<BrokerId>,
    /// First leader, in the ISR.
    pub leader: Option<BrokerId>,
    pub observers: Vec<BrokerId>,
    /// What the ISR has to span: see [`Protection::spread`].
    pub spread: Goal,
    /// Whether somebody chose the replicas by hand.
    pub is_pinned: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct PartitionsChanged {
    pub topic: TopicId,
    /// Changes, each partition at most once.
    pub changes: Vec<PartitionChange>,
}

/// New state of one partition. `None` and `Unchanged` leave a field as it was. Each change raises the partition epoch by one, and the
/// leader epoch if it names a leader or sets `bump_leader_epoch`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct PartitionChange {
    pub partition: u32,
    pub leader: LeaderChange,
    pub isr: Option<Vec<BrokerId>>,
    /// Eligible leader replicas (KIP-966).
    pub elr: Option<Vec<BrokerId>>,
    /// Replicas in order of preference.
    pub replicas: Option<Vec<BrokerId>>,
    pub adding: Option<Vec<BrokerId>>,
    pub removing: Option<Vec<BrokerId>>,
    /// Whether the leader comes from an unclean election.
    pub recovery: Option<RecoveryState>,
    /// Raises the leader epoch although `leader` is unchanged.
    pub bump_leader_epoch: bool,
    pub protection: Option<Protection>,
    pub observers: Option<Vec<BrokerId>>,
    pub promoted: Option<Vec<BrokerId>>,
    pub is_pinned: Option<bool>,
}

/// Leadership part of a [`PartitionChange`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub enum LeaderChange {
    #[default]
    Unchanged,
    Nobody,
    /// This broker leads, in a new leader epoch even if it led before.
    Broker(BrokerId),
}

/// Whether the leader of a partition is known to hold every committed record.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub enum RecoveryState {
    /// The leader holds every committed record.
    #[default]
    Recovered,
    /// The last election was unclean, and the ISR does not satisfy the durability rule yet.
    Recovering,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct TopicDeleted {
    pub topic: TopicId,
    /// When, ms since 1970.
    pub at_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct TopicPurged {
    pub topic: TopicId,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct TopicReplicationChanged {
    pub topic: TopicId,
    pub replication_factor: u16,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct PartitionReplicationChanged {
    pub at: TopicPartition,
    /// None: that of the topic.
    pub replication_factor: Option<u16>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct TopicUndeleted {
    pub topic: TopicId,
    /// Its new name. No live topic has it.
    pub name: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct TopicDiscarded {
    pub topic: TopicId,
}

/// An additional listener for applications. Listeners with the same name on different brokers serve the same clients.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct NamedListener {
    pub name: String,
    pub endpoint: Endpoint,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct ListenersAnnounced {
    pub at: BrokerRef,
    /// Each name once.
    pub listeners: Vec<NamedListener>,
}

/// What a config value belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub enum ConfigResource {
    /// Defaults for the whole cluster.
    Cluster,
    Broker(BrokerId),
    Topic(TopicId),
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct ConfigSet {
    pub resource: ConfigResource,
    /// A key of `configs::SCHEMA`.
    pub key: String,
    /// The value, which was checked.
    pub value: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct ConfigUnset {
    pub resource: ConfigResource,
    pub key: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct GroupConfigChanged {
    /// Id of the group, which need not exist.
    pub group: String,
    /// A key of `configs::groups::GROUP_SCHEMA`.
    pub key: String,
    /// The value, which was checked. None: it was removed.
    pub value: Option<String>,
}

/// Records an unclean election and where records may have been lost. The partition's new state follows in a `PartitionsChanged` of the same
/// batch.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct UncleanElection {
    pub topic: TopicId,
    pub partition: u32,
    /// Who was elected.
    pub leader: BrokerId,
    /// The leader epoch that the election began. None before `metadata.version` 9.
    #[cfg_attr(feature = "testing", serde(skip))]
    pub leader_epoch: Option<LeaderEpoch>,
    /// Epoch of its last batch. None for an empty log.
    pub last_epoch: Option<u32>,
    /// The end of its log. Records from there on may be lost.
    pub log_end: u64,
    /// An operator asked not to wait until leases and their grace time have run out.
    pub forced_now: bool,
    /// When, ms since 1970.
    pub at_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct DataCentreLost {
    pub dc: DataCentre,
    pub cause: LossCause,
    /// Since when it counts as lost, ms since 1970.
    pub at_ms: u64,
}

/// Why a data centre counts as lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub enum LossCause {
    /// None of its brokers is active.
    Down,
    /// Its brokers reach the controllers, but cannot replicate with those of another data centre, which was kept.
    CutOff,
    /// An operator declared it lost, with `seawall dc failover`.
    Failover,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct TopicFollowsGoal {
    pub topic: TopicId,
    pub follows: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct LinkRemoved {
    pub link: LinkId,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct TopicLinked {
    pub topic: TopicId,
    /// None: it left its link.
    pub link: Option<LinkId>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct RestoreMirrored {
    pub topic: TopicId,
    /// The new [`ForeignLog::restored_below`](super::links::ForeignLog::restored_below) of each partition.
    pub restored_below: Vec<LeaderEpoch>,
    /// The same for [`ForeignLog::renamed_below`](super::links::ForeignLog::renamed_below). An empty list changes nothing.
    pub renamed_below: Vec<LeaderEpoch>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct EpochsRaised {
    pub topic: TopicId,
    /// Each partition at most once.
    pub partitions: Vec<RaisedEpoch>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct RaisedEpoch {
    pub partition: u32,
    /// The new [`ForeignLog::own_from`](super::links::ForeignLog::own_from). The leader epoch rises at least to it, and by at least one.
    pub own_from: LeaderEpoch,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct EpochsShown {
    pub topic: TopicId,
    /// Each partition at most once.
    pub partitions: Vec<ShownPartition>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct ShownPartition {
    pub partition: u32,
    /// The new [`ForeignLog::shown`](super::links::ForeignLog::shown).
    pub epoch: LeaderEpoch,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct PartitionsRewound {
    pub topic: TopicId,
    /// Each partition at most once.
    pub partitions: Vec<RewoundPartition>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct RewoundPartition {
    pub partition: u32,
    pub rewind: Rewind,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct PartitionsWaiting {
    pub topic: TopicId,
    /// Each at most once.
    pub partitions: Vec<u32>,
    pub is_waiting: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct ConfigChosen {
    pub topic: TopicId,
    /// A key that links copy.
    pub key: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct ProducerPrefixChosen {
    /// The new [`ClusterImage::chosen_prefix`](super::cluster::ClusterImage::chosen_prefix).
    pub prefix: u16,
}

/// A cluster has given out producer ids with a prefix.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct KnownPrefix {
    /// [`Self::cluster_name`] or [`Self::unknown_cluster`].
    pub cluster: String,
    pub prefix: u16,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct TopicRestoring {
    pub topic: TopicId,
    /// Its id in the backup.
    pub source: TopicId,
    /// One for each of its partitions, in order.
    pub partitions: Vec<RestoredLog>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct RestoredLog {
    /// The offset at which the empty log begins.
    pub start: u64,
    /// The new leader epoch. Batches of lower ones come from the backup.
    pub own_from: LeaderEpoch,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct RestoreEnded {
    pub id: RestoreId,
    pub is_cancelled: bool,
    pub skipped_records: u64,
    /// When, ms since 1970.
    pub at_ms: u64,
}
