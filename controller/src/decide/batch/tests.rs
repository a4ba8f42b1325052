//! Batches: order, limits, and refused commands.

use super::*;
use crate::decide::command::{AlterPartitions, ProveRestart};
use crate::decide::tests::world::{World, b, configs, create, delete, execute};
use protocol::rpc::commands::AdminOutcome;
use protocol::rpc::pb::admin::v1::{CreateTopicRequest, ResourceKind};

#[test]
fn later_commands_see_earlier_ones_and_replies_keep_their_order() {
    let mut world = World::of(1);
    let gone = || execute(delete("t"));
    let commands = [gone(), execute(create("t", 1, 1, &[])), gone(), Command::Tick, gone()];
    let plan = world.batch(&commands);
    let fine: Vec<_> = plan.replies.iter().map(Result::is_ok).collect();
    assert_eq!(fine, vec![false, true, true, true, false]);
    assert!(world.image.topics.by_name("t").is_none());
}

#[test]
fn a_refused_command_leaves_no_fact_behind() {
    let mut world = World::of(3);
    let half = create("t", 1, 3, &[("retention.ms", "5"), ("min.insync.dcs", "4")]);
    let plan = world.batch(&[execute(half)]);
    assert!(plan.replies[0].is_err());
    assert_eq!(plan.facts, vec![], "the topic was refused after its first facts");
}

/// Ten brokers with ids of five bytes each, so that few partitions make large facts.
fn wide() -> World {
    let mut world = World::empty();
    (0..10).for_each(|n| world.start(300_000_000 + n, &format!("eu/dc{}/r1", n % 3), 1));
    world
}

#[test]
fn commands_that_do_not_fit_wait_in_order() {
    let mut world = wide();
    let big: Vec<_> = (0..3).map(|n| execute(create(&format!("t{n}"), 4_900, 10, &[]))).collect();
    let plan = world.batch(&big);
    assert!(plan.more && plan.replies.len() == 1 && plan.replies[0].is_ok(), "{} of 3", plan.replies.len());
    assert_eq!(world.image.topics.iter().count(), 1);
    let rest = world.batch(&big[1..]);
    assert!(rest.replies.len() == 1 && rest.replies[0].is_ok(), "the second command comes first in the next batch");
}

#[test]
fn a_command_too_large_for_any_batch_is_refused() {
    let mut world = wide();
    let error = world.refused(execute(create("t", 10_000, 10, &[])));
    assert_eq!((error.code, error.field.as_str()), (ErrorCode::InvalidRequest, "request"));
    assert!(error.limit.contains(&BATCH_FACT_BYTES_MAX.to_string()));
}

#[test]
fn the_number_of_commands_in_a_batch_is_limited() {
    let mut world = World::of(1);
    let plan = world.batch(&vec![Command::Tick; COMMANDS_MAX + 10]);
    assert_eq!((plan.replies.len(), plan.more), (COMMANDS_MAX, true));
}

#[test]
fn a_batch_creates_and_deletes_a_limited_number_of_partitions() {
    let mut world = World::of(1);
    let half = u32::try_from(COMMAND_PARTITIONS_MAX / 2).expect("small");
    let creations = ["a", "b", "c"].map(|name| execute(create(name, half, 1, &[])));
    let deletions = ["a", "b", "c"].map(|name| execute(delete(name)));
    for commands in [creations, deletions] {
        let plan = world.batch(&commands);
        assert_eq!((plan.replies.len(), plan.more), (2, true));
        let rest = world.batch(&commands[2..]);
        assert!(plan.replies.iter().chain(&rest.replies).all(Result::is_ok));
    }
    assert_eq!(world.image.topics.deleted().count(), 3);
}

#[test]
fn commands_that_a_full_disk_refuses_count_towards_the_partitions_of_a_batch() {
    let mut world = World::of(1);
    let half = u32::try_from(COMMAND_PARTITIONS_MAX / 2).expect("small");
    let commands = ["a", "b", "c"].map(|name| execute(create(name, half, 1, &[])));
    let (now, full) = (world.now(), ApiError::new(ErrorCode::DiskFull, "full"));
    let plan = run_on_full_disk(&world.image, &mut world.sessions, now, &commands, &full);
    assert_eq!((plan.replies, plan.more), (vec![Err(full); 2], true));
}

#[test]
fn the_first_batch_of_a_controller_begins_a_tenure_without_a_backup_and_on_a_full_disk_too() {
    let mut world = World::of(1);
    world.topic("t", 1, 1, &[]);
    assert_eq!(world.image.backup.tenures.len(), 1);
    world.sessions.takeover(&world.image, world.mono);
    let (now, full) = (world.now(), ApiError::new(ErrorCode::DiskFull, "full"));
    let plan = run_on_full_disk(&world.image, &mut world.sessions, now, &[execute(delete("t"))], &full);
    assert!(fits_on_full_disk(&plan.facts));
    world.apply(plan.facts);
    assert_eq!(world.image.backup.tenures.len(), 2);
}

#[test]
fn requests_of_brokers_in_one_batch_name_a_limited_number_of_partitions() {
    let mut world = World::of(1);
    let at = world.topic("t", 1, 1, &[]);
    let (broker, epoch, half) = (b(1), world.epoch(1), COMMAND_PARTITIONS_MAX / 2);
    let proposals = AlterPartitions { broker, epoch, partitions: vec![world.proposal(at, &[1]); half] };
    let proof = ProveRestart { broker, epoch, proved: vec![at; half], last: true };
    for command in [Command::AlterPartitions(proposals), Command::ProveRestart(proof)] {
        let plan = world.batch(&vec![command; 3]);
        assert_eq!((plan.replies.len(), plan.more), (2, true));
    }
}

#[test]
fn the_number_of_expensive_commands_that_write_nothing_is_limited() {
    let mut world = World::of(3);
    let validate = execute(CreateTopicRequest { validate_only: true, ..create("t", 100, 3, &[]) });
    let refused = execute(create("t", 100, 3, &[("min.insync.dcs", "4")]));
    let commands: Vec<_> = (0..20).flat_map(|_| [validate.clone(), Command::Tick, refused.clone()]).collect();
    let plan = world.batch(&commands);
    assert!(plan.more && plan.facts.is_empty());
    let expensive = commands.iter().take(plan.replies.len()).filter(|c| c.may_scan_many_partitions()).count();
    assert_eq!(expensive, READ_ONLY_SCANS_MAX);
    let written: Vec<_> = (0..20).map(|n| execute(create(&format!("t{n}"), 1, 3, &[]))).collect();
    assert_eq!(world.batch(&written).replies.len(), 20, "commands that write are limited by their bytes");
}

#[test]
fn commands_without_effect_write_nothing() {
    let mut world = World::of(2);
    let set = execute(configs(ResourceKind::ResourceCluster, "", &[], &[]));
    let plan = world.batch(&[set, Command::Register(Box::new(world.registration(1, 1)))]);
    assert!(plan.facts.is_empty() && plan.replies.iter().all(Result::is_ok));
}

#[test]
fn a_reply_names_the_batch_with_the_decision() {
    let mut world = World::of(1);
    let base = world.image.batch_no;
    let plan = world.batch(&[execute(create("t", 1, 1, &[]))]);
    let Ok(Reply::Executed(AdminOutcome::CreateTopic(created))) = &plan.replies[0] else { panic!("{plan:?}") };
    assert_eq!(created.batch_no, base.next().0);
    assert_eq!(world.image.batch_no, base.next());
}

#[test]
fn the_first_consumer_group_gets_its_topic_on_a_full_disk() {
    let mut world = World::of(1);
    world.topic("t", 1, 1, &[]);
    let commands = [execute(delete("t")), execute(create(OFFSETS_TOPIC, 50, 1, &[])), execute(create("u", 1, 1, &[]))];
    let (now, full) = (world.now(), ApiError::new(ErrorCode::DiskFull, "full"));
    let plan = run_on_full_disk(&world.image, &mut world.sessions, now, &commands, &full);
    assert_eq!(plan.replies.iter().map(Result::is_ok).collect::<Vec<_>>(), [true, true, false]);
    assert!(fits_on_full_disk(&plan.facts));
    world.apply(plan.facts);
    assert!(world.image.topics.by_name(OFFSETS_TOPIC).expect("created").partitions.iter().all(|p| p.leader.is_some()));
}
