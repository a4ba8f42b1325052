//! One partition on one broker. The replica decides, and this module carries out its effects on the log and through
//! [`io::PartitionIo`]. The result of an effect on the log is fed to the replica before any other input, and a
//! completion counts only for the partition instance that requested it.

mod aborted;
pub(crate) mod age;
pub(crate) mod agreement;
mod compaction;
pub(crate) mod compaction_choice;
mod compaction_flaws;
mod copy_room;
mod damage;
pub mod damaged_logs;
mod effects;
pub mod end_search;
pub mod expiring;
pub mod extract;
mod flush;
pub mod foreign;
pub(crate) mod former;
mod holding;
mod idle;
pub mod io;
pub(crate) mod last_writes;
mod lost_commits;
pub mod markers;
pub mod moved_logs;
pub mod notices;
pub(crate) mod orphans;
pub(crate) mod producers;
mod pump;
mod read;
pub mod recent_tails;
mod rewind;
pub mod set_aside;
mod stalled;
pub mod strays;
#[cfg(test)]
mod tests;
mod truncation;
pub mod unconfirmed;
pub mod unknown_outcomes;
mod writing;

use bytes::Bytes;
use log::data_dir::{DataDir, Earmark};
use log::retention::{self, Arrival, RetentionLimits};
use log::{HeaderTimes, Log, LogConfig, LogError};
use protocol::batch::Parts;
use protocol::error::ErrorCode;
use protocol::ids::{BrokerEpoch, BrokerId, LeaderEpoch, Millis, TopicPartition};
use protocol::metadata::configs::{FlushPolicy, TopicConfig};
use protocol::metadata::time::ExpiryTime;
use protocol::rpc::pb::diagnosis::v1::MeasuredPartition;
use protocol::vitals::Load;
use std::collections::VecDeque;
use std::sync::Arc;

use crate::fatal::Fatal;
use crate::vitals::load::LoadMeter;
use age::Dating;
use broker_replica::effect::{Effect, ProduceOutcome};
use broker_replica::input::{Input, IsrOutcome, Produce};
use broker_replica::producers::Producers;
use broker_replica::{Checkpoint, Identity, Now, RecoveredLog, Replica, RoleName};
use compaction::CompactionState;
use damage::RepairWait;
use flush::FlushState;
use holding::Keeps;
use idle::IdleState;
use io::{PartitionInstance, PartitionIo, RegistryEntry};
use producers::{Needs, SnapshotState};
use pump::Pumps;
use rewind::Rewinding;
use stalled::OpenTransaction;
use truncation::Truncating;
use writing::WritingState;

pub(crate) use flush::flushed_too_late;
pub use read::{FoundOffset, OffsetQuestion, end_of};
pub use rewind::{CutStep, RewindProgress};

/// A partition's log and what is known of it, as recovery has found it, or for a new partition.
#[derive(Debug)]
pub struct Opened {
    /// Which partition.
    pub at: TopicPartition,
    /// Its log.
    pub log: Log,
    /// The flush policy in the registry, None = there is none.
    pub saved_policy: Option<FlushPolicy>,
    /// Its directory is in the registry.
    pub directory_saved: bool,
    /// The idempotent producers of its batches, and their transactions. None: a damaged batch has to be mended first.
    pub producers: Option<Producers>,
    /// Part of the log was set aside as damaged.
    pub damaged: bool,
    /// The remembered high watermark, if any. It is used only if the log has its record.
    pub checkpoint: Option<Checkpoint>,
}

/// One partition.
#[derive(Debug)]
pub struct Partition {
    at: TopicPartition,
    slot: u32,
    log: Log,
    replica: Replica,
    /// For strays: truncated tails and damaged logs.
    data: Arc<DataDir>,
    effects: VecDeque<Effect>,
    scratch: Vec<Effect>,
    /// The batches of the input that is being stepped.
    payload: VecDeque<Parts>,
    /// The produced batch, once it has an offset.
    stamped: Option<Parts>,
    /// The leader sets the time of records.
    log_append_time: bool,
    /// The LogAppendTime of the batch that is being produced. None if it keeps the producer's timestamps.
    append_time_ms: Option<i64>,
    snapshot: SnapshotState,
    flush: FlushState,
    pumps: Pumps,
    /// The last stable offset that readers were told of.
    stable: u64,
    compaction: CompactionState,
    /// The room that a copy of this log has yet to fill, while its former log is kept.
    copy_room: Option<Earmark>,
    open_transaction: OpenTransaction,
    writing: WritingState,
    keeps: Keeps,
    source_end: Option<broker_replica::read::SourceEnd>,
    /// The agreement that this process has stored, and the log's end at that time.
    kept_agreement: Option<(LeaderEpoch, u64)>,
    dating: Dating,
    /// A rewind that has begun.
    rewinding: Option<Box<Rewinding>>,
    /// When reads found damage first and last, since the log was last mended.
    damage_found: Option<(Millis, Millis)>,
    repair_wait: Option<Box<RepairWait>>,
    /// A truncation that waits for another thread.
    truncating: Option<Box<Truncating>>,
    /// The shard can lend the partition after the input that is being stepped.
    may_be_lent: bool,
    may_retire: bool,
    is_retired: bool,
    /// Its log replaces a lost one, and has not been in the ISR yet.
    replaces_lost_log: bool,
    dead: bool,
    idle: IdleState,
    load: LoadMeter,
}

impl Partition {
    /// Runs a partition under one registration of this broker. `slot`: see [`Identity::slot`].
    pub fn new(me: BrokerId, broker_epoch: BrokerEpoch, slot: u32, opened: Opened, data: Arc<DataDir>) -> Self {
        let Opened { at, log, saved_policy, directory_saved, producers, damaged, checkpoint } = opened;
        let lacks_producers = producers.is_none();
        let facts = RecoveredLog {
            start: log.start_offset(),
            end: log.end_offset(),
            durable_end: log.durable_end(),
            epochs: log.epochs().clone(),
            producers: producers.unwrap_or_default(),
            saved_policy,
            directory_saved,
            damaged,
            forgotten: log.forgotten(),
            basis: log.basis(),
            provenance: log.provenance(),
        };
        let mut replica = Replica::new(Identity { at, me, broker_epoch, slot }, facts, checkpoint);
        replica.recall_agreement(agreement::recall(&log, at));
        let mut partition = Self {
            at,
            slot,
            replica,
            copy_room: copy_room::earmark_rest(&log, &data),
            log,
            data,
            effects: VecDeque::new(),
            scratch: Vec::new(),
            payload: VecDeque::new(),
            stamped: None,
            log_append_time: false,
            append_time_ms: None,
            snapshot: SnapshotState::default(),
            flush: FlushState::default(),
            pumps: Pumps::default(),
            stable: 0,
            compaction: CompactionState::default(),
            open_transaction: OpenTransaction::default(),
            writing: WritingState::default(),
            keeps: Keeps::default(),
            source_end: None,
            kept_agreement: None,
            dating: Dating::default(),
            rewinding: None,
            damage_found: None,
            repair_wait: None,
            truncating: None,
            may_be_lent: false,
            may_retire: false,
            is_retired: false,
            replaces_lost_log: damaged,
            dead: false,
            idle: IdleState::default(),
            load: LoadMeter::default(),
        };
        if lacks_producers {
            partition.lose_producers();
        }
        partition
    }

    /// Which partition.
    pub fn at(&self) -> TopicPartition {
        self.at
    }

    /// Which instance: completions have to name it.
    pub fn instance(&self) -> PartitionInstance {
        PartitionInstance { at: self.at, slot: self.slot }
    }

    /// Its replica.
    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Its log.
    pub fn log(&self) -> &Log {
        &self.log
    }

    /// Its load, if that has changed noticeably since it was last returned.
    pub(crate) fn measure_load(&mut self, now: Millis) -> Option<Load> {
        self.load.measure(self.log.size_bytes(), now)
    }

    /// Its offsets, size and traffic, if it leads and knows its high watermark.
    pub(crate) fn figures(&self) -> Option<MeasuredPartition> {
        let RoleName::Leader(epoch) = self.replica.role() else { return None };
        let (state, [appended_bytes, read_bytes]) = (self.replica.wire_state(), self.load.totals());
        Some(MeasuredPartition {
            partition: self.at.partition,
            leader_epoch: epoch.0,
            log_start: state.log_start,
            high_watermark: state.high_watermark?,
            size_bytes: self.log.size_bytes(),
            appended_bytes,
            read_bytes,
        })
    }

    /// Steps an input without batches.
    pub fn step(&mut self, input: Input, now: Now, out: &mut dyn PartitionIo) {
        self.step_with(input, VecDeque::new(), now, out);
    }

    /// Steps an input with its batches: the one of a produce request, which has no offset yet, or those of a push.
    pub fn step_with(&mut self, input: Input, payload: VecDeque<Parts>, now: Now, out: &mut dyn PartitionIo) {
        if self.dead || (self.is_retired && matches!(input, Input::Assign(_))) {
            return;
        }
        // Only a leader's answer makes a follower give up records.
        self.may_be_lent = matches!(input, Input::Answered { .. }) && out.can_lend();
        if let Input::Assign(view) = &input
            && view.foreign.has_foreign_epochs()
        {
            let known = self.replica.topic_created_ms();
            self.log.belong_to_topic(known.unwrap_or(view.foreign.topic_created_ms));
        }
        if let Input::Assign(view) = &input {
            self.log.set_only_copy(view.members.keys().count() == 1);
            // Not with any input: a leader has reserved room for a batch before its step, perhaps in a segment that this would end.
            if self.data.covers_epochs() {
                self.log.cover_epochs();
            }
        }
        match &input {
            // `append_foreign` has told the log.
            Input::Foreign(_) => {}
            Input::Pushed(push) => self.log.expect_times(push.notes.times),
            _ => self.log.expect_times(HeaderTimes::Right),
        }
        self.snapshot.step(&input, &payload);
        self.payload = payload;
        let mut next = Some(input);
        while let Some(input) = next.take() {
            let earlier_loss = self.replica.edition_of_loss();
            self.replica.step(input, now, &mut self.scratch);
            self.effects.extend(self.scratch.drain(..));
            // Before the effects, since an append stores the new basis.
            if self.replica.edition_of_loss().is_some_and(|edition| Some(edition) != earlier_loss) {
                self.note_loss(out);
            }
            while let Some(effect) = self.effects.pop_front() {
                match self.run(effect, now, out) {
                    Ok(Some(result)) => next = Some(result),
                    Ok(None) => {}
                    Err(fatal) => return self.die(fatal, out),
                }
            }
        }
        self.payload.clear();
        self.stamped = None;
        self.release_answers(now, out);
        if self.replaces_lost_log && self.replica.has_joined_isr() {
            self.register_replacement(out);
        }
        if !self.dead
            && let Err(fatal) = self.settle_reuse()
        {
            self.die(fatal, out);
        }
    }

    /// Appends a client's batch if this replica leads. The log reserves space first, before the batch gets an offset.
    pub fn produce(&mut self, request: Produce, batch: Bytes, now: Now, out: &mut dyn PartitionIo) {
        if self.admits(&request, now, out) {
            self.append_own(request, batch, now, out);
        }
    }

    fn append_own(&mut self, request: Produce, batch: Bytes, now: Now, out: &mut dyn PartitionIo) {
        if self.dead {
            return;
        }
        if matches!(self.replica.role(), RoleName::Leader(_)) {
            let room = self.log.ensure_space(batch.len());
            let needs = Needs::of(request.sequence.is_some(), request.transaction.is_some());
            match room.and_then(|()| self.ensure_snapshot(needs)) {
                Ok(()) => {}
                Err(LogError::DiskFull { .. }) if self.replica.has_stored(&request, now) => {}
                Err(LogError::DiskFull { .. }) => return self.refuse(&request, ErrorCode::DiskFull, now, out),
                Err(error) => return self.fail("making room", &error, out),
            }
        }
        self.append_time_ms = self.log_append_time.then(|| out.wall_ms());
        let request = Produce { append_time_ms: self.append_time_ms, ..request };
        self.step_with(Input::Produce(request), VecDeque::from([batch.into()]), now, out);
    }

    /// Refuses a batch for a transient reason, without passing it to the replica as an input.
    pub fn refuse(&mut self, request: &Produce, code: ErrorCode, now: Now, out: &mut dyn PartitionIo) {
        self.replica.refused(request, now);
        self.answer(request.id, ProduceOutcome::Refused(code), now, out);
    }

    /// Runs retention: closes a segment that is old enough, so that the next run may delete it, and proposes a new log
    /// start if this replica leads.
    pub fn retain(&mut self, config: &TopicConfig, time: ExpiryTime, now: Now, out: &mut dyn PartitionIo) {
        if self.dead {
            return;
        }
        self.replica.forget_idle_producers(now);
        self.note_leased(now);
        self.watch_transactions(config.transaction_timeout_max_ms, now);
        if let Err(error) = self.renew_copy() {
            return self.fail("save of transactions", &error, out);
        }
        if let Err(error) = self.keep_agreement().and_then(|()| self.keep_age()) {
            return self.fail("save of the agreement with the leader", &error, out);
        }
        if let Err(error) = self.remove_former() {
            return self.fail("removal of the log before a copy", &error, out);
        }
        let Arrival { earliest, latest } = out.arrival();
        let arrival = Arrival { earliest: earliest.min(time.ms), latest: latest.max(time.ms) };
        let dated = self.log.date_segments(arrival);
        if let Err(error) = dated.and_then(|()| self.log.roll_if_old(time.ms, config.segment_ms))
            && !matches!(error, LogError::DiskFull { .. })
        {
            return self.fail("look at the age of segments", &error, out);
        }
        if !matches!(self.replica.role(), RoleName::Leader(_)) {
            return;
        }
        // The next leader may lack the uncommitted records, so they must not displace committed ones.
        let max_bytes = config.retention_bytes.map(|bytes| bytes.saturating_add(self.uncommitted_bytes()));
        let limits = RetentionLimits { max_age_ms: config.retention_ms, max_bytes };
        let highest = self.replica.retention_limit().min(self.held_from());
        let wall_ms = time.for_lifetime(config.retention_ms.unwrap_or(0));
        if let Some(upto) = retention::new_start(&self.log.segments(), &limits, wall_ms, highest) {
            self.step(Input::Retain { upto }, now, out);
        }
    }

    /// An upper bound for the size of the batches from the high watermark on.
    fn uncommitted_bytes(&self) -> u64 {
        let from = self.replica.high_watermark().max(self.log.start_offset());
        if from >= self.log.end_offset() {
            return 0;
        }
        // A damaged index must not stop retention, so whole segments count then.
        let in_segments = |_| self.log.segments().iter().filter(|it| it.next > from).map(|it| it.bytes).sum();
        self.log.bytes_from(from).unwrap_or_else(in_segments)
    }

    /// Starts a flush and sends batches to followers. Call after the inputs of a turn.
    pub fn flush_and_push(&mut self, now: Now, out: &mut dyn PartitionIo) {
        if self.dead {
            return;
        }
        self.abort_foreign(now, out);
        if self.dead {
            return;
        }
        self.start_flush(now, out);
        self.pump(now, out);
        // Save the snapshot last, since no request waits for it.
        if !self.dead
            && let Err(error) = self.renew_snapshot(producers::saved_every(self.replica.producers()))
        {
            self.fail("save of producers", &error, out);
        }
    }

    /// When the next `Tick` is needed, even if no other input arrives.
    pub fn next_deadline(&self, now: Millis) -> Option<Millis> {
        self.replica.next_deadline(now).into_iter().chain(self.writing.next_deadline()).min()
    }

    /// An operation on the log has failed.
    fn fail(&mut self, op: &str, error: &LogError, out: &mut dyn PartitionIo) {
        let fatal = self.failed(op, error);
        self.die(fatal, out);
    }

    fn die(&mut self, fatal: Fatal, out: &mut dyn PartitionIo) {
        self.dead = true;
        self.effects.clear();
        out.fatal(fatal);
    }

    /// What became of a proposal to change the ISR. Ignored if another instance made it.
    pub fn isr_result(
        &mut self,
        instance: PartitionInstance,
        attempt: u64,
        outcome: IsrOutcome,
        now: Now,
        out: &mut dyn PartitionIo,
    ) {
        if instance == self.instance() {
            self.step(Input::IsrResult { attempt, outcome }, now, out);
        }
    }

    /// A registry entry is durable. Ignored if another instance asked for it.
    pub fn saved(&mut self, instance: PartitionInstance, entry: RegistryEntry, now: Now, out: &mut dyn PartitionIo) {
        if instance != self.instance() {
            return;
        }
        match entry {
            RegistryEntry::Policy(policy) => self.step(Input::PolicySaved(policy), now, out),
            RegistryEntry::Directory => self.step(Input::DirectorySaved, now, out),
            RegistryEntry::Nothing => {}
        }
    }

    /// Syncs and closes the log, and marks it as closed cleanly. After an error the broker must stop without a
    /// clean-shutdown marker.
    pub fn close(mut self) -> Result<(), LogError> {
        self.renew_snapshot(0)?;
        self.keep_agreement()?;
        self.keep_age()?;
        self.log.close_clean()
    }

    /// Closes it because the broker stops. A retired log is set aside, or the next start would prove it.
    pub(crate) fn stop(self) -> Result<(), LogError> {
        if !self.is_retired || self.dead {
            return self.close();
        }
        self.log.discard();
        damaged_logs::set_aside(&self.data, self.at).map(drop)
    }

    /// Closes the log without a sync, since its data are to be deleted.
    pub(crate) fn discard(self) {
        self.log.discard();
    }

    /// Applies the topic's settings to what is appended from now on.
    pub fn configure(&mut self, config: &TopicConfig) {
        self.log.reconfigure(log_config(config));
        self.log_append_time = config.log_append_time;
        self.compaction.configure(config.compaction);
    }
}

/// Settings of a partition's log, from its topic's.
pub fn log_config(config: &TopicConfig) -> LogConfig {
    LogConfig {
        segment_bytes: config.segment_bytes,
        max_batch_bytes: protocol::batch::limits::MAX_BATCH_BYTES_CEILING,
        // Each step of the partition decides this, since it depends on the saved policy too.
        reuse: false,
        retention_ms: config.retention_ms,
        ..LogConfig::default()
    }
}
