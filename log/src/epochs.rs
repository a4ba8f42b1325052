//! The leader epochs of a log and where each begins (KIP-101, KIP-279), to find the point at which two logs diverge.
//!
//! Truncating to a divergence point never removes a record that both logs have; truncating to a high watermark could.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use protocol::limits::RESTORE_EPOCH_GAP_MIN;
use serde::{Deserialize, Serialize};

use crate::limits::PAST_EPOCHS_MAX;

/// Where an epoch begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochStart {
    pub epoch: u32,
    /// Offset of its first batch.
    pub start: u64,
}

/// The end offset of the requested epoch or, if the log does not have that epoch, of the closest earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EpochEnd {
    /// The epoch; `None` if the log knows none up to the one asked for.
    pub epoch: Option<u32>,
    /// First offset that does not belong to it.
    pub end: u64,
}

/// The epochs of a log in order. Both epochs and starts strictly grow.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EpochTable {
    entries: Vec<EpochStart>,
    /// The epochs before those, whose records were deleted here or in the log that this one copies.
    past: Vec<EpochStart>,
    /// Of still older epochs, the first and those that may have followed a restore. Their ends are unknown, so logs are never compared by
    /// them. They lie [`RESTORE_EPOCH_GAP_MIN`] apart, which bounds their number.
    jumps: Vec<EpochStart>,
}

/// In a history that is stored or sent, this follows the jumps, if there are any. No batch has such an epoch.
const OMISSION: EpochStart = EpochStart { epoch: u32::MAX, start: 0 };

/// The jumps of a history, and the epochs after them.
fn split(history: &[EpochStart]) -> (&[EpochStart], &[EpochStart]) {
    match history.iter().position(|e| *e == OMISSION) {
        Some(at) => (&history[..at], &history[at + 1..]),
        None => (&[], history),
    }
}

/// The last of these epochs below `end` that continue each other. An empty log may have inherited a past that its next leader never had.
fn unbroken<'a>(epochs: impl Iterator<Item = &'a EpochStart>, end: u64) -> Vec<EpochStart> {
    let mut history: Vec<EpochStart> = Vec::new();
    for next in epochs.filter(|next| next.start < end) {
        match history.last() {
            Some(last) if last.epoch == next.epoch => continue,
            Some(last) if last.epoch > next.epoch || last.start >= next.start => history.clear(),
            _ => {}
        }
        history.push(*next);
    }
    history
}

impl EpochTable {
    /// An empty table.
    pub fn new() -> EpochTable {
        EpochTable::default()
    }

    /// The entries in order.
    pub fn entries(&self) -> &[EpochStart] {
        &self.entries
    }

    /// The last epoch.
    pub fn last(&self) -> Option<EpochStart> {
        self.entries.last().copied()
    }

    /// Adds a batch of `epoch` at `start`. Does nothing if the epoch is the last one. Panics if the epoch or the offset
    /// is too low: the log refuses such appends.
    pub fn assign(&mut self, epoch: u32, start: u64) {
        if let Some(last) = self.last() {
            if last.epoch == epoch {
                return;
            }
            assert!(last.epoch < epoch && last.start < start, "epoch {epoch} at {start} after {last:?}");
        }
        self.entries.push(EpochStart { epoch, start });
    }

    /// Epoch of the record at `offset`, which must be below the log end. `None` below the first entry.
    pub fn epoch_at(&self, offset: u64) -> Option<u32> {
        let at = self.entries.partition_point(|e| e.start <= offset);
        at.checked_sub(1).map(|i| self.entries[i].epoch)
    }

    /// The largest epoch up to `epoch`, and where it ends in this log, whose log end is `log_end`. If there is none,
    /// the result is the start of the first known epoch: nothing below it can be compared.
    pub fn end_offset_for(&self, epoch: u32, log_end: u64) -> EpochEnd {
        let at = self.entries.partition_point(|e| e.epoch <= epoch);
        let end = self.entries.get(at).map_or(log_end, |next| next.start);
        EpochEnd { epoch: at.checked_sub(1).map(|i| self.entries[i].epoch), end }
    }

    /// Called on a leader to compare this log with a follower's, which ends at `their_end` in `their_epoch`. Returns
    /// `None` if the follower's log is a prefix of this one. Otherwise returns the largest epoch up to the follower's,
    /// with its end offset in this log. The follower then truncates to [`EpochTable::truncation_point`] and asks again.
    pub fn divergence(&self, their_epoch: Option<u32>, their_end: u64, log_end: u64) -> Option<EpochEnd> {
        let their_epoch = their_epoch?;
        let ours = self.end_offset_for(their_epoch, log_end);
        let prefix = ours.epoch == Some(their_epoch) && their_end <= ours.end;
        (!prefix).then_some(ours)
    }

    /// For a follower: where to truncate after the leader's answer `theirs`. That is the last offset up to which both
    /// logs may agree, at most `log_end`.
    pub fn truncation_point(&self, theirs: EpochEnd, log_end: u64) -> u64 {
        let ours = match theirs.epoch {
            Some(epoch) => self.end_offset_for(epoch, log_end),
            None => EpochEnd { epoch: None, end: theirs.end },
        };
        // If the leader lacks one of our epochs, that epoch's records lie above the end of the last epoch that both
        // logs share.
        ours.end.min(theirs.end).min(log_end)
    }

    /// Removes everything at or above `to`.
    pub fn truncate(&mut self, to: u64) {
        self.entries.retain(|e| e.start < to);
    }

    /// Epochs that end below a new log start become the past. The epoch of the record just before `start` is kept, because it
    /// becomes the log's last epoch if the log is truncated to its start.
    pub fn trim_head(&mut self, start: u64) {
        let covering = self.entries.partition_point(|e| e.start < start).saturating_sub(1);
        self.past.extend(self.entries.drain(..covering));
        self.shorten_past();
    }

    fn shorten_past(&mut self) {
        for old in self.past.drain(..self.past.len().saturating_sub(PAST_EPOCHS_MAX)) {
            if self.jumps.last().is_none_or(|last| old.epoch.saturating_sub(last.epoch) >= RESTORE_EPOCH_GAP_MIN) {
                self.jumps.push(old);
            }
        }
    }

    fn with_jumps(&self, later: Vec<EpochStart>) -> Vec<EpochStart> {
        if self.jumps.is_empty() { later } else { [&self.jumps[..], &[OMISSION][..], &later[..]].concat() }
    }

    /// All that is known of the epochs before the entries.
    pub(crate) fn stored_past(&self) -> Vec<EpochStart> {
        self.with_jumps(self.past.clone())
    }

    pub(crate) fn load_past(&mut self, stored: &[EpochStart]) {
        let (jumps, past) = split(stored);
        (self.jumps, self.past) = (jumps.to_vec(), past.to_vec());
    }

    /// What a log that begins at `start` inherits: the [history](Self::history_below), and the jumps before it.
    pub fn inheritance(&self, start: u64) -> Vec<EpochStart> {
        self.with_jumps(self.history_below(start))
    }

    /// The part of an [inheritance](Self::inheritance) by which logs can be compared.
    pub fn comparable(inheritance: &[EpochStart]) -> &[EpochStart] {
        split(inheritance).1
    }

    /// The table of an empty log that continues this [inheritance](Self::inheritance) at `start`.
    pub fn after(history: &[EpochStart], start: u64) -> EpochTable {
        let (jumps, past) = split(history);
        let past = unbroken(past.iter(), start);
        let jumps = unbroken(jumps.iter(), past.first().map_or(start, |first| first.start));
        let mut table = EpochTable { entries: Vec::new(), past, jumps };
        table.shorten_past();
        table
    }

    /// The known epochs below `end`, including those of deleted records. Each reaches up to the next, and the last one up to `end`.
    pub fn history_below(&self, end: u64) -> Vec<EpochStart> {
        unbroken(self.past.iter().chain(&self.entries), end)
    }

    /// Like [`Self::end_offset_for`], but also finds the epochs of deleted records.
    pub fn end_in_history(&self, epoch: u32, log_end: u64) -> EpochEnd {
        EpochTable { entries: self.history_below(log_end), ..EpochTable::new() }.end_offset_for(epoch, log_end)
    }

    /// The first offset that is known to have `epoch` or a later one, even if it was deleted. For the epoch to which a restore has
    /// raised the log, that never changes.
    pub fn start_of(&self, epoch: u32) -> Option<u64> {
        let find = |all: &[EpochStart]| all.get(all.partition_point(|e| e.epoch < epoch)).map(|e| e.start);
        let may_be_past = self.entries.first().is_none_or(|first| first.epoch >= epoch);
        let may_be_jump = may_be_past && self.past.first().is_none_or(|first| first.epoch >= epoch);
        let jump = may_be_jump.then(|| find(&self.jumps)).flatten();
        jump.or_else(|| may_be_past.then(|| find(&self.past)).flatten()).or_else(|| find(&self.entries))
    }

    /// Whether the log is known to have had a batch of a lower epoch.
    pub fn began_before(&self, epoch: u32, log_end: u64) -> bool {
        let history = self.history_below(log_end);
        [&self.jumps, &history, &self.entries].iter().any(|all| all.first().is_some_and(|first| first.epoch < epoch))
    }

    /// Up to where another log has had this one's records, by its history below `their_end`. 0 if they have no epoch in common.
    pub fn shared_with(&self, history: &[EpochStart], their_end: u64, log_end: u64) -> u64 {
        let theirs = EpochTable { entries: unbroken(Self::comparable(history).iter(), their_end), ..EpochTable::new() };
        let shared = |&EpochStart { epoch, start }: &EpochStart| {
            let ours = self.end_offset_for(epoch, log_end);
            let end = ours.end.min(theirs.end_offset_for(epoch, their_end).end);
            (end > start && self.epoch_at(end - 1) == Some(epoch)).then_some(end)
        };
        theirs.entries.iter().rev().find_map(shared).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// A log as a list of epochs, one per record.
    fn table(log: &[u32]) -> EpochTable {
        let mut table = EpochTable::new();
        log.iter().enumerate().for_each(|(at, epoch)| table.assign(*epoch, at as u64));
        table
    }

    /// Two logs with a common beginning, and then epochs that only one of them has.
    fn arb_logs() -> impl Strategy<Value = (Vec<u32>, Vec<u32>)> {
        let run = |parity: u32| {
            proptest::collection::vec((0u32..4, 1usize..4), 0..4).prop_map(move |runs| {
                let mut epoch = 10 + parity;
                let mut out = Vec::new();
                for (step, len) in runs {
                    epoch += 2 * step;
                    out.extend(std::iter::repeat_n(epoch, len));
                }
                out
            })
        };
        let prefix = proptest::collection::vec(0u32..3, 0..6).prop_map(|mut v| {
            v.sort_unstable();
            v
        });
        (prefix, run(0), run(1)).prop_map(|(prefix, a, b)| ([prefix.clone(), a].concat(), [prefix, b].concat()))
    }

    fn first_difference(a: &[u32], b: &[u32]) -> u64 {
        a.iter().zip(b).take_while(|(x, y)| x == y).count() as u64
    }

    #[test]
    fn a_fork_is_found_however_many_epochs_have_followed_it() {
        let log: Vec<u32> = [1, 1, 1].into_iter().chain((10..).take(2 * PAST_EPOCHS_MAX)).collect();
        let (mut ours, end) = (table(&log), log.len() as u64);
        assert_eq!(table(&[1; 5]).shared_with(&ours.history_below(end), end, 5), 3);
        ours.trim_head(10);
        assert_eq!(ours.end_in_history(1, end), EpochEnd { epoch: Some(1), end: 3 });
        let emptied = EpochTable::after(&ours.history_below(end), end);
        assert_eq!((emptied.past.len(), emptied.end_in_history(1, end).epoch), (PAST_EPOCHS_MAX, None));
    }

    #[test]
    fn the_end_of_a_restore_is_known_however_many_epochs_are_deleted() {
        let own_from = 7 + RESTORE_EPOCH_GAP_MIN;
        for restored in [vec![], vec![7], vec![1, 1, 7]] {
            let log: Vec<u32> = restored.iter().copied().chain((own_from..).take(PAST_EPOCHS_MAX + 9)).collect();
            let (mut ours, end) = (table(&log), log.len() as u64);
            for start in 5..=end {
                ours.trim_head(start);
                let mut restarted = EpochTable { entries: ours.entries.clone(), ..EpochTable::new() };
                restarted.load_past(&ours.stored_past());
                assert_eq!(restarted, ours);
                for known in [restarted, EpochTable::after(&ours.inheritance(start), start)] {
                    assert_eq!(known.start_of(own_from), Some(restored.len() as u64), "from {start}");
                    assert_eq!(known.began_before(own_from, end), !restored.is_empty());
                    assert!(known.jumps.len() <= 2);
                }
            }
        }
    }

    #[test]
    fn forgotten_epochs_do_not_pass_for_a_part_of_the_jump_before_them() {
        let log: Vec<u32> = (1..).take(2 * PAST_EPOCHS_MAX).collect();
        let (mut ours, end) = (table(&log), log.len() as u64);
        ours.trim_head(end);
        let sent = ours.inheritance(end);
        assert_eq!(sent[..2], [EpochStart { epoch: 1, start: 0 }, EpochStart { epoch: u32::MAX, start: 0 }]);
        assert_eq!(EpochTable::comparable(&sent), ours.history_below(end));
        assert_eq!(table(&[1; 5]).shared_with(&sent, end, 5), 0);
        assert_eq!(ours.end_in_history(1, end).epoch, None);
    }

    proptest! {
        #[test]
        fn asking_the_leader_ends_at_the_first_difference((leader, follower) in arb_logs()) {
            let (lead, end) = (table(&leader), leader.len() as u64);
            let mut log = follower.clone();
            let mut rounds = 0;
            loop {
                let ours = table(&log);
                let Some(answer) = lead.divergence(log.last().copied(), log.len() as u64, end) else { break };
                let to = ours.truncation_point(answer, log.len() as u64);
                prop_assert!(to < log.len() as u64, "every answer makes progress");
                prop_assert!(to >= first_difference(&leader, &follower), "nothing shared is cut");
                log.truncate(to as usize);
                rounds += 1;
                prop_assert!(rounds < 20);
            }
            prop_assert_eq!(log.len() as u64, first_difference(&leader, &follower));
        }

        #[test]
        fn truncating_and_trimming_keep_what_is_left((log, _) in arb_logs(), to in 0u64..12, from in 0u64..12) {
            let to = to.min(log.len() as u64);
            let mut shorter = table(&log);
            shorter.truncate(to);
            prop_assert_eq!(&shorter, &table(&log[..to as usize]));
            let mut trimmed = table(&log);
            trimmed.trim_head(from);
            for at in from..log.len() as u64 {
                prop_assert_eq!(trimmed.epoch_at(at), Some(log[at as usize]));
            }
        }
    }
}
