//! The request in which the other cluster of a link sends Seawall's own messages.

use kafka::messages::{LinkRequest, LinkResponse};
use prost::Message;

use crate::service::{Asked, Service};

pub(crate) async fn link(service: &Service, asked: &Asked, request: LinkRequest) -> LinkResponse {
    let response = service.links.answer_peer(&asked.caller, request).await;
    LinkResponse { payload: response.encode_to_vec().into() }
}
