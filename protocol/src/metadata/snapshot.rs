//! Snapshots: the image written as facts and read back, for controllers' disks and for the feed.
//!
//! What is read equals the image that was written. No flipped, lost, repeated or reordered byte goes unnoticed.

mod restored;
mod stream;

pub use restored::{
    AncestorsRestored, LifeRestored, LosslessRestored, LossyRestored, PartitionsRestored, RecoveryRestored, Restored,
    SnapshotBegan, SnapshotEnded, records,
};
pub use stream::{SnapshotDecoder, SnapshotError};

use super::image::MetadataImage;
use crate::limits::SNAPSHOT_CHUNK_BYTES;
use bytes::Bytes;
use stream::{ChunkWriter, hashed};

/// The image as chunks of at most [`SNAPSHOT_CHUNK_BYTES`], unless a single fact is larger. A decoder takes their bytes in pieces of any
/// size.
///
/// # Panics
/// If the image holds something that its `metadata.version` does not allow, since older nodes could not read the snapshot.
pub fn encode(image: &MetadataImage) -> Vec<Bytes> {
    encode_in(image, ChunkWriter::new(SNAPSHOT_CHUNK_BYTES))
}

fn encode_in(image: &MetadataImage, writer: ChunkWriter) -> Vec<Bytes> {
    let began = SnapshotBegan { batch_no: image.batch_no, chain_hash: image.chain_hash };
    let readable = records(image).inspect(|fact| {
        if let Err(error) = restored::check_readable(&image.cluster, fact) {
            panic!("the image holds something that no legal fact can have put there: {error}");
        }
    });
    write(began, readable, writer)
}

/// A snapshot of facts that may make no image. Its checksums are right all the same.
#[cfg(feature = "testing")]
pub fn encode_facts(began: SnapshotBegan, records: impl IntoIterator<Item = Restored>) -> Vec<Bytes> {
    write(began, records, ChunkWriter::new(SNAPSHOT_CHUNK_BYTES))
}

fn write(began: SnapshotBegan, records: impl IntoIterator<Item = Restored>, mut writer: ChunkWriter) -> Vec<Bytes> {
    writer.push(&Restored::SnapshotBegan(began).to_envelope());
    let (mut count, mut hash) = (0, 0);
    for record in records {
        let envelope = record.to_envelope();
        (count, hash) = (count + 1, hashed(hash, &envelope));
        writer.push(&envelope);
    }
    writer.push(&Restored::SnapshotEnded(SnapshotEnded { records: count, image_hash: hash }).to_envelope());
    writer.finish()
}

/// Reads what [`encode`] wrote, in pieces of any size. Errors: [`SnapshotError`] for anything but one whole snapshot that this build
/// supports. The node must stop, or fetch it again.
pub fn decode<B: AsRef<[u8]>>(pieces: impl IntoIterator<Item = B>) -> Result<MetadataImage, SnapshotError> {
    let mut decoder = SnapshotDecoder::default();
    for piece in pieces {
        decoder.push(piece.as_ref())?;
    }
    decoder.finish()
}

/// A hash of the image, for comparing nodes (`seawall metadata hash`). Batch number and chain hash do not count, so images that result from
/// the same facts in other batches have the same hash. It is computed from the stored facts, so builds with different types in memory
/// agree on it.
pub fn image_hash(image: &MetadataImage) -> u64 {
    records(image).fold(0, |hash, record| hashed(hash, &record.to_envelope()))
}

#[cfg(test)]
mod tests;
