//! Compares a local log with the source's, by the questions that a consumer can ask (KIP-320). It changes nothing.
//!
//! A follower truncates after each answer and asks again. This search only moves `offset` down, until the source
//! accepts the epoch of the record before it.

use log::epochs::EpochEnd;
use protocol::metadata::links::PeerKind;

use super::batches::Tip;
use super::messages::Shape;
use crate::limits::SEARCH_STEPS_MAX;

#[derive(Debug)]
pub(super) struct Search {
    log: Shape,
    kind: PeerKind,
    leader_epoch: u32,
    /// The logs differ from here on, unless this is the log end.
    offset: u64,
    /// After "out of range", where the source is said to start. That answer was for a topic's name, so a fetch from there
    /// has to confirm it for the id.
    claimed_start: Option<u64>,
    steps: u32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Fetch from the new position.
    AskAgain,
    /// Ask where the source's log starts. Kafka's errors do not say.
    FindStart,
    /// The local log is a prefix of what the source has committed.
    Agrees,
    Diverged(u64),
    /// The source's log starts after the end of ours.
    Overtaken,
    /// The source cannot tell at the moment, for this reason.
    Unknown(String),
}

impl Search {
    pub(super) fn new(log: Shape, kind: PeerKind, leader_epoch: u32) -> Self {
        Self { offset: log.end, log, kind, leader_epoch, claimed_start: None, steps: 0 }
    }

    pub(super) fn tip(&self) -> Tip {
        Tip { end: self.log.end, epoch: self.epoch_before(self.log.end), is_empty: self.log.start == self.log.end }
    }

    fn epoch_before(&self, offset: u64) -> Option<u32> {
        self.log.epochs.epoch_at(offset.checked_sub(1)?)
    }

    /// The offset and the last epoch of the next fetch.
    pub(super) fn position(&self) -> (u64, Option<u32>) {
        self.claimed_start.map_or((self.offset, self.epoch_before(self.offset)), |start| (start, None))
    }

    pub(super) fn start_found(&mut self, start: u64) {
        self.claimed_start = Some(start);
    }

    /// The source has served the fetch.
    pub(super) fn accepted(&mut self, log_start: Option<u64>, high_watermark: Option<u64>) -> Verdict {
        let (Some(start), Some(high_watermark)) = (log_start, high_watermark) else {
            return Verdict::Unknown("the source's leader does not know its high watermark yet".into());
        };
        if self.claimed_start.take().is_some() {
            return self.explain_refusal(start, high_watermark);
        }
        if self.offset < self.log.end {
            // Kafka forgets epochs with their records, and then accepts any older epoch at its log start.
            let is_unproven = self.kind == PeerKind::Kafka && self.offset == start;
            return Verdict::Diverged(if is_unproven { self.offset.min(self.log.start) } else { self.offset });
        }
        if high_watermark < self.log.end {
            let end = self.log.end;
            return Verdict::Unknown(format!(
                "the source's high watermark {high_watermark} is below the log end {end}"
            ));
        }
        Verdict::Agrees
    }

    pub(super) fn diverged(&mut self, theirs: EpochEnd) -> Verdict {
        self.step_down(self.log.epochs.truncation_point(theirs, self.offset))
    }

    pub(super) fn out_of_range(&mut self, log_start: Option<u64>, high_watermark: Option<u64>) -> Verdict {
        self.claimed_start = None;
        match log_start.zip(high_watermark) {
            Some((start, high_watermark)) => self.explain_refusal(start, high_watermark),
            None if self.has_step_left() => Verdict::FindStart,
            None => Verdict::Unknown("the source's log start keeps moving".into()),
        }
    }

    /// Finds out why a source with these bounds has called `offset` out of range.
    fn explain_refusal(&mut self, start: u64, high_watermark: u64) -> Verdict {
        let offset = self.offset;
        if offset < start {
            return if offset == self.log.end { Verdict::Overtaken } else { Verdict::Diverged(offset) };
        }
        match self.epoch_before(offset) {
            // Kafka has no other answer for an epoch above all of its own.
            Some(epoch) if epoch > self.leader_epoch => {
                self.step_down(self.log.epochs.end_offset_for(self.leader_epoch, offset).end)
            }
            None if high_watermark < offset => Verdict::Diverged(high_watermark),
            _ => Verdict::Unknown(format!(
                "the source calls offset {offset} out of range, but its log has offsets {start} to {high_watermark}"
            )),
        }
    }

    fn step_down(&mut self, to: u64) -> Verdict {
        if to >= self.offset || self.claimed_start.is_some() || !self.has_step_left() {
            return Verdict::Unknown(format!(
                "the source's answers about offset {} contradict each other",
                self.offset
            ));
        }
        self.offset = to;
        Verdict::AskAgain
    }

    fn has_step_left(&mut self) -> bool {
        self.steps += 1;
        self.steps <= SEARCH_STEPS_MAX
    }
}
