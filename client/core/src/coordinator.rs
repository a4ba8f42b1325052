//! Finds the broker that coordinates a consumer group or a transactional id, and remembers it. Any broker can be asked: one that is
//! not the coordinator refuses the request and names the right one.

use crate::cluster::{Cluster, Refused};
use crate::limits::{COORDINATOR_HINTS_MAX, COORDINATOR_TIMEOUT_MS};
use crate::nodes::Node;
use parking_lot::Mutex;
use protocol::error::{ApiError, ErrorCode, Next};
use protocol::metadata::record::Endpoint;
use std::future::Future;
use std::time::Duration;
use uuid::Uuid;

#[derive(Debug)]
pub(crate) struct Coordinator {
    cluster: Cluster,
    /// The broker that answered last, or the one that a later refusal named.
    known: Mutex<Option<Endpoint>>,
    /// The address that has shown its routing last, and its cluster. It is forgotten at any failure, since an alias can be moved.
    vetted: Mutex<Option<(Endpoint, Uuid)>>,
}

impl Coordinator {
    pub(crate) fn new(cluster: Cluster) -> Self {
        Self { cluster, known: Mutex::default(), vetted: Mutex::default() }
    }

    /// Asks once, and follows hints to the right broker. After a failure the caller may ask again.
    pub(crate) async fn ask<Q: Clone, A, F: Future<Output = Result<A, ApiError>>>(
        &self,
        request: &Q,
        call: impl Fn(Node, Q, Duration) -> F,
    ) -> Result<A, ApiError> {
        let within = Duration::from_millis(self.cluster.config().request_timeout_ms.min(COORDINATOR_TIMEOUT_MS));
        self.cluster.find_brokers().await;
        let mut hints = 0;
        loop {
            let node = self.node()?;
            let answer = match self.vet(&node).await {
                Ok(()) if self.cluster.routes().holds_back_group(node.endpoint()) => {
                    *self.known.lock() = None;
                    self.cluster.refresh_soon();
                    let text = "the group may have followed some of its topics to another cluster";
                    return Err(ApiError::new(ErrorCode::LinkClosed, text));
                }
                Ok(()) => call(node.clone(), request.clone(), within).await,
                Err(error) => Err(error),
            };
            let outcome = match answer {
                Ok(answer) => Ok(answer),
                Err(error) => Err(self.unless_misdirected(node.endpoint(), error).await),
            };
            self.cluster.record_outcome(node.endpoint(), outcome.as_ref().err());
            let error = match outcome {
                Ok(answer) => {
                    *self.known.lock() = Some(node.endpoint().clone());
                    return Ok(answer);
                }
                Err(error) => error,
            };
            *self.vetted.lock() = None;
            let follows = self.update_from_error(node.endpoint(), &error) && hints < COORDINATOR_HINTS_MAX;
            if !follows {
                if error.code.next() != Next::GiveUp && self.cluster.routes().confines_coordinator() {
                    // Only the routing can tell of new brokers, or of a failover.
                    self.cluster.refresh_soon();
                }
                return Err(error);
            }
            hints += 1;
        }
    }

    /// Fails if the node may be another cluster's, and is not the right one to ask. An alias of the main cluster is checked only once.
    async fn vet(&self, node: &Node) -> Result<(), ApiError> {
        let (address, vetted) = (node.endpoint(), self.vetted.lock().clone());
        let is_alias = vetted.is_some_and(|(at, id)| at == *address && self.cluster.routing().cluster_id() == Some(id));
        if !is_alias && self.cluster.routes().must_vet(address) {
            let cluster = self.cluster.vet_coordinator(node).await?;
            *self.vetted.lock() = cluster.map(|id| (address.clone(), id));
        }
        Ok(())
    }

    /// Turns a mirror's refusal into one that is retried, if the mirror names the owner, or was asked only because it is among the
    /// bootstrap addresses and the client's own cluster is silent, or if another of those addresses leads to the owner.
    async fn unless_misdirected(&self, asked: &Endpoint, error: ApiError) -> ApiError {
        let error = self.cluster.redirected(error, Refused::Coordination);
        if error.code == ErrorCode::ReadOnlyMirror && self.cluster.routing().is_stranger(asked) {
            return ApiError { code: ErrorCode::NotReachable, ..error };
        }
        if error.code == ErrorCode::ReadOnlyMirror && self.cluster.find_owner().await {
            return ApiError { code: ErrorCode::LinkClosed, ..error };
        }
        error
    }

    /// The coordinator, or any broker if it is not known.
    fn node(&self) -> Result<Node, ApiError> {
        let (routes, known) = (self.cluster.routes(), self.known.lock().clone());
        match known.filter(|address| !routes.is_outside(routes.main(), address) && routes.may_coordinate(address)) {
            Some(address) => self.cluster.nodes().node(&address),
            None => {
                let any = self.cluster.candidates().into_iter().find(|node| routes.may_coordinate(node.endpoint()));
                any.ok_or_else(|| {
                    ApiError::new(ErrorCode::NotReachable, "no broker of the client's cluster can be asked")
                })
            }
        }
    }

    /// Updates the known coordinator after a request to `asked` failed. Returns whether the error names another broker as the
    /// coordinator.
    fn update_from_error(&self, asked: &Endpoint, error: &ApiError) -> bool {
        let hint = error.hint.as_deref().filter(|hint| !hint.host.is_empty());
        let named = hint.map(|hint| Endpoint { host: hint.host.clone(), port: hint.port });
        let names_other = named.as_ref().is_some_and(|named| named != asked);
        match error.code {
            ErrorCode::NotCoordinator => *self.known.lock() = named,
            // Another broker may have taken over. Any broker can say which one.
            ErrorCode::NotReachable | ErrorCode::Timeout | ErrorCode::Internal | ErrorCode::ShuttingDown => {
                *self.known.lock() = None;
            }
            // Another cluster may have.
            ErrorCode::LinkClosed => *self.known.lock() = None,
            _ => {}
        }
        error.code == ErrorCode::NotCoordinator && names_other
    }
}
