//! Creating, extending and deleting topics.

use super::*;
use crate::decide::tests::world::{World, assert_names, b, bs, configs, create, create_as, delete, execute, grow};
use protocol::limits::TOPIC_NAME_MAX;
use protocol::metadata::names::OFFSETS_TOPIC;

fn refused(world: &mut World, request: wire::CreateTopicRequest, code: ErrorCode, field: &str, value: &str) {
    assert_names(&world.refused(execute(request)), code, field, value);
}

#[test]
fn illegal_names_are_refused() {
    let mut world = World::of(1);
    let long = "x".repeat(250);
    for bad in ["", ".", "..", "a/b", "a b", "ä", "__share_group_state", long.as_str()] {
        let error = world.refused(execute(create(bad, 1, 1, &[])));
        assert_eq!((error.code, error.field.as_str()), (ErrorCode::InvalidName, "name"), "{bad:?}");
        assert!(error.value.len() <= TOPIC_NAME_MAX);
    }
    for good in ["a", "A.b_c-9", "_x", "...", "__consumer_offsets", &"x".repeat(249)] {
        world.execute(create(good, 1, 1, &[])).expect(good);
    }
}

#[test]
fn a_new_topic_has_its_configs_and_a_leader_for_every_partition() {
    let mut world = World::of(3);
    let at = world.topic("t", 6, 3, &[("min.insync.replicas", "2"), ("retention.ms", "-1")]);
    let topic = world.image.topics.get(at.topic).expect("live");
    assert_eq!((topic.partitions.len(), topic.replication_factor), (6, 3));
    for partition in topic.partitions.iter() {
        assert_eq!(partition.isr, partition.replicas);
        assert_eq!(partition.leader, partition.replicas.first().copied());
    }
    let config = world.image.topic_config(at.topic);
    assert_eq!((config.min_insync_replicas, config.retention_ms), (2, None));
}

#[test]
fn the_reply_names_topic_batch_and_partitions() {
    let mut world = World::of(3);
    let created = world.execute(create("t", 2, 3, &[])).expect("created");
    let id = world.image.topics.by_name("t").expect("live").id;
    assert_eq!((created.topic_id, created.batch_no), (convert::topic_id_bytes(id), world.image.batch_no.0));
    assert_eq!(created.partitions.len(), 2);
}

#[test]
fn the_default_replication_factor_is_that_of_the_cluster() {
    let mut world = World::of(4);
    let at = world.topic("t", 1, 0, &[]);
    assert_eq!(world.image.topics.get(at.topic).expect("live").replication_factor, 3);
}

#[test]
fn errors_about_counts_name_field_value_and_limit() {
    let mut world = World::of(2);
    refused(&mut world, create("t", 0, 1, &[]), ErrorCode::InvalidPartitions, "partitions", "0");
    refused(&mut world, create("t", 10_001, 1, &[]), ErrorCode::InvalidPartitions, "partitions", "10001");
    refused(&mut world, create("t", 1, 3, &[]), ErrorCode::InvalidReplication, "replicas", "3");
    refused(&mut world, create("t", 1, 33, &[]), ErrorCode::InvalidReplication, "replicas", "33");
}

#[test]
fn fenced_brokers_get_replicas_only_if_too_few_are_active() {
    let mut world = World::of(4);
    world.kill(&[3]);
    let at = world.topic("t", 8, 3, &[]);
    let topic = world.image.topics.get(at.topic).expect("live");
    assert!(topic.partitions.iter().all(|p| !p.replicas.contains(&b(3)) && p.isr == p.replicas));
    let at = world.topic("wide", 8, 4, &[("min.insync.replicas", "2")]);
    let topic = world.image.topics.get(at.topic).expect("live");
    assert!(topic.partitions.iter().all(|p| p.replicas.len() == 4 && p.leader.is_some_and(|l| p.isr.contains(&l))));
    assert!(topic.partitions.iter().all(|p| p.isr.len() == 3 && !p.isr.contains(&b(3))));
}

#[test]
fn a_topic_can_be_created_and_extended_while_a_broker_is_away() {
    let mut world = World::of(3);
    world.kill(&[3]);
    let at = world.topic("t", 1, 3, &[]);
    assert_eq!(world.roles(at).1, vec![1, 2]);
    world.execute(grow("t", 2)).expect("grown");
    world.restart(3, 2);
    world.prove(3, &[]);
    world.unfence(3);
    for partition in [0, 1] {
        world.set_isr(protocol::ids::TopicPartition { partition, ..at }, &[1, 2, 3]);
    }
}

#[test]
fn partitions_that_could_not_be_written_to_are_refused_and_the_missing_brokers_named() {
    let mut world = World::of(3);
    world.topic("old", 1, 3, &[]);
    world.kill(&[2, 3]);
    let error = world.refused(execute(create("t", 1, 3, &[])));
    assert_names(&error, ErrorCode::InvalidReplication, "replicas", "3");
    assert!(error.message.contains("needs 2 in-sync replicas") && error.message.contains("start broker "), "{error}");
    assert!(error.message.contains('2') && error.message.contains('3'), "{error}");
    assert_names(&world.refused(execute(grow("old", 2))), ErrorCode::InvalidReplication, "replicas", "3");
    world.topic("one", 1, 3, &[("min.insync.replicas", "1")]);
    let far = create("far", 1, 3, &[("min.insync.dcs", "2"), ("min.insync.replicas", "1")]);
    let error = world.refused(execute(far));
    assert!(error.message.contains("in 2 data centre(s)"), "{error}");
}

#[test]
fn one_bad_config_refuses_the_whole_topic() {
    let mut world = World::of(3);
    let bad = [
        (&[("no.such", "1")][..], "config key", "no.such"),
        (&[("flush.policy", "maybe")], "flush.policy", "maybe"),
        (&[("retention.check.interval.ms", "1000")], "config key", "retention.check.interval.ms"),
        (&[("min.insync.replicas", "0")], "min.insync.replicas", "0"),
        (&[("min.insync.dcs", "4")], "min.insync.dcs", "4"),
        (&[("segment.ms", "5000"), ("segment.ms", "6000")], "config key", "segment.ms"),
    ];
    for (configs, field, value) in bad {
        refused(&mut world, create("t", 1, 3, configs), ErrorCode::InvalidConfig, field, value);
    }
}

#[test]
fn a_default_min_isr_above_the_number_of_replicas_means_all_of_them() {
    let mut world = World::of(1);
    let at = world.topic("t", 1, 1, &[]);
    assert_eq!(world.image.durability_rule(at.topic).map(|r| r.min_replicas), Some(1));
}

#[test]
fn the_second_of_two_topics_with_one_name_is_refused() {
    let mut world = World::of(1);
    let request = create("t", 1, 1, &[]);
    let plan = world.batch(&[execute(request.clone()), create_as(5, request)]);
    assert!(plan.replies[0].is_ok());
    let error = plan.replies[1].clone().expect_err("the name is taken in the draft already");
    assert_names(&error, ErrorCode::TopicExists, "name", "t");
    assert_eq!(world.image.topics.iter().count(), 1);
}

#[test]
fn an_id_used_before_is_refused() {
    let mut world = World::of(1);
    let request = create("t", 1, 1, &[]);
    world.run(execute(request.clone())).expect("created");
    world.delete("t");
    let error = world.refused(execute(request.clone()));
    assert_eq!((error.code, error.field.as_str()), (ErrorCode::InvalidRequest, "topic_id"));
    world.run(create_as(6, request)).expect("the name is free again");
}

#[test]
fn a_dry_run_changes_nothing_and_gives_the_same_reply() {
    let mut world = World::of(3);
    let before = world.image.clone();
    let only = wire::CreateTopicRequest { validate_only: true, ..create("t", 3, 3, &[]) };
    let response = world.execute(only).expect("it could be created");
    assert_eq!((response.partitions.len(), response.batch_no), (3, before.batch_no.0));
    assert_eq!(world.image, before);
    let bad = wire::CreateTopicRequest { validate_only: true, ..create("t", 3, 4, &[]) };
    refused(&mut world, bad, ErrorCode::InvalidReplication, "replicas", "4");
}

#[test]
fn partitions_can_be_added_but_not_removed() {
    let mut world = World::of(3);
    let at = world.topic("t", 2, 3, &[]);
    let partitions = |world: &World| -> Vec<Partition> {
        world.image.topics.get(at.topic).expect("live").partitions.iter().cloned().collect()
    };
    let old = partitions(&world);
    world.execute(grow("t", 5)).expect("grown");
    assert_eq!(partitions(&world)[..2], old[..]);
    assert_eq!(partitions(&world).len(), 5);
    for total in [5, 4, 0, 10_001] {
        let error = world.refused(execute(grow("t", total)));
        assert_names(&error, ErrorCode::InvalidPartitions, "partitions", &total.to_string());
    }
}

/// A list of replicas for each partition.
fn assigned(lists: &[&[u32]]) -> Vec<wire::Assignment> {
    lists.iter().map(|ids| wire::Assignment { replicas: ids.to_vec() }).collect()
}

fn replicas_of(world: &World, topic: &str) -> Vec<Vec<BrokerId>> {
    let topic = world.image.topics.by_name(topic).expect("live");
    topic.partitions.iter().map(|p| p.replicas.clone()).collect()
}

#[test]
fn a_topic_is_placed_as_the_request_says() {
    let mut world = World::of(4);
    let placed = |lists: &[&[u32]]| wire::CreateTopicRequest { assignments: assigned(lists), ..create("t", 0, 0, &[]) };
    let impossible: [&[&[u32]]; 5] = [&[&[1, 2], &[3]], &[&[1, 1]], &[&[1, 9]], &[&[]], &[&[1, 2], &[]]];
    for bad in impossible {
        let error = world.refused(execute(placed(bad)));
        assert_eq!((error.code, error.field.as_str()), (ErrorCode::InvalidReplication, "assignments"), "{bad:?}");
    }
    let both = wire::CreateTopicRequest { partitions: 2, ..placed(&[&[1, 2], &[2, 1]]) };
    refused(&mut world, both, ErrorCode::InvalidRequest, "assignments", "2 partitions");
    world.execute(placed(&[&[4, 2], &[3, 4]])).expect("created");
    assert_eq!(replicas_of(&world, "t"), [bs(&[4, 2]), bs(&[3, 4])]);
    assert_eq!(world.image.topics.by_name("t").map(|t| t.replication_factor), Some(2));

    let more =
        |total, lists: &[&[u32]]| wire::CreatePartitionsRequest { assignments: assigned(lists), ..grow("t", total) };
    let impossible: [(u32, &[&[u32]]); 4] =
        [(3, &[&[1, 2], &[2, 1]]), (4, &[&[1, 2]]), (3, &[&[1]]), (3, &[&[1, 2, 3]])];
    for (total, bad) in impossible {
        let error = world.refused(execute(more(total, bad)));
        assert_eq!((error.code, error.field.as_str()), (ErrorCode::InvalidReplication, "assignments"), "{bad:?}");
    }
    world.execute(more(3, &[&[1, 3]])).expect("grown");
    assert_eq!(replicas_of(&world, "t")[2], bs(&[1, 3]));
}

#[test]
fn nobody_deletes_or_grows_an_internal_topic_or_lets_its_records_expire() {
    let mut world = World::of(3);
    let at = world.topic(OFFSETS_TOPIC, 2, 3, &[]);
    let config = world.image.topic_config(at.topic);
    assert_eq!((config.retention_ms, config.retention_bytes), (None, None));
    assert_names(&world.refused(execute(delete(OFFSETS_TOPIC))), ErrorCode::InvalidName, "name", OFFSETS_TOPIC);
    assert_names(&world.refused(execute(grow(OFFSETS_TOPIC, 3))), ErrorCode::InvalidName, "topic", OFFSETS_TOPIC);
    let change = |set: &[(&str, &str)], unset: &[&str]| {
        execute(configs(wire::ResourceKind::ResourceTopic, OFFSETS_TOPIC, set, unset))
    };
    let expire = change(&[("retention.ms", "1000")], &[]);
    assert_names(&world.refused(expire), ErrorCode::InvalidConfig, "retention.ms", "1000");
    let unset = change(&[], &["retention.bytes"]);
    assert_names(&world.refused(unset), ErrorCode::InvalidConfig, "retention.bytes", "unset");
    world.run(change(&[("segment.bytes", "20000"), ("retention.ms", "-1")], &[])).expect("harmless");
}

#[test]
fn deleting_a_topic_frees_its_name_and_keeps_its_data() {
    let mut world = World::of(1);
    let at = world.topic("t", 1, 1, &[]);
    let deleted = world.execute(delete("t")).expect("deleted");
    assert_eq!(deleted.topic_id, convert::topic_id_bytes(at.topic));
    assert!(world.image.topics.by_name("t").is_none());
    assert!(world.image.topics.get(at.topic).is_some_and(|t| !t.is_live()));
    assert_names(&world.refused(execute(delete("t"))), ErrorCode::UnknownTopic, "topic", "t");
}

#[test]
fn leaders_of_topics_with_one_partition_are_spread_evenly() {
    let mut world = World::of(3);
    let topics: Vec<_> = (0..60).map(|n| world.topic(&format!("single{n}"), 1, 3, &[])).collect();
    for broker in 1..=3 {
        let led = topics.iter().filter(|at| world.partition(**at).leader == Some(b(broker))).count();
        assert!((19..=21).contains(&led), "broker {broker} leads {led} of 60");
    }
    // A broker that was away leads nothing. It will get its leaderships back, so it gets no more new ones than the
    // others.
    world.kill(&[2]);
    world.unfence(2);
    topics.iter().for_each(|at| world.set_isr(*at, &[1, 2, 3]));
    assert_eq!(world.image.topics.led_count(b(2)), 0);
    let all: Vec<_> = (60..90).map(|n| world.topic(&format!("single{n}"), 1, 3, &[])).chain(topics).collect();
    for broker in 1..=3 {
        let preferred = all.iter().filter(|at| world.partition(**at).replicas[0] == b(broker)).count();
        assert!((29..=31).contains(&preferred), "broker {broker} is preferred by {preferred} of 90");
    }
}

#[test]
fn a_deletion_by_id_spares_a_newer_topic_of_the_same_name() {
    let mut world = World::of(1);
    let by_id = |id| wire::DeleteTopicRequest { topic_id: convert::topic_id_bytes(id), ..delete("t") };
    let old = world.topic("t", 1, 1, &[]).topic;
    world.execute(by_id(old)).expect("it has that id");
    world.run(create_as(77, create("t", 1, 1, &[]))).expect("the name is free");
    assert_eq!(world.refused(execute(by_id(old))).code, ErrorCode::UnknownTopic);
}
