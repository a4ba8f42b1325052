//! Appending batches, rolling new segments and reserving space. Only the replacement of an empty segment syncs. A
//! non-fatal error leaves the log unchanged, and the next batch can be appended at the same offset.

use std::sync::Arc;

use protocol::batch::{BatchError, Header};

use super::Log;
use super::segments::{Active, OldBytes};
use crate::error::LogError;
use crate::limits::{
    BLIND_PREALLOCATION_BYTES, FIRST_PREALLOCATION_BYTES, JOINED_WRITE_BYTES, MAX_PREALLOCATION_STEP_BYTES, PAGE_BYTES,
    PREALLOCATION_SHARE, SEGMENT_HEADER_BYTES,
};
use crate::retention::{Arrival, is_older};
use crate::segment::walk::does_not_continue;
use crate::segment::{Dates, Identity, Owner, Salt, SegmentFile, Times, chain_seed};
use crate::storage::ensure_dir;

impl Log {
    /// Appends a batch that already has its offset and leader epoch, and whose checksum the caller has verified.
    /// `base_offset` must equal both the log end offset and the batch's own base offset. The batch is readable at once,
    /// and durable after a flush.
    pub fn append(&mut self, base_offset: u64, batch: &[u8]) -> Result<(), LogError> {
        self.append_parts(base_offset, [batch, &[]])
    }

    /// Like [`Log::append`], for a batch split into two slices. The first slice must contain the whole header.
    pub fn append_parts(&mut self, base_offset: u64, batch: [&[u8]; 2]) -> Result<(), LogError> {
        self.append_at(base_offset, batch, None)
    }

    /// Like [`Log::append_parts`], but also records the arrival time, which time-based retention needs.
    pub fn append_arrived(&mut self, base_offset: u64, batch: [&[u8]; 2], now: Arrival) -> Result<(), LogError> {
        self.append_at(base_offset, batch, Some(now))
    }

    fn append_at(&mut self, base_offset: u64, batch: [&[u8]; 2], now: Option<Arrival>) -> Result<(), LogError> {
        self.shared.check()?;
        let header = self.check_next(base_offset, batch)?;
        let result = self.write(&header, batch, now);
        self.shared.guard(result)
    }

    /// Appends the first of these batches like [`Log::append_arrived`], and in the same write as many small ones as follow it without
    /// a gap and fit its segment. Returns how many it has appended. After an error that is none.
    pub fn append_some(&mut self, batches: &[[&[u8]; 2]], now: Arrival) -> Result<usize, LogError> {
        self.shared.check()?;
        let Some(first) = batches.first() else { return Ok(0) };
        let header = self.check_next(self.end, *first)?;
        let result = self.make_room(header.total_len() as u64).and_then(|()| {
            let headers = self.joined_with(header, &batches[1..]);
            match headers.len() {
                1 => self.write(&header, *first, Some(now))?,
                _ => self.write_joined(&headers, batches, now)?,
            }
            Ok(headers.len())
        });
        self.shared.guard(result)
    }

    /// The headers of a batch and of those after it that can share its write.
    fn joined_with(&self, first: Header, others: &[[&[u8]; 2]]) -> Vec<Header> {
        let used = self.active.as_ref().map_or(0, |active| active.index.end);
        let most = self.config.segment_bytes.saturating_sub(used).min(JOINED_WRITE_BYTES);
        let (mut headers, mut last, mut bytes) = (vec![first], first, first.total_len());
        for [head, rest] in others {
            let len = head.len() + rest.len();
            bytes += len;
            let continues = |next: &Header| does_not_continue(next, last.next_offset(), last.leader_epoch).is_none();
            let fits = bytes as u64 <= most && len <= self.config.max_batch_bytes;
            let next = Header::parse(head).ok().filter(|next| fits && next.total_len() == len && continues(next));
            let Some(next) = next else { break };
            headers.push(next);
            last = next;
        }
        headers
    }

    fn write_joined(&mut self, headers: &[Header], batches: &[[&[u8]; 2]], now: Arrival) -> Result<(), LogError> {
        let salt = self.active.as_ref().map_or(Salt::NONE, |active| active.file.identity.salt);
        let mut behind = Vec::with_capacity(headers.iter().map(Header::total_len).sum());
        // The write salts the first header by itself.
        let [head, rest] = batches[0];
        behind.extend_from_slice(rest);
        for batch in &batches[1..headers.len()] {
            let at = behind.len();
            batch.iter().for_each(|part| behind.extend_from_slice(part));
            salt.add_to(&mut behind[at..]);
        }
        self.write_bytes([head, &behind])?;
        headers.iter().for_each(|header| self.index_written(header, Some(now)));
        Ok(())
    }

    /// Ensures that there is room to append `len` bytes. Errors: `DiskFull` and I/O errors.
    pub fn ensure_space(&mut self, len: usize) -> Result<(), LogError> {
        self.shared.check()?;
        let result = self.make_room(len as u64);
        self.shared.guard(result)
    }

    fn check_next(&self, base_offset: u64, [head, rest]: [&[u8]; 2]) -> Result<Header, LogError> {
        let header = Header::parse(head).map_err(LogError::Batch)?;
        header.check_len(head.len() + rest.len()).map_err(LogError::Batch)?;
        let (size, limit) = (header.total_len(), self.config.max_batch_bytes);
        if size > limit {
            return Err(LogError::Batch(BatchError::TooLarge { size, limit }));
        }
        if base_offset != self.end {
            return Err(LogError::NotNext(format!("it is for offset {base_offset}, but the log ends at {}", self.end)));
        }
        does_not_continue(&header, self.end, self.last_epoch()).map_or(Ok(header), |why| Err(LogError::NotNext(why)))
    }

    fn write(&mut self, header: &Header, batch: [&[u8]; 2], now: Option<Arrival>) -> Result<(), LogError> {
        self.write_bytes(batch)?;
        self.index_written(header, now);
        Ok(())
    }

    fn write_bytes(&mut self, batch: [&[u8]; 2]) -> Result<(), LogError> {
        let wanted = (batch[0].len() + batch[1].len()) as u64;
        self.make_room(wanted)?;
        let active = self.active.as_mut().expect("making room creates the first segment");
        let end = active.index.end + wanted;
        // Updated before the write, because a failed write may leave a partial batch in the file. The next append
        // overwrites the partial batch, or the segment is truncated just before it.
        active.allocated = active.allocated.max(end);
        let zeros = active.old_bytes.zeros_behind(end);
        if let Err(error) = active.file.write_batch(active.index.end, batch, zeros) {
            // The failed write may have overwritten some of the zeros after the last batch.
            active.old_bytes.cleared = 0;
            return Err(LogError::room("write", &active.file.path, wanted)(error));
        }
        active.old_bytes.cleared = active.old_bytes.cleared.max(end + zeros as u64);
        Ok(())
    }

    fn index_written(&mut self, header: &Header, now: Option<Arrival>) {
        let active = self.active.as_mut().expect("the batch was written to it");
        let index = Arc::make_mut(&mut active.index);
        if index.entries.is_empty() {
            // Leaders correct the max timestamp in producers' batch headers, so a new segment starts out trusted.
            // `SegmentIndex::add` withdraws that trust if a header looks uncorrected.
            index.times = Times::InHeaders;
        }
        index.times = self.times_checks.with_expected(index.times);
        if let Some(now) = now {
            index.record_arrival(header, now, self.config.retention_ms);
        }
        index.add(header, self.config.index_interval_bytes);
        if let Some(epoch) = header.leader_epoch {
            self.epochs.assign(epoch, header.base_offset);
        }
        self.end = header.next_offset();
    }

    /// Makes room for `len` bytes at the end of the active segment, or begins a new one.
    fn make_room(&mut self, len: u64) -> Result<(), LogError> {
        let full = |a: &Active| !a.is_empty() && a.index.end + len > self.config.segment_bytes;
        self.reopen()?;
        match &self.active {
            None => self.begin_segment(false)?,
            Some(active) if full(active) => self.begin_segment(true)?,
            // Reuse has been turned off because the log is no longer synced, so roll out of the reused file.
            Some(active) if !self.config.reuse && active.file.is_reused() && !active.is_empty() => {
                self.begin_segment(false)?
            }
            Some(active) if self.may_append_to(&active.file.identity) => {}
            Some(active) if active.is_empty() => self.replace_empty_segment()?,
            Some(_) => self.begin_segment(false)?,
        }
        if self.config.preallocate { self.reserve(len) } else { Ok(()) }
    }

    /// Whether recovery can check batches above this segment's end mark as well as in a new segment. A compacted one may have offset
    /// gaps, which would hide a corrupt offset. Without a salt, another log's batches would pass for this log's. And unless the salt
    /// covers epochs, a damaged epoch would go unnoticed.
    fn may_append_to(&self, Identity { salt, compacted, .. }: &Identity) -> bool {
        let is_weak = salt.is_none() || (self.covers_epochs && !salt.covers_epochs());
        compacted.is_none() && (!is_weak || self.salted_owner().is_none())
    }

    /// The owner, if new segments get a salt. They get none where the path names no owner, since a salvage could not find it.
    fn salted_owner(&self) -> Option<Owner> {
        self.owner.filter(|owner| *owner != Owner::NO_PARTITION || Owner::of_dir(&self.dir).is_some())
    }

    fn reserve(&mut self, len: u64) -> Result<(), LogError> {
        let active = self.active.as_mut().expect("a segment was begun before space in it is reserved");
        let needed = active.index.end + len;
        if needed <= active.allocated {
            return Ok(());
        }
        if self.step > BLIND_PREALLOCATION_BYTES
            && let Ok(free) = self.storage.free_space(&self.dir)
        {
            self.step = (free / PREALLOCATION_SHARE).clamp(BLIND_PREALLOCATION_BYTES, self.step);
        }
        let most = self.config.segment_bytes.max(needed);
        let wanted = (active.allocated + self.step).clamp(needed, most).next_multiple_of(PAGE_BYTES);
        let reserved = active.file.file.preallocate(wanted);
        reserved.map_err(LogError::room("preallocation", &active.file.path, len))?;
        active.allocated = wanted;
        self.step = (self.step * 2).min(MAX_PREALLOCATION_STEP_BYTES);
        Ok(())
    }

    pub(super) fn make_dir(&mut self) -> Result<(), LogError> {
        if self.dir_exists {
            return Ok(());
        }
        let created = ensure_dir(&*self.storage, &self.dir);
        created.map_err(LogError::room("create directory", &self.dir, PAGE_BYTES))?;
        self.dir_exists = true;
        self.parent_unsynced = true;
        Ok(())
    }

    /// Freezes the active segment and starts a new one at the log end. `was_full` says that the roll is due to size.
    fn begin_segment(&mut self, was_full: bool) -> Result<(), LogError> {
        self.make_dir()?;
        let (chain, epoch) = match &self.active {
            Some(active) => (active.index.chain, active.index.epoch()),
            None => (chain_seed(self.end), None),
        };
        let (identity, reserve) = (self.new_identity(chain, epoch), self.first_preallocation());
        let (file, allocated, old_bytes) = match self.reuse(identity, was_full)? {
            Some((file, len)) => (file, len, OldBytes::in_file(len)),
            None => {
                let file = SegmentFile::create(&*self.storage, &self.dir, identity, reserve)?;
                (file, reserve.max(SEGMENT_HEADER_BYTES), OldBytes::default())
            }
        };
        self.names += 1;
        self.freeze()?;
        self.active = Some(Active::empty(file, allocated, old_bytes));
        Ok(())
    }

    /// Puts a new file in the place of the active segment, which is empty. A crash leaves one of the two, and both continue the log.
    ///
    /// As after a roll, no record in the new file is durable until a flush has synced its name. The generation goes on: jobs that hold
    /// the old file have no records of it, and the journal has none either, since a truncation releases the log.
    fn replace_empty_segment(&mut self) -> Result<(), LogError> {
        let old = self.active.as_ref().expect("only an active segment is replaced").file.identity;
        // The chain hash of a compacted segment is its own, but the new one has to continue that of the previous segment. A crash must
        // not bring back another previous segment then, which compaction has replaced or retention has removed.
        let chain = self.frozen.values().next_back().map_or(old.chain, |previous| previous.mark.chain);
        self.storage.try_sync_dir(&self.dir).map_err(LogError::opening("sync of directory", &self.dir))?;
        // No later flush would know that the old file came from there.
        if let Some(spares) = self.spares.as_ref().filter(|_| old.is_reused()) {
            spares.sync_taken()?;
        }
        let (identity, reserve) = (self.new_identity(chain, old.epoch), self.first_preallocation());
        let file = SegmentFile::replace(&*self.storage, &self.dir, identity, reserve)?;
        self.names += 1;
        self.active = Some(Active::empty(file, reserve.max(SEGMENT_HEADER_BYTES), OldBytes::default()));
        Ok(())
    }

    /// For a new file at the log end, after a batch with this chain hash and epoch.
    fn new_identity(&self, chain: u64, epoch: Option<u32>) -> Identity {
        let salt = self.salted_owner().map_or(Salt::NONE, |owner| Salt::of_new_file(owner, self.storage.random()));
        let salt = salt.covering_epochs(self.covers_epochs);
        let (reset_count, owner) = (self.reset_count, self.owner);
        Identity { reset_count, base: self.end, chain, epoch, salt, owner, compacted: None }
    }

    fn first_preallocation(&self) -> u64 {
        if self.config.preallocate { FIRST_PREALLOCATION_BYTES } else { 0 }
    }

    /// Starts a segment in a spare file, if one is available, and returns the segment and its file length. Only logs
    /// that fill their segments get a spare: in other logs most of the file might stay unused forever.
    fn reuse(&self, identity: Identity, was_full: bool) -> Result<Option<(SegmentFile, u64)>, LogError> {
        let spares = self.spares.as_ref().filter(|_| self.config.preallocate && self.config.reuse && was_full);
        let Some(spare) = spares.and_then(|spares| spares.take(self.config.segment_bytes)) else { return Ok(None) };
        let identity = Identity { salt: spare.salt.covering_epochs(self.covers_epochs), ..identity };
        let len = spare.len.min(self.config.segment_bytes.next_multiple_of(PAGE_BYTES));
        let file = SegmentFile::reuse(&*self.storage, &self.dir, identity, &spare.path, len)?;
        Ok(file.map(|file| (file, len)))
    }

    fn freeze(&mut self) -> Result<(), LogError> {
        let Some(active) = self.active.take() else {
            return Ok(());
        };
        if active.allocated > active.index.end {
            let truncation = active.file.file.set_len(active.index.end);
            truncation.map_err(LogError::io("cut", &active.file.path))?;
        }
        self.frozen.insert(active.index.base, active.freeze());
        Ok(())
    }

    /// Opens the active segment's file again if it was closed while idle, so that no later call fails for lack of a
    /// file descriptor.
    pub(super) fn reopen(&self) -> Result<(), LogError> {
        let Some(active) = &self.active else { return Ok(()) };
        active.file.reopen().map_err(LogError::room("open", &active.file.path, 0))
    }

    /// Rolls a new segment if the active one has records, so that those records can be deleted. Returns whether it
    /// rolled.
    pub fn roll(&mut self) -> Result<bool, LogError> {
        self.shared.check()?;
        let any = self.active.as_ref().is_some_and(|active| !active.is_empty());
        if any {
            let result = self.reopen().and_then(|()| self.begin_segment(false));
            self.shared.guard(result)?;
        }
        Ok(any)
    }

    /// As [`Log::roll`], if the first record of the active segment arrived more than `segment_ms` before the wall time
    /// `now_ms`, or all of its records have exceeded their retention.
    pub fn roll_if_old(&mut self, now_ms: i64, segment_ms: u64) -> Result<bool, LogError> {
        let Some(active) = self.active.as_ref().filter(|active| !active.is_empty()) else { return Ok(false) };
        let dates = active.index.dates(Arrival::at(now_ms), self.config.retention_ms);
        let Dates { began, newest } = dates.believed(active.index.times);
        let expired = self.config.retention_ms.is_some_and(|most| is_older(newest, now_ms, most));
        if expired || is_older(began, now_ms, segment_ms) { self.roll() } else { Ok(false) }
    }
}
