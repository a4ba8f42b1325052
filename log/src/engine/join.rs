//! Puts the batches between two points of a segment together from copies that are all damaged or incomplete.
//!
//! A right checksum only makes a batch a candidate: it covers neither the offset nor the epoch, and the batch may be from another
//! history. The chain hash at the end decides, so a search can fail, but never finds other batches than those that were written.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use std::ops::Range;

use protocol::batch::limits::MAX_BATCH_BYTES_CEILING;
use protocol::batch::{self, Header, Limits, Origin};

use crate::limits::{JOIN_STEPS_MAX, SCAN_CHUNK_BYTES};
use crate::segment::{ChainPoint, Salt, chain_next};

/// A batch with a right checksum.
#[derive(Debug, Clone)]
pub(super) struct Candidate {
    /// Among the bytes in which it was found.
    at: u64,
    header: Header,
    /// Without a salt.
    pub(super) bytes: Vec<u8>,
}

/// The batches in `stored` whose last offset is among `offsets`. Behind damage, each byte is tried as the beginning of one, for up
/// to a megabyte. That misses none: all batches of a stretch begin within its first index interval.
pub(super) fn candidates(stored: &[u8], salt: Salt, offsets: &Range<u64>) -> Vec<Candidate> {
    let limits = Limits { max_batch_bytes: MAX_BATCH_BYTES_CEILING, ..Limits::default() };
    let candidate_at = |at: usize| {
        let mut head: [u8; Header::LEN] = *stored.get(at..)?.first_chunk()?;
        salt.remove_from(&mut head);
        let header = Header::parse(&head).ok().filter(|header| offsets.contains(&header.last_offset()))?;
        let parts = [&head[..], stored.get(at + Header::LEN..at + header.total_len())?];
        batch::check_parts(parts, &limits, Origin::Cluster).ok()?;
        Some(Candidate { at: at as u64, header, bytes: parts.concat() })
    };
    let (mut at, mut misses, mut found) = (0, 0, Vec::new());
    while at < stored.len() && misses < SCAN_CHUNK_BYTES {
        let candidate = candidate_at(at);
        misses = if candidate.is_some() { 0 } else { misses + 1 };
        at += candidate.as_ref().map_or(1, |it| it.bytes.len());
        found.extend(candidate);
    }
    found
}

/// The place that has to be filled.
#[derive(Debug, Clone, Copy)]
pub(super) struct Gap {
    pub(super) from: ChainPoint,
    pub(super) to: ChainPoint,
    pub(super) salt: Salt,
    /// Then a batch may begin after the end of the one before.
    pub(super) is_compacted: bool,
}

/// A point of a search, and the batches that may come next.
struct Fork<'a> {
    point: ChainPoint,
    choices: &'a [Candidate],
    tried: usize,
    /// The position that none of them may pass.
    limit: u64,
}

impl Gap {
    /// Its batches, without a salt. `remains` is what the file has there now, and each of the `copies` has batches from elsewhere.
    pub(super) fn join(&self, remains: &[u8], copies: &[Vec<u8>]) -> Option<Vec<u8>> {
        let offsets = self.from.offset..self.to.offset;
        let own = candidates(remains, self.salt, &offsets);
        let mut all = own.clone();
        all.extend(copies.iter().flat_map(|copy| candidates(copy, Salt::NONE, &offsets)));
        all.sort_by_key(|it| (it.header.base_offset, it.header.leader_epoch, it.header.crc));
        all.dedup_by(|one, other| one.header == other.header);
        // Its own batches are nearly always right, and keeping them leaves few combinations.
        self.search(&own, &all).or_else(|| self.search(&[], &all))
    }

    /// Leaves the `kept` batches where they are, and tries the others between them, depth first.
    fn search(&self, kept: &[Candidate], all: &[Candidate]) -> Option<Vec<u8>> {
        let mut path = vec![self.fork(self.from, kept, all)];
        for _ in 0..JOIN_STEPS_MAX {
            let fork = path.last_mut()?;
            let Some(header) = fork.choices.get(fork.tried).map(|it| it.header) else {
                path.pop();
                continue;
            };
            fork.tried += 1;
            let position = fork.point.position + header.total_len() as u64;
            let chain = chain_next(fork.point.chain, &header);
            let reached = ChainPoint { offset: header.next_offset(), position, chain };
            if reached == self.to {
                return Some(path.iter().flat_map(|it| &it.choices[it.tried - 1].bytes).copied().collect());
            }
            if position <= fork.limit && position < self.to.position {
                path.push(self.fork(reached, kept, all));
            }
        }
        None
    }

    fn fork<'a>(&self, point: ChainPoint, kept: &'a [Candidate], all: &'a [Candidate]) -> Fork<'a> {
        let position = |own: &Candidate| self.from.position + own.at;
        let ahead = &kept[kept.partition_point(|own| position(own) < point.position)..];
        let (pool, end, limit) = match ahead.first() {
            Some(own) if position(own) == point.position => (&ahead[..1], self.to.offset, self.to.position),
            Some(own) => (all, own.header.base_offset, position(own)),
            None => (all, self.to.offset, self.to.position),
        };
        let end = if self.is_compacted { end } else { end.min(point.offset + 1) };
        let later = &pool[pool.partition_point(|it| it.header.base_offset < point.offset)..];
        let choices = &later[..later.partition_point(|it| it.header.base_offset < end)];
        Fork { point, choices, tried: 0, limit }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_batch;

    fn batches(offsets: impl IntoIterator<Item = u64>, epoch: u32) -> Vec<u8> {
        let stamped = |offset| {
            let mut bytes = test_batch(offset);
            batch::stamp(&mut bytes, offset, epoch);
            bytes
        };
        offsets.into_iter().flat_map(stamped).collect()
    }

    fn gap_of(written: &[u8], is_compacted: bool) -> Gap {
        let from = ChainPoint { offset: 0, position: 4_096, chain: 7 };
        let to = candidates(written, Salt::NONE, &(0..u64::MAX)).iter().fold(from, |point, it| ChainPoint {
            offset: it.header.next_offset(),
            position: point.position + it.bytes.len() as u64,
            chain: chain_next(point.chain, &it.header),
        });
        Gap { from, to, salt: Salt::NONE, is_compacted }
    }

    /// With zeros in place of these batches.
    fn without(written: &[u8], lost: Range<usize>) -> Vec<u8> {
        let (mut remains, len) = (written.to_vec(), test_batch(0).len());
        remains[lost.start * len..lost.end * len].fill(0);
        remains
    }

    #[test]
    fn a_copy_that_ends_early_is_enough_if_it_has_the_damaged_batches() {
        let written = batches(0..60, 1);
        let (gap, remains) = (gap_of(&written, false), without(&written, 2..4));
        assert_eq!(gap.join(&remains, &[batches(0..3, 1)]), None);
        assert_eq!(gap.join(&remains, &[batches(0..60, 0), batches(0..4, 1)]), Some(written));
    }

    #[test]
    fn a_compacted_stretch_takes_only_its_own_batches_from_a_copy_that_has_more() {
        let written = batches([1, 4, 9, 10, 50], 1);
        assert_eq!(gap_of(&written, true).join(&without(&written, 1..3), &[batches(0..60, 1)]), Some(written));
    }

    #[test]
    fn the_search_for_a_batch_ends_after_a_megabyte_of_damage_in_a_row() {
        for (damaged, expected) in [(SCAN_CHUNK_BYTES - 1, 2), (SCAN_CHUNK_BYTES, 1)] {
            let stored = [vec![0; 100], batches([0], 1), vec![0; damaged], batches([1], 1)].concat();
            assert_eq!(candidates(&stored, Salt::NONE, &(0..2)).len(), expected, "{damaged} bytes");
        }
    }

    #[test]
    fn a_search_among_other_histories_ends_and_finds_nothing() {
        let gap = gap_of(&batches(0..60, 1), false);
        assert_eq!(gap.join(&[], &[batches(0..59, 1), batches(0..60, 2)]), None);
    }
}
