//! Consumer groups, by what their members heard: who reads what, and how far each group has got.
//!
//! A coordinator may remove a member that was silent for a session. So nothing is promised to one that has heard nothing
//! for so long, until it has heard twice in time again. Never: knows who coordinates a group.

use super::law::{Law, holds};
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

#[derive(Debug, Default)]
pub(super) struct Groups {
    members: BTreeMap<MemberName, Known>,
    /// Who got a partition in a generation of a group.
    owners: BTreeMap<(usize, Partition, i32), u64>,
    /// How far each group has got, and since when a member knows it.
    offsets: BTreeMap<(usize, Partition), Vec<(Millis, i64)>>,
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
        *self = Self { deleted: std::mem::take(&mut self.deleted), lost_at: self.lost_at, ..Self::default() };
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
                self.offset(now, group, partition, offset, asked_at)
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
        for partition in partitions {
            let key = (member.group, *partition, generation);
            let owner = *self.owners.entry(key).or_insert(member.number);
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

    fn offset(
        &mut self,
        now: Millis,
        group: usize,
        partition: Partition,
        offset: i64,
        asked_at: Millis,
    ) -> Result<(), String> {
        if self.deleted.contains(&TopicId(partition.0)) {
            return Ok(());
        }
        let known = self.offsets.entry((group, partition)).or_default();
        let before = known.iter().rev().find(|(since, _)| *since < asked_at).map_or(-1, |(_, offset)| *offset);
        let what = || format!("{partition:?} of group {group} was committed at {before}, and is at {offset}");
        holds(Law::CommittedOffsetsStay, offset >= before, what)?;
        if known.last().is_none_or(|(_, last)| *last < offset) {
            known.push((now, offset));
        }
        Ok(())
    }
}
