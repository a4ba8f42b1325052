//! Lets Kafka clients use the same listener as gRPC clients: the first bytes of a connection tell them apart.
//!
//! The bytes are only peeked at, so detection adds no cost afterwards. HTTP/1 and TLS clients are left to the HTTP
//! library, which refuses them. Any other bytes are treated as an impossible Kafka request length, so the connection is
//! closed without a response, as in Kafka.

use super::closures::{Reason, report};
use super::connection::{Connection, Protocol};
use super::connections::Incoming;
use super::cutoff::AcceptedStream;
use super::machine::Wire;
use super::socket::set_options;
use crate::limits as l;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::AsyncBufReadExt;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_rustls::server::TlsStream;
use tonic::codegen::tokio_stream::Stream;

/// Connections by what their clients seem to speak. Labels `listener` and `protocol`.
const CONNECTIONS_RECOGNISED: &str = "seawall_connections_recognised_total";

/// Accepted connections, apart from those of Kafka clients: `kafka` gets these.
pub struct ByProtocol<F> {
    incoming: Incoming,
    kafka: F,
}

impl Incoming {
    /// Hands the connections of Kafka clients to `kafka`. The others remain. On a simulated network there are no Kafka clients.
    pub fn by_protocol<F: FnMut(Connection) + Send + Unpin + 'static>(mut self, kafka: F) -> ByProtocol<F> {
        self.recognises = true;
        ByProtocol { incoming: self, kafka }
    }
}

impl<F: FnMut(Connection) + Unpin> Stream for ByProtocol<F> {
    type Item = io::Result<Connection>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        loop {
            let connection = ready!(this.incoming.poll_accept(cx));
            if !connection.is_kafka() {
                return Poll::Ready(Some(Ok(connection)));
            }
            (this.kafka)(connection);
        }
    }
}

/// An accepted connection from which nothing was read yet.
pub(super) enum UnreadStream {
    Plain(AcceptedStream),
    Tls(Box<TlsStream<AcceptedStream>>),
}

impl UnreadStream {
    pub(super) fn into_wire(self) -> Box<dyn Wire> {
        match self {
            Self::Plain(stream) => Box::new(stream),
            Self::Tls(stream) => stream,
        }
    }

    fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(stream) => stream,
            Self::Tls(stream) => stream.get_ref().0,
        }
    }

    /// What the client seems to speak, once it has sent something. None: it has hung up.
    async fn detected(&mut self) -> io::Result<Option<DetectedProtocol>> {
        match self {
            Self::Plain(stream) => {
                let mut first = [0; 4];
                let length = stream.peek(&mut first).await?;
                Ok(DetectedProtocol::in_bytes(&first[..length]))
            }
            // HTTP/2 is the only protocol offered through ALPN. Such a client may wait for the server to speak first.
            Self::Tls(stream) if stream.get_ref().1.alpn_protocol().is_some() => Ok(Some(DetectedProtocol::Grpc)),
            Self::Tls(stream) => Ok(DetectedProtocol::in_bytes(stream.fill_buf().await?)),
        }
    }
}

/// Waits for a client's first bytes. Some Kafka clients connect long before their first request, so the idle timeout
/// applies. Returns `None` on timeout, or if the connection fails.
async fn with_idle_timeout<T>(client: SocketAddr, first_bytes: impl Future<Output = io::Result<T>>) -> Option<T> {
    let came = timeout(Duration::from_millis(l::KAFKA_IDLE_MS), first_bytes).await;
    if came.is_err() {
        report(Reason::Silence, Some(client), format_args!("the client has sent nothing for {} ms", l::KAFKA_IDLE_MS));
    }
    came.ok()?.ok()
}

/// Waits until a client begins its handshake or hangs up. Until then it does not count among the handshakes that are under way.
pub(super) async fn await_first_byte(stream: &TcpStream, client: SocketAddr) -> Option<()> {
    with_idle_timeout(client, stream.peek(&mut [0])).await.map(drop)
}

/// Waits for the first bytes of a connection, and prepares it for its protocol. None: they did not come in time.
pub(super) async fn recognise(
    stream: &mut UnreadStream,
    listener: &'static str,
    client: SocketAddr,
) -> Option<Protocol> {
    let detected = with_idle_timeout(client, stream.detected()).await??;
    metrics::counter!(CONNECTIONS_RECOGNISED, "listener" => listener, "protocol" => detected.label()).increment(1);
    if let Some(wrong_protocol_hint) = detected.wrong_protocol_hint()
        && is_log_due(detected)
    {
        tracing::warn!(listener, %client, "{wrong_protocol_hint}");
    }
    if !matches!(detected, DetectedProtocol::Kafka | DetectedProtocol::Unknown) {
        return Some(Protocol::Grpc);
    }
    set_options(stream.socket(), Protocol::Kafka);
    Some(Protocol::Kafka)
}

/// What a client seems to speak.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum DetectedProtocol {
    Grpc,
    Kafka,
    Http1,
    Tls,
    Unknown,
}

impl DetectedProtocol {
    /// Judges by the first bytes, of which one is enough. None: there are none.
    fn in_bytes(first: &[u8]) -> Option<Self> {
        /// A Kafka request starts with its length. This is the first byte of the largest allowed length.
        const LENGTH: u8 = (l::PRODUCE_MESSAGE_BYTES_MAX >> 24) as u8;
        /// The type of TLS records that belong to a handshake.
        const HANDSHAKE: u8 = 22;
        let is_http2 = first.iter().zip(b"PRI ").all(|(came, expected)| came == expected);
        match first {
            [] => None,
            [0..=LENGTH, ..] => Some(Self::Kafka),
            _ if is_http2 => Some(Self::Grpc),
            [HANDSHAKE, ..] => Some(Self::Tls),
            // A method, such as GET.
            [b'A'..=b'Z', ..] => Some(Self::Http1),
            _ => Some(Self::Unknown),
        }
    }

    fn label(self) -> &'static str {
        match self {
            Self::Grpc => "grpc",
            Self::Kafka => "kafka",
            Self::Http1 => "http1",
            Self::Tls => "tls",
            Self::Unknown => "unknown",
        }
    }

    /// A hint for the log if the client speaks a protocol that this listener does not serve.
    fn wrong_protocol_hint(self) -> Option<&'static str> {
        match self {
            Self::Grpc | Self::Kafka => None,
            Self::Http1 => Some("a client speaks HTTP/1, but this listener serves gRPC and Kafka"),
            Self::Tls => Some("a client speaks TLS, but this listener has no certificate"),
            Self::Unknown => Some("a client speaks neither gRPC nor Kafka's protocol"),
        }
    }
}

/// Whether a client that speaks this should be logged: not each one, since a probe may connect every second.
fn is_log_due(detected: DetectedProtocol) -> bool {
    static LOGGED: Mutex<BTreeMap<DetectedProtocol, Instant>> = Mutex::new(BTreeMap::new());
    let (mut logged, interval) = (LOGGED.lock(), Duration::from_millis(l::WRONG_PROTOCOL_LOG_MS));
    let is_due = logged.get(&detected).is_none_or(|last| last.elapsed() >= interval);
    if is_due {
        logged.insert(detected, Instant::now());
    }
    is_due
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connections::ConnectionLimits;
    use crate::cutoff::Cutoff;
    use crate::server;
    use futures_util::StreamExt;
    use socket2::SockRef;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::sync::mpsc;

    fn limits() -> ConnectionLimits {
        ConnectionLimits::new("test", 16)
    }

    /// A listener, and its connections: whether each was handed over as that of a Kafka client.
    async fn listen(limits: &ConnectionLimits) -> (SocketAddr, mpsc::UnboundedReceiver<(bool, Connection)>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        let (others, connections) = mpsc::unbounded_channel();
        let kafka = others.clone();
        let incoming = server::incoming(listener, limits.clone());
        let mut incoming = incoming.by_protocol(move |connection| drop(kafka.send((true, connection))));
        tokio::spawn(async move {
            while let Some(Ok(connection)) = incoming.next().await {
                drop(others.send((false, connection)));
            }
        });
        (address, connections)
    }

    async fn connect(address: SocketAddr, sends: &[u8]) -> TcpStream {
        let mut client = TcpStream::connect(address).await.expect("the backlog takes it");
        client.write_all(sends).await.expect("it is open");
        client
    }

    #[tokio::test]
    async fn the_first_bytes_decide_who_gets_a_connection_and_are_still_there_to_be_read() {
        let cases: [(&[u8], bool); 9] = [
            (b"\x06\x40\0\0", true),
            (b"\x7f\xff\xff\xff", true),
            (b"\xff\xff\xff\xff", true),
            (b"PRI * HTTP/2.0\r\n", false),
            (b"P", false),
            (b"\0\0\0\x01\x07", true),
            (b"\0", true),
            (b"GET / HTTP/1.1\r\n", false),
            (b"\x16\x03\x01\x02\0", false),
        ];
        let (address, mut connections) = listen(&limits()).await;
        let _silent = connect(address, b"").await;
        for (sent, expected) in cases {
            let _client = connect(address, sent).await;
            let (is_kafka, mut connection) = connections.recv().await.expect("it listens");
            let mut read = vec![0; sent.len()];
            connection.read_exact(&mut read).await.expect("all bytes are there");
            assert_eq!((is_kafka, read.as_slice()), (expected, sent));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_sends_nothing_has_as_much_time_as_an_idle_one() {
        let (address, mut connections) = listen(&limits()).await;
        let (mut silent, begun) = (connect(address, b"").await, Instant::now());
        assert!(matches!(silent.read(&mut [0]).await, Ok(0) | Err(_)));
        let waited = begun.elapsed().as_millis() as u64;
        assert!((l::KAFKA_IDLE_MS..l::KAFKA_IDLE_MS + 100).contains(&waited), "{waited} ms");
        connections.try_recv().expect_err("nobody got it");
    }

    #[tokio::test]
    async fn the_connection_of_a_kafka_client_is_useless_unless_a_request_was_answered() {
        let limits = limits();
        let (address, mut connections) = listen(&limits).await;
        for answers in [true, false] {
            let _client = connect(address, b"\0").await;
            let (_, connection) = connections.recv().await.expect("it listens");
            if answers {
                connection.peer().answered();
            }
            drop(connection);
            assert_eq!(limits.has_faults().await, !answers);
        }
    }

    #[tokio::test]
    async fn a_kafka_client_may_read_late_without_losing_its_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let _client = connect(listener.local_addr().expect("bound"), b"\0").await;
        let (stream, address) = listener.accept().await.expect("it is there");
        let mut stream = UnreadStream::Plain(Cutoff::default().admit(stream).expect("nothing is cut off"));
        assert_eq!(recognise(&mut stream, "test", address).await, Some(Protocol::Kafka));
        let timeout = SockRef::from(stream.socket()).tcp_user_timeout().expect("it has this option");
        assert!(timeout.is_some_and(|timeout| timeout > Duration::from_millis(l::STALLED_READER_MS)), "{timeout:?}");
    }

    #[test]
    fn what_a_client_seems_to_speak_is_named() {
        let cases: [(&[u8], Option<DetectedProtocol>); 9] = [
            (b"", None),
            (b"PRI ", Some(DetectedProtocol::Grpc)),
            (b"PRI * HTTP/2.0", Some(DetectedProtocol::Grpc)),
            (b"POST", Some(DetectedProtocol::Http1)),
            (b"GET ", Some(DetectedProtocol::Http1)),
            (b"\x16\x03\x01\x02", Some(DetectedProtocol::Tls)),
            (b"\x01\x0f\xff\xff", Some(DetectedProtocol::Kafka)),
            (b"\x7f\xff\xff\xff", Some(DetectedProtocol::Unknown)),
            (b"\xff\xff\xff\xff", Some(DetectedProtocol::Unknown)),
        ];
        for (first, expected) in cases {
            assert_eq!(DetectedProtocol::in_bytes(first), expected, "{first:?}");
        }
    }

    #[test]
    fn a_wrong_protocol_is_not_logged_for_each_connection() {
        let due = (0..10).filter(|_| is_log_due(DetectedProtocol::Unknown)).count();
        assert_eq!(due, 1);
    }
}
