//! What every part of this crate needs.

use parking_lot::Mutex;
use protocol::ids::BrokerId;
use std::sync::Arc;
use tokio::sync::{Notify, watch};

use crate::decider::LinkDecider;
use crate::lists::KnownLists;
use crate::steering::Steering;
use broker_coordinators::Coordinators;
use broker_engine::disk::room::DiskRoom;
use broker_membership::handles::StoredLinks;
use broker_mirror::Mirrors;
use broker_remote::Remotes;
use broker_requests::Context;
use broker_requests::admin::Admin;
use broker_requests::audit::Audit;
use broker_requests::transaction_coordinators::Transactions;
use links::Gate;

/// The layers below.
#[derive(Debug)]
pub struct Parts {
    pub me: BrokerId,
    pub context: Context,
    pub admin: Admin,
    pub audit: Audit,
    pub groups: Coordinators,
    pub transactions: Transactions,
    pub disk: Arc<DiskRoom>,
    pub stored_links: StoredLinks,
    pub remotes: Remotes,
    pub mirrors: Mirrors,
}

/// A broker's part in cluster links. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Links {
    pub(crate) parts: Arc<Parts>,
    pub(crate) coordinators: Coordinators<LinkDecider>,
    pub(crate) gate: Arc<Mutex<Gate>>,
    pub(crate) lists: Arc<Mutex<KnownLists>>,
    pub(crate) steering: Arc<Mutex<Steering>>,
    /// Notified when `steering` has writers that the other brokers should hear of.
    pub(crate) has_writers: Arc<Notify>,
    /// Changes whenever the coordinator sends a grant, which may release held requests.
    pub(crate) granted: watch::Sender<()>,
    /// The links' lines on the page of metrics. Empty unless this broker coordinates.
    pub(crate) metrics: Arc<Mutex<String>>,
}

impl Links {
    pub(crate) fn new(parts: Parts) -> Self {
        Self {
            coordinators: Coordinators::new(parts.me, parts.context.images.clone()),
            parts: Arc::new(parts),
            gate: Arc::default(),
            lists: Arc::default(),
            steering: Arc::default(),
            has_writers: Arc::default(),
            granted: watch::Sender::new(()),
            metrics: Arc::default(),
        }
    }

    /// The links' lines on the page of metrics.
    pub fn metrics(&self) -> String {
        self.metrics.lock().clone()
    }
}
