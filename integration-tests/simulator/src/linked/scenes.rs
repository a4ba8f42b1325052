//! What happened in a run with a link. Laws that held in a run in which nothing happened prove nothing, so every scene has to
//! occur in some run.
//!
//! Never: judges. Invariant: counts what took effect, not what was planned.

use std::collections::BTreeMap;

planted::listed! {
    /// Something that must happen in some run.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Scene {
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
        /// The mirror reported that it had been overtaken.
        OvertakingReported,
    }
}

/// What was counted in one run, or in several.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LinkTally {
    /// How often each scene occurred.
    pub seen: BTreeMap<Scene, u64>,
    /// Faults that took effect in the clusters and in the WAN, by class.
    pub faults: BTreeMap<&'static str, u64>,
    /// Batches that were acknowledged.
    pub acked: u64,
    /// Transactions whose commit was acknowledged.
    pub commits: u64,
    /// Events handled in both clusters.
    pub events: u64,
    /// Simulated milliseconds.
    pub simulated_ms: u64,
    /// Hash over everything that happened, in order.
    pub trace: u64,
}

impl LinkTally {
    pub(super) fn saw(&mut self, scene: Scene) {
        *self.seen.entry(scene).or_default() += 1;
    }

    pub(super) fn saw_if(&mut self, is_seen: bool, scene: Scene) {
        if is_seen {
            self.saw(scene);
        }
    }

    pub(super) fn fault(&mut self, class: &'static str, count: u64) {
        *self.faults.entry(class).or_default() += count;
    }

    /// Adds another run's counts; the trace hash is of no use then.
    pub(super) fn add(&mut self, other: &Self) {
        other.seen.iter().for_each(|(scene, count)| *self.seen.entry(*scene).or_default() += count);
        other.faults.iter().for_each(|(class, count)| self.fault(class, *count));
        self.acked += other.acked;
        self.commits += other.commits;
        self.events += other.events;
        self.simulated_ms += other.simulated_ms;
    }
}
