//! Assigns dates (the times from which a segment's age is measured) to segments that have none: segments written by
//! build c2f7606, and segments whose last records were above the end mark when the process crashed.
//!
//! A date that depends on the current time is written into the segment. Otherwise every start would assign a later
//! date, and a broker that restarts daily would never delete the segment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Log;
use super::segments::{Active, Frozen};
use crate::compaction::join_dates;
use crate::error::LogError;
use crate::retention::{Arrival, counts_from};
use crate::segment::{Dates, EndMark};

/// The segments without dates that the previous process had not finalized. That process may have crashed while importing
/// records with old timestamps.
pub(super) fn undated(frozen: &BTreeMap<u64, Frozen>, active: Option<&Active>) -> BTreeSet<u64> {
    let pending = frozen.iter().filter(|(_, frozen)| frozen.pending.is_some() && frozen.mark.dates.is_none());
    let active = active.filter(|active| !active.is_empty() && active.index.dates.is_none());
    pending.map(|(base, _)| *base).chain(active.map(|active| active.index.base)).collect()
}

impl Log {
    /// Assigns dates to segments that have none. If the previous process had not finalized a segment, its records are
    /// treated as if they had just arrived. Other segments are dated by their record timestamps, as far as those are
    /// plausible. Each call persists the dates of only one segment, so call this regularly. Errors: I/O errors. If disk
    /// space or file descriptors have run out, a later call retries.
    pub fn date_segments(&mut self, now: Arrival) -> Result<(), LogError> {
        self.shared.check()?;
        let retention_ms = self.config.retention_ms;
        for (base, frozen) in self.frozen.iter_mut().filter(|(_, frozen)| frozen.mark.dates.is_none()) {
            let stays = retention_ms.filter(|_| self.undated.contains(base));
            let newest = counts_from(frozen.mark.max_timestamp, now, stays);
            frozen.mark.dates = Some(Dates { began: newest, newest });
            if newest != frozen.mark.max_timestamp {
                self.undated.insert(*base);
            }
        }
        if let Some(active) = self.active.as_mut().filter(|a| !a.is_empty() && a.index.dates.is_none()) {
            let dates = active.index.dates(now, retention_ms);
            Arc::make_mut(&mut active.index).dates = Some(dates);
            self.undated.insert(active.index.base);
        }
        let written = self.write_dates();
        self.shared.guard(written)
    }

    /// Counts the dates that the last batch had in another log. `None` leaves its segment to [`Log::date_segments`], so no batch with
    /// dates may follow.
    pub(crate) fn date_last_batch(&mut self, dates: Option<Dates>) {
        if let Some(active) = &mut self.active {
            let index = Arc::make_mut(&mut active.index);
            index.dates = join_dates(index.dates, dates).or(dates);
        }
    }

    /// Persists the dates of a single segment, because after an upgrade there may be many, and each file has to be
    /// opened.
    fn write_dates(&mut self) -> Result<(), LogError> {
        // Finalizing would overwrite the end mark with one that has no dates, so skip segments that still await finalizing.
        let is_finalized = |base: &&u64| self.frozen.get(*base).is_none_or(|frozen| frozen.pending.is_none());
        let Some(base) = self.undated.iter().find(is_finalized).copied() else { return Ok(()) };
        let frozen = self.frozen.get(&base).map(|frozen| frozen.mark.dates);
        let active = self.active.as_ref().filter(|active| active.index.base == base).map(|active| active.index.dates);
        if let Some(dates) = frozen.or(active) {
            match self.open_segment(base) {
                Ok(file) => {
                    let mut slots = file.slots();
                    if slots.mark.dates.is_none() {
                        let mark = EndMark { dates, ..slots.mark };
                        file.write_mark(&mut slots, mark)?;
                        if active.is_some() {
                            // The active segment's end mark has to be synced again.
                            self.marked = 0;
                        }
                    }
                }
                Err(error) if error.shortage().is_some() => return Ok(()),
                // The records may still be intact. If they are not, their next reader detects the damage.
                Err(error) if !error.is_fatal() => {
                    tracing::warn!(dir = %self.dir.display(), base, %error, "the dates of a segment cannot be written");
                }
                Err(error) => return Err(error),
            }
        }
        self.undated.remove(&base);
        Ok(())
    }
}
