//! Opening a log. Before anyone can see the log, whatever recovery keeps is made durable and the rest is removed.
//!
//! Bytes above the end mark are rewritten before they are synced, because their sync may have failed in the previous
//! process. Linux then marks their pages as clean, keeps serving them from the cache, and lets the next sync succeed
//! without writing anything (Rebello et al., ATC'20). Bytes below an end mark were synced before the mark was written.
//! Directory entries need no rewrite, because a sync of the directory covers them no matter which process created them.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::config::LogConfig;
use super::loaded::LoadedIndexes;
use super::recovery::{Recovery, Scan, scan};
use super::segments::Active;
use super::shared::SharedLogState;
use super::times::TimesChecks;
use super::truncate::move_to_former;
use super::{Log, dates};
use crate::error::{Damage, LogError};
use crate::limits::{FIRST_PREALLOCATION_BYTES, SEGMENT_HEADER_BYTES};
use crate::segment::walk::Walker;
use crate::segment::{Owner, SegmentFile, SegmentIndex, identity_of, marks_of};
use crate::storage::{Storage, read_up_to, remove_if_exists};

impl Log {
    /// Opens the log in `dir`, and recovers it if the last process did not close it. Creates nothing: a log without a
    /// directory is empty and begins at offset 0. Its directory is created with the first append.
    ///
    /// Everything in the log is durable on return. Errors: [`LogError::Damaged`] if bytes below an end mark are bad or
    /// missing (nothing was changed), and those of the disk.
    pub fn open(storage: Arc<dyn Storage>, dir: &Path, config: LogConfig) -> Result<(Log, Recovery), LogError> {
        Self::open_announcing(storage, dir, config, &|_| Ok(()))
    }

    /// Like [`Log::open`], but passes the recovery report to `announce` before truncating anything. A later recovery
    /// cannot tell what was truncated, so this is the caller's only chance to record it. If `announce` fails, nothing
    /// is truncated.
    pub fn open_announcing(
        storage: Arc<dyn Storage>,
        dir: &Path,
        config: LogConfig,
        announce: &dyn Fn(&Recovery) -> Result<(), LogError>,
    ) -> Result<(Log, Recovery), LogError> {
        let config = config.checked();
        let scan = scan(&storage, dir, &config)?;
        announce(&scan.recovery)?;
        let Scan { dir_exists, has_former, state, recovery, frozen, active, epochs, .. } = scan;
        let Scan { durable_end, names_unsynced, garbage, of_former, has_producer_snapshot, staged_pages, .. } = scan;
        let closed = active.as_ref().is_none_or(|a| a.file.mark().closed);
        let mut log = Log {
            shared: Arc::new(SharedLogState::new(storage.clone(), dir, state.clone())),
            storage,
            dir: dir.to_owned(),
            owner: Some(Owner::of_dir(dir).unwrap_or(Owner::NO_PARTITION)),
            is_only_copy: false,
            covers_epochs: false,
            config,
            undated: dates::undated(&frozen, active.as_ref()),
            start: state.start,
            end: active.as_ref().map_or(state.start, |active| active.index.next),
            frozen,
            active,
            epochs,
            next_history: Vec::new(),
            staged_pages,
            durable_end,
            marked: if closed { durable_end } else { 0 },
            generation: 0,
            reset_count: state.reset_count,
            forgotten: state.forgotten,
            basis: state.basis,
            provenance: state.provenance,
            dir_exists,
            has_former,
            parent_unsynced: dir_exists && names_unsynced,
            // The previous process may have stored the log's state file and crashed before syncing the directory. The
            // first flush syncs the directory.
            names: u64::from(dir_exists && !recovery.clean),
            names_synced: 0,
            has_producer_snapshot,
            flushed_to: None,
            step: FIRST_PREALLOCATION_BYTES,
            spares: None,
            compactions: Arc::default(),
            clean_part: None,
            head_jobs: Arc::default(),
            times_checks: TimesChecks::default(),
            loaded: LoadedIndexes::default(),
        };
        log.remove_garbage(names_unsynced, &garbage, &of_former)?;
        log.remove_outdated_pages()?;
        log.settle_staged_pages()?;
        log.sync_recovered(&recovery, names_unsynced)?;
        Ok((log, recovery))
    }

    /// Makes durable what recovery keeps, and truncates the rest. `names_unsynced` means that the directory entries of
    /// segments may not be durable.
    fn sync_recovered(&mut self, recovery: &Recovery, names_unsynced: bool) -> Result<(), LogError> {
        let old_bytes_truncated = self.truncate_tail(recovery)?;
        if recovery.clean && !old_bytes_truncated {
            return Ok(());
        }
        let mut has_producers = false;
        for frozen in self.frozen.values() {
            if let Some((file, index)) = &frozen.pending {
                has_producers |= rewrite(file, index, index.end)?;
            }
        }
        if let Some(Active { file, index, allocated, .. }) = &self.active {
            has_producers |= rewrite(file, index, *allocated)?;
            // The file length after a truncation may not be durable, in which case the truncated bytes could reappear.
            if file.maybe_truncated || old_bytes_truncated {
                file.sync()?;
            }
        }
        // This comes before the sync, because afterwards nothing shows that these batches may have outlived their snapshot.
        if has_producers && !self.has_producer_snapshot {
            self.store_producer_snapshot(&[])?;
        }
        self.finalize_stragglers()?;
        if names_unsynced || recovery.kept_bytes > 0 || recovery.truncation.is_some() {
            self.sync()?;
            // Sync the end mark as well, so that the next start does not have to repeat this work.
            self.idle_mark()?;
        }
        Ok(())
    }

    /// Finalizes the segments that have lost their final marks, to a failed sync or to damage, although a later one has its own. Flushes
    /// look only at the last segments, and neither retention nor compaction passes one that is not finalized.
    fn finalize_stragglers(&mut self) -> Result<(), LogError> {
        let newest_first = self.frozen.values_mut().rev();
        for frozen in newest_first.skip_while(|frozen| frozen.pending.is_some()) {
            if let Some((file, index)) = frozen.pending.take() {
                file.sync()?;
                self.shared.finalize(self.generation, &file, &index)?;
            }
        }
        Ok(())
    }

    /// Deletes the files in `garbage`, after moving the segments in `of_former` into the former log's directory.
    fn remove_garbage(&self, names_unsynced: bool, garbage: &[PathBuf], of_former: &[u64]) -> Result<(), LogError> {
        // Failing for lack of a file descriptor is safe here: nobody has seen the log yet, so opening can be retried.
        let sync = || self.storage.try_sync_dir(&self.dir).map_err(LogError::opening("sync of directory", &self.dir));
        let has_segments = garbage.iter().any(|path| path.extension().is_some_and(|e| e == "log"));
        let was_reset = self.active.is_none() && names_unsynced;
        let is_compacted = self.frozen.values().any(|frozen| frozen.identity.compacted.is_some());
        // Sync the directory first, because the evidence that these segments are garbage may not be durable yet: the
        // state file with the log start offset, or the rename of a compacted segment.
        if has_segments || was_reset || is_compacted || self.start > 0 {
            sync()?;
        }
        if !of_former.is_empty() {
            move_to_former(&*self.storage, &self.dir, of_former)?;
        }
        for path in garbage {
            remove_if_exists(&*self.storage, path).map_err(LogError::io("remove", path))?;
        }
        if has_segments { sync() } else { Ok(()) }
    }

    /// Truncates whatever follows the last batch. Returns whether the file is a reused one that had bytes there. Such
    /// bytes may be stale data, or batches stranded by a power failure. Stranded batches have the same salt as new ones, so
    /// their removal must be durable before anything is appended.
    fn truncate_tail(&mut self, recovery: &Recovery) -> Result<bool, LogError> {
        let Some(Active { file, index, allocated, .. }) = &mut self.active else { return Ok(false) };
        let len = file.len()?;
        let has_old_bytes = file.is_reused() && len > index.end;
        if recovery.truncation.is_some() || has_old_bytes {
            file.file.set_len(index.end).map_err(LogError::io("cut", &file.path))?;
            *allocated = index.end;
        } else {
            *allocated = len.max(index.end);
        }
        Ok(has_old_bytes)
    }
}

/// Rewrites the header page, every batch above the end mark and the file length, without syncing. Verifies the bytes
/// again, because the page cache may have evicted a page since recovery read it and loaded an older version from disk.
/// Returns whether any of those batches has a producer id.
fn rewrite(file: &SegmentFile, index: &SegmentIndex, len: u64) -> Result<bool, LogError> {
    let unreadable = |at: u64, e: std::io::Error| Damage::new(&file.path, at, format!("cannot be read: {e}"));
    let changed = |at: u64| Damage::new(&file.path, at, "these bytes are not the same as a moment ago");
    let mark = file.mark();
    let page = read_up_to(&*file.file, 0, SEGMENT_HEADER_BYTES as usize).map_err(|e| unreadable(0, e))?;
    let newest = marks_of(&page, &file.identity).first().map(|(_, mark)| *mark);
    if identity_of(&page) != Ok(file.identity) || newest != Some(mark) {
        return Err(changed(0).into());
    }
    file.file.write_at(0, &page).map_err(LogError::io("write", &file.path))?;
    let mut at = index.rewound(mark.next);
    let mut walker = Walker::new(&*file.file, &file.identity, index.end);
    let mut has_producers = false;
    while at.end < index.end {
        let position = at.end;
        let step = walker.next(&at).map_err(|e| unreadable(position, e))?;
        let (header, bytes) = step.map_err(|_| changed(position))?;
        if position >= mark.end {
            has_producers |= header.producer_id >= 0;
            file.write_batch(position, [bytes, &[]], 0).map_err(LogError::io("write", &file.path))?;
        }
        at.add(&header, u64::MAX);
    }
    if (at.next, at.chain) != (index.next, index.chain) {
        return Err(changed(at.end).into());
    }
    file.file.set_len(len).map_err(LogError::io("cut", &file.path))?;
    Ok(has_producers)
}
