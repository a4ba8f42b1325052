//! Notices that the controllers have lost confirmed changes, for example because most voters got old copies of their disks, which Raft
//! cannot notice. Brokers report the last batch that they applied, with its chain hash. If the active controller lacks that batch or has
//! another one, it decides nothing more in its term. A standby may send a batch to brokers before the active controller has applied it, so
//! a report counts only if it still contradicts the history after a read barrier.
//!
//! A broker that starts reports what it has on its disk, and is not registered while that contradicts the history. So it never sets its
//! logs aside for controllers that were formatted again. If the hash of its batch is no longer known, the tenure that wrote it is compared.

use crate::feed::Feed;
use crate::quorum::Quorum;
use parking_lot::Mutex;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BatchNo, BrokerEpoch, BrokerId};
use protocol::limits::TENURES_KEPT;
use std::collections::BTreeMap;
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
    /// The tenure that wrote that batch, 0 for none. Only a broker that is about to register reports it.
    pub tenure_id: Option<u64>,
    /// The registration on the disk of a broker that is about to register.
    pub previous_epoch: Option<BrokerEpoch>,
}

impl AppliedReport {
    /// Whether the history here has the same batch.
    pub(crate) fn confirms(&self, feed: &Feed) -> bool {
        self.chain_hash != 0 && feed.hash_after(self.applied).1 == Some(self.chain_hash)
    }

    /// Like [`Self::confirms`], but a batch whose hash is forgotten counts if the same tenure has written it. Only controllers that were
    /// set back together with their memory write a batch twice in one tenure.
    pub(crate) fn is_in_history(&self, feed: &Feed) -> bool {
        let (at, hash) = feed.hash_after(self.applied);
        let has_same_tenure = self.tenure_id.is_some() && self.tenure_id == feed.image().backup.tenure_of(self.applied);
        self.confirms(feed) || (hash.is_none() && self.applied <= at && has_same_tenure)
    }

    /// How the report contradicts the history here, if it does.
    pub(crate) fn contradiction(&self, feed: &Feed) -> Option<String> {
        self.missing_batch(feed).or_else(|| self.missing_registration(feed))
    }

    /// The refusal for a broker that has been away for so long that nothing is left to compare its metadata with.
    pub(crate) fn check_comparable(&self, feed: &Feed) -> Result<(), ApiError> {
        let Self { broker, applied, .. } = self;
        if feed.hash_after(*applied).1.is_some() || !feed.image().backup.has_forgotten_tenure_of(*applied) {
            return Ok(());
        }
        let text = format!(
            "the metadata of broker {broker} ends with batch {applied}, which is over {TENURES_KEPT} changes of controller ago, so it \
             cannot be compared: unless the controllers were formatted or set back since, delete the broker's file `metadata`"
        );
        Err(ApiError::new(ErrorCode::FeedDiverged, text))
    }

    /// This exposes a loss even if the broker has no copy of the metadata, as after an upgrade.
    fn missing_registration(&self, feed: &Feed) -> Option<String> {
        let broker = self.broker;
        let epoch = self.previous_epoch.filter(|epoch| feed.image().lacks_registration(broker, *epoch))?;
        Some(format!("broker {broker} has had broker epoch {epoch}, which the controllers have never given it"))
    }

    fn has_other_tenure(&self, feed: &Feed) -> bool {
        let history = &feed.image().backup;
        let ours = history.tenure_of(self.applied).unwrap_or(0);
        self.tenure_id.is_some_and(|theirs| theirs != ours) && !history.has_forgotten_tenure_of(self.applied)
    }

    fn missing_batch(&self, feed: &Feed) -> Option<String> {
        let (at, ours) = feed.hash_after(self.applied);
        let Self { broker, applied, chain_hash, .. } = self;
        match ours {
            _ if *chain_hash == 0 => None,
            None if *applied > at => {
                Some(format!("broker {broker} has applied batch {applied}, the controllers have {at}"))
            }
            Some(ours) if ours == *chain_hash => None,
            None if !self.has_other_tenure(feed) => None,
            _ => Some(format!("broker {broker} has applied another batch {applied} than the controllers have")),
        }
    }
}

/// The last report of each broker that has asked to shut down. It stands in for a copy of the metadata, which no broker has when it is
/// upgraded from release 0.3. Forgetting it only makes that broker keep more logs.
#[derive(Debug, Default)]
pub(crate) struct Shutdowns(Mutex<BTreeMap<BrokerId, AppliedReport>>);

impl Shutdowns {
    /// Keeps only the reports of brokers that the image has, which bounds the size.
    pub(crate) fn note(&self, feed: &Feed, report: AppliedReport) {
        let (image, mut reports) = (feed.image(), self.0.lock());
        reports.insert(report.broker, report);
        reports.retain(|broker, _| image.brokers.get(*broker).is_some());
    }

    /// Whether the history here has all that the process with this epoch had applied when it shut down.
    pub(crate) fn confirms(&self, feed: &Feed, broker: BrokerId, epoch: BrokerEpoch) -> bool {
        let last = self.0.lock().get(&broker).copied().filter(|last| last.epoch == Some(epoch));
        // Release 0.1 reports no hash, but halts if the controllers send it another history.
        last.is_some_and(|last| last.confirms(feed) || (last.chain_hash == 0 && last.applied <= feed.image().batch_no))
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
    use protocol::metadata::backup::Tenure;
    use protocol::metadata::image::MetadataImage;
    use protocol::testing::{FactGen, applied};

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
            tenure_id: None,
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

    /// Controllers that know no old hashes. Tenure `n` has written the ten batches after batch `10 * n`.
    fn with_tenures(ids: impl Iterator<Item = u64>) -> Feed {
        let (feed, mut image) = (Feed::default(), MetadataImage::default());
        image.backup.tenures = Arc::new(ids.map(|id| Tenure { id, after: BatchNo(10 * id) }).collect());
        (image.batch_no, image.chain_hash) = (BatchNo(1_000_000), 1);
        feed.replace(image, &[]);
        feed
    }

    fn returning(applied: u64, tenure_id: u64) -> AppliedReport {
        let (broker, applied, tenure_id) = (BrokerId(1), BatchNo(applied), Some(tenure_id));
        AppliedReport { broker, epoch: None, applied, chain_hash: 7, tenure_id, previous_epoch: None }
    }

    #[test]
    fn a_batch_whose_hash_is_forgotten_is_compared_by_its_tenure() {
        let feed = with_tenures(1..=3);
        let is_lost = |applied, tenure_id| returning(applied, tenure_id).contradiction(&feed).is_some();
        assert!(!is_lost(20, 1) && !is_lost(21, 2) && !is_lost(900, 3));
        assert!(!is_lost(10, 0), "the broker has been away since before the upgrade");
        assert!(is_lost(21, 1), "the controllers were set back to batch 20");
        assert!(is_lost(21, 9), "they were formatted again");
        assert!(is_lost(11, 0) && is_lost(10, 9), "only one of the two histories was upgraded by then");
        assert_eq!(returning(10, 0).check_comparable(&feed), Ok(()));
    }

    #[test]
    fn controllers_that_have_caught_up_by_a_snapshot_confirm_a_copy_by_its_tenure() {
        let feed = with_tenures(1..=3);
        let is_confirmed = |applied, tenure_id| returning(applied, tenure_id).is_in_history(&feed);
        assert!(is_confirmed(20, 1) && is_confirmed(900, 3));
        assert!(!is_confirmed(21, 1) && !is_confirmed(1_000_001, 3));
        assert!(!is_confirmed(1_000_000, 3), "that hash is known, and differs");
        assert!(!is_confirmed(10, 0), "there were no tenures yet");
    }

    #[test]
    fn a_broker_whose_tenure_is_forgotten_too_is_refused_without_stopping_the_controllers() {
        let feed = with_tenures((2..).take(TENURES_KEPT));
        assert_eq!(returning(20, 1).contradiction(&feed), None);
        assert_eq!(returning(20, 1).check_comparable(&feed).map_err(|error| error.code), Err(ErrorCode::FeedDiverged));
        assert_eq!(returning(21, 2).check_comparable(&feed), Ok(()));
    }

    #[test]
    fn a_shutdown_confirms_the_history_only_for_that_process_and_if_its_last_batch_is_here() {
        let (feed, mut image) = (Feed::default(), applied(&MetadataImage::default(), &FactGen::history(7, 400)).0);
        let (broker, epoch) = image.brokers.iter().map(|it| (it.id, it.epoch)).next().expect("it has brokers");
        (image.batch_no, image.chain_hash) = (BatchNo(50), 150);
        feed.replace(image, &[]);
        let shutdowns = Shutdowns::default();
        assert!(!shutdowns.confirms(&feed, broker, epoch));
        let after = |batch, chain_hash| {
            shutdowns.note(&feed, AppliedReport { broker, epoch: Some(epoch), chain_hash, ..returning(batch, 0) });
            shutdowns.confirms(&feed, broker, epoch)
        };
        assert!(!after(51, 151) && !after(50, 7) && !after(51, 0));
        assert!(after(50, 0) && after(50, 150));
        assert!(!shutdowns.confirms(&feed, broker, BrokerEpoch(epoch.0 + 1)), "a later process has crashed");
    }

    #[test]
    fn the_registrations_of_other_brokers_do_not_hide_a_lost_one() {
        let (feed, mut image) = (Feed::default(), applied(&MetadataImage::default(), &FactGen::history(7, 400)).0);
        let (broker, known) = image.brokers.iter().map(|it| (it.id, it.epoch)).next().expect("it has brokers");
        (image.cluster.incarnation, image.cluster.last_broker_epoch) = (1, BrokerEpoch(u64::MAX));
        feed.replace(image, &[]);
        let report = |epoch| AppliedReport { broker, chain_hash: 0, previous_epoch: Some(epoch), ..returning(0, 0) };
        assert_eq!(report(known).contradiction(&feed), None);
        assert!(report(BrokerEpoch(known.0 + 1)).contradiction(&feed).is_some());
    }

    #[test]
    fn a_registration_that_was_never_given_out_contradicts_the_first_incarnation() {
        let contradiction = |incarnation, previous| {
            let (feed, mut image) = (Feed::default(), MetadataImage::default());
            (image.cluster.incarnation, image.cluster.last_broker_epoch) = (incarnation, BrokerEpoch(3));
            feed.replace(image, &[]);
            let (broker, previous_epoch) = (BrokerId(1), Some(BrokerEpoch(previous)));
            AppliedReport { broker, epoch: None, applied: BatchNo(0), chain_hash: 0, tenure_id: None, previous_epoch }
                .contradiction(&feed)
        };
        assert_eq!(contradiction(1, 3), None);
        assert!(contradiction(1, 4).is_some_and(|why| why.contains("broker epoch 4")));
        assert_eq!(contradiction(protocol::metadata::recovery::next_incarnation(1, 7), 4), None);
    }
}
