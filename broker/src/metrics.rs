//! The names of the metrics that this layer reports. `protocol::metrics` describes them for operators.

/// Records that the groups coordinated here have not read. Labels `group` and `topic`.
pub(crate) const GROUP_LAG: &str = "seawall_broker_group_lag_records";
/// Sum of the offsets that those groups have committed, with the same labels. It stops rising if a group is stuck.
pub(crate) const GROUP_COMMITTED: &str = "seawall_broker_group_committed_records";
/// Partitions in which those groups have committed beyond the log end, with the same labels.
pub(crate) const GROUP_BEYOND_END: &str = "seawall_broker_group_beyond_end_partitions";
/// Groups coordinated here that are missing from these metrics, because there are too many.
pub(crate) const GROUPS_UNMEASURED: &str = "seawall_broker_groups_unmeasured";
