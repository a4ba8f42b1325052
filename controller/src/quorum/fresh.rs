//! Tracks how long ago a majority acknowledged this leader. Until the minimum election timeout has passed since then,
//! no other node can lead. This guarantee ends at once with a new term, with a hand-over (which tells the voters to
//! forget the leader's lease), and when the machine is suspended. Raft uses CLOCK_MONOTONIC, which stands still during
//! a suspend, so a suspend is detected by comparing that clock with CLOCK_BOOTTIME.

use super::types::{TypeConfig, VoterId};
use crate::limits::SUSPEND_TOLERANCE;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{Instant as _, RaftMetrics};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use transport::clock;

/// Tracks the events that end a leader's lease early: a hand-over, or a suspend of the machine.
pub(super) struct Freshness {
    awake: Mutex<SuspendDetector>,
    /// The last term in which this node began to hand its leadership over, or 0 if it never has.
    leaving: AtomicU64,
}

impl Freshness {
    pub(super) fn new() -> Self {
        Self { awake: Mutex::new(SuspendDetector::new(Clocks::read())), leaving: AtomicU64::new(0) }
    }

    /// Records that a hand-over has begun. From now on, acknowledgements from this term and earlier ones do not count.
    pub(super) fn leave(&self, term: u64) {
        self.leaving.fetch_max(term, Ordering::SeqCst);
    }

    fn is_leaving(&self, term: u64) -> bool {
        self.leaving.load(Ordering::SeqCst) >= term
    }

    /// The time since a majority last acknowledged this leader, or None if its lease has ended early.
    /// [`super::Quorum::quorum_ack_age`] has the details.
    pub(super) fn ack_age(
        &self,
        me: VoterId,
        metrics: &WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
        term: u64,
    ) -> Option<Duration> {
        let age = age_in(me, &metrics.borrow_watched(), term)?;
        let (awake, hidden) = self.awake.lock().check(Clocks::read());
        let sent_awake = age.is_zero() || age < awake;
        // Check for a hand-over last, because one that began during this call may already have reached the voters.
        (sent_awake && !self.is_leaving(term)).then(|| age + hidden)
    }
}

fn age_in(me: VoterId, metrics: &RaftMetrics<TypeConfig>, term: u64) -> Option<Duration> {
    let leads = metrics.state.is_leader() && metrics.current_leader == Some(me);
    if !leads || metrics.current_term != term || metrics.running_state.is_err() {
        return None;
    }
    let membership = metrics.membership_config.membership();
    // A leader that was removed from the voters still leads for a moment, while they may already elect its successor.
    if membership.voter_ids().all(|voter| voter != me) {
        return None;
    }
    if membership.voter_ids().all(|voter| voter == me) {
        return Some(Duration::ZERO);
    }
    Some(metrics.last_quorum_acked?.into_inner().elapsed())
}

/// CLOCK_BOOTTIME between two readings of CLOCK_MONOTONIC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Clocks {
    mono_before: Duration,
    boot: Duration,
    mono_after: Duration,
}

impl Clocks {
    fn read() -> Self {
        let (mono_before, boot) = (clock::awake(), clock::boot());
        Self { mono_before, boot, mono_after: clock::awake() }
    }
}

/// Since when the machine has not been suspended, as far as the two clocks show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct SuspendDetector {
    /// A lower bound of CLOCK_BOOTTIME minus CLOCK_MONOTONIC, measured at `since`.
    ahead: Duration,
    /// CLOCK_MONOTONIC at the start or after the last suspend.
    since: Duration,
}

impl SuspendDetector {
    fn new(clocks: Clocks) -> Self {
        Self { ahead: clocks.boot.saturating_sub(clocks.mono_after), since: clocks.mono_after }
    }

    /// Returns how long the machine has been awake, and an upper bound of the suspended time that may have gone
    /// undetected in that period, which is at most [`SUSPEND_TOLERANCE`].
    fn check(&mut self, clocks: Clocks) -> (Duration, Duration) {
        let hidden = clocks.boot.saturating_sub(clocks.mono_before).saturating_sub(self.ahead);
        if hidden > SUSPEND_TOLERANCE {
            *self = Self::new(clocks);
            return (Duration::ZERO, Duration::ZERO);
        }
        (clocks.mono_after.saturating_sub(self.since), hidden)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(mono_ms: u64, suspended_ms: u64) -> Clocks {
        let mono = Duration::from_millis(mono_ms);
        Clocks { mono_before: mono, boot: mono + Duration::from_millis(suspended_ms), mono_after: mono }
    }

    #[test]
    fn what_was_sent_before_a_suspend_does_not_count() {
        let mut awake = SuspendDetector::new(at(1_000, 500));
        assert_eq!(awake.check(at(1_400, 500)), (Duration::from_millis(400), Duration::ZERO));
        assert_eq!(awake.check(at(1_410, 60_500)), (Duration::ZERO, Duration::ZERO), "suspended for a minute");
        assert_eq!(
            awake.check(at(1_450, 60_500)),
            (Duration::from_millis(40), Duration::ZERO),
            "counted from the end of the suspend"
        );
    }

    #[test]
    fn short_suspends_add_up_and_a_delay_between_two_readings_is_none() {
        let mut awake = SuspendDetector::new(at(1_000, 0));
        let half = SUSPEND_TOLERANCE / 2;
        let suspended = |times: u32| Clocks { boot: Duration::from_millis(2_000) + half * times, ..at(2_000, 0) };
        assert_eq!(awake.check(suspended(1)), (Duration::from_secs(1), half));
        assert_eq!(awake.check(suspended(2)), (Duration::from_secs(1), half * 2), "both count");
        assert_eq!(awake.check(suspended(3)).0, Duration::ZERO);
        // A thread that does not run between two readings may be too careful once, but still notices a suspend.
        let mut awake = SuspendDetector::new(Clocks { mono_after: Duration::from_millis(1_300), ..at(1_000, 0) });
        assert_eq!(awake.check(at(1_300, 400)).0, Duration::ZERO, "a suspend is noticed all the same");
    }

    #[test]
    fn a_hand_over_ends_freshness_up_to_its_term() {
        let freshness = Freshness::new();
        freshness.leave(7);
        freshness.leave(5);
        assert!(freshness.is_leaving(7) && freshness.is_leaving(6) && !freshness.is_leaving(8));
    }
}
