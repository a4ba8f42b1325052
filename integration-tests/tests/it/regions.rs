//! `seawall dev --layout 2regions`, used as its hints say.

use crate::program;
use integration_tests::kit::{Cli, Pair};
use serde_json::Value;

fn produce(regions: &Cli, region: &str, line: &str) {
    regions.produce_lines("events", &format!("{line}\n"), &["-b", region]);
}

fn await_records(regions: &Cli, region: &str, expected: &str) {
    let line = format!("consume events --from earliest --until-end -b {region}");
    regions.await_output(&line, expected, |read| read == expected);
}

fn await_link(regions: &Cli, region: &str, holds: impl Fn(&Value) -> bool) {
    regions.await_report(&format!("link describe dr -b {region}"), "the expected link", holds);
}

fn await_complete(regions: &Cli, region: &str) {
    await_link(regions, region, |link| link["topics"][0]["complete"] == true && link["lag_records"] == 0);
}

/// Gives the command for a switch as soon as a dry run allows it.
fn switch(regions: &Cli, kind: &str, region: &str) {
    regions.await_output(&format!("link {kind} dr --dry-run -b {region}"), "a plan", |plan| {
        plan.starts_with("this cluster would be")
    });
    regions.run(&format!("link {kind} dr --yes -b {region}"));
}

#[test]
fn a_secured_region_is_lost_and_becomes_the_owner_again() {
    let (_pair, regions) = Pair::by_dev(program(), &["--secure"]);
    regions.run("topic create events -b east");
    produce(&regions, "east", "a");
    await_records(&regions, "west", "a\n");
    await_complete(&regions, "west");
    regions.await_text("cluster health -b west", "link dr: mirroring, lag 0 records, RPO ");

    regions.run("dev kill --region east");
    regions.run("link failover dr --yes -b west");
    produce(&regions, "west", "b");
    regions.run("dev start --region east");
    regions.await_text("cluster health -b east", "broken: link dr is fenced");
    switch(&regions, "resync", "east");
    await_records(&regions, "east", "a\nb\n");

    switch(&regions, "switchover", "east");
    // The mirror sends the writer to the owner.
    produce(&regions, "west", "c");
    await_records(&regions, "east", "a\nb\nc\n");
}

#[test]
fn the_wan_can_be_cut_and_the_regions_go_on_after_a_stop() {
    let (pair, regions) = Pair::by_dev(program(), &["--wan-rtt", "20"]);
    regions.run("topic create events");
    // There is no RPO while the last cut leaves the only topic out.
    await_complete(&regions, "west");
    assert_eq!(regions.run("dev wan --cut"), "WAN: 20 ms round trip, CUT\n");
    produce(&regions, "east", "a");
    await_link(&regions, "west", |link| link["rpo_seconds"].as_f64().is_some_and(|rpo| rpo > 3.0));

    regions.run("dev stop");
    assert_eq!(pair.regions.running().expect("readable"), 0);
    regions.run(&format!("dev --detach --no-kafka-port --data-dir {}", pair.root().display()));
    await_records(&regions, "west", "a\n");
    regions.run("dev purge");
    assert!(!pair.root().exists());
}
