//! Compaction: whatever is removed, interrupted or lost, readers end up with the same value for each key.

mod history;
mod property;
mod stories;

use std::io;

use log::compaction::plan;
use log::storage::memory::{Call, Fault, MemStorage, Op};
use log::{Compaction, CompactionRules, Log, LogConfig, LogError, Progress, Switched};
use protocol::batch::Compression;

use self::history::{History, Write};
use crate::common::*;

/// Removes tombstones as soon as possible.
pub(crate) fn eager(now_ms: i64) -> CompactionRules {
    CompactionRules { now_ms, replicated: u64::MAX, keys_bytes: 1 << 16, ..CompactionRules::default() }
}

/// A compaction of everything that can be compacted.
fn begin(log: &Log, rules: CompactionRules) -> Result<Option<Compaction>, LogError> {
    let Some(plan) = plan(&log.segments(), u64::MAX, 0, 0) else { return Ok(None) };
    log.compaction(plan.upto, rules)
}

fn finish(log: &mut Log, mut compaction: Compaction) -> Result<Vec<Switched>, LogError> {
    let mut switched = Vec::new();
    loop {
        match compaction.step(500)? {
            Progress::Working(_) => {}
            Progress::Ready => switched.extend(log.switch(&mut compaction)?),
            Progress::Done => return Ok(switched),
        }
    }
}

pub(crate) fn compact(log: &mut Log, rules: CompactionRules) -> Result<Vec<Switched>, LogError> {
    begin(log, rules)?.map_or(Ok(Vec::new()), |compaction| finish(log, compaction))
}

/// Appends and compacts, more than once, with a stop in between.
struct Script {
    disk: MemStorage,
    config: LogConfig,
    history: History,
    durable: u64,
}

impl Script {
    fn new(disk: &MemStorage, config: &LogConfig) -> Script {
        Script { disk: disk.clone(), config: config.clone(), history: History::default(), durable: 0 }
    }

    fn append(&mut self, log: &mut Log, epoch: u32, count: usize) -> Result<(), LogError> {
        for _ in 0..count {
            let number = self.history.len();
            let codec = if number.is_multiple_of(3) { Compression::Lz4 } else { Compression::None };
            let write = Write { codec, epoch, ..Write::of(number as u8 % 9, !number.is_multiple_of(7)) };
            self.history.append(log, &write)?;
        }
        log.sync()?;
        self.durable = log.durable_end();
        Ok(())
    }

    fn run(&mut self) -> Result<(), LogError> {
        let (mut log, _) = try_open(&self.disk, self.config.clone())?;
        self.append(&mut log, 1, 16)?;
        compact(&mut log, eager(0))?;
        self.append(&mut log, 2, 8)?;
        compact(&mut log, eager(1))?;
        log.drop_head(7)?;
        self.append(&mut log, 2, 1)?;
        log.close_clean()?;
        let (mut log, _) = try_open(&self.disk, self.config.clone())?;
        self.append(&mut log, 3, 6)?;
        compact(&mut log, eager(2)).map(drop)
    }
}

#[test]
fn a_power_failure_at_any_call_of_a_compaction_changes_no_value() {
    let base = disk();
    // Small segments, so that a compaction writes several.
    let (config, begin) = (LogConfig { segment_bytes: 4096 + 700, ..tiny() }, base.calls());
    let whole = base.fork();
    let mut script = Script::new(&whole, &config);
    script.run().expect("the script runs");
    let calls = whole.calls() - begin;
    assert!(calls > 200, "the script makes {calls} calls");
    for stop in 0..=calls {
        for only_the_process_dies in [false, true] {
            let disk = base.fork();
            disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
                (call.number >= begin + stop).then(|| Fault::Fail(io::Error::other("power is gone")))
            })));
            let mut script = Script::new(&disk, &config);
            assert_eq!(script.run().is_ok(), stop == calls, "call {stop}");
            if only_the_process_dies {
                disk.kill_process()
            } else {
                crash(&disk, stop)
            }
            let context = format!("cut at call {stop}, only the process dies: {only_the_process_dies}");
            let (mut log, _) = try_open(&disk, config.clone()).unwrap_or_else(|e| panic!("{context}: {e}"));
            assert!(log.end_offset() >= script.durable, "{context}: durable records are gone");
            script.history.truncate(log.end_offset());
            script.history.check(&log, &context);
            let shown = read_all(&log);
            disk.crash(&mut || false);
            log = open(&disk, config.clone()).0;
            assert_eq!(read_all(&log), shown, "{context}: a second power cut changes what was shown");
            // The log can be used again.
            let epoch = log.last_epoch().unwrap_or(0);
            script.history.append(&mut log, &Write { epoch, ..Write::of(3, true) }).expect("append");
            log.roll().expect("roll");
            log.sync().expect("sync");
            compact(&mut log, eager(9)).expect("compaction");
            script.history.check(&log, &context);
        }
    }
}

#[test]
fn a_failing_call_ends_a_compaction_and_changes_no_value() {
    let base = disk();
    let mut script = Script::new(&base, &tiny());
    let (mut log, _) = open(&base, tiny());
    script.append(&mut log, 1, 20).expect("a sound disk");
    log.close_clean().expect("a sound disk");
    let run = |disk: &MemStorage| {
        let mut log = open(disk, tiny()).0;
        let begin = disk.calls();
        let done = compact(&mut log, eager(0)).map(drop);
        (log, begin, done)
    };
    let whole = base.fork();
    let (_, begin, done) = run(&whole);
    done.expect("a sound disk");
    let mut failed = 0;
    for at in begin..whole.calls() {
        for kind in [io::ErrorKind::Other, io::ErrorKind::StorageFull] {
            let disk = base.fork();
            disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
                (call.number == at).then(|| Fault::Short(100, io::Error::new(kind, "injected")))
            })));
            let (mut log, _, done) = run(&disk);
            let context = format!("call {at}, {kind:?}: {done:?}");
            failed += usize::from(done.is_err());
            if log.is_poisoned() {
                crash(&disk, at);
                log = open(&disk, tiny()).0;
            } else if let Err(error) = done {
                assert!(!error.is_fatal(), "{context}");
                script.history.check(&log, &context);
            }
            compact(&mut log, eager(0)).unwrap_or_else(|e| panic!("{context}, then {e}"));
            script.history.check(&log, &context);
            let files = disk.files_below(&log_dir()).expect("it lists");
            let count =
                |extension: &str| files.iter().filter(|f| f.extension().is_some_and(|e| e == extension)).count();
            assert_eq!((count("log"), count("tmp")), (log.segments().len(), 0), "{context}: files are left over");
        }
    }
    assert!(failed > 20, "{failed} compactions failed");
}

#[test]
fn one_failed_read_does_not_end_a_compaction_but_two_do() {
    for times in [1, 2] {
        let disk = disk();
        let mut script = Script::new(&disk, &tiny());
        let (mut log, _) = open(&disk, tiny());
        script.append(&mut log, 1, 20).expect("a sound disk");
        let left = std::sync::atomic::AtomicU32::new(times);
        disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
            use std::sync::atomic::Ordering::SeqCst;
            let flips = call.op == Op::Read && left.try_update(SeqCst, SeqCst, |left| left.checked_sub(1)).is_ok();
            flips.then_some(Fault::Flip(900))
        })));
        let done = compact(&mut log, eager(0));
        disk.set_hook(None);
        match (times, &done) {
            (1, Ok(switched)) => assert!(!switched.is_empty()),
            (2, Err(LogError::Damaged(damage))) => assert!(damage.file.starts_with(log_dir()), "{damage}"),
            _ => panic!("{times} failed reads: {done:?}"),
        }
        assert!(!log.is_poisoned());
        script.history.check(&log, "after failed reads");
    }
}
