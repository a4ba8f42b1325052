//! Derives this replica's role from the applied image. A process never continues an earlier process's leadership,
//! because two different records could then share an offset and epoch. So a leader epoch is barred if the image named
//! this broker as its leader while this process could not lead: before it was registered, or while it was fenced.

use super::follower::Following;
use super::leader::Leadership;
use super::{Replica, Role};
use crate::effect::{Effect, FatalReason};
use crate::lease::Now;
use crate::view::PartitionView;
use protocol::ids::BrokerId;

enum Wanted {
    Idle,
    Leaderless,
    Rebuild,
    Rewind,
    Lead,
    Resign,
    Follow(BrokerId),
}

impl Replica {
    pub(super) fn assign(&mut self, view: PartitionView, now: Now, effects: &mut Vec<Effect>) {
        if self.applied.is_some_and(|applied| view.partition_epoch < applied) {
            return;
        }
        self.applied = Some(view.partition_epoch);
        if view.foreign.has_taken_over_since(&self.own.foreign) {
            self.own.producers.forget_refusals();
        }
        self.own.foreign = view.foreign;
        if self.own.coordinator_losses != view.unclean.of_coordinators {
            self.own.coordinator_losses = view.unclean.of_coordinators;
            self.own.coordinators_lost_at = (view.leader_epoch, self.own.log.end);
        }
        // A member has made up for a log that it once set aside. With an empty log, it would otherwise pass for a retired one.
        if view.isr.contains(&self.own.id.me) || view.elr.contains(&self.own.id.me) {
            self.own.log.damaged = self.found_damage;
        }
        // A snapshot is stored before the records are deleted, so a start may have found such transactions again.
        self.own.forget_deleted_transactions();
        self.own.log.provenance.topic_created_ms.get_or_insert(view.foreign.topic_created_ms);
        let wanted = self.wanted(&view);
        // Only a leader judges producers, and it begins to take writes only here. Until then, their last batches tell which
        // transactions are deleted.
        if matches!(wanted, Wanted::Lead) && !view.foreign.is_restoring {
            if !view.foreign.is_mirror() {
                self.own.forget_restored_producers();
            }
            // A replica of release 0.3 never lets a producer's epoch fall, and would refuse the marker if it came to lead.
            if view.config.replaces_markers {
                self.own.producers.transactions_mut().restored_end =
                    self.own.end_below(view.foreign.log.restored_below);
            }
        }
        self.own.log.policy.want(view.config.flush_policy, self.own.log.end);
        match wanted {
            Wanted::Idle => self.become_idle(effects),
            Wanted::Leaderless => self.become_leaderless(view, effects),
            Wanted::Rebuild => self.await_producers(view, effects),
            Wanted::Rewind => {
                self.become_idle(effects);
                self.role = Role::Rewinding(Box::new(view));
            }
            Wanted::Resign => {
                self.become_idle(effects);
                self.role = Role::Resigned(Box::new(view));
            }
            Wanted::Lead => self.lead(view, now, effects),
            Wanted::Follow(leader) => self.follow(view, leader, effects),
        }
    }

    fn wanted(&mut self, view: &PartitionView) -> Wanted {
        let (me, epoch) = (self.own.id.me, self.own.id.broker_epoch);
        let named = view.leader == Some(me);
        let fenced = view.members.get(&me).is_none_or(|m| m.fenced);
        let fit = view.registered(me, epoch) && !fenced;
        if named && !fit {
            self.barred = self.barred.max(Some(view.leader_epoch));
        }
        if !view.registered(me, epoch) {
            return Wanted::Idle;
        }
        let must_rewind = view.foreign.rewind_for(self.own.log.provenance).is_some();
        if (self.lacks_producers && (must_rewind || view.leader.is_some())) || self.stands_back(view) {
            return Wanted::Rebuild;
        }
        if must_rewind {
            return Wanted::Rewind;
        }
        match view.leader {
            None => Wanted::Leaderless,
            Some(leader) if leader != me => Wanted::Follow(leader),
            Some(_) if self.leads_in(view) && fit => Wanted::Lead,
            Some(_) if self.barred >= Some(view.leader_epoch) => Wanted::Resign,
            // The log has batches of this epoch, so an earlier process has already led in it.
            Some(_) if self.own.log.last_epoch() >= Some(view.leader_epoch) => Wanted::Resign,
            Some(_) => Wanted::Lead,
        }
    }

    /// Whether it has joined the ISR under this registration. A place from before a restart ends before the broker is unfenced.
    pub fn has_joined_isr(&self) -> bool {
        let me = self.own.id.me;
        self.view().is_some_and(|view| {
            view.leader.is_some() && view.isr.contains(&me) && view.members.get(&me).is_some_and(|m| !m.fenced)
        })
    }

    /// Whether the registry has no looser flush policy than `sync` for this log, and is not about to get one.
    pub fn stays_under_sync(&self) -> bool {
        self.own.log.policy.stays_sync()
    }

    /// Forgets what the registry has about this empty log, so that its first record saves it again. False: a save has to finish first.
    pub fn forget_saves(&mut self) -> bool {
        self.own.log.forget_saves()
    }

    fn leads_in(&self, view: &PartitionView) -> bool {
        matches!(&self.role, Role::Leader(l) if l.epoch() == view.leader_epoch)
    }

    fn lead(&mut self, view: PartitionView, now: Now, effects: &mut Vec<Effect>) {
        if let Role::Leader(leadership) = &mut self.role
            && leadership.epoch() == view.leader_epoch
        {
            return leadership.apply(view, &self.own, now, effects);
        }
        self.become_idle(effects);
        self.own.agree(view.leader_epoch);
        self.own.log.lead_in(view.leader_epoch);
        self.role = Role::Leader(Box::new(Leadership::new(view, &self.own, now)));
    }

    fn follow(&mut self, view: PartitionView, leader: BrokerId, effects: &mut Vec<Effect>) {
        if let Role::Follower(following) = &mut self.role
            && following.epoch() == view.leader_epoch
        {
            if following.leader != leader {
                effects.push(Effect::Fatal(FatalReason::Invariant("two leaders in one leader epoch")));
            }
            following.view = view;
            return;
        }
        self.become_idle(effects);
        self.role = Role::Follower(Box::new(Following::new(view, leader, &mut self.own, effects)));
    }

    fn become_leaderless(&mut self, view: PartitionView, effects: &mut Vec<Effect>) {
        let reported = matches!(&self.role, Role::Leaderless(old) if old.leader_epoch == view.leader_epoch);
        self.become_idle(effects);
        self.role = Role::Leaderless(Box::new(view));
        if !reported {
            effects.extend(self.log_end_report().map(Effect::ReportLogEnd));
        }
    }

    /// Ends the role of a replica whose log is damaged, as an alternative to stopping for [`FatalReason::Damaged`]. It refuses requests from
    /// then on, and must not be assigned again.
    pub fn retire(&mut self, effects: &mut Vec<Effect>) {
        (self.halted, self.found_damage, self.blocks_successor) = (false, false, false);
        (self.outstanding, self.own.log.damaged) = (None, true);
        self.become_idle(effects);
    }

    /// Gives up the leadership for the rest of its epoch.
    pub(super) fn resign(&mut self, effects: &mut Vec<Effect>) {
        if let Role::Leader(leadership) = &self.role {
            let view = leadership.view.clone();
            self.barred = self.barred.max(Some(view.leader_epoch));
            self.become_idle(effects);
            self.role = Role::Resigned(Box::new(view));
        }
    }

    pub(super) fn become_idle(&mut self, effects: &mut Vec<Effect>) {
        match std::mem::replace(&mut self.role, Role::Idle) {
            Role::Leader(leadership) => leadership.end(effects),
            Role::Follower(following) => following.end(effects),
            Role::Idle | Role::Leaderless(_) | Role::Resigned(_) | Role::Rewinding(_) | Role::Rebuilding(_) => {}
        }
    }
}
