//! Explains the state of a partition, and what the loss of a broker, rack or data centre would do to it. The verdicts come from the same
//! forecast as `seawall dc status`.

use super::foresight::sites::{self, Voter};
use super::foresight::{self, PartitionForecast, Writes};
use crate::decide::command::Now;
use crate::decide::leaders::leader_preference::preferred_leader;
use crate::decide::leaders::unclean::reported;
use crate::decide::limits::VERDICTS_MAX;
use crate::decide::lookup;
use crate::decide::membership::replaced_disks;
use crate::decide::membership::standing::Standing;
use crate::decide::replicas::{moves, placement};
use crate::decide::sessions::Sessions;
use protocol::error::ApiError;
use protocol::ids::{BrokerId, TopicPartition};
use protocol::metadata::brokers::BrokerState;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::RecoveryState;
use protocol::metadata::survival::Goal;
use protocol::metadata::topics::{Partition, Topic};
use protocol::rpc::pb::admin::v1 as wire;
use protocol::rpc::topics::partition_state;
use std::collections::BTreeSet;

/// Explains one partition of a live topic. Without `voters`, the verdicts expect the controllers to survive every loss.
pub(crate) fn explain_partition(
    image: &MetadataImage,
    sessions: &Sessions,
    now: Now,
    voters: &[Voter],
    topic: &str,
    number: u32,
) -> Result<wire::ExplainPartitionResponse, ApiError> {
    let topic = lookup::topic(image, topic)?;
    let state = lookup::partition(topic, number)?;
    let at = TopicPartition { topic: topic.id, partition: number };
    let mut findings = [
        findings(image, sessions.standing(), topic, state),
        crate::decide::leaders::unclean::history(image, topic, number),
    ]
    .concat();
    if let Some(why) =
        crate::decide::leaders::comparison::compare(image, sessions, now, at).and_then(|outcome| outcome.why_waiting())
    {
        findings[0] = format!("offline: {why}");
    }
    if state.leader.is_none() {
        findings.extend(replaced_disks::describe(image, topic.id, state));
        let is_emptied =
            |id: &BrokerId| reported(sessions, at, state, *id).is_some_and(|end| end.damaged && end.log_end == 0);
        let advice = "if health says that it has set the log aside, `seawall log salvage` puts the intact records back";
        let damaged = state.hosts().filter(is_emptied);
        findings.extend(damaged.map(|id| format!("the log of broker {id} is damaged or gone; {advice}")));
    }
    Ok(wire::ExplainPartitionResponse {
        state: Some(partition_state(image, topic, number, state)),
        losses: losses(image, sessions, now, voters, at, state),
        findings,
        topic_id: topic.id.to_string(),
    })
}

fn findings(image: &MetadataImage, standing: &Standing, topic: &Topic, state: &Partition) -> Vec<String> {
    let mut found = vec![leadership(image, state), durability(image, topic, state)];
    if state.protection.degraded.is_some() {
        let text =
            "the rule is degraded, because a data centre was lost; the full rule returns once the ISR satisfies it";
        found.push(text.to_owned());
    }
    if state.recovery == RecoveryState::Recovering {
        found.push("the last election was unclean, and no ISR that satisfies the rule has formed since".to_owned());
    }
    if state.is_moving() {
        found.push(moves::describe_move(image, standing, topic, state));
    }
    let absent = state.replicas.iter().filter(|b| !state.isr.contains(b));
    found.extend(absent.map(|b| why_absent(image, state, *b)));
    found.extend(state.observers.iter().map(|b| observer(image, state, *b)));
    if let (Some(leader), Some(first)) = (state.leader, preferred_leader(image, topic, state))
        && leader != first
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
    let racks =
        if rule.min_racks > rule.min_dcs { format!(", and in {} racks", rule.min_racks) } else { String::new() };
    format!(
        "the ISR has {} replicas in {dcs} data centre(s), the rule asks for {} in {}{racks}: {verdict}",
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

fn observer(image: &MetadataImage, state: &Partition, broker: BrokerId) -> String {
    let role = match (state.promoted.contains(&broker), state.isr.contains(&broker)) {
        (true, true) => "it is promoted, and in the ISR",
        (true, false) => "it is promoted, and joins the ISR once it has caught up",
        (false, _) => "acks=all does not wait for it",
    };
    format!("broker {broker} ({}) is an observer: {role}", state_of(image, broker))
}

fn state_of(image: &MetadataImage, broker: BrokerId) -> &'static str {
    match image.brokers.get(broker).map(|b| b.state) {
        Some(BrokerState::Active) => "active",
        Some(BrokerState::ShuttingDown) => "shutting down",
        Some(BrokerState::Fenced) => "fenced",
        None => "not registered",
    }
}

/// What would happen if a broker, a rack or a data centre stopped. Sites are listed if they have a copy, or if the controllers depend on
/// them. A rack is left out if another row says the same.
fn losses(
    image: &MetadataImage,
    sessions: &Sessions,
    now: Now,
    voters: &[Voter],
    at: TopicPartition,
    state: &Partition,
) -> Vec<wire::LossVerdict> {
    let mut losses: Vec<_> = state.hosts().map(|b| (format!("broker {b}"), BTreeSet::from([b]), true)).collect();
    let (mut racks, mut dcs, mut of_dc) = (Vec::new(), Vec::new(), (0, true));
    for (name, level) in sites::sites(image, voters) {
        let gone = foresight::brokers_within(image, &name);
        let copies = state.hosts().filter(|host| gone.contains(host)).count();
        let has_majority = voters.is_empty() || sites::keeps_majority(voters, &name);
        if level == Goal::DataCentre {
            of_dc = (copies, has_majority);
            dcs.extend((copies > 0 || !has_majority).then(|| (format!("data centre {name}"), gone, has_majority)));
        } else if (copies > 1 || !has_majority) && (copies, has_majority) != of_dc {
            racks.push((format!("rack {name}"), gone, has_majority));
        }
    }
    losses.extend(racks.into_iter().chain(dcs));
    let only = BTreeSet::from([at]);
    let verdicts = losses.into_iter().take(VERDICTS_MAX).filter_map(|(what, gone, has_majority)| {
        let forecast = match has_majority {
            true => foresight::decided(image, sessions, now, &gone, &only),
            false => foresight::undecided(image, &gone, &only),
        };
        let forecast = forecast.partitions.first()?;
        let acked_records_safe = state.isr.iter().chain(&state.elr).any(|b| !gone.contains(b));
        let text =
            if has_majority { outcome(forecast, acked_records_safe) } else { outcome_without_majority(forecast) };
        let what = format!("{what} stops now");
        Some(wire::LossVerdict { what, writes_continue: forecast.after.go_on(), acked_records_safe, text })
    });
    verdicts.collect()
}

fn outcome(forecast: &PartitionForecast, acked_records_safe: bool) -> String {
    match (forecast.leader, forecast.after) {
        (Some(leader), Writes::Continue) if forecast.needs_observer => {
            format!("writes go on under broker {leader}, with a promoted observer in the ISR")
        }
        (Some(leader), Writes::Continue) => format!("writes go on under broker {leader}"),
        (Some(leader), Writes::Degraded) => format!("writes go on under broker {leader}, with a degraded rule"),
        (Some(leader), _) => {
            format!("broker {leader} leads, but acks=all is refused until the ISR satisfies the rule again")
        }
        (None, _) if acked_records_safe => {
            "offline until a broker that holds every committed record is back; nothing acknowledged is lost".to_owned()
        }
        (None, _) => "offline; acknowledged records are only where it stopped".to_owned(),
    }
}

fn outcome_without_majority(forecast: &PartitionForecast) -> String {
    let effect = match forecast.after {
        Writes::Offline => "no leader is elected",
        Writes::Refused => "the ISR cannot change, and acks=all waits",
        _ => "writes go on only until lease.grace.ms is over",
    };
    format!("the controllers lose their majority, so {effect}")
}

#[cfg(test)]
mod tests;
