//! The list of topics, and one topic with its partitions.

use super::paging::{Column, Page, Paging, count, number, text};
use crate::error::{ApiError, Kind};
use crate::limits::NAMED_IN_ROW_MAX;
use crate::observe::census::{Census, Measured, Traffic};
use client_core::admin::wire;
use protocol::metadata::names::{AUDIT_TOPIC, LINKS_TOPIC, is_internal};
use serde::Serialize;
use std::collections::BTreeSet;
use uuid::Uuid;

/// From best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
enum State {
    Ok,
    UnderReplicated,
    NoWrites,
    Offline,
}

impl State {
    /// `only_answering`: see [`Census::only_answering`].
    fn of(partition: &wire::PartitionState, only_answering: Option<&BTreeSet<u32>>) -> Self {
        let is_silent = |broker: &u32| only_answering.is_some_and(|answering| !answering.contains(broker));
        let is_missing = |broker: &u32| !partition.isr.contains(broker) && !partition.adding.contains(broker);
        match partition {
            wire::PartitionState { leader_id: 0, .. } => Self::Offline,
            _ if is_silent(&partition.leader_id) => Self::Offline,
            wire::PartitionState { satisfies: false, .. } => Self::NoWrites,
            _ if partition.isr.iter().any(is_silent) => Self::NoWrites,
            _ if partition.replicas.iter().any(is_missing) => Self::UnderReplicated,
            _ => Self::Ok,
        }
    }
}

#[derive(Debug, Serialize)]
struct Reader {
    name: String,
    state: String,
    lag: Option<u64>,
}

#[derive(Debug, Serialize)]
pub(crate) struct TopicRow {
    name: String,
    internal: bool,
    partitions: u32,
    replicas: u32,
    state: State,
    troubled_partitions: usize,
    survives: Option<String>,
    link: Option<String>,
    is_mirror: bool,
    group_count: usize,
    groups: Vec<Reader>,
    lag: Option<u64>,
    has_group_beyond_end: bool,
    #[serde(flatten)]
    traffic: Traffic,
}

fn given(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

impl TopicRow {
    /// `named`: how many of its groups it names at most.
    fn new(census: &Census, position: usize, named: usize) -> Self {
        let (topic, measured) = (&census.catalog.topics[position], &census.topics[position]);
        let states = topic.partitions.iter().map(|partition| State::of(partition, census.only_answering.as_ref()));
        let reader = |(group, lag): &(usize, Option<u64>)| {
            let group = &census.groups[*group];
            Reader { name: group.name.clone(), state: group.state.clone(), lag: *lag }
        };
        Self {
            name: topic.name.clone(),
            internal: is_internal(&topic.name) || [AUDIT_TOPIC, LINKS_TOPIC].contains(&topic.name.as_str()),
            partitions: topic.partition_count,
            replicas: topic.replication_factor,
            state: states.clone().max().unwrap_or(State::Ok),
            troubled_partitions: states.filter(|state| *state != State::Ok).count(),
            survives: given(&topic.survives),
            link: given(&topic.link),
            is_mirror: topic.is_mirror,
            group_count: measured.groups.len(),
            groups: measured.groups.iter().take(named).map(reader).collect(),
            lag: measured.lag(),
            has_group_beyond_end: !measured.groups_beyond_end.is_empty(),
            traffic: measured.traffic,
        }
    }
}

const TOPIC_COLUMNS: [Column<TopicRow>; 11] = [
    ("name", |row| text(&row.name)),
    ("partitions", |row| count(Some(row.partitions.into()))),
    ("replicas", |row| count(Some(row.replicas.into()))),
    ("bytes", |row| count(row.traffic.bytes)),
    ("records", |row| count(row.traffic.records)),
    ("records_per_second", |row| number(row.traffic.records_per_second)),
    ("bytes_in_per_second", |row| number(row.traffic.bytes_in_per_second)),
    ("bytes_out_per_second", |row| number(row.traffic.bytes_out_per_second)),
    ("groups", |row| count(Some(row.group_count as u64))),
    ("lag", |row| count(row.lag)),
    ("state", |row| count(Some(row.state as u64))),
];

pub(crate) fn list(census: &Census, with_internal: bool, paging: &Paging) -> Result<Page<TopicRow>, ApiError> {
    let rows = (0..census.topics.len()).map(|position| TopicRow::new(census, position, NAMED_IN_ROW_MAX));
    paging.page(rows.filter(|row| with_internal || !row.internal), &TOPIC_COLUMNS)
}

#[derive(Debug, Serialize)]
struct PartitionRow {
    partition: u32,
    state: State,
    leader: Option<u32>,
    replicas: Vec<u32>,
    isr: Vec<u32>,
    observers: Vec<u32>,
    adding: Vec<u32>,
    removing: Vec<u32>,
    start_offset: Option<u64>,
    end_offset: Option<u64>,
    #[serde(flatten)]
    traffic: Traffic,
}

impl PartitionRow {
    fn new(census: &Census, partition: &wire::PartitionState, measured: &Option<Measured>) -> Self {
        Self {
            partition: partition.partition,
            state: State::of(partition, census.only_answering.as_ref()),
            leader: Some(partition.leader_id).filter(|id| *id != 0),
            replicas: partition.replicas.clone(),
            isr: partition.isr.clone(),
            observers: partition.observers.clone(),
            adding: partition.adding.clone(),
            removing: partition.removing.clone(),
            start_offset: measured.map(|measured| measured.figures.log_start),
            end_offset: measured.map(|measured| measured.figures.high_watermark),
            traffic: measured.map(|measured| measured.traffic).unwrap_or_default(),
        }
    }
}

const PARTITION_COLUMNS: [Column<PartitionRow>; 7] = [
    ("partition", |row| count(Some(row.partition.into()))),
    ("leader", |row| count(row.leader.map(u64::from))),
    ("state", |row| count(Some(row.state as u64))),
    ("bytes", |row| count(row.traffic.bytes)),
    ("records", |row| count(row.traffic.records)),
    ("records_per_second", |row| number(row.traffic.records_per_second)),
    ("end_offset", |row| count(row.end_offset)),
];

#[derive(Debug, Serialize)]
pub(crate) struct TopicDetails {
    topic: TopicRow,
    id: String,
    goal: Option<String>,
    min_insync_replicas: u32,
    min_insync_dcs: u32,
    partitions: Page<PartitionRow>,
}

/// The position of a topic in the census.
pub(crate) fn find(census: &Census, name: &str) -> Result<usize, ApiError> {
    let unknown = || ApiError::new(Kind::NotFound, format!("topic {name} does not exist, or you may not see it"));
    census.catalog.position(name).ok_or_else(unknown)
}

pub(crate) fn details(census: &Census, name: &str, paging: &Paging) -> Result<TopicDetails, ApiError> {
    let position = find(census, name)?;
    let topic = &census.catalog.topics[position];
    let partitions = topic.partitions.iter().zip(&census.topics[position].partitions);
    let partitions = partitions.map(|(partition, measured)| PartitionRow::new(census, partition, measured));
    Ok(TopicDetails {
        topic: TopicRow::new(census, position, usize::MAX),
        id: Uuid::from_slice(&topic.topic_id).unwrap_or_default().to_string(),
        goal: given(&topic.goal),
        min_insync_replicas: topic.min_insync_replicas,
        min_insync_dcs: topic.min_insync_dcs,
        partitions: paging.page(partitions, &PARTITION_COLUMNS)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_controller_a_silent_broker_stops_its_partitions() {
        let (replicas, isr) = (vec![1, 2], vec![1, 2]);
        let partition = wire::PartitionState { leader_id: 1, satisfies: true, replicas, isr, ..Default::default() };
        let state = |answering: &[u32]| State::of(&partition, Some(&answering.iter().copied().collect()));
        assert_eq!([state(&[1, 2]), state(&[1]), state(&[2])], [State::Ok, State::NoWrites, State::Offline]);
    }

    #[test]
    fn a_replica_that_a_move_is_still_copying_is_no_trouble() {
        let state = |leader_id, satisfies, adding: &[u32]| {
            let (replicas, isr, adding) = (vec![1, 2, 3], vec![1, 2], adding.to_vec());
            State::of(&wire::PartitionState { leader_id, satisfies, replicas, isr, adding, ..Default::default() }, None)
        };
        assert_eq!([state(1, true, &[3]), state(1, true, &[])], [State::Ok, State::UnderReplicated]);
        assert_eq!([state(1, false, &[]), state(0, false, &[])], [State::NoWrites, State::Offline]);
    }
}
