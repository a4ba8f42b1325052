//! The client's side of a SASL login: PLAIN, SCRAM and OAUTHBEARER. A second login on a connection takes the same steps as the first.
//!
//! Every login passes the gate in [`Peer`], and reports there how it has ended, even if it is dropped halfway.

use crate::channel::Channel;
use crate::config::{Issuer, Method, NO_KERBEROS, Secret};
use crate::errors::{code_name, quoted};
use crate::limits::{SESSION_MS_MIN, SESSION_USED_PERCENT, STEP, TOKEN_USED_PERCENT};
use crate::oauth;
use crate::peer::Peer;
use access::scram::{Client, ScramMechanism};
use kafka::error::KafkaError;
use kafka::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::Millis;
use transport::{clock, machine};

/// A login that is under way.
struct Attempt<'a> {
    peer: &'a Peer,
    secret: Secret,
    /// What to report when it is dropped. None: nothing was learned about the secret.
    outcome: Option<Result<(), ApiError>>,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if let Some(outcome) = self.outcome.take() {
            self.peer.login_ended(&self.secret, outcome, clock::now());
        }
    }
}

/// Logs in, if the peer has a login. Returns when to do so again, if the session has an end.
pub(crate) async fn log_in(peer: &Peer, channel: &mut Channel) -> Result<Option<Millis>, ApiError> {
    let Some(login) = &peer.config.login else { return Ok(None) };
    // Those that have waited for a login that succeeds go on together.
    let turn = if peer.is_proven() { None } else { Some(peer.first_login.lock().await) };
    let turn = turn.filter(|_| !peer.is_proven());
    peer.may_log_in(clock::now())?;
    let mut attempt = Attempt { peer, secret: peer.secret(), outcome: None };
    if turn.is_some() {
        attempt.outcome = Some(Err(channel.unreachable(format_args!("has not answered the login; {DELAYED}"))));
    }
    let outcome = run(peer, &login.method, &attempt.secret, channel).await;
    attempt.outcome = match &outcome {
        Ok(_) => Some(Ok(())),
        // A broker that dies during a login says nothing about a secret that has worked.
        Err(error) if error.code == ErrorCode::PeerUnreachable && turn.is_none() => None,
        Err(error) => Some(Err(error.clone())),
    };
    let lifetime_ms = u64::try_from(outcome?.session_lifetime_ms).ok().filter(|ms| *ms > 0);
    let used_ms = lifetime_ms.map(|ms| (ms / 100 * SESSION_USED_PERCENT).max(SESSION_MS_MIN));
    Ok(used_ms.map(|ms| clock::now().saturating_add(ms)))
}

const DELAYED: &str = "Seawall delays or drops logins after many wrong passwords";

/// Returns the server's last answer.
async fn run(
    peer: &Peer,
    method: &Method,
    secret: &Secret,
    channel: &mut Channel,
) -> Result<SaslAuthenticateResponse, ApiError> {
    handshake(peer, method, channel).await?;
    match method {
        Method::Plain { user } => step(peer, channel, format!("\0{user}\0{}", secret.0).into_bytes()).await,
        Method::Scram { user, mechanism } => scram(peer, channel, *mechanism, user, secret).await,
        Method::Token { issuer: None, extensions } => bearer(peer, channel, secret, extensions).await,
        Method::Token { issuer: Some(issuer), extensions } => {
            let token = issued(peer, issuer, secret).await?;
            let outcome = bearer(peer, channel, &token, extensions).await;
            if outcome.is_err() {
                *peer.token.lock().await = None;
            }
            outcome
        }
    }
}

async fn handshake(peer: &Peer, method: &Method, channel: &mut Channel) -> Result<(), ApiError> {
    let mechanism = method.mechanism().name();
    let answer = channel.call(&SaslHandshakeRequest { mechanism: mechanism.to_owned() }, STEP).await?;
    if answer.error_code == KafkaError::None.code() {
        return Ok(());
    }
    Err(match &answer.mechanisms[..] {
        [] => channel.refused(format_args!(
            "takes no {mechanism} or other SASL login on this listener; use another port, or remove the login from peer.{}.*",
            peer.name
        )),
        offered => channel.refused(format_args!("does not offer {mechanism}; {}", choose_from(peer, offered))),
    })
}

/// What to do about a listener with these mechanisms.
fn choose_from(peer: &Peer, offered: &[String]) -> String {
    match offered {
        [only] if only == "GSSAPI" => format!("it offers only GSSAPI: {NO_KERBEROS}"),
        _ => format!("it offers {}: set peer.{}.authentication and its keys", quoted(&offered.join(", ")), peer.name),
    }
}

/// Finds out whether a listener that has hung up on a client without a login wants one. None: it offers none, or does not say.
pub(crate) async fn missing_login(peer: &Peer, mut channel: Channel) -> Option<ApiError> {
    // A listener answers a mechanism that does not exist with those that it has.
    let answer = channel.call(&SaslHandshakeRequest { mechanism: String::new() }, STEP).await.ok()?;
    let advice = choose_from(peer, &answer.mechanisms);
    (!answer.mechanisms.is_empty())
        .then(|| channel.refused(format_args!("needs a login, and none is configured; {advice}")))
}

async fn step(peer: &Peer, channel: &mut Channel, message: Vec<u8>) -> Result<SaslAuthenticateResponse, ApiError> {
    let request = SaslAuthenticateRequest { auth_bytes: kafka::wire::Secret(message.into()) };
    let answer = channel.call(&request, STEP).await;
    let answer = answer.map_err(|error| ApiError { message: format!("{}; {DELAYED}", error.message), ..error })?;
    if answer.error_code == KafkaError::None.code() {
        return Ok(answer);
    }
    let said = answer.error_message.as_deref().map_or_else(|| code_name(answer.error_code), quoted);
    Err(match peer.config.login.as_ref().map(|login| &login.method) {
        Some(Method::Plain { user } | Method::Scram { user, .. }) => channel.refused(format_args!(
            "refused the login of {user}: wrong user or password ({said}); check peer.{0}.user and peer.{0}.password",
            peer.name
        )),
        _ => channel.refused(format_args!("refused the token ({said})")),
    })
}

async fn scram(
    peer: &Peer,
    channel: &mut Channel,
    mechanism: ScramMechanism,
    user: &str,
    password: &Secret,
) -> Result<SaslAuthenticateResponse, ApiError> {
    let (client, first) = Client::begin(mechanism, user, &password.0, &machine::secret_bytes());
    let question = step(peer, channel, first).await?.auth_bytes.0;
    // Hashing the password takes as long as the server asks for.
    let proved = machine::blocking(move || client.prove(&question)).await;
    let proved = proved.map_err(|_| channel.unreachable("was not logged in to, because this broker is stopping"))?;
    let (awaiting, proof) =
        proved.map_err(|error| channel.refused(format_args!("fails in the login of {user}: {error}")))?;
    let last = step(peer, channel, proof).await?;
    awaiting
        .check(&last.auth_bytes.0)
        .map_err(|error| channel.refused(format_args!("fails in the login of {user}: {error}")))?;
    Ok(last)
}

/// RFC 7628.
async fn bearer(
    peer: &Peer,
    channel: &mut Channel,
    token: &Secret,
    extensions: &[String],
) -> Result<SaslAuthenticateResponse, ApiError> {
    let token = token.0.trim();
    if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(channel.refused("was not sent the token, because it has spaces or characters outside ASCII"));
    }
    let extensions: String = extensions.iter().flat_map(|extension| [extension.as_str(), "\u{1}"]).collect();
    let answer = step(peer, channel, format!("n,,\u{1}auth=Bearer {token}\u{1}{extensions}\u{1}").into_bytes()).await?;
    if answer.auth_bytes.0.is_empty() {
        return Ok(answer);
    }
    // The server has refused the token, and ends the login once that is confirmed.
    let reason = quoted(&String::from_utf8_lossy(&answer.auth_bytes.0));
    step(peer, channel, vec![1]).await.ok();
    Err(channel.refused(format_args!(
        "refused the token ({reason}); it may have expired, or be for another issuer or audience"
    )))
}

/// A token that has enough of its lifetime left.
async fn issued(peer: &Peer, issuer: &Issuer, secret: &Secret) -> Result<Secret, ApiError> {
    let mut kept = peer.token.lock().await;
    let now = clock::now();
    if let Some((token, _)) = kept.as_ref().filter(|(_, until)| now < *until) {
        return Ok(token.clone());
    }
    let (token, lifetime_ms) = oauth::new_token(&peer.name, issuer, secret).await?;
    *kept = Some((token.clone(), now.saturating_add(lifetime_ms / 100 * TOKEN_USED_PERCENT)));
    Ok(token)
}
