//! A coordinator's environment: its partition's log, the metadata and the clock. In a broker the log is a partition
//! that the broker leads; in tests it is in memory.

use bytes::Bytes;
use groups::Now;
use protocol::error::ApiError;

use crate::core::Appended;
use broker_engine::metadata::images::Images;

/// A coordinator's log, metadata and clock.
pub trait CoordinatorLog: Send + Sync + 'static {
    /// Appends a batch and waits until it is committed. After an error it may be in the log all the same.
    fn append(&self, batch: Bytes) -> impl Future<Output = Result<Appended, ApiError>> + Send;

    /// Committed batches from this offset on. Empty: there are none yet.
    fn read(&self, from: u64) -> impl Future<Output = Result<Bytes, ApiError>> + Send;

    /// Deletes the records before this offset.
    fn delete_before(&self, offset: u64) -> impl Future<Output = Result<(), ApiError>> + Send;

    /// Whether an answer from memory may leave now: this broker still leads, and its lease rules out every other
    /// leader.
    fn is_leased(&self) -> bool;

    /// The cluster's metadata.
    fn images(&self) -> &Images;

    /// The time.
    fn now(&self) -> Now;
}
