//! A cluster of real processes for one test: how it is created, and what a test can do to its nodes.

use super::sandbox::Sandbox;
use super::{Cli, PATIENCE, Slot, eventually, runtime, script};
use deploy::dev::cluster::{Cluster, NodeState};
use deploy::dev::layout::{Node, NodeName, Role, Spec, bootstrap};
use deploy::dev::process::{ProcessId, ProcessState, Signal};
use deploy::dev::state::State;
use deploy::dev::{secure, tls};
use deploy::http;
use planted::Bug;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use uuid::Uuid;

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
    /// The IP address of each node, if the program puts nodes into network namespaces.
    pub host_of: Option<fn(NodeName) -> String>,
    /// Whether the files stay when the cluster is dropped.
    pub keep: bool,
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
            host_of: None,
            keep: false,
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

    pub(super) fn spec(&self, port_base: u16) -> Spec {
        let Self { controllers, brokers, dcs, tls, secure, .. } = *self;
        let settings = self.settings.iter().map(|text| text.parse().expect("a setting of the test")).collect();
        Spec { controllers, brokers, dcs, layout: None, port_base, settings, tls: tls || secure, secure }
    }
}

/// A cluster of real processes. If its test panics, the ends of the nodes' logs are printed.
pub struct TestCluster {
    /// For commands on its nodes.
    pub cluster: Cluster,
    cli: Cli,
    state: State,
    sandbox: Arc<Sandbox>,
}

impl TestCluster {
    /// Starts a cluster and waits until every node is ready.
    pub fn start(program: &str, options: &Options) -> Self {
        let cluster = Self::formatted(program, options);
        cluster.spawn(&cluster.names());
        cluster.finish_first_start();
        cluster
    }

    /// Formats a cluster without starting it.
    pub fn formatted(program: &str, options: &Options) -> Self {
        let mut sandbox = Sandbox::new(program, if options.alone { Slot::alone() } else { Slot::beside_others() });
        sandbox.keep = options.keep;
        sandbox.on_free_ports(|port_base| {
            let spec = options.spec(port_base);
            let place = |node: Node| Node { host: options.host_of.map(|host_of| host_of(node.name)), ..node };
            let nodes = spec.nodes(Uuid::new_v4)?.into_iter().map(place).collect();
            sandbox.place.create_with(spec, nodes)
        });
        if let Some(bug) = options.planted {
            // `seawall dev` does not pass this variable on to nodes.
            let body = format!("{}={} exec '{program}' \"$@\"", planted::VARIABLE, bug.name());
            let program = script(&sandbox.folder().join("seawall-planted"), &body);
            sandbox.place = Cluster::new(sandbox.place.root(), Path::new(&program)).expect("the path is absolute");
        }
        Self::open(sandbox.place.clone(), Arc::new(sandbox))
    }

    /// Lets `seawall dev` of the build `creator` start a cluster, with these further options. Nodes started later use `program`.
    pub fn by_dev(creator: &Path, program: &str, options: &[&str]) -> Self {
        let sandbox = Sandbox::new(program, Slot::alone());
        sandbox.run_dev(creator, options);
        Self::open(sandbox.place.clone(), Arc::new(sandbox))
    }

    /// A stopped cluster whose files `unpack` puts into the given folder.
    pub fn stored(program: &str, unpack: impl FnOnce(&Path)) -> Self {
        let sandbox = Sandbox::new(program, Slot::alone());
        unpack(sandbox.place.root());
        Self::open(sandbox.place.clone(), Arc::new(sandbox))
    }

    pub(super) fn open(cluster: Cluster, sandbox: Arc<Sandbox>) -> Self {
        let state = cluster.state().unwrap_or_else(|error| panic!("{error}"));
        let mut cli = sandbox.cli(cluster.program()).with("SEAWALL_BOOTSTRAP", bootstrap(&state.nodes).join(","));
        if state.spec.tls {
            let files = tls::client(cluster.root());
            cli = cli.with("SEAWALL_BOOTSTRAP_TLS_CA", files.ca);
            cli = cli.with("SEAWALL_BOOTSTRAP_TLS_CERT", files.cert).with("SEAWALL_BOOTSTRAP_TLS_KEY", files.key);
        }
        if state.spec.secure {
            let login = secure::login(cluster.root());
            cli = cli.with("SEAWALL_BOOTSTRAP_USER", login.user);
            cli = cli.with("SEAWALL_BOOTSTRAP_PASSWORD_FILE", login.password_file);
        }
        Self { cluster, cli, state, sandbox }
    }

    /// Waits until every node is ready, and creates the users of a secured cluster.
    pub(super) fn finish_first_start(&self) {
        self.wait_ready(&self.names()).unwrap_or_else(|why| panic!("{why}"));
        if self.state.spec.secure {
            runtime().block_on(secure::set_up(self.cluster.root(), self.nodes())).expect("users can be created");
        }
    }

    /// Starts nodes without waiting for them.
    pub fn spawn(&self, names: &[NodeName]) {
        self.cluster.start(names).unwrap_or_else(|error| panic!("{error}"));
    }

    /// Waits until nodes are ready.
    ///
    /// # Errors
    /// One has ended, or takes too long.
    pub fn wait_ready(&self, names: &[NodeName]) -> Result<(), String> {
        self.cluster.wait_ready(names, PATIENCE, |_| ()).map_err(|error| error.to_string())
    }

    /// Starts nodes and waits until they are ready.
    pub fn start_nodes(&self, names: &[NodeName]) {
        self.spawn(names);
        self.wait_ready(names).unwrap_or_else(|why| panic!("{why}"));
    }

    /// Starts all nodes and waits until they are ready.
    pub fn start_all(&self) {
        self.start_all_with(self.cluster.program());
    }

    /// Like [`Self::start_all`], with another program for this one start.
    pub fn start_all_with(&self, program: &Path) {
        let started = Cluster::new(self.cluster.root(), program).and_then(|other| other.start(&self.names()));
        started.unwrap_or_else(|error| panic!("{error}"));
        self.wait_ready(&self.names()).unwrap_or_else(|why| panic!("{why}"));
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
    pub fn node(&self, name: NodeName) -> &Node {
        self.state.node(name).expect("the test named a node of its cluster")
    }

    /// All nodes of a role.
    pub fn of_role(&self, role: Role) -> Vec<NodeName> {
        self.names().into_iter().filter(|name| name.role == role).collect()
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

    /// The last lines of a node's output.
    pub fn log_tail(&self, name: NodeName) -> String {
        let text = self.log_text(name);
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(40)..].join("\n")
    }

    /// The brokers' addresses for clients.
    pub fn bootstrap(&self) -> String {
        bootstrap(&self.state.nodes).join(",")
    }

    /// The controllers' addresses.
    pub fn controllers(&self) -> Vec<String> {
        self.of_role(Role::Controller).into_iter().map(|name| self.node(name).address()).collect()
    }

    /// The process of a node, unless it has ended.
    pub fn process(&self, name: NodeName) -> Option<ProcessId> {
        self.cluster.state().unwrap_or_else(|error| panic!("{error}")).running(name).cloned()
    }

    /// The process id of each node.
    ///
    /// # Errors
    /// A node has ended.
    pub fn pids(&self) -> Result<BTreeMap<NodeName, i32>, String> {
        let ended = |name| format!("{name} has ended; the end of its log:\n{}", self.log_tail(name));
        self.names().into_iter().map(|name| Ok((name, self.process(name).ok_or_else(|| ended(name))?.pid))).collect()
    }

    /// Sends a signal to a node, which must be running.
    pub fn signal(&self, name: NodeName, signal: Signal) {
        self.cluster.signal(name, signal).unwrap_or_else(|error| panic!("{error}"));
    }

    /// Kills a node (SIGKILL) and waits until it is gone.
    pub fn kill(&self, name: NodeName) {
        self.cluster.kill(name).unwrap_or_else(|error| panic!("{error}"));
    }

    /// Kills those of these nodes that run, all at once, and waits until they are gone. Returns how many they were.
    pub fn kill_together(&self, names: &[NodeName]) -> usize {
        let mut processes: Vec<_> = names.iter().filter_map(|name| self.process(*name)).collect();
        processes.retain(|process| process.signal(Signal::KILL).expect("the test's own process"));
        eventually("every process is gone", || {
            let alive = processes.iter().filter(|process| process.state() != ProcessState::Gone).count();
            if alive == 0 { Ok(processes.len()) } else { Err(format!("{alive} still run")) }
        })
    }

    /// Kills all running nodes at once.
    pub fn kill_all(&self) {
        self.kill_together(&self.names());
    }

    /// Whether a node runs.
    pub fn state_of(&self, name: NodeName) -> NodeState {
        let nodes = self.cluster.status().unwrap_or_else(|error| panic!("{error}"));
        let found = nodes.iter().find(|node| node.role == name.role && node.id == name.id);
        found.map(|node| node.state).expect("the test named a node of its cluster")
    }

    /// Stops a node cleanly (SIGTERM) and waits until it has ended.
    pub fn stop(&self, name: NodeName) {
        self.signal(name, Signal::TERM);
        self.wait_stopped(name);
    }

    /// Waits until a node has ended.
    pub fn wait_stopped(&self, name: NodeName) {
        eventually(&format!("{name} stops"), || match self.state_of(name) {
            NodeState::Stopped => Ok(()),
            state => Err(format!("{state:?}")),
        });
    }

    /// Deletes the data directory of a stopped node.
    pub fn delete_data(&self, name: NodeName) {
        std::fs::remove_dir_all(self.data_dir(name)).expect("the test's own folder");
    }

    /// Formats the data directory of a node, with these arguments and the usual ones.
    pub fn format(&self, name: NodeName, more: &[&str]) {
        let (role, id, config) = (name.role.to_string(), self.id().to_string(), self.config_file(name));
        self.run(&[&["format", &role, "--cluster-id", &id, "--config", &config][..], more].concat());
    }

    /// A page of a node's metrics listener.
    ///
    /// # Errors
    /// The node does not answer.
    pub fn page(&self, name: NodeName, path: &str) -> Result<http::Answer, String> {
        http::get(&self.node(name).metrics(), path).map_err(|error| format!("{name}: {error}"))
    }

    /// The sum of a node's metric over all labels.
    pub fn metric(&self, name: NodeName, metric: &str) -> f64 {
        // On a busy machine a request may time out.
        let pages = (0..5).map(|_| self.page(name, "/metrics"));
        let page = pages.flatten().next().expect("the node answers one of five").body;
        let lines = page.lines().filter(|line| line.starts_with(metric));
        lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
    }

    /// A folder for the test's own files, which is removed with the cluster. Two regions share it.
    pub fn folder(&self) -> &Path {
        self.sandbox.folder()
    }
}

impl Deref for TestCluster {
    type Target = Cli;

    fn deref(&self) -> &Cli {
        &self.cli
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.names().into_iter().for_each(|name| eprintln!("--- the end of {name}\n{}", self.log_tail(name)));
        }
        if !self.sandbox.is_kept() {
            let _ = self.cluster.purge();
        } else if let Ok(state) = self.cluster.state() {
            state.processes.values().chain(&state.console).for_each(|process| _ = process.signal(Signal::KILL));
        }
    }
}
