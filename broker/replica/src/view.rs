//! What the applied image says about one partition, reduced to what its replica needs.

use crate::foreign::ForeignView;
use crate::small_map::SmallMap;
use protocol::ids::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch, TopicPartition};
use protocol::metadata::brokers::BrokerState;
use protocol::metadata::configs::FlushPolicy;
use protocol::metadata::durability::DurabilityRule;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::TRANSACTIONS_TOPIC;
use protocol::metadata::record::ConfigResource;
use protocol::metadata::recovery::is_across_recovery;
use std::collections::BTreeSet;

/// The broker of one replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Its registration; None if it was never registered.
    pub broker_epoch: Option<BrokerEpoch>,
    /// `region/dc`; None if it was never registered.
    pub data_centre: Option<String>,
    /// Its rack within the data centre; empty if it was never registered.
    pub rack: String,
    /// Neither fenced nor shutting down.
    pub active: bool,
    /// Whether the controller has fenced it.
    pub fenced: bool,
    /// Whether this replica may join the ISR, which all may but observers that are not promoted. That includes one that is
    /// being removed, because the durability rule may need it until the move ends.
    pub can_join_isr: bool,
}

/// The configs that a replica needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplicaConfig {
    /// `flush.policy`
    pub flush_policy: FlushPolicy,
    /// `flush.interval.ms`
    pub flush_interval_ms: u64,
    /// `max.message.bytes`
    pub max_batch_bytes: u32,
    /// `replica.lag.max.ms`
    pub lag_max_ms: u64,
    /// Whether `cleanup.policy` has `compact`.
    pub compacts: bool,
    /// Whether it is a coordinator's topic, whose old records are deleted because a later snapshot repeats their state.
    pub has_snapshots: bool,
    /// Whether every node takes logs with gaps between offsets, which compaction leaves.
    pub takes_gaps: bool,
    /// Whether brokers ask the coordinators for the outcomes of transactions whose markers are lost.
    pub replaces_markers: bool,
}

/// What is known of a partition's unclean elections.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Unclean {
    /// The latest leader epoch whose leader was not known to hold every committed record.
    pub epoch: Option<LeaderEpoch>,
    /// The offset from which an operator or the topic's policy last gave records up. Health has reported that.
    pub given_up_from: Option<u64>,
    /// The leader epoch that began with that election, unless an older `metadata.version` has recorded it.
    pub given_up_in: Option<LeaderEpoch>,
    /// Changes whenever `__transaction_state` gives records up. A coordinator may then send no marker for a transaction that is open here.
    pub of_coordinators: u64,
}

impl Unclean {
    /// The value of that field in this image.
    pub fn of_coordinators(image: &MetadataImage) -> u64 {
        let topics = &image.topics;
        let topic = topics.unclean_elections().next().and_then(|_| topics.by_name(TRANSACTIONS_TOPIC));
        let elections =
            topic.into_iter().flat_map(|topic| topic.numbered()).filter_map(|(at, _)| topics.last_unclean(at));
        elections.filter_map(|election| election.leader_epoch).map(|epoch| u64::from(epoch.0)).sum()
    }
}

/// One partition in the applied image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionView {
    /// The leader, if there is one.
    pub leader: Option<BrokerId>,
    /// Grows with every change of the leader.
    pub leader_epoch: LeaderEpoch,
    /// Grows with every change of the partition.
    pub partition_epoch: PartitionEpoch,
    /// The committed in-sync replicas.
    pub isr: BTreeSet<BrokerId>,
    /// The committed eligible leader replicas.
    pub elr: BTreeSet<BrokerId>,
    /// Replicas and observers.
    pub members: SmallMap<BrokerId, Member>,
    /// Replicas that a reassignment is adding.
    pub adding: BTreeSet<BrokerId>,
    /// Elections that may have lost committed records.
    pub unclean: Unclean,
    /// No recovery of the cluster and no unclean election has lost a committed record of this epoch or a later one.
    /// None: the latest recovery may have, or there was none.
    pub lossless_since: Option<LeaderEpoch>,
    /// What concerns other clusters.
    pub foreign: ForeignView,
    /// The durability rule.
    pub rule: DurabilityRule,
    /// Configs in force.
    pub config: ReplicaConfig,
}

impl PartitionView {
    /// Reads the partition from an image, with the configs of broker `me`. None if there is no such partition.
    pub fn of(image: &MetadataImage, at: TopicPartition, me: BrokerId) -> Option<Self> {
        let topic = image.topics.get(at.topic)?;
        let partition = topic.partition(at.partition)?;
        let config = image.topic_config(at.topic);
        let member = |id: &BrokerId| {
            let broker = image.brokers.get(*id);
            Member {
                broker_epoch: broker.map(|b| b.epoch),
                data_centre: broker.map(|b| format!("{}/{}", b.locality.region, b.locality.dc)),
                rack: broker.map(|b| b.locality.rack.clone()).unwrap_or_default(),
                active: broker.is_some_and(|b| b.state == BrokerState::Active),
                fenced: broker.is_some_and(|b| b.state == BrokerState::Fenced),
                can_join_isr: partition.is_electable(*id),
            }
        };
        let lag_max_ms = image
            .config_number(ConfigResource::Broker(me), "replica.lag.max.ms")
            .expect("values were checked against the schema before they entered the log");
        let unclean = partition.unclean_epoch.unwrap_or_default();
        Some(Self {
            leader: partition.leader,
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            isr: partition.isr.iter().copied().collect(),
            elr: partition.elr.iter().copied().collect(),
            members: partition.replicas.iter().chain(&partition.observers).map(|id| (*id, member(id))).collect(),
            adding: partition.adding.iter().copied().collect(),
            unclean: Unclean {
                epoch: partition.unclean_epoch,
                given_up_from: image.topics.last_unclean(at).map(|election| election.log_end),
                given_up_in: image.topics.last_unclean(at).and_then(|election| election.leader_epoch),
                of_coordinators: Unclean::of_coordinators(image),
            },
            lossless_since: image.cluster.lossless_since.map(|since| since.max(unclean)),
            foreign: ForeignView::of(image, at, topic),
            rule: image.partition_rule(topic, partition),
            config: ReplicaConfig {
                flush_policy: config.flush_policy,
                flush_interval_ms: config.flush_interval_ms,
                max_batch_bytes: config.max_message_bytes,
                lag_max_ms,
                compacts: config.compaction.is_some(),
                takes_gaps: image.cluster.allows(Feature::Compaction),
                has_snapshots: topic.is_internal(),
                replaces_markers: image.cluster.allows(Feature::TransactionOutcomes),
            },
        })
    }

    /// Whether an ISR of these members satisfies the durability rule.
    pub fn satisfies(&self, members: &BTreeSet<BrokerId>) -> bool {
        self.rule.satisfied_by(members.iter().map(|id| (*id, self.place(*id))))
    }

    /// Whether broker `id` is active and in the ELR, so that it is elected if the leader stops while alone in the ISR.
    pub fn can_succeed(&self, id: BrokerId) -> bool {
        self.elr.contains(&id) && self.members.get(&id).is_some_and(|member| member.active)
    }

    /// Whether broker `id` is known to have every committed record. It is in the ISR or ELR and is not fenced, so the
    /// controller has verified that it lost nothing in a restart.
    pub fn is_proved(&self, id: BrokerId) -> bool {
        let is_member = self.isr.contains(&id) || self.elr.contains(&id);
        is_member && self.members.get(&id).is_some_and(|member| !member.fenced)
    }

    /// Whether the leader may lack records that an earlier incarnation of the cluster committed up to this epoch.
    pub fn may_lack(&self, epoch: LeaderEpoch) -> bool {
        // A raised epoch is above `lossless_since` even if it is older.
        let is_undated = self.foreign.had_lossy_recovery
            && is_across_recovery(epoch.max(self.foreign.log.own_from), self.leader_epoch);
        is_undated || self.foreign.may_hide_recovery(epoch) || self.predates_lossy_recovery(epoch)
    }

    /// Whether the epochs show a recovery after this one that may have lost records.
    pub(crate) fn predates_lossy_recovery(&self, epoch: LeaderEpoch) -> bool {
        // A foreign epoch is always far below the leader's, and says nothing about the recoveries of this cluster.
        let epoch = epoch.max(self.foreign.log.own_from);
        is_across_recovery(epoch, self.leader_epoch) && self.lossless_since.is_none_or(|since| epoch < since)
    }

    /// Whether an unclean or unconfirmed election may have lost records that this cluster committed up to this epoch.
    pub fn predates_unclean(&self, epoch: LeaderEpoch) -> bool {
        // A mirror can fetch its records again.
        !self.foreign.is_mirror() && Some(epoch.max(self.foreign.log.own_from)) < self.unclean.epoch
    }

    /// Whether broker `id` is an observer that is not promoted.
    pub fn is_observer(&self, id: BrokerId) -> bool {
        self.members.get(&id).is_some_and(|member| !member.can_join_isr)
    }

    /// Whether this is the broker's current registration.
    pub fn registered(&self, id: BrokerId, epoch: BrokerEpoch) -> bool {
        self.members.get(&id).is_some_and(|m| m.broker_epoch == Some(epoch))
    }

    /// The data centre and the rack of a member.
    fn place(&self, id: BrokerId) -> Option<(&str, &str)> {
        self.members.get(&id).and_then(|m| Some((m.data_centre.as_deref()?, m.rack.as_str())))
    }
}
