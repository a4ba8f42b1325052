//! What a replica has in every role: its identity, log and high watermark, and the log operation that it waits for.

use super::own_log::OwnLog;
use super::waiting::WaitingDelete;
use super::watermark::HighWatermark;
use crate::effect::{Effect, LogEndReport};
use crate::foreign::ForeignView;
use crate::input::{
    BatchSpan, Checkpoint, Deleted, ForeignBatches, Inheritance, Produce, Pushed, RecoveredLog, SubscriptionId,
};
use crate::lease::Now;
use crate::producers::deleted::TransactionalProducer;
use crate::producers::transactions::{TransactionBatch, TransactionStep};
use crate::producers::{Producers, StoredBatch, Verdict};
use log::EpochTable;
use protocol::ids::{BrokerEpoch, BrokerId, LeaderEpoch, Millis, TopicPartition};

/// Which replica this is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    /// The partition.
    pub at: TopicPartition,
    /// The broker.
    pub me: BrokerId,
    /// The broker's registration. A process has only one.
    pub broker_epoch: BrokerEpoch,
    /// High half of this replica's subscription ids. Every `Replica` that a process makes for a partition gets a larger
    /// one than those before.
    pub slot: u32,
}

/// What a replica has in every role.
#[derive(Debug, Clone)]
pub(super) struct Own {
    pub(super) id: Identity,
    pub(super) log: OwnLog,
    pub(super) producers: Producers,
    pub(super) high_watermark: HighWatermark,
    /// The latest epoch in which this replica has led, or has found that its log is a prefix of the leader's.
    pub(super) agreed_in: Option<LeaderEpoch>,
    /// That has happened in this process, and so in the present incarnation of the cluster.
    pub(super) has_agreed: bool,
    /// What the applied image says about other clusters, whatever the role.
    pub(super) foreign: ForeignView,
    /// [`crate::view::Unclean::of_coordinators`] in that image.
    pub(super) coordinator_losses: u64,
    /// The leader epoch and the log end when that last changed.
    pub(super) coordinators_lost_at: (LeaderEpoch, u64),
    subscriptions: u32,
    /// Counts ISR proposals. It survives changes of leadership, so that a late answer to an earlier attempt matches no
    /// later one.
    isr_attempts: u64,
}

impl Own {
    pub(super) fn new(id: Identity, mut log: RecoveredLog, high_watermark: HighWatermark) -> Self {
        let mut producers = std::mem::take(&mut log.producers);
        producers.transactions_mut().committed(high_watermark.get());
        Self {
            id,
            log: OwnLog::recovered(log),
            producers,
            high_watermark,
            agreed_in: None,
            has_agreed: false,
            foreign: ForeignView::default(),
            coordinator_losses: 0,
            coordinators_lost_at: Default::default(),
            subscriptions: 0,
            isr_attempts: 0,
        }
    }

    /// The leader of this epoch has all records of this log.
    pub(super) fn agree(&mut self, epoch: LeaderEpoch) {
        (self.agreed_in, self.has_agreed) = (Some(epoch), true);
    }

    /// The latest epoch whose leader is known to have had all records of this log. None if the log has no epochs.
    pub(super) fn agreed_epoch(&self) -> Option<LeaderEpoch> {
        self.log.last_epoch().map(|last| last.max(self.agreed_in.unwrap_or_default()))
    }

    pub(super) fn report(&self, leader_epoch: LeaderEpoch) -> LogEndReport {
        let log = &self.log;
        LogEndReport {
            leader_epoch,
            last_epoch: log.last_epoch(),
            log_end: log.end,
            log_start: log.start,
            damaged: log.damaged,
        }
    }

    /// The batches below this offset are foreign, or were deleted together with all that is known of their epochs.
    pub(super) fn foreign_end(&self) -> u64 {
        self.end_below(self.foreign.log.own_from)
    }

    /// Whether an offset was written before this leader epoch. False once all batches of earlier epochs are deleted.
    pub(super) fn is_from_before(&self, offset: u64, epoch: LeaderEpoch) -> bool {
        self.log.epochs.entries().first().is_some_and(|first| first.epoch < epoch.0) && offset < self.end_below(epoch)
    }

    pub(super) fn end_below(&self, epoch: LeaderEpoch) -> u64 {
        if epoch.0 == 0 { 0 } else { self.log.epochs.start_of(epoch.0).unwrap_or(self.log.end) }
    }

    pub(super) fn deleted(&self, start: u64) -> Deleted {
        Deleted {
            batches: self.producers.batches_below(start),
            epochs: self.log.epochs.inheritance(start),
            transactions: self.deleted_transactions(start),
        }
    }

    /// Foreign ones are not handed on: see [`Self::forget_deleted_transactions`].
    pub(super) fn deleted_transactions(&self, start: u64) -> Vec<TransactionalProducer> {
        let mut all = self.producers.transactions_below(start, self.log.forgotten);
        let foreign_end = self.foreign_end();
        all.retain(|known| known.open.or(known.last.map(|last| last.base)) >= Some(foreign_end));
        all
    }

    /// The log was reset, and continues one that has deleted this.
    pub(super) fn inherit(&mut self, deleted: Deleted) {
        let start = self.log.start;
        self.producers = Producers::at_start(&deleted.batches, &deleted.transactions, start);
        self.log.epochs = EpochTable::after(&deleted.epochs, start);
    }

    /// Forgets the producers of batches that came from a backup. A start or a truncation may have derived them from the log again.
    pub(super) fn forget_restored_producers(&mut self) {
        let foreign = self.foreign.log;
        let was_mirror = foreign.own_from > foreign.restored_below || foreign.rewinds() > 1;
        match self.end_below(foreign.restored_below) {
            0 => {}
            // The log has begun after the restored batches, and what lies below its start is inherited.
            _ if was_mirror && !self.log.epochs.began_before(foreign.restored_below.0, self.log.end) => {}
            end => self.producers.forget_below(end),
        }
    }

    /// Where the log ended when its topic last got another name, if it ever did.
    fn renamed_end(&self) -> Option<u64> {
        let renamed_below = self.foreign.log.renamed_below;
        (renamed_below.0 > 0).then(|| self.end_below(renamed_below))
    }

    /// All replicas have to agree on the open foreign transactions, because only the leader aborts them. One of this cluster's own counts
    /// as foreign only if the epochs no longer show what it is. Its coordinator still ends it.
    pub(super) fn forget_deleted_transactions(&mut self) {
        self.producers.forget_deleted_transactions(self.log.start, self.foreign_end());
    }

    /// Whether a push would add records to a transaction that the leader may have forgotten, as this replica would once it has the
    /// leader's log start. They may belong to the producer's next one.
    pub(super) fn would_join_forgotten(&self, push: &Pushed) -> bool {
        let start = push.log_start.min(self.log.end);
        let joins = |batch: &BatchSpan| match batch.transaction {
            Some(TransactionStep::Records { producer, .. }) => self.producers.is_open_without_records(producer, start),
            Some(TransactionStep::End(_)) | None => false,
        };
        self.foreign.has_foreign_epochs() && start > self.log.start && push.batches.iter().any(joins)
    }

    /// The log start was raised durably, or has stayed where it was.
    pub(super) fn start_advanced(&mut self, start: u64, effects: &mut Vec<Effect>) {
        self.log.start_advanced(start);
        self.high_watermark.advance(self.log.start);
        effects.push(self.moved());
    }

    /// Batches were appended to the log.
    pub(super) fn appended(&mut self, batches: &[BatchSpan], now: Millis) {
        self.log.appended(batches);
        for batch in batches {
            if let Some(sequence) = batch.sequence {
                self.producers.appended(StoredBatch { sequence, base: batch.base, end: batch.end }, now);
            }
            if let Some(step) = batch.transaction {
                self.producers.transactions_mut().appended(step, batch.base, batch.end);
            }
        }
    }

    /// What the leader of this epoch does with a batch.
    pub(super) fn judge(&self, request: &Produce, leader_epoch: LeaderEpoch, now: Now) -> Verdict {
        let transactions = self.producers.transactions();
        if let Some(TransactionBatch::Marker { marker, bumps_epoch }) = &request.transaction {
            // What earlier leaders have appended may be committed, although this one does not know that yet.
            let own = self.log.epochs.last().filter(|last| last.epoch == leader_epoch.0);
            let uncommitted = self.high_watermark.get().max(own.map_or(self.log.end, |own| own.start));
            let marker = transactions.outranking_foreign(*marker, self.end_below(self.foreign.own_markers_from()));
            return transactions.judge_marker(&marker, *bumps_epoch, uncommitted);
        }
        let verdict = request.sequence.map_or(Verdict::Append, |batch| {
            self.renamed_end()
                .and_then(|end| self.producers.judge_after_rename(request, end, now.at))
                .or_else(|| self.producers.judge_after_foreign(&batch, self.foreign_end(), now.at))
                .unwrap_or_else(|| self.producers.judge(&batch, now.at))
        });
        let refusal = request.objection.or_else(|| transactions.refusal(request, leader_epoch));
        match refusal.or_else(|| self.unconfirmed(request, leader_epoch, now)) {
            Some(code) if !matches!(verdict, Verdict::Stored(_)) => Verdict::Refuse(code),
            _ => verdict,
        }
    }

    /// Records that a batch was refused for a transient reason.
    pub(super) fn refused(&mut self, request: &Produce, now: Millis) {
        if let Some(sequence) = &request.sequence {
            if let Some(renamed_end) = self.renamed_end() {
                self.producers.refused_after_rename(request, renamed_end, now);
            }
            let foreign_end = self.foreign_end();
            self.producers.refused_after_foreign(sequence, foreign_end, now);
            self.producers.refused(sequence, now);
        }
    }

    /// The log was truncated or reset durably.
    pub(super) fn truncate(&mut self, reset: bool, start: u64, end: u64) {
        self.log.truncate(reset, start, end);
        if reset {
            self.producers = Producers::default();
        } else {
            self.producers.truncate(end);
            if self.foreign.has_foreign_epochs() && end <= self.foreign_end() {
                self.producers.forget_without_batches();
            }
        }
    }

    pub(super) fn next_subscription(&mut self) -> SubscriptionId {
        self.subscriptions += 1;
        SubscriptionId((u64::from(self.id.slot) << 32) | u64::from(self.subscriptions))
    }

    pub(super) fn next_isr_attempt(&mut self) -> u64 {
        self.isr_attempts += 1;
        self.isr_attempts
    }

    /// To be called when the high watermark or the log start has moved.
    pub(super) fn moved(&mut self) -> Effect {
        let high_watermark = self.high_watermark.get();
        self.producers.transactions_mut().committed(high_watermark);
        self.forget_deleted_transactions();
        let before = high_watermark.checked_sub(1).and_then(|offset| self.log.epochs.epoch_at(offset));
        Effect::Moved(before.map(|epoch| Checkpoint { high_watermark, epoch: LeaderEpoch(epoch) }))
    }

    /// The last stable offset: the first that `read_committed` readers must not see.
    pub(super) fn last_stable(&self) -> u64 {
        let last_stable = self.producers.transactions().last_stable(self.high_watermark.get());
        // An open transaction may start below the log start, if its first records were deleted.
        last_stable.max(self.log.start)
    }

    /// Records below this offset may be deleted: they are committed.
    pub(super) fn deletable_to(&self) -> u64 {
        self.high_watermark.get()
    }

    /// Records below this offset may be compacted: they are committed, and their transactions have ended.
    pub(super) fn compactable_to(&self) -> u64 {
        self.last_stable()
    }

    /// Deletes all records below `to`, which must not exceed [`Self::deletable_to`]; `delete` is the request that asked
    /// for it, if any. None if there are no such records.
    pub(super) fn advance_start(
        &self,
        to: u64,
        delete: Option<WaitingDelete>,
        effects: &mut Vec<Effect>,
    ) -> Option<LogOp> {
        if to <= self.log.start {
            return None;
        }
        effects.push(Effect::AdvanceStart { to });
        Some(LogOp::AdvanceStart { to, delete })
    }
}

/// An operation on the log whose result is awaited.
#[derive(Debug, Clone)]
pub(super) enum LogOp {
    AppendProduced(ProducedBatch),
    AppendPushed(Box<Pushed>),
    AppendForeign(Box<ForeignBatches>),
    /// A reset of an empty log to the first offset of these batches, which are appended next.
    ResetForForeign(Box<ForeignBatches>),
    /// A reset of an empty log to its own start.
    Inherit(Box<Inheritance>),
    Truncate {
        reset: bool,
        /// The log's `forgotten` offset after a reset.
        forgotten: u64,
    },
    /// A reset of an empty log to the first offset of this push, which is appended next.
    ResetForPush(Box<Pushed>),
    /// A deletion up to the log start that this push names. The push is appended next.
    AdvanceForPush(Box<Pushed>),
    AdvanceStart {
        to: u64,
        delete: Option<WaitingDelete>,
    },
}

/// A produced batch that is being appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ProducedBatch {
    pub(super) request: Produce,
    pub(super) base: u64,
    pub(super) end: u64,
    /// Followers may have it already.
    pub(super) forwarded: bool,
}
