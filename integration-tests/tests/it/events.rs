//! `seawall events` explains the loss of a broker, also under another controller and after all nodes have restarted.

use crate::program;
use deploy::dev::layout::NodeName;
use integration_tests::kit::{Options, TestCluster, eventually};
use serde_json::Value;

/// Waits for such an event, and returns the newest.
fn await_event(cluster: &TestCluster, kind: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
    eventually(kind, || {
        let output = cluster.cli("events --since 1h -o json --timeout 3s");
        let list: Value = serde_json::from_slice(&output.stdout).map_err(|_| format!("{output:?}"))?;
        let mut events = list["events"].as_array().into_iter().flatten();
        events.rfind(|event| event["kind"] == kind && is_wanted(event)).cloned().ok_or_else(|| list.to_string())
    })
}

fn names(event: &Value, subject: &str) -> bool {
    event["subject"].as_str().is_some_and(|all| all.contains(subject))
}

#[test]
fn events_are_logged_once_and_outlast_the_controller_and_a_restart() {
    let cluster = TestCluster::start(program(), &Options { controllers: 3, brokers: 3, ..Options::default() });
    cluster.run("topic create orders --partitions 30");
    cluster.kill(NodeName::broker(3));
    let fenced = await_event(&cluster, "broker-fenced", |event| names(event, "broker 3"));
    assert_eq!(fenced["level"], "warning");
    await_event(&cluster, "election", |event| event["reason"] == "the leader was fenced" && names(event, " more"));
    cluster.run("topic delete orders --yes");
    let deleted = await_event(&cluster, "topic-deleted", |event| names(event, "topic orders"));
    let logged = || {
        cluster.names().into_iter().map(|node| cluster.log_text(node).matches("topic-deleted").count()).sum::<usize>()
    };
    eventually("the deletion is logged", || if logged() > 0 { Ok(()) } else { Err("in no log".to_owned()) });

    cluster.kill(cluster.active_controller());
    await_event(&cluster, "controller-active", |event| event["number"].as_u64() > deleted["number"].as_u64());
    assert_eq!(await_event(&cluster, "topic-deleted", |_| true), deleted);

    cluster.kill_all();
    cluster.start_all();
    await_event(&cluster, "broker-registered", |event| event["reason"] == "it restarted");
    assert_eq!(await_event(&cluster, "topic-deleted", |_| true), deleted);
    assert_eq!(logged(), 1, "standbys and replays of the log do not repeat it");
    assert!(cluster.run("events").contains("topic orders: a client asked for it"));
}
