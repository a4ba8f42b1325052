//! A batch of facts: what the active controller decides at once, and what one Raft entry holds.
//!
//! It names the image that it was decided on. [`super::image::MetadataImage::apply`] drops it on any other.

use super::envelope::varint_len;
use super::record::{Envelope, Fact, FactError};
use crate::ids::BatchNo;
pub use crate::limits::BATCH_BYTES_MAX;
use serde::{Deserialize, Serialize};

/// Facts that were decided together on image `base`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetadataBatch {
    /// Number of the image that it was decided on.
    pub base: BatchNo,
    /// In order. Later ones may depend on earlier ones.
    pub facts: Vec<Fact>,
}

/// A batch as it is stored. Its layout is frozen.
#[derive(Serialize, Deserialize)]
struct Stored {
    base: u64,
    facts: Vec<Envelope>,
}

/// Why bytes are no batch that this build can apply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BatchDecodeError {
    /// The bytes are no batch.
    #[error("metadata batch does not decode: {0}")]
    Malformed(String),
    /// This build does not know a fact.
    #[error(transparent)]
    Fact(#[from] FactError),
}

impl MetadataBatch {
    /// The bytes that Raft entries and the feed contain.
    pub fn encode(&self) -> Vec<u8> {
        let stored = Stored { base: self.base.0, facts: self.facts.iter().map(Fact::to_envelope).collect() };
        postcard::to_vec(&stored).expect("envelopes hold only types that postcard can always write")
    }

    /// The length of what [`Self::encode`] returns.
    pub fn encoded_len(&self) -> usize {
        let facts: usize = self.facts.iter().map(Fact::encoded_len).sum();
        facts + varint_len(self.base.0) + varint_len(self.facts.len() as u64)
    }

    /// Reads bytes written by [`Self::encode`]. After an error the node must stop.
    pub fn decode(bytes: &[u8]) -> Result<Self, BatchDecodeError> {
        let (stored, rest): (Stored, _) =
            postcard::take_from_bytes(bytes).map_err(|e| BatchDecodeError::Malformed(format!("{e:?}")))?;
        if !rest.is_empty() {
            return Err(BatchDecodeError::Malformed(format!("{} bytes left over", rest.len())));
        }
        let facts = stored.facts.iter().map(Fact::from_envelope).collect::<Result<_, _>>()?;
        Ok(Self { base: BatchNo(stored.base), facts })
    }
}

/// Continues the hash over a history of batches: FNV-1a over the previous hash and the batch's bytes. It finds histories that differ by
/// mistake, and is no protection against forgery.
pub fn chain(previous: u64, bytes: &[u8]) -> u64 {
    const PRIME: u64 = 0x0000_0100_0000_01b3;
    const BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    previous.to_le_bytes().iter().chain(bytes).fold(BASIS, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(PRIME))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::TopicId;
    use crate::metadata::record::TopicPurged;

    /// base 5, one fact: kind 12, version 1.
    fn encoded() -> Vec<u8> {
        let purged = Fact::TopicPurged(TopicPurged { topic: TopicId::default() });
        MetadataBatch { base: BatchNo(5), facts: vec![purged] }.encode()
    }

    #[test]
    fn one_unknown_fact_refuses_the_whole_batch_and_is_named() {
        let mut bytes = encoded();
        assert_eq!(bytes[..4], [5, 1, 12, 1], "base, count, kind, version");
        bytes[2] = 99;
        let error = MetadataBatch::decode(&bytes).expect_err("kind 99 does not exist");
        assert!(error.to_string().contains("unknown kind 99 (version 1)"), "{error}");
        bytes[2..4].copy_from_slice(&[12, 2]);
        let error = MetadataBatch::decode(&bytes).expect_err("version 2 does not exist");
        assert!(error.to_string().contains("fact TopicPurged of unknown version 2"), "{error}");
    }

    #[test]
    fn missing_and_extra_bytes_are_refused() {
        let bytes = encoded();
        for end in 0..bytes.len() {
            assert!(MetadataBatch::decode(&bytes[..end]).is_err(), "cut at {end}");
        }
        let longer = [&bytes[..], &[0]].concat();
        let error = MetadataBatch::decode(&longer).expect_err("one byte too many");
        assert_eq!(error, BatchDecodeError::Malformed("1 bytes left over".to_owned()));
    }
}
