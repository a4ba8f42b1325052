//! Applies items of the metadata feed to an image (docs/design.md, "Facts and images").
//!
//! Each batch must continue the one before it with the same chain hash, an image never goes back, and an unknown fact
//! stops the broker.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use bytes::Bytes;
use protocol::ids::{BatchNo, TopicId};
use protocol::metadata::batch::MetadataBatch;
use protocol::metadata::delta::Delta;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::Fact;
use protocol::metadata::snapshot;
use protocol::rpc::pb::metadata::v1::{FeedBatch, FeedItem, FeedSnapshot, feed_item::Item};

use std::collections::BTreeSet;

use crate::limits;

/// What has changed from one image to a later one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Change {
    /// The parts of the image that differ.
    pub delta: Delta,
    /// Topics named by `TopicPurged` facts. Only such a fact, or the image's memory of it, removes their data; a mere
    /// difference between two images does not.
    pub purged: BTreeSet<TopicId>,
}

impl Change {
    /// Adds what a still later image has changed.
    pub fn merge(&mut self, later: Self) {
        self.delta.merge(later.delta);
        self.purged.extend(later.purged);
    }
}

/// A newer image, and what has changed.
pub type NewImage = (Box<MetadataImage>, Change);

/// The effect of one item.
#[derive(Debug)]
pub enum FeedOutcome {
    /// There is a newer image.
    Image(Box<MetadataImage>, Change),
    /// Nothing is new; the controller has applied this batch.
    Position(BatchNo),
    /// This was part of a snapshot, and more will follow.
    Partial,
}

/// Why an item cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FeedFault {
    /// This controller cannot be followed; another one may be.
    #[error("feed source cannot be used: {0}")]
    Switch(String),
    /// This broker cannot go on.
    #[error("{0}")]
    Halt(String),
}

/// Reads one stream. Every stream needs a new one, so that half a snapshot is never continued from another stream.
#[derive(Debug, Default)]
pub struct FeedReader {
    snapshot: Vec<Bytes>,
    snapshot_bytes: usize,
}

impl FeedReader {
    /// Applies one item to an image.
    pub fn take(&mut self, image: &MetadataImage, item: FeedItem) -> Result<FeedOutcome, FeedFault> {
        match item.item {
            Some(Item::Batch(batch)) => take_batch(image, &batch),
            Some(Item::Snapshot(chunk)) => self.take_chunk(image, chunk),
            Some(Item::Position(at)) if at.batch_no < image.batch_no.0 => {
                Err(FeedFault::Switch(format!("it is at batch {}, behind this node's {}", at.batch_no, image.batch_no)))
            }
            Some(Item::Position(at)) => Ok(FeedOutcome::Position(BatchNo(at.batch_no))),
            None => Err(FeedFault::Halt("feed item of a kind this build does not know: upgrade the node".into())),
        }
    }

    /// Applies several items and returns one image for all of them, with all that has changed since `image`. After an
    /// error, the items before it still count.
    pub fn take_all(
        &mut self,
        image: &MetadataImage,
        items: impl IntoIterator<Item = Result<FeedItem, FeedFault>>,
    ) -> (Option<NewImage>, Result<(), FeedFault>) {
        let mut folded: Option<NewImage> = None;
        let outcome = items.into_iter().try_for_each(|item| {
            let newest = folded.as_ref().map_or(image, |(image, _)| image);
            if let FeedOutcome::Image(new, change) = self.take(newest, item?)? {
                let mut changes = folded.take().map(|(_, changes)| changes).unwrap_or_default();
                changes.merge(change);
                folded = Some((new, changes));
            }
            Ok(())
        });
        (folded, outcome)
    }

    fn take_chunk(&mut self, image: &MetadataImage, chunk: FeedSnapshot) -> Result<FeedOutcome, FeedFault> {
        self.snapshot_bytes += chunk.data.len();
        if self.snapshot_bytes > limits::SNAPSHOT_BYTES_MAX {
            let text = format!("its snapshot passes {} bytes", limits::SNAPSHOT_BYTES_MAX);
            return Err(FeedFault::Switch(text));
        }
        self.snapshot.push(chunk.data.clone());
        if !chunk.last {
            return Ok(FeedOutcome::Partial);
        }
        let chunks = std::mem::take(&mut self.snapshot);
        self.snapshot_bytes = 0;
        let sum = chunks.iter().fold(0, |sum, data| crc32c::crc32c_append(sum, data));
        if sum != chunk.crc32c {
            return Err(FeedFault::Switch(format!(
                "its snapshot has checksum {sum:#x}, announced {:#x}",
                chunk.crc32c
            )));
        }
        let new = snapshot::decode(&chunks).map_err(|e| FeedFault::Halt(format!("snapshot of the feed: {e}")))?;
        if (new.batch_no.0, new.chain_hash) != (chunk.batch_no, chunk.chain_hash) {
            return Err(FeedFault::Switch("its snapshot is not of the batch it announces".into()));
        }
        if new.batch_no < image.batch_no {
            return Err(FeedFault::Switch(format!(
                "its snapshot is of batch {}, behind this node's {}",
                new.batch_no, image.batch_no
            )));
        }
        if new.batch_no == image.batch_no && new.chain_hash != image.chain_hash {
            return Err(FeedFault::Halt(parted(image.batch_no, image.chain_hash, new.chain_hash)));
        }
        let delta = Delta::between(image, &new);
        Ok(FeedOutcome::Image(Box::new(new), Change { delta, purged: BTreeSet::new() }))
    }
}

fn parted(at: BatchNo, ours: u64, theirs: u64) -> String {
    format!("histories parted: at batch {at} the chain hash is {ours:#018x} here and {theirs:#018x} at the controller")
}

fn take_batch(image: &MetadataImage, item: &FeedBatch) -> Result<FeedOutcome, FeedFault> {
    if item.batch_no != image.batch_no.0 + 1 {
        let text = format!("it sent batch {} after batch {}", item.batch_no, image.batch_no);
        return Err(FeedFault::Switch(text));
    }
    let batch = MetadataBatch::decode(&item.data).map_err(|e| FeedFault::Halt(e.to_string()))?;
    let (new, delta) = image.apply(&batch, &item.data).map_err(|e| FeedFault::Halt(e.to_string()))?;
    if new.chain_hash != item.chain_hash {
        return Err(FeedFault::Halt(parted(new.batch_no, new.chain_hash, item.chain_hash)));
    }
    let purged = batch.facts.iter().filter_map(|fact| match fact {
        Fact::TopicPurged(purged) => Some(purged.topic),
        _ => None,
    });
    Ok(FeedOutcome::Image(Box::new(new), Change { delta, purged: purged.collect() }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::metadata::record::{ClusterFormed, ConfigResource, ConfigSet};
    use protocol::rpc::pb::metadata::v1::FeedPosition;
    use uuid::Uuid;

    fn formed() -> Fact {
        Fact::ClusterFormed(ClusterFormed { cluster_id: Uuid::from_u128(7), incarnation: 1, metadata_version: 1 })
    }

    fn config(value: &str) -> Fact {
        let (key, value) = ("retention.ms".to_owned(), value.to_owned());
        Fact::ConfigSet(ConfigSet { resource: ConfigResource::Cluster, key, value })
    }

    fn next(image: &MetadataImage, fact: Fact) -> (FeedItem, MetadataImage) {
        let batch = MetadataBatch { base: image.batch_no, facts: vec![fact] };
        let data = batch.encode();
        let (new, _) = image.apply(&batch, &data).expect("the fact is legal");
        let item = FeedBatch { batch_no: new.batch_no.0, chain_hash: new.chain_hash, data: data.into() };
        (FeedItem { item: Some(Item::Batch(item)) }, new)
    }

    fn fault(image: &MetadataImage, item: FeedItem) -> FeedFault {
        FeedReader::default().take(image, item).expect_err("the item is refused")
    }

    #[test]
    fn batches_build_the_image() {
        let (item, expected) = next(&MetadataImage::default(), formed());
        let outcome = FeedReader::default().take(&MetadataImage::default(), item).expect("the first batch");
        assert!(matches!(outcome, FeedOutcome::Image(image, change) if *image == expected && change.delta.cluster));
    }

    #[test]
    fn batches_that_come_together_make_one_image_up_to_the_first_fault() {
        let (first, one) = next(&MetadataImage::default(), formed());
        let (second, two) = next(&one, config("1000"));
        let (_, three) = next(&two, config("2000"));
        let (fourth, _) = next(&three, config("3000"));
        let items = [first, second, fourth].map(Ok);
        let (folded, outcome) = FeedReader::default().take_all(&MetadataImage::default(), items);
        assert!(matches!(outcome, Err(FeedFault::Switch(_))), "a gap: {outcome:?}");
        let (image, change) = folded.expect("two batches before it");
        assert_eq!(*image, two);
        assert_eq!(change.delta, Delta::between(&MetadataImage::default(), &two));
        let (nothing, outcome) = FeedReader::default().take_all(&one, []);
        assert!(nothing.is_none() && outcome.is_ok());
    }

    #[test]
    fn a_gap_or_a_repetition_asks_for_another_source() {
        let (first, one) = next(&MetadataImage::default(), formed());
        let (_, two) = next(&one, config("1000"));
        let (third, _) = next(&two, config("2000"));
        assert!(matches!(fault(&one, third), FeedFault::Switch(_)));
        assert!(matches!(fault(&one, first), FeedFault::Switch(_)));
    }

    #[test]
    fn another_history_halts_the_node() {
        let (_, one) = next(&MetadataImage::default(), formed());
        let (mut item, _) = next(&one, config("1000"));
        if let Some(Item::Batch(batch)) = &mut item.item {
            batch.chain_hash ^= 1;
        }
        assert!(matches!(fault(&one, item), FeedFault::Halt(text) if text.contains("histories parted")));
    }

    #[test]
    fn a_fact_of_an_unknown_kind_halts_the_node_with_a_message_that_says_so() {
        // One envelope of kind 999: base 0, one fact, kind, version, no bytes.
        let data = postcard::to_vec(&(0u64, vec![(999u16, 1u16, Vec::<u8>::new())])).expect("encodes");
        let item = FeedBatch { batch_no: 1, chain_hash: 0, data: data.into() };
        let fault = fault(&MetadataImage::default(), FeedItem { item: Some(Item::Batch(item)) });
        assert!(matches!(fault, FeedFault::Halt(text) if text.contains("unknown kind 999")));
    }

    #[test]
    fn a_source_that_is_behind_is_not_used() {
        let (_, one) = next(&MetadataImage::default(), formed());
        let item = FeedItem { item: Some(Item::Position(FeedPosition { batch_no: 0 })) };
        assert!(matches!(fault(&one, item), FeedFault::Switch(_)));
    }
}
