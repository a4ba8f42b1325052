//! A short expiry of transactional ids, offsets and empty groups, which lets it meet the faults.
//!
//! Never: shortens how long a partition remembers a producer, which is no setting.

use super::draw::stream;
use super::faults::Fault;
use super::plan::Plan;
use super::twists::Twist;
use protocol::ids::Millis;

/// One is shorter than the timeout of a transaction and the session of a member, and one longer.
const AFTER_MS: [Millis; 2] = [3_000, 6_000];
/// What the rounding of two clocks can add to an age.
const ROUNDING_MS: Millis = 2;

/// When coordinators forget what nobody uses.
#[derive(Debug, Clone, Copy)]
pub(super) struct Expiry {
    /// For ids and offsets.
    pub(super) after_ms: Millis,
    /// By how many thousandths the estimates of two brokers may drift apart. One whose wall clock is wrong extrapolates the controllers'.
    pub(super) drift: u64,
}

impl Expiry {
    /// The time between two searches. An empty group without offsets stays that long.
    pub(super) fn interval_ms(self) -> Millis {
        self.after_ms / 2
    }

    /// Whether an id or an offset that was last used at `since` may be gone.
    pub(super) fn may_expire(self, since: Millis, now: Millis) -> bool {
        self.greatest_age(since, now) >= self.after_ms
    }

    /// Whether a group that last had a member at `since` may have been deleted.
    pub(super) fn may_delete_group(self, since: Millis, now: Millis) -> bool {
        self.greatest_age(since, now) >= self.interval_ms()
    }

    fn greatest_age(self, since: Millis, now: Millis) -> Millis {
        (now + now * self.drift / 1_000 + ROUNDING_MS).saturating_sub(since)
    }
}

impl Plan {
    /// None: nothing expires during the run.
    pub(super) fn expiry(&self) -> Option<Expiry> {
        if !self.twists.contains(&Twist::ShortExpiry) {
            return None;
        }
        let rates = || self.clocks.iter().copied();
        let spread = rates().fold(1_000, u64::max) - rates().fold(1_000, u64::min);
        let drift = if self.faults.contains_key(&Fault::WallClockJump) { spread } else { 0 };
        Some(Expiry { after_ms: *stream(self.seed, "expiry").one_of(&AFTER_MS), drift })
    }
}
