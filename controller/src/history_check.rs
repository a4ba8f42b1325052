//! Notices that the controllers have lost confirmed changes, for example because most voters got old copies of their disks, which Raft
//! cannot notice. Brokers report the last batch that they applied, with its chain hash. If the active controller lacks that batch or has
//! another one, it decides nothing more in its term. A standby may send a batch to brokers before the active controller has applied it, so
//! a report counts only if it still contradicts the history after a read barrier.
//!
//! A broker that starts reports what it has on its disk, and is not registered while that contradicts the history. So it never sets its
//! logs aside for controllers that were formatted again.

use crate::feed::Feed;
use crate::quorum::Quorum;
use parking_lot::Mutex;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BatchNo, BrokerEpoch, BrokerId};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The last batch that a broker applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppliedReport {
    pub broker: BrokerId,
    /// Its registration. None: it is about to register.
    pub epoch: Option<BrokerEpoch>,
    /// Number of its last batch.
    pub applied: BatchNo,
    /// Chain hash after that batch. 0: not reported.
    pub chain_hash: u64,
    /// The registration on the disk of a broker that is about to register.
    pub previous_epoch: Option<BrokerEpoch>,
}

impl AppliedReport {
    /// Whether the history here has the same batch.
    pub(crate) fn confirms(&self, feed: &Feed) -> bool {
        self.chain_hash != 0 && feed.hash_after(self.applied).1 == Some(self.chain_hash)
    }

    /// How the report contradicts the history here, if it does.
    pub(crate) fn contradiction(&self, feed: &Feed) -> Option<String> {
        self.missing_batch(feed).or_else(|| self.missing_registration(feed))
    }

    /// This exposes a loss even if the broker has no copy of the metadata, as after an upgrade. Later incarnations are not judged,
    /// because a recovery may have lost the registration.
    fn missing_registration(&self, feed: &Feed) -> Option<String> {
        let (broker, image) = (self.broker, feed.image());
        let last = image.cluster.last_broker_epoch;
        let epoch = self.previous_epoch.filter(|epoch| image.cluster.incarnation == 1 && *epoch > last)?;
        Some(format!("broker {broker} has had broker epoch {epoch}, the controllers have given out {last}"))
    }

    fn missing_batch(&self, feed: &Feed) -> Option<String> {
        let (at, ours) = feed.hash_after(self.applied);
        let Self { broker, applied, chain_hash, .. } = self;
        match ours {
            _ if *chain_hash == 0 => None,
            None if *applied > at => {
                Some(format!("broker {broker} has applied batch {applied}, the controllers have {at}"))
            }
            Some(ours) if ours != *chain_hash => {
                Some(format!("broker {broker} has applied another batch {applied} than the controllers have"))
            }
            _ => None,
        }
    }
}

/// Compares the reports of brokers with the history here.
pub struct HistoryCheck {
    quorum: Arc<Quorum>,
    /// The term in which changes were found to be lost, and the contradiction.
    lost: Mutex<Option<(u64, String)>>,
    /// Whether a report is being checked after a barrier.
    checking: AtomicBool,
}

impl HistoryCheck {
    pub fn new(quorum: Arc<Quorum>) -> Arc<Self> {
        Arc::new(Self { quorum, lost: Mutex::default(), checking: AtomicBool::new(false) })
    }

    /// Checks a report, on a controller that is active in `term`.
    pub fn check(self: &Arc<Self>, term: u64, report: AppliedReport) {
        if report.contradiction(self.quorum.feed()).is_none() || self.checking.swap(true, Ordering::SeqCst) {
            return;
        }
        let check = Arc::clone(self);
        tokio::spawn(async move {
            if check.quorum.barrier(term).await.is_ok()
                && let Some(why) = report.contradiction(check.quorum.feed())
            {
                tracing::error!(term, %why, "confirmed changes are missing here: this controller stops deciding");
                *check.lost.lock() = Some((term, why));
            }
            check.checking.store(false, Ordering::SeqCst);
        });
    }

    /// The contradiction that was found in this term, if any.
    pub fn lost_in(&self, term: u64) -> Option<String> {
        self.lost.lock().as_ref().filter(|(found, _)| *found == term).map(|(_, why)| why.clone())
    }

    /// The error for all commands and questions after a loss.
    pub fn refusal(why: &str) -> ApiError {
        let text = format!(
            "the controllers have lost changes that were confirmed ({why}) and have stopped making decisions; \
             `seawall quorum recover` starts them again from what the brokers know, and needs --broker-data for those that have stopped"
        );
        ApiError::new(ErrorCode::RefusedBySafetyRule, text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::metadata::image::MetadataImage;

    #[test]
    fn a_report_contradicts_a_history_that_lacks_its_batch() {
        let feed = Feed::default();
        for n in 1..=5 {
            let image = MetadataImage { batch_no: BatchNo(n), chain_hash: 100 + n, ..MetadataImage::default() };
            feed.publish(image, bytes::Bytes::new());
        }
        let report = |applied, chain_hash| AppliedReport {
            broker: BrokerId(1),
            epoch: None,
            applied: BatchNo(applied),
            chain_hash,
            previous_epoch: None,
        };
        assert_eq!(report(5, 105).contradiction(&feed), None);
        assert!(report(5, 105).confirms(&feed) && report(3, 103).confirms(&feed));
        assert!(!report(9, 0).confirms(&feed) && !report(6, 106).confirms(&feed) && !report(4, 7).confirms(&feed));
        assert_eq!(report(3, 103).contradiction(&feed), None, "the broker is only behind");
        assert_eq!(report(9, 0).contradiction(&feed), None, "an older release reports no hash");
        assert!(report(6, 106).contradiction(&feed).is_some_and(|why| why.contains("batch 6")));
        assert!(report(4, 7).contradiction(&feed).is_some_and(|why| why.contains("another batch 4")));
        let later = MetadataImage { batch_no: BatchNo(50), chain_hash: 150, ..MetadataImage::default() };
        feed.replace(later, &[]);
        assert_eq!(report(4, 104).contradiction(&feed), None, "that hash is not known here");
    }

    #[test]
    fn a_registration_that_was_never_given_out_contradicts_the_first_incarnation() {
        let contradiction = |incarnation, previous| {
            let (feed, mut image) = (Feed::default(), MetadataImage::default());
            (image.cluster.incarnation, image.cluster.last_broker_epoch) = (incarnation, BrokerEpoch(3));
            feed.replace(image, &[]);
            let (broker, previous_epoch) = (BrokerId(1), Some(BrokerEpoch(previous)));
            AppliedReport { broker, epoch: None, applied: BatchNo(0), chain_hash: 0, previous_epoch }
                .contradiction(&feed)
        };
        assert_eq!(contradiction(1, 3), None);
        assert!(contradiction(1, 4).is_some_and(|why| why.contains("broker epoch 4")));
        assert_eq!(contradiction(protocol::metadata::recovery::next_incarnation(1, 7), 4), None);
    }
}
