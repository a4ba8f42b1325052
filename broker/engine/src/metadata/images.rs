//! The broker's current metadata image. Any thread can read it without a lock, or wait for the next one.

use arc_swap::ArcSwap;
use protocol::ids::BatchNo;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::convert::cluster_ref;
use protocol::rpc::pb::common::v1::ClusterRef;
use std::sync::Arc;
use tokio::sync::watch;

use super::lost::LostLeaders;
use super::observers::CurrentObservers;

#[derive(Debug)]
pub struct Images {
    current: ArcSwap<MetadataImage>,
    applied: watch::Sender<BatchNo>,
    /// Leaders that appear to be dead, which the image does not show yet.
    pub lost_leaders: LostLeaders,
    pub current_observers: CurrentObservers,
}

impl Default for Images {
    fn default() -> Self {
        let applied = watch::Sender::new(BatchNo(0));
        let (current, lost_leaders, current_observers) = Default::default();
        Self { current, applied, lost_leaders, current_observers }
    }
}

impl Images {
    /// The newest image that all shards have taken.
    pub fn load(&self) -> Arc<MetadataImage> {
        self.current.load_full()
    }

    /// Its batch number, to be notified of new images.
    pub fn subscribe(&self) -> watch::Receiver<BatchNo> {
        self.applied.subscribe()
    }

    pub fn cluster(&self) -> ClusterRef {
        let image = self.load();
        cluster_ref(image.cluster.cluster_id, image.cluster.incarnation)
    }

    pub fn publish(&self, image: Arc<MetadataImage>) {
        let batch_no = image.batch_no;
        self.current.store(image);
        self.applied.send_replace(batch_no);
    }
}
