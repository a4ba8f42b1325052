//! What a broker does when the archivist or a restore asks: steps of cuts, uploads, seals, keeps and surveys. And how they ask.
//!
//! Never: decides anything about the backup. Invariant: every request has one outcome, within a bounded time.

use super::cluster::Backed;
use super::offsets::{read_group, reset_group};
use super::reports::Handover;
use super::store::Remote;
use super::tasks::Port;
use crate::linked::outside::{LinkMessage, LinkRequest, LinkResponse, Return};
use crate::process::{BackupOrder, Process};
use crate::sometimes::Sometimes;
use crate::wire::{Answer, CoordinatorAnswer, Heard, Origin, ToBroker, TransactionsAnswer};
use crate::world::uuid;
use archive::{Archive, Host, Keys};
use backup::{Leader, Throttle, Tuning};
use broker_coordinators::cut_step::{CutStep, Work};
use broker_coordinators::imports;
use broker_requests::backup_partitions::Which;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either, join_all, select};
use kafka::error::KafkaError;
use parking_lot::Mutex;
use protocol::error::{ApiError, ErrorCode};
use protocol::extract::{Extract, ExtractRequest};
use protocol::ids::{BrokerId, HistoryId, Millis, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::backup::{history_id, restore_id};
use protocol::rpc::commands::{AdminCommand, AdminOutcome};
use protocol::rpc::pb::archivist::v1::broker_request::Request;
use protocol::rpc::pb::archivist::v1::{BrokerRequest, BrokerResponse, StoreChecked};
use protocol::rpc::pb::cuts::v1::{CutRequest, CutResponse, Step};
use protocol::rpc::pb::links::v1::{
    CoordinatorRequest, CoordinatorResponse, DescribeLinksRequest, DescribeLinksResponse,
};
use protocol::rpc::pb::links::v1::{coordinator_request, coordinator_response::Response::Describe};
use restore::{Append, Notes, Shape, Source};
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// How long a broker waits for another one's response, and how often it looks whether that one is fenced.
const PATIENCE_MS: Millis = 30_000;
const LOOK_MS: Millis = 250;
/// How long it waits for an image, for its own coordinators and partitions, and for the controllers.
const OWN_PATIENCE_MS: Millis = 12_000;
/// The same for the coordinator of links.
const LINKS_PATIENCE_MS: Millis = 2_000;
/// After this long, a connection that has lost a message is found broken.
const BROKEN_AFTER_MS: Millis = 2_000;
/// The longest time that a slow request waits for its turn.
const SLOW_MS: Millis = 400;
/// A cut that has taken this long may have outlasted its hold, or the wait for the markers of a commit.
const LATE_STEP_MS: Millis = 950;

/// What the tasks of one broker process share.
#[derive(Clone)]
pub(super) struct Broker {
    pub(super) id: BrokerId,
    pub(super) port: Port,
    pub(super) notes: Notes,
    pub(super) tuning: Tuning,
    /// The way to the archivist that has run here last.
    pub(super) archivist: Arc<Mutex<Option<mpsc::UnboundedSender<Handover>>>>,
    keys: Arc<Mutex<Arc<Keys>>>,
    archive: Arc<Mutex<Option<Archive>>>,
    throttle: Arc<Throttle>,
}

impl std::fmt::Debug for Broker {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "broker {}", self.id)
    }
}

pub(super) fn unanswered(by: &str) -> ApiError {
    ApiError::new(ErrorCode::Timeout, format!("{by} has not answered"))
}

fn refusal(at: TopicPartition, code: ErrorCode) -> ApiError {
    ApiError::new(code, format!("partition {at}"))
}

pub(super) fn source(port: &Port, keys: Arc<Keys>) -> Source {
    Source { store: Arc::new(Remote(port.clone())), keys, host: Arc::new(port.clone()) }
}

impl Broker {
    pub(super) fn new(run: &Backed, process: &Process) -> Self {
        let port = run.tasks.port(Some(process));
        let (id, tuning) = (process.who().id, run.plan.tuning);
        let keys = Arc::new(Mutex::new(run.keys_of(id)));
        let (notes, archivist, archive, throttle) = Default::default();
        Self { id, port, keys, notes, tuning, archivist, archive, throttle }
    }

    pub(super) fn source(&self) -> Source {
        source(&self.port, self.keys.lock().clone())
    }

    pub(super) fn set_keys(&self, keys: Arc<Keys>) {
        (*self.keys.lock(), *self.archive.lock()) = (keys, None);
    }

    pub(super) fn image(&self) -> BoxFuture<'static, Arc<MetadataImage>> {
        self.port.here(|process, _| process.shard().image().clone())
    }

    /// The image, once it has all that the controllers have committed by now.
    pub(super) async fn newest_image(&self) -> Result<Arc<MetadataImage>, ApiError> {
        self.image_with(self.port.with(|run| run.image().batch_no.0).await).await
    }

    /// The image, once it has this batch.
    async fn image_with(&self, batch_no: u64) -> Result<Arc<MetadataImage>, ApiError> {
        let until = self.port.now_ms() + OWN_PATIENCE_MS;
        while self.port.now_ms() < until {
            let image = self.image().await;
            if image.batch_no.0 >= batch_no {
                return Ok(image);
            }
            self.port.timer(10).await;
        }
        Err(unanswered("the metadata feed"))
    }

    pub(super) async fn archive(&self, history: HistoryId) -> Result<Archive, ApiError> {
        let known = self.archive.lock().clone();
        if let Some(archive) = known.filter(|archive| archive.id() == history) {
            return Ok(archive);
        }
        let Source { store, keys, host } = self.source();
        let archive = Archive::open(store, keys.clone(), host, history).await?;
        *self.archive.lock() = (*self.keys.lock() == keys).then(|| archive.clone());
        Ok(archive)
    }

    /// Also tells the laws of whatever may make a cut inexact.
    pub(super) async fn ask(&self, to: BrokerId, request: BrokerRequest) -> Result<BrokerResponse, ApiError> {
        let (step, matters, compares) = match &request.request {
            Some(Request::Cut(cut)) => (Some(cut.step()), true, false),
            Some(Request::Upload(upload)) => (None, false, upload.partitions.iter().any(|it| it.compared.is_some())),
            other => {
                (None, !matches!(other, Some(Request::Seal(_) | Request::Keep(_) | Request::ReportDamage(_))), false)
            }
        };
        drop(self.port.with(move |run| {
            if step == Some(Step::Hold) {
                run.laws.troubles.held_at = run.world.now;
            }
        }));
        let outcome = self.await_response(to, request).await;
        let is_trouble = compares || (matters && outcome.is_err());
        drop(self.port.with(move |run| {
            let is_late = step.is_some() && run.world.now >= run.laws.troubles.held_at + LATE_STEP_MS;
            run.laws.troubles.note_if(is_trouble || is_late, run.world.now);
            run.saw_if(compares && !run.image().backup.anchors.is_empty(), Sometimes::ComparedSinceAnchor);
        }));
        outcome
    }

    /// Gives up on a broker that is fenced, which may still carry the request out.
    async fn await_response(&self, to: BrokerId, request: BrokerRequest) -> Result<BrokerResponse, ApiError> {
        let (from, until) = (self.id, self.port.now_ms() + PATIENCE_MS);
        let gone = || ApiError::new(ErrorCode::NotReachable, format!("broker {to} is gone"));
        let mut response = self.port.ask(move |run, reply| run.carry_request((from, to), request, reply));
        while self.port.now_ms() < until {
            if let Either::Left((outcome, _)) = select(&mut response, self.port.timer(LOOK_MS)).await {
                return outcome.unwrap_or_else(|| Err(gone()));
            }
            if to != from && self.image().await.brokers.get(to).is_none_or(|broker| broker.is_fenced()) {
                return Err(gone());
            }
        }
        Err(unanswered("a broker"))
    }

    pub(super) async fn command(&self, command: AdminCommand) -> Result<AdminOutcome, ApiError> {
        let from = self.id;
        let outcome = self.port.ask(move |run, reply| {
            let (number, id, seed) = (run.number(), uuid(&mut run.rng), run.rng.number());
            let command = run.world.admin_command(command, id, seed);
            run.commands.insert(number, reply);
            run.world.ask(from, command, Origin::Outside(from, number));
            run.after(OWN_PATIENCE_MS, move |run| drop(run.commands.remove(&number)));
        });
        let outcome = outcome.await.unwrap_or_else(|| Err(unanswered("the controller")));
        let is_unheard =
            outcome.as_ref().is_err_and(|it| matches!(it.code, ErrorCode::Timeout | ErrorCode::NotController));
        drop(self.port.with(move |run| run.laws.troubles.note_if(is_unheard, run.world.now)));
        outcome
    }

    pub(super) async fn describe_links(&self) -> Result<DescribeLinksResponse, ApiError> {
        let who = self.port.who.expect("a broker has a process");
        let all = coordinator_request::Request::Describe(DescribeLinksRequest {
            name: String::new(),
            with_partitions: true,
            with_cut_offsets: true,
        });
        let outcome = self.port.ask(move |run, reply| {
            let (call, request) = (run.number(), LinkRequest::Command(CoordinatorRequest { request: Some(all) }));
            run.link_calls.insert(call, reply);
            run.world.to_broker(who.id, who.life, 0, LinkMessage::request(Return::Operator(call), request));
            run.after(LINKS_PATIENCE_MS, move |run| drop(run.link_calls.remove(&call)));
        });
        match outcome.await.ok_or_else(|| unanswered("the coordinator of links"))?? {
            LinkResponse::Coordinator(CoordinatorResponse { response: Some(Describe(links)) }) => Ok(links),
            other => unreachable!("{other:?} describes no links"),
        }
    }

    async fn handle_request(&self, request: BrokerRequest) -> Result<BrokerResponse, ApiError> {
        let (image, mut response) = (self.image_with(request.batch_no).await?, BrokerResponse::default());
        let (throttle, tuning) = (&*self.throttle, self.tuning);
        throttle.set_rate(image.backup_settings().upload_bytes_per_second);
        match request.request.expect("a request always asks something") {
            Request::Cut(cut) => response.cut = Some(self.cut_step(&image, &cut).await?),
            Request::Upload(upload) => {
                let archive = &self.archive(history_id(&request.history)?).await?;
                response.uploaded =
                    Some(backup::upload(Leader { archive, logs: self, throttle, tuning }, upload).await);
            }
            Request::Seal(seal) => {
                let (archive, is_anew) = (&self.archive(history_id(&request.history)?).await?, seal.is_anew);
                response.sealed = Some(backup::seal(Leader { archive, logs: self, throttle, tuning }, seal).await?);
                self.port.with(move |run| run.saw_if(is_anew, Sometimes::SealedAnew)).await;
            }
            Request::Keep(keep) => {
                let history = history_id(&request.history)?;
                self.port.here(move |process, _| process.keep_stored(history, &keep)).await?;
            }
            Request::CheckStore(check) => {
                self.archive(history_id(&check.history)?).await?;
                response.store_checked = Some(StoreChecked { free_bytes: 1 << 40 });
            }
            Request::SurveyRestore(survey) => {
                let ends = self.port.here(|process, now| process.committed_ends(Which::Restoring, now)).await;
                response.restore_survey = Some(self.notes.survey(restore_id(&survey.restore_id)?, ends));
            }
            Request::RestoreOffsets(offsets) => {
                for (at, question) in imports::restored(&image, self.id, offsets)? {
                    imports::offsets_answered(at, self.ask_groups(at, question).await)?;
                }
            }
            Request::ReadGroups(read) => {
                for group in read.groups {
                    response.groups_now.push(read_group(&self.port, group).await?);
                }
            }
            Request::ResetOffsets(reset) => {
                for group in reset.groups {
                    reset_group(&self.port, group).await?;
                }
            }
            Request::ReportDamage(report) => self.take_damage(report).await?,
        }
        Ok(response)
    }

    async fn cut_step(&self, image: &MetadataImage, cut: &CutRequest) -> Result<CutResponse, ApiError> {
        let mut step = CutStep::new(image, self.id, cut)?;
        match step.work() {
            Work::Transactions(partitions, question) => {
                let asked = partitions.iter().map(|at| self.ask_transactions(*at, question.clone()));
                let answers = join_all(asked.collect::<Vec<_>>()).await;
                partitions.iter().zip(answers).for_each(|(at, answer)| step.transactions_answered(*at, answer));
            }
            Work::Groups(partitions, question) => {
                let asked = partitions.iter().map(|at| self.ask_groups(*at, question.clone()));
                let answers = join_all(asked.collect::<Vec<_>>()).await;
                partitions.iter().zip(answers).for_each(|(at, answer)| step.groups_answered(*at, answer));
            }
            Work::OrderedEnds(order) => step.ends_read(
                self.port.here(move |process, now| process.committed_ends(Which::Ordered(order), now)).await,
            ),
            Work::Ends => {
                step.ends_read(self.port.here(|process, now| process.committed_ends(Which::Backed, now)).await)
            }
            Work::Survey(link) => unreachable!("the archivist takes no cut for link {link}"),
        }
        step.finish(&*self.image().await)
    }

    fn order(&self, order: BackupOrder) -> BoxFuture<'static, Option<Heard>> {
        self.port.call(self.id, OWN_PATIENCE_MS, move |call| ToBroker::Backup(call, Box::new(order)))
    }

    fn ask_groups(&self, at: TopicPartition, question: groups::Request) -> BoxFuture<'static, CoordinatorAnswer> {
        let answer =
            |heard| if let Some(Heard::Group(answer)) = heard { answer } else { Err(KafkaError::NotCoordinator) };
        self.order(BackupOrder::Groups(at, question)).map(answer).boxed()
    }

    fn ask_transactions(
        &self,
        at: TopicPartition,
        question: transactions::Request,
    ) -> BoxFuture<'static, TransactionsAnswer> {
        let answer = |heard| match heard {
            Some(Heard::Transactions(answer)) => answer,
            _ => Err(KafkaError::NotCoordinator),
        };
        self.order(BackupOrder::Transactions(at, question)).map(answer).boxed()
    }

    fn write(&self, order: BackupOrder) -> BoxFuture<'static, Result<u64, ApiError>> {
        let outcome = |heard| match heard {
            Some(Heard::Leader(Answer::Written { base })) => Ok(base),
            Some(Heard::Leader(Answer::Refused(code))) => Err(ApiError::new(code, "the partition has refused")),
            _ => Err(unanswered("the partition")),
        };
        self.order(order).map(outcome).boxed()
    }
}

impl backup::Logs for Broker {
    fn extract(&self, requests: Vec<ExtractRequest>, room: usize) -> BoxFuture<'_, Vec<Result<Extract, ApiError>>> {
        Box::pin(async move {
            // Anything may happen to a log between two reads.
            self.port.rest(0, if self.port.chance(3) { 400 } else { 3 }).await;
            let answers = self.port.here(move |process, now| {
                let answers = process.extract(&requests, room, now).into_iter().zip(&requests);
                answers.map(|(answer, asked)| answer.map_err(|code| refusal(asked.at, code))).collect::<Vec<_>>()
            });
            answers.await
        })
    }
}

impl restore::Target for Broker {
    fn shape(&self, at: TopicPartition) -> BoxFuture<'static, Result<Shape, ApiError>> {
        self.port.here(move |process, _| {
            let shape = process.shard().log_shape(at).map_err(|code| refusal(at, code))?;
            let (leader_epoch, awaits_replicas) = (shape.leader_epoch, shape.awaits_replicas);
            let last_epoch = shape.epochs.last().map(|last| last.epoch);
            Ok(Shape {
                leader_epoch,
                start: shape.start,
                end: shape.end,
                last_epoch,
                open: shape.open,
                awaits_replicas,
            })
        })
    }

    fn read_back(&self, request: ExtractRequest) -> BoxFuture<'static, Result<Extract, ApiError>> {
        self.port.here(move |process, now| {
            let (at, room) = (request.at, request.max_bytes);
            let answer = process.extract(&[request], room, now).pop().expect("every request has an answer");
            answer.map_err(|code| refusal(at, code))
        })
    }

    fn append(&self, append: Append) -> BoxFuture<'static, Result<u64, ApiError>> {
        self.write(BackupOrder::Append(append))
    }

    fn trim(&self, before: Vec<(TopicPartition, u64)>) -> BoxFuture<'static, Result<(), ApiError>> {
        self.write(BackupOrder::Trim(before)).map(|outcome| outcome.map(drop)).boxed()
    }
}

type Reply = oneshot::Sender<Result<BrokerResponse, ApiError>>;

impl Backed {
    pub(super) fn keys_of(&self, id: BrokerId) -> Arc<Keys> {
        self.plan.key_file(if self.operator.has_new_key.contains(&id) { &[1, 2] } else { &[1] })
    }

    /// Sends something from one broker to another. If it is lost, it is dropped when the connection is found broken.
    fn send(&mut self, from: BrokerId, to: BrokerId, arrive: impl FnOnce(&mut Backed) + Send + 'static) {
        let net = &self.world.net;
        let delay = if from == to {
            Some(0)
        } else {
            net.send(net.broker(from), net.broker(to), self.world.now, &mut self.rng)
        };
        match delay {
            Some(delay) => self.after(delay, arrive),
            None => self.after(BROKEN_AFTER_MS, move |_| drop(arrive)),
        }
    }

    fn carry_request(&mut self, (from, to): (BrokerId, BrokerId), request: BrokerRequest, reply: Reply) {
        if matches!(&request.request, Some(Request::Cut(cut)) if cut.step() == Step::Offsets) {
            self.hold_has_begun();
        }
        self.send(from, to, move |run| {
            let Some(broker) = run.duties.get(&to).map(|duties| duties.broker.clone()) else { return };
            let is_upload = matches!(request.request, Some(Request::Upload(_)));
            if is_upload {
                run.upload_has_begun(to);
            }
            let began = run.world.now;
            let is_slow = run.world.faults && run.rng.chance(run.plan.slow_requests);
            run.tasks.spawn(&broker.port.clone(), async move {
                if is_slow {
                    broker.port.rest(1, SLOW_MS).await;
                }
                let outcome = broker.handle_request(request).await;
                let sent = broker.port.with(move |run| {
                    let was_frozen = run.world.nodes.get(&to).is_some_and(|node| node.frozen_until > began);
                    run.saw_if(is_upload && was_frozen, Sometimes::UploadMetFrozenLeader);
                    run.send(to, from, move |_| drop(reply.send(outcome)));
                });
                sent.await;
            });
        });
    }
}
