//! The latest offset of each key, in a fixed amount of memory.
//!
//! The map is a hash table with linear probing. A cell holds 88 bits of a key's hash and a 40-bit offset. Probing
//! starts at a cell chosen by other bits of the hash, and ends at a free cell. Two keys collide only if they agree in
//! all 88 bits and land near each other: with ten billion records, that happens in one of 10^15 compactions.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use std::hash::{DefaultHasher, Hasher};

use crate::limits::COMPACTION_FREE_SHARE;

const OFFSET_BITS: u32 = 40;
const OFFSET: u128 = (1 << OFFSET_BITS) - 1;

#[derive(Debug)]
pub(super) struct OffsetMap {
    /// 0: free. Otherwise a part of the hash, and the distance of the offset from `base` plus 1.
    cells: Vec<u128>,
    /// How many more keys there is room for.
    room: usize,
    base: u64,
}

impl OffsetMap {
    /// An empty map for the keys of at most `records` records from offset `base` on.
    pub(super) fn new(base: u64, records: u64, bytes_max: usize) -> OffsetMap {
        let most = (bytes_max / size_of::<u128>()).max(2);
        let wanted = records.saturating_add(records / (COMPACTION_FREE_SHARE as u64 - 1)).saturating_add(2);
        let cells = usize::try_from(wanted).map_or(most, |wanted| wanted.min(most));
        // The search for a missing key needs a free cell to end at.
        OffsetMap { cells: vec![0; cells], room: cells - (cells / COMPACTION_FREE_SHARE).max(1), base }
    }

    /// The cell of a key, or the free one where it belongs, and the part of its hash that is stored there.
    fn find(&self, key: &[u8]) -> (usize, u128) {
        let (mut first, mut second) = (DefaultHasher::new(), DefaultHasher::new());
        first.write(key);
        second.write_u8(1);
        second.write(key);
        let (first, second) = (first.finish(), second.finish());
        let hash = ((u128::from(first) << 24) | u128::from(second & 0xff_ffff)) << OFFSET_BITS;
        let mut at = ((u128::from(second) * self.cells.len() as u128) >> 64) as usize;
        while self.cells[at] != 0 && self.cells[at] & !OFFSET != hash {
            at = if at + 1 == self.cells.len() { 0 } else { at + 1 };
        }
        (at, hash)
    }

    /// Records the offset of a key. Returns false if the map is full, or if the offset is too far from `base`.
    pub(super) fn insert(&mut self, key: &[u8], offset: u64) -> bool {
        let distance = u128::from(offset - self.base) + 1;
        let (at, hash) = self.find(key);
        let before = self.cells[at];
        if distance > OFFSET || (before == 0 && self.room == 0) {
            return false;
        }
        self.room -= usize::from(before == 0);
        self.cells[at] = hash | distance.max(before & OFFSET);
        true
    }

    /// The highest offset of a record with this key; `None` if there is none.
    pub(super) fn latest(&self, key: &[u8]) -> Option<u64> {
        let (at, _) = self.find(key);
        let distance = (self.cells[at] & OFFSET) as u64;
        distance.checked_sub(1).map(|distance| self.base + distance)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::limits::COMPACTION_KEYS_BYTES;

    #[test]
    fn its_memory_is_enough_for_eleven_million_keys() {
        let room = |bytes: usize| {
            let cells = bytes / size_of::<u128>();
            cells - cells / COMPACTION_FREE_SHARE
        };
        assert!(room(COMPACTION_KEYS_BYTES) >= 11_000_000);
        let (bytes, mut keys) = (1 << 20, 0_u64);
        let mut map = OffsetMap::new(0, u64::MAX, bytes);
        while map.insert(&keys.to_be_bytes(), keys) {
            keys += 1;
        }
        assert_eq!(keys as usize, room(bytes));
        assert!((18.2..18.4).contains(&(bytes as f64 / keys as f64)), "{keys} keys");
        assert!((0..keys).all(|key| map.latest(&key.to_be_bytes()) == Some(key)));
        assert!((keys..2 * keys).all(|key| map.latest(&key.to_be_bytes()).is_none()));
    }

    #[test]
    fn offsets_that_are_too_far_apart_do_not_fit() {
        let mut map = OffsetMap::new(7, 10, 1 << 10);
        assert!(map.insert(b"a", 7 + (1 << 40) - 2));
        assert!(!map.insert(b"a", 7 + (1 << 40) - 1));
        assert_eq!(map.latest(b"a"), Some(7 + (1 << 40) - 2));
    }

    proptest! {
        #[test]
        fn it_has_the_latest_offset_of_each_key_until_it_is_full(
            records in proptest::collection::vec(proptest::collection::vec(0_u8..3, 0..4), 1..200),
            bytes in 0_usize..2_000,
        ) {
            let mut map = OffsetMap::new(50, records.len() as u64, bytes);
            let mut model = BTreeMap::new();
            for (offset, key) in (50..).zip(&records) {
                if !map.insert(key, offset) {
                    prop_assert!(model.len() + 1 >= bytes / 16 * 7 / 8, "full with {} keys", model.len());
                    break;
                }
                model.insert(key, offset);
            }
            for key in &records {
                prop_assert_eq!(map.latest(key), model.get(key).copied());
            }
        }
    }
}
