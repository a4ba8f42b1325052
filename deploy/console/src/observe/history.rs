//! The last hour of the figures that charts show, in bounded memory. Pure: times are arguments.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::census::{Census, Traffic};
use super::overview::Overview;
use crate::limits::{HISTORY_MS, HISTORY_SERIES_MAX, HISTORY_STEP_MS};
use protocol::ids::Millis;
use serde::Serialize;
use std::collections::{BTreeMap, VecDeque};

const POINTS_MAX: usize = (HISTORY_MS / HISTORY_STEP_MS) as usize;

const TOPIC: [&str; 4] = ["records_per_second", "bytes_in_per_second", "bytes_out_per_second", "bytes"];
const GROUP: [&str; 2] = ["lag", "records_per_second"];
const CLUSTER: [&str; 11] = [
    "records_per_second",
    "bytes_in_per_second",
    "bytes_out_per_second",
    "bytes",
    "lag",
    "under_replicated",
    "offline_partitions",
    "active_brokers",
    "link_lag_records",
    "link_rpo_seconds",
    "backup_rpo_seconds",
];

/// `N` figures at each point in time, oldest first. NaN stands for unknown.
#[derive(Debug, Default)]
struct Series<const N: usize> {
    points: VecDeque<(Millis, [f32; N])>,
    /// When its chart was last asked for.
    shown: Millis,
}

/// A series as the API has it.
#[derive(Debug, Serialize)]
pub(crate) struct Chart {
    now_ms: u64,
    gap_ms: u64,
    times_ms: Vec<u64>,
    /// JSON has null for NaN.
    series: BTreeMap<&'static str, Vec<f32>>,
}

/// The present by the clock of the points, and in ms since 1970.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Now {
    pub(crate) mono: Millis,
    pub(crate) wall: u64,
}

impl<const N: usize> Series<N> {
    fn push(&mut self, now: Millis, figures: [Option<f64>; N]) {
        if self.points.len() >= POINTS_MAX {
            self.points.pop_front();
        }
        self.points.push_back((now, figures.map(|figure| figure.map_or(f32::NAN, |figure| figure as f32))));
    }

    fn chart(&self, names: [&'static str; N], now: Now) -> Chart {
        let points = self.points.iter().filter(|(at, _)| at + HISTORY_MS >= now.mono);
        let times_ms = points.clone().map(|(at, _)| (now.wall + at).saturating_sub(now.mono)).collect();
        let column = |(column, name)| (name, points.clone().map(|(_, figures)| figures[column]).collect());
        let series = (0..N).zip(names).map(column).collect();
        Chart { now_ms: now.wall, gap_ms: 3 * HISTORY_STEP_MS, times_ms, series }
    }
}

/// The series of at most [`HISTORY_SERIES_MAX`] topics or groups. One that is looked at takes the place of one that is not.
#[derive(Debug, Default)]
struct Named<const N: usize>(BTreeMap<String, Series<N>>);

impl<const N: usize> Named<N> {
    fn record<'a>(&mut self, now: Millis, all: impl Iterator<Item = (&'a str, [Option<f64>; N])>) {
        let used = |series: &Series<N>| series.points.back().map_or(0, |(at, _)| *at).max(series.shown);
        self.0.retain(|_, series| used(series) + HISTORY_MS >= now);
        for (name, figures) in all {
            if let Some(series) = self.0.get_mut(name) {
                series.push(now, figures);
            } else if self.0.len() < HISTORY_SERIES_MAX {
                self.0.entry(name.to_owned()).or_default().push(now, figures);
            }
        }
    }

    fn show(&mut self, name: &str, now: Millis) -> &Series<N> {
        if self.0.len() >= HISTORY_SERIES_MAX
            && !self.0.contains_key(name)
            && let Some(unused) = self.0.iter().min_by_key(|(_, series)| series.shown).map(|(name, _)| name.clone())
        {
            self.0.remove(&unused);
        }
        let series = self.0.entry(name.to_owned()).or_default();
        series.shown = now;
        series
    }
}

#[derive(Debug, Default)]
pub(crate) struct History {
    cluster: Series<{ CLUSTER.len() }>,
    topics: Named<{ TOPIC.len() }>,
    groups: Named<{ GROUP.len() }>,
}

fn of_traffic(traffic: Traffic) -> [Option<f64>; 4] {
    let bytes = traffic.bytes.map(|bytes| bytes as f64);
    [traffic.records_per_second, traffic.bytes_in_per_second, traffic.bytes_out_per_second, bytes]
}

/// The last six figures of [`CLUSTER`]. Of several links, the lag is the sum and the RPO is the worst.
fn of_overview(overview: &Overview) -> [Option<f64>; 6] {
    let Overview { cluster, health, .. } = overview;
    // Without a controller these are not measured, but as last seen.
    let counted = |count: f64| overview.has_controller().then_some(count);
    let active = cluster.brokers.iter().filter(|broker| broker.state == "active").count();
    [
        counted(cluster.under_replicated.into()),
        counted(cluster.offline_partitions.into()),
        counted(active as f64),
        health.links.iter().filter_map(|link| link.lag_records).map(|lag| lag as f64).reduce(|one, other| one + other),
        health.links.iter().filter_map(|link| link.rpo_seconds).reduce(f64::max),
        health.backup.as_ref().and_then(|backup| backup.rpo_seconds),
    ]
}

impl History {
    pub(crate) fn record(&mut self, now: Millis, census: Option<&Census>, overview: Option<&Overview>) {
        let mut figures = [None; CLUSTER.len()];
        if let Some(census) = census {
            figures[..4].copy_from_slice(&of_traffic(Traffic::sum(census.topics.iter().map(|topic| topic.traffic))));
            let lags = census.groups.iter().filter(|group| !group.readings.is_empty());
            figures[4] = lags.map(|group| group.lag).sum::<Option<u64>>().map(|lag| lag as f64);
            let topics = census.catalog.topics.iter().zip(&census.topics);
            self.topics
                .record(now, topics.map(|(topic, measured)| (topic.name.as_str(), of_traffic(measured.traffic))));
            let groups = census.groups.iter();
            self.groups
                .record(now, groups.map(|g| (g.name.as_str(), [g.lag.map(|lag| lag as f64), g.records_per_second])));
        }
        if let Some(overview) = overview {
            figures[5..].copy_from_slice(&of_overview(overview));
        }
        self.cluster.push(now, figures);
    }

    pub(crate) fn forget_overviews(&mut self) {
        self.cluster.points.iter_mut().for_each(|(_, figures)| figures[5..].fill(f32::NAN));
    }

    pub(crate) fn of_cluster(&self, now: Now) -> Chart {
        self.cluster.chart(CLUSTER, now)
    }

    pub(crate) fn of_topic(&mut self, name: &str, now: Now) -> Chart {
        self.topics.show(name, now.mono).chart(TOPIC, now)
    }

    pub(crate) fn of_group(&mut self, name: &str, now: Now) -> Chart {
        self.groups.show(name, now.mono).chart(GROUP, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observe::census::tests::census;
    use crate::observe::overview::Witness;
    use crate::views::map::tests::overview;
    use serde_json::json;

    #[test]
    fn an_outage_is_a_gap_and_not_a_zero() {
        let (mut history, census) = (History::default(), census(0, &[(1, 0, 1, 100), (2, 1, 1, 100)], 90, None));
        history.record(1_000, Some(&census), None);
        history.record(11_000, None, None);
        let now = Now { mono: 12_000, wall: 100_000 };
        let chart = serde_json::to_value(history.of_cluster(now)).expect("it is JSON");
        assert_eq!((&chart["times_ms"], &chart["series"]["lag"]), (&json!([89_000, 99_000]), &json!([20.0, null])));
        assert_eq!(history.of_topic("t", now).series["bytes"], [2_000.0]);
    }

    #[test]
    fn memory_is_bounded_and_what_is_looked_at_gets_a_place() {
        let (mut named, names) =
            (Named::<1>::default(), Vec::from_iter((0..2 * HISTORY_SERIES_MAX).map(|n| n.to_string())));
        let last = names.last().expect("there are some");
        named.record(0, names.iter().map(|name| (name.as_str(), [Some(1.0)])));
        assert_eq!((named.show(last, 1).points.len(), named.0.len()), (0, HISTORY_SERIES_MAX));
        for step in 1..=2 * POINTS_MAX as u64 {
            named.record(step * HISTORY_STEP_MS, [(last.as_str(), [Some(1.0)])].into_iter());
        }
        assert_eq!((named.0.len(), named.0[last].points.len()), (1, POINTS_MAX));
    }

    fn series(history: &History, name: &str) -> serde_json::Value {
        json!(history.of_cluster(Now { mono: 0, wall: 0 }).series[name])
    }

    #[test]
    fn counts_that_no_controller_has_confirmed_are_a_gap() {
        let mut history = History::default();
        history.record(0, None, Some(&overview()));
        history.record(1, None, Some(&Overview { witness: Witness::Broker(Box::default()), ..overview() }));
        assert_eq!(series(&history, "active_brokers"), json!([1.0, null]));
        assert_eq!(series(&history, "offline_partitions"), json!([0.0, null]));
    }

    #[test]
    fn the_figures_of_topics_outlive_those_of_the_overview() {
        let (mut history, census) = (History::default(), census(0, &[(1, 0, 1, 100), (2, 1, 1, 100)], 90, None));
        history.record(0, Some(&census), Some(&overview()));
        history.forget_overviews();
        assert_eq!([series(&history, "lag"), series(&history, "under_replicated")], [json!([20.0]), json!([null])]);
    }
}
