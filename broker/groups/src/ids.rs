//! Ids for members, and first epochs for groups. A random seed keeps them apart over all coordinators.

use crate::limits::FIRST_EPOCH_MAX;
use uuid::{Builder, Uuid};

#[derive(Debug)]
pub(crate) struct Ids(u64);

impl Ids {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub(crate) fn next(&mut self) -> Uuid {
        let halves = [self.random(), self.random()];
        Builder::from_random_bytes((u128::from(halves[0]) << 64 | u128::from(halves[1])).to_be_bytes()).into_uuid()
    }

    pub(crate) fn first_epoch(&mut self) -> i32 {
        let drawn = self.random() % u64::from(FIRST_EPOCH_MAX.unsigned_abs());
        i32::try_from(drawn).expect("it is below a limit of that type") + 1
    }

    /// The generator SplitMix64: it repeats itself after 2^64 numbers.
    fn random(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }
}
