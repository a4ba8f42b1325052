//! The configuration of a single node, from all of its sources. A later one wins: defaults, a `server.properties`, `KAFKA_*`
//! variables, the configuration file, `SEAWALL_*` variables, `-X`, and the other options. Pure.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::kafka_setup::KafkaSetup;
use super::{LOOPBACK, StandaloneArgs};
use crate::config::{self, Settings};
use crate::limits::{KAFKA_PORT, STANDALONE_RTT_MS};
use protocol::metadata::configs::{self, definition};
use protocol::metadata::properties::Properties;
use protocol::metadata::record::ConfigResource;
use std::collections::BTreeMap;
use std::path::Path;
use uuid::Uuid;

/// Where compose files mount a volume for the data of Kafka's images. Data that went elsewhere would be lost with the container.
const KAFKA_VOLUMES: [&str; 6] = [
    "/var/lib/kafka/data",
    "/var/lib/kafka",
    "/bitnami/kafka",
    "/bitnami",
    "/tmp/kraft-combined-logs",
    "/tmp/kafka-logs",
];

/// Keys of a broker that only make sense between machines.
const BETWEEN_NODES: [&str; 5] = ["controllers", "tls.ca", "tls.cert", "tls.key", "tls.mode"];

/// What the configuration depends on besides the arguments.
#[derive(Debug, Default)]
pub(super) struct Machine {
    /// The environment.
    pub(super) variables: BTreeMap<String, String>,
    pub(super) host_name: String,
    /// Mount points.
    pub(super) mounts: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Plan {
    /// Keys of the broker. `data.dir` is the folder for both nodes.
    pub(super) broker: Settings,
    /// Settings of the cluster that were asked for.
    pub(super) cluster: BTreeMap<String, String>,
    /// None: that of the existing data, or a new one.
    pub(super) cluster_id: Option<Uuid>,
    /// None: that of the existing data, or 1.
    pub(super) broker_id: Option<u32>,
    /// What is ignored, for the log.
    pub(super) notes: Vec<String>,
}

impl Plan {
    /// `own`: Seawall's keys. `file`: Kafka's properties.
    pub(super) fn new(
        args: &StandaloneArgs,
        own: Settings,
        file: Properties,
        machine: &Machine,
    ) -> Result<Self, String> {
        let KafkaSetup { mut broker, mut cluster, cluster_id, notes } = KafkaSetup::read(file, machine)?;
        broker.extend(own);
        for (option, key, value) in [
            ("--data-dir", "data.dir", &args.data_dir),
            ("--listen", "client.listen", &args.listen),
            ("--advertise", "client.advertise", &args.advertise),
        ] {
            if let Some(value) = value {
                broker.set(key.to_owned(), value.clone(), option.to_owned());
            }
        }
        for (key, value) in broker.values.extract_if(.., |key, _| definition(key).is_some()).collect::<Vec<_>>() {
            let checked = configs::check(ConfigResource::Cluster, &key, &value);
            checked.map_err(|error| format!("{}{}", error.message, broker.source(&key)))?;
            cluster.insert(key, value);
        }
        if let Some(key) = BETWEEN_NODES.into_iter().find(|key| broker.values.contains_key(*key)) {
            let advice = "to join other nodes, run `seawall broker`";
            return Err(format!("a single node has no use for {key}{}; {advice}", broker.source(key)));
        }
        let broker_id = broker.values.get("node.id").and_then(|id| id.parse().ok());
        for (key, value) in defaults(&broker, args.container, machine)? {
            broker.values.entry(key.to_owned()).or_insert(value);
        }
        Ok(Self { broker, cluster, cluster_id, broker_id, notes })
    }

    /// The checked configurations of both nodes, if the controller listens at this address.
    pub(super) fn configs(
        &self,
        controller: &str,
    ) -> Result<(broker::config::Config, controller::config::Config), String> {
        let mut of_broker = self.broker.clone();
        of_broker.values.insert("controllers".to_owned(), controller.to_owned());
        let mut of_controller = self.broker.clone();
        of_controller
            .values
            .retain(|key, _| ["node.locality", "data.dir", "max.inter.dc.rtt.ms"].contains(&key.as_str()));
        let own = [("node.id", "1".to_owned()), ("listen", controller.to_owned()), ("metrics.listen", any_port())];
        of_controller.values.extend(own.map(|(key, value)| (key.to_owned(), value)));
        Ok((config::broker(&of_broker)?, config::controller(&of_controller)?))
    }
}

fn any_port() -> String {
    format!("{LOOPBACK}:0")
}

fn defaults(given: &Settings, is_container: bool, machine: &Machine) -> Result<Vec<(&'static str, String)>, String> {
    let (host, metrics) = if is_container { ("0.0.0.0", "0.0.0.0:9100".to_owned()) } else { (LOOPBACK, any_port()) };
    let listen = given.values.get("client.listen").cloned().unwrap_or_else(|| format!("{host}:{KAFKA_PORT}"));
    let mut defaults = vec![
        ("node.id", "1".to_owned()),
        ("node.locality", "local/dc1/r1".to_owned()),
        ("internal.listen", any_port()),
        ("metrics.listen", metrics),
        ("max.inter.dc.rtt.ms", STANDALONE_RTT_MS.to_string()),
    ];
    if let Some(("0.0.0.0" | "[::]", port)) = listen.rsplit_once(':') {
        defaults.push(("client.advertise", format!("localhost:{port}")));
    }
    defaults.push(("client.listen", listen));
    if !given.values.contains_key("data.dir") {
        defaults.push(("data.dir", data_dir(is_container, machine)?));
    }
    Ok(defaults)
}

fn data_dir(is_container: bool, machine: &Machine) -> Result<String, String> {
    if is_container {
        let mounted = KAFKA_VOLUMES.into_iter().find(|volume| machine.mounts.iter().any(|mount| mount == volume));
        return Ok(mounted.unwrap_or("/var/lib/seawall/standalone").to_owned());
    }
    let folder = |name: &str| machine.variables.get(name).filter(|path| Path::new(path).is_absolute());
    let data = folder("XDG_DATA_HOME").cloned().or_else(|| folder("HOME").map(|home| format!("{home}/.local/share")));
    let data = data.ok_or("neither XDG_DATA_HOME nor HOME is set; use --data-dir")?;
    Ok(format!("{data}/seawall/standalone"))
}

#[cfg(test)]
mod tests;
