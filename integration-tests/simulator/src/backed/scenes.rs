//! What happened in a run with a backup. Laws that held in a run in which nothing happened prove nothing, so every scene has to occur in
//! some run.
//!
//! Never: judges. Invariant: counts what took effect, not what was planned.

use protocol::rpc::pb::archivist::v1::RestartCause;
use std::collections::BTreeMap;

planted::listed! {
    /// Something that must happen in some run. A cut is *read* when the laws restore its records and compare them.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Scene {
        /// An exact cut ended inside a transaction that was committed later.
        CutWithinTransaction,
        /// An exact cut had commits of both kinds of transactions.
        CutWithBothTransactionVersions,
        /// A pipeline's input and output were restored, and its group got the offset from which each input counts once.
        PipelineRestored,
        /// A coordinator was killed during a hold, and the next cut was inexact for everything.
        BrokenHoldMadeCutInexact,
        /// A cut was inexact for an offline topic, and exact for the pipelines' topics.
        OnlyOfflineTopicInexact,
        /// A cut had a time that was years off.
        CutWithWrongTime,
        /// Expiry deleted an object while the store's clock was years ahead.
        ExpiredByWrongClock,
        /// A cut was read that has a topic which was deleted since.
        DeletedTopicRead,
        /// A cut was read that has records which the cluster has deleted since.
        DeletedRecordsRead,
        /// The same for records that were deleted under `retention.ms=1`.
        ShortRetentionSurvived,
        /// A deletion of records was refused until the backup had them.
        DeletionWaitedForBackup,
        /// A cut was read from which compaction had removed records.
        CompactedCutRead,
        /// A cut was read that has neither a deleted key nor its tombstone.
        ForgottenKeyStayedDeleted,
        /// A cut was read that has sealed records.
        SealedCutRead,
        /// A compacted log was sealed from its start again.
        SealedAnew,
        /// A copy began again because compaction had removed tombstones that it lacked.
        CopyMissedTombstones,
        /// A copy began again because its log started after its end.
        CopyOvertaken,
        /// A copy began again because its log had lost records.
        CopyDiverged,
        /// A cut was read that has records which an unclean election has lost since.
        LostRecordsRead,
        /// A cut was completed only by the uploads of a later one.
        CompletedByLaterCut,
        /// The cut of an archivist reached the store after its term.
        FormerArchivistOfferedCut,
        /// A broker that had been frozen went on with an upload.
        UploadMetFrozenLeader,
        /// The controllers let retention go on without the backup.
        Yielded,
        /// Records were deleted then that the backup lacked.
        UnstoredRecordsDeleted,
        /// They made retention wait for the backup again.
        HeldBackAgain,
        /// Applications got on while the store was away for an hour.
        StoreAwayForAnHour,
        /// Expiry deleted an object while there were uploads that no cut named yet.
        ExpiredDuringUpload,
        /// Expiry deleted an object during a restore.
        ExpiredDuringRestore,
        /// A lock kept expiry from deleting an object.
        LockKeptObject,
        /// A pinned cut was read that had left the window.
        PinnedCutOutlivedWindow,
        /// A topic was restored under a new name.
        TopicRestored,
        /// One of its partitions had got another leader meanwhile.
        RestoreOutlivedLeader,
        /// A producer wrote to a restored partition that has earlier batches of it.
        RestoredProducerWroteAgain,
    }
}

impl Scene {
    pub(super) fn of_restart(cause: RestartCause) -> Option<Self> {
        match cause {
            RestartCause::Diverged => Some(Self::CopyDiverged),
            RestartCause::Overtaken => Some(Self::CopyOvertaken),
            RestartCause::Forgotten => Some(Self::CopyMissedTombstones),
            RestartCause::Unspecified => None,
        }
    }
}

/// What was counted in one run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BackupTally {
    /// How often each scene occurred.
    pub seen: BTreeMap<Scene, u64>,
    /// Faults that took effect in the cluster and in the store, by class.
    pub faults: BTreeMap<&'static str, u64>,
    /// Cuts that were written.
    pub cuts: u64,
    /// How often a complete partition of a cut was read and compared.
    pub partitions_read: u64,
    /// Simulated milliseconds.
    pub simulated_ms: u64,
    /// Hash over everything that happened, in order.
    pub trace: u64,
}

impl BackupTally {
    pub(super) fn saw_if(&mut self, is_seen: bool, scene: Scene) {
        if is_seen {
            *self.seen.entry(scene).or_default() += 1;
        }
    }
}
