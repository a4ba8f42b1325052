//! The side of the client in a SCRAM login.

use super::messages::{ServerFirst, encoded, escaped};
use super::{Nonce, ScramMechanism, xor};
use crate::limits::{CLIENT_ITERATIONS_MAX, ITERATIONS_MIN};
use std::fmt;
use std::num::NonZeroU32;
use subtle::ConstantTimeEq;

/// A client that has begun to log in.
pub struct Client {
    mechanism: ScramMechanism,
    password: String,
    nonce: String,
    /// The first message without its header.
    first: String,
}

/// A client that has sent its proof.
pub struct AwaitingServerFinal {
    signature: Vec<u8>,
}

/// Why a client does not go on with a login.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// The server does not follow RFC 5802.
    #[error("the server's message is malformed")]
    Malformed,
    /// The server's nonce does not begin with the client's: somebody replays an old login.
    #[error("the server's nonce does not begin with the client's")]
    NonceMismatch,
    /// Too few iterations would let an eavesdropper guess the password. Too many would keep the client busy for a long
    /// time.
    #[error("the server asks for {iterations} iterations, allowed are {ITERATIONS_MIN} to {CLIENT_ITERATIONS_MAX}")]
    Iterations { iterations: i64 },
    /// The server has refused the login.
    #[error("the server refuses the login: {reason}")]
    Refused { reason: String },
    /// The server does not know the password: it only pretends to be the cluster.
    #[error("the server cannot prove that it knows the password")]
    InvalidServerSignature,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("mechanism", &self.mechanism).finish_non_exhaustive()
    }
}

impl fmt::Debug for AwaitingServerFinal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Expecting").finish_non_exhaustive()
    }
}

impl Client {
    /// Begins a login. Returns the first message.
    pub fn begin(mechanism: ScramMechanism, user: &str, password: &str, nonce: &Nonce) -> (Self, Vec<u8>) {
        Self::with_nonce(mechanism, user, password, encoded(nonce))
    }

    pub(super) fn with_nonce(mechanism: ScramMechanism, user: &str, password: &str, nonce: String) -> (Self, Vec<u8>) {
        let first = format!("n={},r={nonce}", escaped(user));
        let message = format!("n,,{first}").into_bytes();
        (Self { mechanism, password: password.to_owned(), nonce, first }, message)
    }

    /// Answers the server-first message with the client's proof.
    pub fn prove(self, question: &[u8]) -> Result<(AwaitingServerFinal, Vec<u8>), ClientError> {
        let question = std::str::from_utf8(question).map_err(|_| ClientError::Malformed)?;
        if let Some(reason) = question.strip_prefix("e=") {
            return Err(ClientError::Refused { reason: reason.to_owned() });
        }
        let asked = ServerFirst::read(question).ok_or(ClientError::Malformed)?;
        if asked.nonce.strip_prefix(&self.nonce).is_none_or(str::is_empty) {
            return Err(ClientError::NonceMismatch);
        }
        let count = u32::try_from(asked.iterations).ok();
        let count = count.filter(|count| (ITERATIONS_MIN..=CLIENT_ITERATIONS_MAX).contains(count));
        let count = count.and_then(NonZeroU32::new).ok_or(ClientError::Iterations { iterations: asked.iterations })?;
        let salted = self.mechanism.salted(&self.password, &asked.salt, count);
        let client_key = self.mechanism.sign(&salted, b"Client Key");
        let without_proof = format!("c={},r={}", encoded(b"n,,"), asked.nonce);
        let messages = format!("{},{question},{without_proof}", self.first);
        let signature = self.mechanism.sign(&self.mechanism.hash(&client_key), messages.as_bytes());
        let message = format!("{without_proof},p={}", encoded(&xor(&client_key, &signature)));
        let server_key = self.mechanism.sign(&salted, b"Server Key");
        let signature = self.mechanism.sign(&server_key, messages.as_bytes());
        Ok((AwaitingServerFinal { signature }, message.into_bytes()))
    }
}

impl AwaitingServerFinal {
    /// Verifies the server-final message. Until then the server is not authenticated.
    pub fn check(&self, answer: &[u8]) -> Result<(), ClientError> {
        let answer = std::str::from_utf8(answer).map_err(|_| ClientError::Malformed)?;
        if let Some(reason) = answer.strip_prefix("e=") {
            return Err(ClientError::Refused { reason: reason.to_owned() });
        }
        let signature = answer.strip_prefix("v=").and_then(|text| text.split(',').next());
        let signature = signature.and_then(super::messages::decoded).ok_or(ClientError::Malformed)?;
        if bool::from(signature.ct_eq(&self.signature)) { Ok(()) } else { Err(ClientError::InvalidServerSignature) }
    }
}
