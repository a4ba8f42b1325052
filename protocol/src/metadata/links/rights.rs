//! Which of a cluster's own ACLs and settings do not count for the topics, groups and transactional ids of a link.
//!
//! A mirror has its owner's ACLs, but its own may allow more. A link never deletes those, because they also govern what is outside it. It
//! *suspends* them for its own resources, so that copying goes on and everybody keeps the rights that the owner gives.

use super::{Link, Terms};
use crate::limits::LINK_WIDER_ACLS_MAX;
use crate::metadata::image::MetadataImage;
use access::{Acl, Acls, Authorizer, CLUSTER, Operation, Principal, Requester, ResourceType};
use std::borrow::Cow;

/// Settings and ACLs by which a cluster may allow more than the owner of a link.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct WiderRights {
    /// `authorization.enable=false`.
    pub is_open: bool,
    /// `allow.everyone.if.no.acl.found=true`.
    pub allows_without_acl: bool,
    /// A list that has reached [`LINK_WIDER_ACLS_MAX`] stands for all ACLs.
    pub acls: Vec<Acl>,
}

impl WiderRights {
    pub fn has_all_acls(&self) -> bool {
        self.acls.len() >= LINK_WIDER_ACLS_MAX
    }

    pub fn has_acl(&self, acl: &Acl) -> bool {
        self.has_all_acls() || self.acls.contains(acl)
    }

    /// Whether a cluster has one of these. Settings are suspended before anybody chooses them.
    pub fn occur_in(&self, here: &Authorizer) -> bool {
        (self.is_open && here.is_open) || (self.allows_without_acl && here.allows_without_acl) || !self.acls.is_empty()
    }
}

/// What one end of a link does about wider rights. Unlike the terms, the other end never takes it over.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct LinkAccess {
    /// False in a link of release 0.3, and after a mirror has created or widened one with `--allow-wider-access`: what the next
    /// comparison finds is accepted.
    pub is_guarded: bool,
    pub accepted: WiderRights,
    pub suspended: WiderRights,
    /// No records are copied, because the owner's ACLs are missing: the cluster was fenced, or keeps a topic that the owner has excluded.
    pub awaits_acls: bool,
}

impl Terms {
    /// Whether the link has this resource.
    pub fn selects(&self, resource: ResourceType, name: &str) -> bool {
        match resource {
            ResourceType::Topic => self.selects_topic(name),
            ResourceType::Group => self.groups.matches(name),
            ResourceType::TransactionalId => self.transactional_ids.matches(name),
            _ => false,
        }
    }
}

/// Whether an ACL singles the user out as an administrator or as a peer's login. A link restricts neither.
pub fn is_exempt(here: &Authorizer, user: &Principal) -> bool {
    let may = |principal: &Principal, operation| {
        here.acls.decide(Requester { principal, address: None }, operation, ResourceType::Cluster, CLUSTER).is_allowed()
    };
    [Operation::Alter, Operation::ClusterAction].into_iter().any(|to| may(user, to) && !may(&Principal::everyone(), to))
}

impl MetadataImage {
    /// Changes with the cluster's authorizer, and with what links suspend of it.
    pub fn rights_fingerprint(&self) -> u64 {
        let here = &self.access.authorizer;
        let suspending = self.links.iter().filter(|link| link.access.suspended.occur_in(here));
        suspending.fold(here.fingerprint(), |sum, link| sum.rotate_left(17) ^ link.id.0.as_u64_pair().1 ^ link.step)
    }

    /// Whether a link suspends rights on the topic of this name.
    pub fn has_suspended_rights(&self, topic: &str) -> bool {
        self.links.selecting(topic).is_some_and(|link| link.access.suspended.occur_in(&self.access.authorizer))
    }

    /// The authorizer for one resource: the cluster's, without what a link has suspended. With a `user`, it holds only for that one.
    pub fn authorizer_for(&self, user: Option<&Principal>, resource: ResourceType, name: &str) -> Cow<'_, Authorizer> {
        let here = &self.access.authorizer;
        if self.links.is_empty() {
            return Cow::Borrowed(here);
        }
        let restricts = |link: &&Link| link.access.suspended.occur_in(here) && link.terms.selects(resource, name);
        let is_local_topic = || {
            resource == ResourceType::Topic
                && self.topics.by_name(name).is_some_and(|topic| self.links.of_topic(topic.id).is_none())
        };
        let applies = || !is_local_topic() && !user.is_some_and(|user| is_exempt(here, user));
        let Some(link) = self.links.iter().find(restricts).filter(|_| applies()) else {
            return Cow::Borrowed(here);
        };
        let (suspended, mut narrowed) = (&link.access.suspended, here.clone());
        narrowed.is_open &= !suspended.is_open;
        // A suspended ACL still closes its resources to the others.
        narrowed.allows_without_acl &= !suspended.allows_without_acl && !here.acls.covers(resource, name);
        if suspended.has_all_acls() {
            narrowed.acls = Acls::default();
        }
        let everyone = Principal::everyone();
        for acl in &suspended.acls {
            if acl.principal == everyone || user.is_none_or(|user| acl.principal == *user) {
                narrowed.acls.remove(acl);
            }
        }
        Cow::Owned(narrowed)
    }
}
