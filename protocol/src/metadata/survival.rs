//! Survival goals: which failure a topic has to survive, and whether a set of replicas does.
//!
//! A goal never enters the durability rule directly. The controller derives each partition's [`Protection`] from it, and stores that in the
//! partition. So a rule changes only by a fact about its partition or its configs, and never because a broker has registered.

use super::configs::{DC_LOSS_POLICY, LEADER_LOCALITY, LEADERSHIP, OBSERVERS, Placement, SURVIVE};
use super::durability::DurabilityRule;
use super::image::MetadataImage;
use super::record::{ConfigResource, DataCentreLost};
use super::topics::{Partition, Topic};
use crate::ids::{BrokerId, TopicId};
use crate::locality::Locality;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A kind of failure, from the smallest to the largest. To survive one is to lose no acknowledged record, and to go on taking writes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub enum Goal {
    /// The loss of any one broker.
    #[default]
    Broker,
    /// The loss of any one rack.
    Rack,
    /// The loss of any one data centre.
    DataCentre,
}

impl Goal {
    /// All goals, the widest first.
    pub const WIDEST_FIRST: [Self; 3] = [Self::DataCentre, Self::Rack, Self::Broker];

    /// Its name in the setting `survive`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Broker => "broker",
            Self::Rack => "rack",
            Self::DataCentre => "dc",
        }
    }

    /// Whether replicas at these localities, one for each, survive the failure.
    ///
    /// Two replicas have to remain. In three or more racks or data centres, they remain in two of them, so the rule still holds. With only
    /// two data centres, each needs two replicas, and the rule has to be degraded while one is lost.
    pub fn is_met_by<'a>(self, replicas: impl IntoIterator<Item = &'a Locality>) -> bool {
        let (mut count, mut racks, mut dcs) = (0, BTreeSet::new(), BTreeMap::new());
        for locality in replicas {
            count += 1;
            racks.insert(locality);
            *dcs.entry(locality.data_centre()).or_insert(0) += 1;
        }
        match self {
            Self::Broker => count >= 3,
            Self::Rack => racks.len() >= 3,
            Self::DataCentre => dcs.len() >= 3 || (dcs.len() == 2 && dcs.values().all(|replicas| *replicas >= 2)),
        }
    }

    /// The widest goal, up to this one, that replicas at these localities meet. None if they do not even survive a broker.
    pub fn widest_met_by(self, replicas: &[&Locality]) -> Option<Self> {
        Self::WIDEST_FIRST.into_iter().find(|goal| *goal <= self && goal.is_met_by(replicas.iter().copied()))
    }
}

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// How one partition's durability rule differs from what its topic's `min.insync.*` settings ask for. The default changes nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct Protection {
    /// The ISR has to span two racks, or two data centres. [`Goal::Broker`] adds nothing to the rule.
    pub spread: Goal,
    /// Set from the loss of a data centre until the ISR satisfies the full rule again.
    pub degraded: Option<Degraded>,
}

/// Upper limits on the rule of a partition that goes on without a data centre.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct Degraded {
    /// The rule asks for at most this many replicas. 1 or more.
    pub min_replicas: u16,
    /// The rule asks for at most this many data centres. 1 or more.
    pub min_dcs: u16,
    /// Since when the rule is degraded, ms since 1970.
    pub since_ms: u64,
}

impl MetadataImage {
    /// The localities of those of these brokers that are registered.
    pub fn localities(&self, brokers: &[BrokerId]) -> Vec<&Locality> {
        brokers.iter().filter_map(|id| self.brokers.get(*id)).map(|broker| &broker.locality).collect()
    }

    /// The widest goal that a partition could meet on the registered brokers. Brokers that are away count, and those that are being
    /// drained do not.
    pub fn widest_goal(&self) -> Option<Goal> {
        let staying = self.brokers.iter().filter(|broker| self.placement(broker.id) != Placement::Drain);
        Goal::DataCentre.widest_met_by(&staying.map(|broker| &broker.locality).collect::<Vec<_>>())
    }

    /// The goal of a topic or of the cluster. None if it has none, or if it is `auto` and the brokers allow none. With `auto` this looks at
    /// every broker, so call it once for a topic, and not for each partition.
    pub fn goal(&self, resource: ConfigResource) -> Option<Goal> {
        match self.config_value(resource, SURVIVE)? {
            "auto" => self.widest_goal(),
            name => Goal::WIDEST_FIRST.into_iter().find(|goal| goal.name() == name),
        }
    }

    /// Whether somebody has set this key for the topic or for the cluster.
    pub fn is_set_for(&self, topic: TopicId, key: &str) -> bool {
        [ConfigResource::Topic(topic), ConfigResource::Cluster]
            .into_iter()
            .any(|on| self.configs.get(on, key).is_some())
    }

    /// Whether the topic's rule may be degraded when a data centre is lost. Unless `dc.loss.policy` says otherwise, a rule that somebody
    /// has set with `min.insync.dcs` never is.
    pub fn may_degrade(&self, topic: TopicId) -> bool {
        match self.config_value(ConfigResource::Topic(topic), DC_LOSS_POLICY) {
            Some("degrade") => true,
            Some("block") => false,
            _ => !self.is_set_for(topic, "min.insync.dcs"),
        }
    }

    /// The loss of the data centre that this broker is in, if it counts as lost.
    pub fn loss_around(&self, broker: BrokerId) -> Option<&DataCentreLost> {
        let locality = &self.brokers.get(broker)?.locality;
        self.cluster.lost_dcs.iter().find(|loss| loss.dc.contains(locality))
    }

    /// The areas in which the topic's leaders should be, the most wanted first.
    pub fn leader_areas(&self, topic: TopicId) -> Vec<&str> {
        let list = self.config_value(ConfigResource::Topic(topic), LEADER_LOCALITY).unwrap_or_default();
        list.split(',').filter(|area| !area.is_empty()).collect()
    }

    /// The areas in which each partition of the topic should have observers, and how many in each.
    pub fn wanted_observers(&self, topic: TopicId) -> Vec<(&str, usize)> {
        let list = self.config_value(ConfigResource::Topic(topic), OBSERVERS).unwrap_or_default();
        list.split(',').filter_map(observer_entry).collect()
    }

    /// Whether an operator has asked that this broker lead only partitions that no other broker can lead.
    pub fn is_demoted(&self, broker: BrokerId) -> bool {
        self.configs.get(ConfigResource::Broker(broker), LEADERSHIP) == Some("demoted")
    }
}

/// Reads one item of the setting `observers`, such as `eu/dc3:1`.
pub(super) fn observer_entry(item: &str) -> Option<(&str, usize)> {
    let (area, count) = item.split_once(':')?;
    Some((area, count.parse().ok()?))
}

/// The partition's rule while it is not degraded.
pub fn full_rule(image: &MetadataImage, topic: &Topic, partition: &Partition) -> DurabilityRule {
    let protection = Protection { degraded: None, ..partition.protection };
    image.configured_rule(topic).for_factor(topic.factor_of(partition)).with(protection)
}

/// The widest failure after which the partition still has every acknowledged record and takes writes, if all its replicas were in sync
/// before. Observers never count.
///
/// A replica that a move is adding cannot raise the result, but it can lower it once it is in the ISR. If the move has weakened the rule,
/// the newcomer and an old replica in the same site may be the only ones with a record.
pub fn survived(image: &MetadataImage, topic: &Topic, partition: &Partition) -> Option<Goal> {
    let before = survived_before_move(image, topic, partition);
    if partition.adding.is_empty() {
        return before;
    }
    let mut replicas = partition.before_move();
    replicas.extend(partition.adding.iter().filter(|broker| partition.isr.contains(broker)));
    let joined = Partition { replicas, adding: Vec::new(), removing: Vec::new(), ..partition.clone() };
    before.min(survived_before_move(image, topic, &joined))
}

fn survived_before_move(image: &MetadataImage, topic: &Topic, partition: &Partition) -> Option<Goal> {
    let (rule, replicas) = (full_rule(image, topic, partition), partition.before_move());
    let localities = image.localities(&replicas);
    let may_lower_replicas = image.config_value(ConfigResource::Topic(topic.id), DC_LOSS_POLICY) == Some("degrade");
    let survives_loss = |goal: Goal, lost: BrokerId| {
        let (gone, left): (Vec<_>, Vec<_>) = replicas.iter().partition(|b| fail_together(image, goal, lost, **b));
        let degrades = image.may_degrade(topic.id) && (left.len() >= rule.min_replicas || may_lower_replicas);
        let goes_on = rule.holds(image, &left) || (goal == Goal::DataCentre && degrades);
        // If the lost replicas satisfy the rule by themselves, they may be the only ones that have a record.
        goes_on && !rule.holds(image, &gone)
    };
    let survives = |goal: &Goal| {
        goal.is_met_by(localities.iter().copied()) && replicas.iter().all(|lost| survives_loss(*goal, *lost))
    };
    // Degrading the rule helps when a data centre is lost, but not when a single broker is.
    let has_spare = replicas.len() > rule.min_replicas;
    Goal::WIDEST_FIRST.into_iter().find(survives).filter(|_| has_spare)
}

/// Whether one failure of this kind takes both brokers.
fn fail_together(image: &MetadataImage, failure: Goal, one: BrokerId, other: BrokerId) -> bool {
    let Some((one, other)) = image.brokers.get(one).zip(image.brokers.get(other)) else { return false };
    match failure {
        Goal::Broker => one.id == other.id,
        Goal::Rack => one.locality == other.locality,
        Goal::DataCentre => one.locality.data_centre() == other.locality.data_centre(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn widest(places: &[&str]) -> Option<Goal> {
        let localities: Vec<Locality> =
            places.iter().map(|at| format!("eu/{at}").parse().expect("a locality")).collect();
        Goal::DataCentre.widest_met_by(&localities.iter().collect::<Vec<_>>())
    }

    #[test]
    fn replicas_survive_a_failure_if_two_of_them_remain() {
        assert_eq!(widest(&["a/1", "b/1", "c/1"]), Some(Goal::DataCentre));
        assert_eq!(widest(&["a/1", "a/1", "b/1", "b/1"]), Some(Goal::DataCentre));
        assert_eq!(widest(&["a/1", "a/2", "b/1"]), Some(Goal::Rack), "one restart in b would stop writes");
        assert_eq!(widest(&["a/1", "a/1", "b/1"]), Some(Goal::Broker));
        assert_eq!(widest(&["a/1", "b/1"]), None);
    }
}
