//! Reads the log of a coordinator into its state.
//!
//! Loading starts by appending a record. Once that record is committed, so is every record before it, whatever the
//! outcome of earlier appends was reported to be. The loaded state therefore contains all of them, and none that could
//! still be truncated.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use bytes::Bytes;
use groups::Record;
use protocol::batch::{self, BatchError, Limits, StoredRecord};
use protocol::error::{ApiError, ErrorCode};

use super::compaction::{Compaction, alive_bytes};
use crate::core::{Appended, Config, LogSizes};
use crate::decider::Decider;
use crate::{batches, limits};

/// The state replayed from the log so far.
#[derive(Debug)]
pub struct Load<D = groups::Coordinator> {
    decider: D,
    sizes: LogSizes,
    /// Bytes of its batches.
    log_bytes: usize,
    /// The size of the live state as records, bytes. 0 if the log is too small to be compacted.
    alive_bytes: usize,
    /// Offset after the last record.
    end: u64,
    /// Offset of the record that was appended to start the load, which is the last one to read.
    last: u64,
    /// How many records could not be decoded, and the error of the first.
    unreadable: Option<(usize, String)>,
}

/// The batch to append before the log is read.
pub(crate) fn first_batch<D: Decider>(wall_ms: i64) -> Result<Bytes, ApiError> {
    batches::pack(&[D::nothing()], wall_ms)
}

impl<D: Decider> Load<D> {
    /// Starts a load, once the batch from `first_batch` is committed.
    pub(crate) fn new(config: &Config<D::Settings>, seed: u64, first: Appended) -> Self {
        Self {
            decider: D::new(config.settings.clone(), seed),
            sizes: config.log,
            log_bytes: 0,
            alive_bytes: 0,
            end: first.log_start,
            last: first.base,
            unreadable: None,
        }
    }

    /// The offset from which to read on.
    pub fn position(&self) -> u64 {
        self.end
    }

    /// Whether [`Self::replay`] would hold up other coordinators.
    pub(crate) fn takes_long(&self, read: &Bytes) -> bool {
        read.len() > limits::REPLAYED_IN_PLACE_BYTES_MAX || self.log_bytes + read.len() >= self.sizes.compacted_min
    }

    /// Replays committed batches that were read from `position`.
    ///
    /// # Errors
    /// Fails if `read` is empty or its batches are damaged.
    pub fn replay(mut self: Box<Self>, read: &Bytes) -> Result<Box<Self>, ApiError> {
        if read.is_empty() {
            return Err(ApiError::new(ErrorCode::OffsetNotAvailable, "a committed record cannot be read yet"));
        }
        self.take_all(read).map_err(|error| ApiError::new(ErrorCode::LogDamaged, error.to_string()))?;
        if self.is_complete() && self.log_bytes >= self.sizes.compacted_min {
            self.alive_bytes = alive_bytes(&self.decider);
        }
        Ok(self)
    }

    /// Whether everything was read that was in the log when reading began.
    pub(crate) fn is_complete(&self) -> bool {
        self.end > self.last
    }

    /// Returns the loaded state and the compaction tracker.
    pub(crate) fn finish(self) -> (D, Compaction) {
        if let Some((count, error)) = &self.unreadable {
            tracing::error!(topic = D::TOPIC, count, first = %error, "records make no sense and are left out");
        }
        (self.decider, Compaction::new(self.sizes, self.log_bytes, self.alive_bytes, self.end))
    }

    fn take_all(&mut self, read: &Bytes) -> Result<(), BatchError> {
        for batch in batch::batches(read) {
            let batch = batch?;
            let records = batch::records(&batch, &Limits::default())?;
            self.end = records.header().next_offset();
            self.log_bytes += batch.len();
            for stored in records {
                self.take(stored?);
            }
        }
        Ok(())
    }

    fn take(&mut self, StoredRecord { offset, record }: StoredRecord) {
        // Copy the bytes, because a slice that the coordinator keeps would pin the whole read buffer.
        let copy = |bytes: &Bytes| Bytes::copy_from_slice(bytes);
        let record =
            Record { key: record.key.as_ref().map(copy).unwrap_or_default(), value: record.value.as_ref().map(copy) };
        if record.value.is_none() && record.key == D::nothing().key {
            return;
        }
        if let Err(error) = self.decider.replay(&record) {
            let (count, _) = self.unreadable.get_or_insert_with(|| (0, format!("offset {offset}: {error}")));
            *count += 1;
        }
    }
}
