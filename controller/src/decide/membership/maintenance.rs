//! Demoting brokers for maintenance, and saying what they still lead. A demotion is only a config; background work moves the leaders.
//!
//! All brokers of an area are demoted in one batch. So a failure never leaves half of them demoted, and no leadership moves to a broker that
//! is about to be demoted too.

use crate::decide::admin::to_u32;
use crate::decide::limits::PARTITIONS_NAMED_MAX;
use crate::decide::resources::upgrade;
use crate::decide::survival::foresight::brokers_within;
use crate::decide::text::broker_list;
use crate::decide::{Decide, Deciding, lookup, position};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, TopicPartition};
use protocol::locality::is_area;
use protocol::metadata::configs::LEADERSHIP;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{ConfigResource, ConfigSet, ConfigUnset, Fact};
use protocol::metadata::topics::Partition;
use protocol::rpc::convert;
use protocol::rpc::pb::admin::v1 as wire;
use std::collections::BTreeSet;

impl Decide for wire::DemoteBrokersRequest {
    fn check_fields(&self) -> Result<(), ApiError> {
        let invalid = |field, value: String, limit| Err(ApiError::bad(ErrorCode::InvalidRequest, field, value, limit));
        match (self.broker_id, self.area.as_str()) {
            (0, "") => invalid("broker_id", "0".to_owned(), "a broker id, unless an area is given"),
            (0, area) if !is_area(area) || !area.contains('/') => {
                invalid("area", area.to_owned(), "region/dc or region/dc/rack")
            }
            (0, _) | (_, "") => Ok(()),
            (id, _) => invalid("broker_id", id.to_string(), "0 if an area is given"),
        }
    }

    fn decide(&self, on: &mut Deciding<'_>) -> Result<wire::DemoteBrokersResponse, ApiError> {
        let image = on.draft.state();
        upgrade::require(image, Feature::LeaderPlacement, "demoting brokers")?;
        let brokers: Vec<_> = match self.broker_id {
            0 => brokers_within(image, &self.area).into_iter().collect(),
            id => vec![lookup::broker(image, BrokerId(id))?.id],
        };
        if brokers.is_empty() {
            return Err(ApiError::bad(
                ErrorCode::UnknownBroker,
                "area",
                &self.area,
                "a data centre or rack with brokers",
            ));
        }
        for broker in &brokers {
            let (resource, key) = (ConfigResource::Broker(*broker), LEADERSHIP.to_owned());
            match (self.undo, on.draft.state().is_demoted(*broker)) {
                (false, false) => {
                    on.draft.push(Fact::ConfigSet(ConfigSet { resource, key, value: "demoted".to_owned() }))
                }
                (true, true) => on.draft.push(Fact::ConfigUnset(ConfigUnset { resource, key })),
                _ => {}
            }
        }
        Ok(wire::DemoteBrokersResponse { brokers: convert::brokers_wire(&brokers), batch_no: position(on.draft).0 })
    }
}

/// What each demoted broker still leads. `avoided`: the brokers to which the controller moves no leaderships. `open_to_elr`: the
/// partitions that a member of the ELR may take over.
pub(crate) fn describe(
    image: &MetadataImage,
    avoided: &BTreeSet<BrokerId>,
    open_to_elr: &BTreeSet<TopicPartition>,
) -> Vec<wire::Demotion> {
    let describe = |broker: BrokerId| {
        let led = image.topics.led_by(broker).filter_map(|at| Some((at, lookup::live(image, at)?)));
        let can_lead = |b: &BrokerId| image.brokers.is_active(*b) && !image.is_demoted(*b) && !avoided.contains(b);
        let mut blocked = led.filter(|(at, (_, partition))| {
            let elr = partition.elr.iter().filter(|_| open_to_elr.contains(at));
            !partition.isr.iter().chain(elr).any(can_lead)
        });
        let named = blocked.by_ref().take(PARTITIONS_NAMED_MAX).map(|(at, (topic, partition))| wire::BlockedReplica {
            topic: topic.name.clone(),
            partition: at.partition,
            why: why_it_leads(image, broker, partition),
        });
        let named: Vec<_> = named.collect();
        wire::Demotion {
            broker_id: broker.0,
            leaders: to_u32(image.topics.led_count(broker)),
            blocked_total: to_u32(named.len() + blocked.count()),
            blocked: named,
        }
    };
    image.brokers.iter().map(|broker| broker.id).filter(|id| image.is_demoted(*id)).map(describe).collect()
}

fn why_it_leads(image: &MetadataImage, leader: BrokerId, partition: &Partition) -> String {
    let state = |broker: &BrokerId| {
        if image.is_demoted(*broker) {
            "demoted too"
        } else if !image.brokers.is_active(*broker) {
            "not active"
        } else if partition.isr.contains(broker) {
            "not well"
        } else {
            "not in sync"
        }
    };
    let reasons = ["not in sync", "not active", "not well", "demoted too"].into_iter().filter_map(|reason| {
        let others: Vec<_> = partition.electable().filter(|b| *b != leader && state(b) == reason).collect();
        match others.as_slice() {
            [] => None,
            [one] => Some(format!("broker {one} is {reason}")),
            several => Some(format!("brokers {} are {reason}", broker_list(several))),
        }
    });
    let reasons: Vec<_> = reasons.collect();
    if reasons.is_empty() { "it has no other replica".to_owned() } else { reasons.join("; ") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decide::tests::world::{World, assert_names, b, execute};

    fn area(area: &str, undo: bool) -> wire::DemoteBrokersRequest {
        wire::DemoteBrokersRequest { broker_id: 0, area: area.to_owned(), undo }
    }

    fn one(broker_id: u32) -> wire::DemoteBrokersRequest {
        wire::DemoteBrokersRequest { broker_id, ..Default::default() }
    }

    fn demoted(world: &World) -> Vec<u32> {
        describe(&world.image, &BTreeSet::new(), &BTreeSet::new()).iter().map(|demotion| demotion.broker_id).collect()
    }

    #[test]
    fn one_batch_demotes_a_whole_area_including_brokers_that_are_down() {
        let mut world = World::at(&["eu/dc1/r1", "eu/dc1/r2", "eu/dc10/r1", "eu/dc1/r2"]);
        world.kill(&[4]);
        world.batch(&[execute(area("eu/dc1", false))]);
        assert_eq!(demoted(&world), [1, 2, 4]);
        assert_eq!(world.execute(area("eu/dc1", false)).expect("it may be repeated").brokers, [1, 2, 4]);
        for _ in 0..2 {
            world.execute(area("eu/dc1/r2", true)).expect("undone");
            assert_eq!(demoted(&world), [1]);
        }
    }

    #[test]
    fn bad_targets_and_old_clusters_are_refused() {
        let mut world = World::of(3);
        for (request, code, field, value) in [
            (one(0), ErrorCode::InvalidRequest, "broker_id", "0"),
            (one(9), ErrorCode::UnknownBroker, "broker_id", "9"),
            (area("eu", false), ErrorCode::InvalidRequest, "area", "eu"),
            (area("eu/dc9", false), ErrorCode::UnknownBroker, "area", "eu/dc9"),
            (
                wire::DemoteBrokersRequest { broker_id: 1, ..area("eu/dc1", false) },
                ErrorCode::InvalidRequest,
                "broker_id",
                "1",
            ),
        ] {
            assert_names(&world.refused(execute(request)), code, field, value);
        }
        let mut old = World::formed(5);
        old.start(1, "eu/dc1/r1", 1);
        assert_names(&old.refused(execute(one(1))), ErrorCode::UnsupportedVersion, "metadata.version", "5");
    }

    #[test]
    fn a_demoted_broker_gives_up_what_others_can_lead_and_names_the_rest() {
        let mut world = World::of(3);
        world.topic("shared", 6, 3, &[]);
        world.topic("single", 3, 1, &[]);
        let behind = world.topic("behind", 1, 3, &[("min.insync.replicas", "1")]);
        let leader = world.partition(behind).leader.expect("led").0;
        world.set_isr(behind, &[leader]);
        world.execute(one(leader)).expect("demoted");
        world.pass(1_000, &[1, 2, 3]);
        let demotion = describe(&world.image, &BTreeSet::from([b(leader)]), &BTreeSet::new()).remove(0);
        assert_eq!((demotion.leaders, demotion.blocked_total), (2, 2), "{demotion:?}");
        let why =
            |topic: &str| demotion.blocked.iter().find(|blocked| blocked.topic == topic).expect("named").why.clone();
        assert_eq!(why("single"), "it has no other replica");
        assert!(why("behind").ends_with("are not in sync"), "{demotion:?}");
    }
}
