//! Idempotent producers: their ids, and which of them have written to a partition.
//!
//! An id is made of this process's broker epoch and a counter. Each broker epoch belongs to one process for ever, so no
//! id is given out twice, and nothing has to be stored.

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::BrokerEpoch;
use protocol::metadata::image::MetadataImage;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use tokio::sync::{oneshot, watch};

use super::{Caller, Context, known_partition, stopping, topic_id};
use crate::replica::describe::ProducerDescription;
use crate::shard::message::Request;

/// The epoch in which a producer begins. It raises the epoch itself.
pub(crate) const FIRST_EPOCH: i16 = 0;

/// The `metadata.version` from which on every broker stores the batches of idempotent producers once and in order.
const IN_ORDER_SINCE: u16 = 2;

/// Gives out producer ids. Clones share the counter.
#[derive(Debug, Clone)]
pub(crate) struct ProducerIds {
    registered: watch::Receiver<Option<BrokerEpoch>>,
    given: Arc<AtomicU32>,
}

impl ProducerIds {
    /// For the process whose broker epoch `registered` shows once it has one.
    pub(crate) fn new(registered: watch::Receiver<Option<BrokerEpoch>>) -> Self {
        Self { registered, given: Arc::default() }
    }

    fn next(&self) -> Result<i64, ApiError> {
        self.take(1).map(|ids| ids.start)
    }

    /// So many ids in a row.
    pub(crate) fn take(&self, count: u32) -> Result<Range<i64>, ApiError> {
        let Some(BrokerEpoch(epoch)) = *self.registered.borrow() else {
            let text = "this broker is not registered yet: ask again or ask another";
            return Err(ApiError::new(ErrorCode::LeaderNotAvailable, text));
        };
        let counted = self.given.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |given| given.checked_add(count));
        let epoch = i64::try_from(epoch).ok().and_then(|epoch| epoch.checked_mul(1 << 32));
        let first = epoch.zip(counted.ok()).map(|(epoch, counted)| epoch + i64::from(counted));
        let ids = first.map(|first| first..first + i64::from(count));
        ids.ok_or_else(|| ApiError::new(ErrorCode::Overloaded, "this broker has no producer ids left: restart it"))
    }
}

/// A producer id that nobody else has or had.
pub(crate) fn init_producer(context: &Context, caller: &Caller) -> Result<i64, ApiError> {
    caller.expect_client()?;
    caller.check_cluster(&context.images.load())?;
    context.producer_ids.next()
}

/// Refuses while the cluster may have brokers that store batches in whatever order they come. A producer that keeps several
/// in flight relies on all of them.
pub(crate) fn expect_order(image: &MetadataImage) -> Result<(), ApiError> {
    if image.cluster.metadata_version >= IN_ORDER_SINCE {
        return Ok(());
    }
    let text = format!(
        "idempotent producers need metadata.version {IN_ORDER_SINCE}: run `seawall cluster upgrade` once every node is upgraded"
    );
    Err(ApiError::new(ErrorCode::UnsupportedVersion, text))
}

/// The idempotent producers that have written to a partition lately, from its leader.
pub(crate) async fn describe_producers(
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

    #[test]
    fn no_producer_id_is_given_out_twice_and_none_before_the_registration() {
        let registered = watch::Sender::new(None);
        let ids = ProducerIds::new(registered.subscribe());
        assert_eq!(ids.next().map_err(|error| error.code), Err(ErrorCode::LeaderNotAvailable));
        registered.send_replace(Some(BrokerEpoch(7)));
        let next = |ids: &ProducerIds| ids.next().expect("there are ids left");
        assert_eq!([next(&ids), next(&ids.clone())], [7 << 32, (7 << 32) + 1]);
        assert_eq!(ids.take(10), Ok((7 << 32) + 2..(7 << 32) + 12));
        assert_eq!(next(&ids), (7 << 32) + 12);
        let successor = ProducerIds::new(watch::Sender::new(Some(BrokerEpoch(8))).subscribe());
        assert_eq!(next(&successor), 8 << 32);
        ids.given.store(u32::MAX, Ordering::Relaxed);
        assert!(ids.next().is_err(), "the next one would be the successor's");
    }
}
