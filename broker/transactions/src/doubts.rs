//! What operators are told about a transaction that may not have ended as its application believes. Nothing here changes an outcome.

use crate::change;
use crate::requests::{Record, Request, Response};
use crate::transaction::{Outcome, Producer, TransactionState};
use kafka::error::KafkaError;
use std::collections::BTreeMap;
use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// With an error that Flink's sink only logs.
    CommitRefused,
    /// The coordinator's log may be an old copy, and the lost part may have ended this transaction or begun another.
    UnconfirmedElection,
    /// It is aborted together with its pending offsets, and a lost record may have committed it.
    OffsetsDiscarded,
    /// A replica had a record that began it or added partitions, and the coordinator has gone on without that.
    PartitionsLost,
    /// Likewise a record that aborted it.
    AbortLost,
    /// Likewise a record that committed it.
    CommitLost,
}

/// Displays as one line of a report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Doubt {
    pub transactional_id: String,
    pub cause: Cause,
    producer: Producer,
}

impl Doubt {
    pub(crate) fn new(transactional_id: &str, producer: Producer, cause: Cause) -> Self {
        Self { transactional_id: transactional_id.to_owned(), cause, producer }
    }

    /// The producer's id and epoch.
    pub fn producer(&self) -> (i64, i16) {
        (self.producer.id, self.producer.epoch)
    }

    /// What to report if the answer to this request [is a refusal](Self::is_refusal). None unless it is a commit.
    pub fn if_refused(request: &Request) -> Option<Self> {
        let (Request::End(end) | Request::EndWithPermits(end, _)) = request else { return None };
        let producer = Producer { id: end.producer_id, epoch: end.producer_epoch };
        end.committed.then(|| Self::new(&end.transactional_id, producer, Cause::CommitRefused))
    }

    /// The reason does not matter: a coordinator that has lost records cannot tell that from a timeout or a newer producer, and the
    /// application loses the same.
    pub fn is_refusal(response: &Response) -> bool {
        let errors = [KafkaError::ProducerFenced, KafkaError::InvalidProducerEpoch, KafkaError::InvalidTxnState];
        matches!(response, Response::End(end) if errors.iter().any(|error| error.code() == end.error_code))
    }
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.cause {
            Cause::CommitRefused => "refused a commit",
            Cause::UnconfirmedElection => "continued after an unconfirmed election with a transaction",
            Cause::OffsetsDiscarded => "ordered groups to discard any pending offsets",
            Cause::PartitionsLost => "set aside partitions of a transaction",
            Cause::AbortLost => "set aside an abort",
            Cause::CommitLost => "set aside a commit",
        };
        let Producer { id, epoch } = self.producer;
        write!(f, "{what} of transactional id {:?} (producer {id}, epoch {epoch})", self.transactional_id)
    }
}

/// Finds the transactional ids that have lost a step, acknowledged or not, in the records that a replica of `__transaction_state` has had to set aside.
#[derive(Debug, Default)]
pub struct LostRecords(BTreeMap<String, (Cause, Producer)>);

impl LostRecords {
    /// Takes the next record. That of an idle id decides nothing, and compaction repeats those.
    pub fn add(&mut self, record: &Record) {
        let Ok(Some((id, Some((metadata, ..))))) = change::read(record) else { return };
        let cause = match metadata.state {
            TransactionState::Ongoing => Cause::PartitionsLost,
            TransactionState::Prepare(Outcome::Abort) => Cause::AbortLost,
            TransactionState::Prepare(Outcome::Commit) => Cause::CommitLost,
            TransactionState::Empty | TransactionState::Complete(_) => return,
        };
        if self.0.get(&id).is_none_or(|(worst, _)| *worst < cause) {
            self.0.insert(id, (cause, metadata.ending().map_or(metadata.producer, |ending| ending.writer())));
        }
    }

    /// One for each id: its first lost commit, or else abort, or else transaction.
    pub fn doubts(self) -> Vec<Doubt> {
        self.0.into_iter().map(|(id, (cause, producer))| Doubt::new(&id, producer, cause)).collect()
    }
}
