//! What each listener of a broker serves. Every shard's thread accepts connections on a clone of the same socket and
//! serves them itself; a request for another shard's partition goes through that shard's queue. The one for applications
//! takes gRPC and Kafka clients.

use futures_util::StreamExt;
use protocol::identity::NodeRole;
use std::sync::Arc;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic_health::pb::health_server::{Health, HealthServer};
use transport::connections::ConnectionLimits;
use transport::peer::Guard;
use transport::server::{self, ServerOptions};
use transport::socket::{Listener, Socket};
use transport::tls::Acceptor;

use super::admin::AdminForward;
use super::audit::AuditService;
use super::data::{DataService, FetchMethod, ProduceMethod};
use super::gate::Gate;
use super::groups::GroupsService;
use super::recovery::RecoveryService;
use super::replication::ReplicationService;
use super::transactions::TransactionsService;
use super::txn::TxnService;
use crate::kafka;
use crate::logins::Entrance;

/// Services for applications.
pub(crate) struct ClientServices<H> {
    pub(crate) data: DataService,
    pub(crate) groups: GroupsService,
    pub(crate) txn: TxnService,
    pub(crate) admin: AdminForward,
    pub(crate) recovery: RecoveryService,
    pub(crate) health: HealthServer<H>,
}

impl<H> Clone for ClientServices<H> {
    fn clone(&self) -> Self {
        Self {
            data: self.data.clone(),
            groups: self.groups.clone(),
            txn: self.txn.clone(),
            admin: self.admin.clone(),
            recovery: self.recovery.clone(),
            health: self.health.clone(),
        }
    }
}

/// These services behind the gate of a listener.
pub(crate) fn client_routes<H: Health>(services: ClientServices<H>, gate: &Gate) -> Routes {
    let ClientServices { data, groups, txn, admin, recovery, health } = services;
    let reflection = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(protocol::rpc::DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        .build_v1()
        .expect("the build has checked these descriptors");
    let produce = ProduceMethod { data: data.clone(), transactions: txn.transactions.clone() };
    let data = server::data_zero_copy(data.clone(), produce, FetchMethod(data));
    Routes::new(server::other(health))
        .add_service(server::other(reflection))
        .add_service(gate.before(data))
        .add_service(gate.before(server::groups(groups)))
        .add_service(gate.before(server::txn(txn)))
        .add_service(gate.before(server::admin(admin)))
        .add_service(gate.before(server::recovery(recovery)))
}

/// Services for nodes of the cluster.
pub(crate) fn internal_routes(
    replication: ReplicationService,
    transactions: TransactionsService,
    data: DataService,
    guard: Guard,
) -> Routes {
    let produce = ProduceMethod { data: data.clone(), transactions: transactions.kafka.transactions.clone() };
    let replication = guard.only(Some(NodeRole::Broker), server::replication(replication));
    let transactions = guard.only(Some(NodeRole::Broker), server::transactions(transactions));
    let audit = guard.only(Some(NodeRole::Broker), server::audit(AuditService(data.context.clone())));
    let data = server::data_zero_copy(data.clone(), produce, FetchMethod(data));
    Routes::new(replication).add_service(transactions).add_service(audit).add_service(guard.only(None, data))
}

/// A listener, on whose socket each shard's thread accepts connections.
#[derive(Clone)]
pub(crate) struct RpcListener {
    pub(crate) socket: Arc<Socket>,
    pub(crate) options: ServerOptions,
    pub(crate) limits: ConnectionLimits,
    /// None = plain text.
    pub(crate) acceptor: Option<Acceptor>,
    pub(crate) routes: Routes,
    /// None = gRPC only.
    pub(crate) kafka: Option<(kafka::Service, Entrance)>,
    /// It accepts connections once this is true. None = at once.
    pub(crate) opens: Option<watch::Receiver<bool>>,
    pub(crate) stop: CancellationToken,
}

impl RpcListener {
    /// Serves on this runtime until told to stop.
    pub(crate) fn start(mut self) -> std::io::Result<()> {
        let listener = self.socket.listen()?;
        let Some(mut opens) = self.opens.take() else {
            self.serve(listener);
            return Ok(());
        };
        let stop = self.stop.clone();
        tokio::spawn(async move {
            let opened = async move { opens.wait_for(|is_open| *is_open).await.is_ok() };
            if stop.run_until_cancelled(opened).await == Some(true) {
                self.serve(listener);
            }
        });
        Ok(())
    }

    fn serve(self, listener: Listener) {
        let Self { options, limits, acceptor, routes, kafka, stop, .. } = self;
        let incoming = server::incoming(listener, limits).secured(acceptor);
        let incoming = match kafka {
            Some((service, entrance)) => {
                let serve = move |connection| drop(tokio::spawn(service.clone().serve(entrance.clone(), connection)));
                incoming.by_protocol(serve).boxed()
            }
            None => incoming.boxed(),
        };
        tokio::spawn(server::serve(incoming, options, routes, Box::pin(stop.cancelled_owned())));
    }
}
