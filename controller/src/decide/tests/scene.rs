//! A cluster in memory whose brokers report vitals, and whose leaders take every follower that they reach into the ISR.

use super::world::*;
use crate::decide::command::{AlterPartitions, Command};
use crate::decide::health::{self, Finding, Reports};
use crate::decide::sessions::Sessions;
use protocol::ids::{BrokerId, TopicPartition};
use protocol::metadata::record::{BrokerRef, LossCause};
use protocol::rpc::convert;
use protocol::rpc::pb::admin::v1 as wire;
use protocol::vitals::Vitals;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(in crate::decide) const THREE_SITES: [&str; 3] = ["eu/dc1/r1", "eu/dc2/r1", "eu/dc3/r1"];
pub(in crate::decide) const TWO_BY_TWO: [&str; 4] = ["eu/dc1/r1", "eu/dc1/r2", "eu/dc2/r1", "eu/dc2/r2"];
pub(in crate::decide) const SURVIVE_DC: (&str, &str) = ("survive", "dc");

pub(in crate::decide) struct Scene {
    pub(in crate::decide) world: World,
    /// Brokers that send no heartbeats.
    pub(in crate::decide) dead: BTreeSet<u32>,
    /// Brokers that send heartbeats without vitals.
    pub(in crate::decide) mute: BTreeSet<u32>,
    /// Brokers that do not catch up with their leaders.
    pub(in crate::decide) behind: BTreeSet<u32>,
    /// Leaders, each with a follower that hears from it but does not catch up.
    pub(in crate::decide) slow: BTreeSet<(u32, u32)>,
    /// Since when each hanging disk hangs.
    pub(in crate::decide) hangs: BTreeMap<u32, u64>,
    /// Since when the first broker has not heard from the second.
    pub(in crate::decide) cuts: BTreeMap<(u32, u32), u64>,
    pub(in crate::decide) sync_ms: BTreeMap<u32, u64>,
    pub(in crate::decide) full: BTreeSet<u32>,
    /// Brokers that report that their links have yet to pass a test.
    pub(in crate::decide) untested: BTreeSet<u32>,
}

impl Scene {
    pub(in crate::decide) fn at(localities: &[&str]) -> Self {
        Self::of(World::at(localities))
    }

    /// The cluster after it has run for a while.
    pub(in crate::decide) fn of(world: World) -> Self {
        let mut scene = Self {
            world,
            dead: BTreeSet::new(),
            mute: BTreeSet::new(),
            behind: BTreeSet::new(),
            slow: BTreeSet::new(),
            hangs: BTreeMap::new(),
            cuts: BTreeMap::new(),
            sync_ms: BTreeMap::new(),
            full: BTreeSet::new(),
            untested: BTreeSet::new(),
        };
        scene.pass(5_000);
        scene
    }

    /// Creates a topic with one partition on these brokers.
    pub(in crate::decide) fn topic(&mut self, name: &str, on: &[u32], configs: &[(&str, &str)]) -> TopicPartition {
        let assignments = vec![wire::Assignment { replicas: on.to_vec() }];
        let request = wire::CreateTopicRequest { assignments, ..create(name, 0, 0, configs) };
        let created = self.world.execute(request).expect("created");
        TopicPartition { topic: convert::topic_id(&created.topic_id).expect("an id"), partition: 0 }
    }

    pub(in crate::decide) fn set(&mut self, kind: wire::ResourceKind, name: &str, key: &str, value: &str) {
        self.world.execute(configs(kind, name, &[(key, value)], &[])).expect("set");
    }

    /// From now on, each of the first brokers reports each of the others as unreachable.
    pub(in crate::decide) fn cut_one_way(&mut self, reporters: &[u32], silent: &[u32]) {
        let now = self.world.mono;
        self.cuts.extend(reporters.iter().flat_map(|from| silent.iter().map(move |to| ((*from, *to), now))));
    }

    pub(in crate::decide) fn cut(&mut self, one: &[u32], other: &[u32]) {
        self.cut_one_way(one, other);
        self.cut_one_way(other, one);
    }

    pub(in crate::decide) fn hang(&mut self, broker: u32) {
        self.hangs.insert(broker, self.world.mono);
    }

    /// Ends the processes of these brokers, and lets time pass until they are fenced.
    pub(in crate::decide) fn kill(&mut self, brokers: &[u32]) {
        self.dead.extend(brokers);
        brokers.iter().for_each(|id| self.world.sessions.on_reset(b(*id), 1));
        self.pass(timers().fence_after_reset_ms);
        assert!(brokers.iter().all(|id| self.world.broker(*id).is_fenced()));
    }

    pub(in crate::decide) fn revive(&mut self, brokers: &[u32]) {
        for id in brokers {
            self.dead.remove(id);
            self.world.unfence(*id);
            assert!(self.world.broker(*id).is_active(), "{:?}", self.world.why(*id));
        }
    }

    /// Another controller takes over, and knows only the image.
    pub(in crate::decide) fn change_controller(&mut self) {
        self.world.sessions = Sessions::new(timers());
        self.world.sessions.takeover(&self.world.image, self.world.mono);
        self.world.work();
    }

    pub(in crate::decide) fn pass(&mut self, ms: u64) {
        for _ in 0..ms.div_ceil(100) {
            self.world.mono += 100;
            let alive: Vec<u32> = self.world.image.brokers.iter().map(|b| b.id.0).collect();
            for id in alive.into_iter().filter(|id| !self.dead.contains(id)) {
                self.world.beat(self.world.heartbeat(id));
                if !self.mute.contains(&id) {
                    let (from, vitals) = (BrokerRef { broker: b(id), epoch: self.world.epoch(id) }, self.vitals(id));
                    self.world.sessions.on_vitals(&self.world.image, from, vitals, self.world.mono);
                }
            }
            self.grow_isrs();
            self.world.work();
        }
    }

    fn vitals(&self, id: u32) -> Vitals {
        let now = self.world.mono;
        let silences = self.cuts.iter().filter(|((from, _), _)| *from == id);
        Vitals {
            disk_stall_ms: self.hangs.get(&id).map_or(0, |since| now - since),
            sync_ms: self.sync_ms.get(&id).copied().unwrap_or(2),
            is_disk_full: self.full.contains(&id),
            has_slow_links: self.untested.contains(&id),
            unreachable: silences.map(|((_, to), since)| (b(*to), now - since)).collect(),
            ..Vitals::default()
        }
    }

    fn replicates(&self, leader: BrokerId, follower: BrokerId) -> bool {
        let works = |id: BrokerId| {
            self.world.image.brokers.is_active(id) && !self.dead.contains(&id.0) && !self.hangs.contains_key(&id.0)
        };
        let is_cut = [(leader.0, follower.0), (follower.0, leader.0)].iter().any(|link| self.cuts.contains_key(link));
        let lags = self.behind.contains(&follower.0) || self.slow.contains(&(leader.0, follower.0));
        works(leader) && works(follower) && !is_cut && !lags
    }

    fn grow_isrs(&mut self) {
        let image = self.world.image.clone();
        for topic in image.topics.iter() {
            for (partition, state) in (0..).zip(topic.partitions.iter()) {
                let Some(leader) = state.leader else { continue };
                let joins = state.electable().filter(|id| !state.isr.contains(id) && self.replicates(leader, *id));
                let isr: Vec<u32> = state.isr.iter().copied().chain(joins).map(|id| id.0).collect();
                if isr.len() > state.isr.len() {
                    let partitions = vec![self.world.proposal(TopicPartition { topic: topic.id, partition }, &isr)];
                    let command = AlterPartitions { broker: leader, epoch: self.world.epoch(leader.0), partitions };
                    self.world.run(Command::AlterPartitions(command)).expect("answered");
                }
            }
        }
    }

    /// Whether the ISR satisfies the rule, and the leader reaches all of it.
    pub(in crate::decide) fn takes_writes(&self, at: TopicPartition) -> bool {
        let (image, state) = (&self.world.image, self.world.partition(at));
        let reaches_all = state.leader.is_some_and(|leader| state.isr.iter().all(|id| self.replicates(leader, *id)));
        reaches_all && image.satisfies(image.topics.get(at.topic).expect("exists"), state, &state.isr)
    }

    pub(in crate::decide) fn roles(&self, at: TopicPartition) -> (Option<u32>, Vec<u32>, Vec<u32>) {
        self.world.roles(at)
    }

    pub(in crate::decide) fn is_degraded(&self, at: TopicPartition) -> bool {
        self.world.partition(at).protection.degraded.is_some()
    }

    pub(in crate::decide) fn lost(&self) -> Vec<(&str, LossCause)> {
        self.world.image.cluster.lost_dcs.iter().map(|loss| (loss.dc.dc.as_str(), loss.cause)).collect()
    }

    pub(in crate::decide) fn avoided(&self) -> Vec<u32> {
        self.world.sessions.avoided(&self.world.image, self.world.mono).iter().map(|id| id.0).collect()
    }

    /// The findings of health that have this name.
    pub(in crate::decide) fn findings(&self, name: &str) -> Vec<Finding> {
        let (unwell, problems) = (self.world.sessions.unwell(), Arc::new(health::problems(&self.world.image)));
        let found = health::verdict(&self.world.image, &Reports { unwell, problems, ..Reports::default() }, 0);
        found.into_iter().filter(|finding| finding.kind.name() == name).collect()
    }
}
