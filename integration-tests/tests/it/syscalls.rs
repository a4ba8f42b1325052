//! Acknowledgements must follow the syncs that they depend on. `SEAWALL_TEST_TRACED_ACKS` and
//! `SEAWALL_TEST_TRACED_TOPICS` set the number of records and topics.

use crate::{POWER_LOSS, program, size};
use integration_tests::syscalls::run::{self, JOURNALED_PARTITIONS, PARTITIONS, Run};
use planted::Bug;

/// Lists what this machine need not be able to test; see `.ci/run`.
const MAY_SKIP: &str = "CI_MAY_SKIP";

/// Runs a traced cluster. None if `strace` does not work here and that is allowed.
pub(crate) fn traced(bugs: &[Bug], acks: u64, topics: u64) -> Option<Run> {
    traced_on(PARTITIONS, bugs, acks, topics)
}

/// Like [`traced`], with a load that makes brokers use their journals.
pub(crate) fn traced_with_journals(bugs: &[Bug]) -> Option<Run> {
    traced_on(JOURNALED_PARTITIONS, bugs, 10_000, 0)
}

fn traced_on(partitions: u32, bugs: &[Bug], acks: u64, topics: u64) -> Option<Run> {
    let untraced = |why: &String| {
        let allowed = std::env::var(MAY_SKIP).is_ok_and(|names| names.split(',').any(|name| name == "strace"));
        assert!(allowed, "strace does not work here, so nothing was tested ({MAY_SKIP}=strace allows it): {why}");
        eprintln!("NOT TESTED, strace does not work here: {why}");
    };
    let program = if bugs.is_empty() { program() } else { POWER_LOSS };
    run::traced(program, bugs, partitions, acks, topics).inspect_err(untraced).ok()
}

#[test]
fn acknowledgements_follow_the_syncs_that_they_depend_on() {
    let acks = size("SEAWALL_TEST_TRACED_ACKS", 2_000);
    let topics = size("SEAWALL_TEST_TRACED_TOPICS", 20);
    let Some(run) = traced(&[], acks, topics) else { return };
    assert!(run.records.claims as u64 >= acks && run.metadata.claims as u64 > topics);
    assert!(run.segments > 2 * 3 * PARTITIONS as usize, "only {} files: no segment was rolled", run.segments);
    assert_eq!(run.records.mismatches, Vec::<String>::new());
    assert_eq!(run.metadata.mismatches, Vec::<String>::new());
}

#[test]
fn acknowledgements_follow_the_syncs_of_the_journal() {
    let Some(run) = traced_with_journals(&[]) else { return };
    assert!(run.journaled > 0, "no broker has used its journal");
    assert_eq!(run.records.mismatches, Vec::<String>::new());
}
