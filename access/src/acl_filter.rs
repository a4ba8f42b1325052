//! Which ACLs a request to list or to delete them means.

use crate::acl::{Acl, Effect, Host, Operation, PatternType, ResourceType, WILDCARD};
use crate::principal::Principal;

/// How a filter compares names with patterns.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum NameMatch {
    /// It means patterns of this very name, of either kind.
    #[default]
    SamePattern,
    /// The same, of one kind.
    SamePatternOf(PatternType),
    /// It means every pattern that stands for a resource of this name.
    Resource,
}

impl NameMatch {
    /// What a number in Kafka's messages means.
    pub fn from_code(code: i8) -> Option<Self> {
        match code {
            1 => Some(Self::SamePattern),
            2 => Some(Self::Resource),
            other => PatternType::from_code(other).map(Self::SamePatternOf),
        }
    }
}

/// Selects ACLs. None: whatever it is.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AclFilter {
    /// The type of the resource.
    pub resource: Option<ResourceType>,
    /// How to compare `name`.
    pub matching: NameMatch,
    /// The name of a resource or pattern.
    pub name: Option<String>,
    /// The user, as it stands in the ACL.
    pub principal: Option<Principal>,
    /// The host, as it stands in the ACL.
    pub host: Option<Host>,
    /// The operation, as it stands in the ACL.
    pub operation: Option<Operation>,
    /// Whether it permits or forbids.
    pub effect: Option<Effect>,
}

fn field_matches<T: PartialEq>(wanted: Option<&T>, found: &T) -> bool {
    wanted.is_none_or(|wanted| wanted == found)
}

impl AclFilter {
    /// Whether it means this ACL.
    pub fn matches(&self, acl: &Acl) -> bool {
        field_matches(self.resource.as_ref(), &acl.pattern.resource)
            && self.matches_name(acl)
            && field_matches(self.principal.as_ref(), &acl.principal)
            && field_matches(self.host.as_ref(), &acl.host)
            && field_matches(self.operation.as_ref(), &acl.operation)
            && field_matches(self.effect.as_ref(), &acl.effect)
    }

    fn matches_name(&self, acl: &Acl) -> bool {
        let (kind, name) = (acl.pattern.kind, &acl.pattern.name);
        if let NameMatch::SamePatternOf(wanted) = self.matching
            && wanted != kind
        {
            return false;
        }
        let Some(wanted) = &self.name else { return true };
        match (self.matching, kind) {
            (NameMatch::Resource, PatternType::Prefixed) => wanted.starts_with(name.as_str()),
            (NameMatch::Resource, PatternType::Literal) => wanted == name || name == WILDCARD,
            (NameMatch::SamePattern | NameMatch::SamePatternOf(_), _) => wanted == name,
        }
    }
}
