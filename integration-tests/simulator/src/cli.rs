//! The command line of `seawall-sim`.
//!
//! It exits with 0 if all is well, 1 if a check failed, and 2 if an argument or a file is wrong.

use super::regressions::{FOLDER, Regression, Verdict};
use super::runner::{Job, Ledger, Report, Source, combine_features, commit, failure, run_plan, twice};
use super::simulation::run_aloud;
use super::trace::Detail;
use super::{Feature, Plan, Selection, Sometimes};
use planted::{Bug, planted};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

const USAGE: &str = "usage:
  seawall-sim --seed N [PLANS] [--planted BUG]     run one seed, and print everything that happens
  seawall-sim --plan FILE [--planted BUG]          the same for a stored plan
  seawall-sim plan --seed N [PLANS]                print the plan of a seed, in the format of a plan file
  seawall-sim run --seeds A..B [PLANS] [--jobs J] [--minutes M] [--ledger FILE] [--planted BUG] [--first]
  seawall-sim reach --scene S --seeds A..B [PLANS] run until a seed has this scene, and fail if none has
  seawall-sim twice --seeds A..B [PLANS]           check that the same seed gives the same run
  seawall-sim pairs [--without FEATURE]            run until every pair of features has met, and count how often
  seawall-sim regressions [--dir DIR]              check that each regression plan still reproduces its bug
  seawall-sim regressions --renew [--seeds A..B]   the same, and find a new seed for each plan that does not
  seawall-sim links ..., seawall-sim backup ...    short for --with link and --with backup: run with --seeds,
                                                   plan with --print-plan, and otherwise one seed
A single run with a link or a backup prints only its story, unless --verbose is given.
PLANS says how a seed becomes a plan. By default the seed draws all of it.
  --with FEATURE, --without FEATURE                force a feature on or off; may be repeated
  --hopeless, --recovering                         short for --with hopeless and --with recoveries
  --plan FILE                                      use this plan, and replace only its seed";

/// Commands that stand for a feature.
const SHORT_FORMS: [(&str, Feature); 2] = [("links", Feature::Link), ("backup", Feature::Backup)];

/// The number of seeds that one line of the ledger covers.
const SEEDS_A_LINE: u64 = 1_000;

/// A job with at least this many runs of a kind must show all rare events of that kind.
const SEEDS_FOR_SOMETIMES: usize = 1_000;

/// The seeds that `regressions --renew` tries by default.
const SEEDS_FOR_RENEWAL: Range<u64> = 1..2_001;

#[derive(Debug, Default)]
struct Options {
    seed: Option<u64>,
    seeds: Option<Range<u64>>,
    jobs: Option<usize>,
    minutes: Option<u64>,
    ledger: Ledger,
    bug: Option<Bug>,
    first: bool,
    scene: Option<Sometimes>,
    selection: Selection,
    plan: Option<PathBuf>,
    dir: Option<PathBuf>,
    renew: bool,
    is_verbose: bool,
}

impl Options {
    fn source(&self) -> Result<Source, String> {
        match &self.plan {
            None => Ok(Source::Drawn(self.selection.clone())),
            Some(_) if self.selection != Selection::default() => {
                Err("--plan fixes all features, so none can be chosen beside it".to_owned())
            }
            Some(path) => Ok(Source::File(path.clone(), Box::new(Plan::read(path)?))),
        }
    }
}

fn parse(mut words: impl Iterator<Item = String>) -> Result<(String, Options), String> {
    let (mut verb, mut options, mut prints_plan) = (String::new(), Options::default(), false);
    while let Some(word) = words.next() {
        if !word.starts_with("--") && verb.is_empty() {
            verb = word;
            continue;
        }
        let mut value = || words.next().ok_or_else(|| format!("{word} lacks its value"));
        let number = |text: String| text.parse::<u64>().map_err(|_| format!("{word} is {text:?}, wanted: a number"));
        match word.as_str() {
            "--first" => options.first = true,
            "--verbose" => options.is_verbose = true,
            "--print-plan" => prints_plan = true,
            "--renew" => options.renew = true,
            "--hopeless" => _ = options.selection.with.insert(Feature::Hopeless),
            "--recovering" => _ = options.selection.with.insert(Feature::Recoveries),
            "--with" => _ = options.selection.with.insert(feature(&value()?)?),
            "--without" => _ = options.selection.without.insert(feature(&value()?)?),
            "--seed" => options.seed = Some(number(value()?)?),
            "--jobs" => options.jobs = Some(usize::try_from(number(value()?)?).unwrap_or(1)),
            "--minutes" => options.minutes = Some(number(value()?)?),
            "--ledger" => options.ledger = Some(value()?.into()),
            "--plan" => options.plan = Some(value()?.into()),
            "--dir" => options.dir = Some(value()?.into()),
            "--seeds" => options.seeds = Some(range(&value()?)?),
            "--scene" => options.scene = Some(scene(&value()?)?),
            "--planted" => options.bug = Some(bug(&value()?)?),
            _ => return Err(format!("unknown argument {word}")),
        }
    }
    if let Some((_, feature)) = SHORT_FORMS.into_iter().find(|(name, _)| *name == verb) {
        options.selection.with.extend(options.plan.is_none().then_some(feature));
        verb = if options.seeds.is_some() { "run" } else { "" }.to_owned();
    }
    let Selection { with, without } = &options.selection;
    let forced = Selection { with: with.clone(), without: Feature::ALL.into() }.features(0);
    if let Some(both) = forced.intersection(without).next() {
        return Err(format!("{} is both needed by --with and given with --without", both.name()));
    }
    Ok((if prints_plan { "plan".to_owned() } else { verb }, options))
}

fn feature(name: &str) -> Result<Feature, String> {
    let unknown = || format!("no feature {name:?}; known: {}", Feature::ALL.map(Feature::name).join(", "));
    Feature::ALL.into_iter().find(|feature| feature.name() == name).ok_or_else(unknown)
}

fn scene(name: &str) -> Result<Sometimes, String> {
    let unknown = || format!("no scene {name:?}; known: {:?}", Sometimes::ALL);
    Sometimes::ALL.into_iter().find(|scene| format!("{scene:?}") == name).ok_or_else(unknown)
}

fn bug(name: &str) -> Result<Bug, String> {
    Bug::named(name).ok_or_else(|| format!("no bug {name:?}; known: {}", Bug::ALL.map(Bug::name).join(", ")))
}

fn range(text: &str) -> Result<Range<u64>, String> {
    let ends = text.split_once("..").and_then(|(a, b)| Some(a.parse().ok()?..b.parse().ok()?));
    ends.ok_or_else(|| format!("--seeds is {text:?}, wanted: A..B"))
}

/// The program.
pub fn main(words: &[String]) -> ExitCode {
    match parse(words.iter().cloned()).and_then(|(verb, options)| go(&verb, &options)) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(why) => {
            eprintln!("seawall-sim: {why}\n{USAGE}");
            ExitCode::from(2)
        }
    }
}

fn go(verb: &str, options: &Options) -> Result<bool, String> {
    if options.bug.is_some() {
        planted::compiled_in()?;
    }
    let source = options.source()?;
    let seed = match &source {
        Source::File(_, plan) => options.seed.or(Some(plan.seed)),
        Source::Drawn(_) => options.seed,
    };
    match (verb, seed, options.seeds.clone()) {
        ("", Some(seed), None) => Ok(replay(seed, options, &source)),
        ("plan", Some(seed), None) => {
            print!("{}", source.plan(seed).to_toml());
            Ok(true)
        }
        ("run", _, Some(seeds)) if options.seed.is_none() => many(seeds, source, options),
        ("reach", _, Some(seeds)) if options.seed.is_none() => reach(seeds, &source, options),
        ("twice", _, Some(seeds)) if options.seed.is_none() => Ok(compare(seeds, &source)),
        ("pairs", None, None) => Ok(pairs(&options.selection)),
        ("regressions", None, _) => regressions(options),
        _ => Err("the arguments fit none of these forms".into()),
    }
}

fn replay(seed: u64, options: &Options, source: &Source) -> bool {
    let (plan, bug) = (source.plan(seed), options.bug);
    let detail = if options.is_verbose || plan.is_core() { Detail::Everything } else { Detail::Story };
    println!("commit {}\n{}", commit(), plan.to_toml());
    let outcome = match bug {
        Some(bug) => planted(bug, || run_aloud(plan, detail)),
        None => run_aloud(plan, detail),
    };
    match &outcome {
        Ok(tally) => println!("clean: {tally:#?}"),
        Err(text) => println!("{}", failure(seed, text, bug, source)),
    }
    outcome.is_ok()
}

/// A fixed seed would lose its scene unnoticed, with the next change that sends its run down another path.
fn reach(seeds: Range<u64>, source: &Source, options: &Options) -> Result<bool, String> {
    let scene = options.scene.ok_or("reach needs --scene")?;
    let verdict = seeds.clone().find_map(|seed| match run_plan(source.plan(seed), options.bug) {
        Ok(tally) => tally.seen.contains_key(&scene).then(|| (true, format!("seed {seed} has {scene:?}, and passes"))),
        Err(text) => Some((false, failure(seed, &text, options.bug, source))),
    });
    let (is_good, text) = verdict.unwrap_or_else(|| (false, format!("no seed in {seeds:?} has {scene:?}")));
    println!("{text}");
    Ok(is_good)
}

fn pairs(selection: &Selection) -> bool {
    let features: Vec<_> = Feature::ALL.into_iter().filter(|feature| !selection.without.contains(feature)).collect();
    let outcome = combine_features(&features);
    match &outcome {
        Ok(lines) => println!("{}\nevery pair of features did its work in one run", lines.join("\n")),
        Err(text) => println!("{text}"),
    }
    outcome.is_ok()
}

fn regressions(options: &Options) -> Result<bool, String> {
    planted::compiled_in()?;
    let mut all_good = true;
    for regression in Regression::all_in(options.dir.as_deref().unwrap_or(Path::new(FOLDER)))? {
        let (is_good, text) = match regression.check() {
            Verdict::Reproduces(law) => (true, format!("passes, and breaks {} with its bug", law.name())),
            Verdict::Fails(text) => (false, format!("FAILS without its bug: {text}")),
            Verdict::Stale if options.renew => renew(&regression, options.seeds.clone().unwrap_or(SEEDS_FOR_RENEWAL)),
            Verdict::Stale => {
                (false, "STALE: it breaks no law with its bug. Run `seawall-sim regressions --renew`".to_owned())
            }
        };
        println!("{}: {text}", regression.path.display());
        all_good &= is_good;
    }
    Ok(all_good)
}

/// Returns whether the plan reproduces its bug again, and a message.
fn renew(regression: &Regression, seeds: Range<u64>) -> (bool, String) {
    match regression.renew(seeds.clone()) {
        Ok(Some(seed)) => (true, format!("was stale, and has seed {seed} now")),
        Ok(None) => (false, format!("STALE with all seeds in {seeds:?}. Try other --seeds, or edit the plan")),
        Err(text) => (false, text),
    }
}

fn many(seeds: Range<u64>, source: Source, options: &Options) -> Result<bool, String> {
    let job = Job {
        seeds,
        threads: options.jobs.unwrap_or(1),
        limit: options.minutes.map(|m| Duration::from_secs(m * 60)),
        first_only: options.first,
        bug: options.bug,
        source,
    };
    if job.seeds.is_empty() {
        return Err(format!("--seeds {}..{} holds no seed", job.seeds.start, job.seeds.end));
    }
    let report = in_parts(&job, options)?;
    print!("commit {}\n{}", commit(), report.text());
    for (seed, text) in report.broken.iter().take(10) {
        println!("{}", failure(*seed, text, options.bug, &job.source));
    }
    if let Some(seed) = report.broken.keys().next() {
        println!("the plan of seed {seed}:\n{}", job.source.plan(*seed).to_toml());
    }
    let is_usual = |with: &[Feature]| {
        job.source == Source::Drawn(Selection { with: with.iter().copied().collect(), without: [].into() })
    };
    let too_little = if is_usual(&[]) { report.too_little(&job.source) } else { Vec::new() };
    let is_enough = report.never(&job.source, SEEDS_FOR_SOMETIMES).is_empty()
        && (too_little.is_empty() || report.clean.len() < SEEDS_FOR_SOMETIMES);
    let proves = is_enough || !(is_usual(&[]) || is_usual(&[Feature::Link]) || is_usual(&[Feature::Backup]));
    println!("never seen: {:?}\ntoo little of: {too_little:?}", report.never(&job.source, 1));
    if let Source::Drawn(selection) = &job.source {
        println!("{}", report.pairs(selection).lines().join("\n"));
    }
    let ran = (report.clean.len() + report.broken.len()) as u64;
    let asked = job.seeds.end - job.seeds.start;
    if ran < asked && options.minutes.is_none() && !options.first {
        println!("only {ran} of {asked} seeds were run");
        return Ok(false);
    }
    Ok(report.broken.is_empty() && proves && ran > 0)
}

/// Runs a job. With a ledger it runs in parts, so that a job which is interrupted has recorded most of its seeds.
fn in_parts(job: &Job, options: &Options) -> Result<Report, String> {
    let Some(ledger) = &options.ledger else { return Ok(job.run()) };
    let (mut whole, began) = (Report::default(), Instant::now());
    let mut first = job.seeds.start;
    while first < job.seeds.end && job.limit.is_none_or(|limit| began.elapsed() < limit) {
        let last = (first + SEEDS_A_LINE).min(job.seeds.end);
        let limit = job.limit.map(|limit| limit.saturating_sub(began.elapsed()));
        let part = Job { seeds: first..last, limit, ..job.clone() }.run();
        part.append_to(ledger, options.bug).map_err(|e| format!("{}: {e}", ledger.display()))?;
        let stop = options.first && !part.broken.is_empty();
        whole.merge(part);
        if stop {
            break;
        }
        first = last;
    }
    Ok(whole)
}

fn compare(seeds: Range<u64>, source: &Source) -> bool {
    let differing = twice(seeds.clone(), source);
    println!("{} seeds twice, {} differ: {differing:?}", seeds.end.saturating_sub(seeds.start), differing.len());
    differing.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Result<(String, Options), String> {
        parse(text.split_whitespace().map(str::to_owned))
    }

    #[test]
    fn arguments_are_read_and_wrong_ones_named() {
        let (verb, options) = words("run --seeds 3..9 --jobs 2 --planted partition-sync --first").expect("legal");
        assert_eq!((verb.as_str(), options.seeds, options.jobs), ("run", Some(3..9), Some(2)));
        assert!(options.first && options.bug == Some(Bug::PartitionSync));
        let (_, options) = words("--seed 1 --recovering --with groups --without moves").expect("legal");
        assert_eq!(options.selection.arguments(), " --with groups --with recoveries --without moves");
        let (verb, options) = words("links --seeds 1..3 --with backup").expect("legal");
        assert_eq!(verb + &options.selection.arguments(), "run --with link --with backup");
        for (wrong, named) in [
            ("--seed x", "--seed"),
            ("run --seeds 3", "A..B"),
            ("--planted z", "known"),
            ("reach --scene z", "no scene"),
            ("--q 1", "--q"),
            ("--with z", "known: link, backup"),
            ("links --with groups --without mixed", "mixed is both"),
            ("--with clone --without backup", "backup is both"),
            ("--with moves --without moves", "both"),
        ] {
            let error = words(wrong).expect_err(wrong);
            assert!(error.contains(named), "{error}");
        }
    }
}
