//! The view of a reset of a group's offsets: the committed and the new offset of each partition. It is a preview until somebody commits
//! the new offsets.

use client_core::{Admin, Consumer, Error, Start};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// Offsets by topic and partition.
pub type PartitionOffsets = BTreeMap<(String, u32), u64>;

/// Where a group is to continue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    Start(Start),
    /// This many records after the committed offset, or before it if negative.
    Shift(i64),
    Offsets(PartitionOffsets),
}

/// Why a reset could not be planned.
#[derive(Debug, Clone, thiserror::Error)]
pub enum PlanError {
    #[error(transparent)]
    Request(#[from] Error),
    #[error("no partition is selected")]
    NoPartitions,
    #[error("{topic}/{partition}: the group has committed nothing, so there is nothing to shift")]
    NothingToShift { topic: String, partition: u32 },
}

/// `group reset-offsets`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ResetPlan {
    pub group: String,
    /// Whether the new offsets were committed.
    pub executed: bool,
    pub partitions: Vec<OffsetChange>,
}

impl ResetPlan {
    /// Plans a reset, and changes nothing. `selection` has topics, each with one partition or with `None` for all. If it is empty, the
    /// plan covers all partitions of [`Target::Offsets`], and for other targets all for which the group has committed an offset.
    pub async fn gather(
        admin: &Admin,
        consumer: &Consumer,
        group: &str,
        target: &Target,
        selection: &[(String, Option<u32>)],
    ) -> Result<Self, PlanError> {
        let committed = committed_offsets(admin, group).await?;
        let selected = select(target, &committed, selection);
        if selected.is_empty() {
            return Err(PlanError::NoPartitions);
        }
        let mut partitions = Vec::new();
        for (topic, numbers) in &selected {
            for (partition, bounds) in bounds(consumer, topic, numbers.as_deref(), target).await? {
                let current = committed.get(&(topic.clone(), partition)).copied();
                partitions.push(OffsetChange::new(target, topic, partition, current, bounds)?);
            }
        }
        Ok(Self { group: group.to_owned(), executed: false, partitions })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct OffsetChange {
    pub topic: String,
    pub partition: u32,
    pub current_offset: Option<u64>,
    /// The offset in the log that is nearest to `requested_offset`.
    pub new_offset: u64,
    #[serde(skip)]
    pub requested_offset: u64,
    #[serde(skip)]
    pub bounds: LogBounds,
}

/// The offsets of a partition's log that a reset depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogBounds {
    pub start: u64,
    pub end: u64,
    /// If the target is a time: the first record at or after that time.
    pub at_time: Option<u64>,
}

impl LogBounds {
    /// `at_time` was looked up after `end`, so it can show that the log has grown.
    fn new(start: u64, end: u64, at_time: Option<u64>) -> Self {
        Self { start, end: end.max(at_time.unwrap_or(0)), at_time }
    }
}

impl OffsetChange {
    pub fn new(
        target: &Target,
        topic: &str,
        partition: u32,
        current_offset: Option<u64>,
        bounds: LogBounds,
    ) -> Result<Self, PlanError> {
        let LogBounds { start, end, at_time } = bounds;
        let topic = topic.to_owned();
        let requested_offset = match (target, current_offset) {
            (Target::Start(Start::Earliest), _) => start,
            (Target::Start(Start::Latest), _) => end,
            (Target::Start(Start::Offset(offset)), _) => *offset,
            (Target::Start(Start::Time(_)), _) => at_time.unwrap_or(end),
            (Target::Shift(by), Some(current)) => current.saturating_add_signed(*by),
            (Target::Shift(_), None) => return Err(PlanError::NothingToShift { topic, partition }),
            (Target::Offsets(offsets), _) => offsets.get(&(topic.clone(), partition)).copied().unwrap_or(start),
        };
        let new_offset = requested_offset.min(end).max(start);
        Ok(Self { topic, partition, current_offset, new_offset, requested_offset, bounds })
    }
}

pub async fn committed_offsets(admin: &Admin, group: &str) -> Result<PartitionOffsets, Error> {
    let offsets = admin.committed_offsets(group).await?;
    Ok(offsets.into_iter().map(|offset| ((offset.topic, offset.partition), offset.offset)).collect())
}

/// The partitions to change, by topic. `None` stands for all partitions of the topic.
fn select(
    target: &Target,
    committed: &PartitionOffsets,
    selection: &[(String, Option<u32>)],
) -> BTreeMap<String, Option<Vec<u32>>> {
    let is_selected = |(topic, partition): &&(String, u32)| {
        let matches = |(name, number): &(String, Option<u32>)| name == topic && number.is_none_or(|n| n == *partition);
        selection.is_empty() || selection.iter().any(matches)
    };
    let candidates = match target {
        Target::Offsets(offsets) => Some(offsets),
        Target::Start(_) | Target::Shift(_) => selection.is_empty().then_some(committed),
    };
    let mut selected = BTreeMap::<String, Option<Vec<u32>>>::new();
    if let Some(candidates) = candidates {
        for (topic, partition) in candidates.keys().filter(is_selected) {
            selected.entry(topic.clone()).or_default().get_or_insert_default().push(*partition);
        }
        return selected;
    }
    let whole: BTreeSet<&String> =
        selection.iter().filter(|(_, number)| number.is_none()).map(|(topic, _)| topic).collect();
    for (topic, number) in selection {
        let entry = selected.entry(topic.clone()).or_insert_with(|| (!whole.contains(topic)).then(Vec::new));
        if let Some(numbers) = entry {
            numbers.extend(*number);
            numbers.sort_unstable();
            numbers.dedup();
        }
    }
    selected
}

async fn bounds(
    consumer: &Consumer,
    topic: &str,
    partitions: Option<&[u32]>,
    target: &Target,
) -> Result<BTreeMap<u32, LogBounds>, Error> {
    let starts = consumer.offsets(topic, partitions, Start::Earliest).await?.found;
    let ends = match target {
        Target::Start(Start::Earliest) => consumer.offsets(topic, partitions, Start::Latest).await?.found,
        // A group that was reset to the end of a replaced leader would read records again.
        _ => consumer.current_offsets(topic, partitions, Start::Latest).await?.found,
    };
    // After the ends, or a record that is written between the two lookups would be skipped.
    let at_time = match target {
        Target::Start(time @ Start::Time(_)) => consumer.current_offsets(topic, partitions, *time).await?.found,
        _ => BTreeMap::new(),
    };
    let bounds = |(partition, end): (u32, Option<u64>)| {
        let (start, end) = (starts.get(&partition).copied().flatten().unwrap_or_default(), end.unwrap_or_default());
        (partition, LogBounds::new(start, end, at_time.get(&partition).copied().flatten()))
    };
    Ok(ends.into_iter().map(bounds).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(topic: &str, partition: u32) -> (String, u32) {
        (topic.to_owned(), partition)
    }

    const LOG: LogBounds = LogBounds { start: 10, end: 100, at_time: Some(40) };

    fn new_offset(target: Target, current: Option<u64>) -> u64 {
        OffsetChange::new(&target, "t", 0, current, LOG).expect("the target is valid").new_offset
    }

    #[test]
    fn the_new_offset_is_the_target_limited_to_the_log() {
        assert_eq!(new_offset(Target::Start(Start::Earliest), None), 10);
        assert_eq!(new_offset(Target::Start(Start::Latest), None), 100);
        assert_eq!(new_offset(Target::Start(Start::Time(5)), None), 40);
        assert_eq!([5, 50, 500].map(|offset| new_offset(Target::Start(Start::Offset(offset)), None)), [10, 50, 100]);
        assert_eq!([-5, 30, -90].map(|by| new_offset(Target::Shift(by), Some(60))), [55, 90, 10]);
        assert_eq!(new_offset(Target::Offsets([(at("t", 0), 77)].into()), Some(60)), 77);
        let uncommitted = OffsetChange::new(&Target::Shift(1), "t", 0, None, LOG);
        assert!(matches!(uncommitted, Err(PlanError::NothingToShift { .. })));
    }

    #[test]
    fn a_record_that_is_written_after_the_lookup_of_the_end_is_the_target_of_a_time() {
        let target = Target::Start(Start::Time(5));
        for (at_time, expected) in [(None, 100), (Some(103), 103)] {
            let change = OffsetChange::new(&target, "t", 0, None, LogBounds::new(10, 100, at_time));
            assert_eq!(change.expect("the target is valid").new_offset, expected);
        }
    }

    #[test]
    fn without_a_selection_all_committed_partitions_are_reset() {
        let committed = BTreeMap::from([(at("a", 0), 5), (at("a", 2), 5), (at("b", 0), 5)]);
        let latest = Target::Start(Start::Latest);
        let all = BTreeMap::from([("a".to_owned(), Some(vec![0, 2])), ("b".to_owned(), Some(vec![0]))]);
        assert_eq!(select(&latest, &committed, &[]), all);
        let topics = [("a".to_owned(), Some(1)), ("c".to_owned(), Some(4)), ("c".to_owned(), None)];
        let chosen = BTreeMap::from([("a".to_owned(), Some(vec![1])), ("c".to_owned(), None)]);
        assert_eq!(select(&latest, &committed, &topics), chosen, "also where nothing was committed");
        let offsets = Target::Offsets(committed.clone());
        let named = select(&offsets, &BTreeMap::new(), &[("a".to_owned(), None)]);
        assert_eq!(named, BTreeMap::from([("a".to_owned(), Some(vec![0, 2]))]), "only those of the file");
    }
}
