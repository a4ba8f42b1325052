//! The steps of `seawall dc failover`, and announcements of other incarnations. Every controller answers, active or not.

use super::recovery::survey;
use super::{Answer, Context};
use protocol::error::{ApiError, ErrorCode};
use protocol::rpc::convert;
use protocol::rpc::pb::common::v1::ClusterRef;
use protocol::rpc::pb::recovery::v1::failover_server::Failover;
use protocol::rpc::pb::recovery::v1::succession_server::Succession;
use protocol::rpc::pb::recovery::v1::{
    AnnounceRequest, AnnounceResponse, BeginRequest, BeginResponse, SealRequest, SurveyResponse, UnsealRequest,
    UnsealResponse,
};
use std::sync::Arc;
use tonic::{Request, Response};

pub(super) struct FailoverService(pub(super) Arc<Context>);

impl FailoverService {
    /// The incarnation that a request names. Refuses one for another cluster.
    fn incarnation(&self, given: Option<&ClusterRef>) -> Result<u64, ApiError> {
        let incarnation = given.map_or(0, |cluster| cluster.incarnation);
        convert::check_cluster(given, self.0.cluster_id, incarnation).map(|()| incarnation)
    }
}

/// Runs a step to its end, even if the caller goes away.
async fn finish<T: Send + 'static>(
    step: impl Future<Output = Result<T, ApiError>> + Send + 'static,
) -> Result<T, ApiError> {
    tokio::spawn(step).await.map_err(|error| ApiError::new(ErrorCode::OutcomeUnknown, error.to_string()))?
}

#[tonic::async_trait]
impl Failover for FailoverService {
    async fn seal(&self, request: Request<SealRequest>) -> Answer<SurveyResponse> {
        let (request, succession) = (request.into_inner(), Arc::clone(&self.0.succession));
        let incarnation = self.incarnation(request.cluster.as_ref())?;
        let recovery = self.0.consent.ask("");
        if !recovery.is_empty() {
            let text = format!("a recovery is running, by {recovery}: finish it, or try again in ten minutes");
            return Err(ApiError::new(ErrorCode::RefusedBySafetyRule, text).into());
        }
        let is_active = self.0.decider.may_read();
        finish(async move { succession.seal(incarnation, request, is_active).await }).await?;
        Ok(Response::new(survey(&self.0, "").await?))
    }

    async fn unseal(&self, request: Request<UnsealRequest>) -> Answer<UnsealResponse> {
        let incarnation = self.incarnation(request.get_ref().cluster.as_ref())?;
        let succession = Arc::clone(&self.0.succession);
        finish(async move { succession.unseal(incarnation).await }).await?;
        Ok(Response::new(UnsealResponse {}))
    }

    async fn begin(&self, request: Request<BeginRequest>) -> Answer<BeginResponse> {
        let (request, succession) = (request.into_inner(), Arc::clone(&self.0.succession));
        let old = self.incarnation(request.cluster.as_ref())?;
        let incarnation = finish(async move { succession.begin(old, request).await }).await?;
        Ok(Response::new(BeginResponse { incarnation }))
    }
}

#[tonic::async_trait]
impl Succession for FailoverService {
    async fn announce(&self, request: Request<AnnounceRequest>) -> Answer<AnnounceResponse> {
        let (request, succession) = (request.into_inner(), Arc::clone(&self.0.succession));
        let theirs = self.incarnation(request.cluster.as_ref())?;
        Ok(Response::new(finish(async move { succession.hear(theirs, request).await }).await?))
    }
}
