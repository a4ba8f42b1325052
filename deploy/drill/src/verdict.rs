//! Decides whether a drill has passed, and says so in one sentence.

use crate::promise::{Loss, Pause};
use crate::recording::Recording;
use crate::report::Report;
use crate::table::{Outcome, loss_clause};
use serde::Serialize;
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    Passed,
    Failed,
    /// The failure has not taken effect, or met no workload, so the run proves nothing.
    Invalid,
}

impl Verdict {
    pub fn word(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Failed => "failed",
            Self::Invalid => "invalid",
        }
    }
}

/// What the user demands beyond the cluster's own promises. A limit can only fail a drill, and never excuses anything.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Limits {
    pub max_rto: Option<Duration>,
    /// With zero, no record may be lost.
    pub max_rpo: Option<Duration>,
}

/// The verdict, its sentence, and all problems. The report must have its table.
pub(crate) fn judge(report: &Report, recording: &Recording) -> (Verdict, String, Vec<String>) {
    let complaints = |outcome| -> Vec<String> {
        report.promises.iter().filter(|row| row.outcome == outcome).map(|row| row.complaint.clone()).collect()
    };
    let (doubts, broken, failure) = (doubts(recording), complaints(Outcome::Broken), &report.subject.failure);
    if let Some(doubt) = doubts.first() {
        let loss = if report.rpo.records > 0 { format!("; even so, {}", loss_clause(report)) } else { String::new() };
        let sentence = format!("Invalid: {doubt}, so this run proves nothing{loss}.");
        return (Verdict::Invalid, sentence, [doubts, broken].concat());
    }
    if let Some(first) = broken.first() {
        return (Verdict::Failed, format!("Failed: when {failure}, {first}."), broken);
    }
    let is_planned = matches!(recording.loss, Loss::Tail { .. }) && report.rpo.records > 0;
    let loss = format!("{}{}", loss_clause(report), if is_planned { ", exactly as predicted," } else { "" });
    let goes_on = |bound: Duration| report.rto.0 <= bound;
    let writes = match report.pauses.iter().all(|it| matches!(it.prediction, Pause::None { below } if goes_on(below.0)))
    {
        true => "writes go on".to_owned(),
        false => format!("writes pause for {}", report.rto),
    };
    let remark = complaints(Outcome::Off).first().map_or(String::new(), |off| format!("; {off}"));
    (Verdict::Passed, format!("Passed: when {failure}, {loss} and {writes}{remark}."), Vec::new())
}

/// The reasons why the run proves nothing.
fn doubts(recording: &Recording) -> Vec<String> {
    let mut doubts = Vec::new();
    for check in recording.evidence.iter().filter(|check| !check.holds) {
        let detail = if check.detail.is_empty() { String::new() } else { format!(" ({})", check.detail) };
        doubts.push(format!("the drill could not confirm that {}{detail}", check.what));
    }
    if recording.disruptions.is_empty() || recording.evidence.is_empty() {
        doubts.push("nothing shows that the failure took effect".to_owned());
    }
    let (logs, failed_at) = (&recording.workload.partitions, recording.failed_at());
    if logs.is_empty() || logs.iter().any(|log| log.acks.iter().all(|ack| ack.acked >= failed_at)) {
        doubts.push("not every partition took writes before the failure".to_owned());
    }
    doubts
}
