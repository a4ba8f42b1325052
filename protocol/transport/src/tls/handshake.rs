//! TLS handshakes. Incoming handshakes are limited in number and duration. The dialling side sends nothing until the
//! other end has proved to be the expected peer.

use super::credentials::Credentials;
use super::files::{Mode, subject};
use super::trust::Refusal;
use super::verify::{ExpectedPeer, identity, identity_fault};
use crate::closures::{Reason, report};
use crate::cutoff::AcceptedStream;
use crate::limits::{TLS_HANDSHAKE_MS, TLS_HANDSHAKES_MAX};
use crate::recognition::UnreadStream;
use protocol::identity::NodeIdentity;
use rustls::pki_types::ServerName;
use rustls::{AlertDescription, CertificateError, Error, InvalidMessage, PeerIncompatible};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncBufReadExt;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio_rustls::client::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// Handshakes that failed. Labels `listener` and `reason`.
pub const HANDSHAKES_FAILED: &str = "seawall_tls_handshakes_failed_total";

/// An accepted connection whose peer was verified, if it speaks TLS.
type Verified = (UnreadStream, PeerCertificate);

/// The type of TLS records that belong to a handshake.
const HANDSHAKE: u8 = 22;

/// What the certificate of a peer says, if it has shown one.
#[derive(Debug, Default)]
pub(crate) struct PeerCertificate {
    /// The node that it names.
    pub(crate) node: Option<NodeIdentity>,
    /// Its subject, in DER.
    pub(crate) subject: Option<Arc<[u8]>>,
}

/// Which peers a listener accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AllowedPeers {
    /// Nodes of the cluster, by certificate.
    Nodes,
    /// Whoever satisfies the certificates of the listener: on a controller, everybody with a certificate of the node CA; on a broker's
    /// client listener, everybody, or everybody with a certificate.
    Others,
}

/// Accepts TLS with some certificates. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Acceptor {
    credentials: Arc<Credentials>,
    admits: AllowedPeers,
    deadline: Duration,
}

impl Acceptor {
    /// TLS with these certificates.
    pub fn new(credentials: Arc<Credentials>, admits: AllowedPeers) -> Self {
        Self { credentials, admits, deadline: Duration::from_millis(TLS_HANDSHAKE_MS) }
    }

    #[cfg(test)]
    pub(super) fn within(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// Whether a client begins a handshake.
    async fn begins(&self, stream: &TcpStream) -> Result<bool, HandshakeError> {
        let mut first = [0];
        let peeked = tokio::time::timeout(self.deadline, stream.peek(&mut first)).await;
        peeked.map_err(|_| HandshakeError::TimedOut(self.deadline))?.map_err(HandshakeError::Io)?;
        Ok(first == [HANDSHAKE])
    }

    async fn accept(&self, stream: AcceptedStream) -> Result<Verified, HandshakeError> {
        if self.credentials.mode() != Mode::Require && !self.begins(&stream).await? {
            return Ok((UnreadStream::Plain(stream), PeerCertificate::default()));
        }
        let config =
            self.credentials.server(self.admits == AllowedPeers::Nodes).ok_or(HandshakeError::NoCertificate)?;
        let accepting = TlsAcceptor::from(config).accept(stream);
        let stream = match tokio::time::timeout(self.deadline, accepting).await {
            Ok(accepted) => accepted.map_err(HandshakeError::Io)?,
            Err(_) => return Err(HandshakeError::TimedOut(self.deadline)),
        };
        let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        // An application's certificate need not name a node. On a listener for nodes, the handshake has already refused
        // such certificates.
        let node = certificate.and_then(|cert| identity(cert).ok().flatten());
        let subject = certificate.and_then(|cert| subject(cert));
        Ok((UnreadStream::Tls(Box::new(stream)), PeerCertificate { node, subject }))
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum HandshakeError {
    #[error("{0}")]
    Io(io::Error),
    #[error("not done within {0:?}")]
    TimedOut(Duration),
    #[error("{TLS_HANDSHAKES_MAX} handshakes are under way")]
    Busy,
    #[error("the listener has no certificate")]
    NoCertificate,
}

impl HandshakeError {
    /// The label `reason` of [`HANDSHAKES_FAILED`].
    pub(super) fn reason(&self) -> &'static str {
        match self {
            Self::TimedOut(_) => "timeout",
            Self::Busy => "busy",
            Self::NoCertificate => "unset",
            Self::Io(error) => match error.get_ref().and_then(|inner| inner.downcast_ref()) {
                Some(error) => tls_reason(error),
                None => "closed",
            },
        }
    }
}

pub(super) fn tls_reason(error: &Error) -> &'static str {
    use CertificateError as C;
    if identity_fault(error).is_some() {
        return "identity";
    }
    if let Some(refusal) = Refusal::of(error) {
        return match refusal {
            Refusal::Signature => "certificate_signature",
            Refusal::Algorithm | Refusal::ShortKey(_) => "certificate_algorithm",
            Refusal::Issuer => "certificate_issuer",
            Refusal::Purpose(_) => "certificate_purpose",
            Refusal::Invalid(_) => "certificate_invalid",
        };
    }
    match error {
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => "not_tls",
        Error::NoCertificatesPresented => "no_certificate",
        Error::InvalidCertificate(C::Expired | C::ExpiredContext { .. }) => "certificate_expired",
        Error::InvalidCertificate(C::NotValidYet | C::NotValidYetContext { .. }) => "certificate_not_yet_valid",
        Error::InvalidCertificate(C::UnknownIssuer) => "unknown_ca",
        // These two errors concern the handshake's signature. Bad signatures in the chain are reported as a `Refusal`.
        Error::InvalidCertificate(C::BadSignature) => "certificate",
        Error::InvalidCertificate(C::UnsupportedSignatureAlgorithmForPublicKeyContext { .. }) => "certificate_algorithm",
        Error::InvalidCertificate(_) => "certificate_invalid",
        Error::PeerIncompatible(
            PeerIncompatible::Tls12NotOffered
            | PeerIncompatible::Tls12NotOfferedOrEnabled
            // A hello of TLS 1.0 or 1.1 has no such extension.
            | PeerIncompatible::SignatureAlgorithmsExtensionRequired
            | PeerIncompatible::Tls13RequiredForQuic
            | PeerIncompatible::SupportedVersionsExtensionRequired,
        )
        | Error::AlertReceived(AlertDescription::ProtocolVersion) => "version",
        Error::PeerIncompatible(_) => "no_common_algorithm",
        Error::AlertReceived(_) => "peer_refused",
        _ => "protocol",
    }
}

/// The handshakes of one accept loop. Clones share their limit.
#[derive(Debug, Clone)]
pub(crate) struct Handshakes {
    acceptor: Acceptor,
    listener: &'static str,
    free: Arc<Semaphore>,
}

impl Handshakes {
    pub(crate) fn new(acceptor: Acceptor, listener: &'static str) -> Self {
        Self { acceptor, listener, free: Arc::new(Semaphore::new(TLS_HANDSHAKES_MAX)) }
    }

    /// Makes the handshake on an accepted connection. None: it failed, or too many are under way; the connection is closed.
    pub(crate) async fn accept(&self, stream: AcceptedStream) -> Option<Verified> {
        let peer = stream.peer_addr().ok();
        let accepted = match self.free.try_acquire() {
            Ok(_permit) => self.acceptor.accept(stream).await,
            Err(_) => Err(HandshakeError::Busy),
        };
        accepted.inspect_err(|error| self.failed(peer, error)).ok()
    }

    fn failed(&self, peer: Option<std::net::SocketAddr>, error: &HandshakeError) {
        let (listener, reason) = (self.listener, error.reason());
        metrics::counter!(HANDSHAKES_FAILED, "listener" => listener, "reason" => reason).increment(1);
        // docs/operations/certificates.md names this target.
        tracing::debug!(target: "protocol", listener, ?peer, reason, %error, "no TLS connection came about");
        match error {
            HandshakeError::TimedOut(_) => {
                report(Reason::SlowRequest, peer, format_args!("its TLS handshake is {error}"))
            }
            HandshakeError::Busy => report(Reason::TooManyConnections, peer, error),
            HandshakeError::Io(_) | HandshakeError::NoCertificate => {}
        }
    }
}

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Says why no verified connection came about.
fn explain(error: io::Error) -> BoxError {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        None => error.into(),
        Some(Error::AlertReceived(alert)) => {
            format!("the listener refuses our certificate or version: {alert:?}").into()
        }
        Some(tls) => match (identity_fault(tls), Refusal::of(tls)) {
            (Some(another_node), _) => another_node.clone().into(),
            (_, Some(refusal)) => refusal.clone().into(),
            _ => tls.clone().into(),
        },
    }
}

/// Makes the handshake on a new connection. The certificates are those of this moment, so a reload counts from the next connection on.
pub(crate) async fn connect(
    credentials: &Arc<Credentials>,
    expected_peer: ExpectedPeer,
    name: ServerName<'static>,
    stream: TcpStream,
) -> Result<TlsStream<TcpStream>, BoxError> {
    let connector = TlsConnector::from(credentials.client_now(expected_peer).await?);
    let mut stream = connector.connect(name, stream).await.map_err(explain)?;
    // In TLS 1.3 our handshake is done before the listener has checked our certificate. The listener speaks first (HTTP/2 settings), so
    // waiting for that shows a refusal while nothing has been sent.
    match stream.fill_buf().await {
        Ok([]) => Err("the listener ended the connection after the handshake".into()),
        Ok(_) => Ok(stream),
        Err(error) => Err(explain(error)),
    }
}
