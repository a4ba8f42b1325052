//! Partitions that take markers within a millisecond, unless they are held up.

use kafka::error::KafkaError;
use kafka::messages::*;
use parking_lot::Mutex;
use protocol::error::ApiError;
use protocol::ids::BrokerId;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use tokio::sync::watch;

use super::fake_log::simulated_pause;
use crate::Cluster;
use broker_engine::metadata::images::Images;
use broker_engine::testing::image;

#[derive(Debug)]
pub(super) struct FakeCluster {
    images: Images,
    next_producer: AtomicI64,
    /// Markers wait while it is false.
    goes_on: watch::Sender<bool>,
    written: Mutex<Vec<WritableTxnMarker>>,
}

impl FakeCluster {
    /// It has the topic of [`image`].
    pub(super) fn new() -> Arc<Self> {
        let images = Images::default();
        images.publish(Arc::new(image()));
        let (goes_on, written) = (watch::Sender::new(true), Mutex::default());
        Arc::new(Self { images, next_producer: AtomicI64::new(1_000), goes_on, written })
    }

    pub(super) fn hold(&self, holds: bool) {
        self.goes_on.send_replace(!holds);
    }

    pub(super) fn take_written(&self) -> Vec<WritableTxnMarker> {
        std::mem::take(&mut self.written.lock())
    }
}

impl Cluster for FakeCluster {
    fn images(&self) -> &Images {
        &self.images
    }

    fn producer_ids(&self) -> Result<Range<i64>, ApiError> {
        let first = self.next_producer.fetch_add(1_000, Ordering::Relaxed);
        Ok(first..first + 1_000)
    }

    async fn report(&self, doubts: Vec<String>) {
        panic!("no record is lost here, but the coordinator has {doubts:?}");
    }

    async fn write_markers(
        &self,
        _: BrokerId,
        request: WriteTxnMarkersRequest,
    ) -> Result<WriteTxnMarkersResponse, ApiError> {
        self.goes_on.subscribe().wait_for(|goes_on| *goes_on).await.expect("the sender is here");
        simulated_pause().await;
        let response = answer(&request, KafkaError::None);
        self.written.lock().extend(request.markers);
        Ok(response)
    }
}

/// The answer that has this code for every partition.
pub(crate) fn answer(request: &WriteTxnMarkersRequest, error: KafkaError) -> WriteTxnMarkersResponse {
    let partition =
        |index: &i32| WritableTxnMarkerPartitionResult { partition_index: *index, error_code: error.code() };
    let topic = |topic: &WritableTxnMarkerTopic| WritableTxnMarkerTopicResult {
        name: topic.name.clone(),
        partitions: topic.partition_indexes.iter().map(partition).collect(),
    };
    let marker = |marker: &WritableTxnMarker| WritableTxnMarkerResult {
        producer_id: marker.producer_id,
        topics: marker.topics.iter().map(topic).collect(),
    };
    WriteTxnMarkersResponse { markers: request.markers.iter().map(marker).collect() }
}
