//! Ends a transaction: the outcome is decided once, and then a marker is written to each of its partitions. The next transaction can begin
//! only after that.

use crate::answer::answer;
use crate::doubts::Cause;
use crate::late_ends::OUTDATED_CONNECTION;
use crate::marks::Position;
use crate::partitions::Partitions;
use crate::reach::Reach;
use crate::requests::Partition;
use crate::step::Step;
use crate::transaction::{Outcome, PRODUCER_EPOCH_MAX, PendingMarkers, Producer, Transaction, TransactionState};
use kafka::error::KafkaError;
use kafka::messages::EndTxnRequest;
use protocol::ids::{ConnectionId, TopicPartition};

/// The first version of EndTxn that raises the producer's epoch.
const EPOCH_BUMP_SINCE: i16 = 5;

/// What happens to the producer's epoch when its transaction ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EpochChange {
    Keep,
    /// The epoch is bumped, and the client continues with the new epoch.
    Bump,
    /// The epoch is bumped without telling the client, which fences it.
    Fence,
}

/// The error for the EndTxn of a producer that the coordinator does not know, as after a failover, a restore or the expiry of its id.
fn unknown_producer(asked: Outcome) -> KafkaError {
    match asked {
        // An earlier attempt may have committed, so the error has to be fatal and leave the outcome open. After
        // `InvalidProducerIdMapping`, librdkafka gets a new producer id and reports a successful abort. After `InvalidTxnState`, franz-go
        // reports that the commit did not happen.
        Outcome::Commit => KafkaError::ProducerFenced,
        // Clients do not abort while a commit is unanswered. This error lets an idle producer go on with a new id.
        Outcome::Abort => KafkaError::InvalidProducerIdMapping,
    }
}

impl Transaction {
    /// Handles EndTxn. Returns the producer id and epoch with which the client continues. A retry gets the same answer.
    pub(crate) fn end(
        &mut self,
        step: &mut Step<'_>,
        request: &EndTxnRequest,
        version: i16,
        connection: Option<ConnectionId>,
    ) -> Result<Producer, KafkaError> {
        let producer = Producer { id: request.producer_id, epoch: request.producer_epoch };
        let asked = if request.committed { Outcome::Commit } else { Outcome::Abort };
        let metadata = self.metadata.as_ref().ok_or(unknown_producer(asked))?;
        let bumps_epoch = version >= EPOCH_BUMP_SINCE;
        let is_doubted =
            !bumps_epoch && metadata.lineage.doubted == Some(producer.id) && producer == metadata.current();
        let is_safe = metadata.state == TransactionState::Ongoing && (asked == Outcome::Abort || metadata.bumps_epoch);
        if is_doubted && !is_safe {
            return Err(unknown_producer(asked));
        }
        // An older client version may retry an EndTxn that was first sent with a newer one. Flink does that after a restore.
        let is_repeated = |outcome| match bumps_epoch {
            true => metadata.is_from_before_bump(producer),
            false => metadata.current() == producer || outcome == asked && metadata.is_from_before_bump(producer),
        };
        if let TransactionState::Prepare(outcome) | TransactionState::Complete(outcome) = metadata.state
            && is_repeated(outcome)
        {
            // The client may mean a later transaction, which the election has lost.
            if !bumps_epoch && self.unconfirmed == Some(producer.id) {
                step.report(producer, Cause::UnconfirmedElection);
            }
            return match outcome {
                Outcome::Commit if step.links.has_switched_since(&metadata.lineage.turns) => {
                    Err(KafkaError::ProducerFenced)
                }
                _ if outcome == asked => Ok(metadata.current()),
                // The coordinator has already aborted the transaction (timeout or operator). The client learns its new epoch when it
                // aborts, too.
                Outcome::Abort if bumps_epoch && !self.is_ended_by_client => Err(KafkaError::TransactionAbortable),
                _ => Err(KafkaError::InvalidTxnState),
            };
        }
        if !metadata.knows(producer.id) {
            return Err(unknown_producer(asked));
        }
        metadata.validate_producer(producer)?;
        let shares_epoch = !bumps_epoch && !metadata.bumps_epoch;
        let may_be_late = shares_epoch && connection.is_some_and(|on| !self.opening.admits(on, version));
        match metadata.state {
            TransactionState::Ongoing if may_be_late => return Err(OUTDATED_CONNECTION),
            TransactionState::Ongoing
                if asked == Outcome::Commit && step.holds.postpone(&metadata.partitions, step.topics) =>
            {
                return Err(KafkaError::ConcurrentTransactions);
            }
            TransactionState::Ongoing => {}
            TransactionState::Prepare(_) => return Err(KafkaError::ConcurrentTransactions),
            // No transaction is open, but records that would open one may be in flight. Bumping the epoch fences them.
            _ if bumps_epoch && asked == Outcome::Abort => {}
            _ => return Err(KafkaError::InvalidTxnState),
        }
        if let Some(metadata) = self.metadata.as_mut().filter(|_| bumps_epoch) {
            // The client still has the transaction's epoch, so no lost record has ended that otherwise.
            metadata.lineage.unsettled = None;
        }
        let next = self.close(step, asked, if bumps_epoch { EpochChange::Bump } else { EpochChange::Keep })?;
        self.is_ended_by_client = true;
        Ok(next)
    }

    /// Aborts the open transaction after a timeout or for an operator. A client under `transaction.version` 2 can continue: it learns its
    /// new epoch when it aborts the transaction itself. Other clients are fenced.
    pub(crate) fn abort(&mut self, step: &mut Step<'_>) -> Result<Producer, KafkaError> {
        let metadata = self.metadata.as_ref().ok_or(KafkaError::TransactionalIdNotFound)?;
        match metadata.state {
            TransactionState::Ongoing => {
                let epoch = if metadata.bumps_epoch { EpochChange::Bump } else { EpochChange::Fence };
                self.close(step, Outcome::Abort, epoch)
            }
            TransactionState::Prepare(Outcome::Abort) => Ok(metadata.current()),
            _ => Err(KafkaError::InvalidTxnState),
        }
    }

    /// Decides the outcome and sends the markers. Returns the producer id and epoch that are valid afterwards.
    pub(crate) fn close(
        &mut self,
        step: &mut Step<'_>,
        outcome: Outcome,
        epoch: EpochChange,
    ) -> Result<Producer, KafkaError> {
        let metadata = self.metadata.as_mut().ok_or(KafkaError::InvalidProducerIdMapping)?;
        let former = metadata.producer;
        let has_next = match epoch {
            EpochChange::Keep => true,
            EpochChange::Bump => !metadata.lineage.is_retiring && former.epoch < PRODUCER_EPOCH_MAX,
            EpochChange::Fence => !metadata.lineage.is_retiring,
        };
        metadata.next_id = if has_next { None } else { Some(step.new_producer_id()?) };
        metadata.previous_id = (epoch == EpochChange::Bump).then_some(former.id);
        metadata.bumps_epoch = epoch != EpochChange::Keep;
        if metadata.bumps_epoch {
            metadata.producer.epoch = former.epoch.saturating_add(1);
        }
        (metadata.state, metadata.updated) = (TransactionState::Prepare(outcome), step.changed());
        if outcome == Outcome::Commit {
            self.tied.add_commit(&metadata.partitions, step.topics);
            if step.epochs.is_some() {
                metadata.lineage.turns = step.links.turns_of(step.transactional_id, metadata);
            }
        }
        let current = metadata.current();
        metadata.lineage.ended(former, outcome, metadata.bumps_epoch);
        metadata.lineage.advance(Some(former), current);
        (self.timeout_at, self.abort_at, self.is_ended_by_client) = (None, None, false);
        self.send_markers(step);
        Ok(current)
    }

    /// Sends the markers of a transaction that is ending.
    pub(crate) fn send_markers(&mut self, step: &mut Step<'_>) {
        let Some(metadata) = &self.metadata else { return };
        let Some(ending) = metadata.ending() else { return };
        if metadata.partitions.is_empty() {
            return self.complete(step, ending.outcome);
        }
        let (partitions, lineage) = (&metadata.partitions, &metadata.lineage);
        let number = step.send_markers(ending, partitions, lineage, lineage.number());
        let in_groups = lineage.number().map(|number| Position::of_number(number + 1));
        let written = partitions.of_groups().filter_map(|at| Some((at, in_groups?))).collect();
        self.pending_markers =
            Some(PendingMarkers { number, sent_at: step.now.mono, left: partitions.clone(), written });
    }

    /// Notes where markers are. Those of the transaction that is ending are stored when it is complete.
    pub(crate) fn markers_placed(&mut self, step: &mut Step<'_>, number: u64, written: &[(TopicPartition, Position)]) {
        if let Some(pending) = self.pending_markers.as_mut().filter(|pending| pending.number == number) {
            return pending.written.extend(written);
        }
        let deferred = self.deferred.iter().find(|deferred| deferred.number == number);
        if let Some((metadata, deferred)) = self.metadata.as_mut().zip(deferred) {
            metadata.lineage.marked(deferred.ending, written, step.topics);
            step.changed();
        }
    }

    /// Records that these partitions have their markers, and completes the transaction if no others are left.
    pub(crate) fn markers_written(&mut self, step: &mut Step<'_>, number: u64, partitions: &[Partition]) {
        let Some(pending_markers) =
            self.pending_markers.as_mut().filter(|pending_markers| pending_markers.number == number)
        else {
            return;
        };
        partitions.iter().for_each(|partition| _ = pending_markers.left.remove(partition));
        if pending_markers.left.is_empty()
            && let Some(TransactionState::Prepare(outcome)) = self.metadata.as_ref().map(|metadata| metadata.state)
        {
            self.complete(step, outcome);
        }
    }

    /// Completes the transaction once every partition has its marker, and answers the requests that were waiting for that.
    fn complete(&mut self, step: &mut Step<'_>, outcome: Outcome) {
        let markers = self.pending_markers.take();
        if let Some(metadata) = &mut self.metadata {
            if let Some((ending, markers)) = metadata.ending().zip(markers) {
                metadata.lineage.marked(ending, &markers.written, step.topics);
            }
            (metadata.producer, metadata.next_id) = (metadata.current(), None);
            metadata.reach =
                if outcome == Outcome::Commit { step.links.bounded_reach_of(metadata) } else { Reach::default() };
            (metadata.state, metadata.partitions) = (TransactionState::Complete(outcome), Partitions::default());
            metadata.updated = step.changed();
        }
        self.answer_waiting(step);
    }

    /// Tries the requests that wait again. Those that still cannot be answered go on waiting.
    pub(crate) fn answer_waiting(&mut self, step: &mut Step<'_>) {
        for pending in std::mem::take(&mut self.waiting) {
            answer(self, step, pending);
        }
    }
}
