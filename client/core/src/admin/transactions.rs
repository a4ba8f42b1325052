//! Transactions. Any broker can be asked: it names the one that coordinates the transactional id.

use super::calls::Attempts;
use super::wire_txn::*;
use super::{Admin, Listing};
use crate::error::Error;
use crate::nodes::Node;
use protocol::error::ErrorCode;
use protocol::metadata::names::TRANSACTIONS_TOPIC;
use std::time::Duration;

impl Admin {
    /// All transactional ids, sorted, or only those whose transaction has been open for longer than `open_for`. Retries while a
    /// broker is not ready to list its ids. Errors: `LeaderNotAvailable` if some have no coordinator.
    pub async fn list_transactions(&self, open_for: Option<Duration>) -> Result<Vec<ListedTransaction>, Error> {
        self.list_available_transactions(open_for).await?.complete()
    }

    /// Like [`Self::list_transactions`], but returns the other ids if some have no coordinator.
    pub async fn list_available_transactions(
        &self,
        open_for: Option<Duration>,
    ) -> Result<Listing<Vec<ListedTransaction>>, Error> {
        let open_for_ms = open_for.map_or(0, |open_for| open_for.as_millis().max(1) as u64);
        let request = ListTransactionsRequest { open_for_ms };
        let what = ("list transactions", TRANSACTIONS_TOPIC);
        let Listing { found, missing } =
            self.list_all(what, request, Node::list_transactions, |answer| answer.coverage.as_ref()).await?;
        let mut listed: Vec<_> = found.into_iter().flat_map(|answer| answer.transactions).collect();
        listed.sort_by(|a, b| a.transactional_id.cmp(&b.transactional_id));
        // While an id moves from one coordinator to another, both may list it.
        listed.dedup_by(|a, b| a.transactional_id == b.transactional_id);
        Ok(Listing { found: listed, missing })
    }

    /// The last transaction of a transactional id. Errors: `UnknownTransactionalId`.
    pub async fn describe_transaction(&self, transactional_id: &str) -> Result<DescribeTransactionResponse, Error> {
        let request = DescribeTransactionRequest { transactional_id: transactional_id.to_owned() };
        self.query("describe transaction", request, Node::describe_transaction).await
    }

    /// Aborts the open transaction of a transactional id. Its producer can begin another one. Errors: `UnknownTransactionalId`;
    /// `NotInTransaction` if none is open; `OutcomeUnknown` if an answer was lost, and the transaction is not seen to be aborted.
    pub async fn abort_transaction(&self, transactional_id: &str) -> Result<(), Error> {
        let started_ms = match self.describe_transaction(transactional_id).await {
            Ok(described) => Some(described.started_ms),
            // An ACL can deny the description and still allow the abort.
            Err(error) if error.code() == Some(ErrorCode::NotAuthorized) => None,
            Err(error) => return Err(error),
        };
        self.abort(transactional_id, started_ms).await
    }

    /// Like [`Self::abort_transaction`], for the transaction whose description has this `started_ms`. A later one stays open, unless
    /// the coordinator runs release 0.3 or earlier.
    pub async fn abort_transaction_started_at(&self, transactional_id: &str, started_ms: i64) -> Result<(), Error> {
        self.abort(transactional_id, Some(started_ms)).await
    }

    async fn abort(&self, transactional_id: &str, started_ms: Option<i64>) -> Result<(), Error> {
        let request = AbortTransactionRequest { transactional_id: transactional_id.to_owned(), started_ms };
        let mut attempts = Attempts::default();
        match self.call("abort transaction", request, &mut attempts, Node::abort_transaction).await {
            Err(error) if attempts.maybe_done && error.code() == Some(ErrorCode::NotInTransaction) => {
                // Either the earlier attempt has aborted it, or its producer has committed it.
                let is_aborted = self.describe_transaction(transactional_id).await.is_ok_and(|last| {
                    Some(last.started_ms) == started_ms && matches!(&*last.state, "PrepareAbort" | "CompleteAbort")
                });
                if is_aborted { Ok(()) } else { Err(attempts.final_error(error)) }
            }
            outcome => outcome.map(|_| ()).map_err(|error| attempts.final_error(error)),
        }
    }
}
