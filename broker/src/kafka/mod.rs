//! Kafka's protocol for applications, on the same listener as gRPC. It translates between Kafka's messages and
//! [`crate::requests`], and decides nothing.
//!
//! `frames` receives requests, `connection` keeps them in order, `outgoing` sends answers. `table` has every API with
//! its versions and its handler; produce and fetch requests take a shorter way through `client`.

mod access;
mod client;
mod cluster;
mod configs;
mod connection;
pub(crate) mod error;
mod fetch;
mod frames;
mod group_offsets;
mod groups;
mod login;
mod markers;
mod metadata;
mod offsets;
mod outgoing;
mod produce;
mod producers;
mod replicas;
mod sessions;
mod table;
#[cfg(test)]
pub(crate) mod tests;
mod topics;
mod transaction_offsets;
mod transactions;
mod versions;

use bytes::Bytes;
use kafka::frame::{Request, RequestHeader};
use kafka::messages::{AddPartitionsToTxnRequest, WriteTxnMarkersRequest};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, LeaderEpoch, TopicId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use tokio_util::sync::CancellationToken;
use transport::closures;
use transport::connections::Connection;
use uuid::Uuid;

use crate::coordinator::Coordinators;
use crate::logins::{Entrance, Logins};
use crate::requests::admin::Admin;
use crate::requests::transaction_coordinators::Transactions;
use crate::requests::{Caller, Context, known_partition, topic_id};
use client::{Client, Muted};
use connection::Closed;
pub(crate) use frames::LENGTH_BYTES;
pub(crate) use markers::write_all as write_markers;

/// What handlers need. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Service {
    pub(crate) me: BrokerId,
    /// The cluster of the data directory, known before any image is.
    pub(crate) cluster_id: Uuid,
    pub(crate) context: Context,
    pub(crate) admin: Admin,
    pub(crate) groups: Coordinators,
    pub(crate) transactions: Transactions,
    pub(crate) logins: Logins,
    pub(crate) stop: CancellationToken,
}

/// A request besides its message.
#[derive(Debug, Clone)]
pub(crate) struct Asked {
    pub(crate) caller: Caller,
    pub(crate) version: i16,
}

impl Asked {
    /// `caller` is what the connection knows of the client.
    fn new(caller: &Caller, header: RequestHeader) -> Self {
        Self { caller: Caller { client_id: header.client_id, ..caller.clone() }, version: header.version }
    }
}

/// Requests that brokers send each other.
const BETWEEN_BROKERS: [i16; 2] = [AddPartitionsToTxnRequest::KEY, WriteTxnMarkersRequest::KEY];

impl Service {
    /// Answers another broker. Both frames are without their lengths.
    pub(crate) async fn answer_broker(&self, frame: Bytes) -> Result<Bytes, ApiError> {
        let refusal = |closed: Closed| ApiError::new(ErrorCode::InvalidRequest, closed.to_string());
        let (key, version, _) = RequestHeader::read_fixed(&frame).map_err(|error| refusal(error.into()))?;
        if !BETWEEN_BROKERS.contains(&key) {
            return Err(refusal(Closed::NotServed { key, version }));
        }
        let muted = Muted::default();
        let pieces = table::begin(self, &Caller::own(), &muted, frame).map_err(refusal)?.await;
        Ok(Bytes::from(pieces.concat()).slice(LENGTH_BYTES..))
    }

    /// Serves a connection until either side ends it, or the broker stops.
    pub(crate) async fn serve(self, entrance: Entrance, mut connection: Connection) {
        connection.responses_hold(&self.context.fetch_budget);
        // Every poll of a token takes its lock, and this one is shared by all connections.
        let stop = self.stop.child_token();
        let peer = connection.peer().clone();
        let address = peer.address;
        let client = Client::new(self, &entrance, peer);
        if let Err(closed) = connection::serve(connection, &client, &stop).await {
            tracing::debug!(client = ?address, %closed, "the connection of a Kafka client is closed");
            if let Some(reason) = closed.reason() {
                closures::report(reason, address, closed);
            }
        }
    }
}

/// [`known_partition`] of a topic that may have been named by its id. Whoever may not use it does not learn which partitions it has.
pub(crate) fn partition_of(
    caller: &Caller,
    image: &MetadataImage,
    topic: TopicId,
    number: i32,
) -> Result<TopicPartition, ApiError> {
    known_partition(image, topic, number).map_err(|error| caller.hide(image, topic, error))
}

/// A leader epoch of a request. None: any.
pub(crate) fn epoch(epoch: i32) -> Option<LeaderEpoch> {
    u32::try_from(epoch).ok().map(LeaderEpoch)
}
