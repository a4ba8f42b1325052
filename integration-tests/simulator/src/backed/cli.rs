//! The command line of `seawall-sim backup`.
//!
//! It exits with 0 if all is well, 1 if a check failed, and 2 if an argument is wrong.

use super::{BackupPlan, BackupTally, Scene, run_aloud};
use crate::cli::{bug, range};
use crate::linked::Detail;
use crate::panics::caught;
use crate::runner::commit;
use parking_lot::Mutex;
use planted::{Bug, planted};
use std::collections::BTreeMap;
use std::ops::Range;
use std::process::ExitCode;
use std::time::Instant;

const USAGE: &str = "usage:
  seawall-sim backup --seeds A..B [--jobs J]       run many seeds with a cluster that is backed up
  seawall-sim backup --seed N [--verbose]          run one, and print its plan and its story; --verbose: every message
Each form takes --planted BUG.";

/// A job of at least this many seeds must show every scene.
const SEEDS_FOR_SCENES: usize = 1_000;

/// The program.
#[must_use]
pub fn main(words: &[String]) -> ExitCode {
    match go(words) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(why) => {
            eprintln!("seawall-sim: {why}\n{USAGE}");
            ExitCode::from(2)
        }
    }
}

fn go(words: &[String]) -> Result<bool, String> {
    let (mut seed, mut seeds, mut jobs, mut planted_bug, mut detail) = (None, None, 1, None, Detail::Story);
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let mut value = || words.next().ok_or_else(|| format!("{word} lacks its value"));
        let number = |text: &String| text.parse::<u64>().map_err(|_| format!("{word} is {text:?}, wanted: a number"));
        match word.as_str() {
            "--seed" => seed = Some(number(value()?)?),
            "--seeds" => seeds = Some(range(value()?)?),
            "--jobs" => jobs = number(value()?)?,
            "--planted" => planted_bug = Some(bug(value()?)?),
            "--verbose" => detail = Detail::Everything,
            _ => return Err(format!("unknown argument {word}")),
        }
    }
    if planted_bug.is_some() {
        planted::compiled_in()?;
    }
    match (seed, seeds) {
        (None, Some(seeds)) if seeds.is_empty() => Err(format!("--seeds {}..{} holds no seed", seeds.start, seeds.end)),
        (None, Some(seeds)) => Ok(many(seeds, jobs, planted_bug)),
        (Some(seed), None) => {
            println!("{:?}", BackupPlan::of(seed));
            Ok(one(seed, planted_bug, detail).inspect(|tally| println!("clean: {tally:#?}")).is_some())
        }
        _ => Err("the arguments fit none of these forms".to_owned()),
    }
}

/// Runs a seed, and prints a violation with the command that replays it. A panic is a violation like any other.
fn one(seed: u64, bug: Option<Bug>, detail: Detail) -> Option<BackupTally> {
    let run = || run_aloud(BackupPlan::of(seed), detail);
    let outcome = caught(|| bug.map_or_else(run, |bug| planted(bug, run))).flatten();
    if let Err(text) = &outcome {
        let bug = bug.map_or_else(String::new, |bug| format!(" --planted {}", bug.name()));
        println!("VIOLATION seed {seed} commit {}: {text}\n  replay: seawall-sim backup --seed {seed}{bug}", commit());
    }
    outcome.ok()
}

fn many(seeds: Range<u64>, jobs: u64, bug: Option<Bug>) -> bool {
    let (began, left, outcomes) = (Instant::now(), Mutex::new(seeds), Mutex::new(Vec::new()));
    let next = || left.lock().next();
    let work = || {
        while let Some(seed) = next() {
            let outcome = one(seed, bug, Detail::None);
            outcomes.lock().push(outcome);
        }
    };
    std::thread::scope(|scope| (0..jobs.max(1)).for_each(|_| drop(scope.spawn(work))));
    let outcomes = outcomes.into_inner();
    let (clean, seconds) = (outcomes.iter().flatten().collect::<Vec<_>>(), began.elapsed().as_secs_f64());
    let sum = |count: fn(&BackupTally) -> u64| clean.iter().map(|tally| count(tally)).sum::<u64>();
    let (broken, hours) = (outcomes.len() - clean.len(), sum(|tally| tally.simulated_ms) as f64 / 3_600_000.0);
    println!(
        "commit {}\n{} seeds, {broken} violations, {seconds:.1} s, {hours:.2} simulated hours",
        commit(),
        outcomes.len()
    );
    println!("{} cuts, {} partitions of cuts read", sum(|tally| tally.cuts), sum(|tally| tally.partitions_read));
    let mut faults = BTreeMap::<&str, u64>::new();
    clean.iter().flat_map(|tally| &tally.faults).for_each(|(class, count)| *faults.entry(class).or_default() += count);
    faults.iter().for_each(|(class, count)| println!("fault {class}: {count}"));
    let mut never = Vec::new();
    for scene in Scene::ALL {
        match clean.iter().filter_map(|tally| tally.seen.get(&scene)).collect::<Vec<_>>() {
            counts if counts.is_empty() => never.push(scene),
            counts => println!("scene {scene:?}: {} in {} seeds", counts.iter().copied().sum::<u64>(), counts.len()),
        }
    }
    println!("never seen: {never:?}");
    broken == 0 && (never.is_empty() || outcomes.len() < SEEDS_FOR_SCENES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_arguments_are_named() {
        for (wrong, named) in [
            ("--seed x", "--seed is \"x\""),
            ("--seeds 3..3", "holds no seed"),
            ("--seed 1 --seeds 1..3", "none of these forms"),
            ("--jobs", "lacks its value"),
        ] {
            let words: Vec<String> = wrong.split(' ').map(str::to_owned).collect();
            let error = go(&words).expect_err(wrong);
            assert!(error.contains(named), "{error}");
        }
    }
}
