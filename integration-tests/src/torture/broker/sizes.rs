//! Small sizes, so that a short script uses every feature of the storage.

use std::path::Path;
use std::sync::Arc;

use log::storage::Storage;
use log::storage::reserve::Reserve;
use log::{JournalConfig, LogConfig, SparesConfig};

use super::ROOT;

/// A flush journal that takes every small flush and is soon full.
pub(super) const JOURNAL: JournalConfig = JournalConfig { file_bytes: 4096, least_jobs: 1, range_bytes: 700 };

/// Every segment that a log dropped is reused.
pub(super) const SPARES: SparesConfig = SparesConfig { bytes: 1 << 20, least_bytes: 1 };

/// Size of the reserved space.
const RESERVE_BYTES: u64 = 700;

/// Small segments. Odd partitions do not preallocate them.
pub(super) fn config(partition: u32) -> LogConfig {
    let preallocate = partition.is_multiple_of(2);
    LogConfig { segment_bytes: 4096 + 900, index_interval_bytes: 200, preallocate, ..LogConfig::default() }
}

/// Reserves disk space as a broker does. A failure to reserve it is ignored.
pub(super) fn hold_reserve(storage: &Arc<dyn Storage>) {
    let reserve = Reserve::new(storage.clone(), Path::new(ROOT).join("reserve"), RESERVE_BYTES);
    if !reserve.adopt().unwrap_or(false) {
        reserve.hold().ok();
    }
}
