//! What `cluster health` reports while nodes are down or wrongly configured.

use crate::program;
use deploy::dev::layout::NodeName;
use deploy::http;
use integration_tests::kit::{Options, TestCluster, eventually};
use protocol::limits::RTT_MS_DEFAULT;
use protocol::timers::Timers;
use std::collections::BTreeSet;

/// Waits until `cluster health` reports exactly these kinds of findings, apart from notes, with the right exit code.
pub(crate) fn wait_for_health(cluster: &TestCluster, when: &str, expected: &[&str]) {
    eventually(&format!("{when}, health is {expected:?}"), || {
        let output = cluster.cli("cluster health -o json");
        let said: serde_json::Value = serde_json::from_slice(&output.stdout).map_err(|error| error.to_string())?;
        let found = said["findings"].as_array().into_iter().flatten().filter(|finding| finding["level"] != "note");
        let kinds: BTreeSet<_> = found.filter_map(|finding| finding["kind"].as_str()).collect();
        let code = if expected.is_empty() { 0 } else { 3 };
        let right = kinds.iter().eq(expected) && output.status.code() == Some(code);
        if right { Ok(()) } else { Err(format!("{}: {said}", output.status)) }
    });
}

fn page(cluster: &TestCluster, name: NodeName, path: &str) -> http::Answer {
    http::get(&cluster.node(name).metrics(), path).expect("it answers")
}

/// The remaining lease of a broker, ms.
fn lease(cluster: &TestCluster, name: NodeName) -> f64 {
    let metrics = page(cluster, name, "/metrics").body;
    let line = metrics.lines().find_map(|line| line.strip_prefix("seawall_broker_lease_remaining_ms "));
    line.and_then(|number| number.parse().ok()).expect("a broker reports its lease")
}

#[test]
fn health_reports_exactly_what_is_wrong() {
    let cluster = TestCluster::start(program(), &Options::default());
    cluster.run("topic create events --partitions 3 --replicas 3");
    wait_for_health(&cluster, "with all nodes", &[]);

    let controller = NodeName::controller(2);
    cluster.kill(controller);
    wait_for_health(&cluster, "without a controller", &["controller-down"]);
    for name in cluster.names().into_iter().filter(|name| *name != controller) {
        eventually(&format!("{name} is still ready"), || match page(&cluster, name, "/readyz") {
            ready if ready.status == 200 => Ok(()),
            other => Err(other.body),
        });
    }
    cluster.start_nodes(&[controller]);
    wait_for_health(&cluster, "with the controller back", &[]);

    let broker = NodeName::broker(3);
    let path = cluster.config_file(broker);
    let right = std::fs::read_to_string(&path).expect("its configuration");
    let advertised = format!("\"client.advertise\" = \"{}\"", cluster.node(broker).address());
    assert!(right.contains(&advertised), "{right}");
    let wrong = right.replace(&advertised, &advertised.replace("127.0.0.1", "0.0.0.0"));
    cluster.kill(broker);
    std::fs::write(&path, format!("{wrong}\"max.inter.dc.rtt.ms\" = 200\n")).expect("the test's own folder");
    cluster.start_nodes(&[broker]);
    wait_for_health(&cluster, "with a broker configured wrongly", &["address-unreachable", "settings-differ"]);
    eventually("the broker reports the wrong address, and is ready", || {
        let ready = page(&cluster, broker, "/readyz");
        let reported = ready.status == 200 && ready.body.starts_with("ready\n") && ready.body.contains("0.0.0.0");
        if reported { Ok(()) } else { Err(ready.body) }
    });
    let (allowed, own) = (Timers::from_rtt(RTT_MS_DEFAULT).lease_ms, Timers::from_rtt(200).lease_ms);
    for _ in 0..50 {
        let lease = lease(&cluster, broker);
        assert!(lease <= allowed as f64, "{lease} ms; the controllers allow {allowed}, its own setting {own}");
    }

    cluster.kill(broker);
    std::fs::write(&path, right).expect("the test's own folder");
    cluster.start_nodes(&[broker]);
    wait_for_health(&cluster, "with the right configuration again", &[]);

    cluster.kill(NodeName::controller(1));
    cluster.kill(NodeName::controller(2));
    wait_for_health(&cluster, "without a majority of the controllers", &["no-active-controller"]);
}
