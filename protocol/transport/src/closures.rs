//! Logs why this side closes a connection. The client only sees the connection end, so the log is the only place where
//! an operator can find out which limit was reached.
//!
//! Logging is rate-limited: each reason gets at most one line per [`CLOSURES_REPORTED_EVERY_MS`], and the next line
//! says how many were suppressed.

use crate::limits::CLOSURES_REPORTED_EVERY_MS;
use crate::machine;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::Instant;

/// Why a connection is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// The peer has sent nothing for too long. Usually it has nothing to do, or has gone.
    Silence,
    /// A request or a handshake has not arrived in time.
    SlowRequest,
    /// The peer has stopped reading a response.
    UnreadResponse,
    /// The peer floods the connection with frames that carry no data, or sends an oversized request for a page.
    Flood,
    /// The listener, the process or the peer's address has too many connections or handshakes.
    TooManyConnections,
    /// The length of a request is impossible or above the limit.
    RequestLength,
    /// A request cannot be read or is not served.
    BadRequest,
    /// A request is refused, and the protocol has no other way to say so.
    Refusal,
}

/// When each reason was last reported, and how often it has come up since.
#[derive(Debug)]
struct Reported(BTreeMap<Reason, (Instant, u64)>);

impl Reported {
    /// Counts a closed connection. If a log line is due, returns how many were suppressed since the last one.
    fn count(&mut self, reason: Reason, now: Instant) -> Option<u64> {
        let interval = Duration::from_millis(CLOSURES_REPORTED_EVERY_MS);
        match self.0.get_mut(&reason) {
            Some((last, left_out)) if now.saturating_duration_since(*last) < interval => {
                *left_out += 1;
                None
            }
            _ => Some(self.0.insert(reason, (now, 0)).map_or(0, |(_, left_out)| left_out)),
        }
    }
}

/// Logs that the connection of `client` is closed, unless another one was just logged for the same reason. `why` names the value and the
/// limit.
pub fn report(reason: Reason, client: Option<SocketAddr>, why: impl Display) {
    static REPORTED: Mutex<Reported> = Mutex::new(Reported(BTreeMap::new()));
    // Simulated machines share one process, and what one of them logs must not depend on the others.
    let due = if machine::simulated().is_some() { Some(0) } else { REPORTED.lock().count(reason, Instant::now()) };
    let Some(not_logged) = due else { return };
    let client = client.map(tracing::field::display);
    if reason == Reason::Silence {
        tracing::info!(client, not_logged, "closing a connection: {why}");
    } else {
        tracing::warn!(client, not_logged, "closing a connection: {why}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reason_is_reported_at_once_and_then_with_a_count_of_what_was_left_out() {
        let (mut reported, begun) = (Reported(BTreeMap::new()), Instant::now());
        let mut count = |reason, ms| reported.count(reason, begun + Duration::from_millis(ms));
        assert_eq!(count(Reason::Flood, 0), Some(0));
        assert_eq!([count(Reason::Flood, 1), count(Reason::Flood, CLOSURES_REPORTED_EVERY_MS - 1)], [None, None]);
        assert_eq!(count(Reason::RequestLength, 5), Some(0));
        assert_eq!(count(Reason::Flood, CLOSURES_REPORTED_EVERY_MS), Some(2));
    }
}
