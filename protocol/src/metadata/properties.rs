//! Translates the properties of a Kafka broker into Seawall's settings. `seawall config import`, `seawall config set` and the `KAFKA_*`
//! variables of `seawall standalone` all use this module, so that they agree.
//!
//! Values may be passwords, so only those that become settings of the cluster are ever returned.

pub mod file;
mod table;

pub use table::broker_name;

use super::configs::{self, Kind};
use super::record::ConfigResource;
use crate::error::{ApiError, ErrorCode};
use std::collections::BTreeMap;
use table::{Conversion, Synonym};

/// Properties by name.
pub type Properties = BTreeMap<String, String>;

/// The property with which Kafka switches ACLs on.
pub const AUTHORIZER: &str = "authorizer.class.name";

/// What becomes of a property.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// It gives a setting of the cluster this value. The setting may have another name and another unit.
    Sets { key: &'static str, value: String },
    /// Another property stands for the same setting and wins, as it does in Kafka.
    Overridden { by: &'static str },
    /// It stands for a setting that cannot have this value.
    Refused(ApiError),
    /// It belongs in the file of each node. The text names the keys.
    InNodeFile(&'static str),
    /// It has no meaning here. The text says why, or what to use instead.
    NoMeaning(&'static str),
    /// It is the name of a topic's config, which Kafka ignores among the properties of a broker.
    OfTopics { on_brokers: &'static str },
    /// It is no property of Apache Kafka: a misspelling, or one of a plugin or a vendor.
    Unknown,
}

impl Outcome {
    /// Why it sets nothing, in words. Empty if it does.
    pub fn reason(&self) -> String {
        match self {
            Self::Sets { .. } => String::new(),
            Self::Overridden { by } => format!("{by} takes precedence"),
            Self::Refused(error) => error.message.clone(),
            Self::InNodeFile(keys) => format!("in a node's file: {keys}"),
            Self::NoMeaning(why) => (*why).to_owned(),
            Self::OfTopics { on_brokers } => format!("Kafka's brokers ignore this name; theirs is {on_brokers}"),
            Self::Unknown => "not a property of Apache Kafka".to_owned(),
        }
    }
}

/// What becomes of each of these properties. No two of them set the same key.
pub fn translate(properties: &Properties) -> BTreeMap<&str, Outcome> {
    properties.iter().map(|(name, value)| (name.as_str(), outcome(name, value, properties))).collect()
}

/// The setting of the cluster that a property stands for.
pub fn setting(name: &str) -> Option<&'static str> {
    synonym(name).map(|synonym| synonym.key)
}

/// A default of Kafka, as a setting of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KafkaDefault {
    pub property: &'static str,
    pub key: &'static str,
    pub value: String,
}

/// The values that Kafka uses for the settings that these properties leave out.
pub fn defaults(properties: &Properties) -> Vec<KafkaDefault> {
    let given: Vec<&str> = properties.keys().filter_map(|name| setting(name)).collect();
    let left_out = table::DEFAULTS.iter().filter_map(|&(property, value)| {
        let synonym = synonym(property).filter(|synonym| !given.contains(&synonym.key))?;
        Some(KafkaDefault { property, key: synonym.key, value: convert(synonym, property, value).ok()? })
    });
    left_out.collect()
}

/// A setting that the cluster has under Kafka's name needs no row in the table.
fn synonym(name: &str) -> Option<Synonym> {
    let of_cluster = |key: &str| configs::definition(key).filter(|definition| definition.cluster);
    if let Some(synonym) = table::synonyms().find(|synonym| synonym.name == name) {
        // Seawall syncs every record by default, which meets any of Kafka's flush limits. Importing them would only weaken durability.
        return of_cluster(synonym.key).filter(|_| !name.starts_with(table::FLUSH)).map(|_| synonym);
    }
    let key = of_cluster(name).filter(|_| broker_name(name).is_none_or(|on_brokers| on_brokers == name))?.key;
    Some(Synonym { name: key, key, conversion: Conversion::None })
}

fn outcome(name: &str, value: &str, all: &Properties) -> Outcome {
    let Some(own) = synonym(name) else { return table::without_setting(name) };
    // Such settings are only stored, for tools that read them back.
    if let Some(why) = configs::definition(own.key).and_then(|definition| definition.doc.strip_prefix("No effect: ")) {
        return Outcome::NoMeaning(why);
    }
    let mut before = table::synonyms().filter(|other| other.key == own.key).take_while(|other| other.name != name);
    if let Some(winner) = before.find(|other| all.contains_key(other.name)) {
        return Outcome::Overridden { by: winner.name };
    }
    match convert(own, name, value) {
        Ok(value) => Outcome::Sets { key: own.key, value },
        Err(error) => Outcome::Refused(error),
    }
}

fn convert(synonym: Synonym, name: &str, written: &str) -> Result<String, ApiError> {
    let definition = configs::definition(synonym.key).expect("only synonyms of existing settings are converted");
    let written = written.trim();
    let refuse = |limit: String| {
        // A backslash at the end of a line makes the next line a part of the value.
        let is_secret = ["password", "secret"].iter().any(|word| written.to_ascii_lowercase().contains(word));
        ApiError::bad(ErrorCode::InvalidConfig, name, if is_secret { "(hidden)" } else { written }, limit)
    };
    let number = || written.parse::<i64>().map_err(|_| refuse("a whole number".to_owned()));
    let value = match synonym.conversion {
        Conversion::None => match definition.kind {
            Kind::Integer { .. } => number()?.to_string(),
            Kind::Word(["false", "true"]) => written.to_ascii_lowercase(),
            Kind::Word(_) | Kind::Text { .. } => written.to_owned(),
        },
        Conversion::List => written.split(',').map(str::trim).collect::<Vec<_>>().join(","),
        Conversion::Times(factor) => number()?.saturating_mul(factor).to_string(),
        Conversion::Retention(factor) => number()?.saturating_mul(factor).max(-1).to_string(),
        Conversion::Authorizer if written.is_empty() => "false".to_owned(),
        Conversion::Authorizer if table::ACL_AUTHORIZERS.contains(&written) => "true".to_owned(),
        Conversion::Authorizer => {
            return Err(refuse("one of Kafka's own authorizers: plugins do not run here".to_owned()));
        }
    };
    match configs::check(ConfigResource::Cluster, synonym.key, &value) {
        Ok(()) => Ok(value),
        Err(error) if name == synonym.key => Err(refuse(error.limit)),
        Err(error) => Err(refuse(format!("a value that converts to {}, which must be {}", synonym.key, error.limit))),
    }
}

#[cfg(test)]
mod tests;
