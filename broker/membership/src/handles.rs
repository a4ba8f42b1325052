//! Handles to the parts of a running broker that its background tasks use.

use arc_swap::ArcSwapOption;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use tokio_util::sync::CancellationToken;
use transport::tls::Credentials;

use crate::disk_room::DiskRoom;
use crate::lease_cell::LeaseCell;
use crate::link::Controllers;
use crate::metadata::images::Images;
use crate::shard::queues::Shards;
use crate::wall_clock::WallClock;

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Handles {
    pub(crate) images: Arc<Images>,
    pub(crate) controllers: Controllers,
    pub(crate) lease: LeaseCell,
    pub(crate) wall: WallClock,
    pub(crate) shards: Shards,
    pub(crate) disk: Arc<DiskRoom>,
    /// Partitions led here that have a stalled transaction.
    pub(crate) stalled: Arc<AtomicU64>,
    /// The certificates between nodes and those of each listener, whose expiry heartbeats report.
    pub(crate) certificates: Arc<[Arc<Credentials>]>,
    /// Why this broker has no keys for tokens. None: it has some, or needs none. Heartbeats report it.
    pub(crate) token_keys_error: Arc<ArcSwapOption<String>>,
    pub(crate) data_dir: Arc<Path>,
    /// Ends all tasks and listeners. Leaderships have moved by then.
    pub(crate) stop: CancellationToken,
    /// Asks the broker to leave the cluster.
    pub(crate) stop_asked: CancellationToken,
}
