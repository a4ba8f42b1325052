//! The cluster as a whole: identity, incarnation, finalized version, counters.

use super::record::{DataCentreLost, KnownPrefix};
use super::time::ClockReading;
use crate::ids::{BrokerEpoch, LeaderEpoch};
use crate::locality::DataCentre;
use uuid::Uuid;

/// Identity and counters of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct ClusterImage {
    /// Identity. Nil before the cluster was formed.
    pub cluster_id: Uuid,
    /// Tells apart clusters that were formed with one id: the id of the tenure that wrote the first batch. It never changes. 0: the
    /// program that formed the cluster knew no lives.
    #[cfg_attr(feature = "testing", serde(skip))]
    pub life: u64,
    /// Incarnation, from 1. 0 before the cluster was formed.
    pub incarnation: u64,
    /// Finalized `metadata.version`.
    pub metadata_version: u16,
    /// Highest broker epoch given out.
    pub last_broker_epoch: BrokerEpoch,
    /// Controllers that voted before the latest recovery of the quorum. 0: there was none, or the number was not known.
    #[cfg_attr(feature = "testing", serde(skip))]
    pub former_voters: u16,
    /// The data centres that count as lost, ordered by name.
    #[cfg_attr(feature = "testing", serde(skip))]
    pub lost_dcs: Vec<DataCentreLost>,
    /// The failovers since this leader epoch were provably safe, so they lost no committed record of it or a later one. None: the latest
    /// recovery or failover was not, or there was none.
    #[cfg_attr(feature = "testing", serde(skip))]
    pub lossless_since: Option<LeaderEpoch>,
    /// The time of the latest recovery or failover that was not provably safe, in ms since 1970. Kept from `metadata.version` 9 on.
    #[cfg_attr(feature = "testing", serde(skip))]
    pub lossy_at_ms: Option<u64>,
    /// The prefix of producer ids that replaces the one derived from the cluster's id. See [`Self::producer_prefix`].
    #[cfg_attr(feature = "testing", serde(skip))]
    pub chosen_prefix: Option<u16>,
    /// The prefixes that links and restores have brought. They outlast those, as the producers with such ids do.
    #[cfg_attr(feature = "testing", serde(skip))]
    pub known_prefixes: Vec<KnownPrefix>,
    /// The recovered incarnations that this one descends from, oldest first. Recoveries below `metadata.version` 9 add none.
    #[cfg_attr(feature = "testing", serde(skip))]
    pub ancestors: Vec<u64>,
    /// The latest reading of the cluster's clock. Kept from `metadata.version` 9 on.
    #[cfg_attr(feature = "testing", serde(skip))]
    pub clock: Option<ClockReading>,
}

impl ClusterImage {
    pub fn is_formed(&self) -> bool {
        self.incarnation > 0
    }

    /// The loss of this data centre, if it counts as lost.
    pub fn loss_of(&self, dc: &DataCentre) -> Option<&DataCentreLost> {
        self.lost_dcs.iter().find(|loss| loss.dc == *dc)
    }

    pub(super) fn lose(&mut self, loss: DataCentreLost) {
        self.regain(&loss.dc);
        let index = self.lost_dcs.partition_point(|other| other.dc < loss.dc);
        self.lost_dcs.insert(index, loss);
    }

    pub(super) fn regain(&mut self, dc: &DataCentre) {
        self.lost_dcs.retain(|loss| loss.dc != *dc);
    }
}
