//! One partition that is being copied under one leader epoch of the source: what to fetch next, and what may be appended.
//!
//! A lagging partition is read in parallel ranges. Fetches are limited in bytes and not in offsets, so a range's size is
//! an estimate: what it brings too much is dropped, and what it lacks is fetched afterwards. A range is used only once
//! the log has reached the offset that it was fetched from, or its first batch. So offsets are skipped only if a fetch
//! from the log end, or from before it, has shown that the source lacks them.

use protocol::ids::LeaderEpoch;

use super::batches::{Run, Tip};
use super::messages::JobId;
use crate::limits::{
    IN_FLIGHT_BYTES_MAX, POLLED_APPENDS_MAX, RANGE_BATCH_BYTES_MAX, RANGE_SLACK_DIVISOR, WINDOW_BYTES_MAX,
    WINDOW_BYTES_MIN,
};

#[derive(Debug)]
pub(super) struct Stream {
    pub(super) tip: Tip,
    /// The source has records to fetch below this offset.
    limit: u64,
    /// By offset.
    ranges: Vec<Range>,
    sizes: Option<Sizes>,
    /// How many bytes may be in flight, waiting or uncommitted. It grows with each commit.
    window: usize,
    uncommitted_bytes: usize,
    appends: u32,
}

#[derive(Debug)]
struct Range {
    offset: u64,
    bytes: usize,
    state: RangeState,
}

#[derive(Debug)]
enum RangeState {
    Asked { until: u64 },
    Arrived { response: JobId, run: Run },
}

impl Range {
    /// The offsets that it has, or is expected to bring.
    fn covers(&self) -> (u64, u64) {
        match &self.state {
            RangeState::Asked { until } => (self.offset, *until),
            RangeState::Arrived { run, .. } => {
                let end = run.end().filter(|_| run.stop.is_none());
                (run.base().map_or(self.offset, |base| base.min(self.offset)), end.unwrap_or(u64::MAX))
            }
        }
    }

    fn response(&self) -> Option<JobId> {
        match self.state {
            RangeState::Asked { .. } => None,
            RangeState::Arrived { response, .. } => Some(response),
        }
    }
}

/// Sums over the batches that have arrived, in which older ones count less.
#[derive(Debug, Clone, Copy, Default)]
struct Sizes {
    bytes: f64,
    offsets: f64,
    batches: f64,
    largest: usize,
}

impl Sizes {
    fn add(&mut self, run: &Run, offsets: u64) {
        let keep = 0.75;
        self.bytes = self.bytes * keep + run.bytes.len() as f64;
        self.offsets = self.offsets * keep + offsets as f64;
        self.batches = self.batches * keep + run.infos.len() as f64;
        self.largest = run.infos.iter().map(|info| info.len).fold(self.largest - self.largest / 64, usize::max);
    }

    fn bytes_of(&self, offsets: u64) -> usize {
        (offsets as f64 * self.bytes / self.offsets).ceil() as usize
    }

    /// The offsets of as many whole batches as fit into `bytes`. If batches are alike, ranges then begin where they do.
    fn stride(&self, bytes: usize) -> u64 {
        let batches = (bytes as f64 * self.batches / self.bytes).floor().max(1.0);
        ((batches * self.offsets / self.batches).round() as u64).max(1)
    }
}

/// The next thing to fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Want {
    pub(super) offset: u64,
    until: u64,
    /// The estimated size.
    pub(super) bytes: usize,
    /// If it must not bring more than `bytes`, the memory to reserve for it. Otherwise it can share a request with others.
    pub(super) range_reservation: Option<usize>,
}

impl Stream {
    pub(super) fn new(tip: Tip, limit: u64) -> Self {
        Self { tip, limit, ranges: Vec::new(), sizes: None, window: WINDOW_BYTES_MIN, uncommitted_bytes: 0, appends: 0 }
    }

    pub(super) fn is_caught_up(&self) -> bool {
        self.ranges.is_empty() && self.tip.end >= self.limit
    }

    pub(super) fn may_be_polled(&self) -> bool {
        self.is_caught_up() && self.appends < POLLED_APPENDS_MAX && self.uncommitted_bytes < self.window
    }

    pub(super) fn extend_to(&mut self, high_watermark: u64) {
        self.limit = self.limit.max(high_watermark);
    }

    /// What to fetch next with requests of about `fetch_bytes`. `record_bytes` counts until batches have arrived.
    pub(super) fn want(&self, fetch_bytes: usize, record_bytes: usize) -> Option<Want> {
        let (offset, hole_end) = self.first_missing();
        let (end, is_head) = (hole_end.unwrap_or(self.limit), offset == self.tip.end);
        if offset >= end || self.uncommitted_bytes >= self.window {
            return None;
        }
        let sizes = self.sizes.filter(|sizes| sizes.largest <= RANGE_BATCH_BYTES_MAX);
        let stride = sizes.map(|sizes| (sizes, sizes.stride(fetch_bytes)));
        if let Some((sizes, stride)) = stride.filter(|(_, stride)| hole_end.is_some() || end - offset > *stride) {
            let until = offset.saturating_add(stride).min(end);
            let estimate = sizes.bytes_of(until - offset).min(fetch_bytes.max(sizes.largest));
            // The size of a few batches is less certain than that of many.
            let bytes = estimate + (estimate.max(fetch_bytes) / RANGE_SLACK_DIVISOR).min(estimate / 4);
            // Holes are filled whatever the window says, because the ranges that fill the window wait for them.
            let fits = is_head || hole_end.is_some() || self.has_room_ahead(bytes);
            let range_reservation = Some(bytes.max(sizes.largest + sizes.largest / 4));
            return fits.then_some(Want { offset, until, bytes, range_reservation });
        }
        // The rest is fetched last, because it also brings what is written meanwhile, which later ranges would repeat.
        let assumed = usize::try_from(end - offset).unwrap_or(usize::MAX).saturating_mul(record_bytes);
        let bytes = self.sizes.map_or(assumed, |sizes| sizes.bytes_of(end - offset)).min(fetch_bytes);
        let want = Want { offset, until: hole_end.unwrap_or(u64::MAX), bytes, range_reservation: None };
        (is_head && (self.ranges.is_empty() || hole_end.is_some())).then_some(want)
    }

    fn has_room_ahead(&self, bytes: usize) -> bool {
        let held: usize = self.ranges.iter().map(|range| range.bytes).sum();
        let asked: usize = self.ranges.iter().filter(|range| range.response().is_none()).map(|range| range.bytes).sum();
        self.uncommitted_bytes + held + bytes <= self.window && asked + bytes <= IN_FLIGHT_BYTES_MAX
    }

    /// The first offset that no range covers and, if a later range has arrived, where that begins. What is missing before
    /// a range in flight is passed over, because that range's first batch may contain it.
    fn first_missing(&self) -> (u64, Option<u64>) {
        let mut offset = self.tip.end;
        for range in &self.ranges {
            let (from, to) = range.covers();
            if from > offset && range.response().is_some() {
                return (offset, Some(from));
            }
            offset = offset.max(to);
        }
        (offset, None)
    }

    pub(super) fn asked(&mut self, want: Want) {
        self.insert(Range { offset: want.offset, bytes: want.bytes, state: RangeState::Asked { until: want.until } });
    }

    fn insert(&mut self, range: Range) {
        self.ranges.insert(self.ranges.partition_point(|other| other.offset < range.offset), range);
    }

    /// Forgets the range at `offset`. Returns the response that it held, if any.
    pub(super) fn forget(&mut self, offset: u64) -> Option<JobId> {
        let index = self.ranges.iter().position(|range| range.offset == offset)?;
        self.ranges.remove(index).response()
    }

    /// Forgets all ranges that have arrived, and counts as caught up until the source reports its high watermark again.
    /// Returns the responses that the ranges held.
    pub(super) fn give_up(&mut self) -> Vec<JobId> {
        self.limit = self.tip.end;
        let responses = self.ranges.iter().filter_map(Range::response).collect();
        self.ranges.retain(|range| range.response().is_none());
        responses
    }

    pub(super) fn arrived(&mut self, offset: u64, response: JobId, run: Run) {
        if let Some((base, end)) = run.base().zip(run.end()) {
            self.sizes.get_or_insert_default().add(&run, end - base);
        }
        self.insert(Range { offset, bytes: run.bytes.len(), state: RangeState::Arrived { response, run } });
    }

    /// Takes a range whose turn has come, and moves the tip behind it. Returns the old log end, the response, and the
    /// batches that continue the log, which may be none.
    pub(super) fn take(&mut self, own_from: LeaderEpoch) -> Option<(u64, JobId, Run)> {
        let from = self.tip.end;
        let index = self.ranges.iter().position(|range| range.response().is_some() && range.covers().0 <= from)?;
        let RangeState::Arrived { response, mut run } = self.ranges.remove(index).state else { return None };
        run.continue_from(self.tip, own_from);
        if let Some(last) = run.infos.last() {
            assert!(self.tip.is_empty || run.base() >= Some(from), "no offset is appended twice");
            assert!(last.header.next_offset() > from, "an append moves the log end forward");
            assert!(last.header.leader_epoch >= self.tip.epoch, "leader epochs never fall within a log");
            assert!(last.header.leader_epoch < Some(own_from.0), "copied epochs stay below this cluster's own");
            self.tip = Tip {
                end: last.header.next_offset(),
                epoch: last.header.leader_epoch,
                is_empty: false,
                salvaged_in: run.salvaged_in,
            };
            self.uncommitted_bytes += run.bytes.len();
            self.appends += 1;
        }
        Some((from, response, run))
    }

    pub(super) fn committed(&mut self, bytes: usize) {
        assert!(self.appends > 0 && bytes <= self.uncommitted_bytes, "each append is committed once");
        self.uncommitted_bytes -= bytes;
        self.appends -= 1;
        self.window = if self.is_caught_up() && self.appends == 0 && bytes < WINDOW_BYTES_MIN / 2 {
            (self.window - self.window / 8).max(WINDOW_BYTES_MIN)
        } else {
            (self.window + 2 * bytes).min(WINDOW_BYTES_MAX)
        };
    }
}
