//! The laws by name: what a violation is called in a report, and in the table of planted bugs.

planted::listed! {
    /// One law of the simulation. Its name is its own in kebab case.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Law {
        /// An epoch of a partition has one leader, and one life of it.
        OneLeaderPerEpoch,
        /// An offset has one value for ever, as far as anybody was told or could read.
        OneValuePerOffset,
        /// Below their high watermarks all replicas hold the same batches, byte by byte.
        ReplicasAgree,
        /// Every record acknowledged under acks=all is there in the end, on every replica.
        AckedSurvives,
        /// Every member of ISR and ELR in the controllers' image holds every record acknowledged under acks=all; durably, if
        /// the topic says `sync`.
        MembersHoldTheAcked,
        /// When a leader's high watermark rises, every member of the ISR in its image holds as much, under the very registration
        /// that the image names; durably, if the topic says `sync`.
        WatermarkIsHeld,
        /// Whoever a leader asks to have in the ISR holds all up to its high watermark and to the start of its epoch, under the
        /// registration that it names; durably, if the topic says `sync`. From `metadata.version` 9 on, it has synced under any policy
        /// what was committed when it caught up.
        GrowthIsEarned,
        /// A controller admits no restart proof from a disk of which it has heard a higher counter, and takes no sound disk for an old one.
        OldDisksAreRecognised,
        /// What a log calls durable is there after a power cut at that very moment.
        DurableSurvives,
        /// acks=all is acknowledged only while the ISR in the leader's image satisfies the durability rule.
        AckNeedsTheRule,
        /// What was definitely refused never appears.
        RefusedNeverAppears,
        /// The high watermark of a leader never falls within its epoch, that of a replica never within a life.
        HighWatermarkRises,
        /// Readers see nothing at or above what is committed.
        ReadsAreCommitted,
        /// What a reader has seen stays.
        WhatWasReadStays,
        /// What was once below a high watermark stays, acknowledged or not.
        CommittedStays,
        /// A replica keeps the acknowledged records that an unclean election or a recovery has lost, durably and where health reports them.
        LostRecordsAreSetAside,
        /// A leader that has passed its check names no end below what was acknowledged before it was asked.
        CheckedEndsAreCurrent,
        /// Damage to the only copy costs the batches that it touches and transactions that are open there, and their offsets are named.
        DamageCostsWhatItTouches,
        /// Only committed records are removed by retention or delete-records, and no more of them than was asked for.
        TrimsAreCommitted,
        /// A deposed leader acknowledges acks 0/1 and serves unflagged reads at most one lease after its deposing committed.
        LeaseBound,
        /// A node's image is the fold of the log at its number.
        ImageIsTheFold,
        /// A node's image never goes back.
        ImageNeverFalls,
        /// A batch is folded into the very image that it was decided on.
        DecidedOnWhatItChanges,
        /// A node that does not know a fact goes no further.
        UnknownFactHalts,
        /// A broker is let in when its image holds registration and fencing, its restart is proved, and no place is left from
        /// before its fencing.
        UnfencedWhenFit,
        /// A broker is fenced only after a silence of a lease, or because another process took its place; and never while the
        /// process lives whose registration it was, and its lease runs.
        FencedAfterSilence,
        /// Nobody tells a broker that it takes part while a batch that fences it is being written.
        FencedUnanswered,
        /// An ISR change names its members by their present registrations.
        IsrNamesTheLiving,
        /// A registration never takes the place of a later process's.
        NewestIsRegistered,
        /// One ISR change of a leadership is in flight at a time.
        OneIsrChange,
        /// Leaders come from ISR and ELR, or the election is recorded as unclean.
        ElectedFromMembers,
        /// Who leaves an ISR that no longer satisfies the rule stays eligible, unless its restart is not proved or it asks to leave.
        EligibleStay,
        /// A reassignment never takes an ISR that satisfied the rule below it, and never ends before its newcomers are in it.
        MovesKeepTheRule,
        /// In one generation of a consumer group a partition has one owner, and at no time do two members read it whom their
        /// coordinator has heard in time.
        OneOwner,
        /// An offset that a member knows to be committed is neither lost nor replaced by a lower one.
        CommittedOffsetsStay,
        /// Who is heard in time stays a member, whoever coordinates the group.
        MembersAreRemembered,
        /// Members that are gone leave nothing unread: after the faults every partition has a reader again.
        SilentMembersLeave,
        /// A transaction has one outcome everywhere: all its records count, and the offset that it commits, or nothing does.
        TransactionsAreWhole,
        /// What a producer sends again is stored once, and in its order.
        StoredOnceInOrder,
        /// Once a producer has begun, its predecessor with the same transactional id writes nothing.
        ZombiesStayOut,
        /// Below the last stable offset every transaction has ended; it is not lower than that, and never falls.
        StableOffsetIsRight,
        /// Readers of committed transactions get all their records in order, and nothing of others.
        ReadersGetTheCommitted,
        /// No transaction stays open for ever, and producers get on.
        TransactionsEnd,
        /// Every replica of a compacted partition has the latest value of each key from its log start on, and no key that was deleted.
        LatestValuesStay,
        /// Every committed offset can be read from a sound disk, also in a compacted log.
        EveryOffsetIsReadable,
        /// While a partition's rule asks for two data centres and is not degraded, brokers in two of them hold what is acknowledged.
        AckedSurvivesASite,
        /// A leader never commits an offset that a later leader in another data centre gives to records of its own.
        OneSiteCommits,
        /// A rule is degraded only if no replica works in some data centre, only as far as `dc.loss.policy` allows, and never from two copies to one.
        DegradedByPolicy,
        /// No move of the balancer lowers what a partition survives.
        BalancerKeepsSurvival,
        /// What `dc status` says about the loss of a data centre is what happens when it is lost.
        ForecastComesTrue,
        /// While a single fault lasts, partitions with enough good replicas take writes again without an operator.
        WritesResume,
        /// When all disks are slow, no leader moves.
        LeadersStayOnSlowDisks,
        /// While a whole data centre is away, no replica is made anywhere.
        OutageCopiesNothing,
        /// L1: every log of a linked partition is part of one history, up to compaction, and a mirror has only what its source has
        /// committed.
        MirrorIsAPrefix,
        /// L2: across both clusters of a link, a leader epoch and an offset name one batch.
        EpochAndOffsetNameOneBatch,
        /// L3: whatever the owners of a link were, each transaction is whole or absent, and none hangs.
        FailoverKeepsTransactionsWhole,
        /// L4: a linked group's offsets match the output that has survived, and never exceed the records.
        OffsetsMatchTheOutput,
        /// L5: only a failover loses what was acknowledged, and no change of the owner stores a batch twice.
        SwitchoverLosesNothing,
        /// L6: with a bound, what a failover loses spans at most that time, and two clusters never acknowledge writes at once.
        BoundHolds,
        /// L7: a replica keeps the committed records that a rewind removes among its strays.
        RewoundRecordsAreKept,
        /// An old owner whose brokers have all started after a failover takes no write.
        OldSourceTakesNoWrite,
        /// After the faults, applications get on, both clusters have the same logs, and the link reports no problem.
        LinkComesToRest,
        /// A mirror gives nobody a right that no owner has given, or that the owner has taken away a while ago.
        MirrorGivesNoRight,
        /// A cut that is complete for a partition restores what was committed at its end: of a compacted topic, the latest values.
        CutsRestoreTheirEnds,
        /// An exact cut has whole transactions, and no group in it is ahead of its input or its output.
        ExactCutsAreConsistent,
        /// While the backup holds back, no record is deleted or compacted that no cut has stored.
        NothingUnstoredIsDeleted,
        /// Every cut in the window, every pinned one and that of a restore can be read after any expiry.
        NothingNeededExpires,
        /// While the store is away, applications get on, and no disk fills up.
        OutageStopsNoProducer,
        /// No fault halts the archivist, and after the faults a complete cut has everything.
        CutsResume,
        /// A restore ends. Its topics then have the records and group offsets of the cut, and lose no write.
        RestoredTopicEqualsItsCut,
        /// While health says "healthy", the RPO that it states for a link or the backup is true, and so is every survival goal.
        HealthIsTrue,
        /// A failover loses nothing that is older than an RPO which health or a dry run has stated.
        FailoverKeepsItsRpo,
        /// The metadata log never stops the nodes.
        LogIsLegal,
        /// A broker whose disk is sound starts.
        SoundDisksStart,
        /// No broker stops for a broken invariant of its own: what it met must not be possible.
        NobodyStops,
        /// After the faults everything heals.
        EverythingHeals,
    }
}

impl Law {
    /// Its name.
    #[must_use]
    pub fn name(self) -> String {
        planted::kebab_case(self)
    }

    /// Whether the simulation checks it by itself. The other laws only report that the product has stopped, which an assertion
    /// next to a planted bug may cause.
    #[must_use]
    pub fn is_independent(self) -> bool {
        !matches!(self, Law::NobodyStops | Law::LogIsLegal)
    }

    /// The text of a violation: it names the law.
    #[must_use]
    pub fn broken(self, what: impl std::fmt::Display) -> String {
        format!("[{}] {what}", self.name())
    }

    /// Which law the text of a failed run names; None: it failed for a reason without a name.
    #[must_use]
    pub fn named_in(text: &str) -> Option<Law> {
        let from = text.find('[')? + 1;
        let upto = text[from..].find(']')? + from;
        Law::ALL.into_iter().find(|law| law.name() == text[from..upto])
    }
}

/// `Err` with the law's name, unless it holds.
pub(crate) fn holds(law: Law, good: bool, what: impl FnOnce() -> String) -> Result<(), String> {
    if good { Ok(()) } else { Err(law.broken(what())) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_violation_names_its_law() {
        for law in Law::ALL {
            assert_eq!(Law::named_in(&format!("seed 7 at 30 ms: {}", law.broken("x [y] z"))), Some(law));
        }
        assert_eq!(Law::named_in("seed 7: something [else]"), None);
    }
}
