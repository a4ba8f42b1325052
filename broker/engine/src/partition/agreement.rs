//! Remembers over a restart that a leader has had all records of a log. A log that has had no writes since a recovery or an unclean
//! election would otherwise look overruled again. The page is not synced, since its loss only makes the broker report more.

use log::{Log, LogError};
use protocol::ids::{LeaderEpoch, TopicPartition};

use super::Partition;
use super::producers::{verified_body, with_checksum};

/// The leader's epoch, and the last epoch and the end of the log. Another format would need another name.
const PAGE: &str = "agreed";

/// The stored agreement, if it can be read and covers all of the log.
pub(crate) fn recall(log: &Log, at: TopicPartition) -> Option<LeaderEpoch> {
    let last = log.last_epoch()?;
    let page = log.load_snapshot_page(PAGE).ok()??;
    let (agreed, epoch, end): (u32, Option<u32>, u64) = postcard::from_bytes(verified_body(at, &page)?).ok()?;
    (epoch == Some(last) && log.end_offset() <= end).then_some(LeaderEpoch(agreed))
}

impl Partition {
    /// On a full disk, a later call tries again.
    pub(super) fn keep_agreement(&mut self) -> Result<(), LogError> {
        let agreed = self.replica.agreement_to_keep().map(|epoch| (epoch, self.log.end_offset()));
        let Some((epoch, end)) = agreed.filter(|_| agreed != self.kept_agreement) else { return Ok(()) };
        let page = with_checksum(self.at, &(epoch.0, self.log.last_epoch(), end));
        match self.log.store_snapshot_page(PAGE, &page) {
            Ok(()) => self.kept_agreement = agreed,
            Err(LogError::DiskFull { .. }) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
