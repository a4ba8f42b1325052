//! Kinds of damage to a file of a stopped node.
//!
//! A misdirected write damages two places: the one that it hits, which is tested here, and the one that it misses. The
//! latter keeps old contents that depend on the order of writes, so [`super::misdirect`] tests it with a running
//! script.

use std::path::PathBuf;

use log::storage::memory::{LARGE_SECTOR_BYTES, SECTOR_BYTES};

const SECTOR: usize = SECTOR_BYTES as usize;
const PAGE: usize = LARGE_SECTOR_BYTES as usize;

/// Path and contents of another file of the node.
pub(super) type Other = (PathBuf, Vec<u8>);

/// One damage. Sectors count from 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Corruption {
    /// A bit is flipped, at this byte.
    Flip(u32, u8),
    /// The file is truncated to this length.
    Length(u32),
    /// A sector reads as zeros.
    Zeroed(u32),
    /// A page of eight sectors reads as zeros.
    ZeroedPage(u32),
    /// The second sector has the contents of the first.
    Copied(u32, u32),
    /// This sector has the contents of the same sector in another file, given by its number.
    Foreign(u32, u32),
}

impl Corruption {
    /// Its name in tables.
    pub(super) fn name(self) -> &'static str {
        match self {
            Corruption::Flip(..) => "flips",
            Corruption::Length(_) => "lengths",
            Corruption::Zeroed(_) | Corruption::ZeroedPage(_) => "zeroed",
            Corruption::Copied(..) | Corruption::Foreign(..) => "misdirected",
        }
    }

    /// The damaged contents.
    pub(super) fn apply(self, good: &[u8], others: &[Other]) -> Vec<u8> {
        let mut bad = good.to_vec();
        let range = |n: u32, len: usize| n as usize * len..((n as usize + 1) * len).min(good.len());
        let sector = |n: u32| range(n, SECTOR);
        match self {
            Corruption::Flip(at, bit) => bad[at as usize] ^= 1 << bit,
            Corruption::Length(len) => bad.truncate(len as usize),
            Corruption::Zeroed(n) => bad[sector(n)].fill(0),
            Corruption::ZeroedPage(n) => bad[range(n, PAGE)].fill(0),
            Corruption::Copied(from, to) => bad[sector(to)].copy_from_slice(&good[sector(from)]),
            Corruption::Foreign(n, other) => {
                let from = others[other as usize].1.get(sector(n).start..).unwrap_or_default();
                let len = from.len().min(sector(n).len());
                bad[sector(n)][..len].copy_from_slice(&from[..len]);
            }
        }
        bad
    }

    /// All corruptions of a file of `len` bytes, on a node with `others` other files. To save time, only every
    /// `step`-th bit is flipped, and only every `step / 8`-th truncation and misdirected sector is included.
    pub(super) fn all(len: usize, others: usize, step: usize) -> Vec<Corruption> {
        let number = |n: usize| u32::try_from(n).expect("files of the torture are small");
        let (len, others, coarse) = (number(len), number(others), (step / 8).max(1));
        let flips = (0..len).flat_map(|at| (0..8).map(move |bit| Corruption::Flip(at, bit))).step_by(step.max(1));
        let lengths = (0..len).map(Corruption::Length).step_by(coarse);
        let (sectors, whole) = (len.div_ceil(number(SECTOR)), len / number(SECTOR));
        let zeroed = (0..sectors).map(Corruption::Zeroed);
        let pages = (0..len.div_ceil(number(PAGE))).map(Corruption::ZeroedPage);
        let pairs = (0..whole).flat_map(|a| (0..whole).filter(move |b| a != *b).map(move |b| (a, b)));
        let copied = pairs.map(|(a, b)| Corruption::Copied(a, b));
        let foreign = (0..others).flat_map(|other| (0..sectors).map(move |n| Corruption::Foreign(n, other)));
        let misdirected = copied.chain(foreign).step_by(coarse);
        flips.chain(lengths).chain(zeroed).chain(pages).chain(misdirected).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_bit_length_and_sector_is_damaged() {
        let good: Vec<u8> = (0..1300).map(|n| (n / 7) as u8 | 1).collect();
        let others = [("/other".into(), vec![9; 600])];
        let all = Corruption::all(good.len(), others.len(), 1);
        let of = |name: &str| all.iter().filter(|corruption| corruption.name() == name).count();
        // Three sectors, of which two are whole and can be copied to each other; and three from the other file.
        assert_eq!((of("flips"), of("lengths"), of("zeroed"), of("misdirected")), (1300 * 8, 1300, 3 + 1, 2 + 3));
        let mut seen: Vec<Vec<u8>> = all.iter().map(|corruption| corruption.apply(&good, &others)).collect();
        let beyond = |corruption: &&Corruption| matches!(corruption, Corruption::Foreign(2, 0));
        assert_eq!(seen.iter().filter(|bad| **bad == good).count(), all.iter().filter(beyond).count());
        seen.sort();
        seen.dedup();
        // Every damage has a different result.
        assert_eq!(seen.len(), all.len());
    }

    #[test]
    fn a_step_leaves_some_of_each_kind() {
        let all = Corruption::all(2000, 1, 80);
        let of = |name: &str| all.iter().filter(|corruption| corruption.name() == name).count();
        assert_eq!((of("flips"), of("lengths"), of("zeroed")), (200, 200, 5));
        assert!(of("misdirected") > 0);
    }
}
