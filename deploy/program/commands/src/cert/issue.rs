//! Creates certificates: of a CA, of nodes with their identity, and of clients. Private keys can only be read by their owner.

use crate::limits;
use protocol::identity::NodeIdentity;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType,
};
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

#[derive(Debug, thiserror::Error)]
pub enum CertError {
    #[error("{} exists; --force replaces it", .0.display())]
    Exists(PathBuf),
    #[error("{}: {}", .0.display(), .1)]
    Io(PathBuf, io::Error),
    /// A certificate cannot have this content, or the file of the CA is wrong.
    #[error("{0}: {1}")]
    Content(String, String),
}

fn content(what: &str) -> impl FnOnce(rcgen::Error) -> CertError {
    let what = what.to_owned();
    move |error| CertError::Content(what, error.to_string())
}

/// A new certificate and its private key (PEM).
pub struct Issued {
    pub cert: String,
    pub key: String,
}

#[derive(Debug, Clone)]
pub enum Subject {
    /// A node. The certificate has its identity as a URI, and is valid for servers and clients.
    Node(NodeIdentity),
    Client(String),
}

/// The content of a certificate.
#[derive(Debug, Clone)]
pub struct Wanted {
    pub subject: Subject,
    /// DNS names and IP addresses of the owner.
    pub hosts: Vec<String>,
    pub days: u32,
}

/// A certificate authority (CA).
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
}

/// File name of the certificate of a CA.
pub const CA_CERT: &str = "ca.pem";
pub(super) const CA_NAME: &str = "ca";

impl Authority {
    pub fn generate(name: &str, days: u32) -> Result<(Self, Issued), CertError> {
        let mut params = params(name, vec![], days);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().map_err(content("key"))?;
        let cert = params.self_signed(&key).map_err(content("CA"))?.pem();
        let issued = Issued { cert, key: key.serialize_pem() };
        Ok((Self { issuer: Issuer::new(params, key) }, issued))
    }

    pub fn open(folder: &Path) -> Result<Self, CertError> {
        let read = |name: &str| {
            let path = folder.join(name);
            std::fs::read_to_string(&path).map_err(|error| CertError::Io(path, error))
        };
        let (cert, key) = (read(CA_CERT)?, read(&format!("{CA_NAME}.key"))?);
        let key = KeyPair::from_pem(&key).map_err(content("CA key"))?;
        let issuer = Issuer::from_ca_cert_pem(&cert, key).map_err(content("CA certificate"))?;
        Ok(Self { issuer })
    }

    /// Creates a certificate. Errors: [`CertError::Content`] for an invalid name.
    pub fn issue(&self, wanted: &Wanted) -> Result<Issued, CertError> {
        let (name, uri) = match &wanted.subject {
            Subject::Node(node) => (format!("{}-{}", node.role, node.id), Some(node.to_string())),
            Subject::Client(name) => (name.clone(), None),
        };
        let mut names = Vec::new();
        for host in &wanted.hosts {
            let name = match host.parse() {
                Ok(address) => SanType::IpAddress(address),
                Err(_) => SanType::DnsName(host.as_str().try_into().map_err(content(host))?),
            };
            names.push(name);
        }
        if let Some(uri) = &uri {
            names.push(SanType::URI(uri.as_str().try_into().map_err(content(uri))?));
        }
        let mut params = params(&name, names, wanted.days);
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = match wanted.subject {
            Subject::Node(_) => vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
            Subject::Client(_) => vec![ExtendedKeyUsagePurpose::ClientAuth],
        };
        let key = KeyPair::generate().map_err(content("key"))?;
        let cert = params.signed_by(&key, &self.issuer).map_err(content(&name))?;
        Ok(Issued { cert: cert.pem(), key: key.serialize_pem() })
    }
}

fn params(name: &str, names: Vec<SanType>, days: u32) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.subject_alt_names = names;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let now = SystemTime::now();
    params.not_before = (now - limits::CERT_BACKDATE).into();
    params.not_after = (now + Duration::from_secs(u64::from(days) * 86_400)).into();
    params
}

/// The files of a certificate.
#[derive(Debug, Clone)]
pub struct Written {
    pub cert: PathBuf,
    pub key: PathBuf,
}

impl Issued {
    /// Writes `NAME.pem` and `NAME.key` into a folder. Errors: [`CertError::Exists`] unless `force` is set.
    pub fn write(&self, folder: &Path, name: &str, force: bool) -> Result<Written, CertError> {
        let written = Written { cert: folder.join(format!("{name}.pem")), key: folder.join(format!("{name}.key")) };
        if let Some(there) = [&written.cert, &written.key].into_iter().find(|path| !force && path.exists()) {
            return Err(CertError::Exists(there.clone()));
        }
        std::fs::create_dir_all(folder).map_err(|error| CertError::Io(folder.to_path_buf(), error))?;
        replace(&written.key, &self.key, 0o600)?;
        replace(&written.cert, &self.cert, 0o644)?;
        Ok(written)
    }

    /// Writes the files of a CA, as [`Issued::write`] does.
    pub fn write_ca(&self, folder: &Path, force: bool) -> Result<Written, CertError> {
        self.write(folder, CA_NAME, force)
    }
}

/// Replaces the file atomically, because a node may read it at any time.
pub(crate) fn replace(path: &Path, text: &str, mode: u32) -> Result<(), CertError> {
    let next = path.with_extension(format!("{}.tmp", std::process::id()));
    let write = || {
        let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&next)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        std::fs::rename(&next, path)
    };
    write().map_err(|error| {
        let _ = std::fs::remove_file(&next);
        CertError::Io(path.to_path_buf(), error)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::identity::NodeRole;
    use std::os::unix::fs::PermissionsExt;
    use transport::tls::{Credentials, Files, KeyPair as Pair, Use};
    use uuid::Uuid;

    #[test]
    fn a_node_accepts_only_its_own_certificate() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let (_, ca) = Authority::generate("test", 1).expect("a CA");
        ca.write_ca(folder.path(), false).expect("an empty folder");
        let authority = Authority::open(folder.path()).expect("the files of the CA");
        let me = NodeIdentity { cluster: Uuid::from_u128(5), role: NodeRole::Broker, id: 7 };
        let wanted = Wanted { subject: Subject::Node(me), hosts: vec!["::1".into(), "broker.test".into()], days: 1 };
        let issued = authority.issue(&wanted).expect("legal names");
        let written = issued.write(folder.path(), "broker-7", false).expect("an empty folder");
        let mode = std::fs::metadata(&written.key).expect("a key").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let pair = Pair { cert: written.cert, key: written.key };
        let files = Files { ca: Some(folder.path().join(CA_CERT)), pair: Some(pair), ..Files::default() };
        Credentials::load(files.clone(), Use::Node(me)).expect("its own certificate");
        let other = NodeIdentity { id: 8, ..me };
        let error =
            Credentials::load(files, Use::Node(other)).expect_err("the certificate of another node").to_string();
        assert!(error.contains(&me.to_string()) && error.contains(&other.to_string()), "{error}");
    }

    #[test]
    fn existing_files_are_replaced_only_if_forced() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let issued = |text: &str| Issued { cert: text.to_owned(), key: text.to_owned() };
        issued("one").write(folder.path(), "x", false).expect("an empty folder");
        let error = issued("two").write(folder.path(), "x", false).expect_err("the files exist");
        assert!(matches!(error, CertError::Exists(_)), "{error}");
        let written = issued("three").write(folder.path(), "x", true).expect("forced");
        assert_eq!(std::fs::read_to_string(written.key).expect("a file"), "three");
    }
}
