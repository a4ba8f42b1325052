//! Finds the holes that a salvage has left in a log. It only reads.
//!
//! A copy without transactions goes on after a salvage, and may be the only one that has the lost records. A seal must not replace
//! those with what the log has now.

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
