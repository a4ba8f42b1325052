//! The view of a failover from a lost data centre: the verdict, and what it rests on.

use super::recovery::SilentNode;
use protocol::metadata::failover::Surveyed;
use serde::Serialize;

/// `dc failover`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct FailoverReport {
    pub lost: String,
    /// Whether the failover goes ahead, with the options that were given.
    pub allowed: bool,
    /// Whether every committed change is on a survivor, and the other side can commit no more.
    pub provably_safe: bool,
    pub verdict: String,
    /// Partitions without an in-sync copy outside the lost data centre, as `topic/number`.
    pub stranded: Vec<String>,
    /// Partitions that get a leader but refuse `acks=all`.
    pub blocked: Vec<String>,
    pub nodes: Vec<FailoverNode>,
    pub silent: Vec<SilentNode>,
    /// The new incarnation, once it has begun.
    pub incarnation: Option<u64>,
}

/// A node that answered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct FailoverNode {
    /// Such as `controller 1`.
    pub node: String,
    pub address: String,
    pub dc: String,
    pub incarnation: u64,
    /// Of the last entry in its Raft log. Brokers have none.
    pub last_term: Option<u64>,
    pub last_index: Option<u64>,
    /// Whether an earlier run has stopped it from voting.
    pub sealed: bool,
}

impl FailoverNode {
    pub fn new(node: &Surveyed, address: String) -> Self {
        let (last_term, last_index) = node.log.as_ref().map(|log| log.last).unzip();
        Self {
            node: node.name.clone(),
            address,
            dc: node.dc.to_string(),
            incarnation: node.incarnation,
            last_term,
            last_index,
            sealed: node.log.as_ref().is_some_and(|log| log.seal.is_some()),
        }
    }
}

/// `dc failover --cancel`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Cancelled {
    /// The controllers that vote again.
    pub unsealed: Vec<String>,
}

/// `dc dismiss`: one broker's records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Dismissed {
    pub broker: u32,
    pub partitions: u64,
    /// At most so many.
    pub records: u64,
    /// Where they stay, on that broker.
    pub directory: String,
}
