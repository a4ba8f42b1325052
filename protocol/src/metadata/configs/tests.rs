//! The keys, their allowed values, and which value is in force.

use super::*;
use crate::ids::{BrokerId, TopicId};
use crate::metadata::record::{COMPACTION_VERSION, KAFKA_CONFIGS_VERSION};
use uuid::Uuid;

#[test]
fn defaults_are_allowed_and_keys_are_unique() {
    let resource = |d: &Definition| match d {
        d if d.topic => ConfigResource::Topic(TopicId::default()),
        d if d.cluster => ConfigResource::Cluster,
        _ => ConfigResource::Broker(BrokerId(1)),
    };
    for definition in SCHEMA {
        assert_eq!(check(resource(definition), definition.key, definition.default), Ok(()));
        assert_eq!(SCHEMA.iter().filter(|d| d.key == definition.key).count(), 1, "{}", definition.key);
        assert!(
            definition.key.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'.'),
            "{}",
            definition.key
        );
    }
}

#[test]
fn numbers_out_of_range_are_refused_with_key_value_and_limit() {
    for definition in SCHEMA {
        let Kind::Integer { min, max } = definition.kind else { continue };
        let resource =
            if definition.cluster { ConfigResource::Cluster } else { ConfigResource::Topic(TopicId::default()) };
        let given = |value: i128| check(resource, definition.key, &value.to_string());
        assert_eq!((given(min.into()), given(max.into())), (Ok(()), Ok(())), "{}", definition.key);
        for out in [i128::from(min) - 1, i128::from(max) + 1] {
            let error = given(out).expect_err("out of range");
            assert_eq!((error.code, error.field.as_str()), (ErrorCode::InvalidConfig, definition.key));
            assert_eq!((error.value, error.limit), (out.to_string(), definition.limit()));
        }
    }
}

#[test]
fn a_text_is_allowed_if_its_function_accepts_it() {
    let kind = Kind::Text { allowed: "up to 3 letters", accepts: |text| text.len() <= 3 };
    let definition = cluster("some.text", kind, "");
    assert!(definition.accepts("") && definition.accepts("abc") && !definition.accepts("abcd"));
    assert_eq!(definition.limit(), "up to 3 letters");
}

#[test]
fn cleanup_policy_and_dirty_ratio_take_what_kafka_takes() {
    let allowed = |key, value| check(ConfigResource::Topic(TopicId::default()), key, value).is_ok();
    for (value, is_allowed) in [("", true), ("compact", true), ("compact,delete", true), ("delete,compact", true)]
        .into_iter()
        .chain([("none", false), ("Compact", false), ("compact, delete", false), ("compact,", false)])
    {
        assert_eq!(allowed("cleanup.policy", value), is_allowed, "{value:?}");
    }
    for (value, is_allowed) in
        [("0", true), ("1", true), (".5", true), ("5e-1", true), ("1.1", false), ("-0.1", false), ("NaN", false)]
    {
        assert_eq!(allowed("min.cleanable.dirty.ratio", value), is_allowed, "{value:?}");
    }
}

#[test]
fn a_least_age_for_compaction_is_not_above_the_greatest_one() {
    let topic = ConfigResource::Topic(TopicId(Uuid::from_u128(1)));
    let mut image = MetadataImage::default();
    image.configs.set(topic, "min.compaction.lag.ms", "10");
    assert_eq!(check_compaction_lags(&image, topic), Ok(()));
    image.configs.set(ConfigResource::Cluster, "max.compaction.lag.ms", "9");
    let error = check_compaction_lags(&image, topic).expect_err("10 is more than 9");
    assert_eq!(
        (error.code, error.field.as_str(), error.value.as_str()),
        (ErrorCode::InvalidConfig, "min.compaction.lag.ms", "10")
    );
}

#[test]
fn topics_can_be_compacted_only_once_every_node_takes_gaps() {
    let topic = ConfigResource::Topic(TopicId::default());
    let set = |version| check_at(version, topic, "cleanup.policy", "compact").map_err(|error| error.code);
    assert_eq!(set(COMPACTION_VERSION - 1), Err(ErrorCode::UnsupportedVersion));
    assert_eq!(set(COMPACTION_VERSION), Ok(()));
}

#[test]
fn values_that_older_nodes_refuse_wait_until_the_cluster_is_upgraded() {
    let topic = ConfigResource::Topic(TopicId::default());
    for (key, known, new) in [
        ("segment.ms", "1000", "100"),
        ("segment.bytes", "1073741824", "2147483647"),
        ("max.message.bytes", "16777216", "25000000"),
        ("max.message.bytes", "1024", "0"),
        ("min.insync.replicas", "32", "33"),
        ("retention.bytes", "-1", "-2"),
    ] {
        let set = |version, value| check_at(version, topic, key, value).map_err(|error| error.code);
        assert_eq!(set(KAFKA_CONFIGS_VERSION - 1, known), Ok(()), "{key}");
        assert_eq!(set(KAFKA_CONFIGS_VERSION - 1, new), Err(ErrorCode::UnsupportedVersion), "{key}");
        assert_eq!(set(KAFKA_CONFIGS_VERSION, new), Ok(()), "{key}");
    }
}

#[test]
fn misspelt_values_and_keys_of_other_resources_are_refused() {
    let topic = ConfigResource::Topic(TopicId(Uuid::from_u128(1)));
    for bad in ["", " 2", "2 ", "+2x", "two", "0x2", "2.0", "99999999999999999999"] {
        assert!(check(topic, "min.insync.replicas", bad).is_err(), "{bad:?}");
    }
    for bad in ["Sync", "sync ", "", "fsync"] {
        assert!(check(topic, "flush.policy", bad).is_err(), "{bad:?}");
    }
    assert!(check(topic, "delete.grace.ms", "1").expect_err("a cluster key").limit.contains("retention.ms"));
    assert!(check(ConfigResource::Broker(BrokerId(1)), "replica.lag.max.ms", "100").is_ok());
    assert!(check(topic, "replica.lag.max.ms", "100").is_err());
}

#[test]
fn the_value_of_a_topic_goes_before_that_of_the_cluster_and_the_default() {
    let topic = TopicId(Uuid::from_u128(1));
    let mut image = MetadataImage::default();
    assert_eq!(image.topic_config(topic).min_insync_replicas, 2);
    image.configs.set(ConfigResource::Cluster, "min.insync.replicas", "3");
    assert_eq!(image.topic_config(topic).min_insync_replicas, 3);
    image.configs.set(ConfigResource::Topic(topic), "min.insync.replicas", "1");
    assert_eq!(image.topic_config(topic).min_insync_replicas, 1);
    image.configs.unset(ConfigResource::Topic(topic), "min.insync.replicas");
    image.configs.unset(ConfigResource::Cluster, "min.insync.replicas");
    assert_eq!(image.configs, ConfigsImage::default(), "removed values leave nothing behind");
}

#[test]
fn the_values_in_force_are_read_as_types() {
    let topic = TopicId(Uuid::from_u128(1));
    let mut image = MetadataImage::default();
    let mut with = |key: &str, value: &str| {
        image.configs.set(ConfigResource::Topic(topic), key, value);
        image.topic_config(topic)
    };
    assert_eq!(with("flush.policy", "os").flush_policy, FlushPolicy::Os);
    assert_eq!(with("flush.policy", "interval").flush_policy, FlushPolicy::Interval);
    assert_eq!(with("unclean.recovery.policy", "longest").unclean_recovery_policy, UncleanRecoveryPolicy::Longest);
    assert_eq!(with("retention.ms", "-1").retention_ms, None);
    assert_eq!(with("retention.ms", "0").retention_ms, Some(0));
    assert_eq!(with("retention.bytes", "-1").retention_bytes, None);
    assert_eq!(with("min.cleanable.dirty.ratio", "0.25").compaction, None, "only `cleanup.policy` switches it on");
    let compacted = with("cleanup.policy", "compact");
    let expected = CompactionConfig {
        dirty_millionths: 250_000,
        lag_ms: 0,
        lag_max_ms: i64::MAX as u64,
        delete_retention_ms: 86_400_000,
    };
    assert_eq!((compacted.deletes, compacted.compaction), (false, Some(expected)));
    assert_eq!((compacted.retention_ms, compacted.segment_ms), (None, 604_800_000), "retention deletes nothing");
    let both = with("cleanup.policy", "delete,compact");
    assert_eq!((both.deletes, both.compaction, both.retention_ms), (true, Some(expected), Some(0)));
    assert_eq!(with("max.compaction.lag.ms", "5000").segment_ms, 5_000, "the newest segment is never compacted");
    let neither = with("cleanup.policy", "");
    assert_eq!((neither.deletes, neither.compaction, neither.retention_ms), (false, None, None));
    for policy in [FlushPolicy::Sync, FlushPolicy::Interval, FlushPolicy::Os] {
        assert_eq!(FlushPolicy::from_wire(policy.to_wire()), policy);
        assert_eq!(with("flush.policy", policy.name()).flush_policy, policy);
    }
    assert_eq!(FlushPolicy::from_wire(0), FlushPolicy::Sync, "unknown numbers count as the strictest policy");
}

#[test]
fn areas_and_observers_are_checked_item_by_item() {
    let allowed = |key, value: &str| check(ConfigResource::Topic(TopicId::default()), key, value).is_ok();
    let many = |item: &str, count| vec![item; count].join(",");
    for good in ["", "eu", "eu/dc1,eu/dc2/r1", &many("eu", AREAS_MAX)] {
        assert!(allowed(LEADER_LOCALITY, good), "{good:?}");
    }
    for bad in [",", "eu/", "eu/dc1/r1/x", "eu dc1", "eu:1", &many("eu", AREAS_MAX + 1)] {
        assert!(!allowed(LEADER_LOCALITY, bad), "{bad:?}");
    }
    for good in ["", "eu/dc3:1", "eu/dc3/r1:8,us:2"] {
        assert!(allowed(OBSERVERS, good), "{good:?}");
    }
    for bad in ["eu", "eu:", ":1", "eu:0", "eu:9", "eu:+1", "eu:01", "eu:1:1", &many("eu:1", AREAS_MAX + 1)] {
        assert!(!allowed(OBSERVERS, bad), "{bad:?}");
    }
}

#[test]
fn settings_of_survival_and_balance_need_version_6_and_have_their_places() {
    let places =
        [ConfigResource::Cluster, ConfigResource::Broker(BrokerId(1)), ConfigResource::Topic(TopicId::default())];
    for (keys, expected) in [
        (&[SURVIVE, DC_LOSS_POLICY, LEADER_LOCALITY, OBSERVERS][..], [true, false, true]),
        (&[LEADERSHIP], [false, true, false]),
        (&[BALANCE_MODE, BALANCE_PAUSED, BROKER_GONE], [true, false, false]),
    ] {
        for key in keys {
            let setting = definition(key).expect("it is in the schema");
            assert_eq!(
                (setting.feature.since(), places.map(|place| setting.allowed_on(place))),
                (6, expected),
                "{key}"
            );
        }
    }
}

#[test]
fn a_cluster_in_which_nothing_was_set_has_no_goal_and_no_balancer() {
    let image = MetadataImage::default();
    assert_eq!(image.goal(ConfigResource::Cluster), None);
    assert_eq!(image.config_value(ConfigResource::Cluster, BALANCE_MODE), Some("off"));
    assert!(image.wanted_observers(TopicId::default()).is_empty() && image.leader_areas(TopicId::default()).is_empty());
}
