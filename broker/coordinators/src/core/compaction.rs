//! Decides when a coordinator's log is compacted, and tracks the progress.
//!
//! The live state is appended again as a snapshot, in parts, and then all records before the first part are deleted. A
//! concurrent change is either contained in its part or appended after it. So the log has no gaps, and followers
//! replicate it like any other.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use groups::Record;

use crate::batches;
use crate::core::LogSizes;
use crate::decider::Decider;
use crate::limits::{COMPACTED_SHARE, SNAPSHOT_PART_BYTES};

/// A snapshot that is being written.
#[derive(Debug)]
struct Snapshot {
    /// Where it begins. Only the coordinator appends to its log, so this is where the next batch goes.
    begins_at: u64,
    /// The last record that is in it.
    after: Option<Record>,
    /// Bytes of its records.
    bytes: usize,
    /// Bytes of all batches since it began.
    log_bytes: usize,
}

#[derive(Debug)]
pub(crate) struct Compaction {
    sizes: LogSizes,
    /// Bytes of the log, without those that are to be deleted.
    log_bytes: usize,
    /// The size of the live state when it was last measured, bytes.
    alive_bytes: usize,
    /// Offset after the last record.
    end: u64,
    snapshot: Option<Snapshot>,
    finished: Option<u64>,
}

impl Compaction {
    pub(crate) fn new(sizes: LogSizes, log_bytes: usize, alive_bytes: usize, end: u64) -> Self {
        Self { sizes, log_bytes, alive_bytes, end, snapshot: None, finished: None }
    }

    /// The records to append next, if the log needs compaction. All earlier ones must be committed, or be in the same
    /// batch.
    pub(crate) fn next_part(&mut self, decider: &impl Decider) -> Vec<Record> {
        let is_due = self.log_bytes >= self.sizes.compacted_min.max(self.alive_bytes.saturating_mul(COMPACTED_SHARE));
        if self.snapshot.is_none() && !is_due {
            return Vec::new();
        }
        let begins_at = self.end;
        let snapshot = self.snapshot.get_or_insert(Snapshot { begins_at, after: None, bytes: 0, log_bytes: 0 });
        let part = decider.snapshot(snapshot.after.as_ref(), self.sizes.snapshot_part);
        if let Some(last) = part.last() {
            snapshot.after = Some(last.clone());
            snapshot.bytes += part.iter().map(batches::size).sum::<usize>();
        } else {
            (self.log_bytes, self.alive_bytes) = (snapshot.log_bytes, snapshot.bytes);
            self.finished = Some(snapshot.begins_at);
            self.snapshot = None;
        }
        part
    }

    /// A batch is committed.
    pub(crate) fn appended(&mut self, end: u64, bytes: usize) {
        self.end = end;
        self.log_bytes += bytes;
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.log_bytes += bytes;
        }
    }

    /// The offset before which a complete snapshot has made all records superfluous. Returned once.
    pub(crate) fn take_finished(&mut self) -> Option<u64> {
        self.finished.take()
    }
}

/// The size of the live state as records, bytes.
pub(crate) fn alive_bytes(decider: &impl Decider) -> usize {
    let (mut bytes, mut after) = (0, None);
    loop {
        let part = decider.snapshot(after.as_ref(), SNAPSHOT_PART_BYTES);
        let Some(last) = part.last() else { return bytes };
        after = Some(last.clone());
        bytes += part.iter().map(batches::size).sum::<usize>();
    }
}
