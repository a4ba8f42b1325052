//! The file in which a broker keeps its copy of the metadata, so that the cluster can be recovered after all its nodes have stopped.
//!
//! It begins with five little-endian words of 64 bits: the magic, the version, the broker's id, a time, and a hash of those four. A
//! snapshot follows, which has its own checksums.

use super::batch::chain;
use super::image::MetadataImage;
use super::snapshot::{self, SnapshotError};
use crate::ids::BrokerId;

/// Its name in the data directory.
pub const FILE_NAME: &str = "metadata";
const MAGIC: u64 = u64::from_le_bytes(*b"SEAWMETA");
const VERSION: u64 = 1;
const HASHED_BYTES: usize = 32;

#[derive(Debug, Clone)]
pub struct BrokerCopy {
    pub broker: BrokerId,
    /// It has every change that was confirmed by this time, in ms since 1970. None if that is not known.
    pub complete_at_ms: Option<u64>,
    pub image: MetadataImage,
}

#[derive(Debug, thiserror::Error)]
pub enum BrokerCopyError {
    #[error("it is not a broker's copy of the metadata, or its beginning is damaged")]
    Header,
    #[error("it has format version {0}, and this program reads only version {VERSION}")]
    Version(u64),
    #[error("its metadata cannot be read: {0}")]
    Snapshot(#[from] SnapshotError),
}

impl BrokerCopy {
    pub fn encode(&self) -> Vec<u8> {
        let words = [MAGIC, VERSION, self.broker.0.into(), self.complete_at_ms.unwrap_or(0)];
        let mut bytes = words.map(u64::to_le_bytes).concat();
        bytes.extend(chain(0, &bytes).to_le_bytes());
        snapshot::encode(&self.image).iter().for_each(|chunk| bytes.extend_from_slice(chunk));
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, BrokerCopyError> {
        let header: &[[u8; 8]; 5] = bytes.as_chunks().0.first_chunk().ok_or(BrokerCopyError::Header)?;
        let [magic, version, broker, time, hash] = header.map(u64::from_le_bytes);
        if magic != MAGIC || hash != chain(0, &bytes[..HASHED_BYTES]) {
            return Err(BrokerCopyError::Header);
        }
        if version != VERSION {
            return Err(BrokerCopyError::Version(version));
        }
        Ok(Self {
            broker: BrokerId(broker.try_into().map_err(|_| BrokerCopyError::Header)?),
            complete_at_ms: (time > 0).then_some(time),
            image: snapshot::decode([&bytes[size_of_val(header)..]])?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{FactGen, applied};

    #[test]
    fn a_copy_is_read_back_whole_or_not_at_all() {
        let image = applied(&MetadataImage::default(), &FactGen::history(5, 20)).0;
        let bytes = BrokerCopy { broker: BrokerId(3), complete_at_ms: Some(7), image: image.clone() }.encode();
        assert_eq!(bytes[..HASHED_BYTES], *b"SEAWMETA\x01\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0");
        let read = BrokerCopy::decode(&bytes).expect("it is sound");
        assert_eq!((read.broker, read.complete_at_ms, read.image), (BrokerId(3), Some(7), image));
        for position in (0..bytes.len()).step_by(7) {
            let mut flipped = bytes.clone();
            flipped[position] ^= 1;
            assert!(
                BrokerCopy::decode(&flipped).is_err() && BrokerCopy::decode(&bytes[..position]).is_err(),
                "{position}"
            );
        }
    }
}
