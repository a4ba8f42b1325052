//! What replication has to watch because logs are compacted.
//!
//! A tombstone goes once its time has passed and its log has no older record of the key. A replica that was away for
//! longer may still have such a record, and would bring the deleted key back when it leads. So every log knows below
//! which offset tombstones may be gone: it has *forgotten* them. A follower that ends below that offset copies the whole
//! log anew.
//!
//! A copy under way ends below it, too. It has no such records while its leader forgets nothing that is still to come:
//! a compaction respects all followers that are subscribed, and ends if one comes that is further behind.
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

    /// Whether this replica is in the ISR, and not alone there.
    pub fn is_redundant(&self) -> bool {
        let isr = match &self.role {
            Role::Leader(leadership) => &leadership.view.isr,
            Role::Follower(following) => &following.view.isr,
            _ => return false,
        };
        isr.len() > 1 && isr.contains(&self.own.id.me)
    }

    /// All followers of this replica that are subscribed have the tombstones below this offset.
    pub fn replicated_to(&self) -> u64 {
        match &self.role {
            Role::Leader(leadership) => leadership.positions.lowest_end(),
            _ => u64::MAX,
        }
    }

    /// Last offsets of the batches that say how far each producer has come. These are several, because a new leader may
    /// have the latest cut off.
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
    /// Whether a follower has to copy the whole log anew: it may have records that were deleted with tombstones which
    /// this log has forgotten. An empty log has none, but has to remember what the copy lacks.
    pub(super) fn must_copy_anew(&self, s: &FollowerLog, own: &Own) -> bool {
        // Members of ISR and ELR have every committed record, and nothing else is compacted. But a broker that lost some
        // in a restart is a member until the controller has looked at its proof, and fenced. Until then it ignores this
        // answer.
        let is_member = self.isr.maximal().any(|id| id == s.follower) || self.view.elr.contains(&s.follower);
        let is_complete = self.view.is_proved(s.follower)
            || (is_member && self.known_high_watermark(own).is_some_and(|committed| s.log_end >= committed));
        if is_complete || s.log_end >= own.log.forgotten {
            return false;
        }
        let is_copy = if s.is_empty() { s.forgotten >= own.log.forgotten } else { self.positions.is_copy(s) };
        !is_copy
    }

    pub(super) fn copy_anew(&self, own: &Own) -> ToFollower {
        let (log_start, forgotten) = (own.log.start, own.log.forgotten);
        ToFollower::CopyAnew { leader_epoch: self.epoch(), log_start, forgotten }
    }
}
