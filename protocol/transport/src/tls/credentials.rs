//! The certificates that a process uses, loaded from files and reloaded while it runs. A set is used only after it has
//! passed all checks, so a bad new set never replaces a good old one.

use super::algorithms::{USABLE_KEYS, provider, signing_key};
use super::expiry::Expiry;
use super::files::{self, Bytes, CertificateInfo, Files, MinVersion, Mode, TlsError};
use super::trust::{Purpose, Refusal, Trust};
use super::verify::{ConnectingPeer, DialledHost, DialledNode, ExpectedPeer, IdentityRule, identity_fault};
use crate::limits::TLS_RELOAD_MS;
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use protocol::identity::NodeIdentity;
use protocol::rpc::pb::common::v1::ExpiringCertificate;
use rustls::client::Resumption;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::UnixTime;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig};
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Seconds until the first certificate of a file expires, negative once it has. Label `set`: `node`, `client` or `listener.NAME` for the
/// chain that is presented, and the same followed by `.ca` for the CAs that peers are checked against.
pub const CERTIFICATE_EXPIRY: &str = "seawall_tls_certificate_expiry_seconds";
/// New sets that were put into use. Label `set`.
pub const RELOADS: &str = "seawall_tls_reloads_total";
/// Checks of the files that found a set that cannot be used. Label `set`.
pub const RELOAD_FAILURES: &str = "seawall_tls_reload_failures_total";

/// What a set of certificates is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Use {
    /// Between nodes, as this node: CA, certificate and key.
    Node(NodeIdentity),
    /// A listener for applications: certificate and key, and a CA if applications need a certificate.
    Listener,
    /// An application: a CA, and certificate and key if a listener asks for them.
    Application,
}

impl Use {
    fn name(self) -> &'static str {
        match self {
            Self::Node(_) => "node",
            Self::Listener => "client",
            Self::Application => "application",
        }
    }
}

/// A set of certificates in use. Shared by everything that accepts or dials with it.
pub struct Credentials {
    files: Files,
    purpose: Use,
    /// Its name in metrics, in the log and in reports.
    set: String,
    loaded: ArcSwap<Loaded>,
    /// The last error that was logged about the files: each is logged once.
    logged_error: Mutex<Option<String>>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("files", &self.files).finish_non_exhaustive()
    }
}

/// A set that has passed all checks.
struct Loaded {
    bytes: Bytes,
    info: Option<CertificateInfo>,
    /// Expiry dates of this side's own chain, followed by those of the trusted CAs, each sorted by earliest expiry.
    expiries: Vec<Expiry>,
    trust: Option<Arc<Trust>>,
    /// The certificate that this side presents.
    own: Option<Arc<CertifiedKey>>,
    /// For listeners that let only nodes in.
    nodes: Option<Arc<ServerConfig>>,
    /// For other listeners: those of controllers, and those for applications.
    others: Option<Arc<ServerConfig>>,
}

pub(super) fn library(error: impl fmt::Display) -> TlsError {
    TlsError::Library(error.to_string())
}

/// The settings for a connection to a web server, which needs a certificate of one of the CAs in a file.
pub(crate) fn web_client(ca: &Path) -> Result<ClientConfig, TlsError> {
    let verifier = Arc::new(DialledHost { trust: Arc::new(Trust::of_collection(ca)?) });
    let builder =
        ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions().map_err(library)?;
    Ok(builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth())
}

impl Credentials {
    /// Reads and checks the files.
    pub fn load(files: Files, purpose: Use) -> Result<Arc<Self>, TlsError> {
        Self::load_named(files, purpose, purpose.name())
    }

    /// The same for one of several sets with one purpose. `set` names it in metrics and reports.
    pub fn load_named(files: Files, purpose: Use, set: &str) -> Result<Arc<Self>, TlsError> {
        files.warn_of_open_keys();
        let loaded = ArcSwap::from_pointee(Loaded::new(&files, purpose, files.read()?)?);
        let credentials = Self { files, purpose, set: set.to_owned(), loaded, logged_error: Mutex::default() };
        credentials.report_expiry();
        credentials.warn_of_expiry();
        Ok(Arc::new(credentials))
    }

    /// Skips the checks, for tests in which the other side has to refuse the certificate.
    #[cfg(test)]
    pub(super) fn unchecked(files: Files, purpose: Use) -> Result<Arc<Self>, TlsError> {
        let loaded = ArcSwap::from_pointee(Loaded::build(&files, purpose, files.read()?)?);
        Ok(Arc::new(Self { files, purpose, set: purpose.name().to_owned(), loaded, logged_error: Mutex::default() }))
    }

    /// Whether nodes still speak without TLS.
    pub fn mode(&self) -> Mode {
        self.files.mode
    }

    #[cfg(test)]
    pub(super) fn files(&self) -> &Files {
        &self.files
    }

    /// Reads the files again. True if a new set is used from now on; open connections keep theirs.
    /// After an error the old set stays in use.
    pub fn reload(&self) -> Result<bool, TlsError> {
        let set = self.set.as_str();
        let outcome = self.renew();
        match &outcome {
            Ok(renewed) => {
                *self.logged_error.lock() = None;
                if *renewed {
                    metrics::counter!(RELOADS, "set" => self.set.clone()).increment(1);
                    tracing::info!(set, "new certificates are in use for new connections");
                }
            }
            Err(error) => {
                metrics::counter!(RELOAD_FAILURES, "set" => self.set.clone()).increment(1);
                let text = Some(error.to_string());
                if std::mem::replace(&mut *self.logged_error.lock(), text.clone()) != text {
                    tracing::error!(set, %error, "the certificate files cannot be used: the old ones stay in use");
                }
            }
        }
        self.report_expiry();
        outcome
    }

    fn renew(&self) -> Result<bool, TlsError> {
        let bytes = self.files.read()?;
        if bytes == self.loaded.load().bytes {
            return Ok(false);
        }
        self.loaded.store(Arc::new(Loaded::new(&self.files, self.purpose, bytes)?));
        self.files.warn_of_open_keys();
        self.warn_of_expiry();
        Ok(true)
    }

    /// The certificates and CAs in use that have expired, or expire soon.
    pub fn expiring(&self) -> Vec<Expiry> {
        let (now, loaded) = (files::now(), self.loaded.load_full());
        let by_file = loaded.expiries.chunk_by(|a, b| a.is_trusted_ca == b.is_trusted_ca);
        by_file.flat_map(|of_file| Expiry::near(of_file, now)).cloned().collect()
    }

    /// The same, as a node reports them to the active controller.
    pub fn expiry_report(&self) -> Vec<ExpiringCertificate> {
        self.expiring().iter().map(|expiry| expiry.report(&self.set)).collect()
    }

    /// Only nodes warn. Applications often trust a large CA bundle, in which some CAs are always expired.
    fn warn_of_expiry(&self) {
        if self.purpose != Use::Application {
            self.expiring().iter().for_each(|expiry| tracing::warn!(set = self.set.as_str(), "{expiry}"));
        }
    }

    fn report_expiry(&self) {
        let loaded = self.loaded.load();
        for (is_trusted_ca, suffix) in [(false, ""), (true, ".ca")] {
            if let Some(first) = loaded.expiries.iter().find(|expiry| expiry.is_trusted_ca == is_trusted_ca) {
                let left = (first.not_after - files::now()) as f64;
                metrics::gauge!(CERTIFICATE_EXPIRY, "set" => format!("{}{suffix}", self.set)).set(left);
            }
        }
    }

    /// The settings of a listener that lets only nodes in, or of any other.
    pub(super) fn server(&self, nodes_only: bool) -> Option<Arc<ServerConfig>> {
        let loaded = self.loaded.load();
        if nodes_only { loaded.nodes.clone() } else { loaded.others.clone() }
    }

    /// The settings of a listener for browsers, which serves HTTP/1.1. None unless these are a listener's certificates.
    pub fn web_server(&self) -> Option<Arc<ServerConfig>> {
        let mut config = ServerConfig::clone(&*self.server(false)?);
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Some(Arc::new(config))
    }

    /// The settings for a new connection. An application reads its files again here, so that it survives a change of its certificate or CA
    /// without a restart. Nodes have [`watch`] for that.
    pub(super) async fn client_now(
        self: &Arc<Self>,
        expected_peer: ExpectedPeer,
    ) -> Result<Arc<ClientConfig>, TlsError> {
        if self.purpose == Use::Application {
            let credentials = Arc::clone(self);
            // `reload` logs errors.
            tokio::task::spawn_blocking(move || credentials.reload().is_ok()).await.map_err(library)?;
        }
        self.client(expected_peer)
    }

    /// The settings for one connection. A node checks the identity of the other side, an application its host name.
    pub(super) fn client(&self, expected_peer: ExpectedPeer) -> Result<Arc<ClientConfig>, TlsError> {
        let loaded = self.loaded.load();
        let trust = loaded.trust.clone().ok_or(TlsError::Missing { what: "CA" })?;
        let verifier: Arc<dyn ServerCertVerifier> = match self.purpose {
            Use::Node(me) => {
                let (role, id) = expected_peer.node().ok_or(TlsError::Missing { what: "node to expect" })?;
                Arc::new(DialledNode { trust, cluster: me.cluster, role, id })
            }
            Use::Listener | Use::Application => Arc::new(DialledHost { trust }),
        };
        let builder = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(versions(self.files.min_version))
            .map_err(library)?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let mut config = match &loaded.own {
            Some(own) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(own)))),
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config))
    }
}

pub(super) fn versions(min: MinVersion) -> &'static [&'static rustls::SupportedProtocolVersion] {
    static BOTH: [&rustls::SupportedProtocolVersion; 2] = [&rustls::version::TLS13, &rustls::version::TLS12];
    match min {
        MinVersion::Tls13 => &BOTH[..1],
        MinVersion::Tls12 => &BOTH,
    }
}

impl Loaded {
    fn new(files: &Files, purpose: Use, bytes: Bytes) -> Result<Self, TlsError> {
        let loaded = Self::build(files, purpose, bytes)?;
        loaded.check(files, purpose)?;
        Ok(loaded)
    }

    /// Without the checks of [`Self::check`].
    fn build(files: &Files, purpose: Use, bytes: Bytes) -> Result<Self, TlsError> {
        let trust = files.ca.as_ref().zip(bytes.ca.as_ref()).map(|(path, pem)| Trust::new(path, pem));
        let trust = trust.transpose()?.map(Arc::new);
        let (own, info) = own(files, &bytes)?.unzip();
        let mut expiries = Vec::new();
        if let (Some(pair), Some(own)) = (&files.pair, &own) {
            expiries.extend(Expiry::of_file(&pair.cert, false, &own.cert));
        }
        if let (Some(path), Some(pem)) = (&files.ca, &bytes.ca) {
            expiries.extend(Expiry::of_file(path, true, &files::certificates(path, pem)?));
        }
        let mut loaded = Self { bytes, info, expiries, trust, own, nodes: None, others: None };
        match (purpose, loaded.trust.clone()) {
            (Use::Listener, trust) => {
                let clients: Arc<dyn ClientCertVerifier> = match trust {
                    Some(trust) => Arc::new(ConnectingPeer { trust, identity: IdentityRule::Ignored }),
                    None => WebPkiClientVerifier::no_client_auth(),
                };
                loaded.others = Some(loaded.server(files, clients)?);
            }
            (_, None) => return Err(TlsError::Missing { what: "CA" }),
            (Use::Application, Some(_)) => {}
            (Use::Node(me), Some(trust)) => {
                let server =
                    |identity| loaded.server(files, Arc::new(ConnectingPeer { trust: Arc::clone(&trust), identity }));
                let both =
                    (server(IdentityRule::NodeOf(me.cluster))?, server(IdentityRule::NodeOfOrApplication(me.cluster))?);
                (loaded.nodes, loaded.others) = (Some(both.0), Some(both.1));
            }
        }
        Ok(loaded)
    }

    fn check(&self, files: &Files, purpose: Use) -> Result<(), TlsError> {
        if let (Some(info), Some(pair)) = (&self.info, &files.pair) {
            let now = files::now();
            if now > info.not_after {
                return Err(TlsError::Expired { path: pair.cert.clone(), at: info.not_after });
            }
            if now < info.not_before {
                return Err(TlsError::NotYetValid { path: pair.cert.clone(), at: info.not_before });
            }
        }
        match (purpose, &self.trust) {
            (Use::Node(me), Some(trust)) => self.check_node(files, me, trust),
            _ => Ok(()),
        }
    }

    /// Makes the checks that peers will make, so that a useless certificate is found here and with its file.
    fn check_node(&self, files: &Files, me: NodeIdentity, trust: &Arc<Trust>) -> Result<(), TlsError> {
        let (Some(own), Some(pair)) = (&self.own, &files.pair) else {
            return Err(TlsError::Missing { what: "certificate" });
        };
        let (leaf, chain) = own.cert.split_first().ok_or(TlsError::Missing { what: "certificate" })?;
        let refused = |role: &str, error: rustls::Error| match identity_fault(&error) {
            Some(source) => TlsError::Identity { path: pair.cert.clone(), source: source.clone() },
            None => {
                let reason = Refusal::of(&error).map_or_else(|| error.to_string(), Refusal::to_string);
                TlsError::Useless { path: pair.cert.clone(), reason: format!("as a {role}: {reason}") }
            }
        };
        let (NodeIdentity { cluster, role, id }, now) = (me, UnixTime::now());
        let dialled = DialledNode { trust: Arc::clone(trust), cluster, role, id: Some(id) };
        dialled.verify(leaf, chain, now).map_err(|error| refused("server", error))?;
        trust.verify(leaf, chain, Purpose::Client, now).map_err(|error| refused("client", error))
    }

    fn server(&self, files: &Files, verifier: Arc<dyn ClientCertVerifier>) -> Result<Arc<ServerConfig>, TlsError> {
        let own = self.own.clone().ok_or(TlsError::Missing { what: "certificate" })?;
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(versions(files.min_version))
            .map_err(library)?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config))
    }
}

pub(super) fn own(files: &Files, bytes: &Bytes) -> Result<Option<(Arc<CertifiedKey>, CertificateInfo)>, TlsError> {
    let (Some(pair), Some((cert, key))) = (&files.pair, &bytes.pair) else { return Ok(None) };
    // Read the key first: if one file holds both and the key is encrypted, the key's error is the helpful one.
    let key = signing_key(&files::private_key(&pair.key, key)?).ok_or_else(|| {
        TlsError::content(&pair.key, "usable private key")(format!("it is damaged, or not one of these: {USABLE_KEYS}"))
    })?;
    let chain = files::certificates(&pair.cert, cert)?;
    let info = files::read_certificate(&chain[0]).map_err(TlsError::content(&pair.cert, "certificate"))?;
    if !key.public_key().is_some_and(|public_key| files::has_key(&chain[0], &public_key)) {
        return Err(TlsError::KeyMismatch { key: pair.key.clone(), cert: pair.cert.clone() });
    }
    Ok(Some((Arc::new(CertifiedKey::new(chain, key)), info)))
}

/// Reads the files of each set again at intervals, and at once when `hurry` is notified. Never returns.
pub async fn watch(sets: Vec<Arc<Credentials>>, hurry: Arc<Notify>) {
    let mut checks = tokio::time::interval(Duration::from_millis(TLS_RELOAD_MS));
    checks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = checks.tick() => {}
            () = hurry.notified() => tracing::info!("asked to read the certificates again"),
        }
        let sets = sets.clone();
        let reload = move || {
            for set in &sets {
                // `reload` logs errors.
                let _stays_in_use = set.reload();
            }
        };
        if let Err(error) = tokio::task::spawn_blocking(reload).await {
            tracing::error!(%error, "the certificates could not be checked");
        }
    }
}
