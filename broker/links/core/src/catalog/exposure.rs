//! Keeps a mirror from allowing what its source refuses, and finds the ACLs and settings that the link has to suspend for that.
//!
//! Under `allow.everyone.if.no.acl.found`, any ACL closes its resources, so leaving one out can open them. Where the source is closed and
//! no ACL here would be about a resource, the mirror gets a *closing ACL*: a denial for a user that nobody is. It never changes this
//! cluster's settings or its wider ACLs, because those also govern what is outside the link.

use super::acls::{self, Fit};
use super::findings::{Findings, Kind};
use access::{Acl, Acls, Authorizer, Effect, Host, Operation, Pattern, PatternType, Principal, ResourceType, WILDCARD};
use protocol::metadata::configs::{ALLOW_WITHOUT_ACL, AUTHORIZATION};
use protocol::metadata::links::Terms;
use protocol::metadata::names;
use protocol::rpc::access as convert;
use protocol::rpc::pb::admin::v1 as wire;
use protocol::rpc::pb::link::v1::{Authorization, Catalog};
use std::collections::BTreeSet;

const NOBODY: &str = "seawall-link-nobody";

/// The kinds of resources of which a link makes copies.
const COPIED: [ResourceType; 3] = [ResourceType::Topic, ResourceType::Group, ResourceType::TransactionalId];

pub(super) fn closing_acl(pattern: Pattern) -> Acl {
    let principal = Principal::user(NOBODY);
    Acl { pattern, principal, host: Host::Any, operation: Operation::All, effect: Effect::Deny }
}

pub(super) fn is_closing_acl(acl: &Acl) -> bool {
    acl.principal.name() == NOBODY
}

fn literal(resource: ResourceType, name: &str) -> Pattern {
    Pattern { resource, kind: PatternType::Literal, name: name.to_owned() }
}

/// A name of the pattern that no narrower pattern matches.
fn sample(pattern: &Pattern) -> String {
    pattern.prefix().map_or_else(|| pattern.name.clone(), |prefix| format!("{prefix}\0"))
}

/// An ACL whose user, host or operation Seawall cannot express still closes its resources.
fn read(given: &wire::Acl) -> Option<Acl> {
    convert::acl(given).ok().or_else(|| {
        let (resource, kind) = (ResourceType::from_name(&given.resource)?, PatternType::from_name(&given.pattern)?);
        Some(closing_acl(Pattern { resource, kind, name: given.name.clone() })).filter(|acl| acl.check().is_ok())
    })
}

/// What the source is known to refuse.
pub(super) struct Source<'a> {
    terms: &'a Terms,
    catalog: &'a Catalog,
    authorizer: Authorizer,
}

impl<'a> Source<'a> {
    pub(super) fn new(terms: &'a Terms, catalog: &'a Catalog) -> Self {
        use Authorization::{AllowsByDefault, DeniesByDefault, UnknownDefault};
        let acls: Vec<Acl> = catalog.acls.iter().filter_map(read).collect();
        let authorizer = Authorizer {
            acls: acls.iter().collect(),
            is_open: !matches!(catalog.authorization(), DeniesByDefault | AllowsByDefault | UnknownDefault),
            allows_without_acl: catalog.authorization() != DeniesByDefault,
            ..Authorizer::default()
        };
        Self { terms, catalog, authorizer }
    }

    /// Whether it allows nothing on some of these resources but what its ACLs allow.
    pub(super) fn closes(&self, pattern: &Pattern) -> bool {
        let Authorizer { acls, is_open, allows_without_acl, .. } = &self.authorizer;
        let has_narrower = |prefix: &str| {
            acls.iter().any(|acl| acl.pattern.resource == pattern.resource && acl.pattern.name.starts_with(prefix))
        };
        let is_covered = || acls.covers(pattern.resource, &sample(pattern));
        !is_open && (!allows_without_acl || is_covered() || pattern.prefix().is_some_and(has_narrower))
    }

    fn topics(&self) -> impl Iterator<Item = &str> {
        self.catalog.topics.iter().map(|topic| topic.name.as_str()).filter(|name| self.terms.selects_topic(name))
    }

    /// The parts of these patterns that are in the link. One that would reach an excluded topic is replaced by the linked topics in it.
    fn within_link(&self, patterns: impl Iterator<Item = Pattern>) -> BTreeSet<Pattern> {
        let narrowed = patterns.flat_map(|pattern| acls::narrow(self.terms, &closing_acl(pattern)).1);
        let (wide, exact): (Vec<Acl>, Vec<Acl>) =
            narrowed.partition(|acl| acls::reaches_excluded(self.terms, &acl.pattern));
        let wide: Acls = wide.iter().collect();
        let topics = self.topics().filter(|name| names::check(name).is_ok() && wide.covers(ResourceType::Topic, name));
        exact.into_iter().map(|acl| acl.pattern).chain(topics.map(|name| literal(ResourceType::Topic, name))).collect()
    }

    /// The closing ACLs that the mirror needs beside `others`. `unlisted`: its topics that the source no longer lists, which stay closed.
    pub(super) fn closing_acls(&self, mirror: &Authorizer, others: &Acls, unlisted: &[&str]) -> BTreeSet<Acl> {
        // Authorization may be switched on later, with either default.
        let may_allow = mirror.allows_without_acl || (mirror.is_open && !self.authorizer.is_open);
        if !may_allow {
            return BTreeSet::new();
        }
        let mut closed = match self.catalog.authorization() {
            Authorization::Off | Authorization::NoAuthorizer => BTreeSet::new(),
            Authorization::DeniesByDefault => self.within_link(everything()),
            _ => self.within_link(self.authorizer.acls.iter().map(|acl| acl.pattern)),
        };
        let unlisted = unlisted.iter().map(|name| literal(ResourceType::Topic, name));
        closed.extend(unlisted.filter(|one| mirror.acls.covers(one.resource, &one.name) || self.closes(one)));
        closed.into_iter().filter(|one| !others.covers(one.resource, &sample(one))).map(closing_acl).collect()
    }

    /// Reports what `mirror` allows and the source refuses, once it has the closing ACLs and the `copied` ACLs. Resources that
    /// `accepted` selects are skipped. Returns the ACLs that are to blame, or would be with authorization on.
    pub(super) fn note_excess(
        &self,
        mirror: &Authorizer,
        copied: &BTreeSet<Acl>,
        accepted: &Terms,
        findings: &mut Findings,
    ) -> BTreeSet<Acl> {
        self.note_settings(mirror, findings);
        let is_own = |acl: &Acl| {
            let (fit, taken) = acls::narrow(self.terms, acl);
            let is_covered = fit != Fit::Inexact && taken.iter().all(|part| copied.contains(part));
            !is_covered && !mirror.super_users.contains(&acl.principal) && !self.authorizer.acls.contains(acl)
        };
        let own: Vec<Acl> = mirror.acls.iter().filter(|acl| acl.effect == Effect::Allow && is_own(acl)).collect();
        let (source, mut wider) = (self.catalog.authorization(), BTreeSet::new());
        let is_open = matches!(source, Authorization::Off | Authorization::NoAuthorizer);
        if is_open || own.is_empty() || !self.catalog.acls_missing.is_empty() {
            return wider;
        }
        // A source that does not reveal its settings is taken to have the strictest.
        let allows_without_acl = source == Authorization::AllowsByDefault;
        let source = Authorizer { allows_without_acl, ..self.authorizer.enforcing() };
        let denials: Vec<Acl> = mirror.acls.iter().filter(|acl| acl.effect == Effect::Deny).collect();
        let denying = Authorizer { acls: denials.iter().collect(), allows_without_acl: false, ..mirror.enforcing() };
        let named = mirror.acls.iter().chain(self.authorizer.acls.iter()).map(|acl| acl.pattern);
        let once_excluded = acls::intersect(&literal(ResourceType::Topic, WILDCARD), &accepted.excluded_topics);
        for pattern in self.within_link(named.chain(once_excluded).chain(everything())) {
            let (resource, name) = (pattern.resource, sample(&pattern));
            if accepted.selects(resource, &name) {
                continue;
            }
            for acl in own.iter().filter(|acl| acls::is_about(acl, resource, &name)) {
                if wider.contains(acl) {
                    continue;
                }
                let mut alone = denying.clone();
                alone.acls.insert(acl);
                let Some(excess) = alone.excess(resource, &name, &source) else { continue };
                wider.insert(acl.clone());
                if !mirror.is_open {
                    let what = format!("{excess} it by an ACL of the mirror, but by none of the source");
                    findings.add(Kind::WiderAcl, &acls::describe_pattern(&pattern), &what);
                }
            }
        }
        wider
    }

    fn note_settings(&self, mirror: &Authorizer, findings: &mut Findings) {
        use Authorization::{NoAuthorizer, Off, UnknownDefault, Unspecified};
        let (kind, subject, what) = match self.catalog.authorization() {
            Off | NoAuthorizer => return,
            Unspecified if mirror.is_open && self.catalog.acls.is_empty() => {
                (Kind::Uncompared, AUTHORIZATION, "it is off here, and the source does not say whether it has it on")
            }
            Unspecified if mirror.is_open => {
                (Kind::WiderSettings, AUTHORIZATION, "it is off here, and the source has ACLs")
            }
            _ if mirror.is_open => {
                (Kind::WiderSettings, AUTHORIZATION, "it is off at the mirror, and on at the source")
            }
            _ if !self.catalog.acls_missing.is_empty() => (Kind::Uncompared, "ACLs", "the source does not list them"),
            Unspecified if mirror.allows_without_acl => {
                let what = "it is true here, and until the source is upgraded it does not say what it has closed";
                (Kind::WiderSettings, ALLOW_WITHOUT_ACL, what)
            }
            UnknownDefault if mirror.allows_without_acl => {
                let what = "Kafka does not reveal it. Here everybody may use a topic or group that has no ACL";
                (Kind::Uncompared, ALLOW_WITHOUT_ACL, what)
            }
            _ => return,
        };
        findings.add(kind, subject, what);
    }
}

fn everything() -> impl Iterator<Item = Pattern> {
    COPIED.into_iter().map(|resource| literal(resource, WILDCARD))
}
