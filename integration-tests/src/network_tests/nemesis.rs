//! Causes the faults, and checks that they took effect: processes are gone or frozen, packets were dropped or delayed.
//!
//! Every step goes into the history. The checker rejects a run with a fault that had no effect.

use super::Failure;
use super::net::Net;
use super::nodes::leader;
use super::plan::{EVERYTHING, Fault, Round};
use super::wan::{Link, WanHandle, pairs};
use crate::chaos::history::RunHistory;
use crate::checker::event::Step;
use crate::kit::{TestCluster, hold_fault};
use deploy::dev::layout::NodeName;
use deploy::dev::process::{ProcessState, Signal};
use std::time::Duration;

/// How long a flapping link is up, and then down.
const FLAP: Duration = Duration::from_millis(100);

/// How long the first fault lasts before the second begins.
const OVERLAP: Duration = Duration::from_millis(700);

/// What carries faults out.
pub struct Nemesis<'a> {
    /// The processes.
    pub nodes: &'a TestCluster,
    /// Their namespaces.
    pub net: &'a Net,
    /// The links between data centres.
    pub wan: &'a mut WanHandle,
    /// The history.
    pub history: &'a RunHistory,
}

/// A fault that lasts, and the count that shows its effect as it was before.
struct ActiveFault {
    id: u32,
    fault: Fault,
    before: u64,
}

impl Nemesis<'_> {
    /// Causes one round of faults and ends them.
    ///
    /// # Errors
    /// The test itself fails, or a node died by itself.
    pub fn round(&mut self, round: &Round) -> Result<(), Failure> {
        eprintln!("round: {round:?}");
        let mut active = Vec::new();
        for fault in &round.faults {
            if !active.is_empty() {
                hold_fault(OVERLAP);
            }
            active.push(self.begin(fault)?);
        }
        match round.faults.iter().find(|fault| matches!(fault, Fault::Flap(_))) {
            Some(Fault::Flap(dc)) => self.flap(*dc, round.hold_ms)?,
            _ => hold_fault(Duration::from_millis(round.hold_ms)),
        }
        for one in active {
            self.end(one)?;
        }
        hold_fault(Duration::from_millis(round.quiet_ms));
        // Otherwise a node that died by itself would count as killed by a later fault.
        self.nodes.pids().map(drop)
    }

    /// Followers do not talk to each other, so a network fault between them has no effect. This replaces the first node of the
    /// pair by the leader of the quorum or of the first partition.
    fn with_traffic(&self, fault: &Fault) -> Result<Fault, Failure> {
        let Fault::SeparatePair(class, one, other) = fault else { return Ok(fault.clone()) };
        let leader = leader(self.nodes, one.role)?;
        Ok(Fault::SeparatePair(class, if leader == *other { *one } else { leader }, *other))
    }

    fn begin(&mut self, fault: &Fault) -> Result<ActiveFault, Failure> {
        let fault = &self.with_traffic(fault)?;
        let (class, target) = (fault.class(), format!("{fault:?}"));
        let id = self.history.planned(class, &target);
        let before = self.evidence(fault)?;
        self.history.fault(id, class, &target, Step::Begins);
        match fault {
            Fault::Kill(_, nodes) => {
                self.kill(nodes)?;
                self.history.fault(id, class, &target, Step::Confirmed("gone".to_owned()));
            }
            Fault::Pause(_, node) => self.signal(*node, Signal::STOP)?,
            Fault::IsolateDc(dc) => self.set_links(|from, to| from == *dc || to == *dc, blocked())?,
            Fault::IsolateDcOneWay(dc) => self.set_links(|from, _| from == *dc, blocked())?,
            Fault::SeparatePair(_, one, other) => self.net.separate(*one, *other)?,
            Fault::Delay(delay_ms) => self.wan.set_all(Link { delay_ms: *delay_ms, ..Link::default() })?,
            Fault::Loss(loss) => self.wan.set_all(Link { loss: *loss, ..Link::default() })?,
            Fault::Flap(_) => {}
        }
        Ok(ActiveFault { id, fault: fault.clone(), before })
    }

    fn end(&mut self, active: ActiveFault) -> Result<(), Failure> {
        let (class, target) = (active.fault.class(), format!("{:?}", active.fault));
        let now = self.evidence(&active.fault)?;
        if now > active.before {
            let seen = format!("{} more", now - active.before);
            self.history.fault(active.id, class, &target, Step::Confirmed(seen));
        }
        match &active.fault {
            Fault::Kill(_, nodes) => self.start(nodes)?,
            Fault::Pause(_, node) => self.signal(*node, Signal::CONT)?,
            Fault::SeparatePair(_, one, other) => {
                self.net.drop_nothing(*one)?;
                self.net.drop_nothing(*other)?;
            }
            _ => self.wan.set_all(Link::default())?,
        }
        self.history.fault(active.id, class, &target, Step::Ends);
        Ok(())
    }

    // These return errors where the kit would panic, so that the history is judged even if a node has died by itself.
    fn kill(&self, nodes: &[NodeName]) -> Result<(), Failure> {
        let all_ran = self.nodes.kill_together(nodes) == nodes.len();
        if all_ran { Ok(()) } else { Err(format!("one of {nodes:?} died by itself")) }
    }

    fn start(&self, nodes: &[NodeName]) -> Result<(), Failure> {
        self.nodes.cluster.start(nodes).map_err(|error| error.to_string())
    }

    fn signal(&self, node: NodeName, signal: Signal) -> Result<(), Failure> {
        self.nodes.cluster.signal(node, signal).map_err(|error| error.to_string())
    }

    fn is_paused(&self, node: NodeName) -> bool {
        self.nodes.process(node).is_some_and(|process| process.state() == ProcessState::Paused)
    }

    fn set_links(&mut self, of: impl Fn(u32, u32) -> bool, link: Link) -> Result<(), Failure> {
        for (from, to) in pairs().filter(|(from, to)| of(*from, *to)) {
            self.wan.set(from, to, link)?;
        }
        Ok(())
    }

    fn flap(&mut self, dc: u32, for_ms: u64) -> Result<(), Failure> {
        for _ in 0..for_ms / (2 * 100) {
            self.set_links(|from, to| from == dc || to == dc, blocked())?;
            hold_fault(FLAP);
            self.set_links(|from, to| from == dc || to == dc, Link::default())?;
            hold_fault(FLAP);
        }
        Ok(())
    }

    /// A count that grows while the fault has an effect.
    fn evidence(&mut self, fault: &Fault) -> Result<u64, Failure> {
        let of = |dc: &u32| {
            let dc = *dc;
            move |ends: &(u32, u32)| ends.0 == dc || ends.1 == dc
        };
        Ok(match fault {
            Fault::Kill(..) => 0,
            Fault::Pause(_, node) => u64::from(self.is_paused(*node)),
            Fault::SeparatePair(_, one, other) => self.net.dropped(*one)? + self.net.dropped(*other)?,
            Fault::IsolateDc(dc) | Fault::Flap(dc) => {
                self.wan.counts()?.iter().filter(|(ends, _)| of(dc)(ends)).map(|(_, count)| count.dropped).sum()
            }
            Fault::IsolateDcOneWay(dc) => {
                self.wan.counts()?.iter().filter(|(ends, _)| ends.0 == *dc).map(|(_, count)| count.dropped).sum()
            }
            Fault::Delay(_) => self.wan.counts()?.values().map(|count| count.delayed).sum(),
            Fault::Loss(_) => self.wan.counts()?.values().map(|count| count.dropped).sum(),
        })
    }

    /// Ends all faults, also those of a round that failed. Killed nodes are not started.
    ///
    /// # Errors
    /// The test itself fails.
    pub fn heal(&mut self) -> Result<(), Failure> {
        let frozen: Vec<_> = self.nodes.names().into_iter().filter(|node| self.is_paused(*node)).collect();
        let woken = frozen.into_iter().map(|node| self.signal(node, Signal::CONT));
        let mut ended: Vec<Result<(), Failure>> = woken.collect();
        ended.push(self.wan.set_all(Link::default()));
        ended.extend(self.nodes.names().iter().map(|node| self.net.drop_nothing(*node)));
        ended.into_iter().collect()
    }

    /// Kills all nodes at once and starts them.
    ///
    /// # Errors
    /// The test itself fails.
    pub fn everything(&mut self) -> Result<(), Failure> {
        let id = self.history.planned(EVERYTHING, "all");
        self.history.fault(id, EVERYTHING, "all", Step::Begins);
        self.kill(&self.nodes.names())?;
        self.history.fault(id, EVERYTHING, "all", Step::Confirmed("all gone".to_owned()));
        self.start(&self.nodes.names())?;
        self.history.fault(id, EVERYTHING, "all", Step::Ends);
        Ok(())
    }
}

fn blocked() -> Link {
    Link { blocked: true, ..Link::default() }
}
