//! Fuzz targets for the group coordinator: requests from misbehaving clients, and a damaged log.

use super::kafka::{vary_request, written};
use super::values::list;
use super::{Depth, mutate};
use crate::random::Random;
use bytes::{Buf, Bytes};
use groups::{Client, Coordinator, Effect, Now, Record, Request, RequestId, Response, Settings, Topic, Topics};
use kafka::frame::{self, RequestHeader};
use kafka::messages::*;
use kafka::records::{write_assignment, write_subscription};
use uuid::Uuid;

/// Size of one part of a snapshot, in bytes. It is so small that most parts hold one record.
const PART_BYTES: usize = 100;
/// Longer than offsets are kept, in milliseconds.
const OUTLIVED_MS: u64 = 8 * 24 * 3_600_000;

/// A cluster with one topic, and a deleted one.
struct OneTopic;

/// A topic that was deleted and can be restored.
const RESTORABLE: Uuid = Uuid::from_u128(2);

const TOPIC: Topic<'_> = Topic { id: Uuid::from_u128(1), name: "t", partitions: 3 };

impl Topics for OneTopic {
    fn by_name(&self, name: &str) -> Option<Topic<'_>> {
        (name == TOPIC.name).then_some(TOPIC)
    }

    fn by_id(&self, id: Uuid) -> Option<Topic<'_>> {
        (id == TOPIC.id).then_some(TOPIC)
    }

    fn is_restorable(&self, id: Uuid) -> bool {
        id == RESTORABLE
    }

    fn names(&self) -> Box<dyn Iterator<Item = &str> + '_> {
        Box::new([TOPIC.name].into_iter())
    }

    fn is_visible(&self, _: &str, _: &groups::Viewer) -> bool {
        true
    }

    fn is_address_relevant(&self, _: std::net::IpAddr) -> bool {
        false
    }

    fn visibility_version(&self) -> u64 {
        1
    }

    fn version(&self) -> u64 {
        1
    }

    fn racks(&self, _: Uuid, partition: i32) -> Vec<String> {
        vec![format!("r{partition}")]
    }
}

/// Decodes a frame into a request for the coordinator. None if it is no group request, or is malformed.
fn asked(frame: &Bytes) -> Option<(RequestHeader, Request)> {
    fn read<R: frame::Request>(frame: &Bytes) -> Option<(RequestHeader, R)> {
        let (header, mut body) = RequestHeader::read::<R>(frame.clone()).ok()?;
        Some((header, R::read(&mut body).ok()?))
    }
    macro_rules! read {
        ($($request:ident => $asked:expr;)*) => {
            match RequestHeader::read_fixed(frame).ok()?.0 {
                $(<$request as frame::Request>::KEY => {
                    let (header, request) = read::<$request>(frame)?;
                    Some((header, $asked(request)?))
                })*
                _ => None,
            }
        };
    }
    read! {
        JoinGroupRequest => |request| Some(Request::Join(request));
        SyncGroupRequest => |request| Some(Request::Sync(request));
        HeartbeatRequest => |request| Some(Request::Heartbeat(request));
        LeaveGroupRequest => |request| Some(Request::Leave(request));
        OffsetCommitRequest => |request| Some(Request::Commit(request));
        OffsetFetchRequest => |request: OffsetFetchRequest| {
            Some(Request::FetchOffsets(request.groups.into_iter().next()?, request.require_stable))
        };
        OffsetDeleteRequest => |request| Some(Request::DeleteOffsets(request));
        ConsumerGroupHeartbeatRequest => |request| Some(Request::ConsumerHeartbeat(request));
        DescribeGroupsRequest => |request: DescribeGroupsRequest| request.groups.into_iter().next().map(Request::Describe);
        ConsumerGroupDescribeRequest => |request: ConsumerGroupDescribeRequest| {
            request.group_ids.into_iter().next().map(Request::DescribeConsumer)
        };
        ListGroupsRequest => |request| Some(Request::List(request));
        DeleteGroupsRequest => |request: DeleteGroupsRequest| request.groups_names.into_iter().next().map(Request::Delete);
    }
}

/// A coordinator with its clock, and the records and responses that it has produced.
struct Attacked {
    coordinator: Coordinator,
    now: Now,
    log: Vec<Record>,
    answers: Vec<Response>,
}

impl Attacked {
    /// A coordinator on which `begin` has not been called yet.
    fn new() -> Self {
        let now = Now::exactly(1_000, 1_700_000_000_000);
        // The first member of a group need not wait for others.
        let settings = Settings { initial_rebalance_delay_ms: 0, ..Settings::default() };
        Self { coordinator: Coordinator::new(settings, 7), now, log: Vec::new(), answers: Vec::new() }
    }

    fn begun() -> Self {
        let mut attacked = Self::new();
        attacked.coordinator.begin(attacked.now);
        attacked
    }

    /// A new coordinator that has replayed these records, and how many of them it could decode.
    fn replayed(records: &[Record]) -> (Self, usize) {
        let mut attacked = Self::new();
        let read = records.iter().filter(|record| attacked.coordinator.replay(record).is_ok()).count();
        (attacked, read)
    }

    /// Handles a request. Its correlation id doubles as the number of milliseconds since the previous request.
    fn hear(&mut self, header: &RequestHeader, request: Request) {
        self.pass(u64::from(header.correlation_id.unsigned_abs() % 100_000));
        let client = Client {
            id: header.client_id.clone().unwrap_or_default(),
            host: "/::1".to_owned(),
            viewer: groups::Viewer::default(),
            sequence: 0,
            connection: None,
            version: header.version,
        };
        let effects = self.coordinator.handle(RequestId(0), &client, request, &OneTopic, self.now);
        self.carry_out(effects);
        self.pass(0);
    }

    fn pass(&mut self, ms: u64) {
        self.now = Now::exactly(self.now.mono + ms, self.now.wall + ms.cast_signed());
        let effects = self.coordinator.tick(&OneTopic, self.now);
        self.carry_out(effects);
    }

    fn carry_out(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Append(records) => self.log.extend(records),
                Effect::Reply(_, response) | Effect::ReplyNow(_, response) => self.answers.push(response),
            }
        }
    }

    /// The coordinator's whole live state, as records.
    fn snapshot(&self) -> Vec<Record> {
        self.coordinator.snapshot(None, usize::MAX)
    }
}

/// The input is a series of length-prefixed requests. Whatever they contain, a second coordinator that replays the
/// resulting log must arrive at the same state.
pub(super) fn requests_body(bytes: &[u8]) -> Depth {
    let (mut attacked, mut depth) = (Attacked::begun(), Depth::Refused);
    for frame in frames(bytes) {
        let Some((header, request)) = asked(&frame) else { break };
        attacked.hear(&header, request);
        depth = if attacked.log.is_empty() { Depth::Decoded } else { Depth::Accepted };
    }
    let (next, read) = Attacked::replayed(&attacked.log);
    assert_eq!(read, attacked.log.len(), "a coordinator writes what others can read");
    assert_eq!(next.snapshot(), attacked.snapshot(), "the log has the state");
    depth
}

/// The input is a series of length-prefixed log records. Whatever state they produce, a snapshot in parts must contain
/// all of it, and letting all its timers expire must not panic.
pub(super) fn log_body(bytes: &[u8]) -> Depth {
    let records: Vec<_> = frames(bytes).into_iter().filter_map(record).collect();
    let (mut attacked, read) = Attacked::replayed(&records);
    let whole = attacked.snapshot();
    let mut parts: Vec<Record> = Vec::new();
    while let part = attacked.coordinator.snapshot(parts.last(), PART_BYTES)
        && !part.is_empty()
    {
        parts.extend(part);
        assert!(parts.len() <= whole.len(), "a snapshot has each record once");
    }
    assert_eq!(parts, whole);
    assert_eq!(Attacked::replayed(&whole).0.snapshot(), whole, "a snapshot has the state");
    attacked.coordinator.begin(attacked.now);
    [0, OUTLIVED_MS, OUTLIVED_MS].into_iter().for_each(|ms| attacked.pass(ms));
    match read {
        0 => Depth::Refused,
        _ if whole.is_empty() => Depth::Decoded,
        _ => Depth::Accepted,
    }
}

fn frames(bytes: &[u8]) -> Vec<Bytes> {
    let (mut rest, mut found) = (Bytes::copy_from_slice(bytes), Vec::new());
    while let Some(frame) = take(&mut rest) {
        found.push(frame);
    }
    found
}

/// Takes one length-prefixed item, or all remaining bytes if the length is too large.
fn take(rest: &mut Bytes) -> Option<Bytes> {
    let length = rest.try_get_u16().ok()?;
    Some(rest.split_to(usize::from(length).min(rest.len())))
}

fn joined(frames: &[Vec<u8>]) -> Vec<u8> {
    let length = |frame: &Vec<u8>| u16::try_from(frame.len()).unwrap_or(u16::MAX).to_be_bytes();
    frames.iter().flat_map(|frame| [&length(frame), &frame[..]].concat()).collect()
}

/// A record: the length of its key, the key, and the value, if there is one.
fn record(mut frame: Bytes) -> Option<Record> {
    let key = take(&mut frame)?;
    Some(Record { key, value: Some(frame).filter(|value| !value.is_empty()) })
}

fn written_record(record: &Record) -> Vec<u8> {
    [joined(&[record.key.to_vec()]), record.value.clone().unwrap_or_default().to_vec()].concat()
}

fn join(version: i16, instance: Option<&str>) -> Vec<u8> {
    let topics = vec!["t".to_owned()];
    let metadata = write_subscription(&ConsumerProtocolSubscription { topics, ..Default::default() }, 3);
    let request = JoinGroupRequest {
        group_id: "g".to_owned(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        group_instance_id: instance.map(str::to_owned),
        protocol_type: "consumer".to_owned(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".to_owned(), metadata }],
        ..Default::default()
    };
    written(version, &request)
}

/// The answer to the first member of a group. Its id and its epoch are always the same here.
fn first_answer(joins: &[u8]) -> Option<Response> {
    let mut attacked = Attacked::begun();
    let (header, request) = asked(&Bytes::copy_from_slice(joins)).expect("a request to join");
    attacked.hear(&header, request);
    attacked.answers.pop()
}

fn first_epoch(joins: &[u8]) -> i32 {
    match first_answer(joins) {
        Some(Response::ConsumerHeartbeat(response)) => response.member_epoch,
        other => panic!("a member joined, and was told {other:?}"),
    }
}

fn first_member(joins: &[u8]) -> String {
    match first_answer(joins) {
        Some(Response::Join(response)) => response.member_id,
        other => panic!("a member joined, and was told {other:?}"),
    }
}

fn commit(member_id: &str, generation: i32) -> Vec<u8> {
    let partition = OffsetCommitRequestPartition { committed_offset: 5, ..Default::default() };
    let topic = OffsetCommitRequestTopic { name: "t".to_owned(), partitions: vec![partition], ..Default::default() };
    let request = OffsetCommitRequest {
        group_id: "g".to_owned(),
        member_id: member_id.to_owned(),
        generation_id_or_member_epoch: generation,
        topics: vec![topic],
        ..Default::default()
    };
    written(9, &request)
}

/// The requests of one member under the classic protocol, from joining to deleting the group.
fn classic(version: i16, instance: Option<&str>) -> Vec<Vec<u8>> {
    let joins = join(version, instance);
    let (group_id, member_id) = ("g".to_owned(), first_member(&joins));
    let assignment = write_assignment(&ConsumerProtocolAssignment::default(), 3);
    let assignments = vec![SyncGroupRequestAssignment { member_id: member_id.clone(), assignment }];
    let sync = SyncGroupRequest {
        group_id: group_id.clone(),
        generation_id: 1,
        member_id: member_id.clone(),
        assignments,
        ..Default::default()
    };
    let heartbeat = HeartbeatRequest {
        group_id: group_id.clone(),
        generation_id: 1,
        member_id: member_id.clone(),
        ..Default::default()
    };
    let leave = LeaveGroupRequest { group_id: group_id.clone(), member_id: member_id.clone(), ..Default::default() };
    let asks = DescribeGroupsRequest { groups: vec![group_id.clone()], ..Default::default() };
    let deletes = DeleteGroupsRequest { groups_names: vec![group_id] };
    vec![
        joins,
        written(3, &sync),
        written(3, &heartbeat),
        commit(&member_id, 1),
        written(6, &asks),
        written(2, &leave),
        written(2, &deletes),
    ]
}

/// The requests of two members under the consumer protocol, where the coordinator assigns the partitions.
fn assigned() -> Vec<Vec<u8>> {
    let heartbeat = |member: &str, member_epoch, topics: Option<&str>, expression: Option<&str>| {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: "g".to_owned(),
            member_id: member.to_owned(),
            member_epoch,
            rebalance_timeout_ms: 60_000,
            rack_id: Some("r1".to_owned()),
            subscribed_topic_names: topics.map(|name| vec![name.to_owned()]),
            subscribed_topic_regex: expression.map(str::to_owned),
            topic_partitions: (member_epoch == 0).then(Vec::new),
            ..Default::default()
        };
        written(1, &request)
    };
    let asks = ConsumerGroupDescribeRequest { group_ids: vec!["g".to_owned()], ..Default::default() };
    let joins = heartbeat("m1", 0, Some("t"), None);
    let epoch = first_epoch(&joins);
    vec![
        joins,
        heartbeat("m2", 0, None, Some("t.*|[a-c]+")),
        heartbeat("m1", epoch, None, None),
        commit("m1", epoch),
        written(1, &asks),
        heartbeat("m2", -1, None, None),
        heartbeat("m1", -1, None, None),
    ]
}

/// Valid sequences of requests for groups of both protocols.
fn stories() -> Vec<Vec<Vec<u8>>> {
    let (first, static_member) = (classic(3, None), classic(5, Some("i")));
    let both = [first.clone(), assigned()].concat();
    vec![first, static_member, assigned(), both]
}

pub(super) fn requests() -> Vec<Vec<u8>> {
    stories().iter().map(|story| joined(story)).collect()
}

/// The logs that these sequences produce. Each is also cut off in the middle, where its group still has members.
pub(super) fn logs() -> Vec<Vec<u8>> {
    let stories = stories().into_iter().flat_map(|story| [story[..story.len() / 2].to_vec(), story]);
    let log = |story: Vec<Vec<u8>>| {
        let mut attacked = Attacked::begun();
        for frame in story {
            let (header, request) = asked(&frame.into()).expect("a request of a group");
            attacked.hear(&header, request);
        }
        joined(&attacked.log.iter().map(written_record).collect::<Vec<_>>())
    };
    stories.map(log).collect()
}

/// Mutates one request, or the list of requests.
pub(super) fn vary_requests(rng: &mut Random, bytes: &[u8]) -> Vec<u8> {
    vary_one(rng, bytes, vary_request)
}

/// Mutates one record, or the list of records.
pub(super) fn vary_log(rng: &mut Random, bytes: &[u8]) -> Vec<u8> {
    vary_one(rng, bytes, mutate::bytes)
}

fn vary_one(rng: &mut Random, bytes: &[u8], vary: fn(&mut Random, &[u8]) -> Vec<u8>) -> Vec<u8> {
    let mut frames: Vec<_> = frames(bytes).iter().map(|frame| frame.to_vec()).collect();
    if frames.is_empty() || rng.chance(20) {
        list(rng, &mut frames);
    } else {
        let at = usize::try_from(rng.below(frames.len() as u64)).unwrap_or(0);
        frames[at] = vary(rng, &frames[at]);
    }
    joined(&frames)
}
