//! What the logs of a process looked like just before and after retention ran. The laws see them only at the end of the turn.
//!
//! It takes the bytes of the files and never reads through a log. That would load indexes, and so change which call of the
//! product a planned fault strikes.

use super::Process;
use crate::disks::FIRST_BATCH_AT;
use crate::laws::Laws;
use crate::plan::DURATION_MAX_MS;
use broker_engine::partition::Partition;
use broker_replica::RoleName;
use bytes::Bytes;
use log::inspect::SegmentHeader;
use log::retention::SegmentMeta;
use log::storage::memory::MemStorage;
use protocol::batch::{self, Header, Limits, Origin};
use protocol::ids::TopicPartition;
use std::collections::BTreeMap;
use std::ops::Range;

#[derive(Debug)]
pub(crate) struct Retention {
    disk: MemStorage,
    /// The start, the end and the size of each log just after retention last trimmed it.
    pub(crate) trimmed: BTreeMap<TopicPartition, (u64, u64, u64)>,
    holes: BTreeMap<TopicPartition, Vec<Range<u64>>>,
}

impl Retention {
    pub(super) fn new(disk: &MemStorage) -> Self {
        Self { disk: disk.clone(), trimmed: BTreeMap::new(), holes: BTreeMap::new() }
    }

    /// The offsets at which a leader's compacted log had no records just before the last housekeeping. The rest of a segment
    /// from its first damage on counts too, because nobody can tell what compaction had left of it.
    pub(crate) fn holes(&self, at: TopicPartition) -> &[Range<u64>] {
        self.holes.get(&at).map(Vec::as_slice).unwrap_or_default()
    }
}

impl Process {
    /// Notes what compaction has removed from the logs in which records can expire now.
    pub(super) fn note_holes(&mut self, laws: &Laws) {
        let may_expire = self.core.partitions().filter(|it| laws.is_compacted(it.at()) && self.may_expire(it));
        let holes = may_expire.map(|it| (it.at(), self.holes_in(it))).collect();
        self.retention.holes = holes;
    }

    fn may_expire(&self, partition: &Partition) -> bool {
        let (at, image) = (partition.at(), self.image());
        // Housekeeping hands out postponed roles before retention runs.
        let leads = matches!(partition.replica().role(), RoleName::Leader(_))
            || image.topics.partition(at).is_some_and(|it| it.leader == Some(self.setup.id));
        leads && image.topic_config(at.topic).retention_ms.is_some_and(|ms| ms <= DURATION_MAX_MS)
    }

    /// Retention deletes only finalized segments.
    fn holes_in(&self, partition: &Partition) -> Vec<Range<u64>> {
        let mut holes = Vec::new();
        for segment in partition.log().segments().iter().filter(|segment| segment.finalized) {
            let stored = self.stored_in(partition.at(), segment).unwrap_or_default();
            holes.extend(holes_between(segment.base..segment.next, &sound_headers(&stored)));
        }
        holes
    }

    /// The batches of a segment, or None if damage has hit the file as a whole.
    fn stored_in(&self, at: TopicPartition, segment: &SegmentMeta) -> Option<Bytes> {
        let file = self.retention.disk.contents(&self.dir_of(at).join(format!("{:020}.log", segment.base))).ok()?;
        let (first, len) = (usize::try_from(FIRST_BATCH_AT).ok()?, usize::try_from(segment.bytes).ok()?);
        let mut stored = file.get(first..first + len)?.to_vec();
        SegmentHeader::parse(&file)?.remove_salt(&mut stored);
        Some(Bytes::from(stored))
    }
}

/// The headers of the batches before the first damaged one.
fn sound_headers(stored: &Bytes) -> Vec<Header> {
    let check = |bytes: Bytes| batch::check(&bytes, &Limits::default(), Origin::Cluster).ok();
    batch::batches(stored).map_while(Result::ok).map_while(check).map(|info| info.header).collect()
}

fn holes_between(offsets: Range<u64>, headers: &[Header]) -> Vec<Range<u64>> {
    let (mut holes, mut next) = (Vec::new(), offsets.start);
    for header in headers.iter().filter(|header| header.record_count > 0) {
        // No checksum covers the base offset.
        if !(next..offsets.end).contains(&header.base_offset) {
            break;
        }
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

    fn with_records(base: u64, record_count: u32) -> Header {
        Header { record_count, ..Header::parse(&batch::gap(base, base + 2, 7)).expect("a gap is a batch") }
    }

    #[test]
    fn missing_and_empty_batches_are_holes() {
        assert_eq!(holes_between(0..9, &[with_records(2, 0), with_records(4, 1)]), [0..4, 6..9]);
    }

    #[test]
    fn no_batch_counts_from_the_first_damage_on() {
        let mut stored = [0, 2, 4].map(|base| batch::gap(base, base + 2, 7)).concat();
        stored[2 * Header::LEN - 1] ^= 1;
        assert_eq!(sound_headers(&Bytes::from(stored)).len(), 1);
        assert_eq!(holes_between(0..9, &[2, 68, 6].map(|base| with_records(base, 1))), [0..2, 4..9]);
    }
}
