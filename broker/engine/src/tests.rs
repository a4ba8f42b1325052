//! What the tests of several modules need.

use crate::fatal::{Fatal, Halt};
use log::data_dir::{DataDir, Expected, Identity, Role};
use log::storage::Storage;
use log::storage::memory::MemStorage;
use parking_lot::Mutex;
use protocol::ids::{TopicId, TopicPartition};
use std::path::Path;
use std::sync::Arc;
use uuid::Uuid;

/// A partition of the same topic as all others.
pub(crate) fn at(partition: u32) -> TopicPartition {
    TopicPartition { topic: TopicId::default(), partition }
}

/// Formats an empty disk, and opens the data directory of broker 1 on it.
pub(crate) fn data_dir(disk: &MemStorage) -> Arc<DataDir> {
    let storage: Arc<dyn Storage> = Arc::new(disk.clone());
    let (root, expected) = (Path::new("/data"), Expected { cluster_id: None, node_id: 1, role: Role::Broker });
    let identity = Identity { cluster_id: Uuid::nil(), node_id: 1, role: Role::Broker, directory: Uuid::nil() };
    DataDir::format(&storage, root, &identity).expect("an empty disk");
    Arc::new(DataDir::open(storage, root, &expected).expect("formatted"))
}

pub(crate) type Fatals = Arc<Mutex<Vec<Fatal>>>;

/// Records fatal errors.
pub(crate) fn recording() -> (Halt, Fatals) {
    let fatals = Fatals::default();
    let seen = fatals.clone();
    (Halt::with(move |fatal| seen.lock().push(fatal.clone())), fatals)
}
