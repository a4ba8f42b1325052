//! The settings `survive` and `observers`. A value that the brokers cannot meet is refused, with what is missing.

use super::goals::{self, DEFAULT_FACTOR};
use crate::decide::lookup;
use crate::decide::sessions::Sessions;
use crate::decide::text::counted;
use protocol::error::{ApiError, ErrorCode};
use protocol::locality::{DataCentre, Locality};
use protocol::metadata::configs::{OBSERVERS, SURVIVE};
use protocol::metadata::draft::Draft;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;
use protocol::metadata::survival::Goal;
use protocol::metadata::topics::Topic;
use std::collections::{BTreeMap, BTreeSet};

/// Checks the values in which the resource differs from what it had `before`. The others may have been met when they were set, and must
/// not stand in the way of other changes.
pub(crate) fn check(before: &MetadataImage, image: &MetadataImage, resource: ConfigResource) -> Result<(), ApiError> {
    let new = |key| image.configs.get(resource, key).filter(|value| before.configs.get(resource, key) != Some(*value));
    if let Some(list) = new(OBSERVERS) {
        check_observers(image, list)?;
    }
    let Some(goal) = new(SURVIVE).and_then(goals::named) else { return Ok(()) };
    let brokers = goals::staying(image);
    if let Some(missing) = missing_brokers(goal, &brokers) {
        return Err(refusal(goal, missing));
    }
    let ConfigResource::Topic(id) = resource else { return Ok(()) };
    let needed = goals::replicas_needed(goal, &brokers);
    match image.topics.get(id).filter(|topic| !topic.follows_goal && topic.replication_factor < needed) {
        None => Ok(()),
        Some(Topic { name, replication_factor, .. }) => {
            let advice = match before.topics.get(id) {
                Some(_) => format!("`seawall topic alter {name} --replicas {needed}` adds them"),
                None => format!("create it with {needed}"),
            };
            Err(refusal(
                goal,
                format!("{needed} replicas on these brokers, and topic {name} has {replication_factor}: {advice}"),
            ))
        }
    }
}

/// Refuses replicas that somebody has chosen for a new partition, if they do not meet the goal that is set on its topic.
pub(crate) fn check_chosen(image: &MetadataImage, topic: &Topic, first: u32) -> Result<(), ApiError> {
    let Some(goal) = image.configs.get(ConfigResource::Topic(topic.id), SURVIVE).and_then(goals::named) else {
        return Ok(());
    };
    for (number, partition) in topic.partitions.iter().enumerate().skip(first as usize) {
        if let Some(missing) = missing_brokers(goal, &image.localities(&partition.replicas)) {
            return Err(refusal(goal, format!("{missing} among the replicas of partition {number}")));
        }
    }
    Ok(())
}

fn refusal(goal: Goal, missing: String) -> ApiError {
    let message = format!("survive={goal} needs {missing}");
    ApiError {
        message,
        ..ApiError::bad(ErrorCode::InvalidConfig, SURVIVE, goal, format!("a goal that can be met; it needs {missing}"))
    }
}

/// What the goal needs and what there is, if brokers at these localities cannot meet it.
pub(crate) fn missing_brokers(goal: Goal, brokers: &[&Locality]) -> Option<String> {
    if goal.is_met_by(brokers.iter().copied()) {
        return None;
    }
    let mut by_dc: BTreeMap<DataCentre, usize> = BTreeMap::new();
    brokers.iter().for_each(|locality| *by_dc.entry(DataCentre::of(locality)).or_default() += 1);
    let by_dc: Vec<_> = by_dc.iter().map(|(dc, count)| format!("{} in {dc}", counted(*count, "broker"))).collect();
    let (needed, found) = match goal {
        Goal::Broker => ("3 brokers", brokers.len().to_string()),
        Goal::Rack => ("brokers in 3 racks", counted(brokers.iter().collect::<BTreeSet<_>>().len(), "rack")),
        Goal::DataCentre => ("brokers in 3 data centres, or 2 brokers in each of 2", by_dc.join(" and ")),
    };
    Some(format!("{needed}; found {}", if brokers.is_empty() { "none" } else { &found }))
}

fn check_observers(image: &MetadataImage, list: &str) -> Result<(), ApiError> {
    let bad = |limit: String| Err(ApiError::bad(ErrorCode::InvalidConfig, OBSERVERS, list, limit));
    let (brokers, mut earlier) = (goals::staying(image), Vec::<&str>::new());
    for (area, count) in list.split(',').filter_map(|item| item.split_once(':')) {
        let contains = |outer: &str, inner: &str| format!("{inner}/").starts_with(&format!("{outer}/"));
        if let Some(other) = earlier.iter().copied().find(|other| contains(other, area) || contains(area, other)) {
            return bad(format!("areas that do not overlap, as {other} and {area} do"));
        }
        earlier.push(area);
        let has = brokers.iter().filter(|locality| locality.is_within(area)).count();
        if count.parse().is_ok_and(|count: usize| count > has) {
            return bad(format!(
                "at most one observer for each broker of an area; {area} has {}",
                counted(has, "broker")
            ));
        }
    }
    Ok(())
}

/// Lets the cluster's own topics follow once an operator has set a goal or a default replication factor. Those of an upgraded cluster
/// stay as they are until then.
pub(crate) fn adopt_internal_topics(before: &MetadataImage, draft: &mut Draft<MetadataImage>) {
    if !before.cluster.allows(Feature::SurvivalGoals) {
        return;
    }
    for topic in lookup::own_topics(before) {
        let is_newly_set = |resource, key| {
            let value = draft.state().configs.get(resource, key).filter(|value| *value != "none");
            value.is_some() && value != before.configs.get(resource, key)
        };
        if is_newly_set(ConfigResource::Cluster, SURVIVE)
            || is_newly_set(ConfigResource::Cluster, DEFAULT_FACTOR)
            || is_newly_set(ConfigResource::Topic(topic.id), SURVIVE)
        {
            goals::set_following(draft, topic.id, true);
        }
    }
}

/// Starts the background work that a change of this key may call for.
pub(crate) fn schedule_work(sessions: &mut Sessions, key: &str) {
    match key {
        SURVIVE => sessions.progress.replication.searched_factor = 0,
        OBSERVERS => sessions.progress.observers.wake(),
        _ => {}
    }
}
