//! openraft's settings. The safe ones are opt-in, so each is set here with its reason, and a test checks them.

use crate::limits::{APPEND_ENTRIES_MAX, LOG_KEEP_BELOW_SNAPSHOT, PURGE_BATCH, SNAPSHOT_DEADLINE_BASE};
use openraft::{Config, SnapshotPolicy};
use protocol::timers::Timers;

/// The settings for these timers, with a snapshot after every `snapshot_every` entries.
pub(super) fn raft_config(timers: &Timers, snapshot_every: u64) -> Config {
    Config {
        cluster_name: "seawall".to_owned(),
        heartbeat_interval: timers.raft_heartbeat_ms,
        election_timeout_min: timers.election_min_ms,
        election_timeout_max: timers.election_max_ms,
        // Otherwise an isolated voter would raise its term, and depose the leader when it returns.
        enable_pre_vote: Some(true),
        // A leader that can send but not receive stops being writable (openraft issue 2080).
        quorum_loss_probe_interval: Some(timers.quorum_probe_ms),
        // A leader that restarts must not stand at once: no voter does so right after its start.
        enable_leader_restore: Some(false),
        // A voter whose log has become shorter has lost acknowledged entries, which must not be accepted silently.
        allow_log_reversion: Some(false),
        max_payload_entries: APPEND_ENTRIES_MAX,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(snapshot_every),
        max_in_snapshot_log_to_keep: LOG_KEEP_BELOW_SNAPSHOT.min(snapshot_every),
        purge_batch_size: PURGE_BATCH.min(snapshot_every),
        install_snapshot_timeout: u64::try_from(SNAPSHOT_DEADLINE_BASE.as_millis()).unwrap_or(u64::MAX),
        // `pace` sends the heartbeats. Elections have a timer of their own.
        enable_tick: false,
        // The read barrier has to ask a majority, and to wait for everything that is committed.
        enable_local_lease_read: Some(false),
        enable_relaxed_read: Some(false),
        // A slow state machine slows Raft down instead of filling the memory.
        enable_unbounded_state_machine_buffer: Some(false),
        api_batch_linger_ms: Some(0),
        ..Config::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_setting_that_safety_or_timing_rests_on() {
        let config = raft_config(&Timers::default(), 5000).validate().expect("openraft accepts it");
        assert_eq!(config.heartbeat_interval, 100);
        assert_eq!((config.election_timeout_min, config.election_timeout_max), (400, 500));
        assert_eq!(config.enable_pre_vote, Some(true));
        assert_eq!(config.quorum_loss_probe_interval, Some(1000));
        assert_eq!(config.enable_leader_restore, Some(false));
        assert_eq!(config.allow_log_reversion, Some(false));
        assert_eq!(config.max_payload_entries, 300);
        assert_eq!(config.snapshot_policy, SnapshotPolicy::LogsSinceLast(5000));
        assert_eq!((config.max_in_snapshot_log_to_keep, config.purge_batch_size), (1000, 1000));
        assert!(config.install_snapshot_timeout >= 10_000);
        assert_eq!((config.enable_local_lease_read, config.enable_relaxed_read), (Some(false), Some(false)));
        assert_eq!(config.enable_unbounded_state_machine_buffer, Some(false));
        assert_eq!(format!("{:?}", config.removed_leader_step_down), "After(150)");
        assert!(!config.enable_tick && config.enable_heartbeat && config.enable_elect);
        assert_eq!(config.backoff.as_deref(), Some("200ms"));
        assert_eq!(config.api_batch_linger_ms, Some(0));
    }

    #[test]
    fn any_declared_round_trip_gives_settings_that_openraft_accepts() {
        for rtt in [1, 5, 20, 50, 100, 400] {
            let timers = Timers::from_rtt(rtt);
            let config = raft_config(&timers, 200).validate().expect("openraft accepts it");
            let probe = config.quorum_loss_probe_interval.expect("set");
            assert!(probe >= 2 * config.election_timeout_max, "rtt {rtt}");
            assert_eq!(config.max_in_snapshot_log_to_keep, 200);
        }
    }
}
