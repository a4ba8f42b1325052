//! Reading whole batches by offset, and finding offsets by time.
//!
//! Every returned batch has a valid checksum, continues the previous batch (a compacted segment may have offset gaps),
//! has the leader epoch that the log expects at its offset, and lies between two points where the chain hash was
//! verified. The last check catches a misdirected write: a valid batch of another log that the disk put in the wrong
//! place.

use std::borrow::Cow;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use protocol::batch::limits::MAX_BATCH_BYTES_CEILING;
use protocol::batch::{self, BatchError, Header, Limits, Origin};

use super::Log;
use super::loaded::Finalized;
use super::neighbours::Neighbours;
use super::segments::Frozen;
use super::times::newest_time;
use crate::error::{Damage, LogError};
use crate::limits::{HEADERS_READ_BYTES, NEIGHBOURS_BYTES, SEARCH_DECOMPRESSED_BYTES_MAX};
use crate::segment::walk::{Stop, Walker};
use crate::segment::{
    ChainPoint, EndMark, Entry, Identity, SegmentFile, SegmentIndex, chain_next, changed_byte, segment_path,
};
use crate::storage::{StorageFile, read_up_to};

/// What [`Log::read_limited`] has found.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LimitedRead {
    /// Whole batches.
    pub batches: Bytes,
    /// Size in bytes of the first batch if it is too large to be returned, otherwise 0.
    pub withheld: usize,
}

/// Which corrected headers a walk passes on.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Corrections {
    /// Those that [`Log::confirm_correction`] accepts.
    Confirmed,
    /// All, in the search for such neighbours. Two wrong headers agree no more often than a wrong and a right one.
    Any,
}

/// A batch's verified header, its bytes, and the damage that was corrected in them.
type CheckedBatch<'a> = (Header, Cow<'a, [u8]>, Option<Damage>);

/// A segment that is open for reading.
pub(super) struct Opened {
    pub(super) index: Arc<SegmentIndex>,
    pub(super) file: Arc<dyn StorageFile>,
    pub(super) path: PathBuf,
    pub(super) identity: Identity,
}

impl Opened {
    fn new(segment: &SegmentFile, index: Arc<SegmentIndex>) -> Opened {
        Opened { index, file: segment.file.clone(), path: segment.path.clone(), identity: segment.identity }
    }

    /// Up to `len` bytes from `position` on, where a batch begins. Removes the salt.
    fn read(&self, position: u64, len: usize) -> Result<Vec<u8>, Damage> {
        let read = read_up_to(&*self.file, position, len);
        let mut bytes = read.map_err(|e| self.damage(position, format!("cannot be read: {e}")))?;
        self.identity.salt.restore(&mut bytes);
        Ok(bytes)
    }

    /// Returns a whole batch and its verified header. `held` is what has already been read from `position` on, which may be less
    /// or more than the batch. One changed byte is corrected in memory, and returned as damage.
    fn checked_batch<'a>(&self, position: u64, header: &Header, held: &'a [u8]) -> Result<CheckedBatch<'a>, Damage> {
        let mut bytes = match held.get(..header.total_len()) {
            Some(whole) => Cow::Borrowed(whole),
            None => Cow::Owned(self.read(position, header.total_len())?),
        };
        // The checksum of a second read says nothing about the first.
        if !Header::parse(&bytes).is_ok_and(|again| again == *header) {
            return Err(self.damage(position, "two reads of a header differ"));
        }
        let limits = Limits { max_batch_bytes: MAX_BATCH_BYTES_CEILING, ..Limits::default() };
        let mut checked = batch::check(&bytes, &limits, Origin::Cluster);
        let mut corrected = None;
        if let Err(BatchError::Crc { stored, computed }) = checked
            && let Some((at, bits)) = changed_byte(bytes.len(), stored ^ computed)
        {
            corrected = Some(self.damage(position, "a batch does not match its checksum"));
            bytes.to_mut()[at] ^= bits;
            checked = batch::check(&bytes, &limits, Origin::Cluster);
        }
        Ok((checked.map_err(|e| self.damage(position, e.to_string()))?.header, bytes, corrected))
    }

    /// A walker over the batches before the position `end`.
    pub(super) fn walker(&self, end: u64) -> Walker<'_> {
        Walker::new(&*self.file, &self.identity, end)
    }

    pub(super) fn damage(&self, position: u64, what: impl Into<String>) -> Damage {
        Damage::new(&self.path, position, what)
    }
}

/// A point in a walk over stored batches.
pub(super) struct Cursor {
    position: u64,
    next: u64,
    chain: u64,
    /// The next point at which the chain hash is verified.
    goal: ChainPoint,
    /// Position at which the chain hash was last verified. All bytes walked before this position are correct.
    confirmed: u64,
    /// Position of the first batch to be returned, once it is found.
    first: Option<u64>,
    /// Size of the first batch, if it is too large to be returned.
    withheld: usize,
}

impl Cursor {
    pub(super) fn new(index: &SegmentIndex, entry: &Entry) -> Cursor {
        let (goal, position) = (index.chain_point_after(entry.offset), entry.position);
        Cursor { position, next: entry.offset, chain: entry.chain, goal, confirmed: position, first: None, withheld: 0 }
    }

    /// Moves past a batch. Compares the chain hash if it is known there.
    pub(super) fn step(&mut self, segment: &Opened, header: &Header) -> Result<(), Damage> {
        self.position += header.total_len() as u64;
        self.next = header.next_offset();
        self.chain = chain_next(self.chain, header);
        if self.next < self.goal.offset {
            return Ok(());
        }
        let reached = ChainPoint { offset: self.next, position: self.position, chain: self.chain };
        if reached != self.goal {
            let what = "chain hash does not match: a batch before here is not the one that was written";
            return Err(segment.damage(self.position, what));
        }
        self.confirmed = self.position;
        self.goal = segment.index.chain_point_after(self.next);
        Ok(())
    }
}

/// The result of one pass over bytes that were read.
enum Pass {
    /// Byte range of the batches to return.
    Found(usize, usize),
    /// This many more bytes are needed from the cursor on.
    More(usize),
}

struct Bounds {
    from: u64,
    upto: u64,
    max_bytes: usize,
    /// Size limit for the first batch, which applies even if the batch exceeds `max_bytes`.
    first_max: usize,
}

/// Returns a range of the read buffer. A small range is copied, because readers keep the result until it is sent and
/// are charged only for its size, not for the whole buffer.
fn part(bytes: Vec<u8>, range: Range<usize>) -> Bytes {
    if range.len() < bytes.len() / 2 { Bytes::copy_from_slice(&bytes[range]) } else { Bytes::from(bytes).slice(range) }
}

impl Log {
    /// Reads whole batches, exactly as they were appended, starting with the batch that contains `from`, or with the
    /// next batch if compaction removed that one. Returns at most `max_bytes`, but at least one batch if `min_one` is
    /// set, and no batch with records at or after `upto`. A read never spans segments, so more batches may follow. The
    /// result is empty if `from` is the log end or is not below `upto`. Errors: `from` is out of range; damage that
    /// persists when the read is retried.
    pub fn read(&self, from: u64, max_bytes: usize, upto: u64, min_one: bool) -> Result<Bytes, LogError> {
        let first_max = if min_one { usize::MAX } else { 0 };
        self.read_limited(from, max_bytes, upto, first_max).map(|read| read.batches)
    }

    /// Like [`Log::read`], but the first batch may exceed `max_bytes` only up to a size of `first_max`. For a larger
    /// batch only the size is returned, so that the caller can wait until it has enough memory.
    pub fn read_limited(
        &self,
        from: u64,
        max_bytes: usize,
        upto: u64,
        first_max: usize,
    ) -> Result<LimitedRead, LogError> {
        self.shared.check()?;
        if from < self.start {
            return Err(LogError::BelowStart { offset: from, start: self.start });
        }
        if from > self.end {
            return Err(LogError::AboveEnd { offset: from, end: self.end });
        }
        let upto = upto.min(self.end);
        if from >= upto {
            return Ok(LimitedRead::default());
        }
        let bounds = Bounds { from, upto, max_bytes, first_max };
        retry_read(|| self.read_segment(&self.segment_to_read(from, max_bytes, upto)?, &bounds))
    }

    /// Reads at least one batch for a replica that is damaged. That may need deleted batches too, which this returns as long as their
    /// segment is there. Empty if the log has nothing at `from`.
    pub fn read_stored(&self, from: u64, max_bytes: usize, upto: u64) -> Result<Bytes, LogError> {
        self.shared.check()?;
        let first = self.frozen.keys().next().copied().or(self.active.as_ref().map(|active| active.index.base));
        let bounds = Bounds { from, upto: upto.min(self.end), max_bytes, first_max: usize::MAX };
        if first.is_none_or(|first| from < first) || from >= bounds.upto {
            return Ok(Bytes::new());
        }
        Ok(self.read_segment(&self.segment_at(from)?, &bounds)?.batches)
    }

    /// Reads at most `max_bytes` at an offset within the log, without asking whether that waits for the disk.
    pub(super) fn read_prefetched(&self, from: u64, max_bytes: usize, upto: u64) -> Result<Bytes, LogError> {
        let bounds = Bounds { from, upto, max_bytes, first_max: 0 };
        Ok(self.read_segment(&self.segment_at(from)?, &bounds)?.batches)
    }

    fn read_segment(&self, segment: &Opened, bounds: &Bounds) -> Result<LimitedRead, LogError> {
        let entry = segment.index.floor(bounds.from);
        let entry = entry.expect("an offset below the log end lies in a segment with batches");
        let mut cursor = Cursor::new(&segment.index, entry);
        // The first batch may be one index interval away, and the next known chain hash another one.
        let interval = self.config.index_interval_bytes;
        let most =
            (bounds.max_bytes as u64).saturating_add(interval.saturating_mul(2)).saturating_add(Header::LEN as u64);
        let end = segment.index.read_end(entry.position.saturating_add(most), bounds.upto, interval);
        let mut want = (end - entry.position) as usize;
        loop {
            let at = cursor.position;
            let len = want.min((segment.index.end - at) as usize);
            let bytes = segment.read(at, len)?;
            if bytes.len() < len {
                let what = format!("file ends {} bytes early", len - bytes.len());
                return Err(segment.damage(at + bytes.len() as u64, what).into());
            }
            let passed = self.pass(segment, bounds, &mut cursor, &bytes).and_then(|pass| {
                if let Pass::Found(_, end) = pass {
                    self.confirm(segment, &mut cursor, &bytes[end..])?;
                }
                Ok(pass)
            });
            match passed {
                Ok(Pass::Found(start, end)) => {
                    return Ok(LimitedRead { batches: part(bytes, start..end), withheld: cursor.withheld });
                }
                Ok(Pass::More(more)) => want = more.max(Header::LEN),
                Err(damage) => match cursor.first.filter(|first| *first < cursor.confirmed) {
                    // Return the batches verified so far. The next read reports the damage.
                    Some(first) => {
                        let batches = part(bytes, (first - at) as usize..(cursor.confirmed - at) as usize);
                        return Ok(LimitedRead { batches, withheld: 0 });
                    }
                    None => return Err(damage.into()),
                },
            }
        }
    }

    /// Walks over `bytes`, which begin at the cursor, and moves it.
    fn pass(&self, segment: &Opened, bounds: &Bounds, cursor: &mut Cursor, bytes: &[u8]) -> Result<Pass, Damage> {
        let origin = cursor.position;
        let at = |cursor: &Cursor| (cursor.position - origin) as usize;
        let mut first = None;
        loop {
            let here = at(cursor);
            let found = |first: Option<usize>| Pass::Found(first.unwrap_or(here), here);
            if cursor.next >= segment.index.next {
                return Ok(found(first));
            }
            let rest = &bytes[here..];
            if segment.index.end.saturating_sub(cursor.position) < Header::LEN as u64 {
                return Err(segment.damage(cursor.position, format!("segment ends before offset {}", cursor.next)));
            }
            if rest.len() < Header::LEN {
                return Ok(if first.is_some() { found(first) } else { Pass::More(bounds.max_bytes) });
            }
            let header = match self.header_at(segment, cursor, rest) {
                // The earlier batches are intact. The next read reports the damage.
                Err(_) if first.is_some() => return Ok(found(first)),
                other => other?,
            };
            let len = header.total_len();
            if header.next_offset() > bounds.from {
                let taken = first.map_or(0, |start| here - start);
                let fits = taken + len <= bounds.max_bytes || (first.is_none() && len <= bounds.first_max);
                if first.is_none() && !fits && header.next_offset() <= bounds.upto {
                    cursor.withheld = len;
                }
                let wanted = header.next_offset() <= bounds.upto && fits;
                if first.is_some() && (!wanted || rest.len() < len) {
                    return Ok(found(first));
                }
                if rest.len() < len && !fits {
                    // This batch is not verified here. If it is damaged, a read that asks for at least one batch
                    // reports that.
                    return Ok(found(None));
                }
                if rest.len() < len {
                    return Ok(Pass::More(len.max(bounds.max_bytes)));
                }
                let limits = Limits { max_batch_bytes: MAX_BATCH_BYTES_CEILING, ..Limits::default() };
                match batch::check(&rest[..len], &limits, Origin::Cluster) {
                    Err(_) if first.is_some() => return Ok(found(first)),
                    other => other.map_err(|e| segment.damage(cursor.position, e.to_string()))?,
                };
                // Skip the batch only after verifying it: a damaged header would otherwise cause empty results forever.
                if !wanted {
                    if segment.identity.compacted.is_some() {
                        // With offset gaps, only the chain hash can confirm that the batch's offset is correct.
                        cursor.step(segment, &header)?;
                        self.confirm(segment, cursor, &rest[len..])?;
                    }
                    return Ok(found(None));
                }
                first.get_or_insert(here);
                cursor.first.get_or_insert(cursor.position);
            }
            cursor.step(segment, &header)?;
            if rest.len() < len {
                return Ok(Pass::More(bounds.max_bytes));
            }
        }
    }

    /// Advances the cursor to the next point with a known chain hash, and verifies the hash there. `bytes` is what has
    /// already been read from the cursor on.
    pub(super) fn confirm(&self, segment: &Opened, cursor: &mut Cursor, bytes: &[u8]) -> Result<(), Damage> {
        let (mut held, mut held_at) = (Cow::Borrowed(bytes), cursor.position);
        while cursor.confirmed != cursor.position {
            let mut rest = held.get((cursor.position - held_at) as usize..).unwrap_or_default();
            if rest.len() < Header::LEN {
                let left = segment.index.end.saturating_sub(cursor.position);
                let len = self.config.index_interval_bytes.max(Header::LEN as u64).min(left);
                (held, held_at) = (Cow::Owned(segment.read(cursor.position, len as usize)?), cursor.position);
                rest = &held;
            }
            let header = self.header_at(segment, cursor, rest)?;
            cursor.step(segment, &header)?;
        }
        Ok(())
    }

    /// Parses the header of the batch at the cursor, and checks that its offset, epoch and length fit this place in the
    /// log.
    fn header_at(&self, segment: &Opened, cursor: &Cursor, bytes: &[u8]) -> Result<Header, Damage> {
        let damaged = |what: String| segment.damage(cursor.position, what);
        let header = Header::parse(bytes).map_err(|e| damaged(e.to_string()))?;
        let has_gaps = segment.identity.compacted.is_some();
        let next = if has_gaps { cursor.next.max(header.base_offset) } else { cursor.next };
        if header.base_offset != next {
            return Err(damaged(format!("batch has base offset {}, expected {next}", header.base_offset)));
        }
        // The epochs of batches below the log start may be forgotten.
        let (epoch, known) = (header.leader_epoch, self.epochs.epoch_at(header.base_offset));
        if header.next_offset() > self.start && known.is_some() && known != epoch {
            return Err(damaged(format!("batch has leader epoch {epoch:?}, the log has {known:?} there")));
        }
        let len = header.total_len();
        if len > MAX_BATCH_BYTES_CEILING {
            return Err(damaged(format!("batch announces {len} bytes, more than any batch may have")));
        }
        if cursor.position + len as u64 > segment.index.end {
            return Err(damaged(format!("batch of {len} bytes passes the end of the segment")));
        }
        Ok(header)
    }

    pub(super) fn segment_at(&self, offset: u64) -> Result<Opened, LogError> {
        if let Some(active) = self.active.as_ref().filter(|a| a.index.base <= offset) {
            // Reopen first. Otherwise running out of file descriptors during the read would look like a damaged file.
            active.file.reopen().map_err(LogError::read(&active.file.path))?;
            return Ok(Opened::new(&active.file, active.index.clone()));
        }
        let frozen = self.frozen.range(..=offset).next_back();
        let (_, frozen) = frozen.expect("an offset within the log lies in one of its segments");
        if let Some((file, index)) = &frozen.pending {
            return Ok(Opened::new(file, index.clone()));
        }
        let finalized = self.finalized(frozen);
        let file = finalized.open()?;
        let index = finalized.index(&self.loaded, &*file, self.config.index_interval_bytes)?;
        Ok(Opened { index, file, path: segment_path(&self.dir, frozen.identity.base), identity: frozen.identity })
    }

    pub(super) fn finalized<'a>(&'a self, frozen: &'a Frozen) -> Finalized<'a> {
        Finalized { storage: &*self.storage, dir: &self.dir, identity: &frozen.identity, mark: &frozen.mark }
    }

    /// Calls `visit` with the header of every batch, starting with the batch that contains `from`. Each batch is read
    /// whole, because only its checksum covers its producer and its attributes. Errors: damage, except for one changed
    /// byte that the checksum locates, if the neighbours of its batch confirm the corrected header or this is the only copy.
    pub fn headers(&self, from: u64, mut visit: impl FnMut(&Header)) -> Result<(), LogError> {
        self.headers_and_controls(from..self.end, |header, _| visit(header))
    }

    /// Like `headers`, but stops after the last batch that starts in `range`. For a control batch `visit` also receives
    /// the batch's bytes, since only the control record tells what the batch means. For other batches the slice is
    /// empty.
    pub fn headers_and_controls(
        &self,
        range: Range<u64>,
        mut visit: impl FnMut(&Header, &[u8]),
    ) -> Result<(), LogError> {
        self.shared.check()?;
        let (mut next, upto) = (range.start.max(self.start), range.end.min(self.end));
        while next < upto {
            let segment = self.segment_to_search(next)?;
            next = self.segment_headers(&segment, next..upto, usize::MAX, Corrections::Confirmed, &mut visit)?;
        }
        Ok(())
    }

    /// Like `headers_and_controls`, for at most `most` batches of one segment, so that a long walk can be made in steps. Returns
    /// the offset from which to go on.
    pub fn some_headers(&self, from: u64, most: usize, mut visit: impl FnMut(&Header, &[u8])) -> Result<u64, LogError> {
        self.shared.check()?;
        let from = from.max(self.start);
        if from >= self.end {
            return Ok(from);
        }
        let segment = self.segment_to_search(from)?;
        self.segment_headers(&segment, from..self.end, most.max(1), Corrections::Confirmed, &mut visit)
    }

    /// Says whether the partition has no other replica that could mend this log. If so, walks over headers also accept a correction
    /// that no neighbour confirms, and log an error. Otherwise one changed byte would close the partition until a salvage.
    pub fn set_only_copy(&mut self, is_only_copy: bool) {
        self.is_only_copy = is_only_copy;
    }

    /// Fails with `damage` unless the batches around a corrected header agree with it, or this is the only copy.
    fn confirm_correction(&self, header: &Header, damage: Damage) -> Result<(), LogError> {
        match self.neighbours_of(header) {
            Ok(neighbours) if neighbours.agree() => {
                tracing::warn!(%damage, "a header was verified in spite of damage; check the disk");
                Ok(())
            }
            Ok(_) | Err(LogError::Damaged(_)) if self.is_only_copy => {
                let (offset, producer) = (header.base_offset, header.producer_id);
                tracing::error!(%damage, offset, producer, "the only copy goes by an unconfirmed header; check the disk");
                Ok(())
            }
            Ok(_) | Err(LogError::Damaged(_)) => Err(damage.into()),
            Err(other) => Err(other),
        }
    }

    fn neighbours_of(&self, header: &Header) -> Result<Neighbours, LogError> {
        let behind = self.bytes_from(header.base_offset.max(self.start))?;
        let mut next = self.offset_before_end(behind + NEIGHBOURS_BYTES)?;
        let upto = match behind.saturating_sub(header.total_len() as u64 + NEIGHBOURS_BYTES) {
            0 => self.end,
            beyond => self.offset_before_end(beyond)? + 1,
        };
        let mut neighbours = Neighbours::new(*header);
        while next < upto {
            let segment = self.segment_to_search(next)?;
            let mut note = |other: &Header, _: &[u8]| neighbours.note(other);
            next = self.segment_headers(&segment, next..upto, usize::MAX, Corrections::Any, &mut note)?;
        }
        Ok(neighbours)
    }

    /// Returns the offset after the segment, or after `most` batches, or where an attempt has to pause. A large batch
    /// counts as several.
    fn segment_headers(
        &self,
        segment: &Opened,
        Range { start: from, end: upto }: Range<u64>,
        mut most: usize,
        corrections: Corrections,
        visit: &mut dyn FnMut(&Header, &[u8]),
    ) -> Result<u64, LogError> {
        let entry = segment.index.floor(from);
        let entry = entry.expect("an offset below the log end lies in a segment with batches");
        let mut cursor = Cursor::new(&segment.index, entry);
        let (mut held, mut held_at): (Vec<u8>, u64) = (Vec::new(), cursor.position);
        while cursor.next < segment.index.next {
            if most == 0 || (corrections == Corrections::Any && cursor.next >= upto) {
                let next = cursor.next;
                self.confirm(segment, &mut cursor, &[])?;
                return Ok(next);
            }
            let mut rest = held.get((cursor.position - held_at) as usize..).unwrap_or_default();
            if rest.len() < Header::LEN {
                let left = segment.index.end.saturating_sub(cursor.position) as usize;
                // Confirming the chain hash may read another interval.
                let ahead = (HEADERS_READ_BYTES as u64 + self.config.index_interval_bytes).min(left as u64);
                match self.expect_bytes(segment, cursor.position..cursor.position + ahead) {
                    Err(_) if cursor.confirmed == cursor.position && cursor.next > from => return Ok(cursor.next),
                    other => other?,
                }
                (held, held_at) = (segment.read(cursor.position, HEADERS_READ_BYTES.min(left))?, cursor.position);
                rest = &held;
            }
            let mut header = self.header_at(segment, &cursor, rest)?;
            if header.next_offset() > from && header.base_offset < upto {
                let len = header.total_len();
                if len > rest.len() {
                    // A range that begins where an earlier prefetch began would count as done.
                    match self.expect_bytes(segment, cursor.position + rest.len() as u64..cursor.position + len as u64)
                    {
                        Err(_) if cursor.next > from => {
                            most = 0;
                            continue;
                        }
                        other => other?,
                    }
                }
                // The chain hash covers the stored checksum, but not the fields that the checksum stands for.
                let (verified, batch, corrected) = segment.checked_batch(cursor.position, &header, rest)?;
                if let Some(damage) = corrected.filter(|_| corrections == Corrections::Confirmed) {
                    match self.confirm_correction(&verified, damage) {
                        Err(LogError::Cold) if cursor.next > from => {
                            most = 0;
                            continue;
                        }
                        other => other?,
                    }
                }
                header = verified;
                // A corrected header may end earlier.
                if header.next_offset() > from {
                    let control: &[u8] = if header.attributes.is_control() { &batch[..] } else { &[] };
                    visit(&header, control);
                }
                most = most.saturating_sub(1 + len / HEADERS_READ_BYTES);
            }
            cursor.step(segment, &header)?;
        }
        Ok(cursor.next)
    }

    /// The size of the batches from an offset within the log on, plus at most one interval of the index. Errors: damage.
    pub fn bytes_from(&self, from: u64) -> Result<u64, LogError> {
        let index = retry_read(|| self.segment_at(from))?.index;
        let later: u64 = self.segments().iter().filter(|it| it.base > index.base).map(|it| it.bytes).sum();
        Ok(later + index.floor(from).map_or(0, |entry| index.end - entry.position))
    }

    /// Returns an offset that is roughly `bytes` before the log end, and at least that far unless the whole log is
    /// smaller. Errors: damage.
    pub fn offset_before_end(&self, bytes: u64) -> Result<u64, LogError> {
        let mut left = bytes;
        for segment in self.segments().into_iter().rev() {
            if segment.bytes < left {
                left -= segment.bytes;
                continue;
            }
            let index = self.segment_at(segment.base)?.index;
            let at = index.entries.partition_point(|entry| entry.position <= index.end - left);
            let offset = at.checked_sub(1).map_or(index.base, |at| index.entries[at].offset);
            return Ok(offset.max(self.start));
        }
        Ok(self.start)
    }

    /// Offset and timestamp of the first record with a timestamp of at least `timestamp` (ms); `None` if there is none.
    /// It may be an earlier record, see [`batch::find_time`]. Call [`Log::prepare_search`] first.
    /// Errors: damage that a second read finds, too.
    pub fn offset_for_time(&self, timestamp: i64) -> Result<Option<(u64, i64)>, LogError> {
        self.shared.check()?;
        retry_read(|| self.search_segments(timestamp))
    }

    pub(super) fn search_segments(&self, timestamp: i64) -> Result<Option<(u64, i64)>, LogError> {
        let frozen = self.frozen.iter().map(|(base, frozen)| (*base, frozen.mark));
        let active = self.active.iter().map(|active| (active.index.base, active.index.mark(false)));
        let may_have = |(_, mark): &(u64, EndMark)| mark.times.newest(mark.max_timestamp) >= timestamp;
        for (base, _) in frozen.chain(active).filter(may_have) {
            if let Some(found) = self.search_time(&self.segment_to_search(base)?, timestamp)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    fn search_time(&self, segment: &Opened, timestamp: i64) -> Result<Option<(u64, i64)>, LogError> {
        let limits = Limits { max_decompressed_bytes: SEARCH_DECOMPRESSED_BYTES_MAX, ..Limits::default() };
        let find = |bytes: &[u8]| batch::find_time(&Bytes::copy_from_slice(bytes), self.start, timestamp, &limits);
        if self.has_times_in_records(segment.index.base) {
            for stretch in
                self.index_intervals(segment).into_iter().filter(|stretch| stretch.newest_at_most >= timestamp)
            {
                let found = self.walk(segment, stretch.entry, stretch.end, |header, bytes| {
                    let may_have = header.next_offset() > self.start && newest_time(header, bytes).0 >= timestamp;
                    if may_have { find(bytes) } else { None }
                })?;
                if found.is_some() {
                    return Ok(found);
                }
            }
            return Ok(None);
        }
        let mut from = self.start;
        while let Some((entry, end)) = segment.index.next_by_time(from, timestamp) {
            let found = self.walk(segment, entry, end, |header, bytes| {
                if header.max_timestamp < timestamp || header.next_offset() <= self.start {
                    return None;
                }
                find(bytes)
            })?;
            if found.is_some() {
                return Ok(found);
            }
            // The only matching records in this interval were below the log start.
            from = end.offset;
        }
        Ok(None)
    }

    /// Calls `look` on each batch of a segment, from the index entry `from` up to `end`, and returns the first `Some`
    /// that it yields.
    pub(super) fn walk<T>(
        &self,
        segment: &Opened,
        from: &Entry,
        end: ChainPoint,
        mut look: impl FnMut(&Header, &[u8]) -> Option<T>,
    ) -> Result<Option<T>, LogError> {
        let index = &segment.index;
        let read_to = end.position.saturating_add(self.config.index_interval_bytes).min(index.end);
        self.expect_bytes(segment, from.position..read_to)?;
        let (mut at, mut cursor) = (index.before(from), Cursor::new(index, from));
        let mut walker = segment.walker(end.position);
        loop {
            let found = walker.next(&at).map_err(|e| segment.damage(at.end, e.to_string()))?;
            let (header, bytes) = match found {
                Ok(found) => found,
                Err(Stop::Limit) => return Ok(None),
                Err(stop) => return Err(segment.damage(at.end, format!("{stop:?}")).into()),
            };
            cursor.step(segment, &header)?;
            if let Some(found) = look(&header, bytes) {
                self.confirm(segment, &mut cursor, &[])?;
                return Ok(Some(found));
            }
            at.add(&header, u64::MAX);
        }
    }
}

/// Retries a read once if it found damage. A single failed read or flipped bit does not mean that the disk has lost
/// data.
pub(super) fn retry_read<T>(read: impl Fn() -> Result<T, LogError>) -> Result<T, LogError> {
    match read() {
        Err(LogError::Damaged(first)) => {
            let second = read();
            if second.is_ok() {
                tracing::warn!(%first, "a read found damage, and none when it was repeated");
            }
            second
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_part_is_copied_and_a_large_one_shares_the_memory() {
        for (range, shared) in [(10..20, false), (0..0, false), (100..900, true)] {
            let whole: Vec<u8> = (0..1_000_u32).map(|n| n as u8).collect();
            let (memory, expected) = (whole.as_ptr_range(), whole[range.clone()].to_vec());
            let part = part(whole, range.clone());
            assert_eq!(part, expected);
            assert_eq!(!part.is_empty() && memory.contains(&part.as_ptr()), shared, "{range:?}");
        }
    }
}
