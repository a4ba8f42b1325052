//! The network between the two clusters: it delays and loses messages, and can be split in each direction.
//!
//! Never: carries anything. Invariant: a split ends by itself.

use super::Side;
use super::plan::WanPlan;
use crate::random::Random;
use protocol::ids::Millis;

#[derive(Debug)]
pub(super) struct Wan {
    plan: WanPlan,
    /// Until when nothing leaves each side.
    blocked_until: [Millis; 2],
}

impl Wan {
    pub(super) fn new(plan: WanPlan) -> Self {
        Self { plan, blocked_until: [0; 2] }
    }

    /// Nothing from this side arrives until then.
    pub(super) fn block(&mut self, from: Side, until: Millis) {
        self.blocked_until[from] = self.blocked_until[from].max(until);
    }

    pub(super) fn is_split(&self, now: Millis) -> bool {
        self.blocked_until.iter().any(|until| *until > now)
    }

    /// How long a message takes. None: it is lost. Some of those that meet a split arrive when it ends, as TCP sends them again.
    pub(super) fn send(&self, from: Side, now: Millis, rng: &mut Random) -> Option<Millis> {
        let held = self.blocked_until[from].saturating_sub(now);
        if (held > 0 && rng.chance(70)) || rng.below(1_000) < self.plan.loss {
            return None;
        }
        let late = if rng.below(1_000) < self.plan.late { rng.between(100, 3_000) } else { 0 };
        Some(held + late + rng.between(self.plan.delay_ms.0, self.plan.delay_ms.1))
    }

    /// Ends splits, loss and lateness.
    pub(super) fn heal(&mut self) {
        (self.blocked_until, self.plan.loss, self.plan.late) = ([0; 2], 0, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_crosses_a_split_before_it_ends_and_the_other_direction_stays_open() {
        let (mut wan, mut rng) = (Wan::new(WanPlan { delay_ms: (5, 5), loss: 0, late: 0 }), Random::new(1));
        wan.block(Side::East, 1_000);
        let sent: Vec<_> = (0..50).map(|_| wan.send(Side::East, 400, &mut rng)).collect();
        assert!(sent.contains(&None) && sent.iter().flatten().all(|delay| *delay == 605), "{sent:?}");
        assert_eq!([wan.send(Side::West, 400, &mut rng), wan.send(Side::East, 1_000, &mut rng)], [Some(5); 2]);
    }
}
