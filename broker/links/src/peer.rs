//! Answers the other cluster of a link. Any broker says what a link would copy; everything else goes to the coordinator.

use protocol::error::{ApiError, ErrorCode};
use protocol::rpc::pb::link::v1::{PeerRequest, PeerResponse, peer_request, peer_response};
use protocol::rpc::pb::links::v1::{PeerSync, coordinator_request, coordinator_response};

use crate::commands::expect_links;
use crate::forward::mismatch;
use crate::parts::Links;
use links::catalog::Reader;
use links::inspect;
use requests::Caller;

impl Links {
    pub async fn answer_peer(&self, caller: &Caller, request: PeerRequest) -> PeerResponse {
        let response = self.try_answer_peer(caller, request).await;
        PeerResponse { response: Some(response.unwrap_or_else(|error| peer_response::Response::Refused(error.into()))) }
    }

    async fn try_answer_peer(
        &self,
        caller: &Caller,
        request: PeerRequest,
    ) -> Result<peer_response::Response, ApiError> {
        let image = self.parts.context.cluster_image(caller)?;
        expect_links(&image)?;
        let (login, is_encrypted) = (caller.session.principal.name().to_owned(), caller.is_encrypted);
        match request.request {
            Some(peer_request::Request::Inspect(request)) => {
                inspect::answer(&image, &request, &Reader { is_encrypted, login: &login })
                    .map(peer_response::Response::Inspect)
            }
            Some(peer_request::Request::Sync(request)) => {
                // Later exchanges come every second, and would drown the audit log.
                let change = (request.is_new || request.is_deleted).then(|| caller.begin_change(&request.link));
                let sync = PeerSync { request: Some(request), is_encrypted, login };
                let outcome = self.forward(coordinator_request::Request::Sync(sync)).await;
                if let Some(change) = change {
                    change.end(outcome.as_ref().err());
                }
                match outcome? {
                    coordinator_response::Response::Sync(response) => Ok(peer_response::Response::Sync(response)),
                    _ => Err(mismatch()),
                }
            }
            None => Err(ApiError::new(ErrorCode::UnsupportedVersion, "this broker does not know the link's request")),
        }
    }
}
