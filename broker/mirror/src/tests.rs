//! The thread and its connections, against a Kafka broker on loopback and a shard, both of which the tests play.

use broker_engine::mailbox::message::{LogShape, Mirror, Request as ShardRequest};
use broker_engine::mailbox::{ShardSender, Shards};
use broker_engine::metadata::images::Images;
use broker_engine::testing::{at, image};
use broker_remote::Remotes;
use bytes::Bytes;
use kafka::error::KafkaError;
use kafka::frame::{self, Request, RequestHeader};
use kafka::messages::*;
use kafka::wire::Records;
use log::epochs::EpochTable;
use protocol::batch::{self, BatchBuilder, Compression};
use protocol::error::ErrorCode;
use protocol::ids::{BrokerId, LeaderEpoch, LinkId};
use protocol::limits::LINK_EPOCH_GAP;
use protocol::metadata::draft::Fold;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState, Patterns, PeerKind, Terms};
use protocol::metadata::record::{EpochsRaised, Fact, RaisedEpoch, TopicLinked};
use protocol::rpc::pb::cuts::v1::PartitionEnd;
use protocol::rpc::pb::links::v1::{CopyState, PartitionSurvey, SurveyResponse, TopicSurvey};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use transport::machine::Worker;
use uuid::Uuid;

use crate::Mirrors;
use crate::exchange::{Exchange, Route};
use crate::limits::CONNECTIONS_SPARE;
use crate::planner::{Fetch, Lane, Question, Wanted, assignments};

const LINK: LinkId = LinkId(Uuid::from_u128(4));
const ME: BrokerId = BrokerId(1);
const CLUSTER: &str = "source";
const SOURCE_EPOCH: i32 = 3;
const SOURCE_START: i64 = 7;
const PATIENCE: Duration = Duration::from_secs(30);

/// Topic 10 is in a link. This broker leads its partitions 0 and 2.
fn linked(change: impl FnOnce(&mut Link)) -> MetadataImage {
    let (mut image, topic) = (image(), at(10, 0).topic);
    let terms = Terms { topics: Patterns(vec!["t*".into()]), ..Terms::default() };
    let (name, peer, peer_cluster, peer_kind) = ("dr".into(), "east".into(), CLUSTER.into(), PeerKind::Kafka);
    let mut link = Link { id: LINK, name, peer, peer_cluster, peer_kind, terms, turn: 1, step: 1, ..Link::default() };
    image.fold(&Fact::LinkSet(link.clone()));
    image.fold(&Fact::TopicLinked(TopicLinked { topic, link: Some(LINK) }));
    let raised = |partition| RaisedEpoch { partition, own_from: LeaderEpoch(LINK_EPOCH_GAP) };
    image.fold(&Fact::EpochsRaised(EpochsRaised { topic, partitions: (0..3).map(raised).collect() }));
    change(&mut link);
    image.fold(&Fact::LinkSet(Link { step: 2, ..link }));
    image
}

type Asked = (FetchRequest, oneshot::Sender<FetchResponse>);

/// A cluster of one broker, which has partition 0 of topic 10. The test answers its fetches.
struct Source {
    remotes: Remotes,
    fetches: mpsc::UnboundedReceiver<Asked>,
    /// Each open connection has a clone.
    connections: Arc<()>,
}

impl Source {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let ((asked, fetches), connections) = (mpsc::unbounded_channel(), Arc::new(()));
        let open = Arc::downgrade(&connections);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (asked, open) = (asked.clone(), open.upgrade());
                tokio::spawn(async move {
                    serve(stream, port, asked).await;
                    drop(open);
                });
            }
        });
        let mut config = BTreeMap::from([("peer.east.bootstrap".to_owned(), format!("127.0.0.1:{port}"))]);
        Self {
            remotes: Remotes::new(broker_remote::config::take_peers(&mut config).unwrap(), None),
            fetches,
            connections,
        }
    }

    /// The next fetch, which must be as expected.
    async fn next(&mut self, is_expected: impl Fn(&FetchRequest) -> bool) -> Asked {
        let asked = timeout(PATIENCE, self.fetches.recv()).await.unwrap().unwrap();
        assert!(is_expected(&asked.0), "{:?}", asked.0);
        assert_eq!((asked.0.replica_id, asked.0.isolation_level, asked.0.rack_id.as_str()), (-1, 0, ""));
        asked
    }
}

fn read<R: Request>(frame: Bytes) -> R {
    R::read(&mut RequestHeader::read::<R>(frame).unwrap().1).unwrap()
}

async fn serve(mut stream: TcpStream, port: u16, asked: mpsc::UnboundedSender<Asked>) -> Option<()> {
    loop {
        let mut bytes = vec![0; stream.read_u32().await.ok()? as usize];
        stream.read_exact(&mut bytes).await.ok()?;
        let bytes = Bytes::from(bytes);
        let (key, version, id) = RequestHeader::read_fixed(&bytes).unwrap();
        let parts = match key {
            ApiVersionsRequest::KEY => {
                let offered = [(FetchRequest::KEY, 17), (MetadataRequest::KEY, 12), (ListOffsetsRequest::KEY, 8)];
                let api_keys =
                    offered.map(|(api_key, max_version)| ApiVersion { api_key, min_version: 0, max_version });
                let response = ApiVersionsResponse { api_keys: api_keys.into(), ..Default::default() };
                frame::response::<ApiVersionsRequest>(version, id, &response)
            }
            MetadataRequest::KEY => frame::response::<MetadataRequest>(version, id, &metadata(&read(bytes), port)),
            ListOffsetsRequest::KEY => frame::response::<ListOffsetsRequest>(version, id, &log_start(&read(bytes))),
            _ => {
                let (reply, response) = oneshot::channel();
                asked.send((read::<FetchRequest>(bytes), reply)).ok()?;
                let response = tokio::select! {
                    response = response => response.ok()?,
                    _ = stream.read_u8() => return None,
                };
                frame::response::<FetchRequest>(version, id, &response)
            }
        };
        stream.write_all(&parts.concat()).await.ok()?;
    }
}

fn metadata(request: &MetadataRequest, port: u16) -> MetadataResponse {
    assert!(!request.allow_auto_topic_creation);
    let partition = MetadataResponsePartition { leader_id: 0, leader_epoch: SOURCE_EPOCH, ..Default::default() };
    let topic = |topic: &MetadataRequestTopic| MetadataResponseTopic {
        name: Some("t10".into()),
        topic_id: topic.topic_id,
        partitions: vec![partition.clone()],
        ..Default::default()
    };
    MetadataResponse {
        brokers: vec![MetadataResponseBroker { node_id: 0, host: "127.0.0.1".into(), port: port.into(), rack: None }],
        cluster_id: Some(CLUSTER.into()),
        topics: request.topics.iter().flatten().map(topic).collect(),
        ..Default::default()
    }
}

fn log_start(request: &ListOffsetsRequest) -> ListOffsetsResponse {
    let topic = &request.topics[0];
    assert_eq!((topic.name.as_str(), topic.partitions[0].timestamp), ("t10", -2));
    let partitions = vec![ListOffsetsPartitionResponse { offset: SOURCE_START, ..Default::default() }];
    ListOffsetsResponse {
        topics: vec![ListOffsetsTopicResponse { name: "t10".into(), partitions }],
        throttle_time_ms: 0,
    }
}

fn response(partition: FetchResponsePartitionData) -> FetchResponse {
    let topic =
        FetchableTopicResponse { topic_id: at(10, 0).topic.0, partitions: vec![partition], ..Default::default() };
    FetchResponse { responses: vec![topic], ..Default::default() }
}

fn with_records(log_start_offset: i64, high_watermark: i64, records: &Bytes) -> FetchResponse {
    let records = Records(records.clone());
    response(FetchResponsePartitionData { log_start_offset, high_watermark, records, ..Default::default() })
}

fn record(offset: u64, bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(1, None, Some(&vec![7; bytes]), &[]).unwrap();
    let mut built = builder.build().unwrap();
    batch::stamp(&mut built, offset, 2);
    built.into()
}

/// The offset and the last epoch of each partition that a request names.
fn positions(request: &FetchRequest) -> Vec<(i64, i32)> {
    let partitions = || request.topics.iter().flat_map(|topic| &topic.partitions);
    assert!(partitions().all(|partition| partition.current_leader_epoch == SOURCE_EPOCH));
    partitions().map(|partition| (partition.fetch_offset, partition.last_fetched_epoch)).collect()
}

/// A broker with one shard, whose logs are empty.
struct Broker {
    mirrors: Mirrors,
    worker: Worker,
    stop: CancellationToken,
    images: Arc<Images>,
    appends: mpsc::UnboundedReceiver<Mirror>,
}

impl Broker {
    fn start(image: MetadataImage, source: &Source) -> Self {
        let ((shard, mut queues), (appended, appends)) = (ShardSender::new(), mpsc::unbounded_channel());
        let leader_epoch = image.topics.partition(at(10, 0)).unwrap().leader_epoch;
        tokio::spawn(async move {
            while let Some(request) = queues.requests.recv().await {
                match request {
                    ShardRequest::LogShape { reply, .. } => {
                        reply
                            .send(Ok(LogShape {
                                leader_epoch,
                                start: 0,
                                end: 0,
                                epochs: EpochTable::new(),
                                open: [].into(),
                                salvaged_in: 0,
                                awaits_replicas: false,
                            }))
                            .ok();
                    }
                    ShardRequest::Mirror(mirror) => drop(appended.send(mirror)),
                    other => panic!("{other:?}"),
                }
            }
        });
        let (images, stop) = (Arc::new(Images::default()), CancellationToken::new());
        images.publish(Arc::new(image));
        let started =
            Mirrors::start(ME, images.clone(), Shards::new(vec![shard]), source.remotes.clone(), stop.clone());
        let (mirrors, worker) = started.unwrap();
        Self { mirrors, worker, stop, images, appends }
    }

    async fn commit(&mut self, from: u64, batches: &Bytes) {
        let mirror = timeout(PATIENCE, self.appends.recv()).await.unwrap().unwrap();
        assert_eq!((mirror.at, mirror.from, &mirror.batches, mirror.infos.len()), (at(10, 0), from, batches, 1));
        mirror.reply.send(Ok(from + 1)).unwrap();
    }

    fn survey(&self) -> SurveyResponse {
        let leader_epoch = self.images.load().topics.partition(at(10, 0)).unwrap().leader_epoch.0;
        let end = Some(PartitionEnd { leader_epoch, ..Default::default() });
        let partitions = vec![PartitionSurvey { end, ..Default::default() }];
        let topic_id = at(10, 0).topic.0.as_bytes().to_vec().into();
        let mut survey = SurveyResponse { topics: vec![TopicSurvey { topic_id, partitions }], ..Default::default() };
        self.mirrors.add_to(LINK, &mut survey);
        survey
    }

    fn partition(&self) -> PartitionSurvey {
        self.survey().topics.remove(0).partitions.remove(0)
    }

    async fn stop(self) {
        self.stop.cancel();
        assert!(self.worker.join().await);
    }
}

async fn eventually(holds: impl Fn() -> bool) {
    let deadline = tokio::time::Instant::now() + PATIENCE;
    while !holds() {
        assert!(tokio::time::Instant::now() < deadline, "it has not happened within {PATIENCE:?}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[test]
fn a_broker_works_for_the_partitions_that_it_leads_while_the_link_copies_or_is_fenced() {
    assert!(assignments(&image(), ME).is_empty());
    for state in LinkState::ALL {
        let work = assignments(&linked(|link| (link.state, link.terms.throttle) = (state, Some(3_000))), ME);
        let found = work.get(&LINK).map(|work| (work.origin.copies, work.throttle, work.partitions.len()));
        let is_active = state.copies() || state == LinkState::Fenced;
        assert_eq!(found, is_active.then_some((state.copies(), Some(2_000), 2)), "{state:?}");
    }
    assert!(assignments(&linked(|link| link.terms.is_paused = true), ME).is_empty());
    assert!(!assignments(&linked(|link| link.access.awaits_acls = true), ME)[&LINK].origin.copies);
}

#[tokio::test]
async fn records_are_fetched_and_then_polled_in_a_session_until_the_link_pauses() {
    let mut source = Source::start().await;
    let mut broker = Broker::start(linked(|_| {}), &source);
    let (first, second) = (record(0, 10), record(1, 900_000));
    for max_bytes_is_one in [true, false] {
        let (request, reply) = source.next(|request| (request.session_epoch, request.max_wait_ms) == (-1, 0)).await;
        assert_eq!((positions(&request), request.max_bytes == 1), (vec![(0, -1)], max_bytes_is_one));
        reply.send(with_records(0, 1, &first)).unwrap();
    }
    broker.commit(0, &first).await;

    let begins_session = |request: &FetchRequest| request.session_epoch == 0 && positions(request) == [(1, 2)];
    let (_, reply) = source.next(begins_session).await;
    reply.send(FetchResponse { session_id: 55, ..with_records(0, 1, &Bytes::new()) }).unwrap();
    let (request, reply) = source.next(|request| request.topics.is_empty()).await;
    assert_eq!((request.session_id, request.session_epoch), (55, 1));
    reply.send(FetchResponse { error_code: KafkaError::FetchSessionIdNotFound.code(), ..Default::default() }).unwrap();
    let (_, reply) = source.next(begins_session).await;
    reply.send(FetchResponse { session_id: 56, ..with_records(0, 2, &second) }).unwrap();
    broker.commit(1, &second).await;
    let _unanswered = source.next(|request| request.session_id == 56 && positions(request) == [(2, 2)]).await;
    let surveyed = broker.partition();
    assert_eq!((surveyed.state(), surveyed.peer_high_watermark), (CopyState::Agrees, Some(2)));

    broker.images.publish(Arc::new(linked(|link| link.terms.is_paused = true)));
    eventually(|| Arc::strong_count(&source.connections) == 1).await;
    assert_eq!(broker.partition().state(), CopyState::Unspecified);
    broker.stop().await;
}

#[tokio::test]
async fn records_are_read_for_their_timestamps_unless_the_source_vouches_for_the_header() {
    let mut builder = BatchBuilder::new(Compression::Zstd);
    [1_000, 3_000].into_iter().for_each(|time| builder.push(time, None, Some(b"a"), &[]).unwrap());
    let mut wrong = builder.build().unwrap();
    batch::set_max_timestamp(&mut wrong, 1_000);
    batch::stamp(&mut wrong, 0, 2);
    for (has_right_times, newest) in [(false, 3_000), (true, 1_000)] {
        let mut source = Source::start().await;
        let mut broker = Broker::start(linked(|_| {}), &source);
        let mut answer = with_records(0, 2, &wrong.clone().into());
        answer.responses[0].partitions[0].has_right_times = has_right_times;
        // The comparison, and the copy.
        for _ in 0..2 {
            let (_, reply) = source.next(|request| (request.session_epoch, request.max_wait_ms) == (-1, 0)).await;
            reply.send(answer.clone()).unwrap();
        }
        let mirror = timeout(PATIENCE, broker.appends.recv()).await.unwrap().unwrap();
        assert_eq!(mirror.infos[0].header.max_timestamp, newest);
        broker.stop().await;
    }
}

#[tokio::test]
async fn connections_for_copying_are_opened_before_the_comparison_is_answered() {
    let mut source = Source::start().await;
    let broker = Broker::start(linked(|_| {}), &source);
    let _unanswered = source.next(|request| request.max_bytes == 1).await;
    // The source's own count, the connection for leaders, and that for comparisons.
    eventually(|| Arc::strong_count(&source.connections) >= 3 + CONNECTIONS_SPARE).await;
    broker.images.publish(Arc::new(linked(|link| link.terms.is_paused = true)));
    eventually(|| Arc::strong_count(&source.connections) == 1).await;
    broker.stop().await;
}

#[tokio::test]
async fn kafkas_log_start_is_asked_for_by_name_and_confirmed_by_id() {
    let mut source = Source::start().await;
    let broker = Broker::start(linked(|_| {}), &source);
    let (_, reply) = source.next(|request| positions(request) == [(0, -1)]).await;
    let error_code = KafkaError::OffsetOutOfRange.code();
    reply.send(response(FetchResponsePartitionData { error_code, high_watermark: -1, ..Default::default() })).unwrap();
    let (_, reply) = source.next(|request| positions(request) == [(SOURCE_START, -1)]).await;
    reply.send(with_records(SOURCE_START, 9, &Bytes::new())).unwrap();
    eventually(|| broker.partition().state() == CopyState::Overtaken).await;
    assert_eq!(broker.partition().peer_log_start, Some(7));
    broker.stop().await;
}

#[tokio::test]
async fn nothing_is_fetched_from_another_cluster() {
    let mut source = Source::start().await;
    let broker = Broker::start(linked(|link| link.peer_cluster = "expected".into()), &source);
    eventually(|| broker.survey().copy_error.is_some()).await;
    let message = broker.survey().copy_error.unwrap().message;
    assert_eq!(message, "peer east leads to cluster source, but the link is with cluster expected");
    assert!(source.fetches.try_recv().is_err());
    broker.stop().await;
}

#[tokio::test]
async fn a_response_beyond_its_reservation_holds_memory_until_its_records_are_dropped() {
    const PERMITS: usize = 1 << 20;
    let (mut source, oversize) = (Source::start().await, Arc::new(Semaphore::new(PERMITS)));
    let (remotes, peer, cluster) = (source.remotes.clone(), "east".into(), CLUSTER.into());
    let route = Arc::new(Route { remotes, peer, cluster, oversize: oversize.clone() });
    let exchange = || {
        let partitions = vec![Wanted { at: at(10, 0), leader_epoch: 3, offset: 0, last_epoch: None, max_bytes: None }];
        let question = Question::Fetch(Fetch { max_wait_ms: 0, max_bytes: 1, reserved_bytes: 100_000, partitions });
        let (route, names) = (route.clone(), BTreeMap::new());
        Exchange { route, line: None, address: None, lane: Lane::Check, question, names }.run()
    };
    let answer = async { source.next(|_| true).await.1.send(with_records(0, 1, &record(0, 900_000))).unwrap() };
    let (done, ()) = tokio::join!(exchange(), answer);
    assert!((750_000..800_000).contains(&(PERMITS - oversize.available_permits())));
    drop(done.unwrap());
    assert_eq!(oversize.available_permits(), PERMITS);

    let refusal = FetchResponse { error_code: KafkaError::ClusterAuthorizationFailed.code(), ..Default::default() };
    let answer = async { source.next(|_| true).await.1.send(refusal).unwrap() };
    let error = tokio::join!(exchange(), answer).0.unwrap_err();
    assert_eq!(error.code, ErrorCode::PeerRefused);
    assert!(error.message.ends_with("ClusterAuthorizationFailed"), "{error}");
}
