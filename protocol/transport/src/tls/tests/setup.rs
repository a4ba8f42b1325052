//! A real listener with one service, a dialler, and a recorder of metrics.

use crate::channel::{Channel, Dialer, Traffic, admin_client};
use crate::connections::{Connection, ConnectionLimits};
use crate::peer::Guard;
use crate::server::{self, ServerOptions};
use crate::tls::{Acceptor, ExpectedPeer};
use bytes::Bytes;
use http_body::Frame;
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, SharedString, Unit};
use protocol::error::ApiError;
use protocol::identity::NodeRole;
use protocol::metadata::record::Endpoint;
use protocol::rpc::convert::from_status;
use protocol::rpc::pb::admin::v1::MetadataHashRequest;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, HeaderValue, Request, Response};
use tonic::server::NamedService;

/// Records counters and gauges by name and labels, for the current thread.
#[derive(Debug, Default, Clone)]
pub(super) struct Counts(Arc<Mutex<BTreeMap<String, Arc<AtomicU64>>>>);

impl Counts {
    /// The reasons of failed handshakes so far.
    pub(super) fn reasons(&self) -> Vec<String> {
        self.named(crate::tls::HANDSHAKES_FAILED)
    }

    /// Waits until a handshake has failed: the listener learns of a dialler's refusal a little later.
    pub(super) async fn until_failed(&self) {
        let counting = async {
            while self.reasons().is_empty() {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(std::time::Duration::from_secs(10), counting).await.expect("a refusal is counted");
    }

    /// The value of a gauge, such as `name label=value`.
    pub(super) fn gauge(&self, name: &str) -> Option<f64> {
        self.0.lock().expect("no panic while held").get(name).map(|bits| f64::from_bits(bits.load(Ordering::SeqCst)))
    }

    fn cell(&self, key: &Key) -> Arc<AtomicU64> {
        let labels = key.labels().map(|label| format!("{}={}", label.key(), label.value()));
        let name = std::iter::once(key.name().to_owned()).chain(labels).collect::<Vec<_>>().join(" ");
        Arc::clone(self.0.lock().expect("no panic while held").entry(name).or_default())
    }

    pub(super) fn named(&self, name: &str) -> Vec<String> {
        let counted = self.0.lock().expect("no panic while held");
        let of = counted.iter().filter(|(key, count)| key.starts_with(name) && count.load(Ordering::SeqCst) > 0);
        of.map(|(key, _)| key.rsplit('=').next().unwrap_or_default().to_owned()).collect()
    }
}

impl metrics::Recorder for Counts {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.cell(key))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.cell(key))
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

/// Answers every call with an empty message.
#[derive(Clone)]
struct EmptyAnswers;

/// An empty message, then a status without an error.
struct EmptyBody(u8);

impl http_body::Body for EmptyBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0 += 1;
        Poll::Ready(match self.0 {
            1 => Some(Ok(Frame::data(Bytes::from_static(&[0; 5])))),
            2 => {
                Some(Ok(Frame::trailers(HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static("0"))]))))
            }
            _ => None,
        })
    }
}

impl NamedService for EmptyAnswers {
    const NAME: &'static str = "seawall.admin.v1.Admin";
}

impl tower::Service<Request<Body>> for EmptyAnswers {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = std::future::Ready<Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Request<Body>) -> Self::Future {
        let mut answer = Response::new(Body::new(EmptyBody(0)));
        answer.headers_mut().insert("content-type", HeaderValue::from_static("application/grpc"));
        std::future::ready(Ok(answer))
    }
}

/// Listens on a free port. With a guard, only nodes of this role may call the service.
pub(super) async fn listen(acceptor: Option<Acceptor>, guard: Guard, role: Option<NodeRole>) -> Endpoint {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = listener.local_addr().expect("bound").port();
    let incoming = server::incoming(listener, ConnectionLimits::new("test", 64)).secured(acceptor);
    let router = match guard == Guard::open() {
        true => server::server(&ServerOptions::client()).add_service(EmptyAnswers),
        false => server::server(&ServerOptions::client()).add_service(guard.only(role, EmptyAnswers)),
    };
    tokio::spawn(router.serve_with_incoming(incoming));
    Endpoint { host: "127.0.0.1".to_owned(), port }
}

/// Listens on a free port for gRPC and Kafka clients. The connections of the latter come through the channel.
pub(super) async fn listen_by_protocol(acceptor: Acceptor) -> (Endpoint, UnboundedReceiver<Connection>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = listener.local_addr().expect("bound").port();
    let (kafka, connections) = unbounded_channel();
    let incoming = server::incoming(listener, ConnectionLimits::new("test", 64)).secured(Some(acceptor));
    let incoming = incoming.by_protocol(move |connection| drop(kafka.send(connection)));
    tokio::spawn(server::server(&ServerOptions::client()).add_service(EmptyAnswers).serve_with_incoming(incoming));
    (Endpoint { host: "127.0.0.1".to_owned(), port }, connections)
}

pub(super) async fn ask(channel: Channel) -> Result<(), ApiError> {
    let answer = admin_client(channel).metadata_hash(MetadataHashRequest {}).await;
    answer.map(|_| ()).map_err(|status| from_status(&status))
}

/// Dials and asks once.
pub(super) async fn call(dialer: &Dialer, address: &Endpoint, expected_peer: ExpectedPeer) -> Result<(), ApiError> {
    ask(dialer.connect(address, expected_peer, Traffic::Control).await?).await
}
