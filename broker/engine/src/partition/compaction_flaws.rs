//! Where a compacted log does not hold just the latest value of each key: a batch that compaction has to skip, or values that it has
//! removed for the sake of records which were then given up. A page keeps both for health, since no later compaction may find them again.
//!
//! Invariant: until the note about lost values is durable, the log keeps the stored basis that shows the loss, and no follower copies the
//! new edition. So after a restart this replica finds the loss again, or one that still has its own values leads.

use log::{LogError, SkipReason, SkippedBatch};
use protocol::ids::Millis;
use serde::{Deserialize, Serialize};

use super::Partition;
use super::io::PartitionIo;
use super::notices::{Kind, Notice, describe};
use super::set_aside::Label;
use crate::limits::LOSS_NOTED_MS;

/// Another format would need another name.
const PAGE: &str = "flaws";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Flaws {
    /// The first offset, the last offset and the epoch of the first batch that the last compaction has skipped.
    skipped: Option<(u64, u64, u32)>,
    /// The last edition that this replica has begun after a loss, its offset, and the day. That is erased when health stops telling of it.
    edition: Option<(u32, u64, Label)>,
}

#[derive(Debug, Default)]
pub(super) struct KnownFlaws {
    current: Flaws,
    /// Those in the page. None until it has been read.
    stored: Option<Flaws>,
    /// The skipped batch that the last warning was about.
    logged: Option<SkippedBatch>,
}

/// The warning about a skipped batch: why, and what stays because of it.
fn warning(reason: SkipReason) -> &'static str {
    match reason {
        SkipReason::Undecodable => "compaction keeps a batch that it cannot decode, and all tombstones after it",
        SkipReason::TooLarge => {
            "compaction keeps a batch that would be too large when compressed again, and all tombstones after it"
        }
        SkipReason::TooManyHorizons => {
            "compaction keeps a copied batch until it can store another expiry time, and all tombstones after it"
        }
        SkipReason::NoRoomForHorizon => {
            "compaction keeps the tombstones of a batch that has no room for their expiry time"
        }
    }
}

impl Partition {
    fn flaws(&mut self) -> &mut KnownFlaws {
        self.compaction.flaws.get_or_insert_default()
    }

    /// Reads the page once. Fails only for want of something, so that a later call can still find the note.
    fn load_flaws(&mut self) -> Result<(), LogError> {
        if self.flaws().stored.is_some() {
            return Ok(());
        }
        let page = match self.log.load_durable_page(PAGE) {
            Err(error) if error.shortage().is_some() => return Err(error),
            other => other.unwrap_or_else(|error| {
                tracing::warn!(partition = %self.at, %error, "what compaction has skipped or lost is not known");
                None
            }),
        };
        let stored: Flaws = page.and_then(|page| postcard::from_bytes(&page).ok()).unwrap_or_default();
        let flaws = self.flaws();
        let Flaws { skipped, edition } = flaws.current;
        flaws.current = Flaws { skipped: skipped.or(stored.skipped), edition: edition.or(stored.edition) };
        flaws.stored = Some(stored);
        Ok(())
    }

    /// Stores what has changed.
    fn store_flaws(&mut self) -> Result<(), LogError> {
        self.load_flaws()?;
        let current = self.flaws().current;
        if self.flaws().stored != Some(current) {
            self.log.store_durable_page(PAGE, &postcard::to_vec(&current).expect("plain numbers always serialise"))?;
            self.flaws().stored = Some(current);
        }
        Ok(())
    }

    /// Whether a restart would forget the note about lost values.
    pub(super) fn has_unsaved_loss(&self) -> bool {
        let number = |flaws: Flaws| flaws.edition.map(|(edition, ..)| edition);
        self.compaction.flaws.as_ref().is_some_and(|flaws| number(flaws.current) != flaws.stored.and_then(number))
    }

    /// Stores the replica's basis, but not before the note about a loss that the old one shows. Fails on disk errors and with `DiskFull`.
    pub(super) fn store_basis(&mut self) -> Result<(), LogError> {
        if self.has_unsaved_loss() {
            self.store_flaws().map_err(|error| match error.shortage() {
                Some(shortage) => LogError::DiskFull { shortage, path: self.log.dir().to_owned(), wanted: 0 },
                None => error,
            })?;
        }
        self.log.store_basis(self.replica.basis())
    }

    /// A compaction has skipped this batch, or has read the whole log without skipping one.
    pub(super) fn note_skipped(&mut self, batch: Option<SkippedBatch>) {
        // It may have been deleted while the compaction ran.
        let batch = batch.filter(|batch| batch.last >= self.log.start_offset());
        let skipped = batch.and_then(|batch| Some((batch.first, batch.last, self.log.epochs().epoch_at(batch.last)?)));
        // A page that is read later may name a batch that is no longer skipped, until the next compaction.
        self.load_flaws().ok();
        self.flaws().current.skipped = skipped;
        if std::mem::replace(&mut self.flaws().logged, batch) != batch
            && let Some(SkippedBatch { first, last, reason }) = batch
        {
            tracing::warn!(partition = %self.at, first_offset = first, last_offset = last, "{}", warning(reason));
        }
    }

    /// This replica has just begun an edition because it lacked its basis.
    pub(super) fn note_loss(&mut self, out: &mut dyn PartitionIo) {
        let basis = self.replica.basis();
        self.flaws().current.edition = Some((basis.edition, basis.end, Label::today(out.wall_ms())));
        self.compaction.loss_noted_since = None;
        self.keep_flaws(out);
    }

    /// Stores what has changed. On a full disk, a later call tries again.
    pub(crate) fn keep_flaws(&mut self, out: &mut dyn PartitionIo) {
        if !self.dead
            && self.compaction.flaws.is_some()
            && let Err(error) = self.store_flaws()
            && error.shortage().is_none()
        {
            self.fail("storing what compaction has skipped or lost", &error, out);
        }
    }

    /// Ends the note about lost values once its day is past. That may come from a wrong clock, so this process must have shown it for a day, too.
    fn end_note_if_due(&mut self, wall_ms: i64, now: Millis) {
        let edition = self.compaction.flaws.as_mut().and_then(|flaws| flaws.current.edition.as_mut());
        let Some((.., day)) = edition else { return };
        let since = *self.compaction.loss_noted_since.get_or_insert(now);
        if now >= since + LOSS_NOTED_MS && !day.is_recent(wall_ms) {
            *day = Label::None;
        }
    }

    /// What health has to say. A skipped batch counts for as long as the log has any part of it.
    pub(crate) fn compaction_notices(&mut self, wall_ms: i64, now: Millis) -> impl Iterator<Item = Notice> + use<> {
        // If this fails, the next call tries again.
        self.load_flaws().ok();
        self.end_note_if_due(wall_ms, now);
        let Flaws { skipped, edition } = self.flaws().current;
        let (log, at) = (&self.log, self.at);
        let is_there = |(_, last, epoch): &(u64, u64, u32)| {
            (log.start_offset()..log.end_offset()).contains(last) && log.epochs().epoch_at(*last) == Some(*epoch)
        };
        let skipped = skipped.filter(is_there).map(|(first, last, _)| first.max(log.start_offset())..last + 1);
        let skipped = skipped.map(|offsets| (Kind::BatchSkipped, describe(&offsets)));
        let lost = edition.filter(|(.., day)| *day != Label::None);
        let lost = lost.map(|(_, end, _)| (Kind::ValuesLost, format!("below offset {end}")));
        skipped.into_iter().chain(lost).map(move |(kind, offsets)| Notice { kind, at, offsets })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_names_only_the_cause_and_the_cost_that_apply() {
        for (reason, cause, keeps_later_tombstones) in [
            (SkipReason::Undecodable, "cannot decode", true),
            (SkipReason::TooLarge, "too large", true),
            (SkipReason::TooManyHorizons, "another expiry time", true),
            (SkipReason::NoRoomForHorizon, "no room", false),
        ] {
            let text = warning(reason);
            assert!(text.contains(cause), "{text}");
            assert_eq!(text.contains("all tombstones after it"), keeps_later_tombstones, "{text}");
        }
    }
}
