//! A cluster in two data centres loses one, fails over with one command, and gets it back.

use crate::program;
use crate::recovery::await_copies;
use deploy::dev::layout::NodeName;
use integration_tests::kit::{Options, TestCluster, eventually, stderr, stdout};
use serde_json::Value;

fn two_sites(options: Options) -> TestCluster {
    let cluster = TestCluster::start(program(), &Options { controllers: 4, brokers: 4, dcs: 2, ..options });
    cluster.run("topic create events --partitions 4");
    cluster.produce("events", 0..1_000);
    await_healthy(&cluster);
    cluster
}

/// Waits until health, as this broker reports it, has this text, and returns all of it.
fn await_finding(cluster: &TestCluster, broker: u32, text: &str) -> String {
    let address = cluster.node(NodeName::broker(broker)).address();
    cluster.await_text(&format!("-b {address} cluster health -o json --timeout 3s"), text)
}

fn await_healthy(cluster: &TestCluster) {
    eventually("all controllers vote, and every partition has its full rule", || {
        let output = cluster.cli("cluster health -o json --timeout 3s");
        let is_even = stdout(&output).contains("failover-needs-operator");
        if output.status.success() && is_even { Ok(()) } else { Err(format!("{output:?}")) }
    });
}

/// Kills the nodes of a data centre, and fails over from it.
fn lose(cluster: &TestCluster, dc: &str) -> Value {
    cluster.in_dc(dc).into_iter().for_each(|node| cluster.kill(node));
    fail_over(cluster, dc, &[])
}

fn fail_over(cluster: &TestCluster, dc: &str, more: &[&str]) -> Value {
    // With the usual timeout, a survivor that stalls on a busy machine would count as lost.
    cluster.json(&[&["dc", "failover", "--lost", &format!("local/{dc}"), "--yes", "--timeout", "20s"], more].concat())
}

fn bring_back(cluster: &TestCluster, dc: &str) {
    cluster.spawn(&cluster.in_dc(dc));
}

#[test]
fn a_secured_cluster_fails_over_in_both_directions_and_loses_no_record() {
    let cluster = two_sites(Options { tls: true, secure: true, ..Options::default() });
    // During an election it is refused for another reason.
    eventually("a needless failover is refused as such", || {
        let needless = cluster.cli("dc failover --lost local/dc1 --yes --timeout 20s");
        assert_eq!(needless.status.code(), Some(6), "{needless:?}");
        let said = stderr(&needless);
        if said.contains("no failover is needed") { Ok(()) } else { Err(said) }
    });

    await_healthy(&cluster);
    let first = lose(&cluster, "dc1");
    assert_eq!((&first["provably_safe"], first["stranded"].as_array().map(Vec::len)), (&Value::Bool(true), Some(0)));
    assert_eq!(fail_over(&cluster, "dc1", &[])["incarnation"], first["incarnation"], "it can be repeated");
    cluster.produce("events", 1_000..1_100);
    assert_eq!(cluster.consume("events"), (0..1_100).collect());
    let health = await_finding(&cluster, 2, "controllers-missing");
    assert!(!health.contains("unconfirmed-election"), "{health}");
    assert!(health.contains("failover-needs-force"), "{health}");
    let events = cluster.run("events");
    assert!(
        events.contains("data centre local/dc1: `seawall dc failover`") && events.contains("rule-degraded"),
        "{events}"
    );

    bring_back(&cluster, "dc1");
    await_healthy(&cluster);
    let second = lose(&cluster, "dc2");
    assert!(second["incarnation"].as_u64() > first["incarnation"].as_u64(), "{second}");
    cluster.produce("events", 1_100..1_200);
    assert_eq!(cluster.consume("events"), (0..1_200).collect());
}

/// Gives the topic `grown` its second partition, and writes one line to that.
fn grow(cluster: &TestCluster, line: &str) {
    cluster.run("topic alter grown --partitions 2");
    cluster.produce_lines("grown", line, &["--partition", "1"]);
}

#[test]
fn records_of_an_overruled_rival_are_reported_until_they_are_dismissed() {
    let cluster = two_sites(Options::default());
    cluster.run("topic create grown --partitions 1");
    lose(&cluster, "dc2");
    grow(&cluster, "added in dc1\n");
    cluster.produce_lines("events", "only in dc1\n", &["--partition", "0"]);
    // The leader stops in order, so that it stores its high watermark.
    let (controllers, brokers) = ([1, 3].map(NodeName::controller), [1, 3].map(NodeName::broker));
    brokers.into_iter().for_each(|node| cluster.stop(node));
    controllers.into_iter().for_each(|node| cluster.kill(node));
    bring_back(&cluster, "dc2");
    // A broker that starts without a quorum has no metadata, and can only say where the controllers are.
    let survivor = cluster.node(NodeName::broker(2)).address();
    eventually("dc2 fails over, too", || {
        cluster.try_run(&["-b", &survivor, "dc", "failover", "--lost", "local/dc1", "--yes"])
    });
    cluster.produce("events", 1_000..1_100);
    grow(&cluster, "added in dc2\n");

    bring_back(&cluster, "dc1");
    for broker in [1, 2] {
        await_finding(&cluster, broker, "rival-incarnation");
    }
    fail_over(&cluster, "dc1", &["--overrule"]);
    let health = await_finding(&cluster, 2, "records-set-aside");
    let directory = health.split("log dump --records ").nth(1).and_then(|rest| rest.split('`').next());
    eventually("the records of both topics are set aside", || {
        let printed = cluster.run(&["log", "dump", "--records", directory.expect("health has the command")]);
        if printed.contains("only in dc1") && printed.contains("added in dc1") { Ok(()) } else { Err(printed) }
    });
    assert_eq!(
        cluster.consume_lines("grown"),
        "added in dc2
"
    );
    assert_eq!(cluster.consume("events"), (0..1_100).collect());

    eventually("nothing is left to report", || {
        cluster.run("dc dismiss --yes");
        cluster.try_run("cluster health --timeout 3s")
    });
}

#[test]
fn a_replica_that_was_moved_in_its_absence_reports_only_what_an_unclean_election_lost() {
    let cluster = TestCluster::start(program(), &Options { controllers: 1, brokers: 3, ..Options::default() });
    let [one, two] = [1, 2].map(NodeName::broker);
    cluster.run("topic create events --partitions 1 --replicas 2 --config min.insync.replicas=1");
    cluster.run("partition move events/0 --to 1,2 --wait 1m");
    cluster.produce("events", 0..100);
    // A broker that is killed before it has stored any metadata cannot confirm the controllers' history, and reports its whole log.
    await_copies(&cluster, "events");
    cluster.stop(two);
    cluster.produce("events", 100..107);
    cluster.kill(one);
    cluster.spawn(&[two]);
    cluster.await_text("partition elect events/0 --unclean --now --yes", "broker 2 was elected");
    eventually("the replica moves", || cluster.try_run("partition move events/0 --to 2,3 --wait 1m"));
    cluster.spawn(&[one]);
    eventually("the report has the lost offsets", || {
        let reported = std::fs::read_dir(cluster.data_dir(one).join("strays/acknowledged"));
        let names = format!("{:?}", reported.map(Vec::from_iter));
        if names.contains(".100-107.0.partition") { Ok(()) } else { Err(names) }
    });
}
