//! The high watermark: every member of the ISR holds all records below it, and clients may read them.

use crate::input::{Checkpoint, RecoveredLog};

/// An offset that only rises, except when an unclean election overrules it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct HighWatermark(u64);

impl HighWatermark {
    /// Uses the checkpoint if the log still has the record before it, in the same epoch: logs that share one record
    /// share everything below it (KIP-101). Otherwise an unclean election has since truncated the log, which may have
    /// grown again. In that case, or without a checkpoint, only the log start is known to be committed.
    pub(super) fn recovered(checkpoint: Option<Checkpoint>, log: &RecoveredLog) -> Self {
        let within = checkpoint.filter(|c| c.high_watermark > log.start && c.high_watermark <= log.end);
        let known = within.filter(|c| log.epochs.epoch_at(c.high_watermark - 1) == Some(c.epoch.0));
        Self(known.map_or(log.start, |c| c.high_watermark))
    }

    pub(super) fn get(self) -> u64 {
        self.0
    }

    /// Raises it to `to`, if that is higher. Returns whether it was.
    pub(super) fn advance(&mut self, to: u64) -> bool {
        let moved = to > self.0;
        self.0 = self.0.max(to);
        moved
    }

    /// Lowers it to `to`, the end of a log that was truncated.
    pub(super) fn overrule(&mut self, to: u64) {
        self.0 = self.0.min(to);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::ids::LeaderEpoch;

    #[test]
    fn it_only_rises_and_stays_within_the_log() {
        let mut hw = HighWatermark::recovered(checkpoint(40, 3), &log());
        assert!(!hw.advance(30));
        assert!(hw.advance(41));
        assert_eq!(hw.get(), 41);
        assert_eq!(HighWatermark::recovered(None, &log()).get(), 10, "without a checkpoint it is the log start");
    }

    /// Records 10..30 of epoch 1, 30..40 of epoch 3.
    fn log() -> RecoveredLog {
        let mut log = RecoveredLog { start: 10, end: 40, durable_end: 40, ..RecoveredLog::empty() };
        log.epochs.assign(1, 10);
        log.epochs.assign(3, 30);
        log
    }

    fn checkpoint(high_watermark: u64, epoch: u32) -> Option<Checkpoint> {
        Some(Checkpoint { high_watermark, epoch: LeaderEpoch(epoch) })
    }

    #[test]
    fn a_checkpoint_is_believed_only_if_the_log_has_the_record_before_it() {
        let cases =
            [(40, 3, 40), (30, 1, 30), (31, 3, 31), (31, 1, 10), (30, 2, 10), (41, 3, 10), (10, 1, 10), (0, 0, 10)];
        for (offset, epoch, expected) in cases {
            let recovered = HighWatermark::recovered(checkpoint(offset, epoch), &log());
            assert_eq!(recovered.get(), expected, "{offset} after a record of epoch {epoch}");
        }
    }
}
