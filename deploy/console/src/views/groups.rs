//! The list of consumer groups with their lag, and one group with its members and partitions.

use super::paging::{Column, Page, Paging, count, number, text};
use crate::error::{ApiError, Kind};
use crate::limits::NAMED_IN_ROW_MAX;
use crate::observe::census::{Census, Group, Reading};
use client_cli::views::group::{self, BeyondEnd, EndOffsets, Member, PartitionLag};
use client_core::admin::wire_groups::{DescribeGroupResponse, Offset};
use serde::Serialize;

#[derive(Debug, Serialize)]
struct TopicLag {
    name: String,
    lag: Option<u64>,
}

#[derive(Debug, Serialize)]
pub(crate) struct GroupRow {
    name: String,
    state: String,
    kind: String,
    members: u32,
    coordinator: u32,
    topic_count: usize,
    topics: Vec<TopicLag>,
    lag: Option<u64>,
    is_beyond_end: bool,
    lag_per_second: Option<f64>,
    records_per_second: Option<f64>,
}

impl GroupRow {
    /// `named`: how many of its topics it names at most.
    fn new(census: &Census, group: &Group, named: usize) -> Self {
        let topic = |of: &Reading| TopicLag { name: census.catalog.topics[of.topic].name.clone(), lag: of.lag };
        Self {
            name: group.name.clone(),
            state: group.state.clone(),
            kind: group.kind.clone(),
            members: group.members,
            coordinator: group.coordinator,
            topic_count: group.readings.len(),
            topics: group.readings.iter().take(named).map(topic).collect(),
            lag: group.lag,
            is_beyond_end: group.readings.iter().any(|reading| !reading.beyond_end.is_empty()),
            lag_per_second: group.lag_per_second,
            records_per_second: group.records_per_second,
        }
    }
}

const GROUP_COLUMNS: [Column<GroupRow>; 7] = [
    ("name", |row| text(&row.name)),
    ("state", |row| text(&row.state)),
    ("members", |row| count(Some(row.members.into()))),
    ("topics", |row| count(Some(row.topic_count as u64))),
    ("lag", |row| count(row.lag)),
    ("lag_per_second", |row| number(row.lag_per_second)),
    ("records_per_second", |row| number(row.records_per_second)),
];

/// All groups, or those that read the topic at this position, each with its lag there. Rates are measured only for a whole group, so one
/// that reads other topics too has none there.
pub(crate) fn list(census: &Census, topic: Option<usize>, paging: &Paging) -> Result<Page<GroupRow>, ApiError> {
    let row = |group: &Group| GroupRow::new(census, group, NAMED_IN_ROW_MAX);
    let Some(topic) = topic else { return paging.page(census.groups.iter().map(row), &GROUP_COLUMNS) };
    let reader = |(group, lag): &(usize, Option<u64>)| {
        let whole = row(&census.groups[*group]);
        let here = |rate: Option<f64>| rate.filter(|_| whole.topic_count == 1);
        let (lag_per_second, records_per_second) = (here(whole.lag_per_second), here(whole.records_per_second));
        let is_beyond_end = census.topics[topic].groups_beyond_end.binary_search(group).is_ok();
        GroupRow { lag: *lag, is_beyond_end, lag_per_second, records_per_second, ..whole }
    };
    paging.page(census.topics[topic].groups.iter().map(reader), &GROUP_COLUMNS)
}

const PARTITION_COLUMNS: [Column<PartitionLag>; 5] = [
    ("partition", |row| Some((&row.topic, row.partition.into()))),
    ("lag", |row| count(row.lag)),
    ("current_offset", |row| count(row.current_offset)),
    ("log_end_offset", |row| count(row.log_end_offset)),
    ("member_id", |row| text(row.member_id.as_deref()?)),
];

#[derive(Debug, Serialize)]
pub(crate) struct GroupDetails {
    group: GroupRow,
    warnings: Vec<String>,
    assignor: String,
    members: Vec<Member>,
    partitions: Page<PartitionLag>,
}

pub(crate) fn find<'a>(census: &'a Census, name: &str) -> Result<&'a Group, ApiError> {
    let why = census.gap.as_ref().map_or_else(String::new, |gap| format!("; besides, {gap}"));
    let unknown = || ApiError::new(Kind::NotFound, format!("group {name} does not exist, or you may not see it{why}"));
    census.group(name).ok_or_else(unknown)
}

/// `described`: the group's members, as its coordinator has listed them.
pub(crate) fn details(
    census: &Census,
    group: &Group,
    described: &DescribeGroupResponse,
    paging: &Paging,
) -> Result<GroupDetails, ApiError> {
    let (mut committed, mut ends) = (Vec::new(), EndOffsets::new());
    for reading in &group.readings {
        let topic = &census.catalog.topics[reading.topic].name;
        let offset = |&(partition, offset): &(u32, u64)| Offset {
            topic: topic.clone(),
            partition,
            offset,
            ..Default::default()
        };
        committed.extend(reading.offsets.iter().map(offset));
    }
    let assigned = described.members.iter().flat_map(|member| &member.assigned);
    let assigned = assigned.flat_map(|part| part.partitions.iter().map(|partition| (&part.topic, *partition)));
    for (topic, partition) in committed.iter().map(|offset| (&offset.topic, offset.partition)).chain(assigned) {
        let end = census.catalog.position(topic).and_then(|position| census.topics[position].end_offset(partition));
        ends.extend(end.map(|end| ((topic.clone(), partition), end)));
    }
    let view = group::GroupDetails::new(&group.name, described, &committed, &ends);
    let beyond_end = |reading: &Reading| BeyondEnd {
        group: group.name.clone(),
        topic: census.catalog.topics[reading.topic].name.clone(),
        partitions: reading.beyond_end.clone(),
        may_be_mirror: false,
    };
    let misleading = group.readings.iter().filter(|reading| !reading.beyond_end.is_empty());
    Ok(GroupDetails {
        group: GroupRow::new(census, group, usize::MAX),
        warnings: misleading.map(|reading| beyond_end(reading).to_string()).collect(),
        assignor: view.assignor,
        members: view.members,
        partitions: paging.page(view.partitions.into_iter(), &PARTITION_COLUMNS)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observe::census::tests::census;

    #[test]
    fn the_lag_of_the_partitions_adds_up_to_that_in_the_list() {
        let census = census(0, &[(1, 0, 1, 100), (2, 1, 1, 130)], 90, None);
        let group = find(&census, "g").expect("it exists");
        let details = details(&census, group, &Default::default(), &Paging::default()).expect("a legal request");
        let lags: Vec<_> = details.partitions.rows.iter().map(|row| row.lag).collect();
        assert_eq!((lags, details.group.lag), (vec![Some(10), Some(40)], Some(50)));
        assert_eq!(find(&census, "h").map(drop).map_err(|error| error.kind), Err(Kind::NotFound));
    }

    #[test]
    fn an_offset_beyond_the_end_is_marked_in_the_lists_and_explained_on_the_page() {
        for (committed, is_beyond) in [(100, false), (110, true)] {
            let led = [(1, 0, 1, 130), (1, 1, 1, 100)];
            let census = census(2_000, &led, committed, Some(&census(0, &led, committed, None)));
            for topic in [None, Some(0)] {
                let page = list(&census, topic, &Paging::default()).expect("a legal request");
                assert_eq!(page.rows[0].is_beyond_end, is_beyond);
            }
            let page = details(&census, &census.groups[0], &Default::default(), &Paging::default());
            let warnings = page.expect("a legal request").warnings;
            assert_eq!(warnings.len(), usize::from(is_beyond));
            assert!(warnings.iter().all(|text| text.contains("reset-offsets g --topic t/1 --to")), "{warnings:?}");
        }
    }

    #[test]
    fn the_trend_of_a_group_is_not_that_of_one_of_its_topics() {
        let first = census(0, &[(1, 0, 1, 100), (2, 1, 1, 100)], 90, None);
        let mut second = census(1_000, &[(1, 0, 1, 100), (2, 1, 1, 130)], 90, Some(&first));
        let trend = |census: &Census, topic| {
            list(census, topic, &Paging::default()).expect("a legal request").rows[0].lag_per_second
        };
        assert_eq!(trend(&second, Some(0)), Some(30.0));
        second.groups[0].readings.push(Reading { topic: 0, offsets: Vec::new(), lag: Some(0), beyond_end: Vec::new() });
        assert_eq!([trend(&second, Some(0)), trend(&second, None)], [None, Some(30.0)]);
    }
}
