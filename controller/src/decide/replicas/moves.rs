//! Moves of replicas: new replicas copy the data first, then the old ones leave (KIP-455).
//!
//! A move is stored in the partition's own lists (`protocol::metadata::reassignment`), so any controller can continue
//! it.

use super::partition_factors;
use crate::decide::changes::{Work, push_changes, scan};
use crate::decide::leaders::electorate::Electorate;
use crate::decide::leaders::leader_preference::preferred_leader;
use crate::decide::limits::{DRAIN_MOVES_MAX, MOVE_REDIRECT_MS, MOVES_LISTED_MAX};
use crate::decide::lookup::live;
use crate::decide::membership::standing::{Fitness, Standing};
use crate::decide::sessions::Sessions;
use crate::decide::text::broker_list;
use protocol::ids::{BrokerId, Millis, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{LeaderChange, PartitionChange};
use protocol::metadata::topics::{Partition, Topic, changed};
use protocol::rpc::convert;
use protocol::rpc::pb::admin::v1 as wire;
use protocol::rpc::topics::partition_state;

/// Starts a move to these brokers, or redirects the move in progress. The ISR stays the same: new replicas join it like
/// any follower. Returns None if the partition is already on these brokers, or already moving to them.
pub(crate) fn begin(number: u32, old: &Partition, to: &[BrokerId]) -> Option<PartitionChange> {
    let before = old.before_move();
    let adding: Vec<BrokerId> = to.iter().copied().filter(|b| !before.contains(b)).collect();
    let mut removing = paired(&before, to, &adding);
    // A redirected move drops the replicas that it was adding, except those in ISR or ELR: the durability rule may
    // depend on them.
    let is_needed = |b: &BrokerId| old.isr.contains(b) || old.elr.contains(b);
    let extra = |b: &&BrokerId| !before.contains(b) && !to.contains(b) && is_needed(b);
    removing.extend(old.replicas.iter().filter(extra));
    let mut replicas = to.to_vec();
    replicas.extend(&removing);
    // Dropping a replica starts a new leader epoch. If the replica is added again with an empty log, the positions that
    // it reported before must not count.
    let leaves = old.replicas.iter().any(|b| !replicas.contains(b));
    // An observer that becomes a replica keeps its log, and its place in the ISR if it was promoted.
    let without_targets = |list: &[BrokerId]| {
        list.iter().any(|b| to.contains(b)).then(|| list.iter().copied().filter(|b| !to.contains(b)).collect())
    };
    let same = replicas == old.replicas && adding == old.adding && removing == old.removing;
    (!same).then_some(PartitionChange {
        partition: number,
        replicas: Some(replicas),
        adding: Some(adding),
        removing: Some(removing),
        bump_leader_epoch: leaves,
        observers: without_targets(&old.observers),
        promoted: without_targets(&old.promoted),
        ..PartitionChange::default()
    })
}

/// The replicas that leave, in the order of the new ones that replace them.
fn paired(before: &[BrokerId], to: &[BrokerId], adding: &[BrokerId]) -> Vec<BrokerId> {
    let leaves = |b: &BrokerId| !to.contains(b);
    let predecessor = |new: &BrokerId| {
        let index = to.iter().position(|b| b == new);
        index.and_then(|index| before.get(index)).copied().filter(leaves)
    };
    let predecessors: Vec<_> = adding.iter().map(predecessor).collect();
    let mut others = before.iter().copied().filter(|b| leaves(b) && !predecessors.contains(&Some(*b)));
    let mut pairs: Vec<_> = predecessors.iter().filter_map(|b| b.or_else(|| others.next())).collect();
    pairs.extend(others);
    pairs
}

/// Ends moves whose new replicas are in sync. Returns false if the budget is spent.
pub(in crate::decide) fn finish(work: &mut Work<'_>) -> bool {
    let image = work.draft.state();
    let (sessions, now) = (&*work.sessions, work.now.mono);
    let moving = |after| image.topics.moving_after(after);
    let (changes, position) = scan(&mut work.budget, sessions.progress.moving, moving, |at| {
        let (topic, old) = live(image, at)?;
        let electorate = Electorate::new(image, topic).knowing(sessions.standing());
        let change = electorate.finish_move(at.partition, old)?;
        let new = changed(old, &change);
        let can_take_over = |b: &BrokerId| {
            let is_steady = image.brokers.get(*b).is_some_and(|broker| sessions.is_steady(broker, now));
            is_steady && old.leader != Some(*b) && new.isr.contains(b) && electorate.fitness(*b) == Fitness::Well
        };
        // The end of a move interrupts producers anyway. Returning the leadership a few seconds later would do so again.
        Some(match preferred_leader(image, topic, &new).filter(can_take_over) {
            Some(first) => PartitionChange { leader: LeaderChange::Broker(first), bump_leader_epoch: false, ..change },
            None => change,
        })
    });
    let ended: Vec<_> = changes.iter().map(|(at, _)| *at).collect();
    push_changes(work.draft, changes);
    ended.into_iter().for_each(|at| partition_factors::move_ended(work, at));
    work.sessions.progress.moving = position.last.filter(|_| !position.done);
    position.done
}

/// How many moves are making progress. Counting stops at `DRAIN_MOVES_MAX`, where the controller starts no more.
pub(crate) fn under_way(image: &MetadataImage) -> usize {
    let progresses = |at: &TopicPartition| {
        let Some((_, p)) = live(image, *at) else { return false };
        let awaited = if copying(p).is_empty() { p.target() } else { p.adding.clone() };
        p.leader.is_some() && awaited.iter().all(|b| image.brokers.is_active(*b))
    };
    image.topics.moving().filter(progresses).take(DRAIN_MOVES_MAX).count()
}

/// Whether a broker has been down for so long that a replica which is being copied to it should go to another broker.
pub(crate) fn is_gone(image: &MetadataImage, sessions: &Sessions, now: Millis, broker: BrokerId) -> bool {
    let heard = sessions.last_heard(broker).is_some_and(|at| now.saturating_sub(at) < MOVE_REDIRECT_MS);
    !image.brokers.is_active(broker) && (!heard || sessions.outages.is_unreliable(broker, now))
}

/// The first [`MOVES_LISTED_MAX`] partitions with a move in progress.
pub(crate) fn moving(image: &MetadataImage) -> impl Iterator<Item = (&Topic, u32, &Partition)> {
    let first = image.topics.moving().take(MOVES_LISTED_MAX);
    first.filter_map(move |at| live(image, at).map(|(topic, state)| (topic, at.partition, state)))
}

/// The partitions that are moving, each with what its move is waiting for.
pub(crate) fn describe(image: &MetadataImage, standing: &Standing) -> Vec<wire::Moving> {
    let described = moving(image).map(|(topic, number, state)| wire::Moving {
        topic: topic.name.clone(),
        topic_id: convert::topic_id_bytes(topic.id),
        state: Some(partition_state(image, topic, number, state)),
        waits_for: waits_for(image, standing, topic, state),
    });
    described.collect()
}

/// Whether a move cannot copy: there is no leader to copy from, or a target broker that has not caught up is not active.
pub(crate) fn cannot_copy(image: &MetadataImage, state: &Partition) -> bool {
    let away = |b: &BrokerId| !state.isr.contains(b) && !image.brokers.is_active(*b);
    state.leader.is_none() || state.adding.iter().any(away)
}

/// Whether a move is stuck: it has no leader, or waits for a broker that is not active, hangs or is cut off.
pub(crate) fn is_stuck(image: &MetadataImage, standing: &Standing, topic: &Topic, state: &Partition) -> bool {
    state.leader.is_none() || !holding_up(&Electorate::new(image, topic).knowing(standing), state).is_empty()
}

/// The new replicas that are not in sync yet.
fn copying(state: &Partition) -> Vec<BrokerId> {
    state.adding.iter().copied().filter(|b| !state.isr.contains(b)).collect()
}

/// The brokers that the next step of a move needs and cannot rely on: for the copies, or then for the rule.
fn holding_up(electorate: &Electorate<'_>, state: &Partition) -> Vec<BrokerId> {
    let counts = |b: &BrokerId| electorate.counts_after_move(state, *b);
    let copying = copying(state);
    if !copying.is_empty() {
        return copying.into_iter().filter(|b| !counts(b)).collect();
    }
    let staying = state.target().into_iter().chain(state.promoted.iter().copied());
    let (counted, others): (Vec<_>, Vec<_>) = staying.partition(counts);
    if electorate.rule_after_move(state).holds(electorate.image, &counted) { Vec::new() } else { others }
}

/// One sentence about a move.
pub(crate) fn describe_move(image: &MetadataImage, standing: &Standing, topic: &Topic, state: &Partition) -> String {
    let part = |what: &str, brokers: &[BrokerId]| {
        if brokers.is_empty() { String::new() } else { format!("{what} {}, ", broker_list(brokers)) }
    };
    let (adding, removing) = (part("adding", &state.adding), part("removing", &state.removing));
    format!("its replicas are moving: {adding}{removing}waits for {}", waits_for(image, standing, topic, state))
}

/// What a move waits for. Released clients look for "a leader" and "not active" in this text.
pub(crate) fn waits_for(image: &MetadataImage, standing: &Standing, topic: &Topic, state: &Partition) -> String {
    if state.leader.is_none() {
        return "a leader: there is none to copy from".to_owned();
    }
    let (electorate, copying) = (Electorate::new(image, topic).knowing(standing), copying(state));
    let (blocked, away): (Vec<_>, Vec<_>) =
        holding_up(&electorate, state).into_iter().partition(|b| image.brokers.is_active(*b));
    if !copying.is_empty() && !away.is_empty() {
        return format!("broker {}, which is not active; start it, or cancel the move", broker_list(&away));
    }
    if !blocked.is_empty() {
        return format!("broker {}, which hangs or is cut off", broker_list(&blocked));
    }
    if !copying.is_empty() {
        return format!("the copy to broker {}", broker_list(&copying));
    }
    let staying = state.target().into_iter().chain(state.promoted.iter().copied());
    let stays: Vec<_> = staying.filter(|b| state.isr.contains(b) && electorate.counts_after_move(state, *b)).collect();
    if !electorate.rule_after_move(state).holds(image, &stays) {
        return format!("an ISR that satisfies the rule without those that leave: now {}", broker_list(&stays));
    }
    "the next check of the controller".to_owned()
}
