//! Damage that a restore meets: its broker tells the archivist, which checks that place next.
//!
//! Never: decides what is damaged. Invariant: no restore waits for a report, and a report is given up after a bounded time.

use super::brokers::Broker;
use super::cluster::Backed;
use super::variations::Variation;
use crate::sometimes::Sometimes;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, HistoryId, Millis};
use protocol::rpc::backup::history_id_bytes;
use protocol::rpc::pb::archivist::v1::broker_request::Request;
use protocol::rpc::pb::archivist::v1::{BrokerRequest, ReportDamage, Suspect};
use tokio::sync::oneshot;

/// How often a report is sent again, and after which pause, as in `broker/backup/shell`.
const RETRIES: u32 = 12;
const RETRY_MS: Millis = 5_000;

/// A report for the archivist, and the way to say whether it has taken it.
pub(super) type Handover = (ReportDamage, oneshot::Sender<bool>);

impl Backed {
    fn reports_damage(&self) -> bool {
        self.plan.has(Variation::ReportedDamage) && self.image().backup.running().is_some()
    }

    /// A broker begins to fill its partitions. Few objects that are damaged at random are needed for that, so this aims at one.
    pub(super) fn endanger_restore(&mut self, id: BrokerId) {
        if self.reports_damage() && self.rng.chance(15) {
            self.bucket.misses_next_pack = Some(id);
        }
    }

    /// The pack that such a broker reads next is missing until the faults end.
    pub(super) fn lose_pack_if_due(&mut self, reader: Option<BrokerId>, name: &str) {
        let is_due = |id: &mut BrokerId| reader == Some(*id) && name.contains("/packs/");
        if self.world.faults && self.bucket.misses_next_pack.take_if(is_due).is_some() {
            self.note(format_args!("{name} is missing"));
            self.bucket.damaged.insert(name.to_owned(), None);
        }
    }

    /// A broker's restore could not read some records of this history.
    pub(super) fn restore_met_damage(&mut self, broker: Broker, history: HistoryId, suspect: Suspect) {
        if self.reports_damage() {
            self.tasks.spawn(&broker.port.clone(), tell_archivist(broker, history, suspect));
        }
    }
}

async fn tell_archivist(broker: Broker, history: HistoryId, suspect: Suspect) {
    for _ in 0..=RETRIES {
        let image = broker.image().await;
        if image.backup.running().is_none_or(|backup| backup.history != history) {
            return;
        }
        let request = Some(Request::ReportDamage(ReportDamage { suspects: vec![suspect.clone()] }));
        let request = BrokerRequest { batch_no: image.batch_no.0, history: history_id_bytes(history), request };
        let archivist = image.backup.term().map(|term| term.broker);
        if let Some(to) = archivist
            && broker.ask(to, request).await.is_ok()
        {
            let taken = broker.port.with(move |run| {
                run.note(format_args!("the archivist on broker {to} has taken the report of {suspect:?}"));
                run.laws.tally.sometimes(Sometimes::RestoreReportedDamage);
            });
            return taken.await;
        }
        broker.port.timer(RETRY_MS).await;
    }
}

impl Broker {
    /// Hands a report to the archivist, if it is on this broker.
    pub(super) async fn take_damage(&self, report: ReportDamage) -> Result<(), ApiError> {
        let (reply, answer) = oneshot::channel();
        let archivist = self.archivist.lock().clone();
        let is_sent = archivist.is_some_and(|archivist| archivist.send((report, reply)).is_ok());
        if is_sent && answer.await.unwrap_or(false) {
            return Ok(());
        }
        Err(ApiError::new(ErrorCode::NotCoordinator, "no archivist here has loaded the history"))
    }
}
