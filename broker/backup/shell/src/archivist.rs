//! Runs the archivist while the present term is this process's, and runs its jobs.
//!
//! Invariant: every job has one result, within a bounded time, unless the term ends first.

use futures_util::FutureExt;
use protocol::error::ApiError;
use protocol::metadata::backup::{Backup, Term};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::pb::backup::v1::DescribeBackupResponse;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;
use transport::{clock, machine};

use crate::limits::{LINKS_PATIENCE_MS, REPORT_INTERVAL_MS};
use crate::parts::{Backups, Question};
use crate::reports::Reporter;
use backup::{Archivist, Done, Job, Now, StoreDone, StoreJob, Tuning, run_store_job};
use broker_links::within;
use broker_membership::handles::BackupReports;

/// The running backup, without what changes within a term.
fn backup_of(image: &MetadataImage) -> Option<Backup> {
    image.backup.running().map(|backup| Backup { holds_back: false, ..backup.clone() })
}

impl Backups {
    /// Runs until the broker ends.
    pub(crate) async fn run_archivist(&self, mut questions: mpsc::Receiver<Question>, reports: BackupReports) {
        let mut applied = self.parts.context.images.subscribe();
        loop {
            let term = self.own_term(&self.parts.context.images.load());
            if let Some(term) = term {
                tracing::info!(term = term.number, "this broker is the archivist");
                let mut reporter = Reporter::new(term.number, &reports, &self.writing.metrics);
                self.serve(term, &mut questions, &mut reporter).await;
                continue;
            }
            tokio::select! {
                biased;
                Ok(()) = applied.changed() => {}
                Some(_) = questions.recv() => {}
                else => return,
            }
        }
    }

    /// Ends with the term, or with the backup. A term in which only a restore runs has nothing but reports.
    async fn serve(&self, term: Term, questions: &mut mpsc::Receiver<Question>, reporter: &mut Reporter<'_>) {
        let images = &self.parts.context.images;
        let (mut applied, mut image) = (images.subscribe(), images.load());
        let backup = backup_of(&image);
        let begin =
            |_| Archivist::new(term, MetadataImage::clone(&image), Tuning::default(), machine::random(), self.now());
        let mut archivist = backup.as_ref().map(begin);
        let (mut running, mut finished, mut report_at) = (JoinSet::new(), None, 0);
        loop {
            let (newest, now) = (images.load(), self.now());
            if self.own_term(&newest) != Some(term) || backup_of(&newest) != backup {
                return;
            }
            if let Some((archivist, backup)) = archivist.as_mut().zip(backup.as_ref()) {
                if newest.batch_no != image.batch_no {
                    archivist.set_image(MetadataImage::clone(&newest));
                }
                let mut jobs = finished.take().map(|done| archivist.done(done, now)).unwrap_or_default();
                jobs.extend(archivist.tick(now));
                for job in jobs {
                    running.spawn(self.clone().run_job(backup.clone(), job));
                }
            }
            image = newest;
            if now.mono >= report_at {
                reporter.report(
                    &self.described(archivist.as_ref(), false),
                    archivist.as_ref().and_then(Archivist::wanted_anchor),
                );
                report_at = now.mono + REPORT_INTERVAL_MS;
            }
            let wake_at =
                archivist.as_ref().and_then(Archivist::next_deadline).map_or(report_at, |at| at.min(report_at));
            tokio::select! {
                biased;
                Some(Ok(done)) = running.join_next() => finished = Some(done),
                Ok(()) = applied.changed() => {}
                Some(question) = questions.recv() => self.answer_question(question, archivist.as_mut()),
                () = sleep(Duration::from_millis(wake_at.saturating_sub(clock::now()))) => {}
            }
        }
    }

    fn answer_question(&self, question: Question, mut archivist: Option<&mut Archivist>) {
        match question {
            Question::Describe(request, reply) => {
                if let Some(archivist) = archivist.as_mut().filter(|_| request.awaits_cut) {
                    archivist.hurry();
                }
                reply.send(self.described(archivist.as_deref(), request.with_topics)).ok();
            }
            Question::Damage(report, reply) => {
                reply.send(archivist.is_some_and(|archivist| archivist.take_damage(report, self.now()))).ok();
            }
        }
    }

    fn now(&self) -> Now {
        let (context, mono) = (&self.parts.context, clock::now());
        let wall = u64::try_from(context.wall.time().ms).unwrap_or(0);
        Now { mono, wall, has_lease: mono < context.lease.get().valid_until }
    }

    fn described(&self, archivist: Option<&Archivist>, with_topics: bool) -> DescribeBackupResponse {
        let described = archivist.map(|archivist| archivist.describe(with_topics, self.now())).unwrap_or_default();
        DescribeBackupResponse { restore: self.restore_progress(&self.parts.context.images.load()), ..described }
    }

    async fn run_job(self, backup: Backup, job: Job) -> Done {
        match job {
            Job::AskBroker { id, to, request } => Done::Broker(id, self.ask_broker(to, request).await),
            Job::AskLinks { id } => {
                let describing = self.parts.links.describe_cuts();
                Done::Links(id, within(LINKS_PATIENCE_MS, "the coordinator of links", describing).await)
            }
            Job::Store { id, job } => Done::Store(id, self.call_store(&backup, job).await),
        }
    }

    async fn call_store(&self, backup: &Backup, job: StoreJob) -> Result<StoreDone, ApiError> {
        let archive = self.archive(backup).await?;
        // These decrypt whole packs, and the steps of a cut must not wait for that.
        let is_long =
            matches!(job, StoreJob::Check(_) | StoreJob::Review(_) | StoreJob::Map { .. } | StoreJob::Repack(_));
        // Boxed, so that it is compiled once.
        let running = async move { run_store_job(&archive, job).await }.boxed();
        if is_long { self.off_shard(running).await } else { running.await }
    }
}
