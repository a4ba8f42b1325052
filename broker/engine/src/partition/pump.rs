//! Sends batches to followers. Recent batches are kept in memory until all followers were sent them, others are read
//! from the log.
//!
//! Invariant: on each subscription, a follower is sent every batch from the subscription's start on, in order and
//! exactly once.

use bytes::Bytes;
use log::{HeaderTimes, LimitedRead, LogError};
use protocol::batch::{self, Header, Parts};
use protocol::ids::BrokerId;
use std::collections::VecDeque;
use transport::budget::{Budget, Held};

use super::Partition;
use super::io::{PartitionIo, PushedBatches, Subscription};
use crate::limits;
use broker_replica::input::{Deleted, Input, PushNotes, SubscriptionId, ToFollower};
use broker_replica::lease::Now;
use broker_replica::small_map::SmallMap;

type Key = (BrokerId, SubscriptionId);

#[derive(Debug, Clone, Copy)]
struct Pump {
    next: u64,
    /// High watermark and log start that were sent last.
    positions: Option<(Option<u64>, u64)>,
    flow: Flow,
    /// The size of the next batch if it is known to exceed an ordinary push, otherwise 0.
    withheld: usize,
}

/// Whether the log can be read for a follower.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Flow {
    Free,
    /// No file descriptor was available for the read, the log is being mended, or a note about lost values is not stored yet. The next
    /// attempt waits for [`Partition::retry_flush`].
    Short,
    Retried,
    /// Another thread is bringing the next batches from the disk.
    Prefetching,
    /// It has done so. The next read does not ask again, so the follower gets on even if memory is scarce.
    Prefetched,
}

/// What comes next for a follower.
enum Found {
    /// With the offset after them.
    Batches(u64, Parts),
    /// A batch of this size.
    TooLarge(usize),
}

#[derive(Debug)]
struct Kept {
    base: u64,
    end: u64,
    batch: Parts,
}

/// What each follower of a partition was sent, and the batches that are kept for them.
#[derive(Debug, Default)]
pub(super) struct Pumps {
    pumps: SmallMap<Key, Pump>,
    kept: VecDeque<Kept>,
    kept_bytes: usize,
    /// The memory for the batches that have outlasted a turn. Most partitions never need any.
    memory: Option<Box<Held>>,
}

impl Pumps {
    pub(super) fn is_short(&self) -> bool {
        self.pumps.values().any(|pump| pump.flow == Flow::Short)
    }

    /// Lets followers that wait for a descriptor try again. True: there were some.
    pub(super) fn retry(&mut self) -> bool {
        let is_short = self.is_short();
        for pump in self.pumps.values_mut().filter(|pump| pump.flow == Flow::Short) {
            pump.flow = Flow::Retried;
        }
        is_short
    }

    pub(super) fn start(&mut self, follower: BrokerId, subscription: SubscriptionId, from: u64) {
        self.pumps
            .insert((follower, subscription), Pump { next: from, positions: None, flow: Flow::Free, withheld: 0 });
    }

    pub(super) fn stop(&mut self, follower: BrokerId, subscription: SubscriptionId) {
        self.pumps.remove(&(follower, subscription));
        if self.pumps.is_empty() {
            self.forget_kept();
        }
    }

    /// Keeps a batch until every follower was sent it.
    pub(super) fn keep(&mut self, base: u64, end: u64, batch: Parts) {
        if self.pumps.is_empty() || self.kept.back().is_some_and(|last| last.end != base) {
            self.forget_kept();
        }
        if self.pumps.is_empty() {
            return;
        }
        self.kept_bytes += batch.len();
        self.kept.push_back(Kept { base, end, batch });
        while self.kept_bytes > limits::KEPT_BYTES_PER_PARTITION {
            self.drop_first();
        }
    }

    pub(super) fn forget_kept(&mut self) {
        self.kept.clear();
        (self.kept_bytes, self.memory) = (0, None);
    }

    fn drop_first(&mut self) {
        if let Some(first) = self.kept.pop_front() {
            self.kept_bytes -= first.batch.len();
        }
    }

    fn trim(&mut self) {
        let least = self.pumps.values().map(|p| p.next).min().unwrap_or(u64::MAX);
        while self.kept.front().is_some_and(|first| first.end <= least) {
            self.drop_first();
        }
    }

    /// Charges the kept batches to the budget, or forgets them if it is spent.
    fn charge(&mut self, budget: &Budget) {
        if self.kept_bytes > 0 && self.memory.is_none() {
            self.memory = budget.try_take(0).map(Box::new);
        }
        if self.kept_bytes == 0 || !self.memory.as_mut().is_some_and(|held| held.resize(self.kept_bytes)) {
            self.forget_kept();
        }
    }

    fn kept_at(&self, offset: u64) -> Option<(u64, Parts)> {
        let at = self.kept.binary_search_by_key(&offset, |k| k.base).ok()?;
        self.kept.get(at).map(|k| (k.end, k.batch.clone()))
    }
}

impl Partition {
    fn subscription(&self, (follower, number): Key) -> Subscription {
        Subscription { at: self.at, follower, number }
    }

    fn push_out(&self, base: u64, batches: Parts) -> PushedBatches {
        let state = self.replica.wire_state();
        PushedBatches {
            leader_epoch: state.leader_epoch,
            base,
            high_watermark: state.high_watermark,
            log_start: state.log_start,
            batches,
            notes: PushNotes { basis: self.replica.basis(), times: HeaderTimes::Right },
            deleted: Deleted::default(),
        }
    }

    /// Answers a follower. One that has to reset its log is first told what is remembered of the deleted records. One whose log a
    /// rewind may have emptied is told that before its first batch.
    pub(super) fn answer_follower(&self, to: Subscription, answer: ToFollower, out: &mut dyn PartitionIo) {
        if let ToFollower::BeginAt { log_start, .. } | ToFollower::CopyAnew { log_start, .. } = answer {
            self.send_deleted(to, log_start, self.replica.deleted(log_start), out);
        }
        out.to_follower(to, answer);
        if let ToFollower::Started { from, log_start, .. } = answer
            && from == log_start
            && self.replica.foreign().has_foreign_epochs()
        {
            let batches = self.replica.producers().batches_below(from);
            self.send_deleted(to, from, Deleted { batches, ..Deleted::default() }, out);
        }
    }

    fn send_deleted(&self, to: Subscription, start: u64, deleted: Deleted, out: &mut dyn PartitionIo) {
        if !deleted.is_empty() {
            // Older releases take this for positions, so it has none.
            let empty = self.push_out(start, Parts::default());
            out.push(to, PushedBatches { deleted, high_watermark: None, log_start: 0, ..empty });
        }
    }

    /// Sends a batch that is about to be appended to followers that have everything before it.
    pub(super) fn offer(&mut self, base: u64, end: u64, batch: &Parts, now: Now, out: &mut dyn PartitionIo) {
        let mut push = self.push_out(base, batch.clone());
        // Foreign batches are in the log already, and no leader has corrected their headers.
        if end <= self.log.end_offset() {
            push.notes.times = self.log.header_times(base..end);
        }
        for ((follower, number), pump) in self.pumps.pumps.iter_mut() {
            let to = Subscription { at: self.at, follower: *follower, number: *number };
            let copying = self.replica.is_copying(*follower);
            if pump.next == base && out.may_push(to) && (!copying || out.may_copy(to, now.at)) {
                pump.next = end;
                pump.positions = Some((push.high_watermark, push.log_start));
                out.push(to, push.clone());
                if copying {
                    out.copied(to, batch.len());
                }
            }
        }
    }

    /// Sends as much as credit allows, and the positions to followers that have everything.
    pub(super) fn pump(&mut self, now: Now, out: &mut dyn PartitionIo) {
        if self.pumps.pumps.is_empty() {
            return;
        }
        let keys: Vec<_> = self.pumps.pumps.keys().copied().collect();
        for key in keys {
            self.pump_one(key, now, out);
            out.release_claim();
            if self.dead {
                return;
            }
        }
        self.pumps.trim();
        if let Some(budget) = out.kept_budget() {
            self.pumps.charge(budget);
        }
    }

    fn pump_one(&mut self, key: Key, now: Now, out: &mut dyn PartitionIo) {
        let (follower, subscription) = key;
        let to = self.subscription(key);
        while let Some(pump) = self.pumps.pumps.get(&key).copied() {
            if pump.next >= self.log.end_offset() {
                return self.send_positions(key, pump, out);
            }
            if matches!(pump.flow, Flow::Short | Flow::Prefetching) {
                return;
            }
            if self.has_unsaved_loss() {
                if pump.flow != Flow::Retried {
                    tracing::warn!(partition = %self.at, %follower, "a follower waits until the note about lost values is stored");
                }
                self.pumps.pumps.insert(key, Pump { flow: Flow::Short, ..pump });
                return;
            }
            let copying = self.replica.is_copying(follower);
            let Some(room) = self.room_for(to, pump, out) else { return };
            if copying && !out.may_copy(to, now.at) {
                return;
            }
            if pump.flow == Flow::Free && self.starts_prefetch(to, pump.next, out) {
                self.pumps.pumps.insert(key, Pump { flow: Flow::Prefetching, ..pump });
                return;
            }
            let (end, batches) = match self.batches_from(pump.next, room) {
                Ok(Found::Batches(end, batches)) => (end, batches),
                Ok(Found::TooLarge(withheld)) => {
                    self.pumps.pumps.insert(key, Pump { withheld, flow: Flow::Free, ..pump });
                    continue;
                }
                Err(LogError::BelowStart { .. }) => {
                    return self.step(Input::PumpFailed { follower, subscription, damaged: false }, now, out);
                }
                Err(LogError::Damaged(damage)) => {
                    tracing::error!(partition = %self.at, %damage, "a follower cannot be fed");
                    if self.awaits_repair(&damage, now, out) {
                        self.pumps.pumps.insert(key, Pump { flow: Flow::Short, ..pump });
                        return;
                    }
                    return self.step(Input::PumpFailed { follower, subscription, damaged: true }, now, out);
                }
                Err(error) if error.shortage().is_some() => {
                    if pump.flow != Flow::Retried {
                        tracing::warn!(partition = %self.at, %follower, %error, "a follower waits");
                    }
                    self.pumps.pumps.insert(key, Pump { flow: Flow::Short, ..pump });
                    return;
                }
                Err(error) => return self.fail("read", &error, out),
            };
            let mut push = self.push_out(pump.next, batches);
            push.notes.times = self.log.header_times(pump.next..end);
            let positions = Some((push.high_watermark, push.log_start));
            self.pumps.pumps.insert(key, Pump { next: end, positions, flow: Flow::Free, withheld: 0 });
            if copying {
                out.copied(to, push.batches.len());
            }
            out.push(to, push);
        }
    }

    /// The size that the next push may have, if there may be one. No write waits for committed records, so those wait for memory.
    fn room_for(&self, to: Subscription, pump: Pump, out: &mut dyn PartitionIo) -> Option<usize> {
        if !out.may_push(to) {
            return None;
        }
        if pump.next >= self.replica.high_watermark() || self.pumps.kept_at(pump.next).is_some() {
            return Some(usize::MAX);
        }
        let bytes = pump.withheld.max(limits::ORDINARY_PUSH_BYTES);
        out.claim(to, bytes).then_some(bytes)
    }

    /// Starts a prefetch if the batches from this offset on are neither kept nor in the page cache.
    fn starts_prefetch(&self, to: Subscription, from: u64, out: &mut dyn PartitionIo) -> bool {
        let reads_log = out.can_prefetch() && self.pumps.kept_at(from).is_none();
        let needed = reads_log.then(|| self.log.prefetch(from, limits::PUSH_BYTES, u64::MAX)).flatten();
        needed.map(|prefetch| out.prefetch(to, prefetch, from < self.replica.high_watermark())).is_some()
    }

    /// The prefetch for a follower has ended.
    pub fn prefetched(&mut self, to: Subscription) {
        let key = (to.follower, to.number);
        if let Some(pump) = self.pumps.pumps.get(&key).copied().filter(|pump| pump.flow == Flow::Prefetching) {
            self.pumps.pumps.insert(key, Pump { flow: Flow::Prefetched, ..pump });
        }
    }

    /// Sends the high watermark and log start to a follower that has everything, if they have changed.
    fn send_positions(&mut self, key: Key, pump: Pump, out: &mut dyn PartitionIo) {
        let push = self.push_out(pump.next, Parts::default());
        let positions = Some((push.high_watermark, push.log_start));
        if pump.positions != positions {
            self.pumps.pumps.insert(key, Pump { positions, ..pump });
            out.push(self.subscription(key), push);
        }
    }

    fn batches_from(&self, from: u64, room: usize) -> Result<Found, LogError> {
        if let Some((end, kept)) = self.pumps.kept_at(from) {
            return Ok(Found::Batches(end, kept));
        }
        let end = self.log.end_offset();
        let LimitedRead { batches: bytes, withheld } = self.log.read_limited(from, limits::PUSH_BYTES, end, room)?;
        if bytes.is_empty() && room < usize::MAX {
            // Without a size, the header is damaged. Only a read that may take any batch reports that.
            return if withheld > 0 { Ok(Found::TooLarge(withheld)) } else { self.batches_from(from, usize::MAX) };
        }
        if let Some((end, rest)) = rest_of_gap(&bytes, from) {
            return Ok(Found::Batches(end, rest));
        }
        let next = super::read::end_of(&bytes).unwrap_or(end);
        Ok(Found::Batches(next, bytes.into()))
    }
}

/// If the first batch is a gap filler that contains `from`, returns a filler for only the part from there on, with its
/// end offset. A follower that still has the gap's records may have a log that ends anywhere inside it.
fn rest_of_gap(batches: &[u8], from: u64) -> Option<(u64, Parts)> {
    let first = Header::parse(batches).ok()?;
    let is_gap = first.record_count == 0 && first.producer_id < 0;
    let epoch = first.leader_epoch.filter(|_| is_gap && first.base_offset < from)?;
    let end = first.next_offset();
    Some((end, Bytes::from(batch::gap(from, end, epoch)).into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_with_a_slow_follower_keep_no_more_than_their_common_budget() {
        let budget = Budget::new("test", 12, 0, std::time::Duration::ZERO);
        let mut all = [(); 3].map(|()| Pumps::default());
        for pumps in &mut all {
            pumps.start(BrokerId(2), SubscriptionId(1), 0);
            pumps.keep(0, 5, bytes::Bytes::from_static(b"batch").into());
            pumps.charge(&budget);
        }
        assert_eq!((all.each_ref().map(|pumps| pumps.kept.len()), budget.free()), ([1, 1, 0], 2));
        all[0].stop(BrokerId(2), SubscriptionId(1));
        assert_eq!(budget.free(), 7);
    }

    #[test]
    fn no_batch_is_kept_without_followers() {
        let mut pumps = Pumps::default();
        let (two, three) = (BrokerId(2), BrokerId(3));
        pumps.start(two, SubscriptionId(1), 0);
        pumps.start(three, SubscriptionId(1), 0);
        pumps.keep(0, 5, bytes::Bytes::from_static(b"batch").into());
        pumps.stop(two, SubscriptionId(1));
        assert_eq!(pumps.kept_bytes, 5, "the other one still wants it");
        pumps.stop(three, SubscriptionId(1));
        assert_eq!((pumps.kept_bytes, pumps.kept.len()), (0, 0));
    }
}
