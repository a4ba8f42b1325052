//! Groups of the classic protocol.

use crate::support::*;
use bytes::Bytes;
use groups::{Request, Settings, limits};
use kafka::messages::*;

fn joined(world: &mut World, id: groups::RequestId) -> JoinGroupResponse {
    world.answer(id).expect("the group has joined")
}

#[test]
fn a_client_gets_its_id_first_and_then_joins_with_it() {
    let mut world = World::new();
    let refused: JoinGroupResponse = world.ask(4, Request::Join(join("", None)));
    assert_eq!(refused.error_code, 79);
    assert!(refused.member_id.starts_with("app-"), "{}", refused.member_id);
    let request = world.send(4, Request::Join(join(&refused.member_id, None)));
    world.pass(0);
    let response = joined(&mut world, request);
    assert_eq!((response.error_code, response.generation_id), (0, 1));
    assert_eq!((&response.leader, &response.member_id), (&refused.member_id, &refused.member_id));

    // Before version 4 clients did not know that error.
    let old = world.send(3, Request::Join(join("", None)));
    assert!(world.answer::<JoinGroupResponse>(old).is_none(), "it waits for the first member to join again");
}

#[test]
fn an_id_that_nobody_joins_with_is_forgotten() {
    let mut world = World::new();
    let refused: JoinGroupResponse = world.ask(5, Request::Join(join("", None)));
    world.pass(10_000);
    let late: JoinGroupResponse = world.ask(5, Request::Join(join(&refused.member_id, None)));
    assert_eq!(late.error_code, 25);
    assert_eq!((world.state(), world.log.len()), ("none".to_owned(), 0));
}

#[test]
fn an_empty_group_waits_for_more_members_before_its_first_assignment() {
    let mut world = World::with(Settings::default());
    let first = world.send(3, Request::Join(join("", None)));
    world.pass(2_900);
    let second = world.send(3, Request::Join(join("", None)));
    world.pass(2_900);
    assert!(world.answer::<JoinGroupResponse>(first).is_none(), "the second member made the group wait longer");
    world.pass(200);
    let responses = [joined(&mut world, first), joined(&mut world, second)];
    assert_eq!(responses.each_ref().map(|response| response.generation_id), [1, 1]);
    assert_eq!(responses.each_ref().map(|response| response.members.len()), [2, 0], "only the leader gets the list");
}

#[test]
fn members_that_die_leave_an_empty_group() {
    let mut world = World::new();
    let (members, _) = world.classic_members(5);
    assert_eq!(world.state(), "Stable");
    world.pass(10_000);
    assert_eq!(world.state(), "Empty");
    assert_eq!(world.beat(&members[0], 1, None), 25);
    // Also if they die while they join.
    let (members, _) = world.classic_members(3);
    world.send(5, Request::Join(join(&members[0], None)));
    assert_eq!(world.state(), "PreparingRebalance");
    world.pass(limits::NEW_MEMBER_JOIN_TIMEOUT_MS + 60_000);
    assert_eq!(world.state(), "Empty");
}

#[test]
fn a_group_does_not_wait_for_a_member_that_leaves() {
    let mut world = World::new();
    let (members, _) = world.classic_members(2);
    let request = world.send(5, Request::Join(join(&members[0], None)));
    assert!(world.answer::<JoinGroupResponse>(request).is_none());
    let response: LeaveGroupResponse = world.ask(5, Request::Leave(leave(&members[1], None)));
    assert_eq!(response.members[0].error_code, 0);
    assert_eq!(joined(&mut world, request).generation_id, 2);
}

#[test]
fn a_member_that_does_not_join_again_in_time_is_removed() {
    let mut world = World::new();
    let (members, _) = world.classic_members(2);
    let request = world.send(5, Request::Join(join(&members[0], None)));
    for _ in 0..30 {
        assert_eq!(world.beat(&members[1], 1, None), 27, "it is alive, but busy");
        world.pass(1_000);
    }
    assert_eq!(joined(&mut world, request).members.len(), 1);
    assert_eq!(world.beat(&members[1], 1, None), 25);
}

#[test]
fn a_member_that_never_asks_for_its_assignment_is_removed() {
    let mut world = World::new();
    let (members, _) = world.classic_members(2);
    let requests = members.iter().map(|id| world.send(5, Request::Join(join(id, None)))).collect::<Vec<_>>();
    let leader = joined(&mut world, requests[0]).leader;
    let silent = members.iter().find(|id| **id != leader).expect("one of them does not lead").clone();
    let _: SyncGroupResponse = world.ask(5, Request::Sync(sync(&leader, 2, &[])));
    for _ in 0..30 {
        world.beat(&leader, 2, None);
        world.beat(&silent, 2, None);
        world.pass(1_000);
    }
    assert_eq!([world.beat(&leader, 2, None), world.beat(&silent, 2, None)], [27, 25]);
}

#[test]
fn a_member_that_joins_makes_everybody_join_again() {
    let mut world = World::new();
    let (members, _) = world.classic_members(1);
    let refused: JoinGroupResponse = world.ask(5, Request::Join(join("", None)));
    let newcomer = world.send(5, Request::Join(join(&refused.member_id, None)));
    assert_eq!(world.beat(&members[0], 1, None), 27);
    let member = world.send(5, Request::Join(join(&members[0], None)));
    assert_eq!([joined(&mut world, newcomer).generation_id, joined(&mut world, member).generation_id], [2, 2]);
    // A follower that asks again gets the same generation, while the leader begins another one.
    let again: JoinGroupResponse = world.ask(5, Request::Join(join(&refused.member_id, None)));
    assert_eq!(again.generation_id, 2);
}

#[test]
fn both_requests_of_a_client_that_asks_twice_are_answered() {
    let mut world = World::new();
    let (members, _) = world.classic_members(2);
    let first = world.send(5, Request::Join(join(&members[0], None)));
    let second = world.send(5, Request::Join(join(&members[0], None)));
    assert_eq!(joined(&mut world, first).error_code, 27);
    let other = world.send(5, Request::Join(join(&members[1], None)));
    assert_eq!([joined(&mut world, second).error_code, joined(&mut world, other).error_code], [0, 0]);
    let follower = if world.coordinator_leads(&members[0]) { &members[1] } else { &members[0] };
    let first = world.send(5, Request::Sync(sync(follower, 2, &[])));
    world.send(5, Request::Sync(sync(follower, 2, &[])));
    assert_eq!(world.answer::<SyncGroupResponse>(first).expect("it was replaced").error_code, 27);
}

impl World {
    /// Whether the member would get the list of members if it joined again now.
    fn coordinator_leads(&mut self, member: &str) -> bool {
        let response: JoinGroupResponse = self.ask(5, Request::Join(join(member, None)));
        response.leader == member
    }
}

#[test]
fn a_restarted_member_with_an_instance_id_keeps_its_part_without_a_rebalance() {
    let mut world = World::new();
    let first = world.send(5, Request::Join(join("", Some("pod-1"))));
    world.pass(0);
    let old = joined(&mut world, first).member_id;
    let _: SyncGroupResponse = world.ask(5, Request::Sync(sync(&old, 1, &[(&old, b"all")])));

    let new: JoinGroupResponse = world.ask(9, Request::Join(join("", Some("pod-1"))));
    assert_eq!((new.generation_id, new.skip_assignment, new.members.len()), (1, true, 1));
    let part: SyncGroupResponse = world.ask(5, Request::Sync(sync(&new.member_id, 1, &[])));
    assert_eq!(&part.assignment[..], b"all");
    // An older client that learned that it leads would assign anew.
    let older: JoinGroupResponse = world.ask(8, Request::Join(join("", Some("pod-1"))));
    assert_eq!((older.skip_assignment, older.members.len()), (false, 0));
    assert_ne!(older.leader, older.member_id);
}

#[test]
fn the_newest_process_with_an_instance_id_wins_and_only_the_older_one_is_refused() {
    let mut world = World::new();
    let first = world.send(5, Request::Join(join("", Some("x"))));
    world.pass(0);
    let old = joined(&mut world, first).member_id;
    let _: SyncGroupResponse = world.ask(5, Request::Sync(sync(&old, 1, &[])));
    let new: JoinGroupResponse = world.ask(9, Request::Join(join("", Some("x"))));
    assert_eq!([world.beat(&old, 1, Some("x")), world.beat(&new.member_id, 1, Some("x"))], [82, 0]);
    let fenced: JoinGroupResponse = world.ask(9, Request::Join(join(&old, Some("x"))));
    assert_eq!(fenced.error_code, 82);
    assert_eq!(world.beat(&new.member_id, 1, Some("x")), 0);
}

#[test]
fn an_instance_id_belongs_to_the_same_member_after_a_failover() {
    let mut world = World::new();
    let first = world.send(5, Request::Join(join("", Some("1"))));
    world.pass(0);
    let old = joined(&mut world, first).member_id;
    let _: SyncGroupResponse = world.ask(5, Request::Sync(sync(&old, 1, &[(&old, b"all")])));
    // Only the member's id changes.
    let new: JoinGroupResponse = world.ask(9, Request::Join(join("", Some("1"))));
    world.fail_over();
    assert_eq!([world.beat(&new.member_id, 1, Some("1")), world.beat(&old, 1, Some("1"))], [0, 82]);
    let part: SyncGroupResponse = world.ask(5, Request::Sync(sync(&new.member_id, 1, &[])));
    assert_eq!(&part.assignment[..], b"all");
}

#[test]
fn commits_during_a_rebalance_are_accepted_or_postponed_and_cause_no_other_one() {
    let mut world = World::new();
    let (members, generation) = world.classic_members(1);
    let refused: JoinGroupResponse = world.ask(5, Request::Join(join("", None)));
    let newcomer = world.send(5, Request::Join(join(&refused.member_id, None)));
    assert_eq!(world.commit(8, commit(&members[0], generation, 0, 10)), 0, "while members join");
    let member = world.send(5, Request::Join(join(&members[0], None)));
    assert_eq!(world.commit(8, commit(&members[0], generation + 1, 0, 11)), 27, "while the leader assigns");
    assert_eq!(world.commit(8, commit(&members[0], generation, 0, 12)), 22, "for the former generation");
    let generations = [joined(&mut world, newcomer).generation_id, joined(&mut world, member).generation_id];
    assert_eq!(generations, [generation + 1; 2]);
    assert_eq!(world.committed(0).committed_offset, 10);
}

#[test]
fn what_members_of_other_applications_tell_each_other_is_passed_on_untouched() {
    let mut world = World::new();
    let metadata = Bytes::from_static(b"\xff\xff no consumer wrote this");
    let mut worker = join("", None);
    worker.protocol_type = "connect".to_owned();
    worker.protocols = vec![JoinGroupRequestProtocol { name: "sessioned".to_owned(), metadata: metadata.clone() }];
    let request = world.send(3, Request::Join(worker));
    world.pass(0);
    let response = joined(&mut world, request);
    assert_eq!(response.members[0].metadata, metadata);
    let _: SyncGroupResponse =
        world.ask(3, Request::Sync(sync(&response.member_id, 1, &[(&response.member_id, b"\0tasks")])));
    world.fail_over();
    let group: DescribeGroupsResponseDescribedGroup = world.ask(5, Request::Describe("g".to_owned()));
    assert_eq!((group.protocol_type.as_str(), group.protocol_data.as_str()), ("connect", "sessioned"));
    assert_eq!(
        (&group.members[0].member_metadata, &group.members[0].member_assignment[..]),
        (&metadata, &b"\0tasks"[..])
    );
    // Its members have nothing in common with consumers.
    let consumer: JoinGroupResponse = world.ask(5, Request::Join(join("", None)));
    assert_eq!(consumer.error_code, 23);
}

#[test]
fn the_protocol_that_most_members_prefer_among_those_of_all_is_chosen() {
    let mut world = World::new();
    let offers = |names: &[&str]| JoinGroupRequest {
        protocols: names
            .iter()
            .map(|name| JoinGroupRequestProtocol { name: (*name).to_owned(), metadata: Bytes::new() })
            .collect(),
        ..join("", None)
    };
    let requests = [&["sticky", "range", "own"][..], &["range", "sticky"], &["range", "sticky", "other"]];
    let requests = requests.map(|names| world.send(3, Request::Join(offers(names))));
    world.pass(0);
    for request in requests {
        assert_eq!(joined(&mut world, request).protocol_name.as_deref(), Some("range"));
    }
    let stranger: JoinGroupResponse = world.ask(3, Request::Join(offers(&["own"])));
    assert_eq!(stranger.error_code, 23);
}

#[test]
fn members_and_their_assignments_survive_a_failover_but_a_rebalance_begins_anew() {
    let mut world = World::new();
    let (members, generation) = world.classic_members(2);
    world.fail_over();
    assert_eq!([world.beat(&members[0], generation, None), world.beat(&members[1], generation, None)], [0, 0]);
    let lost = world.send(5, Request::Join(join(&members[0], None)));
    world.fail_over();
    assert!(world.answer::<JoinGroupResponse>(lost).is_none());
    assert_eq!(world.state(), "Stable");
    assert_eq!(world.rejoin(&members), generation + 1);
}

#[test]
fn each_refusal_has_the_code_that_clients_of_that_version_know() {
    let mut world = World::new();
    let unknown: LeaveGroupResponse = world.ask(2, Request::Leave(leave("nobody", None)));
    assert_eq!(unknown.error_code, 25);
    let unknown: LeaveGroupResponse = world.ask(3, Request::Leave(leave("nobody", None)));
    assert_eq!((unknown.error_code, unknown.members[0].error_code), (0, 25));
    let (members, generation) = world.classic_members(1);
    assert_eq!(world.beat(&members[0], generation + 1, None), 22);
    assert_eq!(world.beat(&members[0], generation, Some("pod")), 25);
    let error = |world: &mut World, request| world.ask::<JoinGroupResponse>(5, Request::Join(request)).error_code;
    assert_eq!(error(&mut world, JoinGroupRequest { session_timeout_ms: 999, ..join("", None) }), 26);
    assert_eq!(error(&mut world, JoinGroupRequest { session_timeout_ms: 1_800_001, ..join("", None) }), 26);
    assert_eq!(error(&mut world, JoinGroupRequest { group_id: String::new(), ..join("", None) }), 24);
    assert_eq!(error(&mut world, JoinGroupRequest { protocols: Vec::new(), ..join("", None) }), 23);
    assert_eq!(error(&mut world, join("nobody", None)), 25);
    let wrong = SyncGroupRequest { protocol_name: Some("sticky".to_owned()), ..sync(&members[0], generation, &[]) };
    assert_eq!(world.ask::<SyncGroupResponse>(5, Request::Sync(wrong)).error_code, 23);
    for (version, error_code, state) in [(5, 0, "Dead"), (6, 69, "Dead")] {
        let group: DescribeGroupsResponseDescribedGroup = world.ask(version, Request::Describe("none".to_owned()));
        assert_eq!((group.error_code, group.group_state.as_str()), (error_code, state));
    }
}

#[test]
fn a_group_takes_no_more_members_and_bytes_than_it_may() {
    let mut world = World::new();
    for _ in 0..limits::MEMBERS_MAX {
        let refused: JoinGroupResponse = world.ask(5, Request::Join(join("", None)));
        assert_eq!(refused.error_code, 79);
    }
    let full: JoinGroupResponse = world.ask(5, Request::Join(join("", None)));
    assert_eq!(full.error_code, 81);

    let mut world = World::new();
    let metadata = Bytes::from(vec![0; limits::GROUP_BYTES_MAX]);
    let huge = JoinGroupRequest {
        protocols: vec![JoinGroupRequestProtocol { name: "range".to_owned(), metadata }],
        ..join("", None)
    };
    let refused: JoinGroupResponse = world.ask(3, Request::Join(huge));
    assert_eq!(refused.error_code, 81);
}

#[test]
fn an_assignment_has_the_room_of_the_one_that_it_replaces() {
    let mut world = World::new();
    let (ids, _) = world.classic_members(1);
    let large = limits::GROUP_BYTES_MAX - 4_096;
    for (bytes, error_code) in [(large, 0), (large, 0), (limits::GROUP_BYTES_MAX, -1)] {
        let joined: JoinGroupResponse = world.ask(5, Request::Join(join(&ids[0], None)));
        let part = SyncGroupRequestAssignment { member_id: ids[0].clone(), assignment: Bytes::from(vec![0; bytes]) };
        let request = SyncGroupRequest { assignments: vec![part], ..sync(&ids[0], joined.generation_id, &[]) };
        assert_eq!(world.ask::<SyncGroupResponse>(5, Request::Sync(request)).error_code, error_code);
    }
}

#[test]
fn a_static_member_that_restarts_has_the_room_of_its_former_subscription() {
    let mut world = World::new();
    let metadata = Bytes::from(vec![0; limits::GROUP_BYTES_MAX - 4_096]);
    let protocols = vec![JoinGroupRequestProtocol { name: "range".to_owned(), metadata }];
    let large = JoinGroupRequest { protocols, ..join("", Some("static")) };
    for _ in 0..2 {
        let request = world.send(5, Request::Join(large.clone()));
        world.pass(4_000);
        assert_eq!(world.answer::<JoinGroupResponse>(request).map(|joined| joined.error_code), Some(0));
    }
}
