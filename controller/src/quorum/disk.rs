//! The entries of the Raft log on disk. Each is a record batch with one record: base offset = index, leader epoch =
//! term, value = payload. The key repeats the term, because the batch's checksum does not cover the epoch in its
//! header. Damage is never repaired: a log that has lost entries, or a vote older than the log, is an error. Heartbeats
//! wait while a [`Disk`] is locked, so flushes and purges are handed out as jobs that run without the lock.

use super::cache::EntryCache;
use super::records::{Marker, Records};
use super::types::alias::{CommittedLeaderId, Entry, LogId, Payload};
use crate::limits::{APPEND_BYTES_MAX, ENTRY_CACHE_BYTES, RAFT_FRAME_MAX, SCRUB_STEP_BYTES};
use bytes::Bytes;
use log::storage::{Storage, create_dir_durably};
use log::{Damage, Flaw, FlushJob, Flushed, HeadDropped, HeadJob, Log, LogConfig, LogError, Recovery, Scrub, Verify};
use openraft::entry::RaftEntry;
use protocol::batch::{BatchBuilder, Compression, Limits, batches, records, stamp};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) struct Disk {
    dir: PathBuf,
    log: Log,
    cache: EntryCache,
    /// The vote and the purge marker.
    pub(super) records: Arc<Records>,
    /// The last purged entry. The marker on disk may still name an earlier one, in which case a restart finds entries
    /// that were already purged in memory.
    pub(super) purged: Option<LogId>,
    segment_bytes: u64,
}

impl Disk {
    /// Opens the log and verifies every entry.
    pub(super) fn open(
        storage: &Arc<dyn Storage>,
        dir: &Path,
        segment_bytes: u64,
    ) -> Result<(Self, Recovery), LogError> {
        create_dir_durably(&**storage, dir).map_err(LogError::room("create directory", dir, 0))?;
        let records = Arc::new(Records::open(storage, dir)?);
        let (log, recovery) = Log::open(Arc::clone(storage), &dir.join("log"), config(segment_bytes))?;
        let cache = EntryCache::new(ENTRY_CACHE_BYTES);
        let purged = records.marker().purged;
        let mut disk = Self { dir: dir.to_owned(), log, cache, records, purged, segment_bytes };
        disk.finish_purge()?;
        disk.verify()?;
        Ok((disk, recovery))
    }

    fn damaged(&self, name: &str, what: impl Into<String>) -> LogError {
        Damage::new(&self.dir.join(name), 0, what).into()
    }

    /// Completes a purge or reset that a crash interrupted after its marker was written.
    fn finish_purge(&mut self) -> Result<(), LogError> {
        let (start, end, first) = (self.log.start_offset(), self.log.end_offset(), self.first_index());
        if start > first {
            return Err(self.damaged("log", format!("it starts at {start}, entries from {first} on are missing")));
        }
        if end < first {
            if !self.records.marker().reset {
                let what = format!("the log ends at {end}, entries were kept up to {first}");
                return Err(self.damaged("log", what));
            }
            self.log.reset(first)?;
        } else if start < first {
            self.log.drop_head(first)?;
        }
        Ok(())
    }

    fn verify(&mut self) -> Result<(), LogError> {
        let marker = self.records.marker();
        if self.records.log_began()? && marker == Marker::default() && self.log.end_offset() == 0 {
            return Err(self.damaged("log", "this voter had entries, and its directory is empty"));
        }
        if marker.has_entries && marker.purged.is_none() && self.log.end_offset() == 0 {
            return Err(self.damaged("log", "the log held entries and is empty"));
        }
        let first = self.first_index();
        let mut next = first;
        while next < self.log.end_offset() {
            let entries = self.read_disk(next, self.log.end_offset(), APPEND_BYTES_MAX)?;
            for (entry, bytes) in entries {
                next = entry.index() + 1;
                self.cache.push(entry, bytes);
            }
        }
        let last_term = self.last_log_id()?.map_or(0, |id| id.leader_id.term);
        let voted = self.records.vote().map_or(0, |v| v.leader_id().term);
        if voted < last_term {
            let what = format!("vote of term {voted}, but the log has entries of {last_term}");
            return Err(self.damaged("vote", what));
        }
        Ok(())
    }

    /// Whether this disk has taken part in Raft: it voted, or holds or held entries.
    pub(super) fn has_state(&self) -> Result<bool, LogError> {
        let voted = self.records.vote().is_some_and(|vote| vote.leader_id.term > 0);
        Ok(voted || self.purged.is_some() || self.last_log_id()?.is_some())
    }

    /// Index of the first entry that is not purged.
    pub(super) fn first_index(&self) -> u64 {
        self.purged.as_ref().map_or(0, |id| id.index + 1)
    }

    /// The id of the last entry, or of the last purged one if the log is empty.
    pub(super) fn last_log_id(&self) -> Result<Option<LogId>, LogError> {
        let end = self.log.end_offset();
        if end <= self.first_index() {
            return Ok(self.purged);
        }
        if let Some(entry) = self.cache.last() {
            return Ok(Some(entry.log_id()));
        }
        let entries = self.read_disk(end - 1, end, 1)?;
        Ok(entries.last().map(|(entry, _)| entry.log_id()))
    }

    /// Appends to the page cache; durable after the next flush.
    pub(super) fn append(&mut self, entry: &Entry) -> Result<(), LogError> {
        let (index, frame) = (entry.index(), self.frame(entry)?);
        if self.log.end_offset() == 0 && self.purged.is_none() && index > 0 {
            // Only openraft's test suite begins a log at another index than 0. Such a log cannot be reopened.
            self.log.reset(index)?;
        }
        match self.log.append(index, &frame) {
            // Retry without preallocation: a small write can still use the disk's reserve.
            Err(full @ LogError::DiskFull { .. }) => {
                tracing::warn!(error = %full, index, "the disk has no room to preallocate a raft log segment");
                self.log.reconfigure(LogConfig { preallocate: false, ..config(self.segment_bytes) });
                self.log.append(index, &frame)?;
            }
            other => other?,
        }
        self.cache.push(entry.clone(), frame.len());
        Ok(())
    }

    fn frame(&self, entry: &Entry) -> Result<Vec<u8>, LogError> {
        let id = entry.log_id();
        let term = u32::try_from(id.leader_id.term)
            .map_err(|_| self.damaged("log", format!("term {} does not fit 32 bits", id.leader_id.term)))?;
        let payload = postcard::to_vec(&entry.payload).expect("entries hold only types that postcard can write");
        let mut builder = BatchBuilder::with_limits(Compression::None, frame_limits());
        let malformed = |e: protocol::batch::BatchError| self.damaged("log", format!("entry {}: {e}", id.index));
        builder.push(0, Some(&term.to_be_bytes()), Some(&payload), &[]).map_err(malformed)?;
        let mut frame = builder.build().map_err(malformed)?;
        stamp(&mut frame, id.index, term);
        Ok(frame)
    }

    pub(super) fn flush_job(&self) -> Option<FlushJob> {
        self.log.flush_job()
    }

    /// Records the result of a flush. Returns whether the log holds durable entries.
    pub(super) fn flushed(&mut self, done: Flushed) -> Result<bool, LogError> {
        self.log.flushed(done)?;
        Ok(self.log.durable_end() > self.log.start_offset())
    }

    /// Removes all entries after `last`. Durable on return.
    pub(super) fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), LogError> {
        let to = last.map_or(0, |id| id.index + 1).max(self.first_index());
        if to < self.log.end_offset() {
            if to <= self.first_index() {
                // If the process restarts before the next entry, the empty log must not count as damage.
                self.records.mark(|marker| (marker.has_entries, marker.reset) = (false, true))?;
            }
            self.log.truncate(to)?;
            self.cache.truncate(to);
        }
        Ok(())
    }

    /// Hides all entries up to `upto`; [`Disk::head_job`] removes them. Returns false if the log ends before `upto`, and has to be reset.
    pub(super) fn hide(&mut self, upto: LogId) -> bool {
        if upto.index >= self.log.end_offset() {
            return false;
        }
        if self.purged.is_none_or(|purged| purged.index < upto.index) {
            self.purged = Some(upto);
            self.cache.purge(upto.index + 1);
        }
        true
    }

    /// The job that removes all entries up to `upto`, if there are any. The purge marker must be durable before the job
    /// runs.
    pub(super) fn head_job(&self, upto: LogId) -> Result<Option<HeadJob>, LogError> {
        self.log.head_job(upto.index + 1)
    }

    pub(super) fn head_dropped(&mut self, done: HeadDropped) -> Result<(), LogError> {
        self.log.head_dropped(done).map(drop)
    }

    /// Removes all entries; the next one has the index after `upto`. Durable on return.
    pub(super) fn reset(&mut self, upto: LogId) -> Result<(), LogError> {
        self.records.mark(|marker| *marker = Marker { purged: Some(upto), reset: true, has_entries: false })?;
        self.purged = Some(upto);
        self.log.reset(upto.index + 1)?;
        self.cache.purge(upto.index + 1);
        Ok(())
    }

    /// Entries in `start..end`, as many as fit into `max_bytes`, but at least one if there is one.
    pub(super) fn read(&self, start: u64, end: u64, max_bytes: usize) -> Result<Vec<Entry>, LogError> {
        let first = self.first_index().max(self.log.start_offset());
        let (start, end) = (start.max(first), end.min(self.log.end_offset()));
        if start >= end {
            return Ok(Vec::new());
        }
        if let Some(cached) = self.cache.range(start, end, max_bytes) {
            return Ok(cached);
        }
        Ok(self.read_disk(start, end, max_bytes)?.into_iter().map(|(entry, _)| entry).collect())
    }

    pub(super) fn read_all(&self, start: u64, end: u64) -> Result<Vec<Entry>, LogError> {
        let mut entries: Vec<Entry> = Vec::new();
        let mut next = start;
        loop {
            let more = self.read(next, end, APPEND_BYTES_MAX)?;
            let Some(last) = more.last() else { return Ok(entries) };
            next = last.index() + 1;
            entries.extend(more);
        }
    }

    fn read_disk(&self, start: u64, end: u64, max_bytes: usize) -> Result<Vec<(Entry, usize)>, LogError> {
        let bytes = self.log.read(start, max_bytes, end, true)?;
        let mut entries = Vec::new();
        for frame in batches(&bytes) {
            let decoded = frame.map_err(|e| e.to_string()).and_then(|frame| Ok((decode(&frame)?, frame.len())));
            entries.push(decoded.map_err(|what| self.damaged("log", format!("near entry {start}: {what}")))?);
        }
        Ok(entries)
    }

    /// Reads [`SCRUB_STEP_BYTES`] of entries back, from index `from` on. Returns the index to continue with, None at the end.
    pub(super) fn scrub_entries(&self, from: u64) -> Result<Option<u64>, LogError> {
        let (from, end) = (from.max(self.first_index()), self.log.durable_end());
        if from >= end {
            return Ok(None);
        }
        let entries = self.read_disk(from, end, SCRUB_STEP_BYTES)?;
        Ok(entries.last().map(|(entry, _)| entry.index() + 1))
    }

    /// The check of the first segment with entries from index `from` on. Run it without the lock, and [`Disk::judge`] what it finds.
    pub(super) fn scrub_segment(&self, from: u64) -> Option<Scrub> {
        self.log.scrub(from.max(self.first_index()))
    }

    /// Fails if the flaw is in entries that are still here. A start can do without the final mark in a header, so that does not count.
    pub(super) fn judge(&self, flaw: Flaw) -> Result<(), LogError> {
        if flaw.needs().is_some() && self.log.has(&flaw) { Err(flaw.damage.into()) } else { Ok(()) }
    }

    /// The job that makes the end mark durable, for use when nothing has been written for a while.
    pub(super) fn idle_job(&self) -> Option<FlushJob> {
        self.log.idle_job()
    }

    pub(super) fn close(self) -> Result<(), LogError> {
        self.log.close_clean()
    }
}

fn decode(frame: &Bytes) -> Result<Entry, String> {
    let mut records = records(frame, &frame_limits()).map_err(|e| e.to_string())?;
    let header = *records.header();
    let record = records.next().ok_or("frame without an entry")?.map_err(|e| e.to_string())?;
    if header.next_offset() != record.offset + 1 {
        // A frame must hold exactly one entry. Readers continue after the last entry that they got, so they would read
        // this frame again forever.
        return Err(format!("frame of {} entries", header.next_offset() - header.base_offset));
    }
    let value = record.record.value.ok_or("entry without a payload")?;
    let payload: Payload = postcard::from_bytes(&value).map_err(|e| e.to_string())?;
    let term = header.leader_epoch.ok_or("entry without a term")?;
    if record.record.key.as_deref() != Some(term.to_be_bytes().as_slice()) {
        return Err(format!("the header says term {term}, the entry was written in another"));
    }
    Ok(Entry { log_id: LogId::new(CommittedLeaderId::new(u64::from(term)), record.offset), payload })
}

fn config(segment_bytes: u64) -> LogConfig {
    LogConfig { segment_bytes, max_batch_bytes: RAFT_FRAME_MAX, verify: Verify::Everything, ..LogConfig::default() }
}

fn frame_limits() -> Limits {
    Limits { max_batch_bytes: RAFT_FRAME_MAX, ..Limits::default() }
}
