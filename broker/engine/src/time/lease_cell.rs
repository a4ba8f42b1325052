//! The broker's lease, shared between threads: the lifecycle task sets it, shards read it at every step and every
//! answer. With it go the permits to write for links.
//!
//! The times are not written together. For a moment a reader may see a shorter grace time, never a longer lease.

use parking_lot::RwLock;
use protocol::ids::{LinkId, TopicId};
use protocol::metadata::links::Permit;
use protocol::permits::LinkPermit;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use transport::clock;

use broker_replica::lease::{Lease, Now};

#[derive(Debug, Clone, Default)]
pub struct LeaseCell {
    valid_from: Arc<AtomicU64>,
    valid_until: Arc<AtomicU64>,
    grace_until: Arc<AtomicU64>,
    permits: Arc<RwLock<BTreeMap<LinkId, LinkPermit>>>,
}

impl LeaseCell {
    pub fn set(&self, lease: Lease) {
        self.valid_from.store(lease.valid_from, Ordering::Release);
        self.valid_until.store(lease.valid_until, Ordering::Release);
        self.grace_until.store(lease.grace_until, Ordering::Release);
    }

    pub fn get(&self) -> Lease {
        let grace_until = self.grace_until.load(Ordering::Acquire);
        let valid_until = self.valid_until.load(Ordering::Acquire);
        Lease { valid_from: self.valid_from.load(Ordering::Acquire), valid_until, grace_until }
    }

    pub fn set_permit(&self, link: LinkId, permit: Option<LinkPermit>) {
        let mut permits = self.permits.write();
        match permit {
            Some(permit) => permits.insert(link, permit),
            None => permits.remove(&link),
        };
    }

    /// What holds for all topics of a link.
    pub fn permit(&self, link: LinkId) -> Option<Permit> {
        self.permits.read().get(&link).map(|all| all.whole)
    }

    pub fn topic_permit(&self, link: LinkId, topic: TopicId) -> Option<Permit> {
        self.permits.read().get(&link).map(|all| all.of_topic(topic))
    }

    pub fn permits(&self, link: LinkId) -> Option<LinkPermit> {
        self.permits.read().get(&link).cloned()
    }

    /// The time and the lease, for a step or an answer.
    pub fn now(&self) -> Now {
        Now { at: clock::now(), lease: self.get() }
    }
}
