//! Takes cuts while the store is away, so that there are moments in that time to restore to. The logs keep the records meanwhile.
//!
//! Between two attempts to write a draft, that draft is parked and a cut is taken. Once the draft is written, each queued cut gets a
//! round of its own, oldest first.
//!
//! Invariants: the queue is bounded, and spread over the outage. It only shrinks while it is being written, so a store that keeps failing
//! cannot keep the backup in the past.

use protocol::ids::Millis;
use protocol::rpc::pb::cuts::v1::Cut;
use protocol::rpc::pb::links::v1::DescribeLinksResponse;
use std::collections::VecDeque;
use std::mem;

use super::rounds::{Draft, Round};
use super::{Archivist, Now, Step};
use crate::limits::{QUEUED_CUTS_MAX, QUEUED_ITEMS_MAX};

/// A cut whose uploads have not been ordered.
#[derive(Debug)]
pub(super) struct Taken {
    pub(super) round: Round,
    pub(super) cut: Cut,
    pub(super) links: Option<DescribeLinksResponse>,
}

impl Taken {
    fn items(&self) -> usize {
        let ends = self.cut.topics.iter().map(|topic| topic.partitions.len());
        let mirrored = self.links.iter().flat_map(|all| &all.links).flat_map(|link| &link.topic_status);
        let offsets = self.cut.groups.iter().map(|group| group.offsets.len());
        ends.chain(mirrored.map(|topic| topic.partitions.len())).chain(offsets).sum()
    }
}

#[derive(Debug, Default)]
pub(super) struct Backlog {
    pub(super) parked: Option<Box<Draft>>,
    /// Oldest first.
    cuts: VecDeque<Taken>,
    /// When the last cut for the queue was begun.
    began_at: Option<Millis>,
}

impl Backlog {
    pub(super) fn push(&mut self, taken: Taken) {
        self.cuts.push_back(taken);
        while self.cuts.len() > QUEUED_CUTS_MAX || self.cuts.iter().map(Taken::items).sum::<usize>() > QUEUED_ITEMS_MAX
        {
            self.thin_out();
        }
    }

    pub(super) fn pop(&mut self) -> Option<Taken> {
        self.cuts.pop_front()
    }

    /// Drops the cut that leaves the smallest gap.
    fn thin_out(&mut self) {
        let gap = |index: &usize| self.cuts[index + 1].round.began_at - self.cuts[index - 1].round.began_at;
        let index = (1..self.cuts.len().saturating_sub(1)).min_by_key(gap).unwrap_or(0);
        self.cuts.remove(index);
    }
}

impl Archivist {
    /// After the store has failed to take a draft.
    pub(super) fn cut_meanwhile(&mut self, now: Now) {
        let (Step::Writing(draft), backlog) = (&self.step, &mut self.work.backlog) else { return };
        if draft.was_queued() {
            return backlog.thin_out();
        }
        let since_ms = now.mono.saturating_sub(backlog.began_at.max(self.round_began_at).unwrap_or(0));
        if now.has_lease
            && since_ms >= self.image.backup_settings().interval_ms
            && let Step::Writing(draft) = mem::take(&mut self.step)
        {
            (backlog.parked, backlog.began_at, self.wake_at) = (Some(draft), Some(now.mono), None);
            self.begin_cut(now);
        }
    }
}
