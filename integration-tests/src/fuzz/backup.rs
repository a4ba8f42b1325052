//! The objects of a backup. The first byte of an input chooses one of a small history, and the others replace it or its message.

use super::{Depth, mutate, wire};
use crate::random::Random;
use archive::testing::Specimen;
use std::sync::LazyLock;

static SPECIMEN: LazyLock<Specimen> = LazyLock::new(Specimen::default);

/// Magic, version, key id and salt.
const HEADER_FIELDS_LEN: usize = 34;

fn numbered(inputs: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    (0_u8..).zip(inputs).map(|(number, input)| [vec![number], input].concat()).collect()
}

pub(super) fn objects() -> Vec<Vec<u8>> {
    numbered(SPECIMEN.objects())
}

pub(super) fn messages() -> Vec<Vec<u8>> {
    numbered(SPECIMEN.messages())
}

/// Whatever an object has, a restore returns the batches that were written, or says that it cannot.
pub(super) fn object_body(bytes: &[u8]) -> Depth {
    let Some((number, object)) = bytes.split_first() else { return Depth::Refused };
    if SPECIMEN.with_object(usize::from(*number), object) {
        return Depth::Accepted;
    }
    let header = object.split_at_checked(HEADER_FIELDS_LEN);
    let has_header = header.is_some_and(|(fields, rest)| rest.starts_with(&crc32c::crc32c(fields).to_be_bytes()));
    if has_header { Depth::Decoded } else { Depth::Refused }
}

/// Anybody who may write to the store of a backup without a key can give a message right checksums.
pub(super) fn message_body(bytes: &[u8]) -> Depth {
    let Some((number, message)) = bytes.split_first() else { return Depth::Refused };
    if SPECIMEN.with_message(usize::from(*number), message) { Depth::Accepted } else { Depth::Decoded }
}

pub(super) fn vary_object(rng: &mut Random, input: &[u8]) -> Vec<u8> {
    let (number, object) = input.split_at(input.len().min(1));
    [number.to_vec(), mutate::bytes(rng, object)].concat()
}

pub(super) fn vary_message(rng: &mut Random, input: &[u8]) -> Vec<u8> {
    let (number, message) = input.split_at(input.len().min(1));
    [number.to_vec(), wire::vary(rng, message)].concat()
}
