//! Damaged logs among the strays. No leader can compare such a log with its own, and a starting broker has no image to judge it by. So
//! it waits under a name that ends in `.damaged`, and one rename later makes it a reported log or an ordinary stray.

use log::data_dir::{DataDir, parse_partition};
use log::salvage::{DamagedFiles, Salvage};
use log::{LogError, Provenance, StateFile};
use protocol::ids::{LeaderEpoch, TopicId, TopicPartition};
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::age;
use super::notices::describe;
use super::orphans::Orphan;
use super::set_aside::{DAMAGED, MOVED, acknowledged_dir, free_name};
use crate::limits::NOTICE_RANGES;

/// In the directory of a damaged log. Another format would need another name.
const LOSSES_FILE: &str = "salvaged";

/// What a salvage could not put back. It is reported in place of the whole log.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
pub(crate) struct Losses {
    lost: Vec<Range<u64>>,
    left_out: Vec<Range<u64>>,
    /// The end of the new log, if the old one may have been longer.
    doubtful_end: Option<u64>,
    /// False: the salvage was interrupted, so the new log may or may not be in place.
    pub(super) is_done: bool,
}

impl Losses {
    pub(crate) fn store(data: &DataDir, stray: &Path, found: &Salvage, is_done: bool) -> Result<(), LogError> {
        let doubtful_end = (!found.is_end_known).then_some(found.offsets.end);
        let losses = Self { lost: found.lost.clone(), left_out: found.undecided.clone(), doubtful_end, is_done };
        let bytes = postcard::to_vec(&losses).expect("plain numbers always serialise");
        StateFile::new(data.storage().clone(), stray.join(LOSSES_FILE)).store(&bytes)
    }

    /// None unless the reported log of this name was salvaged. If the file is damaged too, the whole log counts again.
    pub(super) fn of(data: &DataDir, name: &str) -> Result<Option<Self>, LogError> {
        if !name.contains(DAMAGED) && !name.ends_with(MOVED) {
            return Ok(None);
        }
        match StateFile::new(data.storage().clone(), acknowledged_dir(data).join(name).join(LOSSES_FILE)).read() {
            Err(LogError::Damaged(_)) => Ok(None),
            other => Ok(other?.and_then(|bytes| postcard::from_bytes(&bytes).ok())),
        }
    }

    pub(super) fn count(&self) -> u64 {
        self.lost.iter().chain(&self.left_out).map(|offsets| offsets.end - offsets.start).sum()
    }

    pub(super) fn describe(&self) -> String {
        let lost = self.lost.iter().map(|offsets| format!("{} lost", describe(offsets)));
        let mut all = lost.chain(self.left_out.iter().map(|offsets| format!("{} left out", describe(offsets))));
        let mut parts: Vec<String> = all.by_ref().take(NOTICE_RANGES).collect();
        parts.extend(Some(all.count()).filter(|more| *more > 0).map(|more| format!("{more} more ranges")));
        parts.extend(self.doubtful_end.map(|end| format!("perhaps records from offset {end} on")));
        if parts.is_empty() { "nothing lost".to_owned() } else { parts.join(", ") }
    }
}

/// A damaged log that has not been judged.
#[derive(Debug)]
pub(crate) struct DamagedLog {
    pub(crate) at: TopicPartition,
    /// Its last records have this epoch or a later one.
    pub(crate) epoch: LeaderEpoch,
    offsets: Range<u64>,
    /// None if its state file cannot be read.
    pub(crate) provenance: Option<Provenance>,
    path: PathBuf,
}

/// Moves a partition's directory to the strays durably, and returns its new path.
pub(crate) fn set_aside(data: &DataDir, at: TopicPartition) -> Result<PathBuf, LogError> {
    let name = data.free_stray_name(at.topic.0, at.partition, DAMAGED)?;
    data.set_aside_as(at.topic.0, at.partition, &data.strays_dir(), &name)
}

/// Whether a stray is a damaged log, the former log of one, or a last write that has not been judged.
pub fn is_unjudged(path: &Path) -> bool {
    partition_of(path).is_some() || Orphan::of(path).is_some() || super::last_writes::is_unsettled(path)
}

pub(super) fn partition_of(path: &Path) -> Option<TopicPartition> {
    let (name, _) = path.file_name()?.to_str()?.strip_suffix(DAMAGED)?.split_once('.')?;
    parse_partition(name).map(|(topic, partition)| TopicPartition { topic: TopicId(topic), partition })
}

/// The logs of some partitions that have not been judged.
pub(crate) fn list(
    data: &DataDir,
    strays: Vec<PathBuf>,
    is_wanted: impl Fn(TopicPartition) -> bool,
) -> Result<Vec<DamagedLog>, LogError> {
    let mut found = Vec::new();
    for path in strays {
        let Some(at) = partition_of(&path).filter(|at| is_wanted(*at)) else { continue };
        let (offsets, epoch) = log::inspect::extent(&**data.storage(), &path)?;
        // A report of no records would look like none.
        let offsets = offsets.start..offsets.end.max(offsets.start.saturating_add(1));
        let provenance = match DamagedFiles::open(data.storage(), &path) {
            Err(error) if error.shortage().is_some() => return Err(error),
            files => files.ok().and_then(|files| files.provenance()),
        };
        found.push(DamagedLog { at, epoch: LeaderEpoch(epoch.unwrap_or(0)), offsets, provenance, path });
    }
    Ok(found)
}

impl DamagedLog {
    pub(crate) fn age(&self, data: &DataDir, agreed: LeaderEpoch) -> LeaderEpoch {
        age::of_damaged(data, &self.path, self.at, self.provenance, agreed)
    }

    /// Call this before [`Self::settle`].
    pub(crate) fn detach_former(&self, data: &DataDir) -> Result<Option<Orphan>, LogError> {
        Orphan::detach(data, self.at, &self.path)
    }

    /// Moves it to its final place. With a `kind`, health reports it. If a power failure undoes that, it is judged again.
    pub(crate) fn settle(&self, data: &DataDir, kind: Option<&str>) -> Result<(), LogError> {
        let (at, strays, is_reported) = (self.at, data.strays_dir(), kind.is_some());
        let dir = if is_reported { acknowledged_dir(data) } else { strays.clone() };
        let to = dir.join(match kind {
            Some(kind) => free_name(data, &dir, at, &self.offsets, kind)?,
            None => data.free_stray_name(at.topic.0, at.partition, "")?,
        });
        data.storage().rename(&self.path, &to).map_err(LogError::room("rename", &self.path, 0))?;
        for path in [dir, strays] {
            data.storage().sync_dir(&path).map_err(|source| LogError::Io { op: "sync of directory", path, source })?;
        }
        let verdict = if is_reported { "may lack" } else { "does not need" };
        tracing::warn!(partition = %at, to = %to.display(), "the cluster {verdict} the records of a damaged log");
        Ok(())
    }
}
