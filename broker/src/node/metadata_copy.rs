//! Keeps the newest metadata in the data directory, for `seawall quorum recover` and to notice controllers that have lost changes. The
//! broker itself never serves from it.
//!
//! Invariant: metadata is stored only once its controllers have registered this broker, which they refuse if they lack what it has. A new
//! incarnation need not wait for that. Older metadata never replaces the copy: controllers of release 0.3 can register a broker before they
//! notice that they have gone back, and the copy then stays under another name.

use log::data_dir::DataDir;
use protocol::ids::{BatchNo, BrokerEpoch, BrokerId, LinkId, Millis};
use protocol::metadata::broker_copy::{BrokerCopy, FILE_NAME};
use protocol::metadata::image::MetadataImage;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;
use transport::clock;
use transport::machine::{SpawnError, Worker};

use crate::limits::{METADATA_COPY_BYTES_PER_SECOND, METADATA_COPY_PAUSE_MS, METADATA_COPY_RETRY_MS};
use broker_engine::limits::DISK_COORDINATION_FLOOR_BYTES;
use broker_grpc::recovery::complete_ms_ago;
use broker_membership::handles::Handles;

/// The incarnation and the last batch of an image.
type Position = (u64, BatchNo);

fn position(image: &MetadataImage) -> Position {
    (image.cluster.incarnation, image.batch_no)
}

fn links_of(image: &MetadataImage) -> BTreeSet<LinkId> {
    image.links.iter().map(|link| link.id).collect()
}

struct CopyFile {
    data: Arc<DataDir>,
    /// Of the copy on disk, and whether that says when it was complete.
    stored: (Position, bool),
    /// The links in it.
    links: BTreeSet<LinkId>,
}

/// `stored` is what [`load`] has returned. The thread writes a last copy at `handles.stop`, and ends.
pub(super) fn start(
    handles: &Handles,
    (data, stored): (Arc<DataDir>, Option<BrokerCopy>),
    lease_ms: Millis,
    registered: watch::Receiver<Option<BrokerEpoch>>,
) -> Result<Worker, SpawnError> {
    let (images, lease, stop) = (handles.images.clone(), handles.lease.clone(), handles.stop.clone());
    let (stored_links, mut applied) = (handles.stored_links.clone(), images.subscribe());
    let (broker, mut file) = (BrokerId(data.identity().node_id), CopyFile::new(data, stored.as_ref()));
    let running = async move {
        let mut complete_at_ms = None;
        loop {
            let is_last = stop.is_cancelled();
            // The lease is read first, so the image is at least as new as it says.
            let wall_ms = u64::try_from(clock::wall_ms()).unwrap_or(0);
            let confirmed = complete_ms_ago(lease.now(), lease_ms).map(|ago| wall_ms.saturating_sub(ago));
            complete_at_ms = confirmed.or(complete_at_ms);
            let copy = BrokerCopy { broker, complete_at_ms, image: MetadataImage::clone(&images.load()) };
            let is_registered = registered.borrow().is_some();
            let pause_ms = match file.update(&copy, is_registered) {
                Ok(bytes) => (bytes * 1_000 / METADATA_COPY_BYTES_PER_SECOND).max(METADATA_COPY_PAUSE_MS),
                Err(error) => {
                    tracing::warn!(%error, "the copy of the metadata on disk cannot be brought up to date");
                    METADATA_COPY_RETRY_MS
                }
            };
            if is_last {
                return;
            }
            let tried = links_of(&copy.image);
            stored_links.send_replace(file.has_links(&tried));
            // A new link ends the pause, because its bound is promised only once it is on disk.
            let has_new_link =
                async { applied.wait_for(|_| !links_of(&images.load()).is_subset(&tried)).await.is_ok() };
            stop.run_until_cancelled(timeout(Duration::from_millis(pause_ms), has_new_link)).await;
        }
    };
    Worker::start("metadata-copy", move || Ok::<_, SpawnError>(running))
}

fn read(data: &DataDir, name: &str) -> io::Result<BrokerCopy> {
    let file = data.storage().open(&data.root().join(name))?;
    BrokerCopy::decode(&file.read_new(0, file.len()? as usize)?).map_err(io::Error::other)
}

/// The copy that an earlier process has left. None if there is no readable one, as after an upgrade.
pub(super) fn load(data: &DataDir) -> Option<BrokerCopy> {
    let copy = read(data, FILE_NAME);
    if let Some(error) = copy.as_ref().err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
        tracing::warn!(%error, "the copy of the metadata on disk cannot be read, and is going to be replaced");
    }
    copy.ok()
}

impl CopyFile {
    fn new(data: Arc<DataDir>, copy: Option<&BrokerCopy>) -> Self {
        let links = copy.map(|copy| links_of(&copy.image)).unwrap_or_default();
        let stored = copy.map(|copy| (position(&copy.image), copy.complete_at_ms.is_some()));
        Self { data, stored: stored.unwrap_or_default(), links }
    }

    /// For the links on disk and those that were `tried`, whether each is on disk.
    fn has_links(&self, tried: &BTreeSet<LinkId>) -> BTreeMap<LinkId, bool> {
        self.links.union(tried).map(|link| (*link, self.links.contains(link))).collect()
    }

    /// Returns how many bytes it has written.
    fn update(&mut self, copy: &BrokerCopy, is_registered: bool) -> io::Result<u64> {
        let ((stored_incarnation, _), _) = self.stored;
        let is_recovered = stored_incarnation > 0 && copy.image.cluster.incarnation != stored_incarnation;
        if !is_registered && !is_recovered {
            return Ok(0);
        }
        let (storage, root) = (self.data.storage(), self.data.root());
        let new = (position(&copy.image), copy.complete_at_ms.is_some());
        // Until the broker has had a lease, an older image may only be that of a controller which lags.
        if new.1 && new.0 < self.stored.0 {
            let (incarnation, BatchNo(batch)) = self.stored.0;
            let kept = root.join(format!("{FILE_NAME}-{incarnation}-{batch}"));
            storage.rename(&root.join(FILE_NAME), &kept)?;
            tracing::error!(kept = %kept.display(), "the controllers have older metadata than this broker had");
            (self.stored, self.links) = Default::default();
        }
        if new <= self.stored {
            return Ok(0);
        }
        let (bytes, temporary) = (copy.encode(), root.join(format!("{FILE_NAME}.tmp")));
        if storage.exists(&temporary)? {
            storage.remove(&temporary)?;
        }
        // Running out of space would use up the broker's reserve.
        if storage.free_space(root)? < bytes.len() as u64 + DISK_COORDINATION_FLOOR_BYTES {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let file = storage.create(&temporary)?;
        file.write_at(0, &bytes)?;
        file.sync()?;
        storage.rename(&temporary, &root.join(FILE_NAME))?;
        storage.sync_dir(root)?;
        (self.stored, self.links) = (new, links_of(&copy.image));
        Ok(bytes.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use log::data_dir::{Expected, Identity, Role};
    use log::storage::Storage;
    use log::storage::memory::MemStorage;
    use protocol::testing::{FactGen, applied};
    use std::path::Path;
    use uuid::Uuid;

    #[test]
    fn controllers_that_were_formatted_again_do_not_destroy_the_copy() {
        let (storage, root): (Arc<dyn Storage>, _) = (Arc::new(MemStorage::new()), Path::new("/data"));
        let (id, node_id, role) = (Uuid::from_u128(1), 1, Role::Broker);
        DataDir::format(&storage, root, &Identity { cluster_id: id, node_id, role, directory: id }).unwrap();
        let data = Arc::new(DataDir::open(storage, root, &Expected { cluster_id: None, node_id, role }).unwrap());
        let image = applied(&MetadataImage::default(), &FactGen::history(5, 20)).0;
        let start_with = |batch_no: u64, complete_at_ms: Option<u64>| {
            let mut copy = BrokerCopy { broker: BrokerId(1), complete_at_ms, image: image.clone() };
            copy.image.batch_no = BatchNo(batch_no);
            CopyFile::new(data.clone(), load(&data).as_ref()).update(&copy, complete_at_ms.is_some()).unwrap();
            read(&data, FILE_NAME).unwrap().image.batch_no.0
        };
        let first = BrokerCopy { broker: BrokerId(1), complete_at_ms: None, image: image.clone() };
        CopyFile::new(data.clone(), None).update(&first, false).unwrap();
        assert!(load(&data).is_none(), "these controllers may yet refuse the broker");
        assert_eq!([start_with(90, Some(1)), start_with(30, None)], [90, 90]);
        assert_eq!(start_with(120, None), 90, "until the broker is registered, a longer history may be another one");
        assert_eq!(start_with(30, Some(2)), 30);
        let kept = read(&data, &format!("metadata-{}-90", image.cluster.incarnation)).unwrap();
        assert_eq!(kept.image.batch_no, BatchNo(90));
    }
}
