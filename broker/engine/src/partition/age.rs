//! Dates a log by the incarnation in which a leader last had all its records. That decides what becomes of it when its topic is gone,
//! and the image no longer says anything about it. An age is on the scale of the [epoch floors](epoch_floor).
//!
//! Invariant: a log is as old as the cluster unless something proves otherwise, so a missing or torn page only makes the broker keep
//! and report more. Leader epochs prove it only if no link or restore has touched them. Other logs get a page.

use log::data_dir::DataDir;
use log::{Log, LogError, Provenance};
use protocol::ids::{LeaderEpoch, TopicPartition};
use protocol::limits::RESTORE_EPOCH_GAP_MIN;
use protocol::metadata::cluster::ClusterImage;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::recovery::{epoch_floor, is_across_recovery};
use std::path::Path;

use super::Partition;
use super::io::PartitionIo;
use super::producers::{verified_body, with_checksum};

/// The epoch floor of that incarnation. Another format would need another name.
const PAGE: &str = "incarnation";

/// What a partition needs to date its log.
#[derive(Debug, Default)]
pub(super) struct Dating {
    floor: LeaderEpoch,
    lost_below: LeaderEpoch,
    /// The partition's epoch in the last image that had it, for versions that remember no purges. 0 if the last recovery is known to
    /// have lost nothing.
    leader_epoch: LeaderEpoch,
    page: Page,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Page {
    #[default]
    Due,
    /// The disk was full. It is tried again with the retention, and not in every turn.
    Postponed,
    Stored,
}

/// A recovery may have lost what the metadata said about logs below this age. 0 if there was none that may have.
pub(crate) fn lost_below(cluster: &ClusterImage) -> LeaderEpoch {
    let floor = epoch_floor(cluster.incarnation);
    cluster.lossless_since.map_or(floor, |since| since.min(floor))
}

/// `agreed`, or 0 if it may be from before the recovery. Enough elections take an epoch above the floor of the next incarnation, and only
/// the jump to the partition's last epoch shows its age then.
pub(crate) fn credible(image: &MetadataImage, at: TopicPartition, agreed: LeaderEpoch) -> LeaderEpoch {
    let last = LeaderEpoch(lost_below(&image.cluster).0.saturating_add(image.elections_of(at)));
    if is_across_recovery(agreed, last) { LeaderEpoch(0) } else { agreed }
}

/// The age that one of this cluster's own epochs proves.
pub(crate) fn of_epoch(agreed: LeaderEpoch) -> LeaderEpoch {
    if agreed.0 < RESTORE_EPOCH_GAP_MIN { agreed } else { LeaderEpoch(0) }
}

/// The age that a log's files prove. The leader of `agreed` had all its records.
pub(crate) fn of_log(log: &Log, at: TopicPartition, agreed: LeaderEpoch) -> LeaderEpoch {
    proven(at, log.load_snapshot_page(PAGE).ok().flatten(), Some(log.provenance()), agreed)
}

/// Like [`of_log`], for a damaged log in `dir`.
pub(super) fn of_damaged(
    data: &DataDir,
    dir: &Path,
    at: TopicPartition,
    provenance: Option<Provenance>,
    agreed: LeaderEpoch,
) -> LeaderEpoch {
    proven(at, log::inspect::snapshot_page(&**data.storage(), dir, PAGE), provenance, agreed)
}

fn encode(at: TopicPartition, floor: LeaderEpoch) -> Vec<u8> {
    with_checksum(at, &floor.0)
}

fn proven(at: TopicPartition, page: Option<Vec<u8>>, found: Option<Provenance>, agreed: LeaderEpoch) -> LeaderEpoch {
    let floor = page.and_then(|page| postcard::from_bytes::<u32>(verified_body(at, &page)?).ok());
    // Only a log that may have foreign batches stores when its topic was created.
    let is_own = found.is_some_and(|found| found.topic_created_ms.is_none());
    floor.map(LeaderEpoch).max(is_own.then(|| of_epoch(agreed))).unwrap_or_default()
}

impl Partition {
    /// For each image that has this partition. A process belongs to one incarnation.
    pub(crate) fn join_incarnation(&mut self, image: &MetadataImage) {
        let cluster = &image.cluster;
        let state = image.topics.partition(self.at).filter(|_| cluster.lossless_since.is_none());
        self.dating.leader_epoch = state.map(|state| state.leader_epoch).unwrap_or_default();
        (self.dating.floor, self.dating.lost_below) = (epoch_floor(cluster.incarnation), lost_below(cluster));
    }

    /// Like [`of_log`].
    pub(crate) fn age(&self, agreed: LeaderEpoch) -> LeaderEpoch {
        if self.replica.has_agreed() {
            return self.dating.floor;
        }
        let agreed = Some(agreed).filter(|epoch| !is_across_recovery(*epoch, self.dating.leader_epoch));
        of_log(&self.log, self.at, agreed.unwrap_or_default())
    }

    /// Whether the log is of an earlier topic with this id, which a recovery may have lost.
    pub(super) fn is_of_lost_topic(&self, next: Provenance) -> bool {
        let is_earlier = self.log.provenance().topic_created_ms.is_some_and(|ms| Some(ms) != next.topic_created_ms);
        // The epochs of such a log prove nothing.
        is_earlier && self.age(LeaderEpoch(0)) < self.dating.lost_below
    }

    /// For the end of each turn. After a crash, a purge would otherwise keep a log that is younger than the recovery.
    pub(crate) fn date_log(&mut self, out: &mut dyn PartitionIo) {
        if self.dating.page == Page::Due
            && let Err(error) = self.keep_age()
        {
            self.fail("save of the log's age", &error, out);
        }
    }

    /// On a full disk, a later call tries again.
    pub(super) fn keep_age(&mut self) -> Result<(), LogError> {
        let Dating { floor, lost_below, page, .. } = self.dating;
        if lost_below.0 == 0 || page == Page::Stored || self.dead || self.is_retired {
            return Ok(());
        }
        // The page counts for a former log too, which no leader of this incarnation may have seen.
        let is_datable = self.replica.has_agreed() && self.log.former().is_none();
        let Some(agreed) = self.replica.agreed_epoch().filter(|_| is_datable) else { return Ok(()) };
        // The page stays due, since a link may yet raise the epochs.
        if proven(self.at, None, Some(self.log.provenance()), agreed) >= lost_below {
            return Ok(());
        }
        let needs_page = of_log(&self.log, self.at, agreed) < lost_below;
        let stored = if needs_page { self.log.store_snapshot_page(PAGE, &encode(self.at, floor)) } else { Ok(()) };
        self.dating.page = match stored {
            Ok(()) => Page::Stored,
            Err(LogError::DiskFull { .. }) => Page::Postponed,
            Err(error) => return Err(error),
        };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::at;

    #[test]
    fn the_page_has_the_golden_format_and_counts_only_whole_and_in_its_place() {
        let golden: [u8; 6] = [241, 91, 31, 181, 144, 78];
        assert_eq!(encode(at(3), LeaderEpoch(10_000)), golden, "the format changed: that needs another name");
        let age = |partition, page: &[u8]| proven(at(partition), Some(page.to_vec()), None, LeaderEpoch(7)).0;
        assert_eq!([age(3, &golden), age(3, &golden[..5]), age(3, &[]), age(4, &golden)], [10_000, 0, 0, 0]);
    }
}
