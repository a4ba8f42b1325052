//! The consumer's part in a consume-transform-produce transaction: its offsets are committed together with the records that were
//! produced.

use super::Consumer;
use super::progress::OffsetToCommit;
use crate::config::ConfigError;
use crate::error::Error;
use protocol::error::ApiError;
use protocol::rpc::pb::txn::v1::Producer;

/// The offsets that were added to a transaction.
#[derive(Debug)]
pub(crate) struct TransactionInput(Vec<OffsetToCommit>);

impl Consumer {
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

    /// Adds the consumer's offsets to the transaction. Returns `None` if the transaction must be aborted. If there are offsets,
    /// `mark_open` is called before they are sent.
    pub(crate) async fn commit_in(
        &self,
        of: (&str, Producer),
        mark_open: impl Fn(),
    ) -> Result<Option<TransactionInput>, ApiError> {
        let group = {
            let mut state = self.shared.state.lock();
            state.group.delivered(None);
            state.group.group()
        };
        match group {
            Some(group) => Ok(group.commit_in(&self.shared, of, mark_open).await?.map(TransactionInput)),
            None => Ok(None),
        }
    }

    /// Ends the transaction. If it was not committed, the consumer reads its records again.
    pub(crate) fn end_transaction(&self, committed: Option<&TransactionInput>) {
        let mut state = self.shared.state.lock();
        state.group.delivered(None);
        if let Some(TransactionInput(done)) = committed {
            state.group.progress.committed(done);
        }
        let rewound = state.group.progress.end_transaction(committed.is_some());
        rewound.iter().for_each(|key| state.positions.stop(key));
        if let Some(group) = state.group.group().filter(|_| !rewound.is_empty()) {
            group.request_rewind();
        }
    }
}
