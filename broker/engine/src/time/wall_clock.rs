//! The wall clock for records, segments and retention: this broker's own, or the controllers' time if the broker's is
//! wrong ([`crate::time::clocks`]). Heartbeats bring the controllers' times. Leases and timeouts use
//! [`clock::now`].

use parking_lot::Mutex;
use protocol::ids::{ControllerId, Millis};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use transport::clock;

use crate::time::clocks::{Clocks, LeapGuard, Middle, WallTime};

const UNKNOWN: i64 = i64::MIN;

#[derive(Debug, Clone, Default)]
pub struct WallClock(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    clocks: Mutex<Clocks>,
    leaps: Mutex<LeapGuard>,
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
            leaps: Mutex::default(),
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
        self.0.leaps.lock().follow(middle.time(own, now), now);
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
        let wall_ms = clock::wall_ms();
        self.middle().map_or(WallTime::exactly(wall_ms), |middle| middle.time(wall_ms, clock::now()))
    }

    /// The time for state that expires. What is dated by its `latest` and aged by its `earliest` never expires early
    /// because one clock is wrong, or because all leap ahead.
    pub fn time_for_expiry(&self) -> WallTime {
        let guard = *self.0.leaps.lock();
        guard.widen(self.time(), clock::now())
    }
}
