//! Runs many seeds on several threads, and reports what they found and how much happened in them. A ledger file records which
//! seeds were ever run.
//!
//! Each seed runs on one thread. A seed that fails is never run again to see whether it passes then.

use super::features::Pairs;
use super::{Feature, Plan, Selection, Sometimes, Tally, run};
use crate::panics::caught;
use crate::random::Random;
use planted::{Bug, planted};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::OpenOptions;
use std::io::Write as _;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The seeds with which [`combine_features`] may try. They are beyond those that `.ci/run` runs.
const SEEDS_FOR_PAIRS: Range<u64> = 1_000_001..1_000_401;

/// Where the plan for a seed comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// The whole plan is drawn from the seed.
    Drawn(Selection),
    /// The plan is that of a file, and only its seed is replaced.
    File(PathBuf, Box<Plan>),
}

impl Source {
    /// The plan for a seed.
    #[must_use]
    pub fn plan(&self, seed: u64) -> Plan {
        match self {
            Self::Drawn(selection) => selection.plan(seed),
            Self::File(_, plan) => plan.with_seed(seed),
        }
    }

    /// The arguments of `seawall-sim` that choose this source, each after a space.
    fn arguments(&self) -> String {
        match self {
            Self::Drawn(selection) => selection.arguments(),
            Self::File(path, _) => format!(" --plan {}", path.display()),
        }
    }
}

/// What to run.
#[derive(Debug, Clone)]
pub struct Job {
    /// Which seeds.
    pub seeds: Range<u64>,
    /// On how many threads.
    pub threads: usize,
    /// Begin no further seed after this time.
    pub limit: Option<Duration>,
    /// Stop at the first violation.
    pub first_only: bool,
    /// A bug that every seed runs with.
    pub bug: Option<Bug>,
    /// Where the plans come from.
    pub source: Source,
}

/// The outcome of a [`Job`].
#[derive(Debug, Default)]
pub struct Report {
    /// Seeds that ran to their end without a violation, with what happened.
    pub clean: BTreeMap<u64, Tally>,
    /// Seeds that broke a law, with its text.
    pub broken: BTreeMap<u64, String>,
    /// Wall time.
    pub took: Duration,
}

/// Runs a plan, with a planted bug if one is given. A panic is a violation like any other.
///
/// # Errors
/// The law that broke.
pub fn run_plan(plan: Plan, bug: Option<Bug>) -> Result<Tally, String> {
    let seed = plan.seed;
    let outcome = caught(|| match bug {
        Some(bug) => planted(bug, || run(plan)),
        None => run(plan),
    });
    outcome.unwrap_or_else(|panic| Err(format!("seed {seed}: {panic}")))
}

/// Makes runs until every pair of these features has done its work together in one of them. Returns a line about each run, and
/// how often each pair met.
///
/// # Errors
/// A run broke a law, or some pairs never worked together.
pub fn combine_features(features: &[Feature]) -> Result<Vec<String>, String> {
    let (mut pairs, mut lines, mut seeds) = (Pairs::among(features), Vec::new(), SEEDS_FOR_PAIRS);
    let mut rng = Random::new(SEEDS_FOR_PAIRS.start);
    while let Some(with) = pairs.choose(&mut rng) {
        let never = || format!("these features never did their work in the same run: {:?}", pairs.missing());
        let seed = seeds.next().ok_or_else(never)?;
        let without = Feature::ALL.into_iter().filter(|feature| !with.contains(feature)).collect();
        let source = Source::Drawn(Selection { with: with.clone(), without });
        let tally = run_plan(source.plan(seed), None).map_err(|text| failure(seed, &text, None, &source))?;
        let worked = pairs.record(&with, &tally);
        let idle: Vec<_> = with.difference(&worked).collect();
        lines.push(format!("seed {seed}: {worked:?} did their work, {idle:?} did not"));
    }
    lines.extend(pairs.lines());
    Ok(lines)
}

impl Job {
    /// Runs it.
    #[must_use]
    pub fn run(&self) -> Report {
        let (next, began) = (AtomicU64::new(self.seeds.start), Instant::now());
        let report = Mutex::new(Report::default());
        let work = || {
            loop {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                if seed >= self.seeds.end || self.limit.is_some_and(|limit| began.elapsed() >= limit) {
                    return;
                }
                let outcome = run_plan(self.source.plan(seed), self.bug);
                let mut report = report.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
                match outcome {
                    Ok(tally) => drop(report.clean.insert(seed, tally)),
                    Err(text) => {
                        if self.first_only {
                            next.store(self.seeds.end, Ordering::Relaxed);
                        } else {
                            println!("{}", failure(seed, &text, self.bug, &self.source));
                        }
                        report.broken.insert(seed, text);
                    }
                }
            }
        };
        std::thread::scope(|scope| {
            for _ in 0..self.threads.max(1) {
                scope.spawn(work);
            }
        });
        let mut report = report.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner);
        report.took = began.elapsed();
        report
    }
}

/// The commit that is checked out here.
#[must_use]
pub fn commit() -> String {
    let said = std::process::Command::new("git").args(["rev-parse", "--short=12", "HEAD"]).output();
    let text = said.ok().filter(|out| out.status.success()).and_then(|out| String::from_utf8(out.stdout).ok());
    text.map_or_else(|| "unknown".into(), |text| text.trim().to_owned())
}

/// The report of a violation, with the commands that replay it and that print its plan.
#[must_use]
pub fn failure(seed: u64, text: &str, bug: Option<Bug>, source: &Source) -> String {
    let planted = bug.map_or_else(String::new, |bug| format!(" --planted {}", bug.name()));
    let (commit, run) = (commit(), format!("--seed {seed}{}", source.arguments()));
    let commands = format!("  replay: seawall-sim {run}{planted}\n  its plan: seawall-sim plan {run}");
    format!("VIOLATION seed {seed} commit {commit}: {text}\n{commands}")
}

/// Minimum, median, 95th percentile and maximum.
fn spread(mut numbers: Vec<u64>) -> String {
    numbers.sort_unstable();
    let Some(last) = numbers.len().checked_sub(1) else { return "none".into() };
    let at = |percent: usize| numbers[last * percent / 100];
    format!("min {} median {} p95 {} max {}", at(0), at(50), at(95), at(100))
}

impl Report {
    /// Everything of the clean seeds added up.
    #[must_use]
    pub fn sum(&self) -> Tally {
        let mut sum = Tally::default();
        self.clean.values().for_each(|tally| sum.add(tally));
        sum
    }

    /// The distribution, for people.
    #[must_use]
    pub fn text(&self) -> String {
        let (sum, mut text) = (self.sum(), String::new());
        let of = |what: &dyn Fn(&Tally) -> u64| spread(self.clean.values().map(what).collect());
        let seconds = self.took.as_secs_f64();
        let seeds = self.clean.len() + self.broken.len();
        let hours = sum.simulated_ms as f64 / 3_600_000.0;
        writeln!(text, "{seeds} seeds, {} violations, {seconds:.1} s, {hours:.2} cluster-hours", self.broken.len())
            .ok();
        writeln!(text, "simulated ms        {}", of(&|t| t.simulated_ms)).ok();
        writeln!(text, "acknowledged records {}", of(&|t| t.acked)).ok();
        writeln!(text, "leader changes      {}", of(&|t| t.leader_changes)).ok();
        writeln!(text, "faults taken        {}", of(&Tally::faults_taken)).ok();
        writeln!(text, "events              {}", of(&|t| t.events)).ok();
        writeln!(text, "longest service of a deposed leader (acks 0/1, unflagged reads): {} ms", sum.stale_service_ms)
            .ok();
        for (class, count) in &sum.faults {
            let seeds = self.clean.values().filter(|t| t.faults.contains_key(class)).count();
            writeln!(text, "fault {class}: {count} in {seeds} seeds").ok();
        }
        for (what, count) in &sum.seen {
            let seeds = self.clean.values().filter(|t| t.seen.contains_key(what)).count();
            writeln!(text, "sometimes {what:?}: {count} in {seeds} seeds").ok();
        }
        for (class, gaps) in &sum.unavailable_ms {
            writeln!(text, "unavailable ms, {class}: {} times, {}", gaps.len(), spread(gaps.clone())).ok();
        }
        text
    }

    /// The measures of activity that are too low for the runs to prove much.
    #[must_use]
    pub(super) fn too_little(&self, source: &Source) -> Vec<String> {
        let median = |what: &dyn Fn(&Tally) -> u64| {
            let mut numbers: Vec<u64> = self.clean.values().map(what).collect();
            numbers.sort_unstable();
            numbers.get(numbers.len() / 2).copied().unwrap_or(0)
        };
        let core = self.clean.iter().filter(|(seed, _)| source.plan(**seed).is_core());
        let shortest = core.map(|(_, t)| t.simulated_ms).min().unwrap_or(0);
        let wanted: [(&str, u64, u64); 4] = [
            ("simulated ms of the shortest core run", shortest, 60_000),
            ("median of acknowledged records", median(&|t| t.acked), 200),
            ("median of leader changes", median(&|t| t.leader_changes), 3),
            ("median of faults taken", median(&Tally::faults_taken), 5),
        ];
        let short = wanted.into_iter().filter(|(_, found, least)| found < least);
        short.map(|(what, found, least)| format!("{what}: {found}, wanted {least}")).collect()
    }

    /// Adds another report of the same job, of other seeds.
    pub fn merge(&mut self, other: Report) {
        self.clean.extend(other.clean);
        self.broken.extend(other.broken);
        self.took += other.took;
    }

    /// The rare events that never happened, although at least so many runs were of the kind that they need.
    pub(super) fn never(&self, source: &Source, runs: usize) -> Vec<Sometimes> {
        let (sum, plans) = (self.sum(), self.clean.keys().map(|seed| source.plan(*seed)).collect::<Vec<_>>());
        let suits = |what: Sometimes, plan: &Plan| match what.needs() {
            // Drawn plans seldom have the time for it, so CI reaches it with a stored one.
            _ if what == Sometimes::LinkTakenBack => false,
            None => plan.is_core(),
            Some(Feature::Link) => plan.link.is_some(),
            Some(_) => plan.backup.is_some(),
        };
        let is_due = |what: Sometimes| plans.iter().filter(|plan| suits(what, plan)).count() >= runs;
        Sometimes::ALL.into_iter().filter(|what| !sum.seen.contains_key(what) && is_due(*what)).collect()
    }

    /// How often each pair of features met in the runs, whose plans this selection has drawn.
    pub(super) fn pairs(&self, selection: &Selection) -> Pairs {
        let mut pairs = Pairs::among(&Feature::ALL);
        for (seed, tally) in &self.clean {
            pairs.record(&selection.features(*seed), tally);
        }
        pairs
    }

    /// Adds what was run to the ledger: one line per range of seeds, one per violation.
    ///
    /// # Errors
    /// The file's.
    pub fn append_to(&self, ledger: &Path, bug: Option<Bug>) -> std::io::Result<()> {
        let mut text = String::new();
        let (commit, planted) = (commit(), bug.map_or_else(|| "none".into(), Bug::name));
        let seeds: Vec<u64> = self.clean.keys().chain(self.broken.keys()).copied().collect();
        let (first, last) = (seeds.iter().min().copied().unwrap_or(0), seeds.iter().max().copied().unwrap_or(0));
        let hours = self.sum().simulated_ms as f64 / 3_600_000.0;
        let (ran, broken) = (seeds.len(), self.broken.len());
        writeln!(
            text,
            "{commit} planted={planted} seeds={first}..={last} ran={ran} hours={hours:.2} violations={broken}"
        )
        .ok();
        for (seed, what) in &self.broken {
            let line = what.lines().next().unwrap_or_default();
            writeln!(text, "{commit} planted={planted} seed={seed} VIOLATION {line}").ok();
        }
        OpenOptions::new().create(true).append(true).open(ledger)?.write_all(text.as_bytes())
    }
}

/// Runs each seed twice, and returns those whose two runs differ.
#[must_use]
pub fn twice(seeds: Range<u64>, source: &Source) -> Vec<u64> {
    let run = |seed: u64| run_plan(source.plan(seed), None);
    seeds.filter(|seed| run(*seed) != run(*seed)).collect()
}

/// Where a ledger goes, if anywhere.
pub type Ledger = Option<PathBuf>;
