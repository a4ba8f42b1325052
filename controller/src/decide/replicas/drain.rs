//! Drains: moves all replicas off brokers whose config `placement` is `drain`, a limited number at a time.
//!
//! A replica stays where it is if its partition has no leader to copy from, or if no other broker would keep the
//! partition in as many data centres, or let it survive as much. [`describe`] reports such replicas with the reason.
//! Observers are moved by `observers`.

use super::moves::{begin, is_gone, under_way};
use super::observers;
use super::placement::{choose_for_topic, coverage};
use super::space::Space;
use crate::decide::admin::to_u32;
use crate::decide::changes::Work;
use crate::decide::limits::{
    DRAIN_BLOCKED_MS, DRAIN_CHECK_MS, DRAIN_COUNTED_MAX, DRAIN_MOVES_MAX, DRAIN_SCAN_MAX, MOVES_LISTED_MAX,
};
use crate::decide::links::guards;
use crate::decide::lookup::live;
use crate::decide::resources::topics::takes_replicas;
use crate::decide::sessions::Sessions;
use crate::decide::survival::goals;
use protocol::ids::{BrokerId, Millis, TopicPartition};
use protocol::metadata::brokers::Broker;
use protocol::metadata::configs::Placement;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::PartitionChange;
use protocol::metadata::survival::Goal;
use protocol::metadata::topics::{Partition, Topic};
use protocol::rpc::pb::admin::v1 as wire;
use std::collections::{BTreeMap, BTreeSet};

/// Why a replica or an observer stays if [`guards::must_stay`] says so.
const BEING_RESTORED: &str = "the topic is being restored with --skip-damaged; it moves once that has ended";

fn draining(image: &MetadataImage) -> Vec<BrokerId> {
    let drains = |b: &BrokerId| image.placement(*b) == Placement::Drain;
    image.brokers.iter().map(|b| b.id).filter(drains).collect()
}

/// Starts moves away from draining brokers, up to the limit on concurrent moves.
pub(in crate::decide) fn drain(work: &mut Work<'_>) {
    let now = work.now.mono;
    let brokers = draining(work.draft.state());
    if now < work.sessions.progress.drain.check_at || brokers.is_empty() {
        return;
    }
    work.sessions.progress.drain.check_at = now + DRAIN_CHECK_MS;
    let image = work.draft.state().clone();
    let mut targets = Targets::new(&image, Space::of(&image, work.sessions));
    let mut moves_left = DRAIN_MOVES_MAX.saturating_sub(under_way(&image));
    let (mut scans_left, from) = (DRAIN_SCAN_MAX, work.sessions.progress.drain.last);
    for broker in brokers.iter().filter(|b| from.is_none_or(|(at, _)| **b >= at)) {
        let after = from.filter(|(at, _)| at == broker).map(|(_, after)| after);
        // Fetch one more than the limit, to find out whether this pass is complete.
        let found: Vec<_> = image.topics.replicas_on_after(*broker, after).take(scans_left + 1).collect();
        for at in found {
            if moves_left == 0 || scans_left == 0 || work.budget.is_spent() {
                return;
            }
            scans_left -= 1;
            work.sessions.progress.drain.last = Some((*broker, at));
            work.budget.count_scan();
            if let Some(change) = next_move(work.draft.state(), &targets, work.sessions, now, at, *broker) {
                change.adding.iter().flatten().for_each(|new| targets.space.reserve(&image, at, *new));
                work.change(at, change);
                work.sessions.progress.drain.has_moved = true;
                moves_left -= 1;
            }
        }
    }
    // The pass is complete. If it could not move anything, wait longer before the next one.
    let progress = &mut work.sessions.progress.drain;
    if !std::mem::take(&mut progress.has_moved) {
        progress.check_at = now + DRAIN_BLOCKED_MS;
    }
    progress.last = None;
}

fn next_move(
    image: &MetadataImage,
    targets: &Targets<'_>,
    sessions: &Sessions,
    now: Millis,
    at: TopicPartition,
    broker: BrokerId,
) -> Option<PartitionChange> {
    let (topic, old) = live(image, at).filter(|(_, old)| !old.observers.contains(&broker))?;
    let before = match old.is_moving() {
        true => stuck_target(old, broker, |b| is_gone(image, sessions, now, b))?,
        false => old.target(),
    };
    let to = targets.without(image, topic, old, at, (&before, broker)).ok()?;
    begin(at.partition, old, &to)
}

/// The target of a move that cannot take the drained broker's replica away, with that broker in the place that needs another one. The
/// rest of the move goes on. None if the move can finish by itself, or changes the number of replicas.
fn stuck_target(old: &Partition, drained: BrokerId, is_gone: impl Fn(BrokerId) -> bool) -> Option<Vec<BrokerId>> {
    let target = Some(old.target()).filter(|target| target.len() == old.before_move().len())?;
    if let Some(pair) = old.removing.iter().position(|b| *b == drained) {
        let successor = old.adding.get(pair).copied().filter(|b| is_gone(*b))?;
        return Some(target.into_iter().map(|b| if b == successor { drained } else { b }).collect());
    }
    // With nothing left to copy, the move waits for the drained broker to be in sync again, which it may never be.
    let has_copied = old.adding.iter().all(|b| old.isr.contains(b));
    (has_copied && !old.isr.contains(&drained) && is_gone(drained)).then_some(target)
}

/// The brokers that accept new replicas, by data centre.
struct Targets<'i> {
    by_dc: BTreeMap<(&'i str, &'i str), Vec<&'i Broker>>,
    /// The data centres that have a broker which is not being drained.
    staying: BTreeSet<(&'i str, &'i str)>,
    space: Space,
}

impl<'i> Targets<'i> {
    fn new(image: &'i MetadataImage, space: Space) -> Self {
        let mut by_dc: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for broker in image.brokers.iter().filter(|b| takes_replicas(image, b) && image.loss_around(b.id).is_none()) {
            by_dc.entry(broker.locality.data_centre()).or_default().push(broker);
        }
        Self {
            by_dc,
            space,
            staying: goals::staying(image).into_iter().map(|locality| locality.data_centre()).collect(),
        }
    }

    /// Whether the whole data centre of this broker is being drained. Partitions may then end up in one data centre fewer, as long as they
    /// meet their goal: 2+2 replicas are in three data centres halfway to the one that replaces this.
    fn is_vacated(&self, image: &MetadataImage, broker: BrokerId) -> bool {
        image.cluster.allows(Feature::SurvivalGoals)
            && image.brokers.get(broker).is_some_and(|b| !self.staying.contains(&b.locality.data_centre()))
    }

    /// The replicas `before` with `broker` replaced by another broker, or the reason why its replica cannot move.
    fn without(
        &self,
        image: &MetadataImage,
        topic: &Topic,
        old: &Partition,
        at: TopicPartition,
        (before, broker): (&[BrokerId], BrokerId),
    ) -> Result<Vec<BrokerId>, String> {
        if guards::must_stay(image, topic.id) {
            return Err(BEING_RESTORED.to_owned());
        }
        if old.leader.is_none() {
            return Err("the partition has no leader to copy from".to_owned());
        }
        let others: Vec<_> = before.iter().copied().filter(|b| *b != broker).collect();
        let (covered, is_vacated) = (coverage(image, before), self.is_vacated(image, broker));
        let kept: BTreeSet<_> = image.localities(&others).into_iter().map(|locality| locality.data_centre()).collect();
        // Filtering by data centre rules out most replicas that cannot move, without checking each broker.
        let fits = |dc: &(&str, &str)| is_vacated || kept.len() >= covered || !kept.contains(dc);
        let former = old.before_move();
        // A replica that a cancelled move has left over may stay after all.
        let free = |b: &&&Broker| !former.contains(&b.id) && !old.adding.contains(&b.id);
        let candidates = self.by_dc.iter().filter(|(dc, _)| fits(dc)).flat_map(|(_, brokers)| brokers).filter(free);
        let candidates: Vec<&Broker> = candidates.copied().collect();
        let too_few_dcs = || Err(format!("no other broker keeps the replicas in {covered} data centres"));
        let Some(new) = choose_for_topic(image, &self.space, at, &others, &candidates) else {
            if self.by_dc.values().flatten().any(|b| free(&b)) {
                return too_few_dcs();
            }
            return Err("every other active broker that takes replicas has one already".to_owned());
        };
        let to: Vec<_> = before.iter().map(|b| if *b == broker { new } else { *b }).collect();
        let goal = goals::ceiling(image, topic.id);
        if coverage(image, &to) < covered && !goal.unwrap_or(Goal::DataCentre).is_met_by(image.localities(&to)) {
            return too_few_dcs();
        }
        if let Some(met) = goals::met_by(image, goal, before).filter(|met| goals::met_by(image, goal, &to) < Some(*met))
        {
            let failure = goals::failure(met);
            return Err(format!(
                "on any other active broker, the partition would no longer survive the loss of a {failure}"
            ));
        }
        if image.configured_rule(topic).for_factor(topic.factor_of(old)).holds(image, &to) {
            Ok(to)
        } else {
            too_few_dcs()
        }
    }
}

/// The progress of every drain that is under way.
pub(crate) fn describe(image: &MetadataImage) -> Vec<wire::Draining> {
    let targets = Targets::new(image, Space::default());
    let (mut scans_left, mut names_left) = (DRAIN_COUNTED_MAX, MOVES_LISTED_MAX);
    let described = draining(image).into_iter().map(|broker| {
        let replicas = to_u32(image.topics.replica_count_on(broker));
        let mut drain = wire::Draining { broker_id: broker.0, replicas, ..wire::Draining::default() };
        for at in image.topics.replicas_on(broker).take(scans_left) {
            scans_left -= 1;
            let Some((topic, old)) = live(image, at).filter(|(_, old)| !old.is_moving()) else { continue };
            let why = match old.observers.contains(&broker) {
                true if guards::must_stay(image, topic.id) => Some(BEING_RESTORED.to_owned()),
                true => observers::why_needed(old, broker).map(str::to_owned),
                false => targets.without(image, topic, old, at, (&old.replicas, broker)).err(),
            };
            let Some(why) = why else { continue };
            drain.blocked_total += 1;
            if names_left > 0 {
                names_left -= 1;
                let (topic, partition) = (topic.name.clone(), at.partition);
                drain.blocked.push(wire::BlockedReplica { topic, partition, why });
            }
        }
        drain
    });
    described.collect()
}
