//! The commands that start, stop, describe and pin the backup: their permissions, and their lines in the audit log.
//!
//! Invariant: a backup starts only after every running broker has written to its store, and has read the history there.

use protocol::cluster_id::kafka_form;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::HistoryId;
use protocol::metadata::backup::Backup;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::backup::{check_store_name, history_id_bytes};
use protocol::rpc::pb::admin::v1::change_backup_request::Change;
use protocol::rpc::pb::admin::v1::{BackupProblem, BackupRecord, BeginBackup, ChangeBackupRequest, EndBackup};
use protocol::rpc::pb::archive::v1::{History, Pin};
use protocol::rpc::pb::archivist::v1::CheckStore;
use protocol::rpc::pb::backup::v1::*;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::sleep;
use transport::channel::backup_nodes_client;
use transport::{clock, machine};

use crate::limits::{APPLIED_MS, ARCHIVIST_POLL_MS, ARCHIVIST_SEARCH_MS, COMMAND_MS, WINDOW_MS};
use crate::parts::{Backups, Question, expect_backups, expect_encryption};
use archive::{Archive, ArchiveError, check_conditional_writes, check_pin_name};
use broker_links::within;
use broker_requests::Caller;
use store::Opened;

fn wrong_state(text: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::WrongBackupState, text)
}

fn record(image: &MetadataImage) -> Option<BackupRecord> {
    image.backup.backup.as_ref().map(BackupRecord::from)
}

/// Records a change in the audit log.
async fn audited<T>(
    change: broker_requests::audit::Change<'_>,
    changing: impl Future<Output = Result<T, ApiError>>,
) -> Result<T, ApiError> {
    let outcome = changing.await;
    change.end(outcome.as_ref().err());
    outcome
}

impl Backups {
    pub async fn start_backup(
        &self,
        caller: &Caller,
        request: StartBackupRequest,
    ) -> Result<StartBackupResponse, ApiError> {
        expect_backups(&*self.parts.context.cluster_image(caller)?)?;
        check_store_name(&request.store)?;
        let change = caller.begin_change(&request);
        audited(change, within(COMMAND_MS, "the store", self.off_shard(self.clone().begin(request)))).await
    }

    async fn begin(self, request: StartBackupRequest) -> Result<StartBackupResponse, ApiError> {
        let StartBackupRequest { store, plaintext, take_over } = request;
        let (image, opened, is_encrypted) =
            (self.parts.context.images.load(), self.open_store(&store, true).await?, !plaintext);
        if is_encrypted && opened.keys.is_empty() {
            let text = format!(
                "store {store} has no key: make one with `seawall backup keygen` and set store.{store}.key.file, or give --plaintext"
            );
            return Err(ApiError::new(ErrorCode::WrongBackupKey, text));
        }
        let mut warnings = Vec::new();
        let earlier =
            image.backup.backup.as_ref().filter(|backup| backup.store == store && backup.is_encrypted == is_encrypted);
        let continued = match earlier {
            Some(backup) => self.continued(backup, &opened, &mut warnings).await?,
            None => None,
        };
        let is_new_history = continued.is_none();
        let history = history_id_bytes(continued.unwrap_or_else(|| HistoryId(machine::uuid_v4())));
        let begin = BeginBackup {
            store: store.clone(),
            history: history.clone(),
            is_encrypted,
            take_over: take_over && !is_new_history,
        };
        self.change_backup(Change::Start(begin.clone()), true).await?;
        // This broker goes first, because it can wait for the store's own error.
        check_conditional_writes(&*opened.store, &*self.host).await?;
        self.check_brokers(&image, CheckStore { store: store.clone(), writes: true, ..Default::default() }).await?;
        if is_new_history {
            let began_ms = u64::try_from(self.parts.context.wall.time().ms).unwrap_or(0);
            let first = History { id: history.clone(), cluster_id: kafka_form(image.cluster.cluster_id), began_ms };
            Archive::create(opened.store.clone(), opened.keys.clone(), self.host.clone(), first, is_encrypted).await?;
        }
        self.check_brokers(&image, CheckStore { store: store.clone(), history: history.clone(), writes: false })
            .await?;
        self.change_backup(Change::Start(begin), false).await?;
        if take_over && is_new_history {
            warnings.push("the store has no history of this cluster to take over, so a new one has begun".to_owned());
        }
        if plaintext {
            warnings.push("whoever can read the store can read all records and the users' password hashes".to_owned());
        }
        let image = self.parts.context.images.load();
        let started =
            BackupRecord { store, history, is_encrypted, is_running: true, holds_back: image.backup.holds_back() };
        Ok(StartBackupResponse { backup: Some(started), url: opened.url, is_new_history, warnings })
    }

    /// The history of an earlier backup to the same store, unless it is gone from there.
    async fn continued(
        &self,
        backup: &Backup,
        opened: &Opened,
        warnings: &mut Vec<String>,
    ) -> Result<Option<HistoryId>, ApiError> {
        let gone = format!("store {} no longer has history {}", backup.store, backup.history);
        match Archive::open(opened.store.clone(), opened.keys.clone(), self.host.clone(), backup.history).await {
            Ok(archive) => expect_encryption(&archive, backup.is_encrypted).map(|()| Some(backup.history)),
            Err(ArchiveError::NotInBackup(_)) if backup.is_running => {
                Err(wrong_state(format!("{gone}: to begin a new one, first run `seawall backup stop`")))
            }
            Err(ArchiveError::NotInBackup(_)) => {
                warnings.push(format!("{gone}, so a new one has begun"));
                Ok(None)
            }
            Err(error) => Err(error.into()),
        }
    }

    pub async fn stop_backup(
        &self,
        caller: &Caller,
        request: StopBackupRequest,
    ) -> Result<StopBackupResponse, ApiError> {
        expect_backups(&*self.parts.context.cluster_image(caller)?)?;
        let change = caller.begin_change(&request);
        audited(change, self.change_backup(Change::Stop(EndBackup {}), false)).await?;
        Ok(StopBackupResponse { backup: record(&self.parts.context.images.load()) })
    }

    async fn change_backup(&self, change: Change, validate_only: bool) -> Result<(), ApiError> {
        let (admin, own) = (&self.parts.admin, Caller::own());
        let changed = admin.execute(&own, ChangeBackupRequest { change: Some(change), validate_only }).await?;
        if !validate_only {
            admin.applied_everywhere(changed.batch_no, Duration::from_millis(APPLIED_MS)).await;
        }
        Ok(())
    }

    /// If the archivist does not answer, the response has what the metadata says, and that problem.
    pub async fn describe(
        &self,
        caller: &Caller,
        request: DescribeBackupRequest,
    ) -> Result<DescribeBackupResponse, ApiError> {
        self.parts.context.cluster_image(caller)?;
        let asked = self.parts.context.images.load().backup.backup.clone().filter(|_| request.with_window);
        let window = async {
            let Some(backup) = asked else { return Ok(None) };
            within(WINDOW_MS, "the store", self.off_shard(self.clone().oldest_cut(backup))).await
        };
        // The right to describe the backup is not one to have cuts written.
        let request = DescribeBackupRequest { awaits_cut: false, ..request };
        let (answer, window) = tokio::join!(self.ask_archivist(request), window);
        let (image, stores) = (self.parts.context.images.load(), &self.parts.stores);
        let mut known = answer.unwrap_or_else(|error| {
            let problem = BackupProblem {
                kind: "backup-unreported".to_owned(),
                is_critical: false,
                message: format!("the archivist does not say how the backup is doing: {}", error.message),
                cure: "see `seawall cluster health`".to_owned(),
            };
            DescribeBackupResponse { problems: vec![problem], ..Default::default() }
        });
        known.restore = known.restore.take().or_else(|| self.restore_progress(&image));
        match window {
            Ok(oldest) => known.oldest = oldest,
            Err(error) => known.window_error = error.message,
        }
        Ok(DescribeBackupResponse {
            backup: record(&image),
            url: image.backup.backup.as_ref().and_then(|backup| stores.url(&backup.store)).unwrap_or_default(),
            archivist: image.backup.term().map(|term| term.broker.0),
            stores: stores.names(),
            ..known
        })
    }

    async fn oldest_cut(self, backup: Backup) -> Result<Option<CutLabel>, ApiError> {
        Ok(self.archive(&backup).await?.window().await?.0)
    }

    /// What the archivist knows, if it is on this broker.
    pub async fn describe_here(&self, request: DescribeBackupRequest) -> Result<DescribeBackupResponse, ApiError> {
        let (reply, answer) = oneshot::channel();
        self.questions.send(Question::Describe(request, reply)).await.ok();
        let absent =
            |_| ApiError::new(ErrorCode::NotCoordinator, format!("broker {} is not the archivist", self.parts.me));
        answer.await.map_err(absent)
    }

    /// What the archivist knows, wherever it is. Nothing, if the cluster needs none.
    async fn ask_archivist(&self, request: DescribeBackupRequest) -> Result<DescribeBackupResponse, ApiError> {
        let deadline = clock::now() + ARCHIVIST_SEARCH_MS;
        loop {
            let image = self.parts.context.images.load();
            let answer = match image.backup.term().map(|term| term.broker) {
                Some(to) if to == self.parts.me => self.describe_here(request).await,
                Some(to) => {
                    let call = |channel| async move { backup_nodes_client(channel).ask_archivist(request).await };
                    self.parts.transactions.peers.call(to, ARCHIVIST_SEARCH_MS, call).await
                }
                None if image.backup.running().is_some() => Err(wrong_state("none is appointed")),
                None => Ok(DescribeBackupResponse::default()),
            };
            if answer.is_ok() || clock::now() >= deadline {
                return answer;
            }
            sleep(Duration::from_millis(ARCHIVIST_POLL_MS)).await;
        }
    }

    pub async fn pin(&self, caller: &Caller, request: PinBackupRequest) -> Result<PinBackupResponse, ApiError> {
        let image = self.parts.context.cluster_image(caller)?;
        check_pin_name(&request.name)?;
        let backup = image.backup.running().cloned().ok_or_else(|| wrong_state("no backup is running"))?;
        let change = caller.begin_change(&request);
        audited(change, self.off_shard(self.clone().pin_next(backup, request.name))).await
    }

    async fn pin_next(self, backup: Backup, name: String) -> Result<PinBackupResponse, ApiError> {
        let archive = self.archive(&backup).await?;
        let cut = self.next_complete_cut(backup.history).await?;
        archive.pin(&Pin { name, cut: cut.number, lasts_ms: 0, hash: None }).await?;
        Ok(PinBackupResponse { cut: Some(cut) })
    }

    /// Waits for a complete cut that has everything that was committed before this call.
    async fn next_complete_cut(&self, history: HistoryId) -> Result<CutLabel, ApiError> {
        let (deadline, mut wanted) = (clock::now() + COMMAND_MS, None);
        loop {
            let known = self.ask_archivist(DescribeBackupRequest { awaits_cut: true, ..Default::default() }).await?;
            if self.parts.context.images.load().backup.running().is_none_or(|backup| backup.history != history) {
                return Err(wrong_state("the backup was stopped before it had a cut to pin"));
            }
            // The cut after the newest one may have been taken already.
            wanted = wanted.or(known.newest.map(|newest| newest.number + 2));
            if let Some(cut) = known.complete.filter(|cut| wanted.is_some_and(|wanted| cut.number >= wanted)) {
                return Ok(cut);
            }
            if let Some(problem) = known.problems.iter().find(|problem| problem.kind == backup::HALTED) {
                return Err(wrong_state(format!("nothing was pinned: {}", problem.message)));
            }
            if clock::now() >= deadline {
                let of_older_cuts = [
                    backup::DISPUTED,
                    backup::ERASURE_LATE,
                    backup::MENDING,
                    backup::PIN_DAMAGED,
                    backup::SUPERSEDED,
                    backup::UNREAD,
                    backup::WINDOW_DAMAGED,
                ];
                let why = known
                    .problems
                    .iter()
                    .find(|problem| !of_older_cuts.contains(&problem.kind.as_str()))
                    .map_or("it takes two rounds and their uploads", |problem| problem.message.as_str());
                return Err(wrong_state(format!(
                    "nothing was pinned, because no new cut was complete within {} s: {why}",
                    COMMAND_MS / 1_000
                )));
            }
            sleep(Duration::from_millis(ARCHIVIST_POLL_MS)).await;
        }
    }
}
