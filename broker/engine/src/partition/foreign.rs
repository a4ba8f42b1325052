//! Appends batches of another cluster to a leader's log, byte for byte.
//!
//! However many batches a request has, they take one step of the replica, one flush, and one push for each [`PUSH_BYTES`]. Followers
//! get them only once they are in the log, so a failed append uses up no offsets. None are kept in memory for a follower that is
//! behind, because a single one would hold on to the whole response that it came in.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use bytes::Bytes;
use log::HeaderTimes;
use protocol::batch::limits::MAX_BATCH_BYTES_CEILING;
use protocol::batch::{BatchInfo, Header, Limits, Parts, newest_time};
use protocol::error::ErrorCode;
use protocol::ids::{LeaderEpoch, Millis};
use std::collections::VecDeque;

use super::io::PartitionIo;
use super::{Partition, markers};
use crate::limits::PUSH_BYTES;
use broker_replica::effect::ProduceOutcome;
use broker_replica::input::{BatchSpan, ForeignBatches, Inheritance, Input, RequestId};
use broker_replica::lease::Now;
use broker_replica::producers::Sequence;
use broker_replica::read::SourceEnd;

/// A request to append foreign batches.
#[derive(Debug)]
pub struct ForeignAppend {
    /// Answered once the batches are committed, with the offset after the last one as `base`.
    pub id: RequestId,
    /// When to give up and report the outcome as unknown.
    pub deadline: Millis,
    /// The leader epoch in which the caller has learned where the log ends.
    pub leader_epoch: LeaderEpoch,
    /// That end. The first batch begins there, or later if compaction has left a gap. In an empty log it may begin earlier.
    pub from: u64,
    /// Whole batches whose checksums were checked.
    pub batches: Bytes,
    /// One for each of them, [with its real largest timestamp](with_real_times).
    pub infos: Vec<BatchInfo>,
    /// The [`log::Basis::salvaged_in`] of the log that they come from.
    pub salvaged_in: u32,
}

/// The batches one by one. None if the infos do not describe them, or one has no leader epoch or is too large for a log.
fn split(batches: &Bytes, infos: &[BatchInfo]) -> Option<(Vec<BatchSpan>, VecDeque<Parts>, HeaderTimes)> {
    let (mut spans, mut payload) = (Vec::with_capacity(infos.len()), VecDeque::with_capacity(infos.len()));
    let (mut rest, mut times) = (batches.clone(), HeaderTimes::Right);
    for BatchInfo { header: real, len } in infos {
        let header = &Header::parse(&rest).ok()?;
        let is_whole = *len == header.total_len() && *len <= rest.len().min(MAX_BATCH_BYTES_CEILING);
        if !is_whole || *header != (Header { max_timestamp: header.max_timestamp, ..*real }) {
            return None;
        }
        if header.max_timestamp != real.max_timestamp {
            times = HeaderTimes::Doubtful;
        }
        let batch = rest.split_to(*len);
        let (base, end, epoch) = (header.base_offset, header.next_offset(), LeaderEpoch(header.leader_epoch?));
        let (sequence, transaction) = (Sequence::of(header), markers::step_of(header, &batch));
        spans.push(BatchSpan { base, end, epoch, sequence, transaction });
        payload.push_back(Parts::from(batch));
    }
    rest.is_empty().then_some((spans, payload, times))
}

/// Puts the real largest timestamp of each batch into its info, since releases 0.1 and 0.2 stored whatever the producer had claimed.
/// This decompresses the batches, so call it before they go to a shard.
pub fn with_real_times(batches: &Bytes, mut infos: Vec<BatchInfo>) -> Vec<BatchInfo> {
    let limits = Limits { max_decompressed_bytes: log::limits::SEARCH_DECOMPRESSED_BYTES_MAX, ..Limits::default() };
    for (batch, BatchInfo { header, .. }) in protocol::batch::batches(batches).map_while(Result::ok).zip(&mut infos) {
        let is_evident = header.record_count == 1 && header.max_timestamp == header.base_timestamp;
        if header.record_count > 0 && !is_evident && !header.attributes.is_log_append_time() {
            header.max_timestamp = newest_time(&batch, &limits).0.unwrap_or(header.max_timestamp);
        }
    }
    infos
}

impl Partition {
    /// Appends foreign batches if this replica leads a mirror or is being restored. [`PartitionIo::reply`] gets the answer.
    pub fn append_foreign(&mut self, request: ForeignAppend, now: Now, out: &mut dyn PartitionIo) {
        let ForeignAppend { id, deadline, leader_epoch, from, batches, infos, salvaged_in } = request;
        let Some((spans, payload, times)) = split(&batches, &infos) else {
            return self.answer(id, ProduceOutcome::Refused(ErrorCode::CorruptMessage), now, out);
        };
        let (before, end) = (self.log.end_offset(), spans.last().map(|last| last.end));
        self.writing.exempt(id);
        let foreign = ForeignBatches { id, deadline, leader_epoch, from, batches: spans, salvaged_in };
        self.log.expect_times(times);
        self.step_with(Input::Foreign(foreign), payload, now, out);
        let after = self.log.end_offset();
        if !self.dead && after > before && Some(after) == end {
            self.offer_all(from, batches, &infos, now, out);
        }
    }

    /// Stores what the owner remembers of the batches below this empty mirror. [`PartitionIo::reply`] gets the answer.
    pub(crate) fn inherit(&mut self, inheritance: Inheritance, now: Now, out: &mut dyn PartitionIo) {
        self.writing.exempt(inheritance.id);
        self.step(Input::Inherit(inheritance), now, out);
    }

    pub(crate) fn note_source_end(&mut self, found: SourceEnd) {
        self.source_end = Some(found);
    }

    /// Sends batches that were just appended to the followers that have everything before `from`.
    fn offer_all(&mut self, from: u64, mut batches: Bytes, infos: &[BatchInfo], now: Now, out: &mut dyn PartitionIo) {
        let (mut base, mut bytes) = (from, 0);
        let mut infos = infos.iter().peekable();
        while let Some(info) = infos.next() {
            bytes += info.len;
            if infos.peek().is_none_or(|next| bytes + next.len > PUSH_BYTES) {
                let end = info.header.next_offset();
                self.offer(base, end, &Parts::from(batches.split_to(bytes)), now, out);
                (base, bytes) = (end, 0);
            }
        }
    }
}
