//! Compaction of a partition's log: whether it needs one, where it begins, and the switch to what it has written.
//! [`crate::disk::compactor`] does the work in between on another thread.
//!
//! Invariant: a compaction removes no tombstone that a follower may still have to copy. It is cancelled if a follower
//! subscribes that is further behind than those present at its start.

use log::{Compaction, CompactionPlan, CompactionRules, LogError};
use protocol::ids::Millis;
use protocol::metadata::configs::{CompactionConfig, TopicConfig};
use protocol::metadata::time::ExpiryTime;

use super::compaction_flaws::KnownFlaws;
use super::io::PartitionIo;
use super::{Partition, aborted};
use crate::partition::compaction_choice::{Need, need};
use broker_replica::input::Input;
use broker_replica::lease::Now;

/// What a partition knows of its compactions.
#[derive(Debug, Default)]
pub(super) struct CompactionState {
    /// None if no compaction is running, or if the running one must stop.
    running: Option<Running>,
    /// The task of the last compaction. If the next task would be the same, the last one made no progress, because a
    /// transaction in its range ends beyond it.
    tried: Option<Task>,
    /// None until something asks for them, so that other logs need no memory for them.
    pub(super) flaws: Option<Box<KnownFlaws>>,
    /// Since when health is told of the lost values in `flaws`.
    pub(super) loss_noted_since: Option<Millis>,
}

#[derive(Debug, Clone, Copy)]
struct Running {
    /// It may remove tombstones below this offset.
    removes_upto: u64,
    config: CompactionConfig,
    task: Task,
    /// It has switched segments, and has skipped no batch in them.
    has_read_all: bool,
}

/// The range of a log that a compaction covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Task {
    generation: u64,
    from: u64,
    upto: u64,
}

impl CompactionState {
    /// A follower starts to replicate from this offset. Cancels a compaction that might remove tombstones which it
    /// needs.
    pub(super) fn feeds_from(&mut self, offset: u64) {
        self.running = self.running.filter(|running| offset >= running.removes_upto);
    }

    /// Cancels a running compaction if it reaches beyond this offset.
    pub(super) fn stay_below(&mut self, offset: u64) {
        self.running = self.running.filter(|running| running.task.upto <= offset);
    }

    /// The log is about to be rewound.
    pub(super) fn cancel(&mut self) {
        (self.running, self.tried) = (None, None);
    }

    /// Applies new topic settings. Cancels a running compaction that might remove records which the new settings keep.
    pub(super) fn configure(&mut self, config: Option<CompactionConfig>) {
        let (lag, retention) = config.map_or((u64::MAX, u64::MAX), |new| (new.lag_ms, new.delete_retention_ms));
        let keeps = |before: CompactionConfig| lag > before.lag_ms || retention > before.delete_retention_ms;
        self.running = self.running.filter(|running| config.is_some() && !keeps(running.config));
    }
}

impl Partition {
    /// How much the log needs compaction; None: not at all, or it cannot be compacted.
    pub(crate) fn compaction_need(&mut self, config: &TopicConfig, time: ExpiryTime) -> Option<Need> {
        let config = config.compaction?;
        need(&self.plan_compaction(&config, u64::MAX, time)?, &config, time.ms)
    }

    fn plan_compaction(&mut self, config: &CompactionConfig, limit: u64, time: ExpiryTime) -> Option<CompactionPlan> {
        let stable = self.replica.compactable_to().filter(|_| !self.dead)?.min(self.held_from());
        let plan = self.log.compaction_plan(stable.min(limit), config.lag_ms, time.for_lifetime(config.lag_ms))?;
        Some(plan).filter(|plan| self.compaction.tried != Some(self.task(plan)))
    }

    fn task(&self, plan: &CompactionPlan) -> Task {
        Task { generation: self.log.generation(), from: plan.from, upto: plan.upto }
    }

    /// Begins a compaction of the log. None: there is nothing to compact, or it has to wait.
    pub(crate) fn begin_compaction(
        &mut self,
        config: &TopicConfig,
        time: ExpiryTime,
        now: Now,
        out: &mut dyn PartitionIo,
    ) -> Option<Compaction> {
        let config = config.compaction?;
        let plan = self.plan_compaction(&config, self.compaction_limit(now, out), time)?;
        // The first compaction that reaches a tombstone only records how long it must stay.
        let replicated = self.replica.replicated_to().min(plan.from);
        let wall_ms = time.for_lifetime(config.delete_retention_ms);
        // That may be behind, and catch up later. So a tombstone's stay counts from the latest time that it may be.
        let behind_ms = u64::try_from(out.arrival().latest.saturating_sub(wall_ms)).unwrap_or(0);
        let kept_ms = config.delete_retention_ms;
        let rules = CompactionRules {
            now_ms: wall_ms,
            delete_retention_ms: if kept_ms == 0 { 0 } else { kept_ms.saturating_add(behind_ms) },
            replicated,
            producers: self.replica.producers_last_offsets(now).collect(),
            keys_bytes: transport::memory::share(log::limits::COMPACTION_KEYS_BYTES),
        };
        self.replica.will_compact(plan.upto);
        let prepared = self.data.allow_compaction().and_then(|()| self.store_basis());
        match prepared.and_then(|()| self.log.compaction(plan.upto, rules)) {
            Ok(compaction) => {
                let running = Running { removes_upto: replicated, config, task: self.task(&plan), has_read_all: false };
                self.compaction.running = compaction.is_some().then_some(running);
                compaction
            }
            Err(error) => {
                self.compaction_failed(error, now, out);
                None
            }
        }
    }

    /// Switches the log to a segment that the compaction has ready. False: the compaction has to end.
    pub fn switch(&mut self, compaction: &mut Compaction, now: Now, out: &mut dyn PartitionIo) -> bool {
        let held_from = self.held_from();
        self.compaction.stay_below(held_from);
        if self.dead || self.compaction.running.is_none() || self.replica.rewind_due().is_some() {
            return false;
        }
        match self.log.switch(compaction) {
            Ok(None) => true,
            Ok(Some(switched)) => {
                let gone = switched.bytes_before.saturating_sub(switched.bytes_after);
                metrics::counter!(crate::metrics::COMPACTED_BYTES).increment(gone);
                if let Some(running) = &mut self.compaction.running {
                    running.has_read_all = switched.skipped.is_none();
                }
                if switched.skipped.is_some() {
                    self.note_skipped(switched.skipped);
                    self.keep_flaws(out);
                }
                self.step(Input::Compacted { forgotten: switched.forgotten }, now, out);
                // Failing to forget a transaction is harmless, because readers are never told of one that has no
                // records.
                if let Err(error) = self.forget_transactions(&switched.markers) {
                    self.compaction_failed(error, now, out);
                }
                !self.dead
            }
            Err(error) => {
                self.compaction.running = None;
                self.compaction_failed(error, now, out);
                false
            }
        }
    }

    /// Compaction has removed these markers.
    fn forget_transactions(&mut self, markers: &[u64]) -> Result<(), LogError> {
        if markers.is_empty() {
            return Ok(());
        }
        // The stored snapshot still lists these transactions, and may even consider them open.
        self.snapshot.outdate();
        aborted::forget(&mut self.log, self.at, self.replica.producers_mut().transactions_mut(), markers)
    }

    /// The compaction has ended.
    pub(crate) fn compacted(&mut self, outcome: Result<(), LogError>, now: Now, out: &mut dyn PartitionIo) {
        let ended = self.compaction.running.take();
        match outcome {
            Ok(()) => {
                self.compaction.tried = ended.map(|running| running.task);
                if ended.is_some_and(|ended| ended.has_read_all && ended.task.generation == self.log.generation()) {
                    self.note_skipped(None);
                }
            }
            Err(error) if !self.dead => self.compaction_failed(error, now, out),
            Err(_) => {}
        }
    }

    /// Handles an error of a compaction. A later compaction redoes the unfinished work.
    fn compaction_failed(&mut self, error: LogError, now: Now, out: &mut dyn PartitionIo) {
        match error {
            LogError::Damaged(damage) => {
                tracing::error!(partition = %self.at, %damage, "compaction found damage");
                if !self.awaits_repair(&damage, now, out) {
                    self.step(Input::DamageFound, now, out);
                }
            }
            error if error.shortage().is_some() => tracing::warn!(partition = %self.at, %error, "compaction waits"),
            error => self.fail("compaction", &error, out),
        }
    }
}
