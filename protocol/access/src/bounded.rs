//! A map that has room for a fixed number of entries. What matters least is forgotten first.

use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone)]
pub(crate) struct BoundedMap<K, V> {
    entries: BTreeMap<K, (u64, V)>,
    ranks: BTreeSet<(u64, K)>,
    max: usize,
}

impl<K: Ord + Clone, V> BoundedMap<K, V> {
    pub(crate) fn new(max: usize) -> Self {
        Self { entries: BTreeMap::new(), ranks: BTreeSet::new(), max }
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        self.entries.get(key).map(|(_, value)| value)
    }

    /// Sets an entry. If there are too many, the one of the lowest rank is gone.
    pub(crate) fn set(&mut self, key: K, rank: u64, value: V) {
        if let Some((former, _)) = self.entries.insert(key.clone(), (rank, value)) {
            self.ranks.remove(&(former, key.clone()));
        }
        self.ranks.insert((rank, key));
        if self.entries.len() > self.max
            && let Some((_, least)) = self.ranks.pop_first()
        {
            self.entries.remove(&least);
        }
    }

    /// All entries, from the lowest rank to the highest.
    pub(crate) fn by_rank(&self) -> impl Iterator<Item = (&K, &V)> {
        self.ranks.iter().filter_map(|(_, key)| Some((key, self.get(key)?)))
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_entry_of_the_lowest_rank_makes_room() {
        let mut map = BoundedMap::new(2);
        map.set("a", 1, 'a');
        map.set("b", 2, 'b');
        map.set("a", 3, 'A');
        map.set("c", 4, 'c');
        assert_eq!([map.get(&"a"), map.get(&"b"), map.get(&"c")], [Some(&'A'), None, Some(&'c')]);
        map.set("d", 0, 'd');
        assert_eq!((map.get(&"d"), map.len()), (None, 2));
    }
}
