//! Finds planted bugs in the storage by torture.

use std::sync::OnceLock;

use planted::{Bug, planted};

use super::crash::{OUTCOMES, calls, judge, points};
use super::errors::fail_a_sync;
use super::{Broker, Controller, Subject};
use crate::mutants::{Detector, Seen};
use crate::panics::caught;
use crate::random::Random;

/// Each run is a power failure at a random disk call, or one failed sync.
pub(crate) const DETECTOR: Detector = Detector { name: "torture", bugs: BUGS, attempt, parallel: true, runs_max: 500 };

const BUGS: &[Bug] = &[
    Bug::RetryFsync,
    Bug::MissingDirectoryFsync,
    Bug::EndMarkAheadOfSync,
    Bug::TruncationBeforeMarkLowered,
    Bug::VoteNotSynced,
    Bug::LogTruncationNotSynced,
    Bug::SnapshotWithoutMembership,
    Bug::PurgeBeforeSnapshot,
    Bug::KeptTailNotSynced,
    Bug::RaftAppendSync,
    Bug::PartitionSync,
];

fn attempt(bug: Bug, run: u64) -> Seen {
    let seen = if run.is_multiple_of(2) { one::<Broker>(bug, run) } else { one::<Controller>(bug, run) };
    match seen {
        Ok(()) => Seen::Nothing,
        Err(text) => match text.split_once(": ") {
            Some((name @ ("found-is-promised" | "shown-is-durable"), _)) => Seen::By(name.to_owned()),
            _ => Seen::Unnamed(text),
        },
    }
}

fn one<S: Subject>(bug: Bug, run: u64) -> Result<(), String>
where
    S::Promised: 'static,
{
    static CALLS: OnceLock<[u64; 2]> = OnceLock::new();
    let all = CALLS.get_or_init(|| [calls::<Broker>(0), calls::<Controller>(0)]);
    let calls = all[usize::from(S::NAME == Controller::NAME)];
    let mut random = Random::new(run);
    if random.below(4) == 0 {
        let number = random.below(calls / 4);
        return caught(|| planted(bug, || fail_a_sync::<S>(0, number)))?;
    }
    let (target, outcome) = (random.below(calls + 1), OUTCOMES[random.below(OUTCOMES.len() as u64) as usize]);
    planted(bug, || {
        let points = points::<S>(0, move |n| n == target);
        let Some((disk, promised, _)) = points.first() else { return Ok(()) };
        outcome.fail_power(disk, run);
        judge::<S>(disk, promised)
    })
}
