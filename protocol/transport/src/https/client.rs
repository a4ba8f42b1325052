//! The HTTP/1.1 client behind every web request: that of `hyper-util`, on connections with Seawall's TLS, name cache and proxies.
//!
//! It follows no redirect. Only a read is ever sent twice: a repeated write could find what the first one has created, and take it for
//! somebody else's. Callers decide which addresses are safe, and limit the time and size of an answer.
//!
//! reqwest wraps the same client, but its `NO_PROXY` knows no ports, and it would add many crates to every user of Seawall's library.

use super::connection::{AbortOnDrop, Connection};
use super::proxy::Proxies;
use super::{GetError, USER_AGENT, Variables, bare, environment, failed, is_tls, system_ca};
use crate::tls::web_client;
use futures_util::future::BoxFuture;
use hyper::body::{Body, Incoming};
use hyper::header::{self, HeaderValue};
use hyper::{Request, Response, Uri};
use hyper_util::client::legacy::{self, connect::capture_connection};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::pki_types::ServerName;
use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio_rustls::TlsConnector;

/// How a [`Client`] opens connections.
#[derive(Clone)]
pub struct Dialer {
    /// None: it reaches only `http` addresses, and those never through a proxy.
    tls: Option<(TlsConnector, Arc<Proxies>)>,
    timeout: Duration,
}

impl Dialer {
    /// A dialer for `http` addresses only. A connection that takes longer than `timeout` fails with [`GetError::TimedOut`].
    pub fn plain(timeout: Duration) -> Self {
        Self { tls: None, timeout }
    }

    /// Adds `https` addresses. `ca`: a file with the CAs to trust, instead of those of the system. It blocks to read them.
    pub fn with_tls(self, ca: Option<&Path>) -> Result<Self, GetError> {
        self.with_tls_from(ca, &environment)
    }

    pub(super) fn with_tls_from(self, ca: Option<&Path>, variables: Variables<'_>) -> Result<Self, GetError> {
        let ca = ca.map_or_else(|| system_ca(variables, Path::exists), |ca| Ok(ca.to_owned()))?;
        let config = Arc::new(web_client(&ca).map_err(failed)?);
        Ok(Self { tls: Some((config.into(), Arc::new(Proxies::read(variables)))), ..self })
    }

    async fn connect(self, address: Uri) -> Result<Connection, GetError> {
        let tls = if is_tls(&address) { Some(self.tls.ok_or(GetError::NoCa)?) } else { None };
        let host = address.host().unwrap_or_default();
        let port = address.port_u16().unwrap_or(if tls.is_some() { 443 } else { 80 });
        let stream = match tls.as_ref().map_or(Ok(None), |(_, proxies)| proxies.for_server(host, port))? {
            Some(proxy) => proxy.connect(host, port).await?,
            None => crate::tcp::connect(bare(host), port).await.map_err(failed)?,
        };
        stream.set_nodelay(true).map_err(failed)?;
        let Some((tls, _)) = tls else { return Ok(Connection::new(stream)) };
        let name = ServerName::try_from(bare(host).to_owned()).map_err(failed)?;
        tls.connect(name, stream).await.map(Connection::new).map_err(failed)
    }
}

/// Keeps the connection's type out of the public interface of [`Dialer`].
#[derive(Clone)]
struct Connector(Dialer);

impl tower::Service<Uri> for Connector {
    type Response = TokioIo<Connection>;
    type Error = GetError;
    type Future = BoxFuture<'static, Result<Self::Response, GetError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), GetError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, address: Uri) -> Self::Future {
        let connecting = tokio::time::timeout(self.0.timeout, self.0.clone().connect(address));
        Box::pin(async move { connecting.await.unwrap_or(Err(GetError::TimedOut)).map(TokioIo::new) })
    }
}

/// Sends requests with bodies of type `B`.
#[derive(Debug)]
pub struct Client<B> {
    unpooled: legacy::Client<Connector, B>,
    pooled: Option<legacy::Client<Connector, B>>,
}

impl<B> Client<B>
where
    B: Body<Data: Send, Error: Error + Send + Sync> + Clone + Send + Unpin + 'static,
{
    /// A client that opens a connection for each request.
    pub fn new(dialer: Dialer) -> Self {
        let unpooled = legacy::Builder::new(TokioExecutor::new()).pool_max_idle_per_host(0).build(Connector(dialer));
        Self { unpooled, pooled: None }
    }

    /// A client that keeps up to `idle_max` unused connections to each server, for the time `idle`.
    pub fn pooled(dialer: Dialer, idle_max: usize, idle: Duration) -> Self {
        let mut builder = legacy::Builder::new(TokioExecutor::new());
        builder.pool_max_idle_per_host(idle_max).pool_idle_timeout(idle).pool_timer(TokioTimer::new());
        Self { pooled: Some(builder.build(Connector(dialer.clone()))), ..Self::new(dialer) }
    }

    /// Returns the response as soon as its head has arrived. Dropping the future closes its connection.
    pub async fn send(&self, mut request: Request<B>) -> Result<Response<Incoming>, GetError> {
        request.headers_mut().entry(header::USER_AGENT).or_insert(HeaderValue::from_static(USER_AGENT));
        if let Some(pooled) = &self.pooled {
            match Self::send_once(pooled, request.clone()).await {
                // The server may have closed an idle connection just now. The error does not say whether this one was idle.
                Err(error) if request.method().is_safe() && !error.is_connect() => {}
                outcome => return outcome.map_err(cause_of),
            }
        }
        Self::send_once(&self.unpooled, request).await.map_err(cause_of)
    }

    async fn send_once(
        client: &legacy::Client<Connector, B>,
        mut request: Request<B>,
    ) -> Result<Response<Incoming>, legacy::Error> {
        let has_body = request.body().size_hint().exact() != Some(0);
        let connection = capture_connection(&mut request);
        let mut sending = client.request(request);
        // It is dropped before `sending`, which could return the connection to the pool.
        let guard = AbortOnDrop::new(connection);
        let mut outcome = (&mut sending).await;
        match &mut outcome {
            // A server may refuse an upload before it has read it. The connection then lasts only as long as the response's head.
            Ok(response) if has_body && !response.status().is_success() => {
                guard.forbid_reuse();
                response.extensions_mut().insert(std::sync::Arc::new(guard));
            }
            _ => guard.disarm(),
        }
        outcome
    }
}

/// The library's own message only names the step that has failed.
fn cause_of(error: legacy::Error) -> GetError {
    let cause = error.source().unwrap_or(&error);
    cause.downcast_ref().cloned().unwrap_or_else(|| failed(cause))
}
