//! The names of the metrics that this layer reports. `protocol::metrics` describes them for operators.

/// Milliseconds that the lease still runs; negative once it has run out.
pub(crate) const LEASE_MS: &str = "seawall_broker_lease_remaining_ms";
/// Batch number of the applied image.
pub(crate) const METADATA_BATCH: &str = "seawall_broker_metadata_applied_batch";
