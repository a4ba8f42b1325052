//! An open segment file: creating, opening, writing batches and end marks, syncing.
//!
//! Only a truncation writes an end mark that is lower than the previous one. Once a sync has failed, every later sync
//! of the file fails too.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use protocol::batch::Header;

use super::header::{EndMark, FIRST_SEQ, Identity, encode_slot, marks_of, own_identity_of, slot_at};
use super::salt::Salt;
use crate::error::{Damage, LogError};
use crate::limits::{PAGE_BYTES, SEGMENT_HEADER_BYTES, SLOT_A_AT};
use crate::storage::{Shortage, Storage, StorageFile, read_up_to, remove_if_exists};

/// Padding written after a batch in a reused file. It extends to the end of the page, or to the end of the next page if
/// the remainder is shorter than a batch header.
static ZEROS: [u8; 2 * PAGE_BYTES as usize] = [0; 2 * PAGE_BYTES as usize];

/// Where [`SegmentFile::replace`] prepares a file. A start deletes it. It must not end in `log.tmp`, or a compaction would.
const REPLACEMENT: &str = "segment.tmp";

/// The end marks of an open file.
#[derive(Debug)]
pub(crate) struct Slots {
    seq: u64,
    /// The newest mark written, durable or not.
    pub(crate) mark: EndMark,
    /// How often this process has truncated the file. What was known of its bytes before a truncation does not hold
    /// after it.
    pub(crate) truncations: u64,
}

/// An open segment file, shared between the log and its flush jobs.
#[derive(Debug)]
pub(crate) struct SegmentFile {
    pub(crate) identity: Identity,
    pub(crate) path: PathBuf,
    pub(crate) file: Arc<dyn StorageFile>,
    slots: Mutex<Slots>,
    /// The end marks found on opening suggest that the previous process may have been truncating the file, and may not
    /// have synced the new length.
    pub(crate) maybe_truncated: bool,
    /// The error of the first failed sync. The mutex is held while syncing, because Linux reports a write-back error to
    /// only one of two concurrent syncs.
    failed: Mutex<Option<String>>,
}

pub(crate) fn segment_path(dir: &Path, base: u64) -> PathBuf {
    dir.join(format!("{base:020}.log"))
}

pub(crate) fn index_path(dir: &Path, base: u64) -> PathBuf {
    dir.join(format!("{base:020}.index"))
}

/// Base offset in a file name with the given extension.
pub(crate) fn segment_base(name: &str, extension: &str) -> Option<u64> {
    let stem = name.strip_suffix(extension)?.strip_suffix('.')?;
    (stem.len() == 20 && stem.bytes().all(|b| b.is_ascii_digit())).then(|| stem.parse().ok())?
}

/// The salt of the segment at `path`. If its header cannot be read, the one that `stored` shows, which begins with a batch.
pub(crate) fn salt_at(storage: &dyn Storage, path: &Path, stored: &[u8]) -> Salt {
    let segment = SegmentFile::open(storage, path).ok().and_then(Result::ok);
    segment.map_or_else(|| Salt::shown_in(path, stored), |segment| segment.identity.salt)
}

impl SegmentFile {
    /// Creates the file, preallocates `reserve` bytes (0 for none), and writes the header of an empty segment, without
    /// syncing. After `DiskFull` no file is left behind.
    pub(crate) fn create(
        storage: &dyn Storage,
        dir: &Path,
        identity: Identity,
        reserve: u64,
    ) -> Result<SegmentFile, LogError> {
        Self::create_at(storage, segment_path(dir, identity.base), identity, reserve)
    }

    /// Like [`Self::create`], but atomically replaces the segment with the same base offset. The header is durable before the file
    /// gets that name, because an earlier segment or the log's state may already vouch for it. The name is not synced. After
    /// `DiskFull` the old segment is still there.
    pub(crate) fn replace(
        storage: &dyn Storage,
        dir: &Path,
        identity: Identity,
        reserve: u64,
    ) -> Result<SegmentFile, LogError> {
        let (temporary, path) = (dir.join(REPLACEMENT), segment_path(dir, identity.base));
        let remove = || remove_if_exists(storage, &temporary).map_err(LogError::io("remove", &temporary));
        remove()?;
        let new = Self::create_at(storage, temporary.clone(), identity, reserve)?;
        new.sync()?;
        let renamed = storage.rename(&temporary, &path).map_err(LogError::room("rename", &path, 0));
        if matches!(renamed, Err(LogError::DiskFull { .. })) {
            remove()?;
        }
        renamed.map(|()| SegmentFile { path, ..new })
    }

    fn create_at(
        storage: &dyn Storage,
        path: PathBuf,
        identity: Identity,
        reserve: u64,
    ) -> Result<SegmentFile, LogError> {
        let file = storage.create(&path).map_err(LogError::room("create", &path, reserve))?;
        let reserved = if reserve > 0 { file.preallocate(reserve) } else { Ok(()) };
        let begun = reserved.map_err(LogError::room("preallocation", &path, reserve)).and_then(|()| {
            let page = identity.first_page();
            file.write_at(0, &page).map_err(LogError::room("write", &path, page.len() as u64))
        });
        match begun {
            Ok(()) => Ok(Self::new(path, identity, file)),
            Err(full @ LogError::DiskFull { .. }) => {
                storage.remove(&path).map_err(LogError::io("remove", &path))?;
                Err(full)
            }
            Err(error) => Err(error),
        }
    }

    /// Starts a segment in the spare file at `spare`, truncated to `len` bytes, without syncing. Returns `None` if the
    /// file is missing, or if disk space or file descriptors ran out, in which case the spare is deleted.
    pub(crate) fn reuse(
        storage: &dyn Storage,
        dir: &Path,
        identity: Identity,
        spare: &Path,
        len: u64,
    ) -> Result<Option<SegmentFile>, LogError> {
        let path = segment_path(dir, identity.base);
        let begin = || -> io::Result<Arc<dyn StorageFile>> {
            let file = storage.open(spare)?;
            if file.len()? > len {
                file.set_len(len)?;
            }
            // Before the rename, so that a process that dies in between leaves no segment without a header.
            file.write_parts_at(0, &[&identity.first_page(), &ZEROS[..PAGE_BYTES as usize]])?;
            storage.rename(spare, &path)?;
            Ok(file)
        };
        match begin() {
            Ok(file) => Ok(Some(Self::new(path, identity, file))),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) if Shortage::of(&e).is_some() => {
                storage.remove(spare).map_err(LogError::io("remove", spare)).map(|()| None)
            }
            Err(e) => Err(LogError::io("reuse", spare)(e)),
        }
    }

    fn new(path: PathBuf, identity: Identity, file: Arc<dyn StorageFile>) -> SegmentFile {
        let slots = Mutex::new(Slots { seq: FIRST_SEQ, mark: identity.initial_mark(), truncations: 0 });
        SegmentFile { identity, path, file, slots, maybe_truncated: false, failed: Mutex::new(None) }
    }

    /// Writes a batch and `zeros` zero bytes behind it. The batch comes in two parts; the first one has the whole
    /// header.
    pub(crate) fn write_batch(&self, at: u64, [head, rest]: [&[u8]; 2], zeros: usize) -> io::Result<()> {
        let salt = self.identity.salt;
        if salt.is_none() && zeros == 0 {
            return self.file.write_parts_at(at, &[head, rest]);
        }
        let (front, head) = head.split_at(Header::CRC_FROM);
        let mut front: [u8; Header::CRC_FROM] = front.try_into().expect("it was split there");
        salt.add_to(&mut front);
        self.file.write_parts_at(at, &[&front, head, rest, &ZEROS[..zeros]])
    }

    /// Opens a file and reads its first page. The inner error explains why the page is not a valid segment header.
    pub(crate) fn open(storage: &dyn Storage, path: &Path) -> Result<Result<SegmentFile, Damage>, LogError> {
        let file = storage.open(path).map_err(LogError::read(path))?;
        let page = match read_up_to(&*file, 0, SEGMENT_HEADER_BYTES as usize) {
            Ok(page) => page,
            Err(e) => return Err(Damage::new(path, 0, format!("header cannot be read: {e}")).into()),
        };
        if page.len() < SEGMENT_HEADER_BYTES as usize {
            let what = format!("segment header is cut off after {} bytes", page.len());
            return Ok(Err(Damage::new(path, page.len() as u64, what)));
        }
        let identity = match own_identity_of(&page, path) {
            Ok(identity) => identity,
            Err(what) => return Ok(Err(Damage::new(path, 0, what))),
        };
        let marks = marks_of(&page, &identity);
        let Some((seq, mark)) = marks.first().copied() else {
            return Ok(Err(Damage::new(path, SLOT_A_AT, "no end mark is valid")));
        };
        // A truncation writes the lower mark into one slot, truncates the file, and writes the mark into the other slot,
        // too. A process that dies within that last write leaves one valid mark.
        let maybe_truncated = marks.get(1).map_or(seq > FIRST_SEQ, |(_, older)| mark.next <= older.next);
        let slots = Mutex::new(Slots { seq, mark, truncations: 0 });
        Ok(Ok(SegmentFile { identity, path: path.to_owned(), file, slots, maybe_truncated, failed: Mutex::new(None) }))
    }

    /// Whether the file held another segment before this one.
    pub(crate) fn is_reused(&self) -> bool {
        self.identity.is_reused()
    }

    /// This segment supersedes all segments whose base offset is above its own and below the returned offset.
    pub(crate) fn replaces_upto(&self) -> u64 {
        let mark = self.mark();
        if self.identity.is_as_compacted(&mark) { mark.next } else { self.identity.base }
    }

    pub(crate) fn mark(&self) -> EndMark {
        self.slots.lock().mark
    }

    pub(crate) fn truncations(&self) -> u64 {
        self.slots.lock().truncations
    }

    /// Locks the end marks and the index file.
    pub(crate) fn slots(&self) -> MutexGuard<'_, Slots> {
        self.slots.lock()
    }

    /// Writes an end mark into the older slot, unsynced.
    pub(crate) fn write_mark(&self, slots: &mut Slots, mark: EndMark) -> Result<(), LogError> {
        let seq = slots.seq + 1;
        let slot = encode_slot(&self.identity, seq, &mark);
        self.file.write_at(slot_at(seq), &slot).map_err(LogError::io("write", &self.path))?;
        slots.seq = seq;
        slots.mark = mark;
        Ok(())
    }

    /// Syncs bytes that so far are durable only in the flush journal, together with the end mark that covers them. Does
    /// nothing if the file has been truncated since `truncations` was read.
    pub(crate) fn write_back(&self, mark: EndMark, truncations: u64) -> Result<(), LogError> {
        let mut slots = self.slots();
        if slots.truncations != truncations {
            return Ok(());
        }
        if mark.next > slots.mark.next {
            self.write_mark(&mut slots, mark)?;
        }
        drop(slots);
        self.sync()
    }

    /// fdatasync, one at a time. After a failure every call fails.
    pub(crate) fn sync(&self) -> Result<(), LogError> {
        let mut failed = self.failed.lock();
        let result = match &*failed {
            Some(cause) => Err(io::Error::other(format!("an earlier sync failed: {cause}"))),
            None => self.file.sync(),
        };
        if let Err(error) = &result {
            failed.get_or_insert_with(|| error.to_string());
        }
        result.map_err(LogError::io("sync", &self.path))
    }

    /// Opens the file again if it was closed while idle, before calls that must not fail for lack of a file descriptor.
    pub(crate) fn reopen(&self) -> io::Result<()> {
        self.file.reopen()
    }

    pub(crate) fn len(&self) -> Result<u64, LogError> {
        self.file.len().map_err(LogError::read(&self.path))
    }
}
