//! Requests of brokers. Changes go through the decider. Heartbeats are answered here: a controller that is not active records the contact
//! and says so; the active one renews leases, as long as a majority of the voters has answered it lately.

use super::{Answer, Context, lifecycle_wire};
use crate::decide::command::{AlterResult, Command, Heartbeat, HeartbeatAnswer, Reply};
use crate::decide::sessions::{ClockOwner, HeartbeatDecision};
use crate::history_check::AppliedReport;
use crate::limits::{HEARTBEAT_ANSWER_QUEUE, HEARTBEAT_STREAMS_MAX};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use protocol::error::{ApiError, ErrorCode};
use protocol::identity::NodeRole;
use protocol::ids::{BatchNo, BrokerId};
use protocol::metadata::record::BrokerRef;
use protocol::rpc::convert;
use protocol::rpc::pb::common::v1::ClusterRef;
use protocol::rpc::pb::lifecycle::v1::lifecycle_server::Lifecycle;
use protocol::rpc::pb::lifecycle::v1::*;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};
use transport::clock;
use transport::peer::Caller;

pub(super) struct LifecycleService(pub(super) Arc<Context>);

impl Context {
    /// Checks who sent a broker's request, and that this controller is active. `sender`: the broker and cluster that it names.
    fn accept<T>(&self, request: Request<T>, sender: fn(&T) -> (u32, Option<&ClusterRef>)) -> Result<T, ApiError> {
        let caller = self.guard.admit(request.extensions(), Some(NodeRole::Broker))?;
        let request = request.into_inner();
        let (broker, cluster) = sender(&request);
        caller.speaks_for("broker_id", NodeRole::Broker, broker)?;
        self.check_command(cluster)?;
        Ok(request)
    }

    /// The active controller's answer, with findings about the broker.
    fn active_answer(&self, broker: BrokerId, seq: u64, answer: HeartbeatAnswer) -> HeartbeatResponse {
        let slow_links = self.decider.sessions().lock().slow_link_order(broker).map(lifecycle_wire::slow_link_order);
        HeartbeatResponse {
            slow_links,
            max_inter_dc_rtt_ms: self.health.rtt_ms(self.timers.rtt_ms),
            findings: self.health.of_broker(broker),
            ..active_answer(seq, answer)
        }
    }

    /// Submits a command to the decider. If another controller is active, the error carries its address.
    pub(super) async fn ask(&self, command: Command) -> Result<Reply, ApiError> {
        self.decider.ask(command).await.map_err(|e| self.with_hint(e))
    }
}

fn altered(result: AlterResult) -> AlterPartitionResult {
    AlterPartitionResult {
        topic_id: convert::topic_id_bytes(result.at.topic),
        partition: result.at.partition,
        error_code: result.error.map_or(0, |code| u32::from(code as u16)),
        leader_id: convert::broker_wire(result.leader),
        leader_epoch: result.leader_epoch.0,
        partition_epoch: result.partition_epoch.0,
        isr: convert::brokers_wire(&result.isr),
    }
}

#[tonic::async_trait]
impl Lifecycle for LifecycleService {
    type HeartbeatStream = BoxStream<'static, Result<HeartbeatResponse, Status>>;

    async fn register(&self, request: Request<RegisterRequest>) -> Answer<RegisterResponse> {
        let request = self.0.accept(request, |r| (r.broker_id, r.cluster.as_ref()))?;
        let (broker, applied) = (BrokerId(request.broker_id), BatchNo(request.applied_batch_no));
        let (chain_hash, tenure_id) = (request.applied_chain_hash, request.applied_tenure_id);
        let counter = request.disk_counter;
        let mut command = lifecycle_wire::register(request)?;
        let previous_epoch = command.previous_epoch;
        let report = AppliedReport { broker, epoch: None, applied, chain_hash, tenure_id, previous_epoch };
        self.0.decider.check_history(report);
        // The broker tries again. By then this controller has either caught up with it, or stopped deciding.
        if let Some(why) = report.contradiction(&self.0.feed) {
            let text = format!("the controllers may have lost changes ({why}): register again");
            return Err(ApiError::new(ErrorCode::StaleBrokerView, text).into());
        }
        report.check_comparable(&self.0.feed)?;
        let history_confirmed = report.is_in_history(&self.0.feed);
        let shutdown_confirmed =
            previous_epoch.is_some_and(|epoch| self.0.shutdowns.confirms(&self.0.feed, broker, epoch));
        if self.0.disk_counters.expose(&mut command, counter) {
            tracing::warn!(%broker, "the broker runs on an old copy of its disk: none of its replicas counts as complete");
        }
        match self.0.ask(Command::Register(Box::new(command))).await? {
            Reply::Registered(registered) => Ok(Response::new(RegisterResponse {
                broker_epoch: registered.epoch.0,
                batch_no: registered.batch_no.0,
                proof_admissible: registered.proof_admissible,
                max_inter_dc_rtt_ms: self.0.timers.rtt_ms,
                history_confirmed,
                shutdown_confirmed,
            })),
            other => Err(other.unexpected().into()),
        }
    }

    async fn prove_restart(&self, request: Request<ProveRestartRequest>) -> Answer<ProveRestartResponse> {
        let request = self.0.accept(request, |r| (r.broker_id, r.cluster.as_ref()))?;
        let command = lifecycle_wire::prove_restart(&request)?;
        match self.0.ask(Command::ProveRestart(command)).await? {
            Reply::ProofNoted { batch_no } => Ok(Response::new(ProveRestartResponse { batch_no: batch_no.0 })),
            other => Err(other.unexpected().into()),
        }
    }

    async fn heartbeat(&self, request: Request<Streaming<HeartbeatRequest>>) -> Answer<Self::HeartbeatStream> {
        let caller = self.0.guard.admit(request.extensions(), Some(NodeRole::Broker))?;
        let permit = Arc::clone(&self.0.heartbeat_places).try_acquire_owned().map_err(|_| {
            let text = format!("{HEARTBEAT_STREAMS_MAX} heartbeat streams are open on this controller");
            ApiError::new(ErrorCode::Overloaded, text)
        })?;
        let (answers, receiver) = mpsc::channel(HEARTBEAT_ANSWER_QUEUE);
        let number = self.0.streams.fetch_add(1, Ordering::Relaxed) + 1;
        let context = Arc::clone(&self.0);
        let heartbeats = Heartbeats { context, caller, number, answers, broker: None, _permit: permit };
        tokio::spawn(heartbeats.run(request.into_inner()));
        Ok(Response::new(ReceiverStream::new(receiver).boxed()))
    }

    async fn alter_partitions(&self, request: Request<AlterPartitionsRequest>) -> Answer<AlterPartitionsResponse> {
        let request = self.0.accept(request, |r| (r.broker_id, r.cluster.as_ref()))?;
        let command = lifecycle_wire::alter_partitions(request)?;
        match self.0.ask(Command::AlterPartitions(command)).await? {
            Reply::Altered(results) => {
                let results = results.into_iter().map(altered).collect();
                Ok(Response::new(AlterPartitionsResponse { results }))
            }
            other => Err(other.unexpected().into()),
        }
    }

    async fn report_log_ends(&self, request: Request<ReportLogEndsRequest>) -> Answer<ReportLogEndsResponse> {
        let request = self.0.accept(request, |r| (r.broker_id, r.cluster.as_ref()))?;
        let command = lifecycle_wire::report_log_ends(request)?;
        self.0.ask(Command::ReportLogEnds(command)).await?;
        Ok(Response::new(ReportLogEndsResponse {}))
    }
}

/// One heartbeat stream.
struct Heartbeats {
    context: Arc<Context>,
    caller: Caller,
    number: u64,
    answers: mpsc::Sender<Result<HeartbeatResponse, Status>>,
    /// The broker, once its first heartbeat has come.
    broker: Option<BrokerId>,
    _permit: OwnedSemaphorePermit,
}

impl Heartbeats {
    async fn run(mut self, mut requests: Streaming<HeartbeatRequest>) {
        let stopping = self.context.stopping.clone();
        loop {
            let request = tokio::select! {
                () = stopping.cancelled() => return,
                request = requests.message() => request,
            };
            let Ok(Some(request)) = request else { break };
            if self.answers.is_closed() {
                break;
            }
            if let Err(error) = self.on_heartbeat(request) {
                let _broker_may_be_gone = self.answers.try_send(Err(error.into()));
                break;
            }
        }
        if let Some(broker) = self.broker {
            self.context.decider.sessions().lock().on_reset(broker, self.number);
        }
    }

    fn on_heartbeat(&mut self, request: HeartbeatRequest) -> Result<(), ApiError> {
        self.caller.speaks_for("broker_id", NodeRole::Broker, request.broker_id)?;
        // A controller that has just started learns its incarnation only later, so the first check is not enough.
        if self.broker.is_none() || request.cluster.is_some() {
            self.context.check(request.cluster.as_ref(), true)?;
        }
        let heartbeat = lifecycle_wire::heartbeat(&request, self.number)?;
        if self.broker.is_some_and(|known| known != heartbeat.broker) {
            return Err(ApiError::bad(ErrorCode::InvalidRequest, "broker_id", heartbeat.broker, "one a stream"));
        }
        self.broker = Some(heartbeat.broker);
        let (image, broker) = (self.context.feed.image(), heartbeat.broker);
        let wall = match &request.report {
            Some(report) if self.context.health.heard(&image, broker, heartbeat.epoch, report) => {
                self.context.disk_counters.on_set_aside(broker, report.set_aside.as_ref());
                report.wall_clock_ms
            }
            _ => 0,
        };
        self.context.disk_counters.on_heartbeat(&image, &heartbeat, request.disk_counter);
        self.context.health.heard_of_links(&image, broker, &request.links);
        let vitals = request.report.as_ref().map(lifecycle_wire::vitals).transpose()?;
        let (loads, from) = (lifecycle_wire::loads(&request.loads)?, BrokerRef { broker, epoch: heartbeat.epoch });
        let discardable = request.discardable.as_ref().map(lifecycle_wire::discardable).transpose()?;
        let mut sessions = self.context.decider.sessions().lock();
        if let Some(vitals) = vitals {
            sessions.on_vitals(&image, from, vitals, clock::now());
        }
        if !loads.is_empty() {
            sessions.on_loads(&image, from, loads);
        }
        if let Some(report) = request.backup {
            sessions.on_backup_report(&image, from, report, clock::now());
        }
        sessions.on_disk_room(broker, request.short_of_room);
        sessions.on_discardable(broker, discardable);
        sessions.on_clock(ClockOwner::Broker(broker), wall, clock::now());
        drop(sessions);
        // What a broker of another incarnation has applied says nothing about this one.
        if self.context.check(request.cluster.as_ref(), false).is_ok() {
            let (epoch, applied) = (Some(heartbeat.epoch), heartbeat.applied);
            let chain_hash = request.applied_chain_hash;
            let report = AppliedReport { broker, epoch, applied, chain_hash, tenure_id: None, previous_epoch: None };
            self.context.decider.check_history(report);
            if heartbeat.wants_shutdown {
                self.context.shutdowns.note(&self.context.feed, report);
            }
        }
        self.answer(request.seq, heartbeat);
        Ok(())
    }

    fn answer(&self, seq: u64, heartbeat: Heartbeat) {
        let now = clock::now();
        let fresh = self.context.decider.is_active() && self.context.decider.may_read();
        let mut sessions = self.context.decider.sessions().lock();
        // Read while the lock is held, so that the image has every batch that the sessions do not list as being written.
        let image = self.context.feed.image();
        if !sessions.is_active() {
            sessions.on_heartbeat(&image, &heartbeat, now);
            drop(sessions);
            return self.send(HeartbeatResponse {
                seq,
                committed_batch_no: image.batch_no.0,
                hint: Some(self.context.decider.hint().into()),
                wall_clock_ms: clock::wall_ms(),
                max_inter_dc_rtt_ms: self.context.timers.rtt_ms,
                ..HeartbeatResponse::default()
            });
        }
        let decision = sessions.answer_heartbeat(&image, &heartbeat, now, fresh);
        drop(sessions);
        match decision {
            HeartbeatDecision::Silent => metrics::counter!(crate::metrics::HEARTBEATS_WITHHELD).increment(1),
            HeartbeatDecision::Answer { answer, submit } => {
                metrics::counter!(crate::metrics::HEARTBEATS_ANSWERED).increment(1);
                self.send(self.context.active_answer(heartbeat.broker, seq, answer));
                if submit {
                    self.submit(seq, heartbeat);
                }
            }
        }
    }

    /// Has the decider handle what the heartbeat asks for, and sends the result as a second answer.
    fn submit(&self, seq: u64, heartbeat: Heartbeat) {
        let (context, answers) = (Arc::clone(&self.context), self.answers.clone());
        tokio::spawn(async move {
            match context.ask(Command::Heartbeat(heartbeat)).await {
                Ok(Reply::Heartbeat { answer, .. }) => {
                    let _stream_may_be_full =
                        answers.try_send(Ok(context.active_answer(heartbeat.broker, seq, answer)));
                }
                Ok(other) => tracing::error!(error = %other.unexpected(), "heartbeat"),
                Err(error) => {
                    tracing::info!(broker = %heartbeat.broker, %error, "a broker's request to be unfenced or to shut down was refused")
                }
            }
        });
    }

    /// Drops the answer if the queue is full. The broker is not reading then, and a later answer supersedes this one.
    fn send(&self, answer: HeartbeatResponse) {
        let _stream_may_be_full = self.answers.try_send(Ok(answer));
    }
}

fn active_answer(seq: u64, answer: HeartbeatAnswer) -> HeartbeatResponse {
    let error = answer.error.map(|error| (u32::from(error.code as u16), error.message));
    let (error_code, error_message) = error.unwrap_or_default();
    HeartbeatResponse {
        seq,
        active: true,
        committed_batch_no: answer.committed.0,
        renews_at_batch_no: answer.renews_at.0,
        fenced: answer.fenced,
        may_stop: answer.may_stop,
        error_code,
        error_message,
        wall_clock_ms: clock::wall_ms(),
        ..HeartbeatResponse::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_names_the_batch_that_renews_the_lease_once_applied() {
        let (committed, renews_at) = (BatchNo(20), BatchNo(21));
        let answer = HeartbeatAnswer { committed, renews_at, fenced: false, may_stop: false, error: None };
        let sent = active_answer(7, answer);
        assert_eq!((sent.seq, sent.active, sent.committed_batch_no, sent.renews_at_batch_no), (7, true, 20, 21));
    }
}
