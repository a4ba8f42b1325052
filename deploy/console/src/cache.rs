//! Keeps the last answer to one question, and fetches a new one only when somebody asks and the last is old. However many ask, there is
//! one fetch at a time. While the cluster is slow or down, callers get the last answer with its age.

use crate::error::{ApiError, Kind};
use crate::limits::{DENIED_PAUSE, FRESH_PATIENCE, REFRESH};
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How old the figures of an answer are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Freshness {
    pub(crate) age_ms: u64,
    pub(crate) every_ms: u64,
    /// Why they are out of date or incomplete.
    pub(crate) problem: Option<String>,
    /// Whether the last attempt to fetch them has failed.
    #[serde(skip)]
    pub(crate) has_failed: bool,
}

impl Freshness {
    /// Adds a problem, unless there is one already.
    pub(crate) fn or_problem(self, problem: Option<String>) -> Self {
        Self { problem: self.problem.or(problem), ..self }
    }
}

pub(crate) type Fetched<T> = Result<(Arc<T>, Freshness), ApiError>;

struct State<T> {
    /// The last answer, and when it was asked for.
    value: Option<(Instant, Arc<T>)>,
    /// Why the last fetch has failed.
    error: Option<ApiError>,
    /// When the last fetch began.
    began: Option<Instant>,
    is_fetching: bool,
    /// Something has changed since the last fetch began.
    is_outdated: bool,
}

pub(crate) struct Cache<T>(watch::Sender<State<T>>);

impl<T> Default for Cache<T> {
    fn default() -> Self {
        Self(watch::Sender::new(State {
            value: None,
            error: None,
            began: None,
            is_fetching: false,
            is_outdated: false,
        }))
    }
}

impl<T: Send + Sync + 'static> Cache<T> {
    /// The last answer, however old.
    pub(crate) fn last(&self) -> Option<Arc<T>> {
        self.0.borrow().value.as_ref().map(|(_, value)| Arc::clone(value))
    }

    /// Whether an ACL has denied the last fetch.
    pub(crate) fn is_denied(&self) -> bool {
        self.0.borrow().error.as_ref().is_some_and(|error| error.kind == Kind::Denied)
    }

    /// Makes the next caller fetch a new answer.
    pub(crate) fn outdate(&self) {
        self.0.send_modify(|state| state.is_outdated = true);
    }

    /// The answer, fetched anew if it is older than `every`. Only the first fetch is awaited to its end.
    pub(crate) async fn get<F>(&self, every: Duration, fetch: impl Fn() -> F) -> Fetched<T>
    where
        F: Future<Output = Result<T, ApiError>> + Send + 'static,
    {
        self.refresh(every, fetch).await;
        self.0.subscribe().wait_for(|state| state.value.is_some() || state.error.is_some()).await.ok();
        let state = self.0.borrow();
        let Some((asked, value)) = &state.value else {
            return Err(state.error.clone().expect("it has waited for a value or an error"));
        };
        let waited = state.began.filter(|_| state.is_fetching).map(|began| began.elapsed());
        let slow = waited.filter(|waited| *waited > 2 * REFRESH);
        let slow = slow.map(|waited| format!("the cluster has not answered for {} s", waited.as_secs()));
        let freshness = Freshness {
            age_ms: asked.elapsed().as_millis() as u64,
            every_ms: every.as_millis() as u64,
            problem: state.error.as_ref().map(brief).or(slow),
            has_failed: state.error.is_some(),
        };
        Ok((Arc::clone(value), freshness))
    }

    /// Begins a fetch if one is due, and waits a moment for it.
    async fn refresh<F>(&self, every: Duration, fetch: impl Fn() -> F)
    where
        F: Future<Output = Result<T, ApiError>> + Send + 'static,
    {
        // A fetch that began before a change is followed by a second one.
        for _ in 0..2 {
            if self.0.send_if_modified(|state| state.begin_if_due(every)) {
                let (sender, fetching) = (self.0.clone(), fetch());
                // A task of its own, so that it ends even if the browser has gone.
                tokio::spawn(async move {
                    let outcome = fetching.await;
                    sender.send_modify(|state| state.end(outcome));
                });
            }
            let (mut changes, began) = (self.0.subscribe(), self.0.borrow().began.unwrap_or_else(Instant::now));
            let ended = timeout_at(began + FRESH_PATIENCE, changes.wait_for(|state| !state.is_fetching)).await;
            if !ended.is_ok_and(|state| state.is_ok_and(|state| state.is_outdated)) {
                return;
            }
        }
    }
}

/// Why figures are old, in words that fit beside their age.
fn brief(error: &ApiError) -> String {
    if error.kind == Kind::Unreachable { "the cluster does not answer".to_owned() } else { error.message.clone() }
}

impl<T> State<T> {
    fn begin_if_due(&mut self, every: Duration) -> bool {
        let pause = match &self.error {
            Some(error) if error.kind == Kind::Denied => DENIED_PAUSE,
            Some(_) => REFRESH,
            None => every,
        };
        let is_due = !self.is_fetching && (self.is_outdated || self.began.is_none_or(|at| at.elapsed() >= pause));
        if is_due {
            (self.began, self.is_fetching, self.is_outdated) = (Some(Instant::now()), true, false);
        }
        is_due
    }

    fn end(&mut self, outcome: Result<T, ApiError>) {
        self.is_fetching = false;
        match outcome {
            Ok(value) => (self.value, self.error) = (self.began.map(|asked| (asked, Arc::new(value))), None),
            Err(error) => {
                // What is gone, or may no longer be seen, must not be served as merely old.
                if matches!(error.kind, Kind::Denied | Kind::Login | Kind::NotFound) {
                    self.value = None;
                }
                self.error = Some(error);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, ready};
    use std::sync::atomic::{AtomicU32, Ordering};
    use tokio::time::advance;

    async fn ask(cache: &Cache<u32>, outcome: Result<u32, Kind>) -> Result<(u32, bool), Kind> {
        let fetched = cache.get(REFRESH, || ready(outcome.map_err(|kind| ApiError::new(kind, "no")))).await;
        fetched.map(|(value, freshness)| (*value, freshness.problem.is_some())).map_err(|error| error.kind)
    }

    #[tokio::test(start_paused = true)]
    async fn many_callers_share_one_fetch_until_it_is_old_or_something_changes() {
        let (cache, fetches) = (Cache::default(), AtomicU32::new(0));
        let get = || cache.get(REFRESH, || ready(Ok(fetches.fetch_add(1, Ordering::Relaxed))));
        futures_util::future::join_all((0..10).map(|_| get())).await;
        assert_eq!(fetches.load(Ordering::Relaxed), 1);
        cache.outdate();
        assert_eq!(*get().await.expect("fetched").0, 1);
        advance(REFRESH).await;
        assert_eq!(*get().await.expect("fetched").0, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_answer_outlives_an_outage_but_not_the_permission_to_see_it() {
        let cache = Cache::default();
        assert_eq!(ask(&cache, Err(Kind::Unreachable)).await, Err(Kind::Unreachable));
        advance(REFRESH).await;
        assert_eq!(ask(&cache, Ok(7)).await, Ok((7, false)));
        advance(REFRESH).await;
        assert_eq!(ask(&cache, Err(Kind::Unreachable)).await, Ok((7, true)));
        advance(REFRESH).await;
        assert_eq!(ask(&cache, Err(Kind::Denied)).await, Err(Kind::Denied));
        advance(REFRESH).await;
        assert_eq!(ask(&cache, Ok(8)).await, Err(Kind::Denied), "the audit log is spared");
        advance(DENIED_PAUSE).await;
        assert!(cache.is_denied());
        assert_eq!(ask(&cache, Ok(8)).await, Ok((8, false)));
        assert!(!cache.is_denied());
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_cluster_holds_no_page_up() {
        let cache = Cache::default();
        assert_eq!(ask(&cache, Ok(7)).await, Ok((7, false)));
        advance(REFRESH).await;
        let (value, freshness) = cache.get(REFRESH, pending).await.expect("there is an old answer");
        assert_eq!((*value, freshness.age_ms), (7, (REFRESH + FRESH_PATIENCE).as_millis() as u64));
        advance(2 * REFRESH).await;
        assert_eq!(ask(&cache, Ok(8)).await, Ok((7, true)));
    }
}
