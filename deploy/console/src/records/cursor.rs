//! What a listing of records still has to read. The page keeps it between two requests, so the console keeps nothing. Pure.
//!
//! A listing reads in rounds, each of which has one [`Window`] in some of the partitions. It returns each matching record exactly once.
//! The records of a partition come in the order of their offsets, and partitions are merged by time: a match waits while another
//! partition may still have one that comes before it.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::preview::RecordView;
use super::window::Window;
use crate::limits::{ROUND_BYTES, ROUND_PARTITIONS_MAX};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Order {
    NewestFirst,
    OldestFirst,
}

impl Order {
    /// Of two records, the one with the higher rank is listed first.
    pub(super) fn rank(self, timestamp: i64) -> i64 {
        match self {
            Self::NewestFirst => timestamp,
            Self::OldestFirst => !timestamp,
        }
    }
}

/// What is left of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Span {
    pub(super) from: u64,
    /// The offset after the last one.
    pub(super) to: u64,
    /// How many offsets the next window has, if the newest records come first.
    pub(super) width: u64,
    /// The highest rank that its next record is expected to have.
    pub(super) rank: i64,
    /// Whether its next record is known to match.
    pub(super) has_match: bool,
}

impl Span {
    pub(super) fn new(from: u64, to: u64, width: u64) -> Self {
        Self { from, to, width, rank: i64::MAX, has_match: false }
    }

    fn offsets(&self) -> u64 {
        self.to.saturating_sub(self.from)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Cursor {
    order: Order,
    /// The offsets that it had at the beginning.
    total: u64,
    /// By partition. None is empty.
    spans: BTreeMap<u32, Span>,
}

impl Cursor {
    pub(super) fn new(order: Order, mut spans: BTreeMap<u32, Span>) -> Self {
        spans.retain(|_, span| span.offsets() > 0);
        let cursor = Self { order, total: 0, spans };
        Self { total: cursor.offsets_left(), ..cursor }
    }

    pub(super) fn is_done(&self) -> bool {
        self.spans.is_empty()
    }

    pub(super) fn offsets_total(&self) -> u64 {
        self.total
    }

    pub(super) fn offsets_left(&self) -> u64 {
        self.spans.values().map(Span::offsets).fold(0, u64::saturating_add)
    }

    /// Gives up a partition that cannot be read. Returns how many offsets were left of it, if any.
    pub(super) fn leave_out(&mut self, partition: u32) -> Option<u64> {
        self.spans.remove(&partition).as_ref().map(Span::offsets)
    }

    /// The windows of the next round, by partition. The listing makes progress if the first one is read until it closes.
    pub(super) fn windows(&self, limit: usize) -> Vec<(u32, Window)> {
        let unexplored = self.spans.values().filter(|span| !span.has_match).map(|span| span.rank).max();
        // A match that has to wait for another partition would only be read again.
        let is_due = |span: &Span| !span.has_match || Some(span.rank) >= unexplored;
        let mut due: Vec<_> = self.spans.iter().filter(|(_, span)| is_due(span)).collect();
        due.sort_by_key(|(_, span)| Reverse(span.rank));
        due.truncate(ROUND_PARTITIONS_MAX);
        let share = ROUND_BYTES / due.len().max(1) as u64;
        due.into_iter().map(|(partition, span)| (*partition, Window::new(self.order, *span, share, limit))).collect()
    }

    /// Takes the windows of a round, and returns the next records of the listing, at most `limit`.
    pub(super) fn advance(&mut self, windows: Vec<(u32, Window)>, limit: usize) -> Vec<RecordView> {
        let mut matches = BTreeMap::new();
        for (partition, window) in windows {
            let (found, rest) = window.finish();
            self.spans.insert(partition, rest);
            matches.insert(partition, found);
        }
        matches.retain(|_, found| !found.is_empty());
        let records = self.merge(&mut matches, limit);
        for next in matches.values().filter_map(VecDeque::front) {
            let Some(span) = self.spans.get_mut(&next.partition) else { continue };
            (span.rank, span.has_match) = (self.order.rank(next.timestamp), true);
            match self.order {
                Order::NewestFirst => span.to = next.offset + 1,
                Order::OldestFirst => span.from = next.offset,
            }
        }
        self.spans.retain(|_, span| span.offsets() > 0);
        records
    }

    /// Takes matches in the order of their ranks, until something unread may come first.
    fn merge(&self, matches: &mut BTreeMap<u32, VecDeque<RecordView>>, limit: usize) -> Vec<RecordView> {
        let unread =
            |partition: &u32| self.spans.get(partition).filter(|span| span.offsets() > 0).map(|span| span.rank);
        let mut barrier =
            self.spans.keys().filter(|partition| !matches.contains_key(partition)).filter_map(unread).max();
        let rank = |found: &VecDeque<RecordView>| found.front().map(|next| self.order.rank(next.timestamp));
        let mut records = Vec::new();
        while records.len() < limit {
            let best = matches.iter_mut().max_by_key(|(_, found)| rank(found));
            let Some((partition, found)) = best.filter(|(_, found)| rank(found) >= barrier) else { break };
            let Some(next) = found.pop_front() else { break };
            records.push(next);
            if found.is_empty() {
                barrier = barrier.max(unread(partition));
            }
        }
        records
    }
}
