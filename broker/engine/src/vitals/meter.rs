//! Turns samples of counters into vitals.
//!
//! A stall or a silence is the time for which the meter has seen a counter stand still. A long gap between two samples
//! counts only in part, so a process that was frozen blames neither its disk nor its peers for that.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use protocol::ids::{BrokerId, Millis};
use protocol::vitals::Vitals;
use std::collections::{BTreeMap, VecDeque};

use crate::limits::{PEER_SILENCE_MS, SYNC_KEPT_MS, SYNC_WINDOW_MS, VITALS_SAMPLE_MS};

/// The counters of one thread.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Reading {
    /// Rises whenever the thread begins or ends a piece of work.
    pub steps: u64,
    /// Rises within a long piece of work, such as applying an image with thousands of new partitions.
    pub parts: u64,
    /// The thread has nothing to do before this time. 0 while it works.
    pub idle_until: Millis,
    /// How many syncs it has finished, and how long they took together.
    pub syncs: u64,
    pub sync_ms: Millis,
}

/// All counters at one time. Each thread keeps its position from sample to sample.
#[derive(Debug, Clone, Default)]
pub struct Sample {
    pub disk: Vec<Reading>,
    pub shards: Vec<Reading>,
    /// The brokers that are probed, and how many probes each has answered.
    pub answers: BTreeMap<BrokerId, u64>,
}

/// For how long a counter has had its value.
#[derive(Debug, Clone, Copy, Default)]
struct Standstill {
    count: Option<u64>,
    ms: Millis,
}

impl Standstill {
    fn observe(&mut self, count: u64, elapsed: Millis) -> Millis {
        self.ms = if self.count.replace(count) == Some(count) { self.ms + elapsed } else { 0 };
        self.ms
    }
}

/// Give it a sample every [`VITALS_SAMPLE_MS`].
#[derive(Debug, Default)]
pub struct Meter {
    sampled_at: Millis,
    disk: Vec<Standstill>,
    shards: Vec<Standstill>,
    /// The same if parts count as progress too.
    hangs: Vec<Standstill>,
    peers: BTreeMap<BrokerId, Standstill>,
    /// The number and the total duration of all syncs so far.
    syncs: (u64, Millis),
    /// The time of each recent sample that had new syncs, and their mean duration.
    recent_syncs: VecDeque<(Millis, Millis)>,
}

impl Meter {
    /// The vitals at the time of this sample, without those about disk space.
    pub fn measure(&mut self, now: Millis, sample: &Sample) -> Vitals {
        let elapsed = now.saturating_sub(std::mem::replace(&mut self.sampled_at, now)).min(2 * VITALS_SAMPLE_MS);
        self.peers.retain(|id, _| sample.answers.contains_key(id));
        let silence =
            |(id, answers): (&BrokerId, &u64)| (*id, self.peers.entry(*id).or_default().observe(*answers, elapsed));
        let unreachable = sample.answers.iter().map(silence).filter(|(_, ms)| *ms >= PEER_SILENCE_MS).collect();
        longest_stall(&mut self.hangs, &sample.shards, |shard| shard.steps.wrapping_add(shard.parts), elapsed, now);
        Vitals {
            disk_stall_ms: longest_stall(&mut self.disk, &sample.disk, |thread| thread.steps, elapsed, now),
            // A shard answers neither clients nor probes during one long piece of work. Reporting that keeps the
            // controller from taking its silence for a broken link.
            shard_stall_ms: longest_stall(&mut self.shards, &sample.shards, |shard| shard.steps, elapsed, now),
            sync_ms: self.typical_sync(&sample.disk, now),
            unreachable,
            ..Vitals::default()
        }
    }

    /// For how long a shard has not even finished a part of its work, as of the last sample.
    pub fn shard_hang_ms(&self) -> Millis {
        self.hangs.iter().map(|shard| shard.ms).max().unwrap_or(0)
    }

    fn typical_sync(&mut self, threads: &[Reading], now: Millis) -> Millis {
        let (count, ms) =
            threads.iter().fold((0, 0), |(count, ms), thread| (count + thread.syncs, ms + thread.sync_ms));
        if let Some(mean) = ms.saturating_sub(self.syncs.1).checked_div(count.saturating_sub(self.syncs.0)) {
            self.syncs = (count, ms);
            self.recent_syncs.push_back((now, mean));
        }
        let latest = self.recent_syncs.back().map(|(at, _)| *at);
        self.recent_syncs.retain(|(at, _)| now < at + if Some(*at) == latest { SYNC_KEPT_MS } else { SYNC_WINDOW_MS });
        let mut durations: Vec<_> = self.recent_syncs.iter().map(|(_, ms)| *ms).collect();
        durations.sort_unstable();
        durations.get(durations.len().saturating_sub(1) / 2).copied().unwrap_or(0)
    }
}

fn longest_stall(
    known: &mut Vec<Standstill>,
    threads: &[Reading],
    count: fn(&Reading) -> u64,
    elapsed: Millis,
    now: Millis,
) -> Millis {
    known.resize(threads.len(), Standstill::default());
    let stall = |(known, thread): (&mut Standstill, &Reading)| {
        known.observe(count(thread), elapsed.min(now.saturating_sub(thread.idle_until)))
    };
    known.iter_mut().zip(threads).map(stall).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: BrokerId = BrokerId(2);

    #[derive(Default)]
    struct Rig {
        meter: Meter,
        now: Millis,
        sample: Sample,
    }

    impl Rig {
        /// One idle disk thread, one idle shard and one peer, sampled once.
        fn new() -> Self {
            let idle = vec![Reading { idle_until: Millis::MAX, ..Reading::default() }];
            let sample = Sample { disk: idle.clone(), shards: idle, answers: [(PEER, 0)].into() };
            let mut rig = Self { sample, ..Self::default() };
            rig.run(VITALS_SAMPLE_MS);
            rig
        }

        fn run(&mut self, ms: Millis) -> Vitals {
            let sample = |_| {
                self.now += VITALS_SAMPLE_MS;
                self.meter.measure(self.now, &self.sample)
            };
            (0..ms / VITALS_SAMPLE_MS).map(sample).reduce(|_, later| later).expect("at least one sample")
        }

        fn sync(&mut self, ms: Millis) -> Millis {
            self.sample.disk[0].syncs += 1;
            self.sample.disk[0].sync_ms += ms;
            self.run(1_000).sync_ms
        }
    }

    #[test]
    fn a_thread_stalls_while_it_has_work_and_takes_no_step() {
        let mut rig = Rig::new();
        assert_eq!(rig.run(60_000).disk_stall_ms, 0, "it is idle");
        rig.sample.disk[0] = Reading { steps: 1, ..Reading::default() };
        let vitals = rig.run(3_000);
        assert_eq!((vitals.disk_stall_ms, vitals.shard_stall_ms), (3_000 - VITALS_SAMPLE_MS, 0));
        rig.sample.disk[0].steps += 1;
        assert_eq!(rig.run(VITALS_SAMPLE_MS).disk_stall_ms, 0, "it is busy, but gets on");
    }

    #[test]
    fn a_shard_that_does_not_wake_up_stalls_from_its_deadline_on() {
        let mut rig = Rig::new();
        rig.sample.shards[0].idle_until = rig.now + 600;
        assert_eq!(rig.run(2_000).shard_stall_ms, 1_400);
    }

    #[test]
    fn a_shard_that_gets_on_with_one_long_piece_of_work_stalls_but_does_not_hang() {
        let mut rig = Rig::new();
        rig.sample.shards[0].idle_until = 0;
        rig.run(2_000);
        assert_eq!(rig.meter.shard_hang_ms(), 2_000);
        rig.sample.shards[0].parts += 1;
        assert_eq!(rig.run(VITALS_SAMPLE_MS).shard_stall_ms, 2_000 + VITALS_SAMPLE_MS);
        assert_eq!(rig.meter.shard_hang_ms(), 0);
    }

    #[test]
    fn a_process_that_was_frozen_blames_nobody() {
        let mut rig = Rig::new();
        rig.sample.shards[0].idle_until = 0;
        rig.now += 60_000;
        let vitals = rig.run(VITALS_SAMPLE_MS);
        assert!(vitals.shard_stall_ms <= 2 * VITALS_SAMPLE_MS && vitals.unreachable.is_empty(), "{vitals:?}");
    }

    #[test]
    fn a_peer_is_unreachable_until_it_answers_or_is_no_longer_probed() {
        let mut rig = Rig::new();
        assert_eq!(rig.run(PEER_SILENCE_MS - VITALS_SAMPLE_MS).unreachable, [].into());
        assert_eq!(rig.run(VITALS_SAMPLE_MS).unreachable, [(PEER, PEER_SILENCE_MS)].into(), "it has never answered");
        rig.sample.answers.insert(PEER, 1);
        assert_eq!(rig.run(VITALS_SAMPLE_MS).unreachable, [].into());
        assert_eq!(rig.run(10_000).unreachable, [(PEER, 10_000)].into());
        rig.sample.answers.clear();
        assert_eq!(rig.run(VITALS_SAMPLE_MS).unreachable, [].into());
    }

    #[test]
    fn one_slow_sync_is_not_typical_and_a_slow_disk_stays_slow_until_a_sync_is_fast() {
        let mut rig = Rig::new();
        assert_eq!([2, 900, 2, 2].map(|ms| rig.sync(ms)), [2; 4]);
        assert_eq!([900; 3].map(|ms| rig.sync(ms))[2], 900);
        assert_eq!(rig.run(2 * SYNC_WINDOW_MS).sync_ms, 900);
        assert_eq!(rig.sync(2), 2);
        assert_eq!(rig.run(SYNC_KEPT_MS).sync_ms, 0);
    }
}
