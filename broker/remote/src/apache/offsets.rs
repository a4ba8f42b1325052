//! The requests for the offsets of a link's groups. Pure.
//!
//! A switchover must not pass an offset whose transaction lacks its marker. Kafka refuses such an offset if stable ones are asked for, but
//! a request for all offsets of a group covers only the partitions in which it already has one. So a switchover names every partition.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::ends::Marks;
use super::layout::{self, Group, Groups, Layout};
use crate::limits::{GROUPS_PER_REQUEST, NAMED_OFFSETS_MAX, NAMED_OFFSETS_PER_REQUEST};
use kafka::messages::{OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use protocol::metadata::links::Terms;
use protocol::metadata::names::coordinator_index;
use std::collections::BTreeMap;

const ALLOW_DESCRIBE: &str = "allow the link's login Describe on __consumer_offsets";
const PAUSE: &str = "pause the applications that commit offsets in transactions, also those outside the link";

/// Each with the broker that it goes to.
pub(super) type Requests = Vec<(i32, OffsetFetchRequest)>;

/// For each partition of `__consumer_offsets`, its leader if no transaction is open there. Empty if that is not known.
#[derive(Debug, Default)]
pub(super) struct Quiet(Vec<Option<i32>>);

impl Quiet {
    /// The last stable offsets have to be read after the high watermarks.
    pub(super) fn read(layout: &Layout, high_watermarks: &Marks, last_stable: &Marks) -> Self {
        let Some((id, topic)) = &layout.offsets_topic else { return Self::default() };
        let (Some(ends), Some(stable)) = (high_watermarks.get(id), last_stable.get(id)) else { return Self::default() };
        let partitions = topic.leaders.iter().zip(ends.iter().zip(stable));
        Self(partitions.map(|(leader, (end, stable))| (stable >= end).then_some(leader.broker)).collect())
    }

    /// Whether the group is known to have no pending offset.
    fn covers(&self, name: &str, group: &Group) -> bool {
        !self.0.is_empty() && self.0[coordinator_index(name, self.0.len()) as usize] == Some(group.coordinator)
    }
}

/// What the number of a link's groups and partitions means for its switchover. The texts have no counts, which would change the catalog.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Size {
    /// Every partition can be named for every group.
    #[default]
    Small,
    /// It depends on how many groups are [`Quiet`] once the link's applications have stopped.
    Large,
    /// It is large, and the login cannot see which groups are quiet.
    TooLarge,
}

impl Size {
    pub(super) fn of(layout: &Layout, groups: &Groups, terms: &Terms) -> Self {
        if can_name(layout, layout::selected(groups, terms).count()) {
            Self::Small
        } else if layout.offsets_topic.is_some() {
            Self::Large
        } else {
            Self::TooLarge
        }
    }

    /// Why [`stable`] is sure to fail.
    pub(super) fn refusal(self) -> Option<String> {
        (self == Self::TooLarge).then(|| {
            format!(
                "the link's groups times its partitions exceed the {NAMED_OFFSETS_MAX} in which pending offsets can be checked; \
                 {ALLOW_DESCRIBE}"
            )
        })
    }

    /// When it may fail. Open transactions say nothing about that while the link's own applications run.
    pub(super) fn warning(self) -> Option<String> {
        (self == Self::Large).then(|| {
            format!(
                "the link's groups times its partitions exceed the {NAMED_OFFSETS_MAX} in which pending offsets can be checked, so a \
                 switchover may fail unless you {PAUSE}"
            )
        })
    }
}

fn partition_count(layout: &Layout) -> usize {
    layout.topics.values().map(|topic| topic.leaders.len()).sum()
}

fn can_name(layout: &Layout, groups: usize) -> bool {
    groups.saturating_mul(partition_count(layout)) <= NAMED_OFFSETS_MAX
}

/// Requests for the last committed offsets.
pub(super) fn committed(groups: &Groups, terms: &Terms) -> Requests {
    requests(layout::selected(groups, terms), GROUPS_PER_REQUEST, None, false)
}

/// Requests that Kafka refuses while a transaction is about to commit an offset in the layout. Fails if they would be too large.
pub(super) fn stable(layout: &Layout, groups: &Groups, terms: &Terms, quiet: &Quiet) -> Result<Requests, String> {
    let (settled, unsure): (Vec<_>, Vec<_>) =
        layout::selected(groups, terms).partition(|(name, group)| quiet.covers(name, group));
    let partitions = partition_count(layout);
    if !can_name(layout, unsure.len()) {
        let cure = if layout.offsets_topic.is_some() { PAUSE } else { ALLOW_DESCRIBE };
        return Err(format!(
            "{} groups may have pending offsets in {partitions} partitions, and only {NAMED_OFFSETS_MAX} offsets can be checked; {cure}",
            unsure.len()
        ));
    }
    let topics = layout.topics.values().map(|topic| OffsetFetchRequestTopics {
        name: topic.name.clone(),
        partition_indexes: (0..).take(topic.leaders.len()).collect(),
        ..Default::default()
    });
    let topics: Vec<_> = topics.collect();
    let per_request = (NAMED_OFFSETS_PER_REQUEST / partitions.max(1)).clamp(1, GROUPS_PER_REQUEST);
    let mut all = requests(unsure.into_iter(), per_request, Some(topics.as_slice()), true);
    all.extend(requests(settled.into_iter(), GROUPS_PER_REQUEST, None, true));
    Ok(all)
}

fn requests<'a>(
    groups: impl Iterator<Item = (&'a String, &'a Group)>,
    per_request: usize,
    topics: Option<&[OffsetFetchRequestTopics]>,
    require_stable: bool,
) -> Requests {
    let mut by_coordinator: BTreeMap<i32, Vec<OffsetFetchRequestGroup>> = BTreeMap::new();
    for (name, group) in groups {
        let asked =
            OffsetFetchRequestGroup { group_id: name.clone(), topics: topics.map(<[_]>::to_vec), ..Default::default() };
        by_coordinator.entry(group.coordinator).or_default().push(asked);
    }
    let mut requests = Vec::new();
    for (coordinator, groups) in by_coordinator {
        for some in groups.chunks(per_request) {
            requests.push((
                coordinator,
                OffsetFetchRequest { groups: some.to_vec(), require_stable, ..Default::default() },
            ));
        }
    }
    requests
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::metadata::links::Patterns;

    #[test]
    fn partitions_are_named_unless_the_groups_own_coordinator_has_no_open_transaction() {
        // Of two partitions, "a" and "c" belong to the second.
        let group = |(name, coordinator): (&str, i32)| (name.to_owned(), Group { coordinator, kind: String::new() });
        let groups: Groups = [("a", 1), ("b", 1), ("c", 2)].map(group).into();
        let terms = Terms { groups: Patterns(vec!["*".to_owned()]), ..Terms::default() };
        let requests = stable(&Layout::default(), &groups, &terms, &Quiet(vec![None, Some(1)])).expect("they are few");
        let asked = requests.iter().flat_map(|(_, request)| &request.groups);
        let asked: Vec<_> = asked.map(|group| (group.group_id.as_str(), group.topics.is_some())).collect();
        assert_eq!(asked, [("b", true), ("c", true), ("a", false)]);
    }
}
