//! What surrounds the contents of every object: a header, and sections of blocks that are each encrypted or have a checksum.
//!
//! ```text
//! header:  0 magic | 8 version u16 | 10 key id u64 | 18 salt | 34 crc32c u32
//! block:   up to 1 MiB of contents | tag of AES-256-GCM, or crc32c
//! ```
//! A tag or checksum also covers the header, the block's position, the length of its section and the object's name, which has the history.
//! So no block can be moved, dropped or taken from elsewhere. The position is the nonce. It never repeats under one key, because the key is
//! derived from a salt that is drawn for one buffer, and that buffer only grows.

use crate::error::{ArchiveError, Result};
use crate::keys::Keys;
use crate::limits::BLOCK_BYTES;
use bytes::{Buf, Bytes, BytesMut};
use ring::aead::{Aad, LessSafeKey, NONCE_LEN, Nonce};

const MAGIC: &[u8; 8] = b"SEAWALLB";
const VERSION: u16 = 1;
const CRC_LEN: usize = 4;
const GCM_TAG_LEN: usize = 16;
pub(crate) const HEADER_LEN: usize = 38;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Header {
    /// 0 if the object is not encrypted.
    pub(crate) key_id: u64,
    pub(crate) salt: [u8; 16],
}

impl Header {
    /// Every version keeps magic, version and checksum where they are, so a newer object is told from one whose version is damaged.
    pub(crate) fn parse(name: &str, object: &[u8]) -> Result<Header> {
        let Some(header) = object.get(..HEADER_LEN) else {
            return Err(ArchiveError::damaged(name, format!("it has {} bytes, too few for a header", object.len())));
        };
        let (covered, mut crc) = header.split_at(HEADER_LEN - CRC_LEN);
        let Some(mut fields) = covered.strip_prefix(MAGIC) else {
            return Err(ArchiveError::damaged(name, "it does not begin like an object of a backup"));
        };
        if crc32c::crc32c(covered) != crc.get_u32() {
            return Err(ArchiveError::damaged(name, "the checksum of its header is wrong"));
        }
        let (version, key_id, mut salt) = (fields.get_u16(), fields.get_u64(), [0; 16]);
        if version != VERSION {
            return Err(ArchiveError::UnknownVersion { object: name.to_owned(), version });
        }
        salt.copy_from_slice(fields);
        Ok(Header { key_id, salt })
    }

    fn to_bytes(self) -> Vec<u8> {
        let mut bytes =
            [&MAGIC[..], &VERSION.to_be_bytes()[..], &self.key_id.to_be_bytes()[..], &self.salt[..]].concat();
        let crc = crc32c::crc32c(&bytes);
        bytes.extend_from_slice(&crc.to_be_bytes());
        bytes
    }
}

/// Writes and opens the sections of one object.
#[derive(Debug)]
pub(crate) struct Envelope {
    name: String,
    header: Vec<u8>,
    key: Option<LessSafeKey>,
}

impl Envelope {
    pub(crate) fn new(keys: &Keys, name: String, header: Header) -> Result<Envelope> {
        let key = keys.derive(header.key_id, &header.salt, &name);
        if key.is_none() && header.key_id != 0 {
            return Err(ArchiveError::WrongKey { object: name, key_id: header.key_id });
        }
        Ok(Envelope { name, header: header.to_bytes(), key })
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// The beginning of the object.
    pub(crate) fn header(&self) -> &[u8] {
        &self.header
    }

    pub(crate) fn stored_len(&self, plain_len: usize) -> usize {
        plain_len + plain_len.div_ceil(BLOCK_BYTES).max(1) * tag_len(self.key.is_some())
    }

    /// Appends a section to the object.
    pub(crate) fn append(&self, object: &mut Vec<u8>, plain: &[u8]) {
        let section_len = self.stored_len(plain.len());
        object.reserve(section_len);
        let empty = plain.is_empty().then_some(plain);
        for block in plain.chunks(BLOCK_BYTES).chain(empty) {
            let position = object.len();
            let context = self.context(position as u64, section_len);
            object.extend_from_slice(block);
            match &self.key {
                Some(key) => {
                    let contents = &mut object[position..];
                    let sealed = key.seal_in_place_separate_tag(nonce(position as u64), Aad::from(context), contents);
                    object.extend_from_slice(sealed.expect("a block is far below the limit of AES-GCM").as_ref());
                }
                None => object.extend_from_slice(&checksum(&context, block)),
            }
        }
    }

    /// The contents of the section at this position. They stay in the memory of `section`.
    pub(crate) fn open(&self, position: u64, mut section: BytesMut) -> Result<Bytes> {
        let (section_len, tag_len) = (section.len(), tag_len(self.key.is_some()));
        let (mut read, mut written) = (0, 0);
        loop {
            let (at, end) = (position + read as u64, section_len.min(read + BLOCK_BYTES + tag_len));
            let Some(len) = (end - read).checked_sub(tag_len) else {
                return Err(ArchiveError::damaged(&self.name, format!("the block at byte {at} is cut short")));
            };
            let (context, block) = (self.context(at, section_len), &mut section[read..end]);
            let is_sound = match &self.key {
                Some(key) => key.open_in_place(nonce(at), Aad::from(context), block).is_ok(),
                None => block[len..] == checksum(&context, &block[..len]),
            };
            if !is_sound {
                return Err(ArchiveError::damaged(&self.name, format!("the block at byte {at} has a wrong checksum")));
            }
            if read != written {
                section.copy_within(read..read + len, written);
            }
            (read, written) = (end, written + len);
            if read == section_len {
                section.truncate(written);
                return Ok(section.freeze());
            }
        }
    }

    fn context(&self, position: u64, section_len: usize) -> Vec<u8> {
        let (position, section_len) = (position.to_be_bytes(), (section_len as u64).to_be_bytes());
        [&self.header[..], &position[..], &section_len[..], self.name.as_bytes()].concat()
    }
}

/// The bytes of contents in a section of this length.
pub(crate) fn plain_len(stored_len: usize, is_encrypted: bool) -> usize {
    let tag_len = tag_len(is_encrypted);
    stored_len.saturating_sub(stored_len.div_ceil(BLOCK_BYTES + tag_len) * tag_len)
}

fn tag_len(is_encrypted: bool) -> usize {
    if is_encrypted { GCM_TAG_LEN } else { CRC_LEN }
}

fn checksum(context: &[u8], block: &[u8]) -> [u8; CRC_LEN] {
    crc32c::crc32c_append(crc32c::crc32c(context), block).to_be_bytes()
}

fn nonce(position: u64) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[NONCE_LEN - 8..].copy_from_slice(&position.to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}
