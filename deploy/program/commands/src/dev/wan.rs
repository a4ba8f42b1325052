//! A simulated WAN: TCP proxies that delay what passes through them, and that can be limited and cut. For dev clusters, tests and drills.
//!
//! Bytes arrive in order and complete, half a round trip after they were sent. The delay alone does not limit the throughput, so unlike
//! on a real network the sizes of socket buffers do not matter. A cut is silent: nothing arrives and nobody is told, and what was sent
//! meanwhile arrives once it heals, as TCP would send it again.

use crate::limits::{POLL_INTERVAL, WAN_BURST, WAN_CHUNK_BYTES, WAN_CHUNKS_IN_FLIGHT};
use crate::limits::{WAN_CONNECT_PATIENCE, WAN_CONNECTIONS_MAX};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conditions {
    pub rtt_ms: u64,
    /// For the requests of all connections together, and again for their responses. None or 0: no limit.
    pub bytes_per_second: Option<u64>,
    pub is_cut: bool,
}

impl fmt::Display for Conditions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ms round trip", self.rtt_ms)?;
        if let Some(rate) = self.bytes_per_second {
            write!(f, ", at most {rate} bytes per second")?;
        }
        f.write_str(if self.is_cut { ", CUT" } else { "" })
    }
}

/// Dropping it closes all of its listeners and connections.
#[derive(Debug)]
pub struct Wan {
    line: Arc<Line>,
    listeners: JoinSet<()>,
}

/// What all connections share.
#[derive(Debug)]
pub(crate) struct Line {
    conditions: watch::Sender<Conditions>,
    /// Until when the bandwidth is used up, for requests and for responses.
    busy_until: [Mutex<Instant>; 2],
}

/// Bytes and when they arrive. No bytes: the end of the stream.
type Chunk = (Instant, Vec<u8>);

impl Wan {
    pub fn new(conditions: Conditions) -> Self {
        Self { line: Line::new(conditions), listeners: JoinSet::new() }
    }

    /// Listens at `from`, and passes its connections on to `to`. Returns the address that it listens at, so `from` may have port 0.
    pub async fn forward(&mut self, from: SocketAddr, to: SocketAddr) -> io::Result<SocketAddr> {
        let listener = TcpListener::bind(from).await?;
        let address = listener.local_addr()?;
        self.listeners.spawn(accept(listener, to, self.line.clone()));
        Ok(address)
    }

    pub fn conditions(&self) -> Conditions {
        *self.line.conditions.borrow()
    }

    /// Changes the conditions, also for open connections.
    pub fn set(&self, conditions: Conditions) {
        self.line.conditions.send_replace(conditions);
    }

    pub fn cut(&self) {
        self.line.set_cut(true);
    }

    pub fn heal(&self) {
        self.line.set_cut(false);
    }
}

async fn accept(listener: TcpListener, to: SocketAddr, line: Arc<Line>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            Some(_) = connections.join_next() => {}
            accepted = listener.accept(), if connections.len() < WAN_CONNECTIONS_MAX => match accepted {
                // Both ends see an error of the connection as its end.
                Ok((client, _)) => drop(connections.spawn(line.clone().connect(client, to))),
                // Out of file descriptors, until a connection ends.
                Err(_) => sleep(POLL_INTERVAL).await,
            },
        }
    }
}

impl Line {
    pub(crate) fn new(conditions: Conditions) -> Arc<Self> {
        let busy_until = [Instant::now(); 2].map(Mutex::new);
        Arc::new(Self { conditions: watch::channel(conditions).0, busy_until })
    }

    pub(crate) fn set_cut(&self, is_cut: bool) {
        self.conditions.send_modify(|conditions| conditions.is_cut = is_cut);
    }

    /// Passes a connection on to `to`, and carries it until both sides have closed it.
    pub(crate) async fn connect(self: Arc<Self>, mut client: TcpStream, to: SocketAddr) -> io::Result<()> {
        timeout(WAN_CONNECT_PATIENCE, self.healed()).await?;
        // TCP's handshake, which the client has had for free.
        sleep(self.one_way() * 2).await;
        let mut server = TcpStream::connect(to).await?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
        let [requests, responses] = &self.busy_until;
        tokio::try_join!(self.carry(from_client, to_server, requests), self.carry(from_server, to_client, responses))?;
        Ok(())
    }

    fn one_way(&self) -> Duration {
        Duration::from_millis(self.conditions.borrow().rtt_ms) / 2
    }

    async fn healed(&self) {
        let mut conditions = self.conditions.subscribe();
        while conditions.borrow_and_update().is_cut {
            if conditions.changed().await.is_err() {
                return;
            }
        }
    }

    /// Carries one direction of a connection, up to its end.
    async fn carry(&self, from: ReadHalf<'_>, to: WriteHalf<'_>, busy_until: &Mutex<Instant>) -> io::Result<()> {
        let (sent, arriving) = mpsc::channel(WAN_CHUNKS_IN_FLIGHT);
        tokio::try_join!(self.send(from, sent, busy_until), self.deliver(arriving, to))?;
        Ok(())
    }

    async fn send(
        &self,
        mut from: ReadHalf<'_>,
        sent: mpsc::Sender<Chunk>,
        busy_until: &Mutex<Instant>,
    ) -> io::Result<()> {
        let mut buffer = vec![0; WAN_CHUNK_BYTES];
        loop {
            // A reset ends the stream like a close: after what is still on its way.
            let length = from.read(&mut buffer).await.unwrap_or(0);
            wait_for(self.reserve(length, busy_until)).await;
            let chunk = (Instant::now() + self.one_way(), buffer[..length].to_vec());
            sent.send(chunk).await.map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
            if length == 0 {
                return Ok(());
            }
        }
    }

    /// Takes the bandwidth for so many bytes, and returns when they will have been sent.
    fn reserve(&self, bytes: usize, busy_until: &Mutex<Instant>) -> Instant {
        let (now, limit) = (Instant::now(), self.conditions.borrow().bytes_per_second);
        let Some(rate) = limit.filter(|rate| *rate > 0) else { return now };
        let mut busy_until = busy_until.lock();
        let begin = now.checked_sub(WAN_BURST).unwrap_or(now).max(*busy_until);
        *busy_until = begin + Duration::from_secs_f64(bytes as f64 / rate as f64);
        *busy_until
    }

    async fn deliver(&self, mut arriving: mpsc::Receiver<Chunk>, mut to: WriteHalf<'_>) -> io::Result<()> {
        while let Some((due, bytes)) = arriving.recv().await {
            wait_for(due).await;
            self.healed().await;
            to.write_all(&bytes).await?;
        }
        to.shutdown().await
    }
}

/// A timer is rounded up to the next millisecond even if it is due, which would limit the throughput.
async fn wait_for(due: Instant) {
    if due > Instant::now() {
        sleep_until(due).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOOPBACK: ([u8; 4], u16) = ([127, 0, 0, 1], 0);

    /// A WAN, and both ends of a connection through it.
    async fn connected(conditions: Conditions) -> (Wan, TcpStream, TcpStream) {
        let listener = TcpListener::bind(SocketAddr::from(LOOPBACK)).await.unwrap();
        let mut wan = Wan::new(conditions);
        let address = wan.forward(LOOPBACK.into(), listener.local_addr().unwrap()).await.unwrap();
        let client = TcpStream::connect(address).await.unwrap();
        let (server, _) = listener.accept().await.unwrap();
        (wan, client, server)
    }

    /// How long so many bytes, and the end of the stream, take from one end to the other.
    async fn transfer(from: &mut TcpStream, to: &mut TcpStream, bytes: usize) -> Duration {
        let sent = Vec::from_iter(0..251_u8).repeat(bytes / 251 + 1);
        let (begun, mut received) = (Instant::now(), Vec::new());
        let send = async {
            from.write_all(&sent).await?;
            from.shutdown().await
        };
        tokio::try_join!(send, to.read_to_end(&mut received)).unwrap();
        assert!(received == sent, "{} of {} bytes have arrived, or others", received.len(), sent.len());
        begun.elapsed()
    }

    #[tokio::test]
    async fn each_direction_is_delayed_but_not_slowed_down() {
        let (_wan, mut client, mut server) = connected(Conditions { rtt_ms: 400, ..Conditions::default() }).await;
        assert!(transfer(&mut client, &mut server, 1).await >= Duration::from_millis(200));
        // With one chunk at a time, this would take 51 s.
        let took = transfer(&mut server, &mut client, 16 << 20).await;
        assert!((Duration::from_millis(200)..Duration::from_secs(20)).contains(&took), "{took:?}");
    }

    #[tokio::test]
    async fn the_bandwidth_is_limited() {
        let conditions = Conditions { bytes_per_second: Some(1_000_000), ..Conditions::default() };
        let (_wan, mut client, mut server) = connected(conditions).await;
        assert!(transfer(&mut server, &mut client, 300_000).await >= Duration::from_millis(300) - WAN_BURST);
    }

    #[tokio::test]
    async fn a_cut_is_silent_and_loses_nothing() {
        let (wan, mut client, mut server) = connected(Conditions::default()).await;
        wan.cut();
        client.write_all(b"late").await.unwrap();
        drop(client);
        let mut received = Vec::new();
        assert!(timeout(Duration::from_millis(100), server.read_to_end(&mut received)).await.is_err());
        assert!(received.is_empty());
        wan.heal();
        server.read_to_end(&mut received).await.unwrap();
        assert_eq!(received, b"late");
    }
}
