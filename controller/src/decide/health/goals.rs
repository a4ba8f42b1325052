//! Findings about topics that survive less than their goal, or than the brokers would allow. They need a scan over all partitions, which
//! is made once for each image.
//!
//! A shortfall that somebody has chosen, such as a small replication factor under `survive=auto`, is only a note.

use super::finding::{Finding, Kind};
use crate::decide::limits::HEALTH_TOPICS_NAMED_MAX;
use crate::decide::resources::topics::takes_replicas;
use crate::decide::survival::goal_settings::missing_brokers;
use crate::decide::survival::goals::{self, Growth};
use crate::decide::text::some_of;
use protocol::locality::Locality;
use protocol::metadata::configs::{BALANCE_MODE, SURVIVE};
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;
use protocol::metadata::survival::Goal;
use protocol::metadata::topics::{Partition, Topic};
use std::collections::BTreeMap;

/// Why a partition survives less than it should. A topic is listed under the first cause that one of its partitions has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    FewBrokers,
    /// Replicas are badly spread, and the brokers that could take them are down or closed.
    BrokersAway,
    /// The topic is to gain replicas, and the brokers that could take them are down or closed.
    GrowthLacksBrokers,
    BadlySpread,
    /// Replicas are being added or moved.
    BeingRepaired,
    /// The topic is to gain replicas, and the brokers for them are there.
    GrowthNotBegun,
    /// The replicas meet the goal, but the rule has not been raised yet.
    RuleLags,
    FewReplicas,
    Pinned,
    /// Writes wait for a lost data centre.
    Blocks,
    /// `min.insync.replicas` or `min.insync.dcs` ask for too little, or for too much.
    RuleSettings,
    NoGoal,
}

/// What is the same for all topics of an image.
struct Cluster<'i> {
    image: &'i MetadataImage,
    brokers: Vec<&'i Locality>,
    widest: Option<Goal>,
    /// The widest goal that the brokers allow which take replicas now.
    within_reach: Option<Goal>,
    growth: Growth,
}

/// Checks every topic.
pub(super) fn findings(image: &MetadataImage) -> Vec<Finding> {
    let (brokers, widest, growth) = (goals::staying(image), image.widest_goal(), Growth::of(image));
    let taking: Vec<_> = image.brokers.iter().filter(|b| takes_replicas(image, b)).map(|b| &b.locality).collect();
    let cluster = Cluster { image, brokers, widest, within_reach: Goal::DataCentre.widest_met_by(&taking), growth };
    let needs = Goal::WIDEST_FIRST.map(|goal| (goal, cluster.needs(goal)));
    let (mut short, mut unobserved) = (BTreeMap::<_, Vec<&str>>::new(), Vec::new());
    for topic in image.topics.iter().filter(|topic| topic.is_live()) {
        if let Some(shortfall) = cluster.shortfall(topic, &needs) {
            short.entry(shortfall).or_default().push(&topic.name);
        }
        if lacks_observers(image, topic) {
            unobserved.push(topic.name.as_str());
        }
    }
    let mut found: Vec<_> = short.into_iter().map(|(shortfall, names)| cluster.finding(shortfall, names)).collect();
    if !unobserved.is_empty() {
        found.push(Finding {
            why: "an area in the setting `observers` has too few active brokers, or the setting has just changed"
                .to_owned(),
            next: "start or add brokers there, or change the setting".to_owned(),
            ..Finding::new(Kind::ObserversMissing, format!("observers are missing: {}", listed(&mut unobserved)))
        });
    }
    found
}

fn listed(names: &mut [&str]) -> String {
    // Applications' topics first: the limit should rather hide the cluster's own.
    names.sort_by_key(|name| (name.starts_with("__"), *name));
    let shown: Vec<_> = names.iter().take(HEALTH_TOPICS_NAMED_MAX).map(ToString::to_string).collect();
    some_of(&shown, names.len())
}

/// Whether some partition has fewer copies in an area than the topic wants observers there.
fn lacks_observers(image: &MetadataImage, topic: &Topic) -> bool {
    image.wanted_observers(topic.id).into_iter().any(|(area, count)| {
        let is_within = |host: &_| image.brokers.get(*host).is_some_and(|broker| broker.locality.is_within(area));
        topic.partitions.iter().any(|partition| partition.hosts().filter(is_within).count() < count)
    })
}

impl Cluster<'_> {
    /// How many replicas the goal needs. None if the brokers cannot meet it.
    fn needs(&self, goal: Goal) -> Option<u16> {
        goal.is_met_by(self.brokers.iter().copied()).then(|| goals::replicas_needed(goal, &self.brokers))
    }

    fn shortfall(&self, topic: &Topic, needs: &[(Goal, Option<u16>)]) -> Option<(Kind, Goal, Cause)> {
        let (image, resource) = (self.image, ConfigResource::Topic(topic.id));
        let setting = image.config_value(resource, SURVIVE)?;
        let goal = goals::named(setting).or(self.widest)?;
        let mut short = topic.partitions.iter().filter(|p| goals::survived(image, topic, p) < Some(goal));
        if setting == "none" {
            let is_exempt = image.configs.get(resource, SURVIVE).is_some();
            return (!is_exempt && short.next().is_some()).then_some((Kind::NoGoal, goal, Cause::NoGoal));
        }
        let needed = needs.iter().find(|(other, _)| *other == goal).and_then(|(_, needed)| *needed);
        let cause = short.map(|partition| self.cause(topic, partition, goal, needed)).min()?;
        let is_chosen = match cause {
            Cause::FewReplicas => setting == "auto" && !topic.follows_goal,
            Cause::Pinned => setting == "auto",
            other => matches!(other, Cause::Blocks | Cause::RuleSettings),
        };
        Some((if is_chosen { Kind::GoalOverridden } else { Kind::GoalNotMet }, goal, cause))
    }

    fn cause(&self, topic: &Topic, partition: &Partition, goal: Goal, needed: Option<u16>) -> Cause {
        let (image, replicas, target) = (self.image, partition.before_move(), partition.target());
        let is_met = |replicas: &[_]| goal.widest_met_by(&image.localities(replicas)) == Some(goal);
        if is_met(&replicas) {
            let rule = goals::full_rule(image, topic, partition);
            let has_spare = rule.min_replicas < replicas.len();
            return if !is_met(&target) {
                Cause::Pinned
            } else if partition.protection.spread < goals::spread_for(image, topic.id, Some(goal), &replicas) {
                Cause::RuleLags
            } else if goal == Goal::DataCentre && rule.min_dcs > 1 && has_spare && !image.may_degrade(topic.id) {
                Cause::Blocks
            } else {
                Cause::RuleSettings
            };
        }
        let Some(needed) = needed.map(usize::from) else { return Cause::FewBrokers };
        let lacks_brokers = self.within_reach < Some(goal);
        if is_met(&target) {
            Cause::BeingRepaired
        } else if target.len() < needed && self.growth.factor(image, topic) >= needed {
            if lacks_brokers { Cause::GrowthLacksBrokers } else { Cause::GrowthNotBegun }
        } else if target.len() < needed {
            Cause::FewReplicas
        } else if partition.is_pinned {
            Cause::Pinned
        } else if lacks_brokers {
            Cause::BrokersAway
        } else {
            Cause::BadlySpread
        }
    }

    fn finding(&self, (kind, goal, cause): (Kind, Goal, Cause), mut names: Vec<&str>) -> Finding {
        let (failure, all) = (goals::failure(goal), listed(&mut names));
        let (why, next) = self.advice(goal, cause, names.first().copied().unwrap_or_default());
        Finding {
            why,
            next_loss: format!("without a {failure}, writes may stop or acknowledged records may be lost"),
            next,
            ..Finding::new(kind, format!("would not survive the loss of a {failure}: {all}"))
        }
    }

    /// The reason, and what to do about it, with `topic` as the example.
    fn advice(&self, goal: Goal, cause: Cause, topic: &str) -> (String, String) {
        let needed = goals::replicas_needed(goal, &self.brokers);
        let (why, next) = match cause {
            Cause::FewBrokers => {
                let missing = missing_brokers(goal, &self.brokers).unwrap_or_default();
                let next = "add brokers, or set `survive` to auto where it is set".to_owned();
                return (format!("survive={goal} needs {missing}"), next);
            }
            Cause::BrokersAway => (
                "their replicas are not spread widely enough, and brokers that could take them are down or closed",
                "start or open those brokers; `seawall broker list` shows them".to_owned(),
            ),
            Cause::GrowthLacksBrokers => (
                "they need more replicas, and brokers that could take them are down or closed",
                "start or open those brokers, or add others; `seawall broker list` shows them".to_owned(),
            ),
            Cause::BadlySpread => ("their replicas are not spread widely enough", self.about_balancer().to_owned()),
            Cause::BeingRepaired => (
                "their new replicas are not in sync yet",
                "this is being repaired; `seawall partition status` shows the progress".to_owned(),
            ),
            Cause::GrowthNotBegun => (
                "they need more replicas, which have not been added yet",
                "that may wait for a restore, or for other moves; `seawall partition status` shows those".to_owned(),
            ),
            Cause::RuleLags => (
                "their durability rule is raised only once the in-sync replicas satisfy it",
                format!(
                    "start any broker that is down; `seawall topic describe {topic}` shows which replicas are in sync"
                ),
            ),
            Cause::FewReplicas => {
                let next = format!(
                    "`seawall topic alter {topic} --replicas {needed}`, or `seawall config set --topic {topic} survive=none`"
                );
                return (format!("that takes {needed} replicas, and they have fewer"), next);
            }
            Cause::Pinned => (
                "their replicas were chosen by hand",
                format!("`seawall topic alter {topic} --unpin` lets the balancer move them"),
            ),
            Cause::Blocks => (
                "their writes wait for a data centre that is lost, as min.insync.dcs or dc.loss.policy asks",
                "to go on without it, `seawall config set dc.loss.policy=degrade`".to_owned(),
            ),
            Cause::RuleSettings => (
                "min.insync.replicas or min.insync.dcs is set, and wins over the goal",
                format!("unset them; `seawall config list --topic {topic}` shows where they are set"),
            ),
            Cause::NoGoal => {
                let allowed = self.image.cluster.allows(Feature::SurvivalGoals);
                let first = if allowed { "" } else { "`seawall cluster upgrade`, then " };
                (
                    "the cluster has no survival goal",
                    format!("{first}`seawall config set survive=auto balance.mode=repair`"),
                )
            }
        };
        (why.to_owned(), next)
    }

    fn about_balancer(&self) -> &'static str {
        if goals::is_repairing(self.image) {
            "the balancer is repairing this; `seawall balance status` shows the progress"
        } else if self.image.config_value(ConfigResource::Cluster, BALANCE_MODE) == Some("off") {
            "`seawall config set balance.mode=repair` lets the balancer move them"
        } else {
            "`seawall balance resume` lets the balancer move them"
        }
    }
}

#[cfg(test)]
mod tests;
