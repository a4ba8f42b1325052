//! The engine's metrics. Gauges have the label `shard`; the broker's value is the sum of its shards', unless the gauge
//! says otherwise.

use metrics::{Counter, Histogram, counter, gauge, histogram};
use protocol::error::ErrorCode;

/// Records produced or refused, batches. Label `outcome`: `ok` or the error code's name.
pub(crate) const PRODUCE_BATCHES: &str = "seawall_broker_produce_batches_total";
/// Bytes of batches taken from producers.
pub(crate) const BYTES_IN: &str = "seawall_broker_bytes_in_total";
/// Bytes pushed to followers.
pub(crate) const REPLICATION_BYTES_OUT: &str = "seawall_broker_replication_bytes_out_total";
/// Bytes pushed to replicas that reassignments add, before they are in sync.
pub(crate) const REASSIGNMENT_BYTES_OUT: &str = "seawall_broker_reassignment_bytes_out_total";
/// Bytes received from leaders.
pub(crate) const REPLICATION_BYTES_IN: &str = "seawall_broker_replication_bytes_in_total";
/// Seconds from a batch's arrival at its shard to its answer.
pub(crate) const PRODUCE_SECONDS: &str = "seawall_broker_produce_seconds";
/// Partitions with a replica here.
pub(crate) const PARTITIONS: &str = "seawall_broker_partitions";
/// Partitions led here.
pub(crate) const LEADERS: &str = "seawall_broker_leader_count";
/// Replicas here of partitions that nobody leads.
pub(crate) const OFFLINE: &str = "seawall_broker_offline_partitions";
/// Partitions led here whose ISR lacks a replica.
pub(crate) const UNDER_REPLICATED: &str = "seawall_broker_under_replicated_partitions";
/// Partitions led here whose ISR does not satisfy the durability rule.
pub(crate) const UNDER_MIN_ISR: &str = "seawall_broker_under_min_isr_partitions";
/// Partitions led here in which a transaction is open for longer than any may be.
pub(crate) const STALLED_TRANSACTIONS: &str = "seawall_broker_stalled_transactions";
/// Bytes of all logs here.
pub(crate) const LOG_BYTES: &str = "seawall_broker_log_bytes";
/// ISR changes asked for. Label `kind`: `shrink` or `expand`.
pub(crate) const ISR_CHANGES: &str = "seawall_broker_isr_changes_total";
/// 1 while produce is refused for want of disk space.
pub(crate) const DISK_FULL: &str = "seawall_broker_disk_full";
pub(crate) const DISK_FREE_BYTES: &str = "seawall_broker_disk_free_bytes";
pub(crate) const DISK_TOTAL_BYTES: &str = "seawall_broker_disk_total_bytes";
/// Milliseconds by which the wall clock is ahead of the time that retention goes by; the broker's value is the largest.
pub(crate) const RETENTION_UNBELIEVED_MS: &str = "seawall_broker_retention_clock_unbelieved_ms";
/// Bytes of outdated records that compaction has removed from logs here.
pub(crate) const COMPACTED_BYTES: &str = "seawall_broker_compacted_bytes_total";
pub(crate) const SCRUBBED_BYTES: &str = "seawall_broker_scrubbed_bytes_total";
pub(crate) const REPAIRS: &str = "seawall_broker_repairs_total";
/// Tails cut from logs here because another leader's history differs.
pub(crate) const TRUNCATIONS: &str = "seawall_broker_log_truncations_total";

/// Metrics of one shard that change with every batch, looked up once.
#[derive(Debug)]
pub(crate) struct ShardMetrics {
    produced: Counter,
    bytes_in: Counter,
    seconds: Histogram,
    pub(crate) replicated_out: Counter,
    pub(crate) replicated_in: Counter,
}

impl Default for ShardMetrics {
    fn default() -> Self {
        Self {
            produced: counter!(PRODUCE_BATCHES, "outcome" => "ok"),
            bytes_in: counter!(BYTES_IN),
            seconds: histogram!(PRODUCE_SECONDS),
            replicated_out: counter!(REPLICATION_BYTES_OUT),
            replicated_in: counter!(REPLICATION_BYTES_IN),
        }
    }
}

impl ShardMetrics {
    /// A produce was answered.
    pub(crate) fn produced(&self, bytes: u64, millis: u64, error: Option<ErrorCode>) {
        if let Some(code) = error {
            return counter!(PRODUCE_BATCHES, "outcome" => code.name()).increment(1);
        }
        self.produced.increment(1);
        self.bytes_in.increment(bytes);
        self.seconds.record(millis as f64 / 1_000.0);
    }
}

/// What one partition, or all of a shard, add to the broker's gauges.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Gauges {
    pub partitions: u64,
    pub leaders: u64,
    pub(crate) leaderless: u64,
    pub(crate) under_replicated: u64,
    pub(crate) under_min_isr: u64,
    pub stalled: u64,
    pub log_bytes: u64,
}

impl Gauges {
    pub fn add(&mut self, other: Self) {
        self.shift(other, u64::saturating_add);
    }

    pub(crate) fn take_out(&mut self, other: Self) {
        self.shift(other, u64::saturating_sub);
    }

    fn shift(&mut self, other: Self, by: impl Fn(u64, u64) -> u64) {
        self.partitions = by(self.partitions, other.partitions);
        self.leaders = by(self.leaders, other.leaders);
        self.leaderless = by(self.leaderless, other.leaderless);
        self.under_replicated = by(self.under_replicated, other.under_replicated);
        self.under_min_isr = by(self.under_min_isr, other.under_min_isr);
        self.stalled = by(self.stalled, other.stalled);
        self.log_bytes = by(self.log_bytes, other.log_bytes);
    }

    pub fn publish(&self, shard: usize) {
        let values = [
            (PARTITIONS, self.partitions),
            (LEADERS, self.leaders),
            (OFFLINE, self.leaderless),
            (UNDER_REPLICATED, self.under_replicated),
            (UNDER_MIN_ISR, self.under_min_isr),
            (STALLED_TRANSACTIONS, self.stalled),
            (LOG_BYTES, self.log_bytes),
        ];
        for (name, value) in values {
            gauge!(name, "shard" => shard.to_string()).set(value as f64);
        }
    }
}
