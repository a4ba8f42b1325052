//! Moves of replicas: by command and by drains.

use super::*;
use crate::decide::health::{self, Kind, Reports};
use crate::decide::limits::{DRAIN_BLOCKED_MS, DRAIN_MOVES_MAX, DRAIN_SCAN_MAX, MOVE_REDIRECT_MS};
use crate::decide::membership::standing::{Fitness, Standing};
use crate::decide::replicas::{drain, moves};
use crate::decide::sessions::Sessions;
use crate::decide::survival::explain::explain_partition;
use crate::decide::tests::world::*;
use protocol::metadata::draft::Fold;
use protocol::metadata::record::{Fact, PartitionsChanged};

/// A move to these brokers, or a cancellation.
fn request(topic: &str, partition: u32, to: &[u32]) -> wire::Move {
    wire::Move { topic: topic.to_owned(), partition, to: to.to_vec(), take_back: to.is_empty() }
}

fn results(world: &mut World, moves: Vec<wire::Move>, fewer_dcs: bool) -> Vec<wire::MoveResult> {
    world.execute(wire::ReassignRequest { moves, fewer_dcs, ..Default::default() }).expect("decided").results
}

fn moved(world: &mut World, to: &[u32]) -> wire::MoveResult {
    results(world, vec![request("t", 0, to)], false).remove(0)
}

fn cancelled(world: &mut World) -> wire::MoveResult {
    moved(world, &[])
}

/// (replicas, adding, removing) by number, in order.
fn lists(world: &World, at: TopicPartition) -> (Vec<u32>, Vec<u32>, Vec<u32>) {
    let state = world.partition(at);
    let ids = |list: &[BrokerId]| list.iter().map(|b| b.0).collect();
    (ids(&state.replicas), ids(&state.adding), ids(&state.removing))
}

/// Brokers 1 to 3 in three data centres, 4 to 6 in the same ones, and a partition on 1, 2 and 3 that 1 leads.
fn scene() -> (World, TopicPartition) {
    let mut world = World::of(6);
    for id in 4..=6 {
        world.place(id, "closed");
    }
    let at = world.topic("t", 1, 3, &[("min.insync.replicas", "2"), ("min.insync.dcs", "2")]);
    for id in 4..=6 {
        world.place(id, "open");
    }
    let replicas = world.partition(at).replicas.clone();
    if replicas != bs(&[1, 2, 3]) {
        assert_eq!(moved(&mut world, &[1, 2, 3]).error, None, "the same brokers in another order");
        assert_eq!(lists(&world, at), (vec![1, 2, 3], vec![], vec![]));
    }
    world.execute(wire::ElectLeadersRequest::default()).expect("elected");
    assert_eq!(world.roles(at), (Some(1), vec![1, 2, 3], vec![]));
    (world, at)
}

#[test]
fn a_replica_leaves_only_when_the_new_one_is_in_sync() {
    let (mut world, at) = scene();
    let epoch = world.partition(at).leader_epoch;
    let result = moved(&mut world, &[4, 2, 3]);
    assert_eq!((result.error, result.text.as_str()), (None, "moving"));
    assert_eq!(lists(&world, at), (vec![4, 2, 3, 1], vec![4], vec![1]));
    assert_eq!(world.roles(at), (Some(1), vec![1, 2, 3], vec![]), "beginning a move does not change the ISR");
    let found = explain_partition(&world.image, &world.sessions, world.now(), &[], "t", 0).expect("explained").findings;
    assert!(found.iter().any(|f| f.contains("adding 4, removing 1, waits for the copy to broker 4")), "{found:?}");
    world.pass(1_000, &[1, 2, 3, 4, 5, 6]);
    assert_eq!(world.roles(at).1, vec![1, 2, 3], "a move does not end by itself");
    let proposal = world.proposal(at, &[1, 2, 3, 4]);
    assert_eq!(world.alter(1, proposal).error, None);
    assert_eq!(lists(&world, at), (vec![4, 2, 3], vec![], vec![]));
    assert_eq!(world.roles(at), (Some(4), vec![2, 3, 4], vec![]), "the first of the new replicas replaces the leader");
    assert!(world.partition(at).leader_epoch > epoch, "in a new leader epoch");
}

#[test]
fn a_leader_that_stays_gets_a_new_epoch() {
    let (mut world, at) = scene();
    let epoch = world.partition(at).leader_epoch;
    moved(&mut world, &[1, 5, 3]);
    world.set_isr_through(at, &[1, 2, 3, 5]);
    assert_eq!((lists(&world, at).0, world.roles(at).0), (vec![1, 5, 3], Some(1)));
    assert_eq!(
        world.partition(at).leader_epoch,
        epoch.next(),
        "positions that broker 2 has reported must not count any more"
    );
}

#[test]
fn a_move_does_not_end_while_the_remaining_isr_is_below_the_rule() {
    let (mut world, at) = scene();
    moved(&mut world, &[4, 2, 3]);
    // Brokers 2 and 3 are away, so without 1 only 4 would be left.
    world.kill(&[2, 3]);
    let leader = world.partition(at).leader.expect("led").0;
    assert_eq!(leader, 1);
    world.set_isr_through(at, &[1, 4]);
    assert_eq!(lists(&world, at), (vec![4, 2, 3, 1], vec![4], vec![1]), "4 alone would not satisfy the rule");
    assert!(
        moves::describe(&world.image, world.sessions.standing())[0].waits_for.contains("satisfies the rule"),
        "{:?}",
        moves::describe(&world.image, world.sessions.standing())
    );
    world.restart(2, 2);
    world.prove(2, &[]);
    world.unfence(2);
    let proposal = world.proposal(at, &[1, 2, 4]);
    assert_eq!(world.alter(1, proposal).error, None);
    assert_eq!((lists(&world, at).0, world.roles(at).1), (vec![4, 2, 3], vec![2, 4]));
}

#[test]
fn a_move_that_waits_for_brokers_which_hang_is_stuck_and_names_them() {
    let (mut world, at) = scene();
    moved(&mut world, &[4, 2, 3]);
    let check = |isr: &[u32], blocked: &[u32], expected: &str, is_stuck: bool| {
        let mut image = world.image.clone();
        let changes = vec![PartitionChange { isr: Some(bs(isr)), ..PartitionChange::default() }];
        image.fold(&Fact::PartitionsChanged(PartitionsChanged { topic: at.topic, changes }));
        let unwell = blocked.iter().map(|id| (b(*id), Fitness::Blocked)).collect();
        let standing = Standing { unwell, ..Standing::default() };
        assert_eq!(moves::describe(&image, &standing)[0].waits_for, expected);
        let found = health::verdict(&image, &Reports { standing, ..Reports::default() }, 0);
        let why = found.into_iter().find(|finding| finding.kind == Kind::ReassignmentsStuck).map(|finding| finding.why);
        assert_eq!(why, is_stuck.then(|| format!("waits for {expected}")));
    };
    let both = format!("broker {}, which hangs or is cut off", broker_list(&bs(&[2, 3])));
    check(&[1, 2, 3, 4], &[2, 3], &both, true);
    check(&[1, 4], &[2, 3], &both, true);
    check(&[1, 2, 3], &[4], "broker 4, which hangs or is cut off", true);
    check(&[1, 2, 3], &[2], "the copy to broker 4", false);
    check(&[1, 2, 3, 4], &[2], "the next check of the controller", false);
}

#[test]
fn replicas_that_are_to_leave_can_rejoin_the_isr_until_the_move_ends() {
    let (mut world, at) = scene();
    moved(&mut world, &[4, 5, 3]);
    world.set_isr(at, &[1, 3]);
    world.set_isr(at, &[1, 2, 3]);
    assert_eq!(lists(&world, at).2, vec![1, 2], "in the order of the new replicas that replace them");
}

#[test]
fn a_cancelled_move_restores_the_former_replicas() {
    let (mut world, at) = scene();
    moved(&mut world, &[4, 2, 6]);
    assert_eq!(lists(&world, at), (vec![4, 2, 6, 1, 3], vec![4, 6], vec![1, 3]));
    let result = cancelled(&mut world);
    assert_eq!((result.error, result.text.as_str()), (None, "cancelled"));
    assert_eq!(lists(&world, at), (vec![1, 2, 3], vec![], vec![]), "in their former order");
    let again = cancelled(&mut world);
    assert_eq!(code(&again.error), Some(ErrorCode::NoReassignment));
}

#[test]
fn after_a_late_cancellation_a_new_replica_stays_while_the_rule_needs_it() {
    let (mut world, at) = scene();
    moved(&mut world, &[4, 2, 3]);
    world.kill(&[2, 3]);
    world.set_isr_through(at, &[1, 4]);
    world.kill(&[1]);
    assert_eq!(world.roles(at).0, Some(4), "no other ISR member is active");
    cancelled(&mut world);
    assert_eq!(lists(&world, at), (vec![1, 2, 3, 4], vec![], vec![4]));
    assert_eq!(world.roles(at).0, Some(4), "removing it would need an unclean election");
    for id in [1, 2] {
        world.restart(id, 2);
        world.prove(id, &[]);
        world.unfence(id);
    }
    world.set_isr_through(at, &[1, 2, 4]);
    assert_eq!(lists(&world, at), (vec![1, 2, 3], vec![], vec![]));
    assert_eq!(world.roles(at), (Some(1), vec![1, 2], vec![]));
}

#[test]
fn a_move_can_be_redirected() {
    let (mut world, at) = scene();
    moved(&mut world, &[4, 2, 3]);
    let epoch = world.partition(at).leader_epoch;
    moved(&mut world, &[1, 5, 3]);
    assert_eq!(
        lists(&world, at),
        (vec![1, 5, 3, 2], vec![5], vec![2]),
        "broker 4 had copied nothing and leaves at once"
    );
    assert_eq!(world.partition(at).leader_epoch, epoch.next());
    world.kill(&[2]);
    world.set_isr(at, &[1, 3]);
    let proposal = world.proposal(at, &[1, 3, 5]);
    // Redirect it before broker 5 is in sync, which would end the move.
    moved(&mut world, &[1, 2, 6]);
    assert_eq!(lists(&world, at), (vec![1, 2, 6, 3], vec![6], vec![3]));
    assert_eq!(world.alter(1, proposal).error, Some(ErrorCode::FencedLeaderEpoch));
}

#[test]
fn targets_that_break_a_rule_are_refused() {
    let (mut world, _) = scene();
    let mut refused = |to: &[u32], code: ErrorCode| {
        let result = moved(&mut world, to);
        let error = ApiError::from(result.error.unwrap_or_else(|| panic!("{to:?} was accepted")));
        assert_eq!((error.code, error.field.as_str()), (code, "to"), "{error}");
        assert!(!error.limit.is_empty());
    };
    refused(&[1, 2], ErrorCode::InvalidReplication);
    refused(&[1, 2, 3, 4], ErrorCode::InvalidReplication);
    refused(&[1, 1, 2], ErrorCode::InvalidRequest);
    refused(&[1, 2, 99], ErrorCode::UnknownBroker);
    refused(&[1, 4, 2], ErrorCode::RefusedBySafetyRule);
    let taken = results(&mut world, vec![request("t", 0, &[1, 4, 2])], true).remove(0);
    assert_eq!(taken.error, None, "two data centres instead of three, as the operator wants");
    cancelled(&mut world);
    world.place(4, "closed");
    assert_eq!(code(&moved(&mut world, &[4, 2, 3]).error), Some(ErrorCode::RefusedBySafetyRule), "closed");
    world.kill(&[5]);
    assert!(moved(&mut world, &[1, 5, 3]).error.expect("fenced").limit.contains("broker 5"));
    for (topic, partition, expected) in [("x", 0, ErrorCode::UnknownTopic), ("t", 7, ErrorCode::UnknownPartition)] {
        let error = results(&mut world, vec![request(topic, partition, &[])], false).remove(0).error;
        assert_eq!(code(&error), Some(expected));
    }
    let none = execute(wire::ReassignRequest::default());
    assert_names(&world.refused(none), ErrorCode::InvalidRequest, "moves", "0");
}

#[test]
fn a_dry_run_changes_nothing_and_moves_are_decided_separately() {
    let (mut world, at) = scene();
    let moves = vec![request("t", 0, &[4, 2, 3])];
    let before = world.image.clone();
    world.execute(wire::ReassignRequest { moves, validate_only: true, ..Default::default() }).expect("validated");
    assert_eq!(world.image, before);
    let results = results(&mut world, vec![request("x", 0, &[]), request("t", 0, &[4, 2, 3])], false);
    assert!(results[0].error.is_some() && results[1].error.is_none());
    assert!(world.partition(at).is_moving());
}

impl World {
    /// Sets the ISR, which may end the move in the same batch.
    fn set_isr_through(&mut self, at: TopicPartition, isr: &[u32]) {
        let leader = self.partition(at).leader.expect("led").0;
        let proposal = self.proposal(at, isr);
        assert_eq!(self.alter(leader, proposal).error, None);
    }

    /// Every leader adds the active new replicas to the ISR, as if they had copied everything.
    fn copies_arrive(&mut self) {
        let moving: Vec<_> = self.image.topics.moving().collect();
        for at in moving {
            let state = self.partition(at).clone();
            let arrived = state.adding.iter().filter(|a| !state.isr.contains(a) && self.image.brokers.is_active(**a));
            let isr: Vec<u32> = state.isr.iter().chain(arrived).map(|b| b.0).collect();
            if state.leader.is_some() && isr.len() > state.isr.len() {
                self.set_isr_through(at, &isr);
            }
        }
    }
}

#[test]
fn a_drain_moves_all_replicas_within_the_data_centre_some_at_a_time() {
    let mut world = World::of(6);
    let at = world.topic("t", 120, 3, &[]);
    let had = world.image.topics.replica_count_on(b(1));
    assert!(had > 50, "{had}");
    world.place(1, "drain");
    let mut rounds = 0;
    while world.image.topics.replica_count_on(b(1)) > 0 {
        world.pass(200, &[1, 2, 3, 4, 5, 6]);
        let moving = world.image.topics.moving_count();
        assert!((1..=DRAIN_MOVES_MAX).contains(&moving), "{moving} at once");
        assert!(world.image.topics.moving().all(|at| world.partition(at).adding.len() == 1));
        world.copies_arrive();
        rounds += 1;
        assert!(rounds < 100);
    }
    for number in 0..120 {
        let state = world.partition(TopicPartition { partition: number, ..at });
        assert_eq!(coverage(&world.image, &state.replicas), 3, "{:?}", state.replicas);
        assert!(!state.is_moving() && state.leader.is_some());
    }
    let counts: Vec<_> = (2..=6).map(|id| world.image.topics.replica_count_on(b(id))).collect();
    assert_eq!(counts.iter().sum::<usize>(), 360);
    world.topic("u", 12, 3, &[]);
    assert_eq!(world.image.topics.replica_count_on(b(1)), 0, "it gets no new replicas");
}

#[test]
fn another_controller_continues_a_drain() {
    let mut world = World::of(6);
    world.topic("t", 120, 3, &[]);
    world.place(1, "drain");
    world.pass(200, &[1, 2, 3, 4, 5, 6]);
    world.copies_arrive();
    let left = world.image.topics.replica_count_on(b(1));
    world.sessions = Sessions::new(timers());
    world.sessions.takeover(&world.image, world.mono);
    for _ in 0..20 {
        world.pass(500, &[1, 2, 3, 4, 5, 6]);
        world.copies_arrive();
    }
    assert!(left > 0);
    assert_eq!((world.image.topics.replica_count_on(b(1)), world.image.topics.moving_count()), (0, 0));
}

#[test]
fn a_replica_that_no_other_broker_can_take_stays_and_is_listed() {
    let mut world = World::of(3);
    let at = world.topic("t", 1, 3, &[]);
    world.place(1, "drain");
    world.pass(1_000, &[1, 2, 3]);
    assert!(!world.partition(at).is_moving());
    let drains = drain::describe(&world.image);
    let drained = &drains[0];
    assert_eq!((drained.broker_id, drained.replicas, drained.blocked_total, drained.blocked.len()), (1, 1, 1, 1));
    assert!(drains[0].blocked[0].why.contains("every other active broker"), "{drains:?}");
    world.start(4, "eu/dc2/r1", 1);
    world.pass(DRAIN_BLOCKED_MS + 200, &[1, 2, 3, 4]);
    assert!(!world.partition(at).is_moving(), "it would be in fewer data centres");
    assert!(drain::describe(&world.image)[0].blocked[0].why.contains("3 data centres"));
    world.start(5, "eu/dc1/r1", 1);
    world.pass(DRAIN_BLOCKED_MS + 200, &[1, 2, 3, 4, 5]);
    assert_eq!(world.partition(at).adding, bs(&[5]));
}

#[test]
fn a_dead_broker_can_be_drained_and_a_move_to_a_dead_one_is_redirected() {
    let (mut world, at) = scene();
    world.kill(&[2]);
    world.place(2, "drain");
    world.pass(300, &[1, 3, 4, 5, 6]);
    assert_eq!(lists(&world, at), (vec![1, 5, 3, 2], vec![5], vec![2]));
    world.kill(&[2, 5]);
    assert!(
        moves::describe(&world.image, world.sessions.standing())[0].waits_for.contains("broker 5, which is not active")
    );
    world.start(8, "eu/dc2/r1", 1);
    world.pass(MOVE_REDIRECT_MS / 2, &[1, 3, 4, 6, 8]);
    assert_eq!(lists(&world, at).1, vec![5], "broker 5 may return");
    world.pass(MOVE_REDIRECT_MS, &[1, 3, 4, 6, 8]);
    assert_eq!(lists(&world, at), (vec![1, 8, 3, 2], vec![8], vec![2]), "broker 8 replaces it");
    world.place(2, "open");
    cancelled(&mut world);
    assert_eq!(lists(&world, at), (vec![1, 2, 3], vec![], vec![]));
}

#[test]
fn a_drain_replaces_a_dead_broker_that_another_move_keeps_and_waits_for() {
    let mut world = World::of(6);
    (3..=6).for_each(|id| world.place(id, "closed"));
    // So many that they would leave no room for another move, if they counted as being under way.
    let count = u32::try_from(DRAIN_MOVES_MAX).expect("a small number");
    let at = world.topic("t", count, 2, &[("min.insync.replicas", "2")]);
    (4..=5).for_each(|id| world.place(id, "open"));
    results(&mut world, (0..count).map(|partition| request("t", partition, &[4, 2])).collect(), false);
    world.kill(&[2]);
    (0..count).for_each(|partition| world.set_isr(TopicPartition { partition, ..at }, &[1, 4]));
    world.place(2, "drain");
    world.pass(MOVE_REDIRECT_MS + 2 * DRAIN_BLOCKED_MS, &[1, 3, 4, 5, 6]);
    assert_eq!(world.partition(at).target(), bs(&[4, 5]));
    world.kill(&[2, 5]);
    world.place(6, "open");
    world.pass(MOVE_REDIRECT_MS + 2 * DRAIN_BLOCKED_MS, &[1, 3, 4, 6]);
    assert_eq!(world.partition(at).target(), bs(&[4, 6]), "only the dead target is replaced");
    world.set_isr_through(at, &[1, 4, 6]);
    assert_eq!(lists(&world, at), (vec![4, 6], vec![], vec![]));
}

#[test]
fn a_move_never_takes_an_isr_below_the_rule() {
    let (mut world, at) = scene();
    moved(&mut world, &[4, 5, 6]);
    for isr in [&[1, 2, 3, 4][..], &[1, 2, 3, 4, 5], &[1, 2, 3, 4, 5, 6]] {
        world.set_isr_through(at, isr);
        let topic = world.image.topics.get(at.topic).expect("live");
        assert!(world.image.satisfies(topic, world.partition(at), &world.partition(at).isr));
        assert!(world.last_facts.iter().all(|f| !matches!(f, Fact::UncleanElection(_))));
    }
    assert_eq!((lists(&world, at).0, world.roles(at).0), (vec![4, 5, 6], Some(4)));
}

#[test]
fn replicas_that_cannot_move_do_not_block_a_drain() {
    let mut world = World::of(4);
    let many = u32::try_from(DRAIN_SCAN_MAX).expect("small") + 100;
    // Every broker has a replica of the first topics, so these cannot move.
    for number in 0..2 {
        world.topic(&format!("a{number}"), many / 2 + 1, 4, &[]);
    }
    world.topic("zzz", 8, 3, &[]);
    let moves = |world: &World| world.image.topics.moving_count();
    world.place(1, "drain");
    assert_eq!(moves(&world), 0, "the test is void: the first check found a replica that can move");
    let mut rounds = 0;
    while moves(&world) == 0 && rounds < 40 {
        world.pass(100, &[1, 2, 3, 4]);
        rounds += 1;
    }
    assert!(moves(&world) > 0, "nothing moves after {rounds} checks");
    let drained = &drain::describe(&world.image)[0];
    assert_eq!(drained.blocked_total, 2 * (many / 2 + 1));
}

#[test]
fn stuck_moves_do_not_block_a_drain() {
    let mut world = World::of(7);
    for id in [3, 4, 5, 6, 7] {
        world.place(id, "closed");
    }
    let count = u32::try_from(DRAIN_MOVES_MAX).expect("small") + 5;
    world.topic("lone", count * 2, 1, &[("min.insync.replicas", "1")]);
    for id in [3, 4, 5, 6, 7] {
        world.place(id, "open");
    }
    world.topic("t", 30, 3, &[]);
    world.kill(&[1]);
    world.place(1, "drain");
    world.pass(1_000, &[2, 3, 4, 5, 6, 7]);
    let moving: Vec<_> = world.image.topics.moving().collect();
    assert!(!moving.is_empty() && moving.iter().all(|at| world.partition(*at).leader.is_some()));
    let drained = &drain::describe(&world.image)[0];
    assert!(drained.blocked_total >= count && drained.blocked[0].why.contains("no leader"), "{drained:?}");
    // Moves to a dead broker are stuck, but others begin.
    let moves = (0..count).map(|n| request("lone", n, &[7])).collect();
    let stuck = results(&mut world, moves, false).iter().filter(|r| r.error.is_none()).count();
    assert!(stuck > 0);
    world.kill(&[1, 7]);
    world.place(2, "drain");
    world.pass(2_000, &[2, 3, 4, 5, 6]);
    let progresses =
        |at: &TopicPartition| world.partition(*at).removing == bs(&[2]) && world.partition(*at).adding != bs(&[7]);
    assert!(world.image.topics.moving().filter(progresses).count() > 0);
}

#[test]
fn a_move_does_not_make_a_lagging_broker_leader() {
    let (mut world, at) = scene();
    moved(&mut world, &[4, 2, 3]);
    let behind = world.image.batch_no;
    for _ in 0..60 {
        world.mono += 100;
        for id in 1..=6 {
            let mut heartbeat = world.heartbeat(id);
            if id == 4 {
                heartbeat.applied = heartbeat.applied.min(behind);
            }
            world.beat(heartbeat);
        }
        let other = if world.mono.is_multiple_of(200) { "open" } else { "closed" };
        world.place(6, other);
        world.work();
    }
    world.set_isr_through(at, &[1, 2, 3, 4]);
    assert_eq!(lists(&world, at).0, vec![4, 2, 3]);
    assert_ne!(world.roles(at).0, Some(4), "it has not applied recent metadata");
}
