//! Clusters that lost most or all of their controllers are recovered from what is left.

use crate::operator::add_controller;
use crate::program;
use client::{Producer, ProducerConfig, ProducerRecord, TransactionError};
use deploy::dev::layout::{NodeName, Role};
use integration_tests::kit::{Options, TestCluster, eventually, runtime, sh, stderr, stdout};
use protocol::metadata::broker_copy::{BrokerCopy, FILE_NAME};
use serde_json::Value;
use std::process::Output;

fn parsed(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}"))
}

/// Runs `quorum recover --recover` for this controller.
fn recover(cluster: &TestCluster, controller: NodeName) -> Output {
    let config = cluster.config_file(controller);
    cluster.cli(&["quorum", "recover", "--execute", "--config", &config, "--yes", "-o", "json"])
}

/// Waits until every broker has this topic in its copy of the metadata, which trails the broker.
pub(crate) fn await_copies(cluster: &TestCluster, topic: &str) {
    for broker in cluster.of_role(Role::Broker) {
        eventually("the topic is in the copy on disk", || {
            let bytes = std::fs::read(cluster.data_dir(broker).join(FILE_NAME)).map_err(|error| error.to_string())?;
            let image = BrokerCopy::decode(&bytes).expect("a copy is replaced in one step").image;
            image.topics.by_name(topic).map(drop).ok_or_else(|| format!("it is at {:?}", image.batch_no))
        });
    }
}

async fn commit_one(producer: &mut Producer) -> Result<(), TransactionError> {
    let transaction = producer.transaction().await?;
    transaction.send(ProducerRecord::new("events", "0")).await.expect("a small record");
    transaction.commit().await
}

#[test]
fn a_transactional_producer_goes_on_after_a_recovery_through_which_all_brokers_have_run() {
    let (cluster, runtime) = (TestCluster::start(program(), &Options::default()), runtime());
    cluster.run("topic create events --partitions 1 --replicas 3");
    let config = ProducerConfig::new(&cluster.bootstrap()).expect("addresses of brokers");
    let mut producer = runtime.block_on(async { Producer::new(config.set("transactional.id", "t").expect("a name")) });
    let mut commit = || runtime.block_on(commit_one(&mut producer)).map_err(|error| error.to_string());
    eventually("it commits", &mut commit);
    let controllers = [1, 2, 3].map(NodeName::controller);
    cluster.kill_together(&controllers);
    cluster.delete_data(controllers[0]);
    cluster
        .run_soon(format!("quorum recover --execute --config {} --yes", cluster.config_file(controllers[0])).as_str());
    cluster.spawn(&controllers[..1]);
    eventually("it commits again", commit);
}

#[test]
fn a_cluster_recovers_from_the_loss_of_two_of_three_controllers() {
    let cluster = TestCluster::start(program(), &Options::default());
    let [first, second, third] = [1, 2, 3].map(NodeName::controller);
    cluster.run("topic create events --partitions 3 --replicas 3");
    cluster.produce("events", 0..1_000);

    let refused = recover(&cluster, second);
    assert_eq!(refused.status.code(), Some(6), "its directory is in use: {refused:?}");
    let healthy = cluster.cli("quorum recover -o json");
    assert_eq!((healthy.status.code(), &parsed(&healthy)["recoverable"]), (Some(3), &Value::Bool(false)));

    for lost in [second, third] {
        cluster.kill(lost);
        cluster.delete_data(lost);
    }
    cluster.produce("events", 1_000..1_100);
    let seen = eventually("the remaining nodes are sure that there is no active controller", || {
        let output = cluster.cli("quorum recover --dry-run -o json");
        if output.status.success() { Ok(parsed(&output)) } else { Err(format!("{output:?}")) }
    });
    let verdict = seen["verdict"].as_str().unwrap_or_default();
    assert!(verdict.contains("changes confirmed after 20") && verdict.contains("may be missing"), "{verdict}");
    assert_eq!(seen["nodes"].as_array().map(Vec::len), Some(4), "one controller and three brokers: {seen}");

    let done = recover(&cluster, second);
    assert!(done.status.success(), "{done:?}");
    let again = recover(&cluster, second);
    let said = stderr(&again);
    assert!(again.status.success() && said.contains("already"), "it can be repeated: {said}");
    let rival = recover(&cluster, third);
    let said = stderr(&rival);
    assert!(rival.status.code() == Some(6) && said.contains("another recovery"), "{said}");

    let processes = cluster.cluster.state().expect("the state is readable").processes;
    cluster.spawn(&[second]);
    let status = cluster.await_in_sync(3);
    assert!(status["incarnation"].as_u64() > Some(1_000_000_000), "{status}");
    assert_eq!(cluster.consume("events"), (0..1_100).collect());
    for broker in [1, 2, 3].map(NodeName::broker) {
        assert!(processes.contains_key(&broker.to_string()), "the same process as before: {:?}", processes.keys());
        assert_ne!(cluster.state_of(broker), deploy::dev::cluster::NodeState::Stopped);
    }

    // The old controller still runs, but nobody follows it. It comes back with an empty directory.
    cluster.kill(first);
    cluster.delete_data(first);
    assert_eq!(status["cluster_id"], cluster.id().to_string());
    add_controller(&cluster, first);
    cluster.run("topic create later --partitions 1 --replicas 3");
    cluster.produce("later", 0..10);
    assert_eq!(cluster.consume("later"), (0..10).collect());
}

/// The new disks elect a leader that knows nothing. Brokers contradict it, but it stays the leader. Recovery must work
/// all the same.
#[test]
fn a_cluster_recovers_from_the_loss_of_all_controller_disks() {
    let cluster = TestCluster::start(program(), &Options::default());
    let controllers = [1, 2, 3].map(NodeName::controller);
    cluster.run("topic create events --partitions 3 --replicas 3");
    cluster.produce("events", 0..100);
    cluster.await_in_sync(3);

    controllers.iter().for_each(|lost| cluster.kill(*lost));
    for lost in controllers {
        cluster.delete_data(lost);
        cluster.format(lost, &[]);
    }
    cluster.spawn(&controllers);
    eventually("health reports lost changes", || {
        let output = cluster.cli("cluster health -o json --timeout 3s");
        let reported = stdout(&output).contains("lost-changes");
        if reported { Ok(()) } else { Err(format!("{output:?}")) }
    });
    eventually("the recovery that it recommends is possible", || cluster.try_run("quorum recover --dry-run -o json"));

    let [first, others @ ..] = controllers;
    cluster.kill(first);
    cluster.delete_data(first);
    eventually("the recovery begins", || {
        let output = recover(&cluster, first);
        if output.status.success() { Ok(()) } else { Err(format!("{output:?}")) }
    });
    others.iter().for_each(|old| cluster.kill(*old));
    cluster.spawn(&[first]);
    cluster.await_in_sync(3);
    assert_eq!(cluster.consume("events"), (0..100).collect());
}

#[test]
fn a_cluster_whose_controllers_have_all_lost_their_disks_is_rebuilt_from_its_stopped_brokers() {
    let cluster = TestCluster::start(program(), &Options::default());
    let (controllers, brokers) = ([1, 2, 3].map(NodeName::controller), [1, 2, 3].map(NodeName::broker));
    cluster.run("topic create events --partitions 3 --replicas 3");
    cluster.produce("events", 0..1_000);
    await_copies(&cluster, "events");
    // Its log and its copy of the metadata fall behind.
    cluster.kill(brokers[0]);
    cluster.produce("events", 1_000..2_000);
    let disks = brokers.map(|broker| format!("--broker-data {}", cluster.data_dir(broker).display())).join(" ");
    let alive = cluster.cli(format!("quorum recover {disks}").as_str());
    assert!(stdout(&alive).contains("nothing to recover"), "{alive:?}");

    cluster.kill_together(&[&controllers[..], &brokers[1..]].concat());
    controllers.iter().for_each(|lost| cluster.delete_data(*lost));
    let only_oldest = format!("quorum recover --broker-data {}", cluster.data_dir(brokers[0]).display());
    eventually("one disk is refused", || {
        let said = stdout(&cluster.cli(only_oldest.as_str()));
        if said.contains("broker 2 may have newer metadata") { Ok(()) } else { Err(said) }
    });
    let config = cluster.config_file(controllers[0]);
    cluster.run_soon(format!("quorum recover {disks} --execute --config {config} --yes").as_str());
    cluster.spawn(&[&controllers[..1], &brokers[..]].concat());
    cluster.await_in_sync(3);
    cluster.produce("events", 2_000..2_100);
    assert_eq!(cluster.consume("events"), (0..2_100).collect());
}

/// Starts all nodes of a cluster whose controllers lack the topic `events`, and recovers it as the brokers advise.
fn recover_from_brokers_that_refuse_to_join(cluster: &TestCluster) {
    let (controllers, brokers) = (cluster.of_role(Role::Controller), cluster.of_role(Role::Broker));
    cluster.spawn(&cluster.names());
    for &broker in &brokers {
        cluster.wait_stopped(broker);
        let advises_recovery = cluster.log_text(broker).contains("--broker-data in `seawall quorum recover`");
        assert!(advises_recovery, "{}", cluster.log_tail(broker));
    }
    let addresses = cluster.controllers().join(",");
    let health = cluster.cli(&["cluster", "health", "--bootstrap", &addresses]);
    assert!(!health.status.success() && stdout(&health).starts_with("BROKEN"), "{health:?}");

    cluster.kill_together(&controllers);
    cluster.delete_data(controllers[0]);
    let disks = brokers.iter().map(|broker| format!("--broker-data {}", cluster.data_dir(*broker).display()));
    let (disks, config) = (disks.collect::<Vec<_>>().join(" "), cluster.config_file(controllers[0]));
    cluster.run_soon(format!("quorum recover {disks} --execute --config {config} --yes").as_str());
    cluster.spawn(&[&controllers[..1], &brokers[..]].concat());
    cluster.await_in_sync(3);
    cluster.produce("events", 100..200);
    assert_eq!(cluster.consume_all("events").len(), 200);
    assert_eq!(cluster.consume("events"), (0..200).collect());
}

/// Fills the topic `events`, and kills all nodes.
fn write_events_and_crash(cluster: &TestCluster) {
    cluster.run("topic create events --partitions 3 --replicas 3");
    cluster.produce("events", 0..100);
    await_copies(cluster, "events");
    cluster.kill_all();
}

#[test]
fn brokers_that_start_do_not_join_controllers_that_were_formatted_again() {
    let cluster = TestCluster::start(program(), &Options::default());
    write_events_and_crash(&cluster);
    for lost in cluster.of_role(Role::Controller) {
        cluster.delete_data(lost);
        cluster.format(lost, &[]);
    }
    recover_from_brokers_that_refuse_to_join(&cluster);
}

/// The brokers have not registered since the copy was made, so only their metadata exposes it.
#[test]
fn brokers_that_start_do_not_join_a_controller_on_an_old_copy_of_its_disk() {
    let cluster = TestCluster::start(program(), &Options { controllers: 1, ..Options::default() });
    let controller = NodeName::controller(1);
    let (disk, copy) = (cluster.data_dir(controller), cluster.folder().join("old-copy"));
    cluster.await_in_sync(3);
    cluster.kill(controller);
    sh("cp", &["-a", &disk.to_string_lossy(), &copy.to_string_lossy()]).expect("the test's own folder");
    cluster.start_nodes(&[controller]);
    cluster.await_in_sync(3);
    write_events_and_crash(&cluster);
    cluster.delete_data(controller);
    std::fs::rename(copy, disk).expect("the test's own folder");
    recover_from_brokers_that_refuse_to_join(&cluster);
}
