//! Tasks of the control runtime: metadata feed, lifecycle, requests to the controller, HTTP. They are apart
//! from the shards, so that a broker under load does not lose its lease.

use protocol::ids::{BrokerEpoch, BrokerId};
use protocol::metadata::brokers::BrokerState;
use protocol::rpc::convert;
use protocol::rpc::pb::admin::v1::DescribeQuorumRequest;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;
use transport::channel::admin_client;
use transport::dns;
use transport::http::{Render, serve};
use transport::socket::Socket;

use super::StartError;
use crate::limits;
use crate::node::http::{Pages, router};
use broker_engine::metadata::images::Images;
use broker_engine::shard::controller_queue::ControllerQueueEnd;
use broker_membership::controller_requests::send_all;
use broker_membership::controllers::{CallOptions, Controllers};
use broker_membership::lifecycle::rejoining::Rejoining;
use broker_membership::lifecycle::state::Phase;
use broker_membership::lifecycle::task::{LifecycleParts, LifecycleTask};
use broker_membership::metadata_follower::Follower;
use broker_requests::scout::Scout;

pub(super) struct Tasks {
    pub(super) lifecycle: JoinHandle<bool>,
    pub(super) registered: watch::Receiver<Option<BrokerEpoch>>,
    pub(super) phase: watch::Receiver<Phase>,
    pub(super) rejoining: watch::Receiver<Rejoining>,
}

pub(super) fn start(
    parts: LifecycleParts,
    queue: ControllerQueueEnd,
    http: Socket,
    render: Render,
    health: HealthReporter,
    scout: Scout,
) -> Result<Tasks, StartError> {
    let (me, timers, handles) = (parts.registrant.me, parts.timers, parts.handles.clone());
    let (registered, phase) = (parts.registered.subscribe(), parts.phase.subscribe());
    let follower = Follower {
        cluster_id: parts.data.identity().cluster_id,
        data: parts.data.clone(),
        node: me,
        controllers: handles.controllers.clone(),
        images: handles.images.clone(),
        change_source: parts.change_source.clone(),
        patience: Duration::from_millis(timers.session_timeout_ms),
        shards: handles.shards.clone(),
        halt: parts.halt.clone(),
    };
    tokio::spawn(follower.run(handles.stop.clone()));
    tokio::spawn(send_all(queue, me, registered.clone(), handles.clone()));
    tokio::spawn(log_stalls(handles.vitals.stuck()));
    tokio::spawn(watch_shutdown(me, handles.images.clone(), registered.clone(), handles.stop_asked.clone()));
    tokio::spawn(learn_voters(handles.controllers.clone(), scout.clone(), handles.stop.clone()));
    let prefetching = prefetch_addresses(handles.controllers.clone(), handles.images.clone());
    tokio::spawn(handles.stop.clone().run_until_cancelled_owned(prefetching));
    tokio::spawn(scout.clone().run(me, handles.clone(), timers));
    tokio::spawn(report_health(health, phase.clone()));
    let http = http.listen()?;
    let pages = Pages {
        me,
        render,
        phase: phase.clone(),
        images: handles.images,
        lease: handles.lease,
        vitals: handles.vitals,
        patience_ms: timers.session_timeout_ms.saturating_sub(timers.lease_ms),
        findings: parts.findings.subscribe(),
        scout,
    };
    tokio::spawn(serve(http, router(pages), Box::pin(handles.stop.cancelled_owned())));
    let rejoining = parts.rejoining.subscribe();
    Ok(Tasks { lifecycle: tokio::spawn(LifecycleTask::new(parts).run()), registered, phase, rejoining })
}

/// Keeps the addresses of all nodes at hand. After a failure this broker dials some for the first time, and DNS may be gone too.
async fn prefetch_addresses(controllers: Controllers, images: Arc<Images>) {
    loop {
        controllers.all().iter().for_each(|controller| dns::prefetch(&controller.host));
        images.load().brokers.iter().for_each(|broker| dns::prefetch(&broker.internal.host));
        tokio::time::sleep(transport::limits::DNS_REUSE).await;
    }
}

/// Stops the broker if the image says that an operator has shut it down or removed it.
async fn watch_shutdown(
    me: BrokerId,
    images: Arc<Images>,
    registered: watch::Receiver<Option<BrokerEpoch>>,
    stop_asked: CancellationToken,
) {
    let mut applied = images.subscribe();
    let mut was_known = false;
    loop {
        let ours = *registered.borrow();
        let image = images.load();
        let known = image.brokers.get(me);
        let state = known.filter(|b| Some(b.epoch) == ours).map(|b| b.state);
        let removed = was_known && known.is_none();
        if removed {
            tracing::warn!(
                "this broker was removed from the cluster; if it is started again it registers as a new one"
            );
        }
        if removed || state == Some(BrokerState::ShuttingDown) {
            return stop_asked.cancel();
        }
        was_known |= state.is_some();
        tokio::select! {
            () = stop_asked.cancelled() => return,
            changed = applied.changed() => if changed.is_err() { return },
        }
    }
}

/// Logs for the watchdog, which must not wait for a log file on a disk that hangs.
async fn log_stalls(mut stuck: watch::Receiver<bool>) {
    while stuck.changed().await.is_ok() {
        let is_stuck = *stuck.borrow_and_update();
        if is_stuck {
            tracing::error!("a shard hangs, probably on the disk: all connections are closed until it runs again");
        } else {
            tracing::info!("all shards run again: connections are accepted");
        }
    }
}

/// Learns of controllers that joined since the configuration was written.
async fn learn_voters(controllers: Controllers, scout: Scout, stop: CancellationToken) {
    let mut tick = tokio::time::interval(Duration::from_millis(limits::VOTERS_REFRESH_MS));
    let options = CallOptions::question(Duration::from_millis(limits::VOTERS_REFRESH_MS));
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = tick.tick() => {}
        }
        let answer = controllers.call(options, |calls| {
            let mut client = admin_client(calls.channel());
            async move { client.describe_quorum(DescribeQuorumRequest {}).await }
        });
        let Ok(answer) = answer.await else { continue };
        scout.remember(&answer);
        let endpoints: Vec<_> = answer.voters.into_iter().map(|v| convert::endpoint("endpoint", v.endpoint)).collect();
        endpoints.iter().flatten().for_each(|endpoint| controllers.learn(endpoint.clone()));
        // Ignore the list during a joint configuration, when departing voters can still be elected.
        let voters: Result<Vec<_>, _> = endpoints.into_iter().collect();
        if let Ok(voters) = voters
            && answer.answered_by_leader
            && !answer.joint
        {
            controllers.set_voters(voters);
        }
    }
}

async fn report_health(reporter: HealthReporter, mut phase: watch::Receiver<Phase>) {
    loop {
        let serving = *phase.borrow_and_update() == Phase::Active;
        let status = if serving { ServingStatus::Serving } else { ServingStatus::NotServing };
        reporter.set_service_status("", status).await;
        if phase.changed().await.is_err() {
            return;
        }
    }
}
