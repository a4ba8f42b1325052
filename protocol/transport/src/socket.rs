//! Listening sockets and accepted connections, real ones or those of a simulated machine.

use super::connection::Protocol;
use crate::limits as l;
use crate::machine::{self, Accept, Accepted, MachineFuture, Wire};
use socket2::{SockRef, TcpKeepalive};
use std::io;
use std::net::{SocketAddr, TcpListener as StdListener};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};

/// A bound socket, not tied to an async runtime yet.
#[derive(Debug)]
pub struct Socket(Bound);

#[derive(Debug)]
enum Bound {
    Tcp(StdListener),
    Simulated(Arc<dyn Accept>),
}

impl Socket {
    pub fn bind(address: &str) -> io::Result<Self> {
        if let Some(machine) = machine::simulated() {
            return machine.bind(address).map(|socket| Self(Bound::Simulated(socket)));
        }
        let socket = StdListener::bind(address)?;
        SockRef::from(&socket).listen(l::LISTEN_BACKLOG)?;
        socket.set_nonblocking(true)?;
        Ok(Self(Bound::Tcp(socket)))
    }

    /// Where it is bound.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match &self.0 {
            Bound::Tcp(socket) => socket.local_addr(),
            Bound::Simulated(socket) => Ok(socket.local_addr()),
        }
    }

    /// Accepts connections on the current runtime. If several listeners share the socket, each gets some.
    pub fn listen(&self) -> io::Result<Listener> {
        match &self.0 {
            Bound::Tcp(socket) => Ok(TcpListener::from_std(socket.try_clone()?)?.into()),
            Bound::Simulated(socket) => Ok(Listener(Accepting::Simulated { socket: Arc::clone(socket), next: None })),
        }
    }

    /// Closes each new connection at once, for as long as the future is polled. Otherwise connections would wait in the
    /// backlog while the threads that should accept them hang.
    pub async fn refuse_connections(&self) {
        loop {
            if let Ok(mut listener) = self.listen() {
                while std::future::poll_fn(|cx| listener.poll_accept(cx)).await.is_ok() {}
            }
            // Probably no file descriptor is free.
            tokio::time::sleep(Duration::from_millis(l::ACCEPT_PAUSE_MS)).await;
        }
    }
}

/// Whether the host says within this time that nothing listens on the port. Then the process that listened there has
/// ended, and its peers were told so. Always false on a simulated network.
pub async fn is_closed_port(host: &str, port: u16, within: Duration) -> bool {
    if machine::simulated().is_some() {
        return false;
    }
    let connected = tokio::time::timeout(within, crate::tcp::connect(host, port)).await;
    matches!(connected, Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused)
}

/// A socket that accepts connections on one runtime.
pub struct Listener(Accepting);

enum Accepting {
    Tcp(TcpListener),
    Simulated { socket: Arc<dyn Accept>, next: Option<MachineFuture<Accepted>> },
}

impl From<TcpListener> for Listener {
    fn from(listener: TcpListener) -> Self {
        Self(Accepting::Tcp(listener))
    }
}

impl Listener {
    /// Where it listens.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match &self.0 {
            Accepting::Tcp(listener) => listener.local_addr(),
            Accepting::Simulated { socket, .. } => Ok(socket.local_addr()),
        }
    }

    pub(super) fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Stream, SocketAddr)>> {
        match &mut self.0 {
            Accepting::Tcp(listener) => listener.poll_accept(cx).map_ok(|(stream, peer)| (Stream::Tcp(stream), peer)),
            Accepting::Simulated { socket, next } => {
                let coming = next.get_or_insert_with(|| Arc::clone(socket).accept());
                let accepted = ready!(coming.as_mut().poll(cx));
                *next = None;
                Poll::Ready(accepted.map(|(wire, peer)| (Stream::Simulated(wire), peer)))
            }
        }
    }
}

pub(super) enum Stream {
    Tcp(TcpStream),
    Simulated(Box<dyn Wire>),
}

/// Sets the socket options of an accepted connection. Failures are ignored: the connection still works without them.
pub(super) fn set_options(stream: &TcpStream, protocol: Protocol) {
    let set = |option: &str, outcome: io::Result<()>| {
        if let Err(error) = outcome {
            tracing::debug!(option, %error, "an option of a connection was not set");
        }
    };
    let socket = SockRef::from(stream);
    let silence = Duration::from_millis(l::TCP_KEEPALIVE_MS);
    let keepalive = TcpKeepalive::new().with_time(silence).with_interval(silence);
    let max_wait = if protocol == Protocol::Kafka { l::KAFKA_UNTAKEN_MS } else { l::TCP_UNTAKEN_MS };
    let max_wait = Some(Duration::from_millis(max_wait));
    set("TCP_NODELAY", stream.set_nodelay(true));
    set("SO_KEEPALIVE", socket.set_tcp_keepalive(&keepalive));
    match protocol {
        // The kernel ends the connection if the other host acknowledges nothing, or keeps its receive window closed,
        // for this long.
        #[cfg(target_os = "linux")]
        Protocol::Grpc | Protocol::Kafka => set("TCP_USER_TIMEOUT", socket.set_tcp_user_timeout(max_wait)),
        #[cfg(not(target_os = "linux"))]
        Protocol::Grpc | Protocol::Kafka => drop(max_wait),
        // Otherwise pages for a peer that reads none would fill megabytes of buffers.
        Protocol::Pages => set("SO_SNDBUF", socket.set_send_buffer_size(l::PAGE_UNREAD_BYTES)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hundreds_of_clients_can_connect_before_the_first_is_accepted() {
        let allowed = std::fs::read_to_string("/proc/sys/net/core/somaxconn").expect("Linux has this setting");
        let clients = allowed.trim().parse::<usize>().expect("it is a number").min(500);
        let socket = Socket::bind("127.0.0.1:0").expect("a port is free");
        let address = socket.local_addr().expect("it is bound");
        // A connection keeps its place in the queue after the client has closed it.
        let connects = |_: &usize| std::net::TcpStream::connect_timeout(&address, Duration::from_secs(10)).is_ok();
        assert_eq!((0..clients).take_while(connects).count(), clients);
    }
}
