//! The replication service: checks the first message of a follower, then passes its stream to
//! a [`FollowerReader`].

use futures_util::{Stream, StreamExt};
use protocol::error::{ApiError, ErrorCode};
use protocol::identity::NodeRole;
use protocol::ids::BrokerId;
use protocol::rpc::convert::status;
use protocol::rpc::pb::replication::v1::replication_server::SERVICE_NAME;
use protocol::rpc::pb::replication::v1::{self as wire, follower_message};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tonic::{Request, Status};
use transport::bulk::{Messages, Method, REPLICATE, SplitLeaderMessage};
use transport::limits::{DATA_REQUEST_BYTES_MAX, PRODUCE_MESSAGE_BYTES_MAX};
use transport::peer::Guard;

use broker_engine::mailbox::Shards;
use broker_engine::metadata::images::Images;
use broker_engine::replication::leader::{FollowerStream, check_hello};
use broker_engine::replication::memory::Account;
use broker_engine::shard::follower_reader::FollowerReader;

#[derive(Debug, Clone)]
pub struct ReplicationService {
    me: BrokerId,
    images: Arc<Images>,
    shards: Shards,
    guard: Guard,
    numbers: Arc<AtomicU64>,
    sending: Arc<Account>,
}

impl ReplicationService {
    /// Serves partitions of these shards to brokers that the guard lets in.
    pub fn new(me: BrokerId, images: Arc<Images>, shards: Shards, guard: Guard) -> Self {
        Self { me, images, shards, guard, numbers: Arc::default(), sending: Arc::default() }
    }

    async fn hello(&self, incoming: &mut Messages<wire::FollowerMessage>) -> Result<wire::Hello, ApiError> {
        let patience = Duration::from_millis(broker_engine::limits::REPLICATION_HELLO_MS);
        match tokio::time::timeout(patience, incoming.message()).await {
            Ok(Ok(Some(wire::FollowerMessage { message: Some(follower_message::Message::Hello(hello)) }))) => Ok(hello),
            _ => Err(ApiError::bad(ErrorCode::InvalidRequest, "hello", "missing", "the first message, in time")),
        }
    }
}

impl Method for ReplicationService {
    const SERVICE: &'static str = SERVICE_NAME;
    const PATH: &'static str = REPLICATE;
    const LIMIT: usize = DATA_REQUEST_BYTES_MAX;
    const ANSWER_LIMIT: usize = PRODUCE_MESSAGE_BYTES_MAX;
    type Request = wire::FollowerMessage;
    type Answer = SplitLeaderMessage;
    type Answers = Pin<Box<dyn Stream<Item = Result<SplitLeaderMessage, Status>> + Send>>;

    async fn call(self, request: Request<Messages<wire::FollowerMessage>>) -> Result<Self::Answers, Status> {
        let caller = self.guard.admit(request.extensions(), Some(NodeRole::Broker)).map_err(status)?;
        let mut incoming = request.into_inner();
        let hello = self.hello(&mut incoming).await.map_err(status)?;
        caller.speaks_for("broker_id", NodeRole::Broker, hello.broker_id).map_err(status)?;
        let image = self.images.load();
        let (broker, epoch) = check_hello(&hello, self.me, &image).map_err(status)?;
        let number = self.numbers.fetch_add(1, Ordering::Relaxed);
        let mut stream = FollowerStream::new(number, broker, epoch, hello.credit_bytes);
        stream.has_account = hello.has_account;
        stream.welcome(self.me, image.brokers.get(self.me).map(|b| b.epoch).unwrap_or_default());
        let messages = stream.outbox.clone().messages().map(Ok);
        tokio::spawn(FollowerReader::new(Arc::new(stream), self.shards, self.sending).run(incoming));
        Ok(Box::pin(messages))
    }
}
