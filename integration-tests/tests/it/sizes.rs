//! The largest records, through the command line, replication, recompression and compaction.

use crate::program;
use integration_tests::kit::{Options, TestCluster, eventually};

const MIB: usize = 1 << 20;

fn create(cluster: &TestCluster, topic: &str, replicas: &str, configs: &[&str]) {
    let mut create = vec!["topic", "create", topic, "--partitions", "1", "--replicas", replicas];
    create.extend(configs.iter().chain(&["max.message.bytes=2147483647"]).flat_map(|config| ["--config", *config]));
    cluster.run(&create);
}

fn lengths(cluster: &TestCluster, topic: &str) -> Vec<usize> {
    cluster.consume_lines(topic).lines().map(str::len).collect()
}

#[test]
fn the_largest_records_are_replicated_recompressed_and_compacted() {
    let cluster =
        TestCluster::start(program(), &Options { controllers: 1, brokers: 2, dcs: 1, ..Options::default() }.alone());
    cluster.run("config set retention.check.interval.ms=100");

    // The last record needs the replication credit that the large one has taken.
    create(&cluster, "replicated", "2", &["segment.bytes=1048576"]);
    cluster.produce_lines("replicated", &format!("first\n{}\nlast\n", "x".repeat(99 * MIB)), &[]);
    assert_eq!(lengths(&cluster, "replicated"), [5, 99 * MIB, 4]);

    create(&cluster, "compacted", "1", &["compression.type=zstd", "cleanup.policy=compact", "segment.ms=1000"]);
    let lines = format!("key:{}\nkey:small\n", "x".repeat(66 * MIB));
    cluster.produce_lines("compacted", &lines, &["--key-delimiter", ":"]);
    eventually("the large record is compacted away", || match lengths(&cluster, "compacted")[..] {
        [length] if length < MIB => Ok(()),
        ref left => Err(format!("records of {left:?} bytes are left")),
    });
}
