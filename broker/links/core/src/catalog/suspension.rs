//! Decides which of this cluster's ACLs and settings a link suspends, and which an operator has accepted. Brokers enforce the result.
//!
//! It judges the ACLs as they will be once the catalog has been followed, so a change that is merely on its way suspends nothing. What
//! the source does not reveal counts as refused, and a source that fails to list its ACLs lifts no suspension. The controller
//! suspends every right that an operator adds at a mirror, so such a right counts only once it has been compared here.

use super::findings::{Findings, shown};
use super::follower::{is_source_lost, without_own_topics};
use super::rights::Comparison;
use super::{acls, selects_more, topics};
use crate::limits::FINDINGS_NAMED_MAX;
use access::{Acl, Authorizer, ResourceType};
use protocol::limits::LINK_WIDER_ACLS_MAX;
use protocol::metadata::configs::{ALLOW_WITHOUT_ACL, AUTHORIZATION};
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkAccess, Terms, WiderRights};
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::admin::v1 as wire;
use protocol::rpc::pb::link::v1::{Authorization, Catalog};
use std::collections::BTreeSet;

/// The access of a new end of a link.
pub(crate) fn initial(image: &MetadataImage, allows_wider_access: bool) -> LinkAccess {
    LinkAccess {
        is_guarded: !allows_wider_access && image.cluster.allows(Feature::LinkAccess),
        ..LinkAccess::default()
    }
}

/// The access with which a cluster begins to copy. Until the first comparison, the owner is taken to refuse what this cluster does.
pub(crate) fn of_new_mirror(image: &MetadataImage, mut access: LinkAccess) -> LinkAccess {
    access.suspended.is_open |= access.is_guarded && !image.access.authorizer.is_open;
    access
}

/// Those of the rights that the cluster has.
fn present(rights: &WiderRights, here: &Authorizer) -> WiderRights {
    WiderRights {
        is_open: rights.is_open && here.is_open,
        allows_without_acl: rights.allows_without_acl && here.allows_without_acl,
        acls: rights.acls.iter().filter(|acl| rights.has_all_acls() || here.acls.contains(acl)).cloned().collect(),
    }
}

/// The access of a link that has nothing to compare with. A suspension then lasts as long as its cause, also after a failover.
pub(crate) fn carried_on(image: &MetadataImage, link: &Link) -> LinkAccess {
    let (old, here) = (&link.access, &image.access.authorizer);
    let (accepted, suspended) = (present(&old.accepted, here), present(&old.suspended, here));
    if link.state.copies() {
        LinkAccess { accepted, suspended: WiderRights { acls: suspended.acls, ..old.suspended }, ..*old }
    } else {
        LinkAccess { accepted, suspended, ..initial(image, false) }
    }
}

fn add_acls(rights: &mut WiderRights, more: Vec<Acl>) {
    let all: BTreeSet<Acl> = rights.acls.drain(..).chain(more).collect();
    rights.acls = all.into_iter().take(LINK_WIDER_ACLS_MAX).collect();
}

/// The access of a link that gets `terms` with `--allow-wider-access`. What is wider on resources that a mirror adds is not known yet.
pub(crate) fn accepted(image: &MetadataImage, link: &Link, terms: &Terms) -> LinkAccess {
    let LinkAccess { is_guarded, mut accepted, mut suspended, .. } = link.access.clone();
    let found = present(&suspended, &image.access.authorizer);
    accepted.is_open |= found.is_open;
    accepted.allows_without_acl |= found.allows_without_acl;
    add_acls(&mut accepted, found.acls);
    suspended.is_open &= !found.is_open;
    suspended.allows_without_acl &= !found.allows_without_acl;
    suspended.acls.clear();
    let widens_mirror = link.state.copies() && selects_more(&link.terms, terms);
    LinkAccess { is_guarded: is_guarded && !widens_mirror, accepted, suspended, awaits_acls: false }
}

/// The access of a mirror whose owner has made `catalog` for the terms `theirs`. Permissions that cannot be compared are suspended, too.
pub(crate) fn decide(image: &MetadataImage, link: &Link, catalog: &Catalog, theirs: &Terms) -> LinkAccess {
    let (mut next, mut unlisted) = (compared(image, link, catalog, theirs), topics::unlisted(image, link, catalog));
    let is_complete = catalog.acls_missing.is_empty() && !is_source_lost(image, link, &unlisted);
    // A topic that the owner has excluded or deleted is about to leave the link.
    let is_deleted = |name: &str| {
        image.topics.by_name(name).is_some_and(|topic| catalog.deleted_topics.contains(&topic_id_bytes(topic.id)))
    };
    unlisted.retain(|name| theirs.selects_topic(name) && !is_deleted(name));
    // That setting is suspended whenever the source may refuse somebody.
    if !next.is_guarded || !next.suspended.is_open || (is_complete && unlisted.is_empty()) {
        return next;
    }
    let terms = without_own_topics(image, &link.terms);
    // A new mirror is guarded from the start, and gets its first topic only after a comparison.
    let is_first = !link.access.suspended.is_open || image.links.topics_of(link.id).next().is_none();
    let is_doubtful = |acl: &Acl| {
        if is_complete {
            return unlisted.iter().any(|name| acls::is_about(acl, ResourceType::Topic, name));
        }
        // Without an earlier comparison, it can only tell which ACLs are too wide to be copies.
        is_first && acls::narrow(&terms, acl).0 != acls::Fit::Inside
    };
    let mut doubtful = Comparison::new(image, &terms, catalog, &mut Findings::default()).own_permissions();
    doubtful.retain(|acl| is_doubtful(acl) && !next.accepted.has_acl(acl));
    add_acls(if link.access.is_guarded { &mut next.suspended } else { &mut next.accepted }, doubtful);
    next
}

/// The part of [`decide`] that follows from what the catalog says.
fn compared(image: &MetadataImage, link: &Link, catalog: &Catalog, theirs: &Terms) -> LinkAccess {
    let (here, mut next) = (&image.access.authorizer, carried_on(image, link));
    let unlisted = topics::unlisted(image, link, catalog);
    if !image.cluster.allows(Feature::LinkAccess) || is_source_lost(image, link, &unlisted) {
        return next;
    }
    let (is_complete, lacks_terms) = (catalog.acls_missing.is_empty(), selects_more(theirs, &link.terms));
    let (terms, mut findings) =
        (without_own_topics(image, if lacks_terms { theirs } else { &link.terms }), Findings::default());
    let mut comparison = Comparison::new(image, &terms, catalog, &mut findings);
    comparison.unlisted.clone_from(&unlisted);
    let (mut wider, is_pending) = comparison.wider_acls();
    // The source no longer says who may read a topic that it does not list. One that its terms leave out is not even compared, and
    // could leave the link before its denials have been copied.
    let opens_unlisted = |acl: &Acl| {
        let mut opened = unlisted.iter().filter(|name| acls::is_about(acl, ResourceType::Topic, name));
        opened.any(|name| !theirs.selects_topic(name) || !catalog.acls.contains(&wire::Acl::from(acl)))
    };
    wider.extend(next.suspended.acls.iter().filter(|acl| !is_complete || is_pending || opens_unlisted(acl)).cloned());

    let source = catalog.authorization();
    let may_enforce = !matches!(source, Authorization::Off | Authorization::NoAuthorizer);
    let hides_default = matches!(source, Authorization::Unspecified | Authorization::UnknownDefault);
    if !next.is_guarded {
        if lacks_terms || !is_complete {
            return next;
        }
        (next.accepted.is_open, next.accepted.allows_without_acl) = (here.is_open, here.allows_without_acl);
    }
    if !next.is_guarded || (next.accepted.has_all_acls() && is_complete) {
        next.accepted.acls = wider.iter().take(LINK_WIDER_ACLS_MAX).cloned().collect();
    }
    next.accepted.is_open &= may_enforce;
    next.accepted.allows_without_acl &= hides_default;
    // Two clusters without authorization must not close their link because one is old, or has missed an answer.
    let shows_nothing = source == Authorization::Unspecified && catalog.acls.is_empty();
    let may_lack_acl = is_pending || unlisted.iter().any(|name| !here.acls.covers(ResourceType::Topic, name));
    let suspended = match source {
        Authorization::Unspecified if !is_complete => next.suspended,
        _ if next.accepted.is_open || (shows_nothing && here.is_open && !next.suspended.is_open) => {
            WiderRights::default()
        }
        _ => WiderRights {
            is_open: may_enforce,
            allows_without_acl: (hides_default || (may_lack_acl && next.suspended.allows_without_acl))
                && !next.accepted.allows_without_acl,
            acls: wider.into_iter().filter(|acl| !next.accepted.has_acl(acl)).take(LINK_WIDER_ACLS_MAX).collect(),
        },
    };
    LinkAccess { is_guarded: true, suspended, ..next }
}

/// Those of the rights that the cluster has, in words.
pub(crate) fn describe(image: &MetadataImage, rights: &WiderRights) -> Vec<String> {
    let rights = present(rights, &image.access.authorizer);
    let general = [
        rights.is_open.then(|| format!("{AUTHORIZATION}=false")),
        rights.allows_without_acl.then(|| format!("{ALLOW_WITHOUT_ACL}=true")),
        rights.has_all_acls().then(|| format!("all ACLs, since {LINK_WIDER_ACLS_MAX} or more are wider")),
    ];
    general.into_iter().flatten().chain(rights.acls.iter().map(|acl| shown(&acls::describe(acl)))).collect()
}

/// The first of [`describe`] in one phrase. None if the cluster has none of the rights.
pub(crate) fn summary(image: &MetadataImage, rights: &WiderRights) -> Option<String> {
    let mut named = describe(image, rights);
    let rest = named.len().saturating_sub(FINDINGS_NAMED_MAX);
    named.truncate(FINDINGS_NAMED_MAX);
    named.extend((rest > 0).then(|| format!("and {rest} more")));
    (!named.is_empty()).then(|| named.join(", "))
}

/// What the link suspends, if anything.
pub(crate) fn finding(image: &MetadataImage, link: &Link) -> Option<String> {
    let rights = summary(image, &link.access.suspended)?;
    let suspended = &link.access.suspended;
    let effect = if suspended.has_all_acls() {
        ", so only administrators can use its topics"
    } else if suspended.is_open && image.access.authorizer.is_open {
        ", so its clients and the other cluster's login need ACLs here"
    } else {
        ""
    };
    Some(format!("the link suspends rights that its source is not known to give ({rights}){effect}"))
}

pub(crate) fn cure(link: &Link) -> String {
    let accept = format!("`seawall link alter {} --allow-wider-access`", link.name);
    if link.access.suspended.has_all_acls() {
        // The list does not name them all, so without an owner to compare with it never shrinks.
        return format!("remove the ACLs here that allow too much, and then accept the rest with {accept}");
    }
    format!("remove these rights here, or accept them with {accept}")
}

/// The [`finding`] with its [`cure`].
pub(crate) fn notice(image: &MetadataImage, link: &Link) -> Option<String> {
    Some(format!("{}; {}", finding(image, link)?, cure(link)))
}

/// Why the link must not get these terms: a suspension ends for whatever leaves it.
pub(crate) fn keeps_from(image: &MetadataImage, link: &Link, terms: &Terms) -> Option<String> {
    let notice = notice(image, link).filter(|_| selects_more(terms, &link.terms))?;
    Some(format!("nothing can leave link {} while {notice}", link.name))
}
