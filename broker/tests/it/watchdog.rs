//! The watchdog of broker 1, with real sockets and the real replication service of broker 3.

use broker_engine::mailbox::{ShardSender, Shards};
use broker_engine::metadata::images::Images;
use broker_engine::testing::shared_with_third;
use broker_engine::vitals::Monitor;
use broker_engine::watchdog::Watchdog;
use broker_grpc::replication::ReplicationService;
use futures_util::StreamExt;
use protocol::ids::{BatchNo, BrokerId};
use protocol::metadata::record::Endpoint;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::{interval, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::service::Routes;
use transport::channel::Dialer;
use transport::connections::{ConnectionLimits, Incoming};
use transport::cutoff::Cutoff;
use transport::peer::Guard;
use transport::server::{self, ServerOptions};
use transport::socket::Socket;

const PEER: BrokerId = BrokerId(3);
const PATIENCE: Duration = Duration::from_secs(60);

struct Brokers {
    monitor: Arc<Monitor>,
    /// Broker 1's listener, which accepts connections only while a test polls it.
    clients: (Incoming, SocketAddr),
    /// Closes broker 3's connections.
    peer: Cutoff,
    _stop: DropGuard,
}

fn listen(cutoff: &Cutoff) -> (Socket, Incoming, SocketAddr) {
    let socket = Socket::bind("127.0.0.1:0").expect("a free port");
    let limits = ConnectionLimits::nodes("test", 16).closed_by(cutoff.clone());
    let incoming = server::incoming(socket.listen().expect("a descriptor"), limits);
    let address = socket.local_addr().expect("bound");
    (socket, incoming, address)
}

fn start() -> Brokers {
    let (stop, cutoff, peer) = (CancellationToken::new(), Cutoff::default(), Cutoff::default());
    let ((socket, clients, address), (_, nodes, peer_address)) = (listen(&cutoff), listen(&peer));
    let mut image = shared_with_third(Endpoint { host: "127.0.0.1".into(), port: peer_address.port() });
    let images = Arc::new(Images::default());
    image.batch_no = BatchNo(1);
    images.publish(Arc::new(image));
    let service = ReplicationService::new(PEER, images.clone(), Shards::new(vec![ShardSender::new().0]), Guard::open());
    let (routes, stopped) = (Routes::new(server::replication(service)), Box::pin(stop.clone().cancelled_owned()));
    tokio::spawn(server::serve(nodes.boxed(), ServerOptions::internal(), routes, stopped));
    let (monitor, sockets) = (Arc::new(Monitor::default()), vec![Arc::new(socket)]);
    let watchdog =
        Watchdog { me: BrokerId(1), monitor: monitor.clone(), images, dialer: Dialer::plain(), cutoff, sockets };
    watchdog.start(stop.clone()).expect("a thread");
    Brokers { monitor, clients: (clients, address), peer, _stop: stop.drop_guard() }
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let mut tick = interval(Duration::from_millis(20));
    let held = async {
        while !holds() {
            tick.tick().await;
        }
    };
    timeout(PATIENCE, held).await.expect(what);
}

#[tokio::test]
async fn a_peer_is_unreachable_while_it_does_not_answer_although_nothing_is_replicated() {
    let brokers = start();
    let is_listed = || brokers.monitor.latest().unreachable.contains_key(&PEER);
    for _ in 0..2 {
        brokers.peer.cut();
        until("it is reported", is_listed).await;
        brokers.peer.restore();
        until("it is no longer reported", || !is_listed()).await;
    }
}

#[tokio::test]
async fn a_broker_whose_shard_hangs_closes_its_connections_and_refuses_new_ones_until_it_recovers() {
    let Brokers { monitor, clients: (mut incoming, address), _stop, .. } = start();
    let connect = async || TcpStream::connect(address).await.expect("the backlog takes it");
    let is_closed =
        async |mut client: TcpStream| timeout(PATIENCE, client.read_u8()).await.is_ok_and(|read| read.is_err());
    let (client, _never_served) = (connect().await, incoming.next().await);
    let shard = monitor.shards.add();
    shard.step();
    assert!(is_closed(client).await);
    assert!(is_closed(connect().await).await, "although no shard accepts it");
    until("it says so", || monitor.is_stuck()).await;
    drop(shard);
    until("it recovers", || !monitor.is_stuck()).await;
    let _client = connect().await;
    assert!(timeout(PATIENCE, incoming.next()).await.is_ok());
}
