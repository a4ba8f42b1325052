//! Handles to the parts of a running broker that its background tasks use.

use arc_swap::ArcSwapOption;
use protocol::ids::LinkId;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use transport::tls::Credentials;

pub use crate::backup_reports::BackupReports;
use crate::controllers::Controllers;
pub use crate::link_reports::LinkReports;
use broker_engine::disk::damage::KnownDamage;
use broker_engine::disk::room::DiskRoom;
use broker_engine::mailbox::Shards;
use broker_engine::metadata::images::Images;
use broker_engine::time::lease_cell::LeaseCell;
use broker_engine::time::wall_clock::WallClock;
use broker_engine::vitals::Monitor;

/// For each link, whether the copy of the metadata on disk has it. A link is absent until the broker has tried to store it.
pub type StoredLinks = watch::Sender<BTreeMap<LinkId, bool>>;

/// Cheap to clone.
#[derive(Clone)]
pub struct Handles {
    pub images: Arc<Images>,
    pub controllers: Controllers,
    pub lease: LeaseCell,
    pub wall: WallClock,
    pub shards: Shards,
    pub disk: Arc<DiskRoom>,
    pub vitals: Arc<Monitor>,
    /// Partitions led here that have a stalled transaction.
    pub stalled: Arc<AtomicU64>,
    /// The certificates between nodes and those of each listener, whose expiry heartbeats report.
    pub certificates: Arc<[Arc<Credentials>]>,
    /// Why this broker has no keys for tokens. None: it has some, or needs none. Heartbeats report it.
    pub token_keys_error: Arc<ArcSwapOption<String>>,
    pub damage: Arc<KnownDamage>,
    /// How the cluster links are doing, if this broker coordinates them. Heartbeats report it.
    pub links: LinkReports,
    pub stored_links: StoredLinks,
    /// How the backup and a restore are doing, if this broker is the archivist. Heartbeats report it.
    pub backup: BackupReports,
    pub data_dir: Arc<Path>,
    /// Ends all tasks and listeners. Leaderships have moved by then.
    pub stop: CancellationToken,
    /// Asks the broker to leave the cluster.
    pub stop_asked: CancellationToken,
}
