//! Decides which of this cluster's ACLs and settings a link suspends, and which an operator has accepted. Brokers enforce the result.
//!
//! It judges the ACLs as they will be once the catalog has been followed, so a change that is merely on its way suspends nothing. What
//! the source does not reveal counts as refused, and a source that fails to list its ACLs lifts no suspension.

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
use protocol::rpc::pb::admin::v1 as wire;
use protocol::rpc::pb::link::v1::{Authorization, Catalog};

/// The access of a new end of a link.
pub(crate) fn initial(image: &MetadataImage, allows_wider_access: bool) -> LinkAccess {
    LinkAccess {
        is_guarded: !allows_wider_access && image.cluster.allows(Feature::LinkAccess),
        ..LinkAccess::default()
    }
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

/// The access of a mirror whose owner has made `catalog` for the terms `theirs`.
pub(crate) fn compared(image: &MetadataImage, link: &Link, catalog: &Catalog, theirs: &Terms) -> LinkAccess {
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
    let (mut wider, lacks_denials) = comparison.wider_acls();
    // The source no longer says who may read a topic that it does not list.
    let opens_unlisted = |acl: &Acl| {
        unlisted.iter().any(|name| acls::is_about(acl, ResourceType::Topic, name))
            && !catalog.acls.contains(&wire::Acl::from(acl))
    };
    wider
        .extend(next.suspended.acls.iter().filter(|acl| !is_complete || lacks_denials || opens_unlisted(acl)).cloned());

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
    let suspended = match source {
        Authorization::Unspecified if !is_complete => next.suspended,
        _ if next.accepted.is_open || (shows_nothing && here.is_open && !next.suspended.is_open) => {
            WiderRights::default()
        }
        _ => WiderRights {
            is_open: may_enforce,
            allows_without_acl: hides_default && !next.accepted.allows_without_acl,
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
    Some(format!("the link suspends rights that its source is not known to give ({rights})"))
}

pub(crate) fn cure(link: &Link) -> String {
    format!("remove these rights here, or accept them with `seawall link alter {} --allow-wider-access`", link.name)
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
