//! Writes a million numbered lines while a partition leader, another broker and the active controller are killed.
//! Nothing may be missing, and each key keeps its order. `SEAWALL_TEST_LINES` sets the number of lines.

use crate::lines::Writer;
use crate::{program, size};
use deploy::dev::layout::NodeName;
use integration_tests::kit::{Options, TestCluster};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

#[test]
fn a_million_lines_survive_killed_nodes() {
    let lines = size("SEAWALL_TEST_LINES", 1_000_000);
    let cluster = TestCluster::start(program(), &Options::default().alone());
    let config = ["--config", "min.insync.replicas=2"];
    cluster.run(&[&["topic", "create", "job", "--partitions", "6", "--replicas", "3"][..], &config].concat());

    let end = Arc::new(AtomicU64::new(u64::MAX));
    let known_end = Arc::clone(&end);
    let writer = Writer::start(&cluster, move |number| number < known_end.load(Ordering::Relaxed));
    writer.wait_until_sent(lines / 8);
    let leader = cluster.leader_of("job", 0);
    cluster.kill(leader);
    writer.wait_until_sent(writer.sent() + lines / 8);
    cluster.start_nodes(&[leader]);
    writer.wait_until_sent(writer.sent() + lines / 8);
    let second = NodeName::broker(leader.id % 3 + 1);
    cluster.kill(second);
    writer.wait_until_sent(writer.sent() + lines / 8);
    cluster.start_nodes(&[second]);
    let controller = cluster.active_controller();
    cluster.kill(controller);
    end.store(lines.max(writer.sent() + lines / 4), Ordering::Relaxed);
    writer.wait_until_sent(writer.sent() + lines / 8);
    cluster.start_nodes(&[controller]);

    writer.finish(&cluster);
}
