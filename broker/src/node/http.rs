//! The HTTP listener of a broker: `/metrics`, `/healthz` (the process runs), `/readyz` (caught up and unfenced),
//! `/insync` (its replicas are in sync, too). All pages are plain text.

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use protocol::ids::{BrokerId, Millis, TopicPartition};
use protocol::metadata::image::MetadataImage;
use std::sync::Arc;
use tokio::sync::watch;
use transport::http::{Render, verdict};

use engine::metadata::images::Images;
use engine::time::lease_cell::LeaseCell;
use membership::lifecycle::state::Phase;
use replica::lease::Now;

#[derive(Clone)]
pub(crate) struct Pages {
    pub(crate) me: BrokerId,
    pub(crate) render: Render,
    pub(crate) phase: watch::Receiver<Phase>,
    pub(crate) images: Arc<Images>,
    pub(crate) lease: LeaseCell,
    /// How long an active broker without a lease counts as ready.
    pub(crate) patience_ms: Millis,
    /// What the active controller finds wrong with the broker. The broker still reports ready, because a load balancer
    /// that removed it would make matters worse.
    pub(crate) findings: watch::Receiver<Vec<String>>,
}

pub(crate) fn router(pages: Pages) -> Router {
    Router::new()
        .route("/metrics", get(metrics))
        .route("/readyz", get(ready))
        .route("/insync", get(in_sync))
        .with_state(pages)
}

async fn metrics(State(pages): State<Pages>) -> String {
    (pages.render)()
}

async fn ready(State(pages): State<Pages>) -> (StatusCode, String) {
    verdict("ready", pages.not_ready(), &pages.findings.borrow())
}

/// `/insync`, which a supervisor must check before it stops the next broker. It is separate from `/readyz` because a
/// broker is ready before its replicas have caught up, and one of them may never do so.
async fn in_sync(State(pages): State<Pages>) -> (StatusCode, String) {
    let mut reasons = pages.not_ready();
    match behind(&pages.images.load(), pages.me) {
        0 => {}
        count => reasons.push(format!("{count} replicas are not in sync")),
    }
    verdict("in sync", reasons, &[])
}

impl Pages {
    fn not_ready(&self) -> Vec<String> {
        let why = match *self.phase.borrow() {
            Phase::Active => return without_lease(self.lease.now(), self.patience_ms).into_iter().collect(),
            Phase::Recovering => "recovering: directories are being opened, or no metadata has arrived",
            Phase::Registering => "registering with the active controller",
            Phase::CatchingUp => "catching up: its restart proof or its image is not complete",
            Phase::Waiting => "waiting to be unfenced",
            Phase::ShuttingDown => "shutting down",
            Phase::Stopped => "stopped",
        };
        vec![format!("broker is {why}")]
    }
}

/// Why an active broker is not ready, if it has had no lease for too long. A broker that is cut off still believes that
/// it is active, since that is what it last heard. After a session timeout without renewal, it may have been fenced.
fn without_lease(now: Now, patience_ms: Millis) -> Option<String> {
    let over = now.at.saturating_sub(now.lease.valid_until);
    let why = "no active controller answers it, or its metadata is behind; it may have been fenced";
    (over >= patience_ms).then(|| format!("broker has had no lease for {over} ms: {why}"))
}

/// Replicas outside of their ISR, without those that a reassignment is still copying.
fn behind(image: &MetadataImage, me: BrokerId) -> usize {
    let is_behind =
        |at: &TopicPartition| image.topics.partition(*at).is_some_and(|p| !p.isr.contains(&me) && !p.is_copying(me));
    image.topics.replicas_on(me).filter(is_behind).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use engine::testing::{at, image};
    use protocol::metadata::draft::Fold;
    use protocol::metadata::record::{Fact, PartitionChange, PartitionsChanged};
    use replica::lease::Lease;

    #[test]
    fn a_broker_that_was_cut_off_is_not_ready_once_its_session_may_be_over() {
        let lease = Lease { valid_until: 10_000, grace_until: 600_000 };
        assert_eq!(without_lease(Now { at: 9_000, lease }, 1_600), None);
        assert_eq!(
            without_lease(Now { at: 11_599, lease }, 1_600),
            None,
            "a failover of the controllers takes this long"
        );
        assert!(without_lease(Now { at: 11_600, lease }, 1_600).is_some_and(|why| why.contains("1600 ms")));
    }

    #[test]
    fn a_replica_out_of_its_isr_counts_as_behind() {
        let mut image = image();
        let all = image.topics.replicas_on(BrokerId(2)).count();
        assert_eq!((behind(&image, BrokerId(1)), behind(&image, BrokerId(2))), (0, 0));
        let place = at(10, 0);
        let isr = Some(vec![BrokerId(1)]);
        let changes = vec![PartitionChange { partition: place.partition, isr, ..PartitionChange::default() }];
        image.fold(&Fact::PartitionsChanged(PartitionsChanged { topic: place.topic, changes }));
        assert_eq!((behind(&image, BrokerId(1)), behind(&image, BrokerId(2))), (0, 1), "of {all}");
    }
}
