//! A cluster with a backup. The cluster and the tasks around it have a queue each, and the earlier event comes next.

use super::BackupPlan;
use super::duties::Duties;
use super::laws::BackupLaws;
use super::operator::Operator;
use super::store::Bucket;
use super::tasks::{Action, Port, Tasks};
use crate::draw::stream;
use crate::linked::outside::{LinkOutcome, Outbound};
use crate::process::Process;
use crate::random::Random;
use crate::sometimes::Sometimes;
use crate::told::Who;
use crate::wire::{Heard, ToBroker};
use crate::world::World;
use futures_util::future::BoxFuture;
use protocol::error::ApiError;
use protocol::ids::{BrokerId, Millis, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::commands::AdminOutcome;
use std::collections::BTreeMap;
use tokio::sync::oneshot;

/// Calls and values are numbered from here on, above those of a link's applications and operator.
const OWN_NUMBERS: u64 = 1 << 30;

pub(crate) struct Backed {
    pub(super) plan: BackupPlan,
    pub(crate) world: World,
    pub(super) rng: Random,
    pub(super) tasks: Tasks,
    pub(super) bucket: Bucket,
    pub(super) duties: BTreeMap<BrokerId, Duties>,
    pub(super) operator: Operator,
    pub(crate) laws: BackupLaws,
    /// The run is ending, so no batch and no transaction begins.
    pub(super) is_quiet: bool,
    /// When each application last got something done, until it has stopped.
    pub(super) progress: BTreeMap<String, Millis>,
    /// For each partition, when it has failed producers since it last took a batch.
    pub(super) failures: BTreeMap<TopicPartition, Vec<Millis>>,
    /// Who waits for the controllers' answer to a command.
    pub(super) commands: BTreeMap<u64, oneshot::Sender<Result<AdminOutcome, ApiError>>>,
    /// Who waits for the coordinator of links.
    pub(super) link_calls: BTreeMap<u64, oneshot::Sender<LinkOutcome>>,
    calls: BTreeMap<u64, oneshot::Sender<Heard>>,
    /// By time, and then in the order in which they were scheduled.
    queue: BTreeMap<(Millis, u64), Action>,
    last_number: u64,
    pub(super) last_value: u64,
    /// The first law that an action has found broken.
    broken: Option<String>,
}

impl Backed {
    /// With applications, and an operator who starts the backup.
    pub(crate) fn start(world: World, plan: BackupPlan) -> Self {
        let mut run = Self::new(world, plan);
        run.start_applications();
        run.start_operator();
        run
    }

    pub(super) fn new(world: World, plan: BackupPlan) -> Self {
        let mut run = Self {
            rng: stream(world.plan.seed, "run"),
            tasks: Tasks::new(stream(world.plan.seed, "tasks")),
            last_value: if world.plan.link.is_some() { OWN_NUMBERS } else { 0 },
            world,
            link_calls: BTreeMap::new(),
            bucket: Bucket::new(),
            duties: BTreeMap::new(),
            operator: Operator::default(),
            laws: BackupLaws::default(),
            is_quiet: false,
            progress: BTreeMap::new(),
            failures: BTreeMap::new(),
            commands: BTreeMap::new(),
            calls: BTreeMap::new(),
            queue: BTreeMap::new(),
            last_number: OWN_NUMBERS,
            broken: None,
            plan,
        };
        run.world.laws.sample_power_cuts();
        run.follow_images();
        run
    }

    pub(super) fn number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub(super) fn after(&mut self, delay: Millis, action: impl FnOnce(&mut Backed) + Send + 'static) {
        let due = (self.world.now + delay, self.number());
        self.queue.insert(due, Box::new(action));
    }

    /// Lets tasks run until all of them wait, and returns when the next event is due.
    pub(crate) fn poll(&mut self) -> Result<Millis, String> {
        self.run_tasks();
        let own = self.queue.first_key_value().map_or(Millis::MAX, |((at, _), _)| *at);
        self.broken.take().map_or(Ok(own.min(self.world.next_at())), Err)
    }

    /// Lets the next event happen, shows the laws what it has changed, and hands answers to the tasks that wait for them.
    pub(crate) fn step(&mut self) -> Result<Option<BrokerId>, String> {
        if let Some(due) = self.queue.first_entry().filter(|first| first.key().0 <= self.world.next_at()) {
            due.remove()(self);
            return Ok(None);
        }
        let broker = self.world.step()?;
        match broker.and_then(|id| self.world.nodes.get(&id)) {
            Some(node) => node.disk.unhooked(|| self.laws.look(&self.world, broker))?,
            None => self.laws.look(&self.world, None)?,
        }
        self.world.health.stored_before.take().map_or(Ok(()), |before| self.laws.judge_rpo(before))?;
        for (delay, number, outcome) in std::mem::take(&mut self.world.commanded) {
            self.after(delay, move |run| drop(run.commands.remove(&number).map(|reply| reply.send(outcome))));
        }
        let outbound = self.world.outside.as_mut().map(|outside| std::mem::take(&mut outside.outbound));
        for outbound in outbound.into_iter().flatten() {
            match outbound {
                Outbound::Application(call @ OWN_NUMBERS.., heard) => {
                    if let Some(reply) = self.end_call(call) {
                        reply.send(heard).ok();
                    }
                }
                Outbound::Operator(call @ OWN_NUMBERS.., outcome) => {
                    if let Some(reply) = self.link_calls.remove(&call) {
                        reply.send(outcome).ok();
                    }
                }
                for_the_link => self.world.send_out(for_the_link),
            }
        }
        Ok(broker)
    }

    fn end_call(&mut self, call: u64) -> Option<oneshot::Sender<Heard>> {
        self.world.outside.as_mut()?.waited_for.remove(&call);
        self.calls.remove(&call)
    }

    /// Ends the run if a law is broken.
    pub(super) fn check(&mut self, verdict: Result<(), String>) {
        self.broken = self.broken.take().or(verdict.err());
    }

    pub(super) fn note(&mut self, what: std::fmt::Arguments<'_>) {
        self.world.trace.note(self.world.now, None, what);
    }

    pub(super) fn saw_if(&mut self, is_seen: bool, event: Sometimes) {
        self.laws.tally.saw_if(is_seen, event);
    }

    /// The controllers' image.
    pub(super) fn image(&self) -> &MetadataImage {
        &self.world.quorum.image
    }

    pub(super) fn process(&self, who: Who) -> Option<&Process> {
        self.world.process(who.id).filter(|process| process.who() == who)
    }

    /// For how much longer a broker is frozen.
    pub(super) fn frozen_ms(&self, id: BrokerId) -> Millis {
        self.world.nodes.get(&id).map_or(0, |node| node.frozen_until.saturating_sub(self.world.now))
    }

    /// Some broker that runs.
    pub(super) fn any_broker(&mut self) -> Option<Who> {
        let running: Vec<_> = self.world.nodes.values().filter_map(|node| Some(node.process.as_ref()?.who())).collect();
        (!running.is_empty()).then(|| *self.rng.one_of(&running))
    }

    /// Values for a batch that nobody has written yet.
    pub(super) fn new_values(&mut self) -> Vec<u64> {
        let first = self.last_value + 1;
        self.last_value += self.rng.between(1, 3);
        (first..=self.last_value).collect()
    }
}

impl Port {
    /// Hands a numbered request to a broker at once. None: it is down, or has not answered in time.
    pub(super) fn call(
        &self,
        to: BrokerId,
        patience: Millis,
        request: impl FnOnce(u64) -> ToBroker + Send + 'static,
    ) -> BoxFuture<'static, Option<Heard>> {
        self.ask(move |run, reply| {
            let Some(to) = run.world.process(to).map(Process::who) else { return };
            let call = run.number();
            run.calls.insert(call, reply);
            run.world.outside.iter_mut().for_each(|outside| _ = outside.waited_for.insert(call));
            run.world.to_broker(to.id, to.life, 0, request(call));
            run.after(patience, move |run| drop(run.end_call(call)));
        })
    }
}
