//! What was asked and found, for people. A difference that shows up again and again is printed once.

use crate::compare::{Difference, text};
use crate::known::Uses;
use kafka::value::{Api, apis};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Longest values by which differences in the same place are told apart. Error codes are shorter; offsets and times would make each
/// difference another one.
const SHORT_BYTES_MAX: usize = 7;

/// Where a difference was found.
#[derive(Debug, Clone)]
pub(crate) struct Found {
    pub(crate) api: &'static str,
    pub(crate) version: i16,
    pub(crate) seed: u64,
    /// What the request was trying out, or nothing. Differences in different cases are reported separately.
    pub(crate) case: String,
    pub(crate) request: String,
    /// Both answers: Kafka's and Seawall's.
    pub(crate) shown: [String; 2],
}

/// Everything that was asked and found so far, by all stories.
#[derive(Debug, Default)]
pub struct Report {
    traces: bool,
    noted: Mutex<Noted>,
}

#[derive(Debug, Default)]
struct Noted {
    uses: Uses,
    asked: BTreeMap<&'static str, (u64, BTreeMap<i16, u64>)>,
    /// The APIs that both servers have.
    offered: Vec<i16>,
    /// How often each difference was found, by what does not depend on the names in a request.
    found: BTreeMap<String, u64>,
}

impl Report {
    /// An empty one. If it traces, it prints every request with its answers.
    pub fn new(traces: bool) -> Self {
        Self { traces, ..Self::default() }
    }

    /// Whether it prints every request.
    pub(crate) fn traces(&self) -> bool {
        self.traces
    }

    fn noted(&self) -> MutexGuard<'_, Noted> {
        self.noted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes which rows of the table of known differences were needed.
    pub(crate) fn note_uses(&self, uses: &Uses) {
        self.noted().uses.add(uses);
    }

    /// Notes which APIs both servers have, by their numbers.
    pub(crate) fn note_offered(&self, apis: impl Iterator<Item = i16>) {
        self.noted().offered = apis.collect();
    }

    pub(crate) fn count(&self, api: &'static str, version: i16) {
        let mut noted = self.noted();
        let (count, versions) = noted.asked.entry(api).or_default();
        *count += 1;
        *versions.entry(version).or_default() += 1;
    }

    pub(crate) fn trace(&self, line: impl FnOnce() -> String) {
        if self.traces {
            println!("{}", line());
        }
    }

    /// Whether such a difference was not found before.
    pub(crate) fn is_new(&self, api: &str, case: &str, difference: &Difference) -> bool {
        !self.noted().found.contains_key(&summary(api, case, difference))
    }

    pub(crate) fn add(&self, found: Found, difference: &Difference) {
        let Found { api, version, seed, case, request, shown: [kafkas, seawalls] } = found;
        let [kafka, seawall] = said(difference);
        let mut noted = self.noted();
        let count = noted.found.entry(summary(api, &case, difference)).or_default();
        *count += 1;
        if *count == 1 {
            println!(
                "DIFFERENCE {api} {version} {}\n  kafka: {kafka}\n  seawall: {seawall}\n  request: {request}\n  kafka's answer: \
                 {kafkas}\n  seawall's answer: {seawalls}\n  repeat: seawall-kafka-differential --seeds {seed}..{}\n",
                difference.path,
                seed + 1
            );
        }
    }

    /// Number of different differences that nobody has explained.
    pub fn unexplained(&self) -> usize {
        self.noted().found.len()
    }

    /// Prints how much was asked, which known differences showed up, and all others.
    pub fn print(&self) {
        let noted = self.noted();
        let all: u64 = noted.asked.values().map(|(count, _)| count).sum();
        println!("{all} requests:");
        for (api, (count, versions)) in &noted.asked {
            let versions: Vec<_> = versions.keys().map(i16::to_string).collect();
            println!("{count:>8} x {api} {}", versions.join(","));
        }
        let is_missing = |api: &Api| noted.offered.contains(&api.key) && !noted.asked.contains_key(api.name);
        let missing: Vec<_> = apis().into_iter().filter(is_missing).map(|api| api.name).collect();
        if !missing.is_empty() {
            println!("never asked: {}", missing.join(", "));
        }
        println!("known differences:");
        noted.uses.describe().iter().for_each(|line| println!("{line}"));
        println!("{} other differences:", noted.found.len());
        noted.found.iter().for_each(|(difference, count)| println!("{count:>8} x {difference}"));
    }
}

/// What both say there.
fn said(difference: &Difference) -> [String; 2] {
    [&difference.kafka, &difference.seawall].map(|value| value.as_ref().map_or_else(|| "nothing".to_owned(), text))
}

/// A difference without what only one request had.
fn summary(api: &str, case: &str, difference: &Difference) -> String {
    let api = if case.is_empty() { api } else { &format!("{api} ({case})") };
    let ([kafka, seawall], place) = (said(difference), without_names(&difference.path));
    let is_short = kafka.len().max(seawall.len()) <= SHORT_BYTES_MAX;
    if is_short { format!("{api} {place}: kafka {kafka}, seawall {seawall}") } else { format!("{api} {place}") }
}

/// A path without what is in brackets, unless that is the name of a config.
fn without_names(path: &str) -> String {
    let short = |part: &str| match part.split_once('[') {
        Some((field, _)) if field != "configs" => field.to_owned(),
        _ => part.to_owned(),
    };
    path.split('/').map(short).collect::<Vec<_>>().join("/")
}
