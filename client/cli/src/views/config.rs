//! Views of the configs of the cluster, a broker, a topic or a group, and of the result of changing them.

use super::deletion::Deletion;
use super::{as_object, each};
use client_core::admin::wire;
use client_core::{Admin, Error};
use serde::Serialize;

/// `config list`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ConfigList {
    pub configs: Vec<Config>,
}

impl ConfigList {
    /// `name` is empty for the cluster.
    pub async fn gather(admin: &Admin, kind: wire::ResourceKind, name: &str) -> Result<Self, Error> {
        Ok(Self { configs: each(&admin.describe_configs(kind, name).await?.entries) })
    }
}

/// The effective value of a config.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Config {
    pub key: String,
    pub value: String,
    /// Where the value is set.
    pub source: String,
    pub doc: String,
}

impl From<&wire::ConfigValue> for Config {
    fn from(config: &wire::ConfigValue) -> Self {
        let wire::ConfigValue { key, value, source, doc } = config.clone();
        Self { key, value, source, doc }
    }
}

/// `config set` and `config unset`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ConfigChange {
    pub dry_run: bool,
    pub batch_no: u64,
    #[serde(serialize_with = "as_object")]
    pub set: Vec<(String, String)>,
    pub unset: Vec<String>,
    /// What the change deletes, if anything.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deletes: Option<Deletion>,
}
