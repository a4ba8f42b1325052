//! The cluster as a whole: identity, incarnation, finalized version, counters.

use crate::ids::BrokerEpoch;
use uuid::Uuid;

/// Identity and counters of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct ClusterImage {
    /// Identity. Nil before the cluster was formed.
    pub cluster_id: Uuid,
    /// Incarnation, from 1. 0 before the cluster was formed.
    pub incarnation: u64,
    /// Finalized `metadata.version`.
    pub metadata_version: u16,
    /// Highest broker epoch given out.
    pub last_broker_epoch: BrokerEpoch,
    /// Controllers that voted before the latest recovery of the quorum. 0: there was none, or the number was not known.
    #[cfg_attr(feature = "testing", serde(skip))]
    pub former_voters: u16,
}

impl ClusterImage {
    pub fn is_formed(&self) -> bool {
        self.incarnation > 0
    }
}
