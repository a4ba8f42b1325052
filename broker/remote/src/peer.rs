//! One configured peer with the contents of its files, and what all connections to it share: the current secret, how logins have fared,
//! and which addresses to try first.
//!
//! Until a login has succeeded, only one is under way at a time. After a refusal none begins for a pause that doubles each time, so a
//! wrong password costs the peer few guesses however many connections want it. A new secret ends the pause.

use crate::config::{PeerConfig, Secret, SecretSource};
use crate::limits::{BROKERS_MAX, LOGIN_PAUSE_MS_MAX, LOGIN_PAUSE_MS_MIN, SECRET_BYTES_MAX};
use kafka::messages::MetadataResponseBroker;
use parking_lot::Mutex;
use protocol::error::ApiError;
use protocol::ids::Millis;
use protocol::metadata::record::Endpoint;
use protocol::rpc::pb::common::v1 as wire;
use std::collections::BTreeMap;
use std::io::Read;
use std::sync::atomic::{AtomicBool, Ordering};
use transport::tls::ForeignTls;

#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) name: String,
    pub(crate) config: PeerConfig,
    pub(crate) tls: Option<ForeignTls>,
    logins: Mutex<Logins>,
    /// Held by the one login that is under way while none has succeeded.
    pub(crate) first_login: tokio::sync::Mutex<()>,
    /// The last token from the issuer, and until when it is used. Held while a new one is fetched.
    pub(crate) token: tokio::sync::Mutex<Option<(Secret, Millis)>>,
    addresses: Mutex<Addresses>,
    is_replaced: AtomicBool,
}

#[derive(Debug, Default)]
struct Logins {
    secret: Secret,
    /// Whether the last login with this secret has succeeded.
    is_proven: bool,
    /// Why the last one has failed, and until when no other begins.
    failure: Option<(ApiError, Millis)>,
    pause_ms: Millis,
}

#[derive(Debug, Default)]
struct Addresses {
    /// What the peer has last said its brokers are.
    brokers: Vec<Endpoint>,
    /// Those that owe an answer, with the number of the attempt.
    doubted: BTreeMap<Endpoint, u64>,
    attempts: u64,
}

impl Peer {
    /// Reads the peer's files. It blocks. The error names key and file.
    pub(crate) fn load(name: &str, config: &PeerConfig) -> Result<Self, String> {
        let tls = config.tls.as_ref().map(ForeignTls::load).transpose();
        Ok(Self {
            name: name.to_owned(),
            config: config.clone(),
            tls: tls.map_err(|error| format!("peer.{name}.tls.*: {error}"))?,
            logins: Mutex::new(Logins { secret: read_secret(config)?, ..Logins::default() }),
            first_login: tokio::sync::Mutex::default(),
            token: tokio::sync::Mutex::default(),
            addresses: Mutex::default(),
            is_replaced: AtomicBool::new(false),
        })
    }

    /// Whether it has this configuration, and its certificate files are unchanged. It blocks.
    pub(crate) fn is_current(&self, config: &PeerConfig) -> bool {
        self.config == *config && self.tls.as_ref().is_none_or(|tls| tls.is_current().unwrap_or(false))
    }

    /// Reads the secret again, and returns whether it is a new one. Open connections use it when they log in again. It blocks.
    pub(crate) fn renew_secret(&self) -> Result<bool, String> {
        let secret = read_secret(&self.config)?;
        let mut logins = self.logins.lock();
        let is_new = logins.secret != secret;
        if is_new {
            *logins = Logins { secret, ..Logins::default() };
        }
        Ok(is_new)
    }

    pub(crate) fn replace(&self) {
        self.is_replaced.store(true, Ordering::Relaxed);
    }

    /// Whether the configuration has changed or dropped this peer.
    pub(crate) fn is_replaced(&self) -> bool {
        self.is_replaced.load(Ordering::Relaxed)
    }

    pub(crate) fn secret(&self) -> Secret {
        self.logins.lock().secret.clone()
    }

    pub(crate) fn is_proven(&self) -> bool {
        self.logins.lock().is_proven
    }

    /// Fails like the last login during the pause after it.
    pub(crate) fn may_log_in(&self, now: Millis) -> Result<(), ApiError> {
        match &self.logins.lock().failure {
            Some((error, until)) if now < *until => Err(error.clone()),
            _ => Ok(()),
        }
    }

    /// Notes how a login with this secret has ended.
    pub(crate) fn login_ended(&self, secret: &Secret, outcome: Result<(), ApiError>, now: Millis) {
        let mut logins = self.logins.lock();
        if logins.secret != *secret {
            return;
        }
        logins.is_proven = outcome.is_ok();
        match outcome {
            Ok(()) => (logins.failure, logins.pause_ms) = (None, 0),
            // Logins that were under way together count as one.
            Err(_) if logins.failure.as_ref().is_some_and(|(_, until)| now < *until) => {}
            Err(error) => {
                logins.pause_ms = (2 * logins.pause_ms).clamp(LOGIN_PAUSE_MS_MIN, LOGIN_PAUSE_MS_MAX);
                logins.failure = Some((error, now + logins.pause_ms));
            }
        }
    }

    /// Allows a login at once, for an operator who may just have created the user.
    pub(crate) fn end_pause(&self) {
        self.logins.lock().failure = None;
    }

    /// Where to look for any broker: the bootstrap servers, then the brokers that it had, but last those that owe an answer.
    pub(crate) fn addresses(&self) -> Vec<Endpoint> {
        let known = self.addresses.lock();
        let others = known.brokers.iter().filter(|broker| !self.config.bootstrap.contains(broker));
        let mut all: Vec<Endpoint> = self.config.bootstrap.iter().chain(others).cloned().collect();
        all.sort_by_key(|address| known.doubted.get(address).copied());
        all
    }

    /// Notes that an address is being asked.
    pub(crate) fn doubt(&self, address: &Endpoint) {
        let mut known = self.addresses.lock();
        known.attempts += 1;
        let attempt = known.attempts;
        known.doubted.insert(address.clone(), attempt);
    }

    /// Notes that it has answered.
    pub(crate) fn trust(&self, address: &Endpoint) {
        self.addresses.lock().doubted.remove(address);
    }

    /// Remembers the brokers in an answer to Metadata.
    pub(crate) fn learn(&self, brokers: &[MetadataResponseBroker]) {
        let brokers: Vec<Endpoint> = brokers.iter().take(BROKERS_MAX).filter_map(address_of).collect();
        brokers.iter().for_each(|broker| transport::dns::prefetch(&broker.host));
        if !brokers.is_empty() {
            let mut known = self.addresses.lock();
            known.doubted.retain(|address, _| brokers.contains(address) || self.config.bootstrap.contains(address));
            known.brokers = brokers;
        }
    }
}

/// None if it is no legal address.
pub(crate) fn address_of(broker: &MetadataResponseBroker) -> Option<Endpoint> {
    Endpoint::try_from(wire::Endpoint { host: broker.host.clone(), port: u32::try_from(broker.port).ok()? }).ok()
}

/// The secret of a peer's login, or an empty one if it has no login.
pub(crate) fn read_secret(config: &PeerConfig) -> Result<Secret, String> {
    let (key, path) = match config.login.as_ref().map(|login| &login.secret) {
        None => return Ok(Secret::default()),
        Some(SecretSource::Given(secret)) => return Ok(secret.clone()),
        Some(SecretSource::File { key, path }) => (key, path),
    };
    let wrong = |what: String| format!("{key}: {} {what}", path.display());
    let mut text = String::new();
    let read =
        std::fs::File::open(path).and_then(|file| file.take(SECRET_BYTES_MAX as u64 + 1).read_to_string(&mut text));
    let bytes = read.map_err(|error| wrong(format!("cannot be read: {error}")))?;
    match text.trim_end_matches(['\r', '\n']) {
        _ if bytes > SECRET_BYTES_MAX => Err(wrong(format!("has more than {SECRET_BYTES_MAX} bytes"))),
        "" => Err(wrong("is empty".to_owned())),
        secret => Ok(Secret(secret.to_owned())),
    }
}
