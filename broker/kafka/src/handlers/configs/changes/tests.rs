//! What changes of Kafka's configs come to here.

use super::super::names::{of_broker, of_brokers, of_topic, of_topics};
use super::super::values::NEW_TOPIC;
use super::*;
use Change::{Append, Set, Subtract, Unset};
use protocol::metadata::configs::{ALLOW_WITHOUT_ACL, NEVER};
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::OFFSETS_TOPIC;
use protocol::metadata::record::ConfigResource;

type Outcome = Result<Vec<(String, Option<String>)>, (ErrorCode, String)>;

/// A cluster in which the resource has these settings.
fn image(resource: ConfigResource, own: &[(&str, &str)]) -> MetadataImage {
    let own = own.iter().map(|(key, value)| to(key, value)).collect();
    let mut image = MetadataImage::default().with_configs(resource, &own);
    image.cluster.metadata_version = Feature::KafkaConfigs.since();
    image
}

fn entries<'r>(wanted: &[(&str, Change<'r>)]) -> Vec<(Entry, Change<'r>)> {
    wanted.iter().map(|(name, change)| (of_topic(name).expect("a known name"), *change)).collect()
}

/// What the changes do to a topic with this name and these settings; for a refusal its code and field.
fn changed(topic: &str, own: &[(&str, &str)], wanted: &[(&str, Change<'_>)]) -> Outcome {
    read(translate(&Settings::of_new_topic(&image(NEW_TOPIC, own), topic), entries(wanted)))
}

fn read(outcome: Result<Changes, ApiError>) -> Outcome {
    outcome.map(|changes| changes.into_iter().collect()).map_err(|error| (error.code, error.field))
}

fn to(key: &str, value: &str) -> (String, Option<String>) {
    (key.to_owned(), Some(value.to_owned()))
}

fn unset(key: &str) -> (String, Option<String>) {
    (key.to_owned(), None)
}

#[test]
fn configs_are_passed_on_without_what_kafka_ignores_in_values() {
    let set = |name, value| changed("t", &[], &[(name, Set(value))]);
    assert_eq!(set("retention.ms", " 5000 "), Ok(vec![to("retention.ms", "5000")]));
    assert_eq!(set("preallocate", "TRUE"), Ok(vec![to("preallocate", "true")]));
    assert_eq!(set("preallocate", "false"), Ok(vec![to("preallocate", "false")]), "a default is stored, too");
    assert_eq!(set("min.insync.dcs", "2"), Ok(vec![to("min.insync.dcs", "2")]), "a setting that only Seawall has");
    assert_eq!(changed("t", &[], &[("retention.ms", Unset)]), Ok(vec![unset("retention.ms")]));
}

#[test]
fn the_cleanup_policy_of_the_internal_topic_cannot_be_changed() {
    let refused = Err((ErrorCode::InvalidConfig, "cleanup.policy".to_owned()));
    for (topic, policy, outcome) in [
        ("t", "compact", Ok(vec![to("cleanup.policy", "compact")])),
        ("t", " compact , delete", Ok(vec![to("cleanup.policy", "compact,delete")])),
        (OFFSETS_TOPIC, "compact", Ok(vec![])),
        (OFFSETS_TOPIC, "delete", refused),
    ] {
        assert_eq!(changed(topic, &[], &[("cleanup.policy", Set(policy))]), outcome, "{topic} {policy}");
    }
}

#[test]
fn the_default_of_a_setting_can_be_named_before_the_cluster_is_upgraded() {
    let changes = |version, name, change| {
        let mut image = image(NEW_TOPIC, &[]);
        image.cluster.metadata_version = version;
        read(translate(&Settings::of_new_topic(&image, "t"), entries(&[(name, change)])))
    };
    let policy = |version| changes(version, "cleanup.policy", Set("delete"));
    assert_eq!(policy(Feature::Compaction.since() - 1), Ok(vec![]), "Kafka Streams names it for each of its topics");
    assert_eq!(policy(Feature::Compaction.since()), Ok(vec![to("cleanup.policy", "delete")]));
    let older = Feature::KafkaConfigs.since() - 1;
    assert_eq!(changes(older, "leader.replication.throttled.replicas", Unset), Ok(vec![]));
    assert_eq!(changes(older, "flush.messages", Set("1")), Ok(vec![to("flush.messages", "1")]));
}

#[test]
fn lists_can_be_appended_to_and_subtracted_from() {
    let policy = |own: &[(&str, &str)], change| changed("t", own, &[("cleanup.policy", change)]);
    assert_eq!(policy(&[], Append("compact")), Ok(vec![to("cleanup.policy", "delete,compact")]));
    let both = [("cleanup.policy", "delete,compact")];
    assert_eq!(policy(&both, Append("compact")), Ok(vec![to("cleanup.policy", "delete,compact")]));
    assert_eq!(policy(&both, Subtract("delete")), Ok(vec![to("cleanup.policy", "compact")]));
    for change in [Append("5"), Subtract("5")] {
        let refused = Err((ErrorCode::InvalidConfig, "retention.ms".to_owned()));
        assert_eq!(changed("t", &[], &[("retention.ms", change)]), refused, "no list");
    }
}

#[test]
fn a_setting_cannot_be_changed_twice_in_one_request() {
    let twice = [("retention.ms", Set("1000")), ("retention.ms", Set("2000"))];
    assert_eq!(changed("t", &[], &twice), Err((ErrorCode::InvalidConfig, "config name".to_owned())));
}

#[test]
fn replacing_all_configs_unsets_those_that_are_not_named() {
    let image = image(NEW_TOPIC, &[("retention.ms", "1000"), ("segment.ms", "2000"), ("flush.policy", "sync")]);
    let replaced =
        |name, value| read(replace(&Settings::of_new_topic(&image, "t"), of_topics(), entries(&[(name, Set(value))])));
    let (messages, retention) = (unset("flush.messages"), unset("retention.ms"));
    let expected = vec![messages.clone(), unset("flush.policy"), retention.clone(), to("segment.ms", "3000")];
    assert_eq!(replaced("segment.ms", "3000"), Ok(expected));
    let expected = vec![messages, to("flush.ms", NEVER), retention, unset("segment.ms")];
    assert_eq!(replaced("flush.ms", NEVER), Ok(expected), "the policy is left to the controller");
}

#[test]
fn replacing_the_configs_of_all_brokers_spares_authorization_retention_and_what_is_static_in_kafka() {
    let own = [
        ("authorization.enable", "true"),
        ("super.users", "User:a"),
        (ALLOW_WITHOUT_ACL, "true"),
        ("num.partitions", "3"),
        ("retention.ms", "-1"),
        ("segment.ms", "5000"),
    ];
    let image = image(ConfigResource::Cluster, &own);
    let settings = Settings::of(&image, ConfigResource::Cluster);
    let unchanged = (of_broker(ALLOW_WITHOUT_ACL).expect("a known name"), Set("true"));
    for wanted in [vec![], vec![unchanged]] {
        assert_eq!(read(replace(&settings, of_brokers(), wanted)), Ok(vec![unset("segment.ms")]));
    }
    assert!(of_broker("super.users").is_err() && of_broker("authorization.enable").is_err());
}
