//! Two dev clusters, `east` and `west`, that have each other as peers, with a simulated WAN between them. Like [`Cluster`], it prints
//! nothing.
//!
//! Each is an ordinary dev cluster in a folder of its own. Its brokers have a second listener, `wan`, which they advertise at the port of a
//! proxy, so only what the other cluster sends is delayed. The proxies run in a process of their own, which outlives the command. It takes
//! its conditions from `wan.json`, and confirms them in `wan-applied.json`.

use super::cluster::Cluster;
use super::error::DevError;
use super::layout::{HOST, Node, NodeName, Role, Spec};
use super::process::{self, ProcessId, ProcessState, Signal};
use super::state::State;
use super::wan::{Conditions, Wan};
use super::{ports, secure, tls};
use crate::limits;
use protocol::metadata::cluster::ClusterImage;
use protocol::metadata::record::METADATA_VERSION_MAX;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Instant;
use uuid::Uuid;

/// The regions. Each name is also the name of the peer in the other region. The first owns the link at the beginning.
pub const NAMES: [&str; 2] = ["east", "west"];

const RECORD: &str = "regions.json";
const WANTED: &str = "wan.json";
const APPLIED: &str = "wan-applied.json";
const LOG: &str = "wan.log";

/// The state between commands, besides that of the two clusters.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Record {
    /// Whether all files have been created. Before that no node has run.
    formatted: bool,
    /// Whether the first start has come to its end. What it sets up is set up only once, so later changes stay.
    is_set_up: bool,
    /// The last process with the proxies.
    wan: Option<ProcessId>,
}

/// Two regions, which may not exist yet.
#[derive(Debug, Clone)]
pub struct Regions {
    /// Only its folder and its program are used.
    place: Cluster,
    clusters: [Cluster; 2],
}

impl Regions {
    /// The regions in the folder of this cluster.
    pub fn new(place: &Cluster) -> Result<Self, DevError> {
        let [east, west] = NAMES.map(|name| Cluster::new(&place.root().join(name), place.program()));
        Ok(Self { place: place.clone(), clusters: [east?, west?] })
    }

    /// The same, if that folder has regions.
    pub fn at(place: &Cluster) -> Option<Self> {
        Self::new(place).ok().filter(|regions| regions.file(RECORD).exists())
    }

    pub fn root(&self) -> &Path {
        self.place.root()
    }

    /// The clusters, in the order of [`NAMES`].
    pub fn clusters(&self) -> &[Cluster; 2] {
        &self.clusters
    }

    pub fn named(&self) -> impl Iterator<Item = (&'static str, &Cluster)> {
        NAMES.into_iter().zip(&self.clusters)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.root().join(name)
    }

    fn read<T: DeserializeOwned>(&self, name: &str) -> Result<T, DevError> {
        let path = self.file(name);
        let text = std::fs::read(&path).map_err(DevError::io(path.display()))?;
        serde_json::from_slice(&text).map_err(|error| DevError::Other(format!("{}: {error}", path.display())))
    }

    fn write(&self, name: &str, value: &impl Serialize) -> Result<(), DevError> {
        let text = serde_json::to_string_pretty(value).expect("numbers and texts are JSON") + "\n";
        let (path, fresh) = (self.file(name), self.file(&format!("{name}.new")));
        std::fs::write(&fresh, text).and_then(|()| std::fs::rename(&fresh, &path)).map_err(DevError::io(path.display()))
    }

    fn remove(&self, name: &str) -> Result<(), DevError> {
        let path = self.file(name);
        if path.exists() { std::fs::remove_file(&path).map_err(DevError::io(path.display())) } else { Ok(()) }
    }

    fn record(&self) -> Result<Record, DevError> {
        self.read(RECORD)
    }

    /// Whether the regions exist, and their creation was not interrupted.
    pub fn is_formatted(&self) -> bool {
        self.record().is_ok_and(|record| record.formatted)
    }

    pub(super) fn is_set_up(&self) -> Result<bool, DevError> {
        Ok(self.record()?.is_set_up)
    }

    pub(super) fn mark_set_up(&self) -> Result<(), DevError> {
        self.write(RECORD, &Record { is_set_up: true, ..self.record()? })
    }

    /// Creates the files of both clusters, each as `spec` says. The ports of `west` follow those of `east`. Starts nothing.
    pub fn create(&self, spec: &Spec, conditions: Conditions) -> Result<(), DevError> {
        self.create_each([spec.clone(), spec.clone()], conditions)
    }

    /// The same for two clusters that differ in their settings.
    pub(super) fn create_each(&self, [east, west]: [Spec; 2], conditions: Conditions) -> Result<(), DevError> {
        let specs = [east, western(&west)?];
        let root = self.root().display();
        if self.record().is_ok_and(|record| !record.formatted) {
            self.purge()?;
        }
        std::fs::create_dir_all(self.root()).map_err(DevError::io(&root))?;
        if std::fs::read_dir(self.root()).map_err(DevError::io(&root))?.next().is_some() {
            return Err(DevError::Refused(format!("{root} is not empty; use another --data-dir")));
        }
        self.write(RECORD, &Record::default())?;
        let created = self.create_clusters(specs).and_then(|()| self.write(WANTED, &conditions));
        if created.is_err() {
            // Or the folder would stay one for regions, whatever the next command asks for.
            return self.purge().and(created);
        }
        self.write(RECORD, &Record { formatted: true, ..Record::default() })
    }

    fn create_clusters(&self, [of_east, of_west]: [Spec; 2]) -> Result<(), DevError> {
        let [east, west] = &self.clusters;
        let create = |cluster: &Cluster, id: Uuid, spec: Spec, name: &str| {
            let nodes = spec.nodes(Uuid::new_v4)?.into_iter();
            cluster.create_as(id, spec, nodes.map(|node| Node { region: Some(name.to_owned()), ..node }).collect())
        };
        let ids = cluster_ids(Uuid::new_v4);
        let (eastern, western) = (create(east, ids[0], of_east, NAMES[0])?, create(west, ids[1], of_west, NAMES[1])?);
        // Clients that follow the link have to be accepted by both, and to trust both.
        if western.spec.tls {
            let names = western.nodes.iter().map(|node| node.name);
            let created = tls::create_beside(west.root(), east.root(), western.cluster_id, names);
            created.map_err(|error| DevError::Other(format!("certificates: {error}")))?;
        }
        if western.spec.secure {
            secure::share(east.root(), west.root())?;
        }
        add_peer(east.root(), &eastern, NAMES[1], &western)?;
        add_peer(west.root(), &western, NAMES[0], &eastern)
    }

    fn brokers(&self) -> Result<Vec<Node>, DevError> {
        let [east, west] = &self.clusters;
        Ok([east.state()?, west.state()?].iter().flat_map(brokers).cloned().collect())
    }

    fn wan_process(&self) -> Option<ProcessId> {
        self.record().ok()?.wan.filter(|process| process.state() != ProcessState::Gone)
    }

    /// Starts the process with the proxies unless it runs, and waits until they listen.
    pub fn start_wan(&self) -> Result<(), DevError> {
        if self.wan_process().is_some() {
            return Ok(());
        }
        for broker in self.brokers()? {
            let port = proxy_port(&broker);
            ports::probe(HOST, port).map_err(|error| DevError::PortTaken(port, broker.name, error))?;
        }
        self.remove(APPLIED)?;
        let root = self.root().to_string_lossy();
        let process =
            process::spawn(self.place.program(), &["dev", "wan", "--serve", "--data-dir", &root], &self.file(LOG));
        let wan = Some(process.map_err(DevError::io("cannot start the WAN"))?);
        self.write(RECORD, &Record { wan, ..self.record()? })?;
        self.await_conditions(self.conditions()?)
    }

    pub fn conditions(&self) -> Result<Conditions, DevError> {
        self.read(WANTED)
    }

    /// Changes the WAN. If it runs, the new conditions hold when this returns.
    pub fn set_conditions(&self, conditions: Conditions) -> Result<(), DevError> {
        self.write(WANTED, &conditions)?;
        if self.wan_process().is_some() { self.await_conditions(conditions) } else { Ok(()) }
    }

    fn await_conditions(&self, wanted: Conditions) -> Result<(), DevError> {
        let deadline = Instant::now() + limits::DEV_READY_TIMEOUT;
        while self.read::<Conditions>(APPLIED).ok() != Some(wanted) {
            if self.wan_process().is_none() || Instant::now() > deadline {
                return Err(DevError::NotReady(format!("the WAN does not run; see {}", self.file(LOG).display())));
            }
            std::thread::sleep(limits::POLL_INTERVAL);
        }
        Ok(())
    }

    /// Runs the proxies in this process, until it is killed or the regions' files are gone.
    pub(super) async fn serve_wan(&self) -> Result<(), DevError> {
        let mut wan = Wan::new(self.conditions()?);
        for broker in self.brokers()? {
            let [from, to] =
                [proxy_port(&broker), wan_port(&broker)].map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
            wan.forward(from, to).await.map_err(DevError::io(from))?;
        }
        loop {
            self.write(APPLIED, &wan.conditions())?;
            while self.conditions()? == wan.conditions() {
                tokio::time::sleep(limits::DEV_WAN_POLL_INTERVAL).await;
            }
            wan.set(self.conditions()?);
        }
    }

    /// It has no state, so it is killed.
    pub(super) fn stop_wan(&self) -> Result<(), DevError> {
        let Some(process) = self.wan_process() else { return Ok(()) };
        process.signal(Signal::KILL).map_err(DevError::io("cannot stop the WAN"))?;
        super::cluster::wait_until_gone([&process]);
        Ok(())
    }

    /// The number of nodes that run.
    pub fn running(&self) -> Result<usize, DevError> {
        self.clusters.iter().map(Cluster::running).sum()
    }

    /// Stops both clusters and the WAN. Nodes that do not stop in time are killed, and returned.
    pub fn stop(&self) -> Result<Vec<NodeName>, DevError> {
        let [east, west] = &self.clusters;
        let (eastern, western) = std::thread::scope(|scope| {
            let western = scope.spawn(|| west.stop());
            (east.stop(), western.join().expect("stopping a cluster does not panic"))
        });
        self.stop_wan()?;
        Ok([eastern?, western?].concat())
    }

    /// Kills all processes, and deletes the files of the regions. Other files in their folder are kept.
    pub fn purge(&self) -> Result<(), DevError> {
        self.stop_wan()?;
        for cluster in &self.clusters {
            match cluster.purge() {
                Ok(()) | Err(DevError::NoCluster(_)) => {}
                Err(error) => return Err(error),
            }
        }
        for name in [LOG, APPLIED, WANTED, RECORD] {
            self.remove(&format!("{name}.new"))?;
            self.remove(name)?;
        }
        if std::fs::read_dir(self.root()).is_ok_and(|mut entries| entries.next().is_none()) {
            std::fs::remove_dir(self.root()).map_err(DevError::io(self.root().display()))?;
        }
        Ok(())
    }
}

/// `spec` with the ports that begin at the next hundred after its own.
fn western(spec: &Spec) -> Result<Spec, DevError> {
    let span = (u64::from(spec.brokers) / 10 + 2) * 100;
    match u16::try_from(u64::from(spec.port_base) + 2 * span) {
        Ok(_) => Ok(Spec { port_base: spec.port_base + span as u16, ..spec.clone() }),
        Err(_) => {
            let highest = u64::from(u16::MAX).saturating_sub(2 * span);
            Err(DevError::Usage(format!("--port-base is {}, allowed: 1024 to {highest}", spec.port_base)))
        }
    }
}

fn brokers(state: &State) -> impl Iterator<Item = &Node> {
    state.nodes.iter().filter(|node| node.name.role == Role::Broker)
}

/// Where a broker listens for the other cluster.
fn wan_port(broker: &Node) -> u16 {
    broker.metrics_port + 1
}

/// Where the other cluster is told to find it.
fn proxy_port(broker: &Node) -> u16 {
    broker.metrics_port + 2
}

/// Adds the listener for the peer, and the peer itself, to the configuration of each broker. Settings from `-X` stay.
fn add_peer(root: &Path, state: &State, peer: &str, of_peer: &State) -> Result<(), DevError> {
    for broker in brokers(state) {
        let path = broker.config_file(root);
        let text = std::fs::read_to_string(&path).map_err(DevError::io(path.display()))?;
        let mut table: toml::Table =
            toml::from_str(&text).map_err(|error| DevError::Other(format!("{}: {error}", path.display())))?;
        // The listener is secured like the one for applications.
        let is_security = |key: &&str| key.starts_with("tls.") || *key == "authentication";
        let copied = |(key, value): (&String, &toml::Value)| {
            Some((format!("listener.wan.{}", key.strip_prefix("client.").filter(is_security)?), value.clone()))
        };
        let mut added: Vec<(String, toml::Value)> = table.iter().filter_map(copied).collect();
        added.push(("listener.wan.listen".to_owned(), format!("{HOST}:{}", wan_port(broker)).into()));
        added.push(("listener.wan.advertise".to_owned(), format!("{HOST}:{}", proxy_port(broker)).into()));
        added.extend(peer_keys(root, of_peer).into_iter().map(|(key, value)| (format!("peer.{peer}.{key}"), value)));
        for (key, value) in added {
            table.entry(key).or_insert(value);
        }
        let header = text.lines().next().unwrap_or_default();
        std::fs::write(&path, format!("{header}\n{table}")).map_err(DevError::io(path.display()))?;
    }
    Ok(())
}

/// How the brokers in `root` reach their peer, and log in there.
fn peer_keys(root: &Path, peer: &State) -> Vec<(&'static str, toml::Value)> {
    let path = |path: PathBuf| toml::Value::from(path.to_string_lossy().into_owned());
    let bootstrap: Vec<String> = brokers(peer).map(|broker| format!("{HOST}:{}", proxy_port(broker))).collect();
    let mut keys = vec![("bootstrap", toml::Value::from(bootstrap))];
    let files = tls::client(root);
    if peer.spec.secure {
        let password = path(secure::password_file(root, secure::LINK));
        keys.extend([("tls.ca", path(files.ca)), ("user", secure::LINK.into()), ("password.file", password)]);
    } else if peer.spec.tls {
        keys.extend([("tls.ca", path(files.ca)), ("tls.cert", path(files.cert)), ("tls.key", path(files.key))]);
    }
    keys
}

/// Draws the ids of two clusters whose producer ids differ, since `link create` refuses others.
fn cluster_ids(mut draw: impl FnMut() -> Uuid) -> [Uuid; 2] {
    let cluster =
        |cluster_id| ClusterImage { cluster_id, metadata_version: METADATA_VERSION_MAX, ..ClusterImage::default() };
    loop {
        let ids = [draw(), draw()];
        if cluster(ids[0]).producer_prefix() != cluster(ids[1]).producer_prefix() {
            return ids;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dev::layout::Layout;
    use std::collections::BTreeSet;

    fn spec(brokers: u32, port_base: u16) -> Spec {
        let (layout, settings) = (Some(Layout::TwoRegions), Vec::new());
        Spec { controllers: 1, brokers, dcs: 1, layout, port_base, settings, tls: true, secure: true }
    }

    fn state(spec: Spec) -> State {
        State::new(Uuid::new_v4(), spec.clone(), spec.nodes(Uuid::new_v4).expect("in range"))
    }

    #[test]
    fn no_port_is_used_twice() {
        for count in [3, 9, 10, limits::DEV_BROKERS_MAX] {
            let east = spec(count, limits::DEV_PORT_BASE);
            let states = [state(western(&east).expect("in range")), state(east)];
            let mut ports: Vec<u16> = states.iter().flat_map(|state| &state.nodes).flat_map(Node::ports).collect();
            ports.extend(states.iter().flat_map(brokers).flat_map(|broker| [wan_port(broker), proxy_port(broker)]));
            assert_eq!(ports.iter().collect::<BTreeSet<_>>().len(), ports.len(), "{count} brokers");
        }
        assert!(western(&spec(3, 65_200)).is_err_and(|error| error.to_string().contains("allowed: 1024 to 65135")));
    }

    #[test]
    fn brokers_reach_each_other_only_through_the_proxies_and_have_to_log_in() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let east = state(spec(1, limits::DEV_PORT_BASE));
        let (west, broker) = (state(western(&east.spec).expect("in range")), &east.nodes[1]);
        std::fs::create_dir(broker.folder(dir.path())).expect("writable");
        let (path, text) = (
            broker.config_file(dir.path()),
            crate::dev::layout::config_text(dir.path(), &east.spec, &east.nodes, broker),
        );
        std::fs::write(&path, text).expect("writable");
        add_peer(dir.path(), &east, "west", &west).expect("writable");
        let table: toml::Table = toml::from_str(&std::fs::read_to_string(path).expect("readable")).expect("TOML");
        assert_eq!(table["listener.wan.listen"].as_str(), Some("127.0.0.1:19203"));
        assert_eq!(table["listener.wan.advertise"].as_str(), Some("127.0.0.1:19204"));
        assert_eq!(table["peer.west.bootstrap"][0].as_str(), Some("127.0.0.1:19404"));
        assert_eq!(table["peer.west.user"].as_str(), Some("link"));
        for key in ["authentication", "tls.cert", "tls.key"] {
            assert_eq!(table[&format!("listener.wan.{key}")], table[&format!("client.{key}")]);
        }
    }

    #[test]
    fn regions_with_the_same_producer_ids_are_drawn_again() {
        let mut drawn = [1, 1, 1, 2].map(Uuid::from_u128).into_iter();
        assert_eq!(cluster_ids(|| drawn.next().expect("the second pair differs")), [1, 2].map(Uuid::from_u128));
    }
}
