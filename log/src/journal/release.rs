//! Releasing logs from the journal, so that replay never restores bytes that were truncated. A released log may be
//! truncated or closed, and a new log may be created in its place.

use std::path::Path;
use std::sync::Arc;

use super::frame::{self, Group};
use super::{FRAME_BYTES, Journal};
use crate::error::LogError;
use crate::segment::SegmentFile;

impl Journal {
    /// Releases the log in `dir`: syncs the log's files, then durably writes a `Released` frame. Call this after the
    /// log's generation has ended, and before the log is truncated, moved or closed. Does nothing if the journal has no
    /// frames of the log.
    pub(crate) fn release(&self, dir: &Path) -> Result<(), LogError> {
        let found = {
            let mut state = self.state.lock();
            // A group whose write or sync failed may still have reached the disk, with frames of logs that `state` does
            // not list.
            self.check(&state)?;
            self.name(dir).and_then(|name| Some((name, state.files().find_map(|file| file.logs.get(name).cloned())?)))
        };
        let Some((name, write_back)) = found else { return Ok(()) };
        let written_back = write_back.map_or(Ok(()), |write_back| write_back.run());
        self.guard(&mut self.state.lock(), written_back)?;
        self.write_released(&[name])
    }

    fn write_released(&self, logs: &[&str]) -> Result<(), LogError> {
        let mut group = Group::default();
        logs.iter().for_each(|name| group.add_released(name));
        let mut state = self.state.lock();
        while state.room(frame::space(logs.len() as u64 * FRAME_BYTES)).is_none() {
            drop(state);
            self.write_back_full()?;
            state = self.state.lock();
        }
        self.check(&state)?;
        self.append(&mut state, &group)?;
        // Replay would ignore this group if it looked torn, so the empty group that vouches for it must be durable too.
        let open = state.open.as_ref().expect("the journal file that was just appended to is open");
        let synced = open.file.sync().map_err(LogError::io("sync", &open.path));
        self.guard(&mut state, synced)?;
        for file in state.files() {
            logs.iter().for_each(|name| drop(file.logs.remove(*name)));
        }
        Ok(())
    }

    /// Records that the directory of a closed or discarded log has been moved away. Costs no sync, but
    /// [`Self::release_removed`] must run before a new log is created at that path.
    pub(crate) fn release_later(&self, dir: &Path) {
        self.removed.lock().extend(self.name(dir).map(str::to_owned));
    }

    /// Whether a log was removed from `dir` and is not released yet.
    pub(crate) fn awaits_release(&self, dir: &Path) -> bool {
        self.name(dir).is_some_and(|name| self.removed.lock().contains(name))
    }

    /// Makes the removals durable with `sync_names`, and then releases all removed logs together. Their files need no
    /// sync: until the removal is durable, replay can still restore their bytes, and afterwards there are no files to
    /// replay into.
    pub(crate) fn release_removed(&self, sync_names: impl FnOnce() -> Result<(), LogError>) -> Result<(), LogError> {
        let _turn = self.releasing.lock();
        let removed = self.removed.lock().clone();
        sync_names()?;
        if removed.is_empty() {
            return Ok(());
        }
        let mut held: Vec<&str> = removed.iter().map(String::as_str).collect();
        {
            let mut state = self.state.lock();
            self.check(&state)?;
            held.retain(|name| state.files().any(|file| file.logs.contains_key(*name)));
        }
        let together = (1..=held.len()).take_while(|count| self.is_one_group(*count as u64 * FRAME_BYTES)).count();
        held.chunks(together.max(1)).try_for_each(|logs| self.write_released(logs))?;
        self.removed.lock().retain(|name| !removed.contains(name));
        Ok(())
    }

    /// Records that a segment of the log in `dir` is finalized and needs no write-back. Drops the journal's handle to the
    /// file, because a deleted file occupies disk space as long as it is open.
    pub(crate) fn segment_finalized(&self, dir: &Path, file: &Arc<SegmentFile>) {
        let Some(name) = self.name(dir) else { return };
        for write_back in self.state.lock().files().filter_map(|journal_file| journal_file.logs.get_mut(name)) {
            if write_back.as_ref().is_some_and(|write_back| Arc::ptr_eq(&write_back.file, file)) {
                *write_back = None;
            }
        }
    }
}
