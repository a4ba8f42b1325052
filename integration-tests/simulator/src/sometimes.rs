//! Rare events that must happen in some run. If one never does, the simulation has stopped reaching the code that it is meant
//! to test. Each event is counted where it is seen.

use super::Feature;

planted::listed! {
    /// A rare event.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
    #[expect(missing_docs, reason = "the names say it")]
    pub enum Sometimes {
        ElrMemberElected,
        IsrBelowMinimum,
        IsrGrew,
        IsrShrank,
        Leaderless,
        UncleanElection,
        UnprovedRestart,
        ProvedRestart,
        BrokerFenced,
        BrokerReplaced,
        ControllerLostBatch,
        UnheardBatchCommitted,
        DeposedBeforeItApplied,
        BatchDropped,
        SnapshotFeed,
        FeedSwitched,
        FeedBehind,
        Truncation,
        SegmentRolled,
        IsrRefused,
        IsrUnknown,
        StaleIsrAnswer,
        LeaseRefusedAnswer,
        FlaggedRead,
        UnflaggedRead,
        FollowerRead,
        DivergedReader,
        OffsetNotAvailable,
        NotEnoughReplicas,
        AcksZero,
        AcksOne,
        ProduceTimedOut,
        RecordsDeleted,
        RetentionRan,
        SegmentWrittenOver,
        TopicDeleted,
        TopicRecreated,
        TopicRestored,
        PartitionsAdded,
        ConfigsAltered,
        PreferredElection,
        ControlledShutdown,
        CleanRestart,
        FailedSync,
        DiskFull,
        OldDiskCameBack,
        /// A controller knew it by its counter.
        OldDiskRecognised,
        PowerFailedInStart,
        PowerFailedInStop,
        /// An idempotent producer's batch was acknowledged that it had sent behind an unanswered one.
        PipelinedBatchStored,
        BatchRefusedForTimestamp,
        BatchRefusedForKey,
        /// A retry was acknowledged that broke a rule of its topic by then.
        RetryRecognisedDespiteRule,
        TransactionalRetryRecognisedDespiteRule,
        FlushedTogether,
        DamageFound,
        FrozenBrokerWoke,
        WholeDcLostPower,
        StreamClogged,
        CommandTwice,
        LostAndKnown,
        StaleRegistration,
        MoveBegan,
        MoveEnded,
        MoveTakenBack,
        MoveTakenBackLate,
        LeaderMovedAway,
        ReplicaRemoved,
        BrokerDrained,
        ImagesSkipped,
        GroupRebalanced,
        FailoverDuringRebalance,
        CommitAfterFailover,
        SilentMemberRemoved,
        GroupLogCompacted,
        TransactionCommitted,
        TransactionAborted,
        ProducerFenced,
        OffsetCommitted,
        SegmentCompacted,
        TransactionInCompactedTopic,
        OpenTransactionTrimmed,
        CompactedLogTrimmed,
        ControllersRecovered,
        UnprotectedDiskHurt,
        IsrGrowthDelayed,
        AckOfBrokenStream,
        FlushReportedLate,
        PowerFailureAfterWeakerPolicy,
        OlderSnapshotSent,
        RuleSpansRacksOrSites,
        SiteOutage,
        SiteLost,
        SiteLostBySplit,
        SiteFailedOver,
        /// A failover had to wait for the only surviving controller with all batches.
        FailoverAwaitedNewestLog,
        SiteReturned,
        RuleDegraded,
        AckedWhileDegraded,
        FullRuleRestored,
        BrokerAvoided,

        DemotedLeaderGaveWay,
        LeaderElectedInWantedArea,
        PartitionHadObservers,
        ObserverPromoted,
        ObserverInIsr,
        ObserverDemoted,
        BalancerMoved,
        NewBrokerFilled,
        GoneBrokerReplaced,
        WritesResumedInDrill,
        StopForetold,
        OnlyCopyForetold,
        LeadersStayedOnSlowDisks,
        NothingCopiedInOutage,

        /// Health said "healthy", and a survival goal was compared with the machines.
        GoalFoundTrue,
        /// A leader acted on what the coordinators had said about an open transaction.
        InquiryFoundOutcome,
        /// A log was patched in place.
        DamageMended,
        /// A read of a scrubber, or of a peer that it asked, failed or returned a flipped bit.
        ScrubMisread,
        PatchWriteFailed,
        PatchSyncFailed,
        PowerFailedInPatch,
        /// The table of a compacted log was checked just after a compaction, a copy or a start.
        TableCheckedInRun,
        /// That replica had not reached the end of the committed records.
        TableCheckedWhileBehind,
        HopelessRunHealed,
        HugeBatchAcknowledged,
        StruckInTurn,
        KilledInStartOrStop,
        CallFailedInStart,
        StartMisread,
        LastWriteDamaged,
        StoppedBrokerDamaged,
        PolicyChanged,
        TopicRenamed,
        SecondOffsetCompared,
        ProducerOvertookSuccessor,
        FormerProducerWrote,
        EndWithSharedEpochDelayed,
        AdditionDelayed,
        /// Offsets that their producer had given up were verified, and then refused for their connection.
        LateOffsetsRefused,
        TransactionalIdExpired,
        /// A member found no offset where its group had one.
        OffsetExpired,
        MemberCommittedInTransaction,
        FormerMemberRefusedInTransaction,
        CommittedAfterManyRecoveries,
        RecoveryPassedOverImage,
        RecoveryInOutage,
        ApplicationSplitOff,
        /// A partition went on without records that it had acknowledged.
        HistoryForked,
        /// A replica joined the ISR after records may have been lost, and before a new one was committed.
        MemberCheckedAfterFork,
        LostRecordsFoundAside,
        CoordinatorLostRecords,
        RecoveryLostPartition,
        RecoveryLostConfig,
        RecoveryLostMoveOrDeletion,
        RecoveryLostRegistration,
        RecoveryWithoutCompleteReplica,
        RecoveryWithOneOfTwoSites,
        /// A coordinator that had lost an abort answered that transaction's producer before the timeout.
        ProducerWentOnAfterLostAbort,
        UpgradedDuringFaults,
        ReserveUsed,
        ReserveSpent,
        LogSalvaged,
        LastWriteNamed,
        MarkerHeldUp,
        MisdatedLogTrimmed,
        LatentDamageRead,
        PartitionLent,
        CheckedEndGiven,
        OutagesOverlapped,
        SiteDestroyed,
        SiteLostForGood,
        BrokersLostForGood,
        ApplicationsGotOnInDrill,
        // From here on, they need a link.
        /// A batch was committed in the cluster that has not written it.
        BatchCopied,
        /// A partition that is being copied got another leader at the owner.
        SourceLeaderChanged,
        /// A partition that is being copied got another leader at the mirror.
        MirrorLeaderChanged,
        /// The mirror became the owner by a switchover.
        Switchover,
        /// An owner that was handing the link over took writes again.
        SwitchoverCancelled,
        /// The new owner acknowledged a retry of a batch that the old one had stored.
        RetryStoredOnceAcrossSwitch,
        /// The coordinator of links lost its place while its cluster was taking over.
        CoordinatorLostWhileTakingOver,
        /// The same while it was draining.
        CoordinatorLostWhileDraining,
        /// The same while it was closed.
        CoordinatorLostWhileClosed,
        /// The same while it was stopping for a failover.
        CoordinatorLostWhileStopping,
        /// The same while it was resyncing.
        CoordinatorLostWhileResyncing,
        /// The mirror became the owner by a failover.
        Failover,
        /// The operator failed over while a switchover was under way.
        FailoverDuringSwitchover,
        /// A failover went on without a partition that was offline.
        PartitionWaited,
        /// A failover lost records that had been acknowledged.
        AcknowledgedRecordsLost,
        /// A commit marker had reached the mirror in some partitions only, and the failover aborted the transaction in all.
        TornCommitAborted,
        /// A failover lost a commit of a pipeline, which then processed that input again.
        PipelineRepeatedLostWork,
        /// A coordinator of transactions moved during the hold of a cut.
        CoordinatorMovedDuringHold,
        /// Both clusters gave out a producer id with the same broker epoch and counter.
        ProducerIdsDifferOnlyInPrefix,
        /// The owner refused a write because of the bound.
        BoundRefusedWrite,
        /// A link with a bound failed over while the old owner was running behind a split.
        BoundedFailoverBehindSplit,
        /// The old owner acknowledged a write after a failover, which only a link without a bound allows.
        BothClustersWrote,
        /// An old owner that had started after a failover refused a write before it had heard of the failover.
        RestartedSourceRefusedWrite,
        /// A resync rewound a partition of the old owner to the divergence, and kept what was before it.
        ResyncRewoundToDivergence,
        /// Records that a rewind had removed were found among the strays.
        RewoundRecordsFoundAside,
        /// A replica was down during a rewind.
        ReplicaMissedRewind,
        /// A replica was down during two rewinds in a row.
        ReplicaMissedTwoRewinds,
        /// An unclean election at the owner stopped a partition of the mirror, and the operator resynced it.
        DivergedMirrorResynced,
        /// The mirror of a partition began above offset 0.
        MirrorBeganAboveZero,
        /// Retention or a deletion overtook the link, and the mirror's log was copied anew.
        LinkOvertaken,
        /// The mirror's log of the compacted topic was copied anew.
        CompactedLogCopiedAnew,
        /// The terms of the link were changed in a cluster.
        TermsChanged,
        /// A mirror that a throttle had put too far behind for a switchover caught up under a higher one.
        MirrorKeptUpUnderThrottle,
        /// A broker that the throttle was delaying got more than its share.
        ThrottleBorrowed,
        /// The mirror reported that it had been overtaken.
        OvertakingReported,

        /// Health said "healthy", and the mirror had what was acknowledged before the link's RPO.
        LinkRpoFoundTrue,
        /// A write that a failover had lost was compared with a stated RPO.
        LossWithinRpo,
        /// A mirror got a topic that was created after its link.
        LinkedTopicAdded,
        /// A mirror got a further partition of a topic.
        LinkedTopicGrown,
        /// A mirror got a changed config of a topic.
        LinkedTopicReconfigured,
        /// The operator failed over to a cut that held some topics back.
        FailoverToPartialCut,
        /// A producer that had written to a new leader sent its next batch to one that had missed the handover.
        ProducerReturnedToFormerLeader,
        /// A mirror deleted a topic.
        LinkedTopicDeleted,
        /// The operator failed over to a cut that lacked a topic.
        FailoverLeftTopicOut,
        DeletionWaitedForMirror,
        InputTrimmed,
        OutputTrimmed,
        ApplicationFoundOwner,
        OwnerLostForGood,
        TransactionsReadAtMirror,
        OffsetReadAtMirror,
        DeletedTopicSearched,
        BoundChanged,
        FencedOwnerFailedOver,
        ConnectorLostOffsetWithRecord,
        MixedRunEnded,
        CopyFoundDurable,
        LinkedRecordsExpired,
        BoundAdded,
        BoundLifted,
        BoundedFailoverLeftTopicOut,
        FencedOwnerFailedOverUnderBound,
        TopicRejoinedLink,
        OwnNamesSearched,
        LinkReopened,
        LinkCreatedAgain,
        RightCopied,
        RightRevoked,
        RightSuspended,
        MemberOutlivedSwitchover,
        OffsetOutlivedSwitch,
        PredecessorFenced,
        WindowCrossedSwitch,
        TableReadAtMirror,
        EmptyAnswerJudged,
        /// The mirror was overtaken before it had copied any record of a partition, and had to report it.
        EmptyLogOvertaken,
        RecoveryLostLinkChange,
        RecoveryLostSwitch,
        LinkTakenBack,
        // From here on, they need a backup. A cut is *read* when the laws restore its records and compare them.
        CutRead,
        /// An exact cut ended inside a transaction.
        CutWithinTransaction,
        /// An exact cut had commits of both kinds of transactions.
        CutWithBothTransactionVersions,
        /// A pipeline's input and output were restored, and its group got the offset from which each input counts once.
        PipelineRestored,
        /// A coordinator was killed during a hold, and the next cut was inexact for the groups and the topics of transactions.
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
        RestoredFromBackup,
        /// One of its partitions had got another leader meanwhile.
        RestoreOutlivedLeader,
        /// A producer wrote to a restored partition that has earlier batches of it.
        RestoredProducerWroteAgain,
        /// An exact cut of a mirror had committed transactions.
        MirrorBackedUp,
        /// An empty cluster got all topics and groups of a cut.
        ClusterRestored,
        /// An archivist halted because its cluster had a clone, or was one.
        CloneNoticed,
        /// A damaged or missing object made a cut unreadable, and `verify` reported it.
        DamagedObjectFound,
        /// Health said "healthy", and a complete cut had what was committed before the backup's RPO.
        BackupRpoFoundTrue,
        /// That included records from before a switch, or before an unclean election at the owner.
        BackupRpoCoveredSurvivors,
        /// A cut that was taken while the store was away has reached it.
        QueuedCutWritten,
        /// An unclean election gave up committed records that the backup had.
        StoredRecordsGivenUp,
        RestoredToTime,
        RestoredToPin,
        RestoreCancelled,
        SecondRestoreRefused,
        GroupsRestoredAlone,
        AclsRestored,
        CopyOfBackupRead,
        CutWithNewKey,
        DamagedObjectRead,
        /// The archivist has taken the report of a restore that could not read some records.
        RestoreReportedDamage,
        ObjectMended,
        /// The tail of a deleted topic got packs of its own.
        TailRepacked,
        MapRead,
        MapSectionSkipped,
        /// A new archivist had a log compared with what was uploaded since an anchor.
        ComparedSinceAnchor,
        RecoveryLostAnchor,
        AnchorForgotten,
        LateCloneHalted,
        /// A cluster that had halted wrote the pin of a rival, before any take-over.
        HaltedClusterDisputed,
        /// The cut that the pin of a rival keeps was read.
        RivalsCutRead,
        StoreClockPassedPin,
        PipelineReplaced,
        TransactionMetUncleanElection,
        PipelineWentOnAfterRestore,
        AddedPartitionBackedUp,
        MirrorCutUnderLoad,
    }
}

impl Sometimes {
    /// Whether it is expected of runs with a link, with a backup, or with neither.
    pub(super) fn needs(self) -> Option<Feature> {
        let sections = [(Self::CutRead, Feature::Backup), (Self::BatchCopied, Feature::Link)];
        sections.into_iter().find(|(first, _)| self >= *first).map(|(_, feature)| feature)
    }
}
