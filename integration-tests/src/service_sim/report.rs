//! The report of one run, and statistics of many.

use super::record::Violation;
use crate::checker::anomaly::ApplicationCounts;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::fmt::Write as _;
use std::time::Duration;

/// A run in which one of these counts is zero is inconclusive.
const MUST_HAPPEN: [&str; 6] =
    ["acknowledged", "read", "metadata writes", "metadata reads", "leader terms", "partition leaders"];

/// In at least so many of [`MANY_SEEDS`] the voters must change.
const SEEDS_WITH_VOTER_CHANGE: usize = 10;

/// Each thing that the checker counts of groups and transactions must happen in at least so many of [`MANY_SEEDS`].
const SEEDS_WITH_APPLICATION_EVENT: u64 = 2;

/// From so many seeds on the statistics must reach the minimums below.
const MANY_SEEDS: usize = 50;

/// Minimums of the median run.
const MEDIANS: [(&str, u64); 6] = [
    ("acknowledged", 800),
    ("read", 800),
    ("metadata writes", 100),
    ("metadata reads", 300),
    ("leader terms", 2),
    ("partition leaders", 2),
];

/// Faults that took effect in the median run, at least.
const FAULTS_MEDIAN: u64 = 4;

/// Each kind of fault must take effect in at least so many seeds.
const SEEDS_WITH_FAULT: usize = 5;

/// Kinds of faults, as the history names them.
const CLASSES: [&str; 7] = ["cut", "held link", "kill", "one-way cut", "orderly stop", "power cut", "slow link"];

/// The result of one run.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Report {
    /// Hash of the trace.
    pub hash: u64,
    /// Violated laws.
    pub violations: Vec<Violation>,
    /// Why the run proves nothing, if so. For example, a planned fault had no effect.
    pub inconclusive: Vec<String>,
    /// How often countable things happened.
    pub counts: BTreeMap<String, u64>,
    /// Faults that took effect, by kind.
    pub faults: BTreeMap<String, u64>,
    /// Most connection attempts of one host within a second.
    pub most_dials: u64,
    /// Simulated time at the end.
    pub simulated: Duration,
}

impl Report {
    /// How often a countable thing happened.
    pub fn count(&self, what: &str) -> u64 {
        self.counts.get(what).copied().unwrap_or(0)
    }

    /// Faults that took effect, of all kinds.
    pub fn effective_faults(&self) -> u64 {
        self.faults.values().sum()
    }

    /// No law was violated, and the run proves something.
    pub fn is_clean(&self) -> bool {
        self.violations.is_empty() && self.inconclusive.is_empty()
    }

    /// Requires of a complete run that the important things happened.
    pub(super) fn require_events(&mut self) {
        if !self.violations.is_empty() {
            return;
        }
        let missing: Vec<_> = MUST_HAPPEN.into_iter().filter(|what| self.count(what) == 0).collect();
        self.inconclusive.extend(missing.into_iter().map(|what| format!("no {what}")));
        if self.effective_faults() == 0 {
            self.inconclusive.push("no fault".to_owned());
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "trace {:016x}, {:.1} simulated s", self.hash, self.simulated.as_secs_f64())?;
        self.counts.iter().try_for_each(|(what, count)| write!(f, ", {what} {count}"))?;
        write!(f, "; faults {}:", self.effective_faults())?;
        self.faults.iter().try_for_each(|(class, count)| write!(f, " {class} {count}"))?;
        self.inconclusive.iter().try_for_each(|why| write!(f, "\n  proves nothing: {why}"))?;
        self.violations.iter().try_for_each(|violation| write!(f, "\n  {violation}"))
    }
}

/// Minimum, median, 95th percentile and maximum.
fn spread(mut numbers: Vec<u64>) -> String {
    numbers.sort_unstable();
    let Some(last) = numbers.len().checked_sub(1) else { return "none".into() };
    let at = |percent: usize| numbers[last * percent / 100];
    format!("min {} median {} p95 {} max {}", at(0), at(50), at(95), at(100))
}

/// Statistics of many runs. `took`: real time of each, ms.
pub(super) fn distribution(reports: &BTreeMap<u64, Report>, took: &BTreeMap<u64, u64>) -> String {
    let mut text = String::new();
    let of = |what: &dyn Fn(&Report) -> u64| spread(reports.values().map(what).collect());
    let mut line = |what: &str, spread: String| {
        let _ = writeln!(text, "{what:<24} {spread}");
    };
    line("simulated ms", of(&|r| u64::try_from(r.simulated.as_millis()).unwrap_or(u64::MAX)));
    line("wall ms", spread(took.values().copied().collect()));
    for what in ["acknowledged", "not acknowledged", "read", "metadata writes", "metadata reads"] {
        line(what, of(&|r| r.count(what)));
    }
    for what in ["leader terms", "partition leaders", "voter changes"] {
        line(what, of(&|r| r.count(what)));
    }
    for (what, _) in ApplicationCounts::default().named() {
        let counts: Vec<u64> = reports.values().map(|r| r.count(what)).filter(|count| *count > 0).collect();
        line(what, format!("in {} seeds: {}", counts.len(), spread(counts)));
    }
    line("faults that took effect", of(&Report::effective_faults));
    line("dials of a host in a s", of(&|r| r.most_dials));
    let mut classes: BTreeMap<&String, (u64, u64)> = BTreeMap::new();
    for (class, count) in reports.values().flat_map(|report| &report.faults) {
        let sum = classes.entry(class).or_default();
        *sum = (sum.0 + count, sum.1 + 1);
    }
    for (class, (count, seeds)) in classes {
        let _ = writeln!(text, "fault {class}: {count} in {seeds} seeds");
    }
    text
}

/// The minimums that the statistics of these runs miss. They apply only to [`MANY_SEEDS`] runs or more.
pub(super) fn too_little(reports: &BTreeMap<u64, Report>) -> Vec<String> {
    if reports.len() < MANY_SEEDS {
        return Vec::new();
    }
    let median = |of: &dyn Fn(&Report) -> u64| {
        let mut numbers: Vec<u64> = reports.values().map(of).collect();
        numbers.sort_unstable();
        numbers[numbers.len() / 2]
    };
    let mut wanted: Vec<_> = MEDIANS
        .into_iter()
        .map(|(what, least)| (format!("median of {what}"), median(&|r| r.count(what)), least))
        .collect();
    wanted.push(("median of effective faults".to_owned(), median(&Report::effective_faults), FAULTS_MEDIAN));
    for class in CLASSES {
        let seeds = reports.values().filter(|r| r.faults.contains_key(class)).count();
        wanted.push((format!("seeds with an effective fault, {class}"), seeds as u64, SEEDS_WITH_FAULT as u64));
    }
    let changed = reports.values().filter(|r| r.count("voter changes") > 0).count();
    wanted.push(("seeds with a change of voters".to_owned(), changed as u64, SEEDS_WITH_VOTER_CHANGE as u64));
    for (what, _) in ApplicationCounts::default().named() {
        let seeds = reports.values().filter(|r| r.count(what) > 0).count();
        wanted.push((format!("seeds with {what}"), seeds as u64, SEEDS_WITH_APPLICATION_EVENT));
    }
    let short = wanted.into_iter().filter(|(_, found, least)| found < least);
    short.map(|(what, found, least)| format!("{what}: {found}, wanted {least}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_seeds_must_reach_the_minimums_and_few_seeds_need_not() {
        let run =
            || Report { counts: MUST_HAPPEN.iter().map(|what| ((*what).to_owned(), 1)).collect(), ..Report::default() };
        let few: BTreeMap<_, _> = (0..MANY_SEEDS as u64 - 1).map(|seed| (seed, run())).collect();
        assert_eq!(too_little(&few), Vec::<String>::new());
        let many: BTreeMap<_, _> = (0..MANY_SEEDS as u64).map(|seed| (seed, run())).collect();
        let short = too_little(&many);
        let of_applications = ApplicationCounts::default().named().map(|(what, _)| (what.to_owned(), 1));
        assert_eq!(short.len(), MEDIANS.len() + 1 + CLASSES.len() + 1 + of_applications.len(), "{short:?}");
        let busy = || Report {
            counts: MEDIANS
                .iter()
                .map(|(what, least)| ((*what).to_owned(), *least))
                .chain([("voter changes".to_owned(), 1)])
                .chain(of_applications.clone())
                .collect(),
            faults: CLASSES.iter().map(|class| ((*class).to_owned(), 1)).collect(),
            ..Report::default()
        };
        let enough: BTreeMap<_, _> = (0..MANY_SEEDS as u64).map(|seed| (seed, busy())).collect();
        assert_eq!(too_little(&enough), Vec::<String>::new());
    }

    #[test]
    fn a_run_in_which_nothing_happened_is_not_clean() {
        let mut report = Report::default();
        report.require_events();
        assert!(!report.is_clean() && report.inconclusive.contains(&"no fault".to_owned()), "{report}");
        let mut report = Report {
            counts: MUST_HAPPEN.iter().map(|what| ((*what).to_owned(), 1)).collect(),
            faults: BTreeMap::from([("kill".to_owned(), 1)]),
            ..Report::default()
        };
        report.require_events();
        assert!(report.is_clean(), "{report}");
    }
}
