//! The reference of settings: those that the cluster keeps, from its schemas, and those of nodes.

use super::markdown::{Page, code, code_list, escape, sentence};
use super::node_settings;
use protocol::metadata::configs::groups::{GROUP_SCHEMA, bound_keys, cluster_key};
use protocol::metadata::configs::{Definition, Kind, SCHEMA};
use protocol::metadata::record::{KAFKA_CONFIGS_VERSION, METADATA_VERSION_MIN};

const HEADER: [&str; 4] = ["key", "default", "allowed", "meaning"];

/// How the description of a key begins if the key is only stored.
const NO_EFFECT: &str = "No effect: ";

pub(super) fn page() -> Page {
    let mut page =
        Page::new("Settings", "protocol/src/metadata/configs.rs or deploy/program/commands/src/docs/node_settings.rs");
    page.paragraph(
        "The cluster keeps the settings of [topics](#topics), [brokers](#brokers), [the cluster](#the-cluster) and [groups](#groups), \
         and changes take effect without a restart. Those of [nodes](#nodes) are in each node's configuration file. \
         [Kafka's configs](../configs.md) explains how Kafka's tools and names map to these settings.",
    );
    page.paragraph(
        "If a setting needs a higher `metadata.version` than your cluster has, run \
         [`seawall cluster upgrade`](../operations/upgrade.md) first.",
    );
    let in_effect = || SCHEMA.iter().filter(|key| !key.doc.starts_with(NO_EFFECT));

    page.heading(2, "Topics");
    page.paragraph(
        "Set them with `seawall config set --topic NAME KEY=VALUE`. Without `--topic`, the value becomes the default of all topics.",
    );
    page.table(HEADER, in_effect().filter(|key| key.topic).map(row));

    page.heading(2, "Brokers");
    page.paragraph(
        "Set them with `seawall config set --broker ID KEY=VALUE`. Without `--broker`, the value becomes the default of all brokers.",
    );
    page.table(HEADER, in_effect().filter(|key| key.broker).map(row));

    page.heading(2, "The cluster");
    page.paragraph("Set them with `seawall config set KEY=VALUE`.");
    page.table(HEADER, in_effect().filter(|key| !key.topic && !key.broker).map(row));

    page.heading(2, "Groups");
    page.paragraph(&format!(
        "Set them with `seawall config set --group NAME KEY=VALUE`. They need `metadata.version` {KAFKA_CONFIGS_VERSION}."
    ));
    page.table(HEADER, GROUP_SCHEMA.iter().filter(|key| !key.doc.starts_with(NO_EFFECT)).map(group_row));

    node_settings::describe(&mut page);

    page.heading(2, "Kafka's configs that have no effect");
    page.paragraph(&format!(
        "These are checked, stored and read back, so that tools which set them keep working. They need `metadata.version` \
         {KAFKA_CONFIGS_VERSION}."
    ));
    let stored_only = SCHEMA.iter().chain(GROUP_SCHEMA).filter_map(|key| {
        let reason = key.doc.strip_prefix(NO_EFFECT)?;
        Some([code(key.key), scope(key), default(key), allowed(key), escape(reason)])
    });
    page.table(["key", "set for", "default", "allowed", "why it has no effect"], stored_only);
    page
}

fn row(key: &Definition) -> [String; 4] {
    let mut meaning = sentence(key.doc);
    if !key.cluster {
        meaning.push_str(" It cannot be set for the whole cluster.");
    }
    if key.since > METADATA_VERSION_MIN {
        meaning.push_str(&format!(" Needs `metadata.version` {}.", key.since));
    }
    if let Some((min, max)) = key.older_range {
        let older = range(min, max);
        meaning.push_str(&format!(" Below `metadata.version` {KAFKA_CONFIGS_VERSION}, the range is {older}."));
    }
    [code(key.key), default(key), allowed(key), meaning]
}

/// The default and the range of a group's key may be settings of the cluster.
fn group_row(key: &Definition) -> [String; 4] {
    let default = cluster_key(key.key).map_or_else(|| default(key), |setting| format!("the cluster's `{setting}`"));
    let allowed = bound_keys(key.key).map_or_else(|| allowed(key), |(min, max)| format!("`{min}` to `{max}`"));
    [code(key.key), default, allowed, sentence(key.doc)]
}

fn scope(key: &Definition) -> String {
    let places = [(key.topic, "topic"), (key.broker, "broker"), (key.cluster, "cluster")];
    let places: Vec<&str> = places.into_iter().filter_map(|(is_allowed, place)| is_allowed.then_some(place)).collect();
    if places.is_empty() { "group".to_owned() } else { places.join(", ") }
}

fn default(key: &Definition) -> String {
    if key.default.is_empty() { "empty".to_owned() } else { with_unit(key.key, key.default) }
}

/// A value as code. Large times and sizes are followed by the same in a unit that is easier to read.
pub(super) fn with_unit(key: &str, value: &str) -> String {
    const TIMES: &[(i64, &str)] = &[(86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1_000, "s")];
    const SIZES: &[(i64, &str)] = &[(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    let units = match key.rsplit('.').next() {
        Some("ms") => TIMES,
        Some("minutes") => &[(1_440, "d")],
        _ if key.contains("bytes") || key.ends_with(".size") || key.ends_with(".memory") => SIZES,
        _ => &[],
    };
    let readable = match value.parse::<i64>() {
        Ok(i64::MAX) => Some(" (no limit)".to_owned()),
        Ok(number) if number > 0 => {
            units.iter().find(|(size, _)| number % size == 0).map(|(size, unit)| format!(" ({} {unit})", number / size))
        }
        _ => None,
    };
    code(value) + &readable.unwrap_or_default()
}

fn allowed(key: &Definition) -> String {
    match key.kind {
        Kind::Integer { min, max } => range(min, max),
        Kind::Word(words) => code_list(words.iter().copied()),
        Kind::Text { allowed, .. } => escape(allowed),
    }
}

pub(super) fn range(min: i64, max: i64) -> String {
    match (min, max) {
        (i64::MIN, i64::MAX) => "any whole number".to_owned(),
        (_, i64::MAX) => format!("{min} or more"),
        _ => format!("{min} to {max}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_gets_a_readable_unit_only_if_that_is_exact() {
        assert_eq!(with_unit("retention.ms", "604800000"), "`604800000` (7 d)");
        assert_eq!(with_unit("segment.bytes", "134217728"), "`134217728` (128 MiB)");
        assert_eq!(with_unit("flush.ms", "9223372036854775807"), "`9223372036854775807` (no limit)");
        for (key, value) in [("max.message.bytes", "1048588"), ("linger.ms", "0"), ("snapshot.every", "5000")] {
            assert_eq!(with_unit(key, value), code(value));
        }
    }

    #[test]
    fn what_the_page_says_about_keys_without_an_effect_holds_for_all_of_them() {
        for key in SCHEMA.iter().filter(|key| key.doc.starts_with(NO_EFFECT)) {
            assert_eq!(key.since, KAFKA_CONFIGS_VERSION, "{}", key.key);
        }
    }
}
