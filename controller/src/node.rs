//! Starts and stops a controller: data directory, listeners, quorum, decider, services. The binary installs logging and the
//! metrics recorder.

use crate::clock;
use crate::config::Config;
use crate::decide::sessions::Sessions;
use crate::decider::Decider;
use crate::disk_counters::DiskCounters;
use crate::feed::Feed;
use crate::format::read_first_voters;
use crate::health::{self, Health};
use crate::limits::{FEED_FOLLOWERS_MAX, HEALTH_CHECK, HEARTBEAT_STREAMS_MAX, STOP_DEADLINE, SWITCH_STOP_DEADLINE};
use crate::quorum::transport::Transport;
use crate::quorum::{Halt, Quorum, QuorumConfig, QuorumStartError, VoterId, VoterStatus};
use crate::rpc::http::{not_ready, router};
use crate::rpc::raft_client::GrpcTransport;
use crate::rpc::{Context, ImageScans, IncomingSnapshot, routes};
use crate::succession::files::Files;
use crate::succession::{Succession, announce};
use futures_util::future::{BoxFuture, LocalBoxFuture};
use log::data_dir::{DataDir, DataDirError, Expected, Role};
use log::storage::Storage;
use protocol::identity::{NodeIdentity, NodeRole};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;
use transport::channel::Dialer;
use transport::commands::CommandRunner;
use transport::connections::ConnectionLimits;
use transport::dns;
use transport::http::{self, Render};
use transport::limits::NODE_CONNECTIONS_MAX;
use transport::peer::Guard;
use transport::recovery::Consent;
use transport::server::{self, ServerOptions};
use transport::socket::{Listener, Socket};
use transport::tls::{Acceptor, AllowedPeers, Credentials, TlsError, Use, watch};
use uuid::Uuid;

/// Why a controller does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory is not formatted, in use, damaged, or belongs to another node.
    #[error(transparent)]
    Directory(#[from] DataDirError),
    /// Raft, or one of its files.
    #[error(transparent)]
    Quorum(#[from] QuorumStartError),
    /// A listener does not start.
    #[error("config {key} is {address}: cannot listen there: {source}")]
    Listen {
        key: &'static str,
        address: String,
        /// Cause, for example a port in use.
        source: std::io::Error,
    },
    /// The metadata in the directory belongs to another cluster than its identity.
    #[error("the metadata in {0} belongs to cluster {1}, the directory is formatted for {2}")]
    WrongCluster(PathBuf, Uuid, Uuid),
    /// The certificates cannot be used, or belong to another node.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// Starts controllers.
pub struct Controller;

/// A running controller.
pub struct RunningController {
    context: Arc<Context>,
    metrics_address: SocketAddr,
    /// Tasks that end by themselves after `Context::stopping`.
    listeners: JoinSet<()>,
    /// Tasks that are aborted.
    loops: JoinSet<()>,
    /// Makes the certificate task check the files at once.
    reload: Arc<Notify>,
    directory: Arc<DataDir>,
}

impl Controller {
    /// Starts a controller in its formatted directory. `storage` has the files; `render` returns all metrics.
    pub fn start(
        config: Config,
        storage: Arc<dyn Storage>,
        render: Render,
    ) -> BoxFuture<'static, Result<RunningController, StartError>> {
        // Boxed, so that the Raft library's code is compiled in this crate and not once more in the program's.
        Box::pin(Self::start_with(config, storage, render, Halt::abort()))
    }

    /// Like [`Self::start`], with another reaction to fatal errors.
    pub async fn start_with(
        config: Config,
        storage: Arc<dyn Storage>,
        render: Render,
        halt: Halt,
    ) -> Result<RunningController, StartError> {
        let files = Files::new(&storage, &config.data_dir);
        let directory = Arc::new(open_directory(&config, &storage, &files)?);
        let identity = *directory.identity();
        let tls = certificates(&config, identity.cluster_id)?;
        let (listener, address) = listen("listen", &config.listen)?;
        let (http, metrics_address) = listen("metrics.listen", &config.metrics_listen)?;
        if config.power_loss {
            tracing::warn!("unsynced bytes live in this process only: for tests");
        }
        let me = VoterId { id: identity.node_id, directory: identity.directory };
        let feed = Arc::new(Feed::default());
        let dialer = tls.clone().map_or_else(Dialer::plain, Dialer::tls);
        let counters = DiskCounters::load(Arc::clone(&storage), directory.root());
        let transport = GrpcTransport::new(identity.cluster_id, me, dialer.clone(), feed.clone(), counters.clone());
        let quorum = start_quorum(&config, me, storage, &directory, Arc::new(transport), &feed, halt.clone()).await?;
        let succession = Succession::open(files, &directory, Arc::clone(&quorum), config.locality.clone(), halt);
        let succession = succession.await.map_err(QuorumStartError::Disk)?;
        check_cluster(&config, &feed, identity.cluster_id)?;
        compare_address(&config, &quorum);
        let sessions = Sessions::new(config.timers);
        let (decider, handle) = Decider::new(Arc::clone(&quorum), sessions, identity.cluster_id);
        let context = Arc::new(Context {
            cluster_id: identity.cluster_id,
            guard: Guard::with(tls.as_deref(), identity.cluster_id),
            quorum,
            feed,
            decider: handle,
            timers: config.timers,
            scans: ImageScans::default(),
            forecasts: Default::default(),
            health: Health::default(),
            disk_counters: counters,
            shutdowns: crate::history_check::Shutdowns::default(),
            balancer: crate::balancer::Balancer::default(),
            reception: IncomingSnapshot::default(),
            consent: Consent::default(),
            succession,
            performing: CommandRunner::default(),
            streams: AtomicU64::new(0),
            heartbeat_places: Arc::new(Semaphore::new(HEARTBEAT_STREAMS_MAX)),
            feed_places: Arc::new(Semaphore::new(FEED_FOLLOWERS_MAX)),
            stopping: CancellationToken::new(),
        });
        let options = ServerOptions::control();
        let limits = ConnectionLimits::nodes("controller", NODE_CONNECTIONS_MAX).ping_interval(options.keepalive);
        let acceptor = tls.clone().map(|tls| Acceptor::new(tls, AllowedPeers::Others));
        let incoming = server::incoming(listener, limits).secured(acceptor);
        let (reporter, health) = tonic_health::server::health_reporter();
        let stop = || Box::pin(context.stopping.clone().cancelled_owned());
        let (mut listeners, mut loops) = (JoinSet::new(), JoinSet::new());
        listeners.spawn(server::serve(Box::pin(incoming), options, routes(&context, health), stop()));
        listeners.spawn(http::serve(http, router(&context, render), stop()));
        loops.spawn(decider.run());
        spawn_background(&mut loops, &context, reporter, dialer);
        let reload = Arc::new(Notify::new());
        if let Some(tls) = tls {
            context.quorum.report_expiry_of(&tls);
            loops.spawn(watch(vec![tls], Arc::clone(&reload)));
        }
        tracing::info!(%me, %address, %metrics_address, now = clock::wall(), "controller started");
        Ok(RunningController { context, metrics_address, listeners, loops, reload, directory })
    }
}

fn spawn_background(loops: &mut JoinSet<()>, context: &Arc<Context>, reporter: HealthReporter, dialer: Dialer) {
    loops.spawn(prefetch_addresses(Arc::clone(context)));
    loops.spawn(report_health(Arc::clone(context), reporter));
    loops.spawn(health::watch(Arc::clone(context)));
    loops.spawn(crate::seals::watch(Arc::clone(context), dialer.clone()));
    loops.spawn(announce::run(Arc::clone(context), dialer));
    loops.spawn(crate::balancer::run(Arc::clone(context)));
    loops.spawn(Arc::clone(&context.disk_counters).keep_saving());
}

/// Keeps the addresses of all nodes at hand. A follower dials nobody until an election or a failover, when DNS may be gone too.
async fn prefetch_addresses(context: Arc<Context>) {
    loop {
        context.quorum.status().voters.iter().for_each(|voter| dns::prefetch(&voter.node.host));
        context.feed.image().brokers.iter().for_each(|broker| dns::prefetch(&broker.internal.host));
        tokio::time::sleep(transport::limits::DNS_REUSE).await;
    }
}

/// Opens the data directory, and first completes a change of incarnation that was prepared in it.
fn open_directory(config: &Config, storage: &Arc<dyn Storage>, files: &Files) -> Result<DataDir, DataDirError> {
    let expected = Expected { cluster_id: None, node_id: config.node_id.0, role: Role::Controller };
    loop {
        let directory = DataDir::open(Arc::clone(storage), &config.data_dir, &expected)?;
        if !files.finish_switch(&directory)? {
            files.settle_format(&directory)?;
            return Ok(directory);
        }
    }
}

fn certificates(config: &Config, cluster: Uuid) -> Result<Option<Arc<Credentials>>, TlsError> {
    let me = NodeIdentity { cluster, role: NodeRole::Controller, id: config.node_id.0 };
    config.tls.clone().map(|files| Credentials::load(files, Use::Node(me))).transpose()
}

fn listen(key: &'static str, address: &str) -> Result<(Listener, SocketAddr), StartError> {
    let failed = |source| StartError::Listen { key, address: address.to_owned(), source };
    let socket = Socket::bind(address).map_err(failed)?;
    let bound = socket.local_addr().map_err(failed)?;
    Ok((socket.listen().map_err(failed)?, bound))
}

async fn start_quorum(
    config: &Config,
    me: VoterId,
    storage: Arc<dyn Storage>,
    directory: &DataDir,
    transport: Arc<dyn Transport>,
    feed: &Arc<Feed>,
    halt: Halt,
) -> Result<Arc<Quorum>, StartError> {
    let dir = directory.raft_dir();
    let first_voters = read_first_voters(&storage, &dir).map_err(QuorumStartError::Disk)?;
    let quorum = QuorumConfig {
        me,
        dir,
        timers: config.timers,
        snapshot_every: config.snapshot_every,
        segment_bytes: config.raft_segment_bytes,
        scrub_every: config.scrub_every,
        addresses: config.voters.iter().map(|spec| (spec.voter, spec.node.clone())).collect(),
        first_voters,
    };
    Ok(Quorum::start(quorum, storage, transport, Arc::clone(feed), halt).await?)
}

/// Checks that the metadata in the directory is of the cluster that it was formatted for.
fn check_cluster(config: &Config, feed: &Feed, expected: Uuid) -> Result<(), StartError> {
    let cluster = &feed.image().cluster;
    if cluster.is_formed() && cluster.cluster_id != expected {
        return Err(StartError::WrongCluster(config.data_dir.clone(), cluster.cluster_id, expected));
    }
    Ok(())
}

/// Warns if `advertise` is not the address that others dial.
fn compare_address(config: &Config, quorum: &Quorum) {
    let (me, status) = (quorum.me(), quorum.status());
    let known = status.voters.iter().chain(&status.learners).find(|member| member.voter == me);
    let (Some(advertised), Some(VoterStatus { node, .. })) = (&config.advertise, known) else { return };
    if (&advertised.host, advertised.port) != (&node.host, node.port) {
        let (id, host, port) = (me.id, &advertised.host, advertised.port);
        tracing::warn!(
            "others dial this controller at {}:{}, not at {host}:{port} as `advertise` says; to change that, use `seawall quorum add {id}@{host}:{port}@{}#{}`",
            node.host,
            node.port,
            node.locality,
            me.directory
        );
    }
}

/// Regularly tells the gRPC health service whether this controller is ready.
async fn report_health(context: Arc<Context>, reporter: HealthReporter) {
    let mut checks = tokio::time::interval(HEALTH_CHECK);
    loop {
        checks.tick().await;
        let status = if not_ready(&context).is_empty() { ServingStatus::Serving } else { ServingStatus::NotServing };
        reporter.set_service_status("", status).await;
    }
}

impl RunningController {
    /// The bound address of the HTTP listener.
    pub fn metrics_address(&self) -> SocketAddr {
        self.metrics_address
    }

    /// Whether this is the active controller, which accepts commands.
    pub fn is_active(&self) -> bool {
        self.context.decider.is_active()
    }

    /// The quorum member, for tests and tools in the same process.
    pub fn quorum(&self) -> &Arc<Quorum> {
        &self.context.quorum
    }

    /// Resolves when this controller has to be stopped and started again, because it changes its incarnation or its disk was replaced.
    /// Its directory then has a new id, with which it joins its cluster.
    pub async fn starts_anew(&self) -> Result<(), DataDirError> {
        tokio::select! {
            biased;
            () = self.context.succession.restart.cancelled() => return Ok(()),
            () = self.context.quorum.wiped() => {}
        }
        let id = transport::machine::uuid_v4();
        tracing::info!(me = %self.context.quorum.me(), directory = %id, "the disk is new and gets another directory id");
        Ok(self.directory.rename(id)?)
    }

    /// Loads the certificate files again if they have changed.
    pub fn reload_certificates(&self) {
        self.reload.notify_one();
    }

    /// Hands leadership over, closes the log and ends all streams.
    pub fn stop(self) -> LocalBoxFuture<'static, ()> {
        // Boxed for the same reason as `Controller::start`.
        Box::pin(async move {
            // Stop the quorum first, so that brokers can continue with the next leader at once. They would treat a stream that ends earlier
            // as a failure.
            self.context.quorum.stop().await;
            self.context.stopping.cancel();
            drop(self.loops);
            let mut listeners = self.listeners;
            let ended = async { while listeners.join_next().await.is_some() {} };
            let switches = self.context.succession.restart.is_cancelled();
            if tokio::time::timeout(if switches { SWITCH_STOP_DEADLINE } else { STOP_DEADLINE }, ended).await.is_err() {
                tracing::debug!("a listener did not end by itself and is aborted");
                // The next start needs their ports.
                listeners.shutdown().await;
            }
            // Naming the directory moves it into this block, so that it stays locked until the Raft log is closed.
            drop(self.directory);
        })
    }
}
