//! Logging in and out. The cluster checks the credentials. They stay in the console's memory for as long as the session lasts, because
//! every call carries them, and the browser gets only a random cookie.

use crate::error::{ApiError, Kind};
use crate::extract::Body;
use crate::limits::{CREDENTIAL_BYTES_MAX, FAILED_LOGINS_SPAN_MS, LOGINS_MAX};
use crate::listener::Remote;
use crate::observe::{Identity, Observer};
use crate::state::{Console, Entry};
use crate::throttle::Attempt;
use crate::user::{User, cookie};
use access::authorization::{Authorization, fingerprint};
use axum::extract::State;
use axum::http::HeaderMap;
use axum::http::header::SET_COOKIE;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use client_core::ClientConfig;
use client_core::config::show_address;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;
use transport::login::Login;
use transport::{clock, machine};

const NOT_PRIVATE: &str = "passwords would cross the network in plain text: start the console with --https-cert and \
--https-key, or with --behind-proxy if a proxy serves TLS for it";

const CLOSED: &str = "the cluster has no logins, and the console does not lend its client certificate to visitors; \
for your own use, start it with --as-certificate";

pub(crate) fn routes() -> Router<Console> {
    Router::new()
        .route("/api/session", get(session))
        .route("/api/login", post(log_in))
        .route("/api/logout", post(log_out))
}

#[derive(Serialize)]
struct Session {
    login: &'static str,
    user: Option<String>,
    read_only: bool,
    bootstrap: Vec<String>,
    version: &'static str,
    problem: Option<String>,
}

async fn describe(console: &Console, user: Option<&str>) -> Json<Session> {
    let settings = &console.settings;
    let not_private = (!settings.is_private).then(|| NOT_PRIVATE.to_owned());
    let (login, problem) = match console.entry().await {
        Ok(Entry::Open { has_logins: false }) => ("none", None),
        Ok(Entry::Open { has_logins: true }) => ("optional", not_private),
        Ok(Entry::AfterLogin) => ("required", not_private),
        Ok(Entry::Closed) => ("required", Some(CLOSED.to_owned())),
        Err(error) => ("unknown", Some(error.message)),
    };
    let bootstrap = settings.client.bootstrap().iter().map(show_address).collect();
    let (user, read_only) = (user.map(str::to_owned), console.is_read_only());
    Json(Session { login, user, read_only, bootstrap, version: settings.version, problem })
}

async fn session(State(console): State<Console>, headers: HeaderMap) -> Response {
    let user = User::of_session(&console, &headers).await;
    match user {
        // The page learns here that it has no user any more, so from now on it may go on without one.
        None if cookie(&console, &headers).is_some() => log_out(State(console), headers).await,
        user => describe(&console, user.as_ref().and_then(User::name)).await.into_response(),
    }
}

/// The address that a proxy has added to the request. Earlier ones are the client's own words.
fn forwarded_for(headers: &HeaderMap) -> Option<IpAddr> {
    headers.get_all("x-forwarded-for").iter().next_back()?.to_str().ok()?.rsplit(',').next()?.trim().parse().ok()
}

/// A user and a password, or a token. It is never printed.
#[derive(Deserialize, Default)]
#[serde(default)]
struct Credentials {
    user: String,
    password: String,
    token: String,
}

impl Credentials {
    /// The client's options with these credentials, and the header that it will send.
    fn log_in(&self, client: ClientConfig) -> Result<(ClientConfig, String), ApiError> {
        let Self { user, password, token } = self;
        for (field, text) in [("user", user), ("password", password), ("token", token)] {
            if text.len() > CREDENTIAL_BYTES_MAX {
                return Err(ApiError::invalid(field, format!("{} bytes", text.len()), CREDENTIAL_BYTES_MAX));
            }
        }
        match (user.is_empty(), token.trim()) {
            (false, "") => {
                Ok((client.set("user", user)?.set("password", password)?, Authorization::of_password(user, password)))
            }
            (true, token) if !token.is_empty() => {
                let header = format!("Bearer {token}");
                let login = Login::fixed(&header).map_err(|limit| ApiError::invalid("token", "malformed", limit))?;
                let dialer = client.connects().log_in(Some(login));
                Ok((client.dialer(dialer), header))
            }
            _ => Err(ApiError::new(Kind::Invalid, "log in either with a user and a password, or with a token")),
        }
    }
}

async fn log_in(
    State(console): State<Console>,
    Extension(Remote(from)): Extension<Remote>,
    headers: HeaderMap,
    Body(credentials): Body<Credentials>,
) -> Result<Response, ApiError> {
    if !console.settings.is_private {
        return Err(ApiError::new(Kind::Forbidden, NOT_PRIVATE));
    }
    let (config, header) = credentials.log_in(console.settings.client.clone())?;
    let from = forwarded_for(&headers).filter(|_| console.settings.is_behind_proxy).unwrap_or(from);
    let who = if credentials.user.is_empty() { &credentials.token } else { &credentials.user };
    let attempt = Attempt { at: clock::now(), from, user: fingerprint(who) };
    if !console.throttle.lock().admit(attempt) {
        let seconds = FAILED_LOGINS_SPAN_MS / 1_000;
        return Err(ApiError::new(Kind::Busy, format!("too many logins have failed; try again in {seconds} s")));
    }
    // A new observer, so that the cluster is asked even if these credentials have a session.
    let observer = Arc::new(Observer::new(config));
    let identity = observer.identity().await;
    if !matches!(identity, Ok(Identity::Refused(_))) {
        console.throttle.lock().forgive(attempt);
    }
    let name = match identity? {
        Identity::User(name) => name,
        Identity::Anonymous { .. } => return Err(ApiError::new(Kind::Login, "the cluster knows no such user")),
        Identity::Refused(why) => {
            tracing::warn!(%from, "a login has failed");
            return Err(ApiError::new(Kind::Login, why));
        }
    };
    let secret: String = machine::secret_bytes::<32>().iter().map(|byte| format!("{byte:02x}")).collect();
    end_session(&console, &headers);
    let begun =
        console.sessions.lock().begin(fingerprint(&secret), &name, fingerprint(&header), observer, clock::now());
    begun.map_err(|_| ApiError::new(Kind::Busy, format!("{LOGINS_MAX} users are logged in, which is the limit")))?;
    tracing::info!(user = ?name, %from, "logged in");
    Ok(([(SET_COOKIE, set_cookie(&console, &secret))], describe(&console, Some(&name)).await).into_response())
}

async fn log_out(State(console): State<Console>, headers: HeaderMap) -> Response {
    end_session(&console, &headers);
    ([(SET_COOKIE, set_cookie(&console, "") + "; Max-Age=0")], describe(&console, None).await).into_response()
}

fn end_session(console: &Console, headers: &HeaderMap) {
    if let Some(cookie) = cookie(console, headers) {
        console.sessions.lock().end(&cookie, clock::now());
    }
}

fn set_cookie(console: &Console, value: &str) -> String {
    let secure = if console.settings.policy.is_https { "; Secure" } else { "" };
    format!("{}={value}; Path=/; HttpOnly; SameSite=Strict{secure}", console.settings.cookie)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_address_that_the_proxy_has_added_counts() {
        let mut headers = HeaderMap::new();
        for value in ["192.0.2.1", "192.0.2.2, 192.0.2.3"] {
            headers.append("x-forwarded-for", value.parse().expect("a legal value"));
        }
        assert_eq!(forwarded_for(&headers), Some([192, 0, 2, 3].into()));
    }

    #[test]
    fn a_login_without_a_name_does_not_become_an_anonymous_client() {
        let header = |user: &str, password: &str, token: &str| {
            let credentials = Credentials { user: user.into(), password: password.into(), token: token.into() };
            let client = ClientConfig::new("127.0.0.1:1").expect("an address");
            credentials.log_in(client).map(|(_, header)| header).map_err(|error| error.kind)
        };
        assert_eq!(header("a", "b", ""), Ok("Basic YTpi".to_owned()));
        assert_eq!(header("", "", " e30.e30.AA\n"), Ok("Bearer e30.e30.AA".to_owned()));
        let long = "x".repeat(CREDENTIAL_BYTES_MAX + 1);
        for (user, password, token) in
            [("", "b", ""), ("a", "b", "t"), ("a:b", "c", ""), ("", "", "a\nb"), ("a", &long, "")]
        {
            assert_eq!(header(user, password, token), Err(Kind::Invalid), "{user:?} {token:?}");
        }
    }
}
