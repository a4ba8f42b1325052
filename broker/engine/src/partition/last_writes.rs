//! The last write before a crash, if a start cannot read it. It was either never finished, or damaged after it was acknowledged, and its
//! bytes do not tell which. So they are kept, and health names the offsets if no other replica takes over.
//!
//! A file is durable in `strays/` before recovery removes the evidence. Its name ends in `.cut` until the log's new end is known, and then
//! in `.torn`. Once the partition has a leader, it moves to the kept tails.
//!
//! The name is the report, so a full disk gets an empty file. If even that fails, so does the start, and the evidence stays for the next one.

use log::data_dir::{DataDir, parse_partition};
use log::storage::Shortage;
use log::{LogError, Truncation};
use protocol::ids::{TopicId, TopicPartition};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::Opened;
use super::set_aside::{Label, TORN, acknowledged_dir, dismissed_dir, free_name, names, parse};
use super::strays::remove_copy;
use crate::limits::DISK_COORDINATION_FLOOR_BYTES;

/// Ends a name `TOPIC-PARTITION.NUMBER.END.RECORDS`: the write reached that offset, or had so many records.
const CUT: &str = ".cut";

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
    for path in data.strays()? {
        let Some((at, end, records)) = parse_cut(&path) else { continue };
        let from = logs.get(&at).map_or(u64::MAX, |opened| opened.log.end_offset());
        let (offsets, paths) = cuts.entry(at).or_insert((from..from, Vec::new()));
        offsets.end = offsets.end.max(end).max(from.saturating_add(records));
        paths.push(path);
    }
    let dir = data.strays_dir();
    for (at, (offsets, paths)) in &cuts {
        for path in paths {
            let rename =
                |name: String| data.storage().rename(path, &dir.join(name)).map_err(LogError::room("rename", path, 0));
            match offsets.is_empty() {
                true => remove_copy(data, path)?,
                false => free_name(data, &dir, *at, offsets, TORN).and_then(rename)?,
            }
        }
    }
    if cuts.is_empty() { Ok(()) } else { sync_dir(data, &dir) }
}

/// A last write whose partition has not had a leader since, or that waits for room among the kept tails.
#[derive(Debug)]
pub(crate) struct LastWrite {
    pub(crate) at: TopicPartition,
    offsets: Range<u64>,
    path: PathBuf,
    /// Depends on the first leader after the crash, and must outlast later elections.
    pub(crate) label: Option<Label>,
}

impl LastWrite {
    /// None if this stray is something else.
    pub(crate) fn at(path: &Path) -> Option<Self> {
        let name = path.file_name()?.to_str()?.strip_suffix(TORN)?;
        let ((at, offsets), label) = (parse(name)?, Some(Label::of(name)).filter(|label| *label != Label::None));
        Some(Self { at, offsets, path: path.to_owned(), label })
    }

    /// Moves it to the kept tails. With a day as its label, health reports it. That label is stored first, since it needs no new directory.
    pub(crate) fn settle(&mut self, data: &DataDir, label: Label) -> Result<(), LogError> {
        if label != Label::None && Self::at(&self.path).is_some_and(|stored| stored.label.is_none()) {
            self.move_to(data, &data.strays_dir(), label)?;
        }
        self.move_to(data, &dismissed_dir(data), label)?;
        sync_dir(data, &data.strays_dir())
    }

    fn move_to(&mut self, data: &DataDir, dir: &Path, label: Label) -> Result<(), LogError> {
        let to = dir.join(free_name(data, dir, self.at, &self.offsets, &format!("{label}{TORN}"))?);
        data.storage().rename(&self.path, &to).map_err(LogError::room("rename", &self.path, 0))?;
        self.path = to;
        sync_dir(data, dir)
    }
}
