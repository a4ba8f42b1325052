//! Bugs in backup and restore, which the simulation with a backup should notice. Each run is a seed.
//!
//! A bug counts as caught only by the law that it was planted for, so that every law is shown to work.

use super::link_sim::{bugs_of, judged};
use super::{Detector, Seen};
use planted::Bug;
use simulator::{Feature, Law, Selection, run};

/// The core simulation with a backup.
pub(super) const DETECTOR: Detector =
    Detector { name: "backup simulation", bugs: &BUGS, attempt, parallel: true, runs_max: 1_000 };

const LAWS: [(Bug, Law); 16] = [
    (Bug::BackupRpoStandsStill, Law::HealthIsTrue),
    (Bug::HorizonNotReported, Law::CutsRestoreTheirEnds),
    (Bug::ForgottenTombstonesIgnored, Law::CutsRestoreTheirEnds),
    (Bug::DivergedCopyContinues, Law::CutsRestoreTheirEnds),
    (Bug::CutWithoutHold, Law::ExactCutsAreConsistent),
    (Bug::EndsBeforeOffsets, Law::ExactCutsAreConsistent),
    (Bug::RetentionIgnoresBackup, Law::NothingUnstoredIsDeleted),
    (Bug::KeepOfLostHistory, Law::NothingUnstoredIsDeleted),
    (Bug::ExpiryIgnoresPins, Law::NothingNeededExpires),
    (Bug::ExpiryTrustsStoreClock, Law::NothingNeededExpires),
    (Bug::ExpiryRacesUploads, Law::NothingNeededExpires),
    (Bug::BackupNeverYields, Law::OutageStopsNoProducer),
    (Bug::ArchivistNeverReplaced, Law::CutsResume),
    (Bug::RestoredProducersRemembered, Law::RestoredTopicEqualsItsCut),
    (Bug::RestoreOpensEarly, Law::RestoredTopicEqualsItsCut),
    (Bug::RestoreSkipsOffsets, Law::RestoredTopicEqualsItsCut),
];

const BUGS: [Bug; LAWS.len()] = bugs_of(&LAWS);

fn attempt(bug: Bug, seed: u64) -> Seen {
    judged(&LAWS, bug, &|| run(Selection::only(&[Feature::Backup]).plan(seed)).map(drop))
}
