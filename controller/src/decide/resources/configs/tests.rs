//! Config changes.

use super::*;
use crate::decide::command::Command;
use crate::decide::tests::world::{World, assert_names, b, configs, create, execute};
use protocol::rpc::pb::admin::v1::ResourceKind::{self, ResourceBroker, ResourceCluster, ResourceGroup, ResourceTopic};

fn change(kind: ResourceKind, name: &str, set: &[(&str, &str)], unset: &[&str]) -> Command {
    execute(configs(kind, name, set, unset))
}

#[test]
fn values_are_set_and_unset_on_topic_broker_and_cluster() {
    let mut world = World::of(3);
    let at = world.topic("t", 1, 3, &[]);
    let id = ConfigResource::Topic(at.topic);
    world.run(change(ResourceTopic, "t", &[("retention.ms", "5000")], &[])).expect("set");
    world.run(change(ResourceCluster, "", &[("retention.ms", "9000")], &[])).expect("set");
    world.run(change(ResourceBroker, "1", &[("replica.lag.max.ms", "700")], &[])).expect("set");
    assert_eq!(world.image.config_value(id, "retention.ms"), Some("5000"));
    world.run(change(ResourceTopic, "t", &[], &["retention.ms"])).expect("unset");
    assert_eq!(world.image.config_value(id, "retention.ms"), Some("9000"));
    assert_eq!(world.image.config_value(ConfigResource::Broker(b(1)), "replica.lag.max.ms"), Some("700"));
}

#[test]
fn setting_the_same_value_again_writes_nothing() {
    let mut world = World::of(1);
    world.topic("t", 1, 1, &[("retention.ms", "5000")]);
    let before = world.image.clone();
    let same = configs(ResourceTopic, "t", &[("retention.ms", "5000")], &["segment.ms"]);
    assert_eq!(world.execute(same).expect("set").batch_no, before.batch_no.0);
    assert_eq!(world.image, before);
}

#[test]
fn bad_keys_values_and_targets_are_refused() {
    let mut world = World::of(3);
    world.topic("t", 1, 3, &[]);
    let good = ("retention.ms", "5000");
    let lags = [good, ("min.compaction.lag.ms", "10"), ("max.compaction.lag.ms", "9")];
    let cases: [(Command, ErrorCode, &str, &str); 9] = [
        (change(ResourceTopic, "t", &lags, &[]), ErrorCode::InvalidConfig, "min.compaction.lag.ms", "10"),
        (change(ResourceTopic, "t", &[good, ("nope", "1")], &[]), ErrorCode::InvalidConfig, "config key", "nope"),
        (
            change(ResourceTopic, "t", &[good, ("segment.bytes", "1")], &[]),
            ErrorCode::InvalidConfig,
            "segment.bytes",
            "1",
        ),
        (change(ResourceTopic, "t", &[good], &["nope"]), ErrorCode::InvalidConfig, "config key", "nope"),
        (
            change(ResourceTopic, "t", &[good], &["retention.ms"]),
            ErrorCode::InvalidConfig,
            "config key",
            "retention.ms",
        ),
        (
            change(ResourceTopic, "t", &[("lease.grace.ms", "0")], &[]),
            ErrorCode::InvalidConfig,
            "config key",
            "lease.grace.ms",
        ),
        (change(ResourceBroker, "1", &[good], &[]), ErrorCode::InvalidConfig, "config key", "retention.ms"),
        (change(ResourceBroker, "9", &[], &[]), ErrorCode::UnknownBroker, "broker_id", "9"),
        (change(ResourceTopic, "u", &[good], &[]), ErrorCode::UnknownTopic, "topic", "u"),
    ];
    for (command, code, field, value) in cases {
        assert_names(&world.refused(command), code, field, value);
    }
}

#[test]
fn a_durability_rule_that_could_never_hold_is_refused() {
    let mut world = World::at(&["eu/a/1", "eu/a/2", "eu/b/1"]);
    world.topic("two", 1, 2, &[]);
    world.topic("all", 1, 3, &[]);
    let refuse = |world: &mut World, command, field, value| {
        assert_names(&world.refused(command), ErrorCode::InvalidConfig, field, value);
    };
    refuse(&mut world, change(ResourceTopic, "all", &[("min.insync.dcs", "3")], &[]), "min.insync.dcs", "3");
    refuse(&mut world, change(ResourceCluster, "", &[("min.insync.dcs", "3")], &[]), "min.insync.dcs", "3");
    world.run(change(ResourceTopic, "all", &[("min.insync.dcs", "2")], &[])).expect("it covers two");
    world
        .run(change(ResourceCluster, "", &[("min.insync.replicas", "3")], &[]))
        .expect("it counts as two for a topic with two replicas");
}

#[test]
fn unsetting_must_not_fall_back_to_a_rule_that_could_never_hold() {
    let mut world = World::at(&["eu/a/1", "eu/b/1", "eu/b/2"]);
    world.run(change(ResourceCluster, "", &[("min.insync.dcs", "2")], &[])).expect("nothing breaks it");
    world.execute(create("one", 1, 1, &[("min.insync.dcs", "1")])).expect("its own rule holds");
    let error = world.refused(change(ResourceTopic, "one", &[], &["min.insync.dcs"]));
    assert_names(&error, ErrorCode::InvalidConfig, "min.insync.dcs", "2");
}

#[test]
fn a_changed_rule_clears_the_elr_of_partitions_with_a_leader() {
    let mut world = World::of(3);
    let at = world.topic("t", 1, 3, &[("min.insync.replicas", "2")]);
    let leader = world.partition(at).leader.expect("led").0;
    world.set_isr(at, &[leader]);
    assert_eq!(world.roles(at).2.len(), 2);
    world.run(change(ResourceTopic, "t", &[("min.insync.replicas", "3")], &[])).expect("set");
    assert!(world.roles(at).2.is_empty(), "it belongs to the former rule");
}

#[test]
fn a_dry_run_changes_nothing() {
    let mut world = World::of(1);
    let before = world.image.clone();
    let request = configs(ResourceCluster, "", &[("delete.grace.ms", "0")], &[]);
    world.execute(wire::AlterConfigsRequest { validate_only: true, ..request }).expect("fine");
    assert_eq!(world.image, before);
}

#[test]
fn more_in_sync_replicas_than_a_topic_has_count_as_all_of_them() {
    let mut world = World::of(3);
    let at = world.topic("t", 1, 1, &[("min.insync.replicas", "2")]);
    world.run(change(ResourceTopic, "t", &[("min.insync.replicas", "3")], &[])).expect("Kafka takes it, too");
    assert_eq!(world.image.durability_rule(at.topic).map(|rule| rule.min_replicas), Some(1));
}

#[test]
fn kafkas_names_change_the_settings_that_they_stand_for() {
    let mut world = World::of(1);
    let topic = ConfigResource::Topic(world.topic("t", 1, 1, &[("flush.ms", "700")]).topic);
    assert_eq!(world.image.config_value(topic, "flush.policy"), Some("interval"));
    world.run(change(ResourceTopic, "t", &[], &["flush.ms"])).expect("unset");
    assert_eq!(world.image.configs.of(topic).count(), 0);
}

#[test]
fn configs_of_a_group_stay_within_the_bounds_of_the_cluster() {
    const SESSION: &str = "consumer.session.timeout.ms";
    const HEARTBEAT: &str = "consumer.heartbeat.interval.ms";
    let mut world = World::of(1);
    let short = || change(ResourceGroup, "g", &[(SESSION, "6000")], &[]);
    assert_names(&world.refused(short()), ErrorCode::InvalidConfig, SESSION, "6000");
    let bound = "group.consumer.min.session.timeout.ms";
    world.run(change(ResourceCluster, "", &[(bound, "1000")], &[])).expect("set");
    world.run(short()).expect("it is within the bounds");
    assert_eq!(["g", "other"].map(|group| world.image.consumer_timing(group).session_timeout_ms), [6_000, 45_000]);
    let late = change(ResourceGroup, "g", &[(HEARTBEAT, "6000")], &[]);
    assert_names(&world.refused(late), ErrorCode::InvalidConfig, HEARTBEAT, "6000");
    let unknown = change(ResourceGroup, "g", &[("retention.ms", "1")], &[]);
    assert_names(&world.refused(unknown), ErrorCode::InvalidConfig, "config key", "retention.ms");
    world.run(change(ResourceCluster, "", &[(bound, "10000")], &[])).expect("set");
    assert_eq!(world.image.consumer_timing("g").session_timeout_ms, 10_000, "the new bound applies");
    world.run(change(ResourceGroup, "g", &[], &[SESSION, HEARTBEAT])).expect("unset");
    assert_eq!(world.image.group_configs.group_count(), 0);
    world.image.cluster.metadata_version = protocol::metadata::features::Feature::GroupConfigs.since() - 1;
    assert_eq!(world.refused(short()).code, ErrorCode::UnsupportedVersion);
}

#[test]
fn settings_under_which_no_member_could_stay_in_a_group_are_refused() {
    let mut world = World::of(1);
    for (key, value) in [("group.consumer.heartbeat.interval.ms", "45000"), ("group.min.session.timeout.ms", "1800001")]
    {
        let error = world.refused(change(ResourceCluster, "", &[(key, value)], &[]));
        assert_names(&error, ErrorCode::InvalidConfig, key, value);
    }
}

#[test]
fn a_topic_keeps_syncing_while_its_replicas_are_down() {
    let changes = [
        (ResourceTopic, "t", ("flush.policy", "os")),
        (ResourceTopic, "t", ("flush.ms", "1000")),
        (ResourceCluster, "", ("flush.policy", "interval")),
    ];
    for (kind, name, setting) in changes {
        for are_fenced in [false, true] {
            let mut world = World::of(3);
            let at = world.topic("t", 1, 3, &[]);
            if are_fenced {
                world.kill(&[1, 2, 3]);
            }
            world.sessions = Sessions::new(world.sessions.timers());
            world.sessions.takeover(&world.image, world.mono);
            let refusal = world.refused(change(kind, name, &[setting], &[]));
            assert_eq!(refusal.code, ErrorCode::RefusedBySafetyRule);
            assert!(refusal.message.contains("t/0 waits for broker"), "{refusal:?}");
            world.run(change(kind, name, &[("retention.ms", "5000")], &[])).expect("other settings may change");
            world.pass(30_000, &[]);
            for id in [1, 2, 3] {
                world.restart(id, 2);
                world.prove(id, &[at]);
                world.unfence(id);
            }
            [1, 2, 3].into_iter().for_each(|id| world.report_end(at, id, 5));
            world.run(change(kind, name, &[setting], &[])).expect("the partition has a leader again");
        }
    }
}

#[test]
fn an_addition_to_an_outdated_cleanup_policy_does_not_bring_deletion_back() {
    let mut world = World::of(1);
    world.topic("t", 1, 1, &[(CLEANUP_POLICY, "compact")]);
    let both = |from: &str| wire::AlterConfigsRequest {
        expected_cleanup_policy: Some(from.to_owned()),
        ..configs(ResourceTopic, "t", &[(CLEANUP_POLICY, "compact,delete")], &[])
    };
    assert_eq!(world.refused(execute(both("delete"))).code, ErrorCode::InvalidRequest);
    world.execute(both("compact")).expect("that is the policy");
}
