//! Headers that are corrected by their checksum, and wider damage that passes for one changed byte.

use log::limits::SEGMENT_HEADER_BYTES;
use log::{LogConfig, LogError};
use protocol::batch::{Header, set_producer, set_transactional};

use crate::common::{batch, disk, open};

/// The batch of producer 7 whose sequence number is its offset.
fn numbered(offset: u64) -> Vec<u8> {
    let mut bytes = batch(offset, 1, 1, 50, 1);
    set_producer(&mut bytes, 7, 0, offset as i32);
    bytes
}

/// Whether a walk gets through these batches after `spoil` has changed the second. It must never see a wrong header.
fn is_walked(batches: &[Vec<u8>], spoil: impl FnOnce(&mut [u8])) -> bool {
    let disk = disk();
    let (mut log, _) = open(&disk, LogConfig::default());
    for (offset, bytes) in (0..).zip(batches) {
        log.append(offset, bytes).expect("append");
    }
    log.sync().expect("sync");
    let mut spoilt = batches[1].clone();
    spoil(&mut spoilt);
    let (path, at) = (log.dir().join("00000000000000000000.log"), SEGMENT_HEADER_BYTES as usize + batches[0].len());
    for (position, (old, new)) in (at as u64..).zip(batches[1].iter().zip(&spoilt)) {
        for bit in (0..8_u32).filter(|bit| ((old ^ new) >> bit) & 1 == 1) {
            assert!(disk.flip(&path, position, bit).expect("it exists"));
        }
    }
    let visit = |header: &Header| {
        assert_eq!(*header, Header::parse(&batches[header.base_offset as usize]).expect("a sound header"));
    };
    match log.headers(0, visit) {
        Ok(()) => true,
        Err(LogError::Damaged(_)) => false,
        Err(other) => panic!("{other}"),
    }
}

/// Changes a header, and four bytes of the value so that the stored checksum is right again.
fn forge(bytes: &mut [u8], change: impl FnOnce(&mut [u8])) {
    let (sound, end) = (bytes.to_vec(), bytes.len() - 8);
    change(bytes);
    bytes[..Header::CRC_FROM].copy_from_slice(&sound[..Header::CRC_FROM]);
    // A CRC adds the next four bytes to its state, so they can cancel any difference.
    let state = |bytes: &[u8]| crc32c::crc32c(&bytes[Header::CRC_FROM..end]);
    let difference = state(bytes) ^ state(&sound);
    bytes[end..].iter_mut().zip(difference.to_le_bytes()).for_each(|(byte, bits)| *byte ^= bits);
    assert_eq!(crc32c::crc32c(&bytes[Header::CRC_FROM..]), crc32c::crc32c(&sound[Header::CRC_FROM..]));
}

#[test]
fn wider_damage_that_passes_for_one_changed_byte_gives_no_header() {
    let changes: [fn(&mut [u8]); 6] = [
        |bytes| set_producer(bytes, 8, 0, 1),
        |bytes| set_producer(bytes, 7, 1, 1),
        |bytes| set_producer(bytes, 7, 0, 2),
        |bytes| set_producer(bytes, -1, -1, -1),
        |bytes| set_transactional(bytes, false),
        |bytes| set_transactional(bytes, true),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        for seeming in [30, Header::LEN + 20] {
            let spoil = |bytes: &mut [u8]| {
                forge(bytes, change);
                bytes[seeming] ^= 1;
            };
            assert!(!is_walked(&[0, 1, 2].map(numbered), spoil), "change {number}, byte {seeming}");
        }
    }
}

#[test]
fn one_changed_byte_is_corrected_only_if_a_neighbour_agrees() {
    let plain = |offset| batch(offset, 1, 1, 50, 1);
    let marker = |offset| {
        let mut bytes = numbered(offset);
        set_transactional(&mut bytes, true);
        bytes
    };
    for (batches, expected) in [
        ([numbered(0), numbered(1), plain(2)], true),
        ([plain(0), numbered(1), numbered(2)], true),
        ([plain(0), plain(1), numbered(2)], true),
        ([plain(0), numbered(1), plain(2)], false),
        ([numbered(0), marker(1), numbered(2)], false),
    ] {
        assert_eq!(is_walked(&batches, |bytes| bytes[50] ^= 4), expected);
    }
}
