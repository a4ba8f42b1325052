//! Somebody guesses passwords or retries an old one, and others log in meanwhile.

use access::guesses::{Admission, Guess, KnownLogins, KnownLoginsError, LoginThrottle};
use access::limits::{GUESS_WAIT_MS_MAX, GUESSED_MAX, KNOWN_LOGIN_MS, PASSWORD_CHANGE_MS, SCRAM_REFUSAL_MS_MAX};
use access::scram::{Credential, ScramMechanism};
use access::{Credentials, Secret};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::net::Ipv4Addr;

const MINUTE_MS: u64 = 60_000;

const SHARED: u32 = 1;
const OTHER: u32 = 2;

/// A password that is sent as it is, or SCRAM.
const PLAIN: Option<&str> = Some("the right one");
const SCRAM: Option<&str> = None;

struct Broker {
    guesses: LoginThrottle,
    credentials: Credentials,
    now: u64,
}

impl Broker {
    fn new() -> Self {
        let credentials = Credentials::new(Secret(b"secret".to_vec()));
        let mut broker = Self { guesses: LoginThrottle::default(), credentials, now: 1_800_000_000_000 };
        broker.set_password(1);
        broker
    }

    /// One at which `ann` has logged in from the shared address.
    fn known() -> Self {
        let mut broker = Self::new();
        assert_eq!(broker.log_in("ann", SCRAM, SHARED), Some(0));
        broker
    }

    /// The same after her password was changed.
    fn rotated() -> Self {
        let mut broker = Self::known();
        broker.set_password(2);
        broker
    }

    fn set_password(&mut self, number: u8) {
        let credential = Credential::stored(ScramMechanism::Sha256, 4_096, vec![1], [vec![number; 32], vec![0; 32]]);
        self.credentials.set("ann", credential.expect("it is sound"));
    }

    fn guess(&self, user: &str, password: Option<&str>, from: u32) -> Guess {
        Guess::new(user, password, Some(Ipv4Addr::from_bits(from).into()), &self.credentials)
    }

    /// For how long the right password waits. None: it is turned away.
    fn log_in(&mut self, user: &str, password: Option<&str>, from: u32) -> Option<u64> {
        let Admission::Check(turn) = self.guesses.admit(self.guess(user, password, from), self.now) else {
            return None;
        };
        let wait_ms = turn.wait_ms;
        assert_eq!(self.guesses.checked(turn, true, self.now), 0, "a right password is answered at once");
        Some(wait_ms)
    }

    /// Tries a wrong password. Returns when that is answered, ms. None: it was not checked.
    fn fail(&mut self, guess: Guess) -> Option<u64> {
        let Admission::Check(turn) = self.guesses.admit(guess, self.now) else { return None };
        Some(turn.wait_ms + self.guesses.checked(turn, false, self.now))
    }

    /// Guesses for a minute on any number of connections, without waiting for an answer. Returns how many guesses were checked.
    fn attack(&mut self, guess: impl Fn(&Self, u32) -> Guess) -> u32 {
        let (end, mut checked) = (self.now + MINUTE_MS, 0);
        while self.now < end {
            match self.fail(guess(self, checked)) {
                Some(_) => checked += 1,
                None => self.now += 50,
            }
        }
        checked
    }

    /// For three minutes, instances of `ann` retry a wrong password 100 ms after each answer. After the first minute, one with the right
    /// password logs in every second. Returns the longest wait of those. None: one was turned away.
    fn retry_beside_right_logins(&mut self, instances: u64, password: Option<&str>) -> Option<u64> {
        let (old, begin) = (self.guess("ann", password.map(|_| "the old one"), SHARED), self.now);
        let mut retries: BinaryHeap<_> = (0..instances).map(|_| Reverse(begin)).collect();
        let mut longest = 0;
        for second in 60..180 {
            let until = begin + second * 1_000;
            while retries.peek().is_some_and(|Reverse(at)| *at < until) {
                self.now = retries.pop().expect("it was just seen").0;
                let answered_ms = self.fail(old).unwrap_or(0);
                assert!(answered_ms <= SCRAM_REFUSAL_MS_MAX);
                retries.push(Reverse(self.now + answered_ms + 100));
            }
            self.now = until;
            longest = longest.max(self.log_in("ann", password, SHARED)?);
        }
        Some(longest)
    }
}

fn plain(broker: &Broker, number: u32) -> Guess {
    broker.guess("ann", Some(&number.to_string()), SHARED)
}

fn scram(broker: &Broker, _: u32) -> Guess {
    broker.guess("ann", SCRAM, SHARED)
}

#[test]
fn instances_that_retry_an_old_password_do_not_delay_those_with_the_new_one() {
    for instances in [4, 20, 200] {
        for password in [PLAIN, SCRAM] {
            let longest = Broker::rotated().retry_beside_right_logins(instances, password);
            assert_eq!(longest, Some(0), "{instances} instances, {password:?}");
        }
    }
}

#[test]
fn the_same_old_password_from_many_addresses_delays_nobody() {
    let mut broker = Broker::known();
    for number in 0..300 {
        broker.log_in("ann", PLAIN, OTHER + number);
    }
    broker.set_password(2);
    // The second half has never logged in.
    for number in 0..600 {
        assert_eq!(broker.fail(broker.guess("ann", Some("the old one"), OTHER + number)), Some(0));
    }
    assert_eq!([SHARED, OTHER + 600].map(|from| broker.log_in("ann", PLAIN, from)), [Some(0); 2]);
}

#[test]
fn that_holds_after_a_restart() {
    // The password changes before the broker stops, or while it is down.
    for is_noticed in [true, false] {
        let mut broker = Broker::rotated();
        if is_noticed {
            broker.fail(scram(&broker, 0));
        }
        let stored = broker.guesses.known_to_store().expect("ann has logged in").write();
        assert_eq!(broker.guesses.known_to_store(), None, "nothing has changed since");
        broker.guesses = LoginThrottle::restored(KnownLogins::read(&stored).expect("as it was written"));
        assert_eq!(broker.retry_beside_right_logins(200, SCRAM), Some(0));
    }
}

#[test]
fn without_a_change_of_the_password_there_is_room_for_fewer_scram_clients_and_for_any_number_of_others() {
    assert_eq!(Broker::new().retry_beside_right_logins(200, PLAIN), Some(0));
    assert_eq!(Broker::new().retry_beside_right_logins(10, SCRAM), Some(0));
    assert_eq!(Broker::known().retry_beside_right_logins(40, SCRAM), Some(0));
}

/// The table in docs/operations/logins.md: what can be guessed at once, and then in a minute.
#[test]
fn guesses_keep_to_the_documented_bounds() {
    let within = |checked: u32, at_once: u32, in_a_minute: u32| {
        // Those that wait for their turn when the minute ends are counted, too.
        let waiting = in_a_minute.div_ceil((MINUTE_MS / GUESS_WAIT_MS_MAX) as u32);
        assert!((in_a_minute..=at_once + in_a_minute + waiting).contains(&checked), "{checked} of {in_a_minute}");
    };
    within(Broker::new().attack(plain), 23, 30);
    within(Broker::new().attack(scram), 23, 30);
    within(Broker::known().attack(plain), 20, 30);
    within(Broker::rotated().attack(plain), 20, 30);
    within(Broker::known().attack(scram), 80, 120);
    let mut broker = Broker::rotated();
    within(broker.attack(scram), 400, 600);
    broker.now += PASSWORD_CHANGE_MS;
    within(broker.attack(scram), 80, 120);
    within(Broker::rotated().attack(|broker, number| broker.guess("ann", SCRAM, OTHER + number)), 20, 30);
    within(Broker::new().attack(|broker, number| broker.guess(&format!("user{number}"), SCRAM, SHARED)), 20, 30);
    // First attempts from new addresses and further ones from an old address add up.
    let mut broker = Broker::new();
    let mut checked = 0;
    for number in 0..1_200 {
        broker.now += 50;
        let both = [broker.guess("ann", SCRAM, OTHER + number), scram(&broker, 0)];
        checked += both.into_iter().filter_map(|guess| broker.fail(guess)).count() as u32;
    }
    within(checked, 40, 60);
}

#[test]
fn a_guesser_cannot_tell_the_right_password_from_others_without_a_turn() {
    let mut broker = Broker::known();
    assert_eq!(broker.log_in("ann", PLAIN, SHARED), Some(0));
    assert_eq!((0..30).filter_map(|number| broker.fail(plain(&broker, number))).count(), 22);
    for guess in [broker.guess("ann", PLAIN, SHARED), plain(&broker, 0), plain(&broker, 1_000)] {
        assert_eq!(broker.guesses.admit(guess, broker.now), Admission::Busy);
    }
}

#[test]
fn a_password_that_was_wrong_is_checked_again_once_the_user_has_another() {
    let mut broker = Broker::known();
    assert_eq!(broker.fail(broker.guess("ann", PLAIN, SHARED)), Some(0));
    assert_eq!(broker.guesses.admit(broker.guess("ann", PLAIN, SHARED), broker.now), Admission::Wrong);
    broker.set_password(2);
    assert_eq!(broker.log_in("ann", PLAIN, SHARED), Some(0));
}

#[test]
fn a_dozen_wrong_passwords_are_answered_at_once_and_further_proofs_later_and_later() {
    let mut broker = Broker::known();
    let answers: Vec<_> = (0..14).map(|_| broker.fail(broker.guess("bob", SCRAM, SHARED))).collect();
    assert_eq!(answers[..13], [Some(0); 13]);
    assert_eq!([answers[13], broker.fail(broker.guess("bob", SCRAM, SHARED))], [Some(2_500), Some(5_000)]);
    broker.now += MINUTE_MS;
    assert_eq!(broker.fail(broker.guess("bob", SCRAM, SHARED)), Some(0), "they are forgotten");
}

#[test]
fn nobody_else_has_to_wait_while_somebody_guesses() {
    let mut broker = Broker::new();
    broker.log_in("ann", SCRAM, OTHER);
    broker.log_in("bob", SCRAM, SHARED);
    broker.attack(scram);
    for (user, from) in [("ann", OTHER), ("ann", 3), ("bob", SHARED), ("eve", SHARED), ("eve", OTHER)] {
        assert_eq!(broker.log_in(user, SCRAM, from), Some(0), "{user} from {from}");
    }
}

#[test]
fn a_client_that_has_failed_does_not_stay_behind_a_guesser_elsewhere() {
    let mut broker = Broker::new();
    broker.attack(scram);
    broker.fail(broker.guess("ann", SCRAM, OTHER));
    assert_eq!(broker.log_in("ann", SCRAM, OTHER), Some(0), "it has mistyped once");
    for _ in 0..5 {
        broker.fail(broker.guess("ann", SCRAM, 3));
    }
    broker.attack(scram);
    assert_eq!(broker.log_in("ann", SCRAM, 3), Some(0), "it has failed often, a minute ago");
}

#[test]
fn many_addresses_that_knew_the_old_password_share_one_bound_and_are_forgotten_in_the_end() {
    let mut broker = Broker::known();
    for number in 0..100 {
        broker.log_in("ann", SCRAM, OTHER + number);
    }
    broker.set_password(2);
    let mut checked = 0;
    for number in 0..6_000 {
        broker.now += 10;
        checked += u32::from(broker.fail(broker.guess("ann", SCRAM, OTHER + number % 100)).is_some());
    }
    assert!((600..=800 + 1_200 + 100).contains(&checked), "{checked}");
    assert_eq!(broker.log_in("ann", SCRAM, SHARED), Some(0), "an address that has not failed");
    broker.now += KNOWN_LOGIN_MS;
    assert!(broker.attack(|broker, _| broker.guess("ann", SCRAM, OTHER)) <= 56, "it is like any other address");
}

#[test]
fn right_passwords_cost_nothing_and_do_not_help_a_guesser() {
    let mut broker = Broker::known();
    assert!((0..1_000).all(|_| broker.log_in("ann", PLAIN, SHARED) == Some(0)));
    let mut checked = 0;
    for number in 0..600 {
        broker.now += 100;
        broker.log_in("ann", PLAIN, SHARED);
        checked += u32::from(broker.fail(plain(&broker, number)).is_some());
    }
    assert!((50..=53).contains(&checked), "{checked}");
}

#[test]
fn many_guessers_do_not_make_room_for_the_worst_one() {
    let mut broker = Broker::known();
    while broker.fail(scram(&broker, 0)).is_some() {}
    for number in 0..GUESSED_MAX as u32 / 2 + 1_000 {
        broker.fail(broker.guess(&format!("other{number}"), SCRAM, OTHER + number));
    }
    assert_eq!(broker.fail(scram(&broker, 0)), None);
}

#[test]
fn stored_logins_keep_their_format_and_damage_is_found() {
    let golden = include_str!("data/known-logins-1.txt");
    assert_eq!(KnownLogins::read(golden).expect("version 1").write(), golden);
    assert_eq!(KnownLogins::read(&golden.replace("logins 1", "logins 2")), Err(KnownLoginsError { line: 1 }));
    assert_eq!(KnownLogins::read(&golden[..golden.len() - 10]), Err(KnownLoginsError { line: 4 }));
}
