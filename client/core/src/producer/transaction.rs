//! Transactions: records in several partitions, and a consumer's offsets, are committed atomically.
//!
//! The coordinator of the `transactional.id` gives the producer a new epoch for each transaction. Whenever the producer is not sure
//! how a transaction ended, it asks for another epoch. That aborts any open transaction, and reveals whether another producer has
//! fenced this one.

use super::sequences::ProducerEpoch;
use super::{Producer, ProducerRecord, SendError};
use crate::cluster::Cluster;
use crate::config::{ConfigError, ProducerConfig};
use crate::consumer::{Consumer, ConsumerRecord, TransactionInput};
use crate::coordinator::Coordinator;
use crate::error::{Effect, Error};
use crate::nodes::Node;
use crate::retry::{Dice, Retry};
use protocol::error::{ApiError, ErrorCode, Next};
use protocol::ids::Millis;
use protocol::rpc::pb::txn::v1 as pb;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::time::timeout_at;
use transport::machine::random;

/// Applications filter their logs by this name, so it follows the public crate `client`.
const LOG_TARGET: &str = "client::producer::transaction";

/// Why a transaction could not begin or commit. The variant says what to do next.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum TransactionError {
    /// The transaction had no effect. Repeat its work in a new one.
    #[error("the transaction is aborted, so do the same in another one: {0}")]
    Aborted(Error),
    /// The coordinator did not confirm the outcome in time: the transaction may have been committed or aborted. If it reads from a
    /// consumer, begin another one, and the consumer continues at the right offsets. Otherwise only reading the topics can tell.
    #[error("it is not known whether the transaction was committed: {0}")]
    Unknown(Error),
    /// Another producer with the same `transactional.id` has fenced this one, and the transaction had no effect. Stop using this
    /// producer.
    #[error("another producer has begun with transactional.id {0}, so this one has to end")]
    Fenced(String),
    /// Nothing has taken effect, and trying again does not help: an option is wrong, brokers refuse, or the transaction would
    /// [span two clusters](Error::SpansClusters). Or it retries input that is [lost](Error::InputLost) or
    /// [committed](Error::InputCommitted): then drop those records, and read on.
    #[error(transparent)]
    Refused(Error),
}

impl TransactionError {
    /// Whether another transaction of this producer may succeed.
    pub fn is_retriable(&self) -> bool {
        matches!(self, Self::Aborted(_) | Self::Unknown(_))
    }
}

/// A producer's transactional id with its current epoch, and the requests to its coordinator.
#[derive(Debug)]
pub(super) struct TransactionManager {
    id: String,
    timeout_ms: u32,
    cluster: Cluster,
    coordinator: Coordinator,
    /// The number of the transaction that may be open at the coordinator, or 0.
    open: AtomicU64,
    state: tokio::sync::Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The producer id and epoch for the next transaction; `None` until the coordinator has assigned them.
    producer: Option<ProducerEpoch>,
    /// Number of transactions so far.
    begun: u64,
    is_fenced: bool,
}

fn wire(producer: ProducerEpoch) -> pb::Producer {
    pb::Producer { id: producer.id, epoch: producer.epoch.into() }
}

fn read(producer: Option<pb::Producer>) -> Result<ProducerEpoch, ApiError> {
    let pb::Producer { id, epoch } = producer.unwrap_or_default();
    let refused = |_| ApiError::bad(ErrorCode::Internal, "epoch", epoch, format!("0 to {}", i16::MAX));
    Ok(ProducerEpoch { id, epoch: i16::try_from(epoch).map_err(refused)? })
}

/// A request to a coordinator that was refused or timed out.
struct Failure {
    error: ApiError,
    /// An attempt may have been carried out.
    maybe_done: bool,
    waited_ms: u64,
}

impl Failure {
    fn into_error(self, request: &'static str) -> Error {
        let Self { error, maybe_done, waited_ms } = self;
        if error.code.next() == Next::GiveUp {
            return Error::Refused { request, node: "the coordinator".to_owned(), error: Box::new(error) };
        }
        let effect = if maybe_done { Effect::Unknown } else { Effect::NotWritten };
        Error::Timeout { request, waited_ms, effect, last: error.to_string() }
    }
}

impl TransactionManager {
    /// None: the producer has no transactional id.
    pub(super) fn new(config: &ProducerConfig, cluster: &Cluster) -> Option<Arc<Self>> {
        let manager = || Self {
            id: config.transactional_id.clone(),
            timeout_ms: u32::try_from(config.transaction_timeout_ms).unwrap_or(u32::MAX),
            cluster: cluster.clone(),
            coordinator: Coordinator::new(cluster.clone()),
            open: AtomicU64::new(0),
            state: tokio::sync::Mutex::default(),
        };
        (!config.transactional_id.is_empty()).then(|| Arc::new(manager()))
    }

    fn deadline(&self, timeout_ms: u64) -> Millis {
        self.cluster.clock().now() + timeout_ms
    }

    /// Retries a request until it succeeds, is refused permanently, or the deadline passes. It makes at least one attempt.
    async fn retry_until<A, F>(&self, deadline: Millis, ask: impl Fn() -> F) -> Result<A, Failure>
    where
        F: Future<Output = Result<A, ApiError>>,
    {
        let (clock, backoff) = (self.cluster.clock(), self.cluster.config().backoff);
        let (begun, mut dice, mut maybe_done) = (clock.now(), Dice::new(random()), false);
        for attempt in 1.. {
            let error = match ask().await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            tracing::debug!(target: LOG_TARGET, transactional_id = self.id, %error, "a coordinator has not done what it was asked for");
            maybe_done |= Effect::of(error.code) == Effect::Unknown;
            let retry = backoff.next(attempt, clock.now(), deadline, &mut dice);
            match retry {
                Retry::At(at) if error.code.next() != Next::GiveUp => tokio::time::sleep_until(clock.instant(at)).await,
                _ => return Err(Failure { error, maybe_done, waited_ms: clock.now() - begun }),
            }
        }
        unreachable!("attempts have no end")
    }

    /// Gets a new epoch from the coordinator, which first aborts any open transaction.
    async fn bump_epoch(&self, state: &mut State, deadline: Millis) -> Result<ProducerEpoch, TransactionError> {
        if state.is_fenced {
            return Err(TransactionError::Fenced(self.id.clone()));
        }
        let request = pb::BeginProducerRequest {
            transactional_id: self.id.clone(),
            timeout_ms: self.timeout_ms,
            producer: state.producer.map(wire),
        };
        let begin = || async { read(self.coordinator.ask(&request, Node::begin_producer).await?.producer) };
        match self.retry_until(deadline, begin).await {
            Ok(producer) => {
                state.producer = Some(producer);
                self.open.store(0, Ordering::Release);
                Ok(producer)
            }
            Err(Failure { error, .. }) if error.code == ErrorCode::ProducerFenced => {
                state.is_fenced = true;
                Err(TransactionError::Fenced(self.id.clone()))
            }
            Err(failure) if failure.error.code.next() == Next::GiveUp => {
                Err(TransactionError::Refused(failure.into_error("begin a transaction")))
            }
            Err(failure) => Err(TransactionError::Aborted(failure.into_error("begin a transaction"))),
        }
    }

    /// Begins the next transaction, and returns its number.
    pub(super) async fn begin(&self, timeout_ms: u64) -> Result<(u64, ProducerEpoch), TransactionError> {
        let deadline = self.deadline(timeout_ms);
        let lock = timeout_at(self.cluster.clock().instant(deadline), self.state.lock());
        let Ok(mut state) = lock.await else {
            let last = "the last transaction, which was dropped, is still being aborted".to_owned();
            let (request, effect) = ("begin a transaction", Effect::NotWritten);
            return Err(TransactionError::Aborted(Error::Timeout { request, waited_ms: timeout_ms, effect, last }));
        };
        let known = state.producer.filter(|_| !state.is_fenced && self.open.load(Ordering::Acquire) == 0);
        let producer = match known {
            Some(producer) => producer,
            None => self.bump_epoch(&mut state, deadline).await?,
        };
        state.begun += 1;
        Ok((state.begun, producer))
    }

    /// Aborts a transaction that failed because of `cause`, unless it is aborted already. Returns the error for the application.
    async fn abort(&self, number: u64, deadline: Millis, cause: Error) -> TransactionError {
        let mut state = self.state.lock().await;
        if self.open.load(Ordering::Acquire) != number {
            return TransactionError::Aborted(cause);
        }
        match self.bump_epoch(&mut state, deadline).await {
            Err(fenced @ TransactionError::Fenced(_)) => fenced,
            Ok(_) if self.spans_clusters(&cause).await => TransactionError::Refused(cause),
            // Even if the abort failed, only this producer could commit the transaction, and it will not.
            _ => TransactionError::Aborted(cause),
        }
    }

    /// Whether this is an [`Error::SpansClusters`] that still holds. The coordinator or the topics may have followed meanwhile.
    async fn spans_clusters(&self, cause: &Error) -> bool {
        let Error::SpansClusters { topics, .. } = cause else { return false };
        self.cluster.refresh().await.is_ok()
            && self.cluster.routes().check_transaction(&self.id, topics.iter().map(String::as_str)).is_err()
    }

    /// Commits the open transaction.
    async fn commit(&self, deadline: Millis) -> Result<(), TransactionError> {
        let mut state = self.state.lock().await;
        let request = pb::EndTransactionRequest {
            transactional_id: self.id.clone(),
            producer: state.producer.map(wire),
            commit: true,
        };
        let end = || async { read(self.coordinator.ask(&request, Node::end_transaction).await?.producer) };
        let failure = match self.retry_until(deadline, end).await {
            Ok(producer) => {
                state.producer = Some(producer);
                self.open.store(0, Ordering::Release);
                return Ok(());
            }
            Err(failure) => failure,
        };
        // `NotInTransaction` proves that it was not committed. Other refusals prove that only if no attempt may have succeeded: a
        // newer producer may have fenced this one after the commit.
        let is_certain = match failure.error.code {
            ErrorCode::NotInTransaction => true,
            _ => !failure.maybe_done,
        };
        let error = failure.into_error("commit a transaction");
        drop(state);
        if !is_certain {
            return Err(TransactionError::Unknown(error));
        }
        Err(self.abort(self.open.load(Ordering::Acquire), deadline, error).await)
    }
}

/// An open transaction. Its records take effect when [`Transaction::commit`] succeeds. Dropping it aborts it.
#[derive(Debug)]
#[must_use = "a transaction that is dropped is aborted"]
pub struct Transaction<'a> {
    producer: &'a mut Producer,
    manager: Arc<TransactionManager>,
    input: Option<&'a mut Consumer>,
    number: u64,
    is_over: bool,
}

impl Producer {
    /// Begins a transaction. The first one fences every other producer with the same `transactional.id`, and aborts the transaction
    /// that such a producer left open. Errors: the producer has no `transactional.id`; no success within `max.block.ms`.
    pub async fn transaction(&mut self) -> Result<Transaction<'_>, TransactionError> {
        self.begin(None).await
    }

    /// Begins a transaction whose input is every record that a group member has returned since its last commit, before this call or
    /// through [`Transaction::recv`]. The consumer's offsets are committed with the transaction, so each record counts exactly once.
    ///
    /// If this call or the transaction fails, records from [`Transaction::recv`] come again. With those that were read before this
    /// call, do one of two things:
    ///
    /// * Drop them and call [`Consumer::repeat_uncommitted`]. **Without that call, the next commit can skip them.**
    /// * Retry them in another transaction. Its commit covers them, or is [refused](TransactionError::Refused) if they would count
    ///   twice. You may read more first, unless the outcome was unknown, or one of their partitions was reassigned or read by the
    ///   failed transaction: then a read repeats all uncommitted input.
    ///
    /// Errors: those of [`Producer::transaction`]; the consumer is in no group, or has `enable.auto.commit`.
    pub async fn transaction_from<'a>(
        &'a mut self,
        consumer: &'a mut Consumer,
    ) -> Result<Transaction<'a>, TransactionError> {
        self.begin(Some(consumer)).await
    }

    async fn begin<'a>(&'a mut self, input: Option<&'a mut Consumer>) -> Result<Transaction<'a>, TransactionError> {
        let config = &self.shared.config;
        let Some(manager) = self.manager.clone().filter(|_| config.idempotent_in_flight().is_some()) else {
            let (value, limit) = (config.transactional_id.clone(), "a name, and acks=all".to_owned());
            return Err(TransactionError::Refused(
                ConfigError::Invalid { key: "transactional.id", value, limit }.into(),
            ));
        };
        let begun = manager.begin(config.max_block_ms).await;
        if let Some(consumer) = &input {
            match &begun {
                Ok(_) => consumer.begin_transaction().map_err(TransactionError::Refused)?,
                Err(_) => consumer.fail_to_begin(),
            }
        }
        let (number, producer) = begun?;
        self.begin_batches(producer);
        Ok(Transaction { producer: self, manager, input, number, is_over: false })
    }
}

impl Transaction<'_> {
    /// Sends a record, and waits for buffer space like [`Producer::send`]. If the record cannot be written, the commit fails.
    /// Errors: those of [`Producer::send`]; the record was then not sent, and the transaction can continue.
    pub async fn send(&self, record: ProducerRecord) -> Result<(), SendError> {
        self.producer.send_now(record).await.map(|_| self.mark_open())
    }

    /// Waits for the next record of the consumer that the transaction reads from. Cancellation safe. Errors: those of [`Consumer::recv`];
    /// [`Error::NoGroup`] if there is no consumer.
    pub async fn recv(&mut self) -> Result<ConsumerRecord, Error> {
        match &mut self.input {
            Some(consumer) => consumer.recv().await,
            None => Err(Error::NoGroup),
        }
    }

    /// Commits the records that were sent, and the offsets of all records that the consumer has returned. Tries for at most
    /// `delivery.timeout.ms` after the last record was written.
    pub async fn commit(mut self) -> Result<(), TransactionError> {
        let written = self.producer.written().await;
        let deadline = self.manager.deadline(self.producer.shared.config.delivery_timeout_ms);
        if let Err(error) = written {
            return Err(self.manager.abort(self.number, deadline, error).await);
        }
        let input = match self.commit_input(deadline).await {
            Ok(input) => input,
            Err(error) => {
                // Every further retry with the same records would fail too.
                let is_final = matches!(error, Error::InputLost | Error::InputCommitted)
                    && self.input.as_ref().is_some_and(|consumer| consumer.refuse_retry());
                return Err(match self.manager.abort(self.number, deadline, error).await {
                    TransactionError::Aborted(cause) if is_final => TransactionError::Refused(cause),
                    other => other,
                });
            }
        };
        if self.manager.open.load(Ordering::Acquire) == self.number {
            let outcome = self.manager.commit(deadline).await;
            if !matches!(outcome, Ok(()) | Err(TransactionError::Unknown(_)))
                && let (Some(consumer), Some(input)) = (&self.input, &input)
            {
                consumer.withdraw_offer(input);
            }
            outcome?;
        }
        self.is_over = true;
        if let Some(consumer) = &self.input {
            consumer.end_transaction(input.as_ref());
        }
        Ok(())
    }

    /// From here on, the coordinator may have an open transaction.
    fn mark_open(&self) {
        self.manager.open.store(self.number, Ordering::Release);
    }

    /// Adds the consumer's offsets to the transaction.
    async fn commit_input(&self, deadline: Millis) -> Result<Option<TransactionInput>, Error> {
        let Some(consumer) = &self.input else { return Ok(None) };
        let producer = self.manager.state.lock().await.producer.map(wire).unwrap_or_default();
        let commit = || consumer.commit_in((&self.manager.id, producer), || self.mark_open());
        match self.manager.retry_until(deadline, commit).await {
            Ok(input) => input.map(Some),
            Err(failure) => Err(failure.into_error("commit offsets in a transaction")),
        }
    }

    /// Aborts the transaction. The records from [`Transaction::recv`] come again. An error means that the coordinator has
    /// not confirmed the abort; it aborts the transaction anyway when `transaction.timeout.ms` has passed.
    pub async fn abort(self) -> Result<(), TransactionError> {
        let deadline = self.manager.deadline(self.producer.shared.config.max_block_ms);
        let mut state = self.manager.state.lock().await;
        if self.manager.open.load(Ordering::Acquire) != self.number {
            return Ok(());
        }
        self.manager.bump_epoch(&mut state, deadline).await.map(drop)
    }
}

impl Drop for Transaction<'_> {
    fn drop(&mut self) {
        if self.is_over {
            return;
        }
        self.producer.abandon_batches();
        if let Some(consumer) = &self.input {
            consumer.end_transaction(None);
        }
        let (manager, number) = (self.manager.clone(), self.number);
        let deadline = manager.deadline(self.producer.shared.config.transaction_timeout_ms);
        if manager.open.load(Ordering::Acquire) == number
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(async move {
                let outcome = manager.abort(number, deadline, Error::Closed).await;
                tracing::debug!(target: LOG_TARGET, transactional_id = manager.id, %outcome, "a transaction was dropped");
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manager() -> Arc<TransactionManager> {
        let config = ProducerConfig::new("nobody:1").expect("an address").set("transactional.id", "t").expect("a name");
        TransactionManager::new(&config, &Cluster::new(config.client.clone())).expect("it has a transactional id")
    }

    #[tokio::test(start_paused = true)]
    async fn a_transaction_does_not_wait_longer_than_it_may_for_the_abort_of_the_last_one() {
        let manager = manager();
        let _aborting = manager.state.lock().await;
        let (before, begun) = (manager.deadline(0), manager.begin(100).await);
        assert!(matches!(begun, Err(TransactionError::Aborted(Error::Timeout { waited_ms: 100, .. }))), "{begun:?}");
        assert!((100..=101).contains(&(manager.deadline(0) - before)));
    }

    #[tokio::test(start_paused = true)]
    async fn the_steps_of_a_commit_share_their_time() {
        let manager = manager();
        let deadline = manager.deadline(10_000);
        let refuse = || async { Err::<(), _>(ApiError::new(ErrorCode::Overloaded, "later")) };
        for _ in 0..3 {
            assert!(manager.retry_until(deadline, refuse).await.is_err());
            let left = deadline.checked_sub(manager.deadline(0)).expect("nobody insists after the deadline");
            assert!(left < 1_000, "it gave up {left} ms early");
        }
    }
}
