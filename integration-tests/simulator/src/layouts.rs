//! Draws the parts of a plan that concern data centres: the layout, the cluster's goal and policies, and the drill.
//!
//! Each of them is added to whatever cluster the plan has, so they also meet clusters that they do not suit.

use super::draw::stream;
use super::drills::{APPLICATIONS_RESUME_IN_MS, DRILL_MS_MIN};
use super::faults::Fault;
use super::plan::{Drill, Plan};
use super::sites::area;
use crate::random::Random;
use protocol::metadata::configs::{BALANCE_MODE, BROKER_GONE, DC_LOSS_POLICY, LEADER_LOCALITY, OBSERVERS, SURVIVE};

/// The data centres of the brokers and of the controllers: three data centres, two and a half, and two.
const LAYOUTS: [(&[u32], &[u32]); 6] = [
    (&[0, 1, 2], &[0, 1, 2]),
    (&[0, 1, 2, 0, 1, 2], &[0, 1, 2]),
    (&[0, 1, 0, 1], &[0, 1, 2]),
    (&[0, 1, 0, 1, 0], &[0, 1, 2]),
    (&[0, 1, 0, 1], &[0, 1, 0, 1]),
    (&[0, 1, 0, 1, 1], &[0, 1, 0, 1]),
];

fn set(plan: &mut Plan, key: &str, value: impl Into<String>) {
    plan.configs.insert(key.to_owned(), value.into());
}

pub(super) fn add_layout(plan: &mut Plan, rng: &mut Random) {
    let (brokers, controllers) = *rng.one_of(&LAYOUTS);
    (plan.brokers, plan.controllers, plan.vitals) = (brokers.to_vec(), controllers.to_vec(), true);
    plan.clocks = plan.clocks.iter().copied().cycle().take(brokers.len() + controllers.len()).collect();
    plan.net.far_ms = rng.between(1, 8);
    if rng.chance(30) {
        plan.racks = brokers.iter().map(|_| *rng.one_of(&[0, 1])).collect();
    }
    let fault = *rng.one_of(&Fault::DRILLS);
    let one_broker_down = fault.is_loss_of_site() && rng.chance(40);
    if plan.is_core() {
        let is_long = fault != Fault::AllDisksSlow && stream(plan.seed, "long drill").chance(25);
        let lasts_ms = DRILL_MS_MIN + if is_long { APPLICATIONS_RESUME_IN_MS } else { 0 };
        plan.drills.push(Drill { fault, lasts_ms, one_broker_down });
    }
}

pub(super) fn add_balancer(plan: &mut Plan, rng: &mut Random) {
    set(plan, BALANCE_MODE, *rng.one_of(&["continuous", "continuous", "repair"]));
    set(plan, BROKER_GONE, rng.between(3_000, 10_000).to_string());
    plan.vitals = true;
    let dcs = plan.brokers.clone();
    for _ in 0..rng.between(1, 2) {
        plan.clocks.insert(plan.brokers.len(), 1_000);
        plan.brokers.push(*rng.one_of(&dcs));
        plan.racks.extend((!plan.racks.is_empty()).then_some(2));
        plan.spare_brokers += 1;
    }
}

/// Explicit `min.insync.*` settings and replication factors win over a goal, so most topics lose theirs.
pub(super) fn add_goal(plan: &mut Plan, rng: &mut Random) {
    set(plan, SURVIVE, *rng.one_of(&["auto", "auto", "auto", "dc", "rack"]));
    if rng.chance(25) {
        plan.configs_at_ms = rng.between(5_000, 30_000);
    }
    for topic in &mut plan.topics {
        let mut rng = stream(plan.seed, &format!("goal of {}", topic.name));
        if rng.chance(85) {
            topic.configs.remove("min.insync.dcs");
        }
        let is_usual = topic.replicas == 3 && topic.configs.get("min.insync.replicas").is_some_and(|min| min == "2");
        if is_usual && rng.chance(85) {
            topic.replicas = 0;
            topic.configs.remove("min.insync.replicas");
        }
    }
}

pub(super) fn add_loss_policy(plan: &mut Plan, rng: &mut Random) {
    set(plan, DC_LOSS_POLICY, *rng.one_of(&["degrade", "degrade", "block"]));
}

pub(super) fn add_observers(plan: &mut Plan, rng: &mut Random) {
    let wanted = if rng.chance(50) { "r".to_owned() } else { area(*rng.one_of(plan.first_brokers())) };
    set(plan, OBSERVERS, format!("{wanted}:1"));
}

pub(super) fn add_leader_locality(plan: &mut Plan, rng: &mut Random) {
    let (first, second) = (*rng.one_of(plan.first_brokers()), *rng.one_of(plan.first_brokers()));
    let areas = if first == second { area(first) } else { format!("{},{}", area(first), area(second)) };
    set(plan, LEADER_LOCALITY, areas);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_drill_is_drawn_in_every_layout() {
        let plans: Vec<_> = (1..2_000).map(Plan::of).collect();
        for (layout, fault) in LAYOUTS.iter().flat_map(|layout| Fault::DRILLS.map(|fault| (layout, fault))) {
            let has_layout = |plan: &&Plan| (plan.first_brokers(), &plan.controllers[..]) == *layout;
            let mut drills = plans.iter().filter(has_layout).flat_map(|plan| &plan.drills);
            assert!(drills.any(|drill| drill.fault == fault), "{fault:?} in {layout:?}");
        }
    }
}
