//! Digests of batches, by which a leader finds out whether its log has the very records that were uploaded.
//!
//! A digest is a sum, so it does not depend on how the batches were divided among reads.

use bytes::Bytes;
use protocol::batch::{self, Sample};
use protocol::extract::Extract;
use protocol::metadata::batch::chain;
use protocol::rpc::pb::archive::v1::Digest;

pub(crate) fn empty(offset: u64) -> Digest {
    Digest { base: offset, end: offset, ..Digest::default() }
}

/// With the batches that follow.
pub(crate) fn extended(mut digest: Digest, batches: &Bytes) -> Digest {
    for Sample { header, fingerprint } in batch::batches(batches).filter_map(|one| Sample::of(&one.ok()?)) {
        digest.is_altered |= fingerprint.is_none() || header.base_offset > digest.end;
        digest.end = header.next_offset();
        // Replicas differ in their empty batches.
        if header.record_count > 0 {
            let hash = chain(fingerprint.unwrap_or(header.crc).into(), &header.base_offset.to_le_bytes());
            digest.sum = digest.sum.wrapping_add((hash ^ (hash >> 32)) as u32);
        }
    }
    digest
}

pub(crate) fn joined(first: Digest, next: Digest) -> Digest {
    Digest {
        base: first.base,
        end: next.end,
        sum: first.sum.wrapping_add(next.sum),
        is_altered: first.is_altered || next.is_altered,
        is_unknown: first.is_unknown || first.end != next.base,
    }
}

pub(crate) fn unknown(base: u64, end: u64) -> Digest {
    Digest { base, end, is_unknown: true, ..Digest::default() }
}

/// The unanchored batches of a copy, and what has been read of the same offsets in the log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Comparison {
    pub(crate) copy: Digest,
    pub(crate) log: Digest,
}

impl Comparison {
    pub(crate) fn is_done(&self) -> bool {
        self.copy.is_unknown || self.log.end >= self.copy.end
    }

    /// Takes the answer to a read from where it stands. If that had room, a log that gives nothing lacks the offset.
    pub(crate) fn take(&mut self, log: &Extract, had_room: bool) {
        self.log = if self.copy.end <= log.log_start {
            // No further cut has these records.
            self.copy
        } else if self.log.end < log.log_start || (had_room && log.batches.is_empty()) {
            unknown(self.copy.base, self.copy.end)
        } else {
            extended(self.log, &log.batches)
        };
    }

    pub(crate) fn differs(&self) -> bool {
        self.log.is_unknown || self.copy.is_unknown || self.log.sum != self.copy.sum
    }

    /// Whether a difference proves nothing, as after retention or compaction.
    pub(crate) fn is_inconclusive(&self) -> bool {
        [self.log, self.copy].iter().any(|digest| digest.is_altered || digest.is_unknown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use archive::testing::batch as records;

    #[test]
    fn empty_batches_make_no_difference_and_removed_records_make_one_that_proves_nothing() {
        let of = |batches: &[Vec<u8>]| extended(empty(0), &batches.concat().into());
        let (whole, log) = (of(&[records(0, 2, 0), records(2, 1, 0)]), of(&[records(2, 1, 0)]));
        assert!(!whole.is_altered);
        assert!(!Comparison { copy: of(&[batch::gap(0, 2, 0), records(2, 1, 0)]), log }.differs());
        let compacted = Comparison { copy: whole, log };
        assert!(compacted.differs() && compacted.is_inconclusive());
    }
}
