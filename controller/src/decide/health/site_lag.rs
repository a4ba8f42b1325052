//! The finding about partitions that refuse writes because all their followers in another data centre run, but lag.
//!
//! No rule is degraded for that by itself (docs/decisions/0016-degrade-each-partition.md). The finding advises moving the leaders, and
//! gives the command that weakens a rule only for partitions which cannot do without the slow link.

use super::finding::{Finding, Kind};
use crate::decide::limits::HEALTH_NAMED_MAX;
use crate::decide::membership::avoidance::{Cause, Unwell};
use crate::decide::text::{broker_list, counted};
use protocol::ids::BrokerId;
use protocol::locality::DataCentre;
use protocol::metadata::configs::SURVIVE;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;
use protocol::metadata::survival::Goal;
use protocol::metadata::topics::{Partition, Topic};
use std::collections::BTreeSet;

/// The partitions whose ISR would satisfy the rule with the active followers in the data centres that it lacks.
#[derive(Debug, Clone, Default)]
pub(super) struct SiteLag {
    partitions: usize,
    leaders: BTreeSet<BrokerId>,
    followers: BTreeSet<BrokerId>,
    /// Whether the leader of one of them is alone in its ISR.
    needs_single_copy: bool,
    /// The first few commands that let them take writes. Topics without settings of their own share one.
    commands: BTreeSet<String>,
}

impl SiteLag {
    /// Looks at a partition that has a leader, and whose ISR does not satisfy its rule.
    pub(super) fn add(&mut self, image: &MetadataImage, topic: &Topic, partition: &Partition) {
        let (rule, in_sync) = (image.partition_rule(topic, partition), image.localities(&partition.isr));
        let lags_elsewhere = |id: &BrokerId| {
            let running = image.brokers.get(*id).filter(|b| b.is_active() && image.loss_around(*id).is_none());
            running.is_some_and(|b| in_sync.iter().all(|at| at.data_centre() != b.locality.data_centre()))
        };
        let followers: Vec<_> = partition.electable().filter(lags_elsewhere).collect();
        let caught_up = [partition.isr.as_slice(), followers.as_slice()].concat();
        if !rule.holds(image, &caught_up) {
            return;
        }
        self.partitions += 1;
        self.leaders.extend(partition.leader);
        self.followers.extend(&followers);
        // Under another leader, these followers need nothing from this data centre.
        if rule.holds(image, &followers) {
            return;
        }
        self.needs_single_copy |= partition.isr.len() == 1;
        if self.commands.len() < HEALTH_NAMED_MAX {
            self.commands.insert(command(image, topic, partition));
        }
    }
}

/// The command after which the partition's ISR satisfies its rule.
fn command(image: &MetadataImage, topic: &Topic, partition: &Partition) -> String {
    let members = partition.isr.len();
    let mut settings = vec![("min.insync.dcs", "1".to_owned())];
    if members < image.partition_rule(topic, partition).min_replicas {
        settings.push(("min.insync.replicas", members.to_string()));
    }
    // With one data centre allowed, a survival goal still asks two replicas to be in two racks.
    let is_one_rack = image.localities(&partition.isr).into_iter().collect::<BTreeSet<_>>().len() == 1;
    if members > 1 && is_one_rack && partition.protection.spread >= Goal::Rack {
        settings.push((SURVIVE, "broker".to_owned()));
    }
    let is_own = settings.iter().any(|(key, _)| image.configs.get(ConfigResource::Topic(topic.id), key).is_some());
    let scope = if is_own { format!("--topic {} ", topic.name) } else { String::new() };
    let settings: Vec<_> = settings.iter().map(|(key, value)| format!("{key}={value}")).collect();
    format!("`seawall config set {scope}{}`", settings.join(" "))
}

pub(super) fn finding(image: &MetadataImage, lag: &SiteLag, unwell: &[Unwell]) -> Option<Finding> {
    // A follower that is unwell has a finding that names the cause.
    let (slow, sick): (Vec<_>, Vec<_>) =
        unwell.iter().partition(|other| matches!(other.cause, Cause::SlowLinks { .. }));
    let is_well = |id: &BrokerId| sick.iter().all(|other| other.broker != *id || other.hold_ms.is_some());
    let followers: Vec<_> = lag.followers.iter().copied().filter(is_well).collect();
    if followers.is_empty() {
        return None;
    }
    let leaders = Vec::from_iter(lag.leaders.iter().copied());
    let (from, to) = (sites(image, &leaders), sites(image, &followers));
    let way = if from == to { format!("between {to}") } else { format!("from {from} to {to}") };
    let staying = leaders.iter().find(|id| slow.iter().all(|other| other.broker != **id));
    let remedy = match staying {
        None => "The leaders move as soon as a follower can take over. Stopping their brokers forces that, but loses \
                 the records with acks=1 that they have not sent yet"
            .to_owned(),
        Some(id) => format!(
            "If only the leaders' side is slow, move them, as with `seawall broker demote {id}`{}",
            last_resort(lag)
        ),
    };
    Some(Finding {
        why: format!(
            "their followers there (broker {}) run, but are not in sync: the link between the data centres is too slow \
             for the traffic, or they are still catching up",
            broker_list(&followers)
        ),
        cost: "acks=all is refused there; no rule is degraded for lag, whatever `dc.loss.policy` says".to_owned(),
        next: format!("repair the link or lower the traffic. {remedy}"),
        ..Finding::new(
            Kind::DataCentreLags,
            format!("replication {way} lags behind in {}", counted(lag.partitions, "partition")),
        )
    })
}

fn sites(image: &MetadataImage, brokers: &[BrokerId]) -> String {
    let sites: BTreeSet<_> = image.localities(brokers).into_iter().map(|at| DataCentre::of(at).to_string()).collect();
    Vec::from_iter(sites).join(" and ")
}

/// How to give up durability, if some partition needs the slow link wherever it is led.
fn last_resort(lag: &SiteLag) -> String {
    if lag.commands.is_empty() {
        return String::new();
    }
    // Of two commands for the same setting, the one with the lower value has to run last.
    let commands = Vec::from_iter(lag.commands.iter().rev().cloned()).join(" and ");
    let at_risk = if lag.needs_single_copy { "even one disk there" } else { "it" };
    format!(
        ". If the link is slow in both directions, you can write to one data centre, and lose new records if {at_risk} is \
         lost: {commands}; without `--topic` that concerns all topics. Afterwards set the old values again, or \
         `seawall config unset` those that had none"
    )
}

#[cfg(test)]
mod tests {
    use crate::decide::tests::scene::*;
    use protocol::rpc::pb::admin::v1::ResourceKind::{ResourceCluster, ResourceTopic};

    #[test]
    fn a_slow_link_degrades_nothing_and_health_names_the_command_that_lets_writes_go_on() {
        let cases: [(&[(&str, &str)], _, _, _); 2] = [
            (&[SURVIVE_DC, ("dc.loss.policy", "degrade")], "set min.insync.dcs=1`", ResourceCluster, ""),
            (&[("min.insync.dcs", "2")], "set --topic t min.insync.dcs=1`", ResourceTopic, "t"),
        ];
        for (configs, command, kind, name) in cases {
            let mut scene = Scene::at(&TWO_BY_TWO);
            let at = scene.topic("t", &[1, 3, 2, 4], configs);
            let other = scene.topic("other", &[3, 1, 4, 2], &[SURVIVE_DC]);
            scene.slow.extend([(1, 3), (1, 4), (3, 1), (3, 2)]);
            scene.world.set_isr(other, &[3, 4]);
            scene.world.set_isr(at, &[1, 2]);
            scene.pass(60_000);
            assert!(!scene.takes_writes(at) && !scene.is_degraded(at));
            let found = scene.findings("data-centre-lags");
            assert_eq!(found[0].what, "replication between eu/dc1 and eu/dc2 lags behind in 2 partitions");
            assert!(found[0].next.contains(command), "{}", found[0].next);
            scene.set(kind, name, "min.insync.dcs", "1");
            scene.set(ResourceTopic, "other", "min.insync.dcs", "1");
            scene.pass(100);
            assert!(scene.takes_writes(at) && scene.findings("data-centre-lags").is_empty());
        }
    }

    #[test]
    fn a_leader_that_is_alone_in_its_data_centre_also_needs_fewer_replicas() {
        let mut scene = Scene::at(&THREE_SITES);
        let at = scene.topic("t", &[1, 2], &[("min.insync.dcs", "2"), ("min.insync.replicas", "2")]);
        scene.behind.insert(2);
        scene.world.set_isr(at, &[1]);
        let found = scene.findings("data-centre-lags");
        assert!(found[0].next.contains("t min.insync.dcs=1 min.insync.replicas=1`"), "{}", found[0].next);
        assert!(found[0].next.contains("if even one disk there is lost"), "{}", found[0].next);
    }

    #[test]
    fn health_names_the_slow_site_and_weakens_no_rule_that_the_other_sites_satisfy() {
        let mut scene = Scene::at(&THREE_SITES);
        let at = scene.topic("t", &[1, 2, 3], &[SURVIVE_DC]);
        scene.world.set_isr(at, &[1]);
        let found = scene.findings("data-centre-lags");
        assert_eq!(found[0].what, "replication from eu/dc1 to eu/dc2 and eu/dc3 lags behind in 1 partition");
        assert!(found[0].next.ends_with("`seawall broker demote 1`"), "{}", found[0].next);
    }

    #[test]
    fn followers_that_are_down_do_not_lag() {
        let mut scene = Scene::at(&TWO_BY_TWO);
        let at = scene.topic("t", &[1, 3, 2, 4], &[("min.insync.dcs", "2")]);
        scene.kill(&[3, 4]);
        assert!(!scene.takes_writes(at) && scene.findings("data-centre-lags").is_empty());
    }
}
