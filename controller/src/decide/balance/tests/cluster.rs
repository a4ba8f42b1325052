//! A cluster in memory in which brokers report noisy loads, copies take time, and the balancer runs.
//!
//! Every step that begins is checked against the law that it never lowers what a partition survives.

use crate::decide::balance::describe::state;
use crate::decide::balance::{Plan, Reason, Snapshot, Step, plan};
use crate::decide::changes::push_changes;
use crate::decide::command::Command;
use crate::decide::limits::BALANCE_REPAIRS_PER_BROKER;
use crate::decide::lookup::live;
use crate::decide::replicas::placement::coverage;
use crate::decide::tests::world::{World, b, bs, configs, timers};
use protocol::ids::{BrokerId, TopicPartition};
use protocol::metadata::draft::Draft;
use protocol::metadata::record::{BrokerRef, PartitionChange};
use protocol::metadata::survival::Goal;
use protocol::rpc::pb::admin::v1::ResourceKind;
use protocol::vitals::{Load, Vitals};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const MIB: u64 = 1 << 20;
pub(super) const GIB: u64 = 1 << 30;
pub(super) const THREE_DCS: [&str; 6] = ["eu/a/1", "eu/b/1", "eu/c/1", "eu/a/2", "eu/b/2", "eu/c/2"];
pub(super) const ONE_RACK: [&str; 6] = ["eu/a/1"; 6];
/// Bytes a second at which each copy runs.
const COPY_RATE: u64 = 25 * MIB;
/// How long the space of a replica that has left stays in use.
const DELETION_MS: u64 = 10_000;

pub(super) struct Cluster {
    pub(super) world: World,
    pub(super) plan: Plan,
    /// The true size and traffic of each partition.
    pub(super) weights: BTreeMap<TopicPartition, (u64, u64)>,
    /// The sizes of disks other than 1 TiB.
    pub(super) disks: BTreeMap<u32, u64>,
    /// If set, every broker reports this much used space.
    pub(super) shared_use: Option<u64>,
    pub(super) reports_loads: bool,
    pub(super) tick_ms: u64,
    pub(super) begun: Vec<Step>,
    pub(super) copied: u64,
    alive: BTreeSet<u32>,
    progress: BTreeMap<(TopicPartition, BrokerId), u64>,
    /// Replicas that have left, each with its broker, its size, and when it is deleted.
    leftovers: Vec<(BrokerId, u64, u64)>,
    rng: SmallRng,
}

impl Cluster {
    pub(super) fn at(localities: &[&str], seed: u64) -> Self {
        let mut cluster = Self {
            world: World::empty(),
            plan: Plan::default(),
            weights: BTreeMap::new(),
            disks: BTreeMap::new(),
            shared_use: None,
            reports_loads: true,
            tick_ms: 2_000,
            begun: Vec::new(),
            copied: 0,
            alive: BTreeSet::new(),
            progress: BTreeMap::new(),
            leftovers: Vec::new(),
            rng: SmallRng::seed_from_u64(seed),
        };
        cluster.add(localities);
        cluster.set("survive", "auto");
        cluster.set("balance.mode", "continuous");
        cluster
    }

    pub(super) fn set(&mut self, key: &str, value: &str) {
        self.world.execute(configs(ResourceKind::ResourceCluster, "", &[(key, value)], &[])).expect("set");
    }

    pub(super) fn add(&mut self, localities: &[&str]) {
        for locality in localities {
            let id = self.world.image.brokers.iter().count() as u32 + 1;
            self.world.start(id, locality, 1);
            self.alive.insert(id);
        }
    }

    /// Creates a topic with three replicas, and a partition for each size and traffic. Returns partition 0.
    pub(super) fn topic(&mut self, name: &str, weights: &[(u64, u64)]) -> TopicPartition {
        let first = self.world.topic(name, weights.len() as u32, 3, &[]);
        let numbered = (0..).map(|partition| TopicPartition { partition, ..first });
        self.weights.extend(numbered.zip(weights.iter().copied()));
        first
    }

    /// Numbers between `unit` and 256 times as much, as many below 16 times as above.
    pub(super) fn skewed(&mut self, count: usize, unit: u64) -> Vec<u64> {
        (0..count).map(|_| (unit as f64 * 256_f64.powf(self.fraction())) as u64).collect()
    }

    fn fraction(&mut self) -> f64 {
        f64::from(self.rng.next_u32()) / f64::from(u32::MAX)
    }

    /// Puts a partition on these brokers at once.
    pub(super) fn put(&mut self, at: TopicPartition, brokers: &[u32], is_pinned: bool) {
        let mode = crate::decide::balance::Mode::of(&self.world.image);
        self.set("balance.mode", "off");
        let change = crate::decide::replicas::moves::begin(at.partition, self.world.partition(at), &bs(brokers));
        let change = change.unwrap_or(PartitionChange { partition: at.partition, ..PartitionChange::default() });
        let mut draft = Draft::new(self.world.image.clone());
        push_changes(&mut draft, vec![(at, PartitionChange { is_pinned: Some(is_pinned), ..change })]);
        self.world.apply(draft.into_facts());
        let all: Vec<_> = self.world.partition(at).replicas.iter().map(|broker| broker.0).collect();
        self.propose(at, &all);
        self.world.work();
        assert_eq!(self.world.partition(at).replicas, bs(brokers));
        self.set("balance.mode", mode.name());
    }

    /// Unlike `World::set_isr`, this allows for a move that ends in the same batch.
    fn propose(&mut self, at: TopicPartition, isr: &[u32]) {
        let leader = self.world.partition(at).leader.expect("led").0;
        let proposal = self.world.proposal(at, isr);
        assert_eq!(self.world.alter(leader, proposal).error, None);
    }

    pub(super) fn kill(&mut self, dead: &[u32]) {
        self.alive.retain(|id| !dead.contains(id));
        let alive: Vec<_> = self.alive.iter().copied().collect();
        self.world.pass(timers().session_timeout_ms + 2 * timers().lease_ms + timers().takeover_quiet_ms, &alive);
        assert!(dead.iter().all(|id| self.world.broker(*id).is_fenced()));
    }

    /// The broker was only cut off, and is heard again.
    pub(super) fn revive(&mut self, id: u32) {
        self.alive.insert(id);
        self.world.unfence(id);
        assert!(self.world.broker(id).is_active(), "{:?}", self.world.why(id));
    }

    pub(super) fn state(&self) -> &'static str {
        state(&self.world.image, &self.plan)
    }

    pub(super) fn bytes_on(&self, id: u32) -> u64 {
        self.world.image.topics.replicas_on(b(id)).map(|at| self.size_on(at, b(id))).sum()
    }

    pub(super) fn replicas_on(&self, id: u32) -> u64 {
        self.world.image.topics.replica_count_on(b(id)) as u64
    }

    pub(super) fn traffic_of(&self, id: u32) -> u64 {
        self.world.image.topics.led_by(b(id)).map(|at| self.weights[&at].1).sum()
    }

    fn size_on(&self, at: TopicPartition, broker: BrokerId) -> u64 {
        match self.world.partition(at).is_copying(broker) {
            true => self.progress.get(&(at, broker)).copied().unwrap_or(0),
            false => self.weights[&at].0,
        }
    }

    pub(super) fn run(&mut self, seconds: u64) {
        for _ in 0..seconds * 1_000 / self.tick_ms {
            self.tick();
        }
    }

    /// Runs until the balancer is in this state.
    pub(super) fn run_until(&mut self, wanted: &str) {
        for _ in 0..2_000 {
            self.tick();
            if self.state() == wanted {
                return;
            }
        }
        panic!("still {}, not {wanted}: {:?}", self.state(), self.plan);
    }

    /// Makes a plan, but begins nothing.
    pub(super) fn replan(&mut self) {
        self.world.mono += self.tick_ms;
        for id in self.alive.clone() {
            self.world.beat(self.world.heartbeat(id));
            self.report(id);
        }
        self.replicate();
        let snapshot = Snapshot::take(&self.world.image, &self.world.sessions, self.world.mono);
        self.plan = plan(&self.world.image, &snapshot, &self.plan);
    }

    pub(super) fn tick(&mut self) {
        self.replan();
        let Some(Command::Balance(steps)) = self.plan.next_command(&self.world.image) else { return };
        for step in steps.iter().filter(|step| step.reason != Reason::TargetAway) {
            let image = &self.world.image;
            let survives = |replicas: &[BrokerId]| Goal::DataCentre.widest_met_by(&image.localities(replicas));
            assert!(survives(&step.to) >= survives(&step.from), "{step:?}");
            assert!(coverage(image, &step.to) >= coverage(image, &step.from), "{step:?}");
        }
        self.world.run(Command::Balance(steps.clone())).expect("decided");
        for step in &steps {
            assert_eq!(self.world.partition(step.at).target(), step.to, "the decider has dropped {step:?}");
        }
        for id in &self.alive {
            let is_copied = |at: &TopicPartition| self.world.partition(*at).is_copying(b(*id));
            assert!(self.world.image.topics.moving().filter(is_copied).count() <= BALANCE_REPAIRS_PER_BROKER);
        }
        self.begun.extend(steps);
    }

    /// Each rate is wrong by up to 10 %, and each size by up to 2 %.
    fn report(&mut self, id: u32) {
        let from = BrokerRef { broker: b(id), epoch: self.world.epoch(id) };
        let leftovers = self.leftovers.iter().filter(|(on, _, until)| *on == b(id) && *until > self.world.mono);
        let used = self.shared_use.unwrap_or(self.bytes_on(id) + leftovers.map(|(_, size, _)| size).sum::<u64>());
        let total = self.disks.get(&id).copied().unwrap_or(1_024 * GIB);
        let vitals = Vitals { disk_free_bytes: total - used, disk_total_bytes: total, ..Vitals::default() };
        self.world.sessions.on_vitals(&self.world.image, from, vitals, self.world.mono);
        let mut loads = Vec::new();
        for at in self.world.image.topics.replicas_on(b(id)).collect::<Vec<_>>() {
            let (size, traffic) = (self.size_on(at, b(id)) as f64, self.weights[&at].1 as f64);
            let size_bytes = (size * (1.0 - 0.02 * self.fraction())) as u64;
            let half = (traffic / 2.0 * (0.9 + 0.2 * self.fraction())) as u64;
            let out_bytes_per_second = if self.world.partition(at).leader == Some(b(id)) { half } else { 0 };
            loads.push((at, Load { size_bytes, in_bytes_per_second: half, out_bytes_per_second }));
        }
        if self.reports_loads {
            self.world.sessions.on_loads(&self.world.image, from, loads);
        }
    }

    /// Copies go on, and replicas that have everything join the ISR.
    fn replicate(&mut self) {
        for (at, (size, _)) in self.weights.clone() {
            let Some(old) = live(&self.world.image, at).map(|(_, state)| state.clone()) else { continue };
            let mut isr = old.isr.clone();
            for broker in old.replicas.iter().filter(|b| !old.isr.contains(b) && self.alive.contains(&b.0)) {
                let part = (size - self.size_on(at, *broker)).min(COPY_RATE * self.tick_ms / 1_000);
                *self.progress.entry((at, *broker)).or_default() += part;
                self.copied += part;
                if self.size_on(at, *broker) == size {
                    self.progress.remove(&(at, *broker));
                    isr.push(*broker);
                }
            }
            if isr != old.isr && old.leader.is_some() {
                self.propose(at, &isr.iter().map(|broker| broker.0).collect::<Vec<_>>());
                let left = old.removing.iter().filter(|b| !self.world.partition(at).replicas.contains(b));
                let until = self.world.mono + DELETION_MS;
                self.leftovers.extend(left.map(|broker| (*broker, size, until)));
            }
        }
        self.world.work();
    }
}

/// The number in this environment variable, with which a test can be made larger.
pub(super) fn scaled(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |value| value.parse().expect("a number"))
}

/// By which fraction of their mean the values differ from it at most.
pub(super) fn deviation(values: impl IntoIterator<Item = u64>) -> f64 {
    let values: Vec<_> = values.into_iter().map(|value| value as f64).collect();
    let mean = values.iter().sum::<f64>() / values.len() as f64;
    values.iter().map(|value| (value / mean - 1.0).abs()).fold(0.0, f64::max)
}
