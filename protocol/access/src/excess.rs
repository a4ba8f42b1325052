//! Finds a right that somebody has on a copy and lacks on its original.
//!
//! It compares verdicts, never lists of ACLs: under `allow.everyone.if.no.acl.found`, one permission less can give everybody more. Users and
//! hosts that no ACL names are all treated alike, so one stands for them all. Super users of the copy's cluster do not count.

use crate::acl::{Host, Operation, ResourceType};
use crate::acls::Requester;
use crate::authorizer::{Authorizer, described};
use crate::principal::Principal;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// What somebody may do with the copy only.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Excess {
    /// [`Principal::everyone`] stands for the users whom no ACL names.
    pub principal: Principal,
    pub host: Host,
    pub operation: Operation,
}

impl fmt::Display for Excess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.principal == Principal::everyone() {
            true => f.write_str("any user")?,
            false => write!(f, "{}", self.principal)?,
        }
        if let Host::Address(address) = self.host {
            write!(f, " from {address}")?;
        }
        write!(f, " may {}", self.operation.name())
    }
}

impl Authorizer {
    /// A right on the resource of this name that `original` does not give on its own resource of that name.
    pub fn excess(&self, resource: ResourceType, name: &str, original: &Self) -> Option<Excess> {
        first_excess(resource, described(resource), (self, name), (original, name))
    }

    /// Somebody who may read the topic `name`, and whom `original` does not let read the topic `former`.
    pub fn excess_reader(&self, name: &str, original: &Self, former: &str) -> Option<Excess> {
        first_excess(ResourceType::Topic, &[Operation::Read], (self, name), (original, former))
    }
}

fn first_excess(
    resource: ResourceType,
    operations: &[Operation],
    (copy, name): (&Authorizer, &str),
    (original, former): (&Authorizer, &str),
) -> Option<Excess> {
    let mut users = BTreeMap::from([(Principal::everyone(), BTreeSet::from([Host::Any]))]);
    for (user, host) in copy.acls.named(resource, name).into_iter().chain(original.acls.named(resource, former)) {
        users.entry(user).or_default().insert(host);
    }
    let of_everyone = &users[&Principal::everyone()];
    for (principal, hosts) in users.iter().filter(|(user, _)| !copy.super_users.contains(*user)) {
        for host in hosts.union(of_everyone).copied() {
            let address = if let Host::Address(address) = host { Some(address) } else { None };
            let who = Requester { principal, address };
            let is_excess = |operation: &Operation| {
                copy.decide(who, *operation, resource, name).is_allowed()
                    && !original.decide(who, *operation, resource, former).is_allowed()
            };
            if let Some(operation) = operations.iter().copied().find(is_excess) {
                return Some(Excess { principal: principal.clone(), host, operation });
            }
        }
    }
    None
}
