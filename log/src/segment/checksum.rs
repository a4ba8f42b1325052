//! Finds a changed byte in a batch by its checksum, which covers the header and the records together.
//!
//! The result is likely, not certain: wider damage looks like one changed byte of the header 2 times in a million, and
//! like one of the records 6 times in a hundred for each MiB. So it is never stored or served as part of a batch.

use protocol::batch::Header;

/// Of CRC-32C, with its bits reversed.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// The first position in a batch of `len` bytes at which one changed byte explains the bits in which the stored and the
/// computed checksum differ, and the bits that have changed there.
///
/// A CRC is linear. Undone from the end, the difference shrinks to just the damage at the damaged byte.
pub(crate) fn changed_byte(len: usize, mut difference: u32) -> Option<(usize, u8)> {
    let undo_bit = |state: u32, _: u32| if state >> 31 == 1 { ((state ^ POLYNOMIAL) << 1) | 1 } else { state << 1 };
    let undo_byte: [u32; 256] = std::array::from_fn(|top| (0..8).fold((top as u32) << 24, undo_bit));
    let mut found = None;
    for position in (Header::CRC_FROM..len).rev() {
        difference = (difference << 8) ^ undo_byte[(difference >> 24) as usize];
        if let Ok(bits) = u8::try_from(difference) {
            found = Some((position, bits));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_one_changed_byte_is_found_and_two_are_not_taken_for_one() {
        let sound = crate::test_batch(0);
        let checksum = |batch: &[u8]| crc32c::crc32c(&batch[Header::CRC_FROM..]);
        let find = |batch: &[u8]| changed_byte(batch.len(), checksum(batch) ^ checksum(&sound[..]));
        for position in Header::CRC_FROM..sound.len() {
            for bits in [1, 0x10, 0x80, 0xff] {
                let mut batch = sound.clone();
                batch[position] ^= bits;
                assert_eq!(find(&batch[..]), Some((position, bits)));
            }
        }
        let mut batch = sound.clone();
        batch[55] ^= 1;
        batch[56] ^= 1;
        assert_eq!(find(&batch[..]), None);
    }
}
