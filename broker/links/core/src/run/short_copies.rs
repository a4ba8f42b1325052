//! Finds the topics of which the mirror has lost records that its cut names, by an unclean election, a recovery or a rewind. No RPO
//! holds for them in either cluster.
//!
//! Nothing is stored, and the cut stays as it is: a log that has caught up makes it whole again.

use protocol::ids::{LeaderEpoch, TopicId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState};
use std::collections::BTreeSet;

use super::copying::rewinds;
use super::role::Role;
use super::shared::Shared;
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
            short.map(|(id, _)| *id).filter(is_linked).collect()
        }
        Role::Fenced(_) => BTreeSet::new(),
    }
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
