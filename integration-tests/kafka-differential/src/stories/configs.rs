//! Describing and changing configs.

use super::World;
use kafka::messages::*;
use std::collections::BTreeMap;

pub(super) const TOPIC: i8 = 2;
const BROKER: i8 = 4;
pub(super) const GROUP: i8 = 32;

/// Configs of topics with values, of which some are wrong. These are for topics that have records; [`super::config_values`] tries all the others.
const CONFIGS: [(&str, &[&str]); 16] = [
    ("cleanup.policy", &["delete", "delete", "nonsense"]),
    ("compression.type", &["producer", "gzip", "lz4", "zstd", "snappy", "uncompressed", "none", "GZIP"]),
    ("delete.retention.ms", &["86400000", "0", "-1"]),
    ("file.delete.delay.ms", &["60000", "-1"]),
    ("flush.messages", &["1", "0", "9223372036854775807"]),
    ("max.message.bytes", &["1048588", "2000", "-1", "1.5"]),
    ("message.timestamp.type", &["CreateTime", "LogAppendTime", "logappendtime"]),
    ("message.timestamp.after.max.ms", &["3600000", "1000", "-1"]),
    ("message.timestamp.before.max.ms", &["9223372036854775807", "1000"]),
    ("min.insync.replicas", &["1", "0"]),
    ("preallocate", &["false", "yes"]),
    ("retention.bytes", &["-1", "1000000", "x"]),
    ("retention.ms", &["-1", "604800000", " 604800000 ", "-2", "x"]),
    ("segment.bytes", &["1073741824", "1048576", "13"]),
    ("unclean.leader.election.enable", &["false", "true"]),
    ("nonsense", &["1"]),
];

/// A config with a value. Few are null.
fn of_topic(world: &mut World<'_>) -> (String, Option<String>) {
    let (name, values) = world.one_of(&CONFIGS);
    let value = world.one_of(values).to_owned();
    (name.to_owned(), (!world.chance(3)).then_some(value))
}

/// Different configs, as many as one of these numbers says or fewer.
pub(super) fn some_of_topic(world: &mut World<'_>, counts: &[usize]) -> BTreeMap<String, Option<String>> {
    (0..world.one_of(counts)).map(|_| of_topic(world)).collect()
}

fn resource(world: &mut World<'_>) -> (i8, String) {
    match world.below(12) {
        // Each server has its own configs of brokers.
        0 => (BROKER, world.one_of(&["2", "x"]).to_owned()),
        1 => (world.one_of(&[0, 1, 16, GROUP]), "x".to_owned()),
        _ => (TOPIC, world.topic().name),
    }
}

pub(super) fn describe(world: &mut World<'_>) {
    let (resource_type, resource_name) = resource(world);
    let names = [vec![], vec!["retention.ms"], vec!["retention.ms", "cleanup.policy", "x"]];
    let (names, has_names) = (world.one_of(&names), world.chance(50));
    // Groups of Kafka have many configs for other kinds of members.
    let names = if resource_type == GROUP { vec!["consumer.session.timeout.ms"] } else { names };
    let names = names.into_iter().map(str::to_owned).collect();
    let configuration_keys = (has_names || resource_type == GROUP).then_some(names);
    let resources = vec![DescribeConfigsResource { resource_type, resource_name, configuration_keys }];
    let request = DescribeConfigsRequest {
        resources,
        include_synonyms: world.chance(30),
        include_documentation: world.chance(10),
    };
    world.pair.ask(&request);
}

pub(super) fn alter(world: &mut World<'_>) {
    let (resource_type, resource_name) = (TOPIC, world.topic().name);
    let validate_only = world.chance(20);
    let configs = some_of_topic(world, &[1, 2]).into_iter();
    if world.chance(25) {
        let configs = configs.map(|(name, value)| AlterConfigsRequestAlterableConfig { name, value }).collect();
        let resource =
            AlterConfigsRequestAlterConfigsResource { resource_type, resource_name: resource_name.clone(), configs };
        world.pair.ask(&AlterConfigsRequest { resources: vec![resource], validate_only });
    } else {
        let config = |(name, value)| {
            // Kafka could end up with no policy at all.
            let operations = if name == "cleanup.policy" { &[0, 1][..] } else { &[0, 0, 0, 0, 1, 1, 2, 3, 4] };
            let config_operation = world.one_of(operations);
            IncrementalAlterConfigsRequestAlterableConfig { name, config_operation, value }
        };
        let configs = configs.map(config).collect();
        let resource = IncrementalAlterConfigsRequestAlterConfigsResource {
            resource_type,
            resource_name: resource_name.clone(),
            configs,
        };
        let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only };
        let request = world.perhaps_wrong(request);
        world.pair.ask(&request);
    }
    // Also waits until both brokers go by the change.
    let resource = DescribeConfigsResource { resource_type, resource_name, configuration_keys: None };
    world.pair.ask(&DescribeConfigsRequest { resources: vec![resource], ..Default::default() });
}
