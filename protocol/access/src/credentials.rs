//! The credentials of all users, and decoys for users that do not exist.
//!
//! Any client that starts a login is told the user's salt and iteration count. For an unknown user name both are
//! derived from a cluster secret, so that they are the same every time and on every broker, and look like those of a
//! real user.

use crate::limits::{DECOY_SALT_BYTES, ITERATIONS_MIN};
use crate::scram::{Credential, CredentialVersion, ScramMechanism};
use ring::hmac;
use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroU32;

/// Random bytes that all brokers of a cluster have, and nobody else.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret(pub Vec<u8>);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} secret bytes", self.0.len())
    }
}

/// The credentials of a cluster's users. A clone costs little.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Credentials {
    /// For each user at most one of each mechanism, in their order.
    users: RedBlackTreeMapSync<String, Vec<Credential>>,
    /// How many users have each profile.
    profiles: BTreeMap<CredentialProfile, usize>,
    /// Decoys are derived from it.
    secret: Secret,
}

/// The credential that decides a login.
pub(crate) struct Found {
    pub(crate) credential: Credential,
    /// False if `credential` is a decoy.
    pub(crate) is_known: bool,
}

/// The properties of a credential that a client can observe without knowing the password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct CredentialProfile {
    /// The mechanism that the client asks for. `None` for PLAIN, where the client can only observe how long the check
    /// takes.
    asked: Option<ScramMechanism>,
    mechanism: ScramMechanism,
    iterations: NonZeroU32,
    salt: SaltFormat,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SaltFormat {
    Bytes(usize),
    /// Kafka's Java tools use a random 130-bit number, written in base 36.
    Number,
}

const NUMBER_BITS: u32 = 130;
const DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";

impl SaltFormat {
    fn of(salt: &[u8]) -> Self {
        let is_number = (20..=26).contains(&salt.len()) && salt.iter().all(|byte| DIGITS.contains(byte));
        if is_number { Self::Number } else { Self::Bytes(salt.len()) }
    }
}

impl CredentialProfile {
    /// This text must not change between releases, because brokers of different versions have to derive the same
    /// decoys.
    fn text(&self) -> String {
        let Self { asked, mechanism, iterations, salt } = self;
        let salt = match salt {
            SaltFormat::Bytes(length) => length.to_string(),
            SaltFormat::Number => "number".to_owned(),
        };
        format!("look {} {} {iterations} {salt}", asked.map_or(0, ScramMechanism::code), mechanism.code())
    }
}

/// A number of [`NUMBER_BITS`] as text.
fn number(random: &[u8]) -> Vec<u8> {
    let mut number = random[..NUMBER_BITS.div_ceil(8) as usize].to_vec();
    number[0] &= 0xff >> (8 - NUMBER_BITS % 8);
    let mut digits = Vec::new();
    while number.iter().any(|byte| *byte > 0) {
        // One step of long division. The quotient replaces `number`.
        let mut rest = 0;
        for byte in &mut number {
            let dividend = rest * 256 + u32::from(*byte);
            *byte = (dividend / 36) as u8;
            rest = dividend % 36;
        }
        digits.push(DIGITS[rest as usize]);
    }
    digits.reverse();
    digits
}

fn profiles(credentials: &[Credential]) -> impl Iterator<Item = CredentialProfile> {
    let profile = |asked: Option<ScramMechanism>, credential: &Credential| {
        let (mechanism, iterations) = (credential.mechanism(), credential.iterations());
        let salt = asked.map_or(SaltFormat::Bytes(0), |_| SaltFormat::of(credential.salt()));
        CredentialProfile { asked, mechanism, iterations, salt }
    };
    let scram = credentials.iter().map(move |credential| profile(Some(credential.mechanism()), credential));
    scram.chain(credentials.first().map(|credential| profile(None, credential)))
}

impl Credentials {
    /// No credentials.
    pub fn new(secret: Secret) -> Self {
        Self { secret, ..Self::default() }
    }

    /// What decoys are derived from. Empty: nothing was chosen yet.
    pub fn secret(&self) -> &Secret {
        &self.secret
    }

    /// Chooses the secret. Do it before there are users, and not again.
    pub fn choose_secret(&mut self, secret: Secret) {
        self.secret = secret;
    }

    /// How many users there are.
    pub fn len(&self) -> usize {
        self.users.size()
    }

    pub fn is_empty(&self) -> bool {
        self.users.is_empty()
    }

    /// Sets a user's credential for a mechanism.
    pub fn set(&mut self, user: &str, credential: Credential) {
        self.change(user, credential.mechanism(), Some(credential));
    }

    /// Removes a user's credential for a mechanism. False: there was none.
    pub fn remove(&mut self, user: &str, mechanism: ScramMechanism) -> bool {
        self.change(user, mechanism, None)
    }

    /// A user's credentials, one for each mechanism.
    pub fn of(&self, user: &str) -> &[Credential] {
        self.users.get(user).map_or(&[], Vec::as_slice)
    }

    /// All users with their credentials.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &[Credential])> {
        self.users.iter().map(|(user, credentials)| (user.as_str(), credentials.as_slice()))
    }

    /// Whether a client that has logged in with this credential may go on. It may not once the user's password was changed.
    pub fn is_current(&self, user: &str, stamp: &CredentialVersion) -> bool {
        self.of(user).iter().any(|credential| stamp.is_of(credential))
    }

    /// A short hash of a text, which changes with the user's credentials and says nothing to somebody without the cluster's secret.
    pub(crate) fn fingerprint<const N: usize>(&self, user: &str, text: &str) -> [u8; N] {
        let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA512, &self.secret.0));
        let keys = self.of(user).iter().map(|credential| credential.keys()[0]);
        for part in [b"fingerprint".as_slice(), user.as_bytes(), text.as_bytes()].into_iter().chain(keys) {
            context.update(&(part.len() as u64).to_be_bytes());
            context.update(part);
        }
        context.sign().as_ref()[..N].try_into().expect("a slice of N bytes fits an array of N bytes")
    }

    /// What decides a login with SCRAM.
    pub(crate) fn for_scram(&self, user: &str, mechanism: ScramMechanism) -> Found {
        self.known_or_decoy(user, Some(mechanism))
    }

    /// What decides a login with a plain password.
    pub(crate) fn for_password(&self, user: &str) -> Found {
        self.known_or_decoy(user, None)
    }

    fn change(&mut self, user: &str, mechanism: ScramMechanism, new: Option<Credential>) -> bool {
        let mut credentials = self.of(user).to_vec();
        self.users.remove_mut(user);
        for profile in profiles(&credentials) {
            let count = self.profiles.entry(profile).or_default();
            *count = count.saturating_sub(1);
        }
        let before = credentials.len();
        credentials.retain(|credential| credential.mechanism() != mechanism);
        let was_there = credentials.len() < before;
        credentials.extend(new);
        credentials.sort_by_key(Credential::mechanism);
        profiles(&credentials).for_each(|profile| *self.profiles.entry(profile).or_default() += 1);
        self.profiles.retain(|_, count| *count > 0);
        if !credentials.is_empty() {
            self.users.insert_mut(user.to_owned(), credentials);
        }
        was_there
    }

    /// The decoy is always computed, so that known and unknown users take the same time.
    fn known_or_decoy(&self, user: &str, asked: Option<ScramMechanism>) -> Found {
        let decoy = self.decoy(user, asked);
        let known = self.of(user).iter().find(|credential| asked.is_none_or(|asked| asked == credential.mechanism()));
        let is_known = known.is_some();
        Found { credential: known.cloned().unwrap_or(decoy), is_known }
    }

    fn decoy(&self, user: &str, asked: Option<ScramMechanism>) -> Credential {
        // Rendezvous hashing chooses the profile, so a user with a new profile changes only the few decoys for which that profile ranks
        // first.
        let profiles = self.profiles.keys().filter(|profile| profile.asked == asked);
        let profile = profiles.max_by_key(|profile| self.random(user, &profile.text()));
        let profile = profile.copied().unwrap_or_else(|| CredentialProfile {
            asked,
            mechanism: asked.unwrap_or(ScramMechanism::Sha256),
            iterations: NonZeroU32::new(ITERATIONS_MIN).expect("ITERATIONS_MIN is not zero"),
            salt: SaltFormat::Bytes(DECOY_SALT_BYTES),
        });
        let name = profile.mechanism.name();
        let salt = match profile.salt {
            SaltFormat::Number => number(&self.random(user, &format!("salt {name}"))),
            SaltFormat::Bytes(length) => {
                let blocks = (0..).flat_map(|block| self.random(user, &format!("salt {name} {block}")));
                blocks.take(length).collect()
            }
        };
        let stored_key = self.random(user, &format!("key {name}"))[..profile.mechanism.key_bytes()].to_vec();
        Credential::decoy(profile.mechanism, profile.iterations, salt, stored_key)
    }

    /// 64 bytes that only the cluster can know, the same each time.
    fn random(&self, user: &str, purpose: &str) -> Vec<u8> {
        let key = hmac::Key::new(hmac::HMAC_SHA512, &self.secret.0);
        hmac::sign(&key, format!("{purpose}\0{user}").as_bytes()).as_ref().to_vec()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_salt_like_those_of_kafkas_tools_is_a_number_in_letters_and_digits() {
        assert_eq!(number(&[0; 17]), b"");
        let (mut one, mut last) = ([0; 17], [0xff; 17]);
        one[16] = 37;
        assert_eq!(number(&one), b"11");
        assert_eq!(number(&last), b"1omfro7zwmumr3umxudzyj6scf", "two to the power of 130, less one");
        last[0] = 3;
        assert_eq!(number(&last), number(&[0xff; 17]));
        assert_eq!(SaltFormat::of(&number(&last)), SaltFormat::Number);
        assert_eq!(SaltFormat::of(&[b'a'; 19]), SaltFormat::Bytes(19));
    }
}
