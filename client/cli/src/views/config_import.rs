//! The view of what becomes of each property in a Kafka broker's `server.properties`. It contains only the values of properties that
//! are settings of the cluster, because others may be passwords.

use super::as_object;
use client_core::admin::wire;
use client_core::{Admin, Error};
use protocol::metadata::configs::AUTHORIZATION_KEYS;
use protocol::metadata::properties::{self, Outcome, Properties};
use serde::Serialize;
use std::collections::BTreeMap;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImportOptions {
    /// Properties to leave out.
    pub skip: Vec<String>,
    /// Whether to import the settings of authorization too.
    pub with_authorization: bool,
    pub dry_run: bool,
}

/// `config import`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ConfigImport {
    pub dry_run: bool,
    /// The metadata batch that set the configs; `None` while nothing has been changed.
    pub batch_no: Option<u64>,
    /// The configs that the import sets.
    #[serde(serialize_with = "as_object")]
    pub set: Vec<(String, String)>,
    pub properties: Vec<Property>,
    pub different_defaults: Vec<DifferentDefault>,
    /// All configs of the cluster before the import.
    #[serde(skip)]
    pub before: BTreeMap<String, String>,
}

impl ConfigImport {
    pub fn new(file: &Properties, options: &ImportOptions, before: BTreeMap<String, String>) -> Self {
        // Skipped properties are removed first, so that they do not override others.
        let (skipped, kept): (Properties, Properties) =
            file.clone().into_iter().partition(|(name, _)| options.skip.contains(name));
        let mut rows: Vec<Property> = skipped.keys().map(|name| Property::skipped(name)).collect();
        let outcomes = properties::translate(&kept);
        rows.extend(outcomes.iter().map(|(name, outcome)| Property::new(name, outcome, options, &before)));
        let imported = rows.iter().filter(|row| matches!(row.group, Category::Same | Category::Renamed));
        let set = imported.filter_map(|row| Some((row.key?.to_owned(), row.value.clone()?))).collect();
        let different_defaults = properties::defaults(file).into_iter().filter_map(|default| {
            let here = before.get(default.key).filter(|here| **here != default.value)?.clone();
            Some(DifferentDefault { property: default.property, key: default.key, kafka: default.value, here })
        });
        let different_defaults = different_defaults.collect();
        Self { dry_run: options.dry_run, batch_no: None, set, properties: rows, different_defaults, before }
    }

    /// Plans the import, and changes nothing.
    pub async fn gather(admin: &Admin, file: &Properties, options: &ImportOptions) -> Result<Self, Error> {
        let before = admin.describe_configs(wire::ResourceKind::ResourceCluster, "").await?.entries;
        Ok(Self::new(file, options, before.into_iter().map(|entry| (entry.key, entry.value)).collect()))
    }
}

/// What becomes of a property. Reports list the categories in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Category {
    /// It is imported under the same name.
    Same,
    /// It is imported under another name.
    Renamed,
    /// It could lock the operator out, and is imported only with [`ImportOptions::with_authorization`].
    HeldBack,
    /// It is skipped, overridden by another property, or applies to single topics.
    LeftOut,
    /// It belongs in the configuration file of each node.
    NodeFile,
    /// Seawall has nothing that corresponds to it.
    NoMeaning,
    /// It is not a property of Apache Kafka.
    Unknown,
    /// Its value cannot be used.
    Refused,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Property {
    pub property: String,
    pub group: Category,
    /// The config that the property corresponds to. `value` and `before` are present if this is.
    pub key: Option<&'static str>,
    pub value: Option<String>,
    pub before: Option<String>,
    pub note: String,
}

impl Property {
    fn skipped(name: &str) -> Self {
        let (property, note) = (name.to_owned(), "--skip".to_owned());
        Self { property, group: Category::LeftOut, key: None, value: None, before: None, note }
    }

    fn new(name: &str, outcome: &Outcome, options: &ImportOptions, before: &BTreeMap<String, String>) -> Self {
        let is_held_back = |key: &str| AUTHORIZATION_KEYS.contains(&key) && !options.with_authorization;
        let (group, setting) = match outcome {
            Outcome::Sets { key, value } if is_held_back(key) => (Category::HeldBack, Some((*key, value.clone()))),
            Outcome::Sets { key, value } if *key == name => (Category::Same, Some((*key, value.clone()))),
            Outcome::Sets { key, value } => (Category::Renamed, Some((*key, value.clone()))),
            Outcome::Overridden { .. } | Outcome::OfTopics { .. } => (Category::LeftOut, None),
            Outcome::Refused(_) => (Category::Refused, None),
            Outcome::InNodeFile(_) => (Category::NodeFile, None),
            Outcome::NoMeaning(_) => (Category::NoMeaning, None),
            Outcome::Unknown => (Category::Unknown, None),
        };
        // If a line lacks its continuation backslash, the rest of a password or key is parsed as the name of a property.
        let is_name = name.contains('.') && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b));
        let is_safe = is_name || group != Category::Unknown;
        let property = if is_safe { name } else { "(hidden: it may be a part of a secret)" };
        let note = match outcome {
            Outcome::InNodeFile(keys) => (*keys).to_owned(),
            Outcome::Unknown => String::new(),
            other => other.reason(),
        };
        let (key, value) = setting.unzip();
        let before = key.map(|key| before.get(key).cloned().unwrap_or_default());
        Self { property: property.to_owned(), group, key, value, before, note }
    }
}

/// A property that the file leaves out, and whose default in Kafka differs from the cluster's value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DifferentDefault {
    pub property: &'static str,
    pub key: &'static str,
    pub kafka: String,
    pub here: String,
}
