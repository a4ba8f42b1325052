//! Finds the groups whose offsets have changed since the cut before.
//!
//! Invariant: a group is dropped only if its coordinator has reported without it. One whose coordinator is silent keeps its offsets.
//! `mirrored_offsets` then corrects the groups that a link copies.

use protocol::metadata::names::coordinator_index;
use protocol::rpc::pb::cuts::v1::{Coordinated, Cut, GroupOffsets};
use std::collections::{BTreeMap, BTreeSet};

/// What the coordinators had reported when the offsets of the last cut were taken, by their partition.
pub(crate) type Known = BTreeMap<u32, Coordinated>;

/// The groups of `taken` that differ from `before`, and an empty entry for each that is gone, in order.
pub(crate) fn changes(
    before: &BTreeMap<String, GroupOffsets>,
    taken: &mut Cut,
    known: &mut Known,
) -> Vec<GroupOffsets> {
    known.extend(taken.group_coordinators.iter().map(|coordinator| (coordinator.partition, *coordinator)));
    let reported: BTreeSet<_> = taken.group_coordinators.iter().map(|coordinator| coordinator.partition).collect();
    let partitions = taken.offset_partitions as usize;
    let listed: BTreeSet<_> = taken.groups.iter().map(|group| group.group.as_str()).collect();
    let is_gone = |name: &str| {
        !listed.contains(name) && (partitions == 0 || reported.contains(&coordinator_index(name, partitions)))
    };
    let gone = before.keys().filter(|name| is_gone(name));
    let mut changes: Vec<_> = gone.map(|name| GroupOffsets { group: name.clone(), ..Default::default() }).collect();
    for GroupOffsets { group, offsets, is_unchanged, .. } in std::mem::take(&mut taken.groups) {
        let old = before.get(&group).map_or(&[][..], |old| old.offsets.as_slice());
        if !is_unchanged && old != offsets.as_slice() {
            changes.push(GroupOffsets { group, offsets, ..Default::default() });
        }
    }
    changes.sort_by(|one, other| one.group.cmp(&other.group));
    changes
}

/// Makes the coordinators of these groups report all offsets in the next cut, and not only those that have changed.
pub(crate) fn ask_again(known: &mut Known, groups: &[String], partitions: u32) {
    for group in groups {
        known.remove(&coordinator_index(group, partitions.max(1) as usize));
    }
}

/// All groups, after these changes.
pub(crate) fn all(before: &BTreeMap<String, GroupOffsets>, changes: Vec<GroupOffsets>) -> Vec<GroupOffsets> {
    let mut all = before.clone();
    all.extend(changes.into_iter().map(|group| (group.group.clone(), group)));
    all.into_values().filter(|group| !group.offsets.is_empty()).collect()
}
