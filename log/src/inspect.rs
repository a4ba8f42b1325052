//! Looking at a log without changing its files: every batch, and what opening the log would find.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use protocol::batch::Header;
use protocol::batch::limits::MAX_BATCH_BYTES_CEILING;

use crate::engine::producer_snapshot::page_path;
use crate::engine::recovery::{Recovery, Truncation, check};
use crate::engine::shared::load_state;
use crate::engine::truncate::FORMER;
use crate::error::{Damage, LogError};
use crate::limits::{MAX_STATE_FILE_BYTES, SEGMENT_HEADER_BYTES};
use crate::segment::walk::{Stop, Walker};
use crate::segment::{Salt, SegmentFile, SegmentIndex, identity_of, marks_of, salt_at, segment_base, segment_path};
use crate::state_file::StateFile;
use crate::storage::{Storage, if_exists, read_up_to};

/// A batch in a segment file.
#[derive(Debug)]
pub struct StoredBatch<'a> {
    /// The segment file.
    pub file: &'a Path,
    /// Position in it, in bytes.
    pub position: u64,
    pub header: Header,
    /// The whole batch. Its checksum is right.
    pub bytes: &'a [u8],
    /// Whether it is above the end mark. Opening the log keeps it, but it may not be durable.
    pub above_mark: bool,
}

/// The first page of a segment, for tools that work on the file's bytes.
#[derive(Debug, Clone, Copy)]
pub struct SegmentHeader {
    salt: Salt,
    /// The position up to which the end mark covers the file.
    pub marked_end: u64,
}

impl SegmentHeader {
    /// `None` unless these bytes begin with a valid header.
    pub fn parse(file: &[u8]) -> Option<SegmentHeader> {
        let identity = identity_of(file).ok()?;
        Some(SegmentHeader { salt: identity.salt, marked_end: marks_of(file, &identity).first()?.1.end })
    }

    /// Whether the stored checksums cover the leader epochs, see [`crate::Log::cover_epochs`].
    pub fn covers_epochs(&self) -> bool {
        self.salt.covers_epochs()
    }

    /// Turns one batch into the bytes that this segment stores for it.
    pub fn add_salt(&self, batch: &mut [u8]) {
        self.salt.add_to(batch);
    }

    /// Turns stored bytes that begin with a batch into batches.
    pub fn remove_salt(&self, stored: &mut [u8]) {
        self.salt.restore(stored);
    }
}

/// What a segment contains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentReport {
    pub file: PathBuf,
    /// Offset of its first record.
    pub base: u64,
    /// Offset after its last complete batch.
    pub next: u64,
    /// Number of batches.
    pub batches: u64,
    /// Bytes up to the end of the last complete batch, with the header page.
    pub bytes: u64,
    /// Offset of its end mark.
    pub marked: u64,
    /// Whether it is complete and has a next one.
    pub finalized: bool,
    /// What follows the last complete batch; `None` if nothing or only zeros.
    pub stopped: Option<String>,
}

/// What a log directory contains.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogReport {
    pub start: u64,
    /// Segments in offset order, without those whose header cannot be read.
    pub segments: Vec<SegmentReport>,
    /// Why the log cannot be opened with [`crate::Verify::Everything`].
    pub damage: Option<Damage>,
    /// What opening would keep and cut off above the end mark.
    pub recovery: Recovery,
    /// A truncation to this offset is in progress. Opening the log would complete it first, so the damage check is
    /// skipped.
    pub truncating_to: Option<u64>,
}

/// Reads the log in `dir`, and calls `visit` for every complete batch in order. If a process is writing the log, its
/// end may look torn. Errors: a directory or file that cannot be read.
pub fn inspect(
    storage: &Arc<dyn Storage>,
    dir: &Path,
    visit: &mut dyn FnMut(&StoredBatch<'_>),
) -> Result<LogReport, LogError> {
    let mut report = LogReport::default();
    let entries = storage.list(dir).map_err(LogError::read(dir))?;
    let mut replaced_upto = 0;
    for base in entries.iter().filter_map(|e| segment_base(&e.name, "log")) {
        if base < replaced_upto {
            continue;
        }
        match SegmentFile::open(&**storage, &segment_path(dir, base)) {
            Ok(Ok(segment)) => {
                replaced_upto = segment.replaces_upto();
                report.segments.push(walk(&segment, visit)?);
            }
            Ok(Err(_)) | Err(LogError::Damaged(_)) => {}
            Err(other) => return Err(other),
        }
    }
    let recovery = load_state(storage, dir).and_then(|state| {
        report.start = state.as_ref().map_or(0, |state| state.start);
        report.truncating_to = state.and_then(|state| state.truncating).map(|end| end.next);
        if report.truncating_to.is_some() { Ok(Recovery::default()) } else { check(storage, dir) }
    });
    match recovery {
        Ok(recovery) => report.recovery = recovery,
        Err(LogError::Damaged(damage)) => report.damage = Some(damage),
        Err(other) => return Err(other),
    }
    Ok(report)
}

/// The offsets and the last leader epoch of a log that cannot be opened, as far as the names and headers of its segments tell. The log
/// may have had later ones. Errors: a directory or file that cannot be opened.
pub fn extent(storage: &dyn Storage, dir: &Path) -> Result<(Range<u64>, Option<u32>), LogError> {
    let entries = storage.list(dir).map_err(LogError::read(dir))?;
    let bases: Vec<u64> = entries.iter().filter_map(|entry| segment_base(&entry.name, "log")).collect();
    let (Some(&first), Some(&last)) = (bases.first(), bases.last()) else { return Ok((0..0, None)) };
    for base in bases.into_iter().rev() {
        match SegmentFile::open(storage, &segment_path(dir, base)) {
            Ok(Ok(segment)) => return Ok((first..segment.mark().next.max(last), segment.mark().epoch)),
            Ok(Err(_)) | Err(LogError::Damaged(_)) => {}
            Err(other) => return Err(other),
        }
    }
    Ok((first..last, None))
}

/// Like [`crate::Log::former`], for the log in `dir`.
pub fn former(storage: &dyn Storage, dir: &Path) -> Result<Option<PathBuf>, LogError> {
    let former = dir.join(FORMER);
    let entries = if_exists(storage.list(&former)).map_err(LogError::read(&former))?;
    Ok(entries.iter().flatten().any(|entry| segment_base(&entry.name, "log").is_some()).then_some(former))
}

/// Like [`crate::Log::load_durable_page`], for the log in `dir`.
pub fn durable_page(storage: &Arc<dyn Storage>, dir: &Path, name: &str) -> Result<Option<Vec<u8>>, LogError> {
    StateFile::new(storage.clone(), page_path(dir, name)).read()
}

/// Like [`crate::Log::load_snapshot_page`], for the log in `dir`. None if the page is missing or cannot be read.
pub fn snapshot_page(storage: &dyn Storage, dir: &Path, name: &str) -> Option<Vec<u8>> {
    let file = storage.open(&page_path(dir, name)).ok()?;
    read_up_to(&*file, 0, file.len().ok()?.min(MAX_STATE_FILE_BYTES) as usize).ok()
}

/// The bytes that a recovery is about to truncate in one segment, up to the size of the largest batch, and how many records their
/// headers announce. Trailing zeros may be missing.
pub fn torn_bytes(storage: &dyn Storage, cut: &Truncation) -> Result<(Vec<u8>, u64), LogError> {
    let file = storage.open(&cut.file).map_err(LogError::read(&cut.file))?;
    let (position, len) = (cut.position.max(SEGMENT_HEADER_BYTES), cut.bytes.min(MAX_BATCH_BYTES_CEILING as u64));
    let mut bytes = read_up_to(&*file, position, len as usize).map_err(LogError::read(&cut.file))?;
    salt_at(storage, &cut.file, &bytes).restore(&mut bytes);
    let (mut at, mut records) = (0, 0);
    while let Some(header) = bytes.get(at..).and_then(|rest| Header::parse(rest).ok()) {
        // Either field may be the damaged one.
        records += u64::from(header.record_count).min(u64::from(header.last_offset_delta) + 1);
        at += header.total_len();
    }
    Ok((bytes, records))
}

fn walk(segment: &SegmentFile, visit: &mut dyn FnMut(&StoredBatch<'_>)) -> Result<SegmentReport, LogError> {
    let mark = segment.mark();
    let mut index = SegmentIndex::new(&segment.identity);
    let mut walker = Walker::new(&*segment.file, &segment.identity, segment.len()?);
    let mut batches = 0;
    let stopped = loop {
        match walker.next(&index) {
            Ok(Ok((header, bytes))) => {
                let (file, position) = (segment.path.as_path(), index.end);
                visit(&StoredBatch { file, position, header, bytes, above_mark: position >= mark.end });
                batches += 1;
                index.add(&header, u64::MAX);
            }
            Ok(Err(Stop::Bad(why))) => break Some(why),
            Ok(Err(Stop::Limit | Stop::Zero)) => break None,
            Err(e) => break Some(format!("cannot be read: {e}")),
        }
    };
    Ok(SegmentReport {
        file: segment.path.clone(),
        base: segment.identity.base,
        next: index.next,
        batches,
        bytes: index.end,
        marked: mark.next,
        finalized: mark.finalized,
        stopped,
    })
}
