//! What is known of a transactional id: its producer, and the transaction that is open or was the last.
//!
//! What outlives the coordinator is [`Saved`]. It changes only together with its record, so a replayed transaction is the one that was
//! running.

use crate::answer::Question;
use crate::limits::{ID_BYTES, PRODUCER_ID_WAIT_MS, WAITING_MAX};
use crate::partitions::Partitions;
use crate::step::Step;
use kafka::error::KafkaError;

/// The last epoch that a producer gets. Only markers have the one above it; then the producer gets another id.
pub(crate) const EPOCH_LAST: i16 = i16::MAX - 1;

/// An id and epoch, by which a producer is known.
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
pub(crate) enum Phase {
    /// The producer has had no transaction since it began.
    Empty,
    Ongoing,
    /// The outcome is decided, and markers are being written.
    Ending(Outcome),
    /// Every partition has its marker.
    Ended(Outcome),
}

/// In the order of their numbers in records, with Kafka's names.
pub(crate) const PHASES: [(Phase, &str); 6] = [
    (Phase::Empty, "Empty"),
    (Phase::Ongoing, "Ongoing"),
    (Phase::Ending(Outcome::Commit), "PrepareCommit"),
    (Phase::Ending(Outcome::Abort), "PrepareAbort"),
    (Phase::Ended(Outcome::Commit), "CompleteCommit"),
    (Phase::Ended(Outcome::Abort), "CompleteAbort"),
];

impl Phase {
    pub(crate) fn number(self) -> i8 {
        let number = PHASES.iter().position(|(phase, _)| *phase == self).expect("all are listed");
        i8::try_from(number).expect("the table of phases is short")
    }

    pub(crate) fn name(self) -> &'static str {
        PHASES.iter().find(|(phase, _)| *phase == self).expect("all are listed").1
    }
}

/// What outlives the coordinator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Saved {
    pub(crate) phase: Phase,
    /// The producer of the transaction. While that ends, with the epoch of its markers.
    pub(crate) producer: Producer,
    /// The id that the producer gets next, while a transaction ends that has used up its epochs.
    pub(crate) next_id: Option<i64>,
    /// The id that the producer had before its epoch was raised last. None if that was done to shut the client out.
    pub(crate) previous_id: Option<i64>,
    /// How long a transaction may be open, ms.
    pub(crate) timeout_ms: i32,
    pub(crate) partitions: Partitions,
    /// When the transaction began, ms since 1970, or -1.
    pub(crate) started: i64,
    /// When this changed last, ms since 1970.
    pub(crate) updated: i64,
    /// Whether the epoch rises when the transaction ends, as under `transaction.version` 2.
    pub(crate) epoch_rises: bool,
}

impl Saved {
    /// The producer that may go on.
    pub(crate) fn current(&self) -> Producer {
        self.next_id.map_or(self.producer, |id| Producer { id, epoch: 0 })
    }

    /// Whether this is the same client as the current producer, and has not heard that its epoch was raised.
    pub(crate) fn was(&self, producer: Producer) -> bool {
        let current = self.current();
        let is_next = if producer.id == current.id {
            i32::from(producer.epoch) + 1 == i32::from(current.epoch)
        } else {
            (producer.epoch, current.epoch) == (EPOCH_LAST, 0)
        };
        self.previous_id == Some(producer.id) && is_next
    }

    /// Refuses everybody but the current producer.
    pub(crate) fn expect(&self, producer: Producer) -> Result<(), KafkaError> {
        let current = self.current();
        match producer {
            _ if producer == current => Ok(()),
            _ if producer.id != current.id => Err(KafkaError::InvalidProducerIdMapping),
            _ => Err(KafkaError::ProducerFenced),
        }
    }
}

/// Markers that are being written.
#[derive(Debug)]
pub(crate) struct Marking {
    pub(crate) number: u64,
    /// Partitions that do not have theirs yet.
    pub(crate) left: Partitions,
}

#[derive(Debug, Default)]
pub(crate) struct Transaction {
    /// None: the transactional id is not known.
    pub(crate) saved: Option<Saved>,
    pub(crate) marking: Option<Marking>,
    /// When the open transaction is aborted.
    pub(crate) ends_at: Option<u64>,
    /// Whether the last transaction was ended by its client, and not by a timeout or an operator. A new coordinator does not know that.
    pub(crate) is_ended_by_client: bool,
    /// Requests that wait until the transaction has ended.
    pub(crate) waiting: Vec<Question>,
    /// When it gets a step by itself.
    pub(crate) wake: Option<u64>,
}

impl Transaction {
    fn phase(&self) -> Option<Phase> {
        self.saved.as_ref().map(|saved| saved.phase)
    }

    /// Whether a new coordinator has something to do for it.
    pub(crate) fn is_open(&self) -> bool {
        matches!(self.phase(), Some(Phase::Ongoing | Phase::Ending(_)))
    }

    /// Goes on after the log was replayed.
    pub(crate) fn resume(&mut self, step: &mut Step<'_>) {
        match &self.saved {
            Some(saved) if saved.phase == Phase::Ongoing => {
                // Clocks differ between brokers.
                let left = saved.started.saturating_add(saved.timeout_ms.into()).saturating_sub(step.now.wall);
                let left = left.clamp(0, saved.timeout_ms.max(0).into());
                self.ends_at = Some(step.now.mono.saturating_add(left.cast_unsigned()));
            }
            _ => self.mark(step),
        }
    }

    /// Does what is due.
    pub(crate) fn tick(&mut self, step: &mut Step<'_>) {
        let now = step.now.mono;
        for question in self.waiting.extract_if(.., |question| question.until <= now) {
            question.refuse(step, KafkaError::ConcurrentTransactions);
        }
        if self.ends_at.is_some_and(|ends_at| ends_at <= now) && self.abort(step).is_err() {
            self.ends_at = Some(now.saturating_add(PRODUCER_ID_WAIT_MS));
        }
    }

    /// When it needs a step by itself.
    pub(crate) fn next_deadline(&self) -> Option<u64> {
        self.waiting.iter().map(|question| question.until).chain(self.ends_at).min()
    }

    /// Lets a request wait until the transaction has ended, or gives it back.
    pub(crate) fn postpone(&mut self, step: &Step<'_>, question: Question) -> Option<Question> {
        if question.until <= step.now.mono || self.waiting.len() >= WAITING_MAX {
            return Some(question);
        }
        self.waiting.push(question);
        None
    }

    /// When the transactional id was used last, in ms since 1970. None while its transaction is open.
    pub(crate) fn idle_since(&self) -> Option<i64> {
        self.saved.as_ref().filter(|_| !self.is_open()).map(|saved| saved.updated)
    }

    /// Forgets the transactional id.
    pub(crate) fn forget(&mut self, step: &mut Step<'_>) {
        step.changed();
        self.saved = None;
    }

    /// About how many bytes of memory it takes with its transactional id, which is also in a list by time.
    pub(crate) fn bytes(&self, id: &str) -> usize {
        let left = self.marking.as_ref().map_or(0, |marking| marking.left.bytes());
        self.saved.as_ref().map_or(0, |saved| ID_BYTES + 2 * id.len() + saved.partitions.bytes() + left)
    }
}
