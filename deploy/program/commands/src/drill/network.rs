//! The network of a drill: a proxy in front of each port of each node, through which nodes and applications reach each other.
//!
//! Each pair of parties has a [`Line`] of its own, with the delay of their distance, which can be cut. Each node connects from a loopback
//! address of its own, and the applications from 127.0.0.1, so it costs nothing to tell them apart. The applications are at no distance from
//! any node. While a node is down its proxies are closed, so that connections are refused as they would be without them.

use crate::dev::cluster::DevError;
use crate::dev::layout::Node;
use crate::dev::wan::{Conditions, Line};
use crate::limits::{DEV_WAN_RTT_MS, POLL_INTERVAL, WAN_CONNECTIONS_MAX};
use crate::node::NodeName;
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The source address of the first node that starts.
const FIRST_SOURCE: Ipv4Addr = Ipv4Addr::new(127, 1, 0, 1);

/// One end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Party {
    /// The workload, the drill itself, and the commands that it runs.
    Applications,
    /// A node, with the number of its cluster.
    Node(usize, NodeName),
}

#[derive(Debug)]
pub(super) struct Network {
    shared: Arc<Shared>,
    /// The proxies of each node that runs. They own their connections.
    proxies: Mutex<BTreeMap<Party, JoinSet<()>>>,
    /// A node gets a new source address at each start, so that nothing arrives from its former process.
    next_source: AtomicU32,
}

#[derive(Debug)]
struct Shared {
    /// The round trip between two data centres of a cluster.
    distance_ms: u64,
    nodes: RwLock<BTreeMap<Party, Member>>,
    /// By their two ends, the lower first.
    lines: Mutex<BTreeMap<[Party; 2], Arc<Line>>>,
}

#[derive(Debug)]
struct Member {
    /// Its region and data centre.
    site: (Option<String>, String),
    source: IpAddr,
    /// Dropping it ends the connections that the node has opened.
    runs: watch::Sender<()>,
}

impl Network {
    pub(super) fn new(distance_ms: u64) -> Self {
        let shared = Shared { distance_ms, nodes: RwLock::default(), lines: Mutex::default() };
        Self { shared: Arc::new(shared), proxies: Mutex::default(), next_source: FIRST_SOURCE.to_bits().into() }
    }

    /// Opens the proxies of a node that is about to start. Returns the address from which it has to connect.
    pub(super) fn attach(&self, party: Party, node: &Node) -> Result<IpAddr, DevError> {
        let mut proxies = JoinSet::new();
        for port in [Some(node.port), node.internal_port].into_iter().flatten() {
            let [from, to] = [node.advertised(port), port].map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
            let listener = listen(from).map_err(DevError::io(format!("cannot listen at {from}")))?;
            proxies.spawn(self.shared.clone().accept(listener, party, to));
        }
        let source = Ipv4Addr::from_bits(self.next_source.fetch_add(1, Ordering::Relaxed)).into();
        let site = (node.region.clone(), node.dc.clone());
        self.shared.nodes.write().insert(party, Member { site, source, runs: watch::channel(()).0 });
        self.proxies.lock().insert(party, proxies);
        Ok(source)
    }

    /// Closes the proxies and all connections of a node that has ended. What is on its way from or to the node never arrives.
    pub(super) async fn detach(&self, party: Party) {
        self.shared.nodes.write().remove(&party);
        let proxies = self.proxies.lock().remove(&party);
        proxies.unwrap_or_default().shutdown().await;
    }

    /// The nodes that run, in all clusters.
    pub(super) fn nodes(&self) -> Vec<Party> {
        self.shared.nodes.read().keys().copied().collect()
    }

    /// Silently stops all traffic between each of `some` and each of `others`. Returns how many connections that interrupts.
    pub(super) fn cut(&self, some: &[Party], others: &[Party]) -> usize {
        let pairs = some.iter().flat_map(|one| others.iter().map(move |other| [*one, *other]));
        let cut = |pair| {
            let line = self.shared.line(pair);
            line.set_cut(true);
            // Each connection holds its line, besides the map and this function.
            Arc::strong_count(&line).saturating_sub(2)
        };
        pairs.map(cut).sum()
    }

    /// Ends all cuts of these parties.
    pub(super) fn heal(&self, parties: &[Party]) {
        let lines = self.shared.lines.lock();
        let theirs = lines.iter().filter(|(ends, _)| ends.iter().any(|end| parties.contains(end)));
        theirs.for_each(|(_, line)| line.set_cut(false));
    }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let listener = std::net::TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}

impl Shared {
    async fn accept(self: Arc<Self>, listener: TcpListener, party: Party, to: SocketAddr) {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                Some(_) = connections.join_next() => {}
                accepted = listener.accept(), if connections.len() < WAN_CONNECTIONS_MAX => match accepted {
                    // Both ends see an error of the connection as its end.
                    Ok((client, _)) => drop(connections.spawn(self.clone().carry(client, party, to))),
                    // Out of file descriptors, until a connection ends.
                    Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
                },
            }
        }
    }

    async fn carry(self: Arc<Self>, client: TcpStream, party: Party, to: SocketAddr) -> io::Result<()> {
        let Some((origin, runs)) = self.origin(client.peer_addr()?.ip()) else { return Ok(()) };
        let carrying = self.line([origin, party]).connect(client, to);
        let Some(mut runs) = runs else { return carrying.await };
        tokio::select! {
            biased;
            _ = runs.changed() => Ok(()),
            carried = carrying => carried,
        }
    }

    /// Who connects from this address, and for a node what tells of its end. None if that node has ended already.
    fn origin(&self, source: IpAddr) -> Option<(Party, Option<watch::Receiver<()>>)> {
        if source == Ipv4Addr::LOCALHOST {
            return Some((Party::Applications, None));
        }
        let nodes = self.nodes.read();
        let (party, member) = nodes.iter().find(|(_, member)| member.source == source)?;
        Some((*party, Some(member.runs.subscribe())))
    }

    fn line(&self, mut ends: [Party; 2]) -> Arc<Line> {
        ends.sort_unstable();
        let rtt_ms = self.rtt_ms(ends);
        self.lines
            .lock()
            .entry(ends)
            .or_insert_with(|| Line::new(Conditions { rtt_ms, ..Conditions::default() }))
            .clone()
    }

    fn rtt_ms(&self, ends: [Party; 2]) -> u64 {
        let nodes = self.nodes.read();
        let [one, other] = ends.map(|end| nodes.get(&end).map(|member| &member.site));
        match ends {
            [Party::Node(first, _), Party::Node(second, _)] if first != second => DEV_WAN_RTT_MS,
            [Party::Node(..), Party::Node(..)] if one != other => self.distance_ms,
            _ => 0,
        }
    }
}
