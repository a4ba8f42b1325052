//! Damages every byte of every file of a stopped node.
//!
//! A restart must either report the damaged file or its log, or find the same contents as without the damage, even
//! after more has been written. Above an end mark, the last flush may also be missing in two cases: the restart reports
//! that it truncated the log, or the damaged file looks exactly like that of a log which never had these batches.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use log::inspect::{StoredBatch, inspect};
use log::storage::Storage;
use log::storage::memory::MemStorage;
use parking_lot::Mutex;

use super::corruption::{Corruption, Other};
use super::{Difference, Refusal, Subject, in_parallel};
use crate::panics::caught;

/// Most corruptions are checked by opening only the damaged log. One in this many is also checked with a full restart.
/// The number is coprime to the number of bits in a byte and of bytes in a sector, so the sample covers all positions.
const WHOLE_RESTART: usize = 37;

/// If a file has not changed since an earlier stage, only one in this many of its bits is flipped again.
const STEP_AGAIN: usize = 67;

/// Results for one kind of file.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Damages {
    /// Files of this kind.
    pub files: u64,
    /// Their total size.
    pub bytes: u64,
    /// How often they were damaged, by kind of damage.
    pub done: BTreeMap<&'static str, u64>,
    /// How often the restart reported the damage.
    pub detected: u64,
    /// How often the restart found everything.
    pub harmless: u64,
    /// How often the last flush was missing, and the restart reported that it truncated the log.
    pub truncated: u64,
    /// How often the file looked like that of a log with fewer batches, as after a power failure.
    pub short: u64,
    /// How often only a leader epoch above the end mark was changed. No checksum covers it.
    pub epoch: u64,
    /// The largest number of batches that one corruption removed or changed. All of them were above the end mark.
    pub most: u64,
    /// The largest number of acknowledged batches that one corruption removed.
    pub acknowledged: u64,
    /// What was wrong.
    pub wrong: Vec<String>,
}

enum Verdict {
    Detected,
    Harmless,
    Truncated(Difference),
    Short(Difference),
    Epoch(Difference),
}

/// A stopped node.
struct StoppedNode<S: Subject> {
    disk: MemStorage,
    promised: S::Promised,
    found: S::Found,
    /// The end of each batch, by segment file.
    frames: BTreeMap<PathBuf, Vec<u64>>,
    name: String,
}

fn stopped_node<S: Subject>(seed: u64, stage: u32, part: u32) -> StoppedNode<S> {
    let disk = MemStorage::new();
    let promised: Mutex<S::Promised> = Mutex::default();
    S::run_script_until(&disk, &promised, seed, stage, part).expect("a healthy disk lets the script live");
    // Only the process dies: nothing is lost.
    disk.crash(&mut || true);
    let found = S::restart(&disk.fork()).expect("what nobody damaged opens");
    let promised = promised.into_inner();
    assert_eq!(S::violation(&promised, &Ok(found.clone())), None, "what nobody damaged is what was promised");
    let frames = frames(&disk.fork());
    StoppedNode { disk, promised, found, frames, name: format!("stage {stage}, part {part}") }
}

fn frames(disk: &MemStorage) -> BTreeMap<PathBuf, Vec<u64>> {
    let storage: Arc<dyn Storage> = Arc::new(disk.clone());
    let files = disk.files_below(Path::new("/")).expect("the memory disk lists what it holds");
    let logs = files.iter().filter(|file| file.extension().is_some_and(|e| e == "log"));
    let mut frames: BTreeMap<PathBuf, Vec<u64>> = BTreeMap::new();
    for file in logs {
        let ends = frames.entry(file.clone()).or_default();
        let dir = file.parent().expect("every file lies in a directory");
        let mut visit = |batch: &StoredBatch<'_>| {
            if batch.file == file {
                ends.push(batch.position + batch.bytes.len() as u64);
            }
        };
        inspect(&storage, dir, &mut visit).expect("what nobody damaged is read");
    }
    frames
}

impl<S: Subject> StoppedNode<S> {
    /// Checks one corruption. If `whole` is set, it also compares the result with that of a full restart.
    fn judge(&self, file: &Path, bad: &[u8], good: &[u8], whole: bool) -> Result<Verdict, String> {
        let disk = self.damaged(file, bad)?;
        let again = caught(|| S::restart_partly(&disk, &self.found, file))?;
        if whole {
            let disk = self.damaged(file, bad)?;
            let found = caught(|| S::restart(&disk))?;
            if found != again {
                return Err(format!("a whole restart finds {found:?}, not {again:?}"));
            }
        }
        let found = match again {
            Err(refusal) if names(&refusal, S::named_in_errors(file)) => return Ok(Verdict::Detected),
            Err(refusal) => return Err(format!("it does not open, and the error does not name the file: {refusal:?}")),
            Ok(found) => found,
        };
        if found == self.found {
            let grown = caught(|| S::accepts_more(&disk, &found, file))?;
            return grown.map(|()| Verdict::Harmless).map_err(|why| format!("harmless at first, but {why}"));
        }
        let difference = S::classify(&self.promised, &self.found, &found, file)?;
        match difference {
            Difference::Reported => Ok(Verdict::Detected),
            Difference::Epochs { .. } => Ok(Verdict::Epoch(difference)),
            Difference::Missing { batches, .. } => {
                let damaged = self.damaged(file, bad)?;
                if caught(|| S::reports_truncation(&damaged, file))? {
                    return Ok(Verdict::Truncated(difference));
                }
                let short = self.ends_between(file, bad, good, batches);
                let why = || "records above the end mark are missing, and nothing was reported".to_owned();
                short.then_some(Verdict::Short(difference)).ok_or_else(why)
            }
        }
    }

    fn damaged(&self, file: &Path, bad: &[u8]) -> Result<MemStorage, String> {
        let disk = self.disk.fork();
        disk.damage(file, bad.to_vec()).map_err(|e| e.to_string())?;
        Ok(disk)
    }

    /// Whether the damaged file looks exactly as it did before its last `batches` batches were written. A restart then
    /// has no way to notice the damage.
    fn ends_between(&self, file: &Path, bad: &[u8], good: &[u8], batches: u64) -> bool {
        let Some(ends) = self.frames.get(file) else { return false };
        let Some(kept) = ends.len().checked_sub(batches as usize) else { return false };
        let end = if kept == 0 { log::limits::SEGMENT_HEADER_BYTES } else { ends[kept - 1] } as usize;
        let there = bad.len().min(end);
        let whole = there == end || kept == 0;
        whole && bad[..there] == good[..there] && bad[there..].iter().all(|byte| *byte == 0)
    }
}

/// Whether the error names `unit`, or something in it, as damaged.
fn names(refusal: &Refusal, unit: &Path) -> bool {
    match refusal {
        Refusal::NothingThere => false,
        Refusal::Damaged { file, text } => file.starts_with(unit) && text.contains(&*file.to_string_lossy()),
        Refusal::Failed(text) => text.contains("damaged") && text.contains(&*unit.to_string_lossy()),
    }
}

/// Damages every file of every part, after every stage of the script: each bit, or every `step`-th.
#[must_use]
pub fn damage_everything<S: Subject>(seed: u64, step: usize, jobs: usize) -> BTreeMap<String, Damages> {
    let mut sum: BTreeMap<String, Damages> = BTreeMap::new();
    let mut known: BTreeSet<(u32, Other)> = BTreeSet::new();
    for (stage, part) in (0..S::STAGES).flat_map(|stage| (0..S::PARTS).map(move |part| (stage, part))) {
        let node = stopped_node::<S>(seed, stage, part);
        let paths = node.disk.files_below(Path::new("/")).expect("the memory disk lists its files");
        let read = |path: PathBuf| {
            let bytes = node.disk.contents(&path).expect("it was listed on the same disk");
            (path, bytes)
        };
        let files: Vec<Other> = paths.into_iter().map(read).collect();
        for (path, good) in files.iter().filter(|(path, _)| S::belongs_to_part(part, path)) {
            let again = !known.insert((part, (path.clone(), good.clone())));
            let step = if again { step.max(STEP_AGAIN) } else { step };
            let others: Vec<Other> = files.iter().filter(|(other, _)| other != path).cloned().collect();
            let damages = damage_file(&node, path, good, &others, step, jobs);
            sum.entry(S::kind(path)).or_default().add(damages);
        }
    }
    // Threads finish in any order.
    sum.values_mut().for_each(|damages| damages.wrong.sort());
    sum
}

fn damage_file<S: Subject>(
    node: &StoppedNode<S>,
    file: &Path,
    good: &[u8],
    others: &[Other],
    step: usize,
    jobs: usize,
) -> Damages {
    let all = Corruption::all(good.len(), others.len(), step);
    let sum = Mutex::new(Damages { files: 1, bytes: good.len() as u64, ..Damages::default() });
    in_parallel(jobs, all.len(), |number| {
        let corruption = all[number];
        let bad = corruption.apply(good, others);
        // For example, a sector of zeros was overwritten with zeros.
        if bad == good {
            return;
        }
        let outcome = node.judge(file, &bad, good, number.is_multiple_of(WHOLE_RESTART));
        let mut sum = sum.lock();
        *sum.done.entry(corruption.name()).or_insert(0) += 1;
        match outcome {
            Ok(verdict) => sum.count(&verdict),
            Err(why) => {
                let (stopped, file, kind) = (&node.name, file.display(), S::NAME);
                sum.wrong.push(format!("{kind}, {stopped}, {file}: {corruption:?}: {why}"));
            }
        }
    });
    sum.into_inner()
}

impl Damages {
    fn count(&mut self, verdict: &Verdict) {
        let (sum, difference) = match verdict {
            Verdict::Detected => (&mut self.detected, None),
            Verdict::Harmless => (&mut self.harmless, None),
            Verdict::Truncated(difference) => (&mut self.truncated, Some(difference)),
            Verdict::Short(difference) => (&mut self.short, Some(difference)),
            Verdict::Epoch(difference) => (&mut self.epoch, Some(difference)),
        };
        *sum += 1;
        let (batches, acknowledged) = match difference {
            Some(Difference::Missing { batches, acknowledged }) => (*batches, *acknowledged),
            Some(Difference::Epochs { batches }) => (*batches, 0),
            Some(Difference::Reported) | None => (0, 0),
        };
        self.most = self.most.max(batches);
        self.acknowledged = self.acknowledged.max(acknowledged);
    }

    fn add(&mut self, other: Damages) {
        for (name, count) in other.done {
            *self.done.entry(name).or_insert(0) += count;
        }
        self.files += other.files;
        self.bytes += other.bytes;
        self.detected += other.detected;
        self.harmless += other.harmless;
        self.truncated += other.truncated;
        self.short += other.short;
        self.epoch += other.epoch;
        self.most = self.most.max(other.most);
        self.acknowledged = self.acknowledged.max(other.acknowledged);
        self.wrong.extend(other.wrong);
    }
}
