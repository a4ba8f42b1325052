//! Passes the requests of `object_store` to the HTTP client, and checks the answers.
//!
//! It connects only to the store and to the source of credentials that the settings imply. Every answer is read whole, within a limit of
//! size and of time. One whose status is not 2xx becomes a [`Failure`].

use crate::failure::{Answer, Failure};
use crate::limits::{ANSWER, DOCUMENT_BYTES_MAX, IDLE, IDLE_CONNECTIONS_MAX, time_for};
use crate::xml::{self, element};
use futures_util::future::BoxFuture;
use http::{Response, Uri};
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpService,
};
use std::error::Error;
use std::sync::Arc;
use tokio::time::{Instant, timeout, timeout_at};
use transport::https::{Client, Dialer, GetError};

/// In the extensions of a request for an object: how many bytes its answer may have.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BytesMax(pub(crate) u64);

/// The servers that a store may use, each as `scheme://host[:port]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Origins {
    pub(crate) store: String,
    pub(crate) logins: Vec<String>,
}

pub(crate) fn origin_of(address: &Uri) -> String {
    let authority = address.authority().map(|authority| authority.as_str()).unwrap_or_default();
    format!("{}://{authority}", address.scheme_str().unwrap_or_default())
}

impl Origins {
    /// Whether this is the store, and not a source of credentials. Any other server is an error.
    pub(crate) fn admit(&self, address: &Uri) -> Result<bool, Failure> {
        let origin = origin_of(address);
        if origin == self.store || self.logins.contains(&origin) {
            return Ok(origin == self.store);
        }
        Err(Failure::Foreign(origin))
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Connector(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    origins: Origins,
    to_store: Client<HttpRequestBody>,
    to_logins: Client<HttpRequestBody>,
}

/// An error with its causes, which say what the network has done.
fn broken(address: &Uri, error: &(dyn Error + 'static)) -> Failure {
    let causes = std::iter::successors(Some(error), |cause| (*cause).source());
    Failure::Network(causes.fold(origin_of(address), |text, cause| format!("{text}: {cause}")))
}

fn late(address: &Uri) -> Failure {
    Failure::Network(format!("{} has not answered in time", origin_of(address)))
}

impl Connector {
    pub(crate) fn new(origins: Origins, to_store: Dialer, to_logins: Dialer) -> Self {
        let to_store = Client::pooled(to_store, IDLE_CONNECTIONS_MAX, IDLE);
        Self(Arc::new(Shared { origins, to_store, to_logins: Client::new(to_logins) }))
    }

    pub(crate) async fn send(&self, request: HttpRequest) -> Result<Response<Vec<u8>>, Failure> {
        let address = request.uri().clone();
        let is_store = self.0.origins.admit(&address)?;
        let bytes_max = request.extensions().get::<BytesMax>().map_or(DOCUMENT_BYTES_MAX, |max| max.0);
        let sent = request.body().content_length() as u64;
        let client = if is_store { &self.0.to_store } else { &self.0.to_logins };
        let (head, body) = match timeout(time_for(sent), client.send(request)).await {
            Ok(Ok(response)) => response.into_parts(),
            Ok(Err(GetError::TimedOut)) | Err(_) => return Err(late(&address)),
            Ok(Err(error)) => return Err(broken(&address, &error)),
        };
        let is_success = head.status.is_success();
        let body = read_body(&address, body, if is_success { bytes_max } else { DOCUMENT_BYTES_MAX }).await;
        if is_success {
            let body = body?;
            check_listing(&address, &body)?;
            return Ok(Response::from_parts(head, body));
        }
        // Without its body, a 404 does not say whether the object or the bucket is missing.
        let body = body.map_err(|failure| broken(&address, &failure))?;
        let region = head.headers.get("x-amz-bucket-region").and_then(|value| value.to_str().ok());
        let answer = Answer::new(head.status.as_u16(), &body, region.unwrap_or_default());
        if is_store {
            return Err(Failure::Answer(answer));
        }
        Err(Failure::Login { origin: origin_of(&address), status: answer.status, code: answer.code })
    }
}

/// `object_store` takes any XML or HTML for an empty listing, and a page without a continuation token for the last one.
fn check_listing(address: &Uri, body: &[u8]) -> Result<(), Failure> {
    let root = address.query().unwrap_or_default().split('&').find_map(|pair| match pair {
        "list-type=2" => Some("ListBucket"),
        "comp=list" => Some("EnumerationResults"),
        _ => None,
    });
    let Some(root) = root else { return Ok(()) };
    let page = String::from_utf8_lossy(body);
    let ends_early = element(&page, "IsTruncated") == "true" && element(&page, "NextContinuationToken").is_empty();
    if xml::root(&page).is_some_and(|name| name.contains(root)) && !ends_early {
        return Ok(());
    }
    Err(Failure::Network(format!("the answer of {} is not a complete listing", origin_of(address))))
}

async fn read_body(address: &Uri, mut body: Incoming, limit: u64) -> Result<Vec<u8>, Failure> {
    let announced = body.size_hint().exact();
    if let Some(size) = announced.filter(|size| *size > limit) {
        return Err(Failure::TooLarge { size, limit });
    }
    let deadline = Instant::now() + time_for(announced.unwrap_or(limit.min(DOCUMENT_BYTES_MAX)));
    let mut bytes = Vec::with_capacity(usize::try_from(announced.unwrap_or(0)).unwrap_or(0));
    loop {
        let next = timeout_at(deadline.min(Instant::now() + ANSWER), body.frame()).await.map_err(|_| late(address))?;
        let Some(frame) = next else { return Ok(bytes) };
        let data = frame.map_err(|error| broken(address, &error))?.into_data().unwrap_or_default();
        let size = (bytes.len() + data.len()) as u64;
        if size > limit {
            return Err(Failure::TooLarge { size, limit });
        }
        bytes.extend_from_slice(&data);
    }
}

impl HttpService for Connector {
    fn call<'this, 'call>(&'this self, request: HttpRequest) -> BoxFuture<'call, Result<HttpResponse, HttpError>>
    where
        'this: 'call,
        Self: 'call,
    {
        Box::pin(async move {
            match self.send(request).await {
                Ok(response) => Ok(response.map(Into::into)),
                Err(failure) => Err(HttpError::new(HttpErrorKind::Unknown, failure)),
            }
        })
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}
