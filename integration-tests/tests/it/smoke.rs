//! The basics: start, write, read, kill nodes, stop, start again.

use crate::program;
use client::{Consumer, ConsumerConfig, Start};
use deploy::dev::cluster::NodeState;
use deploy::dev::layout::NodeName;
use integration_tests::kit::{Options, PATIENCE, TestCluster, eventually, eventually_async, runtime, stdout};
use std::collections::BTreeSet;

#[test]
fn acknowledged_records_survive_killed_nodes() {
    let cluster = TestCluster::start(program(), &Options::default());
    cluster.run("topic create events --partitions 6 --replicas 3");
    cluster.produce("events", 0..2_000);
    assert_eq!(cluster.consume("events"), (0..2_000).collect());

    let broker = NodeName::broker(1);
    cluster.kill(broker);
    cluster.produce("events", 2_000..4_000);
    cluster.start_nodes(&[broker]);

    let controller = cluster.active_controller();
    cluster.kill(controller);
    cluster.produce("events", 4_000..6_000);
    cluster.run("topic create more --partitions 1 --replicas 3");
    cluster.start_nodes(&[controller]);
    assert_eq!(cluster.consume("events"), (0..6_000).collect());

    let killed = cluster.cluster.stop().expect("our own processes");
    assert_eq!(killed, vec![], "a node did not stop by itself");
    assert_eq!(cluster.state_of(broker), NodeState::Stopped);
    cluster.start_all();
    assert_eq!(cluster.consume("events"), (0..6_000).collect());

    cluster.kill_all();
    cluster.start_all();
    assert_eq!(cluster.consume("events"), (0..6_000).collect());
}

/// A consumer that is sent to the log start of `events` learns the epoch before it without taking a record, and can read with that.
async fn read_from_log_start(cluster: &TestCluster, log_start: u64) {
    let mut consumer = Consumer::new(ConsumerConfig::new(&cluster.bootstrap()).expect("addresses of brokers"));
    consumer.assign("events", None, Start::Offset(log_start)).await.expect("the topic exists");
    eventually_async("the consumer knows the epoch before the log start", || {
        let reached = consumer.reached("events", 0);
        std::future::ready(reached.and_then(|reached| reached.epoch).ok_or_else(|| format!("{reached:?}")))
    })
    .await;
    let record = tokio::time::timeout(PATIENCE, consumer.recv()).await.expect("a record in time");
    assert_eq!(record.expect("nothing was lost").offset, log_start);
}

#[test]
fn trimmed_records_stay_deleted_after_a_change_of_leaders() {
    let cluster = TestCluster::start(program(), &Options::default());
    cluster.run("topic create events --partitions 1 --replicas 3");
    cluster.produce("events", 0..1_000);
    cluster.run("topic trim events --partition 0 --before 400 --yes");
    runtime().block_on(read_from_log_start(&cluster, 400));
    for broker in (1..=3).map(NodeName::broker) {
        cluster.kill(broker);
        assert_eq!(cluster.consume("events"), (400..1_000).collect());
        cluster.start_nodes(&[broker]);
    }
}

#[test]
fn a_paused_leader_is_replaced_and_comes_back_as_a_follower() {
    let cluster = TestCluster::start(program(), &Options::default());
    cluster.run("topic create events --partitions 3 --replicas 3");
    cluster.produce("events", 0..1_000);
    let paused = NodeName::broker(2);
    cluster.signal(paused, deploy::dev::process::Signal::STOP);
    cluster.produce("events", 1_000..2_000);
    assert_eq!(cluster.state_of(paused), NodeState::Paused);
    cluster.signal(paused, deploy::dev::process::Signal::CONT);
    eventually("every replica is in the ISR again", || {
        let status = cluster.status();
        if status["under_replicated"] == 0 { Ok(()) } else { Err(status.to_string()) }
    });
    assert_eq!(cluster.consume("events"), (0..2_000).collect());
}

#[test]
fn all_nodes_of_an_idle_cluster_have_the_same_metadata() {
    let cluster = TestCluster::start(program(), &Options::default());
    cluster.run("topic create events --partitions 4 --replicas 3");
    eventually("the hashes of all six nodes agree", || {
        let output = cluster.cli("metadata hash -o json");
        let text = stdout(&output);
        let hashes: serde_json::Value = serde_json::from_str(&text).map_err(|error| format!("{error}: {text}"))?;
        let nodes = hashes["nodes"].as_array().or_else(|| hashes.as_array()).cloned().unwrap_or_default();
        let distinct: BTreeSet<String> = nodes
            .iter()
            .map(|node| format!("{} {} {}", node["batch_no"], node["chain_hash"], node["image_hash"]))
            .collect();
        if nodes.len() == 6 && distinct.len() == 1 && output.status.success() { Ok(()) } else { Err(text) }
    });
}
