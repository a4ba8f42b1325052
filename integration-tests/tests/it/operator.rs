//! An operator's work on one cluster: delete and restore topics, fill a disk, replace lost disks of controllers, add
//! and remove a broker. After each step `cluster health` must report exactly what is wrong, and every record must be
//! there.

use crate::health::wait_for_health;
use crate::program;
use deploy::dev::layout::NodeName;
use integration_tests::kit::{Options, SmallDisk, TestCluster, eventually};

/// Number of records in a topic that exists all the time.
const LINES: u64 = 5_000;

fn check_numbers(cluster: &TestCluster, topic: &str, lines: u64) {
    assert_eq!(cluster.consume(topic), (0..lines).collect(), "{topic}");
}

/// Kills a node and deletes its data.
fn lose_disk(cluster: &TestCluster, node: NodeName) {
    cluster.kill(node);
    cluster.delete_data(node);
}

/// Adds a controller without data to a recovered cluster, which does not know it.
pub(crate) fn add_controller(cluster: &TestCluster, controller: NodeName) {
    let directory = format!("0191b2c3-0000-7000-8000-{:012}", controller.id);
    cluster.format(controller, &["--join", "--directory-id", &directory]);
    cluster.spawn(&[controller]);
    let node = cluster.node(controller);
    let voter = format!("{}@{}@{}#{directory}", controller.id, node.address(), node.locality());
    cluster.run(&["quorum", "add", &voter, "--yes"]);
}

fn delete_and_restore(cluster: &TestCluster) {
    cluster.run("topic create orders --partitions 3 --config retention.ms=-1");
    cluster.produce("orders", 0..1_000);
    cluster.run("topic delete orders --yes");
    assert!(cluster.run("topic list --deleted").contains("orders"));
    wait_for_health(cluster, "with a deleted topic", &[]);
    cluster.run("topic restore orders");
    check_numbers(cluster, "orders", 1_000);
    let restored = cluster.json("topic describe orders");
    assert_eq!(restored["topics"][0]["configs"]["retention.ms"], "-1", "{restored}");
    wait_for_health(cluster, "with the topic restored", &[]);
}

fn fill_a_disk(cluster: &TestCluster, disk: &SmallDisk) {
    disk.fill().expect("its own file system");
    wait_for_health(cluster, "with a full disk", &["broker-disk-full"]);
    check_numbers(cluster, "day", LINES);
    disk.free().expect("it was filled");
    wait_for_health(cluster, "with free space again", &[]);
}

fn replace_a_controllers_disk(cluster: &TestCluster, controller: NodeName) {
    lose_disk(cluster, controller);
    wait_for_health(cluster, "without a controller", &["controller-down"]);
    cluster.format(controller, &[]);
    cluster.start_nodes(&[controller]);
    wait_for_health(cluster, "with a new controller disk", &[]);
}

fn lose_two_controllers(cluster: &TestCluster) {
    let [first, second, third] = [1, 2, 3].map(NodeName::controller);
    lose_disk(cluster, first);
    lose_disk(cluster, second);
    wait_for_health(cluster, "without most of the controllers", &["no-active-controller"]);
    eventually("the remaining nodes are sure that there is no active controller", || {
        cluster.try_run("quorum recover --dry-run")
    });
    cluster.run(&["quorum", "recover", "--execute", "--config", &cluster.config_file(first), "--yes"]);
    cluster.start_nodes(&[first]);
    add_controller(cluster, second);
    lose_disk(cluster, third);
    add_controller(cluster, third);
    wait_for_health(cluster, "with three controllers again", &[]);
    assert_eq!(cluster.quorum_status()["voters"].as_array().map(Vec::len), Some(3));
    check_numbers(cluster, "day", LINES);
}

fn add_and_remove_a_broker(cluster: &TestCluster, fourth: NodeName) {
    cluster.start_nodes(&[fourth]);
    wait_for_health(cluster, "with a fourth broker", &[]);
    cluster.run("topic create spread --partitions 8");
    cluster.run("broker drain 4 --yes --wait 5m");
    cluster.run("broker shutdown 4 --yes --wait 60s");
    cluster.wait_stopped(fourth);
    cluster.run("broker remove 4 --yes");
    wait_for_health(cluster, "with the fourth broker removed", &[]);
}

#[test]
fn health_reports_exactly_what_is_wrong_during_an_operators_work() {
    let cluster = TestCluster::formatted(program(), &Options { brokers: 4, ..Options::default() });
    let (small, fourth) = (NodeName::broker(1), NodeName::broker(4));
    let disk = SmallDisk::mount(&cluster.folder().join("disk"), &cluster.data_dir(small));
    let first: Vec<_> = cluster.names().into_iter().filter(|name| *name != fourth).collect();
    cluster.start_nodes(&first);
    wait_for_health(&cluster, "at the start", &[]);
    cluster.run("topic create day --partitions 6 --replicas 3");
    cluster.produce("day", 0..LINES);

    delete_and_restore(&cluster);
    match &disk {
        Ok(disk) => fill_a_disk(&cluster, disk),
        Err(why) => eprintln!("SKIPPED: a full disk: {why}"),
    }
    replace_a_controllers_disk(&cluster, NodeName::controller(2));
    lose_two_controllers(&cluster);
    add_and_remove_a_broker(&cluster, fourth);
    check_numbers(&cluster, "day", LINES);
    check_numbers(&cluster, "orders", 1_000);
    // The file system can be unmounted when nobody uses it.
    cluster.kill_all();
}
