//! The side of the cluster in a SCRAM login.

use super::messages::{ClientFinal, ClientFirst, ServerFirst, encoded};
use super::{Credential, Nonce, ScramMechanism};
use crate::credentials::{Credentials, Found};
use crate::login::LoginError;

/// A client that was asked for its proof.
#[derive(Debug)]
pub(crate) struct Server {
    user: String,
    /// The user's, or one that no proof fits.
    credential: Credential,
    is_known: bool,
    /// The header of the client's first message.
    header: String,
    /// Both nonces.
    nonce: String,
    /// The two messages so far, which the proof covers.
    messages: String,
}

fn text(message: &[u8]) -> Result<&str, LoginError> {
    std::str::from_utf8(message).map_err(|_| LoginError::Malformed)
}

impl Server {
    /// Reads the client-first message. Returns the server-first message, which does not reveal whether the user exists.
    pub(crate) fn begin(
        mechanism: ScramMechanism,
        message: &[u8],
        credentials: &Credentials,
        nonce: &Nonce,
    ) -> Result<(Self, Vec<u8>), LoginError> {
        Self::ask(mechanism, message, credentials, &encoded(nonce))
    }

    pub(super) fn ask(
        mechanism: ScramMechanism,
        message: &[u8],
        credentials: &Credentials,
        nonce: &str,
    ) -> Result<(Self, Vec<u8>), LoginError> {
        let first = ClientFirst::read(text(message)?).ok_or(LoginError::Malformed)?;
        if first.is_token {
            return Err(LoginError::DelegationToken);
        }
        if first.authorization_id.as_ref().is_some_and(|other| *other != first.user) {
            return Err(LoginError::AnotherUser);
        }
        let Found { credential, is_known } = credentials.for_scram(&first.user, mechanism);
        let nonce = format!("{}{nonce}", first.nonce);
        let iterations = credential.iterations().get().into();
        let question = ServerFirst { nonce: &nonce, salt: credential.salt().to_vec(), iterations }.write();
        let messages = format!("{},{question}", first.bare);
        let server = Self { user: first.user, credential, is_known, header: first.header.to_owned(), nonce, messages };
        Ok((server, question.into_bytes()))
    }

    /// As whom the client wants to log in.
    pub(crate) fn user(&self) -> &str {
        &self.user
    }

    /// Checks the client's proof. Returns the user with its credential, and the proof that the cluster knows the password, too.
    pub(crate) fn finish(self, message: &[u8]) -> Result<(String, Credential, Vec<u8>), LoginError> {
        let last = ClientFinal::read(text(message)?).ok_or(LoginError::Malformed)?;
        // Only the suffix is compared, because librdkafka before 2.6.1 repeats its own nonce in front of the combined
        // nonce.
        if last.header != self.header.as_bytes() || !last.nonce.ends_with(&self.nonce) {
            return Err(LoginError::Malformed);
        }
        let messages = format!("{},{}", self.messages, last.without_proof);
        let is_proved = self.credential.accepts_proof(&last.proof, messages.as_bytes());
        if !(is_proved & self.is_known) {
            return Err(LoginError::Password);
        }
        let signature = format!("v={}", encoded(&self.credential.signature(messages.as_bytes())));
        Ok((self.user, self.credential, signature.into_bytes()))
    }
}
