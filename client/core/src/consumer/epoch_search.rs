//! Guards a position until the leader epoch of the record before it is known. Pure; `epoch_lookup` asks the brokers.
//!
//! The first leader that has the position in its log gives a bound: no record before the position is from a later epoch than that
//! leader's own. Nothing is taken from another leader until it has shown that this still holds.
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

/// How far the search has got. `seen_in` is the epoch of the leader whose answers are trusted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum EpochSearch {
    /// No leader has answered for the position.
    #[default]
    Unseen,
    /// The record before has to be looked up.
    Due { seen_in: u32 },
    /// That lookup is unanswered.
    Asked { seen_in: u32 },
    /// This leader has told what it knows.
    Answered { seen_in: u32 },
}

impl EpochSearch {
    fn seen_in(self) -> Option<u32> {
        match self {
            Self::Unseen => None,
            Self::Due { seen_in } | Self::Asked { seen_in } | Self::Answered { seen_in } => Some(seen_in),
        }
    }

    /// Whether the answer to a fetch without an epoch may be used. If not, a lookup is due.
    pub(super) fn accepts_answer(&mut self, leader_epoch: u32) -> bool {
        let seen_in = self.seen_in().unwrap_or(leader_epoch);
        if *self == Self::Unseen || seen_in != leader_epoch {
            *self = Self::Due { seen_in };
        }
        seen_in == leader_epoch
    }

    /// Returns whether a lookup is due, which the caller then has to send.
    pub(super) fn begin_lookup(&mut self) -> bool {
        let Self::Due { seen_in } = *self else { return false };
        *self = Self::Asked { seen_in };
        true
    }

    /// Whether a later leader has records before the position that the trusted one cannot have had.
    pub(super) fn shows_loss(self, before: Before, leader_epoch: u32) -> bool {
        let (Before::Epoch(epoch) | Before::Gap { next_epoch: epoch }) = before else { return false };
        self.seen_in().is_some_and(|seen_in| seen_in != leader_epoch && epoch > seen_in)
    }

    /// Takes an answer that shows no loss.
    pub(super) fn end_lookup(&mut self, before: Before, leader_epoch: u32) {
        match (before, *self) {
            (Before::Unanswered, Self::Asked { seen_in }) => *self = Self::Due { seen_in },
            (Before::Unanswered, _) => {}
            _ => *self = Self::Answered { seen_in: leader_epoch },
        }
    }
}
