//! The committed image and the latest batches, for everybody on this node who reads them, and for brokers that follow the metadata feed.
//! Only the state machine publishes, and the image never goes back. A follower whose chain hash differs from ours gets an error: it has
//! another history.

use crate::limits::{CHAIN_HISTORY, FEED_HISTORY_BYTES, FEED_RING_BATCHES, FEED_RING_BYTES};
use arc_swap::ArcSwap;
use bytes::Bytes;
use parking_lot::Mutex;
use protocol::ids::BatchNo;
use protocol::metadata::image::MetadataImage;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::watch;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppliedBatch {
    pub batch_no: BatchNo,
    /// Chain hash after it.
    pub chain_hash: u64,
    /// Encoded `MetadataBatch`.
    pub data: Bytes,
}

/// What a follower is sent next.
#[derive(Debug, Clone)]
pub enum FeedStep {
    /// The whole image, since the follower is new or too far behind.
    Snapshot(Arc<MetadataImage>),
    /// The batches after the follower's position, at least one.
    Batches(Vec<AppliedBatch>),
    /// Nothing: there is no batch after its position.
    Idle,
}

/// The follower has another history than this node: the chain hash after the same batch differs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("chain hash {theirs:#x} at batch {batch_no}, here it is {ours:#x}: the histories parted, the node must stop")]
pub struct FeedDiverged {
    pub batch_no: BatchNo,
    pub theirs: u64,
    pub ours: u64,
}

/// The latest batches, within a limit of number and bytes, and more chain hashes than that.
#[derive(Default)]
struct Ring {
    batches: VecDeque<AppliedBatch>,
    bytes: usize,
    /// Chain hashes after the batches from `first_hash` on, without gaps. The last one is the image's.
    hashes: VecDeque<u64>,
    first_hash: u64,
}

impl Ring {
    /// `hashes` are ignored unless they end with the image's chain hash, since they belong to another image otherwise.
    fn begin_at(image: &MetadataImage, hashes: &[u64]) -> Self {
        let own = [image.chain_hash];
        let hashes = if hashes.last() == own.last() { hashes } else { &own };
        let first_hash = (image.batch_no.0 + 1).saturating_sub(hashes.len() as u64);
        Self { hashes: hashes.iter().copied().collect(), first_hash, ..Self::default() }
    }

    fn push(&mut self, batch: AppliedBatch) {
        self.hashes.push_back(batch.chain_hash);
        if self.hashes.len() > CHAIN_HISTORY {
            self.hashes.pop_front();
            self.first_hash += 1;
        }
        self.bytes += batch.data.len();
        self.batches.push_back(batch);
        while self.batches.len() > FEED_RING_BATCHES || self.bytes > FEED_RING_BYTES {
            self.bytes -= self.batches.pop_front().map_or(0, |b| b.data.len());
        }
    }

    fn hash_after(&self, batch_no: BatchNo) -> Option<u64> {
        let index = batch_no.0.checked_sub(self.first_hash)?;
        self.hashes.get(usize::try_from(index).ok()?).copied()
    }
}

/// The committed image and the latest batches.
pub struct Feed {
    image: ArcSwap<MetadataImage>,
    ring: Mutex<Ring>,
    position: watch::Sender<BatchNo>,
}

impl Default for Feed {
    fn default() -> Self {
        let image = MetadataImage::default();
        Self {
            ring: Mutex::new(Ring::begin_at(&image, &[])),
            position: watch::Sender::new(image.batch_no),
            image: ArcSwap::from_pointee(image),
        }
    }
}

impl Feed {
    /// The committed image as applied here.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.image.load_full()
    }

    /// The number of the image's last batch, and the chain hash after batch `batch_no` if it is known here.
    pub fn hash_after(&self, batch_no: BatchNo) -> (BatchNo, Option<u64>) {
        let ring = self.ring.lock();
        (self.image().batch_no, ring.hash_after(batch_no))
    }

    /// The image, and the chain hashes after its latest batches, at most `max`.
    pub fn history(&self, max: usize) -> (Arc<MetadataImage>, Vec<u64>) {
        let ring = self.ring.lock();
        let image = self.image();
        let first = image.batch_no.0.saturating_sub(max.saturating_sub(1) as u64);
        let known = (first..=image.batch_no.0).filter_map(|batch_no| ring.hash_after(BatchNo(batch_no))).collect();
        (image, known)
    }

    /// The number of the image's last batch; changes are signalled.
    pub fn position(&self) -> watch::Receiver<BatchNo> {
        self.position.subscribe()
    }

    /// Publishes the image after one more batch.
    pub(crate) fn publish(&self, image: MetadataImage, data: Bytes) {
        let (batch_no, chain_hash) = (image.batch_no, image.chain_hash);
        self.ring.lock().push(AppliedBatch { batch_no, chain_hash, data });
        self.image.store(Arc::new(image));
        self.position.send_replace(batch_no);
    }

    /// Publishes an image from a snapshot. Followers that are behind it get a snapshot, too. `hashes` are the chain hashes after its latest
    /// batches, if they were stored with it.
    pub(crate) fn replace(&self, image: MetadataImage, hashes: &[u64]) {
        let batch_no = image.batch_no;
        *self.ring.lock() = Ring::begin_at(&image, hashes);
        self.image.store(Arc::new(image));
        self.position.send_replace(batch_no);
    }

    /// What to send to a follower at this position: at most `max_bytes` of batches, but at least one batch.
    pub fn next(&self, at: BatchNo, chain_hash: u64, max_bytes: usize) -> Result<FeedStep, FeedDiverged> {
        let ring = self.ring.lock();
        if let Some(ours) = ring.hash_after(at).filter(|ours| *ours != chain_hash) {
            return Err(FeedDiverged { batch_no: at, theirs: chain_hash, ours });
        }
        let image = self.image();
        if at >= image.batch_no {
            return Ok(FeedStep::Idle);
        }
        let Some(first) = ring.batches.front().map(|b| b.batch_no.0).filter(|first| *first <= at.0 + 1) else {
            return Ok(FeedStep::Snapshot(image));
        };
        // For a new follower the image is faster than a long history.
        if at == BatchNo(0) && ring.bytes > FEED_HISTORY_BYTES {
            return Ok(FeedStep::Snapshot(image));
        }
        let skip = usize::try_from(at.0 + 1 - first).unwrap_or(usize::MAX);
        let mut room = max_bytes;
        let mut batches = Vec::new();
        for batch in ring.batches.iter().skip(skip) {
            if !batches.is_empty() && batch.data.len() > room {
                break;
            }
            room = room.saturating_sub(batch.data.len());
            batches.push(batch.clone());
        }
        Ok(FeedStep::Batches(batches))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(batch_no: u64) -> MetadataImage {
        MetadataImage { batch_no: BatchNo(batch_no), chain_hash: 1000 + batch_no, ..MetadataImage::default() }
    }

    fn feed_with(batches: u64) -> Feed {
        let feed = Feed::default();
        for n in 1..=batches {
            feed.publish(image(n), Bytes::from(vec![0; 100]));
        }
        feed
    }

    fn numbers(step: Result<FeedStep, FeedDiverged>) -> Vec<u64> {
        match step {
            Ok(FeedStep::Batches(batches)) => batches.iter().map(|b| b.batch_no.0).collect(),
            other => panic!("expected batches, got {other:?}"),
        }
    }

    #[test]
    fn a_follower_gets_what_comes_after_its_position_within_its_bytes() {
        let feed = feed_with(10);
        assert_eq!(numbers(feed.next(BatchNo(0), 0, usize::MAX)), (1..=10).collect::<Vec<_>>());
        assert_eq!(numbers(feed.next(BatchNo(3), 1003, 250)), vec![4, 5]);
        assert_eq!(numbers(feed.next(BatchNo(9), 1009, 1)), vec![10], "at least one");
        assert!(matches!(feed.next(BatchNo(10), 1010, 1), Ok(FeedStep::Idle)));
    }

    #[test]
    fn another_chain_hash_is_another_history() {
        let feed = feed_with(10);
        let refused = feed.next(BatchNo(4), 7, usize::MAX).expect_err("diverged");
        assert_eq!(refused, FeedDiverged { batch_no: BatchNo(4), theirs: 7, ours: 1004 });
        assert!(feed.next(BatchNo(10), 7, usize::MAX).is_err(), "even if there is nothing new");
    }

    #[test]
    fn a_follower_that_is_ahead_gets_nothing() {
        assert!(matches!(feed_with(3).next(BatchNo(5), 9, 1), Ok(FeedStep::Idle)));
    }

    #[test]
    fn a_follower_that_is_far_behind_gets_the_image_and_its_history_is_still_checked() {
        let batches = FEED_RING_BATCHES as u64 + 5;
        let feed = feed_with(batches);
        assert!(matches!(feed.next(BatchNo(2), 1002, 1), Ok(FeedStep::Snapshot(i)) if i.batch_no == BatchNo(batches)));
        assert!(feed.next(BatchNo(2), 7, 1).is_err());
    }

    #[test]
    fn a_new_follower_gets_the_image_instead_of_a_long_history() {
        let feed = feed_with(3);
        feed.publish(image(4), Bytes::from(vec![0; FEED_HISTORY_BYTES]));
        assert!(matches!(feed.next(BatchNo(0), 0, 1), Ok(FeedStep::Snapshot(image)) if image.batch_no == BatchNo(4)));
        assert_eq!(numbers(feed.next(BatchNo(1), 1001, 200)), vec![2, 3], "others still get batches");
    }

    #[test]
    fn after_a_snapshot_only_later_batches_are_sent() {
        let feed = feed_with(3);
        feed.replace(image(50), &[]);
        assert!(matches!(feed.next(BatchNo(3), 1003, 1), Ok(FeedStep::Snapshot(_))));
        feed.publish(image(51), Bytes::from_static(b"x"));
        assert_eq!(numbers(feed.next(BatchNo(50), 1050, 1)), vec![51]);
        assert_eq!(*feed.position().borrow(), BatchNo(51));
    }

    #[test]
    fn hashes_stored_with_a_snapshot_are_still_compared_after_a_restart() {
        let (known, feed) = (feed_with(50).history(20).1, Feed::default());
        feed.replace(image(50), &known);
        assert!(feed.next(BatchNo(40), 7, 1).is_err(), "another history");
        assert!(matches!(feed.next(BatchNo(40), 1040, 1), Ok(FeedStep::Snapshot(_))));
        assert_eq!(feed.hash_after(BatchNo(30)), (BatchNo(50), None));
        feed.replace(image(60), &known);
        assert_eq!(feed.hash_after(BatchNo(50)), (BatchNo(60), None), "they belong to another snapshot");
    }
}
