//! The stores of a running broker.
//!
//! A store is opened when it is first asked for. From then on, the configuration and the files that it names are read again at intervals.
//! A broker that is never asked for a store reads nothing. What cannot be read or is wrong replaces nothing: a running backup goes on with
//! the last good store and the problem is logged once, but a command gets the error.

use crate::config::{StoreConfigs, take_stores};
use crate::limits::{READ_FILES, RELOAD};
use crate::open::{Material, Opened};
use parking_lot::Mutex;
use protocol::error::{ApiError, ErrorCode};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use transport::config::ConfigSource;
use transport::machine;

/// Cheap to clone, and usable from any runtime.
#[derive(Debug, Clone)]
pub struct Stores(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    source: Option<ConfigSource>,
    /// Stores that no configuration describes.
    fixed: BTreeMap<String, Opened>,
    /// Never locked while a file is read.
    state: Mutex<State>,
    /// Lets one reload run at a time, so that a disk that hangs holds up one thread.
    reloading: Arc<tokio::sync::Mutex<()>>,
    changes: watch::Sender<u64>,
    is_used: Notify,
}

#[derive(Debug, Clone, Default)]
struct State {
    /// The last configuration without errors.
    configs: StoreConfigs,
    /// What is wrong with the present one.
    config_problem: Option<String>,
    in_use: BTreeMap<String, (Arc<Material>, Opened)>,
    /// Of stores that were asked for.
    problems: BTreeMap<String, ApiError>,
}

impl Stores {
    /// Without a `source`, only the files of these stores are read again.
    pub fn new(configs: StoreConfigs, source: Option<ConfigSource>) -> Self {
        Self(Arc::new(Shared { source, state: Mutex::new(State { configs, ..State::default() }), ..Shared::default() }))
    }

    /// Stores that are open already, and never change.
    pub fn fixed(stores: BTreeMap<String, Opened>) -> Self {
        Self(Arc::new(Shared { fixed: stores, ..Shared::default() }))
    }

    /// Keeps the stores up to date. It never returns.
    pub async fn watch(self) {
        self.0.is_used.notified().await;
        loop {
            tokio::time::sleep(RELOAD).await;
            self.reload(None).await;
        }
    }

    /// The names in the configuration, as it was last read.
    pub fn names(&self) -> Vec<String> {
        self.0.state.lock().configs.keys().chain(self.0.fixed.keys()).cloned().collect()
    }

    /// Where a store is, as it was last read.
    pub fn url(&self, name: &str) -> Option<String> {
        let configured = self.0.state.lock().configs.get(name).map(|config| config.url.clone());
        configured.or_else(|| self.0.fixed.get(name).map(|opened| opened.url.clone()))
    }

    /// Rises whenever a store in use changes, so that whoever waits after an error can try again at once.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.0.changes.subscribe()
    }

    /// A store. One that is in use comes from memory.
    pub async fn get(&self, name: &str) -> Result<Opened, ApiError> {
        let in_use = self.0.state.lock().in_use.get(name).map(|(_, opened)| opened.clone());
        match in_use {
            Some(opened) => Ok(opened),
            None => self.get_fresh(name).await,
        }
    }

    /// A store as its configuration and its files are now.
    pub async fn get_fresh(&self, name: &str) -> Result<Opened, ApiError> {
        if let Some(opened) = self.0.fixed.get(name) {
            return Ok(opened.clone());
        }
        self.0.is_used.notify_one();
        if !self.reload(Some(name.to_owned())).await {
            let what = format!("the configuration of store {name} was not read within {READ_FILES:?}");
            return Err(ApiError::new(ErrorCode::StoreUnreachable, what));
        }
        let names = self.names();
        let state = self.0.state.lock();
        let mut error = match (state.problems.get(name), state.in_use.get(name)) {
            (Some(problem), _) => problem.clone(),
            (None, Some((_, opened))) => return Ok(opened.clone()),
            (None, None) => unknown(name, &names),
        };
        if let Some(problem) = &state.config_problem {
            error.message += &format!(" (the present configuration of stores is not in force: {problem})");
        }
        Err(error)
    }

    /// Whether it has ended in time.
    async fn reload(&self, wanted: Option<String>) -> bool {
        let shared = Arc::clone(&self.0);
        let reloading = async move {
            let turn = Arc::clone(&shared.reloading).lock_owned().await;
            let work = move || {
                shared.reload(wanted);
                drop(turn);
            };
            machine::blocking(work).await.is_ok()
        };
        timeout(READ_FILES, reloading).await.unwrap_or(false)
    }
}

fn unknown(name: &str, names: &[String]) -> ApiError {
    let known = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    let message =
        format!("store {name} is not among the stores of this broker ({known}); each broker needs store.{name}.url");
    ApiError { message, ..ApiError::bad(ErrorCode::UnknownStore, "store", name, known) }
}

impl Shared {
    /// It blocks.
    fn reload(&self, wanted: Option<String>) {
        let before = self.state.lock().clone();
        let mut state = State::default();
        match self.source.as_ref().map(|source| source.read(take_stores)) {
            Some(Ok(configs)) => state.configs = configs,
            other => (state.configs, state.config_problem) = (before.configs.clone(), other.and_then(Result::err)),
        }
        if let Some(problem) = &state.config_problem
            && before.config_problem != state.config_problem
        {
            tracing::error!(problem, "the configuration of stores cannot be used: what worked before stays in use");
        }
        let asked: BTreeSet<&String> = before.in_use.keys().chain(before.problems.keys()).chain(&wanted).collect();
        let mut has_changed = before.in_use.keys().any(|name| !state.configs.contains_key(name));
        for (name, config) in state.configs.iter().filter(|(name, _)| asked.contains(name)) {
            let mut current = before.in_use.get(name).cloned();
            let renewed = Material::read(config).and_then(|material| match &current {
                Some((old, _)) if **old == material => Ok(None),
                _ => material.open().map(|opened| Some((Arc::new(material), opened))),
            });
            match renewed {
                Ok(None) => {}
                Ok(new) => {
                    tracing::info!(store = name.as_str(), "the configuration of a store was read");
                    (current, has_changed) = (new, true);
                }
                Err(problem) => {
                    if before.problems.get(name) != Some(&problem) {
                        tracing::error!(problem = problem.message, "a store cannot be opened as it is configured");
                    }
                    state.problems.insert(name.clone(), problem);
                }
            }
            state.in_use.extend(current.map(|current| (name.clone(), current)));
        }
        *self.state.lock() = state;
        if has_changed {
            self.changes.send_modify(|count| *count += 1);
        }
    }
}
