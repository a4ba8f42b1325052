//! The identity of a node in its certificate: `spiffe://CLUSTER-ID/controller/N` or `spiffe://CLUSTER-ID/broker/N`.
//!
//! There is exactly one spelling for each identity, so that texts can be compared. It contains the cluster because one CA may serve
//! several.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use uuid::Uuid;

/// The role of a node. Data directories store it, so the order of its variants must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum NodeRole {
    /// Keeps the metadata of the cluster.
    Controller,
    /// Stores partitions.
    Broker,
}

impl fmt::Display for NodeRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Controller => "controller",
            Self::Broker => "broker",
        })
    }
}

/// A node of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeIdentity {
    /// The cluster.
    pub cluster: Uuid,
    /// Its role.
    pub role: NodeRole,
    /// Its number within the role, from 1.
    pub id: u32,
}

impl fmt::Display for NodeIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}{}/{}/{}", self.cluster, self.role, self.id)
    }
}

/// Why the names in a certificate are not the identity of the expected node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum IdentityError {
    #[error("URI name {value:?} is no node's identity: {limit}, expected spiffe://CLUSTER-ID/(controller|broker)/N")]
    Form { value: String, limit: &'static str },
    #[error("{count} URI names, allowed: one, because a certificate identifies a single node")]
    Several { count: usize },
    #[error("no URI name: the certificate is no node's")]
    Missing,
    #[error("it is the certificate of {found}, expected {expected}")]
    Another { found: NodeIdentity, expected: String },
}

const SCHEME: &str = "spiffe://";

impl FromStr for NodeIdentity {
    type Err = IdentityError;

    fn from_str(text: &str) -> Result<Self, IdentityError> {
        let wrong = |limit| IdentityError::Form { value: text.to_owned(), limit };
        let rest = text.strip_prefix(SCHEME).ok_or_else(|| wrong("the scheme is not spiffe"))?;
        let mut parts = rest.split('/');
        let (Some(cluster), Some(role), Some(id), None) = (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(wrong("not three parts"));
        };
        let parsed = Uuid::try_parse(cluster).map_err(|_| wrong("the cluster id is not a UUID"))?;
        let role = match role {
            "controller" => NodeRole::Controller,
            "broker" => NodeRole::Broker,
            _ => return Err(wrong("the role is unknown")),
        };
        let id = id.parse().ok().filter(|id| *id > 0).ok_or_else(|| wrong("the number is not from 1 to 4294967295"))?;
        let identity = Self { cluster: parsed, role, id };
        if identity.to_string() == text { Ok(identity) } else { Err(wrong("it is not in its canonical spelling")) }
    }
}

impl NodeIdentity {
    /// The identity in a certificate with these URI names. None if there are none. Errors: [`IdentityError`] if there are several, or the
    /// only one is no identity.
    pub fn among<'a>(uris: impl IntoIterator<Item = &'a str>) -> Result<Option<Self>, IdentityError> {
        let uris: Vec<&str> = uris.into_iter().collect();
        match uris.as_slice() {
            [] => Ok(None),
            [one] => one.parse().map(Some),
            more => Err(IdentityError::Several { count: more.len() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: &str = "01234567-89ab-cdef-0123-456789abcdef";

    #[test]
    fn an_identity_is_written_and_read_back() {
        for (role, id) in [(NodeRole::Controller, 1), (NodeRole::Broker, u32::MAX)] {
            let identity = NodeIdentity { cluster: CLUSTER.parse().expect("a UUID"), role, id };
            assert_eq!(identity.to_string(), format!("spiffe://{CLUSTER}/{role}/{id}"));
            assert_eq!(identity.to_string().parse(), Ok(identity));
        }
    }

    #[test]
    fn every_other_spelling_is_refused() {
        let ids = ["0", "01", "+1", "-1", "4294967296", "1/", "1/2", "1?x=y", "1 "].map(|id| format!("broker/{id}"));
        let roles = ["Broker/1", "admin/1", "/broker/1", "broker"].map(str::to_owned);
        let nodes = ids.into_iter().chain(roles).map(|node| format!("spiffe://{CLUSTER}/{node}"));
        let others = [
            String::new(),
            format!("https://{CLUSTER}/broker/1"),
            format!("SPIFFE://{CLUSTER}/broker/1"),
            format!("spiffe://{}/broker/1", CLUSTER.to_uppercase()),
            format!("spiffe://{}/broker/1", CLUSTER.replace('-', "")),
            format!("spiffe://{{{CLUSTER}}}/broker/1"),
            format!("spiffe://user@{CLUSTER}/broker/1"),
            format!("spiffe://{CLUSTER}:1/broker/1"),
        ];
        for bad in nodes.chain(others) {
            let error = bad.parse::<NodeIdentity>().expect_err(&bad);
            assert!(matches!(&error, IdentityError::Form { value, .. } if *value == bad), "{error}");
        }
    }

    #[test]
    fn a_certificate_with_several_identities_is_refused() {
        let (one, two) = (format!("spiffe://{CLUSTER}/broker/1"), format!("spiffe://{CLUSTER}/broker/2"));
        assert_eq!(NodeIdentity::among([]), Ok(None));
        assert_eq!(NodeIdentity::among([one.as_str()]).expect("one").map(|i| i.id), Some(1));
        let several = Err(IdentityError::Several { count: 2 });
        assert_eq!(NodeIdentity::among([one.as_str(), two.as_str()]), several);
        assert_eq!(NodeIdentity::among([one.as_str(), one.as_str()]), several);
        assert_eq!(NodeIdentity::among([one.as_str(), "https://x"]), several);
    }
}
