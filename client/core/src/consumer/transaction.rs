//! The consumer's part in a consume-transform-produce transaction: its offsets are committed together with the records that were
//! produced.

use super::Consumer;
use super::progress::{OffsetToCommit, Progress};
use crate::config::ConfigError;
use crate::error::Error;
use protocol::error::ApiError;
use protocol::rpc::pb::txn::v1::Producer;

/// The offsets that were added to a transaction.
#[derive(Debug)]
pub(crate) struct TransactionInput(Vec<OffsetToCommit>);

/// Only the application knows whether it still has these records.
fn warn_of_held(progress: &Progress) {
    if progress.has_lost_held() {
        tracing::warn!(
            target: "client::consumer",
            "a transaction has failed with records that were read before it began and cannot be retried: drop them, because \
             all uncommitted records come again"
        );
        return;
    }
    for (key, from) in progress.held() {
        tracing::warn!(
            target: "client::consumer",
            topic = %key.topic,
            partition = key.partition,
            from,
            "a transaction has failed with records that were read before it began: retry them, or drop them and call \
             Consumer::repeat_uncommitted, or else they can be skipped or count twice"
        );
    }
}

impl Consumer {
    /// Makes a group member read again all records that are not committed. Call it when you drop the input of a failed transaction.
    /// It goes back no further than to the last [`Consumer::seek`].
    pub fn repeat_uncommitted(&mut self) {
        let mut state = self.shared.state.lock();
        let state = &mut *state;
        state.group.progress.repeat(&mut state.positions);
        state.group.delivered(None);
        state.group.request_rewind();
    }

    /// Records that these offsets were certainly not committed.
    pub(crate) fn withdraw_offer(&self, input: &TransactionInput) {
        self.shared.state.lock().group.progress.withdraw_offer(&input.0);
    }

    /// Starts tracking the input of a new transaction. Errors: the consumer has `enable.auto.commit`, or is in no group.
    pub(crate) fn begin_transaction(&self) -> Result<(), Error> {
        if self.shared.config.auto_commit {
            let limit = "false for a consumer from which transactions read: they commit how far it got".to_owned();
            return Err(ConfigError::Invalid { key: "enable.auto.commit", value: "true".to_owned(), limit }.into());
        }
        let mut state = self.shared.state.lock();
        state.group.group().ok_or(Error::NoGroup)?;
        state.group.progress.begin_transaction();
        Ok(())
    }

    /// Records that a transaction could not begin.
    pub(crate) fn fail_to_begin(&self) {
        if !self.shared.config.auto_commit {
            let mut state = self.shared.state.lock();
            warn_of_held(&state.group.progress);
            state.group.progress.fail_to_begin();
        }
    }

    /// Adds the consumer's offsets to the transaction. The inner error says why it must be aborted. If there are offsets,
    /// `mark_open` is called before they are sent.
    pub(crate) async fn commit_in(
        &self,
        of: (&str, Producer),
        mark_open: impl Fn(),
    ) -> Result<Result<TransactionInput, Error>, ApiError> {
        match self.begin_commit() {
            Some(group) => Ok(group.commit_in(&self.shared, of, mark_open).await?.map(TransactionInput)),
            None => Ok(Err(Error::InputLost)),
        }
    }

    /// Whether the open transaction repeats a failed one with records that the application has kept. If so, they can no longer be
    /// retried, and the next read repeats them.
    pub(crate) fn refuse_retry(&self) -> bool {
        self.shared.state.lock().group.progress.refuse_retry()
    }

    /// Ends the transaction. If it was not committed, the records that it has read come again.
    pub(crate) fn end_transaction(&self, committed: Option<&TransactionInput>) {
        let mut state = self.shared.state.lock();
        let state = &mut *state;
        state.group.progress.committed(committed.map_or(&[][..], |input| input.0.as_slice()));
        state.group.progress.end_transaction(committed.is_some(), &mut state.positions);
        // A rebalance goes on waiting for a record that may be retried.
        if !state.group.progress.may_retry() {
            state.group.delivered(None);
        }
        if committed.is_none() {
            warn_of_held(&state.group.progress);
            state.group.request_rewind();
        }
    }
}
