//! The state machine of a group member under KIP-848: when it sends heartbeats, which partitions it releases and takes, and which
//! errors make it rejoin. Pure: it sends nothing and reads no clock.
//!
//! The coordinator sends a target assignment. The member first releases the partitions that are not in it, and then takes the new
//! ones. Partitions that it keeps are read without a pause. The coordinator gives a partition to another member only after this one
//! has reported releasing it.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::positions::Key;
use crate::limits::HEARTBEAT_INTERVAL_MS_MIN;
use crate::retry::{Backoff, Dice};
use protocol::error::{ApiError, ErrorCode, Next};
use protocol::ids::Millis;
use std::collections::BTreeSet;
use uuid::Uuid;

/// A partition with its topic's id, which distinguishes a topic from a deleted one of the same name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AssignedPartition {
    pub(super) topic_id: Uuid,
    pub(super) key: Key,
}

/// The partition and offset of the record that the application is processing.
pub(super) type RecordInProgress = (Key, u64);

/// The consumer's options that matter here.
#[derive(Debug, Clone, Copy)]
pub(super) struct Settings {
    /// How long the application may work on one record.
    pub(super) max_poll_interval_ms: u64,
    /// Time between automatic commits. None: the application commits.
    pub(super) commit_every_ms: Option<u64>,
    pub(super) backoff: Backoff,
}

/// What a heartbeat says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Heartbeat {
    /// The member epoch; 0 to join the group.
    pub(super) epoch: i32,
    /// What it reads, and what it is still giving up.
    pub(super) owned: BTreeSet<AssignedPartition>,
    /// Whether to include the subscription. The response then includes the whole assignment.
    pub(super) is_full: bool,
}

/// What the group's task has to do next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Action {
    /// Send a heartbeat, then call [`Membership::answered`] or [`Membership::failed`].
    Heartbeat(Heartbeat),
    /// Stop reading these partitions, commit, then call [`Membership::released`].
    Release(BTreeSet<AssignedPartition>),
    /// Read these partitions from their committed offsets on, then call [`Membership::taken`].
    Take(BTreeSet<AssignedPartition>),
    /// Commit the offsets of the processed records.
    Commit,
    /// Drop all partitions without committing, and cancel any work on them: other members may own them already.
    Lose,
    /// `max.poll.interval.ms` has passed. Commit, leave the group, then call [`Membership::left`].
    Leave,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// It is a member, or is joining.
    In,
    /// The application has exceeded `max.poll.interval.ms`, so the member has to leave.
    PollTimedOut,
    /// It is committing and leaving.
    Leaving,
    /// It has left, and rejoins when the application asks for a record.
    Out,
}

/// Decides a member's next [`Action`] from the time, the coordinator's responses, and the application's progress.
#[derive(Debug)]
pub(super) struct Membership {
    settings: Settings,
    dice: Dice,
    stage: Stage,
    /// The coordinator has removed the member, and [`Action::Lose`] is due.
    has_lost: bool,
    /// The member epoch from the last response; 0 until the member has joined.
    epoch: i32,
    /// The assignment that the coordinator sent last.
    target: BTreeSet<AssignedPartition>,
    /// What it reads, and what it is giving up.
    owned: BTreeSet<AssignedPartition>,
    /// Partitions are being released or taken.
    is_changing: bool,
    heartbeat_in_flight: bool,
    /// Partitions were released since the last heartbeat, so the next one is sent at once.
    has_unreported_release: bool,
    /// Set when joining and after a failure, because the subscription or the assignment may have been lost.
    needs_full_heartbeat: bool,
    failures: u32,
    /// When the next heartbeat and the next automatic commit are due.
    due: Millis,
    commit_due: Millis,
    /// What the application works on, and since when.
    busy: Option<(RecordInProgress, Millis)>,
}

impl Membership {
    /// A member that has yet to join. `seed` determines the jitter of pauses.
    pub(super) fn new(settings: Settings, seed: u64, now: Millis) -> Self {
        Self {
            settings,
            dice: Dice::new(seed),
            stage: Stage::In,
            has_lost: false,
            epoch: 0,
            target: BTreeSet::new(),
            owned: BTreeSet::new(),
            is_changing: false,
            heartbeat_in_flight: false,
            has_unreported_release: false,
            needs_full_heartbeat: true,
            failures: 0,
            due: now,
            commit_due: now.saturating_add(settings.commit_every_ms.unwrap_or_default()),
            busy: None,
        }
    }

    /// The next thing to do at `now`. Call it until there is none.
    pub(super) fn act(&mut self, now: Millis) -> Option<Action> {
        if std::mem::take(&mut self.has_lost) {
            return Some(Action::Lose);
        }
        match self.stage {
            Stage::In => {}
            Stage::PollTimedOut => {
                self.stage = Stage::Leaving;
                return Some(Action::Leave);
            }
            Stage::Leaving | Stage::Out => return None,
        }
        self.change().or_else(|| self.commit(now)).or_else(|| self.heartbeat(now))
    }

    fn change(&mut self) -> Option<Action> {
        if self.is_changing {
            return None;
        }
        let surplus: BTreeSet<AssignedPartition> = self.owned.difference(&self.target).cloned().collect();
        let missing: BTreeSet<AssignedPartition> = self.target.difference(&self.owned).cloned().collect();
        self.is_changing = !surplus.is_empty() || !missing.is_empty();
        match (surplus.is_empty(), missing.is_empty()) {
            (false, _) => Some(Action::Release(surplus)),
            (true, false) => Some(Action::Take(missing)),
            (true, true) => None,
        }
    }

    fn commit(&mut self, now: Millis) -> Option<Action> {
        let every = self.settings.commit_every_ms.filter(|_| !self.owned.is_empty() && self.commit_due <= now)?;
        self.commit_due = now.saturating_add(every);
        Some(Action::Commit)
    }

    fn heartbeat(&mut self, now: Millis) -> Option<Action> {
        if self.heartbeat_in_flight || self.due > now {
            return None;
        }
        (self.heartbeat_in_flight, self.has_unreported_release) = (true, false);
        let (epoch, owned, is_full) = (self.epoch, self.owned.clone(), self.needs_full_heartbeat);
        Some(Action::Heartbeat(Heartbeat { epoch, owned, is_full }))
    }

    /// When [`Membership::act`] has more to do, unless something happens before.
    pub(super) fn next_event(&self) -> Millis {
        if self.stage != Stage::In {
            return Millis::MAX;
        }
        let heartbeat = (!self.heartbeat_in_flight).then_some(self.due);
        let commit = self.settings.commit_every_ms.filter(|_| !self.owned.is_empty()).map(|_| self.commit_due);
        let busy = self.busy.as_ref().map(|(_, since)| since.saturating_add(self.settings.max_poll_interval_ms));
        [heartbeat, commit, busy].into_iter().flatten().min().unwrap_or(Millis::MAX)
    }

    /// Notes what the application works on. If that is the same record for too long, the member leaves the group, so that others get its
    /// partitions. It joins again when the application is done.
    pub(super) fn observe(&mut self, now: Millis, in_progress: Option<&RecordInProgress>) {
        let Some(record) = in_progress else {
            self.busy = None;
            if self.stage == Stage::Out {
                (self.stage, self.due) = (Stage::In, now);
            }
            return;
        };
        match &self.busy {
            Some((same, since)) if same == record => {
                if self.stage == Stage::In && now.saturating_sub(*since) >= self.settings.max_poll_interval_ms {
                    self.reset();
                    self.stage = Stage::PollTimedOut;
                }
            }
            _ => self.busy = Some((record.clone(), now)),
        }
    }

    /// Handles the response to a heartbeat. `assignment` is the new target assignment, or `None` if it is unchanged.
    pub(super) fn answered(
        &mut self,
        now: Millis,
        epoch: i32,
        interval_ms: u64,
        assignment: Option<BTreeSet<AssignedPartition>>,
    ) {
        (self.heartbeat_in_flight, self.needs_full_heartbeat, self.failures, self.epoch) = (false, false, 0, epoch);
        self.due = if self.has_unreported_release { now } else { now + interval_ms.max(HEARTBEAT_INTERVAL_MS_MIN) };
        if let Some(assignment) = assignment {
            self.target = assignment;
        }
    }

    /// Handles a heartbeat that was refused or not answered. Returns false if the error is permanent.
    pub(super) fn failed(&mut self, now: Millis, error: &ApiError) -> bool {
        (self.heartbeat_in_flight, self.needs_full_heartbeat) = (false, true);
        self.failures += 1;
        self.due = now + self.settings.backoff.pause(self.failures, &mut self.dice);
        // While joining, `UnknownGroup` means that the group is of another type, which rejoining cannot change.
        let group_is_gone = error.code == ErrorCode::UnknownGroup && self.epoch != 0;
        if error.code == ErrorCode::UnknownMember || group_is_gone {
            self.reset();
            self.has_lost = true;
            return true;
        }
        error.code.next() != Next::GiveUp
    }

    /// The subscription has changed. Call it between two heartbeats.
    pub(super) fn resubscribe(&mut self, now: Millis) {
        (self.needs_full_heartbeat, self.due) = (true, now);
    }

    /// These partitions are given up, and their offsets committed.
    pub(super) fn released(&mut self, now: Millis, parts: &BTreeSet<AssignedPartition>) {
        self.owned.retain(|part| !parts.contains(part));
        (self.is_changing, self.has_unreported_release, self.due) = (false, true, now);
    }

    /// These partitions are being read.
    pub(super) fn taken(&mut self, parts: BTreeSet<AssignedPartition>) {
        self.owned.extend(parts);
        self.is_changing = false;
    }

    /// It has left the group.
    pub(super) fn left(&mut self) {
        self.stage = Stage::Out;
    }

    /// Whether the member has left, and waits for the application to ask for a record.
    pub(super) fn is_out(&self) -> bool {
        self.stage == Stage::Out
    }

    /// Resets the state to that of a member that has not joined.
    fn reset(&mut self) {
        (self.epoch, self.needs_full_heartbeat) = (0, true);
        (self.is_changing, self.heartbeat_in_flight, self.has_unreported_release) = (false, false, false);
        self.owned.clear();
        self.target.clear();
    }
}

#[cfg(test)]
mod tests;
