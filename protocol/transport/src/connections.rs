//! Accepts connections up to the limits of the listener, the process and the peer's address. Excess connections are
//! closed at once.
//!
//! Closing is better than leaving a connection in the backlog: a rejected peer tries another node, whereas one in the
//! backlog believes that it is connected. The process has its own limit because without a free file descriptor it could
//! write neither segments nor votes.

use super::backlog::Backlog;
use super::closures::{Reason, report};
pub use super::connection::Connection;
use super::connection::Protocol;
use super::connection_handle::Progress;
use super::cutoff::Cutoff;
use super::machine::Wire;
use super::peer::Peer;
use super::recognition::{UnreadStream, await_first_byte, recognise};
pub use super::reputation::source;
use super::reputation::{Admission, Audience, ConnectionOutcome, Reputations};
use super::socket::{Listener, Stream, set_options};
use super::tls::{Acceptor, Handshakes};
use crate::limits::{
    ACCEPT_PAUSE_MS, DELAYED_MAX, NODE_DESCRIPTORS_SHARE, PREFACE_MS, SERVER_KEEPALIVE_INTERVAL_MS, SOURCE_SHARE,
};
use parking_lot::Mutex;
use protocol::ids::ConnectionId;
use std::collections::HashMap;
use std::fmt;
use std::future::{Future, poll_fn};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Sleep, sleep};
use tonic::codegen::tokio_stream;

/// Connections closed because too many were open. Label `listener`.
const CONNECTIONS_REFUSED: &str = "seawall_connections_refused_total";

/// How many connections are open, in all and from each address.
#[derive(Debug, Default)]
struct Open {
    all: usize,
    by_address: HashMap<IpAddr, usize>,
}

/// An open connection that is counted until this is dropped.
#[derive(Debug)]
struct Counted {
    open: Arc<Mutex<Open>>,
    from: IpAddr,
}

/// The limit that leaves no room for a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
enum LimitReached {
    #[error("{0} connections are open, which is the limit")]
    Total(usize),
    #[error("{0} connections from its address are open, which is the limit for one address")]
    PerAddress(usize),
}

impl Counted {
    /// Fails if `limit` connections are open, or `share` from this address.
    fn new(open: &Arc<Mutex<Open>>, from: IpAddr, limit: usize, share: usize) -> Result<Self, LimitReached> {
        let mut counts = open.lock();
        let from_address = counts.by_address.get(&from).copied().unwrap_or(0);
        if counts.all >= limit {
            return Err(LimitReached::Total(limit));
        }
        if from_address >= share {
            return Err(LimitReached::PerAddress(share));
        }
        counts.all += 1;
        counts.by_address.insert(from, from_address + 1);
        Ok(Self { open: Arc::clone(open), from })
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let mut open = self.open.lock();
        open.all -= 1;
        if let Some(count) = open.by_address.get_mut(&self.from) {
            *count -= 1;
            if *count == 0 {
                open.by_address.remove(&self.from);
            }
        }
    }
}

/// How many connections a single address may have, out of `limit` in total.
fn share(limit: usize) -> usize {
    (limit / SOURCE_SHARE).max(1)
}

/// How many connections the listeners of a process may have open together.
#[derive(Debug)]
struct ProcessLimit {
    limit: AtomicUsize,
    open: Arc<Mutex<Open>>,
}

impl ProcessLimit {
    fn new(limit: usize) -> Self {
        Self { limit: AtomicUsize::new(limit), open: Arc::default() }
    }

    /// The limit for this audience: a part is reserved for nodes, so that a flood of clients cannot cut the cluster apart.
    fn of(&self, audience: Audience) -> usize {
        let all = self.limit.load(Ordering::SeqCst);
        match audience {
            Audience::Nodes => all,
            Audience::Everybody => all - all / NODE_DESCRIPTORS_SHARE,
        }
    }

    fn acquire(&self, from: IpAddr, audience: Audience) -> Result<Counted, LimitReached> {
        let limit = self.of(audience);
        Counted::new(&self.open, from, limit, share(limit))
    }
}

static PROCESS: LazyLock<Arc<ProcessLimit>> = LazyLock::new(|| Arc::new(ProcessLimit::new(usize::MAX)));

/// Sets how many accepted connections this process may have open, over all listeners. By default only the limits of the listeners count.
pub fn limit_process(connections: usize) {
    PROCESS.limit.store(connections, Ordering::SeqCst);
}

/// How many connections a listener may have open, and how it treats them. Clones share the count.
#[derive(Debug, Clone)]
pub struct ConnectionLimits {
    listener: &'static str,
    limit: usize,
    protocol: Protocol,
    audience: Audience,
    ping_interval: Duration,
    open: Arc<Mutex<Open>>,
    process: Arc<ProcessLimit>,
    reputations: Arc<Mutex<Reputations>>,
    /// When a connection was last logged for exceeding the creation rate quota, in whole seconds since boot.
    pace_logged: Arc<AtomicU64>,
    pace: Option<Pace>,
    cutoff: Cutoff,
}

/// For how long to delay a new connection from an address. None: close it.
#[derive(Clone)]
struct Pace(Arc<dyn Fn(IpAddr) -> Option<Duration> + Send + Sync>);

impl fmt::Debug for Pace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Pace")
    }
}

impl ConnectionLimits {
    /// For a gRPC listener that has at most `limit` connections open. Its name is a label of metrics and a field of log lines.
    pub fn new(listener: &'static str, limit: usize) -> Self {
        Self::within(&PROCESS, listener, limit, Protocol::Grpc, Audience::Everybody)
    }

    /// For a gRPC listener of nodes.
    pub fn nodes(listener: &'static str, limit: usize) -> Self {
        Self::within(&PROCESS, listener, limit, Protocol::Grpc, Audience::Nodes)
    }

    /// For a listener of HTTP/1 pages.
    pub fn pages(listener: &'static str, limit: usize) -> Self {
        Self::within(&PROCESS, listener, limit, Protocol::Pages, Audience::Everybody)
    }

    fn within(
        process: &Arc<ProcessLimit>,
        listener: &'static str,
        limit: usize,
        protocol: Protocol,
        audience: Audience,
    ) -> Self {
        // So that the metric exists, and has a rate, before the first refusal.
        metrics::counter!(CONNECTIONS_REFUSED, "listener" => listener).increment(0);
        Self {
            listener,
            limit,
            protocol,
            audience,
            ping_interval: Duration::from_millis(SERVER_KEEPALIVE_INTERVAL_MS),
            open: Arc::default(),
            process: Arc::clone(process),
            reputations: Arc::new(Mutex::new(Reputations::new(listener, audience))),
            pace_logged: Arc::default(),
            pace: None,
            cutoff: Cutoff::default(),
        }
    }

    /// For a server that pings a peer after this silence.
    pub fn ping_interval(self, ping_interval: Duration) -> Self {
        Self { ping_interval, ..self }
    }

    /// Delays each new connection for as long as `pace` says, or closes it if that says None.
    pub fn paced(self, pace: impl Fn(IpAddr) -> Option<Duration> + Send + Sync + 'static) -> Self {
        Self { pace: Some(Pace(Arc::new(pace))), ..self }
    }

    /// Lets this cutoff close the listener's connections.
    pub fn closed_by(self, cutoff: Cutoff) -> Self {
        Self { cutoff, ..self }
    }

    fn acquire(&self, address: SocketAddr) -> Option<ConnectionPermit> {
        let refused = |(whose, why): &(&str, LimitReached)| {
            self.count_refused();
            let why = format_args!("too many connections for listener {}: {why} ({whose})", self.listener);
            report(Reason::TooManyConnections, Some(address), why);
        };
        self.try_acquire(address.ip()).inspect_err(refused).ok()
    }

    /// Counts a new connection against the limits. The error says whether the process's or the listener's limit was
    /// reached.
    fn try_acquire(&self, address: IpAddr) -> Result<ConnectionPermit, (&'static str, LimitReached)> {
        let from = source(address);
        let share = if self.audience == Audience::Everybody { share(self.limit) } else { self.limit };
        let of_process = |why| ("set by the process's file descriptors, see `ulimit -n`", why);
        let counted = [
            self.process.acquire(from, self.audience).map_err(of_process)?,
            Counted::new(&self.open, from, self.limit, share).map_err(|why| ("fixed for a listener", why))?,
        ];
        Ok(ConnectionPermit { outcome: ConnectionOutcome::new(&self.reputations, from), _counted: counted })
    }

    /// How long the address's quota delays a new connection. `None` means that the connection must be closed.
    fn pace(&self, address: IpAddr) -> Option<Duration> {
        let delay = self.pace.as_ref().map_or(Some(Duration::ZERO), |pace| pace.0(address));
        if delay.is_none() {
            self.count_refused();
            let second = crate::clock::boot().as_secs();
            if self.pace_logged.swap(second, Ordering::Relaxed) != second {
                let listener = self.listener;
                tracing::warn!(listener, %address, "the quota connection_creation_rate is used up: closing new connections");
            }
        }
        delay
    }

    fn count_refused(&self) {
        metrics::counter!(CONNECTIONS_REFUSED, "listener" => self.listener).increment(1);
    }

    fn connection(&self, (stream, protocol, mut peer, permit): Prepared) -> Connection {
        if protocol == Protocol::Grpc && self.audience == Audience::Everybody {
            peer.backlog = Some(Backlog::of_application());
        }
        let first = Duration::from_millis(PREFACE_MS);
        Connection::new(stream, peer, protocol, first, self.ping_interval, Box::new(permit))
    }

    /// Whether any connection ended with a fault. Waits until none is open.
    #[cfg(test)]
    pub(super) async fn has_faults(&self) -> bool {
        while self.open.lock().all > 0 {
            tokio::task::yield_now().await;
        }
        self.reputations.lock().has_faults()
    }
}

/// An open connection's share of the connection limits, released on drop.
#[derive(Debug)]
struct ConnectionPermit {
    outcome: ConnectionOutcome,
    /// One count against the process's limit, and one against the listener's.
    _counted: [Counted; 2],
}

/// The accepted connections of one socket.
pub struct Incoming {
    listener: Listener,
    limits: ConnectionLimits,
    /// Set after a failed accept. The next attempt waits for this timer.
    pause: Option<Pin<Box<Sleep>>>,
    handshakes: Option<Handshakes>,
    /// Whether each connection's protocol is detected from its first bytes.
    pub(super) recognises: bool,
    /// Connections that are being delayed, are in their TLS handshake, or have sent nothing yet.
    preparing: JoinSet<Option<Prepared>>,
}

type Prepared = (Box<dyn Wire>, Protocol, Peer, ConnectionPermit);

impl tokio_stream::Stream for Incoming {
    type Item = io::Result<Connection>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_accept(cx).map(|connection| Some(Ok(connection)))
    }
}

impl axum::serve::Listener for Incoming {
    type Io = Connection;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Connection, SocketAddr) {
        let connection = poll_fn(|cx| self.poll_accept(cx)).await;
        let peer = connection.peer().address.expect("an accepted connection has one");
        (connection, peer)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

impl Incoming {
    pub(super) fn new(listener: Listener, limits: ConnectionLimits) -> Self {
        Self { listener, limits, pause: None, handshakes: None, recognises: false, preparing: JoinSet::new() }
    }

    /// Enables TLS if there is an acceptor. Connections on a simulated network stay plaintext.
    pub fn secured(mut self, acceptor: Option<Acceptor>) -> Self {
        self.handshakes = acceptor.map(|acceptor| Handshakes::new(acceptor, self.limits.listener));
        self
    }

    pub(super) fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<Connection> {
        loop {
            while let Poll::Ready(Some(prepared)) = self.preparing.poll_join_next(cx) {
                if let Ok(Some(prepared)) = prepared {
                    return Poll::Ready(self.limits.connection(prepared));
                }
            }
            if let Some(pause) = &mut self.pause {
                ready!(pause.as_mut().poll(cx));
                self.pause = None;
            }
            match ready!(self.listener.poll_accept(cx)) {
                Ok((stream, address)) => {
                    let Some(permit) = self.limits.acquire(address) else { continue };
                    if let Some(connection) = self.begin(stream, address, permit) {
                        return Poll::Ready(connection);
                    }
                }
                // Back off: without a free file descriptor, for example, the next attempt would fail at once.
                Err(error) => {
                    tracing::warn!(%error, listener = self.limits.listener, "a connection could not be accepted");
                    self.pause = Some(Box::pin(sleep(Duration::from_millis(ACCEPT_PAUSE_MS))));
                }
            }
        }
    }

    /// Sets up an accepted connection. Returns `None` if the connection was closed, or will become ready later.
    fn begin(&mut self, stream: Stream, address: SocketAddr, mut permit: ConnectionPermit) -> Option<Connection> {
        let connection = Some(ConnectionId::new(crate::clock::now(), address.port()));
        let mut peer =
            Peer { address: Some(address), connection, handle: permit.outcome.handle.clone(), ..Peer::default() };
        let (protocol, listener) = (self.limits.protocol, self.limits.listener);
        let stream = match stream {
            Stream::Tcp(stream) => stream,
            // On a simulated network there are no floods, no TLS and no Kafka clients.
            Stream::Simulated(wire) => return Some(self.limits.connection((wire, protocol, peer, permit))),
        };
        let Some(stream) = self.limits.cutoff.admit(stream) else {
            permit.outcome.handle.record(Progress::NotServed);
            return None;
        };
        set_options(&stream, protocol);
        let delay = match permit.outcome.admission() {
            Admission::Serve => None,
            Admission::Delay(delay) => Some(delay),
            Admission::Close => {
                let why =
                    format_args!("{DELAYED_MAX} from its address are delayed, as many earlier ones came to nothing");
                report(Reason::TooManyConnections, Some(address), why);
                permit.outcome.handle.record(Progress::NotServed);
                self.limits.count_refused();
                return None;
            }
        };
        let Some(pace) = self.limits.pace(address.ip()) else {
            permit.outcome.handle.record(Progress::NotServed);
            return None;
        };
        let delay = delay.max(Some(pace).filter(|pace| !pace.is_zero()));
        if delay.is_none() && self.handshakes.is_none() && !self.recognises {
            return Some(self.limits.connection((Box::new(stream), protocol, peer, permit)));
        }
        let (handshakes, recognises) = (self.handshakes.clone(), self.recognises);
        self.preparing.spawn(async move {
            let stream = match delay {
                Some(delay) => permit.outcome.wait(stream, delay).await?,
                None => stream,
            };
            if recognises && handshakes.is_some() {
                await_first_byte(&stream, address).await?;
            }
            let mut stream = match handshakes {
                Some(handshakes) => {
                    let (stream, certified) = handshakes.accept(stream).await?;
                    (peer.node, peer.subject) = (certified.node, certified.subject);
                    peer.is_private = matches!(stream, UnreadStream::Tls(_));
                    stream
                }
                None => UnreadStream::Plain(stream),
            };
            let protocol = if recognises { recognise(&mut stream, listener, address).await? } else { protocol };
            Some((stream.into_wire(), protocol, peer, permit))
        });
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits as l;
    use crate::server;
    use axum::serve::Listener as _;
    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpStream};

    const LOCALHOST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    async fn listen(limits: ConnectionLimits) -> (Incoming, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        (server::incoming(listener, limits), address)
    }

    async fn connect(address: SocketAddr) -> TcpStream {
        TcpStream::connect(address).await.expect("the backlog takes it")
    }

    /// Accepts until the peer of this connection sees it closed.
    async fn expect_closed(incoming: &mut Incoming, mut client: TcpStream) {
        tokio::select! {
            _ = incoming.accept() => panic!("it was accepted"),
            read = client.read_u8() => read.expect_err("it was closed"),
        };
    }

    #[tokio::test]
    async fn a_connection_beyond_the_limit_is_closed_until_another_one_ends() {
        let (mut incoming, address) = listen(ConnectionLimits::nodes("test", 2)).await;
        let _clients = [connect(address).await, connect(address).await];
        let (first, _second) = (incoming.accept().await, incoming.accept().await);
        expect_closed(&mut incoming, connect(address).await).await;
        drop(first);
        let fourth = connect(address).await;
        let (_accepted, peer) = incoming.accept().await;
        assert_eq!(peer, fourth.local_addr().expect("connected"));
    }

    #[tokio::test]
    async fn a_connection_beyond_the_quota_of_its_address_is_closed() {
        let (mut incoming, address) = listen(ConnectionLimits::new("test", 10).paced(|_| None)).await;
        expect_closed(&mut incoming, connect(address).await).await;
    }

    fn limits(process: &Arc<ProcessLimit>, limit: usize, audience: Audience) -> ConnectionLimits {
        ConnectionLimits::within(process, "test", limit, Protocol::Grpc, audience)
    }

    fn acquire(limits: &ConnectionLimits) -> Option<ConnectionPermit> {
        limits.try_acquire(LOCALHOST).ok()
    }

    #[test]
    fn one_address_may_not_use_up_a_listener_unless_it_is_for_nodes() {
        for (audience, most) in [(Audience::Everybody, 2), (Audience::Nodes, 4)] {
            let limits = limits(&Arc::new(ProcessLimit::new(16)), 4, audience);
            let mut held: Vec<_> = (0..most).map(|_| acquire(&limits).expect("below the limit")).collect();
            assert!(acquire(&limits).is_none(), "{audience:?}");
            held.pop();
            assert!(acquire(&limits).is_some(), "{audience:?}: one was given back");
        }
    }

    #[test]
    fn one_address_may_not_use_up_the_process_by_way_of_several_listeners() {
        let process = Arc::new(ProcessLimit::new(8));
        let (one, other) = (limits(&process, 64, Audience::Nodes), limits(&process, 64, Audience::Nodes));
        let mut held: Vec<_> =
            [&one, &other, &one, &other].into_iter().map(|limits| acquire(limits).expect("below the limit")).collect();
        assert!(acquire(&one).is_none() && acquire(&other).is_none());
        held.pop();
        assert!(acquire(&one).is_some(), "one was given back");
    }

    /// Connections of a process to other listeners, each from an address of its own.
    fn elsewhere(process: &ProcessLimit, count: usize) -> Vec<Counted> {
        let address = |number: u8| IpAddr::from([10, 0, 0, number]);
        (0..).map(address).take(count).filter_map(|from| process.acquire(from, Audience::Everybody).ok()).collect()
    }

    #[test]
    fn the_last_connections_of_a_process_are_for_nodes() {
        let process = Arc::new(ProcessLimit::new(NODE_DESCRIPTORS_SHARE));
        let (others, nodes) = (limits(&process, 64, Audience::Everybody), limits(&process, 64, Audience::Nodes));
        let held = elsewhere(&process, NODE_DESCRIPTORS_SHARE - 1);
        assert_eq!(held.len(), NODE_DESCRIPTORS_SHARE - 1);
        assert!(acquire(&others).is_none(), "the last one is reserved");
        assert!(acquire(&nodes).is_some(), "for a node");
    }

    #[test]
    fn listeners_share_the_limit_of_their_process() {
        let process = Arc::new(ProcessLimit::new(16));
        let _elsewhere = elsewhere(&process, process.of(Audience::Everybody) - 1);
        let (one, other) = (limits(&process, 16, Audience::Everybody), limits(&process, 16, Audience::Everybody));
        let held = acquire(&one).expect("one is left");
        assert!(acquire(&other).is_none());
        drop(held);
        assert!(acquire(&other).is_some(), "it was given back");
    }

    #[tokio::test]
    async fn an_address_whose_connections_are_useless_is_delayed_and_then_served() {
        let (mut incoming, address) = listen(ConnectionLimits::new("test", 16)).await;
        for _ in 0..l::USELESS_ALLOWED + 20 {
            drop(ConnectionOutcome::new(&incoming.limits.reputations, LOCALHOST));
        }
        drop(connect(address).await);
        let stays = connect(address).await;
        let (served, peer) = incoming.accept().await;
        assert_eq!(peer, stays.local_addr().expect("connected"), "the one that hung up is never served");
        served.peer().handle.record(Progress::Answered);
    }

    #[tokio::test]
    async fn a_connection_closed_because_many_are_delayed_does_not_count_against_its_address() {
        let (mut incoming, address) = listen(ConnectionLimits::new("test", 16)).await;
        let limits = incoming.limits.clone();
        let outcome = || ConnectionOutcome::new(&limits.reputations, LOCALHOST);
        for _ in 0..l::USELESS_ALLOWED + 20 {
            drop(outcome());
        }
        let mut delayed: Vec<_> = (0..l::DELAYED_MAX).map(|_| outcome()).collect();
        assert!(delayed.iter_mut().all(|outcome| matches!(outcome.admission(), Admission::Delay(_))));
        expect_closed(&mut incoming, connect(address).await).await;
        let before = limits.reputations.lock().useless_from(LOCALHOST);
        expect_closed(&mut incoming, connect(address).await).await;
        assert!(limits.reputations.lock().useless_from(LOCALHOST) <= before);
    }
}
