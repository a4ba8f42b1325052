//! Gets the id of an idempotent producer from a broker of a cluster that it knows. [`super::sequences`] explains how it is used.
//!
//! Only clusters that are linked with each other are sure to give out different ids. So a producer that knows several clusters begins
//! each partition with an id of that partition's cluster. The partition keeps it when it follows its link, so that retries are recognised.

use super::sender::ProducerInner;
use super::sequences::ProducerEpoch;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::nodes::Node;
use crate::retry::Dice;
use crate::routes::{ClusterNo, Routes};
use crate::routing::cluster_of;
use futures_util::future::BoxFuture;
use protocol::error::{ApiError, ErrorCode};
use protocol::rpc::pb::data::v1::{InitProducerRequest, RoutingRequest};
use std::sync::Arc;
use std::time::Duration;
use transport::machine::random;

/// Applications filter their logs by this name, so it follows the public crate `client`.
const LOG_TARGET: &str = "client::producer::identity";

/// Asks until a broker answers or the producer is closed. Without a cluster, it gets the common id.
pub(super) async fn identify(shared: Arc<ProducerInner>, of: Option<ClusterNo>) {
    let mut dice = Dice::new(random());
    for attempt in 1.. {
        match new_id(&shared.cluster, of).await {
            Ok(producer) => {
                match of {
                    Some(cluster) => _ = shared.state.lock().ids.insert(cluster, producer),
                    None => shared.state.lock().batches.identify(producer),
                }
                return shared.wake.notify_one();
            }
            Err(error) => tracing::debug!(target: LOG_TARGET, %error, "no producer id yet"),
        }
        if shared.state.lock().closed {
            return;
        }
        // No batch is sent meanwhile, so nothing else would tell of new brokers or of a failover.
        shared.cluster.refresh_soon();
        let pause = shared.cluster.config().backoff.pause(attempt, &mut dice);
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }
}

/// `None` if some brokers of the cluster are too old to support idempotent producers.
async fn new_id(cluster: &Cluster, of: Option<ClusterNo>) -> Result<Option<ProducerEpoch>, Error> {
    let routes = cluster.routes();
    let routing = routes.cluster(of.unwrap_or(routes.main()));
    let mut nodes = cluster.candidates_of(routing);
    nodes.retain(|node| of.is_none() || !routing.is_stranger(node.endpoint()));
    let call = |node, request, within| ask_if_known(routes.clone(), node, request, within);
    let (_, producer) = cluster.ask_among(nodes, InitProducerRequest {}, call).await?;
    if producer.is_some() {
        return Ok(producer);
    }
    // A controller, an internal listener or a proxy refuses in the same way. So only a broker at its advertised address is believed.
    cluster.refresh().await?;
    let routes = cluster.routes();
    let routing = routes.cluster(of.unwrap_or(routes.main()));
    let mut brokers = cluster.candidates_of(routing);
    brokers.retain(|node| routing.brokers().values().any(|broker| broker.address == *node.endpoint()));
    let (node, producer) = cluster.ask_among(brokers, InitProducerRequest {}, ask_if_serving).await?;
    if producer.is_none() {
        tracing::warn!(target: LOG_TARGET, node, "the cluster is too old for enable.idempotence, so a retry may be stored twice");
    }
    Ok(producer)
}

/// Asks a node if it is in a known cluster. A bootstrap address can lead to any other, whose ids belong to other producers here.
fn ask_if_known(
    routes: Arc<Routes>,
    node: Node,
    request: InitProducerRequest,
    within: Duration,
) -> BoxFuture<'static, Result<Option<ProducerEpoch>, ApiError>> {
    Box::pin(async move {
        if routes.cluster(routes.main()).is_stranger(node.endpoint()) {
            let answer = node.clone().routing(RoutingRequest::default(), within).await?;
            if !cluster_of(&answer).is_ok_and(|cluster| routes.knows(cluster)) {
                return Err(ApiError::new(ErrorCode::WrongLinkState, "no link has led the producer to its cluster"));
            }
        }
        ask(node, request, within).await
    })
}

/// Asks a node once it has answered a call that brokers of every release have.
fn ask_if_serving(
    node: Node,
    request: InitProducerRequest,
    within: Duration,
) -> BoxFuture<'static, Result<Option<ProducerEpoch>, ApiError>> {
    Box::pin(async move {
        node.clone().routing(RoutingRequest::default(), within).await?;
        ask(node, request, within).await
    })
}

fn ask(
    node: Node,
    request: InitProducerRequest,
    within: Duration,
) -> BoxFuture<'static, Result<Option<ProducerEpoch>, ApiError>> {
    Box::pin(async move {
        let answer = match node.init_producer(request, within).await {
            // The first code stands for a call that the broker does not have.
            Err(error) if matches!(error.code, ErrorCode::InvalidRequest | ErrorCode::UnsupportedVersion) => {
                return Ok(None);
            }
            answer => answer?,
        };
        let (id, epoch) = (answer.producer_id, answer.producer_epoch);
        let refused = |_| ApiError::bad(ErrorCode::Internal, "producer_epoch", epoch, "0 to 32767");
        Ok(Some(ProducerEpoch { id, epoch: i16::try_from(epoch).map_err(refused)? }))
    })
}
