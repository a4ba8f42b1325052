//! The rates at which a broker, as leader, copies partitions to replicas that reassignments add. [`CopyRates`] says which
//! apply to a copy. Each has a token bucket that all shards share. Batches cannot be cut, so a push may take more than is
//! left; the next one then waits until the bucket is above zero again.

mod rates;

pub(crate) use rates::CopyRates;

use parking_lot::Mutex;
use protocol::ids::{BrokerId, Millis, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use crate::limits::{COPY_BURST_MS, COPY_RECHECK_MS};

/// A rate limit that has its own token bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Limit {
    /// `reassignment.bytes.per.second`.
    Reassignment,
    /// `leader.replication.throttled.rate`.
    Leader,
    /// This broker's share of another one's `follower.replication.throttled.rate`.
    Follower(BrokerId),
}

/// The limits on one copy, each with its rate in bytes a second.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Limits {
    sending: (Limit, u64),
    receiving: Option<(Limit, u64)>,
}

/// Identifies a group of copies that are under the same limits.
pub(crate) type Lane = (Limit, Option<Limit>);

impl Limits {
    pub(crate) fn lane(self) -> Lane {
        (self.sending.0, self.receiving.map(|(limit, _)| limit))
    }
}

#[derive(Debug, Default)]
pub struct CopyThrottle {
    buckets: Mutex<BTreeMap<Limit, Bucket>>,
}

#[derive(Debug, Default, Clone, Copy)]
struct Bucket {
    /// Thousandths of bytes that may be sent; below zero after a push that was larger than what was left.
    left: i128,
    at: Millis,
}

impl Bucket {
    fn refill(&mut self, rate: u64, now: Millis) {
        let passed = now.saturating_sub(self.at);
        self.at = self.at.max(now);
        let most = i128::from(rate) * i128::from(COPY_BURST_MS);
        self.left = (self.left + i128::from(rate) * i128::from(passed)).min(most);
    }
}

impl CopyThrottle {
    /// Whether a push may be sent now under these limits. If not: when to ask again, which is soon enough to notice a
    /// higher rate.
    pub(crate) fn may_copy(&self, limits: Limits, now: Millis) -> Result<(), Millis> {
        let mut buckets = self.buckets.lock();
        let wait = |(limit, rate): (Limit, u64)| {
            let bucket = buckets.entry(limit).or_default();
            bucket.refill(rate, now);
            let wait = (-bucket.left).checked_div(i128::from(rate)).and_then(|ms| Millis::try_from(ms + 1).ok());
            (bucket.left <= 0).then(|| wait.unwrap_or(Millis::MAX).min(COPY_RECHECK_MS))
        };
        let longest = [limits.sending].into_iter().chain(limits.receiving).filter_map(wait).max();
        longest.map_or(Ok(()), |wait| Err(now.saturating_add(wait)))
    }

    pub fn copied(&self, (sending, receiving): Lane, bytes: usize) {
        let thousandths = i128::try_from(bytes).unwrap_or(i128::MAX).saturating_mul(1_000);
        let mut buckets = self.buckets.lock();
        for limit in [sending].into_iter().chain(receiving) {
            let bucket = buckets.entry(limit).or_default();
            bucket.left = bucket.left.saturating_sub(thousandths);
        }
    }
}

/// A shard's turns for each lane, so that copies under a low rate hold up no others.
#[derive(Debug, Default)]
pub(crate) struct CopyLanes {
    lanes: BTreeMap<Lane, CopyTurns>,
    /// The lane that has sent last. Lanes can share a bucket, so the others come first.
    last: Option<Lane>,
}

impl CopyLanes {
    pub(crate) fn of(&mut self, lane: Lane) -> &mut CopyTurns {
        self.lanes.entry(lane).or_default()
    }

    pub(crate) fn served(&mut self, lane: Lane) {
        self.last = Some(lane);
    }

    /// When the next turn begins, if any partition is waiting.
    pub(crate) fn next(&self) -> Option<Millis> {
        self.lanes.values().filter_map(CopyTurns::next).min()
    }

    /// The partition that may ask now, if it is time for any; its turn lasts until the next call.
    pub(crate) fn take_turn(&mut self, now: Millis) -> Option<TopicPartition> {
        self.lanes.values_mut().for_each(|turns| turns.turn = None);
        let last = self.last;
        let due = self.lanes.iter_mut().filter(|(_, turns)| turns.next().is_some_and(|at| at <= now));
        due.min_by_key(|(lane, _)| Some(**lane) <= last)?.1.take_turn(now)
    }
}

/// Round-robin among a shard's partitions that the throttle holds back. Without it, a partition that is written faster
/// than the rate would starve the others.
#[derive(Debug, Default)]
pub(crate) struct CopyTurns {
    waiting: BTreeSet<TopicPartition>,
    until: Millis,
    last: Option<TopicPartition>,
    turn: Option<TopicPartition>,
}

impl CopyTurns {
    /// Whether this partition may ask the throttle. False: others wait, and it has to wait behind them.
    pub(crate) fn may_ask(&mut self, at: TopicPartition) -> bool {
        let mine = self.turn == Some(at) || (self.waiting.is_empty() && self.turn.is_none());
        if !mine {
            self.waiting.insert(at);
        }
        mine
    }

    pub(crate) fn held_back(&mut self, at: TopicPartition, until: Millis) {
        self.waiting.insert(at);
        self.until = until;
    }

    /// When the next turn begins, if anybody waits.
    pub(crate) fn next(&self) -> Option<Millis> {
        (!self.waiting.is_empty()).then_some(self.until)
    }

    /// The partition that may ask now, if it is time; its turn lasts until the next call.
    pub(crate) fn take_turn(&mut self, now: Millis) -> Option<TopicPartition> {
        self.turn = None;
        if now < self.next()? {
            return None;
        }
        let behind = self.last.map_or(Bound::Unbounded, Bound::Excluded);
        let next = self.waiting.range((behind, Bound::Unbounded)).next().or_else(|| self.waiting.first()).copied()?;
        self.waiting.remove(&next);
        (self.last, self.turn) = (Some(next), Some(next));
        self.turn
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::at;

    const LANE: Lane = (Limit::Reassignment, None);

    fn only(rate: u64) -> Limits {
        Limits { sending: (Limit::Reassignment, rate), receiving: None }
    }

    #[test]
    fn a_slow_follower_holds_up_no_other_copy_and_is_looked_at_again_soon() {
        let (throttle, mut lanes) = (CopyThrottle::default(), CopyLanes::default());
        let slow = Limits { receiving: Some((Limit::Follower(BrokerId(2)), 1)), ..only(1 << 30) };
        assert_eq!(throttle.may_copy(slow, 1_000), Ok(()));
        throttle.copied(slow.lane(), 1 << 20);
        assert_eq!(throttle.may_copy(slow, 1_000), Err(1_000 + COPY_RECHECK_MS));
        assert_eq!(throttle.may_copy(only(1 << 30), 1_000), Ok(()));
        lanes.of(slow.lane()).held_back(at(1), 2_000);
        assert!(lanes.of(LANE).may_ask(at(2)));
        lanes.of(LANE).held_back(at(2), 2_000);
        lanes.served(LANE);
        assert_eq!([1_999, 2_000, 2_000].map(|now| lanes.take_turn(now)), [None, Some(at(1)), Some(at(2))]);
    }

    #[test]
    fn partitions_that_are_held_back_take_turns() {
        let mut turns = CopyTurns::default();
        assert!(turns.may_ask(at(2)), "nobody waits");
        for partition in [1, 2, 3] {
            turns.held_back(at(partition), 50);
        }
        assert_eq!((turns.next(), turns.take_turn(49)), (Some(50), None));
        let mut order = Vec::new();
        for _ in 0..6 {
            let next = turns.take_turn(60).expect("somebody waits");
            // However often records are written to the first partition, it waits for its turn.
            assert!(next == at(1) || !turns.may_ask(at(1)));
            assert!(turns.may_ask(next));
            turns.held_back(next, 60);
            order.push(next.partition);
        }
        assert_eq!(order, [1, 2, 3, 1, 2, 3]);
    }

    #[test]
    fn a_partition_that_was_copied_completely_leaves_the_queue() {
        let mut turns = CopyTurns::default();
        turns.held_back(at(1), 50);
        assert_eq!(turns.take_turn(50), Some(at(1)));
        assert_eq!((turns.next(), turns.take_turn(51)), (None, None));
        assert!(turns.may_ask(at(7)), "the turn is over and nobody waits");
    }

    /// Bytes sent within `ms` under this rate, in pushes of this size.
    fn sent(rate: u64, push: usize, ms: Millis) -> u64 {
        let (throttle, mut now, mut sent) = (CopyThrottle::default(), 1_000_000, 0);
        let end = now + ms;
        while now < end {
            match throttle.may_copy(only(rate), now) {
                Ok(()) => {
                    throttle.copied(LANE, push);
                    sent += push as u64;
                }
                Err(at) => {
                    assert!(at > now);
                    now = at;
                }
            }
        }
        sent
    }

    #[test]
    fn the_rate_holds_whatever_the_size_of_a_push() {
        for (rate, push) in
            [(1 << 20, 1 << 20), (50 << 20, 1 << 20), (50 << 20, 300), (65_536, 70_000), (1 << 30, 1 << 20)]
        {
            let expected = rate * 20;
            let got = sent(rate, push, 20_000);
            let slack = push as u64 + rate * COPY_BURST_MS / 1_000;
            assert!(
                got <= expected + slack && got + slack >= expected,
                "{got} instead of {expected} in pushes of {push}"
            );
        }
    }

    #[test]
    fn an_idle_throttle_allows_one_burst_only() {
        let throttle = CopyThrottle::default();
        let rate = 1 << 20;
        throttle.may_copy(only(rate), 1_000).ok();
        assert_eq!(throttle.may_copy(only(rate), 10_000_000), Ok(()));
        throttle.copied(LANE, usize::try_from(rate * COPY_BURST_MS / 1_000 + 1).unwrap());
        assert!(throttle.may_copy(only(rate), 10_000_000).is_err(), "one burst and no more");
    }

    #[test]
    fn a_new_rate_applies_at_once() {
        let throttle = CopyThrottle::default();
        assert_eq!(throttle.may_copy(only(1_000), 1_000), Ok(()));
        throttle.copied(LANE, 600);
        let slow = throttle.may_copy(only(1_000), 1_000).unwrap_err();
        let fast = throttle.may_copy(only(1_000_000), 1_000).unwrap_err();
        assert!(fast < slow, "{fast} {slow}");
    }
}
