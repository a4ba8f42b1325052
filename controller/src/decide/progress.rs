//! How far the active controller's background work has got.
//!
//! The progress is reset after a takeover, and after a batch that was not applied. A reset only repeats some scans; it
//! never changes a decision.

use super::leaders::review::ReviewProgress;
use protocol::ids::{BatchNo, BrokerEpoch, BrokerId, Millis, TopicId, TopicPartition};
use protocol::metadata::record::BrokerRef;
use std::collections::{BTreeMap, BTreeSet};

/// Why the partitions of a broker are scanned.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ScanReason {
    /// The broker has restarted, and must leave the partitions that its proof does not name.
    Unproved,
    /// Like `Unproved`, for the partitions of deleted topics.
    UnprovedDeleted,
}

/// How far a scan over partitions has got.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct ScanPosition {
    /// The last partition examined.
    pub(super) last: Option<TopicPartition>,
    /// The scan has reached the end.
    pub(super) done: bool,
}

/// The positions of all background scans, and when each periodic check is next due. Times are monotonic, in ms.
#[derive(Debug, Clone, Default)]
pub(super) struct ScanProgress {
    /// Scans of one broker's partitions, by broker and epoch.
    brokers: BTreeMap<(BrokerId, BrokerEpoch, ScanReason), ScanPosition>,
    /// The scan for leaderless partitions, with the brokers that were active during it. The scan starts again when that
    /// set changes.
    pub(super) leaderless: Option<(Vec<(BrokerId, BrokerEpoch)>, ScanPosition)>,
    /// That scan has to run once more, because log ends have arrived or a wait for them may be over.
    pub(super) compare_again: bool,
    /// The last partition whose move was checked.
    pub(super) moving: Option<TopicPartition>,
    pub(super) review: ReviewProgress,
    pub(super) preferred_check_at: Millis,
    /// The partition with which the check for preferred leaders continues.
    pub(super) preferred_from: Option<TopicPartition>,
    pub(super) unclean_check_at: Millis,
    /// The last partition that the check for unclean recovery has examined.
    pub(super) unclean_after: Option<TopicPartition>,
    pub(super) deferred_check_at: Millis,
    /// How many lists of deferred settings the present pass has left behind.
    pub(super) deferred_passed: usize,
    pub(super) purge_check_at: Millis,
    pub(super) room_check_at: Millis,
    /// How many deleted topics the last check for disk space discarded. The next one discards twice as many.
    pub(super) last_discarded: usize,
    pub(super) drain: DrainProgress,
    pub(super) replication: ReplicationProgress,
    pub(super) observers: super::replicas::observers::ObserverProgress,
    pub(super) grace: GraceProgress,
}

/// How far a pass over the replicas of all draining brokers has got.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct DrainProgress {
    pub(super) check_at: Millis,
    /// The last replica examined.
    pub(super) last: Option<(BrokerId, TopicPartition)>,
    /// This pass has begun a move.
    pub(super) has_moved: bool,
}

/// Topics whose replication factor is being changed.
#[derive(Debug, Clone, Default)]
pub(super) struct ReplicationProgress {
    pub(super) check_at: Millis,
    /// None until the first check has searched the image for such topics.
    pub(super) topics: Option<BTreeSet<TopicId>>,
    /// The image has been searched for topics that their goal makes grow to this factor, and nothing has changed that could add any.
    pub(super) searched_factor: usize,
}

/// The wait after `lease.grace.ms` was lowered.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct GraceProgress {
    /// Batch number of the image on which the change was decided. Any later image includes the change.
    pub(super) decided_on: Option<BatchNo>,
    /// When this controller first saw the change committed.
    pub(super) since: Option<Millis>,
}

impl ScanProgress {
    /// How far the scan of this registration's partitions has got.
    pub(super) fn scan_of(&self, at: BrokerRef, reason: ScanReason) -> ScanPosition {
        self.brokers.get(&(at.broker, at.epoch, reason)).copied().unwrap_or_default()
    }

    pub(super) fn set_scan_of(&mut self, at: BrokerRef, reason: ScanReason, position: ScanPosition) {
        self.brokers.insert((at.broker, at.epoch, reason), position);
    }

    /// Restarts the scans of this broker's partitions, because it has sent another proof or is being removed.
    pub(super) fn rescan_broker(&mut self, broker: BrokerId) {
        self.brokers.retain(|(id, ..), _| *id != broker);
    }

    /// Restarts the scans of all brokers and of leaderless partitions, because a restored topic has partitions that no
    /// scan has seen.
    pub(super) fn rescan_all(&mut self) {
        self.brokers.clear();
        self.leaderless = None;
    }

    /// Schedules a check of this topic, whose partitions may have too few or too many replicas.
    pub(super) fn check_replication(&mut self, topic: TopicId) {
        if let Some(topics) = &mut self.replication.topics {
            topics.insert(topic);
        }
    }
}
