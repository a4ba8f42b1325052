//! The state of one transactional id: its producer, and its open or most recent transaction.
//!
//! The durable part is [`TransactionMetadata`]. It changes only together with its record in the log, so replaying the log restores it
//! exactly.

use crate::answer::PendingRequest;
use crate::deferred::DeferredMarkers;
use crate::doubts::Cause;
use crate::late_ends::Opening;
use crate::limits::{ID_BYTES, PRODUCER_ID_WAIT_MS, WAITING_MAX};
use crate::lineage::{Lineage, LogEpochs};
use crate::marks::Position;
use crate::partitions::Partitions;
use crate::reach::Reach;
use crate::step::Step;
use crate::tied_topics::TiedTopics;
use kafka::error::KafkaError;
use protocol::ids::{LeaderEpoch, TopicPartition};

/// The highest epoch that a producer can have. The one above is reserved for markers, after which the producer gets a new id.
pub(crate) const PRODUCER_EPOCH_MAX: i16 = i16::MAX - 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Producer {
    pub(crate) id: i64,
    pub(crate) epoch: i16,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Commit,
    Abort,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TransactionState {
    /// The producer has had no transaction since it began.
    Empty,
    Ongoing,
    /// The outcome is decided, and markers are being written.
    Prepare(Outcome),
    /// Every partition has its marker.
    Complete(Outcome),
}

/// In the order of their numbers in records, with Kafka's names.
pub(crate) const STATES: [(TransactionState, &str); 6] = [
    (TransactionState::Empty, "Empty"),
    (TransactionState::Ongoing, "Ongoing"),
    (TransactionState::Prepare(Outcome::Commit), "PrepareCommit"),
    (TransactionState::Prepare(Outcome::Abort), "PrepareAbort"),
    (TransactionState::Complete(Outcome::Commit), "CompleteCommit"),
    (TransactionState::Complete(Outcome::Abort), "CompleteAbort"),
];

impl TransactionState {
    pub(crate) fn number(self) -> i8 {
        let number = STATES.iter().position(|(state, _)| *state == self).expect("STATES lists every state");
        i8::try_from(number).expect("STATES has fewer than 128 entries")
    }

    pub(crate) fn name(self) -> &'static str {
        STATES.iter().find(|(state, _)| *state == self).expect("STATES lists every state").1
    }
}

/// The durable state of a transactional id, as stored in `__transaction_state`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TransactionMetadata {
    pub(crate) state: TransactionState,
    /// The producer of the transaction. In the prepare states it has the epoch of the markers.
    pub(crate) producer: Producer,
    /// The producer's new id, while the transaction that exhausted its epochs, or retired its id, is being completed.
    pub(crate) next_id: Option<i64>,
    /// The producer's id before the last epoch bump. None if that bump fenced the client.
    pub(crate) previous_id: Option<i64>,
    /// How long a transaction may be open, ms.
    pub(crate) timeout_ms: i32,
    pub(crate) partitions: Partitions,
    /// When the transaction began, ms since 1970, or -1.
    pub(crate) started: i64,
    /// When this changed last, ms since 1970.
    pub(crate) updated: i64,
    /// Whether the epoch rises when the transaction ends, as under `transaction.version` 2.
    pub(crate) bumps_epoch: bool,
    pub(crate) lineage: Lineage,
    pub(crate) reach: Reach,
}

/// What the markers of a transaction say.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ending {
    pub(crate) producer: Producer,
    pub(crate) outcome: Outcome,
    pub(crate) bumps_epoch: bool,
}

impl Ending {
    /// The producer with the epoch of the transaction's records.
    pub(crate) fn writer(self) -> Producer {
        Producer { epoch: self.producer.epoch.saturating_sub(self.bumps_epoch.into()), ..self.producer }
    }
}

impl TransactionMetadata {
    /// None unless markers are being written.
    pub(crate) fn ending(&self) -> Option<Ending> {
        let TransactionState::Prepare(outcome) = self.state else { return None };
        Some(Ending { producer: self.producer, outcome, bumps_epoch: self.bumps_epoch })
    }

    /// Whether a transaction is open, and its producer epoch can still have a commit.
    fn is_unsettled(&self) -> bool {
        self.state == TransactionState::Ongoing || self.ending().is_some_and(|ending| !ending.bumps_epoch)
    }

    /// The producer id and epoch that requests must have.
    pub(crate) fn current(&self) -> Producer {
        self.next_id.map_or(self.producer, |id| Producer { id, epoch: 0 })
    }

    /// Whether `producer` is the current producer as it was before the last epoch bump: the same client, which has not learned its new
    /// epoch yet.
    pub(crate) fn is_from_before_bump(&self, producer: Producer) -> bool {
        let current = self.current();
        let is_next = if producer.id == current.id {
            i32::from(producer.epoch) + 1 == i32::from(current.epoch)
        } else {
            current.epoch == 0 && (producer.epoch == PRODUCER_EPOCH_MAX || self.lineage.retired == Some(producer))
        };
        self.previous_id == Some(producer.id) && is_next
    }

    /// Whether this is the current producer id, or the one that has retired. Clients that are told of an unknown id may begin anew.
    pub(crate) fn knows(&self, producer_id: i64) -> bool {
        producer_id == self.current().id || self.lineage.has_retired(producer_id)
    }

    /// Rejects any producer id or epoch but the current one.
    pub(crate) fn validate_producer(&self, producer: Producer) -> Result<(), KafkaError> {
        let current = self.current();
        match producer {
            _ if producer == current => Ok(()),
            _ if !self.knows(producer.id) => Err(KafkaError::InvalidProducerIdMapping),
            _ => Err(KafkaError::ProducerFenced),
        }
    }
}

/// Markers that are being written.
#[derive(Debug)]
pub(crate) struct PendingMarkers {
    pub(crate) number: u64,
    /// When this coordinator began to send them, by the monotonic clock.
    pub(crate) sent_at: u64,
    /// Partitions that do not have theirs yet.
    pub(crate) left: Partitions,
    /// Where the others have theirs.
    pub(crate) written: Vec<(TopicPartition, Position)>,
}

#[derive(Debug, Default)]
pub(crate) struct Transaction {
    /// None: the transactional id is not known.
    pub(crate) metadata: Option<TransactionMetadata>,
    pub(crate) pending_markers: Option<PendingMarkers>,
    /// They outlast the producer, and are stored together with `metadata`.
    pub(crate) deferred: Vec<DeferredMarkers>,
    /// Stored together with `metadata`, too.
    pub(crate) tied: TiedTopics,
    pub(crate) opening: Opening,
    /// When the open transaction times out.
    pub(crate) timeout_at: Option<u64>,
    /// When the open transaction is aborted because its link is changing owners.
    pub(crate) abort_at: Option<u64>,
    /// Whether the last transaction was ended by its client, and not by a timeout or an operator. A new coordinator does not know that.
    pub(crate) is_ended_by_client: bool,
    /// The producer id that an unconfirmed election has found here, until its first transaction is reported.
    pub(crate) unconfirmed: Option<i64>,
    /// What its lineage had accounted for before that election. Records keep it meanwhile, so the next coordinator owes the report too.
    pub(crate) confirmed_in: Option<LeaderEpoch>,
    /// Requests that wait until the transaction has ended, a hold is released, or a link no longer drains.
    pub(crate) waiting: Vec<PendingRequest>,
    /// The time of its entry in the coordinator's timers.
    pub(crate) wake: Option<u64>,
}

impl Transaction {
    fn state(&self) -> Option<TransactionState> {
        self.metadata.as_ref().map(|metadata| metadata.state)
    }

    /// Whether the transaction is ongoing or its markers are being written.
    pub(crate) fn is_open(&self) -> bool {
        matches!(self.state(), Some(TransactionState::Ongoing | TransactionState::Prepare(_)))
    }

    /// See [`Lineage::check`].
    pub(crate) fn check_lineage(&mut self, epochs: Option<LogEpochs>) {
        if let Some((metadata, epochs)) = self.metadata.as_mut().zip(epochs) {
            let (current, is_unsettled) = (metadata.current(), metadata.is_unsettled());
            let checked_in = metadata.lineage.checked_in;
            if metadata.lineage.check(current, is_unsettled, epochs) {
                (self.unconfirmed, self.confirmed_in) = (Some(current.id), checked_in);
            }
        }
    }

    /// Reports the transaction that was open at an unconfirmed election, or else the next one (`is_new`). That one can be joined to a
    /// forgotten one only if they share an epoch. Call it before and after each step.
    pub(crate) fn report_unconfirmed(&mut self, step: &mut Step<'_>, is_new: bool) {
        if let Some(metadata) = self.metadata.as_ref().filter(|metadata| metadata.is_unsettled())
            && self.unconfirmed.take() == Some(metadata.producer.id)
            && !(is_new && metadata.bumps_epoch)
        {
            step.report(metadata.producer, Cause::UnconfirmedElection);
        }
    }

    /// Refuses the running producer from now on, if the lineage is kept.
    pub(crate) fn fence(&mut self, step: &mut Step<'_>) {
        if let Some(metadata) = self.metadata.as_mut().filter(|_| step.epochs.is_some())
            && !std::mem::replace(&mut metadata.lineage.is_fenced, true)
        {
            step.changed();
        }
    }

    /// After the log was replayed: restarts the timeout of an ongoing transaction, or sends the markers of a prepared one again.
    pub(crate) fn resume(&mut self, step: &mut Step<'_>) {
        match &self.metadata {
            Some(metadata) if metadata.state == TransactionState::Ongoing => {
                // Clocks differ between brokers, so clamp the remaining time to the transaction's timeout.
                let left = metadata.started.saturating_add(metadata.timeout_ms.into()).saturating_sub(step.now.wall);
                let left = left.clamp(0, metadata.timeout_ms.max(0).into());
                self.timeout_at = Some(step.now.mono.saturating_add(left.cast_unsigned()));
                self.opening = Opening::at(step.now.mono);
            }
            _ => self.send_markers(step),
        }
    }

    /// Rejects requests that have waited too long, and aborts the transaction if it has timed out.
    pub(crate) fn tick(&mut self, step: &mut Step<'_>) {
        let now = step.now.mono;
        for pending in self.waiting.extract_if(.., |pending| pending.deadline <= now) {
            pending.refuse(step, KafkaError::ConcurrentTransactions);
        }
        let is_due = self.timeout_at.into_iter().chain(self.abort_at).any(|time| time <= now);
        if is_due && self.abort(step).is_err() {
            (self.timeout_at, self.abort_at) = (Some(now.saturating_add(PRODUCER_ID_WAIT_MS)), None);
        }
    }

    /// When `tick` has to be called next.
    pub(crate) fn next_deadline(&self) -> Option<u64> {
        self.waiting.iter().map(|pending| pending.deadline).chain(self.timeout_at).chain(self.abort_at).min()
    }

    /// Queues a request until the transaction is complete. Returns the request if its deadline has passed or the queue is full.
    pub(crate) fn postpone(&mut self, step: &Step<'_>, pending: PendingRequest) -> Option<PendingRequest> {
        if pending.deadline <= step.now.mono || self.waiting.len() >= WAITING_MAX {
            return Some(pending);
        }
        self.waiting.push(pending);
        None
    }

    /// When the transactional id was used last, in ms since 1970. None while its transaction is open, or markers are deferred.
    pub(crate) fn idle_since(&self) -> Option<i64> {
        self.metadata.as_ref().filter(|_| !self.is_open() && self.deferred.is_empty()).map(|metadata| metadata.updated)
    }

    /// Deferred markers need the id's record. It then stays, but without an outcome, and with an epoch that fences every producer.
    pub(crate) fn forget(&mut self, step: &mut Step<'_>) {
        step.changed();
        self.metadata.take_if(|_| self.deferred.is_empty());
        if let Some(metadata) = &mut self.metadata {
            (metadata.state, metadata.previous_id) = (TransactionState::Empty, None);
            metadata.producer.epoch = PRODUCER_EPOCH_MAX + 1;
        }
    }

    /// Approximate memory use in bytes. The transactional id counts twice, because it is also stored in a time-ordered
    /// index.
    pub(crate) fn bytes(&self, id: &str) -> usize {
        let left = self.pending_markers.as_ref().map_or(0, |pending_markers| pending_markers.left.bytes());
        let left = left + self.deferred_bytes() + self.tied.bytes();
        let stored = |metadata: &TransactionMetadata| {
            metadata.partitions.bytes() + metadata.lineage.bytes() + metadata.reach.bytes()
        };
        self.metadata.as_ref().map_or(0, |metadata| ID_BYTES + 2 * id.len() + stored(metadata) + left)
    }
}
