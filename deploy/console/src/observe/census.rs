//! One measurement of all topics and groups, with the rates since the one before. A figure that no broker has reported is unknown, and
//! never 0. Pure: answers and the time in, rows out.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use crate::limits::{GROUP_RATE_SPAN_MS, HISTORY_MS, RATE_SPAN_MS_MIN, SLOW_REFRESH};
use client_core::admin::wire::TopicDescription;
use client_core::admin::wire_diagnosis::{MeasureResponse, MeasuredGroup, MeasuredPartition};
use protocol::ids::Millis;
use protocol::metadata::names::OFFSETS_TOPIC;
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Add;
use std::sync::Arc;

/// The topics as the controller has described them. Others refer to a topic by its position here.
#[derive(Debug)]
pub(crate) struct Catalog {
    /// By name.
    pub(crate) topics: Vec<TopicDescription>,
    by_id: BTreeMap<Vec<u8>, usize>,
    /// The brokers' metadata batch when it was fetched.
    batch_no: u64,
    at: Millis,
}

impl Catalog {
    pub(crate) fn new(mut topics: Vec<TopicDescription>, batch_no: u64, at: Millis) -> Self {
        topics.sort_by(|one, other| one.name.cmp(&other.name));
        let by_id = topics.iter().enumerate().map(|(position, topic)| (topic.topic_id.to_vec(), position)).collect();
        Self { topics, by_id, batch_no, at }
    }

    /// A change of ACLs is a new batch too. The age is limited because the broker that filtered the topics may have been behind.
    pub(super) fn is_current(&self, batch_no: u64, now: Millis) -> bool {
        self.batch_no == batch_no && now < self.at + 2 * SLOW_REFRESH.as_millis() as u64
    }

    pub(crate) fn position(&self, name: &str) -> Option<usize> {
        self.topics.binary_search_by(|topic| topic.name.as_str().cmp(name)).ok()
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub(crate) struct Traffic {
    pub(crate) bytes: Option<u64>,
    pub(crate) records: Option<u64>,
    pub(crate) records_per_second: Option<f64>,
    pub(crate) bytes_in_per_second: Option<f64>,
    pub(crate) bytes_out_per_second: Option<f64>,
}

impl Traffic {
    /// Of a partition without a leader: nobody knows its size, but nothing is written or read.
    const STILL: Self = Self {
        bytes: None,
        records: None,
        records_per_second: Some(0.0),
        bytes_in_per_second: Some(0.0),
        bytes_out_per_second: Some(0.0),
    };

    /// A figure is unknown if one of its parts is.
    pub(crate) fn sum(parts: impl Iterator<Item = Self>) -> Self {
        fn both<T: Add<Output = T>>(sum: Option<T>, part: Option<T>) -> Option<T> {
            Some(sum? + part?)
        }
        parts.fold(Self { bytes: Some(0), records: Some(0), ..Self::STILL }, |sum, part| Self {
            bytes: both(sum.bytes, part.bytes),
            records: both(sum.records, part.records),
            records_per_second: both(sum.records_per_second, part.records_per_second),
            bytes_in_per_second: both(sum.bytes_in_per_second, part.bytes_in_per_second),
            bytes_out_per_second: both(sum.bytes_out_per_second, part.bytes_out_per_second),
        })
    }
}

/// A partition as its leader has measured it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Measured {
    pub(crate) broker: u32,
    pub(crate) figures: MeasuredPartition,
    pub(crate) traffic: Traffic,
}

impl Measured {
    fn new(broker: u32, figures: MeasuredPartition, before: Option<&Self>, elapsed: Millis) -> Self {
        let (bytes, records) = (Some(figures.size_bytes), figures.high_watermark.checked_sub(figures.log_start));
        let rate = |before: Option<&Self>, count: fn(&MeasuredPartition) -> u64| {
            Some(per_second(count(&figures).checked_sub(count(&before?.figures))? as f64, elapsed))
        };
        // Each replica counts its own bytes, and begins at 0 when its broker starts.
        let same_leader = before.filter(|before| before.figures.leader_epoch == figures.leader_epoch);
        let traffic = match before {
            Some(before) if elapsed < RATE_SPAN_MS_MIN => Traffic { bytes, records, ..before.traffic },
            _ => Traffic {
                bytes,
                records,
                records_per_second: rate(before, |figures| figures.high_watermark),
                bytes_in_per_second: rate(same_leader, |figures| figures.appended_bytes),
                bytes_out_per_second: rate(same_leader, |figures| figures.read_bytes),
            },
        };
        Self { broker, figures, traffic }
    }
}

fn per_second(count: f64, elapsed: Millis) -> f64 {
    count * 1_000.0 / elapsed.max(1) as f64
}

#[derive(Debug)]
pub(crate) struct Topic {
    /// By number.
    pub(crate) partitions: Vec<Option<Measured>>,
    pub(crate) traffic: Traffic,
    /// The position of each group that has committed offsets here, and its lag here. The one furthest behind is first.
    pub(crate) groups: Vec<(usize, Option<u64>)>,
    /// The positions of those groups that have committed beyond the end of a partition, in ascending order.
    pub(crate) groups_beyond_end: Vec<usize>,
}

impl Topic {
    /// The lag of the group that is furthest behind. Any group whose lag is unknown may be that one.
    pub(crate) fn lag(&self) -> Option<u64> {
        self.groups.iter().map(|(_, lag)| *lag).reduce(|one, other| Some(one?.max(other?)))?
    }

    pub(crate) fn end_offset(&self, partition: u32) -> Option<u64> {
        Some(self.partitions.get(partition as usize)?.as_ref()?.figures.high_watermark)
    }
}

/// How far a group has read one topic.
#[derive(Debug)]
pub(crate) struct Reading {
    pub(crate) topic: usize,
    /// Each partition with its committed offset.
    pub(crate) offsets: Vec<(u32, u64)>,
    pub(crate) lag: Option<u64>,
    /// The partitions whose lag is 0 only because the log has not reached the committed offset.
    pub(crate) beyond_end: Vec<u32>,
}

/// The state of a group whose coordinator does not answer.
pub(crate) const UNHEARD: &str = "Unknown";

/// Where a group was at some time.
#[derive(Debug, Clone, Copy)]
struct Mark {
    at: Millis,
    partitions: usize,
    /// The sum of its committed offsets.
    position: u128,
    lag: Option<u64>,
}

#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) name: String,
    pub(crate) state: String,
    pub(crate) kind: String,
    pub(crate) members: u32,
    pub(crate) coordinator: u32,
    /// The topic in which it is furthest behind is first.
    pub(crate) readings: Vec<Reading>,
    pub(crate) lag: Option<u64>,
    pub(crate) lag_per_second: Option<f64>,
    pub(crate) records_per_second: Option<f64>,
    /// Rates are taken since the first. The second replaces it in time, and the third is the present.
    marks: [Mark; 3],
}

impl Group {
    fn new(coordinator: u32, measured: MeasuredGroup, census: &Census, before: Option<&Self>) -> Self {
        let readings = measured.topics.into_iter().filter_map(|committed| {
            let topic = *census.catalog.by_id.get(&committed.topic_id[..])?;
            let offsets: Vec<_> = committed.partitions.iter().map(|at| (at.partition, at.offset)).collect();
            let lag = |(partition, offset): &(u32, u64)| {
                Some(census.topics[topic].end_offset(*partition)?.saturating_sub(*offset))
            };
            Some(Reading { topic, lag: offsets.iter().map(lag).sum(), offsets, beyond_end: Vec::new() })
        });
        let mut readings: Vec<_> = readings.collect();
        readings.sort_by_key(|reading| (Reverse(reading.lag), reading.topic));
        let offsets = readings.iter().flat_map(|reading| &reading.offsets).map(|(_, offset)| u128::from(*offset));
        let lag = readings.iter().map(|reading| reading.lag).sum::<Option<u64>>().filter(|_| !readings.is_empty());
        let now = Mark { at: census.at, partitions: offsets.clone().count(), position: offsets.sum(), lag };
        // After a reset, or with other partitions, the earlier marks say nothing about its speed.
        let goes_on = |[.., last]: &[Mark; 3]| last.partitions == now.partitions && last.position <= now.position;
        let marks = match before.map(|before| before.marks).filter(goes_on) {
            Some([_, second, _]) if now.at >= second.at + GROUP_RATE_SPAN_MS => [second, now, now],
            Some([first, second, _]) => [first, second, now],
            None => [now; 3],
        };
        let (first, elapsed) = (marks[0], now.at.saturating_sub(marks[0].at));
        let rate = |change: Option<f64>| (elapsed >= RATE_SPAN_MS_MIN).then_some(per_second(change?, elapsed));
        Self {
            name: measured.group,
            state: measured.state,
            kind: measured.kind,
            members: measured.members,
            coordinator,
            readings,
            lag,
            lag_per_second: rate(lag.zip(first.lag).map(|(now, first)| now as f64 - first as f64)),
            records_per_second: rate(Some((now.position - first.position) as f64)),
            marks,
        }
    }

    /// The group while its coordinator is silent, for an hour at most. It may have committed since, so nothing is said about its offsets.
    fn unheard(&self, old: &Catalog, new: &Catalog) -> Self {
        let reading = |reading: &Reading| {
            let topic = *new.by_id.get(&old.topics[reading.topic].topic_id[..])?;
            Some(Reading { topic, offsets: Vec::new(), lag: None, beyond_end: Vec::new() })
        };
        Self {
            name: self.name.clone(),
            state: UNHEARD.to_owned(),
            kind: self.kind.clone(),
            readings: self.readings.iter().filter_map(reading).collect(),
            lag: None,
            lag_per_second: None,
            records_per_second: None,
            ..*self
        }
    }
}

/// Who has not answered for a census.
#[derive(Debug, Default)]
pub(crate) struct Gaps {
    /// The catalog is as last seen.
    pub(crate) lacks_controller: bool,
    /// Brokers that count as active.
    pub(crate) silent: Vec<u32>,
    /// What one of them has said instead, such as that its release cannot measure.
    pub(crate) refusal: Option<String>,
}

impl Gaps {
    fn text(&self, lacks_groups: bool) -> Option<String> {
        let ids = self.silent.iter().map(u32::to_string).collect::<Vec<_>>().join(", ");
        let noun = if self.silent.len() == 1 { "broker" } else { "brokers" };
        let parts = [
            self.lacks_controller
                .then(|| "no controller is active, so leaders and replicas are as last seen".to_owned()),
            (!ids.is_empty()).then(|| format!("the figures of {noun} {ids} are missing")),
            self.refusal.clone(),
            (lacks_groups && ids.is_empty()).then(|| "the figures of some groups are missing".to_owned()),
        ];
        parts.into_iter().flatten().reduce(|text, part| format!("{text}; {part}"))
    }
}

#[derive(Debug)]
pub(crate) struct Census {
    pub(crate) catalog: Arc<Catalog>,
    /// One for each topic of the catalog.
    pub(crate) topics: Vec<Topic>,
    /// By name.
    pub(crate) groups: Vec<Group>,
    /// What is missing, and why.
    pub(crate) gap: Option<String>,
    /// The brokers that have answered, if there is no controller that would fence the others.
    pub(crate) only_answering: Option<BTreeSet<u32>>,
    /// How many partitions, groups and offsets the brokers had to look at.
    pub(super) examined: u64,
    pub(super) has_rates: bool,
    at: Millis,
}

impl Census {
    /// `answers`: by broker.
    pub(crate) fn new(
        catalog: Arc<Catalog>,
        answers: BTreeMap<u32, MeasureResponse>,
        last: Option<&Self>,
        at: Millis,
        gaps: &Gaps,
    ) -> Self {
        let topics = topics(&catalog, &answers, last, at);
        let examined = answers.values().map(|answer| answer.examined).sum();
        let offsets =
            catalog.position(OFFSETS_TOPIC).map_or(&[][..], |position| &catalog.topics[position].partitions[..]);
        let lacks_groups = !gaps.silent.is_empty()
            || answers.values().any(|answer| answer.lacks_groups)
            || offsets.iter().any(|partition| partition.leader_id == 0);
        let (gap, only_answering) =
            (gaps.text(lacks_groups), gaps.lacks_controller.then(|| answers.keys().copied().collect()));
        let mut census =
            Self { catalog, topics, groups: Vec::new(), gap, only_answering, examined, has_rates: last.is_some(), at };
        let mut groups = Vec::new();
        if let Some(last) = last.filter(|_| lacks_groups) {
            let is_complete = |broker| !gaps.lacks_controller && answers.get(broker).is_some_and(|of| !of.lacks_groups);
            let orphans = last.groups.iter().filter(|group| !is_complete(&group.coordinator));
            let orphans = orphans.filter(|group| at < group.marks[2].at + HISTORY_MS);
            groups.extend(orphans.map(|group| group.unheard(&last.catalog, &census.catalog)));
        }
        for (broker, answer) in answers {
            groups.extend(answer.groups.into_iter().map(|measured| {
                let before = last.and_then(|last| last.group(&measured.group));
                Group::new(broker, measured, &census, before)
            }));
        }
        // While a group moves from one coordinator to another, both may report it. The one with the later offsets is right.
        let rank = |group: &Group| (group.state == UNHEARD, Reverse(group.marks[2].position));
        groups.sort_by(|one, other| one.name.cmp(&other.name).then(rank(one).cmp(&rank(other))));
        groups.dedup_by(|one, other| one.name == other.name);
        for (position, group) in groups.iter_mut().enumerate() {
            for reading in &mut group.readings {
                reading.beyond_end = census.beyond_end(&group.name, reading, last).unwrap_or_default();
                let topic = &mut census.topics[reading.topic];
                topic.groups.push((position, reading.lag));
                topic.groups_beyond_end.extend((!reading.beyond_end.is_empty()).then_some(position));
            }
        }
        census.topics.iter_mut().for_each(|topic| topic.groups.sort_by_key(|(_, lag)| Reverse(*lag)));
        Self { groups, ..census }
    }

    /// The partitions in which a group has committed beyond the log end. Brokers measure offsets and ends in no order, so a group that
    /// keeps up often seems to be there. It is only if its offset in the `last` census is beyond the present end too. The ends of a mirror
    /// and of a replaced leader prove nothing.
    fn beyond_end(&self, group: &str, reading: &Reading, last: Option<&Self>) -> Option<Vec<u32>> {
        let described = &self.catalog.topics[reading.topic];
        let is_beyond = |&(partition, offset): &(u32, u64)| {
            let leader = described.partitions.get(partition as usize).map(|state| state.leader_id);
            let measured = self.topics[reading.topic].partitions.get(partition as usize).and_then(Option::as_ref);
            measured.is_some_and(|end| Some(end.broker) == leader && offset > end.figures.high_watermark)
        };
        let beyond = |of: &Reading| -> BTreeSet<u32> {
            of.offsets.iter().copied().filter(is_beyond).map(|(partition, _)| partition).collect()
        };
        let now = beyond(reading);
        let last = last.filter(|_| !now.is_empty() && !described.is_mirror)?;
        let topic = *last.catalog.by_id.get(&described.topic_id[..])?;
        let earlier = last.group(group)?.readings.iter().find(|earlier| earlier.topic == topic)?;
        Some(now.intersection(&beyond(earlier)).copied().collect())
    }

    pub(crate) fn group(&self, name: &str) -> Option<&Group> {
        self.groups.get(self.groups.binary_search_by(|group| group.name.as_str().cmp(name)).ok()?)
    }

    /// The traffic of the partitions that each broker leads.
    pub(crate) fn by_broker(&self) -> BTreeMap<u32, Traffic> {
        let mut led = BTreeMap::<u32, Vec<Traffic>>::new();
        for measured in self.topics.iter().flat_map(|topic| topic.partitions.iter().flatten()) {
            led.entry(measured.broker).or_default().push(measured.traffic);
        }
        led.into_iter().map(|(broker, parts)| (broker, Traffic::sum(parts.into_iter()))).collect()
    }
}

fn topics(
    catalog: &Catalog,
    answers: &BTreeMap<u32, MeasureResponse>,
    last: Option<&Census>,
    at: Millis,
) -> Vec<Topic> {
    let mut all: Vec<Vec<Option<Measured>>> =
        catalog.topics.iter().map(|topic| vec![None; topic.partitions.len()]).collect();
    let elapsed = last.map_or(0, |last| at.saturating_sub(last.at));
    for (broker, answer) in answers {
        for topic in &answer.topics {
            let Some(position) = catalog.by_id.get(&topic.topic_id[..]) else { continue };
            let before = last.and_then(|last| last.topics.get(*last.catalog.by_id.get(&topic.topic_id[..])?));
            for figures in &topic.partitions {
                let number = figures.partition as usize;
                let Some(slot) = all[*position].get_mut(number) else { continue };
                // A broker that is cut off may not know yet that it has been replaced.
                if slot.is_none_or(|other| other.figures.leader_epoch < figures.leader_epoch) {
                    let before = before.and_then(|topic| topic.partitions.get(number)?.as_ref());
                    *slot = Some(Measured::new(*broker, *figures, before, elapsed));
                }
            }
        }
    }
    let traffic = |slot: &Option<Measured>, leader_id: u32| match slot {
        Some(measured) => measured.traffic,
        None if leader_id == 0 => Traffic::STILL,
        None => Traffic::default(),
    };
    let topic = |(partitions, described): (Vec<Option<Measured>>, &TopicDescription)| {
        let parts = partitions.iter().zip(&described.partitions);
        let traffic = Traffic::sum(parts.map(|(slot, state)| traffic(slot, state.leader_id)));
        Topic { partitions, traffic, groups: Vec::new(), groups_beyond_end: Vec::new() }
    };
    all.into_iter().zip(&catalog.topics).map(topic).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use client_core::admin::wire::PartitionState;
    use client_core::admin::wire_diagnosis::{CommittedOffset, CommittedOffsets, MeasuredTopic};

    /// The broker, partition, leader epoch and end offset of a partition of the topic `t`. Each record has ten bytes.
    type Led = (u32, u32, u32, u64);

    /// A census of the topic `t` with two partitions, in both of which the group `g` has committed `committed`.
    pub(crate) fn census(at: Millis, led: &[Led], committed: u64, last: Option<&Census>) -> Census {
        let partitions =
            (0..2).map(|partition| PartitionState { partition, leader_id: 1, ..Default::default() }).collect();
        let topic = TopicDescription { name: "t".into(), topic_id: "id".into(), partitions, ..Default::default() };
        let mut answers = BTreeMap::<u32, MeasureResponse>::new();
        for &(broker, partition, leader_epoch, end) in led {
            let (size_bytes, appended_bytes) = (10 * end, 10 * end);
            let figures = MeasuredPartition {
                partition,
                leader_epoch,
                high_watermark: end,
                size_bytes,
                appended_bytes,
                ..Default::default()
            };
            answers
                .entry(broker)
                .or_default()
                .topics
                .push(MeasuredTopic { topic_id: "id".into(), partitions: vec![figures] });
        }
        let partitions = (0..2).map(|partition| CommittedOffset { partition, offset: committed }).collect();
        let topics = vec![CommittedOffsets { topic_id: "id".into(), partitions }];
        answers.entry(1).or_default().groups.push(MeasuredGroup { group: "g".into(), topics, ..Default::default() });
        Census::new(Arc::new(Catalog::new(vec![topic], 1, at)), answers, last, at, &Gaps::default())
    }

    #[test]
    fn rates_and_lag_follow_from_two_measurements() {
        let first = census(0, &[(1, 0, 1, 100), (2, 1, 1, 100)], 90, None);
        assert_eq!((first.topics[0].traffic.records_per_second, first.groups[0].lag), (None, Some(20)));
        let second = census(2_000, &[(1, 0, 1, 120), (2, 1, 1, 140)], 100, Some(&first));
        let (traffic, group) = (second.topics[0].traffic, &second.groups[0]);
        assert_eq!((traffic.bytes, traffic.records), (Some(2_600), Some(260)));
        assert_eq!((traffic.records_per_second, traffic.bytes_in_per_second), (Some(30.0), Some(300.0)));
        assert_eq!((group.lag, group.lag_per_second, group.records_per_second), (Some(60), Some(20.0), Some(10.0)));
        assert_eq!(second.topics[0].groups, [(0, Some(60))]);
        assert_eq!(second.by_broker()[&2].bytes_in_per_second, Some(200.0));
    }

    #[test]
    fn a_partition_that_nobody_measured_makes_the_lag_unknown_and_not_small() {
        let census = census(0, &[(1, 0, 1, 100)], 90, None);
        assert_eq!((census.groups[0].lag, census.topics[0].traffic.bytes), (None, None));
    }

    #[test]
    fn the_newest_leader_counts_and_its_bytes_are_not_compared_with_those_of_the_one_before() {
        let first = census(0, &[(1, 0, 1, 100), (2, 1, 1, 0)], 0, None);
        let second = census(1_000, &[(1, 0, 1, 100), (2, 0, 2, 150), (3, 0, 1, 100), (2, 1, 1, 0)], 0, Some(&first));
        let measured = second.topics[0].partitions[0].expect("it was measured");
        assert_eq!(measured.broker, 2);
        assert_eq!((measured.traffic.records_per_second, measured.traffic.bytes_in_per_second), (Some(50.0), None));
    }

    #[test]
    fn a_group_stays_listed_while_its_coordinator_is_silent_but_not_once_it_is_deleted() {
        let first = census(0, &[(1, 0, 1, 100), (2, 1, 1, 100)], 90, None);
        let without_broker_1 = |gaps: &Gaps| {
            let answers = BTreeMap::from([(2, MeasureResponse::default())]);
            Census::new(Arc::clone(&first.catalog), answers, Some(&first), 2_000, gaps)
        };
        let silent = without_broker_1(&Gaps { silent: vec![1], ..Gaps::default() });
        assert_eq!((silent.groups[0].state.as_str(), silent.groups[0].lag), (UNHEARD, None));
        assert_eq!(silent.topics[0].groups, [(0, None)]);
        assert_eq!(silent.gap.as_deref(), Some("the figures of broker 1 are missing"));
        assert!(without_broker_1(&Gaps::default()).groups.is_empty());
        let without_lease = BTreeMap::from([(1, MeasureResponse { lacks_groups: true, ..Default::default() })]);
        let census = Census::new(Arc::clone(&first.catalog), without_lease, Some(&silent), 4_000, &Gaps::default());
        assert_eq!(census.groups[0].state, UNHEARD);
    }

    #[test]
    fn a_group_is_beyond_the_end_only_if_an_end_that_was_measured_later_is_below_its_offset() {
        let found = |committed, end, last: Option<&Census>| {
            let census = census(2_000, &[(1, 0, 1, 200), (1, 1, 1, end)], committed, last);
            (census.groups[0].readings[0].beyond_end.clone(), census.topics[0].groups_beyond_end.clone())
        };
        let first = census(0, &[(1, 0, 1, 200), (1, 1, 1, 100)], 110, None);
        assert_eq!(found(110, 105, Some(&first)), (vec![1], vec![0]));
        assert_eq!(found(120, 110, Some(&first)), (vec![], vec![]), "it keeps up");
        assert_eq!(found(90, 105, Some(&first)), (vec![], vec![]), "it was reset");
        assert_eq!(found(110, 105, None), (vec![], vec![]));
    }

    #[test]
    fn no_group_is_beyond_the_end_of_a_mirror_or_of_a_replaced_leader() {
        let led = [(1, 0, 1, 100), (2, 1, 1, 100)];
        let first = census(0, &led, 110, None);
        let mut second = census(2_000, &led, 110, Some(&first));
        assert_eq!(second.groups[0].readings[0].beyond_end, [0], "broker 1 leads both");
        let mirror = TopicDescription { is_mirror: true, ..first.catalog.topics[0].clone() };
        second.catalog = Arc::new(Catalog::new(vec![mirror], 2, 2_000));
        assert_eq!(second.beyond_end("g", &second.groups[0].readings[0], Some(&first)), None);
    }

    #[test]
    fn a_reset_of_offsets_is_no_negative_speed() {
        let led = [(1, 0, 1, 100), (2, 1, 1, 100)];
        let first = census(0, &led, 10, None);
        let second = census(2_000, &led, 90, Some(&first));
        assert_eq!(census(4_000, &led, 50, Some(&second)).groups[0].records_per_second, None);
    }

    #[test]
    fn a_rate_is_unknown_while_a_leader_is_silent_but_not_while_a_partition_has_none() {
        let first = census(0, &[(1, 0, 1, 100), (2, 1, 1, 100)], 90, None);
        let silent = census(2_000, &[(1, 0, 1, 120)], 90, Some(&first));
        assert_eq!(silent.topics[0].traffic.records_per_second, None);
        let mut described = first.catalog.topics.clone();
        described[0].partitions.iter_mut().for_each(|partition| partition.leader_id = 0);
        let offline = topics(&Catalog::new(described, 2, 2_000), &BTreeMap::new(), Some(&first), 2_000);
        assert_eq!((offline[0].traffic.records_per_second, offline[0].traffic.bytes), (Some(0.0), None));
    }

    #[test]
    fn the_lag_of_a_topic_is_unknown_if_that_of_any_group_is() {
        let lag = |groups| {
            Topic { partitions: Vec::new(), traffic: Traffic::default(), groups, groups_beyond_end: Vec::new() }.lag()
        };
        assert_eq!(lag(vec![(0, Some(9)), (1, Some(0))]), Some(9));
        assert_eq!([lag(vec![(1, Some(0)), (0, None)]), lag(Vec::new())], [None, None]);
    }
}
