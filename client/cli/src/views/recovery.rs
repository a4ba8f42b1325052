//! The view of what can be saved of a cluster that has lost most of its controllers. [`crate::recover::gather`] builds it, because the
//! recovery itself uses the same survey of the nodes.

use serde::Serialize;

/// `quorum recover`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RecoveryReport {
    pub recoverable: bool,
    /// Which node has the newest metadata and what may be lost, or why there is nothing to recover.
    pub verdict: String,
    pub nodes: Vec<SurvivingNode>,
    pub silent: Vec<SilentNode>,
}

/// A node that answered, and the metadata that it has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SurvivingNode {
    /// Such as `controller 1`.
    pub node: String,
    pub address: String,
    pub incarnation: u64,
    pub batch_no: u64,
    /// Of the last entry in its Raft log. Brokers have none.
    pub last_term: Option<u64>,
    pub last_index: Option<u64>,
    /// When it last certainly had all confirmed changes, in RFC 3339.
    pub complete_at: Option<String>,
}

/// A node that did not answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SilentNode {
    pub address: String,
    pub why: String,
}
