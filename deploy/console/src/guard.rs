//! What every request has to pass, and what every response gets, whatever its route.
//!
//! * The `Host` must be one that the console answers to. Otherwise a site could point its own name at the console (DNS rebinding).
//! * A request that can change something needs a header that other sites cannot set without CORS, which the console never grants.
//! * If the browser says where a request to the API comes from, that must be the console itself.

use crate::error::{ApiError, Kind};
use crate::limits::REQUEST_TIME_MAX;
use axum::extract::{Request, State};
use axum::http::header::{HOST, ORIGIN};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use std::net::IpAddr;
use std::sync::Arc;

/// The header that the console's own pages send.
pub(crate) const OWN_HEADER: &str = "x-seawall-console";

/// Routes that take a POST and change nothing in the cluster.
const HARMLESS: [&str; 4] = ["/api/login", "/api/logout", "/api/records", "/api/records/tail"];

const RESPONSE_HEADERS: [(&str, &str); 7] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

#[derive(Debug, Clone, Default)]
pub(crate) struct Policy {
    /// The names that the console answers to, besides `localhost` and IP addresses.
    pub(crate) hosts: Vec<String>,
    /// Whether browsers reach it over TLS, its own or that of a proxy.
    pub(crate) is_https: bool,
    pub(crate) is_read_only: bool,
}

impl Policy {
    fn check(&self, method: &Method, path: &str, headers: &HeaderMap) -> Result<(), ApiError> {
        let forbidden = |why: &str| Err(ApiError::new(Kind::Forbidden, why));
        let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or_default());
        let host = text(HOST.as_str()).unwrap_or_default();
        if !self.answers_to(host) {
            return forbidden(&format!("this console does not answer to the name {host:?}; --host adds a name"));
        }
        let only_reads = matches!(*method, Method::GET | Method::HEAD);
        // A link on another site may lead to the pages, which hold nothing about the cluster.
        if only_reads && !path.starts_with("/api/") {
            return Ok(());
        }
        let own = format!("{}://{host}", if self.is_https { "https" } else { "http" });
        if let Some(origin) = text(ORIGIN.as_str()).filter(|origin| !origin.eq_ignore_ascii_case(&own)) {
            return forbidden(&format!("the request comes from {origin:?}, and this console is at {own:?}"));
        }
        if text("sec-fetch-site").is_some_and(|site| site != "same-origin" && site != "none") {
            return forbidden("the request comes from another site");
        }
        if !only_reads && text(OWN_HEADER) != Some("1") {
            return forbidden("the request lacks the header X-Seawall-Console: 1");
        }
        if !only_reads && self.is_read_only && !HARMLESS.contains(&path) {
            return Err(read_only());
        }
        Ok(())
    }

    /// The port is not compared, because tunnels and containers change it. An IP address cannot be rebound.
    fn answers_to(&self, host: &str) -> bool {
        let Some(authority) = host.parse::<Authority>().ok().filter(|_| !host.contains('@')) else { return false };
        let name = authority.host();
        let mut names = self.hosts.iter().map(String::as_str).chain(["localhost"]);
        name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() || names.any(|known| known.eq_ignore_ascii_case(name))
    }
}

pub(crate) fn read_only() -> ApiError {
    ApiError::new(Kind::ReadOnly, "this console was started with --read-only")
}

/// The layer around all routes.
pub(crate) async fn guard(State(policy): State<Arc<Policy>>, request: Request, next: Next) -> Response {
    let late = |_| {
        let seconds = REQUEST_TIME_MAX.as_secs();
        let text = format!("there is no answer after {seconds} s; if this was a change, it may still take effect");
        ApiError::new(Kind::Unreachable, text).into_response()
    };
    let mut response = match policy.check(request.method(), request.uri().path(), request.headers()) {
        Ok(()) => tokio::time::timeout(REQUEST_TIME_MAX, next.run(request)).await.unwrap_or_else(late),
        Err(error) => error.into_response(),
    };
    for (name, value) in RESPONSE_HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: (&str, &str) = ("host", "localhost:8080");
    const OWN: (&str, &str) = (OWN_HEADER, "1");

    fn refusal(policy: &Policy, method: Method, path: &str, headers: &[(&'static str, &'static str)]) -> Option<Kind> {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.insert(*name, HeaderValue::from_static(value));
        }
        policy.check(&method, path, &map).err().map(|error| error.kind)
    }

    #[test]
    fn only_its_own_names_and_addresses_are_answered() {
        let policy = Policy { hosts: vec!["console.example".to_owned()], ..Policy::default() };
        for host in ["localhost", "LOCALHOST:1", "127.0.0.1:8080", "[::1]:8080", "192.0.2.7", "Console.Example:443"] {
            assert!(policy.answers_to(host), "{host}");
        }
        for host in ["", "other.example", "localhost.other.example", "127.0.0.1.other.example", "a@localhost", "a b"] {
            assert!(!policy.answers_to(host), "{host}");
        }
        assert_eq!(refusal(&policy, Method::GET, "/", &[("host", "other.example")]), Some(Kind::Forbidden));
        assert_eq!(refusal(&policy, Method::GET, "/", &[]), Some(Kind::Forbidden));
    }

    #[test]
    fn a_change_needs_the_header_and_the_consoles_own_origin() {
        let post = |headers: &[_]| refusal(&Policy::default(), Method::POST, "/api/login", headers);
        assert_eq!(post(&[HERE, OWN]), None);
        assert_eq!(post(&[HERE, OWN, ("origin", "http://localhost:8080"), ("sec-fetch-site", "same-origin")]), None);
        assert_eq!(post(&[HERE, ("origin", "http://localhost:8080")]), Some(Kind::Forbidden));
        for origin in ["http://localhost:8081", "https://localhost:8080", "http://other.example", "null"] {
            assert_eq!(post(&[HERE, OWN, ("origin", origin)]), Some(Kind::Forbidden), "{origin}");
        }
        assert_eq!(refusal(&Policy::default(), Method::OPTIONS, "/api/map", &[HERE]), Some(Kind::Forbidden));
    }

    #[test]
    fn other_sites_may_link_to_the_pages_but_not_to_the_api() {
        let get = |path, site| refusal(&Policy::default(), Method::GET, path, &[HERE, ("sec-fetch-site", site)]);
        assert_eq!([get("/", "cross-site"), get("/api/map", "none")], [None; 2]);
        assert_eq!([get("/api/map", "cross-site"), get("/api/map", "same-site")], [Some(Kind::Forbidden); 2]);
    }

    #[test]
    fn a_read_only_console_refuses_every_change_whatever_its_route() {
        let policy = Policy { is_read_only: true, ..Policy::default() };
        for method in [Method::POST, Method::PUT, Method::DELETE] {
            assert_eq!(refusal(&policy, method, "/api/anything", &[HERE, OWN]), Some(Kind::ReadOnly));
        }
        assert_eq!(refusal(&policy, Method::POST, "/api/login", &[HERE, OWN]), None);
        assert_eq!(refusal(&policy, Method::GET, "/api/topics", &[HERE]), None);
    }
}
