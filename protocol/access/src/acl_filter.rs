//! Filters that select ACLs for describe and delete requests.

use crate::acl::{Acl, Effect, Host, Operation, PatternType, ResourceType, WILDCARD};
use crate::principal::Principal;

/// How a filter compares names with patterns.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum NameMatch {
    /// Matches patterns with exactly this name, whether literal or prefixed.
    #[default]
    SamePattern,
    /// Matches patterns with exactly this name and of the given type.
    SamePatternOf(PatternType),
    /// Matches every pattern that applies to a resource with this name.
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

/// Selects ACLs. A field that is `None` matches anything.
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
    /// Whether the filter selects this ACL.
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
