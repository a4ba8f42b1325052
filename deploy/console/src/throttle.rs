//! Limits failed logins. Brokers see only the console's address, so they cannot tell who is guessing. An attempt counts as failed until
//! it is known not to be, which also limits attempts that are made at the same time. Pure: times are arguments.

use crate::limits::{
    FAILED_LOGINS_MAX, FAILED_LOGINS_PER_ADDRESS_MAX, FAILED_LOGINS_PER_USER_MAX, FAILED_LOGINS_SPAN_MS,
};
use crate::sessions::Hash;
use protocol::ids::Millis;
use std::net::IpAddr;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Attempt {
    pub(crate) at: Millis,
    pub(crate) from: IpAddr,
    /// Of the user name, or of the token.
    pub(crate) user: Hash,
}

#[derive(Debug, Default)]
pub(crate) struct Throttle(Vec<Attempt>);

impl Throttle {
    /// Counts an attempt, unless there were too many.
    pub(crate) fn admit(&mut self, attempt: Attempt) -> bool {
        self.0.retain(|earlier| attempt.at < earlier.at + FAILED_LOGINS_SPAN_MS);
        let of_address = self.0.iter().filter(|earlier| earlier.from == attempt.from);
        let is_admitted = self.0.len() < FAILED_LOGINS_MAX
            && of_address.clone().count() < FAILED_LOGINS_PER_ADDRESS_MAX
            && of_address.filter(|earlier| earlier.user == attempt.user).count() < FAILED_LOGINS_PER_USER_MAX;
        self.0.extend(is_admitted.then_some(attempt));
        is_admitted
    }

    /// Takes back one attempt, whose credentials the cluster did not refuse.
    pub(crate) fn forgive(&mut self, attempt: Attempt) {
        if let Some(at) = self.0.iter().position(|counted| *counted == attempt) {
            self.0.swap_remove(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempt(at: Millis, host: u8, user: u8) -> Attempt {
        Attempt { at, from: IpAddr::from([192, 0, 2, host]), user: [user; 32] }
    }

    #[test]
    fn guessing_is_stopped_for_a_while_and_locks_nobody_out_elsewhere() {
        let mut throttle = Throttle::default();
        assert_eq!((0..100).filter(|_| throttle.admit(attempt(0, 1, 1))).count(), FAILED_LOGINS_PER_USER_MAX);
        assert!(throttle.admit(attempt(0, 2, 1)));
        let other_names = (2..100).filter(|user| throttle.admit(attempt(0, 1, *user))).count();
        assert_eq!(other_names, FAILED_LOGINS_PER_ADDRESS_MAX - FAILED_LOGINS_PER_USER_MAX);
        assert!(throttle.admit(attempt(FAILED_LOGINS_SPAN_MS, 1, 1)));
    }

    #[test]
    fn logins_that_succeed_do_not_count() {
        let mut throttle = Throttle::default();
        for _ in 0..100 {
            assert!(throttle.admit(attempt(0, 1, 1)));
            throttle.forgive(attempt(0, 1, 1));
        }
    }
}
