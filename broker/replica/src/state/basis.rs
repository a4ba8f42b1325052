//! Keeps the replicas of a compacted log alike when committed records are lost.
//!
//! Compaction removes a record for the sake of a later one. If an unclean election or a rewind takes that one back, the key has its
//! older value only in the replicas that had not compacted yet. So each log remembers the last record that it relies on, its *basis*,
//! and a copy inherits that with the gaps. A follower whose basis the leader lacks copies the log anew. A leader that lacks its own
//! begins an *edition*, and the followers of other editions copy anew. A salvaged log begins one too, so a follower that has missed an
//! unclean election and an edition may have the only copy of any of its records, and sets them all aside.
//!
//! The basis also has the epoch in which a log with [holes](log::salvage) was elected or restored, for mirrors and backups. Later editions
//! keep it, and a mirror has the number of the log that it has copied. So two logs with the same number have the same holes.
//!
//! Durability comes first: members leave the ISR for this one at a time, and only while all others are in it. One that has lost its basis
//! serves no consumer meanwhile.

use super::Replica;
use super::leader::Leadership;
use super::own::Own;
use super::own_log::OwnLog;
use crate::effect::Effect;
use crate::input::{FollowerLog, Pushed};
use log::Basis;
use protocol::ids::{BrokerId, LeaderEpoch};

impl OwnLog {
    /// Whether this log has the records of a basis, or has deleted all that they could replace.
    pub(super) fn has(&self, basis: Basis) -> bool {
        basis.end <= self.start || (basis.end <= self.end && self.epochs.epoch_at(basis.end - 1) == Some(basis.epoch))
    }

    /// Whether keys may lack values, because those were compacted away for the sake of records that this log does not have.
    pub(super) fn lacks_basis(&self) -> bool {
        self.start < self.end && !self.has(self.basis)
    }

    fn basis_at(&self, end: u64, edition: u32) -> Basis {
        let epoch = end.checked_sub(1).and_then(|last| self.epochs.epoch_at(last));
        let basis = epoch.map_or_else(Basis::default, |epoch| Basis { end, epoch, edition, salvaged_in: 0 });
        Basis { salvaged_in: self.basis.salvaged_in, ..basis }
    }

    /// This log becomes the leader's.
    pub(super) fn lead_in(&mut self, epoch: LeaderEpoch) {
        if !self.has(self.basis) {
            self.basis = self.basis_at(self.end, epoch.0);
            self.edition_of_loss = (self.basis.edition > 0).then_some(epoch.0);
            if self.basis.salvaged_in == u32::MAX {
                self.basis.salvaged_in = epoch.0;
            }
        }
    }

    /// The leader of this epoch is about to append batches of another log. A restore learns of holes as it goes. A mirror takes the number
    /// only while it is empty, and begins an edition: a replica that is away may have the records of those holes under the same epochs.
    pub(super) fn take_holes(&mut self, salvaged_in: u32, is_restoring: bool, epoch: LeaderEpoch) {
        if is_restoring {
            self.basis.salvaged_in = self.basis.salvaged_in.max(salvaged_in);
        } else if self.start == self.end && salvaged_in != self.basis.salvaged_in {
            self.basis = Basis { edition: epoch.0, salvaged_in, ..Basis::default() };
            self.edition_of_loss = None;
        }
    }

    /// Takes over the leader's basis before batches are appended that may have been compacted on it.
    pub(super) fn inherit(&mut self, push: &Pushed) {
        let (ours, theirs) = (self.basis, push.notes.basis);
        let is_obsolete =
            self.start == self.end || (theirs.edition != ours.edition && ours.end.max(theirs.end) <= self.start);
        if is_obsolete || (theirs.edition == ours.edition && theirs.end > ours.end.max(self.end)) {
            self.basis = theirs;
        }
        // A restore raises it without beginning an edition.
        self.basis.salvaged_in = self.basis.salvaged_in.max(theirs.salvaged_in);
    }

    /// Whether a follower's log, which is a prefix of this one, may have other values for some keys even once it has caught up.
    pub(super) fn differs_from(&self, s: &FollowerLog) -> bool {
        let Some(theirs) = s.basis.filter(|_| !s.is_empty()) else { return false };
        let reach = if theirs.salvaged_in == self.basis.salvaged_in { 0 } else { s.log_end };
        !self.has(theirs)
            || (theirs.edition != self.basis.edition && theirs.end.max(self.basis.end).max(reach) > self.start)
    }
}

impl Replica {
    /// The caller stores this before it appends to the log or compacts it.
    pub fn basis(&self) -> Basis {
        self.own.log.basis
    }

    /// The last edition that this replica has begun because it lacked its basis. One that a mirror begins for holes has lost no values.
    pub fn edition_of_loss(&self) -> Option<u32> {
        self.own.log.edition_of_loss
    }

    /// Whether this log has records, and the value that each key had at its end. An unfinished copy of a compacted log does not.
    pub fn has_all_values(&self) -> bool {
        self.own.log.start < self.own.log.end && !self.own.log.lacks_basis()
    }

    /// Whether this log may lack records that the leader of this epoch had, although its epochs agree and even if it is a mirror's.
    pub fn may_be_salvaged_since(&self, epoch: LeaderEpoch) -> bool {
        epoch.0 < self.own.log.basis.edition && self.view().is_some_and(|view| Some(epoch) < view.unclean.epoch)
    }

    /// A compaction up to this offset is about to begin. A lost basis stays, since nothing else shows the loss.
    pub fn will_compact(&mut self, upto: u64) {
        let log = &mut self.own.log;
        if upto > log.basis.end && log.has(log.basis) {
            log.basis = log.basis_at(upto, log.basis.edition);
        }
    }
}

impl Leadership {
    /// Whether a follower is in the maximal ISR or in the ELR.
    pub(super) fn is_member(&self, follower: BrokerId) -> bool {
        self.isr.maximal().any(|id| id == follower) || self.view.elr.contains(&follower)
    }

    /// Whether this log may lack records of a follower that no comparison of epochs would show, such as those in a salvaged hole.
    pub(super) fn may_lack_records_of(&self, s: &FollowerLog, own: &Own) -> bool {
        let log = &own.log;
        let (Some(theirs), Some(last)) = (s.basis, s.last_epoch) else { return false };
        let has_missed_edition = theirs.edition < log.basis.edition;
        // A foreign epoch does not date a log, but an edition does. A mirror counts too, since no link fills a hole.
        let is_undated = self.view.foreign.is_mirror() || last < self.view.foreign.log.own_from;
        let has_missed_election = self.view.predates_unclean(last)
            || (is_undated && Some(LeaderEpoch(theirs.edition)) < self.view.unclean.epoch);
        // Nothing says how far the holes reach that a mirror has copied.
        let holes_end = if theirs.salvaged_in == log.basis.salvaged_in { log.basis.end } else { u64::MAX };
        let overlaps = s.log_start.max(log.start) < s.log_end.min(holes_end);
        has_missed_edition && has_missed_election && overlaps
    }

    /// The member that is to leave this ISR in order to copy anew.
    pub(super) fn next_to_copy_anew(&self, isr: &[BrokerId]) -> Option<BrokerId> {
        let next = self.differing.iter().copied().find(|id| isr.contains(id))?;
        (self.is_present(next) && self.are_others_in_sync(next)).then_some(next)
    }

    fn is_present(&self, id: BrokerId) -> bool {
        self.view.members.get(&id).is_some_and(|member| member.active)
            && self.positions.get(id).is_none_or(|follower| follower.reported.is_some())
    }

    fn are_others_in_sync(&self, follower: BrokerId) -> bool {
        let mut others = self.view.members.iter().filter(|(id, member)| **id != follower && member.can_join_isr);
        others.all(|(id, _)| self.isr.committed().contains(id) && self.is_present(*id))
    }

    /// Whether a differing follower copies anew at once. It does so even while writes wait for it, since in the ISR it could serve its
    /// own values, and be elected with them. A member of the ELR first has the controller take it out.
    pub(super) fn copies_anew_now(&self, follower: BrokerId) -> bool {
        let is_in_isr = self.isr.maximal().any(|id| id == follower);
        !self.is_member(follower) || (!is_in_isr && self.are_others_in_sync(follower))
    }

    /// Tells the differing followers whose turn has come to copy anew.
    pub(super) fn dismiss_differing(&mut self, own: &Own, effects: &mut Vec<Effect>) {
        while let Some(id) = self.differing.iter().copied().find(|id| self.copies_anew_now(*id)) {
            self.differing.remove(&id);
            if let Some(reported) = self.positions.reported(id) {
                self.end_subscription(id, reported.subscription, Some(self.copy_anew(false, own)), effects);
            }
        }
    }
}
