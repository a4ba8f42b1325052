//! Draws the basic plan of a seed: the cluster, ordinary topics, faults, the network and the load. `features` adds the rest.
//!
//! Each part has a random stream of its own, so adding or changing one part leaves the others of a seed as they are. Most
//! plans lack most faults and buggify points, so that the ones they have occur often (swarm testing).

use super::buggify::Point;
use super::faults::Fault;
use super::plan::{LoadPlan, MAIN, NetPlan, Plan, SLOWEST_LEASE_CLOCK, TopicPlan};

use crate::random::Random;
use std::collections::BTreeMap;

/// Controllers of a basic plan.
const CONTROLLERS: usize = 3;

/// The random stream with this name of a seed.
pub(super) fn stream(seed: u64, name: &str) -> Random {
    let mix = |state: u64| Random::new(state).number();
    Random::new(name.bytes().fold(mix(seed), |state, byte| mix(state ^ u64::from(byte))))
}

/// The plan of a seed without any feature.
pub(super) fn basic_plan(seed: u64) -> Plan {
    let mut rng = stream(seed, "cluster");
    let dcs: u32 = *rng.one_of(&[1, 3, 3, 3, 2]);
    let brokers: Vec<u32> = (0..*rng.one_of(&[3_u32, 4, 5])).map(|n| n % dcs).collect();
    let controllers = (0_u32..).take(CONTROLLERS).map(|n| n % dcs).collect();
    let is_skewed = rng.chance(30);
    let rates: &[u64] = if stream(seed, "slow clocks").chance(15) { &[SLOWEST_LEASE_CLOCK, 1_000] } else { &[1_000] };
    let clock = |_| if is_skewed { rng.between(960, 1_040) } else { *rng.one_of(rates) };
    let clocks = (0..brokers.len() + CONTROLLERS).map(clock).collect();
    let is_on = |point: &Point| point.is_rare() && stream(seed, &format!("point {point:?}")).chance(25);
    Plan {
        seed,
        rtt_ms: 20,
        brokers,
        racks: Vec::new(),
        spare_brokers: 0,
        vitals: stream(seed, "vitals").chance(70),
        configs_at_ms: 0,
        controllers,
        clocks,
        faults_from_ms: 2_500,
        faults_until_ms: 46_000,
        fault_pause_ms: *stream(seed, "fault pause").one_of(&[(800, 5_000), (1_500, 8_000), (200, 2_500)]),
        // A broker that was unwell several times is avoided for minutes.
        heal_ms: 200_000,
        until_ms: 60_000,
        recovery_percent: 0,
        hopeless: false,
        buggify: Point::bits(Point::ALL.into_iter().filter(is_on)),
        twists: [].into(),
        faults: faults(seed),
        net: network(&mut stream(seed, "network"), dcs),
        load: load(&mut stream(seed, "load")),
        topics: topics(&mut stream(seed, "topics"), dcs),
        groups: Vec::new(),
        configs: BTreeMap::new(),
        drills: Vec::new(),
        link: None,
        backup: None,
    }
}

/// A fault keeps its random stream when it is renamed, so that seeds keep their plans.
fn stream_name(fault: Fault) -> String {
    String::from(match fault {
        Fault::PowerFailure => "PowerCut",
        Fault::DcPowerFailure => "DcPowerCut",
        Fault::PairSplit => "PairCut",
        Fault::OneWaySplit => "OneWayCut",
        Fault::DcSplit => "DcCut",
        Fault::DcSplitOneWay => "DcCutOneWay",
        Fault::ControllersUnreachable => "ControllersCut",
        _ => return format!("{fault:?}"),
    })
}

fn faults(seed: u64) -> BTreeMap<Fault, u64> {
    let weight = |fault: Fault| {
        let mut rng = stream(seed, &format!("fault {}", stream_name(fault)));
        let drawn = if rng.chance(35) { rng.between(1, 10) } else { 0 };
        // A run without restarts and controller failovers shows little, so every plan has them.
        let always = match fault {
            Fault::Kill => rng.between(1, 6),
            Fault::Depose => rng.between(1, 4),
            _ => 0,
        };
        (fault, drawn + always)
    };
    Fault::ALL
        .into_iter()
        .filter(|fault| !fault.is_for_features())
        .map(weight)
        .filter(|(_, weight)| *weight > 0)
        .collect()
}

fn network(rng: &mut Random, dcs: u32) -> NetPlan {
    NetPlan {
        near_ms: rng.between(2, 6),
        far_ms: if dcs == 1 { 0 } else { rng.between(0, 8) },
        loss: *rng.one_of(&[0, 5, 10, 30]),
        twice: *rng.one_of(&[0, 0, 10, 100]),
        late: *rng.one_of(&[0, 0, 5, 20]),
    }
}

fn load(rng: &mut Random) -> LoadPlan {
    LoadPlan {
        pause_ms: *rng.one_of(&[60, 120, 200]),
        producers: *rng.one_of(&[2, 3, 4]),
        consumers: *rng.one_of(&[0, 1, 2]),
        acks_0_and_1: *rng.one_of(&[(0, 0), (5, 10), (10, 20), (0, 30)]),
        stale: *rng.one_of(&[2, 10, 30]),
        deletes: false,
        transactions: 0,
        admin_ms: None,
        moves_ms: None,
        demotions_ms: None,
    }
}

fn topics(rng: &mut Random, dcs: u32) -> Vec<TopicPlan> {
    let (mut topics, mut has_durable) = (Vec::new(), false);
    for number in 0..rng.between(1, 3) {
        let replicas = *rng.one_of(&[3, 3, 3, 2, 1]);
        let min_isr = rng.between(1, u64::from(replicas));
        let policy = *rng.one_of(&["sync", "sync", "sync", "interval", "os"]);
        let mut topic = topic(&format!("t{number}"), *rng.one_of(&[1, 2, 3]), replicas, policy, min_isr);
        if dcs > 1 && replicas > 1 && rng.chance(25) {
            topic.configs.insert("min.insync.dcs".to_owned(), "2".to_owned());
        }
        if policy == "interval" {
            topic.configs.insert("flush.interval.ms".to_owned(), rng.between(10, 2_000).to_string());
        }
        has_durable |= (policy, replicas, min_isr) == ("sync", 3, 2);
        topics.push(topic);
    }
    if !has_durable {
        topics.push(durable_topic(MAIN, *rng.one_of(&[1, 2, 3])));
    }
    topics
}

/// A topic with the recommended settings: three replicas, of which two must have synced a record.
pub(super) fn durable_topic(name: &str, partitions: u32) -> TopicPlan {
    topic(name, partitions, 3, "sync", 2)
}

pub(super) fn topic(name: &str, partitions: u32, replicas: u32, flush_policy: &str, min_isr: u64) -> TopicPlan {
    let configs = [
        ("min.insync.replicas", min_isr.to_string()),
        ("min.insync.dcs", "1".to_owned()),
        ("flush.policy", flush_policy.to_owned()),
        ("segment.bytes", "16384".to_owned()),
    ];
    let configs = configs.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
    TopicPlan { name: name.to_owned(), partitions, replicas, configs }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_fault_and_every_number_of_data_centres_is_drawn() {
        let plans: Vec<_> = (1..200).map(basic_plan).collect();
        for fault in Fault::ALL.into_iter().filter(|fault| !fault.is_for_features()) {
            let with = plans.iter().filter(|plan| plan.faults.contains_key(&fault)).count();
            assert!(with > 20, "{fault:?} is in {with} of {} plans", plans.len());
        }
        for last_dc in 0..3 {
            assert!(plans.iter().any(|plan| plan.brokers.iter().max() == Some(&last_dc)));
        }
    }
}
