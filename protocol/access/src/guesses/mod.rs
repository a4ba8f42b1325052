//! Slows down whoever guesses passwords, without locking out clients that have the right one.
//!
//! What is limited is how often a password is *checked*. Delaying only the answers to wrong passwords would not help: a guesser with many
//! connections would learn from the absence of a quick answer. Each wrong password adds some time to a debt that passes by itself. Once
//! the debt exceeds [`GUESS_ALLOWANCE_MS`], further passwords wait for their turn, right or wrong. A right one adds nothing.
//!
//! Three things keep programs that retry an old password from using up the turns of others:
//!
//! * Debts are kept apart. An address from which a user has logged in has its own debt for that user. Among other addresses, the first
//!   attempts for a user do not queue behind attempts from addresses that keep failing.
//! * A wrong password that is sent again, by PLAIN or gRPC, is no new guess and adds nothing.
//! * SCRAM hides whether two attempts used the same password, and a proof made with the new salt cannot be checked against the former
//!   credential. So every wrong proof counts. Instead, its answer is held back, which slows down clients that wait for it, and an address
//!   from which the user has logged in gets more turns, most of all after the password was changed.
//!
//! Names of users are kept as hashes, since people type passwords into the wrong field.

mod known;

pub use known::{KnownLogins, KnownLoginsError};

use crate::bounded::BoundedMap;
use crate::credentials::Credentials;
use crate::limits::{
    FAILURES_QUIET_MS, FIRST_FAILURES, GUESS_ALLOWANCE_MS, GUESS_PAUSE_MS, GUESS_WAIT_MS_MAX, GUESSED_MAX,
    KNOWN_LOGIN_MS, KNOWN_LOGIN_PRECISION_MS, KNOWN_LOGINS_MAX, PASSWORD_CHANGE_MS, SCRAM_PAUSE_AFTER_CHANGE_MS,
    SCRAM_PAUSE_KNOWN_MS, SCRAM_REFUSAL_MS_MAX,
};
use known::Known;
use ring::digest;
use std::fmt;
use std::net::IpAddr;

/// The hash of a user's name.
type User = [u8; digest::SHA256_OUTPUT_LEN];

/// Where a connection comes from. None: not known.
type Source = Option<IpAddr>;

/// A hash of a password that is keyed with the cluster's secret, and differs between users and between their credentials.
type Fingerprint = [u8; 16];

/// An attempt to log in with a password.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Guess {
    user: User,
    from: Source,
    /// Changes whenever the user's credentials do.
    credentials: u64,
    /// None: SCRAM, which does not show the password.
    password: Option<Fingerprint>,
}

impl fmt::Debug for Guess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Guess").field("from", &self.from).finish_non_exhaustive()
    }
}

impl Guess {
    /// `password`: None for SCRAM. `from`: the address of the client, or its network where one machine usually has all of it, as under
    /// IPv6.
    pub fn new(user: &str, password: Option<&str>, from: Option<IpAddr>, credentials: &Credentials) -> Self {
        let name = digest::digest(&digest::SHA256, user.as_bytes());
        Self {
            user: name.as_ref().try_into().expect("SHA-256 has 32 bytes"),
            from,
            credentials: u64::from_be_bytes(credentials.fingerprint(user, "")),
            password: password.map(|password| credentials.fingerprint(user, password)),
        }
    }

    fn pair(&self) -> (User, Source) {
        (self.user, self.from)
    }
}

/// What to do with an attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Admission {
    /// Check the password after the turn's wait, and then call [`LoginThrottle::checked`].
    Check(Turn),
    /// This address has sent the same wrong password before. Refuse it without checking it again.
    Wrong,
    /// Too many are waiting. Tell the client nothing about its password.
    Busy,
}

/// Permission to check one password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Turn {
    /// How long to wait before the check, ms. 0 while few passwords are wrong.
    pub wait_ms: u64,
    guess: Guess,
    accounts: Vec<Account>,
    /// What a wrong password adds to each of their debts, ms.
    cost_ms: u64,
    /// An attempt that has to wait pays in advance, so that the next one waits behind it.
    is_paid: bool,
}

/// An account that is charged delay for wrong passwords.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Account {
    /// A user at an address from which it has logged in.
    Known(User, Source),
    /// A user, across all its known addresses that have not yet logged in with the current password. These addresses
    /// are charged here as well, so that an attacker who used a leaked password from many addresses gains nothing from
    /// their number.
    Outdated(User, Attempt),
    /// A user at all other addresses.
    User(User, Attempt),
    /// An address, for all users that have not logged in from there.
    Source(Source, Attempt),
}

/// Whether an address keeps sending wrong passwords for a user.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Attempt {
    /// One of its first few, or the first after a quiet time.
    First,
    Further,
}

/// The wrong passwords of one address for one user.
#[derive(Debug, Clone, Copy, Default)]
struct Failures {
    count: u32,
    last_at: u64,
}

/// What one broker knows of logins with passwords. Times are ms since 1970, of a clock that never goes back while the broker runs.
#[derive(Debug, Clone)]
pub struct LoginThrottle {
    /// When each debt will have passed.
    debts: BoundedMap<Account, u64>,
    /// From where users have logged in.
    known: BoundedMap<(User, Source), Known>,
    /// From where users have failed to log in.
    failed: BoundedMap<(User, Source), Failures>,
    /// Wrong passwords, and who has sent them.
    wrong: BoundedMap<(Fingerprint, Source), ()>,
    /// The same passwords, from whatever address.
    wrong_anywhere: BoundedMap<Fingerprint, ()>,
    /// Whether `known` has changed since the last call of [`Self::known_to_store`].
    is_changed: bool,
}

impl Default for LoginThrottle {
    fn default() -> Self {
        Self {
            debts: BoundedMap::new(GUESSED_MAX),
            known: BoundedMap::new(KNOWN_LOGINS_MAX),
            failed: BoundedMap::new(GUESSED_MAX),
            wrong: BoundedMap::new(GUESSED_MAX),
            wrong_anywhere: BoundedMap::new(GUESSED_MAX),
            is_changed: false,
        }
    }
}

impl LoginThrottle {
    /// Says whether and when a password may be checked.
    ///
    /// A check that does not have to wait is charged only once it has failed, so that any number of correct passwords
    /// pass without delay. The caller must therefore start such a check at once, and run only a few at a time: each
    /// check in flight is one guess beyond the allowance.
    pub fn admit(&mut self, guess: Guess, now: u64) -> Admission {
        let (accounts, cost_ms) = self.accounts(&guess, now);
        let wait_ms = (self.debt_ms(&accounts, now) + cost_ms).saturating_sub(GUESS_ALLOWANCE_MS);
        // This comes first. Otherwise a guesser could find out, without using a turn, which passwords others have tried.
        if wait_ms > GUESS_WAIT_MS_MAX {
            return Admission::Busy;
        }
        if self.is_repeated(&guess, now) {
            return Admission::Wrong;
        }
        let turn = Turn { wait_ms, guess, accounts, cost_ms, is_paid: wait_ms > 0 };
        if turn.is_paid {
            self.charge(&turn, now);
        }
        Admission::Check(turn)
    }

    /// Notes whether the password was right. Returns for how long to hold the answer back, ms.
    ///
    /// A right password takes nothing off the debt of others: somebody who has one password may be guessing another.
    pub fn checked(&mut self, turn: Turn, is_right: bool, now: u64) -> u64 {
        let guess = turn.guess;
        let is_new_guess = !is_right && !self.is_repeated(&guess, now);
        match (is_new_guess, turn.is_paid) {
            (true, false) => self.charge(&turn, now),
            (false, true) => self.refund(&turn),
            _ => {}
        }
        if is_new_guess && guess.password.is_some_and(|password| self.wrong_anywhere.get(&password).is_some()) {
            // Many clients that retry the same old password count as one guess against the user, even though each has
            // its own address.
            let is_shared = |account: &Account| matches!(account, Account::Outdated(..) | Account::User(..));
            self.refund(&Turn { accounts: turn.accounts.iter().copied().filter(is_shared).collect(), ..turn.clone() });
        }
        if is_right {
            self.logged_in(&guess, now);
            return 0;
        }
        let count = self.failures(&guess).count.saturating_add(1);
        self.failed.set(guess.pair(), now, Failures { count, last_at: now });
        if let Some(password) = guess.password {
            self.wrong.set((password, guess.from), now, ());
            self.wrong_anywhere.set(password, now, ());
            return 0;
        }
        // The delay grows over the second half of the allowance. Retrying clients therefore settle at the rate at which
        // the debt drains, before the allowance is used up, and the remainder lets correct passwords through without
        // waiting.
        let half = GUESS_ALLOWANCE_MS / 2;
        let beyond_half = self.debt_ms(&turn.accounts, now).saturating_sub(half).min(half);
        (SCRAM_REFUSAL_MS_MAX * beyond_half / half).saturating_sub(turn.wait_ms)
    }

    fn failures(&self, guess: &Guess) -> Failures {
        self.failed.get(&guess.pair()).copied().unwrap_or_default()
    }

    /// Who pays if this attempt fails, and how much.
    fn accounts(&mut self, guess: &Guess, now: u64) -> (Vec<Account>, u64) {
        let Failures { count, last_at } = self.failures(guess);
        let keeps_failing = count >= FIRST_FAILURES && now < last_at + FAILURES_QUIET_MS;
        let attempt = if keeps_failing { Attempt::Further } else { Attempt::First };
        let Some(mut known) = self.known_at(guess, now) else {
            return (vec![Account::User(guess.user, attempt), Account::Source(guess.from, attempt)], GUESS_PAUSE_MS);
        };
        let mut accounts = vec![Account::Known(guess.user, guess.from)];
        if known.credentials != guess.credentials {
            accounts.push(Account::Outdated(guess.user, attempt));
            if known.changed_at.is_none_or(|at| at <= known.logged_in_at) {
                known.changed_at = Some(now);
                self.known.set(guess.pair(), now, known);
                self.is_changed = true;
            }
        }
        let was_changed = known.changed_at.is_some_and(|at| now < at.saturating_add(PASSWORD_CHANGE_MS));
        let cost_ms = match guess.password {
            Some(_) => GUESS_PAUSE_MS,
            None if was_changed => SCRAM_PAUSE_AFTER_CHANGE_MS,
            None => SCRAM_PAUSE_KNOWN_MS,
        };
        (accounts, cost_ms)
    }

    /// What is known of a user at an address, if it has logged in from there lately.
    fn known_at(&self, guess: &Guess, now: u64) -> Option<Known> {
        self.known.get(&guess.pair()).copied().filter(|known| now < known.logged_in_at.saturating_add(KNOWN_LOGIN_MS))
    }

    fn logged_in(&mut self, guess: &Guess, now: u64) {
        let former = self.known_at(guess, now);
        let same = former.filter(|known| {
            known.credentials == guess.credentials && now < known.logged_in_at.saturating_add(KNOWN_LOGIN_PRECISION_MS)
        });
        self.is_changed |= same.is_none();
        let changed_at = former.and_then(|known| known.changed_at);
        let known = same.unwrap_or(Known { credentials: guess.credentials, logged_in_at: now, changed_at });
        self.known.set(guess.pair(), now, known);
    }

    /// Whether this password is known to be wrong. If so, it is remembered for longer.
    fn is_repeated(&mut self, guess: &Guess, now: u64) -> bool {
        let key = guess.password.map(|password| (password, guess.from));
        let Some(key) = key.filter(|key| self.wrong.get(key).is_some()) else { return false };
        self.wrong.set(key, now, ());
        true
    }

    fn paid_at(&self, account: &Account) -> u64 {
        self.debts.get(account).copied().unwrap_or(0)
    }

    /// The largest debt of these accounts.
    fn debt_ms(&self, accounts: &[Account], now: u64) -> u64 {
        accounts.iter().map(|account| self.paid_at(account).saturating_sub(now)).max().unwrap_or(0)
    }

    fn charge(&mut self, turn: &Turn, now: u64) {
        for account in &turn.accounts {
            let paid_at = self.paid_at(account).max(now) + turn.cost_ms;
            self.debts.set(*account, paid_at, paid_at);
        }
    }

    fn refund(&mut self, turn: &Turn) {
        for account in &turn.accounts {
            let paid_at = self.paid_at(account).saturating_sub(turn.cost_ms);
            self.debts.set(*account, paid_at, paid_at);
        }
    }

    /// From where users have logged in, if that has changed since the last call. Store it for [`Self::restored`].
    pub fn known_to_store(&mut self) -> Option<KnownLogins> {
        let entries = || self.known.by_rank().map(|(pair, known)| (*pair, *known)).collect();
        let known = self.is_changed.then(|| KnownLogins(entries()));
        self.is_changed = false;
        known
    }

    /// The state of a broker that starts again. It has forgotten all wrong passwords.
    pub fn restored(known: KnownLogins) -> Self {
        let mut guesses = Self::default();
        for (rank, (pair, known)) in (0..).zip(known.0) {
            guesses.known.set(pair, rank, known);
        }
        guesses
    }
}
