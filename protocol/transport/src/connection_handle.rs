//! Lets code that answers requests end the connection that they came on, and records how the connection went.
//!
//! Under HTTP/2 a peer that has stopped reading a response still answers pings, so only the sender of the response can
//! notice.

use crate::limits::FLOOD_COUNTS_AS;
use parking_lot::Mutex;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;

/// A handle for closing a connection from elsewhere. Clones refer to the same connection.
#[derive(Debug, Clone, Default)]
pub(super) struct ConnectionHandle {
    close: Arc<Notify>,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    progress: Progress,
    /// A hash of the credentials that were last accepted on it.
    login: Option<[u8; 32]>,
}

/// How a connection has gone so far. A later variant overrides an earlier one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Progress {
    #[default]
    NothingAnswered,
    Answered,
    ProtocolError,
    /// The peer sent too many frames without data.
    Flooded,
    /// It was closed, or its peer hung up, before anything was read from it.
    NotServed,
}

impl Progress {
    /// The number of faults charged to the peer's address if the connection ends in this state.
    pub(super) fn faults(self) -> u64 {
        match self {
            Self::Answered | Self::NotServed => 0,
            Self::NothingAnswered | Self::ProtocolError => 1,
            Self::Flooded => FLOOD_COUNTS_AS,
        }
    }
}

impl ConnectionHandle {
    pub(super) fn close(&self) {
        self.close.notify_one();
    }

    pub(super) fn record(&self, progress: Progress) {
        let mut state = self.state.lock();
        state.progress = progress.max(state.progress);
    }

    pub(super) fn progress(&self) -> Progress {
        self.state.lock().progress
    }

    pub(super) fn login(&self) -> Option<[u8; 32]> {
        self.state.lock().login
    }

    pub(super) fn set_login(&self, hash: [u8; 32]) {
        self.state.lock().login = Some(hash);
    }

    /// Returns the signal through which the connection itself learns of [`Self::close`].
    pub(super) fn close_signal(&self) -> CloseSignal {
        CloseSignal(Box::pin(Arc::clone(&self.close).notified_owned()))
    }
}

#[derive(Debug)]
pub(super) struct CloseSignal(Pin<Box<OwnedNotified>>);

impl CloseSignal {
    /// Fails once a close has been requested. Until then, registers the task to be woken by that request.
    pub(super) fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        match self.0.as_mut().poll(cx) {
            Poll::Pending => Ok(()),
            Poll::Ready(()) => Err(io::Error::new(io::ErrorKind::TimedOut, "the peer took nothing for too long")),
        }
    }
}
