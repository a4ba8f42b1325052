//! Members that subscribe by a regular expression, and may not see every topic that it matches.

use crate::consumer::first_beat;
use crate::support::World;
use groups::{Request, Topics};
use kafka::error::KafkaError;
use kafka::messages::*;
use std::collections::BTreeMap;

/// A member that reads everything that its user may see.
struct Reader {
    id: String,
    user: &'static str,
    epoch: i32,
    owned: Vec<ConsumerGroupHeartbeatRequestTopicPartitions>,
}

impl Reader {
    fn new(id: &str, user: &'static str) -> Self {
        Self { id: id.to_owned(), user, epoch: 0, owned: Vec::new() }
    }

    fn beat(&mut self, world: &mut World) {
        world.user = self.user;
        let joins = self.epoch == 0;
        let request = ConsumerGroupHeartbeatRequest {
            member_epoch: self.epoch,
            rebalance_timeout_ms: if joins { 20_000 } else { -1 },
            subscribed_topic_names: None,
            subscribed_topic_regex: joins.then(|| ".*".to_owned()),
            topic_partitions: Some(self.owned.clone()),
            ..first_beat(&self.id)
        };
        let response: ConsumerGroupHeartbeatResponse = world.ask(1, Request::ConsumerHeartbeat(request));
        assert_eq!(response.error_code, 0, "{:?}", response.error_message);
        self.epoch = response.member_epoch;
        let Some(assignment) = response.assignment else { return };
        self.owned.clear();
        for ConsumerGroupHeartbeatResponseTopicPartitions { topic_id, partitions } in assignment.topic_partitions {
            self.owned.push(ConsumerGroupHeartbeatRequestTopicPartitions { topic_id, partitions });
        }
    }

    /// How many partitions of each topic it reads, as `events: 2, orders: 1`.
    fn reads(&self, world: &World) -> String {
        let name = |id| world.topics.by_id(id).expect("it exists").name;
        let counts: BTreeMap<_, _> =
            self.owned.iter().map(|part| (name(part.topic_id), part.partitions.len())).collect();
        counts.iter().map(|(name, count)| format!("{name}: {count}")).collect::<Vec<_>>().join(", ")
    }
}

/// Lets the group come to rest. Returns what each member reads.
fn settle<const N: usize>(world: &mut World, readers: &mut [Reader; N]) -> [String; N] {
    world.tick();
    for _ in 0..5 {
        readers.iter_mut().for_each(|reader| reader.beat(world));
        world.pass(1_000);
    }
    assert_eq!(world.state(), "Stable");
    readers.each_ref().map(|reader| reader.reads(world))
}

/// A world with a second topic, which `shop` may not see.
fn with_secret() -> World {
    let mut world = World::new();
    world.topics.set("secret", 8);
    world.topics.show("secret", "shop", false);
    world
}

#[test]
fn no_partition_goes_to_a_member_that_may_not_see_it_while_another_one_could_read_it() {
    let mut world = with_secret();
    let mut readers = [Reader::new("a", "shop"), Reader::new("b", "auditor")];
    assert_eq!(settle(&mut world, &mut readers), ["events: 4", "secret: 8"]);
    let written = world.log.len();
    world.fail_over();
    readers[1].beat(&mut world);
    assert_eq!(settle(&mut world, &mut readers), ["events: 4", "secret: 8"]);
    assert_eq!(world.log.len(), written, "a failover changes nothing");
    for (topic, user, is_visible) in [("secret", "shop", true), ("secret", "auditor", false)] {
        world.topics.show(topic, user, is_visible);
    }
    assert_eq!(settle(&mut world, &mut readers), ["secret: 8", "events: 4"]);
}

#[test]
fn a_topic_comes_with_the_permission_to_see_it_and_goes_with_it() {
    let mut world = with_secret();
    let mut readers = [Reader::new("a", "shop")];
    assert_eq!(settle(&mut world, &mut readers), ["events: 4"]);
    world.topics.show("secret", "shop", true);
    assert_eq!(settle(&mut world, &mut readers), ["events: 4, secret: 8"]);
    world.topics.show("events", "shop", false);
    assert_eq!(settle(&mut world, &mut readers), ["secret: 8"]);
}

#[test]
fn topics_and_permissions_of_others_and_a_failover_leave_the_group_alone() {
    let mut world = with_secret();
    let mut readers = [Reader::new("a", "shop"), Reader::new("b", "shop")];
    assert_eq!(settle(&mut world, &mut readers), ["events: 2", "events: 2"]);
    let written = world.log.len();
    world.topics.show("private", "shop", false);
    world.topics.set("private", 3);
    world.topics.show("events", "stranger", false);
    settle(&mut world, &mut readers);
    world.fail_over();
    assert_eq!(settle(&mut world, &mut readers), ["events: 2", "events: 2"]);
    assert_eq!(world.log.len(), written);
}

#[test]
fn a_new_coordinator_sees_what_has_changed_before_the_members_call() {
    let mut world = with_secret();
    let mut readers = [Reader::new("a", "shop"), Reader::new("b", "shop")];
    settle(&mut world, &mut readers);
    world.topics.set("orders", 2);
    world.topics.show("events", "shop", false);
    world.fail_over();
    assert_eq!(settle(&mut world, &mut readers), ["orders: 1", "orders: 1"]);
}

#[test]
fn a_member_that_calls_as_another_user_learns_of_nothing_that_this_one_may_not_see() {
    let mut world = with_secret();
    let mut readers = [Reader::new("a", "auditor")];
    assert_eq!(settle(&mut world, &mut readers), ["events: 4, secret: 8"]);
    readers[0].user = "shop";
    readers[0].beat(&mut world);
    assert_eq!(readers[0].reads(&world), "events: 4");
}

#[test]
fn permissions_that_change_during_a_failover_count_once_all_members_have_called() {
    let mut world = with_secret();
    let mut readers = [Reader::new("a", "shop"), Reader::new("b", "auditor")];
    settle(&mut world, &mut readers);
    world.topics.delete("events");
    readers[0].owned.clear();
    assert_eq!(settle(&mut world, &mut readers), ["", "secret: 8"]);
    world.topics.show("secret", "shop", true);
    world.fail_over();
    assert_eq!(settle(&mut world, &mut readers), ["secret: 4", "secret: 4"]);
}

#[test]
fn a_topic_leaves_the_group_with_the_last_member_that_may_see_it() {
    let mut world = with_secret();
    let mut readers = [Reader::new("a", "shop"), Reader::new("b", "auditor")];
    settle(&mut world, &mut readers);
    let delete = |world: &mut World| {
        let partitions = vec![OffsetDeleteRequestPartition::default()];
        let topics = vec![OffsetDeleteRequestTopic { name: "secret".to_owned(), partitions }];
        let request = Request::DeleteOffsets(OffsetDeleteRequest { group_id: "g".to_owned(), topics });
        world.ask::<OffsetDeleteResponse>(0, request).topics[0].partitions[0].error_code
    };
    assert_eq!(delete(&mut world), KafkaError::GroupSubscribedToTopic.code());
    let leave = ConsumerGroupHeartbeatRequest { member_epoch: -1, ..first_beat("b") };
    world.ask::<ConsumerGroupHeartbeatResponse>(1, Request::ConsumerHeartbeat(leave));
    assert_eq!(delete(&mut world), 0);
}

#[test]
fn a_new_topic_costs_a_user_on_many_machines_no_more_than_on_one() {
    let checks = |members: u8| {
        let mut world = with_secret();
        for number in 0..members {
            world.address = Some([10, 0, 0, number].into());
            Reader::new(&number.to_string(), "shop").beat(&mut world);
        }
        world.tick();
        world.topics.show("private", "shop", false);
        world.topics.set("private", 1);
        world.topics.checks.set(0);
        world.tick();
        world.topics.checks.get()
    };
    assert_eq!(checks(100), checks(1));
}

#[test]
fn a_member_loses_a_topic_with_its_permission_although_another_one_has_not_called_since_the_failover() {
    let mut world = with_secret();
    let mut readers = [Reader::new("a", "shop"), Reader::new("b", "shop")];
    settle(&mut world, &mut readers);
    world.fail_over();
    readers[0].beat(&mut world);
    world.topics.show("events", "shop", false);
    world.tick();
    readers[0].beat(&mut world);
    assert_eq!(readers[0].reads(&world), "");
    world.topics.show("events", "shop", true);
    assert_eq!(settle(&mut world, &mut readers), ["events: 2", "events: 2"]);
}
