//! Lets any thread close the connections of some listeners, even while the threads that serve them hang.
//!
//! A connection shares its socket with the cutoff instead of duplicating it, so it needs no second file descriptor. The
//! cutoff is locked only when a connection begins or ends.

use parking_lot::Mutex;
use socket2::SockRef;
use std::collections::BTreeMap;
use std::io;
use std::net::Shutdown;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

/// The open connections of some listeners. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Cutoff(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    is_cut: bool,
    accepted: u64,
    /// These halves are never written to. They only keep a reference to each socket.
    sockets: BTreeMap<u64, OwnedWriteHalf>,
}

impl Cutoff {
    /// Closes all connections, and from now on each new one as soon as it is accepted.
    pub fn cut(&self) {
        let mut state = self.0.lock();
        state.is_cut = true;
        for socket in state.sockets.values() {
            // This fails only if the peer has already ended the connection.
            SockRef::from(socket.as_ref()).shutdown(Shutdown::Both).ok();
        }
    }

    /// Lets new connections in again.
    pub fn restore(&self) {
        self.0.lock().is_cut = false;
    }

    /// Registers an accepted connection. None if it was closed instead.
    pub(crate) fn admit(&self, stream: TcpStream) -> Option<AcceptedStream> {
        let mut state = self.0.lock();
        if state.is_cut {
            return None;
        }
        let (reader, writer) = stream.into_split();
        state.accepted += 1;
        let number = state.accepted;
        state.sockets.insert(number, writer);
        Some(AcceptedStream { reader, cutoff: self.clone(), number })
    }
}

/// An accepted TCP connection that its [`Cutoff`] can close.
pub(crate) struct AcceptedStream {
    reader: OwnedReadHalf,
    cutoff: Cutoff,
    number: u64,
}

impl std::fmt::Debug for AcceptedStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.reader.fmt(f)
    }
}

impl Drop for AcceptedStream {
    fn drop(&mut self) {
        if let Some(writer) = self.cutoff.0.lock().sockets.remove(&self.number) {
            // Dropping it would shut the socket down, which is about to be closed anyway.
            writer.forget();
        }
    }
}

impl Deref for AcceptedStream {
    type Target = TcpStream;

    fn deref(&self) -> &TcpStream {
        self.reader.as_ref()
    }
}

/// Writes as soon as the socket has room.
fn poll_send(
    socket: &TcpStream,
    cx: &mut Context<'_>,
    send: impl Fn() -> io::Result<usize>,
) -> Poll<io::Result<usize>> {
    loop {
        ready!(socket.poll_write_ready(cx))?;
        match send() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            sent => return Poll::Ready(sent),
        }
    }
}

impl AsyncRead for AcceptedStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.reader).poll_read(cx, buf)
    }
}

impl AsyncWrite for AcceptedStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let socket: &TcpStream = self.reader.as_ref();
        poll_send(socket, cx, || socket.try_write(bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let socket: &TcpStream = self.reader.as_ref();
        poll_send(socket, cx, || socket.try_write_vectored(slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        match SockRef::from(self.reader.as_ref()).shutdown(Shutdown::Write) {
            Err(error) if error.kind() == io::ErrorKind::NotConnected => Poll::Ready(Ok(())),
            ended => Poll::Ready(ended),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    async fn pair(cutoff: &Cutoff) -> (TcpStream, Option<AcceptedStream>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let client = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("the backlog takes it");
        (client, cutoff.admit(listener.accept().await.expect("it is there").0))
    }

    #[tokio::test]
    async fn a_connection_that_nobody_serves_is_closed_from_another_thread() {
        let cutoff = Cutoff::default();
        let (mut client, _never_polled) = pair(&cutoff).await;
        client.write_all(b"a request").await.expect("it is open");
        std::thread::scope(|scope| scope.spawn(|| cutoff.cut()).join()).expect("it does not panic");
        client.read_u8().await.expect_err("it was closed");
        assert!(pair(&cutoff).await.1.is_none(), "new ones are refused");
        cutoff.restore();
        assert!(pair(&cutoff).await.1.is_some());
    }

    #[tokio::test]
    async fn a_connection_carries_more_than_its_buffers_hold_and_is_forgotten_at_its_end() {
        let cutoff = Cutoff::default();
        let (mut client, accepted) = pair(&cutoff).await;
        let (sent, mut received) = (vec![7; 16 << 20], Vec::new());
        let send = async { accepted.expect("admitted").write_all(&sent).await };
        let (written, read) = tokio::join!(send, client.read_to_end(&mut received));
        assert!(written.is_ok() && read.is_ok() && received == sent);
        assert!(cutoff.0.lock().sockets.is_empty());
    }
}
