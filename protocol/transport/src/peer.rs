//! Who is on the other end of a connection, and which services it may call.
//!
//! The certificate has been verified before the first request is read ([`crate::tls`]). On a listener that is guarded, a request
//! without a node's identity is refused.

use super::backlog::Backlog;
use super::connection_handle::{ConnectionHandle, Progress};
use super::tls::{Credentials, Mode};
use parking_lot::Mutex;
use protocol::error::{ApiError, ErrorCode};
use protocol::identity::{NodeIdentity, NodeRole};
use protocol::ids::ConnectionId;
use std::net::SocketAddr;
use std::sync::Arc;
use tonic::Extensions;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Status};
use uuid::Uuid;

/// Calls refused because the caller's certificate is not that of the node it speaks for.
const IDENTITIES_REFUSED: &str = "seawall_tls_identities_refused_total";

/// The other end of an accepted connection. Every request has it among its extensions.
#[derive(Debug, Clone, Default)]
pub struct Peer {
    /// Its address, if the network tells.
    pub address: Option<SocketAddr>,
    /// Tells this connection from its others.
    pub connection: Option<ConnectionId>,
    /// The node that its certificate names.
    pub node: Option<NodeIdentity>,
    /// The subject of its certificate, in DER, if it has shown one.
    pub subject: Option<Arc<[u8]>>,
    /// Whether the connection is encrypted with TLS.
    pub is_private: bool,
    pub(super) handle: ConnectionHandle,
    /// Only the gRPC connections of applications have one.
    pub(super) backlog: Option<Backlog>,
}

impl Peer {
    /// Records that a request of the peer was answered. Connections without any count against the address that they come from.
    pub fn answered(&self) {
        self.handle.record(Progress::Answered);
    }

    /// Waits out a quota's delay. The requests that pile up meanwhile get only a part of the budget for unread ones.
    pub async fn throttled(&self, delay: impl Future<Output = ()>) {
        let _throttled = self.backlog.as_ref().map(Backlog::throttled);
        delay.await;
    }

    /// Records that the credentials with this hash were accepted on its connection.
    pub fn logged_in_with(&self, hash: [u8; 32]) {
        self.handle.set_login(hash);
    }

    /// Whether these are the credentials that were last accepted on its connection.
    pub fn has_logged_in_with(&self, hash: [u8; 32]) -> bool {
        self.handle.login() == Some(hash)
    }
}

/// What a listener demands of callers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Guard {
    cluster: Option<Uuid>,
}

/// A caller that was let in. On a listener without TLS its identity is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Caller(Option<NodeIdentity>);

impl Guard {
    /// Lets everybody in and believes who they say they are: for listeners without TLS.
    pub fn open() -> Self {
        Self { cluster: None }
    }

    /// Lets in nodes of this cluster, by certificate.
    pub fn nodes_of(cluster: Uuid) -> Self {
        Self { cluster: Some(cluster) }
    }

    /// The guard that matches a node's TLS mode. While some nodes do not speak TLS yet, every caller is trusted.
    pub fn with(credentials: Option<&Credentials>, cluster: Uuid) -> Self {
        match credentials.map(Credentials::mode) {
            Some(Mode::Require) => Self::nodes_of(cluster),
            _ => Self::open(),
        }
    }

    /// Lets in nodes of one role, or of any role.
    /// Others are `NotAuthorized`.
    pub fn admit(&self, extensions: &Extensions, role: Option<NodeRole>) -> Result<Caller, ApiError> {
        let Some(cluster) = self.cluster else { return Ok(Caller(None)) };
        match extensions.get::<Peer>().and_then(|peer| peer.node) {
            Some(node) if node.cluster == cluster && role.is_none_or(|role| node.role == role) => {
                Ok(Caller(Some(node)))
            }
            found => {
                let who = role.map_or_else(|| "a node".to_owned(), |role| format!("a {role}"));
                Err(refusal("caller", found, format!("{who} of cluster {cluster}")))
            }
        }
    }

    /// The service, for nodes of one role, or of any role.
    pub fn only<S>(self, role: Option<NodeRole>, service: S) -> InterceptedService<S, impl Interceptor + Clone> {
        InterceptedService::new(service, move |request: Request<()>| -> Result<Request<()>, Status> {
            self.admit(request.extensions(), role)?;
            Ok(request)
        })
    }
}

impl Caller {
    /// Checks that the caller is the node that its request speaks for. Without TLS it is believed.
    pub fn speaks_for(&self, field: &'static str, role: NodeRole, id: u32) -> Result<(), ApiError> {
        match self.0 {
            Some(node) if (node.role, node.id) != (role, id) => Err(refusal(field, Some(node), format!("{role} {id}"))),
            _ => Ok(()),
        }
    }
}

fn refusal(field: &'static str, found: Option<NodeIdentity>, wanted: String) -> ApiError {
    /// The last refusal that was logged. Repeats are suppressed, because a misconfigured node retries several times a
    /// second.
    static LOGGED: Mutex<Option<(Option<NodeIdentity>, String)>> = Mutex::new(None);
    let certificate = found.map_or_else(|| "nobody".to_owned(), |node| node.to_string());
    metrics::counter!(IDENTITIES_REFUSED).increment(1);
    let refused = Some((found, wanted.clone()));
    if std::mem::replace(&mut *LOGGED.lock(), refused.clone()) != refused {
        tracing::warn!(certificate, %wanted, "a caller is not who it speaks for and is refused");
    }
    let message = format!("the certificate names {certificate}, {field} asks for {wanted}");
    ApiError { message, ..ApiError::bad(ErrorCode::NotAuthorized, field, &certificate, wanted) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extensions(identity: Option<NodeIdentity>) -> Extensions {
        let mut extensions = Extensions::default();
        extensions.insert(Peer { node: identity, ..Peer::default() });
        extensions
    }

    #[test]
    fn a_guarded_listener_lets_in_only_the_node_that_the_certificate_names() {
        let (ours, theirs) = (Uuid::from_u128(1), Uuid::from_u128(2));
        let broker = |cluster| Some(NodeIdentity { cluster, role: NodeRole::Broker, id: 2 });
        let guard = Guard::nodes_of(ours);
        let admits = |given: &Extensions, role| guard.admit(given, role).map_err(|e| e.code);
        let refused = Err(ErrorCode::NotAuthorized);
        let caller = admits(&extensions(broker(ours)), Some(NodeRole::Broker)).expect("it is a broker of ours");
        assert_eq!(admits(&extensions(broker(ours)), None), Ok(caller));
        assert_eq!(admits(&extensions(broker(ours)), Some(NodeRole::Controller)), refused);
        assert_eq!(admits(&extensions(broker(theirs)), Some(NodeRole::Broker)), refused);
        assert_eq!(admits(&extensions(None), None), refused);
        assert_eq!(admits(&Extensions::default(), None), refused, "a request without a peer is refused");
        caller.speaks_for("broker_id", NodeRole::Broker, 2).expect("itself");
        let other = caller.speaks_for("broker_id", NodeRole::Broker, 3).expect_err("another broker");
        assert_eq!((other.field.as_str(), other.limit.as_str()), ("broker_id", "broker 3"));
        assert!(other.message.contains(&broker(ours).expect("some").to_string()), "{other}");
        caller.speaks_for("from", NodeRole::Controller, 2).expect_err("the number alone is not enough");
        Guard::open()
            .admit(&Extensions::default(), Some(NodeRole::Broker))
            .expect("an open listener lets everybody in");
    }
}
