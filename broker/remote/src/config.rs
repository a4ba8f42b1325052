//! The keys `peer.NAME.*` of a broker: where another cluster is, and how to log in there. This only checks text, and reads no file.
//!
//! A key that would have no effect is an error, so that nobody believes in a login or in TLS that is not used. No error shows a secret.

use crate::limits::{PEER_NAME_BYTES_MAX, PEERS_MAX};
use access::login::Mechanism;
use access::scram::ScramMechanism;
use protocol::metadata::record::Endpoint;
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use transport::config::{ConfigError, endpoint};
use transport::https::Source;
use transport::tls::{Files, KeyPair, MinVersion};

/// What every key of a peer begins with.
pub const PREFIX: &str = "peer.";

/// What may follow `peer.NAME.`, in the order of the documentation.
pub const KEYS: &[&str] = &[
    "bootstrap",
    "tls.enable",
    "tls.ca",
    "tls.cert",
    "tls.key",
    "tls.min.version",
    "authentication",
    "user",
    "password",
    "password.file",
    "token.file",
    "oauth.endpoint",
    "oauth.ca",
    "oauth.client.id",
    "oauth.client.secret",
    "oauth.client.secret.file",
    "oauth.scope",
    "oauth.extensions",
];

/// What to do about a cluster that uses Kerberos.
pub(crate) const NO_KERBEROS: &str = "Seawall cannot log in with Kerberos (GSSAPI); give the other cluster a listener with SCRAM or client certificates for the link";

/// Peers by name.
pub type Peers = BTreeMap<String, PeerConfig>;

/// Another cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerConfig {
    pub bootstrap: Vec<Endpoint>,
    /// None: plain text. Without a CA file, the system's CAs are trusted.
    pub tls: Option<Files>,
    /// None: the broker is anonymous there, or known by its certificate.
    pub login: Option<Login>,
}

/// A login by SASL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    pub method: Method,
    /// The password, the token, or the secret of the OAuth client.
    pub secret: SecretSource,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Method {
    Plain {
        user: String,
    },
    Scram {
        user: String,
        mechanism: ScramMechanism,
    },
    /// OAUTHBEARER. Without an issuer, the secret is the token. Extensions have the form `name=value`.
    Token {
        issuer: Option<Issuer>,
        extensions: Vec<String>,
    },
}

impl Method {
    pub(crate) fn mechanism(&self) -> Mechanism {
        match self {
            Self::Plain { .. } => Mechanism::Plain,
            Self::Scram { mechanism, .. } => Mechanism::Scram(*mechanism),
            Self::Token { .. } => Mechanism::OAuthBearer,
        }
    }
}

/// Where an OAuth client gets its tokens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Issuer {
    pub endpoint: Source,
    pub client_id: String,
    pub scope: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SecretSource {
    Given(Secret),
    /// `key` is the one that names the file.
    File {
        key: String,
        path: PathBuf,
    },
}

/// A password or a token. It is never shown.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(pub(crate) String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

/// Whether the value of this key of a broker must not be shown. Misspelt keys count, too.
pub fn is_secret(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    (key.contains("password") || key.contains("secret")) && !key.ends_with(".file")
}

/// Why the keys of a peer are refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PeerConfigError {
    #[error(
        "config key {key:?} is not peer.NAME.KEY, where NAME has 1 to {PEER_NAME_BYTES_MAX} small letters and digits"
    )]
    Name { key: String },
    #[error("config key {key:?} is unknown; after peer.NAME. come {}", KEYS.join(", "))]
    UnknownKey { key: String },
    #[error("config key {key} is refused: {NO_KERBEROS}")]
    Kerberos { key: String },
    #[error("config key {key} is missing: {what}")]
    Missing { key: String, what: &'static str },
    #[error("config {key} is {value:?}, allowed: {limit}")]
    Invalid { key: String, value: String, limit: String },
    #[error("config key {key} has no effect {why}")]
    Unused { key: String, why: String },
    #[error("the configuration has {count} peers, allowed: at most {PEERS_MAX}")]
    TooMany { count: usize },
}

/// Takes the keys of peers out of a broker's configuration, and checks them.
pub fn take_peers(values: &mut BTreeMap<String, String>) -> Result<Peers, PeerConfigError> {
    let mut named: BTreeMap<String, BTreeMap<String, String>> = BTreeMap::new();
    for (key, value) in values.extract_if(.., |key, _| key.starts_with(PREFIX)) {
        let (name, own) = key[PREFIX.len()..].split_once('.').unwrap_or_default();
        let is_legal = name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit());
        if !is_legal || !(1..=PEER_NAME_BYTES_MAX).contains(&name.len()) {
            return Err(PeerConfigError::Name { key });
        }
        if own.contains("kerberos") || own.contains("keytab") {
            return Err(PeerConfigError::Kerberos { key });
        }
        if !KEYS.contains(&own) {
            return Err(PeerConfigError::UnknownKey { key });
        }
        named.entry(name.to_owned()).or_default().insert(own.to_owned(), value);
    }
    if named.len() > PEERS_MAX {
        return Err(PeerConfigError::TooMany { count: named.len() });
    }
    named.into_iter().map(|(name, left)| Ok((name.clone(), Keys { name, left }.peer()?))).collect()
}

/// The keys of one peer that have not been used yet.
struct Keys {
    name: String,
    left: BTreeMap<String, String>,
}

impl Keys {
    fn peer(mut self) -> Result<PeerConfig, PeerConfigError> {
        if let Some((key, _)) = self.left.iter().find(|(_, value)| value.is_empty()) {
            return Err(self.invalid(key, "", "a value that is not empty"));
        }
        let bootstrap = self.bootstrap()?;
        let is_plain_on_purpose = self.left.get("tls.enable").is_some_and(|value| value == "false");
        let tls = self.tls()?;
        let way = self.left.remove("authentication").unwrap_or_else(|| self.default_way().to_owned());
        let login = self.login(&way, tls.as_ref())?;
        let sends_secret = login.as_ref().is_some_and(|login| !matches!(login.method, Method::Scram { .. }));
        if sends_secret && tls.is_none() && !is_plain_on_purpose {
            let what = "true, or false if the password or token may really cross the network unencrypted";
            return Err(self.missing("tls.enable", what));
        }
        match self.left.keys().next() {
            Some(key) => Err(self.unused(key, format!("with the other keys of this login ({way})"))),
            None => Ok(PeerConfig { bootstrap, tls, login }),
        }
    }

    fn bootstrap(&mut self) -> Result<Vec<Endpoint>, PeerConfigError> {
        let list = self.required("bootstrap", "host:port of some brokers of the other cluster, comma separated")?;
        let read = |text| {
            endpoint("bootstrap", text, 1).map_err(|error| match error {
                ConfigError::Invalid { limit, .. } => self.invalid("bootstrap", text, limit),
                _ => self.invalid("bootstrap", text, "host:port"),
            })
        };
        let items = list.split(',').map(str::trim).filter(|text| !text.is_empty());
        let addresses = items.map(read).collect::<Result<Vec<_>, _>>()?;
        if addresses.is_empty() {
            return Err(self.invalid("bootstrap", &list, "at least one host:port"));
        }
        Ok(addresses)
    }

    fn tls(&mut self) -> Result<Option<Files>, PeerConfigError> {
        let enable = self.left.remove("tls.enable");
        match (enable.as_deref(), self.left.keys().find(|key| key.starts_with("tls."))) {
            (None | Some("false"), None) => return Ok(None),
            (Some("false"), Some(key)) => return Err(self.unused(key, "with tls.enable = false".to_owned())),
            (None | Some("true"), _) => {}
            (Some(other), _) => return Err(self.invalid("tls.enable", other, "true or false")),
        }
        let min_version = match self.left.remove("tls.min.version").as_deref() {
            None | Some("1.2") => MinVersion::Tls12,
            Some("1.3") => MinVersion::Tls13,
            Some(other) => return Err(self.invalid("tls.min.version", other, "1.2 or 1.3")),
        };
        let mut pair = None;
        if self.left.contains_key("tls.cert") || self.left.contains_key("tls.key") {
            let what = "a PEM file; tls.cert and tls.key belong together";
            pair = Some(KeyPair {
                cert: self.required("tls.cert", what)?.into(),
                key: self.required("tls.key", what)?.into(),
            });
        }
        Ok(Some(Files { ca: self.left.remove("tls.ca").map(PathBuf::from), pair, min_version, ..Files::default() }))
    }

    fn default_way(&self) -> &'static str {
        let has = |begins: &str| self.left.keys().any(|key| key.starts_with(begins));
        match (has("user") || has("password"), has("token.") || has("oauth.")) {
            (true, _) => "scram-sha-512",
            (false, true) => "oauthbearer",
            (false, false) => "none",
        }
    }

    fn login(&mut self, way: &str, tls: Option<&Files>) -> Result<Option<Login>, PeerConfigError> {
        let user = "the user to log in as";
        let method = match (way.to_ascii_lowercase().as_str(), Mechanism::from_name(&way.to_ascii_uppercase())) {
            ("none", _) => return Ok(None),
            ("certificate", _) if tls.is_some_and(|files| files.pair.is_some()) => return Ok(None),
            ("certificate", _) => return Err(self.missing("tls.cert", "the certificate to log in with")),
            ("gssapi" | "kerberos", _) => return Err(PeerConfigError::Kerberos { key: self.full("authentication") }),
            (_, Some(Mechanism::OAuthBearer)) => return self.token().map(Some),
            (_, Some(Mechanism::Plain)) => Method::Plain { user: self.required("user", user)? },
            (_, Some(Mechanism::Scram(mechanism))) => Method::Scram { user: self.required("user", user)?, mechanism },
            (_, None) => {
                let limit = "none, certificate, scram-sha-256, scram-sha-512, plain or oauthbearer";
                return Err(self.invalid("authentication", way, limit));
            }
        };
        Ok(Some(Login { method, secret: self.secret("password")? }))
    }

    fn token(&mut self) -> Result<Login, PeerConfigError> {
        let extensions = self.extensions()?;
        if let Some(path) = self.left.remove("token.file") {
            let secret = SecretSource::File { key: self.full("token.file"), path: path.into() };
            return Ok(Login { method: Method::Token { issuer: None, extensions }, secret });
        }
        let address = self.required("oauth.endpoint", "the issuer's token endpoint, unless token.file is set")?;
        if address.contains('@') {
            return Err(self.invalid("oauth.endpoint", &address, "an address without a user or a password"));
        }
        let endpoint = Source::new(&address, self.left.remove("oauth.ca").map(PathBuf::from));
        let issuer = Issuer {
            endpoint: endpoint.map_err(|error| self.invalid("oauth.endpoint", &address, error.to_string()))?,
            client_id: self.required("oauth.client.id", "the client that gets tokens from the issuer")?,
            scope: self.left.remove("oauth.scope"),
        };
        let secret = self.secret("oauth.client.secret")?;
        Ok(Login { method: Method::Token { issuer: Some(issuer), extensions }, secret })
    }

    /// Checks SASL extensions against RFC 7628.
    fn extensions(&mut self) -> Result<Vec<String>, PeerConfigError> {
        let Some(list) = self.left.remove("oauth.extensions") else { return Ok(Vec::new()) };
        let is_legal = |item: &str| {
            let (name, value) = item.split_once('=').unwrap_or_default();
            let is_name = !name.is_empty() && name != "auth" && name.bytes().all(|b| b.is_ascii_alphabetic());
            is_name && !value.is_empty() && value.bytes().all(|b| b == b' ' || b.is_ascii_graphic())
        };
        let items: Vec<String> = list.split(',').map(|item| item.trim().to_owned()).collect();
        if !items.iter().all(|item| is_legal(item)) {
            return Err(self.invalid(
                "oauth.extensions",
                &list,
                "a list of NAME=VALUE, where NAME has only letters and is not auth",
            ));
        }
        Ok(items)
    }

    /// A secret under this key, or in the file under the key with `.file`.
    fn secret(&mut self, key: &str) -> Result<SecretSource, PeerConfigError> {
        let of_file = format!("{key}.file");
        match (self.left.remove(key), self.left.remove(&of_file)) {
            (Some(text), None) => Ok(SecretSource::Given(Secret(text))),
            (None, Some(path)) => Ok(SecretSource::File { key: self.full(&of_file), path: path.into() }),
            (Some(_), Some(_)) => Err(self.unused(key, format!("beside {of_file}; set only one of them"))),
            (None, None) => Err(self.missing(&of_file, "a file with the secret, unless the key without .file has it")),
        }
    }

    fn required(&mut self, key: &str, what: &'static str) -> Result<String, PeerConfigError> {
        self.left.remove(key).ok_or_else(|| self.missing(key, what))
    }

    fn full(&self, key: &str) -> String {
        format!("{PREFIX}{}.{key}", self.name)
    }

    fn missing(&self, key: &str, what: &'static str) -> PeerConfigError {
        PeerConfigError::Missing { key: self.full(key), what }
    }

    fn unused(&self, key: &str, why: String) -> PeerConfigError {
        PeerConfigError::Unused { key: self.full(key), why }
    }

    fn invalid(&self, key: &str, value: &str, limit: impl Into<String>) -> PeerConfigError {
        // An address may have a password in front.
        let value = value.rsplit_once('@').map_or_else(|| value.to_owned(), |(_, host)| format!("...@{host}"));
        PeerConfigError::Invalid { key: self.full(key), value, limit: limit.into() }
    }
}
