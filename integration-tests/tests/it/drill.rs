//! `seawall drill`: a drill passes, a drill shows a loss, and none leaves anything behind. `.ci/soak drills` runs all of them.

use crate::program;
use integration_tests::kit::{PATIENCE, Slot, eventually, seawall, stderr};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::io::Read;
use std::net::{Shutdown, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};

fn drill(folder: &Path, arguments: &str) -> Command {
    let mut command = seawall(program());
    command.args(["drill", "run"]).args(arguments.split(' ')).arg("--data-dir").arg(folder);
    command
}

/// The command lines of the processes that name something in this folder, as each node does its configuration.
fn processes_in(folder: &Path) -> Vec<String> {
    let folder = format!("{}/", folder.canonicalize().expect("it exists").display());
    let processes = std::fs::read_dir("/proc").expect("Linux").flatten();
    let lines = processes.filter_map(|process| std::fs::read_to_string(process.path().join("cmdline")).ok());
    lines.filter(|line| line.contains(&folder)).collect()
}

fn nothing_is_left_in(folder: &Path) -> Result<(), String> {
    let files: Vec<_> = std::fs::read_dir(folder).expect("it exists").flatten().map(|file| file.path()).collect();
    let processes = processes_in(folder);
    if files.is_empty() && processes.is_empty() { Ok(()) } else { Err(format!("{files:?}, {processes:?}")) }
}

/// Runs one drill, which must end with this exit code and leave nothing behind. Returns its report.
fn report_of(arguments: &str, code: i32) -> Value {
    let (_slot, folder) = (Slot::alone(), tempfile::tempdir().expect("a temporary folder"));
    let output = drill(folder.path(), arguments).args(["-o", "json"]).output().expect("it starts");
    assert_eq!(output.status.code(), Some(code), "{}", stderr(&output));
    assert_eq!(nothing_is_left_in(folder.path()), Ok(()));
    serde_json::from_slice::<Value>(&output.stdout).expect("JSON")["drills"][0].take()
}

#[test]
fn the_loss_of_a_rack_costs_no_record() {
    let report = report_of("rack --layout 1dc --max-rpo 0s", 0);
    assert_eq!((&report["verdict"], &report["rpo"]["records"]), (&"passed".into(), &0.into()));
    let timeline = report["timeline"].as_array().expect("a list");
    for kind in ["command", "fault", "repair"] {
        assert!(timeline.iter().any(|entry| entry["kind"] == kind), "no {kind}: {timeline:?}");
    }
}

/// The broker acknowledges for seconds what it cannot pass on, so this does not depend on the speed of the machine.
#[test]
fn a_drill_with_acks_1_shows_the_loss_and_fails() {
    let report = report_of("node --layout 1dc --fault half-cut-broker -X acks=1", 3);
    assert_eq!(report["verdict"], "failed");
    assert!(report["rpo"]["records"].as_u64() > Some(0), "{}", report["sentence"]);
}

#[test]
fn a_goal_that_does_not_cover_a_data_centre_shows_the_loss_and_fails() {
    let report = report_of("dc --layout 3dc -X survive=broker", 3);
    let lost: Vec<bool> = report["partitions"].as_array().expect("a list").iter().map(|it| it["lost"] != 0).collect();
    assert_eq!(lost, [true, false, false, false, false, false], "{}", report["sentence"]);
}

#[test]
fn a_drill_that_is_interrupted_or_killed_leaves_nothing_behind() {
    let _slot = Slot::beside_others();
    for (signal, code) in [(Signal::INT, Some(1)), (Signal::KILL, None)] {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let mut process = drill(folder.path(), "rack --layout 1dc")
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("it starts");
        eventually("its six nodes run", || {
            let nodes = processes_in(folder.path()).iter().filter(|line| line.contains("node.toml")).count();
            if nodes >= 6 { Ok(()) } else { Err(format!("{nodes} run")) }
        });
        kill_process(Pid::from_child(&process), signal).expect("it runs");
        assert_eq!(process.wait().expect("our child").code(), code);
        eventually("nothing is left", || nothing_is_left_in(folder.path()));
    }
}

/// The address at which the proxy of the drill in this folder listens for a broker.
fn proxy_of_a_broker(folder: &Path) -> Option<String> {
    let scratch = std::fs::read_dir(folder).ok()?.flatten().next()?.path();
    let config: toml::Table = std::fs::read_to_string(scratch.join("cluster/broker-1/node.toml")).ok()?.parse().ok()?;
    Some(config.get("client.advertise")?.as_str()?.to_owned())
}

/// On a busy machine, nodes give up on their connections and open new ones. That must not make the machine busier still.
#[test]
fn a_burst_of_connections_costs_a_drill_no_threads() {
    let (_slot, folder) = (Slot::beside_others(), tempfile::tempdir().expect("a temporary folder"));
    let mut command = drill(folder.path(), "rack --layout 1dc");
    let mut process = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it starts");
    let connect = |_| {
        eventually("the proxy listens", || {
            let address = proxy_of_a_broker(folder.path()).ok_or("there is no broker yet")?;
            TcpStream::connect(address).map_err(|error| error.to_string())
        })
    };
    let connections: Vec<TcpStream> = (0..100).map(connect).collect();
    for mut connection in connections {
        connection.set_read_timeout(Some(PATIENCE)).expect("it is not zero");
        // Whether it is closed or reset, the proxy has dealt with it.
        let _ = connection.shutdown(Shutdown::Write).and_then(|()| connection.read(&mut [0]));
    }
    let threads = std::fs::read_dir(format!("/proc/{}/task", process.id())).expect("Linux").flatten();
    let names = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("comm")).ok());
    let threads = names.filter(|name| !name.starts_with("jemalloc")).count();
    kill_process(Pid::from_child(&process), Signal::INT).expect("it runs");
    assert_eq!(process.wait().expect("our child").code(), Some(1));
    // About six of its own, and one that waits for each node.
    assert!(threads <= 20, "{threads} threads");
}

#[test]
fn what_a_drill_cannot_do_is_refused_before_anything_starts() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    for (arguments, expected) in [
        ("dc --layout 1dc", "--layout is 1dc, allowed for dc: 3dc, 2.5dc, 2dc"),
        ("node -X acks=0", "acks is 0, allowed: all or 1"),
        ("node -X data.dir=elsewhere", "the key is data.dir"),
        ("node --report missing/report.html", "--report is missing/report.html"),
    ] {
        let output = drill(folder.path(), arguments).current_dir(folder.path()).output().expect("it starts");
        let stderr = stderr(&output);
        assert!(output.status.code() == Some(2) && stderr.contains(expected), "{arguments}: {stderr}");
    }
    assert_eq!(nothing_is_left_in(folder.path()), Ok(()));
}
