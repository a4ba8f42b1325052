//! Chooses the partition of a record. A key's partition depends only on the key and the number of partitions, and is the one
//! that Kafka's clients choose. Records without a key fill one batch after the other, on partitions that can be written to
//! (KIP-480, KIP-794). Pure.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use crate::limits::{AVOID_PARTITION_MS, LEAVE_PARTITION_MS};
use crate::retry::Dice;
use protocol::ids::Millis;
use std::collections::BTreeMap;

/// Kafka's 32-bit murmur2 (seed 0x9747b28c), as its Java client computes it.
pub fn murmur2(key: &[u8]) -> i32 {
    const M: u32 = 0x5bd1_e995;
    let mut hash: u32 = 0x9747_b28c ^ (key.len() as u32);
    let (chunks, tail) = key.as_chunks();
    for chunk in chunks {
        let mut k = u32::from_le_bytes(*chunk).wrapping_mul(M);
        k ^= k >> 24;
        hash = hash.wrapping_mul(M) ^ k.wrapping_mul(M);
    }
    if !tail.is_empty() {
        for (index, byte) in tail.iter().enumerate() {
            hash ^= u32::from(*byte) << (8 * index);
        }
        hash = hash.wrapping_mul(M);
    }
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(M);
    hash ^= hash >> 15;
    hash as i32
}

/// The partition of a key among `partitions` (at least 1).
pub fn partition_of_key(key: &[u8], partitions: u32) -> u32 {
    (murmur2(key) as u32 & 0x7fff_ffff) % partitions.max(1)
}

/// Chooses partitions for a topic's records without a key: stays with one for the size of a batch, then takes another.
#[derive(Debug, Clone)]
pub struct Sticky {
    dice: Dice,
    current: Option<u32>,
    bytes: usize,
}

impl Sticky {
    /// `seed` determines the sequence of choices.
    pub fn new(seed: u64) -> Self {
        Self { dice: Dice::new(seed), current: None, bytes: 0 }
    }

    /// The partition for a record of `bytes`. `available` says whether a partition can be written to, `queued` how many bytes wait
    /// for it. Takes the less loaded of two random candidates. If no partition is available, all are candidates.
    pub fn choose(
        &mut self,
        partitions: u32,
        bytes: usize,
        batch_bytes: usize,
        available: impl Fn(u32) -> bool,
        queued: impl Fn(u32) -> usize,
    ) -> u32 {
        if let Some(current) = self.current
            && current < partitions
            && self.bytes < batch_bytes
            && available(current)
        {
            self.bytes += bytes;
            return current;
        }
        let open: Vec<u32> = (0..partitions).filter(|p| available(*p)).collect();
        let open = if open.is_empty() { (0..partitions.max(1)).collect() } else { open };
        let first = open[self.dice.below(open.len() as u64) as usize];
        let second = open[self.dice.below(open.len() as u64) as usize];
        let chosen = if queued(second) < queued(first) { second } else { first };
        self.current = Some(chosen);
        self.bytes = bytes;
        chosen
    }

    /// The current batch of a partition was sent before it was full, so the next record may go to another partition.
    pub fn batch_closed(&mut self, partition: u32) {
        if self.current == Some(partition) {
            self.current = None;
        }
    }
}

/// Partitions of one topic to which writes fail. Records without a key avoid them; now and then some try again, to find out
/// whether the partition has recovered.
#[derive(Debug, Clone, Default)]
pub struct Failing(BTreeMap<u32, Failures>);

#[derive(Debug, Clone, Copy)]
struct Failures {
    first: Millis,
    last: Millis,
}

impl Failing {
    /// A write to the partition failed, or it has no leader.
    pub fn failed(&mut self, partition: u32, now: Millis) {
        let failures = self.0.entry(partition).or_insert(Failures { first: now, last: now });
        if now.saturating_sub(failures.last) > 2 * AVOID_PARTITION_MS {
            failures.first = now;
        }
        failures.last = now;
    }

    /// A write to the partition succeeded.
    pub fn worked(&mut self, partition: u32) {
        self.0.remove(&partition);
    }

    /// Whether new records should go to other partitions.
    pub fn is_avoided(&self, partition: u32, now: Millis) -> bool {
        self.0.get(&partition).is_some_and(|failures| now.saturating_sub(failures.last) < AVOID_PARTITION_MS)
    }

    /// Whether waiting records should go to other partitions too: writes have failed for longer than a change of leaders takes.
    pub fn is_left(&self, partition: u32) -> bool {
        self.0.get(&partition).is_some_and(|failures| failures.last - failures.first >= LEAVE_PARTITION_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn murmur2_equals_kafkas_published_vectors() {
        let vectors: [(&str, i32); 6] = [
            ("21", -973_932_308),
            ("foobar", -790_332_482),
            ("a-little-bit-long-string", -985_981_536),
            ("a-little-bit-longer-string", -1_486_304_829),
            ("lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58_897_971),
            ("abc", 479_470_107),
        ];
        for (key, hash) in vectors {
            assert_eq!(murmur2(key.as_bytes()), hash, "{key}");
        }
    }

    #[test]
    fn a_key_always_has_the_same_partition() {
        for partitions in 1..50 {
            let p = partition_of_key(b"user-17", partitions);
            assert!(p < partitions);
            assert_eq!(p, partition_of_key(b"user-17", partitions));
        }
    }

    #[test]
    fn records_without_a_key_fill_a_batch_and_then_go_to_another_partition_with_a_leader() {
        let mut sticky = Sticky::new(7);
        let mut seen = vec![0_usize; 6];
        let mut runs = 0;
        let mut last = None;
        for _ in 0..6_000 {
            let p = sticky.choose(6, 10, 1_000, |p| p != 2, |_| 0);
            if last != Some(p) {
                runs += 1;
            }
            last = Some(p);
            seen[p as usize] += 1;
        }
        assert_eq!(seen[2], 0, "partition 2 has no leader");
        assert!(seen.iter().enumerate().all(|(p, n)| p == 2 || *n >= 200), "{seen:?}");
        assert!(runs <= 60, "60,000 bytes in batches of 1,000 make at most 60 runs, got {runs}");
    }

    #[test]
    fn the_less_loaded_partition_is_preferred() {
        let mut sticky = Sticky::new(1);
        let mut heavy = 0;
        for _ in 0..400 {
            heavy += usize::from(sticky.choose(2, 10, 1, |_| true, |p| if p == 0 { 1_000 } else { 0 }) == 0);
        }
        assert!(heavy < 150, "a loaded partition is taken only if both candidates are that one: {heavy} of 400");
    }

    #[test]
    fn a_failing_partition_is_avoided_for_a_while_and_left_if_it_keeps_failing() {
        let mut failing = Failing::default();
        failing.failed(3, 100);
        assert!(failing.is_avoided(3, 100) && !failing.is_avoided(2, 100));
        assert!(!failing.is_left(3), "leaders change within moments");
        failing.failed(3, 100 + LEAVE_PARTITION_MS);
        assert!(failing.is_left(3));
        let later = 100 + LEAVE_PARTITION_MS + AVOID_PARTITION_MS;
        assert!(failing.is_avoided(3, later - 1) && !failing.is_avoided(3, later), "some try again");
        failing.failed(3, later + 1);
        assert!(failing.is_left(3), "at once, if that fails");
        failing.failed(3, later + 3 * AVOID_PARTITION_MS);
        assert!(!failing.is_left(3), "that was long ago");
        failing.worked(3);
        assert!(!failing.is_avoided(3, later));
    }

    #[test]
    fn without_any_leader_some_partition_is_chosen() {
        assert!(Sticky::new(3).choose(4, 1, 100, |_| false, |_| 0) < 4);
    }
}
