//! Random histories: appends of every kind, transactions, compactions that are interrupted, truncations, dropped heads
//! and crashes.

use log::compaction::plan;
use log::storage::memory::MemStorage;
use log::{CompactionRules, EpochTable, Log, Progress};
use proptest::prelude::*;
use protocol::batch::Compression;

use super::history::{History, Write, header};
use crate::common::*;

#[derive(Debug, Clone)]
enum Do {
    Append { write: Write, new_epoch: bool },
    EndTransaction { producer: i64, is_commit: bool },
    Flush,
    Roll,
    CoverEpochs,
    Compact { keys_bytes: usize, later_ms: i64, delete_retention_ms: u64, steps: usize },
    DropHead(u16),
    Truncate(u16),
    Crash(u64),
    Close,
}

fn arb_write() -> impl Strategy<Value = Write> {
    let producer = prop_oneof![3 => Just(None), 1 => (0_i64..3).prop_map(Some)];
    let key = prop_oneof![9 => (0_u8..6).prop_map(Some), 1 => Just(None)];
    let codec = prop_oneof![9 => Just(Compression::None), 1 => proptest::sample::select(&Compression::ALL[..])];
    (key, prop::bool::weighted(0.75), 1_u8..5, codec, producer, prop::bool::weighted(0.25)).prop_map(
        |(key, has_values, records, codec, producer, is_transactional)| {
            // Some producers write in transactions only.
            let producer = if is_transactional { Some(10 + producer.unwrap_or(0) % 2) } else { producer };
            let producer = producer.map(|producer| (producer, 0));
            Write { key, has_values, records, codec, epoch: 0, producer, is_transactional }
        },
    )
}

fn arb_do() -> impl Strategy<Value = Do> {
    let compact =
        (16_usize..400, 0_i64..40, prop_oneof![Just(0_u64), Just(50)], prop_oneof![Just(usize::MAX), 0_usize..60]);
    prop_oneof![
        14 => (arb_write(), prop::bool::weighted(0.1)).prop_map(|(write, new_epoch)| Do::Append { write, new_epoch }),
        3 => (10_i64..12, any::<bool>()).prop_map(|(producer, is_commit)| Do::EndTransaction { producer, is_commit }),
        1 => Just(Do::Flush),
        2 => Just(Do::Roll),
        1 => Just(Do::CoverEpochs),
        4 => compact.prop_map(|(keys_bytes, later_ms, delete_retention_ms, steps)| {
            Do::Compact { keys_bytes, later_ms, delete_retention_ms, steps }
        }),
        1 => any::<u16>().prop_map(Do::DropHead),
        1 => any::<u16>().prop_map(Do::Truncate),
        1 => any::<u64>().prop_map(Do::Crash),
        1 => Just(Do::Close),
    ]
}

struct World {
    disk: MemStorage,
    log: Option<Log>,
    history: History,
    epoch: u32,
    now_ms: i64,
    /// No compaction went beyond this offset.
    compacted: u64,
    sequence: i32,
    covers_epochs: bool,
}

impl World {
    fn log(&mut self) -> &mut Log {
        self.log.as_mut().expect("open between steps")
    }

    fn step(&mut self, what: &Do) {
        let Some(log) = self.log.as_mut() else { return };
        let (start, end) = (log.start_offset(), log.end_offset());
        match *what {
            Do::Append { mut write, new_epoch } => {
                self.epoch += u32::from(new_epoch);
                self.sequence += 10;
                write.epoch = self.epoch;
                write.producer = write.producer.map(|(producer, _)| (producer, self.sequence));
                self.history.append(log, &write).expect("append");
            }
            Do::EndTransaction { producer, is_commit } => {
                self.history.append_marker(log, producer, is_commit, self.epoch).expect("append");
            }
            Do::Flush => log.sync().expect("sync"),
            Do::CoverEpochs => {
                self.covers_epochs = true;
                log.cover_epochs();
            }
            Do::Roll => {
                log.roll().expect("roll");
                log.sync().expect("sync");
            }
            Do::Compact { keys_bytes, later_ms, delete_retention_ms, steps } => {
                self.now_ms += later_ms;
                self.compact(keys_bytes, delete_retention_ms, steps);
            }
            Do::DropHead(raw) => {
                log.drop_head(start + u64::from(raw) % (end - start + 1)).expect("drop head");
            }
            Do::Truncate(raw) => {
                // Not below the batch that contains the log start: that would be a reset.
                let ends = self.history.batches().iter().map(|batch| header(batch).next_offset());
                let least = ends.filter(|next| *next > start).min().unwrap_or(end).max(self.compacted);
                let end = log.truncate(least + u64::from(raw) % (end - least + 1)).expect("truncate");
                self.history.truncate(end);
            }
            Do::Crash(seed) => {
                let (mut dice, durable) = (Dice(seed), log.durable_end());
                let odds = dice.below(5);
                self.disk.crash(&mut || dice.below(4) < odds);
                self.reopen();
                assert!(self.log().end_offset() >= durable);
            }
            Do::Close => {
                self.log.take().expect("open between steps").close_clean().expect("close");
                self.disk.crash(&mut || false);
                self.reopen();
                assert_eq!(self.log().end_offset(), end);
            }
        }
        let is_trivial = matches!(what, Do::Append { .. } | Do::EndTransaction { .. } | Do::Flush | Do::Roll);
        if !is_trivial {
            self.check(what);
        }
    }

    fn compact(&mut self, keys_bytes: usize, delete_retention_ms: u64, steps: usize) {
        let log = self.log.as_mut().expect("open between steps");
        let Some(plan) = plan(&log.segments(), u64::MAX, 0, 0) else { return };
        // What comes later may still be cut off.
        let last = self.history.last_of_producers(plan.upto);
        let producers = last.values().copied().collect();
        let now_ms = self.now_ms;
        let rules = CompactionRules { now_ms, delete_retention_ms, replicated: u64::MAX, producers, keys_bytes };
        self.compacted = self.compacted.max(plan.upto);
        let mut compaction = log.compaction(plan.upto, rules).expect("a healthy log").expect("there is no other");
        for _ in 0..steps {
            match compaction.step(400).expect("a sound disk") {
                Progress::Working(_) => {}
                Progress::Ready => {
                    drop(log.switch(&mut compaction).expect("a sound disk").expect("it is the same log"))
                }
                Progress::Done => break,
            }
        }
        let found = read_all(log);
        for (producer, offset) in last.into_iter().filter(|(_, offset)| *offset >= log.start_offset()) {
            let is_there =
                |batch: &bytes::Bytes| (header(batch).producer_id, header(batch).last_offset()) == (producer, offset);
            assert!(found.iter().any(is_there), "the last batch of producer {producer} is gone");
        }
    }

    fn reopen(&mut self) {
        self.log = None;
        let mut log = open(&self.disk, tiny()).0;
        if self.covers_epochs {
            log.cover_epochs();
        }
        self.history.truncate(log.end_offset());
        self.log = Some(log);
    }

    fn check(&self, what: &Do) {
        let log = self.log.as_ref().expect("open between steps");
        self.history.check(log, &format!("after {what:?}"));
        let mut epochs = EpochTable::new();
        for header in self.history.batches().iter().map(|batch| header(batch)) {
            epochs.assign(header.leader_epoch.expect("stamped"), header.base_offset);
        }
        let mut known = log.epochs().clone();
        for table in [&mut epochs, &mut known] {
            table.trim_head(log.start_offset());
        }
        assert_eq!(known.entries(), epochs.entries(), "leader epochs begin where they did");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..ProptestConfig::default() })]

    #[test]
    fn compaction_keeps_the_latest_value_of_each_key_and_every_offset(
        steps in proptest::collection::vec(arb_do(), 1..60),
        covers_at_once in any::<bool>(),
    ) {
        let disk = disk();
        let log = Some(open(&disk, tiny()).0);
        let (history, epoch, now_ms, compacted, sequence) = (History::default(), 0, 0, 0, 0);
        let mut world = World { disk, log, history, epoch, now_ms, compacted, sequence, covers_epochs: false };
        if covers_at_once {
            world.step(&Do::CoverEpochs);
        }
        let all = Do::Compact { keys_bytes: 1 << 12, later_ms: 100, delete_retention_ms: 0, steps: usize::MAX };
        for step in steps.iter().chain([&Do::Roll, &all, &Do::Roll, &all, &Do::Close]) {
            world.step(step);
        }
    }
}
