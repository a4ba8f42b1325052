use super::*;

fn outcome_of(name: &str, text: &str) -> Outcome {
    translate(&file::parse(text).expect("valid"))[name].clone()
}

/// The settings that a file comes to.
fn settings(text: &str) -> Vec<String> {
    let properties = file::parse(text).expect("valid");
    let set = translate(&properties).into_values().filter_map(|outcome| match outcome {
        Outcome::Sets { key, value } => Some(format!("{key}={value}")),
        _ => None,
    });
    set.collect()
}

#[test]
fn names_and_units_are_converted() {
    for (property, setting) in [
        ("num.partitions=+3 ", "num.partitions=3"),
        ("auto.create.topics.enable=TRUE", "auto.create.topics.enable=true"),
        ("log.retention.hours=-1", "retention.ms=-1"),
        ("log.retention.minutes=-5", "retention.ms=-1"),
        ("log.retention.hours=2147483647", "retention.ms=7730941129200000"),
        ("log.retention.minutes=2", "retention.ms=120000"),
        ("log.retention.bytes=-2", "retention.bytes=-1"),
        ("log.roll.hours=1", "segment.ms=3600000"),
        ("log.cleanup.policy=compact, delete", "cleanup.policy=compact,delete"),
        ("message.max.bytes=10485760", "max.message.bytes=10485760"),
        ("authorizer.class.name=kafka.security.authorizer.AclAuthorizer", "authorization.enable=true"),
        ("authorizer.class.name=", "authorization.enable=false"),
    ] {
        assert_eq!(settings(property), [setting]);
    }
}

#[test]
fn milliseconds_win_over_minutes_and_minutes_over_hours() {
    let all = "log.retention.hours=1\nlog.retention.minutes=1\nlog.retention.ms=-1";
    assert_eq!(settings(all), ["retention.ms=-1"]);
    assert_eq!(outcome_of("log.retention.hours", all), Outcome::Overridden { by: "log.retention.ms" });
    assert_eq!(settings("log.retention.hours=-1\nlog.retention.minutes=1"), ["retention.ms=60000"]);
    assert_eq!(settings("log.roll.hours=1\nlog.roll.ms=5000"), ["segment.ms=5000"]);
}

#[test]
fn a_topic_config_that_kafka_ignores_in_this_file_deletes_nothing_here() {
    let text = "retention.ms=1000\nlog.retention.hours=-1";
    assert_eq!(settings(text), ["retention.ms=-1"]);
    assert_eq!(outcome_of("retention.ms", text), Outcome::OfTopics { on_brokers: "log.retention.ms" });
}

#[test]
fn a_setting_is_set_once_even_if_both_of_its_names_are_used() {
    assert_eq!(settings("replica.lag.max.ms=100\nreplica.lag.time.max.ms=200"), ["replica.lag.max.ms=200"]);
}

#[test]
fn refusals_name_the_property_and_hide_passwords() {
    for (text, part) in [
        ("log.retention.hours=168 # a week", "168 # a week, allowed: a whole number"),
        ("log.roll.hours=0", "segment.ms, which must be a whole number from"),
        ("unclean.leader.election.enable=yes", "one of false, true"),
        ("authorizer.class.name=com.example.Opa", "plugins do not run here"),
        ("num.partitions=3\\\nssl.key.password=hunter2", "(hidden)"),
    ] {
        let name = text.split('=').next().expect("a name");
        let Outcome::Refused(error) = outcome_of(name, text) else { panic!("{text} is taken") };
        assert!(error.message.starts_with(name) && error.message.contains(part), "{}", error.message);
    }
}

#[test]
fn other_properties_are_explained() {
    assert_eq!(outcome_of("log.dirs", "log.dirs=/a"), Outcome::InNodeFile("data.dir"));
    assert_eq!(outcome_of("zookeeper.connect", "zookeeper.connect=a"), Outcome::NoMeaning("there is no ZooKeeper"));
    let min_isr = outcome_of("transaction.state.log.min.isr", "transaction.state.log.min.isr=2");
    assert!(min_isr.reason().contains("min.insync.replicas"));
    let without_meaning = "log.preallocate=true\nlog.flush.interval.ms=1000";
    assert!(settings(without_meaning).is_empty());
    assert!(outcome_of("log.flush.interval.ms", without_meaning).reason().contains("flush.policy"));
    assert_eq!(outcome_of("confluent.license", "confluent.license=a"), Outcome::Unknown);
}

#[test]
fn every_default_of_kafka_is_a_valid_setting_and_counts_only_if_left_out() {
    let all = defaults(&Properties::new());
    for (property, _) in table::DEFAULTS {
        assert!(all.iter().any(|default| default.property == *property), "{property}");
    }
    let rest = defaults(&file::parse("log.retention.ms=-1").expect("valid"));
    assert_eq!(rest.len() + 1, all.len());
    assert!(rest.iter().all(|default| default.key != "retention.ms"));
}
