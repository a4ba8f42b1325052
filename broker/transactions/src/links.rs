//! What cluster links mean for one transaction. It belongs to the link of its transactional id, and to those of its topics and groups.
//!
//! * While a link drains, no transaction joins it, so the number of its open ones only falls. They are aborted after [`DRAIN_MS`].
//! * Where a link takes no writes, its ids do not change, no transaction joins it, and open ones are aborted. The same holds in a
//!   coordinator that the link awaits, so that its cuts need no hold there.
//! * A commit is decided only while this broker may write to each link of the transaction.

use crate::answer::{PendingRequest, SENT_BY_BROKERS_SINCE};
use crate::change;
use crate::limits::{DRAIN_MS, ID_BYTES_MAX};
use crate::requests::Request;
use crate::step::Step;
use crate::transaction::{Transaction, TransactionMetadata, TransactionState};
use bytes::Bytes;
use kafka::error::KafkaError;
use kafka::messages::AddPartitionsToTxnTopic;
use protocol::ids::LinkId;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState, LinksImage};
use protocol::metadata::topics::TopicsImage;
use protocol::permits::LinkPermit;
use std::collections::BTreeMap;

/// The permits that this broker had when a request came.
pub type Permits = BTreeMap<LinkId, LinkPermit>;

/// Transactional ids from the other cluster of a link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Import {
    pub link: LinkId,
    /// Each with the value of its record. Those that do not belong to the link here are left out.
    pub ids: BTreeMap<String, Bytes>,
    /// Whether the link's other ids are forgotten.
    pub is_complete: bool,
}

/// Whether [`Import`] takes this id with this value of its record.
pub fn is_importable(id: &str, value: &Bytes) -> bool {
    importable(id, value).is_some()
}

pub(crate) fn importable(id: &str, value: &Bytes) -> Option<TransactionMetadata> {
    change::read_idle(value).filter(|_| (1..=ID_BYTES_MAX).contains(&id.len()))
}

/// The links of an image, and its topics, because transactions know those by name. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Links {
    pub(crate) all: LinksImage,
    pub(crate) topics: TopicsImage,
}

impl Links {
    pub fn of(image: &MetadataImage) -> Self {
        if image.links.is_empty() {
            return Self::default();
        }
        Self { all: image.links.clone(), topics: image.topics.clone() }
    }

    pub(crate) fn of_topic(&self, name: &str) -> Option<&Link> {
        self.all.of_topic(self.topics.by_name(name)?.id)
    }

    /// Whether a transaction would join a link that drains, if it got these topics.
    pub(crate) fn is_draining_for(
        &self,
        id: &str,
        metadata: &TransactionMetadata,
        topics: &[AddPartitionsToTxnTopic],
    ) -> bool {
        let has_joined = |link: &Link| {
            metadata.state == TransactionState::Ongoing
                && self.of_transaction(id, &self.reach_of(metadata)).iter().any(|joined| joined.id == link.id)
        };
        let mut wanted = self.of_transaction(id, &self.reach_of_request(topics)).into_iter();
        wanted.any(|link| link.state == LinkState::Draining && !has_joined(link))
    }
}

impl Transaction {
    /// The error for a request that a link does not allow here. It makes clients look for their coordinator again, which leads them to
    /// the owner.
    pub(crate) fn refusal_by_links(&self, step: &Step<'_>, pending: &PendingRequest) -> Option<KafkaError> {
        let (links, id) = (step.links, step.transactional_id);
        if links.all.is_empty() {
            return None;
        }
        let is_closed = |link: &Link| !link.state.takes_writes();
        let may_commit = |permits: &Permits| {
            let open = self.metadata.as_ref().filter(|_| self.is_open());
            let reach = open.map(|metadata| links.reach_of(metadata)).unwrap_or_default();
            links.refusing(id, &reach, permits, step.now.mono).is_none()
        };
        // Its state may be from before this cluster lost the link.
        let is_stale =
            links.all.of_transactional_id(id).is_some_and(|link| link.state.takes_writes() && link.imports_id(id));
        let is_refused = match &pending.request {
            Request::InitProducerId(_) | Request::AddOffsets(..) | Request::End(_) | Request::EndWithPermits(..)
                if is_stale =>
            {
                true
            }
            Request::AddPartitions(request) => {
                let reach = links.reach_of_request(&request.topics);
                let is_refused = links.of_transaction(id, &reach).iter().any(|link| link.imports_id(id));
                // A partition's leader would go on looking for the coordinator. This makes it answer its producer.
                if is_refused && pending.version >= SENT_BY_BROKERS_SINCE {
                    return Some(KafkaError::ConcurrentTransactions);
                }
                is_refused
            }
            Request::End(request) if request.committed => !may_commit(&Permits::new()),
            Request::EndWithPermits(request, permits) if request.committed => !may_commit(permits),
            Request::InitProducerId(_) | Request::AddOffsets(..) | Request::End(_) | Request::EndWithPermits(..) => {
                links.all.of_transactional_id(id).is_some_and(is_closed)
            }
            Request::Describe(_) | Request::List(_) | Request::Abort(_) | Request::Link(_) | Request::Inquire(_) => {
                false
            }
        };
        is_refused.then_some(KafkaError::NotCoordinator)
    }

    /// Links have changed, or the log was replayed (`is_resumed`): decides when an ongoing transaction is aborted.
    pub(crate) fn follow_links(&mut self, step: &mut Step<'_>, is_resumed: bool) {
        if let Some(metadata) = self.metadata.as_mut().filter(|metadata| metadata.state == TransactionState::Ongoing) {
            let links = step.links.of_transaction(step.transactional_id, &step.links.reach_of(metadata));
            let states: Vec<LinkState> = links.iter().map(|link| link.state).collect();
            if links.iter().any(|link| link.imports_id(step.transactional_id)) {
                self.abort_at = Some(step.now.mono);
            } else if !states.contains(&LinkState::Draining) {
                self.abort_at = None;
            } else if self.abort_at.is_none() {
                // The record keeps the time for the next coordinator. If the former one never saw the link drain, the time is earlier.
                if !is_resumed {
                    metadata.updated = step.changed();
                }
                let passed_ms = u64::try_from(step.now.latest.saturating_sub(metadata.updated)).unwrap_or(0);
                self.abort_at = Some(step.now.mono.saturating_add(DRAIN_MS.saturating_sub(passed_ms)));
            }
        }
        self.answer_waiting(step);
    }
}
