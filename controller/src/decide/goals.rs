//! What follows from a survival goal: how many replicas a topic needs, what each ISR has to span, and what a partition survives.
//!
//! `placement` chooses the brokers. Settings that somebody has made explicitly always win over the goal.

use protocol::ids::{BrokerId, TopicId};
use protocol::locality::Locality;
use protocol::metadata::configs::{BALANCE_MODE, Placement, SURVIVE};
use protocol::metadata::durability::DurabilityRule;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{ConfigResource, ConfigSet, Fact};
use protocol::metadata::survival::{Goal, Protection};
use protocol::metadata::topics::{Partition, Topic};
use std::collections::BTreeSet;

pub(super) const DEFAULT_FACTOR: &str = "default.replication.factor";

/// The settings with which a new cluster is formed. They are not the defaults of the schema, because an upgrade must change nothing.
pub fn settings_of_new_cluster() -> [Fact; 2] {
    [(SURVIVE, "auto"), (BALANCE_MODE, "continuous")].map(|(key, value)| {
        Fact::ConfigSet(ConfigSet { resource: ConfigResource::Cluster, key: key.to_owned(), value: value.to_owned() })
    })
}

/// The localities of the brokers that are not being drained, whether they are running or not.
pub(super) fn staying(image: &MetadataImage) -> Vec<&Locality> {
    let staying = image.brokers.iter().filter(|broker| image.placement(broker.id) != Placement::Drain);
    staying.map(|broker| &broker.locality).collect()
}

/// How many replicas a partition needs to meet the goal on brokers at these localities.
pub(super) fn replicas_needed(goal: Goal, brokers: &[&Locality]) -> u16 {
    let dcs = || brokers.iter().map(|locality| locality.data_centre()).collect::<BTreeSet<_>>().len();
    // With 2+1, one restart in the second data centre would stop writes.
    if goal == Goal::DataCentre && dcs() == 2 { 4 } else { 3 }
}

/// `default.replication.factor`, if somebody has set it.
pub(super) fn chosen_default(image: &MetadataImage) -> Option<u16> {
    image.configs.get(ConfigResource::Cluster, DEFAULT_FACTOR)?;
    image.config_number(ConfigResource::Cluster, DEFAULT_FACTOR)
}

/// The replication factor of a topic with this goal whose creator leaves it open.
pub(crate) fn factor_for(image: &MetadataImage, goal: Option<Goal>) -> u16 {
    chosen_default(image).unwrap_or_else(|| replicas_needed(goal.unwrap_or_default(), &staying(image)))
}

/// Whether the goal is whatever the brokers allow.
pub(super) fn is_automatic(image: &MetadataImage, topic: TopicId) -> bool {
    image.config_value(ConfigResource::Topic(topic), SURVIVE) == Some("auto")
}

/// The widest failure whose survival a partition must not give up. With `auto` that is whatever it survives now: a drain narrows what the
/// brokers allow before any replica has moved, and that must not weaken a partition.
pub(super) fn ceiling(image: &MetadataImage, topic: TopicId, goal: Option<Goal>) -> Option<Goal> {
    if is_automatic(image, topic) { Some(Goal::DataCentre) } else { goal }
}

/// What the ISR of a partition with these replicas should have to span.
pub(crate) fn spread_for(image: &MetadataImage, topic: TopicId, goal: Option<Goal>, replicas: &[BrokerId]) -> Goal {
    let Some(goal) = ceiling(image, topic, goal) else { return Goal::Broker };
    let goal = if allows_one_dc(image, topic) { goal.min(Goal::Rack) } else { goal };
    goal.widest_met_by(&image.localities(replicas)).unwrap_or_default()
}

/// Whether somebody has set `min.insync.dcs=1`, so that `acks=all` never waits for another data centre.
pub(super) fn allows_one_dc(image: &MetadataImage, topic: TopicId) -> bool {
    image.is_set_for(topic, "min.insync.dcs")
        && image.config_number(ConfigResource::Topic(topic), "min.insync.dcs") == Some(1_u16)
}

/// The partition's rule while it is not degraded.
pub(super) fn full_rule(image: &MetadataImage, topic: &Topic, partition: &Partition) -> DurabilityRule {
    let protection = Protection { degraded: None, ..partition.protection };
    image.configured_rule(topic).for_factor(topic.factor_of(partition)).with(protection)
}

/// The widest failure after which the partition still has every acknowledged record and takes writes, if all its replicas were in sync
/// before. Replicas that a move is adding do not count yet, and observers never do.
pub(crate) fn survived(image: &MetadataImage, topic: &Topic, partition: &Partition) -> Option<Goal> {
    let (rule, replicas) = (full_rule(image, topic, partition), partition.before_move());
    let localities = image.localities(&replicas);
    let survives_loss = |goal: Goal, lost: BrokerId| {
        let (gone, left): (Vec<_>, Vec<_>) = replicas.iter().partition(|b| fail_together(image, goal, lost, **b));
        let goes_on = rule.holds(image, &left) || (goal == Goal::DataCentre && image.may_degrade(topic.id));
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
