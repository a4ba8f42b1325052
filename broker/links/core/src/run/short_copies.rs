//! Finds the topics of which the mirror has lost records that its cut names, by an unclean election, a recovery or a rewind, or
//! because the topic has been outside the link meanwhile. No RPO holds for them in either cluster.
//!
//! Nothing is stored, and the cut stays as it is: a log that has caught up makes it whole again.

use protocol::ids::{LeaderEpoch, TopicId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState};
use protocol::rpc::pb::link::v1::Catalog;
use std::collections::{BTreeMap, BTreeSet};

use super::adoptions;
use super::copying::rewinds;
use super::role::Role;
use super::shared::Shared;
use crate::catalog::findings::shown;
use crate::stored::CutTopic;

/// An owner goes by its mirror's last call.
pub(super) fn topics(shared: &Shared, role: &Role, image: &MetadataImage, link: &Link) -> BTreeSet<TopicId> {
    let is_linked = |id: &TopicId| image.links.of_topic(*id).is_some_and(|of| of.id == link.id);
    match role {
        Role::Owner(owner) => owner.short_copies.iter().copied().filter(is_linked).collect(),
        Role::Mirror(_) => {
            let in_cut = shared.cut.iter().flat_map(|cut| &cut.topics);
            // The rewinds of a failover keep the records of the cut.
            let short = in_cut.filter(|(id, topic)| {
                (link.state.copies() && is_rewound(shared, image, **id, topic))
                    || may_end_before(shared, image, link, **id, &topic.ends)
            });
            let gone = without_copy(shared, role.catalog(), image, link).into_keys();
            let gone = gone.filter(|id| shared.cut.as_ref().is_some_and(|cut| cut.topics.contains_key(id)));
            short.map(|(id, _)| *id).filter(is_linked).chain(gone).collect()
        }
        Role::Fenced(_) => BTreeSet::new(),
    }
}

/// The topics that the source had at the cut and may still have, but that are not in the link here. One whose name is unknown is
/// shown by its id.
pub(super) fn without_copy(
    shared: &Shared,
    catalog: Option<&Catalog>,
    image: &MetadataImage,
    link: &Link,
) -> BTreeMap<TopicId, String> {
    let Some(cut) = &shared.cut else { return BTreeMap::new() };
    let is_absent = |id: &&TopicId| image.links.of_topic(**id).is_none_or(|of| of.id != link.id);
    let absent: Vec<TopicId> = cut.topics.keys().chain(&cut.incomplete).filter(is_absent).copied().collect();
    let catalog = catalog.filter(|_| !absent.is_empty());
    let listed = catalog.into_iter().flat_map(|catalog| &catalog.topics);
    let listed: BTreeMap<&[u8], &String> = listed.map(|topic| (&topic.topic_id[..], &topic.name)).collect();
    let deleted: BTreeSet<&[u8]> = catalog.into_iter().flat_map(|it| &it.deleted_topics).map(|id| &id[..]).collect();
    let with_name = |id: TopicId| {
        let bytes = &id.0.as_bytes()[..];
        // A topic that the cut leaves out may have been restored at the source since the link deleted its copy.
        let has_followed = || cut.topics.contains_key(&id) && adoptions::is_own_deletion(shared, id);
        let name = match listed.get(bytes) {
            Some(name) => Some(*name),
            None if deleted.contains(bytes) || has_followed() => return None,
            // The copy may have been restored under another name, which says nothing about the source's topic.
            None => image.topics.get(id).map(|topic| &topic.name).filter(|name| cut.selection().selects_topic(name)),
        };
        match name {
            Some(name) => link.terms.selects_topic(name).then(|| (id, shown(name))),
            None => Some((id, id.to_string())),
        }
    };
    absent.into_iter().filter_map(with_name).collect()
}

/// Counts from the order on. The topic leaves the stored cut only when the next survey ends.
fn is_rewound(shared: &Shared, image: &MetadataImage, topic: TopicId, stored: &CutTopic) -> bool {
    let place = |partition| TopicPartition { topic, partition };
    let mut ordered = shared.ordered_rewinds.range(place(0)..=place(u32::MAX));
    rewinds(image, topic, stored.ends.len()) != stored.rewinds
        || shared.surveys.seen.rewound.contains(&topic)
        || ordered.any(|(at, number)| *number > image.links.foreign_log(*at).rewinds())
}

/// A partition without a leader counts as whole, unless it has had an unclean election.
fn may_end_before(shared: &Shared, image: &MetadataImage, link: &Link, topic: TopicId, ends: &[u64]) -> bool {
    let (seen, outline) = (&shared.surveys.seen, image.outline(topic));
    let is_unproven = |(at, since): &(TopicPartition, LeaderEpoch)| {
        let proven =
            seen.get(*at).filter(|log| log.end.leader_epoch >= since.0).map_or(0, |log| log.end.high_watermark);
        proven < shared.cut_end(*at)
    };
    // What a former owner has surveyed before it handed the link over is older than its cut.
    let is_current = seen.state_batch == shared.state_batch || link.state != LinkState::Mirroring;
    let is_short = |(partition, end): (u32, &u64)| match seen.get(TopicPartition { topic, partition }) {
        Some(log) => is_current && log.end.high_watermark < *end,
        None => *end > 0 && outline.partition(partition).is_none(),
    };
    outline.unclean.iter().any(is_unproven) || (0..).zip(ends).any(is_short)
}
