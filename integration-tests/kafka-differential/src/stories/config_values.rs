//! Every config that Kafka has for a topic or a group, with values around the limits of its type. Names and types come from Kafka's own
//! description, so a config that a new version of Kafka adds is tried without a change here.

use super::World;
use super::configs::{GROUP, TOPIC};
use super::topics::TIMEOUT_MS;
use kafka::messages::*;

/// Kafka's numbers for the types of configs.
const BOOLEAN: i8 = 1;
const STRING: i8 = 2;
const DOUBLE: i8 = 6;
const LIST: i8 = 7;

/// Kafka's numbers for the operations of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// The newest version of DescribeConfigs, which has the types.
const WITH_TYPES: i16 = 4;

/// Values of one config that are tried in a row.
const VALUES_TRIED: usize = 4;

const WHOLE_NUMBERS: &[&str] = &[
    "-3",
    "-2",
    "-1",
    "0",
    "1",
    "4",
    "9",
    "100",
    "+7",
    " 10000 ",
    "50000",
    "1048576",
    "25000000",
    "2147483647",
    "2147483648",
    "9223372036854775807",
    "9223372036854775808",
    "1.5",
    "",
];

/// Around Kafka's bounds for heartbeats and sessions.
const GROUP_TIMES: &[&str] = &["0", "4999", "5000", "15000", "15001", "44999", "45000", "60000", "60001", "x"];

fn values_of(config: &DescribeConfigsResourceResult) -> &'static [&'static str] {
    match (config.config_type, config.name.as_str()) {
        (BOOLEAN, _) => &["true", "false", "TRUE", " False", "yes", ""],
        (DOUBLE, _) => &["0", "0.01", ".5", "1", "1e-1", "1.1", "-0.1", "x"],
        (LIST, "cleanup.policy") => &["compact", "compact,delete", "delete, compact", "delete,delete", "", "x"],
        (LIST, _) => &["*", "0:1", "0:1,1:1", "0:1, 1:2", "", "0", "*,0:1", "a:b"],
        (STRING, "compression.type") => &["producer", "uncompressed", "zstd", " lz4", "none", "GZIP"],
        (STRING, "message.timestamp.type") => &["CreateTime", "LogAppendTime", "createtime"],
        (STRING, _) => &["earliest", "latest", "read_committed", "x", ""],
        // Seawall also takes sizes from 16 KiB up to Kafka's minimum of 1 MiB.
        (_, "segment.bytes") => &["-1", "0", "16383", "1048576", "2147483647", "2147483648", "1.5", ""],
        _ => WHOLE_NUMBERS,
    }
}

/// Creates topics with one config each, or sets it afterwards, and reads it back.
pub(super) fn of_topic(world: &mut World<'_>) {
    let example = world.topic().name;
    let Some(config) = any_config(world, TOPIC, &example) else { return };
    for value in world.pair.random.shuffled(values_of(&config)).into_iter().take(VALUES_TRIED) {
        world.aside(format!("{}={value:?}", config.name), |world| {
            let topic = world.new_name("configured");
            let is_set_at_creation = world.chance(50);
            let first = CreatableTopicConfig { name: config.name.clone(), value: Some(value.to_owned()) };
            create(world, &topic, is_set_at_creation.then_some(first));
            if !is_set_at_creation {
                alter(world, TOPIC, &topic, (&config.name, SET, value));
            }
            describe(world, TOPIC, &topic);
            alter(world, TOPIC, &topic, (&config.name, DELETE, ""));
            describe(world, TOPIC, &topic);
            let topics = vec![DeleteTopicState { name: Some(topic.clone()), ..Default::default() }];
            world.pair.is_apart = false;
            world.pair.ask(&DeleteTopicsRequest { topics, topic_names: vec![topic], timeout_ms: TIMEOUT_MS });
        });
    }
}

/// Sets one config of a group, and reads it back.
pub(super) fn of_group(world: &mut World<'_>) {
    let example = world.new_name("configured");
    let Some(config) = any_config(world, GROUP, &example) else { return };
    // The others have no effect in Seawall, which takes values beyond Kafka's bounds for them.
    let values = match config.name.as_str() {
        "consumer.session.timeout.ms" | "consumer.heartbeat.interval.ms" => world.pair.random.shuffled(GROUP_TIMES),
        _ => config.value.as_deref().into_iter().collect(),
    };
    for value in values.into_iter().take(VALUES_TRIED) {
        world.aside(format!("{}={value:?}", config.name), |world| {
            let group = world.new_name("configured");
            alter(world, GROUP, &group, (&config.name, SET, value));
            describe_some(world, GROUP, &group, Some(vec![config.name.clone()]));
            alter(world, GROUP, &group, (&config.name, DELETE, ""));
            describe_some(world, GROUP, &group, Some(vec![config.name.clone()]));
        });
    }
}

/// One of the configs that Kafka has for this resource.
fn any_config(world: &mut World<'_>, resource_type: i8, name: &str) -> Option<DescribeConfigsResourceResult> {
    let configs = describe(world, resource_type, name).results.into_iter().next()?.configs;
    (!configs.is_empty()).then(|| world.one_of(&configs))
}

fn describe(world: &mut World<'_>, resource_type: i8, name: &str) -> DescribeConfigsResponse {
    describe_some(world, resource_type, name, None)
}

fn describe_some(
    world: &mut World<'_>,
    resource_type: i8,
    name: &str,
    configuration_keys: Option<Vec<String>>,
) -> DescribeConfigsResponse {
    if world.pair.is_apart {
        return DescribeConfigsResponse::default();
    }
    let resource = DescribeConfigsResource { resource_type, resource_name: name.to_owned(), configuration_keys };
    world.pair.ask_in(WITH_TYPES, &DescribeConfigsRequest { resources: vec![resource], ..Default::default() })
}

fn create(world: &mut World<'_>, name: &str, config: Option<CreatableTopicConfig>) {
    let (name, configs) = (name.to_owned(), config.into_iter().collect());
    let topic = CreatableTopic { name, num_partitions: 1, replication_factor: 1, configs, ..Default::default() };
    world.pair.ask(&CreateTopicsRequest { topics: vec![topic], timeout_ms: TIMEOUT_MS, validate_only: false });
}

fn alter(world: &mut World<'_>, resource_type: i8, name: &str, (key, config_operation, value): (&str, i8, &str)) {
    let value = (config_operation == SET).then(|| value.to_owned());
    let configs = vec![IncrementalAlterConfigsRequestAlterableConfig { name: key.to_owned(), config_operation, value }];
    let resource_name = name.to_owned();
    let resource = IncrementalAlterConfigsRequestAlterConfigsResource { resource_type, resource_name, configs };
    world.pair.ask(&IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false });
}
