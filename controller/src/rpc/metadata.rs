//! The metadata feed, served by every controller: a snapshot if the follower is too far behind, then batches, and once a second the current
//! position. A follower with another history gets an error and must stop. One that reads too slowly is disconnected and may come back.

use super::{Answer, Context};
use crate::feed::FeedStep;
use crate::limits::{
    FEED_FOLLOWER_QUEUE, FEED_FOLLOWER_STALL, FEED_FOLLOWERS_MAX, FEED_PACE, FEED_POSITION_INTERVAL, FEED_STEP_BYTES,
};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use protocol::error::{ApiError, ErrorCode};
use protocol::identity::NodeRole;
use protocol::ids::BatchNo;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::snapshot;
use protocol::rpc::pb::metadata::v1::metadata_server::Metadata;
use protocol::rpc::pb::metadata::v1::{
    FeedBatch, FeedItem, FeedPosition, FeedSnapshot, FollowRequest, feed_item::Item,
};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

pub(super) struct MetadataService(pub(super) Arc<Context>);

type Items = mpsc::Sender<Result<FeedItem, Status>>;

/// An image as the feed sends it. Followers share it, because the brokers of a whole data centre may ask at once, and each gives up on a
/// controller that lets it wait.
#[derive(Clone, Default)]
pub(super) struct EncodedImage {
    batch_no: BatchNo,
    chain_hash: u64,
    chunks: Vec<Bytes>,
    crc: u32,
}

impl EncodedImage {
    fn of(image: &MetadataImage) -> Self {
        let chunks = snapshot::encode(image);
        let crc = chunks.iter().fold(0, |crc, chunk| crc32c::crc32c_append(crc, chunk));
        Self { batch_no: image.batch_no, chain_hash: image.chain_hash, chunks, crc }
    }
}

/// A follower and its position.
struct Follower {
    context: Arc<Context>,
    items: Items,
    node: u32,
    at: BatchNo,
    chain_hash: u64,
    supported: u32,
    _permit: OwnedSemaphorePermit,
}

/// The follower has disconnected, or is too slow.
struct FollowerGone;

impl Follower {
    async fn run(mut self) {
        let gauge = metrics::gauge!(crate::metrics::FEED_FOLLOWERS);
        gauge.increment(1.0);
        let stopping = self.context.stopping.clone();
        tokio::select! {
            () = stopping.cancelled() => {}
            outcome = self.feed() => if let Err(error) = outcome {
                tracing::warn!(node = self.node, %error, "feed refused");
                let _follower_may_be_gone = self.items.try_send(Err(error.into()));
            },
        }
        gauge.decrement(1.0);
    }

    async fn feed(&mut self) -> Result<(), ApiError> {
        let mut position = self.context.feed.position();
        let mut sent_at = None;
        loop {
            if let Some(sent_at) = sent_at.take() {
                tokio::time::sleep_until(sent_at + FEED_PACE).await;
            }
            position.borrow_and_update();
            let version = u32::from(self.context.feed.image().cluster.metadata_version);
            if version > self.supported {
                let limit = format!("{version} or more, the finalized metadata.version");
                return Err(ApiError::bad(ErrorCode::UnsupportedVersion, "supported_version", self.supported, limit));
            }
            let next = self.context.feed.next(self.at, self.chain_hash, FEED_STEP_BYTES);
            let sent = match next.map_err(|e| ApiError::new(ErrorCode::FeedDiverged, e.to_string()))? {
                FeedStep::Snapshot(image) => self.send_snapshot(image.batch_no).await,
                FeedStep::Batches(batches) => {
                    sent_at = Some(Instant::now());
                    self.send_batches(batches).await
                }
                FeedStep::Idle => match tokio::time::timeout(FEED_POSITION_INTERVAL, position.changed()).await {
                    Ok(Ok(())) => Ok(()),
                    Ok(Err(_)) => Err(FollowerGone),
                    Err(_) => {
                        self.send(Item::Position(FeedPosition { batch_no: self.context.feed.image().batch_no.0 })).await
                    }
                },
            };
            if sent.is_err() {
                return Ok(());
            }
        }
    }

    async fn send(&self, item: Item) -> Result<(), FollowerGone> {
        let item = Ok(FeedItem { item: Some(item) });
        match self.items.send_timeout(item, FEED_FOLLOWER_STALL).await {
            Ok(()) => Ok(()),
            Err(mpsc::error::SendTimeoutError::Timeout(_)) => {
                metrics::counter!(crate::metrics::FEED_FOLLOWERS_DROPPED).increment(1);
                tracing::warn!(node = self.node, "feed follower does not keep up and is dropped");
                Err(FollowerGone)
            }
            Err(mpsc::error::SendTimeoutError::Closed(_)) => Err(FollowerGone),
        }
    }

    async fn send_batches(&mut self, batches: Vec<crate::feed::AppliedBatch>) -> Result<(), FollowerGone> {
        for batch in batches {
            let item = FeedBatch { batch_no: batch.batch_no.0, chain_hash: batch.chain_hash, data: batch.data };
            self.send(Item::Batch(item)).await?;
            (self.at, self.chain_hash) = (batch.batch_no, batch.chain_hash);
        }
        Ok(())
    }

    /// Sends the image after batch `oldest`, or a later one.
    async fn send_snapshot(&mut self, oldest: BatchNo) -> Result<(), FollowerGone> {
        let encoded = self.context.scans.feed_snapshot.at_least(&self.context.feed, oldest, EncodedImage::of).await;
        let EncodedImage { batch_no, chain_hash, chunks, crc } = encoded.map_err(|_| FollowerGone)?;
        let count = chunks.len();
        for (number, data) in chunks.into_iter().enumerate() {
            let last = number + 1 == count;
            let item =
                FeedSnapshot { batch_no: batch_no.0, chain_hash, data, last, crc32c: if last { crc } else { 0 } };
            self.send(Item::Snapshot(item)).await?;
        }
        (self.at, self.chain_hash) = (batch_no, chain_hash);
        Ok(())
    }
}

#[tonic::async_trait]
impl Metadata for MetadataService {
    type FollowStream = BoxStream<'static, Result<FeedItem, Status>>;

    async fn follow(&self, request: Request<FollowRequest>) -> Answer<Self::FollowStream> {
        let caller = self.0.guard.admit(request.extensions(), None)?;
        let request = request.into_inner();
        self.0.check(request.cluster.as_ref(), true)?;
        caller.speaks_for("node_id", NodeRole::Broker, request.node_id)?;
        let permit = Arc::clone(&self.0.feed_places).try_acquire_owned().map_err(|_| {
            let text = format!("{FEED_FOLLOWERS_MAX} nodes follow the feed of this controller");
            ApiError::new(ErrorCode::Overloaded, text)
        })?;
        let (items, receiver) = mpsc::channel(FEED_FOLLOWER_QUEUE);
        let follower = Follower {
            context: Arc::clone(&self.0),
            items,
            node: request.node_id,
            at: BatchNo(request.batch_no),
            chain_hash: request.chain_hash,
            supported: request.supported_version,
            _permit: permit,
        };
        tokio::spawn(follower.run());
        Ok(Response::new(ReceiverStream::new(receiver).boxed()))
    }
}
