//! Finds the holes that a salvage has left in a log. It only reads.
//!
//! A salvaged log knows nothing of a transaction that lay wholly in a hole. If a copy has its records from before the salvage and takes
//! the rest of the hole from the log, it lacks the marker, and the producer's next one commits records that may have been aborted.
//! So a copy has each hole either as it was uploaded, or as the log has it now. A log with several holes counts as having forgotten
//! markers up to the last, so no copy goes on between them.

use bytes::Bytes;
use protocol::batch::{self, Header};
use protocol::error::ApiError;
use protocol::extract::ExtractRequest;
use protocol::ids::TopicPartition;

use crate::leader::Leader;

fn headers(batches: &Bytes) -> impl Iterator<Item = Header> {
    batch::batches(batches).filter_map(|one| Header::parse(&one.ok()?).ok())
}

/// Whether a producer has written this batch. A hole has only empty batches and markers.
pub(crate) fn has_data(header: &Header) -> bool {
    header.record_count > 0 && !header.attributes.is_control()
}

/// Whether a hole may cover both this offset and the next, if a read from there begins with this batch.
pub(crate) fn may_go_on(offset: u64, first: &Header) -> bool {
    first.base_offset > offset || (first.record_count == 0 && !first.ends_hole())
}

/// Whether a hole ends before the first data from this offset on. Nothing of that goes to the store, so the throttle does not apply.
pub(crate) async fn is_ahead(leader: Leader<'_>, at: TopicPartition, mut from: u64) -> Result<bool, ApiError> {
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
