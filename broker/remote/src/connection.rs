//! A connection to one broker of a peer that is ready for requests: versions are agreed, the login is done, and it is renewed before the
//! session ends. One request is under way at a time.

use crate::channel::Channel;
use crate::errors::{some_of, unreachable};
use crate::limits::{CONNECT, FIND_BROKER, NEXT_ADDRESS, STEP};
use crate::login::{log_in, missing_login};
use crate::peer::Peer;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use kafka::frame::Request;
use kafka::messages::MetadataRequest;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::Millis;
use protocol::metadata::record::Endpoint;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};
use transport::clock;
use transport::foreign::shown;

#[derive(Debug)]
pub struct Connection {
    peer: Arc<Peer>,
    channel: Channel,
    cluster_id: String,
    /// When to log in again.
    renew_at: Option<Millis>,
}

impl Connection {
    /// Connects to this broker, or to the first one that answers.
    pub(crate) fn open<'a>(peer: &'a Arc<Peer>, to: Option<&'a Endpoint>) -> BoxFuture<'a, Result<Self, ApiError>> {
        // Boxed, so that it is compiled once.
        Box::pin(async move {
            peer.may_log_in(clock::now())?;
            let opening = async {
                let channel = match to {
                    Some(address) => Channel::open(&peer.name, address, peer.tls.as_ref()).await?,
                    None => first_to_answer(peer).await?,
                };
                Self::prepare(peer, channel).await
            };
            let too_slow = |_| unreachable(&peer.name, format_args!("has not finished a login within {CONNECT:?}"));
            timeout(CONNECT, opening).await.map_err(too_slow)?
        })
    }

    async fn prepare(peer: &Arc<Peer>, mut channel: Channel) -> Result<Self, ApiError> {
        let renew_at = log_in(peer, &mut channel).await?;
        // This shows whether the listener serves this client at all, and where else to find the peer when this broker is gone.
        let request =
            MetadataRequest { topics: Some(Vec::new()), allow_auto_topic_creation: false, ..Default::default() };
        let answer = match channel.call(&request, STEP).await {
            Ok(answer) => answer,
            Err(error) if channel.was_closed() && peer.config.login.is_none() => {
                let again = Channel::open(&peer.name, &channel.address, peer.tls.as_ref());
                return Err(missing_login(peer, again.await?).await.unwrap_or(error));
            }
            Err(error) => return Err(error),
        };
        peer.learn(&answer.brokers);
        peer.trust(&channel.address);
        channel.admit_large_responses();
        Ok(Self { peer: Arc::clone(peer), channel, cluster_id: answer.cluster_id.unwrap_or_default(), renew_at })
    }

    /// The version in which [`Self::call`] sends this request. None: the two sides have none in common.
    pub fn version<R: Request>(&self) -> Option<i16> {
        self.channel.versions.of::<R>()
    }

    pub(crate) fn is_seawall(&self) -> bool {
        self.channel.versions.is_seawall()
    }

    pub fn address(&self) -> &Endpoint {
        &self.channel.address
    }

    /// The id of the broker's cluster, as Kafka clients see it.
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// False after a call that failed or was dropped, and once the peer's configuration has changed.
    pub fn is_usable(&self) -> bool {
        self.channel.is_ready() && !self.peer.is_replaced()
    }

    /// Whether the last call has failed because the broker had closed the connection.
    pub(crate) fn was_closed(&self) -> bool {
        self.channel.was_closed()
    }

    /// Sends a request and reads its response. It fails if the broker is silent for `within`, however long the whole response takes.
    pub async fn call<R: Request>(&mut self, request: &R, within: Duration) -> Result<R::Response, ApiError> {
        self.send(request, within).await?;
        self.receive::<R>(within).await
    }

    /// The first half of [`Self::call`]. It returns the bytes of the response before any memory is taken for it, and fails with
    /// `MessageTooLarge` above [`crate::limits::RESPONSE_BYTES_MAX`].
    pub async fn send<R: Request>(&mut self, request: &R, within: Duration) -> Result<usize, ApiError> {
        if self.channel.is_ready() && self.renew_at.is_some_and(|at| clock::now() >= at) {
            self.renew().await.inspect_err(|_| self.channel.give_up())?;
        }
        self.channel.send(request, within).await
    }

    /// The second half of [`Self::call`].
    pub async fn receive<R: Request>(&mut self, within: Duration) -> Result<R::Response, ApiError> {
        self.channel.receive::<R>(within).await
    }

    fn renew(&mut self) -> BoxFuture<'_, Result<(), ApiError>> {
        // Boxed, so that it is compiled once.
        Box::pin(async move {
            // Its secret may be an old one, which would count as a guess.
            if self.peer.is_replaced() {
                return Err(self.channel.unreachable("needs a new connection, since its configuration has changed"));
            }
            let renewed = timeout(CONNECT, log_in(&self.peer, &mut self.channel)).await;
            self.renew_at = renewed
                .map_err(|_| self.channel.unreachable(format_args!("has not finished a login within {CONNECT:?}")))??;
            Ok(())
        })
    }
}

/// Tries the peer's addresses in turn, without waiting long for any of them. Only the winner is sent a login.
async fn first_to_answer(peer: &Peer) -> Result<Channel, ApiError> {
    let deadline = Instant::now() + FIND_BROKER;
    let addresses = peer.addresses();
    let (mut tried, mut errors) = (0, Vec::new());
    let mut opening = FuturesUnordered::new();
    while errors.len() < addresses.len() && Instant::now() < deadline {
        if let Some(address) = addresses.get(tried) {
            tried += 1;
            peer.doubt(address);
            opening.push(Channel::open(&peer.name, address, peer.tls.as_ref()));
        }
        match timeout_at(deadline.min(Instant::now() + NEXT_ADDRESS), opening.next()).await {
            Ok(Some(Ok(channel))) => return Ok(channel),
            Ok(Some(Err(error))) => errors.push(error),
            Ok(None) | Err(_) => {}
        }
    }
    if let Some(refusal) = errors.iter().find(|error| error.code == ErrorCode::PeerRefused) {
        return Err(refusal.clone());
    }
    let Some(first) = errors.first() else {
        let silent: Vec<String> = addresses.iter().take(tried).map(shown).collect();
        return Err(unreachable(
            &peer.name,
            format_args!("at {} is silent for {FIND_BROKER:?}", some_of(&silent, ", ")),
        ));
    };
    let messages: Vec<&str> = errors.iter().map(|error| error.message.as_str()).collect();
    Err(ApiError { message: some_of(&messages, "; "), ..first.clone() })
}
