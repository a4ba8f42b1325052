//! Changes of a topic's replication factor. A command begins them, and the active controller carries them out.
//!
//! The command changes partition 0, and background work then gives the other partitions as many replicas as partition 0
//! has. So the image alone shows what is left to do. Partitions with a factor of their own are not affected
//! (`partition_factors`). Topics that follow their survival goal grow in the same way, without a command.

use super::moves::{begin, is_gone, under_way};
use super::partition_factors;
use super::placement::{choose_for_topic, coverage};
use super::reassign::{check_target, move_by_hand};
use super::space::Space;
use crate::decide::admin::to_u32;
use crate::decide::backup::deferred;
use crate::decide::changes::{Work, push_changes};
use crate::decide::limits::{DRAIN_MOVES_MAX, MOVES_MAX, REPLICATION_CHECK_MS, REPLICATION_LISTED_MAX};
use crate::decide::links::guards;
use crate::decide::lookup::{self, live};
use crate::decide::resources::topics::{self, is_open, takes_replicas};
use crate::decide::resources::{configs, upgrade};
use crate::decide::sessions::Sessions;
use crate::decide::survival::goals::{self, Growth};
use crate::decide::text::{broker_list, counted};
use crate::decide::{Decide, Deciding, decide_or_validate, position};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, Millis, TopicId, TopicPartition};
use protocol::limits::INTERNAL_REPLICAS_MAX;
use protocol::locality::Locality;
use protocol::metadata::brokers::Broker;
use protocol::metadata::configs::deferred::REPLICAS;
use protocol::metadata::draft::Draft;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{ConfigResource, Fact, PartitionChange, TopicReplicationChanged};
use protocol::metadata::topics::{Partition, Topic};
use protocol::rpc::convert;
use protocol::rpc::pb::admin::v1 as wire;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// How many replicas the partition has once its present move is done.
pub(crate) fn count(partition: &Partition) -> usize {
    partition.replicas.len().saturating_sub(partition.removing.len())
}

/// How many replicas every partition of the topic should have. Never fewer than the topic's factor: a partition that has fewer is missing
/// some, because the topic was restored after brokers had been removed.
pub(crate) fn goal(image: &MetadataImage, topic: &Topic) -> usize {
    goal_with(image, &Growth::of(image), topic)
}

/// [`goal`], for callers that ask about many topics.
fn goal_with(image: &MetadataImage, growth: &Growth, topic: &Topic) -> usize {
    let first = topic.partition(0).filter(|first| first.own_factor.is_none());
    let least = least(image, topic).max(growth.factor(image, topic));
    first.map_or(0, count).max(usize::from(topic.replication_factor)).max(least)
}

/// How many replicas this partition should have, given the topic's [`goal`].
fn goal_of(image: &MetadataImage, topic: &Topic, partition: &Partition, goal: usize) -> usize {
    match partition.own_factor {
        None => goal,
        Some(_) if partition.is_moving() => count(partition),
        Some(own) => usize::from(own).max(least(image, topic)),
    }
}

/// The fewest replicas that the topic may have. For an internal topic this grows with the number of brokers, because
/// the topic is created when an application first needs it, possibly before all brokers of a new cluster have
/// registered.
pub(crate) fn least(image: &MetadataImage, topic: &Topic) -> usize {
    if !topic.is_internal() {
        return 1;
    }
    image.brokers.iter().filter(|b| is_open(image, b)).take(INTERNAL_REPLICAS_MAX as usize).count()
}

/// How many replicas this partition should have, or None if it already has that many.
pub(crate) fn missing_goal(image: &MetadataImage, topic: &Topic, partition: &Partition) -> Option<usize> {
    Some(goal_of(image, topic, partition, goal(image, topic))).filter(|goal| *goal != count(partition))
}

impl Decide for wire::AlterReplicationRequest {
    fn decide(&self, on: &mut Deciding<'_>) -> Result<wire::AlterReplicationResponse, ApiError> {
        let altered = decide_or_validate(on.draft, self.validate_only, |draft| alter(draft, on.sessions, self))?;
        Ok(wire::AlterReplicationResponse { batch_no: position(on.draft).0, ..altered })
    }
}

/// Starts changing every partition to the requested number of replicas. The response lists the replicas that will be
/// added and removed. The caller fills in its batch number.
pub(crate) fn alter(
    draft: &mut Draft<MetadataImage>,
    sessions: &mut Sessions,
    command: &wire::AlterReplicationRequest,
) -> Result<wire::AlterReplicationResponse, ApiError> {
    upgrade::require(draft.state(), Feature::ReplicationFactorChange, "a change of the replication factor")?;
    let named = lookup::topic(draft.state(), &command.topic)?;
    guards::check_placement(draft.state(), named)?;
    let id = named.id;
    goals::set_following(draft, id, false);
    deferred::forget(draft, ConfigResource::Topic(id), REPLICAS);
    let image = draft.state();
    let topic = lookup::topic(image, &command.topic)?;
    let before = topic.replication_factor;
    let wanted = topics::replication(image, command.replicas)?;
    let changed = Fact::TopicReplicationChanged(TopicReplicationChanged { topic: id, replication_factor: wanted });
    let mut planned = draft.clone();
    planned.push(changed.clone());
    check_rule(planned.state(), id, wanted)?;
    let mut space = Space::of(image, sessions);
    if partition_factors::has_any(topic) {
        let chosen = assigned(image, id, command)?;
        sessions.progress.check_replication(id);
        return partition_factors::alter_each(draft, &mut space, id, command, chosen);
    }
    let chosen = assigned(planned.state(), id, command)?;
    let (total, moves) = if chosen.is_empty() {
        plan(&mut planned, &mut space.clone(), id, usize::from(wanted))
    } else {
        let first = chosen.iter().take(REPLICATION_LISTED_MAX);
        (chosen.len(), first.map(|(at, change)| listed(topic, at.partition, Some(change))).collect())
    };
    // The factor caps `min.insync.replicas`. So it is lowered before the first replica leaves, and raised only after
    // the last new one is in sync. That way `acks=all` is accepted throughout.
    if wanted < before {
        draft.push(changed);
    }
    push_changes(draft, chosen);
    let first = TopicPartition { topic: id, partition: 0 };
    if let Some((topic, old)) = live(draft.state(), first).filter(|(_, old)| count(old) != usize::from(wanted)) {
        let Some(change) = next(draft.state(), &mut space, topic, first.partition, old, usize::from(wanted)) else {
            return Err(ApiError::new(ErrorCode::RefusedBySafetyRule, waits_for_moves(&command.topic, 0, old)));
        };
        push_changes(draft, vec![(first, change)]);
    }
    sessions.progress.check_replication(id);
    Ok(wire::AlterReplicationResponse { batch_no: 0, before: before.into(), total: to_u32(total), moves })
}

/// The moves to the replicas that the command names for each partition. Empty if it names none, or if the replicas are there already.
fn assigned(
    image: &MetadataImage,
    id: TopicId,
    command: &wire::AlterReplicationRequest,
) -> Result<Vec<(TopicPartition, PartitionChange)>, ApiError> {
    let (given, wanted) = (&command.assignments, command.replicas as usize);
    let Some(topic) = image.topics.get(id).filter(|_| !given.is_empty()) else { return Ok(Vec::new()) };
    let bad = |value: String, limit| Err(ApiError::bad(ErrorCode::InvalidReplication, "assignments", value, limit));
    let has = topic.partitions.len();
    if given.len() != has || has > MOVES_MAX {
        let limit = format!("each of the {has} partitions, and {MOVES_MAX} at most");
        return bad(counted(given.len(), "partition"), limit);
    }
    let mut changes = Vec::with_capacity(has);
    for ((partition, old), assignment) in (0_u32..).zip(topic.partitions.iter()).zip(given) {
        let to: Vec<_> = assignment.replicas.iter().copied().map(BrokerId).collect();
        if to.len() != wanted {
            return bad(broker_list(&to), format!("{} for each partition", counted(wanted, "broker")));
        }
        check_target(image, topic, old, &to, wanted < old.before_move().len())?;
        let at = TopicPartition { topic: id, partition };
        let change = move_by_hand(image, partition, old, &to, true).filter(|change| change.replicas.is_some());
        changes.extend(change.map(|change| (at, change)));
    }
    Ok(changes)
}

/// The error message for a change of the factor that has to wait for a move. It offers cancelling only for moves that
/// add replicas, because a move that only removes replicas cannot be cancelled.
pub(crate) fn waits_for_moves(topic: &str, number: u32, state: &Partition) -> String {
    let wait = format!("replicas of {topic}/{number} are moving: wait until that is done (`seawall partition status`)");
    match state.adding.is_empty() {
        true => wait,
        false => format!("{wait}, or cancel it (`seawall partition cancel {topic}/{number}`)"),
    }
}

/// Refuses a factor that is too small for the topic's durability rule.
fn check_rule(image: &MetadataImage, id: TopicId, wanted: u16) -> Result<(), ApiError> {
    let Some(topic) = image.topics.get(id) else { return Ok(()) };
    let dcs = image.rule_of(topic).min_dcs;
    if usize::from(wanted) < dcs {
        let limit = format!("at least {dcs}: min.insync.dcs asks for replicas in as many data centres");
        return Err(ApiError::bad(ErrorCode::InvalidReplication, "replicas", wanted, limit));
    }
    let least = least(image, topic);
    if usize::from(wanted) < least {
        let limit = format!("at least {least}: consumer groups stop while {} is unavailable", topic.name);
        return Err(ApiError::bad(ErrorCode::InvalidReplication, "replicas", wanted, limit));
    }
    configs::check_rule(image, topic)
}

/// Returns how many partitions will change, and the planned moves of the first `REPLICATION_LISTED_MAX` of them.
fn plan(
    draft: &mut Draft<MetadataImage>,
    space: &mut Space,
    id: TopicId,
    wanted: usize,
) -> (usize, Vec<wire::MoveResult>) {
    let Some(topic) = draft.state().topics.get(id).cloned() else { return (0, Vec::new()) };
    let changing = |(_, old): &(u32, &Partition)| count(old) != wanted;
    let total = (0_u32..).zip(topic.partitions.iter()).filter(changing).count();
    let mut moves = Vec::new();
    for (partition, old) in (0_u32..).zip(topic.partitions.iter()).filter(changing).take(REPLICATION_LISTED_MAX) {
        let change = next(draft.state(), space, &topic, partition, old, wanted);
        moves.push(listed(&topic, partition, change.as_ref()));
        if let Some(change) = change {
            push_changes(draft, vec![(TopicPartition { topic: id, partition }, change)]);
        }
    }
    (total, moves)
}

/// The planned move of one partition, for the response. `change` is None if its current move has to end first.
pub(crate) fn listed(topic: &Topic, partition: u32, change: Option<&PartitionChange>) -> wire::MoveResult {
    let list = |of: fn(&PartitionChange) -> Option<&Vec<BrokerId>>| change.and_then(of).cloned().unwrap_or_default();
    let present = || topic.partition(partition).map(|old| old.replicas.clone()).unwrap_or_default();
    let replicas = if change.is_some() { list(|change| change.replicas.as_ref()) } else { present() };
    wire::MoveResult {
        topic: topic.name.clone(),
        partition,
        error: None,
        replicas: convert::brokers_wire(&replicas),
        adding: convert::brokers_wire(&list(|change| change.adding.as_ref())),
        removing: convert::brokers_wire(&list(|change| change.removing.as_ref())),
        text: if change.is_some() { "" } else { "after the move that is under way" }.to_owned(),
    }
}

/// Continues every change of a replication factor that is in progress, up to the limit on concurrent moves.
pub(crate) fn continue_changes(work: &mut Work<'_>) {
    let (progress, now) = (&mut work.sessions.progress.replication, work.now.mono);
    if now < progress.check_at || !work.draft.state().cluster.allows(Feature::ReplicationFactorChange) {
        return;
    }
    progress.check_at = now + REPLICATION_CHECK_MS;
    let (image, growth) = (work.draft.state(), Growth::of(work.draft.state()));
    let mut topics = progress.topics.take().unwrap_or_else(|| unfinished(image, &growth));
    // The cluster's own topics are few. Those of applications are searched only when they can grow further than before.
    let (own, reachable) = (lookup::own_topics(image), growth.within_reach());
    let is_due = reachable > progress.searched_factor;
    progress.searched_factor = reachable;
    let below = || image.topics.iter().filter(move |topic| usize::from(topic.replication_factor) < reachable);
    let candidates = own.chain(is_due.then(below).into_iter().flatten());
    let grows = |topic: &&Topic| {
        let mut own_factors = topic.partitions.iter().filter_map(|partition| partition.own_factor);
        usize::from(topic.replication_factor) < goal_with(image, &growth, topic)
            || (topic.is_internal() && own_factors.any(|own| usize::from(own) < least(image, topic)))
    };
    topics.extend(candidates.filter(grows).map(|topic| topic.id));
    if !topics.is_empty() {
        let mut moves_left = DRAIN_MOVES_MAX.saturating_sub(under_way(image));
        let mut space = Space::of(image, work.sessions);
        topics.retain(|id| !change_topic(work, &mut space, &growth, *id, &mut moves_left));
    }
    work.sessions.progress.replication.topics = Some(topics);
}

fn unfinished(image: &MetadataImage, growth: &Growth) -> BTreeSet<TopicId> {
    let changes = |topic: &&Topic| {
        let goal = goal_with(image, growth, topic);
        topic.is_live()
            && (goal != usize::from(topic.replication_factor)
                || topic.partitions.iter().any(|p| count(p) != goal || p.own_factor.is_some()))
    };
    image.topics.iter().filter(changes).map(|topic| topic.id).collect()
}

/// Begins as many moves of one topic as possible. Returns true if every partition has its replicas, and the topic has the new factor.
fn change_topic(work: &mut Work<'_>, space: &mut Space, growth: &Growth, id: TopicId, moves_left: &mut usize) -> bool {
    let Some(topic) = work.draft.state().topics.get(id).filter(|t| t.is_live()).cloned() else { return true };
    let (goal, mut done) = (goal_with(work.draft.state(), growth, &topic), true);
    let brokers = work.draft.state().brokers.iter().count();
    for (partition, old) in (0_u32..).zip(topic.partitions.iter()) {
        if old.own_factor.is_some() && old.is_moving() {
            done = false;
            continue;
        }
        let goal = goal_of(work.draft.state(), &topic, old, goal);
        let fits = count(old) == goal;
        if fits && !old.is_moving() {
            continue;
        }
        done = false;
        if brokers < goal && count(old) < goal {
            continue;
        }
        if *moves_left == 0 || work.budget.is_spent() || guards::must_stay(work.draft.state(), id) {
            break;
        }
        if fits && !waits_for_gone_broker(work.draft.state(), work.sessions, work.now.mono, old) {
            continue;
        }
        if let Some(change) = next(work.draft.state(), space, &topic, partition, old, goal) {
            work.change(TopicPartition { topic: id, partition }, change);
            *moves_left -= 1;
        }
    }
    if !done || usize::from(topic.replication_factor) == goal {
        return done && partition_factors::settle(work, &topic);
    }
    let replication_factor = u16::try_from(goal).expect("limited by REPLICATION_MAX");
    let risen = Fact::TopicReplicationChanged(TopicReplicationChanged { topic: id, replication_factor });
    let mut after = work.draft.clone();
    after.push(risen.clone());
    let holds =
        |p: &Partition| after.state().topics.get(id).is_some_and(|topic| after.state().satisfies(topic, p, &p.isr));
    let refuses = |p: &Partition| p.leader.is_some() && !holds(p);
    if topic.partitions.iter().any(refuses) {
        return false;
    }
    work.push(risen);
    !partition_factors::has_any(&topic)
}

/// Whether a new replica is waiting for a broker that has been down for too long, and another broker could take it.
fn waits_for_gone_broker(image: &MetadataImage, sessions: &Sessions, now: Millis, old: &Partition) -> bool {
    old.adding.iter().any(|b| is_gone(image, sessions, now, *b))
        && image.brokers.iter().any(|b| takes_replicas(image, b) && !old.replicas.contains(&b.id))
}

/// The move that gives a partition this many replicas. Returns None if another move has to complete first, or if there
/// is no suitable broker.
pub(crate) fn next(
    image: &MetadataImage,
    space: &mut Space,
    topic: &Topic,
    number: u32,
    old: &Partition,
    wanted: usize,
) -> Option<PartitionChange> {
    if !old.removing.is_empty() {
        return None;
    }
    let mut to = old.before_move();
    // Keep copies that are under way, as long as their brokers are active.
    to.extend(old.adding.iter().copied().filter(|b| image.brokers.is_active(*b)));
    while to.len() > wanted {
        let leaves = next_to_leave(image, topic, number, old, &to)?;
        to.retain(|b| *b != leaves);
    }
    while to.len() < wanted {
        let at = TopicPartition { topic: topic.id, partition: number };
        let new = next_to_join(image, space, topic, at, &to)?;
        space.reserve(image, at, new);
        to.push(new);
    }
    begin(number, old, &to)
}

/// Chooses the broker for one more replica, an active one if possible. A topic that grows for the sake of its goal rather waits for a
/// broker that is away than miss the goal.
fn next_to_join(
    image: &MetadataImage,
    space: &Space,
    topic: &Topic,
    at: TopicPartition,
    others: &[BrokerId],
) -> Option<BrokerId> {
    let open: Vec<&Broker> = image.brokers.iter().filter(|b| is_open(image, b)).collect();
    let active: Vec<&Broker> = open.iter().copied().filter(|b| b.is_active()).collect();
    let any = choose_for_topic(image, space, at, others, &open)?;
    let goal = goals::ceiling(image, topic.id).filter(|_| topic.follows_goal);
    let met = |new: BrokerId| goals::met_by(image, goal, &[others, &[new]].concat());
    choose_for_topic(image, space, at, others, &active).filter(|new| met(*new) >= met(any)).or(Some(any))
}

/// Chooses the replica to remove. With a survival goal, the others must stay as widely spread as they can. It then avoids the leader and
/// replicas that hold every committed record, and prefers the location with the most other replicas, and the broker with the most replicas
/// overall. The remaining replicas must cover the data centres that the durability rule asks for.
fn next_to_leave(
    image: &MetadataImage,
    topic: &Topic,
    number: u32,
    old: &Partition,
    members: &[BrokerId],
) -> Option<BrokerId> {
    let rule = image.configured_rule(topic).for_factor(1);
    let goal = goals::ceiling(image, topic.id);
    let without = |b: BrokerId| -> Vec<BrokerId> { members.iter().copied().filter(|other| *other != b).collect() };
    let cost = |b: &BrokerId| {
        let others = without(*b);
        let locality = image.brokers.get(*b).map(|b| &b.locality);
        let near = |same: fn(&Locality, &Locality) -> bool| {
            image.localities(&others).into_iter().filter(|o| locality.is_some_and(|own| same(o, own))).count()
        };
        let same_dc = near(|a, b| a.data_centre() == b.data_centre());
        let holds_all = old.isr.contains(b) || old.elr.contains(b);
        let spread = (Reverse(same_dc), Reverse(near(|a, b| a == b)), Reverse(image.topics.replica_count_on(*b)));
        // Break ties towards the end of the preference order, and differently for each partition.
        let last = members.iter().position(|m| m == b).map(|at| Reverse((at + number as usize) % members.len()));
        let kept = goal.map(|_| Reverse((goals::met_by(image, goal, &others), coverage(image, &others))));
        (kept, old.leader == Some(*b), holds_all, spread, last)
    };
    members.iter().copied().filter(|b| rule.holds(image, &without(*b))).min_by_key(cost)
}

#[cfg(test)]
mod tests;
