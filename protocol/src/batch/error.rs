//! Why a record batch is refused. The caller chooses the error code for the wire.

use thiserror::Error;

/// Why bytes are no batch, or none that is accepted.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the messages say it")]
#[non_exhaustive]
pub enum BatchError {
    #[error("batch of {have} bytes is shorter than the {need} bytes it needs")]
    Truncated { have: usize, need: usize },
    #[error("{extra} or more bytes follow the end of the {of}")]
    TrailingBytes { of: &'static str, extra: usize },
    #[error("batch of {size} bytes exceeds the limit of {limit} bytes")]
    TooLarge { size: usize, limit: usize },
    /// A field of the header has a value that no batch can have.
    #[error("batch {0}")]
    Field(String),
    #[error("batch format version (magic) is {magic}, only 2 is supported")]
    Magic { magic: u8 },
    #[error("batch checksum is {stored:#010x} but its bytes give {computed:#010x}")]
    Crc { stored: u32, computed: u32 },
    #[error("batch of {count} records has last offset delta {last_offset_delta}")]
    Count { count: u32, last_offset_delta: u32 },
    #[error("batch attributes {attributes:#06x} have unknown bits set")]
    UnknownAttributes { attributes: u16 },
    #[error("batch compression {code} is not known, use none, gzip, snappy, lz4 or zstd")]
    UnsupportedCompression { code: u8 },
    /// A bit is set that only the cluster may set.
    #[error("batch from a client has the {bit} bit set")]
    Reserved { bit: &'static str },
    #[error("batch records do not decompress as {codec}: {what}")]
    Decompression { codec: &'static str, what: String },
    /// The zstd window is larger than Kafka's clients accept.
    #[error("batch compressed by zstd needs a window of {window} bytes, the limit is {limit} bytes")]
    ZstdWindow { window: u64, limit: u64 },
    #[error("batch records of {compressed} compressed bytes decode to more than the limit of {limit} bytes")]
    Bomb { compressed: usize, limit: usize },
    /// `index` is its position in the batch, from 0.
    #[error("record {index} of the batch: {what}")]
    Record { index: u32, what: &'static str },
    #[error("batch has no records")]
    Empty,
    /// A record does not fit the batch that is being built.
    #[error("record field {field} is {value}, the limit is {limit}")]
    RecordLimit { field: &'static str, value: u64, limit: u64 },
}

impl BatchError {
    /// Whether a record has another offset than its place in the batch, which [`renumber`](super::renumber()) corrects.
    pub fn is_misnumbered(&self) -> bool {
        matches!(self, Self::Record { what, .. } if *what == super::contents::MISNUMBERED)
    }

    /// What was refused, and the limit or rule that it breaks, for the sender of the batch.
    pub fn value_and_limit(&self) -> (String, String) {
        match self {
            Self::Truncated { have, need } => (format!("{have} bytes"), format!("{need} bytes")),
            Self::TooLarge { size, limit } => (format!("{size} bytes"), format!("{limit} bytes")),
            Self::TrailingBytes { of, extra } => (format!("{extra} bytes behind the {of}"), "none".into()),
            Self::Magic { magic } => (format!("magic {magic}"), "magic 2".into()),
            Self::Crc { stored, computed } => (format!("{stored:#010x}"), format!("{computed:#010x}")),
            Self::Count { count, last_offset_delta } => {
                (format!("{count} records"), format!("last offset delta {last_offset_delta}, plus one"))
            }
            Self::UnknownAttributes { attributes } => (format!("attributes {attributes:#06x}"), "bits 0 to 6".into()),
            Self::UnsupportedCompression { code } => (format!("compression {code}"), "0 to 4".into()),
            Self::Reserved { bit } => (format!("{bit} bit"), "set by the cluster only".into()),
            Self::Decompression { codec, what } => (format!("{codec} data"), what.clone()),
            Self::Bomb { compressed, limit } => {
                (format!("{compressed} compressed bytes"), format!("{limit} bytes decompressed"))
            }
            Self::ZstdWindow { window, limit } => (format!("zstd window of {window} bytes"), format!("{limit} bytes")),
            Self::Record { index, what } => (format!("record {index}"), (*what).into()),
            Self::RecordLimit { field, value, limit } => (format!("{field} {value}"), limit.to_string()),
            other => (other.to_string(), "a record batch as Kafka's format describes it".into()),
        }
    }
}
