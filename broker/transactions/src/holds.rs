//! Holds: while a cut is taken, no commit that touches it is decided, and none that was decided before lacks a marker in it.
//!
//! * State, in memory only: the holds, each with the commits that it still waits for, and the ids of cuts whose holds have ended.
//! * Invariant: a release is confirmed only by the coordinator that began the hold, and only if that has lasted without a break. A new
//!   coordinator knows of no hold, so the cut is discarded. It finds the commits of the former one in the log, and sends their markers
//!   again before it answers a hold of its own.
//! * A hold for the backup or for a partial cut is not refused because a commit is stuck. It names that commit's topics instead, for
//!   which the cut is inexact.
//!
//! The decision is postponed, and not just the markers. Otherwise a client could learn that its transaction has committed, and then
//! commit its input offsets outside of it, as Flink does. The cut would have those offsets without the output.

use crate::limits::{ENDED_HOLDS_MAX, HOLD_MS_MAX, HOLD_PATIENCE_MS, HOLDS_MAX};
use crate::partitions::Partitions;
use crate::requests::{Effect, LinkRefusal, RequestId, Response};
use bytes::Bytes;
use protocol::metadata::links::Patterns;
use protocol::metadata::names::OFFSETS_TOPIC;
use protocol::metadata::topics::TopicsImage;
use protocol::ties::Ties;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// What a cut asks of transaction coordinators.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Hold {
    /// The id of the cut.
    pub cut: u64,
    /// The hold ends by itself after this time.
    pub ms: u64,
    /// The names of the topics in the cut.
    pub topics: BTreeSet<String>,
    /// Whether it is the backup's cut, which has all topics.
    pub is_for_backup: bool,
    /// Whether it is a link's cut that may lack some topics.
    pub may_be_partial: bool,
    /// Whether the cut has offsets of groups.
    pub has_groups: bool,
    /// The ids whose open transactions count, whatever they have written to.
    pub counted_ids: Patterns,
    /// The groups whose open transactions count.
    pub counted_groups: Patterns,
    /// The ids whose state the cut carries.
    pub carried_ids: Patterns,
    /// Whether [`Held`] may tell only of what is committed. A switchover relies on that, and other cuts need not wait for an append.
    pub is_exact: bool,
}

impl Hold {
    pub(crate) fn tolerates_stuck_commits(&self) -> bool {
        self.is_for_backup || self.may_be_partial
    }

    pub(crate) fn has_topic_of(&self, partitions: &Partitions, topics: &TopicsImage) -> bool {
        self.is_for_backup || partitions.names(topics).any(|topic| self.topics.contains(topic))
    }

    /// Whether a marker in one of these partitions changes the cut.
    pub(crate) fn is_touched_by(&self, partitions: &Partitions, topics: &TopicsImage) -> bool {
        self.has_topic_of(partitions, topics)
            || self.has_groups && partitions.names(topics).any(|topic| topic == OFFSETS_TOPIC)
    }
}

/// What a coordinator reports once its hold is in force.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Held {
    /// Transactions that are ongoing or ending, and have the cut's topics, a counted id or a counted group.
    pub open_transactions: u64,
    /// The carried ids that have no open transaction, each with the value of its record.
    pub ids: Vec<(String, Bytes)>,
    /// All topics of the commits that still lack a marker in the cut, if the hold tolerates those.
    pub torn_topics: BTreeSet<String>,
    /// For a link: the deleted topics that get a commit marker if they are restored. Only this cluster can write it.
    pub unmarked_topics: BTreeSet<String>,
    /// For a partial cut: what the commits of the last `ties_ms` have tied together.
    pub ties: Ties,
    pub ties_ms: u64,
}

#[derive(Debug)]
struct Holding {
    hold: Arc<Hold>,
    began_at: u64,
    /// None once the request is answered.
    finishing: Option<Finishing>,
}

/// A hold that waits for commits that were decided before it.
#[derive(Debug)]
struct Finishing {
    request: RequestId,
    transactional_ids: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub(crate) struct Holds {
    /// By the id of the cut.
    all: BTreeMap<u64, Holding>,
    /// The oldest first.
    ended: VecDeque<u64>,
}

/// A hold whose request can be answered.
pub(crate) type Ready = (RequestId, Arc<Hold>);

impl Holding {
    /// When it ends by itself.
    fn deadline(&self) -> u64 {
        let longest_ms = if self.finishing.is_some() { HOLD_PATIENCE_MS } else { HOLD_MS_MAX };
        self.began_at.saturating_add(self.hold.ms.min(longest_ms))
    }
}

impl Holds {
    /// Whether a transaction with these partitions may not commit now.
    pub(crate) fn postpone(&self, partitions: &Partitions, topics: &TopicsImage) -> bool {
        self.all.values().any(|holding| holding.hold.is_touched_by(partitions, topics))
    }

    /// Begins a hold that waits for the commits of these transactional ids. Returns whether there are none.
    pub(crate) fn begin(
        &mut self,
        request: RequestId,
        hold: &Arc<Hold>,
        transactional_ids: BTreeSet<String>,
        now: u64,
    ) -> Result<bool, LinkRefusal> {
        if self.all.contains_key(&hold.cut) || self.ended.contains(&hold.cut) {
            return Err(LinkRefusal::NotHeld);
        }
        if self.all.len() >= HOLDS_MAX {
            return Err(LinkRefusal::TooManyHolds);
        }
        let is_ready = transactional_ids.is_empty();
        let finishing = (!is_ready).then_some(Finishing { request, transactional_ids });
        self.all.insert(hold.cut, Holding { hold: Arc::clone(hold), began_at: now, finishing });
        Ok(is_ready)
    }

    /// Markers of a transactional id were written, and those of `left` are still missing. Returns the holds that waited for nothing else.
    pub(crate) fn markers_written(&mut self, id: &str, left: Option<&Partitions>, topics: &TopicsImage) -> Vec<Ready> {
        let mut ready = Vec::new();
        for Holding { hold, finishing, .. } in self.all.values_mut() {
            let is_last = |finishing: &mut Finishing| {
                if !left.is_some_and(|left| hold.is_touched_by(left, topics)) {
                    finishing.transactional_ids.remove(id);
                }
                finishing.transactional_ids.is_empty()
            };
            ready.extend(finishing.take_if(is_last).map(|finished| (finished.request, Arc::clone(hold))));
        }
        ready
    }

    /// Returns the holds that have waited long enough for markers, and can do without them. They stay in force.
    pub(crate) fn stop_waiting(&mut self, now: u64) -> Vec<Ready> {
        let due =
            self.all.values_mut().filter(|holding| holding.hold.tolerates_stuck_commits() && holding.deadline() <= now);
        due.filter_map(|holding| Some((holding.finishing.take()?.request, Arc::clone(&holding.hold)))).collect()
    }

    /// Ends the hold of a cut, also if it has yet to begin. Returns whether it was in force, and the refusal of a request that waits.
    pub(crate) fn end(&mut self, cut: u64) -> (bool, Option<Effect>) {
        if self.ended.len() >= ENDED_HOLDS_MAX {
            self.ended.pop_front();
        }
        self.ended.push_back(cut);
        match self.all.remove(&cut).map(|holding| holding.finishing) {
            Some(Some(Finishing { request, mut transactional_ids })) => {
                let refusal = LinkRefusal::Stuck(transactional_ids.pop_first().unwrap_or_default());
                (false, Some(Effect::ReplyNow(request, Response::Link(Err(refusal)))))
            }
            holding => (holding.is_some(), None),
        }
    }

    /// The cuts whose holds have to end.
    pub(crate) fn expired(&self, now: u64) -> Vec<u64> {
        self.all.iter().filter(|(_, holding)| holding.deadline() <= now).map(|(cut, _)| *cut).collect()
    }

    pub(crate) fn next_deadline(&self) -> Option<u64> {
        self.all.values().map(Holding::deadline).min()
    }
}
