//! Starts and stops a member: opens and verifies its directory, and starts Raft and the background tasks. Two of these
//! tasks are in this file: one scrubs the files by reading them back, and one takes a snapshot when the log has grown
//! large with few entries.

use super::disk::Disk;
use super::fresh::Freshness;
use super::halt::Halt;
use super::log_store::LogStore;
use super::member::Quorum;
use super::network::Factory;
use super::snapshot::SnapshotStore;
use super::state_machine::StateMachine;
use super::transport::Transport;
use super::types::alias::LogId;
use super::types::{Lead, TypeConfig, VoterId, VoterNode, VoterSpec};
use super::voter_state::VoterState;
use super::{forming, leadership, membership, pace, rejoin, settings};
use crate::feed::Feed;
use crate::limits::{DISK_RESERVE_BYTES, SNAPSHOT_CHECK, SNAPSHOT_LOG_BYTES};
use log::limits::SCRUB_DISK_EVERY_MS;
use log::resource_usage::ResourceUsage;
use log::storage::Storage;
use log::storage::reserve::{Reserve, ReservedStorage};
use log::{Damage, LogError};
use openraft::Raft;
use parking_lot::Mutex;
use protocol::timers::Timers;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

/// What a quorum member needs.
#[derive(Debug, Clone)]
pub struct QuorumConfig {
    pub me: VoterId,
    /// Directory for vote, log and snapshots; created if missing.
    pub dir: PathBuf,
    pub timers: Timers,
    /// Entries between snapshots.
    pub snapshot_every: u64,
    pub segment_bytes: u64,
    /// Time between two scrubs, which read everything on the disk back and verify it.
    pub scrub_every: Duration,
    /// Addresses of voters that have moved. They override those in the membership.
    pub addresses: BTreeMap<VoterId, VoterNode>,
    /// The voters that the cluster was formatted with. If this voter is among them, it forms the cluster with the
    /// others. If they have its controller id with another directory id, it asks to replace that entry. Otherwise it
    /// waits until an operator adds it.
    pub first_voters: Vec<VoterSpec>,
}

/// Why a member does not start.
#[derive(Debug, thiserror::Error)]
pub enum QuorumStartError {
    /// Vote, log or snapshots cannot be read, are damaged, or contradict each other.
    #[error(transparent)]
    Disk(#[from] LogError),
    /// Raft or its flush thread does not start.
    #[error("raft: {0}")]
    Raft(String),
}

fn raft_error(error: impl std::fmt::Display) -> QuorumStartError {
    QuorumStartError::Raft(error.to_string())
}

impl Quorum {
    /// Opens the directory, verifies everything in it, and starts Raft.
    pub async fn start(
        config: QuorumConfig,
        storage: Arc<dyn Storage>,
        transport: Arc<dyn Transport>,
        feed: Arc<Feed>,
        halt: Halt,
    ) -> Result<Arc<Self>, QuorumStartError> {
        let reserve = Reserve::new(Arc::clone(&storage), config.dir.join("reserve"), DISK_RESERVE_BYTES);
        if let Err(error) = reserve.adopt() {
            tracing::warn!(%error, "the reserve that an earlier process kept cannot be used");
        }
        let reserved: Arc<dyn Storage> = Arc::new(ReservedStorage::new(Arc::clone(&storage), Arc::clone(&reserve)));
        let (disk, recovery) = Disk::open(&reserved, &config.dir, config.segment_bytes)?;
        tracing::info!(?recovery, "raft log recovered");
        let snapshots = open_snapshots(&storage, &config.dir, disk.purged)?;
        let is_first = config.first_voters.iter().any(|first| first.voter == config.me);
        let has_state = disk.has_state()? || snapshots.last_log_id().is_some();
        let state = Arc::new(VoterState::open(&storage, &config.dir, is_first, has_state)?);
        let (store, flusher) = LogStore::start(disk, halt.clone()).map_err(raft_error)?;
        let machine = StateMachine::new(Arc::clone(&feed), Arc::clone(&snapshots), halt.clone());
        let applied_bytes = Arc::clone(&machine.applied_bytes);
        let settings = settings::raft_config(&config.timers, config.snapshot_every);
        let mut settings = settings.validate().map_err(raft_error)?;
        // `leadership` enables elections after one maximum election timeout, because a restarted voter may have
        // forgotten a lease that it granted.
        settings.enable_elect = false;
        let peers = Factory { me: config.me, transport, addresses: config.addresses.clone() };
        let raft = Raft::new(config.me, Arc::new(settings), peers.clone(), store.clone(), machine)
            .await
            .map_err(raft_error)?;
        let (lead_sender, lead) = watch::channel(Lead::Nobody);
        let quorum = Arc::new(Self {
            me: config.me,
            raft,
            feed,
            store,
            state,
            flusher: Mutex::new(Some(flusher)),
            timers: config.timers,
            least_rtt_ms: AtomicU64::new(config.timers.rtt_ms),
            started: Instant::now(),
            heard_leader: Mutex::default(),
            lead,
            changing: Arc::default(),
            applied_bytes,
            stopping: CancellationToken::new(),
            disk_full: AtomicBool::new(false),
            refuses_writes: AtomicBool::new(false),
            resource_usage: ResourceUsage::default(),
            certificates: std::sync::OnceLock::new(),
            freshness: Freshness::new(),
            awaited: Mutex::default(),
            peers,
            tasks: Mutex::default(),
        });
        quorum.spawn_tasks(lead_sender, config, (storage, reserve), snapshots, halt);
        Ok(quorum)
    }

    fn spawn_tasks(
        self: &Arc<Self>,
        lead: watch::Sender<Lead>,
        config: QuorumConfig,
        (storage, reserve): (Arc<dyn Storage>, Arc<Reserve>),
        snapshots: Arc<SnapshotStore>,
        halt: Halt,
    ) {
        let quorum = || Arc::downgrade(self);
        let metrics = self.raft.metrics();
        let watching = leadership::watch_lead(self.me, metrics, lead, self.stopping.clone(), halt.clone());
        let forming = forming::begin(quorum(), config.first_voters.clone(), halt.clone());
        let rejoining = rejoin::rejoin(quorum(), config.first_voters, halt.clone());
        let scrubbing = scrub(self.store.clone(), snapshots, config.scrub_every, halt);
        let snapshotting = snapshot_by_bytes(self.raft.clone(), Arc::clone(&self.applied_bytes));
        let mut tasks = self.tasks.lock();
        tasks.spawn(pace::keep(quorum()));
        tasks.spawn(watching);
        tasks.spawn(forming);
        tasks.spawn(rejoining);
        tasks.spawn(scrubbing);
        tasks.spawn(membership::finish_leftovers(quorum()));
        tasks.spawn(snapshotting);
        tasks.spawn(leadership::manage_candidacy(quorum(), storage, reserve, config.dir));
    }

    /// Hands leadership over if this node leads, then stops Raft and closes the log cleanly.
    pub async fn stop(&self) {
        self.stopping.cancel();
        // Otherwise Raft would stand for election again if the successor does not take over in time.
        self.raft.runtime_config().elect(false);
        self.hand_over().await;
        self.end().await;
    }

    /// Stops Raft without a hand-over: this member votes and acknowledges no more, and its log does not change. The log stays readable.
    pub(crate) async fn stop_raft(&self) {
        self.stopping.cancel();
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "raft did not shut down in order");
        }
    }

    /// Stops without a hand-over.
    pub(super) async fn end(&self) {
        self.stop_raft().await;
        if let Err(error) = self.store.close().await {
            tracing::warn!(%error, "raft log was not closed cleanly");
        }
        self.tasks.lock().abort_all();
        let flusher = self.flusher.lock().take();
        if let Some(thread) = flusher
            && !thread.join().await
        {
            tracing::warn!("raft flush thread did not end in order");
        }
    }
}

/// Opens the snapshots of a Raft directory, and checks that one holds the purged entries.
pub(super) fn open_snapshots(
    storage: &Arc<dyn Storage>,
    dir: &Path,
    purged: Option<LogId>,
) -> Result<Arc<SnapshotStore>, LogError> {
    let dir = dir.join("snapshots");
    let snapshots = SnapshotStore::open(Arc::clone(storage), &dir)?;
    let newest = snapshots.last_log_id().map(|id| id.index);
    if let Some(purged) = purged.map(|id| id.index)
        && newest.is_none_or(|newest| newest < purged)
    {
        let newest = newest.map_or_else(|| "nothing".to_owned(), |index| index.to_string());
        let what =
            format!("entries up to {purged} were purged, the newest snapshot ends at {newest}: a snapshot is missing");
        return Err(Damage::new(&dir, 0, what).into());
    }
    Ok(Arc::new(snapshots))
}

/// Regularly reads vote, log and snapshot back, and now and then past the page cache. Damage halts the controller with file and position.
async fn scrub(store: LogStore, snapshots: Arc<SnapshotStore>, every: Duration, halt: Halt) {
    let mut turns = tokio::time::interval(every);
    turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut disk_due = turns.tick().await;
    loop {
        let now = turns.tick().await;
        let reads_disk = now >= disk_due;
        if reads_disk {
            disk_due = now + Duration::from_millis(SCRUB_DISK_EVERY_MS);
        }
        let (store, snapshots, halt) = (store.clone(), Arc::clone(&snapshots), halt.clone());
        let checked = transport::machine::blocking(move || {
            let is_sound = |outcome: Result<(), LogError>| outcome.map_err(|e| halt.now(&e)).is_ok();
            let is_disk_sound = || store.scrub_disk().is_ok() && is_sound(snapshots.scrub_disk());
            store.scrub().is_ok() && is_sound(snapshots.scrub()) && (!reads_disk || is_disk_sound())
        });
        if !checked.await.unwrap_or(false) {
            return;
        }
    }
}

/// Takes a snapshot after every [`SNAPSHOT_LOG_BYTES`] of applied batches. openraft's own snapshot policy only counts
/// entries, and a single entry may hold 1 MiB.
async fn snapshot_by_bytes(raft: Raft<TypeConfig, StateMachine>, applied: Arc<AtomicU64>) {
    let mut checks = tokio::time::interval(SNAPSHOT_CHECK);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        checks.tick().await;
        // The count restarts when the snapshot begins.
        if applied.load(Ordering::SeqCst) >= SNAPSHOT_LOG_BYTES && raft.trigger().snapshot().await.is_err() {
            return;
        }
    }
}
