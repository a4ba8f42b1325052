//! The names of the controller's metrics. `rpc::http` sets the gauges when they are read.

/// 1 on the active controller while a majority of the voters answers it, else 0. So an isolated one does not count twice with its
/// successor.
pub(crate) const ACTIVE_CONTROLLER_COUNT: &str = "seawall_controller_active_controller_count";
pub(crate) const BROKER_COUNT: &str = "seawall_controller_broker_count";
pub(crate) const FENCED_BROKER_COUNT: &str = "seawall_controller_fenced_broker_count";
pub(crate) const TOPIC_COUNT: &str = "seawall_controller_topic_count";
pub(crate) const PARTITION_COUNT: &str = "seawall_controller_partition_count";
/// Partitions without a leader.
pub(crate) const OFFLINE_PARTITIONS: &str = "seawall_controller_offline_partitions_count";
/// Partitions whose ISR is smaller than their replicas.
pub(crate) const UNDER_REPLICATED_PARTITIONS: &str = "seawall_controller_under_replicated_partitions_count";
/// Partitions whose ISR does not satisfy the durability rule.
pub(crate) const UNDER_MIN_ISR_PARTITIONS: &str = "seawall_controller_under_min_isr_partitions_count";
pub(crate) const DEGRADED_PARTITIONS: &str = "seawall_controller_degraded_partitions_count";
pub(crate) const LOST_DATA_CENTRES: &str = "seawall_controller_lost_data_centres_count";
pub(crate) const SITE_LOSS_PARTITIONS: &str = "seawall_controller_site_loss_partitions";
pub(crate) const SITE_LOSS_EXPOSED: &str = "seawall_controller_site_loss_exposed_partitions";
pub(crate) const SITE_LOSS_STOPS: &str = "seawall_controller_site_loss_stops";
pub(crate) const SITE_LOSS_PAUSE: &str = "seawall_controller_site_loss_pause_seconds";
pub(crate) const DISK_FREE_BYTES: &str = "seawall_controller_disk_free_bytes";
pub(crate) const DISK_TOTAL_BYTES: &str = "seawall_controller_disk_total_bytes";
/// Findings of the cluster's health by `kind` and `severity`, on the active controller; 0 on others.
pub(crate) const HEALTH_FINDINGS: &str = "seawall_controller_health_findings";
/// Partitions led by another than their preferred replica.
pub(crate) const PREFERRED_REPLICA_IMBALANCE: &str = "seawall_controller_preferred_replica_imbalance_count";
/// Steps that the balancer has begun, by `reason`.
pub(crate) const BALANCER_MOVES: &str = "seawall_controller_balancer_moves_total";
pub(crate) const BALANCER_MOVES_LEFT: &str = "seawall_controller_balancer_moves_left";
pub(crate) const BALANCER_BYTES_LEFT: &str = "seawall_controller_balancer_bytes_left";
pub(crate) const BALANCER_STUCK: &str = "seawall_controller_balancer_stuck_repairs";
pub(crate) const BALANCER_PLAN_SECONDS: &str = "seawall_controller_balancer_last_plan_seconds";
pub(crate) const METADATA_APPLIED_BATCH: &str = "seawall_controller_metadata_applied_batch";
/// Batches that were dropped because they had been decided on another image.
pub(crate) const BATCHES_DROPPED: &str = "seawall_controller_batches_dropped_total";
pub(crate) const BATCHES_WRITTEN: &str = "seawall_controller_batches_written_total";
pub(crate) const RAFT_TERM: &str = "seawall_controller_raft_term";
pub(crate) const RAFT_LOG_INDEX: &str = "seawall_controller_raft_last_log_index";
pub(crate) const RAFT_COMMIT_INDEX: &str = "seawall_controller_raft_commit_index";
pub(crate) const RAFT_APPLIED_INDEX: &str = "seawall_controller_raft_applied_index";
pub(crate) const RAFT_SNAPSHOT_INDEX: &str = "seawall_controller_raft_snapshot_index";
pub(crate) const RAFT_PURGED_INDEX: &str = "seawall_controller_raft_purged_index";
pub(crate) const LEADER_CHANGES: &str = "seawall_controller_raft_leader_changes_total";
pub(crate) const SNAPSHOTS_WRITTEN: &str = "seawall_controller_raft_snapshots_written_total";
pub(crate) const SNAPSHOTS_INSTALLED: &str = "seawall_controller_raft_snapshots_installed_total";
pub(crate) const APPENDS_PER_SYNC: &str = "seawall_controller_raft_appends_per_sync";
pub(crate) const SYNC_SECONDS: &str = "seawall_controller_raft_sync_seconds";
/// Commands waiting for the decider.
pub(crate) const EVENT_QUEUE_SIZE: &str = "seawall_controller_event_queue_size";
/// Seconds from the arrival of a command to its answer.
pub(crate) const EVENT_SECONDS: &str = "seawall_controller_event_seconds";
pub(crate) const HEARTBEATS_ANSWERED: &str = "seawall_controller_heartbeats_answered_total";
/// Heartbeats of brokers that were not answered, since this controller was not sure to lead, or was fencing the broker.
pub(crate) const HEARTBEATS_WITHHELD: &str = "seawall_controller_heartbeats_withheld_total";
pub(crate) const FEED_FOLLOWERS: &str = "seawall_controller_feed_followers";
/// Feed followers dropped because they did not keep up.
pub(crate) const FEED_FOLLOWERS_DROPPED: &str = "seawall_controller_feed_followers_dropped_total";
