//! Guards a position until the leader epoch of the record before it is known. Pure; `fetcher` and `epoch_lookup` ask the brokers.
//!
//! The first fetch from a named offset *looks back*: it begins one record earlier, so that the answer which confirms the position
//! also has its epoch. If a position is confirmed without an epoch, that is looked up at the same leader. Should another one take over
//! first, only a record of the first leader's own epoch proves that their logs agree. Anything else counts as a loss.
//!
//! If the log starts at the position, looking back is refused. The consumer then asks for the log start before it fetches, since
//! that answer also confirms the position and has its epoch at once.
//!
//! A leader that has removed the record may name no epoch: it runs release 0.3, or began its copy after the deletion. That may last
//! for days, in which clean elections must not fail the consumer. So there, and in a gap that compaction has left, the leader's own
//! epoch serves as a bound: no record before the position is from a later one.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

/// What a leader has said about the record before a position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Before {
    /// It has this leader epoch.
    Epoch(u32),
    /// The log starts at the position, and the leader names no epoch before it.
    LogStart,
    /// Compaction has removed it. The next record has this epoch, so no earlier one has a later epoch.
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
    /// A leader has told all that it knows of the record before, so no better evidence than the bound was missed.
    has_bound: bool,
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
    pub(super) fn shows_loss(self, before: Before, leader_epoch: u32) -> bool {
        let (Before::Epoch(epoch) | Before::Gap { next_epoch: epoch }) = before else { return false };
        let Some(seen_in) = self.seen_in.filter(|seen_in| *seen_in != leader_epoch) else { return false };
        if self.has_bound { epoch > seen_in } else { epoch != seen_in }
    }

    /// Takes an answer that shows no loss.
    pub(super) fn end_lookup(&mut self, before: Before, leader_epoch: u32) {
        if before != Before::Unanswered {
            (self.step, self.seen_in, self.has_bound) = (Step::Answered, Some(leader_epoch), true);
        } else if self.step == Step::Asked {
            self.step = Step::Due;
        }
    }
}
