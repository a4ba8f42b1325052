//! A node's data directory: format, lock, identity and the small records of a broker.
//!
//! One process at a time uses a directory. Formatting writes the identity last, so a directory with an identity is
//! complete.
//!
//! ```text
//! lock  identity  broker-state  clean-shutdown  unbroken  incarnation
//! partitions/<topic uuid>-<partition>/   removed/   spare/   journal/   strays/   registry/   raft/   cache/
//! ```

mod earmarks;
mod partitions;

pub use earmarks::Earmark;
pub use partitions::parse_partition;
pub use protocol::identity::NodeRole as Role;

use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use uuid::Uuid;

use crate::error::{Damage, LogError};
use crate::journal::{Journal, JournalConfig};
use crate::limits::{
    BROKER_DIRECTORY_VERSION, COMPACTED_DIRECTORY_VERSION, COVERED_EPOCHS_DIRECTORY_VERSION, FORMAT_VERSION,
    SEALED_DIRECTORY_VERSION,
};
use crate::registry::Registry;
use crate::spares::{Spares, SparesConfig};
use crate::state_file::StateFile;
use crate::storage::{DirEntry, Storage, StorageLock, create_dir_durably, ensure_dir};

/// Which node a directory belongs to. Formatting writes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub cluster_id: Uuid,
    /// The node's configured number.
    pub node_id: u32,
    /// The kind of node.
    pub role: Role,
    /// Id of this directory: a disk that is wiped and formatted again gets another one.
    pub directory: Uuid,
}

/// The node that opens a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Expected {
    /// The cluster; `None` takes the directory's.
    pub cluster_id: Option<Uuid>,
    /// The node's configured number.
    pub node_id: u32,
    /// The kind of node.
    pub role: Role,
}

/// The last registration of the broker that uses this directory, stored before the broker is unfenced. An old copy of
/// the disk has an older one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerState {
    /// Broker epoch of the last registration.
    pub broker_epoch: u64,
    /// Broker epoch under which the broker was last unfenced, as long as `broker_epoch` is not known to have been
    /// unfenced. Without this field, a process that dies before it is unfenced would lose the previous process's
    /// restart proof.
    pub earlier_epoch: Option<u64>,
    /// The machine's boot id at that time, if known. The page cache survives as long as it stays the same.
    pub boot_id: Option<String>,
}

/// Why a data directory cannot be used.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum DataDirError {
    #[error("data directory {} is not formatted; run `seawall format` for it first", path.display())]
    Unformatted { path: PathBuf },
    #[error("data directory {} is formatted already for {} {} of cluster {}", path.display(), found.role, found.node_id, found.cluster_id)]
    AlreadyFormatted { path: PathBuf, found: Identity },
    #[error("directory {} cannot be formatted: it contains {name:?}, which does not belong to Seawall", path.display())]
    NotEmpty { path: PathBuf, name: String },
    #[error("data directory {} is in use by another process", path.display())]
    Locked { path: PathBuf },
    #[error("data directory {} has format {found}, and this program reads it only up to {known}: start the newer release again that used it last", path.display())]
    TooNew { path: PathBuf, found: u32, known: u32 },
    #[error("data directory {} belongs to cluster {found}, not {expected}", path.display())]
    WrongCluster { path: PathBuf, found: Uuid, expected: Uuid },
    #[error("data directory {} belongs to {found_role} {found}, not {expected_role} {expected}", path.display())]
    WrongNode { path: PathBuf, found_role: Role, found: u32, expected_role: Role, expected: u32 },
    /// A file in it is damaged, or the disk failed.
    #[error(transparent)]
    Log(#[from] LogError),
}

impl From<Damage> for DataDirError {
    fn from(damage: Damage) -> Self {
        DataDirError::Log(damage.into())
    }
}

const LOCK: &str = "lock";
const IDENTITY: &str = "identity";
const BROKER_STATE: &str = "broker-state";
const UNBROKEN: &str = "unbroken";
const CLEAN_SHUTDOWN: &str = "clean-shutdown";
const PARTITIONS: &str = "partitions";
const STRAYS: &str = "strays";
/// Created when it is first needed.
const REMOVED: &str = "removed";
pub(crate) const REGISTRY: &str = "registry";
pub(crate) const RAFT: &str = "raft";
const CACHE: &str = "cache";
const INCARNATION: &str = "incarnation";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Stored {
    format: u32,
    identity: Identity,
}

/// An open data directory, locked until this is dropped.
#[derive(Debug)]
pub struct DataDir {
    storage: Arc<dyn Storage>,
    root: PathBuf,
    identity: Identity,
    /// The contents of the identity file, which may differ from the identity that this process runs with.
    stored: Mutex<Stored>,
    /// See [`DataDir::covers_epochs`]. Shards read it without the lock of `stored`, which is held during a sync.
    covers_epochs: AtomicBool,
    journal: Arc<Journal>,
    spares: Arc<Spares>,
    earmarked: Arc<AtomicU64>,
    _lock: Box<dyn StorageLock>,
}

/// The formats that this build reads. A new directory gets the first one.
fn formats_of(role: Role) -> RangeInclusive<u32> {
    match role {
        Role::Controller => FORMAT_VERSION..=SEALED_DIRECTORY_VERSION,
        Role::Broker => BROKER_DIRECTORY_VERSION..=COVERED_EPOCHS_DIRECTORY_VERSION,
    }
}

fn store_identity(storage: &Arc<dyn Storage>, root: &Path, stored: &Stored) -> Result<(), LogError> {
    StateFile::new(storage.clone(), root.join(IDENTITY)).store_value(stored)
}

/// `None`: the directory is not formatted.
fn load_identity(storage: &Arc<dyn Storage>, root: &Path) -> Result<Option<Stored>, DataDirError> {
    let file = StateFile::new(storage.clone(), root.join(IDENTITY));
    let Some(stored) = file.load_value::<Stored>()? else { return Ok(None) };
    let (found, known) = (stored.format, formats_of(stored.identity.role));
    if found > *known.end() {
        return Err(DataDirError::TooNew { path: root.to_owned(), found, known: *known.end() });
    }
    if !known.contains(&found) {
        let what = format!("directory has format {found}, this build reads {}", known.start());
        return Err(Damage::new(file.path(), 0, what).into());
    }
    Ok(Some(stored))
}

fn lock(storage: &Arc<dyn Storage>, root: &Path) -> Result<Box<dyn StorageLock>, DataDirError> {
    let path = root.join(LOCK);
    match storage.lock(&path) {
        Err(e) if e.kind() == io::ErrorKind::WouldBlock => Err(DataDirError::Locked { path: root.to_owned() }),
        Err(e) => Err(LogError::io("lock", &path)(e).into()),
        Ok(lock) => Ok(lock),
    }
}

impl DataDir {
    /// Makes `root` the data directory of `identity`, and creates it if missing. Refuses a directory that has an
    /// identity or contains anything else. May be repeated after a crash.
    pub fn format(storage: &Arc<dyn Storage>, root: &Path, identity: &Identity) -> Result<(), DataDirError> {
        // A controller's first voters are written before the identity.
        Self::format_with(storage, root, identity, |entry| {
            !entry.is_dir && matches!(&*entry.name, "bootstrap" | "bootstrap.tmp")
        })
    }

    /// As [`DataDir::format`], for a controller whose Raft directory was filled by a recovery.
    pub fn format_recovered(storage: &Arc<dyn Storage>, root: &Path, identity: &Identity) -> Result<(), DataDirError> {
        Self::format_with(storage, root, identity, |_| true)
    }

    fn format_with(
        storage: &Arc<dyn Storage>,
        root: &Path,
        identity: &Identity,
        allowed_in_raft: impl Fn(&DirEntry) -> bool,
    ) -> Result<(), DataDirError> {
        create_dir_durably(&**storage, root).map_err(LogError::io("create directory", root))?;
        if let Some(found) = Self::peek(storage, root)? {
            return Err(DataDirError::AlreadyFormatted { path: root.to_owned(), found });
        }
        refuse_foreign_files(storage, root, allowed_in_raft)?;
        let _lock = lock(storage, root)?;
        for name in [PARTITIONS, STRAYS, REGISTRY, RAFT, CACHE] {
            let path = root.join(name);
            ensure_dir(&**storage, &path).map_err(LogError::io("create directory", &path))?;
        }
        storage.sync_dir(root).map_err(LogError::io("sync of directory", root))?;
        if identity.role == Role::Broker {
            Registry::create(storage, &root.join(REGISTRY))?;
        }
        let format = *formats_of(identity.role).start();
        Ok(store_identity(storage, root, &Stored { format, identity: *identity })?)
    }

    /// Locks and opens the directory for the node that `expected` describes.
    pub fn open(storage: Arc<dyn Storage>, root: &Path, expected: &Expected) -> Result<DataDir, DataDirError> {
        let unformatted = || DataDirError::Unformatted { path: root.to_owned() };
        Self::peek(&storage, root)?.ok_or_else(unformatted)?;
        let lock = lock(&storage, root)?;
        // Read the identity again, because the previous holder of the lock may have changed it.
        let stored = load_identity(&storage, root)?.ok_or_else(unformatted)?;
        let identity = stored.identity;
        let path = root.to_owned();
        if let Some(expected) = expected.cluster_id.filter(|id| *id != identity.cluster_id) {
            return Err(DataDirError::WrongCluster { path, found: identity.cluster_id, expected });
        }
        if (identity.role, identity.node_id) != (expected.role, expected.node_id) {
            return Err(DataDirError::WrongNode {
                path,
                found_role: identity.role,
                found: identity.node_id,
                expected_role: expected.role,
                expected: expected.node_id,
            });
        }
        let journal = Arc::new(Journal::new(storage.clone(), root, JournalConfig::default()));
        let spares = Spares::new(storage.clone(), root, identity.directory, SparesConfig::default());
        if identity.role == Role::Broker {
            // The previous process may have moved a spare file into a log, and crashed before it synced both
            // directories.
            spares.sync_taken()?;
        }
        let covers_epochs = AtomicBool::new(stored.format >= COVERED_EPOCHS_DIRECTORY_VERSION);
        let (stored, spares, earmarked) = (Mutex::new(stored), Arc::new(spares), Arc::default());
        Ok(DataDir { storage, root: path, identity, stored, covers_epochs, journal, spares, earmarked, _lock: lock })
    }

    /// Replaces the journal by one of other sizes. Call it before the journal is used.
    pub fn with_journal(self, config: JournalConfig) -> DataDir {
        let journal = Arc::new(Journal::new(self.storage.clone(), &self.root, config));
        DataDir { journal, ..self }
    }

    /// Replaces the limits of the spare files. Call it before they are used.
    pub fn with_spares(self, config: SparesConfig) -> DataDir {
        let spares = Spares::new(self.storage.clone(), &self.root, self.identity.directory, config);
        DataDir { spares: Arc::new(spares), ..self }
    }

    /// Segment files that its logs have dropped and new segments may overwrite.
    pub fn spares(&self) -> &Arc<Spares> {
        &self.spares
    }

    /// The flush journal of its partitions. Call [`Journal::replay`] before any partition is opened.
    pub fn journal(&self) -> &Arc<Journal> {
        &self.journal
    }

    /// Reads the identity of a directory without locking it; `None` if it is not formatted.
    pub fn peek(storage: &Arc<dyn Storage>, root: &Path) -> Result<Option<Identity>, DataDirError> {
        Ok(load_identity(storage, root)?.map(|stored| stored.identity))
    }

    /// The node that the directory belongs to.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Stores a new directory id, which takes effect the next time the directory is opened. Nodes that know the old id
    /// will then treat this as a different disk.
    pub fn rename(&self, directory: Uuid) -> Result<(), LogError> {
        self.change_stored(|stored| stored.identity.directory = directory)
    }

    /// Call it before the first compaction of a partition: from then on, builds that cannot read compacted segments
    /// refuse the directory. Durable on return.
    pub fn allow_compaction(&self) -> Result<(), LogError> {
        self.change_stored(|stored| stored.format = stored.format.max(COMPACTED_DIRECTORY_VERSION))
    }

    /// From now on, partitions are opened with [`crate::Log::cover_epochs`], and builds that cannot read such segments refuse the
    /// directory. Durable on return. Later calls neither write nor wait.
    pub fn allow_covered_epochs(&self) -> Result<(), LogError> {
        if !self.covers_epochs() {
            self.change_stored(|stored| stored.format = stored.format.max(COVERED_EPOCHS_DIRECTORY_VERSION))?;
            self.covers_epochs.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// Whether this or an earlier process has called [`Self::allow_covered_epochs`] with success.
    pub fn covers_epochs(&self) -> bool {
        self.covers_epochs.load(Ordering::Acquire)
    }

    /// Sets whether builds without failovers refuse this directory, which has to be a controller's. Durable on return.
    pub fn shut_out_older_builds(&self, shut: bool) -> Result<(), LogError> {
        assert_eq!(self.identity.role, Role::Controller, "only controllers are sealed");
        self.change_stored(|stored| stored.format = if shut { SEALED_DIRECTORY_VERSION } else { FORMAT_VERSION })
    }

    fn change_stored(&self, change: impl FnOnce(&mut Stored)) -> Result<(), LogError> {
        let mut stored = self.stored.lock();
        let mut new = *stored;
        change(&mut new);
        if new != *stored {
            store_identity(&self.storage, &self.root, &new)?;
            *stored = new;
        }
        Ok(())
    }

    /// The storage that it is on.
    pub fn storage(&self) -> &Arc<dyn Storage> {
        &self.storage
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    /// For the controller's Raft log, vote and snapshots.
    pub fn raft_dir(&self) -> PathBuf {
        self.root.join(RAFT)
    }

    /// For the partition registry.
    pub fn registry_dir(&self) -> PathBuf {
        self.root.join(REGISTRY)
    }

    /// For data that can be rebuilt. It may be deleted while the node is stopped.
    pub fn cache_dir(&self) -> PathBuf {
        self.root.join(CACHE)
    }

    /// Free bytes on its file system.
    pub fn free_space(&self) -> Result<u64, LogError> {
        self.storage.free_space(&self.root).map_err(LogError::read(&self.root))
    }

    /// Size of its file system in bytes; 0 if unknown.
    pub fn total_space(&self) -> Result<u64, LogError> {
        self.storage.total_space(&self.root).map_err(LogError::read(&self.root))
    }

    fn state(&self, name: &str) -> StateFile {
        StateFile::new(self.storage.clone(), self.root.join(name))
    }

    /// What the last process of this broker stored about its registration.
    pub fn broker_state(&self) -> Result<Option<BrokerState>, LogError> {
        self.state(BROKER_STATE).load_value()
    }

    /// Stores the registration durably: after registering, before asking to be unfenced.
    pub fn store_broker_state(&self, state: &BrokerState) -> Result<(), LogError> {
        self.state(BROKER_STATE).store_value(state)
    }

    /// The broker epoch of the last registration, if the logs had then lost nothing since [`BrokerState::earlier_epoch`].
    pub fn unbroken_epoch(&self) -> Result<Option<u64>, LogError> {
        self.state(UNBROKEN).load_value()
    }

    /// Stores or removes that epoch durably, before the registration itself is stored.
    pub fn store_unbroken_epoch(&self, broker_epoch: Option<u64>) -> Result<(), LogError> {
        let file = self.state(UNBROKEN);
        broker_epoch.map_or_else(|| file.delete(), |epoch| file.store_value(&epoch))
    }

    /// The machine's boot id, for [`BrokerState`].
    pub fn boot_id(&self) -> Result<Option<String>, LogError> {
        self.storage.boot_id().map_err(LogError::read(&self.root))
    }

    /// Records durably that the broker with this epoch closed all its logs. The last step of a clean stop.
    pub fn mark_clean_shutdown(&self, broker_epoch: u64) -> Result<(), LogError> {
        self.state(CLEAN_SHUTDOWN).store_value(&broker_epoch)
    }

    /// The broker epoch of the last stop, if it was a clean one. Stays until [`DataDir::clear_clean_shutdown`].
    pub fn clean_shutdown(&self) -> Result<Option<u64>, LogError> {
        self.state(CLEAN_SHUTDOWN).load_value()
    }

    /// Removes the marker durably. Call it before anything is written or served.
    pub fn clear_clean_shutdown(&self) -> Result<(), LogError> {
        self.state(CLEAN_SHUTDOWN).delete()
    }

    /// The newest incarnation of the cluster that this broker has followed; `None` if its controllers were never
    /// recovered.
    pub fn incarnation(&self) -> Result<Option<u64>, LogError> {
        self.state(INCARNATION).load_value()
    }

    /// Stores the incarnation durably, so that a restarted broker follows no controller of an older one.
    pub fn store_incarnation(&self, incarnation: u64) -> Result<(), LogError> {
        self.state(INCARNATION).store_value(&incarnation)
    }
}

/// Refuses a directory that contains anything but what an interrupted formatting leaves.
fn refuse_foreign_files(
    storage: &Arc<dyn Storage>,
    root: &Path,
    allowed_in_raft: impl Fn(&DirEntry) -> bool,
) -> Result<(), DataDirError> {
    for entry in storage.list(root).map_err(LogError::read(root))? {
        let ours = match entry.name.as_str() {
            // `lost+found` exists on every new ext4 file system.
            LOCK | "identity.tmp" | "lost+found" => true,
            REGISTRY => entry.is_dir,
            PARTITIONS | STRAYS | RAFT | CACHE => {
                let path = root.join(&entry.name);
                let inside = if entry.is_dir { storage.list(&path).map_err(LogError::read(&path))? } else { vec![] };
                entry.is_dir && inside.iter().all(|e| entry.name == RAFT && allowed_in_raft(e))
            }
            _ => false,
        };
        if !ours {
            return Err(DataDirError::NotEmpty { path: root.to_owned(), name: entry.name });
        }
    }
    Ok(())
}
