//! A consumer whose records are the input of transactions: how far it got is committed with the records that were made of them.

use super::Consumer;
use super::progress::Done;
use crate::config::ConfigError;
use crate::error::Error;
use protocol::error::ApiError;
use protocol::rpc::pb::txn::v1::Producer;

/// How far the application got, as a part of a transaction.
#[derive(Debug)]
pub(crate) struct Input(Vec<Done>);

impl Consumer {
    /// A transaction begins that reads from this consumer. Errors: the consumer commits by itself, or is in no group.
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

    /// Commits how far the application got as a part of the transaction. None: the transaction must not count. Calls `opens` if there is
    /// something to commit, before anything is sent.
    pub(crate) async fn commit_in(&self, of: (&str, Producer), opens: impl Fn()) -> Result<Option<Input>, ApiError> {
        let group = {
            let mut state = self.shared.state.lock();
            state.group.hand(None);
            state.group.group()
        };
        match group {
            Some(group) => Ok(group.commit_in(&self.shared, of, opens).await?.map(Input)),
            None => Ok(None),
        }
    }

    /// The transaction is over. If it does not count, the consumer reads its records again.
    pub(crate) fn end_transaction(&self, committed: Option<&Input>) {
        let mut state = self.shared.state.lock();
        state.group.hand(None);
        if let Some(Input(done)) = committed {
            state.group.progress.committed(done);
        }
        let back = state.group.progress.end_transaction(committed.is_some());
        back.iter().for_each(|key| state.positions.stop(key));
        if let Some(group) = state.group.group().filter(|_| !back.is_empty()) {
            group.begin_to_return();
        }
    }
}
