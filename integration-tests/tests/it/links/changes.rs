//! What operators and applications change while a link runs.

use super::{linked, numbers};
use integration_tests::kit::{Pair, TestCluster, eventually};
use serde_json::Value;

fn has_delayed(link: &Value, text: &str) -> bool {
    link["delayed"].as_array().into_iter().flatten().filter_map(Value::as_str).any(|line| line.contains(text))
}

fn id_of(region: &TestCluster, topic: &str) -> Value {
    region.json(&format!("topic describe {topic}"))["topics"][0]["topic_id"].clone()
}

#[test]
fn no_mistake_at_the_source_destroys_the_copy() {
    let pair = linked("");
    let Pair { east, west, .. } = &pair;
    east.run("topic alter shop.orders --partitions 3");
    east.run("topic trim shop.orders --partition 0 --before 20 --yes");
    east.run("config set --topic shop.orders retention.ms=3600000 max.message.bytes=2000000 --yes");
    west.await_link("the shorter retention waits", |link| {
        has_delayed(link, "retention.ms") && link["partition_count"] == 3
    });
    let configs = west.json("topic describe shop.orders")["topics"][0]["configs"].clone();
    assert!(configs["max.message.bytes"] == "2000000" && configs["retention.ms"] == "604800000", "{configs}");
    assert_eq!(west.consume_all("shop.orders"), numbers(0..100));

    let first = id_of(east, "shop.orders");
    let await_deleted = || {
        west.await_report("topic list --deleted", "the copy can be restored", |listed| {
            listed["topics"][0]["topic_id"] == first && listed["topics"][0]["restorable"] == true
        });
    };
    east.run("topic delete shop.orders --yes");
    await_deleted();
    east.run("topic restore shop.orders");
    east.produce("shop.orders", 100..110);
    west.await_caught_up(1);
    eventually("the copy has returned", || match west.records("shop.orders")?.len() {
        110 => Ok(()),
        count => Err(format!("{count} records")),
    });

    east.run("topic delete shop.orders --yes");
    east.run("topic create shop.orders");
    east.produce("shop.orders", 500..505);
    assert_eq!(pair.await_equal("shop.orders"), 5);
    await_deleted();
    assert!(west.try_run("topic restore shop.orders --as rescued").is_err_and(|said| said.contains("a link's copy")));
    west.run("topic restore shop.orders --as rescued --allow-incomplete-copy");
    assert_eq!(west.consume_all("rescued"), numbers(0..110));
    west.await_sound("mirroring");
}

#[test]
fn a_link_that_retention_has_overtaken_reports_it_and_brings_back_no_deleted_key() {
    let pair = linked("");
    let Pair { east, west, .. } = &pair;
    let write = |lines: &str| east.produce_lines("shop.users", lines, &["--key-delimiter", ":", "--tombstone"]);
    east.run("topic create shop.users --partitions 1 --config cleanup.policy=compact,delete");
    write("ann:Oslo\nbob:Rome\n");
    assert_eq!(pair.await_equal("shop.users"), 2);

    pair.cut();
    east.run("topic create shop.uncopied --partitions 1");
    east.produce("shop.uncopied", 0..1);
    east.refuses("topic trim shop.uncopied --partition 0 --before end --yes --timeout 5s", &["link pause dr"]);
    pair.heal();
    assert_eq!(pair.await_equal("shop.uncopied"), 1);

    east.run("link pause dr");
    west.await_link("it is paused", |link| link["paused"] == true);
    west.await_finding("link-paused");
    // A fetch that is still waiting may bring the first of these.
    for lines in ["eve:Bonn\n", "ann:\n", "bob:Graz\n"] {
        write(lines);
    }
    east.run("topic trim shop.users --partition 0 --before 4 --yes");
    assert!(west.records("shop.users").is_ok_and(|records| records.len() <= 3));
    west.run("link resume dr");

    assert!(west.await_finding("link-overtaken").to_string().contains("shop.users"));
    assert_eq!(pair.await_equal("shop.users"), 1);
    assert_eq!(west.consume_lines("shop.users"), "Graz\n");
    assert_eq!(pair.await_equal("shop.orders"), 100);
}

#[test]
fn links_in_both_directions_do_not_loop_report_a_clash_and_can_be_changed_and_deleted() {
    let pair = linked("");
    let Pair { east, west, .. } = &pair;
    west.run("topic create stock.levels");
    west.produce("stock.levels", 0..10);
    east.refuses("link create back --peer west --topics *", &["link dr"]);
    east.run("link create back --peer west --topics stock.*");
    assert_eq!(pair.await_equal("stock.levels"), 10);

    for (region, own) in [(east, 0..3), (west, 3..6)] {
        region.run("topic create billing");
        region.produce("billing", own);
    }
    east.run("link alter dr --topics shop.*,billing --throttle 10MiB");
    assert!(west.await_finding("link-name-clash").to_string().contains("billing"));
    west.produce("billing", 6..7);
    assert_eq!((east.consume_all("billing"), west.consume_all("billing")), (numbers(0..3), numbers(3..7)));
    west.run("link alter dr --exclude-topics billing");
    east.await_link("the change has arrived", |link| {
        link["topic_count"] == 1 && link["throttle_bytes_per_second"] == 10 << 20
    });
    east.await_sound("owning");
    west.await_sound("mirroring");

    west.refuses("link delete dr --yes", &["--force"]);
    east.run("link delete dr --yes");
    assert!(west.await_finding("link-refused").to_string().contains("deleted"));
    // The copy stays read-only. A write would be held for an owner, and could be stored once the link is gone.
    west.refuses("topic alter shop.orders --partitions 3", &["link dr"]);
    west.run("link delete dr --force --yes");
    west.await_report("link list", "only the other link is left", |listed| {
        listed["links"].as_array().is_some_and(|links| links.len() == 1)
    });
    east.produce("shop.orders", 100..105);
    west.produce("shop.orders", 100..110);
    assert_eq!((east.consume_all("shop.orders"), west.consume_all("shop.orders")), (numbers(0..105), numbers(0..110)));
    west.produce("stock.levels", 10..20);
    assert_eq!(pair.await_equal("stock.levels"), 20);
}
