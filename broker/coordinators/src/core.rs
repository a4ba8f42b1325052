//! The coordinator of one led partition, from the beginning of the leadership to its end, as a pure state machine. In a
//! broker `task` drives it on the partition's log, in tests also the core simulation.
//!
//! * State: the log is being read; or it is read, and another broker may still answer; or requests are served (`session`).
//! * Inputs: questions, what became of an append, a read, a deletion or a job, other topics, the time.
//! * Effects: answers, a batch to append, a part of the log to read, records to delete, jobs outside of the log.
//! * Invariants: an answer leaves only once everything that it says is committed, and while no other broker can coordinate
//!   in this partition. The same holds for jobs. The state is ahead of the log, as if every append succeeded; after one that failed, or whose
//!   outcome is unknown, the state is dropped and the log is read again.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod compaction;
pub mod load;
mod session;
mod writes;

use bytes::Bytes;
use groups::{Client, Coordinator, Now, Topics};
use kafka::error::KafkaError;
use protocol::error::ApiError;
use protocol::ids::Millis;

use crate::decider::Decider;
use crate::limits;
use broker_engine::limits::{RETRY_PAUSE_MS_MAX, RETRY_PAUSE_MS_MIN};
use load::Load;
use session::Session;

/// The answer to a request. `Err` means that the coordinator could not serve it; all other errors are inside the
/// response.
pub type Answer<D = Coordinator> = Result<<D as Decider>::Response, KafkaError>;

/// Settings of a coordinator.
#[derive(Debug, Clone, Default)]
pub struct Config<S> {
    /// The settings for groups or transactions.
    pub settings: S,
    /// The thresholds for compacting the log.
    pub log: LogSizes,
}

/// Sizes by which a coordinator compacts its log.
#[derive(Debug, Clone, Copy)]
pub struct LogSizes {
    /// The smallest log that is compacted, bytes.
    pub compacted_min: usize,
    /// Bytes of a snapshot that are written at a time.
    pub snapshot_part: usize,
}

impl Default for LogSizes {
    fn default() -> Self {
        Self { compacted_min: limits::COMPACTED_BYTES_MIN, snapshot_part: limits::SNAPSHOT_PART_BYTES }
    }
}

/// A committed batch.
#[derive(Debug, Clone, Copy)]
pub struct Appended {
    /// Offset of its first record.
    pub base: u64,
    /// Where the log began at that time.
    pub log_start: u64,
}

/// An action for the driver to carry out, in order. `W` identifies the requester that waits for an answer.
#[derive(Debug)]
pub enum Effect<W, D: Decider = Coordinator> {
    /// Tell the client at once.
    Answer(W, Answer<D>),
    /// Append this batch, wait until it is committed, and call [`Core::appended`]. One is under way at a time.
    Append(Bytes),
    /// Read committed batches from [`Load::position`] on, give them to [`Load::replay`], and call [`Core::read`].
    Read(Box<Load<D>>),
    /// Delete the records before this offset, and call [`Core::deleted`].
    DeleteBefore(u64),
    /// Start this job, and call [`Core::done`] with each of its results.
    Do(D::Job),
    /// Cancel all jobs, and discard their results.
    EndJobs,
}

#[derive(Debug)]
enum Stage<W, D: Decider> {
    /// Loading starts at this time.
    Paused(Millis),
    /// The log is being loaded.
    Loading,
    /// The log is loaded, but the previous coordinator may still be answering.
    Loaded(Box<Load<D>>),
    Serving(Box<Session<W, D>>),
}

/// Records that a snapshot has replaced. They only cost disk space, so their deletion is tried until it succeeds.
#[derive(Debug)]
struct Deletion {
    before: u64,
    /// When to retry. None while the deletion is in progress.
    retry_at: Option<Millis>,
}

/// The state machine of one coordinator. After each input call [`Core::tick`] and [`Core::finish_turn`].
#[derive(Debug)]
pub struct Core<W, D: Decider = Coordinator> {
    config: Config<D::Settings>,
    seed: u64,
    /// Until this time, the previous coordinator may still be answering.
    answers_from: Millis,
    stage: Stage<W, D>,
    /// Consecutive failures to load the log, and the backoff after the next one.
    failures: usize,
    pause: Millis,
    deletion: Option<Deletion>,
    effects: Vec<Effect<W, D>>,
}

impl<W, D: Decider> Core<W, D> {
    /// Starts a leadership that answers requests from `answers_from` on. The seed must be random, because it makes
    /// member ids unique.
    pub fn new(config: Config<D::Settings>, seed: u64, answers_from: Millis) -> Self {
        Self {
            config,
            seed,
            answers_from,
            stage: Stage::Paused(0),
            failures: 0,
            pause: RETRY_PAUSE_MS_MIN,
            deletion: None,
            effects: Vec::new(),
        }
    }

    /// Applies new settings, in any stage.
    pub fn configure(&mut self, settings: D::Settings, now: Now) {
        if let Stage::Serving(session) = &mut self.stage {
            session.configure(settings.clone(), now);
        }
        self.config.settings = settings;
    }

    /// A client asks. While the log is being read, it is refused.
    pub fn ask(&mut self, waits: W, client: &Client, request: D::Request, topics: &dyn Topics, now: Now) {
        let refused = match &mut self.stage {
            Stage::Serving(session) => session.ask(waits, client, request, topics, now),
            _ => Some((waits, KafkaError::CoordinatorLoadInProgress)),
        };
        self.effects.extend(refused.map(|(waits, error)| Effect::Answer(waits, Err(error))));
    }

    /// Reports the outcome of [`Effect::Append`]. After an error, the batch may still be in the log.
    pub fn appended(&mut self, outcome: Result<Appended, ApiError>, now: Now) {
        let appended = match outcome {
            Ok(appended) => appended,
            Err(error) => return self.failed(&error, now.mono),
        };
        if let Stage::Serving(session) = &mut self.stage {
            return session.appended(appended);
        }
        // Neighbouring seeds give ids that have nothing in common.
        self.seed = self.seed.wrapping_add(1);
        let load = Load::new(&self.config, self.seed, appended);
        self.effects.push(Effect::Read(Box::new(load)));
    }

    /// Reports the outcome of [`Effect::Read`].
    pub fn read(&mut self, outcome: Result<Box<Load<D>>, ApiError>, now: Now) {
        match outcome {
            Ok(load) if load.is_complete() => self.stage = Stage::Loaded(load),
            Ok(load) => self.effects.push(Effect::Read(load)),
            Err(error) => self.failed(&error, now.mono),
        }
    }

    /// Reports the outcome of [`Effect::DeleteBefore`].
    pub fn deleted(&mut self, outcome: Result<(), ApiError>, now: Now) {
        let Some(deletion) = &mut self.deletion else { return };
        match outcome {
            Ok(()) => self.deletion = None,
            Err(error) => {
                tracing::debug!(%error, before = deletion.before, "compacted records stay for a while");
                deletion.retry_at = Some(now.mono + limits::TRIM_RETRY_MS);
            }
        }
    }

    /// Reports a result of [`Effect::Do`].
    pub fn done(&mut self, done: D::Done, now: Now) {
        if let Stage::Serving(session) = &mut self.stage {
            session.done(done, now);
        }
    }

    /// Whether it wants to hear of newer metadata.
    pub fn wants_topics(&self) -> bool {
        matches!(&self.stage, Stage::Serving(session) if session.wants_topics())
    }

    /// There is newer metadata.
    pub fn topics_changed(&mut self, now: Now) {
        if let Stage::Serving(session) = &mut self.stage {
            session.topics_changed(now.mono);
        }
    }

    /// When the next turn is due if there is no other input.
    pub fn due(&self) -> Option<Millis> {
        let due = match &self.stage {
            Stage::Paused(until) => Some(*until),
            Stage::Loading => None,
            Stage::Loaded(_) => Some(self.answers_from),
            Stage::Serving(session) => session.due(),
        };
        let retry_at = self.deletion.as_ref().and_then(|deletion| deletion.retry_at);
        due.into_iter().chain(retry_at).min()
    }

    /// Does what is due.
    pub fn tick(&mut self, topics: &dyn Topics, now: Now) {
        if let Some(deletion) = &mut self.deletion
            && deletion.retry_at.take_if(|retry_at| *retry_at <= now.mono).is_some()
        {
            self.effects.push(Effect::DeleteBefore(deletion.before));
        }
        match &mut self.stage {
            Stage::Paused(until) if *until <= now.mono => match load::first_batch::<D>(now.wall) {
                Ok(batch) => {
                    self.stage = Stage::Loading;
                    self.effects.push(Effect::Append(batch));
                }
                Err(error) => self.failed(&error, now.mono),
            },
            Stage::Loaded(_) if self.answers_from <= now.mono => self.serve(now),
            _ => {}
        }
        if let Stage::Serving(session) = &mut self.stage {
            session.tick(topics, now);
            let late = session.give_up(now.mono).into_iter();
            self.effects.extend(late.map(|waits| Effect::Answer(waits, Err(KafkaError::CoordinatorLoadInProgress))));
        }
    }

    fn serve(&mut self, now: Now) {
        if let Stage::Loaded(load) = std::mem::replace(&mut self.stage, Stage::Loading) {
            (self.failures, self.pause) = (0, RETRY_PAUSE_MS_MIN);
            let (mut decider, compaction) = load.finish();
            // The settings may have changed while the log was loaded.
            decider.configure(self.config.settings.clone(), now);
            self.stage = Stage::Serving(Box::new(Session::new((decider, compaction), now)));
        }
    }

    /// Ends a turn: returns what is to be done. `is_leased`: this broker still leads, and its lease rules out every
    /// other leader.
    pub fn finish_turn(&mut self, now: Now, is_leased: bool) -> Vec<Effect<W, D>> {
        if let Stage::Serving(session) = &mut self.stage {
            self.effects.extend(session.take_ready(is_leased));
            let batch = session.begin_append(now, self.deletion.is_none());
            if let Some(before) = session.take_replaced() {
                self.deletion = Some(Deletion { before, retry_at: None });
                self.effects.push(Effect::DeleteBefore(before));
            }
            match batch {
                Some(Ok(batch)) => self.effects.push(Effect::Append(batch)),
                Some(Err(error)) => self.failed(&error, now.mono),
                None => {}
            }
        }
        std::mem::take(&mut self.effects)
    }

    /// Handles a failed append or read: the log is loaded again, and waiting clients must retry.
    fn failed(&mut self, error: &ApiError, now: Millis) {
        if let Stage::Serving(session) = std::mem::replace(&mut self.stage, Stage::Paused(now)) {
            let answers = session.end(error).into_iter();
            self.effects.push(Effect::EndJobs);
            return self.effects.extend(answers.map(|(waits, error)| Effect::Answer(waits, Err(error))));
        }
        self.failures += 1;
        if self.failures == limits::LOAD_FAILURES_QUIET {
            tracing::warn!(topic = D::TOPIC, %error, "a coordinator cannot read its log; clients have to wait");
        }
        self.stage = Stage::Paused(now + self.pause);
        self.pause = (self.pause * 2).min(RETRY_PAUSE_MS_MAX);
    }
}
