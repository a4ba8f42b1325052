//! The format of the flush journal: groups of frames.
//!
//! A group is valid only if it is complete, is in the file whose number it carries, and follows the group whose chain
//! hash it contains. Every sector of a group but the first starts with a continuation byte, so no record data from a
//! client can be mistaken for a group head.
//!
//! ```text
//! head: magic, version, file number, sequence, chain hash before, length and crc32c of the body, crc32c of the head
//! body: frames, each a postcard record (log; reset count, position and end mark, or "released") and the bytes that it announces
//! in sectors of 512 bytes: the first is the head and the beginning of the body, each other one is a 1 and 511 more bytes
//! ```

use std::ops::Range;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::limits::{JOURNAL_GROUP_ALIGN, JOURNAL_VERSION};
use crate::segment::{SegmentEnd, SegmentFile, decode, encode, mix, segment_path};

const MAGIC: u64 = u64::from_le_bytes(*b"SEAWJRNL");
const HEAD_WORDS: usize = 7;
const HEAD_BYTES: usize = HEAD_WORDS * 8 + 4;

/// First byte of a sector that continues a body. A head begins with the magic number.
const CONTINUES: u8 = 1;
const _: () = assert!(CONTINUES != MAGIC.to_le_bytes()[0]);

/// Bytes of the body in a group's first sector, and in each of the others.
const FIRST: usize = JOURNAL_GROUP_ALIGN - HEAD_BYTES;
const OTHER: usize = JOURNAL_GROUP_ALIGN - 1;

/// Bytes that a group takes in the file if its body has `len`.
pub(super) fn space(len: u64) -> u64 {
    (1 + len.saturating_sub(FIRST as u64).div_ceil(OTHER as u64)) * JOURNAL_GROUP_ALIGN as u64
}

/// What a frame says about a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Content {
    /// A segment's bytes from position `at` up to `end`, the end mark that covers them. The bytes follow the record.
    Range { reset_count: u64, at: u64, end: SegmentEnd },
    /// The log is released, so replay ignores its earlier frames.
    Released,
}

#[derive(Debug, Serialize, Deserialize)]
struct Record<'a> {
    /// Path of the log below the data directory.
    log: &'a str,
    content: Content,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Frame<'a> {
    pub(super) log: &'a str,
    pub(super) content: Content,
    pub(super) bytes: &'a [u8],
}

/// The position of a group in the chain of all groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct ChainPosition {
    /// Number of the group, counted over all files.
    pub(super) seq: u64,
    /// Chain hash after it.
    pub(super) chain: u64,
}

/// The body of a group that is being written.
#[derive(Debug, Default)]
pub(super) struct Group(Vec<u8>);

fn record(log: &str, content: Content) -> Vec<u8> {
    postcard::to_vec(&Record { log, content }).expect("plain records always serialise")
}

impl Group {
    pub(super) fn with_room(body: u64) -> Group {
        Group(Vec::with_capacity(usize::try_from(body).unwrap_or(0)))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds a segment's bytes from `at` to `end`, which are read twice from its file. Adds nothing and returns false if
    /// a read fails or the two reads differ.
    pub(super) fn add_range(&mut self, log: &str, file: &SegmentFile, at: u64, end: SegmentEnd) -> bool {
        let before = self.0.len();
        self.0.extend_from_slice(&record(log, Content::Range { reset_count: file.identity.reset_count, at, end }));
        let from = self.0.len();
        let len = (end.end - at) as usize;
        self.0.resize(from + 2 * len, 0);
        let (first, second) = self.0[from..].split_at_mut(len);
        let whole = |out: &mut [u8]| file.file.read_at(at, out).is_ok_and(|got| got == len);
        let same = whole(first) && whole(second) && first == second;
        self.0.truncate(if same { from + len } else { before });
        same
    }

    pub(super) fn add_released(&mut self, log: &str) {
        self.0.extend_from_slice(&record(log, Content::Released));
    }

    /// The bytes to be written, and the position of the group.
    pub(super) fn to_frame(&self, file_number: u64, before: ChainPosition) -> (Vec<u8>, ChainPosition) {
        let Group(body) = self;
        let seq = before.seq + 1;
        let (len, crc) = (body.len() as u64, u64::from(crc32c::crc32c(body)));
        let words = [MAGIC, u64::from(JOURNAL_VERSION), file_number, seq, before.chain, len, crc];
        let space = space(len) as usize;
        let mut out = Vec::with_capacity(space);
        out.extend_from_slice(&encode(&words));
        let (first, rest) = body.split_at(body.len().min(FIRST));
        out.extend_from_slice(first);
        for part in rest.chunks(OTHER) {
            out.push(CONTINUES);
            out.extend_from_slice(part);
        }
        out.resize(space, 0);
        (out, ChainPosition { seq, chain: chain(&words) })
    }
}

fn chain(words: &[u64; HEAD_WORDS]) -> u64 {
    words.iter().copied().fold(0, mix)
}

/// A group that was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Found {
    /// Position of the group before it.
    pub(super) before: ChainPosition,
    pub(super) position: ChainPosition,
    /// Bytes that it takes in the file.
    pub(super) space: usize,
    body: Vec<u8>,
}

impl Found {
    pub(super) fn frames(&self) -> Vec<Frame<'_>> {
        frames(&self.body).unwrap_or_default()
    }
}

/// Takes the first frame off a body; `None` if it cannot be decoded.
pub(super) fn take_frame<'a>(body: &mut &'a [u8]) -> Option<Frame<'a>> {
    let (Record { log, content }, rest) = postcard::take_from_bytes(body).ok()?;
    let len = match content {
        Content::Range { at, end, .. } => usize::try_from(end.end.checked_sub(at)?).ok()?,
        Content::Released => 0,
    };
    let (bytes, rest) = rest.split_at_checked(len)?;
    *body = rest;
    Some(Frame { log, content, bytes })
}

/// The frames of a body; `None` if it cannot be decoded.
fn frames(mut body: &[u8]) -> Option<Vec<Frame<'_>>> {
    let frames = std::iter::from_fn(|| take_frame(&mut body)).collect();
    body.is_empty().then_some(frames)
}

/// The head at the front of `bytes`, if it belongs to the file with this number.
fn head(bytes: &[u8], file_number: u64) -> Option<[u64; HEAD_WORDS]> {
    decode(bytes).filter(|w: &[u64; HEAD_WORDS]| (w[0], w[1], w[2]) == (MAGIC, u64::from(JOURNAL_VERSION), file_number))
}

/// Version of the group at the front of `bytes`, if it belongs to the file and this build cannot read it.
pub(super) fn other_version(bytes: &[u8], file_number: u64) -> Option<u64> {
    let [magic, version, of, ..]: [u64; HEAD_WORDS] = decode(bytes)?;
    ((magic, of) == (MAGIC, file_number) && version != u64::from(JOURNAL_VERSION)).then_some(version)
}

/// The body of the group at the front of `bytes`, whatever its checksum.
pub(super) fn unchecked_body(bytes: &[u8], file_number: u64) -> Option<Vec<u8>> {
    let [.., len, _] = head(bytes, file_number)?;
    // A wrong length must not allocate gigabytes.
    let len = usize::try_from(len).ok().filter(|len| *len <= bytes.len())?;
    let space = space(len as u64) as usize;
    let mut body = Vec::with_capacity(space - HEAD_BYTES);
    for (number, sector) in bytes.get(..space)?.chunks(JOURNAL_GROUP_ALIGN).enumerate() {
        body.extend_from_slice(&sector[if number == 0 { HEAD_BYTES } else { 1 }..]);
    }
    body.truncate(len);
    Some(body)
}

/// The group at the front of `bytes`; `None` if there is no complete one that belongs to the file.
pub(super) fn read(bytes: &[u8], file_number: u64) -> Option<Found> {
    let words = head(bytes, file_number)?;
    let [_, _, _, seq, before, len, crc] = words;
    let (body, space) = (unchecked_body(bytes, file_number)?, space(len) as usize);
    if u64::from(crc32c::crc32c(&body)) != crc {
        return None;
    }
    frames(&body)?;
    let before = ChainPosition { seq: seq.checked_sub(1)?, chain: before };
    Some(Found { before, position: ChainPosition { seq, chain: chain(&words) }, space, body })
}

/// The parts of segments that a group holds: each file's path below the data directory, and the positions in it. Empty if these bytes
/// are no group. For tools that check what a broker writes.
pub fn journaled_ranges(group: &[u8]) -> Vec<(PathBuf, Range<u64>)> {
    let words: Option<[u64; HEAD_WORDS]> = decode(group);
    let Some(found) = words.and_then(|[_, _, file_number, ..]| read(group, file_number)) else { return Vec::new() };
    let range = |frame: Frame<'_>| match frame.content {
        Content::Range { at, end, .. } => Some((segment_path(Path::new(frame.log), end.base), at..end.end)),
        Content::Released => None,
    };
    found.frames().into_iter().filter_map(range).collect()
}

/// Whether any sector after `at` starts with a group head. If so, the group at `at` was once durable, because a group
/// is written only after its predecessor has been synced.
pub(super) fn has_group_behind(bytes: &[u8], at: usize, file_number: u64) -> bool {
    bytes.chunks(JOURNAL_GROUP_ALIGN).skip(at / JOURNAL_GROUP_ALIGN + 1).any(|rest| head(rest, file_number).is_some())
}
