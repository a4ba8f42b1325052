//! The audit log as a topic.

use crate::program;
use deploy::dev::layout::NodeName;
use deploy::dev::process::Signal;
use integration_tests::kit::{Options, TestCluster, eventually, stderr};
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
        let text = String::from_utf8(read.stdout.clone()).expect("JSON is text");
        let is_it = |line: &str| {
            let fields: Value = serde_json::from_str(line).expect("one object in each record");
            fields["broker"] == broker && fields["event"] == event && line.contains(named)
        };
        if text.lines().any(is_it) { Ok(text) } else { Err(text + &stderr(&read)) }
    })
}

/// Creates a topic through one broker.
fn create(cluster: &TestCluster, broker: u32, topic: &str) {
    cluster.run(&["-b", &cluster.node(NodeName::broker(broker)).address(), "topic", "create", topic]);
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
    let leader = cluster.leader_of(AUDIT_TOPIC, 0).id;
    let other = leader % 3 + 1;
    cluster.kill(NodeName::broker(leader));
    create(&cluster, other, "meanwhile");
    await_line(&cluster, other, "changed", "meanwhile");
}

#[test]
fn a_change_has_its_line_although_no_controller_answers() {
    let cluster = audited(1);
    cluster.run("config set default.replication.factor=1");
    let controller = NodeName::controller(1);
    cluster.signal(controller, Signal::STOP);
    assert!(!cluster.cli("--timeout 8s topic create unanswered").status.success());
    cluster.signal(controller, Signal::CONT);
    await_line(&cluster, 1, "outcome unknown", "unanswered");
}

#[test]
fn deletions_outside_the_metadata_have_lines_and_none_has_secrets() {
    let cluster = audited(1);
    // Until the topic can have its replicas, the lines wait.
    assert!(cluster.cli_with("user set ann", b"the password of ann").status.success());
    cluster.run("config set default.replication.factor=1 cleanup.policy=compact,delete");
    let lines = await_line(&cluster, 1, "changed", "\\\"ann\\\"");
    assert!(!lines.contains("password of") && !lines.contains("stored_key"), "{lines}");

    cluster.run("topic create orders --partitions 1 --config cleanup.policy=delete");
    cluster.produce("orders", 0..5);
    cluster.run("consume orders --group billing --from earliest -n 5");
    cluster.run("topic trim orders -p 0 --before 2 --yes");
    cluster.run("group delete billing --yes");
    await_line(&cluster, 1, "changed", "records of orders/0 before 2");
    await_line(&cluster, 1, "changed", "billing");
}

#[test]
fn a_super_user_cannot_write_to_the_topic_or_silence_it_and_the_attempts_have_lines() {
    let cluster = audited(1);
    cluster.run("config set default.replication.factor=1");
    create(&cluster, 1, "forged");
    cluster.run("topic delete forged --yes");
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
        let said = stderr(&refused);
        assert!(!refused.status.success() && said.contains("InvalidName"), "{command:?}: {said}");
        await_line(&cluster, 1, "denied", method);
    }
    cluster.run("topic create rehearsed --dry-run");
    cluster.run(&set("retention.ms=-1"));
    assert!(!await_line(&cluster, 1, "changed", "retention.ms").contains("rehearsed"));
}
