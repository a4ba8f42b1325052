//! The format of segment files and their indexes.
//!
//! ```text
//!    0 identity: magic, version, reset count, base offset, chain hash and epoch before it, more by version, checksum
//!  128 owner: the partition that the segment belongs to
//! 1024 end mark with an odd sequence number, the segment's dates, and whether its headers have the right timestamps
//! 2048 the same with an even one
//! 4096 batches, back to back
//! ```
//! | version | more | batches |
//! |---|---|---|
//! | 1 | | follow each other without missing offsets |
//! | 2 | salt | the same; unless the salt is that of a new file, bytes of an earlier segment may follow the last one |
//! | 3, by compaction | offset up to which it went, chain hash after the last batch | offsets may be missing |
//! | 4 | salt | as in version 2, but each checksum is XORed with its batch's inverted leader epoch |

mod chain;
mod checksum;
mod file;
mod header;
mod index;
mod salt;
pub(crate) mod tail;
mod times;
pub(crate) mod walk;

pub(crate) use chain::{Mismatch, chain_next, chain_seed, mix};
pub(crate) use checksum::changed_byte;
pub(crate) use file::{SegmentFile, index_path, salt_at, segment_base, segment_path};
pub(crate) use header::{
    Compacted, Dates, EndMark, Identity, SegmentEnd, decode, encode, finalized_page, identity_of, marks_of,
    own_identity_of, spare_page,
};
pub(crate) use index::{ChainPoint, Entry, SegmentIndex, read_index, write_index};
pub(crate) use salt::{Owner, Salt};
pub(crate) use times::Times;
