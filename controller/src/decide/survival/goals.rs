//! What follows from a survival goal: how many replicas a topic needs, what each ISR has to span, and what a partition survives.
//!
//! `placement` chooses the brokers. Settings that somebody has made explicitly always win over the goal.

use crate::decide::replicas::observers::outside_areas;
use crate::decide::resources::topics::is_open;
use protocol::ids::{BrokerId, TopicId};
use protocol::locality::Locality;
use protocol::metadata::brokers::Broker;
use protocol::metadata::configs::{BALANCE_MODE, BALANCE_PAUSED, Placement, SURVIVE};
use protocol::metadata::draft::Draft;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::AUDIT_TOPIC;
use protocol::metadata::record::{ConfigResource, ConfigSet, Fact, TopicFollowsGoal};
use protocol::metadata::survival::Goal;
pub(crate) use protocol::metadata::survival::{full_rule, survived};
use protocol::metadata::topics::Topic;
use std::collections::BTreeSet;

pub(crate) const DEFAULT_FACTOR: &str = "default.replication.factor";

/// The settings with which a new cluster is formed. They are not the defaults of the schema, because an upgrade must change nothing.
pub fn settings_of_new_cluster() -> [Fact; 2] {
    [(SURVIVE, "auto"), (BALANCE_MODE, "continuous")].map(|(key, value)| {
        Fact::ConfigSet(ConfigSet { resource: ConfigResource::Cluster, key: key.to_owned(), value: value.to_owned() })
    })
}

/// The goal with this name in the setting `survive`. None for `none` and `auto`.
pub(crate) fn named(value: &str) -> Option<Goal> {
    Goal::WIDEST_FIRST.into_iter().find(|goal| goal.name() == value)
}

/// What is lost in this failure, as messages name it.
pub(crate) fn failure(goal: Goal) -> &'static str {
    if goal == Goal::DataCentre { "data centre" } else { goal.name() }
}

fn localities<'b>(brokers: &[&'b Broker]) -> Vec<&'b Locality> {
    brokers.iter().map(|broker| &broker.locality).collect()
}

/// The localities of the brokers that are not being drained, whether they are running or not.
pub(crate) fn staying(image: &MetadataImage) -> Vec<&Locality> {
    let staying = image.brokers.iter().filter(|broker| image.placement(broker.id) != Placement::Drain);
    staying.map(|broker| &broker.locality).collect()
}

/// How many replicas a partition needs to meet the goal on brokers at these localities.
pub(crate) fn replicas_needed(goal: Goal, brokers: &[&Locality]) -> u16 {
    let dcs = || brokers.iter().map(|locality| locality.data_centre()).collect::<BTreeSet<_>>().len();
    // With 2+1, one restart in the second data centre would stop writes.
    if goal == Goal::DataCentre && dcs() == 2 { 4 } else { 3 }
}

/// The widest goal, up to this one, that a partition with this many replicas can meet on these brokers.
pub(crate) fn reachable(goal: Option<Goal>, factor: u16, brokers: &[&Broker]) -> Option<Goal> {
    let brokers = localities(brokers);
    let is_reachable = |met: Goal| met.is_met_by(brokers.iter().copied()) && replicas_needed(met, &brokers) <= factor;
    Goal::WIDEST_FIRST.into_iter().find(|met| Some(*met) <= goal && is_reachable(*met))
}

/// `default.replication.factor`, if somebody has set it.
pub(crate) fn chosen_default(image: &MetadataImage) -> Option<u16> {
    image.configs.get(ConfigResource::Cluster, DEFAULT_FACTOR)?;
    image.config_number(ConfigResource::Cluster, DEFAULT_FACTOR)
}

/// The replication factor of a topic with this goal whose creator leaves it open.
pub(crate) fn factor_for(image: &MetadataImage, goal: Option<Goal>) -> u16 {
    chosen_default(image).unwrap_or_else(|| replicas_needed(goal.unwrap_or_default(), &staying(image)))
}

/// Like [`factor_for`], for a topic that is being created. Its replicas go only to open brokers, and stay out of the areas of its
/// observers if the goal can be met without those. Either may leave two data centres out of three.
pub(crate) fn factor_of_new(image: &MetadataImage, topic: TopicId) -> u16 {
    let goal = image.goal(ConfigResource::Topic(topic));
    let Some(goal) = goal.filter(|_| chosen_default(image).is_none()) else { return factor_for(image, None) };
    let open: Vec<_> = image.brokers.iter().filter(|broker| is_open(image, broker)).collect();
    let choices = [outside_areas(image, topic, &open), open].map(|brokers| localities(&brokers));
    let hosts = choices.iter().find(|brokers| goal.is_met_by(brokers.iter().copied()));
    hosts.map_or_else(|| factor_for(image, None), |brokers| replicas_needed(goal, brokers))
}

/// Makes a topic's replication factor follow its goal, or ends that.
pub(crate) fn set_following(draft: &mut Draft<MetadataImage>, topic: TopicId, follows: bool) {
    if draft.state().topics.get(topic).is_some_and(|topic| topic.follows_goal != follows) {
        draft.push(Fact::TopicFollowsGoal(TopicFollowsGoal { topic, follows }));
    }
}

/// Whether the controller may copy the topics of applications by itself, to restore their goals.
pub(crate) fn is_repairing(image: &MetadataImage) -> bool {
    let value = |key| image.config_value(ConfigResource::Cluster, key);
    value(BALANCE_MODE) != Some("off") && value(BALANCE_PAUSED) != Some("true")
}

/// To how many replicas the topics grow that follow their goal. They never shrink by themselves.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Growth {
    open_brokers: usize,
    default: Option<u16>,
    /// The factor for the goal `dc`, and for any other.
    for_dc: u16,
    for_others: u16,
    is_repairing: bool,
    /// The active brokers alone meet the goal `dc`.
    is_ready: bool,
}

impl Growth {
    pub(crate) fn of(image: &MetadataImage) -> Self {
        let open: Vec<_> = image.brokers.iter().filter(|broker| is_open(image, broker)).collect();
        let active = open.iter().filter(|broker| broker.is_active()).map(|broker| &broker.locality);
        let widest = Goal::DataCentre.widest_met_by(&localities(&open)).unwrap_or_default();
        Self {
            open_brokers: open.len(),
            default: chosen_default(image),
            for_dc: replicas_needed(widest, &staying(image)),
            for_others: replicas_needed(Goal::Broker, &[]),
            is_repairing: is_repairing(image),
            is_ready: Goal::DataCentre.is_met_by(active),
        }
    }

    /// The highest factor to which topics of applications could grow now.
    pub(crate) fn within_reach(&self) -> usize {
        let wanted = if self.is_ready { self.for_dc } else { self.for_others };
        if self.is_repairing { usize::from(wanted).min(self.open_brokers) } else { 0 }
    }

    /// The factor that the topic should reach. 1 if it does not follow its goal.
    pub(crate) fn factor(&self, image: &MetadataImage, topic: &Topic) -> usize {
        if !topic.follows_goal {
            return 1;
        }
        let for_goal = if ceiling(image, topic.id) == Some(Goal::DataCentre) { self.for_dc } else { self.for_others };
        let wanted = if topic.is_internal() {
            // Groups and transactions have to go on wherever the topics that they work on do.
            for_goal.max(self.default.unwrap_or(1))
        } else if topic.name == AUDIT_TOPIC {
            self.default.unwrap_or(for_goal)
        } else if self.is_repairing {
            for_goal
        } else {
            1
        };
        usize::from(wanted).min(self.open_brokers)
    }
}

/// Whether the goal is whatever the brokers allow.
pub(crate) fn is_automatic(image: &MetadataImage, topic: TopicId) -> bool {
    image.config_value(ConfigResource::Topic(topic), SURVIVE) == Some("auto")
}

/// The widest failure whose survival a partition must not give up. With `auto` that is whatever it survives now: a drain narrows what the
/// brokers allow before any replica has moved, and that must not weaken a partition.
pub(crate) fn ceiling(image: &MetadataImage, topic: TopicId) -> Option<Goal> {
    match image.config_value(ConfigResource::Topic(topic), SURVIVE)? {
        "auto" => Some(Goal::DataCentre),
        name => named(name),
    }
}

/// The widest goal, up to this one, that these replicas meet.
pub(crate) fn met_by(image: &MetadataImage, goal: Option<Goal>, replicas: &[BrokerId]) -> Option<Goal> {
    goal?.widest_met_by(&image.localities(replicas))
}

/// What the ISR of a partition with these replicas should have to span.
pub(crate) fn spread_for(image: &MetadataImage, topic: TopicId, goal: Option<Goal>, replicas: &[BrokerId]) -> Goal {
    // For the reason given at `ceiling`.
    let goal = if is_automatic(image, topic) { Some(Goal::DataCentre) } else { goal };
    let Some(goal) = goal else { return Goal::Broker };
    let goal = if allows_one_dc(image, topic) { goal.min(Goal::Rack) } else { goal };
    goal.widest_met_by(&image.localities(replicas)).unwrap_or_default()
}

/// Whether somebody has set `min.insync.dcs=1`, so that `acks=all` never waits for another data centre.
pub(crate) fn allows_one_dc(image: &MetadataImage, topic: TopicId) -> bool {
    image.is_set_for(topic, "min.insync.dcs")
        && image.config_number(ConfigResource::Topic(topic), "min.insync.dcs") == Some(1_u16)
}

#[cfg(test)]
pub(crate) mod tests;
