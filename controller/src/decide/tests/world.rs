//! A cluster in memory: an image, the sessions of the active controller, and a clock that tests advance.
//!
//! Batches are encoded and applied as by a real controller. So any test fails on an illegal fact or a batch that is too
//! large.

use crate::decide::batch::{Plan, run_batch};
use crate::decide::command::*;
use crate::decide::events::{Recorder, Round};
use crate::decide::sessions::{ClockOwner, HeartbeatDecision, Sessions};
use access::Secret;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerEpoch, BrokerId, TopicId, TopicPartition};
use protocol::metadata::batch::{BATCH_BYTES_MAX, MetadataBatch};
use protocol::metadata::brokers::{Broker, BrokerView};
use protocol::metadata::configs::PLACEMENT;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{ClusterFormed, Endpoint, Fact, METADATA_VERSION_MAX};
use protocol::metadata::topics::Partition;
use protocol::rpc::commands::{AdminCommand, AdminRequest};
use protocol::rpc::convert;
use protocol::rpc::pb::admin::v1 as wire;
use protocol::rpc::pb::common::v1::Error;
use protocol::timers::Timers;
use std::collections::BTreeMap;
use uuid::Uuid;

/// The wall clock when the monotonic clock shows 0.
pub(in crate::decide) const WALL_0: u64 = 1_700_000_000_000;

pub(in crate::decide) struct World {
    pub(in crate::decide) image: MetadataImage,
    pub(in crate::decide) sessions: Sessions,
    pub(in crate::decide) mono: u64,
    pub(in crate::decide) streams: BTreeMap<u32, u64>,
    /// The brokers whose heartbeats say `is_rejoining`.
    pub(in crate::decide) rejoining: Vec<u32>,
    pub(in crate::decide) former_placements: std::collections::BTreeMap<u32, u64>,
    pub(in crate::decide) last_facts: Vec<Fact>,
    /// Sees every batch, but adds no facts to it.
    pub(in crate::decide) recorder: Recorder,
}

pub(in crate::decide) fn b(id: u32) -> BrokerId {
    BrokerId(id)
}

pub(in crate::decide) fn bs(ids: &[u32]) -> Vec<BrokerId> {
    ids.iter().map(|id| BrokerId(*id)).collect()
}

pub(in crate::decide) fn topic_id(number: u128) -> TopicId {
    TopicId(Uuid::from_u128(number))
}

pub(in crate::decide) fn timers() -> Timers {
    Timers::from_rtt(20)
}

impl World {
    /// A cluster without brokers, whose controller is active since time 10,000.
    pub(in crate::decide) fn empty() -> Self {
        Self::formed(METADATA_VERSION_MAX)
    }

    /// The same at an older `metadata.version`.
    pub(in crate::decide) fn formed(metadata_version: u16) -> Self {
        let mut world = Self {
            image: MetadataImage::default(),
            sessions: Sessions::new(timers()),
            mono: 10_000,
            streams: BTreeMap::new(),
            rejoining: Vec::new(),
            former_placements: [].into(),
            last_facts: Vec::new(),
            recorder: Recorder::default(),
        };
        let formed = ClusterFormed { cluster_id: Uuid::from_u128(1), incarnation: 1, metadata_version };
        world.apply(vec![Fact::ClusterFormed(formed)]);
        world.sessions.takeover(&world.image, world.mono);
        world
    }

    /// Brokers 1 to n, active, spread over three data centres.
    pub(in crate::decide) fn of(brokers: u32) -> Self {
        let localities: Vec<_> = (1..=brokers).map(|id| format!("eu/dc{}/r1", (id - 1) % 3 + 1)).collect();
        Self::at(&localities.iter().map(String::as_str).collect::<Vec<_>>())
    }

    /// Active brokers at these localities, numbered from 1.
    pub(in crate::decide) fn at(localities: &[&str]) -> Self {
        let mut world = Self::empty();
        for (id, locality) in (1_u32..).zip(localities) {
            world.start(id, locality, 1);
        }
        world
    }

    /// Starts a new broker, up to its unfencing.
    pub(in crate::decide) fn start(&mut self, id: u32, locality: &str, process: u32) {
        let mut command = self.registration(id, process);
        command.locality = locality.parse().expect("a legal locality");
        self.run(Command::Register(Box::new(command))).expect("registered");
        self.prove(id, &[]);
        self.unfence(id);
        assert!(self.broker(id).is_active(), "{:?}", self.why(id));
    }

    pub(in crate::decide) fn now(&self) -> Now {
        Now { mono: self.mono, wall: WALL_0 + self.mono }
    }

    pub(in crate::decide) fn broker(&self, id: u32) -> &Broker {
        self.image.brokers.get(b(id)).expect("registered")
    }

    pub(in crate::decide) fn epoch(&self, id: u32) -> BrokerEpoch {
        self.broker(id).epoch
    }

    pub(in crate::decide) fn why(&self, id: u32) -> Vec<String> {
        crate::decide::membership::brokers::why_fenced(&self.image, &self.sessions, self.broker(id), self.mono)
    }

    pub(in crate::decide) fn partition(&self, at: TopicPartition) -> &Partition {
        self.image.topics.partition(at).expect("exists")
    }

    /// Decides and applies one batch.
    pub(in crate::decide) fn batch(&mut self, commands: &[Command]) -> Plan {
        let now = self.now();
        let plan = run_batch(&self.image, &mut self.sessions, now, commands);
        self.last_facts.clone_from(&plan.facts);
        let round = Round { image: &self.image, sessions: &self.sessions, now, commands: commands.iter().collect() };
        self.recorder.record(&round, &plan.facts);
        if !plan.facts.is_empty() {
            self.apply(plan.facts.clone());
        }
        self.sessions.batch_finished(true);
        plan
    }

    /// Applies facts that this controller has not decided.
    pub(in crate::decide) fn apply(&mut self, facts: Vec<Fact>) {
        let batch = MetadataBatch { base: self.image.batch_no, facts };
        let bytes = batch.encode();
        assert!(bytes.len() <= BATCH_BYTES_MAX, "a batch of {} bytes", bytes.len());
        let (image, _) = self.image.apply(&batch, &bytes).expect("a decided batch applies");
        self.image = image;
    }

    /// Runs a command and all work that follows.
    pub(in crate::decide) fn run(&mut self, command: Command) -> Result<Reply, ApiError> {
        let mut plan = self.batch(&[command]);
        let reply = plan.replies.remove(0);
        if plan.more {
            self.work();
        }
        reply
    }

    /// Runs an admin command and all work that follows.
    pub(in crate::decide) fn execute<R: AdminRequest>(&mut self, request: R) -> Result<R::Response, ApiError> {
        match self.run(execute(request))? {
            Reply::Executed(outcome) => Ok(R::response(outcome).expect("a response of the same kind")),
            other => panic!("{other:?}"),
        }
    }

    /// Runs background work until none is left.
    pub(in crate::decide) fn work(&mut self) {
        for _ in 0..1_000 {
            if !self.batch(&[Command::Tick]).more {
                return;
            }
        }
        panic!("work does not end");
    }

    pub(in crate::decide) fn refused(&mut self, command: Command) -> ApiError {
        let before = self.image.clone();
        let error = self.run(command).map(drop).expect_err("must be refused");
        assert_eq!(before, self.image, "a refusal changes nothing");
        error
    }

    pub(in crate::decide) fn heartbeat(&self, id: u32) -> Heartbeat {
        Heartbeat {
            broker: b(id),
            epoch: self.epoch(id),
            stream: self.streams.get(&id).copied().unwrap_or(1),
            applied: self.image.batch_no,
            wants_unfence: false,
            wants_shutdown: false,
            is_rejoining: self.rejoining.contains(&id),
            former_placement: self.former_placements.get(&id).copied().unwrap_or(0),
        }
    }

    /// Delivers a heartbeat to the active controller and decides its request. The broker's clock is right, and it
    /// confirms the controller's history.
    pub(in crate::decide) fn beat(&mut self, heartbeat: Heartbeat) -> HeartbeatDecision {
        self.sessions.on_clock(ClockOwner::Broker(heartbeat.broker), WALL_0 + self.mono, self.mono);
        self.sessions.on_history_confirmed(BrokerEpoch(0), heartbeat.applied);
        let decision = self.sessions.answer_heartbeat(&self.image, &heartbeat, self.mono, true);
        if let HeartbeatDecision::Answer { submit: true, .. } = decision {
            self.run(Command::Heartbeat(heartbeat)).expect("a submitted heartbeat is decided");
        }
        decision
    }

    /// Asks to be unfenced.
    pub(in crate::decide) fn unfence(&mut self, id: u32) {
        let heartbeat = Heartbeat { wants_unfence: true, ..self.heartbeat(id) };
        self.beat(heartbeat);
    }

    /// Sends a whole restart proof.
    pub(in crate::decide) fn prove(&mut self, id: u32, proved: &[TopicPartition]) {
        let command = ProveRestart { broker: b(id), epoch: self.epoch(id), proved: proved.to_vec(), last: true };
        self.run(Command::ProveRestart(command)).expect("a proof is taken");
    }

    /// Lets time pass in steps of 100 ms, in each of which these brokers send heartbeats and the controller works.
    pub(in crate::decide) fn pass(&mut self, ms: u64, alive: &[u32]) {
        for _ in 0..ms.div_ceil(100) {
            self.mono += 100;
            for id in alive {
                self.beat(self.heartbeat(*id));
            }
            self.work();
        }
    }

    /// Lets time pass. These brokers send heartbeats, but no batch is decided.
    pub(in crate::decide) fn listen(&mut self, ms: u64, alive: &[u32]) {
        for _ in 0..ms.div_ceil(100) {
            self.mono += 100;
            for id in alive {
                let heartbeat = self.heartbeat(*id);
                self.sessions.on_heartbeat(&self.image, &heartbeat, self.mono);
            }
        }
    }

    /// All brokers report that they have applied the newest batch.
    pub(in crate::decide) fn catch_up(&mut self) {
        for broker in self.image.brokers.iter() {
            let heartbeat = self.heartbeat(broker.id.0);
            self.sessions.on_heartbeat(&self.image, &heartbeat, self.mono);
        }
    }

    /// Lets time pass until these brokers are fenced, while the others send heartbeats.
    pub(in crate::decide) fn kill(&mut self, dead: &[u32]) {
        let alive: Vec<u32> = self.image.brokers.iter().map(|b| b.id.0).filter(|id| !dead.contains(id)).collect();
        let wait = timers().session_timeout_ms + timers().lease_ms + 200;
        self.pass(wait, &alive);
        for id in dead {
            assert!(self.broker(*id).is_fenced(), "broker {id} is still {:?}", self.broker(*id).state);
        }
    }

    /// The registration of a process that has applied the whole image.
    pub(in crate::decide) fn registration(&self, id: u32, process: u32) -> Register {
        Register { seen: self.image.brokers.view(b(id)), ..register(id, process) }
    }

    /// Registers a new process with the same directory.
    pub(in crate::decide) fn restart(&mut self, id: u32, process: u32) -> Registered {
        let mut command = self.registration(id, process);
        command.locality = self.broker(id).locality.clone();
        command.previous_epoch = Some(self.epoch(id));
        match self.run(Command::Register(Box::new(command))) {
            Ok(Reply::Registered(registered)) => registered,
            other => panic!("not registered: {other:?}"),
        }
    }

    /// Reports a log that has records of epoch 0 up to this offset.
    pub(in crate::decide) fn report_end(&mut self, at: TopicPartition, id: u32, log_end: u64) {
        let leader_epoch = self.partition(at).leader_epoch;
        let ends = vec![ReportedEnd { at, leader_epoch, last_epoch: Some(0), log_end, log_start: 0, damaged: false }];
        self.run(Command::ReportLogEnds(ReportLogEnds { broker: b(id), epoch: self.epoch(id), ends })).expect("taken");
        self.work();
    }

    /// Creates a topic and returns its partition 0.
    pub(in crate::decide) fn topic(
        &mut self,
        name: &str,
        partitions: u32,
        replicas: u32,
        configs: &[(&str, &str)],
    ) -> TopicPartition {
        let created = self.execute(create(name, partitions, replicas, configs)).expect("created");
        TopicPartition { topic: convert::topic_id(&created.topic_id).expect("an id"), partition: 0 }
    }

    /// Deletes a topic at the present time.
    pub(in crate::decide) fn delete(&mut self, name: &str) {
        let command = Execute { at_ms: self.now().wall, ..asked(delete(name)) };
        self.run(Command::Execute(Box::new(command))).expect("deleted");
    }

    /// A proposal of this ISR with the present epochs.
    pub(in crate::decide) fn proposal(&self, at: TopicPartition, isr: &[u32]) -> AlterPartition {
        let state = self.partition(at);
        AlterPartition {
            at,
            leader_epoch: state.leader_epoch,
            partition_epoch: state.partition_epoch,
            isr: isr.iter().map(|id| (b(*id), self.epoch(*id))).collect(),
        }
    }

    pub(in crate::decide) fn alter(&mut self, leader: u32, proposal: AlterPartition) -> AlterResult {
        let command = AlterPartitions { broker: b(leader), epoch: self.epoch(leader), partitions: vec![proposal] };
        match self.run(Command::AlterPartitions(command)) {
            Ok(Reply::Altered(mut results)) => results.remove(0),
            other => panic!("no results: {other:?}"),
        }
    }

    /// Sets `placement` of a broker.
    pub(in crate::decide) fn place(&mut self, broker: u32, value: &str) {
        let set = [(PLACEMENT, value)];
        self.execute(configs(wire::ResourceKind::ResourceBroker, &broker.to_string(), &set, &[])).expect("set");
    }

    /// Decides on an election for one partition.
    pub(in crate::decide) fn elect(&mut self, request: wire::ElectLeadersRequest) -> wire::ElectionResult {
        self.execute(request).expect("decided").results.remove(0)
    }

    /// Sets the ISR by a proposal of the leader.
    pub(in crate::decide) fn set_isr(&mut self, at: TopicPartition, isr: &[u32]) {
        let leader = self.partition(at).leader.expect("led").0;
        let result = self.alter(leader, self.proposal(at, isr));
        assert_eq!(result.error, None);
        assert_eq!(self.partition(at).isr, bs(isr));
    }

    /// Leader, ISR and ELR of a partition.
    pub(in crate::decide) fn roles(&self, at: TopicPartition) -> (Option<u32>, Vec<u32>, Vec<u32>) {
        let state = self.partition(at);
        let ids = |list: &[BrokerId]| {
            let mut ids: Vec<_> = list.iter().map(|b| b.0).collect();
            ids.sort_unstable();
            ids
        };
        (state.leader.map(|b| b.0), ids(&state.isr), ids(&state.elr))
    }
}

pub(in crate::decide) fn register(id: u32, process: u32) -> Register {
    let endpoint = |port| Endpoint { host: format!("b{id}"), port };
    Register {
        broker: b(id),
        incarnation: Uuid::from_u128(u128::from(id) << 32 | u128::from(process)),
        internal: endpoint(1_001),
        client: endpoint(1_000),
        listeners: Vec::new(),
        locality: "eu/dc1/r1".parse().expect("a legal locality"),
        directories: vec![Uuid::from_u128(0xd0 << 32 | u128::from(id))],
        min_metadata_version: 1,
        max_metadata_version: METADATA_VERSION_MAX,
        previous_epoch: None,
        seen: BrokerView::default(),
    }
}

/// An admin command as it comes over gRPC.
pub(in crate::decide) fn execute(request: impl AdminRequest) -> Command {
    Command::Execute(Box::new(asked(request)))
}

/// The same, so that a test can change what comes with the request. The id of a new topic follows from its name.
pub(in crate::decide) fn asked(request: impl AdminRequest) -> Execute {
    let command: AdminCommand = request.into();
    let name = match &command {
        AdminCommand::CreateTopic(request) => request.name.as_str(),
        _ => "",
    };
    let id = name.bytes().fold(7_u128, |id, byte| id.wrapping_mul(257) + u128::from(byte));
    Execute {
        command,
        id: Uuid::from_u128(id),
        seed: id as u64,
        at_ms: WALL_0,
        controllers: Vec::new(),
        secret: Secret(vec![7; 32]),
    }
}

fn entries(configs: &[(&str, &str)]) -> Vec<wire::ConfigEntry> {
    let entry = |(key, value): &(&str, &str)| wire::ConfigEntry { key: (*key).to_owned(), value: (*value).to_owned() };
    configs.iter().map(entry).collect()
}

pub(in crate::decide) fn create(
    name: &str,
    partitions: u32,
    replicas: u32,
    configs: &[(&str, &str)],
) -> wire::CreateTopicRequest {
    let (name, configs) = (name.to_owned(), entries(configs));
    wire::CreateTopicRequest { name, partitions, replicas, configs, ..Default::default() }
}

/// Creates a topic with this id.
pub(in crate::decide) fn create_as(id: u128, request: wire::CreateTopicRequest) -> Command {
    Command::Execute(Box::new(Execute { id: Uuid::from_u128(id), ..asked(request) }))
}

pub(in crate::decide) fn delete(name: &str) -> wire::DeleteTopicRequest {
    wire::DeleteTopicRequest { name: name.to_owned(), ..Default::default() }
}

pub(in crate::decide) fn grow(name: &str, total: u32) -> wire::CreatePartitionsRequest {
    wire::CreatePartitionsRequest { topic: name.to_owned(), total, ..Default::default() }
}

/// A change of configs. `name`: of the topic, or the id of the broker.
pub(in crate::decide) fn configs(
    kind: wire::ResourceKind,
    name: &str,
    set: &[(&str, &str)],
    unset: &[&str],
) -> wire::AlterConfigsRequest {
    let unset = unset.iter().map(|key| (*key).to_owned()).collect();
    wire::AlterConfigsRequest {
        kind: kind.into(),
        name: name.to_owned(),
        set: entries(set),
        unset,
        validate_only: false,
        ..Default::default()
    }
}

/// An election for partition 0 of a topic.
pub(in crate::decide) fn election(topic: &str) -> wire::ElectLeadersRequest {
    wire::ElectLeadersRequest { topic: topic.to_owned(), ..Default::default() }
}

/// The code of an item's error.
pub(in crate::decide) fn code(error: &Option<Error>) -> Option<ErrorCode> {
    error.as_ref().map(|error| ErrorCode::from_wire(error.code))
}

/// How many partitions these facts change.
pub(in crate::decide) fn changed_partitions(facts: &[Fact]) -> usize {
    let count = |f: &Fact| match f {
        Fact::PartitionsChanged(f) => f.changes.len(),
        _ => 0,
    };
    facts.iter().map(count).sum()
}

/// A refusal names the field, its value and the limit.
pub(in crate::decide) fn assert_names(error: &ApiError, code: ErrorCode, field: &str, value: &str) {
    assert_eq!((error.code, error.field.as_str(), error.value.as_str()), (code, field, value), "{error}");
    assert!(!error.limit.is_empty(), "{error}");
}
