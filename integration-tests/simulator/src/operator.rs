//! What operators do: they create, grow, delete and restore topics, change configs and elect preferred leaders. After the
//! faults they ask for unclean elections where a topic's settings allow the loss of records.

use super::buggify::Point;
use super::faults::Fault;
use super::laws::{Law, holds};
use super::sometimes::Sometimes;
use super::twists::Twist;
use super::wire::{Event, Origin, ToController};
use super::world::{World, uuid};
use crate::plan::{LEDGER, MAIN, TABLE, TopicPlan};
use access::Secret;
use controller::decide::command::{Command, Execute};
use controller::decide::limits::COMPARISON_WAIT_MS_MAX;
use protocol::ids::{BrokerId, Millis};
use protocol::metadata::configs::{DC_LOSS_POLICY, LEADERSHIP, OBSERVERS, SURVIVE};
use protocol::metadata::record::ConfigResource;
use protocol::metadata::topics::{Partition, Topic};
use protocol::rpc::commands::{AdminCommand, AdminRequest};
use protocol::rpc::convert::broker_wire;
use protocol::rpc::pb::admin::v1 as wire;
use uuid::Uuid;

/// How long operators wait after the faults before they ask for unclean elections, ms.
pub(super) const UNCLEAN_AFTER_MS: Millis = 30_000;

/// How long a deleted topic can be restored in the simulation, ms.
const DELETE_GRACE_MS: Millis = 3_000;

/// How often retention runs in the simulation, ms: a run takes about a minute.
const RETENTION_INTERVAL_MS: Millis = 5_000;

/// What is added to the name of a topic that is restored under another one.
const RENAMED: &str = "-renamed";

impl World {
    /// Sends an admin command that needs neither an id nor a seed.
    pub(super) fn operate(&mut self, request: impl AdminRequest) {
        self.operate_with(request, Uuid::nil(), 0);
    }

    /// An admin command, as a controller's shell hands it to the decisions.
    pub(super) fn admin_command(&self, request: impl Into<AdminCommand>, id: Uuid, seed: u64) -> Command {
        let at_ms = u64::try_from(super::clock::wall(self.now)).unwrap_or(0);
        let request =
            Execute { command: request.into(), id, seed, at_ms, controllers: Vec::new(), secret: Secret(vec![7; 32]) };
        Command::Execute(Box::new(request))
    }

    fn operate_with(&mut self, request: impl AdminRequest, id: Uuid, seed: u64) {
        let command = Box::new(self.admin_command(request, id, seed));
        let delay = self.rng.between(1, 10);
        self.after(delay, Event::Controller(ToController::Command(command, Origin::Nobody)));
    }

    pub(super) fn create(&mut self, topic: &TopicPlan) {
        let configs = topic.configs.clone().into_iter().map(|(key, value)| wire::ConfigEntry { key, value });
        let request = wire::CreateTopicRequest {
            name: topic.name.clone(),
            partitions: topic.partitions,
            replicas: topic.replicas,
            configs: configs.collect(),
            ..Default::default()
        };
        let (id, seed) = (uuid(&mut self.rng), self.rng.number());
        self.operate_with(request, id, seed);
    }

    pub(super) fn set(&mut self, kind: wire::ResourceKind, name: &str, key: &str, value: String) {
        let set = vec![wire::ConfigEntry { key: key.to_owned(), value }];
        self.operate(wire::AlterConfigsRequest { kind: kind.into(), name: name.to_owned(), set, ..Default::default() });
    }

    fn set_on_topic(&mut self, topic: &str, key: &str, value: String) {
        self.set(wire::ResourceKind::ResourceTopic, topic, key, value);
    }

    /// Asks for the planned configs of the cluster until it has them. A goal that the brokers cannot meet is refused every time.
    fn want_configs(&mut self) {
        if self.now < self.plan.configs_at_ms {
            return;
        }
        for (key, value) in self.plan.configs.clone() {
            if self.quorum.image.configs.get(ConfigResource::Cluster, &key) != Some(value.as_str()) {
                self.set(wire::ResourceKind::ResourceCluster, "", &key, value);
            }
        }
    }

    /// Demotes a broker or all brokers of its data centre, or takes all demotions back.
    fn change_demotions(&mut self) {
        let ids: Vec<_> = self.nodes.keys().copied().collect();
        let demoted: Vec<_> = ids.iter().copied().filter(|id| self.quorum.image.is_demoted(*id)).collect();
        let one = *self.rng.one_of(&ids);
        let (brokers, value) = match self.rng.below(4) {
            0 | 1 if !demoted.is_empty() => (demoted, "normal"),
            2 => (self.brokers_in(self.net.dc(self.net.broker(one))), "demoted"),
            _ => (vec![one], "demoted"),
        };
        for id in brokers {
            self.set(wire::ResourceKind::ResourceBroker, &id.to_string(), LEADERSHIP, value.to_owned());
        }
    }

    /// Makes the planned topics as soon as enough brokers are active, and asks again until they are there.
    pub(super) fn want_topics(&mut self) {
        let active = self.quorum.image.brokers.iter().filter(|b| b.is_active()).count();
        if active < 3 {
            return;
        }
        self.want_configs();
        if !std::mem::replace(&mut self.configured, true) {
            // Compaction has to run more often, because only the second one that meets a tombstone removes it.
            let retention_ms =
                if self.plan.has_topic(TABLE) { RETENTION_INTERVAL_MS / 5 } else { RETENTION_INTERVAL_MS };
            for (key, value) in [("delete.grace.ms", DELETE_GRACE_MS), ("retention.check.interval.ms", retention_ms)] {
                self.set(wire::ResourceKind::ResourceCluster, "", key, value.to_string());
            }
        }
        let is_wanted = |name: &String| self.unwanted_until.get(name).is_none_or(|until| *until <= self.now);
        let missing = |t: &&TopicPlan| self.quorum.image.topics.by_name(&t.name).is_none() && is_wanted(&t.name);
        let missing: Vec<_> = self.plan.topics.iter().filter(missing).cloned().collect();
        for topic in missing {
            let was_it = |t: &&Topic| t.name == topic.name && t.is_restorable();
            let deleted = self.quorum.image.topics.deleted().find(was_it).map(|t| t.id);
            if self.deleted.contains(&topic.name)
                && !topic.name.ends_with(RENAMED)
                && self.twists(Twist::TopicsRenamed, 90)
            {
                if let Some(id) = deleted.filter(|_| self.rng.chance(30)) {
                    let new_name = format!("{}{RENAMED}", topic.name);
                    self.operate(wire::RestoreTopicRequest { topic: id.to_string(), new_name, ..Default::default() });
                }
                continue;
            }
            if let Some(id) = deleted
                && self.rng.chance(50)
            {
                self.operate(wire::RestoreTopicRequest { topic: id.to_string(), ..Default::default() });
                continue;
            }
            if self.deleted.remove(&topic.name) {
                self.laws.tally.sometimes(Sometimes::TopicRecreated);
            }
            self.create(&topic);
        }
    }

    /// What operators do once a second.
    pub(super) fn operator(&mut self) -> Result<(), String> {
        self.after(1_000, Event::Operator);
        self.upgrade();
        self.want_topics();
        self.adopt_renamed_topics();
        self.untaint();
        self.scrub()?;
        self.balance();
        self.count_avoided();
        if !self.faults {
            self.end_drains();
            return self.recover_unclean();
        }
        self.weaken_flush_policies();
        if self.twists(Twist::RashElections, 70) {
            self.elect_rashly();
        }
        if self.twists(Twist::PoliciesChange, 20) {
            self.change_policy();
        }
        if self.twists(Twist::RulesBroken, 50) {
            self.change_rule();
        }
        if self.is_time_for(self.plan.load.moves_ms) {
            match self.rng.below(4) {
                0 | 1 => self.request_move(),
                2 => self.take_moves_back(),
                _ => self.change_placement(),
            }
        }
        if self.is_time_for(self.plan.load.demotions_ms) {
            self.change_demotions();
        }
        if self.is_time_for(self.plan.load.admin_ms) {
            self.administer();
        }
        if Point::GoalsChange.is_on(self.plan.buggify) && self.is_time_for(self.plan.load.admin_ms) {
            self.change_goal();
        }
        // Among all that operators do, a deletion would rarely meet an open transaction.
        if self.plan.load.transactions > 0 && self.is_time_for(self.plan.load.admin_ms.map(|interval| 2 * interval)) {
            let name = if self.plan.has_topic(TABLE) && self.rng.chance(30) { TABLE } else { LEDGER };
            self.delete_topic(name.to_owned());
        }
        Ok(())
    }

    fn delete_topic(&mut self, name: String) {
        self.deleted.insert(name.clone());
        self.operate(wire::DeleteTopicRequest { name, ..Default::default() });
    }

    /// Draws whether something with this mean interval happens in the present second.
    fn is_time_for(&mut self, interval_ms: Option<Millis>) -> bool {
        interval_ms.is_some_and(|interval| self.rng.chance(100_000 / interval.max(1_000)))
    }

    /// Returns whether a partition may be left with one copy now, because no disk is known to be bad. If so, disks are spared for a while.
    pub(super) fn risk_single_copy(&mut self) -> bool {
        let is_safe = self.nodes.values().all(|node| !node.tainted) && !self.misses_a_broker();
        if is_safe {
            self.fewer_asked_at = Some(self.now);
        }
        is_safe
    }

    /// A topic that was restored under another name has to meet what was planned for the old one.
    fn adopt_renamed_topics(&mut self) {
        for mut topic in self.plan.topics.clone() {
            topic.name.push_str(RENAMED);
            if self.quorum.image.topics.by_name(&topic.name).is_some() && !self.plan.has_topic(&topic.name) {
                self.laws.tally.sometimes(Sometimes::TopicRenamed);
                self.plan.topics.push(topic);
            }
        }
    }

    fn change_policy(&mut self) {
        let name = self.rng.one_of(&self.plan.plain_topics()).name.clone();
        let (key, values) = match name.as_str() {
            TABLE => ("cleanup.policy", ["delete", "compact", "compact,delete"]),
            name if name == LEDGER || name.starts_with("__") => return,
            _ => ("flush.policy", ["sync", "os", "interval"]),
        };
        // From now on the topic may need an unclean election.
        if let Some(topic) = self.plan.topics.iter_mut().find(|topic| topic.name == name && name != TABLE) {
            topic.configs.insert(key.to_owned(), "os".to_owned());
        }
        let value = *self.rng.one_of(&values);
        self.laws.tally.sometimes(Sometimes::PolicyChanged);
        self.set_on_topic(&name, key, value.to_owned());
    }

    /// Changes how old a topic's records may be, or whether they need keys.
    fn change_rule(&mut self) {
        let name = self.rng.one_of(&self.plan.plain_topics()).name.clone();
        let (key, values) = match name.as_str() {
            name if name.starts_with("__") => return,
            TABLE if self.rng.chance(70) => ("cleanup.policy", ["delete", "compact", "compact,delete"]),
            _ => ("message.timestamp.before.max.ms", ["200", "1500", "3600000"]),
        };
        let value = *self.rng.one_of(&values);
        self.set_on_topic(&name, key, value.to_owned());
    }

    fn change_goal(&mut self) {
        let settings = [
            (SURVIVE, ["none", "rack", "dc"]),
            (DC_LOSS_POLICY, ["auto", "degrade", "block"]),
            (OBSERVERS, ["", "r:1", "r/dc0:1"]),
        ];
        let (key, values) = *self.rng.one_of(&settings);
        let (topic, value) = (self.rng.one_of(&self.plan.topics).name.clone(), *self.rng.one_of(&values));
        self.set_on_topic(&topic, key, value.to_owned());
    }

    fn administer(&mut self) {
        let plans = self.plan.plain_topics();
        let topic = self.rng.one_of(&plans).clone();
        match self.rng.below(7) {
            0 => {
                let value = self.rng.between(1, if topic.replicas == 0 { 3 } else { topic.replicas.into() });
                if value > 1 || self.risk_single_copy() {
                    self.set_on_topic(&topic.name, "min.insync.replicas", value.to_string());
                }
            }
            1 if !topic.is_sync() => {
                let value = *self.rng.one_of(&["sync", "os", "interval"]);
                self.set_on_topic(&topic.name, "flush.policy", value.to_owned());
            }
            2 => {
                let (total, seed) = (topic.partitions + 1, self.rng.number());
                let request = wire::CreatePartitionsRequest { topic: topic.name, total, ..Default::default() };
                self.operate_with(request, Uuid::nil(), seed);
            }
            3 if topic.name != MAIN && self.rng.chance(40) => self.delete_topic(topic.name),
            4 | 5 => {
                self.laws.tally.sometimes(Sometimes::PreferredElection);
                self.operate(wire::ElectLeadersRequest::default());
            }
            _ => {
                let ids: Vec<_> = self.nodes.keys().copied().collect();
                let id = *self.rng.one_of(&ids);
                if self.stop(id) {
                    self.struck(Fault::Stop);
                }
            }
        }
    }

    /// Sets topics to `flush.policy=sync`, and back to `os` three seconds later. Just after that, all brokers lose power.
    fn weaken_flush_policies(&mut self) {
        if !Point::WeakenedFlushPolicy.is_on(self.plan.buggify) {
            return;
        }
        let value = match self.now / 1_000 % 8 {
            4 => "sync",
            7 => "os",
            _ => return,
        };
        let loose: Vec<_> = self.plan.topics.iter().filter(|t| !t.is_sync()).map(|t| t.name.clone()).collect();
        for name in loose {
            self.set_on_topic(&name, "flush.policy", value.to_owned());
        }
        if value == "sync" {
            return;
        }
        self.laws.tally.sometimes(Sometimes::PowerFailureAfterWeakerPolicy);
        let delay = self.rng.between(20, 400);
        for id in self.nodes.keys().copied().collect::<Vec<_>>() {
            self.after(delay, Event::Strike { id, power: true });
        }
    }

    /// Whether a partition has a replica on a broker that is gone for good, and all its other brokers are active. The operator
    /// knows that the process has ended, and adds `--now` instead of waiting for its grace time, which outlasts a run.
    fn waits_only_for_the_gone(&self, partition: &Partition) -> bool {
        let is_gone = |id: BrokerId| self.gone.contains(&id);
        partition.electable().any(is_gone)
            && partition.hosts().all(|id| is_gone(id) || self.quorum.image.brokers.is_active(id))
    }

    /// Whether a partition that required one copy has lost its last member, which was an observer with a damaged log. Disk faults do not
    /// spare an observer, and it can be promoted before anybody has read the damage.
    fn was_left_to_damaged_observer(&self, at: protocol::ids::TopicPartition, partition: &Partition) -> bool {
        let is_hit = |id: &BrokerId| self.nodes.get(id).is_some_and(|node| node.tainted && node.damaged.contains(&at));
        self.laws.has_lost_a_disk(at)
            && partition.isr.is_empty()
            && partition.elr.is_empty()
            && partition.promoted.iter().any(is_hit)
            && self.laws.has_required_one_copy(at)
    }

    /// Makes any replica the leader of each partition that has none, whatever is lost by that.
    fn elect_rashly(&mut self) {
        for (at, state) in self.partitions().into_iter().filter(|(_, state)| state.leader.is_none()) {
            let Some(topic) = self.quorum.image.topics.get(at.topic) else { continue };
            let request = wire::ElectLeadersRequest {
                topic: topic.name.clone(),
                partition: at.partition.into(),
                unclean: true,
                now: true,
                chosen: broker_wire(Some(*self.rng.one_of(&state.replicas))).into(),
                ..Default::default()
            };
            self.laws.allow_unclean_election(at);
            self.operate(request);
        }
    }

    /// Asks for unclean elections, some time after the faults. A partition of a topic that does not sync may have no replica
    /// left that is known to be complete. If it has one, the controllers must have elected that by now.
    fn recover_unclean(&mut self) -> Result<(), String> {
        if self.now < self.healed_at.saturating_add(UNCLEAN_AFTER_MS) {
            return Ok(());
        }
        let image = &self.quorum.image;
        let mut elections = Vec::new();
        for topic in image.topics.iter().filter(|t| t.is_live()) {
            let strict = self.plan.topics.iter().any(|p| p.name == topic.name && p.is_sync());
            for (number, p) in (0u32..).zip(topic.partitions.iter()) {
                let at = protocol::ids::TopicPartition { topic: topic.id, partition: number };
                let strict = strict && !self.laws.is_in_doubt(at) && !self.laws.without_members.contains(&at);
                let is_wiped_out = self.was_any_destroyed(&p.electable().collect::<Vec<_>>())
                    && self.laws.has_lost_a_disk(at)
                    && p.elr.iter().all(|id| self.gone.contains(id));
                let strict = strict && !is_wiped_out && !self.was_left_to_damaged_observer(at, p);
                if p.leader.is_none() && (!strict || !self.laws.has_acked(at)) {
                    let able = |b: &&BrokerId| image.brokers.get(**b).is_some_and(|b| b.is_active() && b.proved);
                    let able = p.isr.iter().chain(&p.elr).find(able);
                    // A restarted member waits for a second log, which a broker that is gone never reports.
                    let may_wait = self.now < self.healed_at + COMPARISON_WAIT_MS_MAX + UNCLEAN_AFTER_MS;
                    if able.is_some() && may_wait && self.waits_only_for_the_gone(p) {
                        continue;
                    }
                    let what = || format!("{at}: nobody leads, though broker {able:?} may and could");
                    holds(Law::EverythingHeals, able.is_none(), what)?;
                    // A synced partition has to heal by itself, unless no member may have kept its disk. A new one that needs only
                    // one copy can be placed on a disk that is lost already.
                    let was_hurt = self.laws.has_lost_a_disk(at) || p.electable().any(|id| self.gone.contains(&id));
                    let may_be_lost = was_hurt && (self.plan.hopeless || self.laws.has_required_one_copy(at));
                    if strict && !may_be_lost {
                        continue;
                    }
                    // Alternate between the controller's choice, which is the longest undamaged log, and the first replica.
                    let chosen = (self.now / 1_000 % 2 == 1).then(|| p.replicas.first().copied()).flatten();
                    let request = wire::ElectLeadersRequest {
                        topic: topic.name.clone(),
                        partition: number.into(),
                        unclean: true,
                        now: self.waits_only_for_the_gone(p),
                        chosen: broker_wire(chosen).into(),
                        ..Default::default()
                    };
                    elections.push((at, request));
                }
            }
        }
        for (at, request) in elections {
            self.laws.allow_unclean_election(at);
            self.operate(request);
        }
        Ok(())
    }
}
