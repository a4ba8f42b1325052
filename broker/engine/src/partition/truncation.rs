//! Truncates or resets a log as its replica asks, after copying aside what an operator may still want. The replica takes no input until
//! it has the result, so the steps can run on another thread.

use log::LogError;
use log::storage::Shortage;

use super::io::PartitionIo;
use super::set_aside::{Label, label_against};
use super::strays::{Tail, TailCopy};
use super::{Partition, former};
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
            Truncation::All => {
                let shared = self.log.epochs().shared_with(self.replica.inherited_epochs(), to, self.log.end_offset());
                (keep_aside.then_some(shared.max(self.log.start_offset())), Some(self.replica.high_watermark()))
            }
            Truncation::ForCopy { overruled, .. } => (overruled, None),
        };
        let label = match (what, overruled) {
            (Truncation::All, Some(from)) => label_against(self.replica.inherited_epochs(), to, from),
            // No epoch tells which values the leader has compacted away.
            (Truncation::ForCopy { .. }, Some(from)) if from == self.log.start_offset() => Label::Uncompared,
            _ => Label::None,
        };
        let mut tail = self.tail_to_keep(to, overruled, unsure, label, out.arrival().latest);
        if let Some(tail) = &mut tail {
            // After each piece the leader is asked again. Before a reset, a shorter log might seem to have nothing worth keeping.
            tail.may_split = matches!(what, Truncation::Tail);
        }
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
        let progress = self.copy_and_cut(truncating);
        if progress.is_err() && !self.log.is_poisoned() {
            self.log.unstage_page()?;
        }
        match progress {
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
        let (mut renames, forgotten) = match what {
            Truncation::ForCopy { forgotten, .. } => (keep_aside, forgotten),
            Truncation::Tail | Truncation::All => (false, 0),
        };
        let is_tail = matches!(what, Truncation::Tail);
        if !is_tail && truncating.copy.is_none() {
            self.settle_former()?;
            // The current log may have records that the former one lacks, and there can be only one former log.
            self.keep_former_in_doubt()?;
            if renames {
                self.delete_outdated_former()?;
            }
        }
        let (mut from, mut is_claimed) = (to, false);
        if let Some(tail) = &truncating.tail {
            let may_rename = !is_tail && self.log.former().is_none();
            let lacks_room = |error: &LogError| error.shortage().is_some_and(Shortage::is_disk_space);
            // A former log with the same records as the copy would only take their room a second time.
            let copied = if may_rename && renames && tail.offsets.start == self.log.start_offset() {
                None
            } else {
                match tail.copy_some(&mut truncating.copy, &self.log, &self.data) {
                    Ok(None) => return Ok(false),
                    Err(error) if may_rename && lacks_room(&error) && tail.is_large(&self.log)? => None,
                    other => other?,
                }
            };
            from = copied.unwrap_or(tail.offsets.start);
            let file = if copied.is_some() {
                tail.piece(from).as_ref().unwrap_or(tail).path()
            } else {
                tail.remove_unfinished(&self.log, &self.data)?;
                let label = Label::of(&tail.path().file_name().unwrap_or_default().to_string_lossy());
                former::claim(&mut self.log, if renames { 0 } else { from }, from, label)?;
                (renames, is_claimed) = (true, true);
                tail.path().with_file_name("")
            };
            let (end, file) = (tail.offsets.end, file.display());
            tracing::warn!(partition = %self.at, from, end, %file, "the leader lacks records that may have been acknowledged: setting them aside");
        }
        if is_tail {
            return self.log.truncate(from).map(|_| true);
        }
        let (start, end) = (self.log.start_offset(), self.log.end_offset());
        if renames && !is_claimed && self.log.former().is_none() && start < end {
            let offsets = start..truncating.tail.as_ref().map_or(end, |tail| tail.offsets.start);
            former::Agreement { epoch: self.replica.wire_state().leader_epoch, offsets }.store(&mut self.log)?;
        }
        let history = match self.replica.keeps_history() {
            true => self.log.epochs().inheritance(to),
            false => self.replica.inherited_epochs().to_vec(),
        };
        self.log.expect_history(&history);
        if renames {
            self.log.set_aside_for_copy(to, forgotten)?;
            former::try_settling(&mut self.log, &self.data, self.at)?;
        } else {
            self.log.reset_for_copy(to, forgotten)?;
        }
        Ok(true)
    }
}
