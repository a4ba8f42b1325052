//! A backup to a directory, and restores from it. `integration-tests/clients/backup` has the tests with an S3 server and with faults.

use crate::program;
use crate::standalone::{self, Node};
use deploy::dev::layout::Role;
use integration_tests::kit::cluster::{Options, TestCluster};
use serde_json::Value;
use std::path::{Path, PathBuf};

/// A directory for a backup, and the file with its key.
pub(crate) struct Store {
    url: String,
    key_file: String,
    folder: PathBuf,
}

impl Store {
    /// A backup that exists. The node that restores it keeps its files in `folder`.
    pub(crate) fn at(directory: &Path, key_file: &Path, folder: &Path) -> Self {
        Self {
            url: format!("file://{}", directory.display()),
            key_file: key_file.display().to_string(),
            folder: folder.to_owned(),
        }
    }

    /// Names it `far` in the configuration of the running brokers, and starts a backup to it.
    pub(crate) fn start_backup(cluster: &TestCluster, folder: &Path) -> Self {
        let directory = folder.join("store");
        std::fs::create_dir(&directory).expect("the test's own folder");
        let (url, key_file) = (format!("file://{}", directory.display()), folder.join("key").display().to_string());
        cluster.cli_ok(&["backup", "keygen", &key_file]);
        for file in cluster.of_role(Role::Broker).into_iter().map(|broker| cluster.config_file(broker)) {
            let old = std::fs::read_to_string(&file).expect("every node has one");
            let new = format!("\"store.far.url\" = \"{url}\"\n\"store.far.key.file\" = \"{key_file}\"\n{old}");
            std::fs::write(&file, new).expect("the test's own file");
        }
        cluster.cli_ok(&["config", "set", "backup.interval.ms=200"]);
        cluster.cli_ok(&["backup", "start", "--store", "far"]);
        Self { url, key_file, folder: folder.to_owned() }
    }

    /// Restores the cut with this pin onto a new single node.
    pub(crate) fn restore_all(&self, pin: &str) -> Node {
        self.restore_with(pin, &[])
    }

    /// The same with further environment variables for the node.
    pub(crate) fn restore_with(&self, pin: &str, variables: &[(&str, &str)]) -> Node {
        let store = [("SEAWALL_STORE_FAR_URL", self.url.as_str()), ("SEAWALL_STORE_FAR_KEY_FILE", &self.key_file)];
        let node = Node::start(&self.folder, &[&store[..], variables].concat());
        let restore = format!("backup restore --store far --pin {pin} --keep-records --execute --yes");
        standalone::ok(&node.address, &restore, "");
        node
    }
}

/// Reads the partition, offset, timestamp and value of each record.
fn consume(topic: &str) -> String {
    format!("consume {topic} --from earliest --until-end --format %p/%o/%d/%v\\n")
}

fn sorted(text: &str) -> Vec<String> {
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    lines.sort_unstable();
    lines
}

/// The committed offsets of the group `billing` in a topic.
fn offsets(address: &str, topic: &str) -> Vec<u64> {
    let group: Value =
        serde_json::from_str(&standalone::ok(address, "group describe billing -o json", "")).expect("JSON");
    let partitions = group["groups"][0]["partitions"].as_array().into_iter().flatten();
    partitions.filter(|it| it["topic"] == topic).filter_map(|it| it["current_offset"].as_u64()).collect()
}

/// A cluster with records in `orders`, of which the first 100 in partition 0 are deleted, and with a group that has read some.
fn shop() -> TestCluster {
    let cluster = TestCluster::start(program(), &Options { controllers: 1, ..Options::default() });
    cluster.cli_ok(&["topic", "create", "orders", "--partitions", "3", "--config", "segment.bytes=65536"]);
    let lines: String = (0..1_000).map(|number| format!("{number}\n")).collect();
    for partition in ["0", "1", "2"] {
        cluster.produce_lines("orders", &lines, &["--partition", partition]);
    }
    cluster.cli_ok(&["topic", "trim", "orders", "--partition", "0", "--before", "100", "--yes"]);
    cluster.cli_ok(&["consume", "orders", "--group", "billing", "--from", "earliest", "-n", "1500"]);
    cluster
}

#[test]
fn a_lost_cluster_is_restored_onto_a_single_node() {
    let (cluster, folder) = (shop(), tempfile::tempdir().expect("a temporary folder can be made"));
    let old = cluster.bootstrap();
    let store = Store::start_backup(&cluster, folder.path());
    cluster.produce("orders", 1_000..1_100);
    cluster.cli_ok(&["acl", "allow", "ann", "read", "--topic", "orders"]);
    cluster.cli_ok(&["backup", "pin", "last"]);
    let state = |at: &str| {
        (sorted(&standalone::ok(at, &consume("orders"), "")), offsets(at, "orders"), standalone::ok(at, "acl list", ""))
    };
    let before = state(&old);
    assert_eq!(before.0.len(), 3_000);
    assert!(before.1.iter().sum::<u64>() >= 1_500, "{:?}", before.1);
    cluster.produce("orders", 2_000..2_100);
    cluster.kill_all();

    let node = store.restore_all("last");
    assert_eq!(state(&node.address), before);
    assert!(standalone::ok(&node.address, "topic describe orders", "").contains("segment.bytes=65536"));
    standalone::ok(&node.address, "produce orders", "new\n");
    assert_eq!(standalone::ok(&node.address, &consume("orders"), "").lines().count(), 3_001);
    cluster.cli_ok(&["backup", "verify", "--from", &store.url, "--key-file", &store.key_file, "--read-data"]);
}

#[test]
fn a_trimmed_topic_is_restored_beside_itself() {
    let (cluster, folder) = (shop(), tempfile::tempdir().expect("a temporary folder can be made"));
    let at = cluster.bootstrap();
    Store::start_backup(&cluster, folder.path());
    cluster.cli_ok(&["backup", "pin", "before"]);
    let records = |topic| sorted(&standalone::ok(&at, &consume(topic), ""));
    let before = (records("orders"), offsets(&at, "orders"));
    cluster.cli_ok(&["topic", "trim", "orders", "--partition", "1", "--before", "end", "--yes"]);

    let restore = "backup restore --store far --pin before --topic orders";
    assert_eq!(standalone::run(&at, &format!("{restore} --execute --yes"), "").status.code(), Some(6), "it exists");
    standalone::ok(&at, &format!("{restore} --as orders-old"), "");
    assert!(!cluster.cli_ok(&["topic", "list"]).contains("orders-old"), "a plan changes nothing");
    standalone::ok(&at, &format!("{restore} --as orders-old --execute --yes"), "");
    assert_eq!((records("orders-old"), offsets(&at, "orders-old")), before);
    assert_eq!(records("orders").len(), 1_900);
}
