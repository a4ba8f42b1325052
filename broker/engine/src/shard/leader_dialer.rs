//! Connects one shard to one leader, reconnects when the stream ends, and passes the received messages to the shard.
//!
//! Invariant: the shard gets `Up` before the first message of a stream and `Down` after the last.

use futures_util::StreamExt;
use protocol::ids::{BrokerEpoch, BrokerId};
use protocol::metadata::record::Endpoint;
use protocol::rpc::convert::from_status;
use protocol::rpc::pb::replication::v1::{self as wire, follower_message, leader_message};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use transport::bulk::{self, Messages, REPLICATE, SplitLeaderMessage};
use transport::channel::{Dialer, Traffic};
use transport::clock;
use transport::limits::PRODUCE_MESSAGE_BYTES_MAX;
use transport::tls::ExpectedPeer;

use crate::backoff::jittered;
use crate::limits;
use crate::mailbox::ShardSender;
use crate::mailbox::message::{LeaderEvent, Request};
use crate::metadata::images::Images;
use crate::replication::arrival::Arrival;
use crate::replication::follower::LeaderStream;
use crate::replication::memory::ReplicationMemory;
use crate::replication::wire as convert;

/// Keeps one stream to one leader for one shard.
#[derive(Debug)]
pub(crate) struct LeaderDialer {
    pub(crate) leader: BrokerId,
    pub(crate) me: BrokerId,
    pub(crate) my_epoch: BrokerEpoch,
    pub(crate) images: Arc<Images>,
    pub(crate) dialer: Dialer,
    pub(crate) shard: ShardSender,
    pub(crate) memory: Arc<ReplicationMemory>,
}

impl LeaderDialer {
    pub(crate) async fn run(self, stop: CancellationToken) {
        let mut pause = Duration::from_millis(limits::RETRY_PAUSE_MS_MIN);
        loop {
            let mut stood = None;
            let ended = tokio::select! {
                () = stop.cancelled() => None,
                why = self.one_stream(&mut stood) => Some(why),
            };
            let was_up = stood.is_some();
            if let Some(stream) = stood.take() {
                stream.outbox.close();
                self.tell(LeaderEvent::Down(stream)).await;
            }
            let Some(why) = ended else { return };
            tracing::debug!(leader = %self.leader, %why, "replication stream ended");
            if was_up {
                self.images.lost_leaders.lost(self.leader, Instant::now());
                pause = Duration::from_millis(limits::RETRY_PAUSE_MS_MIN);
            }
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(jittered(pause)) => {}
            }
            pause = (pause * 2).min(Duration::from_millis(limits::REPLICATION_PAUSE_MS_MAX));
        }
    }

    async fn tell(&self, event: LeaderEvent) {
        self.shard.request(Request::FromLeader { leader: self.leader, event }).await;
    }

    /// Opens a stream and reads it to its end. Returns why it ended, and sets `stood` if it was opened.
    async fn one_stream(&self, stood: &mut Option<Arc<LeaderStream>>) -> String {
        let (stream, mut incoming) = match self.open().await {
            Ok(opened) => opened,
            Err(why) => return why,
        };
        *stood = Some(stream.clone());
        self.images.lost_leaders.found(self.leader);
        self.tell(LeaderEvent::Up(stream.clone())).await;
        // A task waits for the memory, because live traffic has to be read meanwhile.
        let mut share = JoinSet::new();
        loop {
            let says = match next_message(&mut incoming, &stream).await {
                Ok(says) => says,
                Err(why) => return why,
            };
            match says.message {
                leader_message::Message::Reserve(wire::Reserve { bytes }) => {
                    share.shutdown().await;
                    if bytes > 0 {
                        share.spawn(stream.clone().reserve(self.memory.clone(), self.leader, bytes as usize));
                    }
                }
                leader_message::Message::Charge(wire::Charge { bytes }) => {
                    self.tell(LeaderEvent::Charged(PRODUCE_MESSAGE_BYTES_MAX.min(bytes as usize))).await;
                }
                _ => {
                    if let Some((subscription, said)) = convert::from_leader(says) {
                        self.tell(LeaderEvent::Said(subscription, said)).await;
                    }
                }
            }
        }
    }

    fn target(&self) -> Option<(Endpoint, BrokerEpoch, wire::Hello)> {
        let image = self.images.load();
        let leader = image.brokers.get(self.leader)?;
        let hello = wire::Hello {
            cluster: Some(self.images.cluster()),
            broker_id: self.me.0,
            broker_epoch: self.my_epoch.0,
            leader_id: self.leader.0,
            credit_bytes: limits::CREDIT_BYTES,
            has_account: true,
            padding: bytes::Bytes::new(),
        };
        Some((leader.internal.clone(), leader.epoch, hello))
    }

    async fn open(&self) -> Result<(Arc<LeaderStream>, Messages<SplitLeaderMessage>), String> {
        let (address, epoch, hello) = self.target().ok_or("the image does not know the leader's address")?;
        let channel = self
            .dialer
            .connect(&address, ExpectedPeer::Broker(self.leader), Traffic::Data)
            .await
            .map_err(|e| e.to_string())?;
        let stream = Arc::new(LeaderStream::default());
        stream.send(follower_message::Message::Hello(hello));
        let patience = Duration::from_millis(limits::REPLICATION_HELLO_MS);
        let messages = stream.outbox.clone().messages();
        let opened = timeout(patience, bulk::call(channel, REPLICATE, messages, PRODUCE_MESSAGE_BYTES_MAX)).await;
        let mut incoming = match opened {
            Ok(Ok(incoming)) => incoming,
            Ok(Err(status)) => return Err(from_status(&status).to_string()),
            Err(_) => return Err("the leader did not answer the hello in time".into()),
        };
        let first = timeout(patience, incoming.message()).await;
        match first {
            Ok(Ok(Some(SplitLeaderMessage { message: leader_message::Message::Welcome(welcome), .. }))) => {
                if (welcome.broker_id, welcome.broker_epoch) == (self.leader.0, epoch.0) {
                    return Ok((stream, incoming));
                }
                Err(format!(
                    "broker {} of epoch {} answered, the image has broker {} of epoch {epoch}",
                    welcome.broker_id, welcome.broker_epoch, self.leader
                ))
            }
            Ok(Err(status)) => Err(from_status(&status).to_string()),
            Ok(Ok(_)) => Err("the leader's first message was no welcome".into()),
            Err(_) => Err("the leader did not welcome in time".into()),
        }
    }
}

/// The next message, or why there is none. Tells the leader how a large one is getting on.
async fn next_message(
    incoming: &mut Messages<SplitLeaderMessage>,
    stream: &LeaderStream,
) -> Result<SplitLeaderMessage, String> {
    let mut arrival = Arrival::default();
    let next = std::future::poll_fn(|cx| {
        let next = incoming.poll_next_unpin(cx);
        if let Some(ms) = incoming.incomplete().and_then(|part| arrival.report(part, clock::now)) {
            stream.arriving(ms);
        }
        next
    });
    next.await.ok_or("the leader ended it")?.map_err(|status| from_status(&status).to_string())
}
