//! Backup and restore. Any broker answers. Starting, pinning and restoring wait for the store, so give them a timeout of
//! [`BACKUP_COMMAND_MS`](crate::limits::BACKUP_COMMAND_MS).

use super::Admin;
use super::wire::RestoreState;
use super::wire_backup::*;
use crate::error::{Effect, Error};
use crate::limits::{RESTORE_POLL_MS, RESTORE_STUCK_MS, RESTORE_UNSEEN_MS};
use crate::nodes::Node;
use std::time::Duration;

impl Admin {
    /// Starts the continuous backup. Errors: `UnknownStore`, `StoreUnreachable`, `StoreRefused`, `WrongBackupKey`, `WrongBackupState`;
    /// `UnsupportedVersion` before `metadata.version` 8.
    pub async fn start_backup(&self, request: StartBackupRequest) -> Result<StartBackupResponse, Error> {
        self.change("start backup", request, Node::start_backup).await
    }

    /// Stops the backup. What it has stored stays. Errors: `WrongBackupState`.
    pub async fn stop_backup(&self) -> Result<StopBackupResponse, Error> {
        self.change("stop backup", StopBackupRequest::default(), Node::stop_backup).await
    }

    /// The state, age and problems of the backup, and the progress of a restore.
    pub async fn describe_backup(&self, with_topics: bool) -> Result<DescribeBackupResponse, Error> {
        let request = DescribeBackupRequest { with_topics, ..Default::default() };
        self.query("describe backup", request, Node::describe_backup).await
    }

    /// Like [`Admin::describe_backup`], with the oldest cut that can be restored. The broker reads the store for that.
    pub async fn describe_backup_window(&self) -> Result<DescribeBackupResponse, Error> {
        let request = DescribeBackupRequest { with_window: true, ..Default::default() };
        self.query("describe backup", request, Node::describe_backup).await
    }

    /// Waits for a complete cut that has all that was committed before this call, and keeps it from expiring. Errors: `WrongBackupState`.
    pub async fn pin_backup(&self, name: &str) -> Result<PinBackupResponse, Error> {
        self.change("pin backup", PinBackupRequest { name: name.to_owned() }, Node::pin_backup).await
    }

    /// Plans a restore, and with `execute` begins or continues it. If the response has a `restore_id`, the records of its topics follow,
    /// and [`Admin::await_restore`] waits for them. Errors: `NotInBackup`, `UnfitForRestore`, `BackupDamaged`, and those of the store.
    pub async fn restore_backup(&self, request: RestoreBackupRequest) -> Result<RestoreBackupResponse, Error> {
        match request.execute {
            true => self.change("restore", request, Node::restore_backup).await,
            false => self.query("plan restore", request, Node::restore_backup).await,
        }
    }

    /// Ends the restore that is under way, and deletes its topics. Errors: `WrongBackupState`.
    pub async fn cancel_restore(&self) -> Result<CancelRestoreResponse, Error> {
        self.change("cancel restore", CancelRestoreRequest::default(), Node::cancel_restore).await
    }

    /// Waits until a restore has ended, however long that takes, or has a critical problem that lasts. Returns its last progress, whose
    /// state says which. `report` gets those before. The restore goes on if this is cancelled.
    /// Errors: no broker answers in time; another restore has taken its place.
    pub async fn await_restore(
        &self,
        id: &[u8],
        mut report: impl FnMut(&RestoreProgress),
    ) -> Result<RestoreProgress, Error> {
        let clock = self.cluster.clock();
        let (mut seen, mut sound) = (clock.now(), clock.now());
        loop {
            let is_it = |progress: &RestoreProgress| progress.restore.as_ref().is_some_and(|restore| restore.id == id);
            match self.describe_backup(false).await?.restore.filter(is_it) {
                Some(progress) => {
                    seen = clock.now();
                    if !progress.problems.iter().any(|problem| problem.is_critical) {
                        sound = seen;
                    }
                    let state = progress.restore.as_ref().map(|restore| restore.state());
                    if state != Some(RestoreState::Running) || seen - sound >= RESTORE_STUCK_MS {
                        return Ok(progress);
                    }
                    report(&progress);
                }
                None if clock.now() - seen < RESTORE_UNSEEN_MS => {}
                None => {
                    let (waited_ms, last) = (clock.now() - seen, "another restore has taken its place".to_owned());
                    return Err(Error::Timeout { request: "await restore", waited_ms, effect: Effect::Unknown, last });
                }
            }
            tokio::time::sleep(Duration::from_millis(RESTORE_POLL_MS)).await;
        }
    }
}
