//! Translates a Kafka request to change configs into changes of Seawall's own settings.

use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::configs::synonyms::{Changes, FLUSH_MESSAGES, FLUSH_MS, stands_for};
use protocol::metadata::configs::throttles::{FOLLOWER_RATE, LEADER_RATE, LOG_DIRS_RATE};
use protocol::metadata::configs::{AUTHORIZATION_KEYS, CLEANUP_POLICY, definition};
use std::collections::BTreeSet;

use super::names::{Entry, Meaning, Type};
use super::values::Settings;

/// The change that a request asks for in one config.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change<'r> {
    Set(&'r str),
    /// Back to the default.
    Unset,
    /// Adds items to a list.
    Append(&'r str),
    /// Takes items out of a list.
    Subtract(&'r str),
}

/// Translates changes of some configs.
pub(super) fn translate<'r>(
    settings: &Settings<'_>,
    wanted: impl IntoIterator<Item = (Entry, Change<'r>)>,
) -> Result<Changes, ApiError> {
    let mut changes = Changes::new();
    for (entry, change) in wanted {
        let value = new_value(&entry, settings.value(&entry), change)?;
        match entry.meaning {
            Meaning::Key(key) if entry.fixed(settings.of_internal_topic).is_none() => {
                let value = value.map(|value| definition(key).map(|known| known.normalized(&value)).unwrap_or(value));
                if !is_needless(settings, key, value.as_deref()) && changes.insert(key.to_owned(), value).is_some() {
                    return Err(ApiError::bad(ErrorCode::InvalidConfig, "config name", entry.name, "each config once"));
                }
            }
            _ => check_fixed(settings, &entry, value.as_deref())?,
        }
    }
    Ok(changes)
}

/// Whether a change is a no-op that must be dropped, because forwarding it might get the request refused.
fn is_needless(settings: &Settings<'_>, key: &str, value: Option<&str>) -> bool {
    if AUTHORIZATION_KEYS.contains(&key) {
        // Tools write back every config that they have read, but only super users may change these keys.
        return value == settings.own(key);
    }
    // Tools set defaults explicitly, even for settings that cannot be changed until the cluster is upgraded.
    stands_for(key).is_empty() && settings.only_value(key).is_some_and(|only| value.is_none_or(|value| value == only))
}

/// Translates a request that replaces all configs of a resource. `all` lists every config that the resource can have.
pub(super) fn replace<'r>(
    settings: &Settings<'_>,
    all: impl IntoIterator<Item = Entry>,
    wanted: impl IntoIterator<Item = (Entry, Change<'r>)>,
) -> Result<Changes, ApiError> {
    let mut changes = translate(settings, wanted)?;
    // If the request names `flush.messages` or `flush.ms`, the controller decides the resulting `flush.policy`. Do not
    // reset the policy here: Kafka's defaults must not weaken it.
    let names_flush = changes.contains_key(FLUSH_MESSAGES) || changes.contains_key(FLUSH_MS);
    for key in all.into_iter().filter_map(|entry| entry.key()).filter(|key| is_reset_by_omission(settings, key)) {
        let is_decided = names_flush && [FLUSH_MESSAGES, FLUSH_MS].contains(&key);
        let implied: &[&str] = if is_decided { &[] } else { stands_for(key) };
        for key in implied.iter().copied().chain([key]).filter(|key| settings.own(key).is_some()) {
            changes.entry(key.to_owned()).or_default();
        }
    }
    Ok(changes)
}

/// Whether a request that replaces all configs resets this config by omitting it. Kafka's brokers would fall back to
/// their `server.properties`, but in Seawall the cluster's settings play the role of that file. So the cluster keeps
/// the settings that Kafka has only in the file, the authorization settings, and those that control retention.
fn is_reset_by_omission(settings: &Settings<'_>, key: &str) -> bool {
    let keeps_records = key.starts_with("retention.") || key == CLEANUP_POLICY;
    let is_default_of_topics = definition(key).is_some_and(|known| known.topic);
    settings.is_of_topic()
        || [LEADER_RATE, FOLLOWER_RATE, LOG_DIRS_RATE].contains(&key)
        || (is_default_of_topics && !keeps_records)
}

/// The value of a config after the change. None resets it to the default.
pub(super) fn new_value(entry: &Entry, present: &str, change: Change<'_>) -> Result<Option<String>, ApiError> {
    let (given, appends) = match change {
        Change::Unset => return Ok(None),
        Change::Set(value) => return Ok(Some(value.trim().to_owned())),
        Change::Append(given) => (given, true),
        Change::Subtract(given) => (given, false),
    };
    if entry.kind != Type::List {
        return Err(entry.refuse(given, "a new value: only lists can be appended to or subtracted from"));
    }
    let mut seen: BTreeSet<&str> = if appends { BTreeSet::new() } else { items(given).collect() };
    let list: Vec<&str> = items(present).chain(items(given)).filter(|item| seen.insert(*item)).collect();
    Ok(Some(list.join(",")))
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

fn check_fixed(settings: &Settings<'_>, entry: &Entry, value: Option<&str>) -> Result<(), ApiError> {
    let only = entry.fixed(settings.of_internal_topic).unwrap_or_default();
    let why = match entry.meaning {
        Meaning::Fixed(_, why) => why,
        Meaning::Key(_) => "the cluster deletes what is outdated in its own topics",
    };
    match value {
        Some(value) if !value.eq_ignore_ascii_case(only) => Err(entry.refuse(value, format!("{only:?}; {why}"))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
