//! Online migration between the group protocols: a group is upgraded when the first member of the consumer protocol
//! joins, and downgraded when the last one leaves.

use crate::change::Change;
use crate::classic::{CONSUMER, ClassicGroup, Member};
use crate::consumer::{self, ConsumerGroup, CurrentAssignment, MemberState};
use crate::group::Group;
use crate::requests::Response;
use crate::step::Step;
use crate::topics::{Partition, Topics};
use bytes::Bytes;
use kafka::error::KafkaError;
use kafka::messages::*;
use kafka::records::{read_assignment, read_subscription};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// Makes a classic group one of the consumer protocol. Its members keep what they have, and learn of the change when they join again.
pub(crate) fn upgrade(group: &mut Group, step: &mut Step<'_>) -> Result<(), &'static str> {
    let Some(classic) = &mut group.classic else { return Ok(()) };
    if !classic.has_consumers() {
        return Err("the group does not consist of consumers");
    }
    let members = converted(classic, step.topics).ok_or("a member's subscription or assignment cannot be converted")?;
    let generation = classic.generation.max(1);
    for (id, member) in &mut classic.members {
        let error_code = KafkaError::RebalanceInProgress.code();
        if let Some(request) = member.joining.take() {
            let response = JoinGroupResponse { error_code, member_id: id.clone(), ..JoinGroupResponse::default() };
            step.reply_now(request, Response::Join(response));
        }
        if let Some(request) = member.syncing.take() {
            step.reply_now(request, Response::Sync(SyncGroupResponse { error_code, ..SyncGroupResponse::default() }));
        }
    }
    let orders: Vec<_> = classic.members.iter().map(|(id, member)| (id.clone(), member.order)).collect();
    group.write(step, Change::ClassicGroup(None));
    let epoch = ConsumerGroupMetadataValue { epoch: generation, ..ConsumerGroupMetadataValue::default() };
    let target_epoch = ConsumerGroupTargetAssignmentMetadataValue {
        assignment_epoch: generation,
        assignment_timestamp: step.now.latest,
    };
    group.write(step, Change::Epoch(Some(epoch)));
    group.write(step, Change::TargetEpoch(Some(target_epoch)));
    members.into_iter().flatten().for_each(|change| group.write(step, change));
    if let Some(consumer) = &mut group.consumer {
        // The records lack these, and the members keep their generation, so a delayed commit would be taken.
        for (id, order) in orders {
            consumer.members.entry(id).and_modify(|member| member.order = order);
        }
        consumer.begin(step.settings, step.now);
        step.wake_at(step.now.mono);
    }
    Ok(())
}

/// The members as the consumer protocol has them.
fn converted(group: &ClassicGroup, topics: &dyn Topics) -> Option<Vec<[Change; 3]>> {
    let generation = group.generation.max(1);
    let subscriptions = group.members.values().map(|member| subscription(group, member)).collect::<Option<Vec<_>>>()?;
    let assigned = group.members.values().map(|member| partitions(&member.assignment, topics));
    let held = held(assigned.collect::<Option<Vec<_>>>()?, &subscriptions, topics);
    let with_epoch = |partitions: &BTreeSet<Partition>| partitions.iter().map(|at| (*at, generation)).collect();
    let mut members = Vec::new();
    for (((id, member), (name, subscription)), (assigned, revoking)) in
        group.members.iter().zip(subscriptions).zip(held)
    {
        let current = CurrentAssignment {
            epoch: generation,
            previous_epoch: generation,
            state: if revoking.is_empty() { MemberState::Stable } else { MemberState::UnrevokedPartitions },
            assigned: with_epoch(&assigned),
            revoking: with_epoch(&revoking),
        };
        members.push([
            Change::Member(id.clone(), Some(metadata(member, &name, subscription))),
            consumer::target_change(id, &assigned),
            Change::CurrentAssignment(id.clone(), Some(current.written())),
        ]);
    }
    Some(members)
}

/// The protocol that a member was told to use, with its subscription.
fn subscription(group: &ClassicGroup, member: &Member) -> Option<(String, ConsumerProtocolSubscription)> {
    let (name, metadata) = match &group.protocol {
        Some(protocol) => (protocol.clone(), member.metadata(protocol)),
        None => member.protocols.first()?.clone(),
    };
    Some((name, read_subscription(&metadata).ok()?))
}

/// For each member, the partitions from the last assignment, and the partitions that it may still be consuming because
/// it has not received that assignment yet.
fn held(
    assigned: Vec<Vec<Partition>>,
    subscriptions: &[(String, ConsumerProtocolSubscription)],
    topics: &dyn Topics,
) -> Vec<(BTreeSet<Partition>, BTreeSet<Partition>)> {
    let mut taken = BTreeSet::new();
    let mut take = |partitions: Vec<Partition>| {
        partitions.into_iter().filter(|partition| taken.insert(*partition)).collect::<BTreeSet<_>>()
    };
    let mut held = assigned.into_iter().map(|part| (take(part), BTreeSet::new())).collect::<Vec<_>>();
    // If two members claim a partition, the one with the later generation wins.
    let mut order = (0..held.len()).collect::<Vec<_>>();
    order.sort_by_key(|at| Reverse(subscriptions[*at].1.generation_id));
    for at in order {
        held[at].1 = take(consumer::owned(&subscriptions[at].1, topics).into_iter().collect());
    }
    held
}

fn metadata(
    member: &Member,
    protocol: &str,
    subscription: ConsumerProtocolSubscription,
) -> ConsumerGroupMemberMetadataValue {
    let protocols = member.protocols.iter();
    let mut protocols = protocols
        .map(|(name, metadata)| ClassicProtocol { name: name.clone(), metadata: metadata.clone() })
        .collect::<Vec<_>>();
    // The first one is what the member was told to use.
    protocols.sort_by_key(|offered| offered.name != protocol);
    let mut names = subscription.topics;
    names.sort();
    names.dedup();
    ConsumerGroupMemberMetadataValue {
        instance_id: member.instance.clone(),
        rack_id: subscription.rack_id,
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        subscribed_topic_names: names,
        subscribed_topic_regex: Some(String::new()),
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        server_assignor: None,
        classic_member_metadata: Some(ClassicMemberMetadata {
            session_timeout_ms: member.session_timeout_ms,
            supported_protocols: protocols,
        }),
    }
}

/// Decodes the partitions of a classic assignment. Returns `None` if it is unreadable, or has assignor user data, which
/// the conversion would lose.
fn partitions(assignment: &Bytes, topics: &dyn Topics) -> Option<Vec<Partition>> {
    if assignment.is_empty() {
        return Some(Vec::new());
    }
    let assignment = read_assignment(assignment).ok()?;
    if assignment.user_data.is_some_and(|data| !data.is_empty()) {
        return None;
    }
    let parts = assignment.assigned_partitions.into_iter();
    let known = parts.filter_map(|part| Some((topics.by_name(&part.topic)?.id, part.partitions)));
    Some(
        known.flat_map(|(topic, partitions)| partitions.into_iter().map(move |partition| (topic, partition))).collect(),
    )
}

/// Converts a group whose members all use the classic protocol back into a classic group. The members have to rejoin,
/// since from now on one of them computes the assignment.
pub(crate) fn downgrade(group: &mut Group, step: &mut Step<'_>) {
    let Some(consumer) = &group.consumer else { return };
    let mut classic = ClassicGroup::restored(restored(consumer, step));
    for (id, member) in &mut classic.members {
        member.order = consumer.members.get(id).map(|former| former.order).unwrap_or_default();
    }
    let tombstones = consumer.tombstones();
    tombstones.into_iter().for_each(|change| group.write(step, change));
    // A coordinator that took the group for stable would leave the partitions of the members that have gone without a reader.
    classic.save_rebalance(step);
    classic.begin(step.now);
    step.wake_at(step.now.mono);
    classic.protocol = None;
    classic.prepare(step);
    group.classic = Some(classic);
}

/// The group's record under the classic protocol.
fn restored(group: &ConsumerGroup, step: &Step<'_>) -> GroupMetadataValue {
    let names = |member: &consumer::Member| {
        member.classic_protocols().map(|protocol| protocol.name.clone()).collect::<Vec<_>>()
    };
    let common = |name: &String| group.members.values().all(|member| names(member).contains(name));
    let protocol = group.members.values().next().and_then(|member| names(member).into_iter().find(common));
    let member = |(id, member): (&String, &consumer::Member)| {
        let offered = member.classic_protocols().find(|offered| Some(&offered.name) == protocol.as_ref());
        let subscription = offered.map(|offered| offered.metadata.clone()).unwrap_or_default();
        let classic = member.metadata.classic_member_metadata.as_ref();
        MemberMetadata {
            member_id: id.clone(),
            group_instance_id: member.metadata.instance_id.clone(),
            client_id: member.metadata.client_id.clone(),
            client_host: member.metadata.client_host.clone(),
            rebalance_timeout: member.metadata.rebalance_timeout_ms,
            session_timeout: classic.map_or(0, |classic| classic.session_timeout_ms),
            assignment: consumer::assignment(member.current.assigned.keys(), &subscription, step.topics),
            subscription,
        }
    };
    GroupMetadataValue {
        protocol_type: CONSUMER.to_owned(),
        generation: group.epoch,
        leader: group.members.keys().next().cloned(),
        current_state_timestamp: step.now.latest,
        members: group.members.iter().map(member).collect(),
        protocol,
    }
}
