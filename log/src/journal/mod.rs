//! The flush journal of a data directory. It makes many small writes to different logs durable with one sync.
//!
//! 1. A group of frames contains new bytes of several logs. They are durable when the group is synced. A group is
//!    written only after the one before it was synced, so only the last one can be torn by a power failure. An empty group
//!    behind the last one shows that it was synced.
//! 2. Only bytes go through the journal. Everything else that makes them part of a log (file names, the log's state,
//!    earlier final marks) was made durable before, by a flush of the log's own files.
//! 3. Each frame has the end mark that its bytes deserve. The segment gets that mark when its own file is synced. Until
//!    then the bytes stay in the journal, and a start puts them back **before any log is opened**.
//! 4. The journal releases a log before it is truncated, closed or moved: the log's files are synced, and then a frame
//!    says so durably. So no start puts back what was cut off. A deleted log is released before another one begins in
//!    its place.
//!    Compaction may replace a segment whose bytes are still in the journal. Nothing is put back into the new one.
//! 5. There are two files. A full one is used again when everything in it is synced in the logs' own files. It gets a
//!    new number first, durably, and groups with another number do not count. If it had bytes of many logs, it also grows,
//!    because each of these logs costs a sync whenever a file is full.
//! 6. If there is no space for the journal, or none left in it, logs are synced by their own files. A failed write or
//!    sync of the journal poisons it and every log that uses it, and the process stops.
//! 7. If the journal is damaged, a start puts nothing back, and reports that the newest records of every log may be
//!    missing. If a log's own file is damaged, it reports only that log. A file that is listed (`file_list.rs`) and missing
//!    counts as damage to the journal.
//!
//! Locks are taken in this order: the log's, the journal's state, the slots of a segment. The state is locked while a
//! group is synced.

mod file_list;
mod frame;
mod release;
mod replay;
pub(crate) mod take;
mod write_back;

pub use frame::journaled_ranges;
pub use replay::JournalLoss;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use parking_lot::Mutex;

use self::file_list::FileList;
use self::frame::{ChainPosition, Group};
use crate::error::LogError;
use crate::limits::{JOURNAL_FILE_BYTES, JOURNAL_GROUP_ALIGN, JOURNAL_LEAST_JOBS, JOURNAL_RANGE_BYTES};
use crate::segment::{EndMark, SegmentFile};
use crate::storage::{Storage, StorageFile};

/// Sizes of a journal. The defaults are for a broker; tests use smaller ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JournalConfig {
    /// Size in bytes of each of its two files, until many logs make them grow.
    pub file_bytes: u64,
    /// With fewer eligible jobs than this, the journal is bypassed and each log syncs its own files.
    pub least_jobs: usize,
    /// A job with more bytes than this bypasses the journal and syncs the log's own file.
    pub range_bytes: u64,
}

impl Default for JournalConfig {
    fn default() -> Self {
        JournalConfig {
            file_bytes: JOURNAL_FILE_BYTES,
            least_jobs: JOURNAL_LEAST_JOBS,
            range_bytes: JOURNAL_RANGE_BYTES,
        }
    }
}

/// What must be synced in a segment before the journal may forget its bytes.
#[derive(Debug, Clone)]
struct WriteBack {
    file: Arc<SegmentFile>,
    mark: EndMark,
    truncations: u64,
}

impl WriteBack {
    fn run(&self) -> Result<(), LogError> {
        self.file.write_back(self.mark, self.truncations)
    }

    fn end(&self) -> (u64, u64) {
        (self.file.identity.base, self.mark.next)
    }
}

#[derive(Debug)]
struct JournalFile {
    number: u64,
    path: PathBuf,
    file: Arc<dyn StorageFile>,
    len: u64,
    /// Position of the next group.
    at: u64,
    /// It may have groups that a start needs.
    is_needed: bool,
    /// The logs that have frames in this file, by name. `None` if all of a log's bytes are already durable in its own
    /// files.
    logs: BTreeMap<String, Option<WriteBack>>,
    /// Once the file is full: what is left to be written back.
    not_written_back: Vec<WriteBack>,
}

impl JournalFile {
    fn new(number: u64, path: PathBuf, file: Arc<dyn StorageFile>, len: u64) -> JournalFile {
        JournalFile {
            number,
            path,
            file,
            len,
            at: 0,
            is_needed: false,
            logs: BTreeMap::new(),
            not_written_back: Vec::new(),
        }
    }
}

#[derive(Debug, Default)]
struct State {
    /// The previous process's journal has been replayed, so new groups may be written.
    ready: bool,
    failed: Option<String>,
    /// Another journal file should be created.
    wanted: bool,
    /// There was no space for a file at the last attempt.
    no_space: bool,
    last_number: u64,
    position: ChainPosition,
    open: Option<JournalFile>,
    /// The file that has filled up and is being written back.
    full: Option<JournalFile>,
    /// An empty file, ready to be opened next.
    spare: Option<JournalFile>,
    list: Option<FileList>,
}

/// The journal creates no files until [`Journal::upkeep`] finds that they would be useful.
#[derive(Debug)]
pub struct Journal {
    storage: Arc<dyn Storage>,
    root: PathBuf,
    dir: PathBuf,
    config: JournalConfig,
    state: Mutex<State>,
    keeps_list: AtomicBool,
    /// Held while creating files and writing back.
    upkeep: Mutex<()>,
    /// The threads that cannot go on until the full file is written back. Upkeep does not make them wait for zeros.
    hurried: AtomicUsize,
    /// Names of removed logs that are not released yet.
    removed: Mutex<BTreeSet<String>>,
    /// Held while releasing these.
    releasing: Mutex<()>,
}

impl State {
    fn files(&mut self) -> impl Iterator<Item = &mut JournalFile> {
        self.open.iter_mut().chain(&mut self.full)
    }

    /// The open file, if it has room for a group of `len` bytes. Opens the spare one if needed.
    fn room(&mut self, len: u64) -> Option<&mut JournalFile> {
        let fits = |file: &JournalFile| file.at + len + JOURNAL_GROUP_ALIGN as u64 <= file.len;
        if self.open.as_ref().is_some_and(|open| !fits(open)) {
            if self.full.is_some() {
                return None;
            }
            self.switch_files();
        }
        self.open = self.open.take().or_else(|| self.spare.take());
        self.open.as_mut().filter(|open| fits(open))
    }

    /// Retires the open file as the full one, and opens the spare. There must not already be a full file.
    fn switch_files(&mut self) {
        self.full = self.open.take().map(|file| {
            let not_written_back = file.logs.values().flatten().cloned().collect();
            JournalFile { not_written_back, ..file }
        });
        self.open = self.spare.take();
    }
}

impl Journal {
    /// The journal of the data directory `root`. Reads and writes nothing.
    pub fn new(storage: Arc<dyn Storage>, root: &Path, config: JournalConfig) -> Journal {
        Journal {
            storage,
            root: root.to_owned(),
            dir: root.join("journal"),
            config,
            state: Mutex::default(),
            keeps_list: AtomicBool::new(false),
            upkeep: Mutex::default(),
            hurried: AtomicUsize::new(0),
            removed: Mutex::default(),
            releasing: Mutex::default(),
        }
    }

    /// A group takes at most half of a file, so that there is room for the next one.
    fn is_one_group(&self, body: u64) -> bool {
        frame::space(body) <= self.config.file_bytes / 2
    }

    /// The name of the log in `dir`: its path below the data directory.
    pub(crate) fn name<'a>(&self, dir: &'a Path) -> Option<&'a str> {
        dir.strip_prefix(&self.root).ok()?.to_str().filter(|name| name.len() <= LONGEST_NAME)
    }

    fn check(&self, state: &State) -> Result<(), LogError> {
        match &state.failed {
            None => Ok(()),
            Some(cause) => Err(LogError::Poisoned { dir: self.dir.clone(), cause: cause.clone() }),
        }
    }

    /// Remembers the first failure. After that the journal takes nothing.
    fn guard<T>(&self, state: &mut State, result: Result<T, LogError>) -> Result<T, LogError> {
        if let Err(error) = &result {
            tracing::error!(dir = %self.dir.display(), %error, "the flush journal failed");
            state.failed.get_or_insert_with(|| error.to_string());
        }
        result
    }

    /// Writes a group into the open file, which has room for it, and syncs it.
    fn append(&self, state: &mut State, group: &Group) -> Result<(), LogError> {
        // Logs must be released even if there is no room for the list.
        self.list_open_file(state)?;
        let before = state.position;
        let open = state.open.as_mut().expect("the caller has made room, so a journal file is open");
        let (bytes, position) = group.to_frame(open.number, before);
        let written = open.file.write_at(open.at, &bytes).map_err(LogError::io("write", &open.path));
        let synced = written.and_then(|()| open.file.sync().map_err(LogError::io("sync", &open.path)));
        open.at += bytes.len() as u64;
        state.position = position;
        // Append an empty group as proof that this group was synced. It becomes durable with the next sync, and the
        // next real group overwrites it.
        let (proof, _) = Group::default().to_frame(open.number, position);
        let proved =
            synced.and_then(|()| open.file.write_at(open.at, &proof).map_err(LogError::io("write", &open.path)));
        self.guard(state, proved)
    }
}

/// Maximum length of a log's name. A partition's name has about 60 bytes.
const LONGEST_NAME: usize = 128;

/// Upper bound on a frame's size without the records: its numeric fields and the log's name.
const FRAME_BYTES: u64 = 256;
