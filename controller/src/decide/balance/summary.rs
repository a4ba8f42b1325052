//! Turns the planner's model into steps, and adds up what they cost and what each broker then has.

use super::gauge::Tally;
use super::model::{Model, Part};
use super::{BrokerShare, Effort, Plan, Reason, Share, Step};
use crate::decide::limits::{BALANCE_DELETION_MS, BALANCE_PACE_MS, BALANCE_REST_MAX_MS, BALANCE_TRAFFIC_FLOOR};
use protocol::ids::{BrokerId, Millis};
use protocol::metadata::configs::REASSIGNMENT_RATE;
use protocol::metadata::record::ConfigResource;
use std::collections::BTreeMap;

/// The sort key of a step.
type Urgency = (Reason, usize, u64);

/// The brokers that have lost a replica so recently that their disks may not show it yet.
pub(super) fn shrank_at(model: &Model<'_>, previous: &Plan) -> BTreeMap<BrokerId, Millis> {
    let now = model.snapshot.now;
    let mut recent = previous.shrank_at.clone();
    recent.retain(|_, at| now.saturating_sub(*at) < BALANCE_DELETION_MS);
    let has_fewer =
        |share: &&BrokerShare| (model.image.topics.replica_count_on(share.broker) as u64) < share.now.replicas;
    recent.extend(previous.shares.iter().filter(has_fewer).map(|share| (share.broker, now)));
    recent
}

/// Fills in the steps and the figures of a plan.
pub(super) fn finish(model: &Model<'_>, previous: &Plan, plan: Plan) -> Plan {
    let mut steps: Vec<(Urgency, Step)> = Vec::new();
    let mut left = Effort::default();
    let mut to_send: BTreeMap<BrokerId, u64> = BTreeMap::new();
    let traffic = model.led.amounts.iter().sum::<u64>().max(BALANCE_TRAFFIC_FLOOR);
    for part in &model.parts {
        let step = step(model, part, traffic);
        if step.is_none() && !part.state.is_moving() {
            continue;
        }
        let begun: u64 = part.state.adding.iter().map(|broker| model.left_to_copy(part, *broker)).sum();
        let bytes = begun + step.as_ref().map_or(0, |step| step.bytes);
        left = Effort { moves: left.moves + 1, bytes: left.bytes + bytes };
        *to_send.entry(part.state.leader.unwrap_or_default()).or_default() += bytes;
        steps.extend(step.map(|step| (urgency(part, &step), step)));
    }
    steps.sort_by_key(|(urgency, _)| *urgency);
    let resting: Millis = steps.iter().map(|(_, step)| step.rest_ms).sum();
    let seconds = |(broker, bytes): (&BrokerId, &u64)| {
        let rate = model.image.config_number(ConfigResource::Broker(*broker), REASSIGNMENT_RATE);
        bytes.div_ceil(rate.unwrap_or(u64::MAX))
    };
    let grown = |total: u64, before: u64, now: u64| total + now.saturating_sub(before);
    let total = Effort {
        moves: grown(previous.total.moves, previous.left.moves, left.moves),
        bytes: grown(previous.total.bytes, previous.left.bytes, left.bytes),
    };
    Plan {
        steps: steps.into_iter().map(|(_, step)| step).collect(),
        shares: shares(model),
        seconds_left: to_send.iter().map(seconds).max().unwrap_or(0).max(resting / 1_000),
        total: if left.moves == 0 { Effort::default() } else { total },
        left,
        ..plan
    }
}

/// `traffic`: that of the whole cluster.
fn step(model: &Model<'_>, part: &Part<'_>, traffic: u64) -> Option<Step> {
    let reason = match part.reason {
        reason if part.is_copied() => reason.unwrap_or(Reason::Size),
        _ if model.leader(part) != model.rules(part).leader_of(&part.from) => Reason::Leader,
        _ => return None,
    };
    let to = model.ids(&part.to);
    let copies = to.iter().filter(|broker| part.state.hosts().all(|host| host != **broker)).count() as u64;
    let (at, partition_epoch, from) = (part.at, part.state.partition_epoch, model.ids(&part.from));
    let share = if reason.is_repair() { 0.0 } else { part.weight.traffic as f64 / traffic as f64 };
    let rest_ms = ((share * BALANCE_PACE_MS as f64) as Millis).min(BALANCE_REST_MAX_MS);
    Some(Step { at, partition_epoch, from, to, reason, bytes: copies * part.weight.bytes, rest_ms })
}

/// The lowest comes first. Partitions with the fewest copies are repaired first, and of those the quickest. Otherwise the largest moves
/// come first, because they help the most. Changes of leader come last, because they are planned for the placement after all moves.
fn urgency(part: &Part<'_>, step: &Step) -> Urgency {
    match step.reason {
        Reason::BrokerGone | Reason::Goal => (step.reason, part.state.isr.len(), step.bytes),
        Reason::Leader => (Reason::Traffic, 1, 0),
        reason => (reason, 0, u64::MAX - step.bytes),
    }
}

fn shares(model: &Model<'_>) -> Vec<BrokerShare> {
    let (mut held, mut led) = (Tally::new(model.nodes.len()), Tally::new(model.nodes.len()));
    for part in model.parts.iter().chain(&model.staying) {
        for node in part.state.hosts().filter_map(|broker| model.index(broker)) {
            held.add(node, part.weight.bytes - model.left_to_copy(part, model.id(node)));
        }
        if let Some(leader) = part.state.leader.and_then(|broker| model.index(broker)) {
            led.add(leader, part.weight.traffic);
        }
    }
    let share = |held: &Tally, led: &Tally, node: usize| Share {
        replicas: held.counts[node],
        bytes: held.amounts[node],
        leaders: led.counts[node],
        traffic: led.amounts[node],
    };
    let of = |node: usize| BrokerShare {
        broker: model.id(node),
        now: share(&held, &led, node),
        planned: share(&model.held, &model.led, node),
        disk_percent: model.nodes[node].disk().map(|disk| (100.0 * disk.used as f64 / disk.total as f64) as u64),
    };
    (0..model.nodes.len()).map(of).collect()
}
