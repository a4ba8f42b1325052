//! Measured figures and their goals. Pure.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use crate::output;
use client::cli::cells;
use serde::Serialize;

/// The goal for a figure.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

/// A figure.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(super) struct Goal {
    /// Its name. Scripts find figures by it, so it does not change.
    pub(super) what: String,
    pub(super) measured: f64,
    unit: &'static str,
    /// Its goal, if there is one.
    wanted: Option<Bound>,
    pub(super) met: bool,
}

impl Goal {
    pub(super) fn new(what: impl Into<String>, measured: f64, unit: &'static str, wanted: Option<Bound>) -> Self {
        let met = match wanted {
            Some(Bound::AtLeast(bound)) => measured >= bound,
            Some(Bound::AtMost(bound)) => measured <= bound,
            None => true,
        };
        Self { what: what.into(), measured, unit, wanted, met }
    }
}

pub(super) fn table(goals: &[Goal]) -> String {
    let row = |goal: &Goal| {
        let wanted = match goal.wanted {
            Some(Bound::AtLeast(bound)) => format!(">= {bound}"),
            Some(Bound::AtMost(bound)) => format!("<= {bound}"),
            None => String::new(),
        };
        let verdict = match (goal.wanted, goal.met) {
            (None, _) => "",
            (_, true) => "ok",
            (_, false) => "MISSED",
        };
        cells(&[&goal.what, &shown(goal.measured), &goal.unit, &wanted, &verdict])
    };
    output::table(&["MEASURED", "", "", "GOAL", ""], goals.iter().map(row))
}

/// A number with at least three digits, unless it is whole.
fn shown(value: f64) -> String {
    match value.abs() {
        whole if whole >= 100.0 || whole.fract() == 0.0 => format!("{value:.0}"),
        middle if middle >= 10.0 => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missed_goals_are_marked_and_figures_without_a_goal_are_not() {
        let goals = [
            Goal::new("ratio", 0.7, "", Some(Bound::AtLeast(0.75))),
            Goal::new("cpu", 1.35, "x", Some(Bound::AtMost(1.35))),
            Goal::new("rss", 1234.5, "MiB", None),
        ];
        assert_eq!(goals.iter().map(|goal| goal.met).collect::<Vec<_>>(), [false, true, true]);
        let table = table(&goals);
        assert_eq!((table.matches("MISSED").count(), table.matches("ok").count()), (1, 1), "{table}");
        assert!(table.contains(">= 0.75") && table.contains("1234") && table.contains("0.70"), "{table}");
    }
}
