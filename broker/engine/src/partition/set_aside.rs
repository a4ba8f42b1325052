//! Records that a replica cuts from its log because a recovery of the cluster has overruled them. Those that were committed go to
//! `strays/acknowledged/`, and are reported for as long as they are there. Dismissing them moves them to `strays/tails/`.

use log::LogError;
use log::data_dir::{DataDir, parse_partition};
use log::storage::create_dir_durably;
use protocol::ids::{LeaderEpoch, TopicId, TopicPartition};
use protocol::metadata::recovery::is_across_recovery;
use std::collections::BTreeMap;
use std::path::PathBuf;

use super::{Partition, strays};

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

/// The partition and the number of offsets of a file named `TOPIC-PARTITION.FROM-END.batches`.
fn parse(name: &str) -> Option<(TopicPartition, u64)> {
    let (partition, offsets) = name.strip_suffix(".batches")?.split_once('.')?;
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
