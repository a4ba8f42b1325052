//! SCRAM (RFC 5802, RFC 7677) with SHA-256 and SHA-512: a login in which neither side learns the password, and each proves that it knows
//! it.
//!
//! As in Kafka, names and passwords are taken as their bytes in UTF-8, without the normalisation of RFC 4013, and there is no channel
//! binding.

mod client;
mod credential;
mod messages;
mod server;
#[cfg(test)]
mod tests;

pub use client::{AwaitingServerFinal, Client, ClientError};
pub use credential::{Credential, CredentialError, CredentialParts, CredentialVersion};
pub(crate) use server::Server;

use ring::{digest, hmac, pbkdf2};
use serde::{Deserialize, Serialize};
use std::num::NonZeroU32;

/// A hash with which SCRAM can be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ScramMechanism {
    Sha256 = 1,
    Sha512 = 2,
}

/// Random bytes for one login. Whoever makes them has to make them new each time.
pub type Nonce = [u8; 24];

impl ScramMechanism {
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// Its number in Kafka's messages.
    pub fn code(self) -> i8 {
        self as i8
    }

    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.code() == code)
    }

    /// Its name, as clients ask for it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    fn algorithm(self) -> hmac::Algorithm {
        match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        }
    }

    /// Bytes of a key.
    pub(crate) fn key_bytes(self) -> usize {
        self.algorithm().digest_algorithm().output_len()
    }

    fn hash(self, bytes: &[u8]) -> Vec<u8> {
        digest::digest(self.algorithm().digest_algorithm(), bytes).as_ref().to_vec()
    }

    fn sign(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.algorithm(), key), message).as_ref().to_vec()
    }

    /// SCRAM's `SaltedPassword`. Computing it takes a millisecond or more, which slows down guessing.
    fn salted(self, password: &str, salt: &[u8], iterations: NonZeroU32) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Self::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let mut salted = vec![0; self.key_bytes()];
        pbkdf2::derive(algorithm, iterations, salt, password.as_bytes(), &mut salted);
        salted
    }
}

/// Both have the same length.
fn xor(one: &[u8], other: &[u8]) -> Vec<u8> {
    one.iter().zip(other).map(|(a, b)| a ^ b).collect()
}
