//! A cluster that a drill has created: a dev cluster behind the drill's network. It can be started, harmed, repaired and given commands.

use super::disk::Switch;
use super::elections;
use super::network::Party;
use super::run::{Ran, Run};
use super::settings::{LOG_LEVEL, RTT};
use super::wait::{self, require};
use crate::dev::cluster::{Cluster, DevError};
use crate::dev::layout::{self, Node, Setting, Spec};
use crate::dev::process::{ProcessState, Signal};
use crate::limits::{DEV_READY_TIMEOUT, DRILL_PATIENCE, DRILL_QUESTION_TIMEOUT, DRILL_UNSENT_TIME, POLL_INTERVAL};
use crate::node::{NodeName, Role};
use crate::role::failed;
use client::admin::wire::ResourceKind;
use client::cli::{Failure, counted};
use client::{Admin, ClientConfig};
use std::cell::RefCell;
use tokio::task::JoinSet;
use uuid::Uuid;

pub(super) struct Testbed<'a> {
    run: &'a Run,
    name: String,
    /// Among the clusters of the drill.
    number: usize,
    cluster: Cluster,
    nodes: Vec<Node>,
    pub(super) admin: Admin,
    watchers: RefCell<JoinSet<()>>,
}

impl<'a> Testbed<'a> {
    pub(super) fn create(run: &'a Run, name: &str, number: usize, port_base: u16) -> Result<Self, Failure> {
        run.journal.step("creating a cluster");
        let setting = |role, key: &str, value: &str| Setting { role, key: key.to_owned(), value: value.to_owned() };
        // All brokers share the processors of one machine.
        let mut settings =
            vec![setting(Some(Role::Broker), "shards", "1"), setting(None, RTT, &run.shape.rtt_ms.to_string())];
        settings.extend(run.settings.log_level().map(|level| setting(None, LOG_LEVEL, level)));
        let [controllers, brokers] = [Role::Controller, Role::Broker].map(|role| run.shape.named(role).len() as u32);
        let spec = Spec { controllers, brokers, dcs: 1, layout: None, port_base, settings, tls: false, secure: false };
        let placed = |node: Node| {
            let at = run.shape.nodes[&node.name].clone();
            Node { region: Some(at.region), dc: at.dc, rack: Some(at.rack), is_proxied: true, ..node }
        };
        let nodes: Vec<Node> = spec.nodes(Uuid::new_v4)?.into_iter().map(placed).collect();
        let cluster = Cluster::new(&run.folder().join(if name.is_empty() { "cluster" } else { name }), &run.program)?;
        cluster.create_with(spec, nodes.clone())?;
        let admin = Admin::new(ClientConfig::new(&layout::bootstrap(&nodes).join(","))?);
        let (name, watchers) = (name.to_owned(), RefCell::default());
        Ok(Self { run, name, number, cluster, nodes, admin, watchers })
    }

    pub(super) fn bootstrap(&self) -> String {
        layout::bootstrap(&self.nodes).join(",")
    }

    /// All nodes, controllers first.
    pub(super) fn names(&self) -> Vec<NodeName> {
        self.nodes.iter().map(|node| node.name).collect()
    }

    fn named(&self, names: &[NodeName]) -> Vec<&Node> {
        self.nodes.iter().filter(|node| names.contains(&node.name)).collect()
    }

    pub(super) fn parties(&self, names: &[NodeName]) -> Vec<Party> {
        names.iter().map(|name| Party::Node(self.number, *name)).collect()
    }

    /// Adds keys to the configuration file of each broker, which must not have them yet.
    pub(super) fn configure_brokers(&self, keys: &[(&str, &str)]) -> Result<(), Failure> {
        let added: toml::Table = keys.iter().map(|(key, value)| ((*key).to_owned(), (*value).into())).collect();
        for node in self.nodes.iter().filter(|node| node.name.role == Role::Broker) {
            let path = node.config_file(self.cluster.root());
            let changed =
                std::fs::read_to_string(&path).and_then(|text| std::fs::write(&path, format!("{text}{added}")));
            changed.map_err(DevError::io(path.display()))?;
        }
        Ok(())
    }

    /// Deletes the data directories of all nodes, which must have ended.
    pub(super) fn erase(&self) -> Result<(), Failure> {
        for path in self.nodes.iter().map(|node| node.data_dir(self.cluster.root())) {
            std::fs::remove_dir_all(&path).map_err(DevError::io(path.display()))?;
        }
        Ok(())
    }

    /// Starts all nodes, and gives the cluster its settings.
    pub(super) async fn start(&self) -> Result<(), Failure> {
        self.run.journal.step(&format!("starting {}", self.run.shape.describe()));
        self.restart(&self.names()).await?;
        let configs = Vec::from_iter(self.run.shape.configs.clone());
        if !configs.is_empty() {
            self.admin.alter_configs(ResourceKind::ResourceCluster, "", &configs, &[], false).await?;
        }
        Ok(())
    }

    /// Checks that the cluster has those settings.
    pub(super) async fn check_settings(&self) -> Result<(), String> {
        let described = self.admin.describe_configs(ResourceKind::ResourceCluster, "").await;
        let entries = described.map_err(|error| error.to_string())?.entries;
        self.run.shape.configs.iter().try_for_each(|(key, value)| {
            let is_set = entries.iter().any(|entry| entry.key == *key && entry.value == *value);
            require(is_set, format!("{key} is not {value}"))
        })
    }

    /// Starts nodes that do not run, and waits until they are ready.
    pub(super) async fn restart(&self, names: &[NodeName]) -> Result<(), Failure> {
        self.run.network.heal(&self.parties(names));
        for node in self.named(names) {
            let source = self.run.network.attach(Party::Node(self.number, node.name), node)?.to_string();
            let mut command = vec!["drill", "node", "--source", &source];
            command.extend((!self.run.has_hangable_disks).then_some("--plain-disk"));
            self.cluster.start_under(&command, &[node.name])?;
        }
        let (cluster, names) = (self.cluster.clone(), names.to_vec());
        let ready = tokio::task::spawn_blocking(move || cluster.wait_ready(&names, DEV_READY_TIMEOUT, |_| ()));
        Ok(ready.await.map_err(failed)??)
    }

    /// Cuts nodes off from all other nodes, also from those of other clusters, and waits while applications still reach them. Returns how
    /// many connections that interrupts.
    pub(super) async fn isolate(&self, names: &[NodeName]) -> usize {
        let (victims, mut others) = (self.parties(names), self.run.network.nodes());
        others.retain(|party| !victims.contains(party));
        let connections = self.run.network.cut(&victims, &others);
        tokio::time::sleep(DRILL_UNSENT_TIME).await;
        connections
    }

    /// Ends nodes as a loss of power would: what they have last sent to other nodes never arrives.
    pub(super) async fn kill(&self, names: &[NodeName]) -> Result<(), Failure> {
        self.isolate(names).await;
        self.signal(names, Signal::KILL)?;
        for party in self.parties(names) {
            self.run.network.detach(party).await;
        }
        let deadline = tokio::time::Instant::now() + DRILL_PATIENCE;
        while !self.have_ended(names) && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    pub(super) fn signal(&self, names: &[NodeName], signal: Signal) -> Result<(), Failure> {
        Ok(names.iter().try_for_each(|name| self.cluster.signal(*name, signal))?)
    }

    pub(super) fn have_ended(&self, names: &[NodeName]) -> bool {
        self.are(names, ProcessState::Gone)
    }

    /// Whether the system says this of all their processes.
    pub(super) fn are(&self, names: &[NodeName], expected: ProcessState) -> bool {
        let Ok(state) = self.cluster.state() else { return false };
        names.iter().all(|name| state.process(*name).is_some_and(|process| process.state() == expected))
    }

    pub(super) fn disks(&self, names: &[NodeName]) -> Vec<Switch> {
        self.named(names).iter().map(|node| Switch::of(&node.data_dir(self.cluster.root()))).collect()
    }

    /// An admin that asks only these nodes at first, and does not wait long.
    pub(super) fn asking(&self, names: &[NodeName]) -> Result<Admin, Failure> {
        let addresses: Vec<String> = self.named(names).into_iter().map(Node::address).collect();
        Ok(Admin::new(ClientConfig::new(&addresses.join(","))?).with_timeout(DRILL_QUESTION_TIMEOUT))
    }

    /// From now on, adds new leaders to the timeline.
    pub(super) fn watch_elections(&self) {
        let controllers = self.run.shape.named(Role::Controller);
        let admins = controllers.iter().filter_map(|name| self.asking(&[*name]).ok()).collect();
        let prefix = if self.name.is_empty() { String::new() } else { format!("{}: ", self.name) };
        self.watchers.borrow_mut().spawn(elections::watch(admins, prefix, self.run.journal.clone()));
    }

    /// Waits until all nodes are back, and every partition has all its replicas in sync and its full rule.
    pub(super) async fn await_restored(&self) -> Result<(), String> {
        self.run.journal.step("waiting until all replicas are in sync");
        let text = |error: client::Error| error.to_string();
        wait::until(DRILL_PATIENCE, async || {
            let topics = self.admin.describe_topics(&[], true).await.map_err(text)?.topics;
            let partitions = topics.iter().flat_map(|topic| &topic.partitions);
            let behind = partitions
                .filter(|p| {
                    p.leader_id == 0 || p.degraded_since_ms > 0 || p.replicas.iter().any(|id| !p.isr.contains(id))
                })
                .count();
            require(behind == 0, format!("a replica is missing from {}", counted(behind, "partition")))?;
            let sites = self.admin.describe_sites("").await.map_err(text)?.sites;
            sites
                .iter()
                .try_for_each(|site| require(site.state == "up", format!("{} is {}", site.name, site.state)))?;
            let controllers: u32 = sites.iter().filter(|site| !site.is_rack).map(|site| site.controllers).sum();
            require(controllers as usize == self.run.shape.named(Role::Controller).len(), "a controller does not vote")
        })
        .await
    }

    /// Runs a command of the manual against this cluster, and adds it to the timeline.
    pub(super) async fn command(&self, arguments: &[&str]) -> Result<Ran, Failure> {
        let target = if self.name.is_empty() { String::new() } else { format!(" -b {}", self.name) };
        let typed = |word: &&str| if word.contains('*') { format!("'{word}'") } else { (*word).to_owned() };
        let shown = format!("seawall {}{target}", arguments.iter().map(typed).collect::<Vec<_>>().join(" "));
        self.run.execute(&[arguments, &["-b", &self.bootstrap()]].concat(), shown).await
    }

    /// The same for a command that has to succeed.
    pub(super) async fn must(&self, arguments: &[&str]) -> Result<Ran, Failure> {
        let ran = self.command(arguments).await?;
        match ran.succeeded() {
            true => Ok(ran),
            false => Err(failed(format!("`seawall {}` has failed: {}", arguments.join(" "), ran.output()))),
        }
    }
}
