//! The segments of an open log: one is active and takes appends, the others are frozen.

use std::sync::Arc;

use protocol::batch::Header;

use crate::limits::{PAGE_BYTES, SEGMENT_HEADER_BYTES};
use crate::segment::{EndMark, Identity, SegmentFile, SegmentIndex};

/// A segment that takes no more appends.
#[derive(Debug)]
pub(super) struct Frozen {
    pub(super) identity: Identity,
    pub(super) mark: EndMark,
    /// The open file, until the segment is durably finalized.
    pub(super) pending: Option<(Arc<SegmentFile>, Arc<SegmentIndex>)>,
}

/// The segment to which batches are appended.
#[derive(Debug)]
pub(super) struct Active {
    pub(super) file: Arc<SegmentFile>,
    pub(super) index: Arc<SegmentIndex>,
    /// Length of the file, with reserved space.
    pub(super) allocated: u64,
    pub(super) old_bytes: OldBytes,
    /// Position in the segment up to which the index file covers the batches.
    pub(super) index_file_end: u64,
}

impl Active {
    /// A segment that has just been begun in `file`.
    pub(super) fn empty(file: SegmentFile, allocated: u64, old_bytes: OldBytes) -> Active {
        let index = Arc::new(SegmentIndex::new(&file.identity));
        Active { file: Arc::new(file), index, allocated, old_bytes, index_file_end: SEGMENT_HEADER_BYTES }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.index.end == SEGMENT_HEADER_BYTES
    }

    /// Turns this segment into a frozen one. The next flush finalizes it.
    pub(super) fn freeze(self) -> Frozen {
        let (identity, mark) = (self.file.identity, self.index.mark(true));
        Frozen { identity, mark, pending: Some((self.file, self.index)) }
    }
}

/// Where a reused file may still have bytes of an earlier segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct OldBytes {
    /// Stale bytes may extend up to this position.
    pub(super) end: u64,
    /// The range from the last batch up to this position has been zeroed, and has no stale bytes.
    pub(super) cleared: u64,
}

impl OldBytes {
    /// The state of a reused file of `len` bytes whose first two pages have just been overwritten.
    pub(super) fn in_file(len: u64) -> OldBytes {
        OldBytes { end: len, cleared: SEGMENT_HEADER_BYTES + PAGE_BYTES }
    }

    /// How many zeros to write after a batch that ends at `end`, so that recovery sees the end of the log there. The
    /// zeros extend to a page boundary, because otherwise the rest of the page would first have to be read from disk.
    pub(super) fn zeros_behind(&self, end: u64) -> usize {
        let header = end + Header::LEN as u64;
        if end >= self.end || header <= self.cleared {
            return 0;
        }
        (header.next_multiple_of(PAGE_BYTES).min(self.end) - end) as usize
    }
}
