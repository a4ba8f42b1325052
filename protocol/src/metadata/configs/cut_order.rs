//! When a cut reads the ends of a topic, relative to those of other topics.
//!
//! Some applications keep state in one topic about the records of others, without transactions. Kafka Connect stores a source's
//! position after the records are written, and a registry stores a schema before they are. Reading the ends in the opposite order
//! gives a cut in which no position is ahead of the records, and every record has its schema.

use super::CLEANUP_POLICY;
use crate::ids::TopicId;
use crate::limits::SCHEMA_TOPICS_MAX;
use crate::metadata::image::MetadataImage;
use crate::metadata::links::PeerKind;
use crate::metadata::names::{check_form, is_of_a_cluster};
use crate::metadata::record::ConfigResource;
use crate::metadata::topics::Topic;
use std::collections::BTreeSet;

/// When cuts read a topic's ends.
pub const CUT_ORDER: &str = "cut.order";
/// The topics in which schema registries keep their schemas, separated by commas.
pub const SCHEMA_TOPIC: &str = "schema.topic";
/// What registries call their topic unless they are told otherwise.
pub const SCHEMA_TOPIC_DEFAULT: &str = "_schemas";
/// What every report says when such a topic may have lost records. Nothing that is left shows their ids.
pub const LOST_SCHEMAS: &str = "ids of lost schemas can be given out again if they were imported, or registered at more than one a \
    second; import such schemas before any new registration";

/// The names in a value of `schema.topic`. It may come from a peer or a backup, so their number is bounded here too.
pub fn schema_topic_names(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').filter(|name| !name.is_empty()).take(SCHEMA_TOPICS_MAX)
}

/// Whether a value of `schema.topic` names this topic.
pub fn names_schema_topic(list: &str, name: &str) -> bool {
    schema_topic_names(list).any(|listed| listed == name)
}

pub(super) fn are_schema_topics(list: &str) -> bool {
    let usable = schema_topic_names(list).filter(|name| check_form(name).is_ok() && !is_of_a_cluster(name));
    list.is_empty() || usable.collect::<BTreeSet<_>>().len() == list.split(',').count()
}

/// The meaning of `cut.order`. The variants are in the order of reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CutOrder {
    /// It is never ahead of other topics, so a failover takes it back to the cut.
    Before,
    /// Most topics.
    Normal,
    /// It is never behind other topics.
    After,
}

impl CutOrder {
    /// In the order of reading.
    pub const ALL: [Self; 3] = [Self::Before, Self::Normal, Self::After];

    /// The order of a topic with this name, for which `config` gives the values in force.
    pub fn of<'a>(name: &str, schema_topics: &str, config: impl Fn(&str) -> Option<&'a str>) -> Self {
        let is_compacted = || config(CLEANUP_POLICY).is_some_and(|policy| policy.contains("compact"));
        match config(CUT_ORDER) {
            Some("before") => Self::Before,
            Some("normal") => Self::Normal,
            Some("after") => Self::After,
            _ if names_schema_topic(schema_topics, name) => Self::After,
            // Kafka Streams names the topics of its stores like this.
            _ if name.ends_with("-changelog") => Self::Normal,
            _ if name.contains("offsets") && is_compacted() => Self::Before,
            _ => Self::Normal,
        }
    }
}

impl MetadataImage {
    /// The value of `schema.topic`. The topics need not exist.
    pub fn schema_topic_list(&self) -> &str {
        self.configs.get(ConfigResource::Cluster, SCHEMA_TOPIC).unwrap_or(SCHEMA_TOPIC_DEFAULT)
    }

    /// The topics in `schema.topic` that exist.
    pub fn schema_topics(&self) -> impl Iterator<Item = &Topic> {
        schema_topic_names(self.schema_topic_list()).filter_map(|name| self.topics.by_name(name))
    }

    /// Whether this is the `cut.order` of a mirror of Apache Kafka. It is chosen here, because Kafka has no such config.
    pub fn is_own_cut_order(&self, topic: TopicId, key: &str) -> bool {
        key == CUT_ORDER && self.links.of_topic(topic).is_some_and(|link| link.peer_kind == PeerKind::Kafka)
    }

    /// When cuts read this topic's ends.
    pub fn cut_order(&self, topic: &Topic) -> CutOrder {
        if topic.is_written_by_brokers() {
            return CutOrder::Normal;
        }
        let layers = [ConfigResource::Topic(topic.id), ConfigResource::Cluster];
        CutOrder::of(&topic.name, self.schema_topic_list(), |key| {
            layers.iter().find_map(|of| self.configs.get(*of, key))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorCode;
    use crate::metadata::configs::check_at;

    fn refusal(version: u16, list: &str) -> Option<ErrorCode> {
        check_at(version, ConfigResource::Cluster, SCHEMA_TOPIC, list).err().map(|error| error.code)
    }

    #[test]
    fn schema_topics_are_a_bounded_list_that_older_brokers_never_see() {
        let many = |count: usize| (0..count).map(|number| format!("t{number}")).collect::<Vec<_>>().join(",");
        for list in ["", "a", "_schemas,shop.schemas", many(SCHEMA_TOPICS_MAX).as_str()] {
            assert_eq!(refusal(9, list), None, "{list}");
            assert_eq!(refusal(8, list), Some(ErrorCode::UnsupportedVersion), "{list}");
        }
        for list in [",", "a,", "a,,b", "a, b", "a,a", "a,__consumer_offsets", many(SCHEMA_TOPICS_MAX + 1).as_str()] {
            assert_eq!(refusal(9, list), Some(ErrorCode::InvalidConfig), "{list}");
        }
    }

    #[test]
    fn cuts_read_the_topic_of_each_registry_last() {
        let orders = ["a", "b.c", "b"].map(|name| CutOrder::of(name, "a,b.c", |_| None));
        assert_eq!(orders, [CutOrder::After, CutOrder::After, CutOrder::Normal]);
    }
}
