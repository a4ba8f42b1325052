//! The log's side of compaction: starting a compaction, and switching to the segments that it has written. Also fills
//! offset gaps when this log replicates a compacted one.

use std::collections::VecDeque;
use std::sync::Arc;

use protocol::batch;

use super::Log;
use super::segments::Frozen;
use super::shared::Basis;
use crate::compaction::{
    Compaction, CompactionPlan, CompactionRules, Finished, Ready, Source, Switched, compacted_upto, join_dates, plan,
};
use crate::error::LogError;
use crate::limits::SEGMENT_HEADER_BYTES;
use crate::segment::segment_path;

/// The cached size of the clean part of a segment that is only partly compacted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CleanPart {
    /// The cache key: the chain hash at the end of the segment, and the offset up to which the segment is compacted.
    of: (u64, u64),
    /// Size of the batches below that offset.
    bytes: u64,
}

impl Log {
    /// Plans the next compaction, see [`plan`]. If the previous compaction stopped in the middle of a segment, only the
    /// bytes after that point count as dirty.
    pub fn compaction_plan(&mut self, stable: u64, min_lag_ms: u64, now_ms: i64) -> Option<CompactionPlan> {
        let plan = plan(&self.segments(), stable, min_lag_ms, now_ms)?;
        let clean = self.clean_within(plan.from).min(plan.dirty_bytes);
        let (clean_bytes, dirty_bytes) = (plan.clean_bytes + clean, plan.dirty_bytes - clean);
        Some(CompactionPlan { clean_bytes, dirty_bytes, ..plan })
    }

    /// Compaction has left at most one record of each key below this offset. Zero if it has not run.
    pub fn deduplicated(&self) -> u64 {
        let has_run = self.frozen.values().next().is_some_and(|first| first.identity.is_as_compacted(&first.mark));
        if has_run { compacted_upto(&self.segments()) } else { 0 }
    }

    /// What [`Log::store_basis`] has stored since the last reset.
    pub fn basis(&self) -> Basis {
        self.basis
    }

    /// Stores the basis durably, if it has changed. Errors: `DiskFull` and I/O errors.
    pub fn store_basis(&mut self, basis: Basis) -> Result<(), LogError> {
        if basis == self.basis {
            return Ok(());
        }
        self.shared.check()?;
        let made = self.make_dir().and_then(|()| self.sync_name());
        self.shared.guard(made)?;
        self.shared.change_state(&mut self.shared.lock(), |state| state.basis = basis)?;
        self.basis = basis;
        Ok(())
    }

    /// Size of the batches below `from` in the segment that straddles `from`.
    fn clean_within(&mut self, from: u64) -> u64 {
        let Some((base, frozen)) = self.frozen.range(..from).next_back().filter(|(_, f)| f.mark.next > from) else {
            return 0;
        };
        let (base, of) = (*base, (frozen.mark.chain, from));
        if self.clean_part.is_none_or(|known| known.of != of) {
            // An index that cannot be read now may be readable later. Until then the whole segment counts as dirty.
            let Ok(segment) = self.segment_at(base) else { return 0 };
            let bytes = segment.index.floor(from).map_or(0, |entry| entry.position - SEGMENT_HEADER_BYTES);
            self.clean_part = Some(CleanPart { of, bytes });
        }
        self.clean_part.map_or(0, |known| known.bytes)
    }

    /// Starts a compaction of the finalized segments up to `upto`, see [`crate::compaction`]. Returns `None` if one is
    /// already running. The caller must keep `upto` at or below the last stable offset and the high watermark.
    pub fn compaction(&self, upto: u64, rules: CompactionRules) -> Result<Option<Compaction>, LogError> {
        self.shared.check()?;
        if Arc::strong_count(&self.compactions) > 1 {
            return Ok(None);
        }
        let finalized = self.frozen.values().take_while(|f| f.pending.is_none() && f.identity.base < upto);
        let sources: VecDeque<Source> = finalized.map(|f| Source { identity: f.identity, mark: f.mark }).collect();
        let from = compacted_upto(&self.segments());
        let upto = sources.back().map_or(from, |last| last.mark.next.min(upto));
        let log = (self.shared.clone(), self.generation);
        let only = self.compactions.clone();
        Ok(Some(Compaction::new(log, self.config.clone(), sources, (from, upto), rules, only)))
    }

    /// Swaps in the segment that a compaction has finished. Syncs nothing; the compaction's next step makes the swap
    /// durable. Returns `None` if the compaction has no segment ready for this log, if it has to rewrite the segment
    /// because the log's head was dropped, or if a job is dropping the head right now. Errors: `DiskFull`, after which
    /// the call can be retried, and I/O errors.
    pub fn switch(&mut self, compaction: &mut Compaction) -> Result<Option<Switched>, LogError> {
        self.shared.check()?;
        // A head job deletes segment files that it chose earlier, and could delete the new segment by mistake.
        if Arc::strong_count(&self.head_jobs) > 1 {
            return Ok(None);
        }
        let Some(ready) = compaction.take_ready(&self.shared, self.generation) else { return Ok(None) };
        let is_there = |source: &Source| self.frozen.contains_key(&source.identity.base);
        if !ready.sources.iter().all(is_there) {
            compaction.write_again(*ready);
            return Ok(None);
        }
        let path = segment_path(&self.dir, ready.segment.identity.base);
        if let Err(error) = self.storage.rename(&ready.segment.path, &path) {
            compaction.keep_ready(ready);
            return self.shared.guard(Err(LogError::room("rename", &path, 0)(error)));
        }
        Ok(Some(self.take_over(*ready, compaction)))
    }

    fn take_over(&mut self, ready: Ready, compaction: &mut Compaction) -> Switched {
        self.forgotten = self.forgotten.max(ready.forgotten);
        let (bases, first_file) = (ready.bases(), ready.first_file);
        let Finished { identity, mut mark, index, .. } = ready.segment;
        let (base, index) = (identity.base, Arc::new(index));
        self.shared.switched(&bases[1..]);
        let old: Vec<Frozen> = bases.iter().filter_map(|base| self.frozen.remove(base)).collect();
        if mark.dates.is_none() {
            // The old segments may have been given dates since the compaction began. If so, these dates still have to
            // be written into the new segment.
            mark.dates = old.iter().map(|frozen| frozen.mark.dates).reduce(join_dates).flatten();
            self.undated.extend(mark.dates.map(|_| base));
        }
        self.frozen.insert(base, Frozen { identity, mark, pending: None });
        self.loaded.retain(|base| !bases.contains(&base));
        self.loaded.insert(index.clone());
        compaction.switched(index, first_file);
        Switched {
            segments: old.len(),
            bytes_before: old.iter().map(|frozen| frozen.mark.end - SEGMENT_HEADER_BYTES).sum(),
            bytes_after: mark.end - SEGMENT_HEADER_BYTES,
            markers: ready.markers,
            forgotten: ready.forgotten,
            skipped: ready.skipped,
        }
    }

    /// Fills the offsets up to `upto` with empty batches. Used when this log replicates a compacted log whose next
    /// batch starts at `upto`. `epoch` is that batch's leader epoch, and is used only if this log has no epoch yet.
    pub fn append_gap(&mut self, upto: u64, epoch: u32) -> Result<(), LogError> {
        while self.end < upto {
            let batch = batch::gap(self.end, upto, self.last_epoch().unwrap_or(epoch));
            self.append(self.end, &batch)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use protocol::batch::{BatchBuilder, Compression};

    use super::*;
    use crate::compaction::Progress;
    use crate::storage::Storage;
    use crate::storage::memory::{Call, MemStorage, Op};
    use crate::{CompactionRules, LogConfig};

    /// A log of which one segment can be compacted.
    fn log(disk: &MemStorage) -> Log {
        disk.create_dir(Path::new("/log")).expect("directory");
        let (mut log, _) =
            Log::open(Arc::new(disk.clone()), Path::new("/log"), LogConfig::default()).expect("an empty disk");
        for base in 0..4 {
            let mut builder = BatchBuilder::new(Compression::None);
            builder.push(0, Some(b"key"), Some(b"value"), &[]).expect("small record");
            let mut batch = builder.build().expect("small batch");
            batch::stamp(&mut batch, base, 1);
            log.append(base, &batch).expect("there is room");
            log.roll().expect("there is room");
        }
        log.sync().expect("a sound disk");
        log
    }

    #[test]
    fn a_log_counts_as_deduplicated_only_once_readers_no_longer_get_the_old_values() {
        let mut log = log(&MemStorage::new());
        let mut compaction = log.compaction(4, CompactionRules::default()).expect("healthy").expect("the only one");
        while compaction.step(u64::MAX).expect("a sound disk") != Progress::Ready {}
        assert_eq!(log.deduplicated(), 0);
        log.switch(&mut compaction).expect("healthy").expect("it is ready");
        assert_eq!(log.deduplicated(), 4);
    }

    #[test]
    fn a_log_that_begins_above_zero_does_not_count_as_deduplicated() {
        let mut log = log(&MemStorage::new());
        log.reset(9).expect("a sound disk");
        log.append_gap(12, 1).expect("there is room");
        log.roll().expect("there is room");
        assert_eq!(log.deduplicated(), 0);
    }

    /// Flushes wait for the lock, and with them everybody whose records they make durable.
    #[test]
    fn the_log_is_not_locked_while_replaced_segments_are_removed() {
        let disk = MemStorage::new();
        let mut log = log(&disk);
        let mut compaction = log.compaction(4, CompactionRules::default()).expect("healthy").expect("the only one");
        while compaction.step(u64::MAX).expect("a sound disk") != Progress::Ready {}
        assert_eq!(log.switch(&mut compaction).expect("healthy").map(|switched| switched.segments), Some(4));
        let (shared, removed) = (log.shared.clone(), Arc::new(AtomicUsize::new(0)));
        let count = removed.clone();
        disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
            let is_segment = call.path.extension().is_some_and(|extension| extension == "log");
            if call.op == Op::SyncDir || (call.op == Op::Remove && is_segment) {
                assert!(shared.is_free(), "{call:?}");
                count.fetch_add(1, Ordering::Relaxed);
            }
            None
        })));
        while compaction.step(u64::MAX).expect("a sound disk") != Progress::Done {}
        assert_eq!(removed.load(Ordering::Relaxed), 4, "the directory and three segments");
    }

    /// On return the directory may belong to another log.
    #[test]
    fn nothing_is_removed_from_the_directory_of_a_closed_log() {
        let disk = MemStorage::new();
        let mut log = log(&disk);
        let mut compaction = log.compaction(4, CompactionRules::default()).expect("healthy").expect("the only one");
        while compaction.step(u64::MAX).expect("a sound disk") != Progress::Ready {}
        log.switch(&mut compaction).expect("healthy").expect("it is ready");
        log.close_clean().expect("a sound disk");
        disk.set_hook(Some(Box::new(|call: &Call<'_>| panic!("{call:?}"))));
        assert_eq!(compaction.step(u64::MAX).expect("a sound disk"), Progress::Done);
    }
}
