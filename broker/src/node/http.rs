//! The HTTP listener of a broker: `/metrics`, `/healthz` (the process runs), `/readyz` (clients may be sent here),
//! `/insync` (the next broker may be stopped). All pages are plain text.

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use protocol::ids::{BrokerId, Millis, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::topics::Partition;
use std::sync::Arc;
use tokio::sync::watch;
use transport::http::{Render, verdict};

use super::readiness::{cut_off, is_current, without_lease};
use broker_engine::metadata::images::Images;
use broker_engine::time::lease_cell::LeaseCell;
use broker_engine::vitals::Monitor;
use broker_membership::lifecycle::state::Phase;
use broker_requests::scout::Scout;

#[derive(Clone)]
pub(crate) struct Pages {
    pub(crate) me: BrokerId,
    pub(crate) render: Render,
    pub(crate) phase: watch::Receiver<Phase>,
    pub(crate) images: Arc<Images>,
    pub(crate) lease: LeaseCell,
    pub(crate) vitals: Arc<Monitor>,
    /// For how long a lease may lapse while the controllers replace their leader.
    pub(crate) patience_ms: Millis,
    /// What the active controller finds wrong with the broker. The broker still reports ready, because a load balancer
    /// that removed it would make matters worse.
    pub(crate) findings: watch::Receiver<Vec<String>>,
    pub(crate) scout: Scout,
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
    let (mut reasons, phase, now) = (pages.not_ready(), *pages.phase.borrow(), pages.lease.now());
    let mut notes = pages.findings.borrow().clone();
    notes.retain(|finding| is_current(finding, pages.me, phase));
    if let Some(lapse) = without_lease(now, pages.patience_ms).filter(|_| phase == Phase::Active) {
        // No controller keeps the findings up to date.
        notes = vec![lapse];
        reasons.extend(cut_off(now, &pages.scout.latest()));
    }
    verdict("ready", reasons, &notes)
}

/// `/insync`, which a supervisor must check before it stops the next broker. It is separate from `/readyz` because a
/// broker is ready before its replicas have caught up, and one of them may never do so. It also needs a
/// lease: without controllers, a broker that is stopped cannot come back.
async fn in_sync(State(pages): State<Pages>) -> (StatusCode, String) {
    let mut reasons = pages.not_ready();
    reasons
        .extend(without_lease(pages.lease.now(), pages.patience_ms).filter(|_| *pages.phase.borrow() == Phase::Active));
    match behind(&pages.images.load(), pages.me) {
        0 => {}
        1 => reasons.push("1 replica is not in sync".to_owned()),
        count => reasons.push(format!("{count} replicas are not in sync")),
    }
    verdict("in sync", reasons, &[])
}

impl Pages {
    fn not_ready(&self) -> Vec<String> {
        if self.vitals.is_stuck() {
            return vec!["broker is stuck: a shard hangs, probably on the disk, so it refuses connections".to_owned()];
        }
        let why = match *self.phase.borrow() {
            Phase::Active => return Vec::new(),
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

/// Replicas outside of their ISR, without observers and those that a reassignment is still copying.
fn behind(image: &MetadataImage, me: BrokerId) -> usize {
    let is_missing = |p: &Partition| p.replicas.contains(&me) && !p.isr.contains(&me) && !p.is_copying(me);
    let is_behind = |at: &TopicPartition| image.topics.partition(*at).is_some_and(is_missing);
    image.topics.replicas_on(me).filter(is_behind).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_engine::testing::{at, image};
    use protocol::metadata::draft::Fold;
    use protocol::metadata::record::{Fact, PartitionChange, PartitionsChanged};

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
