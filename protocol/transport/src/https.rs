//! Requests to web servers. All of them go through one [`Client`].
//!
//! [`get`] downloads a small document from an address that the operator has configured, such as the public keys of a token issuer. Every
//! host but this machine is reached over TLS, through a proxy if the environment names one. A few redirects are followed, but none that
//! would leave TLS.
//!
//! [`post_form`] sends a form with a secret to such an address. It follows no redirect, which could lead the secret anywhere.
//!
//! [`get_page`] reads a page from the metrics listener of a node, which speaks plain HTTP. It uses no proxy and follows no redirect.

mod client;
mod connection;
mod proxy;
#[cfg(test)]
mod tests;

pub use client::{Client, Dialer};

use crate::tls::web_client;
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use rustls::pki_types::ServerName;
use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::codegen::Bytes;
use tonic::codegen::http::request::Builder;
use tonic::codegen::http::{Request, Response, Uri, header};

/// Time for the whole document.
const DEADLINE: Duration = Duration::from_secs(10);

/// Redirects that are followed for one document.
const REDIRECTS_MAX: usize = 5;

/// Firewalls in front of some issuers refuse requests without one.
const USER_AGENT: &str = concat!("seawall/", env!("CARGO_PKG_VERSION"));

/// Where systems keep the CAs that they trust: Debian, Fedora and RHEL, SUSE, Alpine and macOS.
const SYSTEM_CAS: [&str; 5] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Looks up an environment variable.
type Variables<'a> = &'a (dyn Fn(&str) -> Option<String> + Sync);

fn environment(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// Where a document is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    address: Uri,
    /// CAs that the server is checked against. None: those of the system.
    ca: Option<PathBuf>,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.address.fmt(f)
    }
}

/// Why an address cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("an address that begins with https://, or with http:// if it is on this machine")]
pub struct SourceError;

/// Why a document was not read.
#[derive(Debug, Clone, thiserror::Error)]
pub enum GetError {
    #[error("no answer within {DEADLINE:?}")]
    TimedOut,
    #[error("the answer has status {0}")]
    Status(u16),
    #[error("the answer is longer than {limit} bytes")]
    Length { limit: usize },
    #[error("more than {REDIRECTS_MAX} redirects")]
    Redirects,
    #[error("a redirect to {location:?}, which is not an https address")]
    Redirect { location: String },
    #[error(
        "{variable} is not a valid proxy address: expected http://, socks5:// or socks5h:// and [USER:PASSWORD@]HOST[:PORT]"
    )]
    ProxyAddress { variable: &'static str },
    #[error("no CA certificates are configured, SSL_CERT_FILE is not set, and none of these exists: {SYSTEM_CAS:?}")]
    NoCa,
    #[error("{0}")]
    Failed(String),
}

/// An error with its causes, which say what the network has done.
fn failed(error: impl std::error::Error) -> GetError {
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    GetError::Failed(causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}")))
}

/// A host without the brackets around an IPv6 address.
fn bare(host: &str) -> &str {
    host.trim_start_matches('[').trim_end_matches(']')
}

fn is_loopback(host: &str) -> bool {
    ["localhost", "127.0.0.1", "[::1]"].contains(&host)
}

fn is_tls(address: &Uri) -> bool {
    address.scheme_str() == Some("https")
}

/// Whether responses from this address are safe from tampering in transit: it uses TLS, or is a loopback address.
fn is_safe(address: &Uri) -> bool {
    address.host().is_some_and(|host| is_tls(address) || (address.scheme_str() == Some("http") && is_loopback(host)))
}

impl Source {
    /// Checks an address. `ca`: a file with the CAs to trust, instead of those of the system.
    pub fn new(address: &str, ca: Option<PathBuf>) -> Result<Self, SourceError> {
        let address = address.parse().ok().filter(is_safe).ok_or(SourceError)?;
        Ok(Self { address, ca })
    }
}

/// Reads a document of at most `limit` bytes.
pub async fn get(source: &Source, limit: usize) -> Result<Vec<u8>, GetError> {
    get_with(source, limit, &environment).await
}

async fn get_with(source: &Source, limit: usize, variables: Variables<'_>) -> Result<Vec<u8>, GetError> {
    let following = async {
        let mut address = source.address.clone();
        for _ in 0..=REDIRECTS_MAX {
            let request = Request::get(&address).header(header::ACCEPT, "application/json, */*");
            let response = send(request, Bytes::new(), source.ca.as_deref(), variables).await?;
            let location = response.headers().get(header::LOCATION).and_then(|location| location.to_str().ok());
            match (response.status().as_u16(), location) {
                (200, _) => return read_body(response, limit).await,
                (301 | 302 | 303 | 307 | 308, Some(location)) => address = redirected(&address, location)?,
                (status, _) => return Err(GetError::Status(status)),
            }
        }
        Err(GetError::Redirects)
    };
    tokio::time::timeout(DEADLINE, following).await.unwrap_or(Err(GetError::TimedOut))
}

/// Where a redirect leads.
fn redirected(from: &Uri, location: &str) -> Result<Uri, GetError> {
    let (scheme, authority) = (from.scheme_str().unwrap_or_default(), authority(from));
    let has_scheme = location.split(['/', '?']).next().is_some_and(|first| first.ends_with(':'));
    let whole = if has_scheme {
        location.to_owned()
    } else if location.starts_with("//") {
        format!("{scheme}:{location}")
    } else if location.starts_with('/') {
        format!("{scheme}://{authority}{location}")
    } else {
        let folder = from.path().rsplit_once('/').map_or("", |(folder, _)| folder);
        format!("{scheme}://{authority}{folder}/{location}")
    };
    let to = whole.parse().ok().filter(|to: &Uri| is_safe(to) && (is_tls(to) || !is_tls(from)));
    to.ok_or_else(|| GetError::Redirect { location: location.to_owned() })
}

/// The host, and the port if the address has one.
fn authority(address: &Uri) -> String {
    let host = address.host().unwrap_or_default();
    address.port_u16().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"))
}

/// The file with the CAs that the system trusts.
pub(crate) fn system_ca(variables: Variables<'_>, exists: impl Fn(&Path) -> bool) -> Result<PathBuf, GetError> {
    let named = variables("SSL_CERT_FILE").filter(|path| !path.is_empty()).map(PathBuf::from);
    named.or_else(|| SYSTEM_CAS.iter().map(PathBuf::from).find(|path| exists(path))).ok_or(GetError::NoCa)
}

/// Sends a form. Returns the status, whatever it is, and a body of at most `limit` bytes.
pub async fn post_form(
    source: &Source,
    authorization: &str,
    form: String,
    limit: usize,
) -> Result<(u16, Vec<u8>), GetError> {
    let posting = async {
        let request = Request::post(&source.address)
            .header(header::AUTHORIZATION, authorization)
            .header(header::ACCEPT, "application/json")
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        let response = send(request, form.into(), source.ca.as_deref(), &environment).await?;
        Ok((response.status().as_u16(), read_body(response, limit).await?))
    };
    tokio::time::timeout(DEADLINE, posting).await.unwrap_or(Err(GetError::TimedOut))
}

/// Speaks TLS with a server, which needs a certificate of this CA for its name.
pub async fn secured(stream: TcpStream, host: &str, ca: &Path) -> Result<TlsStream<TcpStream>, GetError> {
    let config = web_client(ca).map_err(failed)?;
    let name = ServerName::try_from(host.to_owned()).map_err(failed)?;
    TlsConnector::from(Arc::new(config)).connect(name, stream).await.map_err(failed)
}

/// Reads a page over plain HTTP. Returns the status, whatever it is, and a body of at most `limit` bytes. The caller limits the time.
pub async fn get_page(server: SocketAddr, path: &str, limit: usize) -> Result<(u16, Vec<u8>), GetError> {
    let request = Request::get(format!("http://{server}{path}")).header(header::CONNECTION, "close");
    let response = send(request, Bytes::new(), None, &environment).await?;
    Ok((response.status().as_u16(), read_body(response, limit).await?))
}

/// Sends one request on a new connection. The CAs are read each time, so a renewed file takes effect at once.
fn send<'a>(
    request: Builder,
    body: Bytes,
    ca: Option<&'a Path>,
    variables: Variables<'a>,
) -> BoxFuture<'a, Result<Response<Incoming>, GetError>> {
    // Boxed, so that it is compiled once.
    Box::pin(async move {
        let request = request.header(header::ACCEPT_ENCODING, "identity").body(Full::new(body)).map_err(failed)?;
        let plain = Dialer::plain(DEADLINE);
        let dialer = if is_tls(request.uri()) { plain.with_tls_from(ca, variables)? } else { plain };
        Client::new(dialer).send(request).await
    })
}

async fn read_body(response: Response<Incoming>, limit: usize) -> Result<Vec<u8>, GetError> {
    // Dropping the head of a refusal would close the connection.
    let (_head, body) = response.into_parts();
    match Limited::new(body, limit).collect().await {
        Ok(body) => Ok(body.to_bytes().to_vec()),
        Err(error) if error.is::<LengthLimitError>() => Err(GetError::Length { limit }),
        Err(error) => Err(failed(&*error)),
    }
}
