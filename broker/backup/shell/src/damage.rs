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

/// Passes on together all that is waiting, and gives up on it after a limited number of retries.
async fn forward<Telling>(mut sighted: mpsc::Receiver<Sighting>, mut tell: impl FnMut(Vec<Sighting>) -> Telling)
where
    Telling: Future<Output = Result<(), ApiError>>,
{
    let mut sightings = Vec::new();
    while sighted.recv_many(&mut sightings, SIGHTINGS_MAX).await > 0 {
        let (mut outcome, mut retries) = (tell(sightings.clone()).await, 0);
        while outcome.is_err() && retries < SIGHTING_RETRIES {
            sleep(Duration::from_millis(SIGHTING_RETRY_MS)).await;
            outcome = tell(sightings.clone()).await;
            retries += 1;
        }
        if let Err(error) = outcome {
            tracing::warn!(%error, "the archivist could not be told of damage; run `seawall backup verify`");
        }
        sightings.clear();
    }
}

impl Backups {
    /// Damage in another store says nothing about the backup, even if that has a copy of its history.
    pub(crate) fn note_damage(&self, store: &str, history: HistoryId, suspect: Suspect) {
        if self.parts.context.images.load().backup.running().is_some_and(|backup| backup.store == store) {
            self.sightings.try_send((history, suspect)).ok();
        }
    }

    /// Runs until the broker ends.
    pub(crate) async fn report_damage(&self, sighted: mpsc::Receiver<Sighting>) {
        forward(sighted, |sightings| self.tell_archivist(sightings)).await;
    }

    async fn tell_archivist(&self, sightings: Vec<Sighting>) -> Result<(), ApiError> {
        let image = self.parts.context.images.load();
        let Some(request) = report_of(&image, &sightings) else { return Ok(()) };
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

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::metadata::backup::Backup;

    fn sighting(history: HistoryId, partition: u32) -> Sighting {
        (history, Suspect { partition, ..Suspect::default() })
    }

    #[test]
    fn only_damage_in_the_history_of_the_running_backup_is_reported() {
        let (ours, other) =
            (HistoryId("00000000-0000-0000-0000-000000000001".parse().expect("a UUID")), HistoryId::default());
        let (mut image, sightings) = (MetadataImage::default(), [sighting(other, 0), sighting(ours, 1)]);
        image.batch_no.0 = 7;
        assert_eq!(report_of(&image, &sightings), None);
        image.backup.backup = Some(Backup { history: ours, ..Backup::default() });
        assert_eq!(report_of(&image, &sightings), None, "the backup is stopped");
        image.backup.backup = Some(Backup { history: ours, is_running: true, ..Backup::default() });
        assert_eq!(report_of(&image, &sightings[..1]), None);
        let request = Some(Request::ReportDamage(ReportDamage { suspects: vec![sighting(ours, 1).1] }));
        let expected = BrokerRequest { batch_no: 7, history: history_id_bytes(ours), request };
        assert_eq!(report_of(&image, &sightings), Some(expected));
    }

    /// Forwards one sighting more than a report holds. Returns the size of each report that is sent if the first ones are refused.
    async fn sent(refusals: usize) -> Vec<usize> {
        let (sightings, sighted) = mpsc::channel(SIGHTINGS_MAX + 1);
        for _ in 0..=SIGHTINGS_MAX {
            sightings.try_send(sighting(HistoryId::default(), 0)).expect("there is room");
        }
        drop(sightings);
        let mut sizes = Vec::new();
        let tell = |report: Vec<Sighting>| {
            sizes.push(report.len());
            let refusal = ApiError::new(ErrorCode::NotCoordinator, "it is loading");
            std::future::ready(if sizes.len() <= refusals { Err(refusal) } else { Ok(()) })
        };
        forward(sighted, tell).await;
        sizes
    }

    #[tokio::test(start_paused = true)]
    async fn a_report_is_repeated_until_it_is_taken_or_given_up_and_then_the_next_one_follows() {
        let most = 1 + SIGHTING_RETRIES as usize;
        for (refusals, attempts) in [(0, 1), (2, 3), (most, most)] {
            assert_eq!(sent(refusals).await, [vec![SIGHTINGS_MAX; attempts], vec![1]].concat(), "{refusals} refusals");
        }
    }
}
