//! Authenticates gRPC clients, by the call's `authorization` metadata or by the connection, and looks up the method's
//! permission. Services find both in the request's extensions; without them, nothing is permitted. A response is
//! delayed if its client has exceeded its request-time quota.

use access::authorization::Authorization;
use access::login::Session;
use access::permissions::Permission;
use access::quotas::QuotaKind;
use protocol::error::{ApiError, ErrorCode};
use protocol::rpc::METHODS;
use protocol::rpc::convert::status;
use std::collections::HashMap;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};
use tonic::Extensions;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::header::AUTHORIZATION;
use tonic::codegen::http::{Request, Response};
use tonic::server::NamedService;
use transport::peer::Peer;

use broker_engine::metadata::images::Images;
use broker_requests::Caller;
use broker_requests::audit::Audit;
use broker_requests::caller::{Listener, Method};
use broker_requests::logins::{LoginPolicy, Logins, REFUSAL};
use broker_requests::quotas::{QuotaUsage, hold};

/// Who calls a method.
#[derive(Debug, Clone)]
pub(crate) struct Authenticated {
    pub(crate) session: Arc<Session>,
    pub(crate) method: Method,
    pub(crate) listener_name: Option<Arc<str>>,
    pub(crate) audit: Audit,
    /// Whether the listener has any way to log in.
    pub(crate) has_logins: bool,
}

/// Who sends a request with these extensions.
pub(crate) fn caller(listener: Listener, extensions: &Extensions) -> Caller {
    let peer = extensions.get::<Peer>();
    let caller = Caller {
        node: peer.and_then(|peer| peer.node),
        address: peer.and_then(|peer| peer.address),
        listener,
        ..Caller::own()
    };
    match extensions.get::<Authenticated>().cloned() {
        Some(Authenticated { session, method, listener_name, audit, .. }) => {
            Caller { session, method, listener_name, audit, ..caller }
        }
        None => caller,
    }
}

/// The gate of a listener. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Gate {
    pub logins: Logins,
    pub policy: LoginPolicy,
    pub images: Arc<Images>,
    pub quota_usage: QuotaUsage,
}

/// A service behind a gate.
#[derive(Debug, Clone)]
pub(crate) struct Gated<S> {
    service: S,
    gate: Gate,
}

impl Gate {
    pub(crate) fn before<S>(&self, service: S) -> Gated<S> {
        Gated { service, gate: self.clone() }
    }

    fn call<S: Service<Request<Body>, Future = Answer>>(&self, service: &mut S, request: Request<Body>) -> Answer {
        let image = self.images.load();
        if !image.access.quotas.has(QuotaKind::RequestTime) {
            return service.call(request);
        }
        let (caller, quota_usage) = (caller(Listener::Client, request.extensions()), self.quota_usage.clone());
        let answering = service.call(request);
        Box::pin(async move {
            let (answer, delay_ms) = quota_usage.timed(&image, &caller, answering).await;
            hold(delay_ms).await;
            answer
        })
    }
}

impl<S: NamedService> NamedService for Gated<S> {
    const NAME: &'static str = S::NAME;
}

/// Every method, by its path. One that is not in the table of permissions does not compile.
static LISTED: LazyLock<HashMap<&'static str, Method>> = LazyLock::new(|| PERMISSIONS.iter().copied().collect());

static PERMISSIONS: [(&str, Method); METHODS.len()] = const {
    let mut listed = [("", Method { name: "", permission: Permission::Node }); METHODS.len()];
    let mut at = 0;
    while at < METHODS.len() {
        listed[at] = (METHODS[at].0, Method::of(METHODS[at].1));
        at += 1;
    }
    listed
};

/// Services of the gRPC library that say nothing about the cluster: health, and the definitions of all services.
const LIBRARY: Method = Method { name: "grpc", permission: Permission::Open };

fn method(path: &str) -> Method {
    LISTED.get(path).copied().unwrap_or(LIBRARY)
}

type Answer = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

fn refused(text: &str) -> Response<Body> {
    status(ApiError::new(ErrorCode::NotLoggedIn, text)).into_http()
}

impl<S> Service<Request<Body>> for Gated<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future = Answer> + Clone + Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Answer;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Answer {
        let method = method(request.uri().path());
        let peer = request.extensions().get::<Peer>().cloned().unwrap_or_default();
        let (listener_name, audit) = (self.gate.policy.name.clone(), self.gate.logins.audit().clone());
        let authentication = &self.gate.policy.authentication;
        let has_logins = authentication.certificates.is_some() || !authentication.mechanisms.is_empty();
        let entered = move |session| Authenticated { session, method, listener_name, audit, has_logins };
        let Some(authorization) = request.headers_mut().remove(AUTHORIZATION) else {
            return match self.gate.logins.at_once(&self.gate.policy, &peer) {
                Some(session) => {
                    request.extensions_mut().insert(entered(session));
                    self.gate.call(&mut self.service, request)
                }
                None if method.permission == Permission::Open => self.service.call(request),
                None => Box::pin(async { Ok(refused("this listener needs a login")) }),
            };
        };
        let (gate, service) = (self.gate.clone(), self.service.clone());
        // The service that was polled is the one to call.
        let mut service = std::mem::replace(&mut self.service, service);
        Box::pin(async move {
            let text = authorization.to_str().unwrap_or_default();
            if !peer.is_private || !Authorization::is_accepted_by(text, &gate.policy.authentication.mechanisms) {
                return Ok(refused("this listener takes no logins of this kind, or only over TLS"));
            }
            match gate.logins.check(text, &peer).await {
                Ok(session) => {
                    request.extensions_mut().insert(entered(session));
                    gate.call(&mut service, request).await
                }
                Err(refusal) if refusal.is_temporary() => {
                    Ok(status(ApiError::new(ErrorCode::Overloaded, "the login cannot be checked now: try again"))
                        .into_http())
                }
                Err(_) => Ok(refused(REFUSAL)),
            }
        })
    }
}
