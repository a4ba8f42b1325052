//! Keeps a delayed EndTxn of `transaction.version` 1 from ending its producer's next transaction.
//!
//! The request does not say which transaction it means, but its connection shows whether it can have been sent before this one began.
//! Nothing is stored, because a connection means nothing to another broker.

use kafka::error::KafkaError;
use protocol::ids::{ConnectionId, Millis};

/// The error for an EndTxn that may be a delayed one. Close its connection then, so that a client which still waits retries on a new one.
pub const OUTDATED_CONNECTION: KafkaError = KafkaError::CoordinatorNotAvailable;

/// The first version of EndTxn that KafkaJS does not send. That client never retries one, and cannot abort after it has failed.
const RETRIED_SINCE: i16 = 2;

/// How the open transaction began. Its client had sent every EndTxn for earlier ones before that.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Opening {
    /// If it began under an earlier coordinator: when this one took over.
    at: Millis,
    /// The newest that has added to it. Additions can be delayed too.
    connection: Option<ConnectionId>,
}

impl Opening {
    pub(crate) fn at(at: Millis) -> Self {
        Self { at, connection: None }
    }

    pub(crate) fn added_on(&mut self, connection: Option<ConnectionId>) {
        self.connection = self.connection.into_iter().chain(connection).max_by_key(|it| it.accepted_at);
    }

    /// Admits an EndTxn that was certainly sent later, since a connection keeps its requests in order. A new coordinator that has seen no
    /// addition cannot tell which connection is in use, and takes the risk for a client that may not retry.
    pub(crate) fn admits(self, connection: ConnectionId, version: i16) -> bool {
        let may_not_retry = version < RETRIED_SINCE && !connection.is_known_to_retry;
        self.connection.map_or(may_not_retry, |used| used == connection) || self.at <= connection.accepted_at
    }
}
