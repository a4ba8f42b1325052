//! TLS towards the client listener of another cluster, Seawall or Kafka. The server is checked by its host name. No protocol is named in
//! the handshake, because Seawall would take that for gRPC.

use super::algorithms::provider;
use super::credentials::{library, own, versions};
use super::files::{self, Bytes, Files, TlsError};
use super::trust::{Refusal, Trust};
use super::verify::DialledHost;
use crate::https::system_ca;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;
use rustls::{CertificateError, ClientConfig, Error};
use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// The CAs that another cluster is checked against, and the certificate that it is shown, as their files were at one moment.
pub struct ForeignTls {
    files: Files,
    bytes: Bytes,
    config: Arc<ClientConfig>,
}

impl fmt::Debug for ForeignTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ForeignTls").field("files", &self.files).finish_non_exhaustive()
    }
}

impl ForeignTls {
    /// Reads and checks the files. Without a CA file, the CAs of the system are trusted.
    pub fn load(files: &Files) -> Result<Self, TlsError> {
        let of_system = || system_ca(&|name| std::env::var(name).ok(), Path::exists).map_err(library);
        let ca = files.ca.clone().map_or_else(of_system, Ok)?;
        let is_of_system = files.ca.is_none();
        let files = Files { ca: Some(ca.clone()), ..files.clone() };
        let bytes = files.read()?;
        let trust = if is_of_system {
            Trust::of_collection(&ca)?
        } else {
            Trust::new(&ca, bytes.ca.as_deref().unwrap_or_default())?
        };
        let builder = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(versions(files.min_version))
            .map_err(library)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(DialledHost { trust: Arc::new(trust) }));
        let mut config = match own(&files, &bytes)?.zip(files.pair.as_ref()) {
            Some(((_, info), pair)) if files::now() > info.not_after => {
                return Err(TlsError::Expired { path: pair.cert.clone(), at: info.not_after });
            }
            Some(((_, info), pair)) if files::now() < info.not_before => {
                return Err(TlsError::NotYetValid { path: pair.cert.clone(), at: info.not_before });
            }
            Some(((own, _), _)) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))),
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        files.warn_of_open_keys();
        Ok(Self { files, bytes, config: Arc::new(config) })
    }

    /// Whether the files still hold what was loaded.
    pub fn is_current(&self) -> Result<bool, TlsError> {
        Ok(self.files.read()? == self.bytes)
    }

    pub(crate) async fn connect(&self, host: &str, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        TlsConnector::from(Arc::clone(&self.config)).connect(name, stream).await
    }
}

/// Why TLS with a server has failed. Each text goes on from the server's name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TlsFault {
    #[error("does not speak TLS")]
    NotTls,
    /// Kafka takes a handshake for a request that is too large.
    #[error("closed the connection in the TLS handshake, as a listener without TLS does")]
    HungUp,
    #[error("has a certificate that no trusted CA has signed")]
    UnknownCa,
    #[error("has a certificate that is refused: {0}")]
    Certificate(String),
    #[error("refused this side's certificate, the lack of one, or the TLS version (alert {0})")]
    Alert(String),
    #[error("cannot agree on TLS: {0}")]
    Other(String),
}

impl TlsFault {
    /// The fault behind an error of a connection, if it is one of TLS. With TLS 1.3, a server's refusal of the client's certificate shows
    /// only in the first read after the handshake.
    pub fn of(error: &io::Error) -> Option<Self> {
        let error = error.get_ref()?.downcast_ref::<Error>()?;
        Some(match (error, Refusal::of(error)) {
            (_, Some(refusal)) => Self::Certificate(refusal.to_string()),
            (Error::InvalidCertificate(CertificateError::UnknownIssuer), _) => Self::UnknownCa,
            (Error::InvalidCertificate(fault), _) => Self::Certificate(fault.to_string()),
            (Error::InvalidMessage(_), _) => Self::NotTls,
            (Error::AlertReceived(alert), _) => Self::Alert(format!("{alert:?}")),
            (other, _) => Self::Other(other.to_string()),
        })
    }
}
