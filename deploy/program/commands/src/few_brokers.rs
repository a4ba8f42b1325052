//! The settings of a cluster that has too few brokers for the usual defaults, which only tests and laptops have.

use protocol::metadata::configs::AUTO_CREATE_TOPICS;

/// The settings that fit this number of brokers. Empty if the usual defaults do.
pub(crate) fn settings(brokers: u32) -> Vec<(String, String)> {
    if brokers > 2 {
        return Vec::new();
    }
    let replicas = brokers.to_string();
    let settings = [
        ("default.replication.factor", replicas.as_str()),
        // So that a cluster of two brokers still accepts writes while one is stopped.
        ("min.insync.replicas", "1"),
        (AUTO_CREATE_TOPICS, "true"),
        ("group.initial.rebalance.delay.ms", "0"),
    ];
    settings.map(|(key, value)| (key.to_owned(), value.to_owned())).to_vec()
}
