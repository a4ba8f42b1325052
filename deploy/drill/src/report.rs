//! The report of a drill: all measurements and the verdict. Its fields are those of `-o json`.

use crate::limits::{GAP_DRAWN_MIN, OUTPUT_CHARS_MAX};
use crate::pauses::{Gap, Measured, longest};
use crate::recording::{Check, Event, EventKind, PartitionLog, Recording, Subject};
use crate::records::{Rpo, Tally};
use crate::series::Series;
use crate::table::{self, Outcome, Row};
use crate::units::{Seconds, counted};
use crate::verdict::{self, Limits, Verdict};
use serde::Serialize;

/// One drill, measured and judged. Times count from the start of the workload.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Report {
    #[serde(flatten)]
    pub subject: Subject,
    pub verdict: Verdict,
    pub sentence: String,
    /// Every reason why it has not passed. The sentence has the first.
    pub problems: Vec<String>,
    pub rpo: Rpo,
    /// The highest RTO of any partition.
    #[serde(rename = "rto_seconds")]
    pub rto: Seconds,
    pub pauses: Vec<Measured>,
    /// The longest time after the failure in which the group received nothing from some partition.
    #[serde(rename = "group_pause_seconds")]
    pub group_pause: Seconds,
    /// The longest time after the failure in which the pipeline committed nothing.
    #[serde(rename = "pipeline_pause_seconds")]
    pub pipeline_pause: Seconds,
    /// Promise against measurement, in words.
    pub promises: Vec<Row>,
    pub partitions: Vec<Partition>,
    pub evidence: Vec<Check>,
    pub checks: Vec<Check>,
    pub timeline: Vec<Entry>,
    pub series: Series,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Partition {
    pub name: String,
    /// Its longest time without an acknowledged write, from the failure on.
    #[serde(rename = "rto_seconds")]
    pub rto: Seconds,
    /// Whether it took writes at the end.
    pub resumed: bool,
    #[serde(flatten)]
    pub records: Tally,
    /// Those that are long enough to be drawn.
    pub gaps: Vec<Gap>,
}

impl Partition {
    fn new(recording: &Recording, log: &PartitionLog) -> Self {
        let mut gaps = recording.gaps_of(log);
        let rto = longest(&gaps);
        gaps.retain(|gap| gap.length() >= GAP_DRAWN_MIN);
        Self { name: log.name(), rto, resumed: recording.has_resumed(log), records: Tally::new(log), gaps }
    }
}

/// An event of the timeline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Entry {
    #[serde(rename = "at_seconds")]
    pub at: Seconds,
    pub kind: EventKind,
    pub text: String,
    #[serde(rename = "took_seconds")]
    pub took: Option<Seconds>,
    pub output: String,
}

impl From<&Event> for Entry {
    fn from(event: &Event) -> Self {
        let output = event.output.trim_end();
        let output = match output.char_indices().nth(OUTPUT_CHARS_MAX) {
            Some((end, _)) => format!("{}\n(the rest is left out)", &output[..end]),
            None => output.to_owned(),
        };
        let (at, took) = (Seconds(event.at), event.took.map(Seconds));
        Self { at, kind: event.kind, text: event.text.clone(), took, output }
    }
}

impl Report {
    pub fn new(recording: &Recording, limits: Limits) -> Self {
        let logs = &recording.workload.partitions;
        let partitions: Vec<_> = logs.iter().map(|log| Partition::new(recording, log)).collect();
        let received = |log: &PartitionLog| longest(&recording.gaps(log.consumed.iter().map(|(_, at)| *at)));
        let mut timeline: Vec<Entry> = recording.events.iter().map(Entry::from).collect();
        timeline.sort_by_key(|entry| entry.at);
        let mut report = Self {
            subject: recording.subject.clone(),
            verdict: Verdict::Invalid,
            sentence: String::new(),
            problems: Vec::new(),
            rpo: Rpo::new(logs, &recording.loss),
            rto: partitions.iter().map(|partition| partition.rto).max().unwrap_or_default(),
            pauses: Measured::all(recording),
            group_pause: logs.iter().map(received).max().unwrap_or_default(),
            pipeline_pause: longest(&recording.gaps(recording.workload.commits.iter().copied())),
            promises: Vec::new(),
            partitions,
            evidence: recording.evidence.clone(),
            checks: recording.checks.clone(),
            timeline,
            series: Series::new(&recording.workload),
        };
        report.promises = table::rows(&report, recording, limits);
        (report.verdict, report.sentence, report.problems) = verdict::judge(&report, recording);
        report
    }

    /// As `node freeze-broker (3dc)`.
    pub fn title(&self) -> String {
        let Subject { scenario, fault, layout, .. } = &self.subject;
        let name = if fault.is_empty() { scenario.clone() } else { format!("{scenario} {fault}") };
        if layout.is_empty() { name } else { format!("{name} ({layout})") }
    }

    /// The sum of one figure over all partitions.
    pub(crate) fn total(&self, figure: impl Fn(&Tally) -> u64) -> u64 {
        self.partitions.iter().map(|partition| figure(&partition.records)).sum()
    }

    /// When the failure began.
    pub(crate) fn failed_at(&self) -> Seconds {
        self.pauses.first().map(|failure| failure.at).unwrap_or_default()
    }

    /// A time as the distance from the failure: `+1.25 s`. What was done before the workload began has no time.
    pub(crate) fn since_failure(&self, at: Seconds) -> String {
        if at.0.is_zero() {
            return "setup".to_owned();
        }
        format!("{:+.2} s", at.0.as_secs_f64() - self.failed_at().0.as_secs_f64())
    }
}

/// The drills of one command.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Reports {
    /// Failed if any has failed, else invalid if any is, or if there is none.
    pub verdict: Verdict,
    pub sentence: String,
    pub drills: Vec<Report>,
}

impl Reports {
    pub fn new(drills: Vec<Report>) -> Self {
        let with = |verdict| drills.iter().filter(|drill| drill.verdict == verdict).count() as u64;
        let (failed, invalid, all) = (with(Verdict::Failed), with(Verdict::Invalid), drills.len() as u64);
        let of_all = counted(all, "drill");
        let off = drills.iter().filter(|drill| drill.promises.iter().any(|row| row.outcome == Outcome::Off)).count();
        let remark = if off == 0 { String::new() } else { format!("; in {off} of them a time is not as predicted") };
        let (verdict, sentence) = match (drills.as_slice(), failed, invalid) {
            ([], ..) => (Verdict::Invalid, "Invalid: no drill has run.".to_owned()),
            ([only], ..) => (only.verdict, only.sentence.clone()),
            (_, 0, 0) => (Verdict::Passed, format!("Passed: the cluster has recovered in all {of_all}{remark}.")),
            (_, 0, _) => (Verdict::Invalid, format!("Invalid: {invalid} of {of_all} proved nothing.")),
            (_, _, 0) => (Verdict::Failed, format!("Failed: {failed} of {of_all} failed.")),
            _ => (Verdict::Failed, format!("Failed: {failed} of {of_all} failed, and {invalid} proved nothing.")),
        };
        Self { verdict, sentence, drills }
    }
}
