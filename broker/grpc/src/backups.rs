//! The two services of backup and restore: commands of operators, and messages between the archivist and the other brokers.

use protocol::rpc::convert::status;
use protocol::rpc::pb::archivist::v1::backup_nodes_server::BackupNodes;
use protocol::rpc::pb::archivist::v1::{BrokerRequest, BrokerResponse};
use protocol::rpc::pb::backup::v1::backups_server::Backups;
use protocol::rpc::pb::backup::v1::*;
use tonic::{Request, Response, Status};

use crate::gate::caller;
use broker_requests::Listener;

#[derive(Debug, Clone)]
pub(crate) struct BackupsService(pub(crate) broker_backup::Backups);

#[tonic::async_trait]
impl Backups for BackupsService {
    async fn start_backup(
        &self,
        request: Request<StartBackupRequest>,
    ) -> Result<Response<StartBackupResponse>, Status> {
        let caller = caller(Listener::Client, request.extensions());
        self.0.start_backup(&caller, request.into_inner()).await.map(Response::new).map_err(status)
    }

    async fn stop_backup(&self, request: Request<StopBackupRequest>) -> Result<Response<StopBackupResponse>, Status> {
        let caller = caller(Listener::Client, request.extensions());
        self.0.stop_backup(&caller, request.into_inner()).await.map(Response::new).map_err(status)
    }

    async fn describe_backup(
        &self,
        request: Request<DescribeBackupRequest>,
    ) -> Result<Response<DescribeBackupResponse>, Status> {
        let caller = caller(Listener::Client, request.extensions());
        self.0.describe(&caller, request.into_inner()).await.map(Response::new).map_err(status)
    }

    async fn pin_backup(&self, request: Request<PinBackupRequest>) -> Result<Response<PinBackupResponse>, Status> {
        let caller = caller(Listener::Client, request.extensions());
        self.0.pin(&caller, request.into_inner()).await.map(Response::new).map_err(status)
    }

    async fn restore_backup(
        &self,
        request: Request<RestoreBackupRequest>,
    ) -> Result<Response<RestoreBackupResponse>, Status> {
        let caller = caller(Listener::Client, request.extensions());
        self.0.restore(&caller, request.into_inner()).await.map(Response::new).map_err(status)
    }

    async fn cancel_restore(
        &self,
        request: Request<CancelRestoreRequest>,
    ) -> Result<Response<CancelRestoreResponse>, Status> {
        let caller = caller(Listener::Client, request.extensions());
        self.0.cancel_restore(&caller).await.map(Response::new).map_err(status)
    }
}

#[tonic::async_trait]
impl BackupNodes for BackupsService {
    async fn ask_archivist(
        &self,
        request: Request<DescribeBackupRequest>,
    ) -> Result<Response<DescribeBackupResponse>, Status> {
        self.0.describe_here(request.into_inner()).await.map(Response::new).map_err(status)
    }

    async fn ask_broker(&self, request: Request<BrokerRequest>) -> Result<Response<BrokerResponse>, Status> {
        self.0.handle_request(request.into_inner()).await.map(Response::new).map_err(status)
    }
}
