//! Lets a failover open without the coordinators that are down, and gives each its share of the cut when it is back.
//!
//! Invariant: the link's record names such a coordinator from the change that opens the link until it has stored that share. It serves
//! nothing of the link meanwhile, so the import takes back nothing that a client has done, and that share is also its part in
//! each new cut.

use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{AwaitedCoordinators, Link, Terms};
use protocol::metadata::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use protocol::rpc::pb::cuts::v1::{Cut, GroupOffsets};

use super::importer::Importer;
use super::problems::first_of;
use super::shared::Shared;
use super::{lost_cut, witness};
use crate::catalog::selects_more;
use crate::context::{Cx, topics_of};

pub(super) fn names(awaited: &AwaitedCoordinators) -> Option<String> {
    let lists = [(OFFSETS_TOPIC, &awaited.groups), (TRANSACTIONS_TOPIC, &awaited.transactions)];
    let mut names = lists.into_iter().flat_map(|(topic, list)| {
        (0..list.len()).filter(move |number| list[*number]).map(move |number| format!("{topic}/{number}"))
    });
    Some(first_of(&names.next()?, 1 + names.count()))
}

/// The awaited coordinators in words. None if there are none.
pub(super) fn summary(awaited: &AwaitedCoordinators) -> Option<String> {
    let names = names(awaited)?;
    Some(format!("{names} was down in the failover, and serves no groups or transactions of the link until it is back"))
}

/// Why the link must not get these terms yet: the import would overwrite what they add, and miss what they take out.
pub(super) fn keeps_from(image: &MetadataImage, link: &Link, new: &Terms) -> Option<String> {
    let (old, why) = (&link.terms, summary(&link.awaited)?);
    let loses_topic = topics_of(image, link.id).any(|topic| !new.selects_topic(&topic.name));
    let differs = selects_more(old, new)
        || loses_topic
        || (&old.groups, &old.transactional_ids) != (&new.groups, &new.transactional_ids);
    differs.then(|| format!("link {} cannot select other names yet: {why}", link.name))
}

/// Gives the stored cut the offsets as they are imported. Once the link is open, the logs no longer show where they ended.
pub(super) fn keep_offsets(cx: &mut Cx, shared: &mut Shared, importer: &Importer) {
    if let Some(cut) = shared.cut.as_mut().filter(|_| !importer.offsets.is_done()) {
        cut.groups = importer.offsets.wanted().map(|group| (group.group.clone(), group.offsets.clone())).collect();
        cx.store.write_cut(cx.out, cx.link.id, cut);
    }
}

/// Adds the groups of the awaited coordinators to a cut that has just ended without them.
pub(super) fn complete(cx: &Cx, shared: &Shared, mut cut: Cut) -> Result<Cut, String> {
    let awaited = &cx.link.awaited;
    // It may have heard of its release before this broker, and have committed during the cut.
    if let Some(names) = names(&awaited.combine(&witness::awaited(cx), |shown, noted| shown && !noted)) {
        return Err(format!("{names} was down in the failover, and may have come back since"));
    }
    if !awaited.groups.is_empty() {
        let stored =
            shared.cut.as_ref().ok_or("the offsets for a coordinator that was down in the failover are gone")?;
        cut.groups.retain(|group| !awaited.has_group(&group.group));
        for (group, offsets) in stored.groups.iter().filter(|(group, _)| awaited.has_group(group)) {
            cut.groups.push(GroupOffsets { group: group.clone(), offsets: offsets.clone(), ..GroupOffsets::default() });
        }
    }
    Ok(cut)
}

/// Runs the imports of an owner.
pub(super) fn advance(cx: &mut Cx, shared: &mut Shared, running: &mut Option<Importer>) {
    let awaited = &cx.link.awaited;
    if awaited.is_empty() {
        *running = None;
        return;
    }
    let importer = running.get_or_insert_with(|| {
        let mut importer = Importer::default();
        if let Some(cut) = &shared.cut {
            let groups = cut.groups.clone().into_iter();
            let groups = groups.map(|(group, offsets)| GroupOffsets { group, offsets, ..GroupOffsets::default() });
            importer.want_deleted_topics(cx, shared);
            importer.offsets.want_only(groups.collect(), &awaited.groups);
        }
        importer.transactional_ids.want_only(Vec::new(), &awaited.transactions);
        importer
    });
    importer.advance(cx, shared);
}

/// The link without the coordinators that have their share now, if there are any. Without the cut, that takes `--keep-all`.
pub(super) fn released(link: &Link, shared: &Shared, importer: &Importer) -> Option<Link> {
    let mut awaited = link.awaited.combine(&importer.silent()?, |is_awaited, is_silent| is_awaited && is_silent);
    if shared.cut.is_none() && !lost_cut::is_given_up(shared, link) {
        awaited.groups.clone_from(&link.awaited.groups);
    }
    (awaited != link.awaited).then(|| Link { awaited, ..link.clone() })
}
