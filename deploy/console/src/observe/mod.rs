//! Watches the cluster with one set of credentials. An [`Observer`] owns its connections and everything that was fetched over them, and
//! nothing is shared between observers. So nobody can be shown what was fetched with another's rights.

pub(crate) mod census;
pub(crate) mod history;
pub(crate) mod overview;

use crate::cache::{Cache, Fetched};
use crate::error::{ApiError, Kind};
use crate::limits::{
    CACHED_ANSWERS_MAX, CALL_TIME_MAX, HISTORY_STEP_MS, OBSERVATION_TIME_MAX, PAUSE_PER_ITEM, REFRESH, SLOW_REFRESH,
    TOPIC_IDLE,
};
use crate::views::nodes::{NodeState, nodes};
use census::{Catalog, Census, Gaps};
use client_core::admin::wire_diagnosis::WhoAmIResponse;
use client_core::config::show_address;
use client_core::{Admin, ClientConfig, Error};
use history::{Chart, History, Now};
use overview::{Forecast, Overview};
use parking_lot::Mutex;
use protocol::error::ErrorCode;
use std::any::Any;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use transport::clock;

/// As whom the cluster serves an observer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Identity {
    Anonymous {
        has_logins: bool,
    },
    User(String),
    /// As nobody, for this reason.
    Refused(String),
}

/// A [`Cache`] of any type.
trait AnyCache: Any + Send + Sync {
    fn outdate(&self);
}

impl<T: Send + Sync + 'static> AnyCache for Cache<T> {
    fn outdate(&self) {
        Cache::outdate(self);
    }
}

pub(crate) struct Observer {
    config: ClientConfig,
    admin: Admin,
    identity: Cache<Identity>,
    overview: Cache<Overview>,
    forecast: Cache<Forecast>,
    census: Cache<Census>,
    /// The topics must be described again, even if the brokers do not know of a change yet.
    has_changed: AtomicBool,
    /// From when on a missing name may bring a census forward again.
    next_hurry: AtomicU64,
    /// Other answers by their keys, the one that was used last at the back.
    others: Mutex<VecDeque<(String, Arc<dyn AnyCache>)>>,
    pub(crate) history: Mutex<History>,
}

impl Observer {
    /// Must be called in a runtime. Sends nothing yet.
    pub(crate) fn new(config: ClientConfig) -> Self {
        Self {
            admin: Admin::new(config.clone()).with_timeout(CALL_TIME_MAX),
            config,
            identity: Cache::default(),
            overview: Cache::default(),
            forecast: Cache::default(),
            census: Cache::default(),
            has_changed: AtomicBool::new(false),
            next_hurry: AtomicU64::new(0),
            others: Mutex::default(),
            history: Mutex::default(),
        }
    }

    pub(crate) fn admin(&self) -> &Admin {
        &self.admin
    }

    pub(crate) fn config(&self) -> &ClientConfig {
        &self.config
    }

    /// One bootstrap address, for a command: the first that is not known to be down.
    pub(crate) fn address(&self) -> String {
        let nodes = self.overview.last().map(|overview| nodes(&overview, false)).unwrap_or_default();
        let is_down =
            |address: &String| nodes.iter().any(|node| node.state == NodeState::Down && node.address == *address);
        self.config.bootstrap().iter().map(show_address).min_by_key(is_down).unwrap_or_default()
    }

    fn watcher(&self) -> Admin {
        self.admin.with_timeout(OBSERVATION_TIME_MAX)
    }

    /// Makes the next answers fresh ones.
    pub(crate) fn outdate(&self) {
        self.has_changed.store(true, Ordering::Relaxed);
        self.overview.outdate();
        self.forecast.outdate();
        self.census.outdate();
        self.others.lock().iter().for_each(|(_, cache)| cache.outdate());
    }

    /// Fails only if the cluster has never answered.
    pub(crate) async fn identity(&self) -> Result<Identity, ApiError> {
        // Brokers hold connections that come to nothing against their address, so a refusal is seldom asked for again.
        let is_refused = self.identity.last().is_some_and(|identity| matches!(*identity, Identity::Refused(_)));
        let fetched = self.identity.get(if is_refused { SLOW_REFRESH } else { REFRESH }, || identify(self.watcher()));
        Ok(Identity::clone(&fetched.await?.0))
    }

    /// The nodes and the health.
    pub(crate) async fn overview(&self) -> Fetched<Overview> {
        self.overview.get(REFRESH, || Overview::fetch(self.watcher(), self.overview.last())).await
    }

    /// The history of the cluster, without what came from overviews if the user may no longer see those.
    pub(crate) fn cluster_chart(&self, now: Now) -> Chart {
        let mut history = self.history.lock();
        if self.overview.is_denied() {
            history.forget_overviews();
        }
        history.of_cluster(now)
    }

    /// What the loss of each site would cost in the cluster of this overview.
    pub(crate) async fn forecast(&self, overview: &Arc<Overview>) -> Fetched<Forecast> {
        let is_current = self.forecast.last().is_some_and(|forecast| forecast.is_current(overview));
        let fetch = || Forecast::fetch(self.watcher(), Arc::clone(overview), self.forecast.last());
        self.forecast.get(if is_current { SLOW_REFRESH } else { REFRESH }, fetch).await
    }

    /// The larger the cluster is, the less often it is measured.
    fn census_pause(&self) -> Duration {
        let last = self.census.last().filter(|census| census.has_rates);
        let examined = last.map_or(0, |census| u32::try_from(census.examined).unwrap_or(u32::MAX));
        REFRESH.max(PAUSE_PER_ITEM * examined)
    }

    /// Like [`Self::census`], but with a new one if the last lacks something that may have just been created.
    pub(crate) async fn census_with(&self, has_it: impl Fn(&Census) -> bool) -> Fetched<Census> {
        let is_missing = self.census.last().is_some_and(|census| !has_it(&census));
        // Once in each pause, so that a page that stays open on a name that does not exist cannot set the pace.
        let (now, pause_ms) = (clock::now(), self.census_pause().as_millis() as u64);
        let is_rested = |at: u64| (at <= now).then_some(now + pause_ms);
        if is_missing && self.next_hurry.try_update(Ordering::Relaxed, Ordering::Relaxed, is_rested).is_ok() {
            self.census.outdate();
        }
        self.census().await
    }

    /// The topics and groups.
    pub(crate) async fn census(&self) -> Fetched<Census> {
        let fetch = || {
            let has_changed = self.has_changed.swap(false, Ordering::Relaxed);
            let lacks_controller = self.overview.last().is_some_and(|overview| !overview.has_controller());
            take_census(self.watcher(), self.census.last(), Hints { has_changed, lacks_controller })
        };
        let (census, freshness) = self.census.get(self.census_pause(), fetch).await?;
        let gap = census.gap.clone();
        Ok((census, freshness.or_problem(gap)))
    }

    /// The answer to the question with this key. Questions with answers of different types may have the same key.
    pub(crate) async fn cached<T, E, F>(&self, key: &str, every: Duration, fetch: impl Fn(Admin) -> F) -> Fetched<T>
    where
        T: Send + Sync + 'static,
        E: Into<ApiError>,
        F: Future<Output = Result<T, E>> + Send + 'static,
    {
        let fetch = || {
            let fetching = fetch(self.watcher());
            async move { fetching.await.map_err(Into::into) }
        };
        self.cache_of(key).get(every, fetch).await
    }

    fn cache_of<T: Send + Sync + 'static>(&self, key: &str) -> Arc<Cache<T>> {
        let typed = |cache: Arc<dyn AnyCache>| (cache as Arc<dyn Any + Send + Sync>).downcast::<Cache<T>>().ok();
        let mut others = self.others.lock();
        let known = others.iter().position(|(known, cache)| known == key && typed(Arc::clone(cache)).is_some());
        let cache = known.and_then(|at| typed(others.remove(at)?.1)).unwrap_or_default();
        if others.len() >= CACHED_ANSWERS_MAX {
            others.pop_front();
        }
        others.push_back((key.to_owned(), Arc::clone(&cache) as Arc<dyn AnyCache>));
        cache
    }

    /// What is due at each step of the history, whether or not a page is open.
    pub(crate) async fn step(&self) {
        self.admin.forget_topics(TOPIC_IDLE);
        self.record_history().await;
    }

    /// Adds a point to the charts. Figures that could not be fetched leave a gap.
    async fn record_history(&self) {
        fn current<T>(fetched: Fetched<T>) -> Option<Arc<T>> {
            let (value, freshness) = fetched.ok()?;
            (!freshness.has_failed && freshness.age_ms <= freshness.every_ms + 2 * HISTORY_STEP_MS).then_some(value)
        }
        // Each denial is a line in the audit log, so only a page that somebody opens asks again.
        let overview = async { if self.overview.is_denied() { None } else { current(self.overview().await) } };
        let (census, overview) = tokio::join!(self.census(), overview);
        self.history.lock().record(clock::now(), current(census).as_deref(), overview.as_deref());
    }
}

async fn identify(admin: Admin) -> Result<Identity, ApiError> {
    match admin.who_am_i().await {
        Ok(WhoAmIResponse { user, has_logins }) if user.is_empty() => Ok(Identity::Anonymous { has_logins }),
        Ok(WhoAmIResponse { user, .. }) => Ok(Identity::User(user)),
        Err(Error::Refused { error, .. }) if error.code == ErrorCode::NotLoggedIn => {
            Ok(Identity::Refused(error.message))
        }
        Err(error) => Err(error.into()),
    }
}

/// What the observer knows before a census.
struct Hints {
    has_changed: bool,
    /// Waiting for one would only make the brokers' figures late.
    lacks_controller: bool,
}

/// One call to each broker, and one to the controller if the metadata has changed.
async fn take_census(admin: Admin, last: Option<Arc<Census>>, hints: Hints) -> Result<Census, ApiError> {
    let (now, mut answers, mut failures) = (clock::now(), BTreeMap::new(), Vec::new());
    for (broker, answer) in admin.measure().await? {
        match answer {
            Ok(answer) => _ = answers.insert(broker, answer),
            Err(error) => failures.push((broker, error)),
        }
    }
    let Some(batch_no) = answers.values().map(|answer| answer.batch_no).max() else {
        let none = || ApiError::new(Kind::Unreachable, "no broker is active");
        return Err(failures.pop().map_or_else(none, |(_, error)| error.into()));
    };
    // Batch 0 is never current, so the next census asks the controller again.
    let last_seen = async { admin.topics_as_last_seen().await.map(|seen| Arc::new(Catalog::new(seen.topics, 0, now))) };
    let catalog = match last.as_ref().map(|census| Arc::clone(&census.catalog)) {
        Some(known) if hints.lacks_controller => Err(known),
        None if hints.lacks_controller => Err(last_seen.await?),
        // If a broker is silent, only the controller can say whether that stops anything.
        Some(known) if !hints.has_changed && failures.is_empty() && known.is_current(batch_no, now) => Ok(known),
        known => match (admin.describe_topics(&[], true).await, known) {
            (Ok(described), _) => Ok(Arc::new(Catalog::new(described.topics, batch_no, now))),
            (Err(error), Some(known)) if error.is_retriable() => Err(known),
            (Err(error), None) if error.is_retriable() => Err(last_seen.await?),
            (Err(error), _) => return Err(error.into()),
        },
    };
    let gaps = Gaps {
        lacks_controller: catalog.is_err(),
        silent: failures.iter().map(|(broker, _)| *broker).collect(),
        refusal: failures.iter().find(|(_, error)| !error.is_retriable()).map(|(_, error)| error.to_string()),
    };
    let count = move || Census::new(catalog.unwrap_or_else(|old| old), answers, last.as_deref(), now, &gaps);
    tokio::task::spawn_blocking(count).await.map_err(|error| ApiError::new(Kind::Internal, error.to_string()))
}
