//! The salt of a segment file, which distinguishes the segment's batches from those that do not belong there: stale ones
//! that an earlier segment has left in a reused file, and those of another partition that the disk has misdirected.
//!
//! The first bytes of each batch, up to and including the checksum, are XORed with a stream derived from the salt. A
//! batch with another salt therefore decodes with a wrong offset and a wrong checksum, even if the start of a new batch
//! was written over it, so a torn write can never turn stale data into a record.

use std::num::NonZeroU64;
use std::path::Path;

use protocol::batch::Header;

use super::chain::{mix, unmix};
use crate::data_dir::{RAFT, REGISTRY, parse_partition};

/// The partition that a segment belongs to, as a hash of its topic's id and its number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Owner(pub(crate) NonZeroU64);

impl Owner {
    /// Of the registry and the Raft log. Their batches have no salt.
    pub(crate) const NO_PARTITION: Owner = Owner(NonZeroU64::MAX);

    /// The owner of a log, as far as its path tells. Partitions that were set aside have a suffix after a dot.
    pub(crate) fn of_dir(dir: &Path) -> Option<Owner> {
        if dir.parent().is_some_and(|parent| parent.ends_with(REGISTRY) || parent.ends_with(RAFT)) {
            return Some(Owner::NO_PARTITION);
        }
        let (topic, partition) = parse_partition(dir.file_name()?.to_str()?.split('.').next()?)?;
        let (high, low) = topic.as_u64_pair();
        let hash = [high, low, partition.into()].into_iter().fold(0x5ea3_a11c_4a1b_0002, mix);
        Some(Owner(NonZeroU64::new(hash).unwrap_or(NonZeroU64::MIN)))
    }

    pub(crate) fn of_segment(path: &Path) -> Option<Owner> {
        Owner::of_dir(path.parent()?)
    }
}

/// Zero if batches are stored exactly as they are on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Salt(pub(crate) u64);

impl Salt {
    pub(crate) const NONE: Salt = Salt(0);

    pub(crate) fn is_none(self) -> bool {
        self == Salt::NONE
    }

    /// The salt of a newly created file. Logs that are no partitions have none.
    pub(crate) fn of_new_file(owner: Option<Owner>) -> Salt {
        owner.filter(|owner| *owner != Owner::NO_PARTITION).map_or(Salt::NONE, |owner| Salt(owner.0.get()))
    }

    /// Derives the salt for the next segment in the same file from this salt, the data directory's id, and the final
    /// chain hash of the outgoing segment.
    pub(crate) fn next(self, directory: u128, chain: u64) -> Salt {
        let words = [directory as u64, (directory >> 64) as u64, chain];
        Salt(words.into_iter().fold(self.0, mix).max(1))
    }

    /// The salt with which a batch of this base offset is stored with these first bytes.
    pub(crate) fn of_batch(stored: [u8; 8], base: u64) -> Salt {
        match u64::from_le_bytes(stored) ^ base.swap_bytes() {
            0 => Salt::NONE,
            stream => Salt(unmix(stream, 1)),
        }
    }

    /// XORs the front of a batch. A second call restores it.
    pub(crate) fn combine(self, batch: &mut [u8]) {
        if self.is_none() {
            return;
        }
        let stream = (1..=3).flat_map(|n| mix(self.0, n).to_le_bytes());
        batch.iter_mut().take(Header::CRC_FROM).zip(stream).for_each(|(byte, salt)| *byte ^= salt);
    }

    /// Removes the salt from consecutive batches that start at the first byte, up to the first incomplete header.
    pub(crate) fn restore(self, bytes: &mut [u8]) {
        if self.is_none() {
            return;
        }
        let mut rest = bytes;
        while let Some(header) = rest.get_mut(..Header::LEN).filter(|header| header.iter().any(|b| *b != 0)) {
            self.combine(header);
            let Some(len) = Header::announced_len(header) else { return };
            let Some(behind) = rest.get_mut(len..) else { return };
            rest = behind;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_batch as batch;

    #[test]
    fn batches_are_restored_up_to_the_zeros_behind_them() {
        let salt = Salt::NONE.next(7, 9);
        let plain: Vec<u8> = [batch(5), batch(6), vec![0; 80]].concat();
        let mut stored = plain.clone();
        let len = batch(5).len();
        salt.combine(&mut stored);
        salt.combine(&mut stored[len..]);
        assert_ne!(stored, plain);
        let salt_of = |bytes: &[u8]| bytes.first_chunk().map(|front| Salt::of_batch(*front, 5));
        assert_eq!((salt_of(&stored), salt_of(&plain)), (Some(salt), Some(Salt::NONE)));
        // An incomplete header stays as it is: whoever needs it reads it again from its first byte.
        let mut part = stored[..len + 30].to_vec();
        salt.restore(&mut part);
        assert_eq!((&part[..len], &part[len..]), (&plain[..len], &stored[len..len + 30]));
        salt.restore(&mut stored);
        assert_eq!(stored, plain);
    }

    #[test]
    fn a_directory_that_was_set_aside_keeps_its_owner() {
        let owner = |name: &str| Owner::of_dir(&Path::new("/data").join(name));
        let topic = uuid::Uuid::from_u128(7);
        assert_eq!(owner(&format!("{topic}-1.0.damaged")), owner(&format!("{topic}-1")));
        assert_ne!(owner(&format!("{topic}-1")), owner(&format!("{topic}-2")));
        assert_eq!((owner("log"), owner("former")), (None, None));
        assert_eq!([owner("raft/log"), owner("registry/log-0")], [Some(Owner::NO_PARTITION); 2]);
    }

    #[test]
    fn a_batch_of_an_earlier_segment_has_a_wrong_offset_and_checksum() {
        let (old, new) = (Salt::NONE.next(7, 9), Salt::NONE.next(7, 9).next(7, 10));
        let mut stored = batch(5);
        old.combine(&mut stored);
        new.restore(&mut stored);
        assert_ne!(stored[..8], batch(5)[..8]);
        // The checksum is wrong even if the bytes before it were overwritten by a new batch.
        assert_ne!(stored[17..21], batch(5)[17..21]);
    }
}
