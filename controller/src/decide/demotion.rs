//! Removes fenced, stopping, restarted and lagging brokers from the leaderships, ISRs and ELRs that they may not keep.

use super::changes::{Work, push_changes, scan};
use super::deleted;
use super::election::Electorate;
use super::lookup::live;
use super::progress::ScanReason;
use protocol::ids::BrokerId;
use protocol::metadata::brokers::{Broker, BrokerState};
use protocol::metadata::record::{BrokerRef, Fact};
use std::collections::BTreeSet;

/// Demotes each broker that needs it. Returns false if the budget is spent.
///
/// * Brokers that are fenced or shutting down leave every ISR.
/// * Brokers that have restarted leave each ISR and ELR for which they do not prove their data. Then they count as
///   proved.
/// * Brokers that lag behind the metadata lose their leaderships if others can lead.
pub(super) fn demote(work: &mut Work<'_>) -> bool {
    let lagging = work.sessions.lagging(work.draft.state(), work.now.mono);
    work.sessions.progress.keep_lagging(&lagging);
    let brokers: Vec<Broker> = work.draft.state().brokers.iter().cloned().collect();
    brokers.iter().all(|broker| {
        let at = BrokerRef { broker: broker.id, epoch: broker.epoch };
        if !finish_restart(work, broker, &lagging) {
            return false;
        }
        match broker.state {
            BrokerState::Fenced | BrokerState::ShuttingDown => leave_isrs(work, broker.id, &lagging),
            BrokerState::Active if lagging.contains(&broker.id) => {
                scan_replicas(work, at, ScanReason::Lagging, &lagging)
            }
            BrokerState::Active => true,
        }
    })
}

/// Removes a restarted broker from the ISR and ELR of the partitions that its proof does not name, and then marks the
/// broker as proved. Returns true when that is finished, or if there is no complete proof to act on.
fn finish_restart(work: &mut Work<'_>, broker: &Broker, lagging: &BTreeSet<BrokerId>) -> bool {
    let at = BrokerRef { broker: broker.id, epoch: broker.epoch };
    let complete = work.sessions.complete_proof(at).is_some();
    if !broker.is_fenced() || broker.proved || !complete {
        return true;
    }
    let done = scan_replicas(work, at, ScanReason::Unproved, lagging) && deleted::drop_unproved(work, at);
    if done {
        work.push(Fact::BrokerProved(at));
        work.sessions.proofs.remove(&at.broker);
    }
    done
}

/// Removes a broker from every ISR, which also ends its leaderships. Returns true when it is in no ISR any more.
fn leave_isrs(work: &mut Work<'_>, broker: BrokerId, lagging: &BTreeSet<BrokerId>) -> bool {
    let image = work.draft.state();
    let in_sync = |after| image.topics.in_sync_replicas_on_after(broker, after);
    let (changes, _) = scan(&mut work.budget, None, in_sync, |at| {
        let (topic, old) = live(image, at)?;
        Electorate::new(image, topic).avoiding(lagging).elect(at.partition, old, None)
    });
    push_changes(work.draft, changes);
    work.draft.state().topics.in_sync_replicas_on(broker).next().is_none()
}

/// Continues the scan over a broker's replicas, and returns true when the scan is complete. There is only one scan for
/// each registration and reason.
fn scan_replicas(work: &mut Work<'_>, at: BrokerRef, reason: ScanReason, lagging: &BTreeSet<BrokerId>) -> bool {
    let position = work.sessions.progress.scan_of(at, reason);
    if position.done {
        return true;
    }
    let proved = work.sessions.complete_proof(at);
    let image = work.draft.state();
    let replicas = |after| image.topics.replicas_on_after(at.broker, after);
    let (changes, position) = scan(&mut work.budget, position.last, replicas, |partition| {
        let (topic, old) = live(image, partition)?;
        let unproved = match reason {
            ScanReason::Lagging if old.leader == Some(at.broker) => None,
            ScanReason::Lagging => return None,
            _ if proved.is_some_and(|p| p.contains(&partition)) => return None,
            _ if old.isr.contains(&at.broker) || old.elr.contains(&at.broker) => Some(at.broker),
            _ => return None,
        };
        Electorate::new(image, topic).avoiding(lagging).elect(partition.partition, old, unproved)
    });
    push_changes(work.draft, changes);
    work.sessions.progress.set_scan_of(at, reason, position);
    position.done
}
