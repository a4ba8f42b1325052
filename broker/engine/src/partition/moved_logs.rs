//! Logs that left this broker after a recovery or an unclean election, before any leader had compared them with its own. Such a log is
//! reported as a whole, under a name that ends in `.moved`. Once a leader has sent its epochs, one rename narrows the report to the records
//! that the cluster lacks, or ends it. Nothing is deleted.

use log::data_dir::DataDir;
use log::{EpochStart, Log, LogConfig, LogError};
use protocol::ids::{LeaderEpoch, TopicPartition};
use protocol::metadata::image::MetadataImage;
use std::ops::Range;
use std::path::PathBuf;

use super::Partition;
use super::set_aside::{self, MOVED, RENAMING, acknowledged_dir, dismissed_dir, name_for_log};
use broker_replica::RoleName;

/// The epochs of a leader's committed records.
#[derive(Debug)]
pub struct History {
    pub epochs: Vec<EpochStart>,
    pub high_watermark: u64,
}

#[derive(Debug)]
pub struct MovedLog {
    pub at: TopicPartition,
    offsets: Range<u64>,
    path: PathBuf,
}

impl Partition {
    /// None unless it leads in this epoch, and knows its high watermark.
    pub(crate) fn history(&self, leader_epoch: LeaderEpoch) -> Option<History> {
        let leads = self.replica.role() == RoleName::Leader(leader_epoch);
        let high_watermark = self.replica.wire_state().high_watermark.filter(|_| leads)?;
        Some(History { epochs: self.log.epochs().history_below(high_watermark), high_watermark })
    }
}

/// The reported logs that still have to be compared.
pub fn list(data: &DataDir) -> Result<Vec<MovedLog>, LogError> {
    let dir = acknowledged_dir(data);
    let moved = |name: &String| {
        let (at, offsets) = set_aside::parse(name.strip_suffix(MOVED)?)?;
        Some(MovedLog { at, offsets, path: dir.join(name) })
    };
    Ok(set_aside::names(data, dir.clone())?.iter().filter_map(moved).collect())
}

impl MovedLog {
    /// `history` is from the leader in `image`. If a power failure undoes this, the log is compared again.
    pub fn compare(&self, data: &DataDir, image: &MetadataImage, history: &History) -> Result<(), LogError> {
        let _renaming = RENAMING.lock();
        let lost = self.shared(data, image, history)?.max(self.offsets.start)..self.offsets.end;
        let (dir, offsets) =
            if lost.is_empty() { (dismissed_dir(data), &self.offsets) } else { (acknowledged_dir(data), &lost) };
        let to = dir.join(name_for_log(data, &dir, self.at, offsets, None)?);
        match data.storage().rename(&self.path, &to) {
            // An operator has dismissed it.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            other => other.map_err(LogError::room("rename", &self.path, 0))?,
        }
        tracing::info!(partition = %self.at, ?lost, to = %to.display(), "compared a moved replica with its leader");
        [dir, acknowledged_dir(data)]
            .iter()
            .try_for_each(|dir| data.storage().sync_dir(dir).map_err(LogError::room("sync directory", dir, 0)))
    }

    fn shared(&self, data: &DataDir, image: &MetadataImage, history: &History) -> Result<u64, LogError> {
        let log = match Log::open(data.storage().clone(), &self.path, LogConfig::default()) {
            Err(LogError::Damaged(damage)) => {
                tracing::warn!(partition = %self.at, %damage, "a moved replica cannot be compared, and is reported as a whole");
                return Ok(0);
            }
            other => other?.0,
        };
        // After a rewind, or in a later topic with the same id, other records can have the same epochs and offsets.
        let (found, created) = (log.provenance(), image.topics.get(self.at.topic).map(|topic| topic.created_ms));
        if found.rewinds != image.links.foreign_log(self.at).rewinds() || found.topic_created_ms.or(created) != created
        {
            return Ok(0);
        }
        Ok(log.epochs().shared_with(&history.epochs, history.high_watermark, log.end_offset()))
    }
}
