//! `ChangeBackup`, the command by which brokers start and stop the backup and see restores through, and the terms of the archivist.
//!
//! While a backup runs or a restore is under way, the last term names an active broker process, as soon as there is one. Every change may
//! be asked for twice, because its answer can be lost.

pub(super) mod deferred;
mod restores;
pub(super) mod yielding;

use super::batch::check_size;
use super::changes::Work;
use super::command::Now;
use super::resources::upgrade;
use super::sessions::Sessions;
use super::tenures::clocks;
use super::{Decide, Deciding, position};
use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::backup::{Anchor, Backup, Term};
use protocol::metadata::batch::chain;
use protocol::metadata::brokers::Broker;
use protocol::metadata::draft::Draft;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::Fact;
use protocol::rpc::backup::{check_store_name, history_id};
use protocol::rpc::pb::admin::v1 as wire;
use protocol::rpc::pb::admin::v1::change_backup_request::Change;

impl Decide for wire::ChangeBackupRequest {
    fn decide(&self, on: &mut Deciding<'_>) -> Result<wire::ChangeBackupResponse, ApiError> {
        upgrade::require(on.draft.state(), Feature::Backup, "backup and restore")?;
        let absent = || ApiError::bad(ErrorCode::InvalidRequest, "change", "absent", "a change");
        let change = self.change.as_ref().ok_or_else(absent)?;
        if self.validate_only {
            let draft = &mut Draft::new(on.draft.state().clone());
            decide(
                &mut Deciding { draft: &mut *draft, sessions: &mut *on.sessions, now: on.now, request: on.request },
                change,
            )?;
            check_size(draft.facts())?;
        } else {
            decide(on, change)?;
        }
        Ok(wire::ChangeBackupResponse { batch_no: position(on.draft).0 })
    }
}

fn decide(on: &mut Deciding<'_>, change: &Change) -> Result<(), ApiError> {
    match change {
        Change::Start(request) => start(on, request),
        Change::Stop(_) => stop(on.draft),
        Change::BeginRestore(request) => restores::begin(on, request),
        Change::EndRestore(request) => restores::end(on, request),
    }
}

fn wrong_state(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::WrongBackupState, message.into())
}

fn start(on: &mut Deciding<'_>, request: &wire::BeginBackup) -> Result<(), ApiError> {
    check_store_name(&request.store)?;
    let running = on.draft.state().backup.running().cloned();
    let new = Backup {
        store: request.store.clone(),
        history: history_id(&request.history)?,
        is_encrypted: request.is_encrypted,
        is_running: true,
        holds_back: running.as_ref().is_none_or(|old| old.holds_back),
    };
    match running {
        None => on.draft.push(Fact::BackupSet(new)),
        Some(old) if old != new => {
            let message = format!("a backup to store {} is running; `seawall backup stop` ends it", old.store);
            return Err(wrong_state(message));
        }
        Some(_) if !request.take_over => return Ok(()),
        Some(_) => {}
    }
    // Also without `take_over`, since the last term may have been given that right for an earlier occasion.
    let term = next_term(on.draft.state(), on.sessions, on.now).ok_or_else(|| wrong_state("no broker is active"))?;
    on.draft.push(Fact::TermBegan(Term { takes_over: request.take_over, ..term }));
    Ok(())
}

fn stop(draft: &mut Draft<MetadataImage>) -> Result<(), ApiError> {
    let old = draft.state().backup.backup.clone().ok_or_else(|| wrong_state("no backup was ever started"))?;
    if old.is_running {
        draft.push(Fact::BackupSet(Backup { is_running: false, holds_back: false, ..old }));
    }
    Ok(())
}

/// Records the anchor that the archivist has asked for.
pub(super) fn anchor(work: &mut Work<'_>) {
    let (image, Some(id)) = (work.draft.state(), work.sessions.backup.report().anchor) else { return };
    let is_wanted = image.backup.running().is_some() && image.cluster.allows(Feature::Tenures);
    if is_wanted && !image.backup.has_anchor(id) && !work.budget.is_spent() {
        let after = image.batch_no;
        work.push(Fact::BackupAnchored(Anchor { id, after }));
    }
}

/// Begins a term if an archivist is needed and the last one is fenced, stopping or gone.
pub(super) fn appoint(work: &mut Work<'_>) {
    let image = work.draft.state();
    let is_needed = image.backup.running().is_some() || image.backup.running_restore().is_some();
    let is_held =
        |term: &Term| image.brokers.get(term.broker).is_some_and(|b| b.epoch == term.broker_epoch && b.is_active());
    if !is_needed || image.backup.term().is_some_and(is_held) || work.budget.is_spent() {
        return;
    }
    if let Some(term) = next_term(image, work.sessions, work.now) {
        work.push(Fact::TermBegan(term));
    }
}

/// None: no broker is active.
fn next_term(image: &MetadataImage, sessions: &Sessions, now: Now) -> Option<Term> {
    let cost = |broker: &&Broker| {
        let is_doubtful = !sessions.is_heard(broker, now.mono) || sessions.is_lagging(broker, now.mono);
        (is_doubtful, image.topics.led_count(broker.id))
    };
    let broker = image.brokers.iter().filter(|broker| broker.is_active()).min_by_key(cost)?;
    Some(Term {
        number: image.backup.terms.last().map_or(0, |last| last.number) + 1,
        id: chain(chain(image.chain_hash, broker.process_id.as_bytes()), &clocks(now)),
        broker: broker.id,
        broker_epoch: broker.epoch,
        takes_over: false,
    })
}

#[cfg(test)]
mod tests;
