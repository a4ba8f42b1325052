//! `seawall dev --layout 2regions`, used as its hints say.

use crate::program;
use integration_tests::kit::regions::TestRegions;
use integration_tests::kit::wait::eventually;
use serde_json::Value;
use std::io::Write;
use std::process::Stdio;

fn produce(regions: &TestRegions, region: &str, line: &str) {
    let mut child =
        regions.command(&format!("produce events -b {region}")).stdin(Stdio::piped()).spawn().expect("it runs");
    writeln!(child.stdin.take().expect("a pipe"), "{line}").expect("it reads");
    assert!(child.wait().expect("it ends").success(), "cannot write {line} through {region}");
}

fn await_output(regions: &TestRegions, command: &str, is_expected: impl Fn(&str) -> bool) {
    eventually(command, || {
        let output = regions.command(command).output().expect("it runs");
        let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        if is_expected(&stdout) { Ok(()) } else { Err(stdout + &stderr) }
    });
}

fn await_records(regions: &TestRegions, region: &str, expected: &str) {
    await_output(regions, &format!("consume events --from earliest --until-end -b {region}"), |read| read == expected);
}

fn await_link(regions: &TestRegions, region: &str, holds: impl Fn(&Value) -> bool) {
    let command = format!("link describe dr -o json -b {region}");
    await_output(regions, &command, |json| serde_json::from_str::<Value>(json).is_ok_and(|link| holds(&link)));
}

fn await_complete(regions: &TestRegions, region: &str) {
    await_link(regions, region, |link| link["topics"][0]["complete"] == true && link["lag_records"] == 0);
}

/// Gives the command for a switch as soon as a dry run allows it.
fn switch(regions: &TestRegions, kind: &str, region: &str) {
    await_output(regions, &format!("link {kind} dr --dry-run -b {region}"), |plan| {
        plan.starts_with("this cluster would be")
    });
    regions.run(&format!("link {kind} dr --yes -b {region}"));
}

#[test]
fn a_secured_region_is_lost_and_becomes_the_owner_again() {
    let regions = TestRegions::start(program(), &["--secure"]);
    regions.run("topic create events -b east");
    produce(&regions, "east", "a");
    await_records(&regions, "west", "a\n");
    await_complete(&regions, "west");
    await_output(&regions, "cluster health -b west", |health| {
        health.contains("link dr: mirroring, lag 0 records, RPO ")
    });

    regions.run("dev kill --region east");
    regions.run("link failover dr --yes -b west");
    produce(&regions, "west", "b");
    regions.run("dev start --region east");
    await_output(&regions, "cluster health -b east", |health| health.contains("broken: link dr is fenced"));
    switch(&regions, "resync", "east");
    await_records(&regions, "east", "a\nb\n");

    switch(&regions, "switchover", "east");
    // The mirror sends the writer to the owner.
    produce(&regions, "west", "c");
    await_records(&regions, "east", "a\nb\nc\n");
}

#[test]
fn the_wan_can_be_cut_and_the_regions_go_on_after_a_stop() {
    let regions = TestRegions::start(program(), &["--wan-rtt", "20"]);
    regions.run("topic create events");
    // There is no RPO while the last cut leaves the only topic out.
    await_complete(&regions, "west");
    assert_eq!(regions.run("dev wan --cut"), "WAN: 20 ms round trip, CUT\n");
    produce(&regions, "east", "a");
    await_link(&regions, "west", |link| link["rpo_seconds"].as_f64().is_some_and(|rpo| rpo > 3.0));

    regions.run("dev stop");
    assert_eq!(regions.regions.running().expect("readable"), 0);
    regions.run(&format!("dev --detach --no-kafka-port --data-dir {}", regions.regions.root().display()));
    await_records(&regions, "west", "a\n");
    regions.run("dev purge");
    assert!(!regions.regions.root().exists());
}
