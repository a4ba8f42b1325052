//! Tells the archivist what a restore or the repair of a log could not read in the running backup.
//!
//! No reader ever waits for that. A report that is lost costs only time, because the archivist's regular checks find the same damage.

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::HistoryId;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::backup::history_id_bytes;
use protocol::rpc::pb::archivist::v1::broker_request::Request;
use protocol::rpc::pb::archivist::v1::{BrokerRequest, ReportDamage, Suspect};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;

use crate::limits::{SIGHTING_RETRIES, SIGHTING_RETRY_MS, SIGHTINGS_MAX};
use crate::parts::{Backups, Question, Sighting};

/// None if nothing of it is about the backup that runs now.
fn report_of(image: &MetadataImage, sightings: &[Sighting]) -> Option<BrokerRequest> {
    let history = image.backup.running()?.history;
    let suspects: Vec<_> = sightings.iter().filter(|(of, _)| *of == history).map(|(_, one)| one.clone()).collect();
    if suspects.is_empty() {
        return None;
    }
    let request = Some(Request::ReportDamage(ReportDamage { suspects }));
    Some(BrokerRequest { batch_no: image.batch_no.0, history: history_id_bytes(history), request })
}

impl Backups {
    /// Damage in another store says nothing about the backup, even if that has a copy of its history.
    pub(crate) fn note_damage(&self, store: &str, history: HistoryId, suspect: Suspect) {
        if self.parts.context.images.load().backup.running().is_some_and(|backup| backup.store == store) {
            self.sightings.try_send((history, suspect)).ok();
        }
    }

    /// Runs until the broker ends.
    pub(crate) async fn report_damage(&self, mut sighted: mpsc::Receiver<Sighting>) {
        let mut sightings = Vec::new();
        while sighted.recv_many(&mut sightings, SIGHTINGS_MAX).await > 0 {
            let (mut outcome, mut retries) = (self.tell_archivist(&sightings).await, 0);
            while outcome.is_err() && retries < SIGHTING_RETRIES {
                sleep(Duration::from_millis(SIGHTING_RETRY_MS)).await;
                outcome = self.tell_archivist(&sightings).await;
                retries += 1;
            }
            if let Err(error) = outcome {
                tracing::warn!(%error, "the archivist could not be told of damage; run `seawall backup verify`");
            }
            sightings.clear();
        }
    }

    async fn tell_archivist(&self, sightings: &[Sighting]) -> Result<(), ApiError> {
        let image = self.parts.context.images.load();
        let Some(request) = report_of(&image, sightings) else { return Ok(()) };
        let Some(to) = image.backup.term().map(|term| term.broker) else {
            return Err(ApiError::new(ErrorCode::WrongBackupState, "no archivist is appointed"));
        };
        self.ask_broker(to, request).await.map(drop)
    }

    /// Hands a report to the archivist, if it is on this broker.
    pub(crate) async fn take_damage_here(&self, report: ReportDamage) -> Result<(), ApiError> {
        let (reply, answer) = oneshot::channel();
        self.questions.send(Question::Damage(report, reply)).await.ok();
        if answer.await.unwrap_or(false) {
            return Ok(());
        }
        let text = format!("broker {} is not the archivist, or has yet to load the history", self.parts.me);
        Err(ApiError::new(ErrorCode::NotCoordinator, text))
    }
}
