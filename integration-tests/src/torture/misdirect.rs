//! Writes that go to a wrong place while the disk reports success.
//!
//! A restart must find what was promised, or report the damage. One exception: an end mark may land on the very records
//! that it covers. Then the last flush is missing, and the restart reports that it truncated the log.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use log::storage::memory::{Fault, MemStorage, Op, SECTOR_BYTES};
use parking_lot::Mutex;

use super::{Refusal, Subject, in_parallel};
use crate::panics::caught;

/// The first sectors of a file, where any of its writes may land.
const FRONT: [u64; 4] = [0, 2, 4, 8];

/// Results of a run.
#[derive(Debug, Default)]
pub struct Misdirected {
    /// How many scripts ran, each with one misdirected write, by the kind of file that it was meant for.
    pub runs: BTreeMap<String, u64>,
    /// How many restarts reported the damage.
    pub detected: u64,
    /// How many restarts found everything.
    pub harmless: u64,
    /// How many restarts reported that they cut the log, and lacked only the last flush.
    pub truncated: u64,
    /// What was wrong.
    pub wrong: Vec<String>,
}

/// A write of a script, and the place where it lands.
struct MisdirectedWrite {
    call: u64,
    meant: PathBuf,
    lands: (PathBuf, u64),
}

/// Every `step`-th write of a script, with all places where it may land: the sectors before and after its own, the
/// first ones of the same file, and the same position in the file that was written before.
fn misdirected_writes<S: Subject>(seed: u64, step: usize) -> Vec<MisdirectedWrite> {
    let disk = MemStorage::new();
    let writes: Arc<Mutex<Vec<(u64, PathBuf, u64)>>> = Arc::default();
    let seen = writes.clone();
    disk.set_hook(Some(Box::new(move |call| {
        if call.op == Op::Write {
            seen.lock().push((call.number, call.path.to_owned(), call.position));
        }
        None
    })));
    drop(S::run_script(&disk, &Mutex::default(), seed));
    disk.set_hook(None);
    let writes = std::mem::take(&mut *writes.lock());
    let mut all = Vec::new();
    for (at, (call, path, position)) in writes.iter().enumerate().step_by(step.max(1)) {
        let other = writes[..at].iter().rev().map(|(_, other, _)| other).find(|other| *other != path);
        let neighbours = [position.checked_sub(SECTOR_BYTES), Some(position + SECTOR_BYTES)];
        let front = FRONT.map(|sector| sector * SECTOR_BYTES);
        let same =
            neighbours.into_iter().flatten().chain(front).filter(|to| to != position).map(|to| (path.clone(), to));
        let lands = same.chain(other.map(|other| (other.clone(), *position)));
        all.extend(lands.map(|lands| MisdirectedWrite { call: *call, meant: path.clone(), lands }));
    }
    all
}

enum Verdict {
    Detected,
    Harmless,
    Truncated,
}

fn misdirect_one<S: Subject>(seed: u64, write: &MisdirectedWrite) -> Result<Verdict, String> {
    let disk = MemStorage::new();
    let promised: Mutex<S::Promised> = Mutex::default();
    let (call, lands) = (write.call, write.lands.clone());
    disk.set_hook(Some(Box::new(move |made| {
        (made.number == call).then(|| Fault::Elsewhere(lands.0.clone(), lands.1))
    })));
    drop(caught(|| S::run_script(&disk, &promised, seed))?);
    disk.crash(&mut || true);
    let promised = promised.into_inner();
    let stopped = disk.fork();
    let found = caught(|| S::restart(&disk))?;
    if S::violation(&promised, &found).is_none() {
        return Ok(Verdict::Harmless);
    }
    match &found {
        Err(Refusal::Damaged { .. }) => Ok(Verdict::Detected),
        Err(Refusal::Failed(text)) if text.contains("damaged") => Ok(Verdict::Detected),
        Err(refusal) => Err(format!("it does not open, and the error names no damage: {refusal}")),
        Ok(found) => match S::unreported_violation(&promised, found, false) {
            None => Ok(Verdict::Detected),
            Some(why)
                if S::unreported_violation(&promised, found, true).is_some()
                    || !S::reports_truncation(&stopped, &write.lands.0) =>
            {
                Err(why)
            }
            Some(_) => Ok(Verdict::Truncated),
        },
    }
}

/// Misdirects every `step`-th write of a script, in a run of its own.
#[must_use]
pub fn misdirect_everywhere<S: Subject>(seed: u64, step: usize, jobs: usize) -> Misdirected {
    let all = misdirected_writes::<S>(seed, step);
    let sum = Mutex::new(Misdirected::default());
    in_parallel(jobs, all.len(), |at| {
        let write = &all[at];
        let outcome = misdirect_one::<S>(seed, write);
        let mut sum = sum.lock();
        *sum.runs.entry(S::kind(&final_name(&write.meant))).or_insert(0) += 1;
        match outcome {
            Ok(Verdict::Detected) => sum.detected += 1,
            Ok(Verdict::Harmless) => sum.harmless += 1,
            Ok(Verdict::Truncated) => sum.truncated += 1,
            Err(why) => {
                let (call, meant) = (write.call, write.meant.display());
                let (path, at) = (write.lands.0.display(), write.lands.1);
                let name = S::NAME;
                sum.wrong.push(format!("{name} seed {seed}, write {call} of {meant} lands in {path} at {at}: {why}"));
            }
        }
    });
    let mut sum = sum.into_inner();
    sum.wrong.sort();
    sum
}

/// The name that a temporary file gets once it is complete.
fn final_name(path: &Path) -> PathBuf {
    if path.extension().is_some_and(|e| e == "tmp") { path.with_extension("") } else { path.to_owned() }
}
