//! A consumer's membership in a group, as KIP-848 has it: when it sends a heartbeat, which partitions it gives up and takes, and which
//! errors make it join again. Pure: sends nothing, and reads no clock.
//!
//! The coordinator says what the member should read. The member first gives up what is not in there, then takes what it lacks; partitions
//! in both are read without a pause. Nobody else gets a partition before the member has said that it gave it up.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::positions::Key;
use crate::limits::HEARTBEAT_INTERVAL_MS_MIN;
use crate::retry::{Backoff, Dice};
use protocol::error::{ApiError, ErrorCode, Next};
use protocol::ids::Millis;
use std::collections::BTreeSet;
use uuid::Uuid;

/// A partition as a coordinator assigns it. A topic that was created anew has another id.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Part {
    pub(super) topic_id: Uuid,
    pub(super) key: Key,
}

/// A record that the application got and has not finished with: its partition and offset.
pub(super) type InHand = (Key, u64);

/// The consumer's options that matter here.
#[derive(Debug, Clone, Copy)]
pub(super) struct Settings {
    /// How long the application may work on one record.
    pub(super) patience_ms: u64,
    /// Time between automatic commits. None: the application commits.
    pub(super) commit_every_ms: Option<u64>,
    pub(super) backoff: Backoff,
}

/// What a heartbeat says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Heartbeat {
    /// 0: it joins.
    pub(super) epoch: i32,
    /// What it reads, and what it is still giving up.
    pub(super) owned: BTreeSet<Part>,
    /// Also say which topics it wants. The answer then has the whole assignment.
    pub(super) is_full: bool,
}

/// Something to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Action {
    /// Send a heartbeat, then call [`Membership::answered`] or [`Membership::failed`].
    Heartbeat(Heartbeat),
    /// Stop reading these partitions, commit, then call [`Membership::released`].
    Release(BTreeSet<Part>),
    /// Read these partitions from their committed offsets on, then call [`Membership::taken`].
    Take(BTreeSet<Part>),
    /// Commit what the application is done with.
    Commit,
    /// Forget all partitions at once, and whatever is under way for them: others may read them by now.
    Lose,
    /// The application takes too long for a record. Commit, leave the group, then call [`Membership::left`].
    Leave,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// It takes part, or joins.
    In,
    /// It has to leave.
    Late,
    /// It leaves.
    Leaving,
    /// It is out until the application asks for a record.
    Out,
}

/// See the module.
#[derive(Debug)]
pub(super) struct Membership {
    settings: Settings,
    dice: Dice,
    stage: Stage,
    /// Has to forget its partitions.
    has_lost: bool,
    /// As the coordinator has last said. 0: no member yet.
    epoch: i32,
    /// What it should read.
    target: BTreeSet<Part>,
    /// What it reads, and what it is giving up.
    owned: BTreeSet<Part>,
    /// Partitions are being released or taken.
    is_changing: bool,
    /// A heartbeat is unanswered.
    is_asking: bool,
    /// The coordinator does not know yet what was given up.
    has_news: bool,
    /// The coordinator may not know what the member wants, or the member not what it should read.
    is_unsure: bool,
    failures: u32,
    /// When the next heartbeat and the next automatic commit are due.
    due: Millis,
    commit_due: Millis,
    /// What the application works on, and since when.
    busy: Option<(InHand, Millis)>,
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
            is_asking: false,
            has_news: false,
            is_unsure: true,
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
            Stage::Late => {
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
        let surplus: BTreeSet<Part> = self.owned.difference(&self.target).cloned().collect();
        let missing: BTreeSet<Part> = self.target.difference(&self.owned).cloned().collect();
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
        if self.is_asking || self.due > now {
            return None;
        }
        (self.is_asking, self.has_news) = (true, false);
        let (epoch, owned, is_full) = (self.epoch, self.owned.clone(), self.is_unsure);
        Some(Action::Heartbeat(Heartbeat { epoch, owned, is_full }))
    }

    /// When [`Membership::act`] has more to do, unless something happens before.
    pub(super) fn next_event(&self) -> Millis {
        if self.stage != Stage::In {
            return Millis::MAX;
        }
        let heartbeat = (!self.is_asking).then_some(self.due);
        let commit = self.settings.commit_every_ms.filter(|_| !self.owned.is_empty()).map(|_| self.commit_due);
        let busy = self.busy.as_ref().map(|(_, since)| since.saturating_add(self.settings.patience_ms));
        [heartbeat, commit, busy].into_iter().flatten().min().unwrap_or(Millis::MAX)
    }

    /// Notes what the application works on. If that is the same record for too long, the member leaves the group, so that others get its
    /// partitions. It joins again when the application is done.
    pub(super) fn observe(&mut self, now: Millis, in_hand: Option<&InHand>) {
        let Some(record) = in_hand else {
            self.busy = None;
            if self.stage == Stage::Out {
                (self.stage, self.due) = (Stage::In, now);
            }
            return;
        };
        match &self.busy {
            Some((same, since)) if same == record => {
                if self.stage == Stage::In && now.saturating_sub(*since) >= self.settings.patience_ms {
                    self.forget();
                    self.stage = Stage::Late;
                }
            }
            _ => self.busy = Some((record.clone(), now)),
        }
    }

    /// The coordinator has answered. `assignment`: all that the member should read; None: as before.
    pub(super) fn answered(&mut self, now: Millis, epoch: i32, interval_ms: u64, assignment: Option<BTreeSet<Part>>) {
        (self.is_asking, self.is_unsure, self.failures, self.epoch) = (false, false, 0, epoch);
        self.due = if self.has_news { now } else { now + interval_ms.max(HEARTBEAT_INTERVAL_MS_MIN) };
        if let Some(assignment) = assignment {
            self.target = assignment;
        }
    }

    /// A heartbeat was refused, or not answered. Returns whether the membership goes on.
    pub(super) fn failed(&mut self, now: Millis, error: &ApiError) -> bool {
        (self.is_asking, self.is_unsure) = (false, true);
        self.failures += 1;
        self.due = now + self.settings.backoff.pause(self.failures, &mut self.dice);
        // Joining, it would hear that from a group of another kind.
        let group_is_gone = error.code == ErrorCode::UnknownGroup && self.epoch != 0;
        if error.code == ErrorCode::UnknownMember || group_is_gone {
            self.forget();
            self.has_lost = true;
            return true;
        }
        error.code.next() != Next::GiveUp
    }

    /// These partitions are given up, and their offsets committed.
    pub(super) fn released(&mut self, now: Millis, parts: &BTreeSet<Part>) {
        self.owned.retain(|part| !parts.contains(part));
        (self.is_changing, self.has_news, self.due) = (false, true, now);
    }

    /// These partitions are being read.
    pub(super) fn taken(&mut self, parts: BTreeSet<Part>) {
        self.owned.extend(parts);
        self.is_changing = false;
    }

    /// It has left the group.
    pub(super) fn left(&mut self) {
        self.stage = Stage::Out;
    }

    /// Whether it is out until the application asks for a record.
    pub(super) fn is_out(&self) -> bool {
        self.stage == Stage::Out
    }

    /// Begins anew, as somebody whom the group does not know.
    fn forget(&mut self) {
        (self.epoch, self.is_unsure) = (0, true);
        (self.is_changing, self.is_asking, self.has_news) = (false, false, false);
        self.owned.clear();
        self.target.clear();
    }
}

#[cfg(test)]
mod tests;
