//! The command line of `seawall-sim links`.
//!
//! It exits with 0 if all is well, 1 if a check failed, and 2 if an argument or a file is wrong.

use super::{Detail, LinkPlan, LinkTally, Scene, run_aloud};
use crate::cli::{bug, range};
use crate::panics::caught;
use crate::runner::commit;
use parking_lot::Mutex;
use planted::{Bug, planted};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

const USAGE: &str = "usage:
  seawall-sim links --seeds A..B [--jobs J]        run many seeds with two linked clusters
  seawall-sim links --seed N [--verbose]           run one, and print its story; --verbose: every message
  seawall-sim links --seed N --print-plan          print its plan, in the format of a plan file
  seawall-sim links --plan FILE [--verbose]        run a stored plan; --seed or --seeds replace its seed
Each form takes --planted BUG.";

/// A job of at least this many seeds must show every scene.
const SEEDS_FOR_SCENES: usize = 1_000;

#[derive(Debug, Default)]
struct Options {
    seed: Option<u64>,
    seeds: Option<Range<u64>>,
    jobs: u64,
    bug: Option<Bug>,
    stored: Option<(PathBuf, LinkPlan)>,
    is_verbose: bool,
    prints_plan: bool,
}

impl Options {
    fn parse(words: &[String]) -> Result<Self, String> {
        let (mut options, mut words) = (Self::default(), words.iter());
        while let Some(word) = words.next() {
            let mut value = || words.next().ok_or_else(|| format!("{word} lacks its value"));
            let number = |text: &String| text.parse().map_err(|_| format!("{word} is {text:?}, wanted: a number"));
            match word.as_str() {
                "--seed" => options.seed = Some(number(value()?)?),
                "--jobs" => options.jobs = number(value()?)?,
                "--seeds" => options.seeds = Some(range(value()?)?),
                "--planted" => options.bug = Some(bug(value()?)?),
                "--plan" => {
                    let path = PathBuf::from(value()?);
                    options.stored = Some((path.clone(), LinkPlan::read(&path)?));
                }
                "--verbose" => options.is_verbose = true,
                "--print-plan" => options.prints_plan = true,
                _ => return Err(format!("unknown argument {word}")),
            }
        }
        Ok(options)
    }

    fn plan(&self, seed: u64) -> LinkPlan {
        self.stored.as_ref().map_or_else(|| LinkPlan::of(seed), |(_, plan)| plan.with_seed(seed))
    }

    /// Runs a seed, and prints a violation with the command that replays it. A panic is a violation like any other.
    fn run(&self, seed: u64, detail: Detail) -> Option<LinkTally> {
        let run = || run_aloud(self.plan(seed), detail);
        let outcome = caught(|| self.bug.map_or_else(run, |bug| planted(bug, run))).flatten();
        if let Err(text) = &outcome {
            let plan = self.stored.as_ref().map_or_else(String::new, |(path, _)| format!(" --plan {}", path.display()));
            let bug = self.bug.map_or_else(String::new, |bug| format!(" --planted {}", bug.name()));
            println!(
                "VIOLATION seed {seed} commit {}: {text}\n  replay: seawall-sim links --seed {seed}{plan}{bug}",
                commit()
            );
        }
        outcome.ok()
    }
}

/// The program.
#[must_use]
pub fn main(words: &[String]) -> ExitCode {
    match Options::parse(words).and_then(|options| go(&options)) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(why) => {
            eprintln!("seawall-sim: {why}\n{USAGE}");
            ExitCode::from(2)
        }
    }
}

fn go(options: &Options) -> Result<bool, String> {
    if options.bug.is_some() {
        planted::compiled_in()?;
    }
    match (options.seed.or(options.stored.as_ref().map(|(_, plan)| plan.seed)), options.seeds.clone()) {
        (_, Some(seeds)) if seeds.is_empty() => Err(format!("--seeds {}..{} holds no seed", seeds.start, seeds.end)),
        (_, Some(seeds)) if options.seed.is_none() && !options.prints_plan => Ok(many(seeds, options)),
        (Some(seed), None) if options.prints_plan => {
            print!("{}", options.plan(seed).to_toml());
            Ok(true)
        }
        (Some(seed), None) => {
            let tally = options.run(seed, if options.is_verbose { Detail::Everything } else { Detail::Story });
            Ok(tally.inspect(|tally| println!("clean: {tally:#?}")).is_some())
        }
        _ => Err("the arguments fit none of these forms".to_owned()),
    }
}

fn many(seeds: Range<u64>, options: &Options) -> bool {
    let (began, left, outcomes) = (Instant::now(), Mutex::new(seeds), Mutex::new(Vec::new()));
    let next = || left.lock().next();
    let work = || {
        while let Some(seed) = next() {
            let outcome = options.run(seed, Detail::None);
            outcomes.lock().push(outcome);
        }
    };
    std::thread::scope(|scope| (0..options.jobs.max(1)).for_each(|_| drop(scope.spawn(work))));
    let outcomes = outcomes.into_inner();
    let (mut sum, mut seeds_with) = (LinkTally::default(), BTreeMap::<Scene, u64>::new());
    for tally in outcomes.iter().flatten() {
        sum.add(tally);
        tally.seen.keys().for_each(|scene| *seeds_with.entry(*scene).or_default() += 1);
    }
    let (broken, seconds) =
        (outcomes.iter().filter(|outcome| outcome.is_none()).count(), began.elapsed().as_secs_f64());
    let hours = sum.simulated_ms as f64 / 3_600_000.0;
    println!(
        "commit {}\n{} seeds, {broken} violations, {seconds:.1} s, {hours:.2} simulated hours",
        commit(),
        outcomes.len()
    );
    println!("{} acknowledged batches, {} acknowledged commits, {} events", sum.acked, sum.commits, sum.events);
    sum.faults.iter().for_each(|(class, count)| println!("fault {class}: {count}"));
    seeds_with.iter().for_each(|(scene, seeds)| println!("scene {scene:?}: {} in {seeds} seeds", sum.seen[scene]));
    let never: Vec<Scene> = Scene::ALL.into_iter().filter(|scene| !sum.seen.contains_key(scene)).collect();
    println!("never seen: {never:?}");
    broken == 0 && (never.is_empty() || outcomes.len() < SEEDS_FOR_SCENES || options.stored.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_arguments_are_named() {
        for (wrong, named) in [
            ("--seed x", "--seed is \"x\""),
            ("--seeds 3", "A..B"),
            ("--seeds 3..3", "holds no seed"),
            ("--seed 1 --seeds 1..3", "none of these forms"),
            ("--plan /no/such/file", "/no/such/file"),
            ("--q", "--q"),
        ] {
            let words: Vec<String> = wrong.split(' ').map(str::to_owned).collect();
            let error = Options::parse(&words).and_then(|options| go(&options)).expect_err(wrong);
            assert!(error.contains(named), "{error}");
        }
    }
}
