//! An active controller without Raft or a network, and brokers that do at once what it expects of them. The clock advances by one interval
//! between heartbeats at a time, and stands still while batches are decided, so the speed of the machine changes no decision.

use crate::bench::error::BenchError;
use crate::bench::usage::cpu_time;
use crate::limits::BENCH_PATIENCE;
use access::Secret;
use broker::lifecycle::limits::PROOF_PARTITIONS_PER_REQUEST;
use controller::decide::batch::run_batch;
use controller::decide::command::{Command, Execute, Heartbeat, Now, ProveRestart, Register};
use controller::decide::sessions::{ClockOwner, HeartbeatDecision, Sessions};
use controller::decide::survival::goals::settings_of_new_cluster;
use protocol::ids::{BrokerId, Millis};
use protocol::metadata::batch::MetadataBatch;
use protocol::metadata::brokers::Broker;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{BrokerRef, ClusterFormed, Endpoint, Fact, METADATA_VERSION_MAX};
use protocol::rpc::pb::admin::v1::CreateTopicRequest;
use protocol::timers::Timers;
use protocol::vitals::Vitals;
use std::collections::{BTreeSet, VecDeque};
use std::fmt::Display;
use std::time::Duration;
use uuid::Uuid;

pub(super) const DATA_CENTRES: u32 = 3;
pub(super) const FIRST_DATA_CENTRE: &str = "region/dc1";
const RACKS_PER_DATA_CENTRE: u32 = 4;
const REPLICAS: u32 = 3;
const DISK_BYTES: u64 = 64 << 40;
/// The wall clock when the simulation begins, in ms since 1970.
const WALL_AT_START: Millis = 1_800_000_000_000;
/// Each simulated process has only one heartbeat stream.
const STREAM: u64 = 1;

/// What the controller has done. Times are processor time.
#[derive(Debug, Clone, Default)]
pub(super) struct Tally {
    pub(super) heartbeats: usize,
    pub(super) answering: Duration,
    pub(super) facts: usize,
    /// Batches that had facts.
    pub(super) batches: usize,
    /// Their encoded size.
    pub(super) bytes: usize,
    pub(super) deciding: Duration,
    /// Decoding the batches and applying them to the image.
    pub(super) applying: Duration,
    /// The longest time that it took to decide one batch.
    pub(super) longest_step: Duration,
}

#[derive(Clone)]
pub(super) struct Simulation {
    pub(super) image: MetadataImage,
    pub(super) sessions: Sessions,
    clock: Millis,
    /// The brokers that send heartbeats.
    running: BTreeSet<BrokerId>,
    queue: VecDeque<Command>,
    tally: Tally,
}

impl Simulation {
    /// A new cluster with default settings and no brokers.
    pub(super) fn new() -> Result<Self, BenchError> {
        let mut cluster = Self {
            image: MetadataImage::default(),
            sessions: Sessions::new(Timers::default()),
            clock: 0,
            running: BTreeSet::new(),
            queue: VecDeque::new(),
            tally: Tally::default(),
        };
        let cluster_id = Uuid::from_u128(1);
        let formed = ClusterFormed { cluster_id, incarnation: 1, metadata_version: METADATA_VERSION_MAX };
        cluster.commit(std::iter::once(Fact::ClusterFormed(formed)).chain(settings_of_new_cluster()).collect())?;
        cluster.sessions.takeover(&cluster.image, cluster.clock);
        Ok(cluster)
    }

    pub(super) fn timers(&self) -> Timers {
        self.sessions.timers()
    }

    pub(super) fn now(&self) -> Now {
        Now { mono: self.clock, wall: WALL_AT_START + self.clock }
    }

    pub(super) fn broker(&self, id: BrokerId) -> &Broker {
        self.image.brokers.get(id).expect("simulated brokers register first, and are never removed")
    }

    pub(super) fn tally(&self) -> &Tally {
        &self.tally
    }

    /// What has been done since the last call.
    pub(super) fn take_tally(&mut self) -> Tally {
        std::mem::take(&mut self.tally)
    }

    /// Starts these brokers together, with all the data that they had, and waits until they are active.
    pub(super) fn start(&mut self, brokers: &[BrokerId]) -> Result<(), BenchError> {
        let registrations: Vec<_> = brokers.iter().map(|id| self.registration(*id)).collect();
        self.decide(registrations)?;
        let proofs: Vec<_> = brokers.iter().flat_map(|id| self.proof(*id)).collect();
        self.decide(proofs)?;
        self.running.extend(brokers);
        self.run_until("the brokers were not active", |cluster| {
            brokers.iter().all(|id| cluster.broker(*id).is_active())
        })
    }

    /// Ends the processes of these brokers, which breaks their connections.
    pub(super) fn kill(&mut self, brokers: &[BrokerId]) {
        for id in brokers {
            self.running.remove(id);
            self.sessions.on_reset(*id, STREAM);
        }
    }

    /// Asks for all topics at the same moment. The last one has the partitions that are left.
    pub(super) fn create_topics(&mut self, partitions: u32, per_topic: u32) -> Result<(), BenchError> {
        let at_ms = self.now().wall;
        self.decide((0..partitions.div_ceil(per_topic)).map(|number| {
            let request = CreateTopicRequest {
                name: format!("topic-{number:06}"),
                partitions: per_topic.min(partitions - number * per_topic),
                replicas: REPLICAS,
                ..CreateTopicRequest::default()
            };
            // Scatters the seeds like random ones.
            let seed = u64::from(number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            let (id, secret) = (Uuid::from_u64_pair(seed, seed), Secret::default());
            let command = request.into();
            Command::Execute(Box::new(Execute { command, id, seed, at_ms, controllers: Vec::new(), secret }))
        }))
    }

    /// Queues these commands together, and decides batches until no work is left.
    pub(super) fn decide(&mut self, commands: impl IntoIterator<Item = Command>) -> Result<(), BenchError> {
        self.queue.extend(commands);
        while self.decide_batch()? {}
        Ok(())
    }

    /// Lets time pass.
    pub(super) fn pass(&mut self, ms: Millis) -> Result<(), BenchError> {
        for _ in 0..ms.div_ceil(self.timers().broker_heartbeat_ms) {
            self.next_heartbeats();
            while self.decide_batch()? {}
        }
        Ok(())
    }

    /// Lets time pass, and stops after the first batch with which the condition holds. `failure` says what is wrong if it never does.
    pub(super) fn run_until(&mut self, failure: &str, holds: impl Fn(&Self) -> bool) -> Result<(), BenchError> {
        let began = self.clock;
        let mut has_work = false;
        while !holds(self) {
            if !has_work {
                self.check_patience(began, failure)?;
                self.next_heartbeats();
            }
            has_work = self.decide_batch()?;
        }
        Ok(())
    }

    /// Fails if too much simulated time has passed since `began`.
    pub(super) fn check_patience(&self, began: Millis, failure: &str) -> Result<(), BenchError> {
        if Duration::from_millis(self.clock - began) > BENCH_PATIENCE {
            Err(BenchError::never(failure))
        } else {
            Ok(())
        }
    }

    /// Advances the clock to the next heartbeats, and handles them as the controller's service does.
    fn next_heartbeats(&mut self) {
        self.clock += self.timers().broker_heartbeat_ms;
        let heartbeats: Vec<_> = self.running.iter().map(|id| self.heartbeat(*id)).collect();
        let vitals = Vitals { disk_free_bytes: DISK_BYTES / 2, disk_total_bytes: DISK_BYTES, ..Vitals::default() };
        let now = self.now();
        self.tally.heartbeats += heartbeats.len();
        let ((), took) = cpu_time(|| {
            for heartbeat in heartbeats {
                let from = BrokerRef { broker: heartbeat.broker, epoch: heartbeat.epoch };
                self.sessions.on_vitals(&self.image, from, vitals.clone(), now.mono);
                self.sessions.on_disk_room(from.broker, false);
                self.sessions.on_clock(ClockOwner::Broker(from.broker), now.wall, now.mono);
                let decision = self.sessions.answer_heartbeat(&self.image, &heartbeat, now.mono, true);
                if matches!(decision, HeartbeatDecision::Answer { submit: true, .. }) {
                    self.queue.push_back(Command::Heartbeat(heartbeat));
                }
            }
        });
        self.tally.answering += took;
    }

    /// One round of the decider. Returns whether work is left.
    fn decide_batch(&mut self) -> Result<bool, BenchError> {
        let now = self.now();
        let (plan, took) = cpu_time(|| run_batch(&self.image, &mut self.sessions, now, self.queue.make_contiguous()));
        self.tally.deciding += took;
        self.tally.longest_step = self.tally.longest_step.max(took);
        self.queue.drain(..plan.replies.len());
        if let Some(refusal) = plan.replies.into_iter().find_map(Result::err) {
            return Err(failed("the controller refused a command", refusal));
        }
        if !plan.facts.is_empty() {
            self.commit(plan.facts)?;
        }
        self.sessions.batch_finished(true);
        Ok(plan.more)
    }

    /// Encodes a batch, and applies it as every node does.
    fn commit(&mut self, facts: Vec<Fact>) -> Result<(), BenchError> {
        self.tally.facts += facts.len();
        let bytes = MetadataBatch { base: self.image.batch_no, facts }.encode();
        let (applied, took) = cpu_time(|| -> Result<(), BenchError> {
            let batch = MetadataBatch::decode(&bytes).map_err(|error| failed("a batch cannot be read", error))?;
            self.image =
                self.image.apply(&batch, &bytes).map_err(|error| failed("a batch cannot be applied", error))?.0;
            Ok(())
        });
        self.tally.batches += 1;
        self.tally.bytes += bytes.len();
        self.tally.applying += took;
        applied
    }

    fn registration(&self, id: BrokerId) -> Command {
        let endpoint = |port| Endpoint { host: format!("broker-{id}.example.com"), port };
        let (dc, rack) = ((id.0 - 1) % DATA_CENTRES + 1, (id.0 - 1) / DATA_CENTRES % RACKS_PER_DATA_CENTRE + 1);
        let seen = self.image.brokers.view(id);
        Command::Register(Box::new(Register {
            broker: id,
            incarnation: Uuid::from_u64_pair(id.0.into(), self.image.batch_no.0),
            internal: endpoint(9093),
            client: endpoint(9092),
            listeners: Vec::new(),
            locality: format!("region/dc{dc}/rack{rack}").parse().expect("three plain names are a locality"),
            directories: vec![Uuid::from_u128(id.0.into())],
            min_metadata_version: METADATA_VERSION_MAX,
            max_metadata_version: METADATA_VERSION_MAX,
            previous_epoch: seen.last_unfenced,
            seen,
        }))
    }

    /// The parts of a restart proof that names all of the broker's replicas.
    fn proof(&self, broker: BrokerId) -> Vec<Command> {
        let (epoch, mut replicas) = (self.broker(broker).epoch, self.image.topics.replicas_on(broker));
        let parts = self.image.topics.replica_count_on(broker).div_ceil(PROOF_PARTITIONS_PER_REQUEST).max(1);
        let part = |number| {
            let proved = replicas.by_ref().take(PROOF_PARTITIONS_PER_REQUEST).collect();
            Command::ProveRestart(ProveRestart { broker, epoch, proved, last: number == parts })
        };
        (1..=parts).map(part).collect()
    }

    fn heartbeat(&self, id: BrokerId) -> Heartbeat {
        let (epoch, applied) = (self.broker(id).epoch, self.image.batch_no);
        Heartbeat {
            broker: id,
            epoch,
            stream: STREAM,
            applied,
            wants_unfence: true,
            wants_shutdown: false,
            is_rejoining: false,
            former_placement: 0,
        }
    }
}

fn failed(what: &str, error: impl Display) -> BenchError {
    BenchError::Other(format!("{what}: {error}"))
}
