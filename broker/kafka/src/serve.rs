//! The two ways in: the connection of a client, and a single request of another broker.

use bytes::Bytes;
use kafka::frame::{Request, RequestHeader};
use kafka::messages::{AddPartitionsToTxnRequest, WriteTxnMarkersRequest};
use protocol::error::{ApiError, ErrorCode};
use std::sync::Arc;
use transport::closures;
use transport::connections::Connection;

use crate::client::Client;
use crate::closed::Closed;
use crate::frames::LENGTH_BYTES;
use crate::muted::Muted;
use crate::service::Service;
use crate::{connection, table};
use broker_requests::Caller;
use broker_requests::logins::LoginPolicy;

/// Requests that brokers send each other.
const BETWEEN_BROKERS: [i16; 2] = [AddPartitionsToTxnRequest::KEY, WriteTxnMarkersRequest::KEY];

impl Service {
    /// Answers another broker. Both frames are without their lengths.
    pub async fn answer_broker(&self, frame: Bytes) -> Result<Bytes, ApiError> {
        let refusal = |closed: Closed| ApiError::new(ErrorCode::InvalidRequest, closed.to_string());
        let (key, version, _) = RequestHeader::read_fixed(&frame).map_err(|error| refusal(error.into()))?;
        if !BETWEEN_BROKERS.contains(&key) {
            return Err(refusal(Closed::NotServed { key, version }));
        }
        let muted = Muted::default();
        let pieces = table::begin(self, &Caller::own(), &muted, frame).map_err(refusal)?.await;
        Ok(Bytes::from(pieces.concat()).slice(LENGTH_BYTES..))
    }

    /// Serves a connection in a task on the current runtime, until either side ends it or the broker stops.
    pub fn spawn(&self, policy: LoginPolicy, connection: Connection) {
        tokio::spawn(self.clone().serve(policy, connection));
    }

    async fn serve(self, policy: LoginPolicy, mut connection: Connection) {
        connection.responses_hold(&self.context.fetch_budget);
        // Use a child token: every poll takes a token's lock, and all connections share the parent.
        let (stop, reconnect) = (self.stop.child_token(), self.reconnects.signal());
        let stranded = Arc::new(self.reconnects.stranded());
        let peer = connection.peer().clone();
        let address = peer.address;
        let client = Client::new(self, &policy, peer, reconnect.clone(), stranded.clone());
        if let Err(closed) = connection::serve(connection, &client, &stop, &reconnect, &stranded).await {
            tracing::debug!(client = ?address, %closed, "the connection of a Kafka client is closed");
            if let Some(reason) = closed.reason() {
                closures::report(reason, address, closed);
            }
        }
    }
}
