//! Explains the state of a partition, and what the loss of a broker or data centre would do to it.
//!
//! To find that out, it fences the brokers in a copy of the image and runs the election there.

use super::admin::partition_state;
use super::election::Electorate;
use super::limits::VERDICTS_MAX;
use super::{lookup, moves, placement};
use protocol::error::ApiError;
use protocol::ids::BrokerId;
use protocol::metadata::brokers::BrokerState;
use protocol::metadata::draft::Draft;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{BrokerRef, Fact, RecoveryState};
use protocol::metadata::topics::{Partition, Topic};
use protocol::rpc::pb::admin::v1 as wire;
use std::collections::BTreeMap;

/// Explains one partition of a live topic.
pub(crate) fn explain_partition(
    image: &MetadataImage,
    topic: &str,
    number: u32,
) -> Result<wire::ExplainPartitionResponse, ApiError> {
    let topic = lookup::topic(image, topic)?;
    let state = lookup::partition(topic, number)?;
    Ok(wire::ExplainPartitionResponse {
        state: Some(partition_state(image, topic, number, state)),
        findings: findings(image, topic, state),
        losses: losses(image, topic, number, state),
        topic_id: topic.id.to_string(),
    })
}

fn findings(image: &MetadataImage, topic: &Topic, state: &Partition) -> Vec<String> {
    let mut found = vec![leadership(image, state), durability(image, topic, state)];
    if state.recovery == RecoveryState::Recovering {
        found.push("the last election was unclean, and no ISR that satisfies the rule has formed since".to_owned());
    }
    if state.is_moving() {
        found.push(moves::describe_move(image, topic, state));
    }
    let absent = state.replicas.iter().filter(|b| !state.isr.contains(b));
    found.extend(absent.map(|b| why_absent(image, state, *b)));
    if let (Some(leader), Some(first)) = (state.leader, state.replicas.first())
        && leader != *first
    {
        let text = "leadership returns to it once it is in the ISR and has been active for a while";
        found.push(format!("the preferred leader is broker {first}; {text}"));
    }
    found
}

fn leadership(image: &MetadataImage, state: &Partition) -> String {
    if let Some(leader) = state.leader {
        return format!("broker {leader} leads in leader epoch {}", state.leader_epoch);
    }
    let safe: Vec<_> = state.isr.iter().chain(&state.elr).collect();
    if safe.is_empty() {
        return "offline: no replica is known to hold every committed record; an operator can run `partition elect \
                --unclean` and accept the loss it names"
            .to_owned();
    }
    let waiting: Vec<_> = safe.iter().map(|b| format!("broker {b} ({})", state_of(image, **b))).collect();
    format!(
        "offline until one of these is active again, each of which holds every committed record: {}",
        waiting.join(", ")
    )
}

fn durability(image: &MetadataImage, topic: &Topic, state: &Partition) -> String {
    let rule = image.partition_rule(topic, state);
    let dcs = placement::coverage(image, &state.isr);
    let verdict = if rule.holds(image, &state.isr) {
        "acks=all is accepted"
    } else {
        "acks=all is refused, and consumers see no new records, until the ISR has grown"
    };
    format!(
        "the ISR has {} replicas in {dcs} data centre(s), the rule asks for {} in {}: {verdict}",
        state.isr.len(),
        rule.min_replicas,
        rule.min_dcs
    )
}

fn why_absent(image: &MetadataImage, state: &Partition, broker: BrokerId) -> String {
    let elr = if state.elr.contains(&broker) { ", holds every committed record (ELR)" } else { "" };
    let why = match state.leader {
        _ if !image.brokers.is_active(broker) => state_of(image, broker),
        Some(_) => "active but has not caught up with the leader yet",
        None => "active, but there is no leader to catch up with",
    };
    format!("broker {broker} is out of the ISR: it is {why}{elr}")
}

fn state_of(image: &MetadataImage, broker: BrokerId) -> &'static str {
    match image.brokers.get(broker).map(|b| b.state) {
        Some(BrokerState::Active) => "active",
        Some(BrokerState::ShuttingDown) => "shutting down",
        Some(BrokerState::Fenced) => "fenced",
        None => "not registered",
    }
}

/// What would happen if the broker of each replica stopped, and if each data centre with replicas stopped.
fn losses(image: &MetadataImage, topic: &Topic, number: u32, state: &Partition) -> Vec<wire::LossVerdict> {
    let mut by_dc: BTreeMap<(&str, &str), Vec<BrokerId>> = BTreeMap::new();
    for broker in state.replicas.iter().filter_map(|b| image.brokers.get(*b)) {
        by_dc.entry(broker.locality.data_centre()).or_default().push(broker.id);
    }
    let brokers = state.replicas.iter().map(|b| (format!("broker {b} stops now"), vec![*b]));
    let dcs =
        by_dc.into_iter().map(|((region, dc), members)| (format!("data centre {region}/{dc} stops now"), members));
    let losses = brokers.chain(dcs).take(VERDICTS_MAX);
    losses.map(|(what, gone)| verdict(image, topic, number, state, what, &gone)).collect()
}

fn verdict(
    image: &MetadataImage,
    topic: &Topic,
    number: u32,
    old: &Partition,
    what: String,
    gone: &[BrokerId],
) -> wire::LossVerdict {
    let mut draft = Draft::new(image.clone());
    for broker in gone.iter().filter_map(|b| image.brokers.get(*b)).filter(|b| !b.is_fenced()) {
        draft.push(Fact::BrokerFenced(BrokerRef { broker: broker.id, epoch: broker.epoch }));
    }
    let after = Electorate::new(draft.state(), topic).after_election(number, old);
    let writes_continue = after.leader.is_some() && draft.state().satisfies(topic, &after, &after.isr);
    let acked_records_safe = old.isr.iter().chain(&old.elr).any(|b| !gone.contains(b));
    let text = match (writes_continue, after.leader, acked_records_safe) {
        (true, Some(leader), _) => format!("writes go on under broker {leader}"),
        (_, Some(leader), _) => {
            format!("broker {leader} leads, but acks=all is refused until the ISR satisfies the rule again")
        }
        (_, None, true) => {
            "offline until a broker that holds every committed record is back; nothing acknowledged is lost".to_owned()
        }
        (_, None, false) => "offline; acknowledged records are only where it stopped".to_owned(),
    };
    wire::LossVerdict { what, writes_continue, acked_records_safe, text }
}

#[cfg(test)]
mod tests;
