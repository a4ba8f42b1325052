//! Reads a whole log and checks all its batches, as a starting node would. The node may be running: damage counts only if it is found twice,
//! because files can change while they are read.

use super::overlay::Overlay;
use bytes::Bytes;
use log::storage::Storage;
use log::storage::file::FileStorage;
use log::{Damage, Journal, JournalConfig, Log, LogConfig, LogError, Recovery, Verify};
use protocol::batch::limits::MAX_BATCH_BYTES_CEILING;
use protocol::batch::{BatchError, Header, batches};
use serde::Serialize;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Number of bytes read at a time.
const CHUNK: usize = 4 << 20;

/// Content and condition of a log.
#[derive(Debug, Default, Serialize)]
pub(super) struct Summary {
    /// Its directory.
    log: PathBuf,
    /// First offset.
    pub(super) start: u64,
    /// Offset after the last record.
    pub(super) end: u64,
    /// Last leader epoch; for controllers, the last term.
    last_epoch: Option<u32>,
    pub(super) segments: usize,
    pub(super) bytes: u64,
    pub(super) batches: u64,
    pub(super) records: u64,
    /// An incomplete end that a starting node would cut off: file, position and reason.
    pub(super) torn_tail: Option<String>,
    /// The first damage: file, position and reason.
    pub(super) damage: Option<String>,
    /// Damage that was found only once. Normal while a node runs; otherwise the disk may be failing.
    pub(super) found_once: Option<String>,
}

/// Opens the log in `dir` without changing it. After a power failure, the last records may only be in the flush journal of the data directory;
/// they are included.
pub fn open(dir: &Path) -> Result<(Log, Recovery), LogError> {
    open_with(dir, Overlay::new)
}

fn open_with(dir: &Path, new_overlay: fn(Arc<dyn Storage>) -> Overlay) -> Result<(Log, Recovery), LogError> {
    let root = dir.ancestors().last().unwrap_or(dir);
    let overlay = || Arc::new(new_overlay(Arc::new(FileStorage::new(root))));
    let config =
        || LogConfig { max_batch_bytes: MAX_BATCH_BYTES_CEILING, verify: Verify::Everything, ..LogConfig::default() };
    let data_dir = dir.parent().filter(|parent| parent.ends_with("partitions")).and_then(Path::parent);
    if let Some(data_dir) = data_dir {
        let storage = overlay();
        let journal = Journal::new(storage.clone(), data_dir, JournalConfig::default());
        if journal.replay_one(dir).is_ok_and(|doubt| doubt.is_none())
            && let Ok(opened) = Log::open(storage, dir, config())
        {
            return Ok(opened);
        }
    }
    // If the journal cannot be read, for example because a running broker writes to it, the log is read without it. While a broker runs,
    // its logs are complete.
    Log::open(overlay(), dir, config())
}

/// Calls `each` with all batches after the offset `from`, until it returns false.
pub fn walk(log: &Log, from: u64, mut each: impl FnMut(&Header, &Bytes) -> bool) -> Result<(), LogError> {
    let mut next = from.max(log.start_offset());
    while next < log.end_offset() {
        let bytes = log.read(next, CHUNK, log.end_offset(), true)?;
        if bytes.is_empty() {
            return Ok(());
        }
        for batch in batches(&bytes) {
            // Parsing cannot fail here, since the log has checked these batches.
            let bad = |error: BatchError| LogError::from(Damage::new(log.dir(), 0, error.to_string()));
            let batch = batch.map_err(bad)?;
            let header = Header::parse(&batch).map_err(bad)?;
            next = header.next_offset();
            if !each(&header, &batch) {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Most attempts to read a log in which each attempt finds different damage.
pub(super) const TRIES: usize = 3;

/// Reads the whole log in `dir`. Damage is part of the result.
pub(super) fn summary(dir: &Path) -> Result<Summary, LogError> {
    confirmed(|| read(dir))
}

/// Reads until nothing is wrong or the same damage is found twice. A running node creates and deletes segments, and reuses their files for
/// other logs, so that a read may find damage that does not exist.
fn confirmed(mut read: impl FnMut() -> Result<(Summary, Option<LogError>), LogError>) -> Result<Summary, LogError> {
    let wrong = |found: &Result<(Summary, Option<LogError>), LogError>| match found {
        Ok((summary, error)) => error.as_ref().map(ToString::to_string).or_else(|| summary.torn_tail.clone()),
        Err(error) => Some(error.to_string()),
    };
    let (mut found, mut found_once) = (read(), None);
    for _ in 1..TRIES {
        let Some(before) = wrong(&found) else { break };
        if let Ok((_, Some(damage))) | Err(damage) = &found {
            found_once = Some(damage.to_string());
        }
        found = read();
        if wrong(&found).is_some_and(|now| now == before) {
            break;
        }
    }
    found.map(|(summary, damage)| {
        let damage = damage.map(|damage| damage.to_string());
        Summary { found_once: found_once.filter(|once| damage.as_ref() != Some(once)), damage, ..summary }
    })
}

/// Reads the log through the page cache and then from the disk, up to the first damage.
fn read(dir: &Path) -> Result<(Summary, Option<LogError>), LogError> {
    let mut summary = Summary { log: dir.to_path_buf(), ..Summary::default() };
    let (log, recovery) = match open(dir) {
        Ok(opened) => opened,
        Err(damage @ LogError::Damaged(_)) => return Ok((summary, Some(damage))),
        Err(error) => return Err(error),
    };
    summary.start = log.start_offset();
    summary.end = log.end_offset();
    summary.last_epoch = log.last_epoch();
    summary.segments = log.segments().len();
    summary.torn_tail = recovery.truncation.map(|truncation| {
        format!("{} at byte {}: {}", truncation.file.display(), truncation.position, truncation.reason)
    });
    let outcome = walk(&log, 0, |header, batch| {
        summary.batches += 1;
        summary.records += u64::from(header.record_count);
        summary.bytes += batch.len() as u64;
        true
    });
    // It holds a descriptor for each file.
    drop(log);
    match outcome.and_then(|()| open_with(dir, Overlay::past_cache).map(drop)) {
        Ok(()) => Ok((summary, None)),
        Err(damage @ LogError::Damaged(_)) => Ok((summary, Some(damage))),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::{BatchBuilder, Compression, stamp};

    fn append(log: &mut Log) {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(5, None, Some(b"value"), &[]).expect("a small record");
        let mut batch = builder.build().expect("a small batch");
        stamp(&mut batch, log.end_offset(), 1);
        log.append(log.end_offset(), &batch).expect("in order");
    }

    /// A log with three batches, and its only segment.
    fn filled() -> (tempfile::TempDir, PathBuf, PathBuf) {
        let (dir, path, mut log) = fresh();
        (0..3).for_each(|_| append(&mut log));
        log.close_clean().expect("no disk error");
        let segment = path.join(format!("{:020}.log", 0));
        (dir, path, segment)
    }

    fn fresh() -> (tempfile::TempDir, PathBuf, Log) {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("log");
        let storage = Arc::new(FileStorage::new(dir.path()));
        let (log, _) = Log::open(storage, &path, LogConfig::default()).expect("a fresh log opens");
        (dir, path, log)
    }

    #[test]
    fn a_log_is_read_and_not_changed() {
        let (_dir, path, segment) = filled();
        let before = std::fs::read(&segment).expect("readable");
        let summary = summary(&path).expect("readable");
        assert_eq!((summary.start, summary.end, summary.batches, summary.records), (0, 3, 3, 3));
        assert_eq!((summary.damage, summary.torn_tail), (None, None));
        assert_eq!(std::fs::read(&segment).expect("readable"), before);
        let (log, _) = open(&path).expect("readable");
        let mut offsets = Vec::new();
        walk(&log, 1, |header, _| {
            offsets.push(header.base_offset);
            true
        })
        .expect("nothing is damaged");
        assert_eq!(offsets, [1, 2]);
    }

    #[test]
    fn records_in_the_flush_journal_are_included() {
        let root = tempfile::tempdir().expect("a temporary directory");
        let path = root.path().join("partitions").join("one");
        std::fs::create_dir(root.path().join("partitions")).expect("writable");
        let storage: Arc<dyn Storage> = Arc::new(FileStorage::new(root.path()));
        let sizes = JournalConfig { file_bytes: 8 * 1024, least_jobs: 1, ..JournalConfig::default() };
        let journal = Arc::new(Journal::new(storage.clone(), root.path(), sizes));
        assert!(journal.replay().expect("nothing there").is_none());
        let (mut log, _) = Log::open(storage, &path, LogConfig::default()).expect("a fresh log opens");
        let segment = path.join(format!("{:020}.log", 0));
        let mut synced = None;
        for _ in 0..4 {
            append(&mut log);
            let job = log.flush_job().expect("dirty");
            let done = log::make_durable(Some(&journal), vec![job]).remove(0).expect("no disk error");
            if !done.is_journaled() {
                synced = Some(std::fs::read(&segment).expect("readable"));
            }
            log.flushed(done).expect("applied");
            journal.upkeep().expect("no disk error");
        }
        drop(log);
        // After a power failure the file has only what was synced.
        let synced = synced.expect("the first flush syncs the file");
        std::fs::write(&segment, &synced).expect("writable");
        let summary = summary(&path).expect("readable");
        assert_eq!((summary.end, summary.damage), (4, None));
        assert_eq!(std::fs::read(&segment).expect("readable"), synced);
    }

    #[test]
    fn damage_counts_if_it_is_found_twice() {
        let (_dir, path, _) = filled();
        let damaged = |at: u64| Ok((read(&path)?.0, Some(log::Damage::new(&path, at, "foreign").into())));
        let damage_at = |places: [Option<u64>; TRIES]| {
            let mut places = places.into_iter();
            let summary =
                confirmed(|| places.next().expect("at most three reads").map_or_else(|| read(&path), damaged));
            let summary = summary.expect("readable");
            (summary.damage.is_some(), summary.found_once.is_some(), places.len())
        };
        assert_eq!(damage_at([None, None, None]), (false, false, 2));
        assert_eq!(damage_at([Some(1), None, None]), (false, true, 1));
        assert_eq!(damage_at([Some(1), Some(1), None]), (true, false, 1));
        assert_eq!(damage_at([Some(1), Some(2), None]), (false, true, 0));
        assert_eq!(damage_at([Some(1), Some(2), Some(3)]), (true, true, 0));
    }

    #[test]
    fn a_log_without_damage_can_be_read_while_it_is_written() {
        let (_dir, path, mut log) = fresh();
        append(&mut log);
        log.sync().expect("no disk error");
        let done = std::sync::atomic::AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                // Limited, because each read takes longer than the one before.
                for _ in (0..10_000).take_while(|_| !done.load(std::sync::atomic::Ordering::Relaxed)) {
                    append(&mut log);
                    log.sync().expect("no disk error");
                }
            });
            let found: Vec<_> = (0..50).map(|_| read(&path).map(|(_, damage)| damage.map(|d| d.to_string()))).collect();
            done.store(true, std::sync::atomic::Ordering::Relaxed);
            assert!(found.iter().all(|found| matches!(found, Ok(None))), "{found:?}");
        });
    }

    #[test]
    fn damage_is_reported_with_file_and_position() {
        let (_dir, path, segment) = filled();
        let mut bytes = std::fs::read(&segment).expect("readable");
        let at = bytes.windows(5).position(|window| window == b"value").expect("three records have it");
        bytes[at] ^= 1;
        std::fs::write(&segment, &bytes).expect("writable");
        let damage = summary(&path).expect("readable").damage.expect("damage");
        assert!(damage.contains("00000000000000000000.log") && damage.contains("at byte"), "{damage}");
    }
}
