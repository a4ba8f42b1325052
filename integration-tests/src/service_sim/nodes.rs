//! Real controllers and brokers, each on a simulated disk.
//!
//! The disk of a node is cut off before its tasks are dropped, so that a dying node writes nothing.

use super::links::Links;
use super::record::{Law, RecordHandle};
use broker::fatal;
use controller::quorum::{Halt, Lead, Quorum, VoterId, VoterNode, VoterSpec};
use futures_util::FutureExt;
use log::data_dir::{DataDir, Identity, Role};
use log::storage::Storage;
use log::storage::memory::MemStorage;
use protocol::ids::ControllerId;
use protocol::locality::Locality;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::sync::Notify;
use uuid::Uuid;

const CLUSTER: Uuid = Uuid::from_u128(0x5EA);
const CONTROLLER_PORT: u16 = 9_000;
/// Port of a broker for clients.
const CLIENT_PORT: u16 = 9_001;
/// Port of a broker for other nodes.
const INTERNAL_PORT: u16 = 9_002;
/// Port for metrics and health.
const METRICS_PORT: u16 = 9_003;
/// The data directory on each disk.
const ROOT: &str = "/data";
/// Raft entries between snapshots: few, so that a short run has snapshots and purges.
const SNAPSHOT_EVERY: u64 = 40;
/// How often a controller's leadership is read.
const LEAD_CHECK_EVERY: Duration = Duration::from_millis(1);
/// Small, so that there are several segments.
const RAFT_SEGMENT_BYTES: u64 = 1 << 20;
/// Time between a controller's checks of its files for damage.
const SCRUB_INTERVAL_MS: u64 = 10_000;

/// What a node is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A controller: a voter from the start, or a spare.
    Controller,
    /// A broker.
    Broker,
}

/// One node.
pub struct Node {
    /// Name of its host.
    pub name: String,
    /// What it is.
    pub kind: Kind,
    /// Its number.
    pub id: u32,
    /// Id of its data directory. It changes when a controller loses its disk.
    pub directory: Cell<Uuid>,
    /// Its disk.
    pub disk: MemStorage,
    /// Whether its process runs.
    pub up: Cell<bool>,
    /// How often its process has started.
    pub starts: Cell<u64>,
    /// Its term if it is the active controller, and whether it would answer reads. Updated every millisecond.
    pub leads: Cell<Option<(u64, bool)>>,
    stop: Notify,
    quorum: RefCell<Weak<Quorum>>,
    active: RefCell<Option<Rc<controller::node::RunningController>>>,
    halts: Arc<Mutex<Vec<String>>>,
}

/// The nodes of a run.
pub struct Cluster {
    /// Every node, controllers first.
    pub nodes: Vec<Rc<Node>>,
    first: Vec<VoterSpec>,
    rtt_ms: u64,
    shards: usize,
    record: RecordHandle,
    links: Arc<Links>,
}

/// The size of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Size {
    /// Voters at the start.
    pub voters: u32,
    /// Controllers that wait to be added.
    pub spares: u32,
    /// Brokers.
    pub brokers: u32,
    /// Shards of each broker.
    pub shards: usize,
    /// Declared round trip time, ms.
    pub rtt_ms: u64,
}

fn directory(id: u32, kind: Kind) -> Uuid {
    let base = if kind == Kind::Controller { 0x1000 } else { 0x2000 };
    // The first digits differ, because messages show only those.
    Uuid::from_u128(u128::from(base + id) << 96 | u128::from(id))
}

fn locality(id: u32) -> Locality {
    format!("eu/dc{}/r1", (id - 1) % 3 + 1).parse().expect("a legal locality")
}

impl Cluster {
    /// Formats all disks.
    pub fn format(size: Size, record: RecordHandle, links: Arc<Links>) -> Rc<Self> {
        let controllers = (1..=size.voters + size.spares).map(|n| node(Kind::Controller, n));
        let nodes: Vec<Rc<Node>> = controllers.chain((1..=size.brokers).map(|n| node(Kind::Broker, n))).collect();
        let voters: Vec<VoterSpec> = nodes.iter().take(size.voters as usize).map(|node| spec(node)).collect();
        for node in &nodes {
            let storage: Arc<dyn Storage> = Arc::new(node.disk.clone());
            match node.kind {
                Kind::Controller => format_controller(node, if node.id <= size.voters { &voters } else { &[] }),
                Kind::Broker => {
                    let directory = node.directory.get();
                    let identity = Identity { cluster_id: CLUSTER, node_id: node.id, role: Role::Broker, directory };
                    DataDir::format(&storage, Path::new(ROOT), &identity).expect("an empty disk takes a format");
                }
            }
        }
        Rc::new(Self { nodes, first: voters, rtt_ms: size.rtt_ms, shards: size.shards, record, links })
    }

    /// Whether a controller was a voter from the start.
    pub fn is_first_voter(&self, node: &Node) -> bool {
        self.first.iter().any(|spec| spec.voter.id == node.id)
    }

    /// Gives a stopped first voter an empty disk, formatted as at the start.
    pub fn replace_disk(&self, node: &Node) {
        log::storage::remove_tree(&node.disk, Path::new(ROOT)).expect("a simulated disk can be emptied");
        node.directory.set(directory(node.id, node.kind));
        format_controller(node, &self.first);
    }

    /// Nodes of a kind.
    pub fn of(&self, kind: Kind) -> impl Iterator<Item = &Rc<Node>> {
        self.nodes.iter().filter(move |node| node.kind == kind)
    }

    /// Addresses of all nodes of a kind.
    pub fn bootstrap(&self, kind: Kind) -> String {
        let port = if kind == Kind::Controller { CONTROLLER_PORT } else { CLIENT_PORT };
        self.of(kind).map(|node| format!("{}:{port}", node.name)).collect::<Vec<_>>().join(",")
    }

    /// A controller that considers itself active.
    pub fn active(&self) -> Option<Rc<Node>> {
        self.of(Kind::Controller).find(|node| node.up.get() && node.is_active()).cloned()
    }

    /// Runs a node until its process stops.
    pub async fn run(self: Rc<Self>, node: Rc<Node>) -> turmoil::Result {
        self.links.enter_host(&node.name);
        // Discard a request to stop that the previous process did not see.
        let _discarded = node.stop.notified().now_or_never();
        node.up.set(true);
        node.starts.set(node.starts.get() + 1);
        let failed = match node.kind {
            Kind::Controller => self.run_controller(&node).await.err(),
            Kind::Broker => self.run_broker(&node).await.err(),
        };
        node.up.set(false);
        if let Some(why) = failed {
            let at = turmoil::sim_elapsed().unwrap_or_default();
            self.record.borrow_mut().violated(Law::EveryoneStarts, at, format!("{}: {why}", node.name));
        }
        Ok(())
    }

    /// The configuration of a node: what all nodes have, and `own`.
    fn settings<const N: usize>(&self, node: &Node, own: [(&str, String); N]) -> BTreeMap<String, String> {
        let common = [
            ("node.id", node.id.to_string()),
            ("node.locality", locality(node.id).to_string()),
            ("data.dir", ROOT.to_owned()),
            ("metrics.listen", format!("0.0.0.0:{METRICS_PORT}")),
            ("max.inter.dc.rtt.ms", self.rtt_ms.to_string()),
        ];
        common.into_iter().chain(own).map(|(key, value)| (key.to_owned(), value)).collect()
    }

    async fn run_controller(&self, node: &Rc<Node>) -> Result<(), String> {
        let written = self.settings(
            node,
            [
                ("listen", format!("0.0.0.0:{CONTROLLER_PORT}")),
                ("advertise", format!("{}:{CONTROLLER_PORT}", node.name)),
                ("snapshot.every", SNAPSHOT_EVERY.to_string()),
                ("raft.segment.bytes", RAFT_SEGMENT_BYTES.to_string()),
                ("scrub.interval.ms", SCRUB_INTERVAL_MS.to_string()),
            ],
        );
        let config = controller::config::Config::from_flat(written).map_err(|error| error.to_string())?;
        while self.run_controller_once(node, config.clone()).await? {}
        Ok(())
    }

    /// Runs a controller once. True if it must start again under a new directory id.
    async fn run_controller_once(&self, node: &Rc<Node>, config: controller::config::Config) -> Result<bool, String> {
        let halts = Arc::clone(&node.halts);
        let halt = Halt::recording(move |why| halts.lock().expect("no holder panics").push(why.to_owned()));
        let storage = Arc::new(node.disk.clone());
        let running = controller::node::Controller::start_with(config, storage, Arc::new(String::new), halt);
        let running = Rc::new(running.await.map_err(|error| error.to_string())?);
        node.directory.set(running.quorum().me().directory);
        *node.quorum.borrow_mut() = Arc::downgrade(running.quorum());
        *node.active.borrow_mut() = Some(Rc::clone(&running));
        let stop = node.stop.notified();
        tokio::pin!(stop);
        let mut checks = tokio::time::interval(LEAD_CHECK_EVERY);
        let again = {
            let anew = running.starts_anew();
            tokio::pin!(anew);
            loop {
                tokio::select! {
                    biased;
                    () = &mut stop => break false,
                    renamed = &mut anew => break renamed.map(|()| true).map_err(|error| error.to_string())?,
                    _ = checks.tick() => node.leads.set(node.lead_now()),
                }
            }
        };
        node.leads.set(None);
        node.active.borrow_mut().take();
        if let Ok(running) = Rc::try_unwrap(running) {
            running.stop().await;
        }
        Ok(again)
    }

    async fn run_broker(&self, node: &Rc<Node>) -> Result<(), String> {
        let written = self.settings(
            node,
            [
                ("client.listen", format!("0.0.0.0:{CLIENT_PORT}")),
                ("client.advertise", format!("{}:{CLIENT_PORT}", node.name)),
                ("internal.listen", format!("0.0.0.0:{INTERNAL_PORT}")),
                ("internal.advertise", format!("{}:{INTERNAL_PORT}", node.name)),
                ("controllers", self.bootstrap(Kind::Controller)),
                ("shards", self.shards.to_string()),
            ],
        );
        let config = broker::config::Config::from_flat(written).map_err(|error| error.to_string())?;
        let halts = Arc::clone(&node.halts);
        let halt = fatal::Halt::with(move |why| halts.lock().expect("no holder panics").push(why.to_string()));
        let storage = Arc::new(node.disk.clone());
        let running = broker::node::Broker::start_with(config, storage, Arc::new(String::new), halt);
        let running = running.await.map_err(|error| error.to_string())?;
        node.stop.notified().await;
        running.stop().await;
        Ok(())
    }
}

fn format_controller(node: &Node, first: &[VoterSpec]) {
    let storage: Arc<dyn Storage> = Arc::new(node.disk.clone());
    let (id, directory) = (ControllerId(node.id), node.directory.get());
    controller::format::format_controller(&storage, Path::new(ROOT), CLUSTER, id, directory, first)
        .expect("an empty disk takes a format");
}

fn node(kind: Kind, id: u32) -> Rc<Node> {
    node_on(kind, id, MemStorage::new())
}

fn node_on(kind: Kind, id: u32, disk: MemStorage) -> Rc<Node> {
    let letter = if kind == Kind::Controller { 'c' } else { 'b' };
    Rc::new(Node {
        name: format!("{letter}{id}"),
        kind,
        id,
        directory: Cell::new(directory(id, kind)),
        disk,
        up: Cell::new(false),
        starts: Cell::new(0),
        leads: Cell::new(None),
        stop: Notify::new(),
        quorum: RefCell::new(Weak::new()),
        active: RefCell::new(None),
        halts: Arc::default(),
    })
}

/// A controller's entry in the list of voters.
pub fn spec(node: &Node) -> VoterSpec {
    let locality = locality(node.id).to_string();
    VoterSpec {
        voter: VoterId { id: node.id, directory: node.directory.get() },
        node: VoterNode { host: node.name.clone(), port: CONTROLLER_PORT, locality },
    }
}

impl Node {
    /// A stopped copy of this node on another disk.
    pub fn with_disk(&self, disk: MemStorage) -> Rc<Self> {
        let node = node_on(self.kind, self.id, disk);
        node.directory.set(self.directory.get());
        node
    }

    /// Asks its process to stop cleanly.
    pub fn ask_to_stop(&self) {
        self.stop.notify_one();
    }

    /// Its host was taken down, and its process with it.
    pub fn forget(&self) {
        self.up.set(false);
        self.leads.set(None);
        self.active.borrow_mut().take();
        *self.quorum.borrow_mut() = Weak::new();
    }

    /// The next reason why it halted, if it did.
    pub fn halted(&self) -> Option<String> {
        self.halts.lock().expect("no holder panics").pop()
    }

    /// Its part in the quorum.
    pub fn quorum(&self) -> Option<Arc<Quorum>> {
        self.quorum.borrow().upgrade()
    }

    /// Whether it considers itself the active controller.
    pub fn is_active(&self) -> bool {
        self.active.borrow().as_ref().is_some_and(|running| running.is_active())
    }

    /// Call it on the node's own host: it reads that host's clock.
    fn lead_now(&self) -> Option<(u64, bool)> {
        let quorum = self.quorum().filter(|_| self.is_active())?;
        match *quorum.lead().borrow() {
            Lead::Me { term } => Some((term, quorum.is_fresh(term))),
            _ => None,
        }
    }
}
