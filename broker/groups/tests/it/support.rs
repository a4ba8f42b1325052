//! The coordinator's surroundings: a log that commits at once, topics, and time that passes on request.

use access::Principal;
use bytes::Bytes;
use groups::{
    Client, Confirmation, Coordinator, Effect, Now, Record, Request, RequestId, Response, Settings, Topic, Topics,
    Viewer,
};
use kafka::error::KafkaError;
use kafka::messages::*;
use kafka::records::write_subscription;
use protocol::metadata::time::Gaps;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use uuid::Uuid;

/// Topics by name.
#[derive(Debug, Clone, Default)]
pub(crate) struct Metadata {
    topics: BTreeMap<String, (Uuid, u32)>,
    /// Deleted topics that can be restored, with their partitions.
    restorable: BTreeMap<Uuid, u32>,
    racks: BTreeMap<i32, String>,
    /// Users, and topics that they may not see.
    denied: BTreeSet<(String, String)>,
    version: u64,
    visibility_version: u64,
    created: u64,
    /// The configs of every group, if groups have their own.
    pub(crate) timing: Option<groups::Timing>,
    /// How often a topic was looked up by its name.
    pub(crate) looks: Cell<usize>,
    /// How often it was asked whether somebody may see a topic.
    pub(crate) checks: Cell<usize>,
}

impl Metadata {
    /// Creates a topic, or changes how many partitions it has.
    pub(crate) fn set(&mut self, name: &str, partitions: u32) {
        self.created += 1;
        let id = Uuid::from_u64_pair(7, self.created);
        self.topics.entry(name.to_owned()).or_insert((id, 0)).1 = partitions;
        self.version += 1;
    }

    pub(crate) fn delete(&mut self, name: &str) {
        self.topics.remove(name);
        self.version += 1;
    }

    /// Deletes a topic that can be restored. Returns its id.
    pub(crate) fn hide(&mut self, name: &str) -> Uuid {
        let (id, partitions) = self.topics.remove(name).expect("it exists");
        self.restorable.insert(id, partitions);
        self.version += 1;
        id
    }

    /// Restores a deleted topic under this name.
    pub(crate) fn restore(&mut self, id: Uuid, name: &str) {
        let partitions = self.restorable.remove(&id).expect("it was deleted");
        assert!(self.topics.insert(name.to_owned(), (id, partitions)).is_none(), "the name is free");
        self.version += 1;
    }

    /// Deletes a deleted topic for good.
    pub(crate) fn purge(&mut self, id: Uuid) {
        self.restorable.remove(&id);
        self.version += 1;
    }

    /// Says whether a user may see a topic. At first everybody sees all of them.
    pub(crate) fn show(&mut self, name: &str, user: &str, is_visible: bool) {
        let pair = (user.to_owned(), name.to_owned());
        let is_changed = if is_visible { self.denied.remove(&pair) } else { self.denied.insert(pair) };
        self.visibility_version += u64::from(is_changed);
        self.version += 1;
    }

    /// Says in which rack the replicas of a partition are, in every topic.
    pub(crate) fn set_rack(&mut self, partition: i32, rack: &str) {
        self.racks.insert(partition, rack.to_owned());
    }

    pub(crate) fn id(&self, name: &str) -> Uuid {
        self.topics[name].0
    }
}

impl Topics for Metadata {
    fn timing_of(&self, _: &str) -> Option<groups::Timing> {
        self.timing
    }

    fn by_name(&self, name: &str) -> Option<Topic<'_>> {
        self.looks.set(self.looks.get() + 1);
        let (name, (id, partitions)) = self.topics.get_key_value(name)?;
        Some(Topic { id: *id, name, partitions: *partitions })
    }

    fn by_id(&self, id: Uuid) -> Option<Topic<'_>> {
        let name = self.topics.iter().find(|(_, (known, _))| *known == id)?.0;
        self.by_name(name)
    }

    fn is_restorable(&self, id: Uuid) -> bool {
        self.restorable.contains_key(&id)
    }

    fn names(&self) -> Box<dyn Iterator<Item = &str> + '_> {
        Box::new(self.topics.keys().map(String::as_str))
    }

    fn is_visible(&self, name: &str, viewer: &Viewer) -> bool {
        self.checks.set(self.checks.get() + 1);
        !self.denied.contains(&(viewer.principal.name().to_owned(), name.to_owned()))
    }

    fn is_address_relevant(&self, _: IpAddr) -> bool {
        false
    }

    fn visibility_version(&self) -> u64 {
        self.visibility_version
    }

    fn version(&self) -> u64 {
        self.version
    }

    fn racks(&self, _: Uuid, partition: i32) -> Vec<String> {
        self.racks.get(&partition).cloned().into_iter().collect()
    }
}

/// 2023: clocks never begin at zero.
pub(crate) const BEGIN: i64 = 1_700_000_000_000;

/// What [`World::answer`] can take out of a response.
pub(crate) trait Answer: Sized {
    fn of(response: Response) -> Option<Self>;
}

impl Answer for bool {
    fn of(response: Response) -> Option<Self> {
        if let Response::EndPending(yes) | Response::HasHiddenOffsets(yes) = response { Some(yes) } else { None }
    }
}

macro_rules! answers {
    ($($variant:ident: $type:ty;)*) => {$(
        impl Answer for $type {
            fn of(response: Response) -> Option<Self> {
                if let Response::$variant(response) = response { Some(response) } else { None }
            }
        }
    )*};
}

answers! {
    Join: JoinGroupResponse;
    ListPending: Vec<groups::PendingOffsets>;
    Sync: SyncGroupResponse;
    Heartbeat: HeartbeatResponse;
    Leave: LeaveGroupResponse;
    Commit: OffsetCommitResponse;
    CommitInTransaction: Result<TxnOffsetCommitResponse, Confirmation>;
    FetchOffsets: OffsetFetchResponseGroup;
    DeleteOffsets: OffsetDeleteResponse;
    ConsumerHeartbeat: ConsumerGroupHeartbeatResponse;
    Describe: DescribeGroupsResponseDescribedGroup;
    DescribeConsumer: ConsumerGroupDescribeResponseDescribedGroup;
    List: Vec<ListedGroup>;
    Progress: Vec<groups::Progress>;
    Link: Result<groups::LinkResponse, groups::LinkRefusal>;
}

impl Answer for KafkaError {
    fn of(response: Response) -> Option<Self> {
        match response {
            Response::Delete(outcome) | Response::EndTransaction(outcome) => Some(outcome),
            _ => None,
        }
    }
}

/// Whether the answer is true even if records of its step get lost.
pub(crate) fn promises_nothing(response: &Response) -> bool {
    match response {
        Response::Join(response) => response.error_code != 0,
        Response::Sync(response) => response.error_code != 0,
        Response::ConsumerHeartbeat(response) => response.error_code != 0,
        Response::Commit(response) => {
            response.topics.iter().flat_map(|topic| &topic.partitions).all(|partition| partition.error_code != 0)
        }
        Response::CommitInTransaction(Ok(response)) => {
            response.topics.iter().flat_map(|topic| &topic.partitions).all(|partition| partition.error_code != 0)
        }
        Response::EndTransaction(outcome) => *outcome != KafkaError::None,
        _ => true,
    }
}

pub(crate) struct World {
    pub(crate) settings: Settings,
    pub(crate) coordinator: Coordinator,
    /// Every record so far.
    pub(crate) log: Vec<Record>,
    pub(crate) topics: Metadata,
    pub(crate) ms: u64,
    /// How far the wall clock is ahead of the only controller's, ms.
    pub(crate) clock_error_ms: i64,
    pub(crate) gaps: Gaps,
    /// Who sends the next requests.
    pub(crate) user: &'static str,
    /// From where.
    pub(crate) address: Option<IpAddr>,
    pub(crate) connection: Option<protocol::ids::ConnectionId>,
    pub(crate) sequence: u64,
    requests: u64,
    answers: BTreeMap<RequestId, Response>,
}

impl World {
    pub(crate) fn new() -> Self {
        Self::with(Settings { initial_rebalance_delay_ms: 0, ..Settings::default() })
    }

    pub(crate) fn with(settings: Settings) -> Self {
        let mut topics = Metadata::default();
        topics.set("events", 4);
        let mut world = Self {
            coordinator: Coordinator::new(settings.clone(), 1),
            settings,
            log: Vec::new(),
            topics,
            ms: 0,
            clock_error_ms: 0,
            gaps: Gaps::NONE,
            user: "app",
            address: None,
            connection: None,
            sequence: 0,
            requests: 0,
            answers: BTreeMap::new(),
        };
        world.coordinator.begin(world.now());
        world
    }

    pub(crate) fn now(&self) -> Now {
        let right = BEGIN + i64::try_from(self.ms).expect("tests are short");
        let wall = right + self.clock_error_ms;
        Now { mono: 5_000 + self.ms, wall, earliest: wall.min(right), latest: wall.max(right), gaps: self.gaps }
    }

    fn carry_out(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            if let Effect::ReplyNow(_, response) = &effect {
                assert!(promises_nothing(response), "{response:?} does not wait for its records");
            }
            match effect {
                Effect::Append(records) => self.log.extend(records),
                Effect::Reply(id, response) | Effect::ReplyNow(id, response) => {
                    assert!(self.answers.insert(id, response).is_none(), "{id:?} was answered twice");
                }
            }
        }
    }

    /// Sends a request whose answer may take a while.
    pub(crate) fn send(&mut self, version: i16, request: Request) -> RequestId {
        self.requests += 1;
        let id = RequestId(self.requests);
        let viewer = Viewer { principal: Principal::user(self.user), address: self.address };
        let client = Client {
            id: "app".to_owned(),
            host: "/10.0.0.1".to_owned(),
            viewer,
            connection: self.connection,
            sequence: self.sequence,
            version,
        };
        let effects = self.coordinator.handle(id, &client, request, &self.topics, self.now());
        self.carry_out(effects);
        id
    }

    /// The answer, if it is there.
    pub(crate) fn answer<T: Answer>(&mut self, id: RequestId) -> Option<T> {
        self.answers.remove(&id).map(|response| T::of(response).expect("the answer belongs to the request"))
    }

    /// Sends a request that is answered at once.
    pub(crate) fn ask<T: Answer>(&mut self, version: i16, request: Request) -> T {
        let id = self.send(version, request);
        self.answer(id).expect("there is nothing to wait for")
    }

    /// Lets time pass, and the coordinator do what is due.
    pub(crate) fn pass(&mut self, ms: u64) {
        let end = self.now().mono + ms;
        let begin = self.now().mono - self.ms;
        while let Some(deadline) = self.coordinator.next_deadline().filter(|deadline| *deadline <= end) {
            self.ms = self.ms.max(deadline - begin);
            self.tick();
        }
        self.ms = end - begin;
    }

    /// Opens a connection for the next requests, and lets a moment pass.
    pub(crate) fn connect(&mut self) -> Option<protocol::ids::ConnectionId> {
        self.connection = Some(protocol::ids::ConnectionId::new(self.now().mono, 1));
        self.pass(1);
        self.connection
    }

    /// Lets the coordinator see changed topics.
    pub(crate) fn tick(&mut self) {
        let effects = self.coordinator.tick(&self.topics, self.now());
        self.carry_out(effects);
    }

    /// Another broker takes over: it knows the log and nothing else.
    pub(crate) fn fail_over(&mut self) {
        self.coordinator = self.replayed();
        self.coordinator.begin(self.now());
        self.tick();
    }

    /// A coordinator that has read the log.
    pub(crate) fn replayed(&self) -> Coordinator {
        let mut coordinator = Coordinator::new(self.settings.clone(), self.log.len() as u64);
        self.log.iter().for_each(|record| coordinator.replay(record).expect("the record was written here"));
        coordinator
    }

    pub(crate) fn state(&mut self) -> String {
        let groups: Vec<ListedGroup> = self.ask(5, Request::List(ListGroupsRequest::default()));
        groups.into_iter().find(|group| group.group_id == "g").map_or("none".to_owned(), |group| group.group_state)
    }
}

/// A subscription of the classic protocol.
pub(crate) fn subscription(topics: &[&str]) -> Bytes {
    let topics = topics.iter().map(|topic| (*topic).to_owned()).collect();
    write_subscription(&ConsumerProtocolSubscription { topics, ..Default::default() }, 1)
}

/// A request to join group `g` as a consumer of `events`.
pub(crate) fn join(member_id: &str, instance: Option<&str>) -> JoinGroupRequest {
    JoinGroupRequest {
        group_id: "g".to_owned(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 30_000,
        member_id: member_id.to_owned(),
        group_instance_id: instance.map(str::to_owned),
        protocol_type: "consumer".to_owned(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".to_owned(), metadata: subscription(&["events"]) }],
        reason: None,
    }
}

pub(crate) fn sync(member_id: &str, generation_id: i32, assignments: &[(&str, &'static [u8])]) -> SyncGroupRequest {
    let part = |(member_id, assignment): &(&str, &'static [u8])| SyncGroupRequestAssignment {
        member_id: (*member_id).to_owned(),
        assignment: Bytes::from_static(assignment),
    };
    SyncGroupRequest {
        group_id: "g".to_owned(),
        generation_id,
        member_id: member_id.to_owned(),
        assignments: assignments.iter().map(part).collect(),
        ..Default::default()
    }
}

pub(crate) fn beat(member_id: &str, generation_id: i32, instance: Option<&str>) -> HeartbeatRequest {
    let group_instance_id = instance.map(str::to_owned);
    HeartbeatRequest { group_id: "g".to_owned(), generation_id, member_id: member_id.to_owned(), group_instance_id }
}

pub(crate) fn leave(member_id: &str, instance: Option<&str>) -> LeaveGroupRequest {
    let group_instance_id = instance.map(str::to_owned);
    let member = MemberIdentity { member_id: member_id.to_owned(), group_instance_id, reason: None };
    LeaveGroupRequest { group_id: "g".to_owned(), member_id: member_id.to_owned(), members: vec![member] }
}

/// A commit of one offset for a partition of `events`, by name.
pub(crate) fn commit(member_id: &str, generation: i32, partition: i32, offset: i64) -> OffsetCommitRequest {
    let partition = OffsetCommitRequestPartition {
        partition_index: partition,
        committed_offset: offset,
        committed_leader_epoch: 5,
        committed_metadata: Some("note".to_owned()),
    };
    OffsetCommitRequest {
        group_id: "g".to_owned(),
        generation_id_or_member_epoch: generation,
        member_id: member_id.to_owned(),
        topics: vec![OffsetCommitRequestTopic {
            name: "events".to_owned(),
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    }
}

impl World {
    /// The error of a commit of one partition.
    pub(crate) fn commit(&mut self, version: i16, request: OffsetCommitRequest) -> i16 {
        let response: OffsetCommitResponse = self.ask(version, Request::Commit(request));
        response.topics[0].partitions[0].error_code
    }

    /// The committed offset of a partition of `events`.
    pub(crate) fn committed(&mut self, partition: i32) -> OffsetFetchResponsePartitions {
        let topic = OffsetFetchRequestTopics {
            name: "events".to_owned(),
            partition_indexes: vec![partition],
            ..Default::default()
        };
        let group_id = "g".to_owned();
        let request = OffsetFetchRequestGroup { group_id, topics: Some(vec![topic]), ..Default::default() };
        let response: OffsetFetchResponseGroup = self.ask(8, Request::FetchOffsets(request, true));
        assert_eq!(response.error_code, 0);
        response.topics[0].partitions[0].clone()
    }

    /// A classic member's error when it sends a heartbeat.
    pub(crate) fn beat(&mut self, member_id: &str, generation_id: i32, instance: Option<&str>) -> i16 {
        let response: HeartbeatResponse = self.ask(4, Request::Heartbeat(beat(member_id, generation_id, instance)));
        response.error_code
    }

    /// Members of the classic protocol join for the first time, and get an assignment named after them.
    pub(crate) fn classic_members(&mut self, count: usize) -> (Vec<String>, i32) {
        let new = |world: &mut Self| {
            let refused: JoinGroupResponse = world.ask(5, Request::Join(join("", None)));
            assert_eq!(refused.error_code, 79);
            refused.member_id
        };
        let ids = (0..count).map(|_| new(self)).collect::<Vec<_>>();
        let generation = self.rejoin(&ids);
        (ids, generation)
    }

    /// These members join again, and the first one assigns. Returns the generation.
    pub(crate) fn rejoin(&mut self, ids: &[String]) -> i32 {
        let joins = ids.iter().map(|id| self.send(5, Request::Join(join(id, None)))).collect::<Vec<_>>();
        self.pass(0);
        let joined = joins.into_iter().map(|id| self.answer(id).expect("everybody has joined"));
        let joined = joined.collect::<Vec<JoinGroupResponse>>();
        let (generation, leader) = (joined[0].generation_id, joined[0].leader.clone());
        let parts = ids.iter().map(|id| (id.as_str(), &b"part"[..])).collect::<Vec<_>>();
        let mut waiting = Vec::new();
        for id in ids.iter().filter(|id| **id != leader) {
            waiting.push(self.send(5, Request::Sync(sync(id, generation, &[]))));
        }
        waiting.push(self.send(5, Request::Sync(sync(&leader, generation, &parts))));
        for id in waiting {
            let response: SyncGroupResponse = self.answer(id).expect("the leader has assigned");
            assert_eq!((response.error_code, &response.assignment[..]), (0, &b"part"[..]));
        }
        generation
    }
}
