//! The state machine of one SASL login: it takes the client's messages and returns the answers, until the client is
//! authenticated or refused.

use crate::credentials::Credentials;
use crate::guesses::Guess;
use crate::limits::{CLOCK_SKEW_MS, LOGIN_BYTES_MAX};
use crate::plain::{self, Plain};
use crate::principal::Principal;
use crate::scram::{CredentialVersion, Nonce, ScramMechanism, Server};
use crate::tokens::{TokenError, TokenRules, bearer};
use std::net::IpAddr;

/// How a client logs in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mechanism {
    /// The client sends its password. Only for encrypted connections.
    Plain,
    /// It proves that it knows its password.
    Scram(ScramMechanism),
    /// It sends a token that somebody else has signed.
    OAuthBearer,
}

impl Mechanism {
    pub const ALL: [Self; 4] =
        [Self::Plain, Self::Scram(ScramMechanism::Sha256), Self::Scram(ScramMechanism::Sha512), Self::OAuthBearer];

    /// Its name, as clients ask for it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(mechanism) => mechanism.name(),
            Self::OAuthBearer => "OAUTHBEARER",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.name() == name)
    }
}

/// Why a login fails. This is for operators: clients are told that it has failed, and nothing else.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    /// The client does not follow the mechanism's rules.
    #[error("the client's message does not have the format that its SASL mechanism requires")]
    Malformed,
    #[error("the login message has {bytes} bytes, at most {LOGIN_BYTES_MAX} are allowed")]
    Length { bytes: usize },
    /// The client must not learn whether the user or the password was wrong.
    #[error("unknown user or wrong password")]
    Password,
    /// The client has a delegation token. There are none.
    #[error("delegation tokens are not supported")]
    DelegationToken,
    /// The client logs in as one user and wants to be another.
    #[error("a client may act only as the user that it logs in as")]
    AnotherUser,
    #[error("the token is refused: {0}")]
    Token(#[from] TokenError),
    /// There are no keys to check a token with.
    #[error("the keys of the issuer of tokens (oauth.keys) could not be read")]
    NoIssuer,
    /// Nothing was checked: too many logins are waiting for their turn.
    #[error("too many wrong passwords have come from this address or for this user, so this one was not checked")]
    TooManyGuesses,
    /// Nothing was checked: this broker does not know the users yet, or is stopping.
    #[error("the login cannot be checked now")]
    Unavailable,
    /// The client goes on after its login has ended.
    #[error("the client sent another message after its login had finished")]
    Finished,
}

impl LoginError {
    /// Whether the client's credentials may be good. It should try again, and must not be told that they are wrong.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::NoIssuer | Self::TooManyGuesses | Self::Unavailable)
    }
}

/// What logins are checked against.
#[derive(Debug, Clone, Copy)]
pub struct Verifiers<'a> {
    /// Users with passwords.
    pub credentials: &'a Credentials,
    /// The rules for OAuth tokens. None: no token is accepted.
    pub tokens: Option<&'a TokenRules>,
}

/// A client that has logged in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Session {
    /// Who it is.
    pub principal: Principal,
    /// The credential that it has used. The session ends when the user's password changes ([`Credentials::is_current`]).
    pub stamp: Option<CredentialVersion>,
    /// When its token expires, ms since 1970.
    pub expires_ms: Option<i64>,
}

impl Session {
    /// The session of a client that needs no login, or that is identified by its certificate.
    pub fn without_login(principal: Principal) -> Self {
        Self { principal, stamp: None, expires_ms: None }
    }

    /// Whether the client may go on: its token has not expired, and its password is still the user's.
    pub fn is_valid(&self, credentials: &Credentials, now_ms: i64) -> bool {
        let is_current = |stamp: &CredentialVersion| credentials.is_current(self.principal.name(), stamp);
        // A token stays valid for the allowed clock skew after it expires.
        self.expires_ms.is_none_or(|expires| now_ms < expires.saturating_add(CLOCK_SKEW_MS))
            && self.stamp.as_ref().is_none_or(is_current)
    }

    /// Whether its token has expired, though it is still accepted for a moment.
    pub fn is_expired(&self, now_ms: i64) -> bool {
        self.expires_ms.is_some_and(|expires| now_ms >= expires)
    }

    /// The time within which the client must re-authenticate, in ms, or `None` if it never has to. `longest_ms` is the
    /// operator's limit.
    pub fn lifetime_ms(&self, now_ms: i64, longest_ms: Option<i64>) -> Option<i64> {
        let left = self.expires_ms.map(|expires| expires.saturating_sub(now_ms).max(1));
        left.into_iter().chain(longest_ms).min()
    }

    /// Whether a connection may re-authenticate from the earlier session to this one. The user must stay the same.
    pub fn continues(&self, earlier: &Self) -> bool {
        self.principal == earlier.principal
    }
}

/// What follows a client's message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Send this. The login goes on.
    Answer(Vec<u8>),
    /// The client is known. Send it this.
    Done(Session, Vec<u8>),
}

/// A login that is under way.
#[derive(Debug)]
pub struct Login(State);

#[derive(Debug)]
enum State {
    AwaitingFirstMessage(Mechanism),
    /// The client was asked to prove that it knows its password.
    AwaitingProof(Box<Server>),
    /// The client was told that its token is refused, and has to confirm that.
    AwaitingErrorAck(TokenError),
    Finished,
}

impl Login {
    /// A login of a client that has chosen this mechanism.
    pub fn new(mechanism: Mechanism) -> Self {
        Self(State::AwaitingFirstMessage(mechanism))
    }

    /// The password attempt that this message makes, or `None` if the message does not test a password. Consult
    /// [`crate::guesses`] before calling [`Self::step`].
    pub fn guess(&self, message: &[u8], from: Option<IpAddr>, credentials: &Credentials) -> Option<Guess> {
        match &self.0 {
            State::AwaitingFirstMessage(Mechanism::Plain) => {
                Plain::read(message).ok().map(|plain| Guess::new(plain.user, Some(plain.password), from, credentials))
            }
            State::AwaitingProof(server) => Some(Guess::new(server.user(), None, from, credentials)),
            _ => None,
        }
    }

    /// Why the client's token was refused, while the client has yet to confirm that.
    pub fn token_error(&self) -> Option<&TokenError> {
        match &self.0 {
            State::AwaitingErrorAck(error) => Some(error),
            _ => None,
        }
    }

    /// Whether the next message has a token.
    pub fn expects_token(&self) -> bool {
        matches!(self.0, State::AwaitingFirstMessage(Mechanism::OAuthBearer))
    }

    /// Processes a client message. Checking a plain password takes a few milliseconds, so do not call this on a
    /// latency-sensitive thread. `nonce` must be fresh random bytes for each step.
    pub fn step(
        &mut self,
        message: &[u8],
        with: Verifiers<'_>,
        now_ms: i64,
        nonce: &Nonce,
    ) -> Result<Step, LoginError> {
        let state = std::mem::replace(&mut self.0, State::Finished);
        if message.len() > LOGIN_BYTES_MAX {
            return Err(LoginError::Length { bytes: message.len() });
        }
        match state {
            State::AwaitingFirstMessage(Mechanism::Plain) => {
                let Plain { user, password } = Plain::read(message)?;
                Ok(Step::Done(plain::check(with.credentials, user, password)?, Vec::new()))
            }
            State::AwaitingFirstMessage(Mechanism::Scram(mechanism)) => {
                let (server, question) = Server::begin(mechanism, message, with.credentials, nonce)?;
                self.0 = State::AwaitingProof(Box::new(server));
                Ok(Step::Answer(question))
            }
            State::AwaitingProof(server) => {
                let (user, credential, signature) = server.finish(message)?;
                let session =
                    Session { principal: Principal::user(&user), stamp: Some(credential.stamp()), expires_ms: None };
                Ok(Step::Done(session, signature))
            }
            State::AwaitingFirstMessage(Mechanism::OAuthBearer) => {
                let presented = bearer::read(message)?;
                let session = with.tokens.ok_or(LoginError::NoIssuer)?.check(presented.token, now_ms);
                match session {
                    Ok(session) if presented.authorization_id.is_none_or(|user| user == session.principal.name()) => {
                        Ok(Step::Done(session, Vec::new()))
                    }
                    Ok(_) => Err(LoginError::AnotherUser),
                    Err(error) => {
                        self.0 = State::AwaitingErrorAck(error);
                        Ok(Step::Answer(bearer::REFUSAL.to_vec()))
                    }
                }
            }
            State::AwaitingErrorAck(error) => Err(error.into()),
            State::Finished => Err(LoginError::Finished),
        }
    }
}
