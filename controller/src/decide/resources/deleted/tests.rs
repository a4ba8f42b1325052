//! Deleted topics: restoring them, and giving them up.

use super::*;
use crate::decide::batch::{run_batch, run_on_full_disk};
use crate::decide::command::{Command, Execute, Now};
use crate::decide::sessions::{ClockOwner, Sessions};
use crate::decide::tests::world::*;
use protocol::ids::{LeaderEpoch, TopicPartition};
use protocol::metadata::record::{MetadataVersionFinalized, PartitionsChanged};
use protocol::metadata::topics::TopicState;

impl World {
    fn restore(&mut self, topic: &str) -> Vec<u32> {
        let request = wire::RestoreTopicRequest { topic: topic.to_owned(), ..Default::default() };
        self.execute(request).expect("restored").unproved
    }

    fn epoch_of(&self, at: TopicPartition) -> LeaderEpoch {
        self.partition(at).leader_epoch
    }

    fn state(&self, at: TopicPartition) -> Option<TopicState> {
        self.image.topics.get(at.topic).map(|t| t.state)
    }
}

/// `delete.grace.ms` by default.
const GRACE_MS: u64 = 86_400_000;

fn restore(topic: &str) -> Command {
    execute(wire::RestoreTopicRequest { topic: topic.to_owned(), ..Default::default() })
}

#[test]
fn a_restored_topic_has_its_configs_and_leaders_in_new_epochs() {
    let mut world = World::of(3);
    let at = world.topic("t", 4, 3, &[("retention.ms", "-1")]);
    let before = world.epoch_of(at);
    world.delete("t");
    assert_eq!(world.restore("t"), [0_u32; 0]);
    let topic = world.image.topics.by_name("t").expect("live");
    assert_eq!((topic.id, topic.partitions.len()), (at.topic, 4));
    for partition in topic.partitions.iter() {
        assert!(partition.leader.is_some() && partition.isr.len() == 3, "{partition:?}");
        assert!(partition.leader_epoch > before.next(), "every leadership is new");
    }
    assert_eq!(world.image.topic_config(at.topic).retention_ms, None);
}

#[test]
fn a_broker_that_lost_its_data_while_a_topic_was_deleted_does_not_lead_it() {
    let mut world = World::of(3);
    let at = world.topic("t", 1, 3, &[]);
    world.delete("t");
    world.restart(1, 2);
    world.prove(1, &[]);
    world.unfence(1);
    world.restart(2, 2);
    world.prove(2, &[at]);
    world.unfence(2);
    world.kill(&[3]);
    world.restore("t");
    [2, 3].into_iter().for_each(|id| world.report_end(at, id, 10));
    let (leader, isr, _) = world.roles(at);
    assert_eq!((leader, isr), (Some(2), vec![2]), "1 lacks the data, 3 is fenced");
    // Without broker 2 there is no candidate left.
    world.kill(&[2, 3]);
    assert_eq!(world.roles(at).0, None);
}

#[test]
fn a_restart_can_be_proved_after_the_topic_was_restored() {
    for proved in [true, false] {
        let mut world = World::of(3);
        let at = world.topic("t", 1, 3, &[("min.insync.replicas", "3")]);
        world.delete("t");
        world.restart(1, 2);
        world.restore("t");
        assert_eq!(world.roles(at).2, [1], "eligible until its proof is processed");
        world.prove(1, &[at][..usize::from(proved)]);
        world.unfence(1);
        world.kill(&[2, 3]);
        [1, 2].into_iter().for_each(|id| world.report_end(at, id, 10));
        assert_eq!(world.roles(at).0, proved.then_some(1));
    }
}

#[test]
fn a_topic_is_restored_without_replicas_on_removed_brokers_if_others_are_left() {
    let mut world = World::of(3);
    let at = world.topic("t", 1, 3, &[]);
    let alone = world.topic("alone", 1, 1, &[]);
    let host = world.partition(alone).replicas[0].0;
    world.delete("t");
    world.delete("alone");
    world.kill(&[host]);
    let gone = BrokerRef { broker: b(host), epoch: world.epoch(host) };
    world.apply(vec![Fact::BrokerRemoved(gone)]);
    world.sessions.progress = Default::default();
    world.work();
    assert_names(&world.refused(restore("alone")), ErrorCode::InvalidRequest, "topic", "alone/0");
    // A new broker with the same id has none of the data.
    world.start(host, "eu/dc1/r1", 9);
    world.restore("t");
    let partition = world.partition(at);
    assert!(!partition.isr.contains(&b(host)) && partition.leader.is_some_and(|l| l != b(host)), "{partition:?}");
}

#[test]
fn topics_deleted_at_metadata_version_1_need_an_unclean_election() {
    let mut world = World::formed(1);
    for id in 1..=3 {
        world.start(id, "eu/dc1/r1", 1);
    }
    let at = world.topic("t", 2, 3, &[]);
    world.delete("t");
    let error = world.refused(restore("t"));
    assert_names(&error, ErrorCode::UnsupportedVersion, "metadata.version", "1");
    assert!(error.limit.contains("seawall cluster upgrade"), "{error:?}");
    world.apply(vec![Fact::MetadataVersionFinalized(MetadataVersionFinalized { version: 2 })]);
    assert_eq!(world.restore("t"), [0, 1]);
    assert_eq!(world.roles(at), (None, vec![], vec![]));
}

#[test]
fn a_topic_gets_no_other_name_while_a_replica_may_have_missed_its_deletion() {
    let mut world = World::of(3);
    world.topic("t", 1, 3, &[]);
    world.delete("t");
    let renamed = wire::RestoreTopicRequest { topic: "t".to_owned(), new_name: "u".to_owned(), ..Default::default() };
    world.listen(100, &[2, 3]);
    let error = world.refused(execute(renamed.clone()));
    assert!(error.code == ErrorCode::Overloaded && error.message.contains("broker 1"), "{error:?}");
    world.sessions.last_deletion = Default::default();
    world.sessions.takeover(&world.image, world.mono);
    assert_eq!(world.refused(execute(renamed.clone())).code, ErrorCode::Overloaded, "also at the next controller");
    world.listen(100, &[1]);
    world.execute(renamed).expect("restored");
}

#[test]
fn a_topic_gets_no_other_name_while_an_observer_may_have_missed_its_deletion() {
    let mut world = World::of(2);
    let at = world.topic("t", 1, 1, &[]);
    let replica = world.partition(at).replicas[0].0;
    let change = PartitionChange { observers: Some(vec![BrokerId(3 - replica)]), ..PartitionChange::default() };
    world.apply(vec![Fact::PartitionsChanged(PartitionsChanged { topic: at.topic, changes: vec![change] })]);
    world.delete("t");
    world.listen(100, &[replica]);
    let renamed = wire::RestoreTopicRequest { topic: "t".to_owned(), new_name: "u".to_owned(), ..Default::default() };
    assert_eq!(world.refused(execute(renamed)).code, ErrorCode::Overloaded);
}

#[test]
fn taken_unknown_and_ambiguous_names_are_refused() {
    let mut world = World::of(1);
    assert_names(&world.refused(restore("t")), ErrorCode::UnknownTopic, "topic", "t");
    let first = world.topic("t", 1, 1, &[]);
    assert_names(&world.refused(restore("t")), ErrorCode::UnknownTopic, "topic", "t");
    world.delete("t");
    let second = topic_id(77);
    world.run(create_as(77, create("t", 1, 1, &[]))).expect("created");
    assert_names(&world.refused(restore("t")), ErrorCode::TopicExists, "name", "t");
    let renamed = wire::RestoreTopicRequest { topic: "t".to_owned(), new_name: "old".to_owned(), ..Default::default() };
    world.catch_up();
    world.execute(renamed).expect("restored");
    assert_eq!(world.image.topics.by_name("old").expect("live").id, first.topic);
    world.delete("old");
    world.delete("t");
    world.restore("old");
    world.run(create_as(78, create("t", 1, 1, &[]))).expect("created");
    world.delete("t");
    let error = world.refused(restore("t"));
    assert_names(&error, ErrorCode::InvalidRequest, "topic", "t");
    assert!(error.limit.contains(&second.to_string()), "{error:?}");
    world.restore(&second.to_string());
    assert_eq!(world.image.topics.by_name("t").expect("live").id, second);
}

#[test]
fn topics_deleted_first_are_given_up_first_when_a_disk_is_short_of_space() {
    let mut world = World::of(3);
    let deleted: Vec<_> = (0..4).map(|n| world.topic(&format!("t{n}"), 1, 3, &[])).collect();
    for n in [2, 0, 1, 3] {
        world.mono += 1;
        world.delete(&format!("t{n}"));
    }
    world.pass(2 * ROOM_CHECK_MS, &[1, 2, 3]);
    assert!(deleted.iter().all(|at| matches!(world.state(*at), Some(TopicState::Deleted { .. }))));
    world.sessions.on_disk_room(b(2), true);
    world.work();
    let is_gone = |world: &World, at: &TopicPartition| matches!(world.state(*at), Some(TopicState::Discarded { .. }));
    let gone = |world: &World| deleted.iter().map(|at| is_gone(world, at)).collect::<Vec<_>>();
    assert_eq!(gone(&world), [false, false, true, false]);
    assert_names(&world.refused(restore("t2")), ErrorCode::UnknownTopic, "topic", "t2");
    world.pass(ROOM_CHECK_MS - 100, &[1, 2, 3]);
    assert_eq!(gone(&world), [false, false, true, false], "the brokers are still removing the data");
    world.pass(200, &[1, 2, 3]);
    assert_eq!(gone(&world), [true, true, true, false], "one topic was not enough");
    world.sessions.on_disk_room(b(2), false);
    world.pass(2 * ROOM_CHECK_MS, &[1, 2, 3]);
    assert_eq!(gone(&world), [true, true, true, false]);
}

#[test]
fn only_the_deleted_topics_that_a_short_broker_offers_are_discarded() {
    let mut world = World::of(3);
    let deleted: Vec<_> = (0..3).map(|n| world.topic(&format!("t{n}"), 1, 3, &[])).collect();
    for n in 0..3 {
        world.mono += 1;
        world.delete(&format!("t{n}"));
    }
    let mut gone_after = |broker, is_short, offer: Option<&[usize]>| {
        world.sessions.on_disk_room(b(broker), is_short);
        world.sessions.on_discardable(b(broker), offer.map(|offer| offer.iter().map(|n| deleted[*n].topic).collect()));
        world.pass(3 * ROOM_CHECK_MS, &[1, 2, 3]);
        Vec::from_iter(deleted.iter().map(|at| matches!(world.state(*at), Some(TopicState::Discarded { .. }))))
    };
    assert_eq!(gone_after(1, false, Some(&[0])), [false; 3], "it has room");
    assert_eq!(gone_after(2, true, Some(&[])), [false; 3], "it would keep all logs");
    assert_eq!(gone_after(2, true, Some(&[1])), [false, true, false], "although it stays short");
    assert_eq!(gone_after(3, true, Some(&[2])), [false, true, true]);
    assert_eq!(gone_after(1, true, None), [true; 3], "a broker of an earlier release");
}

#[test]
fn a_dead_brokers_disk_costs_no_deleted_topic() {
    let mut world = World::of(3);
    let at = world.topic("t", 1, 3, &[]);
    world.sessions.on_disk_room(b(3), true);
    world.kill(&[3]);
    world.delete("t");
    world.pass(timers().session_timeout_ms, &[1, 2]);
    assert!(matches!(world.state(at), Some(TopicState::Deleted { .. })));
}

/// On a controller whose disk was replaced by an old copy, a topic may look deleted although it was restored since.
#[test]
fn a_new_controller_purges_nothing_before_it_certainly_has_every_change() {
    for confirmed in [true, false] {
        let mut world = World::of(1);
        let at = world.topic("t", 1, 1, &[]);
        world.delete("t");
        world.sessions.step_down();
        world.mono += GRACE_MS;
        world.sessions.takeover(&world.image, world.mono);
        world.sessions.on_disk_room(b(1), true);
        world.work();
        assert!(matches!(world.state(at), Some(TopicState::Deleted { .. })), "neither for its space nor for its age");
        if confirmed {
            world.beat(world.heartbeat(1));
        } else {
            world.mono += timers().session_timeout_ms;
        }
        world.work();
        assert_eq!(world.state(at), None, "a broker has confirmed its history: {confirmed}");
    }
}

#[test]
fn a_controller_with_a_wrong_clock_neither_purges_early_nor_records_wrong_dates() {
    let mut world = World::of(3);
    let at = world.topic("t", 1, 3, &[]);
    let right = world.now();
    let delete = Command::Execute(Box::new(Execute { at_ms: 0, ..asked(delete("t")) }));
    let plan = run_batch(&world.image, &mut world.sessions, Now { wall: 0, ..right }, &[delete]);
    world.apply(plan.facts);
    world.sessions.batch_finished(true);
    assert_eq!(world.state(at), Some(TopicState::Deleted { at_ms: right.wall }), "not in 1970");
    let ahead = Now { mono: right.mono + PURGE_CHECK_MS, wall: right.wall + 2 * GRACE_MS };
    let plan = run_batch(&world.image, &mut world.sessions, ahead, &[Command::Tick]);
    assert_eq!((plan.facts, plan.more), (Vec::new(), false));
    // A controller that knows no other clock purges nothing.
    world.sessions = Sessions::new(timers());
    world.sessions.takeover(&world.image, world.mono);
    let later = Now { mono: ahead.mono + timers().session_timeout_ms, ..ahead };
    let plan = run_batch(&world.image, &mut world.sessions, later, &[Command::Tick]);
    assert!(!plan.facts.iter().any(|fact| matches!(fact, Fact::TopicPurged(_))), "{:?}", plan.facts);
}

/// Of two clocks either may be wrong. The deletion gets the later date, so that the topic is not purged too early.
#[test]
fn a_clock_that_is_ahead_does_not_delay_a_purge() {
    let mut world = World::of(1);
    let at = world.topic("t", 1, 1, &[]);
    let ahead = world.now().wall + 365 * GRACE_MS;
    world.sessions.on_clock(ClockOwner::Broker(b(1)), ahead, world.mono);
    world.delete("t");
    assert_eq!(world.state(at), Some(TopicState::Deleted { at_ms: ahead }));
    // By now the controller has seen it.
    world.mono += PURGE_CHECK_MS;
    world.work();
    world.mono += GRACE_MS - 2 * PURGE_CHECK_MS;
    world.work();
    assert_eq!(world.state(at), Some(TopicState::Deleted { at_ms: ahead }), "its grace time has not ended");
    world.mono += 2 * PURGE_CHECK_MS;
    world.work();
    assert_eq!(world.state(at), None);
}

#[test]
fn on_a_full_disk_only_deletions_of_topics_are_written() {
    let mut world = World::of(3);
    let at = world.topic("t", 1, 3, &[]);
    world.sessions.on_disk_room(b(1), true);
    let full = ApiError::new(ErrorCode::DiskFull, "full");
    let commands = [execute(create("u", 1, 1, &[])), execute(delete("t")), Command::Tick];
    let now = world.now();
    let plan = run_on_full_disk(&world.image, &mut world.sessions, now, &commands, &full);
    assert_eq!(plan.replies[0], Err(full));
    assert!(plan.replies[1].is_ok() && plan.replies[2].is_ok());
    let [deletion @ .., Fact::ClockRead(_)] = &plan.facts[..] else { panic!("{:?}", plan.facts) };
    assert!(deletion.iter().all(Fact::frees_room), "{deletion:?}");
    world.apply(plan.facts);
    assert!(matches!(world.state(at), Some(TopicState::Discarded { .. })), "its space is needed at once");
}

#[test]
fn a_topic_is_not_restored_for_readers_whom_it_had_refused() {
    use access::Change::{AclAdded, AclRemoved};
    use access::Effect::{Allow, Deny};
    use protocol::metadata::{record::ConfigSet, snapshot};
    let acl = |user: &str, effect| {
        let (resource, kind) = (access::ResourceType::Topic, access::PatternType::Prefixed);
        let (pattern, principal) =
            (access::Pattern { resource, kind, name: "wa".into() }, access::Principal::user(user));
        access::Acl { pattern, principal, host: access::Host::Any, operation: access::Operation::Read, effect }
    };
    let switch_on = |key: &str| {
        Fact::ConfigSet(ConfigSet { resource: ConfigResource::Cluster, key: key.into(), value: "true".into() })
    };
    for (before, widening, cure, reader) in [
        (vec![acl("ann", Allow)], AclRemoved(acl("ann", Allow)), acl("ann", Allow), "any user"),
        (vec![acl("ann", Allow)], AclAdded(acl("bob", Allow)), acl("bob", Deny), "User:bob"),
        (vec![acl("*", Allow), acl("bob", Deny)], AclRemoved(acl("bob", Deny)), acl("bob", Deny), "User:bob"),
    ] {
        let mut world = World::of(1);
        world.topic("wages", 1, 1, &[]);
        world.apply(["authorization.enable", "allow.everyone.if.no.acl.found"].map(switch_on).into());
        world.apply(before.into_iter().map(AclAdded).map(Fact::AccessChanged).collect());
        world.delete("wages");
        world.apply(vec![Fact::AccessChanged(widening)]);
        world.image = snapshot::decode([&snapshot::encode(&world.image).concat()]).expect("it was just written");
        let error = world.refused(restore("wages"));
        assert!(error.code == ErrorCode::RefusedBySafetyRule && error.limit.contains(reader), "{error:?}");
        let accepting =
            wire::RestoreTopicRequest { topic: "wages".into(), allow_wider_access: true, ..Default::default() };
        let plan = run_batch(&world.image, &mut world.sessions.clone(), world.now(), &[execute(accepting)]);
        assert!(plan.replies[0].is_ok());
        world.apply(vec![Fact::AccessChanged(AclAdded(cure))]);
        world.restore("wages");
    }
}
