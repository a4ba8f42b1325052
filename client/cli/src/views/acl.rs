//! Views of ACLs, and of the results of changing them.

use super::each;
use client_core::admin::wire;
use client_core::{Admin, Error};
use serde::Serialize;

/// `acl list`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct AclList {
    pub acls: Vec<Acl>,
}

impl AclList {
    /// The ACLs that match the filter. The default filter matches all.
    pub async fn gather(admin: &Admin, filter: wire::AclFilter) -> Result<Self, Error> {
        let request = wire::DescribeAccessRequest { acls: Some(filter), ..Default::default() };
        Ok(Self { acls: each(&admin.describe_access(request).await?.acls) })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Acl {
    /// `User:NAME`.
    pub principal: String,
    /// `allow` or `deny`.
    pub effect: String,
    pub operation: String,
    /// The type of the resource, such as `topic`.
    pub resource: String,
    /// `literal` or `prefixed`.
    pub pattern: String,
    /// The name of the resource, or its prefix.
    pub name: String,
    pub host: String,
}

impl From<&wire::Acl> for Acl {
    fn from(acl: &wire::Acl) -> Self {
        let wire::Acl { principal, effect, operation, resource, pattern, name, host } = acl.clone();
        Self { principal, effect, operation, resource, pattern, name, host }
    }
}

/// `acl allow` and `acl deny`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct AddedAcls {
    pub added: Vec<Acl>,
}

/// `acl remove`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RemovedAcls {
    pub removed: Vec<Acl>,
    pub dry_run: bool,
}

impl RemovedAcls {
    pub fn new(dry_run: bool, answer: &wire::AlterAclsResponse) -> Self {
        Self { removed: answer.removed.iter().flat_map(|by_filter| &by_filter.acls).map(Acl::from).collect(), dry_run }
    }
}
