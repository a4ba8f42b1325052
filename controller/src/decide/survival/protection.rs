//! Decides each partition's own durability rule: what its ISR has to span, and whether it is degraded (docs/design.md, "Losing a data
//! centre").
//!
//! This only chooses the rule. `electorate` makes the change, because the ELR has to follow the rule in the same change.

use super::goals::spread_for;
use crate::decide::leaders::electorate::Electorate;
use crate::decide::limits::DEGRADED_REPLICAS_MIN;
use crate::decide::membership::standing::Standing;
use protocol::ids::{BrokerId, Millis};
use protocol::metadata::configs::DC_LOSS_POLICY;
use protocol::metadata::durability::DurabilityRule;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{ConfigResource, PartitionChange};
use protocol::metadata::survival::{Degraded, Goal, Protection};
use protocol::metadata::topics::{Partition, Topic, changed};
use std::collections::BTreeSet;

/// The limits that a new partition needs in order to take writes while a data centre is lost. None if it needs none, or may not have any.
pub(crate) fn degraded_limits(
    image: &MetadataImage,
    topic: &Topic,
    partition: &Partition,
    wall_ms: Millis,
) -> Option<Degraded> {
    let standing = Standing::unknown();
    Electorate::new(image, topic).deciding(&standing, wall_ms).degradation(partition, &partition.isr, partition.leader?)
}

fn as_limit(count: usize) -> u16 {
    u16::try_from(count).unwrap_or(u16::MAX).max(1)
}

impl Electorate<'_> {
    /// The partition's rule with another protection.
    fn rule_with(&self, partition: &Partition, protection: Protection) -> DurabilityRule {
        self.configured.for_factor(partition.own_factor.unwrap_or(self.topic_factor)).with(protection)
    }

    pub(crate) fn rule(&self, partition: &Partition) -> DurabilityRule {
        self.rule_with(partition, partition.protection)
    }

    /// The partition's rule while it is not degraded.
    pub(crate) fn full_rule(&self, partition: &Partition) -> DurabilityRule {
        self.rule_with(partition, Protection { degraded: None, ..partition.protection })
    }

    /// How the rule should be degraded under this leader. A degraded rule stays so until the ISR satisfies the full one, which the caller
    /// checks, or until the policy forbids it.
    pub(crate) fn degradation(&self, partition: &Partition, isr: &[BrokerId], leader: BrokerId) -> Option<Degraded> {
        if !self.image.cluster.allows(Feature::DataCentreLoss) || !self.image.may_degrade(self.topic) {
            return None;
        }
        let mut limits = match (partition.protection.degraded, self.limits(partition, isr, leader)) {
            (Some(old), Some(new)) => Degraded {
                min_replicas: old.min_replicas.min(new.min_replicas),
                min_dcs: old.min_dcs.min(new.min_dcs),
                since_ms: old.since_ms,
            },
            (old, new) => old.or(new)?,
        };
        if !self.may_lower_replicas() {
            limits.min_replicas = as_limit(self.full_rule(partition).min_replicas);
        }
        Some(limits)
    }

    /// Whether the operator has asked for degrading. By default, only what follows from the survival goal is given up.
    fn may_lower_replicas(&self) -> bool {
        self.image.config_value(ConfigResource::Topic(self.topic), DC_LOSS_POLICY) == Some("degrade")
    }

    /// The limits that let the partition go on without the data centres in which it has no replica left. None if it can do so with the full
    /// rule, or not even with a degraded one.
    fn limits(&self, partition: &Partition, isr: &[BrokerId], leader: BrokerId) -> Option<Degraded> {
        let since_ms = self.wall_ms?;
        let site = |b: &BrokerId| self.image.brokers.get(*b).map(|b| b.locality.data_centre());
        let counts = |b: &BrokerId| isr.contains(b) || (partition.replicas.contains(b) && !partition.is_copying(*b));
        let members: Vec<_> = partition.electable().filter(counts).collect();
        let sites: BTreeSet<_> = members.iter().filter(|b| !self.is_out(**b, isr)).filter_map(site).collect();
        let survives = |b: &BrokerId| site(b).is_some_and(|site| sites.contains(&site));
        let survivors: Vec<_> = members.iter().copied().filter(survives).collect();
        let full = self.full_rule(partition);
        let replicas: Vec<_> = survivors.iter().copied().filter(|b| partition.replicas.contains(b)).collect();
        // A leader on the side that was given up must never commit alone.
        if survivors.len() == members.len() || !survives(&leader) || full.holds(self.image, &replicas) {
            return None;
        }
        if self.standing.expects_observers && full.holds(self.image, &self.usable(partition, isr)) {
            return None;
        }
        // An observer only stands in for a replica. If it counted too, the rule would depend on which of them was lost first.
        let remains = |b: &&BrokerId| partition.replicas.contains(b) && self.image.loss_around(**b).is_none();
        let remaining = members.iter().filter(remains).count();
        let most = if self.may_lower_replicas() { remaining.max(DEGRADED_REPLICAS_MIN) } else { usize::MAX };
        let min_replicas = as_limit(full.min_replicas.min(most));
        let degraded = Some(Degraded { min_replicas, min_dcs: as_limit(sites.len()), since_ms });
        let rule = self.rule_with(partition, Protection { degraded, ..partition.protection });
        if full.holds(self.image, &survivors) {
            // Observers make up for the lost site, unless one of them is needed for a replica that is down as well.
            let working: Vec<_> = survivors.iter().copied().filter(|b| !self.is_out(*b, isr)).collect();
            return degraded.filter(|_| !full.holds(self.image, &working) && rule.holds(self.image, &working));
        }
        // There may be enough copies only with observers, which are promoted next.
        let is_spare =
            |b: &&BrokerId| !survivors.contains(b) && self.image.brokers.is_active(**b) && !self.is_out(**b, isr);
        let copies: Vec<_> = survivors.iter().chain(partition.observers.iter().filter(is_spare)).copied().collect();
        let needs_both = rule.holds(self.image, &copies) && !full.holds(self.image, &copies);
        degraded.filter(|_| rule.holds(self.image, &survivors) || needs_both)
    }

    /// [`Self::elect`], and also makes the spread follow the topic's goal. The spread is raised only once the ISR satisfies the stricter
    /// rule, so that setting a goal never stops writes.
    pub(crate) fn review(&self, number: u32, old: &Partition, goal: Option<Goal>) -> Option<PartitionChange> {
        let spread_on = |replicas: &[BrokerId]| spread_for(self.image, self.topic, goal, replicas);
        let spread = match old.is_moving() {
            true => spread_on(&old.before_move()).min(spread_on(&old.target())),
            false => spread_on(&old.replicas),
        };
        if spread == old.protection.spread {
            return self.elect(number, old, None);
        }
        let mut lowered = old.clone();
        lowered.protection.spread = spread.min(old.protection.spread);
        let nothing = PartitionChange { partition: number, ..PartitionChange::default() };
        let change = self.elect(number, &lowered, None).unwrap_or_else(|| nothing.clone());
        let new = changed(&lowered, &change);
        let wanted = Protection { spread, degraded: None };
        let sound: Vec<_> = new.isr.iter().copied().filter(|b| !self.is_out(*b, &new.isr)).collect();
        let protection = if self.rule_with(&new, wanted).holds(self.image, &sound) { wanted } else { new.protection };
        let change = PartitionChange { protection: (protection != old.protection).then_some(protection), ..change };
        (change != nothing).then_some(change)
    }
}

#[cfg(test)]
mod tests;
