//! A cluster of real processes for one test, in a temporary folder and on free ports. It is removed when dropped.
//!
//! [`crate::kit::slots`] limits how many of them run at once.

use crate::kit::command::seawall;
use crate::kit::slots::Slot;
use crate::kit::wait::PATIENCE;
use deploy::dev::cluster::{Cluster, DevError, NodeState};
use deploy::dev::layout::{Node, NodeName, Role, Spec, bootstrap};
use deploy::dev::process::{ProcessState, Signal};
use deploy::dev::state::State;
use planted::Bug;
use serde_json::Value;
use std::collections::BTreeSet;
use std::io::Write;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use uuid::Uuid;

/// Ports reserved for a cluster: enough for nine controllers and a dozen brokers.
const PORT_STEP: u16 = 300;

/// With less free space, health reports that a disk is almost full.
const FREE_PERCENT_MIN: u64 = 10;

/// The cluster that a test needs.
#[derive(Debug, Clone)]
pub struct Options {
    /// Number of controllers.
    pub controllers: u32,
    /// Number of brokers.
    pub brokers: u32,
    /// Number of data centres.
    pub dcs: u32,
    /// Settings as for `seawall dev`: `[controller:|broker:]key=value`.
    pub settings: Vec<String>,
    /// Whether all connections use TLS.
    pub tls: bool,
    /// Whether clients have to log in, as with `seawall dev --secure`.
    pub secure: bool,
    /// A planted bug for every node.
    pub planted: Option<Bug>,
    /// Whether no other test cluster may run at the same time: see [`Slot::alone`].
    pub alone: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            controllers: 3,
            brokers: 3,
            dcs: 3,
            settings: vec![],
            tls: false,
            secure: false,
            planted: None,
            alone: false,
        }
    }
}

impl Options {
    /// Lets no other test cluster run at the same time.
    #[must_use]
    pub fn alone(self) -> Self {
        Self { alone: true, ..self }
    }

    /// Adds settings.
    #[must_use]
    pub fn with(mut self, settings: &[&str]) -> Self {
        self.settings.extend(settings.iter().map(|setting| (*setting).to_owned()));
        self
    }
}

/// A cluster of real processes.
pub struct TestCluster {
    /// For commands on its nodes.
    pub cluster: Cluster,
    program: PathBuf,
    state: State,
    folder: tempfile::TempDir,
    /// None: it runs in the slot of its pair of regions.
    _slot: Option<Slot>,
}

impl TestCluster {
    /// Starts a cluster and waits until every node is ready.
    ///
    /// # Panics
    /// When a node does not start. The ends of the logs are printed.
    pub fn start(program: &str, options: &Options) -> Self {
        let cluster = Self::formatted(program, options);
        let names = cluster.names();
        cluster.start_nodes(&names);
        if options.secure {
            let runtime = tokio::runtime::Runtime::new().expect("a runtime starts");
            let made = runtime.block_on(deploy::dev::secure::set_up(cluster.cluster.root(), cluster.nodes()));
            made.expect("users can be created");
        }
        cluster
    }

    /// Formats a cluster without starting it.
    ///
    /// # Panics
    /// When there are no free ports or the folder cannot be written.
    pub fn formatted(program: &str, options: &Options) -> Self {
        let slot = if options.alone { Slot::alone() } else { Slot::beside_others() };
        let folder = new_folder();
        let program = match options.planted {
            None => PathBuf::from(program),
            Some(bug) => with_planted(bug, program, folder.path()),
        };
        let cluster = Cluster::new(&folder.path().join("cluster"), &program).expect("the path is absolute");
        let settings = options.settings.iter().map(|s| s.parse().expect("a setting of the test")).collect::<Vec<_>>();
        for port_base in slot.ports.clone().step_by(usize::from(PORT_STEP)) {
            let spec = Spec {
                controllers: options.controllers,
                brokers: options.brokers,
                dcs: options.dcs,
                layout: None,
                port_base,
                settings: settings.clone(),
                tls: options.tls || options.secure,
                secure: options.secure,
            };
            match cluster.create(spec) {
                Ok(state) => return Self { cluster, program, state, folder, _slot: Some(slot) },
                Err(DevError::PortTaken { .. }) => {}
                Err(error) => panic!("cannot lay out a cluster: {error}"),
            }
        }
        panic!("no {PORT_STEP} free ports in a row in {:?}", slot.ports);
    }

    /// Lets another build of the program create and start a cluster with `seawall dev`. Nodes started later use `program`.
    ///
    /// # Panics
    /// When it does not start.
    pub fn created_by(other: &Path, program: &str) -> Self {
        let slot = Slot::alone();
        let folder = new_folder();
        let root = folder.path().join("cluster");
        let mut said = String::new();
        for port_base in slot.ports.clone().step_by(usize::from(PORT_STEP)) {
            let mut made = seawall(other);
            made.args(["dev", "--detach", "--port-base", &port_base.to_string(), "--data-dir"]).arg(&root);
            // It records the cluster for its clients, and must not replace the user's own record.
            made.env("XDG_STATE_HOME", folder.path()).env("XDG_DATA_HOME", folder.path());
            let made = made.output().expect("the program runs");
            if made.status.success() {
                return Self::found(folder, program, slot);
            }
            said = String::from_utf8_lossy(&made.stderr).into_owned();
            assert!(said.contains("is taken"), "{said}");
        }
        panic!("no {PORT_STEP} free ports in a row in {:?}: {said}", slot.ports);
    }

    /// A stopped cluster whose files `unpack` puts into the given folder.
    ///
    /// # Panics
    /// When there is no cluster in it.
    pub fn stored(program: &str, unpack: impl FnOnce(&Path)) -> Self {
        let slot = Slot::alone();
        let folder = new_folder();
        unpack(&folder.path().join("cluster"));
        Self::found(folder, program, slot)
    }

    fn found(folder: tempfile::TempDir, program: &str, slot: Slot) -> Self {
        let program = PathBuf::from(program);
        let cluster = Cluster::new(&folder.path().join("cluster"), &program).expect("the path is absolute");
        let state = cluster.state().unwrap_or_else(|error| panic!("{error}"));
        Self { cluster, program, state, folder, _slot: Some(slot) }
    }

    /// One of two regions, which have been created elsewhere.
    pub(crate) fn of_region(cluster: &Cluster) -> Self {
        let state = cluster.state().unwrap_or_else(|error| panic!("{error}"));
        Self { cluster: cluster.clone(), program: cluster.program().into(), state, folder: new_folder(), _slot: None }
    }

    /// Starts nodes and waits until they are ready.
    ///
    /// # Panics
    /// When that takes too long.
    pub fn start_nodes(&self, names: &[NodeName]) {
        self.cluster.start(names).unwrap_or_else(|error| panic!("{error}"));
        self.cluster.wait_ready(names, PATIENCE, |_| ()).unwrap_or_else(|error| panic!("{error}"));
    }

    /// Every node, controllers first.
    pub fn names(&self) -> Vec<NodeName> {
        self.state.nodes.iter().map(|node| node.name).collect()
    }

    /// All nodes.
    pub fn nodes(&self) -> &[Node] {
        &self.state.nodes
    }

    /// One node.
    ///
    /// # Panics
    /// When there is no such node.
    pub fn node(&self, name: NodeName) -> &Node {
        self.state.node(name).expect("the test named a node of its cluster")
    }

    /// The nodes of one data centre.
    pub fn in_dc(&self, dc: &str) -> Vec<NodeName> {
        self.state.nodes.iter().filter(|node| node.dc == dc).map(|node| node.name).collect()
    }

    /// A node's data directory.
    pub fn data_dir(&self, name: NodeName) -> PathBuf {
        self.node(name).data_dir(self.cluster.root())
    }

    /// A node's configuration file.
    pub fn config_file(&self, name: NodeName) -> String {
        self.node(name).config_file(self.cluster.root()).display().to_string()
    }

    /// The id of the cluster.
    pub fn id(&self) -> Uuid {
        self.state.cluster_id
    }

    /// A node's output so far.
    pub fn log_text(&self, name: NodeName) -> String {
        let bytes = std::fs::read(self.node(name).log_file(self.cluster.root())).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// The brokers' addresses for clients.
    pub fn bootstrap(&self) -> String {
        bootstrap(&self.state.nodes).join(",")
    }

    /// Kills a node (SIGKILL) and waits until it is gone.
    ///
    /// # Panics
    /// When it is not running.
    pub fn kill(&self, name: NodeName) {
        self.cluster.kill(name).unwrap_or_else(|error| panic!("{error}"));
    }

    /// Whether a node runs.
    ///
    /// # Panics
    /// When that cannot be read.
    pub fn state_of(&self, name: NodeName) -> NodeState {
        let nodes = self.cluster.status().unwrap_or_else(|error| panic!("{error}"));
        let found = nodes.iter().find(|node| node.role == name.role && node.id == name.id);
        found.map(|node| node.state).expect("the test named a node of its cluster")
    }

    /// Stops a node cleanly (SIGTERM) and waits until it has ended.
    ///
    /// # Panics
    /// When it is not running or does not stop.
    pub fn stop(&self, name: NodeName) {
        self.cluster.signal(name, Signal::TERM).unwrap_or_else(|error| panic!("{error}"));
        self.wait_stopped(name);
    }

    /// Waits until a node has ended.
    ///
    /// # Panics
    /// When that takes too long.
    pub fn wait_stopped(&self, name: NodeName) {
        crate::kit::wait::eventually(&format!("{name} stops"), || match self.state_of(name) {
            NodeState::Stopped => Ok(()),
            state => Err(format!("{state:?}")),
        });
    }

    /// Kills all running nodes at once.
    ///
    /// # Panics
    /// When the kernel refuses.
    pub fn kill_all(&self) {
        let state = self.cluster.state().unwrap_or_else(|error| panic!("{error}"));
        let processes: Vec<_> = state.processes.values().collect();
        for process in &processes {
            process.signal(Signal::KILL).expect("the test's own process");
        }
        crate::kit::wait::eventually("every process is gone", || {
            let alive = processes.iter().filter(|p| p.state() != ProcessState::Gone).count();
            if alive == 0 { Ok(()) } else { Err(format!("{alive} live")) }
        });
    }

    /// Runs a command against this cluster.
    ///
    /// # Panics
    /// When the program cannot be run.
    pub fn cli(&self, arguments: &[&str]) -> Output {
        self.cli_with(arguments, &[])
    }

    /// Like [`TestCluster::cli`], with input.
    ///
    /// # Panics
    /// When the program cannot be run.
    pub fn cli_with(&self, arguments: &[&str], input: &[u8]) -> Output {
        let mut child = self.command(arguments).spawn().expect("the program runs");
        let mut stdin = child.stdin.take().expect("asked for above");
        let input = input.to_vec();
        let feeder = std::thread::spawn(move || {
            // A program may stop reading early. Its exit code says whether that was right.
            let _ = stdin.write_all(&input);
        });
        let output = child.wait_with_output().expect("the program ends");
        feeder.join().expect("the feeder only writes");
        output
    }

    /// A command against this cluster with all streams piped.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = seawall(&self.program);
        command
            .args(arguments)
            .env("SEAWALL_BOOTSTRAP", self.bootstrap())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        if self.state.spec.tls {
            let files = deploy::dev::tls::client(self.cluster.root());
            command.env("SEAWALL_BOOTSTRAP_TLS_CA", files.ca);
            command.env("SEAWALL_BOOTSTRAP_TLS_CERT", files.cert).env("SEAWALL_BOOTSTRAP_TLS_KEY", files.key);
        }
        if self.state.spec.secure {
            let login = deploy::dev::secure::login(self.cluster.root());
            command.env("SEAWALL_BOOTSTRAP_USER", login.user);
            command.env("SEAWALL_BOOTSTRAP_PASSWORD_FILE", login.password_file);
        }
        command
    }

    /// Runs a command, which must succeed, and returns its output.
    ///
    /// # Panics
    /// When it fails.
    pub fn cli_ok(&self, arguments: &[&str]) -> String {
        self.cli_or(arguments, &[0])
    }

    /// Like [`TestCluster::cli_ok`], but allows these exit codes.
    ///
    /// # Panics
    /// When it ends with another one.
    pub fn cli_or(&self, arguments: &[&str], codes: &[i32]) -> String {
        let output = self.cli(arguments);
        let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        let expected = output.status.code().is_some_and(|code| codes.contains(&code));
        assert!(expected, "seawall {}: {}\n{out}{err}", arguments.join(" "), output.status);
        out.into_owned()
    }

    /// Runs a command with `-o json`, which must succeed, and returns its output.
    ///
    /// # Panics
    /// When it fails.
    pub fn json(&self, arguments: &[&str]) -> Value {
        let text = self.cli_ok(&[arguments, &["-o", "json"]].concat());
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{arguments:?} printed no JSON: {error}\n{text}"))
    }

    /// `cluster status` from the active controller. The command does not wait out a slow election, as others do: it reports an outage.
    ///
    /// # Panics
    /// When no controller becomes active.
    pub fn status(&self) -> Value {
        self.status_of("cluster")
    }

    /// Like [`TestCluster::status`], for `quorum status`.
    ///
    /// # Panics
    /// When no controller becomes active.
    pub fn quorum_status(&self) -> Value {
        self.status_of("quorum")
    }

    fn status_of(&self, subject: &str) -> Value {
        crate::kit::wait::eventually("a controller answers", || {
            let output = self.cli(&[subject, "status", "-o", "json"]);
            if !output.status.success() {
                return Err(format!("{output:?}"));
            }
            serde_json::from_slice(&output.stdout).map_err(|error| error.to_string())
        })
    }

    /// Writes lines to a topic with the command line.
    ///
    /// # Panics
    /// When one is not acknowledged.
    pub fn produce_lines(&self, topic: &str, lines: &str, more: &[&str]) {
        let output = self.cli_with(&[&["produce", topic][..], more].concat(), lines.as_bytes());
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    /// Writes numbers to a topic, one in each line.
    ///
    /// # Panics
    /// When one is not acknowledged.
    pub fn produce(&self, topic: &str, numbers: Range<u64>) {
        self.produce_lines(topic, &numbers.map(|number| format!("{number}\n")).collect::<String>(), &[]);
    }

    /// Reads all lines of a topic with the command line.
    ///
    /// # Panics
    /// When that fails.
    pub fn consume_lines(&self, topic: &str) -> String {
        self.cli_ok(&["consume", topic, "--from", "earliest", "--until-end"])
    }

    /// The different numbers in a topic that [`TestCluster::produce`] wrote.
    ///
    /// # Panics
    /// When there is another line, or reading fails.
    pub fn consume(&self, topic: &str) -> BTreeSet<u64> {
        self.consume_lines(topic).lines().map(|line| line.parse().expect("only numbers were written")).collect()
    }

    /// All numbers in a topic in their order, also those that are there twice.
    ///
    /// # Panics
    /// Like [`TestCluster::consume`].
    pub fn consume_all(&self, topic: &str) -> Vec<u64> {
        let text = self.consume_lines(topic);
        let mut numbers: Vec<u64> = text.lines().map(|line| line.parse().expect("only numbers were written")).collect();
        numbers.sort_unstable();
        numbers
    }

    /// Deletes the data directory of a stopped node.
    ///
    /// # Panics
    /// When there is none.
    pub fn delete_data(&self, name: NodeName) {
        std::fs::remove_dir_all(self.data_dir(name)).expect("the test's own folder");
    }

    /// Formats the data directory of a node, with these arguments and the usual ones.
    ///
    /// # Panics
    /// When that is refused.
    pub fn format(&self, name: NodeName, more: &[&str]) {
        let (role, id, config) = (name.role.to_string(), self.id().to_string(), self.config_file(name));
        self.cli_ok(&[&["format", &role, "--cluster-id", &id, "--config", &config][..], more].concat());
    }

    /// The sum of a node's metric over all labels.
    ///
    /// # Panics
    /// When the node does not answer.
    pub fn metric(&self, name: NodeName, metric: &str) -> f64 {
        // On a busy machine a request may time out.
        let pages = (0..5).map(|_| deploy::http::get(&self.node(name).metrics(), "/metrics"));
        let page = pages.flatten().next().expect("the node answers one of five").body;
        let lines = page.lines().filter(|line| line.starts_with(metric));
        lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
    }

    /// The active controller.
    ///
    /// # Panics
    /// When there is none.
    pub fn active_controller(&self) -> NodeName {
        let status = self.status();
        let id = status["active_controller"].as_u64().and_then(|id| u32::try_from(id).ok());
        NodeName::controller(id.unwrap_or_else(|| panic!("no controller is active: {status}")))
    }

    /// All nodes of a role.
    pub fn of_role(&self, role: Role) -> Vec<NodeName> {
        self.names().into_iter().filter(|name| name.role == role).collect()
    }

    /// The test's folder, removed with the cluster.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for node in &self.state.nodes {
                let text = self.log_text(node.name);
                let lines: Vec<&str> = text.lines().collect();
                let last = &lines[lines.len().saturating_sub(40)..];
                eprintln!("--- {} (last of {} lines)\n{}", node.name, lines.len(), last.join("\n"));
            }
            if std::env::var_os("SEAWALL_TEST_KEEP").is_some() {
                self.folder.disable_cleanup(true);
                eprintln!("kept {}", self.folder.path().display());
                let Ok(state) = self.cluster.state() else { return };
                for process in state.processes.values() {
                    let _ = process.signal(Signal::KILL);
                }
                return;
            }
        }
        let _ = self.cluster.purge();
    }
}

/// A folder for the data of a cluster. On a disk that is almost full no cluster is ever healthy, so tests would only time out there.
pub(crate) fn new_folder() -> tempfile::TempDir {
    let folder = tempfile::Builder::new().prefix("seawall-test-").tempdir().expect("a temporary folder can be made");
    let disk = rustix::fs::statvfs(folder.path()).expect("the disk tells its size");
    let free_percent = disk.f_bavail * 100 / (disk.f_blocks - disk.f_bfree + disk.f_bavail).max(1);
    assert!(
        free_percent >= FREE_PERCENT_MIN,
        "the disk of {} has {free_percent} % free, and tests of clusters need {FREE_PERCENT_MIN} %: make room, or set TMPDIR",
        folder.path().display()
    );
    folder
}

/// Makes a script that runs `program` with a planted bug. `seawall dev` does not pass environment variables on to nodes.
///
/// # Panics
/// When the folder is not writable.
pub fn with_planted(bug: Bug, program: &str, folder: &Path) -> PathBuf {
    use std::os::unix::fs::PermissionsExt;
    let path = folder.join("seawall-planted");
    let text = format!("#!/bin/sh\n{}={} exec '{program}' \"$@\"\n", planted::VARIABLE, bug.name());
    std::fs::write(&path, text).expect("the test's folder is writable");
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).expect("the test's own file");
    path
}
