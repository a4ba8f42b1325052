//! Requests about idempotent producers: a new id, and which producers have written to a partition.

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{LeaderEpoch, TopicPartition};
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use tokio::sync::oneshot;

use crate::context::stopping;
use crate::{Caller, Context, known_partition, topic_id};
use broker_engine::mailbox::message::{ProducersOrder, Request, StoredBatch};
use broker_replica::describe::ProducerDescription;

/// The epoch in which a producer begins. It raises the epoch itself.
pub const FIRST_EPOCH: i16 = 0;

/// The `metadata.version` from which on every broker stores the batches of idempotent producers once and in order.
const IN_ORDER_SINCE: u16 = Feature::IdempotentProducers.since();

/// A producer id that nobody else has or had.
pub fn init_producer(context: &Context, caller: &Caller) -> Result<i64, ApiError> {
    caller.expect_client()?;
    let image = context.images.load();
    caller.check_cluster(&image)?;
    context.producer_ids.next(&image.cluster)
}

/// Refuses while the cluster may have brokers that store batches in whatever order they come. A producer that keeps several
/// in flight relies on all of them.
pub fn expect_order(image: &MetadataImage) -> Result<(), ApiError> {
    if image.cluster.metadata_version >= IN_ORDER_SINCE {
        return Ok(());
    }
    let text = format!(
        "idempotent producers need metadata.version {IN_ORDER_SINCE}: run `seawall cluster upgrade` once every node is upgraded"
    );
    Err(ApiError::new(ErrorCode::UnsupportedVersion, text))
}

/// The idempotent producers that have written to a partition lately, from its leader.
pub async fn describe_producers(
    context: &Context,
    caller: &Caller,
    topic: &str,
    partition: i32,
) -> Result<Vec<ProducerDescription>, ApiError> {
    let image = context.image(caller)?;
    let at = known_partition(&image, topic_id(caller, &image, topic)?, partition)?;
    let (reply, answer) = oneshot::channel();
    context.shards.of(at).request(Request::Producers { at, reply }).await;
    answer.await.map_err(|_| stopping())?
}

/// See [`broker_replica::Replica::batches_for_mirror`]. The caller has just read the partition, and so may know its producers.
pub async fn batches_for_mirror(
    context: &Context,
    at: TopicPartition,
    shown_epoch: LeaderEpoch,
    start: u64,
) -> Option<Vec<StoredBatch>> {
    let (reply, answer) = oneshot::channel();
    let order = ProducersOrder::Deleted { at, shown_epoch, start, reply };
    context.shards.of(at).request(Request::AboutProducers(order)).await;
    answer.await.ok()?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_producer_relies_on_the_order_while_a_broker_may_not_keep_it() {
        let mut image = MetadataImage::default();
        let mut expected = |version| {
            image.cluster.metadata_version = version;
            expect_order(&image).map_err(|error| error.code)
        };
        assert_eq!([expected(1), expected(2)], [Err(ErrorCode::UnsupportedVersion), Ok(())]);
    }
}
