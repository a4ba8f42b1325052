//! The audit log as a topic.

use crate::program;
use deploy::dev::layout::NodeName;
use deploy::dev::process::Signal;
use integration_tests::kit::cluster::{Options, TestCluster};
use integration_tests::kit::wait::eventually;
use protocol::metadata::names::AUDIT_TOPIC;
use serde_json::Value;

fn audited(brokers: u32) -> TestCluster {
    let options = Options { controllers: 1, brokers, dcs: 1, secure: true, ..Options::default() };
    TestCluster::start(program(), &options.with(&["broker:audit.topic.enable=true"]))
}

/// Waits for the line of a broker with this event that names something. Returns all lines.
fn await_line(cluster: &TestCluster, broker: u32, event: &str, named: &str) -> String {
    eventually(&format!("broker {broker} says {event}: {named}"), || {
        let read = cluster.cli(&["consume", AUDIT_TOPIC, "--from", "earliest", "--until-end"]);
        let text = String::from_utf8(read.stdout).expect("JSON is text");
        let is_it = |line: &str| {
            let fields: Value = serde_json::from_str(line).expect("one object in each record");
            fields["broker"] == broker && fields["event"] == event && line.contains(named)
        };
        if text.lines().any(is_it) { Ok(text) } else { Err(text + &String::from_utf8_lossy(&read.stderr)) }
    })
}

fn leader(cluster: &TestCluster) -> u32 {
    let described = cluster.json(&["topic", "describe", AUDIT_TOPIC]);
    let leader = described["topics"][0]["partitions"][0]["leader"].as_u64();
    leader.and_then(|id| u32::try_from(id).ok()).unwrap_or_else(|| panic!("{described}"))
}

/// Creates a topic through one broker.
fn create(cluster: &TestCluster, broker: u32, topic: &str) {
    cluster.cli_ok(&["-b", &cluster.node(NodeName::broker(broker)).address(), "topic", "create", topic]);
}

#[test]
fn the_lines_of_every_broker_reach_the_topic_although_its_leader_dies() {
    let cluster = audited(3);
    for broker in 1..=3 {
        create(&cluster, broker, &format!("before-{broker}"));
    }
    for broker in 1..=3 {
        await_line(&cluster, broker, "changed", &format!("before-{broker}"));
    }
    let leader = leader(&cluster);
    let other = leader % 3 + 1;
    cluster.kill(NodeName::broker(leader));
    create(&cluster, other, "meanwhile");
    await_line(&cluster, other, "changed", "meanwhile");
}

#[test]
fn a_change_has_its_line_although_no_controller_answers() {
    let cluster = audited(1);
    cluster.cli_ok(&["config", "set", "default.replication.factor=1"]);
    let controller = NodeName::controller(1);
    cluster.cluster.signal(controller, Signal::STOP).expect("it runs");
    assert!(!cluster.cli(&["--timeout", "8s", "topic", "create", "unanswered"]).status.success());
    cluster.cluster.signal(controller, Signal::CONT).expect("it runs");
    await_line(&cluster, 1, "outcome unknown", "unanswered");
}

#[test]
fn deletions_outside_the_metadata_have_lines_and_none_has_secrets() {
    let cluster = audited(1);
    // Until the topic can have its replicas, the lines wait.
    assert!(cluster.cli_with(&["user", "set", "ann"], b"the password of ann").status.success());
    cluster.cli_ok(&["config", "set", "default.replication.factor=1", "cleanup.policy=compact,delete"]);
    let lines = await_line(&cluster, 1, "changed", "\\\"ann\\\"");
    assert!(!lines.contains("password of") && !lines.contains("stored_key"), "{lines}");

    cluster.cli_ok(&["topic", "create", "orders", "--partitions", "1", "--config", "cleanup.policy=delete"]);
    cluster.produce("orders", 0..5);
    cluster.cli_ok(&["consume", "orders", "--group", "billing", "--from", "earliest", "-n", "5"]);
    cluster.cli_ok(&["topic", "trim", "orders", "-p", "0", "--before", "2", "--yes"]);
    cluster.cli_ok(&["group", "delete", "billing", "--yes"]);
    await_line(&cluster, 1, "changed", "records of orders/0 before 2");
    await_line(&cluster, 1, "changed", "billing");
}

#[test]
fn a_super_user_cannot_write_to_the_topic_or_silence_it_and_the_attempts_have_lines() {
    let cluster = audited(1);
    cluster.cli_ok(&["config", "set", "default.replication.factor=1"]);
    create(&cluster, 1, "forged");
    cluster.cli_ok(&["topic", "delete", "forged", "--yes"]);
    await_line(&cluster, 1, "changed", "DeleteTopic");
    let set = |config| ["config", "set", "--topic", AUDIT_TOPIC, config];
    for (command, method) in [
        (&["produce", AUDIT_TOPIC][..], "data.Produce"),
        (&["topic", "trim", AUDIT_TOPIC, "-p", "0", "--before", "1", "--yes"], "data.DeleteRecords"),
        (&["topic", "delete", AUDIT_TOPIC, "--yes"], "admin.DeleteTopic"),
        (&["topic", "create", AUDIT_TOPIC], "admin.CreateTopic"),
        (&["topic", "restore", "forged", "--as", AUDIT_TOPIC], "admin.RestoreTopic"),
        (&set("cleanup.policy=compact"), "admin.AlterConfigs"),
        (&set("max.message.bytes=1024"), "admin.AlterConfigs"),
        (&set("retention.bytes=1"), "admin.AlterConfigs"),
        (&set("retention.ms=1000"), "admin.AlterConfigs"),
    ] {
        let refused = cluster.cli_with(command, b"{}\n");
        let said = String::from_utf8_lossy(&refused.stderr);
        assert!(!refused.status.success() && said.contains("InvalidName"), "{command:?}: {said}");
        await_line(&cluster, 1, "denied", method);
    }
    cluster.cli_ok(&["topic", "create", "rehearsed", "--dry-run"]);
    cluster.cli_ok(&set("retention.ms=-1"));
    assert!(!await_line(&cluster, 1, "changed", "retention.ms").contains("rehearsed"));
}
