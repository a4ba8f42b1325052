//! Accepts connections and serves HTTP/1.1 on them, with or without TLS. Their number and their duration are limited.

use crate::limits::{ACCEPT_PAUSE, CONNECTION_TIME, CONNECTIONS_MAX, CONNECTIONS_PER_ADDRESS_MAX, HEAD_TIME_MAX};
use axum::Router;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tower::ServiceExt;
use transport::machine::Wire;
use transport::tls::Credentials;

/// The address that a request comes from. It is among the extensions of each.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Remote(pub(crate) IpAddr);

/// The address of each open connection.
type Open = Arc<Mutex<Vec<IpAddr>>>;

/// A connection that counts against the limits until this is dropped.
struct Counted {
    open: Open,
    from: IpAddr,
}

impl Counted {
    fn new(open: &Open, from: IpAddr) -> Option<Self> {
        let mut all = open.lock();
        let of_address = all.iter().filter(|address| **address == from).count();
        (all.len() < CONNECTIONS_MAX && of_address < CONNECTIONS_PER_ADDRESS_MAX).then(|| {
            all.push(from);
            Self { open: Arc::clone(open), from }
        })
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let mut all = self.open.lock();
        if let Some(at) = all.iter().position(|address| *address == self.from) {
            all.swap_remove(at);
        }
    }
}

/// Serves until it is dropped.
pub(crate) async fn serve(listener: TcpListener, tls: Option<Arc<Credentials>>, routes: Router) {
    let open = Open::default();
    loop {
        let (stream, address) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "a connection could not be accepted");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let Some(counted) = Counted::new(&open, address.ip()) else {
            tracing::debug!(%address, "too many connections are open");
            continue;
        };
        let (tls, routes) = (tls.clone(), routes.clone());
        tokio::spawn(async move {
            if let Some(stream) = secure(stream, tls).await {
                answer(stream, counted.from, routes).await;
            }
            drop(counted);
        });
    }
}

/// The stream after its TLS handshake, if the console serves TLS. None if that fails.
async fn secure(stream: TcpStream, tls: Option<Arc<Credentials>>) -> Option<Box<dyn Wire>> {
    stream.set_nodelay(true).ok()?;
    let Some(tls) = tls else { return Some(Box::new(stream)) };
    let handshake = timeout(HEAD_TIME_MAX, TlsAcceptor::from(tls.web_server()?).accept(stream)).await.ok()?;
    Some(Box::new(handshake.inspect_err(|error| tracing::debug!(%error, "a TLS handshake has failed")).ok()?))
}

async fn answer(stream: Box<dyn Wire>, from: IpAddr, routes: Router) {
    let service = routes.map_request(move |mut request: hyper::Request<Incoming>| {
        request.extensions_mut().insert(Remote(from));
        request
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEAD_TIME_MAX);
    let mut connection = Box::pin(http.serve_connection(TokioIo::new(stream), TowerToHyperService::new(service)));
    // Errors are the peer's: it has gone, is too slow, or does not speak HTTP.
    if timeout(CONNECTION_TIME, connection.as_mut()).await.is_err() {
        connection.as_mut().graceful_shutdown();
        timeout(CONNECTION_TIME, connection).await.ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_leaves_room_for_others_and_a_closed_connection_makes_room() {
        let (open, [one, other]) = (Open::default(), [1, 2].map(|last| IpAddr::from([192, 0, 2, last])));
        let mut held: Vec<_> = std::iter::from_fn(|| Counted::new(&open, one)).collect();
        assert_eq!(held.len(), CONNECTIONS_PER_ADDRESS_MAX);
        held.extend(std::iter::from_fn(|| Counted::new(&open, other)));
        assert_eq!(held.len(), CONNECTIONS_MAX);
        held.remove(0);
        assert!(Counted::new(&open, one).is_some());
    }
}
