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
use protocol::batch::{self, Header};
use protocol::ids::TopicPartition;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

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

    /// The offsets at which a leader's compacted log had no records just before the last housekeeping. Damage makes no hole.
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
        let (dir, mut holes) = (self.dir_of(partition.at()), Vec::new());
        for segment in partition.log().segments().iter().filter(|segment| segment.finalized) {
            if let Some(headers) = headers_in(&self.retention.disk, &dir, segment) {
                holes.extend(holes_between(segment.base..segment.next, &headers));
            }
        }
        holes
    }
}

/// The headers of a segment as they were written, whatever has damaged them since. None if the file does not have all of them, in which
/// case no batch is excused.
fn headers_in(disk: &MemStorage, dir: &Path, segment: &SegmentMeta) -> Option<Vec<Header>> {
    let file = disk.undamaged_contents(&dir.join(format!("{:020}.log", segment.base))).ok()?;
    let (first, len) = (usize::try_from(FIRST_BATCH_AT).ok()?, usize::try_from(segment.bytes).ok()?);
    let mut stored = file.get(first..first + len)?.to_vec();
    SegmentHeader::parse(&file)?.remove_salt(&mut stored);
    batch::batches(&Bytes::from(stored)).map(|batch| Header::parse(&batch.ok()?).ok()).collect()
}

fn holes_between(offsets: Range<u64>, headers: &[Header]) -> Vec<Range<u64>> {
    let (mut holes, mut next) = (Vec::new(), offsets.start);
    for header in headers.iter().filter(|header| header.record_count > 0) {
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
    use log::{Log, LogConfig};
    use std::sync::Arc;

    fn with_records(base: u64, record_count: u32) -> Header {
        Header { record_count, ..Header::parse(&batch::gap(base, base + 2, 7)).expect("a gap is a batch") }
    }

    #[test]
    fn missing_and_empty_batches_are_holes() {
        assert_eq!(holes_between(0..9, &[with_records(2, 0), with_records(4, 1)]), [0..4, 6..9]);
    }

    #[test]
    fn damage_hides_no_batch() {
        let (disk, dir) = (MemStorage::new(), Path::new("/log"));
        let (mut log, _) = Log::open(Arc::new(disk.clone()), dir, LogConfig::default()).expect("an empty disk");
        for upto in [2, 4, 6] {
            log.append_gap(upto, 7).expect("there is room");
        }
        log.roll().expect("there is room");
        log.sync().expect("a sound disk");
        disk.damage(&dir.join(format!("{:020}.log", 0)), vec![0; 100]).expect("it exists");
        let headers = headers_in(&disk, dir, &log.segments()[0]).expect("the disk knows what was written");
        assert!(headers.iter().map(|header| header.base_offset).eq([0, 2, 4]));
    }
}
