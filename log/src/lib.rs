//! Seawall's storage engine, for partitions and for the Raft log. Synchronous; it starts no threads and reads no clock.
//!
//! ```text
//! let (mut log, recovery) = Log::open(storage, dir, config)?;   // everything in it is durable
//! log.append(log.end_offset(), &batch)?;                        // can be read at once
//! if let Some(job) = log.flush_job() { pool.run(job) }           // FlushJob::run, on any thread
//! if let Some(durable_end) = log.flushed(outcome)? { ... }       // only records below it may be acknowledged
//! log.read(from, max_bytes, high_watermark, true)?;             // whole batches, checked
//! ```
//! The log never repeats a sync and never cuts off damaged bytes below an end mark. After a failed write or sync every
//! call returns [`LogError::Poisoned`].
#![allow(missing_docs, reason = "the crate is internal, and the lint would force comments that only repeat names")]

pub mod compaction;
pub mod data_dir;
mod engine;
pub mod epochs;
mod error;
pub mod inspect;
mod journal;
pub mod limits;
pub mod registry;
pub mod resource_usage;
pub mod retention;
pub mod salvage;
mod segment;
mod spares;
pub mod state_file;
pub mod storage;

pub use compaction::{Compaction, CompactionPlan, CompactionRules, Progress, SkipReason, SkippedBatch, Switched};
pub use engine::Log;
pub use engine::attempt::Attempts;
pub use engine::config::{LogConfig, Verify};
pub use engine::flush::{FlushJob, Flushed};
pub use engine::head::{Dropped, HeadDropped, HeadJob};
pub use engine::mend::{Flaw, Patch, WrittenPatch};
pub use engine::prefetch::Prefetch;
pub use engine::producer_snapshot::DELETED_PAGE;
pub use engine::read::LimitedRead;
pub use engine::recovery::{Recovery, Truncation};
pub use engine::scrub::{Scrub, Scrubbed};
pub use engine::shared::{Basis, Provenance};
pub use engine::times::{HeaderTimes, TimesChecked};
pub use epochs::{EpochEnd, EpochStart, EpochTable};
pub use error::{Damage, LogError};
pub use journal::take::{Taken, make_durable};
pub use journal::{Journal, JournalConfig, JournalLoss, journaled_ranges};
pub use retention::SegmentMeta;
pub use spares::{Spares, SparesConfig};
pub use state_file::StateFile;

/// A batch of one record for tests, ready to be appended at `base`.
#[cfg(test)]
fn test_batch(base: u64) -> Vec<u8> {
    let mut builder = protocol::batch::BatchBuilder::new(protocol::batch::Compression::None);
    builder.push(0, None, Some(&[7; 400]), &[]).expect("small record");
    let mut bytes = builder.build().expect("small batch");
    protocol::batch::stamp(&mut bytes, base, 1);
    bytes
}
