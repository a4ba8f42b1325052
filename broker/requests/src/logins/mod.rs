//! Logins of clients over either protocol. The rules are in the crate `access`; this adds the time, random bytes, and
//! threads for hashes that take long.

pub mod keys;
pub mod known;
#[cfg(test)]
mod tests;

use access::authorization::{Authorization, fingerprint};
use access::guesses::{Admission, Guess};
use access::login::{Login, LoginError, Mechanism, Session, Step, Verifiers};
use access::names::{MappingRules, subject};
use access::scram::Nonce;
use access::{Principal, TokenError};
use bytes::Bytes;
use parking_lot::Mutex;
use protocol::ids::Millis;
use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout};
use transport::connections::source;
use transport::peer::Peer;
use transport::{clock, machine};

use crate::audit::Audit;
use crate::caller::ANONYMOUS;
use crate::limits::{LOGIN_CHECK_MS, LOGIN_REFUSALS_LOGGED_MAX, LOGIN_REFUSALS_PERIOD_MS, LOGINS_REMEMBERED_MAX};
use broker_engine::metadata::images::Images;
use keys::Issuer;
use known::LoginHistory;

/// How clients of one listener may log in.
#[derive(Debug, Clone, Default)]
pub struct Authentication {
    /// Whoever does not log in is served as `User:ANONYMOUS`.
    pub anonymous: bool,
    /// The certificate of the connection names the user, by these rules.
    pub certificates: Option<MappingRules>,
    /// The enabled SASL mechanisms.
    pub mechanisms: Vec<Mechanism>,
}

/// A listener for applications, as far as logins depend on it. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct LoginPolicy {
    /// The listener's name. None for the first listener.
    pub name: Option<Arc<str>>,
    pub authentication: Arc<Authentication>,
}

/// Checks the logins of all clients of this broker. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Logins(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    images: Arc<Images>,
    issuer: Issuer,
    /// The longest time until a client has to log in again, ms. None: as long as it likes.
    longest_ms: Option<i64>,
    memory: Arc<LoginHistory>,
    /// When the broker started, in ms since 1970 and by a clock that never goes back.
    started: (Millis, Instant),
    /// One permit for each password that may be checked at a time.
    places: Arc<Semaphore>,
    /// Sessions of gRPC clients, by what they send with each call.
    remembered: Mutex<HashMap<[u8; 32], Arc<Session>>>,
    logged: Mutex<Logged>,
    audit: Audit,
}

/// The refusals that were logged in the current period.
#[derive(Debug, Default)]
struct Logged {
    period: Millis,
    refusals: HashSet<(Option<IpAddr>, String)>,
}

impl Logged {
    /// Whether to log a refusal: each once in a period, and only so many.
    fn is_new(&mut self, from: Option<IpAddr>, why: &str, now: Millis) -> bool {
        if self.period != now / LOGIN_REFUSALS_PERIOD_MS {
            *self = Self { period: now / LOGIN_REFUSALS_PERIOD_MS, refusals: HashSet::new() };
        }
        self.refusals.len() < LOGIN_REFUSALS_LOGGED_MAX && self.refusals.insert((from, why.to_owned()))
    }
}

impl Inner {
    /// The clock for throttling password attempts, ms. It never goes back.
    fn now(&self) -> Millis {
        self.started.0 + u64::try_from(self.started.1.elapsed().as_millis()).unwrap_or(0)
    }

    /// Calls `check` with the current users and keys.
    fn verify<T>(&self, check: impl FnOnce(Verifiers<'_>, i64) -> T) -> T {
        let (image, tokens) = (self.images.load(), self.issuer.rules());
        check(Verifiers { credentials: &image.access.credentials, tokens: tokens.as_deref() }, clock::wall_ms())
    }

    fn step(&self, login: &mut Login, message: &[u8]) -> Result<Step, LoginError> {
        let nonce: Nonce = machine::secret_bytes();
        self.verify(|with, now_ms| login.step(message, with, now_ms, &nonce))
    }

    /// The session of a gRPC client whose credentials have been checked before, if it is still valid.
    fn remembered(&self, key: &[u8; 32]) -> Option<Arc<Session>> {
        let session = self.remembered.lock().get(key).cloned()?;
        session.is_valid(&self.images.load().access.credentials, clock::wall_ms()).then_some(session)
    }

    /// Checks the credentials of a gRPC client, unless that has been done before.
    fn session(&self, key: [u8; 32], authorization: &Authorization) -> Result<Arc<Session>, LoginError> {
        if let Some(session) = self.remembered(&key) {
            return Ok(session);
        }
        let session = Arc::new(self.verify(|with, now_ms| authorization.check(with, now_ms))?);
        let mut remembered = self.remembered.lock();
        if remembered.len() >= LOGINS_REMEMBERED_MAX {
            remembered.clear();
        }
        remembered.insert(key, Arc::clone(&session));
        Ok(session)
    }
}

/// Whether a client has to log in again, because its token has expired or the user's password has changed. Its streams
/// are then closed, so that it reopens them with its current credentials.
pub fn login_has_ended(session: &Session, images: &Images) -> bool {
    let now_ms = clock::wall_ms();
    session.is_expired(now_ms) || !session.is_valid(&images.load().access.credentials, now_ms)
}

/// Returns once [`login_has_ended`].
pub async fn login_ends(session: Arc<Session>, images: Arc<Images>) {
    let mut applied = images.subscribe();
    while !login_has_ended(&session, &images) {
        let left_ms = session.expires_ms.map_or(i64::MAX, |at| at.saturating_sub(clock::wall_ms()));
        let patience = Duration::from_millis(u64::try_from(left_ms).unwrap_or(0).min(LOGIN_CHECK_MS));
        if let Ok(Err(_)) = timeout(patience, applied.changed()).await {
            return;
        }
    }
}

/// The message for every failed login, whether or not the user exists. The only leak is how soon attempts are
/// throttled, which reveals whether the user has logged in from the client's own address before.
pub const REFUSAL: &str = "authentication failed: the credentials are invalid";

impl Logins {
    pub fn new(
        images: Arc<Images>,
        issuer: Issuer,
        memory: Arc<LoginHistory>,
        longest_ms: Option<i64>,
        audit: Audit,
    ) -> Self {
        let places = Arc::new(Semaphore::new(std::thread::available_parallelism().map_or(1, usize::from)));
        let started = (u64::try_from(clock::wall_ms()).unwrap_or(0), Instant::now());
        let (remembered, logged) = (Mutex::default(), Mutex::default());
        Self(Arc::new(Inner { images, issuer, longest_ms, memory, started, places, remembered, logged, audit }))
    }

    /// Tells the operator why a login has failed. The client learns only that it has.
    fn report(&self, from: Option<SocketAddr>, why: &str) {
        let address = from.map(|from| from.ip());
        if self.0.logged.lock().is_new(address, why, self.0.now()) {
            tracing::warn!(client = address.map(tracing::field::display), reason = why, "a login is refused");
        }
        self.0.audit.login_failed(from, why);
    }

    pub fn audit(&self) -> &Audit {
        &self.0.audit
    }

    /// The session that a new connection gets without SASL, from its certificate or as anonymous. None if it must log
    /// in.
    pub fn at_once(&self, policy: &LoginPolicy, peer: &Peer) -> Option<Arc<Session>> {
        let Authentication { anonymous, certificates, .. } = &*policy.authentication;
        let name = certificates.as_ref().zip(peer.subject.as_deref()).map(|(rules, der)| named(rules, der));
        match name {
            Some(Ok(user)) => Some(Arc::new(Session::without_login(user))),
            Some(Err(error)) => {
                self.report(peer.address, &error);
                None
            }
            None => anonymous.then(|| Arc::clone(&ANONYMOUS)),
        }
    }

    /// Whether this broker has the users' credentials. One that has just started does not, and must not reject
    /// passwords as wrong.
    fn is_ready(&self) -> bool {
        self.0.images.load().cluster.is_formed()
    }

    /// Handles one SASL message. A password check may be delayed after earlier failures.
    pub async fn step(
        &self,
        mut login: Login,
        message: Bytes,
        from: Option<SocketAddr>,
    ) -> Result<(Login, Step), LoginError> {
        if !self.is_ready() {
            return Err(LoginError::Unavailable);
        }
        let was_reported = login.token_error().is_some();
        let guess = login.guess(&message, from.map(|from| source(from.ip())), &self.0.images.load().access.credentials);
        let outcome = match guess {
            Some(guess) => {
                self.guess(guess, move |inner| inner.step(&mut login, &message).map(|step| (login, step))).await
            }
            None if login.expects_token() => self.token_step(&message).await,
            None => self.0.step(&mut login, &message).map(|step| (login, step)),
        };
        let refused = match &outcome {
            // Report a refused token now, because not every client sends the message that acknowledges the refusal.
            Ok((login, _)) => login.token_error().cloned().map(LoginError::Token),
            Err(refused) => Some(refused.clone()),
        };
        if let Some(refused) = refused.filter(|_| !was_reported) {
            self.report(from, &refused.to_string());
        }
        outcome
    }

    /// The first message of OAUTHBEARER.
    async fn token_step(&self, message: &[u8]) -> Result<(Login, Step), LoginError> {
        let attempt = || {
            let mut login = Login::new(Mechanism::OAuthBearer);
            self.0.step(&mut login, message).map(|step| (login, step))
        };
        let outcome = attempt();
        let error = outcome.as_ref().ok().and_then(|(login, _)| login.token_error());
        if self.has_new_keys_for(error).await? { attempt() } else { outcome }
    }

    /// Reads the issuer's keys again if a token could need that, and says whether to check it once more.
    async fn has_new_keys_for(&self, error: Option<&TokenError>) -> Result<bool, LoginError> {
        if !error.is_some_and(TokenError::may_need_new_keys) {
            return Ok(false);
        }
        match self.0.issuer.reload().await {
            // The token may be valid, and many clients stop retrying once they are told that it is invalid.
            false if error == Some(&TokenError::NoKey) => Err(LoginError::NoIssuer),
            is_read => Ok(is_read),
        }
    }

    /// Checks what a gRPC client sends with a call.
    pub async fn check(&self, text: &str, peer: &Peer) -> Result<Arc<Session>, LoginError> {
        if !self.is_ready() {
            return Err(LoginError::Unavailable);
        }
        let key = fingerprint(text);
        // Use the cache only on a connection that has already logged in with these credentials. Elsewhere, the quick
        // answer would let an attacker bypass the throttle on password guesses.
        if peer.has_logged_in_with(key)
            && let Some(session) = self.0.remembered(&key)
        {
            return Ok(session);
        }
        let outcome = self.check_new(key, text, peer.address).await;
        match &outcome {
            Ok(_) => peer.logged_in_with(key),
            Err(refused) => self.report(peer.address, &refused.to_string()),
        }
        outcome
    }

    async fn check_new(&self, key: [u8; 32], text: &str, from: Option<SocketAddr>) -> Result<Arc<Session>, LoginError> {
        let authorization = Authorization::read(text)?;
        let guess = authorization.guess(from.map(|from| source(from.ip())), &self.0.images.load().access.credentials);
        if let Some(guess) = guess {
            return self.guess(guess, move |inner| inner.session(key, &authorization)).await;
        }
        let outcome = self.0.session(key, &authorization);
        let error = if let Err(LoginError::Token(error)) = &outcome { Some(error) } else { None };
        if self.has_new_keys_for(error).await? { self.0.session(key, &authorization) } else { outcome }
    }

    /// Waits for the throttle, checks a password on another thread, and records whether it was right.
    async fn guess<T: Send + 'static>(
        &self,
        guess: Guess,
        check: impl FnOnce(&Inner) -> Result<T, LoginError> + Send + 'static,
    ) -> Result<T, LoginError> {
        // Take a permit first. Otherwise any number of guesses could be admitted before the first one has failed.
        let mut place = self.place().await?;
        let admission = self.0.memory.guesses.lock().admit(guess, self.0.now());
        let turn = match admission {
            Admission::Check(turn) => turn,
            Admission::Wrong => return Err(LoginError::Password),
            Admission::Busy => return Err(LoginError::TooManyGuesses),
        };
        if turn.wait_ms > 0 {
            drop(place);
            sleep(Duration::from_millis(turn.wait_ms)).await;
            place = self.place().await?;
        }
        let inner = Arc::clone(&self.0);
        // The outcome is noted on that thread, so that it counts even if the client hangs up.
        let checking = machine::blocking(move || {
            let outcome = check(&inner);
            let delay_ms = inner.memory.guesses.lock().checked(turn, outcome.is_ok(), inner.now());
            drop(place);
            (outcome, delay_ms)
        });
        let (outcome, delay_ms) = checking.await.map_err(|_| LoginError::Unavailable)?;
        self.0.memory.checked.notify_one();
        if delay_ms > 0 {
            sleep(Duration::from_millis(delay_ms)).await;
        }
        outcome
    }

    async fn place(&self) -> Result<OwnedSemaphorePermit, LoginError> {
        Arc::clone(&self.0.places).acquire_owned().await.map_err(|_| LoginError::Unavailable)
    }

    /// In what time a client has to log in again, ms. 0: never.
    pub fn lifetime_ms(&self, session: &Session) -> i64 {
        session.lifetime_ms(clock::wall_ms(), self.0.longest_ms).unwrap_or(0)
    }
}

/// The user whom the subject of a certificate stands for, or why there is none.
fn named(rules: &MappingRules, der: &[u8]) -> Result<Principal, String> {
    let subject = subject(der).map_err(|error| error.to_string())?;
    rules.user(&subject).map_err(|error| error.to_string())
}
