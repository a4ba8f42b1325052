//! Receives audit lines from other brokers, and appends them to the audit topic.

use protocol::rpc::convert::status;
use protocol::rpc::pb::audit::v1::audit_server::Audit;
use protocol::rpc::pb::audit::v1::{AppendRequest, AppendResponse};
use tonic::{Request, Response, Status};

use broker_requests::{Context, audit_topic as audit};

#[derive(Debug)]
pub(crate) struct AuditService(pub(crate) Context);

#[tonic::async_trait]
impl Audit for AuditService {
    async fn append(&self, request: Request<AppendRequest>) -> Result<Response<AppendResponse>, Status> {
        let AppendRequest { partition, lines } = request.into_inner();
        audit::append(&self.0, partition, &lines).await.map_err(status)?;
        Ok(Response::new(AppendResponse {}))
    }
}
