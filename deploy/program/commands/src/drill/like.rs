//! `--like`: reads the layout, the goals and the settings of a running cluster, and shrinks them to a copy that fits one machine. This is the
//! only part of a drill that talks to a cluster that it has not started, and it only asks.
//!
//! The copy keeps all controllers and all data centres. It has a few brokers in each, and one topic for each kind of topic.

use super::settings::RTT;
use super::shape::{self, Shape};
use crate::limits::{DEV_CONTROLLERS_MAX, DRILL_BROKERS_MAX, DRILL_READ_PATIENCE, DRILL_TOPICS_MAX};
use crate::node::NodeName;
use crate::role::{failed, wrong};
use ::drill::NOT_COPIED;
use client::admin::wire;
use client::cli::{Failure, Globals, counted};
use client::{Admin, NewTopic};
use protocol::limits::{RTT_MS_MAX, RTT_MS_MIN};
use protocol::locality::Locality;
use protocol::metadata::configs::{self, AUTHORIZATION_KEYS, BALANCE_MODE, LEASE_GRACE_LOWERED_FROM, SURVIVE};
use protocol::timers::Timers;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The settings of a topic that decide what a failure does to it.
const DURABILITY_KEYS: [&str; 9] = [
    configs::SURVIVE,
    configs::DC_LOSS_POLICY,
    configs::LEADER_LOCALITY,
    configs::OBSERVERS,
    "min.insync.replicas",
    "min.insync.dcs",
    "flush.policy",
    "flush.interval.ms",
    "unclean.recovery.policy",
];

/// Defaults for topics that would remove or refuse the drill's records, which it would take for a loss.
const HARMFUL_DEFAULTS: [&str; 4] =
    ["retention.ms", "retention.bytes", configs::CLEANUP_POLICY, LEASE_GRACE_LOWERED_FROM];

/// The longest part of a topic's name that the name of its copy has. With the prefix, it is within the limit for names.
const NAME_CHARS: usize = 200;

pub(super) async fn read(address: &str, globals: &Globals) -> Result<Shape, Failure> {
    let config = Globals { bootstrap: Some(address.to_owned()), ..globals.clone() }.client_config()?;
    let admin =
        Admin::new(config).with_timeout(globals.timeout.map_or(DRILL_READ_PATIENCE, std::time::Duration::from_millis));
    let (cluster, quorum, sites, topics, configs) = tokio::try_join!(
        admin.describe_cluster(),
        admin.describe_quorum(),
        admin.describe_sites(""),
        admin.describe_topics(&[], false),
        admin.describe_configs(wire::ResourceKind::ResourceCluster, ""),
    )?;
    let controllers = localities(quorum.voters.iter().map(|voter| &voter.locality))?;
    let brokers = localities(cluster.brokers.iter().map(|broker| &broker.locality))?;
    let mut copy = shrink(&controllers, &brokers, &topics.topics, &configs.entries).map_err(wrong)?;
    let (controllers, brokers) = (counted(controllers.len(), "controller"), counted(brokers.len(), "broker"));
    copy.remarks.insert(0, ("copy of".to_owned(), format!("{address}, which has {controllers} and {brokers}")));
    match rtt_ms(&sites.sites) {
        Some(rtt_ms) => copy.rtt_ms = rtt_ms,
        None => {
            copy.remarks.push((NOT_COPIED.to_owned(), format!("{RTT}, which the cluster does not reveal; -X sets it")))
        }
    }
    Ok(copy)
}

fn localities<'a>(texts: impl Iterator<Item = &'a String>) -> Result<Vec<Locality>, Failure> {
    texts.map(|text| text.parse().map_err(failed)).collect()
}

fn shrink(
    controllers: &[Locality],
    brokers: &[Locality],
    topics: &[wire::TopicDescription],
    configs: &[wire::ConfigValue],
) -> Result<Shape, String> {
    // A new cluster has other values than the defaults for these two, so they are copied even if they are not set.
    let is_copied = |entry: &&wire::ConfigValue| {
        let key = entry.key.as_str();
        let is_set = entry.source != "default" || [SURVIVE, BALANCE_MODE].contains(&key);
        is_set && !HARMFUL_DEFAULTS.contains(&key) && !AUTHORIZATION_KEYS.contains(&key)
    };
    let configs: BTreeMap<_, _> =
        configs.iter().filter(is_copied).map(|entry| (entry.key.clone(), entry.value.clone())).collect();
    let (kinds, left_out) = kinds(topics);
    let by_default = configs.get("default.replication.factor").and_then(|value| value.parse().ok()).unwrap_or(3);
    let replicas = kinds.iter().map(|topic| topic.replication_factor).fold(by_default, u32::max);
    let brokers = few_brokers(brokers, replicas as usize);
    for (count, role, most) in [
        (controllers.len(), "controllers", DEV_CONTROLLERS_MAX as usize),
        (brokers.len(), "brokers", DRILL_BROKERS_MAX),
    ] {
        if !(1..=most).contains(&count) {
            return Err(format!("a copy of the cluster of --like would have {count} {role}, allowed: 1 to {most}"));
        }
    }
    let mut topics: Vec<NewTopic> = kinds.into_iter().map(|topic| copy_of(topic, brokers.len() as u32)).collect();
    let mut remarks = Vec::new();
    if left_out > 0 {
        remarks.push((NOT_COPIED.to_owned(), format!("{} with rarer settings", counted(left_out, "topic"))));
    }
    if topics.is_empty() {
        remarks.push((
            NOT_COPIED.to_owned(),
            "topics, because this login sees none; the drill's has the cluster's defaults".to_owned(),
        ));
        topics.push(shape::topic("orders", brokers.len() as u32));
    }
    let controllers = (1..).map(NodeName::controller).zip(controllers.iter().cloned());
    Ok(Shape {
        name: "copy".to_owned(),
        nodes: controllers.chain((1..).map(NodeName::broker).zip(brokers)).collect(),
        rtt_ms: Timers::default().rtt_ms,
        configs,
        topics,
        remarks,
    })
}

/// Two brokers of each data centre, or more if the replicas need them, in as many racks as possible.
fn few_brokers(all: &[Locality], replicas: usize) -> Vec<Locality> {
    let mut by_dc: BTreeMap<_, Vec<&Locality>> = BTreeMap::new();
    for locality in all {
        by_dc.entry(locality.data_centre()).or_default().push(locality);
    }
    for brokers in by_dc.values_mut() {
        let mut racks = BTreeSet::new();
        let (first, others): (Vec<_>, Vec<_>) =
            brokers.iter().copied().partition(|locality| racks.insert(locality.rack.clone()));
        *brokers = [first, others].concat();
    }
    let mut kept = Vec::new();
    for round in 0..all.len() {
        if round >= 2 && kept.len() >= replicas.max(3) {
            break;
        }
        kept.extend(by_dc.values().filter_map(|brokers| brokers.get(round).copied().cloned()));
    }
    kept
}

fn durability(topic: &wire::TopicDescription) -> Vec<(String, String)> {
    let own = topic.configs.iter().filter(|entry| DURABILITY_KEYS.contains(&entry.key.as_str()));
    own.map(|entry| (entry.key.clone(), entry.value.clone())).collect()
}

/// The first topic of each of the most common kinds and of the kind with the fewest replicas, and the number of topics of other kinds.
fn kinds(topics: &[wire::TopicDescription]) -> (Vec<&wire::TopicDescription>, usize) {
    let mut by_kind: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for topic in topics.iter().filter(|topic| topic.error.is_none() && !topic.name.starts_with("__")) {
        by_kind.entry((topic.replication_factor, durability(topic))).or_default().push(topic);
    }
    let mut kinds: Vec<_> = by_kind.into_values().collect();
    kinds.sort_by_key(|topics| Reverse(topics.len()));
    let weakest = (0..kinds.len()).min_by_key(|at| kinds[*at][0].replication_factor);
    if let Some(at) = weakest.filter(|at| *at >= DRILL_TOPICS_MAX) {
        kinds.swap(at, DRILL_TOPICS_MAX - 1);
    }
    let left_out = kinds.iter().skip(DRILL_TOPICS_MAX).map(Vec::len).sum();
    (kinds.iter().take(DRILL_TOPICS_MAX).map(|topics| topics[0]).collect(), left_out)
}

fn copy_of(topic: &wire::TopicDescription, brokers: u32) -> NewTopic {
    let name: String = topic.name.chars().take(NAME_CHARS).collect();
    NewTopic {
        replicas: topic.replication_factor,
        configs: durability(topic),
        ..shape::topic(&format!("like-{name}"), brokers)
    }
}

/// No request returns a node's `max.inter.dc.rtt.ms`. But for a site without the active controller, the two pauses of the forecast differ by
/// just the two times after which a broker is fenced, and those follow from it.
fn rtt_ms(sites: &[wire::Site]) -> Option<u64> {
    let losses = sites.iter().filter(|site| !site.has_active_controller).filter_map(|site| site.loss.as_ref());
    let difference = losses.map(|loss| loss.pause_after_silence_ms.saturating_sub(loss.pause_after_kill_ms)).max()?;
    let fits = |timers: &Timers| {
        // If the site has a controller, brokers may need longer to leave that one.
        let silences = [timers.session_timeout_ms, timers.session_timeout_ms.max(protocol::limits::FEED_SILENCE_MS)];
        silences.contains(&difference.saturating_add(timers.fence_after_reset_ms))
    };
    (RTT_MS_MIN..=RTT_MS_MAX).map(Timers::from_rtt).rfind(fits).map(|timers| timers.rtt_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn places(text: &str) -> Vec<Locality> {
        text.split(' ').map(|place| format!("eu/{place}").parse().unwrap()).collect()
    }

    #[test]
    fn the_round_trip_follows_from_the_forecast_for_a_site_with_or_without_a_controller() {
        for timers in (5..=40).map(Timers::from_rtt) {
            for least_ms in [0, protocol::limits::FEED_SILENCE_MS] {
                let mut site = wire::Site::default();
                let loss = site.loss.get_or_insert_default();
                loss.pause_after_kill_ms = timers.fence_after_reset_ms;
                loss.pause_after_silence_ms = timers.session_timeout_ms.max(least_ms);
                assert_eq!(rtt_ms(&[site]), Some(timers.rtt_ms));
            }
        }
    }

    #[test]
    fn a_copy_has_every_data_centre_and_enough_brokers_for_the_replicas() {
        assert_eq!(few_brokers(&places("a/1 a/1 a/2 a/3 b/1 b/1 b/1 c/1"), 3), places("a/1 b/1 c/1 a/2 b/1"));
        assert_eq!(few_brokers(&places("a/1 a/1 a/2 a/2 a/3 a/3"), 3), places("a/1 a/2 a/3"));
        assert_eq!(few_brokers(&places("a/1 a/1 a/2 a/2 a/3 a/3"), 5).len(), 5);
    }

    #[test]
    fn a_rare_topic_with_one_replica_is_not_left_out() {
        let topic = |replication_factor| wire::TopicDescription { replication_factor, ..Default::default() };
        let topics = [2, 2, 3, 3, 4, 4, 5, 5, 1].map(topic);
        let (kept, left_out) = kinds(&topics);
        assert_eq!((Vec::from_iter(kept.iter().map(|it| it.replication_factor)), left_out), (vec![2, 3, 4, 1], 2));
    }

    #[test]
    fn a_copy_has_one_topic_of_each_kind_and_the_settings_that_matter() {
        let topic = |name: &str, replication_factor, key: &str| wire::TopicDescription {
            name: name.to_owned(),
            replication_factor,
            configs: vec![wire::ConfigEntry { key: key.to_owned(), value: "1".to_owned() }],
            ..Default::default()
        };
        let topics = [
            topic("a", 1, "min.insync.replicas"),
            topic("b", 3, "segment.ms"),
            topic("c", 3, "retention.ms"),
            topic("__d", 2, ""),
        ];
        let config = |(key, source): (&str, &str)| wire::ConfigValue {
            key: key.to_owned(),
            source: source.to_owned(),
            ..Default::default()
        };
        let configs = [
            ("survive", "default"),
            ("flush.policy", "cluster"),
            ("segment.ms", "default"),
            ("super.users", "cluster"),
        ]
        .map(config);
        let copy = shrink(&places("a/1"), &places("a/1 a/2 a/3"), &topics, &configs).unwrap();
        let kinds: Vec<_> =
            copy.topics.iter().map(|topic| (topic.name.as_str(), topic.replicas, topic.configs.len())).collect();
        assert_eq!(kinds, [("drill-like-b", 3, 0), ("drill-like-a", 1, 1)]);
        assert_eq!(Vec::from_iter(copy.configs.keys()), ["flush.policy", "survive"]);
    }
}
