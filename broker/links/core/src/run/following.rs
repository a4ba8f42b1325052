//! Keeps the owner's latest catalog at a mirror, and gives the controller the changes that [`Follower`] finds for it.
//!
//! Invariant: a catalog is followed only once the link's record suspends the rights that go beyond it, so no topic appears before that.

use access::Credentials;
use protocol::ids::{BatchNo, TopicId};
use protocol::metadata::configs::FOLLOW_KAFKA_DELETIONS;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkAccess, LinkState, Terms};
use protocol::metadata::record::ConfigResource;
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::admin::v1::LinkProblem;
use protocol::rpc::pb::link::v1::{Catalog, SyncRequest};
use std::collections::{BTreeMap, BTreeSet};

use super::shared::Shared;
use super::{inventory, is_kafka, recovery_losses};
use crate::catalog::{Follower, suspension, without_own_topics};
use crate::context::{Cx, Trouble, topics_of};
use crate::lane::Lane;
use crate::limits::{DELETED_TOPICS_MAX, FOLLOWS_MAX};
use crate::stored::StoredCut;

/// What a comparison of rights depends on, apart from the catalog.
#[derive(Debug, Default, PartialEq, Eq)]
struct Inputs {
    authorizer: u64,
    credentials: Credentials,
    step: u64,
    can_suspend: bool,
    /// The link's terms without this cluster's own topics.
    terms: Terms,
}

#[derive(Debug, Default)]
pub(super) struct Following {
    pub(super) catalog: Option<Catalog>,
    /// The terms for which the owner has made it.
    pub(super) catalog_terms: Terms,
    /// What the link's record should say, given `inputs`.
    access: Option<LinkAccess>,
    inputs: Inputs,
    /// The image from which `inputs` were read.
    inputs_batch: Option<BatchNo>,
    /// The passwords or ACLs here may differ from the catalog's.
    must_follow_rights: bool,
    pub(super) follower: Follower,
    follows_left: u8,
    /// Everything in the catalog that can be applied here has been.
    pub(super) is_catalog_applied: bool,
    pub(super) catalog_lane: Lane,
    pub(super) problems: Vec<LinkProblem>,
    pub(super) delayed: Vec<String>,
    /// The passwords that the owner lacks. Those that the link removes are gone before this has lasted.
    pub(super) extra_passwords: Trouble,
}

impl Following {
    pub(super) fn load(cx: &Cx) -> Self {
        Self { follower: inventory::load(cx), ..Self::default() }
    }

    /// Tells the owner which catalog this is, and asks Kafka about the topics that it lacks.
    pub(super) fn describe_catalog(&self, cx: &Cx, request: &mut SyncRequest) {
        let Some(catalog) = &self.catalog else { return };
        (request.catalog_hash, request.is_applying_catalog) = (catalog.hash, !self.is_catalog_applied);
        if is_kafka(cx.link) && cx.image.config_value(ConfigResource::Cluster, FOLLOW_KAFKA_DELETIONS) == Some("true") {
            let listed: BTreeSet<_> = catalog.topics.iter().map(|topic| &topic.topic_id).collect();
            let all = cx.image.links.topics_of(cx.link.id).map(topic_id_bytes);
            request.unlisted_topics = all.filter(|id| !listed.contains(id)).take(DELETED_TOPICS_MAX).collect();
        }
    }

    /// Takes an answer of the owner, which has a catalog only if that has changed. Returns the topics that are deleted in either cluster.
    pub(super) fn received(&mut self, cx: &mut Cx, catalog: Option<Catalog>, theirs: &Terms) -> BTreeSet<TopicId> {
        // The new catalog is younger than the answer's cut, so it may list a topic that was restored in between.
        let mut deleted = deleted_topics(cx, self.catalog.as_ref());
        if catalog.is_some() || self.catalog_terms != *theirs {
            (self.catalog_terms, self.access) = (theirs.clone(), None);
            self.follower.set_source_terms(theirs);
        }
        // The owner names them only until it hears that this catalog has arrived.
        if let Some(catalog) = catalog.as_ref().filter(|catalog| !catalog.removed_rights.is_empty()) {
            let terms = without_own_topics(cx.image, &cx.link.terms);
            self.follower.seen.add_removed(&catalog.removed_rights, cx.image, &terms);
            inventory::save(cx, &mut self.follower, catalog);
        }
        if catalog.is_some() {
            deleted.extend(deleted_topics(cx, catalog.as_ref()));
            (self.catalog, self.is_catalog_applied) = (catalog, false);
        }
        self.follows_left = FOLLOWS_MAX;
        deleted
    }

    /// What the link's record should say about wider rights.
    pub(super) fn access(&self, image: &MetadataImage, link: &Link) -> LinkAccess {
        match self.access.as_ref().filter(|_| link.state.copies()) {
            Some(access) => {
                let awaits_acls =
                    (access.awaits_acls && self.must_follow_rights) || self.keeps_excluded_topic(image, link);
                LinkAccess { awaits_acls, ..access.clone() }
            }
            None => suspension::carried_on(image, link),
        }
    }

    /// Whether a suspension keeps a topic in the link that the owner has taken out, and whose permissions it no longer sends.
    fn keeps_excluded_topic(&self, image: &MetadataImage, link: &Link) -> bool {
        let theirs = &self.catalog_terms;
        link.access.suspended.occur_in(&image.access.authorizer)
            && theirs.revision >= link.terms.revision
            && *theirs != link.terms
            && topics_of(image, link.id).any(|topic| !theirs.selects_topic(&topic.name))
    }

    pub(super) fn advance(&mut self, cx: &mut Cx, shared: &mut Shared) {
        let link = cx.link;
        let Some(catalog) = self.catalog.as_ref().filter(|_| link.state.copies()) else { return };
        if self.inputs_batch.replace(cx.image.batch_no) != Some(cx.image.batch_no) {
            let inputs = Inputs {
                authorizer: cx.image.access.authorizer.fingerprint(),
                credentials: cx.image.access.credentials.clone(),
                step: link.step,
                can_suspend: cx.image.cluster.allows(Feature::LinkAccess),
                terms: without_own_topics(cx.image, &link.terms),
            };
            self.access.take_if(|_| inputs != self.inputs);
            self.inputs = inputs;
        }
        if self.access.is_none() {
            self.must_follow_rights = true;
            match self.follower.extra_passwords(cx.image, link, catalog) {
                Some(names) => self.extra_passwords.note(cx.now, names),
                None => self.extra_passwords.clear(),
            }
        }
        let compare = || suspension::decide(cx.image, link, catalog, &self.catalog_terms);
        if *self.access.get_or_insert_with(compare) != link.access || !self.catalog_lane.is_ready(cx) {
            return;
        }
        // Passwords and ACLs follow also while the link is paused or cut off, because the copies can be read then, too.
        let is_idle = self.follows_left == 0 || link.terms.is_paused;
        if self.must_follow_rights && self.inputs.can_suspend && (is_idle || link.access.awaits_acls) {
            let changes = self.follower.follow_rights(cx.image, link, catalog);
            inventory::save(cx, &mut self.follower, catalog);
            if !changes.is_empty() {
                recovery_losses::note_changes(cx, shared, catalog, &changes);
                return self.catalog_lane.submit(cx, changes);
            }
            self.must_follow_rights = false;
        }
        if is_idle {
            return;
        }
        let comparisons = self.follower.comparisons;
        let followed = self.follower.follow(cx.image, link, catalog, cx.now.mono);
        if self.follower.comparisons != comparisons {
            inventory::save(cx, &mut self.follower, catalog);
        }
        recovery_losses::note_changes(cx, shared, catalog, &followed.changes);
        super::adoptions::note_changes(cx, shared, &followed.changes);
        (self.problems, self.delayed) = (followed.problems, followed.delayed);
        let was_applied = std::mem::replace(&mut self.is_catalog_applied, followed.changes.is_empty());
        self.must_follow_rights &= !self.is_catalog_applied;
        self.follows_left = if self.is_catalog_applied { 0 } else { self.follows_left - 1 };
        self.catalog_lane.submit(cx, followed.changes);
        if self.is_catalog_applied && !was_applied {
            // A copy that has been deleted may have been the reason for a suspension.
            self.access.take_if(|access| access.suspended.occur_in(&cx.image.access.authorizer));
            // New topics may be all that a cut waits for, and the catalog all that a switchover waits for.
            shared.surveys.begin_by(0);
            shared.peer.is_urgent |= link.state == LinkState::TakingOver && self.has_everything(shared);
        }
    }

    /// Whether the mirror could take over without losing anything.
    pub(super) fn has_everything(&self, shared: &Shared) -> bool {
        let is_whole = |cut: &StoredCut| cut.head.is_last && cut.incomplete.is_empty();
        shared.cut.as_ref().is_some_and(is_whole) && self.is_catalog_applied
    }
}

/// The topics of a link that are deleted here, or at the source if there is a catalog.
pub(super) fn deleted_topics(cx: &Cx, catalog: Option<&Catalog>) -> BTreeSet<TopicId> {
    let here = cx.image.topics.deleted().filter(|topic| cx.link.terms.selects_topic(&topic.name));
    let there = catalog.into_iter().flat_map(|catalog| &catalog.deleted_topics).filter_map(|id| topic_id(id).ok());
    here.map(|topic| topic.id).chain(there).collect()
}

/// The names of the topics that a cut leaves out.
pub(super) fn topics_left_out(catalog: Option<&Catalog>, image: &MetadataImage, cut: &StoredCut) -> Vec<String> {
    let listed = catalog.into_iter().filter(|_| !cut.incomplete.is_empty()).flat_map(|catalog| &catalog.topics);
    let there: BTreeMap<&[u8], &String> = listed.map(|topic| (&topic.topic_id[..], &topic.name)).collect();
    let name = |id: &TopicId| {
        let here = image.topics.get(*id).filter(|topic| topic.is_live());
        // One that is in neither place has been deleted.
        here.map(|topic| &topic.name).or_else(|| there.get(&id.0.as_bytes()[..]).copied()).cloned()
    };
    let restored = cut.deleted.difference(&cut.incomplete).filter(|id| image.links.of_topic(**id).is_some());
    cut.incomplete.iter().chain(restored).filter_map(name).collect()
}
