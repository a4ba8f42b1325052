//! Groups whose partitions the coordinator assigns (KIP-848).

use super::{Topic, World};
use kafka::messages::*;
use uuid::Uuid;

/// The version in which clients choose their own ids.
const VERSION: i16 = 1;

fn heartbeat(group: &str, member: &str, member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: group.to_owned(),
        member_id: member.to_owned(),
        member_epoch,
        ..Default::default()
    }
}

/// What a member says when it joins.
fn joins(world: &mut World<'_>, group: &str, member: &str, topic: &Topic) -> ConsumerGroupHeartbeatRequest {
    let by_expression = world.chance(20);
    let expression = world.one_of(&[format!("{}t.*", world.prefix), "(".to_owned()]);
    ConsumerGroupHeartbeatRequest {
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: (!by_expression).then(|| vec![topic.name.clone()]),
        subscribed_topic_regex: by_expression.then_some(expression),
        server_assignor: world
            .one_of(&[None, None, Some("uniform"), Some("range"), Some("nonsense")])
            .map(str::to_owned),
        topic_partitions: Some(Vec::new()),
        ..heartbeat(group, member, 0)
    }
}

/// A member alone in its group: it gets all partitions, says so, and leaves.
pub(super) fn live(world: &mut World<'_>) {
    let (group, member) =
        (format!("{}consumers", world.prefix), Uuid::from_u128(world.below(1 << 40).into()).to_string());
    let topic = world.topic();
    let request = joins(world, &group, &member, &topic);
    world.pair.forget_epochs();
    let response = world.pair.ask_in(VERSION, &request);
    if response.error_code != 0 {
        return;
    }
    let assigned = response.assignment.unwrap_or_default().topic_partitions;
    let count: usize = assigned.iter().map(|topic| topic.partitions.len()).sum();
    if request.subscribed_topic_regex.is_some() || count != topic.partitions as usize {
        // Kafka looks for matching topics some time later, and may not have heard yet of the latest changes.
        world.pair.ask_in(VERSION, &heartbeat(&group, &member, -1));
        return;
    }
    let owned = assigned.into_iter().map(|topic| ConsumerGroupHeartbeatRequestTopicPartitions {
        topic_id: topic.topic_id,
        partitions: topic.partitions,
    });
    let next = heartbeat(&group, &member, response.member_epoch);
    world
        .pair
        .ask_in(VERSION, &ConsumerGroupHeartbeatRequest { topic_partitions: Some(owned.collect()), ..next.clone() });
    world.pair.ask(&ConsumerGroupDescribeRequest { group_ids: vec![group.clone()], ..Default::default() });
    if world.chance(50) {
        let wrong = world.perhaps_wrong(next.clone());
        world.pair.ask_in(VERSION, &wrong);
    }
    world.pair.ask_in(VERSION, &ConsumerGroupHeartbeatRequest { member_epoch: -1, ..next });
}

/// Heartbeats that no member would send.
pub(super) fn guess(world: &mut World<'_>) {
    let group = world.one_of(&["consumers", "offsets-1", "missing", ""]);
    let group = if group.is_empty() { String::new() } else { format!("{}{group}", world.prefix) };
    let member = world.one_of(&["", "nobody"]);
    let member_epoch = world.one_of(&[1, 5, -1, -2, -3]);
    let request = ConsumerGroupHeartbeatRequest {
        instance_id: world.one_of(&[None, None, Some("i".to_owned()), Some(String::new())]),
        ..heartbeat(&group, member, member_epoch)
    };
    world.pair.ask_in(VERSION, &request);
}
