//! Operators who change ACLs and the settings of authorization in either cluster, and who sooner or later remove the ACLs that the link suspends.

use super::Side;
use super::laws::{USERS, link_in};
use super::pair::Pair;
use super::pipelines::PREFIX;
use super::plan::LATE;
use crate::plan::{INPUT, LEDGER, Plan};
use crate::sometimes::Sometimes;
use protocol::metadata::configs::{ALLOW_WITHOUT_ACL, AUTHORIZATION};
use protocol::rpc::pb::admin::v1::{Acl, AclFilter, AlterAclsRequest, ResourceKind};

/// Resources, each with a kind of pattern and a name. Some reach beyond the link.
const PATTERNS: [(&str, &str, &str); 8] = [
    ("topic", "literal", INPUT),
    ("topic", "literal", LEDGER),
    ("topic", "literal", LATE),
    ("topic", "prefixed", "l"),
    ("topic", "literal", "*"),
    ("group", "prefixed", PREFIX),
    ("group", "literal", "*"),
    ("transactional-id", "prefixed", "pipe"),
];

pub(super) fn add_authorization(plan: &mut Plan) {
    let configs = [("super.users", "User:root"), (AUTHORIZATION, "true")];
    plan.configs.extend(configs.map(|(key, value)| (key.to_owned(), value.to_owned())));
}

impl Pair {
    pub(super) fn change_rights(&mut self) {
        for side in Side::BOTH {
            let image = self.worlds[side].quorum.image.clone();
            let Some(link) = link_in(&image) else { continue };
            self.change_settings(side, link.state.copies());
            let suspended = &link.access.suspended.acls;
            self.laws.tally.saw_if(!suspended.is_empty(), Sometimes::RightSuspended);
            let mut removed: Vec<Acl> = suspended.iter().filter(|_| self.rng.chance(40)).map(Acl::from).collect();
            // A link refuses to include a topic to which the mirror gives more rights. Only then does the operator remove them.
            let is_refused = link.state.copies() && std::mem::take(&mut self.operator.must_narrow_rights);
            if is_refused && link.terms.excluded_topics.matches(LATE) {
                let theirs: Vec<_> = self.worlds[side.other()].quorum.image.access.authorizer.acls.iter().collect();
                let only_here = image.access.authorizer.acls.iter().filter(|acl| !theirs.contains(acl));
                removed.extend(only_here.map(|acl| Acl::from(&acl)).filter(covers_late));
            }
            let mut add = Vec::new();
            if self.has_faults && self.rng.chance(if link.state.owns() { 50 } else { 8 }) {
                let all: Vec<Acl> = image.access.authorizer.acls.iter().map(|acl| Acl::from(&acl)).collect();
                if self.rng.below(8) < all.len() as u64 {
                    removed.push(self.rng.one_of(&all).clone());
                } else {
                    add.push(self.any_acl());
                }
            }
            if add.len() + removed.len() > 0 {
                self.note(format_args!("the operator of {side} adds {add:?} and removes {removed:?}"));
                let remove = removed.into_iter().map(filter_for).collect();
                self.worlds[side].operate(AlterAclsRequest { add, remove, validate_only: false });
            }
        }
    }

    /// The cluster's own operator switches authorization on again within a second.
    fn change_settings(&mut self, side: Side, is_mirror: bool) {
        let allows_without_acl = self.worlds[side].quorum.image.access.authorizer.allows_without_acl;
        let (key, value) = match self.rng.below(30) {
            number if allows_without_acl && (number < 3 || !self.has_faults) => (ALLOW_WITHOUT_ACL, false),
            0 if self.has_faults => (ALLOW_WITHOUT_ACL, true),
            3 if self.has_faults && is_mirror => (AUTHORIZATION, false),
            _ => return,
        };
        self.note(format_args!("the operator of {side} sets {key}={value}"));
        self.worlds[side].set(ResourceKind::ResourceCluster, "", key, value.to_string());
    }

    fn any_acl(&mut self) -> Acl {
        let (resource, pattern, name) = *self.rng.one_of(&PATTERNS);
        let used = if resource == "transactional-id" { "write" } else { "read" };
        let mut pick = |choices: &[&str]| (*self.rng.one_of(choices)).to_owned();
        Acl {
            resource: resource.to_owned(),
            pattern: pattern.to_owned(),
            name: name.to_owned(),
            principal: format!("User:{}", pick(&[USERS[0], USERS[1], "*"])),
            host: "*".to_owned(),
            operation: pick(&[used, "describe", "all"]),
            effect: pick(&["allow", "allow", "deny"]),
        }
    }
}

fn covers_late(acl: &Acl) -> bool {
    acl.resource == "topic" && (acl.name == "*" || LATE.starts_with(&acl.name))
}

fn filter_for(acl: Acl) -> AclFilter {
    let Acl { resource, pattern, name, principal, host, operation, effect } = acl;
    AclFilter { resource, pattern, name, principal, host, operation, effect }
}
