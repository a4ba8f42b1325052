//! A connection of the HTTP client that closes when its request is abandoned.
//!
//! hyper would first send all that it has buffered. Each upload that times out would then stay in memory while a server reads nothing.

use crate::machine::Wire;
use futures_util::FutureExt;
use futures_util::future::{AbortHandle, Abortable, Pending, abortable, pending};
use hyper::http::Extensions;
use hyper_util::client::legacy::connect::{self, CaptureConnection, Connected};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub(super) struct Connection {
    stream: Box<dyn Wire>,
    aborted: Abortable<Pending<()>>,
    handle: AbortHandle,
}

impl Connection {
    pub(super) fn new(stream: impl Wire + 'static) -> Self {
        let (aborted, handle) = abortable(pending());
        Self { stream: Box::new(stream), aborted, handle }
    }

    fn stream(&mut self, cx: &mut Context<'_>) -> io::Result<Pin<&mut Box<dyn Wire>>> {
        match self.aborted.poll_unpin(cx) {
            Poll::Pending => Ok(Pin::new(&mut self.stream)),
            Poll::Ready(_) => Err(io::ErrorKind::ConnectionAborted.into()),
        }
    }
}

impl connect::Connection for Connection {
    fn connected(&self) -> Connected {
        Connected::new().extra(self.handle.clone())
    }
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.stream(cx)?.poll_read(cx, buf)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.stream(cx)?.poll_write(cx, buf)
    }

    fn poll_write_vectored(self: Pin<&mut Self>, cx: &mut Context<'_>, bufs: &[IoSlice]) -> Poll<io::Result<usize>> {
        self.get_mut().stream(cx)?.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream(cx)?.poll_shutdown(cx)
    }
}

/// Aborts the connection that a request has been given, if any.
pub(super) struct AbortOnDrop(Option<CaptureConnection>);

impl AbortOnDrop {
    pub(super) fn new(connection: CaptureConnection) -> Self {
        Self(Some(connection))
    }

    pub(super) fn forbid_reuse(&self) {
        if let Some(captured) = &self.0
            && let Some(connected) = &*captured.connection_metadata()
        {
            connected.poison();
        }
    }

    pub(super) fn disarm(mut self) {
        self.0 = None;
    }
}

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        if let Some(captured) = &self.0
            && let Some(connected) = &*captured.connection_metadata()
        {
            let mut extras = Extensions::new();
            connected.poison();
            connected.get_extras(&mut extras);
            extras.get::<AbortHandle>().expect("every connection has a handle").abort();
        }
    }
}
