//! Shuts down and removes brokers at an operator's request. A request that would make data unavailable has to be
//! forced.
//!
//! A shutdown that starts on the broker's own machine arrives in its heartbeats instead. It is never refused, because
//! the process would be killed anyway.

use super::fencing;
use crate::decide::leaders::electorate::Electorate;
use crate::decide::leaders::unconfirmed::Unconfirmed;
use crate::decide::limits::PARTITIONS_NAMED_MAX;
use crate::decide::lookup::{self, live};
use crate::decide::resources::upgrade;
use crate::decide::text::{counted, some_of};
use crate::decide::{Decide, Deciding, position};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, TopicPartition};
use protocol::metadata::brokers::{Broker, BrokerState};
use protocol::metadata::draft::Draft;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{BrokerRef, Fact};
use protocol::metadata::topics::{Partition, Topic};
use protocol::rpc::convert;
use protocol::rpc::pb::admin::v1 as wire;
use std::collections::BTreeSet;

/// Asks a broker to shut down. The broker learns of the request from its image, and stops once other brokers lead its
/// partitions.
impl Decide for wire::ShutdownBrokerRequest {
    fn check_fields(&self) -> Result<(), ApiError> {
        convert::broker_id("broker_id", self.broker_id).map(drop)
    }

    fn decide(&self, on: &mut Deciding<'_>) -> Result<wire::ShutdownBrokerResponse, ApiError> {
        let (image, broker) = (on.draft.state(), BrokerId(self.broker_id));
        let known = lookup::broker(image, broker)?;
        let at = BrokerRef { broker, epoch: known.epoch };
        match known.state {
            BrokerState::Active => {
                let interrupted =
                    if self.force { Vec::new() } else { interrupted(image, &on.sessions.unconfirmed, at) };
                if !interrupted.is_empty() {
                    return Err(would_interrupt(broker, &interrupted));
                }
                on.draft.push(Fact::BrokerShutdownBegan(at));
            }
            BrokerState::ShuttingDown => {}
            BrokerState::Fenced => {
                let limit = "an active broker; a fenced one leads nothing and can be stopped at once";
                return Err(ApiError::bad(ErrorCode::InvalidRequest, "broker_id", broker, limit));
            }
        }
        Ok(wire::ShutdownBrokerResponse { batch_no: position(on.draft).0 })
    }
}

/// Partitions that would be unavailable without this broker, each with the reason.
fn interrupted(image: &MetadataImage, unconfirmed: &Unconfirmed, at: BrokerRef) -> Vec<String> {
    let mut after = Draft::new(image.clone());
    after.push(Fact::BrokerShutdownBegan(at));
    let after = after.state();
    let interrupted = |at: TopicPartition| {
        let (topic, old) = live(after, at)?;
        // Two members that have restarted need only this broker's report. A single one would wait for its return.
        let electorate = match old.isr.iter().chain(&old.elr).filter(|b| after.brokers.is_active(**b)).count() {
            1 => Electorate::new(after, topic).doubting(unconfirmed),
            _ => Electorate::new(after, topic),
        };
        let new = electorate.after_election(at.partition, old);
        let writable = |p: &Partition| p.leader.is_some() && image.satisfies(topic, p, &p.isr);
        let why = match (old.leader.is_some() && new.leader.is_none(), writable(old) && !writable(&new)) {
            (true, _) => "no other replica could lead it",
            (false, true) => "acks=all would be refused",
            (false, false) => return None,
        };
        Some(format!("{}/{} ({why})", topic.name, at.partition))
    };
    image.topics.in_sync_replicas_on(at.broker).filter_map(interrupted).collect()
}

fn would_interrupt(broker: BrokerId, names: &[String]) -> ApiError {
    let text = format!(
        "without broker {broker}, {} would be unavailable: {}. Wait until `seawall cluster health` says that no replica is \
         missing, give these topics more replicas (`seawall topic alter NAME --replicas N`), or move this broker's replicas \
         away (`seawall broker drain {broker}`). --force stops it anyway",
        counted(names.len(), "partition"),
        some_of(&names[..names.len().min(PARTITIONS_NAMED_MAX)], names.len()),
    );
    ApiError::new(ErrorCode::RefusedBySafetyRule, text)
}

/// Removes a broker that is stopped and has no replicas. If it starts again, it is a new broker and cannot prove any
/// data.
impl Decide for wire::RemoveBrokerRequest {
    fn check_fields(&self) -> Result<(), ApiError> {
        convert::broker_id("broker_id", self.broker_id).map(drop)
    }

    fn decide(&self, on: &mut Deciding<'_>) -> Result<wire::RemoveBrokerResponse, ApiError> {
        let (image, broker) = (on.draft.state(), BrokerId(self.broker_id));
        upgrade::require(image, Feature::BrokerRemoval, "removing a broker")?;
        let known = lookup::broker(image, broker)?;
        let at = BrokerRef { broker, epoch: known.epoch };
        let refused = |text: String| Err(ApiError::new(ErrorCode::RefusedBySafetyRule, text));
        let runs = !known.is_fenced() || fencing::is_alive(on.sessions, known, on.now.mono);
        let replicas = image.topics.replica_count_on(broker);
        if replicas > 0 {
            let then = if runs { format!(", then `seawall broker shutdown {broker}` stops it") } else { String::new() };
            return refused(format!(
                "broker {broker} still has {}: `seawall broker drain {broker}` copies what it has to other brokers{then}",
                counted(replicas, "replica")
            ));
        }
        if runs {
            return refused(still_runs(known));
        }
        let lost = only_copies(image, broker);
        if !lost.is_empty() && !self.force {
            return refused(format!(
                "broker {broker} has the only complete copy of {} of deleted topics, which could not be restored any more: {}. \
                 --force removes it anyway",
                counted(lost.len(), "partition"),
                some_of(&lost[..lost.len().min(PARTITIONS_NAMED_MAX)], lost.len()),
            ));
        }
        on.draft.push(Fact::BrokerRemoved(at));
        Ok(wire::RemoveBrokerResponse { batch_no: position(on.draft).0 })
    }
}

fn still_runs(broker: &Broker) -> String {
    let id = broker.id;
    match broker.state {
        BrokerState::Active => format!("broker {id} is running: `seawall broker shutdown {id}` stops it"),
        BrokerState::ShuttingDown => format!("broker {id} is still shutting down: try again once it is fenced"),
        BrokerState::Fenced => format!(
            "broker {id} is fenced, but its process sent a heartbeat a moment ago: stop it, then try again in a few seconds"
        ),
    }
}

/// Partitions of deleted topics that can be restored only from this broker.
fn only_copies(image: &MetadataImage, broker: BrokerId) -> Vec<String> {
    let only = |p: &Partition| {
        let holders = p.isr.iter().chain(&p.elr).filter(|b| image.brokers.get(**b).is_some());
        let holders: BTreeSet<_> = holders.collect();
        holders.len() == 1 && holders.contains(&broker)
    };
    let of = |topic: &Topic| -> Vec<String> {
        let numbered = topic.partitions.iter().enumerate().filter(|(_, p)| only(p));
        numbered.map(|(number, _)| format!("{}/{number}", topic.name)).collect()
    };
    image.topics.deleted().flat_map(of).collect()
}

#[cfg(test)]
mod tests;
