//! Going on without one of two data centres, after an operator has declared it lost: the first image of the new incarnation, and the
//! partitions that cannot go on. `verdict` decides whether a failover is allowed.

mod verdict;

#[cfg(test)]
mod tests;

pub use verdict::{Doubt, Log, Plan, Refusal, Seal, Surveyed, Voter, cancellation, judge};

use super::configs::DC_LOSS_POLICY;
use super::features::Feature;
use super::image::MetadataImage;
use super::record::{ConfigResource, DataCentreLost, LossCause};
use super::recovery::{Origin, begin_again, epoch_floor, next_incarnation_of};
use super::topics::{Partition, Topic};
use crate::ids::{BrokerId, TopicPartition};
use crate::locality::DataCentre;

/// The two sides of a failover.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sites {
    pub lost: DataCentre,
    /// The data centre of the controller that begins the new incarnation.
    pub kept: DataCentre,
}

/// The first image of a new incarnation, whose number `random` makes unique. `survivor` has the whole log of the
/// [founder](Plan::founder) applied, committed or not. `voters`: how many controllers there were. `at_ms`: the time, in ms since 1970.
pub fn fail_over(survivor: &MetadataImage, random: u64, voters: u16, sites: &Sites, at_ms: u64) -> MetadataImage {
    let origin = if sites.lost > sites.kept { Origin::SecondSiteLost } else { Origin::FirstSiteLost };
    let mut image = begin_again(survivor, next_incarnation_of(origin, survivor.cluster.incarnation, random), voters);
    if image.cluster.allows(Feature::DataCentreLoss) {
        image.cluster.lose(DataCentreLost { dc: sites.lost.clone(), cause: LossCause::Failover, at_ms });
    }
    image
}

/// Records in `first`, which [`fail_over`] has made of `survivor`, that the failover was provably safe and replaces no rival.
pub fn record_lossless(first: &mut MetadataImage, survivor: &MetadataImage) {
    if first.cluster.allows(Feature::DataCentreLoss) {
        let before = &survivor.cluster;
        first.cluster.lossless_since = Some(before.lossless_since.unwrap_or(epoch_floor(before.incarnation)));
    }
}

/// The replicas outside the lost data centre that have every committed record.
fn complete_copies<'a>(
    image: &'a MetadataImage,
    partition: &'a Partition,
    lost: &'a DataCentre,
) -> impl Iterator<Item = BrokerId> + 'a {
    let survives = |id: &BrokerId| image.brokers.get(*id).is_some_and(|broker| !lost.contains(&broker.locality));
    partition.isr.iter().chain(&partition.elr).copied().filter(survives)
}

fn partitions_where(image: &MetadataImage, wanted: impl Fn(&Topic, &Partition) -> bool) -> Vec<TopicPartition> {
    let mut found = Vec::new();
    for topic in image.topics.iter().filter(|topic| topic.is_live()) {
        found.extend(topic.numbered().filter(|(_, partition)| wanted(topic, partition)).map(|(at, _)| at));
    }
    found
}

/// The partitions that have no in-sync copy outside the lost data centre. They get no leader until it returns, or by an unclean election.
pub fn stranded(image: &MetadataImage, lost: &DataCentre) -> Vec<TopicPartition> {
    partitions_where(image, |_, partition| complete_copies(image, partition, lost).next().is_none())
}

/// The partitions that get a leader but refuse `acks=all`, because the remaining replicas cannot satisfy their rule, even as far as it may
/// be degraded.
pub fn blocked(image: &MetadataImage, lost: &DataCentre) -> Vec<TopicPartition> {
    let can_degrade = image.cluster.allows(Feature::DataCentreLoss);
    let survives = |id: &BrokerId| image.brokers.get(*id).is_some_and(|broker| !lost.contains(&broker.locality));
    partitions_where(image, |topic, partition| {
        let left: Vec<BrokerId> = partition.hosts().filter(survives).collect();
        // Degrading gives up the spread. It lowers the number of replicas only if the policy is set explicitly, and not below two.
        let is_explicit = image.config_value(ConfigResource::Topic(topic.id), DC_LOSS_POLICY) == Some("degrade");
        let full = image.partition_rule(topic, partition).min_replicas;
        let needed = if is_explicit { full.min(2) } else { full };
        let degrades = can_degrade && image.may_degrade(topic.id) && left.len() >= needed;
        let goes_on = degrades || image.satisfies(topic, partition, &left);
        !goes_on && complete_copies(image, partition, lost).next().is_some()
    })
}
