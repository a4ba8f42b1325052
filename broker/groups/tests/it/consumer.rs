//! Groups of the consumer protocol.

use crate::support::*;
use groups::{Request, limits};
use kafka::messages::*;
use std::collections::BTreeSet;

/// A consumer as its library has it: it reads what it was told to, and says so.
#[derive(Debug, Clone, Default)]
pub(crate) struct Member {
    pub(crate) id: String,
    pub(crate) instance: Option<String>,
    pub(crate) epoch: i32,
    pub(crate) reads: BTreeSet<i32>,
    pub(crate) error: i16,
    /// When it has to send its next heartbeat.
    pub(crate) interval_ms: u64,
}

/// A heartbeat with everything that a joining member has to say.
pub(crate) fn first_beat(id: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: "g".to_owned(),
        member_id: id.to_owned(),
        rebalance_timeout_ms: 20_000,
        subscribed_topic_names: Some(vec!["events".to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    }
}

impl Member {
    pub(crate) fn join(world: &mut World, id: &str) -> Self {
        let mut member = Self { id: id.to_owned(), ..Self::default() };
        member.beat(world);
        member
    }

    pub(crate) fn join_as(world: &mut World, id: &str, instance: &str) -> Self {
        let mut member = Self { id: id.to_owned(), instance: Some(instance.to_owned()), ..Self::default() };
        member.beat(world);
        member
    }

    /// Sends a heartbeat, and reads what the answer says.
    pub(crate) fn beat(&mut self, world: &mut World) {
        let joins = self.epoch == 0;
        let owned = ConsumerGroupHeartbeatRequestTopicPartitions {
            topic_id: world.topics.id("events"),
            partitions: self.reads.iter().copied().collect(),
        };
        let request = ConsumerGroupHeartbeatRequest {
            member_epoch: self.epoch,
            instance_id: self.instance.clone(),
            rebalance_timeout_ms: if joins { 20_000 } else { -1 },
            subscribed_topic_names: joins.then(|| vec!["events".to_owned()]),
            topic_partitions: Some(if joins { Vec::new() } else { vec![owned] }),
            ..first_beat(&self.id)
        };
        let response: ConsumerGroupHeartbeatResponse = world.ask(1, Request::ConsumerHeartbeat(request));
        self.error = response.error_code;
        if self.error == 0 {
            self.epoch = response.member_epoch;
            self.interval_ms = u64::try_from(response.heartbeat_interval_ms).expect("it is a time");
            if let Some(assignment) = response.assignment {
                self.reads = assignment.topic_partitions.into_iter().flat_map(|part| part.partitions).collect();
            }
        }
    }

    pub(crate) fn leave(&self, world: &mut World, epoch: i32) -> i16 {
        let request = ConsumerGroupHeartbeatRequest {
            member_epoch: epoch,
            instance_id: self.instance.clone(),
            ..first_beat(&self.id)
        };
        world.ask::<ConsumerGroupHeartbeatResponse>(1, Request::ConsumerHeartbeat(request)).error_code
    }
}

#[test]
fn a_partition_is_granted_only_after_its_owner_has_given_it_up() {
    let mut world = World::new();
    let mut a = Member::join(&mut world, "a");
    assert_eq!(a.reads, BTreeSet::from([0, 1, 2, 3]));
    let next = a.epoch + 1;
    let mut b = Member::join(&mut world, "b");
    b.beat(&mut world);
    assert_eq!(b.reads, BTreeSet::new(), "a has not even heard of it");
    a.beat(&mut world);
    assert_eq!(a.reads.len(), 2);
    b.beat(&mut world);
    assert_eq!(b.reads, BTreeSet::new(), "a has not said that it stopped reading");
    a.beat(&mut world);
    b.beat(&mut world);
    assert_eq!((a.reads.len(), b.reads.len(), a.epoch, b.epoch), (2, 2, next, next));
    assert!(a.reads.is_disjoint(&b.reads));
    assert_eq!(world.state(), "Stable");
}

#[test]
fn the_rest_of_a_group_takes_over_when_a_member_leaves_or_dies() {
    let mut world = World::new();
    let (mut a, b, _) = (Member::join(&mut world, "a"), Member::join(&mut world, "b"), Member::join(&mut world, "c"));
    assert_eq!(b.leave(&mut world, -1), 0);
    for _ in 0..46 {
        world.pass(1_000);
        a.beat(&mut world);
    }
    assert_eq!(a.reads.len(), 4, "c was silent for longer than a session");
    world.pass(45_000);
    assert_eq!(world.state(), "Empty");
    a.beat(&mut world);
    assert_eq!(a.error, 25);
}

#[test]
fn the_others_take_over_as_soon_as_the_session_of_a_dead_member_ends() {
    let mut world = World::new();
    let (mut a, _dead) = (Member::join(&mut world, "a"), Member::join(&mut world, "b"));
    (0..2).for_each(|_| a.beat(&mut world));
    assert_eq!((a.reads.len(), a.interval_ms), (2, 5_000));
    // Its usual heartbeats would come 2 s after the end of that session.
    world.pass(2_000);
    loop {
        a.beat(&mut world);
        if a.reads.len() == 4 {
            break;
        }
        world.pass(a.interval_ms);
    }
    assert!((45_000..45_100).contains(&world.ms), "after {} ms", world.ms);
    assert_eq!(a.interval_ms, 5_000);
}

#[test]
fn a_member_that_keeps_what_it_has_to_give_up_is_removed() {
    let mut world = World::new();
    let mut a = Member::join(&mut world, "a");
    let mut b = Member::join(&mut world, "b");
    a.beat(&mut world);
    for _ in 0..20 {
        let stubborn = ConsumerGroupHeartbeatRequest {
            member_epoch: a.epoch,
            rebalance_timeout_ms: -1,
            subscribed_topic_names: None,
            topic_partitions: None,
            ..first_beat("a")
        };
        let _: ConsumerGroupHeartbeatResponse = world.ask(1, Request::ConsumerHeartbeat(stubborn));
        world.pass(1_000);
    }
    a.beat(&mut world);
    b.beat(&mut world);
    assert_eq!((a.error, b.reads.len()), (25, 4));
}

#[test]
fn a_lost_answer_is_given_again() {
    let mut world = World::new();
    let mut a = Member::join(&mut world, "a");
    Member::join(&mut world, "b").leave(&mut world, -1);
    let before = a.clone();
    a.beat(&mut world);
    assert!(a.epoch > before.epoch);
    let mut again = before.clone();
    again.beat(&mut world);
    assert_eq!((again.error, again.epoch, again.reads.len()), (0, a.epoch, 4));
    // Whoever is further behind, or ahead, has to begin anew.
    Member::join(&mut world, "c").leave(&mut world, -1);
    again.beat(&mut world);
    let mut behind = before;
    behind.beat(&mut world);
    let mut ahead = Member { epoch: again.epoch + 1, ..again };
    ahead.beat(&mut world);
    assert_eq!([behind.error, ahead.error], [110, 110]);
    ahead.epoch = 0;
    ahead.beat(&mut world);
    assert_eq!((ahead.error, ahead.reads.len()), (0, 4));
}

#[test]
fn a_member_that_will_be_back_keeps_its_partitions_until_its_session_ends() {
    let mut world = World::new();
    let mut pod = Member::join_as(&mut world, "old", "pod");
    let mut other = Member::join(&mut world, "other");
    (0..3).for_each(|_| [&mut pod, &mut other].into_iter().for_each(|member| member.beat(&mut world)));
    let early = Member::join_as(&mut world, "new", "pod");
    assert_eq!(early.error, 111, "the former process is still there");
    assert_eq!(pod.leave(&mut world, -2), 0);
    other.beat(&mut world);
    let back = Member::join_as(&mut world, "new", "pod");
    assert_eq!((back.error, &back.reads, other.reads.len()), (0, &pod.reads, 2));
    pod.beat(&mut world);
    assert_eq!(pod.error, 82);
    // A member may lose the answer to its first heartbeat, and joins again.
    assert_eq!(Member::join_as(&mut world, "new", "pod").error, 0);

    assert_eq!(back.leave(&mut world, -2), 0);
    for _ in 0..46 {
        world.pass(1_000);
        other.beat(&mut world);
    }
    assert_eq!(other.reads.len(), 4);
}

#[test]
fn topics_that_grow_or_vanish_are_assigned_anew() {
    let mut world = World::new();
    let mut a = Member::join(&mut world, "a");
    world.topics.set("events", 6);
    world.tick();
    a.beat(&mut world);
    assert_eq!(a.reads.len(), 6);
    world.topics.set("other", 3);
    world.tick();
    let epoch = a.epoch;
    a.beat(&mut world);
    assert_eq!(a.epoch, epoch, "it does not read that topic");
    world.topics.delete("events");
    world.topics.set("events", 1);
    world.tick();
    a.beat(&mut world);
    assert_eq!(a.reads, BTreeSet::from([0]));
}

#[test]
fn a_regular_expression_finds_topics_of_the_future_and_internal_ones() {
    let mut world = World::new();
    world.topics.set("__consumer_offsets", 1);
    let with = |expression: &str, epoch: i32| ConsumerGroupHeartbeatRequest {
        member_epoch: epoch,
        subscribed_topic_names: None,
        subscribed_topic_regex: Some(expression.to_owned()),
        ..first_beat("a")
    };
    let topics = |world: &mut World, request| {
        let response: ConsumerGroupHeartbeatResponse = world.ask(1, Request::ConsumerHeartbeat(request));
        assert_eq!(response.error_code, 0, "{:?}", response.error_message);
        (response.member_epoch, response.assignment.expect("it said everything").topic_partitions.len())
    };
    let (epoch, count) = topics(&mut world, with(".*", 0));
    assert_eq!(count, 2);
    world.topics.set("events.dead", 1);
    world.tick();
    let (epoch, count) = topics(&mut world, with(".*", epoch));
    assert_eq!(count, 3);
    let (_, count) = topics(&mut world, with(r"\Qevents.\E(?i:DEAD)", epoch));
    assert_eq!(count, 1);
    let wrong: ConsumerGroupHeartbeatResponse = world.ask(1, Request::ConsumerHeartbeat(with("(?=lookahead)", 0)));
    assert_eq!(wrong.error_code, 128);
}

#[test]
fn the_assignor_that_most_members_ask_for_is_used() {
    let mut world = World::new();
    let with = |id: &str, assignor: &str| ConsumerGroupHeartbeatRequest {
        server_assignor: Some(assignor.to_owned()),
        ..first_beat(id)
    };
    for (id, assignor) in [("a", "range"), ("b", "uniform"), ("c", "range")] {
        let _: ConsumerGroupHeartbeatResponse = world.ask(1, Request::ConsumerHeartbeat(with(id, assignor)));
    }
    let group: ConsumerGroupDescribeResponseDescribedGroup = world.ask(1, Request::DescribeConsumer("g".to_owned()));
    assert_eq!(group.assignor_name, "range");
    let wrong: ConsumerGroupHeartbeatResponse = world.ask(1, Request::ConsumerHeartbeat(with("d", "own")));
    assert_eq!(wrong.error_code, 112);
}

#[test]
fn partitions_go_to_members_in_a_rack_with_a_replica() {
    let mut world = World::new();
    for (partition, rack) in [(0, "north"), (1, "south"), (2, "north"), (3, "south")] {
        world.topics.set_rack(partition, rack);
    }
    for (id, rack) in [("a", "south"), ("b", "north")] {
        let request = ConsumerGroupHeartbeatRequest { rack_id: Some(rack.to_owned()), ..first_beat(id) };
        let _: ConsumerGroupHeartbeatResponse = world.ask(1, Request::ConsumerHeartbeat(request));
    }
    let group: ConsumerGroupDescribeResponseDescribedGroup = world.ask(1, Request::DescribeConsumer("g".to_owned()));
    let targets = group.members.iter().map(|member| member.target_assignment.topic_partitions[0].partitions.clone());
    assert_eq!(targets.collect::<Vec<_>>(), [vec![1, 3], vec![0, 2]]);
}

#[test]
fn members_that_start_together_cause_few_assignments() {
    let mut world = World::new();
    world.topics.set("events", 4_000);
    let last = Member::join(&mut world, "m000").epoch + 199;
    for member in 1..200 {
        world.pass(1);
        Member::join(&mut world, &format!("m{member:03}"));
    }
    world.pass(limits::ASSIGNMENT_PAUSE_MS_MAX);
    let group: ConsumerGroupDescribeResponseDescribedGroup = world.ask(1, Request::DescribeConsumer("g".to_owned()));
    assert_eq!((group.group_epoch, group.assignment_epoch), (last, last));
    let assigned = |member: &kafka::messages::Member| member.target_assignment.topic_partitions[0].partitions.len();
    assert!(group.members.iter().all(|member| assigned(member) == 20));
    // Every target has a record each time it changes: two hundred assignments would have written thousands.
    assert!(world.log.len() < 2_000, "{} records", world.log.len());
}

#[test]
fn members_and_their_partitions_survive_a_failover() {
    let mut world = World::new();
    let mut a = Member::join(&mut world, "a");
    let mut b = Member::join(&mut world, "b");
    a.beat(&mut world);
    world.fail_over();
    b.beat(&mut world);
    assert_eq!(b.reads.len(), 0, "a has not said that it stopped reading");
    a.beat(&mut world);
    world.fail_over();
    b.beat(&mut world);
    assert_eq!((a.error, b.error, a.reads.len(), b.reads.len()), (0, 0, 2, 2));
}

#[test]
fn heartbeats_that_no_member_would_send_are_refused() {
    let mut world = World::new();
    let error = |world: &mut World, version, request| {
        world.ask::<ConsumerGroupHeartbeatResponse>(version, Request::ConsumerHeartbeat(request)).error_code
    };
    let good = first_beat("a");
    let owned = ConsumerGroupHeartbeatRequestTopicPartitions::default();
    let wrong = [
        ConsumerGroupHeartbeatRequest { group_id: String::new(), ..good.clone() },
        ConsumerGroupHeartbeatRequest { member_id: String::new(), ..good.clone() },
        ConsumerGroupHeartbeatRequest { rebalance_timeout_ms: -1, ..good.clone() },
        ConsumerGroupHeartbeatRequest { topic_partitions: None, ..good.clone() },
        ConsumerGroupHeartbeatRequest { topic_partitions: Some(vec![owned]), ..good.clone() },
        ConsumerGroupHeartbeatRequest { subscribed_topic_names: None, ..good.clone() },
        ConsumerGroupHeartbeatRequest { instance_id: Some(String::new()), ..good.clone() },
        ConsumerGroupHeartbeatRequest { member_epoch: -3, ..good.clone() },
        ConsumerGroupHeartbeatRequest { member_epoch: -2, ..good.clone() },
    ];
    for request in wrong {
        let shown = format!("{request:?}");
        assert_eq!(error(&mut world, 1, request), 42, "{shown}");
    }
    assert_eq!(error(&mut world, 1, ConsumerGroupHeartbeatRequest { member_epoch: 4, ..good.clone() }), 25);
    assert_eq!(world.log.len(), 0);
    // Version 0 leaves the id to the coordinator.
    assert_eq!(error(&mut world, 0, ConsumerGroupHeartbeatRequest { member_id: String::new(), ..good }), 0);
}

#[test]
fn a_group_goes_on_after_its_highest_epoch() {
    let mut world = World::new();
    let mut first = Member::join(&mut world, "a");
    let key = kafka::records::write_key(&ConsumerGroupMetadataKey { group_id: "g".to_owned() });
    let value = ConsumerGroupMetadataValue { epoch: i32::MAX - 1, metadata_hash: 0 };
    world.log.push(groups::Record { key, value: Some(kafka::records::write_value(&value, 0)) });
    world.fail_over();
    first.beat(&mut world);
    assert_eq!(first.epoch, i32::MAX);
    let mut members = [first, Member::join(&mut world, "b")];
    world.fail_over();
    for _ in 0..3 {
        members.iter_mut().for_each(|member| member.beat(&mut world));
    }
    assert_eq!(members.map(|member| (member.error, member.epoch, member.reads.len())), [(0, 2, 2); 2]);
}
