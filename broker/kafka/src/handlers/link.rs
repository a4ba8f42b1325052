//! The request in which the other cluster of a link sends Seawall's own messages.

use kafka::messages::{LinkRequest, LinkResponse};
use prost::Message;
use protocol::error::{ApiError, ErrorCode};
use protocol::rpc::pb::link::v1::{PeerRequest, PeerResponse, peer_response};

use crate::service::{Asked, Service};
use broker_links::payload;

pub(crate) async fn link(service: &Service, asked: &Asked, request: LinkRequest) -> LinkResponse {
    // Check the permission first: decoded, a message can take many times its size.
    let permitted = service.context.cluster_image(&asked.caller);
    let unreadable = |error: String| {
        ApiError::new(ErrorCode::InvalidRequest, format!("a link's request that cannot be read: {error}"))
    };
    let response = match permitted.and_then(|_| payload::decode::<PeerRequest>(request.payload).map_err(unreadable)) {
        Ok(request) => service.links.answer_peer(&asked.caller, request).await,
        Err(error) => PeerResponse { response: Some(peer_response::Response::Refused(error.into())) },
    };
    LinkResponse { payload: response.encode_to_vec().into() }
}
