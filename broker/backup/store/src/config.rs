//! The keys `store.NAME.*` of a broker: where a store is, how to log in there, and which keys encrypt what it holds. This only checks
//! text, and reads no file.
//!
//! Credentials have no default, because the usual one asks a metadata service that the operator has never named. A key that would have no
//! effect is an error. No error shows a secret.

use crate::limits::{STORE_NAME_BYTES_MAX, STORES_MAX};
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use url::Url;

/// What every key of a store begins with.
pub const PREFIX: &str = "store.";

/// What may follow `store.NAME.`, in the order of the documentation.
pub const KEYS: &[&str] = &[
    "url",
    "key.file",
    "endpoint",
    "region",
    "account",
    "tls.ca",
    "credentials",
    "access.key.id",
    "secret.key",
    "secret.key.file",
    "service.account.file",
    "first.versions",
];

/// Stores by name.
pub type StoreConfigs = BTreeMap<String, StoreConfig>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreConfig {
    pub(crate) naming: Naming,
    /// Without a slash at its end. It has no secret.
    pub url: String,
    pub(crate) key_file: Option<PathBuf>,
    pub(crate) place: Place,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Place {
    Directory(PathBuf),
    Bucket(Box<BucketConfig>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct BucketConfig {
    pub(crate) service: Service,
    pub(crate) bucket: String,
    /// Empty, or with a slash at its end.
    pub(crate) prefix: String,
    /// As configured or implied, without a slash at its end.
    pub(crate) endpoint: String,
    pub(crate) ca: Option<PathBuf>,
    pub(crate) credentials: Credentials,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Service {
    S3 { region: String, is_bucket_in_host: bool, reads_first_versions: bool },
    Google,
    Azure { account: String },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Credentials {
    /// Only S3 has an `id`.
    Keys { id: String, secret: SecretSource },
    /// The identity of the virtual machine, from its metadata service.
    Instance,
    /// The identity of a Kubernetes pod, from the variables that EKS and AKS set.
    WebIdentity,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SecretSource {
    Given(Secret),
    /// `key` is the one that names the file.
    File {
        key: &'static str,
        path: PathBuf,
    },
}

/// Text that is never shown.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Secret(pub(crate) String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

/// What errors call a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Naming {
    /// `store.NAME.key.file`
    Store(String),
    /// `--from` and `--key-file`, or with `is_target`, `--to` and `--to-key-file`.
    Flags { is_target: bool },
}

impl Naming {
    pub(crate) fn of(&self, key: &str) -> String {
        match (self, key) {
            (Self::Store(name), _) => format!("{PREFIX}{name}.{key}"),
            (Self::Flags { is_target }, "url") => if *is_target { "--to" } else { "--from" }.to_owned(),
            (Self::Flags { is_target }, _) => {
                format!(
                    "--{}{}",
                    if *is_target { "to-" } else { "" },
                    key.replace("tls.ca", "ca.file").replace('.', "-")
                )
            }
        }
    }
}

/// Why the keys of a store are refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreConfigError {
    #[error(
        "config key {key:?} is not store.NAME.KEY, where NAME has 1 to {STORE_NAME_BYTES_MAX} small letters and digits"
    )]
    Name { key: String },
    #[error("config key {key:?} is unknown; after store.NAME. come {}", KEYS.join(", "))]
    UnknownKey { key: String },
    #[error("{key} is missing: {what}")]
    Missing { key: String, what: String },
    #[error("{key} is {value:?}, allowed: {limit}")]
    Invalid { key: String, value: String, limit: &'static str },
    #[error("{key} has no effect {why}")]
    Unused { key: String, why: String },
    #[error("the configuration has {count} stores, allowed: at most {STORES_MAX}")]
    TooMany { count: usize },
}

/// Takes the keys of stores out of a broker's configuration, and checks them.
pub fn take_stores(values: &mut BTreeMap<String, String>) -> Result<StoreConfigs, StoreConfigError> {
    let mut named: BTreeMap<String, BTreeMap<String, String>> = BTreeMap::new();
    for (key, value) in values.extract_if(.., |key, _| key.starts_with(PREFIX)) {
        let (name, own) = key[PREFIX.len()..].split_once('.').unwrap_or_default();
        let is_legal = name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit());
        if !is_legal || !(1..=STORE_NAME_BYTES_MAX).contains(&name.len()) {
            return Err(StoreConfigError::Name { key });
        }
        if !KEYS.contains(&own) {
            return Err(StoreConfigError::UnknownKey { key });
        }
        named.entry(name.to_owned()).or_default().insert(own.to_owned(), value);
    }
    if named.len() > STORES_MAX {
        return Err(StoreConfigError::TooMany { count: named.len() });
    }
    named.into_iter().map(|(name, own)| Ok((name.clone(), StoreConfig::new(Naming::Store(name), own)?))).collect()
}

impl StoreConfig {
    /// Checks the values of one store, by the names in [`KEYS`].
    pub fn new(naming: Naming, values: BTreeMap<String, String>) -> Result<Self, StoreConfigError> {
        let mut keys = Keys { naming, left: values };
        if let Some((key, _)) = keys.left.iter().find(|(_, value)| value.is_empty()) {
            return Err(keys.invalid(key, "", "a value that is not empty"));
        }
        let written = keys.required("url", URLS)?;
        let url = written.trim_end_matches('/');
        let place = match url.split_once("://") {
            Some(("file", path)) if path.starts_with('/') => Place::Directory(path.into()),
            Some((scheme @ ("s3" | "gs" | "az"), rest)) => {
                let bucket = split_bucket(rest).ok_or_else(|| keys.invalid("url", &written, BUCKET_NAMES))?;
                Place::Bucket(Box::new(keys.bucket(scheme, bucket)?))
            }
            _ => return Err(keys.invalid("url", &written, URLS)),
        };
        let key_file = keys.left.remove("key.file").map(PathBuf::from);
        if let Some(key) = keys.left.keys().next() {
            let why = format!("with {url} and the other settings of this store");
            return Err(StoreConfigError::Unused { key: keys.naming.of(key), why });
        }
        Ok(Self { naming: keys.naming, url: url.to_owned(), key_file, place })
    }
}

const URLS: &str = "file:///DIRECTORY, s3://BUCKET/FOLDER, gs://BUCKET/FOLDER or az://CONTAINER/FOLDER";

const BUCKET_NAMES: &str = "a bucket and folders whose names have only letters, digits and . _ - =";

/// The bucket of a URL, and its prefix.
fn split_bucket(rest: &str) -> Option<(String, String)> {
    let is_legal = |part: &str| {
        !["", ".", ".."].contains(&part) && part.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-=".contains(&b))
    };
    let mut parts = rest.split('/');
    let bucket = parts.next()?.to_owned();
    rest.split('/').all(is_legal).then(|| (bucket, parts.flat_map(|part| [part, "/"]).collect()))
}

/// Whether this can be a part of a host name between two dots.
fn is_label(text: &str) -> bool {
    !text.contains("--") && text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
}

/// An endpoint in the form that requests have. `object_store` panics at one that either of its two parsers refuses.
fn normal_endpoint(text: &str) -> Option<String> {
    let url = Url::parse(text).ok().filter(|url| ["http", "https"].contains(&url.scheme()))?;
    let is_bare = url.username().is_empty() && url.password().is_none();
    let is_usable = url.query().is_none() && url.fragment().is_none() && url.as_str().parse::<http::Uri>().is_ok();
    (is_bare && is_usable).then(|| url.as_str().trim_end_matches('/').to_owned())
}

/// The keys of one store that have not been used yet.
struct Keys {
    naming: Naming,
    left: BTreeMap<String, String>,
}

impl Keys {
    fn bucket(&mut self, scheme: &str, (bucket, prefix): (String, String)) -> Result<BucketConfig, StoreConfigError> {
        let limit = "https://HOST[:PORT], or http://HOST[:PORT] if the store may be reached without TLS";
        let given = self.left.remove("endpoint");
        let given = given.map(|text| normal_endpoint(&text).ok_or_else(|| self.invalid("endpoint", &text, limit)));
        let given = given.transpose()?;
        let (service, implied) = match scheme {
            "s3" => {
                let region = self.label("region")?.unwrap_or_else(|| "us-east-1".to_owned());
                // Amazon's certificates do not cover a bucket with dots in its name.
                let is_bucket_in_host = given.is_none() && is_label(&bucket);
                let front = if is_bucket_in_host { format!("{bucket}.") } else { String::new() };
                let implied = format!("https://{front}s3.{region}.amazonaws.com");
                let reads_first_versions = self.switch("first.versions")?;
                (Service::S3 { region, is_bucket_in_host, reads_first_versions }, implied)
            }
            "gs" => (Service::Google, "https://storage.googleapis.com".to_owned()),
            _ => {
                let account = self.label("account")?.ok_or_else(|| self.missing("account", "the storage account"))?;
                let implied = format!("https://{account}.blob.core.windows.net");
                (Service::Azure { account }, implied)
            }
        };
        let endpoint = given.unwrap_or(implied);
        let ca = if endpoint.starts_with("https:") { self.left.remove("tls.ca").map(PathBuf::from) } else { None };
        Ok(BucketConfig { credentials: self.credentials(&service)?, service, bucket, prefix, endpoint, ca })
    }

    fn credentials(&mut self, service: &Service) -> Result<Credentials, StoreConfigError> {
        let (of_keys, others): (&[&str], _) = match service {
            Service::S3 { .. } => (&["access.key.id", "secret.key.file"], "instance or web-identity"),
            Service::Google => (&["service.account.file"], "instance"),
            Service::Azure { .. } => (&["secret.key.file"], "instance or web-identity"),
        };
        let has_keys = of_keys.iter().chain(&["secret.key"]).any(|key| self.left.contains_key(*key));
        match (self.left.remove("credentials").as_deref(), service) {
            (None, _) if !has_keys => {
                let keys: Vec<String> = of_keys.iter().map(|key| self.naming.of(key)).collect();
                let what = format!("a store has no default credentials; give {}, or say {others}", keys.join(" and "));
                Err(self.missing("credentials", &what))
            }
            (None | Some("keys"), Service::S3 { .. }) => {
                let id = self.required("access.key.id", "the id that belongs to the secret key")?;
                if !id.bytes().all(|b| b.is_ascii_graphic()) {
                    return Err(self.invalid("access.key.id", &id, "printable ASCII without spaces"));
                }
                Ok(Credentials::Keys { id, secret: self.secret_key()? })
            }
            (None | Some("keys"), Service::Azure { .. }) => {
                Ok(Credentials::Keys { id: String::new(), secret: self.secret_key()? })
            }
            (None | Some("keys"), Service::Google) => {
                let key = "service.account.file";
                let path = self.required(key, "the JSON file with the key of a service account")?.into();
                Ok(Credentials::Keys { id: String::new(), secret: SecretSource::File { key, path } })
            }
            (Some("instance"), _) => Ok(Credentials::Instance),
            (Some("web-identity"), Service::S3 { .. } | Service::Azure { .. }) => Ok(Credentials::WebIdentity),
            // Somebody may have put the credentials themselves here.
            (Some(_), _) => Err(self.invalid("credentials", "...", "keys, instance, or for S3 and Azure web-identity")),
        }
    }

    fn secret_key(&mut self) -> Result<SecretSource, StoreConfigError> {
        let key = "secret.key.file";
        match (self.left.remove("secret.key"), self.left.remove(key)) {
            (Some(text), None) => Ok(SecretSource::Given(Secret(text))),
            (None, Some(path)) => Ok(SecretSource::File { key, path: path.into() }),
            (Some(_), Some(_)) => {
                let why = format!("beside {}; set only one of them", self.naming.of(key));
                Err(StoreConfigError::Unused { key: self.naming.of("secret.key"), why })
            }
            (None, None) => Err(self.missing(key, "a file with the secret key")),
        }
    }

    fn label(&mut self, key: &str) -> Result<Option<String>, StoreConfigError> {
        match self.left.remove(key) {
            Some(text) if !is_label(&text) => Err(self.invalid(key, &text, "small letters, digits and single hyphens")),
            text => Ok(text),
        }
    }

    fn switch(&mut self, key: &str) -> Result<bool, StoreConfigError> {
        match self.left.remove(key).as_deref() {
            None | Some("false") => Ok(false),
            Some("true") => Ok(true),
            Some(other) => Err(self.invalid(key, other, "true or false")),
        }
    }

    fn required(&mut self, key: &str, what: &str) -> Result<String, StoreConfigError> {
        self.left.remove(key).ok_or_else(|| self.missing(key, what))
    }

    fn missing(&self, key: &str, what: &str) -> StoreConfigError {
        StoreConfigError::Missing { key: self.naming.of(key), what: what.to_owned() }
    }

    fn invalid(&self, key: &str, value: &str, limit: &'static str) -> StoreConfigError {
        // An address may have a password in front, or a signature behind.
        let value = value.rsplit_once('@').map_or_else(|| value.to_owned(), |(_, host)| format!("...@{host}"));
        let value = value.split_once('?').map_or_else(|| value.clone(), |(front, _)| format!("{front}?..."));
        StoreConfigError::Invalid { key: self.naming.of(key), value, limit }
    }
}
