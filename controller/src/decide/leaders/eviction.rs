//! Removes fenced, stopping and restarted brokers from the leaderships, ISRs and ELRs that they may not keep.

use super::electorate::Electorate;
use crate::decide::changes::{Work, push_changes, scan};
use crate::decide::lookup::live;
use crate::decide::progress::ScanReason;
use crate::decide::resources::deleted;
use protocol::ids::BrokerId;
use protocol::metadata::brokers::{Broker, BrokerState};
use protocol::metadata::record::{BrokerRef, Fact};

/// Demotes each broker that needs it. Returns false if the budget is spent.
///
/// * Brokers that are fenced or shutting down leave every ISR.
/// * Brokers that have restarted leave each ISR and ELR for which they do not prove their data. Then they count as
///   proved.
pub(crate) fn demote(work: &mut Work<'_>) -> bool {
    let brokers: Vec<Broker> = work.draft.state().brokers.iter().cloned().collect();
    brokers.iter().all(|broker| {
        if !finish_restart(work, broker) {
            return false;
        }
        match broker.state {
            BrokerState::Fenced | BrokerState::ShuttingDown => leave_isrs(work, broker.id),
            BrokerState::Active => true,
        }
    })
}

/// Removes a restarted broker from the ISR and ELR of the partitions that its proof does not name, and then marks the
/// broker as proved. Returns true when that is finished, or if there is no complete proof to act on.
fn finish_restart(work: &mut Work<'_>, broker: &Broker) -> bool {
    let at = BrokerRef { broker: broker.id, epoch: broker.epoch };
    let complete = work.sessions.complete_proof(at).is_some();
    if !broker.is_fenced() || broker.proved || !complete {
        return true;
    }
    let done = drop_unproved(work, at) && deleted::drop_unproved(work, at);
    if done {
        work.push(Fact::BrokerProved(at));
        work.sessions.proofs.remove(&at.broker);
    }
    done
}

/// Removes a broker from every ISR, which also ends its leaderships. Returns true when it is in no ISR any more.
fn leave_isrs(work: &mut Work<'_>, broker: BrokerId) -> bool {
    let (image, standing, wall) = (work.draft.state(), work.sessions.standing(), work.now.wall);
    let in_sync = |after| image.topics.in_sync_replicas_on_after(broker, after);
    let (changes, _) = scan(&mut work.budget, None, in_sync, |at| {
        let (topic, old) = live(image, at)?;
        Electorate::new(image, topic).deciding(standing, wall).doubting(&work.sessions.unconfirmed).elect(
            at.partition,
            old,
            None,
        )
    });
    push_changes(work.draft, changes);
    work.draft.state().topics.in_sync_replicas_on(broker).next().is_none()
}

/// Continues the scan over a restarted broker's replicas, and returns true when the scan is complete. There is only one scan for
/// each registration.
fn drop_unproved(work: &mut Work<'_>, at: BrokerRef) -> bool {
    let position = work.sessions.progress.scan_of(at, ScanReason::Unproved);
    if position.done {
        return true;
    }
    let proved = work.sessions.complete_proof(at);
    let (image, standing, wall) = (work.draft.state(), work.sessions.standing(), work.now.wall);
    let replicas = |after| image.topics.replicas_on_after(at.broker, after);
    let (changes, position) = scan(&mut work.budget, position.last, replicas, |partition| {
        let (topic, old) = live(image, partition)?;
        let is_member = old.isr.contains(&at.broker) || old.elr.contains(&at.broker);
        if !is_member || proved.is_some_and(|p| p.contains(&partition)) {
            return None;
        }
        Electorate::new(image, topic).deciding(standing, wall).doubting(&work.sessions.unconfirmed).elect(
            partition.partition,
            old,
            Some(at.broker),
        )
    });
    if image.brokers.get(at.broker).is_some_and(|broker| broker.proof_admissible) {
        work.sessions.unconfirmed.proofs_failed(at.broker, changes.iter().map(|(partition, _)| *partition));
    }
    push_changes(work.draft, changes);
    work.sessions.progress.set_scan_of(at, ScanReason::Unproved, position);
    position.done
}
