//! Values and where they come from.

use super::super::names::{of_broker, of_brokers, of_topic, of_topics};
use super::*;
use broker_engine::testing::{at, image};
use protocol::metadata::draft::Fold;
use protocol::metadata::features::Feature;
use protocol::metadata::names::OFFSETS_TOPIC;
use protocol::metadata::record::{ConfigSet, Fact};

fn set(image: &mut MetadataImage, resource: ConfigResource, key: &str, value: &str) {
    image.fold(&Fact::ConfigSet(ConfigSet { resource, key: key.to_owned(), value: value.to_owned() }));
}

/// Name, value and source.
type Synonym = (String, String, i8);

/// Value and source, then the synonyms.
fn shown(settings: &Settings<'_>, entry: &Entry) -> Option<(String, i8, Vec<Synonym>)> {
    let described = settings.describe(entry)?;
    let synonym = |s: DescribeConfigsSynonym| (s.name, s.value.expect("a value"), s.source);
    let synonyms = described.synonyms.into_iter().map(synonym).collect();
    Some((described.value.expect("a value"), described.config_source, synonyms))
}

fn synonym(name: &str, value: &str, source: Source) -> Synonym {
    (name.to_owned(), value.to_owned(), source as i8)
}

#[test]
fn a_value_is_shown_with_its_source_and_what_it_hides() {
    let (mut image, topic) = (image(), ConfigResource::Topic(at(10, 0).topic));
    let retention = of_topic("retention.ms").expect("known");
    let default = synonym("log.retention.ms", "604800000", Source::Default);
    let before = shown(&Settings::of(&image, topic), &retention);
    assert_eq!(before, Some(("604800000".to_owned(), Source::Default as i8, vec![default.clone()])));
    set(&mut image, ConfigResource::Cluster, "retention.ms", "5000");
    set(&mut image, topic, "retention.ms", "7000");
    let own = synonym("retention.ms", "7000", Source::Topic);
    let cluster = synonym("log.retention.ms", "5000", Source::Cluster);
    let after = shown(&Settings::of(&image, topic), &retention);
    assert_eq!(after, Some(("7000".to_owned(), Source::Topic as i8, vec![own, cluster, default])));
}

#[test]
fn a_survival_goal_is_listed_only_for_a_topic_that_has_its_own() {
    let (mut image, topic) = (image(), ConfigResource::Topic(at(10, 0).topic));
    let survive = of_topic("survive").expect("known");
    set(&mut image, ConfigResource::Cluster, "survive", "auto");
    assert_eq!(shown(&Settings::of(&image, topic), &survive), None);
    set(&mut image, topic, "survive", "rack");
    let own = vec![synonym("survive", "rack", Source::Topic)];
    assert_eq!(shown(&Settings::of(&image, topic), &survive), Some(("rack".to_owned(), Source::Topic as i8, own)));
}

#[test]
fn a_policy_is_shown_under_the_names_that_kafka_has_for_it() {
    let (mut image, topic) = (image(), ConfigResource::Topic(at(10, 0).topic));
    let value = |image: &MetadataImage, name: &str| {
        let settings = Settings::of(image, topic);
        settings.value(&of_topic(name).expect("known")).to_owned()
    };
    let syncs = |image: &MetadataImage| ["flush.messages", "flush.ms"].map(|name| value(image, name));
    let never = protocol::metadata::configs::NEVER;
    assert_eq!(syncs(&image), ["1", never]);
    set(&mut image, topic, "flush.policy", "interval");
    assert_eq!(syncs(&image), [never, "1000"]);
    set(&mut image, topic, "flush.policy", "os");
    assert_eq!(syncs(&image), [never, never]);
    assert_eq!(value(&image, "unclean.leader.election.enable"), "false");
    set(&mut image, topic, "unclean.recovery.policy", "longest");
    assert_eq!(value(&image, "unclean.leader.election.enable"), "true");
}

#[test]
fn every_config_is_described_and_the_cluster_lists_those_that_are_set() {
    let mut image = image();
    let topic = Settings::of(&image, ConfigResource::Topic(at(10, 0).topic));
    let mut listed = of_topics().filter(|entry| !entry.is_listed_only_if_set());
    assert!(listed.all(|entry| topic.describe(&entry).is_some_and(|config| config.config_source == 5)));
    let cluster = |image: &MetadataImage| -> Vec<_> {
        let settings = Settings::of(image, ConfigResource::Cluster);
        let described = of_brokers().filter_map(|entry| shown(&settings, &entry).map(|shown| (entry.name, shown)));
        described.collect()
    };
    assert!(cluster(&image).is_empty());
    set(&mut image, ConfigResource::Cluster, "retention.ms", "5000");
    let retention = ("5000".to_owned(), 3, vec![synonym("log.retention.ms", "5000", Source::Cluster)]);
    assert_eq!(cluster(&image), [("log.retention.ms", retention)]);
}

#[test]
fn a_brokers_own_value_goes_before_that_of_the_cluster() {
    let (mut image, broker) = (image(), ConfigResource::Broker(protocol::ids::BrokerId(1)));
    set(&mut image, ConfigResource::Cluster, "replica.lag.max.ms", "700");
    set(&mut image, broker, "replica.lag.max.ms", "900");
    let lag = of_broker("replica.lag.time.max.ms").expect("known");
    let (value, source, synonyms) = shown(&Settings::of(&image, broker), &lag).expect("described");
    assert_eq!((value.as_str(), source, synonyms.len()), ("900", Source::Broker as i8, 3));
}

#[test]
fn the_internal_topic_is_shown_as_compacted() {
    let image = image();
    let policy = of_topic("cleanup.policy").expect("known");
    let of =
        |topic: &str| shown(&Settings::of_new_topic(&image, topic), &policy).map(|(value, source, _)| (value, source));
    assert_eq!(of("t"), Some(("delete".to_owned(), Source::Default as i8)));
    assert_eq!(of(OFFSETS_TOPIC), Some(("compact".to_owned(), Source::Topic as i8)));
}

#[test]
fn a_throttle_is_described_only_while_it_is_set() {
    let (mut image, broker) = (image(), ConfigResource::Broker(protocol::ids::BrokerId(1)));
    image.cluster.metadata_version = Feature::KafkaConfigs.since();
    let rate = of_broker("leader.replication.throttled.rate").expect("known");
    assert_eq!(shown(&Settings::of(&image, broker), &rate), None);
    set(&mut image, broker, rate.name, "1000");
    let expected = ("1000".to_owned(), Source::Broker as i8, vec![synonym(rate.name, "1000", Source::Broker)]);
    assert_eq!(shown(&Settings::of(&image, broker), &rate), Some(expected));
}
