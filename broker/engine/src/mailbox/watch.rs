//! How shards tell a reader which of its partitions have changed since it has found nothing in them.

use parking_lot::Mutex;
use protocol::ids::TopicPartition;
use std::collections::BTreeSet;
use tokio::sync::Notify;

#[derive(Debug, Default)]
pub struct Watch {
    changed: Mutex<BTreeSet<TopicPartition>>,
    woken: Notify,
}

impl Watch {
    /// The partition has changed in a way that is not worth waking the reader.
    pub fn note(&self, at: TopicPartition) {
        self.changed.lock().insert(at);
    }

    /// The partition may have something for the reader.
    pub fn wake(&self, at: TopicPartition) {
        self.note(at);
        self.woken.notify_one();
    }

    pub fn has_changes(&self) -> bool {
        !self.changed.lock().is_empty()
    }

    /// The partitions that have changed since the last call.
    pub fn take_changed(&self) -> BTreeSet<TopicPartition> {
        std::mem::take(&mut *self.changed.lock())
    }

    /// Returns after the next [`Self::wake`], or at once if there was one since the last return.
    pub async fn woken(&self) {
        self.woken.notified().await;
    }
}
