//! Statistics of measured times. Pure.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use serde::Serialize;
use std::time::Duration;

/// A distribution of times, in milliseconds.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Distribution {
    pub count: usize,
    pub min_ms: f64,
    pub p50_ms: f64,
    pub p90_ms: f64,
    pub max_ms: f64,
    /// All times, in the order in which they were measured.
    pub each_ms: Vec<f64>,
}

impl Distribution {
    /// The distribution of these times; None if there are none.
    pub fn of(times: &[Duration]) -> Option<Self> {
        let each_ms: Vec<f64> = times.iter().map(|time| (time.as_secs_f64() * 10_000.0).round() / 10.0).collect();
        let mut sorted = each_ms.clone();
        sorted.sort_by(f64::total_cmp);
        let (min_ms, max_ms) = (*sorted.first()?, *sorted.last()?);
        let rank = |percent: usize| sorted[(sorted.len() * percent).div_ceil(100).max(1) - 1];
        Some(Self { count: sorted.len(), min_ms, p50_ms: rank(50), p90_ms: rank(90), max_ms, each_ms })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_measured_values() {
        let times: Vec<Duration> = (1..=20).rev().map(Duration::from_millis).collect();
        let figures = Distribution::of(&times).expect("twenty times");
        assert_eq!((figures.min_ms, figures.p50_ms, figures.p90_ms, figures.max_ms), (1.0, 10.0, 18.0, 20.0));
        assert_eq!(figures.each_ms[0], 20.0);
        assert_eq!(Distribution::of(&[]), None);
        let one = Distribution::of(&[Duration::from_millis(7)]).expect("one time");
        assert_eq!((one.p50_ms, one.max_ms), (7.0, 7.0));
    }
}
