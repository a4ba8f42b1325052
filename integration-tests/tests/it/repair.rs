//! Damage in logs and in the backup is mended without a command.

use crate::backup::Store;
use crate::program;
use deploy::dev::layout::{NodeName, Role};
use integration_tests::kit::{Options, TestCluster, eventually};
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

fn files(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// Changes a byte of a record in place. Returns a check of whether it is right again.
fn damage(cluster: &TestCluster, broker: NodeName, record: &str) -> impl Fn() -> Result<(), String> + use<> {
    let find = |path: PathBuf| {
        let bytes = fs::read(&path).ok().filter(|_| path.extension().is_some_and(|it| it == "log"))?;
        Some((bytes.windows(record.len()).position(|window| window == record.as_bytes())?, path))
    };
    let folder = cluster.data_dir(broker).join("partitions");
    let stored = || files(&folder).into_iter().find_map(find).ok_or_else(|| format!("{record} is not in {folder:?}"));
    let (position, path) = eventually("the replica has the record", stored);
    let file = fs::OpenOptions::new().write(true).open(&path).expect("the test's own file");
    file.write_all_at(b"#", position as u64).expect("the test's own file");
    let first = record.as_bytes()[0];
    move || {
        (fs::read(&path).is_ok_and(|bytes| bytes[position] == first))
            .then_some(())
            .ok_or(format!("{path:?} is damaged"))
    }
}

fn with_records(replicas: u32) -> TestCluster {
    let cluster = TestCluster::start(program(), &Options::default());
    cluster.run(format!("topic create events --partitions 1 --replicas {replicas}").as_str());
    (0..5).for_each(|part| cluster.produce("events", 100_000 + part * 10_000..110_000 + part * 10_000));
    cluster
}

#[test]
fn three_damaged_replicas_mend_each_other_and_no_broker_stops() {
    let cluster = with_records(3);
    let (brokers, pids) = (cluster.of_role(Role::Broker), cluster.pids());
    let places = brokers.into_iter().zip(["105000", "125000", "145000"]);
    let checks: Vec<_> = places.map(|(broker, record)| damage(&cluster, broker, record)).collect();
    assert_eq!(cluster.consume("events"), (100_000..150_000).collect());
    // Nobody reads from the followers.
    checks.iter().for_each(|check| eventually("the scrubber has mended the replica", check));
    assert_eq!(cluster.pids(), pids);
    cluster.run_soon("cluster health");
}

#[test]
fn the_only_replica_is_mended_from_the_backup() {
    let cluster = with_records(1);
    Store::start_backup(&cluster, cluster.folder());
    cluster.run_soon("backup pin whole");
    let is_mended = damage(&cluster, cluster.leader_of("events", 0), "125000");
    assert_eq!(cluster.consume("events"), (100_000..150_000).collect());
    assert_eq!(is_mended(), Ok(()));
}

#[test]
fn the_only_copy_stays_offline_after_a_damaged_start_and_is_salvaged_but_for_one_batch() {
    let cluster = with_records(1);
    let broker = cluster.leader_of("events", 0);
    let folder = cluster.data_dir(broker);
    cluster.stop(broker);
    drop(damage(&cluster, broker, "125000"));
    // Without an index, the start reads the whole segment.
    let mut indexes = files(&folder.join("partitions"));
    indexes.retain(|path| path.extension().is_some_and(|it| it == "index"));
    indexes.iter().for_each(|path| fs::remove_file(path).expect("the test's own file"));
    cluster.start_nodes(&[broker]);
    let stray = eventually("the log is reported", || {
        let listed = fs::read_dir(folder.join("strays/acknowledged")).map_err(|error| error.to_string())?;
        listed.flatten().next().map(|entry| entry.path().display().to_string()).ok_or("nothing is".to_owned())
    });
    assert!(cluster.try_run("partition elect events/0 --unclean --now --yes").is_err());
    cluster.await_text("cluster health", "seawall log salvage");
    cluster.await_text("explain partition events/0", "seawall log salvage");
    cluster.stop(broker);
    let found = cluster.json(&["log", "salvage", &stray, "--yes"]);
    cluster.run_or(&["log", "salvage", &stray, "--yes"], &[6]);
    cluster.start_nodes(&[broker]);
    assert!(cluster.try_run("partition elect events/0 --unclean --now --yes").is_err());
    cluster.run_soon(format!("partition elect events/0 --unclean --broker {} --yes", broker.id).as_str());
    let [from, to] = ["start", "end"].map(|end| 100_000 + found["lost"][0][end].as_u64().expect("an offset"));
    assert!((120_000..=125_000).contains(&from) && to <= 130_000, "{found}");
    cluster.await_text("cluster health", &format!("events/0 (offsets {} to {} lost)", from - 100_000, to - 100_001));
    cluster.produce("events", 150_000..150_100);
    assert_eq!(cluster.consume("events"), (100_000..from).chain(to..150_100).collect());
    // Another broker can copy the log with its gap.
    cluster.run(format!("partition move events/0 --to {} --wait 1m", broker.id % 3 + 1).as_str());
    assert_eq!(cluster.consume("events"), (100_000..from).chain(to..150_100).collect());
}

#[test]
fn a_restart_does_not_end_the_report_of_damage() {
    let cluster = with_records(1);
    let broker = cluster.leader_of("events", 0);
    drop(damage(&cluster, broker, "125000"));
    cluster.await_text("cluster health", "has damaged records");
    cluster.run("config set scrub.bytes.per.second=0");
    cluster.stop(broker);
    cluster.start_nodes(&[broker]);
    cluster.await_text("cluster health", "has damaged records");
}
