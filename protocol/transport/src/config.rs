//! Reads the configuration of a node: texts by key, and the settings that controllers and brokers have in common.

use crate::tls::{Files, KeyPair, MinVersion, Mode};
use protocol::identity::NodeRole;
use protocol::locality::Locality;
use protocol::metadata::record::Endpoint;
use protocol::rpc::pb::common::v1 as wire;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;

type ReadValues = dyn Fn() -> Result<BTreeMap<String, String>, String> + Send + Sync;

/// Gives the values of a node's configuration as they are now, for the keys that may change while it runs.
#[derive(Clone)]
pub struct ConfigSource(Arc<ReadValues>);

impl fmt::Debug for ConfigSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ConfigSource")
    }
}

impl ConfigSource {
    /// A source that calls `read` each time.
    pub fn new(read: impl Fn() -> Result<BTreeMap<String, String>, String> + Send + Sync + 'static) -> Self {
        Self(Arc::new(read))
    }

    /// What `take` makes of the values, or what is wrong with the configuration. It may block.
    pub fn read<T, E: fmt::Display>(
        &self,
        take: impl FnOnce(&mut BTreeMap<String, String>) -> Result<T, E>,
    ) -> Result<T, String> {
        take(&mut (self.0)()?).map_err(|error| error.to_string())
    }
}

/// Why a configuration is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("config key {key:?} is unknown; keys of a {role} are {}", keys.join(", "))]
    UnknownKey { key: String, role: NodeRole, keys: &'static [&'static str] },
    #[error("config key {key} is missing: {what}")]
    Missing { key: &'static str, what: &'static str },
    #[error("config {key} is {value:?}, allowed: {limit}")]
    Invalid { key: &'static str, value: String, limit: String },
    /// An error in the settings of an additional listener, which has the same keys as the first listener under a
    /// different prefix.
    #[error("{}", error.to_string().replacen("client.", &format!("listener.{name}."), 1))]
    Listener { name: String, error: Box<ConfigError> },
    /// An error in the settings of another cluster, whose keys have its name in them.
    #[error("{0}")]
    Peer(String),
    /// An error in the settings of a store for backups, whose keys have its name in them.
    #[error("{0}")]
    Store(String),
}

impl ConfigError {
    /// The error for a value that cannot be read or is out of range.
    pub fn invalid(key: &'static str, value: &str, limit: impl Into<String>) -> Self {
        Self::Invalid { key, value: value.to_owned(), limit: limit.into() }
    }
}

/// The values of a configuration as they are written, by key. Items of lists are separated by commas.
#[derive(Debug)]
pub struct Values(BTreeMap<String, String>);

impl Values {
    /// Takes the configuration of a node whose role has only these keys.
    pub fn new(
        role: NodeRole,
        keys: &'static [&'static str],
        values: BTreeMap<String, String>,
    ) -> Result<Self, ConfigError> {
        match values.keys().find(|key| !keys.contains(&key.as_str())) {
            Some(key) => Err(ConfigError::UnknownKey { key: key.clone(), role, keys }),
            None => Ok(Self(values)),
        }
    }

    /// A value, if it is set.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    /// A value that has to be set. If it is not, the error says `what` is missing.
    pub fn required(&self, key: &'static str, what: &'static str) -> Result<&str, ConfigError> {
        self.get(key).ok_or(ConfigError::Missing { key, what })
    }

    /// A whole number.
    pub fn number(&self, key: &'static str, range: RangeInclusive<u64>, default: u64) -> Result<u64, ConfigError> {
        let Some(text) = self.get(key) else { return Ok(default) };
        match text.parse::<u64>() {
            Ok(number) if range.contains(&number) => Ok(number),
            _ => {
                let limit = format!("a whole number from {} to {}", range.start(), range.end());
                Err(ConfigError::invalid(key, text, limit))
            }
        }
    }

    /// `true` or `false`, which is the default.
    pub fn switch(&self, key: &'static str) -> Result<bool, ConfigError> {
        let text = self.get(key).unwrap_or("false");
        text.parse().map_err(|_| ConfigError::invalid(key, text, "true or false"))
    }

    /// `node.id`. `what`: see [`Values::required`].
    pub fn node_id(&self, what: &'static str) -> Result<u32, ConfigError> {
        let text = self.required("node.id", what)?;
        match text.parse::<u32>() {
            Ok(id) if id > 0 => Ok(id),
            _ => Err(ConfigError::invalid("node.id", text, format!("a whole number from 1 to {}", u32::MAX))),
        }
    }

    /// `node.locality`.
    pub fn locality(&self) -> Result<Locality, ConfigError> {
        let text = self.required("node.locality", "region/dc/rack")?;
        text.parse::<Locality>().map_err(|error| ConfigError::invalid("node.locality", text, error.to_string()))
    }

    /// `data.dir`.
    pub fn data_dir(&self) -> Result<PathBuf, ConfigError> {
        self.required("data.dir", "the formatted data directory").map(PathBuf::from)
    }

    /// An address to listen on.
    pub fn listen(&self, key: &'static str) -> Result<String, ConfigError> {
        let text = self.required(key, "the address to listen on, host:port (port 0 = any free one)")?;
        endpoint(key, text, 0).map(|_| text.to_owned())
    }

    /// The address that others connect to. None: the one that the node listens on.
    pub fn advertised(&self, key: &'static str) -> Result<Option<Endpoint>, ConfigError> {
        self.get(key).map(|text| endpoint(key, text, 1)).transpose()
    }

    /// The oldest TLS version that a key allows, if it is set.
    pub fn min_version(&self, key: &'static str) -> Result<Option<MinVersion>, ConfigError> {
        match self.get(key) {
            None => Ok(None),
            Some("1.3") => Ok(Some(MinVersion::Tls13)),
            Some("1.2") => Ok(Some(MinVersion::Tls12)),
            Some(other) => Err(ConfigError::invalid(key, other, "1.2 or 1.3")),
        }
    }

    /// The certificates for connections between nodes: either all three files are configured or none.
    pub fn node_tls(&self) -> Result<Option<Files>, ConfigError> {
        let min_version = self.min_version("tls.min.version")?.unwrap_or(MinVersion::Tls13);
        if ["tls.ca", "tls.cert", "tls.key", "tls.mode"].iter().all(|key| self.get(key).is_none()) {
            return Ok(None);
        }
        let mode = match self.get("tls.mode").unwrap_or("require") {
            "allow" => Mode::Allow,
            "prefer" => Mode::Prefer,
            "require" => Mode::Require,
            other => return Err(ConfigError::invalid("tls.mode", other, "allow, prefer or require")),
        };
        let what = "a PEM file; tls.ca, tls.cert and tls.key belong together";
        let file = |key| self.required(key, what).map(PathBuf::from);
        let pair = KeyPair { cert: file("tls.cert")?, key: file("tls.key")? };
        Ok(Some(Files { ca: Some(file("tls.ca")?), pair: Some(pair), min_version, mode }))
    }

    /// `storage`: whether unsynced bytes stay in memory, so that killing the process has the effect of a power loss. Test builds only.
    pub fn power_loss(&self) -> Result<bool, ConfigError> {
        match self.get("storage").unwrap_or("file") {
            "file" => Ok(false),
            "power-loss" => Ok(true),
            other => Err(ConfigError::invalid("storage", other, "file, or power-loss in test builds")),
        }
    }
}

/// Reads `host:port`. The host has to be one that controllers accept in a registration.
pub fn endpoint(key: &'static str, text: &str, least_port: u16) -> Result<Endpoint, ConfigError> {
    if let Some((scheme, _)) = text.split_once("://") {
        let limit = format!("host:port without {scheme}:// in front; TLS and logins have settings of their own");
        return Err(ConfigError::invalid(key, text, limit));
    }
    let wrong = || ConfigError::invalid(key, text, format!("host:port with a port from {least_port} to 65535"));
    let (host, port) = text.rsplit_once(':').ok_or_else(wrong)?;
    let port: u16 = port.parse().map_err(|_| wrong())?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    if host.is_empty() || port < least_port {
        return Err(wrong());
    }
    match Endpoint::try_from(wire::Endpoint { host: host.to_owned(), port: 1 }) {
        Ok(checked) => Ok(Endpoint { port, ..checked }),
        Err(_) => Err(ConfigError::invalid(key, text, "one host:port, where host is a host name or an IP address")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(written: &[(&str, &str)]) -> Values {
        Values(written.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect())
    }

    #[test]
    fn errors_name_key_value_and_limit() {
        let wrong = [
            ("node.id", "0"),
            ("node.locality", "eu"),
            ("listen", "9092"),
            ("advertise", "host:0"),
            ("shards", "x"),
            ("storage", "tape"),
            ("tls.min.version", "1.1"),
        ];
        let read = values(&wrong);
        let errors = [
            read.node_id("").err(),
            read.locality().err(),
            read.listen("listen").err(),
            read.advertised("advertise").err(),
            read.number("shards", 1..=64, 4).err(),
            read.power_loss().err(),
            read.node_tls().err(),
        ];
        for ((key, value), error) in wrong.into_iter().zip(errors) {
            let error = error.expect("the value is wrong").to_string();
            assert!(error.starts_with(&format!("config {key} is {value:?}, allowed: ")), "{error}");
        }
    }

    #[test]
    fn an_address_is_one_host_and_one_port_without_a_scheme() {
        for (text, said) in [
            ("PLAINTEXT://b1:9092", "without PLAINTEXT:// in front"),
            ("SASL_SSL://:9092", "without SASL_SSL:// in front"),
            ("https://b1", "without https:// in front"),
            ("b1:9092,b2:9092", "one host:port"),
            ("1@c1:9093", "one host:port"),
            ("${HOST}:9092", "one host:port"),
        ] {
            let error = endpoint("advertise", text, 0).expect_err(text).to_string();
            assert!(error.contains(said), "{error}");
        }
        for (text, host) in [("b_1.example:0", "b_1.example"), ("[::1]:0", "::1"), ("[fe80::1%2]:0", "fe80::1%2")] {
            assert_eq!(endpoint("listen", text, 0), Ok(Endpoint { host: host.to_owned(), port: 0 }));
        }
    }

    #[test]
    fn with_only_some_certificate_files_the_error_names_a_missing_one() {
        let all = [("tls.ca", "a"), ("tls.cert", "b"), ("tls.key", "c")];
        let files = values(&all).node_tls().expect("all files").expect("they are set");
        assert_eq!((files.ca, files.min_version), (Some("a".into()), MinVersion::Tls13));
        assert_eq!(values(&[]).node_tls(), Ok(None));
        for (given, missing) in [(&all[..2], "tls.key"), (&all[1..], "tls.ca"), (&all[..1], "tls.cert")] {
            let error = values(given).node_tls().expect_err("a file is missing");
            assert!(matches!(error, ConfigError::Missing { key, .. } if key == missing), "{error}");
        }
    }
}
