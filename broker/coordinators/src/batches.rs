//! Records of coordinators as batches of their log.

use bytes::Bytes;
use groups::Record;
use protocol::batch::{BatchBuilder, BatchError, Compression, Limits};
use protocol::error::{ApiError, ErrorCode};

use crate::limits::BATCH_BYTES_MAX;

/// Most bytes that a record adds to a batch.
pub(crate) fn size(record: &Record) -> usize {
    BatchBuilder::record_len_bound(Some(&record.key), record.value.as_deref(), &[])
}

/// One batch of these records, dated `wall_ms`.
pub(crate) fn pack(records: &[Record], wall_ms: i64) -> Result<Bytes, ApiError> {
    let limits = Limits::with_max_batch_bytes(BATCH_BYTES_MAX);
    let mut builder = BatchBuilder::with_limits(Compression::None, limits);
    for record in records {
        builder.push(wall_ms, Some(&record.key), record.value.as_deref(), &[]).map_err(|error| refusal(&error))?;
    }
    builder.build().map(Bytes::from).map_err(|error| refusal(&error))
}

/// A well-formed record can fail only by being too large.
fn refusal(error: &BatchError) -> ApiError {
    let (value, limit) = error.value_and_limit();
    ApiError::bad(ErrorCode::MessageTooLarge, "batch", value, limit)
}
