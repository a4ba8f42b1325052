//! Flush jobs on another thread while the log is appended to, truncated and reset.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, mpsc};

use log::storage::memory::{Call, MemStorage, Op};
use log::{FlushJob, Flushed, Journal, JournalConfig, LogConfig, LogError, Verify, make_durable};

use crate::common::*;

/// What was reported durable must survive a power failure, whatever the threads do at the same time.
#[test]
fn flushes_that_race_with_truncations_lose_nothing() {
    race(&tiny(), 120, |_, jobs, out| jobs.iter().try_for_each(|job| out.send(job.run())));
}

/// The same with a flush journal, which is soon full.
#[test]
fn flushes_through_the_journal_that_race_with_truncations_lose_nothing() {
    static JOURNALED: AtomicUsize = AtomicUsize::new(0);
    race(&LogConfig { segment_bytes: 4096 + 16 * 1024, ..tiny() }, 600, |disk, jobs, out| {
        let journal = journal(disk);
        assert!(journal.replay().expect("nothing there").is_none());
        jobs.iter().try_for_each(|job| {
            let done = make_durable(Some(&journal), vec![job]).remove(0);
            JOURNALED.fetch_add(usize::from(done.as_ref().is_ok_and(Flushed::is_journaled)), Relaxed);
            journal.upkeep().expect("a healthy disk");
            out.send(done)
        })
    });
    let journaled = JOURNALED.load(Relaxed);
    assert!(journaled > 200, "{journaled} flushes went through the journal");
}

fn journal(disk: &MemStorage) -> Arc<Journal> {
    let sizes = JournalConfig { file_bytes: 8 * 1024, least_jobs: 1, range_bytes: 2_000 };
    Arc::new(Journal::new(Arc::new(disk.clone()), Path::new("/data"), sizes))
}

type Outcome = Result<Flushed, LogError>;
/// What the other thread does, until there are no more jobs.
type Flusher = fn(&MemStorage, mpsc::Receiver<FlushJob>, mpsc::Sender<Outcome>) -> Result<(), mpsc::SendError<Outcome>>;

fn race(config: &LogConfig, steps: u64, flush: Flusher) {
    for seed in 0..40 {
        let mut dice = Dice(seed);
        let disk = disk();
        // Lets the other thread run between the steps of a job.
        disk.set_hook(Some(Box::new(|call: &Call<'_>| {
            if matches!(call.op, Op::Sync | Op::SyncDir | Op::Write | Op::Rename) {
                std::thread::yield_now();
            }
            None
        })));
        let (mut log, _) = open(&disk, config.clone());
        std::thread::scope(|scope| {
            let (jobs, inbox) = mpsc::channel::<FlushJob>();
            let (outbox, done) = mpsc::channel::<Result<Flushed, LogError>>();
            let disk = disk.clone();
            scope.spawn(move || flush(&disk, inbox, outbox));
            let mut epoch = 0;
            for step in 0..steps {
                match dice.below(12) {
                    0 => {
                        let to = log.start_offset() + dice.below(log.end_offset() - log.start_offset() + 1);
                        log.truncate(to).expect("truncate");
                        epoch += 1;
                    }
                    1 => {
                        let upto = log.start_offset() + dice.below(log.durable_end() - log.start_offset() + 1);
                        log.drop_head(upto).expect("drop");
                    }
                    2 if dice.below(4) == 0 => {
                        log.reset(log.end_offset() + dice.below(9)).expect("reset");
                    }
                    3..6 => {
                        if let Some(job) = log.flush_job() {
                            jobs.send(job).expect("the worker lives");
                        }
                    }
                    _ => {
                        let end = log.end_offset();
                        log.append(end, &batch(end, epoch, 2, 150, step)).expect("append");
                    }
                }
                for flushed in done.try_iter() {
                    log.flushed(flushed.expect("flush")).expect("apply");
                }
            }
            drop(jobs);
            for flushed in done.iter() {
                log.flushed(flushed.expect("flush")).expect("apply");
            }
        });
        let (start, durable) = (log.start_offset(), log.durable_end());
        let promised: Vec<_> = read_all(&log);
        disk.crash(&mut || dice.below(3) == 0);
        assert!(journal(&disk).replay().expect("starts").is_none(), "seed {seed}");
        let config = LogConfig { verify: Verify::Everything, ..config.clone() };
        let (log, _) = try_open(&disk, config).unwrap_or_else(|e| panic!("seed {seed}: {e}"));
        assert_eq!(log.start_offset(), start, "seed {seed}");
        assert!(log.end_offset() >= durable, "seed {seed}: durable records are gone");
        let found = read_all(&log);
        assert_eq!(found, promised[..found.len()], "seed {seed}: other records");
    }
}
