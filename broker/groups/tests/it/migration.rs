//! Groups whose members change from one protocol to the other while they run.

use crate::consumer::{Member, first_beat};
use crate::support::*;
use bytes::Bytes;
use groups::Request;
use groups::limits::GROUP_BYTES_MAX;
use kafka::messages::*;
use kafka::records::{read_assignment, write_assignment, write_subscription};
use std::collections::BTreeSet;

/// A consumer of the classic protocol that keeps what it has while it joins again.
struct Classic {
    id: String,
    generation: i32,
    reads: BTreeSet<i32>,
}

impl Classic {
    fn request(&self) -> JoinGroupRequest {
        let owned = ConsumerProtocolSubscriptionTopicPartition {
            topic: "events".to_owned(),
            partitions: self.reads.iter().copied().collect(),
        };
        let subscription = ConsumerProtocolSubscription {
            topics: vec!["events".to_owned()],
            owned_partitions: vec![owned],
            ..Default::default()
        };
        let metadata = write_subscription(&subscription, 1);
        let protocols = vec![JoinGroupRequestProtocol { name: "cooperative-sticky".to_owned(), metadata }];
        JoinGroupRequest { protocols, ..join(&self.id, None) }
    }

    /// A client that has got its id.
    fn new(world: &mut World) -> Self {
        let mut member = Self { id: String::new(), generation: 0, reads: BTreeSet::new() };
        member.id = world.ask::<JoinGroupResponse>(5, Request::Join(member.request())).member_id;
        member
    }

    /// The first member of a group, with all partitions.
    fn alone(world: &mut World) -> Self {
        let mut member = Self::new(world);
        let request = world.send(5, Request::Join(member.request()));
        world.pass(0);
        member.generation = world.answer::<JoinGroupResponse>(request).expect("it is alone").generation_id;
        let all = ConsumerProtocolAssignmentTopicPartition { topic: "events".to_owned(), partitions: vec![0, 1, 2, 3] };
        let all = write_assignment(&ConsumerProtocolAssignment { assigned_partitions: vec![all], user_data: None }, 1);
        member.sync(world, all);
        member
    }

    fn sync(&mut self, world: &mut World, assignment: Bytes) {
        let part = SyncGroupRequestAssignment { member_id: self.id.clone(), assignment };
        let request = SyncGroupRequest { assignments: vec![part], ..sync(&self.id, self.generation, &[]) };
        let response: SyncGroupResponse = world.ask(5, Request::Sync(request));
        assert_eq!(response.error_code, 0);
        let assignment = read_assignment(&response.assignment).expect("the coordinator writes what consumers read");
        self.reads = assignment.assigned_partitions.into_iter().flat_map(|part| part.partitions).collect();
    }

    /// Sends a heartbeat, and joins again if it has to.
    fn beat(&mut self, world: &mut World) {
        if world.beat(&self.id, self.generation, None) == 27 {
            let request = world.send(5, Request::Join(self.request()));
            world.pass(0);
            let joined: JoinGroupResponse = world.answer(request).expect("nobody else has to join");
            assert_eq!(joined.error_code, 0);
            self.generation = joined.generation_id;
            self.sync(world, Bytes::new());
        }
    }
}

#[test]
fn a_group_is_migrated_member_by_member_and_back() {
    let mut world = World::new();
    let mut old = Classic::alone(&mut world);
    assert_eq!(world.commit(8, commit(&old.id, old.generation, 0, 42)), 0);

    let mut new = Member::join(&mut world, "new");
    assert_eq!((new.error, new.reads.len()), (0, 0), "the old member reads everything");
    for _ in 0..3 {
        old.beat(&mut world);
        new.beat(&mut world);
        assert!(old.reads.is_disjoint(&new.reads));
    }
    assert_eq!((old.reads.len(), new.reads.len()), (2, 2));
    assert_eq!(world.committed(0).committed_offset, 42);
    let group: ConsumerGroupDescribeResponseDescribedGroup = world.ask(1, Request::DescribeConsumer("g".to_owned()));
    assert_eq!(group.members.iter().map(|member| member.member_type).collect::<Vec<_>>(), [0, 1]);
    world.fail_over();

    assert_eq!(new.leave(&mut world, -1), 0);
    let group: DescribeGroupsResponseDescribedGroup = world.ask(6, Request::Describe("g".to_owned()));
    assert_eq!((group.error_code, group.group_state.as_str()), (0, "PreparingRebalance"));
    assert_eq!(world.beat(&old.id, old.generation, None), 27, "it has to assign by itself again");
    let request = world.send(5, Request::Join(old.request()));
    let joined: JoinGroupResponse = world.answer(request).expect("it is alone");
    assert_eq!((&joined.leader, joined.members.len()), (&old.id, 1));
    assert_eq!(world.committed(0).committed_offset, 42);
}

/// Lets both members reach their halves of the partitions.
fn share(world: &mut World, old: &mut Classic, new: &mut Member) {
    for _ in 0..3 {
        old.beat(world);
        new.beat(world);
    }
    assert_eq!((old.reads.len(), new.reads.len()), (2, 2));
}

#[test]
fn a_group_that_goes_back_to_the_classic_protocol_rebalances_also_after_a_failover() {
    let mut world = World::new();
    let mut old = Classic::alone(&mut world);
    let mut new = Member::join(&mut world, "new");
    share(&mut world, &mut old, &mut new);
    assert_eq!(new.leave(&mut world, -1), 0);
    world.fail_over();
    assert_eq!(world.beat(&old.id, old.generation, None), 27, "two partitions have no reader");
    assert_eq!(world.commit(8, commit(&old.id, old.generation, 0, 42)), 0);
    let joined: JoinGroupResponse = world.ask(5, Request::Join(old.request()));
    assert_eq!((&joined.leader, joined.members.len()), (&old.id, 1));
}

#[test]
fn the_largest_group_that_goes_back_to_the_classic_protocol_rebalances_also_after_a_failover() {
    let mut world = World::new();
    let old = Classic::alone(&mut world);
    let (topics, user_data) = (vec!["events".to_owned()], Some(Bytes::from(vec![0; GROUP_BYTES_MAX - 4_096])));
    let mut large = old.request();
    large.protocols[0].metadata =
        write_subscription(&ConsumerProtocolSubscription { topics, user_data, ..Default::default() }, 1);
    let joined: JoinGroupResponse = world.ask(5, Request::Join(large.clone()));
    let synced: SyncGroupResponse = world.ask(5, Request::Sync(sync(&old.id, joined.generation_id, &[])));
    assert_eq!((joined.error_code, synced.error_code), (0, 0));

    let new = Member::join(&mut world, "new");
    let again: JoinGroupResponse = world.ask(5, Request::Join(large.clone()));
    assert_eq!(again.error_code, 0, "the subscription replaces an equal one");
    assert_eq!(new.leave(&mut world, -1), 0);
    assert!(world.log.iter().filter_map(|record| record.value.as_ref()).all(|value| value.len() <= GROUP_BYTES_MAX));
    world.fail_over();
    assert_eq!(world.state(), "PreparingRebalance");
    let joined: JoinGroupResponse = world.ask(5, Request::Join(large));
    assert_eq!((joined.error_code, &joined.leader, joined.members.len()), (0, &old.id, 1));
}

#[test]
fn a_delayed_commit_is_recognised_across_a_change_of_protocol() {
    let commit_on = |world: &mut World, member: &Classic, accepted_at, offset| {
        world.connection = Some(protocol::ids::ConnectionId::new(accepted_at, 1));
        world.commit(8, commit(&member.id, member.generation, 0, offset))
    };
    let mut world = World::new();
    let mut old = Classic::alone(&mut world);
    assert_eq!(commit_on(&mut world, &old, 2, 20), 0);
    let mut new = Member::join(&mut world, "new");
    assert_eq!(commit_on(&mut world, &old, 1, 10), groups::OUTDATED_CONNECTION.code());
    assert_eq!(world.committed(0).committed_offset, 20);

    share(&mut world, &mut old, &mut new);
    assert_eq!(commit_on(&mut world, &old, 4, 40), 0);
    assert_eq!(new.leave(&mut world, -1), 0);
    assert_eq!(commit_on(&mut world, &old, 3, 30), groups::OUTDATED_CONNECTION.code());
    assert_eq!(world.committed(0).committed_offset, 40);
}

#[test]
fn a_migration_does_not_give_away_what_a_member_may_still_read() {
    let mut world = World::new();
    let mut old = Classic::alone(&mut world);
    let request = world.send(5, Request::Join(old.request()));
    old.generation = world.answer::<JoinGroupResponse>(request).expect("it is alone").generation_id;
    let half = ConsumerProtocolAssignmentTopicPartition { topic: "events".to_owned(), partitions: vec![0, 1] };
    let half = write_assignment(&ConsumerProtocolAssignment { assigned_partitions: vec![half], user_data: None }, 1);
    let part = SyncGroupRequestAssignment { member_id: old.id.clone(), assignment: half };
    let request = SyncGroupRequest { assignments: vec![part], ..sync(&old.id, old.generation, &[]) };
    // The answer gets lost, so that it goes on with all four.
    world.send(5, Request::Sync(request));

    let mut new = Member::join(&mut world, "new");
    for _ in 0..4 {
        new.beat(&mut world);
        assert!(old.reads.is_disjoint(&new.reads), "{:?} {:?}", old.reads, new.reads);
        old.beat(&mut world);
    }
    assert_eq!((old.reads.len(), new.reads.len()), (2, 2));
}

#[test]
fn members_that_are_joining_are_told_to_join_the_migrated_group() {
    let mut world = World::new();
    Classic::alone(&mut world);
    let second = Classic::new(&mut world);
    let waiting = world.send(5, Request::Join(second.request()));
    Member::join(&mut world, "new");
    assert_eq!(world.answer::<JoinGroupResponse>(waiting).expect("it was ended").error_code, 27);
    let again: JoinGroupResponse = world.ask(5, Request::Join(second.request()));
    assert_eq!((again.error_code, again.leader.as_str()), (0, ""), "the coordinator assigns");
}

#[test]
fn groups_that_cannot_be_migrated_refuse_the_other_protocol() {
    let mut world = World::new();
    let worker = JoinGroupRequest { protocol_type: "connect".to_owned(), ..join("", None) };
    world.send(3, Request::Join(worker));
    let refused: ConsumerGroupHeartbeatResponse = world.ask(1, Request::ConsumerHeartbeat(first_beat("new")));
    assert_eq!(refused.error_code, 69);

    // What a custom assignor adds to assignments would get lost.
    let mut world = World::new();
    let mut old = Classic::alone(&mut world);
    let user_data = Some(Bytes::from_static(b"mine"));
    let own = write_assignment(&ConsumerProtocolAssignment { assigned_partitions: Vec::new(), user_data }, 1);
    let request = world.send(5, Request::Join(old.request()));
    old.generation = world.answer::<JoinGroupResponse>(request).expect("it is alone").generation_id;
    old.sync(&mut world, own);
    let refused: ConsumerGroupHeartbeatResponse = world.ask(1, Request::ConsumerHeartbeat(first_beat("new")));
    assert_eq!(refused.error_code, 69);
    assert_eq!(world.beat(&old.id, old.generation, None), 0);
}

#[test]
fn an_empty_group_takes_either_protocol_and_keeps_its_offsets() {
    let mut world = World::new();
    let member = Member::join(&mut world, "new");
    assert_eq!(world.commit(9, commit("new", member.epoch, 1, 7)), 0);
    assert_eq!(member.leave(&mut world, -1), 0);
    let (members, generation) = world.classic_members(1);
    assert_eq!(world.committed(1).committed_offset, 7);
    let _: LeaveGroupResponse = world.ask(5, Request::Leave(leave(&members[0], None)));
    assert_eq!(world.state(), "Empty");
    assert!(generation > 0);
    assert_eq!(Member::join(&mut world, "new").reads.len(), 4);
    assert_eq!(world.committed(1).committed_offset, 7);
}
