//! Sends requests to Kafka's brokers: to any one, or to many at once.

use super::layout::Layout;
use crate::errors::unreachable;
use crate::limits::KAFKA_SILENCE;
use crate::pool::Pool;
use futures_util::future::join_all;
use kafka::frame::Request;
use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::record::Endpoint;

/// Asks any broker, and another one if that is silent. Returns the address that has answered, too.
pub(super) async fn any<R: Request>(pool: &Pool, request: &R) -> Result<(Endpoint, R::Response), ApiError> {
    match pool.call(None, request, KAFKA_SILENCE).await {
        Err(error) if error.code == ErrorCode::PeerUnreachable => {}
        outcome => return outcome,
    }
    pool.call(None, request, KAFKA_SILENCE).await
}

pub(super) async fn at<R: Request>(pool: &Pool, address: &Endpoint, request: R) -> Result<R::Response, ApiError> {
    Ok(pool.call(Some(address), &request, KAFKA_SILENCE).await?.1)
}

/// Sends each request to its broker, all at once. The first error is returned as text, since it becomes the reason for a gap in an answer.
pub(super) async fn each<R: Request>(
    pool: &Pool,
    layout: &Layout,
    requests: Vec<(i32, R)>,
) -> Result<Vec<(i32, R::Response)>, String> {
    let mut calls = Vec::new();
    for (broker, request) in requests {
        calls.push(to_broker(pool, layout, broker, request));
    }
    join_all(calls).await.into_iter().collect::<Result<_, _>>().map_err(|error: ApiError| error.message)
}

async fn to_broker<R: Request>(
    pool: &Pool,
    layout: &Layout,
    broker: i32,
    request: R,
) -> Result<(i32, R::Response), ApiError> {
    let Some(address) = layout.brokers.get(&broker) else {
        return Err(unreachable(&pool.peer.name, format_args!("names no address for its broker {broker}")));
    };
    Ok((broker, at(pool, address, request).await?))
}
