//! Compacted topics, as users have them.

use crate::program;
use deploy::dev::layout::NodeName;
use integration_tests::kit::{Options, TestCluster, eventually, stderr};

/// Compacts as soon as a second has passed.
const CONFIGS: [&str; 3] = ["cleanup.policy=compact", "segment.ms=1000", "min.cleanable.dirty.ratio=0"];

/// Waits until these records are left.
fn compacted(cluster: &TestCluster, expected: &str) {
    let read = ["consume", "profiles", "--from", "earliest", "--until-end", "--format", "%o %k=%v "];
    eventually("the topic is compacted", || match cluster.try_run(&read)? {
        found if found == expected => Ok(()),
        found => Err(found),
    });
}

#[test]
fn a_compacted_topic_keeps_the_latest_record_of_each_key_also_on_a_broker_with_a_new_disk() {
    let cluster = TestCluster::start(program(), &Options::default());
    cluster.run("config set retention.check.interval.ms=100");
    let mut create = vec!["topic", "create", "profiles", "--partitions", "1", "--replicas", "3"];
    CONFIGS.iter().for_each(|config| create.extend(["--config", config]));
    cluster.run(&create);
    let write = |lines: &str| cluster.produce_lines("profiles", lines, &["--key-delimiter", ":"]);
    write("ann:1\nbob:1\nann:2\nann:3\n");
    compacted(&cluster, "1 bob=1 3 ann=3 ");
    write("bob:2\n");
    compacted(&cluster, "3 ann=3 4 bob=2 ");

    let refused = cluster.cli_with("produce profiles", b"a value without a key\n");
    assert!(!refused.status.success() && stderr(&refused).contains("no key"), "{refused:?}");

    let broker = NodeName::broker(3);
    cluster.kill(broker);
    cluster.delete_data(broker);
    cluster.format(broker, &[]);
    cluster.start_nodes(&[broker]);
    eventually("the new disk has everything", || {
        let found = cluster.try_json("topic describe profiles")?;
        let isr = &found["topics"][0]["partitions"][0]["isr"];
        if isr.as_array().is_some_and(|isr| isr.len() == 3) { Ok(()) } else { Err(found.to_string()) }
    });
    // With another one gone, the copy counts for what is read.
    cluster.stop(NodeName::broker(1));
    compacted(&cluster, "3 ann=3 4 bob=2 ");
    write("ann:4\n");
    compacted(&cluster, "4 bob=2 5 ann=4 ");
}
