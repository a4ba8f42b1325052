//! Replays the previous process's journal at startup: writes the frames that are still valid back into their segments,
//! and removes the journal.
//!
//! Replay may be interrupted at any point and run again. The newest group of a crashed process may not be durable, so
//! it is synced before any end mark relies on it. The journal's files are removed only after their contents are synced
//! in the logs' own files, or after whatever could not be replayed has been durably recorded.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::Journal;
use super::frame::{self, ChainPosition, Content, Found, Frame};
use super::write_back::{UNFINISHED, parse_file_name};
use crate::error::{Damage, LogError};
use crate::limits::{JOURNAL_GROUP_ALIGN, JOURNAL_VERSION, SEGMENT_HEADER_BYTES};
use crate::segment::{SegmentEnd, SegmentFile, salt_at, segment_path};
use crate::state_file::StateFile;
use crate::storage::{ensure_dir, if_exists, read_up_to, remove_if_exists};

/// Describes records that were acknowledged as durable but could not be replayed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[must_use = "records may be missing"]
pub struct JournalLoss {
    /// Set if the journal itself is damaged. Any log may then be missing what was written since that log was last
    /// closed.
    all: Option<String>,
    /// Logs whose own files are damaged, by path below the data directory.
    logs: BTreeSet<String>,
}

impl JournalLoss {
    /// Nothing is missing.
    pub fn is_none(&self) -> bool {
        self.all.is_none() && self.logs.is_empty()
    }

    /// Whether records may be missing in the log in this directory.
    pub fn concerns(&self, dir: &Path) -> bool {
        self.all.is_some() || self.logs.iter().any(|log| dir.ends_with(log))
    }

    fn all(damage: &Damage) -> JournalLoss {
        JournalLoss { all: Some(damage.to_string()), logs: BTreeSet::new() }
    }
}

/// Bytes to be put back into a segment.
#[derive(Debug)]
struct Range<'a> {
    reset_count: u64,
    at: u64,
    end: SegmentEnd,
    bytes: &'a [u8],
}

struct File {
    number: u64,
    len: u64,
    path: PathBuf,
}

/// The complete groups of a file.
#[derive(Default)]
struct Groups {
    /// The groups in order, except for empty ones, which only prove that their predecessor was synced.
    found: Vec<Found>,
    /// Position after the last complete group.
    end: usize,
    /// Position of the last group in `found`, and the bytes from there up to `end`.
    newest: (u64, Vec<u8>),
    /// The bytes at `end` are not a valid group.
    torn: bool,
    /// Another group follows the invalid bytes at `end`, which proves that those bytes were once durable.
    damaged: bool,
    /// The body of the invalid group at `end`, if its head is intact.
    torn_body: Vec<u8>,
}

/// Takes a log's directory, the offset after some of its records, and their bytes.
type OnTorn<'a> = &'a dyn Fn(&Path, u64, &[u8]) -> Result<(), LogError>;

fn groups(bytes: &[u8], file_number: u64) -> Groups {
    let mut groups = Groups::default();
    let mut newest = 0;
    while let Some(group) = bytes.get(groups.end..).and_then(|rest| frame::read(rest, file_number)) {
        if groups.found.last().is_some_and(|last| last.position != group.before) {
            break;
        }
        let at = groups.end;
        groups.end += group.space;
        if !group.frames().is_empty() {
            newest = at;
            groups.found.push(group);
        }
    }
    groups.newest = (newest as u64, bytes.get(newest..groups.end).unwrap_or_default().to_vec());
    groups.damaged = frame::has_group_behind(bytes, groups.end, file_number);
    let rest = bytes.get(groups.end..).unwrap_or_default();
    groups.torn = groups.damaged || rest.iter().take(JOURNAL_GROUP_ALIGN).any(|b| *b != 0);
    groups.torn_body = frame::unchecked_body(rest, file_number).unwrap_or_default();
    groups
}

/// Looks for a group that was durable and is bad or missing.
fn find_gap(contents: &[(&File, Groups)]) -> Option<Damage> {
    let mut last: Option<(ChainPosition, &File, usize)> = None;
    for (file, groups) in contents {
        let gap = |file: &File, end: usize| {
            Some(Damage::new(&file.path, end as u64, "a group that was durable is bad or missing"))
        };
        // The first group of a file was written after the last one of the file before it.
        if let (Some((position, before, end)), Some(first)) = (last, groups.found.first())
            && position != first.before
        {
            return gap(before, end);
        }
        if groups.damaged {
            return gap(file, groups.end);
        }
        last = groups.found.last().map(|group| (group.position, *file, groups.end)).or(last);
    }
    None
}

impl Journal {
    /// Replays the whole journal and removes its files. Call this before any log in the data directory is opened.
    /// Returns what could not be replayed. Every start reports the same loss until [`Journal::loss_recorded`] is
    /// called.
    pub fn replay(&self) -> Result<JournalLoss, LogError> {
        self.replay_announcing(&|_, _, _| Ok(()))
    }

    /// Like [`Journal::replay`], but first passes on the frames of a last group that has a wrong checksum. Such a group is either
    /// unfinished, or was damaged after its records were acknowledged.
    pub fn replay_announcing(&self, on_torn: OnTorn<'_>) -> Result<JournalLoss, LogError> {
        let names = self.names()?;
        if names.iter().flatten().any(|name| name == UNFINISHED) {
            let unfinished = self.dir.join(UNFINISHED);
            remove_if_exists(&*self.storage, &unfinished).map_err(LogError::io("remove", &unfinished))?;
        }
        if names.is_some() {
            // The previous process may not have synced the journal's directory, even if that is empty now. A power failure must
            // not change the set of files once anything has been replayed, or a log has been written.
            self.sync_names()?;
        }
        let files = self.files(names.as_deref().unwrap_or_default());
        let missing = self.missing_file(&files)?;
        let file = self.loss_file();
        let mut loss = match file.load() {
            Err(LogError::Damaged(damage)) => JournalLoss::all(&damage),
            other => other?.map_or_else(JournalLoss::default, |bytes| decode_loss(&bytes)),
        };
        // An interrupted start may already have removed older files, so a log that it failed to replay must not be
        // replayed from the remaining ones.
        if loss.all.is_none() {
            let found = match &missing {
                Some(damage) => self.loss_of_file(damage)?,
                None => self.replay_files(&files, &|log| !loss.logs.contains(log), on_torn)?,
            };
            if !found.is_none() {
                loss.all = found.all;
                loss.logs.extend(found.logs);
                file.store_value(&loss)?;
            }
        }
        if names.is_some() || missing.is_some() {
            self.remove_list()?;
        }
        // Remove the oldest file first, because a newer file may hold the frame that releases a log.
        for file in &files {
            remove_if_exists(&*self.storage, &file.path).map_err(LogError::io("remove", &file.path))?;
            self.sync_names()?;
        }
        let mut state = self.state.lock();
        state.last_number = files.last().map_or(0, |file| file.number);
        state.ready = true;
        Ok(loss)
    }

    /// Looks for a file that is listed, but not among `files`.
    fn missing_file(&self, files: &[File]) -> Result<Option<Damage>, LogError> {
        let missing = self.listed_files()?.into_iter().find(|number| files.iter().all(|file| file.number != *number));
        Ok(missing.map(|number| Damage::new(&self.dir, 0, format!("file number {number} is missing"))))
    }

    /// Reports a missing file. The directory in which the loss is stored may be gone with it, and is then created again.
    fn loss_of_file(&self, damage: &Damage) -> Result<JournalLoss, LogError> {
        tracing::error!(%damage, "a file of the flush journal was removed: the newest records may be missing");
        ensure_dir(&*self.storage, &self.dir).map_err(LogError::room("create directory", &self.dir, 0))?;
        self.sync_root()?;
        Ok(JournalLoss::all(damage))
    }

    /// Replays only the log in `dir`, and keeps the journal's files. Meant for tools, with a storage that does not
    /// modify the disk. Returns what could not be replayed.
    pub fn replay_one(&self, dir: &Path) -> Result<JournalLoss, LogError> {
        let name = self.name(dir);
        let files = self.files(&self.names()?.unwrap_or_default());
        if let Some(damage) = self.missing_file(&files)? {
            return Ok(JournalLoss::all(&damage));
        }
        self.replay_files(&files, &|log| Some(log) == name, &|_, _, _| Ok(()))
    }

    /// Clears the stored loss. Call this after durably recording which logs may be missing records.
    pub fn loss_recorded(&self) -> Result<(), LogError> {
        self.loss_file().delete()
    }

    fn loss_file(&self) -> StateFile {
        StateFile::new(self.storage.clone(), self.dir.join("doubt"))
    }

    /// Replays nothing from a damaged journal, because the damaged part may have released a log.
    fn replay_files(
        &self,
        files: &[File],
        wanted: &dyn Fn(&str) -> bool,
        on_torn: OnTorn<'_>,
    ) -> Result<JournalLoss, LogError> {
        let damaged = |damage: Damage| {
            tracing::error!(%damage, "the flush journal is damaged: the newest records may be missing");
            Ok(JournalLoss::all(&damage))
        };
        let mut contents = Vec::new();
        for file in files {
            match self.read_groups(file)? {
                Ok(groups) => contents.push((file, groups)),
                Err(damage) => return damaged(damage),
            }
        }
        if let Some(damage) = find_gap(&contents) {
            return damaged(damage);
        }
        for mut body in contents.iter().map(|(_, groups)| &groups.torn_body[..]) {
            while let Some(Frame { log, content, bytes }) = frame::take_frame(&mut body) {
                if let Content::Range { end, .. } = content {
                    let (dir, mut batches) = (self.root.join(log), bytes.to_vec());
                    salt_at(&*self.storage, &segment_path(&dir, end.base), bytes).restore(&mut batches);
                    on_torn(&dir, end.next, &batches)?;
                }
            }
        }
        if let Some((file, groups)) = contents.iter().rfind(|(_, groups)| !groups.found.is_empty()) {
            self.write_again(file, &groups.newest)?;
        }
        let mut logs: BTreeMap<&str, Vec<Range<'_>>> = BTreeMap::new();
        let groups = contents.iter().flat_map(|(_, groups)| &groups.found);
        groups.flat_map(Found::frames).for_each(|frame| collect(&mut logs, frame));
        let mut loss = JournalLoss::default();
        for (log, ranges) in logs.iter().filter(|(log, _)| wanted(log)) {
            if let Err(damage) = self.replay_log(log, ranges)? {
                tracing::error!(log, %damage, "the flush journal cannot be put back into a log: its newest records may be missing");
                loss.logs.insert((*log).to_owned());
            }
        }
        Ok(loss)
    }

    /// Makes the newest group durable; all earlier groups were durable before it was written. The group is rewritten
    /// because its sync may have failed, in which case Linux has marked its pages as clean and another sync would not
    /// write them.
    fn write_again(&self, file: &File, (at, bytes): &(u64, Vec<u8>)) -> Result<(), LogError> {
        let opened = self.storage.open(&file.path).map_err(LogError::read(&file.path))?;
        opened.write_at(*at, bytes).map_err(LogError::io("write", &file.path))?;
        opened.sync().map_err(LogError::io("sync", &file.path))
    }

    /// The entries of the journal's directory, if that exists.
    fn names(&self) -> Result<Option<Vec<String>>, LogError> {
        let entries = if_exists(self.storage.list(&self.dir)).map_err(LogError::read(&self.dir))?;
        Ok(entries.map(|entries| entries.into_iter().map(|entry| entry.name).collect()))
    }

    /// The journal's files among these names, oldest first.
    fn files(&self, names: &[String]) -> Vec<File> {
        let file =
            |name: &str| parse_file_name(name).map(|(number, len)| File { number, len, path: self.dir.join(name) });
        let mut files: Vec<File> = names.iter().filter_map(|name| file(name)).collect();
        files.sort_unstable_by_key(|file| file.number);
        files
    }

    /// Reads the groups of a file. Repeats a read that fails, or that finds anything but zeros behind the last group.
    fn read_groups(&self, File { number, len, path }: &File) -> Result<Result<Groups, Damage>, LogError> {
        let file = self.storage.open(path).map_err(LogError::read(path))?;
        let there = file.len().map_err(LogError::read(path))?;
        if there != *len {
            let what = format!("the file has {there} bytes, and was created with {len}");
            return Ok(Err(Damage::new(path, there, what)));
        }
        let mut other = None;
        let mut read = || {
            let bytes = read_up_to(&*file, 0, there as usize)?;
            other = frame::other_version(&bytes, *number).or(other);
            Ok::<_, io::Error>(groups(&bytes, *number))
        };
        let first = match read() {
            Ok(groups) if !groups.torn => return Ok(Ok(groups)),
            other => other,
        };
        let second = read();
        if let Some(version) = other {
            // Fail without touching the journal, so that the build that wrote it can still be started.
            let what = format!("the flush journal has version {version}, this build reads {JOURNAL_VERSION}");
            return Err(LogError::read(path)(io::Error::new(io::ErrorKind::Unsupported, what)));
        }
        let quality = |groups: &Groups| (!groups.damaged, groups.end);
        Ok(match (first, second) {
            (Ok(first), Ok(second)) => Ok(if quality(&first) >= quality(&second) { first } else { second }),
            (Ok(groups), Err(_)) | (Err(_), Ok(groups)) => Ok(groups),
            (Err(_), Err(e)) => Err(Damage::new(path, 0, format!("cannot be read: {e}"))),
        })
    }

    /// Writes the ranges and their end marks into the segments of one log. The inner error means that a segment is
    /// damaged. A missing segment is skipped: either it was deleted, or opening the log will report it as missing.
    fn replay_log(&self, log: &str, ranges: &[Range<'_>]) -> Result<Result<(), Damage>, LogError> {
        if !Path::new(log).components().all(|part| matches!(part, Component::Normal(_))) {
            return Ok(Err(Damage::new(&self.dir, 0, format!("the journal names {log:?}, which is no log"))));
        }
        let dir = self.root.join(log);
        let mut rest = ranges;
        while let Some(Range { reset_count, end, .. }) = rest.first() {
            let same = rest.iter().take_while(|r| (r.reset_count, r.end.base) == (*reset_count, end.base)).count();
            let (now, later) = rest.split_at(same);
            rest = later;
            let path = segment_path(&dir, end.base);
            let open = || SegmentFile::open(&*self.storage, &path).and_then(|file| Ok(file?));
            let file = match open().or_else(|_| open()) {
                Err(LogError::Read { source, .. }) if source.kind() == io::ErrorKind::NotFound => continue,
                Err(LogError::Damaged(damage)) => return Ok(Err(damage)),
                other => other?,
            };
            if (file.identity.reset_count, file.identity.base) != (*reset_count, end.base) {
                continue;
            }
            if file.identity.is_as_compacted(&file.mark()) {
                // Compaction has replaced the segment that these bytes belonged to.
                continue;
            }
            for range in now {
                let len = file.len()?;
                if range.at < SEGMENT_HEADER_BYTES || range.at > len {
                    let what = format!("the journal has bytes for position {}, the file ends at {len}", range.at);
                    return Ok(Err(Damage::new(&path, len, what)));
                }
                let write = file.file.write_at(range.at, range.bytes);
                write.map_err(LogError::room("write", &path, range.bytes.len() as u64))?;
            }
            let newest = now.iter().map(|r| r.end).max_by_key(|end| end.next).unwrap_or(*end);
            file.write_back(newest.mark(), file.truncations())?;
        }
        Ok(Ok(()))
    }
}

fn decode_loss(bytes: &[u8]) -> JournalLoss {
    let unknown = |_| JournalLoss { all: Some("the record does not decode".to_owned()), logs: BTreeSet::new() };
    postcard::from_bytes(bytes).unwrap_or_else(unknown)
}

/// Adds a frame's range to its log's list or, for a `Released` frame, discards that list.
fn collect<'a>(logs: &mut BTreeMap<&'a str, Vec<Range<'a>>>, Frame { log, content, bytes }: Frame<'a>) {
    match content {
        Content::Range { reset_count, at, end } => {
            logs.entry(log).or_default().push(Range { reset_count, at, end, bytes })
        }
        Content::Released => drop(logs.remove(log)),
    }
}
