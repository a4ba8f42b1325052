//! The reference of metrics.

use super::markdown::{Page, code, code_list, escape};
use protocol::metrics::{BROKERS, CONNECTIONS, CONTROLLERS, Metric};

const HEADER: [&str; 4] = ["metric", "type", "labels", "meaning"];

pub(super) fn page() -> Page {
    let mut page = Page::new("Metrics", "protocol/src/metrics.rs");
    page.paragraph(
        "Each node serves its metrics for Prometheus at `/metrics` on its `metrics.listen` address. Many counters appear only when \
         there is something to count. [Alerts](../operations/alerts.md) explains the rules that are based on them.",
    );
    page.heading(2, "Brokers");
    page.paragraph(
        "A shard is one of the threads among which a broker divides its partitions. For the value of the whole broker, sum over the \
         label `shard`, as in `sum without (shard) (seawall_broker_leader_count)`.",
    );
    page.table(HEADER, BROKERS.iter().map(row));
    page.heading(2, "Controllers");
    page.paragraph(
        "Every controller reports the counts of the whole cluster, so take their maximum and not their sum.",
    );
    page.table(HEADER, CONTROLLERS.iter().map(row));
    page.heading(2, "Connections and certificates");
    page.paragraph(
        "Both roles report these. The label `listener` is `client`, `client-NAME` (a further listener) or `internal` on a broker, \
         `controller` on a controller, and `metrics` on both.",
    );
    page.table(HEADER, CONNECTIONS.iter().map(row));
    page
}

fn row(metric: &Metric) -> [String; 4] {
    [code(metric.name), metric.kind.name().to_owned(), code_list(metric.labels.iter().copied()), escape(metric.help)]
}
