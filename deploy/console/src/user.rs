//! The person behind a request. Handlers reach the cluster, and what was fetched from it, only through these extractors.

use crate::cache::Fetched;
use crate::error::{ApiError, Kind};
use crate::guard::read_only;
use crate::observe::{Identity, Observer};
use crate::sessions::Hash;
use crate::state::{Console, Entry};
use access::authorization::fingerprint;
use axum::extract::FromRequestParts;
use axum::http::HeaderMap;
use axum::http::header::COOKIE;
use axum::http::request::Parts;
use client_core::Admin;
use std::sync::Arc;
use std::time::Duration;
use transport::clock;

/// Somebody who has logged in, or anybody if the cluster serves clients without a login.
#[derive(Clone)]
pub(crate) struct User {
    console: Console,
    pub(crate) observer: Arc<Observer>,
    name: Option<String>,
}

/// A user who wants to plan or make a change. A read-only console has none.
pub(crate) struct Actor(pub(crate) User);

/// The hash of the session's cookie, if the request has one.
pub(crate) fn cookie(console: &Console, headers: &HeaderMap) -> Option<Hash> {
    let pairs = headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok()).flat_map(|text| text.split(';'));
    let mut pairs = pairs.filter_map(|pair| pair.trim().split_once('='));
    pairs.find(|(name, _)| *name == console.settings.cookie).map(|(_, value)| fingerprint(value))
}

impl User {
    /// The user of the request's session, if that is valid and the cluster still accepts its credentials.
    pub(crate) async fn of_session(console: &Console, headers: &HeaderMap) -> Option<Self> {
        let observer = console.sessions.lock().find(&cookie(console, headers)?, clock::now()).cloned()?;
        // The identity is known since the login, and stays as it was while the cluster is down.
        let Ok(Identity::User(name)) = observer.identity().await else {
            console.end_sessions_of(&observer);
            return None;
        };
        Some(Self { console: console.clone(), observer, name: Some(name) })
    }

    /// A client that is logged in as this user.
    pub(crate) fn admin(&self) -> &Admin {
        self.observer.admin()
    }

    /// None if nobody has logged in.
    pub(crate) fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    /// The options with which a command reaches the same cluster as the same user.
    pub(crate) fn command_options(&self) -> Vec<String> {
        let user = self.observer.config().get("user").map(|name| ["--user".to_owned(), name]);
        let user = user.or_else(|| self.name.is_some().then(|| ["--token-file", "FILE"].map(str::to_owned)));
        let address = ["-b".to_owned(), self.observer.address()];
        let connection = address.into_iter().chain(self.console.settings.command_options.iter().cloned());
        connection.chain(user.into_iter().flatten()).collect()
    }

    /// Says that this user has changed something, so that the next answers are fetched anew.
    pub(crate) fn changed(&self) {
        self.observer.outdate();
    }

    /// This user's answer to the question with this key. It is fetched anew if it is older than `every`.
    pub(crate) async fn cached<T, E, F>(&self, key: &str, every: Duration, fetch: impl Fn(Admin) -> F) -> Fetched<T>
    where
        T: Send + Sync + 'static,
        E: Into<ApiError>,
        F: Future<Output = Result<T, E>> + Send + 'static,
    {
        self.observer.cached(key, every, fetch).await
    }
}

impl FromRequestParts<Console> for User {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, console: &Console) -> Result<Self, ApiError> {
        if let Some(user) = Self::of_session(console, &parts.headers).await {
            return Ok(user);
        }
        // What was planned as one user must not be carried out as another.
        if cookie(console, &parts.headers).is_some() {
            return Err(ApiError::new(Kind::Login, "your session has ended; log in again"));
        }
        match console.entry().await? {
            Entry::Open { .. } => {
                Ok(Self { console: console.clone(), observer: Arc::clone(&console.anonymous), name: None })
            }
            Entry::AfterLogin | Entry::Closed => Err(ApiError::new(Kind::Login, "log in to use this cluster")),
        }
    }
}

impl FromRequestParts<Console> for Actor {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, console: &Console) -> Result<Self, ApiError> {
        if console.is_read_only() {
            return Err(read_only());
        }
        User::from_request_parts(parts, console).await.map(Self)
    }
}
