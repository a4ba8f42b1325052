//! Decides where a partition starts if no record has reached its time, and where it continues if its position is outside the log.
//! Pure: `positions` has the brokers asked.
//!
//! An end is a safe start for a time only if no record had reached that time *after* the end was looked up. So the time is looked up
//! once more, or a record that was written between the two lookups would be skipped.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::positions::{Ask, Marks, Reached, Work};
use super::record::Start;
use crate::config::OffsetReset;
use crate::error::Error;
use protocol::error::ApiError;
use std::ops::ControlFlow;

/// How far the lookup of a starting point has got.
#[derive(Debug, Clone, Copy, Default)]
pub(super) enum StartSearch {
    /// The starting point itself is looked up.
    #[default]
    First,
    /// No record has reached this time, so the end is looked up.
    End { time: i64 },
    /// The time is looked up again, after the leader in the epoch `named_in` has named this end.
    Again { end: Reached, named_in: u32 },
}

impl StartSearch {
    /// Takes the answer of the leader in this epoch. Returns the position to start at, or else what to look up next.
    pub(super) fn answered(
        &mut self,
        ask: Ask,
        found: Option<Reached>,
        leader_epoch: u32,
    ) -> ControlFlow<Reached, Start> {
        let (search, next) = match (*self, ask, found) {
            (Self::End { time }, _, Some(end)) => {
                (Self::Again { end, named_in: leader_epoch }, ControlFlow::Continue(Start::Time(time)))
            }
            (_, _, Some(found)) => (Self::First, ControlFlow::Break(found)),
            // Another leader may have another log, so its answer says nothing about the records before that end.
            (Self::Again { end, named_in }, _, None) if named_in == leader_epoch => {
                (Self::First, ControlFlow::Break(end))
            }
            (_, Ask::Offset(Start::Time(time)), None) => (Self::End { time }, ControlFlow::Continue(Start::Latest)),
            (search, _, None) => (search, ControlFlow::Continue(Start::Latest)),
        };
        *self = search;
        next
    }
}

/// The end of the named epoch in the log of a leader that has refused it.
pub(super) fn diverged_at(error: &ApiError) -> Option<u64> {
    error.limit.parse().ok().filter(|_| error.field == "last_fetched_epoch")
}

/// Where to continue if the position is outside the log, or the error to return. `earliest` is used only before the start of the log:
/// after its end it would repeat records. A log that lacks what was read is always an error.
pub(super) fn reset(work: &Work, error: &ApiError, marks: Marks, reset: OffsetReset) -> Result<Start, Error> {
    let (topic, partition) = (work.key.topic.to_string(), work.key.partition);
    let Ask::Records { offset, .. } = work.ask else { return Ok(Start::Latest) };
    if error.field == "last_fetched_epoch" {
        return Err(Error::LogTruncated { topic, partition, offset, diverged_at: diverged_at(error) });
    }
    match reset {
        OffsetReset::Latest => Ok(Start::Latest),
        OffsetReset::Earliest if offset < marks.log_start => Ok(Start::Earliest),
        _ => {
            let Marks { log_start, high_watermark } = marks;
            Err(Error::OffsetOutOfRange { topic, partition, offset, log_start, high_watermark })
        }
    }
}
