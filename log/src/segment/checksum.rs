//! Finds a changed byte in a batch by its checksum, which covers the header and the records together.
//!
//! The result is only a guess: wider damage passes for one changed byte, the more often the larger the batch is. So a corrected header
//! counts only if its neighbours agree with it (`engine/neighbours.rs`), or if the log is the only copy. There about 5 in a million
//! cases of wider damage give a wrong header. Corrected records are never stored or served.

use protocol::batch::Header;

/// Of CRC-32C, with its bits reversed.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// The first position in a batch of `len` bytes at which one changed byte explains the bits in which the stored and the
/// computed checksum differ, and the bits that have changed there. None if there are several, and they give different headers.
///
/// A CRC is linear. Undone from the end, the difference shrinks to just the damage at the damaged byte.
pub(crate) fn changed_byte(len: usize, mut difference: u32) -> Option<(usize, u8)> {
    let undo_bit = |state: u32, _: u32| if state >> 31 == 1 { ((state ^ POLYNOMIAL) << 1) | 1 } else { state << 1 };
    let undo_byte: [u32; 256] = std::array::from_fn(|top| (0..8).fold((top as u32) << 24, undo_bit));
    let mut found = None;
    for position in (Header::CRC_FROM..len).rev() {
        difference = (difference << 8) ^ undo_byte[(difference >> 24) as usize];
        if let Ok(bits) = u8::try_from(difference) {
            if position < Header::LEN && found.is_some() {
                return None;
            }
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

    #[test]
    fn a_header_is_not_corrected_if_a_byte_of_the_records_explains_the_checksum_as_well() {
        let sound = vec![0; 200_000];
        let difference = |position: usize, bits: u8| {
            let mut batch = sound.clone();
            batch[position] ^= bits;
            crc32c::crc32c(&batch[Header::CRC_FROM..]) ^ crc32c::crc32c(&sound[Header::CRC_FROM..])
        };
        for (position, expected) in [(50, None), (100, Some((100, 0xdf)))] {
            assert_eq!(difference(position, 0xdf), difference(position + 190_235, 0x4c));
            assert_eq!(changed_byte(sound.len(), difference(position, 0xdf)), expected);
        }
    }
}
