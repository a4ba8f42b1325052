//! Bugs in Raft, storage, services, groups and transactions, which the service simulation should notice. Each run is a seed.

use super::{Detector, Seen};
use crate::service_sim::{Law, old_disk, run_in_own_process};
use planted::{Bug, planted};

/// The service simulation.
pub(super) const DETECTOR: Detector =
    Detector { name: "service simulation", bugs: BUGS, attempt, parallel: true, runs_max: 500 };

const BUGS: &[Bug] = &[
    Bug::ReplyBeforeVerdict,
    Bug::NoReadBarrier,
    Bug::RestartedVoterVotes,
    Bug::WipedVoterVotes,
    Bug::GroupAnswerBeforeCommit,
    Bug::AbortedRecordsShown,
    Bug::ReplacedProducerAccepted,
];

fn attempt(bug: Bug, seed: u64) -> Seen {
    let report = match run_in_own_process(seed, Some(bug)) {
        Ok(report) => report,
        Err(why) => return Seen::Unnamed(why),
    };
    let Some(violation) = report.violations.first() else { return Seen::Nothing };
    // It does not count if the seed fails without the bug as well.
    match run_in_own_process(seed, None) {
        Ok(without) if without.violations.is_empty() => {}
        Ok(_) => return Seen::Nothing,
        Err(why) => return Seen::Unnamed(why),
    }
    match violation.law {
        // It may come from an assertion in the code with the bug.
        Law::NobodyPanics => Seen::Unnamed(violation.to_string()),
        law => Seen::By(law.name()),
    }
}

/// The scenario of a controller with an old disk.
pub(super) const OLD_DISK: Detector = Detector {
    name: "old disk",
    bugs: &[Bug::LostChangesUnnoticed],
    attempt: attempt_old_disk,
    parallel: false,
    runs_max: 3,
};

fn attempt_old_disk(bug: Bug, seed: u64) -> Seen {
    match planted(bug, || old_disk::run(seed)) {
        Ok(Some(_)) if old_disk::run(seed) == Ok(None) => Seen::By("lost changes stop the controllers".to_owned()),
        Ok(_) => Seen::Nothing,
        Err(why) => Seen::Unnamed(why),
    }
}
