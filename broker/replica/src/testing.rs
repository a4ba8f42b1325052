//! Inputs for the tests of the replica and of the layers above it.

use crate::input::{FollowerLog, SubscriptionId};
use crate::view::{Member, PartitionView, ReplicaConfig, Unclean};
use protocol::ids::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch};
use protocol::metadata::configs::FlushPolicy;
use protocol::metadata::durability::DurabilityRule;
use std::collections::BTreeSet;

/// The empty log of broker 2, under this subscription.
pub fn follower_log(subscription: u64) -> FollowerLog {
    FollowerLog {
        follower: BrokerId(2),
        broker_epoch: BrokerEpoch(1),
        subscription: SubscriptionId(subscription),
        leader_epoch: LeaderEpoch(1),
        log_start: 0,
        log_end: 0,
        durable_end: 0,
        last_epoch: None,
        saved_policy: FlushPolicy::Sync,
        forgotten: 0,
        basis: None,
        ping: 0,
    }
}

/// Broker 1 leads in epoch 1. All three replicas are in sync, and two are needed.
pub fn view(registration: fn(BrokerId) -> BrokerEpoch) -> PartitionView {
    let ids = [1, 2, 3].map(BrokerId);
    let member = |id: BrokerId| Member {
        broker_epoch: Some(registration(id)),
        data_centre: Some(format!("eu/dc{id}")),
        rack: "r1".to_owned(),
        active: true,
        fenced: false,
        can_join_isr: true,
    };
    PartitionView {
        leader: Some(BrokerId(1)),
        leader_epoch: LeaderEpoch(1),
        partition_epoch: PartitionEpoch(1),
        isr: ids.into(),
        elr: BTreeSet::new(),
        members: ids.into_iter().map(|id| (id, member(id))).collect(),
        adding: Default::default(),
        unclean: Unclean::default(),
        lossless_since: None,
        foreign: Default::default(),
        rule: DurabilityRule { min_replicas: 2, min_dcs: 1, min_racks: 1 },
        config: ReplicaConfig {
            flush_policy: FlushPolicy::Sync,
            flush_interval_ms: 1_000,
            max_batch_bytes: 1 << 20,
            lag_max_ms: 5_000,
            compacts: false,
            takes_gaps: false,
            has_snapshots: false,
            replaces_markers: false,
        },
    }
}
