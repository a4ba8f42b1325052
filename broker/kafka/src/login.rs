//! Logins by SASL on one connection, as requests of Kafka's protocol, or in the older form as bare tokens.
//!
//! Until a client is known, it may only ask for versions and log in. Later it may log in again, as the same user.

use access::login::{Login, LoginError, Mechanism, Session, Step};
use access::permissions::Permission;
use bytes::{BufMut, Bytes, BytesMut};
use kafka::error::KafkaError;
use kafka::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse};
use kafka::wire::Secret;
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use transport::clock;
use transport::peer::Peer;

use crate::closed::Closed;
use crate::frames::Expected;
use crate::limits;
use crate::table::Row;
use broker_requests::logins::{LoginPolicy, Logins, REFUSAL};

/// The first version of SaslHandshake after which tokens come in requests of their own.
const REQUESTS_SINCE: i16 = 1;

#[derive(Debug)]
pub(crate) struct LoginState {
    logins: Logins,
    /// The SASL mechanisms that the listener offers on this connection.
    mechanisms: Vec<Mechanism>,
    address: Option<SocketAddr>,
    /// When the client must have logged in.
    until: Instant,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Who the client is, once that is known.
    session: Option<Arc<Session>>,
    login: Option<Login>,
    /// The client has logged in by SASL, and can no longer switch to another user.
    is_fixed: bool,
    /// The next frames are tokens without a header.
    is_bare: bool,
}

impl LoginState {
    pub(crate) fn new(logins: Logins, policy: &LoginPolicy, peer: &Peer) -> Self {
        let session = logins.at_once(policy, peer);
        let is_safe = |way: &&Mechanism| peer.is_private || matches!(way, Mechanism::Scram(_));
        let mechanisms = policy.authentication.mechanisms.iter().filter(is_safe).copied().collect();
        let state = Mutex::new(State { session, ..State::default() });
        let until = Instant::now() + Duration::from_millis(limits::LOGIN_MS_MAX);
        Self { logins, mechanisms, address: peer.address, until, state }
    }

    /// When the connection ends unless its client has logged in by then.
    pub(crate) fn until(&self) -> Option<Instant> {
        self.state.lock().session.is_none().then_some(self.until)
    }

    /// What may come next.
    pub(crate) fn expects(&self) -> Expected {
        let state = self.state.lock();
        let is_known = state.session.is_some();
        Expected {
            bytes_max: if is_known { usize::MAX } else { limits::LOGIN_REQUEST_BYTES_MAX },
            is_bare: state.is_bare,
        }
    }

    /// Who sends this request. Closes the connection of a client that would have to log in first.
    pub(crate) fn enter(&self, row: &Row) -> Result<Option<Arc<Session>>, Closed> {
        let session = self.state.lock().session.clone();
        match row.method.permission {
            Permission::Open => Ok(session),
            _ if session.is_none() => Err(Closed::NotLoggedIn { method: row.method.name }),
            _ => Ok(session),
        }
    }

    pub(crate) fn handshake(&self, version: i16, request: &SaslHandshakeRequest) -> SaslHandshakeResponse {
        let mechanisms = self.mechanisms.iter().map(|way| way.name().to_owned()).collect();
        let chosen = Mechanism::from_name(&request.mechanism).filter(|way| self.mechanisms.contains(way));
        let mut state = self.state.lock();
        state.login = chosen.map(Login::new);
        state.is_bare = chosen.is_some() && version < REQUESTS_SINCE;
        let error = if chosen.is_some() { KafkaError::None } else { KafkaError::UnsupportedSaslMechanism };
        SaslHandshakeResponse { error_code: error.code(), mechanisms }
    }

    /// Handles SaslAuthenticate. Also returns whether the connection stays open.
    pub(crate) async fn authenticate(
        &self,
        request: SaslAuthenticateRequest,
    ) -> Result<(SaslAuthenticateResponse, bool), Closed> {
        let refused = |error: KafkaError, text: &str| SaslAuthenticateResponse {
            error_code: error.code(),
            error_message: Some(text.to_owned()),
            ..Default::default()
        };
        let Some(login) = self.state.lock().login.take() else {
            return Ok((refused(KafkaError::IllegalSaslState, "SaslHandshake comes first"), false));
        };
        match self.step(login, request.auth_bytes.0).await {
            Ok((answer, session_lifetime_ms)) => {
                let auth_bytes = Secret(answer.into());
                Ok((SaslAuthenticateResponse { auth_bytes, session_lifetime_ms, ..Default::default() }, true))
            }
            // Close the connection instead of answering, because an error would tell the client that its password is
            // wrong.
            Err(refusal) if refusal.is_temporary() => Err(Closed::LoginFailed),
            Err(_) => Ok((refused(KafkaError::SaslAuthenticationFailed, REFUSAL), false)),
        }
    }

    /// Handles a SASL token without a request header. The only way to refuse one is to close the connection.
    pub(crate) async fn take_bare(&self, token: Bytes) -> Result<Bytes, Closed> {
        let login = self.state.lock().login.take().ok_or(Closed::LoginFailed)?;
        let (answer, _) = self.step(login, token).await.map_err(|_| Closed::LoginFailed)?;
        let mut framed = BytesMut::with_capacity(size_of::<i32>() + answer.len());
        framed.put_i32(i32::try_from(answer.len()).expect("answers are short"));
        framed.put_slice(&answer);
        Ok(framed.freeze())
    }

    /// Runs one SASL step. Returns the bytes to send, and the session's lifetime in ms.
    async fn step(&self, login: Login, token: Bytes) -> Result<(Vec<u8>, i64), LoginError> {
        let (login, step) = self.logins.step(login, token, self.address).await?;
        match step {
            Step::Answer(answer) => {
                self.state.lock().login = Some(login);
                Ok((answer, 0))
            }
            Step::Done(mut session, answer) => {
                let lifetime_ms = self.logins.lifetime_ms(&session);
                if lifetime_ms > 0 {
                    session.expires_ms = Some(clock::wall_ms() + lifetime_ms);
                }
                let mut state = self.state.lock();
                let earlier = state.session.as_ref().filter(|_| state.is_fixed);
                if earlier.is_some_and(|earlier| !session.continues(earlier)) {
                    return Err(LoginError::AnotherUser);
                }
                *state = State { session: Some(Arc::new(session)), is_fixed: true, ..State::default() };
                Ok((answer, lifetime_ms))
            }
        }
    }
}
