//! Link faults, and how they are applied to the simulated network.
//!
//! Each change sets a link to what [`Links`](crate::service_sim::links::Links) says, so faults may overlap and end in any order.

use super::{Nemesis, Undo};
use crate::service_sim::links::{Direction, LinkFault};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;
use turmoil::Sim;

impl Nemesis {
    fn address(&mut self, host: &str, sim: &Sim<'_>) -> IpAddr {
        *self.addresses.entry(host.to_owned()).or_insert_with(|| sim.lookup(host))
    }

    /// A random pair of hosts with steady traffic from the first to the second.
    fn busy_pair(&mut self, at: Duration, sim: &Sim<'_>) -> Option<(String, String)> {
        let names = |(a, b): Direction| Some((sim.reverse_lookup(a)?, sim.reverse_lookup(b)?));
        let mut steady: Vec<_> = self.links.used_steadily(at).into_iter().filter_map(names).collect();
        // A host that stops will soon send nothing.
        steady.retain(|(a, b)| !self.down.contains(a) && !self.down.contains(b));
        if steady.is_empty() {
            return None;
        }
        Some(self.random.one_of(&steady).clone())
    }

    /// Begins a link fault and schedules its end.
    fn begin_link_fault(
        &mut self,
        (class, target): (&'static str, &str),
        (ways, how): (&[Direction], LinkFault),
        lasts: (u64, u64),
        at: Duration,
        sim: &Sim<'_>,
    ) {
        let fault = self.planned(at, class, target);
        self.links.begin_fault(ways, fault, how);
        ways.iter().for_each(|way| self.apply(*way, sim));
        self.later(at, lasts, Undo::EndLinkFault(fault));
    }

    /// Moves a fault of a single link to another one with traffic, because its own link is no longer used: clients follow the
    /// leaders.
    pub(super) fn move_fault(&mut self, fault: u32, at: Duration, sim: &Sim<'_>) {
        let Some((before, how)) = self.links.find_fault(fault).filter(|(ways, _)| ways.len() <= 2) else { return };
        let Some((from, to)) = self.busy_pair(at, sim) else { return };
        let ways = self.both_ways(&from, &to, sim);
        let ways = &ways[..before.len()];
        self.note(at, &format!("fault {fault} moves: from {from} to {to}"));
        self.end_link_fault(fault, sim);
        self.links.begin_fault(ways, fault, how);
        ways.iter().for_each(|way| self.apply(*way, sim));
    }

    /// Ends a link fault.
    pub(super) fn end_link_fault(&self, fault: u32, sim: &Sim<'_>) {
        self.links.end_fault(fault).into_iter().for_each(|way| self.apply(way, sim));
    }

    /// Applies all faults of a link to the simulated network.
    fn apply(&self, (a, b): Direction, sim: &Sim<'_>) {
        let (there, back) = (self.links.on((a, b)), self.links.on((b, a)));
        let slowest = there.iter().chain(&back).filter_map(|fault| match fault {
            LinkFault::Slow(time) => Some(*time),
            _ => None,
        });
        sim.set_link_max_message_latency(a, b, slowest.max().unwrap_or(self.latency));
        match (there.contains(&LinkFault::Blocked), back.contains(&LinkFault::Blocked)) {
            (true, true) => sim.partition(a, b),
            (true, false) => {
                sim.release(a, b);
                sim.partition_oneway(a, b);
            }
            (false, true) => {
                sim.release(a, b);
                sim.partition_oneway(b, a);
            }
            (false, false) if there.contains(&LinkFault::Held) || back.contains(&LinkFault::Held) => sim.hold(a, b),
            (false, false) => sim.release(a, b),
        }
    }

    pub(super) fn one_way(&mut self, at: Duration, sim: &Sim<'_>) {
        let Some((from, to)) = self.busy_pair(at, sim) else { return };
        let way = (self.address(&from, sim), self.address(&to, sim));
        self.begin_link_fault(
            ("one-way cut", &format!("from {from} to {to}")),
            (&[way], LinkFault::Blocked),
            (300, 4_000),
            at,
            sim,
        );
    }

    pub(super) fn hold(&mut self, at: Duration, sim: &Sim<'_>) {
        let Some((a, b)) = self.busy_pair(at, sim) else { return };
        let ways = self.both_ways(&a, &b, sim);
        self.begin_link_fault(
            ("held link", &format!("between {a} and {b}")),
            (&ways, LinkFault::Held),
            (100, 2_500),
            at,
            sim,
        );
    }

    pub(super) fn slow(&mut self, at: Duration, sim: &Sim<'_>) {
        let Some((a, b)) = self.busy_pair(at, sim) else { return };
        let slow = Duration::from_millis(self.random.between(20, 400));
        let ways = self.both_ways(&a, &b, sim);
        let target = format!("{a} and {b} are up to {slow:?} apart");
        self.begin_link_fault(("slow link", &target), (&ways, LinkFault::Slow(slow)), (500, 6_000), at, sim);
    }

    fn both_ways(&mut self, a: &str, b: &str, sim: &Sim<'_>) -> [Direction; 2] {
        let (a, b) = (self.address(a, sim), self.address(b, sim));
        [(a, b), (b, a)]
    }

    pub(super) fn split_network(&mut self, at: Duration, sim: &Sim<'_>) {
        let mut side: Vec<String> = self.hosts.clone();
        let chance = self.random.between(10, 50);
        let random = &mut self.random;
        side.retain(|_| random.chance(chance));
        self.isolate(&side, (300, 6_000), at, sim);
    }

    /// Cuts off the active controller with some clients, which it must not answer.
    pub(super) fn isolate_active(&mut self, at: Duration, sim: &Sim<'_>) {
        let Some(node) = self.cluster.active() else { return };
        if self.scenario.is_some() {
            let mut side = vec![node.name.clone(), "asker1".to_owned()];
            side.extend(self.random.chance(50).then(|| "admin".to_owned()));
            self.isolate(&side, (1_500, 2_500), at, sim);
            return;
        }
        let chance = self.random.between(20, 60);
        let mut side = vec![node.name.clone()];
        let random = &mut self.random;
        side.extend(self.hosts.iter().filter(|host| !host.starts_with('c') && random.chance(chance)).cloned());
        self.isolate(&side, (300, 6_000), at, sim);
    }

    /// Cuts a broker off from all other nodes. Clients still reach it, and it must not confirm what they commit.
    pub(super) fn isolate_broker(&mut self, at: Duration, sim: &Sim<'_>) {
        let broker = self.any_broker().name.clone();
        let nodes = self.cluster.nodes.iter().map(|node| node.name.clone());
        let others: Vec<String> = nodes.filter(|name| *name != broker).collect();
        self.separate(&[broker], &others, (1_000, 6_000), at, sim);
    }

    fn isolate(&mut self, side: &[String], lasts: (u64, u64), at: Duration, sim: &Sim<'_>) {
        let other: Vec<String> = self.hosts.iter().filter(|host| !side.contains(host)).cloned().collect();
        self.separate(side, &other, lasts, at, sim);
    }

    /// Cuts the links between two groups of hosts. False if they had no recent traffic; then nothing is cut.
    pub(super) fn separate(
        &mut self,
        side: &[String],
        other: &[String],
        lasts: (u64, u64),
        at: Duration,
        sim: &Sim<'_>,
    ) -> bool {
        let recent = self.links.used_recently(at);
        let mut ways = BTreeSet::new();
        for (a, b) in side.iter().flat_map(|a| other.iter().map(move |b| (a, b))) {
            ways.extend(self.both_ways(a, b, sim));
        }
        if ways.is_disjoint(&recent) {
            return false;
        }
        let ways: Vec<Direction> = ways.into_iter().collect();
        let target = format!("{side:?} off from {other:?}");
        self.begin_link_fault(("cut", &target), (&ways, LinkFault::Blocked), lasts, at, sim);
        true
    }
}
