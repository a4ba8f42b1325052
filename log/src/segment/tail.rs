//! Examines what remains in a segment file after the last batch that recovery keeps. These bytes are described in the
//! recovery report and then truncated.
//!
//! In a newly created file, zeros up to the end of the file show that nothing is missing. In a reused file a lost page
//! looks like stale data, so nothing can be proved ([`crate::Recovery::old_bytes`]).

use std::io;
use std::path::Path;

use protocol::batch::limits::MAX_BATCH_BYTES_CEILING;
use protocol::batch::{self, Header, Limits, Origin};

use super::header::{Identity, is_spare, own_identity_of};
use super::walk::{Walker, does_not_continue};
use super::{Salt, SegmentIndex};
use crate::limits::{SCAN_CHUNK_BYTES, SEGMENT_HEADER_BYTES};
use crate::storage::{StorageFile, read_up_to};

/// Bytes that are not kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DiscardedTail {
    /// How many, up to the last one that is not zero.
    pub(crate) bytes: u64,
    /// How many complete batches are among them.
    pub(crate) whole_batches: u64,
    /// The bytes are at most one partially written batch, which is all that a process crash can leave.
    pub(crate) one_unfinished: bool,
}

impl DiscardedTail {
    const NONE: DiscardedTail = DiscardedTail { bytes: 0, whole_batches: 0, one_unfinished: true };
}

/// What follows the end of `index` in its file.
pub(crate) fn behind(file: &dyn StorageFile, identity: &Identity, index: &SegmentIndex) -> io::Result<DiscardedTail> {
    match identity.is_reused() {
        // The offset alone shows that the batch is not a stale one, and its epoch may be what is damaged.
        true => unfinished_batch(file, identity.salt, index, None),
        false => {
            let left = up_to_zeros(file, identity.salt, index.end)?;
            // Under a salt, foreign bytes can look like the header of a very long batch.
            let is_own = left.bytes < Header::LEN as u64
                || unfinished_batch(file, identity.salt, index, index.epoch())?.bytes > 0;
            Ok(DiscardedTail { one_unfinished: left.one_unfinished && is_own, ..left })
        }
    }
}

/// Examines a segment that is discarded entirely. Also returns whether its file is a reused one.
pub(crate) fn in_dropped(file: &dyn StorageFile, path: &Path) -> io::Result<(DiscardedTail, bool)> {
    let page = read_up_to(file, 0, SEGMENT_HEADER_BYTES as usize)?;
    let salt = match own_identity_of(&page, path) {
        Ok(identity) if identity.is_reused() => return Ok((all_batches(file, &identity)?, true)),
        Ok(identity) => identity.salt,
        Err(_) if is_spare(&page) => return Ok((DiscardedTail::NONE, true)),
        Err(_) => {
            let shown = Salt::shown_in(path, &read_up_to(file, SEGMENT_HEADER_BYTES, Header::LEN)?);
            let [plain, covered] = shown.forms().map(|salt| up_to_zeros(file, salt, SEGMENT_HEADER_BYTES));
            return Ok((std::cmp::max_by_key(plain?, covered?, |left| left.whole_batches), false));
        }
    };
    Ok((up_to_zeros(file, salt, SEGMENT_HEADER_BYTES)?, false))
}

/// The next batch, if its header was written and has at least this epoch.
fn unfinished_batch(
    file: &dyn StorageFile,
    salt: Salt,
    index: &SegmentIndex,
    least_epoch: Option<u32>,
) -> io::Result<DiscardedTail> {
    let mut front = read_up_to(file, index.end, Header::LEN)?;
    salt.restore(&mut front);
    let continues = |header: &Header| does_not_continue(header, index.next, least_epoch).is_none();
    let header = Header::parse(&front).ok().filter(continues);
    Ok(header.map_or(DiscardedTail::NONE, |header| DiscardedTail {
        bytes: header.total_len() as u64,
        ..DiscardedTail::NONE
    }))
}

fn all_batches(file: &dyn StorageFile, identity: &Identity) -> io::Result<DiscardedTail> {
    let (mut index, mut whole_batches) = (SegmentIndex::new(identity), 0);
    let mut walker = Walker::new(file, identity, file.len()?);
    while let Ok((header, _)) = walker.next(&index)? {
        index.add(&header, u64::MAX);
        whole_batches += 1;
    }
    Ok(DiscardedTail { bytes: index.end - SEGMENT_HEADER_BYTES, whole_batches, one_unfinished: false })
}

/// Everything from `position` on in a file that was created for its segment.
fn up_to_zeros(file: &dyn StorageFile, salt: Salt, position: u64) -> io::Result<DiscardedTail> {
    let len = file.len()?;
    let mut bytes = 0;
    let mut at = position;
    while at < len {
        let chunk = read_up_to(file, at, SCAN_CHUNK_BYTES.min((len - at) as usize))?;
        if let Some(last) = chunk.iter().rposition(|b| *b != 0) {
            bytes = at + last as u64 + 1 - position;
        }
        if chunk.is_empty() {
            break;
        }
        at += chunk.len() as u64;
    }
    if bytes == 0 {
        return Ok(DiscardedTail::NONE);
    }
    let limits = Limits { max_batch_bytes: MAX_BATCH_BYTES_CEILING, ..Limits::default() };
    let mut whole_batches = 0;
    let mut walker = Walker::with_salt(file, salt, len);
    let mut at = position;
    let mut first_len = None;
    while at < position + bytes {
        let Ok(header) = Header::parse(walker.bytes(at, Header::LEN)?) else {
            break;
        };
        first_len.get_or_insert(header.total_len() as u64);
        if header.total_len() > MAX_BATCH_BYTES_CEILING {
            break;
        }
        let whole = batch::check(walker.bytes(at, header.total_len())?, &limits, Origin::Cluster).is_ok();
        whole_batches += u64::from(whole);
        at += header.total_len() as u64;
    }
    let fits = first_len.map_or(bytes < Header::LEN as u64, |len| bytes <= len);
    Ok(DiscardedTail { bytes, whole_batches, one_unfinished: whole_batches == 0 && fits })
}
