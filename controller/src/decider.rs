//! The loop that makes decisions, and the only writer of the metadata log. Each round takes the waiting commands, has `decide` make facts
//! of them, writes those as one Raft entry, and answers once the entry was applied.
//!
//! Before its first decision as leader, and after a write that was refused, the loop passes the read barrier. After a write of unknown
//! outcome it first finds out that outcome by writing another entry.

mod handle;

pub use handle::{DeciderHandle, Outcome};

use crate::clock;
use crate::decide::batch::{Plan, fits_on_full_disk, run_batch, run_on_full_disk};
use crate::decide::clock_readings;
use crate::decide::command::Command;
use crate::decide::events::{self, Recorder, Round};
use crate::decide::limits::COMMANDS_MAX;
use crate::decide::sessions::Sessions;
use crate::decide::survival::goals::settings_of_new_cluster;
use crate::history_check::HistoryCheck;
use crate::limits::{BARRIER_RETRY, COMMAND_QUEUE_MAX, DOUBT_PAUSE, GATHER_MIN, GATHER_TIME, UNWRITTEN_BATCH_PAUSE};
use crate::quorum::{Lead, Quorum, Verdict, WriteError};
use bytes::Bytes;
use handle::Request;
use parking_lot::Mutex;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::Millis;
use protocol::metadata::backup::Tenure;
use protocol::metadata::batch::MetadataBatch;
use protocol::metadata::events::Event;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{ClusterFormed, Fact, METADATA_VERSION_MAX};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use uuid::Uuid;

/// The deciding loop. [`DeciderHandle`] sends it commands.
pub struct Decider {
    queue: mpsc::Receiver<Request>,
    sessions: Arc<Mutex<Sessions>>,
    active: watch::Sender<Option<u64>>,
    quorum: Arc<Quorum>,
    history: Arc<HistoryCheck>,
    cluster_id: Uuid,
    tick: Duration,
    waiting: VecDeque<Request>,
    /// Number of commands in the last round.
    last: usize,
    recorder: Recorder,
}

/// Why deciding in a term ended.
pub(crate) enum Ended {
    /// Another controller leads, or none.
    LostLead,
    /// A batch was certainly not applied: pass the barrier again.
    Refused,
    /// A batch may have been written: find out before the next decision.
    Unknown,
    /// Brokers know of confirmed changes that are missing here: decide nothing more in this term.
    LostChanges,
    /// Every handle is gone.
    Closed,
}

impl Decider {
    /// A decider and its handle.
    pub fn new(quorum: Arc<Quorum>, sessions: Sessions, cluster_id: Uuid) -> (Self, DeciderHandle) {
        let history = HistoryCheck::new(Arc::clone(&quorum));
        let tick = Duration::from_millis((sessions.timers().lease_ms / 4).max(1));
        let sessions = Arc::new(Mutex::new(sessions));
        let (sender, queue) = mpsc::channel(COMMAND_QUEUE_MAX);
        let (active, watcher) = watch::channel(None);
        let handle = DeciderHandle {
            queue: sender,
            sessions: Arc::clone(&sessions),
            active: watcher,
            quorum: Arc::clone(&quorum),
            history: Arc::clone(&history),
        };
        let (waiting, recorder) = (VecDeque::new(), Recorder::default());
        (Self { queue, sessions, active, quorum, history, cluster_id, tick, waiting, last: 0, recorder }, handle)
    }

    /// Runs until every handle is gone.
    pub async fn run(mut self) {
        let mut lead = self.quorum.lead();
        // The term in which a write had an unknown outcome. In a later term, the read barrier is enough to know it.
        let mut unresolved = None;
        loop {
            let now = lead.borrow_and_update().clone();
            let Lead::Me { term } = now else {
                let refusal = ApiError::new(ErrorCode::NotController, "this controller is not active");
                if self.refuse_until(&mut lead, &refusal).await { continue } else { return }
            };
            if let Some(why) = self.history.lost_in(term) {
                if self.refuse_until(&mut lead, &HistoryCheck::refusal(&why)).await { continue } else { return }
            }
            let known = match unresolved {
                Some(written_in) if written_in == term => self.quorum.resolve_write(term).await,
                _ => self.quorum.barrier(term).await,
            };
            if known.is_err() {
                self.refuse_queued();
                tokio::time::sleep(BARRIER_RETRY).await;
                continue;
            }
            unresolved = None;
            self.sessions.lock().takeover(&self.quorum.committed(), transport::clock::now());
            self.active.send_replace(Some(term));
            let now_ms = self.date();
            self.recorder.take_over(&self.quorum.committed(), self.quorum.me().id, term, now_ms);
            self.log_events(now_ms);
            let ended = self.decide_in(term, &mut lead).await;
            self.active.send_replace(None);
            self.sessions.lock().step_down();
            // No further round may come to log the totals.
            self.log_events(Millis::MAX);
            self.refuse_queued();
            match ended {
                Ended::LostLead => tracing::info!(term, "this controller is no longer active"),
                Ended::Refused => {
                    tracing::warn!(term, "a batch was not applied: passing the read barrier again");
                    tokio::time::sleep(DOUBT_PAUSE).await;
                }
                Ended::Unknown => {
                    tracing::warn!(term, "the outcome of a write is unknown: finding it out before deciding again");
                    unresolved = Some(term);
                    tokio::time::sleep(DOUBT_PAUSE).await;
                }
                Ended::LostChanges => {}
                Ended::Closed => return,
            }
        }
    }

    /// Refuses commands that were not decided.
    fn refuse_queued(&mut self) {
        let refusal = ApiError::new(ErrorCode::NotController, "leadership moved");
        while let Ok(request) = self.queue.try_recv() {
            self.waiting.push_back(request);
        }
        self.waiting.drain(..).for_each(|request| reply(request, Err(refusal.clone())));
    }

    /// Refuses commands until leadership changes. False: every handle is gone.
    async fn refuse_until(&mut self, lead: &mut watch::Receiver<Lead>, refusal: &ApiError) -> bool {
        loop {
            tokio::select! {
                changed = lead.changed() => return changed.is_ok(),
                request = self.queue.recv() => match request {
                    Some(request) => reply(request, Err(refusal.clone())),
                    None => return false,
                },
            }
        }
    }

    async fn decide_in(&mut self, term: u64, lead: &mut watch::Receiver<Lead>) -> Ended {
        if let Err(ended) = self.form_cluster(term).await {
            return ended;
        }
        let mut ticks = tokio::time::interval_at(self.quorum.next_heartbeat(), self.tick);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
        // The first round does not wait for a tick, since partitions may be waiting for a leader.
        let mut more = true;
        loop {
            if *lead.borrow_and_update() != (Lead::Me { term }) {
                return Ended::LostLead;
            }
            if !more && self.waiting.is_empty() {
                tokio::select! {
                    _ = ticks.tick() => {}
                    changed = lead.changed() => match changed {
                        Ok(()) => continue,
                        Err(_) => return Ended::Closed,
                    },
                    request = self.queue.recv() => match request {
                        Some(request) => self.waiting.push_back(request),
                        None => return Ended::Closed,
                    },
                }
            }
            self.take_queued();
            self.gather().await;
            if self.history.lost_in(term).is_some() {
                return Ended::LostChanges;
            }
            metrics::gauge!(crate::metrics::EVENT_QUEUE_SIZE).set((self.waiting.len() + self.queue.len()) as f64);
            match self.one_round(term).await {
                Ok(goes_on) => more = goes_on,
                Err(ended) => return ended,
            }
        }
    }

    fn take_queued(&mut self) {
        while self.waiting.len() < COMMANDS_MAX
            && let Ok(request) = self.queue.try_recv()
        {
            self.waiting.push_back(request);
        }
    }

    /// Callers that were answered together often ask again together. Waits a moment for all of them, since an entry for the first few costs
    /// every controller as much as one for all.
    async fn gather(&mut self) {
        let expected = self.last / 2;
        if self.waiting.is_empty() || self.waiting.len() >= expected || expected < GATHER_MIN {
            return;
        }
        let more = async {
            while self.waiting.len() < expected
                && let Some(request) = self.queue.recv().await
            {
                self.waiting.push_back(request);
            }
        };
        let _fewer_came = tokio::time::timeout(GATHER_TIME, more).await;
        self.take_queued();
    }

    /// Decides, writes, answers. True: the next round has work already.
    async fn one_round(&mut self, term: u64) -> Result<bool, Ended> {
        let image = self.quorum.committed();
        let count = self.waiting.len().min(COMMANDS_MAX);
        let mut commands: Vec<Command> = self.waiting.iter().take(count).map(|r| r.command.clone()).collect();
        if commands.is_empty() {
            commands.push(Command::Tick);
        }
        let (Plan { facts, replies, more }, recorder) = self.plan(&image, &commands);
        let decided: Vec<Request> = self.waiting.drain(..replies.len().min(count)).collect();
        self.last = decided.len();
        let is_unwritten = facts.is_empty();
        let outcome = if is_unwritten {
            self.still_leads(term, !decided.is_empty()).await
        } else {
            let batch = MetadataBatch { base: image.batch_no, facts };
            self.write(term, &batch).await
        };
        match outcome {
            Ok(()) => {
                self.sessions.lock().batch_finished(true);
                decided.into_iter().zip(replies).for_each(|(request, outcome)| reply(request, outcome));
                self.recorder = recorder;
                self.log_events(self.date());
                if is_unwritten && !self.waiting.is_empty() {
                    tokio::time::sleep(UNWRITTEN_BATCH_PAUSE).await;
                }
                Ok(more || !self.waiting.is_empty())
            }
            Err((error, ended)) => {
                decided.into_iter().for_each(|request| reply(request, Err(error.clone())));
                Err(ended)
            }
        }
    }

    /// Decides a batch and adds its events. The recorder that is returned counts once the batch is applied.
    fn plan(&self, image: &MetadataImage, commands: &[Command]) -> (Plan, Recorder) {
        let is_disk_full = self.quorum.refuses_writes();
        let mut sessions = self.sessions.lock();
        let now = clock::now();
        let mut plan = match is_disk_full {
            false => run_batch(image, &mut sessions, now, commands),
            true => run_on_full_disk(image, &mut sessions, now, commands, &disk_full()),
        };
        let round = Round::of(&plan, image, &sessions, now, commands);
        let mut recorder = self.recorder.clone();
        recorder.record(&round, &plan.facts);
        if !is_disk_full {
            recorder.append_to(&round, &mut plan.facts);
            clock_readings::append_to(&mut plan, image, &sessions, now, commands);
        }
        (plan, recorder)
    }

    /// The time by the clock that dates events.
    fn date(&self) -> Millis {
        self.sessions.lock().date(clock::now())
    }

    /// Logs new events, and the totals of those that took several batches and are over at this time.
    fn log_events(&mut self, now_ms: Millis) {
        self.recorder.take_totals(now_ms).iter().for_each(|event| log_event(event, "total of event"));
        self.recorder.take_new().iter().for_each(|event| log_event(event, "event"));
    }

    /// Replies without facts describe the image, so no other controller may have changed it meanwhile.
    async fn still_leads(&self, term: u64, anyone_asks: bool) -> Result<(), (ApiError, Ended)> {
        if !anyone_asks || self.quorum.is_fresh(term) || self.quorum.barrier(term).await.is_ok() {
            return Ok(());
        }
        Err((ApiError::new(ErrorCode::NotController, "the quorum does not answer"), Ended::LostLead))
    }

    /// Writes what was decided. An error has the answer for the callers, and how the loop goes on.
    pub(crate) async fn write(&self, term: u64, batch: &MetadataBatch) -> Result<(), (ApiError, Ended)> {
        let unknown = |text: String| ApiError::new(ErrorCode::OutcomeUnknown, text);
        let bytes = Bytes::from(batch.encode());
        let written = match fits_on_full_disk(&batch.facts) {
            true => self.quorum.write_on_full_disk(term, bytes).await,
            false => self.quorum.write(term, bytes).await,
        };
        let (error, ended) = match written {
            Ok(Verdict::Applied { .. }) => {
                metrics::counter!(crate::metrics::BATCHES_WRITTEN).increment(1);
                return Ok(());
            }
            Ok(Verdict::Dropped { base, at }) => {
                metrics::counter!(crate::metrics::BATCHES_DROPPED).increment(1);
                let text = format!("the batch was decided on {base}, the image was at {at}: ask the controller again");
                (unknown(text), Ended::Refused)
            }
            Ok(Verdict::NoBatch) => (unknown("the entry was applied as no batch".to_owned()), Ended::Unknown),
            Err(WriteError::NotLeader { term }) => {
                let text = format!("leadership of term {term} ended before the batch was written");
                (ApiError::new(ErrorCode::NotController, text), Ended::Refused)
            }
            Err(WriteError::DiskFull) => (disk_full(), Ended::Refused),
            Err(WriteError::Unknown(text)) => (unknown(text), Ended::Unknown),
        };
        if matches!(ended, Ended::Refused) {
            self.sessions.lock().batch_finished(false);
        }
        Err((error, ended))
    }

    /// Writes the first facts of a new cluster.
    async fn form_cluster(&mut self, term: u64) -> Result<(), Ended> {
        let image = self.quorum.committed();
        if image.cluster.is_formed() {
            return Ok(());
        }
        let formed =
            ClusterFormed { cluster_id: self.cluster_id, incarnation: 1, metadata_version: METADATA_VERSION_MAX };
        // Its id becomes the cluster's life, for which 0 means none.
        let tenure = Tenure { id: transport::machine::random().max(1), after: image.batch_no };
        let first = [Fact::ClusterFormed(formed), Fact::TenureBegan(tenure)];
        let facts = first.into_iter().chain(settings_of_new_cluster()).collect();
        let batch = MetadataBatch { base: image.batch_no, facts };
        self.write(term, &batch).await.map_err(|(_, ended)| ended)?;
        let sessions = self.sessions.lock();
        let round = Round { image: &image, sessions: &sessions, now: clock::now(), commands: Vec::new() };
        self.recorder.record(&round, &batch.facts);
        Ok(())
    }
}

fn log_event(event: &Event, message: &str) {
    let (Event { number, kind, reason, .. }, subject) = (event, events::subject(event));
    match event.is_warning {
        true => tracing::warn!(number, kind, subject, reason, "{message}"),
        false => tracing::info!(number, kind, subject, reason, "{message}"),
    }
}

fn disk_full() -> ApiError {
    ApiError::new(ErrorCode::DiskFull, WriteError::DiskFull.to_string())
}

fn reply(request: Request, outcome: Outcome) {
    metrics::histogram!(crate::metrics::EVENT_SECONDS).record(request.arrived.elapsed().as_secs_f64());
    if request.answer.send(outcome).is_err() {
        tracing::debug!("a command's caller has stopped waiting");
    }
}
