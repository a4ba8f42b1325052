//! Guards a position until the leader epoch of the record before it is known. Pure; `fetcher` and `epoch_lookup` ask the brokers.
//!
//! The first fetch from a named offset *looks back*: it begins one record earlier, so that the answer which confirms the position
//! also has its epoch. If a position is confirmed without an epoch, that is looked up at the same leader. Should another one take over
//! first, only a record of the first leader's own epoch proves that their logs agree, and one of a later epoch that they differ.
//! If neither is proven, the partition stops as well: going on could skip records, and going back could repeat some.
//!
//! If the log starts at the position, looking back is refused. The consumer then asks for the log start before it fetches, since
//! that answer also confirms the position and has its epoch at once.
//!
//! A leader may name no epoch if the record was deleted or compacted away. Fetches then name the epoch of the *next* record. A leader
//! accepts that only if it has this epoch up to the position or beyond, and two logs with an epoch in common agree up to the earlier
//! of its ends. That record is committed, so no clean election loses it.
//!
//! A leader whose log starts at the position has no record that the consumer could skip, so it needs to prove nothing.
//!
//! An empty log has no next record, but says two things: all offsets before the position were deleted, and no later one has an
//! earlier epoch than its leader. A successor passes if its epochs fit both. Whether it has the very records that were deleted cannot
//! be told, but they are older than the consumer's start, and were not in the log then.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

/// Why a new leader's records before a position do not pass for those of the trusted one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mismatch {
    /// They were written later, or end before the position.
    Lost,
    /// They may be the same.
    Unproven,
}

/// What a leader has said about the record before a position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Before {
    /// It has this leader epoch.
    Epoch(u32),
    /// The log starts at the position, and the deleted record had this epoch.
    Deleted(u32),
    /// The log starts at the position, and the leader names no epoch before it. `next_epoch`: that of its first committed record.
    LogStart { next_epoch: Option<u32> },
    /// The log starts and ends at the position, and the leader names no epoch before it.
    Empty,
    /// Compaction has removed it. The next record has this epoch.
    Gap { next_epoch: u32 },
    /// Nothing so far. The next empty fetch causes another lookup.
    Unanswered,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Step {
    /// No leader has answered for the position.
    #[default]
    Unseen,
    /// A fetch that looks back is unanswered.
    LookingBack,
    /// That fetch was refused because the log starts at the position, so the leader has to be asked for its log start.
    AtLogStart,
    /// The record before has to be looked up.
    Due,
    /// That lookup is unanswered.
    Asked,
    /// The trusted leader has told what it knows.
    Answered,
}

/// How far the search has got.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct EpochSearch {
    step: Step,
    /// The epoch of the leader whose answers are trusted.
    seen_in: Option<u32>,
    /// The epoch of the latest leader that was asked to look back.
    looked_back_in: Option<u32>,
    /// The epoch of the first record at or after the position, if the trusted leader has shown that instead of the one before.
    next_epoch: Option<u32>,
    /// The epoch of the first leader whose log was empty at the position.
    empty_in: Option<u32>,
    /// No record from the position on may have an earlier epoch. It is set once older records before it are taken for deleted ones.
    least_epoch: Option<u32>,
}

impl EpochSearch {
    /// For a position that the leader in this epoch has named.
    pub(super) fn named_by(leader_epoch: u32) -> Self {
        Self { step: Step::Due, seen_in: Some(leader_epoch), ..Self::default() }
    }

    /// Whether a leader has had the position in its log.
    pub(super) fn is_confirmed(self) -> bool {
        self.seen_in.is_some()
    }

    /// What fetches name instead of the epoch before the position.
    pub(super) fn next_epoch(self) -> Option<u32> {
        self.next_epoch
    }

    /// Returns whether the fetch from this leader has to look back. One that cannot read that record is not asked again.
    pub(super) fn begin_look_back(&mut self, leader_epoch: u32) -> bool {
        let is_due = self.step == Step::Unseen && self.looked_back_in != Some(leader_epoch);
        if is_due {
            (self.step, self.looked_back_in) = (Step::LookingBack, Some(leader_epoch));
        }
        is_due
    }

    /// Returns whether the fetch that has just ended looked back.
    pub(super) fn end_look_back(&mut self) -> bool {
        let looked_back = self.step == Step::LookingBack;
        if looked_back {
            self.step = Step::Unseen;
        }
        looked_back
    }

    /// The fetch that looked back has failed for a reason that passes.
    pub(super) fn look_back_again(&mut self) {
        self.looked_back_in = None;
    }

    /// The fetch that looked back has shown that the log starts at the position.
    pub(super) fn note_log_start(&mut self) {
        self.step = Step::AtLogStart;
    }

    /// Whether the leader has to be asked for its log start before the next fetch.
    pub(super) fn needs_log_start(self) -> bool {
        self.step == Step::AtLogStart
    }

    /// The log does not start at the position any more, so that is still unconfirmed.
    pub(super) fn forget_log_start(&mut self) {
        self.step = Step::Unseen;
    }

    /// Whether the answer to a fetch without an epoch may be used. If not, a lookup is due.
    pub(super) fn accepts_answer(&mut self, leader_epoch: u32) -> bool {
        if self.seen_in != Some(leader_epoch) {
            self.step = Step::Due;
        }
        *self.seen_in.get_or_insert(leader_epoch) == leader_epoch
    }

    /// Returns whether a lookup is due, which the caller then has to send.
    pub(super) fn begin_lookup(&mut self) -> bool {
        let is_due = self.step == Step::Due;
        if is_due {
            self.step = Step::Asked;
        }
        is_due
    }

    /// Whether a later leader has records before the position that may differ from those of the trusted one.
    pub(super) fn mismatch(self, before: Before, leader_epoch: u32) -> Option<Mismatch> {
        let seen_in = self.seen_in.filter(|seen_in| *seen_in != leader_epoch)?;
        match before {
            Before::Epoch(epoch) if epoch == seen_in => None,
            Before::Epoch(epoch) if epoch > self.empty_in.unwrap_or(seen_in) => Some(Mismatch::Lost),
            Before::Epoch(_) => self.empty_in.is_none().then_some(Mismatch::Unproven),
            Before::Gap { next_epoch } => (next_epoch != seen_in).then_some(Mismatch::Unproven),
            Before::Deleted(epoch) => (epoch > seen_in).then_some(Mismatch::Lost),
            Before::LogStart { .. } | Before::Empty | Before::Unanswered => None,
        }
    }

    /// Whether a fetched batch of this epoch shows that the records before the position need not be the deleted ones.
    pub(super) fn is_too_old(self, epoch: u32) -> bool {
        self.least_epoch.is_some_and(|least| epoch < least)
    }

    /// Takes an answer that shows no mismatch.
    pub(super) fn end_lookup(&mut self, before: Before, leader_epoch: u32) {
        match before {
            Before::Empty => self.empty_in = self.empty_in.or(Some(leader_epoch)),
            Before::Epoch(_) if self.seen_in != Some(leader_epoch) => self.least_epoch = self.empty_in,
            _ => {}
        }
        if before != Before::Unanswered {
            (self.step, self.seen_in) = (Step::Answered, Some(leader_epoch));
            self.next_epoch = match before {
                Before::Gap { next_epoch } => Some(next_epoch),
                Before::LogStart { next_epoch } => next_epoch,
                Before::Epoch(_) | Before::Deleted(_) | Before::Empty | Before::Unanswered => None,
            };
        } else if self.step == Step::Asked {
            self.step = Step::Due;
        }
    }
}
