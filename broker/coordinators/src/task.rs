//! Drives the coordinator of one partition (`core`): feeds it requests, the time and the metadata, sends its answers,
//! and carries out its effects.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::Millis;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::sleep;
use transport::machine;

use crate::core::load::Load;
use crate::core::{Appended, Config, Core, Effect};
use crate::decider::Decider;
use crate::handle::{Question, Waiting};
use crate::jobs::Jobs;
use crate::limits;
use crate::partition_log::CoordinatorLog;
use crate::topics::ImageTopics;

/// Work on the log that is under way.
struct Work<D> {
    append: Option<BoxFuture<'static, Result<Appended, ApiError>>>,
    read: Option<BoxFuture<'static, Result<Box<Load<D>>, ApiError>>>,
    deletion: Option<BoxFuture<'static, Result<(), ApiError>>>,
}

/// Runs a partition's coordinator until its request queue is closed. It answers nothing for the first `quiet_ms`,
/// during which the previous coordinator may still answer.
pub(crate) async fn run<D: Decider, L: CoordinatorLog, J: Jobs<D>>(
    log: Arc<L>,
    mut jobs: J,
    mut questions: mpsc::Receiver<Question<D>>,
    quiet_ms: Millis,
) {
    let answers_from = log.now().mono + quiet_ms;
    let mut core = Core::<Waiting<D>, D>::new(Config::default(), machine::random(), answers_from);
    let mut work = Work { append: None, read: None, deletion: None };
    let mut images = log.images().subscribe();
    let mut configured_at = None;
    // The latest metadata. The coordinator gets its settings from there whenever they may have changed.
    let mut latest = |core: &mut Core<Waiting<D>, D>| {
        let image = log.images().load();
        if configured_at.replace(image.batch_no) != Some(image.batch_no) {
            core.configure(D::settings_in(&image), log.now());
        }
        ImageTopics(image)
    };
    loop {
        let topics = latest(&mut core);
        core.tick(&topics, log.now());
        drop(topics);
        for effect in core.finish_turn(log.now(), log.is_leased()) {
            work.begin(&log, &mut jobs, effect);
        }
        let pause = core.due().map_or(limits::SLEEP_MS_MAX, |due| due.saturating_sub(log.now().mono));
        tokio::select! {
            biased;
            outcome = finished(&mut work.append) => core.appended(outcome, log.now()),
            outcome = finished(&mut work.read) => core.read(outcome, log.now()),
            outcome = finished(&mut work.deletion) => core.deleted(outcome, log.now()),
            done = jobs.done() => core.done(done, log.now()),
            Ok(()) = images.changed(), if core.wants_topics() => core.topics_changed(log.now()),
            question = questions.recv() => {
                let Some(Question { client, request, answer }) = question else { return };
                let topics = latest(&mut core);
                core.ask(answer, &client, request, &topics, log.now());
            }
            () = sleep(Duration::from_millis(pause.min(limits::SLEEP_MS_MAX))) => {}
        }
    }
}

impl<D: Decider> Work<D> {
    fn begin<L: CoordinatorLog>(&mut self, log: &Arc<L>, jobs: &mut impl Jobs<D>, effect: Effect<Waiting<D>, D>) {
        let log = Arc::clone(log);
        match effect {
            // Nobody receives it if the client has gone.
            Effect::Answer(waiting, answer) => _ = waiting.send(answer),
            Effect::Append(batch) => self.append = Some(Box::pin(async move { log.append(batch).await })),
            Effect::Read(load) => self.read = Some(Box::pin(read(log, load))),
            Effect::DeleteBefore(offset) => {
                self.deletion = Some(Box::pin(async move { log.delete_before(offset).await }));
            }
            Effect::Do(job) => jobs.begin(job),
            Effect::EndJobs => jobs.end(),
        }
    }
}

/// Awaits an optional future and clears it. Stays pending if there is none.
async fn finished<T>(future: &mut Option<BoxFuture<'static, T>>) -> T {
    let Some(running) = future else { return std::future::pending().await };
    let output = running.await;
    *future = None;
    output
}

/// Reads and replays the next part of the log. A long replay runs on another thread, so that other coordinators keep
/// answering.
async fn read<D: Decider, L: CoordinatorLog>(log: Arc<L>, load: Box<Load<D>>) -> Result<Box<Load<D>>, ApiError> {
    let read: Bytes = log.read(load.position()).await?;
    if !load.takes_long(&read) {
        return load.replay(&read);
    }
    let replayed = machine::blocking(move || load.replay(&read)).await;
    replayed.map_err(|_| ApiError::new(ErrorCode::ShuttingDown, "this broker is stopping"))?
}
