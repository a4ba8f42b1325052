//! Writes a million numbered lines while a partition leader, another broker and the active controller are killed.
//! Nothing may be missing, and each key keeps its order. `SEAWALL_TEST_LINES` sets the number of lines.

use crate::lines::{Writer, leader_of};
use crate::{program, size};
use deploy::dev::layout::NodeName;
use integration_tests::cluster::{Options, TestCluster};

/// So many lines must be unsent when a node is killed, or the run proves nothing.
const UNSENT: u64 = 100_000;

#[test]
fn a_million_lines_survive_killed_nodes() {
    let lines = size("SEAWALL_TEST_LINES", 1_000_000);
    let cluster = TestCluster::start(program(), &Options::default().alone());
    let config = ["--config", "min.insync.replicas=2"];
    cluster.cli_ok(&[&["topic", "create", "job", "--partitions", "6", "--replicas", "3"][..], &config].concat());

    let writer = Writer::start(&cluster, move |number| number < lines);
    let unsent = || lines - writer.sent();
    writer.wait_until_sent(lines / 8);
    let leader = leader_of(&cluster, 0);
    kill_while_writing(&cluster, leader, unsent);
    writer.wait_until_sent(lines / 4);
    cluster.start_nodes(&[leader]);
    writer.wait_until_sent(lines / 2);
    let second = NodeName::broker(leader.id % 3 + 1);
    kill_while_writing(&cluster, second, unsent);
    writer.wait_until_sent(lines * 5 / 8);
    cluster.start_nodes(&[second]);
    let controller = cluster.active_controller();
    kill_while_writing(&cluster, controller, unsent);
    writer.wait_until_sent(lines * 7 / 8);
    cluster.start_nodes(&[controller]);

    writer.finish(&cluster);
}

fn kill_while_writing(cluster: &TestCluster, victim: NodeName, unsent: impl Fn() -> u64) {
    cluster.kill(victim);
    let left = unsent();
    eprintln!("killed {victim} with {left} lines unsent");
    assert!(left >= UNSENT, "the run is invalid: only {left} lines were unsent when {victim} died");
}
