//! How a request reaches the coordinator of links, on this broker or another.

use futures_util::future::BoxFuture;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::LinkId;
use protocol::rpc::links::link_id;
use protocol::rpc::pb::link::v1::SyncRequest;
use protocol::rpc::pb::links::v1::{
    CoordinatorRequest, CoordinatorResponse, coordinator_request, coordinator_response,
};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use transport::channel::link_nodes_client;

use crate::jobs::within;
use crate::limits::{COORDINATOR_PATIENCE_MS, COORDINATOR_RETRY_MS, COORDINATOR_SEARCH_MS};
use crate::lists::{Series, abridge_answer};
use crate::parts::Links;
use broker_requests::Caller;
use broker_requests::coordinators::coordinator_routing;

/// `__links` has one partition, so any name leads to the coordinator.
const ANY: &str = "";

impl Links {
    /// Asks the coordinator, if it is on this broker.
    pub async fn coordinate(&self, mut request: CoordinatorRequest) -> Result<CoordinatorResponse, ApiError> {
        let Some((link, call)) = sync_in(&mut request) else { return self.ask_own_coordinator(request).await };
        let (mut known, theirs) =
            (self.lists.lock().take(link, Series::Answers), std::mem::take(&mut call.known_lists));
        if known.complete_call(call).is_err() {
            // This asks for the whole call.
            return Ok(CoordinatorResponse {
                response: Some(coordinator_response::Response::Sync(Default::default())),
            });
        }
        let mut response = self.ask_own_coordinator(request).await?;
        if let Some(coordinator_response::Response::Sync(answer)) = &mut response.response {
            abridge_answer(answer, &theirs);
            self.lists.lock().put(&self.parts.context.images.load(), link, Series::Answers, known);
        }
        Ok(response)
    }

    async fn ask_own_coordinator(&self, request: CoordinatorRequest) -> Result<CoordinatorResponse, ApiError> {
        let client = broker_requests::groups::client(&Caller::own(), 0);
        let absent = |_| {
            let text = format!("broker {} does not coordinate links at the moment", self.parts.me);
            Err(ApiError::new(ErrorCode::NotCoordinator, text))
        };
        let answer = async { self.coordinators.ask(ANY, client, request).await.unwrap_or_else(absent) };
        within(COORDINATOR_PATIENCE_MS, "the coordinator of links", answer).await
    }

    /// Asks the coordinator, wherever it is. Creates `__links` if there is none.
    pub(crate) fn forward(
        &self,
        request: coordinator_request::Request,
    ) -> BoxFuture<'_, Result<coordinator_response::Response, ApiError>> {
        // Boxed, so that it is compiled once.
        Box::pin(async move {
            let request = CoordinatorRequest { request: Some(request) };
            let deadline = Instant::now() + Duration::from_millis(COORDINATOR_SEARCH_MS);
            loop {
                match self.forward_once(request.clone()).await {
                    Err(error) if is_elsewhere(&error) && Instant::now() < deadline => {
                        sleep(Duration::from_millis(COORDINATOR_RETRY_MS)).await;
                    }
                    answer => return answer?.response.ok_or_else(mismatch),
                }
            }
        })
    }

    async fn forward_once(&self, request: CoordinatorRequest) -> Result<CoordinatorResponse, ApiError> {
        let routing = coordinator_routing(&self.coordinators, &self.parts.admin, &Caller::own()).await?;
        let to = routing.coordinator(ANY)?.id;
        if to == self.parts.me {
            return self.coordinate(request).await;
        }
        let call = |channel| async move { link_nodes_client(channel).ask_coordinator(request).await };
        self.parts.transactions.peers.call(to, COORDINATOR_PATIENCE_MS, call).await
    }
}

fn sync_in(request: &mut CoordinatorRequest) -> Option<(LinkId, &mut SyncRequest)> {
    let Some(coordinator_request::Request::Sync(sync)) = &mut request.request else { return None };
    let call = sync.request.as_mut()?;
    Some((link_id(&call.link.as_ref()?.id).ok()?, call))
}

/// Whether the coordinator is moving or starting, so that another attempt can find it.
fn is_elsewhere(error: &ApiError) -> bool {
    use ErrorCode as E;
    matches!(error.code, E::NotCoordinator | E::LeaderNotAvailable | E::NotReachable | E::ShuttingDown)
}

pub(crate) fn mismatch() -> ApiError {
    ApiError::new(ErrorCode::Internal, "the coordinator of links has answered another request")
}
