//! Gives the groups of a mirror the offsets of their link's cut, at which the mirror's records end too.
//!
//! The group coordinators import those offsets only after the link has stored the cut. With theirs, a restored pipeline would process
//! some inputs twice.

use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState};
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::cuts::v1::{CommittedOffset, GroupOffsets};
use protocol::rpc::pb::links::v1::DescribeLinksResponse;
use std::collections::{BTreeMap, BTreeSet};

type Groups = BTreeMap<String, GroupOffsets>;

#[derive(Debug, Default, PartialEq)]
pub(crate) struct Corrected {
    /// The groups that differ from the cut before, in order. One that is gone has no offsets.
    pub(crate) changes: Vec<GroupOffsets>,
    /// The groups whose coordinators have other offsets than the backup.
    pub(crate) overridden: Vec<String>,
    /// Why the offsets may be older than the records.
    pub(crate) doubt: Option<String>,
}

/// Corrects the changes that the group coordinators have reported since the cut that had the offsets `before`.
/// A link without a cut is left alone, because its topics are inexact anyway.
pub(crate) fn correct(
    before: &Groups,
    reported: Vec<GroupOffsets>,
    image: &MetadataImage,
    links: &DescribeLinksResponse,
) -> Corrected {
    let (mut changes, mut corrected) = (by_name(reported), Corrected::default());
    for shown in &links.links {
        let record = shown.link.as_ref().filter(|record| record.state != LinkState::Resyncing.name());
        let link = record.and_then(|record| image.links.iter().find(|link| link.name == record.name));
        let Some(link) = link.filter(|link| link.state.copies() && !link.terms.groups.0.is_empty()) else { continue };
        if let Some(cut) = &shown.cut_offsets {
            corrected.overridden.extend(replace(before, &mut changes, image, link, &by_name(cut.groups.clone())));
        } else if shown.topic_status.iter().any(|topic| topic.is_complete) {
            corrected.doubt = Some(format!("the coordinator of link {} has not sent its cut's offsets", link.name));
        }
    }
    Corrected { changes: changes.into_values().collect(), ..corrected }
}

/// Replaces the offsets that the link's groups have in its topics. Returns the groups for which that makes a difference.
fn replace(before: &Groups, changes: &mut Groups, image: &MetadataImage, link: &Link, cut: &Groups) -> Vec<String> {
    let is_linked = |offset: &&CommittedOffset| {
        topic_id(&offset.topic_id).is_ok_and(|topic| image.links.of_topic(topic).is_some_and(|of| of.id == link.id))
    };
    let names = before.keys().chain(changes.keys()).chain(cut.keys());
    let names: BTreeSet<String> = names.filter(|name| link.terms.groups.matches(name)).cloned().collect();
    let mut overridden = Vec::new();
    for name in names {
        let imported = offsets_of(changes.get(&name).or(before.get(&name)));
        let mut offsets: Vec<_> = imported.iter().filter(|offset| !is_linked(offset)).cloned().collect();
        offsets.extend(offsets_of(cut.get(&name)).iter().filter(is_linked).cloned());
        offsets.sort_by(|one, other| (&one.topic_id, one.partition).cmp(&(&other.topic_id, other.partition)));
        if offsets == imported {
            continue;
        }
        if offsets == offsets_of(before.get(&name)) {
            changes.remove(&name);
        } else {
            changes.insert(name.clone(), GroupOffsets { group: name.clone(), offsets, ..GroupOffsets::default() });
        }
        overridden.push(name);
    }
    overridden
}

fn by_name(groups: Vec<GroupOffsets>) -> Groups {
    groups.into_iter().map(|group| (group.group.clone(), group)).collect()
}

fn offsets_of(group: Option<&GroupOffsets>) -> &[CommittedOffset] {
    group.map_or(&[], |group| &group.offsets)
}
