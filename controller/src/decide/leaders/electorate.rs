//! Who leads a partition, and who is in its ISR and ELR. These three change together with its rule, and only here.
//!
//! This file keeps each change safe. `fitness`, `protection` and `promotion` say which of the safe changes is wanted.

use super::unconfirmed::Unconfirmed;
use crate::decide::membership::standing::{Fitness, Standing};
use crate::decide::replicas::partition_factors::factor_after_move;
use protocol::ids::{BrokerId, Millis, TopicId, TopicPartition};
use protocol::metadata::durability::DurabilityRule;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{LeaderChange, PartitionChange, RecoveryState};
use protocol::metadata::recovery::epoch_floor;
use protocol::metadata::survival::Protection;
use protocol::metadata::topics::{Partition, Topic, changed};

static UNKNOWN: Standing = Standing::unknown();

/// Decides on the partitions of one topic.
#[derive(Clone, Copy)]
pub(crate) struct Electorate<'a> {
    pub(crate) image: &'a MetadataImage,
    pub(crate) topic: TopicId,
    /// The durability rule from the topic's configs. `topic_factor` applies to partitions without a replication factor
    /// of their own.
    pub(crate) configured: DurabilityRule,
    pub(crate) topic_factor: u16,
    pub(crate) standing: &'a Standing,
    /// The time, in ms since 1970. Without it no rule is newly degraded.
    pub(crate) wall_ms: Option<Millis>,
    /// Every inactive broker counts as gone, as it will once the controller has stopped waiting for it.
    pub(crate) is_forecast: bool,
    pub(crate) unconfirmed: Option<&'a Unconfirmed>,
}

/// The leader, ISR and ELR that a partition should have after a decision.
struct NewState {
    isr: Vec<BrokerId>,
    elr: Vec<BrokerId>,
    leader: Option<BrokerId>,
}

impl<'a> Electorate<'a> {
    pub(crate) fn new(image: &'a MetadataImage, topic: &Topic) -> Self {
        Self {
            image,
            topic: topic.id,
            configured: image.configured_rule(topic),
            topic_factor: topic.replication_factor,
            standing: &UNKNOWN,
            wall_ms: None,
            is_forecast: false,
            unconfirmed: None,
        }
    }

    /// Takes into account which brokers are unwell, lag or are gone.
    pub(crate) fn knowing(self, standing: &'a Standing) -> Self {
        Self { standing, ..self }
    }

    /// Like [`Self::knowing`], for changes that are written at this time and may degrade a rule.
    pub(crate) fn deciding(self, standing: &'a Standing, wall_ms: Millis) -> Self {
        Self { wall_ms: Some(wall_ms), ..self.knowing(standing) }
    }

    /// Leaves the election of these members to `comparison`. Only forecasts elect without this.
    pub(crate) fn doubting(self, unconfirmed: &'a Unconfirmed) -> Self {
        Self { unconfirmed: Some(unconfirmed), ..self }
    }

    /// Whether the member's log has to be compared with another before it may lead.
    fn is_doubted(&self, number: u32, old: &Partition, broker: BrokerId) -> bool {
        let at = TopicPartition { topic: self.topic, partition: number };
        let is_in_sync = old.leader.is_some() && old.isr.contains(&broker);
        // A recovery may have lost the promotion of an observer.
        let was_recovered = epoch_floor(self.image.cluster.incarnation).0 > 0;
        let has_rival = || old.hosts().any(|b| b != broker && (was_recovered || old.is_electable(b)));
        !is_in_sync && has_rival() && self.unconfirmed.is_some_and(|u| u.contains(broker, at))
    }

    /// The rule that the partition will have once its move has ended.
    pub(crate) fn rule_after_move(&self, partition: &Partition) -> DurabilityRule {
        self.configured.for_factor(factor_after_move(partition).unwrap_or(self.topic_factor)).with(partition.protection)
    }

    /// Adapts leader, ISR and ELR to the state of the brokers (docs/design.md, "In-sync replicas"; KIP-966). None:
    /// nothing changes.
    ///
    /// * A broker that is fenced or shutting down is in no ISR and leads nothing. So a leader that restarts loses its
    ///   leadership, and the leader epoch rises before anybody leads again.
    /// * The leader is the present one if it may stay, else the fittest active replica of the ISR, else the fittest active
    ///   one of the ELR, which then is the whole ISR. Nobody else is elected, nor is a member that is unconfirmed.
    /// * The ELR is empty while the ISR satisfies the durability rule. Else it holds every replica that has left the
    ///   ISR since, except those that cannot prove their data after a restart, such as `unproved`.
    pub(crate) fn elect(&self, number: u32, old: &Partition, unproved: Option<BrokerId>) -> Option<PartitionChange> {
        let lost = |b: BrokerId| unproved == Some(b) || self.cannot_prove(b);
        let stays = |b: &BrokerId| self.image.brokers.is_active(*b) && !lost(*b);
        let is_doubted = |b: BrokerId| self.is_doubted(number, old, b);
        // A change of controller alone must not keep a stuck leader in place.
        let has_rejoined = |b: BrokerId| self.unconfirmed.is_some_and(|u| u.has_rejoined(b));
        let may_relieve = |b: &BrokerId| stays(b) && (!is_doubted(*b) || has_rejoined(*b));
        let stays = |b: &BrokerId| stays(b) && !is_doubted(*b);
        let mut isr: Vec<_> = old.isr.iter().copied().filter(stays).collect();
        let leader = self.isr_candidate(old, &isr).or_else(|| self.elr_candidate(old, |b| lost(b) || is_doubted(b)));
        let Some(mut leader) = leader else {
            let elr = self.elr(old, &isr, lost);
            return self.change(number, old, NewState { isr, elr, leader: None });
        };
        leader = self.relief(number, old, leader, may_relieve).unwrap_or(leader);
        if !isr.contains(&leader) {
            isr = vec![leader];
        }
        let mut ruled = self.with_rule_for(old, &isr, leader);
        if let Some(successor) = self.leader_after_demotion(old, &isr, leader) {
            leader = successor;
            isr.retain(|b| !old.promoted.contains(b));
            ruled.promoted.clear();
        }
        self.conclude(number, old, ruled, isr, leader, lost)
    }

    /// A member of the ELR that takes over from a leader which hangs, is cut off, slow or demoted, and has no good follower left in its ISR.
    ///
    /// This is a clean election. There is an ELR only while the ISR is below the rule, and then nothing is committed. So the old leader has
    /// no committed record that the ELR lacks, and it joins the ELR itself.
    fn relief(
        &self,
        number: u32,
        old: &Partition,
        leader: BrokerId,
        may_lead: impl Fn(&BrokerId) -> bool,
    ) -> Option<BrokerId> {
        let at = TopicPartition { topic: self.topic, partition: number };
        let gives_way = || self.is_stuck(leader) || self.standing.to_relieve.get(&at) == Some(&old.partition_epoch);
        if old.elr.is_empty() || !gives_way() {
            return None;
        }
        let eligible: Vec<_> = old.elr.iter().copied().filter(may_lead).collect();
        let successor = self.successor(old, leader, &eligible)?;
        let ruled = self.with_rule_for(old, &[successor], successor);
        self.rule(&ruled).holds(self.image, &self.usable(&ruled, &[successor])).then_some(successor)
    }

    /// The partition with the promoted observers and the rule that it needs to go on with this ISR and leader.
    fn with_rule_for(&self, old: &Partition, isr: &[BrokerId], leader: BrokerId) -> Partition {
        let mut ruled = old.clone();
        let full = self.full_rule(old);
        if isr.iter().all(|b| self.health(*b) != Fitness::Blocked) && full.holds(self.image, isr) {
            return ruled;
        }
        self.promote(&mut ruled, isr, full);
        ruled.protection.degraded = self.degradation(&ruled, isr, leader);
        let rule = self.rule(&ruled);
        self.promote(&mut ruled, isr, rule);
        ruled
    }

    /// The change to this leader and ISR, less the followers that are unfit. `ruled` is from [`Self::with_rule_for`].
    ///
    /// The ELR is worked out under the new rule: as soon as that holds, records are committed that the ELR lacks. The full rule returns in
    /// the very change in which the ISR satisfies it.
    fn conclude(
        &self,
        number: u32,
        old: &Partition,
        mut ruled: Partition,
        mut isr: Vec<BrokerId>,
        leader: BrokerId,
        lost: impl Fn(BrokerId) -> bool,
    ) -> Option<PartitionChange> {
        self.drop_unfit(&ruled, &mut isr, leader);
        if ruled.protection.degraded.is_some() && self.full_rule(&ruled).holds(self.image, &isr) {
            ruled.protection.degraded = None;
        }
        let elr = self.elr(&ruled, &isr, lost);
        let change = self.change(number, &ruled, NewState { isr, elr, leader: Some(leader) });
        let protection = (ruled.protection != old.protection).then_some(ruled.protection);
        let promoted = (ruled.promoted != old.promoted).then_some(ruled.promoted);
        if protection.is_none() && promoted.is_none() {
            return change;
        }
        Some(PartitionChange { partition: number, protection, promoted, ..change.unwrap_or_default() })
    }

    /// The partition after [`Self::elect`], once the controller has stopped waiting for inactive brokers. This is a forecast: a rule that it
    /// degrades has no valid date.
    pub(crate) fn after_election(&self, number: u32, old: &Partition) -> Partition {
        let forecast = Self { is_forecast: true, wall_ms: self.wall_ms.or(Some(0)), ..*self };
        forecast.elect(number, old, None).map_or_else(|| old.clone(), |change| changed(old, &change))
    }

    /// Gives a leaderless partition the leader that a comparison of logs has chosen. An observer is promoted for that.
    pub(crate) fn install(&self, number: u32, old: &Partition, leader: BrokerId) -> Option<PartitionChange> {
        let mut widened = old.clone();
        widened.promoted.extend(Some(leader).filter(|b| !old.is_electable(*b)));
        let isr = vec![leader];
        let ruled = self.with_rule_for(&widened, &isr, leader);
        self.conclude(number, old, ruled, isr, leader, |b| self.cannot_prove(b))
    }

    /// Moves leadership to this broker. Returns None if it already leads, or is not an active member of the ISR.
    pub(crate) fn prefer(&self, number: u32, old: &Partition, leader: BrokerId) -> Option<PartitionChange> {
        let is_candidate = old.isr.contains(&leader) && self.image.brokers.is_active(leader);
        if !is_candidate || old.leader == Some(leader) {
            return None;
        }
        let new = NewState { isr: old.isr.clone(), elr: old.elr.clone(), leader: Some(leader) };
        self.change(number, old, new)
    }

    /// Adopts an ISR that the leader has proposed and that has been validated, less the followers that are unfit. Proposing
    /// the current ISR also counts as a change: it raises the partition epoch, so that earlier proposals fail. Leaders use
    /// this to resolve a proposal whose outcome they do not know.
    pub(crate) fn adopt(&self, number: u32, old: &Partition, isr: Vec<BrokerId>) -> PartitionChange {
        let same = PartitionChange { partition: number, isr: Some(old.isr.clone()), ..PartitionChange::default() };
        let Some(leader) = old.leader else { return same };
        let ruled = self.with_rule_for(old, &isr, leader);
        self.conclude(number, old, ruled, isr, leader, |b| self.cannot_prove(b)).unwrap_or(same)
    }

    /// Completes a move once all new replicas are in the ISR, and the ISR satisfies the durability rule without the
    /// replicas that leave. The leader epoch rises even if the leader stays. Returns None if the move cannot complete
    /// yet.
    pub(crate) fn finish_move(&self, number: u32, old: &Partition) -> Option<PartitionChange> {
        if !old.is_moving() || old.leader.is_none() {
            return None;
        }
        let target = old.target();
        let active = |b: &&BrokerId| self.image.brokers.is_active(**b);
        let isr: Vec<_> =
            target.iter().chain(&old.promoted).filter(|b| old.isr.contains(b)).filter(active).copied().collect();
        let arrived = old.adding.iter().all(|b| isr.contains(b));
        let counted: Vec<_> = isr.iter().copied().filter(|b| self.counts_after_move(old, *b)).collect();
        let safe = self.rule_after_move(old).holds(self.image, &counted);
        let leader = self.isr_candidate(old, &isr)?;
        if !arrived || !safe {
            return None;
        }
        let factor = factor_after_move(old).unwrap_or(self.topic_factor);
        let full = Protection { degraded: None, ..old.protection };
        let is_restored =
            full != old.protection && self.configured.for_factor(factor).with(full).holds(self.image, &isr);
        let none = Some(Vec::new());
        let change = self.change(number, old, NewState { isr, elr: Vec::new(), leader: Some(leader) });
        let change = change.unwrap_or(PartitionChange { partition: number, ..PartitionChange::default() });
        let bump_leader_epoch = change.leader == LeaderChange::Unchanged;
        Some(PartitionChange {
            replicas: Some(target),
            adding: none.clone(),
            removing: none,
            bump_leader_epoch,
            protection: is_restored.then_some(full),
            ..change
        })
    }

    /// Whether a move can rely on this broker, which stays. One that hangs or is cut off cannot catch up, and a replica that works is not
    /// given up for it: writes would stop.
    pub(crate) fn counts_after_move(&self, old: &Partition, broker: BrokerId) -> bool {
        let is_active = |b: BrokerId| self.image.brokers.is_active(b);
        let drops_working = || old.removing.iter().any(|b| old.isr.contains(b) && is_active(*b) && !self.is_stuck(*b));
        is_active(broker) && (!self.is_stuck(broker) || (old.isr.contains(&broker) && !drops_working()))
    }

    /// Whether a replica that holds every committed record can lead now.
    pub(crate) fn has_candidate(&self, old: &Partition) -> bool {
        old.isr.iter().chain(&old.elr).any(|b| self.image.brokers.is_active(*b) && !self.cannot_prove(*b))
    }

    /// The current leader if it is in `isr` and need not give way, otherwise the fittest member of `isr`.
    fn isr_candidate(&self, old: &Partition, isr: &[BrokerId]) -> Option<BrokerId> {
        match old.leader.filter(|l| isr.contains(l)) {
            Some(present) => self.successor(old, present, isr).or(Some(present)),
            None => self.fittest(old, isr),
        }
    }

    fn elr_candidate(&self, old: &Partition, lost: impl Fn(BrokerId) -> bool) -> Option<BrokerId> {
        let eligible: Vec<_> =
            old.elr.iter().copied().filter(|b| self.image.brokers.is_active(*b) && !lost(*b)).collect();
        self.fittest(old, &eligible)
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
    pub(crate) fn unclean(number: u32, leader: BrokerId) -> PartitionChange {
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
pub(crate) fn in_order<'p>(old: &'p Partition, members: &'p [BrokerId]) -> impl Iterator<Item = BrokerId> + 'p {
    old.electable().filter(|b| members.contains(b))
}

#[cfg(test)]
mod tests;
