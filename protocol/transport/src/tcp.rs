//! Opens every outgoing TCP connection to a named host, so that all of them use the addresses that [`crate::dns`] remembers.

use crate::dns;
use futures_util::future::BoxFuture;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use std::error::Error;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::OnceLock;
use std::task::{Context, Poll};
use tokio::net::TcpStream;
use tonic::codegen::http::Uri;
use tower::{Service, ServiceExt};

static SOURCE: OnceLock<IpAddr> = OnceLock::new();

/// Makes all connections of this process come from this address. A drill's proxy tells its nodes apart by it.
pub fn set_source_address(address: IpAddr) {
    SOURCE.set(address).expect("a process chooses its source address once");
}

/// A connector for any scheme, without a time limit.
pub(crate) fn connector() -> HttpConnector<Resolver> {
    let mut connector = HttpConnector::new_with_resolver(Resolver);
    connector.enforce_http(false);
    connector.set_local_address(SOURCE.get().copied());
    connector
}

/// Connects to a name or an address, which has no brackets. The caller limits the time.
pub(crate) async fn connect(host: &str, port: u16) -> io::Result<TcpStream> {
    let uri = if host.contains(':') { format!("tcp://[{host}]:{port}") } else { format!("tcp://{host}:{port}") };
    match connector().oneshot(uri.parse::<Uri>().map_err(io::Error::other)?).await {
        Ok(stream) => Ok(stream.into_inner()),
        // The connector's own message only says which step has failed.
        Err(error) => Err(match error.source().and_then(|cause| cause.downcast_ref::<io::Error>()) {
            Some(cause) => io::Error::new(cause.kind(), cause.to_string()),
            None => io::Error::other(error),
        }),
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Resolver;

impl Service<Name> for Resolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        Box::pin(async move { dns::resolve(name.as_str()).await.map(Vec::into_iter) })
    }
}
