//! What Kafka's Metadata and ListGroups say about a link: its topics with their leaders, its groups with their coordinators, and what has
//! become of topics that are no longer listed. Pure.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use crate::errors::{code_name, quoted};
use crate::limits::{ABSENT_MAX, BROKERS_MAX, GAPS_PER_KIND_MAX};
use crate::peer::address_of;
use kafka::error::KafkaError;
use kafka::messages::{
    ListGroupsResponse, MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseTopic,
};
use protocol::limits::GROUP_ID_BYTES_MAX;
use protocol::metadata::configs::CLEANUP_POLICY;
use protocol::metadata::configs::cut_order::{CutOrder, SCHEMA_TOPIC_DEFAULT};
use protocol::metadata::links::Terms;
use protocol::metadata::names::is_of_a_cluster;
use protocol::metadata::record::Endpoint;
use protocol::rpc::pb::link::v1::Identity;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

#[derive(Debug, Clone, Default)]
pub(super) struct Layout {
    pub(super) cluster_id: String,
    pub(super) brokers: BTreeMap<i32, Endpoint>,
    /// Those that the terms select.
    pub(super) topics: BTreeMap<Uuid, Topic>,
    /// Whether a partition of `__consumer_offsets` has no leader, so that nobody lists its groups. None if that topic is not listed.
    pub(super) lacks_coordinator: Option<bool>,
    /// The id and the leaders of that topic, if it is listed.
    pub(super) offsets_topic: Option<(Uuid, Topic)>,
    /// Some topics that seem to hold offsets or schemas, and that the terms do not mention.
    pub(super) state_topics_left_out: BTreeSet<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Topic {
    pub(super) name: String,
    /// By partition.
    pub(super) leaders: Vec<Leader>,
    /// A bit for each operation that the login may do. None: Kafka was not asked, or does not say.
    pub(super) operations: Option<i32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Leader {
    /// Negative: there is none.
    pub(super) broker: i32,
    /// Negative: unknown.
    pub(super) epoch: i32,
}

impl Leader {
    pub(super) fn epoch_or_zero(self) -> u32 {
        u32::try_from(self.epoch).unwrap_or(0)
    }
}

impl Layout {
    /// The error goes on from "peer NAME".
    pub(super) fn read(answer: &MetadataResponse, terms: &Terms) -> Result<Self, String> {
        let cluster_id =
            answer.cluster_id.as_deref().filter(|id| !id.is_empty()).ok_or("does not tell its cluster id")?;
        let brokers =
            answer.brokers.iter().take(BROKERS_MAX).filter_map(|broker| Some((broker.node_id, address_of(broker)?)));
        let mut layout = Self { cluster_id: quoted(cluster_id), brokers: brokers.collect(), ..Self::default() };
        for topic in &answer.topics {
            let name = topic.name.as_deref().unwrap_or_default();
            if name == "__consumer_offsets" {
                layout.lacks_coordinator = Some(topic.partitions.iter().any(|partition| partition.leader_id < 0));
                layout.offsets_topic = leaders(topic)
                    .filter(|leaders| !leaders.is_empty())
                    .map(|leaders| (topic.topic_id, Topic { name: name.to_owned(), leaders, operations: None }));
            }
            if !topic.is_internal && !is_of_a_cluster(name) {
                layout.note_if_left_out(name, terms);
            }
            if topic.is_internal || topic.partitions.is_empty() || !terms.selects_topic(name) {
                continue;
            }
            if topic.topic_id.is_nil() {
                return Err(format!(
                    "has no id for topic {}; raise its inter.broker.protocol.version to 3.1",
                    quoted(name)
                ));
            }
            let leaders =
                leaders(topic).ok_or_else(|| format!("lists topic {} with partitions missing", quoted(name)))?;
            let operations = Some(topic.topic_authorized_operations).filter(|bits| *bits != i32::MIN);
            layout.topics.insert(topic.topic_id, Topic { name: name.to_owned(), leaders, operations });
        }
        Ok(layout)
    }

    /// Goes by the name alone, since the configs of topics outside the link are not read.
    fn note_if_left_out(&mut self, name: &str, terms: &Terms) {
        let order = CutOrder::of(name, SCHEMA_TOPIC_DEFAULT, |key| (key == CLEANUP_POLICY).then_some("compact"));
        if order != CutOrder::Normal && !terms.topics.matches(name) && !terms.excluded_topics.matches(name) {
            self.state_topics_left_out.insert(quoted(name));
            if self.state_topics_left_out.len() > GAPS_PER_KIND_MAX {
                self.state_topics_left_out.pop_last();
            }
        }
    }

    pub(super) fn identity(&self) -> Identity {
        Identity { cluster_id: self.cluster_id.clone(), is_kafka: true, ..Identity::default() }
    }
}

/// None unless the partitions are numbered from 0 without a gap. Kafka lists them in any order.
fn leaders(topic: &MetadataResponseTopic) -> Option<Vec<Leader>> {
    let mut leaders = vec![None; topic.partitions.len()];
    for partition in &topic.partitions {
        let leader = leaders.get_mut(usize::try_from(partition.partition_index).ok()?)?;
        *leader = Some(Leader { broker: partition.leader_id, epoch: partition.leader_epoch });
    }
    leaders.into_iter().collect()
}

/// Asks about these topics only.
pub(super) fn by_id<'a>(ids: impl Iterator<Item = &'a Uuid>) -> MetadataRequest {
    let topics = ids.map(|id| MetadataRequestTopic { topic_id: *id, name: None }).collect();
    MetadataRequest { topics: Some(topics), allow_auto_topic_creation: false, ..Default::default() }
}

/// Topics that the link has had and that Kafka no longer lists. None counts as deleted: Kafka says the same of a topic that it has lost.
#[derive(Debug, Clone, Default)]
pub(super) struct Absent(BTreeMap<Uuid, Absence>);

#[derive(Debug, Clone)]
struct Absence {
    name: String,
    is_hidden: bool,
}

impl Absent {
    /// Adds the topics of the last layout, and keeps those that are absent now.
    pub(super) fn update(&mut self, last: Option<&Layout>, now: &Layout, terms: &Terms) {
        for (id, topic) in last.into_iter().flat_map(|last| &last.topics) {
            if !now.topics.contains_key(id) && !id.is_nil() && self.0.len() < ABSENT_MAX {
                self.0.entry(*id).or_insert_with(|| Absence { name: topic.name.clone(), is_hidden: false });
            }
        }
        self.0.retain(|id, absence| !now.topics.contains_key(id) && terms.selects_topic(&absence.name));
    }

    /// What to ask Kafka, if there are any.
    pub(super) fn question(&self) -> Option<MetadataRequest> {
        (!self.0.is_empty()).then(|| by_id(self.0.keys()))
    }

    pub(super) fn answered(&mut self, answer: &MetadataResponse) {
        for topic in &answer.topics {
            let Some(absence) = self.0.get_mut(&topic.topic_id) else { continue };
            let error = KafkaError::from_code(topic.error_code);
            absence.is_hidden = error == Some(KafkaError::TopicAuthorizationFailed);
            if matches!(error, Some(KafkaError::None | KafkaError::UnknownTopicId)) {
                self.0.remove(&topic.topic_id);
            }
        }
    }

    /// The names of topics that belong to the link and that the login may no longer see.
    pub(super) fn hidden(&self) -> Vec<&str> {
        self.0.values().filter(|absence| absence.is_hidden).map(|absence| absence.name.as_str()).collect()
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Group {
    pub(super) coordinator: i32,
    /// `classic`, `consumer`, `share` or `streams`. Kafka 3 leaves it empty.
    pub(super) kind: String,
}

pub(super) type Groups = BTreeMap<String, Group>;

/// All groups, from the answers of all brokers. The error says why some may be missing.
pub(super) fn groups(layout: &Layout, answers: Vec<(i32, ListGroupsResponse)>) -> Result<Groups, String> {
    if layout.lacks_coordinator == Some(true) {
        return Err("a partition of Kafka's __consumer_offsets has no leader".to_owned());
    }
    let mut groups = Groups::new();
    for (coordinator, answer) in answers {
        if answer.error_code != KafkaError::None.code() {
            return Err(format!(
                "Kafka's broker {coordinator} does not list its groups: {}",
                code_name(answer.error_code)
            ));
        }
        for group in answer.groups {
            groups.insert(group.group_id, Group { coordinator, kind: group.group_type.to_ascii_lowercase() });
        }
    }
    Ok(groups)
}

/// The groups whose offsets a link with these terms copies. Share groups have none, and Seawall has no groups with longer ids.
pub(super) fn selected<'a>(groups: &'a Groups, terms: &'a Terms) -> impl Iterator<Item = (&'a String, &'a Group)> {
    groups
        .iter()
        .filter(|(name, group)| terms.groups.matches(name) && group.kind != "share" && name.len() <= GROUP_ID_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::metadata::links::Patterns;

    const ID: Uuid = Uuid::from_u128(7);

    fn terms() -> Terms {
        Terms { topics: Patterns(vec!["*".to_owned()]), ..Terms::default() }
    }

    fn says(error: KafkaError) -> MetadataResponse {
        let topic = MetadataResponseTopic { topic_id: ID, error_code: error.code(), ..Default::default() };
        MetadataResponse { topics: vec![topic], ..Default::default() }
    }

    fn absent() -> Absent {
        Absent([(ID, Absence { name: "t".to_owned(), is_hidden: false })].into())
    }

    #[test]
    fn an_absent_topic_is_asked_about_until_kafka_shows_it_or_denies_its_id() {
        for error in KafkaError::ALL {
            let mut absent = absent();
            absent.answered(&says(*error));
            let is_settled = [KafkaError::None, KafkaError::UnknownTopicId].contains(error);
            assert_eq!(absent.question().is_none(), is_settled, "{error:?}");
        }
    }

    #[test]
    fn partitions_that_are_not_numbered_from_zero_are_refused() {
        let read = |numbers: &[i32]| {
            let partition = |n: &i32| kafka::messages::MetadataResponsePartition {
                partition_index: *n,
                leader_id: *n,
                ..Default::default()
            };
            let partitions = numbers.iter().map(partition).collect();
            let topic =
                MetadataResponseTopic { name: Some("t".to_owned()), topic_id: ID, partitions, ..Default::default() };
            Layout::read(
                &MetadataResponse { cluster_id: Some("c".to_owned()), topics: vec![topic], ..Default::default() },
                &terms(),
            )
        };
        assert_eq!(read(&[1, 0]).expect("any order will do").topics[&ID].leaders[1].broker, 1);
        for numbers in [[0, 0], [0, 2], [-1, 0], [0, i32::MAX]] {
            assert!(read(&numbers).is_err(), "{numbers:?}");
        }
    }
}
