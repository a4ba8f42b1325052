//! Carries out a rewind, in steps that can run on another thread. The replica has no role meanwhile, so nothing
//! is appended.
//!
//! 1. What is to go is kept aside durably: a tail by copying it, a whole log by renaming its files.
//! 2. The log is cut, and stores the rewind's number.
//! 3. Producers and transactions are derived from what is left, and the replica takes its role.
//!
//! Every step can be repeated. So after a power failure, or when the disk had no room, the rewind simply begins again. The directory stays
//! in its place, and is synced before it changes, so the restart proof means the same before, during and after a rewind.
//!
//! Producers that damage has hidden are derived by the same kind of step, before any rewind.

use log::LogError;
use protocol::metadata::links::RewindTo;
use std::path::Path;

use super::holding::Keeps;
use super::io::PartitionIo;
use super::lost_commits::LostCommits;
use super::strays::{Tail, TailCopy, tails_dir};
use super::{Partition, former, producers, set_aside};
use broker_replica::foreign::RewindOrder;
use broker_replica::input::{Input, RewoundLog};
use broker_replica::lease::Now;
use broker_replica::producers::Producers;

/// What a step of a rewind has led to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RewindProgress {
    /// No rewind is due any more.
    Done,
    /// There is more to do.
    Working,
    /// Disk space or file descriptors have run out, or damage has to be mended. Try again after a pause.
    NoRoom,
}

/// A rewind that has begun.
#[derive(Debug)]
pub(super) struct Rewinding {
    order: RewindOrder,
    copy: Option<TailCopy>,
    lost_commits: LostCommits,
    has_complained: bool,
}

/// The outcome of [`Partition::cut_some`].
#[derive(Debug)]
pub enum CutStep {
    /// The log is as before.
    Uncut(RewindProgress),
    /// The result for the replica.
    Ended(Box<Input>),
    /// The producers that the replica has lacked.
    Rebuilt(Box<Producers>),
    /// Which operation, and why.
    Failed(&'static str, LogError),
}

impl Partition {
    /// Takes the next step of the rewind that [`broker_replica::Replica::rewind_due`] asks for, on this thread.
    pub fn rewind(&mut self, now: Now, out: &mut dyn PartitionIo) -> RewindProgress {
        let step = self.cut_some();
        self.apply_cut(step, now, out)
    }

    /// Whether the replica waits for a rewind, or for its producers.
    pub(crate) fn is_cut_due(&self) -> bool {
        !self.dead && (self.replica.is_rebuild_due() || self.replica.rewind_due().is_some())
    }

    /// The next step of a truncation, a rewind or a rebuild: all of its work on the disk, and nothing else.
    pub fn cut_some(&mut self) -> CutStep {
        if self.replica.is_rebuild_due() && !self.dead {
            return match producers::recover(&mut self.log, self.at) {
                Ok(found) => CutStep::Rebuilt(Box::new(found)),
                Err(error) if error.shortage().is_some() && !self.log.is_poisoned() => {
                    CutStep::Uncut(RewindProgress::NoRoom)
                }
                Err(error) => CutStep::Failed("rebuild of producers", error),
            };
        }
        let Some(mut truncating) = self.truncating.take() else { return self.rewind_some() };
        match self.truncate_some(&mut truncating) {
            Ok(Some(result)) => CutStep::Ended(Box::new(result)),
            Ok(None) => {
                self.truncating = Some(truncating);
                CutStep::Uncut(RewindProgress::Working)
            }
            Err(error) => CutStep::Failed("truncation", error),
        }
    }

    /// Tells the replica what a step has done.
    pub(crate) fn apply_cut(&mut self, step: CutStep, now: Now, out: &mut dyn PartitionIo) -> RewindProgress {
        match step {
            CutStep::Uncut(progress) => return progress,
            CutStep::Ended(result) => {
                self.step(*result, now, out);
                out.moved(self.at, None);
            }
            CutStep::Rebuilt(found) => {
                self.snapshot.is_void = false;
                if let Some(view) = self.replica.rebuilt(*found) {
                    self.step(Input::Assign(Box::new(view)), now, out);
                }
                out.moved(self.at, None);
            }
            CutStep::Failed(op, error) => {
                if self.waits_after(&error, now, out) {
                    return RewindProgress::NoRoom;
                }
                match self.cut_failed(op, &error, out) {
                    // This carries out the effects of retiring.
                    Ok(()) => self.step(Input::Withdraw, now, out),
                    Err(fatal) => self.die(fatal, out),
                }
            }
        }
        self.repair_wait = None;
        if self.is_cut_due() { RewindProgress::Working } else { RewindProgress::Done }
    }

    fn rewind_some(&mut self) -> CutStep {
        let order = self.replica.rewind_due().filter(|_| !self.dead);
        let outdated =
            self.rewinding.take_if(|begun| order.is_none_or(|order| order.provenance != begun.order.provenance));
        if let Some(Err(error)) = outdated.and_then(|outdated| outdated.copy).map(|copy| copy.remove(&self.data)) {
            return CutStep::Failed("rewind", error);
        }
        let Some(order) = order else { return CutStep::Uncut(RewindProgress::Done) };
        let new =
            || Box::new(Rewinding { order, copy: None, lost_commits: LostCommits::default(), has_complained: false });
        let mut rewinding = self.rewinding.take().unwrap_or_else(new);
        let progress = match self.rewind_log(&mut rewinding) {
            Ok(Some(log)) => return CutStep::Ended(Box::new(Input::Rewound(Box::new(log)))),
            Ok(None) => RewindProgress::Working,
            Err(error) if error.shortage().is_some() && !self.log.is_poisoned() => {
                if !std::mem::replace(&mut rewinding.has_complained, true) {
                    tracing::error!(partition = %self.at, %error, "no room to rewind the log: the replica waits");
                }
                RewindProgress::NoRoom
            }
            Err(error) => return CutStep::Failed("rewind", error),
        };
        self.rewinding = Some(rewinding);
        CutStep::Uncut(progress)
    }

    /// Sets aside what the former log has beyond the rewind, since that log would be deleted like that of a finished copy. All of it
    /// counts if an earlier attempt has left it, if the cluster may have lost earlier records too, or if this log is to take its place.
    fn rewind_former(&mut self, to: RewindTo, aside: &Path, label: set_aside::Label) -> Result<(), LogError> {
        let Some(former) = self.log.former() else { return Ok(()) };
        let is_shared = former::is_kept_for_copy(&self.log, &self.data)
            && former::Agreement::of(&self.log, &self.data)?
                .is_some_and(|agreement| self.replica.has_lost_nothing_since(agreement.epoch));
        let shared_end = match to {
            RewindTo::End(end) if is_shared && end >= self.log.start_offset() => Some(end),
            _ => None,
        };
        let offsets = former::trim(&self.data, &former, 0)?;
        if shared_end.is_some_and(|end| offsets.end <= end) {
            return Ok(());
        }
        let lost = offsets.start.max(shared_end.unwrap_or(0))..offsets.end;
        former::move_aside(&mut self.log, &self.data, self.at, aside, &lost, label)
    }

    /// None: a part of the tail is still to be copied.
    fn rewind_log(&mut self, rewinding: &mut Rewinding) -> Result<Option<RewoundLog>, LogError> {
        let RewindOrder { to, provenance, is_reported } = rewinding.order;
        let is_lost = self.is_of_lost_topic(provenance);
        let aside =
            if is_reported || is_lost { set_aside::acknowledged_dir(&self.data) } else { tails_dir(&self.data) };
        // The image does not say how far the rewinds went that this log has missed.
        let has_missed_one = provenance.rewinds > self.log.provenance().rewinds + 1;
        let label = if has_missed_one || is_lost { set_aside::Label::Uncompared } else { set_aside::Label::None };
        let before = self.log.start_offset()..self.log.end_offset();
        self.compaction.cancel();
        // What is kept aside has its offsets in its name, so a second attempt has to find the same ones.
        self.log.sync()?;
        self.settle_former()?;
        self.rewind_former(to, &aside, label)?;
        if let (RewindTo::End(end), true) = (to, is_reported)
            && !self.keep_lost_commits(&mut rewinding.lost_commits, end)?
        {
            return Ok(None);
        }
        let producers = match to {
            RewindTo::End(end) if end >= before.start => {
                if !self.copy_tail(rewinding, &aside, end)? {
                    return Ok(None);
                }
                self.snapshot.is_void |= end < before.end;
                self.log.rewind(end, provenance)?;
                self.producers_after_rewind()?
            }
            RewindTo::End(start) | RewindTo::Empty(start) => {
                self.snapshot.is_void = true;
                self.move_log_aside(&aside, start, label)?;
                self.forget_pages()?;
                let producers = self.producers_below(to)?;
                self.log.rewind(start, provenance)?;
                producers
            }
        };
        let (start, end) = (self.log.start_offset(), self.log.end_offset());
        if !before.is_empty() && before != (start..end) {
            let aside = aside.display();
            tracing::warn!(partition = %self.at, ?before, start, end, %aside, "rewound the log, and set the rest aside");
        }
        self.flush.forget();
        self.pumps.forget_kept();
        self.keeps = Keeps::default();
        self.snapshot.is_void = false;
        self.snapshot.outdate();
        let (epochs, forgotten) = (self.log.epochs().clone(), self.log.forgotten());
        Ok(Some(RewoundLog { start, end, epochs, producers, forgotten, provenance }))
    }

    /// Copies some more of the records from `from` on. True: all of them are kept aside.
    fn copy_tail(&mut self, rewinding: &mut Rewinding, aside: &Path, from: u64) -> Result<bool, LogError> {
        // With the epoch in its name, the file cannot replace other records that once had the same offsets.
        let (epoch, number) = (self.log.last_epoch().unwrap_or(0), rewinding.order.provenance.rewinds);
        let tail = Tail::of(&self.log, self.at, from, aside.to_owned(), &format!("{epoch}-{number}.batches"));
        let Some(tail) = tail else { return Ok(true) };
        let Some(kept_from) = tail.copy_some(&mut rewinding.copy, &self.log, &self.data)? else { return Ok(false) };
        if kept_from > from {
            // Cutting this piece makes room for the next.
            self.snapshot.is_void = true;
            self.log.truncate(kept_from)?;
        }
        Ok(kept_from <= from)
    }

    /// Moves all segments aside, as a log of their own, and leaves an empty log that begins at `start`.
    fn move_log_aside(&mut self, aside: &Path, start: u64, label: set_aside::Label) -> Result<(), LogError> {
        let offsets = self.log.start_offset()..self.log.end_offset();
        let has_epochs = self.log.last_epoch().is_some() || !self.log.epochs().inheritance(start).is_empty();
        if offsets != (start..start) || has_epochs || self.log.forgotten() > 0 {
            self.log.set_aside_for_copy(start, 0)?;
        }
        former::move_aside(&mut self.log, &self.data, self.at, aside, &offsets, label)
    }
}
