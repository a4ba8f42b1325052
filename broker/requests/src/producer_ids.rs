//! Gives out the ids of idempotent producers.
//!
//! An id is made of the cluster's prefix, this process's broker epoch and a counter (`ClusterImage::first_producer_id`). Each broker epoch
//! belongs to one process for ever, so no id is given out twice, and nothing has to be stored.

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::BrokerEpoch;
use protocol::metadata::cluster::ClusterImage;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use tokio::sync::watch;

/// Gives out producer ids. Clones share the counter.
#[derive(Debug, Clone)]
pub struct ProducerIds {
    registered: watch::Receiver<Option<BrokerEpoch>>,
    given: Arc<AtomicU32>,
}

impl ProducerIds {
    /// For the process whose broker epoch `registered` shows once it has one.
    pub fn new(registered: watch::Receiver<Option<BrokerEpoch>>) -> Self {
        Self { registered, given: Arc::default() }
    }

    pub fn next(&self, cluster: &ClusterImage) -> Result<i64, ApiError> {
        self.take(cluster, 1).map(|ids| ids.start)
    }

    /// Allocates `count` consecutive ids.
    pub fn take(&self, cluster: &ClusterImage, count: u32) -> Result<Range<i64>, ApiError> {
        // An image from before the registration could have a prefix that the cluster has left behind.
        let registered = *self.registered.borrow();
        let Some(epoch) = registered.filter(|epoch| *epoch <= cluster.last_broker_epoch) else {
            let text = "this broker is not registered yet: ask again or ask another";
            return Err(ApiError::new(ErrorCode::LeaderNotAvailable, text));
        };
        let counted = self.given.try_update(Ordering::Relaxed, Ordering::Relaxed, |given| given.checked_add(count));
        let first =
            cluster.first_producer_id(epoch).zip(counted.ok()).map(|(first, counted)| first + i64::from(counted));
        let ids = first.map(|first| first..first + i64::from(count));
        ids.ok_or_else(|| ApiError::new(ErrorCode::Overloaded, "this broker has no producer ids left: restart it"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::metadata::features::Feature;

    fn cluster(metadata_version: u16) -> ClusterImage {
        ClusterImage { metadata_version, last_broker_epoch: BrokerEpoch(8), ..ClusterImage::default() }
    }

    fn registered_as(epoch: u64) -> ProducerIds {
        ProducerIds::new(watch::Sender::new(Some(BrokerEpoch(epoch))).subscribe())
    }

    #[test]
    fn no_producer_id_is_given_out_twice_and_none_before_the_registration() {
        let (registered, cluster) = (watch::Sender::new(None), cluster(Feature::ClusterLinks.since() - 1));
        let ids = ProducerIds::new(registered.subscribe());
        assert_eq!(ids.next(&cluster).map_err(|error| error.code), Err(ErrorCode::LeaderNotAvailable));
        registered.send_replace(Some(BrokerEpoch(7)));
        let next = |ids: &ProducerIds| ids.next(&cluster).expect("there are ids left");
        assert_eq!([next(&ids), next(&ids.clone())], [7 << 32, (7 << 32) + 1]);
        assert_eq!(ids.take(&cluster, 10), Ok((7 << 32) + 2..(7 << 32) + 12));
        assert_eq!(next(&ids), (7 << 32) + 12);
        assert_eq!(next(&registered_as(8)), 8 << 32);
        assert_eq!(registered_as(9).next(&cluster).map_err(|error| error.code), Err(ErrorCode::LeaderNotAvailable));
        ids.given.store(u32::MAX, Ordering::Relaxed);
        assert!(ids.next(&cluster).is_err(), "the next one would be the successor's");
    }

    #[test]
    fn a_running_broker_takes_up_the_prefix_at_the_upgrade() {
        let (ids, since) = (registered_as(7), Feature::ClusterLinks.since());
        assert_eq!(ids.next(&cluster(since - 1)), Ok(7 << 32));
        let prefix = i64::from(cluster(since).producer_prefix());
        assert!(prefix > 0);
        assert_eq!(ids.next(&cluster(since)), Ok((prefix << 52) + (7 << 32) + 1));
    }
}
