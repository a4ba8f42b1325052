//! Kafka's configs that stand for other settings: `flush.messages`, `flush.ms` and `unclean.leader.election.enable`.
//!
//! Brokers act only on `flush.policy`, `flush.interval.ms` and `unclean.recovery.policy`. When a client uses one of Kafka's names,
//! [`resolve`] stores the value under that name, so that it reads back as it was set, and changes those settings to match. If only the
//! settings are stored, [`MetadataImage::own_config`] shows them under Kafka's names.

use super::{NEVER, check, check_at, definition};
use crate::error::{ApiError, ErrorCode};
use crate::metadata::features::Feature;
use crate::metadata::image::MetadataImage;
use crate::metadata::names::TRANSACTIONS_TOPIC;
use crate::metadata::record::ConfigResource;
use std::collections::BTreeMap;

pub const FLUSH_MESSAGES: &str = "flush.messages";
pub const FLUSH_MS: &str = "flush.ms";
pub const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";
pub const FLUSH_POLICY: &str = "flush.policy";
pub const FLUSH_INTERVAL: &str = "flush.interval.ms";
pub const UNCLEAN_POLICY: &str = "unclean.recovery.policy";

/// The range of `flush.interval.ms`.
pub(super) const FLUSH_INTERVAL_MS: (i64, i64) = (10, 3_600_000);

/// Changes to the configs of one resource. None: the key is to be unset.
pub type Changes = BTreeMap<String, Option<String>>;

/// The settings that one of Kafka's names stands for. Empty for every other key.
pub fn stands_for(key: &str) -> &'static [&'static str] {
    match key {
        FLUSH_MESSAGES | FLUSH_MS => &[FLUSH_POLICY, FLUSH_INTERVAL],
        UNCLEAN_ELECTION => &[UNCLEAN_POLICY],
        _ => &[],
    }
}

/// Checks the changes that a client asks for, and adds those that follow from them. Errors: as [`check_at`], and `InvalidConfig` if two
/// of them contradict each other.
pub fn resolve(image: &MetadataImage, resource: ConfigResource, mut changes: Changes) -> Result<Changes, ApiError> {
    let version = image.cluster.metadata_version;
    for (key, value) in &mut changes {
        let Some(value) = value else {
            // Refuses a key that the resource cannot have.
            check(resource, key, definition(key).map_or("", |definition| definition.default))?;
            continue;
        };
        if let Some(definition) = definition(key) {
            *value = definition.normalized(value);
        }
        if fits_older_versions(key, value) {
            check(resource, key, value)?
        } else {
            check_at(version, resource, key, value)?
        }
    }
    let before = Before { image, resource };
    before.follow_flush(&mut changes)?;
    before.follow_unclean(&mut changes)?;
    if !Feature::KafkaConfigs.is_allowed_at(version) {
        changes.retain(|key, _| stands_for(key).is_empty());
    }
    Ok(changes)
}

/// Whether this is one of Kafka's names with a value that the settings express by themselves. It can then be set before the cluster is
/// able to store the name.
fn fits_older_versions(key: &str, value: &str) -> bool {
    match key {
        FLUSH_MESSAGES => value == "1" || value == NEVER,
        FLUSH_MS => value.parse::<i64>().is_ok_and(|ms| ms >= FLUSH_INTERVAL_MS.0),
        key => key == UNCLEAN_ELECTION,
    }
}

/// Values of `flush.policy` and `flush.interval.ms`. None: not set.
type Flush = (Option<&'static str>, Option<i64>);

/// The settings that guarantee at least what `flush.messages` and `flush.ms` ask for. Brokers do not count records between syncs, so any
/// limit on their number is met by syncing every record.
fn flush_settings_for(messages: Option<&str>, ms: Option<&str>) -> Flush {
    let limit = |value: Option<&str>| value?.parse::<i64>().ok().filter(|limit| *limit < i64::MAX);
    let (shortest, longest) = FLUSH_INTERVAL_MS;
    let interval = limit(ms).filter(|ms| *ms >= shortest).map(|ms| ms.min(longest));
    match (limit(messages), limit(ms), interval) {
        (None, None, _) => (None, None),
        (None, Some(_), Some(_)) => (Some("interval"), interval),
        _ => (Some("sync"), interval),
    }
}

/// How long a record may be in memory only, ms.
fn unsynced_ms(policy: &str, interval: i64) -> i64 {
    match policy {
        "sync" => 0,
        "interval" => interval,
        _ => i64::MAX,
    }
}

/// Adds a change that follows from one of Kafka's names, unless the client has asked for something else.
fn imply(changes: &mut Changes, key: &str, value: String, names: &str) -> Result<(), ApiError> {
    match changes.insert(key.to_owned(), Some(value.clone())) {
        Some(Some(asked)) if asked != value => {
            let limit = format!("{value}, which follows from {names} in the same request");
            Err(ApiError::bad(ErrorCode::InvalidConfig, key, asked, limit))
        }
        _ => Ok(()),
    }
}

/// A resource before the changes.
struct Before<'i> {
    image: &'i MetadataImage,
    resource: ConfigResource,
}

impl Before<'_> {
    fn stored(&self, key: &str) -> Option<&str> {
        self.image.configs.get(self.resource, key)
    }

    fn is_changed(&self, changes: &Changes, key: &str) -> bool {
        changes.get(key).is_some_and(|value| value.as_deref() != self.stored(key))
    }

    /// The value that a setting has unless the resource sets it.
    fn inherited(&self, key: &str) -> &str {
        let of_cluster = self.image.configs.get(ConfigResource::Cluster, key);
        let default = definition(key).map_or("", |definition| definition.default);
        of_cluster.filter(|_| self.resource != ConfigResource::Cluster).unwrap_or(default)
    }

    fn follow_unclean(&self, changes: &mut Changes) -> Result<(), ApiError> {
        match changes.get(UNCLEAN_ELECTION) {
            Some(Some(enabled)) => {
                let policy = if enabled == "true" { "longest" } else { "manual" };
                return imply(changes, UNCLEAN_POLICY, policy.to_owned(), UNCLEAN_ELECTION);
            }
            Some(None) => _ = changes.entry(UNCLEAN_POLICY.to_owned()).or_default(),
            None if self.is_changed(changes, UNCLEAN_POLICY) => _ = changes.insert(UNCLEAN_ELECTION.to_owned(), None),
            None => {}
        }
        Ok(())
    }

    fn follow_flush(&self, changes: &mut Changes) -> Result<(), ApiError> {
        const NAMES: [&str; 2] = [FLUSH_MESSAGES, FLUSH_MS];
        let asked = NAMES.map(|name| changes.get(name).cloned().flatten());
        if self.is_changed(changes, FLUSH_POLICY) || self.is_changed(changes, FLUSH_INTERVAL) {
            // Values that were stored under Kafka's names are now out of date.
            for name in NAMES {
                changes.entry(name.to_owned()).or_default();
            }
        }
        if changes.contains_key(FLUSH_POLICY) || changes.contains_key(FLUSH_INTERVAL) {
            let (policy, interval) = flush_settings_for(asked[0].as_deref(), asked[1].as_deref());
            let implied =
                [(FLUSH_POLICY, policy.map(str::to_owned)), (FLUSH_INTERVAL, interval.map(|ms| ms.to_string()))];
            let mut implied = implied.into_iter().filter_map(|(key, value)| Some((key, value?)));
            return implied.try_for_each(|(key, value)| imply(changes, key, value, "flush.messages and flush.ms"));
        }
        let own = |name| self.image.own_config(self.resource, name);
        let is_named = |name| changes.get(name).is_some_and(|value| value.is_some() || own(name).is_some());
        if !NAMES.into_iter().any(is_named) {
            return Ok(());
        }
        // The other name keeps its value, also if that was only shown so far. `os` says that neither has a limit.
        let is_os = self.stored(FLUSH_POLICY) == Some("os");
        let kept = |name| if is_os { self.stored(name) } else { own(name) }.map(str::to_owned);
        let [messages, ms] = NAMES.map(|name| changes.entry(name.to_owned()).or_insert_with(|| kept(name)).clone());
        let (policy, interval) = flush_settings_for(messages.as_deref(), ms.as_deref());
        // Tools copy Kafka's defaults from other clusters. Those values demand no syncs, so they never weaken a policy that somebody has
        // chosen.
        let sets_defaults = asked.iter().any(Option::is_some) && asked.iter().flatten().all(|value| value == NEVER);
        let is_stricter = !is_os && self.is_strengthened_by((policy, interval));
        if !sets_defaults || is_stricter {
            changes.insert(FLUSH_POLICY.to_owned(), policy.map(str::to_owned));
            changes.insert(FLUSH_INTERVAL.to_owned(), interval.map(|ms| ms.to_string()));
        }
        Ok(())
    }

    /// Whether records reach the disk sooner with these settings than at present.
    fn is_strengthened_by(&self, (policy, interval): Flush) -> bool {
        let ms = |text: &str| text.parse().unwrap_or(i64::MAX);
        let present = |key| self.stored(key).unwrap_or_else(|| self.inherited(key));
        let policy = policy.unwrap_or_else(|| self.inherited(FLUSH_POLICY));
        let interval = interval.unwrap_or_else(|| ms(self.inherited(FLUSH_INTERVAL)));
        unsynced_ms(policy, interval) < unsynced_ms(present(FLUSH_POLICY), ms(present(FLUSH_INTERVAL)))
    }
}

impl MetadataImage {
    /// The value that this very resource has for a key. For one of Kafka's names it may come from the settings that the name stands for.
    pub fn own_config(&self, resource: ConfigResource, key: &str) -> Option<&str> {
        let stored = |key: &str| self.configs.get(resource, key);
        let has_names = || stored(FLUSH_MESSAGES).is_some() || stored(FLUSH_MS).is_some();
        stored(key).or_else(|| match key {
            UNCLEAN_ELECTION => stored(UNCLEAN_POLICY).map(|policy| if policy == "longest" { "true" } else { "false" }),
            FLUSH_MESSAGES | FLUSH_MS if !has_names() => match (key, stored(FLUSH_POLICY)) {
                (_, Some("os")) => Some(NEVER),
                (FLUSH_MESSAGES, policy) => (policy == Some("sync")).then_some("1"),
                (_, Some("interval")) => self.config_value(resource, FLUSH_INTERVAL),
                (_, Some(_)) => stored(FLUSH_INTERVAL),
                (_, None) => {
                    stored(FLUSH_INTERVAL).filter(|_| self.config_value(resource, FLUSH_POLICY) == Some("interval"))
                }
            },
            _ => None,
        })
    }

    /// The value that overrides a topic's stored settings, where the cluster has a config under Kafka's name and Kafka's semantics are
    /// stricter.
    fn stricter_config(&self, resource: ConfigResource, key: &str) -> Option<&str> {
        let ConfigResource::Topic(topic) = resource else { return None };
        let own = |key: &str| self.configs.get(resource, key);
        match key {
            // A topic's `flush.ms` does not lift the cluster's limit on unsynced records.
            FLUSH_POLICY | FLUSH_MESSAGES => {
                let limit =
                    self.configs.get(ConfigResource::Cluster, FLUSH_MESSAGES).filter(|limit| *limit != NEVER)?;
                let has_only_ms =
                    own(FLUSH_MS).is_some() && own(FLUSH_MESSAGES).is_none() && own(FLUSH_POLICY) == Some("interval");
                has_only_ms.then_some(if key == FLUSH_POLICY { "sync" } else { limit })
            }
            // Kafka's default for topics never applies to the outcomes of transactions.
            UNCLEAN_POLICY | UNCLEAN_ELECTION => {
                self.configs.get(ConfigResource::Cluster, UNCLEAN_ELECTION)?;
                let inherits = self.topics.get(topic)?.name == TRANSACTIONS_TOPIC && own(UNCLEAN_POLICY).is_none();
                inherits.then_some(if key == UNCLEAN_POLICY { "manual" } else { "false" })
            }
            _ => None,
        }
    }

    /// The value in force as clients are shown it. Unlike [`Self::config_value`], it is right for Kafka's names, too.
    pub fn shown_config(&self, resource: ConfigResource, key: &str) -> Option<&str> {
        if let Some(value) = self.stricter_config(resource, key) {
            return Some(value);
        }
        let in_layer = |layer| {
            // A policy in this layer hides whatever lower layers say about syncs.
            let policy = self.configs.get(layer, FLUSH_POLICY).filter(|_| stands_for(key).contains(&FLUSH_POLICY));
            let implied = policy.map(|policy| if key == FLUSH_MESSAGES && policy == "sync" { "1" } else { NEVER });
            self.own_config(layer, key).or(implied)
        };
        let default = match key {
            // An older controller may still become active, and it always waits for an operator.
            UNCLEAN_POLICY if !self.cluster.allows(Feature::AutomaticRecovery) => Some("manual"),
            _ => definition(key).map(|d| d.default),
        };
        in_layer(resource).or_else(|| in_layer(ConfigResource::Cluster)).or(default)
    }

    /// The configs of a resource as clients have set them: without the settings that merely follow from Kafka's names.
    pub fn configs_as_set(&self, resource: ConfigResource) -> impl Iterator<Item = (&str, &str)> {
        let stored = move |key: &str| self.configs.get(resource, key);
        let (policy, interval) = flush_settings_for(stored(FLUSH_MESSAGES), stored(FLUSH_MS));
        self.configs.of(resource).filter(move |(key, value)| match *key {
            FLUSH_POLICY => policy != Some(*value),
            FLUSH_INTERVAL => interval.is_none(),
            UNCLEAN_POLICY => stored(UNCLEAN_ELECTION).is_none(),
            _ => true,
        })
    }
}

#[cfg(test)]
mod tests;
