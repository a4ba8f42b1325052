//! What survives the loss of a data centre: where acknowledged records are, when a rule may be degraded, and what a move of the
//! balancer may cost.
//!
//! Never: calls the product's placement or its ranking of placements.

use super::counted::Counted;
use super::law::{Law, holds};
use super::rule::{Rule, may_degrade, setting};
use crate::node::Node;
use crate::sometimes::Sometimes;
use crate::tally::Tally;
use controller::decide::command::Command;
use protocol::ids::{BrokerId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::topics::Partition;
use std::collections::{BTreeMap, BTreeSet};

/// Records below `end` have just been acknowledged. `image` is the controllers', which is what an operator is shown, and
/// `known` is the leader's.
pub(super) fn survives_a_site(
    at: TopicPartition,
    end: u64,
    image: &MetadataImage,
    known: &MetadataImage,
    nodes: &BTreeMap<BrokerId, Node>,
    counted: &Counted,
) -> Result<(), String> {
    let Some(partition) = image.topics.partition(at).filter(|_| Rule::of(image, at).dcs >= 2) else { return Ok(()) };
    // A stricter setting applies once the leader has it. A rule that the controllers raise or restore by themselves is not excused,
    // because they do that only when the ISR satisfies it already.
    let (wanted, applied) = (image.topic_config(at.topic), known.topic_config(at.topic));
    let is_degraded = known.topics.partition(at).is_some_and(|p| p.protection.degraded.is_some());
    let is_behind = applied.min_insync_replicas < wanted.min_insync_replicas.min(2)
        || applied.min_insync_dcs < wanted.min_insync_dcs
        || (is_degraded && may_degrade(known, at.topic) && !may_degrade(image, at.topic));
    if is_behind && Rule::of(known, at).dcs < 2 {
        return Ok(());
    }
    let was_counted = |id: &BrokerId| {
        partition.isr.contains(id)
            || partition.elr.contains(id)
            || known.topics.partition(at).is_some_and(|p| p.isr.contains(id))
    };
    let may_hold = |id: &BrokerId| {
        let process = nodes.get(id).and_then(|node| node.process.as_ref());
        let has_them = process.and_then(|process| process.log_of(at)).is_some_and(|log| log.end_offset() >= end);
        // A member that has died or restarted since it confirmed the records may have lost them. Other laws say when it may.
        let epoch = known.brokers.get(*id).map(|broker| broker.epoch);
        let had_them = counted.confirmed(known, at, *id) >= end;
        has_them || (had_them && was_counted(id) && process.is_none_or(|process| process.epoch() != epoch))
    };
    let holders: Vec<BrokerId> = partition.hosts().filter(may_hold).collect();
    let dcs: BTreeSet<_> = image.localities(&holders).into_iter().map(|locality| locality.data_centre()).collect();
    let what = || format!("{at}: records below {end} are acknowledged, and only {holders:?} in {dcs:?} have them");
    holds(Law::AckedSurvivesASite, dcs.len() >= 2, what)
}

/// A partition has changed, and `image` has the change.
pub(super) fn degraded_by_policy(
    at: TopicPartition,
    old: &Partition,
    new: &Partition,
    image: &MetadataImage,
) -> Result<(), String> {
    if new.protection.degraded.is_none() || new.protection.degraded == old.protection.degraded {
        return Ok(());
    }
    let (full, rule, policy) = (Rule::full(image, at), Rule::of(image, at), setting(image, at.topic, "dc.loss.policy"));
    let fewest = if policy == Some("degrade") { full.replicas.min(2) } else { full.replicas };
    let what = || format!("{at}: {full:?} is degraded to {rule:?} under dc.loss.policy {policy:?}");
    holds(Law::DegradedByPolicy, may_degrade(image, at.topic) && rule.replicas >= fewest, what)
}

/// Whether two of these replicas remain after the loss of any one broker, any one rack, and any one data centre.
fn survived(image: &MetadataImage, replicas: &[BrokerId]) -> [bool; 3] {
    let places = image.localities(replicas);
    let remain = |in_rack: bool| {
        places.iter().all(|lost| {
            let is_lost =
                |place: &&&protocol::locality::Locality| place.dc == lost.dc && (!in_rack || place.rack == lost.rack);
            places.len() - places.iter().filter(is_lost).count() >= 2
        })
    };
    [places.len() >= 3, remain(true), remain(false)]
}

/// The moves that the balancer has asked for in the batch that was decided last.
#[derive(Debug, Default)]
pub(super) struct BalancerMoves(Vec<(TopicPartition, Vec<BrokerId>)>);

impl BalancerMoves {
    pub(super) fn decided<'a>(&mut self, commands: impl Iterator<Item = &'a Command>) {
        self.0.clear();
        for command in commands {
            let Command::Balance(steps) = command else { continue };
            self.0.extend(steps.iter().map(|step| (step.at, step.to.clone())));
        }
    }

    /// Judges those that a batch begins. Replicas that an unfinished move is adding protect nothing yet.
    pub(super) fn committed(
        &mut self,
        before: &MetadataImage,
        after: &MetadataImage,
        tally: &mut Tally,
    ) -> Result<(), String> {
        for (at, to) in std::mem::take(&mut self.0) {
            let Some((old, new)) = before.topics.partition(at).zip(after.topics.partition(at)) else { continue };
            if new.target() != to || old.target() == to {
                continue;
            }
            tally.sometimes(Sometimes::BalancerMoved);
            let from = old.before_move();
            let (mut was, is) = (survived(after, &from), survived(after, &to));
            // What an operator's unfinished move gives up is not the balancer's doing, as long as that only replaces brokers which are away.
            let is_away = |id: BrokerId| !before.brokers.is_active(id) || !after.brokers.is_active(id);
            if old.is_pinned && old.target().iter().all(|id| to.contains(id) || is_away(*id)) {
                was.iter_mut().zip(survived(after, &old.target())).for_each(|(was, chosen)| *was &= chosen);
            }
            let what = || format!("{at}: {from:?} survive [broker, rack, dc] {was:?}, and {to:?} only {is:?}");
            holds(Law::BalancerKeepsSurvival, was.iter().zip(is).all(|(was, is)| is || !was), what)?;
        }
        Ok(())
    }
}
