//! Scans the directory of a log that a crash may have left behind. Corrupt or missing bytes below an end mark are
//! damage. Above the mark, the first corrupt batch or all-zero header ends the log, and whatever follows is reported
//! and truncated.
//!
//! A compacted segment supersedes every segment whose base offset lies within its range. The files of those segments
//! may still exist, or reappear after a crash. A compacted segment has its own chain hash, so only offsets and epochs
//! link it to its neighbours.
//!
//! Recovery relies on the order in which a flush makes things durable. An end mark past the start of a segment proves
//! that the previous segment is finalized, and that the log's state file says "not empty". A finalized segment proves that a
//! next segment exists. So if a segment has a torn header and the previous segment is not finalized, none of its records
//! was ever acknowledged.
//!
//! No stored chain hash covers the leader epoch of a batch above the end mark. The stored checksum does, after
//! [`super::Log::cover_epochs`]. In segments of older formats, a damaged epoch is accepted unless it is lower than the
//! previous batch's.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::config::{LogConfig, Verify};
use super::producer_snapshot::{SNAPSHOT_FILE, staged_for};
use super::segments::{Active, Frozen, OldBytes};
use super::shared::{DirState, load_state, state_path, store_state};
use super::truncate::{FORMER, truncate_files};
use crate::epochs::{EpochStart, EpochTable};
use crate::error::{Damage, LogError};
use crate::limits::SEGMENT_HEADER_BYTES;
use crate::segment::tail::{behind, in_dropped};
use crate::segment::walk::{Stop, Walker};
use crate::segment::{
    EndMark, SegmentEnd, SegmentFile, SegmentIndex, Times, index_path, read_index, segment_base, segment_path,
};
use crate::storage::{Storage, if_exists};

/// What opening a log found and did.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Recovery {
    /// The previous process closed the log cleanly, or the log does not exist. Recovery wrote nothing.
    pub clean: bool,
    /// Bytes of good batches above the end mark, which were kept and synced.
    pub kept_bytes: u64,
    /// What was cut off above the end mark.
    pub truncation: Option<Truncation>,
    /// The previous process was in the middle of a truncation, which recovery has completed.
    pub finished_truncation: bool,
    /// The log ended in a reused file, followed by bytes that may be stale. Lost records cannot be detected there, so a
    /// restart proves nothing about unsynced records.
    pub old_bytes: bool,
}

/// The tail of a log that recovery truncated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Truncation {
    /// The file that was truncated.
    pub file: PathBuf,
    /// Its new length in bytes.
    pub position: u64,
    /// Number of bytes truncated, including later segments but not trailing zeros. In a reused file, the length of the
    /// unfinished batch.
    pub bytes: u64,
    /// Complete batches among them.
    pub whole_batches: u64,
    /// Why the first of them was not kept.
    pub reason: String,
    /// Only a single, partially written batch was truncated. A process crash can leave no more than that; a power failure
    /// can.
    pub one_unfinished: bool,
}

impl Recovery {
    /// Whether nothing was cut off, or only one unfinished batch. If the machine has not rebooted either, nothing that
    /// was acknowledged is missing.
    pub fn truncated_at_most_one_unfinished_batch(&self) -> bool {
        self.truncation.as_ref().is_none_or(|truncation| truncation.one_unfinished) && !self.old_bytes
    }
}

/// A segment's base offset and its file, or an error if the segment's header is incomplete.
type Found = (u64, Result<SegmentFile, Damage>);

/// What the directory contains, for [`super::Log::open`].
pub(super) struct Scan<'a> {
    storage: &'a Arc<dyn Storage>,
    dir: &'a Path,
    config: &'a LogConfig,
    pub(super) dir_exists: bool,
    /// The former log has segments, see [`super::Log::former`].
    pub(super) has_former: bool,
    pub(super) has_producer_snapshot: bool,
    pub(super) staged_pages: Vec<String>,
    /// The reset count of the former log.
    former_resets: Option<u64>,
    /// Segments that belong to the former log, but that a crash has left in the main directory.
    pub(super) of_former: Vec<u64>,
    pub(super) state: DirState,
    pub(super) recovery: Recovery,
    pub(super) frozen: BTreeMap<u64, Frozen>,
    /// The last segment so far, if it is not finalized.
    pub(super) active: Option<Active>,
    pub(super) epochs: EpochTable,
    pub(super) durable_end: u64,
    /// The directory's entries may not be durable.
    pub(super) names_unsynced: bool,
    pub(super) garbage: Vec<PathBuf>,
    /// A batch or a segment above the end mark was not accepted.
    met_bad_bytes: bool,
}

/// Looks for damage without changing anything, for [`crate::inspect`].
pub(crate) fn check(storage: &Arc<dyn Storage>, dir: &Path) -> Result<Recovery, LogError> {
    let config = LogConfig { verify: Verify::Everything, ..LogConfig::default() };
    scan_once(storage, dir, &config).map(|scan| scan.recovery)
}

/// Reads the directory. Changes nothing, except that it finishes a truncation.
///
/// Records above the end mark may have been acknowledged, so one bad read must not end the log. A second scan has to confirm such an
/// end. If it does not, a third one decides.
pub(super) fn scan<'a>(
    storage: &'a Arc<dyn Storage>,
    dir: &'a Path,
    config: &'a LogConfig,
) -> Result<Scan<'a>, LogError> {
    let first = scan_once(storage, dir, config)?;
    if !first.met_bad_bytes && first.recovery.truncation.is_none() {
        return Ok(first);
    }
    let (end, recovery) = (first.end_offset(), first.recovery.clone());
    // Frees its file descriptors.
    drop(first);
    let confirmed = Some(scan_once(storage, dir, config)?)
        .filter(|second| second.end_offset() == end && second.recovery == recovery);
    confirmed.map_or_else(|| scan_once(storage, dir, config), Ok)
}

fn scan_once<'a>(storage: &'a Arc<dyn Storage>, dir: &'a Path, config: &'a LogConfig) -> Result<Scan<'a>, LogError> {
    let entries = if_exists(storage.list(dir)).map_err(LogError::read(dir))?;
    let state = match &entries {
        Some(_) => load_state(storage, dir)?,
        None => None,
    };
    let is_there = entries.iter().flatten().any(|entry| entry.name == FORMER);
    let (has_former, former_resets) = if is_there { look_at_former(storage, dir)? } else { (false, None) };
    let names: Vec<String> = entries.iter().flatten().map(|e| e.name.clone()).collect();
    let mut scan = Scan {
        storage,
        dir,
        config,
        dir_exists: entries.is_some(),
        has_former,
        has_producer_snapshot: entries.iter().flatten().any(|entry| entry.name == SNAPSHOT_FILE),
        staged_pages: names.iter().filter(|name| staged_for(name).is_some()).cloned().collect(),
        former_resets,
        of_former: Vec::new(),
        state: state.unwrap_or_else(DirState::new),
        recovery: Recovery::default(),
        frozen: BTreeMap::new(),
        active: None,
        epochs: EpochTable::new(),
        durable_end: 0,
        names_unsynced: false,
        garbage: Vec::new(),
        met_bad_bytes: false,
    };
    let bases = scan.sort_names(&names)?;
    let segments = scan.load(&bases)?;
    scan.join(segments)?;
    scan.check_epochs()?;
    scan.finish();
    Ok(scan)
}

/// Whether the former log has segments, and how often it was reset.
fn look_at_former(storage: &Arc<dyn Storage>, dir: &Path) -> Result<(bool, Option<u64>), LogError> {
    let former = dir.join(FORMER);
    let entries = storage.list(&former).map_err(LogError::read(&former))?;
    let state = match load_state(storage, &former) {
        // A former log with a damaged state file cannot be opened anyway.
        Err(LogError::Damaged(_)) => None,
        other => other?,
    };
    Ok((entries.iter().any(|entry| segment_base(&entry.name, "log").is_some()), state.map(|state| state.reset_count)))
}

impl Scan<'_> {
    /// Returns the base offsets of the segments, in order. Marks temporary files and orphaned indexes as garbage.
    fn sort_names(&mut self, names: &[String]) -> Result<Vec<u64>, LogError> {
        let mut bases: Vec<u64> = names.iter().filter_map(|n| segment_base(n, "log")).collect();
        bases.sort_unstable();
        if let Some(end) = self.state.truncating {
            let later: Vec<u64> = bases.iter().copied().filter(|b| *b > end.base).collect();
            self.finish_truncation(&end, &later)?;
            bases.retain(|b| *b <= end.base);
        }
        let is_garbage = |name: &&String| {
            name.ends_with(".tmp")
                || segment_base(name, "index").is_some_and(|base| bases.binary_search(&base).is_err())
        };
        self.garbage.extend(names.iter().filter(is_garbage).map(|name| self.dir.join(name)));
        Ok(bases)
    }

    fn finish_truncation(&mut self, end: &SegmentEnd, later: &[u64]) -> Result<(), LogError> {
        let path = segment_path(self.dir, end.base);
        let file = match SegmentFile::open(&**self.storage, &path) {
            Err(LogError::Read { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                return Err(Damage::new(&path, 0, "segment is missing").into());
            }
            other => other??,
        };
        check_len(&file, end.end)?;
        // The state file that records the truncation may not be durable yet. Sync it before any file is changed.
        self.storage.try_sync_dir(self.dir).map_err(LogError::opening("sync of directory", self.dir))?;
        truncate_files(&**self.storage, self.dir, &file, end.mark(), later)?;
        self.state.truncating = None;
        store_state(self.storage, self.dir, &self.state)?;
        self.recovery.finished_truncation = true;
        Ok(())
    }

    fn discard(&mut self, base: u64) {
        self.garbage.push(segment_path(self.dir, base));
        self.garbage.push(index_path(self.dir, base));
    }

    /// Reads the header of every segment written since the log was last reset. Only the last file stays open, since a
    /// log may have more segments than the process has file descriptors. The others are reopened one at a time, in
    /// [`check_len`].
    fn load(&mut self, bases: &[u64]) -> Result<Vec<Found>, LogError> {
        let mut segments = Vec::new();
        let mut replaced_upto = 0;
        for &base in bases {
            if base < replaced_upto {
                self.discard(base);
                continue;
            }
            let path = segment_path(self.dir, base);
            let segment = SegmentFile::open(&**self.storage, &path)?;
            if let Ok(segment) = &segment {
                let identity = segment.identity;
                if identity.reset_count < self.state.reset_count && self.state.empty {
                    if self.former_resets == Some(identity.reset_count) {
                        self.has_former = true;
                        self.of_former.push(base);
                    }
                    self.discard(base);
                    continue;
                }
                if identity.base != base || identity.reset_count != self.state.reset_count {
                    let what = format!(
                        "segment begins at {} after {} resets, expected {base} after {}",
                        identity.base, identity.reset_count, self.state.reset_count
                    );
                    return Err(Damage::new(&path, 0, what).into());
                }
                replaced_upto = segment.replaces_upto();
                if bases.last() != Some(&base) {
                    segment.file.close_idle(&path);
                }
            }
            segments.push((base, segment));
        }
        // Discard segments below the log start whose removal was not durable. Only finalized segments are ever removed, so
        // each of them has a successor. One may come back without its final mark, if the sync of that had failed.
        while segments.len() > 1 && segments[1].0 <= self.state.start {
            let has_advanced = |s: &SegmentFile| s.mark().finalized || s.mark().next > s.identity.base;
            let is_passed =
                |s: &SegmentFile| s.mark().next <= segments[1].0 && segments[1].1.as_ref().is_ok_and(has_advanced);
            if segments[0].1.as_ref().is_ok_and(|s| !s.mark().finalized && !is_passed(s)) {
                break;
            }
            let (base, _) = segments.remove(0);
            self.discard(base);
        }
        Ok(segments)
    }

    /// Checks that the segments continue each other, and reads those that are not finalized.
    fn join(&mut self, segments: Vec<Found>) -> Result<(), LogError> {
        let mut last: Option<EndMark> = None;
        let mut was_compacted = false;
        let bases: Vec<u64> = segments.iter().map(|(base, _)| *base).collect();
        for (i, (base, segment)) in segments.into_iter().enumerate() {
            let acknowledged = last.map_or(!self.state.empty, |mark| mark.finalized);
            let segment = match segment {
                Ok(segment) => segment,
                Err(damage) if acknowledged => return Err(damage.into()),
                Err(damage) => {
                    self.drop_from(&bases[i..], &damage.what)?;
                    break;
                }
            };
            let mark = segment.mark();
            let advanced = mark.finalized || mark.next > base;
            if advanced && self.state.empty {
                let what = "the log's state is missing or says that nothing was durable, but an end mark says it was";
                return Err(Damage::new(&state_path(self.dir), 0, what).into());
            }
            let is_compacted = segment.identity.compacted.is_some();
            if was_compacted || is_compacted {
                last = last.map(|mark| EndMark { chain: segment.identity.chain, ..mark });
            }
            was_compacted = is_compacted;
            if let Some(why) = self.does_not_continue(last, &segment) {
                if acknowledged || advanced {
                    return Err(Damage::new(&segment.path, 0, why).into());
                }
                self.drop_from(&bases[i..], &why)?;
                break;
            }
            if last.is_none() {
                self.begin_epochs(&segment)?;
            }
            if let Some(before) = self.active.take() {
                self.frozen.insert(before.index.base, before.freeze());
            }
            last =
                Some(if mark.finalized { self.take_finalized(segment, mark)? } else { self.take_tail(segment, mark)? });
        }
        self.check_last(last)
    }

    /// Explains why a segment does not continue the one that ends at `last` or, without `last`, cannot be the log's
    /// first segment. `None` if the segment fits.
    fn does_not_continue(&self, last: Option<EndMark>, segment: &SegmentFile) -> Option<String> {
        let (identity, start) = (segment.identity, self.state.start);
        match last {
            Some(last) if (last.next, last.chain, last.epoch) != (identity.base, identity.chain, identity.epoch) => {
                Some(format!("segment at {} does not continue the one that ends at {}", identity.base, last.next))
            }
            None if identity.base > start || (self.state.empty && identity.base != start) => {
                Some(format!("first segment begins at {}, the log at {start}", identity.base))
            }
            None if self.state.empty && self.state.epochs.is_empty() => identity
                .epoch
                .map(|epoch| format!("first segment continues epoch {epoch}, but the log has had no records")),
            _ => None,
        }
    }

    /// Restores from the state file the leader epoch that was current just before the first segment.
    fn begin_epochs(&mut self, first: &SegmentFile) -> Result<(), LogError> {
        let dropped = |e: &&EpochStart| e.start < first.identity.base;
        let Some(last) = self.state.epochs.iter().rfind(dropped) else {
            return Ok(());
        };
        if Some(last.epoch) != first.identity.epoch {
            let what = format!("epoch {} of dropped segments is not the one before the first kept", last.epoch);
            return Err(Damage::new(&state_path(self.dir), 0, what).into());
        }
        self.epochs.assign(last.epoch, last.start);
        Ok(())
    }

    fn take_epochs(&mut self, index: &SegmentIndex) {
        index.epochs.iter().for_each(|(epoch, start)| self.epochs.assign(*epoch, *start));
    }

    fn take_finalized(&mut self, file: SegmentFile, mark: EndMark) -> Result<EndMark, LogError> {
        check_len(&file, mark.end)?;
        let identity = file.identity;
        let everything = self.config.verify == Verify::Everything;
        if everything || mark.epoch != identity.epoch {
            let stored = if everything { None } else { self.stored_index(identity.base) };
            let index = match stored.filter(|index| index.matches(&identity, &mark)) {
                Some(index) => index,
                None => self.walk_to_mark(&file, mark, SegmentIndex::new(&identity))?,
            };
            self.take_epochs(&index);
        }
        self.frozen.insert(identity.base, Frozen { identity, mark, pending: None });
        Ok(mark)
    }

    fn stored_index(&self, base: u64) -> Option<SegmentIndex> {
        read_index(&**self.storage, self.dir, base).ok().flatten()
    }

    /// Extends `index` up to the end mark, and checks that the batches on the way are intact and match the mark.
    fn walk_to_mark(
        &self,
        file: &SegmentFile,
        mark: EndMark,
        mut index: SegmentIndex,
    ) -> Result<SegmentIndex, LogError> {
        let stop = walk(file, mark.end, &mut index, self.config)?;
        if stop == Stop::Limit && index.matches(&file.identity, &mark) {
            return Ok(index);
        }
        let what = match stop {
            Stop::Bad(why) => format!("below the end mark: {why}"),
            Stop::Zero => "below the end mark: zeros instead of a batch".into(),
            Stop::Limit => "the batches below the end mark do not match its offset and chain hash".into(),
        };
        Err(Damage::new(&file.path, index.end, what).into())
    }

    /// Adopts an unfinalized segment, including the valid batches above its end mark. Returns the end of the last valid
    /// batch.
    fn take_tail(&mut self, file: SegmentFile, mark: EndMark) -> Result<EndMark, LogError> {
        let len = check_len(&file, mark.end)?;
        let stored = match self.config.verify {
            Verify::Tail => self.stored_index(file.identity.base),
            Verify::Everything => None,
        };
        let stored = stored.filter(|index| index.belongs(&file.identity) && index.end <= mark.end);
        let index_file_end = stored.as_ref().map_or(SEGMENT_HEADER_BYTES, |index| index.end);
        // If the index file does not lead to the end mark, it is stale.
        let quick = stored.and_then(|index| self.walk_to_mark(&file, mark, index).ok());
        let mut index = match quick {
            Some(index) => index,
            None => self.walk_to_mark(&file, mark, SegmentIndex::new(&file.identity))?,
        };
        if mark.times != Times::Unchecked {
            index.times = mark.times;
        }
        let stop = walk(&file, len, &mut index, self.config)?;
        self.recovery.kept_bytes += index.end - mark.end;
        self.met_bad_bytes |= matches!(stop, Stop::Bad(_));
        // The mark says nothing about the headers above it.
        if index.end > mark.end {
            index.times = if index.times == Times::InHeaders { Times::Unchecked } else { index.times.truncated() };
        }
        if stop != Stop::Limit {
            self.recovery.old_bytes |= file.is_reused();
            let left = behind(&*file.file, &file.identity, &index);
            let left = left.map_err(|e| unreadable(&file, index.end, &e))?;
            if left.bytes > 0 {
                self.recovery.truncation = Some(Truncation {
                    file: file.path.clone(),
                    position: index.end,
                    bytes: left.bytes,
                    whole_batches: left.whole_batches,
                    reason: if let Stop::Bad(why) = stop { why } else { "zeros instead of a batch".into() },
                    one_unfinished: left.one_unfinished,
                });
            }
        }
        // The arrival times of batches above the mark are unknown.
        index.dates = mark.dates.filter(|_| index.end == mark.end);
        self.take_epochs(&index);
        let end = index.mark(false);
        let (file, allocated, old_bytes) = (Arc::new(file), index.end, OldBytes::default());
        self.active = Some(Active { file, index: Arc::new(index), allocated, old_bytes, index_file_end });
        Ok(end)
    }

    /// Discards segments in which no record was ever acknowledged, and adds their contents to the recovery report.
    fn drop_from(&mut self, bases: &[u64], why: &str) -> Result<(), LogError> {
        self.met_bad_bytes = true;
        for &base in bases {
            let path = segment_path(self.dir, base);
            let file = self.storage.open(&path).map_err(LogError::read(&path))?;
            let (left, is_reused) = in_dropped(&*file, &path).map_err(LogError::read(&path))?;
            self.recovery.old_bytes |= is_reused;
            self.discard(base);
            if left.bytes == 0 {
                continue;
            }
            let truncation = self.recovery.truncation.get_or_insert_with(|| {
                let before = self.active.as_ref().map(|active| (active.file.path.clone(), active.index.end));
                let (file, position) = before.unwrap_or((path, 0));
                Truncation { file, position, bytes: 0, whole_batches: 0, reason: why.to_owned(), one_unfinished: false }
            });
            truncation.bytes += left.bytes;
            truncation.whole_batches += left.whole_batches;
            truncation.one_unfinished = false;
        }
        Ok(())
    }

    fn check_last(&self, last: Option<EndMark>) -> Result<(), LogError> {
        match last {
            Some(last) if last.finalized => {
                let path = segment_path(self.dir, last.next);
                Err(Damage::new(&path, 0, "segment is missing: the one before it is sealed, so it existed").into())
            }
            None if !self.state.empty => {
                let path = segment_path(self.dir, self.state.start);
                Err(Damage::new(&path, 0, "all segments are missing, but records were durable").into())
            }
            _ => Ok(()),
        }
    }

    fn end_offset(&self) -> u64 {
        self.active.as_ref().map_or(self.state.start, |active| active.index.next)
    }

    fn check_epochs(&mut self) -> Result<(), LogError> {
        self.epochs.trim_head(self.state.start);
        self.epochs.load_past(&self.state.past);
        let end = self.end_offset();
        if end < self.state.start {
            let what = format!("log ends at {end}, below its start {}", self.state.start);
            let (file, position) = self.active.as_ref().map_or((self.dir, 0), |a| (a.file.path.as_path(), a.index.end));
            return Err(Damage::new(file, position, what).into());
        }
        if end > self.state.start && self.epochs.epoch_at(self.state.start).is_none() {
            let what = format!("no leader epoch is known at the log start {}", self.state.start);
            return Err(Damage::new(&state_path(self.dir), 0, what).into());
        }
        Ok(())
    }

    fn finish(&mut self) {
        let recovery = &mut self.recovery;
        let pending = self.frozen.values().find_map(|f| f.pending.as_ref()).map(|(file, _)| file.mark());
        let nothing_truncated = recovery.truncation.is_none() && !recovery.old_bytes;
        let untouched = recovery.kept_bytes == 0 && nothing_truncated && pending.is_none();
        let mark = self.active.as_ref().map(|a| a.file.mark());
        recovery.clean = untouched && !recovery.finished_truncation && mark.is_none_or(|m| m.closed);
        let proved = self.active.as_ref().is_some_and(|a| a.file.mark().next > a.index.base);
        self.names_unsynced = self.dir_exists && !(untouched && proved);
        self.durable_end = pending.or(mark).map_or(self.state.start, |m| m.next);
    }
}

fn unreadable(file: &SegmentFile, position: u64, error: &io::Error) -> Damage {
    Damage::new(&file.path, position, format!("cannot be read: {error}"))
}

fn walk(file: &SegmentFile, limit: u64, index: &mut SegmentIndex, config: &LogConfig) -> Result<Stop, LogError> {
    let stop = Walker::new(&*file.file, &file.identity, limit).run(index, config.index_interval_bytes);
    Ok(stop.map_err(|e| unreadable(file, index.end, &e))?)
}

/// Length of the file. If it ends before its end mark, it has lost durable bytes.
fn check_len(file: &SegmentFile, end: u64) -> Result<u64, LogError> {
    // Reopen here, where running out of file descriptors is reported as such. In a later read it would look like
    // damage.
    file.reopen().map_err(LogError::read(&file.path))?;
    let len = file.len()?;
    if len < end {
        let what = format!("file ends at byte {len}, its end mark says {end}");
        return Err(Damage::new(&file.path, len, what).into());
    }
    Ok(len)
}
