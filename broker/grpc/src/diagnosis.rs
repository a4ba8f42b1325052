//! The diagnosis service, on both listeners of a broker. Nothing here waits for an active controller.

use access::Principal;
use protocol::error::{ApiError, ErrorCode};
use protocol::rpc::convert::status;
use protocol::rpc::pb::diagnosis::v1::diagnosis_server::Diagnosis;
use protocol::rpc::pb::diagnosis::v1::*;
use tonic::{Request, Response, Status};
use transport::machine;

use crate::data::DataService;
use crate::gate::{Authenticated, caller};
use broker_coordinators::Coordinators;
use broker_requests::diagnosis::{deletion, inspection, measurement};
use broker_requests::scout::{Scout, lease_state};

/// The service of one listener. Cheap to clone.
#[derive(Debug, Clone)]
pub struct DiagnosisService {
    pub data: DataService,
    pub scout: Scout,
    /// None on the listener for nodes.
    pub groups: Option<Coordinators>,
}

#[tonic::async_trait]
impl Diagnosis for DiagnosisService {
    async fn inspect(&self, request: Request<InspectRequest>) -> Result<Response<InspectResponse>, Status> {
        let (me, context) = (self.data.me, &self.data.context);
        let caller = caller(self.data.listener, request.extensions());
        caller.expect_client().and_then(|()| caller.check_cluster(&context.images.load())).map_err(status)?;
        let survey = self.scout.survey().await;
        let (image, now) = (context.images.load(), context.lease.now());
        let answer =
            machine::blocking(move || inspection::inspect(&image, me, now, &survey, caller.listener_name.as_deref()));
        answer
            .await
            .map(Response::new)
            .map_err(|error| status(ApiError::new(ErrorCode::ShuttingDown, error.to_string())))
    }

    async fn preview_deletion(
        &self,
        request: Request<PreviewDeletionRequest>,
    ) -> Result<Response<PreviewDeletionResponse>, Status> {
        let caller = caller(self.data.listener, request.extensions());
        let preview = deletion::preview(&self.data.context, &caller, self.data.me, request.into_inner());
        preview.await.map(Response::new).map_err(status)
    }

    async fn measure(&self, request: Request<MeasureRequest>) -> Result<Response<MeasureResponse>, Status> {
        let caller = caller(self.data.listener, request.extensions());
        let groups = self.groups.as_ref().ok_or_else(|| Status::unimplemented("use the client listener"))?;
        measurement::measure(&self.data.context, groups, &caller).await.map(Response::new).map_err(status)
    }

    async fn who_am_i(&self, request: Request<WhoAmIRequest>) -> Result<Response<WhoAmIResponse>, Status> {
        let caller = caller(self.data.listener, request.extensions());
        caller.expect_client().map_err(status)?;
        let principal = &caller.session.principal;
        let user = if *principal == Principal::anonymous() { "" } else { principal.name() };
        let has_logins = request.extensions().get::<Authenticated>().is_some_and(|entered| entered.has_logins);
        Ok(Response::new(WhoAmIResponse { user: user.to_owned(), has_logins }))
    }

    async fn ping(&self, request: Request<PingRequest>) -> Result<Response<PingResponse>, Status> {
        let context = &self.data.context;
        caller(self.data.listener, request.extensions()).check_cluster(&context.images.load()).map_err(status)?;
        Ok(Response::new(lease_state(context.lease.now())))
    }
}
