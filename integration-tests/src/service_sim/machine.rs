//! The simulated machine of a node: network and time of turmoil, random numbers from the seed.
//!
//! Turmoil refuses a connection across a network fault at once, and never frees its port. So [`Simulated`] holds such a
//! connection attempt as a kernel does: it tries again after growing pauses, until the network fault ends or the caller gives up.

use super::links::{Direction, Links};
use crate::random::Random;
use futures_util::FutureExt;
use std::fmt;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use transport::machine::{Accept, Accepted, Clocks, Machine, MachineFuture, Wire};
use turmoil::net::{TcpListener, TcpStream};
use turmoil::{Builder, Sim};

/// What every clock shows at the start.
const UPTIME: Duration = Duration::from_secs(1_000);

/// Seconds since 1970 at the start.
pub const EPOCH: Duration = Duration::from_secs(1_800_000_000);

/// Pause before the second attempt to connect; it doubles each time.
const DIAL_AGAIN: Duration = Duration::from_secs(1);

/// An empty simulated network. A message takes up to `latency`.
pub fn simulation(seed: u64, latency: Duration) -> Sim<'static> {
    Builder::new()
        .rng_seed(seed)
        .epoch(SystemTime::UNIX_EPOCH + EPOCH)
        .simulation_duration(Duration::from_secs(3_600))
        .tick_duration(Duration::from_millis(1))
        .min_message_latency(Duration::from_micros(200))
        .max_message_latency(latency)
        // Turmoil never frees the port of a connection that was not established.
        .ephemeral_ports(10_000..=65_000)
        .tcp_capacity(4_096)
        .build()
}

/// The machine of one run.
#[derive(Debug)]
pub struct Simulated {
    state: Mutex<State>,
    slowest: Duration,
    links: Arc<Links>,
}

#[derive(Debug)]
struct State {
    random: Random,
    elapsed: Duration,
}

impl Simulated {
    /// Each piece of blocking work takes up to `slowest`.
    pub fn new(seed: u64, slowest: Duration, links: Arc<Links>) -> Self {
        let state = Mutex::new(State { random: Random::new(seed), elapsed: Duration::ZERO });
        Self { state, slowest, links }
    }

    fn elapsed(&self) -> Duration {
        let mut state = self.state.lock().expect("no holder panics");
        // There is no time outside of a host, nor while a host is taken down.
        state.elapsed = simulated_now().unwrap_or(state.elapsed).max(state.elapsed);
        state.elapsed
    }
}

/// Simulated time. None outside of a host and while one is taken down: what is dropped then runs on no runtime, and turmoil
/// would read the real clock.
pub fn simulated_now() -> Option<Duration> {
    tokio::runtime::Handle::try_current().ok()?;
    turmoil::sim_elapsed()
}

/// Simulated time, or zero where there is none.
pub fn now() -> Duration {
    simulated_now().unwrap_or_default()
}

impl Machine for Simulated {
    fn clocks(&self) -> Clocks {
        let elapsed = self.elapsed();
        Clocks { boot: UPTIME + elapsed, awake: UPTIME + elapsed, wall: EPOCH + elapsed }
    }

    fn random(&self) -> u128 {
        let random = &mut self.state.lock().expect("no holder panics").random;
        u128::from(random.number()) << 64 | u128::from(random.number())
    }

    fn work_time(&self) -> Duration {
        let micros = u64::try_from(self.slowest.as_micros()).unwrap_or(u64::MAX);
        Duration::from_micros(self.state.lock().expect("no holder panics").random.below(micros + 1))
    }

    fn bind(&self, address: &str) -> io::Result<Arc<dyn Accept>> {
        let bound = TcpListener::bind(address).now_or_never().expect("turmoil binds at once")?;
        Ok(Arc::new(Bound(bound, Arc::clone(&self.links))))
    }

    fn connect(&self, host: &str, port: u16) -> MachineFuture<io::Result<Box<dyn Wire>>> {
        let (host, links) = (host.to_owned(), Arc::clone(&self.links));
        Box::pin(async move {
            let ways = links.current_host().map(|from| (from, turmoil::lookup(host.as_str())));
            if let Some((from, to)) = ways {
                links.dials(from, now());
                let mut again = DIAL_AGAIN;
                loop {
                    links.traffic((from, to), now());
                    if !links.is_blocked(&[(from, to), (to, from)]) {
                        break;
                    }
                    simulated_pause(again).await;
                    again *= 2;
                }
            }
            let stream = TcpStream::connect((host.as_str(), port)).await?;
            let way = (stream.local_addr()?.ip(), stream.peer_addr()?.ip());
            Ok(Box::new(Connection { stream, way, links }) as Box<dyn Wire>)
        })
    }
}

struct Bound(TcpListener, Arc<Links>);

impl fmt::Debug for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Bound({})", self.local_addr())
    }
}

impl Accept for Bound {
    fn local_addr(&self) -> SocketAddr {
        self.0.local_addr().expect("turmoil knows where it is bound")
    }

    fn accept(self: Arc<Self>) -> MachineFuture<Accepted> {
        Box::pin(async move {
            let (stream, peer) = self.0.accept().await?;
            let way = (stream.local_addr()?.ip(), peer.ip());
            let connection = Connection { stream, way, links: Arc::clone(&self.1) };
            Ok((Box::new(connection) as Box<dyn Wire>, peer))
        })
    }
}

/// A connection that records its traffic.
#[derive(Debug)]
struct Connection {
    stream: TcpStream,
    way: Direction,
    links: Arc<Links>,
}

impl Connection {
    fn sent(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if matches!(written, Poll::Ready(Ok(count)) if count > 0) {
            self.links.traffic(self.way, now());
        }
        written
    }
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.sent(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bytes);
        self.sent(written)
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

/// Waits on the simulated clock.
pub async fn simulated_pause(time: Duration) {
    tokio::time::sleep(time).await;
}
