//! Small clusters for the tests of the simulator itself. No run uses them.

use crate::draw::{basic_plan, durable_topic};
use crate::plan::{LEDGER, MAIN, Plan};
use crate::trace::{Detail, Trace};
use crate::world::World;
use protocol::metadata::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};

/// Three brokers and three controllers in one data centre, with right clocks, and without faults for 40 s.
pub(super) fn calm_plan() -> Plan {
    let (brokers, controllers, clocks) = (vec![0; 3], vec![0; 3], vec![1_000; 6]);
    Plan { brokers, controllers, clocks, buggify: 0, faults_from_ms: 40_000, ..basic_plan(1) }
}

/// The same with three transactional ids, and without faults for five minutes.
pub(super) fn calm_plan_with_transactions() -> Plan {
    let topics = [MAIN, OFFSETS_TOPIC, TRANSACTIONS_TOPIC, LEDGER].map(|name| durable_topic(name, 2)).to_vec();
    let mut plan = Plan { topics, faults_from_ms: 300_000, faults_until_ms: 300_000, ..calm_plan() };
    (plan.load.transactions, plan.net.loss, plan.net.late) = (3, 0, 0);
    plan
}

/// A cluster of [`calm_plan`] that has just begun. Its only topic is [`MAIN`].
pub(super) fn calm_world(partitions: u32) -> World {
    begun(Plan { topics: vec![durable_topic(MAIN, partitions)], ..calm_plan() })
}

pub(super) fn begun(plan: Plan) -> World {
    let mut world = World::new(plan, Trace::new("", Detail::None));
    world.begin();
    world
}
