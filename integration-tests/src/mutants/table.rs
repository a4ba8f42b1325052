//! The command `seawall-sim mutants`: prints which planted bug was noticed by what and in which run. Fails if one was not.

use super::{DETECTORS, Detector, Found, hunt};
use planted::Bug;
use std::fmt::Write;
use std::process::ExitCode;

/// The arguments.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Options {
    bugs: Vec<Bug>,
    /// Try only this detector.
    detector: Option<String>,
    budget: u64,
    jobs: usize,
}

const USAGE: &str = "mutants [--only NAME]... [--detector NAME] [--seeds 500] [--jobs N] [--rotate COMMIT --count 6]";

fn parse(args: &[String]) -> Result<Options, String> {
    let jobs = std::thread::available_parallelism().map_or(1, usize::from);
    let mut options = Options { bugs: Vec::new(), detector: None, budget: 500, jobs };
    let (mut rotate, mut count) = (None, 6);
    let mut args = args.iter();
    while let Some(option) = args.next() {
        let value = args.next().ok_or_else(|| format!("{option} needs a value; {USAGE}"))?;
        let number = || value.parse::<u64>().map_err(|e| format!("{option} {value}: {e}"));
        match option.as_str() {
            "--only" => options.bugs.push(Bug::named(value).ok_or_else(|| format!("{value} is no planted bug"))?),
            "--detector" => {
                if DETECTORS.iter().all(|detector| detector.name != value) {
                    return Err(format!("{value} is no detector; {USAGE}"));
                }
                options.detector = Some(value.clone());
            }
            "--seeds" => options.budget = number()?,
            "--jobs" => options.jobs = usize::try_from(number()?).unwrap_or(jobs).max(1),
            "--rotate" => rotate = Some(value.clone()),
            "--count" => count = usize::try_from(number()?).unwrap_or(count),
            _ => return Err(format!("{option} is no option; {USAGE}")),
        }
    }
    match rotate {
        Some(commit) => options.bugs = rotation(&commit, count),
        None if options.bugs.is_empty() => options.bugs = Bug::ALL.to_vec(),
        None => {}
    }
    let claimed = |bug: &Bug| detectors(options.detector.as_deref()).any(|detector| detector.bugs.contains(bug));
    if options.detector.is_some() {
        options.bugs = options.bugs.iter().copied().filter(claimed).collect();
    }
    Ok(options)
}

/// All detectors, or only the one of this name.
fn detectors(name: Option<&str>) -> impl Iterator<Item = &'static Detector> {
    DETECTORS.iter().filter(move |detector| name.is_none_or(|name| detector.name == name))
}

/// Chooses `count` bugs by the commit, so that every bug has its turn over many commits.
fn rotation(commit: &str, count: usize) -> Vec<Bug> {
    let mut bugs = Bug::ALL.to_vec();
    bugs.sort_by_key(|bug| protocol::metadata::batch::chain(0, format!("{commit} {}", bug.name()).as_bytes()));
    bugs.truncate(count);
    bugs.sort();
    bugs
}

/// Runs the command. Exit codes: 0 every bug was noticed, 1 one was not, 2 a wrong option or a build without planted bugs.
pub fn main(args: &[String]) -> ExitCode {
    let outcome = planted::compiled_in().and_then(|()| parse(args)).map(|options| command(&options));
    let (text, code) = match outcome {
        Ok(Ok(())) => return ExitCode::SUCCESS,
        Ok(Err(text)) => (text, 1),
        Err(text) => (text, 2),
    };
    eprintln!("seawall-sim mutants: {text}");
    ExitCode::from(code)
}

/// Prints a line for each bug as soon as it is known. The error names the bugs that nobody noticed.
fn command(options: &Options) -> Result<(), String> {
    // The table has the text of panics.
    std::panic::set_hook(Box::new(|_| {}));
    println!("{:<36} {:<18} {:<34} runs", "bug", "detector", "noticed by");
    let mut survivors = Vec::new();
    for bug in options.bugs.iter().copied() {
        let (line, caught) = row(bug, options);
        println!("{line}");
        if !caught {
            survivors.push(bug.name());
        }
    }
    if survivors.is_empty() { Ok(()) } else { Err(format!("not caught: {}", survivors.join(", "))) }
}

fn row(bug: Bug, options: &Options) -> (String, bool) {
    let name = bug.name();
    let mut missed = String::new();
    for detector in detectors(options.detector.as_deref()).filter(|detector| detector.bugs.contains(&bug)) {
        match hunt(detector, bug, options.budget, options.jobs) {
            Found::Caught { by, runs } => return (format!("{name:<36} {:<18} {by:<34} {runs}", detector.name), true),
            Found::NotPermitted { why } => {
                let first = why.lines().next().unwrap_or_default();
                let _ = write!(missed, " not permitted on {}: {first};", detector.name);
            }
            Found::Survived { runs, unnamed } => {
                let _ = write!(missed, " {} runs on {};", runs, detector.name);
                if let Some((run, text)) = unnamed {
                    let first = text.lines().next().unwrap_or_default();
                    let _ = write!(missed, " run {run} failed, but no named check did: {first};");
                }
            }
        }
    }
    if missed.is_empty() {
        missed.push_str(" no detector has it");
    }
    (format!("{name:<36} SURVIVED{missed}"), false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_parsed_and_wrong_ones_refused() {
        let args = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        let options = parse(&args("--only partition-sync --seeds 20 --jobs 1")).expect("legal options");
        assert_eq!(options, Options { bugs: vec![Bug::PartitionSync], detector: None, budget: 20, jobs: 1 });
        let claimed = parse(&["--detector".to_owned(), "system calls".to_owned()]).map(|w| w.bugs.len());
        assert_eq!(claimed, Ok(crate::syscalls::DETECTOR.bugs.len()));
        assert_eq!(parse(&[]).map(|w| w.bugs.len()), Ok(Bug::ALL.len()));
        for wrong in ["--only nothing", "--seeds many", "--seeds", "--what 1", "--detector sea"] {
            assert!(parse(&args(wrong)).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_bugs_of_a_commit_are_always_the_same_and_over_time_every_bug_is_chosen() {
        assert_eq!(rotation("abc", 6), rotation("abc", 6));
        assert_eq!(rotation("abc", 6).len(), 6);
        let mut seen: Vec<_> = (0..4 * Bug::ALL.len()).flat_map(|n| rotation(&format!("commit {n}"), 6)).collect();
        seen.sort();
        seen.dedup();
        assert_eq!(seen.len(), Bug::ALL.len());
    }
}
