//! Planted bugs: deliberate mistakes that the tests must notice.
//!
//! The product does not contain them. `integration-tests/mistakes/` has a patch for each, and its script `apply` makes
//! a copy of the repository with all patches. In a program built from it the bugs are off. [`plant_from_environment`]
//! switches some on for the whole process, [`planted`] one for the current thread.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};

/// Whether this build has the bugs. A patch sets it to true.
const COMPILED_IN: bool = false;

/// Environment variable with the names of bugs, separated by commas. It has no prefix `SEAWALL_`, because such variables are
/// configuration.
pub const VARIABLE: &str = "PLANTED_BUGS";

/// Declares an enum whose constant `ALL` has every variant, in order. The simulations use it for their laws and faults, too.
#[macro_export]
macro_rules! listed {
    ($(#[$meta:meta])* pub enum $name:ident { $($(#[$doc:meta])* $variant:ident,)+ }) => {
        $(#[$meta])*
        pub enum $name {
            $($(#[$doc])* $variant,)+
        }

        impl $name {
            /// Every variant.
            pub const ALL: [$name; [$($name::$variant),+].len()] = [$($name::$variant),+];
        }
    };
}

listed! {
    /// A deliberate mistake. Its name in [`VARIABLE`] is that of the variant in kebab case.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Bug {
        /// A broker reports appended batches as durable without a sync.
        PartitionSync,
        /// A controller reports appended Raft entries as durable without a sync.
        RaftAppendSync,
        /// A follower truncates its log to its high watermark when the leader changes (KIP-101).
        TruncateToHighWatermark,
        /// The durability rule is checked against the maximal ISR instead of the committed one.
        GateOverMaximalIsr,
        /// The high watermark waits for the committed ISR instead of the maximal one.
        PositionOverSmallerIsr,
        /// A request with acks=all is answered as soon as the leader has appended the batch.
        AnswerBeforeCommit,
        /// Under `flush.policy=sync` the high watermark counts records that are not on disk.
        AnswerBeforeSync,
        /// A follower joins the ISR at the high watermark, although it has not reached the start of the leader's epoch.
        IsrGrowthWithoutEpochRule,
        /// The controller does not check the broker epochs of the proposed ISR.
        AlterWithoutBrokerEpoch,
        /// A leader keeps a follower's position when the follower registers again.
        StalePositionAcrossIncarnations,
        /// A broker is unfenced before its image includes its registration.
        UnfenceOnFirstHeartbeat,
        /// A broker is unfenced before its restart proof is complete.
        UnfenceWithoutProof,
        /// A leader that restarts continues in its old leader epoch.
        SameEpochLeaderRestart,
        /// A restart proof is accepted from another data directory than the one last unfenced.
        IsrKeptWithEmptyDisk,
        /// A restarted member of the ELR is elected without a comparison of logs, although its disk may be a snapshot.
        SnapshotElectedUncompared,
        /// A replica stays in the ELR after a restart that was not proved.
        ElrKeptAfterUnprovedRestart,
        /// The ELR is emptied as soon as the ISR has enough members, even if they are in too few data centres.
        ElrIgnoresDataCentres,
        /// A new active controller counts from the heartbeats that it saw as a standby, and gives brokers no new session.
        SessionsNotCarried,
        /// A broker's heartbeat is answered while the batch that fences it is being committed.
        HeartbeatAnsweredDuringFence,
        /// A leader's lease is renewed while the batch that takes a partition away from it is being committed.
        LeaseRenewedDuringDeposition,
        /// The lease is checked when a request arrives, but not when it is answered.
        LeaseCheckedOnEntryOnly,
        /// A leader answers without a lease.
        ZombieLeaderWithoutLease,
        /// A metadata batch is applied even if it was prepared on another image.
        SkipCompareAndAppend,
        /// A controller answers a command before the batch was applied.
        ReplyBeforeVerdict,
        /// A controller answers reads without asking the quorum whether it still leads.
        NoReadBarrier,
        /// A broker accepts an older image from a controller that lags behind.
        ImageBackwards,
        /// A broker applies a metadata batch although the previous one is missing.
        FeedGapSkipped,
        /// A fact of an unknown kind is skipped instead of stopping the node.
        UnknownFactSkipped,
        /// A failed sync is repeated, and its success believed.
        RetryFsync,
        /// The directory is not synced after a file was created in it.
        MissingDirectoryFsync,
        /// A segment's end mark is written before the sync that it reports.
        EndMarkAheadOfSync,
        /// A truncation shortens the file before it lowers the end mark.
        TruncationBeforeMarkLowered,
        /// A controller confirms its vote before it is on disk.
        VoteNotSynced,
        /// A truncation of the Raft log is confirmed before it is on disk.
        LogTruncationNotSynced,
        /// A controller's snapshot lacks the list of voters.
        SnapshotWithoutMembership,
        /// The Raft log is purged before the snapshot that replaces it is on disk.
        PurgeBeforeSnapshot,
        /// Any active replica may be elected, even outside of ISR and ELR.
        ElectionFromOutside,
        /// A leader proposes an ISR while another proposal is unanswered.
        TwoAltersInFlight,
        /// Retention deletes records that are not committed.
        RetentionPastHighWatermark,
        /// A consumer can read up to the log end.
        ConsumerAboveHighWatermark,
        /// A sync that began before a truncation counts for records appended after it.
        FlushFromBeforeTruncation,
        /// A leader counts an acknowledgement from a subscription that has ended.
        AckOfFormerSubscription,
        /// A follower joins the ISR by its log end instead of its durable end.
        GrowthByUnsyncedEnd,
        /// A weaker flush policy is saved only after unsynced records were reported.
        PolicyNotedLate,
        /// A leader continues after it failed to append a batch that followers already have.
        AppendAfterForwardFailure,
        /// Recovery does not sync the records that it keeps above the end mark.
        KeptTailNotSynced,
        /// A broker is unfenced before the elections that its fencing requires.
        UnfenceBeforeElections,
        /// A controller votes right after a restart, although it may have promised the leader not to.
        RestartedVoterVotes,
        /// A registration is accepted even if the broker's state has changed since its sender read it.
        RegistrationOnAnyView,
        /// A move ends before the new replicas are in the ISR.
        MoveEndsBeforeArrival,
        /// A move ends although the remaining ISR violates the durability rule.
        MoveEndsBelowRule,
        /// A replica that a move adds is in the ISR from the start.
        NewcomerCountsAtOnce,
        /// A move removes a replica without a new leader epoch.
        MoveEndsInOldEpoch,
        /// A broker deletes its replica when a move begins instead of when it ends.
        RemovedBeforeMoveEnds,
        /// Writes to the flush journal are reported as durable before the sync.
        JournalNotSynced,
        /// The flush journal ignores truncations, so a restart restores truncated records.
        JournalKeepsWhatIsCut,
        /// A file of the flush journal is reused before its contents were written back to the logs.
        JournalReusedUnsettled,
        /// A controller that lost its disk votes under its old directory id.
        WipedVoterVotes,
        /// Controllers that lost confirmed changes carry on, whatever brokers have applied.
        LostChangesUnnoticed,
        /// A coordinator answers before the records are committed of which the answer tells.
        GroupAnswerBeforeCommit,
        /// A new coordinator answers after the first part of its log.
        GroupsServedHalfLoaded,
        /// A partition goes to another member before its owner has given it up.
        PartitionWithTwoOwners,
        /// A new coordinator removes the members that it has not heard at once.
        MembersForgottenAtFailover,
        /// A new coordinator never removes the members that it has not heard.
        SilentMembersStayAfterFailover,
        /// A batch that comes again is stored again.
        RetriesStoredAgain,
        /// A new coordinator does not send the markers that its predecessor may not have sent.
        MarkersSentOnce,
        /// The marker for a deleted topic counts as written, although the topic can be restored.
        DeletedTopicLosesMarkers,
        /// The first batch of a transaction is taken without asking its coordinator.
        BatchWithoutConfirmation,
        /// The last stable offset passes a transaction when its marker is written, not when that is committed.
        StableBeforeMarkerCommitted,
        /// Readers of committed transactions are not told which ones were aborted.
        AbortedRecordsShown,
        /// Offsets count although their transaction was aborted.
        AbortedOffsetsCount,
        /// A producer goes on although another process has taken its transactional id.
        ReplacedProducerAccepted,
        /// Compaction keeps the record before the latest one of a key.
        OlderValueKept,
        /// Compaction leaves nothing in place of the last records of a segment.
        CompactionCutsSegmentEnds,
        /// A follower that was away keeps records whose tombstones the leader has removed.
        DeletedKeysReturn,
        /// A recovery of the controllers puts the replicas of all active brokers into the ISR, whatever they hold.
        AllInSyncAfterRecovery,
        /// After one failed read, a leader stops sending batches to a follower and does not tell it.
        FailedReadStarvesFollower,
        /// A read returns batches that the chain hash has not confirmed, such as those of a misdirected write.
        UnconfirmedBatchesServed,
        /// All partitions have the same salt, so a start keeps misdirected batches above the end mark.
        PartitionsShareASalt,
        /// A controller keeps the session of a registration that never committed, and ignores the broker's real one.
        LostRegistrationRemembered,
        /// A broker that is not registered yet stays with a metadata feed that has fallen behind.
        StalledFeedKept,
        /// After a recovery, a follower whose log diverges exactly at its start begins again at offset 0.
        TrimmedLogStartsOver,
        /// A leader checks the ISR against the `min.insync.*` settings only, without what the survival goal adds.
        LeaderIgnoresSpread,
        /// A leader without a lease commits alone once its followers in other data centres have been silent for long.
        LeaderDegradesAlone,
        /// Rules are degraded although `dc.loss.policy` says to wait.
        DegradedAgainstPolicy,
        /// The balancer does not check how the replicas are spread after a move.
        BalancerIgnoresSpread,
        /// `dc status` takes every partition that keeps a leader for one that takes writes.
        ForecastIgnoresRule,
        /// The controller takes every broker that sends heartbeats to be well.
        VitalsIgnored,
        /// A slow disk counts against its broker although the other disks are as slow.
        SlowDisksNotCompared,
        /// The balancer replaces the brokers of a data centre that is away.
        OutageCountsAsGone,
        /// Health does not report topics that fall short of their survival goal.
        HealthIgnoresGoals,
        /// Heartbeats repeat the RPO of a link as it was when the report was made.
        LinkRpoStandsStill,
        /// A failover's report gives half of the cut's age as its RPO.
        FailoverHalvesRpo,
        /// The archivist gives the age that a cut had when it was taken as the RPO.
        BackupRpoStandsStill,
        /// A mirror's fetches do not name the epoch of its last batch, so it never learns of a divergence.
        MirrorIgnoresDivergence,
        /// A mirror's leader epochs are only one above its source's.
        MirrorEpochsOneAbove,
        /// A failover keeps the commit markers that came after the cut.
        FailoverKeepsLateCommits,
        /// The new owner does not abort the transactions that the old one has left open.
        ForeignTransactionsStayOpen,
        /// Groups get the offsets of the newest cut, although the mirror's logs have not reached it.
        OffsetsOfUnreachedCut,
        /// A mirror confirms the last cut of a switchover before it has the records.
        LastCutNotAwaited,
        /// A failover does not wait until the old owner's bound has run out.
        FailoverIgnoresBound,
        /// A rewind truncates the log without a copy of the tail.
        RewindDropsTail,
        /// An owner that has restarted takes writes before it has heard its peer's turn.
        PermitWithoutPeer,
        /// A link ends its report about skipped records a day after its date, even if a wrong clock gave that.
        ReportExpiresByItsDate,
        /// A leader does not tell the backup that compaction has removed some of the records that it reads.
        HorizonNotReported,
        /// A copy in the backup goes on although its log has removed tombstones that it lacks.
        ForgottenTombstonesIgnored,
        /// A leader compares only the offset of a copy in the backup, and not its epoch.
        DivergedCopyContinues,
        /// Transactions commit during the hold of a cut.
        CutWithoutHold,
        /// A cut takes the ends of the logs before the groups' offsets.
        EndsBeforeOffsets,
        /// Retention and compaction do not wait for the backup.
        RetentionIgnoresBackup,
        /// A replica deletes up to the offset that the backup has stored, although it has other records there.
        KeepOfLostHistory,
        /// Expiry deletes what only a pinned cut needs.
        ExpiryIgnoresPins,
        /// Expiry measures the window by the store's clock alone.
        ExpiryTrustsStoreClock,
        /// Expiry deletes uploads that no cut names yet.
        ExpiryRacesUploads,
        /// Retention waits for the backup however full the disks are.
        BackupNeverYields,
        /// The controller appoints no new archivist when the last one is gone.
        ArchivistNeverReplaced,
        /// A restored partition judges a producer's batches by those that came from the backup.
        RestoredProducersRemembered,
        /// A restore opens its topics before they have all records.
        RestoreOpensEarly,
        /// A restore opens its topics without the groups' offsets.
        RestoreSkipsOffsets,
    }
}

impl Bug {
    /// The name in [`VARIABLE`].
    pub fn name(self) -> String {
        kebab_case(self)
    }

    /// The bug with this name.
    pub fn named(name: &str) -> Option<Bug> {
        Bug::ALL.into_iter().find(|bug| bug.name() == name)
    }
}

/// The name of an enum's variant in kebab case.
pub fn kebab_case(variant: impl std::fmt::Debug) -> String {
    let mut name = String::new();
    for letter in format!("{variant:?}").chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('-');
        }
        name.push(letter.to_ascii_lowercase());
    }
    name
}

/// Fails in a build without the bugs.
///
/// # Errors
/// The message says how to build the programs that have them.
pub fn compiled_in() -> Result<(), String> {
    let without =
        "this build has no planted bugs; `.ci/run build-sims` builds programs with them in target/sims-build/sims";
    if COMPILED_IN { Ok(()) } else { Err(without.to_owned()) }
}

/// The lower and the upper half of the bits.
static PROCESS: [AtomicU64; 2] = [const { AtomicU64::new(0) }; 2];

thread_local! {
    static THREAD: Cell<u128> = const { Cell::new(0) };
}

fn bit(bug: Bug) -> u128 {
    1 << bug as u64
}

/// Whether `bug` is on in this thread or process.
pub fn is(bug: Bug) -> bool {
    let [low, high] = &PROCESS;
    let process = u128::from(low.load(Ordering::Relaxed)) | u128::from(high.load(Ordering::Relaxed)) << 64;
    (process | THREAD.get()) & bit(bug) != 0
}

/// Runs `work` with `bug` switched on in this thread.
///
/// # Panics
/// In a build without the bugs.
pub fn planted<T>(bug: Bug, work: impl FnOnce() -> T) -> T {
    compiled_in().unwrap_or_else(|why| panic!("{why}"));
    in_this_thread(bug, work)
}

fn in_this_thread<T>(bug: Bug, work: impl FnOnce() -> T) -> T {
    struct Restore(u128);
    impl Drop for Restore {
        fn drop(&mut self) {
            THREAD.set(self.0);
        }
    }
    let _restore = Restore(THREAD.replace(THREAD.get() | bit(bug)));
    work()
}

/// Switches on the bugs that [`VARIABLE`] names, in the whole process.
///
/// # Errors
/// A name is unknown, or the build has no bugs.
pub fn plant_from_environment() -> Result<(), String> {
    let Ok(names) = std::env::var(VARIABLE) else { return Ok(()) };
    for name in names.split(',').filter(|name| !name.is_empty()) {
        compiled_in()?;
        let bug = Bug::named(name);
        let bug =
            bug.ok_or_else(|| format!("{VARIABLE} is {name:?}, allowed: {}", Bug::ALL.map(Bug::name).join(", ")))?;
        for (half, word) in [0, 64].into_iter().zip(&PROCESS) {
            word.fetch_or((bit(bug) >> half) as u64, Ordering::Relaxed);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_bug_has_its_own_name_and_bit() {
        assert_eq!(Bug::PartitionSync.name(), "partition-sync");
        let bits = Bug::ALL.iter().fold(0, |bits, bug| bits | bit(*bug));
        assert_eq!(bits.count_ones() as usize, Bug::ALL.len());
        assert!(Bug::ALL.iter().all(|bug| Bug::named(&bug.name()) == Some(*bug)));
    }

    #[test]
    fn a_bug_is_planted_only_where_it_was_asked_for() {
        assert!(!is(Bug::PartitionSync));
        in_this_thread(Bug::PartitionSync, || {
            assert!(is(Bug::PartitionSync) && !is(Bug::RaftAppendSync));
            std::thread::spawn(|| assert!(!is(Bug::PartitionSync))).join().expect("the other thread sees none");
        });
        assert!(!is(Bug::PartitionSync));
    }
}
