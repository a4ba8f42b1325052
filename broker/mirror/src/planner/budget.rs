//! The memory that responses take, for all links of a broker.
//!
//! Batches are slices of their response, so a response counts in full until nothing uses any part of it. Ranges that wait
//! for earlier records always leave room to fetch those records, so the budget cannot deadlock.

use std::collections::BTreeMap;

use super::messages::JobId;
use crate::limits::{AHEAD_BUDGET_BYTES, COPY_BUDGET_BYTES, COPY_BUDGET_BYTES_MIN, LAGGING_BUDGET_BYTES};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    CaughtUp,
    /// The records at the end of a lagging log.
    Lagging,
    /// Records that have to wait for others.
    Ahead,
}

#[derive(Debug)]
pub(super) struct Budget {
    size: usize,
    holds: BTreeMap<JobId, Hold>,
    total: usize,
    lagging: usize,
}

#[derive(Debug)]
struct Hold {
    bytes: usize,
    is_lagging: bool,
    users: usize,
}

impl Default for Budget {
    fn default() -> Self {
        Self::new(COPY_BUDGET_BYTES)
    }
}

impl Budget {
    pub(super) fn new(size: usize) -> Self {
        Self { size: size.max(COPY_BUDGET_BYTES_MIN), holds: BTreeMap::new(), total: 0, lagging: 0 }
    }

    /// What a part of the full budget comes to in this one.
    fn part(&self, full: usize) -> usize {
        (full as u64 * self.size as u64 / COPY_BUDGET_BYTES as u64) as usize
    }

    pub(super) fn held(&self) -> usize {
        self.total
    }

    pub(super) fn has_room(&self, purpose: Purpose, bytes: usize) -> bool {
        let fits_part = match purpose {
            Purpose::CaughtUp => true,
            Purpose::Lagging => self.lagging + bytes <= self.part(LAGGING_BUDGET_BYTES),
            Purpose::Ahead => self.lagging + bytes <= self.part(AHEAD_BUDGET_BYTES),
        };
        fits_part && self.total + bytes <= self.size
    }

    /// Reserves room for the response to a request, which is its first user.
    pub(super) fn reserve(&mut self, response: JobId, bytes: usize, is_lagging: bool) {
        self.total += bytes;
        self.lagging += if is_lagging { bytes } else { 0 };
        assert!(self.total <= self.size, "a request is sent only if the budget has room for its response");
        let earlier = self.holds.insert(response, Hold { bytes, is_lagging, users: 1 });
        assert!(earlier.is_none(), "a response has one reservation");
    }

    /// Frees what a response of `bytes` leaves of its reservation.
    pub(super) fn shrink(&mut self, response: JobId, bytes: usize) {
        let Some(hold) = self.holds.get_mut(&response) else { return };
        let freed = hold.bytes.saturating_sub(bytes);
        hold.bytes -= freed;
        self.total -= freed;
        self.lagging -= if hold.is_lagging { freed } else { 0 };
    }

    pub(super) fn share(&mut self, response: JobId) {
        self.holds.get_mut(&response).expect("a request keeps its reservation while its response is read").users += 1;
    }

    pub(super) fn release(&mut self, response: JobId) {
        let Some(hold) = self.holds.get_mut(&response) else { return };
        hold.users -= 1;
        if hold.users == 0 {
            self.shrink(response, 0);
            self.holds.remove(&response);
        }
    }
}
