//! Deleted topics can be restored.

use crate::program;
use deploy::dev::layout::NodeName;
use integration_tests::kit::{Options, TestCluster};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// A restored topic must have leaders within this time.
const RESTORED_WITHIN: Duration = Duration::from_secs(5);

#[test]
fn a_deleted_topic_can_be_restored_after_all_brokers_restarted() {
    let cluster = TestCluster::start(program(), &Options::default());
    let create = ["topic", "create", "orders", "--partitions", "6", "--replicas", "3", "--config", "retention.ms=-1"];
    cluster.run(&create);
    cluster.produce("orders", 0..2_000);
    cluster.run("topic delete orders --yes");
    for broker in [1, 2, 3].map(NodeName::broker) {
        cluster.kill(broker);
        cluster.start_nodes(&[broker]);
    }
    // The old name is in use again.
    cluster.run("topic create orders --partitions 1 --replicas 3");
    let listed = cluster.json("topic list --deleted");
    assert_eq!((&listed["topics"][0]["name"], &listed["topics"][0]["restorable"]), (&"orders".into(), &true.into()));

    let began = Instant::now();
    cluster.run("topic restore orders --as orders-again");
    assert!(began.elapsed() < RESTORED_WITHIN, "restored after {:?}", began.elapsed());
    assert_eq!(cluster.consume("orders-again"), (0..2_000).collect());
    let described = cluster.run("topic describe orders-again");
    assert!(described.contains("retention.ms=-1"), "{described}");
    cluster.produce("orders-again", 2_000..2_100);
    assert_eq!(cluster.consume("orders-again"), (0..2_100).collect());
    assert_eq!(cluster.consume("orders"), BTreeSet::new());
}
