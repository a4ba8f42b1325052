//! What operators and load balancers are told while there are no controllers, and before records are deleted.

use crate::program;
use deploy::dev::layout::{NodeName, Role};
use deploy::dev::process::Signal;
use integration_tests::kit::{Options, TestCluster, eventually, stderr};
use serde_json::Value;

/// The JSON of a command that must exit with this code. Its timeout is what an operator may be kept waiting.
fn said(cluster: &TestCluster, arguments: &[&str], code: i32) -> Result<Value, String> {
    let output = cluster.cli(&[arguments, &["-o", "json", "--timeout", "3s"]].concat());
    let json = serde_json::from_slice(&output.stdout).ok();
    json.filter(|_| output.status.code() == Some(code)).ok_or_else(|| format!("{output:?}"))
}

/// Waits until health exits with 3 and says all of this.
fn wait_for_diagnosis(cluster: &TestCluster, parts: &[&str]) {
    eventually(&format!("health says {parts:?}"), || {
        let health = said(cluster, &["cluster", "health"], 3)?.to_string();
        if parts.iter().all(|part| health.contains(part)) { Ok(()) } else { Err(health) }
    });
}

fn wait_for_page(cluster: &TestCluster, broker: u32, path: &str, status: u16, part: &str) {
    eventually(&format!("{path} of broker {broker} is {status} and says {part:?}"), || {
        let page = cluster.page(NodeName::broker(broker), path)?;
        if page.status == status && page.body.contains(part) { Ok(()) } else { Err(page.body) }
    });
}

#[test]
fn a_secured_cluster_without_controllers_explains_itself_and_serves_new_clients() {
    let cluster = TestCluster::start(program(), &Options { tls: true, secure: true, ..Options::default() });
    cluster.run("topic create orders --partitions 3 --replicas 3");
    cluster.produce("orders", 0..10);
    // The first group creates the topic for offsets, which takes a controller.
    cluster.run("consume orders --group before --from earliest -n 10");
    crate::health::wait_for_health(&cluster, "with all nodes", &[]);

    cluster.kill(NodeName::controller(1));
    cluster.kill(NodeName::controller(2));
    let states = ["controller 1 is not running", "controller 3 answers"];
    wait_for_diagnosis(&cluster, &["no majority", states[0], states[1], "acks=all and reads go on for"]);
    eventually("quorum status names no leader", || {
        let quorum = said(&cluster, &["quorum", "status"], 3)?;
        let is_right = quorum["leader"].is_null() && quorum["voters"][0]["state"] == "is not running";
        if is_right { Ok(()) } else { Err(quorum.to_string()) }
    });

    cluster.kill(NodeName::controller(3));
    wait_for_diagnosis(&cluster, &["controller 3 is not running", "brokers that answer: 1, 2, 3"]);
    for broker in 1..=3 {
        wait_for_page(&cluster, broker, "/readyz", 200, "it serves acks=all for");
        wait_for_page(&cluster, broker, "/insync", 503, "no lease");
    }
    cluster.produce("orders", 10..20);
    let read = cluster.run("consume orders --group during --from earliest -n 20");
    assert_eq!(read.lines().count(), 20);
    assert!(cluster.run_or("metadata hash", &[7]).contains("no controller answered"));

    cluster.signal(NodeName::broker(1), Signal::STOP);
    wait_for_diagnosis(&cluster, &["broker 1 does not answer", "partitions-offline", "partitions-under-min-isr"]);
    eventually("cluster status shows the silent broker", || {
        let status = said(&cluster, &["cluster", "status"], 3)?;
        if status["brokers"][0]["state"] == "unreachable" { Ok(()) } else { Err(status.to_string()) }
    });
    cluster.signal(NodeName::broker(1), Signal::CONT);
}

#[test]
fn brokers_leave_the_load_balancer_when_their_grace_time_is_over() {
    let cluster = TestCluster::start(program(), &Options { controllers: 1, brokers: 1, dcs: 1, ..Options::default() });
    cluster.run("config set lease.grace.ms=3000");
    // Returns once the broker has applied this change, and so the one before.
    cluster.run("topic create orders --replicas 1");
    let controllers = cluster.of_role(Role::Controller);
    cluster.kill(controllers[0]);
    wait_for_page(&cluster, 1, "/readyz", 503, "serves nothing");
    wait_for_diagnosis(&cluster, &["`lease.grace.ms` is over"]);
    cluster.start_nodes(&controllers);
    wait_for_page(&cluster, 1, "/readyz", 200, "ready");
}

#[test]
fn a_shorter_retention_says_what_it_deletes() {
    let cluster = TestCluster::start(program(), &Options::default());
    cluster.run("topic create orders --partitions 3 --replicas 3");
    cluster.run("topic create kept --replicas 3 --config retention.ms=-1");
    cluster.produce("orders", 0..300);
    cluster.produce("kept", 0..50);
    let notice = |arguments: &[&str]| {
        let output = cluster.cli(arguments);
        assert!(output.status.success(), "{output:?}");
        stderr(&output)
    };
    eventually("all records are older than a millisecond", || {
        let said = notice(&["config", "set", "retention.ms=1", "--dry-run"]);
        if said.contains("orders: 300 records") && !said.contains("kept") { Ok(()) } else { Err(said) }
    });
    assert!(!cluster.run("config list").lines().any(|line| line.split_whitespace().take(2).eq(["retention.ms", "1"])));
    // The notice is vague if a leader does not answer in time.
    eventually("a harmless change has no notice", || {
        let said = notice(&["config", "set", "--topic", "orders", "retention.ms=86400000", "--dry-run"]);
        if said.is_empty() { Ok(()) } else { Err(said) }
    });
    eventually("a smaller size is announced", || {
        let said = notice(&["topic", "alter", "kept", "--config", "retention.bytes=0", "--dry-run"]);
        if said.contains("kept: 50 records") { Ok(()) } else { Err(said) }
    });
    cluster.run("topic delete orders --yes");
    assert!(notice(&["config", "set", "delete.grace.ms=0"]).contains("can no longer be restored: orders"));
}
