//! How gRPC clients authenticate: through the `authorization` metadata of every call, as in HTTP. Only for encrypted
//! connections.

use crate::credentials::Credentials;
use crate::guesses::Guess;
use crate::limits::LOGIN_BYTES_MAX;
use crate::login::{LoginError, Mechanism, Session, Verifiers};
use crate::plain;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::digest;
use std::fmt;
use std::net::IpAddr;

/// What a client has sent.
#[derive(Clone, PartialEq, Eq)]
pub enum Authorization {
    /// `Basic`: a user, whose name has no colon, and its password.
    Password {
        /// Who it wants to be.
        user: String,
        password: String,
    },
    /// `Bearer`: a token.
    Token(String),
}

impl fmt::Debug for Authorization {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Password { user, .. } => f.debug_struct("Password").field("user", user).finish_non_exhaustive(),
            Self::Token(_) => f.debug_struct("Token").finish_non_exhaustive(),
        }
    }
}

/// A hash under which a successful check can be cached. It does not reveal the password.
pub fn fingerprint(text: &str) -> [u8; digest::SHA256_OUTPUT_LEN] {
    digest::digest(&digest::SHA256, text.as_bytes()).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

impl Authorization {
    /// What a client sends to log in with a password.
    pub fn of_password(user: &str, password: &str) -> String {
        format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
    }

    /// Whether a listener with these mechanisms accepts this kind of credential. A token needs OAUTHBEARER; a password
    /// is accepted with any of the other mechanisms.
    pub fn is_accepted_by(text: &str, mechanisms: &[Mechanism]) -> bool {
        let is_token = text.get(..6).is_some_and(|scheme| scheme.eq_ignore_ascii_case("bearer"));
        mechanisms.iter().any(|mechanism| (*mechanism == Mechanism::OAuthBearer) == is_token)
    }

    /// Reads the metadata.
    pub fn read(text: &str) -> Result<Self, LoginError> {
        if text.len() > LOGIN_BYTES_MAX {
            return Err(LoginError::Length { bytes: text.len() });
        }
        let (scheme, rest) = text.split_once(' ').ok_or(LoginError::Malformed)?;
        if scheme.eq_ignore_ascii_case("bearer") {
            return Ok(Self::Token(rest.trim().to_owned()));
        }
        let decoded = STANDARD.decode(rest.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"));
        let pair = decoded.and_then(|bytes| String::from_utf8(bytes).ok()).ok_or(LoginError::Malformed)?;
        match pair.split_once(':') {
            Some((user, password)) if !user.is_empty() && !password.is_empty() => {
                Ok(Self::Password { user: user.to_owned(), password: password.to_owned() })
            }
            _ => Err(LoginError::Malformed),
        }
    }

    /// The password attempt that this represents, or `None` for a token. Consult [`crate::guesses`] before calling
    /// [`Self::check`].
    pub fn guess(&self, from: Option<IpAddr>, credentials: &Credentials) -> Option<Guess> {
        match self {
            Self::Password { user, password } => Some(Guess::new(user, Some(password), from, credentials)),
            Self::Token(_) => None,
        }
    }

    /// Verifies the password or token. Checking a password takes a few milliseconds, so cache the session for as long
    /// as the connection sends the same credentials.
    pub fn check(&self, with: Verifiers<'_>, now_ms: i64) -> Result<Session, LoginError> {
        match self {
            Self::Password { user, password } => plain::check(with.credentials, user, password),
            Self::Token(token) => Ok(with.tokens.ok_or(LoginError::NoIssuer)?.check(token, now_ms)?),
        }
    }
}
