//! `seawall standalone`, `seawall dev` with one broker, and the import of Kafka's settings.

use crate::program;
use integration_tests::kit::command::seawall;
use integration_tests::kit::wait::{PATIENCE, eventually};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::fs::File;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::Instant;

/// A single node that is ready. It is killed when dropped.
pub(crate) struct Node {
    process: Child,
    pub(crate) address: String,
}

impl Node {
    pub(crate) fn start(folder: &Path, variables: &[(&str, &str)]) -> Self {
        let log = folder.join("log");
        let file = File::create(&log).expect("writable");
        let mut command = Command::new(program());
        command.env_clear().envs(variables.iter().copied());
        command.args(["standalone", "--listen", "127.0.0.1:0", "--data-dir"]).arg(folder.join("data"));
        let process = command.stdout(file.try_clone().expect("a descriptor")).stderr(file).spawn().expect("it starts");
        let mut node = Self { process, address: String::new() };
        node.address = eventually("the node is ready", || {
            let text = std::fs::read_to_string(&log).expect("readable");
            assert_eq!(node.process.try_wait().expect("our child"), None, "{text}");
            bootstrap(&text).ok_or(text)
        });
        node
    }

    fn stop(mut self) {
        kill_process(Pid::from_child(&self.process), Signal::TERM).expect("it runs");
        assert!(self.process.wait().expect("our child").success());
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The address in what a node or a dev cluster prints when it is ready.
fn bootstrap(printed: &str) -> Option<String> {
    let (_, rest) = printed.split_once("  bootstrap  ")?;
    rest.split_once('\n').map(|(address, _)| address.to_owned())
}

pub(crate) fn run(address: &str, line: &str, input: &str) -> Output {
    let mut command = seawall(program());
    command.args(["-b", address]).args(line.split(' '));
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts");
    child.stdin.take().expect("a pipe").write_all(input.as_bytes()).expect("it reads");
    child.wait_with_output().expect("our child")
}

pub(crate) fn ok(address: &str, line: &str, input: &str) -> String {
    let output = run(address, line, input);
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

fn setting(address: &str, key: &str) -> String {
    let listed: Value = serde_json::from_str(&ok(address, "config list -o json", "")).expect("JSON");
    let entry = listed["configs"].as_array().and_then(|all| all.iter().find(|entry| entry["key"] == key));
    entry.and_then(|entry| entry["value"].as_str()).expect("every setting is listed").to_owned()
}

#[test]
fn a_single_node_keeps_records_and_changed_settings_through_a_stop_and_a_kill() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let variables = [("KAFKA_NUM_PARTITIONS", "3"), ("KAFKA_LOG_RETENTION_HOURS", "-1"), ("KAFKA_NODE_ID", "7")];
    let node = Node::start(folder.path(), &variables);
    let at = node.address.clone();
    assert_eq!(["auto.create.topics.enable", "num.partitions"].map(|key| setting(&at, key)), ["true", "3"]);
    ok(&at, "topic create t --partitions 1", "");
    ok(&at, "produce t", "one\n");
    ok(&at, "config set auto.create.topics.enable=false num.partitions=5", "");
    eventually("it is healthy", || {
        Some(run(&at, "cluster health", ""))
            .filter(|done| !done.status.success())
            .map_or(Ok(()), |done| Err(format!("{done:?}")))
    });
    node.stop();

    let node = Node::start(folder.path(), &variables);
    ok(&node.address, "produce t", "two\n");
    drop(node);

    let node = Node::start(folder.path(), &[("KAFKA_NUM_PARTITIONS", "3"), ("KAFKA_LOG_RETENTION_HOURS", "1")]);
    assert_eq!(ok(&node.address, "consume t --from earliest --until-end", ""), "one\ntwo\n");
    let settings =
        ["auto.create.topics.enable", "num.partitions", "retention.ms"].map(|key| setting(&node.address, key));
    assert_eq!(settings, ["false", "5", "3600000"]);
}

#[test]
fn a_client_that_connects_as_soon_as_the_port_is_open_finds_an_active_broker() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    // Below the ports of other tests, and below those that the system gives to outgoing connections.
    let port = (16_000..17_000_u16).find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok()).expect("a free port");
    let address = format!("127.0.0.1:{port}");
    let mut command = Command::new(program());
    command.env_clear().args(["standalone", "--listen", &address, "--data-dir"]).arg(folder.path());
    let node =
        Node { process: command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it starts"), address };
    // Without pauses: the broker becomes active a few milliseconds after it has opened the port.
    let deadline = Instant::now() + PATIENCE;
    let mut tries =
        std::iter::repeat_with(|| TcpStream::connect(&node.address)).take_while(|_| Instant::now() < deadline);
    let mut stream = tries.find_map(Result::ok).expect("the port opens");
    stream.set_read_timeout(Some(PATIENCE)).expect("it is connected");
    // Kafka's Metadata request in version 1, without a client id and without topics.
    stream.write_all(&[0, 0, 0, 14, 0, 3, 0, 1, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0]).expect("it is connected");
    let mut answer = [0; 12];
    stream.read_exact(&mut answer).expect("it answers");
    assert_eq!(answer[4..], [0, 0, 0, 7, 0, 0, 0, 1], "the id of the request, and the number of active brokers");
}

#[test]
fn kafkas_settings_are_imported_all_or_none() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let node = Node::start(folder.path(), &[]);
    let (at, file) = (node.address.as_str(), folder.path().join("server.properties"));
    let import = format!("config import {}", file.display());
    // Each of these values is allowed, but the cluster refuses the two lags together.
    let text = "\u{feff}log.retention.hours : -1\r\nlog.cleaner.min.compaction.lag.ms=9\r\nlog.cleaner.max.compaction.lag.ms=1\r\n";
    std::fs::write(&file, text).expect("writable");
    assert_eq!(run(at, &import, "").status.code(), Some(2));
    let import = format!("{import} --skip log.cleaner.max.compaction.lag.ms");
    assert!(ok(at, &format!("{import} --dry-run"), "").contains("log.retention.hours"));
    assert_eq!(setting(at, "retention.ms"), "604800000");

    let report: Value = serde_json::from_str(&ok(at, &format!("{import} -o json"), "")).expect("JSON");
    assert_eq!(report["set"]["retention.ms"], "-1");
    assert_eq!(setting(at, "retention.ms"), "-1");

    std::fs::write(&file, b"# Z\xFCrich, in Java's own encoding\nlog.retention.minutes 1").expect("writable");
    ok(at, &format!("config import {}", file.display()), "");
    assert_eq!(setting(at, "retention.ms"), "60000");
    ok(at, "config set log.retention.hours=2", "");
    assert_eq!(setting(at, "retention.ms"), "7200000");
    ok(at, "config unset log.retention.hours", "");
    assert_eq!(setting(at, "retention.ms"), "604800000");
}

/// A dev cluster in a folder. It is deleted when dropped.
struct Dev<'a>(&'a Path);

impl Dev<'_> {
    fn run(&self, arguments: &str) -> Output {
        let mut command = seawall(program());
        command.env("XDG_STATE_HOME", self.0).env("XDG_DATA_HOME", self.0);
        command.arg("dev").args(arguments.split(' ')).output().expect("it starts")
    }

    /// Returns the address of its broker.
    fn start(&self, port_base: u16) -> String {
        let output = self.run(&format!("--detach --controllers 1 --brokers 1 --no-kafka-port --port-base {port_base}"));
        bootstrap(&String::from_utf8_lossy(&output.stdout)).unwrap_or_else(|| panic!("{output:?}"))
    }
}

impl Drop for Dev<'_> {
    fn drop(&mut self) {
        self.run("purge");
    }
}

#[test]
fn a_dev_cluster_with_one_broker_gets_fitting_settings_once() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    // Below the ports of other tests.
    let is_free =
        |base: &u16| [10, 11, 110, 111, 112].iter().all(|port| TcpListener::bind(("127.0.0.1", base + port)).is_ok());
    let port_base = (17_000..19_000).step_by(200).find(is_free).expect("some ports are free");
    let dev = Dev(folder.path());
    let at = dev.start(port_base);
    assert_eq!(at, format!("127.0.0.1:{}", port_base + 110));
    ok(&at, "topic create t", "");
    assert_eq!(setting(&at, "auto.create.topics.enable"), "true");
    ok(&at, "config set auto.create.topics.enable=false", "");
    assert!(dev.run("stop").status.success());
    assert_eq!(setting(&dev.start(port_base), "auto.create.topics.enable"), "false");
}
