//! A fake cluster: brokers on loopback ports that share one log for each partition, so that a change of leader loses nothing. Requests
//! fail as the test asks.

pub(crate) mod groups;
mod txn;

use crate::leader::Producers;
use crate::panics::NoPanics;
use bytes::Bytes;
use client::admin::wire as admin;
use futures_util::StreamExt;
use parking_lot::Mutex;
use protocol::batch::{Header, stamp};
use protocol::error::{ApiError, ErrorCode, Hint};
use protocol::redirect::Owner;
use protocol::rpc::commands::{AdminCommand, AdminOutcome};
use protocol::rpc::convert::{uuid, uuid_bytes};
use protocol::rpc::pb::admin::v1::admin_server::Admin;
use protocol::rpc::pb::common::v1::Endpoint;
use protocol::rpc::pb::data::v1 as data;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Notify, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};
use transport::commands;
use transport::server::{self, ServerOptions};
use uuid::Uuid;

/// How a request fails.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Fault {
    /// Refused; nothing is written.
    Refuse(ErrorCode),
    /// Written, then refused.
    RefuseAfterAppend(ErrorCode),
    /// Written, then the stream breaks.
    LoseAnswer,
    /// The stream breaks; nothing is written.
    LoseRequest,
    /// Neither written nor answered.
    Silence,
    /// The topic is deleted, and created again with three partitions. The answer is lost.
    Recreate,
}

#[derive(Debug, Default)]
pub(crate) struct Partition {
    pub(crate) leader: u32,
    pub(crate) epoch: u32,
    pub(crate) batches: Vec<Bytes>,
    pub(crate) log_start: u64,
    /// The log was truncated here: an epoch before the current one ends at this offset.
    pub(crate) cut_at: Option<u64>,
    /// Records are refused with this error.
    pub(crate) refuses: Option<ErrorCode>,
    /// So many lookups of offsets are refused, with an error that allows a retry.
    pub(crate) refused_lookups: usize,
    /// Lookups of offsets are refused for good.
    pub(crate) forbids_lookups: bool,
    /// A batch that is written just before the end is next looked up.
    pub(crate) written_before_end: Option<Vec<u8>>,
    /// What its leaders know of idempotent producers.
    pub(crate) producers: Producers,
}

impl Partition {
    pub(crate) fn end(&self) -> u64 {
        self.batches.last().map_or(self.log_start, |b| Header::parse(b).unwrap().next_offset())
    }

    pub(crate) fn append(&mut self, batch: &[u8]) -> u64 {
        let base = self.end();
        self.producers.appended(&Header::parse(batch).unwrap(), base);
        let mut batch = batch.to_vec();
        stamp(&mut batch, base, self.epoch);
        self.batches.push(batch.into());
        base
    }

    fn data_state(&self) -> data::DataState {
        data::DataState {
            node_id: self.leader,
            leader_epoch: self.epoch,
            high_watermark: self.end() as i64,
            log_start: self.log_start,
            unleased: false,
        }
    }

    /// Values in log order.
    pub(crate) fn values(&self) -> Vec<String> {
        let limits = protocol::batch::Limits::with_max_batch_bytes(64 << 20);
        let records = self.batches.iter().flat_map(|b| protocol::batch::records(b, &limits).unwrap());
        records.map(|r| String::from_utf8(r.unwrap().record.value.unwrap().to_vec()).unwrap()).collect()
    }
}

#[derive(Debug)]
pub(crate) struct Topic {
    pub(crate) id: Uuid,
    pub(crate) partitions: Vec<Partition>,
    pub(crate) max_message_bytes: u32,
}

/// A broker that was cut off from the cluster and still believes that it leads every partition.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CutOff {
    pub(crate) broker: u32,
    pub(crate) epoch: u32,
    pub(crate) end: i64,
}

#[derive(Debug)]
pub(crate) struct World {
    pub(crate) cluster_id: Uuid,
    pub(crate) batch_no: u64,
    pub(crate) topics: BTreeMap<String, Topic>,
    pub(crate) addresses: BTreeMap<u32, SocketAddr>,
    pub(crate) faults: VecDeque<Fault>,
    pub(crate) admin_faults: VecDeque<Fault>,
    pub(crate) hints: bool,
    pub(crate) silent_fetches: Vec<u32>,
    pub(crate) produce_requests: u64,
    /// Number of producer ids that were given out; `None`: the brokers are so old that they have none.
    pub(crate) producer_ids: Option<i64>,
    /// The next request for a producer id reaches something that is not a broker.
    pub(crate) misroutes_init: bool,
    /// So many requests for a producer id fail, with an error that allows a retry.
    pub(crate) failing_inits: usize,
    pub(crate) routing_requests: u64,
    pub(crate) fetch_requests: u64,
    /// Offsets are listed as by release 0.3.
    pub(crate) omits_epoch_before: bool,
    /// The broker and the leader epoch of all fetches.
    pub(crate) fetched: Vec<(u32, i64)>,
    /// The offset and the size limit of all fetches.
    pub(crate) fetched_from: Vec<(u64, u32)>,
    pub(crate) cut_off: Option<CutOff>,
    /// The turn of the link that all topics are in; 0: there is none.
    pub(crate) link_turn: u64,
    /// The one topic that is outside the link.
    pub(crate) local_topic: Option<&'static str>,
    pub(crate) is_mirror: bool,
    /// The link that the routing names; `None`: it names none, as in release 0.3.
    pub(crate) link: Option<data::RoutingLink>,
    /// The one group that is in that link.
    pub(crate) linked_group: Option<&'static str>,
    /// The owner that a mirror names when it refuses.
    pub(crate) owner: Option<Owner>,
    pub(crate) coordinator: groups::Coordinator,
    pub(crate) txn: txn::Transactions,
}

impl World {
    /// Refuses writers and group members at a mirror.
    fn writable(&self) -> Result<(), ApiError> {
        let refusal = ApiError::new(ErrorCode::ReadOnlyMirror, "this is a mirror");
        match &self.owner {
            _ if !self.is_mirror => Ok(()),
            Some(owner) => Err(owner.add_to(refusal)),
            None => Err(refusal),
        }
    }

    fn by_id(&mut self, id: Uuid) -> Result<&mut Topic, ApiError> {
        let gone = || ApiError::bad(ErrorCode::UnknownTopic, "topic_id", id, "a topic that exists");
        self.topics.values_mut().find(|t| t.id == id).ok_or_else(gone)
    }

    /// The partition, if broker `me` leads it under this epoch.
    fn led(&mut self, me: u32, id: &[u8], partition: u32, epoch: i64) -> Result<&mut Partition, ApiError> {
        let (hints, addresses) = (self.hints, self.addresses.clone());
        let topic = self.by_id(uuid("topic_id", id)?)?;
        let gone = ApiError::new(ErrorCode::UnknownPartition, "no such partition");
        let state = topic.partitions.get_mut(partition as usize).ok_or(gone)?;
        if state.leader != me {
            let error = ApiError::new(ErrorCode::NotLeader, "another broker leads");
            return Err(match addresses.get(&state.leader) {
                Some(address) if hints => error.with_hint(Hint {
                    node_id: state.leader,
                    host: address.ip().to_string(),
                    port: address.port(),
                    leader_epoch: Some(state.epoch),
                }),
                _ => error,
            });
        }
        match epoch {
            -1 => Ok(state),
            e if e < i64::from(state.epoch) => Err(ApiError::new(ErrorCode::FencedLeaderEpoch, "old epoch")),
            e if e > i64::from(state.epoch) => Err(ApiError::new(ErrorCode::UnknownLeaderEpoch, "new epoch")),
            _ => Ok(state),
        }
    }
}

#[derive(Clone)]
pub(crate) struct Fake {
    pub(crate) world: Arc<Mutex<World>>,
    appended: Arc<Notify>,
    running: Arc<Mutex<BTreeMap<u32, Runtime>>>,
}

/// The fake cluster of a test. The test fails if the cluster or a client panics in the background.
pub(crate) struct Watched {
    fake: Fake,
    /// Dropped last.
    _panics: NoPanics,
}

impl Deref for Watched {
    type Target = Fake;

    fn deref(&self) -> &Fake {
        &self.fake
    }
}

impl Fake {
    pub(crate) async fn start(brokers: u32) -> Watched {
        let panics = NoPanics::from_here();
        let world = World {
            cluster_id: Uuid::new_v4(),
            batch_no: 1,
            topics: BTreeMap::new(),
            addresses: BTreeMap::new(),
            faults: VecDeque::new(),
            admin_faults: VecDeque::new(),
            hints: true,
            silent_fetches: Vec::new(),
            produce_requests: 0,
            producer_ids: Some(0),
            misroutes_init: false,
            failing_inits: 0,
            routing_requests: 0,
            fetch_requests: 0,
            omits_epoch_before: false,
            fetched: Vec::new(),
            fetched_from: Vec::new(),
            cut_off: None,
            link_turn: 0,
            local_topic: None,
            is_mirror: false,
            link: None,
            linked_group: None,
            owner: None,
            coordinator: groups::Coordinator::default(),
            txn: txn::Transactions::default(),
        };
        let fake =
            Self { world: Arc::new(Mutex::new(world)), appended: Arc::new(Notify::new()), running: Arc::default() };
        for id in 1..=brokers {
            fake.run(id, "127.0.0.1:0".parse().unwrap()).await;
        }
        Watched { fake, _panics: panics }
    }

    async fn run(&self, id: u32, address: SocketAddr) {
        // A runtime of its own, so that a kill takes its connections along.
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = runtime.spawn(TcpListener::bind(address)).await.unwrap().unwrap();
        self.world.lock().addresses.insert(id, listener.local_addr().unwrap());
        let node = Node { id, fake: self.clone() };
        let router = server::server(&ServerOptions::client())
            .add_service(server::data(node.clone()))
            .add_service(server::groups(node.clone()))
            .add_service(server::txn(node.clone()))
            .add_service(server::admin(node));
        runtime.spawn(async move {
            router
                .serve_with_incoming(server::incoming(
                    listener,
                    transport::connections::ConnectionLimits::nodes("fake", 64),
                ))
                .await
                .unwrap()
        });
        self.running.lock().insert(id, runtime);
    }

    /// Breaks all connections of a broker and refuses new ones.
    pub(crate) async fn kill(&self, id: u32) {
        let runtime = self.running.lock().remove(&id).expect("a broker that runs");
        let stop = move || runtime.shutdown_timeout(Duration::from_secs(5));
        tokio::task::spawn_blocking(stop).await.unwrap();
    }

    pub(crate) async fn restart(&self, id: u32) {
        let address = self.world.lock().addresses[&id];
        self.run(id, address).await;
    }

    pub(crate) fn bootstrap(&self) -> String {
        let world = self.world.lock();
        world.addresses.values().map(ToString::to_string).collect::<Vec<_>>().join(",")
    }

    pub(crate) fn topic(&self, name: &str, partitions: u32) {
        let mut world = self.world.lock();
        let brokers = world.addresses.len() as u32;
        let partition = |p| Partition { leader: p % brokers + 1, epoch: 1, ..Default::default() };
        let partitions = (0..partitions).map(partition).collect();
        let topic = Topic { id: Uuid::new_v4(), partitions, max_message_bytes: 1_048_588 };
        world.topics.insert(name.to_owned(), topic);
        world.batch_no += 1;
    }

    pub(crate) fn with<R>(&self, topic: &str, partition: u32, f: impl FnOnce(&mut Partition) -> R) -> R {
        f(&mut self.world.lock().topics.get_mut(topic).unwrap().partitions[partition as usize])
    }

    /// Gives a topic one more partition.
    pub(crate) fn grow(&self, topic: &str) {
        let mut world = self.world.lock();
        let partition = Partition { leader: 1, epoch: 1, ..Default::default() };
        world.topics.get_mut(topic).unwrap().partitions.push(partition);
        world.batch_no += 1;
    }

    /// Moves a partition to a leader (0 = none) under the next epoch.
    pub(crate) fn lead(&self, topic: &str, partition: u32, leader: u32) {
        self.with(topic, partition, |p| {
            p.leader = leader;
            p.epoch += 1;
        });
        self.world.lock().batch_no += 1;
    }

    pub(crate) fn script(&self, faults: impl IntoIterator<Item = Fault>) {
        self.world.lock().faults.extend(faults);
    }

    pub(crate) fn append(&self, topic: &str, partition: u32, batch: &[u8]) -> u64 {
        let base = self.with(topic, partition, |p| p.append(batch));
        self.appended.notify_waiters();
        base
    }
}

impl Drop for Fake {
    fn drop(&mut self) {
        if Arc::strong_count(&self.running) == 1 {
            std::mem::take(&mut *self.running.lock()).into_values().for_each(Runtime::shutdown_background);
        }
    }
}

#[derive(Clone)]
struct Node {
    id: u32,
    fake: Fake,
}

type Answers<T> = ReceiverStream<Result<T, Status>>;

enum Reply {
    Answer(data::ProduceResponse),
    Break,
    Nothing,
}

impl Node {
    fn produce_one(&self, request: &data::ProduceRequest) -> Reply {
        let mut world = self.fake.world.lock();
        world.produce_requests += 1;
        let fault = world.faults.pop_front();
        let max = world.topics.values().map(|t| t.max_message_bytes as usize).max().unwrap_or(0);
        let writable = world.writable();
        let led = writable.and(world.led(self.id, &request.topic_id, request.partition, request.leader_epoch));
        let leader_epoch = led.as_ref().map_or(0, |partition| partition.epoch);
        let state = data::DataState { node_id: self.id, leader_epoch, ..Default::default() };
        let refuse = |error: ApiError| {
            let (correlation, error, state) = (request.correlation, Some(error.into()), Some(state));
            Reply::Answer(data::ProduceResponse { correlation, error, base_offset: 0, state })
        };
        let partition = match (led, fault) {
            (Err(error), _) => return refuse(error),
            (_, Some(Fault::Refuse(code))) => return refuse(ApiError::new(code, "scripted")),
            (_, Some(Fault::Silence)) => return Reply::Nothing,
            (_, Some(Fault::LoseRequest)) => return Reply::Break,
            (Ok(Partition { refuses: Some(code), .. }), _) => return refuse(ApiError::new(*code, "scripted")),
            (Ok(partition), _) => partition,
        };
        let base_offset = match partition.producers.judge(&Header::parse(&request.batch).unwrap()) {
            Err(code) => return refuse(ApiError::new(code, "not the next batch")),
            Ok(Some(stored)) => stored,
            Ok(None) if request.batch.len() > max => {
                return refuse(ApiError::bad(ErrorCode::MessageTooLarge, "batch", request.batch.len(), max));
            }
            Ok(None) => partition.append(&request.batch),
        };
        drop(world);
        self.fake.appended.notify_waiters();
        match fault {
            Some(Fault::RefuseAfterAppend(code)) => refuse(ApiError::new(code, "scripted")),
            Some(Fault::LoseAnswer) => Reply::Break,
            _ => Reply::Answer(data::ProduceResponse {
                correlation: request.correlation,
                error: None,
                base_offset,
                state: Some(state),
            }),
        }
    }

    fn fetch_one(&self, asked: &data::FetchPartition) -> data::FetchedPartition {
        let mut world = self.fake.world.lock();
        world.fetched.push((self.id, asked.leader_epoch));
        world.fetched_from.push((asked.offset, asked.max_bytes));
        let mut answer = data::FetchedPartition {
            topic_id: asked.topic_id.clone(),
            partition: asked.partition,
            ..Default::default()
        };
        let partition = match world.led(self.id, &asked.topic_id, asked.partition, asked.leader_epoch) {
            Ok(partition) => partition,
            Err(error) => {
                answer.error = Some(error.into());
                return answer;
            }
        };
        answer.state = Some(partition.data_state());
        let outside = asked.offset < partition.log_start || asked.offset > partition.end();
        if let Some(cut) = partition.cut_at.filter(|cut| asked.last_fetched_epoch >= 0 && asked.offset > *cut) {
            let mut error = ApiError::new(ErrorCode::OffsetOutOfRange, "the logs diverge");
            error.field = "last_fetched_epoch".to_owned();
            error.limit = cut.to_string();
            answer.error = Some(error.into());
        } else if outside {
            answer.error = Some(ApiError::new(ErrorCode::OffsetOutOfRange, "outside").into());
        } else {
            let mut bytes = Vec::new();
            for batch in &partition.batches {
                if Header::parse(batch).is_ok_and(|h| h.next_offset() > asked.offset) {
                    if !bytes.is_empty() && bytes.len() + batch.len() > asked.max_bytes as usize {
                        break;
                    }
                    bytes.extend_from_slice(batch);
                }
            }
            answer.batches = bytes.into();
        }
        answer
    }

    fn scripted_admin(&self) -> Option<Fault> {
        self.fake.world.lock().admin_faults.pop_front()
    }
}

#[tonic::async_trait]
impl data::data_server::Data for Node {
    type ProduceStream = Answers<data::ProduceResponse>;

    async fn produce(
        &self,
        request: Request<Streaming<data::ProduceRequest>>,
    ) -> Result<Response<Self::ProduceStream>, Status> {
        let (sender, answers) = mpsc::channel(16);
        let (node, mut requests) = (self.clone(), request.into_inner());
        tokio::spawn(async move {
            while let Some(Ok(request)) = requests.next().await {
                if !request.cluster_id.is_empty() && request.cluster_id != uuid_bytes(node.fake.world.lock().cluster_id)
                {
                    let error = ApiError::new(ErrorCode::WrongCluster, "another cluster");
                    let _ = sender.send(Err(error.into())).await;
                    return;
                }
                match node.produce_one(&request) {
                    Reply::Answer(answer) => drop(sender.send(Ok(answer)).await),
                    Reply::Break => drop(sender.send(Err(Status::unavailable("broken"))).await),
                    Reply::Nothing => {}
                }
            }
        });
        Ok(Response::new(ReceiverStream::new(answers)))
    }

    async fn fetch(&self, request: Request<data::FetchRequest>) -> Result<Response<data::FetchResponse>, Status> {
        let request = request.into_inner();
        self.fake.world.lock().fetch_requests += 1;
        if self.fake.world.lock().silent_fetches.contains(&self.id) {
            std::future::pending::<()>().await;
        }
        let deadline = tokio::time::Instant::now() + Duration::from_millis(request.max_wait_ms.into());
        loop {
            let appended = self.fake.appended.notified();
            let partitions: Vec<_> = request.partitions.iter().map(|asked| self.fetch_one(asked)).collect();
            let enough = partitions.iter().any(|p| p.error.is_some() || !p.batches.is_empty());
            if enough || tokio::time::timeout_at(deadline, appended).await.is_err() {
                return Ok(Response::new(data::FetchResponse { partitions }));
            }
        }
    }

    async fn list_offsets(
        &self,
        request: Request<data::ListOffsetsRequest>,
    ) -> Result<Response<data::ListOffsetsResponse>, Status> {
        let mut world = self.fake.world.lock();
        let (mut partitions, omits_epoch) = (Vec::new(), world.omits_epoch_before);
        for asked in request.into_inner().partitions {
            let (topic_id, partition) = (asked.topic_id.clone(), asked.partition);
            let mut listed = data::ListedOffset { topic_id, partition, offset: -1, ..Default::default() };
            if let Some(old) = world.cut_off.filter(|old| old.broker == self.id) {
                let state =
                    data::DataState { node_id: self.id, leader_epoch: old.epoch, unleased: true, ..Default::default() };
                partitions.push(data::ListedOffset { offset: old.end, state: Some(state), ..listed });
                continue;
            }
            match world.led(self.id, &asked.topic_id, asked.partition, asked.leader_epoch) {
                Err(error) => listed.error = Some(error.into()),
                Ok(state) if state.forbids_lookups => {
                    listed.error = Some(ApiError::new(ErrorCode::NotAuthorized, "lookups are forbidden").into());
                }
                Ok(state) if state.refused_lookups > 0 => {
                    state.refused_lookups -= 1;
                    listed.error = Some(ApiError::new(ErrorCode::OffsetNotAvailable, "scripted").into());
                }
                Ok(state) => {
                    if let Some(batch) = state.written_before_end.take_if(|_| asked.timestamp_ms == -1) {
                        state.append(&batch);
                    }
                    listed.offset = match asked.timestamp_ms {
                        -1 => state.end() as i64,
                        -2 => state.log_start as i64,
                        time => {
                            let limits = protocol::batch::Limits::default();
                            let all = state.batches.iter().flat_map(|b| protocol::batch::records(b, &limits).unwrap());
                            let young = all.map(Result::unwrap).find(|r| r.record.timestamp >= time);
                            young.map_or(-1, |r| r.offset as i64)
                        }
                    };
                    let mut headers = state.batches.iter().filter_map(|batch| Header::parse(batch).ok());
                    let before = headers.rfind(|header| (header.base_offset as i64) < listed.offset);
                    listed.epoch_before = before.and_then(|header| header.leader_epoch).filter(|_| !omits_epoch);
                    listed.state = Some(state.data_state());
                }
            }
            partitions.push(listed);
        }
        Ok(Response::new(data::ListOffsetsResponse { partitions }))
    }

    async fn delete_records(
        &self,
        request: Request<data::DeleteRecordsRequest>,
    ) -> Result<Response<data::DeleteRecordsResponse>, Status> {
        if let Some(Fault::Refuse(code)) = self.scripted_admin() {
            return Err(ApiError::new(code, "scripted").into());
        }
        let asked = request.into_inner();
        let mut world = self.fake.world.lock();
        let answer = match world.led(self.id, &asked.topic_id, asked.partition, -1) {
            Err(error) => data::DeleteRecordsResponse { error: Some(error.into()), ..Default::default() },
            Ok(partition) => {
                let before = u64::try_from(asked.before_offset).unwrap_or(partition.end());
                partition.log_start = before;
                data::DeleteRecordsResponse { log_start: before, ..Default::default() }
            }
        };
        Ok(Response::new(answer))
    }

    async fn routing(&self, request: Request<data::RoutingRequest>) -> Result<Response<data::RoutingResponse>, Status> {
        let mut world = self.fake.world.lock();
        world.routing_requests += 1;
        let cut_off = world.cut_off.filter(|old| old.broker == self.id);
        let broker = |(id, address): (&u32, &SocketAddr)| data::RoutingBroker {
            id: *id,
            client: Some(Endpoint { host: address.ip().to_string(), port: address.port().into() }),
            ..Default::default()
        };
        let link_id = world.link.as_ref().filter(|_| world.link_turn > 0).map_or(Bytes::new(), |link| link.id.clone());
        let topic = |name: String| match world.topics.get(&name) {
            None => data::RoutingTopic {
                error: Some(ApiError::bad(ErrorCode::UnknownTopic, "topic", &name, "one that exists").into()),
                name,
                ..Default::default()
            },
            Some(topic) => data::RoutingTopic {
                name,
                topic_id: uuid_bytes(topic.id),
                max_message_bytes: topic.max_message_bytes,
                error: None,
                link_turn: world.link_turn,
                is_mirror: world.is_mirror,
                link_id: link_id.clone(),
                partitions: (0_u32..)
                    .zip(&topic.partitions)
                    .map(|(partition, p)| data::RoutingPartition {
                        partition,
                        leader_id: cut_off.map_or(p.leader, |old| old.broker),
                        leader_epoch: cut_off.map_or(p.epoch, |old| old.epoch),
                        ..Default::default()
                    })
                    .collect(),
            },
        };
        let unlink = |topic: data::RoutingTopic| {
            if world.local_topic == Some(topic.name.as_str()) {
                data::RoutingTopic { link_turn: 0, is_mirror: false, link_id: Bytes::new(), ..topic }
            } else {
                topic
            }
        };
        let has_group = world.linked_group == Some(request.get_ref().group.as_str());
        Ok(Response::new(data::RoutingResponse {
            cluster_id: uuid_bytes(world.cluster_id),
            incarnation: 1,
            batch_no: world.batch_no,
            brokers: world.addresses.iter().map(broker).collect(),
            topics: request.into_inner().topics.into_iter().map(topic).map(unlink).collect(),
            links: world.link.iter().map(|link| data::RoutingLink { has_group, ..link.clone() }).collect(),
        }))
    }

    async fn describe_replica(
        &self,
        _: Request<data::DescribeReplicaRequest>,
    ) -> Result<Response<data::DescribeReplicaResponse>, Status> {
        let (node_id, role) = (self.id, "leader".to_owned());
        Ok(Response::new(data::DescribeReplicaResponse { node_id, role, ..Default::default() }))
    }

    async fn init_producer(
        &self,
        _: Request<data::InitProducerRequest>,
    ) -> Result<Response<data::InitProducerResponse>, Status> {
        let mut world = self.fake.world.lock();
        if std::mem::take(&mut world.misroutes_init) {
            return Err(Status::unimplemented("no such service"));
        }
        if world.failing_inits > 0 {
            world.failing_inits -= 1;
            return Err(Status::unavailable("scripted"));
        }
        let given = world.producer_ids.as_mut().ok_or_else(|| Status::unimplemented("no such method"))?;
        *given += 1;
        Ok(Response::new(data::InitProducerResponse { producer_id: *given, producer_epoch: 0 }))
    }
}

fn unsupported_command() -> Status {
    ApiError::new(ErrorCode::InvalidRequest, "not supported by the fake cluster").into()
}

impl commands::Executor for Node {
    async fn execute(&self, command: AdminCommand) -> Result<AdminOutcome, Status> {
        match command {
            AdminCommand::CreateTopic(request) => {
                let response = self.create_topic(Request::new(request)).await?;
                Ok(AdminOutcome::CreateTopic(response.into_inner()))
            }
            AdminCommand::DeleteTopic(request) => {
                let response = self.delete_topic(Request::new(request)).await?;
                Ok(AdminOutcome::DeleteTopic(response.into_inner()))
            }
            AdminCommand::CreatePartitions(request) => {
                let response = self.create_partitions(Request::new(request)).await?;
                Ok(AdminOutcome::CreatePartitions(response.into_inner()))
            }
            _ => Err(unsupported_command()),
        }
    }
}

macro_rules! unsupported {
    ($($name:ident($request:ident) -> $response:ident;)*) => {
        // `async_trait` does not expand macros, so this is written as it would be expanded.
        $(fn $name<'life0, 'async_trait>(
            &'life0 self,
            _: Request<admin::$request>,
        ) -> Pin<Box<dyn Future<Output = Result<Response<admin::$response>, Status>> + Send + 'async_trait>>
        where
            'life0: 'async_trait,
            Self: 'async_trait,
        {
            Box::pin(std::future::ready(Err(unsupported_command())))
        })*
    };
}

#[tonic::async_trait]
impl Admin for Node {
    type CommandsStream = commands::Answers;

    async fn commands(
        &self,
        request: Request<Streaming<admin::CommandRequest>>,
    ) -> Result<Response<commands::Answers>, Status> {
        Ok(Response::new(commands::CommandRunner::default().answers(
            self,
            request.into_inner(),
            std::future::pending(),
        )))
    }

    async fn create_topic(
        &self,
        request: Request<admin::CreateTopicRequest>,
    ) -> Result<Response<admin::CreateTopicResponse>, Status> {
        let asked = request.into_inner();
        let fault = self.scripted_admin();
        if let Some(Fault::Refuse(code)) = fault {
            return Err(ApiError::new(code, "scripted").into());
        }
        if self.fake.world.lock().topics.contains_key(&asked.name) {
            return Err(ApiError::bad(ErrorCode::TopicExists, "name", asked.name, "a new name").into());
        }
        self.fake.topic(&asked.name, asked.partitions);
        match fault {
            Some(Fault::RefuseAfterAppend(code)) => Err(ApiError::new(code, "scripted").into()),
            _ => Ok(Response::new(admin::CreateTopicResponse { batch_no: 1, ..Default::default() })),
        }
    }

    async fn describe_topics(
        &self,
        request: Request<admin::DescribeTopicsRequest>,
    ) -> Result<Response<admin::DescribeTopicsResponse>, Status> {
        let world = self.fake.world.lock();
        let names = request.into_inner().names;
        let wanted = |name: &String| names.is_empty() || names.contains(name);
        let topics =
            world.topics.iter().filter(|(name, _)| wanted(name)).map(|(name, topic)| admin::TopicDescription {
                name: name.clone(),
                topic_id: uuid_bytes(topic.id),
                partition_count: topic.partitions.len() as u32,
                replication_factor: 3,
                ..Default::default()
            });
        Ok(Response::new(admin::DescribeTopicsResponse { topics: topics.collect(), batch_no: world.batch_no }))
    }

    async fn delete_topic(
        &self,
        request: Request<admin::DeleteTopicRequest>,
    ) -> Result<Response<admin::DeleteTopicResponse>, Status> {
        let name = request.into_inner().name;
        let fault = self.scripted_admin();
        let Some(topic) = self.fake.world.lock().topics.remove(&name) else {
            return Err(ApiError::bad(ErrorCode::UnknownTopic, "name", &name, "a topic that exists").into());
        };
        match fault {
            Some(Fault::RefuseAfterAppend(code)) => Err(ApiError::new(code, "scripted").into()),
            Some(Fault::Recreate) => {
                self.fake.topic(&name, 3);
                Err(ApiError::new(ErrorCode::OutcomeUnknown, "scripted").into())
            }
            _ => Ok(Response::new(admin::DeleteTopicResponse { topic_id: uuid_bytes(topic.id), batch_no: 1 })),
        }
    }

    async fn create_partitions(
        &self,
        request: Request<admin::CreatePartitionsRequest>,
    ) -> Result<Response<admin::CreatePartitionsResponse>, Status> {
        let asked = request.into_inner();
        let fault = self.scripted_admin();
        let mut world = self.fake.world.lock();
        let partitions = &mut world.topics.get_mut(&asked.topic).unwrap().partitions;
        if asked.total as usize <= partitions.len() {
            return Err(ApiError::new(ErrorCode::InvalidPartitions, "not more than it has").into());
        }
        partitions.resize_with(asked.total as usize, Default::default);
        match fault {
            Some(Fault::RefuseAfterAppend(code)) => Err(ApiError::new(code, "scripted").into()),
            _ => Ok(Response::new(Default::default())),
        }
    }

    async fn change_voters(
        &self,
        _: Request<admin::ChangeVotersRequest>,
    ) -> Result<Response<admin::ChangeVotersResponse>, Status> {
        match self.scripted_admin() {
            Some(Fault::Refuse(code) | Fault::RefuseAfterAppend(code)) => Err(ApiError::new(code, "scripted").into()),
            _ => Ok(Response::new(Default::default())),
        }
    }

    unsupported! {
        alter_configs(AlterConfigsRequest) -> AlterConfigsResponse;
        describe_configs(DescribeConfigsRequest) -> DescribeConfigsResponse;
        describe_cluster(DescribeClusterRequest) -> DescribeClusterResponse;
        describe_quorum(DescribeQuorumRequest) -> DescribeQuorumResponse;
        elect_leaders(ElectLeadersRequest) -> ElectLeadersResponse;
        shutdown_broker(ShutdownBrokerRequest) -> ShutdownBrokerResponse;
        reassign(ReassignRequest) -> ReassignResponse;
        list_reassignments(ListReassignmentsRequest) -> ListReassignmentsResponse;
        describe_balance(DescribeBalanceRequest) -> DescribeBalanceResponse;
        explain_partition(ExplainPartitionRequest) -> ExplainPartitionResponse;
        describe_sites(DescribeSitesRequest) -> DescribeSitesResponse;
        list_demotions(ListDemotionsRequest) -> ListDemotionsResponse;
        list_events(ListEventsRequest) -> ListEventsResponse;
        metadata_hash(MetadataHashRequest) -> MetadataHashResponse;
        await_applied(AwaitAppliedRequest) -> AwaitAppliedResponse;
    }
}

/// Polls a condition until it holds.
pub(crate) async fn eventually(mut holds: impl FnMut() -> bool) {
    let deadline = std::time::Instant::now() + Duration::from_secs(10);
    while !holds() {
        assert!(std::time::Instant::now() < deadline, "timeout");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
