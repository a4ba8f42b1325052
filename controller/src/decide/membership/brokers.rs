//! How a broker process becomes an active member of the cluster (docs/design.md, "Restarts").
//!
//! A process registers, starts out fenced, and proves which of its replicas lost no data. It is unfenced once it has
//! applied its own registration, its proof has been processed, and it has been removed from every ISR that it was in
//! before.

use super::{fencing, replaced_disks};
use crate::decide::command::{Heartbeat, HeartbeatAnswer, ProveRestart, Register, Registered, Reply};
use crate::decide::limits::{BROKERS_MAX, DIRECTORIES_MAX, LISTENERS_MAX};
use crate::decide::sessions::{RestartProof, Sessions};
use crate::decide::{lookup, position};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerEpoch, Millis};
use protocol::limits::RECOVERY_GAP;
use protocol::metadata::brokers::{Broker, BrokerState};
use protocol::metadata::draft::Draft;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{BrokerRef, BrokerRegistered, Fact, ListenersAnnounced};
use std::collections::BTreeSet;

/// Registers a broker process.
///
/// * The same process gets its answer again.
/// * Another process with the same data directory replaces the former one, which must be dead, since it held the
///   directory's lock.
/// * A process with another directory is refused while the former one may be alive.
///
/// The request carries what the broker's own image shows about the broker, because that view decides whether the
/// process may prove its data. If the view is out of date, the request is refused as stale. Only a live process
/// retries, so a delayed request from a dead process cannot replace its successor. Two live processes cannot lock each
/// other out: each refusal means that another registration or unfencing has succeeded.
pub(crate) fn register(
    draft: &mut Draft<MetadataImage>,
    sessions: &mut Sessions,
    now: Millis,
    command: &Register,
) -> Result<Reply, ApiError> {
    check_register(draft.state(), command)?;
    let known = draft.state().brokers.get(command.broker).cloned();
    let view = draft.state().brokers.view(command.broker);
    if let Some(old) = &known {
        let same_process = old.process_id == command.incarnation && old.directories == command.directories;
        // A retry gets the same answer, unless the broker was unfenced in between: then it claims an outdated epoch.
        if same_process && command.seen.last_unfenced == view.last_unfenced {
            let (epoch, proof_admissible) = (old.epoch, old.proof_admissible);
            return Ok(Reply::Registered(Registered { epoch, batch_no: position(draft), proof_admissible }));
        }
        if !same_directory(old, command) && fencing::is_alive(sessions, old, now) {
            return Err(duplicate(old, command));
        }
    }
    if command.seen != view {
        let limit = format!("{view}: follow the feed and register again");
        return Err(ApiError::bad(ErrorCode::StaleBrokerView, "seen", command.seen, limit));
    }
    if let Some(old) = known.as_ref().filter(|old| !old.is_fenced()) {
        draft.push(Fact::BrokerFenced(BrokerRef { broker: old.id, epoch: old.epoch }));
    }
    let epoch = BrokerEpoch(draft.state().cluster.last_broker_epoch.0 + 1);
    let proof_admissible = known
        .as_ref()
        .is_some_and(|old| admits_proof(old, command) || has_lost_registration(draft.state(), old, command));
    draft.push(Fact::BrokerRegistered(BrokerRegistered {
        broker: command.broker,
        epoch,
        process_id: command.incarnation,
        internal: command.internal.clone(),
        client: command.client.clone(),
        locality: command.locality.clone(),
        directories: command.directories.clone(),
        min_metadata_version: command.min_metadata_version,
        max_metadata_version: command.max_metadata_version,
        seen: command.seen,
        proof_admissible,
    }));
    let is_known = draft.state().cluster.allows(Feature::NamedListeners);
    if is_known && !command.listeners.is_empty() {
        let at = BrokerRef { broker: command.broker, epoch };
        draft.push(Fact::ListenersAnnounced(ListenersAnnounced { at, listeners: command.listeners.clone() }));
    }
    Ok(Reply::Registered(Registered { epoch, batch_no: position(draft), proof_admissible }))
}

/// Whether the process may send a restart proof. It needs the same disk as before, and that disk must hold the epoch
/// under which the broker was last unfenced. This excludes an old copy of the disk. It also excludes the successor of a
/// process that crashed before it was unfenced, because that process may have repaired the very damage that the proof
/// has to report.
fn admits_proof(old: &Broker, command: &Register) -> bool {
    same_directory(old, command)
        && old.last_unfenced_epoch.is_some()
        && command.previous_epoch == old.last_unfenced_epoch
}

/// Whether the disk holds a later registration than the image, which a recovery of the controllers has lost. It may prove its logs too.
/// Otherwise the brokers that ran until the end would lose their places, and one that had been down would lead with fewer records.
fn has_lost_registration(image: &MetadataImage, old: &Broker, command: &Register) -> bool {
    let Some((unfenced, claimed)) = old.last_unfenced_epoch.zip(command.previous_epoch) else { return false };
    // Only a recovery makes the epochs jump so far. The earlier incarnation has used a part of its gap.
    let skipped = image.cluster.last_broker_epoch.0.saturating_sub(claimed.0);
    let is_before_recovery = image.cluster.lineage().next().is_some() && skipped >= u64::from(RECOVERY_GAP / 2);
    let was_accepted = old.proof_admissible || old.epoch == unfenced;
    same_directory(old, command) && was_accepted && claimed > unfenced && is_before_recovery
}

fn same_directory(old: &Broker, command: &Register) -> bool {
    old.directories == command.directories
}

fn duplicate(old: &Broker, command: &Register) -> ApiError {
    let id = command.broker;
    let limit = format!("an id that no running broker has; this one belongs to data directory {:?}", old.directories);
    let message =
        format!("broker {id} is running with another data directory; stop it, or give this broker its own node.id");
    ApiError { message, ..ApiError::bad(ErrorCode::DuplicateBroker, "broker_id", id, limit) }
}

fn check_register(image: &MetadataImage, command: &Register) -> Result<(), ApiError> {
    let known = image.brokers.get(command.broker).is_some();
    if !known && image.brokers.iter().count() >= BROKERS_MAX {
        let limit = format!("at most {BROKERS_MAX} registered brokers");
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "broker_id", command.broker, limit));
    }
    let names: BTreeSet<&str> = command.listeners.iter().map(|listener| listener.name.as_str()).collect();
    if names.len() < command.listeners.len() || names.len() > LISTENERS_MAX {
        let limit = format!("at most {LISTENERS_MAX}, each with its own name");
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "listeners", command.listeners.len(), limit));
    }
    let count = command.directories.len();
    if !(1..=DIRECTORIES_MAX).contains(&count) {
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "directories", count, format!("1 to {DIRECTORIES_MAX}")));
    }
    let (least, most) = (command.min_metadata_version, command.max_metadata_version);
    let finalized = image.cluster.metadata_version;
    if (least..=most).contains(&finalized) {
        return Ok(());
    }
    let limit = format!("{finalized}, the finalized version, must be among those the broker supports");
    Err(ApiError::bad(ErrorCode::UnsupportedVersion, "metadata.version", format!("{least} to {most}"), limit))
}

/// Records one part of a restart proof. Once the proof is complete, `eviction` acts on it.
pub(crate) fn prove(
    draft: &mut Draft<MetadataImage>,
    sessions: &mut Sessions,
    command: &ProveRestart,
) -> Result<Reply, ApiError> {
    let image = draft.state();
    let broker = lookup::registration(image, command.broker, command.epoch)?;
    if !broker.proved {
        let admissible = broker.proof_admissible;
        let holds = |at: &protocol::ids::TopicPartition| {
            admissible && image.topics.partition(*at).is_some_and(|p| p.is_electable(command.broker))
        };
        let proved = command.proved.iter().copied().filter(holds);
        sessions.progress.rescan_broker(command.broker);
        let proof = sessions.proofs.entry(command.broker).or_default();
        // A part that arrives after a complete proof starts a new proof.
        if proof.epoch != command.epoch || proof.complete {
            *proof = RestartProof { epoch: command.epoch, ..RestartProof::default() };
        }
        proof.proved.extend(proved);
        proof.complete = command.last;
    }
    Ok(Reply::ProofNoted { batch_no: position(draft) })
}

/// Grants what a heartbeat asks for: to be unfenced, or to shut down. If that is not possible yet, nothing changes, and
/// the broker asks again with its next heartbeat.
pub(crate) fn heartbeat(
    draft: &mut Draft<MetadataImage>,
    sessions: &mut Sessions,
    now: Millis,
    command: &Heartbeat,
) -> Result<Reply, ApiError> {
    sessions.request_decided(command.broker);
    let broker = lookup::registration(draft.state(), command.broker, command.epoch)?.clone();
    let at = BrokerRef { broker: broker.id, epoch: broker.epoch };
    let may_join = command.wants_unfence && !command.wants_shutdown;
    match broker.state {
        BrokerState::Fenced if may_join && why_fenced(draft.state(), sessions, &broker, now).is_empty() => {
            draft.push(Fact::BrokerUnfenced(at));
            sessions.unfenced(broker.id, now);
            replaced_disks::mark(draft, &broker);
        }
        BrokerState::Active if command.wants_shutdown => draft.push(Fact::BrokerShutdownBegan(at)),
        _ => {}
    }
    let fenced = draft.state().brokers.get(broker.id).is_none_or(Broker::is_fenced);
    let at_batch = position(draft);
    let answer = HeartbeatAnswer { committed: at_batch, renews_at: at_batch, fenced, may_stop: false, error: None };
    Ok(Reply::Heartbeat { at, answer })
}

/// The reasons why a fenced broker cannot be unfenced yet, for operators. Empty if it can.
pub fn why_fenced(image: &MetadataImage, sessions: &Sessions, broker: &Broker, now: Millis) -> Vec<String> {
    let mut why = Vec::new();
    if !broker.proved {
        why.push("its restart proof is missing or not processed yet".to_owned());
    }
    let contact = sessions.contact(broker.id, broker.epoch);
    match contact {
        None => why.push("this controller has received no heartbeat from it".to_owned()),
        Some(contact) if contact.regressed => {
            why.push("its metadata went back, as if a copy of it were running; it must register again".to_owned());
        }
        Some(_) if !fencing::is_alive(sessions, broker, now) => why.push("its heartbeats have stopped".to_owned()),
        Some(contact) => {
            let needed = sessions.must_have_applied(broker.id);
            if contact.applied < needed {
                why.push(format!(
                    "it has applied metadata up to batch {}; batch {needed} holds its registration or fencing",
                    contact.applied
                ));
            }
            if !contact.wants_unfence {
                why.push("it is not ready yet: it recovers its data or applies metadata".to_owned());
            }
        }
    }
    if let Some(at) = image.topics.in_sync_replicas_on(broker.id).next() {
        why.push(format!("it has yet to leave ISRs from before it was fenced, such as that of {at}"));
    }
    why
}

#[cfg(test)]
mod tests;
