//! The wall clock for records, segments and retention: this broker's own, or the controllers' time if the broker's is
//! wrong ([`crate::time::clocks`]). Heartbeats bring the controllers' times. Leases and timeouts use
//! [`clock::now`].

use parking_lot::Mutex;
use protocol::ids::{ControllerId, Millis};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::time::{ClusterClock, Gaps};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use transport::clock;

use crate::time::clocks::{Clocks, Middle, WallTime};

const UNKNOWN: i64 = i64::MIN;

#[derive(Debug, Clone, Default)]
pub struct WallClock(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    clocks: Mutex<Clocks>,
    cluster: Mutex<ClusterClock>,
    /// What the cluster's stored clock showed at this machine's boot.
    stored: AtomicI64,
    /// The bounds of a [`Middle`]. They are not updated atomically together, which is harmless because they hardly
    /// change between heartbeats.
    low: AtomicI64,
    high: AtomicI64,
    /// A warning was logged that this broker's clock is wrong.
    warned: AtomicBool,
}

impl Default for Inner {
    fn default() -> Self {
        let unknown = || AtomicI64::new(UNKNOWN);
        Self {
            clocks: Mutex::default(),
            cluster: Mutex::default(),
            stored: unknown(),
            low: unknown(),
            high: unknown(),
            warned: AtomicBool::new(false),
        }
    }
}

impl WallClock {
    /// A controller answered the heartbeat that was sent at `asked`, with its wall time. `votes`: see
    /// [`Clocks::heard`].
    pub fn heard(&self, controller: ControllerId, votes: bool, wall_ms: i64, asked: Millis) {
        let (now, own) = (clock::now(), clock::wall_ms());
        let mut clocks = self.0.clocks.lock();
        clocks.heard(controller, votes, wall_ms, asked, now);
        let middle = clocks.middle(own, now);
        self.0.low.store(middle.low, Ordering::Relaxed);
        self.0.high.store(middle.high, Ordering::Relaxed);
        drop(clocks);
        let ahead = middle.ahead(own, now);
        if self.0.warned.swap(ahead != 0, Ordering::Relaxed) == (ahead != 0) {
            return;
        }
        if ahead == 0 {
            tracing::info!("this broker's wall clock is right again");
        } else {
            let (by, way) = (ahead.unsigned_abs(), if ahead > 0 { "ahead of" } else { "behind" });
            tracing::warn!(
                by_ms = by,
                "this broker's wall clock is {way} the controllers': set it right; until then records and retention go by their time"
            );
        }
    }

    fn middle(&self) -> Option<Middle> {
        let middle = Middle { low: self.0.low.load(Ordering::Relaxed), high: self.0.high.load(Ordering::Relaxed) };
        (middle.low != UNKNOWN && middle.high != UNKNOWN).then_some(middle)
    }

    pub fn time(&self) -> WallTime {
        let (wall_ms, now) = (clock::wall_ms(), clock::now());
        let time = self.middle().map_or(WallTime::exactly(wall_ms), |middle| middle.time(wall_ms, now));
        time.reaching(self.0.stored.load(Ordering::Relaxed).saturating_add_unsigned(now))
    }

    /// The time for state that expires, and the gaps in it. What is dated by its `latest`, and aged by its `earliest` without the gaps,
    /// never expires early because one clock is wrong, or because all leap.
    pub fn time_for_expiry(&self, image: &MetadataImage) -> (WallTime, Gaps) {
        let (mut cluster, now) = (self.0.cluster.lock(), clock::now());
        cluster.take(image.cluster.clock.as_ref(), now);
        let stored = cluster.stored_time(0);
        self.0.stored.store(stored.unwrap_or(UNKNOWN), Ordering::Relaxed);
        let time = self.time();
        // This broker's clock alone is no place to start from.
        if stored.is_some() || self.middle().is_some() {
            cluster.follow(time.earliest, time.latest, now);
        }
        (time, cluster.gaps())
    }

    /// Notes a new reading of the cluster's clock, or a leap of the clocks. Time that passes before this is called may become a gap.
    pub fn follow(&self, image: &MetadataImage) {
        self.time_for_expiry(image);
    }
}
