//! The service simulation: real controllers (with openraft), brokers and clients, connected by gRPC, on a simulated
//! network, clock and disk, with faults chosen by a seed. It tests what the core simulation leaves out: encodings,
//! streams, deadlines, queues, Raft and its disk.
//!
//! Every run has plain producers and consumers and clients of the metadata. The seed also decides, for each application
//! of [`crate::chaos::applications`] independently, whether it runs: a group, transactional producers, a pipeline.
//!
//! A run uses one thread and takes time, random numbers and network from `machine`, so the same seed gives the same run.

mod cli;
pub mod clients;
pub mod laws;
pub mod links;
pub mod machine;
pub mod nemesis;
pub mod nodes;
pub mod old_disk;
mod panics;
mod process;
pub mod record;
mod report;
mod workers;

pub use cli::main;
pub use process::run_in_own_process;
pub use record::{Law, Violation};
pub use report::Report;

use crate::chaos::applications::{Feature, Setup};
use crate::checker::event::Phase;
use crate::random::Random;
use clients::{Client, Signals, TOPIC};
use laws::Watch;
use links::Links;
use machine::Simulated;
use nemesis::Nemesis;
use nodes::{Cluster, Kind, Size};
use record::{Record, RecordHandle};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use turmoil::Sim;
use workers::Workers;

/// Within this time after the last fault everything must work and have been read back.
const RECOVERY_MAX: Duration = Duration::from_secs(90);
/// How long planned faults may take to have an effect after new ones have stopped.
const EFFECT_MAX: Duration = Duration::from_secs(15);
/// Simulated time between two checks of the laws, ms.
const CHECK_EVERY_MS: u32 = 20;
/// Clients that read metadata.
const ASKERS: u32 = 2;
/// The chance of each application that uses groups or transactions to be part of a run, in percent.
const FEATURE_PERCENT: u64 = 40;

/// What happens in the run of a seed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The seed.
    pub seed: u64,
    size: Size,
    partitions: u32,
    replicas: u32,
    writers: u32,
    latency: Duration,
    disk: Duration,
    power: bool,
    faults_for: Duration,
    features: Vec<Feature>,
}

impl Plan {
    /// The plan of a seed.
    pub fn of(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let brokers = u32::try_from(random.between(3, 4)).unwrap_or(3);
        let size = Size {
            voters: 3,
            spares: u32::try_from(random.between(1, 2)).unwrap_or(1),
            brokers,
            shards: usize::try_from(random.between(1, 2)).unwrap_or(1),
            rtt_ms: 20,
        };
        Self {
            seed,
            size,
            partitions: u32::try_from(random.between(1, 4)).unwrap_or(1),
            replicas: 3,
            writers: 2,
            latency: Duration::from_millis(random.between(2, 10)),
            disk: Duration::from_millis(random.between(0, 8)),
            power: random.chance(60),
            faults_for: Duration::from_secs(random.between(12, 25)),
            features: Feature::draw(seed, FEATURE_PERCENT),
        }
    }
}

/// Runs a plan; `verbose` prints the trace.
#[must_use]
pub fn run(plan: Plan, verbose: bool) -> Report {
    let (record, links) = (Record::new(verbose, RECOVERY_MAX), Arc::<Links>::default());
    let machine = Arc::new(Simulated::new(plan.seed ^ 0x00AC_1111, plan.disk, Arc::clone(&links)));
    transport::machine::simulate(machine, || Run::new(plan, record, links).go())
}

struct Run {
    plan: Plan,
    record: RecordHandle,
    links: Arc<Links>,
    cluster: Rc<Cluster>,
    signals: Rc<Signals>,
    names: Vec<String>,
    workers: Workers,
}

impl Run {
    fn new(plan: Plan, record: RecordHandle, links: Arc<Links>) -> Self {
        let cluster = Cluster::format(plan.size, record.clone(), Arc::clone(&links));
        record.borrow_mut().watch(TOPIC, plan.partitions);
        let workers = Workers::new(|log| Setup {
            features: plan.features.clone(),
            seed: plan.seed,
            bootstrap: cluster.bootstrap(Kind::Broker),
            recorder: Arc::clone(&record.borrow().recorder),
            input: TOPIC,
            input_keys: (0..plan.partitions).map(|partition| record.borrow().key(TOPIC, partition)).collect(),
            log,
        });
        Self { plan, record, links, cluster, signals: Rc::default(), names: Vec::new(), workers }
    }

    fn client(&self, host: &str, number: u32) -> Client {
        Client {
            cluster: self.cluster.clone(),
            record: self.record.clone(),
            links: Arc::clone(&self.links),
            host: host.to_owned(),
            number,
            signals: self.signals.clone(),
            applications: Arc::clone(&self.workers.applications),
            partitions: self.plan.partitions,
            seed: self.plan.seed.wrapping_mul(31).wrapping_add(u64::from(number)),
        }
    }

    /// Adds a client on a host of its own. Clients are numbered from 1 in the history.
    fn add_client<F: Future<Output = ()> + 'static>(
        &mut self,
        sim: &mut Sim<'_>,
        name: &str,
        work: impl FnOnce(Client) -> F,
    ) {
        self.names.push(name.to_owned());
        let number = u32::try_from(self.names.len()).unwrap_or(u32::MAX);
        let work = work(self.client(name, number));
        sim.client(name, async move {
            work.await;
            Ok(())
        });
    }

    /// Starts all nodes, and the clients that run during the faults. Returns the number of clients.
    fn populate(&mut self, sim: &mut Sim<'_>) -> usize {
        for node in self.cluster.nodes.clone() {
            let (cluster, name) = (self.cluster.clone(), node.name.clone());
            sim.host(name.as_str(), move || cluster.clone().run(node.clone()));
        }
        let policy = if self.plan.power { "sync" } else { "interval" };
        let replicas = self.plan.replicas;
        self.add_client(sim, "admin", |client| client.administer(replicas, policy));
        for asker in 1..=ASKERS {
            self.add_client(sim, &format!("asker{asker}"), Client::ask);
        }
        for writer in 1..=self.plan.writers {
            self.add_client(sim, &format!("writer{writer}"), |client| client.write(writer));
        }
        self.add_client(sim, "reader", Client::read_along);
        self.add_client(sim, "voters", Client::change_voters);
        self.names.len()
    }

    fn go(mut self) -> Report {
        let mut sim = machine::simulation(self.plan.seed, self.plan.latency);
        let clients = self.populate(&mut sim);
        self.names.extend(self.workers.add_hosts(&mut sim, &self.links));
        let mut nemesis = Nemesis::new(
            &self.plan,
            (self.cluster.clone(), self.signals.clone(), self.record.clone(), Arc::clone(&self.links)),
            &self.names,
        );
        let mut watch = Watch::default();
        while sim.elapsed() < self.plan.faults_for && self.step(&mut sim, &mut watch) {
            if self.signals.ready.get() {
                let at = sim.elapsed();
                nemesis.act(at, &mut sim);
            }
        }
        // No new faults, but those that were planned must have an effect.
        let limit = self.plan.faults_for + EFFECT_MAX;
        while sim.elapsed() < limit && self.no_violation() && nemesis.awaits_effects(sim.elapsed(), &mut sim) {
            self.step(&mut sim, &mut watch);
        }
        if self.no_violation() {
            let at = sim.elapsed();
            nemesis.end_all(at, &mut sim);
            self.record.borrow_mut().phase(Phase::Healed);
            self.workers.applications.faults_ended();
            self.finish(&mut sim, &mut watch, clients);
        }
        let at = sim.elapsed();
        let panicked = self.record.borrow().violations.iter().any(|violation| violation.law == Law::NobodyPanics);
        if panicked {
            // Dropping what a panic left behind might panic again.
            std::mem::forget(sim);
        }
        self.judge(at)
    }

    fn no_violation(&self) -> bool {
        self.record.borrow().violations.is_empty()
    }

    /// One tick, and a check of the laws if it is due. False ends the run.
    fn step(&self, sim: &mut Sim<'_>, watch: &mut Watch) -> bool {
        let stepped = panics::caught(|| {
            if self.signals.ready.get() {
                self.workers.supervise(sim);
            }
            sim.step().map_err(|error| error.to_string())
        });
        let at = sim.elapsed();
        self.workers.report(at, &self.record);
        let violation = match stepped {
            Ok(Ok(_)) => None,
            Ok(Err(why)) => Some((Law::EveryoneStarts, why)),
            Err(panic) => Some((Law::NobodyPanics, panic)),
        };
        let mut record = self.record.borrow_mut();
        if let Some((law, why)) = violation {
            record.violated(law, at, why);
            return false;
        }
        record.ticked(at);
        watch.check_leases(at, &self.cluster, &mut record);
        if at.as_millis().is_multiple_of(u128::from(CHECK_EVERY_MS)) {
            watch.check(at, &self.cluster, &self.links, &mut record);
        }
        record.violations.is_empty()
    }

    /// After the faults: every partition accepts a record and every application commits, clients stop, replicas and
    /// groups catch up, and all records are read back.
    fn finish(&self, sim: &mut Sim<'_>, watch: &mut Watch, clients: usize) {
        let healed = sim.elapsed();
        let late = |sim: &Sim<'_>| sim.elapsed() > healed + RECOVERY_MAX;
        let calm = healed + Duration::from_secs(3);
        let stalled = || self.workers.applications.stalled();
        let busy =
            |sim: &Sim<'_>| sim.elapsed() < calm || !self.record.borrow().all_accepted() || !stalled().is_empty();
        while busy(sim) && !late(sim) {
            if !self.step(sim, watch) {
                return;
            }
        }
        self.signals.stop.set(true);
        let (last, have_stopped) = (self.client("last", 1_000), Rc::clone(&self.workers.have_stopped));
        sim.client("last", async move {
            last.enter_host();
            last.wait_until_whole().await;
            last.wait_for_the_others(clients).await;
            last.stop_applications(&have_stopped).await;
            last.read_back().await;
            Ok(())
        });
        let done = || self.signals.stopped.get() == clients && self.signals.read.get();
        while !done() && !late(sim) {
            if !self.step(sim, watch) {
                return;
            }
        }
        if !done() {
            let what = format!(
                "{RECOVERY_MAX:?} after the last fault {} of {clients} clients have stopped, every partition accepted a \
                 record: {}, applications without progress: {:?}, groups have caught up: {}, read back: {}",
                self.signals.stopped.get(),
                self.record.borrow().all_accepted(),
                stalled(),
                self.workers.applications.is_stopping(),
                self.signals.read.get()
            );
            self.record.borrow_mut().violated(Law::WorksAgain, sim.elapsed(), what);
        }
    }

    /// Makes the report. The history is judged only if no violation has ended the run early.
    fn judge(&self, at: Duration) -> Report {
        let mut record = self.record.borrow_mut();
        let inconclusive = if record.violations.is_empty() { record.judge(self.plan.seed, at) } else { Vec::new() };
        let mut report = Report {
            hash: record.hash(),
            violations: record.violations.clone(),
            inconclusive,
            counts: record.counts.iter().map(|(what, count)| ((*what).to_owned(), *count)).collect(),
            faults: record.faults(),
            most_dials: self.links.most_dials().0,
            simulated: at,
        };
        report.require_events();
        report
    }
}
