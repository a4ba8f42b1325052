//! Shard threads. Each has a runtime of its own for its shard, its listeners and its connections.

use protocol::identity::NodeRole;
use protocol::ids::BrokerId;
use std::sync::Arc;
use tokio::task::JoinError;
use tonic_health::pb::health_server::{Health, HealthServer};
use transport::channel::Dialer;
use transport::connections::ConnectionLimits;
use transport::cutoff::Cutoff;
use transport::limits::{CLIENT_CONNECTIONS_MAX, NODE_CONNECTIONS_MAX};
use transport::machine::Worker;
use transport::server::{self, ServerOptions};
use transport::socket::Socket;

use super::StartError;
use super::certificates::Certificates;
use super::peer_repairs::RepairService;
use crate::config::Config;
use crate::node::listener::RpcListener;
use crate::node::peer_transactions::TransactionsService;
use broker_backup::Backups;
use broker_engine::shard::{Shard, ShardParts};
use broker_engine::watchdog::Watchdog;
use broker_grpc::admin::AdminForward;
use broker_grpc::data::DataService;
use broker_grpc::gate::Gate;
use broker_grpc::groups::GroupsService;
use broker_grpc::recovery::RecoveryService;
use broker_grpc::replication::ReplicationService;
use broker_grpc::routes::{ClientServices, client_routes, internal_routes};
use broker_grpc::txn::TxnService;
use broker_membership::handles::Handles;
use broker_requests::Listener;
use broker_requests::logins::LoginPolicy;

/// Builds the listeners that every shard serves, from the client sockets (in configuration order) and the internal
/// socket.
pub(super) fn listeners<H: Health>(
    (config, certificates): (&Config, &Certificates),
    (clients, internal): (Vec<Socket>, Socket),
    handles: &Handles,
    data: DataService,
    recovery: RecoveryService,
    health: HealthServer<H>,
    (kafka, backups): (&broker_kafka::Service, Backups),
) -> Vec<RpcListener> {
    let (guard, stop) = (certificates.guard(), handles.stop.clone());
    let quota_usage = data.context.quota_usage.clone();
    let admin =
        AdminForward::new(data.me, handles.controllers.clone(), handles.images.clone(), quota_usage, stop.clone());
    let replication = ReplicationService::new(data.me, handles.images.clone(), handles.shards.clone(), guard);
    let groups = GroupsService {
        me: kafka.me,
        admin: kafka.admin.clone(),
        coordinators: kafka.groups.clone(),
        links: kafka.links.clone(),
    };
    let txn = TxnService { groups: groups.clone(), transactions: kafka.transactions.clone() };
    let transactions = server::transactions(TransactionsService::new(kafka.clone()));
    let succession = guard.only(Some(NodeRole::Controller), server::succession(recovery.clone()));
    let for_nodes = DataService { listener: Listener::Internal, ..data.clone() };
    let for_clients = ClientServices { data, groups, txn, admin, recovery, backups: backups.clone() };
    let configured = config.clients.iter().zip(clients).enumerate();
    let clients = configured.map(|(number, (listener, socket))| {
        let name = listener.name.as_deref();
        let authentication = Arc::new(listener.authentication.clone());
        let policy = LoginPolicy { name: name.map(Into::into), authentication };
        // Metric labels must be `'static`. The leak is harmless, because it happens once for each listener and start.
        let label = name.map_or("client", |name| format!("client-{name}").leak());
        let limits = ConnectionLimits::new(label, CLIENT_CONNECTIONS_MAX);
        let gate = Gate {
            logins: kafka.logins.clone(),
            policy: policy.clone(),
            images: handles.images.clone(),
            quota_usage: for_clients.data.context.quota_usage.clone(),
        };
        let routes = client_routes(for_clients.clone(), &gate).add_service(server::other(health.clone()));
        RpcListener {
            socket: Arc::new(socket),
            options: ServerOptions::client(),
            limits: limits.paced(move |from| gate.quota_usage.new_connection(&gate.images.load(), from)),
            acceptor: certificates.client(number),
            routes,
            kafka: Some((kafka.clone(), policy)),
            opens: config.opens_to_clients.clone(),
            stop: stop.clone(),
        }
    });
    let mut listeners: Vec<_> = clients.collect();
    let (scout, links) = (kafka.admin.scout.clone(), kafka.links.clone());
    let nodes = RpcListener {
        socket: Arc::new(internal),
        options: ServerOptions::internal(),
        limits: ConnectionLimits::nodes("internal", NODE_CONNECTIONS_MAX),
        acceptor: certificates.internal(),
        routes: internal_routes(replication, kafka.transactions.clone(), for_nodes, scout, links, backups, guard)
            .add_service(succession)
            .add_service(guard.only(Some(NodeRole::Broker), server::repair(RepairService(handles.shards.clone()))))
            .add_service(guard.only(Some(NodeRole::Broker), transactions)),
        kafka: None,
        opens: None,
        stop,
    };
    listeners.push(nodes);
    listeners
}

/// Starts the threads of the shards, and the watchdog that can close their connections.
pub(super) fn start_shards(
    shards: Vec<ShardParts>,
    listeners: Vec<RpcListener>,
    (me, dialer): (BrokerId, Dialer),
    handles: &Handles,
) -> Result<Vec<Worker>, StartError> {
    let cutoff = Cutoff::default();
    let watched = |listener: RpcListener| RpcListener { limits: listener.limits.closed_by(cutoff.clone()), ..listener };
    let listeners: Vec<_> = listeners.into_iter().map(watched).collect();
    let started = shards.into_iter().map(|parts| start_shard(parts, listeners.clone()));
    let mut workers = started.collect::<Result<Vec<_>, _>>()?;
    let sockets = listeners.into_iter().map(|listener| listener.socket).collect();
    let (monitor, images) = (handles.vitals.clone(), handles.images.clone());
    workers.push(Watchdog { me, monitor, images, dialer, cutoff, sockets }.start(handles.stop.clone())?);
    Ok(workers)
}

/// Starts the thread of a shard. Returns once it listens.
fn start_shard(parts: ShardParts, listeners: Vec<RpcListener>) -> Result<Worker, StartError> {
    Worker::start_with_sockets(&format!("shard-{}", parts.core.shard.0), move || {
        for listener in listeners {
            listener.start()?;
        }
        // As a task, the shard runs right after the connection that has woken it. The runtime would poll all sockets again before
        // it returns to its main future.
        let running = tokio::spawn(Shard::new(parts).run());
        Ok(async move {
            if let Err(Ok(panic)) = running.await.map_err(JoinError::try_into_panic) {
                std::panic::resume_unwind(panic);
            }
        })
    })
}
