//! Reads that go on over several small segments, so that a distant reader does not need a round trip for each.
//!
//! They never skip a batch: a segment is read only if the one before was returned to its end. A read that begins in a segment of
//! the usual size ends with it, and copies nothing.

use bytes::Bytes;
use protocol::batch::{self, Header};

use super::Log;
use super::read::LimitedRead;
use crate::error::LogError;
use crate::limits::{SEGMENT_HEADER_BYTES, SEGMENTS_PER_READ};

fn end_of(batches: &Bytes) -> Option<u64> {
    let last = batch::batches(batches).last()?.ok()?;
    Header::parse(&last).ok().map(|header| header.next_offset())
}

impl Log {
    /// Like [`Log::read_limited`], but goes on into the next segments if the first one is smaller than `max_bytes`.
    pub fn read_spanning(
        &self,
        from: u64,
        max_bytes: usize,
        upto: u64,
        first_max: usize,
    ) -> Result<LimitedRead, LogError> {
        let first = self.read_limited(from, max_bytes, upto, first_max)?;
        let mark = self.frozen.range(..=from).next_back().map(|(_, frozen)| &frozen.mark);
        let small = mark.filter(|mark| from < mark.next && mark.end < max_bytes as u64);
        let Some(next) = small.map(|mark| mark.next).filter(|next| end_of(&first.batches) == Some(*next)) else {
            return Ok(first);
        };
        let upto = upto.min(self.end);
        let reads = self.further_reads(next, max_bytes.saturating_sub(first.batches.len()), upto);
        self.expect_reads(&reads, upto)?;
        let mut parts = vec![first.batches];
        for (base, room) in reads {
            if parts.last().and_then(end_of) != Some(base) {
                break;
            }
            // The next read begins there, and reports the error.
            let Ok(batches) = self.read_prefetched(base, room, upto) else { break };
            parts.push(batches);
        }
        Ok(LimitedRead { batches: parts.concat().into(), withheld: 0 })
    }

    /// The base offsets of the segments from `base` on that fill `room`, each with the room that is left for it.
    fn further_reads(&self, mut base: u64, mut room: usize, upto: u64) -> Vec<(u64, usize)> {
        let mut reads = Vec::new();
        while base < upto && room > 0 && reads.len() + 1 < SEGMENTS_PER_READ {
            reads.push((base, room));
            let Some(frozen) = self.frozen.get(&base) else { break };
            room = room.saturating_sub(frozen.mark.end.saturating_sub(SEGMENT_HEADER_BYTES) as usize);
            base = frozen.mark.next;
        }
        reads
    }
}
