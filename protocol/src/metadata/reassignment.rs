//! Reassignment of replicas (KIP-455), as the lists of a partition show it. Any controller can continue or cancel it from these alone.
//!
//! Meanwhile `replicas` has the new replicas in order of preference, then those that leave. `adding` are the new ones that were none
//! before, `removing` those that leave. `removing` begins with the replicas that `adding` replaces, in the same order. What follows leaves
//! in any case: new replicas of a cancelled reassignment, or more replicas than the topic's replication factor.
//!
//! If a reassignment changes the number of replicas, the partition's own factor says how many there were before. That tells the former
//! replicas in `removing` from those that follow them.

use super::topics::Partition;
use crate::ids::BrokerId;

impl Partition {
    /// Whether replicas are being added or removed.
    pub fn is_moving(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// The replicas after the reassignment, in order of preference. Without one, the current ones.
    pub fn target(&self) -> Vec<BrokerId> {
        self.replicas.iter().copied().filter(|b| !self.removing.contains(b)).collect()
    }

    /// The replicas before the reassignment, in order of preference. Without one, the current ones.
    pub fn before_move(&self) -> Vec<BrokerId> {
        let target = self.target();
        let staying = target.len().saturating_sub(self.adding.len());
        let count = self.own_factor.map_or(self.adding.len(), |factor| usize::from(factor).saturating_sub(staying));
        let leaving = &self.removing[..count.min(self.removing.len())];
        let former = |b: BrokerId| match self.adding.iter().position(|a| *a == b) {
            Some(pair) => leaving.get(pair).copied(),
            None => Some(b),
        };
        let not_replaced = leaving.iter().skip(self.adding.len()).copied();
        target.into_iter().filter_map(former).chain(not_replaced).collect()
    }

    /// Whether the broker is a new replica that is not in sync yet. Its copying is throttled.
    pub fn is_copying(&self, broker: BrokerId) -> bool {
        self.adding.contains(&broker) && !self.isr.contains(&broker)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(numbers: &[u32]) -> Vec<BrokerId> {
        numbers.iter().map(|n| BrokerId(*n)).collect()
    }

    fn partition(replicas: &[u32], adding: &[u32], removing: &[u32]) -> Partition {
        let (replicas, adding, removing) = (ids(replicas), ids(adding), ids(removing));
        Partition { isr: replicas.clone(), replicas, adding, removing, ..Partition::default() }
    }

    #[test]
    fn the_lists_show_the_replicas_before_and_after_a_reassignment() {
        let still = partition(&[1, 2, 3], &[], &[]);
        assert_eq!((still.is_moving(), still.target(), still.before_move()), (false, ids(&[1, 2, 3]), ids(&[1, 2, 3])));
        let moving = partition(&[4, 2, 5, 1, 3], &[4, 5], &[1, 3]);
        assert_eq!((moving.target(), moving.before_move()), (ids(&[4, 2, 5]), ids(&[1, 2, 3])));
        let taken_back = partition(&[1, 2, 3, 4], &[], &[4]);
        assert_eq!((taken_back.target(), taken_back.before_move()), (ids(&[1, 2, 3]), ids(&[1, 2, 3])));
        let again = partition(&[5, 2, 3, 1, 4], &[5], &[1, 4]);
        assert_eq!(
            again.before_move(),
            ids(&[1, 2, 3]),
            "a leftover of an earlier reassignment is not a former replica"
        );
    }

    #[test]
    fn a_new_replica_is_copying_until_it_is_in_sync() {
        let mut moving = partition(&[4, 2, 3, 1], &[4], &[1]);
        moving.isr = ids(&[1, 2, 3]);
        assert!(moving.is_copying(BrokerId(4)) && !moving.is_copying(BrokerId(2)));
        moving.isr = ids(&[1, 2, 3, 4]);
        assert!(!moving.is_copying(BrokerId(4)));
    }
}
