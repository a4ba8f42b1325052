//! The state that Kafka Connect and schema registries keep in topics, through failovers, restores and unclean elections.
//! The tests write what those applications would.

use crate::backup::Store;
use crate::{POWER_LOSS, program};
use integration_tests::kit::{Cli, Options, Pair, TestCluster, eventually, stderr};
use serde_json::{Value, json};

const COMPACTED: &str = "--partitions 1 --config cleanup.policy=compact";
const REGISTER: &str = "produce _schemas --key-delimiter |";
/// The topics of two registries, each with the last id that survives. The first loses an id that the second still has.
const REGISTRIES: [(&str, u64); 2] = [("_schemas", 1), ("shop.schemas", 2)];
const NAME_REGISTRIES: &str = "config set schema.topic=_schemas,shop.schemas";

fn values(cli: &Cli, topic: &str) -> Vec<String> {
    cli.consume_lines(topic).lines().map(str::to_owned).collect()
}

/// The line that registers a schema under this id.
fn schema(id: u64) -> String {
    let subject = format!("payments-{id}");
    let key = json!({"keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1});
    format!("{key}|{}\n", json!({"subject": subject, "version": 1, "id": id, "schema": "\"long\"", "deleted": false}))
}

fn schemas(cli: &Cli) -> Vec<Value> {
    schemas_in(cli, "_schemas")
}

fn schemas_in(cli: &Cli, topic: &str) -> Vec<Value> {
    values(cli, topic).iter().map(|value| serde_json::from_str(value).expect("JSON")).collect()
}

fn register(cli: &Cli, id: u64) {
    register_in(cli, "_schemas", id);
}

fn register_in(cli: &Cli, topic: &str, id: u64) {
    cli.produce_lines(topic, &schema(id), &["--key-delimiter", "|"]);
}

fn assert_skipped(cli: &Cli, lost: u64) {
    assert_skipped_in(cli, "_schemas", lost);
}

/// Checks that a registry cannot give out the lost id again, and goes on far above it.
fn assert_skipped_in(cli: &Cli, topic: &str, lost: u64) {
    let output = cli.cli_with(&format!("produce {topic} --key-delimiter |"), schema(lost).as_bytes());
    assert!(stderr(&output).contains("schema id"), "id {lost} is given out twice: {output:?}");
    let is_default = |schema: &Value| !schema["subject"].to_string().contains(":.");
    let skip = schemas_in(cli, topic).into_iter().rfind(is_default).expect("the topic has a skip record");
    let id = skip["id"].as_u64().expect("it has an id");
    assert!(id > lost + 9_000 && skip["deleted"] == true, "{skip}");
    register_in(cli, topic, id + 1);
}

/// Checks that each of the two registries gets one skip record before anybody writes, and cannot give out its lost id again.
fn assert_both_skipped(cli: &Cli) {
    for (topic, kept) in REGISTRIES {
        eventually("ids are skipped before anybody writes", || {
            let found = schemas_in(cli, topic);
            if found.len() == 2 { Ok(()) } else { Err(format!("{topic}: {found:?}")) }
        });
        assert_skipped_in(cli, topic, kept + 1);
    }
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

    let position: usize = values(west, "connect-offsets").pop().expect("one").parse().expect("a number");
    let lines = values(west, "lines").len();
    assert!((10..=lines).contains(&position), "the connector goes on at line {position}, and {lines} have arrived");
}

#[test]
fn a_schema_id_that_a_failover_has_lost_is_not_given_out_again() {
    let pair = Pair::start(program(), 1);
    let Pair { east, west, .. } = &pair;
    east.run(&format!("topic create _schemas {COMPACTED}"));
    register(east, 1);
    west.run("link create dr --peer east --topics *");
    west.await_caught_up(1);
    assert!(!west.cli_with(REGISTER, schema(2).as_bytes()).status.success(), "it is a mirror");
    pair.cut();
    register(east, 2);
    east.kill_all();
    west.run("link failover dr --yes");
    assert_skipped(west, 2);

    let before = schemas(west).len();
    west.kill_all();
    west.start_all();
    register(west, 1);
    assert_eq!(schemas(west).len(), before + 1, "a restart skips nothing");
}

#[test]
fn a_schema_id_that_a_restore_has_lost_is_not_given_out_again() {
    let cluster = TestCluster::start(program(), &Options { controllers: 1, ..Options::default() });
    let folder = tempfile::tempdir().expect("a temporary folder can be made");
    for topic in ["_schemas", "connect-offsets", "lines"] {
        cluster.run(&format!("topic create {topic} {COMPACTED}"));
    }
    let store = Store::start_backup(&cluster, folder.path());
    cluster.run("backup pin empty");
    register(&cluster, 1);
    let of_shop = concat!(r#"{"keytype":"SCHEMA","subject":":.shop:s"}|{"id":1}"#, "\n");
    cluster.produce_lines("_schemas", of_shop, &["--key-delimiter", "|"]);
    cluster.run("backup pin last");
    register(&cluster, 2);

    cluster.run("topic delete _schemas --yes");
    let plan = cluster.run("backup restore --store far --pin last --topic lines --as old -o json");
    let of_schemas = cluster.run("backup restore --store far --pin empty --topic _schemas -o json");
    assert!(of_schemas.contains("ids of lost schemas") && !plan.contains("ids of lost schemas"), "{of_schemas}");
    cluster.run("backup restore --store far --pin empty --topic _schemas --execute --yes");
    assert_skipped(&cluster, 1);
    assert!(plan.contains("connect-offsets") && plan.contains("_schemas"), "{plan}");
    cluster.kill_all();

    let node = store.restore_all("last");
    eventually("ids are skipped in both contexts before anybody writes", || {
        let found = schemas(&node);
        if found.len() > 3 { Ok(()) } else { Err(format!("{found:?}")) }
    });
    assert_skipped(&node, 2);
}

#[test]
fn a_failover_skips_the_lost_ids_of_each_registry() {
    let pair = Pair::start(program(), 1);
    let Pair { east, west, .. } = &pair;
    for region in pair.both() {
        region.run(NAME_REGISTRIES);
    }
    for (topic, kept) in REGISTRIES {
        east.run(&format!("topic create {topic} {COMPACTED}"));
        register_in(east, topic, kept);
    }
    west.run("link create dr --peer east --topics *");
    west.await_caught_up(2);
    pair.cut();
    for (topic, kept) in REGISTRIES {
        register_in(east, topic, kept + 1);
    }
    east.kill_all();
    west.run("link failover dr --yes");
    assert_both_skipped(west);
}

#[test]
fn a_restore_skips_the_lost_ids_of_each_registry() {
    let cluster = TestCluster::start(program(), &Options { controllers: 1, ..Options::default() });
    let folder = tempfile::tempdir().expect("a temporary folder can be made");
    cluster.run(NAME_REGISTRIES);
    for (topic, kept) in REGISTRIES {
        cluster.run(&format!("topic create {topic} {COMPACTED}"));
        register_in(&cluster, topic, kept);
    }
    let store = Store::start_backup(&cluster, folder.path());
    cluster.run("backup pin last");
    for (topic, kept) in REGISTRIES {
        register_in(&cluster, topic, kept + 1);
    }
    let plan = cluster.run("backup restore --store far --pin last --topic shop.schemas --as old -o json");
    assert!(plan.contains("ids of lost schemas") && plan.contains("add the restored topic to schema.topic"), "{plan}");
    cluster.kill_all();

    let node = store.restore_all("last");
    assert_both_skipped(&node);
}

#[test]
fn schema_ids_are_skipped_after_an_unclean_election() {
    let options = Options { controllers: 1, ..Options::default() }.with(&["storage=power-loss"]);
    let cluster = TestCluster::start(POWER_LOSS, &options);
    cluster.run(&format!("topic create _schemas {COMPACTED} --config flush.policy=os"));
    register(&cluster, 1);
    cluster.kill_all();
    cluster.start_all();
    eventually("the partition has a leader again", || {
        let text = cluster.run_or("explain partition _schemas/0", &[0, 3]);
        if text.contains("was elected uncleanly") { Ok(()) } else { Err(text) }
    });
    assert_skipped(&cluster, 2);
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
