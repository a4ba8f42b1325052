//! Logs that left this broker after a recovery or an unclean election, before any leader had compared them with its own. Such a log is
//! reported as a whole, under a name that ends in `.moved`. Once a leader has sent its epochs, one rename narrows the report to the records
//! that the cluster lacks, or ends it. So it is with reported logs that end in `.damaged`. Nothing is deleted.
//! Epochs do not show the holes of a salvage, so a log that has missed an edition stays reported as a whole.

use log::data_dir::DataDir;
use log::salvage::DamagedFiles;
use log::{Basis, EpochStart, Log, LogConfig, LogError, Provenance};
use protocol::ids::{LeaderEpoch, TopicPartition};
use protocol::metadata::image::MetadataImage;
use std::ops::Range;
use std::path::PathBuf;

use super::Partition;
use super::damaged_logs::Losses;
use super::set_aside::{
    self, DAMAGED, Label, MOVED, RENAMING, acknowledged_dir, dismissed_dir, free_name, label_against,
};
use broker_replica::RoleName;

/// The epochs of a leader's committed records.
#[derive(Debug)]
pub struct History {
    pub epochs: Vec<EpochStart>,
    pub high_watermark: u64,
    /// Its end is 0 if all its records are deleted. None if the log then has no holes either, or the leader's release does not tell.
    pub basis: Option<Basis>,
}

#[derive(Debug)]
pub struct MovedLog {
    pub at: TopicPartition,
    offsets: Range<u64>,
    path: PathBuf,
    is_damaged: bool,
}

impl Partition {
    /// None unless it leads in this epoch, and knows its high watermark.
    pub(crate) fn history(&self, leader_epoch: LeaderEpoch) -> Option<History> {
        let leads = self.replica.role() == RoleName::Leader(leader_epoch);
        let high_watermark = self.replica.wire_state().high_watermark.filter(|_| leads)?;
        let basis = self.replica.basis();
        let end = if basis.end > self.log.start_offset() { basis.end } else { 0 };
        let basis = (end > 0 || basis.salvaged_in > 0).then_some(Basis { end, ..basis });
        Some(History { epochs: self.log.epochs().history_below(high_watermark), high_watermark, basis })
    }
}

/// The reported logs that still have to be compared.
pub fn list(data: &DataDir) -> Result<Vec<MovedLog>, LogError> {
    let dir = acknowledged_dir(data);
    let mut found = Vec::new();
    for name in set_aside::names(data, dir.clone())? {
        // A salvaged log has the same epochs as its leader, whatever it has lost.
        let is_damaged = name.ends_with(DAMAGED);
        let is_due = (is_damaged || name.ends_with(MOVED)) && Losses::of(data, &name)?.is_none();
        let parsed = set_aside::parse(&name).filter(|_| is_due);
        found.extend(parsed.map(|(at, offsets)| MovedLog { at, offsets, path: dir.join(&name), is_damaged }));
    }
    Ok(found)
}

impl MovedLog {
    /// `history` is from the leader in `image`. If a power failure undoes this, the log is compared again.
    pub fn compare(&self, data: &DataDir, image: &MetadataImage, history: &History) -> Result<(), LogError> {
        let _renaming = RENAMING.lock();
        let (lost, label) = self.unshared(data, image, history)?;
        let (dir, offsets) =
            if lost.is_empty() { (dismissed_dir(data), &self.offsets) } else { (acknowledged_dir(data), &lost) };
        let kind = format!("{}{label}.partition", if self.is_damaged { DAMAGED } else { "" });
        let to = dir.join(free_name(data, &dir, self.at, offsets, &kind)?);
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

    /// The offsets that the leader is not known to have had.
    fn unshared(
        &self,
        data: &DataDir,
        image: &MetadataImage,
        history: &History,
    ) -> Result<(Range<u64>, Label), LogError> {
        // After a rewind, or in a later topic with the same id, other records can have the same epochs and offsets.
        let created = image.topics.get(self.at.topic).map(|topic| topic.created_ms);
        let is_comparable = |found: Provenance| {
            found.rewinds == image.links.foreign_log(self.at).rewinds() && found.topic_created_ms.or(created) == created
        };
        let (whole, epochs, end) = (self.offsets.clone(), &history.epochs, history.high_watermark);
        let is_of_edition = |ours: Basis| {
            // Nothing says how far the holes reach that a mirror has copied.
            let is_unaffected =
                |theirs: Basis| theirs.end <= self.offsets.start && theirs.salvaged_in == ours.salvaged_in;
            history.basis.is_none_or(|theirs| theirs.edition <= ours.edition || is_unaffected(theirs))
        };
        match (!self.is_damaged).then(|| Log::open(data.storage().clone(), &self.path, LogConfig::default())) {
            Some(Ok((log, _))) if is_comparable(log.provenance()) && is_of_edition(log.basis()) => {
                let from = log.epochs().shared_with(epochs, end, log.end_offset()).max(whole.start);
                Ok((from..whole.end, label_against(epochs, end, from)))
            }
            Some(Ok(_)) => Ok((whole, Label::Uncompared)),
            None | Some(Err(LogError::Damaged(_))) => {
                let files = DamagedFiles::open(data.storage(), &self.path)?;
                if !files.provenance().is_some_and(is_comparable) || !is_of_edition(files.basis()) {
                    return Ok((whole, Label::Uncompared));
                }
                let (offsets, is_end_known) = files.unshared(epochs, end)?;
                let label = if is_end_known && offsets.start >= end { Label::None } else { Label::Uncompared };
                Ok((offsets, label))
            }
            Some(Err(error)) => Err(error),
        }
    }
}
