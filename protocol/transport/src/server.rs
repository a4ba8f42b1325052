//! Listening: all limits of the serving side, and the size limits of messages.
//!
//! By default the gRPC library limits neither the number nor the duration of calls, and its limits on streams and
//! resets are too lax. So every listener is built here.

use super::bulk::{Method, NoOtherMethods, WithBulkMethod, no_other_methods};
use super::connections::{Connection, ConnectionLimits, Incoming};
use super::liveness::ping_timeout;
use super::metered::Metered;
use super::request_body::{FROM_APPLICATIONS, FROM_NODES};
use super::socket::Listener;
use crate::limits as l;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use protocol::rpc::pb;
use std::io;
use std::time::Duration;
use tonic::service::Routes;
use tonic::transport::Server;
use tower::layer::util::{Identity, Stack};
use tower::limit::GlobalConcurrencyLimitLayer;

/// The builder of every listener.
pub type LayeredServer = Server<Stack<GlobalConcurrencyLimitLayer, Identity>>;

/// Limits of one listener.
#[derive(Debug, Clone)]
pub struct ServerOptions {
    /// HTTP/2 streams open at once per connection.
    pub streams: u32,
    /// Calls in progress at once on the whole listener. More are refused as `Overloaded`.
    pub calls: usize,
    /// Time for a unary call, or for a stream up to its response headers.
    pub deadline: Duration,
    /// HTTP/2 window per stream, bytes.
    pub stream_window: u32,
    /// HTTP/2 window per connection, bytes.
    pub connection_window: u32,
    /// Silence after which the server pings a peer.
    pub keepalive: Duration,
}

impl ServerOptions {
    /// A controller's listener: commands only, so small windows.
    pub fn control() -> Self {
        Self {
            streams: l::NODE_STREAMS_MAX,
            stream_window: l::CONTROL_WINDOW_BYTES,
            connection_window: l::CONTROL_WINDOW_BYTES,
            // Frequent pings: a broker whose stream ends is fenced sooner than one that is silent.
            keepalive: Duration::from_millis(l::KEEPALIVE_INTERVAL_MS),
            ..Self::client()
        }
    }

    /// A broker's listener for nodes.
    pub fn internal() -> Self {
        Self { streams: l::NODE_STREAMS_MAX, ..Self::client() }
    }

    /// A broker's listener for applications.
    pub fn client() -> Self {
        Self {
            streams: l::CLIENT_STREAMS_MAX,
            calls: l::CALLS_IN_FLIGHT_MAX,
            deadline: Duration::from_millis(l::SERVER_DEADLINE_MS),
            stream_window: l::STREAM_WINDOW_BYTES,
            connection_window: l::CONNECTION_WINDOW_BYTES,
            keepalive: Duration::from_millis(l::SERVER_KEEPALIVE_INTERVAL_MS),
        }
    }
}

/// A server with every layer and limit. The caller adds services and serves it on [`incoming`] connections. Build it once
/// per listener: clones share the limit on calls.
pub fn server(options: &ServerOptions) -> LayeredServer {
    Server::builder()
        .load_shed(true)
        .timeout(options.deadline)
        .trace_fn(|request| tracing::debug_span!("rpc", method = %request.uri().path()))
        .max_concurrent_streams(options.streams)
        .initial_stream_window_size(options.stream_window)
        .initial_connection_window_size(options.connection_window)
        .max_frame_size(l::FRAME_BYTES_MAX)
        .http2_max_header_list_size(l::HEADER_LIST_BYTES_MAX)
        .http2_max_pending_accept_reset_streams(Some(l::PENDING_RESETS_MAX))
        .http2_max_local_error_reset_streams(Some(l::LOCAL_RESETS_MAX))
        .http2_keepalive_interval(Some(options.keepalive))
        .http2_keepalive_timeout(Some(ping_timeout()))
        .layer(GlobalConcurrencyLimitLayer::new(options.calls))
}

/// Accepted connections of a bound socket, within these limits.
pub fn incoming(listener: impl Into<Listener>, limits: ConnectionLimits) -> Incoming {
    Incoming::new(listener.into(), limits)
}

/// Serves these routes until `stop`, on [`incoming`] connections or on those of them that speak gRPC ([`crate::recognition`]).
///
/// Everything is boxed, so that the HTTP/2 server is compiled once and not for each listener.
pub fn serve(
    incoming: BoxStream<'static, io::Result<Connection>>,
    options: ServerOptions,
    routes: Routes,
    stop: BoxFuture<'static, ()>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        if let Err(error) = server(&options).add_routes(routes).serve_with_incoming_shutdown(incoming, stop).await {
            tracing::error!(%error, "a listener ended");
        }
    })
}

/// Each service with its memory budget and its size limits for requests and responses.
macro_rules! services {
    ($($(#[$doc:meta])* $name:ident: $trait:path => $server:ident, $received:expr, $receive:expr, $send:expr;)*) => {
        $($(#[$doc])*
        pub fn $name<T: $trait>(service: T) -> Metered<$server<T>> {
            let service = $server::new(service).max_decoding_message_size($receive).max_encoding_message_size($send);
            Metered::new(service, &$received)
        })*
    };
}

/// A service of the gRPC library, such as health or reflection.
pub fn other<S>(service: S) -> Metered<S> {
    Metered::new(service, &FROM_APPLICATIONS)
}

/// Follower to leader.
pub fn replication<M: Method>(replicate: M) -> Metered<WithBulkMethod<M, NoOtherMethods>> {
    Metered::new(WithBulkMethod::new(replicate, no_other_methods()), &FROM_NODES)
}

/// As [`data`], but `produce` and `fetch` do not copy their batches ([`crate::bulk`]).
pub fn data_zero_copy<T: pb::data::v1::data_server::Data, P: Method, F: Method>(
    service: T,
    produce: P,
    fetch: F,
) -> Metered<WithBulkMethod<P, WithBulkMethod<F, DataServer<T>>>> {
    let others = DataServer::new(service)
        .max_decoding_message_size(l::DATA_REQUEST_BYTES_MAX)
        .max_encoding_message_size(l::FETCH_MESSAGE_BYTES_MAX);
    Metered::new(WithBulkMethod::new(produce, WithBulkMethod::new(fetch, others)), &FROM_APPLICATIONS)
}

use pb::admin::v1::admin_server::AdminServer;
use pb::archivist::v1::backup_nodes_server::BackupNodesServer;
use pb::audit::v1::audit_server::AuditServer;
use pb::backup::v1::backups_server::BackupsServer;
use pb::data::v1::data_server::DataServer;
use pb::diagnosis::v1::diagnosis_server::DiagnosisServer;
use pb::groups::v1::groups_server::GroupsServer;
use pb::lifecycle::v1::lifecycle_server::LifecycleServer;
use pb::links::v1::link_nodes_server::LinkNodesServer;
use pb::links::v1::links_server::LinksServer;
use pb::metadata::v1::metadata_server::MetadataServer;
use pb::raft::v1::raft_server::RaftServer;
use pb::recovery::v1::failover_server::FailoverServer;
use pb::recovery::v1::recovery_server::RecoveryServer;
use pb::recovery::v1::succession_server::SuccessionServer;
use pb::replication::v1::repair_server::RepairServer;
use pb::transactions::v1::transactions_server::TransactionsServer;
use pb::txn::v1::txn_server::TxnServer;

services! {
    /// Raft between controllers.
    raft: pb::raft::v1::raft_server::Raft => RaftServer, FROM_NODES, l::RAFT_MESSAGE_BYTES_MAX, l::RAFT_MESSAGE_BYTES_MAX;
    /// The metadata feed.
    metadata: pb::metadata::v1::metadata_server::Metadata => MetadataServer, FROM_NODES, l::FEED_MESSAGE_BYTES_MAX, l::FEED_MESSAGE_BYTES_MAX;
    /// Broker to controller.
    lifecycle: pb::lifecycle::v1::lifecycle_server::Lifecycle => LifecycleServer, FROM_NODES, l::LIFECYCLE_MESSAGE_BYTES_MAX, l::LIFECYCLE_MESSAGE_BYTES_MAX;
    /// Broker to broker.
    transactions: pb::transactions::v1::transactions_server::Transactions => TransactionsServer, FROM_NODES, l::BROKER_MESSAGE_BYTES_MAX, l::BROKER_MESSAGE_BYTES_MAX;
    /// Batches for a broker whose replica is damaged.
    repair: pb::replication::v1::repair_server::Repair => RepairServer, FROM_NODES, l::BROKER_MESSAGE_BYTES_MAX, l::PRODUCE_MESSAGE_BYTES_MAX;
    /// Lines of the audit log, to the leader of its topic.
    audit: pb::audit::v1::audit_server::Audit => AuditServer, FROM_NODES, l::BROKER_MESSAGE_BYTES_MAX, l::BROKER_MESSAGE_BYTES_MAX;
    /// Application to broker.
    data: pb::data::v1::data_server::Data => DataServer, FROM_APPLICATIONS, l::PRODUCE_MESSAGE_BYTES_MAX, l::FETCH_MESSAGE_BYTES_MAX;
    /// Consumer groups.
    groups: pb::groups::v1::groups_server::Groups => GroupsServer, FROM_APPLICATIONS, l::ADMIN_REQUEST_BYTES_MAX, l::ADMIN_RESPONSE_BYTES_MAX;
    /// Transactions of applications.
    txn: pb::txn::v1::txn_server::Txn => TxnServer, FROM_APPLICATIONS, l::ADMIN_REQUEST_BYTES_MAX, l::ADMIN_RESPONSE_BYTES_MAX;
    /// What a broker finds out without a controller.
    diagnosis: pb::diagnosis::v1::diagnosis_server::Diagnosis => DiagnosisServer, FROM_APPLICATIONS, l::ADMIN_REQUEST_BYTES_MAX, l::ADMIN_RESPONSE_BYTES_MAX;
    /// Administration.
    admin: pb::admin::v1::admin_server::Admin => AdminServer, FROM_APPLICATIONS, l::ADMIN_REQUEST_BYTES_MAX, l::ADMIN_RESPONSE_BYTES_MAX;
    /// Cluster links, for operators.
    links: pb::links::v1::links_server::Links => LinksServer, FROM_APPLICATIONS, l::ADMIN_REQUEST_BYTES_MAX, l::ADMIN_RESPONSE_BYTES_MAX;
    /// Cluster links, broker to broker.
    link_nodes: pb::links::v1::link_nodes_server::LinkNodes => LinkNodesServer, FROM_NODES, l::LINK_MESSAGE_BYTES_MAX, l::LINK_MESSAGE_BYTES_MAX;
    /// Backup and restore, for operators.
    backups: pb::backup::v1::backups_server::Backups => BackupsServer, FROM_APPLICATIONS, l::ADMIN_REQUEST_BYTES_MAX, l::ADMIN_RESPONSE_BYTES_MAX;
    /// Backup and restore, broker to broker.
    backup_nodes: pb::archivist::v1::backup_nodes_server::BackupNodes => BackupNodesServer, FROM_NODES, l::BACKUP_MESSAGE_BYTES_MAX, l::BACKUP_MESSAGE_BYTES_MAX;
    /// The steps of `dc failover`.
    failover: pb::recovery::v1::failover_server::Failover => FailoverServer, FROM_APPLICATIONS, l::ADMIN_REQUEST_BYTES_MAX, l::ADMIN_RESPONSE_BYTES_MAX;
    /// Controller to the nodes of an earlier incarnation.
    succession: pb::recovery::v1::succession_server::Succession => SuccessionServer, FROM_NODES, l::ADMIN_REQUEST_BYTES_MAX, l::ADMIN_REQUEST_BYTES_MAX;
    /// What a node has of the metadata log, for `quorum recover`.
    recovery: pb::recovery::v1::recovery_server::Recovery => RecoveryServer, FROM_APPLICATIONS, l::ADMIN_REQUEST_BYTES_MAX, l::ADMIN_RESPONSE_BYTES_MAX;
}

#[cfg(test)]
mod tests;
