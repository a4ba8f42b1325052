//! Certificates, keys and CAs in PEM files. Never writes a file and never prints a key.

use super::expiry::date;
use super::formats::{Wanted, conversion};
use crate::limits::TLS_FILE_BYTES_MAX;
use protocol::identity::{IdentityError, NodeIdentity};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::io::Read;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

/// The oldest TLS version that is accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum MinVersion {
    /// TLS 1.3 only.
    #[default]
    Tls13,
    /// TLS 1.2 as well.
    Tls12,
}

/// The stage of a cluster's migration to TLS. A running cluster goes through the stages in order, so it needs no
/// downtime.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Mode {
    /// Accepts connections with or without TLS, and dials without TLS.
    Allow,
    /// Accepts connections with or without TLS, and dials with TLS.
    Prefer,
    /// TLS only.
    #[default]
    Require,
}

/// A certificate chain and its key, PEM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyPair {
    /// The certificate, then those of intermediate CAs.
    pub cert: PathBuf,
    pub key: PathBuf,
}

/// The files of a set of certificates.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Files {
    /// CA certificates that peers are checked against.
    pub ca: Option<PathBuf>,
    /// The certificate that this side presents.
    pub pair: Option<KeyPair>,
    /// The oldest TLS version that is accepted.
    pub min_version: MinVersion,
    /// Whether all nodes speak TLS by now.
    pub mode: Mode,
}

/// Why certificates cannot be used. Names the file.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    #[error("{}: {source}", path.display())]
    Unreadable { path: PathBuf, source: std::io::Error },
    #[error("{} is larger than {TLS_FILE_BYTES_MAX} bytes", path.display())]
    TooLarge { path: PathBuf },
    #[error("{} holds no {what}: {reason}", path.display())]
    Content { path: PathBuf, what: &'static str, reason: String },
    #[error("{} is {format}, and Seawall reads only PEM files without a password; convert it with {command}", path.display())]
    Format { path: PathBuf, format: &'static str, command: String },
    #[error("the key in {} does not match the certificate in {}", key.display(), cert.display())]
    KeyMismatch { key: PathBuf, cert: PathBuf },
    #[error("the certificate in {} expired at {}", path.display(), date(*at))]
    Expired { path: PathBuf, at: i64 },
    #[error("the certificate in {} is not valid before {}", path.display(), date(*at))]
    NotYetValid { path: PathBuf, at: i64 },
    #[error("the certificate in {}: {source}", path.display())]
    Identity { path: PathBuf, source: IdentityError },
    #[error("the certificate in {} would be refused by every peer: {reason}", path.display())]
    Useless { path: PathBuf, reason: String },
    #[error("no {what} is configured")]
    Missing { what: &'static str },
    #[error("TLS settings: {0}")]
    Library(String),
}

impl TlsError {
    /// Says why a file does not hold what it should.
    pub(super) fn content<E: ToString>(path: &Path, what: &'static str) -> impl Fn(E) -> Self {
        move |reason| Self::Content { path: path.to_path_buf(), what, reason: reason.to_string() }
    }
}

/// The contents of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateInfo {
    pub subject: String,
    /// The subject of the CA that signed it.
    pub issuer: String,
    /// The first second at which it is valid, since 1970.
    pub not_before: i64,
    /// The last second at which it is valid.
    pub not_after: i64,
    /// Whether it may sign others.
    pub is_ca: bool,
    /// URI names.
    pub uris: Vec<String>,
    /// DNS names and addresses.
    pub hosts: Vec<String>,
    /// What it may be used as: `server`, `client`.
    pub usages: Vec<&'static str>,
}

impl CertificateInfo {
    /// The node it names, if any.
    /// Several URI names, or one that is no node's, are an error.
    pub fn identity(&self) -> Result<Option<NodeIdentity>, IdentityError> {
        NodeIdentity::among(self.uris.iter().map(String::as_str))
    }
}

/// Reads one certificate.
pub fn read_certificate(der: &[u8]) -> Result<CertificateInfo, String> {
    let (_, cert) = X509Certificate::from_der(der).map_err(|e| e.to_string())?;
    let names = cert.subject_alternative_name().map_err(|e| e.to_string())?;
    let (mut uris, mut hosts) = (Vec::new(), Vec::new());
    for name in names.iter().flat_map(|names| &names.value.general_names) {
        match name {
            GeneralName::URI(uri) => uris.push((*uri).to_owned()),
            GeneralName::DNSName(host) => hosts.push((*host).to_owned()),
            GeneralName::IPAddress(bytes) => hosts.push(address(bytes)),
            _ => {}
        }
    }
    let usage = cert.extended_key_usage().map_err(|e| e.to_string())?;
    let usage = usage.map(|usage| (usage.value.server_auth, usage.value.client_auth));
    let usages = [("server", usage.is_none_or(|u| u.0)), ("client", usage.is_none_or(|u| u.1))];
    Ok(CertificateInfo {
        subject: cert.subject().to_string(),
        issuer: cert.issuer().to_string(),
        not_before: cert.validity().not_before.timestamp(),
        not_after: cert.validity().not_after.timestamp(),
        is_ca: cert.is_ca(),
        uris,
        hosts,
        usages: usages.iter().filter(|(_, may)| *may).map(|(name, _)| *name).collect(),
    })
}

/// The subject of a certificate, in DER.
pub(super) fn subject(der: &[u8]) -> Option<Arc<[u8]>> {
    X509Certificate::from_der(der).ok().map(|(_, cert)| cert.subject().as_raw().into())
}

/// Reads every certificate in a PEM file.
pub fn read_chain(path: &Path) -> Result<Vec<CertificateInfo>, TlsError> {
    let chain = certificates(path, &read(path)?)?;
    chain.iter().map(|cert| read_certificate(cert).map_err(TlsError::content(path, "certificate"))).collect()
}

fn address(bytes: &[u8]) -> String {
    let four = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    let address = four.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
    address.map_or_else(|_| format!("{bytes:?}"), |address| address.to_string())
}

/// The contents of the files when they were read.
#[derive(Clone, PartialEq, Eq, Default)]
pub(super) struct Bytes {
    pub(super) ca: Option<Vec<u8>>,
    pub(super) pair: Option<(Vec<u8>, Vec<u8>)>,
}

impl Files {
    pub(super) fn read(&self) -> Result<Bytes, TlsError> {
        let pair = |pair: &KeyPair| Ok::<_, TlsError>((read(&pair.cert)?, read(&pair.key)?));
        Ok(Bytes { ca: self.ca.as_deref().map(read).transpose()?, pair: self.pair.as_ref().map(pair).transpose()? })
    }

    /// Logs a warning if every user of the machine can read the key.
    pub(super) fn warn_of_open_keys(&self) {
        let Some(pair) = &self.pair else { return };
        let mode = std::fs::metadata(&pair.key).map_or(0, |file| file.permissions().mode());
        if mode & 0o007 != 0 {
            let mode = format!("{:o}", mode & 0o777);
            tracing::warn!(key = %pair.key.display(), mode, "this private key is open to every user of the machine");
        }
    }
}

pub(super) fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    let unreadable = |source| TlsError::Unreadable { path: path.to_path_buf(), source };
    let mut bytes = Vec::new();
    let file = std::fs::File::open(path).map_err(unreadable)?;
    file.take(TLS_FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(unreadable)?;
    if bytes.len() as u64 > TLS_FILE_BYTES_MAX {
        return Err(TlsError::TooLarge { path: path.to_path_buf() });
    }
    Ok(bytes)
}

/// The error for a file that does not hold what is wanted: the name of its format, if that is known, and otherwise `reason`.
fn unusable(path: &Path, bytes: &[u8], wanted: Wanted, reason: impl ToString) -> TlsError {
    match (conversion(path, bytes, wanted), wanted) {
        (Some((format, command)), _) => TlsError::Format { path: path.to_path_buf(), format, command },
        (None, Wanted::Certificates) => TlsError::content(path, "certificate")(reason),
        (None, Wanted::Key) => TlsError::content(path, "private key")(reason),
    }
}

pub(super) fn certificates(path: &Path, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let found = found.map_err(|error| unusable(path, pem, Wanted::Certificates, error))?;
    if found.is_empty() {
        return Err(unusable(path, pem, Wanted::Certificates, "there is no CERTIFICATE section"));
    }
    Ok(found)
}

pub(super) fn private_key(path: &Path, pem: &[u8]) -> Result<PrivateKeyDer<'static>, TlsError> {
    PrivateKeyDer::from_pem_slice(pem).map_err(|error| unusable(path, pem, Wanted::Key, error))
}

/// Whether a certificate is for this public key, which is in the form of SubjectPublicKeyInfo.
pub(super) fn has_key(der: &[u8], public_key: &[u8]) -> bool {
    X509Certificate::from_der(der).is_ok_and(|(_, cert)| cert.public_key().raw == public_key)
}

/// Seconds since 1970.
pub(super) fn now() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_secs()).unwrap_or(i64::MAX)
}
