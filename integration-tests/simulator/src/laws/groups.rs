//! Consumer groups, by what their members heard: who reads what, and how far each group has got.
//!
//! A coordinator may remove a member that was silent for a session. So nothing is promised to one that has heard nothing
//! for so long, until it has heard twice in time again. Never: knows who coordinates a group.

use super::expiry::Absences;
use super::law::{Law, holds};
use crate::expiry::Expiry;
use crate::members::{Partition, SESSION_MS};
use crate::sometimes::Sometimes;
use crate::tally::Tally;
use crate::told::{MemberName, Told};
use protocol::ids::{Millis, TopicId};
use std::collections::{BTreeMap, BTreeSet};

/// For so long a member is safe, also if its coordinator's clock is fast, ms.
const SAFE_MS: Millis = SESSION_MS.unsigned_abs() as Millis * 95 / 100;

#[derive(Debug, Default)]
struct Known {
    reads: BTreeSet<Partition>,
    /// When a coordinator last took a request that it answered well.
    confirmed_at: Option<Millis>,
    /// It was silent for a session before that.
    was_silent: bool,
}

/// An answer that names a group's offset.
#[derive(Debug, Clone, Copy)]
struct Position {
    offset: i64,
    asked_at: Millis,
    heard_at: Millis,
}

/// How far a group has got in a partition.
#[derive(Debug, Default)]
struct Progress {
    positions: Vec<Position>,
    /// Answers to requests up to this time may name an offset that has expired.
    void_until: Option<Millis>,
}

#[derive(Debug, Default)]
pub(super) struct Groups {
    pub(super) expiry: Option<Expiry>,
    absences: BTreeMap<usize, Absences>,
    members: BTreeMap<MemberName, Known>,
    /// Who got a partition in a generation of a group, and when that member was confirmed.
    owners: BTreeMap<(usize, Partition, i32), (u64, Millis)>,
    offsets: BTreeMap<(usize, Partition), Progress>,
    /// Topics that were deleted, perhaps to be restored: their offsets may be gone.
    deleted: BTreeSet<TopicId>,
    /// When a recovery last lost a partition of `__consumer_offsets`. Answers from before that may still be on their way.
    lost_at: Millis,
}

impl Known {
    fn is_safe(&self, now: Millis) -> bool {
        !self.was_silent && self.confirmed_at.is_some_and(|at| now.saturating_sub(at) < SAFE_MS)
    }
}

impl Groups {
    pub(super) fn topic_deleted(&mut self, topic: TopicId) {
        self.deleted.insert(topic);
    }

    /// Coordinators have lost records, and with them members, generations and offsets.
    pub(super) fn forget(&mut self) {
        self.members.clear();
        self.owners.clear();
        self.offsets.clear();
    }

    /// Those of a group up to now.
    pub(super) fn absences(&mut self, group: usize, now: Millis) -> Absences {
        let absences = self.absences.entry(group).or_default();
        if let Some(expiry) = self.expiry {
            absences.note(expiry, now, now);
        }
        *absences
    }

    pub(super) fn coordinator_lost(&mut self, now: Millis) {
        self.lost_at = now;
    }

    /// Hears of what concerns it, and nothing else.
    pub(super) fn observe(&mut self, now: Millis, told: &Told<'_>, tally: &mut Tally) -> Result<(), String> {
        match *told {
            Told::MemberConfirmed { taken_at: at, .. } | Told::OffsetHeard { asked_at: at, .. }
                if at < self.lost_at =>
            {
                Ok(())
            }
            Told::MemberConfirmed { member, taken_at } => {
                let known = self.members.entry(member).or_default();
                let before = known.confirmed_at.replace(taken_at);
                known.was_silent = before.is_some_and(|before| taken_at.saturating_sub(before) >= SAFE_MS);
                if let Some(expiry) = self.expiry.filter(|_| !known.was_silent) {
                    let absences = self.absences.entry(member.group).or_default();
                    absences.note(expiry, taken_at, now);
                    absences.present_at = absences.present_at.max(taken_at);
                }
                Ok(())
            }
            Told::MemberForgotten { member } => {
                let Some(known) = self.members.remove(&member) else { return Ok(()) };
                tally.sometimes(Sometimes::SilentMemberRemoved);
                let what = || format!("{member:?} is forgotten, and was confirmed at {:?} ms", known.confirmed_at);
                holds(Law::MembersAreRemembered, !known.is_safe(now), what)
            }
            Told::MemberReads { member, generation, partitions } => self.reads(now, member, generation, partitions),
            Told::MemberEnded { member } => {
                self.members.remove(&member);
                Ok(())
            }
            Told::OffsetHeard { group, partition, offset, asked_at } => {
                self.offset(group, partition, Position { offset, asked_at, heard_at: now }, tally)
            }
            _ => Ok(()),
        }
    }

    fn reads(
        &mut self,
        now: Millis,
        member: MemberName,
        generation: i32,
        partitions: &BTreeSet<Partition>,
    ) -> Result<(), String> {
        let deleted_before = self.absences(member.group, now).deleted_before;
        let confirmed_at = self.members.get(&member).and_then(|known| known.confirmed_at).unwrap_or(0);
        for partition in partitions {
            let key = (member.group, *partition, generation);
            let first = self.owners.entry(key).or_insert((member.number, confirmed_at));
            // A group that was deleted counts its generations anew.
            if deleted_before >= Some(first.1.min(confirmed_at)) {
                *first = (member.number, confirmed_at);
            }
            let owner = first.0;
            let what = || format!("{partition:?} belongs to members {owner} and {member:?} in generation {generation}");
            holds(Law::OneOwner, owner == member.number, what)?;
        }
        let known = self.members.entry(member).or_default();
        known.reads.clone_from(partitions);
        if !known.is_safe(now) {
            return Ok(());
        }
        let others = self.members.iter().filter(|(other, _)| other.group == member.group && **other != member);
        for (other, known) in others.filter(|(_, known)| known.is_safe(now)) {
            let shared = known.reads.intersection(partitions).next();
            let what = || format!("{shared:?} is read by {other:?} and by {member:?}");
            holds(Law::OneOwner, shared.is_none(), what)?;
        }
        Ok(())
    }

    fn offset(&mut self, group: usize, partition: Partition, heard: Position, tally: &mut Tally) -> Result<(), String> {
        if self.deleted.contains(&TopicId(partition.0)) {
            return Ok(());
        }
        let Position { offset, asked_at, heard_at } = heard;
        let expired_before = self.absences(group, heard_at).expired_before;
        let Progress { positions, void_until } = self.offsets.entry((group, partition)).or_default();
        if offset < 0 {
            let is_void = |known: &Position| Some(known.asked_at) <= expired_before;
            tally.saw_if(positions.iter().any(|known| known.offset >= 0 && is_void(known)), Sometimes::OffsetExpired);
            positions.retain(|known| !is_void(known));
            *void_until = expired_before;
        } else if Some(asked_at) <= *void_until {
            return Ok(());
        }
        let before = positions.iter().rfind(|known| known.heard_at < asked_at).map_or(-1, |known| known.offset);
        let what = || format!("{partition:?} of group {group} was committed at {before}, and is at {offset}");
        holds(Law::CommittedOffsetsStay, offset >= before, what)?;
        if positions.last().is_none_or(|last| last.offset < offset) {
            positions.push(heard);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_may_vanish_only_after_its_group_was_without_members_for_long_enough() {
        for (back_at, offset, is_excused) in [(4_100, -1, true), (3_900, -1, false), (4_100, 4, false)] {
            let mut groups = Groups { expiry: Some(Expiry { after_ms: 3_000, drift: 0 }), ..Groups::default() };
            let mut tally = Tally::default();
            let mut joins_and_hears = |number: u64, at: Millis, offset: i64| {
                let confirmed = Told::MemberConfirmed { member: MemberName { group: 0, number }, taken_at: at };
                groups.observe(at, &confirmed, &mut tally)?;
                let heard = Told::OffsetHeard { group: 0, partition: (uuid::Uuid::nil(), 0), offset, asked_at: at + 1 };
                groups.observe(at + 2, &heard, &mut tally)
            };
            assert_eq!(joins_and_hears(1, 1_000, 5), Ok(()));
            assert_eq!(joins_and_hears(2, back_at, offset).is_ok(), is_excused, "{offset} at {back_at} ms");
        }
    }
}
