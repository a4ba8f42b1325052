//! What may have expired, by the world's time and by what producers and members have heard.
//!
//! Never: reads the times that coordinators have stored.

use super::Laws;
use crate::expiry::Expiry;
use crate::sometimes::Sometimes;
use protocol::ids::{LeaderEpoch, Millis, TopicPartition};

/// The times for which a group is not known to have had a member.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Absences {
    /// When it last had one.
    pub(super) present_at: Millis,
    /// The group can only have been deleted before this time.
    pub(super) deleted_before: Option<Millis>,
    /// Its offsets can only have expired before this time.
    pub(super) expired_before: Option<Millis>,
}

impl Absences {
    /// Notes that no member is known between the last one and `until`.
    pub(super) fn note(&mut self, expiry: Expiry, until: Millis, now: Millis) {
        if expiry.may_delete_group(self.present_at, until) {
            self.deleted_before = Some(now);
        }
        if expiry.may_expire(self.present_at, until) {
            self.expired_before = Some(now);
        }
    }
}

impl Laws {
    pub(crate) fn set_expiry(&mut self, expiry: Option<Expiry>) {
        (self.groups.expiry, self.transactions.expiry) = (expiry, expiry);
    }

    /// The time before which a group's offsets may have expired, if they may have by now.
    pub(crate) fn offsets_expired_before(&mut self, now: Millis, group: usize) -> Option<Millis> {
        self.groups.absences(group, now).expired_before
    }

    /// The coordinator of this leader epoch forgets a transactional id. One that has a successor may have missed its last use, and
    /// commits nothing any more.
    pub(crate) fn id_expired(
        &mut self,
        now: Millis,
        at: TopicPartition,
        epoch: LeaderEpoch,
        id: usize,
    ) -> Result<(), String> {
        let newest = self.leaders.range((at, epoch)..=(at, LeaderEpoch(u32::MAX))).next_back();
        if newest.is_some_and(|((_, newest), _)| *newest > epoch) || self.may_have_lost(at) {
            return Ok(());
        }
        self.tally.sometimes(Sometimes::TransactionalIdExpired);
        self.transactions.judge_expiry(now, id)
    }
}
