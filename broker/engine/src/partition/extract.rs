//! What a backup reads from a leader: committed batches, and how the log relates to the backup's copy.
//!
//! Invariants: an answer is given only under the lease and with a known high watermark. Nothing records how far the compactions went
//! that have shaped a log, since they may have run in other replicas or clusters. So if any offset is missing among the batches that
//! are read, every committed record counts as a possible cause.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use bytes::Bytes;
use log::LogError;
use protocol::batch::{self, Header, Limits};
use protocol::error::ErrorCode;
use protocol::extract::{Extract, ExtractRequest, Position};

use super::Partition;
use super::io::PartitionIo;
use broker_replica::CommittedEnd;
use broker_replica::lease::Now;

/// How many bytes of batches the answers to some requests may still have together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExtractRoom {
    bytes: usize,
    /// The first batch of all may be larger than the room, or it could never be read.
    is_unused: bool,
}

impl ExtractRoom {
    pub fn new(bytes: usize) -> Self {
        Self { bytes, is_unused: true }
    }

    fn take(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
        self.is_unused &= bytes == 0;
    }
}

impl Partition {
    /// Answers a backup, if this replica leads, has a lease, and knows its high watermark.
    pub fn extract(
        &mut self,
        request: &ExtractRequest,
        room: &mut ExtractRoom,
        now: Now,
        out: &mut dyn PartitionIo,
    ) -> Result<Extract, ErrorCode> {
        let committed = self.replica.committed_end(now)?;
        let extract = self.extract_committed(request, *room, &committed).map_err(|e| self.read_failed(e, now, out))?;
        room.take(extract.batches.len());
        Ok(extract)
    }

    fn extract_committed(
        &mut self,
        request: &ExtractRequest,
        room: ExtractRoom,
        committed: &CommittedEnd,
    ) -> Result<Extract, LogError> {
        let CommittedEnd { leader_epoch, log_start, high_watermark, last_epoch, rewinds, .. } = *committed;
        let (from, upto) = (request.from, request.upto.min(high_watermark));
        let is_wanted = (log_start..upto).contains(&from) && request.max_bytes.min(room.bytes) > 0;
        let batches = if is_wanted { self.batches_in(request, upto, room)? } else { Bytes::new() };
        let end = Position { offset: high_watermark, epoch: last_epoch.map(|epoch| epoch.0) };
        let aborted = if request.with_aborted { self.aborted_in(from..request.upto)? } else { Vec::new() };
        let agrees = request.checks.iter().map(|position| self.has_position(*position, high_watermark));
        Ok(Extract {
            leader_epoch,
            rewinds,
            log_start,
            high_watermark,
            last_stable: self.replica.last_stable_offset(),
            log_bytes: self.log.size_bytes(),
            forgotten: self.log.forgotten(),
            salvaged_in: self.replica.basis().salvaged_in,
            deduplicated: self.log.deduplicated(),
            compacted: if lacks_offsets(&batches, from) { end } else { Position::default() },
            agrees: agrees.collect::<Result<_, _>>()?,
            batches,
            aborted: aborted.iter().map(|aborted| (aborted.producer, aborted.first)).collect(),
        })
    }

    /// Replicas differ in where their empty batches begin and end. Those are cut to the range, so that a copy can continue in any
    /// replica, and can end wherever one of them has had the end of a batch.
    fn batches_in(&self, request: &ExtractRequest, upto: u64, room: ExtractRoom) -> Result<Bytes, LogError> {
        let (from, first_max) = (request.from, if room.is_unused { usize::MAX } else { room.bytes });
        let mut read = self.log.read_limited(from, request.max_bytes.min(room.bytes), upto, first_max)?;
        let reaches_beyond = read.batches.is_empty() && read.withheld == 0;
        if reaches_beyond {
            read = self.log.read_limited(from, 1, u64::MAX, first_max)?;
        }
        let Ok(first) = Header::parse(&read.batches) else { return Ok(Bytes::new()) };
        let is_outside =
            first.base_offset >= upto || (first.record_count == 0 && (reaches_beyond || first.base_offset < from));
        if !is_outside {
            let is_committed = first.next_offset() <= self.replica.high_watermark();
            return Ok(if is_committed { read.batches } else { Bytes::new() });
        }
        let end = first.next_offset().min(upto);
        Ok(self.log.epochs().epoch_at(end - 1).map_or_else(Bytes::new, |epoch| batch::gap(from, end, epoch).into()))
    }

    fn has_position(&self, Position { offset, epoch }: Position, high_watermark: u64) -> Result<bool, LogError> {
        let (start, epochs) = (self.log.start_offset(), self.log.epochs());
        let ours = offset.checked_sub(1).and_then(|last| epochs.epoch_at(last));
        match (epoch, ours) {
            _ if offset > high_watermark => Ok(false),
            (None, _) | (_, None) => Ok(offset <= start),
            (Some(theirs), Some(ours)) if theirs == ours => Ok(true),
            // A log that was copied from the middle of a gap takes the gap for a part of the epoch that follows it.
            // At the log start, nothing is left that could tell such a gap from lost records.
            (Some(theirs), Some(ours))
                if theirs < ours && epochs.entries().first().is_some_and(|e| e.epoch == ours) =>
            {
                Ok(offset < start || (offset > start && self.is_empty_below(offset)?))
            }
            (Some(_), Some(_)) => Ok(false),
        }
    }

    /// Whether the log begins with an empty batch that reaches an offset.
    fn is_empty_below(&self, offset: u64) -> Result<bool, LogError> {
        let first = self.log.read(self.log.start_offset(), Header::LEN, u64::MAX, false)?;
        Ok(Header::parse(&first).is_ok_and(|first| first.record_count == 0 && first.next_offset() >= offset))
    }
}

/// Whether some offset between `from` and the end of these batches has no record.
fn lacks_offsets(batches: &Bytes, from: u64) -> bool {
    let mut next = from;
    batch::batches(batches).filter_map(Result::ok).any(|one| {
        let Ok(header) = Header::parse(&one) else { return false };
        let follows_gap = header.base_offset > std::mem::replace(&mut next, header.next_offset());
        follows_gap || (header.record_count <= header.last_offset_delta && !is_only_trimmed(&one, &header, from))
    })
}

/// Whether a batch lacks only its first records, all below `from`. A restored log can begin with one. At most one record is decoded.
fn is_only_trimmed(one: &Bytes, header: &Header, from: u64) -> bool {
    let first = header.next_offset() - u64::from(header.record_count);
    let limits = Limits { max_decompressed_bytes: log::limits::SEARCH_DECOMPRESSED_BYTES_MAX, ..Limits::default() };
    first <= from
        && batch::records(one, &limits)
            .is_ok_and(|mut records| matches!(records.next(), Some(Ok(record)) if record.offset == first))
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::{BatchBuilder, Compacted, Compression};

    #[test]
    fn records_that_a_backup_has_erased_do_not_pass_for_compacted_ones() {
        let mut builder = BatchBuilder::new(Compression::None);
        for time in 0..4 {
            builder.push(time, None, None, &[]).expect("a small record");
        }
        let whole = builder.build().expect("a small batch");
        for (kept, expected) in [([2, 3], [true, false]), ([0, 3], [true, true]), ([1, 2], [true, true])] {
            let left = batch::compact(&whole, &Limits::default(), None, |record| kept.contains(&record.offset));
            let Ok(Compacted::Part(left)) = left else { panic!("two records are left") };
            let left = Bytes::from(left);
            assert_eq!([1, 2].map(|from| lacks_offsets(&left, from)), expected, "{kept:?}");
        }
    }
}
