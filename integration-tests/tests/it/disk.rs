//! Damaged, lost and replaced disks.

use crate::{POWER_LOSS, program};
use deploy::dev::layout::{NodeName, Role};
use integration_tests::damage;
use integration_tests::kit::{Options, TestCluster, eventually};
use std::collections::BTreeSet;
use std::path::PathBuf;

/// The first partition of a topic according to the metadata.
fn partition(cluster: &TestCluster, topic: &str) -> serde_json::Value {
    cluster.json(&["topic", "describe", topic])["topics"][0]["partitions"][0].clone()
}

fn broker_ids(value: &serde_json::Value) -> BTreeSet<u64> {
    value.as_array().into_iter().flatten().filter_map(serde_json::Value::as_u64).collect()
}

#[test]
fn the_cache_may_be_lost_or_damaged() {
    let cluster = TestCluster::start(program(), &Options::default());
    cluster.run("topic create events --partitions 3 --replicas 3");
    cluster.produce("events", 0..3_000);
    let broker = NodeName::broker(1);
    let cache = cluster.data_dir(broker).join("cache");

    cluster.stop(broker);
    std::fs::remove_dir_all(&cache).expect("the cache is there");
    std::fs::create_dir(&cache).expect("the test's own folder");
    cluster.start_nodes(&[broker]);
    assert_eq!(cluster.consume("events"), (0..3_000).collect());

    for every in [1, 37, 400] {
        cluster.stop(broker);
        damage::flip_everywhere(&cache, every);
        cluster.start_nodes(&[broker]);
        cluster.produce("events", 3_000..3_100);
        assert_eq!(cluster.consume("events"), (0..3_100).collect());
    }
}

/// Damages a file of a stopped controller. It must stop with the file's name and the position, the others go on, and a
/// new disk can replace the old one.
fn damaged_controller(settings: &[&str], damage_it: impl Fn(&TestCluster, NodeName) -> PathBuf) {
    // Damage that is not found at the start is found by the regular check, which is frequent here.
    let options = Options::default().with(settings).with(&["controller:scrub.interval.ms=500"]);
    let cluster = TestCluster::start(program(), &options);
    cluster.run("topic create needle-in-the-log --partitions 1 --replicas 3");
    for number in 0..40 {
        let config = format!("retention.ms={}", 700_000_000 + number);
        cluster.run(&["topic", "alter", "needle-in-the-log", "--config", &config]);
    }
    let victim = NodeName::controller(2);
    cluster.kill(victim);
    let file = damage_it(&cluster, victim);
    let name = file.file_name().expect("a file").to_string_lossy().into_owned();

    cluster.spawn(&[victim]);
    cluster.wait_stopped(victim);
    let said = cluster.log_text(victim);
    let last = said.lines().rev().take(30).collect::<Vec<_>>().join("\n");
    assert!(last.contains(&name) && last.contains("byte"), "neither file nor position is named:\n{last}");
    cluster.run("topic create others-go-on --partitions 1 --replicas 3");

    replace(&cluster, victim);
    cluster.run("topic create whole-again --partitions 1 --replicas 3");
}

/// Formats the controller's disk and adds it as a new voter in place of the old one.
fn replace(cluster: &TestCluster, name: NodeName) {
    cluster.delete_data(name);
    let node = cluster.node(name);
    let directory = uuid::Uuid::new_v4().to_string();
    cluster.format(name, &["--join", "--directory-id", &directory]);
    cluster.spawn(&[name]);
    let voter = format!("{}@{}@{}#{directory}", name.id, node.address(), node.locality());
    let old = format!("{}#{}", name.id, node.directory);
    cluster.run_soon(&["quorum", "replace", &old, &voter, "--yes"]);
    let status = cluster.quorum_status();
    let voters = status["voters"].as_array().cloned().unwrap_or_default();
    assert!(voters.len() == 3 && voters.iter().any(|voter| voter["directory"] == directory), "{status}");
    cluster.wait_ready(&[name]).expect("the new voter is ready");
}

#[test]
fn a_controller_with_a_new_disk_joins_again() {
    let cluster = TestCluster::start(program(), &Options::default());
    let victim = NodeName::controller(2);
    cluster.kill(victim);
    cluster.run("topic create meanwhile --partitions 1 --replicas 3");
    cluster.delete_data(victim);
    cluster.format(victim, &[]);
    cluster.spawn(&[victim]);
    eventually("the new disk votes in place of the old one", || {
        let status = cluster.quorum_status();
        let voters = status["voters"].as_array().cloned().unwrap_or_default();
        let old = cluster.node(victim).directory.to_string();
        let replaced = voters.len() == 3 && voters.iter().all(|voter| voter["directory"] != old);
        if replaced { Ok(()) } else { Err(status.to_string()) }
    });
    cluster.wait_ready(&[victim]).expect("the new voter is ready");
}

fn segment_containing(cluster: &TestCluster, name: NodeName, needle: &[u8]) -> PathBuf {
    let raft = cluster.data_dir(name).join("raft").join("log");
    let holds = |file: &PathBuf| {
        std::fs::read(file).is_ok_and(|bytes| bytes.windows(needle.len()).any(|window| window == needle))
    };
    let found =
        damage::files(&raft).into_iter().find(|file| file.extension().is_some_and(|e| e == "log") && holds(file));
    found.expect("a segment of the Raft log holds the topic's name")
}

#[test]
fn a_damaged_raft_log_stops_only_its_controller() {
    damaged_controller(&[], |cluster, victim| {
        let needle = b"needle-in-the-log";
        let file = segment_containing(cluster, victim, needle);
        damage::flip_at(&file, needle);
        file
    });
}

#[test]
fn a_damaged_vote_stops_only_its_controller() {
    damaged_controller(&[], |cluster, victim| {
        let file = cluster.data_dir(victim).join("raft").join("vote");
        damage::flip_middle(&file);
        file
    });
}

#[test]
fn a_damaged_snapshot_stops_only_its_controller() {
    damaged_controller(&["controller:snapshot.every=10"], |cluster, victim| {
        let snapshots = cluster.data_dir(victim).join("raft").join("snapshots");
        let is_snapshot = |file: &PathBuf| file.extension().is_some_and(|suffix| suffix == "snapshot");
        let file = damage::files(&snapshots).into_iter().rfind(is_snapshot).expect("forty changes made a snapshot");
        damage::flip_middle(&file);
        file
    });
}

/// The last replica of ISR and ELR comes back with a worse disk. It must not be elected, and no acknowledged record may
/// be lost.
fn worse_disk_is_not_elected(damage_it: impl Fn(&TestCluster, NodeName)) {
    let cluster = TestCluster::start(POWER_LOSS, &Options::default().with(&["storage=power-loss"]));
    cluster.run("topic create events --partitions 1 --replicas 3");
    cluster.produce("events", 0..2_000);
    let leader = partition(&cluster, "events")["leader"].as_u64().expect("the partition is led");
    let last = NodeName::broker(u32::try_from(leader).expect("small"));
    let others: Vec<NodeName> = cluster.of_role(Role::Broker).into_iter().filter(|name| *name != last).collect();
    // For the test that puts an old disk back: a copy from before the next registration.
    damage::copy(&cluster.data_dir(last), &cluster.folder().join("old-copy"));
    cluster.kill(last);
    cluster.start_nodes(&[last]);
    eventually("all replicas are in the ISR", || {
        let now = partition(&cluster, "events");
        if broker_ids(&now["isr"]).len() == 3 { Ok(()) } else { Err(now.to_string()) }
    });
    cluster.run("partition elect events/0");
    cluster.produce("events", 2_000..3_000);

    for other in &others {
        cluster.kill(*other);
        eventually("the ISR has shrunk", || {
            let now = partition(&cluster, "events");
            if broker_ids(&now["isr"]).contains(&u64::from(other.id)) { Err(now.to_string()) } else { Ok(()) }
        });
    }
    let before = partition(&cluster, "events");
    assert_eq!(broker_ids(&before["isr"]), BTreeSet::from([leader]), "{before}");
    assert_eq!(broker_ids(&before["elr"]).len(), 1, "{before}");
    cluster.kill(last);
    damage_it(&cluster, last);

    cluster.spawn(&[last]);
    eventually("the damaged broker has registered and left ISR and ELR", || {
        let now = partition(&cluster, "events");
        // The old leadership lasts until the broker is fenced, but there must be no new one.
        assert!(now["leader"] != leader || now["leader_epoch"] == before["leader_epoch"], "{now}");
        let places: BTreeSet<u64> = broker_ids(&now["isr"]).union(&broker_ids(&now["elr"])).copied().collect();
        if places.contains(&leader) { Err(now.to_string()) } else { Ok(()) }
    });
    assert!(partition(&cluster, "events")["leader"].is_null(), "a broker with a worse disk was elected");

    cluster.start_nodes(&others);
    eventually("the partition has a leader and all replicas again", || {
        let now = partition(&cluster, "events");
        if now["leader"].is_null() || broker_ids(&now["isr"]).len() < 3 { Err(now.to_string()) } else { Ok(()) }
    });
    assert_eq!(cluster.consume("events"), (0..3_000).collect());
}

#[test]
fn a_broker_with_an_empty_disk_is_never_elected() {
    worse_disk_is_not_elected(|cluster, name| {
        cluster.delete_data(name);
        cluster.format(name, &[]);
    });
}

#[test]
fn a_broker_without_its_partition_directories_is_never_elected() {
    worse_disk_is_not_elected(|cluster, name| {
        let partitions = cluster.data_dir(name).join("partitions");
        let mut removed = 0;
        for entry in std::fs::read_dir(&partitions).expect("it is there") {
            std::fs::remove_dir_all(entry.expect("readable").path()).expect("the test's own folder");
            removed += 1;
        }
        assert!(removed > 0, "nothing was removed");
    });
}

#[test]
fn a_broker_with_an_old_copy_of_its_disk_is_never_elected() {
    worse_disk_is_not_elected(|cluster, name| {
        cluster.delete_data(name);
        damage::copy(&cluster.folder().join("old-copy"), &cluster.data_dir(name));
    });
}

#[test]
fn a_broker_from_a_snapshot_that_starts_first_after_a_power_failure_waits_for_a_longer_log() {
    let cluster = TestCluster::start(program(), &Options::default());
    cluster.run("topic create events --partitions 1 --config min.insync.replicas=3");
    cluster.produce("events", 0..100);
    let (old, snapshot) = (NodeName::broker(1), cluster.folder().join("snapshot"));
    damage::copy(&cluster.data_dir(old), &snapshot);
    cluster.produce("events", 100..200);
    cluster.kill_all();
    cluster.delete_data(old);
    damage::copy(&snapshot, &cluster.data_dir(old));
    // However long the writes took, the snapshot has to be too recent for the controllers to recognise it.
    for controller in cluster.of_role(Role::Controller) {
        std::fs::remove_file(cluster.data_dir(controller).join("disk-counters")).ok();
    }

    cluster.start_nodes(&[cluster.of_role(Role::Controller), vec![old]].concat());
    eventually("the partition waits for a second log", || {
        let said = String::from_utf8_lossy(&cluster.cli("explain partition events/0").stdout).into_owned();
        if said.contains("old copy of its disk") { Ok(()) } else { Err(said) }
    });
    cluster.start_nodes(&[2, 3].map(NodeName::broker));
    eventually("all replicas are in the ISR", || {
        let now = partition(&cluster, "events");
        if broker_ids(&now["isr"]).len() == 3 { Ok(()) } else { Err(now.to_string()) }
    });
    assert_eq!(cluster.consume("events"), (0..200).collect());
}

#[test]
fn health_says_when_the_last_report_of_a_stopped_broker_may_be_lost() {
    let cluster = TestCluster::start(program(), &Options::default());
    cluster.run("topic create events --partitions 1 --replicas 3");
    cluster.produce("events", 0..100);
    let has_caution = || {
        eventually("health names the stopped broker", || {
            let said = String::from_utf8_lossy(&cluster.cli("cluster health").stdout).into_owned();
            if said.contains("broker 3 is fenced") { Ok(said.contains("strays/acknowledged")) } else { Err(said) }
        })
    };
    cluster.kill(NodeName::broker(3));
    assert!(!has_caution());

    let controllers = cluster.of_role(Role::Controller);
    cluster.kill_together(&controllers);
    for controller in &controllers {
        std::fs::remove_file(cluster.data_dir(*controller).join("disk-counters")).ok();
    }
    cluster.start_nodes(&controllers);
    assert!(has_caution());
}

#[test]
fn a_snapshot_of_the_only_replica_leads_only_on_command_even_after_a_power_failure() {
    let cluster = TestCluster::start(program(), &Options::default());
    cluster.run("topic create events --partitions 1 --replicas 1");
    cluster.produce("events", 0..100);
    let (old, snapshot) = (cluster.leader_of("events", 0), cluster.folder().join("snapshot"));
    damage::copy(&cluster.data_dir(old), &snapshot);
    cluster.produce("events", 100..200);
    let await_changes = |files: &[PathBuf]| {
        let before: Vec<_> = files.iter().map(|file| std::fs::read(file).ok()).collect();
        for (file, before) in files.iter().zip(before) {
            let changed = || (std::fs::read(file).ok() != before).then_some(()).ok_or(format!("{file:?}"));
            eventually("a counter has risen", changed);
        }
    };
    await_changes(&[cluster.data_dir(old).join("disk-counter")]);
    let controllers = cluster.of_role(Role::Controller).into_iter();
    let saved: Vec<_> = controllers.map(|name| cluster.data_dir(name).join("disk-counters")).collect();
    // The first save may come before the heartbeat.
    (0..2).for_each(|_| await_changes(&saved));
    cluster.kill_all();
    cluster.delete_data(old);
    damage::copy(&snapshot, &cluster.data_dir(old));
    std::fs::write(cluster.data_dir(old).join("disk-counter"), "damaged").expect("a sound disk");
    cluster.start_all();
    cluster.run_soon("partition elect events/0 --unclean --yes");
    assert!(cluster.run_or("explain partition events/0", &[0, 3]).contains("above offset 100 may be lost"));
    assert_eq!(cluster.consume("events"), (0..100).collect());
}

#[test]
fn unsynced_topics_come_back_after_a_power_loss_and_one_command_elects_the_manual_ones() {
    let cluster = TestCluster::start(POWER_LOSS, &Options::default().with(&["storage=power-loss"]));
    let create = ["topic", "create", "--partitions", "70", "--replicas", "3", "--config", "flush.policy=os"];
    cluster.run(&[&create[..], &["fast"]].concat());
    cluster.run(&[&create[..], &["careful", "--config", "unclean.leader.election.enable=false"]].concat());
    let keyed: String = (0..2_000).map(|number| format!("{number}:{number}\n")).collect();
    for topic in ["fast", "careful"] {
        cluster.produce_lines(topic, &keyed, &["--key-delimiter", ":"]);
    }
    cluster.kill_all();
    cluster.start_all();
    eventually("only the manual topic is offline, and all of it can be elected", || {
        let output = cluster.cli("partition elect --unclean --all --dry-run -o json");
        let plan: serde_json::Value = serde_json::from_slice(&output.stdout).map_err(|_| format!("{output:?}"))?;
        let results = plan["results"].as_array().cloned().unwrap_or_default();
        let is_right = results.len() == 70 && results.iter().all(|result| result["topic"] == "careful");
        if is_right && output.status.success() { Ok(()) } else { Err(plan.to_string()) }
    });
    eventually("health notes the elections", || {
        let health = cluster.run_or("cluster health", &[3]);
        if health.contains("70 partitions had an unclean election") { Ok(()) } else { Err(health) }
    });
    assert!(cluster.run_or("explain partition fast/0", &[0, 3]).contains("was elected uncleanly"));
    cluster.run_or("partition elect --unclean", &[2]);
    // A newly elected controller refuses until the replicas have reported their logs to it.
    eventually("one command elects all of them", || cluster.try_run("partition elect careful --unclean --yes"));
    assert_eq!(cluster.status()["offline_partitions"], 0);
    cluster.produce("fast", 0..100);
}

#[test]
fn manual_topics_stay_offline_after_a_power_loss_until_an_unclean_election() {
    let cluster = TestCluster::start(POWER_LOSS, &Options::default().with(&["storage=power-loss"]));
    let config = ["--config", "flush.policy=os", "--config", "unclean.recovery.policy=manual"];
    cluster.run(&[&["topic", "create", "fast", "--partitions", "1", "--replicas", "3"][..], &config].concat());
    cluster.produce("fast", 0..500);
    cluster.kill_all();
    cluster.start_all();
    eventually("ISR and ELR are empty", || {
        let now = partition(&cluster, "fast");
        let places = broker_ids(&now["isr"]).len() + broker_ids(&now["elr"]).len();
        if now["leader"].is_null() && places == 0 { Ok(()) } else { Err(now.to_string()) }
    });
    let status = cluster.status();
    assert_eq!(status["offline_partitions"], 1, "{status}");

    eventually("all brokers report the end of their logs", || {
        let output = cluster.cli("partition elect fast/0 --unclean --dry-run -o json");
        let answer: serde_json::Value = serde_json::from_slice(&output.stdout).expect("-o json prints JSON");
        let survivors = answer["results"][0]["survivors"].as_array().cloned().unwrap_or_default();
        let known = survivors.iter().filter(|s| s["answered"] == true && s["log_end"].is_u64()).count();
        if known == 3 { Ok(()) } else { Err(answer.to_string()) }
    });
    cluster.run("partition elect fast/0 --unclean --now --yes");
    eventually("the partition accepts writes again", || {
        let now = partition(&cluster, "fast");
        if now["leader"].is_null() || broker_ids(&now["isr"]).len() < 2 { Err(now.to_string()) } else { Ok(()) }
    });
    cluster.produce("fast", 500..600);
}
