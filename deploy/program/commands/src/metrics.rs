//! Metrics of a node: collects what its code records with the `metrics` macros, and renders the page for Prometheus.

use crate::limits::METRICS_PAGE_AGE;
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder};
use parking_lot::Mutex;
use protocol::metrics::Kind;
use std::sync::Arc;
use std::time::{Duration, Instant};
use transport::http::Render;

/// Upper bounds of latency histograms, in seconds: from an append to the page cache (0.2 ms) to the failure of a node (seconds).
const SECONDS_BUCKETS: [f64; 16] =
    [0.0002, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.4, 0.8, 1.5, 3.0, 10.0, 30.0];

/// How often samples are added to the histograms. Otherwise they would use memory until the page is rendered.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Starts to collect the metrics of this process.
pub(crate) fn install() -> Result<Render, String> {
    let builder = PrometheusBuilder::new()
        .set_buckets_for_metric(Matcher::Suffix("_seconds".to_owned()), &SECONDS_BUCKETS)
        .map_err(|error| error.to_string())?;
    let recorder = builder.build_recorder();
    let handle = recorder.handle();
    metrics::set_global_recorder(recorder).map_err(|error| error.to_string())?;
    describe();
    let upkeep = handle.clone();
    std::thread::Builder::new()
        .name("metrics-upkeep".to_owned())
        .spawn(move || {
            loop {
                std::thread::sleep(UPKEEP_INTERVAL);
                upkeep.run_upkeep();
            }
        })
        .map_err(|error| error.to_string())?;
    let page = Page::default();
    Ok(Arc::new(move || page.at(Instant::now(), || handle.render())))
}

/// Gives each metric its HELP text.
fn describe() {
    for metric in protocol::metrics::all() {
        match metric.kind {
            Kind::Counter => metrics::describe_counter!(metric.name, metric.help),
            Kind::Gauge => metrics::describe_gauge!(metric.name, metric.help),
            Kind::Histogram | Kind::Summary => metrics::describe_histogram!(metric.name, metric.help),
        }
    }
}

/// The last rendered page, and when it was rendered.
#[derive(Debug, Default)]
struct Page(Mutex<Option<(Instant, String)>>);

impl Page {
    /// The last page if it is recent enough, else a new one. Concurrent requests wait for the same page.
    fn at(&self, now: Instant, render: impl FnOnce() -> String) -> String {
        let mut last = self.0.lock();
        match &*last {
            Some((when, page)) if now.saturating_duration_since(*when) < METRICS_PAGE_AGE => page.clone(),
            _ => last.insert((now, render())).1.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_served_again_until_it_is_old() {
        let (page, begin) = (Page::default(), Instant::now());
        assert_eq!(page.at(begin, || "first".to_owned()), "first");
        assert_eq!(page.at(begin + METRICS_PAGE_AGE / 2, || unreachable!("the last page is recent")), "first");
        assert_eq!(page.at(begin + METRICS_PAGE_AGE, || "second".to_owned()), "second");
    }

    #[test]
    fn the_page_has_counters_and_histograms() {
        let render = super::install().expect("no other test of this crate installs one");
        metrics::counter!("seawall_test_total").increment(2);
        metrics::histogram!("seawall_test_seconds").record(0.003);
        let page = render();
        assert!(page.contains("seawall_test_total 2"), "{page}");
        assert!(page.contains("seawall_test_seconds_bucket{le=\"0.005\"} 1"), "{page}");
    }
}
