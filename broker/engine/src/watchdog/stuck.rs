//! Decides when a broker whose shard hangs gives up its connections.
//!
//! A sync that hangs is no reason: the shards then still apply metadata, answer the waiting requests when their
//! leaderships move, and name the new leaders. A shard that hangs can do none of this.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use protocol::ids::Millis;
use protocol::vitals::Vitals;

use crate::limits::{STUCK_FORGOTTEN_MS, STUCK_MS, STUCK_MS_MAX};

#[derive(Debug, Default)]
pub(super) struct StuckRule {
    is_stuck: bool,
    /// How often the broker was stuck lately, and when it was last.
    relapses: u32,
    stuck_at: Millis,
}

impl StuckRule {
    /// Whether the broker is stuck now. `peers` is the number of brokers that it probes.
    pub(super) fn judge(&mut self, vitals: &Vitals, peers: usize, now: Millis) -> bool {
        if now.saturating_sub(self.stuck_at) >= STUCK_FORGOTTEN_MS {
            self.relapses = 0;
        }
        let patience = STUCK_MS.saturating_mul(2_u64.saturating_pow(self.relapses)).min(STUCK_MS_MAX);
        // Shards answer the probes. If most peers hang too, or there are none, clients have nowhere better to go.
        let others_serve = peers > 0 && 2 * vitals.unreachable.len() <= peers;
        if self.is_stuck {
            (self.is_stuck, self.stuck_at) = (vitals.shard_stall_ms >= STUCK_MS, now);
        } else if vitals.shard_stall_ms >= patience && others_serve {
            (self.is_stuck, self.stuck_at, self.relapses) = (true, now, self.relapses.saturating_add(1));
        }
        self.is_stuck
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::ids::BrokerId;

    fn stalled(shard_stall_ms: Millis, silent_peers: u32) -> Vitals {
        let unreachable = (0..silent_peers).map(|id| (BrokerId(id), shard_stall_ms)).collect();
        Vitals { shard_stall_ms, unreachable, ..Vitals::default() }
    }

    #[test]
    fn connections_are_kept_if_the_other_brokers_hang_too_or_only_a_sync_does() {
        let is_stuck = |vitals, peers| StuckRule::default().judge(&vitals, peers, 0);
        assert!(is_stuck(stalled(STUCK_MS, 0), 2) && is_stuck(stalled(STUCK_MS, 1), 2));
        assert!(!is_stuck(stalled(STUCK_MS - 1, 0), 2));
        assert!(!is_stuck(stalled(60_000, 2), 2));
        assert!(!is_stuck(stalled(60_000, 0), 0), "a single broker");
        assert!(!is_stuck(Vitals { disk_stall_ms: 60_000, ..Vitals::default() }, 2));
    }

    #[test]
    fn a_broker_is_stuck_until_its_shards_run_and_waits_longer_after_each_relapse() {
        let mut rule = StuckRule::default();
        for patience in [3_000, 6_000, 12_000, 24_000, 48_000, STUCK_MS_MAX] {
            assert!(!rule.judge(&stalled(patience - 1, 0), 2, 0));
            assert!(rule.judge(&stalled(patience, 0), 2, 0));
            assert!(rule.judge(&stalled(patience + 1, 2), 2, 0));
            assert!(!rule.judge(&stalled(0, 0), 2, 0));
        }
        assert!(rule.judge(&stalled(STUCK_MS, 0), 2, STUCK_FORGOTTEN_MS));
    }
}
