//! Applies committed entries and publishes the new image. The result depends only on the image and the batch, so it is
//! the same on every controller. A batch that cannot be decoded or applied halts the controller, because skipping it
//! would make the images differ.

use super::halt::Halt;
use super::snapshot::{ImageBytes, Snapshot, SnapshotStore};
use super::types::alias::{Entry, LogId, SnapshotMeta, StoredMembership};
use super::types::{TypeConfig, Verdict};
use crate::feed::Feed;
use crate::limits::{DISK_CHECK, SNAPSHOT_HASHES};
use bytes::Bytes;
use futures_util::stream::{Stream, TryStreamExt};
use log::LogError;
use openraft::entry::RaftEntry;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use protocol::metadata::batch::MetadataBatch;
use protocol::metadata::image::{ApplyError, MetadataImage};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub(crate) struct StateMachine {
    feed: Arc<Feed>,
    snapshots: Arc<SnapshotStore>,
    halt: Halt,
    applied: Option<LogId>,
    membership: StoredMembership,
    /// Bytes of batches applied since a snapshot was last begun or installed.
    pub(super) applied_bytes: Arc<AtomicU64>,
}

impl StateMachine {
    pub(crate) fn new(feed: Arc<Feed>, snapshots: Arc<SnapshotStore>, halt: Halt) -> Self {
        let (membership, applied_bytes) = (StoredMembership::default(), Arc::default());
        Self { feed, snapshots, halt, applied: None, membership, applied_bytes }
    }

    pub(super) fn apply_entry(&mut self, entry: Entry) -> io::Result<Verdict> {
        let log_id = entry.log_id();
        let verdict = match entry.payload {
            EntryPayload::Blank => Verdict::NoBatch,
            EntryPayload::Normal(batch) => {
                self.applied_bytes.fetch_add(batch.0.len() as u64, Ordering::SeqCst);
                let applied = apply(&self.feed, &batch.0);
                applied.map_err(|why| self.halt.now(&format!("raft entry {log_id} cannot be applied: {why}")))?
            }
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(log_id), membership);
                Verdict::NoBatch
            }
        };
        if let Verdict::Dropped { base, at } = verdict {
            tracing::warn!(%base, %at, "batch dropped: decided on another image");
        }
        self.applied = Some(log_id);
        Ok(verdict)
    }
}

/// Applies an encoded batch to the feed's image, and publishes the result. An error says why this build cannot apply it.
pub(super) fn apply(feed: &Feed, bytes: &Bytes) -> Result<Verdict, String> {
    let batch = MetadataBatch::decode(bytes).map_err(|error| error.to_string())?;
    match feed.image().apply(&batch, bytes) {
        Ok((image, _delta)) => {
            let batch_no = image.batch_no;
            feed.publish(image, bytes.clone());
            Ok(Verdict::Applied { batch_no })
        }
        Err(ApplyError::Mismatch { base, at }) => Ok(Verdict::Dropped { base, at }),
        Err(illegal @ ApplyError::Illegal { .. }) => Err(illegal.to_string()),
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = ImageBytes;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let verdict = self.apply_entry(entry)?;
            if let Some(responder) = responder {
                responder.send(verdict);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        self.applied_bytes.store(0, Ordering::SeqCst);
        let meta = SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() };
        let (image, hashes) = self.feed.history(SNAPSHOT_HASHES);
        Builder { meta, image, hashes, snapshots: Arc::clone(&self.snapshots), halt: self.halt.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: ImageBytes) -> io::Result<()> {
        // A snapshot can be as large as 1 GiB, so it must not be decoded on the thread that answers heartbeats.
        let decoding = data.clone();
        let image = transport::machine::blocking(move || decoding.decode()).await;
        let image = image.map_err(|e| self.halt.now(&format!("snapshot decoder: {e}")))?;
        let image = image.map_err(|e| self.halt.now(&format!("raft snapshot cannot be read: {e}")))?;
        let known = self.feed.image().batch_no;
        if image.batch_no < known {
            let reason = format!("raft snapshot at batch {} would take the image back from {known}", image.batch_no);
            return Err(self.halt.now(&reason));
        }
        store(&self.snapshots, &self.halt, &Snapshot { meta: meta.clone(), snapshot: data }).await?;
        let hashes = self.snapshots.hashes();
        self.feed.replace(image, &hashes);
        self.applied_bytes.store(0, Ordering::SeqCst);
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.snapshots.current())
    }
}

/// Stores a snapshot on a thread that may block. With a full disk it waits for space.
async fn store(snapshots: &Arc<SnapshotStore>, halt: &Halt, snapshot: &Snapshot) -> io::Result<()> {
    loop {
        let (snapshots, snapshot) = (Arc::clone(snapshots), snapshot.clone());
        let stored = transport::machine::blocking(move || snapshots.store(snapshot)).await;
        match stored.map_err(|e| halt.now(&format!("snapshot writer: {e}")))? {
            Err(error) if error.shortage().is_some() => {
                tracing::warn!(%error, "a snapshot waits for disk space");
                tokio::time::sleep(DISK_CHECK).await;
            }
            stored => return stored.map_err(|e| halt.now(&e)),
        }
    }
}

/// Writes a snapshot of the image at the time when the builder was made.
pub(crate) struct Builder {
    pub(super) meta: SnapshotMeta,
    pub(super) image: Arc<MetadataImage>,
    hashes: Vec<u64>,
    snapshots: Arc<SnapshotStore>,
    halt: Halt,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = ImageBytes;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let image = Arc::clone(&self.image);
        let encoded = transport::machine::blocking(move || ImageBytes::encode(&image)).await;
        let data = encoded.map_err(|e| self.halt.now(&format!("snapshot encoder: {e}")))?;
        let (snapshots, hashes) = (Arc::clone(&self.snapshots), std::mem::take(&mut self.hashes));
        let stored = transport::machine::blocking(move || snapshots.store_hashes(&hashes)).await;
        match stored.map_err(|e| self.halt.now(&format!("snapshot writer: {e}")))? {
            // The hashes only help to detect lost changes, so they are skipped on a full disk. The snapshot itself
            // waits for space.
            Err(error @ LogError::DiskFull { .. }) => {
                tracing::warn!(%error, "no disk space for the history before a snapshot")
            }
            stored => stored.map_err(|e| self.halt.now(&e))?,
        }
        let snapshot = Snapshot { meta: self.meta.clone(), snapshot: data };
        store(&self.snapshots, &self.halt, &snapshot).await?;
        metrics::counter!(crate::metrics::SNAPSHOTS_WRITTEN).increment(1);
        Ok(snapshot)
    }
}
