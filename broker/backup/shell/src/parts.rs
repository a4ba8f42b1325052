//! What every part of this crate needs: the layers below, the stores, and the thread that moves records.

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerEpoch, BrokerId, HistoryId, Millis};
use protocol::metadata::backup::{Backup, Term};
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::pb::archivist::v1::{ReportDamage, Suspect};
use protocol::rpc::pb::backup::v1::{DescribeBackupRequest, DescribeBackupResponse};
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

use crate::counted::counted;
use crate::limits::REOPEN_MS;
use crate::restores::Restores;
use crate::seals::Seals;
use archive::{Archive, Host};
use backup::Throttle;
use backup::limits::SEALS_RUNNING_MAX;
use broker_coordinators::Coordinators;
use broker_engine::disk::room::DiskRoom;
use broker_links::Links;
use broker_requests::Context;
use broker_requests::admin::Admin;
use broker_requests::transaction_coordinators::Transactions;
use store::{Opened, RealHost, Stores};

/// The layers below.
#[derive(Debug)]
pub struct Parts {
    pub me: BrokerId,
    /// The epoch of this process, once it has one.
    pub registered: watch::Receiver<Option<BrokerEpoch>>,
    pub context: Context,
    pub admin: Admin,
    pub groups: Coordinators,
    pub transactions: Transactions,
    pub disk: Arc<DiskRoom>,
    pub links: Links,
    pub stores: Stores,
}

pub(crate) type Work = BoxFuture<'static, ()>;

/// A question to the archivist's thread. It drops the sender if this broker is not the archivist.
#[derive(Debug)]
pub(crate) enum Question {
    Describe(DescribeBackupRequest, oneshot::Sender<DescribeBackupResponse>),
    /// The answer says whether the archivist has taken it.
    Damage(ReportDamage, oneshot::Sender<bool>),
}

/// Damage that this broker has met in a history.
pub(crate) type Sighting = (HistoryId, Suspect);

#[derive(Debug)]
struct OpenArchive {
    store: Opened,
    archive: Archive,
    opened_at: Millis,
}

/// What a broker has in memory for the backup.
#[derive(Debug)]
pub(crate) struct Writing {
    archive: Mutex<Option<OpenArchive>>,
    pub(crate) throttle: Throttle,
    /// These two bound the packs in memory, also while a former archivist still gives orders.
    pub(crate) upload_turn: Semaphore,
    pub(crate) seal_turns: Semaphore,
    pub(crate) seals: Seals,
    /// The archivist's lines on the page of metrics. Empty on other brokers.
    pub(crate) metrics: Mutex<String>,
}

/// A broker's part in backup and restore. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Backups {
    pub(crate) parts: Arc<Parts>,
    pub(crate) host: Arc<dyn Host>,
    pub(crate) writing: Arc<Writing>,
    pub(crate) restores: Restores,
    pub(crate) questions: mpsc::Sender<Question>,
    pub(crate) sightings: mpsc::Sender<Sighting>,
    work: mpsc::Sender<Work>,
}

impl Backups {
    pub(crate) fn new(
        parts: Parts,
        work: mpsc::Sender<Work>,
        questions: mpsc::Sender<Question>,
        sightings: mpsc::Sender<Sighting>,
    ) -> Self {
        let writing = Writing {
            archive: Mutex::default(),
            throttle: Throttle::default(),
            upload_turn: Semaphore::new(1),
            seal_turns: Semaphore::new(SEALS_RUNNING_MAX),
            seals: Seals::default(),
            metrics: Mutex::default(),
        };
        let (parts, writing) = (Arc::new(parts), Arc::new(writing));
        Self { parts, host: Arc::new(RealHost), writing, restores: Restores::default(), questions, sightings, work }
    }

    /// The present term, if it is that of this process.
    pub(crate) fn own_term(&self, image: &MetadataImage) -> Option<Term> {
        let me = (self.parts.me, *self.parts.registered.borrow());
        image.backup.term().filter(|term| (term.broker, Some(term.broker_epoch)) == me).copied()
    }

    /// Runs work on the thread that moves records, so that no shard compresses or encrypts. Dropping the future ends the work.
    pub(crate) async fn off_shard<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, ApiError>> + Send + 'static,
    ) -> Result<T, ApiError> {
        let (mut reply, answer) = oneshot::channel();
        let work: Work = Box::pin(async move {
            let outcome = tokio::select! {
                biased;
                () = reply.closed() => return,
                outcome = work => outcome,
            };
            reply.send(outcome).ok();
        });
        self.work.send(work).await.map_err(|_| stopping())?;
        answer.await.map_err(|_| stopping())?
    }

    /// A store whose calls are counted. `is_fresh`: as its configuration is now, and not as it was a moment ago.
    pub(crate) async fn open_store(&self, name: &str, is_fresh: bool) -> Result<Opened, ApiError> {
        let stores = &self.parts.stores;
        let opened = if is_fresh { stores.get_fresh(name).await? } else { stores.get(name).await? };
        Ok(Opened { store: counted(opened.store), ..opened })
    }

    /// The backup's history. Opening it shows that this broker sees the same store as the others, and has the key.
    pub(crate) async fn archive(&self, backup: &Backup) -> Result<Archive, ApiError> {
        let (store, now) = (self.parts.stores.get(&backup.store).await?, self.host.now_ms());
        let is_valid = |open: &&OpenArchive| {
            let is_same = Arc::ptr_eq(&open.store.store, &store.store) && Arc::ptr_eq(&open.store.keys, &store.keys);
            is_same && open.archive.id() == backup.history && now < open.opened_at + REOPEN_MS
        };
        let known = self.writing.archive.lock().as_ref().filter(is_valid).map(|open| open.archive.clone());
        if let Some(archive) = known {
            return Ok(archive);
        }
        let opening =
            Archive::open(counted(store.store.clone()), store.keys.clone(), self.host.clone(), backup.history);
        let archive = opening.await?;
        expect_encryption(&archive, backup.is_encrypted)?;
        *self.writing.archive.lock() = Some(OpenArchive { store, archive: archive.clone(), opened_at: now });
        Ok(archive)
    }
}

/// Whoever can write to the store could replace a history's first object, to make brokers upload in the clear.
pub(crate) fn expect_encryption(archive: &Archive, is_encrypted: bool) -> Result<(), ApiError> {
    if archive.is_encrypted() == is_encrypted {
        return Ok(());
    }
    let text =
        format!("the first object of history {} was replaced: it has another encryption than the backup", archive.id());
    Err(ApiError::new(ErrorCode::BackupDamaged, text))
}

/// Refuses while some node may not know backups.
pub(crate) fn expect_backups(image: &MetadataImage) -> Result<(), ApiError> {
    if image.cluster.allows(Feature::Backup) {
        return Ok(());
    }
    let since = Feature::Backup.since();
    let limit = format!("{since} or more for backups: run `seawall cluster upgrade` once every node supports it");
    Err(ApiError::bad(ErrorCode::UnsupportedVersion, "metadata.version", image.cluster.metadata_version, limit))
}

fn stopping() -> ApiError {
    ApiError::new(ErrorCode::ShuttingDown, "this broker is stopping")
}
