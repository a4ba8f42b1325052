//! The work that is under way for all links, and the memory that it holds.

use protocol::ids::{LinkId, Millis, TopicId, TopicPartition};
use std::collections::BTreeMap;

use super::budget::Budget;
use super::messages::{Effect, JobId, Lane, Wanted};

#[derive(Debug, Default)]
pub(super) struct Jobs {
    last_number: u64,
    pub(super) pending: BTreeMap<JobId, (LinkId, Pending)>,
    pub(super) effects: Vec<Effect>,
    pub(super) budget: Budget,
}

#[derive(Debug)]
pub(super) enum Pending {
    Leaders { broker: Option<u32>, topics: Vec<TopicId> },
    Request(Request),
    Shape(Part),
    Sample(Part),
    Inherit { part: Part, broker: u32 },
    Append { part: Part, response: JobId, bytes: usize },
}

/// A request to a leader in the source cluster.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) broker: u32,
    pub(super) lane: Lane,
    pub(super) sent_at: Millis,
    pub(super) reserved: usize,
    /// What the throttle was charged in advance.
    pub(super) charged: usize,
    pub(super) parts: Vec<Part>,
}

/// The partitions of a request that is being put together.
#[derive(Debug, Clone, Default)]
pub(super) struct Draft {
    pub(super) parts: Vec<Part>,
    pub(super) wanted: Vec<Wanted>,
}

/// A partition's part in a job.
#[derive(Debug, Clone, Copy)]
pub(super) struct Part {
    pub(super) at: TopicPartition,
    /// The answer is ignored if the partition has begun another attempt since.
    pub(super) attempt: u64,
    pub(super) offset: u64,
}

impl Jobs {
    /// A number that is higher than all before it.
    pub(super) fn number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub(super) fn begin(&mut self, link: LinkId, pending: Pending, effect: impl FnOnce(JobId) -> Effect) -> JobId {
        let id = JobId(self.number());
        self.pending.insert(id, (link, pending));
        self.effects.push(effect(id));
        id
    }

    /// Abandons a link's requests to the source. Its appends keep their memory until the shards have answered.
    pub(super) fn disconnect(&mut self, link: LinkId) {
        self.pending.retain(|id, (of, pending)| {
            let is_abandoned = *of == link && matches!(pending, Pending::Leaders { .. } | Pending::Request(_));
            if is_abandoned {
                self.budget.release(*id);
            }
            !is_abandoned
        });
        self.effects.push(Effect::Disconnect(link));
    }
}
