//! Transactions. Any broker can be asked: it names the one that coordinates the transactional id.

use super::Admin;
use super::calls::Attempts;
use super::wire_txn::*;
use crate::error::Error;
use crate::nodes::Node;
use protocol::error::ErrorCode;
use std::time::Duration;

impl Admin {
    /// All transactional ids, sorted, or only those whose transaction has been open for longer than `open_for`. Retries while a
    /// broker is not ready to list its ids.
    pub async fn list_transactions(&self, open_for: Option<Duration>) -> Result<Vec<ListedTransaction>, Error> {
        let open_for_ms = open_for.map_or(0, |open_for| open_for.as_millis().max(1) as u64);
        let request = ListTransactionsRequest { open_for_ms };
        let answers = self.ask_all("list transactions", request, Node::list_transactions).await?;
        let mut listed: Vec<_> = answers.into_iter().flat_map(|answer| answer.transactions).collect();
        listed.sort_by(|a, b| a.transactional_id.cmp(&b.transactional_id));
        // While an id moves from one coordinator to another, both may list it.
        listed.dedup_by(|a, b| a.transactional_id == b.transactional_id);
        Ok(listed)
    }

    /// The last transaction of a transactional id. Errors: `UnknownTransactionalId`.
    pub async fn describe_transaction(&self, transactional_id: &str) -> Result<DescribeTransactionResponse, Error> {
        let request = DescribeTransactionRequest { transactional_id: transactional_id.to_owned() };
        self.query("describe transaction", request, Node::describe_transaction).await
    }

    /// Aborts the open transaction of a transactional id. Its producer can begin another one. Errors: `UnknownTransactionalId`;
    /// `NotInTransaction` if none is open (unless an earlier attempt of this call may have aborted it).
    pub async fn abort_transaction(&self, transactional_id: &str) -> Result<(), Error> {
        let request = AbortTransactionRequest { transactional_id: transactional_id.to_owned() };
        let mut attempts = Attempts::default();
        match self.call("abort transaction", request, &mut attempts, Node::abort_transaction).await {
            Err(error) if attempts.maybe_done && error.code() == Some(ErrorCode::NotInTransaction) => Ok(()),
            outcome => outcome.map(|_| ()).map_err(|error| attempts.final_error(error)),
        }
    }
}
