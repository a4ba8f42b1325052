//! The chain hash: a running hash over the batches of a log. It detects accidental corruption, not tampering.

use std::ops::Range;

use protocol::batch::Header;

/// Chain hash before the first batch of a log that begins at `start`.
pub(crate) fn chain_seed(start: u64) -> u64 {
    mix(0x5ea3_a11c_4a1b_0001, start)
}

/// The chain hash after a batch. The hash covers the batch's checksum and the fields that the checksum omits (offset,
/// length and epoch), so it detects a valid batch in the wrong place.
pub(crate) fn chain_next(chain: u64, header: &Header) -> u64 {
    chain_words(header).into_iter().fold(chain, mix)
}

/// What the hash takes of a batch: its offset, its length and checksum, and its epoch.
fn chain_words(header: &Header) -> [u64; 3] {
    let epoch = header.leader_epoch.map_or(u64::MAX, u64::from);
    [header.base_offset, (u64::from(header.batch_length) << 32) | u64::from(header.crc), epoch]
}

/// The hash that some batches give, and the one that they should give.
///
/// Undone from the end, the two look unrelated until the damaged word. There they differ by just the damage.
pub(crate) struct Mismatch {
    pub(crate) found: u64,
    pub(crate) wanted: u64,
}

impl Mismatch {
    /// Undoes the last batch. Returns true if a flipped bit in its epoch explains the mismatch, or that it began at another of `offsets`.
    pub(crate) fn undo(&mut self, header: &Header, offsets: &Range<u64>) -> bool {
        let [offset, contents, epoch] = chain_words(header);
        let [in_epoch, _, in_offset] = [epoch, contents, offset].map(|word| {
            (self.found, self.wanted) = (unmix(self.found, word), unmix(self.wanted, word));
            self.found ^ self.wanted
        });
        in_epoch.is_power_of_two() || offsets.contains(&(offset ^ in_offset))
    }
}

/// One step of the hash. It is a bijection of the state for a fixed word and of the word for a fixed state, so changing
/// a single word always changes the result.
pub(crate) fn mix(state: u64, word: u64) -> u64 {
    let mut x = (state ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    x ^= x >> 32;
    x = x.wrapping_mul(0xd6e8_feb8_6659_fd93);
    x ^ (x >> 29)
}

/// The state from which [`mix`] with this word gives `mixed`.
pub(super) fn unmix(mixed: u64, word: u64) -> u64 {
    let mut x = (mixed ^ (mixed >> 29) ^ (mixed >> 58)).wrapping_mul(0xcfee_444d_8b59_a89b);
    x ^= x >> 32;
    x.wrapping_mul(0xf1de_83e1_9937_733d) ^ word
}
