//! Tells the controller when it may purge deleted topics. That includes those in no link, which may have had another name.
//!
//! No topic goes before the witness of its deletion is committed, because commands wait for the log.
//!
//! Invariant: a mirror lets a topic go only once the owner has said that it cannot restore it, since silence may hide a restore. After a
//! failover the operator has `delete.grace.ms` to repeat such a restore.

use bytes::Bytes;
use protocol::ids::Millis;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState};
use protocol::metadata::record::ConfigResource;
use protocol::metadata::topics::Topic;
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::admin::v1::{PurgeCopies, change_link_request::Change};
use protocol::rpc::pb::link::v1::Catalog;
use protocol::rpc::pb::links::v1::SwitchKind;
use std::collections::BTreeSet;

use super::problems::first_of;
use super::role::Role;
use super::shared::Shared;
use super::witness;
use crate::context::{Cx, numbered};
use crate::lane::Lane;
use crate::limits::{FINDINGS_LISTED_MAX, ROUND_MS, TOPIC_CHANGES_MAX};
use crate::stored::Starts;

/// It sets no timer, because surveys cause steps often enough.
#[derive(Debug, Default)]
pub(super) struct DeletedCopies {
    pub(super) lane: Lane,
    next_at: Millis,
}

impl DeletedCopies {
    pub(super) fn advance(&mut self, cx: &mut Cx, shared: &Shared, role: &Role) {
        if !cx.is_due(self.next_at) || !self.lane.is_ready(cx) {
            return;
        }
        self.next_at = cx.now.mono + ROUND_MS;
        let released = released(cx, shared, role).into_iter().take(TOPIC_CHANGES_MAX);
        let topic_ids: Vec<_> = released.map(|topic| topic_id_bytes(topic.id)).collect();
        if !topic_ids.is_empty() {
            self.lane.submit(cx, vec![Change::PurgeCopies(PurgeCopies { topic_ids })]);
        }
    }
}

fn kept<'a>(image: &'a MetadataImage, link: &Link, is_wanted: impl Fn(&Topic) -> bool) -> Vec<&'a Topic> {
    let is_kept = |topic: &Topic| image.link_keeping(topic).is_some_and(|keeping| keeping.id == link.id);
    image.topics.deleted().filter(|topic| is_kept(topic) && is_wanted(topic)).collect()
}

/// Splits topics into those that the source has or can restore, and the others.
fn split<'a>(topics: Vec<&'a Topic>, catalog: &Catalog) -> (Vec<&'a Topic>, Vec<&'a Topic>) {
    if topics.is_empty() {
        return Default::default();
    }
    let purged: BTreeSet<&Bytes> = catalog.purged_topics.iter().collect();
    let restorable = catalog.deleted_topics.iter().filter(|id| !purged.contains(id));
    let there: BTreeSet<&Bytes> = catalog.topics.iter().map(|topic| &topic.topic_id).chain(restorable).collect();
    topics.into_iter().partition(|topic| there.contains(&topic_id_bytes(topic.id)))
}

fn released<'a>(cx: &Cx<'a>, shared: &Shared, role: &Role) -> Vec<&'a Topic> {
    let grace_ms = cx.image.config_number(ConfigResource::Cluster, "delete.grace.ms").unwrap_or(Millis::MAX);
    let now = cx.now.wall.max(0).unsigned_abs();
    let is_over = |since: u64| since.saturating_add(grace_ms) <= now;
    let mut due = kept(cx.image, cx.link, |topic| topic.deleted_ms().is_some_and(is_over));
    let switched = shared.switches.latest.as_ref().map_or(0, |it| it.report.began_ms.saturating_add(it.report.took_ms));
    // The controller checks a deletion's age again, but not that of the switch.
    let reached = cx.now.gaps.time_for(grace_ms, cx.now.earliest);
    let is_switch_over = switched.saturating_add(grace_ms) <= reached.max(0).unsigned_abs();
    let mut released = match role.mirror().zip(role.catalog()) {
        Some((mirror, catalog)) if cx.link.state.copies() => {
            due.retain(|topic| mirror.following.catalog_terms.selects_topic(&topic.name));
            split(due, catalog).1
        }
        _ if cx.link.state == LinkState::Owning && is_switch_over => due,
        _ => Vec::new(),
    };
    let are_all_noted = witness::are_all_current(cx);
    released.extend(cx.image.topics.deleted().filter(|topic| {
        // A date in the future shows a wrong clock. The controller can still tell when the time is over.
        topic.deleted_ms().is_some_and(|since| is_over(since) || since > now)
            && cx.image.link_purging(topic).map_or(are_all_noted, |link| link.id == cx.link.id)
            && cx.image.link_keeping(topic).is_none()
    }));
    released.sort_by_key(|topic| topic.deleted_ms());
    released
}

fn names(topics: &[&Topic]) -> Option<String> {
    Some(first_of(&topics.first()?.name, topics.len()))
}

/// What a switch says about the deleted copies that can still be restored. The last cuts have not covered them.
pub(super) fn warning(cx: &Cx, catalog: Option<&Catalog>, kind: SwitchKind) -> Option<String> {
    let mut topics = kept(cx.image, cx.link, Topic::is_restorable);
    if let Some(catalog) = catalog {
        let (there, others) = split(topics, catalog);
        let was_mirrored =
            |topic: &&Topic| numbered(topic).any(|(at, _)| cx.image.links.foreign_log(at).own_from.0 > 0);
        topics = there.into_iter().chain(others.into_iter().filter(was_mirrored)).collect();
    }
    let cure = match kind {
        SwitchKind::Switchover => "if you need it, restore it at the owner before the switch",
        _ => {
            "if the source has restored it since, restore it here within delete.grace.ms, and before the resync, with --allow-incomplete-copy"
        }
    };
    let has_trimmed = topics.iter().any(|topic| Starts::of(cx, topic.id) != Starts::default());
    let also = if has_trimmed { ", or have some that the source has trimmed" } else { "" };
    Some(format!("topic {} stays deleted, and its copy may lack the last records{also}; {cure}", names(&topics)?))
}

/// The copies that were discarded to make room, and that the owner may restore. It may have done so unheard, so no RPO holds for them.
pub(super) fn discarded_topics<'a>(image: &'a MetadataImage, link: &Link, catalog: Option<&Catalog>) -> Vec<&'a Topic> {
    let topics = kept(image, link, |topic| !topic.is_restorable());
    match catalog {
        Some(catalog) => split(topics, catalog).0,
        None => topics,
    }
}

/// Whether an owner has one of those topics, or can restore it. A mirror that has no catalog yet also names purged ones.
pub(super) fn has_any(cx: &Cx, discarded: &[Bytes]) -> bool {
    let mut topics = discarded.iter().filter_map(|id| cx.image.topics.get(topic_id(id).ok()?));
    topics.any(|topic| (topic.is_live() || topic.is_restorable()) && cx.link.terms.selects_topic(&topic.name))
}

/// The problem of a mirror that has given up the records of such topics.
pub(super) fn discarded(image: &MetadataImage, link: &Link, catalog: Option<&Catalog>) -> Option<String> {
    let names = names(&discarded_topics(image, link, Some(catalog?)))?;
    Some(format!(
        "the copy of the deleted topic {names} was discarded to make room, and the owner can still restore it"
    ))
}

/// Adds the topics that are kept to a link's delayed changes, unless those name them already.
pub(super) fn add_delayed(image: &MetadataImage, link: &Link, delayed: &mut Vec<String>) {
    for topic in kept(image, link, Topic::is_restorable).into_iter().take(FINDINGS_LISTED_MAX) {
        let name = format!("topic {} ({})", topic.name, topic.id);
        if !delayed.iter().any(|line| line.starts_with(&name)) {
            delayed.push(format!("{name} is deleted, and is kept while the other cluster may restore it"));
        }
    }
}
