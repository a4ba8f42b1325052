//! Chooses the faults by a seed. Pure.
//!
//! Each round has a fault, and often a second one that overlaps it. Every kind of fault happens once before any is repeated.

use super::net::DCS;
use crate::random::Random;
use deploy::dev::layout::NodeName;

/// One fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// Kills processes, which lose all unsynced data.
    Kill(&'static str, Vec<NodeName>),
    /// Freezes a process.
    Pause(&'static str, NodeName),
    /// Cuts a data centre off from the others.
    IsolateDc(u32),
    /// Drops what a data centre sends to the others. It still receives.
    IsolateDcOneWay(u32),
    /// Cuts two nodes off from each other only.
    SeparatePair(&'static str, NodeName, NodeName),
    /// Delays everything between data centres, ms in each direction.
    Delay(u64),
    /// Loses so many of a thousand packets between data centres.
    Loss(u64),
    /// Cuts a data centre off and reconnects it, again and again.
    Flap(u32),
}

/// One fault, or two that overlap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Round {
    /// They end in the order in which they begin. A cut pair comes first.
    pub faults: Vec<Fault>,
    /// How long both last together, ms.
    pub hold_ms: u64,
    /// Pause after them, ms.
    pub quiet_ms: u64,
}

/// All kinds of faults.
pub const CLASSES: [&str; 12] = [
    "kill-broker",
    "kill-controller",
    "pause-broker",
    "pause-controller",
    "cut-dc",
    "cut-dc-one-way",
    "cut-broker-pair",
    "cut-controller-pair",
    "wan-delay",
    "wan-loss",
    "power-loss-dc",
    "flapping-dc",
];

/// Kind of fault: all nodes are killed at once. It happens after every kind had its turn.
pub const EVERYTHING: &str = "power-loss-everywhere";

impl Fault {
    /// Its kind.
    pub fn class(&self) -> &'static str {
        match self {
            Fault::Kill(class, _) | Fault::Pause(class, _) | Fault::SeparatePair(class, ..) => class,
            Fault::IsolateDc(_) => "cut-dc",
            Fault::IsolateDcOneWay(_) => "cut-dc-one-way",
            Fault::Delay(_) => "wan-delay",
            Fault::Loss(_) => "wan-loss",
            Fault::Flap(_) => "flapping-dc",
        }
    }

    /// Whether it changes the links between data centres. Two such faults would undo each other.
    pub fn on_links(&self) -> bool {
        matches!(
            self,
            Fault::IsolateDc(_) | Fault::IsolateDcOneWay(_) | Fault::Delay(_) | Fault::Loss(_) | Fault::Flap(_)
        )
    }

    /// The processes that it kills or freezes.
    pub fn processes(&self) -> Vec<NodeName> {
        match self {
            Fault::Kill(_, nodes) => nodes.clone(),
            Fault::Pause(_, node) => vec![*node],
            _ => vec![],
        }
    }

    /// Whether both may overlap.
    fn goes_with(&self, other: &Fault) -> bool {
        let shared = self.processes().iter().any(|node| other.processes().contains(node));
        let pairs = matches!((self, other), (Fault::SeparatePair(..), Fault::SeparatePair(..)));
        let links = self.on_links() && other.on_links();
        !(shared || pairs || links)
    }
}

fn fault(class: &str, random: &mut Random) -> Fault {
    let dc = u32::try_from(random.between(1, u64::from(DCS))).unwrap_or(1);
    let next = dc % DCS + 1;
    match class {
        "kill-broker" => Fault::Kill("kill-broker", vec![NodeName::broker(dc)]),
        "kill-controller" => Fault::Kill("kill-controller", vec![NodeName::controller(dc)]),
        "power-loss-dc" => Fault::Kill("power-loss-dc", vec![NodeName::controller(dc), NodeName::broker(dc)]),
        "pause-broker" => Fault::Pause("pause-broker", NodeName::broker(dc)),
        "pause-controller" => Fault::Pause("pause-controller", NodeName::controller(dc)),
        "cut-broker-pair" => Fault::SeparatePair("cut-broker-pair", NodeName::broker(dc), NodeName::broker(next)),
        "cut-controller-pair" => {
            Fault::SeparatePair("cut-controller-pair", NodeName::controller(dc), NodeName::controller(next))
        }
        "cut-dc" => Fault::IsolateDc(dc),
        "cut-dc-one-way" => Fault::IsolateDcOneWay(dc),
        "wan-delay" => Fault::Delay(random.between(25, 100)),
        "wan-loss" => Fault::Loss(random.between(10, 200)),
        _ => Fault::Flap(dc),
    }
}

/// The faults of a seed, without end.
#[derive(Debug)]
pub struct Plan {
    random: Random,
    ahead: Vec<&'static str>,
}

impl Plan {
    /// The faults of this seed.
    pub fn new(seed: u64) -> Self {
        Self { random: Random::new(seed), ahead: vec![] }
    }

    fn class(&mut self) -> &'static str {
        if self.ahead.is_empty() {
            self.ahead = self.random.shuffled(&CLASSES);
        }
        self.ahead.pop().unwrap_or(CLASSES[0])
    }

    /// The next round.
    pub fn round(&mut self) -> Round {
        let class = self.class();
        let first = fault(class, &mut self.random);
        let mut faults = vec![first];
        if self.random.chance(60) {
            let class = *self.random.one_of(&CLASSES);
            let second = fault(class, &mut self.random);
            if faults[0].goes_with(&second) {
                faults.push(second);
            }
        }
        // A pair is cut first, because the nemesis may choose another node of it to find traffic, and the other fault
        // might stop that traffic.
        faults.sort_by_key(|fault| !matches!(fault, Fault::SeparatePair(..)));
        Round { faults, hold_ms: self.random.between(2_000, 6_000), quiet_ms: self.random.between(1_000, 5_000) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_kind_of_fault_happens_before_any_is_repeated() {
        for seed in 0..100 {
            let mut plan = Plan::new(seed);
            for _ in 0..3 {
                let classes: BTreeSet<_> = CLASSES.iter().map(|_| plan.class()).collect();
                assert_eq!(classes, CLASSES.into_iter().collect());
            }
            let rounds = |seed| {
                let mut plan = Plan::new(seed);
                (0..CLASSES.len()).map(|_| plan.round()).collect::<Vec<_>>()
            };
            let all: BTreeSet<_> = rounds(seed).iter().flat_map(|round| &round.faults).map(Fault::class).collect();
            assert_eq!(all, CLASSES.into_iter().collect());
            assert_eq!(rounds(seed), rounds(seed));
            assert!(rounds(seed).iter().any(|round| round.faults.len() == 2));
        }
    }

    #[test]
    fn a_cut_pair_is_the_first_fault_of_its_round() {
        let mut plan = Plan::new(1);
        let pair = |fault: &Fault| matches!(fault, Fault::SeparatePair(..));
        let rounds: Vec<_> = (0..1_000).map(|_| plan.round()).collect();
        assert!(rounds.iter().any(|round| round.faults.len() == 2 && pair(&round.faults[0])));
        assert!(!rounds.iter().any(|round| round.faults.iter().skip(1).any(pair)));
    }
}
