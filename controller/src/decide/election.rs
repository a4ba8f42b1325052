//! Who leads a partition, and who is in its ISR and ELR. These three change together, and only here.

use super::partition_factors::factor_after_move;
use protocol::ids::BrokerId;
use protocol::metadata::durability::DurabilityRule;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{LeaderChange, PartitionChange, RecoveryState};
use protocol::metadata::topics::{Partition, Topic, changed};
use std::collections::BTreeSet;

static NOBODY: BTreeSet<BrokerId> = BTreeSet::new();

/// Decides on the partitions of one topic.
#[derive(Clone, Copy)]
pub(super) struct Electorate<'a> {
    image: &'a MetadataImage,
    /// The durability rule from the topic's configs. `topic_factor` applies to partitions without a replication factor
    /// of their own.
    configured: DurabilityRule,
    topic_factor: u16,
    avoided: &'a BTreeSet<BrokerId>,
}

/// The leader, ISR and ELR that a partition should have after a decision.
struct NewState {
    isr: Vec<BrokerId>,
    elr: Vec<BrokerId>,
    leader: Option<BrokerId>,
}

impl<'a> Electorate<'a> {
    pub(super) fn new(image: &'a MetadataImage, topic: &Topic) -> Self {
        Self {
            image,
            configured: image.configured_rule(topic),
            topic_factor: topic.replication_factor,
            avoided: &NOBODY,
        }
    }

    fn rule(&self, partition: &Partition) -> DurabilityRule {
        self.configured.for_factor(partition.own_factor.unwrap_or(self.topic_factor)).with(partition.protection)
    }

    /// The rule that the partition will have once its move has ended.
    pub(super) fn rule_after_move(&self, partition: &Partition) -> DurabilityRule {
        self.configured.for_factor(factor_after_move(partition).unwrap_or(self.topic_factor)).with(partition.protection)
    }

    /// Makes these brokers become or stay leader only if no other replica can lead.
    pub(super) fn avoiding(self, avoided: &'a BTreeSet<BrokerId>) -> Self {
        Self { avoided, ..self }
    }

    /// Adapts leader, ISR and ELR to the state of the brokers (docs/design.md, "In-sync replicas"; KIP-966). None:
    /// nothing changes.
    ///
    /// * A broker that is fenced or shutting down is in no ISR and leads nothing. So a leader that restarts loses its
    ///   leadership, and the leader epoch rises before anybody leads again.
    /// * The leader is the present one if it may stay, else the first active replica of the ISR, else the first active
    ///   one of the ELR, which then is the whole ISR. Nobody else is elected.
    /// * The ELR is empty while the ISR satisfies the durability rule. Else it holds every replica that has left the
    ///   ISR since, except those that cannot prove their data after a restart, such as `unproved`.
    pub(super) fn elect(&self, number: u32, old: &Partition, unproved: Option<BrokerId>) -> Option<PartitionChange> {
        let lost = |b: BrokerId| unproved == Some(b) || self.cannot_prove(b);
        let stays = |b: &BrokerId| self.image.brokers.is_active(*b) && !lost(*b);
        let mut isr: Vec<_> = old.isr.iter().copied().filter(stays).collect();
        let leader = self.isr_candidate(old, &isr).or_else(|| self.elr_candidate(old, lost));
        if let Some(leader) = leader.filter(|l| !isr.contains(l)) {
            isr = vec![leader];
        }
        let elr = self.elr(old, &isr, lost);
        self.change(number, old, NewState { isr, elr, leader })
    }

    /// The partition after [`Self::elect`].
    pub(super) fn after_election(&self, number: u32, old: &Partition) -> Partition {
        self.elect(number, old, None).map_or_else(|| old.clone(), |change| changed(old, &change))
    }

    /// Moves leadership to this broker. Returns None if it already leads, or is not an active member of the ISR.
    pub(super) fn prefer(&self, number: u32, old: &Partition, leader: BrokerId) -> Option<PartitionChange> {
        let is_candidate = old.isr.contains(&leader) && self.image.brokers.is_active(leader);
        if !is_candidate || old.leader == Some(leader) {
            return None;
        }
        let new = NewState { isr: old.isr.clone(), elr: old.elr.clone(), leader: Some(leader) };
        self.change(number, old, new)
    }

    /// Adopts an ISR that the leader has proposed and that has been validated. Proposing the current ISR also counts as
    /// a change: it raises the partition epoch, so that earlier proposals fail. Leaders use this to resolve a proposal
    /// whose outcome they do not know.
    pub(super) fn adopt(&self, number: u32, old: &Partition, isr: Vec<BrokerId>) -> PartitionChange {
        let elr = self.elr(old, &isr, |b| self.cannot_prove(b));
        let same = PartitionChange { partition: number, isr: Some(isr.clone()), ..PartitionChange::default() };
        self.change(number, old, NewState { isr, elr, leader: old.leader }).unwrap_or(same)
    }

    /// Completes a move once all new replicas are in the ISR, and the ISR satisfies the durability rule without the
    /// replicas that leave. The leader epoch rises even if the leader stays. Returns None if the move cannot complete
    /// yet.
    pub(super) fn finish_move(&self, number: u32, old: &Partition) -> Option<PartitionChange> {
        if !old.is_moving() || old.leader.is_none() {
            return None;
        }
        let target = old.target();
        let active = |b: &&BrokerId| self.image.brokers.is_active(**b);
        let isr: Vec<_> = target.iter().filter(|b| old.isr.contains(b)).filter(active).copied().collect();
        let arrived = old.adding.iter().all(|b| isr.contains(b));
        let safe = self.rule_after_move(old).holds(self.image, &isr);
        let leader = self.isr_candidate(old, &isr)?;
        if !arrived || !safe {
            return None;
        }
        let none = Some(Vec::new());
        let change = self.change(number, old, NewState { isr, elr: Vec::new(), leader: Some(leader) });
        let change = change.unwrap_or(PartitionChange { partition: number, ..PartitionChange::default() });
        let bump_leader_epoch = change.leader == LeaderChange::Unchanged;
        Some(PartitionChange {
            replicas: Some(target),
            adding: none.clone(),
            removing: none,
            bump_leader_epoch,
            ..change
        })
    }

    /// Whether a replica that holds every committed record can lead now.
    pub(super) fn has_candidate(&self, old: &Partition) -> bool {
        old.isr.iter().chain(&old.elr).any(|b| self.image.brokers.is_active(*b) && !self.cannot_prove(*b))
    }

    /// The current leader if it is in `isr`, otherwise the first member of `isr` in preference order. Avoided brokers
    /// are chosen only if there is no other member.
    fn isr_candidate(&self, old: &Partition, isr: &[BrokerId]) -> Option<BrokerId> {
        let present = old.leader.filter(|l| isr.contains(l));
        let wanted = present.filter(|l| !self.avoided.contains(l));
        wanted
            .or_else(|| in_order(old, isr).find(|b| !self.avoided.contains(b)))
            .or(present)
            .or_else(|| in_order(old, isr).next())
    }

    fn elr_candidate(&self, old: &Partition, lost: impl Fn(BrokerId) -> bool) -> Option<BrokerId> {
        in_order(old, &old.elr).find(|b| self.image.brokers.is_active(*b) && !lost(*b))
    }

    fn elr(&self, old: &Partition, isr: &[BrokerId], lost: impl Fn(BrokerId) -> bool) -> Vec<BrokerId> {
        if self.rule(old).holds(self.image, isr) {
            return Vec::new();
        }
        let safe = |b: &BrokerId| (old.elr.contains(b) || old.isr.contains(b)) && !isr.contains(b) && !lost(*b);
        old.electable().filter(safe).collect()
    }

    /// Whether the broker has restarted and cannot prove any of its data, because its disk is empty or an old copy.
    fn cannot_prove(&self, broker: BrokerId) -> bool {
        self.image.brokers.get(broker).is_none_or(|b| !b.proved && !b.proof_admissible)
    }

    fn change(&self, number: u32, old: &Partition, new: NewState) -> Option<PartitionChange> {
        let leader = match (old.leader, new.leader) {
            (before, after) if before == after => LeaderChange::Unchanged,
            (_, Some(broker)) => LeaderChange::Broker(broker),
            (_, None) => LeaderChange::Nobody,
        };
        let recovered = old.recovery == RecoveryState::Recovering && self.rule(old).holds(self.image, &new.isr);
        let change = PartitionChange {
            partition: number,
            leader,
            isr: (new.isr != old.isr).then_some(new.isr),
            elr: (new.elr != old.elr).then_some(new.elr),
            recovery: recovered.then_some(RecoveryState::Recovered),
            ..PartitionChange::default()
        };
        let nothing = PartitionChange { partition: number, ..PartitionChange::default() };
        (change != nothing).then_some(change)
    }

    /// Elects this broker even though it may lack committed records. Records may be lost, so the other replicas leave
    /// the ISR and ELR. The partition is marked as recovering even if the leader alone satisfies the durability rule:
    /// the mark tells replicas that they may have to truncate below their high watermark.
    pub(super) fn unclean(number: u32, leader: BrokerId) -> PartitionChange {
        PartitionChange {
            partition: number,
            leader: LeaderChange::Broker(leader),
            isr: Some(vec![leader]),
            elr: Some(Vec::new()),
            recovery: Some(RecoveryState::Recovering),
            ..PartitionChange::default()
        }
    }
}

/// These members in the partition's preference order.
fn in_order<'p>(old: &'p Partition, members: &'p [BrokerId]) -> impl Iterator<Item = BrokerId> + 'p {
    old.electable().filter(|b| members.contains(b))
}

#[cfg(test)]
mod tests;
