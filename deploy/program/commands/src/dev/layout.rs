//! The nodes of a dev cluster with their data centres, ports, files and configuration. Pure. Both roles are spread evenly over the data
//! centres, so that three controllers in three data centres survive the loss of any one. A [`Layout`] also gives them racks.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub use crate::node::{NodeName, Role};

use super::error::DevError;
use crate::limits;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use uuid::Uuid;

/// The size and the settings of a dev cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spec {
    pub controllers: u32,
    pub brokers: u32,
    /// Number of simulated data centres.
    pub dcs: u32,
    /// The layout that the numbers above come from, if one was named.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub layout: Option<Layout>,
    /// The ports of all nodes follow this one.
    pub port_base: u16,
    /// Settings from `-X`, in addition to those that `seawall dev` chooses.
    pub settings: Vec<Setting>,
    pub tls: bool,
    /// Clients have to log in, and ACLs say what they may do.
    #[serde(default)]
    pub secure: bool,
}

/// The layouts of docs/operations/layout.md, in which each data centre with brokers has two racks, and that of docs/operations/links.md.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub enum Layout {
    /// Three data centres, each with one controller and two brokers
    #[value(name = "3dc")]
    #[serde(rename = "3dc")]
    Three,
    /// Two data centres, each with two controllers and two brokers, and a third site with one controller
    #[value(name = "2.5dc")]
    #[serde(rename = "2.5dc")]
    TwoAndAHalf,
    /// Two data centres, each with two controllers and two brokers
    #[value(name = "2dc")]
    #[serde(rename = "2dc")]
    Two,
    /// Two linked clusters, east and west, each with one controller and three brokers, and a slow WAN between them
    #[value(name = "2regions")]
    #[serde(rename = "2regions")]
    TwoRegions,
}

impl Layout {
    /// Its name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Three => "3dc",
            Self::TwoAndAHalf => "2.5dc",
            Self::Two => "2dc",
            Self::TwoRegions => "2regions",
        }
    }

    /// How many controllers, brokers and data centres each of its clusters has.
    pub fn size(self) -> (u32, u32, u32) {
        match self {
            Self::Three => (3, 6, 3),
            Self::TwoAndAHalf => (5, 4, 3),
            Self::Two => (4, 4, 2),
            Self::TwoRegions => (1, 3, 1),
        }
    }

    /// The data centre and the rack of a node, both counted from 1.
    pub(crate) fn place(self, name: NodeName) -> (u32, u32) {
        let index = name.id - 1;
        match (self, name.role) {
            (Self::Three, _) => (index % 3 + 1, index / 3 + 1),
            (Self::TwoAndAHalf, Role::Controller) if name.id == 5 => (3, 1),
            (Self::TwoAndAHalf | Self::Two, _) => (index % 2 + 1, index / 2 % 2 + 1),
            (Self::TwoRegions, _) => (1, 1),
        }
    }
}

/// A setting for all nodes or those of one role, written `[controller:|broker:]KEY=VALUE`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setting {
    /// Its role; None for both.
    pub role: Option<Role>,
    pub key: String,
    pub value: String,
}

impl FromStr for Setting {
    type Err = DevError;

    fn from_str(text: &str) -> Result<Self, DevError> {
        let (role, rest) = match text.split_once(':') {
            Some(("controller", rest)) => (Some(Role::Controller), rest),
            Some(("broker", rest)) => (Some(Role::Broker), rest),
            _ => (None, text),
        };
        let (key, value) = rest.split_once('=').ok_or_else(|| {
            let allowed = "KEY=VALUE, controller:KEY=VALUE or broker:KEY=VALUE";
            DevError::Usage(format!("-X {text:?}, allowed: {allowed}"))
        })?;
        Ok(Self { role, key: key.trim().to_owned(), value: value.trim().to_owned() })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    #[serde(flatten)]
    pub name: NodeName,
    /// Its region, unless that is `local`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// Data centre, such as `dc1`.
    pub dc: String,
    /// Rack, such as `r2`. Without a layout there is only `r1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rack: Option<String>,
    pub directory: Uuid,
    /// Port for clients; controllers also use it between each other.
    pub port: u16,
    /// Port for other nodes; only brokers have it.
    pub internal_port: Option<u16>,
    pub metrics_port: u16,
    /// Whether clients and other nodes reach it through a proxy, as in a drill.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_proxied: bool,
    /// Its IP address, if a test runs it in a network namespace of its own. Otherwise that is [`HOST`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
}

pub const HOST: &str = "127.0.0.1";

/// How far the port of a proxy is above the port that it stands for: within the ten ports of a node, and after those that it uses itself.
const PROXY_OFFSET: u16 = 5;

/// Where a broker serves clients, and where they are told to find it.
pub const ADDRESS_KEYS: [&str; 2] = ["client.listen", "client.advertise"];

impl Node {
    fn at(&self, port: u16) -> String {
        format!("{}:{port}", self.host.as_deref().unwrap_or(HOST))
    }

    /// `HOST:PORT` for clients.
    pub fn address(&self) -> String {
        self.at(self.advertised(self.port))
    }

    /// The port at which others are told to find one of its ports.
    pub fn advertised(&self, port: u16) -> u16 {
        if self.is_proxied { port + PROXY_OFFSET } else { port }
    }

    /// `HOST:PORT` for metrics and readiness.
    pub fn metrics(&self) -> String {
        self.at(self.metrics_port)
    }

    /// `REGION/DC/RACK`.
    pub fn locality(&self) -> String {
        format!("{}/{}/{}", self.region.as_deref().unwrap_or("local"), self.dc, self.rack.as_deref().unwrap_or("r1"))
    }

    /// The port for clients that the layout gives it. The last broker may have Kafka's port instead.
    pub fn usual_port(&self) -> u16 {
        self.internal_port.unwrap_or(self.metrics_port) - 1
    }

    pub fn ports(&self) -> Vec<u16> {
        [Some(self.port), self.internal_port, Some(self.metrics_port)].into_iter().flatten().collect()
    }

    /// Its folder, with its configuration, log and data.
    pub fn folder(&self, root: &Path) -> PathBuf {
        root.join(self.name.to_string())
    }

    pub fn data_dir(&self, root: &Path) -> PathBuf {
        self.folder(root).join("data")
    }

    pub fn config_file(&self, root: &Path) -> PathBuf {
        self.folder(root).join("node.toml")
    }

    pub fn log_file(&self, root: &Path) -> PathBuf {
        self.folder(root).join("process.log")
    }
}

impl Spec {
    fn check(&self) -> Result<(), DevError> {
        let wrong = |field: &str, value: u32, limit: &str| {
            Err(DevError::Usage(format!("{field} is {value}, allowed: {limit}")))
        };
        let range = |field: &str, value: u32, max: u32| match value {
            value if (1..=max).contains(&value) => Ok(()),
            value => wrong(field, value, &format!("1 to {max}")),
        };
        range("--controllers", self.controllers, limits::DEV_CONTROLLERS_MAX)?;
        range("--brokers", self.brokers, limits::DEV_BROKERS_MAX)?;
        range("--dcs", self.dcs, self.controllers.max(self.brokers))?;
        if self.dcs == 2 && self.controllers > 1 && self.controllers % 2 == 1 {
            let limit =
                "1, or at least 3, or an even number of --controllers; else one data centre has the majority of them";
            return wrong("--dcs", 2, limit);
        }
        let highest = u64::from(self.port_base) + 100 + 10 * u64::from(self.brokers) + 2;
        if self.port_base < 1024 || highest > u64::from(u16::MAX) {
            let limit = format!("1024 to {}", u64::from(u16::MAX) - (highest - u64::from(self.port_base)));
            return wrong("--port-base", self.port_base.into(), &limit);
        }
        Ok(())
    }

    /// The nodes, controllers first. `fresh` makes ids for their directories. Errors: a number is out of range.
    pub fn nodes(&self, mut fresh: impl FnMut() -> Uuid) -> Result<Vec<Node>, DevError> {
        self.check()?;
        let dc = |name: NodeName| self.layout.map_or((name.id - 1) % self.dcs + 1, |layout| layout.place(name).0);
        let offset = |id: u32, base: u16| self.port_base + base + 10 * u16::try_from(id).unwrap_or(u16::MAX / 20);
        let controllers = (1..=self.controllers).map(|id| (NodeName::controller(id), offset(id, 0)));
        let brokers = (1..=self.brokers).map(|id| (NodeName::broker(id), offset(id, 100)));
        let node = |(name, port): (NodeName, u16)| Node {
            name,
            region: None,
            dc: format!("dc{}", dc(name)),
            rack: self.layout.map(|layout| format!("r{}", layout.place(name).1)),
            directory: fresh(),
            port,
            internal_port: (name.role == Role::Broker).then_some(port + 1),
            metrics_port: if name.role == Role::Broker { port + 2 } else { port + 1 },
            is_proxied: false,
            host: None,
        };
        Ok(controllers.chain(brokers).map(node).collect())
    }
}

/// The addresses that clients connect to first: those of all brokers.
pub fn bootstrap(nodes: &[Node]) -> Vec<String> {
    nodes.iter().filter(|node| node.name.role == Role::Broker).map(Node::address).collect()
}

/// The controllers, as in the config `voters`.
pub fn voters(nodes: &[Node]) -> Vec<String> {
    let controllers = nodes.iter().filter(|node| node.name.role == Role::Controller);
    controllers.map(|n| format!("{}@{}@{}#{}", n.name.id, n.address(), n.locality(), n.directory)).collect()
}

/// The command that runs a node. Its configuration file has the usual port.
pub fn arguments(root: &Path, node: &Node) -> Vec<String> {
    let config = node.config_file(root).to_string_lossy().into_owned();
    let mut arguments = vec![node.name.role.to_string(), "--config".to_owned(), config];
    if node.port != node.usual_port() {
        for key in ADDRESS_KEYS {
            arguments.extend(["-X".to_owned(), format!("{key}={}", node.address())]);
        }
    }
    arguments
}

pub fn config_text(root: &Path, spec: &Spec, nodes: &[Node], node: &Node) -> String {
    let mut table = toml::Table::new();
    let mut set = |key: &str, value: toml::Value| table.insert(key.to_owned(), value);
    let path = |path: PathBuf| toml::Value::from(path.to_string_lossy().into_owned());
    set("node.id", node.name.id.into());
    set("node.locality", node.locality().into());
    set("data.dir", path(node.data_dir(root)));
    set("metrics.listen", node.metrics().into());
    match node.name.role {
        Role::Controller => {
            set("listen", node.at(node.port).into());
            set("advertise", node.address().into());
            set("voters", voters(nodes).into());
        }
        Role::Broker => {
            let internal = node.internal_port.unwrap_or_default();
            set("client.listen", node.at(node.port).into());
            set("client.advertise", node.address().into());
            set("internal.listen", node.at(internal).into());
            set("internal.advertise", node.at(node.advertised(internal)).into());
            let controllers = nodes.iter().filter(|node| node.name.role == Role::Controller);
            set("controllers", controllers.map(Node::address).collect::<Vec<_>>().into());
        }
    }
    if spec.tls {
        let (ca, cert, key) = super::tls::files(root, node.name);
        for (name, file) in [("ca", ca), ("cert", cert), ("key", key)] {
            if node.name.role == Role::Broker && !(spec.secure && name == "ca") {
                set(&format!("client.tls.{name}"), path(file.clone()));
            }
            set(&format!("tls.{name}"), path(file));
        }
        if node.name.role == Role::Broker && !spec.secure {
            set("client.tls.client.auth", "required".into());
        }
    }
    if spec.secure && node.name.role == Role::Broker {
        set("client.authentication", "scram-sha-512,scram-sha-256,plain".into());
    }
    for setting in spec.settings.iter().filter(|setting| setting.role.is_none_or(|role| role == node.name.role)) {
        set(&setting.key, setting.value.clone().into());
    }
    format!("# {} of a dev cluster, written by `seawall dev`\n{table}", node.name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn spec(controllers: u32, brokers: u32, dcs: u32) -> Spec {
        Spec {
            controllers,
            brokers,
            dcs,
            layout: None,
            port_base: limits::DEV_PORT_BASE,
            settings: vec![],
            tls: false,
            secure: false,
        }
    }

    fn nodes(spec: &Spec) -> Vec<Node> {
        let mut next = 0;
        let fresh = || {
            next += 1;
            Uuid::from_u128(next)
        };
        spec.nodes(fresh).expect("the spec is in range")
    }

    #[test]
    fn ports_and_directories_are_unique() {
        let nodes = nodes(&spec(9, 50, 3));
        let ports: BTreeSet<u16> = nodes.iter().flat_map(Node::ports).collect();
        assert_eq!(ports.len(), 9 * 2 + 50 * 3);
        assert!(nodes.iter().all(|node| node.port == node.usual_port()));
        assert_eq!(nodes.iter().map(|n| n.directory).collect::<BTreeSet<_>>().len(), 59);
    }

    #[test]
    fn ports_are_where_the_documentation_says() {
        let nodes = nodes(&spec(3, 3, 3));
        let broker = nodes.iter().find(|n| n.name == NodeName::broker(2)).expect("there are three");
        assert_eq!((broker.port, broker.internal_port, broker.metrics_port), (19210, Some(19211), 19212));
        assert_eq!((nodes[0].port, nodes[0].metrics_port), (19100, 19101));
        assert_eq!(bootstrap(&nodes).join(","), "127.0.0.1:19200,127.0.0.1:19210,127.0.0.1:19220");
        assert_eq!(voters(&nodes)[2], "3@127.0.0.1:19120@local/dc3/r1#00000000-0000-0000-0000-000000000003");
    }

    #[test]
    fn a_broker_with_another_port_than_usual_is_told_so() {
        let mut broker = nodes(&spec(1, 1, 1)).remove(1);
        assert_eq!(arguments(Path::new("/d"), &broker), ["broker", "--config", "/d/broker-1/node.toml"]);
        broker.port = 9092;
        let told = ["-X", "client.listen=127.0.0.1:9092", "-X", "client.advertise=127.0.0.1:9092"];
        assert_eq!(arguments(Path::new("/d"), &broker)[3..], told);
    }

    #[test]
    fn each_role_is_spread_over_the_data_centres() {
        let nodes = nodes(&spec(3, 5, 3));
        let of = |role| nodes.iter().filter(|n| n.name.role == role).map(|n| n.dc.as_str()).collect::<Vec<_>>();
        assert_eq!(of(Role::Controller), ["dc1", "dc2", "dc3"]);
        assert_eq!(of(Role::Broker), ["dc1", "dc2", "dc3", "dc1", "dc2"]);
    }

    #[test]
    fn the_layouts_are_those_of_the_manual() {
        let places = |layout: Layout, role| {
            let (controllers, brokers, dcs) = layout.size();
            let nodes = nodes(&Spec { layout: Some(layout), ..spec(controllers, brokers, dcs) });
            let of_role = nodes.iter().filter(|node| node.name.role == role);
            of_role.map(|node| node.locality().replace("local/", "")).collect::<Vec<_>>().join(" ")
        };
        let two_by_two = "dc1/r1 dc2/r1 dc1/r2 dc2/r2";
        assert_eq!(places(Layout::Three, Role::Controller), "dc1/r1 dc2/r1 dc3/r1");
        assert_eq!(places(Layout::Three, Role::Broker), "dc1/r1 dc2/r1 dc3/r1 dc1/r2 dc2/r2 dc3/r2");
        assert_eq!(places(Layout::TwoAndAHalf, Role::Controller), format!("{two_by_two} dc3/r1"));
        assert_eq!(places(Layout::TwoAndAHalf, Role::Broker), two_by_two);
        assert_eq!([Role::Controller, Role::Broker].map(|role| places(Layout::Two, role)), [two_by_two; 2]);
    }

    #[test]
    fn errors_name_the_option_and_its_limits() {
        for (bad, flag) in [(spec(10, 3, 3), "--controllers"), (spec(3, 0, 1), "--brokers"), (spec(3, 3, 4), "--dcs")] {
            let error = bad.check().expect_err("out of range").to_string();
            assert!(error.contains(flag) && error.contains("allowed: 1 to"), "{error}");
        }
        assert!(spec(3, 3, 2).check().expect_err("two controllers in one data centre").to_string().contains("--dcs"));
        assert!([spec(4, 3, 2), spec(1, 3, 2), spec(5, 3, 3)].iter().all(|good| good.check().is_ok()));
        let high = Spec { port_base: 65_500, ..spec(3, 3, 3) };
        assert!(high.check().expect_err("too high").to_string().contains("--port-base is 65500, allowed: 1024 to"));
    }

    #[test]
    fn settings_apply_to_their_role() {
        let settings = ["broker:shards=2", "max.inter.dc.rtt.ms=1"].map(|s| s.parse().expect("a setting")).to_vec();
        let spec = Spec { settings, ..spec(1, 1, 1) };
        let nodes = nodes(&spec);
        let text = |at: usize| config_text(Path::new("/d"), &spec, &nodes, &nodes[at]);
        assert!(!text(0).contains("shards") && text(0).contains("\"max.inter.dc.rtt.ms\" = \"1\""));
        assert!(text(1).contains("shards = \"2\"") && text(1).contains("controllers = [\"127.0.0.1:19100\"]"));
        toml::from_str::<toml::Table>(&text(0)).expect("it is TOML");
    }

    #[test]
    fn with_tls_each_node_has_a_certificate_and_clients_need_one() {
        let spec = Spec { tls: true, ..spec(1, 1, 1) };
        let nodes = nodes(&spec);
        let text = |at: usize| config_text(Path::new("/d"), &spec, &nodes, &nodes[at]);
        assert!(text(0).contains("\"tls.cert\" = \"/d/tls/controller-1.pem\"") && !text(0).contains("client.tls"));
        assert!(text(1).contains("\"tls.key\" = \"/d/tls/broker-1.key\""));
        assert!(text(1).contains("\"client.tls.client.auth\" = \"required\""));
    }
}
