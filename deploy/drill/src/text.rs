//! A report for the terminal.

use crate::recording::{EventKind, NOT_COPIED};
use crate::report::{Report, Reports};
use crate::table::{Outcome, Row};
use crate::units::{number, printable};

/// Rows in aligned columns.
fn columns<const N: usize>(rows: impl IntoIterator<Item = [String; N]>) -> String {
    let rows: Vec<[String; N]> = rows.into_iter().map(|row| row.map(|cell| printable(&cell))).collect();
    let width = |at: usize| rows.iter().map(|row| row[at].chars().count()).max().unwrap_or(0);
    let widths: [usize; N] = std::array::from_fn(width);
    let line = |row: &[String; N]| {
        let cells: Vec<String> = row.iter().zip(widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
        cells.join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

fn with_head<const N: usize>(head: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    columns([head.map(str::to_owned)].into_iter().chain(rows))
}

/// As wide as the longest of these words, and in capitals if it needs attention.
fn result(row: &Row) -> String {
    let word = format!("{:<1$}", row.outcome.word(), Outcome::Broken.word().len());
    if row.outcome == Outcome::Kept { word } else { word.to_uppercase() }
}

/// The timeline, promise against measurement, and the verdict.
pub fn text(report: &Report) -> String {
    let timeline = report.timeline.iter().map(|entry| {
        let prompt = if entry.kind == EventKind::Command { "$ " } else { "" };
        [format!("{:>9}", report.since_failure(entry.at)), format!("{prompt}{}", entry.text)]
    });
    // Checks are sentences, and would make the table too wide.
    let (promises, checks) = report.promises.split_at(report.promises.len().saturating_sub(report.checks.len()));
    let promises =
        promises.iter().map(|row| [result(row), row.what.clone(), row.promised.clone(), row.measured.clone()]);
    let checks = checks.iter().map(|row| [result(row), row.what.clone()]);
    let mut verdict = vec![printable(&report.sentence)];
    verdict.extend(report.problems.iter().skip(1).map(|problem| format!("  also: {}", printable(problem))));
    let omissions = report.subject.setup.iter().filter(|(name, _)| name == NOT_COPIED);
    verdict.extend(omissions.map(|(name, what)| format!("  {name}: {}", printable(what))));
    let parts = [
        printable(&format!("drill {}", report.title())),
        columns(timeline),
        format!("{}\n{}", with_head(["RESULT", "WHAT", "PROMISED", "MEASURED"], promises), columns(checks))
            .trim_end()
            .to_owned(),
        verdict.join("\n"),
    ];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("\n\n")
}

/// A line for each drill, and the verdict on all.
pub fn summary(reports: &Reports) -> String {
    let rows = reports.drills.iter().map(|report| {
        let [lost, predicted_loss, pause, predicted_pause] = figures(report);
        [report.title(), report.verdict.word().to_owned(), lost, predicted_loss, pause, predicted_pause]
    });
    let table = with_head(["DRILL", "VERDICT", "LOST", "PREDICTED", "PAUSE", "PREDICTED"], rows);
    format!("{table}\n\n{}", printable(&reports.sentence))
}

/// The lost records and the longest pause, each followed by its prediction.
pub(crate) fn figures(report: &Report) -> [String; 4] {
    let longest = report.pauses.iter().max_by_key(|pause| pause.seconds);
    [
        number(report.rpo.records),
        report.rpo.predicted_records.map_or("some".to_owned(), number),
        report.rto.to_string(),
        longest.and_then(|pause| pause.predicted_seconds).map_or("no limit".to_owned(), |bound| bound.to_string()),
    ]
}
