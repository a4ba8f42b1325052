//! The state that Kafka Connect and schema registries keep in topics, through failovers, restores and unclean elections.
//! The tests write what those applications would.

use crate::backup::Store;
use crate::standalone::{ok, run};
use crate::{POWER_LOSS, program};
use integration_tests::kit::cluster::{Options, TestCluster};
use integration_tests::kit::linked::Pair;
use integration_tests::kit::wait::eventually;
use serde_json::{Value, json};

const COMPACTED: &str = "--partitions 1 --config cleanup.policy=compact";
const REGISTER: &str = "produce _schemas --key-delimiter |";

fn values(address: &str, topic: &str) -> Vec<String> {
    ok(address, &format!("consume {topic} --from earliest --until-end"), "").lines().map(str::to_owned).collect()
}

/// The line that registers a schema under this id.
fn schema(id: u64) -> String {
    let subject = format!("payments-{id}");
    let key = json!({"keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1});
    format!("{key}|{}\n", json!({"subject": subject, "version": 1, "id": id, "schema": "\"long\"", "deleted": false}))
}

fn schemas(address: &str) -> Vec<Value> {
    values(address, "_schemas").iter().map(|value| serde_json::from_str(value).expect("JSON")).collect()
}

/// Checks that a registry cannot give out the lost id again, and goes on far above it.
fn assert_skipped(address: &str, lost: u64) {
    let output = run(address, REGISTER, &schema(lost));
    assert!(String::from_utf8_lossy(&output.stderr).contains("schema id"), "id {lost} is given out twice: {output:?}");
    let skip = schemas(address).pop().expect("the topic has a skip record");
    let id = skip["id"].as_u64().expect("it has an id");
    assert!(id > lost + 9_000 && skip["deleted"] == true, "{skip}");
    ok(address, REGISTER, &schema(id + 1));
}

#[test]
fn after_a_failover_a_source_connector_is_not_ahead_of_its_records() {
    let pair = Pair::start(program(), 1);
    let Pair { east, west, .. } = &pair;
    east.run("topic create lines --partitions 1");
    east.run(&format!("topic create connect-offsets {COMPACTED}"));
    let send = |from: usize, to: usize| {
        let lines: String = (from..to).map(|number| format!("{number:01000}\n")).collect();
        east.produce_lines("lines", &lines, &["-X", "batch.size=16384"]);
        east.produce_lines("connect-offsets", &format!("{to}\n"), &["--key", "file"]);
    };
    send(0, 10);
    west.run("link create dr --peer east --topics * --throttle 200000");
    west.await_caught_up(2);
    send(10, 20_000);
    pair.await_equal("connect-offsets");
    east.kill_all();
    west.run("link failover dr --yes");

    let position: usize = values(&west.bootstrap(), "connect-offsets").pop().expect("one").parse().expect("a number");
    let lines = values(&west.bootstrap(), "lines").len();
    assert!((10..=lines).contains(&position), "the connector goes on at line {position}, and {lines} have arrived");
}

#[test]
fn a_schema_id_that_a_failover_has_lost_is_not_given_out_again() {
    let pair = Pair::start(program(), 1);
    let Pair { east, west, .. } = &pair;
    east.run(&format!("topic create _schemas {COMPACTED}"));
    ok(&east.bootstrap(), REGISTER, &schema(1));
    west.run("link create dr --peer east --topics *");
    west.await_caught_up(1);
    assert!(!run(&west.bootstrap(), REGISTER, &schema(2)).status.success(), "it is a mirror");
    pair.cut();
    ok(&east.bootstrap(), REGISTER, &schema(2));
    east.kill_all();
    west.run("link failover dr --yes");
    assert_skipped(&west.bootstrap(), 2);

    let before = schemas(&west.bootstrap()).len();
    west.kill_all();
    west.start_nodes(&west.names());
    ok(&west.bootstrap(), REGISTER, &schema(1));
    assert_eq!(schemas(&west.bootstrap()).len(), before + 1, "a restart skips nothing");
}

#[test]
fn a_schema_id_that_a_restore_has_lost_is_not_given_out_again() {
    let cluster = TestCluster::start(program(), &Options { controllers: 1, ..Options::default() });
    let (at, folder) = (cluster.bootstrap(), tempfile::tempdir().expect("a temporary folder can be made"));
    for topic in ["_schemas", "connect-offsets", "lines"] {
        ok(&at, &format!("topic create {topic} {COMPACTED}"), "");
    }
    let store = Store::start_backup(&cluster, folder.path());
    ok(&at, "backup pin empty", "");
    ok(&at, REGISTER, &schema(1));
    ok(&at, "backup pin last", "");
    ok(&at, REGISTER, &schema(2));

    ok(&at, "topic delete _schemas --yes", "");
    let plan = ok(&at, "backup restore --store far --pin last --topic lines --as old -o json", "");
    ok(&at, "backup restore --store far --pin empty --topic _schemas --execute --yes", "");
    assert_skipped(&at, 1);
    assert!(plan.contains("connect-offsets") && plan.contains("_schemas"), "{plan}");
    cluster.kill_all();

    let node = store.restore_all("last");
    eventually("ids are skipped before anybody writes", || {
        let found = schemas(&node.address);
        if found.len() > 1 { Ok(()) } else { Err(format!("{found:?}")) }
    });
    assert_skipped(&node.address, 2);
}

#[test]
fn schema_ids_are_skipped_after_an_unclean_election() {
    let options = Options { controllers: 1, ..Options::default() }.with(&["storage=power-loss"]);
    let cluster = TestCluster::start(POWER_LOSS, &options);
    let at = cluster.bootstrap();
    ok(&at, &format!("topic create _schemas {COMPACTED} --config flush.policy=os"), "");
    ok(&at, REGISTER, &schema(1));
    cluster.kill_all();
    cluster.start_nodes(&cluster.names());
    eventually("the partition has a leader again", || {
        let text = cluster.cli_or(&["explain", "partition", "_schemas/0"], &[0, 3]);
        if text.contains("was elected uncleanly") { Ok(()) } else { Err(text) }
    });
    assert_skipped(&at, 2);
}

#[test]
fn a_link_names_the_schemas_that_it_leaves_out() {
    let pair = Pair::start(program(), 1);
    let Pair { east, west, .. } = &pair;
    for topic in ["_schemas", "shop.orders"] {
        east.run(&format!("topic create {topic} {COMPACTED}"));
    }
    west.await_report("link check --peer east --topics shop.*", "_schemas is left out", |check| {
        check["gaps"].to_string().contains("_schemas")
    });
    west.run("link create dr --peer east --topics shop.*");
    for region in pair.both() {
        assert!(region.await_finding("link-state-topic").to_string().contains("_schemas"));
    }
    west.run("link alter dr --exclude-topics _schemas");
    for region in pair.both() {
        region.await_link("it is left out on purpose", |link| !link.to_string().contains("link-state-topic"));
    }
    west.await_caught_up(1);
    west.run("link failover dr --at-cut --yes");
}
