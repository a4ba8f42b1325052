//! Chooses faults by a seed. Pure.
//!
//! A plan has at least as many kills as asked for. The rounds [`Round::OneByOne`] and [`Round::LongControllerOutage`] cause
//! what chance rarely does: an election from the ELR, and a snapshot for a controller that lags behind.

use crate::random::Random;
use deploy::dev::layout::{NodeName, Role};

/// Faults that happen together. After them every node is started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Round {
    /// Kill these nodes at once, and start them after a pause in this order.
    Kill {
        /// Who.
        nodes: Vec<NodeName>,
        /// The pause, ms.
        down_ms: u64,
    },
    /// Freeze this node for a while.
    Pause {
        /// Who.
        node: NodeName,
        /// How long, ms.
        for_ms: u64,
    },
    /// Kill all nodes at once, as a power failure does.
    KillAll {
        /// The order in which they are started.
        order: Vec<NodeName>,
    },
    /// Kill the brokers one after the other, so that ISRs shrink and the ELR fills. The broker that died last starts last.
    OneByOne {
        /// In the order in which they die.
        brokers: Vec<NodeName>,
        /// Pause between two kills, ms.
        gap_ms: u64,
    },
    /// Kill a controller until the others have purged the entries that it lacks.
    LongControllerOutage {
        /// Who.
        node: NodeName,
    },
}

impl Round {
    /// Its name in the history.
    pub fn class(&self) -> &'static str {
        match self {
            Round::Kill { .. } => "kill",
            Round::Pause { .. } => "pause",
            Round::KillAll { .. } => "power-loss-everywhere",
            Round::OneByOne { .. } => "brokers-one-by-one",
            Round::LongControllerOutage { .. } => "long-controller-outage",
        }
    }

    /// The nodes that it kills.
    pub fn deaths(&self, everyone: &[NodeName]) -> Vec<NodeName> {
        match self {
            Round::Kill { nodes, .. } => nodes.clone(),
            Round::Pause { .. } => vec![],
            Round::KillAll { .. } => everyone.to_vec(),
            Round::OneByOne { brokers, .. } => brokers.clone(),
            Round::LongControllerOutage { node } => vec![*node],
        }
    }
}

/// The least that a plan must have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Size {
    /// Kills.
    pub kills: usize,
    /// Kills of controllers, and of brokers.
    pub kills_of_role: usize,
    /// Rounds in which everything dies at once.
    pub power_losses: usize,
    /// Rounds of each of the two special kinds.
    pub directed: usize,
    /// Freezes.
    pub pauses: usize,
}

/// Chooses the faults.
pub fn plan(random: &mut Random, nodes: &[NodeName], size: Size) -> Vec<Round> {
    let of = |role: Role| nodes.iter().copied().filter(|node| node.role == role).collect::<Vec<_>>();
    let (controllers, brokers) = (of(Role::Controller), of(Role::Broker));
    let mut rounds = Vec::new();
    for _ in 0..size.power_losses {
        rounds.push(Round::KillAll { order: random.shuffled(nodes) });
    }
    for _ in 0..size.directed {
        rounds.push(Round::OneByOne { brokers: random.shuffled(&brokers), gap_ms: random.between(800, 3500) });
        rounds.push(Round::LongControllerOutage { node: *random.one_of(&controllers) });
    }
    for _ in 0..size.pauses {
        rounds.push(Round::Pause { node: *random.one_of(nodes), for_ms: random.between(200, 5000) });
    }
    let short = |rounds: &[Round], role: Role| {
        let deaths = rounds.iter().flat_map(|round| round.deaths(nodes)).filter(|node| node.role == role).count();
        size.kills_of_role.saturating_sub(deaths)
    };
    for (role, members) in [(Role::Controller, &controllers), (Role::Broker, &brokers)] {
        for _ in 0..short(&rounds, role) {
            rounds.push(Round::Kill { nodes: vec![*random.one_of(members)], down_ms: random.between(0, 4000) });
        }
    }
    while rounds.iter().map(|round| round.deaths(nodes).len()).sum::<usize>() < size.kills {
        let mut victims = vec![*random.one_of(&brokers)];
        if random.chance(40) {
            victims.push(*random.one_of(&controllers));
        }
        if random.chance(20) {
            victims.push(*random.one_of(&brokers));
        }
        victims.sort();
        victims.dedup();
        rounds.push(Round::Kill { nodes: random.shuffled(&victims), down_ms: random.between(0, 4000) });
    }
    random.shuffled(&rounds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_holds_what_was_asked_whatever_the_seed() {
        let nodes: Vec<NodeName> = (1..=3).flat_map(|id| [NodeName::controller(id), NodeName::broker(id)]).collect();
        let size = Size { kills: 30, kills_of_role: 5, power_losses: 2, directed: 1, pauses: 3 };
        for seed in 0..200 {
            let rounds = plan(&mut Random::new(seed), &nodes, size);
            let deaths: Vec<NodeName> = rounds.iter().flat_map(|round| round.deaths(&nodes)).collect();
            assert!(deaths.len() >= 30);
            for role in [Role::Controller, Role::Broker] {
                assert!(deaths.iter().filter(|node| node.role == role).count() >= 5, "seed {seed}: {role}");
            }
            assert_eq!(rounds.iter().filter(|round| matches!(round, Round::KillAll { .. })).count(), 2);
            assert_eq!(rounds.iter().filter(|round| matches!(round, Round::Pause { .. })).count(), 3);
            assert_eq!(rounds, plan(&mut Random::new(seed), &nodes, size));
        }
    }
}
