//! Gives a single node's cluster its settings at each start. A setting is changed only if the configuration says something else than
//! at the last start, so a restart never undoes what an operator has changed in between.

use super::directory::Directory;
use crate::few_brokers;
use client::admin::Admin;
use client::admin::wire::ResourceKind::ResourceCluster;
use client::cli::Failure;
use std::collections::BTreeMap;

type Values = BTreeMap<String, String>;

#[derive(Debug, Default, PartialEq, Eq)]
struct Changes {
    set: Vec<(String, String)>,
    unset: Vec<String>,
}

/// `given`: the settings in the configuration.
pub(super) async fn apply(admin: &Admin, given: &Values, directory: &mut Directory) -> Result<(), Failure> {
    let wanted: Values = few_brokers::settings(1).into_iter().chain(given.clone()).collect();
    let entries = admin.describe_configs(ResourceCluster, "").await?.entries;
    let current: Values = entries.into_iter().map(|entry| (entry.key, entry.value)).collect();
    let Changes { set, unset } = changes(given, &wanted, directory.applied(), &current);
    for (key, value) in given.iter().filter(|(key, _)| set.iter().all(|(other, _)| other != *key)) {
        if let Some(kept) = current.get(key).filter(|kept| *kept != value) {
            tracing::warn!(
                "{key} stays {kept}, as it was changed in the running cluster; the configuration says {value}"
            );
        }
    }
    if !set.is_empty() || !unset.is_empty() {
        admin.alter_configs(ResourceCluster, "", &set, &unset, false).await?;
        tracing::info!(?set, ?unset, "changed settings of the cluster");
    }
    // A crash before this repeats the change. No client can have changed anything by then: the broker has not started.
    directory.store_applied(wanted)
}

/// `wanted`: what is given, and the defaults. `applied`: the same at the last start. `current`: the values in force.
fn changes(given: &Values, wanted: &Values, applied: &Values, current: &Values) -> Changes {
    let is_untouched = |key: &String| applied.get(key).is_none_or(|value| current.get(key) == Some(value));
    let set = wanted.iter().filter(|(key, value)| applied.get(*key) != Some(*value));
    let set = set.filter(|(key, _)| given.contains_key(*key) || is_untouched(key));
    let unset = applied.keys().filter(|key| !wanted.contains_key(*key) && is_untouched(key));
    Changes { set: set.map(|(key, value)| (key.clone(), value.clone())).collect(), unset: unset.cloned().collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_later_change_wins_whether_it_was_made_in_the_configuration_or_in_the_cluster() {
        let values =
            |value: Option<&str>| value.map(|value| ("k".to_owned(), value.to_owned())).into_iter().collect::<Values>();
        let set = |value: &str| Changes { set: vec![("k".to_owned(), value.to_owned())], unset: vec![] };
        for (what, given, default, applied, current, expected) in [
            ("first start", None, Some("1"), None, "3", set("1")),
            ("an operator has changed a default", None, Some("1"), Some("1"), "2", Changes::default()),
            ("an operator has changed what is given", Some("5"), None, Some("5"), "2", Changes::default()),
            ("another value is given after that", Some("6"), None, Some("5"), "2", set("6")),
            ("it is not given any more", None, None, Some("5"), "5", Changes { set: vec![], unset: vec!["k".into()] }),
            ("the same with a default", None, Some("1"), Some("5"), "5", set("1")),
            ("the same after an operator's change", None, Some("1"), Some("5"), "2", Changes::default()),
            ("the same without a default", None, None, Some("5"), "2", Changes::default()),
        ] {
            let found = changes(&values(given), &values(given.or(default)), &values(applied), &values(Some(current)));
            assert_eq!(found, expected, "{what}");
        }
    }
}
