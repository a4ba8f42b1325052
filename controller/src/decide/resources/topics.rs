//! Creates and deletes topics, and adds partitions to them.
//!
//! The first ISR of a new partition is its replicas on active brokers. It must satisfy the durability rule, so that
//! records can be written at once.

use super::configs;
use crate::decide::admin::to_u32;
use crate::decide::changes::push_changes;
use crate::decide::command::Execute;
use crate::decide::limits::{CLUSTER_PARTITIONS_MAX, REPLICATION_MAX, TOPIC_PARTITIONS_MAX};
use crate::decide::links::guards;
use crate::decide::replicas::assignment::NewPartitions;
use crate::decide::replicas::partition_factors;
use crate::decide::survival::{goal_settings, goals};
use crate::decide::text::{broker_list, counted};
use crate::decide::{Decide, Deciding, decide_or_validate, lookup, position};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, TopicId, TopicPartition};
use protocol::limits::INTERNAL_REPLICAS_MAX;
use protocol::metadata::brokers::Broker;
use protocol::metadata::configs::synonyms::resolve;
use protocol::metadata::configs::{Placement, check_compaction_lags};
use protocol::metadata::draft::Draft;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names;
use protocol::metadata::record::{
    Assignment, ConfigResource, ConfigSet, Fact, PartitionChange, PartitionsCreated, TopicCreated, TopicDeleted,
};
use protocol::metadata::topics::{Partition, Topic};
use protocol::rpc::convert;
use protocol::rpc::pb::admin::v1 as wire;
use protocol::rpc::topics::partition_states;
use std::collections::BTreeSet;

impl Decide for wire::CreateTopicRequest {
    fn decide(&self, on: &mut Deciding<'_>) -> Result<wire::CreateTopicResponse, ApiError> {
        let partitions = decide_or_validate(on.draft, self.validate_only, |draft| {
            let partitions = create(draft, on.request, self)?;
            guards::join(draft, TopicId(on.request.id), &self.name).map(|()| partitions)
        })?;
        if !on.draft.state().wanted_observers(TopicId(on.request.id)).is_empty() {
            on.sessions.progress.observers.wake();
        }
        let topic_id = convert::uuid_bytes(on.request.id);
        Ok(wire::CreateTopicResponse { topic_id, batch_no: position(on.draft).0, partitions })
    }
}

/// Creates a topic with its configs and returns its partitions.
pub(crate) fn create(
    draft: &mut Draft<MetadataImage>,
    asked: &Execute,
    request: &wire::CreateTopicRequest,
) -> Result<Vec<wire::PartitionState>, ApiError> {
    let (image, id) = (&draft.state().clone(), TopicId(asked.id));
    names::check(&request.name)?;
    if image.topics.by_name(&request.name).is_some() {
        return Err(ApiError::bad(ErrorCode::TopicExists, "name", &request.name, "a name that no live topic has"));
    }
    if image.topics.get(id).is_some() {
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "topic_id", id, "an id never used before"));
    }
    let named = named_replicas(image, &request.assignments, None)?;
    let (partitions, replicas) = counts(request, named.as_deref())?;
    check_count(image, partitions, 0)?;
    if image.cluster.is_links_topic(&request.name) && partitions != 1 {
        let limit = format!("1 for {}, which belongs to the cluster itself", request.name);
        return Err(ApiError::bad(ErrorCode::InvalidPartitions, "partitions", partitions, limit));
    }
    let asked_configs = configs::asked(&request.configs, &[])?;
    configs::check_internal(image, &request.name, &request.configs, &[])?;
    let resource = ConfigResource::Topic(id);
    let changes = resolve(image, resource, asked_configs)?;
    let (replicas, follows_goal) = match named {
        Some(_) => (replicas, false),
        None => first_factor(&image.with_configs(resource, &changes), id, &request.name, replicas),
    };
    let replication_factor = replication(image, replicas)?;
    let (name, created_ms) = (request.name.clone(), asked.at_ms);
    draft.push(Fact::TopicCreated(TopicCreated { topic: id, name, replication_factor, created_ms }));
    goals::set_following(draft, id, follows_goal && image.cluster.allows(Feature::SurvivalGoals));
    configs::push(draft, resource, changes);
    goal_settings::check(image, draft.state(), resource)?;
    check_compaction_lags(draft.state(), resource)?;
    for (key, value) in names::INTERNAL_CONFIGS.into_iter().filter(|_| image.cluster.is_internal_name(&request.name)) {
        if draft.state().configs.get(resource, key).is_none() {
            draft.push(Fact::ConfigSet(ConfigSet { resource, key: key.to_owned(), value: value.to_owned() }));
        }
    }
    add(draft, id, partitions, named, asked)?;
    Ok(draft.state().topics.get(id).map_or_else(Vec::new, |topic| partition_states(draft.state(), topic)))
}

/// The replication factor of a new topic, and whether it follows the topic's goal from now on. `asked`: 0 if the creator left it open.
fn first_factor(image: &MetadataImage, id: TopicId, name: &str, asked: u32) -> (u32, bool) {
    let open = u32::from(goals::factor_of_new(image, id));
    if asked == 0 {
        let is_own = names::is_written_by_brokers(name) || image.cluster.is_links_topic(name);
        return (open, goals::chosen_default(image).is_none() || is_own);
    }
    // Brokers ask for as many replicas of an internal topic as there are brokers, up to three. That is a minimum.
    let is_minimum = image.cluster.is_internal_name(name) && asked <= INTERNAL_REPLICAS_MAX;
    let may_rise = is_minimum && asked == INTERNAL_REPLICAS_MAX && image.cluster.allows(Feature::SurvivalGoals);
    let brokers = to_u32(image.brokers.iter().filter(|b| is_open(image, b)).count());
    (if may_rise { open.min(brokers).max(asked) } else { asked }, is_minimum)
}

/// Deletes a topic. Its data is kept for `delete.grace.ms`.
impl Decide for wire::DeleteTopicRequest {
    fn decide(&self, on: &mut Deciding<'_>) -> Result<wire::DeleteTopicResponse, ApiError> {
        on.draft.state().cluster.refuse_internal("name", &self.name)?;
        let topic = lookup::topic(on.draft.state(), &self.name)?.id;
        if !self.topic_id.is_empty() {
            let meant = convert::topic_id(&self.topic_id)?;
            if meant != topic {
                return Err(ApiError::bad(ErrorCode::UnknownTopic, "topic_id", meant, "the id of a live topic"));
            }
        }
        guards::check_topic(on.draft.state(), topic, "delete")?;
        push_deletion(on, topic);
        Ok(wire::DeleteTopicResponse { topic_id: convert::topic_id_bytes(topic), batch_no: position(on.draft).0 })
    }
}

pub(crate) fn push_deletion(on: &mut Deciding<'_>, topic: TopicId) {
    let at_ms = on.sessions.clocks.date(on.now, on.request.at_ms);
    on.draft.push(Fact::TopicDeleted(TopicDeleted { topic, at_ms }));
    on.sessions.last_deletion = position(on.draft);
}

/// Adds partitions, up to the requested total.
impl Decide for wire::CreatePartitionsRequest {
    fn decide(&self, on: &mut Deciding<'_>) -> Result<wire::CreatePartitionsResponse, ApiError> {
        if let Some(topic) = on.draft.state().topics.by_name(&self.topic) {
            guards::check_topic(on.draft.state(), topic.id, "add partitions to")?;
        }
        decide_or_validate(on.draft, self.validate_only, |draft| grow(draft, self, on.request))?;
        Ok(wire::CreatePartitionsResponse { batch_no: position(on.draft).0 })
    }
}

pub(crate) fn grow(
    draft: &mut Draft<MetadataImage>,
    request: &wire::CreatePartitionsRequest,
    asked: &Execute,
) -> Result<(), ApiError> {
    let image = draft.state();
    image.cluster.refuse_internal("topic", &request.topic)?;
    let topic = lookup::topic(image, &request.topic)?;
    let (id, has) = (topic.id, u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX));
    if request.total <= has {
        let limit = format!("more than {has}, which the topic has; partitions cannot be removed");
        return Err(ApiError::bad(ErrorCode::InvalidPartitions, "partitions", request.total, limit));
    }
    check_count(image, request.total, has)?;
    let factor = new_partitions_factor(topic);
    replication(image, u32::from(factor))?;
    let named = named_replicas(image, &request.assignments, Some(usize::from(factor)))?;
    let (given, added) = (request.assignments.len(), (request.total - has) as usize);
    if named.is_some() && given != added {
        return Err(bad_assignment(counted(given, "partition"), format!("all {added} that are added")));
    }
    add(draft, id, request.total, named, asked)
}

/// How many replicas new partitions of a topic get: as many as partition 0, as in Kafka.
fn new_partitions_factor(topic: &Topic) -> u16 {
    topic.partition(0).map_or(topic.replication_factor, |first| topic.factor_of(first))
}

/// How many partitions and replicas a new topic gets. A replica count of 0 means the default.
fn counts(request: &wire::CreateTopicRequest, named: Option<&[Vec<BrokerId>]>) -> Result<(u32, u32), ApiError> {
    let given = (request.partitions, request.replicas);
    let Some(named) = named else { return Ok(given) };
    if given != (0, 0) {
        let limit = "either assignments, or numbers of partitions and replicas, but not both";
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "assignments", counted(named.len(), "partition"), limit));
    }
    Ok((to_u32(named.len()), to_u32(named.first().map_or(0, Vec::len))))
}

/// Validates the explicit replica assignments of a request. Each must name `count` brokers, or as many as the first
/// assignment if `count` is None. Returns None if there are no assignments, so the controller places the replicas.
fn named_replicas(
    image: &MetadataImage,
    assignments: &[wire::Assignment],
    count: Option<usize>,
) -> Result<Option<Vec<Vec<BrokerId>>>, ApiError> {
    let Some(first) = assignments.first() else { return Ok(None) };
    let count = count.unwrap_or(first.replicas.len()).max(1);
    let is_refused = |id: &&BrokerId| !image.brokers.get(**id).is_some_and(|broker| is_open(image, broker));
    let read = |assignment: &wire::Assignment| {
        let replicas: Vec<_> = assignment.replicas.iter().copied().map(BrokerId).collect();
        let limit = if replicas.len() != count {
            format!("{} for each partition", counted(count, "broker"))
        } else if replicas.iter().collect::<BTreeSet<_>>().len() != count {
            "each broker once".to_owned()
        } else if let Some(other) = replicas.iter().find(is_refused) {
            format!("registered brokers that take replicas; broker {other} is not one of them")
        } else {
            return Ok(replicas);
        };
        Err(bad_assignment(broker_list(&replicas), limit))
    };
    assignments.iter().map(read).collect::<Result<_, _>>().map(Some)
}

fn bad_assignment(given: String, limit: String) -> ApiError {
    ApiError::bad(ErrorCode::InvalidReplication, "assignments", given, limit)
}

fn check_count(image: &MetadataImage, total: u32, has: u32) -> Result<(), ApiError> {
    let bad = |limit: String| Err(ApiError::bad(ErrorCode::InvalidPartitions, "partitions", total, limit));
    if !(1..=TOPIC_PARTITIONS_MAX).contains(&total) {
        return bad(format!("1 to {TOPIC_PARTITIONS_MAX} for one topic"));
    }
    let added = total.saturating_sub(has) as usize;
    let room = CLUSTER_PARTITIONS_MAX.saturating_sub(image.topics.partition_count());
    if added > room {
        return bad(format!("{room} more, of {CLUSTER_PARTITIONS_MAX} for the whole cluster"));
    }
    Ok(())
}

/// Checks a replication factor. The cluster must have at least that many brokers that accept replicas, whether they are
/// running or not.
pub(crate) fn replication(image: &MetadataImage, replicas: u32) -> Result<u16, ApiError> {
    let brokers = image.brokers.iter().filter(|b| is_open(image, b)).count();
    let limit = if !(1..=REPLICATION_MAX).contains(&replicas) {
        format!("1 to {REPLICATION_MAX}")
    } else if replicas as usize > brokers {
        format!("at most {brokers}, the number of registered brokers that take replicas")
    } else {
        return Ok(u16::try_from(replicas).expect("limited by REPLICATION_MAX"));
    };
    Err(ApiError::bad(ErrorCode::InvalidReplication, "replicas", replicas, limit))
}

/// Adds partitions up to `total`, on the brokers in `named`, or on brokers chosen for them. Refuses the request if a
/// partition could not satisfy the durability rule, either now or with all its replicas in sync.
fn add(
    draft: &mut Draft<MetadataImage>,
    id: TopicId,
    total: u32,
    named: Option<Vec<Vec<BrokerId>>>,
    asked: &Execute,
) -> Result<(), ApiError> {
    let image = draft.state();
    let topic = image.topics.get(id).expect("the caller created it in this draft or found it by name");
    let first = u32::try_from(topic.partitions.len()).expect("limited by TOPIC_PARTITIONS_MAX");
    let factor = new_partitions_factor(topic);
    let (is_own, is_chosen) = (factor != topic.replication_factor, named.is_some());
    let new = NewPartitions { image, topic, numbers: first..total, factor, seed: asked.seed, at_ms: asked.at_ms };
    let partitions = new.assign(named);
    let degraded = (first..).zip(&partitions).filter(|(_, new)| new.protection.degraded.is_some());
    let degraded = degraded.map(|(partition, new)| {
        let change = PartitionChange { partition, protection: Some(new.protection), ..PartitionChange::default() };
        (TopicPartition { topic: id, partition }, change)
    });
    let degraded = degraded.collect();
    let assignment = |Partition { replicas, isr, leader, observers, protection, is_pinned, .. }| Assignment {
        replicas,
        isr,
        leader,
        observers,
        spread: protection.spread,
        is_pinned,
    };
    let assignments = partitions.into_iter().map(assignment).collect();
    draft.push(Fact::PartitionsCreated(PartitionsCreated { topic: id, first, assignments }));
    push_changes(draft, degraded);
    for partition in (first..total).filter(|_| is_own) {
        draft.push(partition_factors::own_factor(TopicPartition { topic: id, partition }, Some(factor)));
    }
    let topic = draft.state().topics.get(id).expect("it was there before partitions were added");
    configs::check_data_centres(draft.state(), topic)?;
    if is_chosen {
        goal_settings::check_chosen(draft.state(), topic, first)?;
    }
    check_writable(draft.state(), topic, first)
}

/// Refuses partitions that could not be written to, since too few of their replicas are on active brokers.
fn check_writable(image: &MetadataImage, topic: &Topic, first: u32) -> Result<(), ApiError> {
    let replicas = new_partitions_factor(topic);
    let configured = image.configured_rule(topic).for_factor(replicas);
    let refused = |p: &&Partition| !configured.with(p.protection).holds(image, &p.isr);
    let Some(partition) = topic.partitions.iter().skip(first as usize).find(refused) else { return Ok(()) };
    let rule = configured.with(partition.protection);
    let away: Vec<_> =
        partition.replicas.iter().filter(|b| !partition.isr.contains(b)).map(ToString::to_string).collect();
    let (needed, dcs, active) = (rule.min_replicas, rule.min_dcs, partition.isr.len());
    let limit = format!(
        "replicas on active brokers that satisfy min.insync.replicas and min.insync.dcs: {needed} in {dcs} data centre(s)"
    );
    let message = format!(
        "acks=all needs {needed} in-sync replicas in {dcs} data centre(s), and only {active} of {} could be in sync now: start \
         broker {}, or lower min.insync.replicas or min.insync.dcs",
        partition.replicas.len(),
        away.join(", ")
    );
    Err(ApiError { message, ..ApiError::bad(ErrorCode::InvalidReplication, "replicas", replicas, limit) })
}

/// Whether the broker is active and accepts new replicas.
pub(crate) fn takes_replicas(image: &MetadataImage, broker: &Broker) -> bool {
    broker.is_active() && is_open(image, broker)
}

/// Whether the broker's `placement` config allows new replicas: the broker is neither closed nor being drained.
pub(crate) fn is_open(image: &MetadataImage, broker: &Broker) -> bool {
    image.placement(broker.id) == Placement::Open
}

#[cfg(test)]
mod tests;
