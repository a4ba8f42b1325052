//! Two clusters and what lies between them: it carries their messages and those of applications, and shows the laws what changes.

use super::Side;
use super::laws::{LinkLaws, link_in};
use super::members::Member;
use super::operator::{Action, Operator};
use super::outside::{LinkMessage, Outbound, Return};
use super::pipelines::Pipeline;
use super::plan::LinkPlan;
use super::producers::Producer;
use super::reader::Wanted;
use super::variations::Variation;
use super::wan::Wan;
use super::window::Window;
use crate::buggify::Point;
use crate::cluster::Cluster;
use crate::plan::Plan;
use crate::random::Random;
use crate::tally::Tally;
use crate::trace::{Detail, Trace};
use crate::wire::{Answer, Ask, Heard, ToBroker};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, Millis, TopicPartition};
use protocol::metadata::image::MetadataImage;
use std::collections::{BTreeMap, BTreeSet};

/// How long an application waits for an answer.
const PATIENCE_MS: Millis = 1_600;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Application {
    Producer(usize),
    Pipeline(usize),
    Reader,
    Member(usize),
    Window,
    /// One batch of the window, and how many were sent before it in its round.
    InFlight {
        sequence: i32,
        place: u64,
    },
}

impl Application {
    /// How much longer its request and the answer take, so that neither overtakes an earlier one on its connection.
    fn queued_ms(self) -> Millis {
        if let Self::InFlight { place, .. } = self { 6 * place } else { 0 }
    }
}

/// What is due outside of the clusters.
#[derive(Debug)]
pub(super) enum PairEvent {
    Turn(Application),
    /// An application hears the answer to a call, or gives up waiting for it.
    Hears(u64, Option<Box<Heard>>),
    Operator(Action),
}

/// A call of an application.
#[derive(Debug)]
struct Call {
    application: Application,
    side: Side,
    to: Option<BrokerId>,
    /// The batch that it brings.
    batch: Option<(TopicPartition, Vec<u64>)>,
}

pub(crate) struct Pair {
    pub(super) plan: LinkPlan,
    pub(crate) worlds: [Cluster; 2],
    pub(crate) now: Millis,
    pub(super) rng: Random,
    pub(super) wan: Wan,
    pub(super) laws: LinkLaws,
    pub(super) trace: Trace,
    pub(super) has_faults: bool,
    /// The mirror has to keep up with the load from now on, so neither a throttle nor tiny segments may slow it down.
    pub(super) must_keep_up: bool,
    /// What the operator wants as the throttle, once the stage under a throttle has begun. 0 is none.
    pub(super) throttle: Option<u64>,
    /// The run is ending, so no batch and no transaction begins.
    pub(super) is_quiet: bool,
    pub(super) producers: Vec<Producer>,
    pub(super) pipelines: BTreeMap<usize, Pipeline>,
    pub(super) reader: Option<Wanted>,
    pub(super) members: Vec<Member>,
    pub(super) window: Option<Window>,
    /// The latest turn of an owner that each application has called.
    pub(super) turns: BTreeMap<Application, u64>,
    /// The ids that each cluster has given to producers, without its prefix.
    pub(super) producer_ids: [BTreeSet<i64>; 2],
    pub(super) operator: Operator,
    /// By time, and then in the order in which they were scheduled.
    queue: BTreeMap<(Millis, u64), PairEvent>,
    scheduled: u64,
    /// Calls stay until their answer has left the cluster and has been heard, because the laws hear of late answers too.
    calls: BTreeMap<u64, Call>,
    last_call: u64,
    last_value: u64,
    /// The controllers' images, as the laws have last seen them.
    images: [MetadataImage; 2],
}

impl Pair {
    pub(crate) fn new(whole: &Plan, plan: LinkPlan, detail: Detail) -> Self {
        let mut worlds =
            Side::BOTH.map(|side| Cluster::start(plan.cluster(whole, side), Trace::new(side.name(), detail)));
        let slowest_clock = worlds[Side::East].plan.slowest_clock().min(worlds[Side::West].plan.slowest_clock());
        worlds.iter_mut().for_each(|world| world.health.slowest_clock = Some(slowest_clock));
        let mut pair = Self {
            worlds,
            now: 1,
            rng: Random::new(whole.seed),
            wan: Wan::new(plan.wan.clone()),
            laws: LinkLaws::new(slowest_clock),
            trace: Trace::new("", detail),
            has_faults: true,
            must_keep_up: false,
            throttle: None,
            is_quiet: false,
            producers: (0..plan.producers + 2).map(Producer::new).collect(),
            pipelines: BTreeMap::new(),
            reader: None,
            members: Vec::new(),
            window: None,
            turns: BTreeMap::new(),
            producer_ids: Default::default(),
            operator: Operator::default(),
            queue: BTreeMap::new(),
            scheduled: 0,
            calls: BTreeMap::new(),
            last_call: 0,
            last_value: 0,
            images: Default::default(),
            plan,
        };
        pair.start_writers();
        if pair.has(Variation::Reader) {
            pair.after(1_200, PairEvent::Turn(Application::Reader));
        }
        if pair.has(Variation::Members) {
            pair.start_members();
        }
        if pair.has(Variation::Window) {
            pair.start_window();
        }
        pair.after(pair.plan.link_at_ms, PairEvent::Operator(Action::Look));
        pair
    }

    pub(super) fn start_writers(&mut self) {
        self.is_quiet = false;
        self.pipelines.values_mut().for_each(|pipeline| pipeline.has_stopped = false);
        let (producers, pipelines) = (0..self.producers.len(), 0..self.plan.pipelines);
        for application in producers.map(Application::Producer).chain(pipelines.map(Application::Pipeline)) {
            self.after(1_200, PairEvent::Turn(application));
        }
    }

    pub(super) fn after(&mut self, delay: Millis, event: PairEvent) {
        self.scheduled += 1;
        self.queue.insert((self.now + delay, self.scheduled), event);
    }

    pub(crate) fn next_at(&self) -> Millis {
        self.queue.first_key_value().map_or(Millis::MAX, |((at, _), _)| *at)
    }

    /// Lets the next event outside of the clusters happen.
    pub(crate) fn step(&mut self) -> Result<(), String> {
        self.queue.pop_first().map_or(Ok(()), |(_, event)| self.happen(event))
    }

    pub(crate) fn tally(&self) -> Tally {
        Tally { trace: self.trace.hash(), ..self.laws.tally.clone() }
    }

    /// Shows the laws what an event in a cluster has changed.
    pub(crate) fn observe(&mut self, side: Side, broker: Option<BrokerId>) -> Result<(), String> {
        let varied = (self.has(Variation::SparedMirror), self.has(Variation::LargeFetches));
        let is_throttled = self.has(Variation::Throttled);
        if let Some(process) = broker.and_then(|id| self.worlds[side].nodes.get_mut(&id)?.process.as_mut()) {
            (process.links.spares_mirror, process.links.serves_large_fetches) = varied;
            process.links.takes_throttle_grants = is_throttled;
            if self.throttle.is_some() {
                // A throttle works through the sizes of fetches, so the source has to serve those.
                process.links.serves_large_fetches = true;
                process.setup.buggify |= Point::FetchSizesCount.bit();
            }
        }
        let [east, west] = &mut self.worlds;
        let (here, there) = if side == Side::East { (east, west) } else { (west, east) };
        if let Some((backed, process)) = there.backed().zip(broker.and_then(|id| here.process(id))) {
            let node = &here.nodes[&process.who().id];
            node.disk.unhooked(|| backed.laws.look_at_peer(node, process, self.now))?;
        }
        let world = &self.worlds[side];
        if world.quorum.image.batch_no != self.images[side].batch_no {
            let before = std::mem::replace(&mut self.images[side], world.quorum.image.clone());
            self.laws.committed(side, &self.worlds, &before)?;
            if self.has(Variation::Rights) {
                self.laws.rights.committed(side, [&before, &self.images[side]], self.now, &mut self.laws.tally)?;
            }
            self.tell_changes(side, &before);
            self.count_topic_changes(side, &before);
        }
        let world = &mut self.worlds[side];
        match broker.and_then(|id| world.nodes.get(&id)) {
            Some(node) => node.disk.unhooked(|| self.laws.look(side, world, node.id))?,
            None => self.laws.look_at_disks(world),
        }
        if let Some((before, covered)) = world.health.mirrored_before.take() {
            self.laws.judge_rpo(&world.quorum.image, before, &covered)?;
            self.laws.rights.judge(side, before)?;
        }
        if world.nodes.values().all(|node| node.process.is_none()) {
            self.laws.is_down(side, &world.quorum.image);
        }
        Ok(())
    }

    fn tell_changes(&mut self, side: Side, before: &MetadataImage) {
        let after = self.images[side].clone();
        for (at, topic) in super::laws::linked_partitions(&after) {
            let log = after.links.foreign_log(at);
            if log != before.links.foreign_log(at) {
                self.note(format_args!("{side}: {}/{} ({at}) has {log:?}", topic.name, at.partition));
            }
        }
        let Some(link) = link_in(&after).filter(|link| link_in(before) != Some(*link)) else { return };
        let (state, turn) = (link.state.name(), link.turn);
        self.note(format_args!(
            "{side} is {state} in turn {turn}, mirrored: {}, holds back: {}, unchecked: {}",
            link.is_mirrored, link.holds_back, link.is_unchecked
        ));
        self.link_changed(side, link_in(before).map(|link| link.state), link.state);
    }

    pub(super) fn note(&mut self, what: std::fmt::Arguments<'_>) {
        self.trace.note(self.now, None, what);
    }

    pub(crate) fn carry(&mut self, from: Side, outbound: Outbound) -> Result<(), String> {
        match outbound {
            Outbound::Application(call, heard) => return self.answered(call, heard),
            Outbound::Operator(number, outcome) => self.operator_hears(from, number, outcome),
            Outbound::Request { from: caller, number, to, request } => {
                self.laws.crosses(&self.worlds[from], self.now, &request);
                let Some(delay) = self.wan.send(from, self.now, &mut self.rng) else { return Ok(()) };
                let to = to.or_else(|| self.any_broker(from.other()));
                let there = &mut self.worlds[from.other()];
                if let Some(to) = to.and_then(|id| there.process(id)).map(|process| process.who()) {
                    there.to_broker(to.id, to.life, delay, LinkMessage::request(Return::Peer(caller, number), request));
                } else if let Some(back) = self.wan.send(from.other(), self.now + delay, &mut self.rng) {
                    let refused = Err(ApiError::new(ErrorCode::PeerUnreachable, "the connection was refused"));
                    self.worlds[from].to_broker(
                        caller.id,
                        caller.life,
                        delay + back,
                        LinkMessage::response(number, refused),
                    );
                }
            }
            Outbound::Response { to, number, outcome } => {
                self.laws.answers(from, &self.worlds[from].quorum.image, &outcome);
                if let Some(delay) = self.wan.send(from, self.now, &mut self.rng) {
                    self.worlds[from.other()].to_broker(to.id, to.life, delay, LinkMessage::response(number, outcome));
                }
            }
        }
        Ok(())
    }

    /// An answer to an application has left its broker. Some are lost, so that what has succeeded is tried again.
    fn answered(&mut self, number: u64, heard: Heard) -> Result<(), String> {
        if let Some((Call { side, to, batch: Some((at, values)), .. }, Heard::Leader(Answer::Written { base }))) =
            self.calls.get(&number).map(|call| (call, &heard))
        {
            self.laws.acknowledged((*side, self.now), *to, *at, *base, values)?;
        }
        if !(self.has_faults && self.rng.chance(1)) {
            let delay = self.rng.between(1, 6) + self.calls.get(&number).map_or(0, |call| call.application.queued_ms());
            self.after(delay, PairEvent::Hears(number, Some(Box::new(heard))));
        }
        Ok(())
    }

    fn happen(&mut self, event: PairEvent) -> Result<(), String> {
        match event {
            PairEvent::Turn(Application::Producer(number)) => self.produce(number),
            PairEvent::Turn(Application::Pipeline(number)) => self.pipe(number),
            PairEvent::Turn(Application::Reader) => self.read(),
            PairEvent::Turn(Application::Member(number)) => self.member_speaks(number),
            PairEvent::Turn(Application::Window | Application::InFlight { .. }) => self.send_window(),
            PairEvent::Operator(action) => return self.operate(action),
            PairEvent::Hears(number, heard) => {
                let Some(Call { application, side, .. }) = self.calls.get(&number) else { return Ok(()) };
                let (application, outside) = (*application, self.worlds[*side].outside.as_mut());
                let is_waited_for = outside.is_some_and(|outside| outside.waited_for.remove(&number));
                if heard.is_some() {
                    self.calls.remove(&number);
                }
                if !is_waited_for {
                    return Ok(());
                }
                if self.trace.is_read() {
                    self.trace.line(self.now, None, &format!("{application:?} hears for call {number}: {heard:?}"));
                }
                return match (application, heard.map(|heard| *heard)) {
                    (Application::Reader, heard) => self.reader_hears(heard),
                    (Application::Member(number), heard) => self.member_hears(number, heard),
                    (Application::InFlight { sequence, place }, heard) => self.window_hears(sequence, place, heard),
                    (Application::Window, _) => unreachable!("each of its batches is a call of its own"),
                    (Application::Pipeline(number), heard) => self.pipeline_hears(number, heard),
                    (Application::Producer(number), Some(Heard::Leader(answer))) => {
                        self.producer_hears(number, Some(answer))
                    }
                    (Application::Producer(number), _) => self.producer_hears(number, None),
                };
            }
        }
        Ok(())
    }

    /// Sends an application's request to a broker. The application hears the answer, or that none came.
    pub(super) fn call(
        &mut self,
        application: Application,
        (side, to): (Side, Option<BrokerId>),
        request: impl FnOnce(u64) -> ToBroker,
    ) {
        self.last_call += 1;
        let (number, message) = (self.last_call, request(self.last_call));
        let batch = match &message {
            ToBroker::Ask { at, ask: Ask::Append { batch, .. } | Ask::Idempotent { batch, .. }, .. } => {
                Some((*at, batch.values.clone()))
            }
            _ => None,
        };
        self.calls.insert(number, Call { application, side, to, batch });
        let world = &mut self.worlds[side];
        if let Some(outside) = &mut world.outside {
            outside.waited_for.insert(number);
        }
        let process = to.and_then(|id| world.process(id));
        if let Some(link) = process.and_then(|it| link_in(it.image())).filter(|link| link.state.takes_writes()) {
            let known = self.turns.entry(application).or_default();
            *known = link.turn.max(*known);
        }
        let Some(to) = process.map(|process| process.who()) else {
            return self.after(30, PairEvent::Hears(number, None));
        };
        world.to_broker(to.id, to.life, self.rng.between(1, 6) + application.queued_ms(), message);
        let patience_ms = match application {
            Application::Member(number) => self.members[number].client.patience_ms(),
            _ => PATIENCE_MS,
        };
        self.after(patience_ms, PairEvent::Hears(number, None));
    }

    /// The window's connection is closed, so it hears no more answers on it.
    pub(super) fn disconnect_window(&mut self) {
        for (number, call) in self.calls.iter().filter(|(_, it)| matches!(it.application, Application::InFlight { .. }))
        {
            self.worlds[call.side].outside.iter_mut().for_each(|outside| _ = outside.waited_for.remove(number));
        }
    }

    /// Some broker of a cluster that runs.
    pub(super) fn any_broker(&mut self, side: Side) -> Option<BrokerId> {
        let running: Vec<_> = self.worlds[side].nodes.values().filter(|node| node.process.is_some()).collect();
        (!running.is_empty()).then(|| self.rng.one_of(&running).id)
    }

    /// Finds a broker in some broker's image, which may be old.
    pub(super) fn ask_around(
        &mut self,
        side: Side,
        find: impl FnOnce(&MetadataImage) -> Option<BrokerId>,
    ) -> Option<BrokerId> {
        let asked = self.any_broker(side)?;
        find(self.worlds[side].process(asked)?.image())
    }

    /// The cluster that an application uses next: with this chance in percent, the one that it takes for the owner.
    pub(super) fn followed(&mut self, application: Application, side: Side, percent: u64) -> Side {
        let moves = match self.has(Variation::OwnerSearch) {
            true => self.rng.chance(percent) && self.hears_of_new_owner(application, side),
            false => side != self.laws.owner() && self.rng.chance(percent),
        };
        if moves { side.other() } else { side }
    }

    /// Values for a batch that nobody has written yet.
    pub(super) fn new_values(&mut self) -> Vec<u64> {
        let first = self.last_value + 1;
        self.last_value += self.rng.between(1, 3);
        (first..=self.last_value).collect()
    }
}
