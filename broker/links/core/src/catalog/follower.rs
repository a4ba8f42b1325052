//! Turns the difference between a catalog and the mirror's image into commands.
//!
//! It keeps no record of the commands that it has given. One that was lost or refused is found again in the next round, and one that
//! arrives twice changes nothing. What it cannot find again, `run/inventory.rs` stores.
//!
//! Invariant: where ACLs are enforced, a topic appears only after the ACLs of the same catalog.

use super::configs::{Round, Waits};
use super::findings::{Findings, Kind, shown};
use super::rights::Comparison;
use super::seen::Seen;
use super::topics;
use crate::limits::{FINDINGS_LISTED_MAX, TOPIC_CHANGES_MAX};
use access::ResourceType;
use protocol::ids::{BatchNo, Millis};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, PeerKind, Terms};
use protocol::rpc::pb::admin::v1::LinkProblem;
use protocol::rpc::pb::admin::v1::change_link_request::Change;
use protocol::rpc::pb::link::v1::Catalog;

/// The result of one round.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Followed {
    /// The commands to give now, in any order.
    pub changes: Vec<Change>,
    /// At most one of each kind.
    pub problems: Vec<LinkProblem>,
    /// The changes at the source that wait for `delete.grace.ms`.
    pub delayed: Vec<String>,
}

/// A round in which nothing had to be changed. Its result holds until an input changes or a wait ends.
#[derive(Debug)]
struct Idle {
    /// The hash of the catalog, the number of the image, and the step of the link.
    inputs: (u64, BatchNo, u64),
    until: Option<Millis>,
    followed: Followed,
}

/// Follows the catalogs of one link.
#[derive(Debug, Default)]
pub struct Follower {
    pub(crate) waits: Waits,
    pub(crate) seen: Seen,
    /// Counts the comparisons, each of which may change the two above.
    pub(crate) comparisons: u64,
    /// The terms for which the source makes its catalogs. None: the link's own.
    source_terms: Option<Terms>,
    /// How many rounds had too many changes. Each begins elsewhere, so that topics which keep failing do not starve the others.
    full_rounds: usize,
    idle: Option<Idle>,
}

/// The link's terms without this cluster's own topics. The owner can widen the patterns to these, and must gain no rights on them.
pub(crate) fn without_own_topics(image: &MetadataImage, of_link: &Terms) -> Terms {
    let mut terms = of_link.clone();
    let own = image.topics.iter().filter(|topic| topic.is_live() && image.links.of_topic(topic.id).is_none());
    let matched = own.filter(|topic| of_link.selects_topic(&topic.name));
    terms.excluded_topics.0.extend(matched.map(|topic| topic.name.clone()));
    terms
}

/// Kafka keeps no record of deletions, and a cluster that was formatted again with its old id also lacks its ACLs and offsets. Only a
/// topic that it still has shows that it is the same. Without one only denials follow: a new topic would then pass for that proof.
pub(super) fn is_source_lost(image: &MetadataImage, link: &Link, absent: &[&str]) -> bool {
    link.peer_kind == PeerKind::Kafka && !absent.is_empty() && absent.len() == image.links.topics_of(link.id).count()
}

fn lost_source(image: &MetadataImage, link: &Link, absent: &[&str]) -> Option<Followed> {
    let first = absent.first().filter(|_| is_source_lost(image, link, absent))?;
    let what =
        format!("it shows none of the mirrored topics, such as {first}. The copies stay, and only denials follow");
    let mut findings = Findings::default();
    findings.add(Kind::SourceLost, "Kafka", &what);
    Some(Followed { problems: findings.problems(), ..Followed::default() })
}

/// The name under which a change makes a topic appear.
fn new_name<'c>(image: &MetadataImage, change: &'c Change) -> Option<&'c str> {
    let Change::MirrorTopic(topic) = change else { return None };
    image.topics.by_name(&topic.name).is_none().then_some(topic.name.as_str())
}

impl Follower {
    /// Notes the terms for which the source has made its latest catalog.
    pub(crate) fn set_source_terms(&mut self, terms: &Terms) {
        (self.source_terms, self.idle) = (Some(terms.clone()), None);
    }

    /// The terms within which rights are compared. A catalog says nothing of groups, transactional ids and users that its source does
    /// not select: it has a wide permission on them, but not their denials. For topics, see [`Self::guard_copies`].
    fn compared_terms(&self, image: &MetadataImage, link: &Link) -> Terms {
        let mut terms = without_own_topics(image, &link.terms);
        if let Some(theirs) = &self.source_terms {
            terms.groups = terms.groups.intersection(&theirs.groups);
            terms.transactional_ids = terms.transactional_ids.intersection(&theirs.transactional_ids);
            terms.users = terms.users.intersection(&theirs.users);
        }
        terms
    }

    /// Tells a comparison of which copies the catalog says too little: the `absent` ones, and those that the source's terms leave out.
    /// A deleted copy counts for as long as it can be restored.
    fn guard_copies<'a>(
        &self,
        comparison: &mut Comparison<'a>,
        image: &'a MetadataImage,
        link: &Link,
        absent: Vec<&'a str>,
    ) {
        comparison.unlisted = absent;
        let Some(theirs) = &self.source_terms else { return };
        let is_left_out = |name: &&str| link.terms.selects_topic(name) && !theirs.selects_topic(name);
        let restorable = image.topics.deleted().filter(|topic| topic.is_restorable());
        comparison.unlisted.extend(restorable.map(|topic| topic.name.as_str()).filter(is_left_out));
        comparison.left_out = comparison.unlisted.iter().copied().filter(is_left_out).collect();
    }

    /// Whether a new topic has to wait until the source lists its ACLs. It need not if the operator manages them here.
    fn lacks_acls(&self, image: &MetadataImage, catalog: &Catalog, name: &str, findings: &mut Findings) -> bool {
        let here = &image.access.authorizer;
        let is_unprotected = here.allows_without_acl && !here.acls.covers(ResourceType::Topic, name);
        let waits = !catalog.acls_missing.is_empty() && (is_unprotected || self.seen.has_acls());
        if waits {
            let what = format!("it is not copied without its ACLs: {}", catalog.acls_missing);
            findings.add(Kind::UnusableTopic, &format!("topic {name}"), &what);
        }
        waits
    }

    /// Names the passwords that only this cluster has, if there are any. It relies on no memory of what the link has copied or removed.
    pub(crate) fn extra_passwords(&self, image: &MetadataImage, link: &Link, catalog: &Catalog) -> Option<String> {
        let (terms, mut findings) = (self.compared_terms(image, link), Findings::default());
        let all = Comparison::new(image, &terms, catalog, &mut findings).extra_passwords();
        let mut named: Vec<String> = all.iter().take(FINDINGS_LISTED_MAX).map(|one| shown(one)).collect();
        let rest = all.len() - named.len();
        named.extend((rest > 0).then(|| format!("and {rest} more")));
        (!named.is_empty()).then(|| named.join(", "))
    }

    /// The next changes of the passwords and ACLs alone.
    pub(crate) fn follow_rights(&mut self, image: &MetadataImage, link: &Link, catalog: &Catalog) -> Vec<Change> {
        let (terms, mut findings) = (self.compared_terms(image, link), Findings::default());
        self.comparisons += 1;
        let mut comparison = Comparison::new(image, &terms, catalog, &mut findings);
        let absent = topics::unlisted(image, link, catalog);
        if is_source_lost(image, link, &absent) {
            return comparison.denials().into_iter().map(Change::MirrorAccess).collect();
        }
        self.guard_copies(&mut comparison, image, link, absent);
        comparison.rights(&mut self.seen).into_iter().map(Change::MirrorAccess).collect()
    }

    /// Compares the image with the owner's latest catalog. `now_ms` is from a monotonic clock. A link that does not copy changes nothing.
    pub fn follow(&mut self, image: &MetadataImage, link: &Link, catalog: &Catalog, now_ms: Millis) -> Followed {
        if !link.state.copies() {
            *self = Self::default();
            return Followed::default();
        }
        let inputs = (catalog.hash, image.batch_no, link.step);
        if let Some(idle) =
            self.idle.as_ref().filter(|idle| idle.inputs == inputs && idle.until.is_none_or(|until| now_ms < until))
        {
            return idle.followed.clone();
        }
        let absent = topics::unlisted(image, link, catalog);
        if let Some(followed) = lost_source(image, link, &absent) {
            return Followed { changes: self.follow_rights(image, link, catalog), ..followed };
        }
        let (mut findings, mut round) =
            (Findings::default(), Round::new(image, std::mem::take(&mut self.waits), now_ms));
        let mut changes = topics::changes(image, link, catalog, &mut round, &mut findings);
        topics::note_restorable(image, link, &mut round);
        let terms = self.compared_terms(image, link);
        self.comparisons += 1;
        let mut comparison = Comparison::new(image, &terms, catalog, &mut findings);
        self.guard_copies(&mut comparison, image, link, absent);
        comparison.note_incomplete(link.peer_kind);
        let access = comparison.changes(&mut self.seen);
        if !image.access.authorizer.is_open || link.access.suspended.is_open {
            let mut waits = |name: &str| {
                self.lacks_acls(image, catalog, name, &mut findings)
                    || self.seen.unsettled.covers(ResourceType::Topic, name)
            };
            changes.retain(|change| !new_name(image, change).is_some_and(&mut waits));
        }
        if changes.len() > TOPIC_CHANGES_MAX {
            let first = self.full_rounds.wrapping_mul(TOPIC_CHANGES_MAX) % changes.len();
            self.full_rounds = self.full_rounds.wrapping_add(1);
            changes.rotate_left(first);
            changes.truncate(TOPIC_CHANGES_MAX);
        }
        changes.extend(access.into_iter().map(Change::MirrorAccess));
        let Round { waits, due_at, mut delayed, unlisted, .. } = round;
        delayed.extend((unlisted > 0).then(|| format!("and {unlisted} more")));
        let followed = Followed { changes, problems: findings.problems(), delayed };
        self.waits = waits;
        self.idle = (followed.changes.is_empty() && catalog.hash != 0).then(|| Idle {
            inputs,
            until: due_at,
            followed: followed.clone(),
        });
        followed
    }
}
