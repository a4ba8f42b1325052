//! Kafka's record batches, format version 2. Producers send them, logs store them and consumers receive them, all without touching the
//! records, so the producer's checksum protects them all the way.
//!
//! Nothing here panics on foreign bytes, or allocates memory by a length that they announce.
//!
//! ```text
//!  0 base offset i64 | 8 length i32 (of what follows) | 12 leader epoch i32 | 16 magic i8 | 17 crc32c u32
//! 21 attributes i16  | 23 last offset delta i32 | 27 base timestamp i64 | 35 max timestamp i64
//! 43 producer id i64 | 51 producer epoch i16 | 53 base sequence i32 | 57 record count i32 | 61 records
//! ```
//! The checksum covers byte 21 to the end. A leader may therefore write base offset and leader epoch without computing it again.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod body;
mod builder;
mod check;
mod compact;
mod compression;
mod contents;
mod error;
mod header;
pub mod limits;
mod lz4;
mod parts;
mod recompress;
mod record_stream;
mod records;
mod rules;
mod sample;
mod snappy;
#[cfg(test)]
mod tests;
mod varint;

pub use builder::BatchBuilder;
pub use check::{
    BatchInfo, Origin, batches, check, check_parts, checksum_with_append_time, clear_ignored_fields, set_max_timestamp,
    set_producer, set_transactional, stamp,
};
pub use compact::{Compacted, RecordKey, compact, gap, keys, marker_without_horizon, without_records};
pub use compression::Compression;
pub use contents::{check_compressed, check_records};
pub use error::BatchError;
pub use header::{Attributes, Header};
pub use limits::Limits;
pub use parts::Parts;
pub use recompress::{recompress, renumber};
pub use records::{Record, RecordHeader, Records, StoredRecord, find_time, newest_time, records};
pub use rules::{Findings, RecordRules, Violation};
pub use sample::Sample;
