//! What is stored of a user's password. It proves that a client knows the password, and does not give it away.

use super::ScramMechanism;
use crate::limits::{ITERATIONS_MAX, ITERATIONS_MIN, SALT_BYTES_MAX};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::num::NonZeroU32;
use std::sync::Arc;
use subtle::ConstantTimeEq;

/// What the cluster keeps of a password for one mechanism.
///
/// Whoever has it can pretend to be the cluster, and can try passwords. So it is never shown, logged, or sent to clients.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential {
    mechanism: ScramMechanism,
    iterations: NonZeroU32,
    salt: Vec<u8>,
    stored_key: Vec<u8>,
    server_key: Vec<u8>,
}

/// The fields of a [`Credential`], for writing it to the metadata log and reading it back. Nothing is checked on the way in:
/// [`crate::Access::check`] does that before a credential is used.
pub struct CredentialParts {
    /// The hash that the keys were derived with.
    pub mechanism: ScramMechanism,
    /// How often the password was hashed.
    pub iterations: NonZeroU32,
    /// What the password was hashed with.
    pub salt: Vec<u8>,
    /// `StoredKey` of RFC 5802, which verifies a client's proof.
    pub stored_key: Vec<u8>,
    /// `ServerKey` of RFC 5802, which signs the server's answer.
    pub server_key: Vec<u8>,
}

impl From<Credential> for CredentialParts {
    fn from(Credential { mechanism, iterations, salt, stored_key, server_key }: Credential) -> Self {
        Self { mechanism, iterations, salt, stored_key, server_key }
    }
}

impl From<CredentialParts> for Credential {
    fn from(CredentialParts { mechanism, iterations, salt, stored_key, server_key }: CredentialParts) -> Self {
        Self { mechanism, iterations, salt, stored_key, server_key }
    }
}

/// Identifies the credential with which a client has logged in, so that a change of password can end its session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CredentialVersion(Arc<Credential>);

impl CredentialVersion {
    /// Whether this is the credential.
    pub(crate) fn is_of(&self, credential: &Credential) -> bool {
        *self.0 == *credential
    }
}

/// Why a credential is not taken.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CredentialError {
    /// Too few iterations make the password easy to guess, and too many cost the cluster too much.
    #[error("{iterations} iterations, allowed are {ITERATIONS_MIN} to {ITERATIONS_MAX}")]
    Iterations { iterations: i64 },
    /// The salt is missing or too long.
    #[error("a salt of {bytes} bytes, allowed are 1 to {SALT_BYTES_MAX}")]
    Salt { bytes: usize },
    /// A key belongs to another mechanism.
    #[error("the key has {bytes} bytes, but {} needs {}", mechanism.name(), mechanism.key_bytes())]
    Key {
        bytes: usize,
        /// The mechanism that it was given for.
        mechanism: ScramMechanism,
    },
    /// A password without a character would protect nothing.
    #[error("the password is empty")]
    Empty,
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (mechanism, iterations) = (self.mechanism, self.iterations);
        f.debug_struct("Credential")
            .field("mechanism", &mechanism)
            .field("iterations", &iterations)
            .finish_non_exhaustive()
    }
}

fn check(iterations: i64, salt: &[u8]) -> Result<NonZeroU32, CredentialError> {
    if salt.is_empty() || salt.len() > SALT_BYTES_MAX {
        return Err(CredentialError::Salt { bytes: salt.len() });
    }
    let allowed = u32::try_from(iterations).ok().filter(|count| (ITERATIONS_MIN..=ITERATIONS_MAX).contains(count));
    allowed.and_then(NonZeroU32::new).ok_or(CredentialError::Iterations { iterations })
}

impl Credential {
    /// Rebuilds and validates a credential from its stored parts.
    pub fn stored(
        mechanism: ScramMechanism,
        iterations: i64,
        salt: Vec<u8>,
        [stored_key, server_key]: [Vec<u8>; 2],
    ) -> Result<Self, CredentialError> {
        let iterations = check(iterations, &salt)?;
        let credential = Self { mechanism, iterations, salt, stored_key, server_key };
        credential.check().map(|()| credential)
    }

    /// Refuses one whose parts do not belong together.
    pub(crate) fn check(&self) -> Result<(), CredentialError> {
        check(self.iterations.get().into(), &self.salt)?;
        let mechanism = self.mechanism;
        let wrong = self.keys().map(<[u8]>::len).into_iter().find(|bytes| *bytes != mechanism.key_bytes());
        wrong.map_or(Ok(()), |bytes| Err(CredentialError::Key { bytes, mechanism }))
    }

    /// For a password that its client has salted, as Kafka's clients do when they change one.
    pub fn of_salted(
        mechanism: ScramMechanism,
        iterations: i64,
        salt: Vec<u8>,
        salted_password: &[u8],
    ) -> Result<Self, CredentialError> {
        if salted_password.len() != mechanism.key_bytes() {
            return Err(CredentialError::Key { bytes: salted_password.len(), mechanism });
        }
        let iterations = check(iterations, &salt)?;
        let stored_key = mechanism.hash(&mechanism.sign(salted_password, b"Client Key"));
        let server_key = mechanism.sign(salted_password, b"Server Key");
        Ok(Self { mechanism, iterations, salt, stored_key, server_key })
    }

    /// For a password. `salt`: random bytes that no other credential has.
    pub fn of_password(
        mechanism: ScramMechanism,
        iterations: i64,
        salt: Vec<u8>,
        password: &str,
    ) -> Result<Self, CredentialError> {
        if password.is_empty() {
            return Err(CredentialError::Empty);
        }
        let salted = mechanism.salted(password, &salt, check(iterations, &salt)?);
        Self::of_salted(mechanism, iterations, salt, &salted)
    }

    /// A decoy credential. No password matches it, since nobody knows a preimage of `stored_key`.
    pub(crate) fn decoy(mechanism: ScramMechanism, iterations: NonZeroU32, salt: Vec<u8>, stored_key: Vec<u8>) -> Self {
        Self { mechanism, iterations, salt, server_key: stored_key.clone(), stored_key }
    }

    /// The mechanism that it is for.
    pub fn mechanism(&self) -> ScramMechanism {
        self.mechanism
    }

    /// How often the password was hashed.
    pub fn iterations(&self) -> NonZeroU32 {
        self.iterations
    }

    /// What the password was hashed with. Every client that begins a login is told.
    pub fn salt(&self) -> &[u8] {
        &self.salt
    }

    /// What to store: the stored key and the server key.
    pub fn keys(&self) -> [&[u8]; 2] {
        [&self.stored_key, &self.server_key]
    }

    /// Verifies the client's proof that it knows the password, see RFC 5802, section 3. Runs in constant time.
    pub(crate) fn accepts_proof(&self, proof: &[u8], messages: &[u8]) -> bool {
        let signature = self.mechanism.sign(&self.stored_key, messages);
        let client_key = super::xor(&signature, proof);
        let is_key = self.mechanism.hash(&client_key).ct_eq(&self.stored_key);
        bool::from(is_key) && proof.len() == signature.len()
    }

    /// The server signature, which proves to the client that the cluster has its credential.
    pub(crate) fn signature(&self, messages: &[u8]) -> Vec<u8> {
        self.mechanism.sign(&self.server_key, messages)
    }

    /// Whether this is the password. Takes the same time for every password of this length.
    pub(crate) fn accepts_password(&self, password: &str) -> bool {
        let salted = self.mechanism.salted(password, &self.salt, self.iterations);
        let key = self.mechanism.hash(&self.mechanism.sign(&salted, b"Client Key"));
        key.ct_eq(&self.stored_key).into()
    }

    pub fn stamp(&self) -> CredentialVersion {
        CredentialVersion(Arc::new(self.clone()))
    }
}
