//! How much of an ACL a mirror may take. No ACL that it takes allows anything on a resource outside the link.
//!
//! An ACL for more than the link is narrowed to the link's own patterns. Dropping it would be wrong in both directions: clients would
//! lose rights at a failover, and without a wide denial they would gain some.

use access::{Acl, Effect, Pattern, PatternType, ResourceType, WILDCARD};
use protocol::metadata::links::{Patterns, Terms};
use protocol::metadata::names::{AUDIT_TOPIC, INTERNAL_TOPICS, LINKS_TOPIC};
use protocol::rpc::pb::admin::v1 as wire;

/// How the resources of an ACL lie to those of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fit {
    /// All of them belong to the link.
    Inside,
    /// Some belong to the link, and the narrowed ACLs cover exactly these.
    Narrowed,
    /// Some belong to the link, but no pattern tells them from excluded topics or the cluster's own. A denial is then taken although it
    /// reaches too far, and a permission is not.
    Inexact,
    Outside,
}

/// Whether an ACL is about a resource or a user of the link.
pub(super) fn concerns(terms: &Terms, acl: &Acl) -> bool {
    terms.users.matches(acl.principal.name()) || narrow(terms, acl).0 != Fit::Outside
}

/// Like [`concerns`], for an ACL that this cluster cannot read. Kafka lists all of its ACLs.
pub(super) fn may_concern(terms: &Terms, acl: &wire::Acl) -> bool {
    let of_link = ResourceType::from_name(&acl.resource).and_then(|resource| patterns(terms, resource));
    let is_of_user = acl.principal.strip_prefix("User:").is_some_and(|user| terms.users.matches(user));
    let prefix = if acl.name == WILDCARD { "" } else { acl.name.as_str() };
    is_of_user || of_link.is_some_and(|own| own.match_some_with(prefix))
}

fn patterns(terms: &Terms, resource: ResourceType) -> Option<&Patterns> {
    match resource {
        ResourceType::Topic => Some(&terms.topics),
        ResourceType::Group => Some(&terms.groups),
        ResourceType::TransactionalId => Some(&terms.transactional_ids),
        ResourceType::User => Some(&terms.users),
        ResourceType::Cluster | ResourceType::DelegationToken => None,
    }
}

/// Whether the pattern of an ACL matches this resource.
pub(super) fn is_about(acl: &Acl, resource: ResourceType, name: &str) -> bool {
    acl.pattern.resource == resource
        && acl.pattern.prefix().map_or(acl.pattern.name == name, |prefix| name.starts_with(prefix))
}

/// How a pattern that is within the link's patterns lies to the topics that the link leaves out.
fn fit_to_exclusions(terms: &Terms, pattern: &Pattern) -> Fit {
    let mut own = INTERNAL_TOPICS.into_iter().chain([AUDIT_TOPIC, LINKS_TOPIC]);
    match pattern.prefix() {
        _ if pattern.resource != ResourceType::Topic => Fit::Inside,
        None if terms.selects_topic(&pattern.name) => Fit::Inside,
        None => Fit::Outside,
        Some(prefix) if terms.excluded_topics.match_all_with(prefix) => Fit::Outside,
        Some(prefix) if terms.excluded_topics.match_some_with(prefix) || own.any(|name| name.starts_with(prefix)) => {
            Fit::Inexact
        }
        Some(_) => Fit::Inside,
    }
}

/// Whether a pattern for many topics also stands for an excluded one.
pub(super) fn reaches_excluded(terms: &Terms, pattern: &Pattern) -> bool {
    pattern.resource == ResourceType::Topic
        && pattern.prefix().is_some_and(|prefix| terms.excluded_topics.match_some_with(prefix))
}

/// The parts of `pattern` that `of_link` matches.
pub(super) fn intersect(pattern: &Pattern, of_link: &Patterns) -> Vec<Pattern> {
    let Some(prefix) = pattern.prefix() else {
        return of_link.matches(&pattern.name).then(|| pattern.clone()).into_iter().collect();
    };
    if of_link.match_all_with(prefix) {
        return vec![pattern.clone()];
    }
    let part = |own: &String| {
        let (kind, name) =
            own.strip_suffix('*').map_or((PatternType::Literal, own.as_str()), |stem| (PatternType::Prefixed, stem));
        name.starts_with(prefix).then(|| Pattern { resource: pattern.resource, kind, name: name.to_owned() })
    };
    of_link.0.iter().filter_map(part).collect()
}

/// The ACLs that a mirror takes for this one.
pub(super) fn narrow(terms: &Terms, acl: &Acl) -> (Fit, Vec<Acl>) {
    let parts = patterns(terms, acl.pattern.resource).map_or_else(Vec::new, |own| intersect(&acl.pattern, own));
    let (mut taken, mut is_exact) = (Vec::new(), true);
    for pattern in parts {
        let fit = fit_to_exclusions(terms, &pattern);
        is_exact &= fit != Fit::Inexact;
        if fit == Fit::Inside || (fit == Fit::Inexact && acl.effect == Effect::Deny) {
            taken.push(Acl { pattern, ..acl.clone() });
        }
    }
    let fit = match taken.as_slice() {
        _ if !is_exact => Fit::Inexact,
        [] => Fit::Outside,
        [only] if only == acl => Fit::Inside,
        _ => Fit::Narrowed,
    };
    (fit, taken)
}

/// An ACL in words.
pub(super) fn describe(acl: &Acl) -> String {
    format!("{} {} {} on {}", acl.effect.name(), acl.principal, acl.operation.name(), describe_pattern(&acl.pattern))
}

pub(super) fn describe_pattern(Pattern { resource, kind, name }: &Pattern) -> String {
    let star = if *kind == PatternType::Prefixed { "*" } else { "" };
    format!("{} {name}{star}", resource.name())
}
