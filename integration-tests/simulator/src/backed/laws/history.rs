//! Every batch that any replica has ever had of one partition, by leader epoch. A position names one history: the batches of its epoch
//! before it, and the history in which that epoch began.
//!
//! Nothing is ever forgotten here, so a history also has what retention, compaction and unclean elections have removed.

use crate::laws::from_files;
use crate::laws::is_commit;
use crate::linked::read;
use crate::node::Node;
use crate::process::value_of;
use broker_engine::partition::Partition;
use bytes::Bytes;
use protocol::batch::{Header, Limits, records};
use protocol::extract::Position;
use std::collections::BTreeMap;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) offset: u64,
    /// What its producer knows it by.
    pub(super) value: u64,
    pub(super) key: Option<Bytes>,
    pub(super) is_tombstone: bool,
}

#[derive(Debug)]
pub(super) struct Batch {
    pub(super) header: Header,
    pub(super) bytes: Bytes,
    /// A marker has none.
    pub(super) records: Vec<Record>,
    /// For a marker: whether it commits.
    pub(super) commits: Option<bool>,
}

impl Batch {
    pub(super) fn new(header: Header, bytes: Bytes) -> Self {
        if header.attributes.is_control() {
            return Self { header, commits: is_commit(&bytes), bytes, records: Vec::new() };
        }
        let stored = records(&bytes, &Limits::default()).into_iter().flatten().filter_map(Result::ok);
        let records = stored.map(|stored| Record {
            offset: stored.offset,
            value: value_of(&stored.record).unwrap_or(u64::MAX),
            is_tombstone: stored.record.value.is_none(),
            key: stored.record.key,
        });
        Self { header, records: records.collect(), bytes, commits: None }
    }
}

#[derive(Debug)]
struct Epoch {
    /// Where its first batch was appended.
    began: Position,
    end: u64,
    /// How much of it has been below a high watermark.
    committed_to: u64,
    batches: Vec<Batch>,
}

#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) is_compacted: bool,
    /// The highest log start of any replica, and of any under `retention.ms=1`.
    pub(super) deleted_to: u64,
    pub(super) deleted_by_mistake_to: u64,
    epochs: BTreeMap<u32, Epoch>,
}

impl History {
    pub(super) fn new(is_compacted: bool) -> Self {
        Self { is_compacted, ..Self::default() }
    }

    /// Reads what no other replica has shown yet.
    pub(super) fn look(&mut self, node: &Node, partition: &Partition, high_watermark: u64) -> Result<(), String> {
        let (at, log) = (partition.at(), partition.log());
        if log.is_poisoned() {
            return Ok(());
        }
        let (entries, mut before) = (log.epochs().entries(), None);
        let ends = entries.iter().skip(1).map(|next| next.start).chain([log.end_offset()]);
        for (entry, end) in entries.iter().zip(ends) {
            let began = Position { offset: entry.start, epoch: before.replace(entry.epoch) };
            let epoch = self.epochs.entry(entry.epoch).or_insert(Epoch {
                began,
                end: entry.start,
                committed_to: 0,
                batches: Vec::new(),
            });
            // The log that showed this epoch first may have deleted all records before it, while a mirror still has them.
            if epoch.began.epoch.is_none() && epoch.began.offset == began.offset {
                epoch.began = began;
            }
            epoch.committed_to = epoch.committed_to.max(end.min(high_watermark));
            if epoch.end < end {
                let from = epoch.end.max(log.start_offset());
                let found = match read(log, from, end) {
                    Err(_) if node.damaged.contains(&at) => from_files(node, at, log, from, entry.epoch),
                    found => Some(found?),
                };
                // Another replica has to show what damage hides here.
                let Some(found) = found else { continue };
                let found = found.into_iter().filter(|(header, _)| header.base_offset < end);
                epoch.batches.extend(found.map(|(header, bytes)| Batch::new(header, Bytes::copy_from_slice(&bytes))));
                epoch.end = end;
            }
        }
        Ok(())
    }

    /// Each epoch of the history that leads to a position, last first, with its number and where it ends there.
    fn back_from(&self, end: Position) -> impl Iterator<Item = (u32, &Epoch, u64)> {
        let of = move |position: Position| Some((position.epoch?, self.epochs.get(&position.epoch?)?, position.offset));
        std::iter::successors(of(end), move |(_, epoch, _)| of(epoch.began))
    }

    /// Whether some log has been committed up to this position.
    pub(super) fn has_committed(&self, position: Position) -> bool {
        self.back_from(position)
            .next()
            .is_some_and(|(_, epoch, end)| epoch.began.offset < end && end <= epoch.committed_to)
    }

    pub(super) fn leads(&self, earlier: Position, to: Position) -> bool {
        self.back_from(to).any(|(number, _, end)| Some(number) == earlier.epoch && earlier.offset <= end)
    }

    /// The batches that lead to a position, in order.
    pub(super) fn before(&self, end: Position) -> Vec<&Batch> {
        let epochs: Vec<_> = self.back_from(end).collect();
        let parts = epochs.into_iter().rev().map(|(_, epoch, end)| {
            &epoch.batches[..epoch.batches.partition_point(|batch| batch.header.next_offset() <= end)]
        });
        parts.flatten().collect()
    }

    /// The same for a log with this start. A replica that has begun after the deleted batches does not know their epochs.
    pub(super) fn before_with_deleted(&self, (start, end): (u64, Position)) -> Vec<&Batch> {
        let first = self.back_from(end).last();
        let (next, offset) = first.map_or((u32::MAX, end.offset), |(number, epoch, _)| (number, epoch.began.offset));
        let mut earlier = self.epochs.range(..next).map(|(number, _)| Position { offset, epoch: Some(*number) });
        let deleted = earlier.rfind(|position| offset <= start && self.has_committed(*position));
        [deleted.map(|end| self.before_with_deleted((start, end))).unwrap_or_default(), self.before(end)].concat()
    }

    /// Whether a log with this start and end lacks a value, or the marker that committed it, which was written before an epoch.
    pub(super) fn has_lost(&self, span: (u64, Position), value: u64, epoch: Option<u32>) -> bool {
        let kept = self.before_with_deleted(span);
        let has_value = |batch: &Batch| batch.records.iter().any(|record| record.value == value);
        let mut older = self.batches().filter(|batch| batch.header.leader_epoch < epoch);
        let Some(part) = kept.iter().find(|batch| has_value(batch)) else { return older.any(has_value) };
        // The marker may be in a history that lacks the part, so offsets alone do not say which came first.
        let order = |batch: &Batch| (batch.header.leader_epoch, batch.header.base_offset);
        let ends_it = |batch: &Batch| {
            batch.commits.is_some() && batch.header.producer_id == part.header.producer_id && order(batch) > order(part)
        };
        older.filter(|batch| batch.commits == Some(true) && ends_it(batch)).any(|marker| {
            let place = Position { offset: marker.header.base_offset, epoch: marker.header.leader_epoch };
            !kept.iter().any(|batch| batch.header == marker.header) && !self.before(place).into_iter().any(ends_it)
        })
    }

    /// All batches of all histories.
    pub(super) fn batches(&self) -> impl Iterator<Item = &Batch> {
        self.epochs.values().flat_map(|epoch| &epoch.batches)
    }
}

/// The records that a `read_committed` reader gets of these batches.
pub(super) fn committed<'a>(batches: impl IntoIterator<Item = &'a Batch>) -> Vec<&'a Record> {
    let (mut open, mut found) = (BTreeMap::<i64, Vec<&Record>>::new(), Vec::new());
    for Batch { header, records, commits, .. } in batches {
        let visible = match commits {
            Some(commits) => open.remove(&header.producer_id).filter(|_| *commits).unwrap_or_default(),
            None if header.attributes.is_transactional() => {
                open.entry(header.producer_id).or_default().extend(records);
                continue;
            }
            None => records.iter().collect(),
        };
        found.extend(visible);
    }
    found
}

#[cfg(test)]
impl History {
    /// Without batches. The epochs are numbered from 0, and begin at these positions.
    pub(super) fn with_epochs(starts: &[Position]) -> Self {
        let epoch = |began: &Position| Epoch { began: *began, end: began.offset, committed_to: 0, batches: Vec::new() };
        Self { epochs: (0..).zip(starts.iter().map(epoch)).collect(), ..Self::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_election_loses_a_part_only_with_its_record_or_its_commit_marker() {
        let batch = |offset: u64, commits: Option<bool>| {
            let bytes = Bytes::copy_from_slice(&protocol::batch::gap(offset, offset + 1, 0));
            let record = commits.is_none().then_some(Record { offset, value: offset, key: None, is_tombstone: false });
            Batch { header: Header::parse(&bytes).unwrap(), bytes, records: record.into_iter().collect(), commits }
        };
        let mut history = History::with_epochs(&[Position::default()]);
        let batches = (0..).zip([None, Some(false), None, Some(true), None]).map(|(at, commits)| batch(at, commits));
        history.epochs.get_mut(&0).unwrap().batches.extend(batches);
        let lost = |offset: u64, epoch: u32| {
            [0, 2, 4].map(|value| history.has_lost((0, Position { offset, epoch: Some(0) }), value, Some(epoch)))
        };
        assert_eq!(lost(5, 1), [false; 3]);
        assert_eq!(lost(3, 1), [false, true, true]);
        assert_eq!(lost(3, 0), [false; 3]);
    }
}
