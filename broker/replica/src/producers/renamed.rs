//! Producers of a topic that was restored under another name.
//!
//! Clients number their batches by topic name, so a running producer begins at 0 again, with the same id and epoch. Equal numbers then
//! prove nothing, and a batch is a retry only if it also has the checksum of the stored one.
//!
//! That applies to all batches from before the rename, and to later ones if the request has the topic's id, which a client may still
//! know under the old name. Other requests go by their numbers, since some clients that send names give a retry new timestamps.

use super::foreign::Resending;
use super::request::Produce;
use super::{Producer, Producers, Sequence, StoredBatch, Verdict};
use protocol::error::ErrorCode;
use protocol::ids::Millis;

impl Producer {
    /// Whether it has written only before the rename, so that any sequence number may be next. An older epoch stays fenced.
    fn resumes_with(&self, batch: &Sequence, renamed_end: u64) -> bool {
        batch.epoch >= self.epoch && self.end().is_some_and(|end| end <= renamed_end)
    }

    /// Like an unknown producer, it may begin at 0, and elsewhere once it was refused there.
    fn judge_first_after_rename(&self, batch: &Sequence, now: Millis) -> Verdict {
        match self.overtakes(batch, now) {
            Some(true) => Verdict::Refuse(ErrorCode::OutOfOrderSequence),
            None if batch.first != 0 => Verdict::Refuse(ErrorCode::UnknownProducer),
            Some(false) | None => Verdict::Append,
        }
    }
}

impl Producers {
    /// Decides on a batch of a log that ended at `renamed_end` when its topic was last renamed. None if the rename does not matter.
    pub(crate) fn judge_after_rename(&self, request: &Produce, renamed_end: u64, now: Millis) -> Option<Verdict> {
        let batch = request.sequence.as_ref()?;
        let known = self.get(batch.producer, now)?;
        let is_doubtful = |stored: &StoredBatch| request.is_by_id || stored.end <= renamed_end;
        let is_original = |stored: &&StoredBatch| is_doubtful(stored) && self.is_original_of(stored, request);
        if let Some(original) = known.batches.iter().rfind(is_original) {
            return Some(Verdict::Stored(*original));
        }
        if known.resumes_with(batch, renamed_end) {
            return Some(known.judge_first_after_rename(batch, now));
        }
        // The producer uses both names. This error makes it begin a new epoch, or abort its transaction.
        matches!(known.judge(batch), Verdict::Stored(stored) if is_doubtful(&stored))
            .then_some(Verdict::Refuse(ErrorCode::OutOfOrderSequence))
    }

    /// Whether the request has the bytes of the stored batch. An application may repeat the records of a transaction that was
    /// aborted, so those count only while their transaction is open.
    fn is_original_of(&self, stored: &StoredBatch, request: &Produce) -> bool {
        let Some(batch) = request.sequence.filter(|batch| stored.is_same(batch)) else { return false };
        let is_open = self.transactions.open_of(batch.producer).is_some_and(|(first, _)| first <= stored.base);
        (is_open || request.transaction.is_none())
            && batch.appended_at(stored.append_time_ms(), request.bytes).checksum == stored.sequence.checksum
    }

    /// Records that a producer's first batch after a rename was refused. The retry of a stored batch holds up no other.
    pub(crate) fn refused_after_rename(&mut self, request: &Produce, renamed_end: u64, now: Millis) {
        if let Some(batch) = &request.sequence
            && !matches!(self.judge_after_rename(request, renamed_end, now), Some(Verdict::Stored(_)))
            && let Some(known) = self.known.get_mut(&batch.producer)
            && known.resumes_with(batch, renamed_end)
            && known.overtakes(batch, now) != Some(true)
        {
            known.resending = Some(Resending::of(batch, now));
        }
    }
}
