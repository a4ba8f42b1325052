//! How the facts of batches are stored: their kinds, the versions of each kind, and the stored types. The types are frozen: a change
//! needs a new type and a new version.

use super::access::AccessChangeV1;
use super::backup::{AnchorV1, BackupV1, RestoreEndedV1, RestoreV1, TenureV1, TermV1, TopicRestoringV1};
use super::links::{
    ConfigChosenV1, EpochsRaisedV1, EpochsShownV1, KnownPrefixV1, LinkRemovedV1, LinkV1, LinkV2, PartitionsRewoundV1,
    PartitionsWaitingV1, ProducerPrefixChosenV1, RestoreMirroredV1, TopicLinkedV1,
};
use super::shared::{
    BrokerRefV1, ClockReadingV1, ConfigResourceV1, ConfigSetV1, DataCentreLostV1, DataCentreV1, EndpointV1, EventV1,
    GoalV1, GroupConfigChangedV1, ListenersAnnouncedV1, LocalityV1, PartitionReplicationChangedV1, ProtectionV1,
    RecoveryStateV1, TopicFollowsGoalV1, UncleanElectionV1, UncleanElectionV2,
};
use super::{Stores, stored_enums, stored_structs};
use crate::metadata::envelope::kinds;
use crate::metadata::features::Feature;
use crate::metadata::record::{
    Assignment, BrokerRegistered, BrokerView, ClusterFormed, ConfigUnset, Fact, LeaderChange, MetadataVersionFinalized,
    PartitionChange, PartitionsChanged, PartitionsCreated, TopicCreated, TopicDeleted, TopicDiscarded, TopicPurged,
    TopicReplicationChanged, TopicUndeleted,
};
use crate::metadata::survival::Goal;
use uuid::Uuid;

kinds! { pub Fact, values need feature_of_value;
    1 ClusterFormed [1: ClusterFormedV1, Base];
    2 MetadataVersionFinalized [1: MetadataVersionFinalizedV1, Base];
    3 BrokerRegistered [1: BrokerRegisteredV1, Base];
    4 BrokerFenced [1: BrokerRefV1, Base];
    5 BrokerUnfenced [1: BrokerRefV1, Base];
    6 BrokerProved [1: BrokerRefV1, Base];
    7 BrokerShutdownBegan [1: BrokerRefV1, Base];
    8 TopicCreated [1: TopicCreatedV1, Base];
    9 PartitionsCreated [1: PartitionsCreatedV1, Base] [2: PartitionsCreatedV2, SurvivalGoals];
    10 PartitionsChanged [1: PartitionsChangedV1, Base] [2: PartitionsChangedV2, SurvivalGoals];
    11 TopicDeleted [1: TopicDeletedV1, Base];
    12 TopicPurged [1: TopicPurgedV1, Base];
    13 ConfigSet [1: ConfigSetV1, Base];
    14 ConfigUnset [1: ConfigUnsetV1, Base];
    15 UncleanElection [1: UncleanElectionV1, Base] [2: UncleanElectionV2, ElectionEpochs];
    16 BrokerRemoved [1: BrokerRefV1, BrokerRemoval];
    17 TopicUndeleted [1: TopicUndeletedV1, TopicRestore];
    18 TopicDiscarded [1: TopicDiscardedV1, TopicRestore];
    19 TopicReplicationChanged [1: TopicReplicationChangedV1, ReplicationFactorChange];
    20 AccessChanged [1: AccessChangeV1, AccessControl];
    21 ListenersAnnounced [1: ListenersAnnouncedV1, NamedListeners];
    22 GroupConfigChanged [1: GroupConfigChangedV1, GroupConfigs];
    23 PartitionReplicationChanged [1: PartitionReplicationChangedV1, PartitionReplicationFactor];
    24 DataCentreLost [1: DataCentreLostV1, DataCentreLoss];
    25 DataCentreReturned [1: DataCentreV1, DataCentreLoss];
    26 TopicFollowsGoal [1: TopicFollowsGoalV1, SurvivalGoals];
    27 LinkSet [1: LinkV1, ClusterLinks] [2: LinkV2, LinkAccess];
    28 LinkRemoved [1: LinkRemovedV1, ClusterLinks];
    29 TopicLinked [1: TopicLinkedV1, ClusterLinks];
    30 EpochsRaised [1: EpochsRaisedV1, ClusterLinks];
    31 PartitionsRewound [1: PartitionsRewoundV1, ClusterLinks];
    32 PartitionsWaiting [1: PartitionsWaitingV1, ClusterLinks];
    33 ProducerPrefixChosen [1: ProducerPrefixChosenV1, ClusterLinks];
    34 BackupSet [1: BackupV1, Backup];
    35 TermBegan [1: TermV1, Backup];
    36 RestoreBegan [1: RestoreV1, Backup];
    37 TopicRestoring [1: TopicRestoringV1, Backup];
    38 RestoreEnded [1: RestoreEndedV1, Backup];
    39 EventRecorded [1: EventV1, Events];
    40 ConfigChosen [1: ConfigChosenV1, LinkInventory];
    41 TenureBegan [1: TenureV1, Tenures];
    42 BackupAnchored [1: AnchorV1, Tenures];
    43 RestoreMirrored [1: RestoreMirroredV1, MirroredRestores];
    44 EpochsShown [1: EpochsShownV1, DistinctEpochs];
    45 PrefixLearned [1: KnownPrefixV1, KnownPrefixes];
    46 ClockRead [1: ClockReadingV1, ClockReadings];
}

fn feature_of_value(fact: &Fact) -> Option<Feature> {
    match fact {
        Fact::AccessChanged(change) => super::access::feature_of(change),
        _ => None,
    }
}

stored_structs! {
    struct ClusterFormedV1 for ClusterFormed { cluster_id: Uuid, incarnation: u64, metadata_version: u16 }

    struct MetadataVersionFinalizedV1 for MetadataVersionFinalized { version: u16 }

    struct BrokerRegisteredV1 for BrokerRegistered {
        broker: u32,
        epoch: u64,
        process_id: Uuid,
        internal: EndpointV1,
        client: EndpointV1,
        locality: LocalityV1,
        directories: Vec<Uuid>,
        min_metadata_version: u16,
        max_metadata_version: u16,
        seen: BrokerViewV1,
        proof_admissible: bool,
    }

    struct BrokerViewV1 for BrokerView { registered: Option<u64>, last_unfenced: Option<u64> }

    struct TopicCreatedV1 for TopicCreated { topic: Uuid, name: String, replication_factor: u16, created_ms: u64 }

    struct PartitionsCreatedV1 for PartitionsCreated { topic: Uuid, first: u32, assignments: Vec<AssignmentV1> }

    struct AssignmentV1 for Assignment { replicas: Vec<u32>, isr: Vec<u32>, leader: Option<u32> }
    without { observers: Vec::new(), spread: Goal::Broker, is_pinned: false }

    struct PartitionsCreatedV2 for PartitionsCreated { topic: Uuid, first: u32, assignments: Vec<AssignmentV2> }

    struct AssignmentV2 for Assignment {
        replicas: Vec<u32>,
        isr: Vec<u32>,
        leader: Option<u32>,
        observers: Vec<u32>,
        spread: GoalV1,
        is_pinned: bool,
    }

    struct PartitionsChangedV1 for PartitionsChanged { topic: Uuid, changes: Vec<PartitionChangeV1> }

    struct PartitionChangeV1 for PartitionChange {
        partition: u32,
        leader: LeaderChangeV1,
        isr: Option<Vec<u32>>,
        elr: Option<Vec<u32>>,
        replicas: Option<Vec<u32>>,
        adding: Option<Vec<u32>>,
        removing: Option<Vec<u32>>,
        recovery: Option<RecoveryStateV1>,
        bump_leader_epoch: bool,
    } without { protection: None, observers: None, promoted: None, is_pinned: None }

    struct PartitionsChangedV2 for PartitionsChanged { topic: Uuid, changes: Vec<PartitionChangeV2> }

    struct PartitionChangeV2 for PartitionChange {
        partition: u32,
        leader: LeaderChangeV1,
        isr: Option<Vec<u32>>,
        elr: Option<Vec<u32>>,
        replicas: Option<Vec<u32>>,
        adding: Option<Vec<u32>>,
        removing: Option<Vec<u32>>,
        recovery: Option<RecoveryStateV1>,
        bump_leader_epoch: bool,
        protection: Option<ProtectionV1>,
        observers: Option<Vec<u32>>,
        promoted: Option<Vec<u32>>,
        is_pinned: Option<bool>,
    }

    struct TopicDeletedV1 for TopicDeleted { topic: Uuid, at_ms: u64 }

    struct TopicPurgedV1 for TopicPurged { topic: Uuid }

    struct ConfigUnsetV1 for ConfigUnset { resource: ConfigResourceV1, key: String }

    struct TopicUndeletedV1 for TopicUndeleted { topic: Uuid, name: String }

    struct TopicDiscardedV1 for TopicDiscarded { topic: Uuid }

    struct TopicReplicationChangedV1 for TopicReplicationChanged { topic: Uuid, replication_factor: u16 }
}

stored_enums! {
    enum LeaderChangeV1 for LeaderChange { Unchanged, Nobody, Broker(id: u32) }
}
