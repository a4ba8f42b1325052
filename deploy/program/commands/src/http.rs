//! Reads the readiness or the metrics of a node: a blocking wrapper around the HTTP client in [`transport::https`].

use crate::limits::{HTTP_BODY_MAX, HTTP_TIMEOUT};
use std::net::SocketAddr;
use std::{io, panic, thread};
use transport::https::get_page;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    pub status: u16,
    pub body: String,
}

/// Requests `path` from `address` (`IP:PORT`). Errors: there is no complete answer within [`HTTP_TIMEOUT`], or it is not HTTP.
pub fn get(address: &str, path: &str) -> io::Result<Answer> {
    let address: SocketAddr = address.parse().map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
    let request = || -> io::Result<Answer> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let page = async { tokio::time::timeout(HTTP_TIMEOUT, get_page(address, path, HTTP_BODY_MAX)).await };
        let (status, body) = runtime.block_on(page)?.map_err(io::Error::other)?;
        Ok(Answer { status, body: String::from_utf8_lossy(&body).into_owned() })
    };
    // The request gets its own thread because the caller may be inside a runtime, where starting another one panics.
    thread::scope(|scope| {
        let thread = thread::Builder::new().name("http-get".to_owned()).spawn_scoped(scope, request)?;
        thread.join().unwrap_or_else(|payload| panic::resume_unwind(payload))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[tokio::test]
    async fn a_silent_server_is_a_timeout_even_for_a_caller_inside_a_runtime() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        assert_eq!(get(&address, "/readyz").expect_err("nobody answers").kind(), io::ErrorKind::TimedOut);
    }
}
