//! Removes `grpc-status-details-bin` from responses if it is not base64, in headers and trailers. The call then fails with the rest of
//! the status.
//!
//! tonic 0.14 decodes that header with an `expect`, so a broken or hostile peer could otherwise end the process that called it.

use super::login::Login;
use http_body_util::BodyExt;
use std::task::{Context, Poll};
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::header::AUTHORIZATION;
use tonic::codegen::http::{HeaderMap, Request, Response};
use tonic::metadata::MetadataMap;
use tonic::transport;
use tower::util::MapResponse;

const DETAILS: &str = "grpc-status-details-bin";

type Sanitized = MapResponse<transport::Channel, fn(Response<Body>) -> Response<Body>>;

/// A channel that sanitizes responses so that they cannot make the library panic, and that attaches the login to each
/// call. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Channel {
    channel: Sanitized,
    login: Option<Login>,
}

pub(super) fn sanitized(channel: transport::Channel, login: Option<Login>) -> Channel {
    Channel { channel: MapResponse::new(channel, |response| change_headers(response, strip)), login }
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = transport::Error;
    type Future = <Sanitized as Service<Request<Body>>>::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), transport::Error>> {
        self.channel.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if let Some(value) = self.login.as_ref().and_then(Login::value) {
            request.headers_mut().insert(AUTHORIZATION, value);
        }
        self.channel.call(request)
    }
}

/// Makes a change to the headers and to the trailers of a response: either may hold its status.
pub(super) fn change_headers(response: Response<Body>, change: fn(&mut HeaderMap)) -> Response<Body> {
    let (mut head, body) = response.into_parts();
    change(&mut head.headers);
    let body = body.map_frame(move |mut frame| {
        if let Some(trailers) = frame.trailers_mut() {
            change(trailers);
        }
        frame
    });
    Response::from_parts(head, Body::new(body))
}

fn strip(headers: &mut HeaderMap) {
    let metadata = MetadataMap::from_headers(std::mem::take(headers));
    let is_broken = metadata.get_bin(DETAILS).is_some_and(|details| details.to_bytes().is_err());
    *headers = metadata.into_headers();
    if is_broken {
        headers.remove(DETAILS);
        tracing::warn!("a peer's response carried error details that are not base64");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::channel::{Dialer, Traffic, admin_client};
    use crate::tls::ExpectedPeer;
    use bytes::Bytes;
    use http_body::Frame;
    use http_body_util::StreamBody;
    use proptest::prelude::*;
    use protocol::metadata::record::Endpoint;
    use protocol::rpc::pb::admin::v1::MetadataHashRequest;
    use std::convert::Infallible;
    use tokio::net::TcpListener;
    use tonic::Status;
    use tonic::codegen::http::HeaderValue;
    use tonic::server::NamedService;

    proptest! {
        #[test]
        fn the_library_decodes_whatever_is_left(value in "[A-Za-z0-9+/=\\-_ ]{0,12}") {
            let mut headers = HeaderMap::new();
            headers.insert(Status::GRPC_STATUS, HeaderValue::from_static("14"));
            headers.insert(DETAILS, HeaderValue::from_str(&value).expect("plain letters"));
            strip(&mut headers);
            Status::from_header_map(&headers).expect("a status, and no panic");
        }
    }

    /// Answers everything with a status whose details are no base64, in the headers or in the trailers.
    #[derive(Clone)]
    struct Hostile {
        in_trailers: bool,
    }

    impl NamedService for Hostile {
        const NAME: &'static str = "seawall.admin.v1.Admin";
    }

    impl tower::Service<Request<Body>> for Hostile {
        type Response = Response<Body>;
        type Error = Infallible;
        type Future = std::future::Ready<Result<Response<Body>, Infallible>>;

        fn poll_ready(&mut self, _: &mut std::task::Context<'_>) -> std::task::Poll<Result<(), Infallible>> {
            std::task::Poll::Ready(Ok(()))
        }

        fn call(&mut self, _: Request<Body>) -> Self::Future {
            let mut bad = HeaderMap::new();
            bad.insert(Status::GRPC_STATUS, HeaderValue::from_static("5"));
            bad.insert(DETAILS, HeaderValue::from_static("%not base64%"));
            let mut response = Response::new(Body::empty());
            if self.in_trailers {
                let trailers = tokio_stream::once(Ok::<_, Infallible>(Frame::<Bytes>::trailers(bad)));
                response = Response::new(Body::new(StreamBody::new(trailers)));
            } else {
                response.headers_mut().extend(bad);
            }
            response.headers_mut().insert("content-type", HeaderValue::from_static("application/grpc"));
            std::future::ready(Ok(response))
        }
    }

    #[tokio::test]
    async fn broken_details_fail_their_call_and_nothing_else() {
        for in_trailers in [false, true] {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
            let port = listener.local_addr().expect("bound").port();
            let incoming = tonic::transport::server::TcpIncoming::from(listener);
            let serving =
                tonic::transport::Server::builder().add_service(Hostile { in_trailers }).serve_with_incoming(incoming);
            let serving = tokio::spawn(serving);
            let address = Endpoint { host: "127.0.0.1".into(), port };
            let channel =
                Dialer::plain().connect(&address, ExpectedPeer::Host, Traffic::Control).await.expect("it listens");
            for _ in 0..2 {
                let status = admin_client(channel.clone()).metadata_hash(MetadataHashRequest {}).await;
                assert_eq!(status.expect_err("it was refused").code(), tonic::Code::NotFound);
            }
            serving.abort();
        }
    }
}
