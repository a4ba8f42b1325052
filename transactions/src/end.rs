//! A transaction ends: its outcome is decided once, and then each of its partitions gets a marker. Only after that the next one begins.

use crate::answer::answer;
use crate::partitions::Partitions;
use crate::requests::Partition;
use crate::step::Step;
use crate::transaction::{EPOCH_LAST, Marking, Outcome, Phase, Producer, Transaction};
use kafka::error::KafkaError;
use kafka::messages::EndTxnRequest;

/// The first version of EndTxn that raises the producer's epoch.
const EPOCH_RISES_SINCE: i16 = 5;

/// What becomes of the producer's epoch when its transaction ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Epoch {
    Stays,
    /// The client goes on with the new one.
    Rises,
    /// It rises, and the client does not hear of it.
    ShutsOut,
}

impl Transaction {
    /// A client ends its transaction. Returns the id and epoch with which it goes on, and the same again if it asks again.
    pub(crate) fn end(
        &mut self,
        step: &mut Step<'_>,
        request: &EndTxnRequest,
        version: i16,
    ) -> Result<Producer, KafkaError> {
        let saved = self.saved.as_ref().ok_or(KafkaError::InvalidProducerIdMapping)?;
        let producer = Producer { id: request.producer_id, epoch: request.producer_epoch };
        let asked = if request.committed { Outcome::Commit } else { Outcome::Abort };
        let epoch_rises = version >= EPOCH_RISES_SINCE;
        // A client of an older version may repeat what a newer one has asked: Flink does after a restore.
        let is_repeated = |outcome| match epoch_rises {
            true => saved.was(producer),
            false => saved.current() == producer || outcome == asked && saved.was(producer),
        };
        if let Phase::Ending(outcome) | Phase::Ended(outcome) = saved.phase
            && is_repeated(outcome)
        {
            return match outcome {
                _ if outcome == asked => Ok(saved.current()),
                // Its time was over. Once the client aborts, too, it hears its new epoch.
                Outcome::Abort if epoch_rises && !self.is_ended_by_client => Err(KafkaError::TransactionAbortable),
                _ => Err(KafkaError::InvalidTxnState),
            };
        }
        saved.expect(producer)?;
        match saved.phase {
            Phase::Ongoing => {}
            Phase::Ending(_) => return Err(KafkaError::ConcurrentTransactions),
            // Records may be on their way that would begin a transaction. The new epoch keeps them out.
            _ if epoch_rises && asked == Outcome::Abort => {}
            _ => return Err(KafkaError::InvalidTxnState),
        }
        let next = self.close(step, asked, if epoch_rises { Epoch::Rises } else { Epoch::Stays })?;
        self.is_ended_by_client = true;
        Ok(next)
    }

    /// Aborts the open transaction without its client. That may go on if its epoch rises with each transaction: it hears the new one when
    /// it ends this one itself.
    pub(crate) fn abort(&mut self, step: &mut Step<'_>) -> Result<Producer, KafkaError> {
        let saved = self.saved.as_ref().ok_or(KafkaError::TransactionalIdNotFound)?;
        match saved.phase {
            Phase::Ongoing => {
                let epoch = if saved.epoch_rises { Epoch::Rises } else { Epoch::ShutsOut };
                self.close(step, Outcome::Abort, epoch)
            }
            Phase::Ending(Outcome::Abort) => Ok(saved.current()),
            _ => Err(KafkaError::InvalidTxnState),
        }
    }

    /// Decides the outcome, and sends the markers. Returns the producer that may go on.
    pub(crate) fn close(
        &mut self,
        step: &mut Step<'_>,
        outcome: Outcome,
        epoch: Epoch,
    ) -> Result<Producer, KafkaError> {
        let saved = self.saved.as_mut().ok_or(KafkaError::InvalidProducerIdMapping)?;
        let former = saved.producer;
        let has_next = epoch != Epoch::Rises || former.epoch < EPOCH_LAST;
        saved.next_id = if has_next { None } else { Some(step.new_producer_id()?) };
        saved.previous_id = (epoch == Epoch::Rises).then_some(former.id);
        saved.epoch_rises = epoch != Epoch::Stays;
        if saved.epoch_rises {
            saved.producer.epoch = former.epoch.saturating_add(1);
        }
        (saved.phase, saved.updated) = (Phase::Ending(outcome), step.changed());
        let current = saved.current();
        (self.ends_at, self.is_ended_by_client) = (None, false);
        self.mark(step);
        Ok(current)
    }

    /// Sends the markers of a transaction that is ending.
    pub(crate) fn mark(&mut self, step: &mut Step<'_>) {
        let Some(saved) = &self.saved else { return };
        let Phase::Ending(outcome) = saved.phase else { return };
        if saved.partitions.is_empty() {
            return self.complete(step, outcome);
        }
        self.marking = Some(Marking { number: step.mark(saved, outcome), left: saved.partitions.clone() });
    }

    /// These partitions have their markers.
    pub(crate) fn markers_written(&mut self, step: &mut Step<'_>, number: u64, partitions: &[Partition]) {
        let Some(marking) = self.marking.as_mut().filter(|marking| marking.number == number) else { return };
        partitions.iter().for_each(|partition| marking.left.remove(partition));
        if marking.left.is_empty()
            && let Some(Phase::Ending(outcome)) = self.saved.as_ref().map(|saved| saved.phase)
        {
            self.complete(step, outcome);
        }
    }

    /// All have them. Whoever has waited for that gets an answer.
    fn complete(&mut self, step: &mut Step<'_>, outcome: Outcome) {
        self.marking = None;
        if let Some(saved) = &mut self.saved {
            (saved.producer, saved.next_id) = (saved.current(), None);
            (saved.phase, saved.partitions) = (Phase::Ended(outcome), Partitions::default());
            saved.updated = step.changed();
        }
        for question in std::mem::take(&mut self.waiting) {
            answer(self, step, question);
        }
    }
}
