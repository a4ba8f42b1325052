//! What a broker may answer under its lease, and what in the grace time after it (docs/design.md, "Leases and
//! fencing").
//!
//! The lease is checked when an answer leaves the process, so every answer carries a [`Guard`] that says what it needs.

use protocol::ids::Millis;

/// Until when this broker may answer as a leader, in ms of the boot-time clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Lease {
    /// When the last answered heartbeat was sent. The broker has heard of every leadership that it had lost by then.
    pub valid_from: Millis,
    /// The lease is valid until this time: one lease duration later.
    pub valid_until: Millis,
    /// The grace time ends here: `lease.grace.ms` after `valid_until`.
    pub grace_until: Millis,
}

/// The lease condition that an answer must meet at the moment it leaves the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Guard {
    /// Nothing: the answer is a refusal, or the result of a leader check.
    Nothing,
    /// The lease or its grace time: acks=all, and reads that are marked as served without a lease.
    Grace,
    /// The lease: acks 0 and 1, other reads, deletes.
    Lease,
}

impl Lease {
    /// No lease.
    pub const NONE: Self = Self { valid_from: 0, valid_until: 0, grace_until: 0 };

    /// Permits what both leases permit.
    #[must_use]
    pub fn and(&self, other: &Self) -> Self {
        Self {
            valid_from: self.valid_from.min(other.valid_from),
            valid_until: self.valid_until.min(other.valid_until),
            grace_until: self.grace_until.min(other.grace_until),
        }
    }

    /// Whether an answer that needs `guard` may leave at `now`.
    #[must_use]
    pub fn permits(&self, guard: Guard, now: Millis) -> bool {
        match guard {
            Guard::Nothing => true,
            Guard::Grace => now < self.grace_until.max(self.valid_until),
            Guard::Lease => now < self.valid_until,
        }
    }
}

/// The time of a step, and the lease at that time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// Boot-time clock, ms.
    pub at: Millis,
    /// The broker's lease at that time.
    pub lease: Lease,
}

impl Now {
    /// Whether an answer that needs `guard` may leave now. Checked when a request arrives and again when its answer
    /// leaves.
    #[must_use]
    pub fn permits(&self, guard: Guard) -> bool {
        self.lease.permits(guard, self.at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lease_ends_at_its_time_and_the_grace_time_later() {
        let lease = Lease { valid_from: 0, valid_until: 400, grace_until: 1_000 };
        for (now, leased, grace) in [(399, true, true), (400, false, true), (999, false, true), (1_000, false, false)] {
            assert_eq!(lease.permits(Guard::Lease, now), leased, "lease at {now}");
            assert_eq!(lease.permits(Guard::Grace, now), grace, "grace at {now}");
            assert!(lease.permits(Guard::Nothing, now));
        }
        assert!(!Lease::NONE.permits(Guard::Grace, 0));
    }

    #[test]
    fn two_leases_permit_together_what_each_permits() {
        let leases = [(0, 0), (0, 900), (400, 1_000), (500, 900), (400, 400)];
        let leases = leases.map(|(valid_until, grace_until)| Lease { valid_from: 0, valid_until, grace_until });
        for (a, b) in leases.iter().flat_map(|a| leases.iter().map(move |b| (a, b))) {
            assert_eq!(a.and(b), b.and(a));
            for now in [0, 399, 400, 499, 500, 899, 900, 999, 1_000] {
                for guard in [Guard::Nothing, Guard::Grace, Guard::Lease] {
                    let each = a.permits(guard, now) && b.permits(guard, now);
                    assert_eq!(a.and(b).permits(guard, now), each, "{a:?} and {b:?}, {guard:?} at {now}");
                }
            }
        }
    }
}
