//! Bugs in decisions, which the core simulation should notice. Each run is a seed.

use super::{Detector, Seen};
use planted::{Bug, planted};
use simulator::regressions::{Regression, built_in_folder};
use simulator::{Feature, Law, Plan, Selection, run};

/// The core simulation.
pub(super) const DETECTOR: Detector =
    Detector { name: "core simulation", bugs: BUGS, attempt, parallel: true, runs_max: 500 };

const BUGS: &[Bug] = &[
    Bug::PartitionSync,
    Bug::TruncateToHighWatermark,
    Bug::GateOverMaximalIsr,
    Bug::PositionOverSmallerIsr,
    Bug::AnswerBeforeCommit,
    Bug::AnswerBeforeSync,
    Bug::IsrGrowthWithoutEpochRule,
    Bug::AlterWithoutBrokerEpoch,
    Bug::StalePositionAcrossIncarnations,
    Bug::UnfenceOnFirstHeartbeat,
    Bug::UnfenceWithoutProof,
    Bug::SameEpochLeaderRestart,
    Bug::IsrKeptWithEmptyDisk,
    Bug::SnapshotElectedUncompared,
    Bug::ElrKeptAfterUnprovedRestart,
    Bug::ElrIgnoresDataCentres,
    Bug::SessionsNotCarried,
    Bug::HeartbeatAnsweredDuringFence,
    Bug::LeaseRenewedDuringDeposition,
    Bug::LeaseCheckedOnEntryOnly,
    Bug::ZombieLeaderWithoutLease,
    Bug::SkipCompareAndAppend,
    Bug::ImageBackwards,
    Bug::FeedGapSkipped,
    Bug::UnknownFactSkipped,
    Bug::ElectionFromOutside,
    Bug::TwoAltersInFlight,
    Bug::RetentionPastHighWatermark,
    Bug::ConsumerAboveHighWatermark,
    Bug::FlushFromBeforeTruncation,
    Bug::AckOfFormerSubscription,
    Bug::GrowthByUnsyncedEnd,
    Bug::PolicyNotedLate,
    Bug::AppendAfterForwardFailure,
    Bug::UnfenceBeforeElections,
    Bug::RegistrationOnAnyView,
    Bug::MoveEndsBeforeArrival,
    Bug::MoveEndsBelowRule,
    Bug::NewcomerCountsAtOnce,
    Bug::MoveEndsInOldEpoch,
    Bug::RemovedBeforeMoveEnds,
    Bug::JournalNotSynced,
    Bug::JournalKeepsWhatIsCut,
    Bug::JournalReusedUnsettled,
    Bug::GroupAnswerBeforeCommit,
    Bug::GroupsServedHalfLoaded,
    Bug::PartitionWithTwoOwners,
    Bug::MembersForgottenAtFailover,
    Bug::SilentMembersStayAfterFailover,
    Bug::RetriesStoredAgain,
    Bug::MarkersSentOnce,
    Bug::DeletedTopicLosesMarkers,
    Bug::BatchWithoutConfirmation,
    Bug::StableBeforeMarkerCommitted,
    Bug::AbortedRecordsShown,
    Bug::AbortedOffsetsCount,
    Bug::ReplacedProducerAccepted,
    Bug::OlderValueKept,
    Bug::CompactionCutsSegmentEnds,
    Bug::DeletedKeysReturn,
    Bug::AllInSyncAfterRecovery,
    Bug::FailedReadStarvesFollower,
    Bug::UnconfirmedBatchesServed,
    Bug::PartitionsShareASalt,
    Bug::LostRegistrationRemembered,
    Bug::StalledFeedKept,
    Bug::TrimmedLogStartsOver,
    Bug::LeaderIgnoresSpread,
    Bug::LeaderDegradesAlone,
    Bug::DegradedAgainstPolicy,
    Bug::BalancerIgnoresSpread,
    Bug::ForecastIgnoresRule,
    Bug::HealthIgnoresGoals,
    Bug::VitalsIgnored,
    Bug::SlowDisksNotCompared,
    Bug::OutageCountsAsGone,
    Bug::ReportExpiresByItsDate,
];

/// Features that make a run slower or its checks weaker. A hunt has them only if its bug needs them.
const ONLY_IF_NEEDED: [Feature; 18] = [
    Feature::Twists,
    Feature::Mending,
    Feature::Link,
    Feature::Backup,
    Feature::Damage,
    Feature::Groups,
    Feature::Transactions,
    Feature::Compaction,
    Feature::Recoveries,
    Feature::Hopeless,
    Feature::Layout,
    Feature::Balancer,
    Feature::SurvivalGoal,
    Feature::LossPolicy,
    Feature::Observers,
    Feature::LeaderLocality,
    Feature::SiteFaults,
    Feature::GreyFailures,
];

/// The feature without which a bug shows rarely or never.
fn needed_feature(bug: Bug) -> Option<Feature> {
    Some(match bug {
        Bug::GroupAnswerBeforeCommit
        | Bug::GroupsServedHalfLoaded
        | Bug::PartitionWithTwoOwners
        | Bug::MembersForgottenAtFailover
        | Bug::SilentMembersStayAfterFailover => Feature::Groups,
        Bug::RetriesStoredAgain
        | Bug::MarkersSentOnce
        | Bug::DeletedTopicLosesMarkers
        | Bug::BatchWithoutConfirmation
        | Bug::StableBeforeMarkerCommitted
        | Bug::AbortedRecordsShown
        | Bug::AbortedOffsetsCount
        | Bug::ReplacedProducerAccepted => Feature::Transactions,
        Bug::OlderValueKept | Bug::CompactionCutsSegmentEnds | Bug::DeletedKeysReturn => Feature::Compaction,
        Bug::MoveEndsBeforeArrival
        | Bug::MoveEndsBelowRule
        | Bug::NewcomerCountsAtOnce
        | Bug::MoveEndsInOldEpoch
        | Bug::RemovedBeforeMoveEnds => Feature::Moves,
        Bug::RetentionPastHighWatermark => Feature::DeleteRecords,
        Bug::AllInSyncAfterRecovery | Bug::TrimmedLogStartsOver => Feature::Recoveries,
        Bug::AlterWithoutBrokerEpoch => Feature::LateIsrChanges,
        Bug::StalePositionAcrossIncarnations | Bug::AckOfFormerSubscription => Feature::StaleAcks,
        Bug::FlushFromBeforeTruncation => Feature::LateFlushes,
        Bug::PolicyNotedLate => Feature::WeakenedFlushPolicy,
        Bug::ImageBackwards => Feature::LaggingControllers,
        _ => return None,
    })
}

/// The features that a bug about data centres needs.
fn needed_for_sites(bug: Bug) -> &'static [Feature] {
    match bug {
        Bug::LeaderDegradesAlone => &[Feature::Layout, Feature::SurvivalGoal, Feature::SiteFaults],
        Bug::DegradedAgainstPolicy | Bug::ForecastIgnoresRule => {
            &[Feature::Layout, Feature::SurvivalGoal, Feature::LossPolicy]
        }
        Bug::VitalsIgnored => &[Feature::Layout, Feature::GreyFailures],
        Bug::HealthIgnoresGoals => &[Feature::Layout, Feature::SurvivalGoal],
        Bug::SlowDisksNotCompared => &[Feature::Layout],
        _ => &[],
    }
}

/// The plan of a hunt's run, which is counted from 1. A bug with a regression plan is too rare for drawn plans, so its hunt
/// uses that plan, beginning with the stored seed.
fn plan(bug: Bug, number: u64) -> Result<Plan, String> {
    let regressions = Regression::all_in(&built_in_folder())?;
    if let Some(Regression { plan, .. }) = regressions.iter().find(|regression| regression.bug == bug) {
        return Ok(plan.with_seed(plan.seed + number - 1));
    }
    let with = needed_feature(bug).into_iter().chain(needed_for_sites(bug).iter().copied()).collect();
    let selection = Selection { with, without: ONLY_IF_NEEDED.into() };
    let plan = selection.plan(number);
    Ok(if bug == Bug::MoveEndsInOldEpoch { plan.with_reversed_moves() } else { plan })
}

fn attempt(bug: Bug, number: u64) -> Seen {
    let plan = match plan(bug, number) {
        Ok(plan) => plan,
        Err(why) => return Seen::Unnamed(why),
    };
    let Err(text) = planted(bug, || run(plan.clone())) else { return Seen::Nothing };
    // It does not count if the plan fails without the bug as well.
    if let Err(text) = run(plan) {
        return Seen::Unnamed(format!("without the bug: {text}"));
    }
    match Law::named_in(&text).filter(|law| law.is_independent()) {
        Some(law) => Seen::By(law.name()),
        None => Seen::Unnamed(text),
    }
}
