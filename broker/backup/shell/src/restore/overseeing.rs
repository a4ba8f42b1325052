//! Runs the overseer of a restore while this broker is the archivist.
//!
//! Invariant: every job has one result, within a bounded time, unless the overseer ends first. A former overseer that has not heard of
//! its successor does no harm, since both ask for the same.

use parking_lot::Mutex;
use protocol::error::ApiError;
use protocol::ids::TopicId;
use protocol::metadata::backup::Restore;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::pb::admin::v1::{BackupProblem, ChangeBackupRequest, ChangeBackupResponse};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;
use transport::clock;

use crate::limits::RESTORE_STORE_RETRY_MS;
use crate::parts::Backups;
use broker_requests::Caller;
use restore::limits::{PIN_ATTEMPT_MS, PIN_RETRY_MS};
use restore::{Done, Goal, Job, Overseer};

impl Backups {
    pub(super) async fn oversee_restores(&self) {
        let mut applied = self.parts.context.images.subscribe();
        loop {
            let image = self.parts.context.images.load();
            let overseer = self.overseen(&image).and_then(|_| Overseer::new(&image));
            drop(image);
            if let Some(overseer) = overseer {
                let (restore, unpinned) = (overseer.restore().clone(), Mutex::default());
                tokio::select! {
                    biased;
                    () = self.oversee(overseer, &unpinned) => {}
                    () = self.keep_pinned(&restore, &unpinned) => {}
                }
            } else if applied.changed().await.is_err() {
                return;
            }
        }
    }

    /// The restore that this broker has to oversee.
    fn overseen<'i>(&self, image: &'i MetadataImage) -> Option<&'i Restore> {
        image.backup.running_restore().filter(|_| image.backup.term().is_some_and(|term| term.broker == self.parts.me))
    }

    async fn oversee(&self, mut overseer: Overseer, unpinned: &Mutex<Option<BackupProblem>>) {
        let (id, mut running, mut finished) = (overseer.restore().id, JoinSet::new(), None);
        tracing::info!(restore = %id, cut = overseer.restore().cut, "this broker oversees a restore");
        loop {
            let (image, now) = (self.parts.context.images.load(), self.host.now_ms());
            if self.overseen(&image).is_none_or(|restore| restore.id != id) {
                return;
            }
            let mut jobs = overseer.set_image(&image, now);
            jobs.extend(finished.take().map(|done| overseer.done(done, now)).unwrap_or_default());
            for job in jobs {
                running.spawn(self.clone().run_restore_job(job));
            }
            let mut progress = overseer.progress(now);
            progress.problems.extend(unpinned.lock().clone());
            *self.restores.overseen.lock() = progress;
            // Rounds follow each other closely, so there is no need to wake for images.
            let wait_ms = overseer.next_deadline().map_or(RESTORE_STORE_RETRY_MS, |at| at.saturating_sub(now));
            finished = tokio::select! {
                biased;
                Some(Ok(done)) = running.join_next() => Some(done),
                () = sleep(Duration::from_millis(wait_ms)) => None,
            };
        }
    }

    /// Never ends.
    async fn keep_pinned(&self, restore: &Restore, unpinned: &Mutex<Option<BackupProblem>>) {
        loop {
            let wall_ms = u64::try_from(clock::wall_ms()).unwrap_or(0);
            let renewing =
                async { restore::renew_pin(&self.source(&restore.store, false).await?, restore, wall_ms).await };
            let problem = renewing.await.err().map(|error| restore::pin_problem(restore, &error));
            let pause_ms = if problem.is_some() { PIN_RETRY_MS } else { PIN_ATTEMPT_MS };
            *unpinned.lock() = problem;
            sleep(Duration::from_millis(pause_ms)).await;
        }
    }

    async fn run_restore_job(self, job: Job) -> Done {
        match job {
            Job::AskBroker { id, to, request } => Done::Broker(id, self.ask_broker(to, request).await),
            Job::Command { id, request } => Done::Command(id, self.change_restore(request).await),
            Job::Load { id, restore, topics } => Done::Loaded(id, self.load_goal(&restore, &topics).await),
        }
    }

    async fn load_goal(&self, restore: &Restore, topics: &BTreeSet<TopicId>) -> Result<Goal, ApiError> {
        let source = self.source(&restore.store, false).await?;
        restore::load_goal(&source, restore, topics).await
    }

    /// Gives a command that only brokers may give.
    pub(super) async fn change_restore(&self, request: ChangeBackupRequest) -> Result<ChangeBackupResponse, ApiError> {
        self.parts.admin.execute(&Caller::own(), request).await
    }
}
