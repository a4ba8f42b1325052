//! How far a listing or a live tail has read in each leader epoch. With that, a leader can tell whether its log still has those records,
//! which offsets alone do not show. Pure.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use client_core::consumer::positions::Reached;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// By partition and epoch, the offset after the last record that was read.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Seen(BTreeMap<u32, BTreeMap<u32, u64>>);

impl Seen {
    /// A later record of the same epoch proves the earlier ones. One of another epoch does not, so both are kept.
    pub(super) fn note(&mut self, partition: u32, reached: Option<Reached>) {
        let Some(Reached { offset, epoch: Some(epoch) }) = reached else { return };
        let end = self.0.entry(partition).or_default().entry(epoch).or_default();
        *end = offset.max(*end);
    }

    /// The partitions with these ends that have had records, but of which no epoch is known. A loss cannot be noticed there.
    pub(super) fn without_epoch(&self, ends: &BTreeMap<u32, u64>) -> Vec<u32> {
        let unknown = ends.iter().filter(|(partition, end)| **end > 0 && !self.0.contains_key(partition));
        unknown.map(|(partition, _)| *partition).collect()
    }

    /// What to check next in each partition.
    pub(super) fn oldest(&self) -> BTreeMap<u32, Reached> {
        let oldest = self.0.iter().filter_map(|(partition, ends)| {
            let (epoch, offset) = ends.first_key_value()?;
            Some((*partition, Reached { offset: *offset, epoch: Some(*epoch) }))
        });
        oldest.collect()
    }

    /// The log still has the oldest epoch. Returns whether a later one takes its place, and is to be checked next.
    pub(super) fn confirm(&mut self, partition: u32) -> bool {
        self.0.get_mut(&partition).filter(|ends| ends.len() > 1).and_then(BTreeMap::pop_first).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_of_a_new_leader_do_not_vouch_for_those_read_before() {
        let at = |offset, epoch| Reached { offset, epoch: Some(epoch) };
        let mut seen = Seen::default();
        for reached in [at(10, 1), at(4, 1), at(15, 2)] {
            seen.note(0, Some(reached));
        }
        assert_eq!((seen.oldest()[&0], seen.confirm(0)), (at(10, 1), true));
        assert_eq!((seen.confirm(0), seen.oldest()[&0]), (false, at(15, 2)));
    }

    #[test]
    fn only_a_partition_that_has_had_records_lacks_an_epoch() {
        let mut seen = Seen::default();
        seen.note(0, Some(Reached { offset: 7, epoch: Some(1) }));
        seen.note(1, Some(Reached { offset: 7, epoch: None }));
        assert_eq!(seen.without_epoch(&[(0, 7), (1, 7), (2, 0)].into()), [1]);
    }
}
