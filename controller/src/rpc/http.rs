//! The HTTP listener: `/metrics`, `/healthz` (the process runs), `/readyz` (it knows a leader and has applied what is committed).

use super::admin_wire::cluster_counts;
use super::{Context, forecasts};
use crate::decide::health::{Finding, Kind};
use crate::health;
use crate::history_check::HistoryCheck;
use crate::limits::FORECAST_SCRAPE_WAIT;
use crate::metrics as name;
use crate::quorum::{Lead, QuorumStatus};
use axum::Router;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use axum::routing::get;
use std::sync::Arc;
use transport::http::{Render, verdict};

/// Why this controller is not ready. Empty: it is.
pub(crate) fn not_ready(context: &Context) -> Vec<String> {
    let status = context.quorum.status();
    let mut why = Vec::new();
    if status.lead == Lead::Nobody {
        why.push("no quorum leader is known".to_owned());
    }
    if let Some(lost) = context.decider.lost_changes() {
        why.push(HistoryCheck::refusal(&lost).message);
    } else if matches!(status.lead, Lead::Me { .. }) && !context.decider.is_active() {
        why.push("this controller leads and has not passed the read barrier".to_owned());
    }
    if context.decider.is_active() && !context.decider.may_read() {
        why.push("this controller leads, and no majority of the voters has answered it lately".to_owned());
    }
    if status.applied < status.committed {
        why.push(format!("applied {:?} of {:?} committed entries", status.applied, status.committed));
    }
    if !context.feed.image().cluster.is_formed() {
        why.push("the cluster is not formed".to_owned());
    }
    why
}

/// Sets the gauges.
pub(crate) fn report(context: &Context, found: &[Finding]) {
    let image = context.feed.image();
    let counts = cluster_counts(&image);
    let set = |name: &'static str, value: f64| metrics::gauge!(name).set(value);
    set(name::ACTIVE_CONTROLLER_COUNT, f64::from(u8::from(context.decider.may_read())));
    set(name::BROKER_COUNT, image.brokers.iter().count() as f64);
    set(name::FENCED_BROKER_COUNT, image.brokers.iter().filter(|b| b.is_fenced()).count() as f64);
    set(name::TOPIC_COUNT, f64::from(counts.topics));
    set(name::PARTITION_COUNT, f64::from(counts.partitions));
    set(name::OFFLINE_PARTITIONS, f64::from(counts.offline));
    set(name::UNDER_REPLICATED_PARTITIONS, f64::from(counts.under_replicated));
    set(name::UNDER_MIN_ISR_PARTITIONS, f64::from(counts.under_min_isr));
    set(name::DEGRADED_PARTITIONS, f64::from(counts.degraded));
    set(name::LOST_DATA_CENTRES, image.cluster.lost_dcs.len() as f64);
    let (free, total) = context.quorum.disk_space();
    set(name::DISK_FREE_BYTES, free as f64);
    set(name::DISK_TOTAL_BYTES, total as f64);
    set(name::PREFERRED_REPLICA_IMBALANCE, f64::from(counts.not_preferred));
    set(name::METADATA_APPLIED_BATCH, image.batch_no.0 as f64);
    for kind in Kind::ALL {
        let count = found.iter().filter(|finding| finding.kind == *kind).count();
        let labels = [("kind", kind.name()), ("severity", kind.severity().name())];
        metrics::gauge!(name::HEALTH_FINDINGS, &labels).set(count as f64);
    }
    report_raft(&context.quorum.status());
}

fn report_raft(status: &QuorumStatus) {
    let set = |name: &'static str, value: Option<u64>| metrics::gauge!(name).set(value.unwrap_or(0) as f64);
    set(name::RAFT_TERM, Some(status.term));
    set(name::RAFT_LOG_INDEX, status.last_index);
    set(name::RAFT_COMMIT_INDEX, status.committed);
    set(name::RAFT_APPLIED_INDEX, status.applied);
    set(name::RAFT_SNAPSHOT_INDEX, status.snapshot);
    set(name::RAFT_PURGED_INDEX, status.purged);
}

/// The pages.
pub(crate) fn router(context: &Arc<Context>, render: Render) -> Router {
    let (measured, ready) = (Arc::clone(context), Arc::clone(context));
    Router::new()
        .route("/readyz", get(move || std::future::ready(verdict("ready", not_ready(&ready), &[]))))
        .route("/metrics", get(move || metrics_page(Arc::clone(&measured), Arc::clone(&render))))
}

async fn metrics_page(context: Arc<Context>, render: Render) -> Result<impl IntoResponse, StatusCode> {
    // Only the active controller knows enough of the nodes to judge.
    let found = match context.decider.may_read() {
        true => health::findings(&context).await.unwrap_or_default(),
        false => Vec::new(),
    };
    let sites = match context.decider.may_read() {
        true => forecasts::describe(&context, String::new(), FORECAST_SCRAPE_WAIT).await.unwrap_or_default().sites,
        false => Vec::new(),
    };
    // Scans every partition, so it must not run on the threads that answer heartbeats.
    let page = transport::machine::blocking(move || {
        report(&context, &found);
        render() + &forecasts::metrics_text(&sites)
    });
    let page = page.await.map_err(|_| StatusCode::SERVICE_UNAVAILABLE)?;
    Ok(([("content-type", "text/plain; version=0.0.4")], page))
}
