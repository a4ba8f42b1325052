//! What uploads and seals need of the broker that they run on.

use archive::Archive;
use archive::limits::{MAP_CUTS_MAX, MAP_SECTION_BYTES};
use futures_util::future::BoxFuture;
use protocol::error::{ApiError, ErrorCode};
use protocol::extract::{Extract, ExtractRequest};
use protocol::ids::Millis;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::limits::{ANCHOR_MS, FULL_AFTER_MS, OWN_PACK_BYTES, PACK_BYTES, READ_BYTES, THROTTLED_READS_PER_SECOND};

/// The logs that a broker leads.
pub trait Logs: Send + Sync {
    /// Answers in order. All batches together stay within the room, except for one large batch.
    fn extract(
        &self,
        requests: Vec<ExtractRequest>,
        room_bytes: usize,
    ) -> BoxFuture<'_, Vec<Result<Extract, ApiError>>>;
}

/// Sizes that tests shrink. The constants of the same names explain them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tuning {
    pub pack_bytes: usize,
    pub own_bytes: usize,
    pub read_bytes: usize,
    pub full_after_ms: Millis,
    pub map_cuts: u64,
    pub map_section_bytes: usize,
    pub anchor_ms: Millis,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            pack_bytes: PACK_BYTES,
            own_bytes: OWN_PACK_BYTES,
            read_bytes: READ_BYTES,
            full_after_ms: FULL_AFTER_MS,
            map_cuts: MAP_CUTS_MAX,
            map_section_bytes: MAP_SECTION_BYTES,
            anchor_ms: ANCHOR_MS,
        }
    }
}

/// Limits the rate of one broker's uploads and seals together. A read is paid for afterwards, so a batch of any size can pass.
#[derive(Debug, Default)]
pub struct Throttle {
    /// Bytes per second. 0: no limit.
    rate: AtomicU64,
    /// When everything that was read is paid for, in microseconds of the host's clock.
    free_at_us: AtomicU64,
}

impl Throttle {
    pub fn set_rate(&self, bytes_per_second: Option<u64>) {
        let rate = bytes_per_second.map_or(0, |rate| rate.max(1));
        if self.rate.swap(rate, Relaxed) != rate {
            self.free_at_us.store(0, Relaxed);
        }
    }

    /// How long the next read has to wait.
    pub(crate) fn wait_ms(&self, now: Millis) -> Millis {
        (self.free_at_us.load(Relaxed) / 1_000).saturating_sub(now)
    }

    fn room(&self, wanted: usize) -> usize {
        match self.rate.load(Relaxed) {
            0 => wanted,
            rate => usize::try_from(rate / THROTTLED_READS_PER_SECOND).map_or(wanted, |room| room.max(1).min(wanted)),
        }
    }

    pub(crate) fn charge(&self, bytes: usize, now: Millis) {
        if let Some(us) = (bytes as u64).saturating_mul(1_000_000).checked_div(self.rate.load(Relaxed)) {
            self.free_at_us.fetch_max(now.saturating_mul(1_000), Relaxed);
            self.free_at_us.fetch_add(us, Relaxed);
        }
    }
}

/// A broker, with the archive that it writes to.
#[derive(Clone, Copy)]
pub struct Leader<'a> {
    pub archive: &'a Archive,
    pub logs: &'a dyn Logs,
    pub throttle: &'a Throttle,
    pub tuning: Tuning,
}

impl Leader<'_> {
    pub(crate) fn now(self) -> Millis {
        self.archive.host().now_ms()
    }

    /// Reads from the logs, and charges the throttle. The caller has waited for it.
    pub(crate) async fn read(self, requests: Vec<ExtractRequest>, room: usize) -> Vec<Result<Extract, ApiError>> {
        let answers = self.logs.extract(requests, self.throttle.room(room)).await;
        self.throttle.charge(answers.iter().flatten().map(|answer| answer.batches.len()).sum(), self.now());
        answers
    }

    pub(crate) async fn read_one(self, request: ExtractRequest) -> Result<Extract, ApiError> {
        let answer = self.read(vec![request], self.tuning.read_bytes).await.pop();
        answer.unwrap_or_else(|| Err(ApiError::new(ErrorCode::Internal, "a read of the log has had no answer")))
    }
}
