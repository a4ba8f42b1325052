//! A broker joins, gets replicas, is drained, stopped and removed, while the cluster stays available.

use crate::health::wait_for_health;
use crate::program;
use deploy::dev::layout::{NodeName, Role};
use integration_tests::kit::{Options, TestCluster, eventually, stderr};
use serde_json::Value;

/// Exit code of a refusal by a safety rule.
const REFUSED: i32 = 6;

fn broker(cluster: &TestCluster, id: u64) -> Option<Value> {
    let listed = cluster.json("broker list");
    listed["brokers"].as_array().expect("a list").iter().find(|b| b["id"].as_u64() == Some(id)).cloned()
}

/// Waits until every partition of the topic has this many replicas, all in sync.
fn in_sync(cluster: &TestCluster, topic: &str, replicas: usize) {
    eventually(&format!("{topic} has {replicas} replicas in sync"), || {
        let described = cluster.json(&["topic", "describe", topic])["topics"][0].clone();
        let partitions = described["partitions"].as_array().expect("a list");
        let length = |p: &Value, list: &str| p[list].as_array().map_or(0, Vec::len);
        let right = |p: &Value| length(p, "replicas") == replicas && length(p, "isr") == replicas;
        let factor = described["replication_factor"].as_u64() == Some(replicas as u64);
        if factor && partitions.iter().all(right) { Ok(()) } else { Err(described.to_string()) }
    });
}

/// Runs a command that a safety rule refuses. Returns its message.
fn refused(cluster: &TestCluster, arguments: &[&str]) -> String {
    let output = cluster.cli(arguments);
    let said = stderr(&output);
    assert_eq!(output.status.code(), Some(REFUSED), "{arguments:?}: {said}");
    said
}

#[test]
fn a_fourth_broker_joins_is_drained_stopped_and_removed() {
    let cluster = TestCluster::formatted(program(), &Options { brokers: 4, ..Options::default() });
    let fourth = NodeName::broker(4);
    let others: Vec<_> = cluster.names().into_iter().filter(|name| *name != fourth).collect();
    cluster.start_nodes(&others);

    // With one of three brokers down a topic can still be created. The broker copies it later.
    cluster.kill(NodeName::broker(3));
    eventually("broker 3 is fenced", || match broker(&cluster, 3) {
        Some(b) if b["state"] == "fenced" => Ok(()),
        other => Err(format!("{other:?}")),
    });
    cluster.run("topic create late --partitions 3 --replicas 3");
    cluster.start_nodes(&[NodeName::broker(3)]);
    in_sync(&cluster, "late", 3);

    // A safety rule protects the only replica. With more replicas the broker may stop.
    cluster.run("topic create single --replicas 1");
    cluster.produce("single", 0..100);
    let leader = cluster.json("topic describe single")["topics"][0]["partitions"][0]["leader"].to_string();
    let said = refused(&cluster, &["broker", "shutdown", &leader, "--yes"]);
    assert!(said.contains("single/0") && said.contains("--force"), "{said}");
    let plan = cluster.run("topic alter single --replicas 3 --dry-run");
    assert!(plan.contains("1 partition changes"), "{plan}");
    cluster.run("topic alter single --replicas 3");
    in_sync(&cluster, "single", 3);

    cluster.start_nodes(&[fourth]);
    cluster.run("topic create spread --partitions 8 --replicas 3");
    let has = broker(&cluster, 4).and_then(|b| b["replicas"].as_u64());
    assert!(has > Some(0), "the new broker takes replicas: {has:?}");

    let said = refused(&cluster, &["broker", "remove", "4", "--yes"]);
    assert!(said.contains("broker drain 4"), "{said}");
    cluster.run("broker drain 4 --yes --wait 5m");
    let said = refused(&cluster, &["broker", "remove", "4", "--yes"]);
    assert!(said.contains("broker shutdown 4"), "{said}");
    cluster.run("broker shutdown 4 --yes --wait 60s");
    cluster.wait_stopped(fourth);
    // The alert uses this metric.
    let fenced = || {
        let controllers = cluster.of_role(Role::Controller);
        let counts = controllers.iter().map(|name| cluster.metric(*name, "seawall_controller_fenced_broker_count"));
        counts.fold(0.0, f64::max)
    };
    eventually("the alert would fire", || match fenced() {
        count if count > 0.0 => Ok(()),
        count => Err(count.to_string()),
    });
    cluster.run("broker remove 4 --yes");
    assert_eq!(broker(&cluster, 4), None);
    eventually("the alert clears", || match fenced() {
        0.0 => Ok(()),
        count => Err(count.to_string()),
    });
    wait_for_health(&cluster, "without the removed broker", &[]);

    // Started again, it registers as a new broker without replicas.
    cluster.start_nodes(&[fourth]);
    let back = broker(&cluster, 4).expect("it has registered");
    assert_eq!((back["state"].as_str(), back["replicas"].as_u64()), (Some("active"), Some(0)));
    assert_eq!(cluster.consume_lines("single"), (0..100).map(|n| format!("{n}\n")).collect::<String>());
}
