//! The certificates of a dev cluster: its own CA, and certificates for all nodes and for clients. They are created once, with the cluster:
//! nodes would not accept each other with certificates of different CAs.

use crate::cert::issue::{Authority, CA_CERT, CertError, Issued, Subject, Wanted};
use crate::limits;
use crate::node::NodeName;
use client::cli::discover::DevTls;
use protocol::identity::NodeIdentity;
use std::path::{Path, PathBuf};
use uuid::Uuid;

const CLIENT: &str = "client";

pub fn folder(root: &Path) -> PathBuf {
    root.join("tls")
}

/// The CA certificate, and the certificate and private key of a node.
pub fn files(root: &Path, name: NodeName) -> (PathBuf, PathBuf, PathBuf) {
    let folder = folder(root);
    (folder.join(CA_CERT), folder.join(format!("{name}.pem")), folder.join(format!("{name}.key")))
}

pub fn client(root: &Path) -> DevTls {
    let folder = folder(root);
    DevTls {
        ca: folder.join(CA_CERT),
        cert: folder.join(format!("{CLIENT}.pem")),
        key: folder.join(format!("{CLIENT}.key")),
    }
}

pub fn create(root: &Path, cluster: Uuid, nodes: impl Iterator<Item = NodeName>) -> Result<(), CertError> {
    let folder = folder(root);
    let (authority, issued) = Authority::generate("Seawall dev CA", limits::CERT_DAYS_MAX)?;
    issued.write_ca(&folder, true)?;
    issue(&authority, &folder, cluster, nodes)
}

/// Like [`create`], with the CA of the cluster in `other`.
pub(super) fn create_beside(
    root: &Path,
    other: &Path,
    cluster: Uuid,
    nodes: impl Iterator<Item = NodeName>,
) -> Result<(), CertError> {
    let read = |name: &str| {
        let path = folder(other).join(name);
        std::fs::read_to_string(&path).map_err(|error| CertError::Io(path, error))
    };
    Issued { cert: read(CA_CERT)?, key: read("ca.key")? }.write_ca(&folder(root), true)?;
    issue(&Authority::open(&folder(root))?, &folder(root), cluster, nodes)
}

fn issue(
    authority: &Authority,
    folder: &Path,
    cluster: Uuid,
    nodes: impl Iterator<Item = NodeName>,
) -> Result<(), CertError> {
    for name in nodes {
        let subject = Subject::Node(NodeIdentity { cluster, role: name.role.into(), id: name.id });
        let hosts = vec!["127.0.0.1".to_owned(), "localhost".to_owned()];
        let wanted = Wanted { subject, hosts, days: limits::CERT_DAYS_DEFAULT };
        authority.issue(&wanted)?.write(folder, &name.to_string(), true)?;
    }
    let subject = Subject::Client(CLIENT.to_owned());
    let wanted = Wanted { subject, hosts: vec![], days: limits::CERT_DAYS_DEFAULT };
    authority.issue(&wanted)?.write(folder, CLIENT, true)?;
    Ok(())
}
