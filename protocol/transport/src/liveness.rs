//! Ends connections whose peer is silent for too long, and allows for data under way: on a slow link a large message takes many seconds.
//!
//! Three things watch a connection. The kernel ends it if the other host acknowledges nothing (`TCP_USER_TIMEOUT`). The HTTP/2 library
//! pings a silent peer. [`Liveness`] ends it if the answer to a ping does not come in time.

use crate::limits as l;
use crate::machine;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};

/// Bytes that may take [`l::MESSAGE_ARRIVAL_MS`] to cross a link.
const SLOW_LINK_BYTES: u64 = 1024 * 1024;

/// How long so many bytes may take to cross a slow link.
pub fn slow_link_time(bytes: usize) -> Duration {
    Duration::from_micros((bytes as u64).saturating_mul(l::MESSAGE_ARRIVAL_MS * 1_000) / SLOW_LINK_BYTES)
}

/// How long the HTTP/2 library waits for the answer to a ping. On a real network the library cannot know how much data
/// is queued ahead of the ping, so this timeout is long and [`Liveness`] makes the decision. A simulated network has no
/// buffers, and no [`Liveness`].
pub(super) fn ping_timeout() -> Duration {
    let simulated = machine::simulated().is_some();
    Duration::from_millis(if simulated { l::KEEPALIVE_TIMEOUT_MS } else { l::MESSAGE_ARRIVAL_MS })
}

/// Watches a peer that is pinged whenever it has been silent for a while.
///
/// A peer that answers pings promptly is never dropped, as long as the link carries 1 MiB within
/// [`l::MESSAGE_ARRIVAL_MS`].
#[derive(Debug)]
pub(super) struct Liveness {
    ping_interval: Duration,
    last_received: Instant,
    /// The time by which everything sent so far will have crossed even a slow link.
    crossed_at: Instant,
    next_check: Pin<Box<Sleep>>,
}

impl Liveness {
    pub(super) fn new(ping_interval: Duration) -> Self {
        let now = Instant::now();
        Self { ping_interval, last_received: now, crossed_at: now, next_check: Box::pin(sleep_until(now)) }
    }

    pub(super) fn received(&mut self) {
        self.last_received = Instant::now();
    }

    pub(super) fn sent(&mut self, bytes: usize) {
        let (now, longest) = (Instant::now(), Duration::from_millis(l::MESSAGE_ARRIVAL_MS));
        self.crossed_at = (self.crossed_at.max(now) + slow_link_time(bytes)).min(now + longest);
    }

    fn deadline(&self) -> Instant {
        let ping = self.last_received + self.ping_interval;
        ping.max(self.crossed_at) + Duration::from_millis(l::KEEPALIVE_TIMEOUT_MS)
    }

    /// Pends until the peer has been silent for too long.
    pub(super) fn poll_lost(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        loop {
            ready!(self.next_check.as_mut().poll(cx));
            let deadline = self.deadline();
            if deadline <= Instant::now() {
                let silent = self.last_received.elapsed().as_millis();
                let text = format!("the peer answered no ping and sent nothing for {silent} ms");
                return Poll::Ready(io::Error::new(io::ErrorKind::TimedOut, text));
            }
            self.next_check.as_mut().reset(deadline);
        }
    }
}

/// A dialled connection that fails when its peer is silent for too long.
#[derive(Debug)]
pub(super) struct WatchedStream<S> {
    stream: S,
    liveness: Liveness,
}

impl<S> WatchedStream<S> {
    pub(super) fn new(stream: S) -> Self {
        Self { stream, liveness: Liveness::new(Duration::from_millis(l::KEEPALIVE_INTERVAL_MS)) }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WatchedStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        match read {
            Poll::Pending => self.liveness.poll_lost(cx).map(Err),
            Poll::Ready(_) => {
                self.liveness.received();
                read
            }
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WatchedStream<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bytes);
        if let Poll::Ready(Ok(bytes)) = written {
            self.liveness.sent(bytes);
        }
        written
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    const SILENCE: u64 = l::KEEPALIVE_INTERVAL_MS + l::KEEPALIVE_TIMEOUT_MS;

    #[tokio::test(start_paused = true)]
    async fn a_silent_peer_is_given_up_when_its_answer_to_a_ping_is_overdue() {
        let (ours, mut theirs) = tokio::io::duplex(64);
        let (mut ours, begun) = (WatchedStream::new(ours), Instant::now());
        let speaks = async {
            tokio::time::advance(ms(SILENCE - 1)).await;
            theirs.write_u8(7).await.expect("it is open");
        };
        let (read, ()) = tokio::join!(ours.read_u8(), speaks);
        assert_eq!(read.expect("just in time"), 7);
        let lost = ours.read_u8().await.expect_err("nothing more comes");
        assert_eq!(lost.kind(), io::ErrorKind::TimedOut);
        assert_eq!(begun.elapsed().as_millis() as u64 / 10, (2 * SILENCE - 1) / 10);
    }

    #[tokio::test(start_paused = true)]
    async fn data_under_way_extends_the_deadline_by_its_time_on_a_slow_link() {
        for (pieces, allowed) in
            [(1_u64, l::MESSAGE_ARRIVAL_MS / 4), (4, l::MESSAGE_ARRIVAL_MS), (64, l::MESSAGE_ARRIVAL_MS)]
        {
            let (ours, _theirs) = tokio::io::duplex(32 << 20);
            let (mut ours, begun) = (WatchedStream::new(ours), Instant::now());
            for _ in 0..pieces {
                ours.write_all(&vec![0; 256 * 1024]).await.expect("it is open");
            }
            ours.read_u8().await.expect_err("nothing comes");
            let waited = begun.elapsed().as_millis() as u64;
            assert_eq!(waited / 10, (allowed + l::KEEPALIVE_TIMEOUT_MS) / 10, "{pieces} pieces");
        }
    }
}
