//! Promotes observers when a partition's replicas cannot satisfy its durability rule, and demotes them when the replicas do again.
//!
//! A promoted observer is trusted with nothing: it joins the ISR when its leader has seen it catch up, like any follower. It keeps its log
//! when it is demoted, so neither step needs a new leader epoch.

use crate::decide::leaders::comparison::is_left_behind;
use crate::decide::leaders::electorate::Electorate;
use crate::decide::membership::standing::Fitness;
use protocol::ids::BrokerId;
use protocol::metadata::durability::DurabilityRule;
use protocol::metadata::topics::Partition;

impl Electorate<'_> {
    /// Promotes as few observers as this rule needs. Promotes none if even all of them would not satisfy it.
    pub(crate) fn promote(&self, partition: &mut Partition, isr: &[BrokerId], rule: DurabilityRule) {
        let is_spare =
            |b: &BrokerId| !partition.promoted.contains(b) && self.image.brokers.is_active(*b) && !self.is_out(*b, isr);
        let mut chosen: Vec<_> = partition.observers.iter().copied().filter(is_spare).collect();
        if chosen.is_empty() {
            return;
        }
        // A failover restarts all brokers, so it takes as long as after a start of the cluster until the missing ones count as out.
        let joins_soon = |b: BrokerId| !partition.is_copying(b) && !is_left_behind(self.image, b);
        let counts = |b: &BrokerId| !self.is_out(*b, isr) && (isr.contains(b) || joins_soon(*b));
        let members: Vec<_> = partition.electable().filter(counts).collect();
        let suffice = |observers: &[BrokerId]| rule.holds(self.image, &[members.as_slice(), observers].concat());
        if !suffice(&chosen) {
            return;
        }
        for index in (0..chosen.len()).rev() {
            let observer = chosen.remove(index);
            if !suffice(&chosen) {
                chosen.insert(index, observer);
            }
        }
        partition.promoted.extend(chosen);
    }

    /// If the replicas in this ISR satisfy the full rule by themselves, returns who leads once the observers are demoted. An observer that
    /// leads stays promoted until a replica is fit to take over.
    pub(crate) fn leader_after_demotion(
        &self,
        old: &Partition,
        isr: &[BrokerId],
        leader: BrokerId,
    ) -> Option<BrokerId> {
        if old.promoted.is_empty() {
            return None;
        }
        let is_sound = |b: &BrokerId| !old.promoted.contains(b) && !self.is_out(*b, isr) && !self.is_stuck(*b);
        let replicas: Vec<_> = isr.iter().copied().filter(is_sound).collect();
        if !self.full_rule(old).holds(self.image, &replicas) {
            return None;
        }
        // A demoted replica will do, or else the observer would stay promoted for as long as the demotion lasts.
        let can_lead = |b: &BrokerId| {
            self.health(*b) == Fitness::Well
                && !self.standing.lagging.contains(b)
                && !self.standing.slow_senders.contains(b)
        };
        match old.promoted.contains(&leader) {
            true => self.fittest(old, &replicas).filter(can_lead),
            false => Some(leader),
        }
    }
}
