//! The authorizer: super users may do everything, and for everybody else the ACLs decide.

use crate::acl::{CLUSTER, Operation, ResourceType};
use crate::acls::{Acls, Decision, Requester, hash};
use crate::permissions::Permission;
use crate::principal::{Principal, PrincipalError};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The ACLs and authorisation settings of a cluster. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Authorizer {
    pub acls: Acls,
    /// Users whom no ACL restricts, so that they can always repair the ACLs.
    pub super_users: Arc<BTreeSet<Principal>>,
    /// Everybody may do everything: the operator has not switched authorisation on.
    pub is_open: bool,
    /// Everybody may use a resource that no ACL is about (`allow.everyone.if.no.acl.found`).
    pub allows_without_acl: bool,
}

/// Reads the users in a setting: `User:a;User:b`.
pub fn super_users(text: &str) -> Result<BTreeSet<Principal>, PrincipalError> {
    text.split(';').map(str::trim).filter(|user| !user.is_empty()).map(str::parse).collect()
}

/// The operations that Kafka names when a client asks what it may do with a resource.
pub(crate) fn described(resource: ResourceType) -> &'static [Operation] {
    use Operation::*;
    match resource {
        ResourceType::Topic => &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs],
        ResourceType::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
        ResourceType::Cluster => {
            &[Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite]
        }
        ResourceType::TransactionalId => &[Write, Describe, TwoPhaseCommit],
        ResourceType::DelegationToken => &[Describe],
        ResourceType::User => &[CreateTokens, DescribeTokens],
    }
}

impl Authorizer {
    /// Whether somebody may do this with the resource of this name.
    pub fn decide(&self, who: Requester<'_>, operation: Operation, resource: ResourceType, name: &str) -> Decision {
        if self.is_unrestricted(who) || self.allows_without_acl && !self.acls.covers(resource, name) {
            return Decision::Allowed;
        }
        self.acls.decide(who, operation, resource, name)
    }

    /// Whether the requester may perform the operation on at least one possible resource of this type.
    pub fn allows_some(&self, who: Requester<'_>, operation: Operation, resource: ResourceType) -> bool {
        let is_some_uncovered = self.allows_without_acl && !self.acls.covers_all(resource);
        self.is_unrestricted(who) || is_some_uncovered || self.acls.allows_some(who, operation, resource)
    }

    /// Whether no ACL restricts somebody.
    fn is_unrestricted(&self, who: Requester<'_>) -> bool {
        self.is_open || self.super_users.contains(who.principal)
    }

    /// Checks whether the requester has a method's permission on the named resource. Call this for every resource that
    /// the request names. A resource type for which the method lists no permission is always refused. As in Kafka, a
    /// permission that covers all resources of a type applies even if an ACL denies one of them.
    pub fn permits(&self, who: Requester<'_>, permission: Permission, resource: ResourceType, name: &str) -> Decision {
        let needs = match permission {
            Permission::Open | Permission::LoggedIn => return Decision::Allowed,
            Permission::Node => return Decision::NoMatchingAcl,
            Permission::Needs(_) if self.is_unrestricted(who) => return Decision::Allowed,
            Permission::Needs(needs) => needs,
        };
        let Some(need) = needs.iter().find(|need| need.resource == resource) else { return Decision::NoMatchingAcl };
        let decision = self.decide(who, need.operation, resource, name);
        let suffices = |(operation, resource)| match resource {
            ResourceType::Cluster => self.decide(who, operation, resource, CLUSTER).is_allowed(),
            _ => self.allows_some(who, operation, resource),
        };
        if !decision.is_allowed() && need.or.is_some_and(suffices) { Decision::Allowed } else { decision }
    }

    /// Changes whenever a decision may: with the ACLs, the super users, and the two switches.
    pub fn fingerprint(&self) -> u64 {
        hash((self.acls.fingerprint, &self.super_users, self.is_open, self.allows_without_acl))
    }

    /// Whether super users are configured while authorisation is still off: the operator is trying out ACLs, and nothing is denied yet.
    pub fn is_dry_run(&self) -> bool {
        self.is_open && !self.super_users.is_empty()
    }

    /// A copy with authorisation switched on.
    #[must_use]
    pub fn enforcing(&self) -> Self {
        Self { is_open: false, ..self.clone() }
    }

    /// What somebody may do with a resource, one bit for each operation, as Kafka's messages have it.
    pub fn operations(&self, who: Requester<'_>, resource: ResourceType, name: &str) -> i32 {
        let allowed = described(resource).iter().filter(|of| self.decide(who, **of, resource, name).is_allowed());
        allowed.fold(0, |bits, operation| bits | 1 << operation.code())
    }
}
