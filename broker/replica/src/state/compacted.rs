//! The replication rules for compacted logs.
//!
//! Compaction removes a tombstone once its retention has passed and the log has no older record of its key. A replica
//! that was offline for longer may still have such a record, and would resurrect the deleted key if it became leader.
//! So every log tracks the offset below which tombstones may be gone: it has *forgotten* them. A follower whose log
//! ends below that offset copies the whole log anew.
//!
//! A copy in progress also ends below that offset. It is safe as long as the leader forgets no tombstone that the copy
//! has yet to receive. So a compaction respects all subscribed followers, and is cancelled if one subscribes that is
//! further behind.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::leader::Leadership;
use super::own::Own;
use super::{Replica, Role};
use crate::input::{FollowerLog, ToFollower};
use crate::lease::Now;

impl Replica {
    /// Records below this offset may be compacted. None: this replica neither leads nor follows.
    pub fn compactable_to(&self) -> Option<u64> {
        matches!(self.role, Role::Leader(_) | Role::Follower(_)).then(|| self.own.compactable_to())
    }

    /// Whether the ISR has several members, and this replica is one of them or an observer that has caught up, since that never joins.
    pub fn is_redundant(&self) -> bool {
        let (view, has_caught_up) = match &self.role {
            Role::Leader(leadership) => (&leadership.view, true),
            Role::Follower(following) => (&following.view, following.has_caught_up()),
            _ => return false,
        };
        let me = self.own.id.me;
        view.isr.len() > 1 && (view.isr.contains(&me) || (view.is_observer(me) && has_caught_up))
    }

    /// Whether this replica follows an ISR that does without it: that has several members, and meets the durability rule.
    pub fn can_be_spared(&self) -> bool {
        let Role::Follower(following) = &self.role else { return false };
        let view = &following.view;
        !view.isr.contains(&self.own.id.me) && view.isr.len() > 1 && view.satisfies(&view.isr)
    }

    /// All followers of this replica that are subscribed have the tombstones below this offset.
    pub fn replicated_to(&self) -> u64 {
        match &self.role {
            Role::Leader(leadership) => leadership.positions.lowest_end(),
            _ => u64::MAX,
        }
    }

    /// The last offsets of the batches that record each producer's progress. There are several for each producer,
    /// because a new leader may cause the latest to be truncated.
    pub fn producers_last_offsets(&self, now: Now) -> impl Iterator<Item = u64> {
        self.own.producers.known_batches(now.at).map(|batch| batch.end - 1)
    }

    /// A compaction has removed tombstones below this offset.
    pub(super) fn compacted(&mut self, forgotten: u64) {
        self.own.log.forgotten = self.own.log.forgotten.max(forgotten);
        if let Role::Leader(leadership) = &mut self.role {
            leadership.positions.forgot(forgotten);
        }
    }
}

impl Leadership {
    /// Whether a follower must copy the whole log anew, because it may hold records whose tombstones this log has
    /// forgotten. An empty log has no such records, but must be told which tombstones its copy will lack.
    pub(super) fn must_copy_anew(&self, s: &FollowerLog, own: &Own) -> bool {
        // Members of the ISR and ELR have every committed record, and only committed records are compacted. But a
        // broker that lost records in a restart remains a member, and fenced, until the controller has checked its
        // proof. Until then it ignores `CopyAnew`.
        let is_member = self.is_member(s.follower);
        // An old copy of a disk can pass that check. The high watermark cannot tell, since it may be out of date after a restart.
        let is_old_copy = self.view.elr.contains(&s.follower) && s.log_end < own.log.end;
        let is_complete = (self.view.is_proved(s.follower) && !is_old_copy)
            || (is_member && self.known_high_watermark(own).is_some_and(|committed| s.log_end >= committed));
        if is_complete || s.log_end >= own.log.forgotten {
            return false;
        }
        let is_copy = if s.is_empty() { s.forgotten >= own.log.forgotten } else { self.positions.is_copy(s) };
        !is_copy
    }

    pub(super) fn copy_anew(&self, sets_aside: bool, own: &Own) -> ToFollower {
        let (log_start, forgotten) = (own.log.start, own.log.forgotten);
        ToFollower::CopyAnew { leader_epoch: self.epoch(), log_start, forgotten, sets_aside }
    }
}
