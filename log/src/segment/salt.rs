//! The salt of a segment file, which distinguishes the segment's batches from those that do not belong there: stale ones
//! that an earlier segment has left in a reused file, and those of any other file that the disk has misdirected.
//!
//! The first bytes of each batch, up to and including the checksum, are XORed with a stream derived from the salt. A
//! batch with another salt therefore decodes with a wrong offset and a wrong checksum, even if the start of a new batch
//! was written over it, so a torn write can never turn stale data into a record.
//!
//! Of the mask that a new file's salt puts over offsets, the upper half is random and the lower half is its owner's. So the salt shows
//! that the file is not a reused one, and if the header is lost, any batch shows the salt.
//!
//! Kafka's checksum leaves out the leader epoch, and above the end mark no chain hash covers it either. So a salt that *covers epochs*
//! first XORs the epoch into the checksum. A damaged epoch then decodes with a wrong checksum, like damage anywhere else in the batch.

use std::num::NonZeroU64;
use std::path::Path;

use protocol::batch::limits::MAX_BATCH_BYTES_CEILING;
use protocol::batch::{self, Header, Limits, Origin};

use super::chain::{mix, unmix};
use super::file::segment_base;
use crate::data_dir::{RAFT, REGISTRY, parse_partition};

/// The partition that a segment belongs to, as a hash of its topic's id and its number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Owner(pub(crate) NonZeroU64);

impl Owner {
    /// Of the registry and the Raft log.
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

    fn offset_mask(self) -> u64 {
        Salt::new(self.0.get()).offset_mask()
    }
}

/// How the batches of a segment are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Salt {
    /// Zero if batches are stored exactly as they are on the wire.
    pub(super) seed: u64,
    /// Never set without a seed.
    covers_epochs: bool,
}

impl Salt {
    pub(crate) const NONE: Salt = Salt::new(0);

    pub(super) const fn new(seed: u64) -> Salt {
        Salt { seed, covers_epochs: false }
    }

    pub(crate) fn covering_epochs(self, covers: bool) -> Salt {
        Salt { covers_epochs: covers && !self.is_none(), ..self }
    }

    pub(crate) fn covers_epochs(self) -> bool {
        self.covers_epochs
    }

    /// The salts with this seed. If a segment's header is lost, only a checksum tells them apart.
    pub(crate) fn forms(self) -> [Salt; 2] {
        [false, true].map(|covers| self.covering_epochs(covers))
    }

    pub(crate) fn is_none(self) -> bool {
        self == Salt::NONE
    }

    /// The salt of a newly created file.
    pub(crate) fn of_new_file(owner: Owner, random: u32) -> Salt {
        Salt::with_offset_mask(owner.offset_mask() ^ (u64::from(random) << 32))
    }

    /// Whether a newly created file of this owner can have this salt.
    pub(crate) fn is_of_new_file(self, owner: Owner) -> bool {
        self.offset_mask() as u32 == owner.offset_mask() as u32
    }

    /// The salt of the segment at `path`, if `stored` begins with one of its batches and the file is not a reused one. Only an
    /// intact batch shows that it covers epochs, and the first one may be torn.
    pub(crate) fn shown_in(path: &Path, stored: &[u8]) -> Salt {
        let base = path.file_name().and_then(|name| segment_base(name.to_str()?, "log"));
        let shown = match (Owner::of_segment(path), base, stored.first_chunk::<8>()) {
            (Some(owner), Some(base), Some(front)) => Salt::shown_by(*front, owner, base),
            _ => Salt::NONE,
        };
        shown.covering_epochs(!shown.is_none() && shown.covering_epochs(true).restores_any_batch(stored))
    }

    fn restores_any_batch(self, mut stored: &[u8]) -> bool {
        let limits = Limits { max_batch_bytes: MAX_BATCH_BYTES_CEILING, ..Limits::default() };
        while let Some(mut head) = stored.first_chunk::<{ Header::LEN }>().copied() {
            self.remove_from(&mut head);
            let split = Header::announced_len(&head).and_then(|len| stored.split_at_checked(len));
            let Some((first, later)) = split else { break };
            if batch::check_parts([&head[..], &first[Header::LEN..]], &limits, Origin::Cluster).is_ok() {
                return true;
            }
            stored = later;
        }
        false
    }

    /// The salt of a new file of this owner in which a batch is stored with these first bytes, if its offset is less than 2^32
    /// above `base`.
    pub(crate) fn shown_by(stored: [u8; 8], owner: Owner, base: u64) -> Salt {
        let stored = u64::from_be_bytes(stored);
        if stored.wrapping_sub(base) <= u64::from(u32::MAX) {
            return Salt::NONE;
        }
        let above_base = (stored ^ owner.offset_mask()).wrapping_sub(base) as u32;
        Salt::with_offset_mask(stored ^ base.wrapping_add(u64::from(above_base)))
    }

    /// What the offset of each batch is XORed with.
    fn offset_mask(self) -> u64 {
        mix(self.seed, 1).swap_bytes()
    }

    fn with_offset_mask(mask: u64) -> Salt {
        Salt::new(unmix(mask.swap_bytes(), 1))
    }

    /// Derives the salt for the next segment in the same file from this salt, the data directory's id, and the final
    /// chain hash of the outgoing segment.
    pub(crate) fn next(self, directory: u128, chain: u64) -> Salt {
        let words = [directory as u64, (directory >> 64) as u64, chain];
        Salt::new(words.into_iter().fold(self.seed, mix).max(1))
    }

    /// The salt with which a batch of this base offset is stored with these first bytes.
    pub(crate) fn of_batch(stored: [u8; 8], base: u64) -> Salt {
        match u64::from_le_bytes(stored) ^ base.swap_bytes() {
            0 => Salt::NONE,
            stream => Salt::new(unmix(stream, 1)),
        }
    }

    /// Turns the front of a batch into what is stored.
    pub(crate) fn add_to(self, batch: &mut [u8]) {
        self.xor_epoch(batch);
        self.xor_stream(batch);
    }

    /// Undoes [`Self::add_to`].
    pub(crate) fn remove_from(self, batch: &mut [u8]) {
        self.xor_stream(batch);
        self.xor_epoch(batch);
    }

    fn xor_epoch(self, batch: &mut [u8]) {
        if self.covers_epochs
            && let Some(front) = batch.get_mut(Header::LENGTH_END..Header::CRC_FROM)
        {
            // The magic byte lies between the two. The epoch is inverted, or both forms would store a batch of epoch 0 alike.
            let (epoch, checksum) = front.split_at_mut(size_of::<u32>() + 1);
            checksum.iter_mut().zip(epoch).for_each(|(byte, of_epoch)| *byte ^= !*of_epoch);
        }
    }

    fn xor_stream(self, batch: &mut [u8]) {
        if self.is_none() {
            return;
        }
        let stream = (1..=3).flat_map(|n| mix(self.seed, n).to_le_bytes());
        batch.iter_mut().take(Header::CRC_FROM).zip(stream).for_each(|(byte, salt)| *byte ^= salt);
    }

    /// Removes the salt from consecutive batches that start at the first byte, up to the first incomplete header.
    pub(crate) fn restore(self, bytes: &mut [u8]) {
        if self.is_none() {
            return;
        }
        let mut rest = bytes;
        while let Some(header) = rest.get_mut(..Header::LEN).filter(|header| header.iter().any(|b| *b != 0)) {
            self.remove_from(header);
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
        salt.add_to(&mut stored);
        salt.add_to(&mut stored[len..]);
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
    fn any_batch_shows_the_salt_of_a_new_file() {
        let owner = Owner(NonZeroU64::new(7).expect("not zero"));
        for random in [0, 1, u32::MAX] {
            let salt = Salt::of_new_file(owner, random);
            assert!(salt.is_of_new_file(owner) && !salt.is_of_new_file(Owner::NO_PARTITION));
            assert!(!salt.next(7, 9).is_of_new_file(owner));
            for (base, offset) in [(0, 0), (5, 77), ((1 << 32) - 1, (1 << 32) + 3)] {
                let mut front = u64::to_be_bytes(offset);
                assert_eq!(Salt::shown_by(front, owner, base), Salt::NONE);
                salt.add_to(&mut front);
                assert_eq!(Salt::shown_by(front, owner, base), salt);
            }
        }
    }

    #[test]
    fn an_intact_batch_shows_whether_its_salt_covers_epochs() {
        let path = Path::new("00000000-0000-0001-0000-000000000002-3/00000000000000000005.log");
        for salt in Salt::of_new_file(Owner::of_segment(path).expect("a partition"), 9).forms() {
            let mut stored = batch(5);
            protocol::batch::stamp(&mut stored, 5, 3);
            salt.add_to(&mut stored);
            assert_eq!(Salt::shown_in(path, &stored), salt);
            let mut torn = stored.clone();
            torn[Header::LEN..].fill(0);
            assert_eq!(Salt::shown_in(path, &[torn, stored].concat()), salt);
        }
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
        old.add_to(&mut stored);
        new.restore(&mut stored);
        assert_ne!(stored[..8], batch(5)[..8]);
        // The checksum is wrong even if the bytes before it were overwritten by a new batch.
        assert_ne!(stored[17..21], batch(5)[17..21]);
    }
}
