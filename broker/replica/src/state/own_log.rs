//! What a replica knows of its own log: offsets, epochs, and what still has to be synced. A flush that started before a
//! truncation proves nothing about bytes appended since. Nothing counts as durable until the log's directory is in the
//! registry; otherwise, if the directory vanished, the replica would seem never to have had data.

use super::policy::SavedPolicy;
use crate::effect::Effect;
use crate::input::{BatchSpan, RecoveredLog};
use log::epochs::EpochTable;
use log::{Basis, Provenance};
use protocol::ids::{LeaderEpoch, Millis};
use protocol::metadata::configs::FlushPolicy;

/// Whether the registry has the log's directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Directory {
    Unsaved,
    Saving,
    Saved,
}

/// The log as far as the replica needs it.
#[derive(Debug, Clone)]
pub(super) struct OwnLog {
    pub(super) start: u64,
    pub(super) end: u64,
    durable_end: u64,
    pub(super) epochs: EpochTable,
    /// How often the log was truncated by this process.
    generation: u64,
    pub(super) policy: SavedPolicy,
    directory: Directory,
    /// A flush up to here was requested in this generation.
    flush_requested: u64,
    /// Under the policy `interval`: when the oldest bytes for which no flush was requested were appended.
    dirty_since: Option<Millis>,
    pub(super) damaged: bool,
    /// Tombstones below this offset may be gone: see [`super::compacted`].
    pub(super) forgotten: u64,
    /// See [`super::basis`].
    pub(super) basis: Basis,
    /// The last edition that this process has begun because the log lacked its basis. Its leader epoch does not outlast the process.
    pub(super) edition_of_loss: Option<u32>,
    pub(super) provenance: Provenance,
}

impl OwnLog {
    pub(super) fn recovered(log: RecoveredLog) -> Self {
        Self {
            start: log.start,
            end: log.end,
            durable_end: log.durable_end.min(log.end),
            policy: SavedPolicy::recovered(log.saved_policy, log.end),
            directory: if log.directory_saved { Directory::Saved } else { Directory::Unsaved },
            epochs: log.epochs,
            generation: 0,
            flush_requested: 0,
            dirty_since: None,
            damaged: log.damaged,
            forgotten: log.forgotten,
            basis: log.basis,
            edition_of_loss: None,
            provenance: log.provenance,
        }
    }

    /// The offset up to which the log is on disk. 0 until its directory is in the registry.
    pub(super) fn durable_end(&self) -> u64 {
        if self.directory_is_saved() { self.durable_end } else { 0 }
    }

    /// Whether the policy asks for a sync of records that the log has, and it has not finished.
    pub(super) fn awaits_sync(&self) -> bool {
        self.policy.synced_only() && self.durable_end < self.end
    }

    pub(super) fn directory_is_saved(&self) -> bool {
        self.directory == Directory::Saved
    }

    pub(super) fn directory_saved(&mut self) {
        self.directory = Directory::Saved;
    }

    /// False, and nothing changes, while a save is under way.
    pub(super) fn forget_saves(&mut self) -> bool {
        let is_forgotten = self.directory != Directory::Saving && self.policy.forget();
        if is_forgotten {
            self.directory = Directory::Unsaved;
        }
        is_forgotten
    }

    fn synced_only(&self) -> bool {
        self.policy.synced_only() || !self.directory_is_saved()
    }

    /// The flush policy by which [`Self::position`] is counted.
    pub(super) fn flush_policy(&self) -> FlushPolicy {
        if self.synced_only() { FlushPolicy::Sync } else { self.policy.effective() }
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    /// Epoch of the last batch, even if that was deleted; None if the log never had one.
    pub(super) fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.last().map(|e| LeaderEpoch(e.epoch))
    }

    /// The offset up to which this replica holds records: on disk, unless a looser policy applies.
    pub(super) fn position(&self) -> u64 {
        if self.synced_only() { self.durable_end() } else { self.end }
    }

    pub(super) fn appended(&mut self, batches: &[BatchSpan]) {
        for batch in batches {
            // If compaction left a gap at the start of the log, the gap belongs to the first batch's epoch.
            let base = if self.epochs.last().is_none() { self.end } else { batch.base };
            self.epochs.assign(batch.epoch.0, base);
            self.end = batch.end;
        }
    }

    /// The log was truncated or reset durably.
    pub(super) fn truncate(&mut self, reset: bool, start: u64, end: u64) {
        if reset {
            self.epochs = EpochTable::new();
        } else {
            self.epochs.truncate(end);
        }
        if start == end {
            self.basis = Basis::default();
        }
        self.start = start;
        self.end = end;
        self.durable_end = self.durable_end.min(end).max(start);
        self.generation += 1;
        self.flush_requested = 0;
    }

    /// The log was rewound, and is on disk as a whole.
    pub(super) fn rewound(&mut self, start: u64, end: u64, epochs: EpochTable) {
        self.truncate(true, start, end);
        (self.epochs, self.durable_end) = (epochs, end);
    }

    pub(super) fn start_advanced(&mut self, start: u64) {
        self.start = self.start.max(start).min(self.end);
        self.durable_end = self.durable_end.max(self.start);
        self.epochs.trim_head(self.start);
    }

    /// Returns whether more of the log is known to be on disk.
    pub(super) fn flushed(&mut self, generation: u64, upto: u64) -> bool {
        if generation != self.generation || upto.min(self.end) <= self.durable_end {
            return false;
        }
        self.durable_end = upto.min(self.end);
        true
    }

    /// Requests a flush if the policy asks for one: `sync` at once, `interval` after that time, `os` never. A follower that
    /// `is_joining` the ISR syncs at once under any policy, because its leader waits for that.
    pub(super) fn request_flush(
        &mut self,
        is_joining: bool,
        interval_ms: Millis,
        now: Millis,
        effects: &mut Vec<Effect>,
    ) {
        if self.end <= self.durable_end.max(self.flush_requested) {
            self.dirty_since = None;
            return;
        }
        if !self.policy.synced_only() && !is_joining {
            let since = *self.dirty_since.get_or_insert(now);
            let due = self.policy.wanted() == FlushPolicy::Interval && now >= since.saturating_add(interval_ms);
            if !due {
                return;
            }
        }
        self.dirty_since = None;
        self.flush_requested = self.end;
        effects.push(Effect::Flush { generation: self.generation, upto: self.end });
    }

    /// When `request_flush` must be called next, even if nothing is appended.
    pub(super) fn flush_due(&self, interval_ms: Millis) -> Option<Millis> {
        let since = self.dirty_since.filter(|_| self.policy.wanted() == FlushPolicy::Interval)?;
        Some(since.saturating_add(interval_ms))
    }

    /// Requests that the flush policy and the directory be saved in the registry if they are not there yet. Does
    /// nothing for a log that never had records, unless it `is_about_to_begin`.
    pub(super) fn request_saves(&mut self, is_about_to_begin: bool, effects: &mut Vec<Effect>) {
        if !is_about_to_begin && self.end == 0 {
            return;
        }
        if let Some(policy) = self.policy.next_save(self.end, self.durable_end) {
            effects.push(Effect::SavePolicy(policy));
        }
        // Under `sync` the directory has to be on disk first. If the power failed with only the registry's entry written, the
        // next start would take the log for lost, and could not prove it. Under any policy it has to exist, and a full disk
        // can refuse the write that would create it.
        let may_save = self.durable_end > 0 || (self.end > 0 && self.policy.wanted() != FlushPolicy::Sync);
        if self.directory == Directory::Unsaved && may_save {
            self.directory = Directory::Saving;
            effects.push(Effect::SaveDirectory);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(end: u64) -> OwnLog {
        let mut log = OwnLog::recovered(RecoveredLog { directory_saved: true, ..RecoveredLog::empty() });
        log.policy.want(FlushPolicy::Sync, 0);
        log.appended(&[BatchSpan { base: 0, end, epoch: LeaderEpoch(1), sequence: None, transaction: None }]);
        log
    }

    #[test]
    fn a_log_that_the_registry_has_forgotten_counts_no_record_until_all_is_saved_again() {
        let saved_policy = Some(FlushPolicy::Os);
        let mut log = OwnLog::recovered(RecoveredLog { saved_policy, directory_saved: true, ..RecoveredLog::empty() });
        log.policy.want(FlushPolicy::Os, 0);
        assert!(log.forget_saves());
        let mut effects = Vec::new();
        log.request_saves(true, &mut effects);
        assert!(!log.forget_saves(), "the answer to that save would be out of date");
        log.end = 1;
        log.request_saves(false, &mut effects);
        assert_eq!((log.position(), effects), (0, vec![Effect::SavePolicy(FlushPolicy::Os), Effect::SaveDirectory]));
    }

    #[test]
    fn a_log_without_syncs_is_not_registered_before_its_first_write_has_succeeded() {
        let mut log = OwnLog::recovered(RecoveredLog::empty());
        log.policy.want(FlushPolicy::Os, 0);
        let mut effects = Vec::new();
        log.request_saves(true, &mut effects);
        assert!(!effects.contains(&Effect::SaveDirectory), "{effects:?}");
        log.appended(&[BatchSpan { base: 0, end: 1, epoch: LeaderEpoch(1), sequence: None, transaction: None }]);
        log.request_saves(false, &mut effects);
        assert!(effects.contains(&Effect::SaveDirectory), "{effects:?}");
    }

    #[test]
    fn a_flush_from_before_a_truncation_counts_for_nothing() {
        let mut log = log(10);
        let before = log.generation();
        log.truncate(false, 0, 4);
        log.appended(&[BatchSpan { base: 4, end: 12, epoch: LeaderEpoch(2), sequence: None, transaction: None }]);
        assert!(!log.flushed(before, 10));
        assert_eq!(log.durable_end(), 0);
        assert!(log.flushed(log.generation(), 12));
        assert_eq!(log.durable_end(), 12);
    }

    #[test]
    fn under_sync_every_append_requests_one_flush() {
        let mut log = log(10);
        let mut effects = Vec::new();
        log.request_flush(false, 1_000, 0, &mut effects);
        log.request_flush(false, 1_000, 0, &mut effects);
        assert_eq!(effects, vec![Effect::Flush { generation: 0, upto: 10 }]);
        log.truncate(false, 0, 5);
        log.appended(&[BatchSpan { base: 5, end: 6, epoch: LeaderEpoch(2), sequence: None, transaction: None }]);
        log.request_flush(false, 1_000, 0, &mut effects);
        assert_eq!(effects.last(), Some(&Effect::Flush { generation: 1, upto: 6 }));
    }

    #[test]
    fn under_interval_one_flush_is_requested_per_interval() {
        let saved_policy = Some(FlushPolicy::Interval);
        let mut log = OwnLog::recovered(RecoveredLog { saved_policy, directory_saved: true, ..RecoveredLog::empty() });
        log.policy.want(FlushPolicy::Interval, 0);
        log.appended(&[BatchSpan { base: 0, end: 3, epoch: LeaderEpoch(1), sequence: None, transaction: None }]);
        let mut effects = Vec::new();
        log.request_flush(false, 100, 50, &mut effects);
        assert_eq!((effects.len(), log.flush_due(100)), (0, Some(150)));
        log.request_flush(false, 100, 150, &mut effects);
        assert_eq!(effects, vec![Effect::Flush { generation: 0, upto: 3 }]);
        assert_eq!(log.flush_due(100), None);
        assert_eq!(log.position(), 3, "unsynced records count");
    }

    #[test]
    fn a_reset_forgets_all_epochs_and_a_new_start_only_those_below_it() {
        let mut log = log(10);
        log.appended(&[BatchSpan { base: 10, end: 20, epoch: LeaderEpoch(3), sequence: None, transaction: None }]);
        log.start_advanced(20);
        assert_eq!(log.last_epoch(), Some(LeaderEpoch(3)));
        log.truncate(true, 40, 40);
        assert_eq!((log.last_epoch(), log.start, log.end, log.durable_end()), (None, 40, 40, 40));
    }
}
