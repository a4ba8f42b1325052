//! What happens to a log when appends stop: the log goes idle, is closed, or is discarded.

use super::Log;
use super::flush::FlushJob;
use super::segments::{Active, OldBytes};
use crate::error::LogError;
use crate::limits::FIRST_PREALLOCATION_BYTES;
use crate::segment::EndMark;
use crate::storage::Shortage;

impl Log {
    /// Whether any records, or the newest end mark, still have to be made durable.
    pub fn needs_idle_mark(&self) -> bool {
        self.is_dirty() || (self.active.is_some() && self.marked < self.durable_end)
    }

    /// A job that makes the newest end mark durable, for a log that has become idle. Run and apply it like a flush job.
    pub fn idle_job(&self) -> Option<FlushJob> {
        self.needs_idle_mark().then(|| self.job())
    }

    /// Makes the records and the newest end mark durable on this thread.
    pub fn idle_mark(&mut self) -> Result<(), LogError> {
        self.sync()?;
        if let Some(job) = self.idle_job() {
            let flushed = job.run()?;
            self.flushed(flushed)?;
        }
        Ok(())
    }

    /// Truncates the stale bytes at the end of a reused file, since an idle log may never need that space. Call this
    /// before [`Log::idle_job`], whose sync then covers the new length: a file with unsynced changes cannot be closed.
    /// Does nothing if the disk has no space for the change.
    pub fn truncate_old_bytes(&mut self) -> Result<(), LogError> {
        self.shared.check()?;
        // Space that the log preallocated itself is kept. Otherwise every record after a pause would preallocate it
        // again.
        self.truncate_active_if(|active| active.old_bytes.end > active.index.end)
    }

    /// Sets [`crate::LogConfig::reuse`]. Without it, a reused file is cut off after its last batch, so that a start finds no
    /// [`crate::Recovery::old_bytes`]. Call it again after an append, which goes to such a file if that is empty.
    pub fn allow_reuse(&mut self, is_allowed: bool) -> Result<(), LogError> {
        self.config.reuse = is_allowed;
        self.truncate_active_if(|active| !is_allowed && active.file.is_reused() && active.allocated > active.index.end)
    }

    fn truncate_active_if(&mut self, is_too_long: impl FnOnce(&Active) -> bool) -> Result<(), LogError> {
        let Some(active) = self.active.as_mut().filter(|active| is_too_long(active)) else { return Ok(()) };
        self.shared.check()?;
        match active.file.file.set_len(active.index.end) {
            Err(e) if Shortage::of(&e).is_some() => return Ok(()),
            other => self.shared.guard(other.map_err(LogError::io("cut", &active.file.path)))?,
        }
        (active.old_bytes, active.allocated) = (OldBytes::default(), active.index.end);
        self.step = FIRST_PREALLOCATION_BYTES;
        // The end mark may be durable already, but the file must be synced again.
        self.marked = 0;
        Ok(())
    }

    /// Closes the file of an idle log until the next read or write, so that a broker can have more partitions than file
    /// descriptors. Does nothing unless everything is durable.
    pub fn close_idle_file(&self) {
        let idle = !self.needs_idle_mark() && self.frozen.values().next_back().is_none_or(|f| f.pending.is_none());
        if let Some(active) = self.active.as_ref().filter(|_| idle) {
            active.file.file.close_idle(&active.file.path);
        }
    }

    /// Makes everything durable, releases preallocated space, and marks the log as cleanly closed, so that the next
    /// start can skip recovery. Writes nothing if nothing has changed. Flushes that are still running have no effect.
    /// On return the directory may be moved, and a new log may be created in its place.
    ///
    /// If there is no space to store the log's state file for the first time, all data and directory entries are still
    /// durable, but the next start runs recovery. Errors: I/O errors, and `DiskFull` if no file descriptor was
    /// available to sync the directories.
    pub fn close_clean(mut self) -> Result<(), LogError> {
        match self.sync().and_then(|()| self.reopen()) {
            Err(error @ LogError::DiskFull { .. }) => {
                tracing::warn!(dir = %self.dir.display(), %error, "a log cannot be marked as closed");
                let job = self.flush_job();
                let released = self.shared.begin_generation(&mut self.shared.lock());
                self.shared.guard(released)?;
                // The flush may have run out of file descriptors before it synced the directories.
                return job.map_or(Ok(()), |job| self.shared.guard(job.sync_directories()));
            }
            other => other?,
        }
        let released = self.shared.begin_generation(&mut self.shared.lock());
        let result = released.and_then(|()| self.close());
        self.shared.guard(result)
    }

    fn close(&self) -> Result<(), LogError> {
        let Some(Active { file, index, allocated, index_file_end, .. }) = &self.active else { return Ok(()) };
        let mark = EndMark { closed: true, ..index.mark(false) };
        if file.mark() == mark && *allocated == index.end {
            return Ok(());
        }
        let mut slots = file.slots();
        if index.end > *index_file_end {
            self.shared.write_index(index)?;
        }
        if *allocated > index.end {
            file.file.set_len(index.end).map_err(LogError::io("cut", &file.path))?;
        }
        file.write_mark(&mut slots, mark)?;
        file.sync()
    }

    /// Abandons a log that is about to be deleted, without making anything durable. Flushes that are still running have
    /// no effect. On return the directory may be removed, and [`crate::data_dir::DataDir::open_partition`] may create a
    /// new log in its place.
    pub fn discard(self) {
        self.shared.end_generation(&mut self.shared.lock());
    }
}
