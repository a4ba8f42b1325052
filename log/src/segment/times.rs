//! Tracks whether the max timestamps in a segment's batch headers match the records.
//!
//! Indexes and end marks take their timestamps from the headers. A leader corrects a producer's header, but builds
//! c2f7606 and 54e2009 stored headers as received, and a stored batch is never modified. So each segment records
//! whether its headers can be trusted.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use protocol::batch::Header;

/// Where the timestamps of a segment are to be found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Times {
    /// The headers have not been compared with the records, or the result was lost in a crash.
    #[default]
    Unchecked,
    /// Unchecked, and at least one header looks wrong.
    Doubtful,
    /// All headers are right, and so is the index.
    InHeaders,
    /// Some headers are wrong, so a search by time has to read the records.
    InRecords {
        /// The largest timestamp of the records.
        newest: i64,
    },
}

impl Times {
    /// Whether the records still have to be compared with their headers.
    pub(crate) fn needs_check(self) -> bool {
        matches!(self, Self::Unchecked | Self::Doubtful)
    }

    /// The state after a batch has been appended.
    pub(crate) fn with_batch(self, header: &Header) -> Self {
        match self {
            _ if header.has_doubtful_max_timestamp() => Self::Doubtful,
            Self::InRecords { newest } if header.record_count > 0 => {
                Self::InRecords { newest: newest.max(header.max_timestamp) }
            }
            other => other,
        }
    }

    /// The state after a truncation, which may have removed the newest record.
    pub(crate) fn truncated(self) -> Self {
        if matches!(self, Self::InRecords { .. }) { Self::Doubtful } else { self }
    }

    /// The segment's real largest timestamp, given that the largest one in its headers is `in_headers`.
    pub(crate) fn newest(self, in_headers: i64) -> i64 {
        if let Self::InRecords { newest } = self { newest } else { in_headers }
    }

    /// The encoding that is stored after an end mark, or `None` if nothing is stored.
    pub(super) fn to_words(self) -> Option<[u64; 2]> {
        match self {
            Self::Unchecked => None,
            Self::Doubtful => Some([1, 0]),
            Self::InHeaders => Some([2, 0]),
            Self::InRecords { newest } => Some([3, newest.cast_unsigned()]),
        }
    }

    pub(super) fn from_words(words: [u64; 2]) -> Self {
        match words {
            [1, _] => Self::Doubtful,
            [2, _] => Self::InHeaders,
            [3, newest] => Self::InRecords { newest: newest.cast_signed() },
            _ => Self::Unchecked,
        }
    }
}
