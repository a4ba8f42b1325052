//! What the logs of a process looked like just before and after retention ran. The laws see them only at the end of the turn.

use crate::linked::read;
use log::Log;
use log::storage::memory::MemStorage;
use protocol::batch::Header;
use protocol::ids::TopicPartition;
use std::collections::BTreeMap;
use std::ops::Range;

#[derive(Debug)]
pub(crate) struct Retention {
    disk: MemStorage,
    /// The start, the end and the size of each log just after retention last trimmed it.
    pub(crate) trimmed: BTreeMap<TopicPartition, (u64, u64, u64)>,
    /// The offsets at which compaction had left no records in each leader's log when retention last ran.
    pub(crate) holes: BTreeMap<TopicPartition, Vec<Range<u64>>>,
}

impl Retention {
    pub(super) fn new(disk: &MemStorage) -> Self {
        Self { disk: disk.clone(), trimmed: BTreeMap::new(), holes: BTreeMap::new() }
    }

    /// Retention is about to look at these compacted logs. No planned fault strikes the reads.
    pub(super) fn begins<'a>(&mut self, logs: impl Iterator<Item = (TopicPartition, &'a Log)>) {
        self.holes = self.disk.unhooked(|| logs.map(|(at, log)| (at, holes_in(log))).collect());
    }
}

/// A segment that cannot be read counts as full.
fn holes_in(log: &Log) -> Vec<Range<u64>> {
    let mut holes = Vec::new();
    for segment in log.segments() {
        if let Ok(batches) = read(log, segment.base.max(log.start_offset()), segment.next) {
            holes.extend(holes_between(segment.base..segment.next, batches.iter().map(|(header, _)| header)));
        }
    }
    holes
}

fn holes_between<'a>(offsets: Range<u64>, batches: impl Iterator<Item = &'a Header>) -> Vec<Range<u64>> {
    let (mut holes, mut next) = (Vec::new(), offsets.start);
    for header in batches.filter(|header| header.record_count > 0) {
        holes.push(next..header.base_offset);
        next = header.next_offset();
    }
    holes.push(next..offsets.end);
    holes.retain(|hole| !hole.is_empty());
    holes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_and_empty_batches_are_holes() {
        let empty = |base| Header::parse(&protocol::batch::gap(base, base + 2, 7)).expect("a gap is a batch");
        let batches = [empty(2), Header { record_count: 1, ..empty(4) }];
        assert_eq!(holes_between(0..9, batches.iter()), [0..4, 6..9]);
    }
}
