//! The event loop of a run with a backup. The cluster and what is around it have a queue each, and the earlier event comes next.

use super::BackupPlan;
use super::duties::Duties;
use super::laws::BackupLaws;
use super::operator::Operator;
use super::scenes::{BackupTally, Scene};
use super::store::Bucket;
use super::tasks::{Action, Port, Tasks};
use crate::draw::stream;
use crate::linked::Detail;
use crate::linked::outside::Outbound;
use crate::process::Process;
use crate::random::Random;
use crate::told::Who;
use crate::trace::Trace;
use crate::wire::{Heard, ToBroker};
use crate::world::World;
use futures_util::future::BoxFuture;
use protocol::error::ApiError;
use protocol::ids::{BrokerId, Millis, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::commands::AdminOutcome;
use std::collections::BTreeMap;
use tokio::sync::oneshot;

pub(super) struct Backed {
    pub(super) plan: BackupPlan,
    pub(super) world: World,
    pub(super) rng: Random,
    pub(super) tasks: Tasks,
    pub(super) bucket: Bucket,
    pub(super) duties: BTreeMap<BrokerId, Duties>,
    pub(super) operator: Operator,
    pub(super) laws: BackupLaws,
    /// The run is ending, so no batch and no transaction begins.
    pub(super) is_quiet: bool,
    /// When each application last got something done, until it has stopped.
    pub(super) progress: BTreeMap<String, Millis>,
    /// For each partition, when it has failed producers since it last took a batch.
    pub(super) failures: BTreeMap<TopicPartition, Vec<Millis>>,
    /// Who waits for the controllers' answer to a command.
    pub(super) commands: BTreeMap<u64, oneshot::Sender<Result<AdminOutcome, ApiError>>>,
    calls: BTreeMap<u64, oneshot::Sender<Heard>>,
    /// By time, and then in the order in which they were scheduled.
    queue: BTreeMap<(Millis, u64), Action>,
    last_number: u64,
    last_value: u64,
    /// The first law that an action has found broken.
    broken: Option<String>,
}

/// Runs a plan to its end.
///
/// # Errors
/// The law that broke, with what broke it.
pub fn run(plan: BackupPlan) -> Result<BackupTally, String> {
    run_aloud(plan, Detail::None)
}

/// The same, and prints what happens.
///
/// # Errors
/// As [`run`].
pub fn run_aloud(plan: BackupPlan, detail: Detail) -> Result<BackupTally, String> {
    let trace = Trace::named("", detail == Detail::Everything, detail == Detail::Story);
    let mut run = Backed {
        world: World::linked(plan.cluster.clone(), trace),
        rng: stream(plan.seed, "run"),
        tasks: Tasks::new(stream(plan.seed, "tasks")),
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
        last_number: 0,
        last_value: 0,
        broken: None,
        plan,
    };
    run.world.laws.sample_power_cuts();
    run.follow_images();
    run.start_applications();
    run.start_operator();
    run.run().map_err(|text| format!("seed {} at {} ms: {text}", run.plan.seed, run.world.now))
}

impl Backed {
    pub(super) fn number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub(super) fn after(&mut self, delay: Millis, action: impl FnOnce(&mut Backed) + Send + 'static) {
        let due = (self.world.now + delay, self.number());
        self.queue.insert(due, Box::new(action));
    }

    /// Lets everything happen that is due until then.
    pub(super) fn go(&mut self, until: Millis) -> Result<(), String> {
        loop {
            self.run_tasks();
            self.broken.take().map_or(Ok(()), Err)?;
            let own = self.queue.first_key_value().map_or(Millis::MAX, |((at, _), _)| *at);
            let next = own.min(self.world.next_at());
            self.world.now = self.world.now.max(next.min(until));
            if next > until {
                return Ok(());
            }
            if next != own {
                self.step()?;
            } else if let Some((_, action)) = self.queue.pop_first() {
                action(self);
            }
        }
    }

    /// Lets the cluster's next event happen, shows the laws what it has changed, and carries what leaves the cluster.
    fn step(&mut self) -> Result<(), String> {
        let broker = self.world.step()?;
        self.laws.look(&self.world, broker)?;
        for (delay, number, outcome) in std::mem::take(&mut self.world.commanded) {
            self.after(delay, move |run| drop(run.commands.remove(&number).map(|reply| reply.send(outcome))));
        }
        let outbound = self.world.outside.as_mut().map(|outside| std::mem::take(&mut outside.outbound));
        for outbound in outbound.into_iter().flatten() {
            if let Outbound::Application(call, heard) = outbound
                && let Some(reply) = self.end_call(call)
            {
                reply.send(heard).ok();
            }
        }
        Ok(())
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

    pub(super) fn saw_if(&mut self, is_seen: bool, scene: Scene) {
        self.laws.tally.saw_if(is_seen, scene);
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
