//! How the facts of snapshots are stored: their kinds, the versions of each kind, and the stored types. The types are frozen: a change
//! needs a new type and a new version.
//!
//! The kinds begin at 1001, so that none can be mistaken for a fact of a batch.

use super::access::{AccessChangeV1, FormerReadersV1};
use super::backup::{AnchorV1, BackupV1, RestoreV1, RestoringRestoredV1, TenureV1, TermV1};
use super::links::{
    ConfigChosenV1, ForeignLogRestoredV1, ForeignLogRestoredV2, ForeignLogRestoredV3, KnownPrefixV1, LinkV1, LinkV2,
    ProducerPrefixChosenV1, TopicLinkedV1,
};
use super::shared::{
    ClockReadingV1, ConfigSetV1, DataCentreLostV1, EndpointV1, EventV1, GroupConfigChangedV1, ListenersAnnouncedV1,
    LocalityV1, PartitionReplicationChangedV1, ProtectionV1, RecoveryStateV1, TopicFollowsGoalV1, UncleanElectionV1,
    UncleanElectionV2,
};
use super::{Stores, stored_enums, stored_structs};
use crate::metadata::brokers::{Broker, BrokerState};
use crate::metadata::cluster::ClusterImage;
use crate::metadata::deleted_copies::DeletedCopy;
use crate::metadata::envelope::kinds;
use crate::metadata::features::Feature;
use crate::metadata::links::SpentEpochsRestored;
use crate::metadata::purged_topics::PurgedTopic;
use crate::metadata::snapshot::{
    AncestorsRestored, LifeRestored, LosslessRestored, LossyRestored, PartitionsRestored, RecoveryRestored, Restored,
    SnapshotBegan, SnapshotEnded,
};
use crate::metadata::survival::Protection;
use crate::metadata::topics::{Partition, Topic, TopicState};
use rpds::VectorSync;
use uuid::Uuid;

kinds! { pub Restored, values need feature_of_value;
    1001 SnapshotBegan [1: SnapshotBeganV1, Base];
    1002 ClusterRestored [1: ClusterV1, Base];
    1003 BrokerRestored [1: BrokerV1, Base];
    1004 TopicRestored [1: TopicV1, Base];
    1005 PartitionsRestored [1: PartitionsRestoredV1, Base] [2: PartitionsRestoredV2, SurvivalGoals];
    1006 ConfigRestored [1: ConfigSetV1, Base];
    1007 UncleanRestored [1: UncleanElectionV1, Base] [2: UncleanElectionV2, ElectionEpochs];
    1008 SnapshotEnded [1: SnapshotEndedV1, Base];
    1009 RecoveryRestored [1: RecoveryRestoredV1, Base];
    1010 AccessRestored [1: AccessChangeV1, AccessControl];
    1011 ListenersRestored [1: ListenersAnnouncedV1, NamedListeners];
    1012 GroupConfigRestored [1: GroupConfigChangedV1, GroupConfigs];
    1013 FactorRestored [1: PartitionReplicationChangedV1, PartitionReplicationFactor];
    1014 LossRestored [1: DataCentreLostV1, DataCentreLoss];
    1015 FollowsGoalRestored [1: TopicFollowsGoalV1, SurvivalGoals];
    1016 LosslessRestored [1: LosslessRestoredV1, DataCentreLoss];
    1017 LinkRestored [1: LinkV1, ClusterLinks] [2: LinkV2, LinkAccess];
    1018 LinkedTopicRestored [1: TopicLinkedV1, ClusterLinks];
    1019 ForeignLogRestored [1: ForeignLogRestoredV1, ClusterLinks] [2: ForeignLogRestoredV2, Backup]
        [3: ForeignLogRestoredV3, DistinctEpochs];
    1020 PrefixRestored [1: ProducerPrefixChosenV1, ClusterLinks];
    1021 BackupRestored [1: BackupV1, Backup];
    1022 TermRestored [1: TermV1, Backup];
    1023 RestoreRestored [1: RestoreV1, Backup];
    1024 RestoringRestored [1: RestoringRestoredV1, Backup];
    1025 EventRestored [1: EventV1, Events];
    1026 ChoiceRestored [1: ConfigChosenV1, LinkInventory];
    1027 AncestorsRestored [1: AncestorsRestoredV1, Ancestors];
    1028 TenureRestored [1: TenureV1, Tenures];
    1029 ReadersRestored [1: FormerReadersV1, FormerReaders];
    1030 CopyRestored [1: DeletedCopyV1, KeptCopies];
    1031 AnchorRestored [1: AnchorV1, Tenures];
    1032 SpentEpochsRestored [1: SpentEpochsRestoredV1, DistinctEpochs];
    1033 LossyRestored [1: LossyRestoredV1, TransactionOutcomes];
    1034 PurgeRestored [1: PurgedTopicV1, PurgedTopics];
    1035 KnownPrefixRestored [1: KnownPrefixV1, KnownPrefixes];
    1036 LifeRestored [1: LifeRestoredV1, Tenures];
    1037 ClockRestored [1: ClockReadingV1, ClockReadings];
}

fn feature_of_value(fact: &Restored) -> Option<Feature> {
    match fact {
        Restored::AccessRestored(change) => super::access::feature_of(change),
        _ => None,
    }
}

stored_structs! {
    struct SnapshotBeganV1 for SnapshotBegan { batch_no: u64, chain_hash: u64 }

    struct DeletedCopyV1 for DeletedCopy { topic: Uuid }

    struct PurgedTopicV1 for PurgedTopic { topic: Uuid, created_ms: u64, elections: u32 }

    struct SnapshotEndedV1 for SnapshotEnded { records: u64, image_hash: u64 }

    /// `RecoveryRestored` stores the number of former voters, `LossRestored` the lost data centres, `PrefixRestored` the prefix, and
    /// `LosslessRestored`, `LossyRestored`, `KnownPrefixRestored`, `LifeRestored`, `ClockRestored` and `AncestorsRestored` the rest.
    struct ClusterV1 for ClusterImage {
        cluster_id: Uuid,
        incarnation: u64,
        metadata_version: u16,
        last_broker_epoch: u64,
    } without {
        former_voters: 0, lost_dcs: Vec::new(), lossless_since: None, lossy_at_ms: None, chosen_prefix: None,
        known_prefixes: Vec::new(), ancestors: Vec::new(), life: 0, clock: None
    }

    struct RecoveryRestoredV1 for RecoveryRestored { former_voters: u16 }

    struct LosslessRestoredV1 for LosslessRestored { since: u32 }

    struct LossyRestoredV1 for LossyRestored { at_ms: u64 }

    struct LifeRestoredV1 for LifeRestored { life: u64 }

    struct AncestorsRestoredV1 for AncestorsRestored { incarnations: Vec<u64> }

    struct SpentEpochsRestoredV1 for SpentEpochsRestored { topic: Uuid, count: u32 }

    /// `ListenersRestored` stores the named listeners.
    struct BrokerV1 for Broker {
        id: u32,
        epoch: u64,
        process_id: Uuid,
        internal: EndpointV1,
        client: EndpointV1,
        locality: LocalityV1,
        directories: Vec<Uuid>,
        min_metadata_version: u16,
        max_metadata_version: u16,
        state: BrokerStateV1,
        proved: bool,
        proof_admissible: bool,
        last_unfenced_epoch: Option<u64>,
    } without { listeners: Vec::new() }

    /// `PartitionsRestored` stores the partitions, and `FollowsGoalRestored` whether the factor follows the goal.
    struct TopicV1 for Topic {
        id: Uuid,
        name: String,
        replication_factor: u16,
        created_ms: u64,
        state: TopicStateV1,
    } without { partitions: VectorSync::new_sync(), follows_goal: false, holds_links: false }

    struct PartitionsRestoredV1 for PartitionsRestored { topic: Uuid, first: u32, partitions: Vec<PartitionV1> }

    /// `FactorRestored` stores a partition's own replication factor.
    struct PartitionV1 for Partition {
        replicas: Vec<u32>,
        adding: Vec<u32>,
        removing: Vec<u32>,
        isr: Vec<u32>,
        elr: Vec<u32>,
        observers: Vec<u32>,
        leader: Option<u32>,
        leader_epoch: u32,
        partition_epoch: u32,
        recovery: RecoveryStateV1,
        unclean_epoch: Option<u32>,
    } without { own_factor: None, promoted: Vec::new(), protection: Protection::default(), is_pinned: false }

    struct PartitionsRestoredV2 for PartitionsRestored { topic: Uuid, first: u32, partitions: Vec<PartitionV2> }

    struct PartitionV2 for Partition {
        replicas: Vec<u32>,
        adding: Vec<u32>,
        removing: Vec<u32>,
        isr: Vec<u32>,
        elr: Vec<u32>,
        observers: Vec<u32>,
        leader: Option<u32>,
        leader_epoch: u32,
        partition_epoch: u32,
        recovery: RecoveryStateV1,
        unclean_epoch: Option<u32>,
        promoted: Vec<u32>,
        protection: ProtectionV1,
        is_pinned: bool,
    } without { own_factor: None }
}

stored_enums! {
    enum BrokerStateV1 for BrokerState { Fenced, Active, ShuttingDown }

    enum TopicStateV1 for TopicState { Live, Deleted { at_ms: u64 }, Discarded { at_ms: u64 } }
}
