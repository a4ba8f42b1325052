//! A broker process: builds its parts in order and stops them in reverse.
//!
//! Start: data directory, recovery of every partition, sockets, shards, metadata feed, registration. Stop: leaders move
//! away, listeners close, logs are closed, and only then the clean-shutdown marker is written.

mod audit;
mod background;
mod backups;
mod certificates;
mod disk_counter;
mod group_lag;
mod http;
mod links;
mod listener;
mod metadata_copy;
mod peer_repairs;
mod peer_transactions;
mod readiness;
mod scrubber;
mod storage;
mod threads;
mod transaction_cluster;

use futures_util::future::BoxFuture;
use log::LogError;
use log::data_dir::{DataDir, DataDirError};
use log::registry::Registry;
use log::resource_usage::ResourceUsage;
use log::storage::Storage;
use protocol::ids::{BrokerId, TopicId, TopicPartition};
use protocol::metadata::record::{Endpoint, NamedListener};
use protocol::timers::Timers;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use tokio::sync::{Notify, Semaphore, oneshot, watch};
use tokio_util::sync::CancellationToken;
use transport::channel::Dialer;
use transport::http::Render;
use transport::machine::{self, SpawnError, Worker};
use transport::socket::Socket;
use transport::tls::{Credentials, TlsError};
use uuid::Uuid;

use crate::config::Config;
use audit::AuditThreads;
use background::Tasks;
use broker_backup::Backups;
use broker_coordinators::Coordinators;
use broker_engine::disk::checkpoints::{CheckpointWriter, Checkpoints};
use broker_engine::disk::compactor::Compactor;
use broker_engine::disk::flush_pool::FlushPool;
use broker_engine::disk::probe::DiskProbe;
use broker_engine::disk::registry_writer::RegistryWriter;
use broker_engine::disk::removal::Remover;
use broker_engine::disk::room::DiskRoom;
use broker_engine::fatal::Halt;
use broker_engine::mailbox::message::Control;
use broker_engine::mailbox::{ShardQueues, ShardSender, Shards};
use broker_engine::partition::Opened;
use broker_engine::shard::controller_queue::{ControllerQueue, ControllerQueueEnd};
use broker_engine::shard::core::CoreParts;
use broker_engine::shard::{Services, ShardParts};
use broker_engine::time::lease_cell::LeaseCell;
use broker_engine::time::wall_clock::WallClock;
use broker_grpc::data::DataService;
use broker_grpc::recovery::RecoveryService;
use broker_membership::controllers::Controllers;
use broker_membership::doubts::Doubts;
use broker_membership::handles::Handles;
use broker_membership::history::History;
use broker_membership::lifecycle::rejoining::Rejoining;
use broker_membership::lifecycle::state::Phase;
use broker_membership::lifecycle::task::{HistoryPoint, LifecycleParts, Registrant};
use broker_membership::succession::{Announced, Succession};
use broker_requests::SchemaIds;
use broker_requests::admin::Admin;
use broker_requests::audit::Audit;
use broker_requests::logins::Logins;
use broker_requests::logins::keys::TokenConfig;
use broker_requests::logins::known::LoginHistory;
use broker_requests::peers::Peers;
use broker_requests::producer_ids::ProducerIds;
use broker_requests::quotas::QuotaUsage;
use broker_requests::transaction_coordinators::Transactions;
use broker_requests::{Context, Listener};
use certificates::Certificates;
use group_lag::{LagMeter, with_lag};
use storage::OpenedStorage;
use threads::{listeners, start_shards};
use transaction_cluster::TransactionCluster;

/// Why a broker does not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The data directory: not formatted, in use, of another node or cluster, damaged.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// Recovery met an error of the disk.
    #[error("recovery: {0}")]
    Recovery(#[from] LogError),
    /// A listener's address is taken or not ours.
    #[error("{key} {address}: {source}")]
    Listen {
        /// Config key.
        key: String,
        /// As configured.
        address: String,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// Certificates that cannot be used, or are another node's.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A shard has no thread, or its thread no runtime.
    #[error(transparent)]
    SpawnError(#[from] SpawnError),
    /// A bound socket cannot be used by the threads that accept its connections.
    #[error("listener: {0}")]
    Socket(#[from] std::io::Error),
}

/// The broker role.
#[derive(Debug)]
pub struct Broker;

/// A running broker. Dropping it does not stop it; [`RunningBroker::stop`] does.
pub struct RunningBroker {
    id: BrokerId,
    addresses: Addresses,
    handles: Handles,
    tasks: Tasks,
    workers: Vec<Worker>,
    audit: AuditThreads,
    data: Arc<DataDir>,
    /// Triggers an immediate reload of the certificate files.
    reload_certificates: Arc<Notify>,
}

/// Where a broker listens.
#[derive(Debug, Clone)]
pub struct Addresses {
    /// For applications.
    pub client: SocketAddr,
    /// For nodes.
    pub internal: SocketAddr,
    /// HTTP.
    pub metrics: SocketAddr,
}

impl RunningBroker {
    /// The broker's number.
    pub fn id(&self) -> BrokerId {
        self.id
    }

    /// Where it listens.
    pub fn addresses(&self) -> &Addresses {
        &self.addresses
    }

    /// The phase of its registration, as it changes.
    pub fn phase(&self) -> watch::Receiver<Phase> {
        self.tasks.phase.clone()
    }

    /// Reads the certificates' files at once.
    pub fn reload_certificates(&self) {
        self.reload_certificates.notify_one();
    }

    /// Resolves when an operator has asked the cluster to shut this broker down.
    pub async fn asked_to_stop(&self) {
        self.handles.stop_asked.cancelled().await;
    }

    /// Resolves when the cluster has begun a new incarnation. The broker must be stopped and started again to join it.
    pub async fn incarnation_ended(&self) {
        self.handles.controllers.history.ended().await;
    }

    /// The value of [`Config::topics_to_rejoin`] for that start.
    pub fn topics_to_rejoin(&self) -> Option<BTreeSet<TopicId>> {
        self.tasks.rejoining.borrow().topics_left()
    }

    /// The value of [`Config::former_placement`] for that start.
    pub fn coordinator_placement(&self) -> u64 {
        self.handles.images.load().coordinator_placement()
    }

    /// Moves leaders away, closes every log and writes the clean-shutdown marker. False: the marker could not be
    /// written, and the next start may not be able to prove all partitions.
    pub async fn stop(self) -> bool {
        self.handles.stop_asked.cancel();
        let released = self.tasks.lifecycle.await.unwrap_or(false);
        self.handles.lease.set(broker_replica::lease::Lease::NONE);
        self.handles.stop.cancel();
        let mut closed = true;
        for shard in self.handles.shards.iter() {
            let (done, stopped) = oneshot::channel();
            shard.control(Control::Stop { done });
            closed &= stopped.await.unwrap_or(false);
        }
        let epoch = *self.tasks.registered.borrow();
        let history = self.handles.controllers.history.clone();
        let next_incarnation = history.next();
        let data = self.data;
        drop(self.handles);
        let mut joined = true;
        for worker in self.workers {
            joined &= worker.join().await;
        }
        joined &= self.audit.stop().await;
        let finished = machine::blocking(move || {
            if let Some(Err(error)) = next_incarnation.map(|next| history.store(&data, next)) {
                tracing::warn!(%error, "the new incarnation could not be stored: the next start may follow the old one for a while");
            }
            epoch.filter(|_| closed && joined).is_some_and(|epoch| data.mark_clean_shutdown(epoch.0).is_ok())
        });
        let marked = finished.await.unwrap_or(false);
        tracing::info!(broker = %self.id, released, marked, "stopped");
        marked
    }
}

/// Sockets that listen already, so that a broker whose port is taken never starts.
struct Bound {
    /// Those for applications, and the one for nodes.
    sockets: (Vec<Socket>, Socket),
    metrics: Socket,
    clients_at: Vec<SocketAddr>,
    addresses: Addresses,
}

impl Bound {
    fn open(config: &Config) -> Result<Self, StartError> {
        let bound = config.clients.iter().map(|listener| match &listener.name {
            None => bind("client.listen", &listener.listen),
            Some(name) => bind(&format!("listener.{name}.listen"), &listener.listen),
        });
        let (clients, clients_at): (Vec<_>, Vec<_>) = bound.collect::<Result<Vec<_>, _>>()?.into_iter().unzip();
        let (internal, internal_at) = bind("internal.listen", &config.internal_listen)?;
        let (metrics, metrics_at) = bind("metrics.listen", &config.metrics_listen)?;
        let addresses = Addresses { client: clients_at[0], internal: internal_at, metrics: metrics_at };
        Ok(Self { sockets: (clients, internal), metrics, clients_at, addresses })
    }
}

fn bind(key: &str, address: &str) -> Result<(Socket, SocketAddr), StartError> {
    let failed = |source| StartError::Listen { key: key.to_owned(), address: address.to_owned(), source };
    let socket = Socket::bind(address).map_err(failed)?;
    let bound = socket.local_addr().map_err(failed)?;
    Ok((socket, bound))
}

fn advertised(configured: Option<&Endpoint>, bound: SocketAddr) -> Endpoint {
    configured.cloned().unwrap_or_else(|| Endpoint { host: bound.ip().to_string(), port: bound.port() })
}

impl Broker {
    /// Starts a broker. The calling runtime becomes its control runtime; shards get threads of their own. Returns once
    /// it listens; registration goes on in the background.
    pub fn start(
        config: Config,
        storage: Arc<dyn Storage>,
        render: Render,
    ) -> BoxFuture<'static, Result<RunningBroker, StartError>> {
        tracing::info!(bytes = transport::memory::adopt_limit(), "memory for this process");
        // Boxed, so that the gRPC services are compiled in this crate and not in the program's.
        Box::pin(Self::start_with(config, storage, render, Halt::process()))
    }

    /// Like `start`, with a custom handler for fatal errors.
    pub async fn start_with(
        config: Config,
        storage: Arc<dyn Storage>,
        render: Render,
        halt: Halt,
    ) -> Result<RunningBroker, StartError> {
        let OpenedStorage { data, registry, recovered, restart_state, disk, checkpoints, announced, metadata } =
            OpenedStorage::open(&config, storage.clone())?;
        let (cluster_id, registered) = (data.identity().cluster_id, watch::Sender::new(None));
        let certificates = Certificates::load(&config, cluster_id)?;
        let Bound { sockets, metrics, clients_at, addresses } = Bound::open(&config)?;
        let (senders, queues): (Vec<_>, Vec<_>) = (0..config.shards).map(|_| ShardSender::new()).unzip();
        let handles = new_handles(&config, certificates.dialer(), certificates.sets(), senders, disk, &announced);
        let (services, controller_end, mut workers) =
            start_services((config.node_id, certificates.dialer()), &handles, &data, (registry, checkpoints), &halt)?;
        workers.push(disk_counter::start(&handles, config.node_id, storage.clone(), registered.subscribe())?);
        let (resource_usage, disk_checks) = watch_disk(&handles, &data, storage)?;
        workers.push(disk_checks);
        let (reporter, health) = tonic_health::server::health_reporter();
        let data_service = data_service(&config, &handles, cluster_id, ProducerIds::new(registered.subscribe()));
        let recovery = recovery(&config, &handles, &data, announced);
        let stored = metadata.as_ref().map(|copy| HistoryPoint::of(&copy.image));
        let copy = (data.clone(), metadata);
        workers.push(metadata_copy::start(&handles, copy, recovery.lease_ms, registered.subscribe())?);
        let (audit, audit_threads) = audit::start(&config, &handles, &data_service, certificates.dialer())?;
        let logins = logins(&config, &handles, &data, audit);
        let (kafka, coordinators) =
            kafka_service(&config, &handles, &data_service, certificates.dialer(), logins, Doubts::of(&data))?;
        let (backups, for_backups) = backups::start(&config, &handles, &kafka, registered.subscribe())?;
        workers.extend(coordinators.into_iter().chain(for_backups));
        workers.push(scrubber::start(&handles, data.clone(), certificates.dialer(), backups.clone(), halt.clone())?);
        let render = with_lags(render, &kafka, backups.clone(), certificates.dialer(), &handles);
        let (shards, layers) = (shard_parts(services, &handles.shards, queues, &data, recovered), (&kafka, backups));
        let listeners = listeners((&config, &certificates), sockets, &handles, data_service, recovery, health, layers);
        workers.extend(start_shards(shards, listeners, (config.node_id, certificates.dialer()), &handles)?);
        let parts = LifecycleParts {
            registrant: registrant(&config, &data, &addresses, &clients_at, stored),
            timers: Timers::from_rtt(config.max_inter_dc_rtt_ms),
            handles: handles.clone(),
            data: data.clone(),
            restart_state,
            change_source: Arc::default(),
            registered,
            phase: watch::Sender::new(Phase::Recovering),
            findings: watch::Sender::new(Vec::new()),
            rejoining: watch::Sender::new(Rejoining::new(config.topics_to_rejoin, config.former_placement)),
            resource_usage,
            halt,
        };
        let tasks = background::start(parts, controller_end, metrics, render, reporter, kafka.admin.scout.clone())?;
        certificates.watch(handles.stop.clone());
        tracing::info!(broker = %config.node_id, client = %addresses.client, internal = %addresses.internal, "listening");
        let (id, reload_certificates) = (config.node_id, certificates.reload);
        Ok(RunningBroker { id, addresses, handles, tasks, workers, audit: audit_threads, data, reload_certificates })
    }
}

fn new_handles(
    config: &Config,
    dialer: Dialer,
    certificates: Vec<Arc<Credentials>>,
    senders: Vec<ShardSender>,
    disk: Arc<DiskRoom>,
    announced: &Announced,
) -> Handles {
    Handles {
        images: Arc::default(),
        controllers: Controllers::new(config.controllers.clone(), dialer, History::of(announced.incarnation)),
        lease: LeaseCell::default(),
        wall: WallClock::default(),
        shards: Shards::new(senders),
        disk,
        vitals: Arc::default(),
        stalled: Arc::default(),
        certificates: certificates.into(),
        damage: Arc::default(),
        token_keys_error: Arc::default(),
        links: Default::default(),
        stored_links: Default::default(),
        backup: Default::default(),
        data_dir: config.data_dir.as_path().into(),
        stop: CancellationToken::new(),
        stop_asked: CancellationToken::new(),
    }
}

/// Starts the threads that work for the shards.
fn start_services(
    (me, dialer): (BrokerId, Dialer),
    handles: &Handles,
    data: &Arc<DataDir>,
    (registry, checkpoints): (Registry, Box<dyn Checkpoints>),
    halt: &Halt,
) -> Result<(Services, ControllerQueueEnd, Vec<Worker>), StartError> {
    let (flush_pool, mut workers) = FlushPool::start(data.journal().clone(), &handles.vitals.disk)?;
    let (registry, registrar) = RegistryWriter::start(data.clone(), registry, &handles.vitals.disk, halt.clone())?;
    let (remover, compactor) = start_cleaners(data, handles, halt, &mut workers)?;
    let (checkpoints, checkpoint_writer) = CheckpointWriter::start(checkpoints)?;
    workers.extend([registrar, checkpoint_writer]);
    let (controller, controller_end) = ControllerQueue::new();
    let services = Services {
        me,
        images: handles.images.clone(),
        dialer,
        lease: handles.lease.clone(),
        wall: handles.wall.clone(),
        checkpoints,
        flush_pool,
        registry,
        remover,
        compactor,
        controller,
        disk: handles.disk.clone(),
        stalled: handles.stalled.clone(),
        damage: handles.damage.clone(),
        copy_throttle: Arc::default(),
        replication_memory: Arc::default(),
        vitals: handles.vitals.clone(),
        halt: halt.clone(),
    };
    Ok((services, controller_end, workers))
}

/// Starts the threads that remove and compact logs.
fn start_cleaners(
    data: &Arc<DataDir>,
    handles: &Handles,
    halt: &Halt,
    workers: &mut Vec<Worker>,
) -> Result<(Remover, Compactor), StartError> {
    let (remover, removals) = Remover::start(data.clone(), halt.clone())?;
    let (compactor, compactions) = Compactor::start(handles.disk.clone())?;
    workers.extend([removals, compactions]);
    Ok((remover, compactor))
}

/// Starts the thread that checks the free space and probes the disk. `storage` is the one without the reserve.
fn watch_disk(
    handles: &Handles,
    data: &Arc<DataDir>,
    storage: Arc<dyn Storage>,
) -> Result<(Arc<ResourceUsage>, Worker), SpawnError> {
    let (usage, progress) = (Arc::new(ResourceUsage::default()), handles.vitals.disk.add());
    let probe = DiskProbe::new(storage, data.cache_dir(), handles.vitals.clone());
    let thread = handles.disk.clone().watch((data.clone(), usage.clone()), probe, progress, handles.stop.clone())?;
    Ok((usage, thread))
}

/// Distributes the recovered partitions among the shards that own them. Only shards keep clones of the services,
/// because the services' threads exit when the last clone is dropped.
fn shard_parts(
    services: Services,
    shards: &Shards,
    queues: Vec<ShardQueues>,
    data: &Arc<DataDir>,
    recovered: BTreeMap<TopicPartition, Opened>,
) -> Vec<ShardParts> {
    let (count, slots) = (queues.len(), Arc::new(AtomicU32::new(1)));
    let part = |(index, queues)| {
        let (me, data, slots) = (services.me, data.clone(), slots.clone());
        let core = CoreParts { shard: (index, count), me, data, recovered: BTreeMap::new(), slots };
        ShardParts { services: services.clone(), core, sender: shards.at(index).clone(), queues }
    };
    let mut parts: Vec<_> = queues.into_iter().enumerate().map(part).collect();
    for (at, opened) in recovered {
        parts[shards.index_of(at)].core.recovered.insert(at, opened);
    }
    parts
}

fn registrant(
    config: &Config,
    data: &DataDir,
    addresses: &Addresses,
    clients_at: &[SocketAddr],
    stored: Option<HistoryPoint>,
) -> Registrant {
    let named = config.clients.iter().zip(clients_at).filter_map(|(listener, bound)| {
        let endpoint = advertised(listener.advertise.as_ref(), *bound);
        Some(NamedListener { name: listener.name.clone()?, endpoint })
    });
    Registrant {
        me: config.node_id,
        process_id: machine::uuid_v4(),
        internal: advertised(config.internal_advertise.as_ref(), addresses.internal),
        client: advertised(config.clients[0].advertise.as_ref(), addresses.client),
        listeners: named.collect(),
        locality: config.locality.to_string(),
        directory: data.identity().directory,
        stored,
    }
}

/// What answers recoveries. Records that were set aside are counted now, and then in the background.
fn recovery(config: &Config, handles: &Handles, data: &Arc<DataDir>, announced: Announced) -> RecoveryService {
    let succession = Succession::new(
        handles.controllers.clone(),
        data.clone(),
        handles.images.clone(),
        handles.wall.clone(),
        announced,
    );
    tokio::spawn(succession.clone().watch_set_aside(handles.stop.clone()));
    RecoveryService {
        me: config.node_id,
        cluster_id: data.identity().cluster_id,
        locality: config.locality.to_string(),
        succession,
        images: handles.images.clone(),
        lease: handles.lease.clone(),
        lease_ms: Timers::from_rtt(config.max_inter_dc_rtt_ms).lease_ms,
        controllers: handles.controllers.clone(),
        consent: Arc::default(),
    }
}

fn data_service(config: &Config, handles: &Handles, cluster_id: Uuid, producer_ids: ProducerIds) -> DataService {
    let budget = |bytes: usize| Arc::new(Semaphore::new(bytes / broker_requests::limits::BUDGET_UNIT_BYTES));
    let context = Context {
        images: handles.images.clone(),
        shards: handles.shards.clone(),
        lease: handles.lease.clone(),
        wall: handles.wall.clone(),
        produce_budget: budget(transport::memory::share(broker_requests::limits::PRODUCE_BUDGET_BYTES)),
        compressed_checks: Arc::new(Semaphore::new(std::thread::available_parallelism().map_or(1, usize::from))),
        unconfirmed: budget(broker_requests::limits::UNCONFIRMED_BYTES),
        fetch_budget: broker_requests::fetch::budget(),
        catching_up: Default::default(),
        bytes_out: broker_requests::fetch::bytes_out(),
        producer_ids,
        quota_usage: QuotaUsage::default(),
        schema_ids: SchemaIds::default(),
    };
    DataService { me: config.node_id, cluster_id, listener: Listener::Client, context }
}

/// The page of metrics, with the lag of the groups and links that this broker coordinates, and of the backup.
fn with_lags(
    render: Render,
    kafka: &broker_kafka::Service,
    backups: Backups,
    dialer: Dialer,
    handles: &Handles,
) -> Render {
    let (me, coordinators, context) = (kafka.me, kafka.groups.clone(), kafka.context.clone());
    let links = kafka.links.clone();
    let render: Render = Arc::new(move || render() + &links.metrics() + &backups.metrics());
    with_lag(render, LagMeter { me, coordinators, context, dialer }, handles.stop.clone())
}

/// Logins of this broker's clients. Keys for tokens are read in the background.
fn logins(config: &Config, handles: &Handles, data: &DataDir, audit: Audit) -> Logins {
    let watch = |tokens: TokenConfig| tokens.watch(handles.token_keys_error.clone(), handles.stop.clone());
    let issuer = config.tokens.clone().map(watch).unwrap_or_default();
    let memory = LoginHistory::open(data.cache_dir().join("logins"), handles.stop.clone());
    let longest_ms = config.login_lifetime_ms.and_then(|ms| i64::try_from(ms).ok());
    Logins::new(handles.images.clone(), issuer, memory, longest_ms, audit)
}

/// What serves Kafka clients, and the threads that coordinate their groups, transactions and links.
fn kafka_service(
    config: &Config,
    handles: &Handles,
    data: &DataService,
    dialer: Dialer,
    logins: Logins,
    doubts: Doubts,
) -> Result<(broker_kafka::Service, Vec<Worker>), StartError> {
    let timers = Timers::from_rtt(config.max_inter_dc_rtt_ms);
    let groups = Coordinators::new(data.me, handles.images.clone());
    let peers = Peers::new(handles.images.clone(), dialer);
    let admin = Admin::new(handles);
    let transactions = Transactions::new(data.me, &groups, peers, data.context.lease.clone(), admin.clone(), doubts);
    let cluster = TransactionCluster { context: data.context.clone(), transactions: transactions.clone() };
    let coordinators = (&groups, &transactions.coordinators);
    let open_log = broker_requests::coordinator_log::opener(data.me, &data.context);
    let thread = broker_coordinators::start(coordinators, open_log, cluster, timers, handles.stop.clone())?;
    let (links, for_links) =
        links::start(config, handles, (&data.context, &admin, logins.audit()), (&groups, &transactions))?;
    tokio::spawn(broker_requests::produce::schema_ids::watch(data.me, data.context.clone(), handles.stop.clone()));
    let lost_markers = broker_requests::lost_markers::watch(data.context.clone(), transactions.clone());
    tokio::spawn(handles.stop.clone().run_until_cancelled_owned(lost_markers));
    let reconnects = broker_kafka::Reconnects::new(handles.stop.clone());
    if config.reconnects_on_fence {
        tokio::spawn(reconnects.clone().after_fencing(data.me, handles.images.clone()));
    }
    let service = broker_kafka::Service {
        me: data.me,
        cluster_id: data.cluster_id,
        context: data.context.clone(),
        admin,
        groups,
        transactions,
        links,
        logins,
        reconnects,
        stop: handles.stop.clone(),
    };
    Ok((service, for_links.into_iter().chain([thread]).collect()))
}
