//! Raising `metadata.version`.

use super::*;
use crate::decide::command::{Command, Execute, Reply};
use crate::decide::tests::world::{World, asked};
use protocol::rpc::commands::AdminOutcome;

fn controllers(highest: [u32; 3]) -> Vec<wire::NodeSupport> {
    let member = |(id, highest)| wire::NodeSupport { controller: true, id, highest, runs: highest > 0 };
    (1..).zip(highest).map(member).collect()
}

fn request(version: u32) -> wire::UpgradeClusterRequest {
    wire::UpgradeClusterRequest { version, leave_behind: false, dry_run: false }
}

/// The command while the controllers support these versions. 0: it does not answer.
fn command(request: wire::UpgradeClusterRequest, highest: [u32; 3]) -> Command {
    Command::Execute(Box::new(Execute { controllers: controllers(highest), ..asked(request) }))
}

/// A cluster at version 1 with brokers of this release.
fn old(brokers: u32) -> World {
    let mut world = World::formed(1);
    (1..=brokers).for_each(|id| world.start(id, "eu/dc1/r1", 1));
    world
}

/// The same with a second broker that supports version 1 only.
fn mixed() -> World {
    let mut world = old(1);
    let mut old = world.registration(2, 1);
    old.max_metadata_version = 1;
    world.run(Command::Register(Box::new(old))).expect("registered");
    world.prove(2, &[]);
    world.unfence(2);
    world
}

/// The versions before and afterwards.
fn upgraded(reply: Result<Reply, ApiError>) -> (u32, u32) {
    let Ok(Reply::Executed(AdminOutcome::UpgradeCluster(response))) = reply else { panic!("{reply:?}") };
    (response.before, response.version)
}

#[test]
fn the_highest_version_that_every_node_supports_is_finalized() {
    let mut world = old(2);
    let dry = wire::UpgradeClusterRequest { dry_run: true, ..request(0) };
    assert_eq!(upgraded(world.run(command(dry, [2; 3]))), (1, 2));
    assert_eq!(world.image.cluster.metadata_version, 1, "a dry run changes nothing");
    assert_eq!(upgraded(world.run(command(request(0), [2; 3]))), (1, 2));
    assert_eq!(world.image.cluster.metadata_version, 2);
    let batch = world.image.batch_no;
    assert_eq!(upgraded(world.run(command(request(0), [2; 3]))), (2, 2));
    assert_eq!(world.image.batch_no, batch, "nothing was left to write");
    for (version, why) in [(1, "it cannot be lowered"), (65_536, "no node knows it")] {
        let error = world.refused(command(request(version), [2; 3]));
        assert_eq!((error.code, error.value), (ErrorCode::UnsupportedVersion, version.to_string()), "{why}");
    }
}

#[test]
fn one_old_or_silent_node_holds_the_version_back_and_is_named() {
    let cases = [
        (old(1), [2, 1, 2], "controller 2 (up to 1)"),
        (old(1), [2, 0, 2], "controller 2 (it does not answer)"),
        (mixed(), [2; 3], "broker 2 (up to 1)"),
    ];
    for (mut world, highest, named) in cases {
        assert_eq!(upgraded(world.run(command(request(0), highest))), (1, 1), "{named}");
        let error = world.refused(command(request(2), highest));
        assert!(error.code == ErrorCode::UnsupportedVersion && error.message.contains(named), "{error}");
        assert_eq!(world.image.cluster.metadata_version, 1);
    }
}

#[test]
fn only_nodes_that_are_not_running_can_be_left_behind() {
    let mut world = mixed();
    let without = wire::UpgradeClusterRequest { leave_behind: true, ..request(2) };
    let error = world.refused(command(without, [2, 0, 2]));
    assert!(error.message.contains("broker 2 (up to 1)") && !error.message.contains("controller"), "{error}");
    world.kill(&[2]);
    assert_eq!(upgraded(world.run(command(without, [2, 0, 2]))), (1, 2));
    let mut back = world.registration(2, 2);
    back.max_metadata_version = 1;
    let error = world.refused(Command::Register(Box::new(back)));
    assert_eq!(error.code, ErrorCode::UnsupportedVersion, "the old release cannot return");
}
