//! Stored types of cluster links, for batches and snapshots. They are frozen: a change needs a new type.

use super::access::AclV1;
use super::shared::TopicPartitionV1;
use super::{Stores, stored_enums, stored_structs};
use crate::ids::LeaderEpoch;
use crate::metadata::links::{
    AwaitedCoordinators, ForeignLog, ForeignLogRestored, Link, LinkAccess, LinkState, Patterns, PeerKind, Rewind,
    RewindTo, Terms, WiderRights,
};
use crate::metadata::record::{
    ConfigChosen, EpochsRaised, EpochsShown, KnownPrefix, LinkRemoved, PartitionsRewound, PartitionsWaiting,
    ProducerPrefixChosen, RaisedEpoch, RestoreMirrored, RewoundPartition, ShownPartition, TopicLinked,
};
use uuid::Uuid;

impl Stores<Patterns> for Vec<String> {
    fn holds(_: &Patterns) -> bool {
        true
    }

    fn store(patterns: &Patterns) -> Self {
        patterns.0.clone()
    }

    fn load(self) -> Patterns {
        Patterns(self)
    }
}

stored_structs! {
    struct LinkV1 for Link {
        id: Uuid,
        name: String,
        peer: String,
        peer_cluster: String,
        peer_kind: PeerKindV1,
        terms: TermsV1,
        state: LinkStateV1,
        turn: u64,
        step: u64,
        is_mirrored: bool,
        holds_back: bool,
    }
    without { access: LinkAccess::default(), is_unchecked: false, awaited: AwaitedCoordinators::default() }

    struct LinkV2 for Link {
        id: Uuid,
        name: String,
        peer: String,
        peer_cluster: String,
        peer_kind: PeerKindV1,
        terms: TermsV1,
        state: LinkStateV1,
        turn: u64,
        step: u64,
        is_mirrored: bool,
        holds_back: bool,
        access: LinkAccessV1,
        is_unchecked: bool,
        awaited: AwaitedCoordinatorsV1,
    }

    struct AwaitedCoordinatorsV1 for AwaitedCoordinators { groups: Vec<bool>, transactions: Vec<bool> }

    struct LinkAccessV1 for LinkAccess { is_guarded: bool, accepted: WiderRightsV1, suspended: WiderRightsV1, awaits_acls: bool }

    struct WiderRightsV1 for WiderRights { is_open: bool, allows_without_acl: bool, acls: Vec<AclV1> }

    struct TermsV1 for Terms {
        revision: u64,
        topics: Vec<String>,
        excluded_topics: Vec<String>,
        groups: Vec<String>,
        transactional_ids: Vec<String>,
        users: Vec<String>,
        max_lag_ms: Option<u64>,
        throttle: Option<u64>,
        redirects: bool,
        is_paused: bool,
    }

    struct LinkRemovedV1 for LinkRemoved { link: Uuid }

    struct TopicLinkedV1 for TopicLinked { topic: Uuid, link: Option<Uuid> }

    struct EpochsRaisedV1 for EpochsRaised { topic: Uuid, partitions: Vec<RaisedEpochV1> }

    struct RaisedEpochV1 for RaisedEpoch { partition: u32, own_from: u32 }

    struct EpochsShownV1 for EpochsShown { topic: Uuid, partitions: Vec<ShownPartitionV1> }

    struct ShownPartitionV1 for ShownPartition { partition: u32, epoch: u32 }

    struct RestoreMirroredV1 for RestoreMirrored { topic: Uuid, restored_below: Vec<u32>, renamed_below: Vec<u32> }

    struct PartitionsRewoundV1 for PartitionsRewound { topic: Uuid, partitions: Vec<RewoundPartitionV1> }

    struct RewoundPartitionV1 for RewoundPartition { partition: u32, rewind: RewindV1 }

    struct RewindV1 for Rewind { number: u32, to: RewindToV1 }

    struct PartitionsWaitingV1 for PartitionsWaiting { topic: Uuid, partitions: Vec<u32>, is_waiting: bool }

    struct ConfigChosenV1 for ConfigChosen { topic: Uuid, key: String }

    struct ProducerPrefixChosenV1 for ProducerPrefixChosen { prefix: u16 }

    struct KnownPrefixV1 for KnownPrefix { cluster: String, prefix: u16 }

    struct ForeignLogRestoredV1 for ForeignLogRestored { at: TopicPartitionV1, log: ForeignLogV1 }

    struct ForeignLogV1 for ForeignLog { own_from: u32, rewind: Option<RewindV1>, is_waiting: bool }
    without { restored_below: LeaderEpoch(0), shown: LeaderEpoch(0), reported_rewind: 0, renamed_below: LeaderEpoch(0) }

    struct ForeignLogRestoredV2 for ForeignLogRestored { at: TopicPartitionV1, log: ForeignLogV2 }

    struct ForeignLogV2 for ForeignLog { own_from: u32, rewind: Option<RewindV1>, is_waiting: bool, restored_below: u32 }
    without { shown: LeaderEpoch(0), reported_rewind: 0, renamed_below: LeaderEpoch(0) }

    struct ForeignLogRestoredV3 for ForeignLogRestored { at: TopicPartitionV1, log: ForeignLogV3 }

    struct ForeignLogV3 for ForeignLog {
        own_from: u32,
        rewind: Option<RewindV1>,
        is_waiting: bool,
        restored_below: u32,
        shown: u32,
        reported_rewind: u32,
        renamed_below: u32,
    }
}

stored_enums! {
    enum PeerKindV1 for PeerKind { Seawall, Kafka }

    enum LinkStateV1 for LinkState { Mirroring, Resyncing, TakingOver, Stopping, Owning, Draining, Closed, Fenced }

    enum RewindToV1 for RewindTo { End(offset: u64), Empty(offset: u64) }
}
