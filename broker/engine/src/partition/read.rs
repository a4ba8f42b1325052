//! What clients read from a partition, as far as the replica permits.

use bytes::Bytes;
use log::{HeaderTimes, LimitedRead, Log, LogError, TimesChecked};
use protocol::batch::Header;
use protocol::error::ErrorCode;
use protocol::ids::LeaderEpoch;

use super::Partition;
use super::io::PartitionIo;
use super::producers::epoch_before;
use broker_replica::input::{Input, RequestId};
use broker_replica::lease::Now;
use broker_replica::read::{FetchQuery, ReadRefusal};

/// Which offset is wanted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetQuestion {
    /// The high watermark.
    Latest,
    /// The last stable offset, which is "latest" for `read_committed` readers.
    LastStable,
    /// The log start.
    Earliest,
    /// First record at or after this wall time, ms.
    Time(i64),
    /// Like `Time`, but only below the last stable offset.
    StableTime(i64),
    /// The record with the largest timestamp.
    MaxTimestamp,
    /// Like `MaxTimestamp`, but only below the last stable offset.
    StableMaxTimestamp,
    /// Where the largest leader epoch up to this one ends.
    EpochEnd(LeaderEpoch),
}

impl OffsetQuestion {
    /// Whether the log has to be searched by time for it.
    pub fn is_search(self) -> bool {
        matches!(self, Self::Time(_) | Self::StableTime(_) | Self::MaxTimestamp | Self::StableMaxTimestamp)
    }

    /// Whether records beyond the end of this replica's log could change the answer.
    pub fn depends_on_end(self, answer: Option<FoundOffset>) -> bool {
        match self {
            Self::Latest | Self::LastStable | Self::MaxTimestamp | Self::StableMaxTimestamp => true,
            Self::Time(_) | Self::StableTime(_) | Self::EpochEnd(_) => answer.is_none(),
            Self::Earliest => false,
        }
    }
}

/// An offset that was asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FoundOffset {
    /// The offset.
    pub offset: u64,
    /// Timestamp of the record there, ms since 1970; -1 if none was searched for.
    pub time_ms: i64,
    /// Leader epoch of the record there, or the current one at the end of the log. For [`OffsetQuestion::EpochEnd`] the
    /// epoch that ends there.
    pub leader_epoch: Option<LeaderEpoch>,
    /// Leader epoch of the record before it, if known. With that, a reader that starts here notices a truncation.
    pub epoch_before: Option<LeaderEpoch>,
}

impl Partition {
    /// Whole batches from the one that holds `query.offset`, below the high watermark: at most `max_bytes`, or one that is
    /// larger. Empty when there is nothing yet. If the log is damaged there, the replica learns it.
    pub fn read(
        &mut self,
        query: &FetchQuery,
        max_bytes: usize,
        now: Now,
        out: &mut dyn PartitionIo,
    ) -> Result<Bytes, ReadRefusal> {
        self.read_limited(query, (max_bytes, usize::MAX), now, out).map(|read| read.batches)
    }

    /// Like `read`, but a first batch that exceeds `max_bytes` is returned only if it has at most `first_max` bytes.
    pub(crate) fn read_limited(
        &mut self,
        query: &FetchQuery,
        (max_bytes, first_max): (usize, usize),
        now: Now,
        out: &mut dyn PartitionIo,
    ) -> Result<LimitedRead, ReadRefusal> {
        let upto = self.replica.fetch(query, now)?;
        if upto <= query.offset {
            return Ok(LimitedRead::default());
        }
        let read = self.log.read_spanning(query.offset, max_bytes, upto, first_max);
        // A read of stable records may yet have to be repeated, so `aborted_among` counts it.
        if !query.stable_only {
            self.load.count_read(read.as_ref().map_or(0, |read| read.batches.len()));
        }
        read.map_err(|error| ReadRefusal::Code(self.read_failed(error, now, out)))
    }

    /// Whether the largest timestamps in the headers of batches that were just read at `from` are known to be right.
    pub(crate) fn has_right_times(&self, from: u64, batches: &Bytes) -> bool {
        end_of(batches).is_some_and(|end| self.log.header_times(from..end) == HeaderTimes::Right)
    }

    /// Checks about `bytes` more of the timestamps that an older release has stored, if this replica would answer a
    /// search by time.
    pub(crate) fn check_times(
        &mut self,
        (question, bytes): (OffsetQuestion, u64),
        leader_epoch: Option<LeaderEpoch>,
        now: Now,
        out: &mut dyn PartitionIo,
    ) -> Result<TimesChecked, ReadRefusal> {
        self.replica.latest(leader_epoch, now)?;
        let timestamp = match question {
            OffsetQuestion::Time(time) | OffsetQuestion::StableTime(time) => Some(time),
            _ => None,
        };
        let checked = self.log.prepare_search(timestamp, bytes, out.arrival().latest);
        checked.map_err(|error| ReadRefusal::Code(self.read_failed(error, now, out)))
    }

    /// Finds an offset. None: there is no such record, or no leader has had that epoch yet.
    pub fn offset_for(
        &mut self,
        question: OffsetQuestion,
        leader_epoch: Option<LeaderEpoch>,
        now: Now,
        out: &mut dyn PartitionIo,
    ) -> Result<Option<FoundOffset>, ReadRefusal> {
        let found = match question {
            OffsetQuestion::Latest => Some((self.replica.latest(leader_epoch, now)?, -1)),
            OffsetQuestion::LastStable => Some((self.replica.last_stable(leader_epoch, now)?, -1)),
            OffsetQuestion::Earliest => Some((self.replica.earliest(leader_epoch, now)?, -1)),
            OffsetQuestion::Time(time) => {
                let upto = self.replica.latest(leader_epoch, now)?;
                self.search(upto, now, out, |log, _| log.offset_for_time(time))?
            }
            OffsetQuestion::StableTime(time) => {
                let upto = self.replica.last_stable(leader_epoch, now)?;
                self.search(upto, now, out, |log, _| log.offset_for_time(time))?
            }
            OffsetQuestion::MaxTimestamp => {
                let upto = self.replica.latest(leader_epoch, now)?;
                self.search(upto, now, out, Log::newest_record)?
            }
            OffsetQuestion::StableMaxTimestamp => {
                let upto = self.replica.last_stable(leader_epoch, now)?;
                self.search(upto, now, out, Log::newest_record)?
            }
            OffsetQuestion::EpochEnd(epoch) => {
                let found = self.replica.epoch_end(epoch, leader_epoch, self.source_end, now)?;
                return Ok(found.map(|(epoch, offset)| FoundOffset {
                    offset,
                    time_ms: -1,
                    leader_epoch: Some(epoch),
                    epoch_before: None,
                }));
            }
        };
        Ok(found.map(|(offset, time_ms)| FoundOffset {
            offset,
            time_ms,
            leader_epoch: self.epoch_at(offset),
            epoch_before: self.epoch_before(offset),
        }))
    }

    /// Finds out whether another broker has taken the partition over. A link's bound does not delay the answer.
    pub(crate) fn check_leader(
        &mut self,
        id: RequestId,
        shown_epoch: Option<LeaderEpoch>,
        now: Now,
        out: &mut dyn PartitionIo,
    ) {
        self.writing.exempt(id);
        self.step(Input::CheckLeader { id, shown_epoch }, now, out);
    }

    /// Searches the log for a record below `upto`, which `find` gets, too.
    fn search(
        &mut self,
        upto: u64,
        now: Now,
        out: &mut dyn PartitionIo,
        find: impl FnOnce(&Log, u64) -> Result<Option<(u64, i64)>, LogError>,
    ) -> Result<Option<(u64, i64)>, ReadRefusal> {
        match find(&self.log, upto) {
            Ok(found) => Ok(found.filter(|(offset, _)| *offset < upto)),
            Err(error) => Err(ReadRefusal::Code(self.read_failed(error, now, out))),
        }
    }

    /// Epoch of the record before an offset. An empty log knows it even if it began its copy after that was deleted. What a log with
    /// records has inherited may come from another history than those.
    fn epoch_before(&self, offset: u64) -> Option<LeaderEpoch> {
        let is_empty = self.log.start_offset() == self.log.end_offset();
        let inherited = || self.log.epochs().history_below(offset).last().filter(|_| is_empty).map(|past| past.epoch);
        epoch_before(&self.log, offset).or_else(inherited).map(LeaderEpoch)
    }

    /// Epoch of the record at an offset, or the current one at the end of the log.
    fn epoch_at(&self, offset: u64) -> Option<LeaderEpoch> {
        if offset >= self.log.end_offset() {
            return self.replica.epoch_at_end();
        }
        self.log.epochs().epoch_at(offset).map(LeaderEpoch)
    }

    pub(super) fn read_failed(&mut self, error: LogError, now: Now, out: &mut dyn PartitionIo) -> ErrorCode {
        match error {
            LogError::BelowStart { .. } | LogError::AboveEnd { .. } => ErrorCode::OffsetOutOfRange,
            // The shard discards this answer, and asks again after a prefetch.
            LogError::Cold => ErrorCode::Overloaded,
            LogError::Damaged(damage) => {
                tracing::error!(partition = %self.at, %damage, "a read found damage");
                if !self.awaits_repair(&damage, now, out) {
                    self.step(Input::DamageFound, now, out);
                }
                ErrorCode::LogDamaged
            }
            error if error.shortage().is_some() => {
                tracing::warn!(partition = %self.at, %error, "a read is refused");
                ErrorCode::Overloaded
            }
            error => {
                self.fail("read", &error, out);
                ErrorCode::Internal
            }
        }
    }
}

/// Offset after the last of concatenated whole batches.
pub fn end_of(batches: &Bytes) -> Option<u64> {
    protocol::batch::batches(batches)
        .filter_map(Result::ok)
        .last()
        .and_then(|batch| Header::parse(&batch).ok())
        .map(|header| header.next_offset())
}
