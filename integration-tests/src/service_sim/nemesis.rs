//! The nemesis causes the faults of a run, chosen by its seed: crashes, clean stops, cut, held and slow links, changes of
//! voters. Faults may overlap.
//!
//! After [`Nemesis::end_all`] every node runs and every link works. A link fault begins where there was traffic and
//! lasts until something met it, if necessary on another link: a fault without an effect proves nothing.

mod disks;
mod network;

use super::Plan;
use super::clients::{Signals, VoterChange};
use super::links::Links;
use super::nodes::{Cluster, Kind, Node};
use super::record::RecordHandle;
use crate::random::Random;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use turmoil::Sim;

/// Kinds of faults. A run has only some of them, so that some runs have much of one kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Class {
    Crash,
    CrashActive,
    Stop,
    SplitNetwork,
    IsolateActive,
    OneWay,
    Hold,
    Slow,
    Voters,
    ForgetLease,
    /// Happens only in [`Scenario::LostDisk`].
    LoseDisk,
    CrashBroker,
    IsolateBroker,
}

/// Runs with groups or transactions have these as well, because the other kinds seldom hit a coordinator.
const COORDINATOR_CLASSES: [Class; 2] = [Class::CrashBroker, Class::IsolateBroker];

const CLASSES: [Class; 10] = [
    Class::Crash,
    Class::CrashActive,
    Class::Stop,
    Class::SplitNetwork,
    Class::IsolateActive,
    Class::OneWay,
    Class::Hold,
    Class::Slow,
    Class::Voters,
    Class::ForgetLease,
];

/// Rare situations that some seeds concentrate on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scenario {
    /// A controller that restarted, and forgot its promise to wait for the leader, is asked for its vote.
    ForgottenLease,
    /// A controller loses its disk while another one lags behind and the third is down.
    LostDisk,
    /// The active controller is cut off, together with a client that reads from it, until another one leads.
    Deposed,
}

impl Scenario {
    fn of(seed: u64) -> Option<Self> {
        match seed % 8 {
            1 => Some(Scenario::LostDisk),
            3 => Some(Scenario::ForgottenLease),
            6 => Some(Scenario::Deposed),
            _ => None,
        }
    }

    fn class(self) -> Class {
        match self {
            Scenario::ForgottenLease => Class::ForgetLease,
            Scenario::LostDisk => Class::LoseDisk,
            Scenario::Deposed => Class::IsolateActive,
        }
    }
}

/// Mean pause between two faults of a scenario, ms: enough to recover from the first.
const SCENARIO_PAUSE_MS: u64 = 3_000;

/// How much longer a link fault lasts while it has met no traffic.
const EFFECT_RETRY: Duration = Duration::from_millis(100);

#[derive(Debug, Clone)]
enum Undo {
    /// Start the node.
    Start(Rc<Node>),
    /// Start the node once it has stopped, which this fault asked it to do.
    StartOnceStopped(Rc<Node>, u32),
    /// Cut the first node off from the second, then kill and restart it.
    Restart(Rc<Node>, Rc<Node>),
    /// Take the first node's disk and kill the active controller; start the second node, which lags behind.
    LoseDisk(Rc<Node>, Rc<Node>),
    /// End a link fault.
    EndLinkFault(u32),
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.name)
    }
}

/// Causes and ends the faults of one run.
pub struct Nemesis {
    random: Random,
    classes: Vec<Class>,
    scenario: Option<Scenario>,
    /// When the next fault begins.
    next: Duration,
    /// Mean pause between two faults, ms.
    pause_ms: u64,
    agenda: BTreeMap<(Duration, u64), Undo>,
    drawn: u64,
    power: bool,
    latency: Duration,
    cluster: Rc<Cluster>,
    signals: Rc<Signals>,
    record: RecordHandle,
    links: Arc<Links>,
    hosts: Vec<String>,
    /// Cache of looked-up addresses.
    addresses: BTreeMap<String, IpAddr>,
    down: BTreeSet<String>,
    /// No new faults begin.
    ending: bool,
}

impl Nemesis {
    /// `clients` are the names of the clients' hosts, which link faults affect as well.
    pub fn new(
        plan: &Plan,
        (cluster, signals, record, links): (Rc<Cluster>, Rc<Signals>, RecordHandle, Arc<Links>),
        clients: &[String],
    ) -> Self {
        let Plan { seed, power, latency, .. } = *plan;
        let mut random = Random::new(seed ^ 0xBAD);
        let scenario = Scenario::of(seed);
        let count = usize::try_from(random.between(2, 6)).unwrap_or(2);
        let mut drawn: Vec<Class> = random.shuffled(&CLASSES).into_iter().take(count).collect();
        if !plan.features.is_empty() {
            drawn.extend(COORDINATOR_CLASSES);
        }
        let classes = scenario.map_or(drawn, |scenario| vec![scenario.class()]);
        let pause_ms = scenario.map_or(random.between(300, 2_500), |_| SCENARIO_PAUSE_MS);
        let hosts = cluster.nodes.iter().map(|node| node.name.clone()).chain(clients.iter().cloned()).collect();
        Self {
            random,
            classes,
            scenario,
            next: Duration::from_secs(4),
            pause_ms,
            agenda: BTreeMap::new(),
            drawn: 0,
            power,
            latency,
            cluster,
            signals,
            record,
            links,
            hosts,
            addresses: BTreeMap::new(),
            down: BTreeSet::new(),
            ending: false,
        }
    }

    fn note(&self, at: Duration, what: &str) {
        self.record.borrow_mut().note(at, what);
    }

    fn planned(&self, at: Duration, class: &'static str, target: &str) -> u32 {
        self.record.borrow_mut().planned(at, class, target)
    }

    /// Begins and ends the faults that are due.
    pub fn act(&mut self, at: Duration, sim: &mut Sim<'_>) {
        self.confirm_link_faults(at);
        self.undo_due(at, sim);
        if at < self.next {
            return;
        }
        self.next = at + Duration::from_millis(self.random.between(self.pause_ms / 3, self.pause_ms * 2));
        let class = *self.random.one_of(&self.classes);
        self.begin(class, at, sim);
    }

    /// Ends the faults that are due and begins no new ones. Returns false once every planned fault has taken effect.
    pub fn awaits_effects(&mut self, at: Duration, sim: &mut Sim<'_>) -> bool {
        self.confirm_link_faults(at);
        self.undo_due(at, sim);
        !self.record.borrow().all_confirmed()
    }

    fn confirm_link_faults(&self, at: Duration) {
        for fault in self.links.met_traffic() {
            self.record.borrow_mut().confirm(at, fault, "something met it");
        }
    }

    fn undo_due(&mut self, at: Duration, sim: &mut Sim<'_>) {
        while let Some(entry) = self.agenda.first_entry().filter(|entry| entry.key().0 <= at) {
            let undo = entry.remove();
            let waits = match &undo {
                Undo::EndLinkFault(fault) => !self.record.borrow().is_confirmed(*fault),
                Undo::StartOnceStopped(node, _) => node.up.get(),
                _ => false,
            };
            if waits {
                if let Undo::EndLinkFault(fault) = undo {
                    self.move_fault(fault, at, sim);
                }
                self.drawn += 1;
                self.agenda.insert((at + EFFECT_RETRY, self.drawn), undo);
            } else {
                self.undo(undo, at, sim);
            }
        }
    }

    fn later(&mut self, at: Duration, (low, high): (u64, u64), undo: Undo) {
        let due = at + Duration::from_millis(self.random.between(low, high));
        self.drawn += 1;
        self.agenda.insert((due, self.drawn), undo);
    }

    fn begin(&mut self, class: Class, at: Duration, sim: &mut Sim<'_>) {
        match class {
            Class::Crash => {
                let nodes = self.cluster.nodes.clone();
                let node = Rc::clone(self.random.one_of(&nodes));
                self.crash(&node, at, sim);
            }
            Class::CrashActive => {
                if let Some(node) = self.cluster.active() {
                    self.crash(&node, at, sim);
                }
            }
            Class::CrashBroker => {
                let broker = self.any_broker();
                self.crash(&broker, at, sim);
            }
            Class::IsolateBroker => self.isolate_broker(at, sim),
            Class::Stop => {
                let nodes = self.cluster.nodes.clone();
                let node = Rc::clone(self.random.one_of(&nodes));
                // A node that is still starting does not listen for the request.
                if node.up.get() && self.down.insert(node.name.clone()) {
                    let fault = self.planned(at, "orderly stop", &node.name);
                    node.ask_to_stop();
                    self.later(at, (1_500, 5_000), Undo::StartOnceStopped(node, fault));
                }
            }
            Class::SplitNetwork => self.split_network(at, sim),
            Class::IsolateActive => self.isolate_active(at, sim),
            Class::OneWay => self.one_way(at, sim),
            Class::ForgetLease => self.forget_a_lease(at, sim),
            Class::LoseDisk => self.leave_one_behind(at, sim),
            Class::Hold => self.hold(at, sim),
            Class::Slow => self.slow(at, sim),
            Class::Voters => {
                let change = *self.random.one_of(&[
                    VoterChange::Add,
                    VoterChange::Remove,
                    VoterChange::Replace,
                    VoterChange::Replace,
                ]);
                self.signals.changes.borrow_mut().push_back(change);
            }
        }
    }

    fn any_broker(&mut self) -> Rc<Node> {
        let brokers: Vec<_> = self.cluster.of(Kind::Broker).cloned().collect();
        Rc::clone(self.random.one_of(&brokers))
    }

    fn crash(&mut self, node: &Rc<Node>, at: Duration, sim: &mut Sim<'_>) {
        if self.down.contains(&node.name) || !sim.is_host_running(node.name.as_str()) {
            return;
        }
        self.down.insert(node.name.clone());
        let power = self.power && self.random.chance(60);
        let fault = self.planned(at, if power { "power cut" } else { "kill" }, &node.name);
        if power {
            let kept = self.random.below(101);
            let random = &mut self.random;
            node.disk.crash(&mut || random.chance(kept));
        } else {
            node.disk.kill_process();
        }
        self.take_down(node, fault, at, sim);
        self.later(at, (50, 6_000), Undo::Start(Rc::clone(node)));
    }

    /// Crashes the node's host. The caller has cut off the node's disk before, so that the dying tasks write nothing.
    fn take_down(&self, node: &Node, fault: u32, at: Duration, sim: &mut Sim<'_>) {
        node.forget();
        sim.crash(node.name.as_str());
        if !sim.is_host_running(node.name.as_str()) {
            self.record.borrow_mut().confirm(at, fault, "its process is gone");
        }
    }

    /// Cuts a controller off from the active one, so that it wants to lead. Another one, which promised to wait for the
    /// active controller, restarts and forgets that promise. Clients that write metadata are cut off as well, so that
    /// the candidate's log is recent enough to win.
    fn forget_a_lease(&mut self, at: Duration, sim: &mut Sim<'_>) {
        let Some(active) = self.cluster.active() else { return };
        let Some(quorum) = active.quorum() else { return };
        let voters: BTreeSet<u32> = quorum.status().voters.iter().map(|known| known.voter.id).collect();
        let other = |node: &&Rc<Node>| node.up.get() && node.id != active.id && voters.contains(&node.id);
        let others: Vec<_> = self.cluster.of(Kind::Controller).filter(other).cloned().collect();
        let [rival, keeper, ..] = &self.random.shuffled(&others)[..] else { return };
        let unheard = [rival.name.clone(), "admin".to_owned(), "voters".to_owned()];
        if self.separate(std::slice::from_ref(&active.name), &unheard, (3_000, 5_000), at, sim) {
            self.later(at, (700, 1_500), Undo::Restart(Rc::clone(keeper), active));
        }
    }

    fn undo(&mut self, undo: Undo, at: Duration, sim: &mut Sim<'_>) {
        match undo {
            Undo::Start(node) => self.start(&node, at, sim),
            Undo::StartOnceStopped(node, fault) => {
                if !node.up.get() {
                    self.record.borrow_mut().confirm(at, fault, "its process has ended");
                }
                self.start(&node, at, sim);
            }
            Undo::Restart(node, from) => {
                if sim.is_host_running(node.name.as_str()) && self.down.insert(node.name.clone()) {
                    if !self.ending {
                        let (node, from) = (std::slice::from_ref(&node.name), std::slice::from_ref(&from.name));
                        self.separate(from, node, (1_500, 2_500), at, sim);
                    }
                    let fault = self.planned(at, "kill", &node.name);
                    node.disk.kill_process();
                    self.take_down(&node, fault, at, sim);
                    self.later(at, (1, 60), Undo::Start(node));
                }
            }
            Undo::LoseDisk(node, stale) => {
                if !self.ending {
                    self.lose_disk(&node, at, sim);
                }
                self.start(&stale, at, sim);
            }
            Undo::EndLinkFault(fault) => {
                self.note(at, &format!("fault {fault} ends"));
                self.end_link_fault(fault, sim);
            }
        }
    }

    fn start(&mut self, node: &Rc<Node>, at: Duration, sim: &mut Sim<'_>) {
        if sim.is_host_running(node.name.as_str()) {
            // It was asked to stop and has not finished.
            node.disk.kill_process();
            node.forget();
            sim.crash(node.name.as_str());
        }
        self.down.remove(&node.name);
        self.note(at, &format!("{} starts", node.name));
        node.disk.kill_process();
        sim.bounce(node.name.as_str());
    }

    /// Ends all faults.
    pub fn end_all(&mut self, at: Duration, sim: &mut Sim<'_>) {
        self.confirm_link_faults(at);
        self.ending = true;
        // Ending a fault may add another step, which this loop also takes.
        while let Some((_, undo)) = self.agenda.pop_first() {
            self.undo(undo, at, sim);
        }
        self.note(at, "all faults have ended");
    }
}
