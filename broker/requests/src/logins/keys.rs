//! The token issuer's signing keys, from a file or a URL that the operator configures. Issuers rotate keys, so they are
//! reloaded periodically, and whenever a token matches none of them.
//!
//! One task does all the reading, with a pause after each attempt. So clients cannot make a broker flood the issuer.

use access::{Keys, TokenRules};
use arc_swap::ArcSwapOption;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use transport::https::{self, Source};
use transport::machine;

use crate::limits::{KEYS_PAUSE_MS, KEYS_REFRESH_MS, KEYS_WAIT_MS_MAX, KEYS_WAITERS_MAX};

/// Which OAuth tokens are accepted, and where their signing keys come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenConfig {
    /// `oauth.issuer`.
    pub issuer: String,
    /// `oauth.audience`.
    pub audiences: Vec<String>,
    /// `oauth.user.claim`.
    pub user_claim: String,
    /// `oauth.keys`.
    pub keys: KeySource,
}

/// Where the keys are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeySource {
    /// In this file.
    File(PathBuf),
    /// At this address.
    Address(Source),
}

impl TokenConfig {
    /// Reads the keys.
    async fn load(&self) -> Result<TokenRules, String> {
        let (bytes, place) = match &self.keys {
            KeySource::File(path) => {
                let (path, place) = (path.clone(), path.display().to_string());
                let read = machine::blocking(move || std::fs::read(path)).await;
                (read.map_err(|error| error.to_string())?.map_err(|error| format!("{place}: {error}"))?, place)
            }
            KeySource::Address(source) => {
                let (limit, place) = (access::limits::KEY_SET_BYTES_MAX, source.to_string());
                (https::get(source, limit).await.map_err(|error| format!("{place}: {error}"))?, place)
            }
        };
        let keys = Keys::read(&bytes).map_err(|error| format!("{place}: {error}"))?;
        let (issuer, audiences, user_claim) = (self.issuer.clone(), self.audiences.clone(), self.user_claim.clone());
        Ok(TokenRules { issuer, audiences, user_claim, keys })
    }

    /// Reads the keys in the background until `stop`. While the broker has none, `missing` says why.
    pub fn watch(self, missing: Arc<ArcSwapOption<String>>, stop: CancellationToken) -> Issuer {
        let (waiters, waiting) = mpsc::channel(KEYS_WAITERS_MAX);
        let rules = Arc::<ArcSwapOption<TokenRules>>::default();
        let watching = self.keep_current(Arc::clone(&rules), missing, waiting);
        tokio::spawn(async move { stop.run_until_cancelled(watching).await });
        Issuer { rules, waiters: Some(waiters) }
    }

    /// Reloads the keys in a loop. If a reload fails, the previous keys stay in use.
    async fn keep_current(
        self,
        rules: Arc<ArcSwapOption<TokenRules>>,
        missing: Arc<ArcSwapOption<String>>,
        mut waiting: mpsc::Receiver<Waiter>,
    ) {
        let (mut last_error, mut waiters) = (None, Vec::<Waiter>::new());
        loop {
            let error = self.load().await.map(|read| rules.store(Some(Arc::new(read)))).err();
            let has_keys = rules.load().is_some();
            missing.store(error.clone().filter(|_| !has_keys).map(Arc::new));
            match &error {
                _ if error == last_error => {}
                Some(error) if has_keys => {
                    tracing::error!(%error, "the keys for tokens cannot be read: the last ones count")
                }
                Some(error) => tracing::error!(%error, "the keys for tokens cannot be read: no token is accepted"),
                None => tracing::info!("the keys for tokens were read"),
            }
            for waiter in waiters.drain(..) {
                waiter.send(error.is_none()).ok();
            }
            sleep(Duration::from_millis(KEYS_PAUSE_MS)).await;
            // The next attempt answers only the logins that wait when it starts. Its keys may be too old for later
            // ones.
            let rest_ms = if error.is_some() { 0 } else { KEYS_REFRESH_MS - KEYS_PAUSE_MS };
            let asked =
                timeout(Duration::from_millis(rest_ms), waiting.recv_many(&mut waiters, KEYS_WAITERS_MAX)).await;
            if asked == Ok(0) {
                return;
            }
            last_error = error;
        }
    }
}

/// A login that waits for the keys to be read. It is told whether that has worked.
type Waiter = oneshot::Sender<bool>;

/// The current keys of the issuer. The default is a broker that takes no tokens.
#[derive(Debug, Default)]
pub struct Issuer {
    rules: Arc<ArcSwapOption<TokenRules>>,
    waiters: Option<mpsc::Sender<Waiter>>,
}

impl Issuer {
    /// None: there are no keys yet.
    pub(super) fn rules(&self) -> Option<Arc<TokenRules>> {
        self.rules.load_full()
    }

    /// Triggers a reload of the keys and waits for it. False if it failed or timed out, or too many logins are waiting.
    pub(super) async fn reload(&self) -> bool {
        let (waiter, read) = oneshot::channel();
        if self.waiters.as_ref().is_none_or(|waiters| waiters.try_send(waiter).is_err()) {
            return false;
        }
        matches!(timeout(Duration::from_millis(KEYS_WAIT_MS_MAX), read).await, Ok(Ok(true)))
    }
}
