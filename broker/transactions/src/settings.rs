//! What operators can set. Defaults are Kafka's.

use crate::links::Links;
use protocol::ids::LeaderEpoch;
use protocol::metadata::topics::TopicsImage;

/// Settings of the coordinators, the same on every broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// `transaction.max.timeout.ms`: longest timeout that a producer may choose for its transactions.
    pub transaction_timeout_max_ms: i32,
    /// `transactional.id.expiration.ms`: how long a transactional id is known after its last use.
    pub id_expiration_ms: i64,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`: how often unused ids are looked for.
    pub expiry_check_interval_ms: u64,
    /// The cluster's links to other clusters.
    pub links: Links,
    /// The cluster's topics, which give the names in requests their ids.
    pub topics: TopicsImage,
    /// Whether `metadata.version` allows ids to remember outcomes, and to retire producer ids.
    pub keeps_lineage: bool,
    /// No recovery or failover has lost a record of this leader epoch or a later one. None: the latest may have.
    pub lossless_since: Option<LeaderEpoch>,
    /// The time of the latest one that may have lost records, in ms since 1970.
    pub lossy_at_ms: Option<u64>,
    /// The prefix of the producer ids that the cluster gives out.
    pub producer_prefix: u16,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            transaction_timeout_max_ms: 900_000,
            id_expiration_ms: 7 * 24 * 3_600_000,
            expiry_check_interval_ms: 3_600_000,
            links: Links::default(),
            topics: TopicsImage::default(),
            keeps_lineage: false,
            lossless_since: None,
            lossy_at_ms: None,
            producer_prefix: 0,
        }
    }
}
