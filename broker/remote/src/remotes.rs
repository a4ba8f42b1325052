//! The peers of a running broker.
//!
//! The configuration and the files that it names are read again at intervals, when a command names a peer, and before a peer is reported
//! as unknown or as refusing the login. A broker that has no peers and is never asked for one reads nothing. What cannot be read or is
//! wrong replaces nothing: the last good peer stays in use, and the problem is logged once and added to errors.

use crate::apache::Kafka;
use crate::config::{PeerConfig, Peers, take_peers};
use crate::connection::Connection;
use crate::errors::{about, unreachable};
use crate::limits::{ASK, KAFKA_CUT, RELOAD};
use crate::peer::Peer;
use crate::pool::Pool;
use crate::seawall;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::record::Endpoint;
use protocol::rpc::pb::link::v1::{PeerRequest, PeerResponse, peer_request};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};
use transport::config::ConfigSource;
use transport::{clock, machine};

/// The other clusters of a broker. Cheap to clone, and usable from any runtime.
#[derive(Debug, Clone)]
pub struct Remotes(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    source: Option<ConfigSource>,
    /// The last configuration without errors. Locked for the whole of a reload.
    configured: Mutex<Peers>,
    in_use: Mutex<InUse>,
    /// Lets one reload run at a time, so that a disk that hangs holds up one thread.
    reloading: Arc<tokio::sync::Mutex<()>>,
    changes: watch::Sender<u64>,
    hurry: Notify,
}

#[derive(Debug, Default)]
struct InUse {
    peers: BTreeMap<String, Arc<Remote>>,
    problem: Option<String>,
}

/// A peer with all that is kept about it until its configuration changes.
#[derive(Debug)]
struct Remote {
    pool: Pool,
    kafka: Kafka,
}

impl Remotes {
    /// Reads the files of these peers. One whose files are unusable is reported, and does not keep the broker from starting.
    /// Without a `source`, only those files are read again.
    pub fn new(peers: Peers, source: Option<ConfigSource>) -> Self {
        let shared = Shared {
            source,
            configured: Mutex::new(peers.clone()),
            in_use: Mutex::default(),
            reloading: Arc::default(),
            changes: watch::Sender::new(0),
            hurry: Notify::new(),
        };
        shared.put_in_use(&peers, Vec::new());
        if !peers.is_empty() {
            shared.hurry.notify_one();
        }
        Self(Arc::new(shared))
    }

    /// Keeps the peers up to date. It never returns.
    pub async fn watch(self) {
        self.0.hurry.notified().await;
        loop {
            self.reload().await;
            self.remotes().iter().for_each(|remote| remote.pool.close_idle());
            timeout(RELOAD, self.0.hurry.notified()).await.ok();
        }
    }

    /// Makes [`Self::watch`] read everything now.
    pub fn hurry(&self) {
        self.0.hurry.notify_one();
    }

    /// The names of the peers that can be used.
    pub fn names(&self) -> Vec<String> {
        let names: Vec<String> = self.0.in_use.lock().peers.keys().cloned().collect();
        if names.is_empty() {
            self.hurry();
        }
        names
    }

    /// Rises whenever a peer or its secret changes, so that whoever waits after an error can try again at once.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.0.changes.subscribe()
    }

    /// What is wrong with the configuration of peers or with its files, if anything is.
    pub fn problem(&self) -> Option<String> {
        self.0.in_use.lock().problem.clone()
    }

    /// A new connection to this broker of a peer, or to the first one that answers.
    pub async fn connect(&self, peer: &str, to: Option<&Endpoint>) -> Result<Connection, ApiError> {
        let remote = self.remote(peer).await?;
        Connection::open(&remote.pool.peer, to).await.map_err(|error| self.with_problem(error))
    }

    /// One exchange of `link.v1`, within [`ASK`]. A refusal by the peer is an error.
    pub async fn ask(&self, peer: &str, request: PeerRequest) -> Result<PeerResponse, ApiError> {
        let is_command =
            matches!(&request.request, Some(peer_request::Request::Inspect(inspect)) if !inspect.name.is_empty());
        let asking = async {
            if is_command {
                self.reload().await;
            }
            let remote = self.remote(peer).await?;
            if is_command {
                remote.pool.peer.end_pause();
            }
            remote.ask(&request).await.map_err(|error| self.with_problem(error))
        };
        timeout(ASK, asking).await.map_err(|_| unreachable(peer, format_args!("has not answered within {ASK:?}")))?
    }

    /// The name of a peer that is the cluster with this id, as Kafka clients see it. Peers that do not answer within [`ASK`] do not count.
    pub async fn find(&self, cluster_id: &str) -> Option<String> {
        let finding = async {
            self.reload().await;
            let remotes = self.remotes();
            let mut asking = FuturesUnordered::new();
            for remote in &remotes {
                asking.push(remote.name_if(cluster_id));
            }
            while let Some(answer) = asking.next().await {
                if answer.is_some() {
                    return answer;
                }
            }
            None
        };
        timeout(ASK, finding).await.ok().flatten()
    }

    fn remotes(&self) -> Vec<Arc<Remote>> {
        self.0.in_use.lock().peers.values().cloned().collect()
    }

    async fn remote(&self, name: &str) -> Result<Arc<Remote>, ApiError> {
        let current = || self.0.in_use.lock().peers.get(name).cloned();
        if let Some(remote) = current().filter(|remote| remote.pool.peer.may_log_in(clock::now()).is_ok()) {
            return Ok(remote);
        }
        self.reload().await;
        current().ok_or_else(|| {
            let names = self.names();
            let known = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            let what =
                format!("is not among the peers of this broker ({known}); each broker needs peer.{name}.bootstrap");
            self.with_problem(ApiError { limit: known, ..about(ErrorCode::UnknownPeer, name, what) })
        })
    }

    fn with_problem(&self, mut error: ApiError) -> ApiError {
        if let Some(problem) = self.problem() {
            error.message += &format!(" (a part of the configuration of peers is not in force: {problem})");
        }
        error
    }

    /// Waits for at most [`RELOAD`], so that the peers in use go on working while a disk hangs.
    async fn reload(&self) {
        let shared = Arc::clone(&self.0);
        let reloading = async move {
            let turn = Arc::clone(&shared.reloading).lock_owned().await;
            let work = move || {
                shared.reload();
                drop(turn);
            };
            machine::blocking(work).await.ok();
        };
        timeout(RELOAD, reloading).await.ok();
    }
}

impl Shared {
    fn reload(&self) {
        let mut configured = self.configured.lock();
        let mut problems = Vec::new();
        match self.source.as_ref().map(|source| source.read(take_peers)) {
            Some(Ok(peers)) => *configured = peers,
            Some(Err(problem)) => problems.push(problem),
            None => {}
        }
        self.put_in_use(&configured, problems);
    }

    fn put_in_use(&self, configured: &Peers, mut problems: Vec<String>) {
        let before = self.in_use.lock().peers.clone();
        let (mut peers, mut has_changed) = (BTreeMap::new(), false);
        for (name, config) in configured {
            let old = before.get(name);
            let remote = match Remote::renewed(name, config, old) {
                Ok((remote, is_new)) => {
                    if is_new {
                        has_changed = true;
                        tracing::info!(peer = name.as_str(), "the configuration of a peer was read");
                    }
                    Some(remote)
                }
                Err(problem) => {
                    problems.push(problem);
                    old.cloned()
                }
            };
            peers.extend(remote.map(|remote| (name.clone(), remote)));
        }
        for (name, old) in &before {
            if peers.get(name).is_none_or(|new| !Arc::ptr_eq(new, old)) {
                old.pool.peer.replace();
                has_changed = true;
            }
        }
        let problem = (!problems.is_empty()).then(|| problems.join("; "));
        let earlier = std::mem::replace(&mut *self.in_use.lock(), InUse { peers, problem: problem.clone() });
        if let Some(problem) = problem.filter(|problem| earlier.problem.as_ref() != Some(problem)) {
            tracing::error!(
                problem,
                "a part of the configuration of peers cannot be used: what worked before stays in use"
            );
        }
        if has_changed {
            self.changes.send_modify(|count| *count += 1);
            // The first peer of a broker begins the checks at intervals.
            self.hurry.notify_one();
        }
    }
}

impl Remote {
    /// The peer as it is configured now, and whether anything about it is new. It blocks.
    fn renewed(name: &str, config: &PeerConfig, old: Option<&Arc<Self>>) -> Result<(Arc<Self>, bool), String> {
        match old.filter(|old| old.pool.peer.is_current(config)) {
            Some(old) => Ok((Arc::clone(old), old.pool.peer.renew_secret()?)),
            None => Ok((Arc::new(Self { pool: Pool::new(Peer::load(name, config)?), kafka: Kafka::default() }), true)),
        }
    }

    async fn name_if(&self, cluster_id: &str) -> Option<String> {
        let connection = self.pool.take(None).await.ok()?;
        let is_it = connection.cluster_id() == cluster_id;
        self.pool.put_back(connection);
        is_it.then(|| self.pool.peer.name.clone())
    }

    async fn ask(&self, request: &PeerRequest) -> Result<PeerResponse, ApiError> {
        let deadline = Instant::now() + KAFKA_CUT;
        let connection = self.pool.take(None).await?;
        let is_seawall = connection.is_seawall();
        self.pool.put_back(connection);
        if is_seawall {
            seawall::ask(&self.pool, request).await
        } else {
            self.kafka.ask(&self.pool, request, deadline).await
        }
    }
}
