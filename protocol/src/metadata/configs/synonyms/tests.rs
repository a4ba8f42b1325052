//! What Kafka's names do to the settings, and how both read back.

use super::*;
use crate::ids::TopicId;
use crate::metadata::record::KAFKA_CONFIGS_VERSION;

const TOPIC: ConfigResource = ConfigResource::Topic(TopicId(uuid::Uuid::nil()));

fn image_at(version: u16) -> MetadataImage {
    let mut image = MetadataImage::default();
    image.cluster.metadata_version = version;
    image
}

/// Carries out one request, written as `key=value` to set and `key` to unset.
fn alter(image: &mut MetadataImage, resource: ConfigResource, request: &str) -> Result<(), ErrorCode> {
    let change = |word: &str| match word.replace("never", NEVER).split_once('=') {
        Some((key, value)) => (key.to_owned(), Some(value.to_owned())),
        None => (word.to_owned(), None),
    };
    let changes = request.split_whitespace().map(change).collect();
    for (key, value) in resolve(image, resource, changes).map_err(|error| error.code)? {
        match value {
            Some(value) => image.configs.set(resource, &key, &value),
            None => image.configs.unset(resource, &key),
        }
    }
    Ok(())
}

/// The image after requests for the topic, with semicolons between them.
fn after(mut image: MetadataImage, requests: &str) -> MetadataImage {
    requests.split(';').for_each(|request| assert_eq!(alter(&mut image, TOPIC, request), Ok(()), "{requests}"));
    image
}

/// The policy in force, with its interval if it has one.
fn policy(image: &MetadataImage) -> String {
    let config = image.topic_config(TopicId::default());
    match config.flush_policy.name() {
        "interval" => config.flush_interval_ms.to_string(),
        name => name.to_owned(),
    }
}

/// The topic's own values under Kafka's names.
fn own(image: &MetadataImage) -> String {
    let shown = |key| image.own_config(TOPIC, key).map(|value| format!("{key}={}", value.replace(NEVER, "never")));
    [FLUSH_MESSAGES, FLUSH_MS, UNCLEAN_ELECTION].into_iter().filter_map(shown).collect::<Vec<_>>().join(" ")
}

#[test]
fn kafkas_names_read_back_as_they_were_set_and_their_promises_are_kept() {
    for (request, expected) in [
        ("flush.messages=1", "sync"),
        ("flush.messages=10000", "sync"),
        ("flush.ms=0", "sync"),
        ("flush.ms=9", "sync"),
        ("flush.ms=700", "700"),
        ("flush.ms=12345678", "3600000"),
        ("flush.messages=10000 flush.ms=1000", "sync"),
        ("flush.messages=never flush.ms=1000", "1000"),
        ("flush.messages=never flush.ms=never", "os"),
        ("unclean.leader.election.enable=true", "os"),
    ] {
        let mut image = image_at(KAFKA_CONFIGS_VERSION);
        image.configs.set(ConfigResource::Cluster, FLUSH_POLICY, "os");
        let changed = after(image.clone(), request);
        assert_eq!((own(&changed), policy(&changed)), (request.to_owned(), expected.to_owned()));
        let listed: Vec<_> = changed.configs_as_set(TOPIC).map(|(key, _)| key).collect();
        assert_eq!(listed.len(), request.split(' ').count(), "{request}: {listed:?}");
        assert_eq!(after(changed.clone(), &listed.join(" ")), image, "{request}: deleting leaves nothing behind");
    }
}

#[test]
fn the_latest_request_decides_whichever_names_it_uses() {
    for (requests, shown, expected) in [
        ("flush.policy=sync", "flush.messages=1", "sync"),
        ("flush.policy=interval", "flush.ms=1000", "1000"),
        ("flush.policy=os", "flush.messages=never flush.ms=never", "os"),
        ("flush.policy=sync; flush.ms=700", "flush.messages=1 flush.ms=700", "sync"),
        ("flush.policy=os; flush.ms=700", "flush.ms=700", "700"),
        ("flush.policy=os; flush.messages=5", "flush.messages=5", "sync"),
        ("flush.policy=interval flush.interval.ms=700; flush.ms=2000", "flush.ms=2000", "2000"),
        ("flush.policy=interval flush.interval.ms=700; flush.ms", "", "sync"),
        ("flush.messages=5 flush.ms=700; flush.messages", "flush.ms=700", "700"),
        ("flush.messages=5; flush.policy=os", "flush.messages=never flush.ms=never", "os"),
        ("flush.messages=5; flush.policy=sync", "flush.messages=5", "sync"),
        ("flush.ms=700; flush.ms=never", "flush.ms=never", "sync"),
        ("flush.policy=os flush.ms=never", "flush.ms=never", "os"),
        (
            "unclean.leader.election.enable=TRUE; unclean.recovery.policy=manual",
            "unclean.leader.election.enable=false",
            "sync",
        ),
        ("unclean.recovery.policy=longest; unclean.leader.election.enable", "", "sync"),
    ] {
        let image = after(image_at(KAFKA_CONFIGS_VERSION), requests);
        assert_eq!((own(&image), policy(&image)), (shown.to_owned(), expected.to_owned()), "{requests}");
    }
}

#[test]
fn kafkas_defaults_change_no_policy_that_was_chosen() {
    let policies = ["", "flush.policy=os", "flush.policy=sync"];
    for version in [KAFKA_CONFIGS_VERSION - 1, KAFKA_CONFIGS_VERSION] {
        for (of_cluster, of_topic) in policies.into_iter().flat_map(|one| policies.map(|other| (one, other))) {
            let mut image = image_at(version);
            assert_eq!(alter(&mut image, ConfigResource::Cluster, of_cluster), Ok(()));
            let image = after(image, of_topic);
            for request in ["flush.messages=never", "flush.ms=never", "flush.messages=never flush.ms=never"] {
                assert_eq!(
                    policy(&after(image.clone(), request)),
                    policy(&image),
                    "{of_cluster}; {of_topic}; {request}"
                );
            }
        }
    }
}

#[test]
fn before_the_upgrade_only_the_settings_are_stored() {
    let old = || image_at(KAFKA_CONFIGS_VERSION - 1);
    let image = after(old(), "flush.messages=1 flush.ms=700 unclean.leader.election.enable=true");
    let stored: Vec<_> = image.configs.of(TOPIC).collect();
    assert_eq!(stored, [(FLUSH_INTERVAL, "700"), (FLUSH_POLICY, "sync"), (UNCLEAN_POLICY, "longest")]);
    assert_eq!(own(&image), "flush.messages=1 flush.ms=700 unclean.leader.election.enable=true");
    for request in ["flush.messages=10000", "flush.ms=0", "preallocate=true"] {
        assert_eq!(alter(&mut old(), TOPIC, request), Err(ErrorCode::UnsupportedVersion), "{request}");
    }
}

#[test]
fn bad_values_and_contradictions_are_refused() {
    for request in [
        "flush.messages=0",
        "flush.ms=-1",
        "flush.ms=soon",
        "unclean.leader.election.enable=yes",
        "flush.messages=1 flush.policy=os",
        "unclean.leader.election.enable=true unclean.recovery.policy=manual",
    ] {
        assert_eq!(
            alter(&mut image_at(KAFKA_CONFIGS_VERSION), TOPIC, request),
            Err(ErrorCode::InvalidConfig),
            "{request}"
        );
    }
}

#[test]
fn the_name_that_was_not_set_shows_what_is_in_force() {
    let image = after(image_at(KAFKA_CONFIGS_VERSION), "flush.ms=700");
    assert_eq!(image.shown_config(TOPIC, FLUSH_MESSAGES), Some(NEVER));
    assert_eq!(image.shown_config(ConfigResource::Cluster, FLUSH_MESSAGES), Some("1"));
}

#[test]
fn a_topics_time_limit_does_not_lift_the_clusters_limit_on_records() {
    let mut image = after(image_at(KAFKA_CONFIGS_VERSION), "flush.ms=700");
    assert_eq!(alter(&mut image, ConfigResource::Cluster, "flush.messages=1"), Ok(()));
    assert_eq!((policy(&image).as_str(), image.shown_config(TOPIC, FLUSH_MESSAGES)), ("sync", Some("1")));
    assert_eq!(policy(&after(image, "flush.messages=never flush.ms=700")), "700");
}

#[test]
fn kafkas_default_for_unclean_elections_spares_the_topic_of_transactions() {
    use crate::metadata::configs::UncleanRecoveryPolicy::{Longest, Manual};
    use crate::metadata::record::TopicCreated;
    for (name, request, expected) in [
        (TRANSACTIONS_TOPIC, "unclean.leader.election.enable=true", Manual),
        (TRANSACTIONS_TOPIC, "unclean.recovery.policy=longest", Longest),
        ("orders", "unclean.leader.election.enable=true", Longest),
    ] {
        let (mut image, topic) = (image_at(KAFKA_CONFIGS_VERSION), TopicId::default());
        image
            .topics
            .create(&TopicCreated { topic, name: name.to_owned(), replication_factor: 1, created_ms: 0 }, false);
        assert_eq!(alter(&mut image, ConfigResource::Cluster, request), Ok(()));
        assert_eq!(image.topic_config(topic).unclean_recovery_policy, expected, "{name}: {request}");
    }
}
