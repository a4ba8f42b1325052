//! Configs of consumer groups: their keys, and the bounds that the cluster's settings put on them.
//!
//! A group need not exist to have configs, and keeps them when it is deleted, as in Kafka.

use super::{BOOLEAN, Definition, INT_MAX, Kind, cluster, range};
use crate::error::{ApiError, ErrorCode};
use crate::limits::GROUP_ID_BYTES_MAX;
use crate::metadata::image::MetadataImage;
use crate::metadata::record::ConfigResource;

pub const SESSION_TIMEOUT: &str = "consumer.session.timeout.ms";
pub const HEARTBEAT_INTERVAL: &str = "consumer.heartbeat.interval.ms";

/// A key of groups, and the cluster's settings for its default, its lowest value and its highest value.
type Bounded = (&'static str, [&'static str; 3]);

const BOUNDED: [Bounded; 2] = [
    (
        SESSION_TIMEOUT,
        [
            "group.consumer.session.timeout.ms",
            "group.consumer.min.session.timeout.ms",
            "group.consumer.max.session.timeout.ms",
        ],
    ),
    (
        HEARTBEAT_INTERVAL,
        [
            "group.consumer.heartbeat.interval.ms",
            "group.consumer.min.heartbeat.interval.ms",
            "group.consumer.max.heartbeat.interval.ms",
        ],
    ),
];

const fn group(key: &'static str, kind: Kind, default: &'static str, doc: &'static str) -> Definition {
    cluster(key, kind, default).without_cluster_default().doc(doc)
}

const fn at_least(min: i64) -> Kind {
    range(min, INT_MAX)
}

const NAME: Kind = Kind::Text { allowed: "up to 249 bytes", accepts: |text| text.len() <= 249 };
const OFFSET_RESET: Kind = Kind::Text { allowed: "earliest, latest or by_duration:DURATION", accepts: is_offset_reset };
const NO_CHOICE: &str = "No effect: coordinators decide when and where to compute assignments";
const NO_SHARE: &str = "No effect: there are no share groups";
const NO_STREAMS: &str = "No effect: there are no streams groups (KIP-1071)";

/// Every config that Kafka has for groups.
pub const GROUP_SCHEMA: &[Definition] = &[
    group(
        SESSION_TIMEOUT,
        at_least(1),
        "45000",
        "Time without a heartbeat after which a member is removed, under the consumer protocol",
    ),
    group(HEARTBEAT_INTERVAL, at_least(1), "5000", "Time between a member's heartbeats under the consumer protocol"),
    group("consumer.assignment.interval.ms", at_least(0), "1000", NO_CHOICE),
    group("consumer.assignor.offload.enable", BOOLEAN, "true", NO_CHOICE),
    group("errors.deadletterqueue.copy.record.enable", BOOLEAN, "false", NO_SHARE),
    group("errors.deadletterqueue.topic.name", NAME, "", NO_SHARE),
    group("share.assignment.interval.ms", at_least(0), "1000", NO_SHARE),
    group("share.assignor.offload.enable", BOOLEAN, "true", NO_SHARE),
    group("share.auto.offset.reset", OFFSET_RESET, "latest", NO_SHARE),
    group("share.delivery.count.limit", at_least(2), "5", NO_SHARE),
    group("share.heartbeat.interval.ms", at_least(1), "5000", NO_SHARE),
    group("share.isolation.level", Kind::Word(&["read_committed", "read_uncommitted"]), "read_uncommitted", NO_SHARE),
    group("share.partition.max.record.locks", at_least(100), "2000", NO_SHARE),
    group("share.record.lock.duration.ms", at_least(1_000), "30000", NO_SHARE),
    group("share.renew.acknowledge.enable", BOOLEAN, "true", NO_SHARE),
    group("share.session.timeout.ms", at_least(1), "45000", NO_SHARE),
    group("streams.acceptable.recovery.lag", range(0, i64::MAX), "10000", NO_STREAMS),
    group("streams.assignment.interval.ms", at_least(0), "1000", NO_STREAMS),
    group("streams.assignor.name", NAME, "", NO_STREAMS),
    group("streams.assignor.offload.enable", BOOLEAN, "true", NO_STREAMS),
    group("streams.heartbeat.interval.ms", at_least(1), "5000", NO_STREAMS),
    group("streams.initial.rebalance.delay.ms", at_least(0), "3000", NO_STREAMS),
    group("streams.num.standby.replicas", at_least(0), "0", NO_STREAMS),
    group("streams.num.warmup.replicas", at_least(0), "2", NO_STREAMS),
    group("streams.rack.aware.assignment.tags", NAME, "", NO_STREAMS),
    group("streams.session.timeout.ms", at_least(1), "45000", NO_STREAMS),
    group("streams.task.offset.interval.ms", at_least(1), "60000", NO_STREAMS),
];

fn is_offset_reset(text: &str) -> bool {
    ["earliest", "latest"].contains(&text) || text.len() <= 64 && text.starts_with("by_duration:P")
}

/// The definition of a key of groups. Errors: `InvalidConfig` if there is none.
pub fn group_definition(key: &str) -> Result<&'static Definition, ApiError> {
    GROUP_SCHEMA.iter().find(|definition| definition.key == key).ok_or_else(|| {
        let keys: Vec<_> = GROUP_SCHEMA.iter().map(|definition| definition.key).collect();
        ApiError::bad(ErrorCode::InvalidConfig, "config key", key, format!("one of {}", keys.join(", ")))
    })
}

/// The cluster's setting that holds for groups without a value for this key.
pub fn cluster_key(key: &str) -> Option<&'static str> {
    BOUNDED.iter().find(|(bounded, _)| *bounded == key).map(|(_, [default, ..])| *default)
}

/// The cluster's settings with the lowest and the highest value that a group may have for this key.
pub fn bound_keys(key: &str) -> Option<(&'static str, &'static str)> {
    BOUNDED.iter().find(|(bounded, _)| *bounded == key).map(|(_, [_, min, max])| (*min, *max))
}

/// Checks the id of a group that is to have configs. Errors: `InvalidRequest`.
pub fn check_group_id(group: &str) -> Result<(), ApiError> {
    if (1..=GROUP_ID_BYTES_MAX).contains(&group.len()) {
        return Ok(());
    }
    let limit = format!("1 to {GROUP_ID_BYTES_MAX} bytes");
    Err(ApiError::bad(ErrorCode::InvalidRequest, "group", format!("{} bytes", group.len()), limit))
}

/// Checks a value by itself. Errors: `InvalidConfig`.
pub fn check_group_value(key: &str, value: &str) -> Result<(), ApiError> {
    group_definition(key)?.check(value)
}

fn setting(image: &MetadataImage, key: &str) -> i32 {
    image.config_number(ConfigResource::Cluster, key).expect("values were checked before they entered the log")
}

/// Refuses a value of a group that is outside the cluster's bounds. Errors: `InvalidConfig`.
pub fn check_group_bounds(image: &MetadataImage, key: &str, value: &str) -> Result<(), ApiError> {
    let Some((_, [_, min_key, max_key])) = BOUNDED.iter().find(|(bounded, _)| *bounded == key) else { return Ok(()) };
    let (min, max) = (setting(image, min_key), setting(image, max_key));
    if value.parse::<i32>().is_ok_and(|value| (min..=max).contains(&value)) {
        return Ok(());
    }
    Err(ApiError::bad(ErrorCode::InvalidConfig, key, value, format!("from {min} ({min_key}) to {max} ({max_key})")))
}

/// Refuses settings of the cluster under which no member could stay in a group. Errors: `InvalidConfig`.
pub fn check_group_settings(image: &MetadataImage) -> Result<(), ApiError> {
    let [(_, [session, min_session, max_session]), (_, [heartbeat, min_heartbeat, max_heartbeat])] = BOUNDED;
    let classic = ("group.min.session.timeout.ms", "group.max.session.timeout.ms");
    for (lower, upper) in [classic, (min_session, max_session), (min_heartbeat, max_heartbeat)] {
        let (value, most) = (setting(image, lower), setting(image, upper));
        if value > most {
            let limit = format!("at most {most}, the value of {upper}");
            return Err(ApiError::bad(ErrorCode::InvalidConfig, lower, value, limit));
        }
    }
    let timing = ConsumerTiming {
        session_timeout_ms: setting(image, session),
        heartbeat_interval_ms: setting(image, heartbeat),
    };
    timing.check(heartbeat, session)
}

/// The timers of a group's members under the consumer protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConsumerTiming {
    pub session_timeout_ms: i32,
    pub heartbeat_interval_ms: i32,
}

impl ConsumerTiming {
    /// Refuses heartbeats that would come too late. The keys are for the message. Errors: `InvalidConfig`.
    pub fn check(self, heartbeat_key: &str, session_key: &str) -> Result<(), ApiError> {
        if self.heartbeat_interval_ms < self.session_timeout_ms {
            return Ok(());
        }
        let limit = format!("less than {}, the value of {session_key}", self.session_timeout_ms);
        Err(ApiError::bad(ErrorCode::InvalidConfig, heartbeat_key, self.heartbeat_interval_ms, limit))
    }
}

impl MetadataImage {
    /// The timers in force for a group. If the cluster's bounds have changed since it got its own values, these count as the nearest
    /// value within the bounds.
    pub fn consumer_timing(&self, group: &str) -> ConsumerTiming {
        let [session_timeout_ms, heartbeat_interval_ms] = BOUNDED.map(|(key, [default, min, max])| {
            match self.group_configs.get(group, key).and_then(|own| own.parse::<i32>().ok()) {
                Some(own) => own.max(setting(self, min)).min(setting(self, max)),
                None => setting(self, default),
            }
        });
        ConsumerTiming { session_timeout_ms, heartbeat_interval_ms }
    }
}
