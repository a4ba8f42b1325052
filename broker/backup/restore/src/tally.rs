//! The overseer's account of how far each partition has come.
//!
//! Invariant: a partition counts as filled only on a report from the leader that the image names, in its present epoch, and only if
//! its committed log ends exactly where the cut does, or shows that it was open before. An election can lose records, so every new
//! leader has to say it again.

use protocol::error::ApiError;
use protocol::ids::{BrokerId, Millis, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::archivist::v1::{PartitionRestored, SkippedRange};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::goal::{Extent, Goal};
use crate::limits::{RATE_WINDOW_MS, SKIPS_NAMED_MAX};

#[derive(Debug)]
struct Row {
    extent: Extent,
    committed: u64,
    /// The leader epoch in which it was found to be filled.
    filled_in: Option<u32>,
}

/// The partitions that are not filled.
#[derive(Debug, Default)]
pub(crate) struct Unfilled {
    pub(crate) leaders: BTreeSet<BrokerId>,
    /// The first one without a leader.
    pub(crate) leaderless: Option<TopicPartition>,
}

impl Unfilled {
    pub(crate) fn is_empty(&self) -> bool {
        self.leaders.is_empty() && self.leaderless.is_none()
    }
}

#[derive(Debug, Default)]
pub(crate) struct Tally {
    rows: BTreeMap<TopicPartition, Row>,
    /// How many offsets are left out, and the first ranges. They are from the same report as `filled_in`.
    skipped: BTreeMap<TopicPartition, (u64, Vec<SkippedRange>)>,
    pub(crate) bytes: u64,
    pub(crate) bytes_done: u64,
    /// Those whose committed log has reached its end.
    pub(crate) partitions_done: u64,
    /// The topics have been open, and a recovery of the controllers has forgotten that.
    pub(crate) were_open: bool,
    samples: VecDeque<(Millis, u64)>,
}

/// A partition as operators know it.
pub(crate) fn named(image: &MetadataImage, at: TopicPartition) -> String {
    image.topics.get(at.topic).map_or_else(|| at.to_string(), |topic| format!("{}/{}", topic.name, at.partition))
}

impl Tally {
    pub(crate) fn new(image: &MetadataImage, goal: &Goal) -> Result<Self, ApiError> {
        let mut tally = Self::default();
        for (here, source) in &image.backup.restoring {
            let count = image.topics.get(*here).map_or(0, |topic| topic.partitions.len());
            for partition in (0..).take(count) {
                let extent = goal.extent(TopicPartition { topic: *source, partition })?;
                tally.bytes = tally.bytes.saturating_add(extent.bytes);
                tally.bytes_done = tally.bytes_done.saturating_add(extent.bytes_below(extent.start));
                tally.partitions_done += u64::from(extent.records() == 0);
                let row = Row { extent, committed: extent.start, filled_in: None };
                tally.rows.insert(TopicPartition { topic: *here, partition }, row);
            }
        }
        Ok(tally)
    }

    pub(crate) fn partitions(&self) -> usize {
        self.rows.len()
    }

    /// Takes a leader's report. Returns the partition, if it is one of the restore.
    pub(crate) fn note(&mut self, image: &MetadataImage, report: &PartitionRestored) -> Option<TopicPartition> {
        let end = report.end.as_ref()?;
        let at = TopicPartition { topic: topic_id(&report.topic_id).ok()?, partition: end.partition };
        let row = self.rows.get_mut(&at)?;
        let (extent, before) = (row.extent, std::mem::replace(&mut row.committed, end.high_watermark));
        let others = self.bytes_done.saturating_sub(extent.bytes_below(before));
        self.bytes_done = others.saturating_add(extent.bytes_below(row.committed));
        self.partitions_done += u64::from(row.committed >= extent.end);
        self.partitions_done -= u64::from(before >= extent.end);
        let has_all = end.is_settled && end.high_watermark == extent.end && end.log_start >= extent.start;
        let ends_foreign = end.last_epoch.is_some_and(|epoch| epoch < image.links.foreign_log(at).restored_below.0);
        let is_own_tail = end.high_watermark == extent.end || !ends_foreign || end.log_start == end.high_watermark;
        let was_open = extent.is_outgrown(end.log_start, end.high_watermark) && is_own_tail;
        self.were_open |= was_open;
        row.filled_in = (report.is_filled && (has_all || was_open)).then_some(end.leader_epoch);
        if report.skipped_records > 0 {
            self.skipped.insert(at, (report.skipped_records, report.skipped.clone()));
        } else if !was_open {
            self.skipped.remove(&at);
        }
        Some(at)
    }

    /// Looks at every partition.
    pub(crate) fn unfilled(&self, image: &MetadataImage) -> Unfilled {
        let mut unfilled = Unfilled::default();
        for (at, row) in &self.rows {
            let led = image.topics.partition(*at).and_then(|known| Some((known.leader?, known.leader_epoch)));
            match led {
                Some((_, epoch)) if row.filled_in == Some(epoch.0) => {}
                Some((leader, _)) => _ = unfilled.leaders.insert(leader),
                None => _ = unfilled.leaderless.get_or_insert(*at),
            }
        }
        unfilled
    }

    pub(crate) fn skipped_records(&self) -> u64 {
        self.skipped.values().fold(0, |sum, (count, _)| sum.saturating_add(*count))
    }

    pub(crate) fn skipped(&self, image: &MetadataImage) -> Vec<String> {
        let ranges = self.skipped.iter().flat_map(|(at, (_, ranges))| ranges.iter().map(move |range| (*at, range)));
        let text = |(at, range): (TopicPartition, &SkippedRange)| {
            format!("{}: offsets {} to {}", named(image, at), range.base, range.end.saturating_sub(1))
        };
        ranges.take(SKIPS_NAMED_MAX).map(text).collect()
    }

    pub(crate) fn is_sampling(&self) -> bool {
        !self.samples.is_empty()
    }

    /// Remembers how far the restore has come, for its speed.
    pub(crate) fn sample(&mut self, now: Millis) {
        while self.samples.get(1).is_some_and(|(at, _)| at + RATE_WINDOW_MS <= now) {
            self.samples.pop_front();
        }
        self.samples.push_back((now, self.bytes_done));
    }

    pub(crate) fn bytes_per_second(&self, now: Millis) -> u64 {
        let Some((since, before)) = self.samples.front() else { return 0 };
        let bytes = self.bytes_done.saturating_sub(*before).saturating_mul(1_000);
        bytes.checked_div(now.saturating_sub(*since)).unwrap_or(0)
    }
}
