//! The size and byte rates of each replica, and which of them the active controller has yet to be told.

use parking_lot::Mutex;
use protocol::ids::{Millis, TopicPartition};
use protocol::vitals::Load;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use crate::limits::{LOAD_RATE_STEP, LOAD_SIZE_STEP, LOAD_WINDOW_MS};

/// A moving average of bytes per second.
#[derive(Debug, Default)]
struct Rate {
    /// Bytes since the last measurement.
    bytes: u64,
    per_second: f64,
    /// Bytes before the last measurement.
    earlier: u64,
}

impl Rate {
    /// Averages in the bytes of the last `elapsed` ms, over a window that is at least as long.
    fn update(&mut self, elapsed: Millis, window: Millis) {
        self.earlier += self.bytes;
        let latest = std::mem::take(&mut self.bytes) as f64 * 1_000.0 / elapsed as f64;
        self.per_second += (latest - self.per_second) * elapsed as f64 / window as f64;
    }
}

/// Measures the load of one replica.
#[derive(Debug, Default)]
pub(crate) struct LoadMeter {
    appended: Rate,
    read: Rate,
    /// The times of the first and the latest measurement.
    measured: Option<(Millis, Millis)>,
    reported: Option<Load>,
}

impl LoadMeter {
    pub(crate) fn count_appended(&mut self, bytes: usize) {
        self.appended.bytes += bytes as u64;
    }

    pub(crate) fn count_read(&mut self, bytes: usize) {
        self.read.bytes += bytes as u64;
    }

    /// Whether a rate has yet to be measured, or to fade to 0.
    pub(crate) fn has_traffic(&self) -> bool {
        [&self.appended, &self.read].iter().any(|rate| rate.bytes > 0 || rate.per_second.round() > 0.0)
    }

    /// All bytes that were appended, and all that were read.
    pub(crate) fn totals(&self) -> [u64; 2] {
        [&self.appended, &self.read].map(|rate| rate.earlier + rate.bytes)
    }

    /// The load, if it differs noticeably from the one that was returned last.
    pub(crate) fn measure(&mut self, size_bytes: u64, now: Millis) -> Option<Load> {
        let (first, latest) = self.measured.unwrap_or((now, now));
        self.measured = Some((first, now.max(latest)));
        if now > latest {
            // Old bytes fade out gradually, so half the window gives them the same mean age as a window that ends
            // sharply. A young replica is averaged over its own lifetime.
            let window = (now - first).min(LOAD_WINDOW_MS / 2).max(now - latest);
            self.appended.update(now - latest, window);
            self.read.update(now - latest, window);
        }
        let load = Load {
            size_bytes,
            in_bytes_per_second: self.appended.per_second.round() as u64,
            out_bytes_per_second: self.read.per_second.round() as u64,
        };
        let is_news = self.reported.is_none_or(|old| {
            differs(old.size_bytes, load.size_bytes, LOAD_SIZE_STEP)
                || differs(old.in_bytes_per_second, load.in_bytes_per_second, LOAD_RATE_STEP)
                || differs(old.out_bytes_per_second, load.out_bytes_per_second, LOAD_RATE_STEP)
        });
        is_news.then(|| *self.reported.insert(load))
    }
}

/// A change to or from 0 always counts, so that an idle replica ends up being reported as idle.
fn differs(old: u64, new: u64, (percent, least): (u64, u64)) -> bool {
    (old == 0) != (new == 0) || old.abs_diff(new) >= (old / 100 * percent).max(least)
}

/// The loads of all replicas of this broker. Shards write it, and heartbeats take from it.
#[derive(Debug, Default)]
pub struct LoadTable(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    loads: BTreeMap<TopicPartition, Load>,
    /// All of these are in `loads`.
    unsent: BTreeSet<TopicPartition>,
    /// Sending goes on after this partition, so that busy ones cannot starve those behind them.
    sent_last: Option<TopicPartition>,
}

impl LoadTable {
    /// Records a load that has changed. None: the replica is gone.
    pub fn set(&self, at: TopicPartition, load: Option<Load>) {
        let mut table = self.0.lock();
        if let Some(load) = load {
            table.loads.insert(at, load);
            table.unsent.insert(at);
        } else {
            table.loads.remove(&at);
            table.unsent.remove(&at);
        }
    }

    /// At most `limit` loads that have yet to be sent, ordered by partition. They then count as sent.
    pub fn take(&self, limit: usize) -> Vec<(TopicPartition, Load)> {
        let Table { loads, unsent, sent_last } = &mut *self.0.lock();
        let is_ahead = |last: &TopicPartition| unsent.last().is_some_and(|highest| highest > last);
        let after = sent_last.filter(is_ahead).map_or(Bound::Unbounded, Bound::Excluded);
        let taken: Vec<_> = unsent.range((after, Bound::Unbounded)).take(limit).map(|at| (*at, loads[at])).collect();
        for (at, _) in &taken {
            unsent.remove(at);
            *sent_last = Some(*at);
        }
        taken
    }

    /// These loads may not have arrived.
    pub fn send_again(&self, partitions: impl IntoIterator<Item = TopicPartition>) {
        let Table { loads, unsent, .. } = &mut *self.0.lock();
        unsent.extend(partitions.into_iter().filter(|at| loads.contains_key(at)));
    }

    pub fn send_all_again(&self) {
        let Table { loads, unsent, .. } = &mut *self.0.lock();
        *unsent = loads.keys().copied().collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::at;

    #[test]
    fn a_steady_load_is_reported_once_and_an_idle_replica_ends_at_zero() {
        let mut meter = LoadMeter::default();
        assert_eq!(meter.measure(0, 0), Some(Load::default()), "the controller needs to know of empty replicas too");
        let mut round = |number: u64, bytes: usize| {
            meter.count_appended(bytes);
            meter.count_read(3 * bytes);
            meter.measure((1 << 30) + number * 1_000, number * 2_000)
        };
        let steady: Vec<_> = (1..100).filter_map(|number| round(number, 2_000_000)).collect();
        let rates = |load: &Load| (load.in_bytes_per_second, load.out_bytes_per_second);
        assert_eq!(steady.iter().map(rates).collect::<Vec<_>>(), [(1_000_000, 3_000_000)]);
        let idle: Vec<_> = (100..1_000).filter_map(|number| round(number, 0)).collect();
        assert!(idle[0].in_bytes_per_second > 800_000, "a pause of seconds changes little");
        assert_eq!(idle.last().map(rates), Some((0, 0)));
    }

    #[test]
    fn loads_that_keep_changing_do_not_starve_the_others() {
        let table = LoadTable::default();
        (0..5).for_each(|number| table.set(at(number), Some(Load::default())));
        table.set(at(3), None);
        let take = || {
            table.set(at(0), Some(Load::default()));
            table.take(2).into_iter().map(|(at, _)| at.partition).collect::<Vec<_>>()
        };
        assert_eq!([take(), take(), take()], [vec![0, 1], vec![2, 4], vec![0]]);
        table.send_again([at(3)]);
        assert_eq!(table.take(2), []);
    }
}
