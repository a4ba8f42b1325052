//! Every metric that nodes report, with its type, labels and meaning. The HELP texts on `/metrics` and
//! docs/reference/metrics.md come from these tables, and tests fail if they differ from what the code reports.

/// A metric's type in Prometheus.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A count that only rises, from zero at the start of the process.
    Counter,
    /// A current value.
    Gauge,
    /// Observations, counted in buckets.
    Histogram,
    /// Observations, as quantiles.
    Summary,
}

impl Kind {
    /// The word in a `# TYPE` line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
            Self::Summary => "summary",
        }
    }
}

/// The description of a metric.
#[derive(Debug, Clone, Copy)]
pub struct Metric {
    /// Released names never change.
    pub name: &'static str,
    /// The code that reports it has to use the same type.
    pub kind: Kind,
    /// Names of its labels, without the `le` of histograms and the `quantile` of summaries.
    pub labels: &'static [&'static str],
    /// Its meaning, for operators: plain text on one line, without backslashes.
    pub help: &'static str,
}

impl Metric {
    /// The `# HELP` and `# TYPE` lines, for code that writes the metric's samples itself.
    pub fn header(&self) -> String {
        let Self { name, kind, help, .. } = self;
        format!("# HELP {name} {help}\n# TYPE {name} {}\n", kind.name())
    }
}

/// The metrics of all three tables.
pub fn all() -> impl Iterator<Item = &'static Metric> {
    BROKERS.iter().chain(CONTROLLERS).chain(CONNECTIONS)
}

/// The metric with this name.
pub fn find(name: &str) -> Option<&'static Metric> {
    all().find(|metric| metric.name == name)
}

const fn metric(name: &'static str, kind: Kind, labels: &'static [&'static str], help: &'static str) -> Metric {
    Metric { name, kind, labels, help }
}

/// What brokers report.
pub const BROKERS: &[Metric] = &[
    metric("seawall_broker_partitions", Kind::Gauge, &["shard"], "Partitions that have a replica on this broker."),
    metric("seawall_broker_leader_count", Kind::Gauge, &["shard"], "Partitions that this broker leads."),
    metric(
        "seawall_broker_offline_partitions",
        Kind::Gauge,
        &["shard"],
        "Partitions with a replica on this broker that have no leader.",
    ),
    metric(
        "seawall_broker_under_replicated_partitions",
        Kind::Gauge,
        &["shard"],
        "Partitions led by this broker in which a replica is out of sync.",
    ),
    metric(
        "seawall_broker_under_min_isr_partitions",
        Kind::Gauge,
        &["shard"],
        "Partitions led by this broker that refuse writes with acks=all, because too few replicas are in sync for \
         min.insync.replicas or min.insync.dcs.",
    ),
    metric(
        "seawall_broker_stalled_transactions",
        Kind::Gauge,
        &["shard"],
        "Partitions led by this broker in which a transaction has been open for longer than any may be. Consumers \
         with read_committed cannot read past it.",
    ),
    metric("seawall_broker_log_bytes", Kind::Gauge, &["shard"], "Size of the logs of all replicas on this broker."),
    metric("seawall_broker_disk_free_bytes", Kind::Gauge, &[], "Free space on the disk with the broker's data."),
    metric("seawall_broker_disk_total_bytes", Kind::Gauge, &[], "Size of the disk with the broker's data."),
    metric(
        "seawall_broker_disk_full",
        Kind::Gauge,
        &[],
        "1 while the broker refuses produced records for lack of disk space, otherwise 0.",
    ),
    metric(
        "seawall_broker_lease_remaining_ms",
        Kind::Gauge,
        &[],
        "Time until the broker's lease ends. The active controller renews it; a negative value means that it has run \
         out.",
    ),
    metric(
        "seawall_broker_metadata_applied_batch",
        Kind::Gauge,
        &[],
        "Number of the last batch of metadata that the broker has applied. It should keep up with \
         seawall_controller_metadata_applied_batch.",
    ),
    metric(
        "seawall_broker_retention_clock_unbelieved_ms",
        Kind::Gauge,
        &["shard"],
        "How far the system clock is ahead of the time that the longest retention uses. Retention counts neither a \
         sudden jump of the clock nor time in which the cluster was switched off. Take the largest value of all shards.",
    ),
    metric(
        "seawall_broker_produce_batches_total",
        Kind::Counter,
        &["outcome"],
        "Record batches from producers. The outcome is ok, or the name of the error code.",
    ),
    metric(
        "seawall_broker_produce_seconds",
        Kind::Histogram,
        &[],
        "Time from the arrival of a produced batch at its shard to its answer, including the wait for syncs and \
         followers.",
    ),
    metric("seawall_broker_bytes_in_total", Kind::Counter, &[], "Bytes of record batches accepted from producers."),
    metric("seawall_broker_bytes_out_total", Kind::Counter, &[], "Bytes of record batches sent to consumers."),
    metric(
        "seawall_broker_replication_bytes_in_total",
        Kind::Counter,
        &[],
        "Bytes of record batches that this broker has received from leaders.",
    ),
    metric(
        "seawall_broker_replication_bytes_out_total",
        Kind::Counter,
        &[],
        "Bytes of record batches that this broker has sent to followers.",
    ),
    metric(
        "seawall_broker_reassignment_bytes_out_total",
        Kind::Counter,
        &[],
        "Bytes that this broker has copied to the new replicas of moving partitions, before they were in sync.",
    ),
    metric(
        "seawall_broker_isr_changes_total",
        Kind::Counter,
        &["kind"],
        "Changes of in-sync replicas that this broker has proposed as leader. The kind is shrink or expand.",
    ),
    metric(
        "seawall_broker_log_truncations_total",
        Kind::Counter,
        &[],
        "Times that this broker has cut records from the end of a log because the leader does not have them. It is \
         normal after a leader has failed.",
    ),
    metric(
        "seawall_broker_compacted_bytes_total",
        Kind::Counter,
        &[],
        "Bytes that compaction has removed from this broker's logs.",
    ),
    metric(
        "seawall_broker_scrubbed_bytes_total",
        Kind::Counter,
        &[],
        "Bytes of this broker's logs that it has read to find damage.",
    ),
    metric(
        "seawall_broker_repairs_total",
        Kind::Counter,
        &[],
        "Damaged places that this broker has mended in its logs. If it rises, replace the disk.",
    ),
    metric(
        "seawall_broker_group_lag_records",
        Kind::Gauge,
        &["group", "topic"],
        "Records between a group's committed offsets and the ends of the topic's partitions. The group's coordinator \
         reports it, as measured after the previous scrape.",
    ),
    metric(
        "seawall_broker_group_committed_records",
        Kind::Gauge,
        &["group", "topic"],
        "Sum of a group's committed offsets in a topic. If it stands still while there is lag, the group is stuck.",
    ),
    metric(
        "seawall_broker_group_beyond_end_partitions",
        Kind::Gauge,
        &["group", "topic"],
        "Partitions of a topic, other than a mirror, in which a group has committed beyond the log end. They add 0 to \
         its lag, although it may fail or skip records. A leader that is being replaced can raise it briefly.",
    ),
    metric(
        "seawall_broker_groups_unmeasured",
        Kind::Gauge,
        &[],
        "Groups coordinated by this broker whose lag is not reported, because there are too many.",
    ),
    metric(
        "seawall_link_lag_records",
        Kind::Gauge,
        &["link"],
        "Records that the owner of a cluster link has and its mirror lacks, as far as this cluster knows. The broker \
         that coordinates links reports it, like the other metrics of links.",
    ),
    metric(
        "seawall_link_rpo_seconds",
        Kind::Gauge,
        &["link"],
        "Age of the last consistent cut that the mirror has stored: a failover now could lose the writes of this much \
         time. Unlike the lag in records, it grows while the other cluster is unreachable. While the cuts leave a \
         topic out, it is reported only if it is too high even for the other topics.",
    ),
    metric(
        "seawall_link_max_lag_seconds",
        Kind::Gauge,
        &["link"],
        "The link's --max-lag, or 0 if it has none. The owner refuses the writes of a topic once the last cut that the \
         mirror has confirmed for it is that old.",
    ),
    metric(
        "seawall_link_state",
        Kind::Gauge,
        &["link", "state"],
        "1 for the state that the link has in this cluster, otherwise 0. The state is mirroring, resyncing, \
         taking-over, stopping, owning, draining, closed or fenced.",
    ),
    metric("seawall_link_turn", Kind::Gauge, &["link"], "The link's turn, which rises whenever its owner changes."),
    metric(
        "seawall_requests_denied_total",
        Kind::Counter,
        &[],
        "Requests that a broker has denied because no ACL permits them, or because they would change an internal \
         topic.",
    ),
    metric(
        "seawall_audit_lines_lost_total",
        Kind::Counter,
        &[],
        "Lines that a broker could not write to the file or the topic of its audit log.",
    ),
    metric(
        "seawall_link_copied_bytes_total",
        Kind::Counter,
        &["link"],
        "Bytes of batches that this broker has copied from the link's other cluster and committed.",
    ),
    metric(
        "seawall_backup_running",
        Kind::Gauge,
        &[],
        "1 while the cluster's backup runs, 0 once it is stopped. Every broker reports it, unless none was ever started.",
    ),
    metric(
        "seawall_backup_interval_seconds",
        Kind::Gauge,
        &[],
        "The time between two cuts that backup.interval.ms asks for. Every broker reports it, unless no backup was ever started.",
    ),
    metric(
        "seawall_backup_rpo_seconds",
        Kind::Gauge,
        &[],
        "Age of the backup's newest complete cut: a restore now would lose the writes of this much time. The archivist \
         reports it, like the backup's lag and size and the progress of a restore. It is absent while no complete cut \
         is known.",
    ),
    metric(
        "seawall_backup_lag_records",
        Kind::Gauge,
        &[],
        "Records below the ends of the newest cut that the backup has not stored yet.",
    ),
    metric("seawall_backup_stored_bytes", Kind::Gauge, &[], "Bytes of records in the store that the newest cut needs."),
    metric(
        "seawall_backup_uploaded_bytes_total",
        Kind::Counter,
        &[],
        "Bytes of the objects that this broker has created in the stores of backups.",
    ),
    metric(
        "seawall_backup_uploaded_objects_total",
        Kind::Counter,
        &[],
        "Objects that this broker has created in the stores of backups.",
    ),
    metric(
        "seawall_backup_store_errors_total",
        Kind::Counter,
        &["call"],
        "Calls of this broker that the store of a backup has refused or not answered. The call is create, read or list.",
    ),
    metric("seawall_restore_bytes", Kind::Gauge, &[], "Bytes that the restore under way has to load, at most."),
    metric("seawall_restore_done_bytes", Kind::Gauge, &[], "Bytes that the restore under way has loaded."),
    metric("seawall_restore_partitions", Kind::Gauge, &[], "Partitions of the restore under way."),
    metric(
        "seawall_restore_done_partitions",
        Kind::Gauge,
        &[],
        "Partitions of the restore under way that have all their records.",
    ),
];

/// What controllers report.
pub const CONTROLLERS: &[Metric] = &[
    metric(
        "seawall_controller_active_controller_count",
        Kind::Gauge,
        &[],
        "1 on the active controller while a majority of the voters answers it, otherwise 0. The sum over all \
         controllers should be 1.",
    ),
    metric(
        "seawall_controller_health_findings",
        Kind::Gauge,
        &["kind", "severity"],
        "Number of findings of each kind in seawall cluster health. Only the active controller counts them; the \
         others report 0. Findings that the coordinator of cluster links reports count as link-broken or link-weak.",
    ),
    metric("seawall_controller_broker_count", Kind::Gauge, &[], "Registered brokers, including fenced ones."),
    metric(
        "seawall_controller_fenced_broker_count",
        Kind::Gauge,
        &[],
        "Registered brokers that may not lead partitions or be in sync, usually because they are down or cut off.",
    ),
    metric("seawall_controller_topic_count", Kind::Gauge, &[], "Topics in the cluster."),
    metric("seawall_controller_partition_count", Kind::Gauge, &[], "Partitions in the cluster."),
    metric(
        "seawall_controller_offline_partitions_count",
        Kind::Gauge,
        &[],
        "Partitions without a leader. They can be neither read nor written.",
    ),
    metric(
        "seawall_controller_under_replicated_partitions_count",
        Kind::Gauge,
        &[],
        "Partitions in which a replica is out of sync.",
    ),
    metric(
        "seawall_controller_under_min_isr_partitions_count",
        Kind::Gauge,
        &[],
        "Partitions that refuse writes with acks=all, because too few replicas are in sync for min.insync.replicas or \
         min.insync.dcs.",
    ),
    metric(
        "seawall_controller_degraded_partitions_count",
        Kind::Gauge,
        &[],
        "Partitions that go on under a weaker durability rule, because a data centre was lost.",
    ),
    metric(
        "seawall_controller_lost_data_centres_count",
        Kind::Gauge,
        &[],
        "Data centres that the controllers treat as lost.",
    ),
    metric(
        "seawall_controller_site_loss_partitions",
        Kind::Gauge,
        &["site", "level", "effect"],
        "Partitions that the loss of a data centre or rack (level dc or rack) would affect now, as in seawall dc \
         status. The effect is offline, refused, degraded or only_copy. Only the active controller reports it.",
    ),
    metric(
        "seawall_controller_site_loss_exposed_partitions",
        Kind::Gauge,
        &["site", "level"],
        "Partitions that are placed to survive the loss of a data centre or rack, but would not survive it now, \
         because replicas are out of sync.",
    ),
    metric(
        "seawall_controller_site_loss_stops",
        Kind::Gauge,
        &["site", "level", "service"],
        "1 if the loss of a data centre or rack would stop a service now, otherwise 0. The service is controllers, \
         groups or transactions.",
    ),
    metric(
        "seawall_controller_site_loss_pause_seconds",
        Kind::Gauge,
        &["site", "level", "failure"],
        "About how long the partitions that survive the loss of a data centre or rack would take no writes. The \
         failure is kill or silence. Clients add their own delays.",
    ),
    metric(
        "seawall_controller_disk_free_bytes",
        Kind::Gauge,
        &[],
        "Free space on the disk with the controller's data.",
    ),
    metric("seawall_controller_disk_total_bytes", Kind::Gauge, &[], "Size of the disk with the controller's data."),
    metric(
        "seawall_controller_preferred_replica_imbalance_count",
        Kind::Gauge,
        &[],
        "Partitions whose leader is not their preferred replica, the first in their list.",
    ),
    metric(
        "seawall_controller_balancer_moves_total",
        Kind::Counter,
        &["reason"],
        "Moves and changes of leader that the balancer has begun.",
    ),
    metric(
        "seawall_controller_balancer_moves_left",
        Kind::Gauge,
        &[],
        "Moves that the balancer has planned, and all moves in progress. 0 while it is off, and on a standby.",
    ),
    metric("seawall_controller_balancer_bytes_left", Kind::Gauge, &[], "Bytes that those moves still have to copy."),
    metric(
        "seawall_controller_balancer_stuck_repairs",
        Kind::Gauge,
        &[],
        "Repairs that the balancer cannot make. `seawall balance status` says why.",
    ),
    metric(
        "seawall_controller_balancer_last_plan_seconds",
        Kind::Gauge,
        &[],
        "How long the balancer took to make its latest plan.",
    ),
    metric(
        "seawall_controller_metadata_applied_batch",
        Kind::Gauge,
        &[],
        "Number of the last batch of metadata that this controller has applied.",
    ),
    metric(
        "seawall_controller_batches_written_total",
        Kind::Counter,
        &[],
        "Batches of metadata changes that this controller has committed while it was active.",
    ),
    metric(
        "seawall_controller_batches_dropped_total",
        Kind::Counter,
        &[],
        "Batches of metadata changes that were discarded, because the metadata had changed since they were decided.",
    ),
    metric(
        "seawall_controller_event_queue_size",
        Kind::Gauge,
        &[],
        "Commands that are waiting for the active controller's decision.",
    ),
    metric(
        "seawall_controller_event_seconds",
        Kind::Histogram,
        &[],
        "Time from the arrival of a command at the active controller to its answer.",
    ),
    metric(
        "seawall_controller_heartbeats_answered_total",
        Kind::Counter,
        &[],
        "Heartbeats of brokers that this controller has answered while it was active.",
    ),
    metric(
        "seawall_controller_heartbeats_withheld_total",
        Kind::Counter,
        &[],
        "Heartbeats of brokers that this controller has left unanswered, because it was not sure that it was still \
         active, or was fencing the broker.",
    ),
    metric(
        "seawall_controller_feed_followers",
        Kind::Gauge,
        &[],
        "Nodes that are receiving metadata changes from this controller.",
    ),
    metric(
        "seawall_controller_feed_followers_dropped_total",
        Kind::Counter,
        &[],
        "Nodes whose stream of metadata changes was ended because they read it too slowly.",
    ),
    metric(
        "seawall_controller_raft_term",
        Kind::Gauge,
        &[],
        "The current Raft term. It rises with every election among the controllers.",
    ),
    metric(
        "seawall_controller_raft_leader_changes_total",
        Kind::Counter,
        &[],
        "Changes of leadership among the controllers that this controller has seen.",
    ),
    metric(
        "seawall_controller_raft_last_log_index",
        Kind::Gauge,
        &[],
        "Index of the last entry in this controller's Raft log.",
    ),
    metric(
        "seawall_controller_raft_commit_index",
        Kind::Gauge,
        &[],
        "Index of the last Raft entry that this controller knows to be committed.",
    ),
    metric(
        "seawall_controller_raft_applied_index",
        Kind::Gauge,
        &[],
        "Index of the last Raft entry that this controller has applied.",
    ),
    metric(
        "seawall_controller_raft_snapshot_index",
        Kind::Gauge,
        &[],
        "Index of the last Raft entry that this controller's latest snapshot includes.",
    ),
    metric(
        "seawall_controller_raft_purged_index",
        Kind::Gauge,
        &[],
        "Index up to which this controller has deleted Raft entries, because a snapshot includes them.",
    ),
    metric(
        "seawall_controller_raft_snapshots_written_total",
        Kind::Counter,
        &[],
        "Snapshots of the metadata that this controller has written.",
    ),
    metric(
        "seawall_controller_raft_snapshots_installed_total",
        Kind::Counter,
        &[],
        "Snapshots that this controller has received from the leader, because it was too far behind to catch up from \
         the log.",
    ),
    metric(
        "seawall_controller_raft_sync_seconds",
        Kind::Histogram,
        &[],
        "Time that a sync of the Raft log to disk takes.",
    ),
    metric(
        "seawall_controller_raft_appends_per_sync",
        Kind::Summary,
        &[],
        "Number of appends to the Raft log that share one sync.",
    ),
];

/// What both roles report about their listeners and certificates.
pub const CONNECTIONS: &[Metric] = &[
    metric(
        "seawall_connections_recognised_total",
        Kind::Counter,
        &["listener", "protocol"],
        "New connections, by the protocol that their first bytes belong to: kafka, grpc, http1, tls or unknown. The \
         last three mean that a client has the wrong port or TLS setting.",
    ),
    metric(
        "seawall_connections_refused_total",
        Kind::Counter,
        &["listener"],
        "Connections that were closed because too many were open.",
    ),
    metric(
        "seawall_connections_held_back_total",
        Kind::Counter,
        &["listener"],
        "New connections that were delayed, because earlier ones from their address had failed or were never used.",
    ),
    metric(
        "seawall_connections_flooded_total",
        Kind::Counter,
        &["listener"],
        "Connections that were closed because the peer flooded them.",
    ),
    metric(
        "seawall_stalled_readers_closed_total",
        Kind::Counter,
        &[],
        "Connections that were closed because the peer had stopped reading a response.",
    ),
    metric(
        "seawall_budget_refused_total",
        Kind::Counter,
        &["budget"],
        "Requests that were refused because one of the node's memory budgets was used up.",
    ),
    metric(
        "seawall_tls_certificate_expiry_seconds",
        Kind::Gauge,
        &["set"],
        "Time until the first certificate in a file expires; negative once it has. The set is node, client or \
         listener.NAME, followed by .ca for a file of trusted CAs.",
    ),
    metric(
        "seawall_tls_reloads_total",
        Kind::Counter,
        &["set"],
        "Times that the node has begun to use changed certificate files.",
    ),
    metric(
        "seawall_tls_reload_failures_total",
        Kind::Counter,
        &["set"],
        "Times that the node has found its certificate files unusable, and has kept the previous certificates.",
    ),
    metric(
        "seawall_tls_handshakes_failed_total",
        Kind::Counter,
        &["listener", "reason"],
        "TLS handshakes that failed on one of the node's listeners.",
    ),
    metric(
        "seawall_tls_identities_refused_total",
        Kind::Counter,
        &[],
        "Calls from nodes that were refused, because the caller's certificate belongs to another node than the one it \
         claimed to be.",
    ),
];
