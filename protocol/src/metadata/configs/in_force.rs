//! The values that are in force for a topic, a broker or the cluster.

use super::{
    ALLOW_WITHOUT_ACL, AUTHORIZATION, CLEANUP_POLICY, COMPACTION_LAG, COMPACTION_LAG_MAX, COMPACTION_RATE,
    CompactionConfig, DIRTY_RATIO, FlushPolicy, PLACEMENT, Placement, SCRUB_RATE, SUPER_USERS, TRANSACTION_TIMEOUT_MAX,
    TopicConfig, UncleanRecoveryPolicy, definition, synonyms,
};
use crate::batch::Compression;
use crate::ids::{BrokerId, TopicId};
use crate::metadata::image::MetadataImage;
use crate::metadata::record::ConfigResource;
use crate::metadata::topics::Topic;
use std::str::FromStr;

impl MetadataImage {
    /// The value in force: that of the resource, else that of the cluster, else the default. None for an unknown key.
    pub fn config_value(&self, resource: ConfigResource, key: &str) -> Option<&str> {
        let definition = definition(key)?;
        self.configs
            .get(resource, key)
            .or_else(|| self.configs.get(ConfigResource::Cluster, key))
            .or(Some(definition.default))
    }

    /// This image with configs for a resource that it does not have yet, to describe a topic that is being created.
    #[must_use]
    pub fn with_configs(&self, resource: ConfigResource, changes: &synonyms::Changes) -> Self {
        let mut image = self.clone();
        for (key, value) in changes.iter().filter_map(|(key, value)| Some((key, value.as_ref()?))) {
            image.configs.set(resource, key, value);
        }
        image
    }

    /// The value in force as a number.
    pub fn config_number<T: FromStr>(&self, resource: ConfigResource, key: &str) -> Option<T> {
        // The schema takes "-0", which unsigned types do not parse.
        let parse = |value: &str| value.parse().ok().or_else(|| value.parse::<i64>().ok()?.to_string().parse().ok());
        self.config_value(resource, key).and_then(parse)
    }

    /// Whether a broker gets replicas.
    pub fn placement(&self, broker: BrokerId) -> Placement {
        match self.configs.get(ConfigResource::Broker(broker), PLACEMENT) {
            Some("closed") => Placement::Closed,
            Some("drain") => Placement::Drain,
            _ => Placement::Open,
        }
    }

    /// Whether a topic's old segments are deleted, and whether its logs are compacted. Coordinators delete what is
    /// outdated in internal topics.
    pub fn cleanup_policy(&self, topic: TopicId) -> (bool, bool) {
        if self.topics.get(topic).is_some_and(Topic::is_internal) {
            return (true, false);
        }
        let policy = self.config_value(ConfigResource::Topic(topic), CLEANUP_POLICY).unwrap_or_default();
        let has = |wanted| policy.split(',').any(|one| one == wanted);
        (has("delete"), has("compact"))
    }

    fn compaction_config(&self, topic: TopicId) -> CompactionConfig {
        let resource = ConfigResource::Topic(topic);
        let ms = |key| self.config_number(resource, key).expect("values were checked before they entered the log");
        let share =
            self.config_number::<f64>(resource, DIRTY_RATIO).expect("the share was checked before it entered the log");
        CompactionConfig {
            dirty_millionths: (share * 1e6) as u32,
            lag_ms: ms(COMPACTION_LAG),
            lag_max_ms: ms(COMPACTION_LAG_MAX),
            delete_retention_ms: ms("delete.retention.ms"),
        }
    }

    /// Takes over what the cluster's configs say about authorisation.
    pub(in crate::metadata) fn follow_authorization(&mut self) {
        let value = |key| self.config_value(ConfigResource::Cluster, key).unwrap_or_default();
        let is_open = value(AUTHORIZATION) != "true";
        let allows_without_acl = value(ALLOW_WITHOUT_ACL) == "true";
        let super_users =
            access::super_users(value(SUPER_USERS)).expect("the users were checked before they entered the log");
        let authorizer = &mut self.access.authorizer;
        (authorizer.is_open, authorizer.super_users) = (is_open, super_users.into());
        authorizer.allows_without_acl = allows_without_acl;
    }

    /// Bytes a second that a broker reads to compact logs.
    pub fn compaction_rate(&self, broker: BrokerId) -> u64 {
        self.config_number(ConfigResource::Broker(broker), COMPACTION_RATE)
            .expect("values were checked against the schema before they entered the log")
    }

    /// Bytes a second that a broker reads to find damage. 0: none.
    pub fn scrub_rate(&self, broker: BrokerId) -> u64 {
        self.config_number(ConfigResource::Broker(broker), SCRUB_RATE)
            .expect("values were checked against the schema before they entered the log")
    }

    /// The config values in force for a topic.
    pub fn topic_config(&self, topic: TopicId) -> TopicConfig {
        let resource = ConfigResource::Topic(topic);
        let number = |key: &str| -> i64 {
            self.config_number(resource, key)
                .expect("values were checked against the schema before they entered the log")
        };
        let positive = |key: &str| u64::try_from(number(key)).unwrap_or(0);
        let small = |key: &str| u16::try_from(number(key)).unwrap_or(u16::MAX);
        let optional = |key: &str| u64::try_from(number(key)).ok();
        let word = |key: &str| self.config_value(resource, key).unwrap_or_default();
        let (deletes, compacts) = self.cleanup_policy(topic);
        let compaction = compacts.then(|| self.compaction_config(topic));
        TopicConfig {
            min_insync_replicas: small("min.insync.replicas"),
            min_insync_dcs: small("min.insync.dcs"),
            flush_policy: match self.shown_config(resource, "flush.policy").unwrap_or_default() {
                "interval" => FlushPolicy::Interval,
                "os" => FlushPolicy::Os,
                _ => FlushPolicy::Sync,
            },
            flush_interval_ms: positive("flush.interval.ms"),
            deletes,
            compaction,
            retention_ms: optional("retention.ms").filter(|_| deletes),
            retention_bytes: optional("retention.bytes").filter(|_| deletes),
            segment_bytes: positive("segment.bytes"),
            segment_ms: compaction.map_or(u64::MAX, |compaction| compaction.lag_max_ms).min(positive("segment.ms")),
            max_message_bytes: u32::try_from(number("max.message.bytes")).unwrap_or(u32::MAX),
            timestamp_after_max_ms: positive("message.timestamp.after.max.ms"),
            timestamp_before_max_ms: positive("message.timestamp.before.max.ms"),
            log_append_time: word("message.timestamp.type") == "LogAppendTime",
            compression: match word("compression.type") {
                "uncompressed" => Some(Compression::None),
                name => Compression::ALL.into_iter().find(|codec| codec.name() == name),
            },
            unclean_recovery_policy: match self.shown_config(resource, "unclean.recovery.policy").unwrap_or_default() {
                "auto" => UncleanRecoveryPolicy::Auto,
                "longest" => UncleanRecoveryPolicy::Longest,
                _ => UncleanRecoveryPolicy::Manual,
            },
            transaction_timeout_max_ms: positive(TRANSACTION_TIMEOUT_MAX),
        }
    }
}
