//! What a member does, whatever its coordinator answers.

use super::*;
use proptest::prelude::*;

const PATIENCE_MS: u64 = 60_000;
const INTERVAL_MS: u64 = 3_000;

fn member(commit_every_ms: Option<u64>) -> Membership {
    let backoff = Backoff { first_ms: 10, max_ms: 100 };
    Membership::new(Settings { max_poll_interval_ms: PATIENCE_MS, commit_every_ms, backoff }, 1, 0)
}

fn parts(partitions: &[u32]) -> BTreeSet<AssignedPartition> {
    let part = |partition: &u32| AssignedPartition {
        topic_id: Uuid::nil(),
        key: Key { topic: "t".into(), partition: *partition },
    };
    partitions.iter().map(part).collect()
}

fn heartbeat(epoch: i32, owned: &[u32], is_full: bool) -> Option<Action> {
    Some(Action::Heartbeat(Heartbeat { epoch, owned: parts(owned), is_full }))
}

fn refusal(code: ErrorCode) -> ApiError {
    ApiError::new(code, "x")
}

/// A member that reads these partitions, at time 0. Its next heartbeat is due after an interval.
fn reading(partitions: &[u32]) -> Membership {
    let mut member = member(None);
    assert_eq!(member.act(0), heartbeat(0, &[], true));
    assert_eq!(member.act(0), None, "one at a time");
    member.answered(0, 1, INTERVAL_MS, Some(parts(partitions)));
    assert_eq!(member.act(0), Some(Action::Take(parts(partitions))));
    assert_eq!(member.act(0), None);
    member.taken(parts(partitions));
    assert_eq!((member.act(0), member.next_event()), (None, INTERVAL_MS));
    member
}

#[test]
fn partitions_that_stay_are_neither_given_up_nor_taken_again() {
    let mut member = reading(&[0, 1, 2]);
    assert_eq!(member.act(INTERVAL_MS), heartbeat(1, &[0, 1, 2], false));
    member.answered(INTERVAL_MS, 1, INTERVAL_MS, Some(parts(&[1, 2])));
    assert_eq!(member.act(INTERVAL_MS), Some(Action::Release(parts(&[0]))));
    assert_eq!(member.act(INTERVAL_MS), None);
    member.released(INTERVAL_MS, &parts(&[0]));
    assert_eq!(member.act(INTERVAL_MS), heartbeat(1, &[1, 2], false), "others wait for it, so it says so at once");
    member.answered(INTERVAL_MS, 2, INTERVAL_MS, Some(parts(&[1, 2, 5])));
    assert_eq!(member.act(INTERVAL_MS), Some(Action::Take(parts(&[5]))));
    member.taken(parts(&[5]));
    assert_eq!(member.act(INTERVAL_MS), None);
}

#[test]
fn what_is_given_up_while_a_heartbeat_is_unanswered_is_told_right_after_it() {
    let mut member = reading(&[0, 1]);
    member.act(INTERVAL_MS);
    member.answered(INTERVAL_MS, 1, INTERVAL_MS, Some(parts(&[1])));
    assert_eq!(member.act(INTERVAL_MS), Some(Action::Release(parts(&[0]))));
    assert_eq!(member.act(2 * INTERVAL_MS), heartbeat(1, &[0, 1], false), "it goes on while it commits");
    member.released(2 * INTERVAL_MS, &parts(&[0]));
    assert_eq!(member.act(2 * INTERVAL_MS), None);
    member.answered(2 * INTERVAL_MS, 1, INTERVAL_MS, None);
    assert_eq!(member.act(2 * INTERVAL_MS), heartbeat(1, &[1], false));
}

#[test]
fn after_a_lost_answer_a_member_tells_and_asks_everything() {
    let mut member = reading(&[0]);
    member.act(INTERVAL_MS);
    assert!(member.failed(INTERVAL_MS, &refusal(ErrorCode::Timeout)));
    assert_eq!(member.act(INTERVAL_MS), None, "after a pause");
    let at = member.next_event();
    assert!(at <= INTERVAL_MS + 10);
    assert_eq!(member.act(at), heartbeat(1, &[0], true));
}

#[test]
fn a_member_that_the_group_has_forgotten_drops_its_partitions_and_joins_again() {
    for code in [ErrorCode::UnknownMember, ErrorCode::UnknownGroup] {
        let mut member = reading(&[0, 1]);
        member.act(INTERVAL_MS);
        assert!(member.failed(INTERVAL_MS, &refusal(code)));
        assert_eq!(member.act(INTERVAL_MS), Some(Action::Lose));
        let at = member.next_event();
        assert_eq!(member.act(at), heartbeat(0, &[], true));
    }
}

#[test]
fn a_refusal_that_no_retry_changes_ends_the_membership() {
    for code in [ErrorCode::GroupFull, ErrorCode::InvalidRequest, ErrorCode::UnknownGroup] {
        let mut member = member(None);
        member.act(0);
        assert!(!member.failed(0, &refusal(code)), "{code}");
    }
    for code in [ErrorCode::NotCoordinator, ErrorCode::CoordinatorLoading, ErrorCode::NotReachable] {
        let mut member = member(None);
        member.act(0);
        assert!(member.failed(0, &refusal(code)), "{code}");
    }
}

#[test]
fn an_application_that_hangs_loses_its_partitions_until_it_asks_for_more() {
    let mut member = reading(&[0]);
    let record = |offset| (Key { topic: "t".into(), partition: 0 }, offset);
    member.observe(0, Some(&record(1)));
    member.observe(PATIENCE_MS, Some(&record(2)));
    assert_ne!(member.act(PATIENCE_MS), Some(Action::Leave), "it was quick enough");
    member.observe(2 * PATIENCE_MS, Some(&record(2)));
    assert_eq!(member.act(2 * PATIENCE_MS), Some(Action::Leave));
    assert_eq!((member.act(u64::MAX), member.next_event()), (None, Millis::MAX));
    member.left();
    member.observe(3 * PATIENCE_MS, Some(&record(2)));
    assert!(member.is_out() && member.act(3 * PATIENCE_MS).is_none());
    member.observe(3 * PATIENCE_MS, None);
    assert_eq!(member.act(3 * PATIENCE_MS), heartbeat(0, &[], true));
}

#[test]
fn offsets_are_committed_every_interval_while_there_are_partitions() {
    let mut member = member(Some(1_000));
    member.act(0);
    member.answered(0, 1, INTERVAL_MS, None);
    assert_eq!((member.act(2_000), member.next_event()), (None, INTERVAL_MS), "there is nothing to commit");
    member.taken(parts(&[0]));
    member.target = parts(&[0]);
    assert_eq!((member.act(2_000), member.act(2_000)), (Some(Action::Commit), None));
    assert_eq!(member.next_event(), 3_000);
}

#[derive(Debug, Clone)]
enum Step {
    /// The coordinator answers with an epoch and perhaps an assignment.
    Answer(i32, Option<Vec<u32>>),
    Fail(usize),
    Finish,
    Tick(u64),
}

fn step() -> impl Strategy<Value = Step> {
    let assignment = prop::option::of(prop::collection::vec(0_u32..6, 0..6));
    prop_oneof![
        4 => (1..9, assignment).prop_map(|(epoch, assignment)| Step::Answer(epoch, assignment)),
        1 => (0..ErrorCode::ALL.len()).prop_map(Step::Fail),
        4 => Just(Step::Finish),
        3 => (0..5_000_u64).prop_map(Step::Tick),
    ]
}

proptest! {
    /// Whatever happens: a partition is told as owned from when it is taken until it is released or lost, nothing that should stay is
    /// released, and there is always a next step.
    #[test]
    fn a_member_never_reads_what_it_does_not_tell(steps in prop::collection::vec(step(), 1..80)) {
        let (mut member, mut now) = (member(Some(1_000)), 0);
        let (mut reads, mut target) = (parts(&[]), parts(&[]));
        let (mut asked, mut change) = (false, None);
        for step in steps {
            match step {
                Step::Answer(epoch, assignment) if asked => {
                    asked = false;
                    let assignment = assignment.map(|partitions| parts(&partitions));
                    target = assignment.clone().unwrap_or(target);
                    member.answered(now, epoch, INTERVAL_MS, assignment);
                }
                Step::Fail(code) if asked => {
                    asked = false;
                    if !member.failed(now, &refusal(ErrorCode::ALL[code])) {
                        return Ok(());
                    }
                }
                Step::Finish => match change.take() {
                    Some(Action::Release(parts)) => {
                        reads.retain(|part| !parts.contains(part));
                        member.released(now, &parts);
                    }
                    Some(Action::Take(parts)) => {
                        reads.extend(parts.iter().cloned());
                        member.taken(parts);
                    }
                    _ => {}
                },
                Step::Tick(ms) => now += ms,
                Step::Answer(..) | Step::Fail(_) => {}
            }
            while let Some(action) = member.act(now) {
                match action {
                    Action::Heartbeat(heartbeat) => {
                        prop_assert!(!asked);
                        prop_assert_eq!(&heartbeat.owned, &reads);
                        asked = true;
                    }
                    Action::Release(parts) => {
                        prop_assert!(change.is_none() && parts.is_disjoint(&target) && parts.is_subset(&reads));
                        change = Some(Action::Release(parts));
                    }
                    Action::Take(parts) => {
                        prop_assert!(change.is_none() && parts.is_subset(&target) && parts.is_disjoint(&reads));
                        change = Some(Action::Take(parts));
                    }
                    Action::Lose => (reads, target, change) = (parts(&[]), parts(&[]), None),
                    Action::Commit => {}
                    Action::Leave => prop_assert!(false, "the application is quick"),
                }
            }
            prop_assert!(asked || member.next_event() < Millis::MAX);
        }
    }
}
