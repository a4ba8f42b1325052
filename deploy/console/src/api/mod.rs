//! All routes of the console, behind the guard.

mod cluster;
mod figures;

use crate::cache::Freshness;
use crate::limits::REQUEST_BYTES_MAX;
use crate::state::Console;
use crate::{actions, assets, guard, listings, logins, records};
use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::middleware::from_fn_with_state;
use serde::Serialize;
use std::sync::Arc;

pub(crate) fn routes(console: Console) -> Router {
    Router::new()
        .merge(logins::routes())
        .merge(cluster::routes())
        .merge(figures::routes())
        .merge(listings::routes())
        .merge(records::routes())
        .merge(actions::routes())
        .fallback(assets::serve)
        .method_not_allowed_fallback(assets::serve)
        .layer(DefaultBodyLimit::max(REQUEST_BYTES_MAX))
        .layer(from_fn_with_state(Arc::clone(&console.settings.policy), guard::guard))
        .with_state(console)
}

/// An answer with the age of its figures.
#[derive(Debug, Serialize)]
pub(crate) struct Aged<T> {
    pub(crate) freshness: Freshness,
    #[serde(flatten)]
    pub(crate) view: T,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::guard::{OWN_HEADER, Policy};
    use crate::listener::Remote;
    use crate::state::{Certificate, Settings};
    use axum::body::{Body, to_bytes};
    use axum::http::Request;
    use client_core::ClientConfig;
    use tower::ServiceExt;

    /// The status and the body of the answer of a read-only console without TLS on the network. No request reaches a cluster.
    async fn ask(method: &str, host: &str, path: &str, body: String) -> (u16, String) {
        let settings = Settings {
            client: ClientConfig::new("127.0.0.1:1").expect("an address"),
            command_options: Vec::new(),
            policy: Arc::new(Policy { is_read_only: true, ..Policy::default() }),
            is_private: false,
            certificate: Certificate::None,
            is_behind_proxy: false,
            cookie: "seawall".to_owned(),
            version: "1",
        };
        let request = Request::builder().method(method).uri(path).header("host", host).header(OWN_HEADER, "1");
        let request = request.header("cookie", "seawall=of-a-session-that-has-ended");
        let request = request.header("content-type", "application/json").extension(Remote([127, 0, 0, 1].into()));
        let request = request.body(Body::from(body)).expect("a legal request");
        let response = routes(Console::new(settings)).oneshot(request).await.expect("errors are responses");
        let policy = response.headers()["content-security-policy"].to_str().expect("text");
        assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"), "{policy}");
        let status = response.status().as_u16();
        let body = to_bytes(response.into_body(), usize::MAX).await.expect("it is in memory");
        (status, String::from_utf8_lossy(&body).into_owned())
    }

    #[tokio::test]
    async fn the_guard_is_before_pages_routes_and_unknown_paths_alike() {
        for (method, host, path, expected) in [
            ("GET", "localhost", "/", 200),
            ("GET", "other.example", "/", 403),
            ("GET", "other.example", "/api/map", 403),
            ("GET", "localhost", "/../Cargo.toml", 404),
            ("GET", "localhost", "/api/login", 404),
            ("POST", "localhost", "/api/topics", 403),
        ] {
            assert_eq!(ask(method, host, path, String::new()).await.0, expected, "{method} {host}{path}");
        }
    }

    #[tokio::test]
    async fn a_session_that_has_ended_does_not_go_on_without_a_login() {
        let (status, body) = ask("GET", "localhost", "/api/topics", String::new()).await;
        assert!(status == 401 && body.contains("session has ended"), "{body}");
    }

    #[tokio::test]
    async fn a_login_is_refused_without_tls_and_so_is_a_body_that_is_too_large() {
        let (status, body) = ask("POST", "localhost", "/api/login", r#"{"user":"a","password":"b"}"#.into()).await;
        assert!(status == 403 && body.contains("--https-cert"), "{body}");
        let (status, body) = ask("POST", "localhost", "/api/login", " ".repeat(REQUEST_BYTES_MAX + 1)).await;
        assert!(status == 400 && body.contains(&REQUEST_BYTES_MAX.to_string()), "{body}");
    }
}
