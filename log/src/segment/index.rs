//! The index of a segment: where some of its batches are, which epochs begin in it, and the chain hash at its end.
//!
//! The index file beside a segment only saves time. If it is missing, damaged or stale, the index is rebuilt from the
//! batches.

use std::path::Path;

use serde::{Deserialize, Serialize};

use protocol::batch::Header;

use super::chain::chain_next;
use super::file::index_path;
use super::header::{Dates, EndMark, Identity};
use super::salt::Salt;
use super::times::Times;
use crate::error::LogError;
use crate::limits::{FORMAT_VERSION, SEGMENT_HEADER_BYTES};
use crate::retention::{Arrival, counts_from};
use crate::storage::{Shortage, Storage, if_exists, read_up_to, remove_if_exists};

const MAGIC: [u8; 8] = *b"SEAWINDX";
const PREFIX_BYTES: usize = 8 + 4;

/// An indexed batch, with the running values just before it. An offset gap before a batch is treated as part of that
/// batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) offset: u64,
    pub(crate) position: u64,
    pub(crate) chain: u64,
    /// Largest timestamp of the batches before, `i64::MIN` if none.
    pub(crate) max_timestamp: i64,
    /// Largest timestamp of the batches from this entry to the next, or [`UNKNOWN`]. Stored after the rest of the
    /// index.
    #[serde(skip, default = "unknown")]
    newest: i64,
}

impl Entry {
    /// No header from this entry to the next one has a larger timestamp.
    pub(crate) fn newest_at_most(&self) -> i64 {
        self.newest
    }
}

/// The value of `Entry::newest` in index files written before that field existed.
const UNKNOWN: i64 = i64::MAX;

fn unknown() -> i64 {
    UNKNOWN
}

/// A point between two batches, with the chain hash there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ChainPoint {
    pub(crate) offset: u64,
    pub(crate) position: u64,
    pub(crate) chain: u64,
}

/// Covers exactly the batches up to `end`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SegmentIndex {
    version: u32,
    pub(crate) reset_count: u64,
    pub(crate) base: u64,
    base_chain: u64,
    base_epoch: Option<u32>,
    /// File position after the last batch.
    pub(crate) end: u64,
    /// Offset after the last batch.
    pub(crate) next: u64,
    pub(crate) chain: u64,
    pub(crate) max_timestamp: i64,
    /// Largest timestamp of the first batch with records, if there is one.
    pub(crate) first_timestamp: Option<i64>,
    pub(crate) entries: Vec<Entry>,
    /// Epochs that begin in this segment, with their first offsets.
    pub(crate) epochs: Vec<(u32, u64)>,
    /// `None` if unknown. Stored with the end mark instead.
    #[serde(skip)]
    pub(crate) dates: Option<Dates>,
    /// Whether the timestamps here can be believed. Stored with the end mark instead.
    #[serde(skip)]
    pub(crate) times: Times,
}

impl SegmentIndex {
    pub(crate) fn new(identity: &Identity) -> SegmentIndex {
        SegmentIndex {
            version: FORMAT_VERSION,
            reset_count: identity.reset_count,
            base: identity.base,
            base_chain: identity.chain,
            base_epoch: identity.epoch,
            end: SEGMENT_HEADER_BYTES,
            next: identity.base,
            chain: identity.chain,
            max_timestamp: i64::MIN,
            first_timestamp: None,
            entries: Vec::new(),
            epochs: Vec::new(),
            dates: None,
            times: Times::Unchecked,
        }
    }

    /// The segment's dates. If they are unknown, the records are treated as if they had just arrived: they may be
    /// records with old timestamps that were copied here just before the previous process crashed.
    pub(crate) fn dates(&self, now: Arrival, retention_ms: Option<u64>) -> Dates {
        let known = |timestamp| counts_from(timestamp, now, retention_ms);
        self.dates.unwrap_or_else(|| Dates {
            began: self.first_timestamp.map_or(now.earliest, known).min(now.earliest),
            newest: known(self.max_timestamp),
        })
    }

    /// Updates the dates for a batch that arrives now and is about to be added.
    pub(crate) fn record_arrival(&mut self, header: &Header, now: Arrival, retention_ms: Option<u64>) {
        if header.record_count == 0 {
            return;
        }
        let newest = counts_from(header.max_timestamp, now, retention_ms);
        // Use the earliest possible arrival time. Rolling the segment too early is better than keeping its first
        // records until its last record expires.
        let first = Dates { began: now.earliest, newest };
        let before = if self.first_timestamp.is_none() { first } else { self.dates(now, retention_ms) };
        self.dates = Some(Dates { newest: before.newest.max(newest), ..before });
    }

    /// Where a read may stop that returns no batch beyond the position `limit` or the offset `upto`. Reading on would only copy a large
    /// batch that is then left out.
    pub(crate) fn read_end(&self, limit: u64, upto: u64, interval: u64) -> u64 {
        let beyond = self.entries.get(self.entries.partition_point(|entry| entry.offset < upto));
        let end = beyond.map_or(self.end, |entry| entry.position);
        if end <= limit {
            return end;
        }
        // The last batch before the next entry passes the limit, and all others end within an interval.
        let last = self.entries[..self.entries.partition_point(|entry| entry.position <= limit)].last();
        last.map_or(limit, |last| limit.min(last.position + interval + Header::LEN as u64))
    }

    /// Leader epoch of the last batch, or of the one before the segment.
    pub(crate) fn epoch(&self) -> Option<u32> {
        self.epochs.last().map(|(epoch, _)| *epoch).or(self.base_epoch)
    }

    /// Adds the next batch. The caller has checked that it continues the log.
    pub(crate) fn add(&mut self, header: &Header, interval: u64) {
        let end = self.end;
        // Compaction may leave a batch without records, which still has their largest timestamp.
        let newest = if header.record_count > 0 { header.max_timestamp } else { i64::MIN };
        match self.entries.last_mut().filter(|last| end - last.position < interval) {
            Some(last) => last.newest = last.newest.max(newest),
            None => self.entries.push(Entry {
                offset: self.next,
                position: end,
                chain: self.chain,
                max_timestamp: self.max_timestamp,
                newest,
            }),
        }
        if let Some(epoch) = header.leader_epoch
            && self.epoch() != Some(epoch)
        {
            self.epochs.push((epoch, header.base_offset));
        }
        self.times = self.times.with_batch(header);
        self.chain = chain_next(self.chain, header);
        self.end += header.total_len() as u64;
        self.next = header.next_offset();
        if header.record_count > 0 {
            self.max_timestamp = self.max_timestamp.max(newest);
            self.first_timestamp.get_or_insert(header.max_timestamp);
        }
    }

    /// Whether some index interval has only batch headers without a max timestamp (-1).
    pub(crate) fn has_interval_without_times(&self) -> bool {
        self.entries.iter().any(|entry| entry.newest == -1)
    }

    /// The last entry at or before `offset`; `None` in an empty segment.
    pub(crate) fn floor(&self, offset: u64) -> Option<&Entry> {
        let at = self.entries.partition_point(|e| e.offset <= offset);
        at.checked_sub(1).map(|i| &self.entries[i])
    }

    /// The first point behind `offset` with a known chain hash: an entry, or the end.
    pub(crate) fn chain_point_after(&self, offset: u64) -> ChainPoint {
        let at = self.entries.partition_point(|e| e.offset <= offset);
        let entry = self.entries.get(at);
        entry.map_or(ChainPoint { offset: self.next, position: self.end, chain: self.chain }, |entry| ChainPoint {
            offset: entry.offset,
            position: entry.position,
            chain: entry.chain,
        })
    }

    /// The largest timestamp from entry `at` to the next entry, and whether the value is exact. An inexact value is an
    /// upper bound.
    fn newest_behind(&self, at: usize) -> (i64, bool) {
        let Entry { max_timestamp: before, newest, .. } = self.entries[at];
        let so_far = self.entries.get(at + 1).map_or(self.max_timestamp, |next| next.max_timestamp);
        if newest == UNKNOWN { (so_far, so_far > before) } else { (newest, true) }
    }

    /// The largest timestamp from the first entry at or behind `start` to the last one at or before `end`, as far as
    /// the index knows it; `i64::MIN` if it knows none.
    pub(crate) fn newest_between(&self, start: u64, end: u64) -> i64 {
        let first = self.entries.partition_point(|e| e.offset < start);
        let ends_within = |at: &usize| self.entries.get(at + 1).map_or(self.next, |next| next.offset) <= end;
        let all = (first..self.entries.len()).take_while(ends_within).map(|at| self.newest_behind(at));
        all.filter(|(_, is_certain)| *is_certain).map(|(newest, _)| newest).max().unwrap_or(i64::MIN)
    }

    /// Finds the first index interval, starting with the one that contains offset `from`, that may have a timestamp of
    /// at least `timestamp`. Returns the interval's entry and its end.
    pub(crate) fn next_by_time(&self, from: u64, timestamp: i64) -> Option<(&Entry, ChainPoint)> {
        let begin = self.entries.partition_point(|e| e.offset <= from).saturating_sub(1);
        let may_have = |at: &usize| from < self.next && self.newest_behind(*at).0 >= timestamp;
        let entry = &self.entries[(begin..self.entries.len()).find(may_have)?];
        Some((entry, self.chain_point_after(entry.offset)))
    }

    /// The index as it was just before the last indexed batch at or before `offset`.
    pub(crate) fn rewound(&self, offset: u64) -> SegmentIndex {
        let Some(at) = self.floor(offset) else { return SegmentIndex::new(&self.identity()) };
        let entries = self.entries.iter().filter(|e| e.offset < at.offset).copied().collect();
        SegmentIndex { entries, ..self.before(at) }
    }

    /// The index as it was just before an indexed batch, but without entries: all that a walk needs.
    pub(crate) fn before(&self, at: &Entry) -> SegmentIndex {
        let mut out = SegmentIndex::new(&self.identity());
        out.epochs = self.epochs.iter().filter(|(_, start)| *start < at.offset).copied().collect();
        out.first_timestamp = self.first_timestamp.filter(|_| at.offset > self.base);
        out.end = at.position;
        out.next = at.offset;
        out.chain = at.chain;
        out.max_timestamp = at.max_timestamp;
        // The dates may stem from batches that are being truncated, which only keeps the remaining ones a little
        // longer.
        out.dates = self.dates;
        out.times = self.times.truncated();
        out
    }

    fn identity(&self) -> Identity {
        let (reset_count, base, chain, epoch) = (self.reset_count, self.base, self.base_chain, self.base_epoch);
        Identity { reset_count, base, chain, epoch, salt: Salt::NONE, owner: None, compacted: None }
    }

    /// The end mark for a segment of which everything is durable.
    pub(crate) fn mark(&self, finalized: bool) -> EndMark {
        EndMark {
            end: self.end,
            next: self.next,
            chain: self.chain,
            epoch: self.epoch(),
            max_timestamp: self.max_timestamp,
            finalized,
            closed: false,
            dates: self.dates,
            times: self.times,
        }
    }

    /// Whether this is the index of that segment, and ends at the mark.
    pub(crate) fn matches(&self, identity: &Identity, mark: &EndMark) -> bool {
        self.belongs(identity)
            && (self.end, self.next, self.chain, self.epoch()) == (mark.end, mark.next, mark.chain, mark.epoch)
    }

    pub(crate) fn belongs(&self, identity: &Identity) -> bool {
        let ours = (self.reset_count, self.base, self.base_chain, self.base_epoch);
        ours == (identity.reset_count, identity.base, identity.chain, identity.epoch)
    }

    fn encode(&self) -> Vec<u8> {
        // Older versions ignore any bytes after the index.
        let newest: Vec<i64> = self.entries.iter().map(|e| e.newest).collect();
        with_prefix(&postcard::to_vec(&(self, newest)).expect("plain numbers always serialise"))
    }

    /// `None` for a file that is incomplete, damaged or of another version.
    fn decode(bytes: &[u8]) -> Option<SegmentIndex> {
        let (prefix, body) = bytes.split_at_checked(PREFIX_BYTES)?;
        let crc = crc32c::crc32c(body).to_le_bytes();
        if prefix[..8] != MAGIC || prefix[8..] != crc {
            return None;
        }
        let (mut index, rest) = postcard::take_from_bytes::<SegmentIndex>(body).ok()?;
        if !rest.is_empty() {
            let newest: Vec<i64> =
                postcard::from_bytes(rest).ok().filter(|all: &Vec<i64>| all.len() == index.entries.len())?;
            index.entries.iter_mut().zip(newest).for_each(|(entry, newest)| entry.newest = newest);
        }
        Some(index).filter(|index| index.version == FORMAT_VERSION && index.is_possible())
    }

    /// Whether the index is well-formed: its entries must increase from the first batch to the segment's end. Readers
    /// rely on this.
    fn is_possible(&self) -> bool {
        let first = self.entries.first().map(|e| (e.offset, e.position));
        let last = self.entries.last().map(|e| (e.offset, e.position));
        let begins = first.is_none_or(|at| at == (self.base, SEGMENT_HEADER_BYTES));
        let ends = match last {
            Some((offset, position)) => offset < self.next && position < self.end,
            None => (self.next, self.end) == (self.base, SEGMENT_HEADER_BYTES),
        };
        let places = self.entries.is_sorted_by(|a, b| a.offset < b.offset && a.position < b.position);
        let epochs = self.epochs.is_sorted_by(|(_, a), (_, b)| a < b);
        let within = self.epochs.iter().all(|(_, start)| (self.base..self.next).contains(start));
        begins && ends && places && epochs && within
    }
}

fn with_prefix(body: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(PREFIX_BYTES + body.len());
    out.extend_from_slice(&MAGIC);
    out.extend_from_slice(&crc32c::crc32c(body).to_le_bytes());
    out.extend_from_slice(body);
    out
}

/// Reads a segment's index file; `None` if there is none that can be used. Errors: it cannot be opened.
pub(crate) fn read_index(storage: &dyn Storage, dir: &Path, base: u64) -> Result<Option<SegmentIndex>, LogError> {
    let path = index_path(dir, base);
    let Some(file) = if_exists(storage.open(&path)).map_err(LogError::read(&path))? else { return Ok(None) };
    let bytes = file.len().and_then(|len| read_up_to(&*file, 0, len as usize));
    Ok(bytes.ok().and_then(|bytes| SegmentIndex::decode(&bytes)))
}

/// Writes a segment's index file without syncing, since its checksum reveals damage from a power failure. On a full disk
/// the file is skipped. The caller must hold the segment's `slots` lock, or be the only user of the directory.
pub(crate) fn write_index(storage: &dyn Storage, dir: &Path, index: &SegmentIndex) -> Result<(), LogError> {
    let path = index_path(dir, index.base);
    let temporary = path.with_extension("index.tmp");
    let remove = || remove_if_exists(storage, &temporary).map_err(LogError::io("remove", &temporary));
    remove()?;
    let written = storage.create(&temporary).and_then(|file| file.write_at(0, &index.encode()));
    match written.and_then(|()| storage.rename(&temporary, &path)) {
        Err(e) if Shortage::of(&e).is_some() => remove(),
        other => other.map_err(LogError::io("write", &path)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(offset: u64, position: u64) -> Entry {
        Entry { offset, position, chain: 0, max_timestamp: 0, newest: 0 }
    }

    const IDENTITY: Identity =
        Identity { reset_count: 1, base: 5, chain: 9, epoch: None, salt: Salt::NONE, owner: None, compacted: None };

    fn index() -> SegmentIndex {
        let entries = vec![entry(5, SEGMENT_HEADER_BYTES), entry(8, 5_000)];
        SegmentIndex { entries, epochs: vec![(1, 5), (2, 8)], next: 9, end: 6_000, ..SegmentIndex::new(&IDENTITY) }
    }

    #[test]
    fn a_read_stops_before_a_large_batch_that_it_cannot_return() {
        let entries = vec![entry(5, SEGMENT_HEADER_BYTES), entry(8, 600_000), entry(9, 1_200_000)];
        let index = SegmentIndex { entries, next: 12, end: 1_800_000, ..SegmentIndex::new(&IDENTITY) };
        let small_batches = 1_000 + Header::LEN as u64;
        assert_eq!(index.read_end(1_000_000, 12, 1_000), 600_000 + small_batches, "the batch is too large");
        assert_eq!(index.read_end(600_010, 12, 1_000), 600_010);
        assert_eq!(index.read_end(u64::MAX, 9, 1_000), 1_200_000, "the batch is not committed");
        assert_eq!(index.read_end(u64::MAX, 10, 1_000), 1_800_000);
    }

    #[test]
    fn an_index_that_no_segment_can_have_is_ignored_though_its_checksum_is_right() {
        assert_eq!(SegmentIndex::decode(&index().encode()), Some(index()));
        let empty = SegmentIndex::new(&IDENTITY);
        assert_eq!(SegmentIndex::decode(&empty.encode()), Some(empty));
        let wrong: [fn(&mut SegmentIndex); 8] = [
            |o| o.entries.clear(),
            |o| _ = o.entries.remove(0),
            |o| o.entries[0].position += 1,
            |o| o.entries[1].position = 7_000,
            |o| o.entries[1].offset = 9,
            |o| o.entries.push(entry(8, 5_001)),
            |o| o.epochs.swap(0, 1),
            |o| o.epochs[1].1 = 9,
        ];
        for (number, change) in wrong.into_iter().enumerate() {
            let mut index = index();
            change(&mut index);
            assert_eq!(SegmentIndex::decode(&index.encode()), None, "change {number}");
        }
    }

    #[test]
    fn an_index_file_of_an_older_version_leaves_some_timestamps_open() {
        let mut index = index();
        // The largest timestamps so far: 3 at the second entry, 3 at the third one, 7 at the end.
        index.entries.insert(1, entry(6, 4_500));
        (index.entries[0].max_timestamp, index.max_timestamp) = (i64::MIN, 7);
        for (entry, newest) in index.entries.iter_mut().zip([3, 1, 7]) {
            entry.newest = newest;
        }
        (index.entries[1].max_timestamp, index.entries[2].max_timestamp) = (3, 3);
        let next = |index: &SegmentIndex, from, timestamp| {
            index.next_by_time(from, timestamp).map(|(entry, end)| (entry.offset, end.offset))
        };
        assert_eq!((index.newest_between(6, 8), next(&index, 6, 2)), (1, Some((8, 9))));
        let body = postcard::to_vec(&index).expect("plain numbers");
        let old = SegmentIndex::decode(&with_prefix(&body)).expect("it can be read");
        assert_eq!((old.newest_between(6, 8), next(&old, 6, 2)), (i64::MIN, Some((6, 8))), "it may be 3");
        for index in [index, old] {
            assert_eq!((index.newest_between(5, 8), index.newest_between(5, 9)), (3, 7));
            assert_eq!(next(&index, 5, 4), Some((8, 9)));
            assert_eq!((next(&index, 5, 8), next(&index, 9, 0)), (None, None));
        }
    }
}
