//! The command that moves replicas to other brokers, or cancels such moves. A move may change how many replicas a partition
//! has (`partition_factors`); `replication` does that for a whole topic.
//!
//! A partition whose replicas were chosen by hand is pinned, so that the balancer does not undo the choice.

use super::moves::begin;
use super::placement::coverage;
use super::{partition_factors, replication};
use crate::decide::admin::error_and_text;
use crate::decide::changes::push_changes;
use crate::decide::limits::MOVES_MAX;
use crate::decide::links::guards;
use crate::decide::resources::topics::takes_replicas;
use crate::decide::survival::goals;
use crate::decide::text::broker_list;
use crate::decide::{Decide, Deciding, decide_or_validate, lookup, position};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, TopicPartition};
use protocol::metadata::configs::Placement;
use protocol::metadata::draft::Draft;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::PartitionChange;
use protocol::metadata::topics::{Partition, Topic};
use protocol::rpc::convert;
use protocol::rpc::pb::admin::v1 as wire;
use std::collections::BTreeSet;

/// Decides on each move separately.
impl Decide for wire::ReassignRequest {
    fn check_fields(&self) -> Result<(), ApiError> {
        self.moves.iter().try_for_each(|wanted| check_move(wanted, self.unpin))
    }

    fn decide(&self, on: &mut Deciding<'_>) -> Result<wire::ReassignResponse, ApiError> {
        let count = self.moves.len();
        if !(1..=MOVES_MAX).contains(&count) {
            return Err(ApiError::bad(ErrorCode::InvalidRequest, "moves", count, format!("1 to {MOVES_MAX}")));
        }
        let results = decide_or_validate(on.draft, self.validate_only, |draft| {
            let results = self.moves.iter().map(|wanted| {
                let outcome = decide_move(draft, wanted, self);
                result(draft.state(), wanted, outcome)
            });
            Ok(results.collect())
        })?;
        let topics = self.moves.iter().filter_map(|wanted| on.draft.state().topics.by_name(&wanted.topic));
        topics.for_each(|topic| on.sessions.progress.check_replication(topic.id));
        Ok(wire::ReassignResponse { results, batch_no: position(on.draft).0 })
    }
}

fn check_move(wanted: &wire::Move, unpin: bool) -> Result<(), ApiError> {
    wanted.to.iter().try_for_each(|id| convert::broker_id("to", *id).map(drop))?;
    if wanted.take_back != wanted.to.is_empty() && (wanted.take_back || !unpin) {
        let limit = "the brokers to move to, or none with take_back";
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "to", format!("{:?}", wanted.to), limit));
    }
    Ok(())
}

fn decide_move(
    draft: &mut Draft<MetadataImage>,
    wanted: &wire::Move,
    request: &wire::ReassignRequest,
) -> Result<String, ApiError> {
    let image = draft.state();
    let topic = lookup::topic(image, &wanted.topic)?;
    let old = lookup::partition(topic, wanted.partition)?;
    let at = TopicPartition { topic: topic.id, partition: wanted.partition };
    if wanted.to.is_empty() && !wanted.take_back {
        return Ok(unpin(draft, at));
    }
    guards::check_placement(image, topic)?;
    let to = if !wanted.take_back {
        let to: Vec<_> = wanted.to.iter().copied().map(BrokerId).collect();
        check_count(image, topic, old, &to, request.change_replica_count)?;
        let has_fewer = to.len() < old.before_move().len();
        check_target(image, topic, old, &to, request.fewer_dcs || has_fewer)?;
        to
    } else if old.is_moving() {
        old.before_move()
    } else {
        let text = format!("the replicas of {}/{} are not moving", wanted.topic, wanted.partition);
        return Err(ApiError::new(ErrorCode::NoReassignment, text));
    };
    let change = match wanted.take_back {
        true => begin(at.partition, old, &to),
        false => move_by_hand(image, at.partition, old, &to, !request.unpin),
    };
    if change.as_ref().is_none_or(|change| change.replicas.is_none()) {
        let state = if old.is_moving() { "moving there" } else { "there" };
        push_changes(draft, change.map(|pin| (at, pin)).into_iter().collect());
        return Ok(format!("its replicas are {state} already"));
    }
    // If the move is cancelled, a drain would start it again, so the response says so.
    let draining = old.removing.iter().copied().find(|b| image.placement(*b) == Placement::Drain);
    if to.len() != old.before_move().len() {
        goals::set_following(draft, at.topic, false);
    }
    change.into_iter().for_each(|change| partition_factors::push_move(draft, at, &to, change));
    let (topic, new) = lookup::live_partition(draft.state(), at)?;
    if wanted.take_back {
        return Ok(describe_cancelled(draft.state(), topic, new, draining));
    }
    Ok(if new.is_moving() { "moving" } else { "moved" }.to_owned())
}

fn unpin(draft: &mut Draft<MetadataImage>, at: TopicPartition) -> String {
    if !draft.state().topics.partition(at).is_some_and(|partition| partition.is_pinned) {
        return "it is not pinned".to_owned();
    }
    let change = PartitionChange { partition: at.partition, is_pinned: Some(false), ..PartitionChange::default() };
    push_changes(draft, vec![(at, change)]);
    "unpinned".to_owned()
}

/// [`begin`] for brokers that somebody has chosen. The partition is pinned or unpinned even if it is there already.
pub(crate) fn move_by_hand(
    image: &MetadataImage,
    number: u32,
    old: &Partition,
    to: &[BrokerId],
    pin: bool,
) -> Option<PartitionChange> {
    let change = begin(number, old, to);
    if old.is_pinned == pin || !image.cluster.allows(Feature::Balancer) {
        return change;
    }
    Some(PartitionChange { partition: number, is_pinned: Some(pin), ..change.unwrap_or_default() })
}

fn describe_cancelled(image: &MetadataImage, topic: &Topic, new: &Partition, draining: Option<BrokerId>) -> String {
    let mut text = "cancelled".to_owned();
    if new.is_moving() {
        text.push_str("; new replicas leave once the former ones satisfy the durability rule");
        if !image.satisfies(topic, new, &new.target()) {
            text.push_str(", which they cannot: it asks for more data centres than they are in");
        }
    }
    if let Some(replicas) = replication::missing_goal(image, topic, new) {
        text.push_str(&format!(
            "; the topic's partitions are getting {replicas} replicas each, and this one will, too, unless you change that \
             (`topic alter --replicas`)"
        ));
    }
    if new.is_pinned && goals::is_repairing(image) {
        text.push_str("; it stays pinned (`partition move --unpin` hands it back to the balancer)");
    }
    if let Some(broker) = draining {
        text.push_str(&format!(
            "; broker {broker} is being drained and will move it again (`broker undrain {broker}` ends that)"
        ));
    }
    text
}

/// Refuses a move that changes the number of replicas, unless `may_change` is set and the change is possible.
fn check_count(
    image: &MetadataImage,
    topic: &Topic,
    old: &Partition,
    to: &[BrokerId],
    may_change: bool,
) -> Result<(), ApiError> {
    let before = old.before_move().len();
    let has = partition_factors::factor_after_move(old).map_or(before, |_| old.target().len());
    if to.len() == has {
        return Ok(());
    }
    let limit = match may_change {
        true => partition_factors::obstacle(image, topic, old, to.len()),
        false => Some(format!("{has} brokers, as many as the partition has replicas")),
    };
    limit.map_or(Ok(()), |limit| Err(ApiError::bad(ErrorCode::InvalidReplication, "to", broker_list(to), limit)))
}

/// Refuses a target that breaks the topic's durability rule, or that names brokers which do not accept new replicas.
/// Unless `fewer_dcs` is set, it also refuses a target in fewer data centres than before, and one that gives up a
/// survival goal that somebody has set.
pub(crate) fn check_target(
    image: &MetadataImage,
    topic: &Topic,
    old: &Partition,
    to: &[BrokerId],
    fewer_dcs: bool,
) -> Result<(), ApiError> {
    let before = old.before_move();
    let shown = broker_list(to);
    let bad = |code, limit: String| Err(ApiError::bad(code, "to", &shown, limit));
    if to.iter().collect::<BTreeSet<_>>().len() != to.len() {
        return bad(ErrorCode::InvalidRequest, "each broker once".to_owned());
    }
    for broker in to.iter().filter(|b| !old.replicas.contains(b)) {
        let known = image.brokers.get(*broker);
        let known = known.ok_or_else(|| ApiError::bad(ErrorCode::UnknownBroker, "to", broker, "registered brokers"))?;
        if !takes_replicas(image, known) {
            let limit =
                format!("active brokers that take replicas; broker {broker} is not active, or is closed or draining");
            return bad(ErrorCode::RefusedBySafetyRule, limit);
        }
    }
    let (covers, covered) = (coverage(image, to), coverage(image, &before));
    let min_dcs = image.configured_rule(topic).min_dcs;
    if covers < min_dcs {
        let limit = format!("brokers that cover min.insync.dcs = {min_dcs} data centres");
        return bad(ErrorCode::RefusedBySafetyRule, limit);
    }
    if covers < covered && !fewer_dcs {
        let limit = format!("brokers in {covered} data centres, as now; these are in {covers}");
        return bad(ErrorCode::RefusedBySafetyRule, limit);
    }
    let goal = goals::ceiling(image, topic.id).filter(|_| !fewer_dcs && !goals::is_automatic(image, topic.id));
    if let Some(met) = goals::met_by(image, goal, &before).filter(|met| goals::met_by(image, goal, to) < Some(*met)) {
        let limit = format!("brokers that survive the loss of a {}, as now; or lower `survive`", goals::failure(met));
        return bad(ErrorCode::RefusedBySafetyRule, limit);
    }
    Ok(())
}

fn result(image: &MetadataImage, wanted: &wire::Move, outcome: Result<String, ApiError>) -> wire::MoveResult {
    let state = image.topics.by_name(&wanted.topic).and_then(|t| t.partition(wanted.partition));
    let of = |list: fn(&Partition) -> &Vec<BrokerId>| state.map_or_else(Vec::new, |p| convert::brokers_wire(list(p)));
    let (error, text) = error_and_text(outcome);
    wire::MoveResult {
        topic: wanted.topic.clone(),
        partition: wanted.partition,
        error,
        replicas: of(|p| &p.replicas),
        adding: of(|p| &p.adding),
        removing: of(|p| &p.removing),
        text,
    }
}

#[cfg(test)]
mod tests;
