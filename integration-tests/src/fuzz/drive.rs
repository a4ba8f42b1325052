//! Runs a target with many inputs and counts how far they get.
//!
//! An input depends only on the seed and its number, so a failed one can be repeated alone.

use super::mutate::{INPUT_BYTES_MAX, next};
use super::{Depth, Floors, Target};
use crate::panics::caught;
use crate::random::Random;
use rustix::time::{ClockId, clock_gettime};
use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::Duration;

/// Processor time for an input in an optimised build. The largest image or batch takes milliseconds.
pub const INPUT_CPU_MAX: Duration = Duration::from_secs(5);
/// Factor by which an unoptimised build may exceed `INPUT_CPU_MAX`.
pub const DEV_SLOWNESS: u32 = 12;
/// Bytes of a failed input that are printed. The whole input is saved to a file.
pub const SHOWN_BYTES_MAX: usize = 256;
/// With fewer inputs the percentages are not checked.
const JUDGED_INPUTS_MIN: u64 = 1_000;

/// How many inputs got how far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally {
    /// Refused by the first check.
    pub refused: u64,
    /// Decoded, and refused for their contents.
    pub decoded: u64,
    /// Accepted by the target.
    pub accepted: u64,
}

impl Tally {
    fn count(&mut self, depth: Depth) {
        match depth {
            Depth::Refused => self.refused += 1,
            Depth::Decoded => self.decoded += 1,
            Depth::Accepted => self.accepted += 1,
        }
    }

    /// The percentages of inputs that got past the first check, and that were accepted.
    #[must_use]
    pub fn shares(&self) -> (f64, f64) {
        let share = |part: u64| part as f64 * 100.0 / (self.refused + self.decoded + self.accepted).max(1) as f64;
        (share(self.decoded + self.accepted), share(self.accepted))
    }

    /// An error if too few inputs got far enough.
    #[must_use]
    pub fn below(&self, floors: Floors) -> Option<String> {
        let ((past, accepted), all) = (self.shares(), self.refused + self.decoded + self.accepted);
        let short = past < f64::from(floors.past) || accepted < f64::from(floors.accepted);
        (short && all >= JUDGED_INPUTS_MIN).then(|| {
            format!(
                "{past:.1} % of the inputs got past the first check and {accepted:.1} % were accepted; at least {} % and \
                 {} % must",
                floors.past, floors.accepted
            )
        })
    }
}

/// An input that failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// Its number, from 0.
    pub number: u64,
    /// All its bytes.
    pub input: Vec<u8>,
    /// What went wrong.
    pub why: String,
}

/// Results of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outcome {
    /// Number of inputs.
    pub inputs: u64,
    /// How far they got.
    pub tally: Tally,
    /// Longest processor time of an input.
    pub slowest: Duration,
    /// The first input that failed.
    pub failure: Option<Failure>,
}

/// The limits of a run.
#[derive(Debug, Clone, Copy)]
pub struct Bounds {
    /// Processor time for one input.
    pub cpu: Duration,
}

/// An input by its number. The first ones are those of the corpus.
#[must_use]
pub fn input(target: &Target, corpus: &[Vec<u8>], seed: u64, number: u64) -> Vec<u8> {
    let given = usize::try_from(number).ok().and_then(|n| corpus.get(n).cloned());
    given.unwrap_or_else(|| next(&mut Random::new(Random::new(seed).number() ^ number), target, corpus))
}

/// Runs the target with these inputs until one fails. `watch` is called before each input with false and after it with
/// true, and may also end the run with an error.
pub fn drive(
    target: &Target,
    seed: u64,
    numbers: std::ops::Range<u64>,
    bounds: Bounds,
    mut watch: impl FnMut(u64, bool) -> Option<String>,
) -> Outcome {
    let corpus = (target.corpus)();
    let cut = corpus.iter().any(|input| input.len() > INPUT_BYTES_MAX);
    assert!(!cut, "{}: an input of the corpus is cut", target.name);
    let mut outcome = Outcome::default();
    for number in numbers {
        let input = input(target, &corpus, seed, number);
        watch(number, false);
        let (ended, took) = one(target, &input);
        outcome.inputs += 1;
        outcome.slowest = outcome.slowest.max(took);
        let why = match ended {
            Err(panic) => Some(panic),
            Ok(_) if took > bounds.cpu => Some(format!("it took {took:?} of processor time, at most {:?}", bounds.cpu)),
            Ok(depth) => {
                outcome.tally.count(depth);
                watch(number, true)
            }
        };
        if let Some(why) = why {
            outcome.failure = Some(Failure { number, input, why });
            return outcome;
        }
    }
    outcome
}

/// Runs the target with one input. Returns how far it got or how it panicked, and the processor time.
pub fn one(target: &Target, input: &[u8]) -> (Result<Depth, String>, Duration) {
    let begun = cpu();
    let ended = caught(|| (target.body)(input));
    let took = cpu().saturating_sub(begun);
    (ended, took)
}

fn cpu() -> Duration {
    let now = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(u64::try_from(now.tv_sec).unwrap_or(0), u32::try_from(now.tv_nsec).unwrap_or(0))
}

/// The text of a failure, with the command that repeats it.
#[must_use]
pub fn describe(target: &Target, seed: u64, failure: &Failure) -> String {
    let Failure { number, input, why } = failure;
    let (name, commit) = (target.name, simulator::runner::commit());
    let mut hex = String::new();
    for byte in input.iter().take(SHOWN_BYTES_MAX) {
        write!(hex, "{byte:02x}").expect("a string takes everything");
    }
    let more = input.len().saturating_sub(SHOWN_BYTES_MAX);
    let more = if more > 0 { format!("... and {more} bytes more") } else { String::new() };
    let file = save(name, seed, failure).map_or_else(|e| format!("not saved: {e}"), |file| file.display().to_string());
    format!(
        "FAILURE {name} seed {seed} input {number} commit {commit}: {why}\n  input: {hex}{more}\n  whole: {file}\n  \
         replay: seawall-fuzz --target {name} --seed {seed} --input {number}"
    )
}

fn save(name: &str, seed: u64, failure: &Failure) -> std::io::Result<PathBuf> {
    let file = std::env::temp_dir().join(format!("seawall-fuzz-{name}-{seed}-{}.bin", failure.number));
    std::fs::write(&file, &failure.input)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fuzz::{checksums, mutate};

    fn planted(bytes: &[u8]) -> Depth {
        assert!(bytes.len() < 40, "too long for it");
        Depth::Decoded
    }

    fn lazy(_: &[u8]) -> Depth {
        let begun = cpu();
        while cpu().saturating_sub(begun) < Duration::from_millis(20) {}
        Depth::Accepted
    }

    fn target(body: fn(&[u8]) -> Depth) -> Target {
        let floors = Floors { past: 50, accepted: 50, why: "" };
        let corpus = || vec![vec![7; 30]];
        Target { name: "planted", body, corpus, vary: mutate::bytes, fix_checksums: checksums::nothing, floors }
    }

    const BOUNDS: Bounds = Bounds { cpu: Duration::from_secs(60) };

    #[test]
    fn a_failed_input_can_be_repeated_alone() {
        let target = target(planted);
        let failure = drive(&target, 3, 0..10_000, BOUNDS, |_, _| None).failure.expect("some input is longer");
        assert!(failure.why.contains("too long for it"), "{}", failure.why);
        assert_eq!(input(&target, &(target.corpus)(), 3, failure.number), failure.input);
        let text = describe(&target, 3, &failure);
        let replay = format!("replay: seawall-fuzz --target planted --seed 3 --input {}", failure.number);
        assert!(text.contains(&replay), "{text}");
        let whole = text.lines().find_map(|line| line.trim().strip_prefix("whole: ")).expect("a line of it");
        assert_eq!(std::fs::read(whole).expect("it was kept"), failure.input);
        std::fs::remove_file(whole).expect("it was kept");
    }

    #[test]
    fn an_input_that_takes_too_long_fails() {
        let bounds = Bounds { cpu: Duration::from_millis(5) };
        let failure = drive(&target(lazy), 3, 0..10, bounds, |_, _| None).failure.expect("it takes 20 ms");
        assert!(failure.why.contains("processor time"), "{}", failure.why);
    }

    #[test]
    fn a_target_fails_if_too_few_inputs_get_far() {
        let floors = Floors { past: 50, accepted: 10, why: "" };
        let deep = Tally { refused: 500, decoded: 350, accepted: 150 };
        assert_eq!(deep.below(floors), None);
        let shallow = Tally { refused: 501, decoded: 349, ..deep };
        assert!(shallow.below(floors).is_some_and(|text| text.contains("at least 50 % and 10 % must")));
        assert!(Tally { refused: 500, decoded: 500, accepted: 0 }.below(floors).is_some());
    }
}
