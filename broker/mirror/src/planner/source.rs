//! One broker of the source cluster: the partitions that wait for it, its connections, and how fast it has been.

use protocol::ids::{Millis, TopicPartition};
use std::collections::{BTreeSet, VecDeque};

use super::messages::Lane;
use crate::limits::{
    CONNECTIONS_MAX, CONNECTIONS_MIN, FETCH_BYTES_FIRST, FETCH_BYTES_MAX, FETCH_BYTES_MIN, FETCH_QUICK_MS,
    FETCH_SLOW_MS, POLL_PACE_MS_MAX, POLL_PACE_MS_MIN, POLL_PARTITIONS_PER_MS, RECORD_BYTES_ASSUMED,
    ROUND_TRIP_MS_PER_CONNECTION,
};

#[derive(Debug)]
pub(super) struct Source {
    /// Partitions whose search needs a fetch.
    pub(super) to_compare: BTreeSet<TopicPartition>,
    /// Partitions whose search needs the log start.
    pub(super) to_find_start: BTreeSet<TopicPartition>,
    pub(super) copying: BTreeSet<TopicPartition>,
    /// Those of them that may have something to fetch, in turn.
    lagging: VecDeque<TopicPartition>,
    in_lagging: BTreeSet<TopicPartition>,
    pub(super) busy: BTreeSet<Lane>,
    pub(super) poll_at: Millis,
    /// Its quota allows no requests before this time.
    pub(super) quiet_until: Millis,
    /// Whether it answered the last request.
    pub(super) is_answering: bool,
    /// Orders the sources by when they last got a part of the budget.
    pub(super) served: u64,
    pub(super) fetch_bytes: usize,
    pub(super) poll_bytes: usize,
    /// The size of the records that it has last sent. It is assumed for partitions that have had none yet.
    pub(super) record_bytes: usize,
    /// The time of the quickest request.
    round_trip_ms: Option<Millis>,
}

impl Default for Source {
    fn default() -> Self {
        Self {
            to_compare: BTreeSet::new(),
            to_find_start: BTreeSet::new(),
            copying: BTreeSet::new(),
            lagging: VecDeque::new(),
            in_lagging: BTreeSet::new(),
            busy: BTreeSet::new(),
            poll_at: 0,
            quiet_until: 0,
            is_answering: false,
            served: 0,
            fetch_bytes: FETCH_BYTES_FIRST,
            poll_bytes: FETCH_BYTES_FIRST,
            record_bytes: RECORD_BYTES_ASSUMED,
            round_trip_ms: None,
        }
    }
}

impl Source {
    /// The partition stays in the queue `lagging` until its turn comes, which saves a search.
    pub(super) fn remove(&mut self, at: TopicPartition) {
        self.to_compare.remove(&at);
        self.to_find_start.remove(&at);
        self.copying.remove(&at);
    }

    pub(super) fn is_in_use(&self) -> bool {
        !(self.copying.is_empty()
            && self.to_compare.is_empty()
            && self.to_find_start.is_empty()
            && self.busy.is_empty())
    }

    pub(super) fn enqueue(&mut self, at: TopicPartition, is_urgent: bool) {
        match (self.in_lagging.insert(at), is_urgent) {
            (true, true) => self.lagging.push_front(at),
            (true, false) => self.lagging.push_back(at),
            (false, _) => {}
        }
    }

    pub(super) fn first_lagging(&self) -> Option<TopicPartition> {
        self.lagging.front().copied()
    }

    pub(super) fn pop_lagging(&mut self) {
        if let Some(at) = self.lagging.pop_front() {
            self.in_lagging.remove(&at);
        }
    }

    /// The first free connection for lagging partitions, so that the others fall idle and are closed.
    pub(super) fn free_lane(&self) -> Option<Lane> {
        let more = u8::try_from(self.round_trip_ms.unwrap_or(0) / ROUND_TRIP_MS_PER_CONNECTION).unwrap_or(u8::MAX);
        (0..CONNECTIONS_MIN.saturating_add(more).min(CONNECTIONS_MAX))
            .map(Lane::Bulk)
            .find(|lane| !self.busy.contains(lane))
    }

    pub(super) fn poll_pace_ms(&self) -> Millis {
        (POLL_PACE_MS_MIN + (self.copying.len() / POLL_PARTITIONS_PER_MS) as Millis).min(POLL_PACE_MS_MAX)
    }

    /// Adapts the size of fetches to a response, so that they are large on a fast connection and brief on a slow one.
    pub(super) fn measure(&mut self, lane: Lane, bytes: usize, took_ms: Millis) {
        let round_trip_ms = self.round_trip_ms.map_or(took_ms, |least| least.min(took_ms));
        self.round_trip_ms = Some(round_trip_ms);
        if lane != Lane::Check && bytes >= self.fetch_bytes / 2 {
            if took_ms < 2 * round_trip_ms + FETCH_QUICK_MS {
                self.fetch_bytes = (2 * self.fetch_bytes).min(FETCH_BYTES_MAX);
            } else if took_ms > 4 * round_trip_ms + FETCH_SLOW_MS && lane != Lane::Poll {
                self.fetch_bytes = (self.fetch_bytes - self.fetch_bytes / 8).max(FETCH_BYTES_MIN);
            }
        }
        if lane == Lane::Poll {
            self.poll_bytes = bytes.saturating_mul(4).max(self.poll_bytes / 2).clamp(FETCH_BYTES_MIN, FETCH_BYTES_MAX);
        }
    }
}
