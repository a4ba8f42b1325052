//! Makes every disk call of a script fail: with an error, with a full disk, or half way through a write.
//!
//! Whatever fails, the script ends with an error or goes on, and a restart finds what was promised.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use log::storage::memory::{Call, Fault, MemStorage, Op};
use parking_lot::Mutex;

use super::crash::{Outcome, judge};
use super::{Subject, in_parallel};
use crate::panics::caught;

/// A kind of call to a kind of file.
pub(super) type Site = (Op, String);

/// Results of a run.
#[derive(Debug, Default)]
pub struct Errors {
    /// How many scripts ran, each with one failed call.
    pub runs: u64,
    /// Kinds of calls that a script without errors makes.
    pub(super) sites: BTreeSet<Site>,
    /// How often each kind failed.
    pub(super) hit: BTreeMap<Site, u64>,
    /// What was wrong.
    pub wrong: Vec<String>,
}

impl Errors {
    /// Kinds of calls that never failed.
    #[must_use]
    pub fn missed(&self) -> Vec<String> {
        let missed = self.sites.iter().filter(|site| !self.hit.contains_key(*site));
        missed.map(|(op, kind)| format!("{op:?} of {kind}")).collect()
    }
}

#[derive(Debug, Clone, Copy)]
enum Error {
    Io,
    NoRoom,
    Short,
}

fn site<S: Subject>(call: &Call<'_>) -> Site {
    let names = matches!(call.op, Op::SyncDir | Op::CreateDir | Op::RemoveDir | Op::List);
    let name = call.path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let inside = call.path.parent().is_some_and(|p| p.ends_with("partitions") || p.ends_with("strays"));
    let kind = match (names, inside) {
        (_, true) => "a partition's directory".to_owned(),
        (true, false) => format!("directory {name}"),
        (false, false) if name.ends_with(".tmp") => {
            format!("{} being written", S::kind(Path::new(&name[..name.len() - 4])))
        }
        (false, false) => S::kind(call.path),
    };
    (call.op, kind)
}

/// Whether this kind of call can fail in this way.
fn applies(error: Error, op: Op) -> bool {
    match error {
        Error::Io => true,
        Error::NoRoom => op.takes_room() || op == Op::Sync || op == Op::Rename || op == Op::SyncDir,
        Error::Short => op == Op::Write,
    }
}

fn fault(error: Error, len: usize) -> Fault {
    match error {
        Error::Io => Fault::Fail(io::Error::other("the disk fails")),
        Error::NoRoom => Fault::Fail(io::ErrorKind::StorageFull.into()),
        Error::Short => Fault::Short(len / 2, io::Error::other("the disk fails half way")),
    }
}

/// Runs a script in which call `number` fails.
fn fail_one<S: Subject>(seed: u64, number: u64, error: Error, sum: &Mutex<Errors>) {
    let disk = MemStorage::new();
    let promised: Mutex<S::Promised> = Mutex::default();
    let hit: Arc<Mutex<Option<Site>>> = Arc::default();
    let failed = hit.clone();
    disk.set_hook(Some(Box::new(move |call| {
        if call.number != number || !applies(error, call.op) {
            return None;
        }
        *failed.lock() = Some(site::<S>(call));
        Some(fault(error, call.len))
    })));
    let lived = caught(|| S::run_script(&disk, &promised, seed));
    disk.set_hook(None);
    let Some(site) = hit.lock().take() else { return };
    let name = format!("{} seed {seed}, call {number} ({site:?}) fails with {error:?}", S::NAME);
    let mut wrong: Vec<String> = lived.err().map(|panic| format!("{name}: {panic}")).into_iter().collect();
    for outcome in [Outcome::Nothing, Outcome::Everything, Outcome::Kill] {
        let after = disk.fork();
        outcome.fail_power(&after, number);
        if let Err(why) = judge::<S>(&after, &promised.lock()) {
            wrong.push(format!("{name}, then {outcome:?}: {why}"));
        }
    }
    let mut sum = sum.lock();
    sum.runs += 1;
    *sum.hit.entry(site).or_insert(0) += 1;
    sum.wrong.extend(wrong);
}

/// Fails every `step`-th call of a script in every way, in a run of its own, and each kind of call at least once.
#[must_use]
pub fn fail_everywhere<S: Subject>(seed: u64, step: u64, jobs: usize) -> Errors {
    let disk = MemStorage::new();
    let calls: Arc<Mutex<Vec<Site>>> = Arc::default();
    let seen = calls.clone();
    disk.set_hook(Some(Box::new(move |call| {
        seen.lock().push(site::<S>(call));
        None
    })));
    drop(S::run_script(&disk, &Mutex::default(), seed));
    disk.set_hook(None);
    let calls = std::mem::take(&mut *calls.lock());
    let mut known = BTreeSet::new();
    let chosen: Vec<u64> = (0u64..)
        .zip(&calls)
        .filter(|(number, site)| known.insert((*site).clone()) || number.is_multiple_of(step))
        .map(|(number, _)| number)
        .collect();
    let sum = Mutex::new(Errors { sites: known, ..Errors::default() });
    in_parallel(jobs, chosen.len(), |at| {
        for error in [Error::Io, Error::NoRoom, Error::Short] {
            fail_one::<S>(seed, chosen[at], error, &sum);
        }
    });
    sum.into_inner()
}

/// For planted bugs: one sync of a file fails, the script goes on as it can, then the power is cut.
pub(super) fn fail_a_sync<S: Subject>(seed: u64, number: u64) -> Result<(), String> {
    let disk = MemStorage::new();
    let promised: Mutex<S::Promised> = Mutex::default();
    let syncs = AtomicU64::new(0);
    disk.set_hook(Some(Box::new(move |call| {
        let hit = call.op == Op::Sync && syncs.fetch_add(1, Ordering::Relaxed) == number;
        hit.then(|| Fault::Fail(io::Error::other("the disk fails")))
    })));
    drop(S::run_script(&disk, &promised, seed));
    Outcome::Nothing.fail_power(&disk, number);
    judge::<S>(&disk, &promised.lock())
}
