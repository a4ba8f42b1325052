//! The last write before a crash, if a start cannot read it. It was either never finished, or damaged after it was acknowledged, and its
//! bytes do not tell which. So they are kept, and health names the offsets if no other replica takes over.
//!
//! A file is durable in `strays/` before recovery removes the evidence. Its name ends in `.cut` until the log's new end is known, and then
//! in `.torn`. Once the partition has a leader, it moves to the kept tails.
//!
//! The name is the report, so a full disk gets an empty file. If even that fails, so does the start, and the evidence stays for the next one.
//!
//! Invariant: the report is durable before the replica leads. That must need no room, so the start puts an empty *marker* beside each
//! `.torn` file, and the file is reported once its marker is removed.

use log::data_dir::{DataDir, parse_partition};
use log::storage::Shortage;
use log::{LogError, Truncation};
use protocol::ids::{TopicId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::Opened;
use super::set_aside::{Label, TORN, acknowledged_dir, dismissed_dir, free_name, names, parse};
use super::strays::remove_copy;
use crate::limits::DISK_COORDINATION_FLOOR_BYTES;

/// Ends a name `TOPIC-PARTITION.NUMBER.END.RECORDS`: the write reached that offset, or had so many records.
const CUT: &str = ".cut";
/// Follows the name of a `.torn` file in that of its marker.
const UNDECIDED: &str = "undecided";

fn marker(torn: &Path) -> PathBuf {
    torn.with_extension(format!("torn.{UNDECIDED}"))
}

fn is_marker(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == UNDECIDED)
}

/// Whether a stray is a last write that has not reached the kept tails, or its marker.
pub(super) fn is_unsettled(path: &Path) -> bool {
    is_marker(path) || parse_cut(path).is_some() || parse_torn(path).is_some()
}

fn parse_torn(path: &Path) -> Option<(TopicPartition, Range<u64>)> {
    parse(path.file_name()?.to_str()?.strip_suffix(TORN)?)
}

fn sync_dir(data: &DataDir, dir: &Path) -> Result<(), LogError> {
    data.storage().sync_dir(dir).map_err(|source| LogError::Io {
        op: "sync of directory",
        path: dir.to_owned(),
        source,
    })
}

fn keep(data: &DataDir, at: TopicPartition, end: u64, records: u64, bytes: &[u8]) -> Result<(), LogError> {
    let dir = data.strays_dir();
    let path = dir.join(data.free_stray_name(at.topic.0, at.partition, &format!(".{end}.{records}{CUT}"))?);
    // The bytes must not use up the reserve, which the names of other partitions may need.
    let fits = data.free_space()? >= DISK_COORDINATION_FLOOR_BYTES + bytes.len() as u64;
    let file = data.storage().create(&path).map_err(LogError::room("create", &path, 0))?;
    let written = match fits.then(|| file.write_at(0, bytes)) {
        Some(written) if written.as_ref().err().and_then(Shortage::of).is_none() => written,
        _ => {
            tracing::warn!(partition = %at, "no room for the last write before a crash: only its offsets are kept");
            file.set_len(0)
        }
    };
    written.and_then(|()| file.sync()).map_err(LogError::room("write", &path, 0))?;
    sync_dir(data, &dir)
}

fn partition(name: &str) -> Option<TopicPartition> {
    parse_partition(name).map(|(topic, partition)| TopicPartition { topic: TopicId(topic), partition })
}

/// Keeps what recovery is about to truncate.
pub(crate) fn keep_tail(data: &DataDir, at: TopicPartition, cut: &Truncation) -> Result<(), LogError> {
    let (bytes, records) = match log::inspect::torn_bytes(&**data.storage(), cut) {
        Err(error) if error.shortage().is_none() && !error.is_fatal() => {
            tracing::error!(%error, "the last write before a crash cannot be read: only its first offset is kept");
            (Vec::new(), 0)
        }
        torn => torn?,
    };
    keep(data, at, 0, records.max(1), &bytes)
}

/// Keeps a frame of the journal that is not replayed.
pub(crate) fn keep_frame(data: &DataDir, log: &Path, end: u64, bytes: &[u8]) -> Result<(), LogError> {
    let at = log.file_name().and_then(|name| partition(name.to_str()?));
    at.map_or(Ok(()), |at| keep(data, at, end, 0, bytes))
}

/// Keeps a saved high watermark that lies beyond its log, unless a truncation explains that.
fn keep_high_watermark(data: &DataDir, Opened { at, log, checkpoint, .. }: &Opened) -> Result<(), LogError> {
    let end = log.end_offset();
    let Some(saved) = checkpoint.filter(|saved| saved.high_watermark > end) else { return Ok(()) };
    if log.start_offset() == end || Some(saved.epoch.0) < log.last_epoch() {
        return Ok(());
    }
    let kept = [names(data, dismissed_dir(data))?, names(data, acknowledged_dir(data))?].concat();
    let is_explained = kept.iter().filter_map(|name| parse(name)).any(|(of, tail)| of == *at && tail.start == end);
    if is_explained { Ok(()) } else { keep(data, *at, saved.high_watermark, 0, &[]) }
}

fn parse_cut(path: &Path) -> Option<(TopicPartition, u64, u64)> {
    let mut parts = path.file_name()?.to_str()?.strip_suffix(CUT)?.split('.');
    Some((partition(parts.next()?)?, parts.nth(1)?.parse().ok()?, parts.next()?.parse().ok()?))
}

/// Names the kept files after the offsets that their logs lack. `logs` are those that claim to have every acknowledged record; the loss
/// of any other is reported by its election.
pub(crate) fn name_offsets(data: &DataDir, logs: &BTreeMap<TopicPartition, &Opened>) -> Result<(), LogError> {
    logs.values().try_for_each(|opened| keep_high_watermark(data, opened))?;
    let mut cuts: BTreeMap<TopicPartition, (Range<u64>, Vec<PathBuf>)> = BTreeMap::new();
    let strays = BTreeSet::from_iter(data.strays()?);
    for path in &strays {
        // A crash can leave a marker without its file.
        if is_marker(path) && !strays.contains(&path.with_extension("")) {
            remove_copy(data, path)?;
        }
        let Some((at, end, records)) = parse_cut(path) else { continue };
        let from = logs.get(&at).map_or(u64::MAX, |opened| opened.log.end_offset());
        let (offsets, paths) = cuts.entry(at).or_insert((from..from, Vec::new()));
        offsets.end = offsets.end.max(end).max(from.saturating_add(records));
        paths.push(path.clone());
    }
    let dir = data.strays_dir();
    for (at, (offsets, paths)) in &cuts {
        for path in paths {
            match offsets.is_empty() {
                true => remove_copy(data, path)?,
                false => rename_with_marker(data, path, &dir.join(free_name(data, &dir, *at, offsets, TORN)?))?,
            }
        }
    }
    // The last process may also have died just after it removed a marker.
    if strays.iter().any(|path| is_unsettled(path)) { sync_dir(data, &dir) } else { Ok(()) }
}

fn rename_with_marker(data: &DataDir, cut: &Path, torn: &Path) -> Result<(), LogError> {
    let marker = marker(torn);
    data.storage().create(&marker).and_then(|file| file.sync()).map_err(LogError::room("create", &marker, 0))?;
    sync_dir(data, &data.strays_dir())?;
    data.storage().rename(cut, torn).map_err(LogError::room("rename", cut, 0))
}

/// What has become of the records of a last write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    /// This replica may still be elected without them.
    Undecided,
    Lost,
    /// The partition goes on with the log of another replica.
    Superseded,
}

/// A last write that is undecided, or waits for room among the kept tails.
#[derive(Debug)]
pub(crate) struct LastWrite {
    pub(crate) at: TopicPartition,
    pub(crate) offsets: Range<u64>,
    path: PathBuf,
    pub(crate) fate: Fate,
}

impl LastWrite {
    pub(crate) fn list(data: &DataDir) -> Result<Vec<Self>, LogError> {
        let strays = BTreeSet::from_iter(data.strays()?);
        let read = |path: &PathBuf| {
            let (at, offsets) = parse_torn(path)?;
            let fate = if strays.contains(&marker(path)) { Fate::Undecided } else { Fate::Lost };
            Some(Self { at, offsets, path: path.clone(), fate })
        };
        Ok(strays.iter().filter_map(read).collect())
    }

    /// A loss is durable on return. Any error is fatal.
    pub(crate) fn decide(&mut self, data: &DataDir, fate: Fate) -> Result<(), LogError> {
        if fate == Fate::Lost {
            remove_copy(data, &marker(&self.path))?;
            sync_dir(data, &data.strays_dir())?;
        }
        self.fate = fate;
        Ok(())
    }

    /// Moves a decided one to the kept tails, where a day in its name makes health report it. Can be repeated unless the error is fatal.
    pub(crate) fn settle(&self, data: &DataDir, wall_ms: i64) -> Result<(), LogError> {
        let label = if self.fate == Fate::Lost { Label::today(wall_ms) } else { Label::None };
        let dir = dismissed_dir(data);
        let to = dir.join(free_name(data, &dir, self.at, &self.offsets, &format!("{label}{TORN}"))?);
        data.storage().rename(&self.path, &to).map_err(LogError::room("rename", &self.path, 0))?;
        sync_dir(data, &dir)?;
        sync_dir(data, &data.strays_dir())?;
        remove_copy(data, &marker(&self.path))
    }
}
