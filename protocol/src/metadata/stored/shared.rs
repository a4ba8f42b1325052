//! Stored types that occur both in batches and in snapshots. They are frozen: a change needs a new type.

use super::{Stores, stored_enums, stored_structs};
use crate::ids::TopicPartition;
use crate::locality::{DataCentre, Locality};
use crate::metadata::events::Event;
use crate::metadata::record::{
    BrokerRef, ConfigResource, ConfigSet, DataCentreLost, Endpoint, GroupConfigChanged, ListenersAnnounced, LossCause,
    NamedListener, PartitionReplicationChanged, RecoveryState, TopicFollowsGoal, UncleanElection,
};
use crate::metadata::survival::{Degraded, Goal, Protection};
use crate::metadata::time::{ClockReading, Gap};
use uuid::Uuid;

stored_structs! {
    struct ClockReadingV1 for ClockReading { at_ms: i64, gaps: Vec<GapV1> }

    struct GapV1 for Gap { from_ms: i64, to_ms: i64 }

    struct EventV1 for Event {
        kind: String,
        slot: u16,
        number: u64,
        is_warning: bool,
        at_ms: u64,
        last_ms: u64,
        count: u64,
        subjects: Vec<String>,
        reason: String,
        dropped_ms: Option<u64>,
    }

    struct EndpointV1 for Endpoint { host: String, port: u16 }

    struct LocalityV1 for Locality { region: String, dc: String, rack: String }

    struct BrokerRefV1 for BrokerRef { broker: u32, epoch: u64 }

    struct NamedListenerV1 for NamedListener { name: String, endpoint: EndpointV1 }

    struct ListenersAnnouncedV1 for ListenersAnnounced { at: BrokerRefV1, listeners: Vec<NamedListenerV1> }

    struct TopicPartitionV1 for TopicPartition { topic: Uuid, partition: u32 }

    struct PartitionReplicationChangedV1 for PartitionReplicationChanged {
        at: TopicPartitionV1,
        replication_factor: Option<u16>,
    }

    struct ConfigSetV1 for ConfigSet { resource: ConfigResourceV1, key: String, value: String }

    struct GroupConfigChangedV1 for GroupConfigChanged { group: String, key: String, value: Option<String> }

    struct UncleanElectionV1 for UncleanElection {
        topic: Uuid,
        partition: u32,
        leader: u32,
        last_epoch: Option<u32>,
        log_end: u64,
        forced_now: bool,
        at_ms: u64,
    } without { leader_epoch: None }

    struct UncleanElectionV2 for UncleanElection {
        topic: Uuid,
        partition: u32,
        leader: u32,
        last_epoch: Option<u32>,
        log_end: u64,
        forced_now: bool,
        at_ms: u64,
        leader_epoch: Option<u32>,
    }

    struct DataCentreV1 for DataCentre { region: String, dc: String }

    struct DataCentreLostV1 for DataCentreLost { dc: DataCentreV1, cause: LossCauseV1, at_ms: u64 }

    struct TopicFollowsGoalV1 for TopicFollowsGoal { topic: Uuid, follows: bool }

    struct ProtectionV1 for Protection { spread: GoalV1, degraded: Option<DegradedV1> }

    struct DegradedV1 for Degraded { min_replicas: u16, min_dcs: u16, since_ms: u64 }
}

stored_enums! {
    enum RecoveryStateV1 for RecoveryState { Recovered, Recovering }

    enum ConfigResourceV1 for ConfigResource { Cluster, Broker(id: u32), Topic(id: Uuid) }

    enum GoalV1 for Goal { Broker, Rack, DataCentre }

    enum LossCauseV1 for LossCause { Down, CutOff, Failover }
}
