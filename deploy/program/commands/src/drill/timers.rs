//! Collects the timers that a drill's predictions are made of, from the crates that own them. No figure is repeated here.

use client::limits as of_client;
use std::time::Duration;

fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// For a cluster with this `max.inter.dc.rtt.ms`, and a workload with this time between two records of a partition.
pub(super) fn timers(rtt_ms: u64, write_interval: Duration) -> ::drill::Timers {
    let cluster = protocol::timers::Timers::from_rtt(rtt_ms);
    ::drill::Timers {
        rtt: cluster.rtt_ms,
        heartbeat: cluster.broker_heartbeat_ms,
        session_timeout: cluster.session_timeout_ms,
        election: cluster.election_max_ms,
        takeover_quiet: cluster.takeover_quiet_ms,
        feed_hedge: cluster.session_timeout_ms / u64::from(broker::limits::FEED_OPEN_DIVISOR),
        unwell_after: cluster.session_timeout_ms.max(controller::decide::limits::UNWELL_AFTER_MS_MIN),
        vitals_sample: broker::limits::VITALS_SAMPLE_MS,
        failover_survey: of_client::FAILOVER_SURVEY_MS,
        announcement: ms(controller::limits::ANNOUNCE_INTERVAL),
        link_poll: links::limits::CATCH_UP_POLL_MS,
        restore_survey: restore::limits::SURVEY_MS,
        restore_poll: of_client::RESTORE_POLL_MS,
        bytes_per_ms: protocol::limits::LINK_BYTES_PER_MS_MIN,
        retry_backoff: of_client::RETRY_BACKOFF_MAX_MS,
        stall: of_client::STALL_MS,
        routing_hedge: of_client::ROUTING_HEDGE_MS,
        write_interval: ms(write_interval),
    }
}
