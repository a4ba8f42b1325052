//! Time and size limits for a peer that reads pages over HTTP/1.
//!
//! Each request and each idle period has a fixed deadline that further bytes do not extend. Left to itself, the HTTP
//! library would wait for a slow request or a slow reader as long as any bytes move.

use crate::limits as l;
use std::time::Duration;

/// Requests and responses that take turns on one connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Exchange {
    /// So many bytes of a request have come.
    Request(usize),
    /// A response is being sent, or has been sent.
    Response,
}

impl Exchange {
    /// Records `bytes` of a request. If they start a new request, returns the time within which it must be answered.
    pub(super) fn received(&mut self, bytes: usize) -> Result<Option<Duration>, TooLarge> {
        let (length, begins) = match *self {
            Self::Request(before) => (before + bytes, false),
            Self::Response => (bytes, bytes > 0),
        };
        if bytes > 0 {
            *self = Self::Request(length);
        }
        if length > l::PAGE_REQUEST_BYTES_MAX {
            return Err(TooLarge);
        }
        Ok(begins.then_some(Duration::from_millis(l::PREFACE_MS)))
    }

    /// Records that part of a response was sent. If this starts the response, returns the time within which the next
    /// request must arrive.
    pub(super) fn sent(&mut self) -> Option<Duration> {
        let before = std::mem::replace(self, Self::Response);
        (before != Self::Response).then_some(Duration::from_millis(l::HTTP_IDLE_MS))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a request for a page is larger than {} bytes", l::PAGE_REQUEST_BYTES_MAX)]
pub(super) struct TooLarge;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_byte_of_a_request_or_response_sets_a_deadline() {
        let (request, idle) = (Duration::from_millis(l::PREFACE_MS), Duration::from_millis(l::HTTP_IDLE_MS));
        let mut exchange = Exchange::Request(0);
        assert_eq!(exchange.received(10), Ok(None), "the connection has set the first deadline");
        assert_eq!(exchange.received(10), Ok(None));
        assert_eq!(exchange.sent(), Some(idle));
        assert_eq!(exchange.sent(), None, "a slow reader gets no more time by reading");
        assert_eq!(exchange.received(0), Ok(None));
        assert_eq!(exchange.received(1), Ok(Some(request)));
        assert_eq!(exchange.received(1), Ok(None), "nor a slow writer by writing");
    }

    #[test]
    fn the_size_limit_is_for_each_request() {
        let mut exchange = Exchange::Request(0);
        for _ in 0..3 {
            assert!(exchange.received(l::PAGE_REQUEST_BYTES_MAX).is_ok());
            exchange.sent();
        }
        exchange.received(l::PAGE_REQUEST_BYTES_MAX).expect("as large as it may be");
        assert_eq!(exchange.received(1), Err(TooLarge));
    }
}
