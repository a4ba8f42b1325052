//! The lists of what a restore has deferred for want of brokers. They are configs, so that operators can see and remove them, and so
//! that a backup of the restored cluster has them too.

use super::{Kind, LEADER_LOCALITY, OBSERVERS, SURVIVE, definition};
use std::collections::BTreeMap;

/// The key of a topic's list.
pub const OF_TOPIC: &str = "restore.deferred";
/// The key of the cluster's list. It is another one, because topics must not inherit it.
pub const OF_CLUSTER: &str = "restore.deferred.settings";
/// Stands for the replication factor.
pub const REPLICAS: &str = "replicas";
const DEFAULT_FACTOR: &str = "default.replication.factor";

/// What more brokers can make possible.
pub const KEYS: [&str; 7] =
    [REPLICAS, DEFAULT_FACTOR, SURVIVE, "min.insync.replicas", "min.insync.dcs", LEADER_LOCALITY, OBSERVERS];

pub(super) const LIST: Kind = Kind::Text {
    allowed: "settings about replicas with semicolons between them, as replicas=3;survive=dc",
    accepts: is_list,
};

/// The values in a list, by their keys.
pub fn parse(list: &str) -> BTreeMap<&str, &str> {
    list.split(';').filter_map(|item| item.split_once('=')).collect()
}

/// The list of these values.
pub fn text(values: &BTreeMap<&str, &str>) -> String {
    values.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(";")
}

/// Whether a list can have this item.
pub fn is_item(key: &str, value: &str) -> bool {
    let like = if key == REPLICAS { DEFAULT_FACTOR } else { key };
    KEYS.contains(&key) && definition(like).is_some_and(|known| known.accepts(value))
}

fn is_list(list: &str) -> bool {
    let values = parse(list);
    values.len() == list.split_terminator(';').count() && values.iter().all(|(key, value)| is_item(key, value))
}
