//! Damaged logs among the strays. No leader can compare such a log with its own, and a starting broker has no image to judge it by. So
//! it waits under a name that ends in `.damaged`, and one rename later makes it a reported log or an ordinary stray.

use log::LogError;
use log::data_dir::{DataDir, parse_partition};
use protocol::ids::{LeaderEpoch, TopicId, TopicPartition};
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::set_aside::{acknowledged_dir, name_for_log};

const SUFFIX: &str = ".damaged";

/// A damaged log that has not been judged.
#[derive(Debug)]
pub(crate) struct DamagedLog {
    pub(crate) at: TopicPartition,
    /// Its last records have this epoch or a later one.
    pub(crate) epoch: LeaderEpoch,
    offsets: Range<u64>,
    path: PathBuf,
}

/// Moves a partition's directory to the strays durably, and returns its new path.
pub(crate) fn set_aside(data: &DataDir, at: TopicPartition) -> Result<PathBuf, LogError> {
    let name = data.free_stray_name(at.topic.0, at.partition, SUFFIX)?;
    data.set_aside_as(at.topic.0, at.partition, &data.strays_dir(), &name)
}

/// Whether a stray is a damaged log that has not been judged.
pub fn is_unjudged(path: &Path) -> bool {
    partition_of(path).is_some()
}

fn partition_of(path: &Path) -> Option<TopicPartition> {
    let (name, _) = path.file_name()?.to_str()?.strip_suffix(SUFFIX)?.split_once('.')?;
    parse_partition(name).map(|(topic, partition)| TopicPartition { topic: TopicId(topic), partition })
}

/// The logs of some partitions that have not been judged.
pub(crate) fn list(data: &DataDir, is_wanted: impl Fn(TopicPartition) -> bool) -> Result<Vec<DamagedLog>, LogError> {
    let mut found = Vec::new();
    for path in data.strays()? {
        let Some(at) = partition_of(&path).filter(|at| is_wanted(*at)) else { continue };
        let (offsets, epoch) = log::inspect::extent(&**data.storage(), &path)?;
        // A report of no records would look like none.
        let offsets = offsets.start..offsets.end.max(offsets.start.saturating_add(1));
        found.push(DamagedLog { at, epoch: LeaderEpoch(epoch.unwrap_or(0)), offsets, path });
    }
    Ok(found)
}

impl DamagedLog {
    /// Moves it to its final place. If a power failure undoes that, it is judged again.
    pub(crate) fn settle(&self, data: &DataDir, is_reported: bool) -> Result<(), LogError> {
        let (at, strays) = (self.at, data.strays_dir());
        let dir = if is_reported { acknowledged_dir(data) } else { strays.clone() };
        let to = dir.join(match is_reported {
            true => name_for_log(data, &dir, at, &self.offsets, None)?,
            false => data.free_stray_name(at.topic.0, at.partition, "")?,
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
