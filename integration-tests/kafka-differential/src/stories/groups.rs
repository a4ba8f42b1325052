//! Groups of the classic protocol: their members' lives, and what clients ask without being members.

use super::{World, offsets};
use kafka::error::KafkaError;
use kafka::messages::*;
use kafka::records::{write_assignment, write_subscription};

/// The first version whose clients learn their id before they join.
const ID_FIRST_SINCE: i16 = 4;
/// The first version with instance ids.
const INSTANCES_SINCE: i16 = 5;
/// Heartbeats until a member hears of another one that joins.
const HEARTBEATS_MAX: u32 = 200;

/// A member, by the names that Kafka gave it.
#[derive(Debug, Clone, Default)]
struct Member {
    /// Its connection.
    client: u8,
    group: String,
    id: String,
    instance: Option<String>,
    generation: i32,
    protocols: Vec<String>,
}

impl Member {
    fn joins(&self, topic: &str) -> JoinGroupRequest {
        // Kafka does not tell the others when an instance comes back with other topics. Seawall lets them assign anew.
        let topic = if self.instance.is_some() { "the same" } else { topic };
        let subscription = ConsumerProtocolSubscription { topics: vec![topic.to_owned()], ..Default::default() };
        let protocol = |name: &String| JoinGroupRequestProtocol {
            name: name.clone(),
            metadata: write_subscription(&subscription, 1),
        };
        JoinGroupRequest {
            group_id: self.group.clone(),
            session_timeout_ms: 30_000,
            rebalance_timeout_ms: 60_000,
            member_id: self.id.clone(),
            group_instance_id: self.instance.clone(),
            protocol_type: "consumer".to_owned(),
            protocols: self.protocols.iter().map(protocol).collect(),
            reason: None,
        }
    }

    fn syncs(&self, others: &[&Self]) -> SyncGroupRequest {
        let assignment = |member: &&Self| {
            let partitions = vec![i32::from(member.client)];
            let topic = ConsumerProtocolAssignmentTopicPartition { topic: "any".to_owned(), partitions };
            let assignment = ConsumerProtocolAssignment { assigned_partitions: vec![topic], user_data: None };
            SyncGroupRequestAssignment { member_id: member.id.clone(), assignment: write_assignment(&assignment, 1) }
        };
        SyncGroupRequest {
            group_id: self.group.clone(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            group_instance_id: self.instance.clone(),
            protocol_type: Some("consumer".to_owned()),
            protocol_name: self.protocols.first().cloned(),
            assignments: others.iter().map(assignment).collect(),
        }
    }

    fn heartbeat(&self) -> HeartbeatRequest {
        HeartbeatRequest {
            group_id: self.group.clone(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            group_instance_id: self.instance.clone(),
        }
    }

    fn leaves(&self) -> LeaveGroupRequest {
        let member = MemberIdentity {
            member_id: self.id.clone(),
            group_instance_id: self.instance.clone(),
            reason: Some("done".to_owned()),
        };
        LeaveGroupRequest { group_id: self.group.clone(), member_id: self.id.clone(), members: vec![member] }
    }

    fn joined(&mut self, response: &JoinGroupResponse) -> bool {
        (self.id, self.generation) = (response.member_id.clone(), response.generation_id);
        response.error_code == 0
    }
}

fn member(world: &mut World<'_>, group: &str, client: u8) -> Member {
    let (instance, group) = (world.chance(25), format!("{}{group}", world.prefix));
    let protocols = world.one_of(&[vec!["range"], vec!["range", "sticky"]]);
    Member {
        client,
        group,
        instance: instance.then(|| format!("i{client}")),
        protocols: protocols.into_iter().map(str::to_owned).collect(),
        ..Default::default()
    }
}

/// A version in which the member can join.
fn version(world: &mut World<'_>, member: &Member) -> i16 {
    let version = world.pair.version::<JoinGroupRequest>();
    if member.instance.is_some() { version.max(INSTANCES_SINCE) } else { version }
}

/// Asks for an id, where clients of that version do.
fn introduce(world: &mut World<'_>, member: &mut Member, version: i16, topic: &str) {
    if version >= ID_FIRST_SINCE && member.instance.is_none() && member.id.is_empty() {
        let waiting = world.pair.begin(member.client, version, &member.joins(topic));
        member.id = world.pair.finish(waiting).member_id;
    }
}

/// A member alone in its group.
pub(super) fn live(world: &mut World<'_>) {
    let (mut member, topic) = (member(world, "alone", 0), world.topic());
    let version = version(world, &member);
    introduce(world, &mut member, version, &topic.name);
    let response = world.pair.ask_in(version, &member.joins(&topic.name));
    if !member.joined(&response) {
        return;
    }
    let sync = world.perhaps_wrong(member.syncs(&[&member]));
    world.pair.ask(&sync);
    for _ in 0..world.below(4) {
        match world.below(4) {
            0 => drop(world.pair.ask(&member.heartbeat())),
            1 => look(world),
            2 => {
                let heartbeat = world.perhaps_wrong(member.heartbeat());
                world.pair.ask(&heartbeat);
            }
            _ => commit(world, &member),
        }
    }
    if world.chance(80) {
        // The oldest versions cannot say which instance leaves.
        let version = world.pair.version::<LeaveGroupRequest>().max(if member.instance.is_some() { 3 } else { 0 });
        world.pair.ask_in(version, &member.leaves());
    }
}

fn commit(world: &mut World<'_>, member: &Member) {
    let (topic, version) = (world.topic(), world.pair.version::<OffsetCommitRequest>());
    let request = OffsetCommitRequest {
        group_id: member.group.clone(),
        generation_id_or_member_epoch: member.generation + world.one_of(&[0, 0, 0, 1, -1]),
        member_id: member.id.clone(),
        topics: vec![offsets::to_commit(world, version, &topic)],
        ..Default::default()
    };
    world.pair.ask_in(version, &request);
    let version = world.pair.version::<OffsetFetchRequest>();
    offsets::fetch_of(world, version, &topic, member.group.clone());
}

/// A second member joins, and the first leaves it the group.
pub(super) fn live_together(world: &mut World<'_>) {
    let group = format!("pair-{}", world.below(1_000));
    let (mut first, mut second, topic) = (member(world, &group, 1), member(world, &group, 2), world.topic());
    let versions = [version(world, &first), version(world, &second)];
    introduce(world, &mut first, versions[0], &topic.name);
    let waiting = world.pair.begin(1, versions[0], &first.joins(&topic.name));
    let response = world.pair.finish(waiting);
    if !first.joined(&response) {
        return;
    }
    world.pair.ask(&first.syncs(&[&first]));
    introduce(world, &mut second, versions[1], &topic.name);
    let joining = world.pair.begin(2, versions[1], &second.joins(&topic.name));
    if !hears_of_rebalance(world, &first) {
        return;
    }
    let rejoining = world.pair.begin(1, versions[0], &first.joins(&topic.name));
    let responses = (world.pair.finish(joining), world.pair.finish(rejoining));
    if !second.joined(&responses.0) || !first.joined(&responses.1) {
        return;
    }
    let syncing = world.pair.version::<SyncGroupRequest>();
    let follower = world.pair.begin(2, syncing, &second.syncs(&[]));
    let leader = world.pair.begin(1, syncing, &first.syncs(&[&first, &second]));
    world.pair.finish(leader);
    world.pair.finish(follower);
    let describes = DescribeGroupsRequest { groups: vec![first.group.clone()], include_authorized_operations: false };
    world.pair.ask(&describes);
    world.pair.ask_in(3, &first.leaves());
    hears_of_rebalance(world, &second);
    world.pair.ask_in(3, &second.leaves());
    world.pair.ask(&describes);
}

/// Sends heartbeats until both servers say that the group is being joined.
fn hears_of_rebalance(world: &mut World<'_>, member: &Member) -> bool {
    (0..HEARTBEATS_MAX).any(|_| {
        let response = world.pair.ask_until_equal(member.client, 3, &member.heartbeat());
        response.error_code == KafkaError::RebalanceInProgress.code() || world.pair.is_apart
    })
}

/// Requests of somebody who is no member, or whose group does not exist.
pub(super) fn guess(world: &mut World<'_>) {
    let group = world.one_of(&["alone", "offsets-1", "missing", ""]);
    let group = if group.is_empty() { String::new() } else { format!("{}{group}", world.prefix) };
    let id = world.one_of(&["", "nobody"]).to_owned();
    let member = Member { group, id, generation: world.one_of(&[-1, 0, 1]), ..member(world, "", 0) };
    match world.below(4) {
        0 => drop(world.pair.ask(&member.heartbeat())),
        1 => drop(world.pair.ask(&member.syncs(&[]))),
        2 => drop(world.pair.ask(&member.leaves())),
        _ => {
            let wrong = JoinGroupRequest { session_timeout_ms: world.one_of(&[1, i32::MAX]), ..member.joins("t") };
            world.pair.ask(&wrong);
        }
    }
}

pub(super) fn look(world: &mut World<'_>) {
    let name = world.one_of(&["alone", "offsets-1", "missing", "consumers"]);
    let group = if world.chance(10) { String::new() } else { format!("{}{name}", world.prefix) };
    match world.below(4) {
        0 => {
            let (groups, include) = (vec![group], world.chance(30));
            world.pair.ask(&DescribeGroupsRequest { groups, include_authorized_operations: include });
        }
        1 => {
            let (group_ids, include) = (vec![group], world.chance(30));
            world.pair.ask(&ConsumerGroupDescribeRequest { group_ids, include_authorized_operations: include });
        }
        2 => {
            let states = world.one_of(&[vec![], vec!["Empty"], vec!["Stable", "empty"], vec!["nonsense"]]);
            let types = world.one_of(&[vec![], vec![], vec!["classic"], vec!["Consumer"], vec!["nonsense"]]);
            let texts = |texts: Vec<&str>| texts.into_iter().map(str::to_owned).collect();
            world.pair.ask(&ListGroupsRequest { states_filter: texts(states), types_filter: texts(types) });
        }
        _ => {
            let key_type = world.one_of(&[0, 0, 0, 3]);
            let request = FindCoordinatorRequest { key: group.clone(), key_type, coordinator_keys: vec![group] };
            world.pair.ask(&request);
        }
    }
}

pub(super) fn delete(world: &mut World<'_>) {
    let name = world.one_of(&["alone", "offsets-1", "offsets-2", "missing", "consumers"]);
    let group = if world.chance(10) { String::new() } else { format!("{}{name}", world.prefix) };
    world.pair.ask(&DeleteGroupsRequest { groups_names: vec![group] });
}
