//! Runs the balancer while this controller is active: plans on a thread of its own, and hands the next steps to the decider.
//!
//! Neither the decider nor the sessions' lock is held while a plan is made, so planning delays no election and no heartbeat.

use crate::decide::balance::describe::describe;
use crate::decide::balance::{self, Mode, Plan, Reason, Snapshot, Stuck};
use crate::decide::command::Command;
use crate::limits::{
    BALANCE_IDLE_MAX, BALANCE_IDLE_PER_REPLICA, BALANCE_PLAN_INTERVAL, BALANCE_REST_FACTOR, BALANCE_STEP_INTERVAL,
};
use crate::metrics as name;
use crate::rpc::Context;
use parking_lot::Mutex;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BatchNo, Millis};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::convert;
use protocol::rpc::pb::admin::v1::DescribeBalanceResponse;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use transport::machine;

#[derive(Default)]
pub(crate) struct Balancer {
    current: Planner,
    /// What `seawall balance plan` shows. It is never carried out.
    preview: Planner,
}

/// The latest plan of one kind.
#[derive(Default)]
struct Planner {
    /// Held while a plan is made, so that there is one at a time.
    turn: tokio::sync::Mutex<()>,
    latest: Mutex<Option<Made>>,
}

#[derive(Clone)]
struct Made {
    plan: Arc<Plan>,
    /// The takeover after which it was made. Another controller may have been active since an earlier one.
    active_since: Option<Millis>,
    at: Instant,
    took: Duration,
    batch_no: BatchNo,
    snapshot: Snapshot,
}

impl Made {
    /// Whether there is nothing to do or to repair, and a new plan would start from the same facts.
    fn still_holds(&self, image: &MetadataImage, snapshot: &Snapshot) -> bool {
        let replicas: u64 = self.plan.shares.iter().map(|share| share.now.replicas).sum();
        let rest = BALANCE_IDLE_PER_REPLICA.saturating_mul(u32::try_from(replicas).unwrap_or(u32::MAX));
        self.at.elapsed() < rest.min(BALANCE_IDLE_MAX)
            && self.plan.steps.is_empty()
            && !self.plan.may_repair_later
            && self.batch_no == image.batch_no
            && image.brokers.iter().all(|broker| !broker.is_fenced())
            && snapshot.is_like(&self.snapshot)
    }
}

impl Balancer {
    /// The repairs that the latest plan could not make.
    pub(crate) fn stuck(&self) -> Vec<Stuck> {
        self.current.latest.lock().as_ref().map(|made| made.plan.stuck.clone()).unwrap_or_default()
    }
}

impl Planner {
    fn since(&self, active_since: Option<Millis>) -> Option<Made> {
        self.latest.lock().clone().filter(|made| made.active_since == active_since)
    }

    /// The latest plan if it is younger than `age`, too costly to make again so soon, or, with an `age`, if it still holds. Otherwise a new one.
    async fn plan(
        &self,
        context: &Context,
        age: Duration,
        make: fn(&MetadataImage, &Snapshot, &Plan) -> Plan,
    ) -> Result<Arc<Plan>, ApiError> {
        let _turn = self.turn.lock().await;
        let active_since = context.decider.sessions().lock().active_since();
        let is_fresh = |made: &Made| made.at.elapsed() < age.max(made.took * BALANCE_REST_FACTOR);
        if let Some(made) = self.since(active_since).filter(is_fresh) {
            return Ok(made.plan);
        }
        let previous = context.balancer.current.since(active_since).map(|made| made.plan).unwrap_or_default();
        let (image, began) = (context.feed.image(), Instant::now());
        let snapshot = Snapshot::take(&image, &context.decider.sessions().lock(), transport::clock::now());
        if let Some(made) =
            self.since(active_since).filter(|made| !age.is_zero() && made.still_holds(&image, &snapshot))
        {
            return Ok(made.plan);
        }
        let (batch_no, copy) = (image.batch_no, snapshot.clone());
        let plan = Arc::new(off_thread(move || make(&image, &copy, &previous)).await?);
        let took = began.elapsed();
        metrics::gauge!(name::BALANCER_PLAN_SECONDS).set(took.as_secs_f64());
        *self.latest.lock() =
            Some(Made { plan: Arc::clone(&plan), active_since, at: Instant::now(), took, batch_no, snapshot });
        Ok(plan)
    }
}

async fn off_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, ApiError> {
    machine::blocking(work).await.map_err(|error| ApiError::new(ErrorCode::ShuttingDown, error.to_string()))
}

/// Answers `seawall balance status`, or with `preview`, `seawall balance plan`.
pub(crate) async fn status(context: &Context, preview: bool) -> Result<DescribeBalanceResponse, ApiError> {
    let plan = match preview {
        true => context.balancer.preview.plan(context, Duration::ZERO, balance::preview).await?,
        false => context.balancer.current.plan(context, Duration::ZERO, balance::plan).await?,
    };
    let image = context.feed.image();
    let standing = context.decider.sessions().lock().standing().clone();
    off_thread(move || describe(&image, &standing, &plan, preview)).await
}

/// Runs until the controller stops.
pub(crate) async fn run(context: Arc<Context>) {
    metrics::gauge!(name::BALANCER_PLAN_SECONDS).set(0.0);
    for reason in Reason::ALL {
        metrics::counter!(name::BALANCER_MOVES, "reason" => reason.name()).increment(0);
    }
    loop {
        let plan = if context.decider.is_active() && Mode::of(&context.feed.image()) != Mode::Off {
            let Ok(plan) = round(&context).await else { return };
            plan
        } else {
            *context.balancer.current.latest.lock() = None;
            Arc::default()
        };
        metrics::gauge!(name::BALANCER_MOVES_LEFT).set(plan.left.moves as f64);
        metrics::gauge!(name::BALANCER_BYTES_LEFT).set(plan.left.bytes as f64);
        metrics::gauge!(name::BALANCER_STUCK).set(plan.stuck.len() as f64);
        tokio::time::sleep(if plan.steps.is_empty() { BALANCE_PLAN_INTERVAL } else { BALANCE_STEP_INTERVAL }).await;
    }
}

/// Plans if that is due, and begins the steps whose turn it is. Fails only when the process ends.
async fn round(context: &Context) -> Result<Arc<Plan>, ApiError> {
    let plan = context.balancer.current.plan(context, BALANCE_PLAN_INTERVAL, balance::plan).await?;
    if plan.steps.is_empty() {
        return Ok(plan);
    }
    let (image, planned) = (context.feed.image(), Arc::clone(&plan));
    if let Some(command) = off_thread(move || planned.next_command(&image)).await? {
        match context.decider.ask(command.clone()).await {
            Ok(_) => record(&context.feed.image(), &command),
            Err(error) => tracing::debug!(%error, "the balancer's steps were not decided, and are tried again"),
        }
    }
    Ok(plan)
}

/// Logs and counts the steps that the decider has begun.
fn record(image: &MetadataImage, command: &Command) {
    let Command::Balance(steps) = command else { return };
    for step in steps {
        let Some(topic) = image.topics.get(step.at.topic) else { continue };
        if topic.partition(step.at.partition).is_some_and(|partition| partition.target() == step.to) {
            let (from, to) = (convert::brokers_wire(&step.from), convert::brokers_wire(&step.to));
            let (partition, reason, bytes) = (step.at.partition, step.reason.name(), step.bytes);
            tracing::info!(topic = %topic.name, partition, ?from, ?to, reason, bytes, "the balancer moves a partition");
            metrics::counter!(name::BALANCER_MOVES, "reason" => reason).increment(1);
        }
    }
}
