//! The table of configs that Kafka's clients know, and how each maps to Seawall's settings. It includes every Kafka
//! topic config, because tools look up the ones that they need and fail if one is missing.
//!
//! Allowed values, defaults and descriptions come from the cluster's settings. A few broker configs have a fixed value,
//! and refuse any other.

use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::configs::cut_order::CUT_ORDER;
use protocol::metadata::configs::synonyms::stands_for;
use protocol::metadata::configs::throttles::{FOLLOWER_RATE, LEADER_RATE, LOG_DIRS_RATE};
use protocol::metadata::configs::{
    BACKUP_ENABLE, CLEANUP_POLICY, Definition, INTERNAL_SEGMENT_BYTES, Kind, SCHEMA, deferred, definition,
};
use protocol::metadata::configs::{DC_LOSS_POLICY, LEADER_LOCALITY, OBSERVERS, SURVIVE};
use protocol::metadata::features::Feature;
use protocol::metadata::names::INTERNAL_CLEANUP_POLICY;
use protocol::metadata::properties::broker_name;

/// The type of a config's value, as DescribeConfigs numbers it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i8)]
pub(super) enum Type {
    Boolean = 1,
    Text = 2,
    Int = 3,
    Short = 4,
    Long = 5,
    Double = 6,
    List = 7,
}

/// How a Kafka config maps to Seawall.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Meaning {
    /// The setting with this key. It takes the same values.
    Key(&'static str),
    /// A fixed value, and a text that says why it is fixed or what to do instead.
    Fixed(&'static str, &'static str),
}

/// One row of the table: a Kafka config's name, type and mapping.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) name: &'static str,
    pub(super) kind: Type,
    pub(super) meaning: Meaning,
}

const fn entry(name: &'static str, kind: Type, meaning: Meaning) -> Entry {
    Entry { name, kind, meaning }
}

const fn same(name: &'static str, kind: Type) -> Entry {
    entry(name, kind, Meaning::Key(name))
}

const fn fixed(name: &'static str, kind: Type, value: &'static str, why: &'static str) -> Entry {
    entry(name, kind, Meaning::Fixed(value, why))
}

/// Configs of topics.
const TOPIC: &[Entry] = &[
    same(CLEANUP_POLICY, Type::List),
    same("compression.gzip.level", Type::Int),
    same("compression.lz4.level", Type::Int),
    same("compression.type", Type::Text),
    same("compression.zstd.level", Type::Int),
    same("delete.retention.ms", Type::Long),
    same("errors.deadletterqueue.group.enable", Type::Boolean),
    same("file.delete.delay.ms", Type::Long),
    same("flush.messages", Type::Long),
    same("flush.ms", Type::Long),
    same("follower.replication.throttled.replicas", Type::List),
    same("index.interval.bytes", Type::Int),
    same(INTERNAL_SEGMENT_BYTES, Type::Int),
    same("leader.replication.throttled.replicas", Type::List),
    same("local.retention.bytes", Type::Long),
    same("local.retention.ms", Type::Long),
    same("max.compaction.lag.ms", Type::Long),
    same("max.decompressed.message.bytes", Type::Int),
    same("max.message.bytes", Type::Int),
    same("message.timestamp.after.max.ms", Type::Long),
    same("message.timestamp.before.max.ms", Type::Long),
    same("message.timestamp.type", Type::Text),
    same("min.cleanable.dirty.ratio", Type::Double),
    same("min.compaction.lag.ms", Type::Long),
    same("min.insync.replicas", Type::Int),
    same("preallocate", Type::Boolean),
    same("remote.copy.lag.bytes", Type::Long),
    same("remote.copy.lag.ms", Type::Long),
    same("remote.log.copy.disable", Type::Boolean),
    same("remote.log.delete.on.disable", Type::Boolean),
    same("remote.storage.enable", Type::Boolean),
    same("retention.bytes", Type::Long),
    same("retention.ms", Type::Long),
    same("segment.bytes", Type::Int),
    same("segment.index.bytes", Type::Int),
    same("segment.jitter.ms", Type::Long),
    same("segment.ms", Type::Long),
    same("unclean.leader.election.enable", Type::Boolean),
];

/// Broker configs that tools look up or change, other than the topic defaults and the settings that
/// [`Feature::KafkaConfigs`] added under Kafka's names.
const BROKER: &[Entry] = &[
    same("auto.create.topics.enable", Type::Boolean),
    same("default.replication.factor", Type::Int),
    fixed("delete.topic.enable", Type::Boolean, "true", "topics can always be deleted"),
    entry("log.retention.check.interval.ms", Type::Long, Meaning::Key("retention.check.interval.ms")),
    same("num.partitions", Type::Int),
    fixed("offsets.topic.num.partitions", Type::Int, "50", "this number cannot be changed"),
    fixed("offsets.topic.replication.factor", Type::Short, "3", "use `seawall topic alter --replicas`"),
    entry("replica.lag.time.max.ms", Type::Long, Meaning::Key("replica.lag.max.ms")),
    fixed("transaction.state.log.num.partitions", Type::Int, "50", "this number cannot be changed"),
    fixed("transaction.state.log.replication.factor", Type::Short, "3", "use `seawall topic alter --replicas`"),
];

impl Entry {
    /// The key of its setting, unless it is fixed.
    pub(super) fn key(&self) -> Option<&'static str> {
        match self.meaning {
            Meaning::Key(key) => Some(key),
            Meaning::Fixed(..) => None,
        }
    }

    /// The config's name at broker level. For a topic config, this is the name of its broker-level default.
    pub(super) fn on_brokers(&self) -> &'static str {
        broker_name(self.name).unwrap_or(self.name)
    }

    /// The config's fixed value, or None if it can be changed.
    pub(super) fn fixed(&self, of_internal_topic: bool) -> Option<&'static str> {
        match self.meaning {
            _ if of_internal_topic && self.name == CLEANUP_POLICY => Some(INTERNAL_CLEANUP_POLICY),
            Meaning::Fixed(value, _) => Some(value),
            Meaning::Key(_) => None,
        }
    }

    /// Whether DescribeConfigs lists the config only while it is set, as Kafka does. After removing a throttle, Cruise
    /// Control waits until the throttle disappears from the description.
    pub(super) fn is_listed_only_if_set(&self) -> bool {
        [LEADER_RATE, FOLLOWER_RATE, LOG_DIRS_RATE, INTERNAL_SEGMENT_BYTES, CUT_ORDER, BACKUP_ENABLE]
            .contains(&self.name)
            || self.is_about_sites()
    }

    /// Whether it says what a topic survives or where it is. These are listed only for topics that have a value of their own. Every new
    /// cluster sets `survive`, and MirrorMaker would copy that inherited value to Kafka, which refuses to create such a topic.
    pub(super) fn is_about_sites(&self) -> bool {
        [SURVIVE, DC_LOSS_POLICY, LEADER_LOCALITY, OBSERVERS].contains(&self.name)
    }

    /// Its meaning, in one sentence.
    pub(super) fn documentation(&self) -> &'static str {
        match self.meaning {
            Meaning::Key(key) => definition(key).map_or("", |definition| definition.doc),
            Meaning::Fixed(_, why) => why,
        }
    }

    /// The error for an invalid value of this config.
    pub(super) fn refuse(&self, value: &str, limit: impl std::fmt::Display) -> ApiError {
        ApiError::bad(ErrorCode::InvalidConfig, self.name, value, limit)
    }
}

/// The entry that exposes a Seawall setting under its own name.
pub(super) fn of_setting(definition: &Definition) -> Entry {
    let kind = match definition.kind {
        Kind::Integer { max, .. } if max == i64::from(i32::MAX) => Type::Int,
        Kind::Integer { .. } => Type::Long,
        Kind::Word(["false", "true"]) => Type::Boolean,
        Kind::Word(_) | Kind::Text { .. } => Type::Text,
    };
    same(definition.key, kind)
}

/// Every topic config: Kafka's, and the Seawall settings that no Kafka config covers.
pub(super) fn of_topics() -> impl Iterator<Item = Entry> {
    let has_name = |key| TOPIC.iter().any(|entry| entry.name == key || stands_for(entry.name).contains(&key));
    // MirrorMaker would copy what a restore has deferred to Kafka, which refuses to create such a topic.
    let own = SCHEMA.iter().filter(move |d| d.topic && !has_name(d.key) && d.key != deferred::OF_TOPIC);
    TOPIC.iter().copied().chain(own.map(of_setting))
}

/// Every broker config, including the topic defaults under their broker-level names.
pub(super) fn of_brokers() -> impl Iterator<Item = Entry> {
    let defaults = TOPIC.iter().filter(|entry| definition(entry.name).is_some_and(|d| d.cluster));
    let settings = SCHEMA.iter().filter(|d| !d.topic && d.feature == Feature::KafkaConfigs).map(of_setting);
    defaults.map(|entry| Entry { name: entry.on_brokers(), ..*entry }).chain(BROKER.iter().copied()).chain(settings)
}

/// Looks up a topic config by its Kafka name or its Seawall name.
pub(super) fn of_topic(name: &str) -> Result<Entry, ApiError> {
    let setting = || definition(name).filter(|definition| definition.topic).map(of_setting);
    TOPIC.iter().copied().find(|entry| entry.name == name).or_else(setting).ok_or_else(|| unknown("topics", name))
}

/// A broker's config by its name in Kafka.
pub(super) fn of_broker(name: &str) -> Result<Entry, ApiError> {
    of_brokers().find(|entry| entry.name == name).ok_or_else(|| unknown("brokers", name))
}

fn unknown(whose: &str, name: &str) -> ApiError {
    let limit = format!("a config that {whose} have here; DescribeConfigs lists them");
    ApiError::bad(ErrorCode::InvalidConfig, "config name", name, limit)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_setting_of_topics_has_one_name_and_every_name_one_meaning() {
        let names: Vec<_> = of_topics().map(|entry| entry.name).collect();
        assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len());
        assert!(TOPIC.is_sorted_by_key(|entry| entry.name) && BROKER.is_sorted_by_key(|entry| entry.name));
        let own = ["min.insync.dcs", SURVIVE, DC_LOSS_POLICY, LEADER_LOCALITY, OBSERVERS, CUT_ORDER, BACKUP_ENABLE];
        assert_eq!(names[TOPIC.len()..], own, "all others have a name in Kafka");
        let on_brokers: Vec<_> = of_brokers().map(|entry| entry.name).collect();
        assert_eq!(on_brokers.iter().collect::<BTreeSet<_>>().len(), on_brokers.len());
    }

    #[test]
    fn configs_stand_for_settings_that_exist() {
        assert!(of_topics().all(|entry| entry.key().and_then(definition).is_some_and(|d| d.topic)));
        for entry in of_brokers() {
            assert!(entry.key().is_none_or(|key| definition(key).is_some_and(|d| d.cluster)), "{}", entry.name);
            assert!(!entry.documentation().is_empty(), "{}", entry.name);
        }
    }

    #[test]
    fn limits_are_shown_as_they_are() {
        use broker_coordinators::limits::{PARTITIONS, REPLICAS_MAX};
        use broker_requests::limits::DECOMPRESSED_BYTES_MAX;
        let decompressed = definition("max.decompressed.message.bytes").expect("known").default;
        assert_eq!(decompressed.parse(), Ok(DECOMPRESSED_BYTES_MAX));
        let shown = |name: String| of_broker(&name).expect("known").fixed(false).expect("fixed").parse::<usize>();
        for topic in ["offsets.topic", "transaction.state.log"] {
            assert_eq!(shown(format!("{topic}.num.partitions")), Ok(PARTITIONS as usize));
            assert_eq!(shown(format!("{topic}.replication.factor")), Ok(REPLICAS_MAX as usize));
        }
    }
}
