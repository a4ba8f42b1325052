//! Faults on the links between hosts, and the traffic on them.
//!
//! A fault has taken effect once bytes or a connection attempt met it. Turmoil does the cutting and delaying.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::runtime::{Handle, Id};

/// One direction of a link: from, to.
pub type Direction = (IpAddr, IpAddr);

/// What a fault does to traffic in one direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkFault {
    /// It is lost.
    Blocked,
    /// It waits until the fault ends.
    Held,
    /// It takes up to this long.
    Slow(Duration),
}

/// A link was used recently if it had traffic within this time: four heartbeats.
const RECENT: Duration = Duration::from_millis(400);

/// A link is in steady use after traffic in this many (second number) consecutive spans of so many ms (first number).
const STEADY: (u128, u64) = (250, 6);

/// All links of a run.
#[derive(Debug, Default)]
pub struct Links(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The runtime of each host.
    runtimes: Vec<(Id, IpAddr)>,
    /// Faults by direction and number.
    faults: BTreeMap<Direction, BTreeMap<u32, LinkFault>>,
    met_traffic: BTreeSet<u32>,
    used: BTreeMap<Direction, Used>,
    /// Connection attempts of each host: the current second, and how many in it.
    dials: BTreeMap<IpAddr, (u64, u64)>,
    most: (u64, Option<IpAddr>),
}

/// Last use, and in how many consecutive spans up to then there was traffic.
#[derive(Debug, Clone, Copy)]
struct Used {
    last: Duration,
    spans: u64,
}

impl Used {
    fn span(at: Duration) -> u128 {
        at.as_millis() / STEADY.0
    }

    fn again(self, at: Duration) -> Self {
        let spans = match Self::span(at).saturating_sub(Self::span(self.last)) {
            0 => self.spans,
            1 => self.spans + 1,
            _ => 1,
        };
        Self { last: at, spans }
    }
}

impl Links {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no holder panics")
    }

    /// The current runtime belongs to the host of this name.
    pub fn enter_host(&self, name: &str) {
        let (id, host) = (Handle::current().id(), turmoil::lookup(name));
        let mut state = self.state();
        state.runtimes.retain(|(_, known)| *known != host);
        state.runtimes.push((id, host));
    }

    /// The host of the current runtime.
    pub fn current_host(&self) -> Option<IpAddr> {
        let id = Handle::current().id();
        self.state().runtimes.iter().find(|(known, _)| *known == id).map(|(_, host)| *host)
    }

    /// Begins a fault.
    pub fn begin_fault(&self, ways: &[Direction], fault: u32, how: LinkFault) {
        let mut state = self.state();
        for way in ways {
            state.faults.entry(*way).or_default().insert(fault, how);
        }
    }

    /// Where a fault is, and what it does.
    pub fn find_fault(&self, fault: u32) -> Option<(Vec<Direction>, LinkFault)> {
        let state = self.state();
        let lies = state.faults.iter().filter_map(|(way, faults)| faults.get(&fault).map(|how| (*way, *how)));
        let (ways, how): (Vec<Direction>, Vec<LinkFault>) = lies.unzip();
        how.first().map(|how| (ways, *how))
    }

    /// Ends a fault. Returns where it was.
    pub fn end_fault(&self, fault: u32) -> Vec<Direction> {
        let mut state = self.state();
        let freed = state.faults.iter_mut().filter_map(|(way, faults)| faults.remove(&fault).map(|_| *way));
        freed.collect()
    }

    /// All faults in one direction.
    pub fn on(&self, way: Direction) -> Vec<LinkFault> {
        self.state().faults.get(&way).map(|faults| faults.values().copied().collect()).unwrap_or_default()
    }

    /// Whether any of these directions is cut.
    pub fn is_blocked(&self, ways: &[Direction]) -> bool {
        ways.iter().any(|way| self.on(*way).contains(&LinkFault::Blocked))
    }

    /// Records traffic. A host has no link to itself.
    pub fn traffic(&self, way: Direction, at: Duration) {
        if way.0 == way.1 {
            return;
        }
        let state = &mut *self.state();
        let used = state.used.get(&way).map_or(Used { last: at, spans: 1 }, |used| used.again(at));
        state.used.insert(way, used);
        if let Some(faults) = state.faults.get(&way) {
            state.met_traffic.extend(faults.keys());
        }
    }

    /// Records a connection attempt.
    pub fn dials(&self, from: IpAddr, at: Duration) {
        let state = &mut *self.state();
        let (second, count) = state.dials.entry(from).or_default();
        if *second != at.as_secs() {
            (*second, *count) = (at.as_secs(), 0);
        }
        *count += 1;
        if *count > state.most.0 {
            state.most = (*count, Some(from));
        }
    }

    /// Most connection attempts of one host within a second, and which host.
    pub fn most_dials(&self) -> (u64, Option<IpAddr>) {
        self.state().most
    }

    /// Faults that have met traffic since the last call.
    pub fn met_traffic(&self) -> BTreeSet<u32> {
        std::mem::take(&mut self.state().met_traffic)
    }

    /// Directions with recent traffic.
    pub fn used_recently(&self, now: Duration) -> BTreeSet<Direction> {
        let state = self.state();
        let recent = state.used.iter().filter(|(_, used)| used.last + RECENT >= now);
        recent.map(|(way, _)| *way).collect()
    }

    /// Directions with steady traffic, which will most likely go on.
    pub fn used_steadily(&self, now: Duration) -> Vec<Direction> {
        let state = self.state();
        let steady =
            |used: &&Used| used.spans >= STEADY.1 && Used::span(now).saturating_sub(Used::span(used.last)) <= 1;
        state.used.iter().filter(|(_, used)| steady(used)).map(|(way, _)| *way).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_takes_effect_when_traffic_meets_it() {
        let [a, b, c] = [1, 2, 3].map(|n| IpAddr::from([10, 0, 0, n]));
        let (links, second) = (Links::default(), Duration::from_secs(1));
        links.begin_fault(&[(a, b)], 7, LinkFault::Blocked);
        links.begin_fault(&[(a, b), (b, a)], 8, LinkFault::Held);
        links.traffic((a, c), second);
        assert!(links.met_traffic().is_empty());
        links.traffic((b, a), second);
        assert_eq!(links.met_traffic(), BTreeSet::from([8]));
        assert!(links.is_blocked(&[(b, a), (a, b)]) && !links.is_blocked(&[(b, a)]));
        links.traffic((a, b), second);
        assert_eq!(links.met_traffic(), BTreeSet::from([7, 8]));
        assert_eq!(links.end_fault(7), [(a, b)]);
        links.traffic((a, b), second);
        assert_eq!(links.met_traffic(), BTreeSet::from([8]));
        assert!(!links.is_blocked(&[(a, b)]));
    }

    #[test]
    fn a_link_is_used_for_a_while_and_dials_are_counted_by_the_second() {
        let [a, b] = [1, 2].map(|n| IpAddr::from([10, 0, 0, n]));
        let links = Links::default();
        links.traffic((b, a), Duration::from_secs(1));
        assert_eq!(links.used_recently(Duration::from_secs(1) + RECENT), BTreeSet::from([(b, a)]));
        assert!(links.used_recently(Duration::from_secs(1) + RECENT * 2).is_empty());
        let at = |ms| Duration::from_millis(ms);
        (1..STEADY.1).for_each(|n| links.traffic((b, a), at(1_000 + n * 250)));
        assert_eq!(links.used_steadily(at(2_300)), [(b, a)]);
        assert!(links.used_steadily(at(2_900)).is_empty(), "it has ended");
        links.traffic((b, a), at(3_000));
        assert!(links.used_steadily(at(3_000)).is_empty(), "it has only begun again");
        for ms in [100, 200, 1_100, 1_200, 1_300, 2_000] {
            links.dials(a, Duration::from_millis(ms));
        }
        assert_eq!(links.most_dials(), (3, Some(a)));
    }
}
