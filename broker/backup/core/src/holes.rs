//! Finds the holes that a salvage has left in a log. It only reads.
//!
//! A copy without transactions goes on after a salvage, and may be the only one that has the lost records. A seal must not replace
//! those with what the log has now.
//!
//! A copy also lists the holes that it has got, because a replica that has missed the salvage may be elected. Invariant: it goes on in no
//! log that has records there. Another salvage's number does not prove that, so the log is read: beginning again without need would cost
//! the records that only the copy has.

use bytes::Bytes;
use protocol::batch::{self, Header};
use protocol::error::{ApiError, ErrorCode};
use protocol::extract::{Extract, ExtractRequest};
use protocol::ids::TopicPartition;
use protocol::rpc::pb::archive::v1 as pb;
use std::mem;

use crate::continuation::is_same_log;
use crate::leader::Leader;
use crate::limits::HOLES_MAX;

fn headers(batches: &Bytes) -> impl Iterator<Item = Header> {
    batch::batches(batches).filter_map(|one| Header::parse(&one.ok()?).ok())
}

/// Whether a producer has written this batch. A hole has only empty batches and markers.
fn has_data(header: &Header) -> bool {
    header.record_count > 0 && !header.attributes.is_control()
}

/// Whether a hole ends before the first data from this offset on. Nothing of that goes to the store, so the throttle does not apply.
async fn is_ahead(leader: Leader<'_>, at: TopicPartition, mut from: u64) -> Result<bool, ApiError> {
    // The first batch is usually enough. The rest of a hole has one marker for each open transaction, and fits into one read.
    for max_bytes in [1, leader.tuning.read_bytes] {
        let request = ExtractRequest { at, from, upto: u64::MAX, max_bytes, checks: Vec::new(), with_aborted: false };
        let Some(log) = leader.logs.extract(vec![request], max_bytes).await.pop().transpose()? else { break };
        for header in headers(&log.batches) {
            if header.ends_hole() || has_data(&header) {
                return Ok(header.ends_hole());
            }
            from = header.next_offset();
        }
    }
    Ok(false)
}

/// Whether these batches have a part of a hole.
pub(crate) async fn is_among(leader: Leader<'_>, at: TopicPartition, batches: &Bytes) -> Result<bool, ApiError> {
    if headers(batches).any(|header| header.ends_hole()) {
        return Ok(true);
    }
    let Some(last) = headers(batches).last().filter(|last| !has_data(last)) else { return Ok(false) };
    is_ahead(leader, at, last.next_offset()).await
}

/// The offsets without records among batches that were read from `from` on. A read can end inside a hole, and compaction can remove
/// its end, so every gap of a salvaged log counts.
pub(crate) fn gaps(batches: &Bytes, mut from: u64) -> impl Iterator<Item = pb::Hole> {
    headers(batches).map(move |header| {
        let end = if header.record_count > 0 { header.base_offset } else { header.next_offset() };
        pb::Hole { base: mem::replace(&mut from, header.next_offset()), end }
    })
}

/// Adds holes to a sorted list, and joins those that touch. Empty ones are left out.
pub(crate) fn add(known: &mut Vec<pb::Hole>, more: impl IntoIterator<Item = pb::Hole>) {
    known.extend(more.into_iter().filter(|hole| hole.base < hole.end));
    known.sort_unstable_by_key(|hole| hole.base);
    known.dedup_by(|next, earlier| {
        let touches = next.base <= earlier.end;
        if touches {
            earlier.end = earlier.end.max(next.end);
        }
        touches
    });
    if let Some(last) = known.split_off(known.len().min(HOLES_MAX)).pop() {
        known[HOLES_MAX - 1].end = last.end;
    }
}

/// The parts of these holes that lie below an offset.
pub(crate) fn below(holes: &[pb::Hole], offset: u64) -> Vec<pb::Hole> {
    let begun = holes.iter().filter(|hole| hole.base < offset);
    begun.map(|hole| pb::Hole { base: hole.base, end: hole.end.min(offset) }).collect()
}

/// The holes of the copy that it has to fill if a new leader's log has records there. Two logs that name the same salvage have the same
/// holes. Any other log is searched. It has records in a hole that stands for several, so such a copy begins again, once.
pub(crate) fn in_doubt<'a>(copy: &'a pb::Copy, log: &Extract) -> &'a [pb::Hole] {
    if log.salvaged_in > 0 && log.salvaged_in == copy.salvaged_in { &[] } else { &copy.holes }
}

/// The first offset in these holes at which the log that has given the answer `first` has a batch with records.
pub(crate) async fn first_filled(
    leader: Leader<'_>,
    at: TopicPartition,
    holes: &[pb::Hole],
    first: &Extract,
) -> Result<Option<u64>, ApiError> {
    let max_bytes = leader.tuning.read_bytes;
    for hole in holes {
        let (mut from, upto) = (hole.base, hole.end);
        while from < upto {
            let request = ExtractRequest { at, from, upto, max_bytes, checks: Vec::new(), with_aborted: false };
            let answer = leader.logs.extract(vec![request], max_bytes).await.pop().transpose()?;
            let Some(log) = answer.filter(|log| is_same_log(first, log)) else {
                let text = "the log has changed while it was compared with the holes of the copy";
                return Err(ApiError::new(ErrorCode::WrongBackupState, text));
            };
            if let Some(filled) = headers(&log.batches).find(|header| header.record_count > 0) {
                return Ok(Some(filled.base_offset.max(from)));
            }
            let next = headers(&log.batches).last().map_or(log.log_start, |last| last.next_offset());
            if next <= from {
                // The log ends here.
                break;
            }
            from = next;
        }
    }
    Ok(None)
}
