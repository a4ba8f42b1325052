//! Power failures before every disk call of a script, with every kind of outcome, and before every disk call of a restart.
//!
//! After each power failure a restart must find a promised state. After a second power failure, which loses all unsynced data, another
//! restart must find the same.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use log::storage::memory::{LARGE_SECTOR_BYTES, MemStorage, SECTOR_BYTES};
use parking_lot::Mutex;

use super::{Subject, in_parallel};
use crate::panics::caught;
use crate::random::Random;

/// What a crash does to unsynced changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// All are lost.
    Nothing,
    /// All are kept.
    Everything,
    /// Each is kept with this chance in percent, in sectors of this size. So writes are torn and reordered.
    Some(u64, u64),
    /// The changes up to a random point are kept, and the later ones are lost.
    Front,
    /// One is lost.
    AllButOne,
    /// Only the process dies: all are kept.
    Kill,
}

/// The outcomes that are tried at each point.
pub(super) const OUTCOMES: [Outcome; 8] = [
    Outcome::Nothing,
    Outcome::Everything,
    Outcome::Some(50, SECTOR_BYTES),
    Outcome::Some(50, LARGE_SECTOR_BYTES),
    Outcome::Some(85, SECTOR_BYTES),
    Outcome::Front,
    Outcome::AllButOne,
    Outcome::Kill,
];

impl Outcome {
    /// Crashes the disk.
    pub(super) fn fail_power(self, disk: &MemStorage, seed: u64) {
        let mut random = Random::new(seed);
        match self {
            Outcome::Nothing => disk.crash(&mut || false),
            Outcome::Everything => disk.crash(&mut || true),
            Outcome::Some(percent, sector) => {
                disk.set_sector(sector);
                disk.crash(&mut || random.below(100) < percent);
            }
            Outcome::Front | Outcome::AllButOne => {
                let mut all = 0;
                disk.fork().crash(&mut || {
                    all += 1;
                    false
                });
                let (point, mut asked) = (random.below(all + 1), 0);
                disk.crash(&mut || {
                    asked += 1;
                    if self == Outcome::Front { asked <= point } else { asked != point }
                });
            }
            Outcome::Kill => disk.kill_process(),
        }
    }
}

/// Results of a run.
#[derive(Debug, Default)]
pub struct Crashes {
    /// Disk calls before which the power was cut.
    pub points: u64,
    /// Restarts that were judged.
    pub states: u64,
    /// How many of these restarts followed a power failure during an earlier restart.
    pub within_recovery: u64,
    /// What was wrong.
    pub wrong: Vec<String>,
}

impl Crashes {
    fn add(&mut self, other: Crashes) {
        self.points += other.points;
        self.states += other.states;
        self.within_recovery += other.within_recovery;
        self.wrong.extend(other.wrong);
    }
}

/// Restarts after a crash and checks what is found, then cuts the power and checks a second restart. An error begins
/// with the name of the failed check and a colon.
pub(super) fn judge<S: Subject>(disk: &MemStorage, promised: &S::Promised) -> Result<(), String> {
    let found = caught(|| S::restart(disk))?;
    if let Some(why) = S::violation(promised, &found) {
        return Err(format!("found-is-promised: {why}"));
    }
    let Ok(found) = found else { return Ok(()) };
    disk.crash(&mut || false);
    let why = match caught(|| S::restart(disk))? {
        Ok(again) => S::changed_by_restart(&found, &again),
        Err(refusal) => Some(format!("it does not open any more: {refusal}")),
    };
    why.map_or(Ok(()), |why| Err(format!("shown-is-durable: {why}")))
}

/// A copy of the disk and of the promises before one disk call of a script, and that call.
pub(super) type Point<S> = (MemStorage, <S as Subject>::Promised, String);

/// Runs a script and copies disk and promises before each wanted call that changes the disk, and at the end.
pub(super) fn points<S: Subject>(seed: u64, wanted: impl Fn(u64) -> bool + Send + Sync + 'static) -> Vec<Point<S>>
where
    S::Promised: 'static,
{
    let disk = MemStorage::new();
    let promised: Arc<Mutex<S::Promised>> = Arc::default();
    let out: Arc<Mutex<Vec<Point<S>>>> = Arc::default();
    let (seen, promise, points) = (disk.clone(), promised.clone(), out.clone());
    let number = AtomicU64::new(0);
    disk.set_hook(Some(Box::new(move |call| {
        if call.op.changes_disk() && wanted(number.fetch_add(1, Ordering::Relaxed)) {
            let what = format!("{:?} of {}", call.op, call.path.display());
            // The script never holds this lock during a disk call.
            points.lock().push((seen.fork(), promise.lock().clone(), what));
        }
        None
    })));
    let lived = S::run_script(&disk, &promised, seed);
    disk.set_hook(None);
    let mut points = std::mem::take(&mut *out.lock());
    let last = promised.lock().clone();
    points.push((disk.fork(), last, format!("the end ({lived:?})")));
    points
}

/// How many calls of a script change the disk.
pub(super) fn calls<S: Subject>(seed: u64) -> u64
where
    S::Promised: 'static,
{
    let counted = Arc::new(AtomicU64::new(0));
    let count = counted.clone();
    points::<S>(seed, move |_| {
        count.fetch_add(1, Ordering::Relaxed);
        false
    });
    counted.load(Ordering::Relaxed)
}

/// Cuts the power at every `step`-th point of a script, with every outcome, and within every `deep`-th restart.
#[must_use]
pub fn crash_everywhere<S: Subject>(seed: u64, step: u64, deep: u64, jobs: usize) -> Crashes
where
    S::Promised: 'static,
{
    let points = points::<S>(seed, move |n| n.is_multiple_of(step));
    let sum = Mutex::new(Crashes::default());
    in_parallel(jobs, points.len(), |at| {
        let crashes = crash_at::<S>(&points[at], at as u64, seed, deep);
        sum.lock().add(crashes);
    });
    sum.into_inner()
}

fn crash_at<S: Subject>((disk, promised, what): &Point<S>, at: u64, seed: u64, deep: u64) -> Crashes {
    let mut sum = Crashes { points: 1, ..Crashes::default() };
    for (n, outcome) in (0u64..).zip(OUTCOMES) {
        let outcome_seed = seed.wrapping_mul(1_000_003) ^ (at * 8 + n);
        let crashed = disk.fork();
        outcome.fail_power(&crashed, outcome_seed);
        let name = || format!("{} seed {seed}, power cut {at} before {what}, {outcome:?}", S::NAME);
        sum.states += 1;
        if let Err(why) = judge::<S>(&crashed.fork(), promised) {
            sum.wrong.push(format!("{}: {why}", name()));
        }
        if (at * OUTCOMES.len() as u64 + n).is_multiple_of(deep) {
            for (call, why) in crash_recovery::<S>(&crashed, promised, outcome_seed, &mut sum) {
                sum.wrong.push(format!("{}, then before {call} of the recovery: {why}", name()));
            }
        }
    }
    sum
}

/// Cuts the power at each call of the restart that changes the disk, with a random outcome.
fn crash_recovery<S: Subject>(
    crashed: &MemStorage,
    promised: &S::Promised,
    seed: u64,
    sum: &mut Crashes,
) -> Vec<(String, String)> {
    let disk = crashed.fork();
    let forks: Arc<Mutex<Vec<(MemStorage, String)>>> = Arc::default();
    let (seen, kept) = (disk.clone(), forks.clone());
    disk.set_hook(Some(Box::new(move |call| {
        if call.op.changes_disk() {
            let path: PathBuf = call.path.to_owned();
            kept.lock().push((seen.fork(), format!("{:?} of {}", call.op, path.display())));
        }
        None
    })));
    // The caller judges what this restart finds.
    drop(caught(|| S::restart(&disk)));
    disk.set_hook(None);
    let mut wrong = Vec::new();
    let mut random = Random::new(seed);
    for (disk, call) in std::mem::take(&mut *forks.lock()) {
        let outcome = OUTCOMES[random.below(OUTCOMES.len() as u64) as usize];
        outcome.fail_power(&disk, random.number());
        sum.states += 1;
        sum.within_recovery += 1;
        if let Err(why) = judge::<S>(&disk, promised) {
            wrong.push((format!("{call}, {outcome:?}"), why));
        }
    }
    wrong
}
