//! The coordinators that a failover has gone on without. They serve nothing of the link until they have their share of the cut.

use super::{Link, LinksImage};
use crate::metadata::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC, coordinator_index};

/// For each partition of the internal topics, whether it is awaited. A list in which none is awaited is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct AwaitedCoordinators {
    pub groups: Vec<bool>,
    pub transactions: Vec<bool>,
}

fn has(list: &[bool], partition: usize) -> bool {
    list.get(partition) == Some(&true)
}

fn has_name(list: &[bool], name: &str) -> bool {
    !list.is_empty() && has(list, coordinator_index(name, list.len()) as usize)
}

impl AwaitedCoordinators {
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty() && self.transactions.is_empty()
    }

    /// Whether this partition of the topic with this name is awaited.
    pub fn has(&self, topic: &str, partition: u32) -> bool {
        (topic == OFFSETS_TOPIC && has(&self.groups, partition as usize))
            || (topic == TRANSACTIONS_TOPIC && has(&self.transactions, partition as usize))
    }

    pub fn has_group(&self, group: &str) -> bool {
        has_name(&self.groups, group)
    }

    /// The partitions for which `rule` holds, given whether each of the two awaits them.
    #[must_use]
    pub fn combine(&self, other: &Self, rule: fn(bool, bool) -> bool) -> Self {
        let list = |ours: &[bool], theirs: &[bool]| {
            let all = 0..ours.len().max(theirs.len());
            let all: Vec<bool> = all.map(|partition| rule(has(ours, partition), has(theirs, partition))).collect();
            if all.contains(&true) { all } else { Vec::new() }
        };
        Self { groups: list(&self.groups, &other.groups), transactions: list(&self.transactions, &other.transactions) }
    }
}

impl Link {
    /// Whether only imports may change this group of the link.
    pub fn imports_group(&self, group: &str) -> bool {
        !self.state.takes_writes() || has_name(&self.awaited.groups, group)
    }

    /// Whether the coordinator of this transactional id serves nothing of the link. Only imports change the link's own ids then.
    pub fn imports_id(&self, id: &str) -> bool {
        !self.state.takes_writes() || has_name(&self.awaited.transactions, id)
    }

    /// Whether imports may change anything.
    pub fn takes_imports(&self) -> bool {
        !self.state.takes_writes() || !self.awaited.is_empty()
    }
}

impl LinksImage {
    /// Whether a group's offsets may be older than the cut that its cluster has failed over to.
    pub fn awaits_group(&self, group: &str) -> bool {
        self.iter().any(|link| has_name(&link.awaited.groups, group) && link.terms.groups.matches(group))
    }

    /// Whether this partition of `__consumer_offsets` may have such a group.
    pub fn awaits_offsets_in(&self, partition: u32) -> bool {
        self.iter().any(|link| has(&link.awaited.groups, partition as usize))
    }
}
