//! Bugs in cluster links, which the simulation of two clusters should notice. Each run is a seed.
//!
//! A bug counts as caught only by the law that it was planted for, so that every law is shown to work.

use super::{Detector, Seen};
use planted::{Bug, planted};
use simulator::{Feature, Law, Plan, Selection, run};

/// The core simulation with two linked clusters.
pub(super) const DETECTOR: Detector =
    Detector { name: "link simulation", bugs: &BUGS, attempt, parallel: true, runs_max: 500 };

const LAWS: [(Bug, Law); 11] = [
    (Bug::LinkRpoStandsStill, Law::HealthIsTrue),
    (Bug::FailoverHalvesRpo, Law::FailoverKeepsItsRpo),
    (Bug::MirrorIgnoresDivergence, Law::MirrorIsAPrefix),
    (Bug::MirrorEpochsOneAbove, Law::EpochAndOffsetNameOneBatch),
    (Bug::FailoverKeepsLateCommits, Law::FailoverKeepsTransactionsWhole),
    (Bug::ForeignTransactionsStayOpen, Law::FailoverKeepsTransactionsWhole),
    (Bug::OffsetsOfUnreachedCut, Law::OffsetsMatchTheOutput),
    (Bug::LastCutNotAwaited, Law::SwitchoverLosesNothing),
    (Bug::FailoverIgnoresBound, Law::BoundHolds),
    (Bug::RewindDropsTail, Law::RewoundRecordsAreKept),
    (Bug::PermitWithoutPeer, Law::OldSourceTakesNoWrite),
];

const BUGS: [Bug; LAWS.len()] = bugs_of(&LAWS);

/// The bugs of a table that gives each its law.
pub(super) const fn bugs_of<const N: usize>(laws: &[(Bug, Law); N]) -> [Bug; N] {
    let (mut bugs, mut place) = ([laws[0].0; N], 0);
    while place < N {
        bugs[place] = laws[place].0;
        place += 1;
    }
    bugs
}

/// The plan of a hunt's run. A bug that drawn plans rarely reach has a plan that repeats the incident in which it shows.
fn plan(bug: Bug, seed: u64) -> Plan {
    let text = match bug {
        Bug::LastCutNotAwaited => include_str!("../../tests/plans/last-cut-not-awaited.toml"),
        Bug::FailoverIgnoresBound => include_str!("../../tests/plans/failover-ignores-bound.toml"),
        Bug::PermitWithoutPeer => include_str!("../../tests/plans/permit-without-peer.toml"),
        _ => return Selection::only(&[Feature::Link]).plan(seed),
    };
    Plan::from_toml(text).expect("the stored plans are valid").with_seed(seed)
}

fn attempt(bug: Bug, seed: u64) -> Seen {
    judged(&LAWS, bug, &|| run(plan(bug, seed)).map(drop))
}

/// Makes a run with the bug, which has to break the law that the table gives it.
pub(super) fn judged(laws: &[(Bug, Law)], bug: Bug, run: &dyn Fn() -> Result<(), String>) -> Seen {
    let Err(text) = planted(bug, run) else { return Seen::Nothing };
    let Some(law) = Law::named_in(&text).filter(|law| laws.contains(&(bug, *law))) else { return Seen::Unnamed(text) };
    // It does not count if the seed fails without the bug as well.
    match run() {
        Ok(()) => Seen::By(law.name()),
        Err(text) => Seen::Unnamed(format!("without the bug: {text}")),
    }
}
