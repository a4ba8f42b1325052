//! What producers, consumers and admins have in common: connections to the nodes, and the routing data. A background task for each
//! cluster keeps that up to date, so a silent cluster delays no other. A refresh always starts after it was requested, so its answer is
//! never older than the request. If a node does not answer, the refresh moves on to another one. [`crate::routes`] decides which
//! cluster serves which topic.

use crate::clock::Clock;
use crate::config::{ClientConfig, show_address};
use crate::error::{Effect, Error};
use crate::limits;
use crate::nodes::{Node, Nodes};
use crate::routes::{ClusterNo, FIRST, Home, Routes};
use crate::routing::{Routing, RoutingError, TopicInfo, cluster_of};
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::{Mutex, RwLock};
use protocol::error::{ApiError, ErrorCode, Hint};
use protocol::ids::Millis;
use protocol::metadata::record::Endpoint;
use protocol::redirect::Owner;
use protocol::rpc::pb::data::v1::{RoutingRequest, RoutingResponse};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use uuid::Uuid;

/// Applications filter their logs by this name, so it follows the public crate `client`.
const LOG_TARGET: &str = "client::cluster";

/// A shared handle. The background tasks end with the last clone.
#[derive(Debug, Clone)]
pub(crate) struct Cluster(Arc<ClusterInner>);

#[derive(Debug)]
struct ClusterInner {
    config: ClientConfig,
    nodes: Nodes,
    clock: Clock,
    routes: RwLock<Arc<Routes>>,
    /// Topics whose routing is fetched, and when each was last looked up.
    topics: Mutex<BTreeMap<String, Millis>>,
    /// The owners that mirrors have named, while they are being asked.
    redirects: Mutex<BTreeSet<(Uuid, Refused)>>,
    /// When nodes last failed to answer.
    failed: Mutex<BTreeMap<Endpoint, Millis>>,
    /// Counts up, so that requests are spread over the nodes.
    round_robin: AtomicUsize,
    /// Counts the requests for a refresh, and so numbers them.
    refreshes_requested: AtomicU64,
    /// One for each cluster of the routes.
    refreshers: Mutex<Vec<Arc<Refresher>>>,
    /// Number of changes of the routing.
    changes: watch::Sender<u64>,
}

/// What a mirror has refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Refused {
    Topic,
    /// A group or a transactional id.
    Coordination,
}

/// The handle of the task that refreshes one cluster's routing.
#[derive(Debug)]
struct Refresher {
    wake: Notify,
    refreshed: watch::Sender<Refresh>,
}

#[derive(Debug, Clone)]
struct Refresh {
    /// It satisfies all requests for a refresh up to this number.
    number: u64,
    outcome: Result<(), Error>,
}

impl Cluster {
    /// Must be called inside a tokio runtime. Sends nothing yet.
    pub(crate) fn new(config: ClientConfig) -> Self {
        Self::with_routes(config, Routes::new())
    }

    /// The same for a client that stays with its home, or with the first cluster that answers.
    pub(crate) fn stationary(config: ClientConfig) -> Self {
        Self::with_routes(config, Routes::stationary())
    }

    fn with_routes(config: ClientConfig, mut routes: Routes) -> Self {
        routes.home = Home::among(&config.bootstrap);
        if let Some(home) = config.home_cluster {
            routes.set_home(home);
        }
        let shared = Arc::new(ClusterInner {
            nodes: Nodes::new(config.connects(), config.connect_timeout_ms),
            config,
            clock: Clock::new(),
            routes: RwLock::new(Arc::new(routes)),
            topics: Mutex::default(),
            redirects: Mutex::default(),
            failed: Mutex::default(),
            round_robin: AtomicUsize::new(transport::machine::random() as usize % 1_000),
            refreshes_requested: AtomicU64::new(0),
            refreshers: Mutex::default(),
            changes: watch::channel(0).0,
        });
        let cluster = Self(shared);
        cluster.start_refreshers(1);
        cluster
    }

    fn start_refreshers(&self, clusters: usize) {
        let mut refreshers = self.0.refreshers.lock();
        for number in refreshers.len()..clusters {
            let refreshed = watch::channel(Refresh { number: 0, outcome: Ok(()) }).0;
            let refresher = Arc::new(Refresher { wake: Notify::new(), refreshed });
            refreshers.push(refresher.clone());
            tokio::spawn(refresh_routing_loop(
                Arc::downgrade(&self.0),
                number,
                refresher,
                self.0.config.metadata_max_age_ms,
            ));
        }
    }

    pub(crate) fn config(&self) -> &ClientConfig {
        &self.0.config
    }

    pub(crate) fn clock(&self) -> Clock {
        self.0.clock
    }

    pub(crate) fn nodes(&self) -> &Nodes {
        &self.0.nodes
    }

    pub(crate) fn routes(&self) -> Arc<Routes> {
        self.0.routes.read().clone()
    }

    /// The routing of the main cluster, which is an admin's only one.
    pub(crate) fn routing(&self) -> Arc<Routing> {
        let routes = self.0.routes.read();
        routes.cluster(routes.main()).clone()
    }

    /// Copies the routes only if a reader holds them. That matters when a broker dies and hints arrive for thousands of partitions.
    pub(crate) fn edit_routes<T>(&self, edit: impl FnOnce(&mut Routes) -> T) -> T {
        edit(Arc::make_mut(&mut self.0.routes.write()))
    }

    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.0.changes.subscribe()
    }

    /// Asks for a refresh of the clusters that are in use.
    pub(crate) fn refresh_soon(&self) {
        let routes = self.routes();
        self.request_refresh(|cluster| routes.is_in_use(cluster));
    }

    /// Returns the number of the request.
    fn request_refresh(&self, is_wanted: impl Fn(ClusterNo) -> bool) -> u64 {
        let number = self.0.refreshes_requested.fetch_add(1, Ordering::AcqRel) + 1;
        for (_, refresher) in self.0.refreshers.lock().iter().enumerate().filter(|(cluster, _)| is_wanted(*cluster)) {
            refresher.wake.notify_one();
        }
        number
    }

    /// Asks for a refresh and waits for that of the main cluster. It includes all topics that [`Cluster::topic`] was called for.
    pub(crate) async fn refresh(&self) -> Result<(), Error> {
        let main = self.routes().main();
        self.refresh_all(main).await
    }

    async fn refresh_all(&self, awaited: ClusterNo) -> Result<(), Error> {
        let wanted = self.request_refresh(|_| true);
        let mut refreshed = self.0.refreshers.lock()[awaited].refreshed.subscribe();
        let refresh = refreshed.wait_for(|refresh| refresh.number >= wanted).await.map_err(|_| Error::Closed)?;
        refresh.outcome.clone()
    }

    /// A topic's routing, fetched if it is not known yet. If the topic does not exist, this retries for a short time, because a new
    /// topic takes a moment to reach every broker.
    pub(crate) fn topic<'a>(&'a self, name: &'a str, within_ms: u64) -> BoxFuture<'a, Result<Arc<TopicInfo>, Error>> {
        // Boxed, so that it is compiled once.
        Box::pin(self.topic_unboxed(name, within_ms))
    }

    async fn topic_unboxed(&self, name: &str, within_ms: u64) -> Result<Arc<TopicInfo>, Error> {
        let start = self.0.clock.now();
        self.0.topics.lock().insert(name.to_owned(), start);
        let mut attempt = 0_u32;
        let mut dice = crate::retry::Dice::new(transport::machine::random());
        loop {
            let place = self.routes().place(name);
            let outcome = tokio::select! {
                biased;
                Some(topic) = self.once_known(name) => return Ok(topic),
                outcome = self.refresh_for(name, place, start + within_ms) => outcome,
            };
            if let Some(topic) = self.routes().topic(name) {
                return Ok(topic.clone());
            }
            attempt += 1;
            let timeout_ms = if outcome.is_ok() { within_ms.min(limits::UNKNOWN_TOPIC_PATIENCE_MS) } else { within_ms };
            let error = outcome.err().unwrap_or_else(|| unknown_topic(name));
            let retriable = error.is_retriable() || error.code() == Some(ErrorCode::UnknownTopic);
            match self.0.config.backoff.next(attempt, self.0.clock.now(), start + timeout_ms, &mut dice) {
                crate::retry::Retry::At(at) if retriable => tokio::time::sleep_until(self.0.clock.instant(at)).await,
                _ => {
                    if error.code() == Some(ErrorCode::UnknownTopic) {
                        self.edit_routes(|routes| routes.look_elsewhere(name));
                    }
                    if let Some(topic) = self.routes().topic(name) {
                        return Ok(topic.clone());
                    }
                    self.0.topics.lock().remove(name);
                    return Err(error);
                }
            }
        }
    }

    /// Waits for a refresh of the cluster in which a topic is looked up and, if that has not placed it, for one of the home.
    async fn refresh_for(&self, name: &str, place: ClusterNo, deadline: Millis) -> Result<(), Error> {
        let outcome = self.refresh_all(place).await;
        self.place_at_home(name, deadline.saturating_sub(self.0.clock.now())).await.and(outcome)?;
        if self.routes().may_be_at_home(name) {
            self.refresh_all(FIRST).await?;
            self.edit_routes(|routes| routes.settle_unless_at_home(name));
        }
        self.routes().check_home(name)
    }

    /// Like [`Cluster::topic`], but refreshes a known routing first: the topic may have grown, or its name may belong to another one.
    pub(crate) async fn current_topic(&self, name: &str, within_ms: u64) -> Result<Arc<TopicInfo>, Error> {
        if self.routes().topic(name).is_some() {
            self.0.topics.lock().insert(name.to_owned(), self.0.clock.now());
            let place = self.routes().place(name);
            self.refresh_within(place, within_ms).await?;
        }
        self.topic(name, within_ms).await
    }

    /// Repeats a refresh until this cluster has answered.
    async fn refresh_within(&self, awaited: ClusterNo, within_ms: u64) -> Result<(), Error> {
        let mut last = "no broker has sent the routing".to_owned();
        let refreshing = async {
            loop {
                match self.refresh_all(awaited).await {
                    Err(error) if error.is_retriable() => last = error.to_string(),
                    outcome => return outcome,
                }
                tokio::time::sleep(Duration::from_millis(limits::LEADERLESS_PAUSE_MS)).await;
            }
        };
        let outcome = tokio::time::timeout(Duration::from_millis(within_ms), refreshing).await;
        let (request, waited_ms, effect) = ("routing", within_ms, Effect::NotWritten);
        outcome.unwrap_or(Err(Error::Timeout { request, waited_ms, effect, last }))
    }

    /// Waits until an admin's home cluster, if it has one, has named its brokers.
    pub(crate) async fn await_home(&self, within_ms: u64) -> Result<(), Error> {
        if self.routing().is_only_named() { self.refresh_within(FIRST, within_ms).await } else { Ok(()) }
    }

    /// Learns the brokers if the bootstrap addresses may be of several clusters, so that the coordinator is sought where the topics are.
    /// A failure is not reported, since the next request meets its cause.
    pub(crate) async fn find_brokers(&self) {
        let config = &self.0.config;
        if self.routing().brokers().is_empty() && (config.bootstrap.len() > 1 || config.home_cluster.is_some()) {
            self.refresh().await.ok();
        }
    }

    /// Looks up a group's topics, and refuses those that need `home.cluster`: in the wrong cluster, the member would take partitions
    /// from another group of its name. Topics that are missing or cannot be looked up now do not keep it from joining, since later
    /// refreshes ask for these names too.
    pub(crate) async fn place_topics(&self, names: &[String]) -> Result<(), Error> {
        let routes = self.routes();
        if routes.has_home() || names.iter().all(|name| routes.topic(name).is_some()) {
            return Ok(());
        }
        let now = self.0.clock.now();
        self.0.topics.lock().extend(names.iter().map(|name| (name.clone(), now)));
        tokio::time::timeout(self.routing_timeout(), self.refresh()).await.ok();
        for name in names {
            self.place_at_home(name, self.0.config.request_timeout_ms).await?;
        }
        Ok(())
    }

    /// If a new name is that of a topic in no link, uses the home's, or says why there is no home.
    async fn place_at_home(&self, name: &str, within_ms: u64) -> Result<(), Error> {
        if self.routes().is_new_and_unlinked(name) {
            if self.routes().home.is_unasked() {
                // The caller needs the rest of its time to use the topic.
                self.find_home(self.0.clock.now() + limits::ROUTING_TIMEOUT_MS.min(within_ms / 2)).await;
            }
            self.edit_routes(|routes| routes.settle_at_home(name));
        }
        self.routes().check_home(name)
    }

    /// Refuses an admin's change of a topic in no link if the bootstrap addresses lead to two clusters. Silence refuses nothing.
    pub(crate) async fn check_topic_change(&self, name: &str, deadline: Millis) -> Result<(), Error> {
        if self.routes().home.is_certain() {
            return Ok(());
        }
        let request = RoutingRequest { topics: vec![name.to_owned()], ..RoutingRequest::default() };
        let asked = tokio::time::timeout_at(self.0.clock.instant(deadline), self.ask_any(request, Node::routing));
        if let Ok(Ok((node, answer))) = asked.await {
            let from = self.0.config.bootstrap.iter().find(|address| show_address(address) == node);
            self.edit_routes(|routes| routes.home.hear(from, &answer));
            if answer.topics.iter().any(|topic| topic.link_turn > 0) {
                return Ok(());
            }
            self.find_home(deadline).await;
        }
        self.routes().home.check(name)
    }

    /// Asks the bootstrap addresses whose cluster is not known, but does not wait for those that have failed lately. The answers are not
    /// merged: they could lead a reader away from its mirror, or an admin to advertised addresses that it cannot reach.
    async fn find_home(&self, deadline: Millis) {
        let (now, unheard) = (self.0.clock.now(), self.routes().home.unheard().clone());
        let mut calls = FuturesUnordered::new();
        for address in unheard {
            // The next request meets the cause of this failure, and reports it.
            let Ok(node) = self.0.nodes.node(&address) else { continue };
            let failed = self.0.failed.lock().get(&address).copied();
            let (cluster, answer) = (self.clone(), node.routing(RoutingRequest::default(), self.routing_timeout()));
            // A task, so that an answer counts even if nobody waits for it.
            let call = tokio::spawn(async move {
                let answer = answer.await;
                if let Ok(answer) = &answer {
                    cluster.edit_routes(|routes| routes.home.hear(Some(&address), answer));
                }
                cluster.record_outcome(&address, answer.as_ref().err());
            });
            if failed.is_none_or(|at| now.saturating_sub(at) >= self.0.config.metadata_max_age_ms) {
                calls.push(call);
            }
        }
        let deadline = self.0.clock.instant(deadline);
        while let Ok(Some(_)) = tokio::time::timeout_at(deadline, calls.next()).await {
            if self.routes().home.unheard().is_empty() {
                break;
            }
        }
        self.edit_routes(|routes| routes.home.note_silence());
    }

    /// Waits until the answer of any cluster has made a topic known.
    async fn once_known(&self, name: &str) -> Option<Arc<TopicInfo>> {
        let mut changes = self.changes();
        loop {
            if let Some(topic) = self.routes().topic(name) {
                return Some(topic.clone());
            }
            changes.changed().await.ok()?;
        }
    }

    /// Stops fetching the routing of the topics that [`Cluster::topic`] has not been called for in this time.
    pub(crate) fn forget_topics(&self, idle_ms: u64) {
        let (now, mut topics) = (self.0.clock.now(), self.0.topics.lock());
        topics.retain(|_, used| now.saturating_sub(*used) < idle_ms);
        self.edit_routes(|routes| routes.keep_topics(|name| topics.contains_key(name)));
    }

    /// Takes a partition's leader from the hint of a refusal. Without a useful hint it asks for a refresh.
    pub(crate) fn follow(&self, topic: &str, partition: u32, hint: Option<&Hint>) {
        let known = hint.filter(|h| h.node_id != 0).and_then(|h| Some((h, h.leader_epoch?)));
        if let Some((hint, epoch)) = known {
            let address = (!hint.host.is_empty()).then(|| Endpoint { host: hint.host.clone(), port: hint.port });
            if self.edit_routes(|routes| routes.follow(topic, partition, hint.node_id, address, epoch)) {
                self.0.changes.send_modify(|n| *n += 1);
                return;
            }
        }
        self.refresh_soon();
    }

    /// If a mirror's refusal names the owner of its link, asks that cluster what it owns, and returns an error that is retried. Other
    /// errors stay as they are, and so do all errors of a stationary client.
    pub(crate) fn redirected(&self, error: ApiError, refused: Refused) -> ApiError {
        let Some(owner) = Owner::named_by(&error).filter(|_| !self.routes().is_stationary()) else { return error };
        if self.0.redirects.lock().insert((owner.cluster, refused)) {
            // The owner's claim is compared with the mirror's, which may have changed too.
            self.refresh_soon();
            let cluster = self.clone();
            tokio::spawn(async move {
                if let Err(error) = cluster.ask_owner(&owner, refused).await {
                    tracing::debug!(target: LOG_TARGET, %error, "cannot follow a mirror to the owner of its link");
                }
                tokio::time::sleep(Duration::from_millis(limits::REFRESH_PAUSE_MS)).await;
                cluster.0.redirects.lock().remove(&(owner.cluster, refused));
            });
        }
        ApiError { code: ErrorCode::LinkClosed, hint: None, ..error }
    }

    /// All nodes that can be asked, most likely to answer first: known brokers, then bootstrap addresses, then fenced brokers; those
    /// that failed are last. A client with a home leaves out addresses that may be another cluster's.
    pub(crate) fn candidates(&self) -> Vec<Node> {
        let routes = self.routes();
        let main = routes.cluster(routes.main());
        let mut nodes = self.candidates_of(main);
        nodes.retain(|node| !(routes.has_home() && main.is_stranger(node.endpoint())));
        nodes
    }

    pub(crate) fn candidates_of(&self, routing: &Routing) -> Vec<Node> {
        let mut known: Vec<&Endpoint> = routing.brokers().values().filter(|b| !b.fenced).map(|b| &b.address).collect();
        let round_robin = self.0.round_robin.fetch_add(1, Ordering::Relaxed);
        let first = round_robin % known.len().max(1);
        known.rotate_left(first);
        let bootstrap = &self.0.config.bootstrap;
        let first = round_robin % bootstrap.len().max(1);
        known.extend(bootstrap[first..].iter().chain(&bootstrap[..first]));
        known.extend(routing.brokers().values().filter(|b| b.fenced).map(|b| &b.address));
        let mut seen = BTreeSet::new();
        known.retain(|address| seen.insert((*address).clone()));
        let failed = self.0.failed.lock();
        known.sort_by_key(|address| failed.get(*address).copied().unwrap_or(0));
        known.into_iter().filter_map(|address| self.0.nodes.node(address).ok()).collect()
    }

    /// The error that explains why [`Cluster::candidates`] is empty, for example because a login is configured without TLS.
    pub(crate) fn no_candidates_error(&self, request: &'static str) -> Error {
        let first = self.0.config.bootstrap.first().map(|address| self.0.nodes.node(address).map(drop));
        let error = first.and_then(Result::err);
        let error =
            error.unwrap_or_else(|| ApiError::new(ErrorCode::InvalidRequest, "there is no address to connect to"));
        Error::Refused { request, node: "this program".to_owned(), error: Box::new(error) }
    }

    /// Records whether a node answered a request, so that nodes that did not are tried last.
    pub(crate) fn record_outcome(&self, address: &Endpoint, error: Option<&ApiError>) {
        let mut failed = self.0.failed.lock();
        match error.map(|e| e.code) {
            Some(ErrorCode::NotReachable | ErrorCode::Timeout | ErrorCode::Internal) => {
                failed.insert(address.clone(), self.0.clock.now().max(1));
            }
            _ => {
                failed.remove(address);
            }
        }
    }

    fn routing_timeout(&self) -> Duration {
        Duration::from_millis(limits::ROUTING_TIMEOUT_MS.min(self.0.config.request_timeout_ms))
    }

    fn routing_request(&self) -> RoutingRequest {
        let routes = self.routes();
        let mut topics: BTreeSet<String> = self.0.topics.lock().keys().cloned().collect();
        if routes.has_home() {
            // A member that has no partitions learns only from these that its group has failed over.
            topics.extend(routes.group_topics.iter().cloned());
        }
        let (transactional_id, group) = (routes.transactional_id.clone(), routes.group().to_owned());
        RoutingRequest { topics: topics.into_iter().collect(), all: false, transactional_id, group }
    }

    /// Fetches the routing of the owner that a mirror has named. If that fails, the mirror will name one again.
    async fn ask_owner(&self, owner: &Owner, refused: Refused) -> Result<(), Error> {
        if self.routing().cluster_id().is_none() {
            // Topics outside the link are in the cluster of the bootstrap addresses.
            self.refresh().await?;
        }
        let (expected, nodes) = (Some(owner.cluster), self.0.nodes.node(&owner.broker).into_iter().collect());
        let (node, answer) = self.ask_for_routing(nodes, expected, None).await?;
        self.learn(node, answer, refused == Refused::Coordination)
    }

    /// The main cluster has refused a group or a transactional id as a mirror, and named no owner. Looks for that among the bootstrap
    /// addresses, so that it does not matter which of them has answered first. Returns whether the coordinator has moved.
    pub(crate) async fn find_owner(&self) -> bool {
        let (before, bootstrap) = (self.routes(), &self.0.config.bootstrap);
        let is_other = |address: &&Endpoint| before.cluster(before.main()).is_stranger(address);
        let nodes: Vec<Node> =
            bootstrap.iter().filter(is_other).filter_map(|address| self.0.nodes.node(address).ok()).collect();
        if before.is_stationary() || bootstrap.len() < 2 || nodes.is_empty() {
            return false;
        }
        // The mirror's role may be newer than its routing here.
        self.refresh().await.ok();
        let routes = self.routes();
        let call = |node: Node, request, within| -> BoxFuture<'static, Result<RoutingResponse, ApiError>> {
            let (routes, answer) = (routes.clone(), node.routing(request, within));
            Box::pin(async move {
                let answer = answer.await?;
                if routes.may_be_unnamed_owner(&answer) {
                    Ok(answer)
                } else {
                    Err(ApiError::new(ErrorCode::WrongLinkState, "its cluster does not own the link"))
                }
            })
        };
        if routes.main() == before.main() {
            let found = self.ask_among(nodes, self.routing_request(), call).await;
            if let Err(error) = found.and_then(|(node, answer)| self.learn(node, answer, true)) {
                tracing::debug!(target: LOG_TARGET, %error, "no bootstrap address leads to the owner of a link");
            }
        }
        self.routes().main() != before.main()
    }

    /// The id of this node's cluster. Fails with an error that is retried if that cannot have the client's coordinator.
    pub(crate) async fn vet_coordinator(&self, node: &Node) -> Result<Option<Uuid>, ApiError> {
        // The coordinator's request has not been sent, so no failure here may leave its outcome open.
        let passed_over = |why: String| ApiError::new(ErrorCode::NotReachable, format!("{}: {why}", node.address()));
        let answer = node.clone().routing(self.routing_request(), self.routing_timeout()).await;
        let answer = answer.map_err(|error| passed_over(error.message))?;
        let mut theirs = Routing::default();
        theirs.update(answer.clone()).map_err(|error| passed_over(error.to_string()))?;
        let routes = self.routes();
        if !routes.may_have_coordinator(&theirs) {
            // The main cluster may have new brokers.
            self.refresh_soon();
            return Err(passed_over("no link leads from the client's cluster to that of this node".to_owned()));
        }
        if routes.is_takeover(&answer) {
            // Otherwise a member could go on reading the former owner's records, and commit their offsets at the new one.
            self.learn(node.address(), answer, false).map_err(|error| passed_over(error.to_string()))?;
        }
        Ok(theirs.cluster_id())
    }

    /// The first answer of the expected cluster, or of one that has taken over topics of `routes`. Bootstrap addresses may include those
    /// of a mirror, which must not win a race against a slow owner.
    async fn ask_for_routing(
        &self,
        nodes: Vec<Node>,
        expected: Option<Uuid>,
        routes: Option<Arc<Routes>>,
    ) -> Result<(String, RoutingResponse), Error> {
        let call = |node: Node, request, within| -> BoxFuture<'static, Result<RoutingResponse, ApiError>> {
            let (routes, answer) = (routes.clone(), node.routing(request, within));
            Box::pin(async move {
                let answer = answer.await?;
                let is_takeover = || routes.as_ref().is_some_and(|routes| routes.is_takeover(&answer));
                match expected.zip(cluster_of(&answer).ok()) {
                    Some((expected, found)) if found != expected && !is_takeover() => {
                        Err(ApiError::bad(ErrorCode::WrongCluster, "cluster_id", found, expected))
                    }
                    _ => Ok(answer),
                }
            })
        };
        self.ask_among(nodes, self.routing_request(), call).await
    }

    async fn fetch_routing(&self, cluster: ClusterNo) -> Result<(), Error> {
        let routes = self.routes();
        let (routing, start) = (routes.cluster(cluster), self.0.clock.now());
        let ask = |admits_takeover: bool| {
            self.ask_for_routing(
                self.candidates_of(routing),
                routing.cluster_id(),
                admits_takeover.then(|| routes.clone()),
            )
        };
        let outcome = match ask(!routes.asks_main_first()).await {
            Err(Error::OtherCluster { .. }) if routes.asks_main_first() => ask(true).await,
            outcome => outcome,
        };
        let (node, answer) = outcome.map_err(|error| match error {
            // Addresses of other clusters are no mistake if one is named, so this is an outage.
            Error::OtherCluster { node, expected, found } if routes.has_home() => Error::Unreachable {
                asked: format!("any address of cluster {expected}"),
                waited_ms: self.0.clock.now() - start,
                cause: format!("{node} belongs to cluster {found}"),
            },
            error => error,
        })?;
        self.learn(node, answer, false)
    }

    /// `has_coordinator`: a mirror has sent the client's group or transactional id to the cluster of this answer.
    fn learn(&self, node: String, answer: RoutingResponse, has_coordinator: bool) -> Result<(), Error> {
        let mut routes = self.0.routes.write();
        let mut next = Routes::clone(&routes);
        let cluster = next.apply(answer).map_err(|error| match error {
            RoutingError::OtherCluster { expected, found } => {
                Error::OtherCluster { node: node.clone(), expected: expected.to_string(), found: found.to_string() }
            }
            RoutingError::Malformed(what) => {
                Error::Malformed { request: "routing", node: node.clone(), what: what.to_owned() }
            }
        })?;
        if has_coordinator {
            next.move_coordinator(cluster);
        }
        if next.is_in_use(cluster) && !routes.is_in_use(cluster) {
            tracing::info!(target: LOG_TARGET, node, "the client follows a link to the cluster that owns it");
        }
        self.start_refreshers(next.cluster_count());
        let changed = !next.agrees_with(&routes);
        *routes = Arc::new(next);
        drop(routes);
        if changed {
            self.0.changes.send_modify(|n| *n += 1);
        }
        Ok(())
    }

    /// Asks one node after the other and returns the first answer. The next node is asked when one fails, or has not answered for
    /// [`limits::ROUTING_HEDGE_MS`].
    pub(crate) async fn ask_any<Q: Clone, A>(
        &self,
        request: Q,
        call: impl Fn(Node, Q, Duration) -> BoxFuture<'static, Result<A, ApiError>>,
    ) -> Result<(String, A), Error> {
        self.ask_among(self.candidates(), request, call).await
    }

    /// The same with these nodes.
    pub(crate) async fn ask_among<Q: Clone, A>(
        &self,
        nodes: Vec<Node>,
        request: Q,
        call: impl Fn(Node, Q, Duration) -> BoxFuture<'static, Result<A, ApiError>>,
    ) -> Result<(String, A), Error> {
        let start = self.0.clock.now();
        let mut waiting = nodes.into_iter();
        let asked: Vec<String> = waiting.as_slice().iter().map(Node::address).collect();
        if asked.is_empty() {
            return Err(self.no_candidates_error("connect"));
        }
        let mut refusal = None;
        let mut calls = FuturesUnordered::new();
        let within = self.routing_timeout();
        let mut cause = "no address".to_owned();
        let ask = |node: Node| {
            let answer = call(node.clone(), request.clone(), within);
            async move { (node, answer.await) }
        };
        loop {
            if calls.is_empty() {
                let Some(node) = waiting.next() else {
                    let waited_ms = self.0.clock.now() - start;
                    let unreachable = Error::Unreachable { asked: asked.join(","), waited_ms, cause };
                    return Err(refusal.unwrap_or(unreachable));
                };
                calls.push(ask(node));
            }
            let hedge = tokio::time::sleep(Duration::from_millis(limits::ROUTING_HEDGE_MS));
            tokio::select! {
                Some((node, answer)) = calls.next() => {
                    self.record_outcome(node.endpoint(), answer.as_ref().err());
                    match answer {
                        Ok(answer) => return Ok((node.address(), answer)),
                        Err(error) => {
                            cause = format!("{}: {}", node.address(), error.message);
                            // A new user may not have reached this broker yet, so try the others.
                            if error.code == ErrorCode::NotLoggedIn {
                                let (request, node) = ("log in", node.address());
                                refusal = Some(Error::Refused { request, node, error: Box::new(error) });
                            } else if error.code == ErrorCode::WrongCluster {
                                let (node, expected, found) = (node.address(), error.limit, error.value);
                                refusal = Some(Error::OtherCluster { node, expected, found });
                            }
                            calls.extend(waiting.next().map(ask));
                        }
                    }
                }
                () = hedge, if !waiting.as_slice().is_empty() => calls.extend(waiting.next().map(ask)),
            }
        }
    }
}

impl Drop for ClusterInner {
    fn drop(&mut self) {
        self.refreshers.get_mut().iter().for_each(|refresher| refresher.wake.notify_one());
    }
}

/// Refreshes one cluster's routing when asked to, and when it is old. Ends with the last [`Cluster`].
async fn refresh_routing_loop(shared: Weak<ClusterInner>, of: ClusterNo, refresher: Arc<Refresher>, max_age_ms: u64) {
    loop {
        let aged = tokio::time::timeout(Duration::from_millis(max_age_ms), refresher.wake.notified()).await.is_err();
        let Some(cluster) = shared.upgrade().map(Cluster) else { return };
        // A client without topics still has to keep up with the turns of its cluster's links.
        let is_idle = !cluster.routes().asks_main_first() && cluster.0.topics.lock().is_empty();
        if aged && (is_idle || !cluster.routes().is_in_use(of)) {
            continue;
        }
        let number = cluster.0.refreshes_requested.load(Ordering::Acquire);
        let outcome = cluster.fetch_routing(of).await;
        if let Err(error) = &outcome {
            tracing::debug!(target: LOG_TARGET, %error, "cannot refresh the routing");
        }
        refresher.refreshed.send_replace(Refresh { number, outcome });
        drop(cluster);
        tokio::time::sleep(Duration::from_millis(limits::REFRESH_PAUSE_MS)).await;
    }
}

fn unknown_topic(name: &str) -> Error {
    let mut error = ApiError::bad(ErrorCode::UnknownTopic, "topic", name, "a topic that exists");
    error.message =
        format!("topic {name} does not exist, or you may not see it; `seawall topic list` shows the others");
    Error::Refused { request: "routing", node: "the cluster".to_owned(), error: Box::new(error) }
}
