//! Reads a setup that was made for Kafka: the variables of the images apache/kafka, confluentinc/cp-kafka and bitnami/kafka, and a
//! `server.properties`. What has no meaning here gets a note, without its value. What it would be unsafe to ignore is an error. Pure.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::kafka_listeners;
use super::plan::Machine;
use crate::config::Settings;
use protocol::metadata::properties::{self, Outcome, Properties};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// What Kafka's properties come to.
#[derive(Debug, Default)]
pub(super) struct KafkaSetup {
    /// Keys of the broker.
    pub(super) broker: Settings,
    /// Settings of the cluster.
    pub(super) cluster: BTreeMap<String, String>,
    pub(super) cluster_id: Option<Uuid>,
    /// What is ignored, for the log.
    pub(super) notes: Vec<String>,
}

/// Kafka's properties. It remembers which ones were asked for, so that all others can be reported.
#[derive(Debug, Default)]
pub(super) struct Given {
    values: Properties,
    /// The variable that set a property, unless it comes from the file.
    variables: BTreeMap<String, String>,
    used: BTreeSet<String>,
}

impl Given {
    fn new(file: Properties, variables: &BTreeMap<String, String>) -> Self {
        let mut given = Self { values: file, ..Self::default() };
        let mut variables: Vec<_> = variables.iter().filter(|(_, value)| !value.trim().is_empty()).collect();
        // If there are both, the one that only bitnami's image reads wins.
        variables.sort_by_key(|(name, _)| name.starts_with("KAFKA_CFG_"));
        for (name, value) in variables {
            let Some(property) = property_of(name) else { continue };
            given.values.insert(property.clone(), value.clone());
            given.variables.insert(property, name.clone());
        }
        given
    }

    /// The value of a property. An empty one counts as missing.
    pub(super) fn get(&mut self, name: &str) -> Option<String> {
        self.used.insert(name.to_owned());
        self.values.get(name).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
    }

    /// The items of a property that is a list.
    pub(super) fn list(&mut self, name: &str) -> Vec<String> {
        let value = self.get(name).unwrap_or_default();
        value.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
    }

    /// The value of the first of these properties that is set, and what the user calls that one.
    pub(super) fn first(&mut self, names: &[impl AsRef<str>]) -> Option<(String, String)> {
        let values: Vec<_> = names.iter().map(|name| self.get(name.as_ref())).collect();
        values.into_iter().zip(names).find_map(|(value, name)| Some((value?, self.source(name.as_ref()))))
    }

    /// What the user calls a property.
    pub(super) fn source(&self, name: &str) -> String {
        self.variables.get(name).map_or(name, String::as_str).to_owned()
    }
}

/// The property that a variable sets. One underscore stands for a dot, two for an underscore and three for a hyphen.
fn property_of(variable: &str) -> Option<String> {
    let name = variable.strip_prefix("KAFKA_CFG_").or(variable.strip_prefix("KAFKA_"));
    let name = name.or((variable == "CLUSTER_ID").then_some(variable))?;
    Some(name.to_ascii_lowercase().replace('_', ".").replace("...", "-").replace("..", "_"))
}

impl KafkaSetup {
    pub(super) fn read(file: Properties, machine: &Machine) -> Result<Self, String> {
        let (mut given, mut setup) = (Given::new(file, &machine.variables), Self::default());
        refuse_other_nodes(&mut given)?;
        setup.read_ids(&mut given);
        setup.read_directory(&mut given);
        kafka_listeners::read(&mut given, &machine.host_name, &mut setup)?;
        let mut unknown = Vec::new();
        for (name, outcome) in properties::translate(&given.values) {
            let source = given.source(name);
            match outcome {
                _ if given.used.contains(name) => {}
                Outcome::Sets { key, value } => drop(setup.cluster.insert(key.to_owned(), value)),
                Outcome::Refused(error) => return Err(format!("{} ({name} is set by {source})", error.message)),
                Outcome::InNodeFile(keys) => {
                    setup.notes.push(format!("ignored {source}: Seawall's keys for this are {keys}"))
                }
                Outcome::Unknown if given.variables.contains_key(name) || name.contains('.') => unknown.push(source),
                // Where a backslash is missing in the file, the rest of a password is read as a name.
                Outcome::Unknown => unknown.push("a line that is no property".to_owned()),
                other => setup.notes.push(format!("ignored {source}: {}", other.reason())),
            }
        }
        if !unknown.is_empty() {
            setup.notes.push(format!("ignored {}: not among the properties of Apache Kafka", unknown.join(", ")));
        }
        Ok(setup)
    }

    fn read_ids(&mut self, given: &mut Given) {
        match given.first(&["node.id", "broker.id"]) {
            Some((id, source)) if ["0", "-1"].contains(&id.as_str()) => {
                self.notes.push(format!("ignored {source}={id}: the ids of brokers begin at 1"));
            }
            Some((id, source)) => self.broker.set("node.id".to_owned(), id, source),
            None => {}
        }
        if let Some((id, source)) = given.first(&["cluster.id", "kraft.cluster.id"]) {
            // Kafka takes any text, and a single node works with any id.
            match protocol::cluster_id::parse(&id) {
                Ok(id) => self.cluster_id = Some(id),
                Err(error) => self.notes.push(format!("ignored {source}, so the cluster has a random id: {error}")),
            }
        }
    }

    fn read_directory(&mut self, given: &mut Given) {
        let Some((dirs, source)) = given.first(&["log.dirs", "log.dir"]) else { return };
        let first = dirs.split(',').next().unwrap_or_default().trim();
        if first != dirs {
            self.notes.push(format!("ignored all but the first directory in {source}: a broker has one, {first}"));
        }
        self.broker.set("data.dir".to_owned(), first.to_owned(), source);
    }
}

/// Refuses to be one of several nodes: each of them would be a cluster of its own, and clients would not notice.
fn refuse_other_nodes(given: &mut Given) -> Result<(), String> {
    let advice = "this command runs a cluster of one node. Remove the other nodes, or run `seawall controller` and `seawall broker`";
    for name in ["controller.quorum.voters", "controller.quorum.bootstrap.servers", "initial.controllers"] {
        let controllers = given.list(name).len();
        if controllers > 1 {
            return Err(format!("{} names {controllers} controllers, but {advice}", given.source(name)));
        }
    }
    let roles = given.list("process.roles");
    if !roles.is_empty() && !["broker", "controller"].iter().all(|role| roles.iter().any(|other| other == role)) {
        let (source, roles) = (given.source("process.roles"), roles.join(","));
        return Err(format!("{source} is {roles}, allowed: broker,controller, since {advice}"));
    }
    Ok(())
}
