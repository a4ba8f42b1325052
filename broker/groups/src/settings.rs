//! What operators can set. Defaults are Kafka's, except for the shortest session timeout.

use protocol::metadata::links::LinksImage;

/// Settings of the coordinators, the same on every broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// `group.min.session.timeout.ms`: shortest session timeout that a member of the classic protocol may choose. Lower than Kafka's,
    /// because operators lower it there for members that have to be replaced quickly.
    pub session_timeout_min_ms: i32,
    /// `group.max.session.timeout.ms`: longest such timeout.
    pub session_timeout_max_ms: i32,
    /// `group.initial.rebalance.delay.ms`: how long an empty group waits for more members before its first assignment.
    pub initial_rebalance_delay_ms: u64,
    /// `group.consumer.session.timeout.ms`: silence after which a member of the consumer protocol is removed.
    pub consumer_session_timeout_ms: u64,
    /// `group.consumer.heartbeat.interval.ms`: how often such a member is told to send a heartbeat.
    pub consumer_heartbeat_interval_ms: i32,
    /// `offsets.retention.minutes`, in milliseconds: how long committed offsets stay after their group became empty.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`: how often expired offsets and empty groups are looked for.
    pub retention_check_interval_ms: u64,
    /// `offset.metadata.max.bytes`: longest text that may be committed with an offset.
    pub offset_metadata_bytes_max: usize,
    /// The cluster's links to other clusters.
    pub links: LinksImage,
    /// Whether `metadata.version` lets brokers ask for the outcome of offsets whose marker is lost.
    pub replaces_markers: bool,
    /// Whether `metadata.version` lets an offset's own expiry time be stored as a tagged field, beside its topic's id.
    pub tags_expiry: bool,
}

/// Settings that a single group can override, for members of the consumer protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// `consumer.session.timeout.ms`.
    pub session_timeout_ms: u64,
    /// `consumer.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: i32,
}

impl Settings {
    /// The settings of a group with these timers.
    pub(crate) fn with(&self, timing: Timing) -> Self {
        Self {
            consumer_session_timeout_ms: timing.session_timeout_ms,
            consumer_heartbeat_interval_ms: timing.heartbeat_interval_ms,
            ..self.clone()
        }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            session_timeout_min_ms: 1_000,
            session_timeout_max_ms: 1_800_000,
            initial_rebalance_delay_ms: 3_000,
            consumer_session_timeout_ms: 45_000,
            consumer_heartbeat_interval_ms: 5_000,
            offsets_retention_ms: 7 * 24 * 3_600_000,
            retention_check_interval_ms: 600_000,
            offset_metadata_bytes_max: 4_096,
            links: LinksImage::default(),
            replaces_markers: false,
            tags_expiry: false,
        }
    }
}
