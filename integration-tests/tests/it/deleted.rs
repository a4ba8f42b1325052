//! Deleted topics can be restored, and purged ones leave no files.

use crate::program;
use crate::recovery::await_copies;
use deploy::dev::layout::{NodeName, Role};
use integration_tests::kit::{Options, SmallDisk, TestCluster, eventually};
use protocol::metadata::broker_copy::FILE_NAME;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// A restored topic must have leaders within this time.
const RESTORED_WITHIN: Duration = Duration::from_secs(5);

/// What is named after a topic's id in a folder and its subfolders, which a broker may be changing.
pub(crate) fn traces(folder: &Path, topic_id: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().contains(topic_id) {
            found.push(entry.path());
        } else {
            found.extend(traces(&entry.path(), topic_id));
        }
    }
    found
}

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

#[test]
fn a_full_disk_costs_only_the_deleted_topics_that_have_data_on_it() {
    let cluster = TestCluster::formatted(program(), &Options::default());
    let small = cluster.data_dir(NodeName::broker(1));
    let disk = match SmallDisk::mount(&cluster.folder().join("disk"), &small) {
        Ok(disk) => disk,
        Err(why) => return eprintln!("SKIPPED: a full disk: {why}"),
    };
    cluster.start_all();
    for topic in ["empty", "orders"] {
        cluster.run(&format!("topic create {topic} --partitions 1 --replicas 3 --config min.insync.replicas=3"));
    }
    cluster.await_in_sync(3);
    cluster.produce("orders", 0..1_000);
    // It is deleted first, so it would be the first to go if the broker did not name the other.
    cluster.run("topic delete empty --yes");
    let deleted = cluster.json("topic delete orders --yes");
    let id = deleted["deleted"][0]["topic_id"].as_str().expect("the command names the id");
    // In the order in which a log moves through them, so that none is missed on its way.
    let left = || ["partitions", "removed", "strays"].map(|folder| traces(&small.join(folder), id)).concat();
    assert_eq!(left().len(), 1, "a disk with room keeps the log");

    disk.fill().expect("its own file system");
    eventually("the full broker has nothing of the topic", || match left() {
        found if found.is_empty() => Ok(()),
        found => Err(format!("{found:?}")),
    });
    cluster.await_report("topic list --deleted", "only the empty topic can be restored", |listed| {
        let restorable = listed["topics"].as_array().into_iter().flatten().filter(|topic| topic["restorable"] == true);
        restorable.map(|topic| topic["name"].as_str()).eq([Some("empty")])
    });
    // The file system can be unmounted when nobody uses it.
    cluster.kill_all();
}

/// Restarts the controllers from snapshots. Otherwise they send a starting broker their short history, and with it every fact.
fn forget_history(cluster: &TestCluster) {
    let controllers = cluster.of_role(Role::Controller);
    let has_snapshot = |name: &NodeName| cluster.metric(*name, "seawall_controller_raft_snapshot_index") > 0.0;
    let mut changes = 0;
    eventually("every controller has a snapshot", || {
        if controllers.iter().all(has_snapshot) {
            return Ok(());
        }
        changes += 1;
        cluster.try_run(&format!("config set scrub.bytes.per.second={} --yes", 4_000_000 + changes))?;
        Err(format!("not after {changes} changes"))
    });
    cluster.kill_together(&controllers);
    cluster.start_nodes(&controllers);
}

#[test]
fn a_broker_that_was_stopped_during_a_purge_deletes_the_files_when_it_returns() {
    let cluster = TestCluster::start(program(), &Options::default().with(&["controller:snapshot.every=10"]));
    cluster.run("config set delete.grace.ms=100 --yes");
    for topic in ["orders", "invoices"] {
        cluster.run(&["topic", "create", topic, "--partitions", "1", "--replicas", "3"]);
        cluster.produce(topic, 0..1_000);
    }
    cluster.await_in_sync(3);
    let away = NodeName::broker(3);
    cluster.stop(away);

    let deleted = cluster.json("topic delete orders --yes");
    let id = deleted["deleted"][0]["topic_id"].as_str().expect("the command names the id");
    eventually("the topic is purged", || match cluster.try_run("topic list --deleted")? {
        listed if listed.contains(id) => Err(listed),
        _ => Ok(()),
    });
    // In the order in which a log moves through them, so that none is missed on its way.
    let left = |broker: NodeName| {
        ["partitions", "removed", "strays"].map(|folder| traces(&cluster.data_dir(broker).join(folder), id)).concat()
    };
    assert_eq!(left(away).len(), 1, "the stopped broker still has its log");

    forget_history(&cluster);
    cluster.start_nodes(&[away]);
    for broker in [1, 2, 3].map(NodeName::broker) {
        eventually(&format!("{broker} has nothing of the topic"), || match left(broker) {
            found if found.is_empty() => Ok(()),
            found => Err(format!("{found:?}")),
        });
    }
    cluster.await_in_sync(3);
    cluster.await_output("cluster health", "healthy", |health| health.starts_with("healthy"));
    assert_eq!(left(away), Vec::<PathBuf>::new());
    assert_eq!(cluster.consume("invoices"), (0..1_000).collect());
}

#[test]
fn a_purge_spares_only_the_logs_of_a_broker_whose_history_the_controllers_could_not_confirm() {
    // Only the controller that was active remembers a shutdown, so no other may be elected.
    let cluster = TestCluster::start(program(), &Options { controllers: 1, ..Options::default() });
    cluster.run("topic create orders --partitions 1 --replicas 3");
    cluster.produce("orders", 0..1_000);
    cluster.await_in_sync(3);
    await_copies(&cluster, "orders");
    let deleted = cluster.json("topic delete orders --yes");
    let id = deleted["deleted"][0]["topic_id"].as_str().expect("the command names the id");

    let [with_copy, shut_down, unconfirmed] = [1, 2, 3].map(NodeName::broker);
    // As at the first start after an upgrade.
    let start_without_copy = |broker: NodeName| {
        fs::remove_file(cluster.data_dir(broker).join(FILE_NAME)).expect("the test's own file");
        cluster.start_nodes(&[broker]);
    };
    cluster.stop(shut_down);
    start_without_copy(shut_down);
    cluster.kill(with_copy);
    cluster.start_nodes(&[with_copy]);
    cluster.kill(unconfirmed);
    start_without_copy(unconfirmed);
    let found = |broker: NodeName, folder: &str| traces(&cluster.data_dir(broker).join(folder), id);
    assert_eq!([with_copy, shut_down, unconfirmed].map(|broker| found(broker, "unconfirmed").len()), [0, 0, 1]);

    // The next process has a copy that the controllers confirm.
    cluster.stop(unconfirmed);
    cluster.start_nodes(&[unconfirmed]);
    cluster.run_soon("config set delete.grace.ms=100 --yes");
    cluster.await_text("cluster health", "has set acknowledged records aside");
    assert_eq!(found(unconfirmed, "strays/acknowledged").len(), 1);
    for broker in [with_copy, shut_down] {
        eventually(&format!("{broker} has nothing of the topic"), || {
            let left = ["partitions", "removed", "strays"].map(|folder| found(broker, folder)).concat();
            if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
        });
    }
}
