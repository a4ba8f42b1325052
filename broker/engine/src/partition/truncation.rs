//! Truncates or resets a log as its replica asks, after copying aside what an operator may still want. The replica takes no input until
//! it has the result, so the steps can run on another thread.

use log::LogError;

use super::Partition;
use super::io::PartitionIo;
use super::strays::{Tail, TailCopy};
use crate::fatal::Fatal;
use broker_replica::input::Input;

/// What a replica wants removed of its log.
#[derive(Debug, Clone, Copy)]
pub(super) enum Truncation {
    Tail,
    All,
    /// The whole log, in order to copy a leader's log that has dropped tombstones below `forgotten`. The records from
    /// `overruled` on are always kept aside.
    ForCopy {
        forgotten: u64,
        overruled: Option<u64>,
    },
}

/// A truncation that has begun.
#[derive(Debug)]
pub(super) struct Truncating {
    to: u64,
    what: Truncation,
    keep_aside: bool,
    tail: Option<Tail>,
    copy: Option<TailCopy>,
}

impl Partition {
    /// Truncates the log, or replaces it with an empty one that starts at `to`. With `keep_aside`, the records that an
    /// unclean election has overruled are first copied to a file, since an operator may still want them. A log that is
    /// to be copied again is moved aside as a whole; see [`log::Log::former`]. None: the shard has to lend the partition
    /// for the copy, or the replica has retired.
    pub(super) fn truncate(
        &mut self,
        to: u64,
        what: Truncation,
        keep_aside: bool,
        out: &mut dyn PartitionIo,
    ) -> Result<Option<Input>, Fatal> {
        let (overruled, unsure) = match what {
            Truncation::Tail => (keep_aside.then_some(to), Some(to)),
            Truncation::All => (keep_aside.then_some(self.log.start_offset()), Some(self.replica.high_watermark())),
            Truncation::ForCopy { overruled, .. } => (overruled, None),
        };
        let tail = self.tail_to_keep(to, overruled, unsure, out.wall_ms());
        let mut truncating = Truncating { to, what, keep_aside, tail, copy: None };
        if truncating.tail.is_some() && self.may_be_lent {
            self.truncating = Some(Box::new(truncating));
            return Ok(None);
        }
        loop {
            match self.truncate_some(&mut truncating) {
                Ok(None) => {}
                Ok(result) => return Ok(result),
                Err(error) => return self.cut_failed("truncation", &error, out).map(|()| None),
            }
        }
    }

    /// Whether a truncation waits for [`Partition::cut_some`]. Nothing else may be done with the partition until it has ended.
    pub(crate) fn is_truncating(&self) -> bool {
        self.truncating.is_some()
    }

    /// None: a part of the tail is still to be copied.
    pub(super) fn truncate_some(&mut self, truncating: &mut Truncating) -> Result<Option<Input>, LogError> {
        let (before, is_tail) = (self.log.end_offset(), matches!(truncating.what, Truncation::Tail));
        match self.copy_and_cut(truncating) {
            Ok(true) => {}
            Ok(false) => return Ok(None),
            // A poisoned log was truncated halfway and cannot be used any more, so its error is fatal.
            Err(error) if error.shortage().is_some() && !self.log.is_poisoned() => {
                tracing::warn!(partition = %self.at, to = truncating.to, "no room to truncate the log: it is tried again");
                return Ok(Some(Input::TruncationFailed));
            }
            Err(error) => return Err(error),
        }
        let end = self.log.end_offset();
        if is_tail && end < before {
            metrics::counter!(crate::metrics::TRUNCATIONS).increment(1);
            tracing::info!(partition = %self.at, from = end, to = before, "cut a tail that the leader does not have");
        }
        self.flush.forget();
        self.pumps.forget_kept();
        let known = if is_tail { self.follow_truncation() } else { self.forget_pages() };
        known?;
        self.snapshot.outdate();
        Ok(Some(Input::Truncated { start: self.log.start_offset(), end }))
    }

    fn copy_and_cut(&mut self, truncating: &mut Truncating) -> Result<bool, LogError> {
        let Truncating { to, what, keep_aside, .. } = *truncating;
        if let Some(tail) = &truncating.tail {
            if !tail.copy_some(&mut truncating.copy, &self.log, &self.data)? {
                return Ok(false);
            }
            let (from, end, file) = (tail.offsets.start, tail.offsets.end, tail.path.display());
            tracing::warn!(partition = %self.at, from, end, %file, "the leader lacks records that may have been acknowledged: setting them aside");
        }
        match what {
            Truncation::Tail => _ = self.log.truncate(to)?,
            Truncation::All => self.log.reset(to)?,
            Truncation::ForCopy { forgotten, .. } if keep_aside => self.log.set_aside_for_copy(to, forgotten)?,
            Truncation::ForCopy { forgotten, .. } => self.log.reset_for_copy(to, forgotten)?,
        }
        Ok(true)
    }
}
