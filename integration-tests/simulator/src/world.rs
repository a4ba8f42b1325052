//! One cluster: virtual time and delivery. Owns the queue, and the order of everything that happens in it.

use super::buggify::Point;
use super::clients::{Client, Op};
use super::clock::Clock;
use super::health::Health;
use super::idempotent::Idempotent;
use super::laws::Laws;
use super::linked::outside::Outside;
use super::measures::Measures;
use super::members::Members;
use super::network::Network;
use super::node::Node;
use super::peers::{Beats, Streams};
use super::plan::Plan;
use super::process::{Process, Setup};
use super::quorum::Quorum;
use super::sites::Outage;
use super::sometimes::Sometimes;
use super::told::{Told, Who};
use super::trace::Trace;
use super::twists::Twist;
use super::vitals::Monitor;
use super::wire::{Asks, CoordinatorsAnswers, Event, Heard, ToBroker, Wish};
use super::workers::Workers;
use crate::random::Random;
use broker_membership::lifecycle::rejoining::Rejoining;
use broker_replica::input::Input;
use protocol::error::ApiError;
use protocol::ids::{BatchNo, BrokerId, Millis, TopicPartition};
use protocol::metadata::cluster::ClusterImage;
use protocol::metadata::record::{ClusterFormed, Fact, METADATA_VERSION_MAX};
use protocol::rpc::commands::AdminOutcome;
use protocol::timers::Timers;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use uuid::Uuid;

/// The interval between two turns of the controllers, ms.
const QUORUM_TURN_MS: Millis = 4;

pub(super) struct Scheduled {
    at: Millis,
    number: u64,
    event: Event,
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Self) -> bool {
        (self.at, self.number) == (other.at, other.number)
    }
}
impl Eq for Scheduled {}
impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for Scheduled {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at, self.number).cmp(&(other.at, other.number))
    }
}

pub(super) struct World {
    pub(super) plan: Plan,
    pub(super) timers: Timers,
    pub(super) rng: Random,
    pub(super) now: Millis,
    queue: BinaryHeap<Reverse<Scheduled>>,
    scheduled: u64,
    pub(super) quorum: Quorum,
    pub(super) net: Network,
    pub(super) nodes: BTreeMap<BrokerId, Node>,
    pub(super) streams: Streams,
    pub(super) beats: Beats,
    pub(super) laws: Laws,
    pub(super) health: Health,
    pub(super) measures: Measures,
    pub(super) trace: Trace,
    pub(super) faults: bool,
    /// Network splits by number, and whether each has held up a message.
    pub(super) splits: BTreeMap<u64, (super::faults::Fault, bool)>,
    /// Partitions that must take one more write before the run is over.
    pub(super) due: BTreeSet<TopicPartition>,
    /// Clients write on although the faults are over.
    pub(super) settling_writes: bool,
    pub(super) cluster: Uuid,
    pub(super) values: u64,
    pub(super) clients: Vec<Client>,
    pub(super) ops: BTreeMap<u64, Op>,
    pub(super) next_op: u64,
    pub(super) members: Members,
    pub(super) work: Workers,
    pub(super) idempotent: Idempotent,
    /// The disk counter with which each process has first registered, and whether its disk was tainted then.
    pub(super) registering: BTreeMap<Uuid, (u64, bool)>,
    /// The cluster's configs were set.
    pub(super) configured: bool,
    /// The batch whose hash was last folded into the trace.
    shown: BatchNo,
    /// Names of topics that were deleted and not made again.
    pub(super) deleted: BTreeSet<String>,
    /// When an operator last asked for a single copy.
    pub(super) fewer_asked_at: Option<Millis>,
    /// Deleted topics that the operator neither restores nor creates again, and until when.
    pub(super) unwanted_until: BTreeMap<String, Millis>,
    /// Brokers whose metadata feed is held up, and until when.
    pub(super) slow_feeds: BTreeMap<BrokerId, Millis>,
    /// Machines that have not joined the cluster yet.
    pub(super) spares: Vec<Node>,
    /// Brokers that are gone for good.
    pub(super) gone: BTreeSet<BrokerId>,
    /// By topic: until when a commit waits because the network has lost or held up a marker, or the answer to one.
    pub(super) commits_stalled_until: BTreeMap<String, Millis>,
    /// Until when a slow network or disk holds up the replication of each partition.
    pub(super) replication_stalled_until: BTreeMap<TopicPartition, Millis>,
    /// Brokers whose disks were destroyed with their data centre, until they have caught up.
    pub(super) destroyed: BTreeSet<BrokerId>,
    /// The last plan of the balancer.
    pub(super) balancer: controller::decide::balance::Plan,
    /// The faults of whole data centres that are going on.
    pub(super) outages: Vec<Outage>,
    /// When the last faults ended. `Millis::MAX` during a drill.
    pub(super) healed_at: Millis,
    /// What it exchanges with the other cluster, applications and the operator, in a run with a link or a backup.
    pub(super) outside: Option<Outside>,
    /// A process that has met damage or a failing disk. It stops once the laws of links and backups have seen what it wrote in its last turn.
    pub(super) dying: Option<(Who, Wish)>,
    /// The controllers' answers to tasks outside of the processes, each with its delay and the number of its call.
    pub(super) commanded: Vec<(Millis, u64, Result<AdminOutcome, ApiError>)>,
}

impl World {
    pub(super) fn new(plan: Plan, trace: Trace) -> Self {
        let mut rng = Random::new(plan.seed);
        let timers = Timers::from_rtt(plan.rtt_ms);
        let cluster = uuid(&mut rng);
        let mut clocks = plan.clocks.iter().map(|rate| Clock::new(*rate, rng.below(1_000_000))).collect::<Vec<_>>();
        let controllers = clocks.split_off(plan.brokers.len());
        let mut laws = laws_of(&plan, timers);
        let mut quorum = Quorum::new(timers, &controllers, plan.buggify);
        let formed = ClusterFormed { cluster_id: cluster, incarnation: 1, metadata_version: plan.first_version() };
        quorum.seed(vec![Fact::ClusterFormed(formed)], &mut laws);
        let ids = (1u32..).map(BrokerId).zip(clocks);
        let mut nodes: Vec<_> = ids.map(|(id, clock)| Node::new(id, cluster, uuid(&mut rng), clock)).collect();
        let spares = nodes.split_off(plan.first_brokers().len());
        let nodes = nodes.into_iter().map(|node| (node.id, node)).collect();
        let net = Network::new(plan.net.clone(), &plan.brokers, &plan.controllers);
        let (writers, readers) = (plan.load.producers, plan.load.consumers);
        let clients = (0..writers + readers).map(|n| Client::new(n >= writers)).collect();
        let first_number = if plan.is_core() { 0 } else { super::mixed::CLIENT_NUMBERS };
        Self {
            outside: laws.is_linked.then(Outside::default),
            plan,
            timers,
            rng,
            now: 1,
            queue: BinaryHeap::new(),
            scheduled: 0,
            quorum,
            net,
            nodes,
            streams: Streams::default(),
            beats: Beats::default(),
            laws,
            health: Health::default(),
            measures: Measures::default(),
            trace,
            faults: true,
            splits: BTreeMap::new(),
            due: BTreeSet::new(),
            settling_writes: false,
            cluster,
            values: first_number + 1,
            clients,
            ops: BTreeMap::new(),
            next_op: first_number,
            members: Members::default(),
            work: Workers::default(),
            idempotent: Idempotent::default(),
            registering: BTreeMap::new(),
            configured: false,
            shown: BatchNo::default(),
            deleted: BTreeSet::new(),
            fewer_asked_at: None,
            unwanted_until: BTreeMap::new(),
            slow_feeds: BTreeMap::new(),
            spares,
            gone: BTreeSet::new(),
            commits_stalled_until: BTreeMap::new(),
            replication_stalled_until: BTreeMap::new(),
            destroyed: BTreeSet::new(),
            balancer: Default::default(),
            outages: Vec::new(),
            healed_at: 0,
            commanded: Vec::new(),
            dying: None,
        }
    }

    /// The process of a broker, if it runs.
    pub(super) fn process(&self, id: BrokerId) -> Option<&Process> {
        self.nodes.get(&id)?.process.as_ref()
    }

    /// When the next event is due.
    pub(super) fn next_at(&self) -> Millis {
        self.queue.peek().map_or(Millis::MAX, |Reverse(next)| next.at)
    }

    /// Lets the next event happen, at the present time. Returns the broker that it concerns.
    pub(super) fn step(&mut self) -> Result<Option<BrokerId>, String> {
        let Some(Reverse(next)) = self.queue.pop() else { return Ok(None) };
        let (_, who) = next.event.kind();
        self.happen(next.event).map(|()| who)
    }

    pub(super) fn begin(&mut self) {
        for id in self.nodes.keys().copied().collect::<Vec<_>>() {
            self.after(1, Event::Start(id));
        }
        self.after(5, Event::Quorum);
        self.after(50, Event::Operator);
        for client in 0..self.clients.len() {
            self.after(60, Event::Client(client));
        }
        if !self.plan.groups.is_empty() {
            self.after(1_000, Event::Groups);
        }
        if self.plan.load.transactions > 0 {
            self.after(1_500, Event::Workers);
        }
        if self.plan.has_plain_clients() && Point::PipelinedBatches.is_on(self.plan.buggify) {
            self.after(1_500, Event::Idempotent);
        }
        self.after(self.plan.faults_from_ms, Event::Nemesis);
    }

    pub(super) fn after(&mut self, delay: Millis, event: Event) {
        self.at(self.now + delay, event);
    }

    pub(super) fn at(&mut self, at: Millis, event: Event) {
        self.scheduled += 1;
        self.queue.push(Reverse(Scheduled { at, number: self.scheduled, event }));
    }

    /// Drops the messages that were on their way to the lost controllers.
    pub(super) fn forget_controllers(&mut self) {
        let queue = std::mem::take(&mut self.queue);
        self.queue = queue.into_iter().filter(|Reverse(next)| !matches!(next.event, Event::Controller(_))).collect();
        self.shown = self.quorum.committed();
    }

    pub(super) fn to_broker(&mut self, id: BrokerId, life: u64, delay: Millis, message: ToBroker) {
        self.after(delay, Event::Broker { id, life, message });
    }

    /// Lets time pass in a cluster that has nothing around it.
    pub(super) fn go(&mut self, until: Millis) -> Result<(), String> {
        while self.next_at() <= until {
            self.now = self.now.max(self.next_at());
            self.step()?;
        }
        self.now = self.now.max(until);
        Ok(())
    }

    fn happen(&mut self, event: Event) -> Result<(), String> {
        self.laws.tally.events += 1;
        let (kind, who) = event.kind();
        self.trace.fold([self.now, kind, who.map_or(0, |id| u64::from(id.0))]);
        if self.trace.is_read() {
            self.trace.count(kind);
            event.text().iter().for_each(|text| self.trace.line(self.now, who, text));
        }
        match event {
            Event::Broker { id, life, message } => return self.deliver(id, life, message),
            Event::Controller(message) => return self.controller(message),
            Event::Quorum => return self.quorum_turn(),
            Event::Client(number) => return self.client(number),
            Event::Nemesis => return self.nemesis(),
            Event::Start(id) => return self.start(id),
            Event::Strike { id, power } => return self.strike_aimed(id, power),
            Event::Lost { id, life, at, subscription } => {
                let input = Box::new(Input::StreamLost { subscription });
                return self.deliver(
                    id,
                    life,
                    ToBroker::Partition { at, input, payload: VecDeque::new(), stream: None },
                );
            }
            Event::Heard { client, op, answer } => self.heard(client, op, answer),
            Event::Groups => return self.groups(),
            Event::Member(number) => return self.member(number),
            Event::MemberHears { caller, answer } => return self.member_hears(caller, answer),
            Event::Idempotent => return self.send_window(),
            Event::Workers => self.workers(),
            Event::Worker(number) => return self.worker(number),
            Event::WorkerHears { worker, call, answer } => return self.worker_hears(worker, call, answer),
            Event::Operator => return self.operator(),
            Event::FeedOpen { id, life, stream } => self.feed_open(id, life, stream),
            Event::FeedServe { id, life, stream } => self.feed_serve(id, life, stream),
            Event::CatchUp { id, life, goal, until } => self.catch_up(id, life, goal, until),
            Event::StreamBroke { follower, leader, generation } => self.stream_broke(follower, leader, generation),
            Event::Noticed { follower, leader, life, at, subscription } => {
                self.noticed((follower, leader), life, at, subscription);
            }
            Event::DiskWell(id) => self.disk_well(id, false),
            Event::Outage => return self.outage_goes_on(),
        }
        Ok(())
    }

    fn start(&mut self, id: BrokerId) -> Result<(), String> {
        let incarnation = uuid(&mut self.rng);
        let (timers, buggify) = (self.timers, self.plan.buggify);
        let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
        if node.process.is_some() {
            return Ok(());
        }
        if node.down_until > self.now {
            let at = node.down_until;
            self.at(at, Event::Start(id));
            return Ok(());
        }
        node.life += 1;
        node.failing = false;
        node.monitor = Monitor::default();
        // A start has faults of its own.
        if node.armed.as_ref().is_some_and(|(fault, _)| *fault == super::faults::Fault::ReadFlip) {
            node.unhook();
        }
        let setup = Setup {
            id,
            life: node.life,
            timers,
            incarnation,
            clock: node.clock,
            buggify,
            is_linked: self.outside.is_some(),
            keeps_last_writes: !self.plan.twists.is_empty(),
            has_reserve: self.plan.twists.contains(&Twist::DisksFillUp),
            breaks_rules: self.plan.twists.contains(&Twist::RulesBroken),
            lends: self.plan.twists.contains(&Twist::PartitionsLent),
            checks_ends: self.plan.twists.contains(&Twist::EndsChecked),
            misdates: self.plan.twists.contains(&Twist::WrongTimestamps),
            expiry: self.plan.expiry(),
        };
        let mut process = self.start_process(setup)?;
        let sound = !self.nodes[&id].tainted;
        let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
        node.load_counter(self.now);
        process.rejoining = Rejoining::new(node.topics_to_rejoin.take(), std::mem::take(&mut node.former_placement));
        let (who, wishes) = (process.who(), std::mem::take(&mut process.wishes));
        node.process = Some(process);
        node.wakes_at = Millis::MAX;
        self.trace.note(self.now, Some(id), format_args!("starts, life {}", who.life));
        self.laws.observe(self.now, &Told::Started { who, incarnation, sound })?;
        self.laws.recovered(id, &self.nodes)?;
        wishes.into_iter().try_for_each(|wish| self.grant(id, who.life, wish))?;
        self.deafen(id);
        self.wake_in_time(id);
        Ok(())
    }

    /// Hands a message to a process, then carries out what it wants.
    fn deliver(&mut self, id: BrokerId, life: u64, message: ToBroker) -> Result<(), String> {
        let now = self.now;
        let is_waited_for = self.is_waited_for(&message);
        let Some(node) = self.nodes.get_mut(&id).filter(|n| n.life == life) else { return Ok(()) };
        let Some(process) = node.process.as_mut() else { return Ok(()) };
        let hangs_until =
            if matches!(message, ToBroker::RunFlush(_) | ToBroker::Cut(_)) { node.hangs_until } else { 0 };
        let wakes = node.frozen_until.max(hangs_until);
        if wakes > now {
            if node.frozen_until > now {
                self.laws.tally.sometimes(Sometimes::FrozenBrokerWoke);
            }
            self.at(wakes, Event::Broker { id, life, message });
            return Ok(());
        }
        if let ToBroker::Partition { stream: Some((follower, leader, generation)), .. } = &message
            && self.streams.get(*follower, *leader).generation != *generation
        {
            if !(Point::OldStreamsDrain.is_on(self.plan.buggify) && is_ack(&message)) {
                return Ok(());
            }
            let late = if Point::StaleAcks.is_on(self.plan.buggify) { 90 } else { 50 };
            if self.faults && self.rng.chance(late) {
                self.drain_later(id, life, message);
                return Ok(());
            }
        }
        if matches!(message, ToBroker::Wake) {
            // This wake-up was replaced by another one.
            if now < node.wakes_at {
                return Ok(());
            }
            node.wakes_at = Millis::MAX;
        }
        if !is_waited_for {
            return Ok(());
        }
        process.links.is_short_of_room = self.outside.as_ref().is_some_and(|outside| outside.short_until > now);
        process.set_disk_short(node.monitor.is_disk_short());
        process.take(message, now, &mut self.laws)?;
        self.laws.after(now, id, &self.nodes)?;
        if self.was_struck_midway(id)? { Ok(()) } else { self.carry_out_turn(id, life) }
    }

    /// Carries out what a process has asked for in its turn.
    fn carry_out_turn(&mut self, id: BrokerId, life: u64) -> Result<(), String> {
        let Some(process) = self.nodes.get_mut(&id).and_then(|n| n.process.as_mut()) else { return Ok(()) };
        process.seen.drain(..).for_each(|what| self.laws.tally.sometimes(what));
        let outgoing = std::mem::take(&mut process.outgoing);
        let wishes = std::mem::take(&mut process.wishes);
        let started = std::mem::take(&mut process.started);
        let finished = std::mem::take(&mut process.finished);
        let delayed = std::mem::take(&mut process.delayed);
        let answers = std::mem::take(&mut process.answers);
        let (coordinators, markers) = (process.take_coordinators_answers(), process.take_markers());
        let (who, for_links) = (process.who(), std::mem::take(&mut process.links.out));
        for number in started {
            let delay = self.begin_sync(id);
            self.to_broker(id, life, delay, ToBroker::RunFlush(number));
        }
        finished.into_iter().for_each(|(number, at)| self.report_flush(id, life, number, at));
        for number in delayed {
            let slow = Point::SlowReaders.is_on(self.plan.buggify) && self.rng.chance(20);
            let delay = if slow { self.rng.between(1, 1_500) } else { 0 };
            self.to_broker(id, life, delay, ToBroker::Leave(number));
        }
        for out in outgoing {
            self.carry(id, life, out);
        }
        answers.into_iter().for_each(|(op, answer)| self.answered(op, answer));
        self.pass_on(coordinators);
        markers.0.into_iter().for_each(|(to, call)| self.ask_for_markers(to, call));
        markers.1.into_iter().for_each(|answer| self.markers_answered(id, answer));
        for_links.into_iter().for_each(|out| self.carry_for_link(who, out));
        for wish in wishes {
            if matches!(wish, Wish::Dead(_))
                && self.outside.is_some()
                && (self.nodes[&id].latent || self.nodes[&id].failing)
            {
                self.dying = Some((who, wish));
                break;
            }
            self.grant(id, life, wish)?;
        }
        self.wake_in_time(id);
        Ok(())
    }

    /// Tells a broker that a flush is done, sometimes much later. To its partition, that is a slow sync.
    fn report_flush(&mut self, id: BrokerId, life: u64, number: u64, at: TopicPartition) {
        let is_late = self.faults && self.rng.chance(40);
        if is_late {
            self.laws.tally.sometimes(Sometimes::FlushReportedLate);
        }
        let delay = if is_late { self.rng.between(1, 2_500) } else { 1 };
        self.note_stall(at, id, self.now + delay);
        self.to_broker(id, life, delay, ToBroker::HearFlush(number));
    }

    /// Sends the answers of coordinators to the members and producers that asked.
    fn pass_on(&mut self, answers: CoordinatorsAnswers) {
        for (caller, answer) in answers.groups {
            match caller.asks {
                Asks::Worker(worker) => self.worker_answered(worker, caller.call, Heard::Group(answer)),
                _ => self.coordinator_answered(caller, answer),
            }
        }
        for (caller, answer) in answers.transactions {
            if let Asks::Worker(worker) = caller.asks {
                self.worker_answered(worker, caller.call, Heard::Transactions(answer));
            }
        }
    }

    /// Whether the sender of a request still waits for it. A client that gives up closes its connection.
    fn is_waited_for(&self, message: &ToBroker) -> bool {
        let (asks, call) = match message {
            ToBroker::AskGroup(question) => (question.asks, question.call),
            ToBroker::AskTransactions(question) => (question.asks, question.call),
            _ => return true,
        };
        if let Some(outside) = self.outside.as_ref().filter(|_| !matches!(asks, Asks::Member(_))) {
            return outside.waited_for.contains(&call);
        }
        match asks {
            Asks::Member(member) => self.members.wait_for(member, call),
            Asks::Worker(worker) => self.work.wait_for(worker, call),
            Asks::Marker | Asks::Link | Asks::Inquiry | Asks::Acknowledgement | Asks::Nobody => true,
        }
    }

    /// Delivers a message from a broken stream much later. Its sender may have restarted by then.
    fn drain_later(&mut self, id: BrokerId, life: u64, message: ToBroker) {
        self.laws.tally.sometimes(Sometimes::AckOfBrokenStream);
        let delay = self.rng.between(1, 4_000);
        let ToBroker::Partition { at, input, payload, .. } = message else { return };
        self.to_broker(id, life, delay, ToBroker::Partition { at, input, payload, stream: None });
    }

    /// Makes sure that a process is woken when it wants to be.
    fn wake_in_time(&mut self, id: BrokerId) {
        let now = self.now;
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let Some(due) = node.process.as_ref().map(Process::due) else { return };
        let late = Point::LateTimers.is_on(self.plan.buggify);
        let due = due.max(now + 1) + if late { self.rng.below(60) } else { 0 };
        if due < node.wakes_at {
            node.wakes_at = due;
            let life = node.life;
            self.at(due, Event::Broker { id, life, message: ToBroker::Wake });
        }
    }

    fn quorum_turn(&mut self) -> Result<(), String> {
        self.count_felt();
        self.nodes.values().for_each(Node::squeeze);
        self.find_majority();
        let applied: Vec<_> = self.quorum.members.iter().map(|member| member.applied).collect();
        let answers = self.quorum.turn(self.now, &mut self.rng, &mut self.laws)?;
        self.laws.after_commits(self.now, &self.nodes)?;
        self.send(answers);
        if self.quorum.depose_in_flight && self.quorum.is_writing() {
            self.struck(super::faults::Fault::DeposeInFlight);
            let answers = self.quorum.depose(self.now, &mut self.rng, &mut self.laws);
            self.send(answers);
        }
        // Restarted brokers wait for half a dozen batches in turn. A second for each is a delay that the product does not have.
        let is_prompt = Point::PromptFeeds.is_on(self.plan.buggify) || self.has_failed_over_in_drill();
        for (controller, applied) in applied.into_iter().enumerate() {
            let is_woken = is_prompt && self.quorum.members[controller].applied > applied;
            if self.quorum.catch_up(controller, self.now, &mut self.rng) || is_woken {
                self.feed_news(controller);
            }
        }
        if self.quorum.committed() != self.shown {
            let before = usize::try_from(self.shown.0).unwrap_or(0);
            for bytes in self.quorum.log.iter().skip(before).filter(|_| self.trace.is_read()) {
                let batch = protocol::metadata::batch::MetadataBatch::decode(bytes);
                self.trace.line(self.now, None, &format!("committed {batch:?}"));
            }
            self.reverse_moves(before);
            self.shown = self.quorum.committed();
            self.trace.fold([self.now, self.shown.0, self.quorum.image.chain_hash]);
        }
        self.after(QUORUM_TURN_MS, Event::Quorum);
        self.ask_for_health()
    }
}

fn laws_of(plan: &Plan, timers: Timers) -> Laws {
    let mut laws = Laws::default();
    // A lease runs longer on a clock that is slower, and no longer than that.
    let slowest = plan.clocks.iter().take(plan.brokers.len()).min().copied().unwrap_or(1_000).min(1_000);
    laws.lease_bound_ms = (timers.lease_ms * 1_000).div_ceil(slowest);
    laws.is_linked = !plan.is_core();
    laws.lease_ms = timers.lease_ms;
    laws.transactions.are_on = plan.load.transactions > 0 || laws.is_linked;
    laws.set_expiry(plan.expiry());
    if plan.twists.contains(&Twist::EveryFlushTried) {
        laws.try_all_power_cuts();
    }
    laws
}

/// Whether a message is a follower's acknowledgement.
fn is_ack(message: &ToBroker) -> bool {
    matches!(message, ToBroker::Partition { input, .. } if matches!(**input, Input::Ack(_)))
}

pub(super) fn uuid(rng: &mut Random) -> Uuid {
    Uuid::from_u64_pair(rng.number(), rng.number() | 1)
}

/// The first prefix of producer ids in the cluster that [`World::new`] forms from this seed.
pub(super) fn first_prefix(seed: u64) -> u16 {
    let cluster_id = uuid(&mut Random::new(seed));
    ClusterImage { cluster_id, metadata_version: METADATA_VERSION_MAX, ..ClusterImage::default() }.producer_prefix()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::calm_world;

    #[test]
    fn a_flush_that_is_reported_late_holds_up_only_its_own_partition() {
        let (id, mut world) = (BrokerId(1), calm_world(2));
        assert_eq!(world.go(8_000), Ok(()));
        let at = world.quorum.image.topics.replicas_on(id).next().expect("every broker has replicas");
        for is_late in [false, true] {
            world.faults = is_late;
            world.replication_stalled_until.clear();
            for number in 0..50 {
                world.report_flush(id, 1, number, at);
            }
            let stalled: Vec<_> = world.replication_stalled_until.keys().copied().collect();
            assert_eq!(stalled, if is_late { vec![at] } else { Vec::new() });
        }
    }
}
