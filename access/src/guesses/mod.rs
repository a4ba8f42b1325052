//! Slows down whoever guesses passwords: by the address that the guesses come from, and by the user whose password is guessed.
//!
//! Others must not feel it. So a user who has logged in from an address before only waits there if somebody guesses this user's password
//! from there. Names of users are kept as hashes, since people type passwords into the wrong field.

use crate::bounded::Bounded;
use crate::limits::{
    FAILURE_FORGOTTEN_MS, FAILURES_ALLOWED, FAILURES_REMEMBERED_MAX, GUESS_PAUSE_MS_MAX, GUESS_PAUSE_STEP_MS,
    GUESS_WAIT_MS_MAX, GUESSED_MAX, KNOWN_LOGINS_MAX,
};
use ring::digest;
use std::net::IpAddr;

/// When the next guess may be checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// After so many ms, 0 if nobody guesses.
    After(u64),
    /// Not at all: too many are waiting.
    Refuse,
}

/// The hash of a user's name.
type User = [u8; digest::SHA256_OUTPUT_LEN];

/// Where a connection comes from. None: not known.
type Source = Option<IpAddr>;

/// What is known of failed logins, on one broker.
#[derive(Debug, Clone)]
pub struct Guesses {
    sources: Limiter<Source>,
    users: Limiter<User>,
    /// For users who have logged in from there before.
    both: Limiter<(User, Source)>,
    /// From where users have logged in.
    known: Bounded<(User, Source), ()>,
}

/// Counts failures by something, and spaces out the attempts after them.
#[derive(Debug, Clone)]
struct Limiter<K>(Bounded<K, Failures>);

#[derive(Debug, Clone, Copy, Default)]
struct Failures {
    /// When all of them are forgotten: one after the other.
    clear_at: u64,
    /// When the next attempt may be checked.
    next_at: u64,
}

impl Failures {
    /// The pause between two attempts.
    fn pause(self, now: u64) -> u64 {
        let failures = self.clear_at.saturating_sub(now).div_ceil(FAILURE_FORGOTTEN_MS);
        (failures.saturating_sub(FAILURES_ALLOWED) * GUESS_PAUSE_STEP_MS).min(GUESS_PAUSE_MS_MAX)
    }
}

impl<K: Ord + Clone> Limiter<K> {
    fn of(&self, key: &K) -> Failures {
        self.0.get(key).copied().unwrap_or_default()
    }

    /// How long an attempt has to wait.
    fn wait(&self, key: &K, now: u64) -> u64 {
        let failures = self.of(key);
        if failures.pause(now) == 0 { 0 } else { failures.next_at.saturating_sub(now) }
    }

    /// An attempt will be checked at this time. The next one has to wait for longer.
    fn attempt(&mut self, key: &K, at: u64, now: u64) {
        let failures = self.of(key);
        let pause = failures.pause(now);
        if pause > 0 {
            self.0.set(key.clone(), failures.clear_at, Failures { next_at: at + pause, ..failures });
        }
    }

    fn failed(&mut self, key: &K, now: u64) {
        let failures = self.of(key);
        let latest = now + FAILURES_REMEMBERED_MAX * FAILURE_FORGOTTEN_MS;
        let clear_at = (failures.clear_at.max(now) + FAILURE_FORGOTTEN_MS).min(latest);
        self.0.set(key.clone(), clear_at, Failures { clear_at, ..failures });
    }
}

impl Default for Guesses {
    fn default() -> Self {
        Self {
            sources: Limiter(Bounded::new(GUESSED_MAX)),
            users: Limiter(Bounded::new(GUESSED_MAX)),
            both: Limiter(Bounded::new(GUESSED_MAX)),
            known: Bounded::new(KNOWN_LOGINS_MAX),
        }
    }
}

fn hashed(user: &str) -> User {
    digest::digest(&digest::SHA256, user.as_bytes()).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

impl Guesses {
    /// Says when a password may be checked. After that, call [`Self::checked`]. `from`: the address of the client, or its network where one
    /// machine usually has all of it, as under IPv6. `now`: ms of a clock that never goes back.
    pub fn admit(&mut self, user: &str, from: Option<IpAddr>, now: u64) -> Admission {
        let (user, both) = (hashed(user), (hashed(user), from));
        let is_known = self.known.get(&both).is_some();
        let wait = if is_known {
            self.both.wait(&both, now)
        } else {
            self.sources.wait(&from, now).max(self.users.wait(&user, now))
        };
        if wait > GUESS_WAIT_MS_MAX {
            return Admission::Refuse;
        }
        if is_known {
            self.both.attempt(&both, now + wait, now);
        } else {
            self.sources.attempt(&from, now + wait, now);
            self.users.attempt(&user, now + wait, now);
        }
        Admission::After(wait)
    }

    /// Notes whether the password was right. A right one makes no failure forgotten: somebody who has a password may guess others.
    pub fn checked(&mut self, user: &str, from: Option<IpAddr>, is_right: bool, now: u64) {
        let (user, both) = (hashed(user), (hashed(user), from));
        if is_right {
            self.known.set(both, now, ());
        } else if self.known.get(&both).is_some() {
            self.both.failed(&both, now);
        } else {
            // Programs that keep an old password try it for ever. For their address, that counts once for each user.
            let is_first = self.both.of(&both).clear_at <= now;
            if is_first || self.sources.of(&from).pause(now) > 0 {
                self.sources.failed(&from, now);
            }
            self.both.failed(&both, now);
            self.users.failed(&user, now);
        }
    }
}
