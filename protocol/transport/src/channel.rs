//! Dialling: all HTTP/2 and TCP settings of the calling side, and the size limits of messages.
//!
//! The gRPC library's defaults (64 KiB windows, 16 KiB frames, no pings) would halve the throughput and leave streams
//! hanging on a broken network. This module never retries and never chooses a node.

pub use super::liveness::slow_link_time;
use super::liveness::{WatchedStream, ping_timeout};
use super::login::Login;
use super::machine::{self, Wire};
pub use super::sanitize::Channel;
use super::sanitize::sanitized;
use super::tls::{self, Credentials, ExpectedPeer, Mode};
use crate::limits as l;
use futures_util::future::BoxFuture;
use hyper_util::rt::TokioIo;
use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::record::Endpoint as Address;
use protocol::rpc::pb;
use rustls::pki_types::ServerName;
use std::error::Error;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tonic::codegen::http::Uri;
use tonic::transport::Endpoint;
use tower::Service;

/// How this build names itself to servers. The gRPC library appends its own name; older builds send only that.
const USER_AGENT: &str = concat!("seawall/", env!("CARGO_PKG_VERSION"));

/// What a connection carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Traffic {
    /// Commands, heartbeats, Raft, the metadata feed: small windows.
    Control,
    /// Record batches: large windows.
    Data,
}

/// Dials with the shared settings. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Dialer {
    tls: Option<Arc<Credentials>>,
    login: Option<Login>,
}

impl Dialer {
    /// Without TLS.
    pub fn plain() -> Self {
        Self::default()
    }

    /// Dials with TLS and these certificates, except in mode `Allow`, where other nodes may not speak TLS yet.
    pub fn tls(credentials: Arc<Credentials>) -> Self {
        Self { tls: Some(credentials).filter(|credentials| credentials.mode() != Mode::Allow), login: None }
    }

    /// Sends this login with every call. Requires TLS, because otherwise the credentials could be read in transit.
    pub fn log_in(self, login: Option<Login>) -> Self {
        Self { login, ..self }
    }

    /// Prepares connections to an address, where `expected_peer` is expected.
    /// Fails with `InvalidRequest` if host and port are no address.
    pub fn route(&self, address: &Address, expected_peer: ExpectedPeer, traffic: Traffic) -> Result<Route, ApiError> {
        if self.login.is_some() && self.tls.is_none() {
            let limit = "a CA to check the server with: without TLS, others could read the password or token";
            return Err(ApiError::bad(ErrorCode::InvalidRequest, "tls", "none", limit));
        }
        let host = &address.host;
        let authority = if host.contains(':') { format!("[{host}]") } else { host.clone() };
        let bad = |e: tonic::transport::Error| {
            let value = format!("{host}:{}", address.port);
            ApiError::bad(ErrorCode::InvalidRequest, "address", value, format!("host:port ({e})"))
        };
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let uri = format!("{scheme}://{authority}:{}", address.port);
        let endpoint = settings(Endpoint::from_shared(uri).map_err(bad)?, traffic).map_err(bad)?;
        let within = Duration::from_millis(l::CONNECT_TIMEOUT_MS);
        Ok(Route { endpoint, expected_peer, within, tls: self.tls.clone(), login: self.login.clone() })
    }

    /// A channel that connects at its first call, and again after each loss.
    pub fn lazy(&self, address: &Address, expected_peer: ExpectedPeer, traffic: Traffic) -> Result<Channel, ApiError> {
        Ok(self.route(address, expected_peer, traffic)?.lazy())
    }

    /// A connected channel.
    /// Fails with `NotReachable` if there is none within [`l::CONNECT_TIMEOUT_MS`].
    pub async fn connect(
        &self,
        address: &Address,
        expected_peer: ExpectedPeer,
        traffic: Traffic,
    ) -> Result<Channel, ApiError> {
        let connected = self.route(address, expected_peer, traffic)?.open().await;
        connected.map_err(|e| protocol::rpc::convert::unreachable(address, &e))
    }
}

type BoxError = Box<dyn Error + Send + Sync>;
type Io = TokioIo<Box<dyn Wire>>;
type Connecting = Pin<Box<dyn Future<Output = Result<Io, BoxError>> + Send>>;

/// Everything that is needed to connect to one address.
#[derive(Debug, Clone)]
pub struct Route {
    endpoint: Endpoint,
    expected_peer: ExpectedPeer,
    within: Duration,
    tls: Option<Arc<Credentials>>,
    login: Option<Login>,
}

impl Route {
    /// The same with another time limit for connecting, TLS included.
    pub fn connect_timeout(mut self, within: Duration) -> Self {
        self.within = within;
        self
    }

    /// A channel that connects at its first call, and again after each loss.
    pub fn lazy(&self) -> Channel {
        sanitized(self.endpoint().connect_with_connector_lazy(self.clone().connector()), self.login.clone())
    }

    /// A connected channel.
    pub fn open(&self) -> BoxFuture<'_, Result<Channel, tonic::transport::Error>> {
        // Boxed, so that it is compiled once.
        Box::pin(async move {
            let channel = self.endpoint().connect_with_connector(self.clone().connector()).await;
            channel.map(|channel| sanitized(channel, self.login.clone()))
        })
    }

    /// The endpoint's settings. For plain TCP the connect timeout is applied in [`tcp`] instead, across all addresses
    /// of a host.
    fn endpoint(&self) -> Endpoint {
        let is_plain = self.tls.is_none() && machine::simulated().is_none();
        if is_plain { self.endpoint.clone() } else { self.endpoint.clone().connect_timeout(self.within) }
    }

    fn connector(self) -> impl Service<Uri, Response = Io, Error = BoxError, Future = Connecting> + Send + 'static {
        tower::service_fn(move |uri: Uri| -> Connecting {
            let route = self.clone();
            Box::pin(async move { route.connect(uri).await.map(TokioIo::new) })
        })
    }

    /// Opens a connection over a simulated network, plain TCP or TLS. With TLS, the peer has been verified as the
    /// expected one on return.
    async fn connect(self, uri: Uri) -> Result<Box<dyn Wire>, BoxError> {
        let host = uri.host().unwrap_or_default();
        if let Some(machine) = machine::simulated() {
            return Ok(machine.connect(host, uri.port_u16().unwrap_or_default()).await?);
        }
        let Some(credentials) = self.tls else {
            return Ok(Box::new(WatchedStream::new(tcp(uri, Some(self.within)).await?)));
        };
        let name = ServerName::try_from(host.trim_start_matches('[').trim_end_matches(']').to_owned())?;
        let stream = tcp(uri, None).await?;
        Ok(Box::new(WatchedStream::new(tls::connect(&credentials, self.expected_peer, name, stream).await?)))
    }
}

pub(crate) async fn tcp(uri: Uri, within: Option<Duration>) -> Result<TcpStream, BoxError> {
    let mut connector = crate::tcp::connector();
    connector.set_nodelay(true);
    connector.set_keepalive(Some(Duration::from_millis(l::TCP_KEEPALIVE_MS)));
    #[cfg(target_os = "linux")]
    connector.set_tcp_user_timeout(Some(Duration::from_millis(l::TCP_UNTAKEN_MS)));
    connector.set_connect_timeout(within);
    poll_fn(|cx| connector.poll_ready(cx)).await?;
    Ok(connector.call(uri).await?.into_inner())
}

fn settings(endpoint: Endpoint, traffic: Traffic) -> Result<Endpoint, tonic::transport::Error> {
    let (stream, connection) = match traffic {
        Traffic::Control => (l::CONTROL_WINDOW_BYTES, l::CONTROL_WINDOW_BYTES),
        Traffic::Data => (l::STREAM_WINDOW_BYTES, l::CONNECTION_WINDOW_BYTES),
    };
    endpoint
        .http2_keep_alive_interval(Duration::from_millis(l::KEEPALIVE_INTERVAL_MS))
        .keep_alive_timeout(ping_timeout())
        .keep_alive_while_idle(true)
        .initial_stream_window_size(stream)
        .initial_connection_window_size(connection)
        .max_frame_size(l::FRAME_BYTES_MAX)
        .http2_max_header_list_size(l::HEADER_LIST_BYTES_MAX)
        .user_agent(USER_AGENT)
}

/// Clients of each service, with its size limits for requests and responses.
macro_rules! clients {
    ($($(#[$doc:meta])* $name:ident: $client:ty, $send:expr, $receive:expr;)*) => {
        $($(#[$doc])*
        pub fn $name(channel: Channel) -> $client {
            <$client>::new(channel).max_encoding_message_size($send).max_decoding_message_size($receive)
        })*
    };
}

clients! {
    /// Raft between controllers.
    raft_client: pb::raft::v1::raft_client::RaftClient<Channel>, l::RAFT_MESSAGE_BYTES_MAX, l::RAFT_MESSAGE_BYTES_MAX;
    /// The metadata feed.
    metadata_client: pb::metadata::v1::metadata_client::MetadataClient<Channel>, l::FEED_MESSAGE_BYTES_MAX, l::FEED_MESSAGE_BYTES_MAX;
    /// Broker to controller.
    lifecycle_client: pb::lifecycle::v1::lifecycle_client::LifecycleClient<Channel>, l::LIFECYCLE_MESSAGE_BYTES_MAX, l::LIFECYCLE_MESSAGE_BYTES_MAX;
    /// Follower to leader.
    replication_client: pb::replication::v1::replication_client::ReplicationClient<Channel>, l::PRODUCE_MESSAGE_BYTES_MAX, l::PRODUCE_MESSAGE_BYTES_MAX;
    /// Broker to broker.
    transactions_client: pb::transactions::v1::transactions_client::TransactionsClient<Channel>, l::BROKER_MESSAGE_BYTES_MAX, l::BROKER_MESSAGE_BYTES_MAX;
    /// Batches for a broker whose replica is damaged.
    repair_client: pb::replication::v1::repair_client::RepairClient<Channel>, l::BROKER_MESSAGE_BYTES_MAX, l::PRODUCE_MESSAGE_BYTES_MAX;
    /// Lines of the audit log, to the leader of its topic.
    audit_client: pb::audit::v1::audit_client::AuditClient<Channel>, l::BROKER_MESSAGE_BYTES_MAX, l::BROKER_MESSAGE_BYTES_MAX;
    /// Application to broker.
    data_client: pb::data::v1::data_client::DataClient<Channel>, l::PRODUCE_MESSAGE_BYTES_MAX, l::FETCH_MESSAGE_BYTES_MAX;
    /// Consumer groups.
    groups_client: pb::groups::v1::groups_client::GroupsClient<Channel>, l::ADMIN_REQUEST_BYTES_MAX, l::ADMIN_RESPONSE_BYTES_MAX;
    /// Transactions of applications.
    txn_client: pb::txn::v1::txn_client::TxnClient<Channel>, l::ADMIN_REQUEST_BYTES_MAX, l::ADMIN_RESPONSE_BYTES_MAX;
    /// What a broker finds out without a controller.
    diagnosis_client: pb::diagnosis::v1::diagnosis_client::DiagnosisClient<Channel>, l::ADMIN_REQUEST_BYTES_MAX, l::ADMIN_RESPONSE_BYTES_MAX;
    /// Administration.
    admin_client: pb::admin::v1::admin_client::AdminClient<Channel>, l::ADMIN_REQUEST_BYTES_MAX, l::ADMIN_RESPONSE_BYTES_MAX;
    /// Cluster links, for operators.
    links_client: pb::links::v1::links_client::LinksClient<Channel>, l::ADMIN_REQUEST_BYTES_MAX, l::ADMIN_RESPONSE_BYTES_MAX;
    /// Cluster links, broker to broker.
    link_nodes_client: pb::links::v1::link_nodes_client::LinkNodesClient<Channel>, l::LINK_MESSAGE_BYTES_MAX, l::LINK_MESSAGE_BYTES_MAX;
    /// Backup and restore, for operators.
    backups_client: pb::backup::v1::backups_client::BackupsClient<Channel>, l::ADMIN_REQUEST_BYTES_MAX, l::ADMIN_RESPONSE_BYTES_MAX;
    /// Backup and restore, broker to broker.
    backup_nodes_client: pb::archivist::v1::backup_nodes_client::BackupNodesClient<Channel>, l::BACKUP_MESSAGE_BYTES_MAX, l::BACKUP_MESSAGE_BYTES_MAX;
    /// The steps of `dc failover`.
    failover_client: pb::recovery::v1::failover_client::FailoverClient<Channel>, l::ADMIN_REQUEST_BYTES_MAX, l::ADMIN_RESPONSE_BYTES_MAX;
    /// Controller to the nodes of an earlier incarnation.
    succession_client: pb::recovery::v1::succession_client::SuccessionClient<Channel>, l::ADMIN_REQUEST_BYTES_MAX, l::ADMIN_REQUEST_BYTES_MAX;
    /// What a node has of the metadata log, for `quorum recover`.
    recovery_client: pb::recovery::v1::recovery_client::RecoveryClient<Channel>, l::ADMIN_REQUEST_BYTES_MAX, l::ADMIN_RESPONSE_BYTES_MAX;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(host: &str, port: u16) -> Address {
        Address { host: host.to_owned(), port }
    }

    #[test]
    fn names_and_addresses_of_both_ip_versions_make_endpoints() {
        for (host, shown) in [("broker-1", "broker-1:9"), ("127.0.0.1", "127.0.0.1:9"), ("::1", "[::1]:9")] {
            let endpoint = Dialer::plain()
                .route(&address(host, 9), ExpectedPeer::Host, Traffic::Data)
                .expect("a legal address")
                .endpoint;
            assert_eq!(endpoint.uri().authority().map(ToString::to_string), Some(shown.to_owned()));
        }
    }

    #[test]
    fn an_illegal_host_is_refused_and_named() {
        let error = Dialer::plain()
            .route(&address("a b", 9), ExpectedPeer::Host, Traffic::Control)
            .expect_err("a space in a host");
        assert_eq!(
            (error.code, error.field.as_str(), error.value.as_str()),
            (ErrorCode::InvalidRequest, "address", "a b:9")
        );
    }
}
