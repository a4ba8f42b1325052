//! A backup to a directory, and restores from it. `integration-tests/clients/backup` has the tests with an S3 server and with faults.

use crate::program;
use deploy::dev::layout::{NodeName, Role};
use integration_tests::kit::{Cli, Options, Standalone, TestCluster};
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
        cluster.run(&["backup", "keygen", &key_file]);
        for file in cluster.of_role(Role::Broker).into_iter().map(|broker| cluster.config_file(broker)) {
            let old = std::fs::read_to_string(&file).expect("every node has one");
            let new = format!("\"store.far.url\" = \"{url}\"\n\"store.far.key.file\" = \"{key_file}\"\n{old}");
            std::fs::write(&file, new).expect("the test's own file");
        }
        cluster.run("config set backup.interval.ms=200");
        cluster.run("backup start --store far");
        Self { url, key_file, folder: folder.to_owned() }
    }

    /// Restores the cut with this pin onto a new single node.
    pub(crate) fn restore_all(&self, pin: &str) -> Standalone {
        self.restore_with(pin, &[])
    }

    /// The same with further environment variables for the node.
    pub(crate) fn restore_with(&self, pin: &str, variables: &[(&str, &str)]) -> Standalone {
        let store = [("SEAWALL_STORE_FAR_URL", self.url.as_str()), ("SEAWALL_STORE_FAR_KEY_FILE", &self.key_file)];
        let node = Standalone::start(program(), &self.folder, &[&store[..], variables].concat());
        let restore = format!("backup restore --store far --pin {pin} --keep-records --execute --yes");
        node.run(&restore);
        node
    }
}

/// The committed offsets of the group `billing` in a topic.
fn offsets(cli: &Cli, topic: &str) -> Vec<u64> {
    let group = cli.json("group describe billing");
    let partitions = group["groups"][0]["partitions"].as_array().into_iter().flatten();
    partitions.filter(|it| it["topic"] == topic).filter_map(|it| it["current_offset"].as_u64()).collect()
}

/// A cluster with records in `orders`, of which the first 100 in partition 0 are deleted, and with a group that has read some.
fn shop() -> TestCluster {
    let cluster = TestCluster::start(program(), &Options { controllers: 1, ..Options::default() });
    cluster.run("topic create orders --partitions 3 --config segment.bytes=65536");
    let lines: String = (0..1_000).map(|number| format!("{number}\n")).collect();
    for partition in ["0", "1", "2"] {
        cluster.produce_lines("orders", &lines, &["--partition", partition]);
    }
    cluster.run("topic trim orders --partition 0 --before 100 --yes");
    cluster.run("consume orders --group billing --from earliest -n 1500");
    cluster
}

#[test]
fn a_lost_cluster_is_restored_onto_a_single_node() {
    let (cluster, folder) = (shop(), tempfile::tempdir().expect("a temporary folder can be made"));
    let store = Store::start_backup(&cluster, folder.path());
    cluster.produce("orders", 1_000..1_100);
    cluster.run("acl allow ann read --topic orders");
    cluster.run("backup pin last");
    let state = |cli: &Cli| (cli.records("orders").expect("readable"), offsets(cli, "orders"), cli.run("acl list"));
    let before = state(&cluster);
    assert_eq!(before.0.len(), 3_000);
    assert!(before.1.iter().sum::<u64>() >= 1_500, "{:?}", before.1);
    cluster.produce("orders", 2_000..2_100);
    cluster.kill_all();

    let node = store.restore_all("last");
    assert_eq!(state(&node), before);
    assert!(node.run("topic describe orders").contains("segment.bytes=65536"));
    node.produce_lines("orders", "new\n", &[]);
    assert_eq!(node.consume_lines("orders").lines().count(), 3_001);
    cluster.run(&["backup", "verify", "--from", &store.url, "--key-file", &store.key_file, "--read-data"]);
}

#[test]
fn a_trimmed_topic_is_restored_beside_itself() {
    let (cluster, folder) = (shop(), tempfile::tempdir().expect("a temporary folder can be made"));
    Store::start_backup(&cluster, folder.path());
    cluster.run("backup pin before");
    let records = |topic| cluster.records(topic).expect("readable");
    let before = (records("orders"), offsets(&cluster, "orders"));
    cluster.run("topic trim orders --partition 1 --before end --yes");

    let restore = "backup restore --store far --pin before --topic orders";
    assert_eq!(cluster.cli(&format!("{restore} --execute --yes")).status.code(), Some(6), "it exists");
    cluster.run(&format!("{restore} --as orders-old"));
    assert!(!cluster.run("topic list").contains("orders-old"), "a plan changes nothing");
    cluster.run(&format!("{restore} --as orders-old --execute --yes"));
    assert_eq!((records("orders-old"), offsets(&cluster, "orders-old")), before);
    assert_eq!(records("orders").len(), 1_900);

    // From outdated metadata, a restore could reset only some of a group's offsets.
    let plan = "backup restore --store far --pin before --group billing";
    cluster.run_soon("group delete billing --yes");
    cluster.run(&format!("{plan} --execute --yes"));
    cluster.run("group delete billing --yes");
    cluster.kill(NodeName::controller(1));
    assert!(cluster.json(plan).to_string().contains("this plan may be out of date"));
    let error = cluster.try_run(&format!("{plan} --execute --yes --timeout 6s")).expect_err("it needs a controller");
    assert!(error.contains("so nothing was restored"), "{error}");
}
