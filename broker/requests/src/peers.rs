//! Requests to other brokers: transaction requests, encoded as Kafka messages, and audit lines. Never retries.

use bytes::Bytes;
use kafka::frame::{self, Request, RequestHeader};
use parking_lot::Mutex;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerEpoch, BrokerId, Millis};
use protocol::metadata::record::Endpoint;
use protocol::rpc::convert::from_status;
use protocol::rpc::pb::audit::v1::AppendRequest;
use protocol::rpc::pb::transactions::v1::KafkaMessage;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime;
use tokio::time::timeout;
use tonic::{Response, Status};
use transport::channel::{Channel, Dialer, Traffic, audit_client, transactions_client};
use transport::tls::ExpectedPeer;

use crate::limits::AUDIT_APPEND_MS;
use broker_engine::metadata::images::Images;

/// Connections by address and, as for controllers, by runtime.
type Channels = BTreeMap<Endpoint, HashMap<runtime::Id, Channel>>;

/// The other brokers. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Peers {
    images: Arc<Images>,
    dialer: Dialer,
    channels: Arc<Mutex<Channels>>,
}

impl Peers {
    pub fn new(images: Arc<Images>, dialer: Dialer) -> Self {
        Self { images, dialer, channels: Arc::default() }
    }

    /// Sends a request to a broker, and gives up early if that broker is fenced or restarts.
    pub async fn ask<R: Request>(
        &self,
        to: BrokerId,
        version: i16,
        request: &R,
        within_ms: Millis,
    ) -> Result<R::Response, ApiError> {
        let (channel, epoch) = self.channel(to)?;
        let header = RequestHeader { key: R::KEY, version, correlation_id: 0, client_id: None };
        // Without the length in front, since gRPC has its own.
        let frame = Bytes::from(frame::request(&header, request).concat()).slice(size_of::<i32>()..);
        let mut client = transactions_client(channel);
        let answer = self.answer((to, epoch), within_ms, client.ask(KafkaMessage { frame })).await?;
        let unreadable = |error| ApiError::new(ErrorCode::Internal, format!("the answer of broker {to}: {error}"));
        frame::read_response::<R>(version, answer.frame).map(|(_, response)| response).map_err(unreadable)
    }

    /// Makes a gRPC call to a broker, and gives up early if that broker is fenced or restarts.
    pub async fn call<T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        to: BrokerId,
        within_ms: Millis,
        call: impl FnOnce(Channel) -> F,
    ) -> Result<T, ApiError> {
        let (channel, epoch) = self.channel(to)?;
        self.answer((to, epoch), within_ms, call(channel)).await
    }

    /// Hands lines of the audit log to the leader of their partition.
    pub(crate) async fn append_audit(&self, to: BrokerId, request: AppendRequest) -> Result<(), ApiError> {
        let (channel, epoch) = self.channel(to)?;
        // Wait twice as long as the leader does, so that the leader times out first and reports why.
        self.answer((to, epoch), 2 * AUDIT_APPEND_MS, audit_client(channel).append(request)).await.map(drop)
    }

    async fn answer<T>(
        &self,
        (from, epoch): (BrokerId, BrokerEpoch),
        within_ms: Millis,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, ApiError> {
        let answer = tokio::select! {
            answer = timeout(Duration::from_millis(within_ms), call) => answer.ok(),
            () = self.ended(from, epoch) => None,
        };
        let silent = || ApiError::new(ErrorCode::Timeout, format!("broker {from} has not answered"));
        Ok(answer.ok_or_else(silent)?.map_err(|status| from_status(&status))?.into_inner())
    }

    /// A connection to a broker, and its registration.
    fn channel(&self, to: BrokerId) -> Result<(Channel, BrokerEpoch), ApiError> {
        let image = self.images.load();
        let unknown = || ApiError::new(ErrorCode::NotReachable, format!("broker {to} is not registered"));
        let broker = image.brokers.get(to).ok_or_else(unknown)?;
        let (here, mut channels) = (runtime::Handle::current().id(), self.channels.lock());
        if let Some(channel) = channels.get(&broker.internal).and_then(|channels| channels.get(&here)) {
            return Ok((channel.clone(), broker.epoch));
        }
        // Brokers may have left, or listen elsewhere.
        channels.retain(|address, _| image.brokers.iter().any(|broker| broker.internal == *address));
        let channel = self.dialer.lazy(&broker.internal, ExpectedPeer::Broker(to), Traffic::Control)?;
        channels.entry(broker.internal.clone()).or_default().insert(here, channel.clone());
        Ok((channel, broker.epoch))
    }

    /// Resolves once the broker is fenced or has registered with another epoch.
    async fn ended(&self, broker: BrokerId, epoch: BrokerEpoch) {
        let mut applied = self.images.subscribe();
        let is_there = || {
            let image = self.images.load();
            image.brokers.get(broker).is_some_and(|broker| broker.epoch == epoch && !broker.is_fenced())
        };
        while is_there() {
            if applied.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }
}
