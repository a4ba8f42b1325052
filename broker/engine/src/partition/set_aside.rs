//! Records that a recovery of the cluster has overruled: the ends of logs, and whole partitions that the new incarnation never knew. Those
//! that were committed go to `strays/acknowledged/`, and are reported for as long as they are there. Dismissing them moves them to
//! `strays/tails/`.

use log::LogError;
use log::data_dir::{DataDir, parse_partition};
use log::storage::create_dir_durably;
use protocol::ids::{LeaderEpoch, TopicId, TopicPartition};
use protocol::limits::RECOVERY_GAP;
use protocol::metadata::recovery::is_across_recovery;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::{Opened, Partition, strays};

impl Partition {
    /// Keeps what is about to be cut. `overruled`: the records from this offset on include committed ones. `tail`: the offset to which
    /// the log is truncated, unless it is replaced as a whole.
    pub(super) fn keep_cut(&self, overruled: Option<u64>, tail: Option<u64>) -> Result<(), LogError> {
        let now = self.replica.wire_state().leader_epoch;
        let is_recovered =
            self.log.epochs().last().is_some_and(|last| is_across_recovery(LeaderEpoch(last.epoch), now));
        match (overruled, tail) {
            (Some(from), _) if is_recovered => {
                tracing::warn!(partition = %self.at, from, "a recovery has overruled acknowledged records: setting them aside");
                strays::keep_tail_in(&acknowledged_dir(&self.data), &self.log, &self.data, self.at, from)
            }
            (Some(from), _) => strays::keep_tail(&self.log, &self.data, self.at, from),
            // After a crash the high watermark is a few seconds old, so even these records may have been acknowledged.
            (None, Some(from)) if is_recovered => strays::keep_tail(&self.log, &self.data, self.at, from),
            (None, _) => Ok(()),
        }
    }
}

/// The offsets of a log, if it has committed records.
pub(crate) fn committed_log(opened: &Opened) -> Option<Range<u64>> {
    let offsets = opened.log.start_offset()..opened.log.end_offset();
    opened.checkpoint.is_some_and(|checkpoint| checkpoint.high_watermark > offsets.start).then_some(offsets)
}

/// Reports the `stray` directory of a partition that the image does not know, if this broker has just come through a recovery. Its broker
/// epoch shows that, because a recovery makes it jump.
pub(crate) fn report_unknown(
    data: &DataDir,
    at: TopicPartition,
    stray: &Path,
    offsets: Range<u64>,
) -> Result<(), LogError> {
    let jump = data.broker_state()?.and_then(|state| state.broker_epoch.checked_sub(state.earlier_epoch?));
    if jump.is_none_or(|jump| jump < u64::from(RECOVERY_GAP / 2)) {
        return Ok(());
    }
    let (storage, dir) = (data.storage(), acknowledged_dir(data));
    let to = dir.join(format!("{}-{}.{}-{}.partition", at.topic, at.partition, offsets.start, offsets.end));
    create_dir_durably(&**storage, &dir).map_err(LogError::room("create directory", &dir, 0))?;
    storage.rename(stray, &to).map_err(LogError::room("rename", stray, 0))?;
    tracing::warn!(partition = %at, to = %to.display(), "the recovered cluster lacks this partition, which has acknowledged records");
    let mut changed = [dir.as_path()].into_iter().chain(stray.parent());
    changed.try_for_each(|dir| storage.sync_dir(dir).map_err(LogError::room("sync directory", dir, 0)))
}

/// The directory of acknowledged records that nobody has dismissed.
pub fn acknowledged_dir(data: &DataDir) -> PathBuf {
    data.root().join("strays").join("acknowledged")
}

/// The directory to which dismissed records move.
pub fn dismissed_dir(data: &DataDir) -> PathBuf {
    strays::tails_dir(data)
}

fn names(data: &DataDir) -> Result<Vec<String>, LogError> {
    let dir = acknowledged_dir(data);
    match data.storage().list(&dir) {
        Ok(entries) => Ok(entries.into_iter().map(|entry| entry.name).collect()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(source) => Err(LogError::Read { path: dir, source }),
    }
}

/// The partition and the number of offsets in a name `TOPIC-PARTITION.FROM-END.KIND`.
fn parse(name: &str) -> Option<(TopicPartition, u64)> {
    let (partition, offsets) = name.rsplit_once('.')?.0.split_once('.')?;
    let ((topic, partition), (from, end)) = (parse_partition(partition)?, offsets.split_once('-')?);
    let count = end.parse::<u64>().ok()?.checked_sub(from.parse().ok()?)?;
    Some((TopicPartition { topic: TopicId(topic), partition }, count))
}

/// How many offsets each partition has set aside and not dismissed.
pub fn acknowledged(data: &DataDir) -> Result<BTreeMap<TopicPartition, u64>, LogError> {
    let mut found = BTreeMap::new();
    for (at, count) in names(data)?.iter().filter_map(|name| parse(name)) {
        *found.entry(at).or_default() += count;
    }
    Ok(found)
}

/// Moves the acknowledged records to the other kept tails. Durable on return.
pub fn dismiss(data: &DataDir) -> Result<(), LogError> {
    let (storage, from, to, names) = (data.storage(), acknowledged_dir(data), dismissed_dir(data), names(data)?);
    if names.is_empty() {
        return Ok(());
    }
    create_dir_durably(&**storage, &to).map_err(LogError::room("create directory", &to, 0))?;
    for name in names {
        storage.rename(&from.join(&name), &to.join(&name)).map_err(LogError::room("rename", &from, 0))?;
    }
    [&to, &from].into_iter().try_for_each(|dir| storage.sync_dir(dir).map_err(LogError::room("sync directory", dir, 0)))
}
