//! What a broker's fitness means for a partition: whether it should lead, and whether it should be in the ISR.
//!
//! These are preferences among replicas that all hold every committed record. `electorate` decides which replicas those are.

use super::electorate::{Electorate, in_order};
use super::leader_preference::area_rank;
use crate::decide::membership::standing::Fitness;
use protocol::ids::BrokerId;
use protocol::metadata::topics::Partition;

impl Electorate<'_> {
    /// How well the broker stores and replicates records.
    pub(crate) fn health(&self, broker: BrokerId) -> Fitness {
        match self.image.loss_around(broker) {
            Some(_) => Fitness::Blocked,
            None => self.standing.unwell.get(&broker).copied().unwrap_or(Fitness::Well),
        }
    }

    fn is_reluctant(&self, broker: BrokerId) -> bool {
        self.standing.lagging.contains(&broker) || self.is_demoted_or_sends_slowly(broker)
    }

    fn is_demoted_or_sends_slowly(&self, broker: BrokerId) -> bool {
        self.image.is_demoted(broker) || self.standing.slow_senders.contains(&broker)
    }

    /// How fit the broker is to lead.
    pub(crate) fn fitness(&self, broker: BrokerId) -> Fitness {
        self.health(broker).max(if self.is_reluctant(broker) { Fitness::Reluctant } else { Fitness::Well })
    }

    /// Whether the broker hangs or is cut off, so that nobody can catch up with it.
    pub(crate) fn is_stuck(&self, broker: BrokerId) -> bool {
        self.health(broker) == Fitness::Blocked || self.standing.triage.stopped.get(&broker) == Some(&Fitness::Blocked)
    }

    /// Those of these brokers that are clearly better off than the ailing ones.
    fn sound(&self, brokers: &[BrokerId]) -> Vec<BrokerId> {
        let is_sound = |b: &BrokerId| self.standing.triage.sound.contains(b) && self.health(*b) != Fitness::Blocked;
        brokers.iter().copied().filter(is_sound).collect()
    }

    /// The best leader among these members: by fitness, replicas before observers, by `leader.locality`, then in the order of the replicas.
    pub(crate) fn fittest(&self, old: &Partition, members: &[BrokerId]) -> Option<BrokerId> {
        let areas = self.image.leader_areas(self.topic);
        in_order(old, members)
            .min_by_key(|b| (self.fitness(*b), old.promoted.contains(b), area_rank(self.image, &areas, *b)))
    }

    /// The member that should take over from this leader, if any should. A leader that takes no writes gives way to any broker that does.
    /// Others give way only to one that is well, so that leadership never goes back and forth between two avoided brokers.
    pub(crate) fn successor(&self, old: &Partition, leader: BrokerId, members: &[BrokerId]) -> Option<BrokerId> {
        let health = self.health(leader);
        let best = |members: &[BrokerId], worst| self.fittest(old, members).filter(|b| self.fitness(*b) <= worst);
        if health >= Fitness::Full {
            return best(members, Fitness::Reluctant);
        }
        if health == Fitness::Ailing
            && self.standing.triage.stopped.contains_key(&leader)
            && let Some(successor) = self.successor_of_ailing(old, members)
        {
            return Some(successor);
        }
        if health == Fitness::Slow
            || self.is_demoted_or_sends_slowly(leader)
            || self.standing.far_behind.contains(&leader)
        {
            return best(members, Fitness::Well);
        }
        if !self.standing.lagging.contains(&leader) {
            return None;
        }
        // Elections are more metadata to apply. Overloaded brokers that took over from each other would never catch up.
        let keeps_up = |b: &BrokerId| !self.standing.lagged_recently.contains(b);
        best(&members.iter().copied().filter(keeps_up).collect::<Vec<_>>(), Fitness::Well)
    }

    /// The member that takes over from an ailing leader. None unless the partition can then take writes again.
    fn successor_of_ailing(&self, old: &Partition, members: &[BrokerId]) -> Option<BrokerId> {
        let can_go_on = self.rule(old).holds(self.image, &self.sound(&self.usable(old, members)));
        self.fittest(old, &self.sound(members)).filter(|_| can_go_on)
    }

    /// Whether the partition has to do without this broker. A broker with a slow or full disk counts for as long as it stays in the ISR.
    pub(crate) fn is_out(&self, broker: BrokerId, isr: &[BrokerId]) -> bool {
        let health = self.health(broker);
        let is_gone = || self.is_forecast || self.standing.absent.contains(&broker);
        health == Fitness::Blocked
            || (matches!(health, Fitness::Slow | Fitness::Full) && !isr.contains(&broker))
            || (!self.image.brokers.is_active(broker) && is_gone())
    }

    /// The brokers that are in this ISR and work, or can be expected to join it soon.
    pub(crate) fn usable(&self, partition: &Partition, isr: &[BrokerId]) -> Vec<BrokerId> {
        let can_join =
            |b: &BrokerId| isr.contains(b) || (self.image.brokers.is_active(*b) && !partition.is_copying(*b));
        partition.electable().filter(|b| can_join(b) && !self.is_out(*b, isr)).collect()
    }

    /// Takes unwell followers out of the ISR that the partition is about to get.
    ///
    /// Those that hang or are cut off leave if the others satisfy the rule, degraded or not. Until then nothing is gained by it, and they may
    /// well reach this leader. One that is only slow or full leaves if the others satisfy the full rule. The same goes for one that is
    /// recovering, unless it is a member already.
    pub(crate) fn drop_unfit(&self, partition: &Partition, isr: &mut Vec<BrokerId>, leader: BrokerId) {
        self.drop_stopped(partition, isr, leader);
        let is_blocked = |b: &BrokerId| self.health(*b) == Fitness::Blocked;
        let working: Vec<_> = isr.iter().copied().filter(|b| *b == leader || !is_blocked(b)).collect();
        if working.len() < isr.len() && self.rule(partition).holds(self.image, &working) {
            *isr = working;
        }
        let is_burden = |b: &BrokerId| match self.health(*b) {
            Fitness::Slow | Fitness::Full => *b != leader,
            Fitness::Recovering => *b != leader && !partition.isr.contains(b),
            _ => false,
        };
        let burdens: Vec<_> = isr.iter().copied().filter(is_burden).collect();
        for burden in burdens {
            let works = |b: &BrokerId| !is_blocked(b) && !self.standing.triage.stopped.contains_key(b);
            let others: Vec<_> = isr.iter().copied().filter(|b| *b != burden && works(b)).collect();
            if self.full_rule(partition).holds(self.image, &others) {
                isr.retain(|b| *b != burden);
            }
        }
    }

    /// The same for ailing followers that take no writes, except that only sound members count as the others.
    fn drop_stopped(&self, partition: &Partition, isr: &mut Vec<BrokerId>, leader: BrokerId) {
        let sound = self.sound(isr);
        if sound.contains(&leader) {
            isr.retain(|b| match self.standing.triage.stopped.get(b) {
                None => true,
                Some(Fitness::Full) => !self.full_rule(partition).holds(self.image, &sound),
                Some(_) => !self.rule(partition).holds(self.image, &sound),
            });
        }
    }
}
