//! Twists: unusual faults, workloads and commands of core runs. Each is on or off for a whole run.
//!
//! A twist that is off draws no random number, so a new one leaves the runs of stored plans as they are.

use super::buggify::Point;
use super::draw::{stream, topic};
use super::faults::Fault;
use super::plan::{LOOSE, Plan};
use super::sites::{OTHER_REGION, area};
use serde::{Deserialize, Serialize};

/// The chance of each twist in a plan that has any, in percent.
const PERCENT: u64 = 15;

planted::listed! {
    /// A twist. In a plan file its name is in kebab case.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum Twist {
        /// Batches of all producers have hundreds of records, and can come close to `max.message.bytes`.
        HugeBatches,
        /// Kills and power failures strike between two calls to the disk.
        StrikesMidway,
        /// Calls that open a file or list a directory fail, and so does any call during a start.
        OpensFail,
        /// A read returns a flipped bit during a start.
        StartsMisread,
        /// Damage may look like an unfinished write.
        LastWriteDamaged,
        /// Any file of a stopped broker is damaged, shortened or removed.
        AnyFileDamaged,
        /// Disks are full for up to 40 s.
        DisksStayFull,
        /// Synced topics change `flush.policy`, and the compacted one `cleanup.policy`.
        PoliciesChange,
        /// The idempotent producer's records are too old or lack keys, under rules that change between its attempts.
        RulesBroken,
        /// Deleted topics stay missing for a while, or are restored under another name.
        TopicsRenamed,
        /// The laws try a power failure after every flush.
        EveryFlushTried,
        /// Transactions also write to a topic without syncs.
        UnsyncedTransactions,
        /// Transactions commit a second offset, of a topic that operators delete.
        SecondOffsets,
        /// A producer that waits for its epoch races with its successor, and one that is about to write is replaced. Under version 1, requests
        /// to end a transaction come late.
        ProducersRace,
        /// The controllers are recovered more than 13 times.
        ManyRecoveries,
        /// A recovery may pass over the newest image, and happen during an outage.
        HastyRecoveries,
        /// Members of groups and producers with ids run on the brokers' machines, and share their splits.
        ApplicationsAreSplit,
        /// One data centre is in another region, and the round trip is not 20 ms.
        TwoRegions,
        /// A recovery begins from an old copy of the metadata, and loses whatever has changed since.
        LossyRecoveries,
        /// During the faults, the operator elects uncleanly wherever a partition has no leader.
        RashElections,
        /// The cluster begins at an older `metadata.version`, which the operator raises in steps.
        Upgrades,
        /// Another program takes all free space of a disk, and sometimes that of the broker's reserve too.
        DisksFillUp,
        /// Another thread sets records aside and truncates the log, while the shard goes on.
        PartitionsLent,
        /// A leader checks that it has no successor before it tells a reader where its log ends.
        EndsChecked,
        /// Several data centres have outages at once.
        OutagesOverlap,
        /// A data centre that is killed comes back with empty disks.
        SitesDestroyed,
        /// In the end, a data centre or two brokers are lost for good, and nothing replaces them.
        LostForGood,
        /// After the healing, a bit flips in an old segment.
        BitsRot,
        /// Bits flip in the oldest segments during the faults. The scrubber's reads, writes and syncs fail, and so does the power while it mends.
        ScrubsFail,
        /// A request for markers arrives seconds after its coordinator has given it up.
        LateMarkers,
        /// Producers give batches no timestamp, or one that is far in the past or the future.
        WrongTimestamps,
        /// Transactions commit offsets for the members of two further groups, and may do so long after a rebalance.
        MembersTransact,
        /// Under `transaction.version` 1, a request to add a partition or offsets arrives after its producer has given it up.
        LateAdditions,
        /// The cluster has three times as many brokers, and its first topic has 24 partitions.
        LargeCluster,
        /// Transactional ids and offsets expire after a few seconds. Producers sleep longer, and groups are without members for a while.
        ShortExpiry,
        /// Adds `RulesBroken`, and batches of transactions break those rules too.
        TransactionsBreakRules,
        /// A transaction's offsets arrive after their producer has repeated them or aborted, often during a later transaction.
        LateOffsets,
        /// Adds `ProducersRace` and `LateOffsets`, and producers send version 0 or 1 of EndTxn and TxnOffsetCommit.
        OldClients,
        /// A recovery loses the abort of a transaction with a long timeout, and its producer then goes on with it.
        LostAborts,
    }
}

impl Twist {
    /// Gives a plan what the twist needs.
    fn prepare(self, plan: &mut Plan) {
        let mut add = |fault| *plan.faults.entry(fault).or_default() += 20;
        match self {
            Self::StrikesMidway => add(Fault::PowerFailure),
            Self::OpensFail => add(Fault::WriteError),
            Self::AnyFileDamaged => add(Fault::Damage),
            Self::LastWriteDamaged => {
                add(Fault::Damage);
                // The journal would have a second copy.
                plan.buggify |= Point::NoJournal.bit();
            }
            Self::DisksStayFull | Self::DisksFillUp => add(Fault::FullDisk),
            Self::RashElections => [Fault::Blackout, Fault::Isolated, Fault::Kill].into_iter().for_each(add),
            Self::OutagesOverlap => [Fault::SiteKilled, Fault::SiteIsolated].into_iter().for_each(add),
            Self::SitesDestroyed => add(Fault::SiteKilled),
            Self::ScrubsFail => plan.buggify |= Point::DamageIsMended.bit(),
            Self::EndsChecked => plan.load.consumers = plan.load.consumers.max(2),
            Self::LossyRecoveries => {
                plan.recovery_percent = plan.recovery_percent.max(20);
                (plan.load.admin_ms, plan.load.moves_ms) = (Some(3_000), Some(3_000));
            }
            Self::ApplicationsAreSplit | Self::PartitionsLent => add(Fault::Isolated),
            Self::TopicsRenamed | Self::SecondOffsets => plan.load.admin_ms = Some(3_000),
            Self::UnsyncedTransactions => plan.topics.push(topic(LOOSE, 1, 3, "os", 2)),
            Self::MembersTransact => super::workers::add_input_groups(plan),
            Self::ManyRecoveries => {
                (plan.recovery_percent, plan.fault_pause_ms, plan.faults_until_ms) = (80, (3_000, 7_000), 120_000);
            }
            Self::HastyRecoveries => plan.recovery_percent = plan.recovery_percent.max(25),
            Self::TransactionsBreakRules => _ = plan.twists.insert(Self::RulesBroken),
            Self::OldClients => plan.twists.extend([Self::ProducersRace, Self::LateOffsets]),
            Self::LostAborts => super::workers::prepare_lost_aborts(plan),
            Self::LargeCluster => enlarge(plan),
            Self::RulesBroken => plan.buggify |= Point::PipelinedBatches.bit(),
            Self::TwoRegions => {
                plan.brokers
                    .iter_mut()
                    .chain(&mut plan.controllers)
                    .filter(|dc| **dc == 1)
                    .for_each(|dc| *dc = OTHER_REGION);
                plan.configs.values_mut().for_each(|value| *value = value.replace(&area(1), &area(OTHER_REGION)));
                plan.rtt_ms = *stream(plan.seed, "round trip").one_of(&[15, 30, 40]);
                plan.net.far_ms = plan.rtt_ms / 2;
            }
            _ => {}
        }
        // These strike only disks whose partitions all have other copies.
        if matches!(
            self,
            Self::OpensFail | Self::StartsMisread | Self::LastWriteDamaged | Self::AnyFileDamaged | Self::ScrubsFail
        ) {
            for topic in plan.topics.iter_mut().filter(|topic| topic.replicas > 0) {
                topic.replicas = 3;
                topic.configs.insert("min.insync.replicas".to_owned(), "2".to_owned());
            }
        }
    }
}

/// Gives each of the first brokers two more in the same place, with the same rate of their clocks.
fn enlarge(plan: &mut Plan) {
    fn triple<T: Copy>(items: &mut Vec<T>, count: usize) {
        let first: Vec<T> = items.iter().copied().take(count).collect();
        items.splice(..0, first.repeat(2));
    }
    let count = plan.first_brokers().len();
    triple(&mut plan.brokers, count);
    triple(&mut plan.racks, count);
    triple(&mut plan.clocks, count);
    plan.topics[0].partitions = 24;
}

pub(super) fn add_twists(plan: &mut Plan) {
    let is_core = plan.is_core();
    for twist in Twist::ALL.into_iter().filter(|twist| is_core || super::mixed::TWISTS.contains(twist)) {
        if stream(plan.seed, &format!("twist {twist:?}")).chance(PERCENT) {
            plan.twists.insert(twist);
            twist.prepare(plan);
        }
    }
}
