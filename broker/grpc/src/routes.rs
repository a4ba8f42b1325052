//! Which gRPC services the listeners of a broker have.

use protocol::identity::NodeRole;
use tonic::service::Routes;
use transport::peer::Guard;
use transport::server;

use crate::admin::AdminForward;
use crate::audit::AuditService;
use crate::backups::BackupsService;
use crate::data::{DataService, FetchMethod, ProduceMethod};
use crate::diagnosis::DiagnosisService;
use crate::gate::Gate;
use crate::groups::GroupsService;
use crate::links::LinksService;
use crate::recovery::RecoveryService;
use crate::replication::ReplicationService;
use crate::txn::TxnService;
use broker_backup::Backups;
use broker_links::Links;
use broker_requests::scout::Scout;
use broker_requests::transaction_coordinators::Transactions;

/// Services for applications.
#[derive(Clone)]
pub struct ClientServices {
    pub data: DataService,
    pub groups: GroupsService,
    pub txn: TxnService,
    pub admin: AdminForward,
    pub recovery: RecoveryService,
    pub backups: Backups,
}

/// These services behind the gate of a listener.
pub fn client_routes(services: ClientServices, gate: &Gate) -> Routes {
    let ClientServices { data, groups, txn, admin, recovery, backups } = services;
    let reflection = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(protocol::rpc::DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        .build_v1()
        .expect("the build has checked these descriptors");
    let links = groups.links.clone();
    let produce = ProduceMethod { data: data.clone(), transactions: txn.transactions.clone(), links: links.clone() };
    let diagnosis = DiagnosisService {
        data: data.clone(),
        scout: groups.admin.scout.clone(),
        groups: Some(groups.coordinators.clone()),
    };
    let data = server::data_zero_copy(data.clone(), produce, FetchMethod(data, links.clone()));
    Routes::new(server::other(reflection))
        .add_service(gate.before(data))
        .add_service(gate.before(server::groups(groups)))
        .add_service(gate.before(server::txn(txn)))
        .add_service(gate.before(server::admin(admin)))
        .add_service(gate.before(server::diagnosis(diagnosis)))
        .add_service(gate.before(server::links(LinksService(links))))
        .add_service(gate.before(server::backups(BackupsService(backups))))
        .add_service(gate.before(server::recovery(recovery)))
}

/// Services for nodes of the cluster.
pub fn internal_routes(
    replication: ReplicationService,
    transactions: Transactions,
    data: DataService,
    scout: Scout,
    links: Links,
    backups: Backups,
    guard: Guard,
) -> Routes {
    let produce = ProduceMethod { data: data.clone(), transactions, links: links.clone() };
    let replication = guard.only(Some(NodeRole::Broker), server::replication(replication));
    let diagnosis = DiagnosisService { data: data.clone(), scout, groups: None };
    let diagnosis = guard.only(Some(NodeRole::Broker), server::diagnosis(diagnosis));
    let audit = guard.only(Some(NodeRole::Broker), server::audit(AuditService(data.context.clone())));
    let data = server::data_zero_copy(data.clone(), produce, FetchMethod(data, links.clone()));
    let links = guard.only(Some(NodeRole::Broker), server::link_nodes(LinksService(links)));
    Routes::new(replication)
        .add_service(links)
        .add_service(guard.only(Some(NodeRole::Broker), server::backup_nodes(BackupsService(backups))))
        .add_service(audit)
        .add_service(diagnosis)
        .add_service(guard.only(None, data))
}
