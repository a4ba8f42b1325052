//! The faults of `seawall bench failover`, what Seawall promises for each, and what was measured. Pure.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::stats::Distribution;
use crate::output;
use clap::ValueEnum;
use client::cli::cells;
use serde::Serialize;
use std::time::Duration;

/// A kind of fault. All happen in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Scenario {
    /// Kill the leader of a partition
    LeaderKill,
    /// Kill an in-sync follower of a partition
    FollowerKill,
    /// Kill the active controller
    ControllerKill,
    /// Kill the active controller, and a broker in its data centre that leads a partition
    DcKill,
    /// Freeze the leader of a partition
    LeaderPause,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Figure {
    /// Time from the fault until a write to the partition that was sent after it is acknowledged.
    NextWrite,
    /// Longest time between two acknowledgements of the partition.
    AckGap,
    /// Longest time between two acknowledgements of any partition.
    WorstAckGap,
    /// Time from the fault until a topic is created.
    NextTopicCreate,
}

/// What Seawall promises for a figure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(super) struct Promise {
    /// Limit of the median, if there is one.
    p50_ms: Option<u32>,
    /// Limit of all times.
    max_ms: u32,
}

impl Scenario {
    /// What is measured, and what Seawall promises for the session timeout of the cluster.
    pub(super) fn figures(self, session_timeout_ms: u32) -> Vec<(Figure, Promise)> {
        let failover = Promise { p50_ms: Some(700), max_ms: 3000 };
        let at_most = |max_ms| Promise { p50_ms: None, max_ms };
        match self {
            Scenario::LeaderKill => vec![(Figure::NextWrite, failover)],
            Scenario::FollowerKill => vec![(Figure::AckGap, failover)],
            Scenario::ControllerKill => {
                vec![(Figure::NextTopicCreate, at_most(2000)), (Figure::WorstAckGap, at_most(500))]
            }
            Scenario::DcKill => vec![(Figure::NextWrite, at_most(3000))],
            Scenario::LeaderPause => vec![(Figure::NextWrite, at_most(session_timeout_ms + 1000))],
        }
    }

    /// Its name on the command line.
    pub(super) fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

#[derive(Debug, Serialize)]
struct Row {
    scenario: Scenario,
    figure: Figure,
    measured: Distribution,
    target: Promise,
    met: bool,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct Outcome {
    rows: Vec<Row>,
    pub(super) acknowledged: u64,
    pub(super) failed: u64,
}

impl Outcome {
    /// Adds a figure, unless there are no times.
    pub(super) fn add(&mut self, scenario: Scenario, figure: Figure, target: Promise, times: &[Duration]) {
        let Some(measured) = Distribution::of(times) else { return };
        let within = |value: f64, bound: u32| value <= f64::from(bound);
        let met =
            within(measured.max_ms, target.max_ms) && target.p50_ms.is_none_or(|bound| within(measured.p50_ms, bound));
        self.rows.push(Row { scenario, figure, measured, target, met });
    }

    pub(super) fn met(&self) -> bool {
        self.rows.iter().all(|row| row.met)
    }

    pub(super) fn table(&self) -> String {
        let row = |row: &Row| {
            let figure = match row.figure {
                Figure::NextWrite => "next acknowledged write",
                Figure::AckGap => "longest gap of acks=all",
                Figure::WorstAckGap => "longest gap, any partition",
                Figure::NextTopicCreate => "next topic create",
            };
            let p50 = row.target.p50_ms.map(|p50| format!("p50 <= {p50}, ")).unwrap_or_default();
            let promised = format!("{p50}max <= {}", row.target.max_ms);
            let Distribution { count, min_ms, p50_ms, p90_ms, max_ms, .. } = row.measured;
            let [min, p50, p90, max] = [min_ms, p50_ms, p90_ms, max_ms].map(|ms| format!("{ms:.0}"));
            let verdict = if row.met { "ok" } else { "MISSED" };
            cells(&[&row.scenario.name(), &figure, &count, &min, &p50, &p90, &max, &promised, &verdict])
        };
        let head = ["SCENARIO", "MEASURED", "N", "MIN ms", "P50 ms", "P90 ms", "MAX ms", "PROMISED", ""];
        let table = output::table(&head, self.rows.iter().map(row));
        format!("{table}\n{} writes acknowledged, {} failed", self.acknowledged, self.failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_scenarios_have_figures_and_promises() {
        for scenario in Scenario::value_variants() {
            let figures = scenario.figures(2000);
            assert!(!figures.is_empty() && figures.iter().all(|(_, target)| target.max_ms > 0), "{}", scenario.name());
        }
        assert_eq!(Scenario::LeaderPause.figures(2000)[0].1.max_ms, 3000);
    }

    #[test]
    fn missed_promises_are_marked() {
        let mut outcome = Outcome::default();
        let target = Promise { p50_ms: Some(10), max_ms: 20 };
        let ms = |ms: &[u64]| ms.iter().map(|ms| Duration::from_millis(*ms)).collect::<Vec<_>>();
        outcome.add(Scenario::LeaderKill, Figure::NextWrite, target, &ms(&[5, 10, 20]));
        assert!(outcome.met());
        outcome.add(Scenario::LeaderKill, Figure::NextWrite, target, &ms(&[11, 12]));
        outcome.add(Scenario::LeaderKill, Figure::NextWrite, target, &ms(&[1, 2, 21]));
        outcome.add(Scenario::LeaderKill, Figure::NextWrite, target, &[]);
        assert_eq!(outcome.rows.iter().map(|row| row.met).collect::<Vec<_>>(), [true, false, false]);
        assert!(outcome.table().contains("MISSED"));
    }
}
