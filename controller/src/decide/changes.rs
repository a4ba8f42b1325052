//! The budget for the background work of one batch, and helpers that scan partitions and turn their changes into facts.

use super::command::Now;
use super::limits::{WORK_PARTITIONS_MAX, WORK_SCAN_MAX};
use super::progress::ScanPosition;
use super::sessions::Sessions;
use protocol::ids::{BrokerId, TopicId, TopicPartition};
use protocol::metadata::draft::Draft;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{Fact, PartitionChange, PartitionsChanged};
use std::collections::BTreeMap;

/// Upper estimate of the encoded size of a small fact, and of the overhead of a fact that wraps partition changes.
const FACT_BYTES: usize = 512;
/// Upper estimate of the encoded size of a partition change without its lists.
const CHANGE_BYTES: usize = 64;

/// What background work may still add to a batch.
#[derive(Debug, Clone, Copy)]
pub(super) struct Budget {
    bytes: usize,
    changes: usize,
    scans: usize,
}

impl Budget {
    pub(super) fn new(bytes: usize) -> Self {
        Self { bytes, changes: WORK_PARTITIONS_MAX, scans: WORK_SCAN_MAX }
    }

    pub(super) fn is_spent(&self) -> bool {
        self.bytes < FACT_BYTES || self.changes == 0 || self.scans == 0
    }

    pub(super) fn count_scan(&mut self) {
        self.scans = self.scans.saturating_sub(1);
    }

    pub(super) fn count_change(&mut self, change: &PartitionChange) {
        let list = |list: &Option<Vec<BrokerId>>| list.as_ref().map_or(1, |l| 2 + 5 * l.len());
        let lists = [&change.isr, &change.elr, &change.replicas, &change.adding, &change.removing];
        let bytes = CHANGE_BYTES + lists.into_iter().chain([&change.promoted]).map(list).sum::<usize>();
        self.bytes = self.bytes.saturating_sub(bytes);
        self.changes = self.changes.saturating_sub(1);
    }

    pub(super) fn count_fact(&mut self) {
        self.bytes = self.bytes.saturating_sub(FACT_BYTES);
        self.changes = self.changes.saturating_sub(1);
    }
}

/// The state that background work reads and changes during one batch.
pub(super) struct Work<'a> {
    pub(super) draft: &'a mut Draft<MetadataImage>,
    pub(super) sessions: &'a mut Sessions,
    pub(super) now: Now,
    pub(super) budget: Budget,
}

impl Work<'_> {
    /// Writes a small fact.
    pub(super) fn push(&mut self, fact: Fact) {
        self.draft.push(fact);
        self.budget.count_fact();
    }

    /// Changes a partition.
    pub(super) fn change(&mut self, at: TopicPartition, change: PartitionChange) {
        self.budget.count_change(&change);
        push_changes(self.draft, vec![(at, change)]);
    }
}

/// Partition changes, at most one for each partition.
pub(super) type Changes = Vec<(TopicPartition, PartitionChange)>;

/// Calls `change` for each partition that follows `after`, until the budget is spent. Returns the changes and how far
/// the scan got. `partitions` lists, in order, the partitions that follow a given one.
pub(super) fn scan<I: Iterator<Item = TopicPartition>>(
    budget: &mut Budget,
    after: Option<TopicPartition>,
    partitions: impl Fn(Option<TopicPartition>) -> I,
    change: impl Fn(TopicPartition) -> Option<PartitionChange>,
) -> (Changes, ScanPosition) {
    let (mut changes, mut last) = (Vec::new(), after);
    for at in partitions(after) {
        if budget.is_spent() {
            break;
        }
        last = Some(at);
        budget.count_scan();
        if let Some(change) = change(at) {
            budget.count_change(&change);
            changes.push((at, change));
        }
    }
    let done = partitions(last).next().is_none();
    (changes, ScanPosition { last, done })
}

/// Groups the changes by topic, and pushes one fact for each topic.
pub(super) fn push_changes(draft: &mut Draft<MetadataImage>, changes: Changes) {
    let mut by_topic: BTreeMap<TopicId, Vec<PartitionChange>> = BTreeMap::new();
    for (at, change) in changes {
        by_topic.entry(at.topic).or_default().push(change);
    }
    for (topic, changes) in by_topic {
        draft.push(Fact::PartitionsChanged(PartitionsChanged { topic, changes }));
    }
}
